//! Selects the tables that a connector reads.

use std::collections::BTreeSet;

use connect_api::ParsedConfig;
use connect_api::java_text::whole_pattern;
use connect_change_events::is_own_table;
use connect_sql::{Dialect, JdbcUrl, Product, Settings, TableFilter, TableKind, TableName};
use fancy_regex::Regex;

use super::definition::{
    CATALOG_PATTERN, SCHEMA_PATTERN, TABLE_BLACKLIST, TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST, TABLE_NAMES_QUALIFY,
    TABLE_TYPES, TABLE_WHITELIST,
};
use super::settings::ConfigErrors;

/// The `LIKE` pattern that matches every MySQL database.
const ALL_DATABASES: &str = "%";

/// The table selection settings.
#[derive(Debug)]
pub(super) struct TableSelection {
    /// The filter for listing tables in the database.
    pub filter: TableFilter,
    names: NameFilter,
    /// Whether statements qualify table names with their schema.
    is_qualified: bool,
}

/// Selects which of the listed tables are read.
#[derive(Debug)]
enum NameFilter {
    /// `table.whitelist`
    Allowlist(Vec<String>),
    /// `table.blacklist`. An empty list selects all tables.
    Denylist(Vec<String>),
    /// `table.include.list`, or all tables if that is empty, minus `table.exclude.list`.
    Patterns { included: Vec<TablePattern>, excluded: Vec<TablePattern> },
}

/// A regular expression that must match a whole schema-qualified name, with or without the database prefix.
#[derive(Debug)]
pub(super) struct TablePattern {
    regex: Regex,
    /// The database name that may precede the schema. See [`Settings::catalog`].
    catalog: Option<String>,
    /// Whether the expression is just a name, although its dots may be unescaped.
    is_name: bool,
}

impl TablePattern {
    pub fn new(text: &str, catalog: Option<&str>) -> Result<TablePattern, String> {
        let anchored = whole_pattern(text, Regex::new);
        let regex = anchored.map_err(|error| format!("{text:?} is not a valid regular expression: {error}"))?;
        let is_name = !text.contains(['*', '+', '?', '|', '[', '{']);
        Ok(TablePattern { regex, catalog: catalog.map(str::to_owned), is_name })
    }

    pub fn is_match(&self, table: &TableName) -> bool {
        // An error means that matching exceeded the backtracking limit.
        let is_match = |name: &str| self.regex.is_match(name).unwrap_or(false);
        let name = table.to_string();
        is_match(&name) || self.catalog.as_ref().is_some_and(|catalog| is_match(&format!("{catalog}.{name}")))
    }
}

impl TableSelection {
    /// Parses the settings. Adds a problem and returns `None` if they conflict.
    pub fn from_config(
        config: &ParsedConfig,
        database: &Settings,
        problems: &mut ConfigErrors,
    ) -> Option<TableSelection> {
        let kinds: Vec<TableKind> =
            config.list(TABLE_TYPES).iter().filter_map(|name| TableKind::from_name(name)).collect();
        if kinds.is_empty() {
            problems.add(TABLE_TYPES, "no supported table type is listed; use TABLE, PARTITIONED TABLE or VIEW");
        }
        let pattern_setting =
            if database.dialect().product == Product::MySql { CATALOG_PATTERN } else { SCHEMA_PATTERN };
        let mut schema = config.opt_string(pattern_setting).filter(|pattern| !pattern.is_empty()).map(str::to_owned);
        let mut names = NameFilter::from_config(config, database.catalog(), problems)?;
        if schema.is_none()
            && let (NameFilter::Allowlist(names), JdbcUrl::MySql(server)) = (&mut names, &database.url)
            && let Some(default_database) = &server.database
            && qualify_if_cross_database(names, default_database, database.dialect())
        {
            schema = Some(ALL_DATABASES.to_owned());
        }
        Some(TableSelection {
            filter: TableFilter { schema, kinds },
            names,
            is_qualified: config.bool(TABLE_NAMES_QUALIFY),
        })
    }

    /// Returns the tables to read, named as they should appear in statements.
    pub fn select_tables(&self, tables: Vec<TableName>, dialect: Dialect) -> Vec<TableName> {
        let is_wanted = |table: &TableName| match &self.names {
            NameFilter::Allowlist(names) => names.iter().any(|name| matches_name(table, name, dialect)),
            NameFilter::Denylist(names) => !names.iter().any(|name| matches_name(table, name, dialect)),
            NameFilter::Patterns { included, excluded } => {
                (included.is_empty() || included.iter().any(|pattern| pattern.is_match(table)))
                    && !excluded.iter().any(|pattern| pattern.is_match(table))
            }
        };
        let wanted = tables.into_iter().filter(|table| !is_own_table(&table.name)).filter(is_wanted);
        if self.is_qualified {
            return wanted.collect();
        }
        // An unqualified name resolves to one table, even if it exists in several schemas.
        let names: BTreeSet<String> = wanted.map(|table| table.name).collect();
        names.into_iter().map(|name| TableName::new(None, name)).collect()
    }

    /// Returns the entries of `table.whitelist` that match none of `tables`.
    pub fn unmatched_allowlist_entries(&self, tables: &[TableName], dialect: Dialect) -> Vec<&str> {
        let NameFilter::Allowlist(names) = &self.names else { return vec![] };
        // If names are unqualified, the schema has already been removed from `table`.
        let has_name = |table: &TableName, name: &str| {
            matches_name(table, name, dialect)
                || (!self.is_qualified && dialect.parse_table_name(name).name == table.name)
        };
        let is_missing = |name: &&String| !tables.iter().any(|table| has_name(table, name));
        names.iter().filter(is_missing).map(String::as_str).collect()
    }

    /// Returns the setting that selects the tables.
    pub fn setting(&self) -> &'static str {
        match &self.names {
            NameFilter::Denylist(names) if !names.is_empty() => TABLE_BLACKLIST,
            NameFilter::Allowlist(_) | NameFilter::Denylist(_) => TABLE_WHITELIST,
            NameFilter::Patterns { included, .. } if included.is_empty() => TABLE_EXCLUDE_LIST,
            NameFilter::Patterns { .. } => TABLE_INCLUDE_LIST,
        }
    }

    /// Returns true if the settings list every table by name.
    pub fn is_explicit(&self) -> bool {
        matches!(self.names, NameFilter::Allowlist(_))
    }

    /// Returns true if the settings list a selected table by its name, which shows that the user wants it.
    pub fn lists_by_name(&self, table: &TableName) -> bool {
        match &self.names {
            NameFilter::Allowlist(_) => true,
            NameFilter::Denylist(_) => false,
            NameFilter::Patterns { included, .. } => {
                included.iter().any(|pattern| pattern.is_name && pattern.is_match(table))
            }
        }
    }

    /// Returns true if the settings list a selected table by its schema and name.
    pub fn lists_with_schema(&self, table: &TableName, dialect: Dialect) -> bool {
        match &self.names {
            NameFilter::Allowlist(names) => names.iter().any(|name| dialect.parse_table_name(name) == *table),
            NameFilter::Denylist(_) | NameFilter::Patterns { .. } => self.lists_by_name(table),
        }
    }
}

impl NameFilter {
    fn from_config(config: &ParsedConfig, catalog: Option<&str>, problems: &mut ConfigErrors) -> Option<NameFilter> {
        let [allowlist, denylist, included, excluded] =
            [TABLE_WHITELIST, TABLE_BLACKLIST, TABLE_INCLUDE_LIST, TABLE_EXCLUDE_LIST].map(|name| config.list(name));
        if !allowlist.is_empty() && !denylist.is_empty() {
            problems
                .add(TABLE_BLACKLIST, format!("cannot be used together with {TABLE_WHITELIST}; remove one of them"));
            return None;
        }
        if included.is_empty() && excluded.is_empty() {
            let names = if allowlist.is_empty() {
                NameFilter::Denylist(denylist.to_vec())
            } else {
                NameFilter::Allowlist(allowlist.to_vec())
            };
            return Some(names);
        }
        let (name_list_setting, pattern_setting) = (
            if allowlist.is_empty() { TABLE_BLACKLIST } else { TABLE_WHITELIST },
            if included.is_empty() { TABLE_EXCLUDE_LIST } else { TABLE_INCLUDE_LIST },
        );
        if !allowlist.is_empty() || !denylist.is_empty() {
            problems
                .add(pattern_setting, format!("cannot be used together with {name_list_setting}; remove one of them"));
            return None;
        }
        let mut patterns = |setting, entries: &[String]| {
            let patterns = entries.iter().map(|text| TablePattern::new(text, catalog)).collect::<Result<Vec<_>, _>>();
            problems.check(setting, patterns)
        };
        let (included, excluded) = (patterns(TABLE_INCLUDE_LIST, included), patterns(TABLE_EXCLUDE_LIST, excluded));
        Some(NameFilter::Patterns { included: included?, excluded: excluded? })
    }
}

/// Returns true if any of these MySQL tables is outside the URL's database. All databases must then be searched, as
/// Java's driver does. In that case, this function also prefixes unqualified names with the URL's database, because
/// other databases may have tables with the same names.
fn qualify_if_cross_database(names: &mut [String], default_database: &str, dialect: Dialect) -> bool {
    let tables: Vec<TableName> = names.iter().map(|name| dialect.parse_table_name(name)).collect();
    if tables.iter().all(|table| table.schema.as_deref().is_none_or(|schema| schema == default_database)) {
        return false;
    }
    for (name, table) in names.iter_mut().zip(tables) {
        if table.schema.is_none() {
            *name = format_task_table(None, &TableName::new(Some(default_database), table.name), dialect);
        }
    }
    true
}

/// Returns true if a configured name refers to `table`. The name may be qualified or quoted.
fn matches_name(table: &TableName, name: &str, dialect: Dialect) -> bool {
    let parsed = dialect.parse_table_name(name);
    let schema_matches = parsed.schema.is_none() || parsed.schema == table.schema;
    name == table.name || (parsed.name == table.name && schema_matches)
}

/// Formats a table for a task's `tables` setting as Java's connector does: `"public"."orders"` or
/// `"shop"."public"."orders"`.
pub(super) fn format_task_table(database: Option<&str>, table: &TableName, dialect: Dialect) -> String {
    let dialect = Dialect { quote_identifiers: true, ..dialect };
    let table = dialect.quote_table(table);
    match database {
        Some(database) => format!("{}.{table}", dialect.quote(database)),
        None => table,
    }
}

/// Parses a task's comma-separated `tables` setting.
pub(super) fn parse_task_tables(text: &str, dialect: Dialect) -> Vec<TableName> {
    let quote = if dialect.product == Product::MySql { '`' } else { '"' };
    let mut is_quoted = false;
    let names = text.split(|c: char| {
        is_quoted ^= c == quote;
        c == ',' && !is_quoted
    });
    names.map(str::trim).filter(|name| !name.is_empty()).map(|name| dialect.parse_table_name(name)).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::super::definition::definition;
    use super::*;

    const POSTGRES: Dialect = Dialect { product: Product::Postgres, quote_identifiers: true };

    fn tables() -> Vec<TableName> {
        let names = [("public", "orders"), ("public", "users"), ("sales", "orders"), ("sales", "a.b")];
        names.map(|(schema, name)| TableName::new(Some(schema), name)).to_vec()
    }

    fn selection(settings: &[(&str, &str)]) -> Result<TableSelection, String> {
        selection_in("jdbc:postgresql://db1/shop", settings)
    }

    fn selection_in(url: &str, settings: &[(&str, &str)]) -> Result<TableSelection, String> {
        let mut all = props([("connection.url", url), ("mode", "bulk"), ("topic.prefix", "")]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let mut problems = ConfigErrors::default();
        let database = Settings::new(JdbcUrl::parse(url, None, None).unwrap());
        let selection = TableSelection::from_config(&definition().parse(&all).unwrap(), &database, &mut problems);
        selection.ok_or_else(|| problems.to_string())
    }

    fn chosen(settings: &[(&str, &str)]) -> Vec<String> {
        let chosen = selection(settings).unwrap().select_tables(tables(), POSTGRES);
        chosen.iter().map(TableName::to_string).collect()
    }

    #[test]
    fn include_and_exclude_lists_select_tables() {
        assert_eq!(chosen(&[]).len(), 4);
        assert_eq!(chosen(&[("table.whitelist", "orders")]), ["public.orders", "sales.orders"]);
        assert_eq!(chosen(&[("table.whitelist", "public.orders,\"sales\".\"a.b\"")]), ["public.orders", "sales.a.b"]);
        assert_eq!(chosen(&[("table.blacklist", "orders, a.b")]), ["public.users"]);
        assert_eq!(chosen(&[("table.include.list", r"public\..*")]), ["public.orders", "public.users"]);
        assert_eq!(chosen(&[("table.include.list", r"shop\.sales\..*")]), ["sales.orders", "sales.a.b"]);
        assert_eq!(chosen(&[("table.include.list", r"[\w-.]+\.users")]), ["public.users"]);
        assert_eq!(
            chosen(&[("table.include.list", "orders")]),
            Vec::<String>::new(),
            "the pattern must match the whole name"
        );
        assert_eq!(chosen(&[("table.exclude.list", r".*\.orders,sales.*")]), ["public.users"]);
        let unqualified = [("table.whitelist", "users,orders"), ("table.names.qualify", "false")];
        assert_eq!(chosen(&unqualified), ["orders", "users"], "each table must be selected once");
    }

    #[test]
    fn qualified_names_select_tables_in_other_databases() {
        let mysql = |names: &str| selection_in("jdbc:mysql://db1/shop", &[("table.whitelist", names)]).unwrap();
        for names in ["orders", "shop.orders", "`orders`"] {
            assert_eq!(mysql(names).filter.schema, None, "{names}");
        }
        let selection = mysql("orders,sales.users");
        assert_eq!(selection.filter.schema.as_deref(), Some("%"));
        let tables = [("sales", "orders"), ("sales", "users"), ("shop", "orders"), ("shop", "users")];
        let tables = tables.map(|(schema, name)| TableName::new(Some(schema), name)).to_vec();
        let chosen = selection.select_tables(tables, Dialect::new(Product::MySql));
        assert_eq!(chosen.iter().map(TableName::to_string).collect::<Vec<_>>(), ["sales.users", "shop.orders"]);
    }

    #[test]
    fn missing_whitelisted_tables_are_reported() {
        let users = selection(&[("table.whitelist", "users,user")]).unwrap();
        assert_eq!(users.unmatched_allowlist_entries(&tables(), POSTGRES), ["user"]);
        assert!(users.is_explicit());
        let orders = selection(&[("table.whitelist", "sales.orders"), ("table.names.qualify", "false")]).unwrap();
        assert!(orders.unmatched_allowlist_entries(&orders.select_tables(tables(), POSTGRES), POSTGRES).is_empty());
    }

    #[test]
    fn conflicting_table_lists_are_rejected() {
        for (one, other) in [
            ("table.whitelist", "table.blacklist"),
            ("table.whitelist", "table.include.list"),
            ("table.blacklist", "table.exclude.list"),
        ] {
            let error = selection(&[(one, "a"), (other, "b")]).unwrap_err();
            assert!(error.starts_with(&format!("{other}: cannot be used together with {one}")), "{error}");
        }
        let error = selection(&[("table.include.list", "a(")]).unwrap_err();
        assert!(error.starts_with("table.include.list: \"a(\" is not a valid regular expression"), "{error}");
    }

    #[test]
    fn task_table_list_format_matches_java() {
        let tables = [TableName::new(Some("public"), "orders"), TableName::new(Some("public"), "a,\"b")];
        let joined =
            [format_task_table(None, &tables[0], POSTGRES), format_task_table(Some("shop"), &tables[1], POSTGRES)]
                .join(",");
        assert_eq!(joined, "\"public\".\"orders\",\"shop\".\"public\".\"a,\"\"b\"");
        assert_eq!(parse_task_tables(&joined, POSTGRES), tables);
        assert!(parse_task_tables("", POSTGRES).is_empty());
        let mysql = Dialect::new(Product::MySql);
        assert_eq!(parse_task_tables("`ty`.`a\"b`,`ty`.`c`", mysql).len(), 2);
    }
}
