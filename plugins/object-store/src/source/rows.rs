//! Reads the rows of a set of files as records.

use std::sync::Arc;

use connect_api::{ByteString, ConnectError, Header, Record, SchemaAndValue, Value, schema};
use connect_file_formats::{FileReader, Input, Position, ReadError};

use super::aiven;
use super::format::Format;
use super::listing::{File, FileSet};
use super::path_columns::PathColumns;
use super::settings::{Content, ORIGINAL_TOPIC, SourceSettings};
use crate::content::envelope::{EnvelopeReader, column, invalid, member, text};
use crate::store::FileInfo;

pub struct RecordReader<'a> {
    settings: &'a SourceSettings,
    set: &'a FileSet,
    /// The readers of the files in [`FileSet::files`], which advance together.
    readers: Vec<Box<dyn FileReader>>,
    envelopes: EnvelopeReader,
    path_columns: PathColumns,
    /// The last original topic, and the topic that it maps to.
    topics: Option<(ByteString, ByteString)>,
}

impl<'a> RecordReader<'a> {
    pub fn open(
        settings: &'a SourceSettings,
        set: &'a FileSet,
        position: Position,
        input: impl Fn(&FileInfo) -> Arc<dyn Input>,
    ) -> Result<Self, ReadError> {
        let open = |file: &File, position| {
            let reader = settings.read.open(file.format, &file.info.path, input(&file.info), position);
            reader.map_err(|error| locate(error, set, file))
        };
        // A value that contains the separator reads as two, and would shift the keys of all later records.
        if set.files().count() > 1 && set.files().any(|file| file.format == Format::Bytes) {
            let counts = set.files().map(|file| count_rows(open(file, Position::default())?));
            if counts.collect::<Result<Vec<_>, _>>()?.windows(2).any(|pair| pair[0] != pair[1]) {
                return Err(unequal_lengths());
            }
        }
        // The byte offset applies to the first file. The others find the row by its number.
        let positions = std::iter::once(position).chain([Position { row: position.row, ..Position::default() }; 2]);
        let readers = set.files().zip(positions).map(|(file, at)| open(file, at)).collect::<Result<_, _>>()?;
        let envelopes = EnvelopeReader::new().map_err(|error| ReadError::InvalidFile(error.to_string()))?;
        // The directories of an archive were derived from its records, and are not part of them.
        let has_columns = settings.adds_path_columns && set.origin.is_none();
        let path_columns = if has_columns { PathColumns::parse(set.path()) } else { PathColumns::default() };
        Ok(RecordReader { settings, set, readers, envelopes, path_columns, topics: None })
    }

    pub fn position(&self) -> Position {
        self.readers[0].position()
    }

    /// Returns what the dead letter queue gets for the last row: the file's path as the key, and the row's text.
    pub fn invalid_record(&self) -> Record {
        let value =
            self.readers[0].row_text().map_or(SchemaAndValue::NULL, |row| match ByteString::try_from(row.clone()) {
                Ok(text) => SchemaAndValue::new(schema::STRING.clone(), Value::String(text)),
                Err(_) => SchemaAndValue::new(schema::BYTES.clone(), row),
            });
        let original = self.set.origin.as_ref().map_or("", |origin| &origin.topic);
        let key = SchemaAndValue::new(schema::STRING.clone(), Value::text(self.set.path()));

        Record { key, ..Record::new(self.settings.topic.replace(ORIGINAL_TOPIC, original), value) }
    }

    /// Returns the next record. Its `kafka_offset` is the original offset, if the row has it.
    pub fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        let (mut rows, mut ended, mut invalid_row) = ([None, None, None], 0, None);
        for ((reader, file), row) in self.readers.iter_mut().zip(self.set.files()).zip(&mut rows) {
            match reader.next_row().map_err(|error| locate(error, self.set, file)) {
                Ok(None) => ended += 1,
                Ok(next) => *row = next,
                Err(error @ ReadError::InvalidRow(_)) => invalid_row = invalid_row.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        if ended > 0 {
            return if ended == self.readers.len() { Ok(None) } else { Err(unequal_lengths()) };
        }
        invalid_row.map_or(Ok(()), Err)?;
        let mut rows = rows.into_iter().flatten();
        let mut record = match self.set.values.as_ref().and_then(|file| Some((file.format, rows.next()?))) {
            Some((format, row)) => self.restore(format, row)?,
            None => Record::default(),
        };
        if let Some((file, key)) = self.set.keys.as_ref().and_then(|file| Some((file, rows.next()?))) {
            record.key = if file.format == Format::Parquet { unwrap(key, "key") } else { key };
        }
        if let Some(headers) = rows.next() {
            record.headers = header_list(&unwrap(headers, "headers").value).map_err(|error| {
                self.invalid_row(&format!("has an invalid row in its file of headers: {error}; correct that file"))
            })?;
        }
        self.route(&mut record)?;
        Ok(Some(record))
    }

    fn restore(&mut self, format: Format, row: SchemaAndValue) -> Result<Record, ReadError> {
        match &self.settings.content {
            Content::Values { is_explicit: false } if EnvelopeReader::is_envelope(&row.value) => {
                Err(ReadError::InvalidFile(
                    "its rows are whole records; set file.content=records to restore them, or file.content=values to \
                     load each row as a value"
                        .to_owned(),
                ))
            }
            Content::Values { .. } => match self.path_columns.add_to(row) {
                Ok(row) => Ok(Record::new(ByteString::new(), row)),
                Err(error) => Err(self.invalid_row(&format!("cannot take the columns in its path: {error}"))),
            },
            Content::Records if !EnvelopeReader::is_envelope(&row.value) => Err(self.invalid_row(
                "does not have the columns of a stored record; if the file holds only values, set file.content=values",
            )),
            Content::Records => self.envelopes.record(&row.value).map_err(|error| {
                self.invalid_row(&format!("is not a valid record: {error}; replace the file with an intact copy"))
            }),
            Content::Aiven(output) => {
                let record = match &row.value {
                    Value::Bytes(line) if format == Format::AivenCsv => aiven::csv_record(output, line),
                    _ => aiven::record(output, row),
                };
                record.map_err(|error| {
                    self.invalid_row(&format!(
                        "does not match format.output.fields: {error}; copy the format.output settings of the sink"
                    ))
                })
            }
        }
    }

    /// Replaces the original topic and partition with the destination.
    fn route(&mut self, record: &mut Record) -> Result<(), ReadError> {
        let origin = self.set.origin.as_ref();
        let partition = record.kafka_partition.or(origin.map(|origin| origin.partition));
        record.kafka_partition = partition.filter(|_| self.settings.keeps_partitions);
        let original = origin.filter(|_| record.topic.is_empty()).map_or(&*record.topic, |origin| &origin.topic);
        if original.is_empty() && self.settings.topic.contains(ORIGINAL_TOPIC) {
            return Err(ReadError::InvalidFile(format!(
                "neither its name nor its rows have a topic for {ORIGINAL_TOPIC}; set topic to a fixed name, or \
                 describe the names in file.name.regex"
            )));
        }
        let cached = self.topics.take().filter(|(cached, _)| cached == original);
        let topics =
            cached.unwrap_or_else(|| (original.into(), self.settings.topic.replace(ORIGINAL_TOPIC, original).into()));
        record.topic = self.topics.insert(topics).1.clone();
        Ok(())
    }

    fn invalid_row(&self, problem: &str) -> ReadError {
        let row = self.position().row;
        ReadError::InvalidRow(match self.set.files().next().map(|file| file.format) {
            // Stored records have one header row.
            Some(Format::Csv) => format!("row {} {problem}", row + 1),
            _ => format!("row {row} {problem}"),
        })
    }
}

/// Adds the name of a file of keys or headers to an error. The caller names only the first file.
fn locate(error: ReadError, set: &FileSet, file: &File) -> ReadError {
    let path = &file.info.path;
    match error {
        ReadError::InvalidRow(cause) if path != set.path() => ReadError::InvalidRow(format!("in {path}, {cause}")),
        ReadError::InvalidFile(cause) if path != set.path() => ReadError::InvalidFile(format!("in {path}, {cause}")),
        error => error,
    }
}

fn count_rows(mut reader: Box<dyn FileReader>) -> Result<u64, ReadError> {
    loop {
        match reader.next_row() {
            Ok(None) => return Ok(reader.position().row),
            Ok(Some(_)) | Err(ReadError::InvalidRow(_)) => {}
            Err(error) => return Err(error),
        }
    }
}

fn unequal_lengths() -> ReadError {
    ReadError::InvalidFile(
        "its files of values, keys and headers differ in their number of rows, so they cannot be matched; check \
         bytes.separator, and whether a value contains it"
            .to_owned(),
    )
}

/// Returns the named member of a row that wraps it, or else the row.
fn unwrap(row: SchemaAndValue, name: &str) -> SchemaAndValue {
    if member(&row.value, name).is_some() { column(&row.value, name) } else { row }
}

/// Converts an array of objects with `key` and `value`.
pub fn header_list(list: &Value) -> Result<Vec<Header>, ConnectError> {
    let Value::Array(headers) = list else { return Err(invalid("headers")) };
    headers.iter().map(|header| Ok(Header { key: text(header, "key")?, value: column(header, "value") })).collect()
}

/// Estimates the memory that a record uses, in bytes.
pub fn weight(record: &Record) -> usize {
    fn of(value: &Value) -> usize {
        size_of::<Value>()
            + match value {
                Value::String(text) => text.len(),
                Value::Bytes(bytes) => bytes.len(),
                Value::Array(items) => items.iter().map(of).sum(),
                Value::Map(entries) => entries.iter().map(|(key, value)| of(key) + of(value)).sum(),
                Value::Struct(fields) => fields.values().iter().map(of).sum(),
                _ => 0,
            }
    }
    let headers = record.headers.iter().map(|header| header.key.len() + of(&header.value.value));
    of(&record.key.value) + of(&record.value.value) + headers.sum::<usize>()
}
