//! Tests the options of `replicate`, and how `--update` changes them.

use super::verify::Database;
use super::{Finished, run};
use crate::scenarios::client::call;
use crate::support::copy_worker::copy_command;
use crate::support::node::{Setup, until};
use crate::support::postgres::postgres;
use crate::support::process::Worker;

const TABLES: &str = "\
    CREATE TABLE people (id int PRIMARY KEY, mail text, phone text, age int); \
    INSERT INTO people VALUES (1, 'a@b', '5', 7); \
    CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1); \
    CREATE TABLE log (line text); INSERT INTO log VALUES ('a')";

struct Shop {
    worker: String,
    source: Database<'static>,
    target: Database<'static>,
}

impl Shop {
    fn new(worker: &str) -> Shop {
        let [source, target] = [TABLES, "SELECT"].map(|statements| Database::create(postgres(), statements));

        Shop { worker: worker.to_owned(), source, target }
    }

    async fn replicate(&self, options: &[&str]) -> Finished {
        let arguments = [copy_command(), &self.source.url(), &self.target.url(), "--name=shop", "--yes"];

        run(&self.worker, &[&arguments[..], options].concat()).await
    }

    async fn update(&self, options: &[&str]) -> Finished {
        run(&self.worker, &[&[copy_command(), "--update", "--copy=shop", "--yes"], options].concat()).await
    }

    /// Returns the rows of a target table, or `None` if it does not exist.
    fn rows(&self, table: &str) -> Option<String> {
        let query = format!("SELECT string_agg(t::text, '' ORDER BY t::text) FROM {table} t");

        self.target.server.psql(&self.target.name, &query).ok().map(|rows| rows.trim().to_owned())
    }

    async fn end(self) {
        run(&self.worker, &["delete", "shop", "--yes"]).await.expect(0, &[]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rule_without_an_effect_creates_nothing() {
    let node = Setup::memory().start().await;
    let shop = Shop::new(&node.url);

    for (option, code, text) in [
        ("--exclude-tables=typo", 3, "matches no table"),
        ("--exclude-columns=people.typo", 3, "matches no column"),
        ("--exclude-columns=people.id", 3, "record keys"),
        ("--mask-columns=people.age", 3, "not strings"),
        ("--mask-columns=mail", 2, "TABLE.COLUMN"),
        ("--target-schema=${env:HOME}", 2, "the target schema"),
        ("--update", 1, "there is no copy"),
    ] {
        shop.replicate(&[option]).await.expect(code, &[text]);
    }
    assert_eq!(node.get("/connectors/shop-sink").await.status, 404);

    let plan = shop.replicate(&["--print", "--tables=*", "--exclude-tables=orders", "--mask-columns=*.mail"]).await;
    plan.expect(0, &["the rules mask public.people.mail", "these will be created: public.log, public.people."]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn existing_rows_of_a_copy_follow_its_options() {
    let node = Setup::kafka().await.start().await;
    let shop = Shop::new(&node.url);

    shop.replicate(&["--exclude-tables=log"]).await.expect(0, &["It may:", "after 7 days"]);
    shop.replicate(&["--exclude-tables=orders"]).await.expect(1, &["--update"]);

    let swapped = shop.replicate(&["--update", "--exclude-tables=orders"]).await;
    swapped.expect(0, &["existing rows: public.log.", "owns them: public.orders."]);
    assert_eq!((shop.rows("log").as_deref(), shop.rows("orders")), (Some("(a)"), None));

    // The rule for this table now matches nothing.
    shop.source.run("DROP TABLE orders");
    shop.update(&["--exclude-tables=orders,typo"]).await.expect(3, &["Nothing was changed"]);

    let hidden = shop.update(&["--exclude-columns=people.phone", "--mask-columns=people.mail"]).await;
    hidden.expect(0, &["Drops these columns: public.people.phone.", "remain in the copy's topics"]);
    assert_eq!(shop.rows("people").unwrap(), "(1,********,7)");

    shop.update(&["--mask-columns="]).await.expect(0, &["Stops hiding"]);
    assert_eq!(shop.rows("people").unwrap(), "(1,a@b,7)");

    shop.update(&["--target-schema=a.\"b"]).await.expect(0, &["The tables move"]);
    assert_eq!((shop.rows(r#""a.""b".people"#).as_deref(), shop.rows("people")), (Some("(1,a@b,7)"), None));

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_is_rejected_if_the_copy_has_changed_since_its_plan() {
    let node = Setup::memory().start().await;
    let shop = Shop::new(&node.url);
    shop.replicate(&["--wait=0"]).await.expect(0, &[]);

    let change = || Some(r#"{"mask_columns": "people.mail"}"#.to_owned());
    let version = node.call("PATCH", "/replications/shop?dryRun=true", change()).await.body.json()["version"].clone();
    shop.update(&["--mask-columns=people.phone", "--wait=0"]).await.expect(0, &["Changed the copy"]);

    let headers = [("Content-Type", "application/json".to_owned()), ("If-Match", format!("\"{version}\""))];
    let headers = headers.map(|(name, value)| (name.to_owned(), value));
    assert_eq!(call(&node.url, "PATCH", "/replications/shop", &headers, change()).await.unwrap().status, 412);
    assert_eq!(node.get("/replications/shop").await.body.json()["options"]["mask_columns"], "people.phone");

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mask_is_pending_until_it_has_reached_the_target_and_a_rollback_says_that_it_lifts_it() {
    let node = Setup::memory().start().await;
    let shop = Shop::new(&node.url);
    let command = async |line: &str| run(&node.url, &Vec::from_iter(line.split(' '))).await;

    shop.replicate(&[]).await.expect(0, &[]);
    command("pause shop").await.expect(0, &[]);
    shop.update(&["--mask-columns=people.mail", "--wait=0"]).await.expect(0, &[]);

    command("describe shop").await.expect(0, &["Pending:"]);
    command("delete shop --dry-run").await.expect(0, &["may still have the values that it hides"]);

    command("resume shop").await.expect(0, &[]);
    shop.update(&[]).await.expect(0, &["has caught up"]);
    assert_eq!(shop.rows("people").unwrap(), "(1,********,5,7)");
    assert!(!command("describe shop").await.stdout.contains("Pending:"));

    command("rollback shop-source --dry-run").await.expect(0, &["hidden now, by column.mask.with.8.chars"]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn editor_of_both_connectors_grants_an_earlier_copy_its_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let [users, roles, store] = ["users", "roles", "store"].map(|it| directory.path().join(it).display().to_string());
    std::fs::write(&users, "root=a\nhalf=a\n").unwrap();
    std::fs::write(&roles, "root=admin+records\nhalf=edit shop-sink, operate shop-source\nanonymous=probe\n").unwrap();

    let mut worker =
        Worker::new(&format!("embedded:{store}"), &[("access.users.file", &users), ("access.file", &roles)]);
    worker.start();
    worker.ready().await;

    let [root, half] = ["root", "half"].map(|user| worker.url().replace("://", &format!("://{user}:a@")));
    let shop = Shop::new(&root);

    // `replicate` of version 0.6 has stated no permission, and no retention.
    let mut earlier = shop.replicate(&["--print"]).await.json();
    for connector in earlier.as_array_mut().unwrap() {
        let is_later = |name: &str| {
            ["schema.follow", "replica.identity.automatic", "provide.table.shapes", "exact.values"].contains(&name)
                || name.contains("retention")
        };
        connector["config"].as_object_mut().unwrap().retain(|name, _| !is_later(name));
    }

    let file = directory.path().join("earlier.json");
    std::fs::write(&file, earlier.to_string().replace("[hidden]", "hunter2")).unwrap();
    run(&root, &["apply", file.to_str().unwrap(), "--yes"]).await.expect(0, &[]);
    until("the rows are copied", async || shop.rows("people").is_some_and(|rows| !rows.is_empty())).await;

    shop.replicate(&["--drop-in-target=true"]).await.expect(1, &["--update"]);
    run(&half, &[copy_command(), "--update", "--copy=shop", "--yes"]).await.expect(1, &["role edit"]);

    shop.update(&["--exclude-tables=orders"]).await.expect(3, &["without other options first"]);

    run(&root, &["set", "shop-sink", "verify.interval.ms=0", "--yes"]).await.expect(0, &[]);
    shop.update(&[]).await.expect(0, &["It may:", "schema.follow=true", "of the existing topics", "has caught up"]);
    assert_eq!(shop.rows("log").unwrap(), "(a)");

    let repeated = shop.update(&["--print"]).await.expect(0, &["shop-source exists already"]).json();
    assert_eq!(repeated[1]["config"]["verify.interval.ms"], "0");
    assert_eq!(repeated[1]["config"]["connection.password"], "[hidden]");

    run(&root, &["topics", "describe", "shop.public.people"]).await.expect(0, &["retention.consumed.ms", "604800000"]);
    run(&root, &["history", "shop-source"]).await.expect(0, &["copy --update"]);

    for (user, status) in [("\"half\"", "status=403"), ("\"root\"", "status=200")] {
        let parts = [" audit: ", "PATCH", "/replications/shop", user, status];
        assert!(worker.log().lines().any(|line| parts.iter().all(|part| line.contains(part))), "{user}");
    }

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mask_fails_the_plan_if_the_target_has_a_unique_index_on_its_column() {
    let node = Setup::memory().start().await;
    let shop = Shop::new(&node.url);

    shop.target.run("CREATE TABLE people (id int PRIMARY KEY, mail text UNIQUE, phone text, age int)");
    shop.replicate(&["--mask-columns=people.mail"]).await.expect(3, &["people.mail, which has a unique index"]);
    shop.replicate(&[]).await.expect(0, &[]);

    shop.target.run("CREATE UNIQUE INDEX digits ON people (lower(phone))");
    shop.update(&["--mask-columns=people.phone"]).await.expect(3, &["people.phone, which has a unique index"]);

    shop.target.run("DROP INDEX digits; CREATE UNIQUE INDEX ON people (phone, id)");
    shop.update(&["--mask-columns=people.phone"]).await.expect(0, &[]);
    shop.end().await;
}
