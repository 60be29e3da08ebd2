//! Generates the worker's part of `docs/reference/metrics.md` from a worker that has every metric.

use connect_api::{Backlog, Condition};
use connect_cpu::Meter;
use connect_test_docs::metrics::{MetricRow, assert_documented};

use super::*;

const CONNECT: &str = "kafka_connect_";
const CONNECTOR: &str = "kafka_connect_connector_";
const TASK_LABELS: &[&str] = &["connector", "task"];

struct Section {
    part: &'static str,
    /// The prefix and the labels that the page states for the whole table.
    prefix: &'static str,
    labels: &'static [&'static str],
    /// How the names of its metrics continue after the prefix.
    starts: &'static [&'static str],
}

const SECTIONS: &[Section] = &[
    Section { part: "worker", prefix: CONNECT, labels: &[], starts: &["worker_", "coordinator_"] },
    Section {
        part: "process",
        prefix: "",
        labels: &[],
        starts: &["kafka_connect_build_", "process_", "kafka_producer_", "kafka_consumer_", "kafka_admin_client_"],
    },
    Section { part: "connector", prefix: CONNECTOR, labels: &["connector"], starts: &["status", "connector_"] },
    Section { part: "cpu", prefix: "", labels: &[], starts: &["kafka_connect_connector_cpu_"] },
    Section {
        part: "health",
        prefix: CONNECT,
        labels: &["connector"],
        starts: &["connector_health", "connector_unreplayed_", "copy_"],
    },
    Section {
        part: "conditions",
        prefix: CONNECTOR,
        labels: TASK_LABELS,
        starts: &["blocked_", "warning_", "progress_", "backlog_", "retained_"],
    },
    Section {
        part: "latency",
        prefix: CONNECTOR,
        labels: &["connector"],
        starts: &["poll_", "put_", "offset_commit_"],
    },
    Section { part: "tasks", prefix: CONNECT, labels: TASK_LABELS, starts: &["connector_task_"] },
    Section { part: "source-tasks", prefix: CONNECT, labels: TASK_LABELS, starts: &["source_task_"] },
    Section { part: "sink-tasks", prefix: CONNECT, labels: TASK_LABELS, starts: &["sink_task_"] },
    Section { part: "steps", prefix: CONNECT, labels: TASK_LABELS, starts: &["task_step_"] },
    Section { part: "errors", prefix: CONNECT, labels: TASK_LABELS, starts: &["task_error_"] },
];

impl Section {
    /// Returns `None` for a metric of another section.
    fn row<'a>(&self, family: &'a MetricFamily) -> Option<MetricRow<'a>> {
        let name = family.name().strip_prefix(self.prefix)?;
        if !self.starts.iter().any(|start| name.starts_with(start)) {
            return None;
        }

        let metric_type = match family.get_field_type() {
            MetricType::COUNTER => "counter",
            MetricType::HISTOGRAM => "histogram",
            _ => "gauge",
        };

        // A metric without a sample would hide its labels.
        let sample = family.get_metric().first().unwrap_or_else(|| panic!("this test needs a value for {name}"));
        let labels = sample.get_label().iter().map(LabelPair::name).filter(|label| !self.labels.contains(label));

        Some(MetricRow { name, metric_type, labels: labels.collect(), help: family.help() })
    }
}

fn run_task(metrics: &Metrics, connector: &str, kind: TaskKind) -> TaskRegistration {
    let task = metrics.register_task(connector, 0, kind);
    let now = Instant::now();

    task.set_state(TaskState::Running);
    task.set_transformations(vec!["mask".to_owned()]);
    task.set_stall(Some(("put", now)));
    task.set_position(&TopicPartition::new("orders", 0), 5, Some((5, now)));

    task.record_batch_duration(Duration::from_millis(1));
    task.record_offset_commit(true, Duration::from_millis(1));
    task.record_transaction_size(1);

    let backlog = Backlog::default().with_records(1).with_bytes(1).with_retained_bytes(1);
    task.health().set_backlog(Some(backlog.with_oldest(SystemTime::UNIX_EPOCH)));
    task.health().set("connection", Condition::blocked("no connection"));
    task.health().set("snapshot", Condition::warning("slow").with_progress(1, 2));

    task
}

fn all_families() -> Vec<MetricFamily> {
    let metrics = Metrics::new();
    let _source = run_task(&metrics, "source", TaskKind::Source);
    let _sink = run_task(&metrics, "sink", TaskKind::Sink);
    let _cpu = metrics.register_cpu("sink", None, Meter::default(), None);

    metrics.worker().record_lease_renewal();
    metrics.set_gossip_counter(|| vec![("sent", 1)]);
    metrics.set_connector("sink", ConnectorLabels::default());
    metrics.count_automatic_restart("sink", "put");

    let connector = ReportedConnector {
        unreplayed_dead_letters: Some(0),
        has_copy_caught_up: Some(true),
        copy_age_seconds: Some(0),
        ..ReportedConnector::default()
    };
    let scrape = Scrape { connectors: vec![connector], ..Scrape::default() };

    let mut families = WorkerCollector { shared: metrics.shared.clone(), descriptions: Vec::new() }.collect();
    families.extend(scrape.families());
    families.extend(process::families(SystemTime::now()));
    families
}

#[test]
fn documentation_lists_every_metric() {
    let mut families = all_families();
    families.sort_by(|one, other| one.name().cmp(other.name()));

    for family in &families {
        let sections = SECTIONS.iter().filter(|section| section.row(family).is_some());
        assert_eq!(sections.count(), 1, "{} needs exactly one section", family.name());
    }

    for section in SECTIONS {
        let rows: Vec<MetricRow<'_>> = families.iter().filter_map(|family| section.row(family)).collect();
        assert_documented(section.part, &rows);
    }
}
