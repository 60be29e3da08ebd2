//! Tests for the JDBC source connector and its task, which run against a temporary SQLite database.

mod connection_test;
mod health;

use std::sync::Arc;
use std::time::Duration;

use connect_api::testing::{ConnectorRequests, MemoryOffsets, SourceRunner, props, task_configs};
use connect_api::{Connector, ErrorKind, FieldMap, Props, SourceRecord, SourceTask, SourceTaskContext, Value};
use connect_sql::{Database, JdbcUrl, Settings};
use tempfile::TempDir;

use super::{AIVEN, CONFLUENT, JdbcSourceConnector, JdbcSourceTask};

/// The timeout for each condition that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A test fixture with a SQLite database that tests write to while the source runs.
struct TestDatabase {
    _dir: TempDir,
    url: String,
    database: Database,
    offsets: MemoryOffsets,
}

impl TestDatabase {
    async fn new(statements: &[&str]) -> TestDatabase {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("jdbc:sqlite:{}?journal_mode=WAL", dir.path().join("shop.db").display());
        let database = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap()));
        let db = TestDatabase { _dir: dir, url, database, offsets: MemoryOffsets::default() };
        db.run(statements).await;
        db
    }

    async fn run(&self, statements: &[&str]) {
        let statements: Vec<String> = statements.iter().map(|&statement| statement.to_owned()).collect();
        self.database.execute(&statements).await.unwrap();
    }

    fn settings(&self, settings: &[(&str, &str)]) -> Props {
        let mut all =
            props([("topic.prefix", "shop-"), ("poll.interval.ms", "10"), ("connection.url", self.url.as_str())]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all
    }

    async fn source(&self, settings: &[(&str, &str)]) -> SourceRunner<JdbcSourceTask> {
        let configs = task_configs(JdbcSourceConnector::default(), self.settings(settings), 1).await.unwrap();
        SourceRunner::start(JdbcSourceTask::default(), configs[0].clone(), &self.offsets).await.unwrap()
    }
}

/// Polls until `count` records have arrived, and asserts that no extra records arrived with them.
async fn poll_exactly(source: &mut SourceRunner<JdbcSourceTask>, count: usize) -> Vec<SourceRecord> {
    let records = source.poll_until(|records| records.len() >= count).await.unwrap();
    assert_eq!(records.len(), count);
    records
}

fn field(record: &SourceRecord, name: &str) -> Value {
    match &record.value.value {
        Value::Struct(row) => row.get(name).unwrap().clone(),
        other => panic!("{other} is not a struct"),
    }
}

fn ids(records: &[SourceRecord]) -> Vec<i64> {
    records.iter().map(|record| field(record, "id").as_i64().unwrap()).collect()
}

const ORDERS: &str = "CREATE TABLE orders (id INTEGER PRIMARY KEY, name TEXT, changed DATETIME NOT NULL DEFAULT 0)";

#[tokio::test]
async fn incrementing_mode_resumes_after_committed_offset() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id, name) VALUES (-1, 'a'), (2, 'b'), (3, 'c')"]).await;
    let mut source = db.source(&[("mode", "incrementing"), ("batch.max.rows", "2")]).await;
    let records = poll_exactly(&mut source, 3).await;
    assert_eq!(ids(&records), [-1, 2, 3]);
    assert_eq!((&*records[0].topic, records[0].value.schema.as_ref().unwrap().name()), ("shop-orders", Some("orders")));
    assert_eq!(*records[0].source_partition, FieldMap::new().with("protocol", "1").with("table", "orders"));
    assert_eq!(*records[2].source_offset, FieldMap::new().with("incrementing", 3i64));
    source.commit().await.unwrap();
    db.run(&["INSERT INTO orders (name) VALUES ('d')"]).await;
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [4]);
    let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [4], "the uncommitted record must be read again");
    source.stop().await.unwrap();
}

/// A mistyped path must not create an empty database.
#[tokio::test]
async fn missing_file_is_reported_and_not_created() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("absent.db");
    let url = format!("jdbc:sqlite:{}", file.display());
    let settings = [("connection.url", &*url), ("connection.attempts", "1"), ("mode", "bulk"), ("topic.prefix", "a")];
    let error = task_configs(JdbcSourceConnector::default(), props(settings), 1).await.unwrap_err();
    assert!(error.is_retriable() && error.message().ends_with("absent.db: the file does not exist"), "{error}");
    assert!(!file.exists());
}

#[tokio::test]
async fn lag_metrics_are_reported_per_table() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1), (2)"]).await;
    let mut source = db.source(&[("mode", "incrementing")]).await;
    assert!(source.metrics().is_empty(), "nothing has been read yet");
    poll_exactly(&mut source, 2).await;
    let metrics = source.metrics();
    let [lag_ms, remaining] = &metrics[..] else { panic!("{metrics:?}") };
    assert!(remaining.name.ends_with("numbers_left") && remaining.value == 0.0, "{remaining:?}");
    assert_eq!(lag_ms.labels, [("table", "orders".to_owned())]);
    assert!(lag_ms.name.ends_with("behind_ms") && lag_ms.value < TIMEOUT.as_millis() as f64, "{lag_ms:?}");
}

/// Querying the maximum of a view may be slow, and on SQLite the value would only be used for a metric.
#[tokio::test]
async fn max_incrementing_value_is_not_queried_for_views() {
    let view = "CREATE VIEW recent AS SELECT id FROM orders";
    let db = TestDatabase::new(&[ORDERS, view, "INSERT INTO orders (id) VALUES (1)"]).await;
    let settings = [("mode", "incrementing"), ("incrementing.column.name", "id"), ("validate.non.null", "false")];
    for (kind, expects_metric) in [("TABLE", true), ("VIEW", false)] {
        let mut source = db.source(&[&settings[..], &[("table.types", kind)]].concat()).await;
        poll_exactly(&mut source, 1).await;
        let has_metric = source.metrics().iter().any(|metric| metric.name.ends_with("numbers_left"));
        assert_eq!(has_metric, expects_metric, "{kind}");
    }
}

#[tokio::test]
async fn legacy_offsets_are_used() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1), (2), (3)"]).await;
    let offset = Arc::new(FieldMap::new().with("incrementing", 2i64));
    db.offsets.set(Arc::new(FieldMap::new().with("table", "orders")), offset);
    let mut source = db.source(&[("mode", "incrementing"), ("incrementing.column.name", "ID")]).await;
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [3]);
}

/// A crash between two batches of rows with the same timestamp loses no rows.
#[tokio::test]
async fn rows_with_same_timestamp_survive_restart() {
    let rows = "INSERT INTO orders (id, changed) VALUES (1, '2024-02-29 12:00:00'), (2, '2024-02-29 12:00:01'), \
                (3, '2024-02-29 12:00:01'), (4, '2024-02-29 12:00:01')";
    let db = TestDatabase::new(&[ORDERS, rows]).await;
    let settings = [("mode", "timestamp"), ("timestamp.column.name", "changed"), ("batch.max.rows", "2")];
    let mut source = db.source(&settings).await;
    let first = source.poll_until(|records| records.len() >= 2).await.unwrap();
    assert!(first.len() < 4, "rows with the same timestamp should be split across batches");
    source.commit().await.unwrap();
    let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
    assert_eq!(ids(&poll_exactly(&mut source, 3).await), [2, 3, 4]);
    source.commit().await.unwrap();
    db.run(&["UPDATE orders SET changed = '2024-02-29 12:00:02' WHERE id = 1"]).await;
    let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [1]);
}

/// The application's clock lags the server's by years, and has whole seconds.
#[tokio::test]
async fn newest_timestamp_is_held_back_while_it_can_recur() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id, changed) VALUES (1, 5000)"]).await;
    let mut source = db.source(&[("mode", "timestamp"), ("timestamp.column.name", "changed")]).await;
    assert!(source.poll().await.unwrap().is_empty());

    db.run(&["INSERT INTO orders (id, changed) VALUES (2, 5000), (3, 6000)"]).await;
    assert_eq!(ids(&poll_exactly(&mut source, 2).await), [1, 2]);

    db.run(&["INSERT INTO orders (id, changed) VALUES (4, 6000)"]).await;
    assert_eq!(ids(&poll_exactly(&mut source, 2).await), [3, 4]);
}

#[tokio::test]
async fn start_from_current_time_survives_restart_before_first_row() {
    const USERS: &str = "CREATE TABLE users (id INTEGER PRIMARY KEY, changed DATETIME NOT NULL)";
    let db = TestDatabase::new(&[ORDERS, USERS, "INSERT INTO orders (id, changed) VALUES (1, 5000)"]).await;
    let settings = [("mode", "timestamp"), ("timestamp.column.name", "changed"), ("timestamp.initial", "-1")];
    let start_of = |table: &str| {
        let partition = Arc::new(FieldMap::new().with("protocol", "1").with("table", table));
        db.offsets.get(&partition)?.get("timestamp")?.as_i64()
    };

    let mut source = db.source(&settings).await;
    let stored = async {
        while start_of("orders").is_none() || start_of("users").is_none() {
            assert!(source.poll().await.unwrap().is_empty());
            source.commit().await.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, stored).await.expect("each table must get an offset");
    source.stop().await.unwrap();

    db.run(&[&format!("INSERT INTO orders (id, changed) VALUES (2, {})", start_of("orders").unwrap() + 1)]).await;
    assert_eq!(ids(&poll_exactly(&mut db.source(&settings).await, 1).await), [2]);
}

#[tokio::test]
async fn value_that_would_become_null_makes_bad_record_unless_allowed() {
    let jobs = "CREATE TABLE jobs (id INTEGER PRIMARY KEY, took TIME)";
    let db = TestDatabase::new(&[jobs, "INSERT INTO jobs VALUES (1, NULL), (2, 'long'), (3, '01:00:00')"]).await;

    for (setting, expected) in [(None, &[2][..]), (Some(("strict", "false")), &[])] {
        let settings = db.settings(&[&[("mode", "incrementing"), ("tables", "jobs")], setting.as_slice()].concat());
        let mut task = JdbcSourceTask::default();
        task.initialize(SourceTaskContext::new(Arc::new(MemoryOffsets::default()))).await.unwrap();
        task.start(settings).await.unwrap();

        let (mut count, mut bad_ids) = (0, vec![]);
        while count < 3 {
            let ids = ids(&task.poll().await.unwrap());
            count += ids.len();

            for (index, error) in task.take_bad_records() {
                assert!(error.message().contains("column took") && error.message().contains("strict=false"), "{error}");
                bad_ids.push(ids[index]);
            }
        }
        assert_eq!(bad_ids, expected);
    }
}

/// The second timestamp column is only a fallback for when the first is null. It may hold zero dates in MySQL, and
/// arbitrary values in SQLite.
#[tokio::test]
async fn fallback_timestamp_column_may_hold_invalid_value() {
    let orders = "CREATE TABLE orders (id INTEGER PRIMARY KEY, changed DATETIME NOT NULL, made DATETIME)";
    let db = TestDatabase::new(&[orders, "INSERT INTO orders VALUES (1, '2024-02-29 12:00:00', 'unknown')"]).await;
    let mut source = db.source(&[("mode", "timestamp"), ("timestamp.column.name", "changed,made")]).await;
    assert_eq!(field(&poll_exactly(&mut source, 1).await[0], "made"), Value::Null);
}

#[tokio::test]
async fn updated_rows_are_reread_in_timestamp_incrementing_mode() {
    let rows = "INSERT INTO orders (id, changed) VALUES (1, 5000), (2, 5000), (3, 5000)";
    let db = TestDatabase::new(&[ORDERS, rows]).await;
    let settings = [("mode", "timestamp+incrementing"), ("timestamp.column.name", "changed"), ("batch.max.rows", "2")];
    let mut source = db.source(&settings).await;
    let first = source.poll_until(|records| !records.is_empty()).await.unwrap();
    source.commit().await.unwrap();
    let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
    let rest = poll_exactly(&mut source, 3 - first.len()).await;
    assert_eq!([ids(&first), ids(&rest)].concat(), [1, 2, 3], "each row must be read once");
    db.run(&["UPDATE orders SET name = 'new', changed = 7000 WHERE id = 2"]).await;
    let changed = poll_exactly(&mut source, 1).await;
    assert_eq!(field(&changed[0], "name"), Value::text("new"));
    let offset = FieldMap::new().with("timestamp_nanos", 0i64).with("incrementing", 2i64).with("timestamp", 7000i64);
    assert_eq!(*changed[0].source_offset, offset);
}

#[tokio::test]
async fn bulk_mode_rereads_all_rows_without_offsets() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1), (2)"]).await;
    let mut source = db.source(&[("mode", "bulk")]).await;
    let records = poll_exactly(&mut source, 4).await;
    assert_eq!(ids(&records), [1, 2, 1, 2]);
    assert_eq!(*records[0].source_partition, FieldMap::new().with("table", "orders"));
    assert!(records[0].source_offset.is_empty());
}

#[tokio::test]
async fn query_uses_topic_prefix_as_topic() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id, name) VALUES (1, 'a'), (2, 'b')"]).await;
    let query = "SELECT id, name || '!' AS loud FROM orders;";
    let settings = [("mode", "incrementing"), ("incrementing.column.name", "id"), ("query", query)];
    let records = poll_exactly(&mut db.source(&settings).await, 2).await;
    assert_eq!((&*records[0].topic, field(&records[1], "loud")), ("shop-", Value::text("b!")));
    assert_eq!(*records[0].source_partition, FieldMap::new().with("query", "query"));
}

/// An outer join can make a column null even though its table declares it `NOT NULL`. The schemas of the other columns
/// must not change, because they may already be in a schema registry.
#[tokio::test]
async fn outer_joined_column_is_optional() {
    let notes = "CREATE TABLE notes (id INTEGER PRIMARY KEY, note TEXT NOT NULL)";
    let (orders, note) = ("INSERT INTO orders (id) VALUES (1), (2)", "INSERT INTO notes VALUES (1, 'a')");
    let db = TestDatabase::new(&[ORDERS, notes, orders, note]).await;
    for (join, rows, is_optional) in [("JOIN", 1, false), ("LEFT JOIN", 2, true)] {
        let query = format!("SELECT orders.id, note FROM orders {join} notes USING (id)");
        let records = poll_exactly(&mut db.source(&[("mode", "bulk"), ("query", query.as_str())]).await, rows).await;
        let schema = records[0].value.schema.as_ref().unwrap();
        let are_optional = ["id", "note"].map(|name| schema.field(name).unwrap().1.schema.is_optional());
        assert_eq!(are_optional, [false, is_optional], "{query}");
    }
}

#[tokio::test]
async fn outer_joined_column_of_view_is_optional() {
    let notes = "CREATE TABLE notes (id INTEGER PRIMARY KEY, note TEXT NOT NULL)";
    let plain = "CREATE VIEW plain AS SELECT note FROM orders JOIN notes USING (id)";
    let joined = "CREATE VIEW joined AS SELECT note FROM orders LEFT JOIN notes USING (id)";
    let (orders, note) = ("INSERT INTO orders (id) VALUES (1), (2)", "INSERT INTO notes VALUES (1, 'a')");
    let db = TestDatabase::new(&[ORDERS, notes, plain, joined, orders, note]).await;
    for (view, rows, is_optional) in [("plain", 1, false), ("joined", 2, true)] {
        let settings = [("mode", "bulk"), ("table.types", "VIEW"), ("table.whitelist", view)];
        let records = poll_exactly(&mut db.source(&settings).await, rows).await;
        let (_, note) = records[0].value.schema.as_ref().unwrap().field("note").unwrap();
        assert_eq!(note.schema.is_optional(), is_optional, "{view}");
    }
}

/// The database and Confluent's connector both accept column names in a different case than the query uses.
#[tokio::test]
async fn query_column_names_are_case_insensitive() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id, changed) VALUES (1, 5000)"]).await;
    let columns = [("incrementing.column.name", "ID"), ("timestamp.column.name", "Changed")];
    let query = [("mode", "timestamp+incrementing"), ("query", "SELECT * FROM orders")];
    assert_eq!(ids(&poll_exactly(&mut db.source(&[columns, query].concat()).await, 1).await), [1]);
}

#[tokio::test]
async fn query_with_where_clause_error_suggests_subquery() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1), (2)"]).await;
    let settings_for =
        |query: &'static str| [("mode", "incrementing"), ("incrementing.column.name", "id"), ("query", query)];
    let mut source = db.source(&settings_for("SELECT id FROM orders WHERE id > 1")).await;
    let error = source.poll_until(|records| !records.is_empty()).await.unwrap_err();
    assert!(error.message().contains("SELECT * FROM (...) AS q"), "{error}");
    let mut source = db.source(&settings_for("SELECT * FROM (SELECT id FROM orders WHERE id > 1) AS q")).await;
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [2]);
}

#[tokio::test]
async fn added_columns_appear_in_later_records() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1)"]).await;
    let mut source = db.source(&[("mode", "incrementing")]).await;
    poll_exactly(&mut source, 1).await;
    db.run(&["ALTER TABLE orders ADD COLUMN price REAL", "INSERT INTO orders (id, price) VALUES (2, 1.5)"]).await;
    assert_eq!(field(&poll_exactly(&mut source, 1).await[0], "price"), Value::Float64(1.5));
}

#[tokio::test]
async fn dropped_table_does_not_affect_other_tables() {
    let users = "CREATE TABLE users (id INTEGER PRIMARY KEY)";
    let db =
        TestDatabase::new(&[ORDERS, users, "INSERT INTO orders (id) VALUES (1)", "INSERT INTO users VALUES (1)"]).await;
    let mut source = db.source(&[("mode", "incrementing")]).await;
    poll_exactly(&mut source, 2).await;
    db.run(&["DROP TABLE orders", "INSERT INTO users VALUES (2)"]).await;
    assert_eq!(&*poll_exactly(&mut source, 1).await[0].topic, "shop-users");
}

/// Many tables are dropped and reloaded every night.
#[tokio::test]
async fn query_retries_while_table_is_recreated() {
    let db = TestDatabase::new(&[ORDERS, "INSERT INTO orders (id) VALUES (1)"]).await;
    let query = [("mode", "incrementing"), ("incrementing.column.name", "id"), ("query", "SELECT id FROM orders")];
    let mut source = db.source(&[&query[..], &[("connection.backoff.ms", "10")]].concat()).await;
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [1]);
    db.run(&["DROP TABLE orders"]).await;
    let error = loop {
        match source.poll().await {
            Ok(records) => assert!(records.is_empty()),
            Err(error) => break error,
        }
        tokio::task::yield_now().await;
    };
    assert!(error.is_retriable() && error.message().contains("no such table: orders"), "{error}");
    db.run(&[ORDERS, "INSERT INTO orders (id) VALUES (2)"]).await;
    assert_eq!(ids(&poll_exactly(&mut source, 1).await), [2]);
}

#[tokio::test]
async fn large_table_does_not_starve_other_tables() {
    let many = "WITH RECURSIVE numbers(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM numbers WHERE id < 100) \
                INSERT INTO orders (id) SELECT id FROM numbers";
    let users = "CREATE TABLE users (id INTEGER PRIMARY KEY)";
    let db = TestDatabase::new(&[ORDERS, users, many, "INSERT INTO users VALUES (1)"]).await;
    let mut source = db.source(&[("mode", "incrementing"), ("batch.max.rows", "1")]).await;
    let is_user = |record: &SourceRecord| &*record.topic == "shop-users";
    let records = source.poll_until(|records| records.iter().any(is_user)).await.unwrap();
    assert!(records.len() < 100, "the users table was starved by the orders table");
}

#[tokio::test]
async fn new_tables_are_detected() {
    let db = TestDatabase::new(&[ORDERS]).await;
    let settings = db.settings(&[("mode", "incrementing"), ("table.poll.interval.ms", "10")]);
    let (requests, mut connector) = (ConnectorRequests::default(), JdbcSourceConnector::default());
    connector.start(requests.context(), settings).await.unwrap();
    assert_eq!(connector.task_configs(2).await.unwrap().len(), 1);
    db.run(&["CREATE TABLE users (id INTEGER PRIMARY KEY)"]).await;
    let noticed = async {
        while requests.reconfigurations() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, noticed).await.unwrap();
    let tables: Vec<String> =
        connector.task_configs(2).await.unwrap().iter().map(|task| task["tables"].clone()).collect();
    assert_eq!(tables, ["\"orders\"", "\"users\""]);
    connector.stop().await.unwrap();
}

#[tokio::test]
async fn table_without_tracking_column_is_skipped_unless_whitelisted() {
    let tags = "CREATE TABLE tags (name TEXT PRIMARY KEY)";
    let db =
        TestDatabase::new(&[ORDERS, tags, "INSERT INTO orders (id) VALUES (1)", "INSERT INTO tags VALUES ('a')"]).await;
    let by_id = [("mode", "incrementing"), ("incrementing.column.name", "id")];
    let mut source = db.source(&by_id).await;
    assert_eq!(&*poll_exactly(&mut source, 1).await[0].topic, "shop-orders");
    let mut source = db.source(&[&by_id[..], &[("table.whitelist", "tags")]].concat()).await;
    let error = source.poll_until(|records| !records.is_empty()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.message().starts_with("table tags: incrementing column id does not exist"), "{error}");
}

/// This matches Java's connector. A user may lack permission to read some of the server's tables.
#[tokio::test]
async fn unreadable_table_is_skipped_unless_whitelisted() {
    // `abs` of the minimum integer overflows.
    let broken = "CREATE VIEW broken AS SELECT abs(-9223372036854775808) AS id";
    let db = TestDatabase::new(&[ORDERS, broken, "INSERT INTO orders (id) VALUES (1)"]).await;
    let settings = [("mode", "bulk"), ("table.types", "TABLE,VIEW")];
    let mut source = db.source(&settings).await;
    assert_eq!(ids(&poll_exactly(&mut source, 3).await), [1, 1, 1]);
    let mut source = db.source(&[&settings[..], &[("table.whitelist", "broken")]].concat()).await;
    let error = source.poll_until(|records| !records.is_empty()).await.unwrap_err();
    assert!(error.message().starts_with("table broken: "), "{error}");
}

#[tokio::test]
async fn timestamps_follow_configured_granularity() {
    let db =
        TestDatabase::new(&[ORDERS, "INSERT INTO orders (id, changed) VALUES (1, '2024-02-29 12:34:56.789012')"]).await;
    let mode = [("mode", "timestamp"), ("timestamp.column.name", "changed")];
    let granularity = ("timestamp.granularity", "micros_iso_datetime_string");
    let records = poll_exactly(&mut db.source(&[&mode[..], &[granularity]].concat()).await, 1).await;
    assert_eq!(field(&records[0], "changed"), Value::text("2024-02-29T12:34:56.789012"));
    assert_eq!(records[0].source_offset.get("timestamp"), Some(&Value::Int64(1_709_210_096_789)));
}

/// Without the precision, Avro consumers assume 64 digits, which many databases do not support.
#[tokio::test]
async fn decimal_precision_is_included_only_for_confluent_class() {
    let prices = "CREATE TABLE prices (id INTEGER PRIMARY KEY, price DECIMAL(10,2))";
    let db = TestDatabase::new(&[prices, "INSERT INTO prices VALUES (1, 12.5)"]).await;
    for (plugin, precision) in [(CONFLUENT, Some("10")), (AIVEN, None)] {
        let mut source = db.source(&[("mode", "incrementing"), ("connector.class", plugin.class)]).await;
        let records = poll_exactly(&mut source, 1).await;
        let (_, price) = records[0].value.schema.as_ref().unwrap().field("price").unwrap();
        let precision_param = price.schema.parameters().get("connect.decimal.precision");
        assert_eq!(precision_param.map(String::as_str), precision, "{}", plugin.class);
    }
}

#[tokio::test]
async fn fractional_numeric_is_never_replaced_with_null() {
    let prices = "CREATE TABLE prices (id INTEGER PRIMARY KEY, price NUMERIC)";
    let db = TestDatabase::new(&[prices, "INSERT INTO prices VALUES (1, 12.5)"]).await;
    let mut source = db.source(&[("mode", "incrementing"), ("connector.class", CONFLUENT.class)]).await;
    let price = field(&poll_exactly(&mut source, 1).await[0], "price");
    assert_eq!(price, Value::from(connect_api::Decimal::new(num_bigint::BigInt::from(10).pow(126) * 125, 127)));
    let mut source = db.source(&[("mode", "incrementing"), ("connector.class", AIVEN.class)]).await;
    let error = source.poll_until(|records| !records.is_empty()).await.unwrap_err();
    for part in ["table prices", "column price", "numeric.mapping=text"] {
        assert!(error.message().contains(part), "{error}");
    }
    let mut source = db.source(&[("mode", "incrementing"), ("numeric.mapping", "text")]).await;
    assert_eq!(field(&poll_exactly(&mut source, 1).await[0], "price"), Value::text("12.5"));
}

#[tokio::test]
async fn extreme_numbers_in_the_configuration_do_not_panic() {
    let db = TestDatabase::new(&["CREATE TABLE orders (id INTEGER PRIMARY KEY, changed DATE NOT NULL)"]).await;
    db.run(&["INSERT INTO orders VALUES (1, '2020-01-01')"]).await;
    let (int_max, long_max) = (i32::MAX.to_string(), i64::MAX.to_string());
    let mut settings = vec![("mode", "timestamp+incrementing"), ("timestamp.column.name", "changed")];
    settings.extend(["batch.max.rows", "poll.interval.ms", "connection.attempts"].map(|name| (name, &*int_max)));
    settings.extend(["connection.backoff.ms", "table.poll.interval.ms"].map(|name| (name, &*long_max)));
    assert_eq!(poll_exactly(&mut db.source(&settings).await, 1).await.len(), 1);
    for name in ["timestamp.delay.interval.ms", "timestamp.initial", "incrementing.initial"] {
        for value in [i64::MIN, i64::MAX].map(|value| value.to_string()) {
            let mut source = db.source(&[&settings[..], &[(name, &*value)]].concat()).await;
            assert!(source.poll().await.is_ok(), "{name}={value}");
        }
    }
}
