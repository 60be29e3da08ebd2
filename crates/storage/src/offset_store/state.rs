//! Keeps the offsets of all connectors in memory, and decides which record of a source partition applies. This module
//! does no I/O.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{FieldMap, SourceOffset, SourcePartition};

use super::{OffsetEntry, OffsetError};
use crate::float_keys::{floats_match, has_legacy_double, rounded_index_key};
use crate::offset_fences::{ChangeScope, Epoch, Fence, connector_of};
use crate::offset_records::{OffsetKey, canonical_bytes, decode_offset, encode_offset, record_error};
use crate::records::{NO_RECORD_OFFSET, RecordError};

struct StoredOffset {
    partition: SourcePartition,
    offset: SourceOffset,
    /// The source partition with sorted fields. See [`canonical_bytes`].
    canonical: Bytes,
    /// Increases with each record that is read.
    sequence: u64,
    /// The key in [`OffsetIndex::by_rounded_key`], if the partition has a float.
    rounded_index_key: Option<Bytes>,
    has_legacy_double: bool,
    /// The epoch in the record's header.
    epoch: Option<Epoch>,
}

/// The offsets of one connector, indexed by key bytes. Equal partitions can be stored under several keys, because Java
/// reorders the fields when offsets are altered with PATCH.
#[derive(Default)]
struct OffsetIndex {
    by_key: HashMap<Bytes, StoredOffset>,
    by_canonical: HashMap<Bytes, Vec<Bytes>>,
    /// Indexes the keys that contain a float, so that a key is found even if an older version formatted the float
    /// differently (see `float_keys.rs`).
    by_rounded_key: HashMap<Bytes, Vec<Bytes>>,
}

impl OffsetIndex {
    fn put(&mut self, key: Bytes, stored: StoredOffset) {
        if !self.by_key.contains_key(&key) {
            self.by_canonical.entry(stored.canonical.clone()).or_default().push(key.clone());
            if let Some(rounded) = &stored.rounded_index_key {
                self.by_rounded_key.entry(rounded.clone()).or_default().push(key.clone());
            }
        }
        self.by_key.insert(key, stored);
    }

    fn remove(&mut self, key: &Bytes) {
        let Some(stored) = self.by_key.remove(key) else { return };
        remove_from_index(&mut self.by_canonical, &stored.canonical, key);
        if let Some(rounded) = &stored.rounded_index_key {
            remove_from_index(&mut self.by_rounded_key, rounded, key);
        }
    }

    /// Finds the record of a source partition. A key with a legacy float spelling is preferred, then the exact key, and
    /// then the most recently read key with the same content.
    ///
    /// Writes reuse the key found here, so the current spelling is only written while no legacy key exists. If keys
    /// with both spellings exist, an older worker must have written the legacy key more recently. Read order cannot
    /// decide this, because the two keys can be in different partitions of the topic.
    fn find(&self, partition: &SourcePartition, key: &Bytes, canonical: &Bytes) -> Option<(&Bytes, &StoredOffset)> {
        self.preferred(self.legacy_keys(partition, canonical))
            .or_else(|| self.by_key.get_key_value(key))
            .or_else(|| self.preferred(self.by_canonical.get(canonical)?))
    }

    /// Returns the stored keys of a partition that spell a float in a legacy way.
    fn legacy_keys(&self, partition: &SourcePartition, canonical: &Bytes) -> Vec<&Bytes> {
        let candidates = rounded_index_key(partition).and_then(|rounded| self.by_rounded_key.get(&rounded));
        let is_legacy = |stored: &StoredOffset| {
            (stored.has_legacy_double || stored.canonical != *canonical) && floats_match(partition, &stored.partition)
        };
        candidates.into_iter().flatten().filter(|key| self.by_key.get(*key).is_some_and(is_legacy)).collect()
    }

    /// Chooses among equivalent keys: a legacy spelling first, then the most recently read.
    fn preferred<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> Option<(&Bytes, &StoredOffset)> {
        let records = keys.into_iter().filter_map(|key| self.by_key.get_key_value(key));
        records.max_by_key(|(_, stored)| (stored.has_legacy_double, stored.sequence))
    }
}

fn remove_from_index(index: &mut HashMap<Bytes, Vec<Bytes>>, index_key: &Bytes, key: &Bytes) {
    if let Some(keys) = index.get_mut(index_key) {
        keys.retain(|other| other != key);
        if keys.is_empty() {
            index.remove(index_key);
        }
    }
}

/// Tracks a key's records in Kafka partitions other than its home partition, which is the one that the key hashes to.
/// They were written before the topic gained partitions, or copied there by another tool. A record in the home
/// partition is always newer. `misplaced.rs` does the same for the status topic, with different precedence rules.
struct MisplacedRecords {
    partitions: BTreeSet<i32>,
    /// Whether these records determine the offset. They do until a record is read in the home partition.
    is_effective: bool,
}

/// The offsets of all connectors, shared by the topic and file stores.
#[derive(Default)]
pub(crate) struct OffsetState {
    connectors: HashMap<ByteString, OffsetIndex>,
    sequence: u64,
    /// Contains only keys that have misplaced records.
    misplaced: HashMap<Bytes, MisplacedRecords>,
    /// The highest epoch in the offsets and fences of each connector. Omits connectors whose offsets were never
    /// changed.
    epochs: HashMap<String, Epoch>,
}

impl OffsetState {
    /// Applies a stored key and value. `record_offset` is the Kafka offset of the record, and is used in errors.
    /// `epoch` is from the record's header.
    pub(crate) fn apply(
        &mut self,
        record_offset: i64,
        key: &Bytes,
        value: Option<&Bytes>,
        epoch: Option<Epoch>,
    ) -> Result<(), RecordError> {
        let OffsetKey { connector, partition: Some(partition) } = OffsetKey::decode(record_offset, key)? else {
            return Ok(());
        };
        if let Some(epoch) = epoch {
            let owner = connector_of(&connector);
            if epoch > self.epoch(owner) {
                self.epochs.insert(owner.to_owned(), epoch);
            }

            let replaced = self.connectors.get(&connector).and_then(|offsets| offsets.by_key.get(key));
            if replaced.is_some_and(|replaced| replaced.epoch > Some(epoch)) {
                tracing::info!(connector = owner, "ignoring an offset commit from before the offsets were changed");
                return Ok(());
            }
        }

        match decode_offset(record_offset, key, value)? {
            Some(offset) => {
                let canonical =
                    canonical_bytes(&partition).map_err(|reason| record_error(record_offset, key, reason))?;
                self.sequence += 1;
                // Copy the key, because a slice would keep the batch's whole buffer alive.
                let key = Bytes::copy_from_slice(key);
                let (partition, offset) = (Arc::new(partition), Arc::new(offset));
                let rounded_index_key = rounded_index_key(&partition);
                let has_legacy_double = rounded_index_key.is_some() && has_legacy_double(&key);
                let stored = StoredOffset {
                    partition,
                    offset,
                    canonical,
                    sequence: self.sequence,
                    rounded_index_key,
                    has_legacy_double,
                    epoch,
                };
                self.connectors.entry(connector).or_default().put(key, stored);
            }
            None => {
                if let Some(offsets) = self.connectors.get_mut(&connector) {
                    offsets.remove(key);
                    if offsets.by_key.is_empty() {
                        self.connectors.remove(&connector);
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn epoch(&self, connector: &str) -> Epoch {
        self.epochs.get(connector).copied().unwrap_or(0)
    }

    /// Returns the offset that applies to the partition of `stored`: its own, unless a later fence covers it.
    fn effective_offset(&self, connector: &str, stored: &StoredOffset) -> Option<SourceOffset> {
        let Some(epoch) = stored.epoch.filter(|epoch| *epoch < self.epoch(connector)) else {
            return Some(stored.offset.clone());
        };

        let find = |kind: Fence| {
            let name = kind.name(connector);
            let partition = if kind == Fence::Reset { Arc::new(FieldMap::new()) } else { stored.partition.clone() };
            let (key, canonical) = encode_partition(&name, &partition).ok()?;
            let (_, fence) = self.connectors.get(name.as_str())?.find(&partition, &key, &canonical)?;
            (fence.epoch > Some(epoch)).then_some((kind, fence))
        };
        let fences = [Fence::Reset, Fence::Removed, Fence::Altered].into_iter().filter_map(find);

        match fences.max_by_key(|(kind, fence)| (fence.epoch, *kind)) {
            None => Some(stored.offset.clone()),
            Some((Fence::Altered, fence)) => Some(fence.offset.clone()),
            Some((Fence::Reset | Fence::Removed, _)) => None,
        }
    }

    /// Returns a deletion for each stored offset that a fence has removed.
    pub(super) fn hidden(&self, connector: &str) -> Vec<OffsetEntry> {
        let Some(offsets) = self.connectors.get(connector) else { return Vec::new() };
        let stored = offsets.by_canonical.values().filter_map(|keys| offsets.preferred(keys));
        let hidden = stored.filter(|(_, stored)| self.effective_offset(connector, stored).is_none());

        hidden.map(|(_, stored)| (stored.partition.clone(), None)).collect()
    }

    /// Returns the entries of each kind of fence for a change. A reset deletes the fences that it supersedes.
    pub(super) fn fences(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
    ) -> [(Fence, Vec<OffsetEntry>); 3] {
        let empty = || Arc::new(FieldMap::new());
        let (mut altered, mut removed): (Vec<_>, Vec<_>) =
            entries.iter().cloned().partition(|(_, offset)| offset.is_some());
        if scope == ChangeScope::Listed {
            removed.iter_mut().for_each(|(_, offset)| *offset = Some(empty()));
            return [(Fence::Reset, Vec::new()), (Fence::Removed, removed), (Fence::Altered, altered)];
        }

        let deletions = |kind: Fence| -> Vec<OffsetEntry> {
            self.all(&kind.name(connector)).into_iter().map(|(partition, _)| (partition, None)).collect()
        };
        let kept: HashSet<_> = altered.iter().filter_map(|(partition, _)| canonical_bytes(partition).ok()).collect();
        let is_superseded =
            |(partition, _): &OffsetEntry| !canonical_bytes(partition).is_ok_and(|key| kept.contains(&key));
        altered.extend(deletions(Fence::Altered).into_iter().filter(is_superseded));

        let reset = vec![(empty(), Some(empty()))];
        [(Fence::Reset, reset), (Fence::Removed, deletions(Fence::Removed)), (Fence::Altered, altered)]
    }

    /// Tracks a record read from the Kafka partition `partition`, and returns whether to apply it. `home_partition` is
    /// the one that its key hashes to.
    pub(super) fn should_apply(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        partition: i32,
        home_partition: i32,
    ) -> bool {
        if partition == home_partition {
            if let Some(misplaced) = self.misplaced.get_mut(key) {
                misplaced.is_effective = false;
            }
            return true;
        }
        let is_effective = !self.contains_key(key);
        // Copy the key, because a slice would keep the batch's whole buffer alive.
        let misplaced = self.misplaced.entry(Bytes::copy_from_slice(key));
        let misplaced = misplaced.or_insert_with(|| MisplacedRecords { partitions: BTreeSet::new(), is_effective });
        match value {
            Some(_) => misplaced.partitions.insert(partition),
            None => misplaced.partitions.remove(&partition),
        };
        misplaced.is_effective
    }

    pub(super) fn contains_key(&self, key: &Bytes) -> bool {
        let offsets = OffsetKey::decode(NO_RECORD_OFFSET, key).ok().and_then(|key| self.connectors.get(&key.connector));
        offsets.is_some_and(|offsets| offsets.by_key.contains_key(key))
    }

    /// Returns the Kafka partitions whose misplaced records for `key` can be deleted when `value` is written.
    pub(super) fn obsolete_partitions(&self, key: &Bytes, value: Option<&Bytes>) -> impl Iterator<Item = i32> {
        // Keep effective records until a newer offset has been stored. If the deletion succeeded and the write failed,
        // the source would start from the beginning.
        let misplaced = self.misplaced.get(key).filter(|misplaced| value.is_none() || !misplaced.is_effective);
        misplaced.into_iter().flat_map(|misplaced| misplaced.partitions.iter().copied())
    }

    /// Returns the keys and values that store these offsets. A known source partition reuses its existing key. Deleting
    /// its offset deletes every key that it is stored under.
    pub(crate) fn changes(&self, connector: &str, entries: &[OffsetEntry]) -> Result<Vec<Change>, OffsetError> {
        let unstorable_error =
            |what| move |reason| OffsetError::Unstorable { connector: connector.to_owned(), what, reason };
        let mut changes = Vec::with_capacity(entries.len());
        for (partition, offset) in entries {
            let (key, canonical) = encode_partition(connector, partition)?;
            let value =
                offset.as_deref().map(encode_offset).transpose().map_err(unstorable_error("a source offset"))?;
            let offsets = self.connectors.get(connector);
            let found = offsets.and_then(|offsets| Some((offsets, offsets.find(partition, &key, &canonical)?)));
            let Some((offsets, (found_key, stored))) = found else {
                changes.push((key, value));
                continue;
            };
            let same_content = offsets.by_canonical.get(&canonical).into_iter().flatten();
            let mut obsolete = BTreeSet::new();
            if value.is_none() {
                obsolete.extend(same_content.chain(offsets.legacy_keys(partition, &canonical)));
            } else if stored.canonical != canonical {
                // The two spellings of an `f32` would be listed as two partitions, so keep only the legacy spelling.
                obsolete.extend(same_content);
            }
            obsolete.remove(found_key);
            changes.push((found_key.clone(), value));
            changes.extend(obsolete.into_iter().map(|key| (key.clone(), None)));
        }
        Ok(changes)
    }

    /// Returns the offset of each partition, in the given order.
    pub(crate) fn offsets(
        &self,
        connector: &str,
        partitions: &[SourcePartition],
    ) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        let offsets = self.connectors.get(connector);
        let find = |partition| {
            let (key, canonical) = encode_partition(connector, partition)?;
            Ok(offsets
                .and_then(|offsets| offsets.find(partition, &key, &canonical))
                .and_then(|(_, stored)| self.effective_offset(connector, stored)))
        };
        partitions.iter().map(find).collect()
    }

    /// Returns all offsets of a connector, ordered by key.
    pub(crate) fn all(&self, connector: &str) -> Vec<(SourcePartition, SourceOffset)> {
        self.matching(connector, &|_| true)
    }

    /// Returns the offsets of a connector whose partitions match, ordered by key.
    pub(super) fn matching(
        &self,
        connector: &str,
        is_match: &dyn Fn(&FieldMap) -> bool,
    ) -> Vec<(SourcePartition, SourceOffset)> {
        let Some(offsets) = self.connectors.get(connector) else { return Vec::new() };
        let preferred = offsets.by_canonical.values().filter_map(|keys| offsets.preferred(keys));
        let mut all: Vec<_> = preferred.filter(|(_, stored)| is_match(&stored.partition)).collect();
        all.sort_by_key(|(key, _)| *key);
        let entry = |stored: &StoredOffset| Some((stored.partition.clone(), self.effective_offset(connector, stored)?));
        all.into_iter().filter_map(|(_, stored)| entry(stored)).collect()
    }
}

/// A key and its new value. `None` deletes the key.
pub(crate) type Change = (Bytes, Option<Bytes>);

/// Returns the partition's key as Java encodes it, and its canonical bytes.
pub(super) fn encode_partition(connector: &str, partition: &SourcePartition) -> Result<(Bytes, Bytes), OffsetError> {
    let encoded = OffsetKey::encode(connector, Some(partition)).and_then(|key| Ok((key, canonical_bytes(partition)?)));
    encoded.map_err(|reason| OffsetError::Unstorable {
        connector: connector.to_owned(),
        what: "a source partition",
        reason,
    })
}
