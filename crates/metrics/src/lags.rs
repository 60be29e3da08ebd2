//! Tracks the lag of a sink task in each of its partitions, in records and in time.
//!
//! The task reports its positions. End offsets come from fetch responses. A slow, paused or failed task does not fetch,
//! so end offsets are also requested from the brokers before each scrape (a "refresh"). The refresh then reads the
//! timestamp of the oldest unwritten record, in the partitions where it may be old.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use connect_api::TopicPartition;
use parking_lot::{Mutex, MutexGuard};

use super::record_age::{Clocks, OldestRecord, RecordAge};

/// How far a task is behind, over all of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskLag {
    /// The number of offsets between the task's positions and the ends of the partitions.
    pub records: u64,
    /// The age of the oldest unwritten record. Zero if there is none, and `None` if it is not known yet.
    pub age: Option<Duration>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Offsets {
    /// The offset after the last record that `put` accepted.
    position: Option<i64>,
    /// The offset at which the task would resume. Set only if the task was not running at the last refresh.
    resume_at: Option<i64>,
    end: Option<i64>,
    age: RecordAge,
}

impl Offsets {
    /// Returns the first unwritten offset and the end offset, if both are known.
    fn unwritten(&self, is_running: bool) -> Option<(i64, i64)> {
        let from = if is_running { self.position.or(self.resume_at) } else { self.resume_at.or(self.position) };
        from.zip(self.end)
    }

    /// Keeps the higher end offset, because a prefetched batch may carry an older one than the last refresh found.
    fn raise_end(&mut self, end: Option<(i64, Instant)>) {
        if let Some((position, (end, seen_at))) = self.position.zip(end)
            && Some(end) >= self.end
        {
            self.end = Some(end);
            self.age.observe_end(position, end, seen_at);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Lags(Mutex<BTreeMap<TopicPartition, Offsets>>);

impl Lags {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Offsets>> {
        self.0.lock()
    }

    /// Returns the lag of each partition for which both the task's position and the end offset are known.
    pub(super) fn list(&self, is_running: bool) -> Vec<(TopicPartition, u64)> {
        let lag = |offsets: &Offsets| offsets.unwritten(is_running).map(count_offsets);
        self.lock().iter().filter_map(|(partition, offsets)| Some((partition.clone(), lag(offsets)?))).collect()
    }

    /// Combines the partitions of [`Lags::list`]. Returns `None` if there are none.
    pub(super) fn total(&self, is_running: bool, now: Clocks) -> Option<TaskLag> {
        let lag = |offsets: &Offsets| {
            let (from, end) = offsets.unwritten(is_running)?;
            Some(TaskLag { records: count_offsets((from, end)), age: offsets.age.get(from, end, now) })
        };
        self.lock().values().filter_map(lag).reduce(|one, other| TaskLag {
            records: one.records.saturating_add(other.records),
            // A partition that has caught up says nothing about one whose age is unknown.
            age: match (one.age, other.age) {
                (None, known) | (known, None) => known.filter(|age| !age.is_zero()),
                (one, other) => one.max(other),
            },
        })
    }

    /// `end` is an end offset and the time at which the task learned of it.
    pub(super) fn set_position(&self, partition: &TopicPartition, position: i64, end: Option<(i64, Instant)>) {
        let mut lags = self.lock();
        let offsets = lags.entry(partition.clone()).or_default();
        (offsets.position, offsets.resume_at) = (Some(position), None);
        offsets.raise_end(end);
    }

    pub(super) fn raise_end(&self, partition: &TopicPartition, end: Option<(i64, Instant)>) {
        if let Some(offsets) = self.lock().get_mut(partition) {
            offsets.raise_end(end);
        }
    }

    pub(super) fn forget(&self, partition: &TopicPartition) {
        self.lock().remove(partition);
    }

    pub(super) fn positions(&self) -> Vec<(TopicPartition, i64)> {
        self.lock().iter().filter_map(|(partition, offsets)| Some((partition.clone(), offsets.position?))).collect()
    }

    pub(super) fn refresh(
        &self,
        is_running: bool,
        ends: &[(TopicPartition, Option<i64>)],
        resume_at: &[(TopicPartition, i64)],
        now: Instant,
    ) {
        let mut lags = self.lock();
        for offsets in lags.values_mut() {
            // Keep the end offsets of a running task. It may have opened a partition since the refresh started, and
            // `ends` would not include that partition.
            (offsets.resume_at, offsets.end) = (None, offsets.end.filter(|_| is_running));
        }
        for (partition, offset) in resume_at {
            lags.entry(partition.clone()).or_default().resume_at = Some(*offset);
        }
        lags.retain(|_, offsets| offsets.position.or(offsets.resume_at).is_some());
        for (partition, end) in ends {
            let Some(offsets) = lags.get_mut(partition) else { continue };
            offsets.end = *end;
            if let Some((from, end)) = offsets.unwritten(is_running) {
                offsets.age.forget_beyond(end);
                offsets.age.observe_end(from, end, now);
            }
        }
    }

    /// Returns the first unwritten offset of each partition whose oldest record has to be read to know its age.
    pub(super) fn undated(&self, is_running: bool, now: Instant) -> Vec<(TopicPartition, i64)> {
        let lags = self.lock();
        let undated = lags.iter().filter_map(|(partition, offsets)| {
            let (from, end) = offsets.unwritten(is_running)?;
            offsets.age.needs_reading(from, end, now).then(|| (partition.clone(), from))
        });
        undated.collect()
    }

    pub(super) fn oldest(&self, partition: &TopicPartition) -> Option<OldestRecord> {
        self.lock().get(partition)?.age.oldest()
    }

    pub(super) fn set_oldest(&self, partition: &TopicPartition, oldest: OldestRecord) {
        if let Some(offsets) = self.lock().get_mut(partition) {
            offsets.age.set_oldest(oldest);
        }
    }
}

fn count_offsets((from, end): (i64, i64)) -> u64 {
    u64::try_from(end.saturating_sub(from)).unwrap_or(0)
}
