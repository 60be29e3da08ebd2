//! Tests for JDBC connector statements whose result depends on the settings, collations or privileges of a MariaDB
//! server.

use connect_api::{SchemaBuilder, SchemaType, Value, schema};
use connect_sql::{Database, ErrorReason, JdbcUrl, NewColumn, Result, Settings, TableName, Write, WriteAction};

use super::{BULK, INCREMENTING, MariaDbFixture, next_ids, order, setup, unique};
use crate::support::mariadb::dedicated_mariadb;

fn database(url: &str) -> Database {
    Database::new(Settings::new(JdbcUrl::parse(url, None, None).unwrap()))
}

/// Writes rows to the table `t`. Each row consists only of the columns in `keys`, and `values` lists the rows in order.
async fn write(database: &Database, action: WriteAction, keys: &[&str], values: &[Value]) -> Result<()> {
    let table = &database.table(&TableName::new(None, "t")).await?.unwrap();
    let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
    let values: Vec<&Value> = values.iter().collect();
    database.write(&[Write { table, action, keys: &keys, non_keys: &[], values: &values }]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn created_table_keeps_similar_keys_apart_and_defaults_intact() {
    let directory = SchemaBuilder::new(SchemaType::String).default_value(r"C:\'é\").build();
    let price = connect_api::schema::logical::decimal(127).optional().build();
    let columns = [("code", schema::STRING.clone(), true), ("folder", directory, false), ("price", price, false)];
    let columns = columns.map(|(name, schema, is_key)| NewColumn { name: name.into(), schema, is_key });
    for sql_mode in ["''", "NO_BACKSLASH_ESCAPES"] {
        let db = MariaDbFixture::new(&[]).await;
        let database = database(&format!("{}&sessionVariables=sql_mode={sql_mode}", db.url("root")));
        database.create_table(&TableName::new(None, "t"), &columns).await.unwrap();
        write(&database, WriteAction::Upsert, &["code"], &["e", "E", "é", "e ", "e"].map(Value::text)).await.unwrap();
        let found = db.query("SELECT CONCAT(COUNT(*), ' ', HEX(CONVERT(MAX(folder) USING utf8mb4))) FROM t");
        // Four distinct keys remain. The second value is the default of `folder` in hexadecimal.
        assert_eq!(found, "4 433A5C27C3A95C", "{sql_mode}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_deleted_in_record_order() {
    const TABLE: &str = "CREATE TABLE t (a INT PRIMARY KEY, b INT, parent INT, FOREIGN KEY (parent) REFERENCES t (a))";
    let db = MariaDbFixture::new(&[TABLE]).await;
    let database = database(&db.url("root"));
    // Delete the child rows first. This order differs from the index order, which would violate the foreign key.
    for (keys, values) in [(&["a"][..], &[2, 3, 1][..]), (&["a", "b"], &[2, 0, 3, 0, 1, 0])] {
        db.session().run(&["INSERT INTO t VALUES (1, 0, NULL), (3, 0, 1), (2, 0, 3)"]).await;
        let values: Vec<Value> = values.iter().copied().map(Value::Int32).collect();
        write(&database, WriteAction::Delete, keys, &values).await.unwrap();
        assert_eq!(db.query("SELECT COUNT(*) FROM t"), "0");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_fit_a_small_max_allowed_packet() {
    let start = || dedicated_mariadb(&["--max-allowed-packet=16384".to_owned()]);
    let server = tokio::task::spawn_blocking(start).await.unwrap();
    server.run("CREATE DATABASE small; CREATE TABLE small.t (body TEXT)");
    let database = database(&format!("jdbc:mariadb://127.0.0.1:{}/small?user=root", server.port));
    // The first ten values are padded to 9000 bytes, so no two of them fit into one packet.
    let rows: Vec<Value> =
        (0..2000).map(|id| Value::from(format!("{id:>0$}", if id < 10 { 9000 } else { 0 }))).collect();
    for (action, count) in [(WriteAction::Insert, "2000"), (WriteAction::Delete, "0")] {
        write(&database, action, &["body"], &rows).await.unwrap();
        assert_eq!(server.run("SELECT COUNT(*) FROM small.t"), count);
    }
    let too_long = [Value::from("x".repeat(20_000))];
    assert!(write(&database, WriteAction::Insert, &["body"], &too_long).await.unwrap_err().is_row_error());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exhausted_auto_increment_column_is_not_blamed_on_the_record() {
    const TABLE: &str = "CREATE TABLE t (n TINYINT PRIMARY KEY AUTO_INCREMENT, id INT)";
    let db = MariaDbFixture::new(&[TABLE, "INSERT INTO t VALUES (127, 0)"]).await;
    let error = write(&database(&db.url("root")), WriteAction::Insert, &["id"], &[Value::Int32(1)]).await.unwrap_err();
    assert_eq!(error.reason(), ErrorReason::Rejected, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_column_privilege_fails_the_task_despite_tolerance() {
    let db = MariaDbFixture::new(&["CREATE TABLE t (id BIGINT, name TEXT)"]).await;
    let user = format!("{}@'127.0.0.1'", db.name);
    db.server.run(&format!("REVOKE SELECT ON {0}.* FROM {user}; GRANT INSERT (id) ON {0}.t TO {user}", db.name));
    let (setup, topic, queue, url) = (setup(), unique("orders"), unique("dlq"), db.url(&db.name));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    setup.write(&[order(&topic, 1, "pen")]).await;
    let settings = [
        ("connection.url", &*url),
        ("table.name.format", "t"),
        ("auto.evolve", "false"),
        ("errors.tolerance", "all"),
        ("errors.put.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &*queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    db.sink(&node, "denied", &topic, &settings).await;
    let status = node.wait_for_state("denied", Some(0), "FAILED").await;
    assert!(status["trace"].as_str().unwrap().contains("INSERT command denied"), "{status}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn privilege_on_the_database_applies_to_the_next_attempt() {
    let db = MariaDbFixture::new(&["CREATE TABLE t (id BIGINT)"]).await;
    let privilege = format!("INSERT ON {}.*", db.name);
    let user = format!("{}@'127.0.0.1'", db.name);
    db.server.run(&format!("GRANT {privilege} TO {user}; REVOKE {privilege} FROM {user}"));

    let (session, insert) = (database(&db.url(&db.name)), ["INSERT INTO t VALUES (1)".to_owned()]);
    assert!(session.execute(&insert).await.unwrap_err().is_denied());

    db.server.run(&format!("GRANT {privilege} TO {user}"));
    session.execute(&insert).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_may_call_a_procedure() {
    const TABLE: &str = "CREATE TABLE t AS SELECT 1 AS id UNION SELECT 2";
    const PROCEDURE: &str = "CREATE PROCEDURE newer(last INT) BEGIN \
                             IF last IS NULL THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'no offset'; END IF; \
                             SELECT id FROM t WHERE id > last ORDER BY id LIMIT 1; SELECT 'ignored'; END";
    let db = MariaDbFixture::new(&[TABLE, PROCEDURE]).await;
    let url = db.url("root");
    for (mode, query, expected) in [(BULK, "{call newer(0)}", [1, 1]), (INCREMENTING, "CALL newer(?) --", [1, 2])] {
        let settings = [mode, &[("query", query), ("incrementing.column.name", "id")]].concat();
        let mut source = super::source(&url, &settings).await;
        assert_eq!(next_ids(&mut source, 2).await, expected);

        let conditions = format!("{:?}", source.context().health().report().conditions);
        assert_eq!(conditions.contains("rows that commit late may be skipped"), mode == INCREMENTING, "{conditions}");
    }
    let mut failing = super::source(&url, &[("mode", "bulk"), ("query", "CALL newer(NULL)")]).await;
    let error = failing.poll_until(|records| !records.is_empty()).await.unwrap_err();
    assert!(error.message().contains("no offset"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb_url_reads_booleans() {
    let db = MariaDbFixture::new(&["CREATE TABLE t (a BOOLEAN, b BIT(1))", "INSERT INTO t VALUES (1, 0)"]).await;
    let records = db.source(BULK).await.poll_until(|records| !records.is_empty()).await.unwrap();
    let Value::Struct(row) = &records[0].value.value else { panic!("{records:?} has no row") };
    assert_eq!(["a", "b"].map(|name| row.get(name).unwrap().clone()), [true, false].map(Value::Boolean));
}
