//! Describes the state of each selected table while the task streams.

use std::collections::HashMap;

use connect_api::tables::{TableState, TableStatus};
use connect_jdbc::Result;

use super::catalog::CatalogTable;
use super::definition::PUBLICATION_NAME;
use super::incremental::qualified;
use super::publication::{TableName, table_names};
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::watch::PublicationState;
use crate::records::RecordFactory;

const UNLOGGED_TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r' AND c.relpersistence = 'u'";

/// Returns the statuses by `schema.table`.
pub(super) async fn statuses(
    session: &SqlSession,
    settings: &ConnectorSettings,
    records: &RecordFactory,
    captured: &[&CatalogTable],
    state: &PublicationState,
) -> Result<HashMap<String, TableStatus>> {
    let ConnectorSettings { publication, tables: filter, .. } = settings;
    let mut statuses: Vec<(TableName, TableStatus)> = state.unpublished.clone();

    let mut streaming = TableStatus::new(TableState::Streaming);
    let missing = publication.operations.without(state.operations);
    if !missing.without_truncate().is_empty() {
        let problem = format!("the publication {} does not publish {missing}", publication.name);
        streaming = streaming.with_problem(problem).with_setting(PUBLICATION_NAME);
    }
    statuses.extend(captured.iter().map(|table| ((table.schema.clone(), table.name.clone()), streaming.clone())));

    if state.operations.needs_replica_identity() {
        for (table, hazard) in publication.unsafe_tables(session).await? {
            let status = hazard.status(TableState::Streaming, &table, &publication.name);
            statuses.push((table, status));
        }
    }

    let unlogged = table_names(&session.query(UNLOGGED_TABLES, &[]).await?)?;
    for table in unlogged.into_iter().filter(|table| publication.must_contain(table, filter)) {
        let status = TableStatus::new(TableState::NotCaptured)
            .with_problem("it is unlogged, so the server cannot send its changes")
            .with_statement(format!("ALTER TABLE {} SET LOGGED", qualified(&table)));
        statuses.push((table, status));
    }

    statuses.retain(|((schema, name), _)| filter.includes(schema, name));
    let with_topic = |((schema, name), status): (TableName, TableStatus)| {
        (format!("{schema}.{name}"), status.with_topic(records.topic(&schema, &name)))
    };
    Ok(statuses.into_iter().map(with_topic).collect())
}
