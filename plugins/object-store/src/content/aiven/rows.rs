//! Builds the rows of Aiven's formats.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{
    ByteString, Bytes, ConnectError, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SinkRecord, Struct, Value,
    schema,
};

use super::{Field, Output, RECORD_NAME};
use crate::content::encoder::RowBuilder;

/// Builds a line of a CSV file. It has no quoting, because all cells but an unencoded value are numbers or Base64.
pub fn csv_line(output: &Output, record: &SinkRecord) -> Result<SchemaAndValue> {
    let mut line = Vec::new();
    let encode = |line: &mut Vec<u8>, bytes: &[u8]| line.extend_from_slice(STANDARD.encode(bytes).as_bytes());
    for (index, field) in output.fields.iter().enumerate() {
        if index > 0 {
            line.push(b',');
        }
        match field {
            Field::Key => encode(&mut line, raw(&record.key.value, "key")?),
            Field::Value if output.base64_values => encode(&mut line, raw(&record.value.value, "value")?),
            Field::Value => line.extend_from_slice(raw(&record.value.value, "value")?),
            Field::Offset => line.extend(offset(record).to_string().bytes()),
            Field::Timestamp => line.extend(record.timestamp.map(|time| time.to_string()).unwrap_or_default().bytes()),
            Field::Headers => {
                for header in &record.headers {
                    encode(&mut line, header.key.as_bytes());
                    line.push(b':');
                    encode(&mut line, raw(&header.value.value, "header")?);
                    line.push(b';');
                }
            }
        }
    }
    Ok(SchemaAndValue::new(None, Bytes::from(line)))
}

fn raw<'a>(value: &'a Value, part: &str) -> Result<&'a [u8]> {
    match value {
        Value::Null => Ok(&[]),
        Value::Bytes(bytes) => Ok(bytes),
        Value::String(text) => Ok(text.as_bytes()),
        other => Err(ConnectError::data(format!(
            "format.output.type=csv stores only bytes, but the {part} has the type {}; set {part}.converter to \
             ByteArrayConverter, or choose another format",
            other.type_name()
        ))
        .with_setting("format.output.type")),
    }
}

fn offset(record: &SinkRecord) -> i64 {
    record.kafka_offset.unwrap_or(record.original_offset)
}

fn name(name: &'static str) -> Value {
    Value::String(ByteString::from_static(name))
}

/// Returns the builder of JSON rows, or `None` if a row is just the value.
pub fn json(mut output: Output) -> Option<RowBuilder> {
    output.fields.sort();
    match output.fields[..] {
        [Field::Value] if !output.has_envelope => None,
        [field] if !output.has_envelope => {
            Some(Box::new(move |record| Ok(SchemaAndValue::new(None, json_field(field, record)?))))
        }
        _ => Some(Box::new(move |record| {
            let members = output.fields.iter().map(|&field| Ok((name(field.name()), json_field(field, record)?)));
            Ok(SchemaAndValue::new(None, members.collect::<Result<Vec<_>>>()?))
        })),
    }
}

fn json_field(field: Field, record: &SinkRecord) -> Result<Value> {
    Ok(match field {
        Field::Key => record.key.value.clone(),
        Field::Value => record.value.value.clone(),
        Field::Offset => offset(record).into(),
        Field::Timestamp => record.timestamp.map(iso_instant).transpose()?.into(),
        Field::Headers => {
            let headers = record.headers.iter().map(|header| {
                Value::from(vec![(name("key"), header.key.clone().into()), (name("value"), header.value.value.clone())])
            });
            headers.collect::<Vec<_>>().into()
        }
    })
}

/// Formats a time as Java does, with three decimals or none.
fn iso_instant(millis: i64) -> Result<String> {
    let time = jiff::Timestamp::from_millisecond(millis).map_err(|_| {
        ConnectError::data("the timestamp is after the year 9999; remove it from format.output.fields")
            .with_setting("format.output.fields")
    })?;
    Ok(if millis % 1000 == 0 { format!("{time:.0}") } else { format!("{time:.3}") })
}

/// Returns the builder of Avro or Parquet rows.
pub fn typed(output: Output, namespace: &str) -> RowBuilder {
    let mut rows = TypedRows { output, name: format!("{namespace}.{RECORD_NAME}"), row: None, headers: None };
    Box::new(move |record| rows.row(record))
}

struct TypedRows {
    output: Output,
    name: String,
    /// The schema of the last row.
    row: Option<SchemaRef>,
    /// The schema of the last headers. A record without headers keeps it, so that it does not end the file.
    headers: Option<SchemaRef>,
}

impl TypedRows {
    fn row(&mut self, record: &SinkRecord) -> Result<SchemaAndValue> {
        let mut cells = Vec::with_capacity(self.output.fields.len());
        for index in 0..self.output.fields.len() {
            let field = self.output.fields[index];
            let (schema, value) = self.cell(field, record)?;
            cells.push((ByteString::from_static(field.name()), schema, value));
        }
        match &cells[..] {
            _ if self.output.has_envelope => {}
            [(_, schema, value @ Value::Struct(_))] => return Ok(SchemaAndValue::new(schema.clone(), value.clone())),
            [(_, schema, Value::Map(entries))] => cells = entry_cells(schema, entries)?,
            _ => {}
        }
        let fits = |row: &SchemaRef| {
            let fields = row.fields().iter().map(|field| (&field.name, &field.schema));
            fields.eq(cells.iter().map(|(name, schema, _)| (name, schema)))
        };
        let row = match self.row.take().filter(fits) {
            Some(row) => row,
            None => {
                let row = SchemaBuilder::new_struct().name(self.name.as_str());
                cells.iter().fold(row, |row, (name, schema, _)| row.field(name.clone(), schema.clone())).try_build()?
            }
        };
        self.row = Some(row.clone());
        let values = cells.into_iter().map(|(_, _, value)| value).collect();
        Ok(SchemaAndValue::new(row.clone(), Struct::from_values(row, values)?))
    }

    fn cell(&mut self, field: Field, record: &SinkRecord) -> Result<(SchemaRef, Value)> {
        Ok(match field {
            Field::Key => (schema_of(&record.key, "key")?, record.key.value.clone()),
            Field::Value => (schema_of(&record.value, "value")?, record.value.value.clone()),
            Field::Offset => (schema::INT64.clone(), offset(record).into()),
            Field::Timestamp if record.timestamp.is_none() => (schema::OPTIONAL_INT64.clone(), Value::Null),
            Field::Timestamp => (schema::INT64.clone(), record.timestamp.into()),
            Field::Headers => self.headers(record)?,
        })
    }

    fn headers(&mut self, record: &SinkRecord) -> Result<(SchemaRef, Value)> {
        let mut entries: Vec<(Value, Value)> = Vec::with_capacity(record.headers.len());
        let mut names = std::collections::HashSet::new();
        for header in &record.headers {
            if !names.insert(&header.key) {
                return Err(ConnectError::data(format!(
                    "the header {:?} occurs twice, but this format stores headers as a map; use \
                     format.output.type=jsonl or csv",
                    header.key
                ))
                .with_setting("format.output.type"));
            }
            entries.push((header.key.clone().into(), header.value.value.clone()));
        }
        let values = match record.headers.iter().find(|header| header.value.schema.is_some()) {
            Some(header) => schema_of(&header.value, "header")?,
            None => self.headers.as_ref().and_then(|map| map.value_schema()).unwrap_or(&schema::OPTIONAL_BYTES).clone(),
        };
        let cached = self.headers.take().filter(|map| map.value_schema() == Some(&values));
        let map = cached.unwrap_or_else(|| SchemaBuilder::map(schema::STRING.clone(), values).build());
        let (map, entries) = (self.headers.insert(map).clone(), Value::from(entries));
        map.validate(&entries).map_err(|_| {
            ConnectError::data(
                "the headers differ in type; set header.converter to ByteArrayConverter or StringConverter",
            )
            .with_setting("header.converter")
        })?;
        Ok((map, entries))
    }
}

/// Turns each entry of a map into a column.
fn entry_cells(map: &SchemaRef, entries: &[(Value, Value)]) -> Result<Vec<(ByteString, SchemaRef, Value)>> {
    let cell = |(key, value): &(Value, Value)| Some((key.as_str()?.into(), map.value_schema()?.clone(), value.clone()));
    entries.iter().map(cell).collect::<Option<_>>().ok_or_else(|| {
        ConnectError::data("the keys of the map are not strings; set format.output.envelope=true to store it")
            .with_setting("format.output.envelope")
    })
}

fn schema_of(data: &SchemaAndValue, part: &str) -> Result<SchemaRef> {
    match &data.schema {
        Some(schema) => Ok(schema.clone()),
        None if data.value.is_null() => Ok(schema::OPTIONAL_BYTES.clone()),
        None => Err(ConnectError::data(format!(
            "the {part} has no schema; use a {part}.converter that provides one, or format.output.type=jsonl"
        ))
        .with_setting("format.output.type")),
    }
}
