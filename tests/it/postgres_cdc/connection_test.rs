//! Tests the connection test of the CDC connector.

use connect_api::testing::MemoryOffsets;
use connect_api::{ConnectionTest, TestFinding};
use connect_postgres_cdc::connector::PostgresConnector;

use super::{ALL_TABLES, CdcDatabase, ORDERS, await_failure, await_streaming, events, next_events};
use crate::jdbc::reports::{administrator_sql, problems, summarize};
use crate::support::node::until;
use crate::support::postgres::{dedicated_postgres, dedicated_postgres_with};

const FILTERED: (&str, &str) = ("publication.autocreate.mode", "filtered");
const ONLY_ORDERS: (&str, &str) = ("table.include.list", "public.orders");
const LEFT_BEHIND: &str = "\
    SELECT (SELECT count(*) FROM pg_publication) \
    + (SELECT count(*) FROM pg_replication_slots WHERE database = current_database())";

impl CdcDatabase {
    pub(super) async fn problems(&self, settings: &[(&str, &str)]) -> Vec<TestFinding> {
        problems(PostgresConnector::default(), &self.props(settings), ConnectionTest::default()).await
    }

    /// Returns the outcome and the setting of each problem, for a connector with or without committed offsets.
    pub(super) async fn verdicts(&self, settings: &[(&str, &str)], has_offsets: bool) -> Vec<String> {
        let test = ConnectionTest::default().with_offsets(Some(has_offsets));

        summarize(&problems(PostgresConnector::default(), &self.props(settings), test).await)
    }

    /// Creates the publication and the slot, as a connector that has stopped would have left them.
    pub(super) async fn create_idle_slot(&self) {
        self.run(&["CREATE PUBLICATION dbz_publication FOR ALL TABLES"]).await;
        self.run(&[&format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput')", self.name)]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_problems_are_listed_at_once_and_their_remedies_suffice() {
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 'a')"]).await;
    let name = format!("Mr \"{}\"", db.name);
    db.run(&[&format!("CREATE ROLE \"{}\" LOGIN", name.replace('"', "\"\""))]).await;
    let user = ("database.user", name.as_str());

    let found = db.problems(&[user, ("table.include.list", "orders")]).await;

    let settings = ["database.user", "table.include.list", "publication.autocreate.mode", "database.user"];
    assert_eq!(summarize(&found), settings.map(|setting| format!("Failed {setting}")), "{found:#?}");
    assert!(found[1].remedy.contains("write public.orders"), "{found:#?}");
    assert_eq!(db.query_string(LEFT_BEHIND).await, "0");

    db.run(&[&administrator_sql(&found)]).await;
    assert_eq!(db.problems(&[user, ONLY_ORDERS]).await, []);

    let mut source = db.start_source(&[user, ONLY_ORDERS], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_is_told_to_publish_only_the_captured_tables() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE foreign_notes (note text)"]).await;
    let (name, user) = (&db.name, ("database.user", db.name.as_str()));
    db.run(&[&format!(
        "CREATE ROLE {name} LOGIN REPLICATION; GRANT CREATE ON DATABASE {name} TO {name}; \
         ALTER TABLE orders OWNER TO {name}"
    )])
    .await;

    let found = db.problems(&[user, ONLY_ORDERS, ALL_TABLES]).await;
    assert!(found.len() == 1 && found[0].remedy.contains("Remove publication.autocreate.mode"), "{found:#?}");
    assert_eq!(db.problems(&[user, ONLY_ORDERS]).await, []);
    assert_eq!(db.problems(&[user, ONLY_ORDERS, FILTERED]).await, []);

    let keyless = db.problems(&[user, ("table.include.list", "public.foreign_notes")]).await;
    assert!(keyless[0].remedy.starts_with("First give public.foreign_notes a primary key"), "{keyless:#?}");

    let all_tables = db.problems(&[ONLY_ORDERS, ALL_TABLES]).await;
    assert!(all_tables.len() == 1 && all_tables[0].message.ends_with("key: public.foreign_notes"), "{all_tables:#?}");

    db.run(&["CREATE PUBLICATION dbz_publication"]).await;
    for settings in [&[user, ONLY_ORDERS, FILTERED][..], &[user, ONLY_ORDERS]] {
        assert_eq!(summarize(&db.problems(settings).await), ["Failed publication.name"]);
    }

    db.run(&[&administrator_sql(&db.problems(&[user, ONLY_ORDERS, FILTERED]).await)]).await;
    assert_eq!(db.problems(&[user, ONLY_ORDERS, FILTERED]).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_slot_is_a_problem_only_for_another_connector() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let mut source = db.start_source(&[("name", "first")], &MemoryOffsets::default()).await;
    await_streaming(&mut source).await;

    assert_eq!(db.problems(&[("name", "first")]).await, []);
    assert_eq!(summarize(&db.problems(&[("name", "second")]).await), ["Failed slot.name"]);

    let elsewhere = db.problems(&[("database.dbname", "postgres")]).await;
    assert!(elsewhere[0].message.contains("belongs to the database"), "{elsewhere:#?}");

    db.run(&["INSERT INTO orders VALUES (1, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 1..=1));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_slot_implies_a_finished_snapshot_only_with_offsets() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[&format!("CREATE ROLE {} LOGIN REPLICATION", db.name)]).await;
    db.create_idle_slot().await;
    let user = [("database.user", db.name.as_str())];

    assert_eq!(db.verdicts(&user, true).await, ["Warning database.user"]);
    assert_eq!(db.verdicts(&user, false).await, ["Warning slot.name", "Failed database.user"]);
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_statements_run_in_a_transaction_that_they_can_neither_end_nor_abort() {
    let db = CdcDatabase::new(&[ORDERS]).await;

    for (statements, expected) in [
        ("SELECT 1 / (current_setting('default_transaction_read_only') = 'off')::int", &[][..]),
        ("COMMIT; INSERT INTO orders VALUES (1, 'a')", &[]),
        ("INSERT INTO orders VALUES (1, 'a')", &[]),
        ("SELECT 1 / 0", &["Failed database.initial.statements"]),
    ] {
        assert_eq!(db.verdicts(&[("database.initial.statements", statements)], false).await, expected, "{statements}");
    }
    assert_eq!(db.query_string("SELECT count(*) FROM orders").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn failed_login_and_exhausted_slots_name_their_settings() {
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let db = CdcDatabase::create_on(&postgres, &[ORDERS, "CREATE ROLE me LOGIN REPLICATION PASSWORD 'right'"]).await;
    let rules = "VALUES ('host all me 127.0.0.1/32 scram-sha-256'), ('host all postgres 127.0.0.1/32 trust')";
    postgres.run(&format!("COPY ({rules}) TO '{}'; SELECT pg_reload_conf()", postgres.run("SHOW hba_file")));
    let mistyped = [("database.user", "me"), ("database.password", "wrong")];

    until("the rules apply", async || summarize(&db.problems(&mistyped).await) == ["Failed database.password"]).await;
    assert!(
        await_failure(db.start_source(&mistyped, &MemoryOffsets::default()).await).await.contains("database.password")
    );
    assert_eq!(summarize(&db.problems(&[("database.dbname", "missing")]).await), ["Failed database.dbname"]);
    assert!(db.problems(&[("database.user", "stranger")]).await[0].remedy.contains("pg_hba.conf"));

    postgres.run("SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 20) AS n");
    let found = db.problems(&[]).await;
    assert!(found.len() == 1 && found[0].remedy.contains("max_replication_slots = 30"), "{found:#?}");

    postgres.run("SELECT pg_drop_replication_slot('s1')");
    db.create_idle_slot().await;
    assert_eq!(db.verdicts(&[], true).await, ["Warning slot.name"]);
    assert_eq!(db.verdicts(&[], false).await, ["Warning slot.name", "Failed slot.name"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn hosted_server_gets_the_remedies_of_its_service() {
    let server = dedicated_postgres_with(&["-c", "wal_level=replica", "-c", "max_replication_slots=0"]);
    let db = CdcDatabase::create_on(&server, &[ORDERS, "CREATE ROLE app LOGIN"]).await;

    let remedies = async |user: &str| {
        let problems = db.problems(&[("database.user", user)]).await;
        problems.iter().map(|problem| problem.remedy.as_str()).collect::<Vec<_>>().join("\n")
    };
    assert!(remedies("app").await.contains("ALTER SYSTEM SET wal_level = 'logical'"));

    for (role, expected) in [
        ("azure_pg_admin", ["parameter wal_level=logical", "parameter max_replication_slots=10", "ALTER ROLE"]),
        ("cloudsqlsuperuser", ["flag cloudsql.logical_decoding=on", "flag max_replication_slots=10", "ALTER ROLE"]),
        ("rds_superuser", ["rds.logical_replication=1 in a", "slots=10 in a custom", "GRANT rds_replication"]),
    ] {
        server.run(&format!("CREATE ROLE {role}"));

        let hosted = remedies("app").await;
        assert!(expected.iter().all(|text| hosted.contains(text)) && !hosted.contains("ALTER SYSTEM"), "{hosted}");
        assert!(remedies("postgres").await.contains("ALTER SYSTEM"));

        server.run(&format!("DROP ROLE {role}"));
    }
}
