//! Runs the background work of one Kafka partition: it recovers the commit log, and then uploads, commits and publishes
//! the finished batches in order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::{ErrantRecordReporter, TopicPartition};
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::batch::FILE_SETS_MAX;
use super::client::StoreClient;
use super::commit_log::{ColumnDecision, CommitLog, Entry, LogError, LogPaths};
use super::java_files::{JavaFiles, Search};
use super::resume::{Gone, Recovered};
use super::upload::{Contents, Staging};
use crate::layout::Layout;
use crate::store::{Fault, FileInfo, StagedFile, StoreResult};

/// The remedy when the offsets in the commit log refer to other records than those in the topic.
pub(super) const RESET_REMEDY: &str = "New files would replace the old ones, which have the same names. Write to \
    another directory, or move the old files away, stop the connector and reset its offsets";

/// The time between a claim and the first sweep of the commit log. It doubles with each sweep, because a former owner
/// becomes ever less likely to wake up.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(2);

const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// How often an idle partition writes its last entry again. A lifecycle rule expires no object that is younger than a
/// day, so it cannot remove the log of a running task.
const REFRESH_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

/// How often a file that the store has lost is uploaded again from memory.
const REUPLOADS_MAX: usize = 5;

/// Inferred schemas, by the name of their topic after transformations.
pub(super) type Schemas = BTreeMap<String, serde_json::Value>;

/// A batch whose files have ended.
pub(super) struct FinishedBatch {
    pub(super) first_offset: i64,
    pub(super) next_offset: i64,
    pub(super) max_timestamp: Option<i64>,
    /// How many records the task had reported as errant when the batch ended.
    pub(super) reported: u64,
    pub(super) files: Vec<Staging>,
    /// An offset that the consumer group has reached, if one is known.
    pub(super) group_offset: Option<i64>,
    pub(super) schemas: Schemas,
}

#[derive(Clone, Default)]
pub(super) struct CommitterStatus {
    pub(super) recovered: Option<Arc<Recovered>>,
    /// The offset after the last batch that this committer has published.
    pub(super) published: Option<i64>,
    pub(super) stopped: Option<StopReason>,
}

#[derive(Debug, Clone)]
pub(super) enum StopReason {
    /// Another task has claimed the commit log.
    Fenced,
    /// The store has lost all uploads of the last entry, which has been undone. Its records must be read again.
    Undone,
    /// The store has rejected a request.
    Rejected(crate::store::StoreError),
    Failed(String),
}

impl From<LogError> for StopReason {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Fenced => StopReason::Fenced,
            LogError::Store(error) => StopReason::Rejected(error),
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
    /// Receives the schemas in the commit log, for the task's encoder.
    pub(super) recovered_schemas: Arc<Mutex<Vec<Schemas>>>,
    /// Whether the records come from a replay of the dead letter queue, which may deliver them again on purpose.
    pub(super) is_replay: bool,
    /// It is `None` if the settings leave nothing to decide.
    pub(super) columns: Option<Arc<ColumnDecision>>,
    /// It is `None` if the class has no Java version.
    pub(super) java_files: Option<Search>,
}

impl Committer {
    /// Runs until the sender of `batches` is dropped or an error occurs.
    pub(super) async fn run(self, listing: SharedListing, batches: mpsc::UnboundedReceiver<FinishedBatch>) {
        let mut claimed = None;
        let work = async {
            let (log, last) = CommitLog::claim(self.client.clone(), self.paths.clone()).await?;
            let log = claimed.insert(log);
            let entry = self.recover(log, last, listing).await?;
            self.commit_batches(log, entry, batches).await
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

    /// Returns the entry that the next commit builds on.
    async fn recover(
        &self,
        log: &mut CommitLog,
        last: Option<Entry>,
        listing: SharedListing,
    ) -> Result<Entry, StopReason> {
        let mut entry = last.unwrap_or_else(|| Entry::starting_at(0));
        let in_names = self.offset_in_file_names(listing, entry.replace_until).await.map_err(LogError::from)?;
        let in_names = in_names.filter(|(next_offset, _)| *next_offset > entry.next_offset);
        if let Some((next_offset, _)) = in_names {
            (entry.next_offset, entry.max_timestamp, entry.may_trail) = (next_offset, None, true);
        }

        let keeps_columns = match &self.columns {
            Some(decision) => decision.keeps_columns().await.map_err(LogError::from)?,
            None => false,
        };

        let is_other_topic = entry.topic_id.as_ref().zip(self.topic_id.as_ref()).is_some_and(|(old, new)| old != new);
        let (next, is_first_revision) = (entry.successor(), entry.is_first_revision());
        let gone = match log.adopt(entry).await {
            Ok(()) => self.find_removed_file(&next).await.map_err(LogError::from)?,
            // That revision did not record a publication if it could not delete.
            Err(error @ LogError::MissingFile { .. }) if is_first_revision => {
                Some(Gone::Unconfirmed(error.to_string()))
            }
            Err(error) => return Err(error.into()),
        };
        if is_other_topic {
            // A reset covers only the partitions that have offsets, which a dead letter queue never does.
            let (topic, log) = (&self.partition.topic, self.client.store.url(self.paths.log()));
            return Err(StopReason::Failed(format!(
                "the topic {topic} was deleted and recreated, or is in another Kafka cluster than before. \
                 {RESET_REMEDY}. If this error remains, as it does for a dead letter queue, delete {log} and the logs \
                 of the topic's other partitions"
            )));
        }
        self.recovered_schemas.lock().push(next.schemas.clone());
        let Entry { next_offset, max_timestamp, group_offset, replace_until, may_trail, .. } = next;
        let partition = self.partition.partition;
        let recovered = match self.is_replay {
            true => Recovered { keeps_columns, ..Recovered::default() },
            false => Recovered {
                next_offset,
                max_timestamp,
                group_offset,
                is_upgrade: is_first_revision,
                may_trail,
                named_at: in_names.map(|(_, modified)| modified),
                keeps_columns,
                gone,
                java_files: self.java_files.clone().map(|search| JavaFiles { search, partition, replace_until }),
            },
        };
        self.status.send_modify(|status| status.recovered = Some(Arc::new(recovered)));
        Ok(next)
    }

    async fn find_removed_file(&self, entry: &Entry) -> StoreResult<Option<Gone>> {
        let Some(path) = entry.published_file() else { return Ok(None) };

        Ok(self.client.is_missing(path).await?.then(|| Gone::Published(self.client.store.url(path))))
    }

    /// Finds where Confluent's HDFS sink stopped, which keeps its offsets in the names of the files. Those from before
    /// an offset change do not count. Returns the next offset, and the time of the file that ends there.
    async fn offset_in_file_names(
        &self,
        listing: SharedListing,
        replace_until: Option<i64>,
    ) -> StoreResult<Option<(i64, i64)>> {
        let Some(directory) = self.layout.offsets_directory(&self.partition.topic) else { return Ok(None) };
        let files = listing.get_or_try_init(|| self.client.retry(|| self.client.store.list(&directory, None))).await?;

        let recent = files.iter().filter(|file| Some(file.modified) > replace_until);
        Ok(recent.filter_map(|file| Some((self.layout.next_offset(&self.partition, file)?, file.modified))).max())
    }

    async fn commit_batches(
        &self,
        log: &mut CommitLog,
        mut entry: Entry,
        mut batches: mpsc::UnboundedReceiver<FinishedBatch>,
    ) -> Result<(), StopReason> {
        // A replay may repeat the records of an earlier one.
        let replace_until = if self.is_replay && entry.next_offset > 0 { Some(i64::MAX) } else { entry.replace_until };
        let mut sweeps = SweepSchedule::after(SWEEP_INTERVAL_MIN);
        loop {
            let Ok(batch) = timeout(REFRESH_INTERVAL, sweeps.next_batch(log, &mut batches)).await else {
                log.commit(&entry).await?;
                continue;
            };
            let Some(mut batch) = batch else { return Ok(()) };

            // Batches that queued up share an entry and are uploaded in parallel, unless they may replace each other.
            while !self.layout.keeps_only_latest()
                && batch.files.len() < FILE_SETS_MAX
                && let Ok(mut next) = batches.try_recv()
            {
                batch.files.append(&mut next.files);
                batch.schemas.append(&mut next.schemas);
                batch = FinishedBatch {
                    first_offset: batch.first_offset,
                    files: batch.files,
                    schemas: batch.schemas,
                    ..next
                };
            }
            let FinishedBatch { first_offset, next_offset, max_timestamp, reported, files, group_offset, schemas } =
                batch;
            let staged = try_join_all(files.into_iter().map(|file| self.stage(file, replace_until))).await;
            let (files, contents): (Vec<_>, Vec<_>) = match staged {
                Ok(files) => files.into_iter().unzip(),
                Err(error) => {
                    // A later owner discards the uploads, which makes them fail, and writes files of the same names.
                    log.confirm().await?;
                    return Err(error.into());
                }
            };
            self.wait_for_dead_letters(reported).await?;

            let previous = entry.clone();
            let (topic_id, group_offset) = (self.topic_id.clone(), group_offset.unwrap_or(entry.group_offset));
            let last_file = entry.last_file.take().filter(|_| files.is_empty());
            entry =
                Entry { topic_id, first_offset, next_offset, max_timestamp, files, last_file, group_offset, ..entry };
            entry.may_trail = false;
            entry.update_schemas(schemas);
            commit_files(log, &entry, contents, &previous).await?;
            entry = entry.successor();
            self.status.send_modify(|status| status.published = Some(next_offset));
        }
    }

    /// Waits for an upload, and checks that publishing it would replace no file that was changed after `replace_until`.
    /// Not every store can check that while it publishes.
    async fn stage(
        &self,
        upload: Staging,
        replace_until: Option<i64>,
    ) -> Result<(StagedFile, Option<Contents>), LogError> {
        let (file, contents) = upload.await?;
        if self.layout.keeps_only_latest() {
            return Ok((file, contents));
        }

        let exclusive = match self.client.retry(|| self.client.store.find(&file.path)).await {
            Ok(None) => true,
            Ok(Some(existing)) if Some(existing.modified) <= replace_until => false,
            Ok(Some(_)) => return Err(LogError::Occupied { url: self.client.store.url(&file.path) }),
            Err(error) if error.fault == Fault::Permission => replace_until.is_none(),
            Err(error) => return Err(error.into()),
        };

        Ok((StagedFile { exclusive, ..file }, contents))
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

/// Commits an entry, whose files have these `contents`. If the store loses an upload, the file is uploaded again from
/// memory. If that is impossible and nothing is published, the log returns to the `previous` entry.
async fn commit_files(
    log: &mut CommitLog,
    entry: &Entry,
    mut contents: Vec<Option<Contents>>,
    previous: &Entry,
) -> Result<(), StopReason> {
    let mut attempt = Cow::Borrowed(entry);
    let mut lost_uploads = Vec::new();

    for reuploads in 0.. {
        let lost = match log.commit(&attempt).await {
            Ok(()) => break,
            Err(LogError::UploadsLost(lost)) => lost,
            Err(error) => return Err(error.into()),
        };
        tracing::warn!(files = lost.len(), "the store has discarded uploads after a conflict; writing the files again");

        let files = attempt.files.iter().cloned().zip(contents).filter(|(file, _)| lost.contains(&file.staging));
        let (mut files, lost_contents): (Vec<_>, Vec<_>) = files.unzip();
        contents = lost_contents;

        if reuploads == REUPLOADS_MAX || contents.iter().any(Option::is_none) {
            if lost.len() < entry.files.len() {
                return Err(log.missing_file(&attempt, &lost[0]).into());
            }
            log.commit(previous).await?;
            return Err(StopReason::Undone);
        }

        for (file, contents) in files.iter_mut().zip(contents.iter().flatten()) {
            let staged = contents.stage(file.path.clone()).await.map_err(LogError::from)?;
            *file = StagedFile { exclusive: file.exclusive, ..staged };
        }
        attempt.to_mut().files = files;
        lost_uploads.extend(lost);
    }

    log.discard(lost_uploads.iter()).await;
    Ok(())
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
