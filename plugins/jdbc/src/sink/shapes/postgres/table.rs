//! Alters the columns, the key and the constraints of an existing table.

use connect_sql::{Product, Result, ZERO_DATE_PARAMETER};

use super::catalog::{Dependent, ExistingColumn, ExistingConstraint, ExistingTable};
use super::{ASIDE_PREFIX, Planner, SQL, alias, ignoring, quote, remove_dependent, sibling, types};
use crate::sink::cells::Binding;
use crate::sink::shapes::adoption::{self, Fit};
use crate::sink::shapes::columns::{ColumnMatch, PlannedColumn, default_clause, rename_clauses};
use crate::sink::shapes::{Conversion, Script, fragments};

/// The errors of a default, an index or a foreign key that does not suit the new columns. The source cannot have kept
/// such an object either.
const UNSUITABLE: &str = "syntax_error_or_access_rule_violation OR data_exception";

const IDENTITY_TYPES: [&str; 3] = ["smallint", "integer", "bigint"];

struct Diff<'a> {
    planner: &'a Planner<'a>,
    table: &'a ExistingTable,
    matched: ColumnMatch<'a>,
    conversion: Conversion,
    /// Existing columns with their new types.
    retyped: Vec<(&'a ExistingColumn, String)>,
    /// The columns that are dropped only to be added again.
    replaced: Vec<&'a str>,
    script: &'a mut Script,
}

impl Planner<'_> {
    pub(super) fn alter_table(
        &self,
        table: &ExistingTable,
        matched: ColumnMatch<'_>,
        conversion: Conversion,
        script: &mut Script,
    ) -> Result<()> {
        if conversion == Conversion::DeleteRows {
            let only = if table.partition_key.is_some() { "" } else { "ONLY " };
            script.push(format!("DELETE FROM {only}{}", quote(self.name)));
        }

        let has_partitions = table.partition_key.is_some() && self.partition_key().is_some();
        let kept = has_partitions.then(|| self.drop_partitions(table, script));

        Diff { planner: self, table, matched, conversion, retyped: Vec::new(), replaced: Vec::new(), script }.plan()?;

        match kept {
            Some(kept) => self.add_partitions(&kept, conversion, script),
            None => self.change.check_unpartitioned(script),
        }
        Ok(())
    }
}

impl<'a> Diff<'a> {
    fn plan(mut self) -> Result<()> {
        self.compare_types();
        let new_expressions = self.compare_expressions();
        let (mut obsolete, constraint_renames) = self.compare_constraints();

        let primary = self.table.constraints.iter().find(|constraint| constraint.is_primary);
        let remaining = self.table.constraints.iter().filter(|it| obsolete.iter().all(|gone| gone.name != it.name));
        let unique: Vec<Vec<String>> = remaining.map(|constraint| constraint.key.clone()).collect();

        let primary_columns = primary.map_or(&[][..], |primary| &primary.key);
        let key = self.planner.change.plan_key(&self.matched, primary_columns, &unique);
        obsolete.extend(primary.filter(|_| key.drops));

        // The definitions of dependents have the old names of the columns, so these are renamed afterwards.
        let lifted = self.lift_dependents(&obsolete);
        let (late, early): (Vec<_>, Vec<_>) = lifted.into_iter().partition(|it| uses(it, &self.replaced));

        self.drop_constraints(obsolete);
        self.drop_columns();
        self.relax_columns(if key.drops { &[] } else { primary_columns });
        self.retype_columns();
        self.restore(early);

        self.alter(rename_clauses(SQL, &self.matched.renames()));
        self.add_columns()?;
        self.alter(new_expressions);
        self.alter(key.adds.then(|| format!("ADD PRIMARY KEY ({})", SQL.quote_all(&self.planner.change.key()))));

        self.restore(late);
        self.script.statements.extend(constraint_renames);
        Ok(())
    }

    fn existing(&self, column: &PlannedColumn<'_>) -> Option<&'a ExistingColumn> {
        self.table.columns.iter().find(|existing| column.existing == Some(&existing.name))
    }

    fn statement(&self, clause: &str) -> String {
        format!("ALTER TABLE {} {clause}", quote(self.planner.name))
    }

    fn alter(&mut self, clauses: impl IntoIterator<Item = String>) {
        for clause in clauses {
            self.script.push(self.statement(&clause));
        }
    }

    fn compare_types(&mut self) {
        for column in &self.matched.columns {
            let Some((existing, type_name)) = self.existing(column).zip(self.planner.type_name(column)) else {
                continue;
            };

            if fragments::is_same(&existing.type_name, &type_name, &[]) {
                if self.planner.changes_collations && self.planner.lacks_collation(column, existing) {
                    self.retyped.push((existing, type_name));
                }
                continue;
            }
            if self.keeps_other_type(column, existing) {
                continue;
            }

            // The source only knows whether its own changes of a type have kept the values.
            if column.previous.is_none() {
                self.script
                    .mark_for_backfill(format!("the column {} had the type {}", column.name, existing.type_name));
            }
            if column.previous.is_none() && !self.planner.shares_dialect() {
                self.script.retype_adopted(column.name, &existing.type_name, &type_name);
            }
            self.retyped.push((existing, type_name));
        }
    }

    /// Returns whether a column keeps a type that the sink would not derive from the field of another product.
    fn keeps_other_type(&self, column: &PlannedColumn<'_>, existing: &ExistingColumn) -> bool {
        let change = self.planner.change;
        let Some((table, details)) = self.planner.described else { return false };
        let Some((field, described)) = column.field.zip(table.column(&existing.name)) else { return false };

        let binding = Binding::new(Product::Postgres, field, described);
        let may_hold_values = Fit::of(&binding, details) != Fit::Never;

        match change.has_new_type(column) {
            // The sink may have widened it.
            Some(false) => true,
            None => may_hold_values,
            Some(true) => {
                may_hold_values
                    && adoption::outlasts_change(&binding)
                    && !change.was_derived(column, &existing.type_name)
            }
        }
    }

    /// Finds the columns that are computed differently. Returns the clauses that set new expressions.
    fn compare_expressions(&mut self) -> Vec<String> {
        let version = self.planner.catalog.version;
        let renames = self.matched.renames();
        let changed = [self.matched.dropped.clone(), self.retyped_names()].concat();
        let mut clauses = Vec::new();

        for index in 0..self.matched.columns.len() {
            let column = &self.matched.columns[index];
            let Some(existing) = self.existing(column) else { continue };

            let actual = existing.expression.as_deref().filter(|_| existing.is_generated);
            let keeps_inputs = |sql: &str| {
                !changed.contains(&&*existing.name) && fragments::words(sql).iter().all(|it| !changed.contains(&&**it))
            };

            match (actual, self.planner.generation(column).map(|it| &it.expression)) {
                (None, None) => {}
                // Another product states no expressions, so this one is the target's own.
                (Some(old), None) if !self.planner.shares_dialect() && !column.is_key() && keeps_inputs(old) => {}
                (Some(old), Some(new)) if keeps_inputs(old) && fragments::is_same(old, new, &renames) => {}
                (Some(old), Some(new)) if keeps_inputs(old) && version >= 17 && !existing.is_virtual => {
                    clauses.push(format!("ALTER {} SET EXPRESSION AS ({new})", SQL.quote(column.name)));
                }
                (Some(_), None) if column.generation().is_none() && version >= 13 && !existing.is_virtual => {
                    self.alter([format!("ALTER {} DROP EXPRESSION", SQL.quote(&existing.name))]);
                }
                _ => {
                    self.matched.columns[index].existing = None;
                    self.matched.dropped.push(&existing.name);
                    self.replaced.push(&existing.name);
                    self.retyped.retain(|(other, _)| other.name != existing.name);
                }
            }
        }
        clauses
    }

    fn retyped_names(&self) -> Vec<&'a str> {
        self.retyped.iter().map(|&(column, _)| &*column.name).collect()
    }

    /// Returns the constraints that the source has dropped, and the statements for those that it has renamed.
    fn compare_constraints(&self) -> (Vec<&'a ExistingConstraint>, Vec<String>) {
        let change = self.planner.change;
        let Some((previous, stated)) = change.previous.zip(change.shape.constraints.as_ref()) else {
            return Default::default();
        };

        let find = |name: &str| self.table.constraints.iter().find(|it| it.name == name && !it.is_primary);
        let mut obsolete = Vec::new();
        let mut renames = Vec::new();

        for (id, name) in &previous.constraints {
            let Some(existing) = find(&alias(name, *id)).or_else(|| find(name)) else { continue };
            let successors = stated.iter().filter(|constraint| constraint.id == *id);

            match successors.max_by_key(|successor| successor.name == *name) {
                None => obsolete.push(existing),
                Some(successor) if successor.name == existing.name => {}
                // It keeps the alias while an index of another table has the name.
                Some(successor) => {
                    let alias = alias(&successor.name, *id);
                    renames.insert(0, self.rename_constraint(existing, &existing.name, &alias));
                    renames.push(self.rename_constraint(existing, &alias, &successor.name));
                }
            }
        }
        (obsolete, renames)
    }

    fn rename_constraint(&self, constraint: &ExistingConstraint, from: &str, to: &str) -> String {
        let statement = match constraint.is_index {
            true => format!("ALTER INDEX {} RENAME", quote(&sibling(self.planner.name, from.to_owned()))),
            false => self.statement(&format!("RENAME CONSTRAINT {}", SQL.quote(from))),
        };

        let conditions = "duplicate_table OR duplicate_object OR undefined_table OR undefined_object";
        ignoring(conditions, &format!("{statement} TO {}", SQL.quote(to)))
    }

    /// Drops the foreign keys and indexes that may prevent the change, and returns those to restore.
    fn lift_dependents(&mut self, obsolete: &[&ExistingConstraint]) -> Vec<&'a Dependent> {
        let is_obsolete = |name: &String| obsolete.iter().any(|constraint| constraint.name == *name);
        let retyped = self.retyped_names();
        let mut lifted = Vec::new();

        for dependent in self.table.dependents.iter().filter(|it| !(it.is_own && is_obsolete(&it.name))) {
            let loses_column = uses(dependent, &self.matched.dropped);
            let is_index = dependent.create.is_some() && dependent.other_table.is_none();

            if !(loses_column || uses(dependent, &retyped) || dependent.index.as_ref().is_some_and(is_obsolete)) {
                continue;
            }

            let is_lifted = match is_index {
                true if loses_column => true,
                true if self.conversion == Conversion::Cast => false,
                true => {
                    self.script.push(dependent.drop.clone());
                    true
                }
                false => remove_dependent(self.planner.catalog, dependent, self.script),
            };
            lifted.extend((is_lifted && (!loses_column || uses(dependent, &self.replaced))).then_some(dependent));
        }
        lifted
    }

    fn restore(&mut self, mut lifted: Vec<&Dependent>) {
        lifted.sort_by_key(|dependent| dependent.other_table.is_some());

        for create in lifted.iter().flat_map(|dependent| &dependent.create) {
            // The other table of a foreign key may be ahead or behind.
            let statement = match create.starts_with("ALTER") {
                true => format!("BEGIN {create}; EXCEPTION WHEN foreign_key_violation THEN {create} NOT VALID; END"),
                false => create.clone(),
            };
            self.script.push(ignoring(UNSUITABLE, &statement));
        }
    }

    fn drop_constraints(&mut self, mut obsolete: Vec<&ExistingConstraint>) {
        // A foreign key may refer to a key of its own table.
        obsolete.sort_by_key(|constraint| !constraint.key.is_empty());

        for ExistingConstraint { name, is_index, .. } in obsolete {
            match is_index {
                true => self.script.push(format!("DROP INDEX {}", quote(&sibling(self.planner.name, name.clone())))),
                false => self.alter([format!("DROP CONSTRAINT {}", SQL.quote(name))]),
            }
        }
    }

    fn drop_columns(&mut self) {
        let columns = self.table.columns.iter();
        let mut dropped: Vec<_> = columns.filter(|column| self.matched.dropped.contains(&&*column.name)).collect();
        dropped.sort_by_key(|column| !column.is_generated);

        self.alter(dropped.iter().map(|column| format!("DROP COLUMN {}", SQL.quote(&column.name))));

        if dropped.iter().any(|column| column.type_name.contains(ASIDE_PREFIX)) {
            self.script.push(types::drop_unused());
        }
    }

    fn relax_columns(&mut self, primary_key: &[String]) {
        let nullable = self.matched.columns.iter().filter(|it| it.stated.is_some_and(|stated| stated.is_nullable));

        // Such a column is stated as nullable only for its zero dates. The first of them relaxes it.
        let has_zero_dates = |column: &PlannedColumn<'_>| {
            column.field.is_some_and(|field| field.schema.parameters().get(ZERO_DATE_PARAMETER).is_some())
        };
        let nullable = nullable.filter(|column| !has_zero_dates(column));
        let existing: Vec<_> = nullable.filter_map(|column| self.existing(column)).collect();

        for column in existing.iter().filter(|it| !it.is_nullable && !primary_key.contains(&it.name)) {
            let name = SQL.quote(&column.name);

            self.alter(column.is_identity.then(|| format!("ALTER {name} DROP IDENTITY")));
            self.alter([format!("ALTER {name} DROP NOT NULL")]);
        }
    }

    /// Changes all types in one statement, which rewrites the table at most once.
    fn retype_columns(&mut self) {
        let mut clauses = Vec::new();
        let mut afterwards = Vec::new();

        for (column, type_name) in std::mem::take(&mut self.retyped) {
            let name = SQL.quote(&column.name);

            if column.is_identity && !IDENTITY_TYPES.contains(&&*type_name) {
                self.alter([format!("ALTER {name} DROP IDENTITY IF EXISTS")]);
            }
            if let Some(default) = column.expression.as_ref().filter(|_| !column.is_generated) {
                let default = default.strip_suffix(&format!("::{}", column.type_name)).unwrap_or(default);

                self.alter([format!("ALTER {name} DROP DEFAULT")]);
                afterwards.push(ignoring(UNSUITABLE, &self.statement(&format!("ALTER {name} SET DEFAULT {default}"))));
            }

            let value = match self.conversion {
                Conversion::Cast => format!("{name}::{type_name}"),
                Conversion::Nullify if column.is_nullable => "NULL".to_owned(),
                _ => format!("{name}::text::{type_name}"),
            };

            let planned = self.matched.columns.iter().find(|it| it.existing == Some(&column.name));
            let collation = planned.map(|it| self.planner.collate_clause(it)).unwrap_or_default();

            clauses.push(format!("ALTER {name} TYPE {type_name}{collation} USING {value}"));
            afterwards.extend(column.type_name.contains(ASIDE_PREFIX).then(types::drop_unused));
        }

        self.alter((!clauses.is_empty()).then(|| clauses.join(", ")));
        self.script.statements.extend(afterwards);
    }

    fn add_columns(&mut self) -> Result<()> {
        let planner = self.planner;
        let added: Vec<_> = self.matched.columns.iter().filter(|column| column.existing.is_none()).collect();
        let mut clauses = Vec::new();
        let mut deferred = Vec::new();

        for (index, column) in added.iter().enumerate() {
            let Some((definition, type_name)) = planner.definition(column).zip(planner.type_name(column)) else {
                continue;
            };

            if let Some(generation) = planner.generation(column) {
                let inputs = fragments::words(&generation.expression);
                let is_early = added[index..].iter().any(|later| inputs.iter().any(|input| input == later.name));

                let list = if is_early { &mut deferred } else { &mut clauses };
                list.push(format!("ADD {definition}"));
                continue;
            }

            if self.replaced.contains(&column.name) {
                self.script.mark_for_backfill(format!("the target no longer computes the column {}", column.name));
            }

            let default = planner.change.initial_value(column, &type_name, self.conversion, self.script)?;
            clauses.push(format!("ADD {definition}{}", default_clause(default.as_deref())));
        }

        self.alter([clauses, deferred].concat());
        Ok(())
    }
}

fn uses(dependent: &Dependent, columns: &[&str]) -> bool {
    dependent.columns.iter().any(|name| columns.contains(&name.as_str()))
}
