//! Casts the key or value, or individual fields of it, to other types (Java: `Cast`).
//!
//! A cast may drop a fraction, or round it to the precision of a float. Any other change of the value is an error.
//!
//! With `strict=false`, numbers are narrowed as in Java. An integer loses its high bits. A floating point number
//! saturates at the limits of INT32, or of INT64 for that target. For INT8 and INT16, it then loses its high bits. Any
//! string but `true` is the boolean false.

use std::collections::HashSet;
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::java_text::parse_java_double;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Decimal, Importance, Logical, ParsedValue, Plugin, Props, Record, Result,
    Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Transformation, Type, Validator, Value,
};
use connect_converters::values::{ascii_digits, convert_to_string, format_losslessly};
use num_bigint::{BigInt, Sign};

use crate::support::{
    NullPolicy, RecordPart, STRICT, SchemaCache, build_struct, copy_metadata, into_struct, into_values, map_entry,
    map_mut, replace_null_key, require_struct_with_schema, split_at_colons, strict_key, with_field_name,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.Cast$Key", || Box::new(Cast::new(RecordPart::Key))),
    Plugin::transformation("org.apache.kafka.connect.transforms.Cast$Value", || Box::new(Cast::new(RecordPart::Value))),
];

const SPEC: &str = "spec";
const PURPOSE: &str = "cast types";
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The types that a value can be cast to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TargetType {
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Boolean,
    String,
}

impl TargetType {
    const ALL: [TargetType; 8] = [
        TargetType::Int8,
        TargetType::Int16,
        TargetType::Int32,
        TargetType::Int64,
        TargetType::Float32,
        TargetType::Float64,
        TargetType::Boolean,
        TargetType::String,
    ];

    fn parse(text: &str) -> std::result::Result<TargetType, String> {
        let text = trim(text);
        let is_named = |target: &TargetType| target.schema_type().name().eq_ignore_ascii_case(text);
        TargetType::ALL.into_iter().find(is_named).ok_or_else(|| {
            format!("{text:?} is not one of int8, int16, int32, int64, float32, float64, boolean or string")
        })
    }

    fn schema_type(self) -> SchemaType {
        match self {
            TargetType::Int8 => SchemaType::Int8,
            TargetType::Int16 => SchemaType::Int16,
            TargetType::Int32 => SchemaType::Int32,
            TargetType::Int64 => SchemaType::Int64,
            TargetType::Float32 => SchemaType::Float32,
            TargetType::Float64 => SchemaType::Float64,
            TargetType::Boolean => SchemaType::Boolean,
            TargetType::String => SchemaType::String,
        }
    }
}

/// The parsed `spec` setting, which selects the values to cast.
#[derive(Debug, PartialEq, Eq)]
enum CastSpec {
    /// Cast the whole key or value.
    Whole(TargetType),
    /// Cast the named fields.
    Fields(Vec<(ByteString, TargetType)>),
}

impl CastSpec {
    fn parse(elements: &[String]) -> std::result::Result<CastSpec, String> {
        let mut fields: Vec<(ByteString, TargetType)> = Vec::new();
        for element in elements {
            match split_at_colons(element)[..] {
                [target] if elements.len() == 1 => return TargetType::parse(target).map(CastSpec::Whole),
                [_] => return Err(format!("{element:?} casts the whole value, so it must be the only entry")),
                [name, target] => {
                    let (name, target) = (ByteString::from(trim(name)), TargetType::parse(target)?);
                    fields.push((name, target));
                }
                _ => return Err(format!("{element:?} is not a field:type pair such as price:float64")),
            }
        }
        // If a field is listed more than once, the last entry wins.
        let mut seen = HashSet::new();
        fields.reverse();
        fields.retain(|(name, _)| seen.insert(name.clone()));
        fields.reverse();
        if fields.is_empty() {
            Err("at least one field or type is required".to_owned())
        } else {
            Ok(CastSpec::Fields(fields))
        }
    }
}

/// Java's `String.trim`.
fn trim(text: &str) -> &str {
    text.trim_matches(|char| char <= ' ')
}

fn definition() -> ConfigDef {
    let spec = "A list of fields and their new types, such as price:float64,count:int32, or a single type to cast the \
         whole value.";
    let validator = Validator::new("a list of pairs such as price:float64, or a single type", |_, value| match value {
        Some(ParsedValue::List(elements)) => CastSpec::parse(elements).map(drop),
        _ => Err("a field:type pair or a type is required".to_owned()),
    });
    ConfigDef::new()
        .define(ConfigKey::new(SPEC, Type::List, Importance::High, spec).validator(validator))
        .define(replace_null_key())
}

/// The output schema and field casts, computed once per input schema.
struct CastPlan {
    schema: SchemaRef,
    /// The target type of each field. Empty if the whole value is cast.
    targets: Vec<Option<TargetType>>,
}

struct Cast {
    part: RecordPart,
    spec: CastSpec,
    nulls: NullPolicy,
    strict: bool,
    plans: SchemaCache<Arc<CastPlan>>,
}

impl Cast {
    fn new(part: RecordPart) -> Self {
        let spec = CastSpec::Fields(Vec::new());
        Cast { part, spec, nulls: NullPolicy::default(), strict: true, plans: SchemaCache::new() }
    }

    fn transform(&mut self, data: SchemaAndValue) -> Result<SchemaAndValue> {
        if data.value.is_null() {
            return Ok(data);
        }
        let Some(schema) = data.schema else { return self.cast_schemaless(data.value) };
        let plan =
            self.plans.get_or_try_insert(&schema, || CastPlan::new(&schema, &self.spec, self.strict).map(Arc::new))?;
        let value = match &self.spec {
            CastSpec::Whole(target) => cast(Some(&schema), &data.value, *target, self.strict)?,
            CastSpec::Fields(_) => self.cast_fields(&plan, &schema, data.value)?,
        };
        Ok(SchemaAndValue { schema: Some(plan.schema.clone()), value })
    }

    fn cast_fields(&self, plan: &CastPlan, schema: &SchemaRef, value: Value) -> Result<Value> {
        require_struct_with_schema(schema, &value, PURPOSE)?;
        let mut values = into_values(into_struct(value, PURPOSE)?, self.nulls);
        for ((field, value), target) in schema.fields().iter().zip(&mut values).zip(&plan.targets) {
            if let Some(target) = target {
                let cast = cast(Some(&field.schema), value, *target, self.strict);
                *value = cast.map_err(|error| with_field_name(&field.name, error))?;
            }
        }
        Ok(build_struct(&plan.schema, values)?.into())
    }

    fn cast_schemaless(&self, mut value: Value) -> Result<SchemaAndValue> {
        match &self.spec {
            CastSpec::Whole(target) => value = cast(None, &value, *target, self.strict)?,
            CastSpec::Fields(fields) => {
                let map = map_mut(&mut value, PURPOSE)?;
                for (name, target) in fields {
                    let field = map_entry(map, name);
                    *field = cast(None, field, *target, self.strict).map_err(|error| with_field_name(name, error))?;
                }
            }
        }
        Ok(SchemaAndValue { schema: None, value })
    }
}

impl Transformation for Cast {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().define(strict_key()).parse(props)?;
        self.spec = CastSpec::parse(config.list(SPEC)).map_err(ConnectError::config)?;
        self.nulls = self.part.null_policy(&config);
        self.strict = config.opt_bool(STRICT) != Some(false);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.part.update(record, |data| self.transform(data))
    }
}

impl CastPlan {
    fn new(schema: &Schema, spec: &CastSpec, strict: bool) -> Result<CastPlan> {
        let casts = match spec {
            CastSpec::Whole(target) => {
                let builder = copy_metadata(schema, SchemaBuilder::new(target.schema_type()));
                return Ok(CastPlan { schema: cast_schema(schema, builder, *target, strict)?, targets: Vec::new() });
            }
            CastSpec::Fields(casts) => casts,
        };
        let mut targets: Vec<Option<TargetType>> = vec![None; schema.fields().len()];
        for (name, target) in casts {
            if let Some((index, _)) = schema.field(name) {
                targets[index] = Some(*target);
            }
        }
        let mut builder = copy_metadata(schema, SchemaBuilder::new_struct());
        if schema.is_optional() {
            builder = builder.optional();
        }
        for (field, target) in schema.fields().iter().zip(&targets) {
            let schema = match target {
                Some(target) => cast_schema(&field.schema, SchemaBuilder::new(target.schema_type()), *target, strict)
                    .map_err(|error| with_field_name(&field.name, error))?,
                None => field.schema.clone(),
            };
            builder = builder.field(field.name.clone(), schema);
        }
        Ok(CastPlan { schema: builder.try_build()?, targets })
    }
}

/// Builds the schema of a cast value, keeping the optionality and default value of the original schema.
fn cast_schema(old: &Schema, mut builder: SchemaBuilder, target: TargetType, strict: bool) -> Result<SchemaRef> {
    if old.is_optional() {
        builder = builder.optional();
    }
    if let Some(default) = old.default_value() {
        builder = builder.default_value(cast(Some(old), default, target, strict)?);
    }
    builder.try_build()
}

/// Casts a value. Returns a `Data` error if it cannot be represented in the target type.
fn cast(schema: Option<&Schema>, value: &Value, target: TargetType, strict: bool) -> Result<Value> {
    let cast_error = |reason: &str| {
        let (from, to) = (value.type_name(), target.schema_type());
        ConnectError::data(format!("a value of type {from} cannot be cast to {}: {reason}", to.name()))
    };
    if value.is_null() {
        return Ok(Value::Null);
    }
    if !is_castable(schema, value) {
        return Err(cast_error(
            "only numbers, booleans, strings and bytes can be cast; dates and decimals also require a schema",
        ));
    }
    let value = if target == TargetType::String { value.clone() } else { to_physical(schema, value)? };
    let lossy_error = || {
        cast_error(&format!(
            "its value would change; use another type, or set {STRICT}=false to cast as Kafka Connect does"
        ))
    };

    if let Value::String(text) = &value {
        let cast =
            cast_string(text, target).ok_or_else(|| cast_error("the string is not a valid value of that type"))?;
        let is_lossless = match cast {
            Value::Boolean(flag) => flag || text.eq_ignore_ascii_case("false"),
            _ => !is_infinite(&cast) || text.contains("Infinity"),
        };
        return if is_lossless || !strict { Ok(cast) } else { Err(lossy_error()) };
    }

    if target == TargetType::String {
        return Ok(if strict { format_losslessly(&value) } else { convert_to_string(&value) }?.into());
    }

    let number = Number::from_value(&value).ok_or_else(|| cast_error("the value is not a number"))?;
    let cast = match target {
        TargetType::Int8 => Value::Int8(number.int as i8),
        TargetType::Int16 => Value::Int16(number.int as i16),
        TargetType::Int32 => Value::Int32(number.int),
        TargetType::Float32 => Value::Float32(number.float),
        TargetType::Float64 => Value::Float64(number.double),
        TargetType::Boolean => Value::Boolean(number.long != 0),
        _ => Value::Int64(number.long),
    };
    if !strict || is_lossless(&value, &number, &cast) { Ok(cast) } else { Err(lossy_error()) }
}

/// Returns whether the cast of a number has lost no more than a fraction, or the precision of one.
fn is_lossless(value: &Value, number: &Number, cast: &Value) -> bool {
    let is_same_float = |float: f64| match value.as_i64() {
        Some(whole) => float as i128 == i128::from(whole),
        None => !float.is_infinite() || is_infinite(value),
    };
    let fits_in_64_bits = match value {
        Value::Float32(_) | Value::Float64(_) => (i64::MIN as f64..i64::MAX as f64).contains(&number.double),
        // Between 2^63 and 10^19, the low bits have the wrong sign.
        _ => number.double.abs() < 1e19 && number.long as f64 * number.double >= 0.0,
    };

    match *cast {
        Value::Boolean(flag) => flag || number.double == 0.0,
        Value::Float32(float) => is_same_float(float.into()),
        Value::Float64(float) => is_same_float(float),
        _ => fits_in_64_bits && cast.as_i64() == Some(number.long),
    }
}

/// Returns whether this is an infinite float, which is what an overflowing cast produces.
fn is_infinite(value: &Value) -> bool {
    match value {
        Value::Float32(number) => number.is_infinite(),
        Value::Float64(number) => number.is_infinite(),
        _ => false,
    }
}

/// Returns whether a value can be cast. Java cannot infer a type for dates and decimals without a schema.
fn is_castable(schema: Option<&Schema>, value: &Value) -> bool {
    match (schema.map(Schema::schema_type), value) {
        (Some(SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_)), _) => false,
        (Some(_), _) => true,
        (None, Value::Array(_) | Value::Map(_) | Value::Struct(_) | Value::Decimal(_)) => false,
        (None, Value::Date(_) | Value::Time(_) | Value::Timestamp(_)) => false,
        (None, _) => true,
    }
}

/// Returns the physical value of a date, time or timestamp. Casting a whole value keeps its schema name, so after an
/// earlier cast a plain number can have a `Date` schema. Such a value is rejected, as in Java.
fn to_physical(schema: Option<&Schema>, value: &Value) -> Result<Value> {
    let millis = match *value {
        Value::Date(days) => Some(i64::from(days) * DAY_MS),
        Value::Time(millis) => Some(millis.into()),
        Value::Timestamp(millis) => Some(millis),
        _ => None,
    };
    match (schema.and_then(Schema::logical), millis) {
        (None | Some(Logical::Decimal), _) => Ok(value.clone()),
        (Some(Logical::Date), Some(millis)) if millis % DAY_MS == 0 => Ok(Value::Int32((millis / DAY_MS) as i32)),
        (Some(Logical::Time), Some(millis)) if (0..=DAY_MS).contains(&millis) => Ok(Value::Int32(millis as i32)),
        (Some(Logical::Timestamp), Some(millis)) => Ok(Value::Int64(millis)),
        (Some(logical), _) => {
            let found = value.type_name();
            Err(ConnectError::data(format!("a value of type {found} does not match its {logical:?} schema")))
        }
    }
}

/// A number converted to each of Java's four widest numeric types. The narrower types are derived from `int`.
struct Number {
    int: i32,
    long: i64,
    float: f32,
    double: f64,
}

impl Number {
    fn from_value(value: &Value) -> Option<Number> {
        let from_integer = |long: i64| Number { int: long as i32, long, float: long as f32, double: long as f64 };
        Some(match value {
            Value::Boolean(flag) => from_integer((*flag).into()),
            Value::Float32(float) => {
                Number { int: *float as i32, long: *float as i64, float: *float, double: (*float).into() }
            }
            Value::Float64(double) => {
                Number { int: *double as i32, long: *double as i64, float: *double as f32, double: *double }
            }
            Value::Decimal(decimal) => {
                let (long, text) = (low_bits(decimal), decimal.to_string());
                Number { int: long as i32, long, float: text.parse().ok()?, double: text.parse().ok()? }
            }
            other => from_integer(other.as_i64()?),
        })
    }
}

/// Returns the low 64 bits of the integer part of a decimal (Java: `BigDecimal.longValue`).
fn low_bits(decimal: &Decimal) -> i64 {
    /// The highest scale at which every number is a multiple of 2^64, so that its low 64 bits are zero.
    const MAX_SCALE_WITHOUT_LOW_BITS: i32 = -64;
    // The integer part is zero if the scale exceeds the number of digits. A digit takes more than three bits, which
    // gives a cheap test that avoids the expensive computation below.
    let is_less_than_one = 3 * i64::from(decimal.scale) >= decimal.unscaled.bits() as i64;
    if decimal.scale <= MAX_SCALE_WITHOUT_LOW_BITS || is_less_than_one {
        return 0;
    }
    let power = BigInt::from(10).pow(decimal.scale.unsigned_abs());
    let whole = if decimal.scale < 0 { &decimal.unscaled * power } else { &decimal.unscaled / power };
    let low = whole.iter_u64_digits().next().unwrap_or(0) as i64;
    if whole.sign() == Sign::Minus { low.wrapping_neg() } else { low }
}

fn cast_string(text: &ByteString, target: TargetType) -> Option<Value> {
    Some(match target {
        TargetType::Int8 => Value::Int8(ascii_digits(text).parse().ok()?),
        TargetType::Int16 => Value::Int16(ascii_digits(text).parse().ok()?),
        TargetType::Int32 => Value::Int32(ascii_digits(text).parse().ok()?),
        TargetType::Int64 => Value::Int64(ascii_digits(text).parse().ok()?),
        TargetType::Float32 => Value::Float32(normalize_float(text)?.parse().ok()?),
        TargetType::Float64 => Value::Float64(normalize_float(text)?.parse().ok()?),
        TargetType::Boolean => Value::Boolean(text.eq_ignore_ascii_case("true")),
        TargetType::String => Value::String(text.clone()),
    })
}

/// Validates a string as a Java floating point literal and returns it in a form that Rust can parse.
fn normalize_float(text: &str) -> Option<&str> {
    let text = trim(text);
    parse_java_double(text)?;
    Some(text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use connect_api::schema::{self, logical};

    use super::*;
    use crate::support::REPLACE_NULL;
    use crate::support::testing::transform_value;

    #[test]
    fn specs_are_pairs_or_one_type() {
        let parse = |text: &str| CastSpec::parse(&text.split(',').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(parse(" INT8 "), Ok(CastSpec::Whole(TargetType::Int8)));
        assert_eq!(parse("int8:"), Ok(CastSpec::Whole(TargetType::Int8)));
        let fields = vec![("b".into(), TargetType::String), ("a".into(), TargetType::Int64)];
        assert_eq!(parse("a:int8,b: string,a :int64"), Ok(CastSpec::Fields(fields)));
        for text in ["", ":", "bytes", "a:bytes", "a:b:c", "int8,int8", "a:int8,int8", "a:int8,,b:int8"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn decimals_are_truncated_like_java() {
        for (unscaled, scale, long) in [
            ("12345", 2, 123),
            ("-12399", 2, -123),
            ("-300", 0, -300),
            ("5", -3, 5000),
            ("99", 3, 0),
            ("0", 2_000_000_000, 0),
            ("7", -2_000_000_000, 0),
            ("18446744073709551617", 0, 1),
            ("-18446744073709551617", 0, -1),
            ("9223372036854775808", 0, i64::MIN),
        ] {
            let decimal = Decimal::new(unscaled.parse::<BigInt>().unwrap(), scale);
            assert_eq!(low_bits(&decimal), long, "{unscaled} with scale {scale}");
        }
    }

    #[test]
    fn strings_are_parsed_like_java() {
        let read = |text: &str, target| cast_string(&text.into(), target);
        assert_eq!(read(" 1.5f ", TargetType::Float32), Some(Value::Float32(1.5)));
        assert_eq!(read("0.1", TargetType::Float32), Some(Value::Float32(0.1)));
        assert_eq!(read("+7", TargetType::Int8), Some(Value::Int8(7)));
        assert_eq!(read("-\u{664}\u{662}", TargetType::Int64), Some(Value::Int64(-42)));
        for text in ["inf", "0x10", "", "1_0"] {
            assert_eq!(read(text, TargetType::Float64), None, "{text}");
        }
        assert_eq!(read(" 7", TargetType::Int64), None);
    }

    #[test]
    fn out_of_range_numbers_are_truncated_or_rejected() {
        let cast = |value: Value, strict| {
            let settings = [("spec", "int8"), ("strict", strict)];
            transform_value(Cast::new(RecordPart::Value), &settings, SchemaAndValue::new(None, value))
                .map(|data| data.value)
        };
        for (value, truncated) in
            [(Value::Int64(5_000_000_000), 0), (Value::Float64(1e20), -1), (Value::Int16(128), -128)]
        {
            assert_eq!(cast(value.clone(), "false").unwrap(), Value::Int8(truncated));
            assert!(cast(value, "true").is_err());
        }
        assert_eq!(cast(Value::Float64(-2.9), "true").unwrap(), Value::Int8(-2));
        assert!(cast(Value::Int8(1), "maybe").is_err());
    }

    #[test]
    fn only_a_fraction_may_be_lost_by_default() {
        let decimal = |digits: &str, scale| Value::from(Decimal::new(digits.parse::<BigInt>().unwrap(), scale));

        for (value, target, expected) in [
            (Value::Int64(300), "int8", None),
            (Value::text("12"), "int8", Some(Value::Int8(12))),
            (Value::Float64(-12.9), "int8", Some(Value::Int8(-12))),
            (Value::Float64(f64::NAN), "int32", None),
            (Value::Float64(2f64.powi(63)), "int64", None),
            (Value::Int64(i64::MAX), "int64", Some(Value::Int64(i64::MAX))),
            (decimal("99999999999999999999", 20), "int8", Some(Value::Int8(0))),
            (decimal("-9223372036854775808", 0), "int64", Some(Value::Int64(i64::MIN))),
            (decimal("9223372036854775808", 0), "int64", None),
            (decimal("18446744073709551617", 0), "int64", None),
            (Value::Float64(0.1), "float32", Some(Value::Float32(0.1))),
            (Value::Int64(1 << 53), "float64", Some(Value::Float64(2f64.powi(53)))),
            (Value::Int64((1 << 53) + 1), "float64", None),
            (Value::Int64(i64::MAX), "float32", None),
            (Value::Int8(2), "boolean", Some(true.into())),
            (Value::Float32(0.5), "boolean", None),
            (Value::text("FALSE"), "boolean", Some(false.into())),
            (Value::text("yes"), "boolean", None),
            (Value::Date(-165), "string", Some(Value::text("1969-07-20"))),
        ] {
            let data = SchemaAndValue::new(schema::BYTES.clone(), value.clone());
            let cast = |settings: &[_]| transform_value(Cast::new(RecordPart::Value), settings, data.clone());

            assert_eq!(cast(&[("spec", target)]).ok().map(|data| data.value), expected, "{value:?} to {target}");
            assert!(cast(&[("spec", target), (STRICT, "false")]).is_ok(), "{value:?} to {target}");
        }
    }

    #[test]
    fn strict_mode_rejects_overflow_to_infinity() {
        let cast = |value: Value, strict| {
            let settings = [("spec", "float32"), ("strict", strict)];
            transform_value(Cast::new(RecordPart::Value), &settings, SchemaAndValue::new(None, value))
                .map(|data| data.value)
        };
        let infinite = Value::Float32(f32::INFINITY);
        for value in [Value::Float64(1e300), Value::text("1e300")] {
            assert_eq!(cast(value.clone(), "false").unwrap(), infinite);
            assert!(cast(value, "true").is_err());
        }
        for value in [Value::Float64(f64::INFINITY), Value::text("Infinity")] {
            assert_eq!(cast(value, "true").unwrap(), infinite);
        }
    }

    #[test]
    fn cast_date_keeps_schema_name_but_loses_logical_value() {
        let date = SchemaAndValue::new(logical::DATE_SCHEMA.clone(), Value::Date(17_000));
        let number = transform_value(Cast::new(RecordPart::Value), &[("spec", "int64")], date).unwrap();
        assert_eq!(
            (number.schema.as_ref().unwrap().name(), &number.value),
            (Some(logical::DATE), &Value::Int64(17_000))
        );
        assert!(transform_value(Cast::new(RecordPart::Value), &[("spec", "int32")], number.clone()).is_err());
        assert!(transform_value(Cast::new(RecordPart::Value), &[("spec", "string")], number).is_ok());
    }

    #[test]
    fn null_in_required_field_needs_default() {
        let number = SchemaBuilder::new(SchemaType::String).default_value("12").build();
        let schema = SchemaBuilder::new_struct().field("a", number).field("b", schema::BOOLEAN.clone()).build();
        let data = connect_api::Struct::from_values(schema.clone(), vec![Value::Null, true.into()]).unwrap();
        let data = SchemaAndValue::new(schema, data);
        let cast = |replace| {
            let settings = [("spec", "a:int32"), (REPLACE_NULL, replace)];
            transform_value(Cast::new(RecordPart::Value), &settings, data.clone())
        };
        let Value::Struct(with_default) = cast("true").unwrap().value else { panic!("expected a struct") };
        assert_eq!(with_default.values(), [Value::Int32(12), Value::Boolean(true)]);
        assert!(cast("false").is_err());
    }
}
