//! Reads Avro object container files, one block at a time.

use std::sync::Arc;

use bytes::Bytes;
use connect_api::SchemaAndValue;
use connect_schema_registry::avro::DatumReader;

use super::{
    AvroCodec, CODEC_KEY, MAGIC, MAX_BLOCK_BYTES, MAX_BLOCK_ROWS, Mapping, SCHEMA_KEY, SCHEMALESS_KEY, SYNC_BYTES,
    debezium,
};
use crate::stream::{Stream, position_not_found};
use crate::{FileReader, Input, Position, ReadError, infer};

/// The maximum length of an encoded `long`.
const MAX_LONG_BYTES: usize = 10;

/// Opens an Avro file at `position`. The file as a whole may be compressed like a text file.
pub fn reader(input: Arc<dyn Input>, mapping: &Mapping, position: Position) -> Result<Box<dyn FileReader>, ReadError> {
    let mut stream = Stream::detect_compression(input)?;
    let header = read_header(&mut stream)?;
    let schema = header.schema.as_deref().and_then(|text| str::from_utf8(text).ok());
    let schema = schema.ok_or_else(|| damaged(0, "the header has no schema"))?;
    let decoder = DatumReader::new(&debezium::remove_logical_types(schema), mapping).map_err(|error| {
        ReadError::InvalidFile(format!("the Avro schema cannot be used: {error}; write the file with another schema"))
    })?;
    let codec = header.codec.map_or(Ok(AvroCodec::Null), |name| AvroCodec::from_name(&String::from_utf8_lossy(&name)));
    let mut reader = AvroReader {
        codec: codec.map_err(ReadError::InvalidFile)?,
        sync: read_exact(&mut stream, SYNC_BYTES)?,
        is_schemaless: header.is_schemaless,
        stream,
        decoder,
        block: Bytes::new(),
        rows_left: 0,
        position: Position::default(),
    };
    if position.row > 0 && reader.stream.seek(position.byte)? {
        let row = position.row.checked_sub(position.rows_after_byte).ok_or_else(position_not_found)?;
        reader.position = Position { row, byte: position.byte, rows_after_byte: 0 };
    }
    while reader.position.row < position.row {
        match reader.next_row() {
            Ok(Some(_)) | Err(ReadError::InvalidRow(_)) => {}
            Ok(None) => return Err(position_not_found()),
            Err(error) => return Err(error),
        }
    }
    Ok(Box::new(reader))
}

#[derive(Default)]
struct Header {
    schema: Option<Bytes>,
    codec: Option<Bytes>,
    is_schemaless: bool,
}

/// Reads the magic bytes and the metadata.
fn read_header(stream: &mut Stream) -> Result<Header, ReadError> {
    if !stream.skip_prefix(MAGIC)? {
        return Err(ReadError::InvalidFile(
            "the file does not start like an Avro container file; check the format".to_owned(),
        ));
    }
    let mut header = Header::default();
    loop {
        let count = read_long(stream)?;
        if count == 0 {
            return Ok(header);
        }
        if count < 0 {
            // The size of the entries, which is only needed to skip them.
            read_long(stream)?;
        }
        for _ in 0..count.unsigned_abs() {
            let (key, value) = (read_bytes(stream)?, read_bytes(stream)?);
            match str::from_utf8(&key) {
                Ok(SCHEMA_KEY) => header.schema = Some(value),
                Ok(CODEC_KEY) => header.codec = Some(value),
                Ok(SCHEMALESS_KEY) => header.is_schemaless = true,
                _ => {}
            }
            if stream.offset() > MAX_BLOCK_BYTES as u64 {
                return Err(damaged(0, &format!("the header is larger than {} MiB", MAX_BLOCK_BYTES >> 20)));
            }
        }
    }
}

fn read_long(stream: &mut Stream) -> Result<i64, ReadError> {
    stream.fill_to(MAX_LONG_BYTES)?;
    let window = stream.window();
    let Some(last) = window.iter().take(MAX_LONG_BYTES).position(|byte| *byte < 0x80) else {
        return Err(damaged(stream.offset(), "a number is incomplete"));
    };
    let zigzag = window[..=last].iter().rev().fold(0u64, |number, byte| number << 7 | u64::from(byte & 0x7f));
    stream.advance(last + 1);
    Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_bytes(stream: &mut Stream) -> Result<Bytes, ReadError> {
    let offset = stream.offset();
    match usize::try_from(read_long(stream)?) {
        Ok(len @ ..=MAX_BLOCK_BYTES) => read_exact(stream, len),
        _ => Err(damaged(offset, &format!("a size is negative or above the limit of {} MiB", MAX_BLOCK_BYTES >> 20))),
    }
}

fn read_exact(stream: &mut Stream, len: usize) -> Result<Bytes, ReadError> {
    stream.fill_to(len)?;
    match stream.window().len() >= len {
        true => Ok(stream.take(len)),
        false => Err(damaged(stream.offset(), "the file ends too early")),
    }
}

fn damaged(offset: u64, cause: &str) -> ReadError {
    ReadError::InvalidFile(format!(
        "the Avro file cannot be read at byte {offset}: {cause}; replace it with an intact copy, or write it again"
    ))
}

struct AvroReader {
    stream: Stream,
    decoder: DatumReader,
    codec: AvroCodec,
    sync: Bytes,
    is_schemaless: bool,
    /// The unread part of the current block, decompressed.
    block: Bytes,
    rows_left: u64,
    position: Position,
}

impl AvroReader {
    /// Moves to the next block. Returns false at the end of the file.
    fn read_block(&mut self) -> Result<bool, ReadError> {
        let offset = self.stream.offset();
        if !self.block.is_empty() {
            return Err(damaged(offset, "the previous block has more data than its rows"));
        }
        self.position = Position { byte: self.stream.resume_offset(), rows_after_byte: 0, ..self.position };
        self.stream.fill_to(1)?;
        if self.stream.window().is_empty() {
            return Ok(false);
        }
        let rows = read_long(&mut self.stream)?;
        let data = read_bytes(&mut self.stream)?;
        if read_exact(&mut self.stream, SYNC_BYTES)? != self.sync {
            return Err(damaged(offset, "the block does not end with the file's sync marker"));
        }
        self.block = self.codec.decompress(data).map_err(|error| damaged(offset, &error.to_string()))?;
        let rows = u64::try_from(rows).ok().filter(|rows| *rows <= MAX_BLOCK_ROWS.max(self.block.len() as u64));
        self.rows_left = rows.ok_or_else(|| damaged(offset, "the block's row count does not fit its size"))?;
        Ok(true)
    }
}

impl FileReader for AvroReader {
    fn next_row(&mut self) -> Result<Option<SchemaAndValue>, ReadError> {
        while self.rows_left == 0 {
            if !self.read_block()? {
                return Ok(None);
            }
        }
        let number = self.position.row + 1;
        // Rows have no length prefix, so the next row cannot be found after an error.
        let datum = self.decoder.read(&mut self.block).map_err(|error| {
            ReadError::InvalidFile(format!(
                "row {number} does not match the file's Avro schema: {error}; write the file again without it"
            ))
        })?;
        self.rows_left -= 1;
        self.position.row = number;
        self.position.rows_after_byte += 1;
        let invalid =
            |cause| ReadError::InvalidRow(format!("row {number} {cause}; correct it and write the file again"));
        if datum.has_invalid_utf8 {
            return Err(invalid("has a string that is not valid UTF-8"));
        }
        match &datum.data.schema {
            Some(schema) if self.is_schemaless => match infer::restore(schema, &datum.data.value) {
                Some(value) => Ok(Some(SchemaAndValue { schema: None, value })),
                None => Err(invalid("has invalid text in a JSON field")),
            },
            _ => Ok(Some(datum.data)),
        }
    }

    fn position(&self) -> Position {
        self.position
    }
}
