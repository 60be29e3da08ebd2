//! Copies the tables of an application that creates a partition every second, and changes its rows at once.
//!
//! `CONNECT_NODE_TESTS=full:10` runs it for ten minutes.

use std::time::Duration;

use connect_test_size::rounds;
use tokio::time::interval;

use super::CdcDatabase;
use super::followed_schemas::FollowingCopy;
use crate::support::copy_worker::WITHHELD;
use crate::support::process::holds_within;

/// The name of each table, its key, and the key of each partition.
const TABLES: [(&str, &str, &str); 3] =
    [("root_key", ", PRIMARY KEY (day, id)", ""), ("partition_key", "", "(PRIMARY KEY (id))"), ("no_key", "", "")];

const TABLE_COPY: &str = ": reading the existing rows of a table";
/// Each suggestion covers 20 partitions, and the next one follows a check of the publication.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(600);

const ROWS: &str = "\
    SELECT * FROM root_key ORDER BY 1, 2, 3; SELECT * FROM partition_key ORDER BY 1, 2, 3; \
    SELECT * FROM no_key ORDER BY 1, 2, 3";

fn create_partition(table: &str, key: &str, day: usize) -> String {
    format!("CREATE TABLE {table}_{day} PARTITION OF {table} {key} FOR VALUES FROM ({day}) TO ({})", day + 1)
}

/// Returns the transactions of one second. They also change the partitions that are being published just then.
fn transactions(table: &str, key: &str, day: usize) -> [String; 3] {
    let first_id = day * 10;
    let recent = day.saturating_sub(8);

    [
        format!(
            "{}; INSERT INTO {table} SELECT {day}, {first_id} + g, 0 FROM generate_series(0, 9) g; \
             UPDATE {table} SET n = 1 WHERE id = {first_id}; DELETE FROM {table} WHERE day = {day} AND id % 10 = 1",
            create_partition(table, key, day)
        ),
        format!("UPDATE {table} SET n = n + 1 WHERE day >= {recent} AND id % 2 = 0"),
        format!(
            "DELETE FROM {table} WHERE day = {recent} AND id % 10 = 3; \
             UPDATE {table} SET day = {day} WHERE day = {recent} AND id % 10 = 5 AND id >= {recent} * 10; \
             UPDATE {table} SET day = {recent} WHERE day = {day} AND id % 10 = 7"
        ),
    ]
}

/// Without the permissions, the application has to set the replica identities, and does so late.
async fn copy_during_churn(has_permissions: bool) {
    let identity = |table: &str, root_key: &str| match has_permissions || !root_key.is_empty() {
        true => String::new(),
        false => format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"),
    };
    let create = |(table, root_key, key): (&str, &str, &str)| {
        let columns = format!("day int NOT NULL, id int NOT NULL, n int{root_key}");
        let identities = identity(table, root_key) + &identity(&format!("{table}_0"), root_key);

        let partition = create_partition(table, key, 0);
        format!("CREATE TABLE {table} ({columns}) PARTITION BY RANGE (day); {partition}; {identities}")
    };

    let copy = FollowingCopy::new(&TABLES.map(create).concat()).await;
    copy.replicate_with(&copy.url("target"), if has_permissions { &[] } else { WITHHELD }).await;
    copy.await_equal(ROWS).await;

    let application = CdcDatabase::connect(copy.postgres.port, "source".to_owned());
    let mut seconds = interval(Duration::from_secs(1));

    for day in 1..=rounds((15, 60)) {
        seconds.tick().await;

        for transaction in TABLES.iter().flat_map(|(table, _, key)| transactions(table, key, day)) {
            application.run(&[&transaction]).await;
        }

        // This comes too late for the statements above.
        if !has_permissions {
            application.run(&[&format!("ALTER TABLE no_key_{day} REPLICA IDENTITY FULL")]).await;
        }
    }

    if has_permissions {
        copy.await_equal(ROWS).await;

        // No table was copied again in full.
        let log = copy.worker.log();
        assert!(log.contains("published new partitions") && !log.contains(TABLE_COPY), "{log}");
    } else {
        follow_advice(&copy, &application).await;
        copy.await_equal(ROWS).await;

        // The sink asks for a few copies too, at growing intervals.
        let log = copy.worker.log();
        let copies: Vec<&str> = log.lines().filter(|line| line.contains(TABLE_COPY)).collect();
        assert!(copies.len() <= 10 && copies.iter().all(|line| line.contains("partition_key")), "{copies:#?}");
    }
}

/// Runs the statements that the source suggests for the table whose key is only on its partitions.
async fn follow_advice(copy: &FollowingCopy, application: &CdcDatabase) {
    let statement = async || {
        let response = copy.worker.get("/connectors/copy-source/tables").await;
        let tables = response.body.json()["tables"].as_array()?;

        let table = tables.iter().find(|table| table["name"] == "public.partition_key")?;
        table["statement"].as_str().map(str::to_owned)
    };
    copy.worker.eventually("the source suggests a statement", async || statement().await.is_some()).await;

    let is_fixed = async || {
        let Some(statement) = statement().await else { return true };

        application.run(&[&statement]).await;
        false
    };
    assert!(holds_within(ADVICE_TIMEOUT, is_fixed).await, "{:?}", statement().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn partition_every_second_fails_no_statement_and_is_copied_from_postgres_13() {
    let has_permissions = true;

    copy_during_churn(has_permissions).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn partition_every_second_fails_no_statement_of_a_copy_without_permissions_from_postgres_13() {
    let has_permissions = false;

    copy_during_churn(has_permissions).await;
}
