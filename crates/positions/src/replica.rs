//! Drives a [`Store`] for a sink task.
//!
//! After any failure, the task forgets the partition's progress and pauses it, so its records wait in the topic and the
//! other tables continue. It later reads the stored position, and seeks to it.

mod cascades;
mod check;
mod handover;
mod late_key;
mod partition;
mod predecessor;
mod shape_memos;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::tables::{Difference, TableReporter};
use connect_api::{ConnectError, Result, SinkRecord, SinkTaskContext, TopicPartition};
use connect_change_events::block::{self, BlockDecoder};
use connect_change_events::{DecodedRecord, Entry, Placeholder};
use connect_copy::memo_keys::{EARLIER_ROWS_SUFFIX, POSITION_PREFIX, UNCHECKED_SUFFIX};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::partition::Partition;
use crate::progress::Progress;
use crate::rule::Rule;
use crate::store::{Failure, FailureKind, Store};
use crate::take_over::TakeOver;

/// Has the place of the row's ID in the memo of a position, if version 0.6 or earlier has since run the sink without
/// positions.
const OFF: &str = "off";

const OPEN: &str = "the partition is open";

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The check before an offset commit is skipped if the last one is younger than this.
const CHECK_AGE_MAX: Duration = Duration::from_secs(1);
/// The delay before a retry is this multiple of the time that the waiting tables' attempts take together.
const DELAY_FACTOR: u32 = 3;
const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Settings {
    pub connector: String,
    /// Whether the tables get rows from this sink only, so that a repeated copy deletes all others.
    pub deletes_stale_rows: bool,
    /// Whether the worker may withhold records from the task.
    pub may_miss_records: bool,
    /// Whether it alters, renames and drops its tables as the source states.
    pub follows_shapes: bool,
    pub take_over: TakeOver,
    /// Whether an emptied row marks no table, unless the consumer group is ahead of the row's offset.
    pub allows_rewinds: bool,
    pub checks_while_idle: bool,
    /// Whether a large table that the sink creates gets its key after the rows of the initial snapshot.
    pub defers_keys: bool,
    pub placeholder: Placeholder,
    /// The shortest delay before a retry.
    pub backoff: Duration,
    /// The maximum number of records that a task sets aside because of unique indexes.
    pub conflicts_max: usize,
}

impl Settings {
    pub fn new(connector: impl Into<String>) -> Settings {
        Settings {
            connector: connector.into(),
            deletes_stale_rows: true,
            may_miss_records: false,
            follows_shapes: false,
            take_over: TakeOver::default(),
            allows_rewinds: false,
            checks_while_idle: true,
            defers_keys: false,
            placeholder: Placeholder::new(Placeholder::DEFAULT),
            backoff: Duration::from_secs(1),
            conflicts_max: 1000,
        }
    }
}

/// The records of a `put` by partition.
type Groups<'a> = BTreeMap<TopicPartition, Vec<Entry<'a>>>;

/// Keeps the tables of a store equal to their sources. Its methods match the callbacks of a sink task.
pub struct Replica<S> {
    context: SinkTaskContext,
    settings: Settings,
    store: S,
    /// Also decodes the next batch while the store writes the current one.
    decoder: Arc<Mutex<BlockDecoder>>,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The partitions that a call visits. All others are [idle](Partition::is_idle) and have no records.
    active: BTreeSet<TopicPartition>,
    checked_at: Instant,
    /// Whether the check before the last offset commit has failed.
    is_check_overdue: bool,
    /// Until when an end marker does not cause another check.
    rests_until: Instant,
    /// The marks that the store has set for steps which have not been committed yet.
    store_marks: BTreeSet<(String, Difference)>,
}

impl<S: Store> Replica<S> {
    pub fn new(context: SinkTaskContext, settings: Settings, store: S) -> Self {
        let decoder = Arc::<Mutex<BlockDecoder>>::default();
        let shared = decoder.clone();
        context.on_prefetch(move |records| shared.lock().decode_ahead(records.iter().filter_map(|it| block::of(it))));
        context.report_gaps_itself();

        Replica {
            context,
            settings,
            store,
            decoder,
            partitions: BTreeMap::new(),
            active: BTreeSet::new(),
            checked_at: Instant::now(),
            is_check_overdue: false,
            rests_until: Instant::now(),
            store_marks: BTreeSet::new(),
        }
    }

    pub fn store(&mut self) -> &mut S {
        &mut self.store
    }

    /// Returns the ID of a partition's stored row.
    pub fn row_id(&self, name: &TopicPartition) -> String {
        partition::row_id(&self.context, &self.settings, name)
    }

    /// Seeks to the stored positions, and fences the tasks that had these partitions before.
    pub async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for name in partitions {
            self.partitions.insert(name.clone(), Partition::new(&self.context, &self.settings, name));
            self.active.insert(name.clone());
        }

        self.run(&[], false).await
    }

    pub fn close(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions.iter().filter_map(|name| self.partitions.remove(name)) {
            self.active.remove(&partition.name);
            partition.close();
        }
    }

    pub async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let may_check = self.checks_while_idle() || !records.is_empty();

        self.run(records, may_check && self.checked_at.elapsed() >= CHECK_INTERVAL).await
    }

    /// Returns the offsets up to which the target has every record.
    pub async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        let checks = self.checks_while_idle() && self.checked_at.elapsed() >= CHECK_AGE_MAX;
        self.apply_resets();

        // The worker may hold records that it has read, so nothing is written and no partition moves here.
        if checks {
            self.check_before_commit().await;
        }

        if self.is_check_overdue {
            return Ok(Offsets::new());
        }

        let limit = |(name, offset): (&TopicPartition, &i64)| {
            Some((name.clone(), self.partitions.get(name)?.committable(*offset)?))
        };
        Ok(offsets.iter().filter_map(limit).collect())
    }

    fn checks_while_idle(&self) -> bool {
        self.settings.checks_while_idle && Rule::CheckWhileIdle.applies()
    }

    async fn run(&mut self, records: &[SinkRecord], checks_all: bool) -> Result<()> {
        let decoded = self.decode(records);
        let groups = group_by_partition(&decoded);

        if let Some(name) = groups.keys().find(|name| !self.partitions.contains_key(name)) {
            return Err(ConnectError::fatal(format!("the task got records of {name}, which is not open")));
        }

        self.active.extend(groups.keys().cloned());
        if checks_all {
            self.active.extend(self.partitions.keys().cloned());
        }

        self.apply_resets();
        for name in &self.active {
            self.partitions.get_mut(name).expect(OPEN).end_deferral_if_due();
        }
        self.check(checks_all).await?;

        self.write(groups).await?;

        // A new table's identity is stored at once.
        if self.active_partitions().any(Partition::has_new_table) {
            self.check(false).await?;
            self.write(Groups::new()).await?;
        }

        self.active.retain(|name| {
            let partition = self.partitions.get_mut(name).expect(OPEN);

            partition.end_put(&self.store);
            !partition.is_idle()
        });

        let retries = self.active_partitions().filter_map(Partition::retry_at);
        if let Some(next) = retries.chain(self.checks_while_idle().then(|| self.checked_at + CHECK_INTERVAL)).min() {
            self.context.timeout(next.saturating_duration_since(Instant::now()).max(Duration::from_millis(1)));
        }
        Ok(())
    }

    fn decode<'a>(&self, records: &'a [SinkRecord]) -> Vec<DecodedRecord<'a>> {
        let mut decoder = self.decoder.lock();

        records.iter().map(|record| DecodedRecord::new(record, &mut decoder)).collect()
    }

    fn apply_resets(&mut self) {
        for (name, offset) in self.context.take_resets() {
            if let Some(partition) = self.partitions.get_mut(&name) {
                partition.on_reset(offset);
                self.active.insert(name);
            }
        }
    }

    /// Pauses a partition after an attempt that began at `started`. Fails if no table can ever be written.
    fn pause(
        &mut self,
        name: &TopicPartition,
        record: Option<&Entry<'_>>,
        failure: &Failure,
        started: Instant,
    ) -> Result<()> {
        match failure.kind {
            FailureKind::Fatal => return Err(failure.error()),
            FailureKind::Outdated => self.partition(name).retry_soon(),
            _ => self.begin_wait(name, record, failure, started),
        }

        self.partition(name).pause();
        Ok(())
    }

    fn begin_wait(&mut self, name: &TopicPartition, record: Option<&Entry<'_>>, failure: &Failure, started: Instant) {
        // All tables share one attempt to connect.
        let attempts = match failure.kind {
            FailureKind::Unreachable => 1,
            _ => self.active_partitions().filter(|partition| partition.is_waiting()).count(),
        };

        let delay = retry_delay(started.elapsed(), attempts, self.settings.backoff);
        self.partition(name).begin_wait(record, failure, delay);
    }

    fn partition(&mut self, name: &TopicPartition) -> &mut Partition {
        self.partitions.get_mut(name).expect(OPEN)
    }

    fn active_partitions(&self) -> impl Iterator<Item = &Partition> {
        self.active.iter().map(|name| &self.partitions[name])
    }

    fn progress(&mut self, name: &TopicPartition) -> &mut Progress {
        self.partition(name).progress.as_mut().expect("the partition is not paused")
    }

    fn partition_count(&self, name: &TopicPartition) -> usize {
        self.context.partition_count(&name.topic).unwrap_or(1)
    }

    fn tables(&self) -> TableReporter {
        self.context.health().tables()
    }
}

fn group_by_partition<'a>(records: &'a [DecodedRecord<'a>]) -> Groups<'a> {
    let mut groups = Groups::new();

    for run in records.chunk_by(|one, next| one.record().original == next.record().original) {
        let group = groups.entry(run[0].record().original.clone()).or_default();
        run.iter().for_each(|record| group.extend(record.entries()));
    }
    groups
}

/// Returns an error for a block in a topic with several partitions. Blocks have no key, so the changes of one row may
/// be in any of them.
fn unordered_block(context: &SinkTaskContext, record: &SinkRecord) -> Option<ConnectError> {
    block::of(record)?;

    let topic = &record.original.topic;
    let count = context.partition_count(topic).filter(|count| *count > 1)?;

    Some(ConnectError::config(format!(
        "the topic {topic} has {count} partitions, so its blocks of rows may be out of order. End the copy and create \
         it again, which gives it topics with one partition, or use `connect-node replicate` for several"
    )))
}

/// Returns a delay with which the retries of all waiting tables leave most of the time to the others.
pub fn retry_delay(attempt: Duration, waiting: usize, backoff: Duration) -> Duration {
    (attempt * waiting.max(1) as u32 * DELAY_FACTOR).min(DELAY_MAX).max(backoff)
}

/// Returns the partition for which a memo says that the target has a position.
pub fn stored_partition(key: &str, memo: &str) -> Option<TopicPartition> {
    let (topic, partition) = key.strip_prefix(POSITION_PREFIX).filter(|_| memo != OFF)?.split_once(':')?;

    Some(TopicPartition::new(topic, partition.parse().ok()?))
}

/// Returns a target's position that the sink has yet to find in its topic. If the topic ends before it, its embedded
/// store was restored from a backup.
pub fn unchecked_position(key: &str, memo: &str) -> Option<(TopicPartition, i64)> {
    stored_partition(key.strip_suffix(UNCHECKED_SUFFIX)?, memo).zip(memo.parse().ok())
}

/// Returns the topic for which a memo says that a repeated copy could delete rows from before the copy.
pub fn topic_with_earlier_rows(key: &str) -> Option<&str> {
    let (topic, _) = key.strip_prefix(POSITION_PREFIX)?.strip_suffix(EARLIER_ROWS_SUFFIX)?.split_once(':')?;

    Some(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memos_of_0_5_0_are_read() {
        let (key, id) = ("__position:crm.crm.log:0", "98d6a4919bf65d91a77f1d90d9816e84");
        let earlier_rows_key = "__position:crm.crm.log:0:earlier";

        assert_eq!(stored_partition(key, id), Some(TopicPartition::new("crm.crm.log", 0)));
        assert_eq!(stored_partition(key, "off"), None);
        assert_eq!(stored_partition(earlier_rows_key, "true"), None);

        assert_eq!(topic_with_earlier_rows(earlier_rows_key), Some("crm.crm.log"));
        assert_eq!(topic_with_earlier_rows(key), None);
    }
}
