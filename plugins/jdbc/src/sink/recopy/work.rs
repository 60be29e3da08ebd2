//! Creates, fills and applies the two work tables of a repeated copy.
//!
//! One has the keys that the copy has sent, or its rows if there is no key. Its columns have the target's own types, so
//! that the database compares them as an upsert does. The other has the offset up to which the first is complete. Both
//! are written in one transaction.

use connect_api::Value;
use tokio::task::JoinHandle;

use super::attempt::Attempt;
use crate::dialect::{Alteration, Dialect};
use crate::error::{ErrorReason, Result, SqlError};
use crate::sink::capacity::Capacity;
use crate::sink::table_cache::check_triggers;
use crate::table::TableDetails;
use crate::{Column, Database, Product, Select, Table, TableName, Write, WriteAction};

const ROWS: &str = "rows";
const OFFSETS: &str = "offsets";
const NEXT_OFFSET: &str = "next_offset";
/// How far a transaction has advanced the offset. The sum falls short if the target has lost one in a failover.
const ADVANCE: &str = "advance";
/// A column of MySQL's work tables, because a server may require a primary key.
const ROW_ID: &str = "__connect_row";
/// How much of a MySQL `TEXT` or `BLOB` is indexed.
const INDEX_PREFIX: usize = 60;

pub(super) struct WorkTables {
    rows: Table,
    offsets: Table,
    /// Every record from the begin marker up to this offset has been recorded.
    pub next_offset: i64,
}

impl WorkTables {
    /// Returns `None` unless the tables exist and have every transaction.
    pub async fn open(database: &Database, attempt: &Attempt) -> Result<Option<WorkTables>> {
        let Some(offsets) = read_table(database, &attempt.work_table(OFFSETS)).await? else { return Ok(None) };
        let Some(rows) = read_table(database, &attempt.work_table(ROWS)).await? else { return Ok(None) };

        let table = database.dialect().quote_table(&offsets.name);
        // A deposed task may have repeated a transaction, which is harmless for keys but not for rows.
        let comparison = if attempt.has_key { "<=" } else { "=" };
        let sql = format!(
            "SELECT {NEXT_OFFSET} FROM {table} WHERE {NEXT_OFFSET} = (SELECT MAX({NEXT_OFFSET}) FROM {table}) \
             AND {NEXT_OFFSET} {comparison} (SELECT SUM({ADVANCE}) FROM {table}) LIMIT 1"
        );
        let found = Box::pin(database.fetch_all(&Select { sql, ..Select::default() })).await?;

        let next_offset = found.first().and_then(|row| row.values.first()?.as_i64());
        Ok(next_offset.map(|next_offset| WorkTables { rows, offsets, next_offset }))
    }

    /// Creates the tables. If the copy has ended before, the target's rows are newer than it, so they are all kept.
    pub async fn create(database: &Database, attempt: &Attempt) -> Result<Option<WorkTables>> {
        let dialect = database.dialect();
        let target = existing_table(database, &attempt.table).await?;
        let columns = copied_columns(&target, attempt)?;

        let definition = |column: &&Column| format!("{} {} NULL", dialect.quote(&column.name), full_type(column));
        let mut definitions: Vec<String> = columns.iter().map(definition).collect();
        if dialect.product == Product::MySql && attempt.has_key {
            definitions.push(mysql_index(dialect, &columns));
        }

        let rows = attempt.work_table(ROWS);
        let offsets = attempt.work_table(OFFSETS);
        let mut statements = vec![
            create_table(dialect, &rows, definitions),
            create_table(dialect, &offsets, vec![format!("{NEXT_OFFSET} BIGINT, {ADVANCE} BIGINT")]),
        ];
        if attempt.has_key && attempt.end.is_some() {
            statements.push(insert_all(dialect, &rows, &names(&columns), &target.name));
        }
        let offsets = dialect.quote_table(&offsets);
        let next = attempt.begin + 1;
        statements.push(format!("INSERT INTO {offsets} ({NEXT_OFFSET}, {ADVANCE}) VALUES ({next}, {next})"));

        WorkTables::remove(database, attempt).await?;
        Box::pin(database.execute(&statements)).await?;
        WorkTables::open(database, attempt).await
    }

    pub async fn remove(database: &Database, attempt: &Attempt) -> Result<()> {
        let names = [OFFSETS, ROWS].map(|suffix| database.dialect().quote_table(&attempt.work_table(suffix)));

        Box::pin(database.execute(&names.map(|name| format!("DROP TABLE IF EXISTS {name}")))).await
    }

    /// Reads the target's definition, and repeats the changes of its types.
    pub async fn follow(&mut self, database: &Database, attempt: &Attempt) -> Result<Table> {
        let target = existing_table(database, &attempt.table).await?;

        for new in &target.columns {
            let Some(old) = self.rows.column(&new.name).filter(|old| full_type(old) != full_type(new)) else {
                continue;
            };

            let alteration = Alteration::Widen { column: old.clone(), type_name: full_type(new) };
            database
                .change_schema(&database.dialect().alter(&self.rows, &TableDetails::default(), &alteration))
                .await?;
            self.rows = existing_table(database, &self.rows.name).await?;
        }
        Ok(target)
    }

    /// Applies writes to the work table instead of their own, and advances the offset.
    pub async fn write(&mut self, database: &Database, writes: &[Write<'_>], next_offset: i64) -> Result<()> {
        let next_offset = self.next_offset.max(next_offset);
        let non_keys = [NEXT_OFFSET, ADVANCE].map(str::to_owned);
        let progress = [next_offset, next_offset - self.next_offset].map(Value::Int64);
        let values = progress.each_ref();

        let mut writes: Vec<Write<'_>> = writes.iter().map(|write| Write { table: &self.rows, ..*write }).collect();
        let action = WriteAction::Insert;
        writes.push(Write { table: &self.offsets, action, keys: &[], non_keys: &non_keys, values: &values });
        Box::pin(database.write(&writes)).await?;

        self.next_offset = next_offset;
        Ok(())
    }

    /// Deletes the target's rows without a recorded key, or replaces all rows if there is no key.
    pub async fn apply(mut self, database: &Database, attempt: &Attempt) -> Result<()> {
        let dialect = database.dialect();
        let target = self.follow(database, attempt).await?;
        let columns = names(&copied_columns(&target, attempt)?);

        // A foreign key may be newer than the writer's cache, and would cascade to rows that still exist.
        let details = database.table_details(&target).await?;
        check_triggers(database, &details)?;

        let table = dialect.quote_table(&target.name);
        let work = dialect.quote_table(&self.rows.name);
        let delete = format!("DELETE FROM {}{table}", if details.has_heirs { "ONLY " } else { "" });

        let mut statements = vec![];
        if dialect.product == Product::Postgres {
            // The server may still be running this transaction for a task that was killed.
            statements.push(format!("LOCK TABLE {work} IN SHARE UPDATE EXCLUSIVE MODE"));
        }
        if attempt.has_key {
            statements.extend((dialect.product == Product::Postgres).then(|| format!("ANALYZE {work}")));
            statements.push(format!("{delete} WHERE {}", is_stale(dialect, &table, &work, &columns)));
        } else {
            statements.push(delete);
            statements.push(insert_all(dialect, &target.name, &columns, &self.rows.name));
        }
        database.execute_atomically(&statements).await
    }
}

/// Applies work tables on a connection of its own, so that other tables need not wait.
pub(super) struct Sweep(JoinHandle<Result<()>>);

impl Sweep {
    pub fn start(work: WorkTables, database: &Database, attempt: Attempt) -> Sweep {
        let database = Database::new(database.settings().clone());
        let sweep = async move { Box::pin(work.apply(&database, &attempt)).await };

        Sweep(tokio::spawn(connect_cpu::inherit(sweep)))
    }

    pub fn is_running(&self) -> bool {
        !self.0.is_finished()
    }

    pub async fn result(mut self) -> Result<()> {
        let interrupted = SqlError::new(ErrorReason::Unreachable, "the removal of stale rows was interrupted");

        (&mut self.0).await.unwrap_or(Err(interrupted))
    }
}

impl Drop for Sweep {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the target's columns for the fields of an attempt.
pub(super) fn copied_columns<'a>(target: &'a Table, attempt: &Attempt) -> Result<Vec<&'a Column>> {
    let find = |name: &String| {
        let similar = || target.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        let missing = || SqlError::new(ErrorReason::Missing, format!("the column {name} does not exist"));

        target.column(name).or_else(similar).ok_or_else(missing)
    };

    let mut columns = attempt.fields.iter().map(find).collect::<Result<Vec<_>>>()?;
    columns.retain(|column| attempt.has_key || !column.is_generated);
    Ok(columns)
}

pub(super) fn names(columns: &[&Column]) -> Vec<String> {
    columns.iter().map(|column| column.name.clone()).collect()
}

async fn read_table(database: &Database, name: &TableName) -> Result<Option<Table>> {
    Box::pin(database.table(name)).await
}

async fn existing_table(database: &Database, name: &TableName) -> Result<Table> {
    let missing = || SqlError::new(ErrorReason::Missing, format!("the table {name} does not exist"));

    read_table(database, name).await?.ok_or_else(missing)
}

fn full_type(column: &Column) -> String {
    match &column.collation {
        Some(collation) => format!("{} COLLATE {collation}", column.type_name),
        None => column.type_name.clone(),
    }
}

fn create_table(dialect: Dialect, name: &TableName, mut definitions: Vec<String>) -> String {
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

fn insert_all(dialect: Dialect, into: &TableName, columns: &[String], from: &TableName) -> String {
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
