//! Reports the state of each table, and the ways in which it is known to differ from its source.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use connect_api::tables::{Difference, TableReporter, TableState};
use connect_api::{Condition, HealthReporter, SchemaType};
use connect_change_events::{Entry, FieldType, InvalidDate, new_column_loss};
use connect_sql::dialect::{Alteration, Origin};
use connect_sql::table::TableDetails;
use connect_sql::target_settings::INSERT_MODE;
use connect_sql::{Dialect, NewColumn, Product, SqlError, TableName, WriteAction};

use super::batch::Batch;
use super::capacity::{Capacity, is_numeric_code};
use super::generated::GeneratedColumns;
use super::json_numbers::has_rounded_number;
use super::layout::ColumnField;
use super::settings::{EVOLVE_EXISTING, SinkSettings};
use super::statement::StatementRows;
use super::targets::SinkTarget;
use super::type_drift::TypeDrift;

pub(super) const NULL_REMEDY: &str = "Remove replace.null.with.default=true from the sink, and from the value \
    converters of both connectors.";

const NO_KEY: &str = "the source table has no key, so changes that are delivered again after a restart leave duplicate \
    rows. Add a primary key to it, or set message.key.columns on the source";

/// The most columns that one condition names.
const NAMED_COLUMNS_MAX: usize = 20;

/// Reports on the tables of one task.
pub(super) struct Reports {
    health: HealthReporter,
    tables: TableReporter,
    pub generated: GeneratedColumns,
    pub types: TypeDrift,
    /// Whether the rows that are being written may be written a second time.
    pub may_repeat: bool,
    /// See [`SinkSettings::null_replacing_setting`].
    null_replacing_setting: Option<&'static str>,
    /// See [`SinkSettings::accepts_rounding`].
    accepts_rounding: bool,
    /// The marks since the last call of [`Reports::take_marks`].
    marks: HashSet<(String, Difference)>,
    /// The tables that [`Reports::lost_values`] has marked, until a copy of them is requested.
    pub with_lost_values: HashSet<String>,
    /// The tables that this run has marked for lack of a key. The damage recurs with a restart, and not with each row.
    keyless: HashSet<TableName>,
    /// The number columns that were sent a text such as `00501`.
    numeric_codes: BTreeSet<String>,
    /// The last target with all columns of each table that gets change events.
    last_targets: HashMap<TableName, Arc<SinkTarget>>,
}

impl Reports {
    pub fn new(settings: &SinkSettings) -> Self {
        let health = settings.database.health.clone();

        Reports {
            tables: health.tables(),
            types: TypeDrift::new(health.clone(), settings.follows_shapes),
            health,
            generated: GeneratedColumns::new(settings),
            null_replacing_setting: settings.null_replacing_setting,
            accepts_rounding: settings.accepts_rounding,
            may_repeat: true,
            marks: HashSet::new(),
            with_lost_values: HashSet::new(),
            keyless: HashSet::new(),
            numeric_codes: BTreeSet::new(),
            last_targets: HashMap::new(),
        }
    }

    /// Marks a table. Call this whenever rows are damaged, because a user may have dismissed the last mark.
    pub fn mark(&mut self, table: &impl ToString, difference: Difference, message: String) {
        let name = table.to_string();

        self.tables.mark(&name, difference, message);
        self.marks.insert((name, difference));
    }

    pub fn take_marks(&mut self) -> HashSet<(String, Difference)> {
        std::mem::take(&mut self.marks)
    }

    /// Removes the marks of a table whose rows have been replaced, except for the differences with these names.
    pub fn replaced(&mut self, table: &TableName, remaining: &[String]) {
        self.keyless.remove(table);

        for difference in [Difference::MissingRows, Difference::ExtraRows, Difference::WrongValues] {
            if remaining.iter().all(|name| name != difference.name()) {
                self.tables.unmark(&table.to_string(), difference);
            }
        }
    }

    /// Removes the marks of a table, which is now as empty as its source.
    pub fn truncated(&mut self, table: &TableName) {
        self.last_targets.remove(table);
        self.replaced(table, &[]);
    }

    /// Forgets a table that was dropped or renamed.
    pub fn removed(&mut self, table: &TableName, new_name: Option<&TableName>) {
        self.keyless.remove(table);
        self.last_targets.remove(table);
        self.generated.remove(table, new_name);
        self.types.forget(table);
        self.tables.remove(&table.to_string());
    }

    /// Reports that a table has been written, up to this record.
    pub fn written(&self, target: &SinkTarget, record: &Entry<'_>) {
        let event = target.change.origin.and_then(|_| record.event().ok().flatten());
        let is_copying = !target.change.is_definition && event.is_some_and(|event| event.is_within_snapshot());
        let state = if is_copying { TableState::Copying } else { TableState::Streaming };

        let name = target.table.to_string();
        self.tables.record_change(&name, SystemTime::now());

        // Only the partition that waits can tell when the wait is over.
        if self.tables.status(&name).is_none_or(|status| status.state != TableState::Waiting) {
            self.tables.set(&name, self.generated.status(&name, state, &record.original.topic));
        }
    }

    /// Points out a changed column outside replicate mode, where it may have been meant to round.
    pub fn altered(&self, target: &SinkTarget, alteration: &Alteration) {
        let (Alteration::Widen { column, type_name }, None) = (alteration, target.change.origin) else { return };

        let message = format!(
            "table {}: auto.evolve changed column {} from {} to {type_name}. If columns should keep their types and \
             round values, set {EVOLVE_EXISTING}=false",
            target.table, column.name, column.type_name
        );

        tracing::warn!("{message}");
        self.health.set("widened column", Condition::info(message).with_setting(EVOLVE_EXISTING));
    }

    /// Reports that rows were written without an alteration that they needed.
    pub fn unmet(&mut self, table: &TableName, alteration: &Alteration, error: &SqlError) {
        let name = table.to_string();

        match (alteration, self.tables.status(&name)) {
            (Alteration::Widen { .. }, _) if !self.accepts_rounding => {
                let message = format!("values were rounded, because {}", error.message_with_statement());
                self.mark(table, Difference::WrongValues, message);
            }
            (Alteration::SetKey(_), Some(status)) if status.state != TableState::Waiting => {
                let status = status.with_problem(alteration.reason());
                self.tables.set(&name, status.with_statement(error.statement().unwrap_or_default()));
            }
            _ => {}
        }
    }

    /// Reports what the settings or the encoding do to a run of rows.
    pub fn check_rows(
        &mut self,
        batch: Batch<'_>,
        rows: Range<usize>,
        statement: &StatementRows<'_>,
        product: Product,
    ) {
        let target = batch.shared_target(rows.start);
        if target.change.origin.is_none() && !target.is_delete {
            self.check_numeric_codes(statement, product);
        }

        if !target.change.is_captured || target.is_delete {
            return;
        }

        if let Some(loss) = rows.clone().find_map(|row| InvalidDate::loss(batch.record(row))) {
            self.mark(&target.table, Difference::WrongValues, loss);
        }
        if let Some(field) = target.layout.replaced_null(rows.map(|row| batch.record(row))) {
            let message = format!("NULL in column {} was stored as the column's default. {NULL_REMEDY}", field.name);
            self.mark(&target.table, Difference::WrongValues, message);
        }
        if statement.action == WriteAction::Insert {
            self.lost_values(target, "that an update did not change");
        }
        if target.change.origin.is_some() {
            self.check_replica(target);
            self.check_json_numbers(&target.table, statement, product);
            self.check_nul(&target.table, statement);
        }

        if self.last_targets.get(&target.table).is_none_or(|last| !Arc::ptr_eq(last, target)) {
            self.last_targets.insert(target.table.clone(), target.clone());
            self.check_layout(target, statement, product);
        }
    }

    /// Names the columns that turn a text such as `00501` into 501. That is no mark, because it may be intended.
    fn check_numeric_codes(&mut self, statement: &StatementRows<'_>, product: Product) {
        let known_count = self.numeric_codes.len();

        for (position, binding) in statement.bindings(product) {
            if binding.field.field_type == FieldType::Text
                && binding.capacity.parses_numbers()
                && self.numeric_codes.len() < NAMED_COLUMNS_MAX
                && statement.values().chunks(statement.columns.len()).any(|row| is_numeric_code(row[position]))
            {
                self.numeric_codes.insert(format!("column {} of table {}", binding.column.name, statement.table.name));
            }
        }

        if self.numeric_codes.len() == known_count {
            return;
        }

        let columns: Vec<&str> = self.numeric_codes.iter().map(String::as_str).collect();
        let message = format!(
            "texts lose their leading zeros or plus sign, because they are stored as numbers. To keep them, use a text \
             type for {}",
            columns.join(", ")
        );

        tracing::warn!("{message}");
        self.health.set("numeric codes", Condition::info(message).with_setting(INSERT_MODE));
    }

    /// Returns the type that a column had in the last rows that this task has written.
    pub fn last_type(&self, table: &TableName, column: &str) -> Option<&FieldType> {
        let fields = &self.last_targets.get(table)?.layout.fields;

        fields.iter().find(|field| field.name == column).map(|field| &field.field_type)
    }

    pub fn fired_trigger(&mut self, table: &TableName, trigger: &str) {
        let message = format!(
            "its trigger {trigger} runs for copied rows, and may change them or other tables. Drop the target's \
             triggers, and copy those tables again"
        );

        self.mark(table, Difference::WrongValues, message);
    }

    fn check_nul(&mut self, table: &TableName, rows: &StatementRows<'_>) {
        let Some(column) = rows.replaced_nul.and_then(|index| rows.table.column(&rows.columns[index])) else { return };

        let type_name = if column.type_word() == "jsonb" { "json" } else { "bytea" }.to_owned();
        let alteration = Alteration::Widen { column: column.clone(), type_name };
        let statement = Dialect::new(Product::Postgres).alter(&rows.table, &TableDetails::default(), &alteration);

        let message = format!(
            "PostgreSQL cannot store NUL characters, so the column {} has U+FFFD instead. Before you copy the table \
             again, remove them in the source, or run this in the target: {statement};",
            column.name
        );
        self.mark(table, Difference::WrongValues, message);
    }

    /// A table with a key gets a text column instead.
    fn check_json_numbers(&mut self, table: &TableName, statement: &StatementRows<'_>, product: Product) {
        if product != Product::MySql || self.accepts_rounding || statement.key_count > 0 {
            return;
        }

        for (position, binding) in statement.bindings(product).filter(|(_, it)| it.capacity == Capacity::Json) {
            let values = statement.values();
            let mut documents = values.chunks(statement.columns.len()).filter_map(|row| row[position].as_str());

            if documents.any(has_rounded_number) {
                let message = format!(
                    "MySQL has rounded a long number in the JSON column {}. Change its type to LONGTEXT, and copy the \
                     table again",
                    binding.column.name
                );
                self.mark(table, Difference::WrongValues, message);
            }
        }
    }

    fn check_layout(&mut self, target: &SinkTarget, statement: &StatementRows<'_>, product: Product) {
        let table = &target.table;

        if let Some((setting, risk)) = self.null_replacing_setting.zip(null_risk(target)) {
            // The sink cannot see what its converter has replaced. Only replicate mode promises an equal copy.
            let message = format!("table {table}: {risk}");
            let note =
                if target.change.origin.is_some() { Condition::warning(message) } else { Condition::info(message) };
            self.health.set("defaults", note.with_setting(setting));
        }

        if target.change.origin.is_none()
            && let Some((_, binding)) = statement.bindings(product).find(|(_, binding)| binding.stores_raw_time())
        {
            let note = Condition::info(format!("table {table}: {}", raw_time(binding.field)));
            self.health.set("raw times", note.with_setting(INSERT_MODE));
        }
    }

    fn check_replica(&mut self, target: &SinkTarget) {
        let table = &target.table;

        if self.may_repeat && target.layout.key_count() == 0 && self.keyless.insert(table.clone()) {
            self.mark(table, Difference::ExtraRows, NO_KEY.to_owned());
        }
        if let Some(loss) = target.layout.fields.iter().find_map(ColumnField::encoding_loss) {
            self.mark(table, Difference::WrongValues, loss);
        }
    }

    /// Marks a table if the target has omitted values, which no stored row can supply.
    pub fn lost_values(&mut self, target: &SinkTarget, which: &str) {
        if let Some(ColumnField { name, .. }) = target.omitted_fields().next() {
            let message = format!(
                "column {name} lacks a large value {which}. Set REPLICA IDENTITY FULL in the source, unless the table \
                 has a column list or, from PostgreSQL 18, an unpublished generated column"
            );

            // The end of a repeated copy may remove this mark, because the copy sends each remaining row in full.
            self.tables.mark(&target.table.to_string(), Difference::WrongValues, message);
            self.with_lost_values.insert(target.table.to_string());
        }
    }

    /// Marks a table whose existing rows will lack the source's values in a column that is about to be added.
    pub async fn check_new_columns(&mut self, target: &SinkTarget, columns: &[NewColumn]) {
        if target.is_from_binlog() {
            return;
        }

        let fields = &target.layout.fields;
        let old_fields = self.last_targets.get(&target.table).map_or(&[][..], |last| &last.layout.fields);

        // PostgreSQL needs updates to fill a required column, but MySQL has implicit defaults.
        let is_never_filled = target.is_delete || target.change.origin == Some(Origin::Other);
        let cause = |(position, field): (usize, &ColumnField)| {
            if columns.iter().all(|column| column.name != field.name) {
                return None;
            }

            let is_gone = |old: &ColumnField| fields.iter().all(|field| field.name != old.name);
            let old = old_fields.get(position);
            let may_be_renamed = old.is_some_and(|old| old.field_type == field.field_type && is_gone(old));

            new_column_loss(&field.name, &field.schema, may_be_renamed, is_never_filled && !field.can_be_added())
        };

        if let Some(message) = fields.iter().enumerate().find_map(cause).filter(|_| target.change.is_captured) {
            self.mark(&target.table, Difference::WrongValues, message);

            // Once the column exists, a restarted task could not tell. The worker retries a failed flush.
            _ = self.tables.flush().await;
        }
    }
}

/// Describes the columns in which NULL can be mistaken for a default.
pub(super) fn null_risk(target: &SinkTarget) -> Option<String> {
    let fields = target.layout.fields.iter().filter(|field| field.is_nullable_with_default());
    let names: Vec<&str> = fields.map(|field| field.name.as_str()).collect();

    (!names.is_empty()).then(|| format!("NULL is replaced with the column's default in {}", names.join(", ")))
}

pub(super) fn raw_time(field: &ColumnField) -> String {
    let form = if *field.schema.schema_type() == SchemaType::String { "text" } else { "a number" };

    format!("column {} is a date or time in the source, but is stored as {form}", field.name)
}
