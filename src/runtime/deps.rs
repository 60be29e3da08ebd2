//! Defines the dependencies that all connectors and tasks of a worker share. They are created once, when the worker
//! starts.

use std::sync::Arc;

use crate::peers::gossip_tunnel::GossipInbox;
use crate::plugins::Registry;
use crate::runtime::executor::PluginExecutor;
use crate::runtime::shared_settings::SharedSettings;
use connect_backend::Backend;
use connect_config::WorkerConfig;
use connect_metrics::Metrics;
use connect_pipeline::{LagMonitor, Replay};
use connect_storage::dedicated_offsets::DedicatedTopicCache;
use connect_storage::offset_file::FileOffsetStore;
use connect_tls::TlsClient;

pub struct Deps {
    /// The worker's settings.
    pub config: WorkerConfig,
    /// The backend for data records.
    pub backend: Arc<dyn Backend>,
    /// The backend for the internal topics and group membership. Same as `backend`, except in standalone mode, where it
    /// is in memory.
    pub internal_backend: Arc<dyn Backend>,
    /// The file that replaces the offset topic in standalone mode. It is kept here so that it survives restarts of the
    /// herder (the actor that manages connectors and tasks), because only one handle may have the file open.
    pub offset_file: Option<Arc<FileOffsetStore>>,
    /// The connector-specific offset topics that are currently open.
    pub dedicated_offset_topics: DedicatedTopicCache,
    /// Set if the worker was started to replay a dead letter queue.
    pub replay: Option<Arc<Replay>>,
    /// The installed plugins.
    pub registry: Registry,
    pub metrics: Metrics,
    /// Keeps the lag metric of sink tasks current.
    pub lag_monitor: Arc<LagMonitor>,
    /// Executes plugin code.
    pub executor: PluginExecutor,
    /// The TLS client for requests to other workers.
    pub tls_client: TlsClient,
    /// Receives the gossip that other workers send to the REST port.
    pub gossip_inbox: GossipInbox,
    /// Deduplicates the client settings of tasks.
    pub client_settings: SharedSettings,
}
