//! Tests for the encoding of Connect values and schemas. `of_java.hex` contains `sample()` as encoded by the Java side.

use std::thread;

use connect_api::schema::{self, logical};
use proptest::prelude::*;

use super::*;
use crate::wire::FromHost;
use crate::wire::tests::{host_frame, payload, payload_of};

/// The stack size of the test thread. Deeply nested values need more than the default in unoptimized builds.
const STACK_SIZE: usize = 64 << 20;

/// Encodes the values into a frame, using the schemas that `encoder` has already cached.
fn frame(encoder: &mut DataEncoder, values: &[SchemaAndValue]) -> Result<FrameBuilder> {
    let mut out = host_frame(FromHost::ConvertedForSink);
    encoder.begin(&mut out);
    for data in values {
        encoder.write(&mut out, data)?;
    }
    Ok(out)
}

fn read(decoder: &mut DataDecoder, mut frame: Payload, count: usize) -> Result<Vec<SchemaAndValue>> {
    decoder.begin(&mut frame)?;
    let read = (0..count).map(|_| decoder.read(&mut frame)).collect::<Result<Vec<_>>>()?;
    assert!(frame.is_exhausted());
    Ok(read)
}

/// Returns a value of every type, schemas that use every attribute, and a schemaless value.
fn sample() -> Vec<SchemaAndValue> {
    let zip = SchemaBuilder::new(SchemaType::Int32).optional().default_value(7_i32).build();
    let place = SchemaBuilder::new_struct().name("Place").version(3).doc("Where").optional();
    let place = place.parameter("a", "1").parameter("b", "2");
    let place = place.field("city", schema::STRING.clone()).field("zip", zip).build();
    let bern = Struct::from_values(place.clone(), vec!["Bern".into(), Value::Null]).unwrap();
    let fields = [
        ("flag", schema::BOOLEAN.clone(), Value::from(true)),
        ("i8", schema::INT8.clone(), Value::from(-1_i8)),
        ("i16", schema::INT16.clone(), Value::from(-2_i16)),
        ("i64", schema::INT64.clone(), Value::from(-3_i64)),
        ("f32", schema::FLOAT32.clone(), Value::from(1.5_f32)),
        ("f64", schema::FLOAT64.clone(), Value::from(-2.5_f64)),
        ("bytes", schema::BYTES.clone(), Value::from(Bytes::from_static(&[0, 255]))),
        (
            "list",
            SchemaBuilder::array(schema::STRING.clone()).build(),
            Value::from(vec![Value::from("x"), Value::from("ü")]),
        ),
        (
            "map",
            SchemaBuilder::map(schema::INT32.clone(), place.clone()).build(),
            Value::from(vec![(Value::from(1_i32), Value::from(bern))]),
        ),
        ("decimal", logical::decimal(2).build(), Value::from(Decimal::new(-129, 2))),
        ("date", logical::DATE_SCHEMA.clone(), Value::Date(-1)),
        ("time", logical::TIME_SCHEMA.clone(), Value::Time(5)),
        ("timestamp", logical::TIMESTAMP_SCHEMA.clone(), Value::Timestamp(-1)),
    ];
    let add_field =
        |all: SchemaBuilder, (name, schema, _): &(&'static str, SchemaRef, Value)| all.field(*name, schema.clone());
    let all = fields.iter().fold(SchemaBuilder::new_struct(), add_field).build();
    let values = fields.into_iter().map(|(_, _, value)| value).collect();
    let map = vec![(Value::from("k"), Value::from(vec![Value::from(1_i64), Value::Null]))];
    vec![
        SchemaAndValue::new(all.clone(), Struct::from_values(all, values).unwrap()),
        SchemaAndValue::new(place, Value::Null),
        SchemaAndValue::new(None, map),
    ]
}

#[test]
fn encoding_matches_java_host() {
    let hex: String = include_str!("of_java.hex").split_whitespace().collect();
    let java_bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
    // Prepend a dummy frame header.
    let java_bytes: Bytes = [0; HEADER_BYTES].into_iter().chain(java_bytes).collect();
    let rust_bytes = frame(&mut DataEncoder::default(), &sample()).unwrap().finish();
    assert_eq!(rust_bytes[HEADER_BYTES..], java_bytes[HEADER_BYTES..]);
    assert_eq!(read(&mut DataDecoder::default(), payload_of(&java_bytes), 3).unwrap(), sample());
}

#[test]
fn equal_schemas_are_sent_once() {
    let (mut encoder, mut decoder) = (DataEncoder::default(), DataDecoder::default());
    let first = frame(&mut encoder, &sample()).unwrap();
    let second = frame(&mut encoder, &sample()).unwrap();
    assert!(second.size() < first.size() / 4, "second frame has {} bytes, first has {}", second.size(), first.size());
    for frame in [first, second] {
        assert_eq!(read(&mut decoder, payload(frame), 3).unwrap(), sample());
    }
}

#[test]
fn schema_caches_stay_in_sync() {
    let (mut encoder, mut decoder) = (DataEncoder::default(), DataDecoder::default());
    for number in 0..2 * SCHEMAS_MAX + 100 {
        let inner = SchemaBuilder::new(SchemaType::Int8).name(format!("inner {}", number % 7)).build();
        let name = format!("outer {}", number % (SCHEMAS_MAX + 300));
        let outer = SchemaBuilder::array(inner).name(name).build();
        let data = [SchemaAndValue::new(outer, vec![Value::from(1_i8)])];
        let frame = frame(&mut encoder, &data).unwrap();
        if number % 500 == 499 {
            // Simulate a lost frame.
            encoder.clear_schemas();
            continue;
        }
        assert_eq!(read(&mut decoder, payload(frame), 1).unwrap(), data);
        assert!(decoder.schema_count() <= SCHEMAS_MAX);
    }
    let empty_frame = frame(&mut encoder, &[]).unwrap();
    assert!(DataDecoder::default().begin(&mut payload(empty_frame)).is_err(), "a new decoder has none of the schemas");
}

/// Returns a value nested in `levels` lists.
fn nested(levels: usize) -> Value {
    (0..levels).fold(Value::from(1_i32), |value, _| Value::from(vec![value]))
}

#[test]
fn depth_is_bounded() {
    let test = || {
        let write = |value: Value| frame(&mut DataEncoder::default(), &[SchemaAndValue::new(None, value)]);
        let deepest = payload(write(nested(DEPTH_MAX)).unwrap());
        assert_eq!(read(&mut DataDecoder::default(), deepest, 1).unwrap()[0].value, nested(DEPTH_MAX));
        assert!(write(nested(DEPTH_MAX + 1)).is_err());
        let mut deeper = host_frame(FromHost::ConvertedForSink);
        deeper.i32(0).i32(NO_SCHEMA);
        for _ in 0..100 * DEPTH_MAX {
            deeper.u8(tag::ARRAY).i32(1);
        }
        assert!(read(&mut DataDecoder::default(), payload(deeper), 1).is_err());

        let schema = |levels| (0..levels).fold(schema::INT8.clone(), |inner, _| SchemaBuilder::array(inner).build());
        let write = |schema: SchemaRef| frame(&mut DataEncoder::default(), &[SchemaAndValue::new(schema, Value::Null)]);
        assert!(write(schema(DEPTH_MAX / DEPTH_PER_SCHEMA - 1)).is_ok());
        assert!(write(schema(DEPTH_MAX / DEPTH_PER_SCHEMA)).is_err());
    };
    thread::Builder::new().stack_size(STACK_SIZE).spawn(test).unwrap().join().unwrap();
}

/// A schema and a matching value.
type TypedValue = (SchemaRef, Value);

fn scalar() -> impl Strategy<Value = TypedValue> {
    let plain = prop_oneof![
        any::<bool>().prop_map(|value| (schema::BOOLEAN.clone(), Value::from(value))),
        any::<i8>().prop_map(|value| (schema::INT8.clone(), Value::from(value))),
        any::<i16>().prop_map(|value| (schema::INT16.clone(), Value::from(value))),
        any::<i32>().prop_map(|value| (schema::INT32.clone(), Value::from(value))),
        any::<i64>().prop_map(|value| (schema::INT64.clone(), Value::from(value))),
        any::<f32>().prop_map(|value| (schema::FLOAT32.clone(), Value::from(value))),
        any::<f64>().prop_map(|value| (schema::FLOAT64.clone(), Value::from(value))),
        ".*".prop_map(|value| (schema::STRING.clone(), Value::from(value))),
        any::<Vec<u8>>().prop_map(|value| (schema::BYTES.clone(), Value::Bytes(value.into()))),
    ];
    let logical = prop_oneof![
        (any::<i64>(), 0..9_i32)
            .prop_map(|(digits, scale)| (logical::decimal(scale).build(), Value::from(Decimal::new(digits, scale)))),
        any::<i32>().prop_map(|days| (logical::DATE_SCHEMA.clone(), Value::Date(days))),
        (0..86_400_000_i32).prop_map(|ms| (logical::TIME_SCHEMA.clone(), Value::Time(ms))),
        any::<i64>().prop_map(|ms| (logical::TIMESTAMP_SCHEMA.clone(), Value::Timestamp(ms))),
        Just((schema::OPTIONAL_STRING.clone(), Value::Null)),
    ];
    let described = (plain.clone(), ".{0,9}", any::<Option<i32>>()).prop_map(|((schema, value), text, version)| {
        let schema = SchemaBuilder::like(&schema).name(&*text).doc(&*text).parameter(text, "value");
        let schema = schema.optional().default_value(value.clone());
        (version.map_or(schema.clone(), |version| schema.version(version)).build(), value)
    });
    prop_oneof![plain, logical, described]
}

fn typed() -> impl Strategy<Value = TypedValue> {
    scalar().prop_recursive(4, 30, 5, |inner| {
        let list = (inner.clone(), 0..4_usize).prop_map(|((schema, value), count)| {
            (SchemaBuilder::array(schema).build(), Value::from(vec![value; count]))
        });
        // Map keys may have any type.
        let map = (inner.clone(), inner.clone()).prop_map(|((keys, key), (values, value))| {
            (SchemaBuilder::map(keys, values).build(), Value::from(vec![(key, value)]))
        });
        let structure = proptest::collection::vec(inner, 0..5).prop_map(|fields| {
            let add_field = |builder: SchemaBuilder, (index, (schema, _)): (usize, &TypedValue)| {
                builder.field(format!("f{index}"), schema.clone())
            };
            let schema = fields.iter().enumerate().fold(SchemaBuilder::new_struct(), add_field).build();
            let values = fields.into_iter().map(|(_, value)| value).collect();
            (schema.clone(), Value::from(Struct::from_values(schema, values).unwrap()))
        });
        prop_oneof![list, map, structure]
    })
}

proptest! {
    #[test]
    fn values_round_trip(all in proptest::collection::vec(typed(), 1..5)) {
        let with_schema = all.iter().map(|(schema, value)| SchemaAndValue::new(schema.clone(), value.clone()));
        let schemaless = all.iter().map(|(_, value)| SchemaAndValue::new(None, value.clone()));
        let all: Vec<_> = with_schema.chain(schemaless).collect();
        let (mut encoder, mut decoder) = (DataEncoder::default(), DataDecoder::default());
        for _ in 0..2 {
            let frame = frame(&mut encoder, &all).unwrap();
            prop_assert_eq!(&read(&mut decoder, payload(frame), all.len()).unwrap(), &all);
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in any::<Vec<u8>>(), has_schema in any::<bool>()) {
        let mut out = host_frame(FromHost::ConvertedForSink);
        out.i32(if has_schema { NEW_SCHEMA } else { NO_SCHEMA });
        for byte in bytes {
            // Keep the bytes small, so that they are often valid type tags.
            out.u8(byte % 32);
        }
        _ = DataDecoder::default().read(&mut payload(out));
    }
}
