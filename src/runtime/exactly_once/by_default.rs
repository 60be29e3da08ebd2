//! Runs the built-in change capture sources in transactions where that works, although nobody has asked for them.
//!
//! After a failover, a request that the previous worker has already sent can arrive after the records of the new one.
//! An old version of a row would then be the last. The brokers reject such a request only if its producer is fenced.
//!
//! A default must not stop a source that works without it. A task therefore decides each time it starts, after trying
//! with its own login, and says in its health if it runs unfenced.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Condition, Props};
use connect_backend::BackendError;
use connect_config::client_settings::client_settings;
use connect_config::connector::EXACTLY_ONCE_ENABLE;
use connect_config::{ClientKind, WorkerConfig};
use connect_copy::preset::writes_blocks;
use connect_rest_model::ConnectorTaskId;
use tokio::time::{sleep, timeout};

use super::{TaskSetRef, transaction_opener};
use crate::plugins::Registry;
use crate::runtime::deps::Deps;
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::{clients, connector_offsets, connector_plugin};

const WORKER_SUPPORT: &str = "exactly.once.source.support";

/// How long a task waits for the brokers to reject its login before it starts with transactions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_BACKOFF: Duration = Duration::from_millis(500);

/// What the settings say about fencing a connector's tasks by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DefaultFencing {
    /// The connector needs none, or has asked for transactions itself.
    NotApplicable,
    /// Transactions would override this explicit setting.
    Overrides(&'static str),
    Wanted,
}

impl DefaultFencing {
    pub fn of(registry: &Registry, worker: &WorkerConfig, connector: &Props) -> DefaultFencing {
        let has_failovers =
            worker.allows_exactly_once_connectors && !connect_backend::is_single_process(&worker.bootstrap_servers);

        // Only the sink of a copy reads blocks, and it skips late ones by their positions.
        if !has_failovers
            || worker.is_exactly_once(connector)
            || writes_blocks(connector)
            || !is_built_in_capture(registry, worker, connector)
        {
            return DefaultFencing::NotApplicable;
        }

        overridden_setting(worker, connector).map_or(DefaultFencing::Wanted, DefaultFencing::Overrides)
    }
}

fn is_built_in_capture(registry: &Registry, worker: &WorkerConfig, connector: &Props) -> bool {
    let Ok(plugin) = connector_plugin::find(registry, connector) else { return false };

    plugin.java.is_none()
        && registry.copy_source(plugin).is_some()
        && select(registry, plugin, connector, default_converters(worker)).plugin.java.is_none()
}

/// Returns an explicit setting that transactions would not obey.
fn overridden_setting(worker: &WorkerConfig, connector: &Props) -> Option<&'static str> {
    let has = |props: &Props, name: &str, word: &str| {
        props.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(word))
    };
    let producer = worker.client_props_of(ClientKind::Producer, connector);

    [
        (has(connector, EXACTLY_ONCE_ENABLE, "false"), "exactly.once.enable=false"),
        (has(&worker.props, WORKER_SUPPORT, "disabled"), "the worker's exactly.once.source.support=disabled"),
        // A record that the brokers reject aborts its transaction, so it could not be skipped.
        (has(connector, "errors.tolerance", "all"), "errors.tolerance=all"),
        // These sources never end a transaction themselves.
        (has(connector, "transaction.boundary", "connector"), "transaction.boundary=connector"),
        // The offsets would have to move to that cluster.
        (clients::writes_to_other_cluster(worker, connector), "the producer's bootstrap.servers"),
        (producer.contains_key("delivery.timeout.ms"), "the producer's delivery.timeout.ms"),
    ]
    .into_iter()
    .find_map(|(applies, setting)| applies.then_some(setting))
}

/// Returns the condition of a task that runs unfenced.
pub fn unfenced(reason: &str) -> Condition {
    Condition::info(format!(
        "the task does not fence its predecessor, so after a failover an old change can arrive last: {reason}"
    ))
}

/// Makes one run of a task write in transactions.
pub fn enable(connector: &mut Props) {
    connector.insert(EXACTLY_ONCE_ENABLE.to_owned(), "true".to_owned());
}

/// Tries what a task needs for transactions, with its own login. Otherwise returns why it cannot have them.
pub async fn probe(deps: Arc<Deps>, id: ConnectorTaskId, connector: Props, set: TaskSetRef) -> Result<(), String> {
    if let Some(cause) = set.no_transactions() {
        return Err(cause.to_string());
    }

    let settings = clients::source_producer(&deps.config, &connector).map_err(|error| error.to_string())?.settings;

    let attempts = async {
        check_offset_topic(&deps, &connector).await?;

        let open =
            transaction_opener(&deps, &id, &connector, Some(set), settings).map_err(|error| error.to_string())?;
        loop {
            match open().await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_transient => sleep(PROBE_BACKOFF).await,
                Err(error) => return Err(error.reason),
            }
        }
    };

    unless_refused(attempts).await
}

/// Slow brokers are no reason to run unfenced. The task then waits for them, and its health shows that.
async fn unless_refused(attempts: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    timeout(PROBE_TIMEOUT, attempts).await.unwrap_or(Ok(()))
}

/// In a transaction, the task's producer writes the offsets, which the worker's does otherwise.
async fn check_offset_topic(deps: &Deps, connector: &Props) -> Result<(), String> {
    let topic = connector_offsets::dedicated_topic(deps, connector);
    let topic = topic.unwrap_or_else(|| deps.config.offset_storage.name.clone());

    let mut login = deps.config.client_props_of(ClientKind::Producer, connector);
    login.remove("client.id");
    let settings = client_settings(ClientKind::Admin, &login).map_err(|error| error.to_string())?.settings;
    let admin = deps.backend.admin_with(&settings);

    let may_write = loop {
        match admin.topic_rights(&topic).await {
            Ok(rights) => break rights.is_none_or(|rights| rights.write),
            Err(BackendError::Rejected(_)) => break false,
            Err(error) if error.is_retriable() => sleep(PROBE_BACKOFF).await,
            Err(error) => return Err(format!("cannot check the permissions on topic {topic}: {error}")),
        }
    };

    match may_write {
        true => Ok(()),
        false => Err(format!("the principal of the producer needs an ACL that allows Write on topic {topic}")),
    }
}

#[cfg(all(test, feature = "changes"))]
mod tests {
    use connect_api::testing::props;

    use super::*;

    const BROKERS: (&str, &str) = ("bootstrap.servers", "a:1");
    const POSTGRES: (&str, &str) = ("connector.class", "io.debezium.connector.postgresql.PostgresConnector");

    fn fencing(worker_setting: (&str, &str), connector_setting: (&str, &str)) -> DefaultFencing {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let worker = props([BROKERS, ("key.converter", converter), ("value.converter", converter), worker_setting]);

        let connector = props([POSTGRES, connector_setting]);
        DefaultFencing::of(&Registry::built_in(), &WorkerConfig::from_props(worker).unwrap(), &connector)
    }

    #[test]
    fn only_change_capture_with_failovers_is_fenced() {
        assert_eq!(fencing(BROKERS, POSTGRES), DefaultFencing::Wanted);

        for (worker, connector) in [
            (BROKERS, ("connector.class", "FileStreamSource")),
            (BROKERS, ("record.format", "blocks")),
            (BROKERS, (EXACTLY_ONCE_ENABLE, "true")),
            (("bootstrap.servers", "embedded:data"), POSTGRES),
        ] {
            assert_eq!(fencing(worker, connector), DefaultFencing::NotApplicable, "{worker:?} {connector:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refusal_makes_a_task_run_unfenced() {
        assert_eq!(unless_refused(std::future::pending()).await, Ok(()));
        assert!(unless_refused(async { Err("not authorized".to_owned()) }).await.is_err());
    }

    #[test]
    fn explicit_settings_are_not_overridden() {
        for (worker, connector) in [
            (BROKERS, (EXACTLY_ONCE_ENABLE, "false")),
            (BROKERS, ("errors.tolerance", "all")),
            (BROKERS, ("transaction.boundary", "connector")),
            (BROKERS, ("producer.override.bootstrap.servers", "b:1")),
            (("producer.delivery.timeout.ms", "1000"), POSTGRES),
            ((WORKER_SUPPORT, "disabled"), POSTGRES),
        ] {
            assert!(matches!(fencing(worker, connector), DefaultFencing::Overrides(_)), "{worker:?} {connector:?}");
        }
    }
}
