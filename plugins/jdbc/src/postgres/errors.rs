//! Classifies PostgreSQL client and server errors.

use std::error::Error as _;

use tokio_postgres::Error;
use tokio_postgres::error::DbError;

use crate::error::{ErrorReason, SqlError, classify_sqlstate, is_socket_error};
use crate::write::Write;

/// SQLSTATE codes.
const UNIQUE_VIOLATION: &str = "23505";
const PROGRAM_LIMIT_EXCEEDED: &str = "54000";

/// The server functions that report transaction id wraparound or the maximum table size. These errors have the same
/// SQLSTATE as an oversized row, but no single row causes them.
const SERVER_LIMIT_ROUTINES: [&str; 5] =
    ["GetNewTransactionId", "GetNewMultiXactId", "mdextend", "mdzeroextend", "ExtendBufferedRelShared"];

/// Converts a tokio-postgres error to a classified [`SqlError`].
pub fn to_sql_error(error: &Error) -> SqlError {
    match error.as_db_error() {
        Some(error) => from_server_error(error),
        None => from_client_error(error),
    }
}

/// Like [`to_sql_error`], for an error that occurred while executing `write`. A duplicate key in a column that the
/// database generates is not the record's fault: the column's sequence is lagging, typically after an import.
pub(super) fn to_write_error(write: &Write<'_>, error: &Error) -> SqlError {
    let duplicate = error.as_db_error().filter(|error| error.code().code() == UNIQUE_VIOLATION);
    let detail = duplicate.and_then(DbError::detail).unwrap_or_default();
    // The detail has the form `Key (id)=(7) already exists.`
    let key = detail.split_once('(').and_then(|(_, rest)| rest.split_once(")=(")).map(|(key, _)| key.trim_matches('"'));
    let error = to_sql_error(error).with_context(format_args!("table {}", write.table.name));
    match write.generated_columns().find(|column| key == Some(&column.name)) {
        Some(column) => {
            let remedy = format!("the sequence of column {} returns used values; advance it with setval", column.name);
            SqlError::new(ErrorReason::Rejected, format!("{error}; {remedy}"))
        }
        None => error,
    }
}

/// Converts a server error. The detail field is omitted because it contains row values.
fn from_server_error(error: &DbError) -> SqlError {
    let state = error.code().code();
    let mut message = error.message().to_owned();
    for (label, name) in [("table", error.table()), ("column", error.column()), ("constraint", error.constraint())] {
        if let Some(name) = name.filter(|name| !message.contains(*name)) {
            message.push_str(&format!(", {label} {name}"));
        }
    }
    // If two sessions create the same table concurrently, one of them gets a unique violation in the catalog.
    let is_in_catalog = state == UNIQUE_VIOLATION && error.constraint().is_some_and(|name| name.starts_with("pg_"));
    // The table was altered after the statement was prepared.
    let is_outdated = error.routine() == Some("RevalidateCachedQuery");
    let reason = if is_in_catalog {
        ErrorReason::AlreadyExists
    } else if is_outdated {
        ErrorReason::Contention
    } else if state == PROGRAM_LIMIT_EXCEEDED
        && error.routine().is_some_and(|routine| SERVER_LIMIT_ROUTINES.contains(&routine))
    {
        ErrorReason::Exhausted
    } else {
        classify_sqlstate(state)
    };
    // When disk space or lock slots run out, the hint identifies the relevant setting or limit.
    let hint = error.hint().filter(|_| reason == ErrorReason::Exhausted).map(|hint| format!(": {hint}"));
    SqlError::new(reason, format!("{message} (SQLSTATE {state}){}", hint.unwrap_or_default())).with_codes(state, None)
}

/// Converts a client error. A socket error means that the server is unreachable. Other client errors are caused by
/// settings.
fn from_client_error(error: &Error) -> SqlError {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        message.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    let is_unreachable = error.is_closed() || is_socket_error(error);
    SqlError::new(if is_unreachable { ErrorReason::Unreachable } else { ErrorReason::Settings }, message)
}
