//! Tests for the `TimestampConverter` transformation.

use connect_api::{ErrorKind, Struct};

use super::*;
use crate::support::REPLACE_NULL;
use crate::support::testing::transform_value;

/// 3 January 2017 at 06:30:01.864.
const TUESDAY: i64 = 1_483_425_001_864;
const PATTERN: &str = "yyyy-MM-dd HH:mm";

fn converted(settings: &[(&str, &str)], data: SchemaAndValue) -> Result<SchemaAndValue> {
    transform_value(TimestampConverter::new(RecordPart::Value), settings, data)
}

fn timestamp(is_optional: bool) -> SchemaRef {
    TimestampRepr::Timestamp.schema(is_optional)
}

#[test]
fn timestamp_converts_to_every_target_type() {
    for (target, repr, expected) in [
        ("string", TimestampRepr::Text, Value::text("2017-01-03 06:30")),
        ("unix", TimestampRepr::Unix, Value::Int64(TUESDAY)),
        ("Date", TimestampRepr::Date, Value::Date(17_169)),
        ("Time", TimestampRepr::Time, Value::Time(23_401_864)),
        ("Timestamp", TimestampRepr::Timestamp, Value::Timestamp(TUESDAY)),
    ] {
        let settings = [(TARGET_TYPE, target), (FORMAT, PATTERN)];
        let data = SchemaAndValue::new(timestamp(true), Value::Timestamp(TUESDAY));
        let found = converted(&settings, data).unwrap();
        assert_eq!(found, SchemaAndValue::new(repr.schema(true), expected.clone()));
        // Without a schema, the representation is inferred from the value. So a number is accepted too.
        for source in [Value::Timestamp(TUESDAY), Value::Int64(TUESDAY)] {
            assert_eq!(converted(&settings, SchemaAndValue::new(None, source)).unwrap().value, expected);
        }
    }
    let text = SchemaAndValue::new(None, "2017-01-03 06:30");
    let found = converted(&[(TARGET_TYPE, "unix"), (FORMAT, PATTERN)], text).unwrap();
    assert_eq!(found.value, Value::Int64(TUESDAY - TUESDAY % 60_000));
}

#[test]
fn fractions_are_decimal_places_and_dates_must_exist() {
    const MILLIS: &str = "yyyy-MM-dd HH:mm:ss.SSS";

    for (pattern, text, expected) in [
        (MILLIS, "2017-01-03 06:30:01.864123", Some(TUESDAY)),
        (MILLIS, "2017-01-03 06:30:01.8", Some(TUESDAY - 64)),
        (MILLIS, "2017-1-3 6:30:01.864Z", Some(TUESDAY)),
        ("yyyy-MM-dd HH:mm:ss,SSSSSSXXX", "2017-01-03 08:30:01,864999999999999999999+02:00", Some(TUESDAY)),
        ("yyyyMMddHHmmssSSS", "20170103063001864123", Some(TUESDAY)),
        ("s 's' S 'ms'", "1 s 5 ms", Some(1005)),
        ("hh:mm", "13:00", Some(13 * 3_600_000)),
        ("yyyy-MM-dd HH:mm:ss", "1970-01-01 24:00:00", Some(DAY_MS)),
        ("yyyy-MM-dd HH:mm:ss", "1970-01-01 23:59:60", Some(DAY_MS)),
        (MILLIS, "2017-02-30 06:30:01.864", None),
        (MILLIS, "2017-01-03 24:30:01.864", None),
        (MILLIS, "0000-00-00 00:00:00.000", None),
        ("hh:mm a", "13:00 PM", None),
        ("YYYY-MM-dd", "2017-06-03", None),
    ] {
        let read = |settings: &[_]| converted(settings, SchemaAndValue::new(None, text)).ok()?.value.as_i64();

        assert_eq!(read(&[(TARGET_TYPE, "unix"), (FORMAT, pattern)]), expected, "{text}");
        assert!(read(&[(TARGET_TYPE, "unix"), (FORMAT, pattern), (STRICT, "false")]).is_some(), "{text}");
    }
}

#[test]
fn fractions_are_written_as_decimal_places() {
    for (pattern, millis, by_default, as_in_java) in
        [("s.SSSSSS", 1864i64, "1.864000", "1.000864"), ("s.S", 1064, "1.064", "1.64"), ("s.S", 1000, "1.0", "1.0")]
    {
        let write = |settings: &[_]| converted(settings, SchemaAndValue::new(None, millis)).unwrap().value;

        assert_eq!(write(&[(TARGET_TYPE, "string"), (FORMAT, pattern)]), Value::text(by_default));
        assert_eq!(write(&[(TARGET_TYPE, "string"), (FORMAT, pattern), (STRICT, "false")]), Value::text(as_in_java));
    }
}

#[test]
fn unit_conversions_saturate_and_truncate() {
    for (unit, time, millis) in [
        ("seconds", 5, 5000),
        ("seconds", i64::MIN, i64::MIN),
        ("microseconds", -1001, -1),
        ("nanoseconds", i64::MAX, 9_223_372_036_854),
    ] {
        let precision = lookup_by_name(&PRECISIONS, unit).unwrap();
        assert_eq!(precision.to_millis(time), millis, "{unit}");
    }
    let seconds = lookup_by_name(&PRECISIONS, "seconds").unwrap();
    assert_eq!((seconds.millis_to_units(-1), seconds.millis_to_units(-1001)), (0, -1));
    let nanoseconds = lookup_by_name(&PRECISIONS, "nanoseconds").unwrap();
    assert_eq!((nanoseconds.millis_to_units(2), nanoseconds.millis_to_units(i64::MAX)), (2_000_000, i64::MAX));
}

#[test]
fn only_the_named_field_is_converted() {
    let with_default = SchemaBuilder::new(SchemaType::Int8).optional().default_value(7i8).build();
    let schema = SchemaBuilder::new_struct()
        .name("n")
        .optional()
        .field("at", timestamp(false))
        .field("size", with_default.clone())
        .build();
    let data = Struct::new(schema.clone()).with("at", Value::Timestamp(TUESDAY)).unwrap();
    let new_schema = SchemaBuilder::new_struct()
        .name("n")
        .optional()
        .field("at", TimestampRepr::Unix.schema(false))
        .field("size", with_default)
        .build();
    for (replace_null, size) in [("true", Value::Int8(7)), ("false", Value::Null)] {
        let settings = [(TARGET_TYPE, "unix"), (FIELD, "at"), (REPLACE_NULL, replace_null)];
        let found = converted(&settings, SchemaAndValue::new(schema.clone(), data.clone())).unwrap();
        let expected = Struct::from_values(new_schema.clone(), vec![TUESDAY.into(), size]).unwrap();
        assert_eq!(found, SchemaAndValue::new(new_schema.clone(), expected));
        let tombstone = converted(&settings, SchemaAndValue::new(schema.clone(), Value::Null)).unwrap();
        assert_eq!(tombstone, SchemaAndValue::new(new_schema.clone(), Value::Null));
    }
}

#[test]
fn invalid_timestamps_and_settings_are_rejected() {
    let text = || SchemaAndValue::new(TimestampRepr::Text.schema(false), "2017-01-03");
    let year_9999 = || SchemaAndValue::new(None, Value::Timestamp(253_402_214_400_000));
    let number = || SchemaAndValue::new(LazyLock::force(&schema::INT32).clone(), 5i32);
    for (settings, data, kind) in [
        (&[(TARGET_TYPE, "unix")][..], text(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix"), (FORMAT, "HH:mm")], text(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix"), (FIELD, "at")], text(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix"), (FORMAT, "yyyy-MM"), (STRICT, "true")], text(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix")], number(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix"), (UNIX_PRECISION, "nanoseconds")], year_9999(), ErrorKind::Data),
        (&[(TARGET_TYPE, "unix")], SchemaAndValue::new(None, true), ErrorKind::Data),
        (&[(TARGET_TYPE, "string")], text(), ErrorKind::Config),
        (&[(TARGET_TYPE, "unix"), (FORMAT, "bogus")], text(), ErrorKind::Config),
        (&[], text(), ErrorKind::Config),
    ] {
        assert_eq!(converted(settings, data).unwrap_err().kind(), kind, "{settings:?}");
    }
}
