//! Opens the clients through which the worker acts on behalf of a connector, so that the brokers see the connector's
//! principal and not the worker's.

use std::sync::Arc;

use connect_api::{Props, Result};

use crate::runtime::clients::check_policy;
use crate::runtime::sink_groups::{GROUP_OVERRIDE, consumer_group};
use connect_backend::{Backend, ClientSettings, with_group_fallbacks};
use connect_config::WorkerConfig;
use connect_config::client_settings::{self, ClientKind, is_security};
use connect_config::teams::affects_login;
use connect_config::worker::brokers;
use connect_storage::replays::replay_group;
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

/// Returns the clients with which the sink `name` accesses `group`.
pub fn group_clients(
    worker: &Arc<dyn Backend>,
    config: &WorkerConfig,
    (name, connector): (&str, &Props),
    group: &str,
    user: GroupUser,
) -> Result<GroupClients> {
    let backend = backend_of(worker, config, ClientKind::Consumer, connector)?;
    let mut fallbacks = Vec::new();

    if user == GroupUser::Request {
        // Nothing validates the admin overrides of a sink without a dead letter queue, so they may be unusable.
        let admin = backend_of(worker, config, ClientKind::Admin, connector).ok();
        fallbacks.extend(admin.filter(|admin| !Arc::ptr_eq(admin, worker)));
    }

    if may_borrow_worker_login(config, name, connector, group) {
        fallbacks.push(worker.clone());
    }

    fallbacks.retain(|fallback| !Arc::ptr_eq(fallback, &backend));
    let fallbacks = fallbacks.iter().map(|fallback| fallback.committed_offsets()).collect();

    Ok(GroupClients { offsets: with_group_fallbacks(backend.committed_offsets(), fallbacks), backend })
}

/// Returns whether a sink may use the worker's rights on a group that is denied to its own principal, which some
/// clusters' ACLs rely on. A group that the connector has chosen could belong to another application.
fn may_borrow_worker_login(config: &WorkerConfig, name: &str, connector: &Props, group: &str) -> bool {
    let name_only = connector.get_key_value("name").map(|(setting, name)| (setting.clone(), name.clone()));
    let is_own = group == consumer_group(config, name, &Props::from_iter(name_only)) || group == replay_group(name);

    is_own && config.teams.login_of(connector).is_none()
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

    #[test]
    fn the_worker_lends_its_login_only_for_own_groups() {
        let config = worker(&[("access.team.a.kafka.security.protocol", "SSL")]);
        let may_borrow = |name, group| {
            may_borrow_worker_login(&config, name, &props([("name", name), (GROUP_OVERRIDE, group)]), group)
        };

        assert!(may_borrow("x", "connect-x") && may_borrow("x", "connect-x-dlq-replay"));
        assert!(!may_borrow("x", "connect-y") && !may_borrow("a-1", "connect-a-1"));
    }
}
