//! Indexes a foreign key of a table at its first cascade, so that finding the children reads no other rows.
//! The column of a range gets the same kind of index.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use connect_sql::{Database, Dialect, Product, Result, Select, SqlError, Table, TableName};
use tokio::time::Instant;
use twox_hash::XxHash3_64;

use crate::sink::work_table::Sweep;

/// Starts the names of these indexes.
pub(in crate::sink) const INDEX_PREFIX: &str = "__connect_fk_";

/// How long an index is assumed to stay, and how long the sink does without one that it could not build.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct ForeignKeyIndexes {
    /// When each was last found or built, by its name.
    checked_at: HashMap<String, Instant>,
    /// By the ID of a stored row.
    builds: HashMap<String, Sweep>,
}

impl ForeignKeyIndexes {
    pub fn is_building(&self, row_id: &str) -> bool {
        self.builds.get(row_id).is_some_and(Sweep::is_running)
    }

    /// Fails as fenced if it has started a build in the background, during which only this table waits.
    pub async fn ensure(&mut self, database: &Database, row_id: &str, table: &Table, columns: &[String]) -> Result<()> {
        let name = index_name(&table.name, columns);
        if self.checked_at.get(&name).is_some_and(|time| time.elapsed() < CHECK_INTERVAL) {
            return Ok(());
        }

        let dialect = Dialect::new(database.dialect().product);
        let was_attempted = self.builds.remove(row_id).is_some();

        if !was_attempted && !has_index(database, table, columns).await? {
            let statement = definition(dialect, &name, &table.name, columns);

            // SQLite has only one writer at a time.
            if dialect.product == Product::Sqlite {
                build(database, &statement).await;
            } else {
                let database = Database::new(database.settings().clone());
                let work = async move {
                    build(&database, &statement).await;
                    Ok(())
                };

                self.builds.insert(row_id.to_owned(), Sweep::start(work));
                return Err(SqlError::fenced());
            }
        }

        self.checked_at.insert(name, Instant::now());
        Ok(())
    }
}

fn definition(dialect: Dialect, name: &str, table: &TableName, columns: &[String]) -> String {
    let (name, table, columns) = (dialect.quote(name), dialect.quote_table(table), dialect.quote_all(columns));

    match dialect.product {
        // `CREATE INDEX` would need a further privilege.
        Product::MySql => format!("ALTER TABLE {table} ADD INDEX {name} ({columns})"),
        Product::Postgres | Product::Sqlite => format!("CREATE INDEX {name} ON {table} ({columns})"),
    }
}

async fn build(database: &Database, statement: &str) {
    if let Err(error) = Box::pin(database.change_schema(statement)).await {
        tracing::warn!(%error, statement, "cannot index a foreign key; each of its cascades reads the whole table");
    }
}

fn index_name(table: &TableName, columns: &[String]) -> String {
    let hash = XxHash3_64::oneshot(format!("{table} {}", columns.join(" ")).as_bytes());

    format!("{INDEX_PREFIX}{hash:016x}")
}

async fn has_index(database: &Database, table: &Table, columns: &[String]) -> Result<bool> {
    let select =
        Select { sql: index_query(Dialect::new(database.dialect().product), &table.name), ..Select::default() };
    let rows = Box::pin(database.fetch_all(&select)).await?;

    let mut indexes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in rows {
        let [index, column] = [0, 1].map(|position| row.values[position].as_str().unwrap_or_default().to_owned());
        indexes.entry(index).or_default().push(column);
    }

    Ok(indexes.values().chain([&table.primary_key]).any(|index| starts_with_all(index, columns)))
}

/// Returns whether an index starts with these columns, in any order.
fn starts_with_all(index: &[String], columns: &[String]) -> bool {
    index.get(..columns.len()).is_some_and(|start| columns.iter().all(|column| start.contains(column)))
}

/// Lists the name and the columns of each complete index, in their order.
fn index_query(dialect: Dialect, table: &TableName) -> String {
    let name = dialect.text_literal(&table.name);

    match dialect.product {
        Product::Postgres => format!(
            "SELECT i.indexrelid::text AS index_name, a.attname::text AS column_name FROM pg_catalog.pg_index i \
             CROSS JOIN LATERAL pg_catalog.unnest(i.indkey::int2[]) WITH ORDINALITY k (attnum, ordinal) \
             LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum \
             WHERE i.indrelid = {}::regclass AND i.indisvalid AND i.indpred IS NULL ORDER BY k.ordinal",
            dialect.text_literal(&dialect.quote_table(table))
        ),
        Product::MySql => format!(
            "SELECT CAST(INDEX_NAME AS CHAR) AS index_name, CAST(COLUMN_NAME AS CHAR) AS column_name \
             FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {name} ORDER BY SEQ_IN_INDEX",
            table.schema.as_deref().map_or_else(|| "DATABASE()".to_owned(), |schema| dialect.text_literal(schema))
        ),
        // The driver cannot describe a plain column of a pragma.
        Product::Sqlite => format!(
            "SELECT CAST(l.name AS TEXT) AS index_name, coalesce(i.name, '') AS column_name \
             FROM pragma_index_list({name}) l, pragma_index_info(l.name) i WHERE NOT l.partial ORDER BY i.seqno"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_serves_a_foreign_key_only_with_its_first_columns() {
        let names = |list: &str| list.split(' ').map(str::to_owned).collect::<Vec<_>>();

        for (index, expected) in [("a b", true), ("b a c", true), ("a", false), ("a c b", false)] {
            assert_eq!(starts_with_all(&names(index), &names("a b")), expected, "{index}");
        }
    }
}
