//! Creates, alters, renames and drops the tables of a PostgreSQL target.

pub(in crate::sink) mod catalog;
pub(in crate::sink) mod collations;
mod partitions;
mod table;
pub(in crate::sink) mod types;

use std::collections::HashSet;
use std::fmt::Display;

use connect_change_events::shape::{Generation, QualifiedName};
use connect_sql::dialect::Origin;
use connect_sql::hash::stable_hash;
use connect_sql::table::TableDetails;
use connect_sql::{Dialect, Product, Result, Table};

use self::catalog::{Catalog, Dependent, ExistingTable};
use super::columns::PlannedColumn;
use super::{Conversion, Script, ShapeChange, fragments};

const SQL: Dialect = Dialect { product: Product::Postgres, quote_identifiers: true };

/// Starts the name of a partition or a type that has given way to another.
const ASIDE_PREFIX: &str = "__connect_copy_aside_";

pub(in crate::sink) struct Planner<'a> {
    pub change: &'a ShapeChange<'a>,
    pub catalog: &'a Catalog,
    pub name: &'a QualifiedName,
    /// The target's name for each partition of the shape.
    pub partition_names: &'a [QualifiedName],
    /// The existing table as the writer sees it, if the source is another product.
    pub described: Option<&'a (Table, TableDetails)>,
    /// The expressions and partition keys whose [probes](Self::probes) have failed.
    pub unusable: HashSet<&'a str>,
    /// The stated collations that the target lacks.
    pub missing_collations: Vec<&'a QualifiedName>,
    /// Whether an existing column is altered only because it has another collation.
    pub changes_collations: bool,
    /// Whether a new table may be created without its key.
    pub defers_key: bool,
}

impl<'a> Planner<'a> {
    /// Returns each new expression and partition key, with statements that fail if the target cannot use it.
    pub fn probes(&self, id: &str) -> Vec<(&'a str, String)> {
        let name = quote(&sibling(self.name, format!("__connect_copy_probe_{id}")));
        let columns = self.change.columns();
        let existing = self.catalog.table.as_ref();
        let key = self.change.key();

        let probe = |generated: Option<&str>, partition_key: Option<&str>| {
            let included = columns.iter().filter(|it| it.generation().is_none() || generated == Some(it.name));
            format!("{}; DROP TABLE {name}", self.create_table(&name, included, &key, partition_key))
        };

        let mut probes = Vec::new();
        for column in &columns {
            probes.extend(self.generation(column).map(|it| (&*it.expression, probe(Some(column.name), None))));
        }

        let is_used = |key: &str| existing.is_some_and(|table| table.partition_key.as_deref() == Some(key));
        let keys: HashSet<&str> = self.partition_keys().filter(|key| !is_used(key)).collect();

        probes.extend(keys.into_iter().map(|key| (key, probe(None, Some(key)))));
        probes
    }

    pub fn plan(&self, conversion: Conversion) -> Result<Script> {
        let mut script = Script::default();

        let columns = self.change.columns();
        let uncomputed = columns.iter().filter(|it| it.generation().is_some() && self.definition(it).is_none());
        script.uncomputed = uncomputed.map(|column| column.name.to_owned()).collect();

        if let Some(table) = &self.catalog.table {
            let names: Vec<&str> = table.columns.iter().map(|column| &*column.name).collect();
            let matched = self.change.match_columns(&names, &mut script);

            if self.keeps_partitioning(table, &matched.renames()) {
                self.alter_table(table, matched, conversion, &mut script)?;
                return Ok(script);
            }

            script.mark_for_backfill("it is partitioned differently in the source");
            drop_table(self.catalog, self.name, &mut script);
        }

        make_way(self.catalog, self.name, &mut script);
        let (name, key) = (quote(self.name), self.change.key());

        // A deferred key is built with the source's names for its columns.
        if self.defers_key && key == self.change.shape.key {
            script.push(self.create_table(&name, columns.iter(), &[], self.partition_key()));

            // Building the key would otherwise read the table once more, to check for nulls.
            for column in &key {
                script.push(format!("ALTER TABLE {name} ALTER {} SET NOT NULL", SQL.quote(column)));
            }
        } else {
            script.push(self.create_table(&name, columns.iter(), &key, self.partition_key()));
        }

        if self.partition_key().is_some() {
            self.add_partitions(&partitions::Kept::new(), conversion, &mut script);
        }
        Ok(script)
    }

    fn create_table<'c>(
        &self,
        name: &str,
        columns: impl Iterator<Item = &'c PlannedColumn<'c>>,
        key: &[String],
        partition_key: Option<&str>,
    ) -> String {
        let mut parts: Vec<String> = columns.filter_map(|column| self.definition(column)).collect();
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", SQL.quote_all(key))));

        format!("CREATE TABLE {name} ({}){}", parts.join(", "), partition_clause(partition_key))
    }

    /// Returns `None` if nothing supplies the column's values.
    fn definition(&self, column: &PlannedColumn<'_>) -> Option<String> {
        let plain = format!("{} {}{}", SQL.quote(column.name), self.type_name(column)?, self.collate_clause(column));
        let Some(generation) = self.generation(column) else { return column.field.map(|_| plain) };

        let storage = if generation.is_stored || self.catalog.version < 18 { "STORED" } else { "VIRTUAL" };
        Some(format!("{plain} GENERATED ALWAYS AS ({}) {storage}", generation.expression))
    }

    fn type_name(&self, column: &PlannedColumn<'_>) -> Option<String> {
        if let Some(stated) = column.stated.and_then(|it| it.sql_type.as_deref()).filter(|_| self.shares_dialect()) {
            return Some(types::localize(self.catalog, stated));
        }

        let derived = self.change.evolution.types().for_schema(&column.field?.schema, column.is_key());
        Some(types::catalog_spelling(&derived))
    }

    /// Returns how the target computes a column. A masked column has no type, and computing it would undo the mask.
    fn generation<'c>(&self, column: &PlannedColumn<'c>) -> Option<&'c Generation> {
        column.stated?.sql_type.as_ref()?;

        column.generation().filter(|it| self.shares_dialect() && !self.unusable.contains(&*it.expression))
    }

    fn partition_keys(&self) -> impl Iterator<Item = &'a str> {
        let shape = self.change.shape;
        let nested = shape.partitions.iter().flat_map(|partition| &partition.partition_key);

        shape.partition_key.iter().chain(nested).map(String::as_str).filter(|_| self.shares_dialect())
    }

    /// Version 10 has neither default partitions nor upserts into a partitioned table.
    fn partition_key(&self) -> Option<&'a str> {
        let is_usable = self.catalog.version > 10 && self.partition_keys().all(|key| !self.unusable.contains(key));

        self.change.shape.partition_key.as_deref().filter(|_| is_usable && self.shares_dialect())
    }

    /// A table that only one side has partitioned stays as it is.
    fn keeps_partitioning(&self, table: &ExistingTable, renames: &[(&str, &str)]) -> bool {
        let ShapeChange { shape, previous, .. } = self.change;
        let replaced = previous.filter(|previous| previous.id != shape.id);

        let is_hidden = |name: &String| {
            let is_stated = shape.columns.iter().any(|column| column.name == *name && column.sql_type.is_some());
            !is_stated && table.columns.iter().any(|column| column.name == *name)
        };

        match (&table.partition_key, self.partition_key()) {
            (None, stated) => stated.is_none() || replaced.is_none(),
            (Some(actual), Some(stated)) => fragments::is_same(actual, stated, renames),
            (Some(actual), None) => {
                let had_partitions = previous.is_some_and(|previous| !previous.partitions.is_empty());
                let has_lost_key = replaced.is_some() || fragments::words(actual).iter().any(is_hidden);

                shape.partitions.is_empty() && !(had_partitions && has_lost_key)
            }
        }
    }

    fn shares_dialect(&self) -> bool {
        self.change.evolution.target.change.origin == Some(Origin::Postgres)
    }
}

pub(in crate::sink) fn provide_schema(catalog: &Catalog, table: &QualifiedName) -> Script {
    let mut script = Script::default();

    create_schema(catalog, &table.schema, &mut script);
    script
}

pub(in crate::sink) fn drop_table(catalog: &Catalog, name: &QualifiedName, script: &mut Script) {
    let Some(table) = &catalog.table else { return };

    for dependent in table.dependents.iter().filter(|dependent| !dependent.is_own) {
        remove_dependent(catalog, dependent, script);
    }
    script.push(format!("DROP TABLE {}", quote(name)));
}

pub(in crate::sink) fn rename_table(catalog: &Catalog, from: &QualifiedName, to: &QualifiedName, script: &mut Script) {
    let Some(table) = &catalog.table else { return };

    make_way(catalog, to, script);
    if from.schema == to.schema {
        return script.push(rename(from, &to.name));
    }

    for (oid, name) in &table.name_conflicts {
        script.push(rename(&sibling(from, name.clone()), &alias(name, *oid)));
    }

    let temporary = sibling(from, aside(table.oid));
    script.push(rename(from, &temporary.name));
    script.push(relocate(&temporary, to));
}

/// Gives the name of a removed table to the partition that has been waiting for it.
pub(in crate::sink) fn pass_on_name(catalog: &Catalog, name: &QualifiedName, script: &mut Script) {
    if catalog.is_copied_partition(&stand_in(name)) {
        script.push(rename(&stand_in(name), &name.name));
    }
}

/// Returns what a partition is called while a table has its name.
pub(in crate::sink) fn stand_in(name: &QualifiedName) -> QualifiedName {
    sibling(name, alias(&name.name, stable_hash(&name.name)))
}

/// Drops a foreign key between two tables of the copy and returns true. Anything else becomes an obstacle.
fn remove_dependent(catalog: &Catalog, dependent: &Dependent, script: &mut Script) -> bool {
    let is_in_copy = dependent.other_table.as_ref().is_some_and(|table| catalog.copied.contains(table));

    match is_in_copy {
        true => script.push(dependent.drop.clone()),
        false => script.obstacles.push((dependent.description.clone(), dependent.drop.clone())),
    }
    is_in_copy
}

/// Creates the schema for a table, and renames what the source can no longer have under that name.
fn make_way(catalog: &Catalog, name: &QualifiedName, script: &mut Script) {
    create_schema(catalog, &name.schema, script);

    match catalog.occupant(name) {
        Some(occupant) if catalog.is_copied_partition(name) => {
            let aside = sibling(name, aside(occupant.oid));

            script.push(rename(name, &aside.name));
            script.push(ignoring("duplicate_table", &rename(&aside, &stand_in(name).name)));
        }
        Some(occupant) if occupant.is_type => script.push(types::set_aside(name, occupant.oid)),
        _ => {}
    }
}

/// `IF NOT EXISTS` needs the privilege even if the schema exists.
fn create_schema(catalog: &Catalog, schema: &String, script: &mut Script) {
    if !catalog.schemas.contains(schema) {
        script.push(format!("CREATE SCHEMA IF NOT EXISTS {}", SQL.quote(schema)));
    }
}

fn rename(table: &QualifiedName, name: &str) -> String {
    format!("ALTER TABLE {} RENAME TO {}", quote(table), SQL.quote(name))
}

/// Moves a table whose name is unique in all schemas.
fn relocate(from: &QualifiedName, to: &QualifiedName) -> String {
    let moved = sibling(to, from.name.clone());

    format!("ALTER TABLE {} SET SCHEMA {}; {}", quote(from), SQL.quote(&to.schema), rename(&moved, &to.name))
}

/// Returns a statement that has no effect if `sql` fails with one of these conditions.
fn ignoring(conditions: &str, sql: &str) -> String {
    format!("DO {}", SQL.text_literal(&format!("BEGIN {sql}; EXCEPTION WHEN {conditions} THEN NULL; END")))
}

fn partition_clause(key: Option<&str>) -> String {
    key.map(|key| format!(" PARTITION BY {key}")).unwrap_or_default()
}

/// Returns the name to use while `name` is taken. It fits in 63 bytes.
fn alias(name: &str, id: impl Display) -> String {
    format!("{}_{id}", &name[..name.floor_char_boundary(42)])
}

fn aside(oid: u64) -> String {
    format!("{ASIDE_PREFIX}{oid}")
}

fn sibling(other: &QualifiedName, name: String) -> QualifiedName {
    QualifiedName { schema: other.schema.clone(), name }
}

fn quote(name: &QualifiedName) -> String {
    format!("{}.{}", SQL.quote(&name.schema), SQL.quote(&name.name))
}
