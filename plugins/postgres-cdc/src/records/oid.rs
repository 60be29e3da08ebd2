//! Defines the object IDs (OIDs) of built-in PostgreSQL types, and computes their column sizes.

use connect_capture::ColumnSize;

pub(super) const BOOL: u32 = 16;
pub(super) const BYTEA: u32 = 17;
/// The single-byte `"char"` type.
pub(super) const CHAR: u32 = 18;
pub(super) const NAME: u32 = 19;
pub(super) const INT8: u32 = 20;
pub(super) const INT2: u32 = 21;
pub(super) const INT4: u32 = 23;
pub(super) const TEXT: u32 = 25;
pub(super) const OID: u32 = 26;
pub(super) const JSON: u32 = 114;
pub(super) const XML: u32 = 142;
pub(super) const POINT: u32 = 600;
pub(super) const LSEG: u32 = 601;
pub(super) const PATH: u32 = 602;
pub(super) const BOX: u32 = 603;
pub(super) const POLYGON: u32 = 604;
pub(super) const LINE: u32 = 628;
pub(super) const CIDR: u32 = 650;
pub(super) const FLOAT4: u32 = 700;
pub(super) const FLOAT8: u32 = 701;
pub(super) const CIRCLE: u32 = 718;
pub(super) const MACADDR8: u32 = 774;
pub(super) const MONEY: u32 = 790;
pub(super) const MACADDR: u32 = 829;
pub(super) const INET: u32 = 869;
pub(super) const BPCHAR: u32 = 1042;
pub(super) const VARCHAR: u32 = 1043;
pub(super) const DATE: u32 = 1082;
pub(super) const TIME: u32 = 1083;
pub(super) const TIMESTAMP: u32 = 1114;
pub(super) const TIMESTAMPTZ: u32 = 1184;
pub(super) const INTERVAL: u32 = 1186;
pub(super) const TIMETZ: u32 = 1266;
pub(super) const BIT: u32 = 1560;
pub(super) const VARBIT: u32 = 1562;
pub(super) const NUMERIC: u32 = 1700;
pub(super) const REFCURSOR: u32 = 1790;
pub(super) const UUID: u32 = 2950;
pub(super) const TSVECTOR: u32 = 3614;
pub(super) const JSONB: u32 = 3802;
pub(super) const INT4RANGE: u32 = 3904;
pub(super) const NUMRANGE: u32 = 3906;
pub(super) const TSRANGE: u32 = 3908;
pub(super) const TSTZRANGE: u32 = 3910;
pub(super) const DATERANGE: u32 = 3912;
pub(super) const INT8RANGE: u32 = 3926;

/// The type modifier of a column that has none.
pub(super) const NO_MODIFIER: i32 = -1;
/// The length reported for unbounded types.
pub(super) const UNBOUNDED: i32 = i32::MAX;
/// The length reported for an unconstrained `numeric`.
const NUMERIC_WIDTH: i32 = 131_089;
/// The offset (`VARHDRSZ`) included in the modifiers of string and numeric types.
const MODIFIER_OFFSET: i32 = 4;
/// The default fractional second precision.
const DEFAULT_FRACTION_DIGITS: i32 = 6;

/// Returns a column's length and scale, as reported by the PostgreSQL JDBC driver.
pub(super) fn column_size(type_oid: u32, modifier: i32) -> ColumnSize {
    let (length, scale) = match type_oid {
        BOOL | CHAR => (1, 0),
        INT2 => (5, 0),
        INT4 | OID => (10, 0),
        INT8 => (19, 0),
        FLOAT4 => (8, 8),
        FLOAT8 => (17, 17),
        NUMERIC if modifier == NO_MODIFIER => (NUMERIC_WIDTH, 0),
        NUMERIC => numeric(modifier.saturating_sub(MODIFIER_OFFSET)),
        BPCHAR | VARCHAR if modifier != NO_MODIFIER => (modifier.saturating_sub(MODIFIER_OFFSET), 0),
        BIT | VARBIT if modifier != NO_MODIFIER => (modifier, 0),
        DATE => (13, 0),
        TIME => (8 + fraction_width(modifier), fraction_digits(modifier)),
        TIMETZ => (14 + fraction_width(modifier), fraction_digits(modifier)),
        TIMESTAMP => (22 + fraction_width(modifier), fraction_digits(modifier)),
        TIMESTAMPTZ => (28 + fraction_width(modifier), fraction_digits(modifier)),
        // The upper 16 bits encode the interval's fields.
        INTERVAL if modifier != NO_MODIFIER => (49, modifier & 0xffff),
        INTERVAL => (49, DEFAULT_FRACTION_DIGITS),
        _ => (UNBOUNDED, 0),
    };
    ColumnSize { length, scale }
}

/// Decodes precision and scale. The precision is in the upper 16 bits, and the scale is a signed 11-bit value.
fn numeric(modifier: i32) -> (i32, i32) {
    const SIGN: i32 = 1 << 10;
    let scale = ((modifier & (2 * SIGN - 1)) ^ SIGN) - SIGN;
    let precision = (modifier >> 16) & 0xffff;
    // Avro does not allow negative scales, so the trailing zeros count toward the precision.
    if scale < 0 { (precision - scale, 0) } else { (precision, scale) }
}

fn fraction_digits(modifier: i32) -> i32 {
    if modifier == NO_MODIFIER { DEFAULT_FRACTION_DIGITS } else { modifier.clamp(0, DEFAULT_FRACTION_DIGITS) }
}

/// Returns the width of the fractional seconds, including the decimal point. A single digit counts as two.
fn fraction_width(modifier: i32) -> i32 {
    match fraction_digits(modifier) {
        0 => 0,
        1 => 3,
        digits => digits + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(type_oid: u32, modifier: i32) -> (i32, i32) {
        let ColumnSize { length, scale } = column_size(type_oid, modifier);
        (length, scale)
    }

    #[test]
    fn size_is_decoded_from_modifier() {
        assert_eq!(size(NUMERIC, ((10 << 16) | 2) + 4), (10, 2));
        assert_eq!(size(NUMERIC, ((3 << 16) | (-2 & 0x7ff)) + 4), (5, 0));
        assert_eq!(size(VARCHAR, 24), (20, 0));
        assert_eq!(size(BIT, 8), (8, 0));
        assert_eq!(size(TIMESTAMP, 3), (26, 3));
        assert_eq!(size(INTERVAL, 0x7fff_0003), (49, 3));
        assert_eq!(size(TIMESTAMP, i32::MAX), (29, 6), "fractional seconds are limited to six digits");
    }

    #[test]
    fn size_without_modifier_depends_on_type() {
        assert_eq!(size(NUMERIC, NO_MODIFIER), (131_089, 0));
        assert_eq!(size(TEXT, NO_MODIFIER), (UNBOUNDED, 0));
        assert_eq!(size(VARBIT, NO_MODIFIER), (UNBOUNDED, 0));
        assert_eq!(size(TIME, NO_MODIFIER), (15, 6));
        assert_eq!(size(12_345_678, 7), (UNBOUNDED, 0));
    }
}
