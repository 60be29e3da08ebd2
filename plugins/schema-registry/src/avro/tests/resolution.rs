//! Tests for Avro schema resolution, which `use.latest.version` applies to records written with an older schema.

use super::super::input::Warning;
use super::super::resolve::Resolution;
use super::*;

fn resolve(writer: &str, reader: &str, json: &str) -> connect_api::Result<String> {
    read_latest(&[writer, reader], &encoded(writer, json)).map(|data| data.value.to_string())
}

/// Writes a field with the type `writer`, reads it with the type `reader`, and returns the resulting value.
fn resolve_field(writer: &str, reader: &str, json: &str) -> connect_api::Result<Value> {
    let (writer, reader) = (wrapped(writer), wrapped(reader));
    let data = read_latest(&[&writer, &reader], &encoded(&writer, &format!(r#"{{"v":{json}}}"#)))?;
    let Value::Struct(data) = data.value else { panic!("{data:?}") };
    Ok(data.values()[0].clone())
}

fn logical_type(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

fn event(name: &str, aliases: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","aliases":[{aliases}],"fields":[{{"name":"id","type":"int"}}]}}"#)
}

#[test]
fn fields_match_by_name_and_then_by_alias() {
    let writer = record_schema("R", r#"{"name":"a","type":"int"},{"name":"b","type":"int"}"#);
    for (fields, expected) in [
        (r#"{"name":"b","type":"int"},{"name":"a","type":"int"}"#, "Struct{b=2,a=1}"),
        (r#"{"name":"x","aliases":["z","a"],"type":"int"}"#, "Struct{x=1}"),
        (r#"{"name":"x","aliases":["b"],"type":"int","default":9}"#, "Struct{x=2}"),
        (r#"{"name":"a","aliases":["b"],"type":"int"}"#, "Struct{a=1}"),
        (r#"{"name":"a","type":"int","default":9},{"name":"x","aliases":["a"],"type":"int"}"#, "Struct{a=9,x=1}"),
        (r#"{"name":"b","aliases":["a"],"type":"int"},{"name":"c","aliases":["b"],"type":"int"}"#, "Struct{b=1,c=2}"),
    ] {
        assert_eq!(resolve(&writer, &record_schema("R", fields), r#"{"a":1,"b":2}"#).unwrap(), expected, "{fields}");
    }
}

#[test]
fn removed_fields_of_every_type_are_skipped() {
    let kept = r#"{"name":"kept","type":"int"}"#;
    let fields = r#"{"name":"n","type":"null"},{"name":"b","type":"boolean"},{"name":"f","type":"float"},
        {"name":"d","type":"double"},{"name":"x","type":{"type":"fixed","name":"F","size":3}},
        {"name":"m","type":{"type":"map","values":{"type":"array","items":["long","string"]}}},
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A"]}}"#;
    let writer = record_schema("R", &format!(r#"{{"name":"old","type":{}}},{kept}"#, record_schema("Old", fields)));
    let json = r#"{"old":{"n":null,"b":true,"f":1,"d":2,"x":"AAAA","m":{"k":[{"long":300},{"string":"s"}]},"e":"A"},
        "kept":7}"#;
    assert_eq!(resolve(&writer, &record_schema("R", kept), json).unwrap(), "Struct{kept=7}");
}

#[test]
fn primitives_are_promoted() {
    for (writer, reader, json, expected) in [
        ("int", "long", "-5", Value::Int64(-5)),
        ("int", "float", "5", Value::Float32(5.0)),
        ("int", "double", "5", Value::Float64(5.0)),
        ("long", "float", "5", Value::Float32(5.0)),
        ("long", "double", "5", Value::Float64(5.0)),
        ("float", "double", "0.5", Value::Float64(0.5)),
        ("string", "bytes", r#""hi""#, Bytes::from_static(b"hi").into()),
        ("bytes", "string", r#""aGk=""#, Value::text("hi")),
    ] {
        let (writer, reader) = (format!(r#""{writer}""#), format!(r#""{reader}""#));
        assert_eq!(resolve_field(&writer, &reader, json).unwrap(), expected, "{writer} {reader}");
    }
    assert_fails(
        resolve_field(r#""long""#, r#""int""#, "1"),
        "field 'v': the writer's long does not match the reader's int",
    );
    assert_fails(resolve_field(r#""double""#, r#""float""#, "1"), "does not match");
    assert_fails(resolve_field(r#""bytes""#, r#""string""#, r#""/w==""#), "not valid UTF-8");
    let array = |items: &str| format!(r#"{{"type":"array","items":"{items}"}}"#);
    assert_fails(resolve_field(&array("int"), &array("string"), "[]"), "does not match");
}

#[test]
fn promotion_that_rounds_is_reported() {
    let [writer, reader] = [r#""long""#, r#""float""#].map(|text| Parser::default().parse(text).unwrap());
    for (number, warnings) in [("16777216", vec![]), ("16777217", vec![Warning::RoundedInteger])] {
        let mut input = Input::new(encoded(r#""long""#, number).into());
        Resolution::new(&writer, &reader).unwrap().convert(&mut input).unwrap();
        assert_eq!(input.warnings, warnings);
    }
}

#[test]
fn top_level_bytes_have_no_length_prefix() {
    assert_eq!(read_latest(&[r#""bytes""#, r#""string""#], b"hi").unwrap().value, Value::text("hi"));
    assert_eq!(read_latest(&[r#""string""#, r#""bytes""#], b"\x04hi").unwrap().value, Bytes::from_static(b"hi").into());
}

#[test]
fn unknown_symbol_takes_the_enum_default() {
    let writer = r#"{"type":"enum","name":"E","symbols":["A","B"]}"#;
    let reader = |more: &str| format!(r#"{{"type":"enum","symbols":["OTHER","A"],{more}}}"#);
    let with_default = reader(r#""name":"E","default":"OTHER""#);
    assert_eq!(resolve_field(writer, &with_default, r#""A""#).unwrap(), Value::text("A"));
    assert_eq!(resolve_field(writer, &with_default, r#""B""#).unwrap(), Value::text("OTHER"));
    let renamed = reader(r#""name":"F","aliases":["E"]"#);
    assert_eq!(resolve_field(writer, &renamed, r#""A""#).unwrap(), Value::text("A"));
    assert_fails(resolve_field(writer, &renamed, r#""B""#), "no symbol B");
    assert_fails(resolve_field(writer, &reader(r#""name":"F""#), r#""A""#), "needs an alias");
}

#[test]
fn unions_resolve_on_either_side() {
    for (writer, reader, json, expected) in [
        (r#"["int","long"]"#, r#""long""#, r#"{"int":5}"#, "5"),
        (r#"["null","int"]"#, r#""int""#, "5", "5"),
        (r#""int""#, r#"["null","string","double"]"#, "5", "Struct{double=5.0}"),
        (r#""int""#, r#"["long","int"]"#, "5", "Struct{int=5}"),
        (r#"["null","int"]"#, r#"["string","long","null"]"#, "5", "Struct{long=5}"),
        (r#"["null","int"]"#, r#"["string","long","null"]"#, "null", "null"),
        (r#"["int","string","boolean"]"#, r#"["null","string"]"#, r#"{"string":"x"}"#, "x"),
    ] {
        assert_eq!(resolve_field(writer, reader, json).unwrap().to_string(), expected, "{writer} {reader}");
    }
    assert_fails(resolve_field(r#"["null","int"]"#, r#""int""#, "null"), "the writer's null does not match");
    assert_fails(resolve_field(r#"["int","string"]"#, r#"["null","int"]"#, r#"{"string":"x"}"#), "no branch");
}

/// A branch may match a record type with the same simple name or an alias, but never an unrelated record type.
#[test]
fn union_branch_never_becomes_another_record() {
    let writer = format!("[{},{}]", event("a.Created", ""), event("a.Deleted", ""));
    let deleted = |reader: &[String]| {
        let reader = if let [only] = reader { only.clone() } else { format!("[{}]", reader.join(",")) };
        resolve_field(&writer, &reader, r#"{"a.Deleted":{"id":7}}"#).map(|value| value.to_string())
    };
    let (created, moved) = (event("a.Created", ""), event("a.Moved", ""));
    let renamed = [moved.clone(), created.clone(), event("a.Removed", r#""Deleted""#)];
    assert_eq!(deleted(&renamed).unwrap(), "Struct{Removed=Struct{id=7}}");
    assert_eq!(deleted(&[event("b.Deleted", ""), created.clone()]).unwrap(), "Struct{Deleted=Struct{id=7}}");
    assert_fails(deleted(&[created.clone(), moved]), "needs an alias");
    assert_fails(deleted(&[created]), "does not match");

    let same_simple_name = format!("[{},{}]", event("a.Event", ""), event("b.Event", ""));
    for reader in [event("a.Event", ""), format!(r#"["null",{}]"#, event("a.Event", ""))] {
        assert!(resolve_field(&same_simple_name, &reader, r#"{"a.Event":{"id":7}}"#).is_ok());
        assert_fails(resolve_field(&same_simple_name, &reader, r#"{"b.Event":{"id":7}}"#), "b.Event");
    }
}

#[test]
fn record_renamed_without_alias_must_keep_its_fields() {
    assert_eq!(resolve(&event("A", ""), &event("B", ""), r#"{"id":7}"#).unwrap(), "Struct{id=7}");
    let unrelated = record_schema("B", r#"{"name":"other","type":"int","default":0}"#);
    assert_fails(resolve(&event("A", ""), &unrelated, r#"{"id":7}"#), "needs an alias");
}

#[test]
fn time_units_convert_exactly_or_fail() {
    let [millis, micros] = ["timestamp-millis", "timestamp-micros"].map(|name| logical_type("long", name));
    let (date, time) = (logical_type("int", "date"), logical_type("int", "time-millis"));
    assert_eq!(resolve_field(&millis, &micros, "2").unwrap(), Value::Int64(2000));
    assert_eq!(resolve_field(&micros, &millis, "-2000").unwrap(), Value::Timestamp(-2));
    assert_eq!(resolve_field(&time, &logical_type("long", "time-micros"), "2").unwrap(), Value::Int64(2000));
    assert_eq!(resolve_field(r#""long""#, &millis, "2").unwrap(), Value::Timestamp(2));
    assert_eq!(resolve_field(&date, r#""long""#, "2").unwrap(), Value::Int64(2));
    assert_fails(resolve_field(&micros, &millis, "2001"), "truncated");
    assert_fails(resolve_field(&millis, &micros, &i64::MAX.to_string()), "out of range");
    assert_fails(resolve_field(&date, &time, "2"), "int (date) does not match");
    assert_fails(resolve_field(&date, &millis, "2"), "int (date) does not match");
}

#[test]
fn decimals_need_the_same_scale_and_enough_precision() {
    let decimal = |precision: u32, scale: u32| {
        format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
    };
    let (writer, json) = (decimal(6, 2), r#""99.99""#);
    for precision in [4, 9] {
        assert_eq!(resolve_field(&writer, &decimal(precision, 2), json).unwrap(), Decimal::new(9999, 2).into());
    }
    assert_fails(resolve_field(&writer, &decimal(4, 2), r#""100.00""#), "precision 4");
    assert_fails(resolve_field(&writer, &decimal(6, 3), json), "scale 2, but the reader's has scale 3");
    assert_fails(resolve_field(&writer, r#""string""#, json), "does not match");
    assert_fails(resolve_field(r#""string""#, &writer, json), "does not match");
}

#[test]
fn fixed_needs_the_same_name_and_size() {
    let fixed = |name: &str, size: u32| format!(r#"{{"type":"fixed","name":"{name}","size":{size}}}"#);
    let read = |reader: String| resolve_field(&fixed("a.F", 2), &reader, r#""aGk=""#);
    assert_eq!(read(fixed("b.F", 2)).unwrap(), Bytes::from_static(b"hi").into());
    assert_fails(read(fixed("a.F", 3)), "has 2 bytes");
    assert_fails(read(fixed("a.G", 2)), "needs an alias");
}

#[test]
fn defaults_are_validated() {
    let read = |avro: &str, default: &str| {
        let reader = record_schema("R", &format!(r#"{{"name":"v","type":{avro},"default":{default}}}"#));
        resolve(&record_schema("R", ""), &reader, "{}")
    };
    assert_eq!(read(r#""double""#, r#""NaN""#).unwrap(), "Struct{v=NaN}");
    assert_eq!(read(r#"["null","int"]"#, "3").unwrap(), "Struct{v=3}");
    assert_fails(read(r#""int""#, "4294967297"), "not a valid value");
    // `R` is the enclosing record, so this default would recurse forever.
    assert_fails(read(r#""R""#, "{}"), "not a valid value");
}

#[test]
fn recursive_types_resolve_at_every_level() {
    let writer = record_schema("Node", r#"{"name":"n","type":"int"},{"name":"next","type":["null","Node"]}"#);
    let reader = r#"{"type":"record","name":"Link","aliases":["Node"],"fields":[{"name":"next","type":["Link","null"]},
        {"name":"count","aliases":["n"],"type":"double"},{"name":"tag","type":"string","default":"t"}]}"#;
    assert_eq!(
        resolve(&writer, reader, r#"{"n":1,"next":{"n":2,"next":{"n":3,"next":null}}}"#).unwrap(),
        r#"Struct{next={"next":{"next":null,"count":3.0,"tag":"t"},"count":2.0,"tag":"t"},count=1.0,tag=t}"#
    );
}
