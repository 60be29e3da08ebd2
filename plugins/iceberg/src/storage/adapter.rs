//! Implements the library's storage traits.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use connect_object_store::store::Store;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use iceberg::Result;
use iceberg::io::{FileMetadata, FileRead, FileWrite, InputFile, OutputFile, Storage, StorageConfig, StorageFactory};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Scope;
use super::writer::Writer;
use crate::error::Error;

const NOT_SERIALIZABLE: &str = "a store has credentials, and cannot be serialized";

/// Passes an error through the library, such that `Error::from` recovers it.
pub(super) fn wrap(error: impl Into<Error>) -> iceberg::Error {
    let error: Error = error.into();

    iceberg::Error::new(iceberg::ErrorKind::Unexpected, "a request to the store failed").with_source(error)
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.store.url(&self.directory))
    }
}

/// The traits require serde for engines that send a `FileIO` to other processes.
impl Serialize for Scope {
    fn serialize<S: Serializer>(&self, _: S) -> std::result::Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom(NOT_SERIALIZABLE))
    }
}

impl<'de> Deserialize<'de> for Scope {
    fn deserialize<D: Deserializer<'de>>(_: D) -> std::result::Result<Scope, D::Error> {
        Err(serde::de::Error::custom(NOT_SERIALIZABLE))
    }
}

#[typetag::serde]
impl StorageFactory for Scope {
    fn build(&self, _: &StorageConfig) -> Result<Arc<dyn Storage>> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
#[typetag::serde]
impl Storage for Scope {
    async fn exists(&self, url: &str) -> Result<bool> {
        let path = self.readable_path(url).map_err(wrap)?;

        self.store.find(&path).await.map(|file| file.is_some()).map_err(wrap)
    }

    async fn metadata(&self, url: &str) -> Result<FileMetadata> {
        let path = self.readable_path(url).map_err(wrap)?;

        self.store.stat(&path).await.map(|file| FileMetadata { size: file.size }).map_err(wrap)
    }

    async fn read(&self, url: &str) -> Result<Bytes> {
        let path = self.readable_path(url).map_err(wrap)?;

        self.store.get(&path, None).await.map_err(wrap)
    }

    async fn reader(&self, url: &str) -> Result<Box<dyn FileRead>> {
        let path = self.readable_path(url).map_err(wrap)?;

        Ok(Box::new(Reader { store: self.store.clone(), path }))
    }

    async fn write(&self, url: &str, contents: Bytes) -> Result<()> {
        let mut writer = self.writer(url).await?;

        writer.write(contents).await?;
        writer.close().await.map(drop)
    }

    async fn writer(&self, url: &str) -> Result<Box<dyn FileWrite>> {
        let path = self.own_path(url).map_err(wrap)?;

        if let Some(written) = &self.written {
            written.lock().push(url.to_owned());
        }

        Ok(Box::new(Writer::new(self.store.clone(), path, self.root.kind.is_file_system())))
    }

    async fn delete(&self, url: &str) -> Result<()> {
        Scope::delete(self, &[url.to_owned()]).await.map_err(wrap)
    }

    async fn delete_prefix(&self, url: &str) -> Result<()> {
        let files = self.list(url).await.map_err(wrap)?;
        let urls: Vec<String> = files.into_iter().map(|file| file.path).collect();

        Scope::delete(self, &urls).await.map_err(wrap)
    }

    async fn delete_stream(&self, urls: BoxStream<'static, String>) -> Result<()> {
        let urls: Vec<String> = urls.collect().await;

        Scope::delete(self, &urls).await.map_err(wrap)
    }

    fn new_input(&self, url: &str) -> Result<InputFile> {
        Ok(InputFile::new(Arc::new(self.clone()), url.to_owned()))
    }

    fn new_output(&self, url: &str) -> Result<OutputFile> {
        Ok(OutputFile::new(Arc::new(self.clone()), url.to_owned()))
    }
}

struct Reader {
    store: Arc<dyn Store>,
    path: String,
}

#[async_trait]
impl FileRead for Reader {
    async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        self.store.get(&self.path, Some(range)).await.map_err(wrap)
    }
}
