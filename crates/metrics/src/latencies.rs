//! Keeps histograms of how long a connector's polls, puts and offset commits take.
//!
//! A histogram has ten series, so the tasks of a connector on this worker share one, and a connector has none
//! until it has moved records.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use prometheus::proto::{self, Bucket, Metric, MetricFamily, MetricType};

use super::samples::{family, label};
use super::{TaskKind, Tasks};

/// The upper bounds of the buckets, in microseconds.
const BOUNDS_MICROS: [u64; 7] = [1_000, 5_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000];

#[derive(Debug, Default)]
pub(super) struct Latencies {
    /// `poll` calls of a source, or `put` calls of a sink.
    pub(super) batches: Histogram,
    pub(super) commits: Histogram,
}

#[derive(Debug, Default)]
pub(super) struct Histogram {
    /// The observations in each bucket, not cumulative. The last bucket has no upper bound.
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

impl Histogram {
    pub(super) fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)].fetch_add(1, Relaxed);
        self.sum_micros.fetch_add(micros, Relaxed);
    }

    fn is_empty(&self) -> bool {
        self.counts.iter().all(|count| count.load(Relaxed) == 0)
    }

    fn sample(&self, connector: &str) -> Option<Metric> {
        let (mut buckets, mut total) = (Vec::new(), 0);
        for (index, count) in self.counts.iter().enumerate() {
            total += count.load(Relaxed);
            // The encoder adds the last bucket.
            if let Some(bound) = BOUNDS_MICROS.get(index) {
                let mut bucket = Bucket::default();
                bucket.set_upper_bound(*bound as f64 / 1e6);
                bucket.set_cumulative_count(total);
                buckets.push(bucket);
            }
        }
        (total > 0).then(|| {
            let mut histogram = proto::Histogram::default();
            histogram.set_bucket(buckets);
            histogram.set_sample_count(total);
            histogram.set_sample_sum(self.sum_micros.load(Relaxed) as f64 / 1e6);
            let mut metric = Metric::from_label(vec![label("connector", connector)]);
            metric.set_histogram(histogram);
            metric
        })
    }
}

pub(super) fn families(tasks: &Tasks) -> Vec<MetricFamily> {
    let mut connectors: Vec<_> = tasks
        .iter()
        .filter(|(_, task)| task.kind != TaskKind::Uninstantiated && !task.latencies.batches.is_empty())
        .collect();
    connectors.dedup_by(|((one, _), _), ((other, _), _)| one == other);
    let histogram = |name, help, kind: Option<TaskKind>, select: fn(&Latencies) -> &Histogram| {
        let matching = connectors.iter().filter(|(_, task)| kind.is_none_or(|kind| kind == task.kind));
        let samples = matching.filter_map(|((connector, _), task)| select(&task.latencies).sample(connector));
        family(name, help, MetricType::HISTOGRAM, samples.collect())
    };
    vec![
        histogram(
            "kafka_connect_connector_poll_duration_seconds",
            "Duration of the polls that returned records.",
            Some(TaskKind::Source),
            |latencies| &latencies.batches,
        ),
        histogram(
            "kafka_connect_connector_put_duration_seconds",
            "Duration of the successful puts that had records.",
            Some(TaskKind::Sink),
            |latencies| &latencies.batches,
        ),
        histogram(
            "kafka_connect_connector_offset_commit_duration_seconds",
            "Duration of the successful offset commits. For a sink, this includes the flush.",
            None,
            |latencies| &latencies.commits,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use crate::Metrics;

    use super::*;

    #[test]
    fn tasks_of_a_connector_share_a_histogram_that_outlives_each_of_them() {
        let metrics = Metrics::new();
        let [first, second] = [0, 1].map(|task| metrics.register_task("c", task, TaskKind::Sink));
        let _idle = metrics.register_task("d", 0, TaskKind::Sink);
        first.record_batch_duration(Duration::from_millis(5));
        second.record_batch_duration(Duration::from_secs(20));
        drop(first);
        let text = metrics.render().unwrap();
        let lines: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("kafka_connect_connector_put_duration_seconds_"))
            .collect();
        assert_eq!(lines.len(), 10, "{lines:#?}");
        for line in [
            r#"bucket{connector="c",le="0.001"} 0"#,
            r#"bucket{connector="c",le="0.005"} 1"#,
            r#"bucket{connector="c",le="10"} 1"#,
            r#"bucket{connector="c",le="+Inf"} 2"#,
            r#"sum{connector="c"} 20.005"#,
            r#"count{connector="c"} 2"#,
        ] {
            assert!(lines.contains(&line), "{line} is not in {lines:#?}");
        }
    }
}
