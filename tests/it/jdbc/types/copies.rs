//! Tests for large inserts into PostgreSQL, which use `COPY` when it is equivalent to `INSERT`.

use std::collections::BTreeSet;

use super::*;
use crate::support::process::{WAIT_TIMEOUT, holds_within};

/// The number of rows in a large insert, enough to span several `COPY` data messages.
const LARGE_BATCH_ROWS: usize = 6_000;
/// A column that records whether `INSERT` or `COPY` wrote the row.
const COMMAND_COLUMN: &str = "command text DEFAULT split_part(current_query(), ' ', 1)";
/// The error for a write to a `GENERATED ALWAYS` column.
const GENERATED_ALWAYS_SQL_STATE: &str = "428C9";

impl SchemaFixture {
    /// Returns a fixture whose session uses `COPY`. A session does so only if it measures a short round-trip time, so
    /// this may have to reconnect several times on a busy machine.
    async fn with_copy() -> SchemaFixture {
        let mut db = SchemaFixture::new().await;
        db.run(&format!("CREATE TABLE probe (id int, value int, {COMMAND_COLUMN})"));
        let uses_copy = holds_within(WAIT_TIMEOUT, async || {
            db.database = Database::new(db.database.settings().clone());
            db.insert("probe", &large_batch(&[Value::Null])).await.unwrap();
            db.commands("probe").contains("COPY")
        });
        assert!(uses_copy.await, "no session used COPY");
        db
    }

    /// Returns the distinct commands that wrote the rows of a table.
    fn commands(&self, table: &str) -> String {
        self.run(&format!("SELECT DISTINCT command FROM {table} ORDER BY 1"))
    }

    /// Returns each distinct value in a table with its row count.
    fn value_counts(&self, table: &str) -> String {
        self.run(&format!("SELECT value || ' x ' || count(*) FROM {table} GROUP BY value ORDER BY 1"))
    }
}

/// Repeats `values` to fill a large batch.
fn large_batch(values: &[Value]) -> Vec<Value> {
    values.iter().cycle().take(LARGE_BATCH_ROWS).cloned().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_insert_stores_same_values_as_small_insert_for_each_type() {
    let db = SchemaFixture::with_copy().await;
    let cases = [number_cases(), string_and_time_cases()].concat();
    let create_table =
        |index: usize| format!("CREATE TABLE t{index} (id int, value {}, {COMMAND_COLUMN});", cases[index].0);
    db.run(&(0..cases.len()).map(create_table).collect::<String>());
    let (mut query, mut expected) = (String::new(), vec![]);
    for (index, (column_type, rows)) in cases.iter().enumerate() {
        let values: Vec<Value> = rows.iter().map(|(value, _)| value.clone()).chain([Value::Null]).collect();
        let inserted = db.insert(&format!("t{index}"), &large_batch(&values)).await;
        inserted.unwrap_or_else(|error| panic!("{column_type}: {error}"));
        let strings: Vec<&str> = rows.iter().map(|(_, text)| *text).chain(["null"]).collect();
        expected.push(format!("{column_type}: {LARGE_BATCH_ROWS} {}", strings.join("|")));
        let value_count = values.len();
        let counts_by_value =
            format!("SELECT id % {value_count} AS kind, value::text, count(*) FROM t{index} GROUP BY 1, 2");
        let summary = "sum(count) || ' ' || string_agg(coalesce(value, 'null'), '|' ORDER BY kind)";
        query += &format!("SELECT '{column_type}: ' || {summary} FROM ({counts_by_value}) AS kinds;");
    }
    assert_eq!(db.run(&query).lines().collect::<Vec<_>>(), expected);

    let select_type_if_copied =
        |index: usize| format!("SELECT DISTINCT '{}' FROM t{index} WHERE command = 'COPY';", cases[index].0);
    let copied_types = db.run(&(0..cases.len()).map(select_type_if_copied).collect::<String>());
    let column_types: BTreeSet<&str> = cases.iter().map(|(column_type, _)| *column_type).collect();
    let never_copied: Vec<&str> =
        column_types.into_iter().filter(|column_type| !copied_types.lines().any(|line| line == *column_type)).collect();
    assert!(never_copied.is_empty(), "{never_copied:?}");
}

/// An array makes the whole row use the text format.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_text_is_copied_exactly_in_both_formats() {
    let db = SchemaFixture::with_copy().await;
    let cases: [(&str, &[&str]); 6] = [
        ("numeric(12, 2)", &["0.00", "-0.01", "10485.75", "9999999999.99"]),
        ("numeric", &["0.000", "10000", "123456789012345678901234567890.5"]),
        ("timestamptz", &["2026-01-01 00:00:01.000137+00", "0001-01-01 00:00:00+00", "infinity", "-infinity"]),
        ("date", &["2024-02-29", "1582-10-10", "infinity"]),
        ("text", &["\\N", "\\.", "a\tb\nc\rd\\é"]),
        ("text[]", &["{}", "{\"a\tb\",NULL,\"\\\\\"}"]),
    ];

    for (index, (column_type, texts)) in cases.into_iter().enumerate() {
        let name = format!("t{index}");
        db.run(&format!("CREATE TABLE {name} (id int, value {column_type}, {COMMAND_COLUMN})"));

        let values: Vec<Value> = texts.iter().map(|text| Value::text(*text)).collect();
        db.insert(&name, &large_batch(&values)).await.unwrap();

        let stored = format!("SELECT string_agg(value::text, '|' ORDER BY id) FROM {name} WHERE id < {}", texts.len());
        assert_eq!([db.run(&stored), db.commands(&name)], [&*texts.join("|"), "COPY"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interval_with_a_type_modifier_is_not_copied() {
    let db = SchemaFixture::with_copy().await;
    db.run("CREATE DOMAIN lap AS interval minute to second; CREATE DOMAIN laps AS interval minute to second[]");

    let cases = [
        ("interval minute to second", "12:30", "INSERT"),
        ("interval minute to second[]", "{12:30}", "INSERT"),
        ("lap", "12:30", "INSERT"),
        ("laps", "{12:30}", "INSERT"),
        ("interval", "12:30", "COPY\nINSERT"),
    ];
    for (index, (column_type, text, commands)) in cases.into_iter().enumerate() {
        let name = format!("t{index}");
        db.run(&format!("CREATE TABLE {name} (id int, value {column_type}, {COMMAND_COLUMN})"));

        let values = large_batch(&[Value::text(text)]);
        db.insert(&name, &values[..1]).await.unwrap();
        db.insert(&name, &values).await.unwrap();

        let distinct_values = db.run(&format!("SELECT count(DISTINCT value::text) FROM {name}"));
        assert_eq!([distinct_values, db.commands(&name)], ["1", commands], "{column_type}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_enforces_the_domain_of_a_written_column() {
    let db = SchemaFixture::with_copy().await;
    db.run("CREATE TABLE t (id int, value quantity)");

    let error = db.insert("t", &large_batch(&[Value::Int32(1), Value::Int32(-1)])).await.unwrap_err();
    assert_eq!((error.sqlstate(), &*db.value_counts("t")), ("23514", ""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn large_insert_respects_rules_views_and_identity_columns() {
    let db = SchemaFixture::with_copy().await;
    db.run(&format!(
        "CREATE TABLE base (id int, value int, {COMMAND_COLUMN}); CREATE VIEW seen AS SELECT id, value FROM base; \
         CREATE TABLE ruled (id int, value int); \
         CREATE RULE redirect AS ON INSERT TO ruled DO INSTEAD INSERT INTO base VALUES (NEW.id, NEW.value); \
         CREATE TABLE numbered (id int GENERATED ALWAYS AS IDENTITY, value int)"
    ));
    // In the second round, the session already knows which tables do not support `COPY`.
    for _ in 0..2 {
        db.insert("seen", &large_batch(&[Value::Int32(1)])).await.unwrap();
        db.insert("ruled", &large_batch(&[Value::Int32(2)])).await.unwrap();
        let error = db.insert("numbered", &large_batch(&[Value::Int32(3)])).await.unwrap_err();
        assert!(error.to_string().contains(GENERATED_ALWAYS_SQL_STATE), "{error}");
    }
    assert_eq!(db.value_counts("base"), format!("1 x {0}\n2 x {0}", 2 * LARGE_BATCH_ROWS));
    assert_eq!([db.commands("base"), db.value_counts("ruled"), db.value_counts("numbered")], ["INSERT", "", ""]);
}

/// The server would not notice an `int` that is sent to a `real` column, because both take four bytes and the binary
/// `COPY` format does not identify the type.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_column_type_change_does_not_corrupt_values() {
    let db = SchemaFixture::with_copy().await;
    db.run("CREATE TABLE changed (id int, value int)");
    let (table, values) = (db.table("changed").await, large_batch(&[Value::Int32(7)]));
    let other = Database::new(db.database.settings().clone());
    other.execute(&["BEGIN".to_owned(), "ALTER TABLE changed ALTER value TYPE real".to_owned()]).await.unwrap();
    let commit = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'changed'::regclass AND NOT granted";
        assert!(holds_within(WAIT_TIMEOUT, async || db.run(waiting) == "1").await, "the insert was not blocked");
        other.execute(&["COMMIT".to_owned()]).await.unwrap();
    };
    tokio::join!(db.insert_into(&table, &values), commit).0.unwrap();
    assert_eq!(db.value_counts("changed"), format!("7 x {LARGE_BATCH_ROWS}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_widened_after_table_lookup_keeps_full_precision() {
    let db = SchemaFixture::with_copy().await;
    for (name, narrow, wide, value, expected) in [
        ("price", "int", "numeric(10, 2)", Value::from(connect_api::Decimal::new(1234, 2)), "12.34"),
        ("ratio", "real", "double precision", Value::Float64(0.123456789012), "0.123456789012"),
        // The fixture's time zone is Europe/Berlin.
        ("day", "date", "timestamp", Value::Timestamp(90_000_000), "1970-01-02 02:00:00"),
    ] {
        db.run(&format!("CREATE TABLE {name} (id int, value {narrow})"));
        let table = db.table(name).await;
        db.run(&format!("ALTER TABLE {name} ALTER value TYPE {wide}"));
        let values = large_batch(&[value]);
        db.insert_into(&table, &values[..1]).await.unwrap();
        db.insert_into(&table, &values[1..]).await.unwrap();
        assert_eq!(db.value_counts(name), format!("{expected} x {LARGE_BATCH_ROWS}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_row_that_cannot_be_copied_is_inserted_in_the_same_transaction() {
    let db = SchemaFixture::with_copy().await;
    db.run(&format!("CREATE TABLE t (id int, value smallint CHECK (value > 0), {COMMAND_COLUMN})"));
    let ending_with = |last: Value| [large_batch(&[Value::Int32(1)]), vec![last]].concat();
    for (bad, sql_state) in [(Value::Int32(-1), "23514"), (Value::Int32(70_000), "22003")] {
        let error = db.insert("t", &ending_with(bad)).await.unwrap_err();
        assert!(error.reason() == ErrorReason::Data && error.to_string().contains(sql_state), "{error}");
        assert_eq!(db.value_counts("t"), "");
    }
    assert!(db.insert("t", &ending_with(Value::from(Vec::<Value>::new()))).await.unwrap_err().is_row_error());

    db.insert("t", &ending_with(Value::text("2"))).await.unwrap();
    assert_eq!(db.value_counts("t"), format!("1 x {LARGE_BATCH_ROWS}\n2 x 1"));
    assert_eq!(db.commands("t"), "COPY\nINSERT", "bad rows must not disable COPY for the table");
}

/// The server rejects a `COPY` into a generated column before it reads any row. Later statements must still be matched
/// with their own responses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn inserts_after_rejected_copy_get_their_own_responses() {
    let db = SchemaFixture::with_copy().await;
    db.run("CREATE TABLE computed (id int, value int GENERATED ALWAYS AS (id) STORED)");
    db.run(&format!("CREATE TABLE plain (id int, value int, {COMMAND_COLUMN})"));
    let (computed, plain, values) =
        (db.table("computed").await, db.table("plain").await, large_batch(&[Value::Int32(1)]));
    for round in 1..=5 {
        let error = db.insert_into(&computed, &values).await.unwrap_err();
        assert!(error.to_string().contains(GENERATED_ALWAYS_SQL_STATE), "{error}");
        db.insert_into(&plain, &values).await.unwrap();
        assert_eq!(
            [db.value_counts("plain"), db.commands("plain")],
            [&*format!("1 x {}", round * LARGE_BATCH_ROWS), "COPY"]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_insert_enforces_privileges_policies_and_domains_of_omitted_columns() {
    let db = SchemaFixture::with_copy().await;
    let role = &db.schema;
    db.run(&format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA {role} TO {role}; \
         CREATE TABLE denied (id int, value int); GRANT SELECT, DELETE ON denied TO {role}; \
         CREATE TABLE guarded (id int, value int); GRANT ALL ON guarded TO {role}; \
         ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; CREATE POLICY small ON guarded USING (value < 5); \
         CREATE DOMAIN required_text AS text NOT NULL; CREATE TABLE wider (id int, value int, other required_text); \
         GRANT ALL ON wider TO {role}"
    ));
    db.database.execute(&[format!("SET ROLE {role}")]).await.unwrap();
    db.insert("guarded", &large_batch(&[Value::Int32(1)])).await.unwrap();
    for (table, sql_state) in [("guarded", "42501"), ("wider", "23502"), ("denied", "42501")] {
        let error = db.insert(table, &large_batch(&[Value::Int32(7)])).await.unwrap_err();
        assert!(error.to_string().contains(sql_state), "{table}: {error}");
    }
    assert_eq!(
        ["guarded", "wider", "denied"].map(|table| db.value_counts(table)),
        [&*format!("1 x {LARGE_BATCH_ROWS}"), "", ""]
    );
}
