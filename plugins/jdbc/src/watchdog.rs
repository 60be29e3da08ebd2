//! Detects connections that stay open but no longer deliver responses, for example because a proxy is stuck.
//!
//! TCP keepalive only reaches the proxy, and a fixed timeout would cancel legitimate long queries. While a request is
//! waiting, the watchdog therefore opens a second connection and checks whether the server is still working on the
//! request. Such a check is called a probe.

use std::pin::Pin;
use std::time::Duration;

use crate::error::{ErrorReason, Result, SqlError};

/// A request fails once this many probes have found it [absent](Activity::Absent), with no busy result in between. One
/// probe is not enough, because the response may have been in transit.
const ABSENT_PROBES_MAX: u32 = 3;

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    /// The server is executing a request that may be ours.
    Busy,
    /// The server is not executing our request, or does not respond to new connections either.
    Absent,
    /// The probe failed, for example because the server has no free connection, or it reached another server.
    Unknown,
}

type Probe = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Activity> + Send>> + Send + Sync>;

/// Watches the requests of one connection. The default watchdog never fails a request.
#[derive(Default)]
pub(crate) struct Watchdog(Option<(Duration, Probe)>);

impl Watchdog {
    /// Calls `probe` once per `interval` while a request is waiting.
    pub fn new<F>(interval: Duration, probe: impl Fn() -> F + Send + Sync + 'static) -> Watchdog
    where
        F: Future<Output = Activity> + Send + 'static,
    {
        Watchdog(Some((interval, Box::new(move || Box::pin(probe())))))
    }

    /// Runs `request`. If the connection is dead, fails with [`ErrorReason::Unreachable`], and the caller must close
    /// the connection.
    pub async fn watch<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            result = request => result,
            error = self.detect_dead_connection() => Err(error),
        }
    }

    async fn detect_dead_connection(&self) -> SqlError {
        let Some((interval, probe)) = &self.0 else { return std::future::pending().await };
        let mut absent_probes = 0;
        while absent_probes < ABSENT_PROBES_MAX {
            tokio::time::sleep(*interval).await;
            match tokio::time::timeout(*interval, probe()).await.unwrap_or(Activity::Unknown) {
                Activity::Busy => absent_probes = 0,
                Activity::Absent => absent_probes += 1,
                Activity::Unknown => {}
            }
        }
        let message = "the connection stopped responding and was closed; check the network and any proxy between the \
                       worker and the database";
        SqlError::new(ErrorReason::Unreachable, message)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::{Instant, timeout};

    use super::*;

    /// Returns the seconds until the watchdog fails a hanging request, or `None` if it does not within an hour. The
    /// probes run every 20 seconds and return `results` in a cycle.
    async fn seconds_until_failure(results: &'static [Activity]) -> Option<u64> {
        let probes = AtomicUsize::new(0);
        let probe = move || ready(results[probes.fetch_add(1, Ordering::Relaxed) % results.len()]);
        let (watchdog, start) = (Watchdog::new(Duration::from_secs(20), probe), Instant::now());
        let result = timeout(Duration::from_secs(3600), watchdog.watch(pending::<Result<()>>())).await.ok()?;
        assert_eq!(result.unwrap_err().reason(), ErrorReason::Unreachable);
        Some(start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn request_fails_only_if_the_server_is_not_working_on_it() {
        use Activity::{Absent, Busy, Unknown};
        assert_eq!(seconds_until_failure(&[Absent]).await, Some(60));
        assert_eq!(seconds_until_failure(&[Absent, Unknown]).await, Some(100));
        assert_eq!(seconds_until_failure(&[Absent, Absent, Busy]).await, None);
        assert_eq!(seconds_until_failure(&[Unknown]).await, None);
    }
}
