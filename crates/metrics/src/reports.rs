//! Holds the conditions and backlogs that plugins report, and exposes them as metrics.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use connect_api::{HealthReport, HealthReporter, Severity};
use parking_lot::Mutex;
use prometheus::proto::{LabelPair, MetricFamily, MetricType};

use super::{Metrics, Shared, TaskKind, TaskMetrics, TaskState, Tasks, family, label, sample, task_labels};

/// The reporters of connector instances and monitors, by connector name and registration number.
#[derive(Default)]
pub(super) struct ConnectorReporters {
    reporters: Mutex<BTreeMap<(String, u64), (ReporterRole, HealthReporter)>>,
    registrations: AtomicU64,
}

/// Who reports about a connector as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReporterRole {
    Instance,
    Monitor,
}

/// Keeps a reporter registered until it is dropped.
pub struct ReporterRegistration {
    key: (String, u64),
    reporter: HealthReporter,
    shared: Arc<Shared>,
}

impl Deref for ReporterRegistration {
    type Target = HealthReporter;

    fn deref(&self) -> &HealthReporter {
        &self.reporter
    }
}

impl Drop for ReporterRegistration {
    fn drop(&mut self) {
        self.shared.reporters.reporters.lock().remove(&self.key);
    }
}

impl ConnectorReporters {
    fn reports(&self) -> Vec<(String, ReporterRole, HealthReport)> {
        let reporters = self.reporters.lock();
        let reports = reporters.iter().map(|((connector, _), (role, reporter))| (connector, *role, reporter.report()));
        let nonempty = reports.filter(|(.., report)| *report != HealthReport::default());

        nonempty.map(|(connector, role, report)| (connector.clone(), role, report)).collect()
    }
}

impl Metrics {
    /// Creates the reporter of a connector instance or of a monitor.
    pub fn register_reporter(&self, connector: &str, role: ReporterRole) -> ReporterRegistration {
        let ConnectorReporters { reporters, registrations } = &self.shared.reporters;
        let (key, reporter) = ((connector.to_owned(), registrations.fetch_add(1, Relaxed)), HealthReporter::default());

        reporters.lock().insert(key.clone(), (role, reporter.clone()));
        ReporterRegistration { key, reporter, shared: self.shared.clone() }
    }

    /// Returns what the connector instances and monitors on this worker report, with the names of their connectors.
    pub fn connector_reports(&self) -> Vec<(String, ReporterRole, HealthReport)> {
        self.shared.reporters.reports()
    }
}

impl TaskMetrics {
    /// Returns the handle through which the task's plugin reports.
    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// Returns the part of the plugin's report that is still true. A task that is not reading does not update it.
    /// If a sink reports no backlog, its unconfirmed records take that place.
    pub fn health_report(&self) -> HealthReport {
        let mut report = self.health.report();
        report.backlog = report.backlog.or_else(|| self.incomplete_flush()?.backlog);

        if !self.has_current_plugin_metrics() {
            // A paused sink keeps its buffers, and the progress of a snapshot stays what it was.
            let keeps_backlog = self.kind == TaskKind::Sink && self.state() != TaskState::Failed;
            report.backlog = report.backlog.filter(|_| keeps_backlog);
            report.conditions.retain(|(condition, _)| condition.progress.is_some());
        }

        report
    }
}

/// A gauge that exists only while a plugin reports its value.
struct ReportSeries {
    name: &'static str,
    help: &'static str,
    value: fn(&HealthReport) -> Option<f64>,
}

const REPORT_SERIES: &[ReportSeries] = &[
    ReportSeries {
        name: "kafka_connect_connector_blocked_conditions",
        help: "Conditions that keep data from flowing, such as a lost connection.",
        value: |report| count_conditions(report, Severity::Blocked),
    },
    ReportSeries {
        name: "kafka_connect_connector_warning_conditions",
        help: "Conditions under which data will be lost or stop flowing unless an operator acts.",
        value: |report| count_conditions(report, Severity::Warning),
    },
    ReportSeries {
        name: "kafka_connect_connector_progress_ratio",
        help: "The progress of a snapshot or similar work, from 0 to 1.",
        value: |report| {
            let (done, total) = report.conditions.iter().find_map(|(condition, _)| condition.progress)?;
            Some((done as f64 / total.max(1) as f64).min(1.0))
        },
    },
    ReportSeries {
        name: "kafka_connect_connector_backlog_records",
        help: "Records that a source has not read, or that a sink has not published.",
        value: |report| Some(report.backlog?.records? as f64),
    },
    ReportSeries {
        name: "kafka_connect_connector_backlog_bytes",
        help: "Bytes that a source has not read, or that a sink has not published.",
        value: |report| Some(report.backlog?.bytes? as f64),
    },
    ReportSeries {
        name: "kafka_connect_connector_backlog_age_seconds",
        help: "The age of the oldest record that a source has not read, or that a sink has not published.",
        value: |report| Some(report.backlog?.age(SystemTime::now())?.as_secs_f64()),
    },
    ReportSeries {
        name: "kafka_connect_connector_retained_bytes",
        help: "Storage that the external system cannot release because of the connector, such as write-ahead log.",
        value: |report| Some(report.backlog?.retained_bytes? as f64),
    },
];

fn count_conditions(report: &HealthReport, severity: Severity) -> Option<f64> {
    let count = report.conditions.iter().filter(|(condition, _)| condition.severity == severity).count();
    (count > 0).then_some(count as f64)
}

pub(super) fn families(tasks: &Tasks, reporters: &ConnectorReporters) -> Vec<MetricFamily> {
    // An instance that is being replaced must not give a second sample with the same labels.
    let of_connectors = reporters.reports().into_iter().map(|(connector, role, report)| {
        let task = if role == ReporterRole::Monitor { "monitor" } else { "connector" };
        ((connector, task), report)
    });
    let of_connectors = BTreeMap::from_iter(of_connectors)
        .into_iter()
        .map(|((connector, task), report)| (vec![label("connector", &connector), label("task", task)], report));

    let of_tasks = tasks.iter().map(|(key, task)| (task_labels(key), task.health_report()));
    let reports: Vec<(Vec<LabelPair>, HealthReport)> = of_tasks.chain(of_connectors).collect();

    let to_family = |series: &ReportSeries| {
        let values = reports.iter().filter_map(|(labels, report)| Some((labels, (series.value)(report)?)));
        let samples = values.map(|(labels, value)| sample(MetricType::GAUGE, labels.clone(), value));
        family(series.name, series.help, MetricType::GAUGE, samples.collect())
    };
    REPORT_SERIES.iter().map(to_family).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::{Backlog, Condition};

    use super::*;

    fn reported_lines(metrics: &Metrics) -> Vec<String> {
        let is_reported = |line: &&str| REPORT_SERIES.iter().any(|series| line.starts_with(series.name));
        let text = metrics.render().unwrap();

        text.lines().filter(is_reported).map(|line| line.replace("kafka_connect_connector_", "")).collect()
    }

    #[test]
    fn paused_source_keeps_only_its_progress_and_what_its_monitor_reports() {
        let metrics = Metrics::new();
        let task = metrics.register_task("c", 0, TaskKind::Source);
        let monitor = metrics.register_reporter("c", ReporterRole::Monitor);
        assert!(reported_lines(&metrics).is_empty());

        task.health().set("connection", Condition::blocked("refused"));
        task.health().set("snapshot", Condition::info("copying tables").with_progress(1, 4));
        task.health().set_backlog(Some(Backlog::default().with_bytes(7)));
        monitor.set("slot", Condition::warning("almost full"));
        monitor.set_backlog(Some(Backlog::default().with_retained_bytes(900)));

        let expected = [
            r#"backlog_bytes{connector="c",task="0"} 7"#,
            r#"blocked_conditions{connector="c",task="0"} 1"#,
            r#"progress_ratio{connector="c",task="0"} 0.25"#,
            r#"retained_bytes{connector="c",task="monitor"} 900"#,
            r#"warning_conditions{connector="c",task="monitor"} 1"#,
        ];
        assert_eq!(reported_lines(&metrics), expected);

        task.set_state(TaskState::Paused);
        assert_eq!(reported_lines(&metrics), expected[2..]);

        drop(monitor);
        assert_eq!(reported_lines(&metrics), expected[2..3]);
    }

    #[test]
    fn sink_has_unpublished_records_until_it_fails() {
        let task = Metrics::new().register_task("c", 0, TaskKind::Sink);
        task.health().set_backlog(Some(Backlog::default().with_records(3)));

        for (state, has_backlog) in [(TaskState::Running, true), (TaskState::Paused, true), (TaskState::Failed, false)]
        {
            task.set_state(state);
            assert_eq!(task.health_report().backlog.is_some(), has_backlog, "{state:?}");
        }
    }
}
