//! Tests that the internal topics of a Java worker with exactly-once sources can be migrated and rolled back. They
//! contain many transactions, some of them aborted.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use connect_backend::ProducerRecord;

use super::phase;
use super::round_trip::{LINES_PER_STEP, Migration};
use super::topics::{TopicRecord, appended, is_worker_record};
use super::view::{RestView, await_states};
use crate::support::java_worker::WorkerKind;

/// The sink's name. It is unique, so that no other test shares the sink's consumer group.
const SINK: &str = "sink-of-transactions";
const CONNECTORS: [&str; 2] = ["source", SINK];

/// Checks A14 on records that Java wrote, and B1 to B4 with transactions. Both workers deliver exactly once with the
/// same properties file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn exactly_once_cluster_migrates_and_rolls_back() {
    let mut migration = Migration::new(&[("exactly.once.source.support", "enabled")]).await;
    let group = migration.cluster.worker.setting("group.id");
    let view = start_with_java(&mut migration).await;
    let config = migration.topics.config().await;
    let last_offset = config.last().map_or(0, |row| row.offset);
    assert!(
        last_offset >= config.len() as i64,
        "expected offset gaps from Java's transactions: {} records, last offset {last_offset}",
        config.len()
    );
    migration.topics.check_partitions().await;
    // Count only the source's keys, because sink offsets are also copied to the offset topic.
    let source_key_count = async |migration: &Migration| migration.topics.offset_keys().await["source"];
    let key_count_before = source_key_count(&migration).await;

    let record = |topic: &str, key: &str, value: &str| {
        ProducerRecord::keyed(topic, key.to_owned(), Some(value.to_owned().into()))
    };
    let target_state =
        record(migration.topics.config_topic(), "target-state-source", r#"{"state":"PAUSED","state.v2":"STOPPED"}"#);
    migration.topics.write_aborted(&format!("connect-cluster-{group}"), &[target_state]).await;
    let key = migration.topics.offsets().await[0].key();
    let offset_record = record(&migration.cluster.worker.setting("offset.storage.topic"), &key, r#"{"position":1}"#);
    migration.topics.write_aborted(&format!("{group}-source-0"), &[offset_record]).await;

    {
        let _phase = phase("connect-node takes over from exactly-once");
        migration.cluster.start(WorkerKind::ConnectNode).await;
        assert_eq!(RestView::fetch(&migration.cluster.worker).await, view, "connectors differ (A14: A1, A2)");
        transfer_lines(&mut migration).await;
        let now = migration.topics.config().await;
        let added: Vec<_> =
            appended(&config, &now).iter().filter(|row| !is_worker_record(row) && !is_repair_tombstone(row)).collect();
        assert!(added.is_empty(), "unexpected config records (A14: A5): {added:?}");
        migration.stop(WorkerKind::ConnectNode).await;
        assert_eq!(source_key_count(&migration).await, key_count_before, "offset key count changed (A14: A8)");
    }
    let output = migration.cluster.hand_back().await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    // Java may read aborted records, so the aborted target state must be overwritten. The worker does that a few
    // seconds after it takes over the transactional ID. If it stops before then, the hand-back command does it.
    let now = migration.topics.config().await;
    let repair_count = appended(&config, &now).iter().filter(|row| is_repair_tombstone(row)).count();
    assert_eq!(repair_count, 1, "the state hidden by the aborted record should be rewritten exactly once");

    let _phase = phase("Java takes over again with exactly-once");
    let config = migration.topics.config().await;
    migration.cluster.start(WorkerKind::Java).await;
    assert_eq!(RestView::fetch(&migration.cluster.worker).await, view, "connectors differ (B2)");
    transfer_lines(&mut migration).await;
    let warnings = migration.cluster.storage_warnings();
    let unexpected: Vec<_> = warnings.iter().filter(|line| !line.contains("worker-")).collect();
    assert!(unexpected.is_empty(), "unexpected Java warnings (B1): {unexpected:#?}");
    let now = migration.topics.config().await;
    let allowed = |key: &str| key == "session-key" || key.starts_with("tasks-fencing-");
    let added: Vec<_> = appended(&config, &now).iter().filter(|row| !allowed(&row.key())).collect();
    assert!(added.is_empty(), "unexpected config records (B3): {added:?}");
    migration.cluster.stop(WorkerKind::Java).await;
    migration.lines.check(&migration.topics).await;
    assert_eq!(source_key_count(&migration).await, key_count_before, "offset key count changed (B4: A8)");
}

/// Matches the tombstone that overwrites the aborted target state record. The connector has no committed target state,
/// so the repair writes a tombstone instead of a value.
fn is_repair_tombstone(row: &TopicRecord) -> bool {
    row.key() == "target-state-source" && row.value.is_none()
}

async fn start_with_java(migration: &mut Migration) -> RestView {
    let _phase = phase("Java creates connectors with exactly-once");
    migration.cluster.start(WorkerKind::Java).await;
    migration.lines.append(LINES_PER_STEP);
    migration.put("source", &migration.source("input")).await;
    migration.put(SINK, &migration.sink("output", &migration.lines.topic, 1)).await;
    transfer_lines(migration).await;
    let view = RestView::fetch(&migration.cluster.worker).await;
    migration.stop(WorkerKind::Java).await;
    view
}

/// Checks that the connectors run and transfer new lines (checks A3, A6, A7 and B4).
async fn transfer_lines(migration: &mut Migration) {
    for name in CONNECTORS {
        await_states(&migration.cluster.worker, name, &["RUNNING", "RUNNING"]).await;
    }
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.append(LINES_PER_STEP);
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.check(&migration.topics).await;
}
