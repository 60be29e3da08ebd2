//! The loop of the reading thread: lists the store, decides what is left to read, and reads it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use connect_api::{ConnectError, HealthReporter, Metric, OffsetStorageReader, PluginMetrics, SourceTaskContext};
use connect_file_formats::Position;
use parking_lot::Mutex;

use super::backlog::UnreadFiles;
use super::listing::{FileSet, Listing, Tally};
use super::offsets::{self, Progress};
use super::remote::{Interruption, Remote};
use super::sequence::SequenceReader;
use super::settings::{Content, OnChange, SourceSettings};
use crate::store::StoreError;

/// The number of offsets that are looked up at once.
const LOOKUP_FILES: usize = 10_000;

/// What the thread reports to the task.
#[derive(Default)]
pub struct Status {
    pub missing_input: Mutex<Option<String>>,
    pub pending_files: AtomicU64,
    pub skipped_rows: AtomicU64,
    pub skipped_files: AtomicU64,
    /// The skipped files that had changed, or were deleted before they were opened.
    pub missed_files: AtomicU64,
    pub reordered_files: AtomicU64,
    /// The files that were skipped before their end, by path.
    pub abandoned: Mutex<BTreeMap<String, AbandonedFile>>,
}

pub struct AbandonedFile {
    pub message: String,
    /// Whether its deletion is the cause. For any other file, deleting it ends the problem.
    pub is_deleted: bool,
}

impl PluginMetrics for Status {
    fn read(&self) -> Vec<Metric> {
        let [pending, rows, files, reordered] =
            [&self.pending_files, &self.skipped_rows, &self.skipped_files, &self.reordered_files]
                .map(|count| count.load(Relaxed) as f64);
        vec![
            Metric::gauge(
                "kafka_connect_object_store_pending_files",
                "Listed files that are not yet read to their end.",
                pending,
            ),
            Metric::counter("kafka_connect_object_store_skipped_rows_total", "Invalid rows that were skipped.", rows),
            Metric::counter(
                "kafka_connect_object_store_skipped_files_total",
                "Files that were skipped because they were invalid, changed or deleted.",
                files,
            ),
            Metric::counter(
                "kafka_connect_object_store_reordered_files_total",
                "Archived files that were opened after later records of their partition had been delivered.",
                reordered,
            ),
        ]
    }
}

pub struct Reader {
    settings: SourceSettings,
    remote: Remote,
    committed: Arc<dyn OffsetStorageReader>,
    health: HealthReporter,
    status: Arc<Status>,
}

/// What is kept from one scan to the next.
#[derive(Default)]
struct History {
    /// The progress by path. It is ahead of the committed offsets.
    files: HashMap<String, Progress>,
    unknown_formats: Tally,
    has_reported_plain_names: bool,
}

impl Reader {
    pub fn new(settings: SourceSettings, remote: Remote, context: &SourceTaskContext, status: Arc<Status>) -> Reader {
        let (committed, health) = (context.offset_storage_reader().clone(), context.health().clone());
        Reader { settings, remote, committed, health, status }
    }

    /// Runs until the task stops or fails.
    pub fn run(self) {
        let mut history = History::default();
        let interruption = loop {
            if let Err(interruption) = self.scan(&mut history).and_then(|()| self.pause()) {
                break interruption;
            }
        };
        if let Interruption::Fatal(error) = interruption {
            let _ = self.remote.send(Err(error));
        }
    }

    fn pause(&self) -> Result<(), Interruption> {
        self.remote.wait(async { tokio::time::sleep(self.settings.scan_interval).await })
    }

    fn scan(&self, history: &mut History) -> Result<(), Interruption> {
        let started = Instant::now();
        let listing = self.list()?;
        let next_check = self.settings.scan_interval + started.elapsed();
        self.check(&listing, history)?;
        self.health.set_input_setting((listing.total == 0).then_some("file.path.regex"));
        let mut missing_input = (listing.total == 0).then(|| {
            format!(
                "{} has no file to read; check format, file.path.regex, and that store.url is a directory",
                self.remote.url("")
            )
        });
        let sequences = listing.into_sequences();
        self.forget_removed_files(&sequences);
        self.load_offsets(&sequences, &mut history.files)?;
        let (mut work, mut is_waiting) = (Vec::new(), false);
        for sequence in &sequences {
            let mut unread = Vec::new();
            for set in sequence {
                let Some(position) = self.start_of(set, history.files.entry(set.path().to_owned()).or_default())?
                else {
                    continue;
                };
                if let Some(missing) = set.missing_file(&self.settings) {
                    // The later files wait too, to keep the order.
                    missing_input =
                        Some(format!("{} is waiting for its file of {missing}", self.remote.url(set.path())));
                    is_waiting = true;
                    break;
                }
                unread.push((set, position));
            }
            work.extend((!unread.is_empty()).then_some(unread));
        }
        *self.status.missing_input.lock() = missing_input;
        let count = work.iter().map(Vec::len).sum::<usize>();
        self.status.pending_files.store(count as u64, Relaxed);
        let mut backlog = UnreadFiles::report(self.health.clone(), work.iter().flatten().map(|(set, _)| set.version()));
        for unread in work {
            SequenceReader::new(&self.settings, &self.remote, &self.status, &mut history.files, &mut backlog)
                .read(unread)?;
        }
        if backlog.is_empty() && !is_waiting {
            self.health.confirm_caught_up(next_check);
        }
        if count > 0 && self.status.pending_files.load(Relaxed) == 0 {
            tracing::info!(files = count, "finished reading the listed files");
        }
        Ok(())
    }

    fn list(&self) -> Result<Listing<'_>, Interruption> {
        let client = &self.remote.client;
        let list = || async {
            let mut listing = Listing::new(&self.settings);
            client.store.visit("", &mut |file| listing.add(file)).await?;
            Ok::<_, StoreError>(listing)
        };
        Ok(self.remote.wait(client.retry(list))?.map_err(|error| error.into_fatal())?)
    }

    /// Enforces the limit on files, and has the first task warn about files that are not read as users may expect.
    fn check(&self, listing: &Listing, history: &mut History) -> Result<(), ConnectError> {
        let (total, limit) = (listing.total, self.settings.max_files);
        if total > limit {
            return Err(ConnectError::fatal(format!(
                "{} has {total} files to read, but max.files is {limit}; every worker keeps an offset for each file in \
                 memory, so select fewer with file.path.regex, or raise max.files",
                self.remote.url("")
            ))
            .with_setting("max.files"));
        }
        if self.settings.task_index > 0 {
            return Ok(());
        }
        let Tally { count, example } = &listing.unknown_formats;
        if *count > 0 && listing.unknown_formats != history.unknown_formats {
            tracing::warn!(count, example, "ignoring files with an unknown extension; set format to read them");
        }
        history.unknown_formats.clone_from(&listing.unknown_formats);
        let Tally { count, example } = &listing.plain_names;
        let is_archive = !matches!(self.settings.content, Content::Values { .. });
        if *count > 0 && is_archive && !std::mem::replace(&mut history.has_reported_plain_names, true) {
            tracing::warn!(
                count,
                example,
                "files whose names show no topic, partition and offset are restored in no particular order; describe \
                 the names in file.name.regex"
            );
        }
        Ok(())
    }

    fn forget_removed_files(&self, sequences: &[Vec<FileSet>]) {
        let mut abandoned = self.status.abandoned.lock();

        if !abandoned.is_empty() {
            let listed: HashSet<&str> = sequences.iter().flatten().map(FileSet::path).collect();
            abandoned.retain(|path, file| file.is_deleted || listed.contains(path.as_str()));
        }
    }

    /// Looks up the committed offsets of the files that this run has not seen.
    fn load_offsets(
        &self,
        sequences: &[Vec<FileSet>],
        files: &mut HashMap<String, Progress>,
    ) -> Result<(), Interruption> {
        let paths = sequences.iter().flatten().map(FileSet::path);
        // Deleted files are forgotten late, because their last offsets may not be committed yet.
        if files.len() > self.settings.max_files.saturating_mul(2) {
            let listed: HashSet<&str> = paths.clone().collect();
            files.retain(|path, _| listed.contains(path.as_str()));
        }
        let new: Vec<&str> = paths.filter(|path| !files.contains_key(*path)).collect();
        for paths in new.chunks(LOOKUP_FILES) {
            let partitions: Vec<_> = paths.iter().map(|path| offsets::partition(path)).collect();
            let offsets = loop {
                match self.remote.wait(self.committed.offsets(&partitions))? {
                    Err(error) if error.is_retriable() => self.remote.send(Err(error)).and_then(|()| self.pause())?,
                    offsets => break offsets?,
                }
            };
            for (path, offset) in paths.iter().zip(offsets) {
                let progress = offset.map(|offset| Progress::parse(path, &offset)).transpose()?;
                files.insert((*path).to_owned(), progress.unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Returns where to start reading a file, or `None` if there is nothing to read.
    fn start_of(&self, set: &FileSet, progress: &mut Progress) -> Result<Option<Position>, ConnectError> {
        let current = set.version();
        let Some(former) = progress.version.filter(|former| !former.matches(current)) else {
            return Ok((!progress.is_done).then_some(progress.position));
        };
        if progress.position.row > 0 {
            let (url, rows) = (self.remote.url(set.path()), progress.position.row);
            let change = format!("{url} has changed since {rows} rows were read from it (from {former} to {current})");
            match self.settings.on_change {
                OnChange::Fail => {
                    return Err(ConnectError::fatal(format!(
                        "{change}; if those rows are the same, set the file's offset to {{\"row\": {rows}}} to \
                         continue, or else set behavior.on.changed.files to skip or reread"
                    ))
                    .with_setting("behavior.on.changed.files"));
                }
                OnChange::Skip => {
                    tracing::warn!("{change}; skipping it");
                    self.status.skipped_files.fetch_add(1, Relaxed);
                    self.status.missed_files.fetch_add(1, Relaxed);
                    *progress = Progress { version: Some(current), is_done: true, ..*progress };
                    return Ok(None);
                }
                OnChange::Reread => tracing::warn!("{change}; reading it again from its start"),
            }
        }
        *progress = Progress::default();
        Ok(Some(progress.position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documentation_lists_every_metric() {
        connect_test_docs::metrics::assert_plugin_documented("object-store-source", &Status::default().read());
    }
}
