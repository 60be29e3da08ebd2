//! Tests for the JDBC connectors against a real MariaDB server.

mod binlog_check;
mod statements;

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use connect_api::FieldMap;
use connect_api::testing::{MemoryOffsets, SourceRunner};
use connect_backend::ProducerRecord;
use connect_jdbc::source::JdbcSourceTask;
use serde_json::{Value, json};

use super::sink::{CLASS, UPSERT_BY_KEY, order, orders, record, setup};
use super::source::{
    INCREMENTING, Session, TIMESTAMP, TIMESTAMP_AND_INCREMENTING, assert_matches_java, assert_no_records, ids,
    next_ids, source, source_from_offsets,
};
use crate::support::mariadb::{MariaDb, mariadb};
use crate::support::node::{TestNode, until};
use crate::support::process::Worker;
use crate::support::unique;

/// Records that the Java connector produced for a table with many column types.
const JAVA_RECORDS: &str = include_str!("../../../crates/sql/testdata/jmy-types.jsonl");
/// The columns for which the Java connector emits null but this source emits a value.
const NULL_IN_JAVA: &[&str] = &["c_ubig", "c_bit12"];

const BULK: &[(&str, &str)] = &[("mode", "bulk")];
const ORDERS: &str = "CREATE TABLE orders (id BIGINT PRIMARY KEY AUTO_INCREMENT, note TEXT, \
                      changed TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), KEY (changed))";
const INSERT_ORDER: &str = "INSERT INTO orders () VALUES ()";
/// Lists the sessions that are reading `a_view`.
const VIEW_READERS: &str = "SELECT id FROM information_schema.PROCESSLIST \
                       WHERE db = DATABASE() AND info LIKE '%a_view%' AND id <> CONNECTION_ID()";

/// A database dedicated to one test.
struct MariaDbFixture {
    server: &'static MariaDb,
    /// The name of the database, and of a user with read-only access to it.
    name: String,
}

impl MariaDbFixture {
    /// Creates the database and runs `statements` in it.
    async fn new(statements: &[&str]) -> MariaDbFixture {
        let server: &'static MariaDb = tokio::task::spawn_blocking(mariadb).await.unwrap();
        let name = unique("shop").replace('-', "_");
        let user = format!("{name}@'127.0.0.1'");
        server.run(&format!("CREATE DATABASE {name}; CREATE USER {user}; GRANT SELECT ON {name}.* TO {user}"));
        let db = MariaDbFixture { server, name };
        db.session().run(statements).await;
        db
    }

    fn url(&self, user: &str) -> String {
        format!("jdbc:mariadb://127.0.0.1:{}/{}?user={user}", self.server.port, self.name)
    }

    fn session(&self) -> Session {
        Session::new(&self.url("root"))
    }

    async fn source(&self, settings: &[(&str, &str)]) -> SourceRunner<JdbcSourceTask> {
        source(&self.url(&self.name), settings).await
    }

    /// Creates a sink from a topic to this database.
    async fn sink(&self, node: &TestNode, name: &str, topic: &str, settings: &[(&str, &str)]) {
        let url = self.url("root");
        let common = [
            ("connector.class", CLASS),
            ("topics", topic),
            ("connection.url", url.as_str()),
            ("auto.create", "true"),
            ("auto.evolve", "true"),
            ("retry.backoff.ms", "100"),
            ("max.retries", "1000"),
        ];
        node.create(name, &[&common[..], settings].concat()).await;
    }

    /// Returns the rows of a query, one per line, or an empty string if the query fails.
    fn query(&self, sql: &str) -> String {
        self.server.try_run(&format!("USE {}; {sql}", self.name)).unwrap_or_default()
    }

    /// Returns the ID and name of each row in a table.
    fn orders(&self, table: &str) -> String {
        self.query(&format!("SELECT CONCAT(id, ' ', name) FROM `{table}` ORDER BY 1"))
    }
}

// ---- source ----

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mode_resumes_after_its_offset() {
    const INSERT_BEFORE_RESTART: &str = "INSERT INTO orders (changed) VALUES ('2024-02-29 12:00:00.000001'), \
                         ('2024-02-29 12:00:00.000002'), ('2024-02-29 12:00:00.000003')";
    const INSERT_AFTER_RESTART: &str = "INSERT INTO orders (changed) VALUES ('2024-02-29 12:00:00.000004')";
    for (mode, ids_after_restart) in
        [(BULK, &[1, 2, 3, 4][..]), (INCREMENTING, &[4]), (TIMESTAMP, &[4]), (TIMESTAMP_AND_INCREMENTING, &[4])]
    {
        let db = MariaDbFixture::new(&[ORDERS, INSERT_BEFORE_RESTART]).await;
        let mut source = db.source(mode).await;
        assert_eq!(next_ids(&mut source, 3).await, [1, 2, 3], "{mode:?}");
        source.commit().await.unwrap();
        let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
        db.session().run(&[INSERT_AFTER_RESTART]).await;
        assert_eq!(next_ids(&mut source, ids_after_restart.len()).await, ids_after_restart, "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_match_java() {
    const TABLE: &str = "CREATE TABLE types (id BIGINT PRIMARY KEY, c_tiny TINYINT, c_tiny1 TINYINT(1), \
        c_utiny TINYINT UNSIGNED, c_small SMALLINT, c_usmall SMALLINT UNSIGNED, c_med MEDIUMINT, c_int INT, \
        c_uint INT UNSIGNED, c_big BIGINT, c_ubig BIGINT UNSIGNED, c_float FLOAT, c_double DOUBLE, \
        c_dec DECIMAL(10,2), c_bit1 BIT(1), c_bit12 BIT(12), c_bool BOOLEAN, c_char CHAR(5), c_varchar VARCHAR(20), \
        c_text TEXT, c_bin BINARY(4), c_varbin VARBINARY(4), c_blob BLOB, c_date DATE, c_time TIME, c_time6 TIME(6), \
        c_dt DATETIME, c_dt3 DATETIME(3), c_dt6 DATETIME(6), c_ts TIMESTAMP NULL, c_ts6 TIMESTAMP(6) NULL, \
        c_year YEAR, c_enum ENUM('a','b'), c_set SET('x','y','z'), c_json JSON, c_def INT DEFAULT 7, \
        c_notnull VARCHAR(5) NOT NULL)";
    const ROW: &str = "INSERT INTO types VALUES (1, -5, 1, 200, -300, 60000, -70000, -80000, 4000000000, \
        9007199254740993, 18446744073709551615, 1.5, 0.1, 12.34, b'1', b'101010101010', TRUE, 'ab', 'varchar é', \
        'text', 'ab', 'cd', X'00FF', '2024-02-29', '12:34:56', '-12:34:56.789012', '2024-02-29 12:34:56', \
        '2024-02-29 12:34:56.789', '2024-02-29 12:34:56.789012', '2024-02-29 10:34:56', '2024-02-29 10:34:56.789012', \
        2024, 'b', 'x,z', '{\"a\": 1}', 8, 'y')";
    const NULLS: &str = "INSERT INTO types (id, c_notnull) VALUES (2, 'x')";
    let db = MariaDbFixture::new(&[TABLE, ROW, NULLS]).await;
    assert_matches_java(&db.url(&db.name).replace("mariadb", "mysql"), JAVA_RECORDS, NULL_IN_JAVA).await;
}

/// The Java connector treats the server's clock as being in `db.timezone`, and its offsets reflect that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_time_zone_does_not_delay_rows() {
    const HOURS_AHEAD: i64 = 9;
    const DATETIME_TABLE: &str =
        "CREATE TABLE orders (id BIGINT PRIMARY KEY AUTO_INCREMENT, changed DATETIME(6) NOT NULL)";
    const INSERT_IN_TOKYO_TIME: &str = "INSERT INTO orders (changed) VALUES (NOW(6) + INTERVAL 9 HOUR)";
    let started_at = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64;
    let (datetime_db, timestamp_db) = (
        MariaDbFixture::new(&[DATETIME_TABLE, INSERT_IN_TOKYO_TIME]).await,
        MariaDbFixture::new(&[ORDERS, INSERT_ORDER]).await,
    );
    // Other tests are unaffected, because their sessions set their own time zone.
    datetime_db.server.run("SET GLOBAL time_zone = '+09:00'");
    assert_eq!(next_ids(&mut datetime_db.source(TIMESTAMP).await, 1).await, [1]);

    let offsets = MemoryOffsets::default();
    let partition = FieldMap::new().with("protocol", "1").with("table", format!("{}.orders", timestamp_db.name));
    let offset = FieldMap::new().with("timestamp", started_at + HOURS_AHEAD * 3_600_000);
    offsets.set(Arc::new(partition), Arc::new(offset));
    let mut source = source_from_offsets(&offsets, &timestamp_db.url(&timestamp_db.name), TIMESTAMP).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
    datetime_db.server.run("SET GLOBAL time_zone = 'SYSTEM'");
}

/// Row 2 commits after row 3. The user has no privilege but `SELECT`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_committed_row_is_not_skipped() {
    let insert = |id: u32| format!("INSERT INTO orders (id, changed) VALUES ({id}, '2024-02-29 12:00:00.00{id}')");
    let by_id = [("mode", "incrementing"), ("incrementing.column.name", "id")];
    let query = [("query", "SELECT id, changed FROM orders"), ("incrementing.column.name", "id")];
    let own_condition = [("query", "SELECT id FROM orders WHERE id > ? ORDER BY id LIMIT 10 --")];

    for settings in [
        INCREMENTING,
        TIMESTAMP,
        TIMESTAMP_AND_INCREMENTING,
        &[TIMESTAMP_AND_INCREMENTING, &query].concat(),
        &[&by_id[..], &own_condition].concat(),
    ] {
        let db = MariaDbFixture::new(&[ORDERS, &insert(1)]).await;
        let late = db.session();
        late.run(&["BEGIN", &insert(2)]).await;
        db.session().run(&[&insert(3)]).await;

        let mut source = db.source(settings).await;
        assert_eq!(next_ids(&mut source, 1).await, [1], "{settings:?}");
        late.run(&["COMMIT"]).await;
        assert_eq!(next_ids(&mut source, 2).await, [2, 3], "{settings:?}");
    }
}

/// The uncommitted update of row 2 leaves as many rows with the second timestamp as are committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_does_not_hide_late_row_with_same_timestamp() {
    let insert = |id: u32, ms: u32| format!("INSERT INTO orders VALUES ({id}, '', '2024-02-29 12:00:00.00{ms}')");
    let db = MariaDbFixture::new(&[ORDERS, &insert(1, 1), &insert(2, 2)]).await;
    let late = db.session();
    late.run(&["BEGIN", &insert(3, 2), "UPDATE orders SET changed = '2024-02-29 12:00:00.003' WHERE id = 2"]).await;

    let mut source = db.source(TIMESTAMP).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
    late.run(&["COMMIT"]).await;
    assert_eq!(next_ids(&mut source, 2).await, [3, 2]);
}

/// The newer row is younger than the delay, so only the late one is read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamp_delay_covers_late_commit() {
    let db = MariaDbFixture::new(&[ORDERS]).await;
    let mut source =
        db.source(&[TIMESTAMP_AND_INCREMENTING, &[("timestamp.delay.interval.ms", "3600000")]].concat()).await;
    let late = db.session();
    late.run(&["BEGIN", "INSERT INTO orders (changed) VALUES (NOW(6) - INTERVAL 2 HOUR)"]).await;
    db.session().run(&["INSERT INTO orders (changed) VALUES (NOW(6) - INTERVAL 1 MINUTE)"]).await;
    assert_no_records(&mut source).await;
    late.run(&["COMMIT"]).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
}

/// A row with today's date is not read yet, because more rows with the same date can still be inserted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn date_column_rows_are_read_after_day_ends() {
    const DAYS: &str = "CREATE TABLE orders (id BIGINT PRIMARY KEY AUTO_INCREMENT, changed DATE NOT NULL)";
    const YESTERDAY_AND_TODAY: &str =
        "INSERT INTO orders (changed) VALUES (CURRENT_DATE - INTERVAL 1 DAY), (CURRENT_DATE)";
    let db = MariaDbFixture::new(&[DAYS, YESTERDAY_AND_TODAY]).await;
    let mut source = db.source(TIMESTAMP).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
    assert_no_records(&mut source).await;
}

/// After `ALTER TABLE`, the server silently prepares the statement again. The client can detect this only from the
/// columns of the result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepending_column_does_not_shift_values() {
    const COLUMNS: usize = 100;
    let db = MariaDbFixture::new(&[ORDERS, INSERT_ORDER]).await;
    let settings = [("mode", "bulk"), ("poll.interval.ms", "0"), ("connection.backoff.ms", "0")];
    let (mut source, session) = (db.source(&settings).await, db.session());
    let alter_task = tokio::spawn(async move {
        for column in 0..COLUMNS {
            session.run(&[&format!("ALTER TABLE orders ADD COLUMN c{column} INT FIRST")]).await;
        }
    });
    while !alter_task.is_finished() {
        match source.poll().await {
            Ok(records) => assert!(ids(&records).iter().all(|id| *id == 1)),
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
    }
    alter_task.await.unwrap();
}

/// One view takes an hour per row, and another session has locked a table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_locked_tables_do_not_block_others() {
    const SLOW_VIEW: &str = "CREATE VIEW a_view AS SELECT id FROM orders WHERE SLEEP(3600) = 0";
    const USERS: &str = "CREATE TABLE users (id INT) WITH SYSTEM VERSIONING";
    let statements =
        [ORDERS, INSERT_ORDER, SLOW_VIEW, "CREATE TABLE locked (id INT)", USERS, "INSERT INTO users VALUES (1)"];
    let db = MariaDbFixture::new(&statements).await;
    let lock_holder = db.session();
    lock_holder.run(&["LOCK TABLES locked WRITE"]).await;
    let mut source = db.source(&[("mode", "bulk"), ("table.types", "TABLE,VIEW"), ("table.blacklist", "orders")]).await;
    let records = source.poll_until(|records| !records.is_empty()).await.unwrap();
    assert_eq!(&*records[0].topic, "shop-users");
    assert_eq!(db.session().numbers(VIEW_READERS).await.len(), 1, "the query on the view must still be running");
    source.stop().await.unwrap();
    until("the query is cancelled on the server", async || db.session().numbers(VIEW_READERS).await.is_empty()).await;
}

/// By default, the driver would drain all remaining rows before closing the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_does_not_drain_remaining_rows() {
    const ENDLESS_VIEW: &str = "CREATE VIEW a_view AS SELECT seq AS id FROM seq_1_to_1000000000000";
    let db = MariaDbFixture::new(&[ENDLESS_VIEW]).await;
    let mut source = db.source(&[("mode", "bulk"), ("table.types", "VIEW")]).await;
    source.poll_until(|records| !records.is_empty()).await.unwrap();
    source.stop().await.unwrap();
    until("the query is cancelled on the server", async || db.session().numbers(VIEW_READERS).await.is_empty()).await;
}

// ---- sink ----

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_writes_rows_in_each_insert_mode() {
    const TABLE_WITH_OLD_ROWS: [&str; 2] = [
        "CREATE TABLE `update` (id BIGINT PRIMARY KEY, name TEXT)",
        "INSERT INTO `update` VALUES (1, 'old'), (2, 'old')",
    ];
    let db = MariaDbFixture::new(&TABLE_WITH_OLD_ROWS).await;
    let (setup, topic) = (setup(), unique("orders"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    let records = [(1, "a"), (2, "b"), (3, "c"), (1, "d")].map(|(id, name)| order(&topic, id, name));
    setup.write(&records).await;
    for (mode, pk_mode, expected) in [
        ("insert", "none", "1 a\n1 d\n2 b\n3 c"),
        ("upsert", "record_key", "1 d\n2 b\n3 c"),
        ("update", "record_value", "1 d\n2 b"),
    ] {
        let settings = [("insert.mode", mode), ("pk.mode", pk_mode), ("pk.fields", "id"), ("table.name.format", mode)];
        db.sink(&node, mode, &topic, &settings).await;
        node.until(&format!("{mode}: {expected}"), async || db.orders(mode) == expected).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_has_time_of_db_timezone_while_instants_stay() {
    const TABLE: &str = "CREATE TABLE readings (id BIGINT, taken TIMESTAMP(6) NULL, loaded DATETIME DEFAULT NOW())";
    const ROW: &str = "SELECT CONCAT(UNIX_TIMESTAMP(taken), ' ', ROUND(TIMESTAMPDIFF(MINUTE, UTC_TIMESTAMP(), loaded) \
                       / 60)) FROM readings";
    let (db, setup, topic) = (MariaDbFixture::new(&[TABLE]).await, setup(), unique("readings"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    setup.write(&[record(&topic, 0, 1, json!({"id": 1, "taken": 1_700_000_000_123_456_i64}))]).await;

    let settings =
        [("table.name.format", "readings"), ("db.timezone", "Asia/Tokyo"), ("timestamp.fields.list", "taken")];
    db.sink(&node, "readings", &topic, &settings).await;
    node.until("the row arrives", async || !db.query(ROW).is_empty()).await;
    assert_eq!(db.query(ROW), "1700000000.123456 9");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstones_delete_rows() {
    let db = MariaDbFixture::new(&[]).await;
    let (setup, topic) = (setup(), unique("orders"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    let delete = |id: usize| record(&topic, 0, id, Value::Null);
    let [first, second, third, last] =
        [(1, "a"), (2, "b"), (3, "c"), (4, "d")].map(|(id, name)| order(&topic, id, name));
    setup.write(&[delete(1), first, second, third, delete(1), delete(2), last]).await;
    let settings = [&UPSERT_BY_KEY[..], &[("delete.enabled", "true"), ("table.name.format", "orders")]].concat();
    db.sink(&node, "shop", &topic, &settings).await;
    node.until("two rows are deleted", async || db.orders("orders") == "3 c\n4 d").await;
    node.stop().await;
}

/// Each task's records have a field that the other task's records lack.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_tasks_create_and_evolve_one_table() {
    const ROWS: usize = 20;
    const COUNT: &str = "SELECT CONCAT_WS(' ', COUNT(*), COUNT(name), COUNT(size)) FROM orders";
    let db = MariaDbFixture::new(&[]).await;
    let (setup, topic) = (setup(), unique("orders"));
    let node = setup.start().await;
    setup.create_topic(&topic, 2).await;
    let named = (0..ROWS).map(|id| record(&topic, 0, id, json!({"id": id, "name": "pen"})));
    let sized = (ROWS..2 * ROWS).map(|id| record(&topic, 1, id, json!({"id": id, "size": 7})));
    setup.write(&named.chain(sized).collect::<Vec<_>>()).await;
    let settings = [&UPSERT_BY_KEY[..], &[("tasks.max", "2"), ("table.name.format", "orders")]].concat();
    db.sink(&node, "shop", &topic, &settings).await;
    let expected_counts = format!("{} {ROWS} {ROWS}", 2 * ROWS);
    node.until("all rows are written", async || db.query(COUNT) == expected_counts).await;
    node.wait_until_running("shop", 2).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_created_table_supports_every_type() {
    const RECORD: &str = r#"{"schema": {"type": "struct", "fields": [
        {"field": "i8", "type": "int8"}, {"field": "i16", "type": "int16"}, {"field": "i32", "type": "int32"},
        {"field": "i64", "type": "int64"}, {"field": "f32", "type": "float"}, {"field": "f64", "type": "double"},
        {"field": "flag", "type": "boolean"}, {"field": "word", "type": "string"}, {"field": "raw", "type": "bytes"},
        {"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "version": 1,
         "parameters": {"scale": "2"}},
        {"field": "day", "type": "int32", "name": "org.apache.kafka.connect.data.Date", "version": 1},
        {"field": "clock", "type": "int32", "name": "org.apache.kafka.connect.data.Time", "version": 1},
        {"field": "moment", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp", "version": 1}]},
        "payload": {"i8": -5, "i16": -300, "i32": -70000, "i64": 9007199254740993, "f32": 1.5, "f64": 0.1,
        "flag": true, "word": "é", "raw": "AP8=", "price": "BNI=", "day": 19782, "clock": 45296789,
        "moment": 1709210096789}}"#;
    const ROW: &str = "SELECT CONCAT_WS(' ', i8, i16, i32, i64, f32, f64, flag, word, HEX(`raw`), price, `day`, \
                       `clock`, moment) FROM types";
    let db = MariaDbFixture::new(&[]).await;
    let (setup, topic) = (setup(), unique("types"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    let value = Some(Bytes::from_static(RECORD.as_bytes()));
    setup.write(&[ProducerRecord { value, ..record(&topic, 0, 1, Value::Null) }]).await;
    db.sink(&node, "types", &topic, &[("table.name.format", "types")]).await;
    let expected = "-5 -300 -70000 9007199254740993 1.5 0.1 1 é 00FF 12.34 2024-02-29 12:34:56.789 \
                    2024-02-29 12:34:56.789";
    node.until(expected, async || db.query(ROW) == expected).await;
    node.stop().await;
}

/// Without strict mode, the server would silently truncate the string.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlong_string_does_not_affect_other_rows() {
    const ROWS: usize = 300;
    const BAD_INDEX: usize = 200;
    const TABLES: [&str; 3] = [
        "CREATE TABLE tolerant (id BIGINT PRIMARY KEY, name VARCHAR(8))",
        "CREATE TABLE strict LIKE tolerant",
        "CREATE TABLE cut LIKE tolerant",
    ];
    let db = MariaDbFixture::new(&TABLES).await;
    let (setup, topic, queue) = (setup(), unique("orders"), unique("dlq"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    let mut records = orders(&topic, 0..ROWS);
    records[BAD_INDEX] = order(&topic, BAD_INDEX, "much too long");
    setup.write(&records).await;

    let non_strict_url = format!("{}&sessionVariables=sql_mode=''", db.url("root"));
    let tolerant = [
        ("connection.url", &*non_strict_url),
        ("table.name.format", "tolerant"),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &*queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    db.sink(&node, "tolerant", &topic, &tolerant).await;
    let good_row_count = (ROWS - 1).to_string();
    node.until("all other rows are written", async || db.query("SELECT COUNT(*) FROM tolerant") == good_row_count)
        .await;
    node.until("the record is in the dead letter queue", async || {
        setup.values(&queue).await == [records[BAD_INDEX].value.clone()]
    })
    .await;

    db.sink(&node, "strict", &topic, &[("connection.url", &*non_strict_url), ("table.name.format", "strict")]).await;
    let status = node.wait_for_state("strict", Some(0), "FAILED").await;
    let trace = status["trace"].as_str().unwrap();
    for fragment in [&*format!("{topic}-0 at offset {BAD_INDEX} "), ".strict: ", "'name'"] {
        assert!(trace.contains(fragment), "{fragment}: {trace}");
    }

    let truncating_url = format!("{non_strict_url}&jdbcCompliantTruncation=false");
    db.sink(&node, "cut", &topic, &[("connection.url", &*truncating_url), ("table.name.format", "cut")]).await;
    let select_name = format!("SELECT name FROM cut WHERE id = {BAD_INDEX}");
    node.until("the string is truncated", async || db.query(&select_name) == "much too").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_waits_for_locked_row() {
    const TABLE: &str = "CREATE TABLE orders (id BIGINT PRIMARY KEY, name TEXT)";
    let db = MariaDbFixture::new(&[TABLE, "INSERT INTO orders VALUES (1, 'old')"]).await;
    let (setup, topic) = (setup().with("task.stall.report.ms", 1000), unique("orders"));
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    setup.write(&[order(&topic, 1, "ours")]).await;
    let lock_holder = db.session();
    lock_holder.run(&["START TRANSACTION", "UPDATE orders SET name = 'theirs'"]).await;
    // A zero timeout makes the server report the lock conflict immediately.
    let url = format!("{}&sessionVariables=innodb_lock_wait_timeout=0", db.url("root"));
    let settings = [&UPSERT_BY_KEY[..], &[("connection.url", &*url), ("table.name.format", "orders")]].concat();
    db.sink(&node, "shop", &topic, &settings).await;
    let is_locked_out = async || {
        let status = node.state("shop", Some(0)).await;
        status["stall"]["reason"].as_str().is_some_and(|reason| reason.contains("Lock wait timeout"))
    };
    node.until("the sink keeps retrying", is_locked_out).await;
    assert_eq!(db.orders("orders"), "1 old");
    lock_holder.run(&["COMMIT"]).await;
    node.until("the row is written", async || db.orders("orders") == "1 ours").await;
    node.stop().await;
}

// ---- source and sink ----

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_from_config_provider_does_not_leak() {
    let db = MariaDbFixture::new(&[ORDERS, INSERT_ORDER, "CREATE TABLE copy LIKE orders"]).await;
    let (name, secret) = (&db.name, unique("canary"));
    db.server.run(&format!("GRANT ALL ON {name}.* TO {name}@'127.0.0.1' IDENTIFIED BY '{secret}'"));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db.properties").display().to_string();
    std::fs::write(&file, format!("right={secret}\nwrong={secret}-not\n")).unwrap();
    let settings = [
        ("config.providers", "file"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.file.param.allowed.paths", &file),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ];
    let mut worker = Worker::new(&format!("embedded:{}", dir.path().join("topics").display()), &settings);
    worker.start();
    worker.ready().await;
    let put = async |connector: &str, password_key: &str, extra: &[(&str, &str)]| {
        let (url, password) = (db.url(name), format!("${{file:{file}:{password_key}}}"));
        let credentials = [("connection.url", &*url), ("connection.password", &password), ("connection.attempts", "1")];
        worker.put_config(connector, &[&credentials, extra].concat()).await;
    };
    let source = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
        ("mode", "incrementing"),
        ("table.whitelist", "orders"),
        ("topic.prefix", "shop-"),
    ];
    put("from", "right", &source).await;
    let sink = [("connector.class", CLASS), ("topics", "shop-orders"), ("table.name.format", "copy")];
    put("to", "right", &sink).await;
    worker.eventually("the row is copied", async || db.query("SELECT id FROM copy") == "1").await;

    put("to", "wrong", &sink).await;
    let listing = async || worker.get("/connectors?expand=status&expand=info").await.body.json().to_string();
    worker.eventually("authentication fails", async || listing().await.contains("Access denied")).await;
    let output = listing().await + &worker.log();
    assert!(!output.contains(&secret), "{output}");
}
