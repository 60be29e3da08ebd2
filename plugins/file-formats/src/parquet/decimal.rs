//! Chooses the column type of a decimal, and converts its values.

use std::borrow::Cow;

use connect_api::schema::logical;
use connect_api::{Decimal, Schema};
use num_bigint::{BigInt, BigUint, Sign};
use parquet::basic::Type as Physical;

use super::Layout;
use super::column::Column;
use super::node::{FieldError, FieldResult};

pub(super) const PRECISION: &str = "connect.decimal.precision";
/// The most digits that Spark and DuckDB read as a decimal.
const DEFAULT_PRECISION: i32 = 38;
/// What Confluent's Avro conversion assumes if the schema has no precision.
const AVRO_DEFAULT_PRECISION: i32 = 64;
/// Arrow cannot open a file with more digits.
const MAX_PRECISION: i32 = 76;
/// Bounds the power of ten by which a value is multiplied or divided.
const MAX_RESCALE_DIGITS: u32 = 1000;

pub(super) struct DecimalColumn {
    pub physical: Physical,
    /// The size in bytes, if the physical type has a fixed length.
    pub length: usize,
    pub precision: i32,
    /// The scale in the file, which cannot be negative.
    pub scale: i32,
    schema_scale: i32,
    /// The smallest magnitude that does not fit.
    limit: BigUint,
}

impl DecimalColumn {
    pub fn for_schema(schema: &Schema, layout: Layout) -> FieldResult<Self> {
        let schema_scale = logical::scale_of(schema)
            .map_err(|_| FieldError::new("is a Decimal without a valid scale parameter. Correct its schema"))?;
        if schema_scale > MAX_PRECISION {
            return Err(FieldError::new(format!(
                "has the scale {schema_scale}, but Parquet readers support at most {MAX_PRECISION} digits. Cast it to \
                 a string"
            )));
        }
        let scale = schema_scale.max(0);
        let declared = schema.parameters().get(PRECISION).and_then(|text| text.parse::<i32>().ok());
        let precision = match (declared.filter(|precision| *precision > 0), layout) {
            (Some(precision), _) => precision.saturating_sub(schema_scale.min(0)),
            (None, Layout::Standard) => DEFAULT_PRECISION,
            (None, Layout::ParquetAvro) => AVRO_DEFAULT_PRECISION,
        };
        let precision = precision.clamp(scale, MAX_PRECISION);
        let physical = match (layout, precision) {
            (Layout::ParquetAvro, _) => Physical::BYTE_ARRAY,
            (_, ..=9) => Physical::INT32,
            (_, ..=18) => Physical::INT64,
            _ => Physical::FIXED_LEN_BYTE_ARRAY,
        };
        let limit = BigUint::from(10u8).pow(precision.unsigned_abs());
        let length = (limit.bits() as usize + 1).div_ceil(8);
        Ok(DecimalColumn { physical, length, precision, scale, schema_scale, limit })
    }

    /// Describes a column that is only read.
    pub fn for_reading(physical: Physical, precision: i32, scale: i32) -> Self {
        DecimalColumn { physical, length: 0, precision, scale, schema_scale: scale, limit: BigUint::default() }
    }

    pub fn write(&self, value: &Decimal, column: &mut Column) -> FieldResult<()> {
        let unscaled = rescale(value, self.scale).filter(|unscaled| *unscaled.magnitude() < self.limit);
        let Some(unscaled) = unscaled else {
            return Err(FieldError::new(format!(
                "has a value that does not fit DECIMAL({}, {}). Correct the schema parameters scale and {PRECISION}, \
                 or cast the field to a string",
                self.precision, self.scale
            )));
        };
        let (small, large);
        let bytes: &[u8] = match (i128::try_from(&*unscaled), self.physical) {
            // The precision guarantees that these fit.
            (Ok(number), Physical::INT32) => return column.push_fixed(&(number as i32).to_le_bytes()),
            (Ok(number), Physical::INT64) => return column.push_fixed(&(number as i64).to_le_bytes()),
            (Ok(number), _) => {
                small = number.to_be_bytes();
                let sign_bits = if number < 0 { number.leading_ones() } else { number.leading_zeros() };
                &small[(sign_bits as usize - 1) / 8..]
            }
            (Err(_), _) => {
                large = unscaled.to_signed_bytes_be();
                &large
            }
        };
        if self.physical == Physical::BYTE_ARRAY {
            return column.push_bytes(bytes);
        }
        let padding = if unscaled.sign() == Sign::Minus { &[0xff; 32] } else { &[0; 32] };
        column.push_fixed(&padding[..self.length - bytes.len()])?;
        column.push_fixed(bytes)
    }

    pub fn read(&self, unscaled: impl Into<BigInt>) -> Decimal {
        let stored = Decimal::new(unscaled, self.scale);
        match rescale(&stored, self.schema_scale) {
            Some(Cow::Owned(unscaled)) => Decimal::new(unscaled, self.schema_scale),
            _ => stored,
        }
    }
}

/// Returns the unscaled value at another scale, or `None` if that would lose digits.
fn rescale(value: &Decimal, scale: i32) -> Option<Cow<'_, BigInt>> {
    let digits = value.scale.abs_diff(scale);
    if digits == 0 {
        return Some(Cow::Borrowed(&value.unscaled));
    }
    let factor = (digits <= MAX_RESCALE_DIGITS).then(|| BigInt::from(10).pow(digits))?;
    if scale > value.scale {
        return Some(Cow::Owned(&value.unscaled * factor));
    }
    ((&value.unscaled % &factor).sign() == Sign::NoSign).then(|| Cow::Owned(&value.unscaled / factor))
}
