//! Tests the paths that each class gives to records.

use std::sync::Arc;

use connect_api::{Record, SchemaAndValue, SchemaBuilder, SchemaType, Struct, TimestampType, Value};
use proptest::prelude::*;

use super::*;
use crate::settings::SinkClass::{self, AivenS3, ConfluentHdfs, ConfluentS3, Own};
use crate::settings::tests::{DAILY, FIELD, HOURLY, TIME, layout};

fn at(time: &str) -> i64 {
    time.parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

fn now() -> i64 {
    at("2026-12-28T17:45:00Z")
}

fn map(fields: &[(&str, Value)]) -> Value {
    Value::Map(Arc::new(fields.iter().map(|(name, value)| (Value::from(*name), value.clone())).collect()))
}

fn structure(fields: &[(&str, Value)]) -> Value {
    let text = SchemaBuilder::new(SchemaType::String).optional().build();
    let schema = fields.iter().fold(SchemaBuilder::new_struct(), |schema, (name, _)| schema.field(*name, text.clone()));
    let values = fields.iter().map(|(_, value)| value.clone()).collect();
    Value::Struct(Arc::new(Struct::from_values(schema.name("shop.Order").build(), values).unwrap()))
}

/// Returns the record at offset 42 of `orders-3`.
fn record(value: Value) -> SinkRecord {
    let schema = if let Value::Struct(value) = &value { Some(value.schema().clone()) } else { None };
    let mut record = Record::new("orders", SchemaAndValue::new(schema, value));
    (record.kafka_partition, record.kafka_offset) = (Some(3), Some(42));
    record.timestamp = Some(at("2024-12-30T23:30:00Z"));
    let original = TopicPartition::new("orders", 3);
    SinkRecord { record, timestamp_type: TimestampType::CreateTime, original, original_offset: 42 }
}

fn keyed(key: impl Into<Value>) -> SinkRecord {
    let mut record = record("value".into());
    record.key = SchemaAndValue::new(None, key);
    record
}

/// Returns the path of a file that starts with the record and ends at offset 50.
fn try_path(class: SinkClass, settings: &[&str], record: &SinkRecord) -> Result<String, String> {
    let (layout, extension) = layout(class, settings);
    let mut group = String::new();
    layout.group(record, now(), &mut group)?;
    Ok(layout.path(&layout.stem(&group, record, now()), 50, &extension))
}

fn path(class: SinkClass, settings: &[&str], record: &SinkRecord) -> String {
    try_path(class, settings, record).unwrap()
}

/// Returns the directories between the topic's directory and the file name.
fn partition(class: SinkClass, settings: &[&str], value: Value) -> String {
    let path = path(class, settings, &record(value));
    path.split_once("orders/").unwrap().1.rsplit_once('/').unwrap().0.to_owned()
}

#[test]
fn default_paths() {
    let record = keyed("k");
    assert_eq!(path(Own, &[], &record), "orders/orders+3+00000000000000000042.jsonl");
    assert_eq!(path(ConfluentS3, &[], &record), "topics/orders/partition=3/orders+3+0000000042.json");
    assert_eq!(path(ConfluentHdfs, &[], &record), "topics/orders/partition=3/orders+3+0000000042+0000000050.avro");
    assert_eq!(path(AivenS3, &[], &record), "orders-3-42.gz");
    assert_eq!(path(AivenS3, &["format.output.type=avro"], &record), "orders-3-42.avro.gz");
}

#[test]
fn records_with_different_groups_are_never_said_to_have_the_same() {
    let changes: [fn(&mut SinkRecord); 7] = [
        |_| {},
        |record| record.topic = "renamed".into(),
        |record| record.kafka_partition = Some(4),
        |record| record.key.value = "other".into(),
        |record| record.value.value = map(&[("a", "other".into())]),
        |record| record.value.value = Value::Null,
        |record| record.timestamp = Some(0),
    ];
    let by_hour = "file.name.template={{topic}}-{{partition}}-{{start_offset}}-{{timestamp:unit=HH}}";
    let layouts: [(SinkClass, &[&str], bool); 7] = [
        (Own, &[], true),
        (AivenS3, &[], true),
        (ConfluentS3, &["behavior.on.null.values=write", "store.kafka.keys=true"], true),
        (ConfluentS3, &[FIELD, "partition.field.name=a"], false),
        (ConfluentS3, &[HOURLY, "timestamp.extractor=Record"], false),
        (AivenS3, &["file.name.template={{topic}}/{{key}}"], false),
        (AivenS3, &[by_hour, "file.name.timestamp.source=event"], false),
    ];
    for (class, settings, is_constant) in layouts {
        let (layout, first) = (layout(class, settings).0, record(map(&[("a", "b".into())])));
        let group = |record: &SinkRecord| {
            let mut group = String::new();
            layout.group(record, now(), &mut group).map(|()| group)
        };
        assert_eq!(layout.has_same_group(&first, &first), is_constant, "{settings:?}");
        for (index, change) in changes.iter().enumerate() {
            let mut other = first.clone();
            change(&mut other);
            assert!(!layout.has_same_group(&first, &other) || group(&first) == group(&other), "{settings:?}: {index}");
        }
    }
}

#[test]
fn confluent_delimiters_and_padding() {
    let settings = ["topics.dir=/a/b/", "directory.delim=_", "file.delim=#", "filename.offset.zero.pad.width=0"];
    assert_eq!(path(ConfluentS3, &settings, &keyed("k")), "a/b_orders_partition=3_orders#3#42.json");
    assert_eq!(path(ConfluentS3, &["topics.dir="], &keyed("k")), "orders/partition=3/orders+3+0000000042.json");
}

#[test]
fn field_values_stay_data() {
    let confluent = [FIELD, "partition.field.name=a"];
    for (value, java, hive) in [
        ("São Paulo".into(), "a=São Paulo", "a=São Paulo"),
        ("12:30=x".into(), "a=12:30=x", "a=12%3A30%3Dx"),
        ("../../etc".into(), "a=..%2F..%2Fetc", "a=..%2F..%2Fetc"),
        ("50%\\\n\u{85}".into(), "a=50%25%5C%0A%C2%85", "a=50%25%5C%0A%C2%85"),
        ("".into(), "a=", "a="),
        (Value::Null, "a=null", "a=__HIVE_DEFAULT_PARTITION__"),
        ("null".into(), "a=%6Eull", "a=null"),
        (Value::Int64(-7), "a=-7", "a=-7"),
        (Value::Boolean(true), "a=true", "a=true"),
        (Value::Date(1), "a=1970-01-02", "a=1970-01-02"),
    ] {
        assert_eq!(partition(ConfluentS3, &confluent, map(&[("a", value.clone())])), java);
        assert_eq!(partition(Own, &["partition.fields=a"], map(&[("a", value)])), hive);
    }
    assert_eq!(partition(ConfluentHdfs, &confluent, map(&[("a", "12:30".into())])), "a=12%3A30");
}

#[test]
fn nested_and_missing_fields() {
    let settings = [FIELD, "partition.field.name=address.city,kind"];
    let value = map(&[("address", structure(&[("city", "Oslo".into())]))]);
    assert_eq!(partition(ConfluentS3, &settings, value), "address.city=Oslo/kind=null");
    let error = |value| try_path(ConfluentS3, &[FIELD, "partition.field.name=a"], &record(value)).unwrap_err();
    assert!(error(structure(&[("b", "secret".into())])).contains("\"a\", which the record's value does not have"));
    assert!(error("text".into()).contains("value.converter"));
    assert!(error(Value::Null).contains("tombstones"));
    assert!(error(map(&[("a", map(&[]))])).contains("cannot name a directory"));
    let too_long = error(map(&[("a", "/".repeat(90).as_str().into())]));
    assert!(too_long.contains("too long") && !too_long.contains("%2F"), "{too_long}");
}

#[test]
fn topic_that_is_too_long_for_a_file_name_is_rejected() {
    let from = |length| {
        let mut record = keyed("k");
        record.original = TopicPartition::new("t".repeat(length).as_str(), 3);
        record.topic = "t".repeat(length).into();
        record
    };
    for class in [Own, ConfluentHdfs] {
        assert!(try_path(class, &[], &from(190)).is_ok());
        assert!(try_path(class, &[], &from(240)).unwrap_err().contains("too long for a file name"));
    }
    assert!(try_path(ConfluentS3, &[], &from(249)).is_ok());
    assert!(try_path(Own, &["file.name.template={{topic}}/{{partition}}-{{start_offset}}"], &from(249)).is_ok());
}

#[test]
fn tombstones_and_schema_names_have_directories() {
    let tombstones = [DAILY, "behavior.on.null.values=write", "store.kafka.keys=true"];
    assert_eq!(partition(ConfluentS3, &tombstones, Value::Null), "tombstone");
    let value = structure(&[]);
    let affix = |setting| partition(ConfluentS3, &[setting], value.clone());
    assert_eq!(affix("s3.schema.partition.affix.type=PREFIX"), "schema_name=shop.Order/partition=3");
    assert_eq!(affix("s3.schema.partition.affix.type=SUFFIX"), "partition=3/schema_name=shop.Order");
}

#[test]
fn time_partitions() {
    let directory = |class, settings: &[&str]| partition(class, settings, map(&[]));
    assert_eq!(directory(ConfluentS3, &[HOURLY]), "year=2026/month=12/day=28/hour=17");
    assert_eq!(directory(ConfluentS3, &[DAILY, "timestamp.extractor=Record"]), "year=2024/month=12/day=30");
    assert_eq!(directory(ConfluentS3, &[HOURLY, "timezone=Asia/Kolkata"]), "year=2026/month=12/day=28/hour=23");
    let ten_minutes = [TIME, "partition.duration.ms=600000", "path.format=/YYYY//HH-mm/", "timezone=-03:30"];
    assert_eq!(directory(ConfluentS3, &ten_minutes), "2026/14-10");
    assert_eq!(directory(Own, &["partition.time=month"]), "year=2024/month=12");
    assert_eq!(directory(Own, &["partition.time=day", "timezone=GMT+1"]), "year=2024/month=12/day=31");
}

#[test]
fn time_from_a_field() {
    let settings = [HOURLY, "timestamp.extractor=RecordField", "timestamp.field=at"];
    let millis = at("2021-03-04T05:06:07Z");
    let texts = [&millis.to_string(), "2021-03-04T05:06:07.5Z", "2021-03-04T07:06:07+02:00", "2021-03-04T05:06"];
    for value in texts.map(Value::from).into_iter().chain([Value::Timestamp(millis), Value::Int64(millis)]) {
        assert_eq!(partition(ConfluentS3, &settings, map(&[("at", value)])), "year=2021/month=03/day=04/hour=05");
    }
    let error = |value| try_path(ConfluentS3, &settings, &record(map(&[("at", value)]))).unwrap_err();
    assert!(error("yesterday".into()).contains("does not hold a time"));
    assert!(error(Value::Null).contains("does not hold a time"));
    assert!(error(Value::Int64(i64::MAX)).contains("microseconds"));
}

#[test]
fn only_time_partitioners_rotate_by_record_time() {
    let record = keyed("k");
    let time = |class, settings: &[&str]| layout(class, settings).0.record_time(&record, now()).ok();
    assert_eq!(time(ConfluentS3, &[DAILY, "timestamp.extractor=Record"]), record.timestamp);
    assert_eq!(time(ConfluentS3, &["timestamp.extractor=Record"]), Some(now()));
    assert_eq!(time(Own, &["partition.time=day"]), Some(now()));
}

#[test]
fn joda_patterns() {
    let time: jiff::ZonedDateTime = "2024-12-30T00:05:09.25+01:00[Europe/Paris]".parse().unwrap();
    for (pattern, expected) in [
        ("YYYY yyyy xxxx-ww-e YY C", "2024 2024 2025-01-1 24 20"),
        ("M MM MMM MMMM d D E EEEE", "12 12 Dec December 30 365 Mon Monday"),
        ("H kk K h a mm ss S SSSS G", "0 24 0 12 AM 05 09 2 2500 AD"),
        ("Z ZZ ZZZ", "+0100 +01:00 Europe/Paris"),
        ("'dt='YYYYMMdd/'o''clock'=HH''", "dt=20241230/o'clock=00'"),
    ] {
        let mut text = String::new();
        DatePattern::parse(pattern).unwrap().format(&time, &mut text);
        assert_eq!(text, expected);
    }
}

#[test]
fn periods_follow_local_time_across_clock_changes() {
    let pattern = DatePattern::parse("yyyy-MM-dd").unwrap();
    // On 4 November 2018, midnight did not exist in this zone.
    let days = TimeBuckets::new(86_400_000, pattern, parse_time_zone("America/Sao_Paulo").unwrap());
    for (time, expected) in [
        ("2018-11-03T23:59:59-03:00", "2018-11-03"),
        ("2018-11-04T01:00:00-02:00", "2018-11-04"),
        ("2018-11-04T23:59:59-02:00", "2018-11-04"),
        ("2018-11-03T00:00:00-03:00", "2018-11-03"),
        ("1969-12-30T12:00:00-03:00", "1969-12-30"),
    ] {
        let mut text = String::new();
        days.push(at(time), &mut text).unwrap();
        assert_eq!(text, expected);
    }
}

#[test]
fn hdfs_directories_use_parts_of_the_topic() {
    let settings = ["topics.dir=${1}/${topic}", "topic.capture.groups.regex=(or).*"];
    assert!(path(ConfluentHdfs, &settings, &keyed("k")).starts_with("or/orders/orders/partition=3/"));
    let mut other = keyed("k");
    other.topic = "for".into();
    assert!(try_path(ConfluentHdfs, &settings, &other).unwrap_err().contains("does not match"));
}

#[test]
fn hdfs_continues_after_the_last_offset_in_a_file_name() {
    let (hdfs, _) = layout(ConfluentHdfs, &[]);
    assert_eq!(hdfs.offsets_directory("shop.orders").as_deref(), Some("topics/shop.orders"));
    let names = [
        "a=1/shop.orders+3+0000000000+0000000099.snappy.parquet",
        "a=2/shop.orders+3+0000000005+0000000007.avro",
        "a=2/shop.orders+31+0000000000+0000000500.avro",
        "a=2/shop.orders2+3+0000000000+0000000500.avro",
        "a=2/shop.orders+3+0000000700.avro",
    ];
    let files = names.map(|name| FileInfo { path: format!("topics/shop.orders/{name}"), size: 1, modified: 0 });
    let next_offsets = files.map(|file| hdfs.next_offset(&TopicPartition::new("shop.orders", 3), &file));
    assert_eq!(next_offsets, [Some(100), Some(8), None, None, None]);
    assert_eq!(layout(ConfluentS3, &[]).0.offsets_directory("orders"), None);
}

#[test]
fn partition_and_first_offset_are_read_back_from_a_path() {
    let template = "file.name.template=a/{{topic}}/{{timestamp:unit=yyyy}}{{partition:padding=true}}{{start_offset}}";
    let cases: [(_, &[&str], _); 4] = [
        (ConfluentS3, &[], "topics/orders"),
        (ConfluentS3, &["directory.delim=-", "file.delim=-"], ""),
        (AivenS3, &[], ""),
        (AivenS3, &[template], "a/orders"),
    ];

    for (class, settings, directory) in cases {
        let (layout, path) = (layout(class, settings).0, path(class, settings, &keyed("k")));
        let pattern = layout.name_pattern("orders").unwrap();

        assert_eq!((pattern.directory.as_str(), pattern.parse(&path)), (directory, Some((3, 42))), "{path}");
        assert_eq!(layout.name_pattern("order").unwrap().parse(&path), None, "{path}");
    }
}

#[test]
fn templates() {
    let template = "file.name.template={{ topic }}/{{timestamp:unit=yyyy}}{{timestamp:unit=MM}}{{timestamp:unit=dd}}\
                    {{timestamp:unit=HH}}/{{partition:padding=true}}{{start_offset:padding=true}}";
    let record = keyed("k");
    assert_eq!(path(AivenS3, &[template], &record), "orders/2026122817/000000000300000000000000000042");
    let event = [template, "file.name.timestamp.source=event", "file.name.timestamp.timezone=Europe/Paris"];
    assert!(path(AivenS3, &event, &record).starts_with("orders/2024123100/"));
    assert_eq!(path(Own, &[template], &record), "orders/2024123023/000000000300000000000000000042.jsonl");
    assert_eq!(path(AivenS3, &["file.name.prefix=raw/"], &record), "raw/orders-3-42.gz");
    let legacy = ["aws.s3.prefix={{utc_date}}/x-", template];
    assert_eq!(path(AivenS3, &legacy, &record), "2026-12-28/x-orders-3-00000000000000000042.gz");
}

#[test]
fn keys_stay_data() {
    const BY_KEY: &str = "file.name.template={{key}}";
    assert!(layout(AivenS3, &[BY_KEY]).0.keeps_only_latest());
    let with_offsets = "file.name.template={{topic}}-{{partition}}-{{start_offset}}-{{key}}";
    assert!(!layout(AivenS3, &[with_offsets]).0.keeps_only_latest());
    for (key, expected) in [
        ("user 1".into(), "user 1"),
        ("..".into(), "%2E."),
        ("".into(), "%empty"),
        ("_connect".into(), "%5Fconnect"),
        ("\u{1}".into(), "%01"),
        (Value::Null, "null"),
        (Value::Bytes(b"a/\xff"[..].into()), "a%2F%FF"),
        (structure(&[("a", "1".into()), ("b", "2".into())]), "Struct{a=1,b=2}"),
        (structure(&[("a", "1,b=2".into()), ("b", Value::Null)]), "Struct{a=1%2Cb%3D2}"),
    ] {
        assert_eq!(path(AivenS3, &[BY_KEY], &keyed(key)), expected);
    }
    assert!(try_path(AivenS3, &[BY_KEY], &keyed("k".repeat(250).as_str())).unwrap_err().contains("too long"));
}

#[test]
fn names_stay_unique_if_topics_are_merged_or_replayed() {
    let from = |topic: &str, partition, offset| SinkRecord {
        original: TopicPartition::new(topic, partition),
        original_offset: offset,
        ..keyed("k")
    };
    let (merged, replayed) = (from("eu", 3, 42), from("dlq", 0, 7));
    assert_eq!(path(ConfluentS3, &[], &merged), "topics/orders/partition=3/eu+3+0000000042.json");
    assert_eq!(path(ConfluentS3, &[], &replayed), "topics/orders/partition=3/dlq+0+0000000007.json");
    assert_eq!(path(AivenS3, &["topics=eu,us"], &merged), "orders-3-42+eu+3.gz");
    assert_eq!(path(AivenS3, &[], &replayed), "orders-3-7+dlq+0.gz");
    assert_eq!(path(AivenS3, &["topics=eu"], &merged), "orders-3-42.gz", "a single topic cannot be merged");

    let mut routed = keyed("k");
    routed.topic = "../x".into();
    assert!(path(Own, &[], &routed).starts_with("..%2Fx/orders+3+"));
}

#[test]
fn values_cannot_imitate_a_merged_topic() {
    let from = |topic: &str, record| SinkRecord { original: TopicPartition::new(topic, 3), ..record };
    let settings = [FIELD, "partition.field.name=a", "directory.delim=_"];
    let with_field =
        |topic, value: &str| path(ConfluentS3, &settings, &from(topic, record(map(&[("a", value.into())]))));
    assert_eq!(with_field("eu_orders", "x"), "topics_orders_a=x/eu_orders+3+0000000042.json");
    assert_eq!(with_field("orders", "x_eu"), "topics_orders_a=x_eu_orders+3+0000000042.json");

    let settings = ["topics=eu,orders", "file.name.template={{topic}}/{{partition}}+{{start_offset}}+{{key}}"];
    assert_eq!(path(AivenS3, &settings, &from("eu", keyed("k"))), "orders/3+42%2Beu%2B3+k");
    assert_eq!(path(AivenS3, &settings, &from("orders", keyed("eu+3+k"))), "orders/3+42+eu+3+k");
}

#[test]
fn merged_topics_cannot_replace_each_others_keys() {
    let by_key = |subscription, topic: &str| {
        let record = SinkRecord { original: TopicPartition::new(topic, 3), ..keyed("k") };
        try_path(AivenS3, &["file.name.template={{topic}}/{{key}}", subscription], &record)
    };
    for subscription in ["topics=eu,orders", "topics.regex=.*"] {
        assert!(by_key(subscription, "eu").unwrap_err().contains("one connector for each topic"));
        assert_eq!(by_key(subscription, "orders").unwrap(), "orders/k");
    }
    assert_eq!(by_key("topics=eu", "eu").unwrap(), "orders/k");
    assert_eq!(by_key("topics=eu,orders", "dlq").unwrap(), "orders/k");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn escaped_text_is_one_reversible_name(text in "(null|_connect|%2F|[./%\\\\a=:é\\x00\\x7f\\x{85}]){1,4}") {
        for escaping in [Escaping::JAVA, Escaping::HIVE] {
            let mut name = String::new();
            escaping.push_name(&text, &mut name);
            prop_assert!(!name.contains(['/', '\\']));
            prop_assert_eq!(normalize(&name), Ok(name.clone()));
            prop_assert_eq!(percent_encoding::percent_decode_str(&name).decode_utf8().unwrap(), text.as_str());
        }
    }
}

/// Returns a value whose field `at` has one of Debezium's time types.
fn debezium(name: &str, value: Value) -> Value {
    let kind = if matches!(value, Value::Int32(_)) { SchemaType::Int32 } else { SchemaType::Int64 };
    let field = SchemaBuilder::new(kind).name(format!("io.debezium.time.{name}")).build();

    Struct::from_values(SchemaBuilder::new_struct().field("at", field).build(), vec![value]).unwrap().into()
}

#[test]
fn debezium_times_are_read_by_their_schema() {
    let by_time = ["partition.time=day", "timestamp.field=at", "timezone=America/New_York"];

    for (name, value, text) in [
        ("Date", Value::Int32(20_513), "2026-03-01"),
        ("Timestamp", Value::Int64(1_772_359_200_000), "2026-03-01T10%3A00%3A00"),
        ("MicroTimestamp", Value::Int64(1_772_359_200_000_001), "2026-03-01T10%3A00%3A00.000001"),
        ("NanoTimestamp", Value::Int64(1_772_359_200_000_000_000), "2026-03-01T10%3A00%3A00"),
    ] {
        let value = debezium(name, value);
        assert_eq!(partition(Own, &by_time, value.clone()), "year=2026/month=03/day=01", "{name}");
        assert_eq!(partition(Own, &["partition.fields=at"], value), format!("at={text}"));
    }

    let (time, date) = (debezium("MicroTime", Value::Int64(60_000_000)), debezium("Date", Value::Int32(20_513)));
    assert_eq!(partition(Own, &["partition.fields=at"], time.clone()), "at=00%3A01%3A00");
    assert!(try_path(Own, &by_time, &record(time)).unwrap_err().contains("does not hold a time"));
    assert_eq!(partition(ConfluentS3, &[FIELD, "partition.field.name=at"], date), "at=20513");
}

#[test]
fn null_becomes_the_default_only_with_the_java_classes() {
    let status = SchemaBuilder::new(SchemaType::String).optional().default_value("new").build();
    let schema = SchemaBuilder::new_struct().field("status", status).build();
    let value = Value::from(Struct::from_values(schema, vec![Value::Null]).unwrap());

    assert_eq!(partition(Own, &["partition.fields=status"], value.clone()), "status=__HIVE_DEFAULT_PARTITION__");
    assert_eq!(partition(ConfluentS3, &[FIELD, "partition.field.name=status"], value), "status=new");
}
