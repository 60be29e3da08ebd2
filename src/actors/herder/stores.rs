//! Creates, validates and opens the internal topics.

use std::sync::Arc;
use std::time::Instant;

use crate::runtime::clients;
use crate::runtime::connector_offsets::internal_topic_spec;
use crate::runtime::deps::Deps;
use connect_backend::{BackendError, Isolation};
use connect_storage::config_store::ConfigStore;
use connect_storage::offset_store::{OffsetStore, TopicOffsetStore};
use connect_storage::status_store::StatusStore;
use connect_storage::topic_log::{LogError, TopicLog};
use connect_storage::topics::{TopicError, TopicPurpose, create_or_check};

/// The internal topics, read to the end.
#[derive(Clone)]
pub struct Stores {
    /// The config topic.
    pub config: Arc<ConfigStore>,
    /// The status topic.
    pub status: Arc<StatusStore>,
    /// Source offsets.
    pub offsets: Arc<dyn OffsetStore>,
    /// The offset topic, if source offsets are stored in a topic.
    pub offset_topic: Option<Arc<TopicOffsetStore>>,
    /// The Kafka cluster id.
    pub cluster_id: String,
}

impl Stores {
    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicLog> {
        let offsets = self.offset_topic.iter().map(|topic| topic.log());
        [self.config.log(), self.status.log()].into_iter().chain(offsets)
    }
}

/// The reason why the internal topics could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A transient error, such as a missing broker or partition leader.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent error that an operator has to fix.
    #[error("{0}")]
    Unusable(String),
}

impl OpenError {
    fn from_backend(error: &BackendError, text: String) -> Self {
        match error {
            BackendError::Rejected(_) => OpenError::Unusable(text),
            _ => OpenError::Unavailable(text),
        }
    }
}

impl From<TopicError> for OpenError {
    fn from(error: TopicError) -> Self {
        let text = error.to_string();
        match &error {
            TopicError::Backend { error, .. } => OpenError::from_backend(error, text),
            TopicError::Absent { .. } => OpenError::Unavailable(text),
            TopicError::Policy { .. }
            | TopicError::Partitions { .. }
            | TopicError::CreationDisabled { .. }
            | TopicError::CreationRejected { .. } => OpenError::Unusable(text),
        }
    }
}

impl From<LogError> for OpenError {
    fn from(error: LogError) -> Self {
        let text = error.to_string();
        match &error {
            LogError::Backend { error, .. } => OpenError::from_backend(error, text),
            LogError::Timeout { .. } | LogError::Lost { .. } => OpenError::Unavailable(text),
            LogError::Unusable { .. } => OpenError::Unusable(text),
        }
    }
}

/// Creates or validates the internal topics, and reads them. The Kafka cluster id is fetched from the cluster that
/// holds the connectors' records. If that is a different cluster, it must be reachable too.
pub async fn open_stores(deps: &Deps, worker_id: String) -> Result<Stores, OpenError> {
    let (started_at, config, backend) = (Instant::now(), &deps.config, &deps.internal_backend);
    let cluster_id = deps.backend.admin().cluster_id().await;
    let cluster_id = cluster_id.map_err(|error| OpenError::from_backend(&error, error.to_string()))?;
    let admin = backend.admin();
    for (purpose, topic) in [
        (TopicPurpose::Config, &config.config_storage),
        (TopicPurpose::Offset, &config.offset_storage),
        (TopicPurpose::Status, &config.status_storage),
    ] {
        if purpose == TopicPurpose::Offset && (deps.offset_file.is_some() || deps.replay.is_some()) {
            continue;
        }

        let mut wanted = internal_topic_spec(purpose, &topic.name, config);
        // A replay keeps its config and status topics in memory, where an operator cannot create them.
        wanted.may_create |= deps.replay.is_some();
        create_or_check(&*admin, &wanted).await?;
    }
    let checked = started_at.elapsed();
    let unusable = |error: connect_api::ConnectError| OpenError::Unusable(error.to_string());
    let config_settings = clients::config_store(config, Some(worker_id)).map_err(unusable)?;
    let offset_settings = clients::internal_topic_log_settings(config, Isolation::ReadCommitted).map_err(unusable)?;
    let status_settings = clients::internal_topic_log_settings(config, Isolation::ReadUncommitted).map_err(unusable)?;
    let offsets = async {
        if let Some(file) = &deps.offset_file {
            return Ok::<(Arc<dyn OffsetStore>, _), LogError>((file.clone(), None));
        }
        // A dead letter queue replay stores its offset backups in the offset topic of the real cluster.
        let backend = if deps.replay.is_some() { &deps.backend } else { backend };
        let topic = TopicOffsetStore::open(backend.clone(), &config.offset_storage.name, offset_settings).await?;
        let topic = Arc::new(topic);
        Ok((topic.clone(), Some(topic)))
    };
    let (config, status, (offsets, offset_topic)) = tokio::try_join!(
        ConfigStore::open(backend.clone(), &config.config_storage.name, config_settings),
        StatusStore::open(backend.clone(), &config.status_storage.name, status_settings),
        offsets,
    )?;
    tracing::debug!(?checked, opened = ?started_at.elapsed(), "finished reading the internal topics");
    Ok(Stores { config: Arc::new(config), status: Arc::new(status), offsets, offset_topic, cluster_id })
}
