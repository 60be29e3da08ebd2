//! Lets task runners that share Tokio threads yield to each other, without `tokio::task::yield_now`.
//!
//! Tokio wakes a task that called `yield_now` only when its thread has nothing else to do, and no other thread can
//! steal the task until then. A neighbouring task that computes for minutes, or hangs, would delay the yielding task
//! for just as long.

use std::future::poll_fn;
use std::task::Poll;

use tokio::task::coop::{consume_budget, has_budget_remaining};

/// Yields to the tasks queued on this thread. Any thread may resume the caller.
pub(super) async fn yield_stealable() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Charges one batch to Tokio's cooperative budget, and yields when the budget runs out. A task that is catching up
/// needs this: it always has input ready, so none of its other await points would yield.
pub(super) async fn consume_batch_budget() {
    consume_budget().await;
    // If that call used up the budget, a second call yields here. Otherwise the caller's next await would yield,
    // possibly between a lease check and a write.
    if !has_budget_remaining() {
        consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn yielded_task_resumes_even_if_next_task_hangs() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let (resumed_tx, resumed_rx) = mpsc::channel();
        let (_block_tx, block_rx) = mpsc::channel::<()>();
        runtime.spawn(async move {
            // This task runs next on the same thread.
            tokio::spawn(async move { block_rx.recv() });
            yield_stealable().await;
            resumed_tx.send(()).unwrap();
        });
        let outcome = resumed_rx.recv_timeout(Duration::from_secs(20));
        runtime.shutdown_background();
        assert_eq!(outcome, Ok(()));
    }
}
