//! Alters a table of MySQL or SQLite, whose types are derived from the fields of the events unless MySQL states them.

use connect_change_events::FieldType;
use connect_sql::dialect::Alteration;
use connect_sql::table::TableDetails;
use connect_sql::{Column, ErrorReason, Product, Result, SqlError, Table};

use super::adoption::{self, Fit};
use super::columns::{ColumnMatch, KeyPlan, default_clause, rename_clauses};
use super::{Conversion, Script, ShapeChange};
use crate::sink::cells::Binding;
use crate::sink::positions::INDEX_PREFIX;

struct Diff<'a> {
    change: &'a ShapeChange<'a>,
    table: &'a Table,
    details: &'a TableDetails,
    matched: ColumnMatch<'a>,
    key: KeyPlan,
    /// Existing columns with their new types.
    retyped: Vec<(&'a Column, String)>,
    added: Vec<Column>,
}

pub(in crate::sink) fn plan(
    change: &ShapeChange<'_>,
    existing: Option<&(Table, TableDetails)>,
    conversion: Conversion,
) -> Result<Script> {
    let evolution = &change.evolution;
    let mut script = Script::default();

    let names: Vec<&str> = existing.iter().flat_map(|(table, _)| &table.columns).map(|it| &*it.name).collect();
    let matched = change.match_columns(&names, &mut script);

    for column in matched.columns.iter().filter(|column| column.field.is_none() && column.generation().is_some()) {
        let actual = existing.and_then(|(table, _)| table.column(column.existing?));
        script.uncomputed.extend(actual.is_none_or(|it| !it.is_generated).then(|| column.name.to_owned()));
    }

    let Some((table, details)) = existing else {
        let types = change.field_types();

        script.push(evolution.create_table_with(&evolution.target.layout.new_columns(), |it| types[&*it.name].clone()));
        return Ok(script);
    };

    let key = change.plan_key(&matched, &table.primary_key, &details.unique_keys);
    let mut diff = Diff { change, table, details, matched, key, retyped: Vec::new(), added: Vec::new() };

    change.check_unpartitioned(&mut script);
    diff.compare_columns(conversion, &mut script)?;
    diff.clear_values(conversion, &mut script);

    match evolution.dialect.product {
        Product::Sqlite => diff.alter_sqlite(details, &mut script)?,
        _ => diff.alter_mysql(&mut script),
    }
    Ok(script)
}

impl Diff<'_> {
    fn compare_columns(&mut self, conversion: Conversion, script: &mut Script) -> Result<()> {
        let types = self.change.field_types();
        let product = self.change.evolution.dialect.product;
        let is_mysql = product == Product::MySql;
        let is_other_product = !adoption::is_same_product(product, self.change.evolution.target.change.origin);

        for column in &self.matched.columns {
            let Some(field) = column.field else { continue };
            let type_name = types[&*field.name].clone();

            let Some(actual) = column.existing.and_then(|name| self.table.column(name)) else {
                let default = self.change.initial_value(column, &type_name, conversion, script)?;
                let name = column.name.to_owned();

                self.added.push(Column { name, type_name, default, is_nullable: true, ..Column::default() });
                continue;
            };

            // A table from `mysqldump` also has the stated types that the sink would not declare.
            let is_other = |name: &str| storage(name, is_mysql) != storage(&actual.type_name, is_mysql);
            let differs = is_other(&type_name) && self.change.stated_mysql_type(column.name).is_none_or(is_other);
            let has_new_type = self.change.has_new_type(column);

            let is_adopted = is_other_product && has_new_type.is_none();
            let is_kept = is_adopted && Fit::of(&Binding::new(product, field, actual), self.details) != Fit::Never;
            let has_changed = has_new_type.unwrap_or(differs && !is_kept);

            if is_adopted && has_changed && !actual.is_generated {
                script.retype_adopted(column.name, &actual.type_name, &type_name);
            }

            // Other values may get another form here, although the source has not rewritten them.
            let keeps_form = matches!(field.field_type, FieldType::Text | FieldType::Decimal(_) | FieldType::Int64);
            let is_left_to_source = keeps_form || self.change.evolution.target.is_from_binlog();
            if has_changed && !(is_left_to_source && self.change.previous.is_some()) {
                script.mark_for_backfill(format!("the column {} has another type", column.name));
            }

            let needs_key_type = is_mysql && self.key.adds && field.is_key;
            if !actual.is_generated && (needs_key_type || (has_changed && (differs || is_mysql))) {
                self.retyped.push((actual, type_name));
            }
        }
        Ok(())
    }

    fn clear_values(&self, conversion: Conversion, script: &mut Script) {
        let dialect = self.change.evolution.dialect;
        let table = dialect.quote_table(&self.table.name);

        let nullable = self.retyped.iter().filter(|(column, _)| column.is_nullable);
        let nulls: Vec<String> = nullable.map(|(it, _)| format!("{} = NULL", dialect.quote(&it.name))).collect();

        match conversion {
            Conversion::Nullify if !nulls.is_empty() => script.push(format!("UPDATE {table} SET {}", nulls.join(", "))),
            Conversion::DeleteRows => script.push(format!("DELETE FROM {table}")),
            _ => {}
        }
    }

    /// Uses one statement, so that the table has either the old or the new shape after a crash.
    fn alter_mysql(&self, script: &mut Script) {
        let dialect = self.change.evolution.dialect;
        let mut clauses = Vec::new();

        clauses.extend(self.key.drops.then(|| "DROP PRIMARY KEY".to_owned()));
        clauses.extend(self.matched.dropped.iter().map(|name| format!("DROP COLUMN {}", dialect.quote(name))));

        for (column, type_name) in &self.retyped {
            let new = self.matched.new_name(&column.name).unwrap_or(&column.name);
            clauses.push(format!("CHANGE {} {} {type_name}", dialect.quote(&column.name), dialect.quote(new)));
        }

        for (old, new) in self.matched.renames() {
            if self.retyped.iter().all(|(column, _)| column.name != old) {
                clauses.push(format!("RENAME COLUMN {} TO {}", dialect.quote(old), dialect.quote(new)));
            }

            // If both names exist before and afterwards, a restarted task cannot tell whether the statement has run.
            let is_reused = self.matched.columns.iter().any(|column| column.name.eq_ignore_ascii_case(old));
            if is_reused && self.table.column(new).is_some() {
                script.mark_for_backfill(format!("the column {old} has taken the name of the column {new}"));
            }
        }

        clauses.extend(self.added.iter().map(|column| self.add_clause(column)));
        clauses.extend(self.key.adds.then(|| format!("ADD PRIMARY KEY ({})", dialect.quote_all(&self.change.key()))));

        if !clauses.is_empty() {
            script.push(format!("ALTER TABLE {} {}", dialect.quote_table(&self.table.name), clauses.join(", ")));
        }
    }

    /// Renames come last, because a rebuild repeats the definitions of the table's indexes and triggers.
    fn alter_sqlite(&self, details: &TableDetails, script: &mut Script) -> Result<()> {
        let dialect = self.change.evolution.dialect;
        let alter = |clause: String| format!("ALTER TABLE {} {clause}", dialect.quote_table(&self.table.name));

        let temporary: Vec<String> = (0..self.added.len()).map(|index| format!("__connect_added_{index}")).collect();
        let mut renames = self.matched.renames();
        let mut table = self.table.clone();

        for (column, temporary) in self.added.iter().zip(&temporary) {
            let mut added = column.clone();
            if self.table.columns.iter().any(|other| other.name.eq_ignore_ascii_case(&column.name)) {
                added.name.clone_from(temporary);
                renames.push((temporary, &column.name));
            }

            script.push(alter(self.add_clause(&added)));
            table.columns.push(added);
        }

        let mut is_safe = true;
        if self.key.drops || self.key.adds || !self.retyped.is_empty() {
            let old_name = |new: String| renames.iter().find(|it| it.1 == new).map_or(new, |it| it.0.to_owned());
            let rebuild = Alteration::SetKey(match self.key {
                KeyPlan { adds: true, .. } => self.change.key().into_iter().map(old_name).collect(),
                KeyPlan { drops: true, .. } => Vec::new(),
                _ => table.primary_key.clone(),
            });

            for column in &mut table.columns {
                column.is_nullable |= self.table.primary_key.contains(&column.name);

                if let Some((_, type_name)) = self.retyped.iter().find(|(it, _)| it.name == column.name) {
                    column.type_name.clone_from(type_name);
                }
            }

            is_safe = dialect.alters_safely(details, &rebuild);
            script.push(dialect.alter(&table, details, &rebuild));
        }

        // SQLite drops no column that has an index.
        for statement in &details.dependents {
            let own_name = statement.split('"').nth(1).filter(|name| name.starts_with(INDEX_PREFIX));
            let is_affected = self.matched.dropped.iter().any(|name| statement.contains(&dialect.quote(name)));

            if let Some(name) = own_name.filter(|_| is_affected) {
                script.push(format!("DROP INDEX {}", dialect.quote(name)));
            }
        }

        let drops = self.matched.dropped.iter().map(|name| format!("DROP COLUMN {}", dialect.quote(name)));
        script.statements.extend(drops.chain(rename_clauses(dialect, &renames)).map(alter));

        if !is_safe {
            let message = "its new shape needs a rebuild, which may lose constraints, so add them to the statement";
            return Err(SqlError::new(ErrorReason::Rejected, message).with_statement(script.statements.join("; ")));
        }
        Ok(())
    }

    fn add_clause(&self, column: &Column) -> String {
        let name = self.change.evolution.dialect.quote(&column.name);

        format!("ADD {name} {}{}", column.type_name, default_clause(column.default.as_deref()))
    }
}

/// Returns the same string for a declared type and for its spelling in the catalog.
pub(super) fn storage(type_name: &str, is_mysql: bool) -> String {
    let name = type_name.to_ascii_lowercase();
    let name = name.split(' ').next().unwrap_or_default();

    let storage = match name.split('(').next().unwrap_or_default() {
        "boolean" => "tinyint",
        "json" => "longtext",
        "bigint" if !is_mysql => "integer",
        "point" | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon" if is_mysql => {
            "geometry"
        }
        "geomcollection" | "geometrycollection" => "geometry",
        word @ ("year" | "float" | "double") => word,
        word if word.ends_with("int") => word,
        _ => name,
    };
    storage.to_owned()
}
