//! Tracks the lag of a sink task in each of its partitions.
//!
//! The task reports its positions. End offsets come from fetch responses. A slow, paused or failed task does not fetch,
//! so end offsets are also requested from the brokers before each scrape (a "refresh").

use std::collections::BTreeMap;

use connect_api::TopicPartition;
use parking_lot::{Mutex, MutexGuard};

#[derive(Debug, Default, Clone, Copy)]
struct Offsets {
    /// The offset after the last record that `put` accepted.
    position: Option<i64>,
    /// The offset at which the task would resume. Set only if the task was not running at the last refresh.
    resume_at: Option<i64>,
    end: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Lags(Mutex<BTreeMap<TopicPartition, Offsets>>);

impl Lags {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Offsets>> {
        self.0.lock()
    }

    /// Returns the lag of each partition for which both the task's position and the end offset are known.
    pub(super) fn list(&self, is_running: bool) -> Vec<(TopicPartition, u64)> {
        let lag = |Offsets { position, resume_at, end }| {
            let from = if is_running { position.or(resume_at) } else { resume_at.or(position) };
            Some(u64::try_from(end? - from?).unwrap_or(0))
        };
        self.lock().iter().filter_map(|(partition, offsets)| Some((partition.clone(), lag(*offsets)?))).collect()
    }

    pub(super) fn set_position(&self, partition: &TopicPartition, position: i64, end: Option<i64>) {
        let mut lags = self.lock();
        let offsets = lags.entry(partition.clone()).or_default();
        // Keep the higher end offset, because a prefetched batch may carry an older one than the last refresh found.
        *offsets = Offsets { position: Some(position), resume_at: None, end: offsets.end.max(end) };
    }

    pub(super) fn forget(&self, partition: &TopicPartition) {
        self.lock().remove(partition);
    }

    /// Returns the partitions in which the task has a position.
    pub(super) fn consumed(&self) -> Vec<TopicPartition> {
        let lags = self.lock();
        lags.iter().filter(|(_, offsets)| offsets.position.is_some()).map(|(partition, _)| partition.clone()).collect()
    }

    pub(super) fn refresh(
        &self,
        is_running: bool,
        ends: &[(TopicPartition, Option<i64>)],
        resume_at: &[(TopicPartition, i64)],
    ) {
        let mut lags = self.lock();
        lags.retain(|_, offsets| offsets.position.is_some());
        for offsets in lags.values_mut() {
            // Keep the end offsets of a running task. It may have opened a partition since the refresh started, and
            // `ends` would not include that partition.
            (offsets.resume_at, offsets.end) = (None, offsets.end.filter(|_| is_running));
        }
        for (partition, offset) in resume_at {
            lags.entry(partition.clone()).or_default().resume_at = Some(*offset);
        }
        for (partition, end) in ends {
            if let Some(offsets) = lags.get_mut(partition) {
                offsets.end = *end;
            }
        }
    }
}
