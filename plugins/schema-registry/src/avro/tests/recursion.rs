//! Tests for recursive Avro schemas. Connect schemas cannot be recursive, so a record that is nested inside a record of
//! the same type is represented as JSON text.

use super::super::input::MAX_VALUE_DEPTH;
use super::super::names::JSON;
use super::super::offline::decode;
use super::*;

const LIST: &str = r#"{"type":"record","name":"Node","fields":[{"name":"next","type":["null","Node"]}]}"#;

/// Reads a record, checks that writing it with the same schema restores the bytes, and returns the Connect data.
fn round_trip(schema: &str, bytes: &[u8]) -> SchemaAndValue {
    let registry = FakeRegistry::start();
    registry.add("t-value", schema, Object::new());
    let mut converter = converter(&registry, &[("auto.register.schemas", "false"), ("use.schema.id", "1")]);
    let bytes = Some(Bytes::from([&[0, 0, 0, 0, 1], bytes].concat()));
    let data = converter.to_connect_data("t", &[], bytes.as_ref()).unwrap();
    assert_eq!(converter.from_connect_data("t", &[], data.schema.as_deref(), &data.value).unwrap(), bytes);
    data
}

#[test]
fn recurring_type_is_a_json_string() {
    let data = round_trip(LIST, &[2, 2, 0]);
    assert_eq!(data.value.to_string(), r#"Struct{next={"next":{"next":null}}}"#);
    let next = &data.schema.as_ref().unwrap().fields()[0].schema;
    assert_eq!((next.schema_type(), next.name(), next.is_optional()), (&SchemaType::String, Some(JSON), true));
    assert_eq!(round_trip(LIST, &[0]).value.to_string(), "Struct{}");
}

#[test]
fn json_text_loses_no_value() {
    let schema = wrapped(
        r#"{"type":"array","items":["null","R","boolean","int","long","float","double","string","bytes",
            {"type":"map","values":"int"},{"type":"enum","name":"x.E","symbols":["A","B"]},
            {"type":"fixed","name":"D","size":2,"logicalType":"decimal","precision":4,"scale":2}]}"#,
    );
    let min_long = [&[8][..], &[0xff; 9], &[1]].concat();
    let (nan, zero) = ([&[10][..], &f32::NAN.to_le_bytes()].concat(), [&[12][..], &(-0.0_f64).to_le_bytes()].concat());
    for (element, json) in [
        (&[0][..], "null"),
        (&[2, 0], r#"{"R":{"v":[]}}"#),
        (&[4, 1], r#"{"boolean":true}"#),
        (&[6, 1], r#"{"int":-1}"#),
        (&min_long, r#"{"long":-9223372036854775808}"#),
        (&nan, r#"{"float":"NaN"}"#),
        (&zero, r#"{"double":-0.0}"#),
        (&[14, 4, b'"', b','], r#"{"string":"\","}"#),
        (&[16, 4, 0xff, 0], r#"{"bytes":"/wA="}"#),
        (&[18, 2, 2, b'k', 4, 0], r#"{"map":{"k":2}}"#),
        (&[20, 2], r#"{"x.E":"B"}"#),
        (&[22, 0xff, 0x6a], r#"{"D":"-1.50"}"#),
    ] {
        // An array with one `R`, whose own array contains the element.
        let data = round_trip(&schema, &[&[2, 2, 2], element, &[0, 0]].concat());
        assert_eq!(data.value.to_string(), format!(r#"Struct{{v=[Struct{{R={{"v":[{json}]}}}}]}}"#));
    }
}

#[test]
fn type_is_expanded_wherever_it_does_not_enclose_itself() {
    let b = record_schema("B", r#"{"name":"a","type":["null","A"]}"#);
    let a = record_schema("A", &format!(r#"{{"name":"b","type":["null",{b}]}}"#));
    let schema = record_schema("R", &format!(r#"{{"name":"x","type":{a}}},{{"name":"y","type":"B"}}"#));
    assert_eq!(
        round_trip(&schema, &[2, 2, 0, 2, 2, 0]).value.to_string(),
        r#"Struct{x=Struct{b=Struct{a={"b":null}}},y=Struct{a=Struct{b={"a":null}}}}"#
    );
}

#[test]
fn map_entries_may_recur() {
    let schema = r#"{"type":"array","items":{"type":"record","name":"E","connect.internal.type":"MapEntry","fields":[
        {"name":"key","type":"int"},{"name":"value","type":{"type":"array","items":"E"}}]}}"#;
    assert_eq!(round_trip(schema, &[2, 2, 2, 4, 0, 0, 0]).value.to_string(), r#"{1=[{"key":2,"value":[]}]}"#);
}

#[test]
fn mutually_recursive_types_do_not_expand_exponentially() {
    const TYPES: usize = 30;
    // Each type has an optional field of every type.
    let schema = (0..TYPES).rev().fold(String::new(), |next_type, index| {
        let field = |other: usize| {
            let avro = if other == index + 1 { next_type.clone() } else { format!(r#""T{other}""#) };
            format!(r#"{{"name":"f{other}","type":["null",{avro}]}}"#)
        };
        let order = (index + 1..TYPES).chain(0..=index);
        record_schema(&format!("T{index}"), &order.map(field).collect::<Vec<String>>().join(","))
    });
    let bytes = [&[0, 2][..], &[0; 2 * TYPES - 2]].concat();
    let data = round_trip(&schema, &bytes);
    assert!(data.value.to_string().starts_with(r#"Struct{f2={"f3":null,"#), "{}", data.value);
}

#[test]
fn invalid_json_text_is_rejected() {
    let schema = record_schema("N", r#"{"name":"next","type":["null","N"]},{"name":"n","type":"int","default":4}"#);
    let text = SchemaBuilder::new_struct().field("next", schema::OPTIONAL_STRING.clone()).build();
    let write = |json: &str| {
        write_with_schema(&schema, &text, &Struct::new(text.clone()).with("next", json).unwrap().into(), Mode::Strict)
    };
    assert_eq!(write(r#"{"next":null}"#).unwrap(), [2, 0, 8, 8]);
    assert_fails(write(r#"{"next":null,"extra":1}"#), "property 'extra'");
    assert_fails(write(r#"{"next":null,"n":1.5}"#), "field 'n'");
    assert_fails(write(r#"{"next":null,"n":2147483648}"#), "not a valid int");
    assert_fails(write("{}"), "no valid default");
    assert_fails(write(r#"{"next":null}{"next":null}"#), "not valid JSON");
}

#[test]
fn nested_structs_match_recursive_schema_up_to_depth_limit() {
    let write = |levels: usize| {
        let nest = |inner, _| SchemaBuilder::new_struct().field("next", inner).optional().build();
        let schema = (0..levels).fold(schema::OPTIONAL_STRING.clone(), nest);
        write_with_schema(LIST, &schema, &Struct::new(schema.clone()).into(), Mode::Lenient)
    };
    assert_eq!(write(3).unwrap(), [0]);
    assert_fails(write(200), "100 levels");
}

#[test]
fn deep_values_do_not_overflow_the_stack() {
    let check = || {
        let list = |links: usize| [vec![2; links], vec![0]].concat();
        round_trip(LIST, &list(MAX_VALUE_DEPTH));
        assert_fails(decode(LIST, list(100_000).into()), "nested deeper");
        assert_fails(decode(&wrapped(r#""R""#), Bytes::new()), "nested deeper");
        let tree = wrapped(r#"{"type":"array","items":"R"}"#);
        round_trip(&tree, &[vec![2; MAX_VALUE_DEPTH / 2], vec![0; MAX_VALUE_DEPTH / 2 + 1]].concat());

        let data = decode(LIST, list(0).into()).unwrap();
        let (schema, levels) = (data.schema.unwrap(), MAX_VALUE_DEPTH + 1);
        let text = format!("{}null{}", r#"{"next":"#.repeat(levels), "}".repeat(levels));
        let too_deep = Struct::new(schema.clone()).with("next", text).unwrap().into();
        assert_fails(write_with_schema(LIST, &schema, &too_deep, Mode::Strict), "nested deeper");
        let maps = wrapped(r#"{"type":"map","values":{"type":"map","values":{"type":"map","values":["int","R"]}}}"#);
        let endless = [2, 0, 2, 0, 2, 0, 2].repeat(1000);
        for reader in [maps.clone(), maps.replace("int", "long"), record_schema("R", "")] {
            assert_fails(read_latest(&[&maps, &reader], &endless), "nested deeper");
        }

        let reordered = record_schema("Node", r#"{"name":"next","type":["Node","null"]}"#);
        assert!(read_latest(&[LIST, &reordered], &list(MAX_VALUE_DEPTH - 1)).is_ok());
        for reader in [reordered, record_schema("Node", "")] {
            assert_fails(read_latest(&[LIST, &reader], &list(100_000)), "nested deeper");
        }
    };
    std::thread::Builder::new().stack_size(2 * 1024 * 1024).spawn(check).unwrap().join().unwrap();
}
