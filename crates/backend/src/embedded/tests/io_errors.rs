//! Tests that the embedded store stays consistent when one disk operation (a "step") fails. Only stored records may be
//! acknowledged, and later writes must append after them. A commit group is the set of writes that one database
//! transaction stores, and a row is a stored batch of records.

use connect_test_size::subset;

use super::*;
use crate::BackendError;

/// Number of disk steps at which to inject an error, one per run. This is more steps than a run performs.
const STEPS: usize = 60;
/// Number of those steps tested in a normal run. A full run tests all of them.
const DEFAULT_STEPS: usize = 10;
/// The record count and value size of each commit group. Their rows start at different offsets, so a leftover row of an
/// earlier group would be visible between the rows of a later one.
const GROUPS: [(usize, usize); 3] = [(7, 50_000), (2, 10_000), (5, 40_000)];

fn group(number: usize) -> Vec<ProducerRecord> {
    let (count, bytes) = GROUPS[number];
    let value = |index| format!("{:<bytes$}", format!("{number}-{index}"));
    (0..count).map(|index| keyed("k", Some(&value(index)), 1)).collect()
}

/// Returns each record's offset and its value without the padding.
async fn content(backend: &EmbeddedBackend) -> Vec<(i64, String)> {
    let all = read_records(backend, Isolation::ReadCommitted).await;
    all.into_iter().map(|(offset, _, value)| (offset, value.unwrap().trim_end().to_owned())).collect()
}

/// Fails one disk step after `steps` successful ones, checks the store's contents and returns the number of failed
/// records. If `applied` is set, the failing step still takes effect.
async fn run_with_failing_step(steps: usize, applied: bool) -> usize {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let writer = writer(&backend);
    // A transaction left open by a killed process must be aborted despite disk errors.
    let open = backend.transactional_writer(&ClientSettings::new(), "open", TIMEOUT).await.unwrap();
    open.begin().unwrap();
    open.send(&[keyed("k", Some("open"), 1)]).await.unwrap();
    let disk = disk.after_kill();
    drop((writer, open, backend));
    disk.fail_after(steps, applied);
    let backend = match start(&disk) {
        Ok(backend) => backend,
        Err(_) => start(&disk).unwrap(),
    };
    let writer = backend.writer(&ClientSettings::new(), 8 << 20).unwrap();
    let (mut acknowledged, mut failures) = (Vec::new(), 0);
    for number in 0..GROUPS.len() {
        let (records, mut records_seen) = (group(number), 0);
        for ack in send(&writer, &records).await {
            match ack {
                Ack::Delivered { count, offset, .. } => {
                    let values =
                        (0..count).map(|index| (offset + index as i64, format!("{number}-{}", records_seen + index)));
                    acknowledged.extend(values);
                    records_seen += count;
                }
                Ack::Failed { error, .. } => {
                    assert!(error.is_retriable(), "{error:?}");
                    (records_seen, failures) = (records_seen + 1, failures + 1);
                }
            }
        }
    }
    // The next write reopens the store.
    while !matches!(send(&writer, &[keyed("k", Some("end"), 1)]).await[..], [Ack::Delivered { .. }]) {}
    let found = content(&backend).await;
    let context = format!("failed after {steps} steps, failed step applied: {applied}");
    assert!(found.is_sorted_by(|one, two| one.0 < two.0), "{context}: {found:?}");
    assert!(
        acknowledged.iter().all(|known| found.contains(known)),
        "{context}: acknowledged {acknowledged:?}, found {found:?}"
    );
    let reopened = start(&disk.after_kill()).unwrap();
    assert_eq!(content(&reopened).await, found, "{context}");
    assert_eq!(reopened.store.view().meta.topics, backend.store.view().meta.topics, "{context}");
    failures
}

#[tokio::test]
async fn store_reopens_without_a_write() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    send(&writer(&backend), &[keyed("k", Some("value"), 1)]).await;
    drop(backend);
    // After reopening, no rows are cached.
    let backend = start(&disk).unwrap();
    let (steps, applied) = (0, false);
    disk.fail_after(steps, applied);
    let commit = backend.committed_offsets().commit("group", &[(TopicPartition::new(TOPIC, 0), 1)]).await;
    assert!(commit.as_ref().is_err_and(BackendError::is_retriable), "{commit:?}");
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)]).unwrap();
    let (mut batch, deadline) = (ReadBatch::default(), std::time::Instant::now() + TIMEOUT);
    while let Err(error) = reader.read(&mut batch, 10, TIMEOUT).await {
        assert!(error.is_retriable() && std::time::Instant::now() < deadline, "{error:?}");
    }
    assert_eq!(batch.records.len(), 1);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn store_reopens_after_read_error() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let large = "v".repeat(LARGE_BYTES);
    send(&writer(&backend), &[keyed("k", Some(&large), 1), keyed("k", Some(&large), 1)]).await;
    evict_page_cache(&backend).await;
    drop(backend);
    let backend = start(&disk).unwrap();
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)]).unwrap();
    disk.fail_reads(1);
    let (mut batch, mut errors, deadline) = (ReadBatch::default(), 0, std::time::Instant::now() + TIMEOUT);
    while let Err(error) = reader.read(&mut batch, 10, TIMEOUT).await {
        errors += 1;
        assert!(error.is_retriable() && std::time::Instant::now() < deadline, "{error:?}");
    }
    assert!(errors > 0, "no read hit the injected error");
    assert_eq!(batch.records.len(), 2);
    let acks = send(&writer(&backend), &[keyed("k", Some("next"), 1)]).await;
    assert!(matches!(acks[..], [Ack::Delivered { offset: 2, .. }]), "{acks:?}");
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn store_is_consistent_after_io_error() {
    let mut failures = 0;
    for steps in subset(0..STEPS, DEFAULT_STEPS) {
        for applied in [false, true] {
            failures += run_with_failing_step(steps, applied).await;
        }
    }
    assert!(failures > 0, "no commit hit the injected error");
}
