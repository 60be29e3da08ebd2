//! Publishes the inserts and truncations of the tables that are not [safe to publish](super::write_safety) in full.
//!
//! The server asks nothing of a table whose updates and deletes are not published. Such tables are therefore in a second
//! publication, `NAME-inserts`. It is created together with the main one, because a stream fails at any change that is
//! older than one of its publications.

use std::collections::BTreeSet;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Condition, HealthReporter};
use connect_capture::first_names;
use connect_sql::Result;
use tokio_postgres::types::Type;

use super::operations::Operations;
use super::publication::{MAINTAINED_COMMENT, Publication, TableName, members, only_table_list};
use super::session::SqlSession;
use super::watch::SelectedTable;
use crate::stream::identifier;

const SUFFIX: &str = "-inserts";
/// A name has at most 63 bytes.
const STEM_LENGTH_MAX: usize = 55;

const OPERATIONS: Operations = Operations([true, false, false, true]);

pub(super) fn name(main: &str) -> String {
    let stem: String = main.chars().skip(main.chars().count().saturating_sub(STEM_LENGTH_MAX)).collect();

    format!("{stem}{SUFFIX}")
}

/// Selects its OID as `id` for the main publication `$1`. It does not count if a user has replaced the main one.
pub(super) fn select() -> String {
    format!(
        "SELECT i.oid AS id FROM pg_catalog.pg_publication i, pg_catalog.pg_publication m WHERE m.pubname = $1 \
         AND i.pubname::text = pg_catalog.right($1, {STEM_LENGTH_MAX}) || '{SUFFIX}' \
         AND pg_catalog.obj_description(m.oid, 'pg_publication') LIKE '%{MAINTAINED_COMMENT}'"
    )
}

/// Returns the condition that the server has counted an update or a delete on the table with this OID.
pub(super) fn has_rewrites(oid: &str) -> String {
    format!("pg_catalog.pg_stat_get_tuples_updated({oid}) + pg_catalog.pg_stat_get_tuples_deleted({oid}) > 0")
}

pub(super) async fn exists(session: &SqlSession, main: &str) -> Result<bool> {
    Ok(!session.query(&select(), &[(&main, Type::TEXT)]).await?.is_empty())
}

/// Returns its tables, or `None` if it does not exist.
pub(super) async fn find(session: &SqlSession, main: &str) -> Result<Option<BTreeSet<TableName>>> {
    Ok(if exists(session, main).await? { Some(members(session, &name(main)).await?) } else { None })
}

pub(super) fn drop_statement(main: &str) -> String {
    format!("DROP PUBLICATION IF EXISTS {}", identifier(&name(main)))
}

/// `main` must be [as created](Publication::as_created).
pub(super) fn create_statements(main: &Publication, tables: &[TableName], version: u32) -> String {
    let list = if tables.is_empty() { String::new() } else { format!(" FOR TABLE {}", only_table_list(tables)) };
    let via_root = if main.via_partition_root { ", publish_via_partition_root = true" } else { "" };

    format!(
        "{}; CREATE PUBLICATION {}{list} WITH (publish = '{}'{via_root})",
        drop_statement(&main.name),
        identifier(&name(&main.name)),
        OPERATIONS.supported_by(version)
    )
}

/// Returns the status of a table that has lost changes. A table that only gets inserts has no problem.
pub(super) fn status(table: &SelectedTable, publication: &Publication) -> Option<TableStatus> {
    let (part, hazard) = table.hazard.as_ref().filter(|_| table.has_rewrites)?;
    let problem = format!("its updates and deletes are not captured, because {}", hazard.cause());

    let mut status = TableStatus::new(TableState::Streaming).with_problem(problem);
    status.statement = hazard.statement(part, &publication.name);
    Some(status)
}

pub(super) fn report<'a>(health: &HealthReporter, tables: impl Iterator<Item = &'a SelectedTable>) {
    const KEY: &str = "only inserts";

    let names = first_names(tables.map(SelectedTable::qualified_name));
    if names.is_empty() {
        return health.clear(KEY);
    }

    let message = format!(
        "only inserts and truncations are captured of {names}. For updates and deletes, each needs a primary key or \
         another usable replica identity"
    );
    health.set(KEY, Condition::info(message));
}
