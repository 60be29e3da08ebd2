//! Streams a new file to a store.
//!
//! No reader knows a file before a commit names it, so a file system writes it in place. A bucket receives a small file
//! in one request, and a large data file as a multipart upload.

use std::mem;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use connect_object_store::store::{StagedFile, Store, StoreResult, Upload};
use iceberg::io::{FileMetadata, FileWrite};

use super::adapter::wrap;
use crate::error::Error;

/// Ends the name of a marker, which records a multipart upload. Upkeep aborts an abandoned upload by deleting its marker.
/// Some table buckets accept only the extensions of data files.
const MARKER_SUFFIX: &str = ".upload.parquet";
/// Followed the whole name of the uploaded file up to release 0.5.0.
const FORMER_MARKER_SUFFIX: &str = ".upload";

/// The size of all parts but the last. Some services reject parts of different sizes.
pub(super) const PART_BYTES: usize = 8 << 20;

/// It is empty once it is closed, and after a call has failed or was cancelled, which may have lost a part.
pub(super) struct Writer(Option<OpenFile>);

struct OpenFile {
    store: Arc<dyn Store>,
    file: StagedFile,
    is_in_place: bool,
    part_bytes: usize,
    buffer: Vec<u8>,
    upload: Option<Box<dyn Upload>>,
    parts: usize,
    needs_cleanup: bool,
}

/// Returns `None` for a metadata file, beside which a table bucket would accept no marker.
pub(super) fn marker_of(path: &str) -> Option<String> {
    Some(format!("{}{MARKER_SUFFIX}", path.strip_suffix(".parquet")?))
}

pub(super) fn is_marker(path: &str) -> bool {
    path.ends_with(MARKER_SUFFIX) || path.ends_with(FORMER_MARKER_SUFFIX)
}

impl Writer {
    pub fn new(store: Arc<dyn Store>, path: String, is_in_place: bool) -> Writer {
        let staging = if is_in_place { Some(path.clone()) } else { marker_of(&path) };
        let part_bytes = if staging.is_some() { PART_BYTES } else { usize::MAX };
        let file = StagedFile { path, staging: staging.unwrap_or_default(), exclusive: true, ..StagedFile::default() };

        Writer(Some(OpenFile {
            store,
            file,
            is_in_place,
            part_bytes,
            buffer: Vec::new(),
            upload: None,
            parts: 0,
            needs_cleanup: false,
        }))
    }

    fn take(&mut self) -> iceberg::Result<OpenFile> {
        self.0.take().ok_or_else(|| wrap(Error::other("the file is closed, or an earlier write to it has failed")))
    }
}

#[async_trait]
impl FileWrite for Writer {
    async fn write(&mut self, contents: Bytes) -> iceberg::Result<()> {
        let mut open = self.take()?;
        open.write(&contents).await.map_err(wrap)?;

        self.0 = Some(open);
        Ok(())
    }

    async fn close(&mut self) -> iceberg::Result<FileMetadata> {
        let open = self.take()?;
        let size = open.file.size;

        open.close().await.map_err(wrap)?;
        Ok(FileMetadata { size })
    }
}

impl OpenFile {
    async fn write(&mut self, mut contents: &[u8]) -> StoreResult<()> {
        self.file.size += contents.len() as u64;

        while !contents.is_empty() {
            if self.buffer.len() == self.part_bytes {
                self.upload = Some(self.write_part().await?);
            }

            let (head, rest) = contents.split_at(contents.len().min(self.part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            contents = rest;
        }

        Ok(())
    }

    async fn write_part(&mut self) -> StoreResult<Box<dyn Upload>> {
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.store.start_upload_without_metadata(&self.file.path, &self.file.staging).await?,
        };

        self.needs_cleanup = true;
        upload.write_part(self.parts, mem::take(&mut self.buffer).into()).await?;
        self.parts += 1;

        Ok(upload)
    }

    async fn close(mut self) -> StoreResult<()> {
        if self.parts == 0 && !self.is_in_place {
            return self.store.create(&self.file.path, mem::take(&mut self.buffer).into()).await;
        }

        let upload = self.write_part().await?;
        self.file.receipt = upload.finish().await?;

        if !self.is_in_place {
            self.store.publish(&self.file).await?;
        }
        self.needs_cleanup = false;

        // Some catalogs grant no permission to delete, and remove unused files themselves.
        if !self.is_in_place
            && let Err(error) = self.store.delete(std::slice::from_ref(&self.file.staging)).await
        {
            tracing::debug!(%error, "cannot delete the marker of a finished upload");
        }

        Ok(())
    }
}

impl Drop for OpenFile {
    /// Removes an incomplete file at once. On a full disk, each retry would otherwise use up the space that is freed.
    fn drop(&mut self) {
        if self.needs_cleanup
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (store, staging) = (self.store.clone(), mem::take(&mut self.file.staging));
            runtime.spawn(async move { store.discard(&staging).await });
        }
    }
}
