//! Decides which records a shared producer sends immediately, instead of waiting for `linger.ms`.
//!
//! Lingering combines the records of many tasks into one request; without it, a hundred slow sources use 40% more CPU.
//! A producer that has been idle is unlikely to receive more records soon, so its first records are sent immediately.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A producer is idle after this long without records. This is twice the default `linger.ms`.
const IDLE_THRESHOLD: Duration = Duration::from_millis(10);

/// Tracks whether a producer's queued records should be flushed immediately.
#[derive(Default)]
pub(super) struct LingerBypass {
    last_send: Mutex<Option<Instant>>,
    is_flush_due: AtomicBool,
}

impl LingerBypass {
    /// Notes the time of a send and returns whether it should be flushed immediately.
    pub(super) fn record_send(&self, now: Instant) -> bool {
        let was_idle = self.last_send.lock().replace(now).is_none_or(|last| now >= last + IDLE_THRESHOLD);
        if was_idle {
            self.is_flush_due.store(true, Ordering::SeqCst);
        }
        was_idle
    }

    /// Returns whether a flush has become due since the last call.
    pub(super) fn take_flush_due(&self) -> bool {
        self.is_flush_due.swap(false, Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kafka::mock::mock_cluster;
    use crate::{ClientSettings, ProducerRecord};

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn flush_is_due_only_after_idle_period() {
        let (bypass, started_at) = (LingerBypass::default(), Instant::now());
        for (sent_at_ms, is_flush_due) in [(0, true), (9, false), (18, false), (28, true), (28, false), (5000, true)] {
            assert_eq!(
                bypass.record_send(started_at + Duration::from_millis(sent_at_ms)),
                is_flush_due,
                "{sent_at_ms}"
            );
            assert_eq!([bypass.take_flush_due(), bypass.take_flush_due()], [is_flush_due, false], "{sent_at_ms}");
        }
    }

    /// Sends single records while `should_continue` returns `true` for the lowest acknowledgement latency so far, and
    /// returns that latency.
    async fn min_latency(settings: &ClientSettings, mut should_continue: impl FnMut(Duration) -> bool) -> Duration {
        let cluster = mock_cluster(1);
        cluster.create_topic("t", 1, 1).unwrap();
        let backend = crate::kafka::open(&cluster.bootstrap_servers(), &ClientSettings::new()).unwrap();
        let (writer, mut min_latency) = (backend.writer(settings, 1 << 20).unwrap(), Duration::MAX);
        while should_continue(min_latency) {
            tokio::time::sleep(IDLE_THRESHOLD).await;
            let started_at = Instant::now();
            assert_eq!(writer.send(&[ProducerRecord::keyed("t", "key", None)]).unwrap(), 1);
            while writer.in_flight() > 0 {
                tokio::time::timeout(TIMEOUT, writer.changed()).await.unwrap();
                writer.take_acks(&mut Vec::new());
            }
            min_latency = min_latency.min(started_at.elapsed());
        }
        min_latency
    }

    #[tokio::test]
    async fn single_record_does_not_linger() {
        let (linger, started_at) = (IDLE_THRESHOLD / 2, Instant::now());
        let took = min_latency(&ClientSettings::new(), |took| took >= linger && started_at.elapsed() < TIMEOUT).await;
        assert!(took < linger, "{took:?}");
    }

    #[tokio::test]
    async fn custom_linger_is_respected() {
        let (settings, mut rounds) = (ClientSettings::from([("linger.ms".into(), "20".into())]), 0..10);
        let took = min_latency(&settings, |_| rounds.next().is_some()).await;
        assert!(took >= Duration::from_millis(20), "{took:?}");
    }
}
