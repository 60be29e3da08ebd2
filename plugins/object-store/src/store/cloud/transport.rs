//! Sends the HTTP requests of all cloud stores, over shared connections.
//!
//! A failed response becomes a [`Rejection`] here, because `object_store` would drop the headers that explain it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientOptions, HeaderValue, PutPayload};
use parking_lot::Mutex;
use reqwest::header::HeaderName;
use reqwest::{Client, Method};
use url::Url;

use super::errors::{Rejection, is_error_document};
use super::keys;
use crate::store::Progress;
use crate::store::settings::{Parsed, Settings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for the start of a response, or for more of its body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest upload that does not time out, in bytes per second. Many uploads may share a slow link. TCP keepalive
/// detects a dead connection much sooner.
const MIN_UPLOAD_RATE: u64 = 32 * 1024;
/// S3 closes idle connections after about 20 seconds.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ERROR_BYTES: usize = 64 * 1024;
const MAX_RESPONSE_BYTES: usize = 2 << 30;
/// The steps in which an upload reports progress.
const PROGRESS_BYTES: usize = 64 * 1024;

tokio::task_local! {
    static EXTRA_HEADER: (HeaderName, HeaderValue);
}

/// Adds a header such as `If-Match` to the requests of `work`, for operations in which `object_store` cannot. It is not
/// signed, which S3 allows but Azure does not.
pub(super) fn with_header<F: Future>(
    name: HeaderName,
    value: &'static str,
    work: F,
) -> impl Future<Output = F::Output> {
    EXTRA_HEADER.scope((name, HeaderValue::from_static(value)), work)
}

/// The clients that are in use. Each has its own connection pool and its own copy of the trusted certificates.
static CLIENTS: Mutex<BTreeMap<Route, Weak<Client>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Direct,
    /// Through the proxy in `HTTPS_PROXY` and related variables, if there is one.
    Environment,
    Proxy(Url),
}

/// Returns the client for a route. This blocks while the certificates are loaded.
fn shared_client(route: Route) -> reqwest::Result<Arc<Client>> {
    let mut clients = CLIENTS.lock();
    clients.retain(|_, client| client.strong_count() > 0);
    if let Some(client) = clients.get(&route).and_then(Weak::upgrade) {
        return Ok(client);
    }
    let builder = Client::builder()
        .user_agent(concat!("connect-node/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(POOL_IDLE_TIMEOUT)
        .tcp_keepalive(POOL_IDLE_TIMEOUT);
    let builder = match &route {
        Route::Direct => builder.no_proxy(),
        Route::Environment => builder,
        Route::Proxy(url) => builder.proxy(reqwest::Proxy::all(url.clone())?),
    };
    let client = Arc::new(builder.build()?);
    clients.insert(route, Arc::downgrade(&client));
    Ok(client)
}

/// Returns the URL of the configured proxy, with its user name and password.
pub(super) fn parse_proxy(settings: Settings<'_>) -> Parsed<Option<Url>> {
    let get =
        |name: &str| ["store", "s3", "gcs", "azblob"].iter().find_map(|p| settings.get(&format!("{p}.proxy.{name}")));
    let Some(value) = get("url") else { return Ok(None) };
    let url = Url::parse(value.text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or_else(|| value.invalid("must be an http:// or https:// URL"))?;
    let encode = |text| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string();
    // An HTTP URL always has a host, so it accepts a user name and a password.
    if let Some(user) = get("user") {
        let _ = url.set_username(&encode(user.text));
    }
    if let Some(password) = get("password") {
        let _ = url.set_password(Some(&encode(password.text)));
    }
    Ok(Some(url))
}

/// Returns whether a host is this machine or a metadata service, for which a proxy would reach something else.
fn is_local(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
        Err(_) => matches!(host, "localhost" | "metadata.google.internal"),
    }
}

/// The HTTP client of one store, for its own requests and those that fetch tokens.
#[derive(Clone)]
pub(in crate::store) struct Transport {
    remote: Arc<Client>,
    /// The client for local hosts. It is created on first use, which most workers never reach.
    local: Arc<tokio::sync::OnceCell<Arc<Client>>>,
    /// The endpoint of the store, if it is a known one. Requests to other servers fetch tokens.
    endpoint: Option<Url>,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

impl Transport {
    /// This may block.
    pub(super) fn new(proxy: Option<Url>, endpoint: Option<Url>) -> reqwest::Result<Self> {
        let is_nearby = endpoint.as_ref().and_then(Url::host_str).is_some_and(is_local);
        let default = if is_nearby { Route::Direct } else { Route::Environment };
        let remote = shared_client(proxy.map_or(default, Route::Proxy))?;
        Ok(Transport { remote, local: Arc::default(), endpoint })
    }

    async fn local_client(&self) -> Result<&Arc<Client>, HttpError> {
        let create = async || {
            let client = tokio::task::spawn_blocking(|| shared_client(Route::Direct)).await;
            client.map_err(http_error)?.map_err(http_error)
        };
        self.local.get_or_try_init(create).await
    }
}

pub(in crate::store) fn http_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    // `object_store` does not retry this kind.
    HttpError::new_boxed(HttpErrorKind::Unknown, error.into())
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, HttpError> {
    let result = tokio::time::timeout(limit, work).await;
    result.map_err(|_| http_error(format!("there was no response within {} seconds", limit.as_secs())))
}

/// A piece of a request's body. The connection drops it when it has been sent.
struct Piece {
    contents: Bytes,
    progress: Progress,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.contents
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.progress.advance();
    }
}

pub(in crate::store) async fn chunks_of(body: HttpRequestBody) -> Result<Vec<Bytes>, HttpError> {
    HttpResponseBody::new(body).bytes_stream().try_collect().await
}

fn is_listing(request: &HttpRequest) -> bool {
    request
        .uri()
        .query()
        .unwrap_or_default()
        .split('&')
        .any(|parameter| matches!(parameter, "list-type=2" | "comp=list"))
}

/// Makes a large upload report its progress, without copying it.
async fn observe_body(request: HttpRequest) -> Result<HttpRequest, HttpError> {
    if request.body().content_length() <= PROGRESS_BYTES || !request.headers().contains_key("content-length") {
        return Ok(request);
    }

    let (head, body) = request.into_parts();
    let chunks = chunks_of(body).await?;

    let progress = Progress::current();
    let pieces = chunks.iter().flat_map(|chunk| chunk.chunks(PROGRESS_BYTES).map(|piece| chunk.slice_ref(piece)));
    let pieces = pieces.map(|contents| Bytes::from_owner(Piece { contents, progress: progress.clone() }));

    Ok(HttpRequest::from_parts(head, pieces.collect::<PutPayload>().into()))
}

/// Reads a body until it ends or exceeds `limit`.
async fn read_body(body: HttpResponseBody, expected: usize, limit: usize) -> Result<Bytes, HttpError> {
    let (mut chunks, progress) = (body.bytes_stream(), Progress::current());
    let mut contents = BytesMut::with_capacity(expected.min(limit).min(64 << 20));
    while contents.len() <= limit
        && let Some(chunk) = within(IDLE_TIMEOUT, chunks.next()).await?
    {
        contents.extend_from_slice(&chunk?);
        progress.advance();
    }
    Ok(contents.freeze())
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = is_listing(&request);
        let (method, host) = (request.method().clone(), request.uri().host().unwrap_or_default());
        let is_login = self.endpoint.as_ref().is_some_and(|endpoint| {
            let port = request.uri().port_u16();
            !(host.ends_with(endpoint.host_str().unwrap_or_default()) && port == endpoint.port())
        });
        let client = if is_login && is_local(host) { self.local_client().await? } else { &self.remote };
        if !is_login && let Ok((name, value)) = EXTRA_HEADER.try_with(Clone::clone) {
            request.headers_mut().insert(name, value);
        }
        let request = observe_body(request).await?;
        let limit = IDLE_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / MIN_UPLOAD_RATE);
        let (head, body) = within(limit, HttpService::call(&**client, request)).await??.into_parts();
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let expected = header("content-length").filter(|_| method != Method::HEAD).and_then(|text| text.parse().ok());
        let limit = if head.status.is_success() { MAX_RESPONSE_BYTES } else { MAX_ERROR_BYTES };
        let body = read_body(body, expected.unwrap_or(0), limit).await?;
        // S3 sends its status before it has completed an upload, and reports a later failure in the body.
        if !head.status.is_success() || (method == Method::POST && is_error_document(&body)) {
            return Err(http_error(Rejection::new(
                head.status.as_u16(),
                method == Method::HEAD,
                is_login,
                header,
                &body,
            )));
        }
        if body.len() > limit {
            return Err(http_error(format!("the response is larger than {limit} bytes")));
        }
        let body = if is_listing { keys::encode_invalid_keys(body) } else { body };
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
