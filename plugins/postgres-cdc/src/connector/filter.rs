//! Applies the include and exclude lists for tables and logical decoding messages.

use std::sync::Arc;

use connect_api::ParsedConfig;
use connect_capture::{NameFilter, NamePatterns, RuleGuard};
use connect_change_events::is_own_table;

use super::definition::{
    MESSAGE_PREFIX_EXCLUDE_LIST, MESSAGE_PREFIX_INCLUDE_LIST, SCHEMA_EXCLUDE_LIST, SCHEMA_INCLUDE_LIST,
    SIGNAL_DATA_COLLECTION, TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST,
};
use super::partitions::TableSelection;

const SYSTEM_SCHEMAS: &[&str] = &["pg_catalog", "information_schema"];
const TEMP_SCHEMA_PREFIX: &str = "pg_temp";
/// A table that PostGIS creates in a user schema.
const POSTGIS_TABLE: &str = "spatial_ref_sys";

/// Selects the tables to capture.
#[derive(Debug, Clone, Default)]
pub(super) struct TableFilter {
    schemas: NameFilter,
    tables: NameFilter,
    /// Schema and name of the signal table, which is always captured.
    signal_table: Option<(String, String)>,
    /// A table that it holds back counts as not selected.
    pub guard: Arc<RuleGuard>,
}

/// Builds the filter for the prefixes of logical decoding messages.
pub(super) fn message_filter(config: &ParsedConfig) -> Result<NameFilter, String> {
    NameFilter::new(config, MESSAGE_PREFIX_INCLUDE_LIST, MESSAGE_PREFIX_EXCLUDE_LIST)
}

impl TableFilter {
    pub fn new(config: &ParsedConfig) -> Result<TableFilter, String> {
        Ok(TableFilter {
            schemas: NameFilter::new(config, SCHEMA_INCLUDE_LIST, SCHEMA_EXCLUDE_LIST)?,
            tables: NameFilter::new(config, TABLE_INCLUDE_LIST, TABLE_EXCLUDE_LIST)?,
            signal_table: parse_signal_table(config)?,
            guard: Arc::default(),
        })
    }

    /// Returns the schema and name of the signal table.
    pub fn signal_table(&self) -> Option<&(String, String)> {
        self.signal_table.as_ref()
    }

    pub fn excluded_tables(&self) -> &NamePatterns {
        &self.tables.excluded
    }

    pub fn excluded_schemas(&self) -> &NamePatterns {
        &self.schemas.excluded
    }

    /// Returns whether snapshots read this table. The signal table is captured but never snapshotted, because its rows
    /// are old signals.
    pub fn should_snapshot(&self, schema: &str, name: &str) -> bool {
        self.includes(schema, name) && !self.is_signal_table(schema, name)
    }

    /// Returns the index of the `table.include.list` entry that matches the table, or `None` if there is none.
    pub fn include_list_index(&self, schema: &str, name: &str) -> Option<usize> {
        self.tables.included.first_match(&format!("{schema}.{name}"))
    }

    fn is_signal_table(&self, schema: &str, name: &str) -> bool {
        self.signal_table.as_ref().is_some_and(|(table_schema, table)| table_schema == schema && table == name)
    }

    /// Returns whether the settings select this table explicitly, as opposed to not excluding it.
    pub fn selects_explicitly(&self, schema: &str, name: &str) -> bool {
        self.is_signal_table(schema, name) || (self.has_include_list() && self.includes(schema, name))
    }

    /// Returns how the settings treat a table. A table is never [`TableSelection::Listed`] if `table.exclude.list` is
    /// set, because that list may exclude the table's partitions on purpose.
    pub fn selection(&self, schema: &str, name: &str) -> TableSelection {
        if !self.includes(schema, name) {
            TableSelection::Excluded
        } else if self.has_include_list() && self.tables.excluded.is_empty() {
            TableSelection::Listed
        } else {
            TableSelection::Implied
        }
    }

    /// Returns whether a schema or table include list is set.
    pub fn has_include_list(&self) -> bool {
        !self.schemas.included.is_empty() || !self.tables.included.is_empty()
    }

    /// Builds a filter from a table include list.
    #[cfg(test)]
    pub fn from_include_list(list: &str) -> Result<TableFilter, String> {
        Ok(TableFilter {
            tables: NameFilter { included: NamePatterns::new(list)?, ..NameFilter::default() },
            ..TableFilter::default()
        })
    }

    pub fn includes(&self, schema: &str, name: &str) -> bool {
        self.matches(schema, name) && !self.guard.holds(schema, name)
    }

    /// Returns the filter that also includes the tables which are held back.
    pub fn without_guard(&self) -> TableFilter {
        TableFilter { guard: Arc::default(), ..self.clone() }
    }

    /// Returns whether the lists select a table, even if it is held back.
    pub fn matches(&self, schema: &str, name: &str) -> bool {
        let is_system_table = SYSTEM_SCHEMAS.contains(&schema)
            || schema.starts_with(TEMP_SCHEMA_PREFIX)
            || name == POSTGIS_TABLE
            || is_own_table(name);
        let is_included =
            !is_system_table && self.schemas.includes(schema) && self.tables.includes(&format!("{schema}.{name}"));
        is_included || self.is_signal_table(schema, name)
    }
}

/// Parses `signal.data.collection`. Debezium allows quoted names.
fn parse_signal_table(config: &ParsedConfig) -> Result<Option<(String, String)>, String> {
    let table = config.opt_string(SIGNAL_DATA_COLLECTION).unwrap_or_default().trim().replace('"', "");
    if table.is_empty() {
        return Ok(None);
    }
    let is_single_table =
        |(schema, name): &(&str, &str)| !schema.is_empty() && !name.is_empty() && !name.contains(['.', ',']);
    match table.split_once('.').filter(is_single_table) {
        Some((schema, name)) => Ok(Some((schema.to_owned(), name.to_owned()))),
        None => Err(format!("{SIGNAL_DATA_COLLECTION}: {table:?} must have the form SCHEMA.TABLE")),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::super::definition::definition;
    use super::*;

    fn tables(setting: &str, list: &str) -> Result<TableFilter, String> {
        let mut all = props([("database.hostname", "db1"), ("database.user", "me"), ("database.dbname", "shop")]);
        all.extend(props([("topic.prefix", "shop"), (setting, list)]));
        TableFilter::new(&definition().parse(&all).unwrap())
    }

    #[test]
    fn include_and_exclude_lists_select_tables() {
        for (setting, list, expected) in [
            (TABLE_INCLUDE_LIST, r"public\.orders,sales\..*", "public.orders sales.orders"),
            (TABLE_EXCLUDE_LIST, ".*orders", "public.users"),
            (SCHEMA_INCLUDE_LIST, "sales", "sales.orders"),
            (SCHEMA_EXCLUDE_LIST, "sales", "public.orders public.users"),
        ] {
            let tables = tables(setting, list).unwrap();
            let all = ["public.orders", "public.users", "sales.orders", "pg_catalog.pg_class", "pg_temp_3.a"];
            let includes =
                |name: &&str| name.split_once('.').is_some_and(|(schema, name)| tables.includes(schema, name));
            let found: Vec<&str> = all.into_iter().filter(includes).collect();
            assert_eq!(found.join(" "), expected, "{setting}");
            assert_eq!(tables.has_include_list(), setting.ends_with("include.list"));
        }
    }

    #[test]
    fn tables_of_a_sink_are_never_captured() {
        let tables = tables(TABLE_INCLUDE_LIST, ".*").unwrap();

        assert!(!tables.includes("__connect", "__connect_positions"));
        assert!(!tables.includes("public", "__connect_copy_1f_rows"));
        assert!(tables.includes("public", "__connect_positions_of_staff"));
    }

    #[test]
    fn signal_table_bypasses_filters() {
        let tables = tables(SIGNAL_DATA_COLLECTION, "own.\"signals\"").unwrap();
        assert!(
            tables.selects_explicitly("own", "signals") && !tables.selects_explicitly("public", "orders"),
            "only the signal table is selected explicitly"
        );
        assert!(tables.includes("public", "orders"), "other tables are still captured");
        let named = TableFilter {
            signal_table: tables.signal_table,
            ..TableFilter::from_include_list("public.orders").unwrap()
        };
        assert!(named.includes("own", "signals") && !named.includes("own", "other"));
    }

    #[test]
    fn invalid_filter_error_names_setting() {
        for table in ["signals", "a.b.c", ".b", "a.b,a.c"] {
            let error = tables(SIGNAL_DATA_COLLECTION, table).unwrap_err();
            assert!(error.starts_with(SIGNAL_DATA_COLLECTION), "{error}");
        }
        let error = tables(TABLE_INCLUDE_LIST, "a(").unwrap_err();
        assert!(error.starts_with(TABLE_INCLUDE_LIST), "{error}");
    }
}
