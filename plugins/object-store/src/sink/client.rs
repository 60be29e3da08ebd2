//! Sends the requests of one task to its store, with retries and a limit on concurrency.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::store::{Store, StoreErrorKind, StoreResult};

const REQUESTS_IN_FLIGHT: usize = 32;

const FILES_IN_FLIGHT: usize = 16;

const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// How long a request must keep failing to count as an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(10);

pub(crate) struct StoreClient {
    pub(crate) store: Arc<dyn Store>,
    /// Limits how many finished files are uploaded at once, since each may hold a connection between its requests.
    pub(super) file_permits: Semaphore,
    request_permits: Semaphore,
    initial_backoff: Duration,
    last_error: Mutex<Option<String>>,
    /// The latest error of each request that has been failing for [`OUTAGE_MIN`].
    outages: Mutex<BTreeMap<u64, String>>,
}

/// Keeps the error of a request in [`StoreClient::outages`] until the request ends or is cancelled.
struct FailingRequest<'a> {
    client: &'a StoreClient,
    id: u64,
    since: Instant,
}

impl FailingRequest<'_> {
    fn record(&self, error: &str) {
        if self.since.elapsed() >= OUTAGE_MIN {
            self.client.outages.lock().insert(self.id, error.to_owned());
        }
    }
}

impl Drop for FailingRequest<'_> {
    fn drop(&mut self) {
        self.client.outages.lock().remove(&self.id);
    }
}

impl StoreClient {
    pub(crate) fn new(store: Arc<dyn Store>, initial_backoff: Duration) -> Arc<Self> {
        Arc::new(StoreClient {
            store,
            file_permits: Semaphore::new(FILES_IN_FLIGHT),
            request_permits: Semaphore::new(REQUESTS_IN_FLIGHT),
            initial_backoff: initial_backoff.max(Duration::from_millis(1)),
            last_error: Mutex::default(),
            outages: Mutex::default(),
        })
    }

    /// Sends a request until it succeeds or fails with an error that is not transient. There is no limit on the
    /// attempts, because the records wait in Kafka meanwhile.
    pub(crate) async fn retry<T, F>(&self, request: impl Fn() -> F) -> StoreResult<T>
    where
        F: Future<Output = StoreResult<T>>,
    {
        let (mut failures, mut failing) = (0, None);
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
            let first_failure = || FailingRequest { client: self, id: fastrand::u64(..), since: Instant::now() };
            failing.get_or_insert_with(first_failure).record(&error.message);
            *self.last_error.lock() = Some(error.message);
            let delay = connect_backoff::exponential(self.initial_backoff, failures, BACKOFF_MAX);
            tokio::time::sleep(delay.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Returns the error of a request that has been failing for a while.
    pub(super) fn outage(&self) -> Option<String> {
        self.outages.lock().values().next().cloned()
    }

    /// Returns the error of a request that is being retried.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }
}
