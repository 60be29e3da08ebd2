//! Defines the REST bodies for worker information, loggers, generic messages and errors.

use serde::{Deserialize, Serialize};

use crate::lenient;

/// The response header with the age in milliseconds of the worker's view of the cluster. It is present only if the view
/// is outdated.
pub const VIEW_AGE_HEADER: &str = "view-age-ms";

/// The request header that, with the value `true`, gets connect-node's additional fields and status codes from the
/// endpoints that Kafka Connect has too.
pub const EXTENDED_RESPONSE_HEADER: &str = "extended-response";

/// The response to `GET /`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerInfo {
    /// The Kafka Connect version whose API the worker implements.
    pub version: String,
    /// The commit that the worker was built from.
    pub commit: String,
    pub kafka_cluster_id: String,
}

/// The response to `GET /health`, whatever the HTTP status code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthResponse {
    /// `healthy`, `starting`, `suspended` or `unhealthy`.
    pub status: String,
    pub message: String,
}

/// The response to `GET /admin/loggers/{name}`. `GET /admin/loggers` returns a map from logger names to this type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoggerInfo {
    /// A Log4j level, such as `INFO`.
    pub level: String,
    /// The time of the latest change, or `None` if the level has not changed since the worker started.
    pub last_modified: Option<u64>,
}

/// The body of `PUT /admin/loggers/{name}`. Unlike in other requests, unknown fields are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SetLoggerLevelRequest {
    pub level: String,
}

/// A confirmation, such as the response to an offset change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageResponse {
    pub message: String,
}

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ErrorResponse {
    /// The HTTP status code.
    pub error_code: u16,
    /// The error message. It is empty if a Java worker reports an exception that has no message.
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub message: String,
}
