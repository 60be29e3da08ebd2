//! Schedules a table's compaction, the expiry of its snapshots and the removal of its unused files.

mod compaction;
mod expiry;
mod unused;

use std::collections::HashMap;
use std::time::Duration;

use iceberg::spec::TableMetadata;

use self::compaction::{FileStats, Policy};
pub(crate) use self::expiry::{HISTORY_BYTES_PROPERTY, expire};
use crate::catalog::{Catalog, Table};
use crate::error::{Error, ErrorKind, Result};
use crate::snapshot::summary::{TOTAL_DATA_FILES, TOTAL_DELETE_FILES};
use crate::snapshot::{Edit, PendingCommit, is_copy_on_write, target_file_bytes};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// A table is idle after this time without a snapshot.
const IDLE_MS: i64 = 5000;

/// The least number of commits that pay for a full compaction.
const CREDIT_MIN: i64 = 16;

/// Returns the properties of a new table.
pub(crate) fn default_properties() -> HashMap<String, String> {
    let properties = [
        ("write.delete.mode", "merge-on-read"),
        ("write.metadata.delete-after-commit.enabled", "true"),
        ("write.metadata.previous-versions-max", "20"),
    ];

    properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Remembers what has been done for one table. Losing this state only changes the timing.
#[derive(Default)]
pub(crate) struct Upkeep {
    /// The last situation that needed no compaction.
    inspected: Option<Situation>,
    /// The commits up to this sequence number have paid for a full compaction, or precede the first run.
    spent_sequence: Option<i64>,
    compaction: PendingCommit,
    /// The commits that pay for that compaction.
    compaction_credit: u64,
    expired_at_ms: i64,
    snapshots_after_expiry: usize,
    swept_at_ms: i64,
}

/// What the need for a compaction depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Situation {
    snapshot_id: i64,
    is_copy_on_write: bool,
    /// The commits that pay for a full compaction, or 0 if this is no time for one.
    credit: u64,
}

impl Upkeep {
    /// Returns the time until a table needs upkeep, if it does not change.
    pub fn delay(&self, metadata: &TableMetadata) -> Duration {
        let now_ms = jiff::Timestamp::now().as_millisecond();

        Duration::from_millis((self.due_time_ms(metadata, now_ms) - now_ms).unsigned_abs())
    }

    /// Does a bounded amount of work. Unpublished files count as unused once they are three days old.
    pub async fn run(&mut self, catalog: &dyn Catalog, table: Table) -> Result<()> {
        self.run_at(catalog, &table, jiff::Timestamp::now().as_millisecond()).await
    }

    /// Returns the first time from `now_ms` on at which something is due.
    pub fn due_time_ms(&self, metadata: &TableMetadata, now_ms: i64) -> i64 {
        let idle_ms = metadata.current_snapshot().map_or(now_ms, |it| it.timestamp_ms().saturating_add(IDLE_MS));
        let expiry_ms = self.expired_at_ms + expiry::interval_ms(metadata);
        let sweep_ms = now_ms.max(self.swept_at_ms + DAY_MS);

        let times = [now_ms, idle_ms, expiry_ms].into_iter();
        times.filter(|time_ms| *time_ms >= now_ms && self.is_due_at(metadata, *time_ms)).fold(sweep_ms, i64::min)
    }

    pub fn is_due_at(&self, metadata: &TableMetadata, now_ms: i64) -> bool {
        self.uninspected(metadata, now_ms).is_some()
            || self.is_expiry_due(metadata, now_ms)
            || self.is_sweep_due(now_ms)
    }

    pub async fn run_at(&mut self, catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<()> {
        table.check_writable()?;
        self.spent_sequence.get_or_insert(table.metadata.last_sequence_number());

        // The steps are independent. If a full disk fails the compaction, expiry is what frees space.
        let compacted = self.compact(catalog, table, now_ms).await;
        let expired = self.expire(catalog, table, now_ms).await;
        let swept = self.sweep(catalog, table, now_ms).await;

        compacted.and(expired).and(swept)
    }

    /// Returns the table's situation if it is new and may need a compaction.
    fn uninspected(&self, metadata: &TableMetadata, now_ms: i64) -> Option<Situation> {
        let snapshot = metadata.current_snapshot()?;
        let total = |name: &str| snapshot.summary().additional_properties.get(name)?.parse::<usize>().ok();
        let has_few_files = total(TOTAL_DATA_FILES).is_some_and(|count| count < compaction::MERGE_FILES);
        let has_deletes = total(TOTAL_DELETE_FILES) != Some(0);

        let commits = self.spent_sequence.map_or(0, |sequence| metadata.last_sequence_number() - sequence);
        let is_idle = now_ms - snapshot.timestamp_ms() >= IDLE_MS;
        let credit = credit(commits, is_idle, has_deletes);

        if credit == 0 && has_few_files && !has_deletes {
            return None;
        }

        let is_copy_on_write = is_copy_on_write(metadata);
        let situation = Situation { snapshot_id: snapshot.snapshot_id(), is_copy_on_write, credit };

        (self.inspected != Some(situation)).then_some(situation)
    }

    async fn compact(&mut self, catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<()> {
        self.compaction.review(table).await?;
        if !self.compaction.is_prepared() {
            self.prepare_compaction(table, now_ms).await?;
        }

        if self.compaction.is_prepared() {
            self.compaction.send(catalog, table).await?;
            self.spent_sequence = self.spent_sequence.map(|sequence| sequence + self.compaction_credit as i64);
        }
        Ok(())
    }

    /// Prepares nothing if the table needs no compaction.
    async fn prepare_compaction(&mut self, table: &Table, now_ms: i64) -> Result<()> {
        let Some(situation) = self.uninspected(&table.metadata, now_ms) else { return Ok(()) };
        let target_bytes = target_file_bytes(&table.metadata)?;
        let policy = Policy { target_bytes, is_copy_on_write: situation.is_copy_on_write };

        let mut edit = Edit::load(table).await?;
        let files: Vec<FileStats> = edit.files.iter().map(FileStats::of).collect();

        let full = policy.full(&files, situation.credit);
        self.compaction_credit = if full.is_some() { situation.credit } else { 0 };

        let Some(chosen) = full.or_else(|| policy.routine(&files)) else {
            self.inspected = Some(situation);
            return Ok(());
        };

        edit.compact(&chosen).await?;
        self.compaction.prepare(edit).await
    }

    fn is_expiry_due(&self, metadata: &TableMetadata, now_ms: i64) -> bool {
        let count = metadata.snapshots().len();
        let has_waited = now_ms - self.expired_at_ms >= expiry::interval_ms(metadata);

        count > 1 && (has_waited || count >= self.snapshots_after_expiry + expiry::BATCH_SNAPSHOTS / 2)
    }

    async fn expire(&mut self, catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<()> {
        if !self.is_expiry_due(&table.metadata, now_ms) {
            return Ok(());
        }

        // A commit cannot assert that there is no new tag, so the metadata must be fresh.
        let table = reload(catalog, table).await?;
        let count = expire(catalog, &table, now_ms).await?;

        self.snapshots_after_expiry = table.metadata.snapshots().len() - count;
        self.expired_at_ms = if count < expiry::BATCH_SNAPSHOTS { now_ms } else { 0 };

        Ok(())
    }

    fn is_sweep_due(&self, now_ms: i64) -> bool {
        now_ms - self.swept_at_ms >= DAY_MS
    }

    async fn sweep(&mut self, catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<()> {
        if self.is_sweep_due(now_ms) {
            unused::delete_orphans(catalog, table, now_ms).await?;
            self.swept_at_ms = now_ms;
        }

        Ok(())
    }
}

/// Returns how many commits may pay for a full compaction now. A busy table saves half of them for when it is idle.
fn credit(commits: i64, is_idle: bool, has_deletes: bool) -> u64 {
    let available = match (is_idle, has_deletes) {
        (true, _) => commits,
        (false, true) => commits / 2,
        (false, false) => 0,
    };

    if available >= CREDIT_MIN { available as u64 } else { 0 }
}

async fn reload(catalog: &dyn Catalog, table: &Table) -> Result<Table> {
    let current = catalog.load(&table.name).await?.filter(|current| current.metadata.uuid() == table.metadata.uuid());

    current.ok_or_else(|| Error::new(ErrorKind::Conflict, format!("table {} was dropped or replaced", table.name)))
}

/// Returns whether snapshots and files may be removed. As in Java, any value but `true` forbids it.
fn is_gc_enabled(metadata: &TableMetadata) -> bool {
    metadata.properties().get("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"))
}
