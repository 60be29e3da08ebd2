//! Stores the source offsets of a standalone worker in one file, in the format of Java's `FileOffsetBackingStore`.
//!
//! Keys and values are the same bytes as in the offset topic, and Java workers and connect-node can read each other's
//! files. There are three differences from Java:
//!
//! * The file is replaced atomically, and synced to disk before a write is acknowledged.
//! * Only one process may use the file.
//! * An unreadable file prevents startup. Java treats a truncated file as empty and loses every offset.
//!
//! A single thread performs the writes. Changes that arrive while it waits for the disk are written together.

mod disk;
mod java_map;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{SourceOffset, SourcePartition};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use self::disk::LockedFile;
pub use self::java_map::MapError;
use super::offset_store::{Change, OFFSET_READ_TIMEOUT, OffsetEntry, OffsetError, OffsetState, OffsetStore};
use super::records::NO_RECORD_OFFSET;

/// Maximum size of the file, for both reading and writing. Each source partition takes a few hundred bytes.
pub const MAX_FILE_BYTES: usize = 256 * 1024 * 1024;

/// Capacity of the writer thread's request queue. When it is full, callers wait.
const REQUEST_QUEUE_CAPACITY: usize = 1024;

/// An error from opening, reading or writing the offset file.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OffsetFileError {
    /// An I/O operation failed.
    #[error("cannot {operation} the offset file {}: {reason}", path.display())]
    Io { operation: &'static str, path: PathBuf, reason: String },
    /// Another process has locked the file.
    #[error(
        "the offset file {} is in use by another process ({process}), and only one worker can use it; stop that \
         process, or set offset.storage.file.filename to a different file",
        path.display()
    )]
    InUse {
        path: PathBuf,
        /// The id of that process, or `unknown`.
        process: String,
    },
    /// The file is not in the expected format.
    #[error(
        "the offset file {} is corrupt at {error}. The file was not modified; restore a valid copy, or move it away \
         to start without offsets",
        path.display()
    )]
    Corrupt { path: PathBuf, error: MapError },
    /// The file would exceed [`MAX_FILE_BYTES`].
    #[error("the offset file {} would be {bytes} bytes, which exceeds the limit of {MAX_FILE_BYTES}", path.display())]
    TooLong { path: PathBuf, bytes: usize },
    /// The disk did not respond in time. The changes may still be written.
    #[error("reading or writing the offset file {} timed out after {} ms", path.display(), limit.as_millis())]
    Timeout { path: PathBuf, limit: Duration },
}

impl OffsetFileError {
    fn io(operation: &'static str, path: &Path, error: &io::Error) -> Self {
        OffsetFileError::Io { operation, path: path.to_owned(), reason: error.to_string() }
    }

    /// Returns whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self, OffsetFileError::Io { .. } | OffsetFileError::Timeout { .. })
    }
}

/// A request to the writer thread.
enum Request {
    /// Stores the changes and replies once they are durable.
    Write(Vec<Change>, oneshot::Sender<Result<(), OffsetFileError>>),
    /// Replies once all earlier requests are complete.
    Barrier(oneshot::Sender<()>),
}

/// An offset store backed by a file. Dropping it stops the writer thread and releases the file lock.
pub struct FileOffsetStore {
    path: PathBuf,
    state: Arc<Mutex<OffsetState>>,
    requests: mpsc::Sender<Request>,
}

impl FileOffsetStore {
    /// Locks the file for this process and reads it. A missing or empty file contains no offsets.
    pub fn open(path: &Path) -> Result<FileOffsetStore, OffsetFileError> {
        let file = LockedFile::acquire(path)?;
        let path = file.path().to_owned();
        let entries = decode(&path, &file.read(MAX_FILE_BYTES)?)?;
        let mut state = OffsetState::default();
        for (key, value) in &entries {
            apply_entry(&mut state, &path, key, Some(value));
        }
        tracing::info!(path = %path.display(), entries = entries.len(), "loaded the offset file");
        let state = Arc::new(Mutex::new(state));
        let (requests, queue) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let writer = Writer { file, entries, state: state.clone() };
        let thread = thread::Builder::new().name("offset-file".into());
        thread
            .spawn(move || writer.run(queue))
            .map_err(|error| OffsetFileError::io("start the writer thread for", &path, &error))?;
        Ok(FileOffsetStore { path, state, requests })
    }

    /// Sends a request to the writer thread and waits for the response.
    async fn send_request<T>(
        &self,
        limit: Duration,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, OffsetFileError> {
        let (sender, response) = oneshot::channel();
        let round_trip = async {
            // While the store exists, the thread exits only if it panics. In that case no further write is performed or
            // acknowledged.
            self.requests.send(request(sender)).await.map_err(|_| ())?;
            response.await.map_err(|_| ())
        };
        match tokio::time::timeout(limit, round_trip).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(())) => Err(OffsetFileError::Io {
                operation: "write",
                path: self.path.clone(),
                reason: "the writer thread has exited".to_owned(),
            }),
            Err(_) => Err(OffsetFileError::Timeout { path: self.path.clone(), limit }),
        }
    }

    /// Waits until all earlier requests are complete, including any whose callers have stopped waiting.
    async fn wait_for_earlier_requests(&self) -> Result<(), OffsetFileError> {
        self.send_request(OFFSET_READ_TIMEOUT, Request::Barrier).await
    }
}

#[async_trait]
impl OffsetStore for FileOffsetStore {
    async fn write(&self, connector: &str, entries: &[OffsetEntry], timeout: Duration) -> Result<(), OffsetError> {
        let changes = self.state.lock().changes(connector, entries)?;
        self.send_request(timeout, |reply| Request::Write(changes, reply)).await??;
        Ok(())
    }

    async fn read(
        &self,
        connector: &str,
        partitions: &[SourcePartition],
    ) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        self.wait_for_earlier_requests().await?;
        self.state.lock().offsets(connector, partitions)
    }

    async fn all(&self, connector: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError> {
        self.wait_for_earlier_requests().await?;
        Ok(self.state.lock().all(connector))
    }

    fn cached(&self, connector: &str) -> Vec<(SourcePartition, SourceOffset)> {
        self.state.lock().all(connector)
    }
}

/// Encodes these entries as the contents of an offset file.
#[doc(hidden)]
pub fn encode(entries: &BTreeMap<Bytes, Bytes>) -> Vec<u8> {
    java_map::encode(entries.iter())
}

/// Decodes the contents of an offset file. Java writes a null value for a deleted offset. Entries with a null key are
/// ignored.
#[doc(hidden)]
pub fn decode(path: &Path, content: &Bytes) -> Result<BTreeMap<Bytes, Bytes>, OffsetFileError> {
    if content.is_empty() {
        return Ok(BTreeMap::new());
    }
    let decoded = java_map::decode(content, MAX_FILE_BYTES);
    let decoded = decoded.map_err(|error| OffsetFileError::Corrupt { path: path.to_owned(), error })?;
    let mut entries = BTreeMap::new();
    for (key, value) in decoded {
        match (key, value) {
            (Some(key), Some(value)) => drop(entries.insert(key, value)),
            (Some(key), None) => drop(entries.remove(&key)),
            (None, _) => {}
        }
    }
    Ok(entries)
}

/// Applies an entry to `state`. An entry that is not a valid offset is ignored, as in the topic, but stays in the file.
fn apply_entry(state: &mut OffsetState, path: &Path, key: &Bytes, value: Option<&Bytes>) {
    if let Err(error) = state.apply(NO_RECORD_OFFSET, key, value, None) {
        tracing::warn!(
            path = %path.display(),
            key = error.key,
            "ignoring an invalid entry in the offset file: {}",
            error.reason
        );
    }
}

/// The state of the writer thread.
struct Writer {
    file: LockedFile,
    /// The entries currently on disk.
    entries: BTreeMap<Bytes, Bytes>,
    state: Arc<Mutex<OffsetState>>,
}

impl Writer {
    fn run(mut self, mut queue: mpsc::Receiver<Request>) {
        let mut requests = Vec::new();
        while queue.blocking_recv_many(&mut requests, REQUEST_QUEUE_CAPACITY) > 0 {
            let (mut changes, mut write_replies, mut barrier_replies) = (Vec::new(), Vec::new(), Vec::new());
            for request in requests.drain(..) {
                match request {
                    // The caller stopped waiting and has already seen the write fail.
                    Request::Write(_, reply) if reply.is_closed() => {}
                    Request::Write(requested, reply) => {
                        changes.extend(requested);
                        write_replies.push(reply);
                    }
                    Request::Barrier(reply) => barrier_replies.push(reply),
                }
            }
            let result = self.write(changes);
            // A send fails only if the caller has stopped waiting.
            for reply in write_replies {
                let _ = reply.send(result.clone());
            }
            for reply in barrier_replies {
                let _ = reply.send(());
            }
        }
    }

    /// Applies the changes atomically. They become visible to readers only if the file was written.
    fn write(&mut self, changes: Vec<Change>) -> Result<(), OffsetFileError> {
        let mut entries = self.entries.clone();
        for (key, value) in &changes {
            match value {
                Some(value) => drop(entries.insert(key.clone(), value.clone())),
                None => drop(entries.remove(key)),
            }
        }
        if entries != self.entries {
            let content = encode(&entries);
            if content.len() > MAX_FILE_BYTES {
                let path = self.file.path().to_owned();
                return Err(OffsetFileError::TooLong { path, bytes: content.len() });
            }
            self.file.replace(&content).map_err(|error| OffsetFileError::io("write", self.file.path(), &error))?;
            self.entries = entries;
        }
        let mut state = self.state.lock();
        for (key, value) in &changes {
            apply_entry(&mut state, self.file.path(), key, value.as_ref());
        }
        Ok(())
    }
}
