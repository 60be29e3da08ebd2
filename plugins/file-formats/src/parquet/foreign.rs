//! Maps the schema of another program's file to a Connect schema.
//!
//! Lists and maps follow the backward compatibility rules in the Parquet specification's `LogicalTypes.md`.

use connect_api::schema::logical;
use connect_api::{SchemaBuilder, SchemaType};
use parquet::basic::{ConvertedType, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::Type;

use super::debezium::{JSON, MICRO_TIME, MICRO_TIMESTAMP, NANO_TIME, NANO_TIMESTAMP, UUID, ZONED_TIMESTAMP};
use super::decimal::{DecimalColumn, PRECISION};
use super::node::{FieldError, FieldResult, Kind, Leaf, Levels, MAX_DEPTH, Node};

pub(super) fn root(message: &Type) -> FieldResult<Node> {
    let mut mapper = Mapper { columns: 0 };
    let described = mapper.structure(message, Levels::default())?;
    mapper.finish(described, false, Levels::default(), 0)
}

struct Mapper {
    /// The number of columns so far.
    columns: usize,
}

impl Mapper {
    fn field(&mut self, field: &Type, parent: Levels) -> FieldResult<Node> {
        if !is_repeated(field) {
            return self.value(field, field.is_optional(), parent);
        }
        let (levels, first_column) = (parent.child(false), self.columns);
        let element = self.value(field, false, levels.repeated())?;
        self.finish(list_of(element, levels), false, levels, first_column)
    }

    /// Maps a field without regard to its repetition.
    fn value(&mut self, field: &Type, optional: bool, parent: Levels) -> FieldResult<Node> {
        let (levels, first_column) = (parent.child(optional), self.columns);
        if levels.depth > MAX_DEPTH {
            return Err(FieldError::new(format!("is nested more than {MAX_DEPTH} levels deep")));
        }
        let described = if field.is_primitive() {
            self.columns += 1;
            let (schema, leaf) = leaf(field);
            (schema, Kind::Leaf(leaf))
        } else {
            match (field.get_basic_info().converted_type(), field.get_fields()) {
                (ConvertedType::LIST, [repeated]) if is_repeated(repeated) => self.list(field, repeated, levels)?,
                (ConvertedType::MAP | ConvertedType::MAP_KEY_VALUE, [entry]) if is_repeated(entry) => {
                    self.map(field, entry, levels)?
                }
                _ => self.structure(field, levels)?,
            }
        };
        self.finish(described, optional, levels, first_column)
    }

    fn finish(
        &self,
        (schema, kind): (SchemaBuilder, Kind),
        optional: bool,
        levels: Levels,
        first_column: usize,
    ) -> FieldResult<Node> {
        let schema = if optional { schema.optional() } else { schema };
        let schema = schema.try_build().map_err(|error| FieldError::new(format!("has no Connect schema: {error}")))?;
        Ok(Node { schema, optional, definition: levels.definition, columns: first_column..self.columns, kind })
    }

    fn structure(&mut self, group: &Type, levels: Levels) -> FieldResult<(SchemaBuilder, Kind)> {
        if group.get_fields().is_empty() {
            return Err(FieldError::new("has no columns"));
        }
        let (mut schema, mut nodes) = (SchemaBuilder::new_struct(), Vec::new());
        for field in group.get_fields() {
            let node = self.field(field, levels).map_err(|error| error.within(field.name()))?;
            schema = schema.field(field.name(), node.schema.clone());
            nodes.push(node);
        }
        Ok((schema, Kind::Struct(nodes)))
    }

    fn list(&mut self, list: &Type, repeated: &Type, levels: Levels) -> FieldResult<(SchemaBuilder, Kind)> {
        let has_legacy_name = repeated.name() == "array" || repeated.name().strip_suffix("_tuple") == Some(list.name());
        let element = match children(repeated) {
            [element] if !has_legacy_name && !is_repeated(element) => self.field(element, levels.repeated())?,
            _ => self.value(repeated, false, levels.repeated())?,
        };
        Ok(list_of(element, levels))
    }

    fn map(&mut self, map: &Type, entry: &Type, levels: Levels) -> FieldResult<(SchemaBuilder, Kind)> {
        // A map without values is a set.
        let [key, value] = children(entry) else { return self.list(map, entry, levels) };
        let inside = levels.repeated();
        let (key, value) = (Box::new(self.field(key, inside)?), Box::new(self.field(value, inside)?));
        let schema = SchemaBuilder::map(key.schema.clone(), value.schema.clone());
        Ok((schema, Kind::Map { repetition: inside.repetition, key, value }))
    }
}

fn children(field: &Type) -> &[parquet::schema::types::TypePtr] {
    if field.is_group() { field.get_fields() } else { &[] }
}

fn is_repeated(field: &Type) -> bool {
    let info = field.get_basic_info();
    info.has_repetition() && info.repetition() == Repetition::REPEATED
}

fn list_of(element: Node, levels: Levels) -> (SchemaBuilder, Kind) {
    let schema = SchemaBuilder::array(element.schema.clone());
    (schema, Kind::List { repetition: levels.repeated().repetition, element: Box::new(element) })
}

/// The library derives the converted type from the logical type, so the latter matters only where it says more.
fn leaf(field: &Type) -> (SchemaBuilder, Leaf) {
    use ConvertedType as C;
    let plain = SchemaBuilder::new;
    let named = |schema_type, name: &'static str| SchemaBuilder::new(schema_type).name(name).version(1);
    let decimal = |precision: i32, scale| logical::decimal(scale).parameter(PRECISION, precision.to_string());
    let (info, physical) = (field.get_basic_info(), field.get_physical_type());
    match (info.logical_type_ref(), info.converted_type(), physical) {
        (Some(LogicalType::Uuid), ..) => (named(SchemaType::String, UUID), Leaf::Uuid),
        (Some(LogicalType::Float16), ..) => (plain(SchemaType::Float32), Leaf::Float16),
        (Some(LogicalType::Time(time)), ..) if time.unit == TimeUnit::NANOS => {
            (named(SchemaType::Int64, NANO_TIME), Leaf::Int64)
        }
        (Some(LogicalType::Timestamp(time)), ..) if time.unit == TimeUnit::NANOS => {
            (named(SchemaType::Int64, NANO_TIMESTAMP), Leaf::Int64)
        }
        (_, C::DECIMAL, _) => {
            let (precision, scale) = (field.get_precision(), field.get_scale());
            (decimal(precision, scale), Leaf::Decimal(Box::new(DecimalColumn::for_reading(physical, precision, scale))))
        }
        (_, C::UTF8 | C::ENUM, _) => (plain(SchemaType::String), Leaf::String),
        (_, C::JSON, _) => (named(SchemaType::String, JSON), Leaf::String),
        (_, C::DATE, _) => (logical::date(), Leaf::Date),
        (_, C::TIME_MILLIS, _) => (logical::time(), Leaf::Time),
        (_, C::TIME_MICROS, _) => (named(SchemaType::Int64, MICRO_TIME), Leaf::Int64),
        (_, C::TIMESTAMP_MILLIS, _) => (logical::timestamp(), Leaf::Timestamp),
        (_, C::TIMESTAMP_MICROS, _) => (named(SchemaType::Int64, MICRO_TIMESTAMP), Leaf::Int64),
        (_, C::INT_8, _) => (plain(SchemaType::Int8), Leaf::Int8),
        (_, C::INT_16 | C::UINT_8, _) => (plain(SchemaType::Int16), Leaf::Int16),
        (_, C::UINT_32, _) => (plain(SchemaType::Int64), Leaf::UnsignedInt32),
        (_, C::UINT_64, _) => (decimal(20, 0), Leaf::UnsignedInt64),
        (.., Physical::BOOLEAN) => (plain(SchemaType::Boolean), Leaf::Boolean),
        (.., Physical::INT32) => (plain(SchemaType::Int32), Leaf::Int32),
        (.., Physical::INT64) => (plain(SchemaType::Int64), Leaf::Int64),
        (.., Physical::INT96) => (named(SchemaType::String, ZONED_TIMESTAMP), Leaf::Int96),
        (.., Physical::FLOAT) => (plain(SchemaType::Float32), Leaf::Float32),
        (.., Physical::DOUBLE) => (plain(SchemaType::Float64), Leaf::Float64),
        (.., Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY) => (plain(SchemaType::Bytes), Leaf::Bytes),
    }
}
