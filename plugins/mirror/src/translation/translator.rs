//! Translates offsets on request, with nothing but a flow's configuration and its two clusters.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::{Props, Result, TopicPartition};
use connect_backend::BackendError;

use super::engine::Engine;
use super::outcome::{CopyProgress, Translation, Unknown};
use super::topic_reader::TopicReader;
use crate::clients::{Cluster, in_cluster};
use crate::definition;
use crate::formats::{Checkpoint, CheckpointDetails};
use crate::settings::Settings;

/// Works whether or not the connectors are running. Keep it between calls, because it resumes unfinished searches.
pub struct Translator {
    engine: Engine,
    offset_syncs: TopicReader,
    offset_syncs_alias: String,
    checkpoints: TopicReader,
    /// The last checkpoint with its timestamp, by group and remote partition.
    last_checkpoints: HashMap<String, HashMap<TopicPartition, (Checkpoint, i64)>>,
}

impl Translator {
    /// Takes the configuration of the flow's source connector. Connects only when it is first used.
    pub fn new(props: &Props) -> Result<Translator> {
        let settings = Settings::parse(&definition::CHECKPOINT, props.clone())?;
        let clients = settings.clients();
        let (cluster, topic) = settings.offset_syncs_topic();

        let mut engine = Engine::new(&settings)?;
        engine.has_source_settings = true;

        Ok(Translator {
            engine,
            offset_syncs: TopicReader::new(&clients.consumer(cluster)?, topic)?,
            offset_syncs_alias: settings.alias(cluster).to_owned(),
            checkpoints: TopicReader::new(&clients.consumer(Cluster::Target)?, settings.policy.checkpoints_topic())?,
            last_checkpoints: HashMap::new(),
        })
    }

    /// Translates offsets of source partitions, and returns the results in the same order. Reads the new offset syncs,
    /// and then records for at most `budget`. Fails only if the offset syncs cannot be read.
    pub async fn translate(&mut self, offsets: &[(TopicPartition, i64)], budget: Duration) -> Result<Vec<Translation>> {
        self.refresh().await?;

        Ok(self.engine.translate(offsets, budget).await)
    }

    /// Returns how far these source partitions are copied. Otherwise like [`Translator::translate`].
    pub async fn progress(
        &mut self,
        partitions: &[TopicPartition],
        budget: Duration,
    ) -> Result<Vec<std::result::Result<CopyProgress, Unknown>>> {
        self.refresh().await?;

        Ok(self.engine.progress(partitions, budget).await)
    }

    /// Returns a group's last checkpoint for a remote partition and its timestamp, as of the last translation.
    pub fn last_checkpoint(&self, group: &str, remote: &TopicPartition) -> Option<(&Checkpoint, i64)> {
        let (checkpoint, timestamp) = self.last_checkpoints.get(group)?.get(remote)?;

        Some((checkpoint, *timestamp))
    }

    async fn refresh(&mut self) -> Result<()> {
        let Translator { engine, last_checkpoints, .. } = self;

        let read = self.offset_syncs.read_to_end(|record| engine.add_sync(record.key, record.value, record.details));
        if let Err(error) = read.await {
            engine.clear_syncs();

            if !matches!(error, BackendError::UnknownPartition(_)) {
                return Err(in_cluster(&self.offset_syncs_alias)(error));
            }
        }

        let read = self.checkpoints.read_to_end(|record| {
            let Some(checkpoint) = Checkpoint::decode(record.key, record.value) else { return };
            engine.remember(&checkpoint.partition, &CheckpointDetails::decode(record.details).unwrap_or_default());

            let group = last_checkpoints.entry(checkpoint.group.clone()).or_default();
            group.insert(checkpoint.partition.clone(), (checkpoint, record.timestamp));
        });
        if let Err(error) = read.await {
            tracing::debug!(%error, "translating without the checkpoints");
        }

        Ok(())
    }
}
