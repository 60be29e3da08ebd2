//! Tests that writing a batch to PostgreSQL has the same effect as one statement per record, even if the table has
//! triggers, rules, sequences or cascading foreign keys.

use super::*;
use crate::support::process::{WAIT_TIMEOUT, holds_within};

/// Pairs of id and value, with a repeated key and with keys out of order.
const ROWS: &[(i32, i32)] = &[(2, 1), (1, 1), (2, 3), (2, 2)];
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, value int)";
/// A trigger function that logs each row as `id=value/count`, where `count` is the number of rows that it sees in `t`.
const AUDIT: &str = "CREATE TABLE audit (n serial, entry text); \
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r record := coalesce(new, old); BEGIN \
    INSERT INTO audit (entry) SELECT r.id || '=' || r.value || '/' || count(*) FROM t; RETURN r; END $$";

impl SchemaFixture {
    async fn write(&self, table: &str, action: WriteAction, rows: &[(i32, i32)]) -> Result<()> {
        let columns = ["id".to_owned(), "value".to_owned()];
        let width = if action == WriteAction::Delete { 1 } else { 2 };
        let values: Vec<Value> = rows.iter().flat_map(|(id, value)| [*id, *value].map(Value::Int32)).collect();
        let values: Vec<&Value> = values.chunks(2).flat_map(|row| &row[..width]).collect();
        let (table, keys, non_keys) = (&self.table(table).await, &columns[..1], &columns[1..width]);
        self.database.write(&[Write { table, action, keys, non_keys, values: &values }]).await
    }

    /// Returns and clears the audit log.
    fn take_audit_log(&self) -> String {
        self.run("WITH log AS (DELETE FROM audit RETURNING *) SELECT string_agg(entry, ' ' ORDER BY n) FROM log")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn triggers_see_each_row_in_record_order() {
    let db = SchemaFixture::new().await;
    db.database.execute(&[AUDIT.to_owned()]).await.unwrap();
    db.run(&format!(
        "{TABLE} PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF t DEFAULT; \
         CREATE TRIGGER a AFTER INSERT OR UPDATE OR DELETE ON part FOR EACH ROW EXECUTE FUNCTION audit()"
    ));
    for (action, rows, expected) in [
        (WriteAction::Upsert, ROWS, "2=1/1 1=1/2 2=3/2 2=2/2"),
        (WriteAction::Update, ROWS, "2=1/2 1=1/2 2=3/2 2=2/2"),
        (WriteAction::Delete, ROWS, "2=2/1 1=1/0"),
        (WriteAction::Insert, &ROWS[..2], "2=1/1 1=1/2"),
    ] {
        db.write("t", action, rows).await.unwrap();
        assert_eq!(db.take_audit_log(), expected, "{action:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trigger_created_while_the_sink_runs_is_noticed() {
    let db = SchemaFixture::new().await;
    db.database.execute(&[TABLE, AUDIT].map(str::to_owned)).await.unwrap();
    db.write("t", WriteAction::Upsert, ROWS).await.unwrap();
    // `cmin` identifies the statement that wrote a row within its transaction.
    assert_eq!(db.run("SELECT count(DISTINCT cmin::text) FROM t"), "1", "a plain table gets one statement");
    db.run("CREATE TRIGGER a BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit()");
    let sees_each_row = holds_within(WAIT_TIMEOUT, async || {
        db.write("t", WriteAction::Upsert, ROWS).await.unwrap();
        db.take_audit_log() == "2=1/2 1=1/2 2=3/2 2=2/2"
    });
    assert!(sees_each_row.await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequences_rules_and_cascades_see_each_row() {
    let db = SchemaFixture::new().await;
    db.run(
        "CREATE TABLE numbered (id int PRIMARY KEY, value int, n int GENERATED ALWAYS AS IDENTITY); \
         CREATE TABLE ruled (id int, value int); CREATE TABLE total AS SELECT 0 AS sum; \
         CREATE RULE add AS ON INSERT TO ruled DO ALSO UPDATE total SET sum = sum + new.value; \
         CREATE TABLE parent (id int PRIMARY KEY, value int UNIQUE); INSERT INTO parent VALUES (1, 1); \
         CREATE TABLE child (value int REFERENCES parent (value) ON UPDATE SET NULL); INSERT INTO child VALUES (1)",
    );
    db.write("numbered", WriteAction::Upsert, ROWS).await.unwrap();
    assert_eq!(db.run("SELECT id FROM numbered ORDER BY n"), "2\n1");
    db.write("ruled", WriteAction::Insert, ROWS).await.unwrap();
    assert_eq!(db.run("SELECT sum FROM total"), "7");
    db.write("parent", WriteAction::Upsert, &[(1, 2), (1, 1)]).await.unwrap();
    assert_eq!(db.run("SELECT count(value) FROM child"), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_of_many_statements_is_atomic() {
    let db = SchemaFixture::new().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, value int CHECK (value > 0)); CREATE VIEW v AS TABLE t");
    for (count, bad_id) in [(3, 1), (200, 100), (200, 199)] {
        let rows: Vec<(i32, i32)> = (0..count).map(|id| (id, i32::from(id != bad_id))).collect();
        let error = db.write("v", WriteAction::Insert, &rows).await.unwrap_err();
        assert!(error.is_row_error() && error.to_string().contains("23514"), "{error}");
        assert_eq!(db.run("SELECT count(*) FROM t"), "0");
    }
}
