//! Names the columns of a PostgreSQL target that queries read differently than in its PostgreSQL source.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use connect_api::{Condition, HealthReporter};
use connect_change_events::SourceColumn;
use connect_sql::dialect::{NativeTypes, Origin};
use connect_sql::{Product, Table, TableName};

use super::capacity::Capacity;
use super::cells::Binding;
use super::evolution::is_free_text;
use super::settings::SCHEMA_FOLLOW;
use super::shapes::postgres::types::catalog_spelling;
use super::statement::StatementRows;
use super::targets::SinkTarget;

const CONDITION: &str = "column types";
const NAMED_COLUMNS_MAX: usize = 20;

pub(super) struct TypeDrift {
    health: HealthReporter,
    /// Without `schema.follow`, the user may have chosen the types.
    follows_shapes: bool,
    tables: BTreeMap<TableName, Vec<Drift>>,
    /// What was last compared for each table.
    checked: HashMap<TableName, (Arc<SinkTarget>, Arc<Table>)>,
}

struct Drift {
    description: String,
    /// Whether a reader outside UTC gets other times.
    shifts_times: bool,
}

impl TypeDrift {
    pub fn new(health: HealthReporter, follows_shapes: bool) -> Self {
        TypeDrift { health, follows_shapes, tables: BTreeMap::new(), checked: HashMap::new() }
    }

    pub fn check(&mut self, target: &Arc<SinkTarget>, rows: &StatementRows<'_>) {
        let table = &target.table;
        if self.checked.get(table).is_some_and(|last| Arc::ptr_eq(&last.0, target) && Arc::ptr_eq(&last.1, &rows.table))
        {
            return;
        }

        let drifts: Vec<Drift> = rows.bindings(Product::Postgres).filter_map(|(_, it)| drift(table, &it)).collect();
        if drifts.is_empty() {
            self.forget(table);
        } else {
            self.tables.insert(table.clone(), drifts);
            self.report();
        }

        self.checked.insert(table.clone(), (target.clone(), rows.table.clone()));
    }

    pub fn forget(&mut self, table: &TableName) {
        self.checked.remove(table);

        if self.tables.remove(table).is_some() {
            self.report();
        }
    }

    fn report(&self) {
        let mut drifts: Vec<&Drift> = self.tables.values().flatten().collect();
        drifts.sort_by_key(|drift| !drift.shifts_times);

        let Some(worst) = drifts.first() else { return self.health.clear(CONDITION) };

        let named: Vec<&str> = drifts.iter().take(NAMED_COLUMNS_MAX).map(|drift| &*drift.description).collect();
        let message = format!(
            "queries can have other results than in the source, because {}. Run connect-node copy --update \
             --drop-in-target=true, or change the types in a session with the time zone UTC and restart the sink",
            named.join(", ")
        );

        let is_at_risk = worst.shifts_times && self.follows_shapes;
        let condition = if is_at_risk { Condition::warning(message) } else { Condition::info(message) };
        self.health.set(CONDITION, condition.with_setting(SCHEMA_FOLLOW));
    }
}

fn drift(table: &TableName, binding: &Binding<'_>) -> Option<Drift> {
    let Binding { field, column, capacity, .. } = *binding;

    let types = NativeTypes::new(Product::Postgres, Origin::Postgres, "", &[]);
    let expected = catalog_spelling(&types.for_schema(&field.schema, field.is_key));
    let families = [family(&expected), family(&column.base_type)];

    // These also stand for the types that events do not describe, such as enums.
    let is_substitute = match families[0] {
        "text" => !is_free_text(binding),
        "bytea" | "json" => matches!(capacity, Capacity::Other | Capacity::Geometry),
        _ => false,
    };
    if families[0] == families[1] || is_substitute || SourceColumn::of(&field.schema).type_name.is_empty() {
        return None;
    }

    Some(Drift {
        description: format!("the column {} of {table} is {} instead of {expected}", column.name, column.type_name),
        shifts_times: families.iter().all(|family| family.starts_with("timestamp")),
    })
}

/// Returns the same name for types that differ only in their limits.
fn family(type_name: &str) -> &str {
    match type_name.split(['(', '[']).next().unwrap_or_default().trim_matches('"') {
        "smallint" | "bigint" => "integer",
        "character" | "character varying" | "bpchar" | "char" => "text",
        "bit varying" => "bit",
        name if name.ends_with("citext") => "text",
        name => name,
    }
}
