//! Tests for what the JDBC sink does with change events, on PostgreSQL, MariaDB and SQLite.

#[cfg(feature = "slow-tests")]
mod application_types;
mod backfills;
mod mysql_limits;
#[cfg(feature = "slow-tests")]
mod mysql_names;
mod names;
mod positions;
mod upsert_columns;

use std::collections::{BTreeMap, BTreeSet};

use connect_api::schema::{self, logical};
use connect_api::sink::Offsets;
use connect_api::tables::{Difference, TableReporter, TableState};
use connect_api::testing::{props, sink_records};
use connect_api::{
    Decimal, Header, Props, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, SinkRecord, SinkTask,
    SinkTaskContext, Struct, TopicPartition, Value,
};
use connect_jdbc::JdbcSinkTask;
use connect_sql::{Database, JdbcUrl, Product, Select, Settings};
use tempfile::TempDir;

use crate::support::mariadb::mariadb;
use crate::support::postgres::postgres;
use crate::support::process::{WAIT_TIMEOUT, holds_within};
use crate::support::unique;

const OMITTED: &str = "__debezium_unavailable_value";

/// The name, schema and value of a column.
type Cell = (&'static str, SchemaRef, Value);

fn int(name: &'static str, value: i32) -> Cell {
    (name, schema::INT32.clone(), value.into())
}

fn text(name: &'static str, value: &str) -> Cell {
    (name, schema::STRING.clone(), value.into())
}

fn price(cents: i64) -> Cell {
    ("price", logical::decimal(2).parameter("connect.decimal.precision", "20").build(), Decimal::new(cents, 2).into())
}

fn micros(name: &'static str, value: i64) -> Cell {
    (name, SchemaBuilder::new(SchemaType::Int64).name("io.debezium.time.MicroTimestamp").build(), value.into())
}

fn structure(name: &'static str, cells: &[Cell]) -> Cell {
    let builder = SchemaBuilder::new_struct().name(name);
    let schema = cells.iter().fold(builder, |builder, (name, schema, _)| builder.field(*name, schema.clone())).build();
    let values = cells.iter().map(|(_, _, value)| value.clone()).collect();

    (name, schema.clone(), Struct::from_values(schema, values).unwrap().into())
}

fn record(table: &str, key: &[Cell], value: Value) -> SinkRecord {
    let mut record = sink_records(&TopicPartition::new(table, 0), 0, [value]).remove(0);

    if !key.is_empty() {
        let (_, schema, key) = structure("t.Key", key);
        record.key = SchemaAndValue::new(schema, key);
    }
    record
}

fn event_of(table: &str, op: &str, key: &[Cell], others: &[Cell]) -> SinkRecord {
    let source =
        structure("source", &[text("connector", "postgresql"), text("schema", "public"), text("table", table)]);
    let row = structure(if matches!(op, "d" | "t") { "before" } else { "after" }, &[key, others].concat());

    record(table, key, structure("t.Envelope", &[row, source, text("op", op)]).2)
}

/// Returns an event of the table `t`, whose key is `id`.
fn event(op: &str, id: i32, others: &[Cell]) -> SinkRecord {
    event_of("t", op, &[int("id", id)], others)
}

/// Returns a definition of the table `t`. `key` is a JSON array.
fn definition(key: &str, columns: &[Cell]) -> SinkRecord {
    let after = ("after", SchemaBuilder::like(&structure("t.Value", columns).1).optional().build(), Value::Null);
    let source = structure("source", &[text("connector", "postgresql"), text("schema", "public"), text("table", "t")]);

    let mut definition = record("t", &[], structure("t.Envelope", &[after, source, text("op", "s")]).2);
    let value = SchemaAndValue::new(schema::STRING.clone(), key);
    definition.headers.push(Header { key: "__key_columns".into(), value });
    definition
}

/// Like `event`, after `ExtractNewRecordState`.
fn unwrapped(id: i32, others: &[Cell]) -> SinkRecord {
    let key = [int("id", id)];

    record("t", &key, structure("t.Value", &[&key[..], others].concat()).2)
}

/// A sink task with a database and topics of its own.
struct Replica {
    database: Database,
    task: JdbcSinkTask,
    context: SinkTaskContext,
    config: Props,
    topics: BTreeMap<TopicPartition, Vec<SinkRecord>>,
    ends: Offsets,
    /// The offset to deliver next, for each partition that the task has opened.
    offsets: Offsets,
    paused: BTreeSet<TopicPartition>,
    _dir: TempDir,
}

impl Replica {
    async fn new(product: Product) -> Replica {
        Replica::with(product, [("insert.mode", "replicate")]).await
    }

    async fn with<const N: usize>(product: Product, settings: [(&str, &str); N]) -> Replica {
        let dir = tempfile::tempdir().unwrap();
        let name = unique("copy").replace('-', "_");
        let url = match product {
            Product::Postgres => {
                postgres().run(&format!("CREATE DATABASE {name}"));
                format!("jdbc:postgresql://127.0.0.1:{}/{name}?user=postgres", postgres().port)
            }
            Product::MySql => {
                mariadb().run(&format!("CREATE DATABASE {name}"));
                format!("jdbc:mariadb://127.0.0.1:{}/{name}?user=root", mariadb().port)
            }
            Product::Sqlite => format!("jdbc:sqlite:{}", dir.path().join(name).display()),
        };

        let mut config = props([("connection.url", url.as_str()), ("retry.backoff.ms", "1")]);
        config.extend(props(settings));

        let context = SinkTaskContext::default();
        let mut task = JdbcSinkTask::default();
        task.initialize(context.clone()).await.unwrap();
        task.start(config.clone()).await.unwrap();

        let database = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap()));
        let (topics, ends, offsets, paused) = Default::default();
        Replica { database, task, context, config, topics, ends, offsets, paused, _dir: dir }
    }

    /// Starts another task, which has the marks and memos of this one.
    async fn restart(&mut self) {
        self.task = JdbcSinkTask::default();
        self.task.initialize(self.context.clone()).await.unwrap();
        self.task.start(self.config.clone()).await.unwrap();

        self.paused.clear();
        self.open(self.offsets.clone()).await;
    }

    async fn open(&mut self, offsets: Offsets) {
        self.offsets.extend(offsets.clone());
        self.context.set_assignment(self.offsets.keys().cloned().collect());
        self.context.set_read_starts(offsets.clone());

        self.task.open(&Vec::from_iter(offsets.into_keys())).await.unwrap();
    }

    /// Follows the task's seeks and pauses as the worker does, and returns the records that are due.
    fn read(&mut self) -> Vec<SinkRecord> {
        let requests = self.context.take_requests();

        self.context.set_read_starts(requests.rewinds.clone());
        self.offsets.extend(requests.rewinds);
        self.paused.extend(requests.pause);
        self.paused.retain(|name| !requests.resume.contains(name));

        let mut batch = vec![];
        for (name, records) in self.topics.iter().filter(|(name, _)| !self.paused.contains(name)) {
            let start = self.offsets.insert(name.clone(), self.ends[name]).unwrap();
            batch.extend(records.iter().filter(|record| record.original_offset >= start).cloned());
        }
        batch
    }

    /// Calls the task until it has written the whole topic `t`.
    async fn catch_up(&mut self) {
        let is_done = async || {
            self.put(&[]).await;
            self.paused.is_empty() && self.committable().await == self.ends[&TopicPartition::new("t", 0)]
        };

        let is_done = holds_within(WAIT_TIMEOUT, is_done).await;
        assert!(is_done, "{:?}", self.tables().report());
    }

    /// Appends records to their topics, and delivers all that the task has not paused.
    async fn put(&mut self, records: &[SinkRecord]) {
        for mut record in records.iter().cloned() {
            let name = record.original.clone();
            if !self.offsets.contains_key(&name) {
                self.open([(name.clone(), 0)].into()).await;
            }

            let end = self.ends.entry(name.clone()).or_default();
            record.original_offset = *end;
            *end += 1;
            self.topics.entry(name).or_default().push(record);
        }

        let mut batch = self.read();
        loop {
            self.task.put(&batch).await.unwrap();

            batch = self.read();
            if batch.is_empty() {
                return;
            }
        }
    }

    async fn run(&self, sql: &str) {
        self.database.execute(&[sql.to_owned()]).await.unwrap();
    }

    async fn column_type(&self, column: &str) -> String {
        let table = self.database.table(&connect_sql::TableName::new(None, "t")).await.unwrap().unwrap();

        table.column(column).unwrap().type_name.clone()
    }

    fn tables(&self) -> TableReporter {
        self.context.health().tables()
    }

    /// Returns the offset that may be committed for the topic `t`.
    async fn committable(&mut self) -> i64 {
        let partition = TopicPartition::new("t", 0);

        self.task.pre_commit(&self.ends).await.unwrap().get(&partition).copied().unwrap_or(0)
    }

    /// Asserts that no table has a problem, and that `t` has these rows.
    async fn assert_rows(&self, columns: &str, expected: &[&str]) {
        let product = self.database.dialect().product;
        assert_eq!(self.tables().report().into_values().find_map(|report| report.status.problem), None, "{product:?}");

        let sql = format!("SELECT concat_ws('|', {columns}) AS line FROM t");
        let mut rows = self.database.select(&Select { sql, ..Select::default() }).await.unwrap();
        let mut lines = vec![];
        while let Some(batch) = rows.next().await.unwrap() {
            lines.extend(batch.iter().map(|row| row.values[0].to_string()));
        }

        lines.sort();
        assert_eq!(lines, expected, "{product:?}");
    }
}

async fn omitted_values_survive_updates_and_a_changed_key(product: Product) {
    let mut replica = Replica::new(product).await;
    let mut delete = event("d", 1, &[]);
    let mut create = event("c", 2, &[int("n", 3), text("note", OMITTED)]);
    delete.headers.push(Header { key: "__debezium.newkey".into(), value: create.key.clone() });
    create.headers.push(Header { key: "__debezium.oldkey".into(), value: delete.key.clone() });

    let insert = event("c", 1, &[int("n", 1), text("note", "long")]);
    replica.put(&[insert, event("u", 1, &[int("n", 2), text("note", OMITTED)]), delete.clone()]).await;
    replica.put(&[create.clone(), event("c", 1, &[int("n", 4), text("note", "other")])]).await;
    replica.assert_rows("id, n, note", &["1|4|other", "2|3|long"]).await;

    replica.put(&[delete, create.clone()]).await;
    replica.assert_rows("id, n, note", &["2|3|long"]).await;

    // The value is lost, but its row does not stay.
    replica.restart().await;
    replica.put(&[event("d", 2, &[]), create, event("d", 2, &[])]).await;
    assert!(replica.tables().marks().is_empty());
}

async fn migrations_can_be_replayed(product: Product) {
    let mut replica = Replica::new(product).await;
    let in_region = |region: &str, cents| event_of("t", "c", &[int("id", 1), text("region", region)], &[price(cents)]);
    let history = [
        event("c", 7, &[int("price", 1)]),
        event_of("t", "t", &[], &[]),
        event("c", 1, &[int("price", 1)]),
        event("u", 1, &[price(1999), text("region", "eu")]),
        in_region("EU", i64::MAX),
        in_region("eu ", 1),
    ];

    for start in [0, 2, 0, 3] {
        replica.put(&history[start..]).await;
        replica.assert_rows("region, price", &["EU|92233720368547758.07", "eu |0.01", "eu|19.99"]).await;
    }
}

async fn replay_gets_past_a_unique_index(product: Product) {
    let mut replica = Replica::new(product).await;
    replica.run("CREATE TABLE t (id int PRIMARY KEY, seat int UNIQUE, dropped int NOT NULL)").await;
    let history = [(1, 10), (1, 20), (2, 10)].map(|(id, seat)| event("u", id, &[int("seat", seat)]));
    replica.put(&history).await;

    replica.put(&history[..1]).await;
    assert_eq!(replica.committable().await, 3, "{product:?}");

    replica.put(&history[1..]).await;
    replica.assert_rows("id, seat", &["1|20", "2|10"]).await;
    assert_eq!(replica.committable().await, 6);
}

async fn rows_can_swap_unique_values(product: Product) {
    let mut replica = Replica::new(product).await;
    replica.run("CREATE TABLE t (id int PRIMARY KEY, seat int UNIQUE)").await;

    for seats in [[(1, 10), (2, 20)], [(1, 20), (2, 10)]] {
        replica.put(&seats.map(|(id, seat)| event("u", id, &[int("seat", seat)]))).await;
    }

    replica.assert_rows("id, seat", &["1|20", "2|10"]).await;
}

async fn added_column_fills_older_rows_with_its_default(product: Product) {
    let mut replica = Replica::new(product).await;
    let folder = SchemaBuilder::new(SchemaType::String).optional().default_value(r"a\b'é").build();

    replica.put(&[event("c", 1, &[]), event("c", 2, &[("folder", folder, Value::Null)])]).await;

    replica.assert_rows("id, folder", &[r"1|a\b'é", "2"]).await;
}

async fn table_waits_until_its_statement_is_run(product: Product) {
    let mut replica = Replica::with(product, [("insert.mode", "replicate"), ("auto.evolve", "false")]).await;
    let wide = event("c", 2, &[price(i64::MAX)]);
    replica.put(&[event("c", 2, &[int("price", 1)])]).await;
    replica.put(&[wide, event_of("u", "c", &[int("id", 1)], &[])]).await;

    let statuses: Vec<_> = replica.tables().report().into_values().map(|report| report.status).collect();
    assert_eq!([statuses[0].state, statuses[1].state], [TableState::Waiting, TableState::Streaming]);
    assert_eq!(replica.paused, [TopicPartition::new("t", 0)].into());
    assert_eq!(replica.committable().await, 1);

    replica.run(statuses[0].statement.as_deref().unwrap()).await;
    replica.catch_up().await;
    replica.assert_rows("id, price", &["2|92233720368547758.07"]).await;
}

async fn table_without_a_key_is_followed_and_marked(product: Product) {
    let mut replica = Replica::new(product).await;
    let row = [micros("seen", 1), ("note", schema::OPTIONAL_STRING.clone(), Value::Null)];

    replica.put(&["c", "c", "c", "d", "d"].map(|op| event_of("t", op, &[], &row))).await;

    replica.assert_rows("seen", &["1970-01-01 00:00:00.000001"]).await;
    assert_eq!(replica.tables().marks()[0].1, Difference::ExtraRows);
}

async fn large_mixed_batches_keep_the_last_change_of_each_row(product: Product) {
    let mut replica = Replica::new(product).await;
    let mut model = std::collections::BTreeMap::new();
    let mut random = fastrand::Rng::with_seed(1);
    let row = |n: i32| [int("n", n), micros("seen", 1), price(1999)];

    let reads: Vec<_> = (0..1500).map(|id| event("r", id, &row(0))).collect();
    model.extend((0..1500).map(|id| (id, 0)));
    replica.put(&reads).await;

    let mut changes = vec![];
    for n in 0..1000 {
        let id = random.i32(1300..1700);
        let op = match model.insert(id, n) {
            None => "c",
            Some(_) if random.bool() => "u",
            Some(_) => model.remove(&id).map_or("", |_| "d"),
        };
        changes.push(event(op, id, &row(n)));
    }

    let mut lines: Vec<_> = model.iter().map(|(id, n)| format!("{id}|{n}|1970-01-01 00:00:00.000001|19.99")).collect();
    lines.sort();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();

    for batches in [&[&changes][..], &[&reads, &changes]] {
        for batch in batches {
            replica.put(batch).await;
        }
        replica.assert_rows("id, n, seen, price", &lines).await;
    }
}

async fn check_replicate_mode(product: Product) {
    large_mixed_batches_keep_the_last_change_of_each_row(product).await;
    omitted_values_survive_updates_and_a_changed_key(product).await;
    migrations_can_be_replayed(product).await;
    replay_gets_past_a_unique_index(product).await;
    rows_can_swap_unique_values(product).await;
    added_column_fills_older_rows_with_its_default(product).await;
    table_waits_until_its_statement_is_run(product).await;
    table_without_a_key_is_followed_and_marked(product).await;
}

#[tokio::test]
async fn replicates_to_sqlite() {
    check_replicate_mode(Product::Sqlite).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn replicates_to_postgres() {
    check_replicate_mode(Product::Postgres).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn replicates_to_mariadb() {
    check_replicate_mode(Product::MySql).await;
}

#[tokio::test]
async fn truncation_among_several_partitions_is_marked() {
    let mut replica = Replica::new(Product::Sqlite).await;
    replica.context.set_partition_counts([("t".to_owned(), 2)].into());

    replica.put(&[event("c", 1, &[]), event_of("t", "t", &[], &[])]).await;

    replica.assert_rows("id", &["1"]).await;
    assert_eq!(replica.tables().marks()[0].1, Difference::ExtraRows);
}

#[tokio::test]
async fn definition_creates_and_extends_a_table_without_writing_a_row() {
    let mut replica = Replica::new(Product::Sqlite).await;
    let definition = |columns: &[Cell]| definition(r#"["id"]"#, columns);

    replica.put(&[definition(&[int("id", 0)])]).await;
    replica.run("INSERT INTO t VALUES (1) ON CONFLICT (id) DO NOTHING").await;

    let seven = SchemaBuilder::new(SchemaType::Int32).optional().default_value(7).build();
    replica.put(&[definition(&[int("id", 0), ("n", seven, Value::Null)])]).await;
    replica.assert_rows("id, n", &["1|7"]).await;

    let mut generated = [definition(&[int("id", 0)])];
    let value = SchemaAndValue::new(schema::STRING.clone(), r#"["twice"]"#);
    generated[0].headers.push(Header { key: "__generated_columns".into(), value });

    replica.put(&generated).await;
    replica.put(&[event("t", 0, &[]), event("c", 2, &[])]).await;
    assert!(replica.tables().status("t").unwrap().problem.unwrap().contains("twice"));
    assert_eq!(replica.tables().memos().await.unwrap()["__generated_columns:t"], "twice");

    replica.run("ALTER TABLE t ADD twice int AS (id * 2)").await;
    replica.put(&generated).await;
    replica.assert_rows("id, twice", &["2|4"]).await;
}

#[tokio::test]
async fn two_tables_do_not_share_a_target() {
    let mut replica = Replica::new(Product::Sqlite).await;
    replica.context.set_partition_counts([("t".to_owned(), 1)].into());

    replica.put(&[event("c", 1, &[])]).await;
    replica.put(&[event_of("T", "c", &[int("id", 2)], &[])]).await;

    assert_eq!(replica.tables().status("T").unwrap().setting.as_deref(), Some("topics.to.tables.mapping"));
}

#[tokio::test]
async fn upsert_mode_follows_unwrapped_events() {
    let upsert = |evolves| [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("auto.evolve", evolves)];
    let table = "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, note jsonb NOT NULL, price int, \
                 seen timestamp, twice int GENERATED ALWAYS AS (id * 2) STORED)";
    let first = unwrapped(1, &[text("note", "[1]"), micros("seen", 1), int("twice", 2)]);
    let history = [first, unwrapped(1, &[text("note", OMITTED), price(1999)])];

    let mut replica = Replica::with(Product::Postgres, upsert("true")).await;
    replica.run(table).await;
    replica.put(&history).await;
    replica.put(&[unwrapped(2, &[text("region", "eu")])]).await;
    replica.assert_rows("id, note, price, seen, region", &["1|[1]|19.99|1970-01-01 00:00:00.000001", "2|eu"]).await;

    let mut replica = Replica::with(Product::Postgres, upsert("false")).await;
    replica.run(table).await;
    replica.put(&history).await;
    replica.assert_rows("price", &["20"]).await;
    assert!(replica.tables().marks()[0].2.contains(r#"ALTER COLUMN "price" TYPE numeric(20,2)"#));

    let error = replica.task.put(&[unwrapped(2, &[])]).await.unwrap_err();
    assert!(error.to_string().contains(r#"ALTER COLUMN "note" DROP NOT NULL"#), "{error}");
}

#[tokio::test]
async fn null_becomes_a_default_only_on_request_and_is_then_marked() {
    let consent = SchemaBuilder::new(SchemaType::Boolean).optional().default_value(true).build();

    let mut replica = Replica::with(Product::Sqlite, [("auto.create", "true")]).await;
    replica.put(&[unwrapped(1, &[("consent", consent.clone(), Value::Null)])]).await;
    replica.assert_rows("id, consent IS NULL", &["1|1"]).await;
    assert!(replica.tables().marks().is_empty());

    let settings = [("auto.create", "true"), ("replace.null.with.default", "true")];
    let mut replica = Replica::with(Product::Sqlite, settings).await;
    replica.put(&[unwrapped(1, &[("consent", consent.clone(), true.into())])]).await;
    assert!(replica.tables().marks().is_empty());

    for id in [2, 3] {
        replica.put(&[unwrapped(id, &[("consent", consent.clone(), Value::Null)])]).await;
        assert!(replica.tables().marks()[0].2.contains("column consent"));

        // The mark returns after it is dismissed.
        replica.tables().unmark("t", Difference::WrongValues);
    }
}

#[tokio::test]
async fn upsert_mode_alters_nothing_that_works() {
    let settings = [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("auto.evolve", "true")];
    let mut replica = Replica::with(Product::Postgres, settings).await;
    let table = "CREATE TABLE t (id int PRIMARY KEY CHECK (id > 0), n int, day date, code char(1), filled int NOT NULL); \
                 CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.filled = 1; RETURN NEW; END'; \
                 CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fill()";
    replica.run(table).await;

    let name = connect_sql::TableName::new(None, "t");
    let before = replica.database.table(&name).await.unwrap();

    replica.put(&[unwrapped(1, &[text("n", "007"), text("day", "2024-02-29T00:00:00Z"), text("code", "a ")])]).await;
    replica.task.put(&[unwrapped(-1, &[])]).await.unwrap_err();
    replica.assert_rows("n, day, code", &["7|2024-02-29|a"]).await;
    assert!(replica.tables().marks().is_empty());

    replica.config.extend(props([("errors.tolerance", "all")]));
    replica.restart().await;
    replica.task.put(&[unwrapped(2, &[text("code", "long")])]).await.unwrap_err();

    assert_eq!(replica.database.table(&name).await.unwrap(), before);
}
