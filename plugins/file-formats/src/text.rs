//! Writes and reads JSON, CSV and raw bytes, with optional compression.

mod charset;
mod csv;
mod file;
mod json;
mod json_reader;
mod raw;
mod sniff;
mod split;
#[cfg(test)]
mod tests;

pub use charset::Charset;
pub use csv::{CsvHeader, CsvOptions, CsvReadOptions, csv_reader, csv_writers};
pub use file::Framing;
pub use json::{JsonLayout, JsonOptions, json_writers};
pub use json_reader::{JsonReadOptions, json_reader};
pub use raw::{BytesOptions, BytesReadOptions, bytes_reader, bytes_writers};
