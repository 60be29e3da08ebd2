//! Stages files as multipart uploads.
//!
//! The receipt of a staged file is the ID of its upload, followed by the IDs of its parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::PutMultipartOptions;
use object_store::multipart::PartId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::session::{Session, upload_metadata};
use super::{Action, Clients, CloudStore, errors, if_exists};
use crate::store::{StagedFile, Store, StoreError, StoreErrorKind, StoreResult, Upload};

const CONCURRENT_PARTS: usize = 8;

/// How long the request that a completion has conflicted with may take to end. It may be completing the same upload.
const CONFLICT_DELAY: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 1000 });

/// The contents of a staging path, from which any worker can abort the upload.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Marker {
    pub(super) path: String,
    pub(super) upload: String,
}

fn permanent(message: String) -> StoreError {
    StoreError::new(StoreErrorKind::Permanent, message)
}

impl CloudStore {
    /// With `staging`, the file gets metadata that tells which upload has created it.
    pub(super) async fn create_multipart(&self, path: &str, staging: Option<&str>) -> StoreResult<Marker> {
        let has_upload_ids = self.session.service().has_upload_ids;
        let create = |clients: Arc<Clients>, key| async move {
            let mut attributes = clients.attributes.clone();
            if has_upload_ids && let Some(staging) = staging {
                let (name, value) = upload_metadata(staging);
                attributes.insert(name, value.into());
            }
            clients.creator.create_multipart_opts(&key, PutMultipartOptions { attributes, ..Default::default() }).await
        };
        Ok(Marker { path: path.to_owned(), upload: self.session.call(Action::Upload, path, create).await? })
    }

    pub(super) fn continue_multipart(&self, marker: Marker) -> Box<dyn Upload> {
        Box::new(CloudUpload { session: self.session.clone(), marker, parts: Mutex::default() })
    }

    pub(super) async fn start_multipart(
        &self,
        path: &str,
        staging: &str,
        metadata: Option<&str>,
    ) -> StoreResult<Box<dyn Upload>> {
        let marker = self.create_multipart(path, metadata).await?;
        // The marker precedes all parts, so that a crash can only leave an unrecorded upload that is empty.
        let contents = serde_json::to_vec(&marker).map_err(|error| permanent(error.to_string()))?;
        if let Err(error) = self.create(staging, contents.into()).await {
            let _ = self.abort(&marker).await;
            return Err(error);
        }
        Ok(self.continue_multipart(marker))
    }

    pub(super) async fn complete_multipart(&self, file: &StagedFile) -> StoreResult<()> {
        use StoreErrorKind::{Conflict, NotFound, UploadLost};

        let mut result = self.complete(file).await;
        // S3 may or may not have discarded the upload.
        if let Some(conflict) = result.clone().err().filter(|error| error.kind == UploadLost) {
            tokio::time::sleep(CONFLICT_DELAY).await;
            result = self.complete(file).await.map_err(|error| if error.kind == NotFound { conflict } else { error });
        }

        let error = match result {
            Err(error) if matches!(error.kind, NotFound | Conflict | UploadLost) => error,
            result => return result,
        };
        let check = |clients: Arc<Clients>, key| async move { clients.single.is_published(&key, file).await };
        if if_exists(self.session.call(Action::Read, &file.path, check).await)? == Some(true) {
            return Ok(());
        }
        if error.kind != NotFound {
            return Err(error);
        }
        let message = format!("{error}; the upload has expired or was aborted, or its file was deleted or replaced");
        Err(StoreError::new(NotFound, message))
    }

    async fn complete(&self, file: &StagedFile) -> StoreResult<()> {
        let no_receipt = || permanent(format!("{} was staged by another kind of store", self.url(&file.path)));
        let (upload, parts) = file.receipt.split_first().ok_or_else(no_receipt)?;
        if !self.session.service().has_upload_ids {
            // The parts cannot be aborted, so the marker represents the upload.
            self.get(&file.staging, Some(0..0)).await?;
        }
        let complete = |clients: Arc<Clients>, key| async move {
            if let Some(blocks) = clients.blocks.as_ref().filter(|_| file.exclusive) {
                return blocks.commit_new(&key, parts).await;
            }
            let ids = parts.iter().map(|id| PartId { content_id: id.clone() }).collect();
            clients.completer.complete_multipart(&key, upload, ids).await.map(drop)
        };
        let request = || self.session.call(Action::Publish, &file.path, complete);
        if file.exclusive {
            self.unless_it_exists(request).await?
        } else {
            request().await?
        }
        // Committing the blocks of a blob uses them up, but an empty list could be committed again.
        if parts.is_empty() { self.delete_one(file.staging.clone()).await } else { Ok(()) }
    }

    pub(super) async fn abort_multipart(&self, staging: &str) -> StoreResult<()> {
        if self.session.service().has_upload_ids {
            let Some(contents) = if_exists(self.get(staging, None).await)? else { return Ok(()) };
            // Anything but a marker is an ordinary leftover.
            if let Ok(marker) = serde_json::from_slice(&contents) {
                self.abort(&marker).await?;
            }
        }
        self.delete_one(staging.to_owned()).await
    }

    pub(super) async fn abort(&self, marker: &Marker) -> StoreResult<()> {
        let abort =
            |clients: Arc<Clients>, key| async move { clients.main.abort_multipart(&key, &marker.upload).await };
        if_exists(self.session.call(Action::Abort, &marker.path, abort).await).map(drop)
    }
}

struct CloudUpload {
    session: Arc<Session>,
    marker: Marker,
    /// The IDs of the parts that have been written, by number.
    parts: Mutex<BTreeMap<usize, String>>,
}

impl CloudUpload {
    async fn put_part(&self, number: usize, contents: Bytes) -> StoreResult<()> {
        let Marker { path, upload } = &self.marker;
        let put = |clients: Arc<Clients>, key| async move {
            match (clients.main.put_part(&key, upload, number, contents.clone().into()).await, &clients.blocks) {
                // Another writer has left blocks on this name, and Azure keeps them for a week.
                (Err(error), Some(blocks)) if errors::is_block_mismatch(&error) => {
                    blocks.put_matching_block(&key, contents).await
                }
                (part, _) => part.map(|part| part.content_id),
            }
        };
        let id = self.session.call(Action::Upload, path, put).await?;
        self.parts.lock().insert(number, id);
        Ok(())
    }

    fn url(&self) -> String {
        self.session.settings.url(&self.marker.path)
    }
}

#[async_trait]
impl Upload for CloudUpload {
    fn max_concurrency(&self) -> usize {
        CONCURRENT_PARTS
    }

    async fn write_part(&self, number: usize, contents: Bytes) -> StoreResult<()> {
        // Only the last part can be empty, and not every service accepts it.
        if contents.is_empty() {
            return Ok(());
        }
        let max_parts = self.session.service().max_parts;
        if number >= max_parts {
            let remedy = "increase the part size, or configure smaller files";
            return Err(permanent(format!(
                "cannot upload {}: it has more than {max_parts} parts; {remedy}",
                self.url()
            )));
        }
        self.put_part(number, contents).await
    }

    async fn finish(&self) -> StoreResult<Vec<String>> {
        // A multipart upload needs at least one part.
        if self.session.service().has_upload_ids && self.parts.lock().is_empty() {
            self.put_part(0, Bytes::new()).await?;
        }
        let parts = self.parts.lock();
        if let Some((missing, _)) = parts.keys().enumerate().find(|(index, number)| index != *number) {
            return Err(permanent(format!("cannot upload {}: part {missing} was never written", self.url())));
        }
        Ok([&self.marker.upload].into_iter().chain(parts.values()).cloned().collect())
    }
}
