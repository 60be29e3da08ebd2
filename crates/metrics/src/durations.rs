//! Tracks the average and maximum duration of a repeated task operation over a sliding window.

use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// The length of one window. The reported values cover the current and the previous window. Offsets are committed once
/// a minute by default, so that period always includes a commit.
const WINDOW: Duration = Duration::from_secs(120);

/// Durations recorded in the current and the previous window, which together span two to four minutes.
#[derive(Debug)]
pub(super) struct RecentDurations(Mutex<Windows>);

#[derive(Debug)]
struct Windows {
    started_at: Instant,
    current: Window,
    previous: Window,
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    count: u32,
    sum: Duration,
    longest: Duration,
}

impl Windows {
    fn starting_at(now: Instant) -> Self {
        Windows { started_at: now, current: Window::default(), previous: Window::default() }
    }
}

impl Default for RecentDurations {
    fn default() -> Self {
        RecentDurations(Mutex::new(Windows::starting_at(Instant::now())))
    }
}

impl RecentDurations {
    pub(super) fn add(&self, duration: Duration, now: Instant) {
        let mut windows = self.windows_at(now);
        let current = &mut windows.current;
        current.count += 1;
        current.sum += duration;
        current.longest = current.longest.max(duration);
    }

    /// Returns the average in milliseconds, or `None` if there are no recent samples.
    pub(super) fn average(&self, now: Instant) -> Option<f64> {
        let combined = self.recent(now)?;
        Some(millis(combined.sum) / f64::from(combined.count))
    }

    /// Returns the maximum in milliseconds, or `None` if there are no recent samples.
    pub(super) fn longest(&self, now: Instant) -> Option<f64> {
        Some(millis(self.recent(now)?.longest))
    }

    fn recent(&self, now: Instant) -> Option<Window> {
        let windows = self.windows_at(now);
        let Windows { current, previous, .. } = &*windows;
        let combined = Window {
            count: current.count + previous.count,
            sum: current.sum + previous.sum,
            longest: current.longest.max(previous.longest),
        };
        (combined.count > 0).then_some(combined)
    }

    /// Advances the windows to `now` and returns them.
    fn windows_at(&self, now: Instant) -> MutexGuard<'_, Windows> {
        let mut windows = self.0.lock();
        let age = now.saturating_duration_since(windows.started_at);
        if age >= 2 * WINDOW {
            *windows = Windows::starting_at(now);
        } else if age >= WINDOW {
            let Windows { started_at, current, previous } = &mut *windows;
            *started_at += WINDOW;
            *previous = std::mem::take(current);
        }
        windows
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_expire_after_two_to_four_minutes() {
        let times = RecentDurations::default();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let reported = |seconds| (times.average(at(seconds)), times.longest(at(seconds)));
        assert_eq!(reported(0), (None, None));
        times.add(Duration::from_millis(10), at(1));
        times.add(Duration::from_micros(500), at(110));
        assert_eq!(reported(115), (Some(5.25), Some(10.0)));
        times.add(Duration::from_millis(1), at(130));
        assert_eq!(reported(235), (Some(11.5 / 3.0), Some(10.0)));
        assert_eq!(reported(250), (Some(1.0), Some(1.0)));
        assert_eq!(reported(1000), (None, None));
        times.add(Duration::from_millis(2), at(1001));
        assert_eq!(reported(1002), (Some(2.0), Some(2.0)));
    }
}
