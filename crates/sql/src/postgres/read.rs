//! Streams query results from PostgreSQL.

use std::error::Error;
use std::pin::pin;

use connect_api::{SchemaRef, Value};
use futures_util::future::Either;
use futures_util::{TryFutureExt, TryStreamExt};
use tokio_postgres::Row as PostgresRow;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::Connection;
use super::columns::{ColumnSpec, with_casts};
use super::decode::{decode_timestamp, decode_value};
use super::errors::to_sql_error;
use super::params::TextParam;
use super::session::{begin, in_transaction, run, send};
use crate::connection::{self, IdleSlot};
use crate::conversion::ConversionErrorHandler;
use crate::dialect::Product;
use crate::error::{ErrorReason, Result, SqlError};
use crate::lexer::modifies_data;
use crate::rows::{
    Row, RowSender, Rows, Select, StopReason, field_names, first_timestamp, row_schema, timestamp_column_indexes,
};
use crate::zone::Zone;

/// Converts the rows of a query to Connect values.
struct RowDecoder {
    schema: SchemaRef,
    specs: Vec<ColumnSpec>,
    /// The indexes of the timestamp columns that are needed at full precision.
    timestamp_indexes: Vec<usize>,
}

/// A query that is ready to run in the open transaction.
struct Query {
    sql: String,
    params: Vec<(TextParam, Type)>,
    modifies_data: bool,
}

impl Connection {
    /// Starts the query and reads its rows in a background task, which exits after the last row.
    pub async fn select(self: Box<Self>, select: &Select, idle: IdleSlot) -> Result<Rows> {
        let (query, decoder) = match self.watchdog().watch(self.prepare_or_roll_back(select)).await {
            Ok(prepared) => prepared,
            Err(error) => return idle.put_unless_broken(connection::Connection::Postgres(self), Err(error)),
        };
        let (row_sender, rows) = Rows::channel(decoder.schema.clone(), select.batch_rows);
        tokio::spawn(connect_cpu::inherit(read(self, query, decoder, row_sender, idle)));
        Ok(rows)
    }

    /// Implements [`Database::fetch_plain`](crate::Database::fetch_plain).
    pub async fn fetch_plain(&mut self, sql: &str, params: &[&str]) -> Result<Vec<Vec<Value>>> {
        let params: Vec<(&(dyn ToSql + Sync), Type)> = params.iter().map(|text| (text as _, Type::TEXT)).collect();
        let request = self.client.query_typed(sql, &params).map_err(|error| to_sql_error(&error));
        let rows = in_transaction(&self.client, &self.settings, request).await?;

        let values = |row: &PostgresRow| (0..row.len()).map(|index| plain_value(row, index)).collect();
        rows.iter().map(values).collect()
    }

    /// Has the server check a query without running it, and returns the names of its columns.
    pub async fn check_select(&mut self, select: &Select) -> Result<Vec<String>> {
        let (query, decoder) = self.prepare_or_roll_back(select).await?;

        // Privileges are not checked until a statement is planned. Not every statement can be explained, so all other
        // errors are ignored.
        let explain = format!("EXPLAIN {}", query.sql);
        let plan = self.client.query_typed_raw(&explain, query.params).and_then(TryStreamExt::try_collect::<Vec<_>>);
        let denial = plan.await.err().map(|error| to_sql_error(&error)).filter(SqlError::is_denied);
        run(&self.client, "ROLLBACK").await?;

        denial.map_or_else(|| Ok(field_names(&decoder.schema)), Err)
    }

    async fn prepare_or_roll_back(&self, select: &Select) -> Result<(Query, RowDecoder)> {
        let prepared = self.prepare(select).await;
        if prepared.is_err() {
            // This only fails if the connection is closed, which also rolls back.
            let _ = run(&self.client, "ROLLBACK").await;
        }
        prepared
    }

    /// Starts a transaction and describes the query. The transaction's locks prevent column changes until the query
    /// runs.
    async fn prepare(&self, select: &Select) -> Result<(Query, RowDecoder)> {
        let (begin_result, statement) =
            (send(begin(&self.client, &self.settings)), send(self.client.prepare(&select.sql)));
        begin_result.await?;
        let statement = statement.await.map_err(|error| to_sql_error(&error))?;
        let is_nullable = self.nullable_columns(&select.sql, &statement).await?;
        let mapping = self.settings.numeric_mapping;
        let specs: Vec<ColumnSpec> = statement
            .columns()
            .iter()
            .map(|column| ColumnSpec::new(column.type_(), column.type_modifier(), mapping))
            .map(|spec| ColumnSpec {
                connect_type: self.settings.vendor_type(spec.connect_type).with_granularity(self.settings.granularity),
                ..spec
            })
            .collect();
        let columns = statement.columns().iter().zip(&specs).zip(&is_nullable);
        let include_precision = self.settings.include_precision;
        let columns = columns.map(|((column, spec), is_nullable)| {
            (column.name().to_owned(), spec.connect_type.schema(*is_nullable, include_precision))
        });
        let schema = row_schema(select.schema_name.as_deref(), columns)?;
        let timestamp_indexes = timestamp_column_indexes(select, &schema)?;
        if let Some(index) = timestamp_indexes.iter().find(|index| !specs[**index].wire.is_date_or_timestamp()) {
            let name = &schema.fields()[*index].name;
            return Err(SqlError::new(
                ErrorReason::Rejected,
                format!("column {name} is not a date or timestamp column"),
            ));
        }
        if statement.params().len() != select.params.len() {
            let (expected, given) = (statement.params().len(), select.params.len());
            return Err(SqlError::new(
                ErrorReason::Rejected,
                format!("the query expects {expected} parameters, but {given} were given"),
            ));
        }
        let params = select.params.iter().zip(statement.params());
        let params = params
            .map(|(param, param_type)| Ok((TextParam::from_param(param, &self.settings.zone)?, param_type.clone())));
        let query = Query {
            sql: with_casts(&select.sql, &specs).unwrap_or_else(|| select.sql.clone()),
            params: params.collect::<Result<_>>()?,
            modifies_data: modifies_data(&select.sql, Product::Postgres),
        };
        Ok((query, RowDecoder { schema, specs, timestamp_indexes }))
    }
}

fn plain_value(row: &PostgresRow, index: usize) -> Result<Value> {
    let value = match *row.columns()[index].type_() {
        Type::BOOL => row.try_get::<_, Option<bool>>(index).map(|value| value.map(Value::Boolean)),
        Type::INT8 => row.try_get::<_, Option<i64>>(index).map(|value| value.map(Value::Int64)),
        _ => row.try_get::<_, Option<&str>>(index).map(|value| value.map(Value::text)),
    };

    Ok(value.map_err(|error| to_sql_error(&error))?.unwrap_or(Value::Null))
}

async fn read(
    mut connection: Box<Connection>,
    query: Query,
    decoder: RowDecoder,
    mut row_sender: RowSender,
    idle: IdleSlot,
) {
    connection.is_reading = true;
    let cancelled = row_sender.closed();
    let result = tokio::select! {
        result = stream_rows(&connection, query, &decoder, &mut row_sender) => result,
        () = cancelled => Err(StopReason::Cancelled),
    };
    if result.is_ok() {
        connection.is_reading = false;
        idle.put(connection::Connection::Postgres(connection));
    } else {
        if matches!(result, Err(StopReason::Cancelled)) {
            connection.cancel().await;
        }
        drop(connection);
    }
    row_sender.finish(result).await;
}

/// Runs the query and forwards its rows. A slow consumer applies backpressure to the server.
async fn stream_rows(
    connection: &Connection,
    query: Query,
    decoder: &RowDecoder,
    row_sender: &mut RowSender,
) -> std::result::Result<(), StopReason> {
    let (client, watchdog) = (&connection.client, connection.watchdog());
    let convert_error = |error| to_sql_error(&error);
    let rows = send(client.query_typed_raw(&query.sql, query.params));
    // For a read-only query, `send` issues the `COMMIT` right away, so that a slow consumer holds no locks. A query
    // that changes rows commits only after all of its result rows have been converted.
    let commit = run(client, "COMMIT");
    let commit = if query.modifies_data { Either::Left(commit) } else { Either::Right(send(commit)) };
    let mut rows = pin!(watchdog.watch(rows.map_err(convert_error)).await.map_err(StopReason::Failed)?);
    let mut error_handler = ConversionErrorHandler::default();
    while let Some(raw_row) =
        watchdog.watch(rows.try_next().map_err(convert_error)).await.map_err(StopReason::Failed)?
    {
        let row =
            decoder.decode_row(&raw_row, &connection.settings.zone, &mut error_handler).map_err(StopReason::Failed)?;
        row_sender.push(row, raw_row.raw_size_bytes()).await?;
    }
    watchdog.watch(commit).await.map_err(StopReason::Failed)
}

impl RowDecoder {
    fn decode_row(
        &self,
        raw_row: &PostgresRow,
        zone: &Zone,
        error_handler: &mut ConversionErrorHandler,
    ) -> Result<Row> {
        let mut values = Vec::with_capacity(self.specs.len());
        for (index, spec) in self.specs.iter().enumerate() {
            values.push(match column_bytes(raw_row, index)? {
                Some(bytes) => error_handler.resolve(
                    &self.schema,
                    index,
                    decode_value(spec.wire, spec.connect_type, bytes, zone),
                )?,
                None => Value::Null,
            });
        }
        let timestamp_at = |index: &usize| {
            let Some(bytes) = column_bytes(raw_row, *index)? else { return Ok(None) };
            decode_timestamp(self.specs[*index].wire, bytes, zone).map(Some).map_err(SqlError::data)
        };
        let timestamp_micros = first_timestamp(&self.timestamp_indexes, timestamp_at)?;
        Ok(Row { values, timestamp_micros, loss: error_handler.take_loss() })
    }
}

/// The undecoded bytes of a value of any type.
struct RawValue<'a>(Option<&'a [u8]>);

impl<'a> FromSql<'a> for RawValue<'a> {
    fn from_sql(_: &Type, bytes: &'a [u8]) -> std::result::Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(RawValue(Some(bytes)))
    }

    fn from_sql_null(_: &Type) -> std::result::Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(RawValue(None))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

fn column_bytes(raw_row: &PostgresRow, index: usize) -> Result<Option<&[u8]>> {
    raw_row.try_get::<_, RawValue<'_>>(index).map(|raw| raw.0).map_err(|error| to_sql_error(&error))
}
