//! Decides from successive observations when a copy has caught up.
//!
//! A busy database is never copied completely, so each stage waits for a fixed point: the snapshot's end, then the
//! changes up to that time, and then the records that the topics have by then.

use std::collections::BTreeMap;

/// How long a change may take to show in the source's lag, or to get from the source to its topic.
const SETTLE_MS: i64 = 1000;

/// How long the topics must stay unchanged before the source is taken to be idle.
const IDLE_MS: i64 = 3000;

/// How long a record that the sink has not fetched may be missing from its lag. Workers reuse the end offsets for
/// 10 seconds, and the next request and the health cache add to that.
const SINK_LAG_DELAY_MS: i64 = 15_000;

/// An offset for each topic and partition.
pub(super) type Positions = BTreeMap<(String, i64), u64>;

/// The state of both connectors at one time.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub time_ms: i64,
    pub is_running: bool,
    /// Whether the source lists a table whose existing rows it has yet to read.
    pub is_copying: bool,
    /// The number of records that the snapshot has for each topic, if the source has counted the rows of every table.
    pub snapshot_records: Option<BTreeMap<String, u64>>,
    /// Whether the source has committed an offset after its snapshot. That can take a minute.
    pub is_snapshot_committed: bool,
    /// The time up to which the source has read the changes, if known.
    pub read_until_ms: Option<i64>,
    /// Whether the source reports its lag. One from a JAR shows its position only when the database changes.
    pub reports_lag: bool,
    pub topic_ends: Positions,
    pub sink_offsets: Positions,
    /// Whether the sink has found all topics and has no lag. This shows long before it commits.
    pub is_sink_idle: bool,
}

impl Observation {
    /// Compares each topic on its own, so that later events of one table are not counted as the rows of another.
    fn has_whole_snapshot(&self) -> bool {
        let Some(expected) = &self.snapshot_records else { return false };

        expected.iter().all(|(topic, records)| {
            let ends = self.topic_ends.range((topic.clone(), 0_i64)..=(topic.clone(), i64::MAX));
            ends.map(|(_, end)| *end).sum::<u64>() >= *records
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Snapshot,
    Reading {
        until_ms: i64,
    },
    Sending {
        since_ms: i64,
    },
    Writing {
        ends: Positions,
    },
    Done,
}

#[derive(Default)]
pub(super) struct CatchUp {
    stage: Stage,
    topic_ends: Positions,
    unchanged_since_ms: Option<i64>,
}

impl CatchUp {
    pub(super) fn advance(&mut self, seen: &Observation) -> &Stage {
        if !seen.is_running || seen.is_copying {
            *self = CatchUp::default();
            return &self.stage;
        }

        if self.topic_ends != seen.topic_ends {
            self.topic_ends = seen.topic_ends.clone();
            self.unchanged_since_ms = None;
        }
        let unchanged_ms = seen.time_ms - *self.unchanged_since_ms.get_or_insert(seen.time_ms);

        if let Some(next) = self.next_stage(seen, unchanged_ms) {
            self.stage = next;
        }
        &self.stage
    }

    fn next_stage(&self, seen: &Observation, unchanged_ms: i64) -> Option<Stage> {
        let is_idle = unchanged_ms >= IDLE_MS;

        match &self.stage {
            Stage::Snapshot => {
                let has_all_rows = is_idle && seen.has_whole_snapshot();

                (seen.is_snapshot_committed || has_all_rows).then_some(Stage::Reading { until_ms: seen.time_ms })
            }
            Stage::Reading { until_ms } => {
                let has_read = seen.read_until_ms >= Some(*until_ms) || (is_idle && !seen.reports_lag);

                has_read.then_some(Stage::Sending { since_ms: seen.time_ms })
            }
            Stage::Sending { since_ms } => {
                (seen.time_ms - since_ms >= SETTLE_MS).then(|| Stage::Writing { ends: seen.topic_ends.clone() })
            }
            Stage::Writing { ends } => {
                let is_committed = ends.iter().all(|(id, end)| seen.sink_offsets.get(id).unwrap_or(&0) >= end);
                let is_lag_current = unchanged_ms >= SINK_LAG_DELAY_MS;

                (is_committed || (is_lag_current && seen.is_sink_idle)).then_some(Stage::Done)
            }
            Stage::Done => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn positions(offset: u64) -> Positions {
        Positions::from([(("shop.public.orders".to_owned(), 0), offset)])
    }

    /// Observes an idle, complete copy without commits for a minute, with a change to each observation.
    fn catches_up(change: fn(&mut Observation)) -> bool {
        let mut catch_up = CatchUp::default();

        (1..60).any(|second| {
            let mut seen = Observation {
                time_ms: second * 1000,
                is_running: true,
                reports_lag: true,
                snapshot_records: Some(BTreeMap::from([("shop.public.orders".to_owned(), 10)])),
                read_until_ms: Some(second * 1000),
                topic_ends: positions(10),
                is_sink_idle: true,
                ..Observation::default()
            };

            change(&mut seen);
            *catch_up.advance(&seen) == Stage::Done
        })
    }

    #[test]
    fn unfinished_work_at_any_stage_keeps_the_command_waiting() {
        assert!(catches_up(|_| {}));

        assert!(!catches_up(|seen| seen.is_running = false));
        assert!(!catches_up(|seen| seen.is_copying = true));
        assert!(!catches_up(|seen| seen.snapshot_records = None));
        assert!(!catches_up(|seen| seen.topic_ends = Positions::from([(("shop.public.other".to_owned(), 0), 99)])));
        assert!(!catches_up(|seen| seen.topic_ends = positions(9)));
        assert!(!catches_up(|seen| seen.read_until_ms = Some(0)));
        assert!(!catches_up(|seen| seen.is_sink_idle = false));
    }

    #[test]
    fn a_slow_fetch_that_only_the_next_lag_refresh_reveals_keeps_the_command_waiting() {
        assert!(!catches_up(|seen| seen.is_sink_idle = seen.time_ms <= 12_000));
    }

    #[test]
    fn a_busy_database_catches_up_although_it_always_lags() {
        assert!(catches_up(|seen| {
            seen.is_snapshot_committed = true;
            seen.read_until_ms = Some(seen.time_ms - 2000);
            seen.topic_ends = positions(seen.time_ms as u64);
            seen.sink_offsets = positions(seen.time_ms as u64 - 1000);
            seen.is_sink_idle = false;
        }));
    }
}
