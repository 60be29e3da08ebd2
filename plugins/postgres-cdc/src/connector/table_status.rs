//! Describes the state of each selected table while the task streams.

use std::collections::HashMap;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Condition, HealthReporter};
use connect_capture::first_names;
use connect_sql::Result;

use super::catalog::CatalogTable;
use super::definition::PUBLICATION_NAME;
use super::incremental::qualified;
use super::publication::TableName;
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::startup::SourceOpener;
use super::watch::PublicationState;
use super::write_safety::WriteHazard;

const UNPUBLISHABLE_TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text, c.relkind = 'f', c.relispartition FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind = 'f' OR c.relkind = 'r' AND c.relpersistence = 'u' ORDER BY 1, 2";

/// Returns the statuses by `schema.table`, and updates the note about tables that accept only inserts.
pub(super) async fn statuses(
    session: &SqlSession,
    opener: &SourceOpener,
    captured: &[&CatalogTable],
    state: &PublicationState,
) -> Result<HashMap<String, TableStatus>> {
    let SourceOpener { settings, records, ledger, .. } = opener;
    let ConnectorSettings { publication, tables: filter, .. } = settings;
    let mut statuses: Vec<(TableName, TableStatus)> = state.unpublished.clone();

    let mut streaming = TableStatus::new(TableState::Streaming);
    let missing = publication.operations.without(state.operations);
    if !missing.without_truncate().is_empty() {
        let problem = format!("the publication {} does not publish {missing}", publication.name);
        streaming = streaming.with_problem(problem).with_setting(PUBLICATION_NAME);
    }

    for table in captured {
        let status = state.incomplete.get(&table.oid).unwrap_or(&streaming).clone();

        statuses.push(((table.schema.clone(), table.name.clone()), status));
    }

    let mut insert_only = vec![];
    if state.operations.needs_replica_identity() {
        for (table, hazard) in publication.unsafe_tables(session).await? {
            if publication.follows_selection || !matches!(hazard, WriteHazard::ColumnList | WriteHazard::RowFilter) {
                let status = hazard.status(TableState::Streaming, &table, &publication.name);
                statuses.push((table, status));
            } else if filter.includes(&table.0, &table.1) {
                insert_only.push(format!("{}.{} ({})", table.0, table.1, hazard.cause()));
            }
        }
    }
    report_insert_only(ledger.health(), insert_only);

    statuses.extend(unpublishable_tables(session, settings, state.adds_tables).await?);

    statuses.retain(|((schema, name), _)| filter.includes(schema, name));
    let with_topic = |((schema, name), status): (TableName, TableStatus)| {
        (format!("{schema}.{name}"), status.with_topic(records.topic(&schema, &name)))
    };
    let held = filter.guard.held_tables().into_iter().map(|(name, problem)| (name, problem.to_status()));

    Ok(statuses.into_iter().map(with_topic).chain(held).collect())
}

/// This is only a note, because an administrator has chosen the restriction, and the table may never be updated.
fn report_insert_only(health: &HealthReporter, tables: Vec<String>) {
    const KEY: &str = "insert-only";

    if tables.is_empty() {
        return health.clear(KEY);
    }

    let message = format!("the server rejects every UPDATE and DELETE on {}", first_names(tables.into_iter()));
    health.set(KEY, Condition::info(message).with_setting(PUBLICATION_NAME));
}

/// Returns the selected tables whose changes are not in the WAL. Foreign tables are listed only with automatic replica
/// identities.
pub(super) async fn unpublishable_tables(
    session: &SqlSession,
    settings: &ConnectorSettings,
    adds_tables: bool,
) -> Result<Vec<(TableName, TableStatus)>> {
    let ConnectorSettings { publication, tables: filter, .. } = settings;
    let mut tables = vec![];

    for row in session.query(UNPUBLISHABLE_TABLES, &[]).await? {
        let table: TableName = (get(&row, 0)?, get(&row, 1)?);
        let (is_foreign, is_partition): (bool, bool) = (get(&row, 2)?, get(&row, 3)?);

        let is_selected =
            filter.includes(&table.0, &table.1) && (adds_tables || filter.selects_explicitly(&table.0, &table.1));
        if !is_selected || (is_foreign && !publication.sets_identities) {
            continue;
        }

        // Such a partition always affects the health, because the copy of its root is incomplete.
        let is_expected = publication.sets_identities && !is_partition;
        let state = if is_expected { TableState::Unsupported } else { TableState::NotCaptured };

        let kind = if is_foreign { "a foreign table" } else { "unlogged" };
        let mut status =
            TableStatus::new(state).with_problem(format!("it is {kind}, so the server cannot send its changes"));

        status.statement = (!is_foreign).then(|| format!("ALTER TABLE {} SET LOGGED", qualified(&table)));
        tables.push((table, status));
    }
    Ok(tables)
}
