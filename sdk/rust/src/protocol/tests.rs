mod samples;

use std::sync::Arc;

use bytes::Bytes;
use connect_api::schema::{self, logical};
use connect_api::testing::sink_records;
use connect_api::{
    Decimal, FieldMap, Record, SchemaAndValue, SchemaBuilder, SourceRecord, Struct, TopicPartition, Value,
};

use super::conform::conform;
use super::*;
use crate::link::read_frame;

fn assert_round_trip(records: &[SourceRecord]) {
    let body = encode_source_records(records).unwrap();
    assert_eq!(Decoder::default().source_records(body.into()).unwrap(), records);
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| vec![inner].into())
}

#[test]
fn records_survive_in_every_kind_of_column() {
    let samples = samples::source_records();
    assert_round_trip(&samples);
    assert_round_trip(&[]);

    for sample in &samples {
        assert_round_trip(&[sample.clone(), sample.clone()]);
    }

    let values: [[Value; 2]; 4] = [
        ["é".into(), "".into()],
        [Bytes::from_static(b"a").into(), Bytes::new().into()],
        [1i64.into(), 2i64.into()],
        [1i8.into(), nested(DEPTH_MAX)],
    ];
    for pair in values {
        assert_round_trip(&pair.clone().map(|value| SourceRecord {
            source_partition: Arc::default(),
            source_offset: Arc::new(FieldMap::new().with(value.type_name(), 1).with("b", value.as_i64())),
            record: Record::new("t", SchemaAndValue::new(None, value)),
        }));
    }
}

#[test]
fn sink_records_keep_their_origin_and_share_schemas_across_batches() {
    let mut records = sink_records(&TopicPartition::new("orders", 2), 40, ["a", "b"]);
    records[0].record = samples::source_records().remove(0).record;
    records[1].original = TopicPartition::new("other", 0);

    let mut decoder = Decoder::default();
    let [first, second] =
        [(); 2].map(|()| decoder.sink_records(encode_sink_records(&records).unwrap().into()).unwrap());

    assert_eq!(first, records);
    assert!(Arc::ptr_eq(first[0].value.schema.as_ref().unwrap(), second[0].value.schema.as_ref().unwrap()));
}

#[test]
fn values_get_the_types_of_their_schemas_only_without_loss() {
    let price = logical::decimal(2).build();
    let point = SchemaBuilder::new_struct().field("x", schema::INT8.clone()).build();
    let map = |name: &str, value: i64| Value::from(vec![(Value::text(name), Value::Int64(value))]);

    for (schema, value, expected) in [
        (&price, Decimal::new(15, 1).into(), Ok(Decimal::new(150, 2).into())),
        (&price, Decimal::new(1500, 3).into(), Ok(Decimal::new(150, 2).into())),
        (&price, Decimal::new(1501, 3).into(), Err("exactly")),
        (&price, Decimal::new(1, i32::MIN).into(), Err("exactly")),
        (&schema::FLOAT64, Value::Int64(3), Ok(Value::Float64(3.0))),
        (&schema::FLOAT64, Value::Int64(i64::MAX), Err("does not fit")),
        (&schema::STRING, Value::Int64(3), Err("does not match")),
        (&point, map("x", 1), Ok(Struct::from_values(point.clone(), vec![1i8.into()]).unwrap().into())),
        (&point, map("x", 128), Err("x: the number does not fit into INT8")),
        (&point, map("y", 1), Err("no field named y")),
    ] {
        match (conform(schema, value), expected) {
            (Ok(value), Ok(expected)) => assert_eq!(value, expected),
            (Err(error), Err(expected)) => assert!(error.message().contains(expected), "{error}"),
            (result, expected) => panic!("{result:?} is not {expected:?}"),
        }
    }
}

#[test]
fn integers_in_a_struct_value_get_the_types_of_their_fields() {
    let decode = |field: &connect_api::SchemaRef, content: Value| {
        let mut writer = value::Writer::default();
        writer.tagged(value::STRUCT, &0u32.to_le_bytes());
        writer.value(&content, 0).unwrap();

        let schemas = [SchemaBuilder::new_struct().field("x", field.clone()).build()];
        value::Reader { input: writer.out.into(), schemas: &schemas }.value(0)
    };
    let price = logical::decimal(2).build();
    let list = SchemaBuilder::array(schema::INT8.clone()).build();

    for (field, content, expected) in [
        (&price, Value::Int64(3), Decimal::new(300, 2).into()),
        (&price, Decimal::new(1501, 3).into(), Decimal::new(1501, 3).into()),
        (&schema::INT32, Value::Int64(3), Value::Int32(3)),
        (&list, vec![Value::Int64(3)].into(), vec![Value::Int8(3)].into()),
    ] {
        let Value::Struct(decoded) = decode(field, content).unwrap() else { panic!("not a struct") };
        assert_eq!(decoded.values(), [expected]);
    }

    let error = decode(&schema::INT8, Value::Int64(128)).unwrap_err();
    assert!(error.message().contains("x: the number does not fit"), "{error}");
}

#[test]
fn sizes_and_nesting_are_bounded() {
    assert!(encode_value(&nested(DEPTH_MAX + 1)).is_err());

    let arrays = [11, 1, 0, 0, 0].repeat(100_000);
    let body = [&(arrays.len() as u32).to_le_bytes()[..], &arrays].concat();
    assert!(Decoder::default().array(body.into()).unwrap_err().message().contains("nested"));

    let doubled = |inner: connect_api::SchemaRef, _| SchemaBuilder::map(inner.clone(), inner).build();
    let record = Record::new("t", SchemaAndValue::new((0..60).fold(schema::INT8.clone(), doubled), Value::Null));
    let error = Decoder::default().records(encode_records(&[record]).unwrap().into()).map(drop).unwrap_err();
    assert!(error.message().contains("parts"), "{error}");

    assert!(FrameLengths::parse([0, 0, 0, 0, 0, 0, 0, 0x7f]).is_err());
}

#[test]
fn mutated_frames_never_cause_a_panic() {
    let body = encode_source_records(&samples::source_records()).unwrap();
    let valid = encode_frame(&FromProgram::Records(Polled::default()), &body).unwrap();
    let mut random = fastrand::Rng::with_seed(66);
    let mut accepted = 0;

    for _ in 0..1500 {
        let mut frame = valid.clone();
        for _ in 0..random.usize(1..4) {
            let position = random.usize(..frame.len());
            frame[position] = if random.bool() { random.u8(..20) } else { random.u8(..) };
        }

        let Ok(Some((_, body))) = read_frame::<FromProgram>(&mut &frame[..]) else { continue };
        let mut decoder = Decoder::default();
        _ = decoder.sink_records(body.clone());

        for mut record in decoder.source_records(body).unwrap_or_default() {
            accepted += usize::from(conform_record(&mut record).is_ok());
        }
    }
    assert!(accepted > 100, "the mutations should often leave a valid batch");
}
