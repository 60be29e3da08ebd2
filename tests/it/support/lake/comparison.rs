//! Reads a PostgreSQL database and its copy in Iceberg in a form that can be compared.

use std::collections::{BTreeMap, BTreeSet};

use super::Lake;
use crate::support::postgres::Postgres;
use crate::support::random_changes::{lines, row_query};

const SOURCE_COLUMNS: &str = "
    SELECT relname, attname, format_type(atttypid, atttypmod) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
        AND attnum > 0 AND NOT attisdropped";

impl Lake {
    /// Returns the lines of the source and of the copy: their columns if those differ, and else their rows.
    /// Only a copy that may not drop can have additional tables and columns.
    pub fn lines_of_copy(
        &self,
        postgres: &Postgres,
        database: &str,
        has_permissions: bool,
    ) -> Result<[BTreeSet<String>; 2], String> {
        let catalog = postgres.run_in(database, SOURCE_COLUMNS);
        let types: BTreeMap<&str, &str> = catalog.lines().filter_map(|line| line.rsplit_once('|')).collect();

        let source_columns: BTreeSet<String> = types.keys().map(|column| column.to_string()).collect();
        let mut target_columns = lines(&self.columns()?);
        target_columns.retain(|column| has_permissions || source_columns.contains(column));

        if source_columns != target_columns {
            return Ok([source_columns, target_columns]);
        }

        let source_rows = postgres.run_in(database, &row_query(&types, source_text));
        let target_rows = self.execute(&row_query(&types, target_text))?;
        Ok([lines(&source_rows), lines(&target_rows)])
    }
}

fn source_text(data_type: &str) -> &'static str {
    match data_type {
        "numeric" => "trim_scale(@)::text",
        "timestamp without time zone" => "to_char(@, 'YYYY-MM-DD HH24:MI:SS.US')",
        "timestamp with time zone" => "to_char(@ AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')",
        _ => target_text(data_type),
    }
}

fn target_text(data_type: &str) -> &'static str {
    match data_type {
        "bytea" => "md5(@)",
        "text" | "jsonb" => "substr(cast(@ AS text), 1, 20) || '#' || substr(md5(cast(@ AS text)), 1, 8)",
        _ => "cast(@ AS text)",
    }
}
