//! Sends the requests of one task to its store, with retries and a limit on concurrency.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::store::{Store, StoreErrorKind, StoreResult};

const REQUESTS_IN_FLIGHT: usize = 32;

const FILES_IN_FLIGHT: usize = 16;

const BACKOFF_MAX: Duration = Duration::from_secs(30);

pub(crate) struct StoreClient {
    pub(crate) store: Arc<dyn Store>,
    /// Limits how many finished files are uploaded at once, since each may hold a connection between its requests.
    pub(super) file_permits: Semaphore,
    request_permits: Semaphore,
    initial_backoff: Duration,
    last_error: Mutex<Option<String>>,
}

impl StoreClient {
    pub(crate) fn new(store: Arc<dyn Store>, initial_backoff: Duration) -> Arc<Self> {
        Arc::new(StoreClient {
            store,
            file_permits: Semaphore::new(FILES_IN_FLIGHT),
            request_permits: Semaphore::new(REQUESTS_IN_FLIGHT),
            initial_backoff: initial_backoff.max(Duration::from_millis(1)),
            last_error: Mutex::default(),
        })
    }

    /// Sends a request until it succeeds or fails with an error that is not transient. There is no limit on the
    /// attempts, because the records wait in Kafka meanwhile.
    pub(crate) async fn retry<T, F>(&self, request: impl Fn() -> F) -> StoreResult<T>
    where
        F: Future<Output = StoreResult<T>>,
    {
        let mut failures = 0;
        loop {
            let permit = self.request_permits.acquire().await;
            let error = match request().await {
                Err(error) if error.kind == StoreErrorKind::Transient => error,
                result => {
                    if failures > 0 {
                        *self.last_error.lock() = None;
                    }
                    return result;
                }
            };
            drop(permit);
            tracing::warn!(%error, "a request to the store failed; retrying");
            *self.last_error.lock() = Some(error.message);
            let delay = connect_backoff::exponential(self.initial_backoff, failures, BACKOFF_MAX);
            tokio::time::sleep(delay.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Returns the error of a request that is being retried.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }
}
