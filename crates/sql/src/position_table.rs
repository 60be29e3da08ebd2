//! Reads and writes the table in which sinks store their positions. `docs/internals/copies.md` explains its purpose.

mod location;
mod publications;
#[cfg(all(test, feature = "sqlite"))]
mod tests;

use connect_api::Value;
use connect_copy::moving::PROMOTED_STATE;
use connect_positions::Row;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

pub use self::location::OWN_SCHEMA;
use crate::error::{ErrorReason, Result, SqlError};
use crate::write::{Guard, Prelude};
use crate::{Database, Dialect, Product, TableName};

pub const TABLE_NAME: &str = "__connect_positions";
const COLUMNS: &str = "id, connector, topic, token, next_offset, state";
const ROWS_PER_STATEMENT: usize = 500;
/// A task can lose one race for the schema and one for the table.
const CREATE_RETRIES: usize = 2;

/// Text is stored as percent-encoded ASCII, which fits every database encoding and needs no escapes in a literal.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%').add(b'\'').add(b'\\');

/// A position table that the user may read and write.
#[derive(Debug, Clone)]
pub struct PositionTable {
    name: TableName,
}

impl PositionTable {
    /// Returns an existing table, preferably one that has rows of the connector.
    pub async fn find(database: &Database, connector: &str) -> Result<Option<PositionTable>> {
        let locations = Box::pin(location::survey(database)).await?;

        PositionTable::choose(database, locations.usable, connector).await
    }

    /// Finds or creates the table. If the user may not, the error is a denial with the statement that allows it.
    pub async fn open(database: &Database, connector: &str) -> Result<PositionTable> {
        let mut retries_left = CREATE_RETRIES;

        loop {
            let locations = Box::pin(location::survey(database)).await?;
            if let Some(table) = PositionTable::choose(database, locations.usable, connector).await? {
                return Ok(table);
            }

            let new = locations.new?;
            match Box::pin(database.execute(&[new.statement(database.dialect())])).await {
                Ok(()) => return Ok(PositionTable { name: new.name }),
                Err(error) if error.reason() == ErrorReason::AlreadyExists && retries_left > 0 => retries_left -= 1,
                Err(error) => return Err(error.into_non_row_error().in_table(&new.name)),
            }
        }
    }

    /// Returns the table that [`open`](Self::open) would, or fails if that would lack a privilege. Creates nothing.
    pub async fn plan(database: &Database, connector: &str) -> Result<PositionTable> {
        let locations = Box::pin(location::survey(database)).await?;

        match PositionTable::choose(database, locations.usable, connector).await? {
            Some(table) => Ok(table),
            None => Ok(PositionTable { name: locations.new?.name }),
        }
    }

    /// Returns the sinks whose copies were promoted, each with the statement that deletes this record.
    pub async fn promotions(database: &Database) -> Result<Vec<(String, String)>> {
        let filter = format!("WHERE state = {}", literal(PROMOTED_STATE));
        let mut promotions = Vec::new();

        for name in Box::pin(location::survey(database)).await?.usable {
            let table = database.dialect().quote_table(&name);

            for row in (PositionTable { name }).select(database, &filter).await? {
                promotions.push((row.connector, format!("DELETE FROM {table} WHERE id = {}", literal(&row.id))));
            }
        }
        Ok(promotions)
    }

    /// Replaces a sink's positions with a row that records its promotion.
    pub async fn record_promotion(database: &Database, sink: &str, id: &str) -> Result<()> {
        let [id, sink, state] = [id, sink, PROMOTED_STATE].map(literal);
        let mut statements = Vec::new();

        for name in Box::pin(location::survey(database)).await?.usable {
            let table = database.dialect().quote_table(&name);

            statements.push(format!("DELETE FROM {table} WHERE connector = {sink}"));
            statements.push(format!("INSERT INTO {table} ({COLUMNS}) VALUES ({id}, {sink}, '', 0, 0, {state})"));
        }

        if database.dialect().product == Product::Postgres {
            statements.push("SET LOCAL synchronous_commit = on".to_owned());
        }
        database.execute_atomically(&statements).await
    }

    async fn choose(database: &Database, usable: Vec<TableName>, connector: &str) -> Result<Option<PositionTable>> {
        let tables: Vec<PositionTable> = usable.into_iter().map(|name| PositionTable { name }).collect();

        if tables.len() > 1 {
            let filter = format!("WHERE connector = {} LIMIT 1", literal(connector));

            for table in &tables {
                if !table.select(database, &filter).await?.is_empty() {
                    return Ok(Some(table.clone()));
                }
            }
        }
        Ok(tables.into_iter().next())
    }

    pub fn schema(&self) -> Option<String> {
        self.name.schema.clone()
    }

    /// Returns the rows of all connectors. Fails with [`ErrorReason::Missing`] if the table is gone.
    pub async fn read(&self, database: &Database) -> Result<Vec<Row>> {
        self.select(database, "").await
    }

    /// Adds the rows whose IDs are not in the table.
    pub async fn insert(&self, database: &Database, rows: &[Row]) -> Result<()> {
        let table = database.dialect().quote_table(&self.name);
        let keep_existing = match database.dialect().product {
            Product::MySql => "ON DUPLICATE KEY UPDATE id = id",
            Product::Postgres | Product::Sqlite => "ON CONFLICT (id) DO NOTHING",
        };

        let tuple = |row: &Row| {
            let [id, connector, topic, state] = [&*row.id, &row.connector, &row.topic, &row.state].map(literal);

            format!("({id},{connector},{topic},{},{},{state})", row.token, row.next_offset)
        };
        let mut tuples: Vec<String> = rows.iter().map(tuple).collect();
        // Tasks that insert the same rows in the same order do not deadlock.
        tuples.sort_unstable();

        let insert =
            |tuples: &[String]| format!("INSERT INTO {table} ({COLUMNS}) VALUES {} {keep_existing}", tuples.join(","));
        self.change(database, tuples.chunks(ROWS_PER_STATEMENT).map(insert).collect()).await
    }

    /// Empties the state of a connector's selected rows, so that it follows its consumer group.
    pub async fn invalidate(
        &self,
        database: &Database,
        connector: &str,
        is_selected: impl Fn(&Row) -> bool,
    ) -> Result<()> {
        let table = database.dialect().quote_table(&self.name);
        let update = |row: &Row| {
            let offset = row.written_until();

            format!("UPDATE {table} SET token = -1, next_offset = {offset}, state = '' WHERE id = {}", literal(&row.id))
        };

        // Without the primary key, MySQL would lock the rows of all other connectors too.
        let rows = self.select(database, &format!("WHERE connector = {}", literal(connector))).await?;
        let statements = rows.iter().filter(|row| is_selected(row)).map(update).collect();

        self.change(database, statements).await
    }

    /// Returns the guard that stores each row, provided that all still have the tokens that they are paired with. Each
    /// new token must differ from the old one, because MySQL only counts the rows that change.
    pub fn guard(&self, dialect: Dialect, rows: &[(i64, Row)]) -> Guard {
        let table = dialect.quote_table(&self.name);

        let (sql, arrays) = match dialect.product {
            _ if rows.is_empty() => (format!("UPDATE {table} SET token = token WHERE 1 = 0"), vec![]),
            Product::Postgres => update_from_arrays(&table, rows),
            Product::MySql => (update_by_cases(&table, rows), vec![]),
            Product::Sqlite => (update_from_values(&table, rows), vec![]),
        };

        let ids: Vec<String> = rows.iter().map(|(_, row)| literal(&row.id)).collect();
        let selection = format!("{table} WHERE id IN ({})", ids.join(","));

        Guard { sql, arrays, rows: rows.len() as u64, selection, checked_tables: Vec::new() }
    }

    /// Returns a prelude that locks a row and checks its token, but leaves it unchanged.
    pub fn hold(&self, dialect: Dialect, id: &str, token: i64) -> Prelude {
        let table = dialect.quote_table(&self.name);
        let filter = format!("WHERE id = {}", literal(id));
        let replace = |old: i64, new: i64| format!("UPDATE {table} SET token = {new} {filter} AND token = {old}");

        let selection = format!("{table} {filter}");
        let sql = replace(token, !token);
        let guard = Guard { sql, arrays: Vec::new(), rows: 1, selection, checked_tables: Vec::new() };
        Prelude { guard: Some(guard), statements: vec![replace(!token, token)] }
    }

    async fn select(&self, database: &Database, filter: &str) -> Result<Vec<Row>> {
        let sql = format!("SELECT {COLUMNS} FROM {} {filter}", database.dialect().quote_table(&self.name));
        let rows = database.fetch_plain(&sql, &[]).await.map_err(|error| self.add_context(error))?;

        let invalid = || self.add_context(SqlError::new(ErrorReason::Rejected, "a column has an unexpected type"));
        rows.iter().map(|row| parse_row(row).ok_or_else(invalid)).collect()
    }

    async fn change(&self, database: &Database, statements: Vec<String>) -> Result<()> {
        let result = database.write_after(&Prelude { guard: None, statements }, &[]).await;

        result.map_err(|error| self.add_context(error))
    }

    fn add_context(&self, error: SqlError) -> SqlError {
        error.into_non_row_error().with_context(format_args!("table {}", self.name))
    }
}

/// The text of this statement does not depend on the rows, so it can be prepared.
fn update_from_arrays(table: &str, rows: &[(i64, Row)]) -> (String, Vec<(&'static str, Vec<Value>)>) {
    let column = |value: fn(&(i64, Row)) -> Value| rows.iter().map(value).collect();
    let arrays = vec![
        ("text", column(|(_, row)| encoded(&row.id).into())),
        ("bigint", column(|(expected, _)| Value::Int64(*expected))),
        ("bigint", column(|(_, row)| Value::Int64(row.token))),
        ("bigint", column(|(_, row)| Value::Int64(row.next_offset))),
        ("text", column(|(_, row)| encoded(&row.state).into())),
    ];

    let sql = format!(
        "UPDATE {table} SET token = v.c3, next_offset = v.c4, state = v.c5 \
         FROM (SELECT unnest($1), unnest($2), unnest($3), unnest($4), unnest($5)) AS v(c1, c2, c3, c4, c5) \
         WHERE id = v.c1 AND token = v.c2"
    );
    (sql, arrays)
}

fn update_from_values(table: &str, rows: &[(i64, Row)]) -> String {
    let tuple = |(expected, row): &(i64, Row)| {
        format!("({},{expected},{},{},{})", literal(&row.id), row.token, row.next_offset, literal(&row.state))
    };
    let tuples = rows.iter().map(tuple).collect::<Vec<_>>().join(",");

    format!(
        "UPDATE {table} SET token = v.column3, next_offset = v.column4, state = v.column5 \
         FROM (VALUES {tuples}) AS v WHERE id = v.column1 AND token = v.column2"
    )
}

fn update_by_cases(table: &str, rows: &[(i64, Row)]) -> String {
    let ids: Vec<String> = rows.iter().map(|(_, row)| literal(&row.id)).collect();
    let by_id = |value: fn(&(i64, Row)) -> String| {
        let cases: Vec<String> =
            ids.iter().zip(rows).map(|(id, row)| format!("WHEN {id} THEN {}", value(row))).collect();

        format!("CASE id {} END", cases.join(" "))
    };

    let expected = by_id(|(expected, _)| expected.to_string());
    let token = by_id(|(_, row)| row.token.to_string());
    let next_offset = by_id(|(_, row)| row.next_offset.to_string());
    let state = by_id(|(_, row)| literal(&row.state));

    // A scan would lock the rows of other tasks.
    format!(
        "UPDATE {table} FORCE INDEX (PRIMARY) SET token = {token}, next_offset = {next_offset}, state = {state} \
         WHERE id IN ({}) AND token = {expected}",
        ids.join(",")
    )
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).collect()
}

fn literal(text: &str) -> String {
    format!("'{}'", encoded(text))
}

fn parse_row(values: &[Value]) -> Option<Row> {
    let [id, connector, topic, token, next_offset, state] = values else { return None };
    let text = |value: &Value| Some(percent_decode_str(value.as_str()?).decode_utf8_lossy().into_owned());

    Some(Row {
        id: text(id)?,
        connector: text(connector)?,
        topic: text(topic)?,
        token: token.as_i64()?,
        next_offset: next_offset.as_i64()?,
        state: text(state)?,
    })
}
