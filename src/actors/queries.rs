//! Defines the queries that the service layer, which handles REST requests, sends to the herder. They need the herder's
//! own state: its local units, leases and append results. Everything else is read from the internal topics, which the
//! herder makes available once they are open.

use std::sync::Arc;

use actix::prelude::*;

use super::herder::{Herder, SharedView};
use crate::peers::probe::WorkerIdentity;
use connect_cluster::{Incarnation, PromiseRequest};
use connect_rest_model::{ClusterView, StallView};
use connect_storage::config_records::ConfigRecord;
use connect_storage::config_store::ConfigStore;
use connect_storage::offset_store::OffsetStore;
use connect_storage::status_records::{UnitId, UnitState};
use connect_storage::status_store::StatusStore;
use connect_storage::topic_log::LogError;

/// The internal topics, read to the end, and the herder that follows them.
#[derive(Clone)]
pub struct OpenStores {
    /// The config topic.
    pub config: Arc<ConfigStore>,
    /// The config topic offset reached when the topic was opened. Logger level changes before this offset are not
    /// applied.
    pub initial_config_offset: i64,
    /// The status topic.
    pub status: Arc<StatusStore>,
    /// Source offsets.
    pub offsets: Arc<dyn OffsetStore>,
    /// The Kafka cluster id.
    pub cluster_id: String,
    /// This worker's id, which may have changed since startup.
    pub worker_id: String,
    /// How current the topics' state is.
    pub view: Arc<SharedView>,
    pub herder: Addr<Herder>,
}

/// The current herder and its open topics.
#[derive(Clone)]
pub struct HerderState {
    /// `None` while no herder is running.
    pub herder: Option<Addr<Herder>>,
    /// The topics, or an error message for clients that explains why they are not open.
    pub stores: Result<OpenStores, String>,
}

impl HerderState {
    /// Returns the state before the first herder has started.
    pub fn starting(bootstrap_servers: &str) -> Self {
        HerderState { herder: None, stores: Err(format!("the worker is starting: connecting to {bootstrap_servers}")) }
    }
}

/// How the error of [`GetHealth`] begins if the worker has started, but has lost its lease.
pub const SUSPENDED: &str = "suspended";

/// Checks that the worker has joined and holds its lease. The error says why the worker is unavailable.
#[derive(Message)]
#[rtype(result = "Result<String, String>")]
pub struct GetHealth;

/// Returns the identity of this process, for probes from other workers.
#[derive(Message)]
#[rtype(result = "WorkerIdentity")]
pub struct GetIdentity;

/// Promises another worker not to start its units for a while. Returns whether the promise was made.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct GrantPromise(pub PromiseRequest);

/// Returns this worker's incarnation, which identifies its current membership in the group, or `None` if it is not a
/// member.
#[derive(Message)]
#[rtype(result = "Option<Incarnation>")]
pub struct GetIncarnation;

/// Maximum number of units in one response. Use [`UnitsPage::after`] to request more.
pub const UNITS_MAX: usize = 1000;

/// Selects a page of at most [`UNITS_MAX`] units, ordered by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnitsPage {
    /// If set, the page starts after the unit with this name.
    pub after: Option<String>,
}

/// Returns the members and, if a page is given, the units as seen by this worker.
#[derive(Message)]
#[rtype(result = "ClusterView")]
pub struct GetClusterView(pub Option<UnitsPage>);

/// Returns details about units that their status records do not contain. The caller passes each unit with the state
/// that it will show to the REST client, so that the details do not contradict that state.
#[derive(Message)]
#[rtype(result = "Vec<UnitDetails>")]
pub struct GetUnitDetails(pub Vec<(UnitId, Option<UnitState>)>);

/// Details about a unit in addition to its status record.
pub struct UnitDetails {
    /// The unit's current stall, which may not be in the status topic yet. `None` if the unit does not run on this
    /// worker, and `Some(None)` if it runs here and is not stalled.
    pub local_stall: Option<Option<StallView>>,
    /// Why the unit is not running.
    pub waiting: Option<String>,
    /// The same reason as data, if it comes from the control plane.
    pub wait_reason: Option<connect_cluster::WaitReason>,
    /// Why the unit's status may be out of date.
    pub stale: Option<String>,
}

/// Checks whether this worker has lost track of the internal topics.
#[derive(Message)]
#[rtype(result = "Option<Outage>")]
pub struct GetOutage;

/// This worker cannot confirm that its view of the internal topics is current.
pub struct Outage {
    /// The cause, for clients.
    pub reason: String,
    /// Whether the broker requests have failed, rather than just being slow.
    pub has_failed_requests: bool,
}

/// Checks that no worker is running, or can still start, a task of this stopped connector.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct AreTasksStopped {
    pub connector: String,
    /// The offset of the config topic record that stopped the connector.
    pub stop_offset: i64,
}

/// Appends a record to the config topic unconditionally and returns its offset. The append goes through the herder,
/// because the herder must not renew this worker's lease while an append is stuck.
#[derive(Message)]
#[rtype(result = "Result<i64, LogError>")]
pub struct AppendConfigRecord(pub ConfigRecord);
