use std::sync::Arc;

use connect_api::schema::{self, logical};
use connect_api::{Decimal, Struct};

use super::*;
use crate::{ChangeEvent, Phase, SourceTable, Stamp, Stamper};

const TABLE: SourceTable<'_> =
    SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name: "orders" };

fn struct_schema(fields: impl IntoIterator<Item = (&'static str, SchemaRef)>) -> SchemaRef {
    let builder = SchemaBuilder::new_struct().optional();

    fields.into_iter().fold(builder, |builder, (name, schema)| builder.field(name, schema)).build()
}

fn orders() -> Arc<Layout> {
    let key = struct_schema([("id", schema::INT64.clone())]);
    let row = struct_schema([("id", schema::INT64.clone()), ("note", schema::OPTIONAL_STRING.clone())]);

    Arc::new(Layout::new(TABLE, Some(key), row))
}

fn header(operation: Operation, position: Option<Position>) -> RowHeader {
    RowHeader { operation, snapshot: SnapshotPart::None, position, has_before: false }
}

fn push(writer: &mut BlockWriter, header: &RowHeader, omitted: &[usize], values: &[Value]) -> connect_api::Result<()> {
    writer.push_row(header, omitted, |cells| {
        values.iter().for_each(|value| cells.push(value));
        Ok(())
    })
}

/// Returns a block with a read, an update that omits a value, and a delete.
fn three_orders() -> Bytes {
    let mut writer = BlockWriter::new(orders(), 0);
    let read = RowHeader { snapshot: SnapshotPart::Last, ..header(Operation::Read, None) };
    let update = header(Operation::Update, Some(Position { commit: 900, index: 2, time: 7 }));
    let delete = header(Operation::Delete, Some(Position { commit: 901, index: 1, time: 6 }));

    push(&mut writer, &read, &[], &[1i64.into(), 1i64.into(), "é".into()]).unwrap();
    push(&mut writer, &update, &[1], &[(-2i64).into(), (-2i64).into(), "?".into()]).unwrap();
    push(&mut writer, &delete, &[], &[1i64.into()]).unwrap();
    writer.finish()
}

/// Returns a block without a key, whose row has a value of every type.
fn all_types() -> (Bytes, SchemaRef, Vec<Value>) {
    let point = struct_schema([("x", schema::FLOAT64.clone())]);
    let described = SchemaBuilder::new(SchemaType::String).name("Label").version(3).doc("a label");

    let fields: [(_, SchemaRef, Value); 17] = [
        ("null", described.parameter("b", "1").parameter("a", "2").default_value("none").build(), Value::Null),
        ("boolean", schema::BOOLEAN.clone(), true.into()),
        ("int8", schema::INT8.clone(), i8::MIN.into()),
        ("int16", schema::INT16.clone(), i16::MAX.into()),
        ("int32", schema::INT32.clone(), i32::MIN.into()),
        ("int64", schema::INT64.clone(), i64::MIN.into()),
        ("float32", schema::FLOAT32.clone(), f32::NAN.into()),
        ("float64", schema::FLOAT64.clone(), (-0.0f64).into()),
        ("string", schema::STRING.clone(), "".into()),
        ("bytes", schema::BYTES.clone(), Bytes::from(vec![0; 300]).into()),
        ("decimal", logical::decimal(2).build(), Decimal::new(-12_345, 2).into()),
        ("date", logical::date().build(), Value::Date(-1)),
        ("time", logical::time().build(), Value::Time(1)),
        ("timestamp", logical::timestamp().build(), Value::Timestamp(i64::MAX)),
        ("array", SchemaBuilder::array(point.clone()).build(), vec![Value::Null].into()),
        ("map", SchemaBuilder::map(schema::STRING.clone(), None).build(), vec![("k".into(), 1.into())].into()),
        ("struct", point.clone(), Struct::from_values(point, vec![1.5f64.into()]).unwrap().into()),
    ];
    let row = struct_schema(fields.iter().map(|(name, schema, _)| (*name, schema.clone())));
    let values: Vec<Value> = fields.into_iter().map(|(_, _, value)| value).collect();

    let mut writer = BlockWriter::new(Arc::new(Layout::new(TABLE, None, row.clone())), 0);
    let update = RowHeader { has_before: true, ..header(Operation::Update, None) };
    push(&mut writer, &update, &[], &[values.clone(), values.clone()].concat()).unwrap();

    (writer.finish(), row, values)
}

#[test]
fn rows_are_read_as_they_were_written() {
    let bytes = three_orders();
    let block = BlockDecoder::default().decode(&bytes).unwrap();
    let [read, update, delete] = [0, 1, 2].map(|index| block.row(index));

    assert_eq!((row_count(&bytes), block.row_count(), block.layout().table()), (Some(3), 3, TABLE));
    assert_eq!((read.header.snapshot, read.header.position), (SnapshotPart::Last, None));
    assert_eq!((read.key, read.after), (&[1i64.into()][..], Some(&[1i64.into(), "é".into()][..])));
    assert_eq!((read.omitted, update.omitted, update.before), (&[][..], &[1][..], None));
    assert_eq!(*delete.header, header(Operation::Delete, Some(Position { commit: 901, index: 1, time: 6 })));
    assert_eq!((delete.key, delete.after), (&[1i64.into()][..], None));
}

#[test]
fn every_type_and_schema_survives() {
    let (bytes, schema, values) = all_types();
    let block = BlockDecoder::default().decode(&bytes).unwrap();

    assert_eq!((block.layout().key_schema(), block.layout().row_schema()), (None, &schema));
    assert_eq!((block.row(0).before, block.row(0).after), (Some(&values[..]), Some(&values[..])));
}

#[test]
fn version_1_does_not_change() {
    let stored: &[&[u8]] = &[
        b"\0CNB\x01\x03\0\0\0\x4f\x0apostgresql\x04shop\x06orders\x09\x06public",
        b"\x0b\x01\x02id\x03\0\0\0\0\0\0\x01\0\0\0\0\0",
        b"\x0b\x02\x02id\x03\0\0\0\0\0\0\x04note\x07\x01\0\0\0\0\0\x01\0\0\0\0\0",
        b"\x60\x06\x02\x06\x02\x09\x02\xc3\xa9",
        b"\x1a\x88\x0e\x04\x0e\x01\x01\x06\x03\x06\x03\x09\x01?",
        b"\x0b\x02\x01\x01\x06\x02",
    ];

    assert_eq!(three_orders(), stored.concat());
}

#[test]
fn blocks_of_one_layout_share_their_schemas() {
    let mut decoder = BlockDecoder::default();
    let [first, second] = [three_orders(), three_orders()].map(|bytes| decoder.decode(&bytes).unwrap());

    assert!(Arc::ptr_eq(first.layout(), second.layout()));
}

#[test]
fn block_that_was_decoded_ahead_is_only_returned_for_its_own_bytes() {
    let (orders, other) = (three_orders(), all_types().0);
    let row_counts = |blocks: &[&Bytes]| {
        let mut decoder = BlockDecoder::default();
        decoder.decode_ahead([&orders, &other].into_iter());

        Vec::from_iter(blocks.iter().map(|bytes| decoder.decode(bytes).ok().map(|block| block.row_count())))
    };

    assert_eq!(row_counts(&[&orders, &other]), [Some(3), Some(1)]);
    assert_eq!(row_counts(&[&other, &orders]), [Some(1), Some(3)]);
    assert_eq!(row_counts(&[&orders.slice(..orders.len() - 1)]), [None]);
}

#[test]
fn rejected_row_leaves_the_block_intact() {
    let mut writer = BlockWriter::new(orders(), 0);
    let position = |commit| Some(Position { commit, index: 1, time: 1 });
    let huge = Value::text("x".repeat(BYTES_MAX));

    push(&mut writer, &header(Operation::Create, position(1)), &[], &[1i64.into()]).unwrap_err();
    push(&mut writer, &header(Operation::Create, position(2)), &[], &[1i64.into(), 1i64.into(), huge]).unwrap_err();
    push(&mut writer, &header(Operation::Truncate, position(3)), &[], &[]).unwrap_err();
    push(&mut writer, &header(Operation::Delete, position(4)), &[], &[1i64.into()]).unwrap();

    let block = BlockDecoder::default().decode(&writer.finish()).unwrap();
    assert_eq!((block.row_count(), block.row(0).header.position), (1, position(4)));
}

#[test]
fn value_of_another_type_is_rejected() {
    let mut writer = BlockWriter::new(orders(), 0);
    push(&mut writer, &header(Operation::Delete, None), &[], &["1".into()]).unwrap();

    let error = BlockDecoder::default().decode(&writer.finish()).unwrap_err();
    assert_eq!(error.message(), "the record is a damaged block: a value does not match its schema");
}

#[test]
fn later_version_asks_for_an_upgrade() {
    let mut bytes = three_orders().to_vec();
    bytes[MAGIC.len()] = 2;

    let error = BlockDecoder::default().decode(&bytes.into()).unwrap_err();
    assert!(error.message().contains("version 2") && error.message().ends_with("Upgrade it"), "{error}");
}

#[test]
fn truncated_block_is_rejected() {
    let (bytes, ..) = all_types();

    for length in 0..bytes.len() {
        assert!(BlockDecoder::default().decode(&bytes.slice(..length)).is_err(), "{length}");
    }
}

#[test]
fn damaged_block_is_rejected_or_has_valid_rows() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut decoder = BlockDecoder::default();
    let samples = [three_orders(), all_types().0];
    let mut accepted = 0;

    for round in 0..20_000 {
        let mut bytes = samples[round % samples.len()].to_vec();
        for _ in 0..random.usize(1..4) {
            let index = random.usize(..bytes.len());
            bytes[index] = if random.bool() { random.u8(..20) } else { random.u8(..) };
        }

        let record = record("orders", bytes.into());
        let Ok(block) = decoder.decode(of(&record).unwrap()) else { continue };

        accepted += 1;
        for index in 0..block.row_count() {
            block.to_event(&record, index).unwrap();
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn expanded_row_is_a_change_event_with_its_own_stamp() {
    let mut record = record("shop.public.orders", three_orders());
    Stamper::new(5, Phase::Current, false).stamp(&mut record, "public.orders", None);

    let block = BlockDecoder::default().decode(of(&record).unwrap()).unwrap();
    let update = block.to_event(&record, 1).unwrap();
    let event = ChangeEvent::read(&update).unwrap().unwrap();
    let stamp = Stamp::of(&update).unwrap();

    assert_eq!((event.operation, event.table), (Operation::Update, TABLE));
    assert_eq!(event.after.unwrap().get("id"), Some(&Value::Int64(-2)));
    assert_eq!((stamp.run, stamp.sequence, stamp.position), (5, 1, block.row(1).header.position));
}
