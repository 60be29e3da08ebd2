//! Streams query results from SQLite on a blocking thread.

use connect_api::SchemaRef;
use rusqlite::types::{Value as SqliteValue, ValueRef};
use rusqlite::{Row as SqliteRow, Statement};
use tokio::sync::oneshot;

use super::catalog::views;
use super::values::{connect_type, encode_value, timestamp_micros, value};
use super::{Connection, interrupted, to_sql_error};
use crate::connect_type::{ConnectType, NumericMapping};
use crate::connection::{self, IdleSlot};
use crate::conversion::ConversionErrorHandler;
use crate::error::{ErrorReason, Result, SqlError};
use crate::joins::OuterJoinedTables;
use crate::rows::{
    Param, Row, RowSender, Rows, Select, StopReason, first_timestamp, row_schema, timestamp_column_indexes,
};
use crate::settings::Settings;
use crate::zone::{Zone, start_of_day};

/// Converts the rows of a query to Connect values.
struct RowDecoder {
    schema: SchemaRef,
    connect_types: Vec<ConnectType>,
    /// The indexes of the timestamp columns that are needed at full precision.
    timestamp_indexes: Vec<usize>,
}

struct ResultColumn {
    name: String,
    type_name: Option<String>,
    /// The base table that declares this column `NOT NULL`, even if the column is read through a view.
    not_null_table: Option<String>,
}

impl Connection {
    /// Starts the query and reads its rows on a blocking thread, which is released after the last row.
    pub async fn select(mut self, select: &Select, idle: IdleSlot) -> Result<Rows> {
        let Some(conn) = self.conn.take() else { return Err(interrupted()) };
        let (rows_tx, rows_rx) = oneshot::channel();
        let select = select.clone();
        tokio::task::spawn_blocking(connect_cpu::inherit_blocking(move || {
            let result = read(&conn, &select, &self.settings, rows_tx);
            self.conn = Some(conn);
            idle.put(connection::Connection::Sqlite(self));
            if let Some((row_sender, result)) = result {
                // Release the thread even if the last rows are not consumed for a long time.
                tokio::spawn(row_sender.finish(result));
            }
        }));
        rows_rx.await.map_err(|_| interrupted())?
    }

    /// Compiles a query without running it, and returns the names of its columns.
    pub async fn check_select(&mut self, select: &Select) -> Result<Vec<String>> {
        let select = select.clone();

        self.run(move |conn| {
            let (_, columns) = prepare(conn, &select)?;
            Ok(columns.into_iter().map(|column| column.name).collect())
        })
        .await
    }
}

/// Sends the row stream through `rows_tx` and reads all rows into it. Returns the sender and the outcome, so that the
/// caller can end the stream after releasing the connection. Returns `None` if the query did not start.
fn read(
    conn: &rusqlite::Connection,
    select: &Select,
    settings: &Settings,
    rows_tx: oneshot::Sender<Result<Rows>>,
) -> Option<(RowSender, std::result::Result<(), StopReason>)> {
    let (mut statement, columns) = match prepare(conn, select) {
        Ok(prepared) => prepared,
        Err(error) => return send_error(rows_tx, error),
    };
    let mut rows = statement.raw_query();
    // Fetch the first row now, because a column without a declared type gets the type of its first value.
    let first = match rows.next() {
        Ok(first) => first,
        Err(error) => return send_error(rows_tx, to_sql_error(&error)),
    };
    // List the columns again. SQLite only detects a changed table when it fetches a row, and `*` may then expand to
    // different columns.
    let columns = match first.map(|row| result_columns(row.as_ref())).unwrap_or(Ok(columns)) {
        Ok(columns) => columns,
        Err(error) => return send_error(rows_tx, to_sql_error(&error)),
    };
    let decoder = match RowDecoder::new(conn, &columns, first, select, settings) {
        Ok(decoder) => decoder,
        Err(error) => return send_error(rows_tx, error),
    };
    let (mut row_sender, receiver) = Rows::channel(decoder.schema.clone(), select.batch_rows);
    if rows_tx.send(Ok(receiver)).is_err() {
        return None;
    }
    let (mut next, mut error_handler) = (first, ConversionErrorHandler::default());
    while let Some(raw) = next {
        let row = decoder.decode_row(raw, &settings.zone, &mut error_handler).map_err(StopReason::Failed);
        if let Err(stop) = row.and_then(|(row, bytes)| row_sender.push_blocking(row, bytes)) {
            return Some((row_sender, Err(stop)));
        }
        next = match rows.next() {
            Ok(next) => next,
            Err(error) => return Some((row_sender, Err(StopReason::Failed(to_sql_error(&error))))),
        };
    }
    Some((row_sender, Ok(())))
}

fn send_error<T>(rows_tx: oneshot::Sender<Result<Rows>>, error: SqlError) -> Option<T> {
    // The caller may have been cancelled.
    let _ = rows_tx.send(Err(error));
    None
}

fn prepare<'file>(conn: &'file rusqlite::Connection, select: &Select) -> Result<(Statement<'file>, Vec<ResultColumn>)> {
    let mut statement = conn.prepare(&select.sql).map_err(|error| to_sql_error(&error))?;
    let (expected, given) = (statement.parameter_count(), select.params.len());
    if expected != given {
        return Err(SqlError::new(
            ErrorReason::Rejected,
            format!("the query expects {expected} parameters, but {given} were given"),
        ));
    }
    let columns = result_columns(&statement).map_err(|error| to_sql_error(&error))?;
    let is_date_only = is_date_only(select, &columns);
    for (index, param) in select.params.iter().enumerate() {
        let value = match param {
            Param::Value(value) => encode_value(value)?,
            // Java's driver stores timestamps as milliseconds.
            Param::UpperBound { micros, .. } if is_date_only => {
                SqliteValue::Integer(start_of_day(*micros).div_euclid(1000))
            }
            Param::Timestamp { micros, .. } | Param::UpperBound { micros, .. } => {
                SqliteValue::Integer(micros.div_euclid(1000))
            }
        };
        statement.raw_bind_parameter(index + 1, value).map_err(|error| to_sql_error(&error))?;
    }
    Ok((statement, columns))
}

/// Returns true if the query tracks rows by `DATE` columns rather than timestamps.
fn is_date_only(select: &Select, columns: &[ResultColumn]) -> bool {
    let column_type =
        |column: &ResultColumn| connect_type(column.type_name.as_deref(), ValueRef::Null, NumericMapping::None);
    let is_date = |name: &String| {
        columns.iter().any(|column| column.name.eq_ignore_ascii_case(name) && column_type(column) == ConnectType::Date)
    };
    !select.timestamp_columns.is_empty() && select.timestamp_columns.iter().all(is_date)
}

fn result_columns(statement: &Statement<'_>) -> rusqlite::Result<Vec<ResultColumn>> {
    let column = |(index, column): (usize, rusqlite::Column<'_>)| {
        let type_name = column.decl_type().map(str::to_owned);
        let not_null_table = match statement.column_metadata(index)? {
            Some((_, table, .., is_not_null, is_key, _)) if is_not_null || is_key => {
                Some(table.to_string_lossy().into_owned())
            }
            _ => None,
        };
        Ok(ResultColumn { name: column.name().to_owned(), type_name, not_null_table })
    };
    statement.columns().enumerate().map(column).collect()
}

impl RowDecoder {
    fn new(
        conn: &rusqlite::Connection,
        columns: &[ResultColumn],
        first: Option<&SqliteRow<'_>>,
        select: &Select,
        settings: &Settings,
    ) -> Result<RowDecoder> {
        let column_type = |(index, column): (usize, &ResultColumn)| {
            let first = first.and_then(|row| row.get_ref(index).ok()).unwrap_or(ValueRef::Null);
            let connect_type = connect_type(column.type_name.as_deref(), first, settings.numeric_mapping);
            settings.vendor_type(connect_type).with_granularity(settings.granularity)
        };
        let connect_types: Vec<ConnectType> = columns.iter().enumerate().map(column_type).collect();
        let views = views(conn)?;
        let outer_joined = OuterJoinedTables::from_query(&select.sql, &views);
        let schema = |(column, connect_type): (&ResultColumn, &ConnectType)| {
            let is_nullable = column.not_null_table.as_ref().is_none_or(|table| outer_joined.contains(table));
            (column.name.clone(), connect_type.schema(is_nullable, settings.include_precision))
        };
        let schemas = columns.iter().zip(&connect_types).map(schema);
        let schema = row_schema(select.schema_name.as_deref(), schemas)?;
        let timestamp_indexes = timestamp_column_indexes(select, &schema)?;
        Ok(RowDecoder { schema, connect_types, timestamp_indexes })
    }

    /// Returns the decoded row and its approximate size in bytes.
    fn decode_row(
        &self,
        raw: &SqliteRow<'_>,
        zone: &Zone,
        error_handler: &mut ConversionErrorHandler,
    ) -> Result<(Row, usize)> {
        let raw_at = |index: usize| raw.get_ref(index).map_err(|error| to_sql_error(&error));
        let (mut values, mut bytes) = (Vec::with_capacity(self.connect_types.len()), 0);
        for (index, connect_type) in self.connect_types.iter().enumerate() {
            let raw = raw_at(index)?;
            bytes += match raw {
                ValueRef::Text(data) | ValueRef::Blob(data) => data.len(),
                ValueRef::Null | ValueRef::Integer(_) | ValueRef::Real(_) => size_of::<i64>(),
            };
            values.push(error_handler.resolve(&self.schema, index, value(*connect_type, raw, zone))?);
        }
        let timestamp_at = |index: &usize| match raw_at(*index)? {
            ValueRef::Null => Ok(None),
            raw => timestamp_micros(raw, zone).map(Some).map_err(SqlError::data),
        };
        let timestamp_micros = first_timestamp(&self.timestamp_indexes, timestamp_at)?;
        Ok((Row { values, timestamp_micros, loss: error_handler.take_loss() }, bytes))
    }
}
