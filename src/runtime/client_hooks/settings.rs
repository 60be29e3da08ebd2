//! Decides which client settings a task's hooks are configured with.

use connect_access::secrets::SecretRules;
use connect_api::Props;
use connect_config::client_settings::hooks::{INTERCEPTOR_CLASSES, PARTITIONER_CLASS};
use connect_config::client_settings::{ClientHooks, ClientKind, is_secret, is_security, support_level};
use connect_config::providers::hide_for;
use connect_config::worker::with_prefix;
use connect_config::{ConnectorKind, WorkerConfig};
use connect_rest_model::ConnectorTaskId;

use crate::runtime::sink_groups::consumer_group;

const SERIALIZER: &str = "org.apache.kafka.common.serialization.ByteArraySerializer";
const DESERIALIZER: &str = "org.apache.kafka.common.serialization.ByteArrayDeserializer";

/// Returns the settings that a Java worker would give to the client. If the connector has any say in the hooks, the
/// worker's login and secrets are omitted. If it only changes the login, only the worker's login is.
pub(super) fn for_hooks(
    config: &WorkerConfig,
    client: ClientKind,
    kind: ConnectorKind,
    id: &ConnectorTaskId,
    connector: &Props,
) -> Props {
    let mut settings = config.client_props_of(client, connector);
    let overrides = with_prefix(connector, &format!("{}override.", client.prefix()));

    let is_controlled = is_controlled_by_connector(client, &overrides);
    let has_own_login = overrides.keys().any(|name| is_security(name));

    let is_withheld = |name: &String, value: &mut String| {
        let is_restricted = is_controlled || (has_own_login && is_security(name));

        is_restricted && overrides.get(name) != Some(&*value) && is_confidential(&id.connector, name, value)
    };
    let withheld: Vec<String> = settings.extract_if(.., is_withheld).map(|(name, _)| name).collect();

    if !withheld.is_empty() {
        let settings = withheld.join(",");
        tracing::info!(settings, "because of the connector's overrides, its client hooks do not get these settings");
    }

    for (name, value) in defaults(config, client, kind, id, connector) {
        settings.entry(name.to_owned()).or_insert(value);
    }

    settings
}

/// Returns whether a connector names a class, or could make one of the worker's classes send a secret elsewhere.
fn is_controlled_by_connector(client: ClientKind, overrides: &Props) -> bool {
    let own_hooks = ClientHooks::of(client, overrides);
    let names_class = own_hooks.classes().next().is_some();

    let tunes_client = |name: &str| {
        [PARTITIONER_CLASS, INTERCEPTOR_CLASSES].contains(&name)
            || is_security(name)
            || (support_level(client, name).is_some() && !name.starts_with("bootstrap."))
    };

    names_class || !overrides.keys().all(|name| tunes_client(name))
}

fn is_confidential(connector: &str, name: &str, value: &str) -> bool {
    let is_from_provider = hide_for(connector, value) != value;
    let is_masked = SecretRules::default().mask_value(name, value) != value;

    is_security(name) || is_from_provider || is_masked || (is_secret(name) && !name.starts_with("partitioner."))
}

/// Returns the settings that a Java worker gives to each client of a task.
fn defaults(
    config: &WorkerConfig,
    client: ClientKind,
    kind: ConnectorKind,
    ConnectorTaskId { connector: name, task }: &ConnectorTaskId,
    connector: &Props,
) -> Vec<(&'static str, String)> {
    if client == ClientKind::Consumer {
        return vec![
            ("client.id", format!("connector-consumer-{name}-{task}")),
            ("group.id", consumer_group(config, name, connector)),
            ("enable.auto.commit", "false".to_owned()),
            ("auto.offset.reset", "earliest".to_owned()),
            ("key.deserializer", DESERIALIZER.to_owned()),
            ("value.deserializer", DESERIALIZER.to_owned()),
        ];
    }

    let role = if kind == ConnectorKind::Sink { "dlq-producer" } else { "producer" };
    vec![
        ("client.id", format!("connector-{role}-{name}-{task}")),
        ("acks", "all".to_owned()),
        ("key.serializer", SERIALIZER.to_owned()),
        ("value.serializer", SERIALIZER.to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;

    const JAAS: &str =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="hunter2";"#;

    fn settings(name: &str, overrides: &[(&str, &str)]) -> Props {
        let config = worker(&[
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", JAAS),
            ("producer.interceptor.classes", "a.Encrypt"),
            ("producer.vault.token", "hunter3"),
            ("producer.vault.url", "https://u:hunter4@vault"),
            ("producer.vault.region", "eu"),
        ]);
        let mut connector = props([("name", name)]);
        connector.extend(overrides.iter().map(|(name, value)| (format!("producer.override.{name}"), (*value).into())));

        let id = ConnectorTaskId { connector: name.to_owned(), task: 1 };
        for_hooks(&config, ClientKind::Producer, ConnectorKind::Source, &id, &connector)
    }

    #[test]
    fn hooks_of_the_worker_get_all_of_its_client_settings() {
        let round_robin = (PARTITIONER_CLASS, "org.apache.kafka.clients.producer.RoundRobinPartitioner");

        for overrides in [&[][..], &[("linger.ms", "5"), round_robin]] {
            let settings = settings("x", overrides);

            assert_eq!(settings["sasl.jaas.config"], JAAS);
            assert_eq!(settings["vault.token"], "hunter3");
            assert_eq!(settings["client.id"], "connector-producer-x-1");
        }
    }

    #[test]
    fn hooks_that_a_connector_configures_get_no_secret_of_the_worker() {
        for setting in [INTERCEPTOR_CLASSES, PARTITIONER_CLASS, "vault.proxy", "bootstrap.servers"] {
            let settings = settings("x", &[(setting, "a.b:1"), ("linger.ms", "5")]);

            assert!(settings.values().all(|value| !value.contains("hunter")), "{setting}: {settings:?}");
            assert_eq!([&settings["vault.region"], &settings[setting]], ["eu", "a.b:1"]);
        }

        assert_eq!(settings("x", &[("vault.token", "own")])["vault.token"], "own");
    }

    #[test]
    fn own_login_of_a_connector_hides_only_the_login_of_the_worker() {
        let settings = settings("x", &[("sasl.mechanism", "SCRAM-SHA-256")]);

        assert!(!settings.contains_key("sasl.jaas.config"));
        assert_eq!([&settings["sasl.mechanism"], &settings["vault.token"]], ["SCRAM-SHA-256", "hunter3"]);
    }
}
