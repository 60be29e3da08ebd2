//! Streams query results from MySQL.

use connect_api::{Field, SchemaRef};
use mysql_async::prelude::Queryable;
use mysql_async::{Column, Params, Row as MySqlRow, Statement, Value as MySqlValue};
use tokio::sync::oneshot;

use super::columns::{ColumnSpec, TypeOptions};
use super::errors::to_sql_error;
use super::params::param;
use super::values::{decode_timestamp, decode_value};
use super::{Connection, cancel};
use crate::connect_type::ConnectType;
use crate::connection::{self, IdleSlot};
use crate::conversion::ConversionErrorHandler;
use crate::error::{ErrorReason, Result, SqlError};
use crate::rows::{
    Row, RowSender, Rows, Select, StopReason, field_names, first_timestamp, row_schema, timestamp_column_indexes,
};
use crate::settings::Settings;
use crate::watchdog::Watchdog;
use crate::zone::Zone;

/// Converts the rows of a query to Connect values.
struct RowDecoder {
    schema: SchemaRef,
    specs: Vec<ColumnSpec>,
    /// The indexes of the timestamp columns that are needed at full precision.
    timestamp_indexes: Vec<usize>,
    type_options: TypeOptions,
}

/// The columns of a prepared statement.
enum ResultColumns {
    Known(RowDecoder),
    /// Some statements, such as `CALL`, only report their columns when they run. The reading task then sends the schema
    /// through this channel.
    Deferred(Select, oneshot::Sender<SchemaRef>),
}

impl Connection {
    /// Starts the query and reads its rows in a background task, which exits after the last row.
    pub async fn select(mut self: Box<Self>, select: &Select, idle: IdleSlot) -> Result<Rows> {
        let (statement, decoder, params) = match self.watchdog().watch(self.prepare(select)).await {
            Ok(prepared) => prepared,
            Err(error) => return idle.put_unless_broken(connection::Connection::MySql(self), Err(error)),
        };
        if let Some(decoder) = decoder {
            let (row_sender, rows) = Rows::channel(decoder.schema.clone(), select.batch_rows);
            let reader = read(self, statement, ResultColumns::Known(decoder), params, row_sender, idle);
            tokio::spawn(connect_cpu::inherit(reader));
            return Ok(rows);
        }
        let placeholder_schema = row_schema(None, [])?;
        let (row_sender, mut rows) = Rows::channel(placeholder_schema, select.batch_rows);
        let (schema_sender, schema_receiver) = oneshot::channel();
        let columns = ResultColumns::Deferred(select.clone(), schema_sender);
        tokio::spawn(connect_cpu::inherit(read(self, statement, columns, params, row_sender, idle)));
        match schema_receiver.await {
            Ok(schema) => Ok(rows.with_schema(schema)),
            // The statement has failed, and its error arrives instead of the first rows.
            Err(_) => rows.next().await.map(|_| rows),
        }
    }

    /// Has the server check a query without running it, and returns the names of its columns if they are known.
    pub async fn check_select(&mut self, select: &Select) -> Result<Vec<String>> {
        let (_, decoder, _) = self.prepare(select).await?;
        Ok(decoder.map(|decoder| field_names(&decoder.schema)).unwrap_or_default())
    }

    async fn prepare(&mut self, select: &Select) -> Result<(Statement, Option<RowDecoder>, Params)> {
        let statement = self.conn.prep(select.sql.as_str()).await.map_err(|error| to_sql_error(&error))?;
        let (settings, result_columns) = (&self.settings, statement.columns());
        let decoder =
            (!result_columns.is_empty()).then(|| RowDecoder::new(&result_columns, select, settings)).transpose()?;
        let columns = named_specs(&result_columns, TypeOptions::from_settings(settings));
        let is_date_only = decoder.as_ref().is_some_and(|RowDecoder { timestamp_indexes, specs, .. }| {
            !timestamp_indexes.is_empty()
                && timestamp_indexes.iter().all(|index| specs[*index].connect_type == ConnectType::Date)
        });
        let params = select.params.iter().map(|value| param(value, &columns, is_date_only, &settings.zone));
        let params = params.collect::<Result<Vec<_>>>()?;
        let params = if params.is_empty() { Params::Empty } else { Params::Positional(params) };
        Ok((statement, decoder, params))
    }
}

fn named_specs(columns: &[Column], type_options: TypeOptions) -> Vec<(String, ColumnSpec)> {
    columns.iter().map(|column| (column.name_str().into_owned(), ColumnSpec::new(column, type_options))).collect()
}

async fn read(
    mut connection: Box<Connection>,
    statement: Statement,
    columns: ResultColumns,
    params: Params,
    mut row_sender: RowSender,
    idle: IdleSlot,
) {
    let cancelled = row_sender.closed();
    let result = tokio::select! {
        result = stream_rows(&mut connection, statement, columns, params, &mut row_sender) => result,
        () = cancelled => Err(StopReason::Cancelled),
    };
    if result.is_ok() {
        idle.put(connection::Connection::MySql(connection));
    } else {
        if matches!(result, Err(StopReason::Cancelled)) {
            cancel(&connection.settings, &connection.host, connection.conn.id()).await;
        }
        super::abort_mysql(connection.conn);
    }
    row_sender.finish(result).await;
}

/// Runs the query and forwards its rows. A slow consumer applies backpressure to the server.
async fn stream_rows(
    connection: &mut Connection,
    statement: Statement,
    columns: ResultColumns,
    params: Params,
    row_sender: &mut RowSender,
) -> std::result::Result<(), StopReason> {
    let (watchdog, Connection { conn, settings, .. }) = (connection.watchdog(), connection);
    let mut rows = with_watchdog(&watchdog, conn.exec_iter(&statement, params)).await?;
    let decoder = match columns {
        ResultColumns::Known(decoder) => decoder,
        ResultColumns::Deferred(select, sender) => {
            let decoder = RowDecoder::new(rows.columns_ref(), &select, settings).map_err(StopReason::Failed)?;
            sender.send(decoder.schema.clone()).map_err(|_| StopReason::Cancelled)?;
            decoder
        }
    };
    decoder.check_columns(rows.columns_ref()).map_err(StopReason::Failed)?;
    let mut error_handler = ConversionErrorHandler::default();
    while let Some(raw) = with_watchdog(&watchdog, rows.next()).await? {
        let (row, bytes) = decoder.decode_row(raw, &settings.zone, &mut error_handler).map_err(StopReason::Failed)?;
        row_sender.push(row, bytes).await?;
    }
    // As in Java, only the first result set of a procedure is read. An error may still follow it.
    with_watchdog(&watchdog, rows.drop_result()).await?;
    // Close the statement, so that the driver does not cache it and keep using its old column definitions.
    with_watchdog(&watchdog, conn.close(statement)).await
}

async fn with_watchdog<T>(
    watchdog: &Watchdog,
    request: impl Future<Output = mysql_async::Result<T>>,
) -> std::result::Result<T, StopReason> {
    watchdog.watch(async { request.await.map_err(|error| to_sql_error(&error)) }).await.map_err(StopReason::Failed)
}

impl RowDecoder {
    fn new(columns: &[Column], select: &Select, settings: &Settings) -> Result<RowDecoder> {
        let type_options = TypeOptions::from_settings(settings);
        let columns = named_specs(columns, type_options);
        let schema_for = |spec: &ColumnSpec| spec.connect_type.schema(spec.is_nullable, settings.include_precision);
        let schemas = columns.iter().map(|(name, spec)| (name.clone(), schema_for(spec)));
        let schema = row_schema(select.schema_name.as_deref(), schemas)?;
        let timestamp_indexes = timestamp_column_indexes(select, &schema)?;
        if let Some(index) =
            timestamp_indexes.iter().find(|index| !columns[**index].1.connect_type.is_date_or_timestamp())
        {
            return Err(SqlError::new(
                ErrorReason::Rejected,
                format!("column {} is not a date or timestamp column", columns[*index].0),
            ));
        }
        Ok(RowDecoder {
            schema,
            specs: columns.into_iter().map(|(_, spec)| spec).collect(),
            timestamp_indexes,
            type_options,
        })
    }

    /// Fails if the columns have changed since the statement was prepared. The server silently re-prepares a statement
    /// if its table has been altered.
    fn check_columns(&self, columns: &[Column]) -> Result<()> {
        let fields = self.schema.fields().iter().zip(&self.specs);
        let is_same = |(column, (field, spec)): (&Column, (&Field, &ColumnSpec))| {
            let current = ColumnSpec::new(column, self.type_options);
            *column.name_str() == *field.name && ColumnSpec { is_nullable: spec.is_nullable, ..current } == *spec
        };
        if columns.len() == self.specs.len() && columns.iter().zip(fields).all(is_same) {
            return Ok(());
        }
        Err(SqlError::new(ErrorReason::Contention, "the columns of the query have changed since it was prepared"))
    }

    /// Returns the decoded row and its approximate size in bytes.
    fn decode_row(
        &self,
        raw: MySqlRow,
        zone: &Zone,
        error_handler: &mut ConversionErrorHandler,
    ) -> Result<(Row, usize)> {
        let raw = raw.unwrap_raw();
        let timestamp_at = |index: &usize| match &raw[*index] {
            None | Some(MySqlValue::NULL) => Ok(None),
            Some(value) => decode_timestamp(self.specs[*index], value, zone).map(Some).map_err(SqlError::data),
        };
        let timestamp_micros = first_timestamp(&self.timestamp_indexes, timestamp_at)?;
        let (mut values, mut bytes) = (Vec::with_capacity(raw.len()), 0);
        for (index, (raw, spec)) in raw.into_iter().zip(&self.specs).enumerate() {
            let raw = raw.unwrap_or(MySqlValue::NULL);
            bytes += if let MySqlValue::Bytes(bytes) = &raw { bytes.len() } else { size_of::<i64>() };
            values.push(error_handler.resolve(&self.schema, index, decode_value(*spec, raw, zone))?);
        }
        Ok((Row { values, timestamp_micros, loss: error_handler.take_loss() }, bytes))
    }
}

#[cfg(test)]
mod tests {
    use mysql_async::consts::ColumnType;

    use super::*;

    fn column(name: &str, column_type: ColumnType) -> Column {
        Column::new(column_type).with_name(name.as_bytes())
    }

    /// If a change went undetected, values would be assigned to the wrong fields.
    #[test]
    fn column_changes_after_prepare_are_detected() {
        let (id, at) = (column("id", ColumnType::MYSQL_TYPE_LONGLONG), column("at", ColumnType::MYSQL_TYPE_DATETIME));
        let prepared = [id.clone(), at.clone()];
        let specs: Vec<ColumnSpec> =
            prepared.iter().map(|column| ColumnSpec::new(column, TypeOptions::default())).collect();
        let schemas = prepared.iter().zip(&specs);
        let schemas =
            schemas.map(|(column, spec)| (column.name_str().into_owned(), spec.connect_type.schema(true, false)));
        let schema = row_schema(None, schemas).unwrap();
        let decoder = RowDecoder { schema, specs, timestamp_indexes: vec![], type_options: TypeOptions::default() };
        assert_eq!(decoder.check_columns(&prepared), Ok(()));
        let (new, retyped) = (column("a", ColumnType::MYSQL_TYPE_LONG), column("at", ColumnType::MYSQL_TYPE_TIMESTAMP));
        for changed in [vec![new, id.clone(), at.clone()], vec![at, id.clone()], vec![id.clone(), retyped], vec![id]] {
            assert!(decoder.check_columns(&changed).unwrap_err().is_retriable(), "{changed:?}");
        }
    }
}
