//! Decides whether the slot is a failover slot, which standbys synchronize.
//!
//! The server sends a change from such a slot only after every standby in `synchronized_standby_slots` has received it.
//! An absent standby therefore stalls the stream, and an automatic failover slot becomes a plain one until it returns.

use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{Condition, HealthReporter, Result};
use tokio_postgres::types::Type;

use super::definition::SLOT_FAILOVER;
use super::liveness::with_response_timeout;
use super::session::{SqlSession, get};
use crate::stream::{FAILOVER_MIN_VERSION, ReplicationSession, identifier};

const CONDITION: &str = "failover slot";

/// Selects the [`FailoverState`] of the slot `$1`. A standby returns no row.
const STATE: &str = "\
    WITH absent AS (SELECT n.name, \
    s.invalidation_reason IS NULL AND s.inactive_since > now() - interval '30 s' AS is_new \
    FROM pg_catalog.regexp_split_to_table(\
    lower(current_setting('synchronized_standby_slots')), '[[:space:],\"]+') n(name) \
    LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name = n.name AND s.slot_type = 'physical' \
    WHERE n.name <> '' AND (s.active AND s.invalidation_reason IS NULL) IS NOT TRUE) \
    SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_slots s WHERE s.slot_name = $1 AND s.failover), \
    ARRAY(SELECT name FROM absent), EXISTS (SELECT FROM absent WHERE is_new IS NOT TRUE) \
    WHERE NOT pg_catalog.pg_is_in_recovery()";

#[derive(Debug, Clone, Copy)]
pub(super) struct FailoverSettings {
    /// `slot.failover`, if it is set.
    pub explicit: Option<bool>,
    /// `slot.failover.automatic`
    pub is_automatic: bool,
}

struct FailoverState {
    is_failover: bool,
    /// The entries of `synchronized_standby_slots` that no standby is reading.
    absent_standbys: Vec<String>,
    /// Whether one of them is missing, invalidated, or unused for longer than a restart takes.
    is_absence_lasting: bool,
}

impl FailoverSettings {
    /// Otherwise, the slot stays as an administrator has made it, even if the default `slot.failover` is spelled out.
    fn manages_slot(self) -> bool {
        self.is_automatic || self.explicit == Some(true)
    }

    fn wants_failover(self, state: &FailoverState) -> bool {
        match self.explicit {
            _ if !self.manages_slot() => state.is_failover,
            Some(explicit) => explicit,
            None if state.is_failover => !state.is_absence_lasting,
            None => state.absent_standbys.is_empty(),
        }
    }
}

/// Applies the settings to the slot of one task.
pub(super) struct SlotFailover {
    slot: String,
    settings: FailoverSettings,
    health: HealthReporter,
    /// Whether the server has rejected the last change, so that reconnecting for it is useless.
    was_rejected: AtomicBool,
}

impl SlotFailover {
    pub fn new(slot: &str, settings: FailoverSettings, health: HealthReporter) -> SlotFailover {
        SlotFailover { slot: slot.to_owned(), settings, health, was_rejected: AtomicBool::new(false) }
    }

    /// Returns whether a new slot is to be a failover slot.
    pub async fn is_wanted(&self, session: &SqlSession) -> Result<bool> {
        if !self.settings.manages_slot() {
            return Ok(false);
        }

        Ok(self.load(session).await?.is_some_and(|state| self.settings.wants_failover(&state)))
    }

    /// Makes the slot match the settings. No stream may be using it.
    pub async fn alter_slot(&self, session: &SqlSession, replication: &mut ReplicationSession) -> Result<()> {
        let slot = &self.slot;
        let state = self.load(session).await?;
        if state.is_none() && self.settings.explicit == Some(true) {
            tracing::warn!(slot, "{SLOT_FAILOVER} has no effect: it requires a primary running PostgreSQL 17 or later");
        }

        let Some(state) = state.filter(|state| self.differs(state)) else { return Ok(()) };
        let command = format!("ALTER_REPLICATION_SLOT {} (FAILOVER {})", identifier(slot), !state.is_failover);
        tracing::info!(command, absent_standbys = ?state.absent_standbys, "altering the replication slot");

        let altered = with_response_timeout(replication.command(&command)).await;
        self.was_rejected.store(altered.is_err(), Ordering::Relaxed);

        match altered {
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => tracing::warn!(command, %error, "cannot alter the replication slot; using it as it is"),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Reports absent standbys. Returns whether the stream has to reconnect, so that the slot can be altered.
    pub async fn check(&self, session: &SqlSession) -> Result<bool> {
        let state = self.load(session).await?;

        match state.as_ref().and_then(|state| self.condition(state)) {
            Some(condition) => self.health.set(CONDITION, condition.with_setting(SLOT_FAILOVER)),
            None => self.health.clear(CONDITION),
        }
        Ok(state.is_some_and(|state| self.differs(&state)) && !self.was_rejected.load(Ordering::Relaxed))
    }

    fn differs(&self, state: &FailoverState) -> bool {
        self.settings.wants_failover(state) != state.is_failover
    }

    fn condition(&self, state: &FailoverState) -> Option<Condition> {
        let FailoverSettings { explicit, is_automatic } = self.settings;
        let cause = format!(
            "no standby is using the slot {}. Start that standby, or remove it from synchronized_standby_slots",
            state.absent_standbys.first()?
        );

        if !state.is_failover {
            let message = format!("the slot {} would not survive a failover, because {cause}", self.slot);
            return (is_automatic && explicit.is_none()).then(|| Condition::info(message));
        }

        let message = format!("the failover slot {} gets no changes, because {cause}", self.slot);
        Some(if is_automatic { Condition::warning(message) } else { Condition::info(message) })
    }

    /// Returns `None` if the server cannot have failover slots.
    async fn load(&self, session: &SqlSession) -> Result<Option<FailoverState>> {
        if session.version() < FAILOVER_MIN_VERSION {
            return Ok(None);
        }

        let rows = session.query(STATE, &[(&self.slot, Type::TEXT)]).await?;
        let Some(row) = rows.first() else { return Ok(None) };

        Ok(Some(FailoverState {
            is_failover: get(row, 0)?,
            absent_standbys: get(row, 1)?,
            is_absence_lasting: get(row, 2)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the decisions while the standby is present, briefly absent and gone.
    fn decide(explicit: Option<bool>, is_automatic: bool, is_failover: bool) -> [bool; 3] {
        [(0, false), (1, false), (1, true)].map(|(absent, is_absence_lasting)| {
            let state =
                FailoverState { is_failover, absent_standbys: vec!["a".to_owned(); absent], is_absence_lasting };

            FailoverSettings { explicit, is_automatic }.wants_failover(&state)
        })
    }

    #[test]
    fn automatic_slot_waits_only_for_a_standby_that_has_just_left() {
        assert_eq!(decide(None, true, true), [true, true, false]);
        assert_eq!(decide(None, true, false), [true, false, false]);
    }

    #[test]
    fn explicit_setting_wins_and_defaults_change_nothing() {
        for is_failover in [false, true] {
            assert_eq!(decide(Some(true), false, is_failover), [true; 3]);
            assert_eq!(decide(Some(false), true, is_failover), [false; 3]);
            assert_eq!(decide(None, false, is_failover), [is_failover; 3]);
            assert_eq!(decide(Some(false), false, is_failover), [is_failover; 3]);
        }
    }
}
