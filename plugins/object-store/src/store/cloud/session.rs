//! Creates the clients of a cloud store on first use, and again when the service stops accepting their credentials.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::Props;
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{Attribute, Attributes, BackoffConfig, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use openssl::hash::MessageDigest;
use url::Url;

use super::errors::{self, Action, Login, Service};
use super::{CloudSettings, Transport, keys};
use crate::store::{Fault, StagedFile, StoreError, StoreErrorKind, StoreResult, join};

/// The metadata that tells which upload has created an object. Its value is a hash of the staging path.
const UPLOAD_METADATA: &str = "connect-upload";

/// The part of a cloud store that is specific to one service.
pub(in crate::store) trait Provider: Send + Sync + 'static {
    fn service(&self) -> &'static Service;

    /// Returns the URL of the service, unless it depends on the region. It may block to read files.
    fn endpoint(&self, variables: &Props) -> StoreResult<Option<Url>>;

    /// Returns the secrets that are part of a setting's value.
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    /// Is called when the service has rejected the credentials, or has denied a request.
    fn on_denial(&self) {}

    /// Creates the clients. It may block to read files, but sends no request.
    fn connect(&self, transport: Transport, variables: &Props) -> StoreResult<Clients>;
}

pub(in crate::store) trait Bucket: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Bucket for T {}

/// The requests about a single object that differ between the services.
#[async_trait]
pub(in crate::store) trait SingleObject: Send + Sync {
    /// Deletes an object without the bulk API.
    async fn delete_one(&self, key: &Path) -> object_store::Result<()>;

    /// Returns whether the object is the result of this upload.
    async fn is_published(&self, key: &Path, file: &StagedFile) -> object_store::Result<bool>;
}

/// The requests for Azure's block blobs that `object_store` does not offer.
#[async_trait]
pub(in crate::store) trait BlockBlobs: Send + Sync {
    /// Uploads a block with an ID as long as those of the blob's other blocks, and returns the ID.
    async fn put_matching_block(&self, key: &Path, contents: Bytes) -> object_store::Result<String>;

    /// Commits blocks unless the blob exists.
    async fn commit_new(&self, key: &Path, blocks: &[String]) -> object_store::Result<()>;
}

/// For S3 and GCS, this is a client whose bulk deletes are disabled.
#[async_trait]
impl SingleObject for Box<dyn Bucket> {
    async fn delete_one(&self, key: &Path) -> object_store::Result<()> {
        self.as_ref().delete(key).await
    }

    async fn is_published(&self, key: &Path, file: &StagedFile) -> object_store::Result<bool> {
        let head = self.get_opts(key, GetOptions::new().with_head(true)).await?;
        let (name, expected) = upload_metadata(&file.staging);
        // Another program's file has no such metadata, but some compatible services also drop it.
        Ok(match (head.attributes.get(&name), head.meta.e_tag) {
            (Some(value), _) => value.as_ref() == expected,
            (None, tag) => {
                tag.zip(multipart_tag(file)).is_some_and(|(tag, expected)| tag.trim_matches('"') == expected)
            }
        })
    }
}

/// Returns the ETag that S3 gives to a completed upload: the MD5 hash of the hashes of its parts, and their number.
fn multipart_tag(file: &StagedFile) -> Option<String> {
    let parts = file.receipt.get(1..)?;
    let hashes = parts.iter().map(|tag| u128::from_str_radix(tag.trim_matches('"'), 16).ok().map(u128::to_be_bytes));
    let hash = openssl::hash::hash(MessageDigest::md5(), &hashes.collect::<Option<Vec<_>>>()?.concat()).ok()?;
    Some(format!("{}-{}", hex::encode(hash), parts.len()))
}

pub(super) fn upload_metadata(staging: &str) -> (Attribute, String) {
    let hash = openssl::sha::sha256(staging.as_bytes());
    (Attribute::Metadata(UPLOAD_METADATA.into()), hex::encode(&hash[..16]))
}

pub(in crate::store) struct Clients {
    pub main: Arc<dyn Bucket>,
    /// The client for the requests that create an object. Only those may have an ACL header.
    pub creator: Arc<dyn Bucket>,
    /// The client that completes uploads. It repeats a customer key.
    pub completer: Arc<dyn Bucket>,
    pub single: Box<dyn SingleObject>,
    pub blocks: Option<Box<dyn BlockBlobs>>,
    /// The attributes of uploaded files, which small files such as log entries do not get.
    pub attributes: Attributes,
}

/// Returns the retries of `object_store`. They only cover connections that the server has closed in the meantime.
pub(in crate::store) fn retry_config() -> RetryConfig {
    let (init_backoff, max_backoff) = (Duration::from_millis(10), Duration::from_millis(100));
    let backoff = BackoffConfig { init_backoff, max_backoff, base: 2.0 };
    RetryConfig { backoff, max_retries: 2, retry_timeout: Duration::from_secs(5) }
}

#[derive(Clone)]
struct Connection {
    clients: Arc<Clients>,
    /// Whether the service has accepted these credentials before.
    was_accepted: Arc<AtomicBool>,
}

pub(super) struct Session {
    pub settings: Arc<CloudSettings>,
    variables: Arc<Props>,
    connection: tokio::sync::Mutex<Option<Connection>>,
}

impl Session {
    pub fn new(settings: Arc<CloudSettings>, variables: Props) -> Self {
        Session { settings, variables: Arc::new(variables), connection: None.into() }
    }

    pub fn service(&self) -> &'static Service {
        self.settings.provider.service()
    }

    async fn connection(&self) -> StoreResult<Connection> {
        let mut current = self.connection.lock().await;
        if let Some(connection) = &*current {
            return Ok(connection.clone());
        }
        let (settings, variables) = (self.settings.clone(), self.variables.clone());
        let clients = tokio::task::spawn_blocking(move || {
            let endpoint = settings.provider.endpoint(&variables)?;
            let transport = Transport::new(settings.proxy.clone(), endpoint).map_err(|error| {
                StoreError::new(
                    StoreErrorKind::Permanent,
                    format!("cannot create an HTTP client: {}", error.without_url()),
                )
            })?;
            settings.provider.connect(transport, &variables)
        });
        let clients =
            clients.await.map_err(|error| StoreError::new(StoreErrorKind::Transient, error.to_string()))??;
        Ok(current.insert(Connection { clients: Arc::new(clients), was_accepted: Arc::default() }).clone())
    }

    /// Runs a request about `path`, which receives the name of its object.
    pub async fn call<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        action: Action,
        path: &str,
        request: impl FnOnce(Arc<Clients>, Path) -> F,
    ) -> StoreResult<T> {
        let located = |error: StoreError| error.at(action.verb(), self.settings.url(path));
        let key = match action {
            Action::Read => keys::readable(&join(&self.settings.prefix, path)).map_err(located)?,
            _ => self.settings.key(path)?,
        };
        let Connection { clients, was_accepted } = self.connection().await.map_err(located)?;
        let (mut error, login) = match request(clients.clone(), key).await {
            Ok(result) => {
                was_accepted.store(true, Ordering::Relaxed);
                return Ok(result);
            }
            Err(error) => errors::diagnose(&error, action, self.service(), &self.settings.secrets),
        };
        if login != Login::Fine || error.fault == Fault::Permission {
            self.settings.provider.on_denial();
        }
        if login != Login::Fine {
            self.connection.lock().await.take_if(|current| Arc::ptr_eq(&current.clients, &clients));
            // Credentials that used to work may have been rotated, so only fresh ones can fail for good.
            if was_accepted.load(Ordering::Relaxed) {
                error.kind = StoreErrorKind::Transient;
            }
        }
        Err(located(error))
    }
}
