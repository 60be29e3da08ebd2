//! Follows the stamps of one table, to recognize repeated events, lost events and a forked source.

use connect_change_events::{Phase, Position, Stamp};
use serde::{Deserialize, Serialize};

use crate::rule::Rule;

const FORKED: &str = "the source has lost changes that the target has, as after a failover or a restore";
const LOST: &str = "some of its records did not reach the sink";
const SECOND_SNAPSHOT: &str = "the source has started over, so deletes may be missing";
const OVERLAP: &str = "two tasks of the source have run at the same time";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stream {
    /// Zero until the first stamp.
    run: u64,
    next_sequence: u64,
    /// The position of the last change that was accepted.
    #[serde(with = "position_text")]
    last: Option<Position>,
    /// Whether the run has yet to send `last` again.
    is_replaying: bool,
    /// Whether a gap before the next event has been dealt with.
    pub expects_gap: bool,
}

#[derive(Default)]
pub(crate) struct Verdict {
    pub is_new: bool,
    /// Why the table may differ from its source.
    pub backfill_cause: Option<&'static str>,
    /// Whether the sequence shows that no event is missing before this one.
    pub follows_last: bool,
}

impl Stream {
    pub fn run(&self) -> u64 {
        self.run
    }

    pub fn is_replaying(&self) -> bool {
        self.is_replaying
    }

    /// Returns the run and the sequence of the next event.
    pub fn next(&self) -> (u64, u64) {
        (self.run, self.next_sequence)
    }

    /// Returns whether an event precedes the next one.
    pub fn has_passed(&self, stamp: &Stamp) -> bool {
        (stamp.run, stamp.sequence) < self.next()
    }

    /// `is_filtered` says that the sink's worker may drop events on purpose.
    pub fn accept(&mut self, stamp: &Stamp, is_filtered: bool) -> Verdict {
        if stamp.run < self.run && stamp.sequence > 0 {
            return Verdict { is_new: !Rule::SkipEarlierRuns.applies(), ..Verdict::default() };
        }
        if stamp.run == self.run && stamp.sequence < self.next_sequence {
            return Verdict { is_new: !Rule::SkipSeenSequences.applies(), ..Verdict::default() };
        }

        let backfill_cause = if stamp.run == self.run { None } else { self.begin_run(stamp) };

        let follows_last = stamp.sequence == self.next_sequence;
        let may_skip = std::mem::take(&mut self.expects_gap) || is_filtered || stamp.is_filtered;
        let has_gap = !follows_last && !may_skip && Rule::MarkAfterSequenceGap.applies();
        self.next_sequence = stamp.sequence.saturating_add(1);

        let verdict = self.follow_position(stamp);
        Verdict {
            backfill_cause: backfill_cause.or(has_gap.then_some(LOST)).or(verdict.backfill_cause),
            follows_last,
            ..verdict
        }
    }

    fn begin_run(&mut self, stamp: &Stamp) -> Option<&'static str> {
        let resends_last = match (stamp.phase, self.last) {
            (Phase::Resumed(start), Some(last)) => start.is_before(&last),
            _ => false,
        };

        let backfill_cause = if stamp.run < self.run {
            Some(OVERLAP)
        } else if stamp.phase == Phase::Snapshot && self.run > 0 {
            self.last = None;
            Rule::MarkAfterSecondSnapshot.applies().then_some(SECOND_SNAPSHOT)
        } else if self.is_replaying && !resends_last {
            self.fork()
        } else {
            None
        };

        self.run = stamp.run;
        self.next_sequence = 0;
        self.is_replaying = resends_last;
        backfill_cause
    }

    fn follow_position(&mut self, stamp: &Stamp) -> Verdict {
        let mut backfill_cause = None;

        if let Some(last) = self.last.filter(|_| self.is_replaying) {
            match (stamp.phase, stamp.position) {
                (Phase::Resumed(_), None) => {}
                (Phase::Resumed(_), Some(position)) if position == last || position.is_before(&last) => {
                    self.is_replaying = position != last;
                    return Verdict { is_new: !Rule::SkipResentChanges.applies(), ..Verdict::default() };
                }
                _ => backfill_cause = self.fork(),
            }
        }

        self.last = stamp.position.or(self.last);
        Verdict { is_new: true, backfill_cause, ..Verdict::default() }
    }

    fn fork(&mut self) -> Option<&'static str> {
        self.last = None;
        self.is_replaying = false;

        Rule::MarkAfterFork.applies().then_some(FORKED)
    }
}

mod position_text {
    use connect_change_events::Position;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(position: &Option<Position>, serializer: S) -> Result<S::Ok, S::Error> {
        position.map(|position| position.to_string()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Position>, D::Error> {
        Option::<String>::deserialize(deserializer)?.map(|text| text.parse().map_err(Error::custom)).transpose()
    }
}
