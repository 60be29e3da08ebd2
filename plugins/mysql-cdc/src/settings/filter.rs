//! Selects the tables to capture.

use connect_api::ParsedConfig;
use connect_capture::NameFilter;
use connect_change_events::is_own_table;

use super::{DATABASE_EXCLUDE_LIST, DATABASE_INCLUDE_LIST, TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST};
use crate::table::TableName;

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

/// The endings that pt-online-schema-change and gh-ost give to their tables.
const SHADOW_SUFFIXES: [&str; 5] = ["new", "old", "gho", "ghc", "del"];

#[derive(Debug, Clone, Default)]
pub(crate) struct TableFilter {
    pub databases: NameFilter,
    pub tables: NameFilter,
}

impl TableFilter {
    pub(super) fn new(config: &ParsedConfig) -> Result<TableFilter, String> {
        Ok(TableFilter {
            databases: NameFilter::new(config, DATABASE_INCLUDE_LIST, DATABASE_EXCLUDE_LIST)?,
            tables: NameFilter::new(config, TABLE_INCLUDE_LIST, TABLE_EXCLUDE_LIST)?,
        })
    }

    pub fn includes_database(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.databases.includes(database)
    }

    pub fn includes(&self, table: &TableName) -> bool {
        self.includes_database(&table.database)
            && !is_own_table(&table.name)
            && self.tables.includes(&table.to_string())
    }

    /// Returns whether an exclude list spells out the table or its database. Such an entry follows a rename, whereas a
    /// pattern such as `.*_staging` is meant to stop matching when a table gets its final name.
    pub fn excludes_by_name(&self, table: &TableName) -> bool {
        self.databases.excluded.has_literal(&table.database) || self.tables.excluded.has_literal(&table.to_string())
    }
}

/// Returns whether a table is named like the work table of an online migration, as in `_orders_new`.
pub(crate) fn is_shadow_table(table: &TableName) -> bool {
    let parts = table.name.strip_prefix('_').and_then(|name| name.rsplit_once('_'));

    parts.is_some_and(|(original, suffix)| !original.is_empty() && SHADOW_SUFFIXES.contains(&suffix))
}
