//! Tests the files of Confluent's classes.

use super::ContentFamily::{ConfluentAzure, ConfluentGcs, ConfluentHdfs, ConfluentS3};
use super::*;

const JSON: &str = "format.class=io.confluent.connect.s3.format.json.JsonFormat";
const AVRO: &str = "format.class=io.confluent.connect.s3.format.avro.AvroFormat";
const PARQUET: &str = "format.class=io.confluent.connect.s3.format.parquet.ParquetFormat";
const BYTES: &str = "format.class=io.confluent.connect.s3.format.bytearray.ByteArrayFormat";
const STRING: &str = "format.class=io.confluent.connect.hdfs.string.StringFormat";
const KEYS: &str = "store.kafka.keys=true";
const HEADERS: &str = "store.kafka.headers=true";
const JSON_KEYS: &str = "keys.format.class=io.confluent.connect.s3.format.json.JsonFormat";
const JSON_HEADERS: &str = "headers.format.class=io.confluent.connect.s3.format.json.JsonFormat";

#[test]
fn structured_formats_have_the_extensions_of_the_java_sinks() {
    let cases: &[(ContentFamily, &[&str], &str, &str)] = &[
        (ConfluentS3, &[JSON], ".json", "jsonl"),
        (ConfluentS3, &[JSON, "s3.compression.type=gzip", "s3.compression.level=1"], ".json.gz", "jsonl"),
        (ConfluentGcs, &[JSON, "gcs.compression.type=gzip"], ".json.gz", "jsonl"),
        (ConfluentAzure, &[JSON, "az.compression.type=gzip"], ".json.gz", "jsonl"),
        (ConfluentS3, &[AVRO, "avro.codec=snappy"], ".avro", "avro"),
        (ConfluentS3, &[PARQUET], ".snappy.parquet", "parquet"),
        (ConfluentS3, &[PARQUET, "parquet.codec=GZIP"], ".gz.parquet", "parquet"),
        (ConfluentS3, &[PARQUET, "parquet.codec=none"], ".parquet", "parquet"),
        (ConfluentHdfs, &[], ".avro", "avro"),
        (ConfluentHdfs, &[PARQUET], ".parquet", "parquet"),
    ];
    for (family, config, extension, format) in cases {
        let written = write(*family, config, &[record(order(1)), record(order(2))]);
        assert_eq!(written.extensions, [*extension]);
        assert_eq!(written.column(format, "id"), [["1", "2"]], "{config:?}");
    }
}

#[test]
fn null_is_replaced_with_its_default_only_on_request() {
    let discount = SchemaBuilder::like(&schema::INT32).optional().default_value(5).build();
    let records = [record(structure(None, &[("discount", &discount, Value::Null)]))];
    let aiven = |format| [format, "format.output.envelope=false", "file.compression.type=none"];

    for (family, config, format) in [
        (ConfluentS3, &[JSON][..], "jsonl"),
        (ConfluentS3, &[AVRO], "avro"),
        (ContentFamily::Aiven, &aiven("format.output.type=jsonl"), "jsonl"),
        (ContentFamily::Aiven, &aiven("format.output.type=avro"), "avro"),
    ] {
        let has_default =
            |config: &[&str]| write(family, config, &records).rows(0, format)[0][0].to_string().contains('5');

        assert!(!has_default(config), "{config:?}");
        assert!(has_default(&[config, &["replace.null.with.default=true"]].concat()), "{config:?}");
    }
}

#[test]
fn raw_formats() {
    let records = [record(bytes(b"a\nb")), record(bytes(b"c"))];
    let written = write(ConfluentS3, &[BYTES], &records);
    assert_eq!((&*written.extensions[0], &*written.text(0)), (".bin", "a\nb\nc\n"));
    let custom = [BYTES, "format.bytearray.extension=.raw", "format.bytearray.separator=", "s3.compression.type=gzip"];
    let written = write(ConfluentS3, &custom, &records);
    assert_eq!((&*written.extensions[0], &*written.text(0)), (".raw.gz", "a\nbc"));
    let written = write(ConfluentHdfs, &[STRING], &[record(string("a"))]);
    assert_eq!((&*written.extensions[0], &*written.text(0)), (".txt", "a\n"));
}

#[test]
fn keys_and_headers_have_files_with_matching_rows() {
    let mut keyless = record(order(2));
    keyless.key = SchemaAndValue::NULL;
    let records = [record(order(1)), keyless, with_headers(record(order(3)), Vec::new()), record(order(4))];
    let written = write(ConfluentS3, &[JSON, KEYS, JSON_KEYS, HEADERS, JSON_HEADERS], &records);
    assert_eq!(written.extensions, [".json", ".keys.json", ".headers.json"]);
    assert_eq!(written.column("jsonl", "id"), [["1", "4"]]);
    assert_eq!(written.text(1), "\"k\"\n".repeat(2));
    assert_eq!(written.text(2), "{\"headers\":[{\"key\":\"h\",\"value\":\"1\"}]}\n".repeat(2));
    assert!(written.errors[0].contains("no key") && written.errors[1].contains("no headers"), "{:?}", written.errors);

    let parquet_keys = "keys.format.class=io.confluent.connect.s3.format.parquet.ParquetFormat";
    let written = write(ConfluentS3, &[AVRO, KEYS, parquet_keys, HEADERS], &records);
    assert_eq!(written.extensions, [".avro", ".keys.snappy.parquet", ".headers.avro"]);
    assert_eq!(written.column("avro", "id"), [["1", "4"]]);
    let (keys, headers) = (written.rows(1, "parquet").concat(), written.rows(2, "avro").concat());
    assert_eq!(keys.iter().map(|row| member(row, "key").and_then(Value::as_str)).collect::<Vec<_>>(), [Some("k"); 2]);
    assert!(matches!(&headers[..], [Value::Array(first), _] if first.len() == 1), "{headers:?}");
}

#[test]
fn tombstones() {
    const WRITE: &str = "behavior.on.null.values=write";
    let records = [record(order(1)), tombstone()];
    assert!(write(ConfluentS3, &[JSON], &records).only_error().contains("behavior.on.null.values"));
    let ignoring = write(ConfluentS3, &[JSON, "behavior.on.null.values=IGNORE"], &records);
    assert_eq!((ignoring.errors.len(), ignoring.text(0).lines().count()), (0, 1));
    assert!(write(ConfluentHdfs, &[JSON], &records).text(0).ends_with("}\nnull\n"));

    for format in [JSON, AVRO, PARQUET] {
        let written = write(ConfluentS3, &[format, WRITE, KEYS, JSON_KEYS], &[tombstone()]);
        assert_eq!((written.sets[0][0].len(), &*written.text(1)), (0, "\"k\"\n"), "{format}");
    }
    assert_eq!(ConfluentS3.tombstone_directory(&settings(&[JSON, WRITE, KEYS])).as_deref(), Some("tombstone"));
    assert!(config_error(ConfluentS3, &[JSON, WRITE]).contains("store.kafka.keys=true"));
}

#[test]
fn ignored_tombstones_become_dead_letters_by_default() {
    let config =
        [JSON, "behavior.on.null.values=ignore", "errors.tolerance=all", "errors.deadletterqueue.topic.name=dlq"];
    assert!(write(ConfluentS3, &config, &[tombstone()]).only_error().contains("report.null.values.to.dlq"));
    let silent = write(ConfluentS3, &[&config[..], &["report.null.values.to.dlq=false"]].concat(), &[tombstone()]);
    assert!(silent.errors.is_empty() && silent.sets.is_empty());
}

/// Returns the column `note` of each file. The schema with that field is the newer one.
fn notes(compatibility: &str, rows: &[(Option<i32>, bool)]) -> Vec<Vec<String>> {
    let row = |&(version, has_note): &(Option<i32>, bool)| {
        let fields = [("id", &*schema::INT32, Value::Int32(1)), ("note", &*schema::OPTIONAL_STRING, "x".into())];
        record(structure(version, &fields[..1 + usize::from(has_note)]))
    };
    let config = [AVRO, &format!("schema.compatibility={compatibility}")];
    write(ConfluentS3, &config, &rows.iter().map(row).collect::<Vec<_>>()).column("avro", "note")
}

#[test]
fn schema_compatibility_decides_between_projection_and_a_new_file() {
    let rows = [(Some(1), false), (Some(2), true), (Some(1), false)];
    assert_eq!(notes("NONE", &rows), [["absent"], ["x"], ["absent"]]);
    assert_eq!(notes("BACKWARD", &rows), [vec!["absent"], vec!["x", "null"]]);
    assert_eq!(notes("full", &rows), [vec!["absent"], vec!["x", "null"]]);
    assert_eq!(notes("FORWARD", &rows), [["absent"; 3]]);
}

#[test]
fn new_field_is_kept_if_the_versions_do_not_differ() {
    for version in [None, Some(1)] {
        for compatibility in ["BACKWARD", "FORWARD"] {
            assert_eq!(notes(compatibility, &[(version, false), (version, true)]), [["absent"], ["x"]]);
        }
    }
}

#[test]
fn projection_does_not_round_numbers() {
    let old = |number| record(structure(Some(1), &[("n", &schema::INT64, Value::Int64(number))]));
    let new = record(structure(Some(2), &[("n", &schema::FLOAT64, Value::Float64(0.5))]));
    let written = write(ConfluentS3, &[JSON, "schema.compatibility=BACKWARD"], &[new, old(2), old((1 << 53) + 1)]);
    let files: Vec<_> = written.sets.iter().map(|set| str::from_utf8(&set[0]).unwrap()).collect();
    assert_eq!(files, ["{\"n\":0.5}\n{\"n\":2.0}\n", "{\"n\":9007199254740993}\n"]);
}

#[test]
fn unsupported_formats_and_codecs_are_rejected() {
    let byte_headers = "headers.format.class=io.confluent.connect.s3.format.bytearray.ByteArrayFormat";
    let cases: &[(&[&str], &str)] = &[
        (&["format.class=io.confluent.connect.hdfs.orc.OrcFormat"], "format.class: "),
        (&[AVRO, "avro.codec=bzip2"], "avro.codec: "),
        (&[PARQUET, "parquet.codec=brotli"], "parquet.codec: "),
        (&[PARQUET, "allow.optional.map.keys=true"], "allow.optional.map.keys: "),
        (&[JSON, HEADERS, byte_headers], "headers.format.class: "),
    ];
    for (config, start) in cases {
        let error = config_error(ConfluentS3, config);
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn json_has_milliseconds_for_a_date_outside_a_struct() {
    let json = ["format.class=io.confluent.connect.s3.format.json.JsonFormat"];
    let date = schema::logical::date().build();
    let text = |value| write(ContentFamily::ConfluentS3, &json, &[record(value)]).text(0);

    assert_eq!(text(object(&[("at", Value::Date(2))])), "{\"at\":172800000}\n");
    assert_eq!(text(SchemaAndValue::new(date.clone(), Value::Date(2))), "172800000\n");
    assert_eq!(text(structure(None, &[("at", &date, Value::Date(2))])), "{\"at\":2}\n");
}
