//! Defines database errors, and classifies them by how a connector should react.

use std::fmt;

use connect_api::{ConnectError, ErrorKind, Remedy};

use crate::table::TableName;

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, SqlError>;

/// Our own SQLSTATE for a failed [`Guard`](crate::write::Guard), in the class of transaction rollbacks.
const FENCED: &str = "40Z01";
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// What lets a MySQL or MariaDB server that requires primary keys have a table without one.
pub const REQUIRED_KEY_REMEDY: &str = "Turn off the target's sql_require_primary_key \
    (innodb_force_primary_key on MariaDB), or give the target's table an additional AUTO_INCREMENT column as its key";
const REJECTED_DDL_REMEDY: &str = "Remove the cause in the target, and the sink tries again";

/// Classifies an error by how to recover from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorReason {
    /// The server is unreachable, is shutting down or starting, or has closed the connection. The call may succeed
    /// later on a new connection.
    Unreachable,
    /// The server has run out of disk space or memory, or has reached a configured limit. The call may succeed later,
    /// and a smaller call may succeed immediately.
    Exhausted,
    /// A conflict with another session: a deadlock, a lock timeout or a serialization failure. An immediate retry may
    /// succeed.
    Contention,
    /// A setting is invalid, such as the URL, the credentials, a certificate or a time zone name.
    Settings,
    /// A row violates a constraint, or has a value of the wrong type, length or range. Other rows may succeed.
    Data,
    /// A row references a missing row, or is still referenced by other rows. A retry may succeed, because another task
    /// may still be writing those rows.
    ForeignKey,
    /// A table or column does not exist.
    Missing,
    /// A table or column already exists, possibly because it was created concurrently.
    AlreadyExists,
    /// Any other permanent error, such as a syntax error or a missing privilege.
    Rejected,
}

/// A database error, with the failed operation and the database's message. Never contains a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqlError {
    reason: ErrorReason,
    message: Box<str>,
    setting: Option<&'static str>,
    /// Empty unless the error comes from a server, or stands for one that does.
    sqlstate: Box<str>,
    /// MySQL's error number.
    number: Option<u16>,
    is_about_tls: bool,
    is_duplicate: bool,
    /// Whether the database rejects a change of a table for every user.
    is_rejected_ddl: bool,
    /// The SQL that fixes the error.
    statement: Option<Box<str>>,
    /// The SQL that drops the violated constraint. That is only a fix if the row is known to be right.
    constraint_removal: Option<Box<str>>,
    /// The message without the table, and without any values that the server has quoted.
    summary: Option<Box<str>>,
    table: Option<Box<TableName>>,
}

impl SqlError {
    /// Creates an error with the given reason.
    pub fn new(reason: ErrorReason, message: impl Into<String>) -> Self {
        SqlError {
            reason,
            message: message.into().into_boxed_str(),
            setting: None,
            sqlstate: Box::default(),
            number: None,
            is_about_tls: false,
            is_duplicate: false,
            is_rejected_ddl: false,
            statement: None,
            constraint_removal: None,
            summary: None,
            table: None,
        }
    }

    /// Creates an [`ErrorReason::Settings`] error.
    pub fn settings(message: impl Into<String>) -> Self {
        Self::new(ErrorReason::Settings, message)
    }

    /// Creates an [`ErrorReason::Settings`] error about certificates or keys.
    #[cfg(any(feature = "postgres", feature = "mysql"))]
    pub(crate) fn tls(message: impl Into<String>) -> Self {
        SqlError { is_about_tls: true, ..Self::settings(message) }
    }

    pub(crate) fn is_about_tls(&self) -> bool {
        self.is_about_tls
    }

    /// Creates an [`ErrorReason::Data`] error.
    pub fn data(message: impl Into<String>) -> Self {
        Self::new(ErrorReason::Data, message)
    }

    /// Creates the error for a privilege that the user is known to lack.
    pub(crate) fn denied(message: impl Into<String>) -> Self {
        Self::new(ErrorReason::Rejected, message).with_codes(INSUFFICIENT_PRIVILEGE, None)
    }

    /// Creates the error of a failed [`Guard`](crate::write::Guard).
    pub fn fenced() -> Self {
        let message = "the position in the database is not the one that this task has last seen";

        Self::new(ErrorReason::Contention, message).with_codes(FENCED, None)
    }

    /// Returns true if nothing was written because a [`Guard`](crate::write::Guard) has failed.
    pub fn is_fenced(&self) -> bool {
        self.sqlstate() == FENCED
    }

    /// Returns the classification of the error.
    pub fn reason(&self) -> ErrorReason {
        self.reason
    }

    /// Returns true if the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self.reason, ErrorReason::Unreachable | ErrorReason::Exhausted | ErrorReason::Contention)
    }

    /// Returns true if a single row caused the error, in which case other rows may succeed.
    pub fn is_row_error(&self) -> bool {
        matches!(self.reason, ErrorReason::Data | ErrorReason::ForeignKey)
    }

    pub fn unstorable(message: String) -> SqlError {
        SqlError::data(message).with_codes("54000", None)
    }

    /// Returns whether a value is beyond the database's types or limits, as opposed to violating a constraint.
    pub fn is_unstorable(&self) -> bool {
        // MySQL has only general SQLSTATEs for a truncated or incorrect value.
        let is_incorrect = matches!(self.number, Some(1265 | 1366));

        self.is_row_error() && (is_incorrect || self.sqlstate().starts_with("22") || self.sqlstate() == "54000")
    }

    /// Returns true if the user lacks a privilege for the statement.
    pub fn is_denied(&self) -> bool {
        self.sqlstate() == INSUFFICIENT_PRIVILEGE || matches!(self.number, Some(1142 | 1143))
    }

    /// Returns true if a server has rejected a row for lack of a value in a `NOT NULL` column.
    pub fn is_null_violation(&self) -> bool {
        self.sqlstate() == "23502" || matches!(self.number, Some(1048 | 1364))
    }

    /// Returns true if PostgreSQL has found no partition for a row, which violates a check without a name.
    pub fn is_missing_partition(&self) -> bool {
        self.sqlstate() == "23514" && self.constraint_removal.is_none()
    }

    /// Returns true if MySQL has rejected a table or a row for its size.
    pub fn is_row_too_large(&self) -> bool {
        self.number == Some(1118)
    }

    /// Returns true if a schema change has given up waiting for the lock on its table.
    pub fn is_blocked_ddl(&self) -> bool {
        self.statement.is_some() && (self.sqlstate() == "55P03" || self.number == Some(1205))
    }

    /// Turns a [row error](Self::is_row_error) into a settings error, so that no record is skipped because of it. Used
    /// for steps that do not depend on any row, such as logging in.
    #[must_use]
    pub fn into_non_row_error(self) -> Self {
        if self.is_row_error() { SqlError { reason: ErrorReason::Settings, ..self } } else { self }
    }

    #[must_use]
    pub fn with_reason(self, reason: ErrorReason) -> Self {
        SqlError { reason, ..self }
    }

    /// Adds the server's SQLSTATE and, for MySQL, its error number.
    #[must_use]
    pub fn with_codes(self, sqlstate: &str, number: Option<u16>) -> Self {
        SqlError { sqlstate: sqlstate.into(), number, ..self }
    }

    /// Returns the server's SQLSTATE, or an empty string.
    pub fn sqlstate(&self) -> &str {
        &self.sqlstate
    }

    /// Returns MySQL's error number.
    pub fn number(&self) -> Option<u16> {
        self.number
    }

    /// Adds text to the end of the message.
    #[must_use]
    pub fn with_suffix(self, suffix: impl fmt::Display) -> Self {
        SqlError { message: format!("{}{suffix}", self.message).into(), ..self }
    }

    /// Returns whether the server has ended the statement, usually because of its time limit.
    pub fn is_timeout(&self) -> bool {
        self.sqlstate() == "57014" || matches!(self.number, Some(1969 | 3024))
    }

    /// Names the connector setting to change.
    #[must_use]
    pub fn with_setting(self, setting: &'static str) -> Self {
        SqlError { setting: Some(setting), ..self }
    }

    /// Returns the connector setting to change, if it is known.
    pub fn setting(&self) -> Option<&'static str> {
        self.setting
    }

    /// Says whether the error is a violation of a unique index.
    #[must_use]
    pub(crate) fn with_duplicate(self, is_duplicate: bool) -> Self {
        SqlError { is_duplicate, ..self }
    }

    pub fn is_duplicate(&self) -> bool {
        self.is_duplicate && self.is_row_error()
    }

    /// Names the SQL that fixes the error.
    #[must_use]
    pub fn with_statement(self, statement: impl Into<Box<str>>) -> Self {
        SqlError { statement: Some(statement.into()), ..self }
    }

    /// Names the DDL that has failed as the fix, if it can succeed for an administrator or at another time.
    #[must_use]
    pub fn with_failed_ddl(self, statement: impl Into<Box<str>>) -> Self {
        // MySQL has further errors for a privilege on a database and for a global one.
        let lacks_privilege = self.is_denied() || matches!(self.number, Some(1044 | 1227));
        // An event trigger may let other users pass, and the rows that violate a new key may still change.
        let is_conditional = ["P0", "23"].iter().any(|class| self.sqlstate.starts_with(class));

        if lacks_privilege || is_conditional || self.is_retriable() {
            return self.with_statement(statement);
        }

        let remedy = match self.number {
            Some(1173 | 3750) => REQUIRED_KEY_REMEDY,
            _ => REJECTED_DDL_REMEDY,
        };
        let summary = format!("{}. {remedy}", self.summary());

        SqlError { is_rejected_ddl: true, ..self }.with_suffix(format_args!(". {remedy}")).with_summary(summary)
    }

    pub fn is_rejected_ddl(&self) -> bool {
        self.is_rejected_ddl
    }

    pub fn statement(&self) -> Option<&str> {
        self.statement.as_deref()
    }

    #[must_use]
    pub(crate) fn with_constraint_removal(self, statement: Option<String>) -> Self {
        SqlError { constraint_removal: statement.map(Box::from), ..self }
    }

    pub fn constraint_removal(&self) -> Option<&str> {
        self.constraint_removal.as_deref()
    }

    /// Copies the statement and the setting of another error.
    #[must_use]
    pub fn with_fix_of(self, other: &SqlError) -> Self {
        SqlError { statement: other.statement.clone(), setting: other.setting, ..self }
    }

    pub fn message_with_statement(&self) -> String {
        match &self.statement {
            Some(statement) => format!("{}. To fix it, run: {statement};", self.message),
            None => self.message.to_string(),
        }
    }

    /// Returns a message that does not quote a record.
    pub fn summary(&self) -> &str {
        self.summary.as_deref().unwrap_or(&self.message)
    }

    #[must_use]
    pub fn with_summary(self, summary: impl Into<Box<str>>) -> Self {
        SqlError { summary: Some(summary.into()), ..self }
    }

    /// Names the table in the message, but not in the summary, which is shown beside the table's name.
    #[must_use]
    pub fn in_table(self, table: &TableName) -> Self {
        let summary = self.summary().to_owned();
        let error = SqlError { table: Some(Box::new(table.clone())), ..self };

        error.with_context(format_args!("table {table}")).with_summary(summary)
    }

    /// Returns the table whose statement has failed, if it is known.
    pub fn table(&self) -> Option<&TableName> {
        self.table.as_deref()
    }

    /// Prefixes the message with the operation or object that failed: `table public.orders: ...`.
    #[must_use]
    pub fn with_context(self, context: impl fmt::Display) -> Self {
        let summary = self.summary.as_ref().map(|summary| format!("{context}: {summary}").into());

        SqlError { message: format!("{context}: {}", self.message).into(), summary, ..self }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SqlError {}

impl From<SqlError> for ConnectError {
    fn from(error: SqlError) -> ConnectError {
        let kind = match error.reason {
            ErrorReason::Unreachable | ErrorReason::Exhausted | ErrorReason::Contention => ErrorKind::Retriable,
            ErrorReason::Settings => ErrorKind::Config,
            ErrorReason::Data | ErrorReason::ForeignKey => ErrorKind::Data,
            ErrorReason::Missing | ErrorReason::AlreadyExists | ErrorReason::Rejected => ErrorKind::Fatal,
        };
        let converted = ConnectError::new(kind, error.message_with_statement());

        match (error.setting, error.reason) {
            (Some(setting), _) => converted.with_setting(setting),
            (None, _) if error.statement.is_some() || error.is_rejected_ddl => converted.with_remedy(Remedy::Wait),
            (None, ErrorReason::Settings) => converted.with_remedy(Remedy::EditConfig),
            (None, _) => converted,
        }
    }
}

/// Returns true if the error was caused by socket I/O, which points to an unreachable server rather than invalid
/// settings.
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub fn is_socket_error(error: &(dyn std::error::Error + 'static)) -> bool {
    // OpenSSL has no I/O error for a connection that is closed during the handshake, and `native-tls` hides its code.
    let is_closed = || error.to_string().to_ascii_lowercase().contains("unexpected eof");

    error.is::<std::io::Error>() || is_closed() || error.source().is_some_and(is_socket_error)
}

/// Classifies a SQLSTATE code. PostgreSQL uses these codes for all of its errors, and MySQL for some.
pub fn classify_sqlstate(state: &str) -> ErrorReason {
    match state {
        // Undefined table, column or schema.
        "42P01" | "42703" | "3F000" => ErrorReason::Missing,
        // Duplicate table, column, schema or other object.
        "42P07" | "42701" | "42P06" | "42710" => ErrorReason::AlreadyExists,
        // Lock not available, or statement timeout.
        "55P03" | "57014" => ErrorReason::Contention,
        // Disk full, out of memory, or configuration limit exceeded. "Too many connections" is classified as
        // unreachable instead, because no session exists in that case.
        "53100" | "53200" | "53400" => ErrorReason::Exhausted,
        // The server is read-only during or after a failover, or has terminated the session because a transaction was
        // idle or open for too long.
        "25006" | "25P03" | "25P04" => ErrorReason::Unreachable,
        "23503" => ErrorReason::ForeignKey,
        // An exhausted sequence is a data exception, but it fails every row.
        "2200H" => ErrorReason::Rejected,
        // A row or key is too long.
        "54000" => ErrorReason::Data,
        _ => classify_sqlstate_class(state.get(..2).unwrap_or_default()),
    }
}

fn classify_sqlstate_class(class: &str) -> ErrorReason {
    match class {
        // Connection exception, insufficient resources, operator intervention, system error.
        "08" | "53" | "57" | "58" => ErrorReason::Unreachable,
        // Transaction rollback: deadlocks and serialization failures.
        "40" => ErrorReason::Contention,
        // Invalid authorization, invalid catalog name.
        "28" | "3D" => ErrorReason::Settings,
        // Cardinality violation, data exception, integrity constraint violation, check option violation.
        "21" | "22" | "23" | "44" => ErrorReason::Data,
        // Errors raised by triggers, with `RAISE` in PostgreSQL or `SIGNAL` in MySQL.
        "P0" | "45" => ErrorReason::Data,
        _ => ErrorReason::Rejected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_sqlstates() {
        for (state, reason) in [
            ("08006", ErrorReason::Unreachable),
            ("57P01", ErrorReason::Unreachable),
            ("53300", ErrorReason::Unreachable),
            ("53100", ErrorReason::Exhausted),
            ("53400", ErrorReason::Exhausted),
            ("40P01", ErrorReason::Contention),
            ("40001", ErrorReason::Contention),
            ("55P03", ErrorReason::Contention),
            ("28P01", ErrorReason::Settings),
            ("3D000", ErrorReason::Settings),
            ("22003", ErrorReason::Data),
            ("2200H", ErrorReason::Rejected),
            ("25006", ErrorReason::Unreachable),
            ("25P03", ErrorReason::Unreachable),
            ("23505", ErrorReason::Data),
            ("23503", ErrorReason::ForeignKey),
            ("54000", ErrorReason::Data),
            ("21000", ErrorReason::Data),
            ("P0001", ErrorReason::Data),
            ("45000", ErrorReason::Data),
            ("42P01", ErrorReason::Missing),
            ("42703", ErrorReason::Missing),
            ("42P07", ErrorReason::AlreadyExists),
            ("42701", ErrorReason::AlreadyExists),
            ("42601", ErrorReason::Rejected),
            ("42501", ErrorReason::Rejected),
            ("", ErrorReason::Rejected),
        ] {
            assert_eq!(classify_sqlstate(state), reason, "{state}");
        }
    }

    #[test]
    fn reason_maps_to_connect_error_kind() {
        let kind = |reason| ConnectError::from(SqlError::new(reason, "")).kind();
        assert_eq!(kind(ErrorReason::Unreachable), ErrorKind::Retriable);
        assert_eq!(kind(ErrorReason::Exhausted), ErrorKind::Retriable);
        assert_eq!(kind(ErrorReason::Settings), ErrorKind::Config);
        assert_eq!(kind(ErrorReason::Data), ErrorKind::Data);
        assert_eq!(kind(ErrorReason::AlreadyExists), ErrorKind::Fatal);
        let error = SqlError::data("too long").with_context("table a.b");
        assert_eq!((error.to_string().as_str(), error.reason()), ("table a.b: too long", ErrorReason::Data));
    }
}
