//! Defines the operations that the connectors need from a store, and opens the store that a configuration names.
//!
//! A path is relative to the root of the store, and its segments are separated by `/`. It is stored as it is, without
//! further escaping. No method retries for long: the callers retry [`StoreErrorKind::Transient`] errors.
//!
//! Exactly-once delivery requires that a completed `put` is visible to every later `get` and `list`.

#![cfg_attr(
    not(all(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs")),
    allow(dead_code, reason = "some helpers serve only the disabled stores")
)]

#[cfg(feature = "azure")]
mod azure;
#[cfg(feature = "cloud")]
mod cloud;
mod definitions;
mod error;
#[cfg(feature = "gcs")]
mod gcs;
#[cfg(feature = "hdfs")]
mod hdfs;
pub mod local;
mod progress;
#[cfg(feature = "s3")]
mod s3;
mod settings;
#[cfg(all(test, feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs"))]
mod tests;

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::definitions::StoreFamily;
pub use self::error::{Fault, StoreError, StoreErrorKind, StoreResult};
pub use self::progress::Progress;
#[cfg(feature = "s3")]
pub use self::s3::{Signer, VendedKeys, open_with_vended_keys};
pub use self::settings::{SettingError, StoreSettings};

/// A file in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    pub path: String,
    pub size: u64,
    /// The time of the last change, in milliseconds since 1970.
    pub modified: i64,
}

/// A file whose contents are durable but not visible yet. Any worker can publish it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedFile {
    /// Where the file will be visible.
    pub path: String,
    /// The staging path that was passed to [`Store::start_upload`].
    pub staging: String,
    pub size: u64,
    /// What else the store needs to publish the file, such as the IDs of a multipart upload and its parts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub receipt: Vec<String>,
    /// Whether the file must not replace another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

/// The outcome of [`Store::rehearse_write`].
#[derive(Debug)]
pub struct Rehearsal {
    pub write: StoreResult<()>,
    /// Whether an unpublished write can be undone. If that is known to fail, nothing is written, and `write` only says
    /// whether the store has refused the request.
    pub undo: StoreResult<()>,
    /// Whether an invisible upload or a hidden file remains.
    pub has_leftover: bool,
}

impl Rehearsal {
    /// Describes a rehearsal that ended before it had created anything.
    pub fn failed(error: StoreError) -> Self {
        Rehearsal { write: Err(error), undo: Ok(()), has_leftover: false }
    }

    pub fn ended(write: StoreResult<()>, undo: StoreResult<()>) -> Self {
        Rehearsal { write, has_leftover: undo.is_err(), undo }
    }
}

/// A bucket, container or directory tree.
#[async_trait]
pub trait Store: Send + Sync {
    /// Returns the URL of a path, for messages.
    fn url(&self, path: &str) -> String;

    /// Creates or replaces a small file, atomically and durably.
    async fn put(&self, path: &str, contents: Bytes) -> StoreResult<()>;

    /// Like [`Store::put`], for a path that only this call and its repetitions write. It meets a bucket policy that
    /// allows only conditional writes.
    async fn create(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        self.put(path, contents).await
    }

    /// Reads a whole file or, if `range` is given, exactly those bytes.
    async fn get(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes>;

    /// Lists the files in `directory` and all its subdirectories, sorted by path. With `after`, only greater paths are
    /// listed. A directory that does not exist is empty. A file that is deleted during the call may be listed with size
    /// 0.
    ///
    /// Use `after` only in a directory without subdirectories. SeaweedFS skips `a/x` if it is to list after `a-b`.
    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>>;

    /// Calls `each` for the files that [`Store::list`] would return, in any order and without collecting them.
    async fn visit(&self, directory: &str, each: &mut (dyn FnMut(FileInfo) + Send)) -> StoreResult<()> {
        self.list(directory, None).await.map(|files| files.into_iter().for_each(each))
    }

    /// Returns the size and the time of one file.
    async fn stat(&self, path: &str) -> StoreResult<FileInfo> {
        let files = self.list(directory_of(path), None).await?;
        let missing = || StoreError::new(StoreErrorKind::NotFound, format!("{} does not exist", self.url(path)));
        files.into_iter().find(|file| file.path == path).ok_or_else(missing)
    }

    /// Returns the file at a path, if there is one.
    async fn find(&self, path: &str) -> StoreResult<Option<FileInfo>> {
        if_exists(self.stat(path).await)
    }

    /// Deletes files, with as few requests as possible. Files that do not exist are ignored.
    async fn delete(&self, paths: &[String]) -> StoreResult<()>;

    /// Returns the minimum size of every part of an upload but the last.
    fn min_part_size(&self) -> usize;

    /// Starts an upload that will be published at `path`. `staging` is a path that has never been used, at which the
    /// store creates a file: a file system writes the data there, and an object store the ID of its multipart upload.
    ///
    /// A file system ignores `path`, so the file can be published under a name that is known only at the end.
    ///
    /// In Azure, publishing a file aborts all other uploads to the same path.
    async fn start_upload(&self, path: &str, staging: &str) -> StoreResult<Box<dyn Upload>>;

    /// Like [`Store::start_upload`], for a bucket that may reject custom metadata, as those of S3 Tables may. Repeating
    /// [`Store::publish`] can then fail although the file is published.
    async fn start_upload_without_metadata(&self, path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        self.start_upload(path, staging).await
    }

    /// Makes a staged file visible atomically and durably. It is safe to repeat, even concurrently, and takes effect at
    /// most once. It returns `NotFound` only if the upload no longer exists and the file may never have been published.
    /// The staging path may remain until it is deleted.
    ///
    /// If the path has another file, that is replaced, unless [`StagedFile::exclusive`] is set and the store can detect
    /// it atomically. The error is then `Conflict`. GCS and some services that imitate S3 cannot.
    async fn publish(&self, file: &StagedFile) -> StoreResult<()>;

    /// Aborts the upload at a staging path unless it has been published, and deletes that path. It is safe to repeat.
    async fn discard(&self, staging: &str) -> StoreResult<()>;

    /// Writes a byte as an upload with these paths would, and removes it again. No file becomes visible, and no
    /// directory is created.
    async fn rehearse_write(&self, path: &str, staging: &str) -> Rehearsal;

    /// Deletes a path at which there is no file, to learn whether that is allowed.
    async fn rehearse_delete(&self, path: &str) -> StoreResult<()> {
        self.delete(&[path.to_owned()]).await
    }
}

/// An upload in progress. Dropping it does not abort it.
#[async_trait]
pub trait Upload: Send + Sync {
    /// Returns how many calls to [`Upload::write_part`] may run at once. They are started in the order of the parts.
    fn max_concurrency(&self) -> usize;

    /// Writes the part with the given number, counted from 0. After a transient error, the call is repeated with the
    /// same arguments.
    async fn write_part(&self, number: usize, contents: Bytes) -> StoreResult<()>;

    /// Makes the parts durable and returns the [`StagedFile::receipt`]. After a transient error, the call is repeated.
    async fn finish(&self) -> StoreResult<Vec<String>>;
}

/// Checks that a path stays below the root, and that every store can hold it. The empty path is the root itself.
fn check_path(path: &str) -> StoreResult<()> {
    let is_valid =
        |segment: &str| !matches!(segment, "" | "." | "..") && !segment.contains(|c: char| c.is_ascii_control());
    if path.is_empty() || path.split('/').all(is_valid) {
        return Ok(());
    }
    let message = format!(
        "the path {path:?} has a control character, or a segment that is empty, \".\" or \"..\"; check the settings \
         that name directories and files"
    );
    Err(StoreError::new(StoreErrorKind::Permanent, message))
}

/// Turns a missing file or upload into `None`.
fn if_exists<T>(result: StoreResult<T>) -> StoreResult<Option<T>> {
    match result {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn sorted(mut files: Vec<FileInfo>) -> Vec<FileInfo> {
    files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Joins two paths, either of which may be empty.
pub fn join(directory: &str, path: &str) -> String {
    let separator = if directory.is_empty() || path.is_empty() { "" } else { "/" };
    format!("{directory}{separator}{path}")
}

/// Returns the path to which a file system writes a small file before it renames it to `path`. It appears in listings,
/// so that it can be deleted after a crash.
pub(crate) fn temporary_path(path: &str) -> String {
    join(directory_of(path), &temporary_name())
}

fn temporary_name() -> String {
    format!(".{:016x}.tmp", fastrand::u64(..))
}

pub(crate) fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Returns whether `directory` can contain paths that are greater than `after`.
fn may_follow(directory: &str, after: Option<&str>) -> bool {
    let prefix = format!("{directory}/");
    after.is_none_or(|after| prefix.as_str() > after || after.starts_with(&prefix))
}
