//! Implements the queue of pending simulation messages, ordered by arrival time.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::clock::Micros;
use super::messages::Message;

struct QueueEntry {
    at: Micros,
    sequence: u64,
    /// Boxed because the heap moves its entries frequently.
    message: Box<Message>,
}

impl PartialEq for QueueEntry {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.sequence) == (other.at, other.sequence)
    }
}

impl Eq for QueueEntry {}

impl PartialOrd for QueueEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for QueueEntry {
    /// Reversed, so that the max-heap returns the earliest entry.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

/// The pending messages. Messages with the same arrival time are returned in send order, so that each seed is
/// deterministic.
#[derive(Default)]
pub(super) struct EventQueue {
    entries: BinaryHeap<QueueEntry>,
    last_sequence: u64,
}

impl EventQueue {
    pub(super) fn push(&mut self, at: Micros, message: Message) {
        self.last_sequence += 1;
        self.entries.push(QueueEntry { at, sequence: self.last_sequence, message: Box::new(message) });
    }

    /// Removes and returns the next message with its arrival time.
    pub(super) fn pop(&mut self) -> Option<(Micros, Message)> {
        self.entries.pop().map(|queued| (queued.at, *queued.message))
    }
}
