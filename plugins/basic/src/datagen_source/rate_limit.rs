//! Limits the rate of the datagen source by computing how many records are due.

use std::time::Duration;

/// Minimum wait for more records. A shorter wait would produce batches too small to be worth their overhead.
const MIN_WAIT: Duration = Duration::from_millis(5);
/// Maximum wait before checking again.
const MAX_WAIT: Duration = Duration::from_millis(1000);

/// The number of records that the rate allows now, or the time to wait.
#[derive(Debug, PartialEq)]
pub enum Due {
    /// This many records are due, at least one.
    Now(u64),
    /// No record is due yet. Check again after this time.
    In(Duration),
}

/// Computes how many records are due, up to `max_count`.
///
/// Record number `n`, counting from 0, is due `n / rate` seconds after the start. `generated` counts the records so
/// far. The rate is therefore an average, and the task catches up after a slow topic or a pause. `rate` is in records
/// per second, with 0 meaning unlimited.
pub fn due(elapsed: Duration, generated: u64, rate: f64, max_count: u64) -> Due {
    if max_count == 0 {
        return Due::In(MAX_WAIT);
    }
    if rate == 0.0 {
        return Due::Now(max_count);
    }
    // The cast saturates.
    let allowed = ((elapsed.as_secs_f64() * rate) as u64).saturating_add(1);
    match allowed.saturating_sub(generated) {
        0 => {
            let next = Duration::try_from_secs_f64(generated as f64 / rate).unwrap_or(Duration::MAX);
            Due::In(next.saturating_sub(elapsed).clamp(MIN_WAIT, MAX_WAIT))
        }
        count => Due::Now(count.min(max_count)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_averaged_since_start() {
        let ms = Duration::from_millis;
        for (elapsed, generated, rate, max_count, expected) in [
            (ms(0), 0, 10.0, 500, Due::Now(1)),
            (ms(0), 1, 10.0, 500, Due::In(ms(100))),
            (ms(60), 1, 10.0, 500, Due::In(ms(40))),
            (ms(99), 1, 10.0, 500, Due::In(MIN_WAIT)),
            (ms(100), 1, 10.0, 500, Due::Now(1)),
            (ms(1000), 1, 10.0, 500, Due::Now(10)),
            (ms(10_000), 1, 10.0, 500, Due::Now(100)),
            (ms(100_000), 1, 10.0, 500, Due::Now(500)),
            (ms(100_000), 1, 10.0, 7, Due::Now(7)),
            (ms(5000), 1, 0.1, 500, Due::In(MAX_WAIT)),
            (ms(10_000), 1, 0.1, 500, Due::Now(1)),
            (ms(0), 1_000_000, 0.0, 500, Due::Now(500)),
            (ms(1000), 0, 10.0, 0, Due::In(MAX_WAIT)),
            (ms(1000), 0, 0.0, 0, Due::In(MAX_WAIT)),
            (ms(0), u64::MAX, 1e-300, 500, Due::In(MAX_WAIT)),
            (Duration::MAX, u64::MAX - 7, 1e9, 500, Due::Now(7)),
        ] {
            assert_eq!(
                due(elapsed, generated, rate, max_count),
                expected,
                "{elapsed:?} {generated} {rate} {max_count}"
            );
        }
    }

    #[test]
    fn output_neither_lags_nor_exceeds_rate() {
        for rate in [0.5, 3.0, 7.7, 1000.0, 123_456.0] {
            let (mut now, mut generated) = (Duration::ZERO, 0);
            while now < Duration::from_secs(20) {
                match due(now, generated, rate, 1000) {
                    Due::Now(count) => generated += count,
                    Due::In(wait) => now += wait,
                }
            }
            let lag = now.as_secs_f64() * rate - generated as f64;
            assert!((-1.0..=rate).contains(&lag), "rate {rate}: lag of {lag} records");
        }
    }
}
