//! Defines the results of a translation.

use std::fmt;
use std::ops::Range;

/// A place between two records of the source partition, and the same place in the remote partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Point {
    pub upstream: i64,
    pub downstream: i64,
}

/// Where a group continues in the remote partition. Every offset is safe, and inside the remote log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Translation {
    /// At the copy of the record that the group would read next, or where that copy will be written. The group repeats
    /// only records that the remote partition holds twice.
    Exact {
        offset: i64,
    },
    /// At an earlier offset, from which the group repeats at most `repeats` records.
    Earlier {
        offset: i64,
        repeats: u64,
        reason: Reason,
    },
    /// The group has consumed records that have no copy yet. It repeats them if it continues at `offset`.
    NotCopied {
        offset: i64,
    },
    Unknown(Unknown),
}

impl Translation {
    /// Returns a translation that is exact if the group cannot repeat anything.
    pub(crate) fn with_repeats(offset: i64, repeats: i64, reason: Reason) -> Translation {
        match repeats {
            ..=0 => Translation::Exact { offset },
            _ => Translation::Earlier { offset, repeats: repeats.unsigned_abs(), reason },
        }
    }

    pub fn offset(&self) -> Option<i64> {
        match *self {
            Translation::Exact { offset } | Translation::Earlier { offset, .. } | Translation::NotCopied { offset } => {
                Some(offset)
            }
            Translation::Unknown(_) => None,
        }
    }
}

/// Why a translation is not exact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// The search goes on in the next call.
    Pending,
    /// Reading the records failed with this error.
    Unreadable(String),
    /// The source partition no longer has the group's offset.
    Expired,
    /// The records of the two partitions cannot be matched.
    Ambiguous,
    /// The offset points to a record that is not a copy, and that the group has therefore never seen.
    ForeignRecords,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Pending => f.write_str("the search for the copy has not finished"),
            Reason::Unreadable(error) => write!(f, "the records cannot be compared: {error}"),
            Reason::Expired => f.write_str("the source partition no longer has the records at the group's offset"),
            Reason::Ambiguous => f.write_str("the records cannot be matched with their copies"),
            Reason::ForeignRecords => f.write_str("another producer has written between the copies"),
        }
    }
}

/// Why a partition has no translation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unknown {
    /// The source partition does not exist, or nothing suggests that it is being copied.
    NotMirrored,
    /// The source connector has copied the partition, but this remote partition does not exist.
    NoRemotePartition(String),
    /// The offset syncs describe copies that are not in this remote partition.
    WrongSyncs(String),
    /// The start and end offsets could not be fetched, because of this error.
    Unavailable(String),
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unknown::NotMirrored => f.write_str("the partition is not being copied"),
            Unknown::NoRemotePartition(remote) => write!(
                f,
                "the remote partition {remote} does not exist; give the source and checkpoint connectors the same \
                 replication.policy.class, aliases and topics"
            ),
            Unknown::WrongSyncs(remote) => write!(
                f,
                "the copies are not in partition {remote}; give the source and checkpoint connectors the same \
                 replication.policy.class, remove transformations that rename topics, or copy the topic again if it \
                 was recreated or has lost its last records"
            ),
            Unknown::Unavailable(error) => f.write_str(error),
        }
    }
}

/// How far a source partition has been copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyProgress {
    /// The offsets of the source partition, up to its high watermark.
    pub source: Range<i64>,
    pub remote: Range<i64>,
    /// The number of offsets at the end of the source partition that are not known to be copied. Copies that were
    /// deleted further back do not count.
    pub uncopied: u64,
    /// The first remote offset between two copies that is known to hold another producer's record.
    pub foreign: Option<i64>,
    /// The source offset before which the target has lost copies that it had acknowledged.
    pub lost_before: Option<i64>,
    /// Whether the source task is known to have skipped a record that the source may still have.
    pub has_skips: bool,
    /// The last few restarts of the source task.
    pub restarts: Vec<Restart>,
    /// Whether the source task has suspended the partition, and has copied nothing since.
    pub is_suspended: bool,
}

/// The last record that a source task is known to have copied before it restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restart {
    pub upstream: i64,
    pub downstream: i64,
    /// The source offset of the first copy after the restart.
    pub resumed_at: i64,
    /// The remote offset of that copy.
    pub next_downstream: i64,
}
