//! Gives the library access to the files of one table, through the stores of the object store connectors.
//!
//! Paths come from metadata that others can write. A table therefore reads only within its bucket or warehouse, and
//! writes and deletes only within its own location.

mod adapter;
mod location;
mod stores;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;

pub(crate) use connect_object_store::store::FileInfo;
use connect_object_store::store::{Fault, SettingError, Store, StoreError, StoreErrorKind, join};
use iceberg::io::{FileIO, FileIOBuilder};
use parking_lot::Mutex;

pub(crate) use self::location::Location;
use self::location::strip_directory;
pub(crate) use self::stores::Stores;
use self::writer::is_marker;
use crate::error::{Error, ErrorKind, Result};

#[derive(Clone)]
pub(crate) struct TableStorage {
    scope: Scope,
    io: FileIO,
}

impl TableStorage {
    /// `root` is the location of the store, and `directory` is the table's path in it.
    pub fn new(store: Arc<dyn Store>, root: Location, directory: String) -> TableStorage {
        TableStorage::with_scope(Scope { store, root: Arc::new(root), directory: directory.into(), written: None })
    }

    /// Returns a storage that remembers the files it writes, for [`TableStorage::delete_written`].
    pub fn tracking_writes(&self) -> TableStorage {
        TableStorage::with_scope(Scope { written: Some(Arc::default()), ..self.scope.clone() })
    }

    /// Cleans up after an attempt that certainly has not been committed, so that retries do not fill the store.
    pub async fn delete_written(&self) {
        let urls = self.scope.written.as_ref().map(|written| std::mem::take(&mut *written.lock()));

        if let Err(error) = self.delete(&urls.unwrap_or_default()).await {
            tracing::debug!(%error, "cannot delete unused files; upkeep will remove them");
        }
    }

    /// Returns whether all files that it has written still exist.
    pub async fn has_written_files(&self) -> Result<bool> {
        let urls = self.scope.written.as_ref().map(|written| written.lock().clone());

        for url in urls.unwrap_or_default() {
            if !self.io.exists(url).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn with_scope(scope: Scope) -> TableStorage {
        TableStorage { io: FileIOBuilder::new(Arc::new(scope.clone())).build(), scope }
    }

    /// A file is durable once it is closed. It may be visible earlier, so its name must be new.
    pub fn io(&self) -> &FileIO {
        &self.io
    }

    /// Lists one of the table's directories recursively. Each path starts with `url`.
    pub async fn list(&self, url: &str) -> Result<Vec<FileInfo>> {
        self.scope.list(url).await
    }

    /// Like [`TableStorage::list`], but finds nothing if the store forbids listing. Such a catalog, as S3 Tables is,
    /// manages its locations and removes unused files itself.
    pub async fn list_if_allowed(&self, url: &str) -> Result<Vec<FileInfo>> {
        self.list(url)
            .await
            .or_else(|error| if error.kind == ErrorKind::Unreachable { Err(error) } else { Ok(Vec::new()) })
    }

    /// Skips missing files, and files outside the table's location, which may belong to another table.
    pub async fn delete(&self, urls: &[String]) -> Result<()> {
        self.scope.delete(urls).await
    }
}

/// The part of a store that a table may use.
#[derive(Clone)]
struct Scope {
    store: Arc<dyn Store>,
    root: Arc<Location>,
    directory: Arc<str>,
    written: Option<Arc<Mutex<Vec<String>>>>,
}

impl Scope {
    fn readable_path(&self, url: &str) -> Result<String> {
        Location::parse(url)?.relative_to(&self.root).ok_or_else(|| self.outside(url, ""))
    }

    fn own_path(&self, url: &str) -> Result<String> {
        let path = Location::parse(url)?.relative_to(&self.root);
        let path = path.filter(|path| strip_directory(path, &self.directory).is_some());

        path.ok_or_else(|| self.outside(url, &self.directory))
    }

    fn outside(&self, url: &str, directory: &str) -> Error {
        Error::other(format!(
            "the table's file {url:?} is outside {}; keep all files in the table's location, and check its properties \
             write.data.path and write.metadata.path",
            self.store.url(directory)
        ))
    }

    async fn list(&self, url: &str) -> Result<Vec<FileInfo>> {
        let directory = self.own_path(url)?;
        let files = self.store.list(&directory, None).await?;

        let with_url = |file: FileInfo| {
            let path = join(url.trim_end_matches('/'), strip_directory(&file.path, &directory)?);
            Some(FileInfo { path, ..file })
        };
        Ok(files.into_iter().filter_map(with_url).collect())
    }

    async fn delete(&self, urls: &[String]) -> Result<()> {
        let paths = urls.iter().filter_map(|url| self.own_path(url).ok());
        let (markers, files): (Vec<_>, Vec<_>) = paths.partition(|path| is_marker(path));

        self.store.delete(&files).await?;
        for marker in markers {
            self.store.discard(&marker).await?;
        }

        Ok(())
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Error {
        let kind = match (error.kind, error.fault) {
            (StoreErrorKind::Transient | StoreErrorKind::UploadLost, _) => ErrorKind::Unreachable,
            (_, Fault::Credentials | Fault::Permission) => ErrorKind::Denied,
            _ => ErrorKind::Other,
        };

        Error::new(kind, error.message)
    }
}

impl From<SettingError> for Error {
    fn from(error: SettingError) -> Error {
        Error::other(error.to_string())
    }
}
