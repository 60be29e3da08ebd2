//! Paces batches of records. A batch passes first and is paid for by a delay, so no record is too large for a limit.

use std::fmt;
use std::time::{Duration, Instant};

/// A batch should take this much of the limit, in seconds.
const BATCH_SECONDS: f64 = 0.1;

/// How much unused time can be made up for, so that late timers and commits do not lower the rate.
const CREDIT_MAX: Duration = Duration::from_millis(250);

/// Keeps the delay for one batch within the range of an [`Instant`].
const DELAY_SECONDS_MAX: f64 = 1e8;

/// The positive rates that must not be exceeded.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RateLimit {
    pub records_per_second: Option<f64>,
    pub bytes_per_second: Option<f64>,
}

impl RateLimit {
    pub fn is_unlimited(self) -> bool {
        self == RateLimit::default()
    }

    /// Returns the limit that satisfies both.
    #[must_use]
    pub fn min(self, other: RateLimit) -> RateLimit {
        let lower = |rates: [Option<f64>; 2]| rates.into_iter().flatten().reduce(f64::min);

        RateLimit {
            records_per_second: lower([self.records_per_second, other.records_per_second]),
            bytes_per_second: lower([self.bytes_per_second, other.bytes_per_second]),
        }
    }
}

impl fmt::Display for RateLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.records_per_second, self.bytes_per_second) {
            (Some(records), Some(bytes)) => write!(formatter, "{records} records/s and {bytes} bytes/s"),
            (Some(records), None) => write!(formatter, "{records} records/s"),
            (None, Some(bytes)) => write!(formatter, "{bytes} bytes/s"),
            (None, None) => formatter.write_str("no limit"),
        }
    }
}

/// Tells when the next batch may pass, and how large it should be.
#[derive(Debug, Clone)]
pub struct RateLimiter {
    limit: RateLimit,
    /// The fraction of the limit that this limiter may use.
    share: f64,
    /// When all batches so far are paid for.
    paid_at: Option<Instant>,
    /// The batch size under the limit on bytes. It at most doubles, because the next records may be much larger.
    records_by_size: usize,
}

impl RateLimiter {
    pub fn new(limit: RateLimit) -> Self {
        RateLimiter { limit, share: 1.0, paid_at: None, records_by_size: 1 }
    }

    /// Uses only `parts` out of `total` parts of the limit from now on.
    pub fn set_share(&mut self, parts: usize, total: usize) {
        self.share = parts.max(1) as f64 / total.max(1) as f64;
    }

    /// Counts a batch that has passed.
    pub fn consume(&mut self, records: usize, bytes: usize, now: Instant) {
        if records == 0 && bytes == 0 {
            return;
        }

        let for_records = self.seconds_for(records, self.limit.records_per_second);
        let for_bytes = self.seconds_for(bytes, self.limit.bytes_per_second);

        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        let start = self.paid_at.map_or(now, |paid_at| paid_at.max(earliest));
        self.paid_at = Some(start + Duration::from_secs_f64(for_records.max(for_bytes)));

        let fitting = (records as f64 * BATCH_SECONDS / for_bytes).round() as usize;
        self.records_by_size = fitting.min(records.saturating_mul(2));
    }

    /// Returns how long the next batch must wait.
    pub fn delay(&self, now: Instant) -> Duration {
        self.paid_at.map_or(Duration::ZERO, |paid_at| paid_at.saturating_duration_since(now))
    }

    /// Returns the number of records, from 1 to `max`, that keeps the flow even.
    pub fn batch_size(&self, max: usize) -> usize {
        let by_count = self.limit.records_per_second.map(|rate| (rate * self.share * BATCH_SECONDS) as usize);
        let by_size = self.limit.bytes_per_second.map(|_| self.records_by_size);

        by_count.into_iter().chain(by_size).fold(max, usize::min).max(1)
    }

    fn seconds_for(&self, amount: usize, rate: Option<f64>) -> f64 {
        rate.map_or(0.0, |rate| (amount as f64 / (rate * self.share)).min(DELAY_SECONDS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(records_per_second: Option<f64>, bytes_per_second: Option<f64>) -> RateLimiter {
        RateLimiter::new(RateLimit { records_per_second, bytes_per_second })
    }

    /// Returns how many records of 100 bytes pass in 100 seconds, with timers that fire late.
    fn passed(limiter: &mut RateLimiter, start: Instant) -> usize {
        let mut now = start;
        let mut total = 0;

        while now < start + Duration::from_secs(100) {
            let records = limiter.batch_size(500);
            limiter.consume(records, records * 100, now);
            total += records;
            now += limiter.delay(now) + Duration::from_millis(3);
        }

        total
    }

    #[test]
    fn stricter_rate_applies_and_idle_time_is_not_saved_up() {
        for (records, bytes, tasks, expected) in [
            (Some(1000.0), None, 1, 100_000),
            (Some(1.0), None, 4, 25),
            (Some(1000.0), Some(20_000.0), 2, 10_000),
            (Some(10.0), Some(20_000.0), 1, 1000),
            (None, Some(10.0), 1, 10),
        ] {
            let mut limiter = limiter(records, bytes);
            limiter.set_share(1, tasks);

            for start in [Instant::now(), Instant::now() + Duration::from_secs(3600)] {
                let total = passed(&mut limiter, start);
                assert!(total.abs_diff(expected) <= 1 + expected / 200, "{total} instead of {expected}");
            }
        }
    }

    #[test]
    fn empty_record_does_not_admit_a_large_batch() {
        let mut limiter = limiter(None, Some(1000.0));
        limiter.consume(1, 0, Instant::now());

        assert_eq!(limiter.batch_size(500), 2);
    }

    #[test]
    fn extreme_rates_do_not_overflow() {
        let now = Instant::now();

        for (rate, is_delayed) in [(Some(f64::MIN_POSITIVE), true), (Some(f64::INFINITY), false), (None, false)] {
            let mut limiter = limiter(rate, rate);
            limiter.consume(usize::MAX, usize::MAX, now);

            assert_eq!(limiter.delay(now) > Duration::ZERO, is_delayed);
        }
    }
}
