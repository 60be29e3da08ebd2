//! Implements a store on S3, GCS or Azure Blob Storage. A file becomes visible when its multipart upload is completed.

mod crypto;
mod errors;
mod keys;
mod rehearsal;
mod session;
mod transport;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::Props;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt};
use reqwest::header::{ACCEPT_ENCODING, IF_NONE_MATCH};

pub(super) use self::crypto::OpenSsl;
#[cfg(feature = "s3")]
pub(super) use self::errors::asks_for_digest;
pub(super) use self::errors::{Action, Service};
#[cfg(any(feature = "s3", feature = "gcs"))]
pub(super) use self::session::Bucket;
use self::session::Session;
#[cfg(feature = "azure")]
pub(super) use self::session::{BlockBlobs, SingleObject};
pub(super) use self::session::{Clients, Provider, retry_config};
pub(super) use self::transport::Transport;
#[cfg(feature = "s3")]
pub(super) use self::transport::{chunks_of, http_error};
use super::settings::{Location, Opener, Parsed, Settings};
use super::{
    Fault, FileInfo, Rehearsal, StagedFile, Store, StoreError, StoreErrorKind, StoreResult, Upload, check_path,
    if_exists, join, sorted,
};

/// How many files are deleted at once, if each needs a request of its own.
const CONCURRENT_DELETES: usize = 16;

/// The parsed settings of a bucket or container.
pub(super) struct CloudSettings {
    provider: Box<dyn Provider>,
    /// The scheme and the bucket, for messages.
    bucket_url: String,
    prefix: String,
    proxy: Option<url::Url>,
    /// Whether to send `If-None-Match`.
    writes_conditionally: bool,
    /// The values that must not appear in messages, even if the service repeats them.
    secrets: Vec<String>,
}

impl CloudSettings {
    pub fn new(settings: Settings<'_>, location: &Location<'_>, provider: impl Provider) -> Parsed<Self> {
        Ok(CloudSettings {
            bucket_url: format!("{}://{}", location.scheme, location.authority.text),
            prefix: location.path.clone(),
            proxy: transport::parse_proxy(settings)?,
            writes_conditionally: provider.service().has_preconditions
                && !settings.is_turned_off("enable.conditional.writes"),
            secrets: settings.secrets().into_iter().chain(provider.secrets()).collect(),
            provider: Box::new(provider),
        })
    }

    fn url(&self, path: &str) -> String {
        join(&self.bucket_url, &join(&self.prefix, path))
    }

    /// Returns the name of an object. Unlike `Path::from`, `Path::parse` escapes nothing.
    fn key(&self, path: &str) -> StoreResult<Path> {
        check_path(path)?;
        Path::parse(join(&self.prefix, path))
            .map_err(|error| StoreError::new(StoreErrorKind::Permanent, error.to_string()))
    }
}

impl Opener for CloudSettings {
    fn open(self: Arc<Self>, variables: Props) -> Arc<dyn Store> {
        let writes_conditionally = self.writes_conditionally.into();
        let session = Arc::new(Session::new(self, variables));
        Arc::new(CloudStore {
            session,
            writes_conditionally,
            lacks_bulk_delete: false.into(),
            aborts: Default::default(),
        })
    }
}

struct CloudStore {
    session: Arc<Session>,
    lacks_bulk_delete: AtomicBool,
    /// It is turned off if the service rejects `If-None-Match`.
    writes_conditionally: AtomicBool,
    aborts: parking_lot::Mutex<rehearsal::Aborts>,
}

impl CloudStore {
    async fn walk(
        &self,
        directory: &str,
        after: Option<&str>,
        each: &mut (dyn FnMut(FileInfo) + Send),
    ) -> StoreResult<()> {
        let root = self.session.settings.prefix.as_str();
        let mut options = PaginatedListOptions { offset: after.map(|after| join(root, after)), ..Default::default() };
        loop {
            let list = |clients: Arc<Clients>, key: Path| async move {
                let prefix = (!key.as_ref().is_empty()).then(|| format!("{key}/"));
                clients.main.list_paginated(prefix.as_deref(), options).await
            };
            let page = self.session.call(Action::List, directory, list).await?;
            let files = page.result.objects.iter().filter_map(|object| {
                let key = keys::decode_key(&object.location);
                let path = if root.is_empty() { &*key } else { key.strip_prefix(root)?.strip_prefix('/')? };
                (!path.ends_with('/')).then(|| file_info(path, object))
            });
            // Not every service honours the offset.
            let files = without_directory_markers(files.collect(), directory).into_iter();
            files.filter(|file| after.is_none_or(|after| *file.path > *after)).for_each(&mut *each);
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else { return Ok(()) };
            options = PaginatedListOptions { page_token: Some(token), ..Default::default() };
        }
    }

    /// Sends a request that creates an object, on the condition that it does not exist if the service supports that.
    async fn unless_it_exists<F: Future<Output = StoreResult<()>>>(&self, request: impl Fn() -> F) -> StoreResult<()> {
        if !self.writes_conditionally.load(Ordering::Relaxed) {
            return request().await;
        }

        match transport::with_header(IF_NONE_MATCH, "*", request()).await {
            Err(error) if (error.kind, error.fault) == (StoreErrorKind::Permanent, Fault::Other) => {
                request().await.inspect(|()| self.writes_conditionally.store(false, Ordering::Relaxed))
            }
            result => result,
        }
    }

    /// Sends a request for an object's bytes or size as they are stored, which is how listings describe it.
    async fn as_stored<F: Future>(&self, request: F) -> F::Output {
        match self.session.service().transcodes {
            true => transport::with_header(ACCEPT_ENCODING, "gzip", request).await,
            false => request.await,
        }
    }

    /// Finds an object without the permission to read it.
    async fn find_in_listing(&self, path: &str) -> StoreResult<Option<FileInfo>> {
        let list = |clients: Arc<Clients>, key: Path| async move {
            let options = PaginatedListOptions { max_keys: Some(1), ..Default::default() };
            let page = clients.main.list_paginated(Some(key.as_ref()), options).await?;

            Ok(page.result.objects.iter().find(|object| object.location == key).map(|object| file_info(path, object)))
        };

        self.session.call(Action::List, path, list).await
    }

    /// Returns whether the files were deleted.
    async fn delete_in_bulk(&self, paths: &[String]) -> StoreResult<bool> {
        let keys = paths.iter().map(|path| self.session.settings.key(path)).collect::<StoreResult<Vec<_>>>()?;
        let delete = |clients: Arc<Clients>, _| async move {
            let mut results = clients.main.delete_stream(stream::iter(keys).map(Ok).boxed());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    // This is how some services reject a bulk request that they do not understand.
                    Err(error) if errors::status(&error) == Some(500) => return Ok(false),
                    Err(error) if errors::is_from_transport(&error) => return Err(error),
                    // One file has failed. Its own request will show why.
                    Err(_) => return Ok(false),
                }
            }
            Ok(true)
        };
        match self.session.call(Action::BulkDelete, &paths[0], delete).await {
            Err(error) if error.kind != StoreErrorKind::Transient => {
                self.lacks_bulk_delete.store(true, Ordering::Relaxed);
                Ok(false)
            }
            result => result,
        }
    }

    async fn delete_one(&self, path: String) -> StoreResult<()> {
        let delete = |clients: Arc<Clients>, key| async move { clients.single.delete_one(&key).await };
        if_exists(self.session.call(Action::Delete, &path, delete).await).map(drop)
    }
}

fn file_info(path: &str, object: &ObjectMeta) -> FileInfo {
    FileInfo { path: path.to_owned(), size: object.size, modified: object.last_modified.timestamp_millis() }
}

/// Removes the empty objects with which consoles and Hadoop mark directories. The client strips their final slash, so
/// they can only be recognized by the files inside them.
fn without_directory_markers(files: Vec<FileInfo>, directory: &str) -> Vec<FileInfo> {
    let files = sorted(files);
    let is_directory = |file: &FileInfo| {
        let prefix = format!("{}/", file.path);
        let next = files.get(files.partition_point(|other| other.path < prefix));
        file.path == directory || next.is_some_and(|next| next.path.starts_with(&prefix))
    };
    files.iter().filter(|file| file.size > 0 || !is_directory(file)).cloned().collect()
}

#[async_trait]
impl Store for CloudStore {
    fn url(&self, path: &str) -> String {
        self.session.settings.url(path)
    }

    async fn put(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        let put = |clients: Arc<Clients>, key| async move { clients.creator.put(&key, contents.into()).await };
        self.session.call(Action::Write, path, put).await.map(drop)
    }

    async fn create(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        match self.unless_it_exists(|| self.put(path, contents.clone())).await {
            // An earlier attempt has succeeded.
            Err(error) if error.kind == StoreErrorKind::Conflict => Ok(()),
            result => result,
        }
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        let length = range.as_ref().map(|range| range.end.saturating_sub(range.start));
        // HTTP cannot express an empty range.
        let options = match length {
            Some(0) => GetOptions::new().with_head(true),
            _ => GetOptions::new().with_range(range),
        };
        let get = |clients: Arc<Clients>, key| async move {
            let result = clients.main.get_opts(&key, options).await?;
            if length == Some(0) { Ok(Bytes::new()) } else { result.bytes().await }
        };
        let contents = self.as_stored(self.session.call(Action::Read, path, get)).await?;
        if length.is_some_and(|length| length != contents.len() as u64) {
            let message = format!("cannot read {}: {}", self.url(path), errors::TOO_SHORT);
            return Err(StoreError::new(StoreErrorKind::Permanent, message));
        }
        Ok(contents)
    }

    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        let mut files = Vec::new();
        self.walk(directory, after, &mut |file| files.push(file)).await?;
        Ok(sorted(files))
    }

    async fn visit(&self, directory: &str, each: &mut (dyn FnMut(FileInfo) + Send)) -> StoreResult<()> {
        self.walk(directory, None, each).await
    }

    async fn stat(&self, path: &str) -> StoreResult<FileInfo> {
        let head = |clients: Arc<Clients>, key| async move { clients.main.head(&key).await };
        Ok(file_info(path, &self.as_stored(self.session.call(Action::Read, path, head)).await?))
    }

    async fn find(&self, path: &str) -> StoreResult<Option<FileInfo>> {
        match if_exists(self.stat(path).await) {
            Err(error) if error.fault == Fault::Permission => self.find_in_listing(path).await,
            found => found,
        }
    }

    async fn delete(&self, paths: &[String]) -> StoreResult<()> {
        if paths.len() > 1 && !self.lacks_bulk_delete.load(Ordering::Relaxed) && self.delete_in_bulk(paths).await? {
            return Ok(());
        }
        let deletes = stream::iter(paths.to_vec()).map(|path| self.delete_one(path));
        deletes.buffer_unordered(CONCURRENT_DELETES).try_collect().await
    }

    fn min_part_size(&self) -> usize {
        self.session.service().min_part_size
    }

    async fn start_upload(&self, path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        self.start_multipart(path, staging, Some(staging)).await
    }

    async fn start_upload_without_metadata(&self, path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        self.start_multipart(path, staging, None).await
    }

    async fn publish(&self, file: &StagedFile) -> StoreResult<()> {
        self.complete_multipart(file).await
    }

    async fn discard(&self, staging: &str) -> StoreResult<()> {
        self.abort_multipart(staging).await
    }

    async fn rehearse_write(&self, path: &str, staging: &str) -> Rehearsal {
        match self.session.service().has_upload_ids {
            true => self.rehearse_multipart(path).await,
            false => self.rehearse_block(staging).await,
        }
    }

    async fn rehearse_delete(&self, path: &str) -> StoreResult<()> {
        self.delete_nothing(path).await
    }
}
