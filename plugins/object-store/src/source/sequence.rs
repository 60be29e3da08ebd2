//! Reads one sequence of files, and passes its records to the task in batches.
//!
//! Files in different directories can interleave, as when one has the even offsets of a partition and another the odd
//! ones. They are merged by the offsets in their rows. A file is opened only once the merge reaches the offset in its
//! name, so files that do not overlap are read one at a time.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use connect_api::{ConnectError, Record, SourcePartition, SourceRecord};
use connect_file_formats::{Position, ReadError};

use super::backlog::UnreadFiles;
use super::listing::FileSet;
use super::offsets::{self, Progress};
use super::reader::{AbandonedFile, Status};
use super::remote::{Batch, Interruption, Remote};
use super::rows::{RecordReader, weight};
use super::settings::SourceSettings;

/// The estimated memory of the open files at which no more are opened.
const OPEN_FILES_BYTES: u64 = 256 << 20;
/// The estimated memory of a reader, apart from what it reads ahead.
const READER_BYTES: u64 = 1 << 20;
/// The most that a reader reads ahead.
const READ_AHEAD_BYTES: u64 = 32 << 20;
/// The estimated size at which a batch ends.
const BATCH_BYTES: usize = 4 << 20;

struct OpenFile<'a> {
    set: &'a FileSet,
    partition: SourcePartition,
    reader: RecordReader<'a>,
    /// The next record. Reading one ahead shows which record is the last, whose offset marks the file as done.
    next: Row,
}

#[derive(Default)]
struct Row {
    record: Record,
    /// Why the row is invalid. The worker then skips the record, or writes it to the dead letter queue.
    error: Option<ConnectError>,
}

impl OpenFile<'_> {
    fn next_offset(&self) -> i64 {
        self.next.record.kafka_offset.unwrap_or(first_offset(self.set))
    }

    fn memory(&self) -> u64 {
        self.set.files().map(|file| READER_BYTES + file.info.size.min(READ_AHEAD_BYTES)).sum()
    }
}

fn first_offset(set: &FileSet) -> i64 {
    set.origin.as_ref().map_or(0, |origin| origin.offset)
}

pub struct SequenceReader<'a> {
    settings: &'a SourceSettings,
    remote: &'a Remote,
    status: &'a Status,
    progress: &'a mut HashMap<String, Progress>,
    backlog: &'a mut UnreadFiles,
    open: Vec<OpenFile<'a>>,
    batch: Batch,
    batch_bytes: usize,
    /// A lower bound of the highest original offset that has been delivered.
    highest_offset: Option<i64>,
}

impl<'a> SequenceReader<'a> {
    pub fn new(
        settings: &'a SourceSettings,
        remote: &'a Remote,
        status: &'a Status,
        progress: &'a mut HashMap<String, Progress>,
        backlog: &'a mut UnreadFiles,
    ) -> Self {
        SequenceReader {
            settings,
            remote,
            status,
            progress,
            backlog,
            open: Vec::new(),
            batch: Batch::default(),
            batch_bytes: 0,
            highest_offset: None,
        }
    }

    /// Reads the files from the given positions. If one of them changes, the rest is left to the next scan.
    pub fn read(mut self, files: Vec<(&'a FileSet, Position)>) -> Result<(), Interruption> {
        let result = self.merge(files);
        self.flush()?;
        if matches!(result, Err(Interruption::Changed)) { Ok(()) } else { result }
    }

    fn merge(&mut self, files: Vec<(&'a FileSet, Position)>) -> Result<(), Interruption> {
        let (mut waiting, mut has_warned) = (files.into_iter().peekable(), false);
        loop {
            let first = self.open.iter().map(OpenFile::next_offset).zip(0..).min();
            if let Some(&(set, position)) = waiting.peek()
                && first.is_none_or(|(offset, _)| first_offset(set) < offset)
            {
                if self.open.iter().map(OpenFile::memory).sum::<u64>() < OPEN_FILES_BYTES {
                    waiting.next();
                    if self.highest_offset.is_some_and(|highest| first_offset(set) < highest) {
                        self.report_reordering(set, &mut has_warned);
                    }
                    self.open_file(set, position).or_else(|error| self.abandon(set, error))?;
                    continue;
                }
                if !std::mem::replace(&mut has_warned, true) {
                    let (file, open_files) = (self.remote.url(set.path()), self.open.len());
                    tracing::warn!(file, open_files, "too many files overlap, so records are restored out of order");
                }
            }
            let Some((_, index)) = first else { return Ok(()) };
            self.deliver_next(index)?;
        }
    }

    fn report_reordering(&self, set: &FileSet, has_warned: &mut bool) {
        self.status.reordered_files.fetch_add(1, Relaxed);
        if !std::mem::replace(has_warned, true) {
            tracing::warn!(
                file = self.remote.url(set.path()),
                "files overlap and their rows have no offsets, so records are restored out of order; in a compacted \
                 topic, a key may end up with an older value or tombstone"
            );
        }
    }

    fn open_file(&mut self, set: &'a FileSet, position: Position) -> Result<(), Interruption> {
        self.status.abandoned.lock().remove(set.path());

        // An empty file has no rows in any format. It is read again if it grows.
        if set.version().size > 0 {
            let mut reader = RecordReader::open(self.settings, set, position, |file| self.remote.input(file))?;
            if let Some(next) = next_row(&mut reader, set, self.settings, self.remote, self.status)? {
                self.open.push(OpenFile { set, partition: offsets::partition(set.path()), reader, next });
                return Ok(());
            }
        }
        self.finish(set)
    }

    fn deliver_next(&mut self, index: usize) -> Result<(), Interruption> {
        let file = &mut self.open[index];
        let (set, position) = (file.set, file.reader.position());
        let Row { mut record, error } = std::mem::take(&mut file.next);
        // Each row has a higher offset than the one before it.
        let lowest_possible = first_offset(set).saturating_add_unsigned(position.row.saturating_sub(1));
        self.highest_offset = self.highest_offset.max(record.kafka_offset.take().or(Some(lowest_possible)));
        let following = next_row(&mut file.reader, set, self.settings, self.remote, self.status);
        let progress = Progress { version: Some(set.version()), position, is_done: matches!(following, Ok(None)) };
        if let Some(known) = self.progress.get_mut(set.path()) {
            *known = progress;
        }
        self.batch_bytes += weight(&record);
        let (source_partition, source_offset) = (file.partition.clone(), progress.to_offset());
        self.batch.errors.extend(error.map(|error| (self.batch.records.len(), error)));
        self.batch.records.push(SourceRecord { source_partition, source_offset, record });
        match following {
            Ok(Some(next)) => file.next = next,
            Ok(None) => {
                self.open.remove(index);
                self.finish(set)?;
            }
            Err(error) => {
                self.open.remove(index);
                self.abandon(set, error)?;
            }
        }
        if self.batch.records.len() >= self.settings.batch_size || self.batch_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Stops reading a file in this run. The committed offset is not affected.
    fn finish(&mut self, set: &FileSet) -> Result<(), Interruption> {
        self.flush()?;
        if let Some(known) = self.progress.get_mut(set.path()) {
            *known = Progress { version: Some(set.version()), is_done: true, ..*known };
        }
        self.count_as_read(set);
        Ok(())
    }

    fn count_as_read(&mut self, set: &FileSet) {
        self.backlog.remove(set.version());
        self.status.pending_files.fetch_sub(1, Relaxed);
    }

    /// Handles an error that ends a file. Returns `Ok` if the other files can be read.
    fn abandon(&mut self, set: &FileSet, error: Interruption) -> Result<(), Interruption> {
        let url = self.remote.url(set.path());
        let is_started = self.progress.get(set.path()).is_some_and(|known| known.position.row > 0);
        let cause = match &error {
            Interruption::InvalidFile(cause) => cause.as_str(),
            Interruption::Deleted if is_started => {
                "it was deleted while it was being read; restore it to read the rest"
            }
            Interruption::Deleted => {
                tracing::warn!("{url} was deleted or renamed before it could be read");
                self.status.skipped_files.fetch_add(1, Relaxed);
                self.status.missed_files.fetch_add(1, Relaxed);
                self.count_as_read(set);
                return Ok(());
            }
            Interruption::Changed => {
                tracing::warn!("{url} has changed since it was listed; checking it again at the next scan");
                return Err(error);
            }
            Interruption::Stopped | Interruption::Fatal(_) => return Err(error),
        };
        if !self.settings.tolerates_errors {
            return Err(ConnectError::data(format!("cannot read {url}: {cause}")).into());
        }
        tracing::error!("skipping the rest of {url}: {cause}");
        let message = format!("the rest of {url} is not read: {cause}");
        let is_deleted = matches!(error, Interruption::Deleted);
        self.status.abandoned.lock().insert(set.path().to_owned(), AbandonedFile { message, is_deleted });
        self.status.skipped_files.fetch_add(1, Relaxed);
        self.finish(set)
    }

    fn flush(&mut self) -> Result<(), Interruption> {
        self.batch_bytes = 0;
        if self.batch.records.is_empty() { Ok(()) } else { self.remote.send(Ok(std::mem::take(&mut self.batch))) }
    }
}

/// Returns the next row. Without `errors.tolerance=all`, an invalid one ends the file.
fn next_row(
    reader: &mut RecordReader,
    set: &FileSet,
    settings: &SourceSettings,
    remote: &Remote,
    status: &Status,
) -> Result<Option<Row>, Interruption> {
    match reader.next_record() {
        Err(ReadError::InvalidRow(cause)) if settings.tolerates_errors => {
            let message = format!("cannot read a row of {}: {cause}", remote.url(set.path()));
            tracing::warn!("{message}");
            status.skipped_rows.fetch_add(1, Relaxed);

            Ok(Some(Row { record: reader.invalid_record(), error: Some(ConnectError::data(message)) }))
        }
        Err(ReadError::InvalidRow(cause)) => {
            Err(Interruption::InvalidFile(format!("{cause}. To skip such rows, set errors.tolerance=all")))
        }
        result => Ok(result?.map(|record| Row { record, error: None })),
    }
}
