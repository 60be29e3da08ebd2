//! Holds the open files of all partitions of a task. Both `put` and the task's timer use them, so that files end on
//! time and give up memory even while no records arrive.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, ErrantRecordReporter, Result, SinkRecord, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::batch::{FileRules, PlacedRecord};
use super::committer::Schemas;
use super::memory::MemoryAccount;
use super::partition::PartitionWriter;
use super::rotation;
use crate::layout::Layout;

/// The longest sleep of the timer while a file is waiting, which limits the delay after a change of the system clock.
const SLEEP_MAX: Duration = Duration::from_secs(10);

pub(super) struct OpenFiles {
    pub(super) partitions: BTreeMap<TopicPartition, PartitionWriter>,
    pub(super) rules: FileRules,
    pub(super) rejections: Rejections,
    /// An error outside `put`. No file ends after it, because the files of a batch may be lost.
    pub(super) failure: Option<String>,
    /// The schemas that committers have found in their logs, until the encoder has them.
    pub(super) recovered_schemas: Arc<Mutex<Vec<Schemas>>>,
    memory: Arc<MemoryAccount>,
    /// The memory of all open files.
    buffered: usize,
    has_warned_about_memory: bool,
    /// The earliest deadline of a batch. That batch may already have ended.
    next_deadline: Option<i64>,
    deadline_changed: Arc<Notify>,
}

/// Finds the groups of consecutive records from one Kafka partition, which usually all have the same.
#[derive(Default)]
struct GroupCache<'a> {
    group: String,
    /// The record that `group` belongs to.
    record: Option<&'a SinkRecord>,
}

impl<'a> GroupCache<'a> {
    fn find(&mut self, record: &'a SinkRecord, now: i64, layout: &dyn Layout) -> std::result::Result<&str, String> {
        if !self.record.take().is_some_and(|cached| layout.has_same_group(cached, record)) {
            self.group.clear();
            layout.group(record, now, &mut self.group)?;
        }
        self.record = Some(record);
        Ok(&self.group)
    }
}

/// Applies `errors.tolerance` to the records that cannot be written.
pub(super) struct Rejections {
    pub(super) reporter: Option<ErrantRecordReporter>,
    pub(super) tolerates: bool,
    /// The number of records that were passed to the reporter and skipped.
    pub(super) reported: u64,
    /// The number of records that were skipped without a reporter, so that the worker does not know of them.
    pub(super) dropped: u64,
}

impl Rejections {
    fn reject(&mut self, record: &SinkRecord, reason: &str) -> Result<()> {
        if let Some(reporter) = &self.reporter {
            return reporter.report(record, ConnectError::data(reason)).map(|()| self.reported += 1);
        }
        let (partition, offset) = (&record.original, record.original_offset);
        if !self.tolerates {
            return Err(
                ConnectError::data(format!("{reason}; errors.tolerance is none")).with_record(partition, offset)
            );
        }
        self.dropped += 1;
        tracing::warn!(%partition, offset, reason, "skipping a record that cannot be written");
        Ok(())
    }
}

impl OpenFiles {
    pub(super) fn new(rules: FileRules, rejections: Rejections, memory: Arc<MemoryAccount>) -> Self {
        OpenFiles {
            partitions: BTreeMap::new(),
            rules,
            rejections,
            failure: None,
            recovered_schemas: Arc::default(),
            memory,
            buffered: 0,
            has_warned_about_memory: false,
            next_deadline: None,
            deadline_changed: Arc::default(),
        }
    }

    /// Writes records whose partitions are open and recovered.
    pub(super) fn write(&mut self, records: &[SinkRecord]) -> Result<()> {
        for (topic, schema) in self.recovered_schemas.lock().drain(..).flatten() {
            self.rules.encoder.restore_schema(&topic, &schema);
        }
        let now = rotation::now();
        for run in records.chunk_by(|a, b| a.original == b.original) {
            let partition = &run[0].original;
            let Some(writer) = self.partitions.get_mut(partition) else {
                return Err(ConnectError::config(format!("received a record of {partition}, which is not open")));
            };
            let (before, mut groups) = (writer.batch().memory(), GroupCache::default());
            let written = run.iter().try_for_each(|record| {
                write_record(writer, record, now, &mut self.rules, &mut self.rejections, &mut groups)
            });
            self.buffered = self.buffered - before + writer.batch().memory();
            if let Some(deadline) = writer.batch().deadline()
                && self.next_deadline.is_none_or(|next| deadline < next)
            {
                self.next_deadline = Some(deadline);
                self.deadline_changed.notify_one();
            }
            written?;
        }
        self.memory.set_buffered(self.buffered);
        self.free_memory()
    }

    /// Ends the batches of the selected partitions.
    pub(super) fn finish_batches(&mut self, is_selected: impl Fn(&PartitionWriter) -> bool) -> Result<()> {
        let mut selected = self.partitions.values_mut().filter(|writer| is_selected(writer));
        let result = selected.try_for_each(|writer| writer.finish_batch(&self.rules, self.rejections.reported));
        self.recount();
        result
    }

    /// Like [`OpenFiles::finish_batches`], but leaves an error to the next `put`.
    pub(super) fn finish_batches_or_fail(&mut self, is_selected: impl Fn(&PartitionWriter) -> bool) {
        if self.failure.is_none()
            && let Err(error) = self.finish_batches(is_selected)
        {
            self.failure = Some(error.message().to_owned());
        }
    }

    /// Updates the task's memory account after batches have ended or partitions were closed.
    pub(super) fn recount(&mut self) {
        self.buffered = self.partitions.values().map(|writer| writer.batch().memory()).sum();
        self.memory.set_buffered(self.buffered);
    }

    /// Frees the memory that the budget asks for, starting with the largest batches.
    fn free_memory(&mut self) -> Result<()> {
        let mut excess = self.memory.excess();
        if excess == 0 {
            return Ok(());
        }
        let mut writers: Vec<_> = self.partitions.values_mut().filter(|writer| writer.batch().memory() > 0).collect();
        writers.sort_unstable_by_key(|writer| Reverse(writer.batch().memory()));
        for writer in writers {
            let before = writer.batch().memory();
            let has_ended = writer.free_memory(&self.rules, self.rejections.reported)?;
            if has_ended && !std::mem::replace(&mut self.has_warned_about_memory, true) {
                tracing::warn!(
                    "ending files early because the memory for open files is full; for larger files, raise the worker \
                     setting object.store.memory.bytes or add workers"
                );
            }
            excess = excess.saturating_sub(before - writer.batch().memory());
            if excess == 0 {
                break;
            }
        }
        self.recount();
        Ok(())
    }

    /// Ends the batches that are due and frees memory. Returns the time until the next batch is due.
    fn maintain(&mut self) -> Result<Option<Duration>> {
        let now = rotation::now();
        if self.next_deadline.is_some_and(|deadline| deadline <= now) {
            self.finish_batches(|writer| writer.batch().deadline().is_some_and(|deadline| deadline <= now))?;
            self.next_deadline = self.partitions.values().filter_map(|writer| writer.batch().deadline()).min();
        }
        self.free_memory()?;
        Ok(self.next_deadline.map(|deadline| Duration::from_millis(deadline.abs_diff(now))))
    }
}

fn write_record<'a>(
    writer: &mut PartitionWriter,
    record: &'a SinkRecord,
    now: i64,
    rules: &mut FileRules,
    rejections: &mut Rejections,
    groups: &mut GroupCache<'a>,
) -> Result<()> {
    if writer.is_duplicate(record)? {
        return Ok(());
    }
    if !rules.encoder.ignores(record) {
        let keeps_columns = rules.columns.are_kept.unwrap_or(writer.keeps_columns());
        if !keeps_columns {
            // A clash usually affects every record, so `errors.tolerance` would drop the whole topic.
            let clash = |reason| ConnectError::config(reason).with_remedy(connect_api::Remedy::EditConfig);

            rules.columns.check_template().map_err(clash)?;
            rules.columns.check(&record.value.value).map_err(|it| clash(it).with_setting("partition.time.prefix"))?;
        }

        let written = match place(record, now, rules, groups, keeps_columns) {
            Ok(placed) => writer.write(&placed, rules, rejections.reported)?,
            Err(reason) => Err(reason),
        };
        let Err(reason) = written else { return Ok(()) };
        rejections.reject(record, &reason)?;
    }
    writer.advance(record);
    Ok(())
}

fn place<'a, 'b>(
    record: &'a SinkRecord,
    now: i64,
    rules: &FileRules,
    groups: &'b mut GroupCache<'a>,
    keeps_columns: bool,
) -> std::result::Result<PlacedRecord<'b>, String> {
    let group = groups.find(record, now, &*rules.layout)?;
    let time = rules.rotation.interval.map(|_| rules.layout.record_time(record, now)).transpose()?;
    Ok(PlacedRecord { record, group, time, now, omits_fields: !keeps_columns && !rules.columns.omitted.is_empty() })
}

/// Ends files by the clock and when other tasks need memory. It returns only after an error.
pub(super) async fn run_timer(files: Arc<Mutex<OpenFiles>>) {
    let (memory, deadline_changed) = {
        let files = files.lock();
        (files.memory.clone(), files.deadline_changed.clone())
    };
    loop {
        let buffers_full = memory.buffers_full();
        let wait = {
            let mut files = files.lock();
            if files.failure.is_some() {
                return;
            }
            files.maintain().unwrap_or_else(|error| {
                files.failure = Some(error.message().to_owned());
                None
            })
        };
        tokio::select! {
            () = tokio::time::sleep(wait.unwrap_or_default().min(SLEEP_MAX)), if wait.is_some() => {}
            () = deadline_changed.notified() => {}
            () = buffers_full => {}
        }
    }
}
