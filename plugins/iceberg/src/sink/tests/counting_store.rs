//! A local store that counts the requests which read a file, including manifests. Like a bucket of S3
//! Tables, it rejects listings and custom metadata.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use connect_object_store::store::local::LocalStore;
use connect_object_store::store::{
    FileInfo, Rehearsal, StagedFile, Store, StoreError, StoreErrorKind, StoreResult, Upload,
};

pub struct CountingStore {
    inner: LocalStore,
    reads: AtomicUsize,
}

impl CountingStore {
    pub fn new(root: &Path) -> CountingStore {
        CountingStore { inner: LocalStore::new(root.to_owned()), reads: AtomicUsize::new(0) }
    }

    /// Returns the number of requests since the last call.
    pub fn take_reads(&self) -> usize {
        self.reads.swap(0, Ordering::Relaxed)
    }
}

#[async_trait]
impl Store for CountingStore {
    fn url(&self, path: &str) -> String {
        self.inner.url(path)
    }

    async fn put(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        self.inner.put(path, contents).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        self.reads.fetch_add(1, Ordering::Relaxed);

        self.inner.get(path, range).await
    }

    async fn list(&self, _directory: &str, _after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        Err(StoreError::new(StoreErrorKind::Permanent, "MethodNotAllowed"))
    }

    async fn stat(&self, path: &str) -> StoreResult<FileInfo> {
        self.inner.stat(path).await
    }

    async fn delete(&self, paths: &[String]) -> StoreResult<()> {
        self.inner.delete(paths).await
    }

    fn min_part_size(&self) -> usize {
        self.inner.min_part_size()
    }

    async fn start_upload(&self, _path: &str, _staging: &str) -> StoreResult<Box<dyn Upload>> {
        Err(StoreError::new(StoreErrorKind::Permanent, "custom metadata is not supported"))
    }

    async fn start_upload_without_metadata(&self, path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        self.inner.start_upload(path, staging).await
    }

    async fn publish(&self, file: &StagedFile) -> StoreResult<()> {
        self.inner.publish(file).await
    }

    async fn discard(&self, staging: &str) -> StoreResult<()> {
        self.inner.discard(staging).await
    }

    async fn rehearse_write(&self, path: &str, staging: &str) -> Rehearsal {
        self.inner.rehearse_write(path, staging).await
    }
}
