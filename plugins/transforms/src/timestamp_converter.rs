//! Converts timestamps between strings, Unix time and the Date, Time and Timestamp types (Java: `TimestampConverter`).
//!
//! The digits after the seconds are a fraction, and an impossible date is an error. With `strict=false`, strings are
//! parsed as leniently as in Java: the pattern `HH:mm:ss.SSS` then reads the fraction of `06:30:01.864123` as 864,123
//! milliseconds. With `strict=true`, the whole string must match the pattern.

pub(crate) mod date_format;

use std::sync::LazyLock;

use bytestring::ByteString;
use connect_api::schema::{self, logical};
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Logical, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, SchemaType, Transformation, Type, Validator, Value,
};

use crate::support::{
    NullPolicy, RecordPart, STRICT, SchemaCache, build_struct, copy_metadata, into_struct, into_values, map_entry,
    map_mut, replace_null_key, strict_key, with_field_name,
};
use date_format::{DateFormat, ReadError, Strictness};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.TimestampConverter$Key", || {
        Box::new(TimestampConverter::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.TimestampConverter$Value", || {
        Box::new(TimestampConverter::new(RecordPart::Value))
    }),
];

const FIELD: &str = "field";
const TARGET_TYPE: &str = "target.type";
const FORMAT: &str = "format";
const UNIX_PRECISION: &str = "unix.precision";
const PURPOSE: &str = "converting timestamp formats";
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The representations of a timestamp, as selected by `target.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimestampRepr {
    Text,
    Unix,
    Date,
    Time,
    Timestamp,
}

const TARGET_TYPES: [(&str, TimestampRepr); 5] = [
    ("string", TimestampRepr::Text),
    ("unix", TimestampRepr::Unix),
    ("Date", TimestampRepr::Date),
    ("Time", TimestampRepr::Time),
    ("Timestamp", TimestampRepr::Timestamp),
];

impl TimestampRepr {
    /// Returns the representation that a schema describes.
    fn from_schema(schema: &Schema) -> Result<TimestampRepr> {
        match (schema.logical(), schema.schema_type()) {
            (Some(Logical::Timestamp), _) => Ok(TimestampRepr::Timestamp),
            (Some(Logical::Date), _) => Ok(TimestampRepr::Date),
            (Some(Logical::Time), _) => Ok(TimestampRepr::Time),
            (_, SchemaType::String) => Ok(TimestampRepr::Text),
            (_, SchemaType::Int64) => Ok(TimestampRepr::Unix),
            (_, other) => {
                Err(ConnectError::data(format!("a schema of type {} cannot represent a timestamp", other.name())))
            }
        }
    }

    fn schema(self, is_optional: bool) -> SchemaRef {
        let schema = match (self, is_optional) {
            (TimestampRepr::Text, false) => &schema::STRING,
            (TimestampRepr::Text, true) => &schema::OPTIONAL_STRING,
            (TimestampRepr::Unix, false) => &schema::INT64,
            (TimestampRepr::Unix, true) => &schema::OPTIONAL_INT64,
            (TimestampRepr::Date, false) => &logical::DATE_SCHEMA,
            (TimestampRepr::Date, true) => &logical::OPTIONAL_DATE_SCHEMA,
            (TimestampRepr::Time, false) => &logical::TIME_SCHEMA,
            (TimestampRepr::Time, true) => &logical::OPTIONAL_TIME_SCHEMA,
            (TimestampRepr::Timestamp, false) => &logical::TIMESTAMP_SCHEMA,
            (TimestampRepr::Timestamp, true) => &logical::OPTIONAL_TIMESTAMP_SCHEMA,
        };
        LazyLock::force(schema).clone()
    }
}

/// The unit of Unix time, as a ratio to milliseconds. At least one of the two factors is 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Precision {
    millis_per_unit: i64,
    units_per_milli: i64,
}

const PRECISIONS: [(&str, Precision); 4] = [
    ("nanoseconds", Precision { millis_per_unit: 1, units_per_milli: 1_000_000 }),
    ("microseconds", Precision { millis_per_unit: 1, units_per_milli: 1000 }),
    ("milliseconds", Precision { millis_per_unit: 1, units_per_milli: 1 }),
    ("seconds", Precision { millis_per_unit: 1000, units_per_milli: 1 }),
];

/// Conversions saturate on overflow and truncate fractions, like Java's `TimeUnit`.
impl Precision {
    fn to_millis(self, time: i64) -> i64 {
        time.saturating_mul(self.millis_per_unit) / self.units_per_milli
    }

    fn millis_to_units(self, millis: i64) -> i64 {
        millis.saturating_mul(self.units_per_milli) / self.millis_per_unit
    }
}

fn lookup_by_name<T: Copy>(known: &[(&str, T)], name: &str) -> Result<T> {
    let found = known.iter().find(|(known, _)| *known == name);
    found.map(|(_, value)| *value).ok_or_else(|| ConnectError::config(format!("unknown value {name:?}")))
}

fn definition() -> ConfigDef {
    let field = "The field that contains the timestamp. If empty, the whole key or value is the timestamp.";
    let target = "The type to convert the timestamp to: string, unix, Date, Time or Timestamp.";
    let format = "The java.text.SimpleDateFormat pattern used to parse and format string timestamps, in UTC.";
    let precision = "The unit of Unix time: seconds, milliseconds, microseconds or nanoseconds. Conversions have \
                     millisecond precision.";
    ConfigDef::new()
        .define(ConfigKey::new(FIELD, Type::String, Importance::High, field).default_value(""))
        .define(
            ConfigKey::new(TARGET_TYPE, Type::String, Importance::High, target)
                .validator(Validator::one_of(&TARGET_TYPES.map(|(name, _)| name))),
        )
        .define(ConfigKey::new(FORMAT, Type::String, Importance::Medium, format).default_value(""))
        .define(
            ConfigKey::new(UNIX_PRECISION, Type::String, Importance::Low, precision)
                .default_value("milliseconds")
                .validator(Validator::one_of(&PRECISIONS.map(|(name, _)| name))),
        )
        .define(replace_null_key())
}

/// The settings for converting a single timestamp.
struct Conversion {
    target: TimestampRepr,
    precision: Precision,
    format: Option<DateFormat>,
    strictness: Strictness,
}

impl Conversion {
    /// Converts a timestamp to the target representation. Null stays null.
    fn convert(&self, value: &Value, source: TimestampRepr) -> Result<Value> {
        if value.is_null() {
            return Ok(Value::Null);
        }
        let millis = self.millis(value, source)?;
        Ok(match self.target {
            TimestampRepr::Text => self.required_format()?.write(millis).into(),
            TimestampRepr::Unix => {
                self.check_overflow(millis, self.precision.units_per_milli)?;
                self.precision.millis_to_units(millis).into()
            }
            TimestampRepr::Date => date(millis),
            TimestampRepr::Time => Value::Time(millis.rem_euclid(DAY_MS) as i32),
            TimestampRepr::Timestamp => Value::Timestamp(millis),
        })
    }

    /// Converts a schemaless timestamp, inferring its representation from the value.
    fn convert_schemaless(&self, value: &Value) -> Result<Value> {
        let source = match value {
            Value::Null | Value::Date(_) | Value::Time(_) | Value::Timestamp(_) => TimestampRepr::Timestamp,
            Value::Int64(_) => TimestampRepr::Unix,
            Value::String(_) => TimestampRepr::Text,
            other => {
                return Err(ConnectError::data(format!(
                    "a value of type {} cannot represent a timestamp",
                    other.type_name()
                )));
            }
        };
        self.convert(value, source)
    }

    /// Converts a timestamp to milliseconds since 1970.
    fn millis(&self, value: &Value, source: TimestampRepr) -> Result<i64> {
        match (source, value) {
            (TimestampRepr::Text, Value::String(text)) => {
                self.required_format()?.read(text, self.strictness).map_err(|error| {
                    ConnectError::data(match error {
                        ReadError::Mismatch => {
                            format!("the timestamp string does not match the pattern in the `{FORMAT}` setting")
                        }
                        ReadError::Impossible => format!(
                            "the timestamp string is an impossible date or time; check the `{FORMAT}` setting, or set \
                             {STRICT}=false to let its fields roll over as Kafka Connect does"
                        ),
                    })
                })
            }
            (TimestampRepr::Unix, Value::Int64(time)) => {
                self.check_overflow(*time, self.precision.millis_per_unit)?;
                Ok(self.precision.to_millis(*time))
            }
            (TimestampRepr::Date | TimestampRepr::Time | TimestampRepr::Timestamp, Value::Date(days)) => {
                Ok(i64::from(*days) * DAY_MS)
            }
            (TimestampRepr::Date | TimestampRepr::Time | TimestampRepr::Timestamp, Value::Time(millis)) => {
                Ok((*millis).into())
            }
            (TimestampRepr::Date | TimestampRepr::Time | TimestampRepr::Timestamp, Value::Timestamp(millis)) => {
                Ok(*millis)
            }
            (source, other) => {
                let found = other.type_name();
                Err(ConnectError::data(format!("found a value of type {found} where the schema requires {source:?}")))
            }
        }
    }

    fn check_overflow(&self, time: i64, factor: i64) -> Result<()> {
        if self.strictness == Strictness::Lenient || time.checked_mul(factor).is_some() {
            return Ok(());
        }
        Err(ConnectError::data(format!("the Unix time does not fit in 64 bits; check the `{UNIX_PRECISION}` setting")))
    }

    fn required_format(&self) -> Result<&DateFormat> {
        let missing = || ConnectError::data(format!("the timestamp is a string; set `{FORMAT}` to its pattern"));
        self.format.as_ref().ok_or_else(missing)
    }
}

/// Returns the Date of an instant, or a Timestamp at midnight if the day is out of range for a Date.
fn date(millis: i64) -> Value {
    let days = millis.div_euclid(DAY_MS);
    i32::try_from(days).map_or_else(|_| Value::Timestamp(days.wrapping_mul(DAY_MS)), Value::Date)
}

/// Returns the struct schema with the named field converted to `target`, and the index of that field.
fn converted_schema(schema: &Schema, name: &str, target: TimestampRepr) -> Result<(SchemaRef, Option<usize>)> {
    if !matches!(schema.schema_type(), SchemaType::Struct(_)) {
        let found = schema.schema_type().name();
        return Err(ConnectError::data(format!("{FIELD} is {name:?}, but data of type {found} has no fields")));
    }
    let mut builder = copy_metadata(schema, SchemaBuilder::new_struct());
    if schema.is_optional() {
        builder = builder.optional();
    }
    for field in schema.fields() {
        let is_timestamp_field = *field.name == *name;
        let schema = if is_timestamp_field { target.schema(field.schema.is_optional()) } else { field.schema.clone() };
        builder = builder.field(field.name.clone(), schema);
    }
    Ok((builder.try_build()?, schema.field(name).map(|(index, _)| index)))
}

struct TimestampConverter {
    part: RecordPart,
    /// Empty if the whole key or value is the timestamp.
    field: ByteString,
    /// Set by `configure`.
    conversion: Option<Conversion>,
    nulls: NullPolicy,
    /// The output schema and the index of the timestamp field, for each input schema.
    schemas: SchemaCache<(SchemaRef, Option<usize>)>,
}

impl TimestampConverter {
    fn new(part: RecordPart) -> Self {
        let schemas = SchemaCache::new();
        TimestampConverter { part, field: ByteString::new(), conversion: None, nulls: NullPolicy::default(), schemas }
    }

    fn convert_data(&mut self, data: SchemaAndValue) -> Result<SchemaAndValue> {
        let Some(conversion) = &self.conversion else { return Ok(data) };
        let SchemaAndValue { schema, mut value } = data;
        let Some(schema) = schema else {
            if value.is_null() || self.field.is_empty() {
                return Ok(SchemaAndValue { schema: None, value: conversion.convert_schemaless(&value)? });
            }
            let field = map_entry(map_mut(&mut value, PURPOSE)?, &self.field);
            *field = conversion.convert_schemaless(field).map_err(|error| with_field_name(&self.field, error))?;
            return Ok(SchemaAndValue { schema: None, value });
        };
        if self.field.is_empty() {
            let value = conversion.convert(&value, TimestampRepr::from_schema(&schema)?)?;
            return Ok(SchemaAndValue { schema: Some(conversion.target.schema(schema.is_optional())), value });
        }
        let make = || converted_schema(&schema, &self.field, conversion.target);
        let (new_schema, index) = self.schemas.get_or_try_insert(&schema, make)?;
        if value.is_null() {
            return Ok(SchemaAndValue { schema: Some(new_schema), value });
        }
        let data = into_struct(value, PURPOSE)?;
        let old_schema = data.schema().clone();
        let mut values = into_values(data, self.nulls);
        let mut fields = old_schema.fields().iter().zip(&mut values);
        if let Some((field, value)) = index.and_then(|index| fields.nth(index)) {
            let converted =
                TimestampRepr::from_schema(&field.schema).and_then(|source| conversion.convert(value, source));
            *value = converted.map_err(|error| with_field_name(&field.name, error))?;
        }
        let value = build_struct(&new_schema, values)?.into();
        Ok(SchemaAndValue { schema: Some(new_schema), value })
    }
}

impl Transformation for TimestampConverter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().define(strict_key()).parse(props)?;
        let strictness = match config.opt_bool(STRICT) {
            Some(false) => Strictness::Lenient,
            None => Strictness::Valid,
            Some(true) => Strictness::Exact,
        };
        let target = lookup_by_name(&TARGET_TYPES, config.string(TARGET_TYPE))?;
        let precision = lookup_by_name(&PRECISIONS, config.string(UNIX_PRECISION))?;
        let format = match config.string(FORMAT) {
            "" if target == TimestampRepr::Text => {
                return Err(ConnectError::config(format!("{TARGET_TYPE}=string requires a pattern in `{FORMAT}`")));
            }
            "" => None,
            pattern => Some(DateFormat::new(pattern).map_err(|reason| {
                ConnectError::config(format!("{FORMAT} {pattern:?} is not a valid date pattern: {reason}"))
            })?),
        };
        let format = if strictness == Strictness::Lenient { format } else { format.map(DateFormat::with_fractions) };
        self.field = config.string(FIELD).into();
        self.conversion = Some(Conversion { target, precision, format, strictness });
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.part.update(record, |data| self.convert_data(data))
    }
}

#[cfg(test)]
mod tests;
