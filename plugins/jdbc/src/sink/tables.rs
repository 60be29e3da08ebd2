//! Matches the fields of a target with the columns of its table, and finds the tables and columns that are missing.
//!
//! A target is a destination table together with the record fields that are written to it.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::SchemaBuilder;
use connect_sql::dialect::postgres_names::{hashed, truncated};
use connect_sql::{Column, ErrorReason, NewColumn, Product, Result, SqlError, Table};

use super::layout::ColumnField;
use super::targets::SinkTarget;

/// The schema changes that the settings allow.
#[derive(Debug, Clone, Copy)]
pub(super) struct DdlPolicy {
    /// `auto.create`.
    pub auto_create: bool,
    /// `auto.evolve`.
    pub auto_evolve: bool,
}

/// A table and the names of its columns for the fields of a target.
#[derive(Debug, PartialEq)]
pub(super) struct ResolvedTarget {
    pub table: Arc<Table>,
    pub keys: Vec<String>,
    pub non_keys: Vec<String>,
}

/// The next step before the rows of a target can be written.
#[derive(Debug, PartialEq)]
pub(super) enum PrepareStep {
    /// The table is ready.
    Write(ResolvedTarget),
    /// The rows are deletes and the table does not exist yet, so there is nothing to do.
    Skip,
    CreateTable(Vec<NewColumn>),
    AddColumns(Vec<NewColumn>),
}

/// Returns the next step, or an error if the rows of the target do not fit the table.
pub(super) fn plan_step(
    product: Product,
    table: Option<&Arc<Table>>,
    target: &SinkTarget,
    ddl_policy: DdlPolicy,
) -> Result<PrepareStep> {
    let (definition, fields) = (table.map(|table| &**table), &target.layout.fields);

    match next_step(table, target, ddl_policy) {
        step @ Ok(PrepareStep::Write(_) | PrepareStep::Skip) => step,
        step => check_name_collisions(product, definition, fields).and(step),
    }
}

fn next_step(table: Option<&Arc<Table>>, target: &SinkTarget, ddl_policy: DdlPolicy) -> Result<PrepareStep> {
    let fields = &target.layout.fields;
    let Some(table) = table else {
        return match ddl_policy.auto_create {
            true if target.is_delete => Ok(PrepareStep::Skip),
            true => Ok(PrepareStep::CreateTable(target.layout.new_columns())),
            false => Err(SqlError::new(ErrorReason::Missing, "does not exist, and auto.create is false")
                .with_setting("auto.create")),
        };
    };
    let (mut keys, mut non_keys, mut missing) = (vec![], vec![], vec![]);
    for field in fields {
        match find_column(table, field, fields) {
            Some(column) if field.is_key => keys.push(column.name.clone()),
            Some(column) => non_keys.push(column.name.clone()),
            None => missing.push(field),
        }
    }
    if missing.is_empty() {
        return Ok(PrepareStep::Write(ResolvedTarget { table: table.clone(), keys, non_keys }));
    }
    // Reject only these rows instead of failing the task, because other records may not have the field.
    let reject = |fields: &[&ColumnField], reason: &str| {
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        Err(SqlError::data(format!("missing column {}: {reason}", names.join(", "))))
    };
    if target.is_delete && !(target.change.is_captured && ddl_policy.auto_evolve && keeps_identity(target, &missing)) {
        return reject(&missing, "the key column is needed to identify the row to delete");
    }
    if !ddl_policy.auto_evolve {
        // A plain string value is often caused by using the wrong converter.
        let is_string_value = missing.iter().any(|field| field.is_string_value());
        let remedy = if is_string_value {
            ". This column holds plain string values; if the values are JSON, use JsonConverter to parse them into \
             fields"
        } else {
            ""
        };
        let rejected: Result<_> = reject(&missing, &format!("auto.evolve is false{remedy}"));

        return rejected.map_err(|error| error.with_setting("auto.evolve"));
    }
    if target.change.is_captured {
        return Ok(PrepareStep::AddColumns(missing.into_iter().map(relaxed_column).collect()));
    }
    match missing.iter().find(|field| !field.can_be_added()) {
        Some(field) => reject(&[*field], "cannot add a column for a required field without a default value"),
        None => Ok(PrepareStep::AddColumns(missing.iter().map(|field| field.new_column()).collect())),
    }
}

/// Returns whether deletes can continue after these columns are added. Without a default, they would match no row,
/// which replicate mode reports.
fn keeps_identity(target: &SinkTarget, missing: &[&ColumnField]) -> bool {
    target.change.origin.is_some() || missing.iter().all(|field| field.can_be_added())
}

/// Returns a column that can be added to a table with rows. The source fills a required column with later updates.
fn relaxed_column(field: &ColumnField) -> NewColumn {
    if field.can_be_added() {
        return field.new_column();
    }

    NewColumn { name: field.name.clone(), schema: SchemaBuilder::like(&field.schema).optional().build(), is_key: false }
}

/// Returns the form in which the database compares the name of a column.
pub(super) fn comparable_name(product: Product, name: &str) -> String {
    match product {
        Product::Postgres => truncated(name).to_owned(),
        Product::MySql | Product::Sqlite => name.to_ascii_lowercase(),
    }
}

/// Fails if the name of a missing column collides with another column name in the database. Every attempt to add the
/// column would fail as a duplicate.
fn check_name_collisions(product: Product, table: Option<&Table>, fields: &[ColumnField]) -> Result<()> {
    let normalize = |name: &str| comparable_name(product, name);
    let existing = table.into_iter().flat_map(|table| &table.columns);
    let mut seen: HashMap<String, &str> =
        existing.map(|column| (normalize(&column.name), column.name.as_str())).collect();
    let is_missing = |field: &&ColumnField| table.is_none_or(|table| find_column(table, field, fields).is_none());
    for ColumnField { name, .. } in fields.iter().filter(is_missing) {
        if let Some(other) = seen.insert(normalize(name), name) {
            let reason = match product {
                Product::Postgres => "names are truncated to 63 bytes",
                Product::MySql | Product::Sqlite => "the names differ only in case",
            };
            let remedy = "Use the ReplaceField transformation to rename a field";
            return Err(SqlError::data(format!("columns {other} and {name} conflict: {reason}. {remedy}")));
        }
    }
    Ok(())
}

/// Returns the column for a field. A column that has got a hashed name keeps it when the collision ends.
pub(super) fn find_column<'a>(table: &'a Table, field: &ColumnField, fields: &[ColumnField]) -> Option<&'a Column> {
    let find = |name: &str| find_ignoring_case(table, name, fields);

    match &field.renamed_from {
        Some(original) => find(&hashed(original)).or_else(|| find(&field.name)).or_else(|| find(original)),
        None => find(&field.name),
    }
}

/// Databases change the case of unquoted names, so a column that differs only in case is accepted too. It must be the
/// only such column, and no other field may have exactly its name.
fn find_ignoring_case<'a>(table: &'a Table, name: &str, fields: &[ColumnField]) -> Option<&'a Column> {
    table.column(name).or_else(|| {
        let belongs_to_other_field = |column: &Column| fields.iter().any(|other| other.name == column.name);
        let mut candidates = table.columns.iter().filter(|column| column.name.eq_ignore_ascii_case(name));
        match (candidates.next(), candidates.next()) {
            (Some(column), None) if !belongs_to_other_field(column) => Some(column),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaRef, SchemaType, schema};
    use connect_sql::TableName;

    use super::super::layout::{KeyMode, RecordMapping, RecordSchemas, RowLayout};
    use super::*;

    const ALLOW_DDL: DdlPolicy = DdlPolicy { auto_create: true, auto_evolve: true };
    const FORBID_DDL: DdlPolicy = DdlPolicy { auto_create: false, auto_evolve: false };

    /// Returns the target for records with the key `id` and a value with these fields.
    fn target(fields: &[(&str, &SchemaRef)]) -> SinkTarget {
        let key_names = vec!["id".to_owned()];
        let mapping = RecordMapping {
            key_mode: KeyMode::RecordKey,
            key_names,
            included_fields: vec![],
            delete_enabled: true,
            nulls: Default::default(),
            string_column: String::new(),
            epoch_fields: Default::default(),
        };
        let value = fields.iter().fold(SchemaBuilder::new_struct(), |value, (name, schema)| {
            value.field((*name).to_owned(), (*schema).clone())
        });
        let value = (!fields.is_empty()).then(|| value.build());
        let layout =
            RowLayout::new(&mapping, RecordSchemas { key: Some(&schema::INT64), value: value.as_ref() }).unwrap();
        SinkTarget { table: TableName::new(None, "t"), layout, is_delete: value.is_none(), change: Default::default() }
    }

    fn table(columns: &[&str]) -> Table {
        let column = |name: &&str| Column { name: (*name).to_owned(), ..Column::default() };
        Table { name: TableName::new(None, "t"), columns: columns.iter().map(column).collect(), primary_key: vec![] }
    }

    /// Formats the next step or the error.
    fn step(columns: Option<&[&str]>, target: &SinkTarget, ddl_policy: DdlPolicy) -> String {
        let names = |columns: Vec<NewColumn>| columns.into_iter().map(|column| column.name).collect::<Vec<_>>();
        match next_step(columns.map(table).map(Arc::new).as_ref(), target, ddl_policy) {
            Ok(PrepareStep::Write(resolved)) => {
                format!("write {} | {}", resolved.keys.join(" "), resolved.non_keys.join(" "))
            }
            Ok(PrepareStep::Skip) => "skip".to_owned(),
            Ok(PrepareStep::CreateTable(columns)) => format!("create {}", names(columns).join(" ")),
            Ok(PrepareStep::AddColumns(columns)) => format!("add {}", names(columns).join(" ")),
            Err(error) => format!("{:?}: {error}", error.reason()),
        }
    }

    #[test]
    fn tables_and_columns_are_created_if_allowed() {
        let order = target(&[("name", &schema::OPTIONAL_STRING), ("size", &schema::OPTIONAL_INT32)]);
        assert_eq!(step(None, &order, ALLOW_DDL), "create name size id");
        assert!(step(None, &order, FORBID_DDL).starts_with("Missing: "));
        assert_eq!(step(Some(&["id", "name", "size", "more"]), &order, FORBID_DDL), "write id | name size");
        assert_eq!(step(Some(&["id"]), &order, ALLOW_DDL), "add name size");
        assert!(step(Some(&["id", "name"]), &order, FORBID_DDL).starts_with("Data: missing column size: "));
    }

    #[test]
    fn required_column_without_default_is_not_added() {
        let with_default = SchemaBuilder::new(SchemaType::Int32).default_value(0).build();
        let addable = target(&[("size", &with_default)]);
        assert_eq!(step(Some(&["id"]), &addable, ALLOW_DDL), "add size");
        let required = target(&[("name", &schema::OPTIONAL_STRING), ("size", &schema::INT32)]);
        assert!(step(Some(&["id"]), &required, ALLOW_DDL).starts_with("Data: missing column size: "));
        assert!(step(Some(&["name", "size"]), &required, ALLOW_DDL).starts_with("Data: missing column id: "));
    }

    #[test]
    fn delete_never_creates_tables_or_columns() {
        let delete = target(&[]);
        assert_eq!(step(None, &delete, ALLOW_DDL), "skip");
        assert!(step(None, &delete, FORBID_DDL).starts_with("Missing: "));
        assert_eq!(step(Some(&["id", "name"]), &delete, ALLOW_DDL), "write id | ");
        assert!(step(Some(&["name"]), &delete, ALLOW_DDL).starts_with("Data: missing column id: "));
    }

    /// If the collision were not detected, the sink would keep trying to add the column.
    #[test]
    fn colliding_column_names_are_rejected() {
        let long = "a".repeat(64);
        let long_name = target(&[(long.as_str(), &schema::OPTIONAL_STRING)]);
        let both = target(&[("a", &schema::OPTIONAL_STRING), ("A", &schema::OPTIONAL_STRING)]);
        let (short, truncated) = (table(&["id", "a"]), table(&["id", &long[1..]]));
        for (product, table, target, reason) in [
            (Product::Postgres, Some(&truncated), &long_name, Some("63 bytes")),
            (Product::Postgres, Some(&short), &long_name, None),
            (Product::Postgres, Some(&short), &both, None),
            (Product::MySql, Some(&short), &both, Some("in case")),
            (Product::Sqlite, None, &both, Some("in case")),
            (Product::Sqlite, None, &long_name, None),
        ] {
            let error =
                check_name_collisions(product, table, &target.layout.fields).err().map(|error| error.to_string());
            assert_eq!(error.is_some(), reason.is_some(), "{product:?}: {error:?}");
            assert!(error.unwrap_or_default().contains(reason.unwrap_or_default()), "{product:?}");
        }
    }

    #[test]
    fn unambiguous_column_names_match_ignoring_case() {
        let order = target(&[("userId", &schema::OPTIONAL_STRING)]);
        assert_eq!(step(Some(&["ID", "userid"]), &order, FORBID_DDL), "write ID | userid");
        assert_eq!(step(Some(&["id", "userid", "USERID"]), &order, ALLOW_DDL), "add userId");
        let both = target(&[("a", &schema::OPTIONAL_STRING), ("A", &schema::OPTIONAL_STRING)]);
        assert_eq!(step(Some(&["id", "a"]), &both, ALLOW_DDL), "add A");
    }
}
