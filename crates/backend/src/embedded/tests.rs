//! Tests for reopening the embedded store and administering its topics, and helpers for the test modules below. The
//! tests run on a simulated disk. A row is a stored batch of records from one partition.

mod cleanup;
mod disk_full;
mod io_errors;
mod order;
mod power_loss;
mod readers;
mod requests;
mod simulated_disk;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::simulated_disk::SimulatedDisk;
use super::store::CACHE_BYTES;
use super::{EmbeddedBackend, OpenStore, open_store, wire};
use crate::{
    Ack, Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, RecordWriter, Result, StartOffset,
    TopicPartition,
};

const TIMEOUT: Duration = Duration::from_secs(20);
const TOPIC: &str = "topic";
/// The size of a value that fills a row.
const LARGE_BYTES: usize = 100_000;

fn start(disk: &SimulatedDisk) -> Result<EmbeddedBackend> {
    Ok(EmbeddedBackend { store: Arc::new(OpenStore::start(Box::new(disk.clone()), None)?) })
}

fn writer(backend: &EmbeddedBackend) -> Arc<dyn RecordWriter> {
    backend.writer(&ClientSettings::new(), 1 << 20).unwrap()
}

fn keyed(key: &str, value: Option<&str>, timestamp: i64) -> ProducerRecord {
    let value = value.map(|value| Bytes::from(value.to_owned()));
    ProducerRecord { timestamp: Some(timestamp), ..ProducerRecord::keyed(TOPIC, key.to_owned(), value) }
}

/// Sends the records and waits for all acknowledgements.
async fn send(writer: &Arc<dyn RecordWriter>, records: &[ProducerRecord]) -> Vec<Ack> {
    assert_eq!(writer.send(records).unwrap(), records.len());
    writer.flush(TIMEOUT).await.unwrap();
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    acks
}

/// Overflows the page cache by writing to another topic, so that earlier rows must be read from disk. This holds even
/// after redb has scanned the whole file, which it does on open in debug builds.
async fn evict_page_cache(backend: &EmbeddedBackend) {
    let (writer, value) = (writer(backend), "v".repeat(LARGE_BYTES));
    let record = ProducerRecord { topic: "filler".into(), ..keyed("k", Some(&value), 1) };
    for _ in 0..CACHE_BYTES / LARGE_BYTES / 8 {
        send(&writer, &vec![record.clone(); 10]).await;
    }
}

async fn create_topic(backend: &EmbeddedBackend, settings: &[(&str, &str)]) {
    let config = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let topic = NewTopic { name: TOPIC.into(), partitions: 1, replication_factor: 1, config };
    backend.admin().create_topic(&topic).await.unwrap();
}

/// Returns the offset, key and value of every record visible to a reader.
async fn read_records(backend: &EmbeddedBackend, isolation: Isolation) -> Vec<(i64, String, Option<String>)> {
    let partition = TopicPartition::new(TOPIC, 0);
    let mut reader = backend.reader(&ClientSettings::new(), isolation).unwrap();
    reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
    let end = reader.end_offsets(std::slice::from_ref(&partition), TIMEOUT).await.unwrap()[0];
    let (mut batch, mut all) = (ReadBatch::default(), Vec::new());
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    while reader.position(&partition) < Some(end) {
        reader.read(&mut batch, 100, TIMEOUT).await.unwrap();
        all.extend(batch.records.iter().map(|record| {
            (record.offset, record.key.as_ref().map(text).unwrap_or_default(), record.value.as_ref().map(text))
        }));
    }
    all
}

async fn values(backend: &EmbeddedBackend, isolation: Isolation) -> Vec<String> {
    read_records(backend, isolation).await.into_iter().filter_map(|(.., value)| value).collect()
}

#[tokio::test]
async fn reopen_keeps_data_and_aborts_open_transactions() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[("retention.ms", "-1"), ("cleanup.policy", "delete")]).await;
    send(&writer(&backend), &[keyed("k", Some("plain"), 1)]).await;
    let (settings, partition) = (ClientSettings::new(), TopicPartition::new(TOPIC, 0));
    let committed_writer = backend.transactional_writer(&settings, "done", TIMEOUT).await.unwrap();
    committed_writer.begin().unwrap();
    committed_writer.send(&[keyed("k", Some("committed"), 2)]).await.unwrap();
    committed_writer.send_offsets("group", &[(partition.clone(), 17)]).await.unwrap();
    committed_writer.commit(TIMEOUT).await.unwrap();
    let open_writer = backend.transactional_writer(&settings, "open", TIMEOUT).await.unwrap();
    open_writer.begin().unwrap();
    open_writer.send(&[keyed("k", Some("open"), 3)]).await.unwrap();
    open_writer.send_offsets("group", &[(partition.clone(), 99)]).await.unwrap();
    let cluster_id = backend.admin().cluster_id().await.unwrap();
    let meta = backend.store.view().meta.clone();
    // Simulate a kill: the writer with the open transaction is not dropped first.
    let backend = start(&disk.after_kill()).unwrap();
    assert_eq!(backend.admin().cluster_id().await.unwrap(), cluster_id);
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["plain", "committed"]);
    assert_eq!(values(&backend, Isolation::ReadUncommitted).await, ["plain", "committed", "open"]);
    assert_eq!(backend.committed_offsets().committed("group", &[partition]).await.unwrap(), [Some(17)]);
    let described = backend.admin().describe_topic(TOPIC).await.unwrap().unwrap();
    assert_eq!(described.setting("retention.ms"), Some("-1"));
    // Transaction IDs are not reused.
    assert!(backend.store.view().meta.last_id >= meta.last_id);
    send(&writer(&backend), &[keyed("k", Some("next"), 4)]).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["plain", "committed", "next"]);
}

#[tokio::test]
async fn topic_changes_and_deletions_survive_kill() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[]).await;
    let (admin, offsets) = (backend.admin(), backend.committed_offsets());
    let (partition, other_partition) = (TopicPartition::new(TOPIC, 0), TopicPartition::new("beside", 0));
    offsets.commit("group", &[(partition.clone(), 17), (other_partition.clone(), 3)]).await.unwrap();
    let open_writer = backend.transactional_writer(&ClientSettings::new(), "open", TIMEOUT).await.unwrap();
    open_writer.begin().unwrap();
    open_writer.send_offsets("group", &[(partition.clone(), 99), (other_partition.clone(), 4)]).await.unwrap();
    let topic_names = [TOPIC.to_owned()];
    let original_topic = admin.find_topics(&topic_names).await.unwrap()[TOPIC];
    admin.delete_topic(TOPIC).await.unwrap();
    open_writer.commit(TIMEOUT).await.unwrap();
    create_topic(&backend, &[]).await;
    admin.set_topic_setting(TOPIC, "min.compaction.lag.ms", "60000").await.unwrap();
    let disk = disk.after_power_loss();
    let backend = start(&disk).unwrap();
    let admin = backend.admin();
    assert_eq!(
        backend.committed_offsets().all("group").await.unwrap(),
        [(other_partition, 4)],
        "a recreated topic must not inherit offsets"
    );
    assert_ne!(admin.find_topics(&topic_names).await.unwrap()[TOPIC].id, original_topic.id);
    let described = admin.describe_topic(TOPIC).await.unwrap().unwrap();
    assert_eq!(described.setting("min.compaction.lag.ms"), Some("60000"));
    assert_eq!(described.setting("cleanup.policy"), Some("delete"));
    // The ID of the most recently deleted topic is not reused.
    admin.delete_topic(TOPIC).await.unwrap();
    let deleted_topic_id = backend.store.view().meta.last_id;
    let backend = start(&disk.after_power_loss()).unwrap();
    create_topic(&backend, &[]).await;
    assert!(backend.store.view().meta.topics[TOPIC].id > deleted_topic_id);
}

async fn topic_id(backend: &EmbeddedBackend) -> u128 {
    backend.admin().find_topics(&[TOPIC.to_owned()]).await.unwrap()[TOPIC].id
}

#[tokio::test]
async fn topic_ids_identify_their_store_and_survive_restart() {
    let mut prefixes = Vec::new();

    for disk in [SimulatedDisk::new(), SimulatedDisk::new()] {
        let backend = start(&disk).unwrap();
        create_topic(&backend, &[]).await;
        let id = topic_id(&backend).await;

        assert_eq!(topic_id(&start(&disk.after_kill()).unwrap()).await, id);
        prefixes.push(u32::try_from(id >> u64::BITS).unwrap());
    }

    assert_ne!(prefixes[0], prefixes[1]);
}

#[tokio::test]
async fn restored_store_does_not_repeat_later_topic_ids() {
    let disk = SimulatedDisk::new();
    drop(start(&disk).unwrap());

    let mut ids = Vec::new();
    for backup in [disk.after_kill(), disk.after_kill()] {
        let backend = start(&backup).unwrap();
        create_topic(&backend, &[]).await;
        ids.push(topic_id(&backend).await);
    }

    assert_ne!(ids[0], ids[1]);
}

#[tokio::test]
async fn store_of_an_earlier_release_keeps_its_topic_ids() {
    let directory = tempfile::tempdir().unwrap();
    let topic = wire::TopicValue { id: 7, partitions: 1, config: Default::default() };

    let database = redb::Database::create(directory.path().join("store.redb")).unwrap();
    let transaction = database.begin_write().unwrap();
    let numbers = redb::TableDefinition::<&str, u64>::new("numbers");
    let topics = redb::TableDefinition::<&str, &[u8]>::new("topics");

    transaction.open_table(numbers).unwrap().insert("layout", 1).unwrap();
    transaction.open_table(topics).unwrap().insert(TOPIC, &*wire::encode_value(&topic)).unwrap();
    transaction.commit().unwrap();
    drop(database);

    assert_eq!(topic_id(&EmbeddedBackend { store: open_store(directory.path()).unwrap() }).await, 7);
}

#[tokio::test]
async fn dropping_writer_aborts_transaction() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    let open_writer = backend.transactional_writer(&ClientSettings::new(), "id", TIMEOUT).await.unwrap();
    open_writer.begin().unwrap();
    open_writer.send(&[keyed("k", Some("lost"), 1)]).await.unwrap();
    drop(open_writer);
    send(&writer(&backend), &[keyed("k", Some("kept"), 2)]).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["kept"]);
}

#[tokio::test]
async fn alter_topic_adds_partitions_and_is_atomic() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[]).await;
    let (admin, week_ms) = (backend.admin(), "604800000");
    let change = |setting: &str| std::collections::BTreeMap::from([(setting.to_owned(), week_ms.to_owned())]);
    admin.alter_topic(TOPIC, Some(3), &change("retention.ms")).await.unwrap();
    let rejected = [
        (4, "retention", "retention is not a supported setting"),
        (4, "min.cleanable.dirty.ratio", "a number from 0 to 1"),
        (2, "retention.bytes", "has 3 partitions and cannot have 2"),
        (1_000_000, "retention.bytes", "cannot have 1000000 partitions"),
    ];
    for (partitions, setting, reason) in rejected {
        let error = admin.alter_topic(TOPIC, Some(partitions), &change(setting)).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let acks = send(&writer(&backend), &[ProducerRecord { partition: Some(2), ..keyed("k", Some("v"), 1) }]).await;
    assert!(matches!(acks[..], [Ack::Delivered { partition: 2, .. }]), "{acks:?}");
    let reopened = start(&disk.after_power_loss()).unwrap();
    let described = reopened.admin().describe_topic(TOPIC).await.unwrap().unwrap();
    assert_eq!((described.partitions, described.setting("retention.ms")), (3, Some(week_ms)));
    assert_eq!(described.setting("retention.bytes"), Some("-1"));
}

/// Worker configs are written for brokers, so they may contain topic settings that the embedded backend does not
/// support.
#[tokio::test]
async fn worker_topics_accept_broker_only_settings() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    let config = [("segment.ms".to_owned(), "1000".to_owned())].into();
    let topic = NewTopic { name: TOPIC.into(), partitions: 1, replication_factor: 3, config };
    backend.admin().create_topic(&topic).await.unwrap();
    let rejected = backend.admin().check_new_topic(&topic).unwrap_err().to_string();
    assert!(rejected.contains("one copy"), "{rejected}");
    let rejected = backend.admin().check_new_topic(&NewTopic { replication_factor: 1, ..topic }).unwrap_err();
    assert!(rejected.to_string().contains("segment.ms is not a supported setting"), "{rejected}");
}

#[tokio::test]
async fn invalid_settings_are_rejected() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[]).await;
    for (name, value) in [("cleanup.policy", "forget"), ("retention.ms", "soon"), ("min.cleanable.dirty.ratio", "2")] {
        let error = backend.admin().set_topic_setting(TOPIC, name, value).await.unwrap_err().to_string();
        assert!(error.contains(name) && error.contains(value), "{error}");
    }
}
