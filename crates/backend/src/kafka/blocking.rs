//! Provides a thread pool for blocking Kafka client calls.
//!
//! The caller's runtime is not used, because its shutdown would wait for calls in flight, which take their full timeout
//! while the brokers are down. This module's runtime is never shut down. It also reuses threads: a worker makes several
//! calls per second to renew its lease, and spawning a thread for each call took a third of an idle worker's CPU.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::{BackendError, Result};

/// Maximum number of concurrent calls. Every sink with a dedicated client may have one in flight while its brokers are
/// unresponsive.
const MAX_CONCURRENT_CALLS: usize = 100_000;

static RUNTIME: LazyLock<Result<Runtime>> = LazyLock::new(|| {
    let built =
        Builder::new_current_thread().thread_name("kafka-call").max_blocking_threads(MAX_CONCURRENT_CALLS).build();
    built.map_err(|error| BackendError::Fatal(format!("cannot create the thread pool for Kafka client calls: {error}")))
});

/// Starts a call. It runs to completion even if the returned handle is dropped.
pub(super) fn spawn<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Result<JoinHandle<T>> {
    let runtime = RUNTIME.as_ref().map_err(BackendError::clone)?;
    Ok(runtime.spawn_blocking(call))
}
