//! Decides how a table has to change so that it stores the rows of change events exactly.

use connect_api::Value;
use connect_change_events::{FieldType, SourceColumn, has_computed_default, server_text};
use connect_sql::dialect::{Alteration, NativeTypes, Origin, server_types};
use connect_sql::table::{TableDetails, is_same_key};
use connect_sql::{Column, Dialect, NewColumn, Product, Result, Table, WriteAction, Zone};

use super::capacity::Capacity;
use super::cells::Binding;
use super::json_numbers::has_rounded_number;
use super::layout::ColumnField;
use super::shapes::adoption;
use super::statement::StatementRows;
use super::targets::SinkTarget;

/// Compares a target with its table.
pub(super) struct Evolution<'a> {
    pub dialect: Dialect,
    pub target: &'a SinkTarget,
    /// MySQL's collation that distinguishes all strings.
    pub key_collation: &'a str,
    /// Whether stated shapes decide the table's structure.
    pub has_shapes: bool,
}

impl Evolution<'_> {
    pub fn types(&self) -> NativeTypes<'_> {
        let origin = self.target.change.origin.unwrap_or(Origin::Other);

        NativeTypes::new(self.dialect.product, origin, self.key_collation, &self.target.layout.new_columns())
    }

    fn replicates(&self) -> bool {
        self.target.change.origin.is_some()
    }

    /// Returns whether each column has the type that the source has stated, and so holds all of its values.
    fn has_source_types(&self) -> bool {
        self.has_shapes
            && self.dialect.product == Product::Postgres
            && self.target.change.origin == Some(Origin::Postgres)
    }

    /// Returns the statement that creates the table with native types. The source enforces its constraints, so only
    /// the key is repeated.
    pub fn create_table(&self, columns: &[NewColumn]) -> String {
        let types = self.types();

        self.create_table_with(columns, |column| types.for_schema(&column.schema, column.is_key))
    }

    pub fn create_table_with(&self, columns: &[NewColumn], type_of: impl Fn(&NewColumn) -> String) -> String {
        let definition = |column: &NewColumn| {
            let type_name = type_of(column);
            format!("{} {type_name}{}", self.dialect.quote(&column.name), if column.is_key { " NOT NULL" } else { "" })
        };
        let keys = self.target.layout.fields.iter().filter(|field| field.is_key);
        let keys: Vec<String> = keys.map(|field| field.name.clone()).collect();

        self.dialect.create_table_from(&self.target.table, columns.iter().map(definition).collect(), &keys)
    }

    /// Returns the statement that adds a column with a native type. Its default fills the existing rows.
    pub fn add_column(&self, column: &NewColumn) -> Result<String> {
        let type_name = self.types().for_schema(&column.schema, column.is_key);
        let table = self.dialect.quote_table(&self.target.table);
        let statement = format!("ALTER TABLE {table} ADD {} {type_name}", self.dialect.quote(&column.name));

        let field = self.target.layout.fields.iter().find(|field| field.name == column.name);
        match field.map(|field| self.default_expression(field, &type_name)).transpose()?.flatten() {
            Some(default) => Ok(format!("{statement} DEFAULT {default}")),
            None => Ok(statement),
        }
    }

    /// Returns a field's default for a column of this type, if it is a constant.
    pub fn default_expression(&self, field: &ColumnField, type_name: &str) -> Result<Option<String>> {
        let product = self.dialect.product;
        let default = field.schema.default_value().filter(|default| !default.is_null());
        let Some(default) = default.filter(|_| !has_computed_default(&field.schema)) else { return Ok(None) };

        let base_type = type_name.to_ascii_lowercase();
        let planned = Column { name: field.name.clone(), type_name: type_name.into(), base_type, ..Column::default() };
        let default = Binding::new(product, field, &planned).convert(default)?;
        let literal = self.dialect.literal(&default, &Zone::UTC)?;

        Ok(Some(match (product, planned.type_word()) {
            // For these types, MySQL accepts only an expression. MariaDB loses the escapes of a string in it.
            (Product::MySql, "longtext" | "json") => {
                let digits = hex::encode(default.to_string());
                format!("(CONVERT(UNHEX('{digits}') USING utf8mb4))")
            }
            (Product::MySql, "longblob") => format!("({literal})"),
            (Product::Sqlite, "text") if !literal.ends_with('\'') => format!("'{literal}'"),
            _ => literal,
        }))
    }

    /// Returns the alterations that the rows need. A trigger may satisfy `NOT NULL`, so it is only dropped once a write
    /// `has_failed` for a null. For the built-in MySQL source, it is dropped before the write. Stated shapes decide
    /// the key, but their `NOT NULL` may be ahead of the rows.
    pub fn alterations(&self, rows: &StatementRows<'_>, details: &TableDetails, has_failed: bool) -> Vec<Alteration> {
        if !self.target.change.is_captured || self.target.is_delete || self.target.change.is_definition {
            return vec![];
        }

        // Staged rows would only fail at the end of their copy, and MariaDB replaces a null in a `TIMESTAMP`.
        let relaxes = has_failed || self.target.is_from_binlog();

        let checks_types = !self.has_source_types();
        let new_key = self.new_key(rows, details);
        if !(checks_types || relaxes) {
            return vec![];
        }

        let values = rows.values();
        let mut alterations = vec![];
        let mut nullable: Vec<&Column> = vec![];

        for (position, binding) in rows.bindings(self.dialect.product) {
            let cells = || values.iter().copied().skip(position).step_by(rows.columns.len());

            if checks_types {
                let changes = self.type_changes(rows, details, &binding, new_key.is_some(), cells());
                alterations.extend(changes.into_iter().flatten());
            }
            if relaxes && !binding.column.is_nullable && cells().any(Value::is_null) {
                nullable.push(binding.column);
            }
        }

        if relaxes {
            let fields = &self.target.layout.fields;
            let has_field = |column: &Column| fields.iter().any(|field| field.name.eq_ignore_ascii_case(&column.name));
            nullable.extend(rows.table.columns.iter().filter(|column| column.is_required() && !has_field(column)));
        }
        nullable.retain(|column| !rows.table.primary_key.contains(&column.name));

        alterations.extend(new_key.filter(|_| !self.has_shapes));
        alterations.extend(nullable.into_iter().cloned().map(Alteration::DropNotNull));
        alterations
    }

    /// Returns the wider type and the new label that a column needs for these values.
    fn type_changes<'v>(
        &self,
        rows: &StatementRows<'_>,
        details: &TableDetails,
        binding: &Binding<'_>,
        is_new_key: bool,
        mut cells: impl Iterator<Item = &'v Value> + Clone,
    ) -> [Option<Alteration>; 2] {
        let wider = match (&binding.field.field_type, binding.product) {
            (FieldType::ServerText(source_type), Product::Postgres) => {
                widen_for_server_text(binding, source_type, cells.clone())
            }
            _ => {
                let unfit = cells.clone().find(|value| !self.fits(binding, value));
                let unfit = unfit.or_else(|| self.is_unfit_key(binding, is_new_key).then_some(&Value::Null));
                unfit.and_then(|value| self.widen(&rows.table, binding, value))
            }
        };

        let labels = details.enum_labels.get(&binding.column.name);
        [wider, labels.and_then(|labels| cells.find_map(|value| new_label(binding.column, labels, value)))]
    }

    /// Returns whether `auto.evolve` makes an alteration. Outside replicate mode, it only prevents a failed task or a
    /// wrong value. It makes none if the columns `are_fixed` by a setting.
    pub fn is_automatic(&self, table: &Table, alteration: &Alteration, are_fixed: bool) -> bool {
        let product = self.dialect.product;

        match alteration {
            _ if self.replicates() => true,
            _ if are_fixed => false,
            // MySQL's upsert works with any key.
            Alteration::SetKey(_) if product == Product::MySql => false,
            Alteration::SetKey(keys) => table.primary_key.iter().all(|name| keys.contains(name)),
            Alteration::Widen { column, type_name } => match Capacity::of(product, column) {
                _ if product == Product::Sqlite => false,
                // A float is meant to be approximate, so it never becomes a decimal or text.
                Capacity::Float32 | Capacity::Float64 => type_name.to_ascii_lowercase().starts_with("double"),
                _ => true,
            },
            Alteration::ShortenRows(_) => false,
            Alteration::DropNotNull(_) | Alteration::AddLabel { .. } => true,
        }
    }

    fn new_key(&self, rows: &StatementRows<'_>, details: &TableDetails) -> Option<Alteration> {
        let old = &rows.table.primary_key;
        let new = rows.keys();

        let is_needed = if new.is_empty() {
            let is_dropped =
                |name: &str| self.target.is_from_binlog() && rows.table.column(name).is_some_and(Column::is_required);

            self.replicates()
                && !old.is_empty()
                && old.iter().all(|name| rows.columns.contains(name) || is_dropped(name))
        } else {
            let is_known = self.replicates() || rows.action == WriteAction::Upsert && !old.is_empty();
            is_known && !is_same_key(old, new) && !details.has_unique_key(new)
        };
        is_needed.then(|| Alteration::SetKey(new.to_vec()))
    }

    fn fits(&self, binding: &Binding<'_>, value: &Value) -> bool {
        let Binding { product, capacity, column, .. } = *binding;

        if let Some(is_parsed) = adoption::parses(binding, value).filter(|_| self.has_shapes) {
            return is_parsed;
        }

        match value {
            _ if !capacity.holds(product, value) => !self.replicates() && capacity.normalizes(product, value),
            _ if !self.replicates() => true,
            Value::Int16(_) | Value::Int32(_) | Value::Int64(_) | Value::Decimal(_) if capacity.is_string() => {
                capacity.holds(product, &value.to_string().into())
            }
            // Without a key, a row is found by its text, which MySQL's `JSON` has not kept.
            Value::String(json)
                if product == Product::MySql && capacity == Capacity::Json && is_json(binding.field) =>
            {
                self.target.layout.key_count() == 0 || !has_rounded_number(json)
            }
            // The copy shows 4.00 where the source does.
            Value::Decimal(number) if product == Product::Postgres => {
                capacity.exact_digits().is_none_or(|(_, scale)| i64::from(number.scale) <= i64::from(scale))
            }
            Value::Bytes(_) => product == Product::Sqlite || !capacity.is_string(),
            Value::String(_) if capacity.is_string() => true,
            Value::String(label) if product == Product::MySql && column.type_word() == "enum" => {
                has_label(column, label)
            }
            Value::String(labels) if self.target.is_from_binlog() && column.type_word() == "set" => {
                labels.split_terminator(',').all(|label| has_label(column, label))
            }
            Value::String(_) => matches!(capacity, Capacity::Other | Capacity::Uuid) || !is_free_text(binding),
            Value::Null | Value::Array(_) => true,
            // MySQL would read a number as the digits of a date.
            _ => !capacity.is_temporal() && capacity != Capacity::Uuid,
        }
    }

    /// Returns whether MySQL cannot index a key column, or would merge keys that the source tells apart.
    fn is_unfit_key(&self, binding: &Binding<'_>, is_new_key: bool) -> bool {
        if binding.product != Product::MySql || !binding.field.is_key || !self.replicates() {
            return false;
        }

        let is_exact = |collation: &String| collation == self.key_collation || collation.ends_with("nopad_bin");
        // An existing key of a MySQL source may have been given the source's own collation.
        let merges_keys = (self.target.change.origin == Some(Origin::Postgres)
            || is_new_key && self.target.is_from_binlog())
            && binding.field.field_type == FieldType::Text
            && binding.capacity.is_string()
            && !binding.column.collation.as_ref().is_none_or(is_exact);

        merges_keys || is_new_key && ["text", "blob"].iter().any(|kind| binding.column.type_word().ends_with(kind))
    }

    fn widen(&self, table: &Table, binding: &Binding<'_>, value: &Value) -> Option<Alteration> {
        let Binding { product, capacity, column, field } = *binding;

        let wider = match is_free_text(binding) {
            true => FieldType::Text,
            false if field.field_type == FieldType::Bytes && matches!(capacity, Capacity::Bytes(_)) => FieldType::Bytes,
            // As text, the stored 1 and 0 would be `true` and `false`.
            false if capacity == Capacity::Boolean && self.replicates() && value.as_i64().is_some() => {
                field.field_type.element().clone()
            }
            false => capacity.widen(product, field.field_type.element(), value),
        };
        let wider = match wider {
            FieldType::Timestamp(_) if self.has_shapes && column.is_zone_aware() => FieldType::ZonedTimestamp,
            wider => wider,
        };
        let source = capacity.longer_string(product, SourceColumn::of(&field.schema), value);
        let brackets = if column.is_array() { "[]" } else { "" };

        let widen_with = |types: NativeTypes<'_>| {
            let type_name = types.for_type(&wider, source, field.is_key) + brackets;
            let planned = Column { base_type: type_name.to_ascii_lowercase(), type_name, ..Column::default() };

            // The length of a MySQL key is limited, so there may be no type for the value.
            let has_length = capacity.is_string() || matches!(capacity, Capacity::Bytes(_));
            let is_futile = has_length && !Capacity::of(product, &planned).holds(product, value);

            (!is_futile).then(|| Alteration::Widen { column: column.clone(), type_name: planned.type_name })
        };

        let types = self.types();
        widen_with(types).or_else(|| widen_with(types.with_longest_key(&self.target.layout.new_columns(), table)))
    }
}

/// Compares the types. Only a column with a modifier needs a check of the values.
fn widen_for_server_text<'a>(
    binding: &Binding<'_>,
    source_type: &str,
    mut values: impl Iterator<Item = &'a Value>,
) -> Option<Alteration> {
    let Binding { product, capacity, column, .. } = *binding;

    let fits = |value: &Value| match value.as_str().filter(|_| column.is_array()) {
        Some(array) => elements(array).all(|element| capacity.holds(product, &element.into())),
        None => capacity.holds(product, value),
    };

    // A capacity cannot express a negative scale.
    let is_limited = column.type_name.contains('(') && !column.type_name.contains(",-");
    let unlimited = || (is_limited && !values.all(fits)).then(|| column.base_type.clone());

    let type_name = server_types::wider(&column.base_type, source_type).or_else(unlimited)?;
    Some(Alteration::Widen { column: column.clone(), type_name })
}

fn elements(array: &str) -> impl Iterator<Item = String> {
    server_text::array_elements(array).map(server_text::unescape)
}

/// Returns whether the source's column is known to be a string, and not a type that is only sent as one.
pub(super) fn is_free_text(binding: &Binding<'_>) -> bool {
    let field = binding.field;

    field.field_type == FieldType::Text
        && ["CHAR", "TEXT"].iter().any(|suffix| SourceColumn::of(&field.schema).type_name.ends_with(suffix))
}

/// Returns whether a field's values are known to be JSON in MySQL.
pub(super) fn is_json(field: &ColumnField) -> bool {
    matches!(field.field_type, FieldType::Json | FieldType::Array(_))
}

/// Checks an `ENUM` or a `SET` of MySQL, whose catalog shows an emoji as `?`.
fn has_label(column: &Column, label: &str) -> bool {
    let shown = label.replace(|letter: char| letter.len_utf8() == 4, "?");

    column.type_name.contains(&format!("'{}'", shown.replace('\\', "\\\\").replace('\'', "''")))
}

fn new_label(column: &Column, labels: &[String], value: &Value) -> Option<Alteration> {
    if let Value::Array(elements) = value {
        return elements.iter().find_map(|element| new_label(column, labels, element));
    }

    let text = value.as_str()?;
    let is_new = |label: &str| labels.iter().all(|known| known != label);
    let is_array_text = column.is_array() && text.starts_with(['{', '[']) && text.ends_with('}');

    let label = match text {
        _ if !is_new(text) => return None,
        array if is_array_text => elements(array).find(|label| is_new(label))?,
        label => label.to_owned(),
    };
    let type_name = column.base_type.trim_end_matches("[]").to_owned();

    Some(Alteration::AddLabel { type_name, label })
}
