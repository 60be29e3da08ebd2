//! Publishes the partitions of a copy's tables one by one.
//!
//! A new partition of a published table is published at once, even if it has no usable replica identity. A copy
//! therefore *splits* a partitioned table between two more [publications]:
//!
//! - `NAME-roots` has the table, and publishes only truncations. That asks nothing of a new partition.
//! - `NAME-parts` has each partition once it is safe.
//!
//! The server combines the operations of all publications that a stream names, and sends a change under the name of the
//! highest table in any of them. The stream is thus the same as with the table in the main publication. Releases that
//! read only the main publication see that the table is missing, and copy it again.
//!
//! The [backfill](super::backfill) publishes a new partition, because it has to read the rows that are there already.

mod obstacle;
mod plan;
pub(super) mod publications;
mod readers;
mod statements;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::HealthReporter;
use connect_api::tables::{TableReporter, TableState, TableStatus};
use connect_capture::Failures;
use connect_sql::{ErrorReason, Result};

use self::obstacle::Obstacle;
pub(super) use self::plan::can_split;
use self::plan::{Hierarchy, Move, lasting_obstacle, tables_at_risk};
use self::publications::{Availability, Preparation, Stage};
use self::readers::OtherReaders;
pub(super) use self::statements::{Writers, add_partitions, add_table};
use super::publication::ExistingPublication;
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::watch::SelectedTable;

/// Returns a row if the server notices a publication while it decodes a transaction that spans it. Earlier minor versions
/// can also drop the changes of later transactions.
const TOLERATES_OPEN_WRITERS: &str = "\
    SELECT FROM (SELECT current_setting('server_version_num')::int4) s(v) \
    WHERE v >= 170005 OR v BETWEEN 160009 AND 169999 OR v BETWEEN 150013 AND 159999 OR v BETWEEN 140018 AND 149999";

/// The partitions that are ready to be published, by the OID of their table.
pub(super) type NewPartitions = BTreeMap<u32, BTreeSet<u32>>;

/// Keeps the partitioned tables and their partitions in the right publications.
#[derive(Default)]
pub(super) struct Splitter {
    preparation: Preparation,
    /// A failed move may have blocked the table's writers for a moment, so each table backs off.
    failures: HashMap<u32, Failures>,
    other_readers: OtherReaders,
    /// The slots that have kept tables in the main publication at the last check.
    blocking_slots: Vec<String>,
    /// Whether the last check has found a table or a partition in the wrong publication.
    has_work: bool,
}

impl Splitter {
    /// Loads what earlier tasks have stored, unless that is done.
    pub async fn load(&mut self, reporter: &TableReporter) -> connect_api::Result<()> {
        self.other_readers.load(reporter).await
    }

    pub fn has_work(&self) -> bool {
        self.has_work
    }

    /// Creates the publications if a table needs them, and moves the tables that are in the wrong one. `is_streamed`
    /// says whether the current stream names them.
    pub async fn update(
        &mut self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        reporter: &TableReporter,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
        is_streamed: bool,
    ) -> Result<Availability> {
        let publication = &settings.publication;
        self.has_work = false;
        if !publication.is_named_after_slot || existing.has_all_tables {
            return Ok(Availability::Unavailable);
        }

        let hierarchy = Hierarchy::new(settings, existing, tables);
        let mut moves = hierarchy.moves();
        self.has_work =
            !moves.is_empty() || hierarchy.has_table_to_add() || hierarchy.unwanted_partitions().count() > 0;

        // Another reader would lose the table.
        self.blocking_slots.clear();
        if moves.iter().any(Move::is_split) {
            self.blocking_slots = self.other_readers.find(session, &publication.name, reporter).await?;
            moves.retain(|change| !change.is_split() || self.blocking_slots.is_empty());
        }

        let is_needed = !moves.is_empty() || hierarchy.has_table_to_add();
        match existing.split.stage {
            Stage::Ready if is_streamed => {}
            Stage::Ready => return Ok(Availability::AfterReconnect),
            _ if is_needed => return self.preparation.advance(session, publication, existing).await,
            _ => return Ok(Availability::Unavailable),
        }

        publications::align_options(session, publication, existing).await?;

        for table in hierarchy.unwanted_partitions() {
            let statement = statements::remove_partition(publication, table);

            match session.execute(&statement).await {
                Ok(()) => tracing::info!(statement, "unpublished a partition"),
                Err(error) => tracing::debug!(%error, statement, "cannot unpublish a partition; will retry"),
            }
        }

        self.failures.retain(|oid, _| moves.iter().any(|change| change.table().oid == *oid));
        for change in &moves {
            self.apply(session, settings, existing, change).await?;
        }
        Ok(Availability::Available)
    }

    async fn apply(
        &mut self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        existing: &ExistingPublication,
        change: &Move<'_>,
    ) -> Result<()> {
        let oid = change.table().oid;
        if !self.failures.get(&oid).is_none_or(Failures::is_ready) {
            return Ok(());
        }

        let statements = match change {
            Move::Split { table, unsafe_partitions } => {
                let writers = effect_on_writers(session).await?;
                statements::split(&settings.publication, existing, table, unsafe_partitions, writers)
            }
            Move::Join(table) => statements::join(&settings.publication, existing, table),
        };

        let table = change.table().qualified_name();
        match session.execute(&statements).await {
            Ok(()) => {
                tracing::info!(table, by_partition = change.is_split(), "changed how a table is published");
                self.failures.remove(&oid);
            }
            Err(error) => {
                tracing::info!(table, %error, "cannot change how a table is published; will retry");
                self.failures.entry(oid).or_default().record(error);
            }
        }
        Ok(())
    }

    /// Notes the tables that a new partition can still make unsafe after the last [`Splitter::update`], which returned
    /// `availability`.
    pub fn report(
        &self,
        health: &HealthReporter,
        settings: &ConnectorSettings,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
        availability: Availability,
    ) {
        let with_obstacle = |table: &SelectedTable| {
            let obstacle = lasting_obstacle(settings, existing, table).or_else(|| self.delay(table, availability))?;
            Some((table.qualified_name(), obstacle))
        };
        let at_risk: Vec<_> =
            tables_at_risk(settings, existing, tables).into_iter().filter_map(with_obstacle).collect();

        obstacle::report(health, &at_risk, &self.blocking_slots);
    }

    /// Returns why a table that may be split has not moved.
    fn delay(&self, table: &SelectedTable, availability: Availability) -> Option<Obstacle> {
        match availability {
            // The watcher unpublishes it.
            _ if table.identity.hazard().is_some() => None,
            _ if !self.blocking_slots.is_empty() => Some(Obstacle::OtherReaders),
            Availability::Unavailable => Some(Obstacle::Privileges),
            Availability::Waiting(_) | Availability::AfterReconnect => Some(Obstacle::OpenTransactions),
            Availability::Available | Availability::BeforeSlot => match self.failures.get(&table.oid)?.last_reason()? {
                ErrorReason::Rejected => Some(Obstacle::Privileges),
                _ => Some(Obstacle::Lock),
            },
        }
    }
}

/// Returns whether this server needs a table's writers to be blocked while the table is added to a publication.
pub(super) async fn effect_on_writers(session: &SqlSession) -> Result<Writers> {
    let is_tolerant = !session.query(TOLERATES_OPEN_WRITERS, &[]).await?.is_empty();

    Ok(if is_tolerant { Writers::Unaffected } else { Writers::Blocked })
}

/// Sorts the unpublished partitions of split tables. Returns those that are ready, and a status for each table that has
/// others. `obstacle` returns the status of a partition that is not ready.
pub(super) fn new_partitions(
    tables: &[SelectedTable],
    obstacle: impl Fn(&SelectedTable) -> Option<TableStatus>,
) -> (NewPartitions, HashMap<u32, TableStatus>) {
    let by_oid: HashMap<u32, &SelectedTable> = tables.iter().map(|table| (table.oid, table)).collect();
    let mut ready = NewPartitions::new();
    let mut statuses = HashMap::new();

    for root in tables.iter().filter(|table| table.is_published && table.is_split()) {
        let partitions = root.partitions.iter().filter_map(|oid| by_oid.get(oid));

        for partition in partitions.filter(|it| it.is_withheld && !it.is_partitioned) {
            let Some(mut status) = obstacle(partition) else {
                ready.entry(root.oid).or_default().insert(partition.oid);
                continue;
            };

            if let Some(problem) = status.problem.take() {
                status.problem = Some(format!("partition {}: {problem}", partition.qualified_name()));
                status.state = TableState::Streaming;
                statuses.insert(root.oid, status);
            } else {
                statuses.entry(root.oid).or_insert(status);
            }
        }
    }
    (ready, statuses)
}
