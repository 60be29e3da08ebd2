//! Defines schemas, which describe the type and structure of data. A schema is immutable and is shared by reference.

use std::collections::{BTreeMap, HashSet};
use std::mem::Discriminant;
use std::sync::{Arc, LazyLock};

use bytestring::ByteString;

use crate::errors::{ConnectError, Result};
use crate::value::Value;

mod field_index;
pub mod logical;
#[cfg(test)]
mod tests;
mod validation;
pub(crate) use validation::with_location;

use field_index::FieldIndex;
pub use logical::Logical;

/// A shared schema.
pub type SchemaRef = Arc<Schema>;

/// The physical type (Java: `Schema.Type`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaType {
    /// 8-bit signed integer.
    Int8,
    /// 16-bit signed integer.
    Int16,
    /// 32-bit signed integer.
    Int32,
    /// 64-bit signed integer.
    Int64,
    /// 32-bit IEEE 754.
    Float32,
    /// 64-bit IEEE 754.
    Float64,
    /// true or false.
    Boolean,
    /// A UTF-8 string.
    String,
    /// A byte array.
    Bytes,
    /// An array with the given element schema. `None` allows elements of any type. It only occurs in inferred schemas,
    /// for example the schema of the header value `[1, "a"]`.
    Array(Option<SchemaRef>),
    /// A map with the given key and value schemas. `None` has the same meaning as for [`SchemaType::Array`].
    Map(Option<SchemaRef>, Option<SchemaRef>),
    /// A struct with named fields.
    Struct(Vec<Field>),
}

/// A field of a struct schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// The field name.
    pub name: ByteString,
    /// The schema of the field's value.
    pub schema: SchemaRef,
}

/// Describes the type and structure of a value. Created with [`SchemaBuilder`].
///
/// Comparing two references to the same schema is a pointer comparison. Build a schema once and clone the reference
/// instead of rebuilding it for each record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    pub(crate) schema_type: SchemaType,
    pub(crate) optional: bool,
    pub(crate) default: Option<Value>,
    pub(crate) name: Option<ByteString>,
    /// Derived from `name`.
    pub(crate) logical: Option<Logical>,
    pub(crate) version: Option<i32>,
    pub(crate) doc: Option<ByteString>,
    pub(crate) parameters: BTreeMap<String, String>,
    pub(crate) order: ParameterOrder,
    /// Set when the schema is built.
    pub(crate) field_index: FieldIndex,
    /// The `Value` variant that is always valid for this schema, used as a fast path in validation. `None` for arrays,
    /// maps, structs and logical types.
    pub(crate) always_valid_variant: Option<Discriminant<Value>>,
}

/// The parameter names in insertion order. As in Java, the order does not affect schema equality.
#[derive(Debug, Clone, Default)]
pub(crate) struct ParameterOrder(Vec<String>);

impl PartialEq for ParameterOrder {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for ParameterOrder {}

macro_rules! constants {
    ($($name:ident $optional_name:ident $variant:ident),* $(,)?) => {
        $(
            #[doc = concat!("A required ", stringify!($variant), ".")]
            pub static $name: LazyLock<SchemaRef> = LazyLock::new(|| SchemaBuilder::new(SchemaType::$variant).build());
            #[doc = concat!("An optional ", stringify!($variant), ".")]
            pub static $optional_name: LazyLock<SchemaRef> =
                LazyLock::new(|| SchemaBuilder::new(SchemaType::$variant).optional().build());
        )*
    };
}

constants! {
    INT8 OPTIONAL_INT8 Int8,
    INT16 OPTIONAL_INT16 Int16,
    INT32 OPTIONAL_INT32 Int32,
    INT64 OPTIONAL_INT64 Int64,
    FLOAT32 OPTIONAL_FLOAT32 Float32,
    FLOAT64 OPTIONAL_FLOAT64 Float64,
    BOOLEAN OPTIONAL_BOOLEAN Boolean,
    STRING OPTIONAL_STRING String,
    BYTES OPTIONAL_BYTES Bytes,
}

impl SchemaType {
    /// Returns the upper-case type name used by Java.
    pub fn name(&self) -> &'static str {
        match self {
            SchemaType::Int8 => "INT8",
            SchemaType::Int16 => "INT16",
            SchemaType::Int32 => "INT32",
            SchemaType::Int64 => "INT64",
            SchemaType::Float32 => "FLOAT32",
            SchemaType::Float64 => "FLOAT64",
            SchemaType::Boolean => "BOOLEAN",
            SchemaType::String => "STRING",
            SchemaType::Bytes => "BYTES",
            SchemaType::Array(_) => "ARRAY",
            SchemaType::Map(..) => "MAP",
            SchemaType::Struct(_) => "STRUCT",
        }
    }
}

impl Schema {
    /// Returns the physical type.
    pub fn schema_type(&self) -> &SchemaType {
        &self.schema_type
    }

    /// Returns whether null is a valid value.
    pub fn is_optional(&self) -> bool {
        self.optional
    }

    /// Returns the default value, which is used in place of a missing value.
    pub fn default_value(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// Returns the schema name, which also identifies logical types.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Returns the logical type. As in Java, it depends only on the name, not on the physical type.
    pub fn logical(&self) -> Option<Logical> {
        self.logical
    }

    /// Returns the schema version.
    pub fn version(&self) -> Option<i32> {
        self.version
    }

    /// Returns the schema documentation.
    pub fn doc(&self) -> Option<&str> {
        self.doc.as_deref()
    }

    /// Returns the schema parameters, sorted by name.
    pub fn parameters(&self) -> &BTreeMap<String, String> {
        &self.parameters
    }

    /// Iterates over the schema parameters in insertion order. Java preserves this order, and some formats expose it.
    pub fn parameters_in_order(&self) -> impl Iterator<Item = (&String, &String)> {
        self.order.0.iter().filter_map(|name| self.parameters.get_key_value(name))
    }

    /// Returns the key schema of a map (Java: `keySchema`), or `None` for other types or if it is unspecified.
    pub fn key_schema(&self) -> Option<&SchemaRef> {
        match &self.schema_type {
            SchemaType::Map(keys, _) => keys.as_ref(),
            _ => None,
        }
    }

    /// Returns the element schema of an array or the value schema of a map (Java: `valueSchema`), or `None` for other
    /// types or if it is unspecified.
    pub fn value_schema(&self) -> Option<&SchemaRef> {
        match &self.schema_type {
            SchemaType::Array(values) | SchemaType::Map(_, values) => values.as_ref(),
            _ => None,
        }
    }

    /// Returns the fields of a struct, or an empty slice for other types.
    pub fn fields(&self) -> &[Field] {
        match &self.schema_type {
            SchemaType::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// Looks up a struct field by name and returns it with its index.
    #[inline]
    pub fn field(&self, name: &str) -> Option<(usize, &Field)> {
        let fields = self.fields();
        self.field_index.position(fields.iter().map(|field| &field.name), name).map(|index| (index, &fields[index]))
    }
}

/// Builds a schema (Java: `SchemaBuilder`).
#[derive(Debug, Clone)]
pub struct SchemaBuilder(Schema);

impl SchemaBuilder {
    /// Starts a required schema of the given type.
    pub fn new(schema_type: SchemaType) -> Self {
        SchemaBuilder(Schema {
            always_valid_variant: validation::always_valid_variant(&schema_type),
            schema_type,
            optional: false,
            default: None,
            name: None,
            logical: None,
            version: None,
            doc: None,
            parameters: BTreeMap::new(),
            order: ParameterOrder::default(),
            field_index: FieldIndex::default(),
        })
    }

    /// Starts a schema with the type, name, version, documentation and parameters of `schema`. The new schema is
    /// required and has no default.
    pub fn like(schema: &Schema) -> Self {
        SchemaBuilder(Schema { optional: false, default: None, ..schema.clone() })
    }

    /// Starts an array schema.
    pub fn array(elements: impl Into<Option<SchemaRef>>) -> Self {
        Self::new(SchemaType::Array(elements.into()))
    }

    /// Starts a map schema.
    pub fn map(keys: impl Into<Option<SchemaRef>>, values: impl Into<Option<SchemaRef>>) -> Self {
        Self::new(SchemaType::Map(keys.into(), values.into()))
    }

    /// Starts a struct schema. Add fields with [`SchemaBuilder::field`].
    pub fn new_struct() -> Self {
        Self::new(SchemaType::Struct(Vec::new()))
    }

    /// Makes the schema optional, which allows null values.
    pub fn optional(mut self) -> Self {
        self.0.optional = true;
        self
    }

    /// Sets the default value, which is used in place of a missing value.
    pub fn default_value(mut self, value: impl Into<Value>) -> Self {
        self.0.default = Some(value.into());
        self
    }

    /// Sets the name.
    pub fn name(mut self, name: impl Into<ByteString>) -> Self {
        let name = name.into();
        self.0.logical = Logical::of_name(&name);
        self.0.always_valid_variant =
            self.0.logical.is_none().then(|| validation::always_valid_variant(&self.0.schema_type)).flatten();
        self.0.name = Some(name);
        self
    }

    /// Sets the version.
    pub fn version(mut self, version: i32) -> Self {
        self.0.version = Some(version);
        self
    }

    /// Sets the documentation.
    pub fn doc(mut self, doc: impl Into<ByteString>) -> Self {
        self.0.doc = Some(doc.into());
        self
    }

    /// Sets a schema parameter.
    pub fn parameter(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name = name.into();
        if self.0.parameters.insert(name.clone(), value.into()).is_none() {
            self.0.order.0.push(name);
        }
        self
    }

    /// Adds a field to a struct schema. Panics if the schema is not a struct.
    pub fn field(mut self, name: impl Into<ByteString>, schema: SchemaRef) -> Self {
        match &mut self.0.schema_type {
            SchemaType::Struct(fields) => fields.push(Field { name: name.into(), schema }),
            other => panic!("{other:?} has no fields"),
        }
        self
    }

    /// Builds the schema. Panics if [`SchemaBuilder::try_build`] would return an error, so use that method if names or
    /// defaults come from input data.
    pub fn build(self) -> SchemaRef {
        match self.try_build() {
            Ok(schema) => schema,
            Err(error) => panic!("{error}"),
        }
    }

    /// Builds the schema. Returns a `Data` error if a field name is empty or duplicated, or if the default value does
    /// not match the schema.
    pub fn try_build(mut self) -> Result<SchemaRef> {
        self.0.field_index = FieldIndex::from_names(self.0.fields().iter().map(|field| &field.name));
        let mut names = HashSet::new();
        for field in self.0.fields() {
            if field.name.is_empty() {
                return Err(ConnectError::data("struct field names must not be empty"));
            }
            if !names.insert(&field.name) {
                return Err(ConnectError::data(format!("the struct has two fields named {}", field.name)));
            }
        }
        if let Some(default) = &self.0.default {
            self.0.validate(default).map_err(|error| ConnectError::data(format!("invalid default value: {error}")))?;
        }
        Ok(Arc::new(self.0))
    }
}
