//! Tests that the records for a table with one column of each type match those recorded from Debezium.

use connect_api::{Converter, Schema};
use connect_converters::json::JsonConverter;
use serde_json::Value as Json;

use super::*;

const RECORDED: &str = include_str!("../../../testdata/debezium-types.jsonl");
/// A stand-in for OIDs that differ between databases.
const CUSTOM_TYPE_OID: u32 = 16_384;

/// A column's name, type OID, type modifier, type name and value in the first row.
type ColumnSpec = (&'static str, u32, i32, &'static str, &'static str);

const COLUMNS: &[ColumnSpec] = &[
    ("id", oid::INT8, -1, "int8", "1"),
    ("c_int2", oid::INT2, -1, "int2", "-5"),
    ("c_int4", oid::INT4, -1, "int4", "70000"),
    ("c_int8", oid::INT8, -1, "int8", "9007199254740993"),
    ("c_serial", oid::INT4, -1, "int4", "1"),
    ("c_real", oid::FLOAT4, -1, "float4", "1.5"),
    ("c_double", oid::FLOAT8, -1, "float8", "0.1"),
    ("c_num", oid::NUMERIC, -1, "numeric", "123.4560"),
    ("c_num102", oid::NUMERIC, ((10 << 16) | 2) + 4, "numeric", "12.34"),
    ("c_num50", oid::NUMERIC, (5 << 16) + 4, "numeric", "500"),
    ("c_money", oid::MONEY, -1, "money", "$12.50"),
    ("c_bool", oid::BOOL, -1, "bool", "t"),
    ("c_bit1", oid::BIT, 1, "bit", "1"),
    ("c_bit8", oid::BIT, 8, "bit", "10101010"),
    ("c_varbit", oid::VARBIT, 9, "varbit", "101"),
    ("c_char", oid::BPCHAR, 9, "bpchar", "ab   "),
    ("c_varchar", oid::VARCHAR, 24, "varchar", "varchar"),
    ("c_text", oid::TEXT, -1, "text", "text é"),
    ("c_name", oid::NAME, -1, "name", "name"),
    ("c_citext", CUSTOM_TYPE_OID, -1, "citext", "CiText"),
    ("c_bytea", oid::BYTEA, -1, "bytea", "\\x00ff"),
    ("c_uuid", oid::UUID, -1, "uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    ("c_date", oid::DATE, -1, "date", "2024-02-29"),
    ("c_time", oid::TIME, -1, "time", "12:34:56.789012"),
    ("c_time3", oid::TIME, 3, "time", "12:34:56.789"),
    ("c_timetz", oid::TIMETZ, -1, "timetz", "12:34:56.789012+02"),
    ("c_ts", oid::TIMESTAMP, -1, "timestamp", "2024-02-29 12:34:56.789012"),
    ("c_ts0", oid::TIMESTAMP, 0, "timestamp", "2024-02-29 12:34:56"),
    ("c_ts3", oid::TIMESTAMP, 3, "timestamp", "2024-02-29 12:34:56.789"),
    ("c_tstz", oid::TIMESTAMPTZ, -1, "timestamptz", "2024-02-29 12:34:56.789012+02"),
    ("c_interval", oid::INTERVAL, -1, "interval", "1 year 2 mons 3 days 04:05:06.789"),
    ("c_json", oid::JSON, -1, "json", r#"{"a": 1}"#),
    ("c_jsonb", oid::JSONB, -1, "jsonb", r#"{"b": [1, 2]}"#),
    ("c_xml", oid::XML, -1, "xml", "<a>1</a>"),
    ("c_hstore", CUSTOM_TYPE_OID, -1, "hstore", r#""k"=>"v", "n"=>NULL"#),
    ("c_ltree", CUSTOM_TYPE_OID, -1, "ltree", "a.b.c"),
    ("c_enum", CUSTOM_TYPE_OID, -1, "mood", "ok"),
    ("c_inet", oid::INET, -1, "inet", "192.168.0.1/24"),
    ("c_cidr", oid::CIDR, -1, "cidr", "10.0.0.0/8"),
    ("c_macaddr", oid::MACADDR, -1, "macaddr", "08:00:2b:01:02:03"),
    ("c_oid", oid::OID, -1, "oid", "42"),
    ("c_point", oid::POINT, -1, "point", "(1,2)"),
    ("c_int4range", oid::INT4RANGE, -1, "int4range", "[1,5)"),
    ("c_tsrange", oid::TSRANGE, -1, "tsrange", r#"["2024-01-01 00:00:00","2024-02-01 00:00:00")"#),
    ("c_daterange", oid::DATERANGE, -1, "daterange", "[2024-01-01,2024-02-01)"),
    ("c_tsvector", oid::TSVECTOR, -1, "tsvector", "'a' 'cat' 'fat'"),
    ("c_int_arr", 1007, -1, "_int4", "{1,NULL,3}"),
    ("c_text_arr", 1009, -1, "_text", r#"{a,"b c"}"#),
    ("c_num_arr", 1231, ((10 << 16) | 2) + 4, "_numeric", "{1.10,2.25}"),
    ("c_ts_arr", 1115, -1, "_timestamp", r#"{"2024-01-01 00:00:00"}"#),
    ("c_def", oid::INT4, -1, "int4", "8"),
    ("c_notnull", oid::TEXT, -1, "text", "y"),
];

fn relation() -> Relation {
    let column = |(name, type_oid, modifier, type_name, _): &ColumnSpec| {
        let kind = match *type_name {
            "mood" => TypeKind::Enum(vec!["sad".to_owned(), "ok".to_owned()]),
            "_int4" => TypeKind::Array { element_oid: oid::INT4 },
            "_text" => TypeKind::Array { element_oid: oid::TEXT },
            "_numeric" => TypeKind::Array { element_oid: oid::NUMERIC },
            "_timestamp" => TypeKind::Array { element_oid: oid::TIMESTAMP },
            _ => TypeKind::Base,
        };
        let default = match *name {
            "c_serial" => Some("nextval('types_c_serial_seq'::regclass)"),
            "c_def" => Some("7"),
            "c_notnull" => Some("'x'::text"),
            _ => None,
        };
        let details = ColumnDetails {
            type_name: (*type_name).to_owned(),
            kind,
            is_nullable: !matches!(*name, "id" | "c_serial" | "c_notnull"),
            default: default.map(str::to_owned),
            is_generated: false,
            primary_key_position: (*name == "id").then_some(0),
        };
        let (name, type_oid, modifier) = ((*name).to_owned(), *type_oid, *modifier);
        Column { is_key: name == "id", name, type_oid, modifier, details: Some(details) }
    };
    Relation {
        id: 1,
        schema: "public".to_owned(),
        name: "types".to_owned(),
        identity: ReplicaIdentity::Full,
        columns: COLUMNS.iter().map(column).collect(),
    }
}

fn text(text: &str) -> Datum {
    Datum::Text(Bytes::copy_from_slice(text.as_bytes()))
}

/// Returns the first row with some values overridden.
fn first_row(overrides: &[(&str, &str)]) -> Tuple {
    let value = |(name, .., value): &ColumnSpec| {
        let other = overrides.iter().find(|(column, _)| column == name);
        text(other.map_or(*value, |(_, value)| *value))
    };
    COLUMNS.iter().map(value).collect()
}

/// Returns a row of defaults and nulls with some values overridden.
fn sparse_row(overrides: &[(&str, &str)]) -> Tuple {
    let value = |(name, ..): &ColumnSpec| {
        let defaults = [("c_def", "7"), ("c_notnull", "x")];
        let known = overrides.iter().chain(&defaults).find(|(column, _)| column == name);
        known.map_or(Datum::Null, |(_, value)| text(value))
    };
    COLUMNS.iter().map(value).collect()
}

/// Reconstructs the position from a recorded event's `source` block.
fn position(event: &Json) -> SourcePosition {
    let source = &event["source"];
    let number = |name: &str| source[name].as_u64().unwrap();
    // `sequence` is a string that contains a JSON array.
    let sequence: Vec<Option<String>> = serde_json::from_str(source["sequence"].as_str().unwrap()).unwrap();
    SourcePosition {
        snapshot: match source["snapshot"].as_str().unwrap() {
            "first" => SnapshotMarker::First,
            "true" => SnapshotMarker::Middle,
            "last" => SnapshotMarker::Last,
            _ => SnapshotMarker::Streamed,
        },
        time: source["ts_us"].as_i64().unwrap(),
        transaction: Some(number("txId") as u32),
        lsn: Some(number("lsn")),
        last_commit: sequence[0].as_ref().map(|lsn| lsn.parse().unwrap()),
        xmin: None,
        origin: None,
    }
}

/// Serializes a key or value with the JSON converter.
fn json(converter: &mut JsonConverter, data: &SchemaAndValue) -> Json {
    let schema: Option<&Schema> = data.schema.as_deref();
    let bytes = converter.from_connect_data("typg.public.types", &[], schema, &data.value).unwrap();
    bytes.map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).unwrap())
}

/// Compares field by field, so that a failure names the field, and then as text to check the field order.
fn assert_same(found: &Json, expected: &Json, event: usize) {
    for part in ["before", "after"] {
        let (found, expected) = (&found["payload"][part], &expected["payload"][part]);
        for (name, ..) in COLUMNS {
            assert_eq!(found.get(name), expected.get(name), "{part} of event {event}: {name}");
        }
    }
    let columns = |json: &Json| json["schema"]["fields"][0]["fields"].as_array().cloned().unwrap_or_default();
    for (found, expected) in columns(found).iter().zip(&columns(expected)) {
        assert_eq!(found.to_string(), expected.to_string());
    }
    assert_eq!(found.to_string(), expected.to_string(), "event {event}");
}

#[test]
fn records_match_debezium_recording() {
    let second = sparse_row(&[("id", "2"), ("c_serial", "1")]);
    let third = sparse_row(&[
        ("id", "3"),
        ("c_serial", "2"),
        ("c_real", "-Infinity"),
        ("c_double", "Infinity"),
        ("c_date", "infinity"),
        ("c_ts", "-infinity"),
        ("c_tstz", "infinity"),
    ]);
    let fourth = sparse_row(&[
        ("id", "4"),
        ("c_serial", "3"),
        ("c_int8", "-9223372036854775808"),
        ("c_num", "1000000000000000000000000000000"),
        ("c_date", "0044-03-15 BC"),
        ("c_ts", "0001-01-01 00:00:00"),
    ]);
    let (first, one, two) = (first_row(&[]), first_row(&[("c_int4", "1")]), first_row(&[("c_int4", "2")]));
    let changes = [
        RowChange::Read(&first),
        RowChange::Read(&second),
        RowChange::Read(&third),
        RowChange::Read(&fourth),
        RowChange::Update { old: None, new: &one },
        RowChange::Update { old: Some(&one), new: &two },
        RowChange::Delete(&second),
    ];

    let table = records([("topic.prefix", "typg"), ("interval.handling.mode", "numeric")])
        .table(&relation(), &TypeCatalog::default())
        .unwrap();
    assert!(table.omitted_columns().is_empty());
    let mut recorded = RECORDED.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let mut converter = JsonConverter::default();
    for (event, change) in changes.into_iter().enumerate() {
        let mut expected = recorded.next().unwrap();
        let payload = &mut expected["value"]["payload"];
        let position = position(payload);
        let context = RecordContext { position: &position, transaction: None, now: payload["ts_ns"].as_i64().unwrap() };
        let is_streamed = !matches!(change, RowChange::Read(_));
        if is_streamed {
            // Debezium sends null for columns of type `name` in streamed changes.
            for part in ["before", "after"] {
                if payload[part]["id"] == 1 {
                    payload[part]["c_name"] = "name".into();
                }
            }
        }
        let mut built = vec![];
        assert_eq!(table.append(&mut built, change, &context).unwrap(), 1);
        assert_same(&json(&mut converter, &built[0].value), &expected["value"], event);
        assert_eq!(json(&mut converter, &built[0].key).to_string(), expected["key"].to_string());
        let names: Vec<&str> = built[0].headers.iter().map(|header| &*header.key).collect();
        let headers = expected["headers"].as_array().unwrap();
        assert_eq!(names, headers.iter().map(|header| header[0].as_str().unwrap()).collect::<Vec<_>>());
        if let [_, tombstone] = &built[..] {
            let expected = recorded.next().unwrap();
            assert_eq!(json(&mut converter, &tombstone.value), expected["value"]);
            assert_eq!(json(&mut converter, &tombstone.key).to_string(), expected["key"].to_string());
        }
    }
    assert_eq!(recorded.next(), None, "all recorded events were compared");
}

#[test]
fn blocks_have_the_same_values_of_every_type() {
    let (full, sparse) = (first_row(&[]), sparse_row(&[("id", "1"), ("c_serial", "1")]));

    for setting in [("exact.values", "false"), ("exact.values", "true"), ("time.precision.mode", "connect")] {
        let table = records([setting, ("interval.handling.mode", "numeric")])
            .table(&relation(), &TypeCatalog::default())
            .unwrap();

        for change in [RowChange::Read(&full), RowChange::Update { old: Some(&full), new: &sparse }] {
            assert!(blocks::is_same_in_block(&table, change), "{setting:?}");
        }
    }
}
