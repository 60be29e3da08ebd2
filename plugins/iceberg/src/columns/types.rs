//! Chooses the types of columns.

use connect_api::schema::logical::scale_of;
use connect_change_events::{FieldType, SourceColumn};
use iceberg::spec::{ListType, NestedField, PrimitiveType, Type};

const PRECISION_MAX: u32 = 38;
/// The most digits before the point in PostgreSQL's `money`.
const MONEY_DIGITS: u32 = 17;

/// The Iceberg types that the sink writes, without field IDs. PyIceberg cannot filter on `uuid`, and Spark cannot read
/// `time`, so those are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ColumnType {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    /// Has the numbers of digits before and after the point.
    Decimal(u32, u32),
    Date,
    Timestamp,
    Timestamptz,
    Text,
    Binary,
    List(Box<ColumnType>),
}

use ColumnType::{Binary, Boolean, Date, Decimal, Double, Float, Int, List, Long, Text, Timestamp, Timestamptz};

impl ColumnType {
    pub fn for_field(field_type: &FieldType, schema: &connect_api::Schema) -> ColumnType {
        match field_type {
            FieldType::Boolean => Boolean,
            FieldType::Int16 | FieldType::Int32 => Int,
            FieldType::Int64 => Long,
            FieldType::UnsignedInt64 => Decimal(20, 0),
            FieldType::Float32 => Float,
            FieldType::Float64 => Double,
            FieldType::Decimal(Some((precision, scale))) => decimal(precision.saturating_sub(*scale), *scale),
            FieldType::Decimal(None) if SourceColumn::of(schema).type_name == "MONEY" => {
                let scale = scale_of(schema).ok().and_then(|scale| u32::try_from(scale).ok());
                scale.map_or(Text, |scale| decimal(MONEY_DIGITS, scale))
            }
            FieldType::Date => Date,
            FieldType::Timestamp(_) => Timestamp,
            FieldType::ZonedTimestamp => Timestamptz,
            FieldType::Bytes => Binary,
            FieldType::Array(element) => List(Box::new(ColumnType::for_field(element, schema))),
            _ => Text,
        }
    }

    /// Returns `None` for a type that only other engines write.
    pub fn from_iceberg(iceberg_type: &Type) -> Option<ColumnType> {
        if let Type::List(ListType { element_field }) = iceberg_type {
            let element = ColumnType::from_iceberg(&element_field.field_type).filter(|_| !element_field.required)?;
            return Some(List(Box::new(element)));
        }

        Some(match *iceberg_type.as_primitive_type()? {
            PrimitiveType::Boolean => Boolean,
            PrimitiveType::Int => Int,
            PrimitiveType::Long => Long,
            PrimitiveType::Float => Float,
            PrimitiveType::Double => Double,
            PrimitiveType::Decimal { precision: precision @ ..=PRECISION_MAX, scale } => {
                Decimal(precision.checked_sub(scale)?, scale)
            }
            PrimitiveType::Date => Date,
            PrimitiveType::Timestamp => Timestamp,
            PrimitiveType::Timestamptz => Timestamptz,
            PrimitiveType::String => Text,
            PrimitiveType::Binary => Binary,
            _ => return None,
        })
    }

    /// List elements get the IDs after `last_id`.
    pub fn to_iceberg(&self, last_id: &mut i32) -> Type {
        Type::Primitive(match self {
            Boolean => PrimitiveType::Boolean,
            Int => PrimitiveType::Int,
            Long => PrimitiveType::Long,
            Float => PrimitiveType::Float,
            Double => PrimitiveType::Double,
            Decimal(whole, scale) => PrimitiveType::Decimal { precision: whole + scale, scale: *scale },
            Date => PrimitiveType::Date,
            Timestamp => PrimitiveType::Timestamp,
            Timestamptz => PrimitiveType::Timestamptz,
            Text => PrimitiveType::String,
            Binary => PrimitiveType::Binary,
            List(element) => {
                *last_id += 1;

                let is_required = false;
                let element = NestedField::list_element(*last_id, element.to_iceberg(last_id), is_required);
                return Type::List(ListType::new(element.into()));
            }
        })
    }

    /// Returns the narrowest type that holds the values of both types. Text is the last resort.
    pub fn widened_for(&self, new: &ColumnType) -> ColumnType {
        match (self, new) {
            _ if self == new => new.clone(),
            (Int | Long, Int | Long) => Long,
            (Int | Float | Double, Int | Float | Double) => Double,
            // In UTC, PostgreSQL changes between the two timestamps without changing a row.
            (Date | Timestamp | Timestamptz, Timestamp | Timestamptz) => new.clone(),
            (Timestamp | Timestamptz, Date) => self.clone(),
            (List(old), List(new)) => List(Box::new(old.widened_for(new))),
            _ => match self.digits().zip(new.digits()) {
                Some((old, new)) => decimal(old.0.max(new.0), old.1.max(new.1)),
                None => Text,
            },
        }
    }

    /// Returns whether readers convert existing files to the wider type by themselves.
    pub fn promotes_to(&self, wider: &ColumnType) -> bool {
        match (self, wider) {
            (Int, Long) | (Float, Double) => true,
            (Decimal(whole, scale), Decimal(new_whole, new_scale)) => whole < new_whole && scale == new_scale,
            _ => false,
        }
    }

    /// Returns the numbers of digits before and after the point, for an exact number.
    pub fn digits(&self) -> Option<(u32, u32)> {
        match *self {
            Int => Some((10, 0)),
            Long => Some((19, 0)),
            Decimal(whole, scale) => Some((whole, scale)),
            _ => None,
        }
    }
}

fn decimal(whole: u32, scale: u32) -> ColumnType {
    if (1..=PRECISION_MAX).contains(&(whole + scale)) { Decimal(whole, scale) } else { Text }
}
