//! Turns the events of the batch client into offsets, progress, metrics and health. This happens as they occur, and not
//! in `poll`, so that the batches which are stored during a pause or a repair are accounted for too.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Condition, HealthReporter};
use connect_mirror_batches::{Batch, Event, Failure, Obstacle, Position};

use super::BatchHost;
use crate::now_ms;
use crate::source::partition::Partition;
use crate::source::progress::SharedProgress;

const LOST_COPIES_CONDITION: &str = "lost-copies";
const READ_CONDITION: &str = "fetching";
/// How long fetches may fail before that is reported. The monitor reports an outage of the cluster sooner.
const READ_GRACE_PERIOD: Duration = Duration::from_secs(20);

/// An event that the task itself must handle.
#[derive(Debug, PartialEq, Eq)]
pub enum Note {
    /// A partition has delivered its first records since it was added.
    Read(usize),
    /// It was at its end before that.
    Idle(usize),
    Ended(usize, Option<Failure>),
    Interrupted,
    Unsupported(String),
}

struct Entry {
    /// Its position is the one after the last stored record.
    partition: Partition,
    has_noted_start: bool,
    active_records: u64,
}

pub struct Ledger {
    entries: Vec<Entry>,
    active_records: u64,
    notes: Vec<Note>,
    has_read: bool,
    progress: Arc<SharedProgress>,
    host: Arc<dyn BatchHost>,
    health: HealthReporter,
}

impl Ledger {
    pub fn new(
        partitions: Vec<Partition>,
        progress: Arc<SharedProgress>,
        host: Arc<dyn BatchHost>,
        health: HealthReporter,
    ) -> Ledger {
        let entries = partitions.into_iter().map(Entry::new).collect();

        Ledger { entries, active_records: 0, notes: Vec::new(), has_read: false, progress, host, health }
    }

    pub fn begin(&mut self, index: usize, partition: Partition) {
        self.entries[index] = Entry::new(partition);
    }

    pub fn partition(&self, index: usize) -> &Partition {
        &self.entries[index].partition
    }

    /// The first copies may be made before a new remote topic is visible. Their offset is stored again, with its ID.
    pub fn update_topic_ids(&mut self, index: usize, known: &Partition) {
        let partition = &mut self.entries[index].partition;

        if let Some(offset) = partition.adopt_topic_ids(known) {
            self.host.advance_offset(&partition.source_partition, offset);
        }
    }

    /// Returns the notes, and whether records were read since the last call.
    pub fn take_notes(&mut self) -> (Vec<Note>, bool) {
        (std::mem::take(&mut self.notes), std::mem::take(&mut self.has_read))
    }

    /// Returns whether the task has something to do.
    pub fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::Fetched { partition, records, next, first, oldest_timestamp } => {
                self.progress.lock().add_fetched(partition, first.first_offset()..next, oldest_timestamp);
                self.on_fetched(partition, records, &first);
            }
            Event::Stored { partition, batch, remote_offset } => self.on_stored(partition, &batch, remote_offset),
            Event::CopiesLost { partition, offset } => {
                let id = &self.progress.ids[partition];
                let message = format!(
                    "the target may have lost copies of {id} before source offset {offset}, as after an unclean leader \
                     election; compare the topics, and restart the task to clear this warning"
                );

                self.health.set(LOST_COPIES_CONDITION, Condition::warning(message));
            }
            Event::CaughtUp { partition, position } => {
                self.progress.lock().set_position(partition, Some(position.next));
                self.advance(partition, position);
                self.note_start(partition, Note::Idle(partition));
            }
            Event::Ended { partition, failure } => {
                self.set_active_records(partition, 0);
                self.notes.push(Note::Ended(partition, failure));
            }
            Event::Interrupted => self.notes.push(Note::Interrupted),
            Event::Obstacles { reading, writing } => self.report(reading, writing),
            Event::Unsupported(reason) => {
                (0..self.entries.len()).for_each(|index| self.set_active_records(index, 0));
                self.report(None, None);
                self.notes.push(Note::Unsupported(reason));
            }
        }

        self.has_read || !self.notes.is_empty() || !self.progress.lock().syncs.is_empty()
    }

    fn on_fetched(&mut self, index: usize, records: u64, first: &Batch) {
        let Entry { partition, active_records, .. } = &self.entries[index];
        self.host.count_read(&partition.remote_topic, records);

        let samples = self.host.samples_wanted();
        if samples > 0 {
            first.sample(samples).into_iter().for_each(|record| self.host.add_sample(&partition.copy_sample(record)));
        }

        self.set_active_records(index, active_records + records);
        self.has_read = true;
        self.note_start(index, Note::Read(index));
    }

    fn on_stored(&mut self, index: usize, batch: &Batch, remote_offset: Option<i64>) {
        let Entry { partition, active_records, .. } = &self.entries[index];
        let records = u64::from(batch.count());

        let mut progress = self.progress.lock();
        progress.set_topic_ids(index, partition.topic_ids());
        progress.add_stored(index, batch.runs(), remote_offset, batch.timestamp(), now_ms());
        drop(progress);

        self.host.count_stored(records, batch.size() as u64);
        self.set_active_records(index, active_records.saturating_sub(records));
        self.advance(index, batch.end());
    }

    fn advance(&mut self, index: usize, Position { next, leader_epoch }: Position) {
        let partition = &mut self.entries[index].partition;

        if let Some(offset) = partition.advance_to(next, leader_epoch) {
            self.host.advance_offset(&partition.source_partition, offset);
        }
    }

    fn note_start(&mut self, index: usize, note: Note) {
        if !std::mem::replace(&mut self.entries[index].has_noted_start, true) {
            self.notes.push(note);
        }
    }

    fn set_active_records(&mut self, index: usize, records: u64) {
        let previous = std::mem::replace(&mut self.entries[index].active_records, records);

        self.active_records = self.active_records - previous + records;
        self.host.set_active_records(self.active_records);
    }

    fn report(&self, reading: Option<Obstacle>, writing: Option<Obstacle>) {
        match reading.filter(|obstacle| obstacle.since.elapsed() >= READ_GRACE_PERIOD) {
            Some(Obstacle { partition, cause, .. }) => {
                let id = &self.progress.ids[partition];
                let message = format!("cannot fetch {id} in cluster {}: {cause}", self.progress.policy.source_alias);
                self.health.set(READ_CONDITION, Condition::blocked(message));
            }
            None => self.health.clear(READ_CONDITION),
        }

        match writing {
            Some(Obstacle { partition, since, cause }) => {
                let detail = format!("topic {}: {cause}", self.partition(partition).remote_topic);
                self.host.set_stall(Some((since, &detail)));
            }
            None => self.host.set_stall(None),
        }
    }
}

impl Entry {
    fn new(partition: Partition) -> Entry {
        Entry { partition, has_noted_start: false, active_records: 0 }
    }
}
