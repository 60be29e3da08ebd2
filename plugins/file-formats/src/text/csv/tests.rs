use bytes::Bytes;
use connect_api::{Decimal, SchemaAndValue, SchemaBuilder, Struct, Value, schema};
use proptest::prelude::*;

use super::*;
use crate::stream::MAX_ROW_BYTES;
use crate::testing::*;
use crate::{Position, WriteError};

/// Returns each row as `name=value|name=value`, or the message of its error.
fn read_with(options: CsvReadOptions, file: impl AsRef<[u8]>) -> Vec<String> {
    let describe = |row: SchemaAndValue| {
        let Value::Struct(data) = row.value else { panic!("not a struct") };
        let cells = data.schema().fields().iter().zip(data.values());
        cells.map(|(field, value)| format!("{}={value}", field.name)).collect::<Vec<_>>().join("|")
    };
    let outcomes = read_resuming(|position| csv_reader(input(file.as_ref()), &options, position));
    outcomes.into_iter().map(|outcome| outcome.map_or_else(|message| message, describe)).collect()
}

fn read(file: impl AsRef<[u8]>) -> Vec<String> {
    read_with(CsvReadOptions::default(), file)
}

fn written(options: CsvOptions, rows: &[Value]) -> String {
    let rows: Vec<_> = rows.iter().cloned().map(schemaless).collect();
    String::from_utf8(write_in_pieces(csv_writers(options), &rows)).unwrap()
}

#[test]
fn values_are_written_as_readable_text() {
    let nested = object([("on", Value::Date(0)), ("sums", vec![Value::from(Decimal::new(15, 1)), Value::Null].into())]);
    for (value, expected) in [
        (Value::from(""), "\"\""),
        ("a \"b\",\r\nc".into(), "\"a \"\"b\"\",\r\nc\""),
        ("a;b".into(), "\"a;b\""),
        (true.into(), "true"),
        ((-5).into(), "-5"),
        ((-1.5e30).into(), "-1.5E30"),
        (f32::NAN.into(), "NaN"),
        (Bytes::from("hi").into(), "aGk="),
        (Decimal::new(-5, 9).into(), "-0.000000005"),
        (Decimal::new(1250, 2).into(), "12.50"),
        (Decimal::new(12, -2).into(), "1200"),
        (Decimal::new(1, -2000).into(), "1E+2000"),
        (Value::Date(-719_162), "0001-01-01"),
        (Value::Time(3_723_004), "01:02:03.004"),
        (Value::Timestamp(-1), "1969-12-31T23:59:59.999Z"),
        (nested, r#""{""on"":""1970-01-01"",""sums"":[1.5,null]}""#),
    ] {
        let file = written(CsvOptions::default(), &[object([("a", value), ("b", Value::Null)])]);
        assert_eq!(file, format!("a,b\r\n{expected},\r\n"));
    }
    assert_eq!(written(CsvOptions::default(), &[7.into()]), "value\r\n7\r\n");
}

#[test]
fn formulas_are_escaped_in_cells_and_names() {
    let row = |text: &str| object([("@a", text.into())]);
    for text in ["=1+1", "+1+A1", "'+1", "-1+1", "@x", " =1", "'=1", "-inf"] {
        let file = written(CsvOptions::default(), &[row(text)]);
        assert_eq!(file, format!("'@a\r\n'{text}\r\n"));
        assert_eq!(read_with(CsvOptions::default().read_options(), &file), [format!("@a={text}")]);
        assert_eq!(read(&file), [format!("'@a='{text}")]);
    }
    assert_eq!(written(CsvOptions::default(), &[row("-1.5"), row("'a")]), "'@a\r\n-1.5\r\n'a\r\n");
    assert_eq!(written(CsvOptions { escape_formulas: false, ..CsvOptions::default() }, &[row("=1")]), "@a\r\n=1\r\n");
}

#[test]
fn phone_numbers_are_not_escaped() {
    assert_eq!(written(CsvOptions::default(), &[object([("a", "+33 (0)6 12".into())])]), "a\r\n+33 (0)6 12\r\n");
    assert_eq!(read_with(CsvOptions::default().read_options(), "a\r\n'+33 6\r\n+33 7\r\n"), ["a=+33 6", "a=+33 7"]);
}

#[test]
fn spaces_after_delimiters_are_skipped_if_the_header_has_them() {
    assert_eq!(read("a, b\n  \n1,  \"x, y\"\n \t\n2, "), read("a,b\n1,\"x, y\"\n2,"));
    assert_eq!(read("a,b\n1, x"), read("a,b\n1,\" x\""));

    let keeping = CsvReadOptions { skip_spaces: Some(false), ..CsvReadOptions::default() };
    assert_ne!(read_with(keeping, "a, b\n1, 2"), read("a,b\n1,2"));
}

#[test]
fn optional_fields_converge_on_one_header() {
    let mut factory = csv_writers(CsvOptions::default());
    let [with_a, with_b] = ["a", "b"].map(|name| schemaless(object([("id", 1.into()), (name, 2.into())])));
    let mut first = factory.create();
    first.write(&with_a).unwrap();
    assert!(matches!(first.write(&with_b), Err(WriteError::SchemaChanged)));

    let mut second = factory.create();
    [&with_b, &with_a].into_iter().for_each(|row| second.write(row).unwrap());

    assert_eq!(second.finish().unwrap(), b"id,a,b\r\n1,,2\r\n1,2,\r\n");
}

#[test]
fn only_a_new_column_is_a_schema_change() {
    let schema =
        SchemaBuilder::new_struct().field("a", schema::INT32.clone()).field("b", schema::INT32.clone()).build();
    let typed = schemaless(Struct::from_values(schema, vec![1.into(), 2.into()]).unwrap());
    let mut writer = csv_writers(CsvOptions::default()).create();
    for row in [SchemaAndValue::NULL, schemaless(object([]))] {
        assert!(matches!(writer.write(&row), Err(WriteError::Unsupported(_))));
    }
    writer.write(&schemaless(object([("undone", 0.into())]))).unwrap();
    writer.undo();
    let others = [object([("b", 3.into()), ("a", 4.into())]), object([("b", 5.into())])].map(schemaless);
    [&typed, &others[0], &others[1], &typed].into_iter().for_each(|row| writer.write(row).unwrap());
    assert!(matches!(writer.write(&schemaless(object([("c", 6.into())]))), Err(WriteError::SchemaChanged)));
    assert_eq!(writer.finish().unwrap(), b"a,b\r\n1,2\r\n4,3\r\n,5\r\n1,2\r\n");
}

#[test]
fn spreadsheet_dialects_are_detected() {
    for file in [
        "name,price\nTea,\"1,5\"\n",
        "\u{feff}name;price\r\nTea;1,5\r\n",
        "name\tprice\rTea\t1,5\r",
        "\"name\"|\"price\"\n\"Tea\"|1,5",
        "\u{feff}sep=:\r\nname:price\r\nTea:1,5\r\n",
        "Prices;\r\n;\r\nname;price\r\n\r\nTea;1,5\r\n;\r\n",
        "Prices, in euros\nMarch\nThird line\n\nname;price\nTea;1,5\n",
        ";Prices;;\nname;price;;\nTea;1,5;;\n;;;\n",
    ] {
        assert_eq!(read(file), ["name=Tea|price=1,5"], "{file:?}");
    }
    assert_eq!(read("Sales;;\nCity;2023;2024\nOslo;1;2\n"), ["City=Oslo|2023=1|2024=2"]);
    assert_eq!(read("a;b\n1,5;2,5\n"), ["a=1,5|b=2,5"]);
    assert_eq!(read("name\n\"a,b\"\nc;d\ne\n"), ["name=a,b", "name=c;d", "name=e"]);
    assert_eq!(
        read("a,b,c\n007,,\"\"\n5\" disk, x ,\"y\r\n\nz\"\n"),
        ["a=007|b=null|c=", "a=5\" disk|b= x |c=y\r\n\nz"]
    );
    for file in ["", "\u{feff}", "\n,,\n", "a,b", "Title\na,b\n"] {
        assert!(read(file).is_empty(), "{file:?}");
    }
}

#[test]
fn ambiguous_files_are_rejected_until_a_setting_decides() {
    let options = |delimiter, row| CsvReadOptions {
        delimiter: Some(delimiter),
        header: CsvHeader::Row(row),
        ..CsvReadOptions::default()
    };
    let (delimiter, header) = ("file: the delimiter could be", "file: the header could be row 1 or row 2");
    for (file, cause, options, expected) in [
        ("a,b;c\nx;1,5\n", delimiter, options(b';', 1), "a,b=x|c=1,5"),
        ("price\n1,5\n", header, options(b';', 1), "price=1,5"),
        ("name\nDoe, Jane\n", header, options(b';', 1), "name=Doe, Jane"),
        ("Report,2024,\na,b,c\n1,2,3\n", header, options(b',', 2), "a=1|b=2|c=3"),
        ("Report,2024\na,b,c\n1,2,3\n", header, options(b',', 2), "a=1|b=2|c=3"),
    ] {
        assert_prefixes(&read(file), &[cause]);
        assert_eq!(read_with(options, file), [expected]);
    }
    assert_prefixes(&read_with(options(b',', 3), "a\n1\n"), &["file: the file has 2 rows"]);
    let headless = CsvReadOptions { header: CsvHeader::None, ..CsvReadOptions::default() };
    assert_eq!(read_with(headless, "\n1;\n2;3\n"), ["column_1=1|column_2=null", "column_1=2|column_2=3"]);
}

#[test]
fn first_row_that_starts_with_a_number_is_not_taken_for_a_header() {
    for file in ["1,Ada\n2,Bob\n", "2026-01-31;x\n", "7\n8\n"] {
        assert_prefixes(&read(file), &["file: row 1 starts with a number"]);
    }
    let options = CsvReadOptions { header: CsvHeader::Row(1), ..CsvReadOptions::default() };
    assert_eq!(read_with(options, "2025,2026\n1,2\n"), ["2025=1|2026=2"]);
    assert_eq!(read(",0,1\n0,a,b\n"), ["column_1=0|0=a|1=b"]);
}

#[test]
fn first_row_with_the_types_of_the_others_is_not_taken_for_a_header() {
    for (file, row) in [
        ("ann,30,1.68\nbob,40,1.82\n", 1),
        ("name,,\nann,30,1.68\nbob,40,1.82\n", 2),
        ("ann,NA,-1.5e3\nbob,40,2\ncarol,50,\n", 1),
        ("ann;1,5 €\nbob;2 €\ncarol;unknown\n", 1),
        ("ann,2026-01-31T10:00:00Z\nbob,2026-02-01T11:00:00Z\n", 1),
        ("ann,TRUE\nbob,false\n", 1),
        ("ann,1990,2020\nbob,1985,2021\n", 1),
        ("true\nfalse\n", 1),
        ("ann,30\n", 1),
    ] {
        let rows = read(file);
        assert_prefixes(&rows, &[&format!("file: row {row} may be data")]);
        assert!(rows[0].contains("csv.header.row"));
    }
}

#[test]
fn header_is_questioned_only_if_a_column_that_is_not_text_matches() {
    for file in [
        "name,city\nann,Oslo\n",
        "name,age,2nd\nann,30,5\n",
        "name,2026\nann,gold\n",
        "name,2026-01,2026-02\nann,1,2\n",
        "name,2025,2020\nann,1,2\n",
    ] {
        assert_prefixes(&read(file), &["name=ann"]);
    }
}

#[test]
fn partly_delivered_file_keeps_its_header() {
    let position = Position { row: 1, ..Position::default() };
    let reader = csv_reader(input(b"name,1\nann,2\nbob,3\n"), &CsvReadOptions::default(), position);

    assert_eq!(texts(drain(reader).0), ["Struct{name=bob,1=3}"]);
}

#[test]
fn empty_and_repeated_names_are_made_unique() {
    assert_eq!(read("a,,a,a_2,\n1,2,3,4,5\n"), ["a=1|column_2=2|a_3=3|a_2=4|column_5=5"]);
    assert_eq!(read(",value\nx,y\n"), ["column_1=x|value=y"]);
}

#[test]
fn character_sets_are_decoded_or_named_as_the_cause() {
    let with = |name| CsvReadOptions { charset: Charset::from_name(name), ..CsvReadOptions::default() };
    let units = || "\u{feff}a\tb\r\n€\t\u{1f600}\r\n1\t2\r\n".encode_utf16();
    let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
    for rows in [read(&little), read_with(with("latin1"), &big), read_with(with("UTF-16LE"), &little[2..])] {
        assert_eq!(rows, ["a=€|b=\u{1f600}", "a=1|b=2"]);
    }
    assert_prefixes(&read(&little[2..]), &["file: the file starts with a zero byte"]);
    assert_prefixes(&read(&little[..little.len() - 1]), &["file: the UTF-16LE data is damaged"]);
    assert_eq!(read_with(with("windows-1252"), b"a;b\n\x80;\xe4\n"), ["a=€|b=ä"]);
    // The second byte of this character is the code of a vertical bar.
    assert_eq!(read_with(with("Shift_JIS"), b"a|b\n\x83\x7c|1\n"), ["a=ポ|b=1"]);
    assert_prefixes(&read(b"a;b\n1;\xe4\n2;3\n"), &["row: row 2, cell 2 is not valid UTF-8", "a=2|b=3"]);
    assert_prefixes(&read(b"\xe4;b\n1;2\n"), &["file: row 1, cell 1 is not valid UTF-8"]);
    assert_eq!(Charset::from_name("unknown"), None);
}

#[test]
fn ragged_rows_are_invalid_unless_padded() {
    let file = "a,b\n1\n\n1,2,3\n4,5,\n6,7\n8,9\n";
    let rest = ["row: row 4 has 3 cells, but the table has 2", "a=4|b=5", "a=6|b=7", "a=8|b=9"];
    assert_prefixes(&read(file), &[&["row: row 2 has 1 cells"], &rest[..]].concat());
    let padded = read_with(CsvReadOptions { pad_short_rows: true, ..CsvReadOptions::default() }, file);
    assert_prefixes(&padded, &[&["a=1|b=null"], &rest[..]].concat());
}

#[test]
fn broken_quotes_never_swallow_rows() {
    let unclosed = "file: row 3, cell 2 opens a quote that is not closed";
    assert_prefixes(&read("a,b\n1,2\n3,\"x\n4,5\n"), &["a=1|b=2", unclosed]);
    assert_prefixes(&read("a,b\n1,2\n3,\"x\n4,\"y\"\n5,6\n"), &["a=1|b=2", unclosed]);
    assert_prefixes(&read("a,b\n\"x\"y,2\n3,4\n"), &["row: row 2, cell 1 has text after its closing quote", "a=3|b=4"]);
    let endless = format!("a,b\n1,\"{}", "x\n".repeat(MAX_ROW_BYTES));
    assert_prefixes(&read(endless), &["file: row 2 is longer than"]);
}

#[test]
fn number_of_cells_is_bounded() {
    let file = format!("a,b\n{}\n1,2\n", ",".repeat(MAX_COLUMNS));
    let (rows, _) = drain(csv_reader(input(file.as_bytes()), &CsvReadOptions::default(), Position::default()));
    assert_prefixes(&texts(rows), &["row: row 2 has more than 65536 cells", "Struct{a=1,b=2}"]);
}

#[test]
fn workbooks_are_recognized() {
    assert!(read(b"PK\x03\x04\x14\0\x06\0")[0].contains(".xlsx"));
    assert!(read(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1")[0].contains(".xls workbook"));
}

#[test]
fn plain_file_resumes_by_seeking_after_the_header() {
    let text = (0..300).fold("Title\na;b\n".to_owned(), |text, number| text + &format!("{number};x\n"));
    let file = WatchedInput::new(text.into(), u64::MAX);
    let open = |position| csv_reader(file.clone(), &CsvReadOptions::default(), position);
    let position = drain(open(Position::default())).1[298];
    file.starts.lock().unwrap().clear();
    assert_eq!(texts(drain(open(position)).0), ["Struct{a=299,b=x}"]);
    assert!(file.starts.lock().unwrap().iter().all(|start| *start < 600 || *start == position.byte));
}

proptest! {
    #![proptest_config(seeded(48))]

    #[test]
    fn own_files_round_trip_and_resume(
        first_name in "(sep=|\u{feff})?[a=',\"\n]{1,3}|sep=",
        columns in 1..4usize,
        cells in prop::collection::vec(prop::option::of("[a1 ,;\t\"'=\r\n\u{feff}-]{0,4}"), 3..13),
        delimiter in prop::sample::select(&b",;\t:"[..]),
        escape_formulas: bool,
        compression in prop::sample::select(&COMPRESSIONS[..]),
    ) {
        let add = |builder: SchemaBuilder, name: &&str| builder.field(*name, schema::OPTIONAL_STRING.clone());
        let schema = [&*first_name, "b", "c"][..columns].iter().fold(SchemaBuilder::new_struct(), add).build();
        let to_row = |cells: &[Option<String>]| {
            let values = cells.iter().cloned().map(Value::from).collect();
            SchemaAndValue::new(schema.clone(), Struct::from_values(schema.clone(), values).unwrap())
        };
        let rows: Vec<_> = cells.chunks_exact(columns).map(to_row).collect();
        let options = CsvOptions { delimiter, escape_formulas, compression };
        let file = write_in_pieces(csv_writers(options), &rows);
        let read = read_resuming(|position| csv_reader(input(&file), &options.read_options(), position));
        prop_assert_eq!(read, rows.into_iter().map(Ok).collect::<Vec<_>>());
    }

    #[test]
    fn arbitrary_text_resumes_consistently(file in "(a,b\n)?[ab1,;\"\r\n]{0,24}") {
        // `read` compares the rows after each position with what an uninterrupted reader returns.
        prop_assert!(read(&file).len() <= file.len());
    }
}
