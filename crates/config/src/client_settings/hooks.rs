//! Reads the settings that give a task's Kafka client a partitioner or interceptors. These are the client's "hooks".

use std::collections::BTreeSet;

use connect_api::Props;

use super::{ClientKind, SettingProblem, support_level};

pub const PARTITIONER_CLASS: &str = "partitioner.class";
pub const INTERCEPTOR_CLASSES: &str = "interceptor.classes";
const IGNORE_KEYS: &str = "partitioner.ignore.keys";

const ROUND_ROBIN_PARTITIONER: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
/// Kafka 4.0 removed these two, but older configurations name them.
const DEFAULT_PARTITIONER: &str = "org.apache.kafka.clients.producer.internals.DefaultPartitioner";
const UNIFORM_STICKY_PARTITIONER: &str = "org.apache.kafka.clients.producer.UniformStickyPartitioner";

/// The package of the interceptors that report to Confluent Control Center.
const MONITORING_PACKAGE: &str = "io.confluent.monitoring.clients.interceptor.";
const MONITORING_NOTE: &str = "Confluent's monitoring interceptors are skipped, because they only report to Control \
                               Center; the worker serves its metrics at GET /metrics";

/// What chooses the partition of a record that names none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Partitioner {
    /// The client, by the hash of the key.
    #[default]
    ByKey,
    /// Each record goes to the next partition.
    RoundRobin,
    /// Each batch of records goes to another partition, regardless of their keys.
    Sticky,
    /// A Java class.
    Class(String),
}

/// The partitioner and the interceptors of one client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientHooks {
    pub partitioner: Partitioner,
    /// Java classes, in the order in which they are called.
    pub interceptors: Vec<String>,
}

impl ClientHooks {
    /// Returns the hooks that run for a client with these Java-style settings.
    pub fn of(kind: ClientKind, client: &Props) -> ClientHooks {
        let runs_interceptors = kind != ClientKind::Admin;
        let interceptors = listed_interceptors(client).filter(|class| runs_interceptors && !is_monitoring(class));

        ClientHooks {
            partitioner: if kind == ClientKind::Producer { partitioner(client) } else { Partitioner::ByKey },
            interceptors: interceptors.map(str::to_owned).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == ClientHooks::default()
    }

    /// Returns the hooks that need a JVM, each as its setting and its class.
    pub fn classes(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let partitioner = match &self.partitioner {
            Partitioner::Class(class) => Some((PARTITIONER_CLASS, class.as_str())),
            _ => None,
        };

        partitioner.into_iter().chain(self.interceptors.iter().map(|class| (INTERCEPTOR_CLASSES, class.as_str())))
    }
}

/// Corrects the warnings from [`translate`](super::translate) for the client of a task, which runs hooks.
pub fn with_hooks(kind: ClientKind, client: &Props, warnings: &[SettingProblem]) -> Vec<SettingProblem> {
    let has_classes = ClientHooks::of(kind, client).classes().next().is_some();
    // A Java class may define any setting.
    let is_for_class = |warning: &SettingProblem| has_classes && support_level(kind, &warning.name).is_none();

    let skips_monitoring = kind != ClientKind::Admin && listed_interceptors(client).any(is_monitoring);
    let monitoring = skips_monitoring
        .then(|| SettingProblem { name: INTERCEPTOR_CLASSES.to_owned(), reason: MONITORING_NOTE.to_owned() });

    monitoring.into_iter().chain(warnings.iter().filter(|warning| !is_for_class(warning)).cloned()).collect()
}

fn partitioner(client: &Props) -> Partitioner {
    match value(client, PARTITIONER_CLASS) {
        "" if ignores_keys(client) => Partitioner::Sticky,
        "" | DEFAULT_PARTITIONER => Partitioner::ByKey,
        ROUND_ROBIN_PARTITIONER => Partitioner::RoundRobin,
        UNIFORM_STICKY_PARTITIONER => Partitioner::Sticky,
        class => Partitioner::Class(class.to_owned()),
    }
}

fn ignores_keys(client: &Props) -> bool {
    value(client, IGNORE_KEYS).eq_ignore_ascii_case("true")
}

/// As in Kafka, a class that is listed twice runs once.
fn listed_interceptors(client: &Props) -> impl Iterator<Item = &str> {
    let mut seen = BTreeSet::new();
    let classes = value(client, INTERCEPTOR_CLASSES).split(',').map(str::trim);

    classes.filter(move |class| !class.is_empty() && seen.insert(*class))
}

fn is_monitoring(class: &str) -> bool {
    class.starts_with(MONITORING_PACKAGE)
}

fn value<'a>(client: &'a Props, name: &str) -> &'a str {
    client.get(name).map_or("", |text| text.trim())
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::client_settings::translate;

    const MONITORING: &str = "io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor";

    #[test]
    fn kafkas_partitioners_need_no_class() {
        use Partitioner::{ByKey, Class, RoundRobin, Sticky};

        for (class, ignore_keys, expected) in [
            ("", "false", ByKey),
            ("", " TRUE", Sticky),
            (DEFAULT_PARTITIONER, "true", ByKey),
            (ROUND_ROBIN_PARTITIONER, "true", RoundRobin),
            (UNIFORM_STICKY_PARTITIONER, "false", Sticky),
            (" a.Last ", "true", Class("a.Last".into())),
        ] {
            let client = props([(PARTITIONER_CLASS, class), (IGNORE_KEYS, ignore_keys)]);

            assert_eq!(ClientHooks::of(ClientKind::Producer, &client).partitioner, expected, "{class}");
            assert!(ClientHooks::of(ClientKind::Consumer, &client).is_empty());
        }
    }

    #[test]
    fn interceptors_run_except_for_monitoring() {
        let client = props([(INTERCEPTOR_CLASSES, &*format!("a.First, {MONITORING},,a.Second"))]);

        assert!(ClientHooks::of(ClientKind::Admin, &client).is_empty());
        assert_eq!(ClientHooks::of(ClientKind::Consumer, &client).interceptors, ["a.First", "a.Second"]);
    }

    #[test]
    fn repeated_interceptor_runs_once() {
        let client = props([(INTERCEPTOR_CLASSES, "b.First,a.Second, b.First")]);

        assert_eq!(ClientHooks::of(ClientKind::Producer, &client).interceptors, ["b.First", "a.Second"]);
    }

    #[test]
    fn only_settings_without_effect_cause_warnings() {
        let warnings = |interceptors: &str| {
            let client = props([(INTERCEPTOR_CLASSES, interceptors), (IGNORE_KEYS, "true"), ("mask.fields", "a")]);
            let translated = translate(ClientKind::Producer, &client).0;
            let warnings = with_hooks(ClientKind::Producer, &client, &translated.warnings);

            warnings.iter().map(ToString::to_string).collect::<Vec<_>>()
        };

        assert!(warnings("a.Mask").is_empty());

        let expected = [format!("{INTERCEPTOR_CLASSES}: {MONITORING_NOTE}"), "mask.fields: unknown setting".into()];
        assert_eq!(warnings(MONITORING), expected);
    }
}
