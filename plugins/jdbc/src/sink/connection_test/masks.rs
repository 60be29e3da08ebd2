//! Rejects a mask that would make all rows collide in a unique index of the target.

use connect_api::CapturedTables;
use connect_change_events::SourceTable;
use connect_sql::login::JDBC_LOGIN;
use connect_sql::{Database, Product, Result, Table, grants};

use super::SinkTest;
use crate::sink::tables::comparable_name;

const SUBJECT: &str = "columns";

impl SinkTest<'_> {
    pub(super) async fn check_masks(&self, database: &Database, source: &CapturedTables) -> Result<()> {
        let CapturedTables { connector, tables, constant_columns, .. } = source;
        let product = database.dialect().product;

        for (schema, name) in tables.iter().filter(|_| !self.names_tables_by_topic()) {
            let prefix = format!("{}.{name}.", schema.as_ref().unwrap_or(&source.database));
            let masked: Vec<&str> = constant_columns.iter().filter_map(|it| it.strip_prefix(&prefix)).collect();
            if masked.is_empty() {
                continue;
            }

            let table = SourceTable { connector, database: &source.database, schema: schema.as_deref(), name };
            let Some(table) = database.table(&self.settings.names.table_for_source("", table)?).await? else {
                continue;
            };

            for column in unique_columns(database, &table).await? {
                if masked.iter().any(|it| comparable_name(product, it) == comparable_name(product, &column)) {
                    let name = &table.name;
                    let message =
                        format!("a mask would give all rows the same {name}.{column}, which has a unique index");
                    let remedy = "Drop that index in the target, or exclude or hash the column instead.";

                    self.test.failed(SUBJECT, JDBC_LOGIN.address, message, remedy);
                }
            }
        }
        Ok(())
    }
}

/// Returns the columns of the unique indexes that do not contain the whole primary key.
async fn unique_columns(database: &Database, table: &Table) -> Result<Vec<String>> {
    let has_key = |index: &Vec<String>| {
        !table.primary_key.is_empty() && table.primary_key.iter().all(|column| index.contains(column))
    };
    let indexes = database.table_details(table).await?.unique_keys;
    let mut columns: Vec<String> = indexes.into_iter().filter(|index| !has_key(index)).flatten().collect();

    // The details omit partial indexes and expression indexes.
    let dialect = database.dialect();
    if dialect.product == Product::Postgres {
        let query = format!(
            "SELECT a.attname::text FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid \
             WHERE i.indrelid = {}::regclass AND i.indisunique AND (i.indpred IS NOT NULL AND a.attnum = ANY(i.indkey) \
             OR strpos(i.indexprs::text, ':varattno ' || a.attnum || ' ') > 0)",
            dialect.text_literal(&dialect.quote_table(&table.name))
        );

        let rows = grants::query(database, &query, Vec::new()).await?;
        columns.extend(rows.iter().map(|row| grants::text(row, 0).to_owned()));
    }

    columns.sort();
    columns.dedup();
    Ok(columns)
}
