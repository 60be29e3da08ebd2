//! Defines [`Struct`], the value type of struct schemas.

use crate::errors::{ConnectError, Result};
use crate::schema::{SchemaRef, with_location};
use crate::value::Value;

/// A structured value, with one value for each field of its schema (Java: `Struct`).
#[derive(Debug, Clone)]
pub struct Struct {
    schema: SchemaRef,
    values: Vec<Value>,
    /// Whether all values have been validated. They then remain valid, because `put` validates each new value.
    is_valid: bool,
}

impl PartialEq for Struct {
    fn eq(&self, other: &Self) -> bool {
        self.schema == other.schema && self.values == other.values
    }
}

impl Eq for Struct {}

impl Struct {
    /// Creates a struct in which every field is null.
    pub fn new(schema: SchemaRef) -> Self {
        let values = vec![Value::Null; schema.fields().len()];
        Struct { schema, values, is_valid: false }
    }

    /// Creates a struct from one value per field, in schema order, and validates it like [`Struct::validate`]. This is
    /// cheaper than calling `put` for each field.
    pub fn from_values(schema: SchemaRef, values: Vec<Value>) -> Result<Self> {
        let (field_count, value_count) = (schema.fields().len(), values.len());
        if field_count != value_count {
            return Err(ConnectError::data(format!(
                "the struct has {field_count} fields, but {value_count} values were given"
            )));
        }
        let mut new = Struct { schema, values, is_valid: false };
        new.validate()?;
        new.is_valid = true;
        Ok(new)
    }

    /// Returns the schema.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the values in field order, without applying defaults.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Splits the struct into its schema and values, so that another struct can be built without copying.
    pub fn into_parts(self) -> (SchemaRef, Vec<Value>) {
        (self.schema, self.values)
    }

    /// Returns the value of a field without applying its default, or `None` if the schema has no such field (Java:
    /// `getWithoutDefault`).
    #[inline]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.schema.field(name).map(|(index, _)| &self.values[index])
    }

    /// Returns the value of a field, or its default if the value is null. Returns `None` if the schema has no such
    /// field (Java: `get`).
    pub fn get_or_default(&self, name: &str) -> Option<&Value> {
        let (index, field) = self.schema.field(name)?;
        match &self.values[index] {
            Value::Null => Some(field.schema.default_value().unwrap_or(&Value::Null)),
            value => Some(value),
        }
    }

    /// Sets a field. Returns a `Data` error if the field does not exist or the value does not match its schema. As in
    /// Java, a required field cannot be set to null, but it can be left unset if it has a default.
    pub fn put(&mut self, name: &str, value: impl Into<Value>) -> Result<()> {
        match self.schema.field(name) {
            Some((index, _)) => self.put_at(index, value),
            None => Err(ConnectError::data(format!("the struct has no field named {name}"))),
        }
    }

    /// Like [`Struct::put`], but identifies the field by its zero-based index in the schema.
    pub fn put_at(&mut self, index: usize, value: impl Into<Value>) -> Result<()> {
        let Some(field) = self.schema.fields().get(index) else {
            return Err(ConnectError::data(format!("the struct has no field at index {index}")));
        };
        let value = value.into();
        field.schema.validate(&value).map_err(|error| with_location(&field.name, &error))?;
        self.values[index] = value;
        Ok(())
    }

    /// Like [`Struct::put`], but returns the struct for chaining.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Result<Self> {
        self.put(name, value)?;
        Ok(self)
    }

    /// Validates every field against its schema. Null is allowed if the field is optional or has a default (Java:
    /// `Struct.validate`).
    pub fn validate(&self) -> Result<()> {
        if self.is_valid {
            return Ok(());
        }
        self.schema.fields().iter().zip(&self.values).try_for_each(|(field, value)| {
            if value.is_null() && field.schema.default_value().is_some() {
                return Ok(());
            }
            field.schema.validate(value).map_err(|error| with_location(&field.name, &error))
        })
    }
}
