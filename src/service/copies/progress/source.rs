//! Stores how far a source task has sent its database's changes.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use connect_api::TableState;
use connect_metrics::SentThrough;
use connect_rest_model::CopyState;

use super::forwarding::Forwarder;
use super::task_progress::{DELAY_MAX_MS, TaskProgress};
use super::{LocalTask, Tracker, store};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;

/// The time between two records while nothing changes and no client asks. Each makes the sinks check all their topics.
const PERIOD_MS: i64 = 20_000;
const PERIOD_MS_PER_TABLE: i64 = 5;

/// The shortest time between two records that clients can cause.
const PROBED_PERIOD_MS: i64 = 1000;

pub(super) struct SourceTracker {
    task: LocalTask,
    states_positions: bool,
    forwarder: Forwarder,
    /// The latest record.
    stored: Option<TaskProgress>,
    /// Whether the last step has seen a copy request.
    had_requests: bool,
    /// A confirmation from before this time may not cover the rows of a request.
    requests_ended_ms: i64,
}

impl SourceTracker {
    pub(super) fn new(task: LocalTask, states_positions: bool, forwarder: Forwarder) -> Self {
        SourceTracker { task, states_positions, forwarder, stored: None, had_requests: false, requests_ended_ms: 0 }
    }

    fn observe(&self, has_requests: bool, now_ms: i64) -> SourceState {
        SourceState {
            now_ms,
            sinks: self.forwarder.sink_names(),
            sent: self.task.metrics.copy.sent_through(),
            is_copying: self.is_copying(has_requests),
            requests_ended_ms: self.requests_ended_ms,
            period_ms: self.period_ms(),
        }
    }

    fn is_copying(&self, has_requests: bool) -> bool {
        has_requests || self.task.metrics.health().tables().has_state(TableState::awaits_rows)
    }

    fn period_ms(&self) -> i64 {
        PERIOD_MS + PERIOD_MS_PER_TABLE * self.table_count() as i64
    }
}

impl Tracker for SourceTracker {
    async fn step(&mut self, context: &CopyContext) -> Result<()> {
        let has_requested = self.forwarder.step(context).await?;

        // A task that has yet to list its tables keeps its sinks.
        if !self.states_positions || (self.table_count() == 0 && self.forwarder.sink_names().is_empty()) {
            return Ok(());
        }

        let now_ms = wall_clock_ms();
        let has_requests = has_requested || context.has_copy_requests(&self.task.key.0);
        if std::mem::replace(&mut self.had_requests, has_requests) || has_requests {
            self.requests_ended_ms = now_ms;
        }

        let earlier = || context.copy_progress().0.remove(&self.task.key).unwrap_or_default();
        let stored = self.stored.get_or_insert_with(earlier).clone();
        let current = next_progress(&stored, self.observe(has_requests, now_ms));

        let is_probed = store::is_probed(context, &self.task.key, &stored);
        let period_ms = if is_probed { PROBED_PERIOD_MS } else { self.period_ms() };

        if is_due(&stored, &current, period_ms) {
            // A reader of the progress must also see the marks that the task has set until then.
            self.task.metrics.health().tables().flush().await?;

            store::put_progress(context, &self.task.key, &current).await?;
            self.stored = Some(current);
        }
        Ok(())
    }

    fn table_count(&self) -> usize {
        self.forwarder.table_count()
    }
}

/// What one step has found out about the task.
struct SourceState {
    now_ms: i64,
    sinks: Vec<String>,
    /// The latest confirmation of this run of the task.
    sent: Option<SentThrough>,
    is_copying: bool,
    requests_ended_ms: i64,
    period_ms: i64,
}

fn next_progress(stored: &TaskProgress, source: SourceState) -> TaskProgress {
    let mut progress = TaskProgress { time_ms: source.now_ms, sinks: source.sinks, ..stored.clone() };

    let Some(SentThrough { time, delay, interval }) = source.sent else {
        let obstacle = source.is_copying.then_some(CopyState::Copying).or(stored.obstacle);

        return TaskProgress { obstacle, late_since_ms: stored.through_ms, ..progress };
    };

    let through_ms = millis(time.duration_since(UNIX_EPOCH).unwrap_or_default());
    if through_ms > source.requests_ended_ms && Some(through_ms) != stored.through_ms {
        let was_held_up = stored.obstacle.is_some() || stored.late_since_ms.is_some();

        progress.through_ms = Some(through_ms);
        progress.delay_ms = millis(delay);
        progress.period_ms = source.period_ms.saturating_add(millis(interval));
        progress.recovered_ms = was_held_up.then_some(through_ms).or(stored.recovered_ms);
        progress.obstacle = None;
    }

    let is_late = source.now_ms - through_ms - DELAY_MAX_MS > millis(interval);
    progress.late_since_ms = is_late.then_some(through_ms);

    if source.is_copying {
        progress.obstacle = Some(CopyState::Copying);
    }
    progress
}

/// Returns whether `current` should replace the stored record.
fn is_due(stored: &TaskProgress, current: &TaskProgress, period_ms: i64) -> bool {
    let condition = |it: &TaskProgress| (it.obstacle, it.late_since_ms.is_some(), it.through_ms.is_some());

    let has_advanced = current.through_ms != stored.through_ms;
    let is_periodic = has_advanced && current.time_ms.abs_diff(stored.time_ms) >= period_ms.unsigned_abs();
    let has_news = is_periodic || condition(current) != condition(stored);

    current.sinks != stored.sinks || (has_news && !current.sinks.is_empty())
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the record of a source that had caught up at 1000 ms.
    fn stored() -> TaskProgress {
        TaskProgress { time_ms: 1000, through_ms: Some(1000), sinks: vec!["sink".to_owned()], ..Default::default() }
    }

    /// Returns a source that confirms twice a second, and last did so for `through_ms`.
    fn confirmed(through_ms: u64, now_ms: i64) -> SourceState {
        let time = UNIX_EPOCH + Duration::from_millis(through_ms);
        let sent = SentThrough { time, delay: Duration::from_millis(30), interval: Duration::from_millis(500) };

        SourceState {
            now_ms,
            sinks: stored().sinks,
            sent: Some(sent),
            is_copying: false,
            requests_ended_ms: 0,
            period_ms: 20_000,
        }
    }

    #[test]
    fn confirmation_advances_the_progress() {
        let expected =
            TaskProgress { time_ms: 2100, through_ms: Some(2000), delay_ms: 30, period_ms: 20_500, ..stored() };

        assert_eq!(next_progress(&stored(), confirmed(2000, 2100)), expected);
    }

    #[test]
    fn source_is_late_five_seconds_after_a_missed_confirmation() {
        assert_eq!(next_progress(&stored(), confirmed(1000, 6500)).late_since_ms, None);

        let late = next_progress(&stored(), confirmed(1000, 6501));
        assert_eq!(late.late_since_ms, Some(1000));

        let recovered = next_progress(&late, confirmed(7000, 7100));
        assert_eq!((recovered.late_since_ms, recovered.recovered_ms), (None, Some(7000)));
        assert_eq!(next_progress(&recovered, confirmed(8000, 8100)).recovered_ms, Some(7000));
    }

    #[test]
    fn restarted_task_is_late_until_it_confirms() {
        let progress = next_progress(&stored(), SourceState { sent: None, ..confirmed(0, 1100) });

        assert_eq!(progress, TaskProgress { time_ms: 1100, late_since_ms: Some(1000), ..stored() });
    }

    #[test]
    fn backfill_ends_only_with_a_confirmation_from_after_its_request() {
        let copying = next_progress(&stored(), SourceState { is_copying: true, ..confirmed(1000, 1100) });
        assert_eq!(copying.obstacle, Some(CopyState::Copying));

        let after_request = |through_ms| {
            let source = SourceState { requests_ended_ms: 3000, ..confirmed(through_ms, 3100) };
            let progress = next_progress(&copying, source);
            (progress.obstacle, progress.through_ms, progress.recovered_ms)
        };
        assert_eq!(after_request(3000), (Some(CopyState::Copying), Some(1000), None));
        assert_eq!(after_request(3001), (None, Some(3001), Some(3001)));
    }

    #[test]
    fn advance_is_stored_once_in_a_period() {
        for (time_ms, through_ms, expected) in [(20_999, 2000, false), (21_000, 2000, true), (21_000, 1000, false)] {
            let current = TaskProgress { time_ms, through_ms: Some(through_ms), ..stored() };

            assert_eq!(is_due(&stored(), &current, 20_000), expected, "{current:?}");
        }
    }

    #[test]
    fn new_condition_or_sink_is_stored_at_once() {
        for current in [
            TaskProgress { obstacle: Some(CopyState::Copying), ..stored() },
            TaskProgress { late_since_ms: Some(1000), ..stored() },
            TaskProgress { sinks: Vec::new(), ..stored() },
        ] {
            assert!(is_due(&stored(), &current, 20_000), "{current:?}");
        }
    }

    #[test]
    fn source_without_sinks_stores_nothing() {
        let current = TaskProgress { time_ms: 60_000, sinks: Vec::new(), ..stored() };

        assert!(!is_due(&TaskProgress::default(), &current, 20_000));
    }
}
