//! Maps errors to HTTP status codes and defines the error response body.

use warp::http::{HeaderValue, StatusCode, header};
use warp::reply::Response;

use super::responses::{RETRY_AFTER_SECONDS, json};
use crate::service::HerderError;
use connect_access::Forbidden;
use connect_rest_model::{ErrorResponse, VIEW_AGE_HEADER};

/// An error response (Java: `ErrorMessage`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) message: String,
    /// The value of the `Allow` header of a 405 response.
    allow: Option<String>,
    /// The value of the `WWW-Authenticate` header of a 401 response.
    challenge: Option<&'static str>,
    /// The value of the `View-Age-Ms` header.
    view_age_ms: Option<u64>,
    /// Whether to close the connection, because the rest of the request was not read.
    pub(super) close: bool,
    /// Whether the response has a `Retry-After` header although its status does not imply one.
    is_temporary: bool,
}

/// The result of an endpoint.
pub(super) type ApiResult = Result<Response, ApiError>;

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        ApiError {
            status,
            message: message.into(),
            allow: None,
            challenge: None,
            view_age_ms: None,
            close: false,
            is_temporary: false,
        }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn unauthorized(message: impl Into<String>, challenge: &'static str) -> Self {
        ApiError { challenge: Some(challenge), ..ApiError::new(StatusCode::UNAUTHORIZED, message) }
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        ApiError::new(StatusCode::NOT_FOUND, message)
    }

    /// Builds a 405 error. `allow` lists the supported methods for the `Allow` header.
    pub(super) fn method_not_allowed(message: impl Into<String>, allow: String) -> Self {
        ApiError { allow: Some(allow), ..ApiError::new(StatusCode::METHOD_NOT_ALLOWED, message) }
    }

    pub(super) fn unsupported_media_type(message: impl Into<String>) -> Self {
        ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message)
    }

    pub(super) fn with_view_age(self, view_age_ms: Option<u64>) -> Self {
        ApiError { view_age_ms, ..self }
    }

    /// Turns a 503, which Kafka Connect never sends, into a 500 that keeps the `Retry-After` header.
    pub(super) fn unavailable_as_internal_error(self) -> Self {
        match self.status {
            StatusCode::SERVICE_UNAVAILABLE => {
                ApiError { status: StatusCode::INTERNAL_SERVER_ERROR, is_temporary: true, ..self }
            }
            _ => self,
        }
    }

    pub(super) fn close_connection(self) -> Self {
        ApiError { close: true, ..self }
    }

    /// Renders the error as `{"error_code": .., "message": ..}`, where `error_code` is the HTTP status.
    pub(super) fn into_response(self) -> Response {
        let mut response =
            json(self.status, &ErrorResponse { error_code: self.status.as_u16(), message: self.message });
        if let Some(allow) = self.allow.and_then(|allow| HeaderValue::try_from(allow).ok()) {
            response.headers_mut().insert(header::ALLOW, allow);
        }
        if let Some(challenge) = self.challenge {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
        if let Some(age_ms) = self.view_age_ms {
            response.headers_mut().insert(VIEW_AGE_HEADER, age_ms.into());
        }
        if self.is_temporary {
            response.headers_mut().insert(header::RETRY_AFTER, RETRY_AFTER_SECONDS);
        }
        if self.close {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl From<Forbidden> for ApiError {
    fn from(Forbidden(message): Forbidden) -> Self {
        ApiError::new(StatusCode::FORBIDDEN, message)
    }
}

impl From<HerderError> for ApiError {
    fn from(error: HerderError) -> Self {
        let status = match &error {
            HerderError::NotFound(_) => StatusCode::NOT_FOUND,
            HerderError::Forbidden(_) => StatusCode::FORBIDDEN,
            HerderError::BadRequest(_) => StatusCode::BAD_REQUEST,
            HerderError::Conflict(_) => StatusCode::CONFLICT,
            HerderError::PreconditionFailed(_) => StatusCode::PRECONDITION_FAILED,
            HerderError::Busy | HerderError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            HerderError::Timeout | HerderError::Lost | HerderError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };

        ApiError::new(status, error.to_string())
    }
}
