//! Writes rows to PostgreSQL, sending each column as an array. A batch for a table without triggers or other side
//! effects is a single statement; see [`batching`](super::batching) for other tables. A large insert may use
//! [`COPY`](super::copy).

use connect_api::Value;
use tokio_postgres::types::{ToSql, Type};

use super::Connection;
use super::batching::Batching;
use super::copy::CopyOutcome;
use super::element::ElementType;
use super::errors::{to_sql_error, to_write_error};
use super::params::{ColumnArray, TextParam};
use super::session::{self, Pipeline};
use crate::dialect::dml::ArrayParam;
use crate::error::{Result, SqlError};
use crate::settings::Settings;
use crate::write::{TransactionEnd, Write, WriteAction};

/// The maximum number of times that a statement is sent unprepared within one write. A statement with more executions
/// is prepared first, which costs two round trips but lets the server parse it only once.
const UNNAMED_EXECUTIONS_MAX: usize = 8;

/// With the default cost, the planner reads a table of a million rows in full to find a few thousand keys.
const PREFER_INDEX: &str = "SET LOCAL random_page_cost = 0.2";

/// A statement with its parameters.
struct PreparedWrite {
    sql: String,
    types: Vec<Type>,
    /// The parameters of each execution, one array per column.
    executions: Vec<Vec<ColumnArray>>,
    /// Whether values are cast to a type that may lose precision.
    may_round: bool,
}

/// Types that accept a number or time of any precision and silently round it.
const ROUNDING_TYPES: [&str; 7] =
    ["smallint", "integer", "bigint", "real", "double precision", "date", "time without time zone"];

impl Connection {
    /// Executes `writes` in one transaction. The statements are pipelined, so a typical batch takes one round trip.
    pub async fn write(&mut self, writes: &[Write<'_>], end: TransactionEnd) -> Result<()> {
        let mut batchings = Vec::with_capacity(writes.len());
        for write in writes {
            batchings.push(self.planner.batching(&self.client, &self.settings, write).await?);
        }
        let copy_outcome = match (end, writes) {
            (TransactionEnd::Commit, [write])
                if write.action == WriteAction::Insert && batchings != [Batching::PerRow] =>
            {
                let copy_outcome = self.copier.copy(&self.client, write, &self.settings).await;
                copy_outcome.map_err(|error| error.with_context(format_args!("table {}", write.table.name)))?
            }
            _ => CopyOutcome::Skipped,
        };
        if copy_outcome == CopyOutcome::Done {
            return Ok(());
        }
        if copy_outcome == CopyOutcome::Failed {
            self.reconnect().await?;
        }
        let mut statements = Vec::new();
        for (write, batching) in writes.iter().zip(batchings) {
            for part in write.split_case_conflicts() {
                statements.push((self.prepare_write(&part, batching).await?, part));
            }
        }
        self.run_transaction(&statements, end).await?;
        // The insert has succeeded. If a copy was tried and did not work, the table is the cause and not the rows.
        if let [write] = writes
            && copy_outcome != CopyOutcome::Skipped
        {
            self.copier.disable_for(&write.table.name);
        }
        Ok(())
    }

    /// Encodes the values of a write and has the server plan its statement, without running it.
    pub async fn check_write(&mut self, write: &Write<'_>) -> Result<()> {
        let PreparedWrite { sql, types, .. } = prepare(write, Batching::Merged, &self.settings)?;

        // The plan does not depend on the values, and without them no error can quote one.
        let (explain, null) = (format!("EXPLAIN {sql}"), TextParam::NULL);
        let params: Vec<(&(dyn ToSql + Sync), Type)> = types.into_iter().map(|array| (&null as _, array)).collect();

        let request = async { self.client.query_typed(&explain, &params).await.map_err(|error| to_sql_error(&error)) };
        session::in_transaction(&self.client, &self.settings, request).await.map(drop)
    }

    /// Builds the statement for a write. If it may round values, reloads the table definition and builds it again if
    /// that has changed. A column may have been widened since the definition was loaded, and the server would silently
    /// round to the old type.
    async fn prepare_write(&mut self, write: &Write<'_>, batching: Batching) -> Result<PreparedWrite> {
        let prepared = prepare(write, batching, &self.settings)?;
        // A replica's values are known to fit the old type.
        let may_round = prepared.may_round && !self.settings.is_replica;
        let table = if may_round { self.table(&write.table.name).await? } else { None };
        match table.filter(|table| table != write.table) {
            Some(table) => prepare(&Write { table: &table, ..*write }, batching, &self.settings),
            None => Ok(prepared),
        }
    }

    async fn run_transaction(&self, statements: &[(PreparedWrite, Write<'_>)], end: TransactionEnd) -> Result<()> {
        let (client, mut pipeline) = (&*self.client, Pipeline::default());
        if let Err(error) = self.send_statements(statements, &mut pipeline).await {
            // This only fails if the connection is closed, which also rolls back.
            let _ = session::run(client, "ROLLBACK").await;
            return Err(error);
        }
        // If a statement fails, the server turns the commit into a rollback.
        let finish = async move {
            // Deferred constraints are checked here.
            client.batch_execute(end.statement()).await.map_err(|error| match statements {
                [(_, write)] => to_write_error(write, &error),
                _ => to_sql_error(&error),
            })
        };
        pipeline.push(finish).await?;
        pipeline.flush().await
    }

    /// Starts a transaction and sends the statements. Their responses may still be in flight on return.
    async fn send_statements<'a>(
        &'a self,
        statements: &'a [(PreparedWrite, Write<'a>)],
        pipeline: &mut Pipeline<'a>,
    ) -> Result<()> {
        let client = &*self.client;
        pipeline.push(session::begin(client, &self.settings)).await?;

        let is_join = |write: &Write<'_>| matches!(write.action, WriteAction::Update | WriteAction::Delete);
        if self.settings.is_replica && statements.iter().any(|(_, write)| is_join(write)) {
            pipeline.push(session::run(client, PREFER_INDEX)).await?;
        }

        for (PreparedWrite { sql, types, executions, .. }, write) in statements {
            let convert_error = move |error| to_write_error(write, &error);
            if executions.len() <= UNNAMED_EXECUTIONS_MAX {
                for arrays in executions {
                    let with_type = |(array, array_type): (&'a ColumnArray, &Type)| (array as _, array_type.clone());
                    let params: Vec<(&(dyn ToSql + Sync), Type)> = arrays.iter().zip(types).map(with_type).collect();
                    let request =
                        async move { client.execute_typed(sql, &params).await.map(drop).map_err(convert_error) };
                    pipeline.push(request).await?;
                }
                continue;
            }
            pipeline.flush().await?;
            let statement = client.prepare_typed(sql, types).await.map_err(convert_error)?;
            for arrays in executions {
                let statement = statement.clone();
                pipeline
                    .push(async move { client.execute_raw(&statement, arrays).await.map(drop).map_err(convert_error) })
                    .await?;
            }
            // Dropping the last reference closes the statement. Close it before the commit, after which a connection
            // pooler may hand the session to another client.
            pipeline.flush().await?;
        }
        Ok(())
    }
}

fn prepare(write: &Write<'_>, batching: Batching, settings: &Settings) -> Result<PreparedWrite> {
    let (columns, zone) = (write.columns()?, &settings.zone);
    let rows = if batching == Batching::Merged { write.last_row_per_key() } else { write.rows().collect() };
    let mut array_params = Vec::with_capacity(columns.len());
    let mut arrays = Vec::with_capacity(columns.len());
    for (column_index, column) in columns.iter().enumerate() {
        let values = rows.iter().map(move |row| row[column_index]);
        let add_context =
            |error: SqlError| error.with_context(format_args!("column {} of {}", column.name, write.table.name));
        let array = ColumnArray::encode(&column.base_type, values.clone(), zone).map_err(add_context)?;
        array_params.push(ArrayParam {
            element_type: array.element.name(),
            column_type: cast(array.element, &column.base_type, values),
            is_identity: column.is_always_identity && (settings.is_replica || !write.keys.is_empty()),
        });
        arrays.push(array);
    }
    let sql = settings.dialect().write_arrays(write.action, write.target(), &array_params);
    let mut column_arrays = columns.iter().map(|column| &*column.base_type).zip(&arrays);
    let may_round = column_arrays.any(|(base_type, array)| {
        ROUNDING_TYPES.contains(&base_type) && ElementType::native(base_type) != Some(array.element)
    });
    let types = arrays.iter().map(|array| array.element.array_type()).collect();
    let arrays_for = |rows: &[&[&Value]]| -> Result<Vec<ColumnArray>> {
        arrays.iter().enumerate().map(|(index, array)| array.subset(rows.iter().map(|row| row[index]), zone)).collect()
    };
    let executions = match batching {
        Batching::Merged => vec![arrays],
        Batching::Ordered => write.runs_of_distinct_keys().iter().map(|run| arrays_for(run)).collect::<Result<_>>()?,
        Batching::PerRow => rows.chunks(1).map(arrays_for).collect::<Result<_>>()?,
    };
    Ok(PreparedWrite { sql, types, executions, may_round })
}

/// Returns the chain of casts for a column's values. The server rejects a direct cast of `12.5` from text to an
/// integer. Such numbers are therefore cast to a numeric type first, and the server then rounds them, as it does for
/// Java's driver.
fn cast<'a>(element: ElementType, base_type: &str, mut values: impl Iterator<Item = &'a Value>) -> String {
    if element != ElementType::Text || !matches!(base_type, "smallint" | "integer" | "bigint") {
        return base_type.to_owned();
    }
    match values.find(|value| !value.is_null()) {
        Some(Value::Decimal(_)) => format!("numeric::{base_type}"),
        Some(Value::Float32(_) | Value::Float64(_)) => format!("double precision::{base_type}"),
        _ => base_type.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Decimal;

    use super::*;
    use crate::table::{Column, Table, TableName};
    use crate::url::JdbcUrl;
    use crate::write::WriteAction;

    /// Oracle's NUMBER arrives as a decimal with trailing fractional zeros.
    #[test]
    fn integer_column_accepts_fractional_numbers() {
        let column = Column { name: "n".into(), base_type: "integer".into(), ..Column::default() };
        let table = Table { name: TableName::new(None, "t"), columns: vec![column], primary_key: vec![] };
        let settings = Settings::new(JdbcUrl::parse("jdbc:postgresql://db1/shop", None, None).unwrap());
        let non_keys = ["n".to_owned()];
        for (value, cast) in [
            (Value::from(Decimal::new(1200, 2)), "r.c1::numeric::integer"),
            (Value::Float64(12.5), "r.c1::double precision::integer"),
            (Value::text("12"), "r.c1::integer"),
            (Value::Int64(12), "r.c1::integer"),
        ] {
            let values = [&Value::Null, &value];
            let write =
                Write { table: &table, action: WriteAction::Insert, keys: &[], non_keys: &non_keys, values: &values };
            let prepared = prepare(&write, Batching::Merged, &settings).unwrap();
            assert!(prepared.sql.contains(&format!("SELECT {cast} FROM")), "{}", prepared.sql);
        }
    }
}
