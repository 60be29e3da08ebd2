//! Tests which tables the source describes, and on which connection. The server's general log has its queries.

use super::fixture::Pipeline;

const GENERAL_LOG: [&str; 2] = ["--general-log=ON", "--log-output=TABLE"];

const TABLES: &str = "
    CREATE TABLE parent (id int PRIMARY KEY);
    CREATE TABLE child (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE);
    CREATE TABLE bystander (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)";

/// Each catalog check of `bystander` has this query.
const DESCRIBES_BYSTANDER: &str = "argument LIKE '%SHOW CREATE TABLE `shop`.`bystander`%'";
/// The connection that the stream uses for its queries asks for the end of the log once a second, and any other only
/// once for each catalog check.
const STREAM_SESSION: &str = "SELECT thread_id FROM mysql.general_log \
    WHERE argument LIKE 'SHOW MASTER STATUS%' OR argument LIKE 'SHOW BINARY LOG STATUS%' \
    GROUP BY thread_id ORDER BY count(*) DESC LIMIT 1";

/// Starts a source, and returns once its first catalog check is no longer in the general log.
async fn start(account_options: &str) -> Pipeline {
    let pipeline = Pipeline::new(&GENERAL_LOG).await;
    let Pipeline { copy, shop, .. } = &pipeline;

    shop.run(&format!("{TABLES}; ALTER USER copier@'127.0.0.1' {account_options}"));
    pipeline.create_source(&[("provide.table.definitions", "true")]).await;
    assert!(copy.reaches(async || copy.is_only_streaming().await).await);

    shop.run("SET sql_log_bin = 0; TRUNCATE mysql.general_log");
    pipeline
}

/// Counts the source's catalog checks of `bystander` that its stream has waited for, or else the others.
fn catalog_checks(pipeline: &Pipeline, is_in_stream: bool) -> u32 {
    let operator = if is_in_stream { "=" } else { "<>" };
    let count = pipeline.shop.run(&format!(
        "SELECT count(*) FROM mysql.general_log \
         WHERE user_host LIKE 'copier%' AND {DESCRIBES_BYSTANDER} AND thread_id {operator} ({STREAM_SESSION})"
    ));

    count.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a periodic catalog check"]
async fn stream_describes_only_the_tables_that_statements_name() {
    let pipeline = start("WITH MAX_USER_CONNECTIONS 0").await;
    let Pipeline { copy, shop, .. } = &pipeline;

    for (table, statement) in [
        ("child", "ALTER TABLE child ADD n int"),
        ("parent", "ALTER TABLE parent ADD n int"),
        ("fresh", "CREATE TABLE fresh (id int PRIMARY KEY)"),
        ("ensured", "CREATE TABLE IF NOT EXISTS ensured (id int PRIMARY KEY)"),
        ("renamed", "RENAME TABLE fresh TO renamed"),
    ] {
        let earlier = copy.topic_end(table).await;

        shop.run(statement);
        assert!(copy.reaches(async || copy.topic_end(table).await > earlier).await, "{statement}");
    }

    assert!(copy.reaches(async || catalog_checks(&pipeline, false) > 0).await);
    assert_eq!(catalog_checks(&pipeline, true), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a periodic catalog check"]
async fn account_with_a_connection_limit_gets_no_further_connection() {
    let pipeline = start("WITH MAX_USER_CONNECTIONS 9").await;

    assert!(pipeline.copy.reaches(async || catalog_checks(&pipeline, true) > 0).await);
    assert_eq!(catalog_checks(&pipeline, false), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn new_foreign_key_of_a_parent_reaches_its_children() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(&format!(
        "{TABLES}; CREATE TABLE root (id int PRIMARY KEY);
         INSERT INTO root VALUES (1); INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1)"
    ));
    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT count(*) FROM child", "1").await;

    pipeline.shop.run("ALTER TABLE parent ADD FOREIGN KEY (id) REFERENCES root (id) ON DELETE CASCADE, ADD n int");
    pipeline.await_target("SELECT count(n) FROM parent", "0").await;
    pipeline.await_healthy().await;

    pipeline.shop.run("DELETE FROM root");
    pipeline.await_target("SELECT count(*) FROM child", "0").await;
}
