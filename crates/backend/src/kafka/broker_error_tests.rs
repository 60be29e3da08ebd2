//! Tests for the handling of broker error codes. A request either is retried until it succeeds, or fails with an error
//! whose variant indicates what to do and whose message names the topic, group or ID. The same codes are retriable as
//! in Java's clients.

use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future;
use rdkafka::ClientConfig;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;
use rdkafka::bindings::rd_kafka_resp_err_t::*;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, DefaultProducerContext, Producer};
use rdkafka::types::RDKafkaApiKey as Api;

use super::native::push_mock_errors;
use super::open;
use crate::kafka::mock::mock_cluster;
use crate::{
    Ack, Backend, BackendError, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordWriter, Result,
    StartOffset, TopicPartition, pipelined_writer,
};

/// Timeout for operations that must eventually succeed.
const TIMEOUT: Duration = Duration::from_secs(60);
const GROUP: &str = "connect-sink";
const TRANSACTIONAL_ID: &str = "connect-cluster-workers";
/// How many times each error is injected: more than once, but below the client's retry limit.
const INJECTED_ERROR_COUNT: usize = 2;

/// Codes that librdkafka has no special handling for. It does not even define `TRANSACTIONAL_ID_NOT_FOUND`.
const INCONSISTENT_TOPIC_ID: i32 = 103;
const TRANSACTIONAL_ID_NOT_FOUND: i32 = 105;
const TRANSACTION_ABORTABLE: i32 = 120;

type Cluster = MockCluster<'static, DefaultProducerContext>;

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestOutcome {
    /// The request succeeds because the client retries internally.
    Done,
    /// The caller retries.
    Retriable,
    /// The caller aborts the transaction and retries in a new one.
    Abortable,
    /// The caller fails with the error.
    Rejected,
    /// Another writer holds the transactional ID.
    Fenced,
    /// The reader must reset its position.
    OutOfRange,
    /// The client is unusable.
    Fatal,
    /// The caller reports the missing ACL.
    MissingAcl,
    /// The record was purged, and its owner must resend it.
    Purged,
    /// No response within [`TIMEOUT`]. No test expects this.
    Hangs,
}

use RequestOutcome::{Abortable, Done, Fatal, Fenced, Hangs, MissingAcl, OutOfRange, Purged, Rejected, Retriable};

impl RequestOutcome {
    fn from_result<T>(result: &Result<T>) -> RequestOutcome {
        match result {
            Ok(_) => Done,
            Err(BackendError::Retriable(_) | BackendError::UnknownPartition(_)) => Retriable,
            Err(BackendError::Abortable(_)) => Abortable,
            Err(BackendError::Fenced(_)) => Fenced,
            Err(BackendError::OffsetOutOfRange(_)) => OutOfRange,
            Err(BackendError::Fatal(_)) => Fatal,
            Err(BackendError::TransactionalIdAuthorization(_)) => MissingAcl,
            Err(BackendError::Purged) => Purged,
            Err(_) => Rejected,
        }
    }
}

/// For each code, runs the request against a cluster that returns the code [`INJECTED_ERROR_COUNT`] times, and asserts
/// the expected outcome. An error message must contain `expected_name`. `broker_only_cases` holds codes that librdkafka
/// only passes through.
async fn assert_outcomes<T, F: Future<Output = Result<T>>>(
    api: Api,
    expected_name: &str,
    cases: &[(Code, RequestOutcome)],
    broker_only_cases: &[(i32, RequestOutcome)],
    request: impl Fn(Arc<dyn Backend>, Box<dyn FnOnce()>) -> F,
) {
    let run_case = async |(code, expected): (i32, RequestOutcome)| {
        // See `mock_cluster`.
        openssl::init();
        let mock_owner: Rc<BaseProducer> =
            Rc::new(ClientConfig::new().set("test.mock.num.brokers", "1").create().unwrap());
        let cluster = mock_owner.client().mock_cluster().expect("the client has a mock cluster");
        cluster.create_topic("orders", 1, 1).unwrap();
        let backend: Arc<dyn Backend> = open(&cluster.bootstrap_servers(), &ClientSettings::new()).unwrap();
        let injector = Rc::clone(&mock_owner);
        let inject_error = Box::new(move || push_mock_errors(injector.client(), api, &[code; INJECTED_ERROR_COUNT]));
        let (found, text) = match tokio::time::timeout(TIMEOUT, request(backend, inject_error)).await {
            Ok(result) => {
                (RequestOutcome::from_result(&result), result.err().map(|error| error.to_string()).unwrap_or_default())
            }
            Err(_) => (Hangs, String::new()),
        };
        // A fencing error concerns the transactional ID and names no topic.
        let is_named = found == Fenced || text.is_empty() || text.contains(expected_name);
        (found != expected || !is_named).then(|| format!("{code}: got {found:?}, expected {expected:?}: {text}"))
    };
    let cases = cases.iter().map(|(code, expected)| (*code as i32, *expected));
    let cases: Vec<_> = cases.chain(broker_only_cases.iter().copied()).collect();
    let mismatches: Vec<_> =
        future::join_all(cases.iter().map(|case| run_case(*case))).await.into_iter().flatten().collect();
    assert!(mismatches.is_empty(), "{api:?}\n{}", mismatches.join("\n"));
}

fn record() -> ProducerRecord {
    ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("orders", "key", Some("value".into())) }
}

async fn write(backend: &Arc<dyn Backend>) -> Result<()> {
    write_with(&*backend.writer(&ClientSettings::new(), 1 << 20)?).await
}

async fn write_with(writer: &dyn RecordWriter) -> Result<()> {
    writer.send(&[record()])?;
    let mut acks = Vec::new();
    while acks.is_empty() {
        writer.changed().await;
        writer.take_acks(&mut acks);
    }
    match acks.remove(0) {
        Ack::Delivered { .. } => Ok(()),
        Ack::Failed { error, .. } => Err(error),
    }
}

#[tokio::test]
async fn produce_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, Done),
        (RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE, Done),
        (RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, Done),
        (RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, Done),
        (RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND, Done),
        (RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR, Done),
        (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, Done),
        (RD_KAFKA_RESP_ERR_INVALID_MSG, Done),
        (RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, Rejected),
        (RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED, Rejected),
        (RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, Rejected),
        (RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE, Rejected),
        (RD_KAFKA_RESP_ERR_POLICY_VIOLATION, Rejected),
        (RD_KAFKA_RESP_ERR_INVALID_RECORD, Rejected),
        (RD_KAFKA_RESP_ERR_INVALID_REQUIRED_ACKS, Rejected),
        (RD_KAFKA_RESP_ERR_UNKNOWN, Rejected),
    ];
    let broker_only_cases = [(INCONSISTENT_TOPIC_ID, Retriable), (TRANSACTION_ABORTABLE, Rejected)];
    assert_outcomes(Api::Produce, "orders-0", &cases, &broker_only_cases, async |backend, inject_error| {
        write(&backend).await?;
        inject_error();
        write(&backend).await
    })
    .await;
}

/// Returns a mock cluster with one topic, and a backend for it.
fn cluster() -> (Cluster, Arc<dyn Backend>) {
    let cluster = mock_cluster(1);
    cluster.create_topic("orders", 1, 1).unwrap();
    let backend = open(&cluster.bootstrap_servers(), &ClientSettings::new()).unwrap();
    (cluster, backend)
}

/// Like a broker that does not know the producer yet, the mock accepts any sequence number.
#[tokio::test]
async fn rejected_batch_is_not_acknowledged_by_the_success_of_the_next() {
    let (cluster, backend) = cluster();
    let unbatched = ClientSettings::from([("batch.size".to_owned(), "1".to_owned())]);
    let writer = backend.writer(&unbatched, 1 << 20).unwrap();
    write_with(&*writer).await.unwrap();
    // The delay keeps both batches in flight at once.
    cluster.broker_round_trip_time(1, Duration::from_millis(500)).unwrap();
    cluster.request_errors(Api::Produce, &[RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION]);
    assert_eq!(writer.send(&[record(), record()]).unwrap(), 2);
    writer.flush(TIMEOUT).await.unwrap();
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    let is_reported = matches!(
        acks[..],
        [
            Ack::Failed { sequence: 1, error: BackendError::Retriable(_), .. },
            Ack::Delivered { first: 2, offset: 1, .. }
        ]
    );
    assert!(is_reported, "{acks:?}");
}

#[tokio::test]
async fn oversized_batch_is_retried_smaller_unless_single_record() {
    let (cluster, backend) = cluster();
    write(&backend).await.unwrap();
    let writer = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    cluster.request_errors(Api::Produce, &[RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
    let result = write_with(&*writer).await;
    assert!(matches!(result, Err(BackendError::BatchTooLarge(_))), "{result:?}");
    let smaller = writer.with_smaller_batches().expect("the batch size can be reduced").unwrap();
    write_with(&*smaller).await.unwrap();
    let unbatched = ClientSettings::from([("batch.size".to_owned(), "1".to_owned())]);
    let unbatched = backend.writer(&unbatched, 1 << 20).unwrap();
    cluster.request_errors(Api::Produce, &[RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
    let result = write_with(&*unbatched).await;
    let Err(BackendError::RecordTooLarge(text)) = &result else { panic!("expected RecordTooLarge, got {result:?}") };
    assert!(text.contains("max.message.bytes"), "{text}");
    assert!(unbatched.with_smaller_batches().is_none());
}

/// If a transaction fails because a batch is too large, the task starts its next transaction with smaller batches.
#[tokio::test]
async fn transaction_reports_oversized_batch() {
    let (cluster, backend) = cluster();
    let writer = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    let handle = pipelined_writer(&writer, 1 << 20).unwrap();
    writer.begin().unwrap();
    cluster.request_errors(Api::Produce, &[RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
    let reason = match write_with(&*handle).await {
        Err(BackendError::Purged) => writer.abort_reason(),
        written => written.err(),
    };
    assert!(matches!(reason, Some(BackendError::BatchTooLarge(_))), "{reason:?}");
    assert!(writer.shrink_batches());
}

/// A source task writes its offsets as the last records of a transaction, in a separate call. If those records
/// lingered, every transaction would take an extra `linger.ms`.
#[tokio::test]
async fn last_records_of_transaction_do_not_linger() {
    let (_cluster, backend) = cluster();
    let long_linger = ClientSettings::from([("linger.ms".to_owned(), "50000".to_owned())]);
    let writer = backend.transactional_writer(&long_linger, TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    let sent = tokio::time::timeout(TIMEOUT / 2, writer.send(&[record()])).await;
    sent.expect("the record should be sent without lingering").unwrap();
    writer.commit(TIMEOUT).await.unwrap();
}

/// librdkafka itself would accept and acknowledge the record after the oversized one.
#[tokio::test]
async fn later_records_do_not_overtake_oversized_record() {
    let (_cluster, backend) = cluster();
    let settings = ClientSettings::from([("message.max.bytes".to_owned(), "1000".to_owned())]);
    let writer = backend.writer(&settings, 1 << 20).unwrap();
    let record_of_size = |bytes| ProducerRecord { value: Some(vec![0; bytes].into()), key: None, ..record() };
    let records = [964, 965, 1].map(record_of_size);
    assert_eq!(writer.send(&records).unwrap(), 1);
    let sent = writer.send(&records[1..]);
    assert!(matches!(sent, Err(BackendError::RecordTooLarge(_))), "{sent:?}");
}

/// Brokers before 2.8 require an ACL for idempotent writes, which users of Java's worker never needed.
#[tokio::test]
async fn unauthorized_idempotence_falls_back_to_plain_writes() {
    let (cluster, backend) = cluster();
    cluster.request_errors(Api::InitProducerId, &[RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED; 100]);
    let first = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    let result = write_with(&*first).await;
    assert!(matches!(result, Err(BackendError::Fatal(_))), "{result:?}");
    let second = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    write_with(&*second).await.unwrap();
    let smaller = second.with_smaller_batches().expect("the batch size can be reduced").unwrap();
    write_with(&*smaller).await.unwrap();
}

/// A service either omits the request from its API versions, or offers it and responds with an error.
#[tokio::test]
async fn brokers_without_producer_ids_allow_plain_writes_but_no_transactions() {
    let check = async |refusal: Option<Code>| {
        let (cluster, backend) = cluster();
        match refusal {
            Some(code) => cluster.request_errors(Api::InitProducerId, &[code; 1000]),
            None => cluster.apiversion(Api::InitProducerId, None, None).unwrap(),
        }
        let first = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
        let result = write_with(&*first).await;
        assert!(matches!(result, Err(BackendError::Fatal(_))), "{refusal:?}: {result:?}");
        write(&backend).await.unwrap();
        let error = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT / 20).await.err();
        assert!(matches!(error, Some(BackendError::TransactionsUnsupported(_))), "{refusal:?}: {error:?}");
    };
    let refusals =
        [None, Some(RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION), Some(RD_KAFKA_RESP_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT)];
    tokio::time::timeout(TIMEOUT, future::join_all(refusals.map(check))).await.expect("no write should hang");
}

#[tokio::test]
async fn single_attempt_writer_neither_resends_nor_waits_for_brokers() {
    let (cluster, backend) = cluster();
    let writer = backend.single_attempt_writer(&ClientSettings::new(), 1 << 20, Duration::from_secs(1)).unwrap();
    let write_once = async || tokio::time::timeout(TIMEOUT, write_with(&*writer)).await.expect("the write should end");
    // The first write can time out while the client connects.
    while write_once().await.is_err() {}
    cluster.request_errors(Api::Produce, &[RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT]);
    write_once().await.unwrap_err();
    cluster.broker_down(1).unwrap();
    write_once().await.unwrap_err();
}

/// A topic can be reported as unknown while the brokers are starting, if one broker has not learned of it yet.
#[tokio::test]
async fn writes_resume_after_topic_is_temporarily_unknown() {
    let (cluster, backend) = cluster();
    let frequent_refresh = [("topic.metadata.propagation.max.ms", "0"), ("topic.metadata.refresh.interval.ms", "100")];
    let frequent_refresh = frequent_refresh.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let writer = backend.writer(&frequent_refresh, 1 << 20).unwrap();
    write_with(&*writer).await.unwrap();
    for (topic_error, should_succeed) in
        [(RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, false), (RD_KAFKA_RESP_ERR_NO_ERROR, true)]
    {
        cluster.topic_error("orders", topic_error).unwrap();
        let changes = async {
            loop {
                let written = write_with(&*writer).await;
                assert!(written.as_ref().err().is_none_or(BackendError::is_retriable), "{written:?}");
                if written.is_ok() == should_succeed {
                    return;
                }
                // Poll with a timeout, because a metadata refresh triggers no notification.
                _ = tokio::time::timeout(Duration::from_millis(50), writer.changed()).await;
            }
        };
        tokio::time::timeout(TIMEOUT, changes).await.expect("the client should notice the change");
    }
}

#[tokio::test]
async fn offset_commit_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, Retriable),
        (RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE, Retriable),
        (RD_KAFKA_RESP_ERR_NOT_COORDINATOR, Retriable),
        (RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, Retriable),
        (RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED, Rejected),
        (RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, Rejected),
        (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, Rejected),
        (RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID, Rejected),
        (RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION, Rejected),
        (RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE, Rejected),
    ];
    let broker_only_cases = [(INCONSISTENT_TOPIC_ID, Retriable), (TRANSACTION_ABORTABLE, Rejected)];
    assert_outcomes(Api::OffsetCommit, GROUP, &cases, &broker_only_cases, async |backend, inject_error| {
        inject_error();
        backend.committed_offsets().commit(GROUP, &[(TopicPartition::new("orders", 0), 7)]).await
    })
    .await;
}

#[tokio::test]
async fn fetch_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, Done),
        (RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE, Done),
        (RD_KAFKA_RESP_ERR_REPLICA_NOT_AVAILABLE, Done),
        (RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR, Done),
        (RD_KAFKA_RESP_ERR_FENCED_LEADER_EPOCH, Done),
        (RD_KAFKA_RESP_ERR_UNKNOWN_LEADER_EPOCH, Done),
        (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, Done),
        (RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE, OutOfRange),
        (RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, Rejected),
        // Java's consumer also continues, after logging a warning.
        (RD_KAFKA_RESP_ERR_UNKNOWN, Done),
    ];
    let broker_only_cases = [(INCONSISTENT_TOPIC_ID, Done), (TRANSACTION_ABORTABLE, Rejected)];
    assert_outcomes(Api::Fetch, "orders", &cases, &broker_only_cases, async |backend, inject_error| {
        write(&backend).await?;
        inject_error();
        let mut reader = backend.shared_reader(&ClientSettings::new(), Isolation::ReadCommitted)?;
        reader.assign(&[(TopicPartition::new("orders", 0), StartOffset::At(0))])?;
        let mut batch = ReadBatch::default();
        while batch.records.is_empty() {
            reader.read(&mut batch, 10, TIMEOUT).await?;
        }
        Ok(())
    })
    .await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransactionStep {
    Init,
    Send,
    Commit,
}

/// Runs a transaction with one record, and injects the error before `fail_at_step`. Transaction-level errors do not
/// name a topic. In production, the caller (`TopicLog`) adds the topic names to the message.
async fn transaction(
    backend: Arc<dyn Backend>,
    fail_at_step: TransactionStep,
    inject_error: Box<dyn FnOnce()>,
) -> Result<()> {
    let mut inject_error = Some(inject_error);
    let mut inject_if_at = |step: TransactionStep| {
        if step == fail_at_step
            && let Some(inject_error) = inject_error.take()
        {
            inject_error();
        }
    };
    inject_if_at(TransactionStep::Init);
    let writer = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await?;
    writer.begin()?;
    inject_if_at(TransactionStep::Send);
    writer.send(&[record()]).await?;
    inject_if_at(TransactionStep::Commit);
    writer.commit(TIMEOUT).await
}

#[tokio::test]
async fn init_producer_id_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, Done),
        (RD_KAFKA_RESP_ERR_NOT_COORDINATOR, Done),
        (RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS, Done),
        (RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT, Done),
        (RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED, MissingAcl),
        (RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED, Fatal),
    ];
    // The caller (`Transactions`) adds the ID and its purpose to the message.
    assert_outcomes(
        Api::InitProducerId,
        "",
        &cases,
        &[(TRANSACTION_ABORTABLE, Done)],
        async |backend, inject_error| transaction(backend, TransactionStep::Init, inject_error).await,
    )
    .await;
}

/// The brokers return `CONCURRENT_TRANSACTIONS` while they abort the previous writer's transaction. librdkafka backs
/// off for 500 ms after each such error, unless `init_transactions` is called again.
#[tokio::test]
async fn init_completes_promptly_after_previous_transaction_aborts() {
    let (cluster, backend) = cluster();
    let mock_errors = [RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS; 4];
    cluster.request_errors(Api::InitProducerId, &mock_errors);
    let started_at = Instant::now();
    let writer = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    let took = started_at.elapsed();
    assert!(took < mock_errors.len() as u32 * Duration::from_millis(500), "{took:?}");
    writer.begin().unwrap();
    writer.send(&[record()]).await.unwrap();
    writer.commit(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn add_partitions_to_txn_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, Done),
        (RD_KAFKA_RESP_ERR_NOT_COORDINATOR, Done),
        (RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS, Done),
        (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, Done),
        // The brokers have expired the ID. A new transaction succeeds.
        (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING, Abortable),
        (RD_KAFKA_RESP_ERR_UNKNOWN_PRODUCER_ID, Abortable),
        (RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, Rejected),
        (RD_KAFKA_RESP_ERR_PRODUCER_FENCED, Fenced),
        (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH, Fenced),
    ];
    let broker_only_cases = [(TRANSACTION_ABORTABLE, Abortable), (TRANSACTIONAL_ID_NOT_FOUND, Rejected)];
    assert_outcomes(Api::AddPartitionsToTxn, "orders", &cases, &broker_only_cases, async |backend, inject_error| {
        transaction(backend, TransactionStep::Send, inject_error).await
    })
    .await;
}

#[tokio::test]
async fn end_txn_error_codes() {
    let cases = [
        (RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, Done),
        (RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE, Done),
        (RD_KAFKA_RESP_ERR_NOT_COORDINATOR, Done),
        (RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS, Done),
        (RD_KAFKA_RESP_ERR_PRODUCER_FENCED, Fenced),
        (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH, Fenced),
        (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING, Abortable),
        (RD_KAFKA_RESP_ERR_INVALID_TXN_STATE, Fatal),
    ];
    let broker_only_cases = [(TRANSACTION_ABORTABLE, Abortable), (TRANSACTIONAL_ID_NOT_FOUND, Rejected)];
    assert_outcomes(Api::EndTxn, "", &cases, &broker_only_cases, async |backend, inject_error| {
        transaction(backend, TransactionStep::Commit, inject_error).await
    })
    .await;
}

#[tokio::test]
async fn abortable_commit_error_allows_abort_and_new_transaction() {
    let (cluster, backend) = cluster();
    let writer = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[record()]).await.unwrap();
    cluster.request_errors(Api::EndTxn, &[RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING]);
    let committed = writer.commit(TIMEOUT).await;
    assert!(matches!(committed, Err(BackendError::Abortable(_))), "{committed:?}");
    let again = writer.commit(TIMEOUT).await;
    assert!(matches!(&again, Err(BackendError::Rejected(text)) if text.contains("only be aborted")), "{again:?}");
    writer.abort(TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[record()]).await.unwrap();
    writer.commit(TIMEOUT).await.unwrap();
}
