//! Chooses the format of a file, and opens its reader.

use std::sync::Arc;

use connect_file_formats::text::{self, BytesReadOptions, CsvReadOptions, JsonLayout, JsonReadOptions};
use connect_file_formats::{FileReader, Input, Position, ReadError, avro, parquet};

const COMPRESSED_EXTENSIONS: [&str; 4] = ["gz", "snappy", "zst", "zstd"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// JSON, whose layout is detected if it is not given.
    Json(Option<JsonLayout>),
    Csv,
    /// Lines of cells without quoting or a header.
    AivenCsv,
    Bytes,
    Avro,
    Parquet,
}

impl Format {
    pub const NAMES: [&str; 6] = ["jsonl", "json", "csv", "bytes", "avro", "parquet"];

    /// Converts one of [`Format::NAMES`].
    pub fn from_name(name: &str) -> Option<Format> {
        Some(match name {
            "jsonl" => Format::Json(Some(JsonLayout::Lines)),
            "json" => Format::Json(Some(JsonLayout::Array)),
            "csv" => Format::Csv,
            "bytes" => Format::Bytes,
            "avro" => Format::Avro,
            "parquet" => Format::Parquet,
            _ => return None,
        })
    }

    /// Returns the format that a file's extension shows. `.bin` and `.txt` say too little unless a sink chose them.
    pub fn from_path(path: &str, is_archived: bool) -> Option<Format> {
        let (stem, _) = split_compression(path);
        match stem.rsplit_once('.')?.1.to_ascii_lowercase().as_str() {
            "json" => Some(Format::Json(None)),
            "ndjson" => Format::from_name("jsonl"),
            "tsv" => Some(Format::Csv),
            "bin" | "txt" if is_archived => Some(Format::Bytes),
            "bytes" => None,
            name => Format::from_name(name),
        }
    }
}

/// Returns a path without the extension of a compression, and whether it had one.
fn split_compression(path: &str) -> (&str, bool) {
    match path.rsplit_once('.') {
        Some((stem, last)) if COMPRESSED_EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(last)) => {
            (stem, true)
        }
        _ => (path, false),
    }
}

pub struct ReadOptions {
    /// The format of all files of values, if it is configured.
    pub format: Option<Format>,
    pub csv: CsvReadOptions,
    pub long_numbers_as_strings: bool,
    pub separator: Vec<u8>,
}

impl ReadOptions {
    pub fn open(
        &self,
        format: Format,
        path: &str,
        input: Arc<dyn Input>,
        position: Position,
    ) -> Result<Box<dyn FileReader>, ReadError> {
        match format {
            Format::Json(layout) => {
                let options = JsonReadOptions { layout, long_numbers_as_strings: self.long_numbers_as_strings };
                text::json_reader(input, &options, position)
            }
            Format::Csv => text::csv_reader(input, &self.csv, position),
            Format::AivenCsv => text::bytes_reader(input, &BytesReadOptions::default(), position),
            Format::Bytes => {
                // The first value may itself be compressed, so the name decides.
                let (_, detect_compression) = split_compression(path);
                let options = BytesReadOptions { separator: self.separator.clone(), detect_compression };
                text::bytes_reader(input, &options, position)
            }
            Format::Avro => avro::reader(input, &avro::Mapping::default(), position),
            Format::Parquet => parquet::open(input, position),
        }
    }
}
