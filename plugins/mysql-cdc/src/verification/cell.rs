//! Stores values in the cells of a verification's rows. A cell yields both the value for an event and the text that is
//! compared.
//!
//! It has a flag byte, and then a string or bytes as they are, or else JSON.

use std::borrow::Cow;
use std::io::Write;
use std::str::FromStr;

use connect_api::{Bytes, Decimal, Logical, SchemaRef, SchemaType, Struct, Value};
use connect_change_events::{FieldType, InvalidDate, to_json};
use connect_copy::ColumnRule;

use crate::hex;
use crate::table::Column;
use crate::values::temporal::DateTime;

const EXACT: u8 = b'=';
/// The value is only the substitute that an event has.
const LOSSY: u8 = b'~';
const LOSSY_NULL: u8 = b'!';
/// The event has a null for this date.
const INVALID_DATE: u8 = b'?';

/// The text of such a value. It is not UTF-8, so it equals nothing in a target and is never used as a key.
const UNREPRESENTABLE: &[u8] = b"\xff";

/// Appends the cell of a value. An exact null has none.
pub(super) fn encode(value: &Value, is_lossy: bool, out: &mut Vec<u8>) {
    if value.is_null() {
        return out.push(LOSSY_NULL);
    }

    out.push(if is_lossy { LOSSY } else { EXACT });
    match (value, value.as_i64()) {
        (_, Some(number)) => _ = write!(out, "{number}"),
        (Value::String(text), _) => out.extend_from_slice(text.as_bytes()),
        (Value::Bytes(bytes), _) => out.extend_from_slice(bytes),
        _ => out.extend_from_slice(to_json(value).as_bytes()),
    }
}

pub(super) fn encode_invalid_date(date: DateTime, out: &mut Vec<u8>) {
    if date.is_zero() {
        return out.extend_from_slice(ColumnRule::ZERO_DATE_CELL);
    }

    out.push(INVALID_DATE);
    out.extend_from_slice(date.to_string().as_bytes());
}

/// Reads the cells of one column.
pub(super) struct CellFormat {
    pub schema: SchemaRef,
    field_type: FieldType,
}

impl CellFormat {
    pub fn new(column: &Column) -> CellFormat {
        let schema = column.schema().build();

        CellFormat { field_type: FieldType::of(&schema), schema }
    }

    pub fn decode(&self, cell: &[u8]) -> Option<Value> {
        let [EXACT | LOSSY, data @ ..] = cell else { return Some(Value::Null) };

        match self.schema.schema_type() {
            _ if self.schema.logical() == Some(Logical::Decimal) => decimal(str::from_utf8(data).ok()?),
            SchemaType::Boolean => parse(data).map(Value::Boolean),
            SchemaType::Int16 => parse(data).map(Value::Int16),
            SchemaType::Int32 => parse(data).map(Value::Int32),
            SchemaType::Int64 => parse(data).map(Value::Int64),
            SchemaType::Float32 => parse(data).map(Value::Float32),
            SchemaType::Float64 => parse(data).map(Value::Float64),
            SchemaType::String => str::from_utf8(data).ok().map(Value::text),
            SchemaType::Bytes => Some(Bytes::copy_from_slice(data).into()),
            SchemaType::Array(_) => vector(data),
            SchemaType::Struct(_) => self.geometry(data),
            SchemaType::Int8 | SchemaType::Map(..) => None,
        }
    }

    /// Returns text that a [`Form`](connect_copy::Form) can normalize.
    pub fn text<'a>(&self, cell: &'a [u8]) -> Cow<'a, [u8]> {
        use FieldType::{Bits, Date, Time, Timestamp, ZonedTimestamp};

        let data = match cell {
            [EXACT, data @ ..] => data,
            [INVALID_DATE, text @ ..] => return text.into(),
            ColumnRule::ZERO_DATE_CELL => return InvalidDate::ZERO.as_bytes().into(),
            _ => return UNREPRESENTABLE.into(),
        };

        match self.field_type {
            FieldType::Bytes => format!("\\x{}", hex::encode(data)).into_bytes().into(),
            Bits(_) | Date | Time(_) | Timestamp(_) | ZonedTimestamp => {
                let plain = self.decode(cell).and_then(|value| self.field_type.to_plain(&value));

                plain.as_ref().and_then(Value::as_str).map_or(UNREPRESENTABLE, str::as_bytes).to_vec().into()
            }
            _ => data.into(),
        }
    }

    fn geometry(&self, json: &[u8]) -> Option<Value> {
        let fields: serde_json::Value = serde_json::from_slice(json).ok()?;
        let wkb = hex::decode(fields["wkb"].as_str()?.strip_prefix("\\x")?)?;
        let srid = fields["srid"].as_i64().map(|srid| srid as i32);

        Struct::from_values(self.schema.clone(), vec![Bytes::from(wkb).into(), srid.into()]).ok().map(Value::from)
    }
}

/// JSON has quotes around a float that is not finite.
fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.trim_matches('"').parse().ok()
}

fn decimal(text: &str) -> Option<Value> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));

    Some(Decimal { unscaled: [whole, fraction].concat().parse().ok()?, scale: fraction.len() as i32 }.into())
}

fn vector(json: &[u8]) -> Option<Value> {
    let numbers = json.split(|byte| b"[,]".contains(byte)).filter(|number| !number.is_empty());

    numbers.map(|number| parse(number).map(Value::Float32)).collect::<Option<Vec<Value>>>().map(Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ColumnType;

    /// Checks that the cell keeps the value, and returns its text.
    fn round_trip(column_type: ColumnType, value: Value, is_lossy: bool) -> Vec<u8> {
        let format = CellFormat::new(&Column { name: "c".into(), column_type, is_nullable: true });
        let mut cell = Vec::new();
        encode(&value, is_lossy, &mut cell);

        assert_eq!(format.decode(&cell), Some(value));
        format.text(&cell).into_owned()
    }

    #[test]
    fn cell_yields_the_value_and_its_text() {
        for (column_type, value, text) in [
            (ColumnType::Decimal { precision: 5, scale: 3 }, Decimal::new(-50, 3).into(), "-0.050"),
            (ColumnType::Float, Value::Float32(52.520008), "52.520008"),
            (ColumnType::Bit { bits: 10 }, Bytes::from_static(&[2, 1]).into(), "0100000010"),
            (ColumnType::Blob { size: 1 }, Bytes::from_static(&[0, 255]).into(), "\\x00ff"),
            (ColumnType::Time { precision: 1 }, Value::Int64(-500_000), "-00:00:00.5"),
            (ColumnType::Vector { dimensions: 2 }, vec![Value::Float32(0.1), Value::Float32(-2.0)].into(), "[0.1,-2]"),
        ] {
            assert_eq!(round_trip(column_type, value, false), text.as_bytes(), "{text}");
        }
    }

    #[test]
    fn lossy_value_differs_from_its_substitute() {
        assert_eq!(round_trip(ColumnType::Date, Value::Null, true), UNREPRESENTABLE);
        assert_eq!(round_trip(ColumnType::Json, Value::text("1"), true), UNREPRESENTABLE);
    }
}
