//! Runs the source task on a local directory.

mod archives;
mod configuration;
mod files;
mod stores;

use std::fs;

use connect_api::testing::{MemoryOffsets, SourceRunner, props};
use connect_api::{FieldMap, Record, Value};
use tempfile::TempDir;

use super::*;
use crate::content::envelope::member;

type Settings<'a> = &'a [(&'a str, &'a str)];
type Runner = SourceRunner<ObjectStoreSourceTask>;

struct Fixture {
    directory: TempDir,
    offsets: MemoryOffsets,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { directory: tempfile::tempdir().unwrap(), offsets: MemoryOffsets::default() }
    }

    /// Creates or replaces a file atomically.
    fn write(&self, path: &str, contents: impl AsRef<[u8]>) {
        let (temporary, path) = (self.directory.path().join(".new"), self.directory.path().join(path));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&temporary, contents).unwrap();
        fs::rename(temporary, path).unwrap();
    }

    fn props(&self, settings: Settings) -> Props {
        let url = self.directory.path().to_str().unwrap();
        let mut all =
            props([("store.url", url), ("topic", "out"), ("scan.interval.ms", "10"), ("retry.backoff.ms", "1")]);
        all.extend(to_props(settings));
        all
    }

    async fn start(&self, settings: Settings<'_>) -> Runner {
        SourceRunner::start(ObjectStoreSourceTask::default(), self.props(settings), &self.offsets).await.unwrap()
    }

    /// Runs a new task until it has read the listed files, commits, and returns the records and the skipped counts.
    async fn run(&self, settings: Settings<'_>) -> Outcome {
        let task = ObjectStoreSourceTask::default();
        let status = task.status.clone();
        status.pending_files.store(u64::MAX, Relaxed);
        let mut runner = SourceRunner::start(task, self.props(settings), &self.offsets).await.unwrap();
        let (mut records, mut error) = (Vec::new(), None);
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while error.is_none() {
            assert!(std::time::Instant::now() < deadline, "the task did not finish");
            let is_finished = status.pending_files.load(Relaxed) == 0;
            match runner.poll().await {
                Ok(batch) if batch.is_empty() && is_finished => break,
                Ok(batch) => records.extend(batch),
                Err(failure) => error = Some(failure.to_string()),
            }
        }
        let missing_input = runner.finish().await.unwrap().0.missing_input();
        let skipped = (status.skipped_rows.load(Relaxed), status.skipped_files.load(Relaxed));
        Outcome { records, error, skipped, reordered_files: status.reordered_files.load(Relaxed), missing_input }
    }

    /// Replaces all offsets with those that were committed after these records.
    fn rewind(&mut self, delivered: &[SourceRecord]) {
        self.offsets = MemoryOffsets::default();
        for record in delivered {
            self.offsets.set(record.source_partition.clone(), record.source_offset.clone());
        }
    }
}

struct Outcome {
    records: Vec<SourceRecord>,
    error: Option<String>,
    /// The numbers of skipped rows and files.
    skipped: (u64, u64),
    reordered_files: u64,
    missing_input: Option<String>,
}

impl Outcome {
    #[track_caller]
    fn records(self) -> Vec<SourceRecord> {
        assert_eq!((self.error, self.skipped), (None, (0, 0)));
        self.records
    }

    #[track_caller]
    fn assert_failed(&self, parts: &[&str]) {
        let error = self.error.as_deref().expect("the task should fail");
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

fn to_props(settings: Settings) -> Props {
    settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn numbers(records: &[SourceRecord]) -> Vec<i64> {
    records.iter().map(|record| record.value.value.as_i64().unwrap()).collect()
}
