//! Implements a minimal HTTP client for the REST API of another worker, used mainly to fetch its identity. The address
//! comes from that worker's member record in the config topic, or from an operator.
//!
//! A *probe* checks that a worker is alive by fetching its identity. An *indirect probe* asks a third worker to do so.
//! A worker is identified by its *nonce*, the random number that it joined the group with.

use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use connect_cluster::{Nonce, ReplacementAge, WorkerId};
use connect_tls::{Stream, TlsClient};

/// The endpoint that returns a worker's identity.
pub const IDENTITY_PATH: &str = "/cluster/self";

/// The endpoint for indirect probes.
const INDIRECT_PROBE_PATH: &str = "/cluster/reaches";

/// Total timeout for a direct probe. A longer timeout would delay the takeover of connectors and tasks from a machine
/// that has gone silent.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(1200);

/// Timeout for an indirect probe. It covers a direct probe plus the round trip to the intermediary.
const INDIRECT_PROBE_TIMEOUT: Duration = Duration::from_millis(2500);

/// Maximum response size in bytes.
const RESPONSE_MAX_BYTES: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerIdentity {
    /// Advertised host:port.
    pub worker_id: String,
    /// The random number of the worker's latest join attempt, or empty if it is not a member. A string, because JSON
    /// numbers lose precision.
    pub nonce: String,
    /// A random id generated at process start, which lets the process recognize itself before it has joined. It is
    /// optional, so that a worker that is too old to share the group is still found alive.
    #[serde(default)]
    pub process: String,
    /// The time since the responding worker last saw a takeover of a connector or task, or a new task set. A starting
    /// worker uses this to shorten its wait before it runs connectors and tasks. Absent if the responding worker has
    /// not read the topics yet, or has more than [`STATUS_PARTITIONS_MAX`] status partitions.
    #[serde(
        rename = "aged",
        default,
        deserialize_with = "deserialize_lenient",
        skip_serializing_if = "Option::is_none"
    )]
    pub replacement_age: Option<ReplacementAgeView>,
}

impl WorkerIdentity {
    /// Returns the identity of a process that has not joined.
    pub fn unjoined(worker_id: &str, process: &str) -> Self {
        let (worker_id, process) = (worker_id.to_owned(), process.to_owned());
        WorkerIdentity { worker_id, nonce: String::new(), process, replacement_age: None }
    }
}

/// Treats an unparsable value as absent, so that a worker of another version is not mistaken for dead.
fn deserialize_lenient<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ReplacementAgeView>, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(deserializer)?).ok())
}

/// Maximum number of status partitions whose positions fit into a response.
const STATUS_PARTITIONS_MAX: usize = 100;

/// The JSON form of [`ReplacementAge`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacementAgeView {
    config: i64,
    status: Vec<i64>,
    for_ms: u64,
}

impl ReplacementAgeView {
    /// Returns `None` if the positions would not fit into a response.
    pub(crate) fn new(ReplacementAge { config, status, for_ms }: ReplacementAge) -> Option<Self> {
        (status.len() <= STATUS_PARTITIONS_MAX).then_some(ReplacementAgeView { config, status, for_ms })
    }
}

impl From<ReplacementAgeView> for ReplacementAge {
    fn from(ReplacementAgeView { config, status, for_ms }: ReplacementAgeView) -> Self {
        ReplacementAge { config, status, for_ms }
    }
}

/// The response to an indirect probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndirectProbeResponse {
    /// Whether the target worker responded.
    pub reaches: bool,
}

/// Fetches the identity of the worker at this URL. The caller must apply a timeout.
pub async fn fetch_identity(client: &TlsClient, url: &str) -> anyhow::Result<WorkerIdentity> {
    Connection::open(client, url, || {}).await?.identity().await?
}

/// Returns whether the process that joined with this nonce responds at the URL within 1.2 s. A different process at
/// that address does not count.
pub async fn is_alive(client: &TlsClient, url: &str, nonce: Nonce) -> bool {
    let response = tokio::time::timeout(TIMEOUT, fetch_identity(client, url)).await;
    response.is_ok_and(|response| response.is_ok_and(|identity| identity.joined_as(nonce)))
}

/// Probes the worker that joined with this nonce indirectly, through the worker at `via_url`. Returns `None` if the
/// intermediary does not respond within 2.5 s, has no such member, has too many indirect probes in flight, or does not
/// support them.
pub async fn probe_indirectly(client: &TlsClient, via_url: &str, worker: &WorkerId, nonce: Nonce) -> Option<bool> {
    let worker_id = utf8_percent_encode(&worker.0, NON_ALPHANUMERIC);
    let path = format!("{INDIRECT_PROBE_PATH}?worker_id={worker_id}&nonce={}", nonce.0);
    let indirect_probe = request(client, Method::GET, via_url, &path, RESPONSE_MAX_BYTES);
    let indirect_probe = tokio::time::timeout(INDIRECT_PROBE_TIMEOUT, indirect_probe).await;
    let response = indirect_probe.map_err(anyhow::Error::from).flatten().and_then(|(status, body)| {
        anyhow::ensure!(status == StatusCode::OK, "responded with {status}");
        Ok(serde_json::from_slice::<IndirectProbeResponse>(&body)?)
    });
    match response {
        Ok(IndirectProbeResponse { reaches }) => Some(reaches),
        Err(error) => {
            tracing::debug!(via_url, %worker, error = format!("{error:#}"), "indirect probe of a worker failed");
            None
        }
    }
}

/// Sends a request without a body to the worker at this URL, which may include credentials:
/// `http://NAME:PASSWORD@HOST:PORT`. A response larger than `max_response_bytes` is an error. The caller must apply a
/// timeout.
pub async fn request(
    client: &TlsClient,
    method: Method,
    url: &str,
    path: &str,
    max_response_bytes: usize,
) -> anyhow::Result<(StatusCode, Bytes)> {
    Connection::open(client, url, || {}).await?.request(method, path, max_response_bytes).await
}

impl WorkerIdentity {
    /// Returns whether this is the process that wrote the member record with this nonce.
    pub(crate) fn joined_as(&self, nonce: Nonce) -> bool {
        self.nonce == nonce.0.to_string()
    }
}

/// A connection to a worker for sequential requests. Dropping it closes the connection.
pub(crate) struct Connection {
    requests: http1::SendRequest<Full<Bytes>>,
    authority: String,
    /// The value of `Authorization`.
    credentials: Option<String>,
    driver: JoinHandle<()>,
}

impl Connection {
    /// Connects, using TLS for an `https` URL. `on_close` is called once when the connection closes, unless it was
    /// dropped first.
    pub(crate) async fn open(
        client: &TlsClient,
        url: &str,
        on_close: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<Connection> {
        let https_authority = url.strip_prefix("https://");
        let authority = https_authority.or_else(|| url.strip_prefix("http://")).unwrap_or(url).trim_end_matches('/');
        let (credentials, authority) = match authority.rsplit_once('@') {
            Some((credentials, authority)) => (Some(credentials), authority.to_owned()),
            None => (None, authority.to_owned()),
        };
        let credentials = credentials.map(|credentials| {
            let credentials: Vec<u8> = percent_decode_str(credentials).collect();
            format!("Basic {}", STANDARD.encode(credentials))
        });
        let stream = TcpStream::connect(&authority).await.context("connection failed")?;
        // Requests are small and written in one piece, so Nagle's algorithm would only delay them.
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match https_authority {
            Some(_) => client.connect(host(&authority), stream).await?,
            None => Box::new(stream),
        };
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let driver = async move {
            // A connection error is only traced here. If a request is in flight, that request reports the error. If
            // not, the error counts as a normal close.
            let ended_with = connection.await;
            tracing::trace!(?ended_with, "a connection to a worker was closed");
            on_close();
        };
        Ok(Connection { requests, authority, credentials, driver: tokio::spawn(driver.boxed()) })
    }

    /// Sends a request without a body. Fails if there is no response or it is larger than `max_response_bytes`. The
    /// caller must apply a timeout.
    pub(crate) async fn request(
        &mut self,
        method: Method,
        path: &str,
        max_response_bytes: usize,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        self.send(Request::builder().method(method).uri(path), Bytes::new(), max_response_bytes).await
    }

    /// Sends a JSON body and returns the status of the response. The caller must apply a timeout.
    pub(crate) async fn post_json(&mut self, path: &str, body: Vec<u8>) -> anyhow::Result<StatusCode> {
        Ok(self.post(path, body.into(), RESPONSE_MAX_BYTES).await?.0)
    }

    /// Sends a JSON body and returns the response. The caller must apply a timeout.
    pub(crate) async fn post(
        &mut self,
        path: &str,
        body: Bytes,
        max_response_bytes: usize,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        self.send(Request::post(path).header("content-type", "application/json"), body, max_response_bytes).await
    }

    async fn send(
        &mut self,
        request: hyper::http::request::Builder,
        body: Bytes,
        max_response_bytes: usize,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        self.requests.ready().await?;
        let mut request = request.header("host", &self.authority);
        if let Some(credentials) = &self.credentials {
            request = request.header("authorization", credentials);
        }
        let response = self.requests.send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), max_response_bytes)
            .collect()
            .await
            .map_err(|error| anyhow::anyhow!(error))?;
        Ok((status, body.to_bytes()))
    }

    /// Fetches the worker's identity. The outer error means that there was no response, and the inner error that the
    /// response did not come from a worker. The caller must apply a timeout.
    pub(crate) async fn identity(&mut self) -> anyhow::Result<anyhow::Result<WorkerIdentity>> {
        let (status, body) = self.request(Method::GET, IDENTITY_PATH, RESPONSE_MAX_BYTES).await?;
        if !status.is_success() {
            return Ok(Err(anyhow::anyhow!("responded with {status}")));
        }
        Ok(serde_json::from_slice(&body).context("the response is not from a connect-node worker"))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }
}

/// Returns the host part of an address, in the form used in certificates.
fn host(authority: &str) -> &str {
    authority.rsplit_once(':').map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

#[cfg(test)]
pub(crate) mod test_worker;

#[cfg(test)]
mod tests {
    use super::test_worker::{ALWAYS_RESPOND, AfterResponses, TestWorker};
    use super::*;

    async fn indirect_probe(body: &str) -> Option<bool> {
        let worker = TestWorker::start(body.to_owned(), ALWAYS_RESPOND).await;
        probe_indirectly(&TlsClient::default(), &worker.url, &WorkerId::from("a b:1"), Nonce(7)).await
    }

    #[test]
    fn host_strips_port_and_brackets() {
        assert_eq!(["a.example:1", "10.0.0.5:1", "[::1]:1"].map(host), ["a.example", "10.0.0.5", "::1"]);
    }

    #[test]
    fn unknown_aged_format_is_ignored() {
        let read = |aged: &str| {
            let text = format!(r#"{{"worker_id":"x:1","nonce":"7"{aged}}}"#);
            serde_json::from_str::<WorkerIdentity>(&text).unwrap().replacement_age
        };
        assert_eq!(read(""), None);
        assert_eq!(read(r#","aged":{"config":"later"}"#), None);
        let aged = ReplacementAgeView { config: 1, status: vec![2, 3], for_ms: 4 };
        assert_eq!(read(r#","aged":{"config":1,"status":[2,3],"for_ms":4,"later":5}"#), Some(aged));
    }

    #[tokio::test]
    async fn indirect_probe_parses_responses() {
        assert_eq!(indirect_probe(r#"{"reaches":true}"#).await, Some(true));
        assert_eq!(indirect_probe(r#"{"reaches":false,"later":1}"#).await, Some(false));
        assert_eq!(indirect_probe("{}").await, None);
        assert_eq!(indirect_probe(&" ".repeat(RESPONSE_MAX_BYTES + 1)).await, None);
        let gone = TestWorker::start(String::new(), |_| (0, AfterResponses::Close)).await;
        assert_eq!(probe_indirectly(&TlsClient::default(), &gone.url, &WorkerId::from("x:1"), Nonce(7)).await, None);
    }
}
