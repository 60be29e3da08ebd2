//! Collects the metrics that plugins publish themselves, in addition to those that the worker keeps for each task.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use connect_api::{Metric, PluginMetrics};
use prometheus::proto::{MetricFamily, MetricType};

use super::{TaskKey, TaskLag, TaskMetrics, family, label, sample, task_labels};

/// The gauges with which a source task reports its lag, for its health, the command line and the web UI.
const SOURCE_LAG_RECORDS: &str = "kafka_connect_source_task_lag_records";
const SOURCE_LAG_SECONDS: &str = "kafka_connect_source_task_lag_seconds";

/// The metric sources that a task and its converters have registered.
#[derive(Default)]
pub(super) struct PluginMetricSources {
    task: OnceLock<Arc<dyn PluginMetrics>>,
    key_converter: OnceLock<Arc<dyn PluginMetrics>>,
    value_converter: OnceLock<Arc<dyn PluginMetrics>>,
}

impl fmt::Debug for PluginMetricSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.task.get().is_some() { "plugin metrics" } else { "no plugin metrics" })
    }
}

impl PluginMetricSources {
    /// Reads the current metrics, which calls plugin code. If a plugin panics, only its own metrics are lost, and the
    /// process's panic hook reports the cause.
    fn read(&self) -> Vec<Metric> {
        let read = |slot: &OnceLock<Arc<dyn PluginMetrics>>| {
            slot.get().and_then(|metrics| catch_unwind(AssertUnwindSafe(|| metrics.read())).ok()).unwrap_or_default()
        };
        let mut metrics = read(&self.task);
        for (role, slot) in [("key", &self.key_converter), ("value", &self.value_converter)] {
            metrics.extend(read(slot).into_iter().map(|metric| metric.with("converter", role)));
        }
        metrics
    }
}

impl TaskMetrics {
    /// Publishes the task's own metrics.
    pub fn publish(&self, metrics: Arc<dyn PluginMetrics>) {
        // A task registers its metrics once, when it starts.
        _ = self.plugin_metrics.task.set(metrics);
    }

    /// Publishes the metrics of the task's key or value converter.
    pub fn publish_converter(&self, is_key: bool, metrics: Arc<dyn PluginMetrics>) {
        let slot = if is_key { &self.plugin_metrics.key_converter } else { &self.plugin_metrics.value_converter };
        _ = slot.set(metrics);
    }

    /// Returns the lag that the plugin reports in its own metrics, if any.
    pub(super) fn reported_lag(&self) -> Option<TaskLag> {
        let metrics = self.has_current_plugin_metrics().then(|| self.plugin_metrics.read())?;
        let value = |name: &str| metrics.iter().find(|metric| metric.name == name).map(|metric| metric.value);
        let age = value(SOURCE_LAG_SECONDS).and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Some(TaskLag { records: value(SOURCE_LAG_RECORDS)? as u64, age })
    }
}

/// Collects the plugin metrics of all running tasks, grouped by name.
pub(super) fn families(tasks: &BTreeMap<TaskKey, Arc<TaskMetrics>>) -> Vec<MetricFamily> {
    let mut families = BTreeMap::new();
    for (key, task) in tasks.iter().filter(|(_, task)| task.has_current_plugin_metrics()) {
        for metric in task.plugin_metrics.read() {
            let kind = if metric.is_counter { MetricType::COUNTER } else { MetricType::GAUGE };
            let mut labels = task_labels(key);
            for (name, value) in &metric.labels {
                let name = valid_name(name);
                // Prometheus rejects the whole scrape if a sample has duplicate label names.
                if labels.iter().all(|known| known.name() != name) {
                    labels.push(label(&name, value));
                }
            }
            let family: &mut MetricFamily = families
                .entry(valid_name(metric.name))
                .or_insert_with_key(|name| family(name, metric.help, kind, Vec::new()));
            let sample = sample(family.get_field_type(), labels, metric.value);
            family.mut_metric().push(sample);
        }
    }
    families.into_values().collect()
}

/// Converts `text` to a valid Prometheus name. An invalid name would fail the whole scrape.
fn valid_name(text: &str) -> String {
    let valid = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let prefix = text.chars().next().is_none_or(|c| c.is_ascii_digit()).then_some('_');
    prefix.into_iter().chain(text.chars().map(valid)).collect()
}

#[cfg(test)]
mod tests {
    use crate::{Metrics, TaskKind, TaskState};

    use super::*;

    struct FixedMetrics(Vec<Metric>);

    impl PluginMetrics for FixedMetrics {
        fn read(&self) -> Vec<Metric> {
            assert!(!self.0.is_empty(), "intentional panic");
            self.0.clone()
        }
    }

    fn plugin_lines(metrics: &Metrics) -> Vec<String> {
        metrics.render().unwrap().lines().filter(|line| line.contains("acme")).map(str::to_owned).collect()
    }

    #[test]
    fn plugin_metrics_are_exposed_while_task_runs() {
        let metrics = Metrics::new();
        let depth = |value| Metric::gauge("acme_depth", "Jobs that wait.", value).with("queue", "a \"b\"");
        let tasks = [0, 1, 2].map(|task| metrics.register_task("c", task, TaskKind::Source));
        let jobs = Metric::counter("acme_jobs_total", "Jobs.", 7.0).with("task", "a label that is there");
        tasks[0].publish(Arc::new(FixedMetrics(vec![depth(1.5), jobs])));
        tasks[1].publish(Arc::new(FixedMetrics(vec![depth(-2.0)])));
        tasks[2].publish(Arc::new(FixedMetrics(vec![])));
        let expected = [
            "# HELP acme_depth Jobs that wait.",
            "# TYPE acme_depth gauge",
            r#"acme_depth{connector="c",task="0",queue="a \"b\""} 1.5"#,
            r#"acme_depth{connector="c",task="1",queue="a \"b\""} -2"#,
            "# HELP acme_jobs_total Jobs.",
            "# TYPE acme_jobs_total counter",
            r#"acme_jobs_total{connector="c",task="0"} 7"#,
        ];
        assert_eq!(plugin_lines(&metrics), expected, "a panic in the third task does not affect the others");
        tasks[0].set_state(TaskState::Paused);
        assert_eq!(plugin_lines(&metrics).len(), 3, "a paused task exposes no plugin metrics");
        drop(tasks);
        assert!(plugin_lines(&metrics).is_empty());
    }

    #[test]
    fn source_has_the_lag_that_its_plugin_reports() {
        let metrics = Metrics::new();
        let task = metrics.register_task("c", 0, TaskKind::Source);
        assert_eq!(task.lag(), None);
        let lag = [(SOURCE_LAG_RECORDS, 7.0), (SOURCE_LAG_SECONDS, 1.5)];
        task.publish(Arc::new(FixedMetrics(lag.map(|(name, value)| Metric::gauge(name, "Lag.", value)).into())));
        assert_eq!(task.lag(), Some(TaskLag { records: 7, age: Some(Duration::from_millis(1500)) }));
        task.set_state(TaskState::Paused);
        assert_eq!(task.lag(), None);
    }

    #[test]
    fn key_and_value_converters_publish_separate_series() {
        let metrics = Metrics::new();
        let task = metrics.register_task("c", 0, TaskKind::Sink);
        for (is_key, count) in [(true, 1.0), (false, 2.0)] {
            task.publish_converter(
                is_key,
                Arc::new(FixedMetrics(vec![Metric::counter("acme_total", "Count.", count)])),
            );
        }
        let expected = [
            r#"acme_total{connector="c",task="0",converter="key"} 1"#,
            r#"acme_total{connector="c",task="0",converter="value"} 2"#,
        ];
        assert_eq!(plugin_lines(&metrics)[2..], expected);
    }

    #[test]
    fn names_are_made_valid() {
        for (name, valid) in [("acme_Depth", "acme_Depth"), ("acme.depth-é", "acme_depth__"), ("9", "_9"), ("", "_")] {
            assert_eq!(valid_name(name), valid);
        }
    }
}
