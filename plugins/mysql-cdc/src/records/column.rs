//! Applies the column rules to one column.

use std::sync::Arc;

use connect_api::{Bytes, Decimal, Result, Schema, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use connect_capture::{
    ColumnName, ColumnRules, ColumnSize, ColumnTransform, NameMode, Origins, SOURCE_TYPE, TransformRule,
};
use twox_hash::XxHash3_64;

use super::IntegerModes;
use super::history::TableHistory;
use crate::table::{Column, ColumnType, TableName};

/// A column and the rules that apply to it.
pub(super) struct RuledColumn<'a> {
    pub column: &'a Column,
    pub origins: Origins,
    pub is_included: bool,
    /// Whether it is omitted only because it is computed from a hidden column.
    pub is_derived: bool,
    pub rule: Option<&'a TransformRule>,
    /// The schema without the effects of the rules.
    pub schema: SchemaRef,
    type_name: String,
    modes: IntegerModes,
}

/// A column that has a field in the events.
pub(crate) struct SentColumn {
    /// Its index in the table's definition.
    pub index: usize,
    pub field: String,
    pub schema: SchemaRef,
    /// Whether it is masked, hashed or truncated.
    pub is_changed: bool,
    transform: Option<ColumnTransform>,
    size: ColumnSize,
}

/// How a column's values become its field's values.
#[derive(Default)]
pub(crate) struct SentField {
    /// The column's index in the table's definition.
    pub column: usize,
    /// Describes its mask, hash or truncation, and is empty without one.
    pub rule: String,
    /// A hash is cut to the length of its column.
    pub is_hashed: bool,
}

impl<'a> RuledColumn<'a> {
    pub fn new(
        rules: &'a ColumnRules,
        modes: IntegerModes,
        history: &TableHistory,
        table: &TableName,
        column: &'a Column,
    ) -> Self {
        let table = table.to_string();
        let origins = history.origins(rules, &table, &column.name);
        let type_name = type_name(&column.column_type);
        let schema = modes.column_schema(column).build();

        let name = ColumnName { table: &table, name: &column.name, type_name: &type_name, origins: Some(&origins) };
        let rule = rules.rule(name, *schema.schema_type() == SchemaType::Bytes);

        // The successor of a masked column may have a type that no mask fits.
        let escapes_mask = rule.is_some_and(|it| it.transform.is_mask() && !it.transform.changes(schema.schema_type()))
            && history.is_hidden_by_rename(rules, &table, &column.name);

        let is_masked = rule.is_some_and(|it| it.transform.is_mask() && it.transform.changes(schema.schema_type()));
        let is_listed = rules.includes(name) && !escapes_mask;
        let is_derived = is_listed && !is_masked && history.is_derived(rules, &table, &column.name);

        RuledColumn {
            column,
            is_included: is_listed && !is_derived,
            is_derived,
            origins,
            rule,
            schema,
            type_name,
            modes,
        }
    }

    pub fn to_sent(&self, index: usize, field_names: NameMode, default: Option<Value>) -> Result<SentColumn> {
        let rule = self.rule.map(|rule| &rule.transform);
        let transform = rule.filter(|it| it.changes(self.schema.schema_type()) && self.schema.logical().is_none());

        let mut schema = self.modes.column_schema(self.column);
        let mut size = size(&self.column.column_type);

        if transform.is_some() && size.length == ColumnSize::NO_LENGTH {
            size.length = i32::MAX;
        }

        // A changed string is not valid as JSON, a label or a time.
        if transform.is_some() && *self.schema.schema_type() == SchemaType::String {
            schema = SchemaBuilder::new(SchemaType::String).parameter(SOURCE_TYPE, "TEXT");

            if self.schema.is_optional() {
                schema = schema.optional();
            }
        }

        if let Some(rule) = transform.or(rule.filter(|it| matches!(it, ColumnTransform::PropagateSourceType))) {
            let name = ColumnName { table: "", name: &self.column.name, type_name: &self.type_name, origins: None };
            schema = rule.annotate_schema(schema, name, size);
        }

        if let Some(default) = default {
            schema = schema.default_value(default);
        }

        Ok(SentColumn {
            index,
            field: field_names.field(&self.column.name),
            schema: schema.try_build()?,
            is_changed: transform.is_some(),
            transform: transform.cloned(),
            size,
        })
    }
}

impl SentColumn {
    pub(super) fn apply(&self, value: Value) -> std::result::Result<Value, &'static str> {
        // A struct carries its schema, which must have the parameters that the rules have added.
        if let Value::Struct(geometry) = value {
            let (_, fields) = Arc::unwrap_or_clone(geometry).into_parts();
            return Struct::from_values(self.schema.clone(), fields).map(Value::from).map_err(|_| "not a geometry");
        }

        match &self.transform {
            None => Ok(value),
            Some(ColumnTransform::Mask(mask)) => Ok(Value::String(mask.clone())),
            Some(transform) => transform.apply(value, self.size),
        }
    }

    pub(super) fn to_field(&self) -> SentField {
        SentField {
            column: self.index,
            rule: self.transform.as_ref().and_then(ColumnTransform::describe).unwrap_or_default(),
            is_hashed: matches!(self.transform, Some(ColumnTransform::Hash(_))),
        }
    }
}

impl SentField {
    /// Hashes what determines the field's values. The result is stored, so another string would copy tables again.
    pub fn fingerprint(&self, column_type: &ColumnType) -> u32 {
        let sql_type = match column_type {
            ColumnType::Enum { .. } | ColumnType::Set { .. } => type_name(column_type),
            _ => column_type.sql(),
        };

        stable_hash(&format!("{sql_type};{}", self.rule))
    }
}

pub(super) fn stable_hash(text: &str) -> u32 {
    XxHash3_64::oneshot(text.as_bytes()) as u32
}

/// Returns a substitute for the unknown value of a required column.
pub(crate) fn zero_value(schema: &Schema) -> Value {
    if let Some(scale) = schema.parameters().get("scale").and_then(|scale| scale.parse().ok()) {
        return Value::Decimal(Arc::new(Decimal { unscaled: 0.into(), scale }));
    }

    match schema.schema_type() {
        SchemaType::Boolean => Value::Boolean(false),
        SchemaType::Int8 => Value::Int8(0),
        SchemaType::Int16 => Value::Int16(0),
        SchemaType::Int32 => Value::Int32(0),
        SchemaType::Int64 => Value::Int64(0),
        SchemaType::Float32 => Value::Float32(0.0),
        SchemaType::Float64 => Value::Float64(0.0),
        SchemaType::String => Value::text(""),
        SchemaType::Bytes => Value::Bytes(Bytes::new()),
        SchemaType::Array(_) => Value::Array(Arc::default()),
        // These are always optional.
        SchemaType::Map(..) | SchemaType::Struct(_) => Value::Null,
    }
}

/// Returns the type without its arguments.
fn type_name(column_type: &ColumnType) -> String {
    column_type.sql().split('(').next().unwrap_or_default().to_owned()
}

fn size(column_type: &ColumnType) -> ColumnSize {
    let (length, scale) = match *column_type {
        ColumnType::Char { length, .. }
        | ColumnType::VarChar { length, .. }
        | ColumnType::Binary { length }
        | ColumnType::VarBinary { length }
        | ColumnType::Vector { dimensions: length } => (i32::try_from(length).unwrap_or(i32::MAX), 0),
        ColumnType::Decimal { precision, scale } => (precision.into(), scale.into()),
        ColumnType::Bit { bits } => (bits.into(), 0),
        ColumnType::Time { precision } | ColumnType::DateTime { precision } | ColumnType::Timestamp { precision }
            if precision > 0 =>
        {
            (precision.into(), 0)
        }
        _ => (ColumnSize::NO_LENGTH, 0),
    };

    ColumnSize { length, scale }
}
