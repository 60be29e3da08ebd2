//! Decides when to renew a token, and when to retry after a failure.

use crate::Props;
use crate::settings::{ConfigError, Name, Setting, number};

/// The shortest time between two requests to an issuer, whatever the settings and the token's lifetime.
const MIN_DELAY_MS: i64 = 100;

/// The `sasl.login.refresh.*` and `sasl.login.retry.*` settings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Refresh {
    window_factor: f64,
    window_jitter: f64,
    min_period_ms: i64,
    buffer_ms: i64,
    backoff_ms: u64,
    max_backoff_ms: u64,
}

// The range checks reject NaN.
impl Eq for Refresh {}

impl Refresh {
    /// Reads the settings of a Kafka client.
    pub fn new(settings: &Props) -> Result<Refresh, ConfigError> {
        let get = |name: &str| Setting::get(settings, &format!("sasl.login.{name}"), Name::Setting);
        let max_backoff_ms = number(get("retry.backoff.max.ms"), 10_000, 0..=u64::from(u32::MAX))?;
        Ok(Refresh {
            window_factor: number(get("refresh.window.factor"), 0.8, 0.5..=1.0)?,
            window_jitter: number(get("refresh.window.jitter"), 0.05, 0.0..=0.25)?,
            min_period_ms: number(get("refresh.min.period.seconds"), 60, 0..=900)? * 1000,
            buffer_ms: number(get("refresh.buffer.seconds"), 300, 0..=3600)? * 1000,
            backoff_ms: number(get("retry.backoff.ms"), 100, 0..=u64::from(u32::MAX))?.max(MIN_DELAY_MS as u64),
            max_backoff_ms,
        })
    }

    /// Returns the time until the renewal of a token with this lifetime. `random` is between 0 and 1.
    pub(crate) fn renewal_delay_ms(&self, lifetime_ms: i64, random: f64) -> i64 {
        // A renewal at the very end would leave clients without a token while it runs.
        let share = (self.window_factor + self.window_jitter * random).min(0.95);
        let delay = (lifetime_ms as f64 * share) as i64;
        // As in Java, the minimum period and the buffer apply only if the lifetime has room for both.
        match self.min_period_ms + self.buffer_ms <= lifetime_ms {
            true => delay.clamp(self.min_period_ms, lifetime_ms - self.buffer_ms).max(MIN_DELAY_MS),
            false => delay.max(MIN_DELAY_MS),
        }
    }

    /// Returns the time until the next attempt. `remaining_ms` is the time that the current token has left, if any.
    pub(crate) fn retry_delay_ms(&self, failures: u32, retriable: bool, remaining_ms: Option<i64>) -> i64 {
        let backoff = match retriable {
            true => connect_backoff::exponential_ms(self.backoff_ms, failures.saturating_sub(1), self.max_backoff_ms),
            false => self.max_backoff_ms,
        };
        // Do not sleep through the last chance to replace the token in time.
        (backoff as i64).min(remaining_ms.map_or(i64::MAX, |remaining| remaining / 2)).max(MIN_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::props;

    #[test]
    fn renews_at_the_window_factor_within_the_period_and_buffer() {
        let refresh = Refresh::new(&Props::new()).unwrap();
        for (lifetime, random, expected) in [
            (3_600_000, 0.0, 2_880_000),
            (3_600_000, 1.0, 3_060_000),
            (900_000, 0.0, 600_000),
            (360_000, 0.0, 60_000),
            (15_000, 0.0, 12_000),
            (1, 0.0, MIN_DELAY_MS),
        ] {
            assert_eq!(refresh.renewal_delay_ms(lifetime, random), expected, "{lifetime}");
        }
        let late = Refresh::new(&props(&[("sasl.login.refresh.window.factor", "1")])).unwrap();
        assert_eq!(late.renewal_delay_ms(10_000, 1.0), 9_500);
    }

    #[test]
    fn backs_off_but_retries_before_the_token_expires() {
        let refresh = Refresh::new(&Props::new()).unwrap();
        assert_eq!([1, 2, 3, 40].map(|failures| refresh.retry_delay_ms(failures, true, None)), [100, 200, 400, 10_000]);
        assert_eq!(refresh.retry_delay_ms(1, false, None), 10_000);
        assert_eq!(refresh.retry_delay_ms(40, true, Some(3000)), 1500);
    }

    #[test]
    fn rejects_values_out_of_range() {
        for value in ["0.2", "NaN", "soon"] {
            let error = Refresh::new(&props(&[("sasl.login.refresh.window.factor", value)])).unwrap_err();
            assert_eq!(error.to_string(), "sasl.login.refresh.window.factor: it must be a number from 0.5 to 1");
        }
    }
}
