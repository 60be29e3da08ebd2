//! Opens the clients through which the worker acts on behalf of a connector, so that the brokers see the connector's
//! principal and not the worker's. The consumer and the dead letter queue of a sink may each be on other brokers, which
//! never get the worker's login.

use std::sync::Arc;

use connect_api::{ConnectError, Props, Result};

use crate::runtime::clients::check_policy;
use crate::runtime::sink_groups::GROUP_OVERRIDE;
use connect_backend::{Backend, ClientSettings, with_group_fallbacks};
use connect_config::WorkerConfig;
use connect_config::client_settings::{self, ClientKind, is_security};
use connect_config::teams::affects_login;
use connect_config::worker::brokers;
use connect_storage::sink_positions::GroupClients;

const OVERRIDE_PREFIXES: [&str; 3] = ["producer.override.", "consumer.override.", "admin.override."];

/// Who accesses a sink's group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupUser {
    /// A task, which uses the consumer's login.
    Task,
    /// A request for offsets. Java serves it with the connector's admin client, so that login may hold the rights.
    Request,
}

/// Returns whether a connector's setting decides who one of its clients logs in as.
pub fn is_login_override(setting: &str) -> bool {
    OVERRIDE_PREFIXES.iter().any(|prefix| setting.strip_prefix(prefix).is_some_and(affects_login))
}

/// Returns whether [`group_clients`] depends on a connector's setting.
pub fn selects_group_clients(setting: &str) -> bool {
    setting == GROUP_OVERRIDE || (is_login_override(setting) && !setting.starts_with("producer."))
}

/// Returns the worker's client settings with the login of one of a connector's clients, or `None` if that client has
/// no login of its own for the worker's brokers.
pub fn own_login(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> Result<Option<Props>> {
    let mut login = config.client_props_of(kind, connector);
    if brokers(&login) != brokers(&config.client) {
        return Ok(None);
    }

    login.retain(|name, _| is_security(name));
    if login.iter().eq(config.client.iter().filter(|(name, _)| is_security(name))) {
        return Ok(None);
    }

    check_policy(config, kind, connector)?;

    let mut client = config.client.clone();
    client.retain(|name, _| !is_security(name));
    client.extend(login);
    client.insert("bootstrap.servers".to_owned(), config.bootstrap_servers.clone());

    Ok(Some(client))
}

/// Returns the worker's cluster as one of a connector's clients sees it. Connectors with the same login share it.
pub fn backend_of(
    worker: &Arc<dyn Backend>,
    config: &WorkerConfig,
    kind: ClientKind,
    connector: &Props,
) -> Result<Arc<dyn Backend>> {
    let settings = login_settings(config, kind, connector)?;

    Ok(settings.and_then(|settings| worker.other_login(&settings)).unwrap_or_else(|| worker.clone()))
}

/// Translates the result of [`own_login`].
pub fn login_settings(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> Result<Option<ClientSettings>> {
    let Some(client) = own_login(config, kind, connector)? else { return Ok(None) };

    let mut settings = client_settings::client_settings(ClientKind::Admin, &client)?.settings;
    settings.remove("client.id");

    Ok(Some(settings))
}

/// Returns the brokers that one of a connector's clients names, with that client's login. Like [`backend_of`] if they
/// are the worker's.
pub fn cluster_of(
    worker: &Arc<dyn Backend>,
    config: &WorkerConfig,
    kind: ClientKind,
    connector: &Props,
) -> Result<Arc<dyn Backend>> {
    let client = config.client_props_of(kind, connector);
    if brokers(&client) == brokers(&config.client) {
        return backend_of(worker, config, kind, connector);
    }

    check_policy(config, kind, connector)?;
    if kind == ClientKind::Consumer {
        check_team_brokers(config, connector)?;
    }

    let mut settings = client_settings::client_settings(ClientKind::Admin, &client)?.settings;
    settings.remove("client.id");

    // Only `other_login` reports rejected credentials at once, and only `other_cluster` exists for every backend.
    worker.other_login(&settings).or_else(|| worker.other_cluster(&settings)).ok_or_else(|| {
        let setting = format!("{}override.bootstrap.servers", kind.prefix());
        ConnectError::config(format!("{setting}: a worker without brokers cannot read from Kafka; remove the setting"))
    })
}

/// Returns whether two of a connector's clients have the same `bootstrap.servers`.
pub fn have_same_brokers(config: &WorkerConfig, connector: &Props, one: ClientKind, other: ClientKind) -> bool {
    brokers(&config.client_props_of(one, connector)) == brokers(&config.client_props_of(other, connector))
}

/// Returns whether a connector's dead letter queue, which its producer writes, is on other brokers than its consumer.
pub fn has_separate_queue(config: &WorkerConfig, connector: &Props) -> bool {
    !have_same_brokers(config, connector, ClientKind::Consumer, ClientKind::Producer)
}

/// Returns whether a connector's setting decides where its producer connects, or as whom.
pub fn is_producer_login(setting: &str) -> bool {
    setting.starts_with("producer.") && is_login_override(setting)
}

/// Returns the cluster of a connector's dead letter queue, with the login that reads it.
pub fn queue_cluster(worker: &Arc<dyn Backend>, config: &WorkerConfig, connector: &Props) -> Result<Arc<dyn Backend>> {
    let (kind, settings) = queue_reader(config, connector);

    // An editor could name any topic as the queue, and would read it with rights that only producers should have.
    if kind == ClientKind::Producer && config.rest.access.file.is_some() && !has_own_producer(config, &settings) {
        return Err(ConnectError::config(
            "the dead letter queue cannot be read, because only the worker's producers have a login for its brokers; \
             set producer.override.sasl.jaas.config or producer.override.ssl.keystore.location",
        ));
    }

    cluster_of(worker, config, kind, &settings)
}

/// Returns whether a connector's producer has none of the worker's credentials. Other overrides, such as
/// `security.protocol`, leave them in place.
fn has_own_producer(config: &WorkerConfig, connector: &Props) -> bool {
    let credentials = ["producer.override.sasl.jaas.config", "producer.override.ssl.keystore.location"];

    credentials.iter().any(|name| connector.get(*name).is_some_and(|value| !value.trim().is_empty()))
        || config.teams.login_of(connector).is_some()
        || brokers(&config.client_props_of(ClientKind::Producer, connector)) != brokers(&config.producer)
}

/// Fails if a sink would send its team's login to the brokers in the worker's `consumer.bootstrap.servers`.
pub fn check_team_brokers(config: &WorkerConfig, connector: &Props) -> Result<()> {
    if config.teams.login_of(connector).is_none() || !config.consumes_from_other_brokers(connector) {
        return Ok(());
    }

    Err(ConnectError::config(
        "the login of the connector's team is for the worker's brokers, but the worker's consumer.bootstrap.servers \
         names others; remove that setting, and use consumer.override.bootstrap.servers in the sinks that need it",
    ))
}

/// Returns the client that reads a connector's dead letter queue, and the connector settings that apply to it.
fn queue_reader(config: &WorkerConfig, connector: &Props) -> (ClientKind, Props) {
    if !has_separate_queue(config, connector) {
        return (ClientKind::Consumer, connector.clone());
    }

    // The worker's producers may have more rights than it grants to the consumers of connectors.
    let mut inherited = connector.clone();
    inherited.retain(|name, _| !name.starts_with("consumer.override."));

    if has_own_producer(config, &inherited) || has_separate_queue(config, &inherited) {
        (ClientKind::Producer, inherited)
    } else {
        (ClientKind::Consumer, inherited)
    }
}

/// Like [`group_clients`], for a connector's dead letter queue and the group of its replays.
pub fn queue_clients(
    worker: &Arc<dyn Backend>,
    config: &WorkerConfig,
    connector: &Props,
    user: GroupUser,
) -> Result<GroupClients> {
    if has_separate_queue(config, connector) {
        return Ok(GroupClients::of(&queue_cluster(worker, config, connector)?));
    }

    group_clients(worker, config, connector, user)
}

/// Returns the clients with which a sink accesses its group. A login that is denied never borrows the worker's.
pub fn group_clients(
    worker: &Arc<dyn Backend>,
    config: &WorkerConfig,
    connector: &Props,
    user: GroupUser,
) -> Result<GroupClients> {
    let backend = cluster_of(worker, config, ClientKind::Consumer, connector)?;
    let mut fallbacks = Vec::new();

    // The same group on other brokers has other offsets, so every fallback must use the consumer's.
    if user == GroupUser::Request && have_same_brokers(config, connector, ClientKind::Consumer, ClientKind::Admin) {
        // Nothing validates the admin overrides of a sink without a dead letter queue, so they may be unusable.
        let admin = cluster_of(worker, config, ClientKind::Admin, connector).ok();
        fallbacks.extend(admin.filter(|admin| !Arc::ptr_eq(admin, worker)));
    }

    fallbacks.retain(|fallback| !Arc::ptr_eq(fallback, &backend));
    let fallbacks = fallbacks.iter().map(|fallback| fallback.committed_offsets()).collect();

    Ok(GroupClients { offsets: with_group_fallbacks(backend.committed_offsets(), fallbacks), backend })
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;

    #[test]
    fn only_other_credentials_are_a_login_of_its_own() {
        let config = worker(&[("security.protocol", "SSL"), ("consumer.fetch.min.bytes", "5")]);
        let login = |setting, value| own_login(&config, ClientKind::Consumer, &props([(setting, value)])).unwrap();

        assert_eq!(login("consumer.override.max.poll.records", "1"), None);
        assert_eq!(login("producer.override.ssl.key.password", "a"), None);
        assert_eq!(login("consumer.override.bootstrap.servers", "other:1"), None);

        let expected = [("bootstrap.servers", "b:1"), ("security.protocol", "SSL"), ("ssl.key.password", "a")];
        assert_eq!(login("consumer.override.ssl.key.password", "a"), Some(props(expected)));
    }

    const CONSUMER_BROKERS: &str = "consumer.override.bootstrap.servers";
    const PRODUCER_BROKERS: &str = "producer.override.bootstrap.servers";

    #[test]
    fn queue_is_read_on_the_brokers_of_the_producer() {
        let reader = |worker_settings: &[(&str, &str)], overrides: &[(&str, &str)]| {
            let config = worker(worker_settings);
            let connector: Props =
                overrides.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let (kind, settings) = queue_reader(&config, &connector);
            (kind, config.client_props_of(kind, &settings)["bootstrap.servers"].clone())
        };
        let consumer = |brokers: &str| (ClientKind::Consumer, brokers.to_owned());
        let producer = |brokers: &str| (ClientKind::Producer, brokers.to_owned());
        let remote = (CONSUMER_BROKERS, "c:3");

        assert_eq!(reader(&[], &[]), consumer("b:1"));
        assert_eq!(reader(&[], &[remote, (PRODUCER_BROKERS, "c:3")]), consumer("c:3"));
        assert_eq!(reader(&[], &[remote]), consumer("b:1"));
        assert_eq!(reader(&[], &[remote, ("producer.override.sasl.jaas.config", "a")]), producer("b:1"));
        assert_eq!(reader(&[], &[remote, ("producer.override.security.protocol", "PLAINTEXT")]), consumer("b:1"));
        assert_eq!(reader(&[], &[remote, (PRODUCER_BROKERS, "b:1")]), consumer("b:1"));
        assert_eq!(reader(&[], &[(PRODUCER_BROKERS, "d:4")]), producer("d:4"));
        assert_eq!(reader(&[("consumer.bootstrap.servers", "c:3")], &[]), producer("b:1"));
    }

    #[test]
    fn consumer_brokers_of_the_worker_expose_neither_its_producer_login_nor_a_team_login() {
        let config = worker(&[
            ("consumer.bootstrap.servers", "memory:logins-other"),
            ("access.team.a.kafka.security.protocol", "SSL"),
        ]);
        let backend = connect_backend::memory::open("logins-own");
        let open = |name: &str| cluster_of(&backend, &config, ClientKind::Consumer, &props([("name", name)]));

        assert!(open("x").is_ok());
        assert!(open("a-1").err().unwrap().message().contains("team"));

        let error = queue_cluster(&backend, &config, &props([("name", "x")])).err().unwrap();
        assert!(error.message().contains("producer.override.sasl.jaas.config"), "{error}");
    }

    #[test]
    fn other_brokers_are_subject_to_the_override_policy() {
        let config = worker(&[("connector.client.config.override.policy", "Principal")]);
        let backend = connect_backend::memory::open("logins-policy");

        let error = cluster_of(&backend, &config, ClientKind::Consumer, &props([(CONSUMER_BROKERS, "memory:other")]));

        assert!(error.err().unwrap().message().contains("override policy"));
    }
}
