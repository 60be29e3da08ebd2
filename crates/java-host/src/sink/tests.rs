//! Tests for the calls to a Java sink task. A fake replaces the host. The host "retains" converted records, so that a
//! retried `put` need not send them again.

use connect_api::Header;
use connect_api::testing::sink_records;
use futures_util::FutureExt;

use super::*;
use crate::connection::tests::{FakeHost, connection};
use crate::rejection::ChainFailure;
use crate::wire::tests::{host_frame, payload_of};

fn orders(partition: i32) -> TopicPartition {
    TopicPartition::new("orders", partition)
}

fn records(partition: i32, first: i64, count: usize) -> Vec<SinkRecord> {
    sink_records(&orders(partition), first, vec![Bytes::from_static(b"value"); count])
}

/// The outcomes that a `Done` frame reports: success, or a retriable error.
const SUCCESS: u8 = 0;
const RETRY: u8 = 1;

/// Builds a `Done` frame without context requests.
fn done(outcome: u8) -> FrameBuilder {
    let mut out = host_frame(FromHost::Done);
    out.u8(outcome).text("a.Busy: later").u8(0).i64(-1).i32(0).i32(0).i32(0);
    out
}

/// Calls `put`, checks that the host receives a frame of kind `expected`, and responds with `outcome`.
async fn put(
    calls: &mut SinkCalls,
    connection: &mut UnitConnection,
    host: &mut FakeHost,
    records: &[SinkRecord],
    expected: ToHost,
    outcome: u8,
) {
    let plugin = async {
        host.expect_frame(expected).await;
        host.send(done(outcome)).await;
    };
    let (put, ()) = futures_util::future::join(calls.put(connection, records), plugin).await;
    assert_eq!(put.is_err_and(|error| error.is_retriable()), outcome == RETRY);
}

#[tokio::test]
async fn records_are_resent_unless_host_retained_them() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut calls = SinkCalls::default();
    let two_partitions = [records(0, 5, 2), records(1, 5, 2)].concat();
    for (records, expected, outcome) in [
        (&two_partitions[..], ToHost::Put, RETRY),
        (&two_partitions[..], ToHost::PutRetained, RETRY),
        // Partition 0 was revoked.
        (&two_partitions[2..], ToHost::Put, RETRY),
        (&two_partitions[2..], ToHost::PutRetained, SUCCESS),
        // Nothing is retained after a successful call.
        (&two_partitions[2..], ToHost::Put, RETRY),
        // The records were consumed again, with one fewer. The retained records can only be put all together.
        (&two_partitions[2..3], ToHost::Put, RETRY),
        // The records were consumed again, this time with more of them.
        (&records(1, 5, 3)[..], ToHost::Put, RETRY),
        (&records(1, 6, 3)[..], ToHost::Put, SUCCESS),
        (&two_partitions[..0], ToHost::Put, RETRY),
        (&two_partitions[..0], ToHost::Put, SUCCESS),
    ] {
        put(&mut calls, &mut connection, &mut host, records, expected, outcome).await;
    }
    // The JVM drops the records of a closed partition, because the topic may have been recreated when it is reopened.
    put(&mut calls, &mut connection, &mut host, &two_partitions, ToHost::Put, RETRY).await;
    let plugin = async {
        assert_eq!(host.expect_frame(ToHost::Close).await.partitions(), Ok(vec![orders(0)]));
        host.send(done(SUCCESS)).await;
    };
    let (closed, ()) =
        futures_util::future::join(calls.open_or_close(&mut connection, ToHost::Close, &[orders(0)]), plugin).await;
    closed.unwrap();
    put(&mut calls, &mut connection, &mut host, &two_partitions[2..], ToHost::PutRetained, RETRY).await;
    put(&mut calls, &mut connection, &mut host, &two_partitions, ToHost::Put, SUCCESS).await;
}

/// Of four records, the second is rejected and skipped, and the third is dropped. A deduplicating transformation would
/// drop the others too if they passed through it twice.
#[tokio::test]
async fn prepared_records_are_not_resent() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (mut calls, mut prepared) = (SinkCalls::default(), Vec::new());
    let records = records(0, 5, 4);
    let plugin = async {
        let mut frame = host.expect_frame(ToHost::Prepare).await;
        assert_eq!((frame.u8(), frame.u8()), (Ok(1), Ok(0)), "expected a new batch");
        let mut rejected = host_frame(FromHost::Prepared);
        // One record passes, then transformation 0 rejects the next with a data error.
        rejected.u8(1).u8(2).i32(0).u8(2).text("a.Bad").text("no number").bytes(None).text("guess").text("").u8(0);
        host.send(rejected).await;
        let (dropped, passed) = (0, 1);
        for tags in [&[dropped][..], &[passed]] {
            let mut frame = host.expect_frame(ToHost::Prepare).await;
            assert_eq!((frame.u8(), frame.u8()), (Ok(0), Ok(0)), "expected the same batch to continue");
            let mut out = host_frame(FromHost::Prepared);
            for tag in tags {
                out.u8(*tag);
            }
            host.send(out).await;
        }
        // The first record succeeds on the second attempt.
        for outcome in [RETRY, SUCCESS, SUCCESS] {
            assert_eq!(host.expect_frame(ToHost::PutRetained).await.i32(), Ok(1));
            host.send(done(outcome)).await;
        }
    };
    let runner = async {
        match calls.prepare(&mut connection, &records, false, &mut prepared).await.unwrap_err() {
            ChainFailure::Rejected(rejection) => assert_eq!(rejection.index, 1),
            ChainFailure::Fatal(error) => panic!("{error}"),
        }
        calls.prepare(&mut connection, &records[2..], false, &mut prepared).await.unwrap();
        assert_eq!(prepared.iter().map(|record| record.original_offset).collect::<Vec<_>>(), [5, 8]);
        // The runner puts the records one at a time to isolate a bad record.
        calls.put(&mut connection, &prepared[..1]).await.unwrap_err();
        calls.put(&mut connection, &prepared[..1]).await.unwrap();
        calls.put(&mut connection, &prepared[1..]).await.unwrap();
    };
    futures_util::future::join(runner, plugin).await;
}

#[test]
fn records_are_grouped_by_partition() {
    let mut records = [records(0, 5, 2), records(1, 7, 1)].concat();
    let header = SchemaAndValue::new(None, Bytes::from_static(b"1"));
    records[1].record.headers.push(Header { key: "h".into(), value: header });
    records[1].record.timestamp = Some(99);
    records[1].timestamp_type = TimestampType::LogAppendTime;
    records[2].record.value.value = Value::Null;
    // A transformation cannot change a record's original partition.
    records[2].record.topic = "elsewhere".into();
    let read = payload_of(&put_frame(&records).unwrap()).list(12, |group| {
        let partition = group.partition()?;
        let count = group.i32()?;
        assert_eq!(group.i32(), Ok(IN_FRAME));
        assert_eq!(group.i32(), Ok(if partition == orders(0) { 34 + 44 } else { 29 }));
        let mut records = Vec::new();
        for _ in 0..count {
            let data = (group.i64()?, group.i64()?, group.u8()?, group.bytes()?, group.bytes()?);
            records.push((data, group.list(8, |header| Ok((header.required_text()?, header.bytes()?)))?));
        }
        Ok((partition, records))
    });
    let value = || Some(Bytes::from_static(b"value"));
    let headers = vec![("h".into(), Some(Bytes::from_static(b"1")))];
    let expected = vec![
        (orders(0), vec![((5, -1, 0, None, value()), vec![]), ((6, 99, 2, None, value()), headers)]),
        (orders(1), vec![((7, -1, 0, None, None), vec![])]),
    ];
    assert_eq!(read, Ok(expected));
    let text = sink_records(&orders(0), 0, ["text"]);
    assert!(put_frame(&text).unwrap_err().message().contains("STRING"));
}

/// If a block were freed while the JVM is reading it, the next fetch could overwrite it.
#[tokio::test]
async fn block_stays_allocated_until_host_responds() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let buffer = SharedBuffer::open();
    let mut calls = SinkCalls { buffer: buffer.clone(), ..SinkCalls::default() };
    let block = || buffer.block(1 << 20, |block| block.fill(7));
    let (blocks, partition) = ([block(), Bytes::from_static(&[9])], orders(0));
    let runs = blocks.each_ref().map(|block| RecordRun { partition: &partition, offsets: 5..=9, count: 3, block });
    let result = calls.put_runs(&mut connection, &[runs.into()]).now_or_never();
    assert!(result.is_none(), "the call should be cancelled before the response arrives");
    drop(blocks);

    let mut frame = host.expect_frame(ToHost::Put).await;
    assert_eq!(frame.i32(), Ok(2));
    for (offset, bytes) in [(0, 1 << 20), (IN_FRAME, 1)] {
        assert_eq!((frame.partition(), frame.i32()), (Ok(orders(0)), Ok(3)));
        assert_eq!((frame.i32(), frame.i32()), (Ok(offset), Ok(bytes)));
    }
    assert_eq!((frame.u8(), frame.is_exhausted()), (Ok(9), true));
    assert_eq!(buffer.offset_of(&block()), Some(1 << 20));
    host.send(done(SUCCESS)).await;
    calls.wait_for_done(&mut connection).await.unwrap();
    assert_eq!(buffer.offset_of(&block()), Some(0));
}

#[tokio::test]
async fn host_reports_completed_batches_and_retains_failed_one() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let (buffer, partition) = (SharedBuffer::open(), orders(0));
    let mut calls = SinkCalls { buffer: buffer.clone(), ..SinkCalls::default() };
    let blocks = [1 << 20, 1 << 20, 1 << 20, 1, 1 << 20].map(|size| buffer.block(size, |block| block.fill(7)));
    let batch = |(at, block)| vec![RecordRun { partition: &partition, offsets: at..=at, count: 1, block }];
    let batches: Vec<_> = (0..).zip(&blocks).map(batch).collect();
    let puts_succeeded = |count| {
        let mut out = host_frame(FromHost::PutsSucceeded);
        out.i32(count);
        out
    };

    host.send(puts_succeeded(1)).await;
    host.send(done(RETRY)).await;
    let (count, last) = calls.put_runs(&mut connection, &batches).await;
    assert_eq!((count, last.unwrap_err().is_retriable()), (1, true));
    let mut frame = host.expect_frame(ToHost::Put).await;
    for offset in [0, 1 << 20, 2 << 20] {
        let runs = frame.list(12, |run| Ok((run.partition()?, run.i32()?, run.i32()?, run.i32()?)));
        assert_eq!(runs, Ok(vec![(orders(0), 1, offset, 1 << 20)]));
    }
    assert!(frame.is_exhausted(), "the next batch is not in the shared buffer");

    host.send(done(SUCCESS)).await;
    assert!(matches!(calls.put_runs(&mut connection, &batches[1..]).await, (0, Ok(()))));
    host.expect_frame(ToHost::PutRetained).await;

    host.send(puts_succeeded(1)).await;
    host.send(done(SUCCESS)).await;
    assert!(matches!(calls.put_runs(&mut connection, &batches[2..]).await, (0, Err(_))), "no second batch was sent");
}

#[test]
fn blocks_are_sent_inline_without_shared_buffer() {
    let block = SharedBuffer::open().block(1 << 20, |block| block.fill(7));
    let run = RecordRun { partition: &orders(0), offsets: 5..=9, count: 3, block: &block };
    assert!(put_runs_frame(&[vec![run]], &SharedBuffer::default()).unwrap().concat().ends_with(&block));
}

#[tokio::test]
async fn context_requests_apply_even_if_call_fails() {
    let (mut connection, mut host) = connection(EventHandlers::default());
    let mut calls = SinkCalls::default();
    let mut response = host_frame(FromHost::Done);
    response.u8(1).text("a.Busy: later").u8(1).i64(250).i32(1).partition(&orders(0)).i64(3);
    response.partitions(&[orders(1)]).partitions(&[orders(2)]);
    host.send(response).await;
    let offsets = Offsets::from([(orders(0), 9)]);
    let error = calls.pre_commit(&mut connection, &offsets).await.unwrap_err();
    assert_eq!((error.message(), error.is_retriable()), ("a.Busy: later", true));
    let requests = calls.context.take_requests();
    assert_eq!((requests.commit, requests.timeout), (true, Some(Duration::from_millis(250))));
    assert_eq!(requests.rewinds, Offsets::from([(orders(0), 3)]));
    assert_eq!((requests.pause, requests.resume), (vec![orders(1)], vec![orders(2)]));

    // Context requests are also applied from a `preCommit` response, because after a rewind the next `put` must not
    // receive later records.
    let mut response = host_frame(FromHost::Committable);
    response.u8(0).i64(-1).i32(1).partition(&orders(0)).i64(4).i32(0).i32(0);
    response.i32(1).partition(&orders(0)).i64(7);
    host.send(response).await;
    assert_eq!(calls.pre_commit(&mut connection, &offsets).await.unwrap(), Offsets::from([(orders(0), 7)]));
    assert_eq!(calls.context.take_requests().rewinds, Offsets::from([(orders(0), 4)]));
    host.expect_frame(ToHost::PreCommit).await;
    assert_eq!(host.expect_frame(ToHost::PreCommit).await.offsets(), Ok(vec![(orders(0), 9)]));
}
