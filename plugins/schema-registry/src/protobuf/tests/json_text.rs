//! Tests that recursive Protobuf messages, and Google's `Struct`, `Value` and `ListValue`, are converted to and from
//! JSON text.

use super::*;

fn json_field(name: &str, text: &str) -> (SchemaRef, Value) {
    let json = SchemaBuilder::new(SchemaType::String).name(names::JSON_SCHEMA_NAME).build();
    let schema = SchemaBuilder::new_struct().field(name.to_owned(), json).build();
    (schema.clone(), Struct::new(schema).with(name, Value::text(text.to_owned())).unwrap().into())
}

fn encode(text: &str, field: &str, json: &str) -> Result<Vec<u8>> {
    let (schema, value) = json_field(field, json);
    write(text, &schema, &value, true)
}

fn decode(text: &str, field: &str, bytes: &[u8]) -> Result<String> {
    let Value::Struct(data) = read(text, &Options::default(), bytes)?.1 else { panic!() };
    Ok(data.get(field).unwrap().to_string())
}

/// Encodes `bytes` as a length-delimited field with this number.
fn nested(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    WireValue::Bytes(Bytes::copy_from_slice(bytes)).put_field(&mut out, number);
    out
}

const NODE: &str = r#"syntax = "proto3";
    message Node {
      Node next = 1; int32 id = 2; optional sint64 big = 3; optional uint64 huge = 4; optional bytes raw = 5;
      repeated double reals = 6; optional float small = 7; repeated Kind kinds = 8; map<bool, Node> children = 9;
      oneof choice { string text = 10; Node other = 11; }
    }
    enum Kind { A = 0; B = 1; }"#;
const DYNAMIC: &str = r#"syntax = "proto3"; import "google/protobuf/struct.proto";
    message M { google.protobuf.Struct object = 1; google.protobuf.Value any = 2;
        google.protobuf.ListValue list = 3; }"#;

#[test]
fn message_becomes_json_text_where_it_recurs() {
    let bytes = [nested(1, &[nested(1, &[0x10, 3]), vec![0x40, 1, 0x42, 2, 0, 9]].concat()), vec![0x10, 1]].concat();
    let (schema, _) = read(NODE, &Options::default(), &bytes).unwrap();
    let next = &schema.field("next").unwrap().1.schema;
    assert_eq!((next.schema_type(), next.name()), (&SchemaType::String, Some("io.debezium.data.Json")));
    assert!(next.is_optional());
    let expected = concat!(
        r#"{"next":{"id":3,"reals":[],"kinds":[],"children":{}},"#,
        r#""id":0,"reals":[],"kinds":["B","A",9],"children":{}}"#
    );
    assert_eq!(decode(NODE, "next", &bytes).unwrap(), expected);
    let filled = read(NODE, &Options { structs_for_nulls: true, ..Options::default() }, &[]).unwrap().1;
    assert!(!filled.to_string().contains("next"), "{filled}");
}

#[test]
fn every_value_survives_a_round_trip() {
    let json = concat!(
        r#"{"id":-1,"big":-9223372036854775808,"huge":18446744073709551615,"raw":"AP8=","#,
        r#""reals":["NaN","-Infinity",-0.0,0.1,4.9E-324],"small":0.1,"kinds":["B",7],"#,
        r#""children":{"true":{"id":0,"reals":[],"kinds":[],"children":{},"text":""}},"text":"a\"\n"}"#
    );
    assert_eq!(decode(NODE, "next", &encode(NODE, "next", json).unwrap()).unwrap(), json);
}

#[test]
fn json_follows_the_merge_rules_of_protobuf() {
    let parts = [nested(10, b"x"), nested(11, &[0x10, 1, 0x10, 2]), nested(11, &[0x18, 2])].concat();
    let json = decode(NODE, "next", &nested(1, &parts)).unwrap();
    assert!(json.contains(r#""other":{"id":2,"big":1,"#) && !json.contains("text"), "{json}");
}

#[test]
fn mismatched_json_is_rejected() {
    for (json, expected) in [
        (r#"{"unknown":1}"#, "no field 'unknown'"),
        (r#"{"id":2147483648}"#, "expected int32"),
        (r#"{"id":1.5}"#, "expected int32"),
        (r#"{"huge":-1}"#, "expected uint64"),
        (r#"{"small":1e60}"#, "expected float"),
        (r#"{"kinds":["C"]}"#, "symbol"),
        (r#"{"text":"a","other":{}}"#, "oneof"),
        ("[]", "an object"),
        ("{} {}", "JSON form"),
        ("{},{}", "JSON form"),
        ("", "JSON form"),
    ] {
        assert_fails(encode(NODE, "next", json), expected);
    }
    let required = "message M { optional M m = 1; optional N n = 2; } message N { required int32 a = 1; }";
    assert_fails(encode(required, "m", r#"{"n":{}}"#), "N.a is required");
    assert_fails(encode(DYNAMIC, "any", "9007199254740993"), "round");
}

#[test]
fn struct_value_and_list_value_are_plain_json() {
    let entry = [nested(1, b"k"), nested(2, &nested(3, b"v"))].concat();
    assert_eq!(decode(DYNAMIC, "object", &nested(1, &nested(1, &entry))).unwrap(), r#"{"k":"v"}"#);
    for (field, json) in [
        ("object", r#"{"a":null,"b":[1,2.5,true,"",{"c":{}}],"":[]}"#),
        ("any", "null"),
        ("any", "0"),
        ("any", "1.0E300"),
        ("any", r#""text""#),
        ("list", "[[],false]"),
    ] {
        assert_eq!(decode(DYNAMIC, field, &encode(DYNAMIC, field, json).unwrap()).unwrap(), json);
    }
    assert_eq!(read(DYNAMIC, &Options::default(), &[]).unwrap().1.to_string(), "Struct{}");
}

#[test]
fn mutually_recursive_attributes_round_trip_through_latest_version() {
    let text = r#"syntax = "proto3";
        message Log { repeated Attribute attributes = 1; }
        message Attribute { string key = 1; Any value = 2; }
        message Any { oneof value { string string_value = 1; Items array_value = 5; Pairs kvlist_value = 6; } }
        message Items { repeated Any values = 1; }
        message Pairs { repeated Attribute values = 1; }"#;
    let attribute = |key: &[u8], value: &[u8]| nested(1, &[nested(1, key), nested(2, value)].concat());
    let payload = attribute(b"outer", &nested(6, &attribute(b"inner", &nested(1, b"x"))));
    let record = Bytes::from([&[0, 0, 0, 0, 1, 0], &payload[..]].concat());
    let registry = FakeRegistry::start();
    registry.add("t-value", text, protobuf_type());
    let mut converter = converter(&registry, &[("auto.register.schemas", "false"), ("use.latest.version", "true")]);
    let data = converter.to_connect_data("t", &[], Some(&record)).unwrap();
    let expected = concat!(
        "Struct{attributes=[Struct{key=outer,value=Struct{value_0=Struct{kvlist_value=Struct{values=[",
        r#"{"key":"inner","value":{"string_value":"x"}}]}}}}]}"#
    );
    assert_eq!(data.value.to_string(), expected);
    assert_eq!(converter.from_connect_data("t", &[], data.schema.as_deref(), &data.value).unwrap(), Some(record));
}

#[test]
fn many_mutually_recursive_messages_give_a_small_schema() {
    let message = |number: usize, targets: &[usize]| {
        let fields: String = targets.iter().map(|target| format!("M{target} f{target} = {};", target + 1)).collect();
        format!("message M{number} {{ {fields} }}")
    };
    let all: Vec<usize> = (0..30).collect();
    let dense: String = (0..30).map(|number| message(number, &all)).collect();
    let ring: String = (0..5000).map(|number| message(number, &[(number + 1) % 5000])).collect();
    for text in [dense, ring].map(|messages| format!(r#"syntax = "proto3"; {messages}"#)) {
        let (schema, value) = read(&text, &Options::default(), &nested(2, &nested(3, &[]))).unwrap();
        assert!(schema.fields().iter().all(|field| field.schema.name() == Some(names::JSON_SCHEMA_NAME)));
        assert_eq!(value.to_string(), r#"Struct{f1={"f2":{}}}"#);
    }
    let entries =
        "message M { repeated AEntry a = 1; } message AEntry { optional string key = 1; repeated AEntry value = 2; }";
    let value = read(entries, &Options::default(), &nested(1, &[nested(1, b"k"), nested(2, &[])].concat())).unwrap().1;
    assert_eq!(value.to_string(), r#"Struct{a={k=[{"value":[]}]}}"#);
}

#[test]
fn deepest_json_fits_the_stack_and_deeper_records_are_rejected() {
    let check = || {
        let chain: String =
            (1..MAX_DEPTH).map(|level| format!("message C{level} {{ C{} c = 1; }}", level + 1)).collect();
        let text = format!(r#"syntax = "proto3"; {chain} message C{MAX_DEPTH} {{ repeated C{MAX_DEPTH} c = 1; }}"#);
        let record = |depth: usize| (1..MAX_DEPTH + depth).fold(Vec::new(), |inner, _| nested(1, &inner));
        let (schema, value) = read(&text, &Options::default(), &record(256)).unwrap();
        assert_eq!(write(&text, &schema, &value, true).unwrap(), record(256));
        assert_fails(read(&text, &Options::default(), &record(257)), "deeper than 256 levels");
        assert_fails(encode(DYNAMIC, "list", &("[".repeat(300) + &"]".repeat(300))), "deeper than 256 levels");
    };
    std::thread::Builder::new().stack_size(2 * 1024 * 1024).spawn(check).unwrap().join().unwrap();
}
