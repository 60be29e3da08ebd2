//! Queues record acknowledgements until they are sent to the JVM, for a Java source task that implements
//! `commitRecord`.

use bytes::Bytes;
use connect_api::RecordMetadata;
use connect_api::source::Acknowledgements;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::wire::{FrameBuilder, ToHost};

/// Queue length at which the task stops being polled. The queue can exceed this limit only by the number of records in
/// flight.
const QUEUED_MAX: usize = 1 << 20;

/// Maximum number of acknowledgements per frame.
const ACKS_PER_FRAME: usize = 1 << 16;

/// Encoded size of an acknowledgement: sequence number, partition and offset.
const ACK_BYTES: usize = 8 + 4 + 8;

#[derive(Default)]
pub struct AckQueue {
    /// The sequence number of each record, and where it was written.
    queue: Mutex<Vec<(u64, RecordMetadata)>>,
    notify: Notify,
}

impl AckQueue {
    fn lock(&self) -> MutexGuard<'_, Vec<(u64, RecordMetadata)>> {
        self.queue.lock()
    }

    /// Returns whether the queue is full because the JVM is not reading from it.
    pub fn is_full(&self) -> bool {
        self.lock().len() >= QUEUED_MAX
    }

    /// Waits for acknowledgements and returns them as a frame. Cancel safe.
    pub async fn next(&self) -> Bytes {
        loop {
            if let Some(frame) = self.take_frame() {
                return frame;
            }
            self.notify.notified().await;
        }
    }

    fn take_frame(&self) -> Option<Bytes> {
        let mut queue = self.lock();
        let count = queue.len().min(ACKS_PER_FRAME);
        if count == 0 {
            return None;
        }
        let mut out = FrameBuilder::with_capacity(ToHost::Ack, size_of::<i32>() + ACK_BYTES * count);
        out.count(count);
        for (sequence, RecordMetadata { partition, offset }) in queue.drain(..count) {
            out.i64(sequence as i64).i32(partition).i64(offset);
        }
        Some(out.finish())
    }
}

impl Acknowledgements for AckQueue {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        self.lock().extend_from_slice(records);
        // If no task is waiting, the permit is stored for the next call to `next`.
        self.notify.notify_one();
    }

    fn left_out(&self, records: &[u64]) {
        let not_written = RecordMetadata { partition: -1, offset: -1 };
        self.lock().extend(records.iter().map(|sequence| (*sequence, not_written)));
        self.notify.notify_one();
    }
}
