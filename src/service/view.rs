//! Brings this worker's view of the cluster up to date for a read, and finds out whether that has failed.
//!
//! A response from an old view carries the view's age. An old view cannot show that something does not exist, and a
//! client would take a 404 for a deletion, so such a request fails as unavailable instead.

use std::time::Duration;

use super::{CATCH_UP_TIMEOUT, HerderError, HerderResult, RequestContext};
use crate::actors::herder::SharedView;

/// The topics that a response is built from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewScope {
    /// The config topic. An offline partition of the status topic does not affect the response.
    Config,
    ConfigAndStatus,
}

impl RequestContext {
    /// Reads everything that other workers wrote before this call, unless the brokers are too slow. This gives
    /// read-your-writes consistency to a client that sends each request to a different worker.
    ///
    /// Returns the age of the view if it is old: if it could not be updated, and is older than the fence timeout.
    pub(super) async fn catch_up_view(&self, scope: ViewScope) -> HerderResult<Option<Duration>> {
        let (view, fence_timeout) = (&self.stores.view, self.deps.config.worker_fence_timeout);
        let age = || if scope == ViewScope::Config { view.config_age() } else { view.age() };

        let needs_read = self.state.members().len() > 1 || age() >= fence_timeout;
        let has_read = needs_read && self.try_reading_to_end(scope).await;
        if view.is_evicted() {
            return Err(evicted_error());
        }

        let current_below = if has_read { SharedView::trusted_age(fence_timeout) } else { fence_timeout };
        Ok(Some(age()).filter(|age| needs_read && *age >= current_below))
    }

    async fn try_reading_to_end(&self, scope: ViewScope) -> bool {
        let status = async {
            match scope {
                ViewScope::Config => Ok(()),
                ViewScope::ConfigAndStatus => self.stores.status.log().read_to_end(CATCH_UP_TIMEOUT).await,
            }
        };

        let read = tokio::try_join!(self.stores.config.log().read_to_end(CATCH_UP_TIMEOUT), status);
        if let Err(error) = &read {
            tracing::debug!(%error, "the response may not include the latest writes of other workers");
        }
        read.is_ok()
    }
}

fn evicted_error() -> HerderError {
    HerderError::Unavailable(
        "this worker was evicted from the cluster and has not rejoined yet; send the request to another worker, or \
         retry later. If this lasts, check that the worker can reach Kafka and the other workers"
            .into(),
    )
}

/// Adapts the error of a request that was served from a view of this age.
pub(super) fn old_view_error(error: HerderError, age: Duration, bootstrap_servers: &str) -> HerderError {
    let HerderError::NotFound(message) = error else { return error };
    HerderError::Unavailable(format!(
        "this worker cannot tell whether the resource exists, because it has been unable to read the internal topics \
         to the end from Kafka at {bootstrap_servers} for {:.1} s; send the request to another worker, or retry later \
         (last known state: {message})",
        age.as_secs_f64()
    ))
}
