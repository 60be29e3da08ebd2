//! Tests for writing and reading JSON with a schema selected by `use.latest.version`.

use connect_api::ErrorKind;

use super::*;

/// Returns a converter that uses the latest registered version. `strict` sets `latest.compatibility.strict`.
pub(super) fn latest(registry: &FakeRegistry, strict: &str) -> JsonSchemaConverter {
    let settings =
        [("auto.register.schemas", "false"), ("use.latest.version", "true"), ("latest.compatibility.strict", strict)];
    converter(registry, &settings)
}

fn write(selected: &str, strict: &str, schema: &SchemaRef, value: impl Into<Value>) -> Result<String> {
    let registry = FakeRegistry::start();
    add(&registry, "t-value", selected);
    latest(&registry, strict).from_connect_data("t", &[], Some(schema), &value.into()).map(json_of)
}

fn json_schema_of(schema: SchemaBuilder) -> String {
    from_connect::schema_text(Some(&schema.build()), &Options::default()).unwrap()
}

#[test]
fn strict_mode_validates_values() {
    let bounded = r#"{"type":"integer","maximum":100}"#;
    assert_eq!(write(bounded, "true", &schema::INT32, 100).unwrap(), "100");
    let error = write(bounded, "true", &schema::INT32, 101).unwrap_err();
    assert!(error.kind() == ErrorKind::Data && error.message().contains("maximum"), "{error}");
    assert!(write(r#"{"type":"string","pattern":"^a"}"#, "true", &schema::STRING, "b").is_err());
    // Strict mode has already checked the types, so an invalid pattern causes only a warning.
    assert_eq!(write(r#"{"type":"string","pattern":"("}"#, "true", &schema::STRING, "b").unwrap(), r#""b""#);
}

#[test]
fn unusable_selected_schema_is_a_config_error() {
    assert_eq!(write(r#"{"$ref":"missing.json"}"#, "true", &schema::INT32, 1).unwrap_err().kind(), ErrorKind::Config);
    // Without strict mode, validation is the only check, so an invalid pattern is an error.
    assert_eq!(write(r#"{"pattern":"("}"#, "false", &schema::STRING, "a").unwrap_err().kind(), ErrorKind::Config);
}

#[test]
fn logical_values_keep_their_meaning_when_written() {
    let (date, cents) = (logical::date().build(), logical::decimal(2).build());
    for strict in ["true", "false"] {
        assert!(write(&json_schema_of(logical::time()), strict, &date, Value::Date(1)).is_err());
        assert!(write(&json_schema_of(logical::timestamp()), strict, &date, Value::Date(1)).is_err());
        assert!(write(&json_schema_of(logical::decimal(2)), strict, &schema::STRING, "1250").is_err());
        assert_eq!(write(r#"{"type":"integer"}"#, strict, &date, Value::Date(1)).unwrap(), "1");
        let tenths = json_schema_of(logical::decimal(1));
        let written = write(&tenths, strict, &cents, Decimal::new(150, 2)).unwrap();
        assert_eq!(read(&tenths, &written, &Options::default()).unwrap().value, Decimal::new(15, 1).into());
        assert!(write(&tenths, strict, &cents, Decimal::new(151, 2)).unwrap_err().message().contains("rounding"));
    }
}

#[test]
fn latest_version_reads_records_of_other_versions() {
    let read = |old: &str, new: &str, json: &str| {
        let registry = FakeRegistry::start();
        let [old_id, _] = [old, new].map(|x| add(&registry, "t-value", &format!(r#"{{"properties":{{"x":{x}}}}}"#)));
        let record = record(old_id, &format!(r#"{{"x":{json}}}"#));
        latest(&registry, "true").to_connect_data("t", &[], Some(&record)).map(|data| data.value.to_string())
    };
    let (cents, finer) = (json_schema_of(logical::decimal(2)), json_schema_of(logical::decimal(4)));
    assert_eq!(read(&cents, &finer, r#""AJY=""#).unwrap(), "Struct{x=1.5000}");
    assert!(read(&json_schema_of(logical::date()), &json_schema_of(logical::timestamp()), "1").is_err());
    assert_eq!(read(r#"{"$ref":"missing.json"}"#, r#"{"type":"integer"}"#, "1").unwrap(), "Struct{x=1}");
}

#[test]
fn matching_branch_decides_which_nulls_are_omitted() {
    let selected = r#"{"oneOf":[{"properties":{"a":{"type":"integer"}},"required":["a"]},
        {"properties":{"b":{"type":"integer"},"c":{"type":"string"}}}]}"#;
    let schema = SchemaBuilder::new_struct().field("b", schema::INT32.clone());
    let schema = schema.field("c", schema::OPTIONAL_STRING.clone()).build();
    let value = Struct::from_values(schema.clone(), vec![1.into(), Value::Null]).unwrap();
    assert_eq!(write(selected, "false", &schema, value).unwrap(), r#"{"b":1}"#);
}

#[test]
fn union_with_several_values_is_rejected() {
    let union = SchemaBuilder::new_struct().name(ONE_OF).field("a", schema::OPTIONAL_STRING.clone());
    let union = union.field("b", schema::OPTIONAL_BOOLEAN.clone()).build();
    let value = Struct::from_values(union.clone(), vec!["x".into(), true.into()]).unwrap();
    assert!(write("{}", "true", &union, value).unwrap_err().message().contains("several fields"));
}
