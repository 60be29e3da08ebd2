//! Warns of copies that the target cluster has acknowledged and then lost, and preserves that fact for a cut-over.
//!
//! The connector follows the offset syncs for this, because a task knows nothing of the copies from before its start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ByteString, Condition, HealthReporter, Props, Result, TopicPartition};
use connect_backend::{Backend, BackendError, ProducerRecord};

use super::monitor::REQUEST_TIMEOUT;
use crate::background::{Job, summarize};
use crate::clients::{Clients, Cluster, connect_error};
use crate::filter::Filter;
use crate::formats::SyncRecord;
use crate::link::CHECK_INTERVAL;
use crate::policy::ReplicationPolicy;
use crate::settings::Settings;
use crate::translation::{Logs, SyncHistory, TopicReader, fetch_logs};

const CONDITION: &str = "lost-copies";
const UNCHECKED_CONDITION: &str = "lost-copies-unchecked";

/// The time until a denied read is tried again. Brokers log every denial.
const DENIAL_RETRY_DELAY: Duration = Duration::from_secs(300);
/// The limit on the loss records of one check. The next check writes the rest.
const BUFFER_BYTES: usize = 256 << 10;

/// Starts following the offset syncs, unless there are none, or they may describe several topics for one partition.
pub fn watch(settings: &Settings, health: HealthReporter) -> Result<Option<Job>> {
    if !settings.parsed.bool("emit.offset-syncs.enabled") || settings.has_transformations() {
        return Ok(None);
    }

    let clients = settings.clients();
    let (cluster, topic) = settings.offset_syncs_topic();
    let reader = TopicReader::new(&clients.consumer(cluster)?, topic.clone())?;

    let watcher = Watcher {
        props: settings.props.clone(),
        policy: settings.policy.clone(),
        topic_filter: settings.topic_filter()?,
        source: clients.admin(Cluster::Source)?,
        target: clients.admin(Cluster::Target)?,
        syncs_cluster: cluster,
        syncs_topic: topic.into(),
        histories: BTreeMap::new(),
        health,
    };
    Ok(Some(Job::spawn(watcher.run(reader))))
}

struct Watcher {
    props: Props,
    policy: ReplicationPolicy,
    topic_filter: Filter,
    source: Arc<dyn Backend>,
    target: Arc<dyn Backend>,
    syncs_cluster: Cluster,
    syncs_topic: ByteString,
    /// `None` for the partitions of other connectors.
    histories: BTreeMap<TopicPartition, Option<SyncHistory>>,
    health: HealthReporter,
}

impl Watcher {
    async fn run(mut self, mut reader: TopicReader) {
        loop {
            let read = reader.read_to_end(|record| self.add(record.key, record.value, record.details)).await;
            let delay = match read {
                Ok(()) => {
                    self.check().await;
                    CHECK_INTERVAL
                }
                Err(error) => self.start_over(&error),
            };

            tokio::time::sleep(delay).await;
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8], details: &[u8]) {
        let Some((id, record)) = SyncRecord::decode(key, value, details) else { return };

        let new_history = |id: &TopicPartition| self.topic_filter.selects(&id.topic).then(SyncHistory::default);
        if let Some(history) = self.histories.entry(id).or_insert_with_key(new_history) {
            history.add(record);
        }
    }

    /// Handles a failed read, and returns the delay before the next. The connector already reports outages.
    fn start_over(&mut self, error: &BackendError) -> Duration {
        tracing::debug!(%error, "cannot read the offset syncs");
        self.histories.clear();

        if !matches!(error, BackendError::Rejected(_)) {
            return CHECK_INTERVAL;
        }

        let topic = &self.syncs_topic;
        let message = format!("cannot check for lost copies: {error}; add an ACL that allows Read on topic {topic}");
        self.health.set(UNCHECKED_CONDITION, Condition::info(message));
        DENIAL_RETRY_DELAY
    }

    async fn check(&self) {
        self.health.clear(UNCHECKED_CONDITION);

        if let Err(error) = self.store_losses().await {
            tracing::warn!(%error, "cannot record the lost copies in the offset syncs topic");
        }

        let Some(summary) = summarize(&self.describe_losses().await) else {
            return self.health.clear(CONDITION);
        };
        let message = format!(
            "cluster {} has lost copies of {summary}, as after an unclean leader election; to copy them again, delete \
             the remote topic or reset the partition's offset",
            self.policy.target_alias
        );
        self.health.set(CONDITION, Condition::warning(message));
    }

    /// Writes the loss records that are out of date. One counts as stored only when it has been read back.
    async fn store_losses(&self) -> Result<()> {
        let mut records: Vec<ProducerRecord> = Vec::new();
        for (id, history) in &self.histories {
            let record = history.as_ref().and_then(|history| history.losses.unstored_record());
            records.extend(record.map(|record| record.encode(id, &self.syncs_topic)));
        }
        if records.is_empty() {
            return Ok(());
        }

        let writer = Clients::new(&self.props, &self.policy).writer(self.syncs_cluster, BUFFER_BYTES)?;
        writer.send(&records).map_err(connect_error)?;
        writer.flush(REQUEST_TIMEOUT).await.map_err(connect_error)
    }

    /// Describes the losses that another copy could still repair.
    async fn describe_losses(&self) -> Vec<String> {
        let mut ids = Vec::new();
        let mut losses = Vec::new();
        for (id, history) in &self.histories {
            if let Some(loss) = history.as_ref().and_then(|history| history.losses.current()) {
                ids.push(id.clone());
                losses.push(loss);
            }
        }
        if ids.is_empty() {
            return Vec::new();
        }

        let remote = |id: &TopicPartition| TopicPartition::new(self.policy.remote_topic(&id.topic), id.partition);
        let remote_ids: Vec<_> = ids.iter().map(remote).collect();
        let mut source_logs = fetch_logs(&*self.source, &ids).await;
        let mut remote_logs = fetch_logs(&*self.target, &remote_ids).await;

        let mut descriptions = Vec::new();
        for ((id, remote_id), loss) in ids.iter().zip(&remote_ids).zip(losses) {
            let Some((source, remote)) = source_logs.remove(id).zip(remote_logs.remove(remote_id)) else { continue };

            // A log that cannot be fetched does not end the warning.
            if loss.affects(Logs { source: source.unwrap_or_default(), remote: remote.unwrap_or_default() }) {
                descriptions.push(format!("{id} before source offset {}", loss.end));
            }
        }
        descriptions
    }
}
