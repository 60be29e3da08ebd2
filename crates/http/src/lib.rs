//! A blocking HTTP client for token endpoints, cloud metadata services, schema registries, the Kubernetes API and the
//! command line.
//!
//! These requests are rare and carry credentials. So every request has a time limit, every response has a size
//! limit, redirects are returned instead of followed, and errors contain no headers, bodies, queries or user info.
//!
//! A [`Client`] owns no threads or connections between requests. It can be created, used and dropped on any thread,
//! including a thread of a tokio runtime, which a request blocks until it ends. An [`AsyncClient`] follows the same
//! rules, but keeps its connections for frequent requests.

mod plain;
#[cfg(test)]
mod tests;
mod tls;

use std::error::Error as _;
use std::net::IpAddr;
use std::sync::{LazyLock, OnceLock, mpsc};
use std::time::Duration;
use std::{fmt, io, iter, thread};

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Proxy, redirect};
use tokio::runtime::{Builder, Runtime};

pub use reqwest::{Method, Url};
pub use tls::Tls;

const USER_AGENT: &str = concat!("connect-node/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMED_OUT: &str = "the connection attempt timed out";
/// Shorter than the limits of common servers, which could otherwise close a connection as a request is sent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_IDLE_CONNECTIONS: usize = 8;

/// The limits and TLS settings of a [`Client`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub connect_timeout: Duration,
    /// The time limit for a whole request, from name resolution to the last byte of the response.
    pub timeout: Duration,
    pub max_response_bytes: usize,
    /// Whether to honour `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Loopback and link-local hosts never use a proxy.
    pub use_proxy: bool,
    /// The URL of a proxy to use instead of the one in the environment, even if `use_proxy` is false.
    pub proxy: Option<String>,
    pub tls: Tls,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            connect_timeout: Duration::from_secs(10),
            timeout: Duration::from_secs(30),
            max_response_bytes: 1 << 20,
            use_proxy: true,
            proxy: None,
            tls: Tls::default(),
        }
    }
}

/// The reason why there is no response. A response with an error status is not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The URL, a header or the TLS material is unusable, so a retry will not help.
    #[error("{0}")]
    Invalid(String),
    /// No connection could be established, so the server has not seen the request.
    #[error("the request to {url} failed: {cause}")]
    Connect {
        url: String,
        cause: String,
        /// Whether the server's certificate was rejected.
        is_untrusted: bool,
    },
    #[error("the request to {url} failed: {cause}")]
    Transport { url: String, cause: String },
    #[error("the request to {url} timed out")]
    Timeout { url: String },
    #[error("the response from {url} is larger than {limit} bytes")]
    TooLarge { url: String, limit: usize },
}

impl Error {
    /// Returns whether the same request might succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Error::Connect { .. } | Error::Transport { .. } | Error::Timeout { .. })
    }
}

/// A request. It does not implement `Debug`, because it usually holds credentials.
#[derive(Clone)]
pub struct Request {
    method: Method,
    url: String,
    headers: Vec<(String, String)>,
    body: Option<Vec<u8>>,
    timeout: Option<Duration>,
}

impl Request {
    pub fn new(method: Method, url: &str, body: Option<Vec<u8>>) -> Self {
        Request { method, url: url.to_owned(), headers: Vec::new(), body, timeout: None }
    }

    pub fn get(url: &str) -> Self {
        Request::new(Method::GET, url, None)
    }

    /// Creates a PUT request with an empty body.
    pub fn put(url: &str) -> Self {
        Request::new(Method::PUT, url, None).header("Content-Length", "0")
    }

    pub fn post(url: &str, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        Request::new(Method::POST, url, Some(body.into())).header("Content-Type", content_type)
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Replaces [`Options::timeout`] for this request.
    pub fn timeout(self, timeout: Duration) -> Self {
        Request { timeout: Some(timeout), ..self }
    }

    pub fn bearer(self, token: &str) -> Self {
        self.header("Authorization", &format!("Bearer {token}"))
    }

    /// Validates the headers. `shown` names the URL in errors.
    fn header_map(&self, shown: &str) -> Result<HeaderMap, Error> {
        let mut headers = HeaderMap::new();

        for (name, value) in &self.headers {
            let invalid = |problem: &str| Error::Invalid(format!("the {name} header for {shown} {problem}"));
            let name = HeaderName::try_from(name).map_err(|_| invalid("has an invalid name"))?;
            let mut value =
                HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid("contains a control character"))?;

            value.set_sensitive(true);
            headers.append(name, value);
        }

        Ok(headers)
    }
}

/// A response with any status. Its `Debug` output omits the body.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Response {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns whether the status indicates a temporary problem of the server.
    pub fn is_retriable(&self) -> bool {
        matches!(self.status, 408 | 429 | 500..)
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Response({}, {} bytes)", self.status, self.body.len())
    }
}

/// An HTTP client. Reuse it where possible, because its first HTTPS request loads the system's certificates.
pub struct Client {
    options: Options,
    material: tls::Material,
    /// Zero if each request has a runtime of its own, which its connection cannot outlive.
    max_idle_connections: usize,
    direct: OnceLock<Result<reqwest::Client, Error>>,
    proxied: OnceLock<Result<reqwest::Client, Error>>,
}

impl Client {
    /// Creates a client. It fails if the TLS material is unusable.
    pub fn new(options: Options) -> Result<Client, Error> {
        let material = options.tls.parse().map_err(Error::Invalid)?;
        Ok(Client { options, material, max_idle_connections: 0, direct: OnceLock::new(), proxied: OnceLock::new() })
    }

    /// Like [`Client::new`], for frequent requests. It keeps one connection, on a thread that all such clients share.
    pub fn keeping_connection(options: Options) -> Result<Client, Error> {
        Ok(Client { max_idle_connections: 1, ..Client::new(options)? })
    }

    /// Sends a request once, and waits for the whole response.
    pub fn send(&self, request: Request) -> Result<Response, Error> {
        let url = parse_url(&request.url)?;
        let shown = without_secrets(&url);

        if self.max_idle_connections > 0 {
            let builder = self.prepare(request, url, &shown)?;
            return exchange_on_shared_thread(builder, &shown, self.options.max_response_bytes);
        }

        if let Some(uri) = plain::target(&url, &self.options, self.uses_proxy(&url)) {
            return block_on(plain::exchange(request, uri, &shown, &self.options), &shown);
        }

        let builder = self.prepare(request, url, &shown)?;
        block_on(exchange(builder, &shown, self.options.max_response_bytes), &shown)
    }

    fn uses_proxy(&self, url: &Url) -> bool {
        (self.options.use_proxy || self.options.proxy.is_some()) && !is_local(url)
    }

    fn prepare(&self, request: Request, url: Url, shown: &str) -> Result<reqwest::RequestBuilder, Error> {
        let use_proxy = self.uses_proxy(&url);
        let cell = if use_proxy { &self.proxied } else { &self.direct };
        let client = cell.get_or_init(|| self.build(use_proxy)).as_ref().map_err(Error::clone)?;

        let headers = request.header_map(shown)?;
        let mut builder = client.request(request.method, url);
        for (name, value) in &headers {
            builder = builder.header(name, value);
        }
        if let Some(body) = request.body {
            builder = builder.body(body);
        }
        if let Some(timeout) = request.timeout {
            builder = builder.timeout(timeout);
        }

        Ok(builder)
    }

    fn build(&self, use_proxy: bool) -> Result<reqwest::Client, Error> {
        let builder = reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .connect_timeout(self.options.connect_timeout)
            .timeout(self.options.timeout)
            .redirect(redirect::Policy::none())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(self.max_idle_connections);
        let builder = match &self.options.proxy {
            _ if !use_proxy => builder.no_proxy(),
            Some(url) => builder.proxy(Proxy::all(url).map_err(|_| Error::Invalid("the proxy URL is invalid".into()))?),
            None => builder,
        };
        let built = self.material.apply(builder).build();
        built.map_err(|error| Error::Invalid(format!("cannot set up TLS: {}", root_cause(error))))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.options).finish()
    }
}

/// An HTTP client for the tasks of one tokio runtime.
#[derive(Debug)]
pub struct AsyncClient(Client);

impl AsyncClient {
    /// Creates a client. It fails if the TLS material is unusable.
    pub fn new(options: Options) -> Result<AsyncClient, Error> {
        Ok(AsyncClient(Client { max_idle_connections: MAX_IDLE_CONNECTIONS, ..Client::new(options)? }))
    }

    /// Sends a request once, and waits for the whole response.
    pub async fn send(&self, request: Request) -> Result<Response, Error> {
        let url = parse_url(&request.url)?;
        let shown = without_secrets(&url);

        let builder = self.0.prepare(request, url, &shown)?;
        exchange(builder, &shown, self.0.options.max_response_bytes).await
    }
}

/// Runs an exchange on a new thread, because a runtime cannot be started on a thread that already belongs to one.
fn block_on(exchange: impl Future<Output = Result<Response, Error>> + Send, url: &str) -> Result<Response, Error> {
    let failed = |cause: String| Error::Transport { url: url.to_owned(), cause };

    let run = || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| failed(error.to_string()))?;
        let response = runtime.block_on(exchange);

        // A name lookup that outlived the timeout cannot be cancelled, so do not wait for it.
        runtime.shutdown_background();
        response
    };

    thread::scope(|scope| {
        let thread = thread::Builder::new().name("http-request".into()).spawn_scoped(scope, run);
        let thread = thread.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
        thread.join().unwrap_or_else(|_| Err(failed("the HTTP client panicked".into())))
    })
}

fn exchange_on_shared_thread(request: reqwest::RequestBuilder, url: &str, limit: usize) -> Result<Response, Error> {
    static RUNTIME: LazyLock<io::Result<Runtime>> =
        LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("http-client").enable_all().build());

    let failed = |cause: &dyn fmt::Display| Error::Transport { url: url.to_owned(), cause: cause.to_string() };
    let runtime = RUNTIME.as_ref().map_err(|error| failed(error))?;
    let ((sender, receiver), shown) = (mpsc::sync_channel(1), url.to_owned());

    runtime.spawn(async move { sender.send(exchange(request, &shown, limit).await) });
    receiver.recv().map_err(|_| failed(&"the HTTP client panicked"))?
}

async fn exchange(request: reqwest::RequestBuilder, url: &str, limit: usize) -> Result<Response, Error> {
    let failed = |error: reqwest::Error| match (error.is_connect(), error.is_timeout()) {
        (true, true) => Error::Connect { url: url.to_owned(), cause: CONNECT_TIMED_OUT.into(), is_untrusted: false },
        (true, false) => {
            Error::Connect { url: url.to_owned(), is_untrusted: tls::is_untrusted(&error), cause: root_cause(error) }
        }
        (false, true) => Error::Timeout { url: url.to_owned() },
        (false, false) => Error::Transport { url: url.to_owned(), cause: root_cause(error) },
    };
    let mut response = request.send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        append_chunk(&mut body, &chunk, url, limit)?;
    }

    Ok(Response { status: response.status().as_u16(), headers: header_list(response.headers()), body })
}

fn append_chunk(body: &mut Vec<u8>, chunk: &[u8], url: &str, limit: usize) -> Result<(), Error> {
    if body.len() + chunk.len() > limit {
        return Err(Error::TooLarge { url: url.to_owned(), limit });
    }

    body.extend_from_slice(chunk);
    Ok(())
}

fn header_list(headers: &HeaderMap) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into())).collect()
}

/// Returns the most specific message of an error. The outer ones only name the layer that failed.
fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    // OpenSSL gives the reason for a rejected certificate one level above the innermost error.
    let causes: Vec<String> = causes.collect();
    let cause = causes.iter().find(|cause| cause.contains("certificate")).or(causes.last());
    cause.cloned().unwrap_or_else(|| error.to_string())
}

/// Parses an `http` or `https` URL. The error does not repeat the text, which may contain a password.
pub fn parse_url(text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).map_err(|error| Error::Invalid(format!("the URL is invalid: {error}")))?;
    match url.scheme() {
        "http" | "https" => Ok(url),
        _ => Err(Error::Invalid("the URL must start with http:// or https://".into())),
    }
}

/// Formats a URL for a message, without its user info, query and fragment.
pub fn without_secrets(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}{}", url.scheme(), url.host_str().unwrap_or_default(), url.path())
}

/// Returns whether a URL names this machine or its link, where a proxy would reach a different service.
fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    match host.trim_matches(['[', ']']).parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
        Err(_) => host == "localhost",
    }
}
