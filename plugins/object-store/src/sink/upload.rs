//! Uploads one file without making it visible. A large file is uploaded in parts while it is still being written.

use std::sync::Arc;

use bytes::Bytes;
use connect_failpoints::Failpoint;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;

use super::background::BackgroundTask;
use super::client::StoreClient;
use super::commit_log::LogPaths;
use super::memory::{MemoryAccount, Reservation};
use crate::store::{StagedFile, StoreResult};

/// The memory that a finished file needs besides its contents, approximately. It limits the queue of tiny files.
const FILE_OVERHEAD: usize = 2048;

/// Completes when a file is durable. It must be polled, unless the upload started while the file was open.
pub(super) type Staging = BoxFuture<'static, StoreResult<(StagedFile, Option<Contents>)>>;

/// What the uploads of one partition share.
#[derive(Clone)]
pub(super) struct Uploader {
    pub(super) client: Arc<StoreClient>,
    pub(super) paths: Arc<LogPaths>,
    pub(super) memory: Arc<MemoryAccount>,
}

struct Part {
    contents: Bytes,
    _memory: Reservation,
}

/// All of a file whose upload started only at its end. It is kept until the file is published, in case the store loses
/// the upload.
pub(super) struct Contents {
    uploader: Uploader,
    parts: Vec<Part>,
}

impl Contents {
    pub(super) async fn stage(&self, path: String) -> StoreResult<StagedFile> {
        let (sender, receiver) = mpsc::unbounded_channel();
        for part in &self.parts {
            _ = sender.send(Part { contents: part.contents.clone(), _memory: self.uploader.memory.reserve(0) });
        }
        drop(sender);

        let _permit = self.uploader.client.file_permits.acquire().await;
        Box::pin(stage(self.uploader.clone(), path, receiver)).await
    }
}

/// The upload of a file that is being written. Dropping it leaves the upload to the cleanup of the commit log.
#[derive(Default)]
pub(super) struct FileUpload {
    /// Output that does not fill a part.
    pending: Vec<u8>,
    started: Option<StartedUpload>,
    /// The bytes that were sent as parts.
    sent: u64,
    parts: usize,
}

struct StartedUpload {
    /// Some stores require the same size for all parts but the last, so the first part sets it.
    part_size: usize,
    parts: mpsc::UnboundedSender<Part>,
    task: BackgroundTask<StoreResult<StagedFile>>,
}

impl FileUpload {
    pub(super) fn memory(&self) -> usize {
        self.pending.capacity()
    }

    /// Returns the number of bytes received so far.
    pub(super) fn size(&self) -> u64 {
        self.sent + self.pending.len() as u64
    }

    pub(super) fn parts(&self) -> usize {
        self.parts
    }

    /// Returns whether the upload has ended although the file is still open.
    pub(super) fn has_failed(&self) -> bool {
        self.started.as_ref().is_some_and(|started| started.task.is_finished())
    }

    /// Returns how much more output fills a part. `preferred` is the size of the first part.
    pub(super) fn missing_for_part(&self, preferred: usize) -> usize {
        self.started.as_ref().map_or(preferred, |started| started.part_size).saturating_sub(self.pending.len())
    }

    /// Uploads `output` in full parts, and keeps the rest. The first part has at most `max_part_size` bytes.
    pub(super) fn send(
        &mut self,
        output: Vec<u8>,
        max_part_size: usize,
        uploader: &Uploader,
        path: impl FnOnce() -> String,
    ) {
        let (mut data, min_part_size) = (self.append_to_pending(output), uploader.client.store.min_part_size());
        if data.is_empty() || (self.started.is_none() && data.len() < min_part_size) {
            self.pending = data;
            return;
        }
        let started = self.started.get_or_insert_with(|| {
            let (parts, receiver) = mpsc::unbounded_channel();
            let task = BackgroundTask::spawn(stage(uploader.clone(), path(), receiver));
            // A store without a minimum takes parts of any size.
            let part_size = if min_part_size == 0 { max_part_size } else { data.len().min(max_part_size) };
            StartedUpload { part_size, parts, task }
        });
        if min_part_size > 0 {
            if data.len() < started.part_size {
                self.pending = data;
                return;
            }
            self.pending = data.split_off(data.len() - data.len() % started.part_size);
        }
        self.sent += data.len() as u64;
        self.parts += send_parts(data, started.part_size, &started.parts, &uploader.memory);
    }

    /// Uploads the rest of the file, which will be published at `path`.
    pub(super) fn finish(mut self, output: Vec<u8>, part_size: usize, uploader: &Uploader, path: String) -> Staging {
        let (data, overhead) = (self.append_to_pending(output), uploader.memory.reserve(FILE_OVERHEAD));
        let Some(started) = self.started else {
            let (parts, mut receiver) = mpsc::unbounded_channel();
            if send_parts(data, part_size, &parts, &uploader.memory) == 0 {
                // A multipart upload needs a part, even for an empty file.
                _ = parts.send(Part { contents: Bytes::new(), _memory: uploader.memory.reserve(0) });
            }
            let parts = std::iter::from_fn(|| receiver.try_recv().ok()).collect();
            let contents = Contents { uploader: uploader.clone(), parts };
            return async move {
                let _overhead = overhead;
                Ok((contents.stage(path).await?, Some(contents)))
            }
            .boxed();
        };
        send_parts(data, started.part_size, &started.parts, &uploader.memory);
        started.task.map(|staged| Ok((StagedFile { path, ..staged? }, None))).boxed()
    }

    fn append_to_pending(&mut self, output: Vec<u8>) -> Vec<u8> {
        let mut data = std::mem::take(&mut self.pending);
        if data.is_empty() {
            return output;
        }
        data.reserve_exact(output.len());
        data.extend_from_slice(&output);
        data
    }
}

/// Splits `data` into parts and queues them. Returns their number.
fn send_parts(
    data: Vec<u8>,
    part_size: usize,
    queue: &mpsc::UnboundedSender<Part>,
    memory: &Arc<MemoryAccount>,
) -> usize {
    let (count, unused) = (data.len().div_ceil(part_size), data.capacity() - data.len());
    let mut rest = Bytes::from(data);
    while !rest.is_empty() {
        let contents = rest.split_to(part_size.min(rest.len()));
        let _memory = memory.reserve(contents.len() + if rest.is_empty() { unused } else { 0 });
        // If the upload has failed, the error is reported when the file ends.
        _ = queue.send(Part { contents, _memory });
    }
    count
}

/// Uploads parts until their sender is dropped.
async fn stage(uploader: Uploader, path: String, mut parts: mpsc::UnboundedReceiver<Part>) -> StoreResult<StagedFile> {
    let Uploader { client, paths, .. } = &uploader;
    let start = || async {
        let staging = paths.new_staging_path();
        Ok((client.store.start_upload(&path, &staging).await?, staging))
    };
    let (upload, staging) = client.retry(start).await?;
    let upload = &upload;
    let size = stream::poll_fn(|context| parts.poll_recv(context))
        .enumerate()
        .map(|(number, part)| async move {
            let Part { contents, _memory } = part;
            client.retry(|| upload.write_part(number, contents.clone())).await?;
            Ok(contents.len() as u64)
        })
        .buffer_unordered(upload.max_concurrency().max(1))
        .try_fold(0, async |size, part_size| Ok(size + part_size))
        .await?;
    Failpoint::FileStage.hit();
    let receipt = client.retry(|| upload.finish()).await?;
    Failpoint::FileStaged.hit();
    Ok(StagedFile { path, staging, size, receipt, exclusive: false })
}
