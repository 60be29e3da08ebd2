//! Grants promises to other members, and remembers them. The other side is in `extension`.
//!
//! A *promise* to a member says: "For this long, I will start no unit that you hold". This worker can keep a promise
//! only if it has not begun a takeover already. It therefore refuses a member that has not read all of these:
//!
//! * Every record that this worker has seen replace one of that member's claims.
//! * The status records that this worker found at startup, because it cannot tell what they replaced.
//! * The last change of the members. A member that misses a join would not ask the new member for a promise.

use std::collections::BTreeMap;

use super::advertised_leases::wait_ms;
use super::member::{Incarnation, Member, Millis};
use super::protocol::PromiseRequest;
use super::rules::Rules;

/// Stands for the position after a record that has been delivered, until the next progress event reports it.
pub(super) const POSITION_PENDING: i64 = i64::MAX;

/// The promises that were granted to one member.
#[derive(Debug, Clone, Copy, Default)]
struct Granted {
    /// When the last of them has certainly expired on that member's clock.
    until: Millis,
    /// The highest config topic position that the member has reported.
    config: i64,
}

#[derive(Default)]
pub(super) struct Promises {
    granted: BTreeMap<Incarnation, Granted>,
    /// The config topic position after the last change of the members.
    required_config: i64,
    /// The positions in the status partitions after this worker's first read.
    first_read: Option<Vec<i64>>,
    /// For each member and status partition, the position after the last record that replaced a claim of that member.
    replacements: BTreeMap<(Incarnation, i32), i64>,
    /// The keys of `replacements` whose position is pending.
    pending: Vec<(Incarnation, i32)>,
}

impl Promises {
    /// Records that an incarnation began or ended before `position`.
    pub(super) fn on_members_changed(&mut self, members: &[Member], position: i64, now: Millis) {
        self.required_config = position;

        self.granted.retain(|_, granted| now < granted.until);

        // The status topic can be ahead of the config topic, and name a holder whose join is still to be read.
        let is_member = |holder| members.iter().any(|member| member.incarnation == holder);
        self.replacements.retain(|(holder, _), _| holder.0 >= position || is_member(*holder));
    }

    /// Records that the status record which is being delivered replaces a claim of `holder`.
    pub(super) fn on_claim_replaced(&mut self, holder: Incarnation, partition: i32) {
        if self.replacements.insert((holder, partition), POSITION_PENDING) != Some(POSITION_PENDING) {
            self.pending.push((holder, partition));
        }
    }

    /// Records the positions in the status partitions after the records delivered so far.
    pub(super) fn on_progress(&mut self, status: &[i64]) {
        self.first_read.get_or_insert_with(|| status.to_vec());

        for key @ (_, partition) in self.pending.drain(..) {
            if let Some(required) = self.replacements.get_mut(&key) {
                *required = position_in(status, partition).unwrap_or(POSITION_PENDING);
            }
        }
    }

    /// Grants the promise unless the requester has not read far enough. Returns whether it was granted.
    pub(super) fn grant(&mut self, request: &PromiseRequest, now: Millis, rules: Rules) -> bool {
        let has_read = |partition, required| position_in(&request.status, partition).is_some_and(|at| at >= required);
        let mut replacements = self.replacements.range((request.from, i32::MIN)..=(request.from, i32::MAX));

        let knows_replacements = replacements.all(|((_, partition), required)| has_read(*partition, *required));
        let knows_first_read = self.first_read.as_ref().is_some_and(|required| has_reached(&request.status, required));
        let knows_members = request.config >= self.required_config;

        let is_granted = (knows_replacements || !rules.promise_needs_replacements())
            && (knows_first_read || !rules.promise_needs_first_read())
            && (knows_members || !rules.promise_needs_members());

        if is_granted {
            let granted = self.granted.entry(request.from).or_default();
            granted.until = granted.until.max(now.plus(wait_ms(request.duration_ms)));
            granted.config = granted.config.max(request.config);
        }

        is_granted
    }

    /// Returns when all promises to this incarnation have expired.
    pub(super) fn expiry(&self, holder: Incarnation) -> Millis {
        self.granted.get(&holder).map_or(Millis(0), |granted| granted.until)
    }

    /// Returns the config topic position that a member must have reached to get a promise.
    pub(super) fn required_config(&self) -> i64 {
        self.required_config
    }

    /// Returns when all promises to workers below that position have expired.
    pub(super) fn outdated_expiry(&self) -> Millis {
        let outdated = self.granted.values().filter(|granted| granted.config < self.required_config);

        outdated.map(|granted| granted.until).max().unwrap_or_default()
    }
}

/// Returns whether a worker at these positions has read every status partition up to the required position.
pub(super) fn has_reached(status: &[i64], required: &[i64]) -> bool {
    status.len() >= required.len() && status.iter().zip(required).all(|(position, required)| position >= required)
}

pub(super) fn position_in(status: &[i64], partition: i32) -> Option<i64> {
    status.get(usize::try_from(partition).ok()?).copied()
}
