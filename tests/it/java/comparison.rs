//! Tests that the built-in (native) converters and transformations produce the same results as Kafka's Java classes, by
//! running random records through both implementations, which are called sides.
//!
//! Each seed generates one round: connector settings and a set of records, which are serialized for a source or
//! deserialized for a sink. Both sides must produce the same result, or both must reject the record. Error messages are
//! not compared. [`known::KNOWN_DIFFERENCES`] lists the intended differences. Any other difference is shrunk to a
//! minimal case and printed with its seed.

mod defaults;
mod floats;
mod known;
mod random;
mod settings;
mod shrink;
mod sides;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use connect_api::{Header, Props, Record, SchemaAndValue, SchemaRef, Value};
use connect_test_size::seeds;
use serde_json::{Value as Json, json};

use crate::vectors::notation;
use random::{DEPTH_MAX, Random};
use settings::Fields;
use sides::{JavaSide, NativeSide, Outcome};

/// The seeds for a full run, one per round. A normal run uses only `SEEDS_PER_COMMIT` of them.
const SEEDS: Range<u64> = 0..5_000;
const SEEDS_PER_COMMIT: u64 = 100;
/// Records per round.
const RECORDS_PER_ROUND: i64 = 20;
/// Maximum number of differences to shrink and report.
const REPORTED_MAX: usize = 5;

/// Connector settings and the records to process with them.
struct Round {
    settings: Props,
    is_sink: bool,
    records: Vec<Record>,
}

impl Round {
    fn new(seed: u64) -> Round {
        let mut random = Random::new(seed);
        let (mut settings, key_schema) = settings::converters(&mut random);
        let value_schema = if random.chance(70) { Some(random.schema(0)) } else { None };
        let key_data_schema = match random.below(3) {
            _ if key_schema.is_some() => key_schema,
            0 => value_schema.clone(),
            1 => Some(random.schema(DEPTH_MAX)),
            _ => None,
        };
        let mut records: Vec<Record> = (0..RECORDS_PER_ROUND)
            .map(|_| record(&mut random, key_data_schema.as_ref(), value_schema.as_ref()))
            .collect();
        let [key_fields, value_fields] = [&records[0].key, &records[0].value].map(Fields::from_data);
        let is_sink = random.chance(50);
        if is_sink {
            let mut converters = NativeSide::new(&settings).unwrap();
            records = records.into_iter().map(|record| serialize(&mut converters, record)).collect();
            let infers_types = settings["header.converter"].ends_with(settings::SIMPLE);
            for (offset, record) in (0..).zip(&mut records) {
                record.kafka_partition = Some(3);
                record.kafka_offset = Some(offset);
                for header in &mut record.headers {
                    if infers_types && random.chance(50) {
                        header.value.value = Value::Bytes(random.literal(0).into());
                    }
                }
                corrupt(&mut random, record);
            }
        }
        settings.extend(settings::transformations(&mut random, &key_fields, &value_fields));
        Round { settings, is_sink, records }
    }
}

/// Generates a source record.
fn record(random: &mut Random, key_schema: Option<&SchemaRef>, value_schema: Option<&SchemaRef>) -> Record {
    let mut headers = Vec::new();
    for _ in 0..random.one_of(&[0, 0, 1, 2]) {
        let schema = random.schema(1);
        let schema = if random.chance(50) { Some(&schema) } else { None };
        headers.push(Header { key: random.one_of(&random::NAMES).into(), value: random.data(schema) });
    }
    let random_timestamp = random.integer(41).abs();
    Record {
        kafka_partition: random.one_of(&[None, Some(0), Some(3)]),
        key: random.data(key_schema),
        timestamp: random.one_of(&[None, Some(0), Some(1_483_425_001_864), Some(random_timestamp)]),
        headers,
        ..Record::new(random.one_of(&["orders", "t"]), random.data(value_schema))
    }
}

/// Serializes a record as it would be stored in a topic. Returns an empty record if the converters reject it.
fn serialize(converters: &mut NativeSide, record: Record) -> Record {
    let empty = Record { timestamp: record.timestamp, ..Record::new(record.topic.clone(), SchemaAndValue::NULL) };
    converters.convert(record).ok().flatten().unwrap_or(empty)
}

/// Occasionally corrupts a few bytes.
fn corrupt(random: &mut Random, record: &mut Record) {
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    for data in [&mut record.key, &mut record.value].into_iter().chain(headers) {
        if let (Some(bytes), true) = (sides::bytes(data), random.chance(8)) {
            data.value = random.corrupted(&bytes).into();
        }
    }
}

/// A record and its connector's settings.
#[derive(Clone)]
struct Case {
    settings: Props,
    is_sink: bool,
    record: Record,
}

/// A case for which the two sides produce different results.
struct Difference {
    case: Case,
    native: Outcome,
    java: Outcome,
}

impl Difference {
    fn between(case: Case, native: Outcome, java: Outcome) -> Option<Difference> {
        let (native, java) = (floats::normalized(native), floats::normalized(java));
        let is_same = match (&native, &java) {
            (Outcome::Rejected(_), Outcome::Rejected(_)) => true,
            // Java uses one class for dates, times and timestamps. The notation distinguishes them by schema.
            (Outcome::Passed(native), Outcome::Passed(java)) => {
                native == java
                    || (case.is_sink && to_notation(native, notation::encode) == to_notation(java, notation::encode))
            }
            _ => native == java && native != Outcome::Panicked,
        };
        if is_same { None } else { Some(Difference { case, native, java }) }
    }
}

/// Converts a record to the JSON notation of the test vectors, using `encode_data` for the key, value and headers.
fn to_notation(record: &Record, encode_data: impl Fn(&SchemaAndValue) -> Json) -> Json {
    let headers = record.headers.iter().map(|header| json!([&*header.key, encode_data(&header.value)]));
    notation::normalized(&json!({
        "topic": &*record.topic,
        "partition": record.kafka_partition,
        "timestamp": record.timestamp,
        "key": encode_data(&record.key),
        "value": encode_data(&record.value),
        "headers": headers.collect::<Vec<_>>(),
    }))
}

/// Shows serialized bytes as a string, and other values in the test vector notation.
fn to_readable_json(data: &SchemaAndValue) -> Json {
    match (&data.schema, sides::bytes(data)) {
        (None, Some(bytes)) => json!(String::from_utf8_lossy(&bytes)),
        _ => notation::encode(data),
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, text) in &self.case.settings {
            writeln!(f, "  {name}={text}")?;
        }
        writeln!(f, "  record: {}", to_notation(&self.case.record, to_readable_json))?;
        for (side, outcome) in [("connect-node", &self.native), ("Java", &self.java)] {
            match outcome {
                Outcome::Passed(record) => writeln!(f, "  {side}: {}", to_notation(record, to_readable_json))?,
                other => writeln!(f, "  {side}: {other:?}")?,
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn random_records_match_java_classes() {
    let runtime = tokio::task::spawn_blocking(super::data::java_runtime).await.unwrap();
    let mut java = JavaSide::new(runtime, &settings::converters(&mut Random::new(0)).0).await;
    let (mut count, mut passed, mut known_counts, mut reports) = (0, 0, BTreeMap::new(), Vec::new());
    for seed in seeds(SEEDS, SEEDS_PER_COMMIT) {
        let Round { settings, is_sink, records } = Round::new(seed);
        let java_outcomes = java.run(&settings, is_sink, &records).await;
        let outcomes = sides::native(&settings, is_sink, &records).into_iter().zip(java_outcomes);
        for (record, (native, java_outcome)) in records.into_iter().zip(outcomes) {
            count += 1;
            passed += usize::from(matches!(native, Outcome::Passed(_)));
            let case = Case { settings: settings.clone(), is_sink, record };
            let Some(difference) = Difference::between(case, native, java_outcome) else { continue };
            if let Some(documented) = known::explanation(&difference) {
                *known_counts.entry(documented).or_insert(0) += 1;
            } else if reports.len() < REPORTED_MAX {
                reports.push(format!("seed {seed}:\n{}", shrink::smallest(difference, &mut java).await));
            }
        }
    }
    println!("{count} records, {passed} passed; known differences: {known_counts:#?}");
    assert!(reports.is_empty(), "{}", reports.join("\n"));
    assert!(passed * 5 > count, "only {passed} of {count} records passed, too few for a meaningful comparison");
}
