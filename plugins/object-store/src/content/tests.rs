//! Tests the files that each family of classes writes. This module has the helpers.

mod aiven;
mod confluent;
mod own;

use std::sync::Arc;

use connect_api::{
    Bytes, Header, Record, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, TimestampType, TopicPartition, Value,
    schema,
};
use connect_file_formats::avro::Mapping;
use connect_file_formats::text::{BytesReadOptions, CsvOptions, JsonReadOptions};
use connect_file_formats::{Position, avro, parquet, text};

use super::envelope::member;
use super::*;

/// 2024-12-30T23:30:00.250Z
const TIMESTAMP: i64 = 1_735_601_400_250;

fn settings(settings: &[&str]) -> Props {
    let pairs = settings.iter().map(|setting| setting.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn config_error(family: ContentFamily, config: &[&str]) -> String {
    family.encoder(&settings(config)).err().expect("the settings are invalid").message().to_owned()
}

fn bytes(bytes: &'static [u8]) -> SchemaAndValue {
    SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), Bytes::from_static(bytes))
}

fn string(text: &str) -> SchemaAndValue {
    SchemaAndValue::new(schema::OPTIONAL_STRING.clone(), text)
}

fn object(members: &[(&str, Value)]) -> SchemaAndValue {
    let members: Vec<_> = members.iter().map(|(name, value)| (Value::from(*name), value.clone())).collect();
    SchemaAndValue::new(None, members)
}

fn structure(version: Option<i32>, fields: &[(&str, &SchemaRef, Value)]) -> SchemaAndValue {
    let builder = version.into_iter().fold(SchemaBuilder::new_struct().name("shop.Order"), SchemaBuilder::version);
    let schema = fields.iter().fold(builder, |all, (name, schema, _)| all.field(*name, (*schema).clone())).build();
    let values = fields.iter().map(|(_, _, value)| value.clone()).collect();
    SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
}

fn order(id: i32) -> SchemaAndValue {
    structure(None, &[("id", &schema::INT32, Value::Int32(id)), ("item", &schema::STRING, "tea".into())])
}

/// Returns the record at offset 42 of `orders-3`, with the key `k` and the header `h=1`.
fn record(value: SchemaAndValue) -> SinkRecord {
    let mut record = Record::new("orders", value);
    (record.kafka_partition, record.kafka_offset, record.timestamp) = (Some(3), Some(42), Some(TIMESTAMP));
    record.key = string("k");
    record.headers = [header("h", string("1"))].into_iter().collect();
    let original = TopicPartition::new("orders", 3);
    SinkRecord { record, timestamp_type: TimestampType::CreateTime, original, original_offset: 42 }
}

fn tombstone() -> SinkRecord {
    record(SchemaAndValue::NULL)
}

fn header(key: &str, value: SchemaAndValue) -> Header {
    Header { key: key.into(), value }
}

fn with_headers(mut record: SinkRecord, headers: Vec<Header>) -> SinkRecord {
    record.headers = headers.into_iter().collect();
    record
}

/// What an encoder made of some records.
struct Written {
    extensions: Vec<String>,
    /// The contents of each set of files, in the order of the extensions.
    sets: Vec<Vec<Bytes>>,
    /// The reasons for the records that were rejected.
    errors: Vec<String>,
}

/// Writes records as the sink does: a new set starts when the schema changes, or when the topic does.
fn write(family: ContentFamily, config: &[&str], records: &[SinkRecord]) -> Written {
    let mut encoder = family.encoder(&settings(config)).unwrap();
    let (mut sets, mut errors) = (Vec::<(&str, Vec<Box<dyn FileWriter>>)>::new(), Vec::new());
    for record in records {
        if encoder.ignores(record) {
            continue;
        }
        let open = sets.last_mut().filter(|(topic, _)| **topic == *record.topic);
        let mut result = open.map_or(Err(WriteError::SchemaChanged), |(_, files)| encoder.write(record, files));
        if matches!(result, Err(WriteError::SchemaChanged)) {
            let mut files = encoder.create(record);
            result = encoder.write(record, &mut files).map(|()| sets.push((&*record.topic, files)));
        }
        errors.extend(result.err().map(|error| error.to_string()));
    }
    let finish =
        |files: Vec<Box<dyn FileWriter>>| files.into_iter().map(|file| file.finish().unwrap().into()).collect();
    let sets = sets.into_iter().map(|(_, files)| finish(files)).collect();
    Written { extensions: encoder.extensions().to_vec(), sets, errors }
}

impl Written {
    /// Returns one file of the only set, decompressed.
    fn text(&self, index: usize) -> String {
        assert_eq!(self.sets.len(), 1, "{:?}", self.errors);
        let options = BytesReadOptions { separator: Vec::new(), detect_compression: true };
        let reader = text::bytes_reader(Arc::new(self.sets[0][index].clone()), &options, Position::default());
        match reader.unwrap().next_row().unwrap().map(|row| row.value) {
            Some(Value::Bytes(bytes)) => String::from_utf8(bytes.to_vec()).unwrap(),
            other => panic!("expected bytes, but found {other:?}"),
        }
    }

    /// Returns the rows of one file of each set.
    fn rows(&self, index: usize, format: &str) -> Vec<Vec<Value>> {
        let read = |set: &Vec<Bytes>| {
            let (input, start) = (Arc::new(set[index].clone()), Position::default());
            let mut reader = match format {
                "jsonl" => text::json_reader(input, &JsonReadOptions::default(), start),
                "csv" => text::csv_reader(input, &CsvOptions::default().read_options(), start),
                "avro" => avro::reader(input, &Mapping::default(), start),
                _ => parquet::open(input, start),
            }
            .unwrap();
            std::iter::from_fn(|| reader.next_row().unwrap()).map(|row| row.value).collect()
        };
        self.sets.iter().map(read).collect()
    }

    /// Returns a column of the first file of each set, as text.
    fn column(&self, format: &str, name: &str) -> Vec<Vec<String>> {
        let cell = |row: &Value| member(row, name).map_or("absent".to_owned(), Value::to_string);
        self.rows(0, format).iter().map(|rows| rows.iter().map(cell).collect()).collect()
    }

    fn only_error(&self) -> &str {
        assert_eq!(self.errors.len(), 1, "{:?}", self.errors);
        &self.errors[0]
    }
}
