//! Finds out from its schema what a field holds.

use connect_api::{Logical, Schema, SchemaType};

use crate::server_text;
use crate::temporal::TimeUnit;

/// The meaning of a field's values, regardless of how the source's settings encode them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FieldType {
    Boolean,
    Int16,
    Int32,
    Int64,
    /// MySQL's `BIGINT UNSIGNED`, whose upper half arrives as negative numbers.
    UnsignedInt64,
    Float32,
    Float64,
    /// A decimal, with its precision and scale if both are fixed.
    Decimal(Option<(u32, u32)>),
    Text,
    /// PostgreSQL's own text for a value of this type. See [`server_text`].
    ServerText(String),
    Json,
    Uuid,
    Bytes,
    /// Bytes that are probably the text of a type that the source does not know.
    Opaque,
    /// A bit string, with its length if that is fixed.
    Bits(Option<u32>),
    Date,
    Time(TimeUnit),
    ZonedTime,
    Timestamp(TimeUnit),
    ZonedTimestamp,
    Interval(TimeUnit),
    Geometry,
    SparseVector,
    Array(Box<FieldType>),
}

/// The original column, which a source describes if `column.propagate.source.type` selects it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SourceColumn<'a> {
    /// The name, before it was adjusted for Avro.
    pub name: Option<&'a str>,
    /// The type in upper case, or an empty string. PostgreSQL's array types start with an underscore.
    pub type_name: &'a str,
    /// The length or precision, if it is limited.
    pub length: Option<u32>,
    pub scale: Option<u32>,
}

impl<'a> SourceColumn<'a> {
    pub fn of(schema: &'a Schema) -> SourceColumn<'a> {
        let text = |name: &str| schema.parameters().get(name).map(String::as_str);

        SourceColumn {
            name: text("__debezium.source.column.name"),
            type_name: text("__debezium.source.column.type").unwrap_or_default(),
            length: size(schema, "__debezium.source.column.length").filter(|length| *length > 0),
            scale: size(schema, "__debezium.source.column.scale"),
        }
    }
}

/// Reads a size from a parameter. Sizes beyond PostgreSQL's longest `varchar` stand for no limit.
fn size(schema: &Schema, parameter: &str) -> Option<u32> {
    const SIZE_MAX: u32 = 10 << 20;

    schema.parameters().get(parameter)?.parse().ok().filter(|size| *size <= SIZE_MAX)
}

impl FieldType {
    /// Returns the type of a field. Maps and unknown structs count as JSON.
    pub fn of(schema: &Schema) -> FieldType {
        FieldType::with_source_type(schema, SourceColumn::of(schema).type_name)
    }

    /// Returns whether a schema, or its element schema, is one of Debezium's own types.
    pub fn is_debezium_type(schema: &Schema) -> bool {
        match schema.schema_type() {
            SchemaType::Array(Some(elements)) if schema.name().is_none() => FieldType::is_debezium_type(elements),
            _ => schema.name().is_some_and(|name| name.starts_with("io.debezium.")),
        }
    }

    /// Returns the type of an array's elements, or else the type itself.
    pub fn element(&self) -> &FieldType {
        if let FieldType::Array(elements) = self { elements.element() } else { self }
    }

    fn with_source_type(schema: &Schema, source_type: &str) -> FieldType {
        if let Some(named) = FieldType::named(schema, source_type) {
            return named;
        }

        let is_binary = || ["BYTEA", "BLOB", "BINARY"].iter().any(|name| source_type.contains(name));
        match schema.schema_type() {
            SchemaType::Boolean => FieldType::Boolean,
            SchemaType::Int8 | SchemaType::Int16 => FieldType::Int16,
            SchemaType::Int32 => FieldType::Int32,
            SchemaType::Int64 if source_type.starts_with("BIGINT UNSIGNED") => FieldType::UnsignedInt64,
            SchemaType::Int64 => FieldType::Int64,
            SchemaType::Float32 => FieldType::Float32,
            SchemaType::Float64 => FieldType::Float64,
            SchemaType::String => FieldType::Text,
            SchemaType::Bytes if source_type.is_empty() || is_binary() => FieldType::Bytes,
            SchemaType::Bytes => FieldType::Opaque,
            SchemaType::Array(Some(elements)) => {
                FieldType::Array(Box::new(FieldType::with_source_type(elements, source_type)))
            }
            SchemaType::Array(None) | SchemaType::Map(..) | SchemaType::Struct(_) => FieldType::Json,
        }
    }

    fn named(schema: &Schema, source_type: &str) -> Option<FieldType> {
        use TimeUnit::{Micros, Millis, Nanos};

        if let Some(type_name) = server_text::type_name(schema) {
            return Some(FieldType::ServerText(type_name.to_owned()));
        }

        if let Some(logical) = schema.logical() {
            let digits = || size(schema, "connect.decimal.precision").zip(size(schema, "scale"));
            return Some(match logical {
                Logical::Decimal => FieldType::Decimal(digits()),
                Logical::Date => FieldType::Date,
                Logical::Time => FieldType::Time(Millis),
                Logical::Timestamp => FieldType::Timestamp(Millis),
            });
        }

        Some(match schema.name()?.strip_prefix("io.debezium.")? {
            "time.Date" | "time.IsoDate" | "time.StructuredDate" => FieldType::Date,
            "time.Time" => FieldType::Time(Millis),
            "time.MicroTime" => FieldType::Time(Micros),
            "time.NanoTime" | "time.IsoTime" | "time.StructuredTime" => FieldType::Time(Nanos),
            "time.ZonedTime" | "time.StructuredZonedTime" => FieldType::ZonedTime,
            "time.Timestamp" => FieldType::Timestamp(Millis),
            "time.MicroTimestamp" => FieldType::Timestamp(Micros),
            "time.NanoTimestamp" | "time.IsoTimestamp" | "time.StructuredTimestamp" => FieldType::Timestamp(Nanos),
            "time.ZonedTimestamp" | "time.StructuredZonedTimestamp" => FieldType::ZonedTimestamp,
            "time.MicroDuration" => FieldType::Interval(Micros),
            "time.NanoDuration" | "time.Interval" | "time.StructuredDuration" => FieldType::Interval(Nanos),
            "data.VariableScaleDecimal" => FieldType::Decimal(None),
            "data.Json" => FieldType::Json,
            "data.Uuid" => FieldType::Uuid,
            "data.Bits" => FieldType::Bits(size(schema, "length").filter(|_| !source_type.ends_with("VARBIT"))),
            "data.SparseDoubleVector" => FieldType::SparseVector,
            name if name.starts_with("data.geometry.") => FieldType::Geometry,
            _ => return None,
        })
    }
}
