//! Implements the embedded backend, which stores topics durably in a local directory, without Kafka
//! (`bootstrap.servers=embedded:DIR`). It serves a single process and has no network port or protocol.
//!
//! Data is fsynced before it is acknowledged, committed or visible to readers. The work is divided as follows:
//!
//! * `engine` runs the writer thread. It takes all queued work as one "commit group", stores the group in one database
//!   transaction and then replies.
//! * `planner` and `meta` plan the changes without I/O, and `store` writes them to `tables`.
//! * `wire` encodes rows. A row is a batch of records, the unit in which they are stored and passed to readers.
//! * `cleanup` runs retention and compaction in the background, in bounded steps.
//!
//! As with the in-memory backend, callers observe Kafka's behaviour. This backend differs from Kafka in these ways:
//!
//! * There are no segments, so retention and compaction also apply to the newest row.
//! * An open transaction is aborted when its writer is dropped or the process exits, not after a timeout.
//! * Records are stored uncompressed.
//! * There is no replication, access control or consumer group membership.
//!
//! # redb
//!
//! redb keeps the tables in a single file. It is pure Rust with no dependencies. It accesses the file through a trait,
//! which lets tests simulate power loss at any step, torn writes and a full disk (`disk`).
//!
//! The alternative was fjall 3.1.13, which needs 40 crates. A standalone program on two cores wrote 4 million 112-byte
//! records, with 2,200 records per row, eight rows per transaction and one fsync per transaction. redb 4.6 wrote 10.2
//! million records per second and peaked at 36 MB. At best, with key-value separation, fjall wrote 6.4 million and
//! peaked at 137 MB. It also read more slowly and needed more disk space.
//!
//! * redb rounds the space for a value up to a power of two, so the row size limit is just below a power of two
//!   (`wire::ROW_BYTES`).
//! * redb checks the whole file after the process is killed. The option that avoids this costs a second fsync per
//!   commit and is not used.
//! * After any I/O error, even on a read, redb can only serve data that is in memory. `store` reopens the file after
//!   one second or on the next commit. Reopening checks the whole file, so a permanently unreadable sector keeps the
//!   store closed.
//! * A failed commit may still have been stored, because the fsync can fail after the write that makes the commit
//!   durable. Each commit therefore stores a sequence number, which is read back after a failure to find out.

mod admin;
mod cleanup;
mod directory;
mod disk;
mod engine;
mod meta;
mod open_store;
mod planner;
mod policy;
mod read_buffer;
mod reader;
mod store;
mod tables;
#[cfg(test)]
mod tests;
mod transactional;
mod view;
mod wire;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use self::admin::EmbeddedAdmin;
use self::cleanup::CompactionMode;
use self::open_store::{OpenStore, open_store};
use self::reader::EmbeddedReader;
use self::transactional::EmbeddedTransactionalWriter;
#[doc(hidden)]
pub use self::wire::{decode_row, encode_row};
use self::writer::EmbeddedWriter;
use super::rules::{max_record_bytes, now_ms};
use super::{
    Backend, ClientSettings, CommittedOffsets, Isolation, RecordReader, RecordWriter, Result, TopicAdmin,
    TransactionalWriter,
};

/// Opens the store in `directory`, creating it if necessary. All callers in a process share one store, which closes
/// when its last handle is dropped. Returns [`DirectoryLocked`](super::BackendError::DirectoryLocked) if another
/// process has the store open.
pub fn open(directory: &Path) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(EmbeddedBackend { store: open_store(directory)? }))
}

/// Returns whether `directory` contains a store, whether or not it is open.
pub fn is_store(directory: &Path) -> bool {
    directory::contains_store(directory)
}

/// Runs the background cleanup now: applies retention, compacts regardless of the dirty ratio, and removes the rows of
/// deleted topics. Blocks until no work is left.
pub fn cleanup(directory: &Path) -> Result<()> {
    let store = open_store(directory)?;
    store.cleaner.run(&store, now_ms(), CompactionMode::Forced)
}

struct EmbeddedBackend {
    store: Arc<OpenStore>,
}

#[async_trait]
impl Backend for EmbeddedBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let max_record_bytes = max_record_bytes(settings)?;
        Ok(Arc::new(EmbeddedWriter::new(Arc::clone(&self.store), max_bytes, max_record_bytes)))
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>> {
        let max_record_bytes = max_record_bytes(settings)?;
        let store = Arc::clone(&self.store);
        let writer = EmbeddedTransactionalWriter::open(store, transactional_id, max_record_bytes, timeout).await?;
        Ok(Arc::new(writer))
    }

    fn reader(&self, _settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        Ok(Box::new(EmbeddedReader::new(Arc::clone(&self.store), isolation)))
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        Arc::new(EmbeddedAdmin { store: Arc::clone(&self.store) })
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        Arc::new(EmbeddedAdmin { store: Arc::clone(&self.store) })
    }
}
