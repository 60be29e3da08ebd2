//! Decides which requests to send, and what their responses mean. The caller supplies the time and the connections.
//!
//! The `reader` fetches batches from the source, and the `writer` keeps them in each partition's `outbox` until the
//! target has stored them. Each has its own view of a `cluster`.

mod clock;
mod cluster;
mod errors;
mod interruption;
mod outbox;
mod reader;
mod requests;
mod session;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use self::interruption::Interruption;
use self::reader::{Read, Reader};
use self::writer::Writer;
use crate::memory::Memory;
use crate::protocol::{Request, Response};
use crate::settings::Address;
use crate::{Event, Obstacle, Position, SourceSettings, TargetSettings};
pub use clock::Clock;

/// The memory for batches between nearby clusters. It holds two fetches, so that one is written while the next is read.
const WINDOW_BYTES_MIN: usize = 4 << 20;
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// The rate for which the window grows with the round trips, in bytes per millisecond.
const WINDOW_BYTES_PER_MS: usize = 200_000;

/// How long a client that must end tries to finish the batches that it has sent.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
const OBSTACLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a lapsed permission is checked. No event announces its renewal or its expiry.
const PERMISSION_INTERVAL: Duration = Duration::from_millis(100);

/// A partition to copy. It has the same number in both clusters.
#[derive(Debug, Clone)]
pub struct CopiedPartition {
    pub source_topic: String,
    pub remote_topic: String,
    pub partition: i32,
}

/// Where to start reading a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Beginning,
    End,
    At(Position),
}

/// What the client may do, from the most to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    Copy,
    /// Only finish the batches that have been sent, as during a pause or a graceful stop.
    Finish,
    /// Send nothing, but wait for the open requests.
    Hold,
    /// Send nothing, and close the connections, because another worker may take over.
    Abort,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    Source,
    Target,
}

/// Identifies a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub side: Side,
    link: usize,
}

/// A request to send. A peer's address changes only while it has no open request.
pub struct Outgoing {
    pub peer: Peer,
    pub address: Address,
    pub request: Request,
}

/// What a connection reports.
pub enum Reply {
    Connected {
        round_trip: Duration,
    },
    /// The response to the oldest open request.
    Response {
        response: Box<Response>,
        elapsed: Duration,
    },
    /// The connection has ended. The broker may or may not have handled the open requests.
    Closed(String),
    /// The connection has ended before its first request, because the broker lacks a version.
    Unsupported(String),
}

pub struct Engine {
    reader: Reader,
    writer: Writer,
    memory: Memory,
    buffer_bytes: Option<usize>,
    events: Vec<Event>,
    interruption: Interruption,
    had_obstacle: bool,
    obstacles_due_at: Instant,
    /// Why the client must end, and since when.
    unsupported: Option<(String, Instant)>,
    has_stopped: bool,
}

impl Engine {
    pub fn new(
        source: Arc<SourceSettings>,
        target: Arc<TargetSettings>,
        copies: &[CopiedPartition],
        now: Instant,
    ) -> Engine {
        let memory = Memory::default();

        Engine {
            buffer_bytes: target.buffer_bytes,
            reader: Reader::new(source, copies, now),
            writer: Writer::new(target, copies, memory.clone(), now),
            memory,
            events: Vec::new(),
            interruption: Interruption::default(),
            had_obstacle: false,
            obstacles_due_at: now,
            unsupported: None,
            has_stopped: false,
        }
    }

    /// Returns the account to which fetch responses must be charged.
    pub fn memory(&self) -> Memory {
        self.memory.clone()
    }

    pub fn add(&mut self, index: usize, start: Start, max_bytes: Option<usize>, now: Instant) {
        let start = self.writer.open(index, start, max_bytes, now);
        self.reader.add(index, start, now);
    }

    pub fn remove(&mut self, index: usize) {
        self.reader.remove(index);
        self.writer.close(index, None);
    }

    pub fn abandon(&mut self, index: usize) {
        self.remove(index);
        self.writer.discard_unsent(index);
    }

    pub fn resume(&mut self) {
        self.interruption.end_check();
    }

    pub fn take_events(&mut self) -> impl Iterator<Item = Event> {
        self.events.drain(..)
    }

    /// Returns whether a request with batches is open.
    pub fn is_producing(&self) -> bool {
        self.writer.is_producing()
    }

    pub fn is_settled(&self) -> bool {
        self.writer.is_settled()
    }

    pub fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Returns the requests to send. Must be called after each other call, and at the clock's next wake-up.
    pub fn poll(&mut self, clock: &mut Clock, mut permission: Permission) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();

        if let Some((reason, since)) = &self.unsupported {
            let is_over = self.is_settled() || clock.has_reached(*since + FINISH_TIMEOUT);
            if is_over && !self.is_producing() {
                self.events.push(Event::Unsupported(reason.clone()));
                self.has_stopped = true;
                return outgoing;
            }

            permission = permission.max(if is_over { Permission::Hold } else { Permission::Finish });
        }

        let permission = self.interruption.limit(permission, &mut self.events);
        let window_bytes = self.window_bytes();
        match permission {
            Permission::Copy | Permission::Finish => {
                self.writer.poll(clock, permission == Permission::Copy, window_bytes, &mut outgoing);
            }
            Permission::Hold | Permission::Abort => {
                clock.has_reached(clock.now + PERMISSION_INTERVAL);
            }
        }

        if permission == Permission::Copy {
            let fetch_bytes =
                (self.memory.used_bytes() < window_bytes).then_some(WINDOW_BYTES_MAX.min(window_bytes) / 2);
            let reads = self.reader.poll(clock, fetch_bytes, &mut outgoing);
            self.pass_on(reads, clock.now);
        }

        for index in self.writer.finish_idle(&mut self.events) {
            self.reader.remove(index);
        }

        self.report_obstacles(clock, permission);
        outgoing
    }

    pub fn on_reply(&mut self, peer: Peer, reply: Reply, now: Instant) {
        if let Reply::Unsupported(reason) = &reply {
            self.unsupported.get_or_insert_with(|| (reason.clone(), now));
        }

        match peer.side {
            Side::Source => {
                let reads = self.reader.on_reply(peer.link, reply, now);
                self.pass_on(reads, now);
            }
            Side::Target => {
                let unsupported = self.writer.on_reply(peer.link, reply, now, &mut self.events).err();
                self.unsupported = self.unsupported.take().or(unsupported.map(|reason| (reason, now)));
            }
        }
    }

    fn pass_on(&mut self, reads: Vec<(usize, Read)>, now: Instant) {
        for (index, read) in reads {
            match read {
                Read::Batches(batches) => self.events.extend(self.writer.push(index, batches, now)),
                Read::End(position) => self.writer.note_end(index, position),
                Read::Interrupted => self.interruption.begin(),
                Read::Failed(failure) => self.writer.close(index, Some(failure)),
            }
        }
    }

    /// Returns how much memory the batches may take before fetching pauses.
    fn window_bytes(&self) -> usize {
        let round_trips_ms = (self.reader.round_trip() + self.writer.round_trip()).as_millis() as usize;
        let for_links = WINDOW_BYTES_MIN + round_trips_ms * WINDOW_BYTES_PER_MS;

        self.buffer_bytes.unwrap_or(for_links.min(WINDOW_BYTES_MAX))
    }

    fn report_obstacles(&mut self, clock: &mut Clock, permission: Permission) {
        if !clock.has_reached(self.obstacles_due_at) {
            return;
        }
        self.obstacles_due_at = clock.now + OBSTACLE_INTERVAL;

        let has_lasted = |obstacle: &Obstacle| clock.now >= obstacle.since + OBSTACLE_INTERVAL;
        let (reading, writing) = match permission {
            Permission::Copy => (self.reader.obstacle().filter(has_lasted), self.writer.obstacle().filter(has_lasted)),
            _ => {
                self.writer.reset_wait_times(clock.now);
                (None, None)
            }
        };

        let has_obstacle = reading.is_some() || writing.is_some();
        if std::mem::replace(&mut self.had_obstacle, has_obstacle) || has_obstacle {
            self.events.push(Event::Obstacles { reading, writing });
        }
    }
}
