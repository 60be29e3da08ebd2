//! Applies the notices of other workers (see `notices`).
//!
//! Unlike a promise request, a notice cannot be rejected. Instead, a unit does not start here while the writer of an
//! unexpired notice may have missed that its claim was replaced. For a task, that applies to all tasks of its connector,
//! because two task sets must not overlap. This worker cannot tell which claims were replaced in its first read, so no
//! unit starts while such a writer may have missed a part of that read.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::advertised_leases::wait_ms;
use super::departures::Departure;
use super::member::{Incarnation, Member, Millis};
use super::notices::Notice;
use super::promises::{POSITION_PENDING, has_reached, position_in};
use super::rules::Rules;

/// A record that replaced a claim.
struct Replacement {
    /// The task's connector, or the unit's own name if it is not a task.
    scope: Arc<str>,
    holder: Incarnation,
    partition: i32,
    /// A position after the record.
    position: i64,
    read_at: Millis,
}

/// The newest notice of each incarnation, and when it has certainly expired on its writer's clock.
type Notices = BTreeMap<Incarnation, (Notice, Millis)>;

impl Replacement {
    /// Returns when the holder's notice expires, unless the notice shows that the holder has read this record.
    fn wait_end(&self, notices: &Notices) -> Option<Millis> {
        let (notice, expiry) = notices.get(&self.holder)?;

        (position_in(&notice.status, self.partition) < Some(self.position)).then_some(*expiry)
    }
}

#[derive(Default)]
pub(super) struct NoticeWaits {
    notices: Notices,
    replacements: Vec<Replacement>,
    /// When the wait of each scope ends, as of the last update.
    ends: BTreeMap<Arc<str>, Millis>,
    /// The positions in the status partitions after the first read.
    first_read: Option<Vec<i64>>,
    /// When the notices below those positions expire, as of the last update.
    first_read_end: Option<Millis>,
}

impl NoticeWaits {
    /// Applies a notice, unless a newer one has been read. All notices of an incarnation have the same duration.
    pub(super) fn on_notice(&mut self, notice: Notice, now: Millis, rules: Rules) {
        let is_delayed = self.notices.get(&notice.from).is_some_and(|(newest, _)| newest.number > notice.number);

        if is_delayed && rules.notice_order() {
            return;
        }

        if notice.duration_ms == 0 {
            self.notices.remove(&notice.from);
        } else {
            let expiry = now.plus(wait_ms(notice.duration_ms));
            self.notices.insert(notice.from, (notice, expiry));
        }
    }

    /// Forgets the notices of the incarnations that are known to run nothing.
    pub(super) fn retain_writers(&mut self, members: &[Member], unconfirmed: &[Departure], rules: Rules) {
        let is_member = |writer| members.iter().any(|member| member.incarnation == writer);
        let is_unconfirmed = |writer| unconfirmed.iter().any(|departure| departure.incarnation == writer);

        self.notices
            .retain(|writer, _| is_member(*writer) || (is_unconfirmed(*writer) && rules.notice_outlasts_eviction()));
    }

    /// Records that the status record which is being delivered replaces a claim of `holder`.
    pub(super) fn on_claim_replaced(&mut self, scope: Arc<str>, holder: Incarnation, partition: i32, now: Millis) {
        self.replacements.push(Replacement { scope, holder, partition, position: POSITION_PENDING, read_at: now });
    }

    /// Records the positions in the status partitions after the records delivered so far.
    pub(super) fn on_progress(&mut self, status: &[i64]) {
        self.first_read.get_or_insert_with(|| status.to_vec());

        for pending in self.replacements.iter_mut().rev().take_while(|it| it.position == POSITION_PENDING) {
            pending.position = position_in(status, pending.partition).unwrap_or(POSITION_PENDING);
        }
    }

    /// Recomputes the waits, and returns whether they have changed. `caught_up_at` is the config topic's.
    pub(super) fn update(&mut self, caught_up_at: Option<Millis>, now: Millis, rules: Rules) -> bool {
        // Any unread notice then begins a new series, which its writer cannot use without reading the replacement.
        self.replacements.retain(|it| caught_up_at <= it.wait_end(&self.notices).max(Some(it.read_at)));

        let previous = std::mem::take(&mut self.ends);

        for replacement in self.replacements.iter().filter(|_| rules.notice_wait()) {
            if let Some(end) = replacement.wait_end(&self.notices).filter(|end| now < *end) {
                let latest = self.ends.entry(replacement.scope.clone()).or_default();
                *latest = end.max(*latest);
            }
        }

        let previous_first_read_end = self.first_read_end;
        self.first_read_end =
            self.expiry_below_first_read().filter(|end| now < *end && rules.notice_covers_first_read());

        self.ends != previous || self.first_read_end != previous_first_read_end
    }

    fn expiry_below_first_read(&self) -> Option<Millis> {
        let first_read = self.first_read.as_ref()?;
        let lagging = self.notices.values().filter(|(notice, _)| !has_reached(&notice.status, first_read));

        lagging.map(|(_, expiry)| *expiry).max()
    }

    /// Returns until when the tasks of this connector, or the unit with this name, must not start.
    pub(super) fn end_of(&self, scope: &str) -> Option<Millis> {
        self.ends.get(scope).copied().max(self.first_read_end)
    }

    pub(super) fn next_end(&self) -> Option<Millis> {
        self.ends.values().copied().chain(self.first_read_end).min()
    }

    /// Returns when all notices of workers below this config topic position have expired.
    pub(super) fn expiry_below(&self, position: i64) -> Option<Millis> {
        self.notices.values().filter(|(notice, _)| notice.config < position).map(|(_, expiry)| *expiry).max()
    }
}
