//! Reads tables from the server's catalog. A table that cannot be read gets a problem, and does not fail the others.

mod cascades;
mod columns;
mod computed;
mod description;
mod partitions;
mod queries;

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use connect_sql::{ErrorReason, Result, SqlError};

use self::cascades::ForeignKeys;
use self::queries::{Catalog, Detail};
use crate::session::{Flavor, Session};
use crate::settings::TableFilter;
use crate::table::{TableDefinition, TableName};

pub(crate) use cascades::{Ancestor, CascadingKey};
pub(crate) use columns::parse_type;
pub(crate) use computed::{ComputedColumns, GeneratedInputs};
pub(crate) use description::Description;
pub(crate) use partitions::RangePartitions;
pub(crate) use queries::{account, limits_connections, logs_cascades};

/// The number of tables that one query describes.
const TABLES_PER_QUERY: usize = 500;

#[derive(Debug, Clone)]
pub(crate) struct CatalogTable {
    /// The error says why the table cannot be captured, and has a remedy.
    pub definition: std::result::Result<TableDefinition, String>,
    /// Whether the definition is missing only because of a concurrent statement.
    pub is_transient: bool,
    pub estimated_rows: u64,
    pub generated_inputs: GeneratedInputs,
    pub computed: ComputedColumns,
    pub foreign_keys: Vec<CascadingKey>,
    pub partitions: Option<RangePartitions>,
    pub ancestors: Vec<Ancestor>,
    /// Why `ancestors` may be incomplete.
    pub warning: Option<String>,
}

impl CatalogTable {
    fn new(name: &TableName, description: &Result<Description>) -> CatalogTable {
        let definition = description.as_ref().map_err(SqlError::clone).and_then(|it| it.definition(name));

        CatalogTable {
            is_transient: definition.as_ref().is_err_and(SqlError::is_retriable),
            definition: definition.map_err(|error| error.to_string()),
            estimated_rows: description.as_ref().map_or(0, |it| it.estimated_rows),
            generated_inputs: description.as_ref().map(Description::generated_inputs).unwrap_or_default(),
            computed: description.as_ref().map(|it| ComputedColumns::of(&it.columns)).unwrap_or_default(),
            foreign_keys: description.as_ref().map(cascades::cascading_keys).unwrap_or_default(),
            partitions: description.as_ref().ok().and_then(RangePartitions::of),
            ancestors: Vec::new(),
            warning: None,
        }
    }

    fn find_ancestors(&mut self, name: &TableName, foreign_keys: &ForeignKeys) {
        self.ancestors = cascades::ancestors(name, foreign_keys);

        for Ancestor { table, .. } in &self.ancestors {
            let Some(Err(error)) = foreign_keys.get(table) else { continue };
            let problem = format!("changes may cascade through {table}, whose foreign keys are unknown: {error}");

            if error.is_retriable() {
                self.is_transient = true;
                self.definition = Err(problem);
            } else {
                self.warning = Some(problem);
            }
        }
    }
}

/// Returns the base tables that the filter includes. That covers the `known` ones which the user can no longer see,
/// unless the server confirms that they are gone.
pub(crate) async fn catalog_check(
    session: &mut Session,
    filter: &TableFilter,
    known: &[TableName],
) -> Result<BTreeMap<TableName, CatalogTable>> {
    let mut catalog = Catalog::open(session).await?;

    let mut selected = catalog.list(filter).await?;
    selected.extend(known.iter().filter(|name| filter.includes(name)).cloned());

    describe_with_ancestors(&mut catalog, &selected).await
}

/// Returns the part of a [`catalog_check`] that has these names. It describes no other tables, except for their
/// ancestors.
pub(crate) async fn catalog_check_named(
    session: &mut Session,
    filter: &TableFilter,
    names: &BTreeSet<TableName>,
    known: &[TableName],
) -> Result<BTreeMap<TableName, CatalogTable>> {
    let mut catalog = Catalog::open(session).await?;

    let is_wanted = |name: &&TableName| names.contains(*name) && filter.includes(name);
    let mut selected: BTreeSet<TableName> = known.iter().filter(is_wanted).cloned().collect();

    let unknown: Vec<&TableName> = names.iter().filter(is_wanted).filter(|name| !selected.contains(*name)).collect();
    for chunk in unknown.chunks(TABLES_PER_QUERY) {
        selected.extend(catalog.list_among(chunk).await?);
    }

    describe_with_ancestors(&mut catalog, &selected).await
}

async fn describe_with_ancestors(
    catalog: &mut Catalog<'_>,
    selected: &BTreeSet<TableName>,
) -> Result<BTreeMap<TableName, CatalogTable>> {
    let mut seen = selected.clone();
    let mut pending: Vec<TableName> = seen.iter().cloned().collect();
    let mut tables = BTreeMap::new();
    let mut foreign_keys = ForeignKeys::new();

    while !pending.is_empty() {
        let names = pending.split_off(pending.len().saturating_sub(TABLES_PER_QUERY));

        for (name, description) in catalog.describe(&names, Detail::Full).await? {
            if selected.contains(&name) {
                tables.insert(name.clone(), CatalogTable::new(&name, &description));
            }

            let keys = description.map(|it| it.foreign_keys);
            let parents = keys.iter().flatten().map(|key| key.parent.clone());
            pending.extend(parents.filter(|parent| seen.insert(parent.clone())));
            foreign_keys.insert(name, keys);
        }
    }

    for (name, table) in tables.iter_mut().filter(|(_, table)| table.definition.is_ok()) {
        table.find_ancestors(name, &foreign_keys);
    }
    Ok(tables)
}

/// Returns the names that the filter includes, also of views.
pub(crate) async fn names(session: &mut Session, filter: &TableFilter) -> Result<BTreeSet<TableName>> {
    Catalog::open(session).await?.list(filter).await
}

/// Returns how a table is stored, for planning a read.
pub(crate) async fn describe(session: &mut Session, name: &TableName) -> Result<Description> {
    let description = describe_one(session, name).await?;

    description.ok_or_else(|| SqlError::new(ErrorReason::Missing, "the table no longer exists"))?
}

pub(crate) async fn describe_one(session: &mut Session, name: &TableName) -> Result<Option<Result<Description>>> {
    let mut catalog = Catalog::open(session).await?;
    let name = catalog.fold(name.clone());

    Ok(catalog.describe(slice::from_ref(&name), Detail::Definition).await?.remove(&name))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refined {
    Table,
    /// A sequence.
    Ignored,
    Unsupported(String),
}

/// Adds what MariaDB's table maps lack. `previous` is the table's last definition, which replaces the catalog if
/// a column or the table has since been renamed or dropped.
pub(crate) async fn refine(
    session: &mut Session,
    definition: &mut TableDefinition,
    previous: Option<&TableDefinition>,
) -> Result<Refined> {
    if session.server().flavor == Flavor::MySql {
        return Ok(Refined::Table);
    }

    let description = describe_one(session, &definition.name).await?.and_then(Result::ok);
    if description.is_none() && has_columns_of_sequence(definition) {
        return Ok(Refined::Ignored);
    }
    if let Some(problem) = description.as_ref().and_then(Description::storage_problem) {
        return Ok(Refined::Unsupported(problem));
    }

    for column in &mut definition.columns {
        let current = description.as_ref().and_then(|it| it.column(&column.name));
        let previous = previous.and_then(|it| it.columns.iter().find(|it| it.name == column.name));

        columns::refine(&mut column.column_type, current, previous);
    }
    Ok(Refined::Table)
}

fn has_columns_of_sequence(definition: &TableDefinition) -> bool {
    let [first, .., last] = &definition.columns[..] else { return false };

    first.name == "next_not_cached_value" && last.name == "cycle_count"
}
