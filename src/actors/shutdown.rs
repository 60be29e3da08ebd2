//! Records the request to shut the worker down. The request is shared state rather than a message, because a message
//! could be lost in a full queue or in a herder crash. Every herder checks the state, including one that starts after
//! the request.

use std::sync::Arc;

use tokio::sync::watch;

use crate::runtime::lease;
use connect_cluster::Millis;

/// Explains the consequences of an unclean shutdown to the operator.
pub const UNCLEAN_SHUTDOWN_NOTE: &str = "This worker's member record remains in the config topic, which does no harm: \
                                         the next start replaces it. Records whose offsets were not committed will \
                                         be sent or delivered again";

/// Records whether and when shutdown was requested. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Shutdown(Arc<watch::Sender<Option<Millis>>>);

impl Shutdown {
    /// Requests shutdown. Only the first call sets the time, so repeated requests do not extend any deadline.
    pub fn request(&self) {
        let now = lease::now();

        self.0.send_if_modified(|requested| {
            if requested.is_some() {
                return false;
            }

            *requested = Some(now);
            true
        });
    }

    /// Returns when shutdown was requested, if it was.
    pub fn requested_at(&self) -> Option<Millis> {
        *self.0.borrow()
    }

    /// Waits until shutdown is requested. Returns immediately if it already was.
    pub async fn requested(&self) {
        // `self` owns the sender, so the wait cannot fail.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_reaches_late_waiters_and_keeps_first_timestamp() {
        let shutdown = Shutdown::default();
        assert_eq!(shutdown.requested_at(), None);
        let waiting = tokio::spawn({
            let shutdown = shutdown.clone();
            async move { shutdown.requested().await }
        });
        shutdown.request();
        let first = shutdown.requested_at();
        assert!(first.is_some());
        shutdown.clone().request();
        assert_eq!(shutdown.requested_at(), first);
        waiting.await.unwrap();
        shutdown.requested().await;
    }
}
