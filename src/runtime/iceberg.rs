//! Provides the worker's settings for the Kafka clients that Apache Iceberg's sink creates, as a Java worker does.

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_config::client_settings::{self, ClientKind};
use connect_config::worker::brokers;

/// The class of Iceberg's tasks.
pub const TASK_CLASS: &str = "org.apache.iceberg.connect.IcebergSinkTask";

/// The prefix of the connector settings that configure Iceberg's Kafka clients.
const CLIENT_PREFIX: &str = "iceberg.kafka.";

const SERVERS: &str = "bootstrap.servers";

/// Worker settings that Kafka's clients also have, but that describe the worker itself.
const WORKER_ONLY: [&str; 3] = ["group.id", "metric.reporters", "config.providers"];

/// Returns the defaults for the settings of a task. The login of the connector's team replaces the worker's, and other
/// brokers get neither.
pub fn task_defaults(worker: &WorkerConfig, connector: &Props) -> Props {
    let mut defaults = client_defaults(worker);
    let team_login = worker.teams.login_of(connector).into_iter().flatten();
    defaults.extend(team_login.map(|(name, value)| (format!("{CLIENT_PREFIX}{name}"), value.clone())));

    let servers = connector.get(&format!("{CLIENT_PREFIX}{SERVERS}"));
    if servers.is_some_and(|servers| brokers(&[(SERVERS.into(), servers.clone())].into()) != brokers(&worker.client)) {
        defaults.retain(|name, _| !name.strip_prefix(CLIENT_PREFIX).is_some_and(client_settings::is_security));
    }

    defaults
}

/// Returns the worker's unprefixed client settings as `iceberg.kafka.*` settings.
///
/// In a Java worker, Iceberg finds the worker's properties file through the JVM's command line, and applies
/// `iceberg.kafka.*` on top of it. Defaults for those settings have the same effect, but need neither a file with
/// secrets nor a system property, which other plugins in the JVM would see.
fn client_defaults(worker: &WorkerConfig) -> Props {
    let is_for_clients = |name: &str| {
        let is_known = |kind| client_settings::support_level(kind, name).is_some();
        worker.client.contains_key(name) || is_known(ClientKind::Producer) || is_known(ClientKind::Consumer)
    };
    let settings = worker.props.iter().chain(&worker.client);
    let settings = settings.filter(|(name, _)| is_for_clients(name) && !WORKER_ONLY.contains(&name.as_str()));
    settings.map(|(name, value)| (format!("{CLIENT_PREFIX}{name}"), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    const JAAS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="p";"#;

    fn worker(settings: &[(&str, &str)]) -> WorkerConfig {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let mut all =
            props([("bootstrap.servers", "a:1"), ("key.converter", converter), ("value.converter", converter)]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        WorkerConfig::from_props(all).unwrap()
    }

    #[test]
    fn sink_receives_only_unprefixed_client_settings() {
        let worker = worker(&[
            ("group.id", "workers"),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", JAAS),
            ("max.request.size", "2000000"),
            ("consumer.max.poll.records", "7"),
            ("key.converter.basic.auth.user.info", "u:secret"),
        ]);
        let expected = props([
            ("iceberg.kafka.bootstrap.servers", "a:1"),
            ("iceberg.kafka.security.protocol", "SASL_PLAINTEXT"),
            ("iceberg.kafka.sasl.mechanism", "PLAIN"),
            ("iceberg.kafka.sasl.jaas.config", JAAS),
            ("iceberg.kafka.max.request.size", "2000000"),
        ]);
        assert_eq!(client_defaults(&worker), expected);
    }

    #[test]
    fn other_brokers_do_not_get_the_workers_login() {
        let worker =
            worker(&[("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", JAAS)]);
        let has_login = |connector| task_defaults(&worker, &connector).contains_key("iceberg.kafka.sasl.jaas.config");

        assert!(has_login(Props::new()) && has_login(props([("iceberg.kafka.bootstrap.servers", "a:1")])));
        assert!(!has_login(props([("iceberg.kafka.bootstrap.servers", "a:1,b:1")])));
    }
}
