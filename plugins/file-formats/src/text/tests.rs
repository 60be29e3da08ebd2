use std::io::{Read, Write};

use bytes::Bytes;
use connect_api::schema::logical;
use connect_api::{Converter, Decimal, SchemaAndValue, SchemaBuilder, Struct, Value, schema};
use connect_converters::json::JsonConverter;
use proptest::prelude::*;

use super::*;
use crate::stream::MAX_ROW_BYTES;
use crate::testing::*;
use crate::{Compression, Position, WriteError};

const LAYOUTS: [JsonLayout; 3] = [JsonLayout::Lines, JsonLayout::LinesWithoutLastNewline, JsonLayout::Array];

fn read_json(file: &[u8]) -> Vec<Outcome> {
    read_resuming(|position| json_reader(input(file), &JsonReadOptions::default(), position))
}

fn numbered_lines(compression: Compression, count: i64) -> Vec<u8> {
    let rows: Vec<_> = (0..count).map(schemaless).collect();
    write(json_writers(JsonOptions { compression, ..JsonOptions::default() }), &rows)
}

fn order() -> SchemaAndValue {
    let schema = SchemaBuilder::new_struct()
        .field("name", schema::STRING.clone())
        .field("price", logical::decimal(2).build())
        .field("day", logical::date().build())
        .field("count", SchemaBuilder::like(&schema::OPTIONAL_INT32).default_value(1).build())
        .build();
    let values = vec!["a\n\u{1f600}".into(), Decimal::new(1250, 2).into(), Value::Date(3), Value::Null];
    SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
}

#[test]
fn json_has_the_bytes_of_the_converter() {
    for (format, numeric_decimals) in [("BASE64", false), ("NUMERIC", true)] {
        let mut converter = JsonConverter::default();
        let settings = [("schemas.enable", "false"), ("decimal.format", format)];
        converter.configure(&settings.map(|(k, v)| (k.to_owned(), v.to_owned())).into_iter().collect(), false).unwrap();
        for row in [order(), schemaless(object([("a", 1e21.into()), ("b", Bytes::from("x").into())]))] {
            let expected = converter.from_connect_data("t", &[], row.schema.as_deref(), &row.value).unwrap().unwrap();
            let file = write(json_writers(JsonOptions { numeric_decimals, ..JsonOptions::default() }), &[row]);
            assert_eq!(file, [&expected[..], b"\n"].concat());
        }
    }
}

#[test]
fn json_layouts_frame_the_rows() {
    for (layout, expected) in LAYOUTS.into_iter().zip(["0\nnull\n", "0\nnull", "[\n0,\nnull\n]"]) {
        let factory = json_writers(JsonOptions { layout, ..JsonOptions::default() });
        assert_eq!(write_in_pieces(factory, &[schemaless(0), SchemaAndValue::NULL]), expected.as_bytes());
    }
}

#[test]
fn schemaless_json_may_contain_structs_and_logical_values() {
    let row = object([("value", order().value), ("sum", Decimal::new(15, 1).into()), ("at", Value::Timestamp(7))]);
    let file = write(json_writers(JsonOptions::default()), &[schemaless(row)]);
    let expected = r#"{"value":{"name":"a\n\uD83D\uDE00","price":"BOI=","day":3,"count":1},"sum":1.5,"at":7}"#;
    assert_eq!(String::from_utf8(file).unwrap().trim_end(), expected);
}

#[test]
fn rejected_row_leaves_no_trace() {
    let mut writer = json_writers(JsonOptions { layout: JsonLayout::Array, ..JsonOptions::default() }).create();
    let array = SchemaBuilder::array(schema::INT32.clone()).build();
    let invalid = SchemaAndValue::new(array, vec![Value::Int32(1), "secret".into()]);
    for number in [1, 2] {
        let Err(WriteError::Unsupported(message)) = writer.write(&invalid) else { panic!("accepted") };
        assert!(message.contains("STRING") && !message.contains("secret"), "{message}");
        writer.write(&schemaless(number)).unwrap();
    }
    assert_eq!(writer.finish().unwrap(), b"[\n1,\n2\n]");
}

#[test]
fn json_lines_report_invalid_lines_by_number() {
    let file = b"\xef\xbb\xbf1\r\n\r\n  \n{\"secret\":\n{} {}\n\"\xff\"\n007\n\n2";
    let rows = texts(read_json(file));
    let invalid = ["4", "5", "6", "7"].map(|line| format!("row: line {line} is not valid JSON"));
    assert_prefixes(&rows, &["1", &invalid[0], &invalid[1], &invalid[2], &invalid[3], "2"]);
    assert!(!rows.concat().contains("secret"));
    assert!(read_json(b"").is_empty());
    assert_eq!(texts(read_json(b"\xff\xfe1\0\n\x002\0")), ["1", "2"]);
}

#[test]
fn json_may_have_any_line_end() {
    for end in ["\r", "\r\n", "\r\r\n"] {
        for file in ["{\"a\":1}\n\n{\"a\":2}\n", "[\n{\"a\":1},\n{\"a\":2}\n]", "{\"a\":\n1}\n{\"a\":\n2}"] {
            assert_eq!(texts(read_json(file.replace('\n', end).as_bytes())), ["{a=1}", "{a=2}"], "{end:?} {file:?}");
        }

        let rows = texts(read_json("[1]\n\nx\n[2]".replace('\n', end).as_bytes()));
        assert_prefixes(&rows, &["[1]", "row: line 3 is not valid JSON", "[2]"]);
    }
}

#[test]
fn json_error_names_the_syntax_of_other_languages() {
    for (row, cause) in [
        (r#"{"Name": "I", "a": NaN}"#, "no NaN"),
        (r#"{"a": [-Infinity]}"#, "or Infinity"),
        ("{'a': 1}", "double quotes"),
        ("{\"a\":\u{a0}1}", "no-break space"),
        (r#"{"a": "NaN",}"#, "one complete value"),
    ] {
        let rows = texts(read_json(format!("1\n{row}\n").as_bytes()));
        assert!(rows[1].contains(cause), "{rows:?}");
    }
}

#[test]
fn json_numbers_keep_their_precision() {
    let decimal = |text| Value::from(connect_json::number::parse_decimal(text).unwrap());
    let doubles = ["0.1", "-0.0", "0.10000000000000001", "1.50000000000000000000", "5e-324", "1.7976931348623157E308"];
    for text in doubles {
        assert_eq!(read_json(text.as_bytes()), [Ok(schemaless(text.parse::<f64>().unwrap()))], "{text}");
    }
    assert_eq!(read_json(b"-9223372036854775808"), [Ok(schemaless(i64::MIN))]);
    for text in ["9223372036854775808", "9007199254740993.0", "0.12345678901234567890123", "1e999", "1e-999"] {
        assert_eq!(read_json(text.as_bytes()), [Ok(schemaless(decimal(text)))], "{text}");
        let options = JsonReadOptions { long_numbers_as_strings: true, ..JsonReadOptions::default() };
        assert_eq!(drain(json_reader(input(text.as_bytes()), &options, Position::default())).0, [Ok(schemaless(text))]);
    }
}

#[test]
fn deepest_json_fits_in_the_stack() {
    let nested = |depth| format!("{}{}\n", "[".repeat(depth), "]".repeat(depth));
    let file = nested(connect_json::MAX_DEPTH) + &nested(connect_json::MAX_DEPTH + 1);
    let (rows, _) = drain(json_reader(input(file.as_bytes()), &JsonReadOptions::default(), Position::default()));
    assert!(matches!(rows[..], [Ok(_), Err(_)]));
}

#[test]
fn json_arrays_are_split_into_elements() {
    assert_eq!(texts(read_json(b" [\n\"],\\\"\" , [1,\n2],{\"a\":\"}\"}\n]\n")), ["],\"", "[1, 2]", "{a=}}"]);
    assert!(read_json(b"[\n]").is_empty());
    assert_eq!(texts(read_json(b"[1]\n[2]\n")), ["[1]", "[2]"]);
    assert_prefixes(&texts(read_json(b"[\n1,x,2,]")), &["1", "row: element 2 is", "2", "row: element 4 is"]);
    assert_prefixes(
        &texts(read_json(b"[\n1,2")),
        &["1", "file: the JSON array is invalid at element 2: the file ends"],
    );
    assert_prefixes(&texts(read_json(b"[\n1] [2]")), &["1", "file: the JSON array is invalid at element 2: text"]);
    let options = JsonReadOptions { layout: Some(JsonLayout::Array), ..JsonReadOptions::default() };
    let read = |file: &[u8]| texts(read_resuming(|position| json_reader(input(file), &options, position)));
    assert_eq!(read(b"[1,2]"), ["1", "2"]);
    assert_prefixes(&read(b"1"), &["file: the file does not start with a JSON array"]);
    assert_eq!(read(b"{\"a\": 1}"), ["{a=1}"]);
}

#[test]
fn objects_need_not_be_on_lines_of_their_own() {
    for file in
        [r#"{"a":"}"}{"a":[{}]}"#, "{\n \"a\": \"}\"\n}\n{\n \"a\": [\n{}\n]\n}\n", "{\"a\":\n\"}\"} {\"a\":[{}]}\r\n"]
    {
        assert_eq!(texts(read_json(file.as_bytes())), ["{a=}}", "{a=[{}]}"], "{file}");
    }

    assert_prefixes(&texts(read_json(b"{}{x}{}{")), &["{}", "row: object 2 is not", "{}", "file: the sequence"]);
    // A broken first line does not swallow the others.
    assert_prefixes(&texts(read_json(b"{\"a\":\n{}\n{}\n")), &["row: line 1 is not", "{}", "{}"]);
}

#[test]
fn array_on_a_single_line_is_split_into_elements() {
    for file in ["[1,2]", "[1, 2]\r\n\n"] {
        assert_eq!(texts(read_json(file.as_bytes())), ["1", "2"]);
    }
    let longer_than_sample = format!("[{}1,2]", " ".repeat(70 << 10));
    assert_eq!(texts(read_json(longer_than_sample.as_bytes())), ["1", "2"]);
}

#[test]
fn lines_of_an_indented_document_never_become_rows() {
    assert_prefixes(&texts(read_json(b"{\r\n \"a\": [\r\n 1\r\n ]\r\n}")), &["{a=[1]}"]);
    let options = JsonReadOptions { layout: Some(JsonLayout::Lines), ..JsonReadOptions::default() };
    let read = |file: &[u8]| texts(read_resuming(|position| json_reader(input(file), &options, position)));
    assert_prefixes(&read(b"[\n1,\n2\n]"), &["file: the file is a JSON array"]);
    assert_eq!(read(b"[1,2]"), ["[1, 2]"]);
}

#[test]
fn overlong_line_is_skipped_without_being_buffered() {
    let file = [b"1\n", &vec![b'0'; 3 * MAX_ROW_BYTES][..], b"\n2\n"].concat();
    assert_prefixes(&texts(read_json(&zstd::encode_all(&file[..], 1).unwrap())), &["1", "row: line 2 is longer", "2"]);
}

#[test]
fn gzip_chunks_form_one_member() {
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&numbered_lines(Compression::GZIP, 1000)[..]).read_to_end(&mut plain).unwrap();
    assert_eq!(plain, numbered_lines(Compression::None, 1000));
}

#[test]
fn compression_starts_before_the_file_ends_and_flush_frees_the_text() {
    let mut writer = json_writers(JsonOptions { compression: Compression::ZSTD, ..JsonOptions::default() }).create();
    (0..1000).for_each(|number| writer.write(&schemaless(number)).unwrap());
    assert!(!writer.take_output().is_empty());
    writer.flush().unwrap();
    writer.take_output();
    assert_eq!(writer.memory(), 0);
}

#[test]
fn concatenated_compressed_files_are_read_to_the_end() {
    let mut framed = snap::write::FrameEncoder::new(Vec::new());
    framed.write_all(b"0\n1\n").unwrap();
    let files = COMPRESSIONS.map(|compression| numbered_lines(compression, 2));
    for file in files.into_iter().chain([framed.into_inner().unwrap()]) {
        assert_eq!(texts(read_json(&file.repeat(2))), ["0", "1", "0", "1"]);
    }
}

#[test]
fn truncated_compressed_file_is_invalid() {
    for compression in &COMPRESSIONS[1..] {
        let file = numbered_lines(*compression, 3);
        let rows = texts(read_json(&file[..file.len() - 1]));
        assert!(rows.last().unwrap().contains("data is damaged or incomplete"), "{compression:?}: {rows:?}");
    }
}

#[test]
fn snappy_block_sizes_are_bounded() {
    let header = &numbered_lines(Compression::Snappy, 1)[..16];
    for block in [&b"\x7f\xff\xff\xff"[..], b"\0\0\0\x05\xff\xff\xff\xff\x0f"] {
        assert!(texts(read_json(&[header, block].concat()))[0].contains("than 64 MiB"));
    }
}

#[test]
fn input_failure_is_not_blamed_on_the_file() {
    for compression in COMPRESSIONS {
        let file = WatchedInput::new(numbered_lines(compression, 200), 100);
        let rows = texts(drain(json_reader(file, &JsonReadOptions::default(), Position::default())).0);
        let (last, before) = rows.split_last().unwrap();
        assert_eq!(last, "input: timed out", "{compression:?}");
        assert!(before.iter().enumerate().all(|(index, row)| *row == index.to_string()), "{before:?}");
    }
}

#[test]
fn plain_file_resumes_by_seeking() {
    let file = WatchedInput::new(numbered_lines(Compression::None, 200), u64::MAX);
    let open = |position| json_reader(file.clone(), &JsonReadOptions::default(), position);
    let position = drain(open(Position::default())).1[198];
    file.starts.lock().unwrap().clear();
    assert_eq!(texts(drain(open(position)).0), ["199"]);
    assert_eq!(*file.starts.lock().unwrap(), [0, position.byte]);
    for position in [Position { byte: 9999, ..position }, Position { row: 201, ..Position::default() }] {
        assert_prefixes(&texts(drain(open(position)).0), &["file: the file does not contain the position"]);
    }
}

#[test]
fn raw_values_must_be_separable() {
    let options = BytesOptions { separator: "aa".into(), ..BytesOptions::default() };
    let mut writer = bytes_writers(options.clone()).create();
    for row in [schemaless("xaax"), schemaless("xa"), schemaless(1), SchemaAndValue::NULL] {
        assert!(matches!(writer.write(&row), Err(WriteError::Unsupported(_))), "{row:?}");
    }
    writer.write(&schemaless("ax")).unwrap();
    assert_eq!(writer.finish().unwrap(), b"axaa");
    let lenient = BytesOptions { reject_separator_in_value: false, separator_after_last_row: false, ..options };
    assert_eq!(write(bytes_writers(lenient), &[schemaless("aa"), schemaless("b")]), b"aaaab");
}

#[test]
fn compressed_raw_value_can_be_left_alone() {
    let value = numbered_lines(Compression::GZIP, 2);
    let options = BytesReadOptions { separator: Vec::new(), detect_compression: false };
    let rows = read_resuming(|position| bytes_reader(input(&value), &options, position));
    assert_eq!(rows, [Ok(SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), Bytes::from(value)))]);
}

fn json_value() -> impl Strategy<Value = Value> {
    let text = || "[a\"\\\\\n\r,\\]\\[{é\u{1f600}]{0,6}";
    let double = prop::num::f64::NORMAL | prop::num::f64::SUBNORMAL | prop::num::f64::ZERO;
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        double.prop_map(Value::from),
        text().prop_map(Value::from)
    ];
    leaf.prop_recursive(2, 8, 3, move |inner| {
        let to_map = |entries: std::collections::BTreeMap<String, Value>| {
            Value::from(entries.into_iter().map(|(name, value)| (Value::from(name), value)).collect::<Vec<_>>())
        };
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map(text(), inner, 0..3).prop_map(to_map)
        ]
    })
}

proptest! {
    #![proptest_config(seeded(32))]

    #[test]
    fn json_round_trips_and_resumes(
        values in prop::collection::vec(json_value(), 1..6),
        layout in prop::sample::select(&LAYOUTS[..]),
        compression in prop::sample::select(&COMPRESSIONS[..]),
    ) {
        let rows: Vec<_> = values.into_iter().map(schemaless).collect();
        let file = write_in_pieces(json_writers(JsonOptions { layout, compression, ..JsonOptions::default() }), &rows);
        // A single line with an array is ambiguous, so only then does the reader need to know the layout.
        let options = JsonReadOptions { layout: (rows.len() == 1).then_some(layout), ..JsonReadOptions::default() };
        let read = read_resuming(|position| json_reader(input(&file), &options, position));
        prop_assert_eq!(read, rows.into_iter().map(Ok).collect::<Vec<_>>());
    }

    #[test]
    fn raw_values_round_trip_and_resume(
        values in prop::collection::vec("[ab\r\n]{0,12}", 1..6),
        separator in "--?\n?",
        compression in prop::sample::select(&COMPRESSIONS[..]),
    ) {
        let to_row = |value| SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), Bytes::from(value));
        let rows: Vec<_> = values.into_iter().map(to_row).collect();
        let options = BytesOptions { separator: separator.clone().into(), compression, ..BytesOptions::default() };
        let file = write_in_pieces(bytes_writers(options), &rows);
        let options = BytesReadOptions { separator: separator.into(), detect_compression: true };
        let read = read_resuming(|position| bytes_reader(input(&file), &options, position));
        prop_assert_eq!(read, rows.into_iter().map(Ok).collect::<Vec<_>>());
    }
}
