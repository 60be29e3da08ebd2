//! Writes a staging file in HDFS through one stream.
//!
//! The client does not get a new generation stamp for an append, so replicas of different lengths could look alike. A
//! file is therefore appended to only after a failure, when the recovery of its lease has made the replicas equal.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use hdfs_native::file::FileWriter;
use hdfs_native::{Client, HdfsError, Result};
use tokio::sync::Mutex;

use super::HdfsStore;
use crate::store::{Progress, StoreResult, Upload};

/// A recovery starts with a data node's next heartbeat, and asking again before it ends would restart it.
const LEASE_RECOVERY_WAIT: Duration = Duration::from_secs(4);

/// The data nodes must take this much data, or acknowledge what they have, within [`STEP_TIMEOUT`].
const STEP_BYTES: usize = 256 << 10;
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The client's futures are boxed, because the compiler needs seconds to check them again in each caller.
async fn step<T>(work: BoxFuture<'_, Result<T>>) -> Result<T> {
    let silence = |_| HdfsError::OperationFailed(format!("the data nodes did not respond for {STEP_TIMEOUT:?}"));
    let result = tokio::time::timeout(STEP_TIMEOUT, work).await.map_err(silence)?;

    result.inspect(|_| Progress::current().advance())
}

async fn write_and_sync(writer: &mut FileWriter, contents: Bytes) -> Result<()> {
    if contents.is_empty() {
        return Ok(());
    }

    for piece in contents.chunks(STEP_BYTES) {
        step(writer.write_bytes(contents.slice_ref(piece)).boxed()).await?;
    }

    match step(writer.hsync().boxed()).await {
        // Such a file cannot be synced. Its data is safe once it is closed.
        Err(HdfsError::OperationFailed(reason)) if reason.contains("not supported for erasure-coded") => Ok(()),
        synced => synced,
    }
}

pub(super) async fn write_and_close(mut writer: FileWriter, contents: Bytes) -> Result<()> {
    write_and_sync(&mut writer, contents).await?;
    step(writer.close().boxed()).await
}

/// Closes a file whose stream has failed or is closed already, and returns its length.
async fn recover(client: &Client, path: &str) -> Result<usize> {
    if !client.recover_lease(path).await? {
        tokio::time::sleep(LEASE_RECOVERY_WAIT).await;

        if !client.recover_lease(path).await? {
            return Err(HdfsError::OperationFailed("the name node is still recovering the file".to_owned()));
        }
    }

    Ok(client.get_file_info(path).await?.length)
}

fn wrong_length(length: usize, expected: usize) -> HdfsError {
    HdfsError::InvalidArgument(format!(
        "it has {length} bytes instead of {expected}; restart the task to write it again"
    ))
}

pub(super) struct HdfsUpload {
    store: HdfsStore,
    staging: String,
    state: Mutex<State>,
}

struct State {
    parts: usize,
    bytes: usize,
    /// It is taken while it is in use, so it is lost if a call fails or is cancelled.
    writer: Option<FileWriter>,
}

impl HdfsUpload {
    pub(super) fn new(store: HdfsStore, staging: &str, writer: FileWriter) -> Self {
        let state = State { parts: 0, bytes: 0, writer: Some(writer) };

        HdfsUpload { store, staging: staging.to_owned(), state: Mutex::new(state) }
    }
}

#[async_trait]
impl Upload for HdfsUpload {
    fn max_concurrency(&self) -> usize {
        1
    }

    async fn write_part(&self, number: usize, contents: Bytes) -> StoreResult<()> {
        let mut state = self.state.lock().await;
        if number < state.parts {
            return Ok(());
        }

        let (start, end, is_next) = (state.bytes, state.bytes + contents.len(), number == state.parts);
        let writer = state.writer.take();

        let write = |client: Client, path: String| async move {
            let length = if writer.is_some() { start } else { recover(&client, &path).await? };
            if !is_next || !(start..=end).contains(&length) {
                return Err(wrong_length(length, start));
            }

            let mut writer = match writer {
                Some(writer) => writer,
                None => client.append(&path).await?,
            };
            write_and_sync(&mut writer, contents.slice(length - start..)).await.map(|()| writer)
        };
        let writer = self.store.run("write", &self.staging, write).await?;

        *state = State { parts: number + 1, bytes: end, writer: Some(writer) };
        Ok(())
    }

    async fn finish(&self) -> StoreResult<Vec<String>> {
        let mut state = self.state.lock().await;
        let (expected, writer) = (state.bytes, state.writer.take());

        let close = |client: Client, path: String| async move {
            let length = match writer {
                Some(mut writer) => {
                    step(writer.close().boxed()).await?;
                    client.get_file_info(&path).await?.length
                }
                None => recover(&client, &path).await?,
            };

            if length == expected { Ok(Vec::new()) } else { Err(wrong_length(length, expected)) }
        };

        self.store.run("write", &self.staging, close).await
    }
}

impl Drop for HdfsUpload {
    /// A stream that is only dropped keeps sending heartbeats, and so keeps its threads on the data nodes.
    fn drop(&mut self) {
        if let (Some(mut writer), Ok(runtime)) =
            (self.state.get_mut().writer.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move { step(writer.close().boxed()).await });
        }
    }
}
