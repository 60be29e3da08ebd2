//! Tests for sending records through converters and transformations in a JVM. A fake replaces the host.

use connect_api::testing::sink_records;
use connect_api::{ErrorKind, FieldMap, SchemaAndValue, SourceOffset, TopicPartition, Value, schema};
use futures_util::future::join;

use super::*;
use crate::connection::tests::{FakeHost, connection};
use crate::rejection::{ChainFailure, RecordRejection};
use crate::wire::Payload;
use crate::wire::tests::host_frame;

/// Returns one record per string, from the tables `a` and `b`.
fn source_records(strings: &[&str]) -> Vec<SourceRecord> {
    let table = |name: &str| Arc::new(FieldMap::new().with("table", name));
    let (a, b): (SourcePartition, SourcePartition) = (table("a"), table("b"));
    let record = |(row, text): (usize, &&str)| SourceRecord {
        source_partition: if row < 2 { a.clone() } else { b.clone() },
        source_offset: SourceOffset::new(FieldMap::new().with("row", row as i64)),
        record: Record::new("orders", SchemaAndValue::new(schema::STRING.clone(), *text)),
    };
    strings.iter().enumerate().map(record).collect()
}

/// Decodes the position tags and values of a `Convert` frame that does not resume a rejected record.
fn decode_request(reader: &mut DataDecoder, mut frame: Payload) -> (Vec<u8>, Vec<Value>) {
    assert_eq!(frame.u8(), Ok(0));
    reader.begin(&mut frame).unwrap();
    let (mut position_tags, mut values) = (Vec::new(), Vec::new());
    while !frame.is_exhausted() {
        position_tags.push(frame.u8().unwrap());
        if position_tags.last() == Some(&OTHER_PARTITION) {
            frame.fields().unwrap();
        }
        if position_tags.last() != Some(&NO_POSITION) {
            frame.fields().unwrap();
        }
        assert_eq!((frame.required_text(), frame.i32(), frame.i64()), (Ok("orders".into()), Ok(-1), Ok(-1)));
        assert_eq!(reader.read(&mut frame).unwrap(), SchemaAndValue::NULL);
        values.push(reader.read(&mut frame).unwrap().value);
        assert_eq!(frame.i32(), Ok(0));
    }
    (position_tags, values)
}

/// Builds a `Converted` response. `None` stands for a dropped record.
fn response(strings: &[Option<&str>]) -> FrameBuilder {
    let mut out = host_frame(FromHost::Converted);
    for text in strings {
        match text {
            Some(text) => {
                out.u8(1).text("elsewhere").i32(3).i64(99).bytes(None).text(text).i32(1).text("h").text("1");
            }
            None => _ = out.u8(0),
        }
    }
    out
}

/// Error kinds, as encoded in a frame.
const DATA_ERROR: u8 = 2;
const RETRIABLE_ERROR: u8 = 3;

/// Appends a rejection with the given part and error kind to a response.
fn append_rejection(response: &mut FrameBuilder, part: i32, kind: u8) {
    response
        .u8(2)
        .i32(part)
        .u8(kind)
        .text("a.Bad")
        .text("no number")
        .text("a.Bad\n\tat a.B")
        .text("guess")
        .text("")
        .u8(0);
}

fn expect_rejection<T>(result: ChainResult<T>) -> RecordRejection {
    match result {
        Err(ChainFailure::Rejected(rejection)) => *rejection,
        Err(ChainFailure::Fatal(error)) => panic!("{error}"),
        Ok(_) => panic!("expected a rejection"),
    }
}

#[tokio::test]
async fn converted_records_are_returned_in_order() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut transfer = BatchTransfer { include_positions: true, ..BatchTransfer::default() };
    let plugins = async {
        let frame = host.expect_frame(ToHost::Convert).await;
        let (position_tags, values) = decode_request(&mut DataDecoder::default(), frame);
        assert_eq!(position_tags, [OTHER_PARTITION, SAME_PARTITION, OTHER_PARTITION]);
        assert_eq!(values, ["x", "y", "z"].map(Value::from));
        host.send(response(&[Some("X"), None, Some("Z")])).await;
    };
    let (records, mut converted) = (source_records(&["x", "y", "z"]), Vec::new());
    let (result, ()) = join(transfer.convert(&mut connection, &records, false, &mut converted), plugins).await;
    result.unwrap();
    let bytes = |text: &'static str| SchemaAndValue::new(None, Bytes::from_static(text.as_bytes()));
    let expected = |text| Record {
        kafka_partition: Some(3),
        timestamp: Some(99),
        headers: vec![Header { key: "h".into(), value: bytes("1") }],
        ..Record::new("elsewhere", bytes(text))
    };
    assert_eq!(converted, [Some(expected("X")), None, Some(expected("Z"))]);
}

/// Converts three records that span two frames.
async fn convert(
    transfer: &mut BatchTransfer,
    connection: &mut UnitConnection,
    host: &mut FakeHost,
    reader: &mut DataDecoder,
    second_response: FrameBuilder,
) -> ChainResult<Vec<Option<Record>>> {
    let long = "x".repeat(FRAME_SIZE * 2 / 3);
    let records = source_records(&[&long, &long, "z"]);
    let plugins = async {
        let (position_tags, values) = decode_request(reader, host.expect_frame(ToHost::Convert).await);
        assert_eq!((position_tags, values.len()), (vec![NO_POSITION; 2], 2));
        host.send(response(&[Some("X"), Some("Y")])).await;
        let (_, values) = decode_request(reader, host.expect_frame(ToHost::Convert).await);
        assert_eq!(values, [Value::from("z")]);
        host.send(second_response).await;
    };
    let mut converted = Vec::new();
    let (result, ()) = join(transfer.convert(connection, &records, false, &mut converted), plugins).await;
    result.map(|()| converted)
}

#[tokio::test]
async fn large_batch_is_split_and_rejection_index_spans_frames() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (mut transfer, mut reader) = (BatchTransfer::default(), DataDecoder::default());
    let all = convert(&mut transfer, &mut connection, &mut host, &mut reader, response(&[Some("Z")])).await;
    assert_eq!(all.unwrap().len(), 3);
    for (part_code, part) in [
        (-1, ChainPart::Record),
        (-2, ChainPart::Key),
        (-3, ChainPart::Value),
        (-4, ChainPart::Header),
        (1, ChainPart::Transformation(1)),
    ] {
        let mut rejecting = response(&[]);
        append_rejection(&mut rejecting, part_code, DATA_ERROR);
        let failed = convert(&mut transfer, &mut connection, &mut host, &mut reader, rejecting).await;
        let RecordRejection { index, part: found, error, .. } = expect_rejection(failed);
        assert_eq!((index, found), (2, part));
        assert_eq!((error.kind(), error.message()), (ErrorKind::Data, "a.Bad: no number"));
        // Reset the batch limit.
        transfer.batch_limit = BatchLimit::default();
    }
}

#[tokio::test]
async fn rejection_keeps_earlier_records_and_shrinks_later_frames() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (mut transfer, mut reader) = (BatchTransfer::default(), DataDecoder::default());
    let (records, mut converted) = (source_records(&["a", "b", "c", "d", "e"]), Vec::new());
    let plugins = async {
        assert_eq!(decode_request(&mut reader, host.expect_frame(ToHost::Convert).await).1.len(), 5);
        let mut first = response(&[Some("A"), None]);
        let value_part = -3;
        append_rejection(&mut first, value_part, RETRIABLE_ERROR);
        host.send(first).await;
    };
    let (result, ()) = join(transfer.convert(&mut connection, &records, false, &mut converted), plugins).await;
    let rejection = expect_rejection(result);
    assert!(rejection.index == 2 && rejection.error.is_retriable() && converted.len() == 2, "{rejection:?}");
    let plugins = async {
        for (resume, expected) in [(1, &["c"][..]), (0, &["d", "e"])] {
            let mut frame = host.expect_frame(ToHost::Convert).await;
            assert_eq!(frame.u8(), Ok(resume));
            reader.begin(&mut frame).unwrap();
            let mut count = 0;
            while !frame.is_exhausted() {
                assert_eq!((frame.u8(), frame.required_text()), (Ok(NO_POSITION), Ok("orders".into())));
                assert_eq!((frame.i32(), frame.i64()), (Ok(-1), Ok(-1)));
                reader.read(&mut frame).unwrap();
                assert_eq!(reader.read(&mut frame).unwrap().value, Value::from(expected[count]));
                assert_eq!(frame.i32(), Ok(0));
                count += 1;
            }
            host.send(response(&vec![Some("X"); count])).await;
        }
    };
    let (result, ()) = join(transfer.convert(&mut connection, &records[2..], true, &mut converted), plugins).await;
    result.unwrap();
    assert_eq!(converted.len(), 5);
}

#[tokio::test]
async fn unencodable_value_rejects_its_record() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (mut records, mut converted) = (source_records(&["x", "y"]), Vec::new());
    records[1].record.key.value = (0..=1000).fold(Value::Null, |value, _| Value::from(vec![value]));
    let plugins = async {
        assert_eq!(
            decode_request(&mut DataDecoder::default(), host.expect_frame(ToHost::Convert).await).1,
            [Value::from("x")]
        );
        host.send(response(&[Some("X")])).await;
    };
    let mut transfer = BatchTransfer::default();
    let (result, ()) = join(transfer.convert(&mut connection, &records, false, &mut converted), plugins).await;
    let rejection = expect_rejection(result);
    assert_eq!((rejection.index, rejection.part, converted.len()), (1, ChainPart::Key, 1));
    assert!(rejection.error.message().contains("nested"), "{rejection:?}");
}

#[tokio::test]
async fn sink_records_are_returned_deserialized() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut transfer = BatchTransfer::default();
    let raw = ["x", "y", "z"].map(|text: &'static str| Bytes::from_static(text.as_bytes()));
    let records = sink_records(&TopicPartition::new("orders", 2), 5, raw);
    let mut writer = DataEncoder::default();
    let mut response = host_frame(FromHost::ConvertedForSink);
    writer.begin(&mut response);
    response.u8(0);
    for text in ["Y", "Z"] {
        response.u8(1).text("elsewhere").i32(2).i64(-1);
        writer.write(&mut response, &SchemaAndValue::NULL).unwrap();
        writer.write(&mut response, &SchemaAndValue::new(schema::STRING.clone(), text)).unwrap();
        response.i32(0);
    }
    let plugins = async {
        let mut frame = host.expect_frame(ToHost::ConvertForSink).await;
        assert_eq!(frame.u8(), Ok(0));
        assert_eq!((frame.i32(), frame.i32()), (Ok(0), Ok(1)), "expected no cached schemas and one partition");
        host.send(response).await;
    };
    let mut converted = Vec::new();
    let (result, ()) =
        join(transfer.convert_sink_records(&mut connection, &records, false, &mut converted), plugins).await;
    result.unwrap();
    let found: Vec<_> =
        converted.iter().map(|record| (record.original_offset, record.value.value.to_string())).collect();
    assert_eq!(found, [(6, "Y".to_owned()), (7, "Z".to_owned())]);
    assert_eq!((&*converted[0].topic, &converted[0].original), ("elsewhere", &records[1].original));
    assert_eq!(transfer.decoder.schema_count(), 1);
}
