//! Implements the `strict` setting of the JSON converter, which rejects values that Java would silently truncate or
//! discard.

use connect_api::schema::logical;
use connect_api::{ConnectError, Decimal, Result, Schema, SchemaType};
use connect_json::{Json, MAX_NUMBER_CHARACTERS};
use num_bigint::BigInt;

use super::json::STRICT_CONFIG;
use super::json_reader::describe;

/// Checks that a non-null value fits its schema, without recursing into its contents.
pub(super) fn check(schema: &Schema, json: &Json) -> Result<()> {
    let fits = match schema.name() {
        // These types are always either read losslessly or rejected.
        Some(logical::DECIMAL | logical::DATE | logical::TIME) => true,
        Some(logical::TIMESTAMP) => !matches!(json, Json::BigInteger(_)),
        _ => fits(schema.schema_type(), json),
    };
    // Omit the value from the message, because errors are logged and the value may be confidential.
    if fits { Ok(()) } else { Err(misfit_error(&format!("the JSON value is not a valid {}", describe(schema)))) }
}

#[cold]
fn misfit_error(cause: &str) -> ConnectError {
    let remedy = format!("correct the record, or set {STRICT_CONFIG}=false to change it as Kafka Connect does");

    ConnectError::data(format!("{cause}; {remedy}"))
}

pub(super) fn overflow_error() -> ConnectError {
    misfit_error("a JSON number does not fit in 64 bits")
}

/// Reads the strings that the converter writes for NaN and the infinities.
pub(super) fn not_finite(json: &Json) -> Option<f32> {
    match json.as_str()? {
        "NaN" => Some(f32::NAN),
        "Infinity" => Some(f32::INFINITY),
        "-Infinity" => Some(f32::NEG_INFINITY),
        _ => None,
    }
}

fn fits(schema_type: &SchemaType, json: &Json) -> bool {
    match schema_type {
        SchemaType::Boolean => matches!(json, Json::Boolean(_)),
        SchemaType::Int8 => exact_i64(json).is_some_and(|number| i8::try_from(number).is_ok()),
        SchemaType::Int16 => exact_i64(json).is_some_and(|number| i16::try_from(number).is_ok()),
        SchemaType::Int32 => exact_i64(json).is_some_and(|number| i32::try_from(number).is_ok()),
        SchemaType::Int64 => exact_i64(json).is_some(),
        SchemaType::Float32 | SchemaType::Float64 if not_finite(json).is_some() => true,
        SchemaType::Float32 => json.is_number() && json.to_f32().is_finite(),
        SchemaType::Float64 => json.is_number() && json.to_f64().is_finite(),
        SchemaType::String | SchemaType::Bytes => matches!(json, Json::String(_)),
        SchemaType::Array(_) => matches!(json, Json::Array(_)),
        // The wrong JSON type is rejected even without `strict`.
        SchemaType::Map(..) | SchemaType::Struct(_) => true,
    }
}

/// Returns the value as a 64-bit integer if the conversion is exact. For example, `2.0` and `2e3` qualify, but `2.5`
/// does not.
fn exact_i64(json: &Json) -> Option<i64> {
    if let Json::Integer(number) = json {
        return Some(*number);
    }
    let Decimal { unscaled, scale } = json.to_decimal()?;
    if unscaled == BigInt::ZERO {
        return Some(0);
    }
    let places = scale.unsigned_abs();
    // No parsed number has this many digits, so the value is either a tiny fraction or far too large.
    if places as usize > MAX_NUMBER_CHARACTERS {
        return None;
    }
    let power = BigInt::from(10).pow(places);
    let number = match scale {
        ..=0 => unscaled * power,
        _ if &unscaled % &power == BigInt::ZERO => unscaled / power,
        _ => return None,
    };
    i64::try_from(number).ok()
}

/// Checks JSON without a schema, whose numbers become INT64 and FLOAT64.
pub(super) fn check_numbers(json: &Json) -> Result<()> {
    match json {
        Json::BigInteger(_) => return Err(overflow_error()),
        Json::Fraction(_) if !json.to_f64().is_finite() => return Err(overflow_error()),
        Json::Null | Json::Boolean(_) | Json::Integer(_) | Json::Fraction(_) | Json::String(_) => {}
        // Use plain loops to save stack, as `Json::into_value` does, because the JSON may be deeply nested.
        Json::Array(items) => {
            for item in items {
                check_numbers(item)?;
            }
        }
        Json::Object(fields) => {
            for (_, value) in fields.iter() {
                check_numbers(value)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::{Bytes, SchemaBuilder};

    use super::*;

    fn json(text: &str) -> Json {
        Json::read(&Bytes::copy_from_slice(text.as_bytes())).unwrap().unwrap()
    }

    #[test]
    fn only_lossless_values_are_accepted() {
        for (schema_type, good, bad) in [
            (SchemaType::Boolean, &["true", "false"][..], &["1", "\"true\"", "[]"][..]),
            (SchemaType::Int8, &["127", "-128", "1.0", "1e2", "0e99999"], &["128", "-129", "1.5", "\"1\"", "true"]),
            (SchemaType::Int16, &["32767", "-32768"], &["32768", "1e-99999"]),
            (SchemaType::Int32, &["2147483647", "-2147483648"], &["2147483648", "{}"]),
            (
                SchemaType::Int64,
                &["9223372036854775807", "9e18", "9007199254740993.0"],
                &["9223372036854775808", "1e19"],
            ),
            (SchemaType::Int64, &["0.0", "-0"], &["1e99999", "0.1"]),
            (SchemaType::Float32, &["1", "0.1", "3e38", "\"NaN\""], &["4e38", "\"1e99\""]),
            (SchemaType::Float64, &["1", "0.1", "4e38"], &["1e309", "false"]),
            (SchemaType::String, &["\"\""], &["1", "{}"]),
            (SchemaType::Bytes, &["\"\""], &["1", "[]"]),
        ] {
            let schema = SchemaBuilder::new(schema_type).build();
            let all = [good, bad].concat();
            let rejected: Vec<&str> = all.into_iter().filter(|text| check(&schema, &json(text)).is_err()).collect();
            assert_eq!(rejected, bad, "{}", describe(&schema));
        }
    }

    #[test]
    fn schemaless_numbers_must_fit_in_64_bits() {
        for good in ["null", "[1,{\"a\":-9223372036854775808}]", "1.5e300"] {
            assert!(check_numbers(&json(good)).is_ok(), "{good}");
        }
        for bad in ["9223372036854775808", "[1,{\"a\":[-9223372036854775809]}]", "{\"a\":1e999}"] {
            assert!(check_numbers(&json(bad)).is_err(), "{bad}");
        }
    }
}
