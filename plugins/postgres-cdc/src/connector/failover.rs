//! Decides whether the slot is a failover slot, which standbys synchronize.
//!
//! The server sends a change from such a slot only after every standby in `synchronized_standby_slots` has received it.
//! An absent standby therefore stalls the stream, so by default the slot becomes a plain one until it returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use connect_api::{Condition, HealthReporter, Result};
use parking_lot::Mutex;
use tokio_postgres::types::Type;

use super::definition::SLOT_FAILOVER;
use super::liveness::with_response_timeout;
use super::session::{SqlSession, get};
use crate::stream::{FAILOVER_MIN_VERSION, ReplicationSession, identifier};

const CONDITION: &str = "failover slot";

/// How long a standby may take to receive the WAL.
const LAG_MAX: Duration = Duration::from_secs(30);

/// Selects the [`FailoverState`] of the slot `$1`, and the end of the WAL. A standby counts as absent unless it has
/// received the position `$2`. A server that is a standby itself returns no row.
const STATE: &str = "\
    WITH absent AS (SELECT n.name, \
    s.invalidation_reason IS NULL AND s.inactive_since > now() - interval '30 s' \
    AND s.restart_lsn >= $2::pg_lsn AS is_new \
    FROM pg_catalog.regexp_split_to_table(\
    lower(current_setting('synchronized_standby_slots')), '[[:space:],\"]+') n(name) \
    LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name = n.name AND s.slot_type = 'physical' \
    WHERE n.name <> '' AND (s.active AND s.invalidation_reason IS NULL AND s.restart_lsn >= $2::pg_lsn) IS NOT TRUE) \
    SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_slots s WHERE s.slot_name = $1 AND s.failover), \
    ARRAY(SELECT name FROM absent), EXISTS (SELECT FROM absent WHERE is_new IS NOT TRUE), \
    pg_catalog.pg_current_wal_flush_lsn()::text \
    WHERE NOT pg_catalog.pg_is_in_recovery()";

struct FailoverState {
    is_failover: bool,
    /// The entries of `synchronized_standby_slots` that no standby is reading in time.
    absent_standbys: Vec<String>,
    /// Whether one of them is missing, invalidated, or unused for longer than a restart takes.
    is_absence_lasting: bool,
}

impl FailoverState {
    fn wants_failover(&self, explicit: Option<bool>) -> bool {
        explicit.unwrap_or(if self.is_failover { !self.is_absence_lasting } else { self.absent_standbys.is_empty() })
    }
}

/// Earlier ends of the WAL, which show whether the standbys keep up.
#[derive(Default)]
struct WalEnds {
    /// One that is at least [`LAG_MAX`] old.
    due: Option<String>,
    next: Option<(String, Instant)>,
}

impl WalEnds {
    fn add(&mut self, end: String, now: Instant) {
        if let Some((due, _)) = self.next.take_if(|(_, noted_at)| now - *noted_at >= LAG_MAX) {
            self.due = Some(due);
        }

        self.next.get_or_insert((end, now));
    }
}

/// Applies the settings to the slot of one task.
pub(super) struct SlotFailover {
    slot: String,
    /// `slot.failover`, if it is set.
    explicit: Option<bool>,
    health: HealthReporter,
    /// Whether the server has rejected the last change, so that reconnecting for it is useless.
    was_rejected: AtomicBool,
    wal_ends: Mutex<WalEnds>,
}

impl SlotFailover {
    pub fn new(slot: &str, explicit: Option<bool>, health: HealthReporter) -> SlotFailover {
        SlotFailover {
            slot: slot.to_owned(),
            explicit,
            health,
            was_rejected: AtomicBool::new(false),
            wal_ends: Mutex::default(),
        }
    }

    /// Returns whether a new slot is to be a failover slot.
    pub async fn is_wanted(&self, session: &SqlSession) -> Result<bool> {
        Ok(self.load(session).await?.is_some_and(|state| state.wants_failover(self.explicit)))
    }

    /// Makes the slot match the settings. No stream may be using it.
    pub async fn alter_slot(&self, session: &SqlSession, replication: &mut ReplicationSession) -> Result<()> {
        let slot = &self.slot;
        let state = self.load(session).await?;
        if state.is_none() && self.explicit == Some(true) {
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
        state.wants_failover(self.explicit) != state.is_failover
    }

    fn condition(&self, state: &FailoverState) -> Option<Condition> {
        let cause = format!(
            "the standby of the slot {} is absent or late. Repair it, or remove it from synchronized_standby_slots",
            state.absent_standbys.first()?
        );

        if !state.is_failover {
            let message = format!("the slot {} would not survive a failover, because {cause}", self.slot);
            return self.explicit.is_none().then(|| Condition::info(message));
        }

        let message = format!("the failover slot {} gets no changes, because {cause}", self.slot);
        Some(Condition::warning(message))
    }

    /// Returns `None` if the server cannot have failover slots.
    async fn load(&self, session: &SqlSession) -> Result<Option<FailoverState>> {
        if session.version() < FAILOVER_MIN_VERSION {
            return Ok(None);
        }

        let due = self.wal_ends.lock().due.clone().unwrap_or_else(|| "0/0".to_owned());
        let rows = session.query(STATE, &[(&self.slot, Type::TEXT), (&due, Type::TEXT)]).await?;
        let Some(row) = rows.first() else { return Ok(None) };

        self.wal_ends.lock().add(get(row, 3)?, Instant::now());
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
    fn decide(explicit: Option<bool>, is_failover: bool) -> [bool; 3] {
        [(0, false), (1, false), (1, true)].map(|(absent, is_absence_lasting)| {
            let state =
                FailoverState { is_failover, absent_standbys: vec!["a".to_owned(); absent], is_absence_lasting };

            state.wants_failover(explicit)
        })
    }

    #[test]
    fn standby_gets_time_to_receive_the_wal() {
        let start = Instant::now();
        let mut ends = WalEnds::default();

        for (seconds, due) in [(0, None), (29, None), (30, Some("0")), (59, Some("0")), (60, Some("30"))] {
            ends.add(seconds.to_string(), start + Duration::from_secs(seconds));
            assert_eq!(ends.due.as_deref(), due);
        }
    }

    #[test]
    fn automatic_slot_waits_only_for_a_standby_that_has_just_left() {
        assert_eq!(decide(None, true), [true, true, false]);
        assert_eq!(decide(None, false), [true, false, false]);
    }

    #[test]
    fn explicit_setting_wins() {
        for is_failover in [false, true] {
            assert_eq!(decide(Some(true), is_failover), [true; 3]);
            assert_eq!(decide(Some(false), is_failover), [false; 3]);
        }
    }
}
