//! Repeats some metrics under the names of Strimzi's Metrics Reporter. It covers only those that Strimzi's dashboard for
//! the reporter queries, because each alias doubles a metric's series.

use prometheus::proto::{MetricFamily, MetricType};

use super::samples::{family, sample};

/// The start of a metric's name, what replaces it in the alias, and the endings of the names that have an alias.
const GROUPS: &[(&str, &str, &[&str])] = &[
    (
        "kafka_connect_worker_",
        "kafka_connect_connect_worker_metrics_",
        &[
            "connector_count",
            "task_count",
            "connector_running_task_count",
            "connector_paused_task_count",
            "connector_failed_task_count",
            "connector_unassigned_task_count",
            "connector_destroyed_task_count",
        ],
    ),
    (
        "kafka_connect_coordinator_",
        "kafka_connect_connect_coordinator_metrics_",
        &["assigned_connectors", "assigned_tasks"],
    ),
    ("kafka_connect_task_error_", "kafka_connect_task_error_metrics_", &["total_record_failures"]),
    ("kafka_producer_", "kafka_producer_producer_metrics_", &["connection_count"]),
    ("kafka_consumer_", "kafka_consumer_consumer_metrics_", &["connection_count"]),
    ("kafka_admin_client_", "kafka_admin_client_admin_client_metrics_", &["connection_count"]),
];

/// The metrics whose aliases also end differently.
const OTHERS: &[(&str, &str)] = &[
    ("kafka_connect_connector_status", "kafka_connect_connector_metrics_status_info"),
    ("kafka_connect_connector_connector_class", "kafka_connect_connector_metrics_connector_class_info"),
    ("kafka_connect_connector_connector_type", "kafka_connect_connector_metrics_connector_type_info"),
    ("kafka_connect_connector_connector_version", "kafka_connect_connector_metrics_connector_version_info"),
    ("kafka_connect_connector_task_status", "kafka_connect_connector_task_metrics_status_info"),
    ("kafka_producer_outgoing_byte_total", "kafka_producer_producer_metrics_outgoing_byte"),
    ("kafka_producer_incoming_byte_total", "kafka_producer_producer_node_metrics_incoming_byte"),
    ("kafka_consumer_incoming_byte_total", "kafka_consumer_consumer_metrics_incoming_byte"),
];

fn alias_of(name: &str) -> Option<String> {
    let in_group = GROUPS.iter().find_map(|(prefix, replacement, endings)| {
        let ending = name.strip_prefix(prefix).filter(|ending| endings.contains(ending))?;
        Some(format!("{replacement}{ending}"))
    });
    in_group.or_else(|| OTHERS.iter().find(|(known, _)| *known == name).map(|(_, alias)| (*alias).to_owned()))
}

/// Returns a copy of the metric under the reporter's name, if it has one. The copy is a gauge, as in the reporter.
pub(super) fn reporter_alias(original: &MetricFamily) -> Option<MetricFamily> {
    let name = alias_of(original.name())?;
    let samples = original.get_metric().iter().map(|metric| match original.get_field_type() {
        MetricType::COUNTER => sample(MetricType::GAUGE, metric.get_label().to_vec(), metric.get_counter().get_value()),
        _ => metric.clone(),
    });
    Some(family(&name, &format!("Alias of {}.", original.name()), MetricType::GAUGE, samples.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConnectorLabels, Metrics, Scrape, TaskKind};

    #[test]
    fn every_alias_names_an_existing_metric() {
        let metrics = Metrics::new();
        let _task = metrics.register_task("c", 0, TaskKind::Sink);
        metrics.set_connector("c", ConnectorLabels::default());
        let text = metrics.render_scrape(&Scrape::default()).unwrap();
        let aliases = text.lines().filter(|line| line.contains(" Alias of kafka_")).count();
        assert_eq!(aliases, OTHERS.len() + GROUPS.iter().map(|(.., endings)| endings.len()).sum::<usize>());
        let status =
            r#"kafka_connect_connector_task_metrics_status_info{connector="c",task="0",status="unassigned"} 1"#;
        assert!(text.contains(status), "{text}");
    }
}
