//! Tests that the Avro converter handles unusual schemas that a registry may store, and malformed records.

use super::super::input::Warning;
use super::super::offline::decode;
use super::*;

#[test]
fn type_may_be_defined_twice_if_the_definitions_agree() {
    let parse = |first: &str, second: &str| {
        let mut parser = Parser::default();
        parser.add(first).unwrap();
        parser.parse(second)
    };
    let enum_with = |attributes: &str| format!(r#"{{"type":"enum","name":"E",{attributes}}}"#);
    let first = wrapped(&enum_with(r#""symbols":["A","B"]"#));
    assert!(parse(&first, &enum_with(r#""doc":"letters","symbols":["A","B"]"#)).is_ok());
    assert!(parse(&first, &first).is_ok());
    assert_fails(parse(&first, &enum_with(r#""symbols":["B","A"]"#)), "two different definitions of the type E");
    assert_fails(parse(&first, &wrapped(r#""int""#)), "two different definitions of the type R");
    let timestamp = wrapped(r#"{"type":"long","logicalType":"timestamp-millis"}"#);
    assert_fails(parse(&timestamp, &wrapped(r#""long""#)), "two different definitions");

    let mutually_recursive = |outer: &str, inner: &str| {
        let inner = record_schema(inner, &format!(r#"{{"name":"v","type":["null","{outer}"]}}"#));
        record_schema(outer, &format!(r#"{{"name":"v","type":["null",{inner}]}}"#))
    };
    assert!(parse(&mutually_recursive("A", "B"), &mutually_recursive("B", "A")).is_ok());
}

#[test]
fn names_in_stored_schemas_are_not_validated() {
    let text = record_schema(
        "my-record",
        r#"{"name":"1st-field","type":{"type":"enum","name":"an-enum","symbols":["n/a"]},"default":"n/a"}"#,
    );
    let registry = FakeRegistry::start();
    registry.add("t-value", &text, Object::new());
    let bytes = Bytes::from_static(&[0, 0, 0, 0, 1, 0]);
    for scrub in ["false", "true"] {
        let settings =
            [("auto.register.schemas", "false"), ("use.latest.version", "true"), ("scrub.invalid.names", scrub)];
        let mut converter = converter(&registry, &settings);
        let read = converter.to_connect_data("t", &[], Some(&bytes)).unwrap();
        assert_eq!(read.value.to_string(), "Struct{1st-field=n/a}");
        assert_eq!(converter.from_connect_data("t", &[], read.schema.as_deref(), &read.value).unwrap().unwrap(), bytes);
    }
}

#[test]
fn field_of_type_null_is_an_optional_string() {
    let text = record_schema("R", r#"{"name":"none","type":"null"},{"name":"n","type":"int"}"#);
    let data = decode(&text, Bytes::from_static(&[14])).unwrap();
    let schema = data.schema.unwrap();
    assert_eq!(
        (data.value.to_string().as_str(), &schema.fields()[0].schema),
        ("Struct{n=7}", &*schema::OPTIONAL_STRING)
    );
    assert_eq!(write_with_schema(&text, &schema, &data.value, Mode::Strict).unwrap(), [14]);
    let with_value = Struct::from_values(schema.clone(), vec!["x".into(), 7.into()]).unwrap();
    assert_fails(write_with_schema(&text, &schema, &with_value.into(), Mode::Strict), "expected null");
}

#[test]
fn connect_name_alone_identifies_a_logical_type() {
    let date = wrapped(r#"{"type":"int","connect.name":"org.apache.kafka.connect.data.Date"}"#);
    let decimal = wrapped(
        r#"{"type":"bytes","connect.name":"org.apache.kafka.connect.data.Decimal","connect.parameters":{"scale":"2"}}"#,
    );
    for (text, bytes, expected) in [(date, &[4][..], Value::Date(2)), (decimal, &[2, 5], Decimal::new(5, 2).into())] {
        let Value::Struct(data) = decode(&text, Bytes::copy_from_slice(bytes)).unwrap().value else { panic!() };
        assert_eq!(data.values(), [expected]);
    }
}

#[test]
fn out_of_range_values_do_not_wrap_around() {
    let read = |text: &str, bytes: &[u8]| decode(text, Bytes::copy_from_slice(bytes));
    assert_fails(read(r#"{"type":"int","connect.type":"int8"}"#, &encoded(r#""int""#, "128")), "int8");
    assert_fails(read(r#"{"type":"int","connect.type":"int16"}"#, &encoded(r#""int""#, "-32769")), "int16");
    assert_fails(read(r#""boolean""#, &[2]), "neither 0 nor 1");
    assert_fails(read(r#""long""#, &[&[0xff; 9][..], &[2]].concat()), "more than 64 bits");
    assert_fails(read(r#"{"type":"bytes","logicalType":"decimal","scale":4294967298}"#, &[1]), "scale");
    for (default, expected) in [("4294967297", None), ("1.5", None), ("1.0", Some(&Value::Int32(1)))] {
        let data = read(&format!(r#"{{"type":"int","connect.default":{default}}}"#), &[0]).unwrap();
        assert_eq!(data.schema.unwrap().default_value(), expected, "{default}");
    }
}

#[test]
fn invalid_utf8_and_trailing_bytes_are_reported() {
    let decoder =
        to_connect::record_decoder(&Parser::default().parse(r#""string""#).unwrap(), None, &Options::default())
            .unwrap();
    for (bytes, value, warnings) in [
        (&[2, b'a'][..], "a", vec![]),
        (&[2, 0xff], "\u{fffd}", vec![Warning::InvalidUtf8]),
        (&[2, b'a', 0], "a", vec![Warning::TrailingBytes]),
    ] {
        let mut input = Input::new(Bytes::copy_from_slice(bytes));
        assert_eq!(decoder.decode(&mut input).unwrap().value, Value::text(value));
        assert_eq!(input.warnings, warnings);
    }
}
