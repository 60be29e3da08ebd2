//! Tests for polling a Java source task. A fake replaces the host.

use connect_api::{FieldMap, TransactionEnd, Value};
use futures_util::FutureExt;
use futures_util::future::join;

use super::*;
use crate::connection::tests::connection;
use crate::rejection::ChainFailure;
use crate::wire::tests::host_frame;

/// A frame with one record.
fn batch(number: i64) -> FrameBuilder {
    let mut out = host_frame(FromHost::Batch);
    out.count(1).fields(Some(&FieldMap::new())).unwrap().fields(None).unwrap();
    out.count(1).i64(number).i32(0).i32(-1).text("orders").i32(-1).i64(-1).bytes(None).bytes(Some(b"value")).i32(0);
    out
}

/// A timeout that does not expire on a busy machine.
const LONG_WAIT: Duration = Duration::from_secs(600);

/// Polls until the host has responded. A single call gives up after [`POLL_WAIT`].
async fn poll_response(polls: &mut SourcePolls, connection: &mut UnitConnection) -> Result<Vec<SourceRecord>> {
    loop {
        let records = polls.poll(connection).await?;
        if !records.is_empty() || !polls.is_polling {
            return Ok(records);
        }
    }
}

#[tokio::test]
async fn host_polls_only_on_request() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut polls = SourcePolls::default();
    assert!(
        polls.poll(&mut connection).now_or_never().is_none(),
        "the poll should be cancelled, as when the runner has other work"
    );
    host.expect_frame(ToHost::Poll).await;
    host.send(batch(0)).await;
    host.send(batch(1)).await;
    host.send(host_frame(FromHost::Polled)).await;
    for expected in [1, 1, 0] {
        assert_eq!(poll_response(&mut polls, &mut connection).await.unwrap().len(), expected);
    }
    connection.send(FrameBuilder::new(ToHost::Commit).finish()).await;
    host.expect_frame(ToHost::Commit).await;
    let (polled, ()) = join(poll_response(&mut polls, &mut connection), async {
        host.expect_frame(ToHost::Poll).await;
        let mut retried = host_frame(FromHost::RetriableError);
        retried.u8(3).text("a.Busy").text("later").bytes(None).text("guess").text("");
        host.send(retried).await;
    })
    .await;
    assert!(polled.unwrap_err().is_retriable());
    assert!(polls.drain(&mut connection, 2 * POLL_WAIT).await.unwrap().is_empty(), "no poll is in progress");
}

/// The runner may cancel the poll between the `TransactionEnds` frame and the batch, in order to do other work.
#[tokio::test]
async fn transaction_ends_after_next_batch_even_if_delayed() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let transactions = TransactionContext::default();
    let mut polls = SourcePolls { transactions: Some(transactions.clone()), ..SourcePolls::default() };
    assert!(polls.poll(&mut connection).now_or_never().is_none());
    host.expect_frame(ToHost::Poll).await;
    let mut ends = host_frame(FromHost::TransactionEnds);
    let abort = 1;
    ends.u8(abort);
    host.send(ends).await;
    assert!(polls.poll(&mut connection).await.unwrap().is_empty(), "the batch has not arrived yet");
    assert!(transactions.take_ends(0).unwrap().is_empty());
    host.send(batch(0)).await;
    assert_eq!(poll_response(&mut polls, &mut connection).await.unwrap().len(), 1);
    assert!(transactions.take_ends(1).unwrap().into_iter().eq([(1, TransactionEnd::Abort)]));
}

/// The second of three records is rejected and retried.
#[tokio::test]
async fn records_are_converted_on_request() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (mut polls, mut converted) = (SourcePolls::default(), Vec::new());
    let plugin = async {
        host.expect_frame(ToHost::Poll).await;
        let mut polled = host_frame(FromHost::Unconverted);
        polled.count(1).fields(Some(&FieldMap::new().with("table", "a"))).unwrap().count(3);
        for row in 0..3_i64 {
            polled.i32(0).fields(Some(&FieldMap::new().with("row", row))).unwrap().text("orders");
        }
        host.send(polled).await;
        for (first, resume) in [(0, 0), (1, 1), (2, 0)] {
            let mut frame = host.expect_frame(ToHost::ConvertPolled).await;
            assert_eq!((frame.i32(), frame.u8()), (Ok(first), Ok(resume)));
            // One record per response, as happens with large records.
            let mut response = host_frame(FromHost::Converted);
            response.u8(1).text("orders").i32(-1).i64(-1).bytes(None).bytes(Some(b"value")).i32(0);
            if first == 0 {
                // Reject the second record's value with a retriable error, and include the record.
                response.u8(2).i32(-3).u8(3).text("a.Busy").text("later").bytes(None).text("guess").text("").u8(1);
                response.text("orders").i32(-1).i64(-1).i32(-1).u8(0).i32(-1).u8(8).text("content").i32(0);
            }
            host.send(response).await;
        }
    };
    let runner = async {
        let records = poll_response(&mut polls, &mut connection).await.unwrap();
        assert_eq!((records.len(), &*records[2].record.topic), (3, "orders"));
        assert_eq!(*records[2].source_offset, FieldMap::new().with("row", 2_i64));
        match polls.convert(&mut connection, 3, false, &mut converted).await.unwrap_err() {
            ChainFailure::Rejected(rejection) => {
                assert!(rejection.index == 1 && rejection.error.is_retriable());
                let content = rejection.record.map(|record| record.value.value);
                assert_eq!(content, Some(Value::from("content")), "the record should be available for logging");
            }
            ChainFailure::Fatal(error) => panic!("{error}"),
        }
        polls.convert(&mut connection, 2, true, &mut converted).await.unwrap();
    };
    join(runner, plugin).await;
    assert_eq!(converted.len(), 3);
}

/// After a failed poll, the runner still has to commit the records that were already sent, and stop the task.
#[tokio::test]
async fn failed_poll_still_allows_commit_and_stop() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut polls = SourcePolls::default();
    let (polled, ()) = join(poll_response(&mut polls, &mut connection), async {
        host.expect_frame(ToHost::Poll).await;
        let retriable = 3;
        host.send_failure(retriable, "no connection").await;
    })
    .await;
    assert!(!polled.unwrap_err().is_retriable(), "retriable errors use the RetriableError frame");
    connection.send(FrameBuilder::new(ToHost::Commit).finish()).await;
    host.expect_frame(ToHost::Commit).await;
    let (stopped, ()) = join(connection.stop(), async {
        host.expect_frame(ToHost::Stop).await;
        host.send(host_frame(FromHost::Stopped)).await;
    })
    .await;
    stopped.unwrap();
    assert!(connection.has_stopped());
}

#[tokio::test]
async fn final_poll_is_awaited_then_interrupted() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut polls = SourcePolls::default();
    assert!(polls.poll(&mut connection).now_or_never().is_none());
    host.expect_frame(ToHost::Poll).await;
    host.send(batch(0)).await;
    assert_eq!(polls.drain(&mut connection, LONG_WAIT).await.unwrap().len(), 1);
    tokio::time::pause();
    let (drained, ()) = join(polls.drain(&mut connection, 2 * POLL_WAIT), async {
        host.expect_frame(ToHost::EndPoll).await;
        host.send(batch(1)).await;
        host.send(host_frame(FromHost::Polled)).await;
    })
    .await;
    assert_eq!(drained.unwrap().len(), 1);
    for _ in 0..2 {
        assert!(polls.drain(&mut connection, 2 * POLL_WAIT).await.unwrap().is_empty());
    }
}
