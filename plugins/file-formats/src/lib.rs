//! Writes and reads the file formats of the object store connectors: JSON, CSV, raw bytes, Avro and Parquet.
//!
//! This crate does no I/O of its own. A [`FileWriter`] encodes rows into memory, from where its owner takes the bytes
//! and uploads them. A [`FileReader`] decodes rows from an [`Input`].

pub mod avro;
mod compression;
pub mod infer;
pub mod parquet;
mod reader;
mod stream;
#[cfg(test)]
mod testing;
pub mod text;
mod writer;

pub use compression::Compression;
pub use reader::{FileReader, Input, Position, ReadError};
pub use writer::{FileWriter, WriteError, WriterFactory};
