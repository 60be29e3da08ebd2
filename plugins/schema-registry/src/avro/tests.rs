//! Tests for the Avro converter, using records captured from Confluent's converter, externally registered schemas and
//! corrupt input.

use connect_api::schema::{self, logical};
use connect_api::testing::props;
use connect_api::{Bytes, Converter, Decimal, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use connect_converters::json::JsonConverter;
use connect_json::{Json, Object};

use super::compile::Mode;
use super::input::Input;
use super::options::Options;
use super::output::put_long;
use super::schema::Parser;
use super::{AvroConverter, compile, from_connect, to_connect};
use crate::random_value::random_value;
use crate::registry::fake::FakeRegistry;

mod large;
mod recursion;
mod resolution;
mod selected_schema;
mod stored;

fn converter(registry: &FakeRegistry, settings: &[(&str, &str)]) -> AvroConverter {
    let mut converter = AvroConverter::default();
    let url = registry.url();
    let mut props = props([("schema.registry.url", &url)]);
    props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    converter.configure(&props, false).unwrap();
    converter
}

/// Returns a record schema with these comma-separated fields.
fn record_schema(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

/// Returns a record schema `R` with a single field `v`.
fn wrapped(avro: &str) -> String {
    record_schema("R", &format!(r#"{{"name":"v","type":{avro}}}"#))
}

/// Encodes a value, given as JSON text, as Avro.
fn encoded(schema: &str, json: &str) -> Vec<u8> {
    let (document, mut out) = (Parser::default().parse(schema).unwrap(), Vec::new());
    super::json_text::encode(&mut out, &document, &document.root, json).unwrap();
    out
}

/// Registers `schemas` in order, then reads a record that was written with the first schema. `use.latest.version` is
/// enabled, so the last schema is the reader schema.
fn read_latest(schemas: &[&str], body: &[u8]) -> connect_api::Result<SchemaAndValue> {
    let registry = FakeRegistry::start();
    for schema in schemas {
        registry.add("t-value", schema, Object::new());
    }
    // The magic byte and schema id 1 precede the body.
    let bytes = Bytes::from([&[0, 0, 0, 0, 1], body].concat());
    converter(&registry, &[("use.latest.version", "true")]).to_connect_data("t", &[], Some(&bytes))
}

/// Writes a value with the given Avro schema and returns the bytes after the schema id.
fn write_with_schema(avro: &str, schema: &SchemaRef, value: &Value, mode: Mode) -> connect_api::Result<Vec<u8>> {
    let mut out = Vec::new();
    compile::compile_encoder(Some(schema), &Parser::default().parse(avro)?, &Options::default(), mode)?
        .encoder
        .encode_record(&mut out, value)?;
    Ok(out)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: connect_api::Result<T>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.message().contains(expected), "{error}");
    assert_eq!(error.kind(), connect_api::ErrorKind::Data, "{error}");
}

/// Parses a schema-and-payload envelope like Kafka's JsonConverter.
fn parse_envelope(json: &Json, replaces_null: bool) -> connect_api::Result<SchemaAndValue> {
    let mut converter = JsonConverter::default();
    converter.configure(&props([("replace.null.with.default", replaces_null.to_string().as_str())]), false)?;
    converter.to_connect_data("t", &[], Some(&json.to_bytes().unwrap()))
}

fn hexadecimal(bytes: &Bytes) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read_json(text: &str) -> Json {
    Json::read(&Bytes::copy_from_slice(text.as_bytes())).unwrap().unwrap()
}

/// Checks one test vector: a record, with the schema and bytes that Confluent's converter produced for it.
fn check_vector(vector: &Object) {
    let name = vector.get("name").and_then(Json::as_str).unwrap();
    let mut settings: Vec<(&str, &str)> =
        vector.get("options").and_then(Json::as_object).map_or_else(Vec::new, |options| {
            options.iter().map(|(name, value)| (&**name, value.as_str().unwrap())).collect()
        });
    // By default, this null stays null. Confluent's converter replaces it with the field's default.
    if name == "all nulls" {
        settings.push(("ignore.default.for.nullables", "false"));
    }
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &settings);
    // In this recording, the JSON converter replaced the null before the Avro converter saw it.
    let written = parse_envelope(vector.get("record").unwrap(), name == "ignore default")
        .and_then(|record| converter.from_connect_data("t", &[], record.schema.as_deref(), &record.value));
    if vector.get("error").is_some() {
        assert!(written.is_err(), "{name}: {written:?}");
        return;
    }
    let written = written.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(written.as_ref().map(hexadecimal).as_deref(), vector.get("bytes").and_then(Json::as_str), "{name}");
    let Some(avro) = vector.get("avro") else { return };
    let registered = registry.schema(1).unwrap();
    assert!(read_json(&registered) == *avro, "{name}: registered {registered}");
    let back = converter.to_connect_data("t", &[], written.as_ref()).unwrap();
    assert_eq!(back, parse_envelope(vector.get("back").unwrap(), false).unwrap(), "{name}");
}

#[test]
fn schemas_and_bytes_match_confluent_converter() {
    let vectors: Vec<&str> = include_str!("../../vectors/avro.jsonl").lines().collect();
    assert_eq!(vectors.len(), 62);
    for line in vectors {
        check_vector(read_json(line).as_object().unwrap());
    }
}

#[test]
fn schema_is_fetched_once() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let schema = SchemaBuilder::new_struct().name("R").field("a", schema::INT32.clone()).build();
    for number in 0..3 {
        let value = Struct::new(schema.clone()).with("a", number).unwrap().into();
        let bytes = converter.from_connect_data("t", &[], Some(&schema), &value).unwrap();
        assert_eq!(converter.to_connect_data("t", &[], bytes.as_ref()).unwrap().value.to_string(), value.to_string());
    }
    let expected = [
        "POST /subjects/t-value/versions",
        "GET /schemas/ids/1?subject=t-value",
        "POST /subjects/t-value?deleted=true",
    ];
    assert_eq!(registry.requests(), expected);
    let unknown = Bytes::from_static(&[0, 0, 0, 0, 9]);
    for _ in 0..3 {
        let error = converter.to_connect_data("t", &[], Some(&unknown)).unwrap_err();
        assert!(error.message().contains("40403"), "{error}");
    }
    assert_eq!(registry.requests().len(), expected.len() + 3, "each rejected record has its own request");
}

#[test]
fn header_can_identify_schema_by_guid() {
    let registry = FakeRegistry::start();
    let text = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}"#;
    registry.add("t-value", text, Object::new().with("guid", "00010203-0405-0607-0809-0a0b0c0d0e0f"));
    let mut converter = converter(&registry, &[("use.latest.version", "true")]);
    let mut guid = vec![1_u8];
    guid.extend(0..16);
    let header = ("__value_schema_id".into(), Some(guid.into()));
    let read = converter.to_connect_data("t", &[header], Some(&Bytes::from_static(&[14]))).unwrap();
    assert_eq!(read.value.to_string(), "Struct{a=7}");
}

#[test]
fn schemaless_data_round_trips() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let list = vec![Value::text("a"), Value::Null, Value::Int32(7), Value::Float64(0.5)];
    let map = vec![(Value::text("list"), list.into()), (Value::Boolean(true), Value::Int64(-1))];
    for value in [Value::Int32(1), Value::Bytes(Bytes::from_static(b"x")), map.into()] {
        let bytes = converter.from_connect_data("t", &[], None, &value).unwrap();
        let back = converter.to_connect_data("t", &[], bytes.as_ref()).unwrap();
        assert_eq!(back, SchemaAndValue { schema: None, value });
    }
    let struct_schema = SchemaBuilder::new_struct().build();
    let error = converter.from_connect_data("t", &[], None, &Struct::new(struct_schema).into()).unwrap_err();
    assert!(error.message().contains("needs a schema"), "{error}");
}

#[test]
fn time_accepts_end_of_day() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let mut write = |millis| converter.from_connect_data("t", &[], Some(&logical::TIME_SCHEMA), &Value::Time(millis));
    let midnight = write(86_400_000).unwrap();
    assert!(write(86_400_001).is_err());
    assert_eq!(converter.to_connect_data("t", &[], midnight.as_ref()).unwrap().value, Value::Time(86_400_000));
}

#[test]
fn external_schema_round_trips() {
    let registry = FakeRegistry::start();
    registry.add("kind", r#"{"type":"enum","name":"Kind","namespace":"com.x","symbols":["B","A"]}"#, Object::new());
    let reference = Object::new().with("name", "com.x.Kind").with("subject", "kind").with("version", 1);
    let text = r#"{"type":"record","name":"R","namespace":"com.x","doc":"all","fields":[
        {"name":"one","type":["null","int","string",{"type":"fixed","name":"F","size":2}],"default":null},
        {"name":"kind","type":"Kind","doc":"which"},
        {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}},
        {"name":"price","type":{"type":"fixed","name":"Price","size":4,
            "logicalType":"decimal","precision":9,"scale":2}},
        {"name":"java","type":{"type":"string","avro.java.string":"String"},"default":"x"}]}"#;
    let references = Object::new().with("references", vec![Json::Object(reference)]);
    let id = registry.add("t-value", text, references);
    let mut bytes = vec![0, 0, 0, 0, id as u8];
    // A one-letter string, the first symbol, 1 µs, -0.05 and an empty string.
    bytes.extend_from_slice(&[4, 2, b'x', 0, 2, 0xff, 0xff, 0xff, 0xfb, 0]);
    let bytes = Bytes::from(bytes);

    let latest_settings = [("auto.register.schemas", "false"), ("use.latest.version", "true")];
    let mut converter = converter(&registry, &latest_settings);
    let read = converter.to_connect_data("t", &[], Some(&bytes)).unwrap();
    let Value::Struct(data) = &read.value else { panic!("{read:?}") };
    let Some(Value::Struct(one)) = data.get("one") else { panic!("{data}") };
    assert_eq!(
        (one.schema().name(), one.get("string")),
        (Some("io.confluent.connect.avro.Union"), Some(&Value::text("x")))
    );
    assert_eq!((data.get("kind"), data.get("at")), (Some(&Value::text("B")), Some(&Value::Int64(1))));
    assert_eq!(data.get("price"), Some(&Decimal::new(-5, 2).into()));
    let parameter = |field: &str, name: &str| {
        data.schema().field(field).and_then(|(_, field)| field.schema.parameters().get(name)).map(String::as_str)
    };
    assert_eq!(parameter("kind", "io.confluent.connect.avro.Enum.A"), Some("A"));
    assert_eq!(parameter("java", "avro.java.string"), Some("String"));
    let docs = data.schema().parameters();
    assert_eq!(docs["io.confluent.connect.avro.field.doc.kind"], "which");

    let again = converter.from_connect_data("t", &[], read.schema.as_deref(), &read.value).unwrap().unwrap();
    assert_eq!(again, bytes);
}

#[test]
fn latest_version_accepts_compatible_records() {
    let registry = FakeRegistry::start();
    let record = |fields: &str| format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#);
    let settings = [("auto.register.schemas", "false"), ("use.latest.version", "true")];
    let schema = SchemaBuilder::new_struct()
        .name("R")
        .field("a", schema::INT32.clone())
        .field("b", schema::OPTIONAL_STRING.clone())
        .build();
    let value: Value = Struct::new(schema.clone()).with("a", 1).unwrap().with("b", "x").unwrap().into();
    let write = |text: &str, settings: &[(&str, &str)]| {
        registry.add("t-value", text, Object::new());
        let mut converter = converter(&registry, settings);
        converter.from_connect_data("t", &[], Some(&schema), &value).map(|bytes| bytes.unwrap().slice(5..))
    };
    let wider = record(r#"{"name":"new","type":["null","int"],"default":null},{"name":"a","type":"long"}"#);
    assert_eq!(
        write(&wider, &settings).unwrap(),
        Bytes::from_static(&[0, 2]),
        "fields follow the order of the Avro schema, and unknown fields are skipped"
    );

    let needs_more = record(r#"{"name":"c","type":"int"}"#);
    assert!(write(&needs_more, &settings).unwrap_err().message().contains("'c'"));
    let needs_text = record(r#"{"name":"b","type":"string"}"#);
    let error = write(&needs_text, &settings).unwrap_err();
    assert!(error.message().contains("value is optional") && error.message().contains("strict=false"), "{error}");
    let lenient = [settings[0], settings[1], ("latest.compatibility.strict", "false")];
    assert_eq!(write(&needs_text, &lenient).unwrap(), Bytes::from_static(&[2, b'x']));

    registry.add(
        "t-value",
        &record(r#"{"name":"a","type":"double"},{"name":"d","type":"int","default":4}"#),
        Object::new(),
    );
    let mut reader = converter(&registry, &settings);
    let read = reader.to_connect_data("t", &[], Some(&Bytes::from_static(&[0, 0, 0, 0, 1, 0, 2]))).unwrap();
    assert_eq!(read.value.to_string(), "Struct{a=1.0,d=4}");
}

#[test]
fn timestamp_uses_unit_of_selected_schema() {
    for (unit, number) in [("millis", 2), ("micros", 2000), ("nanos", 2_000_000)] {
        let text = format!(r#"{{"type":"long","logicalType":"timestamp-{unit}"}}"#);
        let avro = Parser::default().parse(&text).unwrap();
        let encoder =
            compile::compile_encoder(Some(&logical::TIMESTAMP_SCHEMA), &avro, &Options::default(), Mode::Strict)
                .unwrap()
                .encoder;
        let (mut written, mut expected) = (Vec::new(), Vec::new());
        encoder.encode_record(&mut written, &Value::Timestamp(2)).unwrap();
        put_long(&mut expected, number);
        assert_eq!(written, expected, "{unit}");
        let max_result = encoder.encode_record(&mut written, &Value::Timestamp(i64::MAX));
        assert_eq!(max_result.is_ok(), unit == "millis", "{unit}");
    }
}

#[test]
fn reading_with_latest_version_applies_defaults_and_keeps_nulls() {
    let registry = FakeRegistry::start();
    let record = |fields: &str| {
        let kept = r#"{"name":"kept","type":["null",{"type":"string","connect.default":"x"}],"default":null}"#;
        registry.add(
            "t-value",
            &format!(r#"{{"type":"record","name":"R","fields":[{kept},{fields}]}}"#),
            Object::new(),
        );
    };
    record(r#"{"name":"gone","type":"int"}"#);
    record(
        r#"{"name":"first","type":["int","null"],"default":5},
           {"name":"part","type":{"type":"record","name":"P","fields":[{"name":"a","type":"long"}]},
            "default":{"a":1}}"#,
    );
    let mut converter = converter(&registry, &[("use.latest.version", "true")]);
    let old = Bytes::from_static(&[0, 0, 0, 0, 1, 0, 14]);
    let read = converter.to_connect_data("t", &[], Some(&old)).unwrap();
    let Value::Struct(data) = &read.value else { panic!("{read:?}") };
    assert_eq!((data.get("kept"), data.get("first")), (Some(&Value::Null), Some(&Value::Int32(5))));
    assert_eq!(data.get("part").map(Value::to_string).as_deref(), Some("Struct{a=1}"));

    record(r#"{"name":"needed","type":"int"}"#);
    let error = self::converter(&registry, &[("use.latest.version", "true")]).to_connect_data("t", &[], Some(&old));
    let error = error.unwrap_err();
    assert!(error.message().contains("'needed'") && error.message().contains("use.latest.version=false"), "{error}");
}

#[test]
fn field_docs_become_schema_docs() {
    let text = r#"{"type":"record","name":"R","doc":"all","fields":[
        {"name":"a","type":["null","int"],"doc":"first","default":null},{"name":"b","type":"string","default":"x"},
        {"name":"c","type":{"type":"enum","name":"E","doc":"letters","symbols":["A"],"default":"A"},"doc":"last"}]}"#;
    let options = Options { field_docs: true, enhanced_schema_support: true, ..Options::default() };
    let read =
        |text: &str| to_connect::record_decoder(&Parser::default().parse(text).unwrap(), None, &options).unwrap();
    let schema = read(text).schema.unwrap();
    let docs: Vec<Option<&str>> = schema.fields().iter().map(|field| field.schema.doc()).collect();
    assert_eq!((schema.doc(), docs), (Some("all"), vec![Some("first"), None, Some("last")]));
    assert_eq!(schema.parameters().len(), 1, "{schema:?}");
    assert_eq!(schema.parameters()["connect.record.doc"], "all");
    assert!(schema.fields()[1].schema.parameters().is_empty());
    assert_eq!(schema.fields()[2].schema.parameters()["connect.enum.doc"], "letters");

    let generated = from_connect::schema_text(Some(&schema), &options).unwrap();
    for part in [r#""name":"R","doc":"all""#, r#""doc":"first","default":null"#, r#""doc":"letters","symbols":["A"]"#] {
        assert!(generated.contains(part), "{generated}");
    }
    assert_eq!(read(&generated).schema, Some(schema));
}

#[test]
fn enum_in_union_with_string_stays_an_enum() {
    let registry = FakeRegistry::start();
    let text = r#"{"type":"record","name":"R","fields":[
        {"name":"u","type":["int","null","string",{"type":"enum","name":"Colour","symbols":["RED","BLUE"]}]}]}"#;
    registry.add("t-value", text, Object::new());
    // The fourth union branch and the second symbol.
    let record = |id: u8| Bytes::from(vec![0, 0, 0, 0, id, 6, 2]);
    let enhanced = ("enhanced.avro.schema.support", "true");
    let latest = [enhanced, ("auto.register.schemas", "false"), ("use.latest.version", "true")];
    for (settings, id) in [(&latest[..], 1), (&latest[..1], 2)] {
        let mut converter = converter(&registry, settings);
        let read = converter.to_connect_data("t", &[], Some(&record(1))).unwrap();
        let again = converter.from_connect_data("t", &[], read.schema.as_deref(), &read.value).unwrap();
        assert_eq!(again, Some(record(id)), "{settings:?}");
    }
    assert!(registry.schema(2).unwrap().contains(r#""symbols":["RED","BLUE"]"#), "symbols keep their order");
}

#[test]
fn float_default_is_formatted_with_float_precision() {
    let float = SchemaBuilder::new(SchemaType::Float32).default_value(0.1_f32).build();
    let schema = SchemaBuilder::new_struct().field("a", float).build();
    let text = from_connect::schema_text(Some(&schema), &Options::default()).unwrap();
    assert!(text.contains(r#""type":{"type":"float","connect.default":0.1},"default":0.1}"#), "{text}");
}

#[test]
fn equal_maps_have_equal_bytes() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let mut bytes = |schema: Option<&SchemaRef>, entries: Vec<(Value, Value)>| {
        converter.from_connect_data("t", &[], schema.map(|schema| &**schema), &entries.into()).unwrap()
    };
    let string_keyed = SchemaBuilder::map(schema::STRING.clone(), schema::INT32.clone()).build();
    let int_keyed = SchemaBuilder::map(schema::INT64.clone(), schema::INT32.clone()).build();
    let (strings, numbers) = (["userid", "gender"].map(Value::text), [2, 1].map(Value::Int64));
    for (schema, [one, other]) in [(Some(&string_keyed), strings.clone()), (None, strings), (Some(&int_keyed), numbers)]
    {
        let (one, other) = ((one, Value::Int32(1)), (other, Value::Int32(2)));
        assert_eq!(bytes(schema, vec![one.clone(), other.clone()]), bytes(schema, vec![other, one]));
    }
}

#[test]
fn field_parameters_can_differ_from_type_parameters() {
    let named = |value: &str| {
        let named = SchemaBuilder::new_struct().name("N").parameter("p", value);
        named.field("x", schema::INT32.clone()).optional().build()
    };
    let schema = SchemaBuilder::new_struct().name("R").field("a", named("1")).field("b", named("2")).build();
    let text = from_connect::schema_text(Some(&schema), &Options::default()).unwrap();
    let decoder =
        to_connect::record_decoder(&Parser::default().parse(&text).unwrap(), None, &Options::default()).unwrap();
    assert_eq!(decoder.schema, Some(schema), "{text}");

    // An array element is not a field, so the parameters of its type are not repeated as field parameters.
    let list = SchemaBuilder::array(named("1")).build();
    let with_list = SchemaBuilder::new_struct().field("a", list).field("b", named("1")).build();
    let text = from_connect::schema_text(Some(&with_list), &Options::default()).unwrap();
    assert_eq!(text.matches("connect.parameters").count(), 1, "{text}");
}

#[test]
fn conflicting_type_names_are_numbered_or_rejected() {
    let text = |schema: SchemaBuilder| from_connect::schema_text(Some(&schema.build()), &Options::default());
    let map_with_keys = |keys: &SchemaRef| SchemaBuilder::map(keys.clone(), schema::STRING.clone()).build();
    let maps = SchemaBuilder::new_struct()
        .field("a", map_with_keys(&schema::INT32))
        .field("b", map_with_keys(&schema::INT64))
        .field("c", map_with_keys(&schema::INT32));
    let maps_json = text(maps).unwrap();
    assert!(maps_json.contains(r#""name":"MapEntry2""#) && maps_json.contains(r#""items":"MapEntry""#), "{maps_json}");
    assert!(Parser::default().parse(&maps_json).is_ok());
    let untyped = SchemaBuilder::new(SchemaType::Array(None)).build();
    let with_untyped = SchemaBuilder::new_struct().field("a", untyped).field("b", map_with_keys(&schema::INT32));
    assert!(text(with_untyped).unwrap().contains("MapEntry2"), "the schemaless record also defines MapEntry");
    let named = |field: &SchemaRef| SchemaBuilder::new_struct().name("N").field("x", field.clone()).build();
    let clash = SchemaBuilder::new_struct().field("a", named(&schema::INT32)).field("b", named(&schema::INT64));
    assert!(text(clash).unwrap_err().message().contains("named N"));

    let unnamed = |doc: &str| SchemaBuilder::new_struct().doc(doc).field("x", schema::INT32.clone()).build();
    let several = SchemaBuilder::new_struct().field("a", unnamed("a")).field("b", unnamed("b"));
    let several_json = text(several.field("c", unnamed("a"))).unwrap();
    assert!(several_json.contains(r#""name":"ConnectDefault3""#), "{several_json}");
    assert!(several_json.contains(r#"{"name":"c","type":"ConnectDefault2"}"#), "{several_json}");

    let record = |namespace: &str| format!(r#"{{"type":"record","name":"R","namespace":"{namespace}","fields":[]}}"#);
    let avro = Parser::default().parse(&format!("[{},{}]", record("a"), record("b"))).unwrap();
    let error = to_connect::record_decoder(&avro, None, &Options::default()).unwrap_err();
    assert!(error.message().contains("enhanced.avro.schema.support=true"), "{error}");
    assert!(
        to_connect::record_decoder(&avro, None, &Options { enhanced_schema_support: true, ..Options::default() })
            .is_ok()
    );
}

/// Generates a random schema.
fn random_schema(rng: &mut fastrand::Rng, depth: usize) -> SchemaRef {
    let plain = [
        SchemaType::Int8,
        SchemaType::Int16,
        SchemaType::Int32,
        SchemaType::Int64,
        SchemaType::Float32,
        SchemaType::Float64,
        SchemaType::Boolean,
        SchemaType::String,
        SchemaType::Bytes,
    ];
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
            let fields = rng.usize(..5);
            let named = SchemaBuilder::new_struct().name(format!("com.x.R{}", rng.u64(..)));
            (0..fields).fold(named, |builder, field| builder.field(format!("f{field}"), random_schema(rng, depth - 1)))
        }
    };
    if rng.bool() {
        builder = builder.optional();
    }
    builder.build()
}

#[test]
fn random_values_round_trip_and_corrupt_bytes_do_not_panic() {
    let options = Options::default();
    for seed in 0..400 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let schema = random_schema(&mut rng, 3);
        let value = random_value(&mut rng, &schema);
        if value.is_null() {
            continue;
        }
        let text = from_connect::schema_text(Some(&schema), &options).unwrap();
        let avro = Parser::default().parse(&text).unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
        let record_name = avro.root.name.clone().filter(|_| avro.root.keyword() == "record");
        assert_eq!(from_connect::record_name(Some(&schema), &options), record_name, "{seed}");
        let encoder = compile::compile_encoder(Some(&schema), &avro, &options, Mode::Strict)
            .unwrap_or_else(|error| panic!("{seed}: {error}"))
            .encoder;
        let mut bytes = Vec::new();
        encoder.encode_record(&mut bytes, &value).unwrap();
        let decoder = to_connect::record_decoder(&avro, None, &options).unwrap();
        assert_eq!(decoder.schema.as_ref(), Some(&schema), "{seed}");
        let read = |bytes: &[u8]| {
            decoder.root.decode_record(decoder.schema.as_ref(), &mut Input::new(Bytes::copy_from_slice(bytes)))
        };
        assert_eq!(read(&bytes).unwrap(), value, "{seed}");

        // Decoding corrupt input must finish quickly and must not panic.
        for _ in 0..20 {
            let mut broken = bytes[..rng.usize(..=bytes.len())].to_vec();
            if let Some(index) = broken.len().checked_sub(1).map(|last| rng.usize(..=last)) {
                broken[index] = rng.u8(..);
            }
            drop(read(&broken));
        }
    }
}

#[test]
fn huge_lengths_are_rejected_without_allocating() {
    let read = |text: &str, bytes: &[u8]| {
        let avro = Parser::default().parse(text).unwrap();
        let decoder = to_connect::record_decoder(&avro, None, &Options::default()).unwrap();
        decoder.decode(&mut Input::new(Bytes::copy_from_slice(bytes))).unwrap_err().message().to_owned()
    };
    let huge_length = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    let empty = r#"{"type":"array","items":{"type":"record","name":"E","fields":[]}}"#;
    assert!(read(empty, &huge_length).contains("zero-length"));
    // Each of these 1024 structs contains 510 others, and all of them are zero bytes long.
    let nested = (1..=8).fold(r#"{"type":"record","name":"R0","fields":[]}"#.to_owned(), |inner, at| {
        let again = at - 1;
        let fields = format!(r#"{{"name":"a","type":{inner}}},{{"name":"b","type":"R{again}"}}"#);
        format!(r#"{{"type":"record","name":"R{at}","fields":[{fields}]}}"#)
    });
    assert!(read(&format!(r#"{{"type":"array","items":{nested}}}"#), &[0x80, 0x10, 0]).contains("zero-length"));
    assert!(read(r#"{"type":"array","items":"int"}"#, &huge_length).contains("unexpected end of input"));
    assert!(read(r#""string""#, &huge_length).contains("unexpected end of input"));
    assert!(read(r#""string""#, &[1]).contains("negative"));
    assert!(read(r#""long""#, &[0xff; 11]).contains("varint is too long"));
}
