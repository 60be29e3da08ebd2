//! Limits repeated warnings. An operation that is retried throughout a broker outage should not log a warning for each
//! attempt.

use std::time::Duration;

use tokio::time::Instant;

/// How long further failures of an operation are logged at debug level only.
const REPEAT_AFTER: Duration = Duration::from_secs(10 * 60);

/// Decides which failures of one kind of operation are logged as warnings.
#[derive(Debug, Default)]
pub struct WarnLimit {
    retriable_warned_at: Option<Instant>,
    /// Tracked separately, so that an outage does not hide an error that needs an operator.
    non_retriable_warned_at: Option<Instant>,
}

impl WarnLimit {
    /// Returns whether to warn about a failure that has just happened.
    pub fn allows(&mut self, is_retriable: bool) -> bool {
        let warned_at = if is_retriable { &mut self.retriable_warned_at } else { &mut self.non_retriable_warned_at };
        let is_due = warned_at.is_none_or(|at| at.elapsed() >= REPEAT_AFTER);
        if is_due {
            *warned_at = Some(Instant::now());
        }
        is_due
    }
}

/// Logs at warn level if the condition holds, and at debug level otherwise.
#[macro_export]
macro_rules! warn_or_debug {
    ($should_warn:expr, $($event:tt)+) => {
        if $should_warn { tracing::warn!($($event)+) } else { tracing::debug!($($event)+) }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn warns_once_in_ten_minutes_for_each_class_of_error() {
        let (mut limit, mut warned) = (WarnLimit::default(), Vec::new());
        for minute in 0..25 {
            if limit.allows(true) {
                warned.push(minute);
            }
            tokio::time::advance(Duration::from_secs(60)).await;
        }
        assert_eq!(warned, [0, 10, 20]);
        assert_eq!([limit.allows(false), limit.allows(false)], [true, false]);
    }
}
