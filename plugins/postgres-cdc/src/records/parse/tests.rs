//! Tests for parsing each type from PostgreSQL's text output.

use connect_api::{Bytes, Decimal};
use connect_capture::hex;

use super::*;
use crate::records::format::Shape;
use crate::records::modes::{BinaryMode, DecimalMode, HstoreMode, IntervalMode, TimeUnit};
use crate::records::structured::TemporalKind;

fn parse(value_format: &ValueFormat, text: &str) -> ParseResult {
    value_format.parse(&value_format.schema().build(), &text.into())
}

/// Asserts that each input parses to the expected value.
fn assert_parses<const N: usize>(value_format: &ValueFormat, inputs: [(&str, Value); N]) {
    for (text, expected) in inputs {
        assert_eq!(parse(value_format, text), Ok(expected), "{value_format:?} {text}");
    }
}

/// Asserts that none of the inputs parses.
fn assert_rejected(value_format: &ValueFormat, inputs: &[&str]) {
    for text in inputs {
        assert!(parse(value_format, text).is_err(), "{value_format:?} {text}");
    }
}

fn array(elements: ValueFormat) -> ValueFormat {
    ValueFormat::Array(Box::new(elements))
}

#[test]
fn dates_are_days() {
    let days = ValueFormat::Date(TimeUnit::Microseconds);
    assert_parses(
        &days,
        [
            ("2024-02-29", Value::Int32(19_782)),
            ("0044-03-15 BC", Value::Int32(-735_160)),
            ("infinity", Value::Int32(2_146_033_979)),
            ("-infinity", Value::Int32(-2_147_472_691)),
        ],
    );
    assert_parses(&ValueFormat::Date(TimeUnit::Connect), [("1970-01-02", Value::Date(1))]);
    assert_parses(
        &ValueFormat::Date(TimeUnit::IsoText),
        [
            ("2024-02-29", Value::text("2024-02-29Z")),
            ("0044-03-15 BC", Value::text("-0043-03-15Z")),
            ("infinity", Value::text("+5877611-06-21Z")),
        ],
    );
    assert_rejected(&days, &["", "29.02.2024", "2024-02", "2024-13-01", "2024-02-29-01", "9999999999-01-01"]);
}

#[test]
fn times_use_configured_unit() {
    let text = "12:34:56.789";
    assert_parses(
        &ValueFormat::Time(TimeUnit::Milliseconds),
        [(text, Value::Int32(45_296_789)), ("24:00:00", Value::Int32(86_400_000))],
    );
    assert_parses(&ValueFormat::Time(TimeUnit::Microseconds), [("12:34:56.789012", Value::Int64(45_296_789_012))]);
    assert_parses(&ValueFormat::Time(TimeUnit::Nanoseconds), [(text, Value::Int64(45_296_789_000_000))]);
    assert_parses(&ValueFormat::Time(TimeUnit::Connect), [(text, Value::Time(45_296_789))]);
    assert_parses(
        &ValueFormat::Time(TimeUnit::IsoText),
        [(text, Value::text("12:34:56.789Z")), ("24:00:00", Value::text("24:00:00Z"))],
    );
    assert_parses(&ValueFormat::Time(TimeUnit::Connect), [("24:00:00", Value::Time(86_400_000))]);
    assert_rejected(&ValueFormat::Time(TimeUnit::Connect), &["24:00:01", "12:60:00", "12:34", "12:34:56.7890123"]);
}

#[test]
fn timestamps_use_configured_unit() {
    let text = "2024-02-29 12:34:56.789";
    let millis = 1_709_210_096_789;
    assert_parses(
        &ValueFormat::Timestamp(TimeUnit::Milliseconds),
        [(text, Value::Int64(millis)), ("infinity", Value::Int64(INFINITY_TIMESTAMP_MS))],
    );
    assert_parses(
        &ValueFormat::Timestamp(TimeUnit::Microseconds),
        [
            (text, Value::Int64(millis * 1000)),
            ("0001-01-01 00:00:00", Value::Int64(-62_135_596_800_000_000)),
            ("-infinity", Value::Int64(i64::MIN)),
        ],
    );
    assert_parses(&ValueFormat::Timestamp(TimeUnit::Nanoseconds), [(text, Value::Int64(millis * 1_000_000))]);
    assert_parses(&ValueFormat::Timestamp(TimeUnit::Connect), [(text, Value::Timestamp(millis))]);
    assert_parses(
        &ValueFormat::Timestamp(TimeUnit::IsoText),
        [
            (text, Value::text("2024-02-29T12:34:56.789Z")),
            ("infinity", Value::text("+292278994-08-16T23:00:00Z")),
            ("-infinity", Value::text("-292275055-05-16T23:00:00Z")),
        ],
    );
    assert_rejected(&ValueFormat::Timestamp(TimeUnit::Nanoseconds), &["9999-12-31 00:00:00", "2024-02-29", "now"]);
}

/// The JDBC driver's value for an infinite timestamp.
const INFINITY_TIMESTAMP_MS: i64 = 9_223_372_036_825_200_000;

#[test]
fn zoned_times_are_converted_to_utc() {
    assert_parses(
        &ValueFormat::TimeInUtc,
        [
            ("12:34:56.789012+02", Value::text("10:34:56.789012Z")),
            ("00:30:00+01:00", Value::text("23:30:00Z")),
            ("24:00:00+00", Value::text("24:00:00Z")),
        ],
    );
    assert_parses(
        &ValueFormat::TimestampInUtc { digits: 6 },
        [
            ("2024-02-29 12:34:56.789012+02", Value::text("2024-02-29T10:34:56.789012Z")),
            ("2024-01-01 00:00:00-05:30", Value::text("2024-01-01T05:30:00.000000Z")),
            ("0001-01-01 00:53:28+00:53:28 BC", Value::text("0000-01-01T00:00:00.000000Z")),
            ("infinity", Value::text("infinity")),
        ],
    );
    assert_parses(
        &ValueFormat::TimestampInUtc { digits: 3 },
        [("2024-01-01 00:00:00.5+00", Value::text("2024-01-01T00:00:00.500Z"))],
    );
    assert_parses(
        &ValueFormat::TimestampInUtc { digits: 0 },
        [("2024-01-01 00:00:00+00", Value::text("2024-01-01T00:00:00Z"))],
    );
}

#[test]
fn intervals_are_microseconds_or_text() {
    let long = "1 year 2 mons 3 days 04:05:06.789";
    assert_parses(
        &ValueFormat::Interval(IntervalMode::Number),
        [(long, Value::Int64(37_091_106_789_000)), ("-00:00:01.5", Value::Int64(-1_500_000))],
    );
    assert_parses(
        &ValueFormat::Interval(IntervalMode::Text),
        [
            (long, Value::text("P1Y2M3DT4H5M6.789S")),
            ("-1 years +3 days -04:05:06", Value::text("P-1Y0M3DT-4H-5M-6S")),
            ("-00:00:00.5", Value::text("P0Y0M0DT0H0M-0.5S")),
            ("00:00:00", Value::text("P0Y0M0DT0H0M0S")),
        ],
    );
    assert_rejected(&ValueFormat::Interval(IntervalMode::Text), &["", "1 week", "P1D", "1 day ago", "1"]);
}

#[test]
fn structured_mode_produces_structs() {
    for (kind, text, expected) in [
        (TemporalKind::Date, "0044-03-15 BC", "year=-43,month=3,day=15"),
        (TemporalKind::Date, "infinity", "specialValue=POSITIVE_INFINITY"),
        (TemporalKind::Time, "12:34:56.789", "hour=12,minute=34,second=56,nanos=789000000,precision=6"),
        (
            TemporalKind::TimeInZone,
            "24:00:00+05:30",
            "hour=24,minute=0,second=0,nanos=0,offsetSeconds=19800,precision=6",
        ),
        (
            TemporalKind::Timestamp,
            "294276-12-31 23:59:59.999999",
            "year=294276,month=12,day=31,hour=23,minute=59,second=59,nanos=999999000,precision=6",
        ),
        (
            TemporalKind::TimestampInZone,
            "2024-01-01 00:30:00+01",
            "year=2023,month=12,day=31,hour=23,minute=30,second=0,nanos=0,offsetSeconds=0,zoneId=Z,precision=6",
        ),
        (TemporalKind::TimestampInZone, "-infinity", "specialValue=NEGATIVE_INFINITY,precision=6"),
        (
            TemporalKind::Interval,
            "1 year 2 mons 3 days -04:05:06.789",
            "years=1,months=2,days=3,hours=-4,minutes=-5,seconds=-6,nanos=-789000000,precision=6",
        ),
    ] {
        let found = parse(&ValueFormat::Structured(kind, 6), text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
        assert_eq!(found.to_string(), format!("Struct{{{expected}}}"));
    }
    assert_rejected(&ValueFormat::Structured(TemporalKind::Interval, 6), &["infinity", "1 week"]);
    assert_rejected(&ValueFormat::Structured(TemporalKind::Date, 0), &["2024-02", "now"]);
}

#[test]
fn decimals_keep_all_digits() {
    let decimal = |unscaled: i64, scale| Value::from(Decimal::new(unscaled, scale));
    assert_parses(
        &ValueFormat::Decimal { precision: 10, scale: 2 },
        [("12.34", decimal(1234, 2)), ("-0.50", decimal(-50, 2)), ("7", decimal(700, 2)), ("7.000", decimal(700, 2))],
    );
    assert_parses(
        &ValueFormat::DecimalString { scale: 2 },
        [("12.34", Value::text("12.34")), ("7", Value::text("7.00")), ("NaN", Value::text("NAN"))],
    );
    assert_parses(
        &ValueFormat::Float64,
        [("12.34", Value::Float64(12.34)), ("-Infinity", Value::Float64(f64::NEG_INFINITY))],
    );
    assert_rejected(
        &ValueFormat::Decimal { precision: 10, scale: 2 },
        &["NaN", "Infinity", "1.234", "1e5", "", "-", "1_0", "."],
    );
}

#[test]
fn variable_scale_decimal_carries_its_scale() {
    for (text, scale, unscaled) in [("123.4560", 3, 123_456), ("100", 0, 100), ("0.000", 0, 0), ("-1.5", 1, -15)] {
        let Ok(Value::Struct(found)) = parse(&ValueFormat::VariableDecimal, text) else {
            panic!("failed to parse {text} as a decimal")
        };
        let bytes = Decimal::new(unscaled, scale).to_bytes();
        assert_eq!(found.values(), [Value::Int32(scale), Value::Bytes(bytes)], "{text}");
    }
}

#[test]
fn money_uses_configured_scale() {
    let money = |mode, scale| ValueFormat::Money { mode, scale };
    assert_parses(
        &money(DecimalMode::Precise, 2),
        [
            ("$1,234.50", Value::from(Decimal::new(123_450, 2))),
            ("-$0.05", Value::from(Decimal::new(-5, 2))),
            ("12.50", Value::from(Decimal::new(1250, 2))),
        ],
    );
    assert_parses(
        &money(DecimalMode::Precise, 0),
        [("$12.50", Value::from(Decimal::new(13, 0))), ("-$12.50", Value::from(Decimal::new(-13, 0)))],
    );
    assert_parses(&money(DecimalMode::Text, 2), [("-$1,234.50", Value::text("-1234.50"))]);
    assert_parses(&money(DecimalMode::Double, 2), [("$0.10", Value::Float64(0.1))]);
    assert_rejected(&money(DecimalMode::Precise, 2), &["12,50 €", "€", ""]);
}

#[test]
fn parses_bytea_and_bit_strings() {
    let bytes = |bytes: &'static [u8]| Value::Bytes(Bytes::from_static(bytes));
    assert_parses(&ValueFormat::Bytes(BinaryMode::Bytes), [("\\x00ff", bytes(&[0, 255])), ("\\x", bytes(&[]))]);
    assert_parses(&ValueFormat::Bytes(BinaryMode::Hex), [("\\x00ff", Value::text("00ff"))]);
    assert_parses(&ValueFormat::Bytes(BinaryMode::Base64), [("\\xfbff", Value::text("+/8="))]);
    assert_parses(&ValueFormat::Bytes(BinaryMode::Base64UrlSafe), [("\\xfbff", Value::text("-_8="))]);
    assert_rejected(&ValueFormat::Bytes(BinaryMode::Bytes), &["", "\\000", "\\x0", "\\x0g"]);
    assert_parses(&ValueFormat::Unknown(BinaryMode::Hex), [("(1,a)", Value::text("28312c6129"))]);
    assert_parses(
        &ValueFormat::Bits(12),
        [("101", bytes(&[5])), ("000100000001", bytes(&[1, 1])), ("0000", bytes(&[]))],
    );
    assert_rejected(&ValueFormat::Bits(12), &["12"]);
}

#[test]
fn parses_array_elements() {
    let strings = |items: &[&str]| Value::from(items.iter().map(|text| Value::text(*text)).collect::<Vec<_>>());
    assert_parses(
        &array(ValueFormat::Int32),
        [
            ("{1,NULL,3}", Value::from(vec![Value::Int32(1), Value::Null, Value::Int32(3)])),
            ("[0:1]={1,2}", Value::from(vec![Value::Int32(1), Value::Int32(2)])),
            ("{}", Value::from(Vec::<Value>::new())),
        ],
    );
    assert_parses(
        &array(ValueFormat::Text),
        [(r#"{a,"b c","NULL","","x\"y\\z,{"}"#, strings(&["a", "b c", "NULL", "", "x\"y\\z,{"]))],
    );
    assert_rejected(&array(ValueFormat::Int32), &["", "1", "{1", "{a}", "{1 2}", r#"{"1}"#, r#"{"1"2}"#]);
    assert!(parse(&array(ValueFormat::Int32), "{{1,2},{3,4}}").unwrap_err().contains("dimensions"));
    let Ok(Value::Array(boxes)) = parse(&array(ValueFormat::Shape(Shape::Box)), "{(1,1),(0,0);(3,3),(2,2)}") else {
        panic!("expected an array of boxes");
    };
    assert_eq!(boxes.len(), 2);
}

#[test]
fn hstore_becomes_json_or_map() {
    let text = r#""k"=>"v\"", "n"=>NULL"#;
    assert_parses(
        &ValueFormat::Hstore(HstoreMode::Json),
        [(text, Value::text(r#"{"k":"v\"","n":null}"#)), ("", Value::text("{}"))],
    );
    // The server writes shorter keys first, but the record has them in the order of Java's `HashMap`.
    assert_parses(
        &ValueFormat::Hstore(HstoreMode::Json),
        [(r#""a"=>"1", "bb"=>"2""#, Value::text(r#"{"bb":"2","a":"1"}"#))],
    );
    let map = vec![(Value::text("k"), Value::text("v\"")), (Value::text("n"), Value::Null)];
    assert_parses(&ValueFormat::Hstore(HstoreMode::Map), [(text, Value::from(map))]);
    assert_parses(
        &ValueFormat::Hstore(HstoreMode::Json),
        [("\"\u{1f}\n\"=>\"é😀\"", Value::text("{\"\\u001F\\n\":\"é😀\"}"))],
    );
    assert_rejected(&ValueFormat::Hstore(HstoreMode::Map), &["k=>v", r#""k""#, r#""k"=>"#, r#""k"=>"v" "l"=>"w""#]);
}

/// Returns the `wkb` field, hex-encoded.
fn wkb_hex(value_format: &ValueFormat, text: &str) -> String {
    let Ok(Value::Struct(found)) = parse(value_format, text) else {
        panic!("failed to parse {text} as {value_format:?}")
    };
    let Some(Value::Bytes(bytes)) = found.get("wkb") else { panic!("{text} has no wkb field") };
    hex::encode(bytes)
}

#[test]
fn shapes_are_encoded_as_wkb() {
    let (zero, one) = ("0000000000000000", "000000000000f03f");
    let ring = |points: &[&str]| format!("010300000001000000{:02x}000000{}", points.len() / 2, points.concat());
    assert_eq!(wkb_hex(&ValueFormat::Point, "(0,1)"), format!("0101000000{zero}{one}"));
    let square = ring(&[one, one, one, zero, zero, zero, zero, one, one, one]);
    assert_eq!(wkb_hex(&ValueFormat::Shape(Shape::Box), "(1,1),(0,0)"), square);
    let triangle = ring(&[zero, zero, one, zero, zero, one, zero, zero]);
    assert_eq!(wkb_hex(&ValueFormat::Shape(Shape::Polygon), "((0,0),(1,0),(0,1))"), triangle);
    let line = format!("010200000002000000{zero}{zero}{one}{zero}");
    assert_eq!(wkb_hex(&ValueFormat::Shape(Shape::Segment), "[(0,0),(1,0)]"), line);
    assert_eq!(wkb_hex(&ValueFormat::Shape(Shape::Path), "((0,0),(1,0))"), line);
    assert_rejected(&ValueFormat::Shape(Shape::Segment), &["[(0,0)]", "[(0,0),(1,0),(2,0)]", "[(0,0),(1)]", "a"]);
}

#[test]
fn geometries_include_srid() {
    let point = "0101000020e6100000000000000000f03f0000000000000040";
    for (text, srid) in [(point, Value::Int32(4326)), ("010700000000000000", Value::Null)] {
        let Ok(Value::Struct(found)) = parse(&ValueFormat::Geometry, text) else {
            panic!("failed to parse {text} as a geometry")
        };
        assert_eq!(found.get("srid"), Some(&srid));
        assert_eq!(wkb_hex(&ValueFormat::Geography, text), text);
    }
    assert_rejected(&ValueFormat::Geometry, &["", "0101", "POINT(1 2)"]);
}

#[test]
fn vectors_are_arrays() {
    assert_parses(&ValueFormat::Vector, [("[1,2.5]", Value::from(vec![Value::Float64(1.0), Value::Float64(2.5)]))]);
    assert_parses(&ValueFormat::HalfVector, [("[0.5]", Value::from(vec![Value::Float32(0.5)]))]);
    let Ok(Value::Struct(sparse)) = parse(&ValueFormat::SparseVector, "{1:0.5,3:2}/5") else {
        panic!("expected a sparse vector")
    };
    let entries = vec![(Value::Int16(1), Value::Float64(0.5)), (Value::Int16(3), Value::Float64(2.0))];
    assert_eq!(sparse.values(), [Value::Int16(5), Value::from(entries)]);
    assert_rejected(&ValueFormat::SparseVector, &["{1:0.5}/40000", "{1}/5", "[1]"]);
    assert_rejected(&ValueFormat::Vector, &["{1}", "[a]"]);
}

#[test]
fn out_of_range_values_are_rejected() {
    assert_parses(&ValueFormat::Int16, [("-32768", Value::Int16(i16::MIN))]);
    assert_rejected(&ValueFormat::Int16, &["32768", "1.0", ""]);
    assert_rejected(&ValueFormat::Boolean, &["", "1"]);
}
