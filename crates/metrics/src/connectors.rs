//! Exposes the state and plugin details of each connector on this worker as info metrics, whose value is always 1 and
//! whose labels hold the information.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use prometheus::proto::{MetricFamily, MetricType};

use super::samples::{family, integer_sample, label};

/// Label values that describe a connector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectorLabels {
    /// The connector state in lower case.
    pub status: String,
    /// The fully qualified Java class name.
    pub class: String,
    /// `source` or `sink`.
    pub kind: String,
    /// The plugin version.
    pub version: String,
}

/// A metric with the `connector` label and one additional label.
pub(super) struct ConnectorSeries {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) label: &'static str,
    value: fn(&ConnectorLabels) -> &str,
}

pub(super) const CONNECTOR_SERIES: &[ConnectorSeries] = &[
    ConnectorSeries {
        name: "kafka_connect_connector_status",
        help: "Always 1; the label holds the status: running, paused, stopped, failed, restarting, or unassigned \
               while the connector is starting.",
        label: "status",
        value: |connector| &connector.status,
    },
    ConnectorSeries {
        name: "kafka_connect_connector_connector_class",
        help: "Always 1; the label holds the class of the connector.",
        label: "connector_class",
        value: |connector| &connector.class,
    },
    ConnectorSeries {
        name: "kafka_connect_connector_connector_type",
        help: "Always 1; the label holds the type of the connector: source or sink.",
        label: "connector_type",
        value: |connector| &connector.kind,
    },
    ConnectorSeries {
        name: "kafka_connect_connector_connector_version",
        help: "Always 1; the label holds the version of the connector.",
        label: "connector_version",
        value: |connector| &connector.version,
    },
];

/// The connectors on this worker, including failed ones.
#[derive(Default)]
pub(super) struct Connectors(Mutex<BTreeMap<String, ConnectorLabels>>);

impl Connectors {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, ConnectorLabels>> {
        self.0.lock()
    }

    pub(super) fn set(&self, connector: &str, labels: ConnectorLabels) {
        self.lock().insert(connector.to_owned(), labels);
    }

    pub(super) fn forget(&self, connector: &str) {
        self.lock().remove(connector);
    }

    pub(super) fn forget_all(&self) {
        self.lock().clear();
    }

    pub(super) fn families(&self) -> Vec<MetricFamily> {
        let connectors = self.lock();
        let to_family = |series: &ConnectorSeries| {
            let samples = connectors.iter().map(|(name, labels)| {
                let labels = vec![label("connector", name), label(series.label, (series.value)(labels))];
                integer_sample(MetricType::GAUGE, labels, 1)
            });
            family(series.name, series.help, MetricType::GAUGE, samples.collect())
        };
        CONNECTOR_SERIES.iter().map(to_family).collect()
    }
}
