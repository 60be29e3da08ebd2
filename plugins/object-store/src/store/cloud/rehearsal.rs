//! Tries writing and deleting without creating an object, so that no event notification is sent and no version remains.

use bytes::Bytes;
use reqwest::header::IF_MATCH;

use super::CloudStore;
use super::transport::with_header;
use super::upload::Marker;
use crate::store::{Fault, Rehearsal, StoreErrorKind, StoreResult};

/// An upload ID and an ETag that no service issues.
const NO_UPLOAD: &str = "connect-node-no-such-upload";
const NO_TAG: &str = "\"00000000000000000000000000000000\"";

/// What earlier rehearsals have shown about aborting uploads.
#[derive(Clone, Default)]
pub(super) enum Aborts {
    #[default]
    Untried,
    Working,
    /// This upload could not be aborted. No other is started while it remains.
    Pending(Marker),
}

impl CloudStore {
    /// Uploads one part, and aborts the upload.
    pub(super) async fn rehearse_multipart(&self, path: &str) -> Rehearsal {
        let imaginary = Marker { path: path.to_owned(), upload: NO_UPLOAD.to_owned() };

        if let Err(error) = self.check_abort(&imaginary).await {
            // A store that allows the write only complains that the upload does not exist.
            let refusal = self.write_byte(imaginary).await.err();
            let refusal =
                refusal.filter(|error| error.fault != Fault::Other || error.kind == StoreErrorKind::Transient);

            return Rehearsal { write: refusal.map_or(Ok(()), Err), undo: Err(error), has_leftover: false };
        }

        let marker = match self.create_multipart(path, Some("")).await {
            Ok(marker) => marker,
            Err(error) => return Rehearsal::failed(error),
        };

        let write = self.write_byte(marker.clone()).await;
        let undo = self.abort(&marker).await;
        *self.aborts.lock() = if undo.is_ok() { Aborts::Working } else { Aborts::Pending(marker) };

        Rehearsal::ended(write, undo)
    }

    /// Fails if a new upload could probably not be aborted.
    async fn check_abort(&self, imaginary: &Marker) -> StoreResult<()> {
        let known = self.aborts.lock().clone();

        match known {
            Aborts::Working => Ok(()),
            // Services reject the ID in different ways, so only a denial counts.
            Aborts::Untried => self
                .abort(imaginary)
                .await
                .or_else(|error| if error.fault == Fault::Permission { Err(error) } else { Ok(()) }),
            Aborts::Pending(marker) => self.abort(&marker).await.map(|()| *self.aborts.lock() = Aborts::Working),
        }
    }

    /// Uploads an uncommitted block to Azure. `staging` must not be a file, because it is deleted to remove the block.
    pub(super) async fn rehearse_block(&self, staging: &str) -> Rehearsal {
        let write = self.write_byte(Marker { path: staging.to_owned(), upload: String::new() }).await;

        // If this fails, the block stays invisible, and expires after a week.
        if write.is_ok() {
            _ = self.delete_one(staging.to_owned()).await;
        }

        Rehearsal::ended(write, Ok(()))
    }

    async fn write_byte(&self, marker: Marker) -> StoreResult<()> {
        self.continue_multipart(marker).write_part(0, Bytes::from_static(b"\n")).await
    }

    /// Deletes an object that does not exist.
    pub(super) async fn delete_nothing(&self, path: &str) -> StoreResult<()> {
        let delete = self.delete_one(path.to_owned());

        if !self.session.service().has_preconditions {
            return delete.await;
        }

        // Without a condition, a bucket with versioning would keep a delete marker.
        match with_header(IF_MATCH, NO_TAG, delete).await {
            Err(error) if error.kind == StoreErrorKind::Conflict => Ok(()),
            result => result,
        }
    }
}
