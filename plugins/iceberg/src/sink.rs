//! The sink task. A [`Replica`] decides which events to apply, and passes them down through these modules:
//!
//! * `store` is its target, and schedules the work of all partitions.
//! * `slot` runs one partition's jobs in the background.
//! * `writer` decides what a partition's table needs, and does its I/O.
//! * `changes` converts events, `draft` collects them, and `keys` finds the rows that they remove.
//! * `key_ranges` limits that search to the files that can have those rows.

mod block_rows;
mod changes;
mod draft;
mod key_collisions;
mod key_ranges;
mod keys;
mod omitted;
mod reports;
mod slot;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{ConnectError, Props, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, async_trait};
use connect_positions::Replica;

use self::store::IcebergStore;
use crate::settings::Settings;

/// The time between calls of `put` while there are jobs or drafts.
const TICK: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct IcebergSinkTask {
    context: SinkTaskContext,
    replica: Option<Replica<IcebergStore>>,
}

impl IcebergSinkTask {
    fn replica(&mut self) -> Result<&mut Replica<IcebergStore>> {
        self.replica.as_mut().ok_or_else(|| ConnectError::fatal("the task has not started"))
    }
}

#[async_trait]
impl SinkTask for IcebergSinkTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let settings = Settings::parse(&props)?;
        let replica_settings = settings.replica.clone();

        let store = IcebergStore::new(self.context.clone(), settings)?;
        self.replica = Some(Replica::new(self.context.clone(), replica_settings, store));
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let replica = self.replica()?;
        let with_ids = partitions.iter().map(|partition| (replica.row_id(partition), partition.clone())).collect();

        replica.store().open(with_ids).await?;
        replica.open(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let replica = self.replica()?;

        replica.store().collect_jobs();
        replica.put(records).await?;

        let store = replica.store();
        store.start_due_jobs();
        store.limit_memory().await;
        store.report();

        if store.is_active() {
            self.context.timeout(TICK);
        }
        Ok(())
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        let replica = self.replica()?;
        replica.store().collect_jobs();
        replica.store().report();

        let accepted = replica.pre_commit(offsets).await?;
        Ok(replica.store().published(&accepted))
    }

    async fn publish_buffered(&mut self) -> Result<()> {
        self.replica()?.store().publish(|_| true).await;
        Ok(())
    }

    async fn publish_buffered_topic(&mut self, topic: &str) -> Result<()> {
        self.replica()?.store().publish(|partition| *partition.topic == *topic).await;
        Ok(())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let replica = self.replica()?;

        replica.store().publish(|partition| partitions.contains(partition)).await;
        replica.store().close(partitions);

        replica.close(partitions);
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.replica = None;
        Ok(())
    }
}
