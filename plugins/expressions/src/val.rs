//! Defines the values of expressions, and reads them from Connect data.

use std::sync::Arc;

use connect_api::{ByteString, Bytes, Decimal, Field, SchemaAndValue, SchemaRef, Value};
use connect_transforms::support::{NullPolicy, map_get};

use crate::budget::Budget;
use crate::decimal;
use crate::error::Result;
use crate::temporal::{DAY, MILLISECOND, Temporal};

/// The type names that an expression can compare with the result of `type`.
pub const TYPE_NAMES: [&str; 9] = ["null_type", "bool", "int", "double", "decimal", "string", "bytes", "list", "map"];

/// A value of an expression. It is cheap to clone.
#[derive(Debug, Clone)]
pub enum Val {
    Null,
    Bool(bool),
    Int(i64),
    Double(f64),
    Decimal(Arc<Decimal>),
    String(ByteString),
    Bytes(Bytes),
    /// Nanoseconds since 1970.
    Timestamp(i128),
    /// Nanoseconds.
    Duration(i128),
    List(Arc<Vec<Val>>),
    Map(Arc<Vec<(Val, Val)>>),
    /// An array, map or struct of the record. Its contents are converted only when they are read.
    Data(SchemaAndValue),
}

/// A value within a record, and its schema.
pub type DataRef<'a> = (&'a Value, Option<&'a SchemaRef>);

pub fn data_ref(data: &SchemaAndValue) -> DataRef<'_> {
    (&data.value, data.schema.as_ref())
}

impl Val {
    pub fn string(text: impl Into<ByteString>) -> Val {
        Val::String(text.into())
    }

    pub fn read((value, schema): DataRef) -> Val {
        let integer = |number: i64| match schema.and_then(|schema| Temporal::of(schema)) {
            Some(temporal) => temporal.read(number),
            None => Val::Int(number),
        };

        match value {
            Value::Null => Val::Null,
            Value::Boolean(flag) => Val::Bool(*flag),
            Value::Int8(number) => Val::Int((*number).into()),
            Value::Int16(number) => Val::Int((*number).into()),
            Value::Int32(number) => integer((*number).into()),
            Value::Int64(number) => integer(*number),
            Value::Float32(number) => Val::Double(widen(*number)),
            Value::Float64(number) => Val::Double(*number),
            Value::String(text) => Val::String(text.clone()),
            Value::Bytes(bytes) => Val::Bytes(bytes.clone()),
            Value::Decimal(number) => Val::Decimal(number.clone()),
            Value::Date(days) => Val::Timestamp(i128::from(*days) * DAY),
            Value::Time(ms) => Val::Duration(i128::from(*ms) * MILLISECOND),
            Value::Timestamp(ms) => Val::Timestamp(i128::from(*ms) * MILLISECOND),
            Value::Array(_) | Value::Map(_) => Val::Data(SchemaAndValue::new(schema.cloned(), value.clone())),
            Value::Struct(fields) => match decimal::read_variable_scale(fields) {
                Some(number) => number.into(),
                None => Val::Data(SchemaAndValue::new(fields.schema().clone(), value.clone())),
            },
        }
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Val::Null => "null_type",
            Val::Bool(_) => "bool",
            Val::Int(_) => "int",
            Val::Double(_) => "double",
            Val::Decimal(_) => "decimal",
            Val::String(_) => "string",
            Val::Bytes(_) => "bytes",
            Val::Timestamp(_) => "timestamp",
            Val::Duration(_) => "duration",
            Val::List(_) | Val::Data(SchemaAndValue { value: Value::Array(_), .. }) => "list",
            Val::Map(_) | Val::Data(_) => "map",
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Val::Null)
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Val::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the contents of a string or of bytes.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Val::String(text) => Some(text.as_bytes()),
            Val::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the size of a list or map.
    pub fn item_count(&self) -> Option<usize> {
        match self {
            Val::List(elements) => Some(elements.len()),
            Val::Map(entries) => Some(entries.len()),
            Val::Data(SchemaAndValue { value: Value::Array(elements), .. }) => Some(elements.len()),
            Val::Data(SchemaAndValue { value: Value::Map(entries), .. }) => Some(entries.len()),
            Val::Data(SchemaAndValue { value: Value::Struct(fields), .. }) => Some(fields.values().len()),
            _ => None,
        }
    }

    /// Returns the elements if this is a list.
    pub fn elements(&self, budget: &Budget) -> Result<Option<Arc<Vec<Val>>>> {
        match self {
            Val::List(elements) => Ok(Some(elements.clone())),
            Val::Data(SchemaAndValue { schema, value: Value::Array(elements) }) => {
                budget.spend_items(elements.len())?;
                let read = |element| Val::read((element, element_schema(schema.as_ref())));
                Ok(Some(Arc::new(elements.iter().map(read).collect())))
            }
            _ => Ok(None),
        }
    }

    /// Returns the entries if this is a map or a struct.
    pub fn entries(&self, budget: &Budget) -> Result<Option<Arc<Entries>>> {
        let entries = match self {
            Val::Map(entries) => return Ok(Some(entries.clone())),
            Val::Data(SchemaAndValue { schema, value: Value::Map(entries) }) => {
                budget.spend_items(2 * entries.len())?;
                let keys = schema.as_ref().and_then(|schema| schema.key_schema());
                let values = element_schema(schema.as_ref());
                entries.iter().map(|(key, value)| (Val::read((key, keys)), Val::read((value, values)))).collect()
            }
            Val::Data(SchemaAndValue { value: Value::Struct(data), .. }) => {
                budget.spend_items(2 * data.values().len())?;
                let fields = data.schema().fields().iter().zip(data.values());
                fields
                    .map(|(field, value)| (Val::string(field.name.clone()), Val::read(of_field(field, value))))
                    .collect()
            }
            _ => return Ok(None),
        };

        Ok(Some(Arc::new(entries)))
    }
}

pub type Entries = Vec<(Val, Val)>;

impl From<Decimal> for Val {
    fn from(number: Decimal) -> Val {
        Val::Decimal(Arc::new(number))
    }
}

/// Returns the field of a struct or the entry of a map that has this name.
#[inline]
pub fn member<'a>((value, schema): DataRef<'a>, name: &str, budget: &Budget) -> Result<Option<DataRef<'a>>> {
    match value {
        Value::Struct(data) => {
            Ok(data.schema().field(name).map(|(index, field)| of_field(field, &data.values()[index])))
        }
        Value::Map(entries) => {
            budget.spend(entries.len() / 4)?;
            Ok(map_get(entries, name).map(|value| (value, element_schema(schema))))
        }
        _ => Ok(None),
    }
}

/// Follows a path of names. Returns `None` if one of them is missing.
#[inline]
pub fn lookup<'a>(mut data: DataRef<'a>, path: &[ByteString], budget: &Budget) -> Result<Option<DataRef<'a>>> {
    for name in path {
        let Some(next) = member(data, name, budget)? else { return Ok(None) };
        data = next;
    }

    Ok(Some(data))
}

pub fn element_schema(container: Option<&SchemaRef>) -> Option<&SchemaRef> {
    container.and_then(|schema| schema.value_schema())
}

/// The default replaces null only in a required field. The null of an optional field is real data.
fn of_field<'a>(field: &'a Field, value: &'a Value) -> DataRef<'a> {
    (
        if field.schema.is_optional() { value } else { NullPolicy::Replace.apply(&field.schema, value) },
        Some(&field.schema),
    )
}

/// Converts a float by its decimal digits, so that a field that holds 0.1 equals the literal `0.1`.
pub fn widen(number: f32) -> f64 {
    format!("{number:e}").parse().unwrap_or(number.into())
}
