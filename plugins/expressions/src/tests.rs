//! Tests of both plugins through their public interface.

mod edits;
mod language;
mod limits;
mod mistakes;
mod schemas;
mod translations;

use connect_api::schema::{self, logical};
use connect_api::testing::props;
use connect_api::{
    Bytes, Decimal, ErrorKind, Header, Predicate, Record, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct,
    Transformation, Value,
};
use connect_json::Json;

use crate::{ExpressionPredicate, ExpressionTransformation};

/// 2024-03-01T12:30:00Z
const NOON_MS: i64 = 1_709_296_200_000;

fn json(text: &str) -> SchemaAndValue {
    let json = Json::read(&Bytes::copy_from_slice(text.as_bytes())).unwrap().unwrap();
    SchemaAndValue::new(None, json.into_value())
}

fn record_of(value: SchemaAndValue) -> Record {
    let header = |key: &str, value: Value| Header { key: key.into(), value: SchemaAndValue::new(None, value) };
    Record {
        key: json(r#"{"id": 7}"#),
        kafka_partition: Some(2),
        kafka_offset: Some(41),
        timestamp: Some(NOON_MS),
        headers: vec![
            header("origin", "old".into()),
            header("origin", "shop".into()),
            header("trace-id", Bytes::from("t1").into()),
        ],
        ..Record::new("orders", value)
    }
}

/// Returns a record whose value has no schema.
fn record(value: &str) -> Record {
    record_of(json(value))
}

fn structure(builder: SchemaBuilder, fields: Vec<(&str, SchemaRef, Value)>) -> SchemaAndValue {
    let schema = fields.iter().fold(builder, |builder, (name, schema, _)| builder.field(*name, schema.clone())).build();
    let values = fields.into_iter().map(|(_, _, value)| value).collect();
    SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
}

fn micro_timestamp() -> SchemaBuilder {
    SchemaBuilder::new(SchemaType::Int64).name("io.debezium.time.MicroTimestamp").version(1)
}

/// Returns a row as Debezium writes it.
fn row(status: &str) -> SchemaAndValue {
    let price = logical::decimal(2).parameter("connect.decimal.precision", "6").doc("Without tax").build();
    let note = SchemaBuilder::new(SchemaType::String).optional().default_value("none").build();
    let fields = vec![
        ("id", schema::INT32.clone(), 7.into()),
        ("status", schema::STRING.clone(), status.into()),
        ("price", price, Decimal::new(1999, 2).into()),
        ("note", note, Value::Null),
        ("at", micro_timestamp().build(), (NOON_MS * 1000 + 5).into()),
    ];
    structure(SchemaBuilder::new_struct().name("shop.Value").version(3).parameter("table", "orders").optional(), fields)
}

/// Returns a change event with the statuses of the old and the new row.
fn change(op: &str, before: Option<&str>, after: Option<&str>) -> Record {
    let row_schema = row("").schema.unwrap();
    let image = |status: Option<&str>| status.map_or(Value::Null, |status| row(status).value);
    let source = structure(SchemaBuilder::new_struct(), vec![("table", schema::STRING.clone(), "orders".into())]);
    let fields = vec![
        ("before", row_schema.clone(), image(before)),
        ("after", row_schema, image(after)),
        ("source", source.schema.unwrap(), source.value),
        ("op", schema::STRING.clone(), op.into()),
    ];
    record_of(structure(SchemaBuilder::new_struct().name("shop.Envelope"), fields))
}

fn configured(settings: &[(&str, &str)]) -> ExpressionTransformation {
    let mut transformation = ExpressionTransformation::default();
    let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    transformation.configure(&settings).unwrap();
    transformation
}

/// Returns the record after one setting, which must neither drop nor reject it.
fn apply(setting: &str, text: &str, record: Record) -> Record {
    configured(&[(setting, text)]).apply(record).unwrap_or_else(|error| panic!("{text}: {error}")).unwrap()
}

fn keeps(filter: &str, record: Record) -> bool {
    configured(&[("filter", filter)]).apply(record).unwrap_or_else(|error| panic!("{filter}: {error}")).is_some()
}

/// Asserts that a setting rejects the record with an error that `errors.tolerance` covers.
#[track_caller]
fn assert_rejects(setting: &str, text: &str, record: Record, expected: &str) {
    let Err(error) = configured(&[(setting, text)]).apply(record) else { panic!("{text} did not fail") };
    assert_eq!(error.kind(), ErrorKind::Data);
    assert!(error.message().contains(expected), "{text}: {error}");
}

#[track_caller]
fn assert_invalid(setting: &str, text: &str, expected: &str) {
    let results = ExpressionTransformation::default().config().validate(&props([(setting, text)]));
    let errors: Vec<String> = results.into_iter().flat_map(|result| result.errors).collect();
    assert!(errors.len() == 1 && errors[0].contains(expected), "{text:.100}: {errors:?}");
}

#[test]
fn predicate_matches_a_tombstone_only_if_it_does_not_need_the_value() {
    for (condition, expected) in [
        ("value.n > 1", [true, false]),
        ("!has(value.other)", [true, false]),
        ("value == null || value.n > 5", [false, true]),
        ("value.n > 5 || key.id == 7", [true, true]),
    ] {
        let mut predicate = ExpressionPredicate::default();
        predicate.configure(&props([("condition", condition)])).unwrap();

        let matches = [r#"{"n": 2}"#, "null"].map(|value| predicate.test(&record(value)).unwrap());
        assert_eq!(matches, expected, "{condition}");
    }
}

#[test]
fn plugins_without_an_expression_are_rejected() {
    let error = ExpressionPredicate::default().configure(&props([("filter", "true")])).unwrap_err();
    assert_eq!(error.message(), "condition: this setting is required");

    let error = ExpressionTransformation::default().configure(&props([("condition", "true")])).unwrap_err();
    assert!(error.message().starts_with("at least one of"), "{error}");
}

#[test]
fn validation_gives_the_position_of_a_mistake() {
    for (setting, text, expected) in [
        ("filter", "value.a > ", "filter: line 1, column 10: syntax error"),
        ("filter", "value.a == 'ä' &&\n  'ö' == # 1", "line 2, column 10: syntax error"),
        ("filter", "value.a = 1", "line 1, column 9: syntax error"),
        ("filter", "", "line 1, column 1: syntax error"),
        ("filter", "value.paid && paid", "column 15: unknown variable paid"),
        ("filter", "value.l.all(x, x > 0) && x > 0", "unknown variable x"),
        ("filter", "value.a.toUpperCase() == 'A'", "column 9: unknown function toUpperCase"),
        ("filter", "value.a.startsWith()", "must be 2, but is 1"),
        ("filter", "value.a.matches('(')", "column 9: invalid regular expression: unclosed group"),
        ("filter", "value.a.matches(value.b)", "must be a string literal"),
        ("filter", "timestamp > timestamp('yesterday')", "column 13: timestamp:"),
        ("set", "value.a = ';'; // a; comment\nvalue.b = 1 +", "line 2, column 14: syntax error"),
        ("set", "value.a = 1\nvalue.b = 2", "separate assignments with a semicolon"),
        ("set", "value.a == 1", "expected an assignment"),
        ("set", "value.a = 1; topic = 'a'", "column 14: only key, value"),
        ("set", "value.l[0] = 1", "only key, value"),
        ("set", "value.a: long = 1", "column 10: unknown type \"long\""),
        ("set", "value.a: decimal(2) = 1", "decimal(PRECISION, SCALE)"),
        ("set", "value.a: struct<a: int, a: int> = 1", "two fields named a"),
        ("remove", "value.a, card", "column 10: unknown variable card"),
        ("remove", "value", "expected a field or a header"),
    ] {
        assert_invalid(setting, text, expected);
    }
}
