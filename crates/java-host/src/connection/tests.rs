//! Tests for the connection to a connector or task. A fake replaces the host.

use connect_api::testing::{ConnectorRequests, MemoryOffsets};
use connect_api::{FieldMap, SinkTaskContext};
use futures_util::FutureExt;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::wire::tests::host_frame;

/// Error kinds in a failure frame.
const FATAL: u8 = 0;
const DATA_ERROR: u8 = 2;
const RETRIABLE: u8 = 3;

/// The host's end of a connection.
pub struct FakeHost(FramedSocket);

impl FakeHost {
    /// Receives the next frame, which must be of this kind.
    pub async fn expect_frame(&mut self, kind: ToHost) -> Payload {
        let (actual_kind, payload) = self.0.frames.next_raw().await.unwrap().expect("the worker closed the connection");
        assert_eq!(actual_kind, kind as u8, "expected a {kind:?} frame");
        payload
    }

    pub async fn send(&mut self, frame: FrameBuilder) {
        self.0.writer.write_all(&frame.finish()).await.unwrap();
    }

    pub async fn send_failure(&mut self, kind: u8, message: &str) {
        let mut out = host_frame(FromHost::Failed);
        out.u8(kind).text("a.Oops").text(message).text("a.Oops\n\tat a.B").text("guess").text("");
        self.send(out).await;
    }
}

/// Returns a connection and its fake host. Dropping the host simulates the JVM's exit.
pub fn connection(handlers: EventHandlers) -> (UnitConnection, FakeHost) {
    let (worker, host) = UnixStream::pair().unwrap();
    let exit = Box::pin(async { JvmError::fatal("the process exited with code 9") });
    (UnitConnection::new(FramedSocket::new(worker), handlers, exit), FakeHost(FramedSocket::new(host)))
}

#[tokio::test]
async fn blocked_host_can_stop_and_read_offsets() {
    let offsets = MemoryOffsets::default();
    let table = |name: &str| Arc::new(FieldMap::new().with("table", name));
    offsets.set(table("a"), Arc::new(FieldMap::new().with("row", 5_i64)));
    let (mut connection, mut host) =
        connection(EventHandlers { offsets: Some(Arc::new(offsets)), ..EventHandlers::default() });
    let plugin = tokio::spawn(async move {
        for _ in 0..10 {
            let mut batch = host_frame(FromHost::Batch);
            batch.text(&"x".repeat(1 << 20));
            host.send(batch).await;
        }
        host.expect_frame(ToHost::Stop).await;
        let mut request = host_frame(FromHost::ReadOffsets);
        request.i32(7).count(2);
        request.fields(Some(&table("b"))).unwrap().fields(Some(&table("a"))).unwrap();
        host.send(request).await;
        let mut response = host.expect_frame(ToHost::Offsets).await;
        assert_eq!(response.i32(), Ok(7));
        let found = response.list(4, Payload::fields).unwrap();
        host.send(host_frame(FromHost::Stopped)).await;
        found
    });
    assert_eq!(connection.next_frame().await.unwrap().kind, FromHost::Batch);
    // Discard frames, like a runner that was asked to stop.
    while connection.next_frame().now_or_never().is_some() {}
    connection.stop().await.unwrap();
    assert_eq!(plugin.await.unwrap(), [None, Some(FieldMap::new().with("row", 5_i64))]);
}

#[tokio::test]
async fn failed_offset_read_leaves_connection_usable() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut request = host_frame(FromHost::ReadOffsets);
    request.i32(7).count(0);
    host.send(request).await;

    let mut response = host.expect_frame(ToHost::Offsets).await;
    assert_eq!((response.i32(), response.i32()), (Ok(7), Ok(OFFSET_READ_FAILED)));
    assert!(response.failure().unwrap().to_connect_error().message().contains("not a source"));

    host.send(host_frame(FromHost::Stopped)).await;
    connection.stop().await.unwrap();
    assert!(connection.has_stopped());
}

#[tokio::test]
async fn response_to_cancelled_call_is_skipped() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    connection.send_request(FrameBuilder::new(ToHost::PutRetained).finish()).await;
    assert!(
        connection.expect_response(FromHost::Done).now_or_never().is_none(),
        "the call should be cancelled before the response arrives"
    );
    host.expect_frame(ToHost::PutRetained).await;
    host.send(host_frame(FromHost::Done)).await;
    connection.send_request(FrameBuilder::new(ToHost::PreCommit).finish()).await;
    host.expect_frame(ToHost::PreCommit).await;
    host.send(host_frame(FromHost::Committable)).await;
    connection.expect_response(FromHost::Committable).await.unwrap();
    connection.send_request(FrameBuilder::new(ToHost::PreCommit).finish()).await;
    host.send(host_frame(FromHost::Done)).await;
    let error = connection.expect_response(FromHost::Committable).await.unwrap_err();
    assert!(error.message().contains("Done"), "{error}");
}

#[tokio::test]
async fn connector_events_and_exit_reach_context() {
    let requests = ConnectorRequests::default();
    let (mut connection, mut host) =
        connection(EventHandlers { context: Some(requests.context()), ..EventHandlers::default() });
    let mut raised = host_frame(FromHost::ErrorRaised);
    raised.u8(FATAL).text("a.Gone").text("no table").bytes(None).text("guess").text("");
    host.send(host_frame(FromHost::Reconfigure)).await;
    host.send(raised).await;
    host.send(host_frame(FromHost::Configs)).await;
    connection.next_frame().await.unwrap();
    assert_eq!(requests.reconfigurations(), 1);
    assert_eq!(requests.take_errors()[0].message(), "a.Gone: no table");
    drop(host);
    let reason = "the process exited with code 9";
    for _ in 0..2 {
        assert_eq!(connection.next_frame().await.unwrap_err().message(), reason);
    }
    assert_eq!(requests.take_errors()[0].message(), reason);
    connection.stop().await.unwrap();
}

/// Records that the task reports between two calls are handled in the same way.
#[tokio::test]
async fn errant_records_are_reported_before_call_returns() {
    let context = SinkTaskContext::default();
    context.accept_errant_records(true);
    let (mut connection, mut host) =
        connection(EventHandlers { reports: context.errant_record_reporter(), ..EventHandlers::default() });
    let mut reported = host_frame(FromHost::ErrantRecord);
    reported
        .text("orders")
        .i32(2)
        .i64(7)
        .u8(DATA_ERROR)
        .text("a.Bad")
        .text("no number")
        .bytes(None)
        .text("guess")
        .text("");
    host.send(reported).await;
    host.send(host_frame(FromHost::AwaitingErrantRecords)).await;
    host.send(host_frame(FromHost::Done)).await;
    connection.next_frame().await.unwrap();
    let errant = context.take_errant_records();
    assert_eq!((errant[0].partition.to_string(), errant[0].offset), ("orders-2".to_owned(), 7));
    assert_eq!(errant[0].error.message(), "a.Bad: no number");
    context.copies_wanted().await;
}

#[tokio::test]
async fn stopping_connector_raises_no_errors() {
    let requests = ConnectorRequests::default();
    let (mut connection, mut host) =
        connection(EventHandlers { context: Some(requests.context()), ..EventHandlers::default() });
    let plugin = tokio::spawn(async move {
        host.expect_frame(ToHost::Stop).await;
        host.send_failure(FATAL, "the connection is closed").await;
        host.send(host_frame(FromHost::Stopped)).await;
    });
    assert_eq!(connection.stop().await.unwrap_err().message(), "a.Oops: the connection is closed");
    assert!(connection.has_stopped());
    plugin.await.unwrap();
    assert!(requests.take_errors().is_empty());
}

/// After a failed call, a sink task still has to flush earlier records and close its partitions.
#[tokio::test]
async fn failed_call_leaves_connection_usable() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    connection.send_request(FrameBuilder::new(ToHost::PutRetained).finish()).await;
    host.send_failure(RETRIABLE, "no connection").await;
    let error = connection.expect_response(FromHost::Done).await.unwrap_err();
    assert_eq!((error.message(), error.is_retriable()), ("a.Oops: no connection", false));
    connection.send_request(FrameBuilder::new(ToHost::PreCommit).finish()).await;
    host.send(host_frame(FromHost::Committable)).await;
    connection.expect_response(FromHost::Committable).await.unwrap();
}

#[tokio::test]
async fn calls_do_not_block_after_jvm_exit() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    host.send(host_frame(FromHost::Batch)).await;
    drop(host);
    assert_eq!(
        connection.next_frame().await.unwrap().kind,
        FromHost::Batch,
        "records sent before the exit should be delivered"
    );
    for _ in 0..2 {
        assert_eq!(connection.next_frame().await.unwrap_err().message(), "the process exited with code 9");
    }
    for _ in 0..10 {
        connection.send(FrameBuilder::new(ToHost::Commit).finish()).await;
    }
    connection.stop().await.unwrap();
    assert!(!connection.has_stopped(), "the stop was never confirmed");
}

#[tokio::test]
async fn unknown_frame_closes_connection() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let unknown_kind = 99;
    host.0.writer.write_all(&[1, 0, 0, 0, unknown_kind]).await.unwrap();
    let error = connection.next_frame().await.unwrap_err();
    assert_eq!(error.message(), "the Java process sent a frame of an unknown kind");
    drop(connection);
    assert!(host.0.frames.next_raw().await.unwrap().is_none(), "the socket should be closed");
}

#[tokio::test]
async fn acknowledgements_are_sent_together_and_before_a_stop() {
    use connect_api::RecordMetadata;
    use connect_api::source::Acknowledgements;

    let (mut connection, mut host) = connection(EventHandlers::default());
    let stored = |number| (number, RecordMetadata { partition: 1, offset: 100 + number as i64 });
    connection.acks.acknowledged(&[stored(0), stored(1)]);
    connection.acks.left_out(&[2]);
    let stopped = tokio::spawn(async move { connection.stop().await });
    let mut acks = host.expect_frame(ToHost::Ack).await;
    let acks = acks.list(20, |ack| Ok((ack.i64()?, ack.i32()?, ack.i64()?))).unwrap();
    assert_eq!(acks, [(0, 1, 100), (1, 1, 101), (2, -1, -1)]);
    host.expect_frame(ToHost::Stop).await;
    host.send(host_frame(FromHost::Stopped)).await;
    stopped.await.unwrap().unwrap();
}

/// The first request does not fit into the socket buffer, and the second is sent before the first has a response.
#[tokio::test]
async fn direct_requests_arrive_intact_and_in_order() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let blocks: Vec<Bytes> = (0..3000_u32).map(|number| vec![number as u8; 3000].into()).collect();
    let frame = |kind| {
        let mut out = FrameBuilder::new(kind);
        let blocks = blocks.iter().map(|block| (out.count(block.len()).size(), block)).collect();
        out.finish_with_blocks(blocks).unwrap()
    };
    // Let tokio register the socket as writable.
    tokio::task::yield_now().await;
    connection.send_request_direct(frame(ToHost::Put)).await;
    connection.send(FrameBuilder::new(ToHost::Commit).finish()).await;
    connection.send_request_direct(frame(ToHost::Prepare)).await;
    for (kind, blocks) in [(ToHost::Put, &blocks[..]), (ToHost::Commit, &[]), (ToHost::Prepare, &blocks[..])] {
        let mut payload = host.expect_frame(kind).await;
        assert!(blocks.iter().all(|block| payload.bytes().unwrap().as_ref() == Some(block)), "{kind:?}");
        assert!(payload.is_exhausted());
    }
}
