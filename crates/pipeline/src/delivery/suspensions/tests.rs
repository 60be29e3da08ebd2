use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use connect_api::{Acknowledgements, FieldMap, RecordMetadata, TopicPartition, Value};
use connect_backend::{
    Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, SettingSource, StartOffset, TopicSetting,
    memory,
};
use connect_metrics::{Metrics, TaskKind};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::*;
use crate::failure::Failure;
use crate::transaction::TransactionBoundary;

const SECOND: Duration = Duration::from_secs(1);

/// The gate of a task whose source partitions are named after their topics.
#[derive(Default)]
struct TestGate {
    rules: Mutex<BTreeMap<String, Arc<TopicRules>>>,
    /// The number of each suspended partition's first withdrawn record.
    suspended: Mutex<BTreeMap<String, i64>>,
    retries: Mutex<BTreeSet<String>>,
    blamed: Mutex<BTreeSet<String>>,
    left_out: Mutex<Vec<u64>>,
}

impl Acknowledgements for TestGate {
    fn acknowledged(&self, _: &[(u64, RecordMetadata)]) {}

    fn left_out(&self, records: &[u64]) {
        self.left_out.lock().extend(records);
    }
}

fn name(partition: &FieldMap) -> String {
    partition.get("name").and_then(Value::as_str).unwrap().to_owned()
}

fn number(offset: &FieldMap) -> i64 {
    offset.get("number").and_then(Value::as_i64).unwrap()
}

impl PartitionGate for TestGate {
    fn rules(&self, topic: &str) -> Option<Arc<TopicRules>> {
        self.rules.lock().get(topic).cloned()
    }

    fn suspend(&self, partition: &FieldMap, offset: &FieldMap, _: &str) {
        self.suspended.lock().insert(name(partition), number(offset));
    }

    fn is_suspended(&self, partition: &FieldMap) -> bool {
        self.suspended.lock().contains_key(&name(partition))
    }

    fn take_retry(&self, partition: &FieldMap) -> bool {
        self.retries.lock().remove(&name(partition))
    }

    fn blame(&self, partition: &FieldMap, _: &str) {
        self.blamed.lock().insert(name(partition));
    }
}

/// Returns records whose timestamps are their numbers. Only number 2 has no key.
fn records(topic: &str, numbers: Range<i64>) -> Vec<Option<OutgoingRecord>> {
    let source_partition = Arc::new(FieldMap::new().with("name", topic));
    let outgoing = |number: i64| OutgoingRecord {
        record: ProducerRecord {
            key: (number != 2).then(|| "key".into()),
            timestamp: Some(number),
            ..ProducerRecord::keyed(topic, "", None)
        },
        source_partition: source_partition.clone(),
        source_offset: Arc::new(FieldMap::new().with("number", number)),
        is_dead_letter: false,
    };

    numbers.map(outgoing).map(Some).collect()
}

/// A cluster with the topics `plain` and `compacted`. The latter rejects record 2.
struct Fixture {
    backend: Arc<dyn Backend>,
    gate: Arc<TestGate>,
    delivery: Arc<Delivery>,
}

impl Fixture {
    async fn new(cluster: &str, writer: ClientSettings, is_transactional: bool) -> Fixture {
        let backend = memory::open(cluster);
        for (name, policy) in [("plain", "delete"), ("compacted", "compact")] {
            let config = BTreeMap::from([("cleanup.policy".into(), policy.into())]);
            let topic = NewTopic { name: name.into(), partitions: 1, replication_factor: 1, config };
            backend.admin().create_topic(&topic).await.unwrap();
        }

        let metrics = Metrics::new().register_task(cluster, 0, TaskKind::Source).metrics();
        let delivery = if is_transactional {
            let delivery = Delivery::transactional(TransactionBoundary::Poll, usize::MAX, metrics).unwrap();
            let writer = backend.transactional_writer(&writer, "id", SECOND).await.unwrap();
            delivery.set_transactional_writer(writer).unwrap();
            delivery
        } else {
            let backend = backend.clone();
            Delivery::new(Box::new(move || backend.writer(&writer, usize::MAX)), metrics).unwrap()
        };

        let gate = Arc::<TestGate>::default();
        delivery.set_gate(gate.clone());
        delivery.set_ack_listener(gate.clone());
        Fixture { backend, gate, delivery }
    }

    async fn try_send(&self, batch: Vec<Option<OutgoingRecord>>) -> Result<(), Failure> {
        self.delivery.submit(batch)?;
        assert!(self.delivery.wait_for_acks(Instant::now() + 10 * SECOND).await?);
        Ok(())
    }

    async fn send(&self, topic: &str, numbers: Range<i64>) {
        self.try_send(records(topic, numbers)).await.unwrap();
    }

    async fn stored(&self, topic: &str) -> Vec<i64> {
        let mut reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        reader.assign(&[(TopicPartition::new(topic, 0), StartOffset::Beginning)]).unwrap();

        let mut batch = ReadBatch::default();
        reader.read(&mut batch, 100, SECOND).await.unwrap();
        batch.records.iter().map(|record| record.timestamp).collect()
    }

    fn committable(&self, topic: &str) -> Option<i64> {
        let offsets = self.delivery.committable().unwrap().offsets;
        offsets.into_iter().find(|(partition, _)| name(partition) == topic).map(|(_, offset)| number(&offset.unwrap()))
    }

    /// Ends the suspension of `compacted`, and returns the number to resume at.
    fn retry(&self) -> i64 {
        self.gate.retries.lock().insert("compacted".into());
        self.gate.suspended.lock().remove("compacted").unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_record_holds_back_only_its_partition() {
    let fixture = Fixture::new("gate-rejected", ClientSettings::new(), false).await;

    fixture.send("compacted", 0..4).await;
    fixture.send("compacted", 4..6).await;
    fixture.send("plain", 0..3).await;
    let late = records("compacted", 9..10).remove(0).unwrap();
    fixture.delivery.advance_offset(&late.source_partition, late.source_offset);

    // Record 3 was already on its way.
    assert_eq!(fixture.stored("compacted").await, [0, 1, 3]);
    assert_eq!(fixture.stored("plain").await, [0, 1, 2]);
    assert_eq!([fixture.committable("compacted"), fixture.committable("plain")], [Some(1), Some(2)]);

    fixture.send("compacted", fixture.retry()..6).await;
    assert_eq!(fixture.stored("compacted").await, [0, 1, 3], "a failed retry must not store anything");
    assert_eq!(fixture.committable("compacted"), Some(1));

    fixture.backend.admin().set_topic_setting("compacted", "cleanup.policy", "delete").await.unwrap();
    fixture.send("compacted", fixture.retry()..6).await;
    assert_eq!(fixture.stored("compacted").await, [0, 1, 3, 2, 3, 4, 5]);
    assert_eq!(fixture.committable("compacted"), Some(5));
}

#[tokio::test(start_paused = true)]
async fn nothing_overtakes_a_record_whose_rejection_is_predicted() {
    for is_transactional in [false, true] {
        let cluster = format!("gate-predicted-{is_transactional}");
        let fixture = Fixture::new(&cluster, ClientSettings::new(), is_transactional).await;
        let policy = TopicSetting { value: "compact".into(), source: SettingSource::Topic };
        let rules = TopicRules::new(&[("cleanup.policy".into(), policy)].into(), false);
        fixture.gate.rules.lock().insert("compacted".into(), Arc::new(rules));

        let batch = records("compacted", 0..5).into_iter().chain(records("plain", 0..3));
        fixture.try_send(batch.collect()).await.unwrap();

        assert_eq!(fixture.stored("compacted").await, [0, 1]);
        assert_eq!(fixture.stored("plain").await, [0, 1, 2]);
        assert_eq!(fixture.committable("compacted"), Some(1));
        assert_eq!(*fixture.gate.left_out.lock(), [2, 3, 4]);
        assert_eq!(fixture.retry(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn first_record_that_the_client_refuses_leaves_its_partition_without_an_offset() {
    let writer = ClientSettings::from([("message.max.bytes".into(), "10".into())]);
    let fixture = Fixture::new("gate-refused", writer, false).await;

    // The next source partition reuses the slot of this one.
    fixture.send("plain", 0..1).await;
    fixture.delivery.mark_flushed(&fixture.delivery.committable().unwrap());

    let mut batch = records("compacted", 0..2);
    batch[0].as_mut().unwrap().record.value = Some(vec![0; 11].into());
    batch.extend(records("plain", 1..3));
    fixture.try_send(batch).await.unwrap();

    assert_eq!(fixture.stored("compacted").await, [0; 0]);
    assert_eq!(fixture.stored("plain").await, [0, 1, 2]);
    assert_eq!(fixture.committable("compacted"), None);
    assert_eq!(fixture.retry(), 0);
}

#[tokio::test(start_paused = true)]
async fn rejection_in_a_transaction_is_blamed_on_its_partition_and_restarts_the_task() {
    let fixture = Fixture::new("gate-transaction", ClientSettings::new(), true).await;

    fixture.send("plain", 0..3).await;
    let failure = fixture.try_send(records("compacted", 0..4)).await.unwrap_err();

    assert!(failure.restartable_cause.is_some(), "{failure:?}");
    assert_eq!(*fixture.gate.blamed.lock(), BTreeSet::from(["compacted".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn only_the_record_count_limits_a_transaction() {
    let Fixture { delivery, .. } = &Fixture::new("gate-large-transaction", ClientSettings::new(), true).await;
    let limit = crate::delivery::RETAINED_MAX as i64;

    for (numbers, is_full) in [(0..limit - 1, false), (limit - 1..limit, true)] {
        delivery.submit(records("plain", numbers)).unwrap();
        assert!(delivery.wait_for_acks(Instant::now() + SECOND).await.unwrap());

        assert_eq!(delivery.lock().has_too_many_unreported(), is_full);
    }
}
