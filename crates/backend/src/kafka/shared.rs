//! Implements the reader that sinks use on Kafka. It reads through a pool of consumers that it shares with other
//! readers. If other readers are at the same position in the same partitions, it subscribes to a "shared fetch", in
//! which one upstream reader fetches the records for all subscribers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::TopicPartition;
use tokio::sync::Notify;

use super::offset_fetcher::OffsetFetcher;
use super::pool::ConsumerPool;
use super::reader::KafkaReader;
use super::shared_fetch::{Positions, Subscriber, UpstreamReader};
use crate::{BlockAllocator, ReadBatch, RecordReader, Result, StartOffset};

/// A reader that uses pooled consumers and joins a shared fetch when other readers read the same partitions.
pub(super) struct SharedReader {
    /// The reader used outside a shared fetch. It has no partitions while this reader is subscribed to a shared fetch.
    own_reader: KafkaReader,
    subscription: Option<Subscriber>,
    pool: Arc<ConsumerPool>,
    offset_fetcher: OffsetFetcher,
    /// Whether the last read timed out with no records.
    is_idle: bool,
    /// Allocates the memory into which `own_reader` encodes records for [`ReadBatch::packed`]. Records from a shared
    /// fetch are not encoded that way, because they are built once for all subscribers.
    block_allocator: Option<Arc<dyn BlockAllocator>>,
}

impl UpstreamReader for KafkaReader {
    fn try_read(&mut self, batch: &mut ReadBatch, max_records: usize) -> Result<bool> {
        KafkaReader::try_read(self, batch, max_records)
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        RecordReader::position(self, partition)
    }

    fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        RecordReader::known_end(self, partition)
    }

    fn leader_epoch(&self, partition: &TopicPartition) -> Option<i32> {
        RecordReader::leader_epoch(self, partition)
    }
}

fn to_start_offsets(positions: &Positions) -> Vec<(TopicPartition, StartOffset)> {
    positions.iter().map(|(partition, offset)| (partition.clone(), StartOffset::At(*offset))).collect()
}

/// Returns `None` unless every start is an explicit offset.
fn to_positions(starts: &[(TopicPartition, StartOffset)]) -> Option<Positions> {
    let to_position = |(partition, start): &(TopicPartition, StartOffset)| match start {
        StartOffset::At(offset) => Some((partition.clone(), *offset)),
        StartOffset::Beginning | StartOffset::End => None,
    };
    starts.iter().map(to_position).collect()
}

impl SharedReader {
    /// Creates a reader. The pool and the offset fetcher must have the same isolation level.
    pub(super) fn new(pool: Arc<ConsumerPool>, offset_fetcher: OffsetFetcher) -> Result<SharedReader> {
        let own_reader = KafkaReader::pooled(Arc::clone(&pool), offset_fetcher.clone())?;
        Ok(SharedReader { own_reader, subscription: None, pool, offset_fetcher, is_idle: false, block_allocator: None })
    }

    fn create_upstream(&self, positions: &Positions) -> Result<(Box<dyn UpstreamReader>, Arc<Notify>)> {
        let mut upstream = KafkaReader::pooled(Arc::clone(&self.pool), self.offset_fetcher.clone())?;
        upstream.assign(&to_start_offsets(positions))?;
        upstream.inherit_epochs(|partition| RecordReader::leader_epoch(&self.own_reader, partition));
        let wake = upstream.wake();
        Ok((Box::new(upstream), wake))
    }

    /// Starts reading. Joins a shared fetch if the partitions are already being read in the pool. The reader must not
    /// have any partitions yet.
    fn start_reading(&mut self, starts: &[(TopicPartition, StartOffset)]) -> Result<()> {
        let is_already_read = |positions: &Positions| self.pool.fewest_consumers_on(positions.keys()) > 0;
        match to_positions(starts).filter(is_already_read) {
            Some(positions) => {
                self.subscription = Some(
                    self.pool
                        .shared_fetches
                        .subscribe_new_reader(&positions, &|positions| self.create_upstream(positions))?,
                );
                Ok(())
            }
            None => self.own_reader.add(starts),
        }
    }

    /// Leaves the shared fetch, if subscribed to one, and returns this reader's own `KafkaReader`.
    fn unsubscribe(&mut self) -> Result<&mut KafkaReader> {
        if let Some(subscription) = &self.subscription {
            self.own_reader.assign(&to_start_offsets(subscription.positions()))?;
            self.own_reader.inherit_epochs(|partition| subscription.leader_epoch(partition));
            self.subscription = None;
        }
        Ok(&mut self.own_reader)
    }

    /// Joins other readers that are waiting at the same position. A reader that is already subscribed moves to the
    /// newest shared fetch of its partitions, if that fetch is at the same position.
    fn try_share_fetch(&mut self) -> Result<()> {
        if let Some(subscription) = &self.subscription {
            let newer = self.pool.shared_fetches.move_to_newest_fetch(subscription);
            self.subscription = newer.or(self.subscription.take());
            return Ok(());
        }
        // This reader's own consumer counts too, so a count above 1 means that another reader has the partition.
        let positions =
            self.own_reader.positions().filter(|positions| self.pool.fewest_consumers_on(positions.keys()) > 1);
        if let Some(positions) = positions {
            // Use a fresh reader, because the old one would keep its consumers open.
            let mut own_reader = KafkaReader::pooled(Arc::clone(&self.pool), self.offset_fetcher.clone())?;
            if let Some(blocks) = self.block_allocator.clone() {
                own_reader.enable_packing(blocks);
            }
            self.subscription = Some(
                self.pool
                    .shared_fetches
                    .subscribe_caught_up_reader(&positions, &|positions| self.create_upstream(positions))?,
            );
            self.own_reader = own_reader;
        }
        Ok(())
    }
}

#[async_trait]
impl RecordReader for SharedReader {
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.subscription = None;
        self.own_reader.assign(&[])?;
        self.start_reading(partitions)
    }

    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        match self.subscription.is_none() && self.own_reader.is_unassigned() {
            true => self.start_reading(partitions),
            false => self.unsubscribe()?.add(partitions),
        }
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let removes_all = |positions: &Positions| {
            positions.len() == partitions.len() && partitions.iter().all(|partition| positions.contains_key(partition))
        };
        // When a topic is deleted, many readers may lose their last partition at once. Just unsubscribe, to avoid
        // opening a consumer for each.
        if self.subscription.take_if(|subscription| removes_all(subscription.positions())).is_some() {
            return Ok(());
        }
        self.unsubscribe()?.remove(partitions)
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.unsubscribe()?.pause(partitions)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.unsubscribe()?.resume(partitions)
    }

    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.unsubscribe()?.seek(offsets).await
    }

    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()> {
        // A shared fetch limits only the number of its records.
        if batch.limit.is_some() {
            return self.unsubscribe()?.read(batch, max_records, max_wait).await;
        }

        if std::mem::take(&mut self.is_idle)
            && let Err(error) = self.try_share_fetch()
        {
            tracing::debug!(%error, "cannot join a shared fetch; the reader continues on its own");
        }
        let is_subscribed = match &mut self.subscription {
            Some(subscription) => subscription.read(batch, max_records, max_wait).await?,
            None => false,
        };
        if !is_subscribed {
            self.unsubscribe()?.read(batch, max_records, max_wait).await?;
        }
        self.is_idle = batch.is_empty();
        Ok(())
    }

    fn enable_packing(&mut self, blocks: Arc<dyn BlockAllocator>) {
        self.block_allocator = Some(blocks.clone());
        self.own_reader.enable_packing(blocks);
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        match &self.subscription {
            Some(subscription) => subscription.positions().get(partition).copied(),
            None => RecordReader::position(&self.own_reader, partition),
        }
    }

    fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        match &self.subscription {
            Some(subscription) => subscription.known_end(partition),
            None => RecordReader::known_end(&self.own_reader, partition),
        }
    }

    async fn end_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.own_reader.end_offsets(partitions, timeout).await
    }

    async fn beginning_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.own_reader.beginning_offsets(partitions, timeout).await
    }

    async fn offsets_for_time(
        &mut self,
        partitions: &[TopicPartition],
        timestamp: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        self.own_reader.offsets_for_time(partitions, timestamp, timeout).await
    }
}
