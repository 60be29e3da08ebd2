use connect_api::{Decimal, Struct};
use fastrand::Rng;

use super::*;

/// `{"a": [1, 0.5]}`
const DOCUMENT: &str = "00 0100 1e00 0b000100 020c00 61 0200 1200 050100 0b0a00 000000000000e03f";

/// A column's type code, its sizes, its optional metadata, a stored value, and what that means.
type Sample = (u8, &'static str, &'static str, String, Value);

fn samples() -> Vec<Sample> {
    let sample = |code, sizes, metadata, stored: &str, value| (code, sizes, metadata, stored.to_owned(), value);

    vec![
        sample(9, "", "010100", "ffffff", Value::Int32(-1)),
        sample(8, "", "010180", "ffffffffffffffff", Decimal::new(u64::MAX, 0).into()),
        sample(246, "0e04", "010100", "7ef204c72dfb2d", Decimal::new(-12_345_678_901_234_i64, 4).into()),
        sample(4, "04", "010100", "0000c03f", Value::Float32(1.5)),
        sample(13, "", "010180", "00", Value::Int32(0)),
        sample(16, "0401", "", "0801", Value::Bytes(hex("0108").into())),
        sample(10, "", "", "000000", Value::Null),
        sample(19, "02", "", "7fffffff", Value::Int64(-10_000)),
        sample(18, "03", "", "9902c20001000a", Value::Int64(1001)),
        sample(17, "01", "", "0000000132", "1970-01-01T00:00:01.5Z".into()),
        sample(11, "", "", "25d8ff", Value::Int64(-3_723_000_000)),
        sample(12, "", "", "caae3b806f120000", Value::Int64(0x6b38_9dca * 1000)),
        sample(7, "", "", "01000000", "1970-01-01T00:00:01Z".into()),
        sample(15, "0001", "030108", "0100e9", "é".into()),
        sample(254, "fe03", "02013f", "0101", Value::Bytes(hex("010000").into())),
        sample(254, "f701", "0a012d 0606 0104f09f9880", "01", "😀".into()),
        sample(254, "f701", "0a012d 0603 010161", "00", "".into()),
        sample(254, "f801", "0b012d 0505 0201610162", "03", "a,b".into()),
        sample(252, "02", "02033f002d", "010061", "a".into()),
        sample(255, "04", "", "00000000", Value::Null),
        sample(242, "04", "02013f 0d0101", "04000000 0000c03f", vec![Value::Float32(1.5)].into()),
        sample(245, "04", "", &format!("1f000000 {DOCUMENT}"), r#"{"a": [1, 0.5]}"#.into()),
        sample(245, "04", "", "07000000 0ff604 0402 935a", "19.90".into()),
        sample(245, "04", "", "0b000000 0f0b08 ffffffffffffffff", r#""-00:00:00.000001""#.into()),
    ]
}

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
}

/// Returns the table map of `a.t`, which has the nullable column `c`.
fn map_body(code: u8, sizes: &str, metadata: &str) -> Vec<u8> {
    hex(&format!("016100 017400 01{code:02x} {:02x}{sizes} 01 04020163 {metadata}", sizes.len() / 2))
}

fn parse(body: &[u8], flavor: Flavor) -> Result<TableMap, String> {
    let collations = [(8, "latin1"), (45, "utf8mb4"), (99, "ebcdic")].map(|(id, name)| (id, name.to_owned()));
    table_map::parse(body, flavor, &collations.into_iter().collect())
}

fn decode(map: &TableMap, kind: RowsKind, body: Vec<u8>) -> Result<Vec<Change>, String> {
    let mut changes = Vec::new();
    let result = map.decode(&RowsEvent { table_id: 1, kind, flags: 0, body: body.into() }, &mut changes);

    assert!(result.is_ok() || changes.is_empty());
    result.map(|()| changes)
}

fn inserted(map: &TableMap, body: &str) -> Row {
    match &decode(map, RowsKind::Insert, hex(body)).unwrap()[..] {
        [Change::Insert(row)] => row.clone(),
        changes => panic!("{changes:?}"),
    }
}

#[test]
fn decodes_each_stored_form() {
    for (code, sizes, metadata, stored, value) in samples() {
        let map = parse(&map_body(code, sizes, metadata), Flavor::MySql).unwrap();
        assert_eq!(inserted(&map, &format!("01ff 00{stored}")).values, [value], "type {code}");

        let mut truncated = hex(&format!("01ff 00{stored} 00{stored}"));
        truncated.pop();
        assert!(decode(&map, RowsKind::Insert, truncated).is_err(), "type {code}");
    }
}

#[test]
fn february_30_is_lossy() {
    let map = parse(&map_body(10, "", ""), Flavor::MySql).unwrap();

    let row = inserted(&map, "01ff 00 5ed00f");
    assert_eq!(row.invalid_date(0).unwrap().to_string(), "2024-02-30");
    assert_eq!((row.values, row.lossy_columns), (vec![Value::Null], vec![0]));
}

#[test]
fn only_mariadb_has_hash_columns() {
    let body = [&hex("016100 017400 020108 00 02 010140 0410 0163 0d")[..], b"DB_ROW_HASH_1"].concat();
    let values = |flavor| inserted(&parse(&body, flavor).unwrap(), "02ff 00 07 0900000000000000").values;

    assert_eq!(values(Flavor::MariaDb), [Value::Int16(7)]);
    assert_eq!(values(Flavor::MySql), [Value::Int16(7), Decimal::new(9, 0).into()]);
}

#[test]
fn unusable_table_maps_name_the_cause() {
    for (body, cause) in [
        (hex("016100 017400 0103 00 01 010100"), "binlog_row_metadata"),
        (map_body(252, "02", "020163"), "`c`: the character set ebcdic is unsupported"),
        (map_body(140, "02", "02012d"), "COMPRESSED"),
        (map_body(200, "", ""), "code 200"),
        (map_body(10, "", "080101"), "unknown format"),
        (map_body(252, "02", "03023f2d"), "unknown format"),
    ] {
        let error = parse(&body, Flavor::MariaDb).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn partial_updates_are_errors_unless_all_values_are_whole() {
    let map = parse(&map_body(245, "04", ""), Flavor::MySql).unwrap();
    let count = |kind, body| decode(&map, kind, hex(body)).map(|changes| changes.len());

    assert_eq!(count(RowsKind::Update, "01ff00 01"), Err(PARTIAL_ROW.into()));
    assert_eq!(count(RowsKind::PartialUpdate, "01ffff 01 0101 0000000000"), Err(PARTIAL_JSON.into()));
    assert_eq!(count(RowsKind::PartialUpdate, "01ffff 01 0100 0000000000 01 00 01"), Ok(2));
}

#[test]
fn json_with_cyclic_or_shared_offsets_is_rejected() {
    let mut cyclic = hex("02 0100 0700 020000");
    cyclic.resize(1 << 20, 0);
    assert_eq!(json::to_text(&cyclic), Err(Malformed));

    // Both elements of each array are the next array, so the text would have 2^60 elements.
    let mut shared = hex("0000 0400");
    for _ in 0..60 {
        let size = shared.len() as u16 + 10;
        shared = [hex("0200"), size.to_le_bytes().to_vec(), hex("020a00 020a00"), shared].concat();
    }
    assert_eq!(json::to_text(&[vec![2], shared].concat()), Err(Malformed));
}

#[test]
fn json_doubles_round_trip() {
    let mut rng = Rng::with_seed(1);

    for number in (0..10_000).map(|_| f64::from_bits(rng.u64(..))).filter(|number| number.is_finite()) {
        let text = json::to_text(&[&[11][..], &number.to_le_bytes()].concat()).unwrap();
        assert_eq!(str::from_utf8(&text).unwrap().parse(), Ok(number));
    }
}

fn damage(rng: &mut Rng, mut bytes: Vec<u8>) -> Vec<u8> {
    for _ in 0..rng.usize(..4) {
        let index = rng.usize(..bytes.len());
        match rng.u8(..6) {
            0 => bytes.insert(index, rng.u8(..)),
            1 => bytes.truncate(index + 1),
            2 => bytes[index] ^= 1 << rng.u8(..8),
            3 => bytes[index] = rng.i8(-16..20) as u8,
            4 => bytes[index..].fill(0xFF),
            _ => rng.fill(&mut bytes[index..]),
        }
    }
    bytes
}

/// Changes a type as the catalog of MariaDB might.
fn refine(rng: &mut Rng, column_type: &mut ColumnType) {
    use ColumnType::*;

    match column_type {
        Time { precision } | DateTime { precision } | Timestamp { precision } => *precision = rng.u8(..8),
        Binary { .. } => *column_type = rng.choice([Uuid, Inet4, Inet6]).unwrap(),
        _ => {}
    }
}

#[test]
fn damaged_events_give_errors_or_rows_that_match_their_schemas() {
    let samples = samples();
    let mut valid_rows = 0;

    for seed in 0..60_000 {
        let rng = &mut Rng::with_seed(seed);
        let (code, sizes, metadata, stored, _) = rng.choice(&samples).unwrap();
        let flavor = if rng.bool() { Flavor::MySql } else { Flavor::MariaDb };

        let Ok(mut map) = parse(&damage(rng, map_body(*code, sizes, metadata)), flavor) else { continue };
        if rng.bool() {
            refine(rng, &mut map.definition.columns[0].column_type);
        }

        let (kind, body) = match rng.u8(..4) {
            0 => (RowsKind::PartialUpdate, format!("01ffff 01 00 00{stored}")),
            _ => (RowsKind::Insert, format!("01ff 00{stored}")),
        };

        for change in decode(&map, kind, damage(rng, hex(&body))).unwrap_or_default() {
            let (Change::Insert(row) | Change::Update { after: row, .. }) = change else { panic!("seed {seed}") };

            let schema =
                connect_api::SchemaBuilder::new_struct().field("c", map.definition.columns[0].schema().build());
            let result = Struct::from_values(schema.build(), row.values).and_then(|row| row.validate());
            assert!(result.is_ok(), "seed {seed}: {result:?}");
            valid_rows += 1;
        }
    }

    assert!(valid_rows > 5000, "{valid_rows}");
}
