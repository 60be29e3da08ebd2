//! Connects the reading thread to the store and to its task. Every wait ends when the task stops.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{ConnectError, SourceRecord};
use connect_file_formats::{Input, ReadError};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::offsets::Version;
use crate::sink::client::StoreClient;
use crate::store::{Fault, FileInfo, StoreErrorKind};

/// Why reading ended early.
#[derive(Debug, thiserror::Error)]
pub enum Interruption {
    #[error("the task has stopped")]
    Stopped,
    /// The file is no longer the one that was listed.
    #[error("the file has changed")]
    Changed,
    #[error("the file has been deleted")]
    Deleted,
    /// The rest of the file cannot be decoded. The message does not name the file.
    #[error("{0}")]
    InvalidFile(String),
    /// An error that fails the task, whatever `errors.tolerance` says.
    #[error(transparent)]
    Fatal(#[from] ConnectError),
}

impl From<ReadError> for Interruption {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::InvalidRow(cause) | ReadError::InvalidFile(cause) => Interruption::InvalidFile(cause),
            ReadError::Input(error) => {
                error.downcast().unwrap_or_else(|error| Interruption::InvalidFile(error.to_string()))
            }
        }
    }
}

#[derive(Default)]
pub struct Batch {
    pub records: Vec<SourceRecord>,
    /// The errors of the records that stand for invalid rows, by index.
    pub errors: Vec<(usize, ConnectError)>,
}

#[derive(Clone)]
pub struct Remote {
    pub client: Arc<StoreClient>,
    batches: mpsc::Sender<connect_api::Result<Batch>>,
    runtime: Handle,
}

impl Remote {
    /// Must be called in the async runtime. The other methods must be called outside it.
    pub fn new(client: Arc<StoreClient>, batches: mpsc::Sender<connect_api::Result<Batch>>) -> Remote {
        Remote { client, batches, runtime: Handle::current() }
    }

    pub fn url(&self, path: &str) -> String {
        self.client.store.url(path)
    }

    pub fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, Interruption> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.batches.closed() => Err(Interruption::Stopped),
                output = work => Ok(output),
            }
        })
    }

    /// Passes a result to `poll`, and waits while the previous one has not been taken.
    pub fn send(&self, batch: connect_api::Result<Batch>) -> Result<(), Interruption> {
        self.batches.blocking_send(batch).map_err(|_| Interruption::Stopped)
    }

    pub fn input(&self, file: &FileInfo) -> Arc<dyn Input> {
        Arc::new(RemoteFile { remote: self.clone(), file: file.clone() })
    }
}

struct RemoteFile {
    remote: Remote,
    file: FileInfo,
}

impl RemoteFile {
    /// Checks the version after each read, so that no bytes of other contents are ever decoded.
    async fn fetch(&self, range: Range<u64>) -> Result<Bytes, Interruption> {
        let (client, path) = (&self.remote.client, &self.file.path);
        let read = || async {
            let bytes = client.store.get(path, Some(range.clone())).await;
            // A failed read is checked too, because the cause may be that the file has become shorter.
            let is_same = Version::of(&client.store.stat(path).await?).matches(Version::of(&self.file));
            is_same.then_some(bytes).transpose()
        };
        match client.retry(read).await {
            Ok(bytes) => bytes.ok_or(Interruption::Changed),
            Err(error) if error.kind == StoreErrorKind::NotFound => Err(Interruption::Deleted),
            Err(error) if error.fault == Fault::File => Err(Interruption::InvalidFile(error.without_location())),
            Err(error) => Err(error.into_fatal().into()),
        }
    }
}

impl Input for RemoteFile {
    fn size(&self) -> u64 {
        self.file.size
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.remote.wait(self.fetch(range)).and_then(|bytes| bytes).map_err(io::Error::other)
    }
}
