//! Tests for the JDBC sink task, which run against a temporary SQLite database.

mod blocks;
mod connection_test;

use std::path::PathBuf;
use std::sync::LazyLock;

use connect_api::testing::{SinkRunner, props, sink_records};
use connect_api::{
    ErrorKind, Props, SchemaAndValue, SchemaBuilder, SchemaRef, SinkRecord, SinkTask, SinkTaskContext, Struct,
    TopicPartition, Value, schema,
};
use rusqlite::Connection;
use tempfile::TempDir;

use super::JdbcSinkTask;

static ORDER: LazyLock<SchemaRef> = LazyLock::new(|| {
    let order = SchemaBuilder::new_struct().field("id", schema::INT64.clone());
    order.field("name", schema::OPTIONAL_STRING.clone()).build()
});

fn orders() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

/// Returns a record at `offset` with the order id as its key.
fn record(offset: i64, id: i64, value: impl Into<Value>) -> SinkRecord {
    let mut record = sink_records(&orders(), offset, [value.into()]).remove(0);
    record.key = SchemaAndValue::new(schema::INT64.clone(), id);
    record
}

fn order(offset: i64, id: i64, name: &str) -> SinkRecord {
    record(offset, id, Struct::from_values(ORDER.clone(), vec![Value::Int64(id), Value::text(name)]).unwrap())
}

/// A test fixture with a temporary SQLite database.
struct TestDatabase(TempDir);

impl TestDatabase {
    fn new() -> TestDatabase {
        TestDatabase(tempfile::tempdir().unwrap())
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("shop.db")
    }

    fn open(&self) -> Connection {
        Connection::open(self.file()).unwrap()
    }

    fn run(&self, sql: &str) {
        self.open().execute_batch(sql).unwrap();
    }

    /// Returns the first column of a query result as strings.
    fn read(&self, sql: &str) -> Vec<String> {
        let connection = self.open();
        let mut statement = connection.prepare(sql).unwrap();
        let found = statement.query_map([], |row| row.get::<_, String>(0)).unwrap();
        found.map(Result::unwrap).collect()
    }

    /// Returns each row of `orders` as its id and name.
    fn names(&self) -> Vec<String> {
        self.read("SELECT id || ' ' || name FROM orders ORDER BY rowid")
    }

    /// Blocks other writers until the returned connection is dropped.
    fn lock(&self) -> Connection {
        let connection = self.open();
        connection.execute_batch("BEGIN IMMEDIATE").unwrap();
        connection
    }

    /// Returns the common task settings plus `settings`.
    fn props<const N: usize>(&self, settings: [(&str, &str); N]) -> Props {
        let url = format!("jdbc:sqlite:{}?busy_timeout=20", self.file().display());
        let mut all: Props = props([("connection.url", &url), ("auto.create", "true"), ("auto.evolve", "true")]);
        all.extend(props(settings));
        all
    }

    async fn task<const N: usize>(&self, settings: [(&str, &str); N]) -> SinkRunner<JdbcSinkTask> {
        SinkRunner::start(JdbcSinkTask::default(), self.props(settings), &[orders()]).await.unwrap()
    }
}

#[tokio::test]
async fn each_insert_mode_writes_expected_rows() {
    let records = [order(0, 1, "a"), order(1, 2, "b"), order(2, 1, "A")];
    for (mode, expected) in
        [("insert", &["1 a", "2 b", "1 A"][..]), ("multi", &["1 a", "2 b", "1 A"]), ("upsert", &["1 A", "2 b"])]
    {
        let db = TestDatabase::new();
        // Without a primary key, every insert adds a row.
        let pk_mode = if mode == "upsert" { "record_value" } else { "none" };
        let mut task = db.task([("insert.mode", mode), ("pk.mode", pk_mode), ("pk.fields", "id")]).await;
        task.put(&records).await.unwrap();
        assert_eq!(db.names(), expected, "{mode}");
    }
    let db = TestDatabase::new();
    db.run("CREATE TABLE orders (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO orders VALUES (2, 'old')");
    let mut task = db.task([("insert.mode", "update"), ("pk.mode", "record_key"), ("pk.fields", "id")]).await;
    task.put(&records).await.unwrap();
    assert_eq!(db.names(), ["2 b"]);
}

#[tokio::test]
async fn deletes_and_rows_keep_their_order() {
    let db = TestDatabase::new();
    let settings =
        [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("pk.fields", "id"), ("delete.enabled", "true")];
    let mut task = db.task(settings).await;
    task.put(&[record(0, 7, Value::Null)]).await.unwrap();
    assert!(db.read("SELECT name FROM sqlite_schema").is_empty(), "a delete must not create the table");
    let records = [
        order(1, 1, "a"),
        order(2, 2, "b"),
        record(3, 1, Value::Null),
        record(4, 2, Value::Null),
        order(5, 2, "again"),
        record(6, 9, Value::Null),
    ];
    task.put(&records).await.unwrap();
    assert_eq!(db.names(), ["2 again"]);
}

#[tokio::test]
async fn auto_evolve_adds_columns_for_new_fields() {
    let db = TestDatabase::new();
    let mut task = db.task([]).await;
    let newer = SchemaBuilder::new_struct().field("id", schema::INT64.clone()).field("name", schema::STRING.clone());
    let newer = newer.field("size", schema::OPTIONAL_INT32.clone()).build();
    let newer = Struct::from_values(newer, vec![Value::Int64(2), Value::text("b"), Value::Int32(5)]).unwrap();
    task.put(&[order(0, 1, "a"), record(1, 2, newer), order(2, 3, "c")]).await.unwrap();
    assert_eq!(db.read("SELECT id || name || coalesce(size, '-') FROM orders ORDER BY id"), ["1a-", "2b5", "3c-"]);
    // Drop a column that the task still has in its cache.
    db.run("ALTER TABLE orders DROP COLUMN name");
    task.put(&[order(3, 4, "d")]).await.unwrap();
    assert_eq!(db.read("SELECT name FROM orders WHERE id = 4"), ["d"]);
}

/// Concurrent `CREATE TABLE` and `ALTER TABLE` statements from two tasks do not fail either task.
#[tokio::test]
async fn tasks_create_tables_and_columns_concurrently() {
    for _ in 0..20 {
        let db = TestDatabase::new();
        let [mut one, mut other] = [db.task([]).await, db.task([]).await];
        let sized = SchemaBuilder::new_struct().field("id", schema::INT64.clone());
        let sized = sized.field("size", schema::OPTIONAL_INT32.clone()).build();
        let sized = |id| Struct::from_values(sized.clone(), vec![Value::Int64(id), Value::Int32(5)]).unwrap();
        let (first, second) = ([order(0, 1, "a"), record(1, 2, sized(2))], [record(0, 3, sized(3)), order(1, 4, "d")]);
        let (one, other) = tokio::join!(put_with_retries(&mut one, &first), put_with_retries(&mut other, &second));
        assert_eq!((one, other), (Ok(()), Ok(())));
        let rows = db.read("SELECT id || coalesce(name, '-') || coalesce(size, '-') FROM orders ORDER BY id");
        assert_eq!(rows, ["1a-", "2-5", "3-5", "4d-"]);
    }
}

/// Redelivers a batch after retriable errors, as a worker does.
async fn put_with_retries(task: &mut SinkRunner<JdbcSinkTask>, records: &[SinkRecord]) -> Result<(), String> {
    loop {
        match task.put(records).await {
            Err(error) if error.is_retriable() => {}
            result => return result.map_err(|error| error.to_string()),
        }
    }
}

const CREATE_ORDERS_REJECTING_BAD_NAME: &str =
    "CREATE TABLE orders (id INTEGER PRIMARY KEY, name TEXT CHECK (name <> 'bad'))";

#[tokio::test]
async fn only_bad_rows_are_skipped_when_errors_are_tolerated() {
    let db = TestDatabase::new();
    db.run(CREATE_ORDERS_REJECTING_BAD_NAME);
    let mut task = db.task([("errors.log.enable", "true"), ("errors.tolerance", "all")]).await;
    let name = |offset: i64| if offset % 100 == 77 { "bad" } else { "good" };
    let mut records: Vec<SinkRecord> = (0..500).map(|offset| order(offset, offset, name(offset))).collect();
    records[5] = record(5, 5, "no struct");
    task.put(&records).await.unwrap();
    let errant = task.context().take_errant_records();
    assert_eq!(errant.iter().map(|errant| errant.offset).collect::<Vec<_>>(), [5, 77, 177, 277, 377, 477]);
    assert!(errant[1].error.to_string().starts_with("table orders: "), "{}", errant[1].error);
    assert_eq!(db.read("SELECT '' || count(*) FROM orders"), ["494"]);
}

/// The records are redelivered after the failure, so rows that were already inserted would be duplicated.
#[tokio::test]
async fn failed_insert_batch_is_rolled_back() {
    let db = TestDatabase::new();
    db.run(CREATE_ORDERS_REJECTING_BAD_NAME);
    let mut task = db.task([]).await;
    let records = [order(0, 0, "a"), order(1, 1, "b"), order(2, 1, "twice"), order(3, 3, "d")];
    let error = task.put(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    let error = error.to_string();
    assert!(error.starts_with("the record of orders-0 at offset 2 cannot be written: table orders: "), "{error}");
    assert!(db.names().is_empty());
    task.put(&records[..2]).await.unwrap();
    assert_eq!(db.names(), ["0 a", "1 b"]);
}

#[tokio::test]
async fn task_error_identifies_first_bad_row() {
    let db = TestDatabase::new();
    db.run(CREATE_ORDERS_REJECTING_BAD_NAME);
    let mut task = db.task([("insert.mode", "upsert"), ("pk.mode", "record_value"), ("pk.fields", "id")]).await;
    let names = ["a", "b", "c", "bad", "e", "bad"];
    let records: Vec<SinkRecord> = (0..).zip(names).map(|(offset, name)| order(offset, offset, name)).collect();
    let error = task.put(&records).await.unwrap_err().to_string();
    assert!(error.starts_with("the record of orders-0 at offset 3 "), "{error}");
    let error = task.put(&[record(6, 6, Value::Null)]).await.unwrap_err().to_string();
    assert!(error.starts_with("the record of orders-0 at offset 6 ") && error.contains("delete.enabled"), "{error}");
}

#[tokio::test]
async fn string_values_are_written_to_dedicated_column() {
    let text = |offset: i64, text: &str| {
        let mut record = record(offset, offset, text);
        record.value.schema = Some(schema::OPTIONAL_STRING.clone());
        record
    };
    let db = TestDatabase::new();
    db.task([]).await.put(&[text(0, "a"), text(1, "b")]).await.unwrap();
    assert_eq!(db.read("SELECT record_value FROM orders"), ["a", "b"]);
    let mut task = db.task([("string.output.value.column.name", "letter"), ("auto.evolve", "false")]).await;
    let error = task.put(&[text(2, "c")]).await.unwrap_err().to_string();
    assert!(error.contains("missing column letter") && error.contains("JsonConverter"), "{error}");
}

/// Debezium uses nested structs for geometries and for the rows in a change event.
#[tokio::test]
async fn nested_struct_error_suggests_remedy() {
    let db = TestDatabase::new();
    let mut task = db.task([]).await;
    let price = |name: &str| SchemaBuilder::new_struct().name(name).field("scale", schema::INT32.clone()).build();
    for (name, remedy) in [
        ("Price", "Flatten"),
        ("io.debezium.data.geometry.Point", "insert.mode=replicate"),
        ("shop.public.orders.Value", "ExtractNewRecordState"),
    ] {
        let price = Struct::from_values(price(name), vec![Value::Int32(2)]).unwrap();
        let order = SchemaBuilder::new_struct().field("price", price.schema().clone()).build();
        let order = Struct::from_values(order, vec![price.into()]).unwrap();
        let error = task.put(&[record(0, 1, order)]).await.unwrap_err().to_string();
        assert!(error.contains("column price") && error.contains(remedy), "{error}");
    }
}

#[tokio::test]
async fn upsert_without_unique_index_error_suggests_remedy() {
    let db = TestDatabase::new();
    db.run("CREATE TABLE orders (id INTEGER, name TEXT)");
    let mut task = db.task([("insert.mode", "upsert"), ("pk.mode", "record_key"), ("pk.fields", "id")]).await;
    let error = task.put(&[order(0, 1, "a")]).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("unique index"), "{error}");
}

#[tokio::test]
async fn generated_column_error_suggests_excluding_field() {
    let db = TestDatabase::new();
    db.run("CREATE TABLE orders (id INTEGER, name TEXT AS ('order ' || id))");
    let error = db.task([]).await.put(&[order(0, 1, "a")]).await.unwrap_err().to_string();
    assert!(error.contains("\"name\"") && error.contains("fields.whitelist"), "{error}");
    db.task([("fields.whitelist", "id")]).await.put(&[order(0, 1, "a")]).await.unwrap();
    assert_eq!(db.names(), ["1 order 1"]);
}

#[tokio::test]
async fn locked_database_is_retried_up_to_max_retries() {
    let db = TestDatabase::new();
    db.run(CREATE_ORDERS_REJECTING_BAD_NAME);
    let tolerant = [("errors.log.enable", "true"), ("errors.tolerance", "all")];
    let mut task = db.task([("max.retries", "1"), ("retry.backoff.ms", "7"), tolerant[0], tolerant[1]]).await;
    let lock = db.lock();
    let records = [order(0, 1, "a"), record(1, 2, "no struct")];
    let error = task.put(&records).await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    assert_eq!(task.context().take_errant_records().len(), 1);
    assert_eq!(task.context().take_timeout(), Some(std::time::Duration::from_millis(7)));
    let error = task.put(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("max.retries"), "{error}");
    drop(lock);
    task.put(&records).await.unwrap();
    assert_eq!(db.names(), ["1 a"]);
    assert!(task.context().take_errant_records().is_empty(), "a skipped record must not be reported again");
}

#[tokio::test]
async fn foreign_key_violation_is_retried() {
    let db = TestDatabase::new();
    db.run("CREATE TABLE names (name TEXT PRIMARY KEY); CREATE TABLE orders (id INTEGER, name REFERENCES names)");
    let url = format!("jdbc:sqlite:{}?foreign_keys=on", db.file().display());
    let mut task = db.task([("connection.url", &url), ("max.retries", "1")]).await;
    assert!(task.put(&[order(0, 1, "a")]).await.unwrap_err().is_retriable());
    db.run("INSERT INTO names VALUES ('a')");
    task.put(&[order(0, 1, "a")]).await.unwrap();
    assert!(task.put(&[order(1, 2, "b")]).await.unwrap_err().is_retriable());
    assert_eq!(task.put(&[order(1, 2, "b")]).await.unwrap_err().kind(), ErrorKind::Data);
    assert_eq!(db.names(), ["1 a"]);
    // Java's driver does not enforce foreign keys unless the URL enables them.
    db.task([]).await.put(&[order(1, 2, "b")]).await.unwrap();
    assert_eq!(db.names(), ["1 a", "2 b"]);
}

/// A worker may rewind while a `put` is waiting to be retried. The next batch then differs, but may start with the same
/// record.
#[tokio::test]
async fn different_batch_does_not_resume_interrupted_put() {
    // An interrupted `put` stores the table of each record, but not its values.
    let to_returns_topic = |mut record: SinkRecord| {
        record.topic = "returns".into();
        record
    };
    let db = TestDatabase::new();
    db.run(CREATE_ORDERS_REJECTING_BAD_NAME);
    let mut task = JdbcSinkTask::default();
    task.initialize(SinkTaskContext::default()).await.unwrap();
    task.start(db.props([])).await.unwrap();
    let lock = db.lock();
    assert!(task.put(&[order(0, 1, "a"), order(1, 2, "b")]).await.unwrap_err().is_retriable());
    drop(lock);
    task.put(&[order(0, 1, "a"), to_returns_topic(order(7, 3, "c"))]).await.unwrap();
    assert_eq!(db.names(), ["1 a"]);

    let lock = db.lock();
    assert!(task.put(&[order(8, 4, "of the old topic")]).await.unwrap_err().is_retriable());
    drop(lock);
    task.close(&[orders()]).await.unwrap();
    task.put(&[to_returns_topic(order(8, 4, "of the new one"))]).await.unwrap();
    assert_eq!(db.names(), ["1 a"]);
    assert_eq!(db.read("SELECT name FROM returns ORDER BY rowid"), ["c", "of the new one"]);
}

#[tokio::test]
async fn extreme_numbers_in_the_configuration_do_not_panic() {
    let (db, int_max, long_max) = (TestDatabase::new(), &*i32::MAX.to_string(), &*i64::MAX.to_string());
    let settings = [
        ("batch.size", int_max),
        ("max.retries", int_max),
        ("retry.backoff.ms", int_max),
        ("connection.attempts", int_max),
        ("connection.backoff.ms", long_max),
    ];
    let (mut task, lock) = (db.task(settings).await, db.lock());
    assert!(task.put(&[order(0, 1, "a")]).await.unwrap_err().is_retriable());
    drop(lock);
    task.put(&[order(0, 1, "a")]).await.unwrap();
    assert_eq!(db.names(), ["1 a"]);
}
