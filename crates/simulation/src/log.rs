//! Simulates a compacted topic partition, and defines the records of the config and status topics.

use std::collections::BTreeSet;

use super::clock::Micros;
use super::names::UnitNumber;
use super::placement::{PlacementRequest, Traits};
use connect_cluster::{Horizon, Incarnation, MemberState, Nonce, OwnershipRecord};

/// The fields of a member's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberRecord {
    pub(super) nonce: Nonce,
    /// `None` in a `joined` record, whose own offset is the incarnation.
    pub(super) incarnation: Option<Incarnation>,
    pub(super) state: MemberState,
    pub(super) settled: bool,
    /// The advertised lease duration.
    pub(super) lease_ms: u64,
    pub(super) extension_ms: u64,
    pub(super) isolation_ms: u64,
    /// The number of the address at which the process listens.
    pub(super) address: u64,
    /// The earlier incarnation at the same address, whose departure this record confirms.
    pub(super) confirms: Option<Incarnation>,
    /// What the worker's profile says.
    pub(super) traits: Traits,
}

/// A connector's task set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskSet {
    pub(super) count: u32,
    /// The offset of the connector configuration that the set was generated for.
    pub(super) for_config_offset: i64,
}

/// A config topic record. A task set and its commit are modelled as one record, because they are written in one
/// transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConfigRecord {
    /// A member record, by worker number. `None` is a tombstone.
    Worker(usize, Option<MemberRecord>),
    /// The tombstone with which a worker leaves, and confirms the departure of this incarnation.
    Left(usize, Incarnation),
    /// A horizon record, which is a tombstone with a key of its own.
    Horizon(Horizon),
    /// A notice of this incarnation, by its index in the list of all notices. It is a tombstone too.
    Notice(Incarnation, usize),
    /// A connector configuration. The value counts the updates since creation, which makes a lost update detectable.
    /// `None` is a tombstone.
    Connector(usize, Option<u64>),
    /// A connector's target state: `true` for stopped, `false` for running.
    Stopped(usize, bool),
    /// A connector's committed task set.
    Tasks(usize, TaskSet),
    Placement(PlacementRequest),
    /// A record that only tests whether writes succeed, and has no other effect.
    TestWrite,
}

impl ConfigRecord {
    /// Returns the connector that the record belongs to, if any.
    pub(super) fn connector(&self) -> Option<usize> {
        match self {
            ConfigRecord::Worker(..)
            | ConfigRecord::Left(..)
            | ConfigRecord::Horizon(_)
            | ConfigRecord::Notice(..)
            | ConfigRecord::Placement(_)
            | ConfigRecord::TestWrite => None,
            ConfigRecord::Connector(connector, _)
            | ConfigRecord::Stopped(connector, _)
            | ConfigRecord::Tasks(connector, _) => Some(*connector),
        }
    }
}

/// A status topic record. An empty ownership record is a tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StatusRecord {
    pub(super) unit: UnitNumber,
    pub(super) ownership: OwnershipRecord,
}

/// The properties of a record that compaction uses.
pub(super) trait Keyed: Copy {
    type Key: Ord;
    fn key(&self) -> Self::Key;
    fn is_tombstone(&self) -> bool;
}

impl Keyed for ConfigRecord {
    /// The record type, and the number of the worker or connector.
    type Key = (u8, usize);

    fn key(&self) -> (u8, usize) {
        match self {
            ConfigRecord::Worker(id, _) | ConfigRecord::Left(id, _) => (0, *id),
            ConfigRecord::Connector(connector, _) => (1, *connector),
            ConfigRecord::Stopped(connector, _) => (2, *connector),
            ConfigRecord::Tasks(connector, _) => (3, *connector),
            ConfigRecord::TestWrite => (4, 0),
            ConfigRecord::Horizon(horizon) => (5, horizon.position as usize),
            ConfigRecord::Placement(PlacementRequest::Drain(worker, _)) => (6, *worker),
            ConfigRecord::Placement(PlacementRequest::Pin(unit, _)) => (7, *unit),
            ConfigRecord::Placement(PlacementRequest::Selector(connector, _)) => (8, *connector),
            ConfigRecord::Notice(from, _) => (9, from.0 as usize),
        }
    }

    fn is_tombstone(&self) -> bool {
        matches!(
            self,
            ConfigRecord::Worker(_, None)
                | ConfigRecord::Left(..)
                | ConfigRecord::Horizon(_)
                | ConfigRecord::Notice(..)
                | ConfigRecord::Connector(_, None)
                | ConfigRecord::TestWrite
        )
    }
}

impl Keyed for StatusRecord {
    type Key = UnitNumber;

    fn key(&self) -> UnitNumber {
        self.unit
    }

    fn is_tombstone(&self) -> bool {
        self.ownership == OwnershipRecord::Empty
    }
}

struct Entry<R> {
    at: Micros,
    /// `None` if compaction has removed the record. The offset stays occupied.
    record: Option<R>,
}

pub(super) struct PartitionLog<R> {
    entries: Vec<Entry<R>>,
}

impl<R: Keyed> PartitionLog<R> {
    pub(super) fn new() -> Self {
        PartitionLog { entries: Vec::new() }
    }

    /// Appends a record and returns its offset.
    pub(super) fn append(&mut self, record: R, now: Micros) -> i64 {
        self.entries.push(Entry { at: now, record: Some(record) });
        self.entries.len() as i64 - 1
    }

    /// Appends a record that only advances the end offset.
    pub(super) fn append_blank(&mut self, now: Micros) {
        self.entries.push(Entry { at: now, record: None });
    }

    pub(super) fn end(&self) -> usize {
        self.entries.len()
    }

    /// Returns the record at an offset, unless compaction has removed it.
    pub(super) fn get(&self, offset: usize) -> Option<R> {
        self.entries.get(offset)?.record
    }

    /// Removes what Kafka's log cleaner may remove, and returns the number of removed records.
    ///
    /// Among the records that are older than `lag`, only the last record of each key is kept. Tombstones below
    /// `read_by_all` are removed too, which models a tombstone retention that is longer than any reader's lag.
    pub(super) fn compact(&mut self, now: Micros, lag: Micros, read_by_all: usize) -> usize {
        let compactable_end = self.entries.partition_point(|entry| entry.at + lag <= now);
        let (mut seen, mut removed) = (BTreeSet::new(), 0);
        for (offset, entry) in self.entries[..compactable_end].iter_mut().enumerate().rev() {
            let Some(record) = entry.record else { continue };
            let superseded = !seen.insert(record.key());
            if superseded || (record.is_tombstone() && offset < read_by_all) {
                entry.record = None;
                removed += 1;
            }
        }
        removed
    }
}
