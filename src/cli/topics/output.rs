//! Prints the records of `topics tail`.

use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};

use anyhow::Result;

use crate::cli::dlq::{escape_bytes, json_line};
use crate::service::content_of;
use connect_backend::{ConsumerRecord, TopicPartition};
use connect_pipeline::BlockRows;

pub(super) struct RecordPrinter {
    out: BufWriter<StdoutLock<'static>>,
    keys: bool,
    json: bool,
    /// A terminal would interpret control characters. A pipe or file gets the exact bytes.
    is_terminal: bool,
}

impl RecordPrinter {
    pub(super) fn new(keys: bool, json: bool) -> RecordPrinter {
        RecordPrinter { out: BufWriter::new(io::stdout().lock()), keys, json, is_terminal: io::stdout().is_terminal() }
    }

    /// Prints a record, or each of its rows if it is an intact block.
    pub(super) fn print(&mut self, partition: &TopicPartition, record: &ConsumerRecord) -> Result<()> {
        match BlockRows::of_consumed(partition, record) {
            Some(Ok(mut rows)) => {
                (0..rows.count()).try_for_each(|row| self.print_one(partition, &rows.serialize(row)?))
            }
            Some(Err(_)) | None => self.print_one(partition, record),
        }
    }

    fn print_one(&mut self, partition: &TopicPartition, record: &ConsumerRecord) -> Result<()> {
        if self.json {
            return Ok(self.out.write_all(json_line(&content_of(partition, record, &record.headers))?.as_bytes())?);
        }
        if self.keys {
            self.write(record.key.as_deref(), b"\t")?;
        }
        Ok(self.write(record.value.as_deref(), b"\n")?)
    }

    fn write(&mut self, data: Option<&[u8]>, terminator: &[u8]) -> io::Result<()> {
        match data.unwrap_or(b"null") {
            data if self.is_terminal => self.out.write_all(escape_bytes(data).as_bytes())?,
            data => self.out.write_all(data)?,
        }
        self.out.write_all(terminator)
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        Ok(self.out.flush()?)
    }
}
