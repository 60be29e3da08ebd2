//! Tests that the JDBC source supports the same column types and forms of the `query` setting as the Java connectors.

use connect_api::Decimal;
use num_bigint::BigInt;

use super::*;

const INSERT_THREE_ROWS: &str =
    "INSERT INTO orders (changed) SELECT date '2020-01-01' + n FROM generate_series(1, 3) AS n";

fn values(record: &SourceRecord) -> Vec<Value> {
    let Value::Struct(row) = &record.value.value else { panic!("{record:?} is not a row") };
    row.schema().fields().iter().map(|field| row.get(&field.name).unwrap().clone()).collect()
}

async fn first_row(db: &SourceDatabase, query: &str) -> connect_api::Result<Vec<Value>> {
    let mut source = db.source(&[("mode", "bulk"), ("query", query)]).await;
    Ok(values(&source.poll_until(|records| !records.is_empty()).await?[0]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numeric_without_declared_scale_uses_scale_127() {
    let db = SourceDatabase::new(&["CREATE TABLE orders AS SELECT 7::numeric AS id"]).await;
    let expected = Value::from(Decimal::new(BigInt::from(10).pow(126) * 15, 127));
    assert_eq!(first_row(&db, "SELECT avg(n) FROM generate_series(1, 2) AS n").await.unwrap(), [expected]);
    let error = first_row(&db, "SELECT 1e-128").await.unwrap_err();
    assert!(error.message().contains("numeric.mapping=text"), "{error}");
    let settings = [("mode", "incrementing"), ("incrementing.column.name", "id"), ("validate.non.null", "false")];
    let records = db.source(&settings).await.poll_until(|records| !records.is_empty()).await.unwrap();
    assert_eq!(records[0].source_offset.get("incrementing"), Some(&Value::Int64(7)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unmapped_types_are_read_in_server_text_format() {
    let db = SourceDatabase::new(&["CREATE TYPE pair AS (a int, b int)"]).await;
    let query = "SELECT inet '10.0.0.1' AS a, inet '::1' AS b, NULL::inet AS c, (NULL, NULL)::pair AS d, \
                 xml '<?xml version=\"1.0\"?><a/>' AS e; -- the end";
    let expected = [Value::text("10.0.0.1"), Value::text("::1"), Value::Null, Value::text("(,)"), Value::text("<a/>")];
    assert_eq!(first_row(&db, query).await.unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn data_modifying_query_commits_only_if_its_rows_can_be_converted() {
    let db = SourceDatabase::new(&["CREATE TABLE outbox (id int, tags text[])"]).await;
    db.session().run(&[&format!("GRANT ALL ON outbox TO {}", db.name)]).await;
    for query in [
        "DELETE FROM outbox RETURNING *",
        "-- all\nWITH sent AS (DELETE FROM outbox RETURNING *) SELECT * FROM sent ORDER BY id",
    ] {
        db.session().run(&["INSERT INTO outbox VALUES (7, '{a}')"]).await;
        first_row(&db, "DELETE FROM outbox RETURNING numeric 'NaN'").await.unwrap_err();
        assert_eq!(first_row(&db, query).await.unwrap(), [Value::Int32(7), Value::text("{a}")]);
        assert!(db.session().numbers("SELECT id FROM outbox").await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jdbc_escapes_are_translated() {
    let db = SourceDatabase::new(&[]).await;
    let query = "SELECT {fn ucase({fn concat('a', '{b}')})} AS a, \
                 {fn timestampdiff(SQL_TSI_HOUR, {d '2020-01-01'}, {ts '2020-01-02 01:30:00'})} AS b";
    assert_eq!(first_row(&db, query).await.unwrap(), [Value::text("A{B}"), Value::Int64(25)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_with_placeholders_resumes_from_offset() {
    let db = SourceDatabase::new(&[ORDERS, INSERT_THREE_ROWS]).await;
    for (mode, condition) in [
        (INCREMENTING, "id > ?"),
        (TIMESTAMP, "changed > ? AND changed < ?"),
        (TIMESTAMP_AND_INCREMENTING, "changed < ? AND (changed = ? AND id > ? OR changed > ?)"),
    ] {
        let query = format!("SELECT * FROM orders WHERE {condition} ORDER BY id LIMIT 1 --");
        let mut source = db.source(&[mode, &[("query", &query), ("incrementing.column.name", "id")]].concat()).await;
        assert_eq!(next_ids(&mut source, 3).await, [1, 2, 3], "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_with_placeholders_does_not_skip_late_committed_row() {
    let db = SourceDatabase::new(&[ORDERS]).await;
    let slow = db.session();
    slow.run(&["BEGIN", "INSERT INTO orders DEFAULT VALUES"]).await;
    db.session().run(&["INSERT INTO orders DEFAULT VALUES"]).await;
    let query = [("query", "SELECT * FROM orders WHERE id > ? ORDER BY id --"), ("incrementing.column.name", "id")];

    // The connector cannot tell that the transaction has written one of the query's tables.
    let mut source = db.source(&[INCREMENTING, &query, &[("transaction.wait.max.ms", "1")]].concat()).await;
    assert_no_records(&mut source).await;
    slow.run(&["COMMIT"]).await;
    assert_eq!(next_ids(&mut source, 2).await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unquoted_column_may_be_qualified_with_its_table() {
    let db = SourceDatabase::new(&[ORDERS, INSERT_THREE_ROWS]).await;
    let settings = [
        ("query", "SELECT a.id AS \"a.id\", b.id FROM orders a JOIN orders b ON a.id = b.id"),
        ("query.suffix", "LIMIT 1"),
        ("incrementing.column.name", "a.id"),
        ("quote.sql.identifiers", "never"),
    ];
    assert_eq!(next_ids(&mut db.source(&[INCREMENTING, &settings].concat()).await, 3).await, [1, 2, 3]);
}
