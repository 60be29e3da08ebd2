//! Restores records from the rows of Aiven's sink.

use connect_api::{ByteString, Bytes, ConnectError, Header, Record, Result, SchemaAndValue, Value, schema};

use super::rows::header_list;
use crate::content::aiven::{Field, Output, RECORD_NAME};
use crate::content::envelope::{column, decode_base64, invalid, member};

/// Restores a row of a JSON, Avro or Parquet file.
pub fn record(output: &Output, row: SchemaAndValue) -> Result<Record> {
    let mut record = Record::default();
    if !output.has_envelope {
        // Avro and Parquet files wrap a field that is not a struct.
        let field = output.fields[0];
        let is_wrapped = matches!(&row.value, Value::Struct(wrapper) if wrapper.values().len() == 1
            && wrapper.get(field.name()).is_some()
            && wrapper.schema().name().is_some_and(|name| name.ends_with(RECORD_NAME)));
        set(&mut record, field, if is_wrapped { column(&row.value, field.name()) } else { row })?;
        return Ok(record);
    }
    for field in Field::ALL {
        match (member(&row.value, field.name()).is_some(), output.fields.contains(&field)) {
            (true, true) => set(&mut record, field, column(&row.value, field.name()))?,
            (false, false) => {}
            (true, false) => return Err(ConnectError::data(format!("it also has the field {}", field.name()))),
            (false, true) => return Err(invalid(field.name())),
        }
    }
    Ok(record)
}

fn set(record: &mut Record, field: Field, data: SchemaAndValue) -> Result<()> {
    let number = |value: &Value| value.as_i64().ok_or_else(|| invalid(field.name()));
    match (field, &data.value) {
        (_, Value::Null) => {}
        (Field::Key, _) => record.key = data,
        (Field::Value, _) => record.value = data,
        (Field::Offset, offset) => record.kafka_offset = Some(number(offset)?),
        (Field::Timestamp, Value::String(text)) => {
            let time: jiff::Timestamp = text.parse().map_err(|_| invalid(field.name()))?;
            record.timestamp = Some(time.as_millisecond());
        }
        (Field::Timestamp, millis) => record.timestamp = Some(number(millis)?),
        (Field::Headers, Value::Map(entries)) => {
            let schema = data.schema.as_ref().and_then(|map| map.value_schema());
            let header = |(key, value): &(Value, Value)| {
                let value = SchemaAndValue::new(schema.filter(|_| !value.is_null()).cloned(), value.clone());
                Ok(Header { key: key.as_str().ok_or_else(|| invalid("headers"))?.into(), value })
            };
            record.headers = entries.iter().map(header).collect::<Result<_>>()?;
        }
        (Field::Headers, list) => record.headers = header_list(list)?,
    }
    Ok(())
}

/// Restores a line of a CSV file. An empty key, value or header is null, because the format cannot tell them apart.
pub fn csv_record(output: &Output, line: &[u8]) -> Result<Record> {
    let mut cells: Vec<&[u8]> = line.split(|byte| *byte == b',').collect();
    // Only a value that is not encoded can contain commas.
    let raw_index = output.fields.iter().position(|field| *field == Field::Value && !output.base64_values);
    let raw_value;
    if let (Some(index), Some(commas)) = (raw_index, cells.len().checked_sub(output.fields.len())) {
        raw_value = cells[index..=index + commas].join(&b',');
        cells.splice(index..=index + commas, [&raw_value[..]]);
    }
    if cells.len() != output.fields.len() {
        return Err(ConnectError::data(format!("it has {} cells instead of {}", cells.len(), output.fields.len())));
    }
    let mut record = Record::default();
    for (field, cell) in output.fields.iter().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
        let number =
            || str::from_utf8(cell).ok().and_then(|text| text.parse().ok()).ok_or_else(|| invalid(field.name()));
        match field {
            Field::Key => record.key = decode_base64(cell, "key")?,
            Field::Value if output.base64_values => record.value = decode_base64(cell, "value")?,
            Field::Value => {
                record.value = SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), Bytes::copy_from_slice(cell));
            }
            Field::Offset => record.kafka_offset = Some(number()?),
            Field::Timestamp => record.timestamp = Some(number()?),
            Field::Headers => {
                let headers = cell.split(|byte| *byte == b';').filter(|header| !header.is_empty());
                record.headers = headers.map(csv_header).collect::<Result<_>>()?;
            }
        }
    }
    Ok(record)
}

fn csv_header(text: &[u8]) -> Result<Header> {
    let colon = text.iter().position(|byte| *byte == b':').ok_or_else(|| invalid("headers"))?;
    let Value::Bytes(key) = decode_base64(&text[..colon], "a header")?.value else { return Err(invalid("headers")) };
    let value = match &text[colon + 1..] {
        [] => SchemaAndValue::NULL,
        value => decode_base64(value, "a header")?,
    };
    Ok(Header { key: ByteString::try_from(key).map_err(|_| invalid("headers"))?, value })
}
