use mysql_async::Value as SqlValue;

use super::*;
use crate::table::{ColumnType, TableDefinition, TableName};

fn read(column_type: ColumnType, key: &[usize], value: SqlValue) -> Result<Row, String> {
    let columns = vec![Column { name: "c".into(), column_type, is_nullable: false }];
    read_row(&TableDefinition { name: TableName::default(), columns, key: key.to_vec() }, vec![value])
}

fn row(value: impl Into<Value>, is_lossy: bool) -> Result<Row, String> {
    Ok(Row { values: vec![value.into()], lossy_columns: if is_lossy { vec![0] } else { vec![] }, ..Row::default() })
}

#[test]
fn only_the_zero_date_outside_a_key_is_an_exact_null() {
    let check = |key, (year, month, day, hour), is_lossy, text: &str| {
        let stored = SqlValue::Date(year, month, day, hour, 0, 0, 0);
        let date = DateTime::parse(text).unwrap();
        let expected = row(Value::Null, is_lossy).map(|row| Row { invalid_dates: vec![(0, date)], ..row });

        assert_eq!(read(ColumnType::DateTime { precision: 0 }, key, stored), expected);
        assert_eq!(date.to_string(), text);
    };

    check(&[], (0, 0, 0, 0), false, "0000-00-00");
    check(&[0], (0, 0, 0, 0), true, "0000-00-00");
    check(&[0], (2024, 2, 30, 0), true, "2024-02-30");
    check(&[], (2024, 0, 0, 0), true, "2024-00-00");
    check(&[], (0, 0, 0, 12), true, "0000-00-00 12:00:00.000000");
}

#[test]
fn bytes_without_a_unicode_character_are_lossy() {
    for (name, bytes, expected, is_lossy) in [
        ("latin1", &b"\xe2\x80\x9d"[..], "â€\u{9d}", false),
        ("swe7", b"a[", "aÄ", false),
        ("sjis", b"\x88\x81\x60", "\u{fffd}`", true),
        ("sjis", b"\xb1\x81\x60\x87\x40", "ｱ〜①", false),
        ("utf8", b"\xef\xbf\xbd", "\u{fffd}", false),
        ("utf8mb4", b"a\xff", "a\u{fffd}", true),
        ("ascii", b"\xc3\xa9", "\u{fffd}\u{fffd}", true),
        ("cp1251", b"\x98", "\u{fffd}", true),
        ("ucs2", b"\xd8\0", "\u{fffd}", true),
        ("utf32", b"\0\0\xd8\0", "\u{fffd}", true),
    ] {
        let column_type = ColumnType::Text { size: 2, charset: Charset::from_name(name).unwrap() };
        assert_eq!(read(column_type, &[], bytes.into()), row(expected, is_lossy), "{name}");
    }
}

#[test]
fn values_of_an_altered_column_are_errors() {
    for (column_type, value) in [
        (ColumnType::Integer { bytes: 2, is_unsigned: false }, SqlValue::Int(77_777)),
        (ColumnType::Integer { bytes: 8, is_unsigned: true }, SqlValue::Int(-77)),
        (ColumnType::Decimal { precision: 5, scale: 1 }, "1.77".into()),
        (ColumnType::Bit { bits: 1 }, SqlValue::Int(77)),
        (ColumnType::Float, SqlValue::Double(0.77)),
        (ColumnType::Year, SqlValue::NULL),
    ] {
        let error = read(column_type, &[], value).unwrap_err();
        assert!(error.contains("`c`") && !error.contains("77"), "{error}");
    }
}

#[test]
fn random_bytes_are_lossy_exactly_if_replaced() {
    let mut rng = fastrand::Rng::with_seed(1);

    for name in ["ascii", "swe7", "dec8", "big5", "sjis", "ujis", "eucjpms", "gb18030", "utf32"] {
        let charset = Charset::from_name(name).unwrap();

        for _ in 0..2000 {
            let bytes: Vec<u8> = (0..rng.usize(..8)).map(|_| rng.u8(..)).collect();
            let (text, is_lossy) = charset.decode(&bytes);
            assert_eq!(is_lossy, text.contains('\u{fffd}'), "{name}: {bytes:x?}");
        }
    }
}
