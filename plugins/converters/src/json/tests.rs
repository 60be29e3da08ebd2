use std::sync::Arc;

use connect_api::{ErrorKind, SchemaBuilder, SchemaType, Struct, schema};

use super::super::json_schema::MAX_SCHEMA_DEPTH;
use super::*;

fn converter(settings: &[(&str, &str)]) -> JsonConverter {
    let mut converter = JsonConverter::default();
    converter
        .configure(&settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(), false)
        .unwrap();
    converter
}

fn nested(depth: usize, open: &str, inner: &str, close: &str) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// A record must not be able to overflow the stack, which would abort the process.
#[test]
fn deepest_documents_fit_in_task_runner_stack() {
    const STACK_BYTES: usize = 2 * 1024 * 1024;
    let check = || {
        let depth = MAX_SCHEMA_DEPTH - 1;
        let mut converter = converter(&[]);
        let schema = nested(depth, r#"{"type":"array","items":"#, r#"{"type":"int8"}"#, "}");
        let arrays = format!("{{\"schema\":{schema},\"payload\":{}}}", nested(depth, "[", "1", "]"));
        let schema =
            nested(depth, r#"{"type":"struct","field":"f","fields":["#, r#"{"type":"int8","field":"f"}"#, "]}");
        let structs = format!("{{\"schema\":{schema},\"payload\":{}}}", nested(depth, "{\"f\":", "1", "}"));
        for envelope in [arrays, structs] {
            let read = converter.read(Some(&envelope.into())).unwrap();
            assert!(converter.write(read.schema.as_deref(), &read.value).unwrap().is_some());
        }
        let deeper = nested(depth + 1, r#"{"type":"array","items":"#, r#"{"type":"int8"}"#, "}");
        assert!(converter.read(Some(&format!("{{\"schema\":{deeper},\"payload\":[]}}").into())).is_err());
        // The envelope adds one level of nesting.
        let payload = nested(connect_json::MAX_DEPTH - 1, "[", "1", "]");
        let schemaless = format!("{{\"schema\":null,\"payload\":{payload}}}");
        let read = converter.read(Some(&schemaless.clone().into())).unwrap();
        assert_eq!(converter.write(None, &read.value).unwrap().unwrap(), schemaless);
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(check).unwrap().join().unwrap();
}

#[test]
fn equal_schemas_are_read_once_and_shared() {
    let mut converter = converter(&[(SCHEMAS_CACHE_SIZE_CONFIG, "1")]);
    let int_envelope = Bytes::from_static(br#"{"schema":{"type":"int32"},"payload":1}"#);
    let string_envelope = Bytes::from_static(br#"{"schema":{"type":"string"},"payload":"x"}"#);
    let first = converter.read(Some(&int_envelope)).unwrap().schema.unwrap();
    assert!(SchemaRef::ptr_eq(&first, &converter.read(Some(&int_envelope)).unwrap().schema.unwrap()));
    converter.read(Some(&string_envelope)).unwrap();
    assert!(!SchemaRef::ptr_eq(&first, &converter.read(Some(&int_envelope)).unwrap().schema.unwrap()));
}

#[test]
fn envelope_with_cached_prefix_is_fully_validated() {
    let mut converter = converter(&[(STRICT_CONFIG, "false")]);
    let mut read = |text: &str| converter.read(Some(&text.to_owned().into())).map(|data| data.value);
    for _ in 0..2 {
        for (payload, value) in [("1}", 1i32), (" 2 } 3", 2), ("3,\"payload\":4}", 4), ("\"x\"}", 0)] {
            let envelope = format!("{{\"schema\":{{\"type\":\"int32\"}},\"payload\":{payload}");
            assert_eq!(read(&envelope).unwrap(), Value::Int32(value), "{payload}");
        }
        for payload in ["", "}", "5", "5]", "5,}", "5,\"more\":6}", "5 6}"] {
            let envelope = format!("{{\"schema\":{{\"type\":\"int32\"}},\"payload\":{payload}");
            assert!(read(&envelope).is_err(), "{payload}");
        }
        // Here the effective schema comes after the payload.
        for envelope in [
            r#"{"schema":{"type":"int32"},"payload":7,"schema":{"type":"int8"}}"#,
            r#"{"payload":7,"schema":{"type":"int8"}}"#,
        ] {
            assert_eq!(read(envelope).unwrap(), Value::Int8(7), "{envelope}");
        }
    }
}

#[test]
fn strings_are_not_copied() {
    let bytes = Bytes::from_static(br#"{"name":"a value"}"#);
    let read = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]).read(Some(&bytes)).unwrap();
    let Value::Map(entries) = read.value else { panic!() };
    assert_eq!(entries[0].1.as_str().unwrap().as_ptr(), bytes[9..].as_ptr());
}

#[test]
fn dates_outside_int32_wrap_around() {
    const DAY_MS: i64 = 86_400_000;
    let schema = SchemaBuilder::new(SchemaType::Int32).name(schema::logical::DATE).build();
    let last = Value::Timestamp(i64::MAX - i64::MAX % DAY_MS);
    let written =
        converter(&[(SCHEMAS_ENABLE_CONFIG, "false"), (STRICT_CONFIG, "false")]).write(Some(&schema), &last).unwrap();
    assert_eq!(written.unwrap(), "-622191233");
    assert!(converter(&[]).write(Some(&schema), &last).is_err());
}

#[test]
fn strict_mode_rejects_lossy_conversions() {
    let overflowing_field =
        r#"{"schema":{"type":"struct","fields":[{"field":"n","type":"int8"}]},"payload":{"n":300}}"#;
    let overflowing_default = r#"{"schema":{"type":"int8","default":300},"payload":null}"#;
    let schemaless_overflow = r#"{"schema":null,"payload":18446744073709551617}"#;
    for (envelope, java_result) in
        [(overflowing_field, "Struct{n=44}"), (overflowing_default, "44"), (schemaless_overflow, "1")]
    {
        let read = |strict| converter(&[(STRICT_CONFIG, strict)]).read(Some(&Bytes::from(envelope)));
        assert_eq!(read("false").unwrap().value.to_string(), java_result);
        assert_eq!(read("true").unwrap_err().kind(), ErrorKind::Data, "{envelope}");
    }
    let error = converter(&[(STRICT_CONFIG, "true")]).read(Some(&Bytes::from(overflowing_field))).unwrap_err();
    assert!(error.message().starts_with("field n: the JSON value is not a valid INT8;"), "{error}");
    let mut schemaless_converter = converter(&[(STRICT_CONFIG, "true"), (SCHEMAS_ENABLE_CONFIG, "false")]);
    assert!(schemaless_converter.read(Some(&Bytes::from("[18446744073709551617]"))).is_err());
    assert_eq!(schemaless_converter.read(Some(&Bytes::from("[1.5]"))).unwrap().value.to_string(), "[1.5]");
}

#[test]
fn null_key_collides_with_key_named_null() {
    let map = SchemaBuilder::map(schema::OPTIONAL_STRING.clone(), schema::INT8.clone()).build();
    let entries = [(Value::Null, 1i8), (Value::text("a"), 2), (Value::text("null"), 3)];
    let entries = Value::from(entries.map(|(key, value)| (key, Value::Int8(value))).to_vec());
    let written = converter(&[(SCHEMAS_ENABLE_CONFIG, "false"), (STRICT_CONFIG, "false")]).write(Some(&map), &entries);
    assert_eq!(written.unwrap().unwrap(), r#"{"null":3,"a":2}"#);
    assert!(converter(&[]).write(Some(&map), &entries).is_err());
}

#[test]
fn invalid_schema_default_is_rejected() {
    let keys = r#"{"type":"string","name":"org.apache.kafka.connect.data.Date"}"#;
    let schema = format!(r#"{{"type":"map","keys":{keys},"values":{{"type":"int8"}},"default":{{"a":1}}}}"#);
    let error = converter(&[]).read(Some(&format!(r#"{{"schema":{schema},"payload":{{}}}}"#).into())).unwrap_err();
    assert!(error.message().contains("invalid default value"), "{error}");
}

#[test]
fn errors_do_not_show_the_record() {
    let mut converter = converter(&[]);
    for record in [r#"{"schema":{"type":"struct","fields":[]},"payload":"secret"}"#, r#"{"secret":1}"#, "secret"] {
        let error = converter.read(Some(&Bytes::from(record))).unwrap_err();
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    let schema = SchemaBuilder::new(SchemaType::Int8).build();
    let error = converter.write(Some(&schema), &Value::text("secret")).unwrap_err();
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");
}

const ROW_SCHEMA: &str = r#"{"type":"struct","name":"t.Value","fields":[
    {"field":"n","type":"int32"},
    {"field":"l","type":"int64","optional":true,"default":7},
    {"field":"s","type":"string","default":"x"},
    {"field":"d","type":"int32","name":"org.apache.kafka.connect.data.Date"},
    {"field":"o","type":"struct","optional":true,"fields":[{"field":"f","type":"double"}]}]}"#;
const ROW: &str = r#"{"n":1,"l":2,"s":"3","d":4,"o":{"f":5}}"#;

fn envelope(schema: &str, payload: &str) -> Bytes {
    format!(r#"{{"schema":{schema},"payload":{payload}}}"#).into()
}

#[test]
fn null_stays_null_in_optional_data_but_absent_fields_and_keys_get_defaults() {
    const SCHEMA: &str = r#"{"type":"struct","fields":[
        {"field":"a","type":"int8","optional":true,"default":5},{"field":"b","type":"int8","default":6},
        {"field":"snapshot","type":"string","optional":true,"default":"false","name":"io.debezium.data.Enum",
         "parameters":{"allowed":"true,last,false,incremental"}}]}"#;
    const NULLS: &str = r#"{"a":null,"b":null,"snapshot":null}"#;
    const KEPT: &str = r#"{"a":null,"b":6,"snapshot":"false"}"#;
    const REPLACED: &str = r#"{"a":5,"b":6,"snapshot":"false"}"#;

    for (setting, is_key, expected) in [(None, false, KEPT), (None, true, REPLACED), (Some("true"), false, REPLACED)] {
        let settings = setting.into_iter().map(|value| (REPLACE_NULL_WITH_DEFAULT_CONFIG.into(), value.into()));
        let mut converter = JsonConverter::default();
        converter.configure(&settings.collect(), is_key).unwrap();

        // The second read takes the one-pass reader.
        for _ in 0..2 {
            let read = converter.read(Some(&envelope(SCHEMA, NULLS))).unwrap();
            assert_eq!(read.value.to_string().contains("a=5"), expected == REPLACED, "{read:?}");
        }

        let absent = converter.read(Some(&envelope(SCHEMA, "{}"))).unwrap();
        assert_eq!(absent.value.to_string(), "Struct{a=5,b=6,snapshot=false}");

        let schema = absent.schema.unwrap();
        let written = converter.write(Some(&schema), &Struct::new(schema.clone()).into()).unwrap().unwrap();
        assert!(written.ends_with(format!("{expected}}}").as_bytes()), "{written:?}");
    }
}

#[test]
fn values_must_fit_by_default() {
    let read = |settings: &[_], json: Bytes| converter(settings).read(Some(&json)).map(|data| data.value.to_string());

    assert!(read(&[], envelope(r#"{"type":"int8"}"#, "300")).unwrap_err().message().contains("strict=false"));
    assert_eq!(read(&[], envelope(r#"{"type":"int8"}"#, "12.0")).unwrap(), "12");
    assert_eq!(read(&[], envelope(r#"{"type":"double"}"#, r#""NaN""#)).unwrap(), "NaN");

    let schemaless = (SCHEMAS_ENABLE_CONFIG, "false");
    for number in ["[9223372036854775808]".to_owned(), "-1e999".to_owned(), "9".repeat(400) + ".5"] {
        assert!(read(&[schemaless], number.clone().into()).unwrap_err().message().contains("64 bits"));
        assert!(read(&[schemaless, (STRICT_CONFIG, "false")], number.into()).is_ok());
    }
}

#[test]
fn one_pass_reader_agrees_with_the_general_one() {
    let replacements =
        r#"null nul nullx -0 007 1.5 4294967297 18446744073709551617 - true "NaN" "\n" [1] {} {"f":1,"f":2} 1,"n":9"#;
    let mut payloads = vec![ROW.replace(',', " , "), ROW.replace(r#""l":2,"#, ""), ROW.replace('n', r"\u006e")];
    payloads.extend((0..=ROW.len()).map(|length| ROW[..length].to_owned()));
    for original in ["1", "2", "\"3\"", "4", "5", r#"{"f":5}"#, ROW] {
        payloads.extend(replacements.split(' ').map(|replacement| ROW.replace(original, replacement)));
    }

    for setting in [(STRICT_CONFIG, "false"), (STRICT_CONFIG, "true"), (REPLACE_NULL_WITH_DEFAULT_CONFIG, "false")] {
        for payload in &payloads {
            let record = envelope(ROW_SCHEMA, payload);
            let mut converter = converter(&[setting]);
            let expected = converter.read(Some(&record)).map_err(|error| error.to_string());

            converter.read(Some(&envelope(ROW_SCHEMA, ROW))).unwrap();
            assert!(converter.schema_reader.cached_prefix(&record).unwrap().is_canonical);

            assert_eq!(converter.read(Some(&record)).map_err(|error| error.to_string()), expected, "{payload}");
        }
    }
}

#[test]
fn escape_in_a_name_does_not_match_a_backslash() {
    let schema = r#"{"type":"struct","fields":[{"field":"a\\n","type":"int32"}]}"#;
    let mut converter = converter(&[]);

    assert!(converter.read(Some(&envelope(schema, r#"{"a\\n":1}"#))).is_ok());
    assert!(converter.read(Some(&envelope(schema, r#"{"a\n":1}"#))).is_err());
}

#[test]
fn each_record_with_a_compressed_schema_is_readable_on_its_own() {
    let mut writer = converter(&[(SCHEMAS_COMPRESS_CONFIG, "true")]);

    for schema in [ROW_SCHEMA, ROW_SCHEMA, &ROW_SCHEMA.replace("double", "int8"), ROW_SCHEMA] {
        let data = converter(&[]).read(Some(&envelope(schema, ROW))).unwrap();
        let record = writer.write(data.schema.as_deref(), &data.value).unwrap().unwrap();

        let json: serde_json::Value = serde_json::from_slice(&record).unwrap();
        assert!(json["schema"].is_string());
        assert_eq!(json["payload"]["s"], "3");

        assert_eq!(converter(&[]).read(Some(&record)).unwrap(), data);
    }
}

#[test]
fn long_strings_and_names_need_their_setting() {
    let text = format!("\"{}\"", "a".repeat(connect_json::MAX_STRING_BYTES + 1));
    let map = format!("{{\"\\n{}\":1}}", "a".repeat(connect_json::MAX_NAME_BYTES));

    for record in [envelope(r#"{"type":"string"}"#, &text), envelope("null", &map)] {
        let error = converter(&[]).read(Some(&record)).unwrap_err();
        assert!(error.message().contains(ALLOW_LONG_STRINGS_CONFIG), "{error}");

        // The second read uses the cached prefix.
        let mut converter = converter(&[(ALLOW_LONG_STRINGS_CONFIG, "true")]);
        for _ in 0..2 {
            assert!(converter.read(Some(&record)).is_ok());
        }
    }
}

const EVENT_SCHEMA: &str = r#"{"type":"struct","fields":[
    {"field":"source","type":"struct","optional":true,"fields":[{"field":"table","type":"string"}]}]}"#;

fn source_of(event: &Value) -> Arc<Struct> {
    let Value::Struct(event) = event else { panic!("{event}") };
    let Some(Value::Struct(source)) = event.get("source") else { panic!("{event:?}") };

    source.clone()
}

#[test]
fn repeated_source_blocks_survive_a_round_trip() {
    let mut reader = converter(&[]);
    let mut writer = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]);
    let long = format!(r#"{{"table":"{}"}}"#, "a".repeat(3000));

    for source in [r#"{"table":"a"}"#, r#"{"table":"ab"}"#, "null", &long, r#"{"table":"ab"}"#, r#"{"table":"a"}"#] {
        let payload = format!(r#"{{"source":{source}}}"#);

        for _ in 0..4 {
            let event = reader.read(Some(&envelope(EVENT_SCHEMA, &payload))).unwrap();
            assert_eq!(writer.write(event.schema.as_deref(), &event.value).unwrap().unwrap(), payload);
        }
    }
}

#[test]
fn repeated_source_block_is_shared_without_keeping_its_record_alive() {
    let mut reader = converter(&[]);
    let record = envelope(EVENT_SCHEMA, r#"{"source":{"table":"a"}}"#);

    let [.., third, fourth] = [(); 4].map(|()| source_of(&reader.read(Some(&record)).unwrap().value));

    assert!(Arc::ptr_eq(&third, &fourth));
    assert!(record.is_unique());
}

#[test]
fn shared_struct_is_serialized_again_after_a_change() {
    let event = converter(&[]).read(Some(&envelope(EVENT_SCHEMA, r#"{"source":{"table":""}}"#))).unwrap();
    let schema = event.schema.unwrap();
    let mut source = source_of(&event.value);
    let mut writer = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]);

    for table in ["a", "b"] {
        Arc::make_mut(&mut source).put("table", table).unwrap();
        let event = Struct::from_values(schema.clone(), vec![Value::Struct(source.clone())]).unwrap();

        let json = writer.write(Some(&schema), &event.into()).unwrap().unwrap();
        assert_eq!(json, format!(r#"{{"source":{{"table":"{table}"}}}}"#));
    }
}
