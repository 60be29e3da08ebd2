//! Compresses a file as a whole. Aiven's sink does this even to Avro files, which have a compression of their own.

use std::io;

use connect_api::{Bytes, SchemaAndValue};
use connect_file_formats::text::{self, BytesOptions};
use connect_file_formats::{Compression, FileWriter, WriteError, WriterFactory};

pub fn wrap(inner: Box<dyn WriterFactory>, compression: Compression) -> Box<dyn WriterFactory> {
    if compression == Compression::None {
        return inner;
    }
    let options =
        BytesOptions { separator: Vec::new(), reject_separator_in_value: false, compression, ..Default::default() };
    Box::new(CompressedWriters { inner, outer: text::bytes_writers(options) })
}

struct CompressedWriters {
    inner: Box<dyn WriterFactory>,
    outer: Box<dyn WriterFactory>,
}

impl WriterFactory for CompressedWriters {
    fn create(&mut self) -> Box<dyn FileWriter> {
        Box::new(CompressedWriter { inner: self.inner.create(), outer: self.outer.create() })
    }
}

/// Passes the output of `inner` to `outer` as rows of raw bytes.
struct CompressedWriter {
    inner: Box<dyn FileWriter>,
    outer: Box<dyn FileWriter>,
}

fn append(outer: &mut dyn FileWriter, output: Vec<u8>) -> Result<(), WriteError> {
    if output.is_empty() { Ok(()) } else { outer.write(&SchemaAndValue::new(None, Bytes::from(output))) }
}

impl FileWriter for CompressedWriter {
    fn write(&mut self, row: &SchemaAndValue) -> Result<(), WriteError> {
        // The output of a row is passed on only with the next row, so that `undo` can still remove it.
        if self.inner.output_len() > 0 {
            append(self.outer.as_mut(), self.inner.take_output())?;
        }
        self.inner.write(row)
    }

    fn undo(&mut self) {
        self.inner.undo();
    }

    fn memory(&self) -> usize {
        self.inner.memory() + self.outer.memory()
    }

    fn output_len(&self) -> usize {
        self.outer.output_len()
    }

    fn take_output(&mut self) -> Vec<u8> {
        self.outer.take_output()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()?;
        append(self.outer.as_mut(), self.inner.take_output()).map_err(io::Error::other)?;
        self.outer.flush()
    }

    fn finish(self: Box<Self>) -> io::Result<Vec<u8>> {
        let CompressedWriter { inner, mut outer } = *self;
        append(outer.as_mut(), inner.finish()?).map_err(io::Error::other)?;
        outer.finish()
    }
}
