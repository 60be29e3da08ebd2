use connect_api::TimestampType;
use connect_api::testing::props;

use super::*;
use crate::settings::Settings;

fn progress(reports_all: bool) -> SharedProgress {
    let policy = Settings::parse(&crate::definition::SOURCE, props([("source.cluster.alias", "a")])).unwrap().policy;
    SharedProgress::new(vec![TopicPartition::new("t", 0), TopicPartition::new("t", 1)], policy, Some(100), reports_all)
}

/// Adds records whose timestamp is one second per offset.
fn add(progress: &SharedProgress, partition: usize, offsets: impl IntoIterator<Item = i64>) {
    let record = |offset| ConsumerRecord {
        partition_index: 0,
        offset,
        timestamp: offset * 1000,
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    progress.lock().add(partition, &offsets.into_iter().map(record).collect::<Vec<_>>());
}

fn acknowledge(progress: &SharedProgress, numbers: std::ops::Range<u64>, partition: i32, first_offset: i64) {
    let metadata = (first_offset..).map(|offset| RecordMetadata { partition, offset });
    progress.acknowledged(&numbers.zip(metadata).collect::<Vec<_>>());
}

fn take_syncs(progress: &SharedProgress) -> Vec<(usize, i64, i64)> {
    progress.lock().syncs.drain(..).map(|(partition, it)| (partition, it.sync.upstream, it.sync.downstream)).collect()
}

fn lag(progress: &SharedProgress, now_ms: i64) -> Vec<f64> {
    let metrics = progress.metrics(now_ms).into_iter();
    metrics
        .filter(|metric| metric.name.starts_with("kafka_connect_source_task_lag"))
        .map(|metric| metric.value)
        .collect()
}

#[test]
fn offset_syncs_have_the_spacing_of_kafka() {
    let progress = progress(true);
    add(&progress, 0, 0..300);
    acknowledge(&progress, 0..300, 0, 0);
    progress.lock().queue_pending_syncs();
    assert_eq!(take_syncs(&progress), [0, 101, 202, 299].map(|offset| (0, offset, offset)));
    assert!(progress.lock().runs.is_empty());
}

#[test]
fn acknowledgements_find_their_records_across_gaps_and_partitions() {
    let progress = progress(true);
    add(&progress, 0, [5, 6, 9]);
    add(&progress, 1, [70, 80]);
    add(&progress, 0, [10]);
    acknowledge(&progress, 3..5, 1, 0);
    acknowledge(&progress, 1..3, 0, 40);
    // A transformation has sent this record to another partition.
    acknowledge(&progress, 5..6, 1, 2);
    progress.lock().queue_pending_syncs();
    assert_eq!(take_syncs(&progress), [(1, 70, 0), (0, 6, 40), (0, 9, 41), (1, 80, 1)]);
}

#[test]
fn last_skipped_record_of_each_partition_is_recorded() {
    let progress = progress(false);
    progress.lock().records_skips = true;
    add(&progress, 0, 5..8);
    add(&progress, 1, [70]);

    progress.left_out(&[0, 1, 3]);
    assert!(progress.lock().syncs.iter().all(|(_, record)| record.kind == SyncKind::Skip));
    assert_eq!(take_syncs(&progress), [(0, 6, 0), (1, 70, 0)]);
}

#[test]
fn lag_includes_records_until_they_are_stored() {
    let progress = progress(true);
    assert!(lag(&progress, 0).is_empty());
    add(&progress, 0, 1..4);
    progress.lock().set_end(0, Some(10), 20_000);
    assert_eq!(lag(&progress, 20_000), [9.0, 19.0]);
    acknowledge(&progress, 0..2, 0, 0);
    progress.left_out(&[2]);
    assert_eq!(lag(&progress, 20_000), [6.0, 17.0]);
    progress.lock().set_position(0, Some(10));
    assert_eq!(lag(&progress, 90_000), [0.0, 0.0]);
    progress.lock().set_end(0, Some(11), 90_000);
    assert_eq!(lag(&progress, 92_000), [1.0, 2.0], "the idle time before the new record does not count");
}

#[test]
fn dropped_records_cause_neither_lag_nor_unbounded_memory() {
    let progress = progress(false);
    add(&progress, 0, (0..RUNS_MAX as i64 + 10).map(|index| index * 2));
    progress.lock().set_end(0, Some(0), 0);
    assert_eq!(progress.lock().runs.len(), RUNS_MAX);
    assert_eq!(lag(&progress, 1), [0.0, 0.0]);
    acknowledge(&progress, 9..11, 0, 0);
    assert_eq!(take_syncs(&progress), [(0, 20, 1)]);
}

#[test]
fn documentation_lists_every_metric() {
    let progress = progress(true);
    add(&progress, 0, 1..4);
    progress.lock().set_end(0, Some(10), 20_000);
    acknowledge(&progress, 0..2, 0, 0);

    connect_test_docs::metrics::assert_plugin_documented("mirror-source", &progress.read());
}
