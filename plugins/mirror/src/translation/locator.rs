//! Holds everything that is known about one partition, and decides what must be read to translate an offset.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::align::Window;
use super::history::{Anchor, SyncHistory};
use super::logs::{Log, Logs};
use super::outcome::{CopyProgress, Point, Reason, Translation};
use super::scan::{ENTRIES_MAX, ReadFailure};
use super::search::{Finding, Search};
use crate::formats::{CheckpointDetails, OffsetSync, TopicIds};

/// The limit on each of the things that a locator keeps between calls: anchors, answers and waiting offsets.
const CACHED_MAX: usize = 256;
/// How many more offsets the source's tail may have than the remote one. Beyond that, the copy is probably behind, and
/// comparing the tails would only add to the load.
const TAIL_SURPLUS_MAX: i64 = ENTRIES_MAX as i64 / 2;

/// Whether the offset syncs are known to describe these two logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Trust {
    #[default]
    Unchecked,
    /// They have pointed beyond the end of a log, or a topic has been replaced.
    Doubted,
    Confirmed,
}

/// What an answer in the tail depends on.
type TailState = (Logs, Option<Anchor>, Option<OffsetSync>);

/// The results of searches, which hold for one generation of the history.
#[derive(Debug, Default)]
struct Findings {
    trust: Trust,
    /// The oldest first.
    anchors: VecDeque<Anchor>,
    answers: BTreeMap<i64, Translation>,
    tail_answers: BTreeMap<i64, Translation>,
    /// The last source offset whose copy was found in the tail.
    last_copied: Option<i64>,
    /// Whether a surplus in the source's tail is due to uncopied records, and not to aborted or compacted ones.
    is_behind: Option<bool>,
    /// The state from which the last search of the tail started.
    tail_state: TailState,
    /// The windows that could not be narrowed; see [`window_key`].
    barren: VecDeque<(i64, Option<i64>)>,
    search: Option<Search>,
}

impl Findings {
    fn forget_tail(&mut self) {
        self.tail_answers.clear();
        self.last_copied = None;
        self.is_behind = None;
    }
}

#[derive(Debug, Default)]
pub struct Locator {
    pub history: SyncHistory,
    /// Why the partition cannot be read. Nothing is searched while this is set.
    pub failure: Option<ReadFailure>,
    logs: Logs,
    /// Whether the remote partition has grown between the last two updates.
    is_copying: bool,
    generation: u64,
    findings: Findings,
    /// The offsets that wait for a search.
    waiting: Vec<i64>,
    /// The foreign records, with the ID of their topic.
    foreign: Option<(TopicIds, Range<i64>)>,
    /// Whether the last offset sync that was verified was wrong.
    is_refuted: bool,
}

impl Locator {
    /// Takes note of the current logs, which must have been fetched after the last offset sync was added.
    pub fn update(&mut self, logs: Logs) {
        let is_replaced = logs.ids().contradict(self.logs.ids());
        self.is_copying = self.logs != Logs::default() && logs.remote.end > self.logs.remote.end;
        self.logs = logs;

        self.history.set_source_end(logs.source.end);
        self.follow_history();
        if is_replaced {
            self.findings = Findings::default();
        }
        if is_replaced || self.points_beyond_logs() {
            self.findings.trust = Trust::Doubted;
        }

        let Log { start, end, .. } = logs.remote;
        self.history.suspects.queue.retain(|suspect| suspect.remote.end > start);
        self.foreign
            .take_if(|(ids, foreign)| ids.contradict(logs.ids()) || foreign.end <= start || foreign.start >= end);

        if let Some(search) = &mut self.findings.search {
            search.source.skip_to(logs.source.start);
            search.target.skip_to(start);
        }
        if self.findings.tail_state != self.tail_state() {
            self.findings.forget_tail();
        }
        if self.findings.answers.len() > CACHED_MAX {
            self.findings.answers.clear();
        }
        self.waiting.drain(..self.waiting.len().saturating_sub(CACHED_MAX));
    }

    fn follow_history(&mut self) {
        if self.generation != self.history.generation {
            self.generation = self.history.generation;
            self.findings = Findings::default();
        }
    }

    /// Learns of foreign records. Checkpoints preserve them, because the offset syncs that reveal them get compacted.
    pub fn remember(&mut self, details: &CheckpointDetails) {
        if let Some(foreign) = &details.foreign {
            self.foreign = Some((TopicIds { source: 0, ..details.ids }, foreign.clone()));
        }
    }

    /// Returns what a checkpoint should preserve.
    pub fn details(&self) -> CheckpointDetails {
        CheckpointDetails { ids: self.logs.ids(), foreign: self.foreign.as_ref().map(|(_, foreign)| foreign.clone()) }
    }

    /// Asks for the searches that the translation of an offset needs.
    pub fn request(&mut self, offset: i64) {
        let offset = self.within_source(offset);

        if !self.waiting.contains(&offset) {
            self.waiting.push(offset);
        }
    }

    pub fn search(&mut self) -> Option<&mut Search> {
        self.findings.search.as_mut()
    }

    /// Returns the search that should start next, or `None` if nothing needs to be read.
    pub fn plan(&mut self) -> Option<Search> {
        if self.failure.is_some() {
            self.waiting.clear();
            return None;
        }
        if let Some(newest) = self.anchor_to_verify() {
            return Some(Search::verify(newest, self.logs));
        }

        if self.uses_syncs() {
            self.extend_foreign();
            if let Some(suspect) = self.history.suspects.queue.front() {
                return Some(Search::inspect(suspect.clone(), self.logs));
            }
        }

        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|offset| *offset <= self.logs.source.end && self.resolve(*offset).is_none());
        self.waiting = waiting;

        let offset = *self.waiting.last()?;
        let window = self.window(offset);
        if window.is_tail && self.findings.tail_state != self.tail_state() {
            self.findings.forget_tail();
            self.findings.tail_state = self.tail_state();
        }

        if self.has_surplus(window) && self.findings.is_behind.is_none() {
            let source = self.copied_until(window)..window.upper.upstream;
            return Some(Search::count(source, window.remote_offsets().unsigned_abs(), self.logs));
        }

        Some(Search::locate(offset, window, self.history.is_transformed(), self.logs))
    }

    pub fn begin(&mut self, search: Search) {
        self.findings.search = Some(search);
    }

    /// Evaluates the search if it is done. It may continue with another one.
    pub fn finish_search(&mut self) {
        let Some(search) = self.findings.search.take_if(|search| search.is_done()) else { return };

        match search.finish(&self.waiting, self.logs) {
            Finding::Verified(is_right) => self.conclude_verification(is_right),
            Finding::Inspected(suspect, foreign) => {
                self.history.suspects.queue.retain(|other| other.remote != suspect.remote);
                self.remember(&CheckpointDetails { ids: self.logs.ids(), foreign });
            }
            Finding::Counted { is_behind } => self.findings.is_behind = Some(is_behind),
            Finding::Located { translations, anchors } => {
                self.findings.answers.extend(translations);
                self.add_anchors(anchors);
            }
            Finding::LocatedInTail { translations, last_copied } => {
                self.findings.tail_answers.extend(translations);
                self.findings.last_copied = last_copied;
            }
            Finding::Narrowed { attempt, anchors } => {
                let key = window_key(self.window(attempt.offset));
                self.add_anchors(anchors);

                if window_key(self.window(attempt.offset)) == key {
                    self.findings.search = attempt.widen(self.logs);
                    self.mark_barren_unless_searching(window_key(attempt.window));
                }
            }
            Finding::Continued(search) => self.begin(*search),
            Finding::Failed(failure) => self.failure = Some(failure),
        }
    }

    fn conclude_verification(&mut self, is_right: Option<bool>) {
        self.is_refuted = !is_right.unwrap_or(self.findings.trust != Trust::Doubted);

        if self.is_refuted {
            self.history.clear();
            self.follow_history();
        } else {
            self.findings.trust = Trust::Confirmed;
        }
    }

    fn add_anchors(&mut self, anchors: Vec<Anchor>) {
        let known = &mut self.findings.anchors;

        known.extend(anchors);
        known.drain(..known.len().saturating_sub(CACHED_MAX));
    }

    fn mark_barren_unless_searching(&mut self, key: (i64, Option<i64>)) {
        let Findings { barren, search: None, .. } = &mut self.findings else { return };

        barren.push_back(key);
        barren.drain(..barren.len().saturating_sub(CACHED_MAX));
    }

    /// Once another producer is known, later gaps are attributed to it without being read.
    fn extend_foreign(&mut self) {
        let Some((_, foreign)) = &mut self.foreign else { return };

        for suspect in self.history.suspects.queue.drain(..).filter(|suspect| suspect.is_unexpected()) {
            foreign.end = foreign.end.max(suspect.remote.end);
        }
    }

    fn points_beyond_logs(&self) -> bool {
        let Logs { source, remote } = self.logs;

        self.history.anchors().last().is_some_and(|last| last.upstream >= source.end || last.downstream >= remote.end)
    }

    fn names_other_topics(&self) -> bool {
        self.history.ids().contradict(self.logs.ids())
    }

    fn is_denied(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.is_denied)
    }

    /// Returns the newest offset sync, if its records must be compared before any offset sync is used. A task that has
    /// gone back may have done so because the source was truncated, which keeps the topic's ID.
    fn anchor_to_verify(&self) -> Option<Anchor> {
        let is_trusted = match self.findings.trust {
            Trust::Unchecked => self.history.ids().are_known() && !self.history.is_recopying(),
            Trust::Doubted => false,
            Trust::Confirmed => true,
        };
        let is_settled = is_trusted || self.is_denied() || self.names_other_topics() || self.points_beyond_logs();

        self.history.anchors().last().copied().filter(|_| !is_settled)
    }

    fn uses_syncs(&self) -> bool {
        !self.names_other_topics() && !self.points_beyond_logs() && self.anchor_to_verify().is_none()
    }

    /// Returns whether the offset syncs claim to describe these logs, but do not.
    pub fn has_wrong_syncs(&self) -> bool {
        let has_better_syncs = self.uses_syncs() && !self.history.anchors().is_empty();

        !self.names_other_topics() && (self.is_refuted && !has_better_syncs || self.points_beyond_logs())
    }

    /// Returns whether the last synced record is still in the source partition, but went to another remote topic.
    pub fn is_copied_elsewhere(&self) -> bool {
        let Logs { source, remote } = self.logs;
        let is_same_source = !TopicIds { remote: 0, ..self.history.ids() }.contradict(self.logs.ids());
        let last = self.history.anchors().last().filter(|last| (source.start..source.end).contains(&last.upstream));

        is_same_source && last.is_some_and(|last| self.names_other_topics() || last.downstream >= remote.end)
    }

    fn tail_state(&self) -> TailState {
        (self.logs, self.history.anchors().last().copied(), self.history.position)
    }

    fn within_source(&self, offset: i64) -> i64 {
        offset.min(self.logs.source.end).max(0)
    }

    /// Returns the last anchor before a source offset, and the first one from there on.
    fn neighbours(&self, offset: i64) -> (Option<Anchor>, Option<Anchor>) {
        let syncs = if self.uses_syncs() { self.history.anchors() } else { &[] };
        let index = syncs.partition_point(|sync| sync.upstream < offset);
        let mut lower = syncs[..index].last().copied();
        let mut upper = syncs.get(index).copied();

        let precedes = |one: &Anchor, next: &Anchor| one.upstream < next.upstream && one.downstream < next.downstream;
        let is_in_run = upper.is_some_and(|upper| upper.back_to(offset).is_some());
        for anchor in self.findings.anchors.iter().filter(|_| !is_in_run) {
            if lower.is_none_or(|it| precedes(&it, anchor)) && upper.is_none_or(|it| precedes(anchor, &it)) {
                let closer = if anchor.upstream < offset { &mut lower } else { &mut upper };
                *closer = Some(*anchor);
            }
        }

        (lower, upper)
    }

    fn window(&self, offset: i64) -> Window {
        let Logs { source, remote } = self.logs;
        let (lower, upper) = self.neighbours(offset);
        let point = |upstream, downstream: i64| Point { upstream, downstream: downstream.max(remote.start) };

        // The start of a run is the nearest anchor in it, unless the offset lies in the run too.
        let upper = upper.map(|it| it.back_to(offset.max(it.upstream - it.run)).unwrap_or(it));

        Window {
            lower: lower.map_or(point(0, remote.start), |it| point(it.upstream + 1, it.downstream + 1)),
            upper: upper.map_or(point(source.end, remote.end), |it| point(it.upstream, it.downstream)),
            is_anchored: lower.is_some(),
            is_tail: upper.is_none(),
            handled_until: self.position().map_or(0, |position| position.upstream),
        }
    }

    fn position(&self) -> Option<OffsetSync> {
        self.history.position.filter(|position| self.uses_syncs() && position.upstream <= self.logs.source.end)
    }

    /// Translates an offset, unless that needs a search.
    fn resolve(&self, offset: i64) -> Option<Translation> {
        let window = self.window(offset);
        let Window { lower, upper, is_anchored, is_tail, .. } = window;

        if !is_tail && (offset == upper.upstream || upper.downstream <= lower.downstream) {
            return Some(Translation::Exact { offset: upper.downstream });
        }

        let is_handled = |it: OffsetSync| is_tail && offset <= it.upstream && it.downstream == lower.downstream;
        if is_anchored && (offset == lower.upstream || self.position().is_some_and(is_handled)) {
            return Some(Translation::Exact { offset: lower.downstream });
        }

        let answers = if is_tail { &self.findings.tail_answers } else { &self.findings.answers };
        if let Some(answer) = answers.get(&offset) {
            return Some(answer.clone());
        }
        if offset < self.logs.source.start {
            return Some(estimate(window, offset, Reason::Expired));
        }
        if self.findings.barren.contains(&window_key(window)) {
            return Some(estimate(window, offset, Reason::Ambiguous));
        }

        self.resolve_behind(window, offset).filter(|_| is_tail)
    }

    /// Translates an offset in the tail without a search, if the source task is far from the end.
    fn resolve_behind(&self, window: Window, offset: i64) -> Option<Translation> {
        let lower = window.lower;
        let copied_until = self.copied_until(window);
        let copies = window.remote_offsets();

        if self.uses_syncs() && self.history.is_recopying() {
            return Some(Translation::NotCopied { offset: lower.downstream });
        }

        let is_behind = self.is_copying || self.findings.is_behind == Some(true);
        if !is_behind || !self.has_surplus(window) {
            return None;
        }

        Some(match offset - copied_until > copies {
            true => Translation::NotCopied { offset: lower.downstream },
            false if copies == 0 => Translation::Exact { offset: lower.downstream },
            false => estimate(window, offset, Reason::Pending),
        })
    }

    /// Returns whether a window is a tail that has far more offsets in the source than copies could account for.
    fn has_surplus(&self, window: Window) -> bool {
        let copies = window.remote_offsets();
        let surplus = (window.upper.upstream - self.copied_until(window)).saturating_sub(copies);

        window.is_tail && surplus > TAIL_SURPLUS_MAX && (copies == 0 || window.is_anchored)
    }

    /// Returns the source offset before which nothing in the tail is left to copy.
    fn copied_until(&self, tail: Window) -> i64 {
        tail.lower.upstream.max(tail.handled_until).max(self.logs.source.start)
    }

    /// Returns why a search that is needed has no result.
    fn delay(&self) -> Reason {
        self.failure.as_ref().map_or(Reason::Pending, |failure| Reason::Unreadable(failure.message.clone()))
    }

    /// Returns the first remote offset that may hold a foreign record.
    fn barrier(&self) -> Option<(i64, Reason)> {
        let mut suspects = self.history.suspects.queue.iter().filter(|_| self.uses_syncs());
        let (offset, reason) = match &self.foreign {
            Some((_, foreign)) => (foreign.start, Reason::ForeignRecords),
            None if self.is_denied() => (suspects.find(|it| it.is_unexpected())?.remote.start, Reason::ForeignRecords),
            None => (suspects.next()?.remote.start, self.delay()),
        };

        Some((offset.max(self.logs.remote.start), reason))
    }

    /// Returns the best translation that is known now.
    pub fn translate(&self, offset: i64) -> Translation {
        let offset = self.within_source(offset);
        let mut translation =
            self.resolve(offset).unwrap_or_else(|| estimate(self.window(offset), offset, self.delay()));

        // Retention may have passed an answer. A consumer would then apply `auto.offset.reset`, and skip to the end.
        if let Translation::Exact { offset } | Translation::Earlier { offset, .. } | Translation::NotCopied { offset } =
            &mut translation
        {
            *offset = self.logs.remote.start.max(*offset);
        }

        let Some((barrier, reason)) = self.barrier() else { return translation };
        let (offset, repeats) = match translation {
            Translation::Exact { offset } if offset > barrier => (offset, 0),
            Translation::Earlier { offset, repeats, .. } if offset > barrier => (offset, repeats),
            Translation::NotCopied { offset } if offset > barrier => (offset, self.progress().uncopied),
            _ => return translation,
        };

        Translation::Earlier { offset: barrier, repeats: repeats.saturating_add(offset.abs_diff(barrier)), reason }
    }

    /// Returns whether a checkpoint for these topics is still safe for a group that is now at `offset`. It may be
    /// better than an inexact translation, because its anchors may since have been thinned out or compacted away.
    pub fn admits(&self, previous: Point, ids: TopicIds, offset: i64) -> bool {
        let window = self.window(self.within_source(offset));

        // Without IDs, only a later anchor shows that the checkpoint does not stem from an earlier remote topic.
        let limit = if window.is_tail && !ids.are_known() { window.lower } else { window.upper };
        let limit = self.barrier().map_or(limit.downstream, |(barrier, _)| barrier.min(limit.downstream));

        previous.upstream <= offset && previous.downstream <= limit && !ids.contradict(self.logs.ids())
    }

    /// Returns how far the partition is copied. The end of the source partition must have been requested.
    pub fn progress(&self) -> CopyProgress {
        let Logs { source, remote } = self.logs;
        let found_until = self.findings.last_copied.map_or(0, |offset| offset + 1);
        let copied_until = self.copied_until(self.window(source.end)).max(found_until);
        let uncopied = match self.resolve(source.end) {
            Some(Translation::Exact { .. }) => 0,
            _ => (source.end - copied_until).max(0),
        };

        CopyProgress {
            source: source.start..source.end,
            remote: remote.start..remote.end,
            uncopied: uncopied.unsigned_abs(),
            foreign: self.barrier().filter(|(_, reason)| *reason == Reason::ForeignRecords).map(|(offset, _)| offset),
            lost_before: self.history.losses.current().filter(|loss| loss.affects(self.logs)).map(|loss| loss.end),
            has_skips: self
                .history
                .last_skip
                .is_some_and(|(offset, ids)| offset >= source.start && !ids.contradict(self.logs.ids())),
            restarts: if self.uses_syncs() { self.history.restarts.clone() } else { Vec::new() },
            is_suspended: self.history.is_suspended,
        }
    }
}

/// Identifies a window by its source offsets. The tail stays the same window while it grows.
fn window_key(window: Window) -> (i64, Option<i64>) {
    (window.lower.upstream, (!window.is_tail).then_some(window.upper.upstream))
}

/// Translates an offset to the start of its window.
fn estimate(Window { lower, upper, is_tail, .. }: Window, offset: i64, reason: Reason) -> Translation {
    let consumed = offset - lower.upstream;
    let has_all_copies = !is_tail || reason == Reason::Expired;
    let repeats = if has_all_copies { consumed.min(upper.downstream - lower.downstream) } else { consumed };

    Translation::with_repeats(lower.downstream, repeats, reason)
}
