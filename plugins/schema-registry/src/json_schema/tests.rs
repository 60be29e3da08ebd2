//! Tests for the JSON Schema converter, using Connect schemas, externally registered schemas and JSON that does not
//! match its schema.

mod branches;
mod json_text;
mod selected_schema;
mod validation;

use connect_api::schema::{self, logical};
use connect_api::testing::props;
use connect_api::{
    Bytes, ConnectError, Converter, Decimal, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct,
    Value,
};
use connect_json::{Json, Object};

use super::compile::compile_encoder;
use super::documents::Documents;
use super::names::{ENUM, GENERAL_ENUM, ONE_OF};
use super::options::Options;
use super::validate::Validator;
use super::{JsonSchemaConverter, from_connect, to_connect};
use crate::random_value::random_value;
use crate::registry::fake::FakeRegistry;

fn converter(registry: &FakeRegistry, settings: &[(&str, &str)]) -> JsonSchemaConverter {
    let mut converter = JsonSchemaConverter::default();
    let url = registry.url();
    let mut props = props([("schema.registry.url", &url)]);
    props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    converter.configure(&props, false).unwrap();
    converter
}

fn add(registry: &FakeRegistry, subject: &str, schema: &str) -> usize {
    registry.add(subject, schema, Object::new().with("schemaType", "JSON"))
}

/// Builds a record with this schema id.
fn record(id: usize, json: &str) -> Bytes {
    [&[0, 0, 0, 0, id as u8], json.as_bytes()].concat().into()
}

fn json_of(record: Option<Bytes>) -> String {
    String::from_utf8(record.unwrap()[5..].to_vec()).unwrap()
}

/// Reads JSON with an externally registered schema.
fn read(schema: &str, json: &str, options: &Options) -> Result<SchemaAndValue> {
    let mapped = to_connect::mapped_type(&Documents::new(schema.to_owned(), Vec::new())?, options)?;
    let json = Json::read(&Bytes::copy_from_slice(json.as_bytes())).unwrap().unwrap();
    Ok(SchemaAndValue { value: mapped.read(&json)?, schema: mapped.schema })
}

/// Asserts that writing `value` registers the schema `text` and produces `json`, and that the value is read back.
fn assert_round_trip(schema: Option<&SchemaRef>, value: &Value, text: &str, json: &str) {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let record = converter.from_connect_data("t", &[], schema.map(|schema| &**schema), value).unwrap();
    assert_eq!(registry.schema(1).unwrap(), text);
    assert_eq!(json_of(record.clone()), json, "{text}");
    let back = converter.to_connect_data("t", &[], record.as_ref()).unwrap();
    assert_eq!(back.value.to_string(), value.to_string(), "{text}");
    assert_eq!(back.schema.as_ref().map(|schema| schema.schema_type().name()), schema.map(|s| s.schema_type().name()));
}

#[test]
fn keywords_and_order_match_confluent_converter() {
    let with_default = |schema_type, value: Value| SchemaBuilder::new(schema_type).default_value(value).build();
    let order = SchemaBuilder::new_struct()
        .name("com.x.Order")
        .doc("all")
        .field("id", schema::INT32.clone())
        .field("name", schema::OPTIONAL_STRING.clone())
        .field("price", logical::decimal(2).build())
        .field("flag", with_default(SchemaType::Boolean, true.into()))
        .field("size", with_default(SchemaType::Float64, Value::Float64(1.0)))
        .build();
    let values = vec![Value::Int32(7), Value::Null, Decimal::new(150, 2).into(), false.into(), Value::Float64(2.5)];
    assert_round_trip(
        Some(&order),
        &Struct::from_values(order.clone(), values).unwrap().into(),
        concat!(
            r#"{"type":"object","title":"com.x.Order","description":"all","properties":{"#,
            r#""flag":{"default":true,"connect.index":3,"type":"boolean"},"#,
            r#""size":{"type":"number","default":1,"connect.index":4,"connect.type":"float64"},"#,
            r#""price":{"type":"number","title":"org.apache.kafka.connect.data.Decimal","connect.index":2,"#,
            r#""connect.type":"bytes","connect.version":1,"connect.parameters":{"scale":"2"}},"#,
            r#""name":{"connect.index":1,"oneOf":[{"type":"null"},{"type":"string"}]},"#,
            r#""id":{"type":"integer","connect.index":0,"connect.type":"int32"}}}"#,
        ),
        r#"{"id":7,"name":null,"price":"AJY=","flag":false,"size":2.5}"#,
    );
}

#[test]
fn every_type_maps_to_expected_schema_and_json() {
    let map = |keys: &SchemaRef, values: &SchemaRef| SchemaBuilder::map(keys.clone(), values.clone()).build();
    let symbol = |builder: SchemaBuilder, name: &str| builder.parameter(format!("{ENUM}.{name}"), name);
    let letters = symbol(symbol(SchemaBuilder::new(SchemaType::String).parameter(ENUM, ""), "B"), "A").build();
    let union = SchemaBuilder::new_struct()
        .name(ONE_OF)
        .field(format!("{ONE_OF}.field.0"), schema::OPTIONAL_STRING.clone())
        .field(format!("{ONE_OF}.field.1"), schema::OPTIONAL_BOOLEAN.clone())
        .build();
    let chosen = Struct::from_values(union.clone(), vec![Value::Null, true.into()]).unwrap();
    for (schema, value, text, json) in [
        (
            schema::BYTES.clone(),
            Value::Bytes(Bytes::from_static(&[1, 2])),
            r#"{"type":"string","connect.type":"bytes"}"#,
            r#""AQI=""#,
        ),
        (
            map(&schema::STRING, &schema::INT64),
            vec![(Value::text("a"), Value::Int64(1))].into(),
            concat!(
                r#"{"type":"object","connect.type":"map","additionalProperties":{"type":"integer","#,
                r#""connect.type":"int64"}}"#
            ),
            r#"{"a":1}"#,
        ),
        (
            map(&schema::INT32, &schema::STRING),
            vec![(Value::Int32(1), Value::text("x"))].into(),
            concat!(
                r#"{"type":"array","connect.type":"map","items":{"type":"object","#,
                r#""properties":{"value":{"type":"string","connect.index":1},"key":{"type":"integer","#,
                r#""connect.index":0,"connect.type":"int32"}}}}"#
            ),
            r#"[{"key":1,"value":"x"}]"#,
        ),
        (
            SchemaBuilder::array(schema::OPTIONAL_BOOLEAN.clone()).build(),
            vec![true.into(), Value::Null].into(),
            r#"{"type":"array","items":{"oneOf":[{"type":"null"},{"type":"boolean"}]}}"#,
            "[true,null]",
        ),
        (
            logical::date().optional().build(),
            Value::Date(1),
            concat!(
                r#"{"oneOf":[{"type":"null"},{"type":"integer","#,
                r#""title":"org.apache.kafka.connect.data.Date","connect.type":"int32","#,
                r#""connect.version":1}]}"#
            ),
            "1",
        ),
        (letters, Value::text("B"), r#"{"enum":["A","B"]}"#, r#""B""#),
        (
            union,
            chosen.into(),
            r#"{"oneOf":[{"type":"string","connect.index":0},{"connect.index":1,"type":"boolean"}]}"#,
            "true",
        ),
    ] {
        assert_round_trip(Some(&schema), &value, text, json);
    }
    let schemaless_map = vec![(Value::text("a"), Value::from(vec![Value::Int64(1), Value::Null]))];
    assert_round_trip(None, &schemaless_map.into(), "{}", r#"{"a":[1,null]}"#);
}

#[test]
fn external_schemas_are_read() {
    const IN_UNION: &str = "Struct{io.confluent.connect.json.OneOf.field.1=";
    let in_union = |value: &str| format!("{IN_UNION}{value}}}");
    let by_const = r#"{"oneOf":[{"properties":{"kind":{"const":"a"},"x":{"type":"integer"}}},
        {"properties":{"kind":{"const":"b"},"x":{"type":"integer"}}}]}"#;
    let by_fields = r#"{"oneOf":[{"type":"object","properties":{"in":{"properties":{"a":{"type":["string","null"]}}}}},
        {"type":"object","properties":{"in":{"properties":{"b":{"type":["string","null"]}}}}}]}"#;
    let common = r#"{"type":"object","properties":{"id":{"type":"integer"}},
        "oneOf":[{"required":["id"]},{"properties":{"more":{"type":"string"}}}]}"#;
    let by_reference = r##"{"properties":{"to":{"$ref":"#/definitions/place"},"from":{"$ref":"#/definitions/place"}},
        "definitions":{"place":{"properties":{"city":{"type":"string"}}}}}"##;
    // NJsonSchema represents class inheritance this way.
    let boss = r##"{"allOf":[{"$ref":"#/definitions/Person"},
            {"type":"object","properties":{"boss":{"$ref":"#/definitions/Person"}}}],
        "definitions":{"Person":{"type":"object","properties":{"name":{"type":"string"}}}}}"##;
    for (schema, json, expected) in [
        (r#"{"type":"integer"}"#, "5.0", "5".to_owned()),
        (r#"{"type":"integer"}"#, "1.5E18", "1500000000000000000".to_owned()),
        (r#"{"type":"integer"}"#, "-9223372036854775807.0", "-9223372036854775807".to_owned()),
        (r#"{"const":5}"#, "5", "5".to_owned()),
        (r#"{"type":["null","string"]}"#, "null", "null".to_owned()),
        (r#"{"anyOf":[{"type":"number"},{"type":"null"}]}"#, "1", "1.0".to_owned()),
        (r#"{"properties":{"a":{"type":"integer","default":3}}}"#, "{}", "Struct{a=3}".to_owned()),
        (
            r#"{"properties":{"b":{"type":"integer","connect.index":1},"a":{"type":"integer","connect.index":0}}}"#,
            r#"{"b":1,"a":2,"c":3}"#,
            "Struct{a=2,b=1}".to_owned(),
        ),
        (
            r#"{"allOf":[{"properties":{"a":{"type":"integer"}}},{"properties":{"b":{"type":"boolean"}}}]}"#,
            r#"{"a":1,"b":true}"#,
            "Struct{a=1,b=true}".to_owned(),
        ),
        (
            by_reference,
            r#"{"to":{"city":"Bern"},"from":{"city":"Chur"}}"#,
            "Struct{to=Struct{city=Bern},from=Struct{city=Chur}}".to_owned(),
        ),
        (r#"{"type":"object","additionalProperties":{"type":"integer"}}"#, r#"{"x":1}"#, "{x=1}".to_owned()),
        (r#"{"type":"object"}"#, r#"{"x":[1,{"y":null}]}"#, "{x=[1, {y=null}]}".to_owned()),
        (r#"{"items":[{"type":"string"},{"type":"integer"}]}"#, r#"["a",1]"#, "[a, 1]".to_owned()),
        (r#"{"type":["string","integer"]}"#, "7", in_union("7")),
        (by_const, r#"{"kind":"b","x":1}"#, in_union("Struct{kind=b,x=1}")),
        (by_fields, r#"{"in":{"b":"x"}}"#, in_union("Struct{in=Struct{b=x}}")),
        (boss, r#"{"name":"Ada","boss":{"name":"Bo"}}"#, "Struct{boss=Struct{name=Bo},name=Ada}".to_owned()),
        (
            r#"{"type":"object","patternProperties":{"^[0-9]+$":{"type":"string"}},"additionalProperties":false}"#,
            r#"{"7":"x"}"#,
            "{7=x}".to_owned(),
        ),
        (r#"{"properties":{"a":{"type":"null"}}}"#, r#"{"a":null}"#, "Struct{}".to_owned()),
        (r#"{"anyOf":[{"type":"integer"},{"enum":[null]}]}"#, "7", "7".to_owned()),
        (common, r#"{"id":1}"#, "Struct{id=1}".to_owned()),
        (common, r#"{"id":1,"more":"x"}"#, "Struct{id=1,more=x}".to_owned()),
    ] {
        let read = read(schema, json, &Options::default()).unwrap_or_else(|error| panic!("{schema}: {error}"));
        assert_eq!(read.value.to_string(), expected, "{schema}");
    }
}

#[test]
fn read_errors_give_the_cause_but_not_the_value() {
    for (schema, json, expected) in [
        (r#"{"properties":{"a":{"type":"string"}}}"#, "{}", "use.optional.for.nonrequired"),
        (r#"{"type":"integer","connect.type":"int8"}"#, "300", "INT8"),
        (r#"{"type":"integer"}"#, "\"secret\"", "type string"),
        (r#"{"type":"integer"}"#, "9007199254740995.5", "INT64"),
        (r#"{"type":"integer"}"#, "1e19", "INT64"),
        (r#"{"oneOf":[{"type":"integer"},{"type":"boolean"}]}"#, "\"secret\"", "oneOf"),
        (r#"{"type":"text"}"#, "1", "'text'"),
        (r#"{"type":"string","title":"org.apache.kafka.connect.data.Date"}"#, "1", "Date"),
        (r##"{"$ref":"#/definitions/x"}"##, "1", "#/definitions/x"),
        (r#"{"type":"object"}"#, r#"{"a":[18446744073709551617]}"#, "too large for INT64"),
        ("{}", "1e999", "too large for FLOAT64"),
        (r#"{"type":"number","connect.type":"float32"}"#, "1e39", "FLOAT32"),
        (r#"{"type":"number"}"#, "1e999", "FLOAT64"),
    ] {
        let error = read(schema, json, &Options::default()).unwrap_err();
        assert!(error.message().contains(expected) && !error.message().contains("secret"), "{error}");
    }
}

#[test]
fn settings_change_schemas_and_data() {
    let with_default = SchemaBuilder::new(SchemaType::String).optional().default_value("x").build();
    let schema = SchemaBuilder::new_struct().field("a", logical::decimal(2).build()).field("b", with_default).build();
    let value: Value = Struct::new(schema.clone()).with("a", Decimal::new(150, 2)).unwrap().into();
    let write = |settings: &[(&str, &str)]| {
        let registry = FakeRegistry::start();
        let record = converter(&registry, settings).from_connect_data("t", &[], Some(&schema), &value).unwrap();
        (registry.schema(1).unwrap(), json_of(record))
    };
    let (text, json) = write(&[("ignore.default.for.nullables", "false")]);
    assert!(!text.contains("additionalProperties") && !text.contains("required"), "{text}");
    assert_eq!(json, r#"{"a":"AJY=","b":"x"}"#);
    let settings = [
        ("object.additional.properties", "false"),
        ("use.optional.for.nonrequired", "true"),
        ("decimal.format", "numeric"),
        ("ignore.default.for.nullables", "true"),
    ];
    let (text, json) = write(&settings);
    assert!(
        text.starts_with(r#"{"type":"object","additionalProperties":false,"required":["a"],"properties""#),
        "{text}"
    );
    assert_eq!(json, r#"{"a":1.50,"b":null}"#);

    let lenient = Options { optional_for_nonrequired: true, generalized_sum_types: true, ..Options::default() };
    let text = concat!(
        r#"{"properties":{"a":{"type":"string"},"b":{"type":["string","integer"]},"#,
        r#""c":{"enum":["X"]}},"required":["c"]}"#
    );
    let read = read(text, r#"{"b":1,"c":"X"}"#, &lenient).unwrap();
    assert_eq!(read.value.to_string(), "Struct{b=Struct{connect_union_field_1=1},c=X}");
    let parameters = |name: &str| read.schema.as_ref().unwrap().field(name).unwrap().1.schema.parameters().clone();
    assert_eq!(parameters("b")["org.apache.kafka.connect.data.Union"], "connect_union_0");
    assert_eq!(parameters("c")["org.apache.kafka.connect.data.Enum.X"], "0");

    let mut indented = props([("schema.registry.url", "http://a"), ("json.indent.output", "true")]);
    let error = JsonSchemaConverter::default().configure(&indented, false).unwrap_err();
    assert!(error.message().starts_with("json.indent.output"), "{error}");
    indented.insert("json.indent.output".to_owned(), "false".to_owned());
    assert!(JsonSchemaConverter::default().configure(&indented, false).is_ok());
}

#[test]
fn singleton_unions_and_enum_names_follow_settings() {
    let text = r#"{"oneOf":[{"enum":["X"],"title":"Letter"}]}"#;
    let general = Options { generalized_sum_types: true, ..Options::default() };
    for (options, parameter, name) in [(Options::default(), ENUM, ""), (general, GENERAL_ENUM, "Letter")] {
        let schema = read(text, r#""X""#, &options).unwrap().schema.unwrap();
        assert_eq!((schema.name(), schema.parameters()[parameter].as_str()), (Some("Letter"), name));
    }
    let no_flattening = Options { flatten_singleton_unions: false, ..Options::default() };
    let read = read(text, r#""X""#, &no_flattening).unwrap();
    assert_eq!(read.value.to_string(), "Struct{io.confluent.connect.json.OneOf.field.0=X}");
}

#[test]
fn schema_is_fetched_once_and_references_resolve() {
    let registry = FakeRegistry::start();
    let mut converter_under_test = converter(&registry, &[]);
    let schema = SchemaBuilder::new_struct().name("R").field("a", schema::INT32.clone()).build();
    for number in 0..3 {
        let value = Struct::new(schema.clone()).with("a", number).unwrap().into();
        let bytes = converter_under_test.from_connect_data("t", &[], Some(&schema), &value).unwrap();
        let back = converter_under_test.to_connect_data("t", &[], bytes.as_ref()).unwrap();
        assert_eq!((back.value.to_string(), back.schema.unwrap().version()), (value.to_string(), Some(1)));
    }
    let expected = [
        "POST /subjects/t-value/versions",
        "GET /schemas/ids/1?subject=t-value",
        "POST /subjects/t-value?deleted=true",
    ];
    assert_eq!(registry.requests(), expected);
    assert_eq!(converter_under_test.from_connect_data("t", &[], None, &Value::Null).unwrap(), None);

    add(&registry, "place", r#"{"title":"Place","properties":{"city":{"type":"string"}}}"#);
    let reference = Object::new().with("name", "place.json").with("subject", "place").with("version", 1);
    let references = Object::new().with("schemaType", "JSON").with("references", vec![Json::Object(reference)]);
    let id = registry.add("t-value", r#"{"properties":{"to":{"$ref":"place.json"}}}"#, references);
    let read = converter_under_test.to_connect_data("t", &[], Some(&record(id, r#"{"to":{"city":"Bern"}}"#))).unwrap();
    assert_eq!(read.value.to_string(), "Struct{to=Struct{city=Bern}}");
}

#[test]
fn null_is_serialized_if_schema_is_optional_or_has_a_default() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let with_default = SchemaBuilder::new(SchemaType::String).default_value("x").build();
    let (optional, required) = (schema::OPTIONAL_STRING.clone(), schema::STRING.clone());
    for (schema, expected) in [(optional, Some("null")), (with_default, Some(r#""x""#)), (required, None)] {
        let written = converter.from_connect_data("t", &[], Some(&schema), &Value::Null).unwrap();
        assert_eq!(written.map(|record| json_of(Some(record))).as_deref(), expected);
    }
}

#[test]
fn selected_schema_accepts_compatible_records() {
    let registry = FakeRegistry::start();
    let schema = SchemaBuilder::new_struct()
        .field("a", schema::INT32.clone())
        .field("b", schema::OPTIONAL_STRING.clone())
        .build();
    let write = |text: &str, strict: &str, b: Option<&str>| {
        add(&registry, "t-value", text);
        let settings = [
            ("auto.register.schemas", "false"),
            ("use.latest.version", "true"),
            ("latest.compatibility.strict", strict),
        ];
        let value = Struct::from_values(schema.clone(), vec![Value::Int32(1), b.into()]).unwrap().into();
        converter(&registry, &settings).from_connect_data("t", &[], Some(&schema), &value).map(json_of)
    };
    let plain = r#"{"type":"object","properties":{"a":{"type":"number"},"b":{"type":"string"}}}"#;
    assert_eq!(write(plain, "true", None).unwrap(), r#"{"a":1}"#, "a null in a non-nullable property is omitted");
    assert_eq!(write(plain, "true", Some("x")).unwrap(), r#"{"a":1,"b":"x"}"#);
    for (text, expected) in [
        (r#"{"properties":{"b":{"type":"string"}},"required":["b"]}"#, "field 'b': it is optional"),
        (r#"{"properties":{"a":{"type":"string"}}}"#, "field 'a': INT32 cannot be written as STRING"),
        (r#"{"properties":{"a":{"type":"integer"}},"additionalProperties":false}"#, "field 'b'"),
        (r#"{"properties":{"c":{"type":"integer"}},"required":["c"]}"#, "field 'c'"),
    ] {
        let error = write(text, "true", Some("x")).unwrap_err();
        assert!(error.message().contains(expected) && error.message().contains("strict=false"), "{error}");
    }
    let short = r#"{"properties":{"b":{"type":"string","maxLength":1}},"required":["b"]}"#;
    assert_eq!(write(short, "false", Some("x")).unwrap(), r#"{"a":1,"b":"x"}"#);
    for b in [None, Some("xy")] {
        let error = write(short, "false", b).unwrap_err();
        assert!(error.message().contains("'b'") && !error.message().contains("xy"), "{error}");
    }
}

#[test]
fn records_are_read_with_latest_version_and_validated_if_configured() {
    let registry = FakeRegistry::start();
    let old = add(&registry, "t-value", r#"{"properties":{"a":{"type":"integer","maximum":5}}}"#);
    let new = r#"{"properties":{"a":{"type":"number"},"b":{"type":"string","default":"new"}}}"#;
    add(&registry, "t-value", new);
    let record = record(old, r#"{"a":7}"#);
    let mut latest = converter(&registry, &[("use.latest.version", "true")]);
    let read = latest.to_connect_data("t", &[], Some(&record)).unwrap();
    assert_eq!((read.value.to_string(), read.schema.unwrap().version()), ("Struct{a=7.0,b=new}".to_owned(), Some(2)));
    let mut validating = converter(&registry, &[("json.fail.invalid.schema", "true")]);
    let error = validating.to_connect_data("t", &[], Some(&record)).unwrap_err();
    assert!(error.message().contains("field 'a': the value violates maximum"), "{error}");
}

/// A record must not be able to overflow the stack, which would abort the process.
#[test]
fn deepest_schemas_and_records_fit_in_task_runner_stack() {
    const STACK_BYTES: usize = 2 * 1024 * 1024;
    let nested = |depth: usize, open: &str, inner: &str, close: &str| {
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let check = move || {
        let (depth, options) = (to_connect::MAX_DEPTH - 1, Options::default());
        let text = nested(depth, r#"{"properties":{"a":"#, r#"{"type":"integer"}"#, "}}");
        let json = nested(depth, r#"{"a":"#, "1", "}");
        let read = read(&text, &json, &options).unwrap();
        assert!(from_connect::schema_text(read.schema.as_ref(), &options).is_ok());
        let mut out = Vec::new();
        let encoder = compile_encoder(read.schema.as_ref(), None, &options, false).unwrap();
        encoder.write(&mut out, &read.value, 0).map_err(ConnectError::from).unwrap();
        assert_eq!(out, json.as_bytes());

        let endless = r##"{"properties":{"a":{"allOf":[{"$ref":"#"}]}}}"##;
        let validator = Validator::new(&Documents::new(endless.to_owned(), Vec::new()).unwrap()).unwrap();
        let deep = Bytes::from(nested(connect_json::MAX_DEPTH, r#"{"a":"#, "1", "}"));
        assert!(validator.check(&Json::read(&deep).unwrap().unwrap()).is_ok());
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(check).unwrap().join().unwrap();
}

/// Generates a random schema.
fn random_schema(rng: &mut fastrand::Rng, depth: usize) -> SchemaRef {
    use SchemaType::{Boolean, Bytes, Float32, Float64, Int8, Int16, Int32, Int64, String};
    let plain = [Int8, Int16, Int32, Int64, Float32, Float64, Boolean, String, Bytes];
    let mut builder = match rng.usize(..if depth == 0 { 13 } else { 17 }) {
        0 => logical::decimal(rng.i32(0..5)),
        1 => logical::date(),
        2 => logical::time(),
        3 => logical::timestamp(),
        index @ 4..13 => SchemaBuilder::new(plain[index - 4].clone()),
        13 => SchemaBuilder::array(random_schema(rng, depth - 1)),
        14 => SchemaBuilder::map(schema::STRING.clone(), random_schema(rng, depth - 1)),
        15 => SchemaBuilder::map(schema::INT64.clone(), random_schema(rng, depth - 1)),
        _ => {
            let fields = rng.usize(1..20);
            let named = SchemaBuilder::new_struct().name(format!("com.x.R{}", rng.u64(..)));
            (0..fields).fold(named, |builder, field| builder.field(format!("f{field}"), random_schema(rng, depth - 1)))
        }
    };
    if rng.bool() {
        builder = builder.doc("what it is").parameter("some", "thing");
    }
    if rng.bool() {
        builder = builder.optional();
    }
    builder.build()
}

#[test]
fn random_values_round_trip_and_pass_validation() {
    for seed in 0..400 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let options = Options {
            additional_properties: rng.bool(),
            optional_for_nonrequired: rng.bool(),
            numeric_decimals: rng.bool(),
            ..Options::default()
        };
        let schema = random_schema(&mut rng, 3);
        let value = random_value(&mut rng, &schema);
        let text = from_connect::schema_text(Some(&schema), &options).unwrap();
        let documents = Documents::new(text.clone(), Vec::new()).unwrap();
        let mapped =
            to_connect::mapped_type(&documents, &options).unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
        assert_eq!(mapped.schema.as_ref(), Some(&schema), "{seed}: {text}");
        let validator = Validator::new(&documents).unwrap();
        // The generated schema must also work when it is treated as externally registered.
        for other in [None, Some(&mapped)] {
            let encoder = compile_encoder(Some(&schema), other, &options, true)
                .unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
            let mut out = Vec::new();
            encoder.write(&mut out, &value, 0).map_err(ConnectError::from).unwrap();
            let json = Json::read(&out.into()).unwrap().unwrap();
            validator.check(&json).unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
            assert_eq!(mapped.read(&json).unwrap(), value, "{seed}: {text}");
        }
    }
}
