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

mod plan;
pub(super) mod publications;
mod statements;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Condition, HealthReporter};
use connect_capture::{Failures, first_names};
use connect_jdbc::Result;

pub(super) use self::plan::can_split;
use self::plan::{Hierarchy, Move};
use self::publications::{Availability, Preparation, Stage};
pub(super) use self::statements::{Writers, add_partitions, add_table};
use super::publication::ExistingPublication;
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::watch::SelectedTable;

/// The partitions that are ready to be published, by the OID of their table.
pub(super) type NewPartitions = BTreeMap<u32, BTreeSet<u32>>;

/// Keeps the partitioned tables and their partitions in the right publications.
#[derive(Default)]
pub(super) struct Splitter {
    preparation: Preparation,
    /// A failed move has blocked the table's writers for a moment, so each table backs off.
    failures: HashMap<u32, Failures>,
}

impl Splitter {
    /// Creates the publications if a table needs them, and moves the tables that are in the wrong one. `is_streamed`
    /// says whether the current stream names them.
    pub async fn update(
        &mut self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
        is_streamed: bool,
    ) -> Result<Availability> {
        let publication = &settings.publication;
        if !publication.is_named_after_slot {
            return Ok(Availability::Unavailable);
        }

        let hierarchy = Hierarchy::new(settings, existing, tables);
        let mut moves = hierarchy.moves();

        // Another reader would lose the table.
        if moves.iter().any(Move::is_split) && publication.may_have_other_readers(session).await? {
            moves.retain(|change| !change.is_split());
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
            self.apply(session, settings, existing, change).await;
        }
        Ok(Availability::Available)
    }

    async fn apply(
        &mut self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        existing: &ExistingPublication,
        change: &Move<'_>,
    ) {
        let failures = self.failures.entry(change.table().oid).or_default();
        if !failures.is_ready() {
            return;
        }

        let statements = match change {
            Move::Split { table, unsafe_partitions } => {
                statements::split(&settings.publication, existing, table, unsafe_partitions)
            }
            Move::Join(table) => statements::join(&settings.publication, existing, table),
        };

        let table = change.table().qualified_name();
        match session.execute(&statements).await {
            Ok(()) => tracing::info!(table, by_partition = change.is_split(), "changed how a table is published"),
            Err(error) => {
                tracing::info!(table, %error, "cannot change how a table is published; will retry");
                failures.record(error);
            }
        }
    }
}

/// Notes the captured tables that a new partition without a replica identity would make unsafe.
pub(super) fn report_whole_tables(health: &HealthReporter, settings: &ConnectorSettings, tables: &[SelectedTable]) {
    const KEY: &str = "whole partitioned tables";

    let is_exposed = |table: &&SelectedTable| {
        table.is_partitioned && table.is_published && !table.is_split() && table.identity.is_full
    };
    let selected = tables.iter().filter(is_exposed).filter(|it| settings.tables.includes(&it.name.0, &it.name.1));
    let names = first_names(selected.map(SelectedTable::qualified_name));

    if names.is_empty() || !settings.publication.is_dedicated() {
        return health.clear(KEY);
    }

    let message = format!(
        "new partitions of {names} are published at once. Give each REPLICA IDENTITY FULL in the transaction that \
         creates it, or the server may reject updates and deletes"
    );
    health.set(KEY, Condition::info(message));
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
