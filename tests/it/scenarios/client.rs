//! Provides a minimal HTTP client for tests, which opens a new connection for each request. Like the command line, it
//! asks for extended responses unless a test sets that header itself.

use std::time::Duration;

use bytes::Bytes;
use connect_rest_model::EXTENDED_RESPONSE_HEADER;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::support::process::{WAIT_TIMEOUT, holds_within};

/// The request timeout. It is longer than the 90 s that an endpoint may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum response size. The largest known response, a config validation, is about 100 KiB.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The parts of an HTTP response that tests inspect.
#[derive(Debug, Clone, Default)]
pub struct Reply {
    pub status: u16,
    /// The media type in lower case, without parameters.
    pub content_type: Option<String>,
    pub location: Option<String>,
    pub allow: Option<String>,
    pub etag: Option<String>,
    pub view_age_ms: Option<u64>,
    pub has_retry_after: bool,
    pub body: Body,
}

impl Reply {
    /// Returns whether the worker cannot serve the request for now. A strict worker says so with 500.
    pub fn is_unavailable(&self) -> bool {
        self.status == 503 || (self.status == 500 && self.has_retry_after)
    }
}

/// A response body, classified by format.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Body {
    #[default]
    Empty,
    Json(Value),
    /// A body that is not JSON, decoded as a string.
    Other(String),
}

impl Body {
    pub fn kind(&self) -> &'static str {
        match self {
            Body::Empty => "empty",
            Body::Json(_) => "json",
            Body::Other(_) => "other",
        }
    }

    /// Returns the JSON value, or null if the body is not JSON.
    pub fn json(&self) -> &Value {
        match self {
            Body::Json(value) => value,
            Body::Empty | Body::Other(_) => &Value::Null,
        }
    }
}

/// Sends one request. Errors are plain strings, because callers only report them.
pub async fn call(
    base_url: &str,
    method: &str,
    path: &str,
    headers: &[(String, String)],
    body: Option<String>,
) -> Result<Reply, String> {
    let exchange = exchange(base_url, method, path, headers, body);
    match tokio::time::timeout(TIMEOUT, exchange).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(error)) => Err(format!("{method} {path} got no response: {error}")),
        Err(_) => Err(format!("{method} {path} got no response within {} s", TIMEOUT.as_secs())),
    }
}

/// Sends a JSON request and retries while the worker returns 503, for example because the brokers are slow on a busy
/// machine. Do not use it for restarts, which may take effect despite a 503.
pub async fn call_with_retry(base_url: &str, method: &str, path: &str, body: Option<&Value>) -> Reply {
    let json_headers = [("Content-Type".to_owned(), "application/json".to_owned())];
    let mut reply = Reply::default();
    let is_done = async || {
        let result = call(base_url, method, path, &json_headers, body.map(Value::to_string)).await;
        reply = result.unwrap_or_else(|error| panic!("{error}"));
        !reply.is_unavailable()
    };
    // On timeout, the caller gets the last 503 response.
    holds_within(WAIT_TIMEOUT, is_done).await;
    reply
}

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn exchange(
    base_url: &str,
    method: &str,
    path: &str,
    headers: &[(String, String)],
    body: Option<String>,
) -> Result<Reply, Error> {
    let rest = base_url.strip_prefix("http://").ok_or("the base URL must start with http://")?;
    let (host, base_path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let stream = TcpStream::connect(host).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut request = Request::builder().method(method).uri(format!("{}{path}", base_path.trim_end_matches('/')));
    request = request.header(header::HOST, host).header(header::CONNECTION, "close");
    for (name, value) in headers {
        request = request.header(name, value);
    }
    if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(EXTENDED_RESPONSE_HEADER)) {
        request = request.header(EXTENDED_RESPONSE_HEADER, "true");
    }
    let request = request.body(Full::new(Bytes::from(body.unwrap_or_default())))?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let header = |name: header::HeaderName| {
            response.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let mut reply = Reply {
            status: response.status().as_u16(),
            content_type: header(header::CONTENT_TYPE)
                .map(|kind| kind.split(';').next().unwrap_or("").trim().to_ascii_lowercase()),
            location: header(header::LOCATION),
            allow: header(header::ALLOW),
            etag: header(header::ETAG),
            view_age_ms: header(header::HeaderName::from_static("view-age-ms")).map(|age| age.parse().unwrap()),
            has_retry_after: header(header::RETRY_AFTER).is_some(),
            body: Body::Empty,
        };
        let bytes = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes();
        if !bytes.is_empty() {
            reply.body = serde_json::from_slice(&bytes)
                .map_or_else(|_| Body::Other(String::from_utf8_lossy(&bytes).into_owned()), Body::Json);
        }
        Ok(reply)
    };
    let (reply, _) = tokio::join!(exchange, connection);
    reply
}
