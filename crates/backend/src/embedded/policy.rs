//! Derives retention and compaction rules from a topic's settings, without any I/O. The rules apply to rows, the
//! embedded store's unit of storage. A row is a batch of records from one partition.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

use super::meta::{NO_TRANSACTION, Partition};
use super::store::RowInfo;
use super::wire::{Row, RowBuilder, WireError};
use crate::rules::{CONSUMED_RETENTION_SETTING, setting};
use crate::{BackendError, Isolation, Result};

const RETENTION_MS_SETTING: &str = "retention.ms";
/// A row's delete horizon is the time from which its tombstones may be removed, as in Kafka. This value means that the
/// row has no tombstones, or that compaction has not reached it yet.
pub(super) const NO_DELETE_HORIZON: i64 = 0;

/// The topic settings that control cleanup, named as in Kafka.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
    /// The maximum age of records, or -1 for no limit.
    pub retention_ms: i64,
    /// The same for records that have been consumed.
    pub consumed_retention_ms: i64,
    /// The maximum size of a partition, or -1 for no limit.
    pub retention_bytes: i64,
    pub min_compaction_lag_ms: i64,
    pub delete_retention_ms: i64,
    pub min_cleanable_dirty_ratio: f64,
}

impl CleanupPolicy {
    /// Parses a topic's settings. Returns an error if a value is invalid.
    pub(super) fn parse(topic: &str, config: &BTreeMap<String, String>) -> Result<CleanupPolicy> {
        let cleanup = setting(config, "cleanup.policy");
        let (mut delete, mut compact) = (false, false);
        for part in cleanup.split(',').map(str::trim) {
            match part {
                "delete" => delete = true,
                "compact" => compact = true,
                _ => return Err(invalid_setting(topic, "cleanup.policy", cleanup, "delete, compact, or both")),
            }
        }
        let at_least = |name: &str, min: i64| parse_integer_setting(topic, config, name, min);
        let ratio_text = setting(config, "min.cleanable.dirty.ratio");
        let ratio = ratio_text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        Ok(CleanupPolicy {
            delete,
            compact,
            retention_ms: at_least(RETENTION_MS_SETTING, -1)?,
            consumed_retention_ms: match config.contains_key(CONSUMED_RETENTION_SETTING) {
                true => at_least(CONSUMED_RETENTION_SETTING, -1)?,
                false => -1,
            },
            retention_bytes: at_least("retention.bytes", -1)?,
            min_compaction_lag_ms: at_least("min.compaction.lag.ms", 0)?,
            delete_retention_ms: at_least("delete.retention.ms", 0)?,
            min_cleanable_dirty_ratio: ratio.ok_or_else(|| {
                invalid_setting(topic, "min.cleanable.dirty.ratio", ratio_text, "a number from 0 to 1")
            })?,
        })
    }

    /// Returns whether the partition has enough uncompacted data to be worth compacting.
    pub(super) fn is_dirty(&self, partition: &Partition) -> bool {
        let dirty = partition.bytes.saturating_sub(partition.clean_bytes);
        self.compact && dirty > 0 && dirty as f64 >= self.min_cleanable_dirty_ratio * partition.bytes as f64
    }

    /// Returns whether a row contains a record newer than `min.compaction.lag.ms` and so must not be compacted yet.
    pub(super) fn is_within_compaction_lag(&self, max_timestamp: i64, now: i64) -> bool {
        max_timestamp > now.saturating_sub(self.min_compaction_lag_ms) && self.min_compaction_lag_ms > 0
    }

    /// Returns how many of the oldest rows retention removes. `row_infos` must start at the partition's oldest row.
    pub(super) fn count_expired_rows(
        &self,
        partition: &Partition,
        row_infos: &[RowInfo],
        consumed_offset: i64,
        now: i64,
    ) -> usize {
        if !self.delete {
            return 0;
        }
        let last_stable_offset = partition.end(Isolation::ReadCommitted);
        let mut remaining_bytes = partition.bytes;
        let is_expired = |info: &&RowInfo| {
            let is_older_than = |limit_ms: i64| limit_ms >= 0 && info.max_timestamp < now.saturating_sub(limit_ms);
            let is_consumed = info.next_offset <= consumed_offset;
            let too_old =
                is_older_than(self.retention_ms) || (is_consumed && is_older_than(self.consumed_retention_ms));
            // As in Kafka, a row is removed only if the remaining rows still hold at least `retention.bytes`.
            let too_large = u64::try_from(self.retention_bytes)
                .is_ok_and(|max_bytes| remaining_bytes.checked_sub(info.bytes).is_some_and(|rest| rest >= max_bytes));
            remaining_bytes = remaining_bytes.saturating_sub(info.bytes);
            info.next_offset <= last_stable_offset && (too_old || too_large)
        };
        row_infos.iter().take_while(is_expired).count()
    }
}

fn invalid_setting(topic: &str, setting: &str, value: &str, expected: &str) -> BackendError {
    BackendError::Rejected(format!("topic {topic}: invalid setting {setting}={value}; expected {expected}"))
}

fn parse_integer_setting(topic: &str, config: &BTreeMap<String, String>, name: &str, min: i64) -> Result<i64> {
    let text = setting(config, name);
    let parsed = text.parse::<i64>().ok().filter(|value| *value >= min);
    parsed.ok_or_else(|| invalid_setting(topic, name, text, &format!("an integer of at least {min}")))
}

/// Maps each key in the uncompacted part of a partition to its latest offset. The caller limits its size in bytes.
#[derive(Debug, Default)]
pub(super) struct OffsetMap {
    offsets: HashMap<Bytes, i64>,
    bytes: usize,
}

/// Approximate overhead of a map entry, excluding its key.
const ENTRY_BYTES: usize = 96;

impl OffsetMap {
    /// Adds the keys of a row.
    pub(super) fn add_row(&mut self, row: &Row) -> Result<(), WireError> {
        let mut records = row.record_decoder();
        while let Some(record) = records.next()? {
            let Some(key) = record.key else { continue };
            match self.offsets.get_mut(&key) {
                Some(last) => *last = record.offset,
                None => {
                    self.bytes += key.len() + ENTRY_BYTES;
                    // Copy the key, because a slice would keep the whole row in memory.
                    self.offsets.insert(Bytes::copy_from_slice(&key), record.offset);
                }
            }
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_superseded(&self, key: &Bytes, offset: i64) -> bool {
        self.offsets.get(key).is_some_and(|last| *last > offset)
    }
}

/// Compacts consecutive rows and returns their replacements, or `None` if nothing would change. Removes aborted
/// records, superseded records and expired tombstones, and merges small rows.
pub(super) fn compact_rows(
    rows: &[Row],
    partition: &Partition,
    offset_map: &OffsetMap,
    policy: &CleanupPolicy,
    now: i64,
) -> Result<Option<Vec<Row>>, WireError> {
    let (mut compacted, mut builder) = (Vec::new(), PendingRow::default());
    let mut changed = false;
    for row in rows {
        if partition.hides_transaction(row.header.transaction, Isolation::ReadCommitted) {
            changed = true;
            continue;
        }
        let horizon = row.header.delete_horizon;
        let mut records = row.record_decoder();
        while let Some(record) = records.next()? {
            let is_tombstone = record.key.is_some() && record.value.is_none();
            let tombstone_expired = is_tombstone && horizon != NO_DELETE_HORIZON && now >= horizon;
            if tombstone_expired || record.key.as_ref().is_some_and(|key| offset_map.is_superseded(key, record.offset))
            {
                changed = true;
                continue;
            }
            // A tombstone's retention period starts when compaction first reaches it.
            let new_horizon = match is_tombstone {
                true if horizon == NO_DELETE_HORIZON => now.saturating_add(policy.delete_retention_ms).max(1),
                true => horizon,
                false => NO_DELETE_HORIZON,
            };
            changed |= new_horizon != horizon && is_tombstone;
            if !builder.can_append(record.offset, new_horizon) {
                compacted.extend(builder.finish()?);
            }
            builder.push(record, new_horizon);
        }
    }
    compacted.extend(builder.finish()?);
    Ok((changed || compacted.len() < rows.len()).then_some(compacted))
}

/// An output row of compaction that is still being built.
#[derive(Default)]
struct PendingRow {
    base: i64,
    /// The row's delete horizon, or [`NO_DELETE_HORIZON`] if it has no tombstones.
    horizon: i64,
    records: RowBuilder,
}

impl PendingRow {
    fn can_append(&self, offset: i64, horizon: i64) -> bool {
        let delta_fits = u32::try_from(offset - self.base).is_ok();
        let horizons_agree =
            horizon == NO_DELETE_HORIZON || self.horizon == NO_DELETE_HORIZON || horizon == self.horizon;
        self.records.is_empty() || delta_fits && horizons_agree && !self.records.is_full()
    }

    fn push(&mut self, record: super::wire::RowRecord, horizon: i64) {
        if self.records.is_empty() {
            self.base = record.offset;
        }
        self.horizon = self.horizon.max(horizon);
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        self.records.push((record.offset - self.base) as u32, record.timestamp, key, value, &record.headers);
    }

    fn finish(&mut self) -> Result<Option<Row>, WireError> {
        let PendingRow { base, horizon, records } = std::mem::take(self);
        match records.is_empty() {
            true => Ok(None),
            false => Row::without_checksum_check(base, records.finish(NO_TRANSACTION, horizon)).map(Some),
        }
    }
}
