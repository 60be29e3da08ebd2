//! Keeps a late offset commit from undoing an offset change or reset.
//!
//! The network can deliver a commit at any time, and the brokers cannot reject it, because it is not part of a
//! transaction. Readers reject it instead:
//!
//! * Each change of a connector's offsets starts a new *epoch*. A commit has a header with the epoch that its worker
//!   knew while the task still had its lease.
//! * The change also stores *fences*, which repeat its effect under other keys. A late commit cannot overwrite these,
//!   even through compaction.
//! * If the offset of a partition is from an earlier epoch than a fence that covers it, the fence decides.
//!
//! A record without the header always applies. Such records come from older releases, Java workers, other tools, and
//! exactly-once tasks, which the brokers fence.

use connect_backend::{Header, ProducerRecord};

const EPOCH_HEADER: &str = "offsets-epoch";

/// Separates a connector's name from the kind of fence. Connector names contain no control characters.
const SEPARATOR: char = '\t';

/// The number of times that a connector's offsets have been changed.
pub type Epoch = u64;

/// Which offsets a change affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeScope {
    /// Only the partitions that it lists.
    Listed,
    /// All partitions, including those that have no offset yet.
    All,
}

/// The kind of a fence. Fences are stored as the offsets of a connector that does not exist, so other readers ignore
/// them. Within an epoch, later kinds take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fence {
    /// All offsets were removed. The source partition and the offset are empty.
    Reset,
    /// The offset of this partition was removed. The offset is empty.
    Removed,
    /// This partition was set to this offset.
    Altered,
}

impl Fence {
    /// Returns the name under which the connector's fences of this kind are stored.
    pub(super) fn name(self, connector: &str) -> String {
        let kind = match self {
            Fence::Reset => "reset",
            Fence::Removed => "removed",
            Fence::Altered => "altered",
        };
        format!("{connector}{SEPARATOR}{kind}")
    }
}

/// Returns the connector that the offsets or fences with this name belong to.
pub(super) fn connector_of(name: &str) -> &str {
    name.split_once(SEPARATOR).map_or(name, |(connector, _)| connector)
}

/// Adds the epoch header to each record.
pub(super) fn with_epoch(mut records: Vec<ProducerRecord>, epoch: Epoch) -> Vec<ProducerRecord> {
    let header: Header = (EPOCH_HEADER.into(), Some(epoch.to_string().into()));
    records.iter_mut().for_each(|record| record.headers.push(header.clone()));
    records
}

/// Returns the epoch in a record's headers, if there is one.
pub(super) fn epoch_in(headers: &[Header]) -> Option<Epoch> {
    let (_, value) = headers.iter().find(|(name, _)| name == EPOCH_HEADER)?;
    str::from_utf8(value.as_ref()?).ok()?.parse().ok()
}
