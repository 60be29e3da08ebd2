//! Implements a timer that works with any async runtime. A helper thread sleeps until the deadline and then wakes the
//! waiting future.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

pub(super) struct Timer {
    deadline: Instant,
    /// The waker shared with the timer thread, or `None` until a future first has to wait.
    waker: Option<Arc<Mutex<Waker>>>,
}

impl Timer {
    pub(super) fn new(duration: Duration) -> Self {
        Timer { deadline: Instant::now() + duration, waker: None }
    }

    pub(super) fn is_expired(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Returns the output of `future`, or `None` if the timer expires first.
    pub(super) async fn timeout<F: Future>(&mut self, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.poll(context).map(|()| None),
        })
        .await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Poll::Ready(());
        }
        let current_waker = context.waker().clone();
        match &self.waker {
            Some(waker) => *waker.lock().unwrap_or_else(PoisonError::into_inner) = current_waker,
            None => {
                let waker = self.waker.insert(Arc::new(Mutex::new(current_waker))).clone();
                thread::spawn(move || {
                    thread::sleep(remaining);
                    waker.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
                });
            }
        }
        Poll::Pending
    }
}
