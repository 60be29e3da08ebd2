//! Resolves the settings of the connectors' own Kafka clients, and opens those clients.
//!
//! A client inherits nothing from the worker. Its settings come from three prefixes, of which the last wins. For the
//! consumer of the source cluster, these are `source.cluster.`, `consumer.` and `source.consumer.`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use connect_api::{ConnectError, Props, Result};
use connect_backend::kafka::ClusterPin;
use connect_backend::{Backend, BackendError, ClientSettings, Isolation, RecordReader, RecordWriter, kafka};
use connect_config::client_settings::{self, ClientKind, is_security};

use crate::policy::ReplicationPolicy;

pub(crate) const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

/// The default size of a fetch response. A response is decompressed as a whole, so this bounds a task's memory.
const FETCH_BYTES: &str = "4194304";

/// The default `linger.ms` for offset syncs. They are not urgent, and a busy task writes thousands per second.
const LINGER_MS: &str = "100";

/// One of the two clusters of a connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cluster {
    Source,
    Target,
}

impl Cluster {
    fn prefix(self) -> &'static str {
        match self {
            Cluster::Source => "source.",
            Cluster::Target => "target.",
        }
    }
}

const OFFSET_RESET: &str = "auto.offset.reset";
const ISOLATION_LEVEL: &str = "isolation.level";

/// The settings of one client, under their Java names and without prefixes.
pub struct ClientProps {
    pub props: Props,
    cluster: Cluster,
    kind: ClientKind,
    /// The full name of each setting in the connector's configuration.
    origins: BTreeMap<String, String>,
}

impl ClientProps {
    pub(crate) fn new(connector: &Props, cluster: Cluster, kind: ClientKind) -> ClientProps {
        let mut client = ClientProps { props: Props::new(), cluster, kind, origins: BTreeMap::new() };
        let shared_prefix = [cluster.prefix(), "cluster."].concat();
        for prefix in [&shared_prefix, kind.prefix(), &[cluster.prefix(), kind.prefix()].concat()] {
            for (full_name, value) in connector {
                let Some(name) = full_name.strip_prefix(prefix) else { continue };
                let applies = match prefix == shared_prefix {
                    true => name == BOOTSTRAP_SERVERS || is_security(name),
                    // These belong to the worker's clients and to the connector itself.
                    false => !name.starts_with("override.") && !["timeout.ms", "poll.timeout.ms"].contains(&name),
                };
                if applies {
                    client.props.insert(name.to_owned(), value.clone());
                    client.origins.insert(name.to_owned(), full_name.clone());
                }
            }
        }
        client
    }

    /// Returns every client for which a configuration names brokers.
    pub fn all(connector: &Props) -> impl Iterator<Item = ClientProps> {
        let kinds = [ClientKind::Admin, ClientKind::Consumer, ClientKind::Producer];
        let clients = [Cluster::Source, Cluster::Target]
            .into_iter()
            .flat_map(move |cluster| kinds.map(|kind| ClientProps::new(connector, cluster, kind)));
        clients.filter(|client| client.props.contains_key(BOOTSTRAP_SERVERS))
    }

    /// Returns the name under which the connector sets, or could set, one of the client's settings.
    pub fn full_name(&self, name: &str) -> String {
        self.origins.get(name).cloned().unwrap_or_else(|| format!("{}cluster.{name}", self.cluster.prefix()))
    }

    /// Returns the pin that keeps the client in the cluster that its bootstrap servers first led to.
    pub fn pin(&self) -> Arc<ClusterPin> {
        ClusterPin::of(self.props.get(BOOTSTRAP_SERVERS).map_or("", String::as_str))
    }

    /// Unlike Kafka's, the default is `read_committed`, because a copy of an aborted record would look committed.
    pub(crate) fn isolation(&self) -> Isolation {
        match self.props.get(ISOLATION_LEVEL) {
            Some(level) if level.trim().eq_ignore_ascii_case("read_uncommitted") => Isolation::ReadUncommitted,
            _ => Isolation::ReadCommitted,
        }
    }

    /// Translates the settings for librdkafka. An error consists of a setting's full name and a message.
    pub(crate) fn translate(&self) -> std::result::Result<client_settings::ClientSettings, (String, String)> {
        let error = |name: &str, reason: &str| (self.full_name(name), format!("{}: {reason}", self.full_name(name)));
        let servers = self.props.get(BOOTSTRAP_SERVERS).map_or("", |servers| servers.trim());
        let is_local_store = connect_backend::is_single_process(servers) && !cfg!(test);
        if servers.is_empty() || is_local_store {
            return Err(error(BOOTSTRAP_SERVERS, "set this to the cluster's Kafka brokers, such as kafka:9092"));
        }
        let (translated, problems) = client_settings::translate(self.kind, &self.props);
        if translated.settings.get(OFFSET_RESET).is_some_and(|reset| client_settings::reset_duration(reset).is_some()) {
            return Err(error(OFFSET_RESET, "by_duration is not supported by MirrorMaker; use earliest or latest"));
        }
        problems.first().map_or(Ok(translated), |problem| Err(error(&problem.name, &problem.reason)))
    }
}

/// Returns the setting that gives the source connector from Kafka's JARs the default isolation level of the built-in
/// one, unless its configuration has a level.
pub fn default_isolation(connector: &Props) -> Option<(String, String)> {
    let consumer = ClientProps::new(connector, Cluster::Source, ClientKind::Consumer);

    (!consumer.props.contains_key(ISOLATION_LEVEL))
        .then(|| (format!("source.consumer.{ISOLATION_LEVEL}"), "read_committed".to_owned()))
}

/// Opens the clients of a connector or task. None of them connects before its first request.
pub(crate) struct Clients<'a> {
    connector: &'a Props,
    /// The default client ID. Like Kafka's, it starts with the aliases and the connector's name.
    client_id: String,
}

/// The connection to a cluster, and the settings of one kind of client.
pub(crate) struct Client {
    pub backend: Arc<dyn Backend>,
    pub settings: ClientSettings,
    pub isolation: Isolation,
    pub max_poll_records: Option<usize>,
}

impl<'a> Clients<'a> {
    pub fn new(connector: &'a Props, policy: &ReplicationPolicy) -> Self {
        let name = connector.get("name").map_or("", String::as_str);
        Clients { connector, client_id: format!("{}->{}|{name}", policy.source_alias, policy.target_alias) }
    }

    pub fn admin(&self, cluster: Cluster) -> Result<Arc<dyn Backend>> {
        Ok(self.open(cluster, ClientKind::Admin)?.backend)
    }

    pub fn consumer(&self, cluster: Cluster) -> Result<Client> {
        let mut client = self.open(cluster, ClientKind::Consumer)?;
        client.settings.entry("fetch.max.bytes".into()).or_insert_with(|| FETCH_BYTES.into());
        Ok(client)
    }

    pub fn writer(&self, cluster: Cluster, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let mut client = self.open(cluster, ClientKind::Producer)?;
        client.settings.entry("linger.ms".into()).or_insert_with(|| LINGER_MS.into());
        client.backend.writer(&client.settings, max_bytes).map_err(connect_error)
    }

    pub fn open(&self, cluster: Cluster, kind: ClientKind) -> Result<Client> {
        let client = ClientProps::new(self.connector, cluster, kind);
        let mut translated = client.translate().map_err(|(_, message)| ConnectError::config(message))?;
        for warning in &translated.warnings {
            tracing::warn!("{}: {}", client.full_name(&warning.name), warning.reason);
        }
        // The backend sends its own requests, such as those for end offsets, with the login of this kind of client.
        let mut connection = client_settings::translate(ClientKind::Admin, &client.props).0.settings;
        for settings in [&mut translated.settings, &mut connection] {
            settings.entry("client.id".into()).or_insert_with(|| self.client_id.clone());
            ClusterPin::enable(settings);
        }
        Ok(Client {
            backend: open_backend(&connection).map_err(connect_error)?,
            settings: translated.settings,
            isolation: client.isolation(),
            max_poll_records: translated.max_poll_records,
        })
    }
}

impl Client {
    /// Returns whether a partition without a stored offset is read from its end.
    pub fn starts_at_end(&self) -> bool {
        self.settings.get(OFFSET_RESET).is_some_and(|reset| reset == "latest")
    }

    pub fn reader(&self, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        self.backend.reader(&self.settings, isolation).map_err(connect_error)
    }
}

/// Returns the backend for these settings. A connector and its tasks share it, and with it their admin connections.
fn open_backend(settings: &ClientSettings) -> connect_backend::Result<Arc<dyn Backend>> {
    /// Only hands out the backends of other clusters, and never connects.
    static ROOT: LazyLock<connect_backend::Result<Arc<dyn Backend>>> =
        LazyLock::new(|| kafka::open("", &ClientSettings::new()));
    #[cfg(test)]
    if let Some(name) = settings[BOOTSTRAP_SERVERS].strip_prefix("memory:") {
        return Ok(connect_backend::memory::open(name));
    }
    ROOT.clone()?.other_cluster(settings).ok_or_else(|| BackendError::Fatal("cannot open another cluster".into()))
}

/// Converts an error, keeping whether it is retriable.
pub(crate) fn connect_error(error: BackendError) -> ConnectError {
    let converted = match error.is_retriable() {
        true => ConnectError::retriable(error.to_string()),
        false => ConnectError::fatal(error.to_string()),
    };

    match connect_backend::reports_auth_failure(converted.message()) {
        true => converted.with_remedy(connect_api::Remedy::EditCredentials),
        false => converted,
    }
}

/// Returns a function that converts an error and names the cluster that it came from.
pub(crate) fn in_cluster(alias: &str) -> impl Fn(BackendError) -> ConnectError {
    move |error| {
        let error = connect_error(error);
        ConnectError::new(error.kind(), format!("cluster {alias}: {error}")).with_remedy_of(&error)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn aborted_records_are_read_only_on_request() {
        for (setting, level, expected) in [
            ("target.consumer.isolation.level", "read_uncommitted", Isolation::ReadCommitted),
            ("source.consumer.isolation.level", "read_uncommitted", Isolation::ReadUncommitted),
            ("consumer.isolation.level", " READ_UNCOMMITTED", Isolation::ReadUncommitted),
        ] {
            let connector = props([(setting, level)]);

            assert_eq!(ClientProps::new(&connector, Cluster::Source, ClientKind::Consumer).isolation(), expected);
            assert_eq!(default_isolation(&connector).is_some(), expected == Isolation::ReadCommitted);
        }
    }

    #[test]
    fn specific_prefixes_win_and_clusters_are_kept_apart() {
        let connector = props([
            ("source.cluster.alias", "a"),
            ("source.cluster.bootstrap.servers", "a:1"),
            ("source.cluster.security.protocol", "SASL_SSL"),
            ("source.cluster.sasl.jaas.config", "shared"),
            ("source.consumer.sasl.jaas.config", "own"),
            ("target.cluster.bootstrap.servers", "b:1"),
            ("consumer.client.rack", "r1"),
            ("target.consumer.client.rack", "r2"),
            ("consumer.poll.timeout.ms", "5"),
            ("consumer.override.client.id", "worker"),
            ("ssl.key.password", "unprefixed"),
        ]);
        let source = ClientProps::new(&connector, Cluster::Source, ClientKind::Consumer);
        let expected = [
            (BOOTSTRAP_SERVERS, "a:1"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.jaas.config", "own"),
            ("client.rack", "r1"),
        ];
        assert_eq!(source.props, props(expected));
        assert_eq!(source.full_name("sasl.jaas.config"), "source.consumer.sasl.jaas.config");
        assert_eq!(source.full_name("sasl.mechanism"), "source.cluster.sasl.mechanism");
        let target = ClientProps::new(&connector, Cluster::Target, ClientKind::Consumer);
        assert_eq!(target.props, props([(BOOTSTRAP_SERVERS, "b:1"), ("client.rack", "r2")]));
        assert_eq!(
            ClientProps::new(&connector, Cluster::Source, ClientKind::Admin).props["sasl.jaas.config"],
            "shared"
        );
    }
}
