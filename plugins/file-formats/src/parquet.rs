//! Writes and reads Parquet files.

mod options;

use std::sync::Arc;

pub use options::{Codec, Layout, WriterOptions};

use crate::{FileReader, FileWriter, Input, Position, ReadError, WriterFactory};

/// Creates Parquet files.
pub struct ParquetFactory;

impl ParquetFactory {
    pub fn new(_options: WriterOptions) -> Self {
        ParquetFactory
    }
}

impl WriterFactory for ParquetFactory {
    fn create(&mut self) -> Box<dyn FileWriter> {
        panic!("the Parquet writer is not implemented yet")
    }
}

/// Reads the footer of a file, and returns a reader that starts at `position`.
pub fn open(_input: Arc<dyn Input>, _position: Position) -> Result<Box<dyn FileReader>, ReadError> {
    Err(ReadError::InvalidFile("the Parquet reader is not implemented yet".into()))
}
