//! Tests the mapping of names to lower case.

use super::fixture::{ORDERS, Pipeline};
use super::rest_catalog::RestCatalog;
use crate::support::copy_worker::{SINK, copy_command};
use crate::support::lake::FREQUENT_COMMITS;

const LOWERCASE_NAMES: &str = "iceberg.tables.lowercase-names";

const USERS: &str = r#"
    CREATE TABLE "User" ("Id" int PRIMARY KEY, "firstName" text); INSERT INTO "User" VALUES (1, 'Ann'), (2, 'Bob');"#;

impl Pipeline {
    /// Waits until the copy is healthy, and has exactly these lines of `TABLE|COLUMN`.
    async fn await_columns(&self, expected: &[&str]) {
        let is_settled = async || {
            self.copy.is_healthy().await && self.lake.columns().is_ok_and(|columns| columns == expected.join("\n"))
        };

        assert!(self.copy.reaches(is_settled).await, "{:?}", self.lake.columns());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_maps_the_names_that_a_catalog_rejects() {
    let pipeline = Pipeline::new(&[USERS, "CREATE TABLE _prisma_migrations (id int PRIMARY KEY)"]).await;
    let Pipeline { copy, source, .. } = &pipeline;
    let catalog = RestCatalog::launch(&pipeline);

    let source_url = pipeline.source_url();
    let target_url = catalog.url(&pipeline);
    let command = [copy_command(), &source_url, &target_url, "--name=copy", "--yes", FREQUENT_COMMITS];

    let rejected = copy.run(&[&command[..], &[&format!("--sink-setting={LOWERCASE_NAMES}=false")]].concat()).await;
    assert!(format!("{rejected:?}").contains(&format!("{LOWERCASE_NAMES}=true")), "{rejected:?}");

    copy.run(&command).await.expect(0, &["has caught up"]);
    source.run(r#"ALTER TABLE "User" RENAME "firstName" TO "Given Name"; DELETE FROM "User" WHERE "Id" = 1"#);

    pipeline.await_columns(&["prisma_migrations|id", "user|id", "user|given_name"]).await;
    pipeline.await_target("SELECT * FROM user", "2|Bob").await;
    copy.run(&["verify", "copy"]).await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn names_change_only_when_the_user_changes_the_setting() {
    const MIXED_CASE: &str = r#"
        CREATE TABLE users ("Id" int PRIMARY KEY, "Name" text); INSERT INTO users VALUES (1, 'Ann'), (2, 'Bob');"#;
    const SOURCE_COLUMNS: [&str; 2] = ["users|Id", "users|Name"];

    let pipeline = Pipeline::new(&[MIXED_CASE]).await;
    let Pipeline { copy, source, lake } = &pipeline;
    let rename = |name: &str| source.run(&format!(r#"UPDATE users SET "Name" = '{name}' WHERE "Id" = 1"#));

    pipeline.replicate(&[&format!("--sink-setting={LOWERCASE_NAMES}=false")]).await;
    pipeline.await_target("SELECT * FROM users ORDER BY 1", "1|Ann\n2|Bob").await;

    copy.run(&["copy", "--update", "--private-topics", "--copy=copy", "--yes"]).await.expect(0, &[]);
    rename("Amy");

    pipeline.await_target("SELECT * FROM users ORDER BY 1", "1|Amy\n2|Bob").await;
    pipeline.await_columns(&SOURCE_COLUMNS).await;

    for (value, name, columns) in [("true", "Eve", ["users|id", "users|name"]), ("false", "Ida", SOURCE_COLUMNS)] {
        copy.run(&["set", "copy-sink", &format!("{LOWERCASE_NAMES}={value}"), "--yes"]).await.expect(0, &[]);

        // The task with the old setting may still get the first changes.
        let has_new_columns = async || {
            rename(name);
            lake.columns().is_ok_and(|found| found == columns.join("\n"))
        };
        assert!(copy.reaches(has_new_columns).await, "{:?}", lake.columns());

        pipeline.await_target("SELECT * FROM users ORDER BY 1", &format!("1|{name}\n2|Bob")).await;
        pipeline.await_columns(&columns).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn colliding_names_are_reported_and_overwrite_nothing() {
    const COLLISIONS: &str = r#"
        CREATE TABLE "Orders" (id int PRIMARY KEY, note text); INSERT INTO "Orders" VALUES (1, 'other');
        CREATE TABLE pairs (id int PRIMARY KEY, "A" int, a int); INSERT INTO pairs VALUES (1, 2, 3);"#;

    let mut pipeline = Pipeline::new(&[ORDERS, COLLISIONS]).await;
    pipeline.copy.use_blocks();
    let Pipeline { copy, source, lake } = &pipeline;

    let plan = copy.run(&["copy", &pipeline.source_url(), &lake.url(), "--name=copy", "--yes"]).await;
    for expected in ["would be written to public.orders", "the columns A and a", LOWERCASE_NAMES] {
        assert!(format!("{plan:?}").contains(expected), "{plan:?}");
    }

    source.run(r#"DROP TABLE "Orders", pairs"#);
    pipeline.replicate(&[]).await;
    pipeline.await_equal().await;
    source.run(COLLISIONS);

    let is_reported = async || {
        let tables = copy.get(&format!("{SINK}/tables")).await.to_string();
        tables.contains("has the rows of the source's table public.orders") && tables.contains("the columns A and a")
    };
    assert!(copy.reaches(is_reported).await);

    source.run("DELETE FROM orders WHERE id > 1");
    pipeline.await_target("SELECT * FROM orders", "1|new").await;
}
