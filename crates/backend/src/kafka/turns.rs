//! Lets the partitions of a reader take turns while it has a backlog.
//!
//! A broker fills a fetch in the order of the request. librdkafka rotates that order, but resets it whenever its
//! prefetch queue is full. A slow reader thus gets nothing from the later partitions until the first few are drained.
//! It therefore *defers* partitions by pausing them. That discards their prefetched records, so it only begins once a
//! partition has waited.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use connect_api::TopicPartition;
use tokio::time::Instant;

use crate::ReadBatch;

const TURN: Duration = Duration::from_secs(1);
/// How many turns a partition may go without records before others are deferred.
const TURNS_WAITED_MAX: u32 = 2;
/// A partition is deferred if another has this many times its priority.
const PRIORITY_RATIO: f64 = 4.0;

pub(super) struct Turns {
    started_at: Instant,
    /// The partitions that have had records in this turn.
    served: HashSet<TopicPartition>,
    had_full_batch: bool,
    /// For how many turns each partition has had a backlog, but no records.
    waited: HashMap<TopicPartition, u32>,
    /// The partitions that the reader has paused of its own accord.
    pub deferred: HashSet<TopicPartition>,
}

impl Turns {
    pub fn new(now: Instant) -> Turns {
        Turns {
            started_at: now,
            served: HashSet::new(),
            had_full_batch: false,
            waited: HashMap::new(),
            deferred: HashSet::new(),
        }
    }

    pub fn record_read(&mut self, batch: &ReadBatch) {
        let runs = batch.records.chunk_by(|one, next| one.partition_index == next.partition_index);

        self.served.extend(runs.map(|run| batch.partition(&run[0]).clone()));
        self.had_full_batch |= batch.is_full();
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.started_at + TURN
    }

    /// Returns whether partitions may be waiting. Their backlogs are expensive to look up.
    pub fn is_contended(&self) -> bool {
        (self.had_full_batch && self.served.len() > 1) || !self.deferred.is_empty()
    }

    /// Starts the next turn, and returns the partitions to defer in it. `backlogs` has numbers of unread records.
    ///
    /// A short backlog and a long wait raise a partition's priority.
    pub fn next(&mut self, backlogs: &[(TopicPartition, i64)], now: Instant) -> HashSet<TopicPartition> {
        let turns_waited = |partition: &TopicPartition| match self.served.contains(partition) {
            true => 0,
            false => self.waited.get(partition).map_or(1, |turns| turns + 1),
        };
        self.waited = backlogs.iter().map(|(partition, _)| (partition.clone(), turns_waited(partition))).collect();

        self.started_at = now;
        self.served.clear();
        self.had_full_batch = false;

        if self.waited.values().all(|turns| *turns < TURNS_WAITED_MAX) {
            return HashSet::new();
        }

        let priority =
            |(partition, backlog): &(TopicPartition, i64)| f64::from(self.waited[partition] + 1) / *backlog as f64;
        let highest = backlogs.iter().map(priority).fold(0.0, f64::max);
        let low = backlogs.iter().filter(|entry| priority(entry) * PRIORITY_RATIO < highest);
        let mut deferred: HashSet<TopicPartition> = low.map(|(partition, _)| partition.clone()).collect();

        // One long backlog continues, because a fetch of drained partitions would wait in the broker.
        if let Some(longest_waiting) = deferred.iter().max_by_key(|partition| self.waited[*partition]).cloned() {
            deferred.remove(&longest_waiting);
        }
        deferred
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates turns in which only the first four partitions that are not deferred get records. Returns the first
    /// turn in which each partition gets some.
    fn first_turns(backlogs: &[i64], turn_count: usize) -> Vec<Option<usize>> {
        let partition = |index: usize| TopicPartition::new("t", index as i32);
        let mut backlogs: Vec<_> = backlogs.iter().enumerate().map(|(index, it)| (partition(index), *it)).collect();
        let mut first_turns = vec![None; backlogs.len()];
        let mut turns = Turns::new(Instant::now());

        for turn in 0..turn_count {
            let fetched = backlogs.iter_mut().filter(|(partition, _)| !turns.deferred.contains(partition));
            for (partition, backlog) in fetched.take(4) {
                *backlog -= 10;
                first_turns[partition.partition as usize].get_or_insert(turn);
                turns.served.insert(partition.clone());
            }

            backlogs.retain(|(_, backlog)| *backlog > 0);
            turns.deferred = turns.next(&backlogs, Instant::now());
        }
        first_turns
    }

    #[test]
    fn small_change_waits_two_turns_for_any_number_of_backlogs() {
        for count in [10, 100] {
            let backlogs = [vec![10_000; count], vec![1]].concat();

            assert_eq!(first_turns(&backlogs, 3)[count], Some(2));
        }
    }

    #[test]
    fn every_long_backlog_gets_a_turn() {
        assert!(first_turns(&[10_000; 20], 30).iter().all(Option::is_some));
    }

    #[test]
    fn nothing_is_deferred_while_all_partitions_get_records() {
        let backlogs = [(TopicPartition::new("t", 0), 1), (TopicPartition::new("t", 1), 1000)];
        let mut turns = Turns::new(Instant::now());

        for _ in 0..5 {
            turns.served.extend(backlogs.iter().map(|(partition, _)| partition.clone()));
            assert!(turns.next(&backlogs, Instant::now()).is_empty());
        }
    }
}
