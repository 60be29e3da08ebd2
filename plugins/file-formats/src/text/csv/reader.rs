//! Reads the rows of a CSV file as structs of optional strings.

use std::sync::Arc;

use bytes::Bytes;
use connect_api::{SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value, schema};
use encoding_rs::Encoding;

use super::record::{Defect, Parser, Record};
use super::{CsvHeader, CsvReadOptions, MAX_COLUMNS, detect, formula};
use crate::stream::{MAX_ROW_BYTES, Stream, position_not_found};
use crate::text::charset::open_text;
use crate::{FileReader, Input, Position, ReadError};

/// The number of bytes from which the delimiter and the header are detected.
const SAMPLE_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };

/// Opens a CSV file at `position`. An empty cell is null, unless it is quoted.
pub fn csv_reader(
    input: Arc<dyn Input>,
    options: &CsvReadOptions,
    position: Position,
) -> Result<Box<dyn FileReader>, ReadError> {
    let (mut stream, encoding) = open_text(input, options.charset, "CSV")?;
    stream.fill_to("sep=;\r\n".len())?;
    let declared = detect::declared_delimiter(stream.window());
    stream.advance(declared.map_or(0, |(_, len)| len));
    // The sample must not depend on how much happens to be buffered, because a resumed reader has to detect the same.
    stream.fill_to(SAMPLE_BYTES + 1)?;
    let is_whole_file = stream.window().len() <= SAMPLE_BYTES;
    let text = &stream.window()[..stream.window().len().min(SAMPLE_BYTES)];
    if text.iter().take(2).any(|byte| *byte == 0) {
        return Err(ReadError::InvalidFile(
            "the file starts with a zero byte, so it is binary, or UTF-16 without a byte order mark; save it as \
             UTF-8, or set csv.charset to UTF-16LE or UTF-16BE"
                .to_owned(),
        ));
    }
    let first_row = if let CsvHeader::Row(number) = options.header { number } else { 1 };
    let delimiter = match options.delimiter.or(declared.map(|(delimiter, _)| delimiter)) {
        Some(delimiter) => delimiter,
        None => detect::delimiter(text, is_whole_file, first_row).map_err(ReadError::InvalidFile)?,
    };
    let sample = detect::sample(text, is_whole_file, delimiter);
    let header_row = match options.header {
        CsvHeader::Detect if sample.is_empty() && is_whole_file => 0,
        CsvHeader::Detect => {
            let number = detect::header_row(&sample).map_err(ReadError::InvalidFile)?;
            // Once rows have been delivered, their header stands.
            if position.row == 0 {
                detect::check_header_types(&sample, number).map_err(ReadError::InvalidFile)?;
            }
            number
        }
        CsvHeader::Row(number) => number,
        CsvHeader::None => 0,
    };
    let mut reader = CsvReader {
        stream,
        parser: Parser::new(delimiter),
        record: Record::default(),
        text: Bytes::new(),
        options: *options,
        encoding,
        schema: SchemaBuilder::new_struct().build(),
        header_row,
        row_number: 0,
    };
    let header = sample.iter().find(|(number, _)| *number == header_row);
    let has_spaces = header.is_some_and(|(_, header)| detect::has_spaces_after_delimiters(header));
    reader.parser.skips_spaces = options.skip_spaces.unwrap_or(has_spaces);
    reader.read_header(&sample)?;
    reader.resume(position)?;
    Ok(Box::new(reader))
}

struct CsvReader {
    stream: Stream,
    parser: Parser,
    record: Record,
    /// The bytes of `record`, with its line end.
    text: Bytes,
    options: CsvReadOptions,
    encoding: &'static Encoding,
    schema: SchemaRef,
    /// The number of the header row, or 0.
    header_row: u64,
    /// The number of the row in `record`, as a spreadsheet shows it.
    row_number: u64,
}

impl CsvReader {
    /// Reads the rows up to the header, and builds the schema.
    fn read_header(&mut self, sample: &detect::Sample) -> Result<(), ReadError> {
        while self.row_number < self.header_row {
            if self.read_record()? {
                continue;
            }
            if self.row_number > 0 {
                let (rows, header) = (self.row_number, self.header_row);
                return Err(ReadError::InvalidFile(format!(
                    "the file has {rows} rows, so row {header} cannot be its header; correct csv.header.row"
                )));
            }
            self.header_row = 0;
        }
        let mut names = Vec::new();
        if self.header_row > 0 {
            self.check_quoting().map_err(ReadError::InvalidFile)?;
            for (index, cell) in self.record.cells().enumerate() {
                let name = self.decode(cell, index).map_err(ReadError::InvalidFile)?;
                names.push(name.as_str().unwrap_or_default().to_owned());
            }
        } else if let Some((_, first)) = sample.first() {
            names.resize(first.len(), String::new());
        }
        // Spreadsheets pad the rows to the widest one. Columns at the end with neither a name nor data are omitted.
        if self.header_row > 0 {
            let data = sample.iter().filter(|(number, row)| *number > self.header_row && row.len() <= names.len());
            let named = self.record.cells().rposition(|cell| cell.is_some()).map_or(0, |index| index + 1);
            names.truncate(data.map(|(_, row)| row.used_len()).fold(named, usize::max));
        }
        let add = |builder: SchemaBuilder, name: String| builder.field(name, schema::OPTIONAL_STRING.clone());
        self.schema = detect::unique_names(&names).into_iter().fold(SchemaBuilder::new_struct(), add).build();
        Ok(())
    }

    fn resume(&mut self, position: Position) -> Result<(), ReadError> {
        let target = self.header_row.saturating_add(position.row);
        if position.row > 0 && self.stream.seek(position.byte)? {
            self.row_number = target;
        }
        while self.row_number < target {
            if !self.read_record()? {
                return Err(position_not_found());
            }
        }
        Ok(())
    }

    /// Parses the next row into `record`. Returns false at the end of the file.
    fn read_record(&mut self) -> Result<bool, ReadError> {
        let number = self.row_number + 1;
        loop {
            let window = self.stream.window();
            let len = self.parser.parse(window, self.stream.is_at_end(), &mut self.record);
            if len.unwrap_or(window.len()) > MAX_ROW_BYTES {
                return Err(ReadError::InvalidFile(format!(
                    "row {number} is longer than {} MiB; check it for a quote that is never closed",
                    MAX_ROW_BYTES >> 20
                )));
            }
            let Some(len) = len else {
                if self.stream.is_at_end() {
                    return Ok(false);
                }
                self.stream.fill()?;
                continue;
            };
            // If a broken cell spans lines, it may have swallowed other rows, so skipping it could lose them.
            let spans_lines = || memchr::memchr2(b'\r', b'\n', window[..len].trim_ascii_end()).is_some();
            if let Some(Defect::UnterminatedQuote(cell)) = self.record.defect {
                return Err(unclosed_quote(number, cell));
            } else if let Some(Defect::TextAfterQuote(cell)) = self.record.defect
                && spans_lines()
            {
                return Err(unclosed_quote(number, cell));
            }
            self.text = self.stream.take(len);
            self.row_number = number;
            return Ok(true);
        }
    }

    fn check_quoting(&self) -> Result<(), String> {
        let row = self.row_number;
        match self.record.defect {
            None => Ok(()),
            Some(Defect::TooManyCells) => {
                Err(format!("row {row} has more than {MAX_COLUMNS} cells; check csv.delimiter and the line ends"))
            }
            Some(Defect::TextAfterQuote(cell) | Defect::UnterminatedQuote(cell)) => Err(format!(
                "row {row}, cell {cell} has text after its closing quote; double the quotes within a quoted cell, or \
                 set csv.delimiter"
            )),
        }
    }

    fn decode(&self, cell: Option<&[u8]>, index: usize) -> Result<Value, String> {
        let Some(bytes) = cell else { return Ok(Value::Null) };
        let text = self.encoding.decode_without_bom_handling_and_without_replacement(bytes).ok_or_else(|| {
            format!(
                "row {}, cell {} is not valid {}; save the file as UTF-8, or set csv.charset (Excel on Windows uses \
                 windows-1252 in Western Europe and the Americas)",
                self.row_number,
                index + 1,
                self.encoding.name()
            )
        })?;
        Ok(Value::from(if self.options.unescape_formulas { formula::unescape(&text) } else { &text }))
    }

    fn is_skipped(&self) -> bool {
        let has_all_cells = self.record.len() >= self.schema.fields().len();
        let is_empty = self.record.used_len() == 0 || (self.record.is_white_space() && !has_all_cells);
        self.record.defect.is_none() && is_empty && !(self.options.keep_empty_rows && has_all_cells)
    }

    fn to_row(&self) -> Result<SchemaAndValue, String> {
        self.check_quoting()?;
        let (row, cells, columns) = (self.row_number, self.record.len(), self.schema.fields().len());
        if self.record.used_len() > columns {
            return Err(format!(
                "row {row} has {cells} cells, but the table has {columns} columns; quote cells that contain the \
                 delimiter, or name every column in the header"
            ));
        }
        if cells < columns && !self.options.pad_short_rows {
            return Err(format!(
                "row {row} has {cells} cells, but the table has {columns} columns; complete the row, or set \
                 csv.pad.short.rows=true to read missing cells as null"
            ));
        }
        let mut values = Vec::with_capacity(columns);
        for (index, cell) in self.record.cells().take(columns).enumerate() {
            values.push(self.decode(cell, index)?);
        }
        values.resize(columns, Value::Null);
        let data = Struct::from_values(self.schema.clone(), values).map_err(|error| error.to_string())?;
        Ok(SchemaAndValue::new(self.schema.clone(), data))
    }
}

fn unclosed_quote(row: u64, cell: usize) -> ReadError {
    ReadError::InvalidFile(format!(
        "row {row}, cell {cell} opens a quote that is not closed at the end of the cell, so the later rows cannot be \
         told apart; close the quote, or check whether the file is incomplete"
    ))
}

impl FileReader for CsvReader {
    fn next_row(&mut self) -> Result<Option<SchemaAndValue>, ReadError> {
        while self.read_record()? {
            if !self.is_skipped() {
                return self.to_row().map(Some).map_err(ReadError::InvalidRow);
            }
        }
        Ok(None)
    }

    fn position(&self) -> Position {
        Position { row: self.row_number - self.header_row, byte: self.stream.resume_offset(), rows_after_byte: 0 }
    }

    fn row_text(&self) -> Option<Bytes> {
        let line_end = self.text.iter().rev().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();

        Some(self.text.slice(..self.text.len() - line_end))
    }
}
