//! Tests that JSON is read and written exactly as Jackson does in Kafka Connect.

use bytes::Bytes;
use connect_api::{FieldMap, Value};

use super::*;

fn read(text: &str) -> Json {
    Json::read(&Bytes::copy_from_slice(text.as_bytes())).unwrap().unwrap()
}

fn fails(text: &str) -> bool {
    Json::read(&Bytes::copy_from_slice(text.as_bytes())).is_err()
}

fn written(json: &Json) -> String {
    String::from_utf8(json.to_bytes().unwrap().to_vec()).unwrap()
}

#[test]
fn reads_and_writes_the_same_bytes() {
    for text in
        ["null", "[]", "{}", r#"{"a":[1,-2,true,false,null,"x"],"b":{"c":1.50}}"#, "9223372036854775808", r#""/ü\n""#]
    {
        assert_eq!(written(&read(text)), text);
    }
    assert_eq!(written(&read(" [ 1 , { \"a\" : 2 } ] ")), r#"[1,{"a":2}]"#);
}

#[test]
fn is_as_lenient_as_kafka() {
    assert_eq!(read("01"), Json::Integer(1));
    assert_eq!(read("-007.50"), Json::Fraction("-7.50".into()));
    assert_eq!(read("00.5"), Json::Fraction("0.5".into()));
    assert_eq!(read("1 2"), Json::Integer(1));
    assert_eq!(read("{}x"), Json::Object(Object::new()));
    assert_eq!(read("\u{feff}{\"a\":1}"), Json::Object(Object::new().with("a", 1)));
    assert_eq!(written(&read(r#"{"a":1,"b":2,"a":3}"#)), r#"{"a":3,"b":2}"#);
    assert_eq!(Json::read(&Bytes::new()), Ok(None));
    assert_eq!(Json::read(&Bytes::from_static(b" \n")), Ok(None));
}

#[test]
fn rejects_invalid_json() {
    let cases = [
        "{",
        "[1,]",
        "[1.]",
        "[1.5.5]",
        "[-]",
        "[-.5]",
        "{\"a\":1,}",
        "{a:1}",
        "'s'",
        "NaN",
        "+1",
        ".5",
        "1.",
        "1e",
        "tru",
        "truex",
        "1x",
        "// c\n1",
        "[1 2]",
        "{\"a\" 1}",
        "\"\u{1}\"",
        "\"\\x\"",
        "\"\\u12\"",
        "\"abc",
        "1e99999999999",
        "-",
        "[1}",
    ];
    for text in cases {
        assert!(fails(text), "{text}");
    }
    assert!(Json::read(&Bytes::from_static(b"\"\xff\"")).is_err());
    assert_eq!(
        Json::read(&Bytes::from_static(b"[1,x]")).unwrap_err().to_string(),
        "invalid JSON: expected a value at byte 4"
    );
}

#[test]
fn strings_must_be_utf8_but_trailing_bytes_need_not_be() {
    assert_eq!(Json::read(&Bytes::from_static(b"{\"a\":1}\xff")), Ok(Some(Json::Object(Object::new().with("a", 1)))));
    for (text, offset) in [(&b"[1,\"a\xff\"]"[..], 4), (b"{\"\xe9\":1}", 2), (b"\"\\n\xfc\"", 3)] {
        let error = ReadError { offset, problem: "string is not valid UTF-8" };
        assert_eq!(Json::read(&Bytes::from_static(text)), Err(error));
    }
}

#[test]
fn enforces_depth_and_size_limits() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(written(&read(&nested(MAX_DEPTH))), nested(MAX_DEPTH));
    assert!(fails(&nested(MAX_DEPTH + 1)));
    assert!(fails(&"[".repeat(1_000_000)));
    assert!(!fails(&"1".repeat(MAX_NUMBER_CHARACTERS)));
    assert!(fails(&"1".repeat(MAX_NUMBER_CHARACTERS + 1)));
    assert!(fails(&format!("{{\"{}\":1}}", "n".repeat(MAX_NAME_BYTES + 1))));
    let deep = (0..=MAX_DEPTH).fold(Value::Null, |value, _| vec![value].into());
    assert_eq!(writer::write_value(&mut Vec::new(), &deep), Err(WriteError::TooDeep));
}

#[test]
fn number_conversions_match_java() {
    assert_eq!(read("99999999999999999999").to_i64_wrapping(), 7766279631452241919);
    assert_eq!(read("-99999999999999999999").to_i64_wrapping(), -7766279631452241919);
    assert_eq!(read("-1.9").to_i64_wrapping(), -1);
    assert_eq!(read("1e20").to_i64_wrapping(), 7766279631452241920);
    assert_eq!(read("1e2147483640").to_i64_wrapping(), 0);
    assert_eq!(read("1e-2147483640").to_i64_wrapping(), 0);
    assert!(read("-0.0").to_f64().is_sign_positive());
    assert!(read("-1e-400").to_f64().is_sign_negative());
    assert_eq!(read("1e400").to_f64(), f64::INFINITY);
    assert_eq!(read("16777217").to_f32(), 16777216.0);
    assert_eq!(read("\"5\"").to_i64_wrapping(), 0);
    assert_eq!(
        read("[1,2.5,{\"a\":null}]").into_value(),
        Value::from(vec![Value::Int64(1), Value::Float64(2.5), vec![(Value::text("a"), Value::Null)].into(),])
    );
}

#[test]
fn read_value_matches_read_then_into_value() {
    let fields = |count: usize| {
        let fields = (0..count).map(|index| format!("\"f{}\":{index}", index % 70));
        format!("{{{}}}", fields.collect::<Vec<String>>().join(","))
    };
    let (many, repeated) = (fields(70), fields(80));
    for text in [
        "null",
        "[]",
        "{}",
        " 5 ",
        "[[],{},[1,[2.50]],\"x\"]",
        "[-0.0,-12.50,007.25,-1.5e3,0.1,999999999999.875,123456789012345.5,0.000000000000001,1.0000000000000001]",
        "[0,-0,-7,12345678,123456789012345678,-1234567890123456789,9223372036854775808]",
        r#"{"a":{"b":[true,{"c":null}]},"d":-1e3,"a":"\u00e9","e":99999999999999999999}"#,
        many.as_str(),
        repeated.as_str(),
        "",
        "[1,]",
        "{\"a\":1",
        "{\"a\"}",
        "[1}",
    ] {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let two_step = Json::read(&bytes).map(|json| json.map(Json::into_value));
        assert_eq!(Json::read_value(&bytes, &mut NameCache::default()), two_step, "{text}");
    }
    assert_eq!(read(&repeated).as_object().map(Object::len), Some(70));
}

#[test]
fn escapes_are_read() {
    assert_eq!(read(r#""\"\\\/\b\f\n\r\té\ud83d\ude00""#), Json::from("\"\\/\u{8}\u{c}\n\r\té😀"));
    assert_eq!(read(r#""\ud83dx\ude00\ud83d\ud83d\ude00""#), Json::from("\u{fffd}x\u{fffd}\u{fffd}😀"));
}

#[test]
fn text_without_escapes_is_not_copied() {
    let bytes = Bytes::from_static(br#"{"name":"a value"}"#);
    let json = Json::read(&bytes).unwrap().unwrap();
    let text = json.as_object().unwrap().get("name").unwrap().as_str().unwrap();
    assert_eq!(text.as_ptr(), bytes[9..].as_ptr());
}

/// The expected bytes are offsets topic keys written by the Java worker. Java types that have no equivalent in
/// [`Value`] are not covered.
#[test]
fn offsets_topic_keys_match_java() {
    let key = |value: Value| {
        let mut out = b"[\"n\",".to_vec();
        writer::write_fields(&mut out, &FieldMap::new().with("k", value)).unwrap();
        out.push(b']');
        String::from_utf8(out).unwrap()
    };
    let cases: Vec<(Value, &str)> = vec![
        (
            "\0\u{1}\u{7}\u{8}\t\n\u{b}\u{c}\r\u{1b}\u{1f}\u{7f}\u{80}\u{9f}".into(),
            "\"\\u0000\\u0001\\u0007\\b\\t\\n\\u000B\\f\\r\\u001B\\u001F\u{7f}\u{80}\u{9f}\"",
        ),
        ("\"\\/'<>&".into(), "\"\\\"\\\\/'<>&\""),
        ("é\u{2028}\u{2029}\u{feff}\u{ffff}中".into(), "\"é\u{2028}\u{2029}\u{feff}\u{ffff}中\""),
        ("😀x".into(), "\"\\uD83D\\uDE00x\""),
        (Value::Int8(-5), "-5"),
        (Value::Int64(i64::MAX), "9223372036854775807"),
        (Value::Int64(i64::MIN), "-9223372036854775808"),
        (Value::Float32(1.1), "1.1"),
        (Value::Float32(16777216.0), "1.6777216E7"),
        (Value::Float64(1e-5), "1.0E-5"),
        (Value::Float64(-0.0), "-0.0"),
        (Value::Float64(f64::NAN), "\"NaN\""),
        (Value::Float64(f64::INFINITY), "\"Infinity\""),
        (Bytes::from_static(&[0, 1, 255, 62]).into(), "\"AAH/Pg==\""),
        (true.into(), "true"),
        (Value::Null, "null"),
        (vec![(Value::Int8(1), Value::text("x"))].into(), "[[1,\"x\"]]"),
    ];
    for (value, text) in cases {
        assert_eq!(key(value), format!("[\"n\",{{\"k\":{text}}}]"));
    }
}

/// Strings are scanned eight bytes at a time, so this covers every alignment.
#[test]
fn escapes_round_trip_at_every_position() {
    for (special, escaped) in [
        ("", ""),
        ("\"", "\\\""),
        ("\\", "\\\\"),
        ("\0", "\\u0000"),
        ("\u{1f}", "\\u001F"),
        ("\u{7f}", "\u{7f}"),
        ("ü", "ü"),
        ("\u{ffff}", "\u{ffff}"),
        ("😀", "\\uD83D\\uDE00"),
    ] {
        for (before, after) in (0..20).flat_map(|before| (0..10).map(move |after| (before, after))) {
            let padded = |middle: &str| format!("{}{middle}{}", "!".repeat(before), "ß".repeat(after));
            let (text, json) = (padded(special), format!("\"{}\"", padded(escaped)));
            assert_eq!(Json::from(&*text).to_bytes().unwrap(), json);
            assert_eq!(Json::read(&json.clone().into()).unwrap(), Some(Json::from(&*text)), "{json}");
            let object = Bytes::from(format!("{{{json}:{json}}}"));
            let mut names = NameCache::default();
            for _ in 0..2 {
                let read = Json::read_value(&object, &mut names).unwrap();
                assert_eq!(read, Some(Value::from(vec![(Value::text(&*text), Value::text(&*text))])), "{json}");
            }
        }
    }
}
