//! Tests for how the converters of all formats handle error responses, schema contexts and caching.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use connect_api::testing::props;
use connect_api::{Bytes, Converter, ErrorKind, Result, SchemaBuilder, SchemaType, Struct, schema};
use connect_json::{Json, Object};

use crate::avro::AvroConverter;
use crate::json_schema::JsonSchemaConverter;
use crate::protobuf::ProtobufConverter;
use crate::registry::fake::{FakeRegistry, Fault};

const LATEST: [(&str, &str); 2] = [("auto.register.schemas", "false"), ("use.latest.version", "true")];
const NOT_FOUND: &str = r#"{"error_code":40403,"message":"Schema not found"}"#;

/// A serialization format under test. Each format has a schema for the record type `shop.Order`, with one integer
/// field.
#[derive(Debug, Clone, Copy)]
enum Format {
    Avro,
    Json,
    Protobuf,
}

const FORMATS: [Format; 3] = [Format::Avro, Format::Json, Format::Protobuf];

impl Format {
    fn converter(self, url: &str, settings: &[(&str, &str)]) -> Box<dyn Converter> {
        self.converter_for(url, settings, false)
    }

    fn converter_for(self, url: &str, settings: &[(&str, &str)], is_key: bool) -> Box<dyn Converter> {
        let mut converter: Box<dyn Converter> = match self {
            Format::Avro => Box::<AvroConverter>::default(),
            Format::Json => Box::<JsonSchemaConverter>::default(),
            Format::Protobuf => Box::<ProtobufConverter>::default(),
        };
        let mut props = props([("schema.registry.url", url), ("max.retries", "0")]);
        props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        converter.configure(&props, is_key).unwrap();
        converter
    }

    /// Registers the `shop.Order` schema, with its field named `field`. `more` holds extra registry attributes, such as
    /// references.
    fn add(self, registry: &FakeRegistry, subject: &str, field: &str, more: Object) {
        let (kind, text) = match self {
            Format::Avro => {
                ("AVRO", r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"F","type":"int"}]}"#)
            }
            Format::Json => ("JSON", r#"{"title":"shop.Order","type":"object","properties":{"F":{"type":"integer"}}}"#),
            Format::Protobuf => ("PROTOBUF", r#"syntax = "proto3"; package shop; message Order { int32 F = 1; }"#),
        };
        registry.add(subject, &text.replace('F', field), more.with("schemaType", kind));
    }

    /// Reads a record with schema id 1 and the value 7.
    fn read(self, converter: &mut dyn Converter, topic: &str, field: &str) -> Result<String> {
        let json = format!(r#"{{"{field}":7}}"#);
        let payload: &[u8] = match self {
            Format::Avro => &[14],
            Format::Json => json.as_bytes(),
            Format::Protobuf => &[0, 0x08, 7],
        };
        let record = Bytes::from([&[0, 0, 0, 0, 1], payload].concat());
        Ok(converter.to_connect_data(topic, &[], Some(&record))?.value.to_string())
    }
}

fn write(converter: &mut dyn Converter) -> Result<Option<Bytes>> {
    let schema = SchemaBuilder::new_struct().name("shop.Order").field("a", schema::INT32.clone()).build();
    let value = Struct::new(schema.clone()).with("a", 7).unwrap().into();
    converter.from_connect_data("t", &[], Some(&schema), &value)
}

fn reference_to(subject: &str) -> Object {
    let reference = Object::new().with("name", subject).with("subject", subject).with("version", 1);
    Object::new().with("references", vec![Json::Object(reference)])
}

#[test]
fn error_response_affects_only_the_triggering_record() {
    use ErrorKind::{Data, Retriable};
    for format in FORMATS {
        let registry = FakeRegistry::start();
        format.add(&registry, "t-value", "a", Object::new());
        for (status, body, on_read, on_write) in [
            (401, r#"{"error_code":401}"#, Retriable, Retriable),
            (403, r#"{"error_code":40301}"#, Retriable, Retriable),
            (404, "<html>", Retriable, Retriable),
            (200, "<html>", Retriable, Retriable),
            (422, r#"{"error_code":42205}"#, Retriable, Retriable),
            (409, r#"{"error_code":409}"#, Retriable, Data),
            (404, NOT_FOUND, Data, Data),
        ] {
            let converter = &mut *format.converter(&registry.url(), &[]);
            registry.fail([Fault::Status(status, body)]);
            assert_eq!(format.read(converter, "t", "a").unwrap_err().kind(), on_read, "{format:?} {status} {body}");
            assert_eq!(format.read(converter, "t", "a").unwrap(), "Struct{a=7}");
            registry.fail([Fault::Status(status, body)]);
            assert_eq!(write(converter).unwrap_err().kind(), on_write, "{format:?} {status} {body}");
            write(converter).unwrap();
        }
    }
}

#[test]
fn missing_configured_or_referenced_schema_is_retriable() {
    for format in FORMATS {
        let registry = FakeRegistry::start();
        for settings in [LATEST, [LATEST[0], ("use.schema.id", "1")]] {
            let error = write(&mut *format.converter(&registry.url(), &settings)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Retriable, "{format:?}: {error}");
        }
        format.add(&registry, "other", "a", Object::new());
        let error = format.read(&mut *format.converter(&registry.url(), &LATEST), "t", "a").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Retriable, "{format:?}: {error}");

        let registry = FakeRegistry::start();
        format.add(&registry, "t-value", "a", reference_to("missing"));
        let error = format.read(&mut *format.converter(&registry.url(), &[]), "t", "a").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Retriable, "{format:?}: {error}");
    }
}

#[test]
fn schema_of_wrong_format_is_fetched_once_and_is_a_config_error_if_selected() {
    let registry = FakeRegistry::start();
    Format::Json.add(&registry, "t-value", "a", Object::new());
    let converter = &mut *Format::Avro.converter(&registry.url(), &LATEST);
    for _ in 0..3 {
        assert_eq!(Format::Avro.read(converter, "t", "a").unwrap_err().kind(), ErrorKind::Data);
    }
    assert_eq!(registry.requests().len(), 1);
    assert_eq!(write(converter).unwrap_err().kind(), ErrorKind::Config);
}

#[test]
fn latest_version_is_refetched_after_a_mismatch() {
    let registry = FakeRegistry::start();
    registry.add("t-value", r#""string""#, Object::new());
    let converter = &mut *Format::Avro.converter(&registry.url(), &LATEST);
    assert_eq!(write(converter).unwrap_err().kind(), ErrorKind::Data);
    Format::Avro.add(&registry, "t-value", "a", Object::new());
    write(converter).unwrap();
}

#[test]
fn retry_uses_next_url_after_non_registry_response() {
    let (broken, registry) = (FakeRegistry::start(), FakeRegistry::start());
    let converter = &mut *Format::Avro.converter(&format!("{}/wrong,{}", broken.url(), registry.url()), &[]);
    assert!(write(converter).unwrap_err().is_retriable());
    write(converter).unwrap();
}

#[test]
fn lookups_of_unknown_ids_are_rate_limited_and_share_a_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (requests, received) = mpsc::channel();
    std::thread::spawn(move || {
        for (connection, stream) in listener.incoming().flatten().enumerate() {
            let response = format!("HTTP/1.1 404 No\r\nContent-Length: {}\r\n\r\n{NOT_FOUND}", NOT_FOUND.len());
            for _ in BufReader::new(&stream).lines().map_while(|line| line.ok()).filter(String::is_empty) {
                requests.send(connection).unwrap();
                (&stream).write_all(response.as_bytes()).unwrap();
            }
        }
    });
    let mut converter = Format::Avro.converter(&url, &[]);
    let started = Instant::now();
    for id in 0..=20 {
        let error = converter.to_connect_data("t", &[], Some(&vec![0, 0, 0, 0, id].into())).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data, "{error}");
    }
    assert!(started.elapsed() >= Duration::from_millis(100));
    let connection_of_each_request = received.try_iter().collect::<Vec<_>>();
    assert_eq!(connection_of_each_request, [vec![0], vec![1; 20]].concat());
}

#[test]
fn ids_are_looked_up_with_their_subject() {
    for format in FORMATS {
        for (strategy, subject) in [
            ("TopicNameStrategy", "t-value"),
            ("RecordNameStrategy", "shop.Order"),
            ("TopicRecordNameStrategy", "t-shop.Order"),
        ] {
            let registry = FakeRegistry::start();
            format.add(&registry, "u-value", "a", Object::new());
            format.add(&registry, &format!(":.eu:{subject}"), "b", Object::new());
            let converter = &mut *format.converter(&registry.url(), &[("value.subject.name.strategy", strategy)]);
            if subject.starts_with("t-") {
                assert_eq!(format.read(converter, "u", "a").unwrap(), "Struct{a=7}", "{format:?} {strategy}");
            }
            assert_eq!(format.read(converter, "t", "b").unwrap(), "Struct{b=7}", "{format:?} {strategy}");
        }
    }
}

#[test]
fn references_resolve_in_the_context_of_their_schema() {
    let registry = FakeRegistry::start();
    let record = |name: &str, field: &str, kind: &str| {
        format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"{field}","type":"{kind}"}}]}}"#)
    };
    registry.add("inner", &record("Inner", "wrong", "int"), Object::new());
    registry.add(":.eu:t-value", &record("Outer", "a", "Middle"), reference_to("middle"));
    registry.add(":.eu:middle", &record("Middle", "b", "Other"), reference_to(":.us:other"));
    registry.add(":.us:other", &record("Other", "c", "Inner"), reference_to("inner"));
    registry.add(":.us:inner", &record("Inner", "right", "int"), Object::new());
    let read = Format::Avro.read(&mut *Format::Avro.converter(&registry.url(), &[]), "t", "").unwrap();
    assert_eq!(read, "Struct{a=Struct{b=Struct{c=Struct{right=7}}}}");
}

/// Writes and reads a row whose fields are null. `a` is optional with a default, `b` is required with a default, and
/// `c` is optional without one.
fn round_trip_nulls(converter: &mut dyn Converter) -> String {
    let number = |default: i32| SchemaBuilder::new(SchemaType::Int32).default_value(default);
    let schema = SchemaBuilder::new_struct().name("shop.Order").field("a", number(5).optional().build());
    let schema = schema.field("b", number(6).build()).field("c", schema::OPTIONAL_INT32.clone()).build();

    let bytes = converter.from_connect_data("t", &[], Some(&schema), &Struct::new(schema.clone()).into()).unwrap();
    converter.to_connect_data("t", &[], bytes.as_ref()).unwrap().value.to_string()
}

#[test]
fn null_stays_null_in_values_but_not_in_keys() {
    let as_in_java = [("ignore.default.for.nullables", "false"), ("optional.for.nullables", "false")];

    for (format, replaced) in FORMATS.into_iter().zip(["Struct{a=5,b=6}", "Struct{a=5,b=6}", "Struct{a=5,b=6,c=0}"]) {
        for (settings, is_key, expected) in
            [(&[][..], false, "Struct{b=6}"), (&[], true, replaced), (&as_in_java, false, replaced)]
        {
            let registry = FakeRegistry::start();
            let mut converter = format.converter_for(&registry.url(), settings, is_key);

            assert_eq!(round_trip_nulls(&mut *converter), expected, "{format:?} {settings:?} {is_key}");
        }
    }
}

#[test]
fn protobuf_schema_gets_optional_labels_only_if_the_converter_registers_it() {
    let registry = FakeRegistry::start();
    let converter = |settings: &[_]| Format::Protobuf.converter(&registry.url(), settings);
    round_trip_nulls(&mut *converter(&[("optional.for.nullables", "false")]));

    for settings in [&LATEST[..1], &LATEST] {
        assert_eq!(round_trip_nulls(&mut *converter(settings)), "Struct{a=5,b=6,c=0}");
    }

    let read = converter(&[]).to_connect_data("t", &[], Some(&Bytes::from_static(&[0, 0, 0, 0, 1, 0]))).unwrap();
    assert!(read.schema.unwrap().fields().iter().all(|field| field.schema.is_optional()));
}

#[test]
fn absent_json_property_gets_its_default() {
    let registry = FakeRegistry::start();
    let mut converter = Format::Json.converter(&registry.url(), &[]);
    round_trip_nulls(&mut *converter);

    let read = converter.to_connect_data("t", &[], Some(&Bytes::from_static(b"\0\0\0\0\x01{}"))).unwrap();
    assert_eq!(read.value.to_string(), "Struct{a=5,b=6}");
}
