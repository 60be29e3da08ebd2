//! Runs the background work of one Kafka partition: it recovers the commit log, and then uploads, commits and publishes
//! the finished batches in order.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::{ErrantRecordReporter, TopicPartition};
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::sync::{OnceCell, mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::batch::FILE_SETS_MAX;
use super::client::StoreClient;
use super::commit_log::{CommitLog, Entry, LogError, LogPaths};
use super::upload::Staging;
use crate::layout::Layout;
use crate::store::{FileInfo, StoreResult};

/// The remedy when the offsets in the commit log refer to other records than those in the topic.
pub(super) const RESET_REMEDY: &str = "New files would replace the old ones, which have the same names. Write to \
    another directory, or move the old files away, stop the connector and reset its offsets";

/// The time between a claim and the first sweep of the commit log. It doubles with each sweep, because a former owner
/// becomes ever less likely to wake up.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(2);

const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// A batch whose files have ended.
pub(super) struct FinishedBatch {
    pub(super) first_offset: i64,
    pub(super) next_offset: i64,
    pub(super) max_timestamp: Option<i64>,
    /// How many records the task had reported as errant when the batch ended.
    pub(super) reported: u64,
    pub(super) files: Vec<Staging>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct CommitterStatus {
    /// The next offset and the greatest timestamp in the commit log, once it is recovered.
    pub(super) recovered: Option<(i64, Option<i64>)>,
    /// The offset after the last batch that this committer has published.
    pub(super) published: Option<i64>,
    pub(super) stopped: Option<StopReason>,
}

#[derive(Debug, Clone)]
pub(super) enum StopReason {
    /// Another task has claimed the commit log.
    Fenced,
    Failed(String),
}

impl From<LogError> for StopReason {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Fenced => StopReason::Fenced,
            error => StopReason::Failed(error.to_string()),
        }
    }
}

/// A listing of [`Layout::offsets_directory`], which the partitions of a topic that are opened together share.
pub(super) type SharedListing = Arc<OnceCell<Vec<FileInfo>>>;

pub(super) struct Committer {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Option<String>,
    pub(super) client: Arc<StoreClient>,
    pub(super) paths: Arc<LogPaths>,
    pub(super) layout: Arc<dyn Layout>,
    pub(super) reporter: Option<ErrantRecordReporter>,
    pub(super) status: watch::Sender<CommitterStatus>,
    /// Set when this committer stops, so that the task does not have to check every partition for each batch.
    pub(super) any_stopped: Arc<AtomicBool>,
}

impl Committer {
    /// Runs until the sender of `batches` is dropped or an error occurs.
    pub(super) async fn run(self, listing: SharedListing, batches: mpsc::UnboundedReceiver<FinishedBatch>) {
        let mut claimed = None;
        let work = async {
            let (log, last) = CommitLog::claim(self.client.clone(), self.paths.clone()).await?;
            let log = claimed.insert(log);
            self.recover(log, last, listing).await?;
            self.commit_batches(log, batches).await
        };
        let panicked = |_| Err(StopReason::Failed("the committer panicked; see the worker's log".into()));
        if let Err(reason) = AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(panicked) {
            self.status.send_modify(|status| status.stopped = Some(reason));
            self.any_stopped.store(true, Ordering::Release);
        }
        if let Some(log) = claimed {
            log.release().await;
        }
    }

    async fn recover(
        &self,
        log: &mut CommitLog,
        last: Option<Entry>,
        listing: SharedListing,
    ) -> Result<(), StopReason> {
        let entry = match last {
            Some(entry) => entry,
            None => {
                let next_offset = self.offset_in_file_names(listing).await.map_err(LogError::from)?;
                Entry { first_offset: next_offset, next_offset, ..Entry::default() }
            }
        };
        let is_other_topic = entry.topic_id.as_ref().zip(self.topic_id.as_ref()).is_some_and(|(old, new)| old != new);
        let recovered = (entry.next_offset, entry.max_timestamp);
        log.adopt(entry).await?;
        if is_other_topic {
            let topic = &self.partition.topic;
            return Err(StopReason::Failed(format!(
                "the topic {topic} was deleted and recreated, or is in another Kafka cluster than before. {RESET_REMEDY}"
            )));
        }
        self.status.send_modify(|status| status.recovered = Some(recovered));
        Ok(())
    }

    /// Finds where Confluent's HDFS sink stopped, which keeps its offsets in the names of the files.
    async fn offset_in_file_names(&self, listing: SharedListing) -> StoreResult<i64> {
        let Some(directory) = self.layout.offsets_directory(&self.partition.topic) else { return Ok(0) };
        let files = listing.get_or_try_init(|| self.client.retry(|| self.client.store.list(&directory, None))).await?;
        Ok(self.layout.next_offset(&self.partition, files).unwrap_or(0))
    }

    async fn commit_batches(
        &self,
        log: &mut CommitLog,
        mut batches: mpsc::UnboundedReceiver<FinishedBatch>,
    ) -> Result<(), StopReason> {
        let mut sweeps = SweepSchedule::after(SWEEP_INTERVAL_MIN);
        while let Some(mut batch) = sweeps.next_batch(log, &mut batches).await {
            // Batches that queued up share an entry and are uploaded in parallel, unless they may replace each other.
            while !self.layout.keeps_only_latest()
                && batch.files.len() < FILE_SETS_MAX
                && let Ok(mut next) = batches.try_recv()
            {
                batch.files.append(&mut next.files);
                batch = FinishedBatch { first_offset: batch.first_offset, files: batch.files, ..next };
            }
            let FinishedBatch { first_offset, next_offset, max_timestamp, reported, files } = batch;
            let files = match try_join_all(files).await {
                Ok(files) => files,
                Err(error) => {
                    // A later owner discards the uploads, which makes them fail.
                    log.confirm().await?;
                    return Err(StopReason::Failed(error.message));
                }
            };
            self.wait_for_dead_letters(reported).await?;
            let topic_id = self.topic_id.clone();
            log.commit(&Entry { topic_id, first_offset, next_offset, max_timestamp, files }).await?;
            self.status.send_modify(|status| status.published = Some(next_offset));
        }
        Ok(())
    }

    /// A committed offset is never written again, so the records that were rejected below it must be durable first.
    async fn wait_for_dead_letters(&self, reported: u64) -> Result<(), StopReason> {
        let Some(reporter) = self.reporter.as_ref().filter(|_| reported > 0) else { return Ok(()) };
        match reporter.stored(reported - 1).await {
            Some(_) => Ok(()),
            None => Err(StopReason::Failed("a rejected record could not be written to the dead letter queue".into())),
        }
    }
}

struct SweepSchedule {
    interval: Duration,
    due: Instant,
}

impl SweepSchedule {
    fn after(interval: Duration) -> Self {
        SweepSchedule { interval, due: Instant::now() + interval }
    }

    /// Waits for a batch, and sweeps the log whenever that is due.
    async fn next_batch(
        &mut self,
        log: &mut CommitLog,
        batches: &mut mpsc::UnboundedReceiver<FinishedBatch>,
    ) -> Option<FinishedBatch> {
        while log.needs_sweeps() {
            if Instant::now() < self.due
                && let Ok(batch) = timeout_at(self.due, batches.recv()).await
            {
                return batch;
            }
            // The next commit reports a later owner or a problem of the store.
            _ = log.sweep().await;
            *self = SweepSchedule::after((self.interval * 2).min(SWEEP_INTERVAL_MAX));
        }
        batches.recv().await
    }
}
