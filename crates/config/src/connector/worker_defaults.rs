//! Extracts the worker settings that connector validation depends on.

use std::collections::{BTreeSet, HashMap};

use connect_api::Props;

use crate::WorkerConfig;
use crate::client_settings::ClientKind;
use crate::override_policy::OverridePolicy;
use crate::worker::brokers;

/// The worker settings that supply defaults to connectors or restrict them.
#[derive(Debug, Clone, Default)]
pub struct WorkerDefaults {
    /// The key converter class used when the connector sets none.
    pub key_converter: Option<String>,
    /// The value converter class used when the connector sets none.
    pub value_converter: Option<String>,
    /// The header converter class used when the connector sets none.
    pub header_converter: Option<String>,
    /// Whether the worker runs in distributed mode. The group ID and exactly-once settings are ignored in standalone
    /// mode.
    pub is_distributed: bool,
    /// The worker group, which sinks must not use as their consumer group.
    pub group_id: String,
    /// Whether sources may use transactions.
    pub exactly_once_enabled: bool,
    /// The policy that decides which client settings may be overridden.
    pub client_override_policy: OverridePolicy,
    /// The brokers that each kind of connector client uses unless overridden.
    pub brokers: HashMap<ClientKind, BTreeSet<String>>,
}

impl WorkerDefaults {
    /// Extracts the defaults from a worker config.
    pub fn new(config: &WorkerConfig, is_distributed: bool) -> Self {
        let broker_set = |client: &Props| brokers(client).into_iter().map(str::to_owned).collect::<BTreeSet<String>>();
        WorkerDefaults {
            key_converter: Some(config.key_converter.class.clone()),
            value_converter: Some(config.value_converter.class.clone()),
            header_converter: Some(config.header_converter.class.clone()),
            is_distributed,
            group_id: config.group_id.clone(),
            exactly_once_enabled: config.has_exactly_once_sources(),
            client_override_policy: config.client_override_policy.clone(),
            brokers: HashMap::from([
                (ClientKind::Producer, broker_set(&config.producer)),
                (ClientKind::Consumer, broker_set(&config.consumer)),
                (ClientKind::Admin, broker_set(&config.admin)),
            ]),
        }
    }

    /// Returns whether `overrides` point the client at different brokers. Such a client does not inherit the worker's
    /// credentials.
    pub(super) fn overrides_brokers(&self, client: ClientKind, overrides: &Props) -> bool {
        let override_brokers = brokers(overrides);
        let worker_brokers = self.brokers.get(&client).into_iter().flatten().map(String::as_str);
        !override_brokers.is_empty() && override_brokers.into_iter().ne(worker_brokers)
    }
}
