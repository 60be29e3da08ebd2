//! Reads request bodies within size and time limits and parses them. Parse errors include the cause and the position.
//!
//! Java responds with 500 to a malformed body. This implementation treats it as a client error and responds with 4xx,
//! unless `response_form` asks for Java's status.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use warp::http::{HeaderMap, StatusCode, header};

use super::error::ApiError;
use super::state::Limits;
use connect_config::text;

/// A configuration as the client sent it. Numbers and booleans keep their original spelling, and null becomes `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConnectorConfig(pub(super) BTreeMap<String, Option<String>>);

/// The body of `POST /connectors`. Unknown fields are rejected, as in Java.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateRequest {
    #[serde(default, deserialize_with = "deserialize_name")]
    pub(super) name: Option<String>,
    pub(super) config: ConnectorConfig,
    pub(super) initial_state: Option<String>,
}

/// Parses the body of `POST /connectors`.
pub(super) fn create_request(body: &[u8]) -> Result<CreateRequest, ApiError> {
    parse_object(body, r#"{"name": .., "config": {..}}"#)
}

/// Deserializes a connector name. Like any setting, it may be given as a number.
fn deserialize_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    setting_to_string("name", <&RawValue>::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Parses the body of `PUT` and `PATCH /connectors/{connector}/config`.
pub(super) fn connector_config(body: &[u8]) -> Result<ConnectorConfig, ApiError> {
    parse_object(body, r#"{"connector.class": "..", ..}, the settings alone"#)
}

/// Returns the level from the body of `PUT /admin/loggers/{logger}`. Other fields are ignored, as in Java.
pub(super) fn level(body: &[u8]) -> Result<String, ApiError> {
    const SHAPE: &str = r#"{"level": "DEBUG"}"#;
    let ConnectorConfig(mut fields) = parse_object(body, SHAPE)?;
    let level = fields.remove("level").flatten();
    level.ok_or_else(|| ApiError::bad_request(format!("the body has no level; expected {SHAPE}")))
}

/// The maximum size of a small body. Small bodies need no share of the [`BodyBudget`], so slow uploads cannot block
/// ordinary requests.
const SMALL_BODY_BYTES: usize = 64 << 10;

/// Limits the total memory used by a listener's large request bodies.
#[derive(Clone)]
pub(super) struct BodyBudget(Arc<Semaphore>);

impl BodyBudget {
    pub(super) fn new(limits: &Limits) -> Self {
        BodyBudget(Arc::new(Semaphore::new(limits.body_budget)))
    }

    /// Waits for `bytes` of the budget. The socket is not read in the meantime, which applies backpressure to the
    /// client.
    async fn reserve(&self, bytes: u64, deadline: Instant) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = self.0.clone().acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        timeout_at(deadline, permit).await.ok().and_then(Result::ok).ok_or_else(|| {
            let message = "the worker is receiving too many large request bodies; retry later";
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })
    }
}

/// A body that holds its share of the budget for as long as it is in memory.
struct BufferedBody {
    bytes: Vec<u8>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for BufferedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads the whole body. An oversized body is read and discarded, up to [`Limits::discarded_bytes`].
pub(super) async fn read(
    body: impl Stream<Item = Result<impl Buf, warp::Error>> + Send,
    headers: &HeaderMap,
    limits: &Limits,
    budget: &BodyBudget,
) -> Result<Bytes, ApiError> {
    let too_large = || {
        ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body exceeds the limit of {} bytes", limits.body_bytes),
        )
    };
    if declared_length(headers) > limits.body_bytes {
        return Err(discard(body, headers, limits, too_large()).await);
    }
    let deadline = Instant::now() + limits.body_read_timeout;
    let mut body = pin!(body);
    // A large body reserves its full size in one step, so that partly read bodies cannot deadlock on the budget.
    let size = Some(declared_length(headers)).filter(|length| *length > 0).unwrap_or(limits.body_bytes);
    let (mut buffer, mut permit) = (Vec::new(), None);
    while let Some(mut chunk) = next_chunk(&mut body, deadline, limits).await? {
        if (buffer.len() + chunk.remaining()) as u64 > limits.body_bytes {
            drop((buffer, permit));
            return Err(discard(body, headers, limits, too_large()).await);
        }
        if permit.is_none() && buffer.len() + chunk.remaining() > SMALL_BODY_BYTES {
            match budget.reserve(size, deadline).await {
                Ok(reserved) => permit = Some(reserved),
                Err(error) => return Err(discard(body, headers, limits, error).await),
            }
            buffer.reserve_exact((size as usize).saturating_sub(buffer.len()));
        }
        while chunk.has_remaining() {
            let part = chunk.chunk();
            buffer.extend_from_slice(part);
            let length = part.len();
            chunk.advance(length);
        }
    }
    Ok(Bytes::from_owner(BufferedBody { bytes: buffer, _permit: permit }))
}

/// Drains the body of a rejected request so that a client that is still sending receives the response. Closing a socket
/// with unread data makes the kernel reset the connection, which loses the response. If the remainder is too long, too
/// slow or not sent yet (`Expect: 100-continue`), the connection is closed after the response.
pub(super) async fn discard(
    body: impl Stream<Item = Result<impl Buf, warp::Error>> + Send,
    headers: &HeaderMap,
    limits: &Limits,
    rejection: ApiError,
) -> ApiError {
    if headers.contains_key(header::EXPECT) || declared_length(headers) > limits.discarded_bytes {
        return rejection.close_connection();
    }
    let deadline = Instant::now() + limits.body_read_timeout;
    let mut body = pin!(body);
    let mut discarded = 0;
    loop {
        match next_chunk(&mut body, deadline, limits).await {
            Ok(None) => return rejection,
            Ok(Some(chunk)) => discarded += chunk.remaining() as u64,
            Err(_) => return rejection.close_connection(),
        }
        if discarded > limits.discarded_bytes {
            return rejection.close_connection();
        }
    }
}

async fn next_chunk<B: Buf>(
    body: &mut (impl Stream<Item = Result<B, warp::Error>> + Unpin),
    deadline: Instant,
    limits: &Limits,
) -> Result<Option<B>, ApiError> {
    match timeout_at(deadline, body.next()).await {
        Ok(chunk) => chunk.transpose().map_err(|error| {
            ApiError::bad_request(format!("cannot read the body; it is truncated or has malformed chunks: {error}"))
                .close_connection()
        }),
        Err(_) => {
            let message = format!("the body did not arrive within {} ms", limits.body_read_timeout.as_millis());
            Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, message).close_connection())
        }
    }
}

/// Returns the `Content-Length`, or 0 if the header is missing (chunked bodies). The HTTP server has already rejected
/// non-numeric values.
fn declared_length(headers: &HeaderMap) -> u64 {
    headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0)
}

/// Parses a JSON object. `shape` describes the expected format in error messages. Deep nesting cannot overflow the
/// stack: serde_json limits the depth to 128, and skips raw values without recursion.
pub(super) fn parse_object<T: DeserializeOwned>(body: &[u8], shape: &str) -> Result<T, ApiError> {
    let text = text::decode(body).map_err(|error| ApiError::bad_request(format!("the body {error}")))?;
    match text.trim_start_matches([' ', '\t', '\r', '\n']).chars().next() {
        None => return Err(ApiError::bad_request(format!("the body is empty; expected a JSON object: {shape}"))),
        // Reject arrays explicitly, because serde would accept one as a struct.
        Some('[') => {
            return Err(ApiError::bad_request(format!("the body is a JSON array; expected a JSON object: {shape}")));
        }
        Some('"') => {
            let message = format!("the body is a JSON string; expected a JSON object: {shape}");
            return Err(ApiError::bad_request(message));
        }
        Some(_) => {}
    }
    serde_json::from_str(&text).map_err(|error| {
        if let Some(hint) = text::strimzi_hint(&text) {
            return ApiError::bad_request(format!("the body {hint}"));
        }
        let (problem, hint) = match error.is_data() {
            true => (format!("does not have the expected shape, {shape}"), ""),
            false => ("is not valid JSON".to_owned(), text::json_hint(&text, &error)),
        };
        ApiError::bad_request(format!("the body {problem}: {}{hint}", text::json_error(&error)))
    })
}

impl<'de> Deserialize<'de> for ConnectorConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SettingsVisitor;
        impl<'de> Visitor<'de> for SettingsVisitor {
            type Value = ConnectorConfig;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object that maps setting names to values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ConnectorConfig, A::Error> {
                let mut settings = BTreeMap::new();
                while let Some(key) = map.next_key::<String>()? {
                    let value = setting_to_string(&key, map.next_value::<&RawValue>()?).map_err(A::Error::custom)?;
                    // As in Java, the last value of a repeated key wins.
                    settings.insert(key, value);
                }
                Ok(ConnectorConfig(settings))
            }
        }
        deserializer.deserialize_map(SettingsVisitor)
    }
}

/// Converts the JSON value of a setting to a string.
fn setting_to_string(key: &str, value: &RawValue) -> Result<Option<String>, String> {
    let raw = value.get();
    match raw.as_bytes().first() {
        Some(b'{') => Err(format!("the setting {key:?} is an object; expected a string, number, boolean or null")),
        Some(b'[') => {
            Err(format!("the setting {key:?} is an array; write a list as a comma-separated string, such as \"a,b\""))
        }
        Some(b'"') => match serde_json::from_str(raw) {
            Ok(text) => Ok(Some(text)),
            Err(error) => Err(format!("the setting {key:?} cannot be read: {error} of its value")),
        },
        _ => Ok((raw != "null").then(|| raw.to_owned())),
    }
}

#[cfg(test)]
mod tests;
