//! Computes exponential backoff delays, and the delays of a rate limit. Callers count the attempts and add jitter if
//! they need it.

mod rate_limit;

use std::time::Duration;

pub use rate_limit::{RateLimit, RateLimiter};

/// Returns `initial` doubled `doublings` times, but at most `max`. The factor saturates at `u32::MAX`.
pub fn exponential(initial: Duration, doublings: u32, max: Duration) -> Duration {
    initial.saturating_mul(2_u32.saturating_pow(doublings)).min(max)
}

/// Like [`exponential`], for delays in milliseconds.
pub fn exponential_ms(initial: u64, doublings: u32, max: u64) -> u64 {
    // The result is at most `max`, so it fits.
    exponential(Duration::from_millis(initial), doublings, Duration::from_millis(max)).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        assert_eq!([0, 1, 2, 3, 4].map(|doublings| exponential_ms(100, doublings, 500)), [100, 200, 400, 500, 500]);
    }

    #[test]
    fn large_inputs_do_not_overflow() {
        assert_eq!(exponential_ms(100, u32::MAX, 500), 500);
        assert_eq!(exponential_ms(u64::MAX, 40, u64::MAX), u64::MAX);
        assert_eq!(exponential_ms(0, u32::MAX, 500), 0);
    }
}
