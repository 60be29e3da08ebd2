//! Converts rows to structs or to the cells of a block, using a schema and column parsers that are built once.
//!
//! TOAST is PostgreSQL's storage for large values. The server omits such a value from an update that did not change it.

use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{ByteString, ConnectError, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use connect_capture::{ColumnName, ColumnSize, ColumnTransform, SOURCE_TYPE, check_cell_size};
use connect_change_events::Placeholder;
use connect_change_events::block::CellWriter;
use connect_change_events::server_text::{array_elements, unescape};

use super::SET_FULL_IDENTITY;
use super::definition::{
    COLUMN_EXCLUDE_LIST, EVENT_CONVERTING_FAILURE_HANDLING_MODE, INTERVAL_HANDLING_MODE, MESSAGE_KEY_COLUMNS,
};
use super::format::ValueFormat;
use super::modes::{FailureMode, IntervalMode};
use super::settings::RecordSettings;
use super::types::TypeCatalog;
use crate::{Column, ColumnDetails, Datum};

/// Converts a subset of a table's columns to a struct.
pub(super) struct RowReader {
    /// The schema-qualified table name, for error messages.
    table: String,
    schema: SchemaRef,
    columns: Vec<ColumnReader>,
}

/// Converts the values of one column.
pub(super) struct ColumnReader {
    /// The column's index in a row.
    pub index: usize,
    pub column: String,
    pub type_name: String,
    field: String,
    schema: SchemaRef,
    pub value_format: ValueFormat,
    size: ColumnSize,
    /// The value to use for null.
    null_value: Value,
    /// The placeholder for an unchanged TOAST value.
    unavailable: Option<Value>,
    pub transform: Option<ColumnTransform>,
    /// The mask that replaces every value, including null.
    mask: Option<Value>,
    /// Whether the column is neither masked, hashed, truncated nor checked for months.
    is_unchanged_by_rules: bool,
    /// How to handle values that cannot be converted.
    failure_mode: FailureMode,
    /// Whether a conversion failure has been logged.
    has_warned: AtomicBool,
    /// Whether the warning about an unchanged value without a placeholder is still to be logged.
    should_warn_unavailable: AtomicBool,
    is_in_key: bool,
    is_exact: bool,
    rejects_months: bool,
}

impl RowReader {
    /// Fails if the column names or defaults do not form a valid schema.
    pub fn new(table: &str, schema: SchemaBuilder, columns: Vec<ColumnReader>) -> connect_api::Result<RowReader> {
        let add = |schema: SchemaBuilder, column: &ColumnReader| schema.field(&*column.field, column.schema.clone());
        let schema = columns.iter().fold(schema, add).try_build().map_err(|error| {
            ConnectError::config(format!(
                "cannot build a schema for the table {table}: {error}. Exclude or rename the column"
            ))
        })?;
        Ok(RowReader { table: table.to_owned(), schema, columns })
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns an enum label in the row that the schema does not list.
    pub fn unknown_enum_label<'a>(&self, row: &'a [Datum]) -> Option<&'a str> {
        self.columns.iter().find_map(|column| {
            let labels = column.value_format.enum_labels()?;
            let Some(Datum::Text(text)) = row.get(column.index) else { return None };
            let text = str::from_utf8(text).ok()?;

            match column.value_format {
                ValueFormat::Enum(_) => labels.iter().all(|known| known != text).then_some(text),
                _ => array_elements(text).find(|element| !labels.contains(&unescape(element))),
            }
        })
    }

    pub fn columns(&self) -> &[ColumnReader] {
        &self.columns
    }

    pub fn has_enum_arrays(&self) -> bool {
        self.columns.iter().any(|column| column.value_format.is_enum_array())
    }

    /// Returns whether an enum array in the row contains a null.
    pub fn has_null_element(&self, row: &[Datum]) -> bool {
        self.columns.iter().filter(|column| column.value_format.is_enum_array()).any(|column| {
            matches!(column.read(row, None), Ok(Value::Array(elements)) if elements.iter().any(Value::is_null))
        })
    }

    /// Converts a row to a struct. Unchanged TOAST values are taken from `before` if available.
    pub fn read(&self, row: &[Datum], before: Option<&[Datum]>) -> connect_api::Result<Value> {
        let mut values = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            values.push(self.read_value(column, row, before)?);
        }
        Struct::from_values(self.schema.clone(), values).map(Value::from).map_err(|error| {
            let table = &self.table;
            ConnectError::data(format!("a row of the table {table} does not match its schema")).caused_by(error)
        })
    }

    /// Appends the values that [`RowReader::read`] returns to a block.
    #[inline]
    pub fn write(
        &self,
        row: &[Datum],
        before: Option<&[Datum]>,
        cells: &mut CellWriter<'_>,
    ) -> connect_api::Result<()> {
        for column in &self.columns {
            if let Some(Datum::Text(text)) = column.datum(row, before).filter(|_| column.is_unchanged_by_rules) {
                check_cell_size(text.len())?;

                if str::from_utf8(text).is_ok_and(|text| column.value_format.write_directly(text, cells)) {
                    continue;
                }
            }

            let value = self.read_value(column, row, before)?;
            if !value.is_null() || column.schema.default_value().is_none() {
                column.schema.validate(&value)?;
            }
            cells.push(&value);
        }
        Ok(())
    }

    /// Returns the fields for which an update has only a placeholder that a sink would recognize in an event.
    pub fn omitted_fields(&self, row: &[Datum], before: Option<&[Datum]>, placeholder: &Placeholder) -> Vec<usize> {
        let has_placeholder = |column: &ColumnReader| {
            column.is_omitted(row, before) && column.read(row, before).is_ok_and(|value| placeholder.matches(&value))
        };

        (0..self.columns.len()).filter(|field| has_placeholder(&self.columns[*field])).collect()
    }

    #[inline]
    fn read_value(&self, column: &ColumnReader, row: &[Datum], before: Option<&[Datum]>) -> connect_api::Result<Value> {
        let value = column.read(row, before).or_else(|reason| self.handle_failure(column, reason))?;

        if column.should_warn_unavailable.load(Ordering::Relaxed) && column.is_omitted(row, before) {
            self.warn_unavailable(column);
        }
        Ok(value)
    }

    #[cold]
    fn warn_unavailable(&self, column: &ColumnReader) {
        column.should_warn_unavailable.store(false, Ordering::Relaxed);
        tracing::warn!(
            table = self.table,
            column = column.column,
            "an update omits an unchanged TOAST value whose type has no placeholder, so the record does not have the \
             real value. {SET_FULL_IDENTITY}"
        );
    }

    /// Handles a value that cannot be converted. Returns null if the settings and the column allow it.
    #[cold]
    fn handle_failure(&self, column: &ColumnReader, reason: &str) -> connect_api::Result<Value> {
        if column.failure_mode == FailureMode::Fail || !column.schema.is_optional() {
            return Err(self.conversion_error(column, reason));
        }
        if column.failure_mode == FailureMode::Warn && !column.has_warned.swap(true, Ordering::Relaxed) {
            let (table, ColumnReader { column, type_name, .. }) = (&self.table, column);
            tracing::warn!(
                table,
                column,
                type_name,
                reason,
                "cannot convert a value; sending null. Further failures in this column are not logged"
            );
        }
        Ok(Value::Null)
    }

    fn conversion_error(&self, column: &ColumnReader, reason: &str) -> ConnectError {
        let remedy = if column.rejects_months {
            format!(
                "Set {INTERVAL_HANDLING_MODE}=string to keep months, or {INTERVAL_HANDLING_MODE}=numeric to accept an \
                 average month"
            )
        } else if column.is_in_key {
            format!("The column is part of the record key; choose other columns with {MESSAGE_KEY_COLUMNS}")
        } else if column.schema.is_optional() {
            format!(
                "Set {EVENT_CONVERTING_FAILURE_HANDLING_MODE}=warn to send null for such values, or add the column to \
                 {COLUMN_EXCLUDE_LIST}"
            )
        } else {
            format!(
                "The column is NOT NULL, so {EVENT_CONVERTING_FAILURE_HANDLING_MODE}=warn cannot send null for it. \
                 Drop the constraint and set that mode, or add the column to {COLUMN_EXCLUDE_LIST}"
            )
        };
        let (table, ColumnReader { column, type_name, .. }) = (&self.table, column);
        ConnectError::data(format!(
            "a value of the column {column} of the table {table}, whose type is {type_name}, cannot be read: {reason}. \
             {remedy}"
        ))
    }
}

impl ColumnReader {
    /// Creates the reader. Returns `None` if the column's type is omitted from records. Key columns are never masked,
    /// because different rows would then share a key.
    pub fn new(
        settings: &RecordSettings,
        types: &TypeCatalog,
        name: ColumnName<'_>,
        (index, column): (usize, &Column),
        is_in_key: bool,
        allows_null_elements: bool,
    ) -> connect_api::Result<Option<ColumnReader>> {
        // The sink reads a key with the schema of the row's field, so both need the same format.
        let transform = settings.rule(name, column, types).map(|rule| &rule.transform);
        let (value_format, size) = settings.value_format(column, types, transform);
        let transform = transform.filter(|_| !is_in_key).cloned();

        // Keep a key column of an unknown type as bytes, because different rows would share a key without it.
        let value_format = value_format.or_else(|| is_in_key.then_some(ValueFormat::Unknown(settings.modes.binary)));
        let Some(value_format) = value_format else { return Ok(None) };
        let details = column.details.as_ref();
        let table = name.table;
        let mut schema =
            if allows_null_elements { value_format.schema_with_null_elements() } else { value_format.schema() };
        if let Some(transform) = &transform {
            // A mask is not valid as JSON, a UUID or a time, so the copy's column has to be text.
            let is_string = *value_format.schema().build().schema_type() == SchemaType::String;
            if (settings.rules.is_for_copy() || settings.is_exact) && transform.is_mask() && is_string {
                schema = SchemaBuilder::new(SchemaType::String).parameter(SOURCE_TYPE, "TEXT");
            }

            schema = transform.annotate_schema(schema, name, size);
        }

        // The catalog can be ahead of the log, so a row may have a null in a column that is NOT NULL by now.
        let is_nullable = (settings.is_exact && !is_in_key) || details.is_none_or(|details| details.is_nullable);
        if is_nullable {
            schema = schema.optional();
        }
        if let Some(default) = details.and_then(|details| value_format.default_value(details)) {
            schema = schema.default_value(default);
        }
        let schema = schema.try_build().map_err(|error| {
            ConnectError::config(format!("the column {} of the table {table} has no schema: {error}", column.name))
        })?;
        let mask = match &transform {
            Some(ColumnTransform::Mask(mask)) if *schema.schema_type() == SchemaType::String => {
                Some(mask.clone().into())
            }
            _ => None,
        };
        let default = schema.default_value().cloned();
        let null_value =
            if is_nullable { Value::Null } else { default.unwrap_or_else(|| value_format.fallback(&schema)) };
        let rejects_months =
            settings.rejects_months && matches!(value_format, ValueFormat::Interval(IntervalMode::Number));

        Ok(Some(ColumnReader {
            rejects_months,
            index,
            column: column.name.clone(),
            type_name: name.type_name.to_owned(),
            field: settings.field_names.field(&column.name),
            unavailable: value_format.unavailable(&schema, &settings.placeholder),
            should_warn_unavailable: AtomicBool::new(value_format.lacks_placeholder()),
            is_in_key,
            is_exact: settings.is_exact,
            schema,
            value_format,
            size,
            null_value,
            is_unchanged_by_rules: !rejects_months
                && matches!(transform, None | Some(ColumnTransform::PropagateSourceType)),
            transform,
            mask,
            // A null key column could give different rows the same key.
            failure_mode: if is_in_key { FailureMode::Fail } else { settings.failure_mode },
            has_warned: AtomicBool::new(false),
        }))
    }

    /// Returns whether the schema's default is this value, which is in PostgreSQL's text format.
    pub fn has_default(&self, text: Option<&str>) -> bool {
        match (self.schema.default_value(), text) {
            (Some(default), Some(text)) => {
                self.value_format.parse(&self.schema, &ByteString::from(text)).is_ok_and(|value| value == *default)
            }
            (default, text) => default.is_none() && text.is_none(),
        }
    }

    /// Returns whether the row's value is a null that a converter may replace.
    pub fn is_null_with_default(&self, row: &[Datum]) -> bool {
        matches!(row.get(self.index), Some(Datum::Null)) && self.schema.is_optional() && !self.has_default(None)
    }

    /// Returns whether a row that has been converted lost this value, or the bounds of its array.
    pub fn has_lost_value(&self, row: &[Datum]) -> bool {
        let Some(Datum::Text(text)) = row.get(self.index) else { return false };
        let has_bounds = matches!(self.value_format, ValueFormat::Array(_)) && text.starts_with(b"[");

        has_bounds || (self.has_warned.load(Ordering::Relaxed) && self.read(row, None).is_err())
    }

    pub fn has_placeholder(&self) -> bool {
        !self.value_format.lacks_placeholder()
    }

    pub fn is_omitted(&self, row: &[Datum], before: Option<&[Datum]>) -> bool {
        self.datum(row, before) == Some(&Datum::Unchanged)
    }

    /// Returns the column's datum. An unchanged TOAST value is taken from the old row if that has it.
    fn datum<'a>(&self, row: &'a [Datum], before: Option<&'a [Datum]>) -> Option<&'a Datum> {
        let datum = row.get(self.index)?;
        let old_datum = match datum {
            Datum::Unchanged => before.and_then(|before| before.get(self.index)),
            Datum::Null | Datum::Text(_) => None,
        };
        Some(old_datum.filter(|old_datum| matches!(old_datum, Datum::Text(_))).unwrap_or(datum))
    }

    fn read(&self, row: &[Datum], before: Option<&[Datum]>) -> Result<Value, &'static str> {
        if let Some(mask) = &self.mask {
            return Ok(mask.clone());
        }
        let value = match self.datum(row, before).ok_or("the row has fewer values than the table has columns")? {
            Datum::Null => return Ok(self.null_value.clone()),
            Datum::Unchanged => self
                .unavailable
                .clone()
                .ok_or("the server did not send the value, and its type cannot hold the placeholder")?,
            Datum::Text(text) => {
                let text = ByteString::try_from(text.clone())
                    .map_err(|_| "it is not valid UTF-8, which a SQL_ASCII database allows")?;

                if self.rejects_months && (text.contains("mon") || text.contains("year")) {
                    return Err("it has months, which are no fixed number of microseconds");
                }
                self.value_format.parse(&self.schema, &text)?
            }
        };
        match &self.transform {
            // The sink would store a hashed or truncated placeholder.
            Some(transform) if !(self.is_exact && self.is_omitted(row, before)) => transform.apply(value, self.size),
            _ => Ok(value),
        }
    }
}

/// Returns the names by which settings refer to a column.
pub(super) fn column_name<'a>(table: &'a str, column: &'a Column) -> ColumnName<'a> {
    let type_name = column.details.as_ref().map_or("unknown", type_name);
    ColumnName { table, name: &column.name, type_name, origins: None }
}

/// Returns the type name that the JDBC driver reports, which uses the serial types for sequence-backed integers.
fn type_name(details: &ColumnDetails) -> &str {
    let is_serial = details.default.as_deref().is_some_and(|default| default.contains("nextval("));
    match details.type_name.as_str() {
        "int2" if is_serial => "smallserial",
        "int4" if is_serial => "serial",
        "int8" if is_serial => "bigserial",
        name => name,
    }
}
