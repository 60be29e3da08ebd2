//! Has the server check a [`Guard`], and keeps a frozen worker from holding the guard's locks.

use tokio_postgres::Client;

use super::params::ColumnArray;
use super::session;
use super::write::PreparedWrite;
use crate::error::{Result, SqlError};
use crate::write::{FROZEN_CLIENT_TIMEOUT, Guard};
use crate::zone::Zone;

const LOCK_NOT_AVAILABLE: &str = "55P03";
/// The error of the cast with which a guard fails. Only PL/pgSQL could raise another, but it cannot be prepared.
const INVALID_TEXT_REPRESENTATION: &str = "22P02";

/// Returns a statement that fails unless the guard holds, so that the writes can follow without waiting for it.
pub(super) fn statement(Guard { sql, arrays, rows, .. }: &Guard) -> Result<PreparedWrite> {
    let expected = if arrays.is_empty() { rows.to_string() } else { "cardinality($1)".to_owned() };
    let sql = format!(
        "WITH changed AS ({sql} RETURNING 1) SELECT CASE WHEN count(*) <> {expected} \
         THEN ('the stored position has changed; matching rows: ' || count(*))::int END FROM changed"
    );

    let arrays = arrays.iter().map(|(base_type, values)| ColumnArray::encode(base_type, values.iter(), &Zone::UTC));
    let arrays = arrays.collect::<Result<Vec<_>>>()?;

    let is_reusable = !arrays.is_empty();
    Ok(PreparedWrite::once(sql, arrays, is_reusable))
}

/// Returns an expression that limits how long the current transaction may be idle, unless the limit is already lower.
pub(super) fn idle_limit() -> String {
    let setting = "idle_in_transaction_session_timeout";
    let limit = format!("'{}s'", FROZEN_CLIENT_TIMEOUT.as_secs());
    let set = session::set_config(setting, &limit);

    format!("CASE WHEN current_setting('{setting}')::interval NOT BETWEEN '1ms' AND {limit} THEN {set} END")
}

/// Converts the error of a guard. If a lock has blocked it, also clears the way for the next attempt.
pub(super) async fn handle_error(client: &Client, guard: Option<&Guard>, error: SqlError) -> SqlError {
    if error.sqlstate() == LOCK_NOT_AVAILABLE
        && let Some(guard) = guard
        && let Err(error) = session::run(client, &end_frozen_sessions(guard)).await
    {
        tracing::debug!(%error, "cannot end the sessions of frozen workers");
    }

    if error.sqlstate() == INVALID_TEXT_REPRESENTATION { SqlError::fenced() } else { error.into_non_row_error() }
}

/// No timeout of the server applies while it waits for the rest of a request or of a `COPY`. This statement ends such
/// sessions, if they belong to our user and application and have locked one of the guard's rows.
fn end_frozen_sessions(Guard { selection, .. }: &Guard) -> String {
    format!(
        "SELECT pg_catalog.pg_terminate_backend(a.pid) FROM pg_catalog.pg_stat_activity a \
         WHERE a.datname = current_database() AND a.usename = session_user \
         AND a.application_name = current_setting('application_name') AND a.wait_event_type = 'Client' \
         AND a.state_change < now() - interval '{}s' \
         AND a.backend_xid IN (SELECT xmax FROM {selection})",
        FROZEN_CLIENT_TIMEOUT.as_secs()
    )
}
