//! Limits the number of threads that the connectors and tasks of one worker start for themselves.

use std::io;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of threads. With Linux's default `vm.max_map_count`, a process aborts at about twice as many
/// threads.
const THREADS_MAX: u32 = 8000;

/// The number of threads that may still be started. Clones share the budget.
#[derive(Clone)]
pub struct ThreadBudget(Arc<Semaphore>);

impl Default for ThreadBudget {
    fn default() -> Self {
        ThreadBudget(Arc::new(Semaphore::new(THREADS_MAX as usize)))
    }
}

impl ThreadBudget {
    /// Takes threads out of the budget until the permit is dropped.
    pub fn reserve(&self, count: u32) -> io::Result<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(count).map_err(|_| {
            io::Error::other(format!(
                "the tasks of this worker already use its limit of {THREADS_MAX} threads; lower tasks.max or add \
                 workers, then restart the failed tasks"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::executor::{self, PluginExecutor, Threading};
    use connect_metrics::Metrics;

    #[test]
    fn blocking_plugin_does_not_start_beyond_the_thread_limit() {
        let runtime = executor::plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let start = |threading| {
            executor::start(&executor, threading, "pump", Arc::default(), async { Ok(()) }, |_| {}).map(drop)
        };
        let all = executor.thread_budget.reserve(THREADS_MAX).unwrap();
        assert!(start(Threading::Blocking).unwrap_err().to_string().contains("lower tasks.max"));
        start(Threading::Shared).unwrap();
        drop(all);
        start(Threading::Blocking).unwrap();
    }
}
