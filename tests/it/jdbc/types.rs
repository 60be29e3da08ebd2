//! Tests for writing values of each type to PostgreSQL. They check the stored values and the errors.

mod batching;
mod copies;
mod environment;
mod prepared;

use connect_api::{Bytes, Decimal, Value};
use connect_sql::{Database, ErrorReason, JdbcUrl, Result, Settings, Table, TableName, Write, WriteAction, Zone};
use num_bigint::BigInt;

use crate::support::postgres::{Postgres, postgres};
use crate::support::unique;

/// A column type, and pairs of a value to write and its expected text representation on the server.
type Case = (&'static str, Vec<(Value, &'static str)>);

/// The timestamps that the Java driver maps to `infinity` and `-infinity`.
const POSITIVE_INFINITY_MS: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY_MS: i64 = -9_223_372_036_832_400_000;

/// A PostgreSQL schema dedicated to one test.
struct SchemaFixture {
    server: &'static Postgres,
    schema: String,
    database: Database,
}

impl SchemaFixture {
    /// Creates the schema on the shared server, with an enum type `mood` and a domain `quantity`.
    async fn new() -> SchemaFixture {
        let server: &'static Postgres = tokio::task::spawn_blocking(postgres).await.unwrap();
        let schema = unique("types").replace('-', "_");
        let url = format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres&currentSchema={schema}", server.port);
        let settings = Settings::new(JdbcUrl::parse(&url, None, None).unwrap());
        let database = Database::new(Settings { zone: Zone::parse("Europe/Berlin").unwrap(), ..settings });
        server.run(&format!("CREATE SCHEMA {schema}"));
        let db = SchemaFixture { server, schema, database };
        db.run("CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN quantity AS smallint CHECK (VALUE >= 0)");
        db
    }

    fn run(&self, sql: &str) -> String {
        self.server.run(&format!("SET search_path = {}; SET TimeZone = 'UTC'; {sql}", self.schema))
    }

    /// Inserts one row per value, with IDs starting at 0.
    async fn insert(&self, table: &str, values: &[Value]) -> Result<()> {
        self.insert_into(&self.table(table).await, values).await
    }

    async fn table(&self, name: &str) -> Table {
        self.database.table(&TableName::new(None, name)).await.unwrap().expect("the table should exist")
    }

    /// Like `insert`, but uses a table definition that was loaded earlier and may be stale.
    async fn insert_into(&self, table: &Table, values: &[Value]) -> Result<()> {
        let ids: Vec<Value> = (0..).take(values.len()).map(Value::Int32).collect();
        let rows: Vec<&Value> = ids.iter().zip(values).flat_map(|(id, value)| [id, value]).collect();
        let columns = ["id".to_owned(), "value".to_owned()];
        let write = Write { table, action: WriteAction::Insert, keys: &[], non_keys: &columns, values: &rows };
        self.database.write(&[write]).await
    }
}

fn decimal(unscaled: impl Into<BigInt>, scale: i32) -> Value {
    Value::from(Decimal::new(unscaled, scale))
}

fn number_cases() -> Vec<Case> {
    let nines: BigInt = "9".repeat(40).parse().unwrap();
    vec![
        ("boolean", vec![(Value::Boolean(true), "true"), (Value::Boolean(false), "false")]),
        ("smallint", vec![(Value::Int16(i16::MIN), "-32768"), (Value::Int64(32_767), "32767")]),
        ("smallint", vec![(Value::Boolean(true), "1"), (Value::Int8(-5), "-5")]),
        ("integer", vec![(Value::Int32(i32::MIN), "-2147483648"), (Value::Int32(i32::MAX), "2147483647")]),
        ("integer", vec![(decimal(1200, 2), "12"), (decimal(-7, 0), "-7")]),
        (
            "bigint",
            vec![(Value::Int64(i64::MIN), "-9223372036854775808"), (Value::Int64(i64::MAX), "9223372036854775807")],
        ),
        ("quantity", vec![(Value::Int32(0), "0"), (Value::Int32(7), "7")]),
        ("real", vec![(Value::Float32(0.1), "0.1"), (Value::Float32(f32::MAX), "3.4028235e+38")]),
        ("real", vec![(Value::Float64(0.1), "0.1"), (Value::Float64(f64::NAN), "NaN")]),
        ("double precision", vec![(Value::Float64(0.1), "0.1"), (Value::Float64(f64::MAX), "1.7976931348623157e+308")]),
        ("double precision", vec![(Value::Float64(-0.0), "-0"), (Value::Float64(f64::NEG_INFINITY), "-Infinity")]),
        ("numeric(10,2)", vec![(decimal(1234, 2), "12.34"), (decimal(-9_999_999_999_i64, 2), "-99999999.99")]),
        (
            "numeric(10,2)",
            vec![(decimal(0, 2), "0.00"), (decimal(5, 3), "0.01"), (decimal(100_000_000, 2), "1000000.00")],
        ),
        ("numeric", vec![(decimal(-5, 7), "-0.0000005"), (decimal(12_000, 1), "1200.0")]),
        ("numeric", vec![(decimal(i128::MAX, 28), "17014118346.0469231731687303715884105727")]),
        ("numeric", vec![(decimal(nines, 20), "99999999999999999999.99999999999999999999")]),
        ("numeric", vec![(Value::Int64(i64::MIN), "-9223372036854775808"), (Value::Int32(10_000), "10000")]),
        ("numeric", vec![(decimal(12, -3), "12000")]),
        ("numeric", vec![(Value::Float64(0.1), "0.1")]),
    ]
}

fn string_and_time_cases() -> Vec<Case> {
    let bytes = |bytes: &'static [u8]| Value::from(Bytes::from_static(bytes));
    vec![
        ("bytea", vec![(bytes(b"\x00\xff"), "\\x00ff"), (bytes(b""), "\\x")]),
        ("text", vec![(Value::text("it's é"), "it's é"), (Value::text(""), ""), (Value::text("a\"b\\"), "a\"b\\")]),
        ("varchar(3)", vec![(Value::text("pen"), "pen"), (Value::text(""), "")]),
        ("jsonb", vec![(Value::text("{\"a\":1}"), "{\"a\": 1}")]),
        ("json", vec![(Value::text("{\"a\":1}"), "{\"a\":1}")]),
        ("char(3)", vec![(Value::text("a"), "a")]),
        ("uuid", vec![(Value::text("00112233-4455-6677-8899-AABBCCDDEEFF"), "00112233-4455-6677-8899-aabbccddeeff")]),
        ("uuid", vec![(Value::text("00112233445566778899aabbccddeeff"), "00112233-4455-6677-8899-aabbccddeeff")]),
        ("mood", vec![(Value::text("ok"), "ok")]),
        ("date", vec![(Value::Date(19_782), "2024-02-29"), (Value::Date(-719_528), "0001-01-01 BC")]),
        ("date", vec![(Value::Date(-2_440_588), "4714-11-24 BC"), (Value::Date(2_145_042_905), "5874897-12-31")]),
        ("date", vec![(Value::Date(i32::MAX), "infinity"), (Value::Date(i32::MIN), "-infinity")]),
        ("time", vec![(Value::Time(45_296_789), "12:34:56.789"), (Value::Time(86_400_000), "24:00:00")]),
        (
            "timestamp",
            vec![
                (Value::Timestamp(1_709_210_096_789), "2024-02-29 13:34:56.789"),
                (Value::Timestamp(253_402_300_799_000), "10000-01-01 00:59:59"),
                (Value::Timestamp(-62_167_305_600_000), "0002-12-31 00:53:28 BC"),
                (Value::Timestamp(POSITIVE_INFINITY_MS), "infinity"),
            ],
        ),
        (
            "timestamptz",
            vec![
                (Value::Timestamp(1_709_210_096_789), "2024-02-29 12:34:56.789+00"),
                (Value::Timestamp(253_402_300_800_000), "10000-01-01 00:00:00+00"),
                (Value::Timestamp(-210_866_803_200_000), "4714-11-24 00:00:00+00 BC"),
                (Value::Timestamp(NEGATIVE_INFINITY_MS), "-infinity"),
            ],
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_written_to_each_column_type() {
    let db = SchemaFixture::new().await;
    let cases = [number_cases(), string_and_time_cases()].concat();
    let create_table =
        |(index, (column_type, _)): (usize, &Case)| format!("CREATE TABLE t{index} (id int, value {column_type});");
    db.run(&cases.iter().enumerate().map(create_table).collect::<String>());
    let mut expected = vec![];
    for (index, (column_type, rows)) in cases.iter().enumerate() {
        let values: Vec<Value> = rows.iter().map(|(value, _)| value.clone()).chain([Value::Null]).collect();
        let inserted = db.insert(&format!("t{index}"), &values).await;
        inserted.unwrap_or_else(|error| panic!("{column_type}: {error}"));
        let strings: Vec<&str> = rows.iter().map(|(_, text)| *text).chain(["null"]).collect();
        expected.push(format!("{column_type}: {}", strings.join("|")));
    }
    let query = |(index, (column_type, _)): (usize, &Case)| {
        let values = "string_agg(coalesce(value::text, 'null'), '|' ORDER BY id)";
        format!("SELECT '{column_type}: ' || {values} FROM t{index};")
    };
    let actual = db.run(&cases.iter().enumerate().map(query).collect::<String>());
    assert_eq!(actual.lines().collect::<Vec<_>>(), expected);
}

/// A row error tells the sink to find the bad row and write the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_value_for_column_is_row_error() {
    let db = SchemaFixture::new().await;
    let too_early = Value::Timestamp(-210_866_900_000_000);
    for (index, (column_type, good, bad, sql_state)) in [
        ("smallint", Value::Int32(1), Value::Int32(70_000), "22003"),
        ("integer", Value::Int64(1), Value::Int64(1 << 40), "22003"),
        ("real", Value::Float64(1.5), Value::Float64(1e300), "22003"),
        ("numeric(5,2)", decimal(1, 2), decimal(100_000, 2), "22003"),
        ("quantity", Value::Int8(1), Value::Int8(-1), "23514"),
        ("boolean", Value::text("true"), Value::text("perhaps"), "22P02"),
        ("varchar(3)", Value::text("pen"), Value::text("pens"), "22001"),
        ("mood", Value::text("ok"), Value::text("bad"), "22P02"),
        ("date", Value::Date(0), Value::Date(2_145_042_906), "22008"),
        ("time", Value::Time(0), Value::Time(86_400_001), "22008"),
        ("timestamp", Value::Timestamp(0), too_early.clone(), "22008"),
        ("timestamptz", Value::Timestamp(0), too_early, "22008"),
    ]
    .into_iter()
    .enumerate()
    {
        let table = format!("t{index}");
        db.run(&format!("CREATE TABLE {table} (id int, value {column_type})"));
        let error = db.insert(&table, &[good.clone(), bad]).await.unwrap_err();
        assert!(error.reason() == ErrorReason::Data && error.to_string().contains(sql_state), "{column_type}: {error}");
        db.insert(&table, &[good]).await.unwrap_or_else(|error| panic!("{column_type}: {error}"));
        assert_eq!(db.run(&format!("SELECT count(*) FROM {table}")), "1", "{column_type}");
    }
}
