//! Works out which dead letters have not been replayed. They are those from the replay group's offsets on, and the
//! earlier ones that a replay has *left out*. Each request carries the latter forward.

use std::ops::Range;

use connect_backend::ConsumerRecord;
use serde::{Deserialize, Serialize};

use super::{QueueOffsets, ReplayProgress};

/// Records of one partition of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpan {
    pub partition: i32,
    pub from: i64,
    /// The end offset, exclusive.
    pub to: i64,
    /// If this is set, only the records with an earlier timestamp belong to the span.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<i64>,
}

impl QueueSpan {
    pub fn contains(&self, partition: i32, record: &ConsumerRecord) -> bool {
        self.partition == partition
            && (self.from..self.to).contains(&record.offset)
            && self.before.is_none_or(|before| record.timestamp < before)
    }

    fn within(self, offsets: Range<i64>) -> Option<QueueSpan> {
        Some(QueueSpan { from: self.from.max(offsets.start), to: self.to.min(offsets.end), ..self })
            .filter(|span| span.from < span.to)
    }
}

/// The dead letters that a connector has not replayed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unreplayed {
    /// For each partition, the offset from which no record has been replayed.
    pub starts: QueueOffsets,
    /// The earlier records that have not been replayed, in order.
    pub left_out: Vec<QueueSpan>,
}

impl Unreplayed {
    /// Adds the next partition, which has the offsets `log`. `position` is the replay group's offset in it, and `latest`
    /// the last progress in this queue.
    pub fn add(&mut self, partition: i32, log: Range<i64>, position: Option<i64>, latest: Option<&ReplayProgress>) {
        // A position beyond the end belongs to a deleted topic of the same name.
        let position = position.filter(|position| *position <= log.end).unwrap_or(0);
        let (start, spans) =
            latest.and_then(|it| after_replay(it, partition, position)).unwrap_or((position, Vec::new()));
        let mut start = start.min(log.end).max(log.start);

        let mut left_out: Vec<QueueSpan> = Vec::new();
        for span in spans.into_iter().filter_map(|span| span.within(log.start..start)) {
            match left_out.last_mut() {
                Some(last) if last.to == span.from && last.before == span.before => last.to = span.to,
                _ => left_out.push(span),
            }
        }

        // A replay that has not reached these records has not left them out.
        if let Some(last) = left_out.pop_if(|last| last.to == start && last.before.is_none()) {
            start = last.from;
        }

        self.starts.insert(partition, start);
        self.left_out.extend(left_out);
    }

    pub fn contains(&self, partition: i32, record: &ConsumerRecord) -> bool {
        self.starts.get(&partition).is_none_or(|start| record.offset >= *start) || self.is_left_out(partition, record)
    }

    pub fn is_left_out(&self, partition: i32, record: &ConsumerRecord) -> bool {
        self.left_out.iter().any(|span| span.contains(partition, record))
    }

    /// Returns the offsets from the first to the last record of a partition that is left out.
    pub fn left_out_offsets(&self, partition: i32) -> Option<Range<i64>> {
        let spans = || self.left_out.iter().filter(|span| span.partition == partition);

        Some(spans().next()?.from..spans().next_back()?.to)
    }

    /// Returns the records before these end offsets, in order within each partition.
    pub fn spans(&self, ends: &QueueOffsets) -> Vec<QueueSpan> {
        let rest = |(&partition, &from): (&i32, &i64)| QueueSpan { partition, from, to: i64::MAX, before: None };
        let all = self.left_out.iter().copied().chain(self.starts.iter().map(rest));

        all.filter_map(|span| span.within(0..*ends.get(&span.partition)?)).collect()
    }
}

/// Returns the offset from which a replay that is at `position` has not looked at the partition, and the earlier records
/// that still wait for one.
fn after_replay(progress: &ReplayProgress, partition: i32, position: i64) -> Option<(i64, Vec<QueueSpan>)> {
    let request = &progress.request;
    let (start, end) = (*request.starts.get(&partition)?, *request.ends.get(&partition)?);

    let mut remaining = Vec::new();
    for &span in request.unreplayed.as_ref()?.iter().filter(|span| span.partition == partition) {
        let too_old = |since: i64| QueueSpan { before: Some(span.before.map_or(since, |it| it.min(since))), ..span };

        remaining.extend(span.within(0..start));
        remaining.extend(request.since.and_then(|since| too_old(since).within(start..position)));
        remaining.extend(span.within(position.max(start)..end));
    }

    // Moving the group's offset back is a way to replay records again.
    let is_rewound = Some(&position) < progress.positions.get(&partition);
    Some((if is_rewound { position } else { position.max(end) }, remaining))
}

#[cfg(test)]
mod tests {
    use connect_api::TimestampType;

    use super::*;
    use crate::replays::RequestedReplay;

    /// A partition whose timestamps are not in order.
    const TIMESTAMPS: [i64; 8] = [10, 11, 50, 12, 51, 52, 13, 53];

    fn record(offset: i64) -> ConsumerRecord {
        ConsumerRecord {
            partition_index: 0,
            offset,
            timestamp: TIMESTAMPS[offset as usize],
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    fn state(log: Range<i64>, position: Option<i64>, latest: Option<&ReplayProgress>) -> Unreplayed {
        let mut unreplayed = Unreplayed::default();
        unreplayed.add(0, log, position, latest);

        unreplayed
    }

    /// Returns the progress of a replay of `offsets` that has reached `position`.
    fn replay(before: &Unreplayed, offsets: Range<i64>, since: Option<i64>, position: i64) -> ReplayProgress {
        let (starts, ends) = ([(0, offsets.start)].into(), [(0, offsets.end)].into());
        let unreplayed = Some(before.spans(&ends));
        let request = RequestedReplay { starts, ends, since, unreplayed, ..RequestedReplay::default() };

        ReplayProgress { request, positions: [(0, position)].into(), ..ReplayProgress::default() }
    }

    fn offsets(unreplayed: &Unreplayed) -> Vec<i64> {
        (0..8).filter(|offset| unreplayed.contains(0, &record(*offset))).collect()
    }

    #[test]
    fn record_waits_until_a_replay_has_selected_and_reached_it() {
        let mut unreplayed = state(0..8, None, None);

        for (selected, since, position, expected, start) in [
            (1..7, Some(50), 3, &[0, 1, 3, 4, 5, 6, 7][..], 3),
            (0..7, Some(51), 7, &[0, 1, 3, 6, 7], 7),
            (0..7, Some(12), 4, &[0, 1, 6, 7], 7),
            // Records that are replayed again do not wait for a third time if that replay is cancelled.
            (0..8, None, 1, &[1, 6, 7], 7),
            (1..7, None, 7, &[7], 7),
            (8..8, None, 8, &[7], 7),
        ] {
            unreplayed = state(0..8, Some(position), Some(&replay(&unreplayed, selected.clone(), since, position)));

            assert_eq!((&offsets(&unreplayed)[..], unreplayed.starts[&0]), (expected, start), "{selected:?}");
        }
        assert_eq!(unreplayed.left_out, []);
    }

    #[test]
    fn retention_and_the_offset_of_the_group_apply_too() {
        let progress = replay(&state(0..8, None, None), 0..6, Some(50), 6);

        assert_eq!(offsets(&state(2..8, Some(6), Some(&progress))), [3, 6, 7]);
        assert_eq!(offsets(&state(0..8, Some(7), Some(&progress))), [0, 1, 3, 7]);
        assert_eq!(offsets(&state(0..8, Some(4), Some(&progress))), [0, 1, 3, 4, 5, 6, 7]);
        assert_eq!(state(0..5, Some(6), Some(&progress)), state(0..5, None, None));
    }

    #[test]
    fn request_without_spans_has_left_nothing_out() {
        let mut progress = replay(&state(0..8, None, None), 0..6, Some(50), 6);
        progress.request.unreplayed = None;

        assert_eq!(offsets(&state(0..8, Some(6), Some(&progress))), [6, 7]);
    }
}
