//! Checks that the target still has the copies of the oldest records, without reading whole partitions.
//!
//! Retention and `DeleteRecords` remove only the beginning of a log, and a copy that starts late lacks the same part.
//! So a record has lost its copy only if it translates to the first record of the remote partition, and is not that
//! record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_api::{Result, TopicPartition};

use super::Migration;
use super::digest::Digest;
use super::flow::{REQUEST_TIMEOUT, remote_partition};
use super::reading::Position;
use super::topic_rules::TopicRules;
use crate::clients::in_cluster;
use crate::now_ms;
use crate::translation::{CopyProgress, Reason, Translation};

/// A source partition whose remote partition exists.
#[derive(Debug, Clone)]
pub struct Replica {
    pub progress: CopyProgress,
    pub rules: TopicRules,
}

pub type Replicas = BTreeMap<TopicPartition, Replica>;

impl Replica {
    /// Returns the source offset up to which the partition is copied.
    pub fn copied_to(&self) -> i64 {
        self.progress.source.end.saturating_sub_unsigned(self.progress.uncopied)
    }
}

/// Whether the copy of a partition reaches as far back as it should.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// It has the records from this source offset on. The source may delete any earlier ones at any time.
    KeptFrom(i64),
    /// The record at this source offset has no copy.
    LostFrom(i64),
    /// The search for the copy of the oldest record has not finished.
    Unchecked,
}

/// The translation of a source position, and whether the next record there has lost its copy.
#[derive(Debug, Clone)]
pub struct Located {
    pub translation: Translation,
    pub is_lost: bool,
}

impl Located {
    pub fn is_pending(&self) -> bool {
        matches!(self.translation, Translation::Earlier { reason: Reason::Pending, .. })
    }

    fn history(&self, offset: i64) -> History {
        match self.is_lost {
            true => History::LostFrom(offset),
            false if self.is_pending() => History::Unchecked,
            false => History::KeptFrom(offset),
        }
    }
}

impl Migration {
    /// Translates source positions, and checks that the next record at each of them still has a copy.
    pub(super) async fn locate(
        &mut self,
        positions: &[Position],
        replicas: &Replicas,
        search_time: Duration,
    ) -> Result<Vec<Located>> {
        let translations = self.translator.translate(positions, search_time).await?;
        let mut located: Vec<Located> =
            translations.into_iter().map(|translation| Located { translation, is_lost: false }).collect();

        let mut probes = Vec::new();
        for (index, ((id, offset), found)) in positions.iter().zip(&located).enumerate() {
            let Some(replica) = replicas.get(id) else { continue };
            let record = (id.clone(), replica.progress.source.start.max(*offset));

            if needs_probe(replica, record.1, found, self.flow.keeps_content) {
                let first_copy = (remote_partition(&self.flow.policy, id), replica.progress.remote.start);
                probes.push((index, replica, record, first_copy));
            }
        }

        let first_copies: BTreeSet<Position> = probes.iter().map(|(.., first_copy)| first_copy.clone()).collect();
        self.first_in_target.fetch(&self.flow.target, first_copies).await?;
        probes.retain(|(index, .., first_copy)| {
            let first_copy = self.first_in_target.get(first_copy);
            first_copy.is_none_or(|first| Some(first.offset) >= located[*index].translation.offset())
        });

        let records: BTreeSet<Position> = probes.iter().map(|(_, _, record, _)| record.clone()).collect();
        self.first_in_source.fetch(&self.flow.source, records).await?;
        for (index, replica, record, first_copy) in probes {
            let Some(record) = self.first_in_source.get(&record) else { continue };
            let found = &mut located[index];

            found.is_lost = match self.first_in_target.get(&first_copy) {
                Some(first) => !reaches(first, record, &replica.rules, &found.translation, self.flow.keeps_content),
                None => record.offset < replica.copied_to(),
            };
        }
        Ok(located)
    }

    /// Finds out how far back each copy reaches.
    pub(super) async fn check_histories(
        &mut self,
        replicas: &Replicas,
        search_time: Duration,
    ) -> Result<BTreeMap<TopicPartition, History>> {
        let starts: Vec<Position> = replicas.iter().map(|(id, it)| (id.clone(), it.progress.source.start)).collect();
        let mut histories = self.histories_from(&starts, replicas, search_time).await?;

        // The clusters delete whole segments, which end at different records.
        let mut by_retention: BTreeMap<i64, Vec<TopicPartition>> = BTreeMap::new();
        for (id, _) in histories.iter().filter(|(_, history)| matches!(history, History::LostFrom(_))) {
            if let Some(retention_ms) = replicas[id].rules.retention_ms {
                by_retention.entry(retention_ms).or_default().push(id.clone());
            }
        }

        let unexpired = self.first_unexpired(by_retention, replicas).await?;
        histories.extend(self.histories_from(&unexpired, replicas, search_time).await?);
        Ok(histories)
    }

    async fn histories_from(
        &mut self,
        positions: &[Position],
        replicas: &Replicas,
        search_time: Duration,
    ) -> Result<BTreeMap<TopicPartition, History>> {
        if positions.is_empty() {
            return Ok(BTreeMap::new());
        }

        let located = self.locate(positions, replicas, search_time).await?;
        Ok(positions.iter().zip(located).map(|((id, offset), found)| (id.clone(), found.history(*offset))).collect())
    }

    /// Returns the first position in each partition that the source may not delete yet.
    async fn first_unexpired(
        &mut self,
        by_retention: BTreeMap<i64, Vec<TopicPartition>>,
        replicas: &Replicas,
    ) -> Result<Vec<Position>> {
        let mut positions = Vec::new();
        for (retention_ms, ids) in by_retention {
            let mut reader = self.flow.source.reader()?;
            let offsets = reader.offsets_for_time(&ids, (now_ms() - retention_ms).max(0), REQUEST_TIMEOUT).await;

            for (id, offset) in ids.into_iter().zip(offsets.map_err(in_cluster(&self.flow.source.alias))?) {
                let end = replicas[&id].progress.source.end;
                positions.push((id, offset.map_or(end, |offset| offset.min(end))));
            }
        }
        Ok(positions)
    }
}

/// Returns whether reading the record at a source offset could show that it has lost its copy.
fn needs_probe(replica: &Replica, offset: i64, found: &Located, keeps_content: bool) -> bool {
    let is_translated = matches!(found.translation, Translation::Exact { .. } | Translation::Earlier { .. });
    // Compaction and transformations drop records too, but do not move the start of the log.
    let has_other_cause = replica.progress.remote.start == 0 && (replica.rules.remote_compacts || !keeps_content);

    offset < replica.progress.source.end && is_translated && !found.is_pending() && !has_other_cause
}

/// Returns whether a remote partition that begins with `first` reaches back to the copy of `record`.
fn reaches(
    first: &Digest,
    record: &Digest,
    rules: &TopicRules,
    translation: &Translation,
    keeps_content: bool,
) -> bool {
    let has_times = !rules.replaces_timestamps && record.timestamp >= 0;
    if !keeps_content {
        return has_times && first.timestamp <= record.timestamp;
    }

    let has_same_time = !has_times || first.timestamp == record.timestamp;
    let is_copy = (first.key, first.content) == (record.key, record.content) && has_same_time;
    let is_earlier_copy = match translation {
        Translation::Earlier { reason: Reason::Expired, .. } => !has_times || first.timestamp <= record.timestamp,
        Translation::Earlier { .. } => has_times && first.timestamp < record.timestamp,
        _ => false,
    };
    is_copy || is_earlier_copy
}
