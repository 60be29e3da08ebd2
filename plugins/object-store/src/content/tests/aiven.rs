//! Tests the files of Aiven's class.

use super::ContentFamily::Aiven;
use super::*;

const ALL_FIELDS: &str = "format.output.fields=key,value,offset,timestamp,headers";
const JSON_LINES: &str = "format.output.type=jsonl";
const NO_ENVELOPE: &str = "format.output.envelope=false";

#[test]
fn csv_is_base64_and_compressed_by_default() {
    let records = [record(bytes(b"abc")), tombstone(), record(bytes(b"d"))];
    let written = write(Aiven, &[], &records);
    assert_eq!((&*written.extensions[0], &written.sets[0][0][..2]), (".gz", &b"\x1f\x8b"[..]));
    assert_eq!(written.text(0), "YWJj\n\nZA==");

    let plain = [ALL_FIELDS, "format.output.fields.value.encoding=none", "output_compression=none"];
    let written = write(Aiven, &plain, &records[..1]);
    assert_eq!((&*written.extensions[0], &*written.text(0)), ("", "aw==,abc,42,1735601400250,aA==:MQ==;"));
    assert!(write(Aiven, &[], &[record(order(1))]).only_error().contains("ByteArrayConverter"));
}

#[test]
fn json_has_the_members_in_the_order_of_the_java_sink() {
    assert_eq!(
        write(Aiven, &[JSON_LINES, ALL_FIELDS], &[record(order(1))]).text(0),
        concat!(
            r#"{"headers":[{"key":"h","value":"1"}],"offset":42,"value":{"id":1,"item":"tea"},"key":"k","#,
            r#""timestamp":"2024-12-30T23:30:00.250Z"}"#
        )
    );
    let records = [record(string("a")), tombstone()];
    assert_eq!(write(Aiven, &[JSON_LINES, NO_ENVELOPE], &records).text(0), "\"a\"\nnull");
    assert_eq!(write(Aiven, &[JSON_LINES, NO_ENVELOPE, "output_fields=offset"], &records).text(0), "42\n42");
    let array = write(Aiven, &["format.output.type=json"], &records);
    assert_eq!(array.text(0), "[\n{\"value\":\"a\"},\n{\"value\":null}\n]");
}

#[test]
fn avro_and_parquet_hold_the_fields() {
    for (format, extension) in [("avro", ".avro.gz"), ("parquet", ".gz")] {
        let output = format!("format.output.type={format}");
        let records = [record(order(1)), with_headers(record(order(2)), Vec::new())];
        let written = write(Aiven, &[&output, ALL_FIELDS], &records);
        assert_eq!(written.extensions, [extension]);
        assert_eq!(written.column(format, "key"), [["k", "k"]], "{format}: {:?}", written.errors);
        assert_eq!(written.column(format, "timestamp"), [["1735601400250"; 2]], "{format}");
        let rows = written.rows(0, format).concat();
        assert_eq!(member(member(&rows[1], "value").unwrap(), "id"), Some(&Value::Int32(2)), "{format}");
        assert_eq!(member(member(&rows[0], "headers").unwrap(), "h"), Some(&Value::from("1")), "{format}");
        assert_eq!(write(Aiven, &[&output, NO_ENVELOPE], &records).column(format, "id"), [["1", "2"]], "{format}");
    }
}

#[test]
fn typed_formats_reject_what_they_would_lose() {
    let config = ["format.output.type=avro", ALL_FIELDS];
    let error = |record| write(Aiven, &config, &[record]).only_error().to_owned();
    let with = |headers| with_headers(record(order(1)), headers);
    assert!(error(with(vec![header("h", string("1")), header("h", string("2"))])).contains("occurs twice"));
    assert!(error(with(vec![header("a", string("1")), header("b", order(1))])).contains("differ in type"));
    assert!(error(record(object(&[]))).contains("has no schema"));
}

#[test]
fn invalid_fields_are_rejected() {
    assert!(config_error(Aiven, &["output_fields=topic"]).starts_with("output_fields: \"topic\" is not one of"));
    assert!(config_error(Aiven, &["format.output.fields=key,KEY"]).contains("twice"));
    assert!(config_error(Aiven, &[ALL_FIELDS, NO_ENVELOPE]).starts_with("format.output.envelope: "));
}
