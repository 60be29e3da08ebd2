//! Tests for encoding and decoding the frames that the worker exchanges with a JVM, both valid and malformed.

use proptest::prelude::*;

use super::*;

/// Starts a frame from the host.
pub fn host_frame(kind: FromHost) -> FrameBuilder {
    FrameBuilder::with_raw_kind(kind as u8, 0)
}

/// Finishes a frame and returns its payload.
pub fn payload(frame: FrameBuilder) -> Payload {
    payload_of(&frame.finish())
}

pub fn payload_of(frame: &Bytes) -> Payload {
    Payload(frame.slice(HEADER_BYTES..))
}

async fn read(bytes: &[u8]) -> ReadResult<Option<Frame>> {
    FrameReader::new(bytes).next().await
}

#[test]
fn frame_round_trips() {
    let props = Props::from([("a".to_owned(), "1".to_owned()), ("ü".to_owned(), String::new())]);
    let partitions = [TopicPartition::new("orders", 0), TopicPartition::new("", 7)];
    let mut out = FrameBuilder::request(ToHost::Validate);
    out.props(&props).partitions(&partitions).bytes(None).bytes(Some(b"")).text("end");
    let mut read = payload(out.with_request_id(9));
    assert_eq!(read.i32(), Ok(9));
    assert_eq!(read.props(), Ok(props));
    assert_eq!(read.partitions(), Ok(partitions.to_vec()));
    assert_eq!((read.bytes(), read.bytes()), (Ok(None), Ok(Some(Bytes::new()))));
    assert_eq!((read.required_text(), read.u8()), (Ok("end".into()), Err(TRUNCATED)));
}

#[test]
fn null_props_are_omitted() {
    let mut out = host_frame(FromHost::Configs);
    out.count(2).text("a").bytes(None).text("b").text("2");
    assert_eq!(payload(out).props(), Ok(Props::from([("b".to_owned(), "2".to_owned())])));
}

#[test]
fn offset_rejects_non_scalar_values() {
    let offset = FieldMap::new().with("a", vec![Value::Int32(1)]);
    let error = host_frame(FromHost::Batch).fields(Some(&offset)).map(|_| ()).unwrap_err();
    assert!(error.message().contains("field a has type ARRAY"), "{error}");
}

#[tokio::test]
async fn invalid_frame_headers_are_rejected() {
    assert!(read(&[]).await.unwrap().is_none());
    assert!(
        read(&host_frame(FromHost::Stopped).finish()[..4]).await.unwrap().is_none(),
        "a partial frame should count as a closed connection"
    );
    assert_eq!(read(&host_frame(FromHost::Stopped).finish()).await.unwrap().unwrap().kind, FromHost::Stopped);
    assert_eq!(read(&[0, 0, 0, 0, 1]).await.unwrap_err(), BadFrame("an empty frame or one larger than 1 GiB"));
    assert_eq!(read(&[255; 5]).await.unwrap_err(), BadFrame("an empty frame or one larger than 1 GiB"));
    assert_eq!(read(&[1, 0, 0, 0, 99]).await.unwrap_err(), BadFrame("a frame of an unknown kind"));
}

#[tokio::test]
async fn frames_are_reassembled_from_partial_reads() {
    let (mut host, worker) = tokio::io::duplex(50);
    let mut long = host_frame(FromHost::Metrics);
    long.text(&"x".repeat(100_000));
    let frames = [&long.finish()[..], &host_frame(FromHost::Stopped).finish()[..]].concat();
    let written = tokio::spawn(async move { tokio::io::AsyncWriteExt::write_all(&mut host, &frames).await });
    let mut worker = FrameReader::new(worker);
    let mut first = worker.next().await.unwrap().unwrap();
    assert_eq!(first.payload.required_text().unwrap().len(), 100_000);
    assert_eq!(worker.next().await.unwrap().unwrap().kind, FromHost::Stopped);
    written.await.unwrap().unwrap();
    assert!(worker.next().await.unwrap().is_none());
}

#[test]
fn oversized_list_count_does_not_allocate() {
    let mut out = host_frame(FromHost::Configs);
    out.i32(i32::MAX).i32(0);
    assert_eq!(payload(out).list(4, Payload::i32), Err(TRUNCATED));
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        ".*".prop_map(|text| Value::from(&*text)),
        any::<i64>().prop_map(Value::Int64),
        any::<f64>().prop_map(Value::Float64),
        any::<bool>().prop_map(Value::Boolean),
        any::<Vec<u8>>().prop_map(|bytes| Value::Bytes(bytes.into())),
    ]
}

proptest! {
    #[test]
    fn fields_round_trip(fields in proptest::collection::vec((".{0,5}", value()), 0..5), next in any::<i32>()) {
        let fields: FieldMap = fields.iter().map(|(name, value)| (&**name, value.clone())).collect();
        let mut out = host_frame(FromHost::Batch);
        out.fields(Some(&fields)).unwrap().fields(None).unwrap().i32(next);
        let mut read = payload(out);
        let encoded = read.clone().encoded_fields().unwrap();
        prop_assert_eq!(read.fields().unwrap(), Some(fields.clone()));
        prop_assert_eq!(read.fields().unwrap(), None);
        prop_assert_eq!(read.i32(), Ok(next));
        let mut reencoded = host_frame(FromHost::Batch);
        reencoded.fields(Some(&fields)).unwrap();
        prop_assert_eq!(payload(reencoded).encoded_fields().unwrap(), encoded);
    }

    #[test]
    fn decoding_arbitrary_payload_never_panics(bytes in any::<Vec<u8>>()) {
        let payload = Payload(bytes.into());
        _ = payload.clone().fields();
        _ = payload.clone().props();
        _ = payload.clone().offsets();
        _ = payload.clone().failure();
        _ = payload.clone().list(8, Payload::bytes);
    }
}
