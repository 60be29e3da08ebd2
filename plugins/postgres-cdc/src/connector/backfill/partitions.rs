//! Publishes the new partitions of [split](crate::connector::split) tables, and reads the rows that they have by then.
//!
//! Consumers have no rows of an unpublished partition, because no other read includes it. It therefore needs no markers,
//! and the cost does not depend on the rest of its table.
//!
//! A change does not say which partition it belongs to. For a table without a key, the rows must therefore be read in a
//! snapshot that is taken while the partition is locked for its publication. If that read is interrupted, the table is
//! marked and copied again.
//!
//! With a key, a partition can be read at any later time, and as often as needed. Its writers are then not blocked. The
//! read waits for those that were open at the publication instead, because their earlier changes are not streamed.
//!
//! A truncated partition is read in the same way, after a shape that has sinks empty it. Each attempt repeats that shape.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Result, SourceRecord};
use connect_capture::{Failures, now_nanos};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::Backfill;
use super::plan::CopyPlan;
use super::queue::CopyQueue;
use super::table_copy::{Purpose, TableCopy};
use crate::connector::altered::CurrentCatalog;
use crate::connector::liveness::RESPONSE_TIMEOUT;
use crate::connector::membership::partition_entries;
use crate::connector::processor::ChangeProcessor;
use crate::connector::scan::{PartFilter, View};
use crate::connector::session::{DISABLE_TIMEOUTS, SqlSession, get};
use crate::connector::settings::ConnectorSettings;
use crate::connector::split::{NewPartitions, Writers, add_partitions, effect_on_writers};

/// Bounds the locks, and the size of the query, of one read.
const PARTITIONS_PER_READ_MAX: usize = 100;

/// A read keeps no progress. After this many interruptions, the partitions are left to a copy of their table, which does.
const INTERRUPTIONS_MAX: u32 = 3;

/// How long the rows of new partitions may take before their table is pending, and wait before that is a problem.
const PENDING_AFTER: Duration = Duration::from_secs(10);
const PROBLEM_AFTER: Duration = Duration::from_secs(60);

/// The server ends the transaction of a worker that freezes while it blocks the partitions' writers.
const BEGIN_PUBLICATION: &str = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '2s'";

/// Lists the open transactions that may have written to the tables `$1`.
const WRITERS: &str = "\
    WITH locks AS (SELECT * FROM pg_catalog.pg_locks) \
    SELECT DISTINCT x.transactionid::text::oid FROM locks r JOIN locks x USING (virtualtransaction) \
    WHERE r.relation = ANY($1) AND r.mode = 'RowExclusiveLock' AND r.granted \
    AND r.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database()) \
    AND x.locktype = 'transactionid' AND x.mode = 'ExclusiveLock' AND x.granted";

/// Some partitions of one table.
pub(super) struct PartitionWork {
    oid: u32,
    name: String,
    parts: BTreeSet<u32>,
    is_published: bool,
}

#[derive(Default)]
pub(super) struct PartitionQueue {
    /// The result of the last check of the publication.
    new: NewPartitions,
    /// The tables that may have partitions to publish or to read.
    due: BTreeSet<u32>,
    /// When each of those became due, or last finished some partitions.
    due_since: HashMap<u32, Instant>,
    failures: HashMap<u32, Failures>,
    interruptions: HashMap<u32, u32>,
    /// For each unread partition, the transactions that its read waits for.
    earlier_writers: HashMap<u32, BTreeSet<u32>>,
}

impl PartitionQueue {
    pub fn set_new(&mut self, new: NewPartitions) {
        self.new = new;
    }

    pub fn on_catalog_check(&mut self, tables: &CopyQueue, processor: &ChangeProcessor) {
        let unread = processor.ledger().tables_with_unread_parts();

        self.due = self.new.keys().copied().chain(unread).filter(|oid| tables.shape(*oid).is_some()).collect();
        self.failures.retain(|oid, _| self.due.contains(oid));
        self.interruptions.retain(|oid, _| self.due.contains(oid));

        let since = |oid: &u32| (*oid, self.due_since.get(oid).copied().unwrap_or_else(Instant::now));
        self.due_since = self.due.iter().map(since).collect();

        if self.due.is_empty() {
            self.earlier_writers.clear();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// Shows in a table's status that its new partitions are late. `active` is the table that is being read.
    pub fn describe(&self, oid: u32, active: Option<u32>, status: &mut TableStatus) {
        let waited = self.due_since.get(&oid).map_or(Duration::ZERO, Instant::elapsed);
        if waited >= PENDING_AFTER {
            status.state = TableState::Pending;
        }

        if let Some(problem) = self.failures.get(&oid).and_then(Failures::problem) {
            status.problem = Some(format!("a new partition is missing, because {problem}"));
        } else if waited >= PROBLEM_AFTER && active.is_some_and(|table| table != oid) {
            status.problem = Some("a new partition is missing until another table has been read".to_owned());
        }
    }

    /// Handles a read that has failed after it began. Returns whether to give up on it.
    pub fn on_interruption(&mut self, oid: u32, error: SqlError) -> bool {
        self.on_failure(oid, error);

        let count = self.interruptions.entry(oid).or_default();
        *count += 1;
        *count >= INTERRUPTIONS_MAX
    }

    pub fn on_failure(&mut self, oid: u32, error: SqlError) {
        tracing::info!(%error, "cannot publish or read a new partition now; will retry");
        self.failures.entry(oid).or_default().record(error);
    }

    pub fn on_success(&mut self, oid: u32) {
        self.failures.remove(&oid);
        self.interruptions.remove(&oid);
        self.due_since.remove(&oid);
    }

    /// `can_publish` must be false while a catalog check is pending, because it would undo what the ledger learns here.
    pub fn next(
        &mut self,
        tables: &CopyQueue,
        processor: &ChangeProcessor,
        can_publish: bool,
    ) -> Option<PartitionWork> {
        for oid in self.due.clone() {
            let Some(mut work) = self.work_of(oid, tables, processor) else {
                self.due.remove(&oid);
                self.due_since.remove(&oid);
                continue;
            };

            let failures = self.failures.get(&oid);
            if !failures.is_none_or(Failures::is_ready) || !(work.is_published || can_publish) {
                continue;
            }

            // One locked partition must not hold up the others.
            if failures.is_some() && fastrand::bool() {
                work.parts = fastrand::choice(work.parts).into_iter().collect();
            }
            return Some(work);
        }
        None
    }

    /// Fails until the transactions that were writing to the partitions at the first call have ended.
    pub async fn check_writers(&mut self, session: &SqlSession, parts: &BTreeSet<u32>) -> connect_sql::Result<()> {
        if parts.is_empty() {
            return Ok(());
        }

        let oids: Vec<u32> = parts.iter().copied().collect();
        let rows = session.query(WRITERS, &[(&oids, Type::OID_ARRAY)]).await?;
        let writers: BTreeSet<u32> = rows.iter().map(|row| get(row, 0)).collect::<connect_sql::Result<_>>()?;

        let mut is_open = false;
        for oid in parts {
            is_open |= !self.earlier_writers.entry(*oid).or_insert_with(|| writers.clone()).is_disjoint(&writers);
        }

        if is_open {
            return Err(SqlError::new(
                ErrorReason::Contention,
                "a transaction that has written to a new partition is open",
            ));
        }
        self.earlier_writers.retain(|oid, _| !parts.contains(oid));
        Ok(())
    }

    fn work_of(&self, oid: u32, tables: &CopyQueue, processor: &ChangeProcessor) -> Option<PartitionWork> {
        let name = tables.shape(oid)?.table_name();
        let ledger = processor.ledger();

        let mut parts = unread_parts(&name, processor);
        let is_published = !parts.is_empty();
        if !is_published {
            parts = self.new.get(&oid)? & &ledger.unpublished_parts(&name);
        }

        let parts: BTreeSet<u32> = parts.into_iter().take(PARTITIONS_PER_READ_MAX).collect();
        (!parts.is_empty()).then_some(PartitionWork { oid, name, parts, is_published })
    }
}

/// Returns the published partitions of a table whose earlier rows have not been read.
pub(super) fn unread_parts(table: &str, processor: &ChangeProcessor) -> BTreeSet<u32> {
    &processor.ledger().unread_parts(table) - &processor.offset().copies.read_parts
}

impl Backfill {
    pub(super) async fn open_partitions(
        &mut self,
        work: PartitionWork,
        session: &SqlSession,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        self.interrupt();

        let (plan, snapshot) = match self.prepare_partitions(&work, session, settings, processor).await {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return Ok(()),
            Err(error) => {
                self.partitions.on_failure(work.oid, error);
                return Ok(());
            }
        };

        let truncated = &processor.ledger().truncated_parts(&work.name) & &work.parts;
        let mut copy = TableCopy::open(plan, Purpose::Partitions(work.parts.clone()), settings, processor, out)?;
        if !truncated.is_empty() {
            processor.emit_truncated_partitions(&copy.plan.scan.records, &truncated, now_nanos(), out)?;
        }

        match snapshot {
            // They are empty. A read could repeat the rows that are inserted from now on.
            None if copy.plan.key.is_empty() => {
                processor.update_copies(|state| state.read_parts.extend(&work.parts));
                self.partitions.on_success(work.oid);
                return Ok(());
            }
            Some((reader, view)) => {
                self.readers.add(CurrentCatalog::new(settings), Some(reader.into()));
                copy.start_in_snapshot(&mut self.readers, view);
            }
            None => self.add_readers(settings, &copy, settings.snapshot.sessions),
        }

        self.active = Some(copy);
        Ok(())
    }

    /// Returns the plan, and the session whose transaction must be used for it, if any. Returns `None` if there is
    /// nothing to read now.
    async fn prepare_partitions(
        &mut self,
        work: &PartitionWork,
        session: &SqlSession,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
    ) -> connect_sql::Result<Option<(CopyPlan, Option<(SqlSession, View)>)>> {
        // The plan has to include the pages that those transactions write.
        if work.is_published {
            self.partitions.check_writers(session, &work.parts).await?;
        }

        let filter = PartFilter::Only(&work.parts);
        let mut plan = CopyPlan::load(session, settings, processor, work.oid, &work.name, filter).await?;
        let is_keyless = plan.key.is_empty();

        // The copy keeps deleted rows on purpose, or has only the rows of a custom query.
        let truncated = &processor.ledger().truncated_parts(&work.name) & &work.parts;
        if !truncated.is_empty() && (!plan.allows_markers || settings.snapshot.queries.contains_key(&work.name)) {
            let may_have_rows = false;
            processor.ledger().abandon_parts(&work.name, &truncated, may_have_rows);
            return Ok(None);
        }

        if work.is_published {
            if !is_keyless || plan.scan.filled_parts().is_empty() {
                return Ok(Some((plan, None)));
            }

            let may_have_rows = true;
            processor.ledger().abandon_parts(&work.name, &work.parts, may_have_rows);
            return Ok(None);
        }

        let names = plan.scan.part_names();
        if names.len() < work.parts.len() {
            return Err(SqlError::new(ErrorReason::Contention, "a partition was just dropped or detached"));
        }

        // An incremental snapshot would not wait for the writers whose earlier changes are not streamed.
        let needs_lock = is_keyless || settings.events.signals.is_some();
        let writers = if needs_lock { Writers::Blocked } else { effect_on_writers(session).await? };
        let statements = add_partitions(&settings.publication, &names, writers);

        let snapshot = if is_keyless {
            Some(self.publish_with_snapshot(&statements, &mut plan, session, settings).await?)
        } else {
            session.execute(&statements).await?;
            None
        };

        // If this fails, the next catalog check finds the partitions published.
        let oids: Vec<u32> = work.parts.iter().copied().collect();
        let entries = partition_entries(session, &settings.publication.name, &oids).await?;

        tracing::info!(table = work.name, partitions = work.parts.len(), "published new partitions");
        self.partitions.earlier_writers.retain(|oid, _| !work.parts.contains(oid));
        processor.ledger().on_parts_published(&work.name, &work.parts, &entries);
        processor.update_copies(|state| state.read_parts.retain(|oid| !work.parts.contains(oid)));

        // With a key, the next plan reads them. This one lacks the pages that were written before the publication.
        Ok(snapshot.map(|snapshot| (plan, Some(snapshot))))
    }

    /// Returns a session whose transaction sees exactly the changes to the partitions that the stream lacks.
    async fn publish_with_snapshot(
        &self,
        statements: &str,
        plan: &mut CopyPlan,
        session: &SqlSession,
        settings: &ConnectorSettings,
    ) -> connect_sql::Result<(SqlSession, View)> {
        let reader = CurrentCatalog::new(settings).connect().await?.with_timeout(RESPONSE_TIMEOUT);
        reader.execute(DISABLE_TIMEOUTS).await?;

        let isolation = plan.isolation(&plan.scan.is_in_place(), &self.streamed);

        let publication = async {
            session.execute(&format!("{BEGIN_PUBLICATION}; {statements}")).await?;
            let view = isolation.begin(&reader, &plan.scan.query).await?;
            plan.scan.reload_parts(&reader).await?;

            session.execute("COMMIT").await?;
            Ok::<_, SqlError>(view)
        };

        match publication.await {
            Ok(view) => Ok((reader, view)),
            Err(error) => {
                session.execute("ROLLBACK").await?;
                Err(error)
            }
        }
    }
}
