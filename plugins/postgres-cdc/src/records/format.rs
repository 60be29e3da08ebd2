//! Defines how a column's values are represented in records, and builds the corresponding schemas.

use connect_api::schema::{self, logical};
use connect_api::{SchemaBuilder, SchemaType};
use connect_capture::envelope::enumeration;
use connect_change_events::server_text;

use super::modes::{BinaryMode, DecimalMode, HstoreMode, IntervalMode, TimeUnit};
use super::structured::TemporalKind;

pub(super) const JSON: &str = "io.debezium.data.Json";
pub(super) const UUID: &str = "io.debezium.data.Uuid";
pub(super) const XML: &str = "io.debezium.data.Xml";
pub(super) const LTREE: &str = "io.debezium.data.Ltree";
pub(super) const TSVECTOR: &str = "io.debezium.data.Tsvector";

/// The representation of a column's values, resolved from its type, its type modifier and the settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ValueFormat {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// PostgreSQL's text output, unchanged.
    Text,
    /// The same for any type, with `exact.values`. `usual` is the format without that setting.
    ServerText {
        type_name: String,
        usual: Option<Box<ValueFormat>>,
    },
    /// A string with this logical schema name.
    NamedString(&'static str),
    /// An enum with these labels.
    Enum(Vec<String>),
    Bytes(BinaryMode),
    /// The bytes of the text output of an unknown type.
    Unknown(BinaryMode),
    Bit,
    /// A bit string of at most this length.
    Bits(i32),
    Decimal {
        precision: i32,
        scale: i32,
    },
    /// A decimal whose scale varies per value.
    VariableDecimal,
    /// A decimal as a string with `scale` fraction digits.
    DecimalString {
        scale: i32,
    },
    /// A decimal as the server prints it, without trailing zeros.
    ShortestDecimal,
    Money {
        mode: DecimalMode,
        scale: i32,
    },
    Date(TimeUnit),
    Time(TimeUnit),
    Timestamp(TimeUnit),
    TimeInUtc,
    /// A UTC timestamp string with `digits` fractional second digits.
    TimestampInUtc {
        digits: i32,
    },
    Interval(IntervalMode),
    /// A structured temporal value and its fractional second precision.
    Structured(TemporalKind, i32),
    Hstore(HstoreMode),
    Point,
    Circle,
    Line,
    Shape(Shape),
    /// PostGIS types.
    Geometry,
    Geography,
    /// pgvector types.
    Vector,
    HalfVector,
    SparseVector,
    Array(Box<ValueFormat>),
}

/// PostgreSQL geometric types that consist of a sequence of points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Box,
    Segment,
    Path,
    Polygon,
}

impl ValueFormat {
    /// Returns the schema of the values. The schema is not optional, except for some geometric types.
    pub fn schema(&self) -> SchemaBuilder {
        match self {
            ValueFormat::Boolean | ValueFormat::Bit => SchemaBuilder::new(SchemaType::Boolean),
            ValueFormat::Int16 => SchemaBuilder::new(SchemaType::Int16),
            ValueFormat::Int32 => SchemaBuilder::new(SchemaType::Int32),
            ValueFormat::Int64 => SchemaBuilder::new(SchemaType::Int64),
            ValueFormat::Float32 => SchemaBuilder::new(SchemaType::Float32),
            ValueFormat::Float64 => SchemaBuilder::new(SchemaType::Float64),
            ValueFormat::Text | ValueFormat::DecimalString { .. } | ValueFormat::ShortestDecimal => {
                SchemaBuilder::new(SchemaType::String)
            }
            ValueFormat::ServerText { type_name, .. } => server_text::schema(type_name),
            ValueFormat::NamedString(name) => named(SchemaType::String, name),
            ValueFormat::Enum(labels) => enumeration(&labels.join(",")),
            ValueFormat::Bytes(mode) | ValueFormat::Unknown(mode) => mode.schema(),
            ValueFormat::Bits(length) => {
                named(SchemaType::Bytes, "io.debezium.data.Bits").parameter("length", length.to_string())
            }
            ValueFormat::Decimal { precision, scale } => {
                logical::decimal(*scale).parameter("connect.decimal.precision", precision.to_string())
            }
            ValueFormat::VariableDecimal => variable_decimal(),
            ValueFormat::Money { mode: DecimalMode::Precise | DecimalMode::PreciseOrText, scale } => {
                logical::decimal(*scale)
            }
            ValueFormat::Money { mode: DecimalMode::Double, .. } => SchemaBuilder::new(SchemaType::Float64),
            ValueFormat::Money { mode: DecimalMode::Text, .. } => SchemaBuilder::new(SchemaType::String),
            ValueFormat::Date(unit) => date(*unit),
            ValueFormat::Time(unit) => time(*unit),
            ValueFormat::Timestamp(unit) => timestamp(*unit),
            ValueFormat::TimeInUtc => named(SchemaType::String, "io.debezium.time.ZonedTime"),
            ValueFormat::TimestampInUtc { .. } => named(SchemaType::String, "io.debezium.time.ZonedTimestamp"),
            ValueFormat::Interval(IntervalMode::Number) => named(SchemaType::Int64, "io.debezium.time.MicroDuration"),
            ValueFormat::Interval(IntervalMode::Text) => named(SchemaType::String, "io.debezium.time.Interval"),
            ValueFormat::Structured(kind, _) => kind.schema(),
            ValueFormat::Hstore(HstoreMode::Json) => named(SchemaType::String, JSON),
            ValueFormat::Hstore(HstoreMode::Map) => {
                SchemaBuilder::map(schema::STRING.clone(), schema::OPTIONAL_STRING.clone())
            }
            ValueFormat::Point => point(),
            ValueFormat::Circle => circle(),
            ValueFormat::Line => line(),
            ValueFormat::Shape(_) | ValueFormat::Geometry => geometry(),
            ValueFormat::Geography => geography(),
            ValueFormat::Vector => {
                SchemaBuilder::array(schema::FLOAT64.clone()).name("io.debezium.data.DoubleVector").version(1)
            }
            ValueFormat::HalfVector => {
                SchemaBuilder::array(schema::FLOAT32.clone()).name("io.debezium.data.FloatVector").version(1)
            }
            ValueFormat::SparseVector => sparse_vector(),
            ValueFormat::Array(elements) if self.is_enum_array() => SchemaBuilder::array(elements.schema().build()),
            ValueFormat::Array(_) => self.schema_with_null_elements(),
        }
    }

    /// Like `schema`, but array elements are always optional.
    pub fn schema_with_null_elements(&self) -> SchemaBuilder {
        match self {
            ValueFormat::Array(elements) => SchemaBuilder::array(elements.schema().optional().build()),
            _ => self.schema(),
        }
    }

    pub fn is_server_text(&self) -> bool {
        matches!(self, ValueFormat::ServerText { .. })
    }

    /// Returns the labels of an enum, or of an array of enums.
    pub fn enum_labels(&self) -> Option<&[String]> {
        match self {
            ValueFormat::Enum(labels) => Some(labels),
            ValueFormat::Array(inner) | ValueFormat::ServerText { usual: Some(inner), .. } => inner.enum_labels(),
            _ => None,
        }
    }

    /// Returns whether this is an enum array. Debezium declares the elements of such arrays as required, although they
    /// can be null.
    pub fn is_enum_array(&self) -> bool {
        matches!(self, ValueFormat::Array(elements) if matches!(**elements, ValueFormat::Enum(_)))
    }
}

/// Builds a primitive schema with a logical name.
fn named(schema_type: SchemaType, name: &str) -> SchemaBuilder {
    SchemaBuilder::new(schema_type).name(name).version(1)
}

fn named_struct(name: &str, version: i32, doc: &str) -> SchemaBuilder {
    SchemaBuilder::new_struct().name(name).version(version).doc(doc)
}

fn date(unit: TimeUnit) -> SchemaBuilder {
    match unit {
        TimeUnit::Milliseconds | TimeUnit::Microseconds | TimeUnit::Nanoseconds => {
            named(SchemaType::Int32, "io.debezium.time.Date")
        }
        TimeUnit::Connect => logical::date(),
        TimeUnit::IsoText => named(SchemaType::String, "io.debezium.time.IsoDate"),
    }
}

fn time(unit: TimeUnit) -> SchemaBuilder {
    match unit {
        TimeUnit::Milliseconds => named(SchemaType::Int32, "io.debezium.time.Time"),
        TimeUnit::Microseconds => named(SchemaType::Int64, "io.debezium.time.MicroTime"),
        TimeUnit::Nanoseconds => named(SchemaType::Int64, "io.debezium.time.NanoTime"),
        TimeUnit::Connect => logical::time(),
        TimeUnit::IsoText => named(SchemaType::String, "io.debezium.time.IsoTime"),
    }
}

fn timestamp(unit: TimeUnit) -> SchemaBuilder {
    match unit {
        TimeUnit::Milliseconds => named(SchemaType::Int64, "io.debezium.time.Timestamp"),
        TimeUnit::Microseconds => named(SchemaType::Int64, "io.debezium.time.MicroTimestamp"),
        TimeUnit::Nanoseconds => named(SchemaType::Int64, "io.debezium.time.NanoTimestamp"),
        TimeUnit::Connect => logical::timestamp(),
        TimeUnit::IsoText => named(SchemaType::String, "io.debezium.time.IsoTimestamp"),
    }
}

fn variable_decimal() -> SchemaBuilder {
    named_struct("io.debezium.data.VariableScaleDecimal", 1, "Variable scaled decimal")
        .field("scale", schema::INT32.clone())
        .field("value", schema::BYTES.clone())
}

fn point() -> SchemaBuilder {
    named_struct("io.debezium.data.geometry.Point", 1, "Geometry (POINT)")
        .field("x", schema::FLOAT64.clone())
        .field("y", schema::FLOAT64.clone())
        .field("wkb", schema::OPTIONAL_BYTES.clone())
        .field("srid", schema::OPTIONAL_INT32.clone())
}

fn circle() -> SchemaBuilder {
    named_struct("io.debezium.data.geometry.Circle", 1, "Geometry (CIRCLE)")
        .optional()
        .field("center", point().build())
        .field("radius", schema::FLOAT64.clone())
}

fn line() -> SchemaBuilder {
    named_struct("io.debezium.data.geometry.Line", 1, "Geometry (LINE)")
        .optional()
        .field("a", schema::FLOAT64.clone())
        .field("b", schema::FLOAT64.clone())
        .field("c", schema::FLOAT64.clone())
}

fn geometry() -> SchemaBuilder {
    let extensions = SchemaBuilder::map(schema::STRING.clone(), schema::STRING.clone()).optional().build();
    named_struct("io.debezium.data.geometry.Geometry", 2, "Geometry")
        .optional()
        .field("wkb", schema::BYTES.clone())
        .field("srid", schema::OPTIONAL_INT32.clone())
        .field("extensions", extensions)
}

fn geography() -> SchemaBuilder {
    named_struct("io.debezium.data.geometry.Geography", 1, "Geography")
        .field("wkb", schema::BYTES.clone())
        .field("srid", schema::OPTIONAL_INT32.clone())
}

fn sparse_vector() -> SchemaBuilder {
    let entries = SchemaBuilder::map(schema::INT16.clone(), schema::FLOAT64.clone()).build();
    named_struct("io.debezium.data.SparseDoubleVector", 1, "Sparse double vector")
        .field("dimensions", schema::INT16.clone())
        .field("vector", entries)
}
