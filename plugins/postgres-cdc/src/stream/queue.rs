//! Implements the bounded message queue between the task that reads the replication connection and the connector.

use std::sync::Arc;
use std::vec;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::error::{Result, StreamError};
use super::event::Message;

/// Messages that were received together.
#[derive(Default)]
pub(super) struct Batch {
    pub messages: Vec<Message>,
    /// The total memory size of the messages.
    pub bytes: usize,
    /// Whether the server sent the latest transaction long after its commit.
    pub has_backlog: bool,
}

/// Queue limits. The batch that reaches a limit is still accepted.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueueLimits {
    pub messages: usize,
    pub bytes: usize,
}

/// The sending half. Dropping it closes the queue.
pub(super) struct QueueSender(Arc<Queue>);

/// The receiving half.
pub(super) struct QueueReceiver {
    queue: Arc<Queue>,
    /// Messages that were dequeued as a batch but not returned yet.
    dequeued: vec::IntoIter<Message>,
    /// As of the last dequeued batch.
    pub has_backlog: bool,
}

struct Queue {
    limits: QueueLimits,
    state: Mutex<QueueState>,
    on_push: Notify,
    on_dequeue: Notify,
}

#[derive(Default)]
struct QueueState {
    batch: Batch,
    /// The error to return after the last message.
    error: Option<StreamError>,
}

pub(super) fn queue(limits: QueueLimits) -> (QueueSender, QueueReceiver) {
    let queue = Queue { limits, state: Mutex::default(), on_push: Notify::new(), on_dequeue: Notify::new() };
    let queue = Arc::new(queue);
    (QueueSender(queue.clone()), QueueReceiver { queue, dequeued: Vec::new().into_iter(), has_backlog: false })
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }
}

impl QueueSender {
    pub fn push(&self, batch: Batch) {
        if batch.messages.is_empty() {
            return;
        }
        let mut state = self.0.state();
        state.batch.bytes += batch.bytes;
        state.batch.has_backlog = batch.has_backlog;
        if state.batch.messages.is_empty() {
            state.batch.messages = batch.messages;
        } else {
            state.batch.messages.extend(batch.messages);
        }
        drop(state);
        self.0.on_push.notify_one();
    }

    pub fn has_capacity(&self) -> bool {
        let state = self.0.state();
        state.batch.messages.len() < self.0.limits.messages && state.batch.bytes < self.0.limits.bytes
    }

    /// Waits until messages have been dequeued. May return immediately because of an earlier dequeue.
    pub async fn wait_for_dequeue(&self) {
        self.0.on_dequeue.notified().await;
    }

    /// Closes the queue with an error, which is delivered after the last message. The first error wins.
    pub fn close_with(&self, error: StreamError) {
        let mut state = self.0.state();
        state.error = state.error.take().or(Some(error));
        drop(state);
        self.0.on_push.notify_one();
    }
}

impl Drop for QueueSender {
    fn drop(&mut self) {
        self.close_with(StreamError::disconnected("the stream ended unexpectedly"));
    }
}

impl QueueReceiver {
    /// Returns the next message. Once the queue is closed and empty, every call returns the error.
    pub async fn next(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.try_recv() {
                return Ok(message);
            }
            if let Some(error) = self.closing_error() {
                return Err(error);
            }
            self.queue.on_push.notified().await;
        }
    }

    /// Returns the next message if one is buffered.
    pub fn try_recv(&mut self) -> Option<Message> {
        if let Some(message) = self.dequeued.next() {
            return Some(message);
        }
        let batch = std::mem::take(&mut self.queue.state().batch);
        if batch.messages.is_empty() {
            return None;
        }
        self.queue.on_dequeue.notify_one();
        self.has_backlog = batch.has_backlog;
        self.dequeued = batch.messages.into_iter();
        self.dequeued.next()
    }

    /// Returns the closing error if no messages remain before it.
    fn closing_error(&self) -> Option<StreamError> {
        let state = self.queue.state();
        if state.batch.messages.is_empty() { state.error.clone() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::{Event, Lsn};

    const LIMITS: QueueLimits = QueueLimits { messages: 3, bytes: 100 };

    fn batch(lsns: std::ops::Range<u64>, bytes: usize) -> Batch {
        Batch {
            messages: lsns.map(|lsn| Message { lsn: Lsn(lsn), event: Event::Keepalive }).collect(),
            bytes,
            has_backlog: false,
        }
    }

    #[tokio::test]
    async fn messages_arrive_in_order_before_error() {
        let (sender, mut receiver) = queue(LIMITS);
        let consumer = tokio::spawn(async move {
            let mut lsns = vec![];
            loop {
                match receiver.next().await {
                    Ok(message) => lsns.push(message.lsn.0),
                    Err(error) => return (lsns, error, receiver.next().await),
                }
            }
        });
        sender.push(batch(0..2, 1));
        tokio::task::yield_now().await;
        sender.push(batch(2..3, 1));
        sender.push(batch(3..5, 1));
        sender.close_with(StreamError::stopped());
        drop(sender);
        let (lsns, error, again) = consumer.await.unwrap();
        assert_eq!(lsns, [0, 1, 2, 3, 4]);
        assert_eq!((error, again), (StreamError::stopped(), Err(StreamError::stopped())));
    }

    #[test]
    fn has_capacity_only_below_both_limits() {
        let (sender, mut receiver) = queue(LIMITS);
        sender.push(batch(0..2, 99));
        assert!(sender.has_capacity());
        sender.push(batch(2..3, 0));
        assert!(!sender.has_capacity());
        assert_eq!(receiver.try_recv().map(|message| message.lsn), Some(Lsn(0)));
        assert!(sender.has_capacity());
        sender.push(batch(3..4, 100));
        assert!(!sender.has_capacity());
    }

    #[tokio::test]
    async fn dequeue_wakes_waiting_sender() {
        let (sender, mut receiver) = queue(LIMITS);
        sender.push(batch(0..3, 0));
        let (_, message) = tokio::join!(sender.wait_for_dequeue(), receiver.next());
        assert_eq!(message.unwrap().lsn, Lsn(0));
    }

    #[tokio::test]
    async fn dropped_sender_yields_retriable_error() {
        let (sender, mut receiver) = queue(LIMITS);
        drop(sender);
        assert!(receiver.next().await.unwrap_err().is_retriable());
    }
}
