//! Tests that the CDC connector's records match those recorded from Debezium, for a table with a column of every type.

use serde_json::Value as Json;

use super::CdcDatabase;
use crate::support::node::{Setup, until};

const RECORDED: &str = include_str!("../../../plugins/postgres-cdc/testdata/debezium-types.jsonl");
const TOPIC: &str = "typg.public.types";

const TABLE: &str = "CREATE TABLE types (id bigint PRIMARY KEY, c_int2 smallint, c_int4 integer, c_int8 bigint, \
    c_serial serial, c_real real, c_double double precision, c_num numeric, c_num102 numeric(10,2), \
    c_num50 numeric(5,0), c_money money, c_bool boolean, c_bit1 bit(1), c_bit8 bit(8), c_varbit varbit(9), \
    c_char char(5), c_varchar varchar(20), c_text text, c_name name, c_citext citext, c_bytea bytea, c_uuid uuid, \
    c_date date, c_time time, c_time3 time(3), c_timetz timetz, c_ts timestamp, c_ts0 timestamp(0), \
    c_ts3 timestamp(3), c_tstz timestamptz, c_interval interval, c_json json, c_jsonb jsonb, c_xml xml, \
    c_hstore hstore, c_ltree ltree, c_enum mood, c_inet inet, c_cidr cidr, c_macaddr macaddr, c_oid oid, \
    c_point point, c_int4range int4range, c_tsrange tsrange, c_daterange daterange, c_tsvector tsvector, \
    c_int_arr integer[], c_text_arr text[], c_num_arr numeric(10,2)[], c_ts_arr timestamp[], \
    c_def integer DEFAULT 7, c_notnull text NOT NULL DEFAULT 'x')";
const FULL_ROW: &str = "INSERT INTO types VALUES (1, -5, 70000, 9007199254740993, 1, 1.5, 0.1, 123.4560, 12.34, 500, \
    12.5, true, B'1', B'10101010', B'101', 'ab', 'varchar', 'text é', 'name', 'CiText', '\\x00ff', \
    'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '2024-02-29', '12:34:56.789012', '12:34:56.789', '12:34:56.789012+02', \
    '2024-02-29 12:34:56.789012', '2024-02-29 12:34:56', '2024-02-29 12:34:56.789', \
    '2024-02-29 12:34:56.789012+02', '1 year 2 mons 3 days 04:05:06.789', '{\"a\": 1}', '{\"b\": [1, 2]}', \
    '<a>1</a>', 'k=>v, n=>NULL', 'a.b.c', 'ok', '192.168.0.1/24', '10.0.0.0/8', '08:00:2b:01:02:03', 42, '(1,2)', \
    '[1,5)', '[2024-01-01,2024-02-01)', '[2024-01-01,2024-02-01)', 'a fat cat', '{1,NULL,3}', '{a,b c}', \
    '{1.10,2.25}', '{2024-01-01}', 8, 'y')";
const SPARSE_ROWS: [&str; 3] = [
    "INSERT INTO types (id) VALUES (2)",
    "INSERT INTO types (id, c_real, c_double, c_date, c_ts, c_tstz) \
     VALUES (3, '-Infinity', 'Infinity', 'infinity', '-infinity', 'infinity')",
    "INSERT INTO types (id, c_int8, c_num, c_date, c_ts) \
     VALUES (4, -9223372036854775808, 1e30, '0044-03-15 BC', '0001-01-01')",
];
const CHANGES: [&str; 4] = [
    "UPDATE types SET c_int4 = 1 WHERE id = 1",
    "ALTER TABLE types REPLICA IDENTITY FULL",
    "UPDATE types SET c_int4 = 2 WHERE id = 1",
    "DELETE FROM types WHERE id = 2",
];

fn parsed(json: &[u8]) -> Json {
    serde_json::from_slice(json).unwrap()
}

/// Compares column by column, so that a failure names the column. Positions and timestamps are ignored, because the
/// recording used a different server.
fn assert_same(actual: &Json, recorded: &Json, event_index: usize) {
    assert_eq!(actual["schema"].to_string(), recorded["schema"].to_string(), "event {event_index}");
    assert_eq!(actual["payload"]["op"], recorded["payload"]["op"], "event {event_index}");
    for part in ["before", "after"] {
        let (actual, recorded) = (&actual["payload"][part], &recorded["payload"][part]);
        assert_eq!(actual.is_null(), recorded.is_null(), "{part} of event {event_index}");
        for (name, recorded) in recorded.as_object().into_iter().flatten() {
            // Debezium emits null for columns of type `name` in change events.
            let is_null_in_debezium = name == "c_name" && recorded.is_null();
            assert!(
                is_null_in_debezium || actual[name] == *recorded,
                "{part} of event {event_index}, {name}: {}",
                actual[name]
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_match_debezium() {
    let types = "CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION ltree; \
                 CREATE TYPE mood AS ENUM ('sad', 'ok')";
    let db = CdcDatabase::new(&[types, TABLE, FULL_ROW]).await;
    db.run(&SPARSE_ROWS).await;
    let setup = Setup::memory();
    let node = setup.start().await;
    let port = db.port.to_string();
    let config = [
        ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
        ("database.hostname", "127.0.0.1"),
        ("database.port", port.as_str()),
        ("database.user", "postgres"),
        ("database.dbname", db.name.as_str()),
        ("slot.name", db.name.as_str()),
        // These session settings must not affect the value formats.
        ("database.initial.statements", "SET DateStyle = 'German'; SET bytea_output = 'escape'"),
        ("topic.prefix", "typg"),
        ("interval.handling.mode", "numeric"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "true"),
    ];
    node.create("types", &config).await;
    until("the snapshot is complete", async || setup.values(TOPIC).await.len() == 4).await;
    db.run(&CHANGES).await;
    until("the changes have arrived", async || setup.values(TOPIC).await.len() == 8).await;
    let actual = setup.values(TOPIC).await;
    for (event_index, (actual, recorded)) in actual.iter().zip(RECORDED.lines()).enumerate() {
        let recorded = parsed(recorded.as_bytes())["value"].take();
        match actual {
            Some(actual) => assert_same(&parsed(actual), &recorded, event_index),
            None => assert_eq!(recorded, Json::Null, "event {event_index} is a tombstone"),
        }
    }
    node.stop().await;
    db.drop_slot().await;
}
