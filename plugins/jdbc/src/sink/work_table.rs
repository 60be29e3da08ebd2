//! Builds the statements for the work table of a repeated copy.
//!
//! It has the keys that the copy has sent, or its rows if there is no key. Its columns have the target's own types, so
//! that the database compares them as an upsert does.

use std::borrow::Cow;

use connect_api::Value;
use connect_sql::dialect::Alteration;
use connect_sql::grants::{self, Privilege};
use connect_sql::table::TableDetails;
use connect_sql::{Column, Database, Dialect, ErrorReason, Product, Result, SqlError, Table, TableName};
use tokio::task::JoinHandle;

use super::batch::Batch;
use super::capacity::Capacity;
use super::cells::Binding;
use super::table_cache::check_triggers;
use super::targets::SinkTarget;

/// After a copy with this many records, other tables do not wait for the removal of its stale rows.
const BACKGROUND_RECORDS_MIN: i64 = 50_000;
/// A column of MySQL's work tables, because a server may require a primary key.
const ROW_ID: &str = "__connect_row";
/// How much of a MySQL `TEXT` or `BLOB` is indexed.
const INDEX_PREFIX: usize = 60;

/// Returns the statement that creates a work table for these columns of its target.
pub(super) fn definition(dialect: Dialect, name: &TableName, columns: &[&Column], has_key: bool) -> String {
    let definition = |column: &&Column| format!("{} {} NULL", dialect.quote(&column.name), full_type(column));
    let mut definitions: Vec<String> = columns.iter().map(definition).collect();
    if dialect.product == Product::MySql && has_key {
        definitions.push(mysql_index(dialect, columns));
    }

    create_table(dialect, name, definitions)
}

/// A table with a key continues without work tables. One without a key would lose the copy, so it waits.
pub(super) async fn explain_denial(database: &Database, name: &TableName, has_key: bool, error: SqlError) -> SqlError {
    let grant = match database.dialect().product {
        Product::MySql => grants::mysql_work_tables(database, name).await.ok(),
        _ => {
            let missing = grants::missing(database, name, &[Privilege::Create]).await;
            missing.unwrap_or_default().pop()
        }
    };

    let reason = if has_key { ErrorReason::Rejected } else { ErrorReason::Settings };
    let error = SqlError::new(reason, format!("the sink cannot create a work table: {error}"));
    match grant {
        Some(grant) => error.with_statement(grant.statement),
        None => error,
    }
}

/// Reads the target's definition, and repeats the changes of its types in the work table.
pub(super) async fn follow(database: &Database, rows: &mut Table, target: &TableName) -> Result<Table> {
    let target = existing_table(database, target).await?;

    for new in &target.columns {
        let Some(old) = rows.column(&new.name).filter(|old| full_type(old) != full_type(new)) else {
            continue;
        };

        let alteration = Alteration::Widen { column: old.clone(), type_name: full_type(new) };
        database.change_schema(&database.dialect().alter(rows, &TableDetails::default(), &alteration)).await?;
        *rows = existing_table(database, &rows.name).await?;
    }
    Ok(target)
}

/// Returns the columns that a work table shares with its target.
pub(super) fn stored_columns(rows: &Table) -> Vec<String> {
    rows.columns.iter().map(|column| column.name.clone()).filter(|name| name != ROW_ID).collect()
}

/// Returns the keys of a batch, in row-major order.
pub(super) fn keys<'a>(product: Product, batch: Batch<'a>, columns: &[&Column]) -> Result<Vec<Cow<'a, Value>>> {
    let mut keys: Vec<Cow<'_, Value>> = Vec::with_capacity(batch.rows.len() * columns.len());
    for run in batch.runs(0..batch.rows.len(), usize::MAX) {
        let layout = &batch.target(run.start).layout;
        let pairs = layout.fields.iter().zip(columns);
        let bindings: Vec<_> = pairs.map(|(field, column)| Binding::new(product, field, column)).collect();

        for row in run {
            for (binding, value) in bindings.iter().zip(layout.entry_row(batch.record(row), None)) {
                keys.push(key_value(binding, value)?);
            }
        }
    }

    Ok(keys)
}

fn key_value<'a>(binding: &Binding<'_>, value: &'a Value) -> Result<Cow<'a, Value>> {
    let replicates = true;
    binding.check_key(value)?;

    if binding.needs_conversion(replicates) { binding.convert(value).map(Cow::Owned) } else { Ok(Cow::Borrowed(value)) }
}

/// Returns the statements that delete the target's rows without a recorded key, or replace all rows if there is no key.
pub(super) async fn sweep(database: &Database, target: &Table, rows: &Table, has_key: bool) -> Result<Vec<String>> {
    let dialect = database.dialect();
    let columns = names(&copied_columns(target, &stored_columns(rows), has_key)?);

    // A foreign key may be newer than the writer's cache, and would cascade to rows that still exist.
    let details = database.table_details(target).await?;
    check_triggers(database, &details)?;

    let table = dialect.quote_table(&target.name);
    let work = dialect.quote_table(&rows.name);
    let delete = format!("DELETE FROM {}{table}", if details.has_heirs { "ONLY " } else { "" });

    let mut statements = vec![];
    if dialect.product == Product::Postgres {
        // The server may still be running this transaction for a task that was killed.
        statements.push(format!("LOCK TABLE {work} IN SHARE UPDATE EXCLUSIVE MODE"));
    }
    if has_key {
        statements.extend((dialect.product == Product::Postgres).then(|| format!("ANALYZE {work}")));
        statements.push(format!("{delete} WHERE {}", is_stale(dialect, &table, &work, &columns)));
    } else {
        statements.push(delete);
        statements.push(insert_all(dialect, &target.name, &columns, &rows.name));
    }
    Ok(statements)
}

/// A long transaction, such as a removal of stale rows, that runs in the background so that other tables need not wait.
pub(super) struct Sweep(JoinHandle<Result<()>>);

impl Sweep {
    /// Takes the number of records in the copy. SQLite has only one writer at a time.
    pub fn is_worthwhile(database: &Database, records: i64) -> bool {
        records >= BACKGROUND_RECORDS_MIN && database.dialect().product != Product::Sqlite
    }

    pub fn start(sweep: impl Future<Output = Result<()>> + Send + 'static) -> Sweep {
        Sweep(tokio::spawn(connect_cpu::inherit(Box::pin(sweep))))
    }

    pub fn is_running(&self) -> bool {
        !self.0.is_finished()
    }

    pub async fn result(mut self) -> Result<()> {
        let interrupted = SqlError::new(ErrorReason::Unreachable, "the transaction in the background was interrupted");

        (&mut self.0).await.unwrap_or(Err(interrupted))
    }
}

impl Drop for Sweep {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the names of a target's key fields, or of all fields if it has no key.
pub(super) fn copied_fields(target: &SinkTarget) -> impl Iterator<Item = &String> {
    let has_key = target.layout.key_count() > 0;

    target.layout.fields.iter().take_while(move |field| field.is_key == has_key).map(|field| &field.name)
}

/// Returns the target's columns for the copied fields.
pub(super) fn copied_columns<'a>(target: &'a Table, fields: &[String], has_key: bool) -> Result<Vec<&'a Column>> {
    let find = |name: &String| {
        let similar = || target.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        let missing = || SqlError::new(ErrorReason::Missing, format!("the column {name} does not exist"));

        target.column(name).or_else(similar).ok_or_else(missing)
    };

    let mut columns = fields.iter().map(find).collect::<Result<Vec<_>>>()?;
    columns.retain(|column| has_key || !column.is_generated);
    Ok(columns)
}

pub(super) fn names(columns: &[&Column]) -> Vec<String> {
    columns.iter().map(|column| column.name.clone()).collect()
}

pub(super) async fn read_table(database: &Database, name: &TableName) -> Result<Option<Table>> {
    Box::pin(database.table(name)).await
}

pub(super) async fn existing_table(database: &Database, name: &TableName) -> Result<Table> {
    let missing = || SqlError::new(ErrorReason::Missing, format!("the table {name} does not exist"));

    read_table(database, name).await?.ok_or_else(missing)
}

fn full_type(column: &Column) -> String {
    match &column.collation {
        Some(collation) => format!("{} COLLATE {collation}", column.type_name),
        None => column.type_name.clone(),
    }
}

pub(super) fn create_table(dialect: Dialect, name: &TableName, mut definitions: Vec<String>) -> String {
    if dialect.product == Product::MySql {
        definitions.push(format!("{ROW_ID} BIGINT AUTO_INCREMENT PRIMARY KEY"));
    }

    dialect.create_table_from(name, definitions, &[])
}

/// The other databases build a hash table or a temporary index when they need one.
fn mysql_index(dialect: Dialect, columns: &[&Column]) -> String {
    let part = |column: &&Column| {
        let name = dialect.quote(&column.name);
        let is_text = matches!(Capacity::of(Product::MySql, column), Capacity::Text(_));

        if is_text || column.type_word().ends_with("blob") { format!("{name}({INDEX_PREFIX})") } else { name }
    };

    format!("INDEX ({})", columns.iter().map(part).collect::<Vec<_>>().join(","))
}

pub(super) fn insert_all(dialect: Dialect, into: &TableName, columns: &[String], from: &TableName) -> String {
    let columns = dialect.quote_all(columns);
    let overriding = if dialect.product == Product::Postgres { " OVERRIDING SYSTEM VALUE" } else { "" };
    let into = dialect.quote_table(into);

    format!("INSERT INTO {into} ({columns}){overriding} SELECT {columns} FROM {}", dialect.quote_table(from))
}

/// Returns the condition for a row whose key is not in the work table.
fn is_stale(dialect: Dialect, table: &str, work: &str, keys: &[String]) -> String {
    // SQLite would scan the work table for each row with `NOT EXISTS`, and for each stale one with `NOT IN`.
    if dialect.product == Product::Sqlite {
        let keys = dialect.quote_all(keys);
        return format!("CASE WHEN ({keys}) IN (SELECT {keys} FROM {work}) THEN 0 ELSE 1 END");
    }

    let equals = keys.iter().map(|key| dialect.quote(key)).map(|key| format!("{table}.{key} = {work}.{key}"));
    format!("NOT EXISTS (SELECT 1 FROM {work} WHERE {})", equals.collect::<Vec<_>>().join(" AND "))
}
