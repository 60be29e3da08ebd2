//! Encodes and decodes bodies: the length of the payload, the payload, and the schema table.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{
    ConnectError, FieldMap, FieldMapTemplate, Header, Record, Remedy, Result, SchemaAndValue, SchemaRef, SinkRecord,
    SourceRecord, TimestampType, TopicPartition, Value,
};

use super::column::{CONSTANT_FIELDS_MAX, Column};
use super::malformed;
use super::schema_table::decode_table;
use super::value::{Reader, Writer, elements, entries, into_text, optional_integer, optional_schema};

/// The maximum number of records in a batch.
const RECORDS_MAX: usize = 1 << 18;

/// The maximum number of fields in a source partition or offset.
const FIELDS_MAX: usize = 1000;

const TIMESTAMP_TYPES: [TimestampType; 3] =
    [TimestampType::NoTimestamp, TimestampType::CreateTime, TimestampType::LogAppendTime];

fn encode_body(write_payload: impl FnOnce(&mut Writer) -> Result<()>) -> Result<Vec<u8>> {
    let mut writer = Writer::default();
    writer.length(0);
    write_payload(&mut writer)?;

    let Writer { mut out, schemas } = writer;
    let payload_bytes = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&payload_bytes.to_le_bytes());

    out.extend_from_slice(&schemas.encoded);
    Ok(out)
}

pub fn encode_value(value: &Value) -> Result<Vec<u8>> {
    encode_body(|writer| writer.value(value, 0))
}

pub fn encode_records(records: &[Record]) -> Result<Vec<u8>> {
    encode_body(|writer| writer.records(records.iter()))
}

pub fn encode_sink_records(records: &[SinkRecord]) -> Result<Vec<u8>> {
    encode_body(|writer| {
        let rows = records.iter();
        writer.records(rows.clone().map(|row| &row.record))?;

        let timestamp_type = |row: &SinkRecord| TIMESTAMP_TYPES.iter().position(|known| *known == row.timestamp_type);
        writer.integer_column(rows.clone().map(|row| timestamp_type(row).map(|index| index as i64)));
        writer.text_column(rows.clone().map(|row| &*row.original.topic));
        writer.integer_column(rows.clone().map(|row| Some(row.original.partition.into())));
        writer.integer_column(rows.map(|row| Some(row.original_offset)));
        Ok(())
    })
}

pub fn encode_source_records(records: &[SourceRecord]) -> Result<Vec<u8>> {
    encode_body(|writer| {
        writer.records(records.iter().map(|row| &row.record))?;
        writer.source_partitions(records)?;
        writer.source_offsets(records)
    })
}

impl Writer {
    fn records<'a>(&mut self, rows: impl ExactSizeIterator<Item = &'a Record> + Clone) -> Result<()> {
        if rows.len() > RECORDS_MAX {
            let message = format!("a batch has {} records, but a program is limited to {RECORDS_MAX}", rows.len());
            return Err(ConnectError::config(message).with_remedy(Remedy::EditConfig));
        }
        self.length(rows.len());

        self.text_column(rows.clone().map(|row| &*row.topic));
        self.integer_column(rows.clone().map(|row| row.kafka_partition.map(i64::from)));
        self.integer_column(rows.clone().map(|row| row.kafka_offset));
        self.integer_column(rows.clone().map(|row| row.timestamp));
        self.schemas_and_values(rows.clone().map(|row| &row.key))?;
        self.schemas_and_values(rows.clone().map(|row| &row.value))?;

        if rows.clone().all(|row| row.headers.is_empty()) {
            return self.value_column(std::iter::empty());
        }
        let headers: Vec<Value> = rows.map(|row| self.flatten_headers(&row.headers)).collect::<Result<_>>()?;
        self.value_column(headers.iter())
    }

    fn schemas_and_values<'a>(&mut self, rows: impl Iterator<Item = &'a SchemaAndValue> + Clone) -> Result<()> {
        let mut indexes = Vec::with_capacity(rows.size_hint().0);
        for row in rows.clone() {
            indexes.push(self.schema_reference(row.schema.as_ref(), 0)?.as_i64());
        }

        self.integer_column(indexes.iter().copied());
        self.value_column(rows.map(|row| &row.value))
    }

    fn flatten_headers(&mut self, headers: &[Header]) -> Result<Value> {
        let mut flat = Vec::with_capacity(3 * headers.len());
        for Header { key, value } in headers {
            flat.extend([key.clone().into(), self.schema_reference(value.schema.as_ref(), 0)?, value.value.clone()]);
        }
        Ok(Value::Array(Arc::new(flat)))
    }

    fn source_partitions(&mut self, records: &[SourceRecord]) -> Result<()> {
        let mut partitions = Vec::new();
        let mut by_address = HashMap::new();
        let mut indexes = Vec::with_capacity(records.len());
        let is_same = |one: &Arc<FieldMap>, other: &Arc<FieldMap>| Arc::ptr_eq(one, other) || one == other;

        for run in records.chunk_by(|one, next| is_same(&one.source_partition, &next.source_partition)) {
            let partition = &run[0].source_partition;
            let index = *by_address.entry(Arc::as_ptr(partition)).or_insert_with(|| {
                partitions.push(fields_to_value(Some(partition)));
                partitions.len() as i64 - 1
            });
            indexes.resize(indexes.len() + run.len(), Some(index));
        }

        self.value(&Value::Array(Arc::new(partitions)), 0)?;
        self.integer_column(indexes.iter().copied());
        Ok(())
    }

    fn source_offsets(&mut self, records: &[SourceRecord]) -> Result<()> {
        let first = records.first().into_iter().flat_map(|row| row.source_offset.iter());
        let names: Vec<&str> = first.map(|(name, _)| name).collect();

        let mut cells = Vec::with_capacity(records.len() * names.len());
        let is_uniform = records.iter().all(|row| {
            row.source_offset.len() == names.len()
                && row.source_offset.iter().zip(&names).all(|((name, value), expected)| {
                    cells.push(value);
                    std::ptr::eq(name, *expected) || name == *expected
                })
        });
        if !is_uniform {
            let offsets: Vec<Value> = records.iter().map(|row| fields_to_value(Some(&row.source_offset))).collect();
            return self.field_column(offsets.iter(), 0);
        }

        self.start_maps(&names);
        (0..names.len()).try_for_each(|field| {
            let rows = cells[field..].iter().step_by(names.len()).copied();
            if field < CONSTANT_FIELDS_MAX { self.offset_field_column(rows) } else { self.field_column(rows, 1) }
        })
    }
}

/// Converts a source partition or offset to a map, or its absence to null.
pub fn fields_to_value(fields: Option<&Arc<FieldMap>>) -> Value {
    let entry = |(name, value): (&str, &Value)| (Value::text(name), value.clone());
    fields.map_or(Value::Null, |fields| Value::Map(Arc::new(fields.iter().map(entry).collect())))
}

/// The inverse of [`fields_to_value`].
pub fn value_to_fields(value: &Value) -> Result<Option<Arc<FieldMap>>> {
    if value.is_null() { Ok(None) } else { to_fields(value).map(Some) }
}

fn to_fields(value: &Value) -> Result<Arc<FieldMap>> {
    let entries = entries(value)?;
    check_field_count(entries.len())?;

    let fields = entries.iter().map(|(name, value)| Ok((into_text(name.clone())?, value.clone())));
    Ok(Arc::new(fields.collect::<Result<_>>()?))
}

fn check_field_count(count: usize) -> Result<()> {
    if count > FIELDS_MAX {
        return Err(malformed(format_args!("a source partition or offset has more than {FIELDS_MAX} fields")));
    }
    Ok(())
}

/// Decodes bodies. Consecutive bodies with the same schema table get the same [`SchemaRef`]s, which keeps the caches of
/// converters and transformations effective.
#[derive(Default)]
pub struct Decoder {
    table: Bytes,
    schemas: Vec<SchemaRef>,
}

impl Decoder {
    fn decode<T>(&mut self, body: Bytes, read_payload: impl FnOnce(&mut Reader) -> Result<T>) -> Result<T> {
        let mut body = Reader { input: body, schemas: &[] };
        let payload = body.sized()?;

        if body.input != self.table {
            // A copy, because the schemas refer to it and would keep the whole frame alive.
            let table = Bytes::copy_from_slice(&body.input);
            self.schemas = decode_table(table.clone())?;
            self.table = table;
        }

        let mut reader = Reader { input: payload, schemas: &self.schemas };
        let decoded = read_payload(&mut reader)?;
        if !reader.input.is_empty() {
            return Err(malformed("the payload has extra bytes"));
        }
        Ok(decoded)
    }

    /// Decodes a body whose payload is an array.
    pub fn array(&mut self, body: Bytes) -> Result<Vec<Value>> {
        self.decode(body, |reader| Ok(elements(&reader.value(0)?)?.to_vec()))
    }

    pub fn records(&mut self, body: Bytes) -> Result<Vec<Record>> {
        self.decode(body, |reader| {
            let mut columns = RecordColumns::read(reader)?;
            collect_rows(columns.rows, || columns.next_record(reader.schemas))
        })
    }

    pub fn sink_records(&mut self, body: Bytes) -> Result<Vec<SinkRecord>> {
        self.decode(body, |reader| {
            let mut columns = RecordColumns::read(reader)?;
            let [mut timestamp_types, mut topics, mut partitions, mut offsets] = read_columns(reader, columns.rows)?;
            let mut last_topic: Arc<str> = Arc::from("");

            collect_rows(columns.rows, || {
                let timestamp_type = TIMESTAMP_TYPES.get(integer::<usize>(&mut timestamp_types)?);
                let topic = into_text(topics.next_row()?)?;
                if *topic != *last_topic {
                    last_topic = Arc::from(&*topic);
                }

                Ok(SinkRecord {
                    record: columns.next_record(reader.schemas)?,
                    timestamp_type: *timestamp_type.ok_or_else(|| malformed("unknown timestamp type"))?,
                    original: TopicPartition::new(last_topic.clone(), integer(&mut partitions)?),
                    original_offset: integer(&mut offsets)?,
                })
            })
        })
    }

    pub fn source_records(&mut self, body: Bytes) -> Result<Vec<SourceRecord>> {
        self.decode(body, |reader| {
            let mut columns = RecordColumns::read(reader)?;
            let partitions: Vec<_> = elements(&reader.value(0)?)?.iter().map(to_fields).collect::<Result<_>>()?;
            let mut indexes = reader.column(columns.rows, 0)?;
            let mut offsets = OffsetColumn::new(reader.column(columns.rows, CONSTANT_FIELDS_MAX)?)?;

            collect_rows(columns.rows, || {
                let partition = partitions.get(integer::<usize>(&mut indexes)?);

                Ok(SourceRecord {
                    source_partition: partition.cloned().ok_or_else(|| malformed("unknown source partition"))?,
                    source_offset: offsets.next_offset()?,
                    record: columns.next_record(reader.schemas)?,
                })
            })
        })
    }
}

/// Unlike `collect`, this allocates only once.
fn collect_rows<T>(rows: usize, mut next: impl FnMut() -> Result<T>) -> Result<Vec<T>> {
    let mut collected = Vec::with_capacity(rows);
    for _ in 0..rows {
        collected.push(next()?);
    }
    Ok(collected)
}

fn read_columns<const N: usize>(reader: &mut Reader, rows: usize) -> Result<[Column; N]> {
    let mut columns = std::array::from_fn(|_| Column::Constant(Value::Null));
    for column in &mut columns {
        *column = reader.column(rows, 0)?;
    }
    Ok(columns)
}

#[inline]
fn integer<T: TryFrom<i64>>(column: &mut Column) -> Result<T> {
    optional_integer(&column.next_row()?)?.ok_or_else(|| malformed("a required integer is null"))
}

/// The columns that all kinds of records have.
struct RecordColumns {
    rows: usize,
    columns: [Column; 9],
}

impl RecordColumns {
    fn read(reader: &mut Reader) -> Result<Self> {
        let rows = reader.length()?;
        if rows > RECORDS_MAX {
            return Err(malformed(format_args!("a batch has more than {RECORDS_MAX} records")));
        }

        Ok(RecordColumns { rows, columns: read_columns(reader, rows)? })
    }

    #[inline]
    fn next_record(&mut self, schemas: &[SchemaRef]) -> Result<Record> {
        let [topic, partition, offset, timestamp, key_schema, key, value_schema, value, headers] = &mut self.columns;
        let part = |schema: &mut Column, value: &mut Column| -> Result<SchemaAndValue> {
            Ok(SchemaAndValue { schema: optional_schema(schemas, &schema.next_row()?)?, value: value.next_row()? })
        };

        Ok(Record {
            topic: into_text(topic.next_row()?)?,
            kafka_partition: optional_integer(&partition.next_row()?)?,
            kafka_offset: optional_integer(&offset.next_row()?)?,
            timestamp: optional_integer(&timestamp.next_row()?)?,
            key: part(key_schema, key)?,
            value: part(value_schema, value)?,
            headers: match headers.next_row()? {
                Value::Null => Vec::new(),
                flat => to_headers(&flat, schemas)?,
            },
        })
    }
}

fn to_headers(flat: &Value, schemas: &[SchemaRef]) -> Result<Vec<Header>> {
    let (headers, []) = elements(flat)?.as_chunks() else { return Err(malformed("a header is incomplete")) };

    let header = |[name, schema, value]: &[Value; 3]| {
        let value = SchemaAndValue { schema: optional_schema(schemas, schema)?, value: value.clone() };
        Ok(Header { key: into_text(name.clone())?, value })
    };
    headers.iter().map(header).collect()
}

enum OffsetColumn {
    /// The offsets differ in only one field, so they can share the others.
    Template(FieldMapTemplate, Column),
    Other(Column),
}

impl OffsetColumn {
    fn new(column: Column) -> Result<Self> {
        let Column::Maps(mut fields) = column else { return Ok(OffsetColumn::Other(column)) };
        check_field_count(fields.len())?;

        let constant = |column: &Column| if let Column::Constant(value) = column { Some(value.clone()) } else { None };
        let varying: Vec<usize> = (0..fields.len()).filter(|index| constant(&fields[*index].1).is_none()).collect();
        let [varying] = varying[..] else { return Ok(OffsetColumn::Other(Column::Maps(fields))) };

        let shared: FieldMap = fields.iter().map(|(name, column)| (name.clone(), constant(column))).collect();
        let (name, column) = fields.swap_remove(varying);
        Ok(OffsetColumn::Template(shared.template(name), column))
    }

    #[inline]
    fn next_offset(&mut self) -> Result<Arc<FieldMap>> {
        match self {
            OffsetColumn::Template(template, column) => Ok(Arc::new(template.with(column.next_row()?))),
            OffsetColumn::Other(column) => to_fields(&column.next_row()?),
        }
    }
}
