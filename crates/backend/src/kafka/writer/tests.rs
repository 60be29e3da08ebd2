//! Tests for shared Kafka producers and their handles (each task's writer), against unreachable or mock brokers.

use connect_api::TopicPartition;
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::types::RDKafkaApiKey;

use super::producer::purge::{PURGE_INTERVAL, PausedPartitions};
use super::*;
use crate::kafka::mock::mock_cluster;
use crate::kafka::native::delay_mock_response;
use crate::kafka::{client_config, open};
use crate::{Backend, BackendError};

/// An address with no listener.
const UNREACHABLE: &str = "127.0.0.1:1";

#[tokio::test]
async fn fatal_error_fails_queued_and_new_records() {
    let settings = ClientSettings::from([("bootstrap.servers".to_owned(), UNREACHABLE.to_owned())]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let writer = KafkaWriter::new(Arc::clone(&producer), 1000).unwrap();
    let record = ProducerRecord::keyed("topic", "key", None);
    assert_eq!(writer.send(std::slice::from_ref(&record)).unwrap(), 1);
    producer.client().break_for_test();
    tokio::time::timeout(Duration::from_secs(10), writer.changed()).await.expect("the record should fail");
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    assert!(matches!(acks[..], [Ack::Failed { sequence: 0, error: BackendError::Fatal(_), .. }]), "{acks:?}");
    let sent = writer.send(&[record]);
    assert!(matches!(sent, Err(BackendError::Fatal(_))), "{sent:?}");
    assert!(producer.fatal_error().is_some());
}

/// After a fatal client error, a task gets a new client instead of failing.
#[tokio::test]
async fn fatal_error_is_not_authentication_error() {
    let settings = ClientSettings::from([("bootstrap.servers".to_owned(), UNREACHABLE.to_owned())]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let older = KafkaWriter::new(Arc::clone(&producer), 1000).unwrap();
    producer.client().record_failure(BackendError::Fatal("broken".into()));
    assert!(older.authentication_error().is_none());
    producer.client().record_failure(BackendError::Rejected("invalid credentials".into()));
    assert!(older.authentication_error().is_some());
    assert!(
        KafkaWriter::new(producer, 1000).unwrap().authentication_error().is_none(),
        "a new handle ignores earlier failures"
    );
}

/// A whole purge can pass between a caller's `take_acks` and its next `send`.
#[tokio::test]
async fn new_record_does_not_overtake_a_purged_one() {
    let settings = ClientSettings::from([("bootstrap.servers".to_owned(), UNREACHABLE.to_owned())]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let writer = KafkaWriter::new(Arc::clone(&producer), 1000).unwrap();
    let records = [ProducerRecord::keyed("topic", "key", None)];
    assert_eq!(writer.send(&records).unwrap(), 1);

    producer.shared.purge_requests.fetch_add(1, Ordering::SeqCst);
    producer.shared.purge_blocking();
    assert_eq!(writer.send(&records).unwrap(), 0);

    assert!(is_purged(&outcome(&writer).await));
    assert_eq!(writer.send(&records).unwrap(), 1);
}

/// A broker that is still creating the topic could reject the first batch, and store the second.
#[tokio::test]
async fn second_batch_waits_until_the_topic_has_stored_the_first() {
    let cluster = mock_cluster(1);
    cluster.create_topic("new", 1, 1).unwrap();
    cluster.partition_leader("new", 0, None).unwrap();

    let settings = [("bootstrap.servers", cluster.bootstrap_servers()), ("batch.size", "2500".to_owned())];
    let settings = client_config::producer(&settings.map(|(name, value)| (name.to_owned(), value)).into());
    let writer = KafkaWriter::new(Producer::start(&settings).unwrap(), 1 << 20).unwrap();
    let records = vec![ProducerRecord::keyed("new", "key", Some(vec![0; 1000].into())); 10];

    assert_eq!(writer.send(&records).unwrap(), 2);
    assert_eq!(writer.send(&records).unwrap(), 0);

    cluster.partition_leader("new", 0, Some(1)).unwrap();
    writer.flush(Duration::from_secs(60)).await.unwrap();
    assert_eq!(writer.send(&records).unwrap(), 10);
    assert_eq!(writer.send(&records).unwrap(), 10);
}

#[tokio::test]
async fn first_batch_without_a_leader_holds_up_the_second_only_for_a_while() {
    let cluster = mock_cluster(1);
    cluster.create_topic("new", 1, 1).unwrap();
    cluster.partition_leader("new", 0, None).unwrap();

    let settings = client_config::producer(&[("bootstrap.servers".to_owned(), cluster.bootstrap_servers())].into());
    let writer = KafkaWriter::new(Producer::start(&settings).unwrap(), 1 << 20).unwrap();
    let records = [ProducerRecord::keyed("new", "key", None)];
    assert_eq!(writer.send(&records).unwrap(), 1);

    let send_second = async {
        while writer.send(&records).unwrap() == 0 {
            writer.changed().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), send_second).await.unwrap();

    assert_eq!(writer.in_flight(), 2);
}

/// A failed task keeps its revoked handle until the task is restarted. The handle must not hold a share of the
/// producer's byte budget during that time.
#[tokio::test]
async fn revoked_handle_releases_its_budget_share() {
    let settings = ClientSettings::from([("bootstrap.servers".to_owned(), UNREACHABLE.to_owned())]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let writers = [(); 2].map(|()| KafkaWriter::new(Arc::clone(&producer), 1000).unwrap());
    let budget = &producer.shared.budget;
    let in_flight_bytes = 0;
    let whole_budget = budget.reserve(in_flight_bytes, usize::MAX);
    assert_eq!(budget.reserve(in_flight_bytes, usize::MAX), whole_budget / 2, "each of two handles gets half");
    writers[0].revoke();
    writers[0].revoke();
    assert_eq!(budget.reserve(in_flight_bytes, usize::MAX), whole_budget, "the remaining handle gets the whole budget");
}

#[tokio::test]
async fn handles_with_same_settings_share_producer_until_it_fails() {
    let backend = crate::kafka::KafkaBackend::new(UNREACHABLE, &ClientSettings::new());
    let linger = ClientSettings::from([("linger.ms".to_owned(), "1".to_owned())]);
    let effective = |settings: &ClientSettings| client_config::producer(&backend.merged_settings(settings));
    let one = backend.producers.shared(&effective(&linger)).unwrap();
    let same = backend.producers.shared(&effective(&linger)).unwrap();
    let other = backend.producers.shared(&effective(&ClientSettings::new())).unwrap();
    assert!(Arc::ptr_eq(&one, &same) && !Arc::ptr_eq(&one, &other));
    one.client().break_for_test();
    let replacement = backend.producers.shared(&effective(&linger)).unwrap();
    assert!(!Arc::ptr_eq(&one, &replacement));
}

/// Two tasks fill their in-flight limits with records for a leaderless partition. A third task must be unaffected.
#[tokio::test]
async fn stalled_handles_do_not_block_others() {
    const TASK_BYTES: usize = 32 << 10;
    let cluster = mock_cluster(1);
    cluster.create_topic("t", 2, 1).unwrap();
    cluster.partition_leader("t", 0, None).unwrap();
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let servers = cluster.bootstrap_servers();
    let settings = [setting("bootstrap.servers", &servers), setting("queue.buffering.max.kbytes", "64")];
    let producer = Producer::start(&client_config::producer(&settings.into())).unwrap();
    let [one, two, other] = [(); 3].map(|()| KafkaWriter::new(Arc::clone(&producer), TASK_BYTES).unwrap());
    let record = |partition| ProducerRecord {
        partition: Some(partition),
        ..ProducerRecord::keyed("t", "key", Some(vec![0; 1000].into()))
    };
    let stuck = vec![record(0); 100];
    let taken = [one.send(&stuck).unwrap(), two.send(&stuck).unwrap()];
    assert_eq!(taken, [TASK_BYTES / stuck[0].size(); 2], "each handle should fill its own limit");
    let mut acks = Vec::new();
    for _ in 0..50 {
        assert_eq!(other.send(&vec![record(1); 10]).unwrap(), 10);
        other.flush(Duration::from_secs(60)).await.unwrap();
        other.take_acks(&mut acks);
    }
    assert_eq!((one.in_flight(), two.in_flight()), (taken[0], taken[1]));
    // The brokers report no error, so the generic hint is used.
    assert!(one.stall_reason().is_some_and(|hint| hint.contains("min.insync.replicas")));
    cluster.partition_leader("t", 0, Some(1)).unwrap();
    one.flush(Duration::from_secs(60)).await.unwrap();
    two.flush(Duration::from_secs(60)).await.unwrap();
}

/// A purge relies on pausing, so that records that return to the queue during the purge are not resent.
#[tokio::test]
async fn paused_producer_sends_nothing_until_resumed() {
    let cluster = mock_cluster(1);
    cluster.create_topic("t", 1, 1).unwrap();
    let settings = ClientSettings::from([("bootstrap.servers".into(), cluster.bootstrap_servers())]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let writer = KafkaWriter::new(Arc::clone(&producer), 1 << 20).unwrap();
    let record = || ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("t", "key", None) };
    writer.send(&[record()]).unwrap();
    writer.flush(Duration::from_secs(60)).await.unwrap();
    let mut paused = PausedPartitions::default();
    producer.shared.pause(&mut paused);
    assert_eq!(paused.count, 1, "the delivery report should have registered the partition");
    writer.send(&[record()]).unwrap();
    let flushed = writer.flush(Duration::from_millis(500)).await;
    assert!(matches!(flushed, Err(BackendError::Retriable(_))) && writer.in_flight() == 1, "{flushed:?}");
    producer.shared.resume(&paused);
    writer.flush(Duration::from_secs(60)).await.unwrap();
    assert_eq!(writer.in_flight(), 0);
}

#[tokio::test]
async fn invalid_records_are_rejected_before_queueing() {
    let backend: Arc<dyn Backend> = open(UNREACHABLE, &ClientSettings::new()).unwrap();
    let writer = backend.writer(&ClientSettings::new(), 1000).unwrap();
    let negative_timestamp = ProducerRecord { timestamp: Some(-1), ..ProducerRecord::keyed("topic", "key", None) };
    let header = ("a\0b".into(), None);
    let nul_in_header_name = ProducerRecord { headers: vec![header], ..ProducerRecord::keyed("topic", "key", None) };
    for record in [negative_timestamp, nul_in_header_name] {
        let sent = writer.send(&[record]);
        assert!(matches!(sent, Err(BackendError::Rejected(_))), "{sent:?}");
    }
    assert_eq!(writer.in_flight(), 0);
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    assert!(acks.is_empty());
}

const TIMEOUT: Duration = Duration::from_secs(20);

/// A permit that expires when the test says so.
#[derive(Default)]
struct ManualPermit {
    has_expired: AtomicBool,
}

impl SendPermit for ManualPermit {
    fn is_valid(&self) -> bool {
        !self.has_expired()
    }

    fn has_expired(&self) -> bool {
        self.has_expired.load(Ordering::SeqCst)
    }
}

/// Opens two handles to one connected producer of the topic `t`.
async fn connected_handles(servers: String) -> [KafkaWriter; 2] {
    let settings = ClientSettings::from([("bootstrap.servers".into(), servers)]);
    let producer = Producer::start(&client_config::producer(&settings)).unwrap();
    let handles = [(); 2].map(|()| KafkaWriter::new(Arc::clone(&producer), 1 << 20).unwrap());

    send_one(&handles[0]);
    assert!(matches!(outcome(&handles[0]).await, Ack::Delivered { .. }));

    handles
}

fn send_one(writer: &KafkaWriter) {
    assert_eq!(writer.send(&[ProducerRecord::keyed("t", "key", None)]).unwrap(), 1);
}

/// Waits for the outcome of the only record in flight, and for the end of any purge.
async fn outcome(writer: &KafkaWriter) -> Ack {
    writer.flush(TIMEOUT).await.unwrap();

    while writer.producer.shared.purge_requests.load(Ordering::SeqCst) > 0 {
        tokio::time::sleep(PURGE_INTERVAL).await;
    }

    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    assert_eq!(acks.len(), 1, "{acks:?}");
    acks.remove(0)
}

fn is_purged(ack: &Ack) -> bool {
    matches!(ack, Ack::Failed { error: BackendError::Purged, .. })
}

/// Sends a record, and waits until the broker has it. The broker's response is delayed.
async fn send_without_response(writer: &KafkaWriter, servers: &str) {
    let backend = open(servers, &ClientSettings::new()).unwrap();
    let reader = backend.reader(&ClientSettings::new(), crate::Isolation::ReadUncommitted).unwrap();
    let partition = [TopicPartition::new("t", 0)];
    let end = async || reader.end_offsets(&partition, TIMEOUT).await.unwrap();

    let before = end().await;
    send_one(writer);
    while end().await == before {}
}

/// The other handle keeps working, although the connection was cut after the broker had stored a purged record.
#[tokio::test]
async fn unanswered_request_is_given_up_when_revoked_or_expired() {
    for is_revoked in [true, false] {
        // See `mock_cluster`.
        openssl::init();
        let mock_owner: BaseProducer = rdkafka::ClientConfig::new().set("test.mock.num.brokers", "1").create().unwrap();
        let cluster = mock_owner.client().mock_cluster().unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        let [lost, other] = connected_handles(cluster.bootstrap_servers()).await;
        let permit = Arc::<ManualPermit>::default();
        lost.set_permit(permit.clone());

        delay_mock_response(mock_owner.client(), RDKafkaApiKey::Produce, 600_000);
        send_without_response(&lost, &cluster.bootstrap_servers()).await;

        match is_revoked {
            true => lost.revoke(),
            false => permit.has_expired.store(true, Ordering::SeqCst),
        }
        assert!(is_purged(&outcome(&lost).await), "revoked: {is_revoked}");

        send_one(&other);
        let ack = outcome(&other).await;
        assert!(matches!(ack, Ack::Delivered { offset: 2, .. }), "{ack:?}");
    }
}

/// After a process freeze, the broker thread may be the first to run.
#[cfg(feature = "poll-override")]
#[tokio::test]
async fn broker_thread_does_not_send_expired_records() {
    /// Expires only for librdkafka's threads, as if no other thread had run since the expiry.
    struct ExpiredForBrokerThreads;

    impl SendPermit for ExpiredForBrokerThreads {
        fn is_valid(&self) -> bool {
            true
        }

        fn has_expired(&self) -> bool {
            std::thread::current().name().is_none()
        }
    }

    let cluster = mock_cluster(1);
    cluster.create_topic("t", 1, 1).unwrap();
    let [frozen, other] = connected_handles(cluster.bootstrap_servers()).await;
    frozen.set_permit(Arc::new(ExpiredForBrokerThreads));

    // A record is still sent if it leaves while the result of an earlier check is being reused.
    let mut stored = 1;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        assert!(Instant::now() < deadline, "expired records keep being sent");
        send_one(&frozen);
        if is_purged(&outcome(&frozen).await) {
            break;
        }

        stored += 1;
    }

    send_one(&other);
    let ack = outcome(&other).await;
    assert!(matches!(ack, Ack::Delivered { offset, .. } if offset == stored), "{ack:?} after {stored} records");
}

#[tokio::test]
async fn retry_without_idempotence_reports_the_overtaken_record() {
    let cluster = mock_cluster(1);
    cluster.create_topic("topic", 1, 1).unwrap();

    let settings = [("bootstrap.servers", cluster.bootstrap_servers()), ("batch.size", "1".to_owned())];
    let settings = client_config::producer(&settings.map(|(name, value)| (name.to_owned(), value)).into());
    let producer = Producer::start(&client_config::without_idempotence(&settings)).unwrap();
    let writer = KafkaWriter::new(producer, 1000).unwrap();

    let record = ProducerRecord::keyed("topic", "key", None);
    assert_eq!(writer.send(std::slice::from_ref(&record)).unwrap(), 1);
    assert!(matches!(outcome(&writer).await, Ack::Delivered { .. }));

    // The delay gives the client time to build the second request while the first is in flight.
    cluster.broker_round_trip_time(1, Duration::from_millis(100)).unwrap();
    let error = rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS;
    cluster.request_errors(RDKafkaApiKey::Produce, &[error]);

    assert_eq!(writer.send(&[record.clone(), record]).unwrap(), 2);
    writer.flush(Duration::from_secs(30)).await.unwrap();

    let mut acks = Vec::new();
    writer.take_acks(&mut acks);

    match acks[..] {
        // On a busy machine, the response may arrive first.
        [Ack::Delivered { first: 1, count: 2, .. }] => {}
        [Ack::Delivered { first: 2, .. }, Ack::Failed { sequence: 1, ref error, partition: Some(0) }] => {
            assert!(error.is_retriable(), "{error}");
        }
        _ => panic!("the reordering was not reported: {acks:?}"),
    }
}
