//! Caches a value that expires, and renews it when it is used shortly before that.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result};

/// How long before its expiry a value is renewed, and how often a value without an expiry is.
const MARGIN: Duration = Duration::from_secs(300);
/// Limits the requests if a wrong clock makes new values seem expired.
const MIN_LIFETIME: Duration = Duration::from_secs(2);
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Renewable<T> {
    current: Mutex<Option<Expiring<T>>>,
    /// Locked during a renewal. The callers that wait for it share its failure.
    last_failure: tokio::sync::Mutex<Option<(Instant, Error)>>,
}

pub(super) struct Expiring<T> {
    value: T,
    renew_at: Instant,
    expires_at: Option<Instant>,
}

impl<T> Expiring<T> {
    pub fn new(value: T, lifetime: Option<Duration>) -> Self {
        let expires_at = lifetime.map(|lifetime| Instant::now() + lifetime.clamp(MIN_LIFETIME, MAX_LIFETIME));

        Expiring { value, renew_at: next_renewal(expires_at), expires_at }
    }
}

fn next_renewal(expires_at: Option<Instant>) -> Instant {
    let now = Instant::now();

    expires_at.map_or(now + MARGIN, |expiry| expiry - MARGIN.min(expiry.duration_since(now) / 2))
}

impl<T: Clone> Renewable<T> {
    pub fn empty() -> Self {
        Renewable { current: Mutex::new(None), last_failure: None.into() }
    }

    pub fn set(&self, value: Expiring<T>) {
        *self.current.lock() = Some(value);
    }

    pub fn discard_if(&self, is_rejected: impl FnOnce(&T) -> bool) {
        self.current.lock().take_if(|current| is_rejected(&current.value));
    }

    /// Runs `fetch` only if a renewal is due. If that fails, the old value stays in use until it expires.
    pub async fn get(&self, fetch: impl Future<Output = Result<Expiring<T>>>) -> Result<T> {
        if let Some(value) = self.fresh_value() {
            return Ok(value);
        }

        let called_at = Instant::now();
        let mut last_failure = self.last_failure.lock().await;

        if let Some(value) = self.fresh_value() {
            return Ok(value);
        }
        if let Some((_, error)) = last_failure.as_ref().filter(|(failed_at, _)| *failed_at > called_at) {
            return Err(error.clone());
        }

        match fetch.await {
            Ok(renewed) => Ok(self.current.lock().insert(renewed).value.clone()),
            Err(error) => {
                *last_failure = Some((Instant::now(), error.clone()));
                self.postpone_renewal().ok_or(error)
            }
        }
    }

    fn fresh_value(&self) -> Option<T> {
        let current = self.current.lock();

        current.as_ref().filter(|current| Instant::now() < current.renew_at).map(|current| current.value.clone())
    }

    /// Returns the value if it is still valid.
    fn postpone_renewal(&self) -> Option<T> {
        let mut current = self.current.lock();
        let valid = current.as_mut().filter(|current| current.expires_at.is_none_or(|time| Instant::now() < time))?;

        valid.renew_at = next_renewal(valid.expires_at);
        Some(valid.value.clone())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    async fn issue(value: u32) -> Result<Expiring<u32>> {
        Ok(Expiring::new(value, Some(60 * MINUTE)))
    }

    async fn time_out() -> Result<Expiring<u32>> {
        sleep(MINUTE).await;
        Err(Error::other("timed out"))
    }

    #[tokio::test(start_paused = true)]
    async fn renews_early_and_keeps_a_valid_value_through_an_outage() {
        let cache = Renewable::empty();
        assert_eq!(cache.get(issue(1)).await.unwrap(), 1);

        advance(54 * MINUTE).await;
        assert_eq!(cache.get(issue(2)).await.unwrap(), 1);

        advance(2 * MINUTE).await;
        assert_eq!(cache.get(issue(2)).await.unwrap(), 2);

        advance(56 * MINUTE).await;
        assert_eq!(cache.get(time_out()).await.unwrap(), 2);

        advance(4 * MINUTE).await;
        assert_eq!(cache.get(time_out()).await.unwrap_err().message, "timed out");
        assert_eq!(cache.get(issue(3)).await.unwrap(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_callers_share_a_failure() {
        let cache = Renewable::empty();
        let started = Instant::now();

        let (first, second) = tokio::join!(cache.get(time_out()), cache.get(time_out()));

        assert!(first.is_err() && second.is_err());
        assert!(started.elapsed() < 2 * MINUTE);
    }
}
