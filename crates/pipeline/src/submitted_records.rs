//! Tracks which source offsets may be committed. This is a pure data structure (Java: `SubmittedRecords`).
//!
//! Every record passed to the writer gets an ordinal within its source partition. Acknowledgements may arrive in any
//! order, but only the offset of the last record in the acknowledged *prefix* (the leading records that have all been
//! acknowledged) may be written. This guarantees that every record before a committed offset is in Kafka. An
//! unacknowledged record holds back only its own source partition.
//!
//! Each source partition's state is kept in a slot, which is reused once all of its offsets are durable. Memory is
//! therefore proportional to the in-flight records, even for tasks that keep creating source partitions, such as one
//! per file or key.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use connect_api::{FieldMap, SourceOffset, SourcePartition};

use connect_storage::offset_store::OffsetEntry;

/// The number of slots that keep their buffers while they are empty. A task that works through the backlogs of a
/// thousand partitions would otherwise keep a large buffer for each.
const BUFFERED_SLOTS: u32 = 16;

/// Frees a slot's empty buffer, unless the slot is one of the [`BUFFERED_SLOTS`].
pub(super) fn release_if_empty<T>(buffer: &mut VecDeque<T>, slot: u32) {
    if slot >= BUFFERED_SLOTS && buffer.is_empty() {
        *buffer = VecDeque::new();
    }
}

/// Identifies a submitted record by the slot of its source partition and its ordinal in that slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SubmissionId {
    /// The slot of the source partition.
    pub partition: u32,
    /// The record's zero-based ordinal within the slot. Ordinals continue when a slot is reused, so ids are always
    /// unique.
    pub ordinal: u64,
}

#[derive(Debug)]
struct PartitionSlot {
    source_partition: SourcePartition,
    /// The records after the acknowledged prefix, each with its acknowledgement flag and source offset. A withdrawn
    /// record has no offset.
    window: VecDeque<(bool, Option<SourceOffset>)>,
    /// The ordinal of the first record in the window, which is also the length of the acknowledged prefix.
    first_ordinal: u64,
    /// The offset of the last record in the acknowledged prefix.
    prefix_offset: Option<SourceOffset>,
    /// The number of leading records whose offsets are durable.
    durable_count: u64,
}

impl PartitionSlot {
    /// Moves the first record of the window into the acknowledged prefix.
    fn advance(&mut self) {
        if let Some((_, Some(offset))) = self.window.pop_front() {
            self.prefix_offset = Some(offset);
        }
        self.first_ordinal += 1;
    }

    fn is_done(&self) -> bool {
        self.window.is_empty() && self.durable_count == self.first_ordinal
    }
}

/// The offsets that may be written to the offset topic now.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Committable {
    /// The latest offset of each source partition that has advanced.
    pub offsets: Vec<OffsetEntry>,
    /// For each entry of `offsets`, its slot and the number of records that the offset covers.
    covered: Vec<(u32, u64)>,
}

impl Committable {
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }
}

/// The submitted records of a source task and their acknowledgement state.
#[derive(Debug, Default)]
pub struct SubmittedRecords {
    partitions: Vec<PartitionSlot>,
    /// Slots by source partition content. Rarely consulted, because almost every record carries the same `Arc` as the
    /// previous one and is matched through `last_slot`.
    by_content: HashMap<String, u32>,
    /// Slots by the address of the `Arc` that they hold. This spares a task that alternates between partitions the cost
    /// of `by_content`. An `Arc` is entered when it is seen again, because some tasks create one for each record.
    by_address: HashMap<usize, u32>,
    /// The slot of the most recently submitted record.
    last_slot: Option<u32>,
    /// Unused slots.
    free: Vec<u32>,
}

impl SubmittedRecords {
    /// Registers a record. Must be called in send order.
    pub fn submit(&mut self, partition: &SourcePartition, offset: SourceOffset) -> SubmissionId {
        let index = self.find_or_assign_slot(partition);
        let entry = &mut self.partitions[index as usize];
        entry.window.push_back((false, Some(offset)));
        SubmissionId { partition: index, ordinal: entry.first_ordinal + entry.window.len() as u64 - 1 }
    }

    /// Returns a record's source partition and offset, or `None` if it is already in the acknowledged prefix.
    pub fn source_position(&self, submission_id: SubmissionId) -> Option<(&FieldMap, &FieldMap)> {
        let partition = &self.partitions[submission_id.partition as usize];
        let index = submission_id.ordinal.checked_sub(partition.first_ordinal)?;
        let (_, offset) = partition.window.get(index as usize)?;
        Some((&*partition.source_partition, offset.as_deref()?))
    }

    /// Marks a record as stored in Kafka. Each record must be acknowledged only once.
    pub fn acknowledge(&mut self, submission_id: SubmissionId) {
        let partition = &mut self.partitions[submission_id.partition as usize];
        if submission_id.ordinal == partition.first_ordinal {
            // The common case: acknowledgements arrive in send order.
            partition.advance();
        } else {
            partition.window[(submission_id.ordinal - partition.first_ordinal) as usize].0 = true;
        }
        while let Some((true, _)) = partition.window.front() {
            partition.advance();
        }
        release_if_empty(&mut partition.window, submission_id.partition);
    }

    /// Withdraws a record and all later ones of its partition, even those that are stored. Their offsets are never
    /// committed, and they must not be acknowledged any more.
    pub fn withdraw_from(&mut self, first: SubmissionId) {
        let partition = &mut self.partitions[first.partition as usize];
        let kept_count = first.ordinal.saturating_sub(partition.first_ordinal) as usize;
        partition.window.iter_mut().skip(kept_count).for_each(|entry| *entry = (true, None));

        while partition.window.front().is_some_and(|(is_acknowledged, _)| *is_acknowledged) {
            partition.advance();
        }
    }

    /// Returns the offsets of the acknowledged prefixes that are not durable yet. Changes no state, so a failed write
    /// is simply retried with newer offsets.
    pub fn committable(&self) -> Committable {
        self.new_offsets(|partition| (partition.prefix_offset.as_ref(), partition.first_ordinal))
    }

    /// Returns what [`SubmittedRecords::committable`] will return once all records are acknowledged.
    pub fn committable_when_acknowledged(&self) -> Committable {
        self.new_offsets(|partition| {
            let last_offset = partition.window.iter().rev().find_map(|(_, offset)| offset.as_ref());
            let count = partition.first_ordinal + partition.window.len() as u64;

            (last_offset.or(partition.prefix_offset.as_ref()), count)
        })
    }

    /// Collects the offsets that are not durable yet. `position` returns a slot's offset and the records it covers.
    fn new_offsets(&self, position: impl Fn(&PartitionSlot) -> (Option<&SourceOffset>, u64)) -> Committable {
        let mut result = Committable::default();
        for (index, partition) in self.partitions.iter().enumerate() {
            if let (Some(offset), count) = position(partition)
                && count > partition.durable_count
            {
                result.offsets.push((partition.source_partition.clone(), Some(offset.clone())));
                result.covered.push((index as u32, count));
            }
        }
        result
    }

    /// Returns whether the records that these offsets cover are acknowledged.
    pub fn has_acknowledged(&self, offsets: &Committable) -> bool {
        offsets.covered.iter().all(|(slot, count)| self.partitions[*slot as usize].first_ordinal >= *count)
    }

    /// Returns whether these offsets, or later ones, are durable.
    pub fn has_written(&self, offsets: &Committable) -> bool {
        offsets.covered.iter().all(|(slot, count)| self.partitions[*slot as usize].durable_count >= *count)
    }

    /// Returns whether the offsets of all submitted records are durable.
    pub fn is_all_durable(&self) -> bool {
        self.by_content.is_empty()
    }

    /// Marks these offsets as written to the offsets topic.
    pub fn mark_durable(&mut self, written: &Committable) {
        for (index, covered) in &written.covered {
            let partition = &mut self.partitions[*index as usize];
            if *covered <= partition.durable_count {
                continue;
            }
            partition.durable_count = *covered;
            if partition.is_done() {
                partition.prefix_offset = None;
                self.by_content.remove(&content_key(&partition.source_partition));
                self.by_address.remove(&address(&partition.source_partition));
                self.free.push(*index);
                self.last_slot = self.last_slot.filter(|last| last != index);
            }
        }
    }

    /// Returns whether the offset of a submitted record is durable.
    pub fn is_durable(&self, submission_id: SubmissionId) -> bool {
        submission_id.ordinal < self.partitions[submission_id.partition as usize].durable_count
    }

    fn find_or_assign_slot(&mut self, partition: &SourcePartition) -> u32 {
        if let Some(last) = self.last_slot
            && Arc::ptr_eq(&self.partitions[last as usize].source_partition, partition)
        {
            return last;
        }
        if let Some(&index) = self.by_address.get(&address(partition)) {
            self.last_slot = Some(index);
            return index;
        }
        let used_slots = self.by_content.len();
        let (partitions, free) = (&mut self.partitions, &mut self.free);
        let index = *self.by_content.entry(content_key(partition)).or_insert_with(|| {
            free.pop().unwrap_or_else(|| {
                partitions.push(PartitionSlot {
                    source_partition: partition.clone(),
                    window: VecDeque::new(),
                    first_ordinal: 0,
                    prefix_offset: None,
                    durable_count: 0,
                });
                (partitions.len() - 1) as u32
            })
        });
        // Keep this `Arc`, since the next record probably carries the same one and can then be matched by pointer.
        let previous = std::mem::replace(&mut self.partitions[index as usize].source_partition, partition.clone());
        let was_in_use = self.by_content.len() == used_slots;
        if was_in_use && Arc::ptr_eq(&previous, partition) {
            self.by_address.insert(address(partition), index);
        } else if was_in_use && !self.by_address.is_empty() {
            self.by_address.remove(&address(&previous));
        }
        self.last_slot = Some(index);
        index
    }
}

fn address(partition: &SourcePartition) -> usize {
    Arc::as_ptr(partition).addr()
}

/// Returns a key that depends only on the partition's content, not on its field order.
fn content_key(partition: &FieldMap) -> String {
    let mut fields: Vec<_> = partition.iter().map(|(name, value)| format!("{name:?}={value:?}")).collect();
    fields.sort_unstable();
    fields.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn partition(name: &str) -> SourcePartition {
        Arc::new(FieldMap::new().with("file", name))
    }

    fn offset(position: i64) -> SourceOffset {
        Arc::new(FieldMap::new().with("position", position))
    }

    fn committable(records: &SubmittedRecords) -> Vec<(String, i64)> {
        let offsets = records.committable().offsets;
        let position =
            |offset: &Option<SourceOffset>| offset.as_ref().unwrap().get("position").unwrap().as_i64().unwrap();
        let name = |partition: &SourcePartition| partition.get("file").unwrap().as_str().unwrap().to_owned();
        offsets.iter().map(|(partition, offset)| (name(partition), position(offset))).collect()
    }

    #[test]
    fn only_acknowledged_prefix_is_committable() {
        let mut records = SubmittedRecords::default();
        let file = partition("a");
        let ids: Vec<_> = (1..=4).map(|position| records.submit(&file, offset(position))).collect();
        assert!(records.committable().is_empty());
        records.acknowledge(ids[1]);
        records.acknowledge(ids[2]);
        assert!(records.committable().is_empty(), "the first record is still in flight");
        records.acknowledge(ids[0]);
        assert_eq!(committable(&records), [("a".into(), 3)]);
        records.acknowledge(ids[3]);
        assert_eq!(committable(&records), [("a".into(), 4)]);
    }

    #[test]
    fn predicted_offsets_are_those_after_all_acknowledgements() {
        let mut records = SubmittedRecords::default();
        let ids = [("a", 1), ("b", 2), ("a", 3), ("a", 4), ("c", 5)]
            .map(|(name, position)| records.submit(&partition(name), offset(position)));
        records.acknowledge(ids[1]);
        records.withdraw_from(ids[3]);

        let predicted = records.committable_when_acknowledged();
        [0, 2, 4].into_iter().for_each(|index| records.acknowledge(ids[index]));

        assert_eq!(predicted, records.committable());
        assert_eq!(committable(&records), [("a".into(), 3), ("b".into(), 2), ("c".into(), 5)]);
    }

    #[test]
    fn slow_partition_does_not_block_others() {
        let mut records = SubmittedRecords::default();
        let stuck = records.submit(&partition("a"), offset(1));
        let fast = records.submit(&partition("b"), offset(7));
        records.acknowledge(fast);
        assert_eq!(committable(&records), [("b".into(), 7)]);
        records.acknowledge(stuck);
        assert_eq!(committable(&records), [("a".into(), 1), ("b".into(), 7)]);
    }

    #[test]
    fn address_is_forgotten_when_its_slot_changes() {
        let mut records = SubmittedRecords::default();
        let (a, b) = (partition("a"), partition("b"));
        let ids = [&a, &b, &a, &b, &a].map(|partition| records.submit(partition, offset(1)));
        assert_eq!((ids.map(|id| id.partition), records.by_address.len()), ([0, 1, 0, 1, 0], 2));
        let equal = records.submit(&partition("a"), offset(2));
        assert_eq!((equal.partition, records.by_address.len()), (0, 1));
        ids.into_iter().chain([equal]).for_each(|id| records.acknowledge(id));
        records.mark_durable(&records.committable());
        let reused = [&partition("c"), &b].map(|partition| records.submit(partition, offset(3)).partition);
        assert_eq!(reused, [1, 0]);
    }

    #[test]
    fn equal_partitions_share_a_slot_regardless_of_field_order() {
        let mut records = SubmittedRecords::default();
        let one = Arc::new(FieldMap::new().with("x", 1).with("y", 2));
        let two = Arc::new(FieldMap::new().with("y", 2).with("x", 1));
        let first = records.submit(&one, offset(1));
        let second = records.submit(&two, offset(2));
        assert_eq!(first.partition, second.partition);
        records.acknowledge(second);
        assert!(records.committable().is_empty());
    }

    #[test]
    fn durable_offsets_are_not_written_again() {
        let mut records = SubmittedRecords::default();
        let file = partition("a");
        let first = records.submit(&file, offset(1));
        records.acknowledge(first);
        let written = records.committable();
        let second = records.submit(&file, offset(2));
        records.acknowledge(second);
        assert!(!records.is_durable(first));
        records.mark_durable(&written);
        assert!(records.is_durable(first) && !records.is_durable(second));
        assert_eq!(committable(&records), [("a".into(), 2)]);
        let written = records.committable();
        records.mark_durable(&written);
        assert!(records.committable().is_empty());
    }

    #[test]
    fn completed_partitions_free_their_slots() {
        let mut records = SubmittedRecords::default();
        let mut ids = Vec::new();
        for name in 0..10_000 {
            let submission_id = records.submit(&partition(&name.to_string()), offset(name));
            records.acknowledge(submission_id);
            let written = records.committable();
            records.mark_durable(&written);
            ids.push(submission_id);
        }
        assert!(
            ids.iter().all(|submission_id| submission_id.partition == 0),
            "each partition reuses the previous slot"
        );
        assert!(
            ids.iter().all(|submission_id| records.is_durable(*submission_id)),
            "records stay durable after their slot is reused"
        );
        let again = records.submit(&partition("7"), offset(8));
        assert!(!records.is_durable(again));
        records.acknowledge(again);
        assert_eq!(committable(&records), [("7".into(), 8)]);
    }

    /// A reference model with the same rules that keeps every record.
    #[derive(Default)]
    struct ReferenceModel {
        records: Vec<ModelRecord>,
    }

    struct ModelRecord {
        /// The source partition.
        file: usize,
        position: i64,
        is_acknowledged: bool,
        is_durable: bool,
    }

    impl ReferenceModel {
        /// Returns the last record of each partition's acknowledged prefix, unless it is durable.
        fn committable(&self) -> Vec<(String, i64)> {
            let mut found = Vec::new();
            for file in 0..4 {
                let file_records = self.records.iter().filter(|record| record.file == file);
                let last = file_records.take_while(|record| record.is_acknowledged).last();
                found
                    .extend(last.filter(|record| !record.is_durable).map(|record| (file.to_string(), record.position)));
            }
            found
        }

        fn mark_durable(&mut self, written: &[(String, i64)]) {
            for record in &mut self.records {
                record.is_durable |=
                    written.iter().any(|(file, at)| *file == record.file.to_string() && record.position <= *at);
            }
        }
    }

    #[derive(Debug, Clone)]
    enum Step {
        Submit(usize),
        /// Acknowledges one of the in-flight records.
        Acknowledge(usize),
        ReadCommittable,
        MarkDurable,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..4usize).prop_map(Step::Submit),
            4 => any::<usize>().prop_map(Step::Acknowledge),
            1 => Just(Step::ReadCommittable),
            1 => Just(Step::MarkDurable),
        ]
    }

    proptest! {
        /// For any sequence of steps, the results match the reference model and slots are reused.
        #[test]
        fn matches_reference_model(steps in prop::collection::vec(step(), 1..200)) {
            let (mut records, mut model) = (SubmittedRecords::default(), ReferenceModel::default());
            let (mut ids, mut in_flight) = (Vec::new(), Vec::<usize>::new());
            let mut taken: Option<(Committable, Vec<(String, i64)>)> = None;
            for step in steps {
                match step {
                    Step::Submit(file) => {
                        in_flight.push(ids.len());
                        let position = ids.len() as i64;
                        ids.push(records.submit(&partition(&file.to_string()), offset(position)));
                        model.records.push(ModelRecord { file, position, is_acknowledged: false, is_durable: false });
                    }
                    Step::Acknowledge(which) if !in_flight.is_empty() => {
                        let index = in_flight.remove(which % in_flight.len());
                        records.acknowledge(ids[index]);
                        model.records[index].is_acknowledged = true;
                    }
                    Step::Acknowledge(_) => {}
                    Step::ReadCommittable => taken = Some((records.committable(), model.committable())),
                    Step::MarkDurable => if let Some((written, expected)) = taken.take() {
                        records.mark_durable(&written);
                        model.mark_durable(&expected);
                    },
                }
                let mut found = committable(&records);
                found.sort();
                prop_assert_eq!(found, model.committable());
                for (submission_id, record) in ids.iter().zip(&model.records) {
                    prop_assert_eq!(records.is_durable(*submission_id), record.is_durable);
                }
                prop_assert!(ids.iter().all(|submission_id| submission_id.partition < 4));
            }
        }
    }

    proptest! {
        /// For any acknowledgement order, no unacknowledged record precedes a committable offset, and everything is
        /// eventually committable.
        #[test]
        fn never_commits_past_a_gap(
            order in Just((0..60usize).collect::<Vec<_>>()).prop_shuffle(),
            file_count in 1..4usize
        ) {
            let mut records = SubmittedRecords::default();
            let files: Vec<_> = (0..file_count).map(|index| partition(&index.to_string())).collect();
            let ids: Vec<_> = (0..60).map(|n| records.submit(&files[n % file_count], offset(n as i64))).collect();
            let mut acknowledged = [false; 60];
            for index in order {
                records.acknowledge(ids[index]);
                acknowledged[index] = true;
                for (name, position) in committable(&records) {
                    let file: usize = name.parse().unwrap();
                    prop_assert!((0..=position as usize).filter(|n| n % file_count == file).all(|n| acknowledged[n]));
                }
            }
            prop_assert_eq!(committable(&records).len(), file_count);
        }
    }
}
