//! Tracks what the config topic says about incarnations that have ended but may still be running units.
//!
//! This state is part of the fold, so that a starting worker also learns of departures from before its start. Once
//! compaction has removed an incarnation's member record, its end is older than any lease and need not be known.

use std::sync::Arc;

use super::member::Incarnation;

/// The end of an incarnation, whose worker may not have read of it yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Departure {
    pub incarnation: Incarnation,
    /// The offset of the record that ended the incarnation.
    pub offset: i64,
    /// As in [`Member::extension_ms`](super::Member::extension_ms).
    pub extension_ms: u64,
    /// As in [`Member::isolation_ms`](super::Member::isolation_ms).
    pub isolation_ms: u64,
    /// As in [`Member::address`](super::Member::address).
    pub address: Option<Arc<str>>,
}

/// The content of a *horizon record*. It is true whenever it is stored, so it may arrive late or repeatedly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Horizon {
    /// Every worker with an extended lease has read the config topic up to this position, and every incarnation that
    /// ended before it has lost its lease.
    pub position: i64,
}

/// The departures that are not confirmed yet. A departure is *confirmed* once its incarnation is known to run nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Departures {
    unconfirmed: Vec<Departure>,
    horizon: i64,
}

impl Departures {
    /// Records that a tombstone, or the record of another incarnation, has replaced a member's record.
    pub fn add(&mut self, departure: Departure) {
        self.unconfirmed.push(departure);
    }

    /// Records that an incarnation has stopped all its units, or that its process has exited.
    pub fn confirm(&mut self, incarnation: Incarnation) {
        self.unconfirmed.retain(|departure| departure.incarnation != incarnation);
    }

    /// Applies the horizon record at `offset`.
    pub fn apply_horizon(&mut self, horizon: Horizon, offset: i64) {
        // In a copy of the topic, the position refers to the original, whose offsets can be higher.
        let position = horizon.position.min(offset);

        self.horizon = self.horizon.max(position);
        self.unconfirmed.retain(|departure| departure.offset >= position);
    }

    /// Returns the unconfirmed departures, oldest first.
    pub fn unconfirmed(&self) -> &[Departure] {
        &self.unconfirmed
    }

    /// Returns whether every worker with an extended lease has read this incarnation's `joined` record.
    pub(super) fn is_below_horizon(&self, incarnation: Incarnation) -> bool {
        incarnation.0 < self.horizon
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn departure(incarnation: i64, offset: i64) -> Departure {
        Departure { incarnation: Incarnation(incarnation), offset, extension_ms: 0, isolation_ms: 0, address: None }
    }

    #[test]
    fn horizon_confirms_only_earlier_departures() {
        let mut departures = Departures::default();
        departures.add(departure(1, 10));
        departures.add(departure(2, 11));

        departures.apply_horizon(Horizon { position: 11 }, 12);
        departures.apply_horizon(Horizon { position: 5 }, 13);

        assert_eq!(departures.unconfirmed(), [departure(2, 11)]);
        assert!(departures.is_below_horizon(Incarnation(10)), "a late record does not lower the horizon");
        assert!(!departures.is_below_horizon(Incarnation(11)));
    }

    #[test]
    fn copied_horizon_does_not_cover_later_joins() {
        let mut departures = Departures::default();

        departures.apply_horizon(Horizon { position: 5_000 }, 12);

        assert!(!departures.is_below_horizon(Incarnation(13)));
    }
}
