//! Restores the files that the encoders of the sinks write.

use connect_api::{Bytes, Header, SchemaAndValue, SinkRecord, TimestampType, TopicPartition, schema};

use super::*;
use crate::content::ContentFamily;

const RAW_HEADERS: (&str, &str) = ("header.converter", "ByteArrayConverter");
const RECORDS: [(&str, &str); 3] = [("file.content", "records"), RAW_HEADERS, ("topic", "${topic}")];

fn bytes(bytes: Option<&[u8]>) -> SchemaAndValue {
    SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), bytes.map(Bytes::copy_from_slice))
}

fn string(text: String) -> SchemaAndValue {
    SchemaAndValue::new(schema::STRING.clone(), text)
}

fn record(offset: i64, key: SchemaAndValue, value: SchemaAndValue, headers: Vec<(&str, SchemaAndValue)>) -> Record {
    Record {
        topic: "a-1.b".into(),
        kafka_partition: Some(3),
        kafka_offset: Some(offset),
        key,
        value,
        timestamp: Some(1_700_000_000_001 + offset),
        headers: headers.into_iter().map(|(key, value)| Header { key: key.into(), value }).collect(),
    }
}

fn text_records(offsets: impl IntoIterator<Item = i64>) -> Vec<Record> {
    let text = |prefix: &str, offset| string(format!("{prefix},{offset}"));
    let record = |n| record(n, text("key", n), text("value", n), vec![("h", text("header", n))]);
    offsets.into_iter().map(record).collect()
}

impl Fixture {
    /// Writes one set of files, as a sink with these settings would.
    fn archive(&self, family: ContentFamily, settings: Settings, stem: &str, records: &[Record]) {
        let consumed = |record: &Record| SinkRecord {
            record: record.clone(),
            timestamp_type: TimestampType::CreateTime,
            original: TopicPartition::new(&*record.topic, record.kafka_partition.unwrap()),
            original_offset: record.kafka_offset.unwrap(),
        };
        let mut encoder = family.encoder(&to_props(settings)).unwrap();
        let mut files = encoder.create(&consumed(&records[0]));
        records.iter().for_each(|record| encoder.write(&consumed(record), &mut files).unwrap());
        for (file, extension) in files.into_iter().zip(encoder.extensions()) {
            let contents = file.finish().unwrap();
            if !contents.is_empty() {
                self.write(&format!("{stem}{extension}"), contents);
            }
        }
    }

    /// Asserts that the files restore to `expected`, from their start and from the offset of each record.
    async fn assert_restores(&mut self, settings: Settings<'_>, expected: &[Record]) {
        let expected: Vec<_> = expected.iter().map(without_schemas).collect();
        let all = self.run(settings).await.records();
        for start in 0..=expected.len() {
            self.rewind(&all[..start]);
            let rest = self.run(settings).await.records();
            let rest: Vec<_> = rest.iter().map(|record| without_schemas(record)).collect();
            assert_eq!(rest, expected[start..], "from record {start} with {settings:?}");
        }
    }
}

fn without_schemas(record: &Record) -> Record {
    let mut record = Record { kafka_offset: None, ..record.clone() };
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    headers.chain([&mut record.key, &mut record.value]).for_each(|data| data.schema = None);
    record
}

async fn restores_exactly(format: &str) {
    let binary: Vec<u8> = (0..=255).collect();
    let headers =
        vec![("h", bytes(Some(&binary))), ("h", bytes(None)), ("", bytes(Some(b""))), ("é\n", bytes(Some(b"1")))];
    let records = [
        record(0, bytes(None), bytes(None), vec![]),
        record(1, bytes(Some(&binary)), bytes(Some(b"=1;\"a\"\r\n")), headers),
        record(5, bytes(Some(b"")), bytes(Some(b"")), vec![]),
        Record { timestamp: None, ..record(6, bytes(Some(b"\xfb")), bytes(None), vec![]) },
    ];
    for compression in ["none", "gzip"] {
        let mut fixture = Fixture::new();
        let sink = [&RECORDS[..], &[("format", format), ("compression", compression), ("csv.delimiter", ";")]].concat();
        fixture.archive(ContentFamily::Own, &sink, "a-1.b/a-1.b+3+0", &records);
        fixture.run(&[]).await.assert_failed(&["set file.content=records"]);
        fixture.assert_restores(&RECORDS, &records).await;
    }
}

#[tokio::test]
async fn restores_json_lines() {
    restores_exactly("jsonl").await;
}

#[tokio::test]
async fn restores_csv() {
    restores_exactly("csv").await;
}

#[tokio::test]
async fn restores_avro() {
    restores_exactly("avro").await;
}

#[tokio::test]
async fn restores_parquet() {
    restores_exactly("parquet").await;
}

#[tokio::test]
async fn merges_the_directories_of_a_partition_by_offset() {
    let mut fixture = Fixture::new();
    let sink = [("file.content", "records"), ("header.converter", "StringConverter")];
    for (directory, offsets) in [("z", vec![8, 10, 13]), ("y", vec![9, 12]), ("x", vec![11]), ("a", vec![100])] {
        let stem = format!("field={directory}/a-1.b+3+{}", offsets[0]);
        fixture.archive(ContentFamily::Own, &sink, &stem, &text_records(offsets));
    }
    fixture.assert_restores(&RECORDS, &text_records([8, 9, 10, 11, 12, 13, 100])).await;
}

#[tokio::test]
async fn names_give_the_order_and_the_destination_of_values() {
    let fixture = Fixture::new();
    fixture.write("t/1/10.jsonl", "10\n11\n");
    fixture.write("t/1/9.jsonl", "9\n");
    let names = ("file.name.regex", r"(?<topic>\w+)/(?<partition>\d+)/(?<offset>\d+)");
    let records = fixture.run(&[names, ("topic", "${topic}.copy")]).await.records();
    assert_eq!(numbers(&records), [9, 10, 11]);
    assert!(records.iter().all(|record| record.topic == "t.copy" && record.kafka_partition == Some(1)));
    fixture.write("t/1/12.jsonl", "12\n");
    assert_eq!(fixture.run(&[names, ("keep.partitions", "false")]).await.records()[0].kafka_partition, None);
}

fn confluent_sink(format: &str) -> Props {
    let class = format!("io.confluent.connect.s3.format.{format}");
    let mut settings = props([("store.kafka.keys", "true"), ("behavior.on.null.values", "write")]);
    settings.extend(["format.class", "keys.format.class"].map(|name| (name.to_owned(), class.clone())));
    if format != "ByteArrayFormat" {
        settings.extend(props([("store.kafka.headers", "true"), ("headers.format.class", &class)]));
    }
    settings
}

fn pairs(props: &Props) -> Vec<(&str, &str)> {
    props.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

#[tokio::test]
async fn restores_confluents_keys_headers_and_tombstones() {
    for format in ["JsonFormat", "AvroFormat", "ParquetFormat"] {
        let (mut fixture, sink) = (Fixture::new(), confluent_sink(format));
        let mut records: Vec<_> = text_records(0..3).into_iter().map(|r| Record { timestamp: None, ..r }).collect();
        records[2].value = SchemaAndValue::NULL;
        fixture.archive(ContentFamily::ConfluentS3, &pairs(&sink), "t/partition=3/a-1.b+3+0000000000", &records[..2]);
        fixture.archive(ContentFamily::ConfluentS3, &pairs(&sink), "t/tombstone/a-1.b+3+0000000002", &records[2..]);
        fixture.assert_restores(&[("topic", "${topic}")], &records).await;
    }
}

#[tokio::test]
async fn incomplete_sets_of_files_wait_or_are_reported() {
    let fixture = Fixture::new();
    fixture.write("t+0+0.keys.json", "\"a\"\n");
    fixture.write("t+0+1.json", "1\n");
    let waiting = fixture.run(&[]).await;
    assert!(waiting.missing_input.as_ref().unwrap().contains("t+0+0.keys.json is waiting for its file of values"));
    assert_eq!(waiting.records(), []);

    fixture.write("t+0+0.json", "0\n");
    let records = fixture.run(&[("store.kafka.keys", "true"), ("file.path.regex", r"t\+0\+\d\.json")]).await.records();
    assert_eq!((numbers(&records), &records[0].key.value), (vec![0], &Value::from("a")));
    assert_eq!(numbers(&fixture.run(&[]).await.records()), [1]);
    fixture.write("t+0+1.keys.json", "\"late\"\n");
    fixture.run(&[]).await.assert_failed(&["t+0+1.json has changed"]);
}

#[tokio::test]
async fn values_that_contain_the_separator_are_not_paired_with_wrong_keys() {
    let (fixture, sink) = (Fixture::new(), confluent_sink("ByteArrayFormat"));
    let records = [b"a\nb", b"cde"].map(|value| record(0, bytes(Some(b"key")), bytes(Some(value)), vec![]));
    fixture.archive(ContentFamily::ConfluentS3, &pairs(&sink), "t+3+0", &records);
    let outcome = fixture.run(&[]).await;
    outcome.assert_failed(&["t+3+0.bin", "differ in their number of rows"]);
    assert_eq!(outcome.records, []);
}

#[tokio::test]
async fn restores_aivens_envelopes() {
    for format in ["json", "jsonl", "avro", "parquet"] {
        let mut fixture = Fixture::new();
        let fields = ("format.output.fields", "key,value,offset,timestamp,headers");
        let records = text_records(7..9);
        fixture.archive(ContentFamily::Aiven, &[fields, ("format.output.type", format)], "a-1.b-3-7", &records);
        let source = [("file.content", "aiven"), ("format", format), ("topic", "${topic}"), RAW_HEADERS];
        fixture.run(&source).await.assert_failed(&["row 1", "also has the field key", "format.output.fields"]);
        fixture.assert_restores(&[&source[..], &[fields]].concat(), &records).await;
    }
}

#[tokio::test]
async fn restores_aivens_values_without_an_envelope() {
    for format in ["jsonl", "avro", "parquet"] {
        let fixture = Fixture::new();
        let settings = [
            ("format.output.envelope", "false"),
            ("format.output.type", format),
            ("format", format),
            ("file.content", "aiven"),
        ];
        fixture.archive(ContentFamily::Aiven, &settings, "t-3-7", &text_records([7]));
        assert_eq!(fixture.run(&settings).await.records()[0].value.value, Value::from("value,7"), "{format}");
    }
}

#[tokio::test]
async fn restores_aivens_csv() {
    let headers = vec![("h", bytes(Some(b"\xff"))), ("h", bytes(None))];
    let records =
        [record(7, bytes(Some(b"k")), bytes(Some(b"a,\"b\",")), headers), record(8, bytes(None), bytes(None), vec![])];
    for encoding in ["base64", "none"] {
        let mut fixture = Fixture::new();
        let settings = [
            ("format.output.fields", "key,value,offset,timestamp,headers"),
            ("format.output.fields.value.encoding", encoding),
            ("file.content", "aiven"),
            ("format", "csv"),
            ("topic", "${topic}"),
            RAW_HEADERS,
        ];
        fixture.archive(ContentFamily::Aiven, &settings, "a-1.b-3-7", &records);
        fixture.assert_restores(&settings, &records).await;
    }
}
