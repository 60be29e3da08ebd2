//! Tracks the partitions that a task cannot copy, decides when to retry them, and names them in the health.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{Condition, HealthReporter, TopicPartition};
use tokio::time::Instant;

/// The first and the longest delay between two retries.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// How many partitions get a condition of their own. The health shows 20 conditions of a task.
const NAMED_PARTITIONS_MAX: usize = 15;
const OTHERS_KEY: &str = "suspended partitions";

/// Why a partition is suspended. This decides whether it is retried, and what shows that a retry has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It cannot be read, or must not be read at the moment.
    Reading,
    /// Its next record cannot be written.
    Writing,
    /// Records were lost. Only the user can decide to continue.
    DataLoss,
}

struct Suspension {
    id: TopicPartition,
    cause: Cause,
    reason: String,
    not_before: Instant,
    /// Set while the partition is being read again. It is still reported as suspended until that has worked.
    retry: Option<Retry>,
}

struct Retry {
    /// The number of the partition's stored records when the retry began.
    stored: u64,
    has_read: bool,
}

impl Suspension {
    fn awaits_retry(&self) -> bool {
        self.cause != Cause::DataLoss && self.retry.is_none()
    }
}

/// The suspended partitions of a task, by their index. They are retried together, so that many cost as much as one.
pub struct Suspensions {
    entries: BTreeMap<usize, Suspension>,
    retry_at: Instant,
    /// The rounds of retries since the first of the current suspensions.
    rounds: u32,
    health: HealthReporter,
    /// The keys of the conditions that are set.
    published: Vec<String>,
    has_changed: bool,
}

impl Suspensions {
    pub fn new(health: HealthReporter) -> Suspensions {
        Suspensions {
            entries: BTreeMap::new(),
            retry_at: Instant::now(),
            rounds: 0,
            health,
            published: Vec::new(),
            has_changed: false,
        }
    }

    /// Suspends a partition, or changes the reason. A data loss is final.
    pub fn suspend(&mut self, index: usize, id: &TopicPartition, cause: Cause, reason: String) {
        if self.is_final(index) {
            return;
        }

        let now = Instant::now();
        if self.entries.values().all(|entry| entry.cause == Cause::DataLoss) {
            self.rounds = 0;
            self.retry_at = now + RETRY_DELAY.0;
        }

        if !self.entries.contains_key(&index) || cause == Cause::DataLoss {
            tracing::warn!(partition = %id, reason, "suspended a partition; the others are still copied");
        }
        self.entries.insert(index, Suspension { id: id.clone(), cause, reason, not_before: now, retry: None });
        self.has_changed = true;
    }

    /// Keeps a suspended partition from being retried before this time.
    pub fn postpone(&mut self, index: usize, not_before: Instant) {
        if let Some(entry) = self.entries.get_mut(&index) {
            entry.not_before = not_before;
        }
    }

    /// Returns whether the partition stays suspended for as long as the task runs.
    pub fn is_final(&self, index: usize) -> bool {
        self.entries.get(&index).is_some_and(|entry| entry.cause == Cause::DataLoss)
    }

    /// Returns the suspended partitions that are not being retried at the moment.
    pub fn waiting(&self) -> impl Iterator<Item = usize> {
        self.entries.iter().filter(|(_, entry)| entry.retry.is_none()).map(|(index, _)| *index)
    }

    /// Returns whether a partition may be read now, either normally or as a retry.
    pub fn may_read(&self, index: usize, now: Instant) -> bool {
        let is_due = |entry: &Suspension| entry.awaits_retry() && now >= self.retry_at.max(entry.not_before);

        self.entries.get(&index).is_none_or(|entry| entry.retry.is_some() || is_due(entry))
    }

    pub fn is_retry_due(&self, now: Instant) -> bool {
        now >= self.retry_at && self.entries.values().any(|entry| entry.awaits_retry() && now >= entry.not_before)
    }

    /// Makes the next retry due at once, because the topics have changed.
    pub fn hurry(&mut self) {
        self.retry_at = Instant::now();
    }

    /// Schedules the next round of retries, if one was due at `started_at`.
    pub fn end_round(&mut self, started_at: Instant) {
        if started_at >= self.retry_at {
            self.rounds = self.rounds.saturating_add(1);
            self.retry_at = Instant::now() + connect_backoff::exponential(RETRY_DELAY.0, self.rounds, RETRY_DELAY.1);
        }
    }

    /// Notes that the reader has the partition again, of which `stored` records have been stored so far.
    pub fn begin_retry(&mut self, index: usize, stored: u64) {
        if let Some(entry) = self.entries.get_mut(&index) {
            entry.retry = Some(Retry { stored, has_read: false });
        }
    }

    /// Notes that the reader has delivered records of a partition.
    pub fn note_records(&mut self, index: usize) {
        let Some(Suspension { cause, retry: Some(retry), .. }) = self.entries.get_mut(&index) else { return };

        retry.has_read = true;
        if *cause == Cause::Reading {
            self.end(index);
        }
    }

    /// Notes that the reader is at the end of a partition. If no record came first, the rejected one is gone.
    pub fn note_end(&mut self, index: usize) {
        let retry = self.entries.get(&index).and_then(|entry| entry.retry.as_ref());

        if retry.is_some_and(|retry| !retry.has_read) {
            self.end(index);
        }
    }

    /// Ends the suspensions whose retries have stored a record. `stored` counts a partition's stored records.
    pub fn note_stored(&mut self, stored: impl Fn(usize) -> u64) {
        let has_stored =
            |(index, entry): (&usize, &Suspension)| (stored(*index) > entry.retry.as_ref()?.stored).then_some(*index);
        let resumed: Vec<usize> = self.entries.iter().filter_map(has_stored).collect();

        resumed.into_iter().for_each(|index| self.end(index));
    }

    /// Ends the suspension of a partition, if it has one.
    pub fn end(&mut self, index: usize) {
        if let Some(entry) = self.entries.remove(&index) {
            tracing::info!(partition = %entry.id, "the partition is no longer suspended");
            self.has_changed = true;
        }
    }

    /// Updates the task's conditions.
    pub fn publish(&mut self) {
        if !std::mem::take(&mut self.has_changed) {
            return;
        }

        let messages = self.messages();
        for key in self.published.iter().filter(|key| !messages.contains_key(*key)) {
            self.health.clear(key);
        }

        self.published = messages.keys().cloned().collect();
        for (key, message) in messages {
            self.health.set(&key, Condition::blocked(message));
        }
    }

    /// Returns the message of each condition, by its key.
    fn messages(&self) -> BTreeMap<String, String> {
        let describe = |Suspension { id, reason, .. }: &Suspension| {
            (format!("partition {id}"), format!("partition {id} is suspended: {reason}"))
        };
        let mut messages: BTreeMap<_, _> = self.entries.values().take(NAMED_PARTITIONS_MAX).map(describe).collect();

        let others = self.entries.values().skip(NAMED_PARTITIONS_MAX);
        let count = others.len();
        if count > 0 {
            let names: Vec<String> = others.take(NAMED_PARTITIONS_MAX).map(|entry| entry.id.to_string()).collect();
            let message = format!("{count} more are suspended, such as {}; see the log", names.join(", "));
            messages.insert(OTHERS_KEY.to_owned(), message);
        }

        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::conditions;

    fn suspend(suspensions: &mut Suspensions, index: usize, cause: Cause) {
        suspensions.suspend(index, &TopicPartition::new("t", index as i32), cause, "why".into());
    }

    #[tokio::test(start_paused = true)]
    async fn retries_back_off_and_omit_data_losses() {
        let mut suspensions = Suspensions::new(HealthReporter::default());
        suspend(&mut suspensions, 0, Cause::DataLoss);
        suspend(&mut suspensions, 1, Cause::Reading);

        let mut retried_after = Vec::new();
        for second in 0..200 {
            let now = Instant::now();
            if suspensions.is_retry_due(now) {
                assert_eq!([0, 1, 2].map(|index| suspensions.may_read(index, now)), [false, true, true]);
                retried_after.push(second);

                suspensions.begin_retry(1, 0);
                suspensions.end_round(now);
                suspend(&mut suspensions, 1, Cause::Reading);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }

        assert_eq!(retried_after, [2, 6, 14, 30, 62, 122, 182]);
    }

    #[test]
    fn many_partitions_are_summarized_and_their_conditions_end() {
        let health = HealthReporter::default();
        let mut suspensions = Suspensions::new(health.clone());

        (0..NAMED_PARTITIONS_MAX + 2).for_each(|index| suspend(&mut suspensions, index, Cause::Writing));
        suspensions.publish();
        assert_eq!(conditions(&health).len(), NAMED_PARTITIONS_MAX + 1);
        assert!(conditions(&health).contains(&"2 more are suspended, such as t-15, t-16; see the log".to_owned()));

        (0..NAMED_PARTITIONS_MAX + 1).for_each(|index| suspensions.end(index));
        suspensions.publish();
        assert_eq!(conditions(&health), ["partition t-16 is suspended: why"]);
    }
}
