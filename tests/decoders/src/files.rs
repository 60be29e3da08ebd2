//! Reads a file of the object store source to its end. Each function returns the number of valid rows.

use std::sync::Arc;

use connect_api::Bytes;
use connect_file_formats::{FileReader, Input, Position, ReadError, avro, parquet, text};

/// Run-length encoding lets a few bytes stand for billions of rows, which need time but no memory.
const ROWS_MAX: usize = 10_000;

pub fn json(file: &[u8]) -> usize {
    count_rows(text::json_reader(input(file), &text::JsonReadOptions::default(), Position::default()))
}

pub fn csv(file: &[u8]) -> usize {
    count_rows(text::csv_reader(input(file), &text::CsvReadOptions::default(), Position::default()))
}

pub fn avro(file: &[u8]) -> usize {
    count_rows(avro::reader(input(file), &avro::Mapping::default(), Position::default()))
}

pub fn parquet(file: &[u8]) -> usize {
    count_rows(parquet::open(input(file), Position::default()))
}

fn input(file: &[u8]) -> Arc<dyn Input> {
    Arc::new(Bytes::copy_from_slice(file))
}

fn count_rows(reader: Result<Box<dyn FileReader>, ReadError>) -> usize {
    let Ok(mut reader) = reader else { return 0 };
    let rows = std::iter::from_fn(|| reader.next_row().transpose()).take(ROWS_MAX);
    rows.take_while(|row| matches!(row, Ok(_) | Err(ReadError::InvalidRow(_)))).filter(Result::is_ok).count()
}
