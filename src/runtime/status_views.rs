//! Converts parts of a connector's or task's status to their REST representation.

use std::time::UNIX_EPOCH;

use crate::runtime::wall_clock::wall_clock_ms;
use crate::runtime::zombies::Zombie;
use connect_rest_model::{RestartView, SkippedView, StallView, ZombieView};
use connect_storage::status_records::{RestartStatus, SkippedStatus, StallStatus, UnitId};

/// Describes a zombie.
pub fn zombie_view(zombie: &Zombie) -> ZombieView {
    let task = match zombie.unit {
        UnitId::Connector(_) => None,
        UnitId::Task(_, task) => Some(task),
    };
    let since = zombie.since.duration_since(UNIX_EPOCH).unwrap_or_default();
    ZombieView {
        connector: zombie.unit.connector().to_owned(),
        task,
        phase: zombie.phase.name().to_owned(),
        since_ms: i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
    }
}

pub fn stall_view(stall: &StallStatus) -> StallView {
    let seconds = seconds_since(stall.since_ms);
    let detail = stall.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    StallView { since_ms: stall.since_ms, reason: format!("{} for {seconds} s{detail}", stall.cause) }
}

pub fn skipped_view(SkippedStatus { count, last_ms, dead_letter_topic }: &SkippedStatus) -> SkippedView {
    let seconds = seconds_since(*last_ms);
    let outcome = connect_health::describe_skipped(dead_letter_topic.as_deref());
    let reason = format!("{outcome}, most recently {seconds} s ago");

    SkippedView { count: *count, last_ms: *last_ms, reason }
}

pub fn restart_view(status: &RestartStatus) -> RestartView {
    RestartView {
        breaker: status.breaker().to_owned(),
        attempt: status.attempt,
        since_ms: status.since_ms,
        next_at_ms: status.next_at_ms,
        reason: status.reason.clone(),
    }
}

/// Returns the seconds since a timestamp. The result is never negative, even if the timestamp comes from a worker whose
/// clock is ahead.
fn seconds_since(timestamp_ms: i64) -> i64 {
    wall_clock_ms().saturating_sub(timestamp_ms).max(0) / 1000
}
