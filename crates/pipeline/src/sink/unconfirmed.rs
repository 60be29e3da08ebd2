//! Tracks the records that a sink task has accepted in `put`, but did not confirm when `pre_commit` asked for them.
//!
//! Records that no flush has asked for yet do not count, because most sinks have written them already.

use std::collections::BTreeMap;
use std::time::SystemTime;

use connect_api::{Backlog, TopicPartition};
use connect_metrics::IncompleteFlush;

use super::progress::SinkProgress;

/// After this many consecutive flushes that confirm nothing, a task has no evidence that it works.
const FLUSHES_UNTIL_QUIET: u32 = 3;

/// Compares each flush of a task with the previous one.
#[derive(Default)]
pub(super) struct UnconfirmedRecords {
    /// The first unconfirmed offset of each partition that has one, and when a flush first left it unconfirmed.
    oldest: BTreeMap<TopicPartition, (i64, SystemTime)>,
    /// The number of consecutive flushes that confirmed nothing, and the time of the first.
    without_progress: Option<(u32, SystemTime)>,
    failing_since: Option<SystemTime>,
}

impl UnconfirmedRecords {
    /// Returns whether the latest flush succeeded and confirmed everything.
    pub(super) fn is_settled(&self) -> bool {
        self.oldest.is_empty() && self.failing_since.is_none()
    }

    /// Returns whether the records were rewound and have not been put again. A flush then shows nothing about them.
    pub(super) fn is_awaiting_redelivery(&self, progress: &SinkProgress) -> bool {
        let is_rewound =
            self.oldest.iter().any(|(partition, (offset, _))| progress.current().get(partition) == Some(offset));

        is_rewound && !progress.has_offsets_to_commit()
    }

    /// Records a flush, before any rewind. `count_before` is the result of [`count_unconfirmed`] before that flush.
    pub(super) fn on_flush(
        &mut self,
        progress: &SinkProgress,
        count_before: u64,
        error: Option<String>,
        now: SystemTime,
    ) -> Option<IncompleteFlush> {
        let previous = std::mem::take(&mut self.oldest);
        for (partition, offsets) in progress.unconfirmed() {
            let unchanged = previous.get(partition).filter(|(offset, _)| *offset == offsets.start);
            self.oldest.insert(partition.clone(), unchanged.copied().unwrap_or((offsets.start, now)));
        }

        let count = count_unconfirmed(progress);
        let has_progress = count == 0 || count < count_before;
        let (flushes, since) = self.without_progress.unwrap_or((0, now));
        self.without_progress = (!has_progress).then_some((flushes.saturating_add(1), since));

        self.failing_since = error.is_some().then(|| self.failing_since.unwrap_or(now));

        let oldest = self.oldest.values().map(|(_, since)| *since).min();
        let quiet = self.without_progress.filter(|(flushes, _)| *flushes >= FLUSHES_UNTIL_QUIET);

        (!self.is_settled()).then(|| IncompleteFlush {
            backlog: oldest.map(|oldest| Backlog::default().with_records(count).with_oldest(oldest)),
            unconfirmed_since: quiet.map(|(_, since)| since),
            failure: error.zip(self.failing_since),
        })
    }
}

/// Counts offsets, as the lag does, so the result includes records that were filtered out or compacted away.
pub(super) fn count_unconfirmed(progress: &SinkProgress) -> u64 {
    progress.unconfirmed().map(|(_, offsets)| offsets.end.abs_diff(offsets.start)).fold(0, u64::saturating_add)
}
