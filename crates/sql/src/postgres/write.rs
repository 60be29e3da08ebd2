//! Writes rows to PostgreSQL, sending each column as an array. A batch for a table without triggers or other side
//! effects is a single statement; see [`batching`](super::batching) for other tables. A large insert may use
//! [`COPY`](super::copy).

use std::sync::atomic::Ordering;
use std::time::Instant;

use connect_api::Value;
use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};

use super::batching::Batching;
use super::copy::{CopyEncoder, CopyFailure};
use super::element::ElementType;
use super::errors::{to_sql_error, to_write_error};
use super::params::{ColumnArray, TextParam};
use super::session::SessionState;
use super::transaction::{Failure, PipelineLimits, Stage, Step, Transaction};
use super::{Connection, guard, session};
use crate::dialect::dml::ArrayParam;
use crate::error::{ErrorReason, Result, SqlError};
use crate::settings::Settings;
use crate::write::{Prelude, TransactionEnd, Write, WriteAction, missing_row_error};

/// With the default `random_page_cost`, the planner reads a table of a million rows in full to find a few thousand keys.
const RANDOM_PAGE_COST: &str = "'0.2'";

/// The number of deletes from which saving their scans is worth a round trip.
const JOINED_ROWS_MIN: usize = 16;

/// A statement with its parameters.
pub(super) struct PreparedWrite {
    pub sql: String,
    pub types: Vec<Type>,
    /// The parameters of each execution, one array per column.
    pub executions: Vec<Vec<ColumnArray>>,
    /// How many rows each execution has to change.
    pub required_rows: Option<RequiredRows>,
    /// Whether later transactions are likely to have the same statement, and can use the same plan.
    pub is_reusable: bool,
    /// Whether values are cast to a type that may lose precision.
    may_round: bool,
}

#[derive(Clone, Copy)]
pub(super) enum RequiredRows {
    /// The delete has to find its row in a [checked table](crate::write::Guard::checked_tables).
    One,
    /// The statement has to find all rows of a [`Batching::Joined`].
    Joined(u64),
}

impl PreparedWrite {
    /// Returns a statement with one execution.
    pub fn once(sql: String, arrays: Vec<ColumnArray>, is_reusable: bool) -> PreparedWrite {
        let types = arrays.iter().map(|array| array.element.array_type()).collect();

        PreparedWrite { sql, types, executions: vec![arrays], required_rows: None, is_reusable, may_round: false }
    }
}

/// Types that accept a number or time of any precision and silently round it.
const ROUNDING_TYPES: [&str; 7] =
    ["smallint", "integer", "bigint", "real", "double precision", "date", "time without time zone"];

/// Common key types whose equal values are identical, unlike the `numeric` values 1.5 and 1.50.
const CANONICAL_TYPES: [&str; 6] = ["smallint", "integer", "bigint", "text", "character varying", "uuid"];

impl Connection {
    /// Executes `writes` in one transaction. The statements are pipelined, so a typical batch takes one round trip.
    pub async fn write(&mut self, writes: &[Write<'_>], end: TransactionEnd) -> Result<()> {
        self.write_transaction(None, writes, end).await
    }

    pub async fn write_after(&mut self, prelude: &Prelude, writes: &[Write<'_>]) -> Result<()> {
        self.write_transaction(Some(prelude), writes, TransactionEnd::Commit).await
    }

    /// Runs the transaction. If a copy or a joined delete does not work, runs it again without any.
    async fn write_transaction(
        &mut self,
        prelude: Option<&Prelude>,
        writes: &[Write<'_>],
        end: TransactionEnd,
    ) -> Result<()> {
        // The statements may change or replace any table.
        if writes.is_empty() && prelude.is_some_and(|prelude| !prelude.statements.is_empty()) {
            self.planner.clear();
        }
        self.statements.clear_if_old(Instant::now());

        let mut batchings = self.planner.plan(&self.client, &self.settings, writes).await?;
        for (batching, write) in batchings.iter_mut().zip(writes) {
            if *batching == Batching::Joined && !is_worth_joining(write, prelude) {
                *batching = Batching::PerRow;
            }
        }

        let limits = if prelude.is_some() { PipelineLimits::DEEP } else { PipelineLimits::SHALLOW };

        let mut may_copy = end == TransactionEnd::Commit && (prelude.is_some() || writes.len() == 1);
        let mut suspect_table = None;

        loop {
            let mut steps = opening_steps(prelude, writes, &self.settings, self.session)?;
            let encoders = self.add_writes(&mut steps, prelude, writes, &batchings, may_copy).await?;

            let is_cached = prelude.is_some() && self.session.is_direct;
            let cache = is_cached.then(|| self.statements.clone());

            match self.run(Transaction { steps, end, limits, cache }, encoders).await? {
                None => break,
                // Something has reset the session, or stands between it and this connection after all.
                Some(Failure::Request(_, error)) if is_cached && is_about_statement_name(&error) => {
                    self.session = SessionState::default();
                    self.statements.clear(Instant::now());
                    continue;
                }
                Some(Failure::Request(stage, error)) => {
                    return Err(self.handle_error(stage, &error, prelude, writes).await);
                }
                Some(Failure::MissingRow) => return Err(missing_row_error()),
                Some(Failure::IncompleteJoin) => {
                    batchings.iter_mut().filter(|it| **it == Batching::Joined).for_each(|it| *it = Batching::PerRow);
                    continue;
                }
                Some(Failure::Copy(_, CopyFailure::InvalidValue)) => {}
                Some(Failure::Copy(index, CopyFailure::Unsupported)) => suspect_table = Some(writes[index].table),
                Some(Failure::Copy(index, CopyFailure::Rejected(error))) => {
                    let error = to_write_error(&writes[index], &error);
                    if error.reason() == ErrorReason::Unreachable {
                        // The rows may have been committed.
                        return Err(error);
                    }

                    Box::pin(self.reconnect()).await?;
                    suspect_table = Some(writes[index].table);
                }
            }
            may_copy = false;
        }

        // The insert has succeeded, so the copy failed because of the table and not the rows.
        if let Some(table) = suspect_table {
            self.copier.disable_for(&table.name);
        }
        Ok(())
    }

    /// Adds the steps for the writes, and returns the encoders of those that are copies.
    async fn add_writes<'a>(
        &mut self,
        steps: &mut Vec<Step>,
        prelude: Option<&Prelude>,
        writes: &[Write<'a>],
        batchings: &[Batching],
        may_copy: bool,
    ) -> Result<Vec<CopyEncoder<'a>>> {
        let mut encoders = vec![];

        for (index, (write, batching)) in writes.iter().zip(batchings).enumerate() {
            if may_copy
                && write.action == WriteAction::Insert
                && *batching != Batching::PerRow
                && let Some((request, encoder)) = self.copier.plan(&self.client, write, &self.settings).await?
            {
                steps.push(Step::Copy(index, request));
                encoders.push(encoder);
                continue;
            }

            for part in write.split_case_conflicts() {
                let mut prepared = self.prepare_write(&part, *batching).await?;
                if prelude.is_some_and(|prelude| prelude.checks(write)) {
                    prepared.required_rows.get_or_insert(RequiredRows::One);
                }

                steps.push(Step::Execute(Stage::Write(index), prepared));
            }
        }
        Ok(encoders)
    }

    /// Makes one attempt, and returns its failure, if any.
    async fn run(&self, transaction: Transaction, encoders: Vec<CopyEncoder<'_>>) -> Result<Option<Failure>> {
        let client = self.client.clone();
        let attempt = async move { transaction.run(&client).await.err() }.boxed();
        if encoders.is_empty() {
            return Ok(attempt.await);
        }

        // A separate tokio task communicates with the server, so that the current one is free for other work. It is
        // aborted when this call ends.
        let mut tasks = JoinSet::new();
        tasks.spawn(connect_cpu::inherit(attempt).boxed());
        // Tokio puts the new task in this thread's LIFO slot, which other threads cannot steal from. Spawning an empty
        // task pushes it out of that slot, so that another thread can run it.
        drop(tokio::spawn(async {}));

        for encoder in encoders {
            encoder.encode(&self.settings);
        }

        let outcome = tasks.join_next().await.and_then(std::result::Result::ok);
        outcome.ok_or_else(|| SqlError::new(ErrorReason::Unreachable, "the COPY operation was interrupted"))
    }

    async fn handle_error(
        &self,
        stage: Stage,
        error: &Error,
        prelude: Option<&Prelude>,
        writes: &[Write<'_>],
    ) -> SqlError {
        match (stage, writes) {
            (Stage::Setup, _) => to_sql_error(error).into_non_row_error(),
            (Stage::Guard, _) => {
                guard::handle_error(&self.client, prelude.and_then(|it| it.guard.as_ref()), to_sql_error(error)).await
            }
            (Stage::Write(index), _) => to_write_error(&writes[index], error),
            // The commit checks deferred constraints.
            (Stage::End, [write]) => to_write_error(write, error),
            (Stage::Prelude | Stage::End, _) => to_sql_error(error),
        }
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
}

/// The commit has to wait for the row count of a joined delete. In a checked table, it does so for any delete.
fn is_worth_joining(write: &Write<'_>, prelude: Option<&Prelude>) -> bool {
    write.rows().len() >= JOINED_ROWS_MIN || prelude.is_some_and(|prelude| prelude.checks(write))
}

fn is_about_statement_name(error: &Error) -> bool {
    matches!(error.code(), Some(&SqlState::INVALID_SQL_STATEMENT_NAME | &SqlState::DUPLICATE_PSTATEMENT))
}

/// Returns the steps that precede the writes.
fn opening_steps(
    prelude: Option<&Prelude>,
    writes: &[Write<'_>],
    settings: &Settings,
    session: SessionState,
) -> Result<Vec<Step>> {
    // Such a transaction prepares no statement, and its user may lack the right to call `set_config`.
    if prelude.is_none() && !settings.is_replica {
        return Ok(vec![Step::Sql(Stage::Setup, format!("BEGIN; {}", session::local_settings(settings)))]);
    }

    let mut further_settings = Vec::from_iter(prelude.map(|_| guard::idle_limit()));
    if settings.is_replica && !writes.is_empty() {
        further_settings.push(session::set_config("random_page_cost", RANDOM_PAGE_COST));
    }

    let is_reusable = true;
    let set_up = PreparedWrite::once(session::settings_query(settings, further_settings), vec![], is_reusable);
    let mut steps =
        vec![Step::Sql(Stage::Setup, session::begin_write(settings, session)), Step::Execute(Stage::Setup, set_up)];

    if let Some(prelude) = prelude {
        if let Some(guard) = &prelude.guard {
            steps.push(Step::Execute(Stage::Guard, guard::statement(guard)?));
        }
        steps.extend(prelude.statements.iter().map(|sql| Step::Sql(Stage::Prelude, sql.clone())));
    }
    Ok(steps)
}

/// Returns whether a write's values take the place of those that a `GENERATED ALWAYS` identity would supply.
pub(super) fn overrides_identities(write: &Write<'_>, settings: &Settings) -> bool {
    settings.is_replica || !write.keys.is_empty()
}

pub(super) fn prepare(write: &Write<'_>, batching: Batching, settings: &Settings) -> Result<PreparedWrite> {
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
            is_identity: column.is_always_identity && overrides_identities(write, settings),
            may_change_form: settings.has_server_text.load(Ordering::Relaxed)
                && !CANONICAL_TYPES.contains(&&*column.base_type),
        });
        arrays.push(array);
    }
    let sql = match batching {
        Batching::Joined => settings.dialect().delete_identical(write.target(), &array_params),
        _ => settings.dialect().write_arrays(write.action, write.target(), &array_params),
    };
    let required_rows = (batching == Batching::Joined).then_some(RequiredRows::Joined(rows.len() as u64));
    let mut column_arrays = columns.iter().map(|column| &*column.base_type).zip(&arrays);
    let may_round = column_arrays.any(|(base_type, array)| {
        ROUNDING_TYPES.contains(&base_type) && ElementType::native(base_type) != Some(array.element)
    });
    let types = arrays.iter().map(|array| array.element.array_type()).collect();
    let arrays_for = |rows: &[&[&Value]]| -> Result<Vec<ColumnArray>> {
        arrays.iter().enumerate().map(|(index, array)| array.subset(rows.iter().map(|row| row[index]), zone)).collect()
    };
    let executions = match batching {
        Batching::Merged | Batching::Joined => vec![arrays],
        Batching::Ordered => write.runs_of_distinct_keys().iter().map(|run| arrays_for(run)).collect::<Result<_>>()?,
        Batching::PerRow => rows.chunks(1).map(arrays_for).collect::<Result<_>>()?,
    };
    // The other statements are joins, whose best plan depends on the number of rows and the size of the table.
    let is_reusable = matches!(write.action, WriteAction::Insert | WriteAction::Upsert);
    Ok(PreparedWrite { sql, types, executions, required_rows, is_reusable, may_round })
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
