//! Writes fields that count the time since 1970 as timestamps: `timestamp.fields.list`.

use connect_api::schema::logical;
use connect_api::{Logical, Schema, SchemaRef, SchemaType, Value};
use connect_sql::dialect::MICROSECONDS_PARAMETER;
use connect_sql::text::write_timestamp;
use connect_sql::{Column, Product, Zone};

const MICROS_PER_MILLI: i64 = 1000;
const NANOS_PER_MICRO: i128 = 1000;

/// The fields that hold a count, and what the count means.
#[derive(Debug, Clone, Default)]
pub(super) struct EpochFields {
    pub names: Vec<String>,
    pub format: EpochFormat,
}

/// How a count becomes the value of a column.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct EpochFormat {
    /// `timestamp.precision.mode`.
    pub unit: EpochUnit,
    /// `db.timezone`.
    pub zone: Zone,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EpochUnit {
    #[default]
    Microseconds,
    Nanoseconds,
}

impl EpochUnit {
    /// Parses an already validated value of `timestamp.precision.mode`.
    pub fn from_name(name: &str) -> EpochUnit {
        if name.eq_ignore_ascii_case("nanoseconds") { EpochUnit::Nanoseconds } else { EpochUnit::Microseconds }
    }
}

impl EpochFields {
    /// Returns the format of a field if it is listed, and is a plain INT64 or a string.
    pub fn format_of(&self, name: &str, schema: &Schema) -> Option<&EpochFormat> {
        let is_count = matches!(schema.schema_type(), SchemaType::Int64 | SchemaType::String);
        let is_listed = self.names.iter().any(|listed| listed == name);

        (is_listed && is_count && schema.logical() != Some(Logical::Timestamp)).then_some(&self.format)
    }
}

impl EpochFormat {
    /// Returns the schema from which the column of such a field is created.
    pub fn column_schema(&self, field: &Schema) -> SchemaRef {
        let mut builder = logical::timestamp().parameter(MICROSECONDS_PARAMETER, "true");
        if field.is_optional() {
            builder = builder.optional();
        }

        match field.default_value().and_then(|default| self.micros(default)) {
            Some(micros) => builder.default_value(Value::Timestamp(micros.div_euclid(MICROS_PER_MILLI))).build(),
            None => builder.build(),
        }
    }

    /// Converts a count for its column. Returns `None` if the value is not a count.
    pub fn convert(&self, value: &Value, product: Product, column: &Column) -> Option<Value> {
        // A timestamp is the default of the column's schema.
        if matches!(value, Value::Null | Value::Timestamp(_)) {
            return Some(value.clone());
        }

        let micros = self.micros(value)?;
        let mut text = String::new();
        match product {
            Product::Sqlite => return Some(Value::Timestamp(micros.div_euclid(MICROS_PER_MILLI))),
            Product::Postgres => write_timestamp(&mut text, micros, &self.zone).ok()?,
            Product::MySql => {
                let local = if column.type_word() == "timestamp" { micros } else { self.zone.to_local(micros) };
                write_timestamp(&mut text, local, &Zone::UTC).ok()?;
                text.truncate(text.strip_suffix("+00:00")?.len());
            }
        }
        Some(text.into())
    }

    fn micros(&self, value: &Value) -> Option<i64> {
        let count = match value {
            Value::Int64(count) => i128::from(*count),
            value => value.as_str()?.parse().ok()?,
        };

        match self.unit {
            EpochUnit::Microseconds => count.try_into().ok(),
            EpochUnit::Nanoseconds => count.div_euclid(NANOS_PER_MICRO).try_into().ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::schema;
    use connect_sql::Dialect;

    use super::*;

    const MICROS: i64 = 1_700_000_000_123_456;

    #[test]
    fn count_keeps_its_microseconds_in_zone_of_column() {
        use EpochUnit::{Microseconds, Nanoseconds};
        use Product::{MySql, Postgres};

        for (unit, count, product, type_name, expected) in [
            (Microseconds, MICROS.into(), Postgres, "timestamp", Some("2023-11-15 07:13:20.123456+09:00")),
            (Nanoseconds, (MICROS * 1000 + 9).into(), MySql, "datetime", Some("2023-11-15 07:13:20.123456")),
            (Nanoseconds, Value::text("-1"), MySql, "datetime", Some("1970-01-01 08:59:59.999999")),
            (Microseconds, MICROS.into(), MySql, "timestamp", Some("2023-11-14 22:13:20.123456")),
            (Microseconds, Value::text("yesterday"), Postgres, "timestamp", None),
        ] {
            let format = EpochFormat { unit, zone: Zone::parse("Asia/Tokyo").unwrap() };
            let column = Column { type_name: type_name.into(), base_type: type_name.into(), ..Column::default() };

            assert_eq!(format.convert(&count, product, &column), expected.map(Value::text), "{count:?}");
        }
    }

    #[test]
    fn new_column_holds_microseconds() {
        let schema = EpochFormat::default().column_schema(&schema::OPTIONAL_INT64);
        let column_type = |product| Dialect { product, quote_identifiers: true }.column_type(&schema).unwrap();

        assert_eq!([Product::Postgres, Product::MySql].map(column_type), ["TIMESTAMP", "DATETIME(6)"]);
        assert!(schema.is_optional());
    }
}
