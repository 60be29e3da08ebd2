//! Renders the response to `GET /metrics`: the worker's own counters, and the values that are gathered for each scrape.

use std::collections::BTreeMap;

use prometheus::TextEncoder;
use prometheus::proto::MetricFamily;
use prometheus::proto::MetricType::{COUNTER, GAUGE};

use super::samples::{family, integer_sample, label};
use super::{Metrics, process, strimzi};

/// The values of one scrape that [`Metrics`] does not keep itself.
#[derive(Debug, Default)]
pub struct Scrape {
    /// The version of connect-node.
    pub version: &'static str,
    /// The commit that it was built from.
    pub commit: &'static str,
    /// The connectors that this worker reports for the whole cluster.
    pub connectors: Vec<ReportedConnector>,
    pub producers: ClientCounts,
    pub consumers: ClientCounts,
    pub admin_clients: ClientCounts,
    /// The JMX metrics of Java plugins, as samples and `# TYPE` lines in the text format.
    pub java_samples: String,
}

/// The values of a connector that only one worker of the cluster exposes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedConnector {
    pub name: String,
    /// The connector's health, as a label value.
    pub health: &'static str,
    /// The records in its dead letter queue that have not been replayed. `None` if it has no queue, or if unknown.
    pub unreplayed_dead_letters: Option<u64>,
    /// These two are set for the sink of a database copy, as far as they are known.
    pub has_copy_caught_up: Option<bool>,
    pub copy_age_seconds: Option<u64>,
}

/// The broker connections of all Kafka clients of one kind.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClientCounts {
    pub connections: u64,
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl Scrape {
    pub(super) fn families(&self) -> Vec<MetricFamily> {
        let build = integer_sample(GAUGE, vec![label("version", self.version), label("commit", self.commit)], 1);
        let health = self.connectors.iter().map(|connector| {
            integer_sample(GAUGE, vec![label("connector", &connector.name), label("health", connector.health)], 1)
        });
        let samples = |value: fn(&ReportedConnector) -> Option<u64>| {
            let known = self.connectors.iter().filter_map(|connector| Some((&connector.name, value(connector)?)));

            known.map(|(name, value)| integer_sample(GAUGE, vec![label("connector", name)], value)).collect()
        };

        let mut families = vec![
            family("kafka_connect_build_info", "Always 1; the labels identify the build.", GAUGE, vec![build]),
            family(
                "kafka_connect_connector_health",
                "Always 1; the label holds the health of the connector. One worker reports each connector.",
                GAUGE,
                health.collect(),
            ),
            family(
                "kafka_connect_connector_unreplayed_dead_letters",
                "Records in the dead letter queue that have not been replayed, according to Kafka. Absent without a \
                 queue. One worker reports each connector.",
                GAUGE,
                samples(|connector| connector.unreplayed_dead_letters),
            ),
            family(
                "kafka_connect_copy_age_seconds",
                "How far the target of a database copy is behind its source. Absent until the first copy is complete. \
                 One worker reports each sink.",
                GAUGE,
                samples(|connector| connector.copy_age_seconds),
            ),
            family(
                "kafka_connect_copy_caught_up",
                "1 if a database copy has caught up with its source, and otherwise 0. One worker reports each sink.",
                GAUGE,
                samples(|connector| connector.has_copy_caught_up.map(u64::from)),
            ),
        ];
        for (kind, counts) in
            [("producer", self.producers), ("consumer", self.consumers), ("admin_client", self.admin_clients)]
        {
            let series = [
                ("connection_count", "Open connections to brokers.", GAUGE, counts.connections),
                (
                    "outgoing_byte_total",
                    "Bytes sent to brokers, after compression and with protocol overhead.",
                    COUNTER,
                    counts.sent_bytes,
                ),
                (
                    "incoming_byte_total",
                    "Bytes received from brokers, compressed and with protocol overhead.",
                    COUNTER,
                    counts.received_bytes,
                ),
            ];
            families.extend(series.map(|(name, help, metric_type, value)| {
                let samples = vec![integer_sample(metric_type, Vec::new(), value)];
                family(&format!("kafka_{kind}_{name}"), help, metric_type, samples)
            }));
        }
        families
    }
}

impl Metrics {
    /// Like [`Metrics::render`], but adds the values of `scrape`, the process metrics and the aliases for dashboards.
    pub fn render_scrape(&self, scrape: &Scrape) -> prometheus::Result<String> {
        let mut families = self.registry.gather();
        // A collector that a custom worker has registered takes precedence.
        for added in scrape.families().into_iter().chain(process::families(self.shared.started_at)) {
            if !added.get_metric().is_empty() && families.iter().all(|family| family.name() != added.name()) {
                families.push(added);
            }
        }
        let (encoder, mut text, mut java) = (TextEncoder::new(), String::new(), group_by_name(&scrape.java_samples));
        for family in families {
            let alias = strimzi::reporter_alias(&family);
            for family in std::iter::once(family).chain(alias) {
                encoder.encode_utf8(std::slice::from_ref(&family), &mut text)?;
                // A plugin's own Kafka clients have the same metric names, and the samples of a name must be adjacent.
                text.extend(java.remove(family.name()).into_iter().flatten().filter(|line| !line.starts_with('#')));
            }
        }
        text.extend(java.into_values().flatten());
        Ok(text)
    }
}

fn group_by_name(samples: &str) -> BTreeMap<&str, Vec<&str>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for line in samples.split_inclusive('\n') {
        let series = line.strip_prefix("# TYPE ").unwrap_or(line);
        groups.entry(series.split(['{', ' ']).next().unwrap_or(series)).or_default().push(line);
    }
    groups
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use connect_api::TopicPartition;

    use super::*;
    use crate::{ConnectorLabels, TaskKind};

    #[test]
    fn gathered_values_are_rendered_with_java_samples_in_their_families() {
        let connector = |name: &str, health, unreplayed_dead_letters| ReportedConnector {
            name: name.into(),
            health,
            unreplayed_dead_letters,
            ..ReportedConnector::default()
        };
        let scrape = Scrape {
            version: "1.2.3",
            commit: "abc",
            connectors: vec![connector("a", "dead_letters", Some(7)), connector("b", "healthy", None)],
            producers: ClientCounts { connections: 2, sent_bytes: 300, received_bytes: 40 },
            java_samples: "# TYPE acme counter\nacme{a=\"b\"} 1\n\
                           # TYPE kafka_producer_producer_metrics_connection_count untyped\n\
                           kafka_producer_producer_metrics_connection_count{a=\"b\"} 5\n"
                .into(),
            ..Scrape::default()
        };
        let text = Metrics::new().render_scrape(&scrape).unwrap();
        for lines in [
            "\nkafka_connect_build_info{version=\"1.2.3\",commit=\"abc\"} 1\n",
            "\nkafka_connect_connector_health{connector=\"b\",health=\"healthy\"} 1\n",
            "\nkafka_connect_connector_unreplayed_dead_letters{connector=\"a\"} 7\n#",
            "\nkafka_producer_outgoing_byte_total 300\n",
            "\nkafka_producer_producer_metrics_connection_count 2\nkafka_producer_producer_metrics_connection_count{",
            "\nprocess_cpu_seconds_total ",
        ] {
            assert!(text.contains(lines), "{lines} is not in {text}");
        }
        assert!(text.ends_with("\n# TYPE acme counter\nacme{a=\"b\"} 1\n"));
    }

    /// The figures are in docs/reference/metrics.md. Each additional series is 2,000 more in a large cluster.
    #[test]
    fn series_per_connector_are_as_documented() {
        let metrics = Metrics::new();
        let connectors = vec![ReportedConnector { name: "c".into(), health: "healthy", ..Default::default() }];
        let scrape = Scrape { connectors, ..Scrape::default() };
        let count = || metrics.render_scrape(&scrape).unwrap().matches("connector=\"c\"").count();
        metrics.set_connector("c", ConnectorLabels::default());
        let task = metrics.register_task("c", 0, TaskKind::Sink);
        let _cpu = [None, Some((0, task.metrics()))].map(|it| metrics.register_cpu("c", it, Default::default(), None));
        task.set_transformations(Vec::new());
        task.set_position(&TopicPartition::new("t", 0), 0, Some((0, Instant::now())));
        task.record_empty_put_duration(Duration::ZERO);
        task.record_offset_commit(true, Duration::ZERO);
        let idle = count();
        task.record_batch_duration(Duration::ZERO);
        assert_eq!((idle, count()), (61, 81));
    }
}
