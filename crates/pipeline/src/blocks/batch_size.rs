//! Adapts the size of a sink's batches to the speed of its target. A slow target would otherwise exceed its statement
//! timeout with each attempt, or seem to have stopped responding.

use std::time::Duration;

use super::BATCH_BYTES;

/// About one full block.
const WEIGHT_MIN: usize = 256 << 10;
/// How long a `put` should take at most.
const PUT_TIME: Duration = Duration::from_secs(1);
/// A batch has at most this multiple of the weight that the target has shown it can take.
const GROWTH_MAX: usize = 4;

/// The weight at which the next batch ends.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchSize(usize);

impl Default for BatchSize {
    fn default() -> BatchSize {
        BatchSize(WEIGHT_MIN)
    }
}

impl BatchSize {
    pub(crate) fn weight(self) -> usize {
        self.0
    }

    pub(crate) fn on_put(&mut self, weight: usize, duration: Duration) {
        if weight == 0 {
            return;
        }

        let fitting = (weight as f64 * PUT_TIME.div_duration_f64(duration)) as usize;
        let next = match duration > PUT_TIME {
            true => fitting.min(self.0),
            false => fitting.min(weight.saturating_mul(GROWTH_MAX)).max(self.0),
        };

        self.0 = next.clamp(WEIGHT_MIN, BATCH_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn size_follows_the_time_of_the_last_put() {
        for (size, weight, millis, next) in [
            (WEIGHT_MIN, WEIGHT_MIN, 0, MIB),
            (MIB, MIB, 500, 2 * MIB),
            (2 * MIB, 2 * MIB, 10, BATCH_BYTES),
            (BATCH_BYTES, 100, 900, BATCH_BYTES),
            (BATCH_BYTES, BATCH_BYTES, 4_000, MIB),
            (BATCH_BYTES, BATCH_BYTES, 60_000, WEIGHT_MIN),
            (BATCH_BYTES, 0, 60_000, BATCH_BYTES),
        ] {
            let mut adapted = BatchSize(size);
            adapted.on_put(weight, Duration::from_millis(millis));

            assert_eq!(adapted.weight(), next, "{weight} of {size} in {millis} ms");
        }
    }
}
