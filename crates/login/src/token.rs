//! Tokens, and the interface of their sources.

use std::fmt;

use crate::Props;

/// A bearer token. Its `Debug` output omits the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub value: String,
    /// The expiry time in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
    /// The name of the token's owner, for logs. It is never empty.
    pub principal: String,
    /// The SASL extensions to send with the token.
    pub extensions: Props,
}

impl Token {
    pub(crate) fn new(value: String, expires_at_ms: i64, principal: Option<&str>) -> Token {
        let principal = principal.filter(|name| !name.is_empty()).unwrap_or("unknown").to_owned();
        Token { value, expires_at_ms, principal, extensions: Props::new() }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("principal", &self.principal)
            .field("expires_at_ms", &self.expires_at_ms)
            .finish_non_exhaustive()
    }
}

/// The reason why there is no token. The message names the settings to check, and contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TokenError {
    pub message: String,
    /// Whether the problem is likely to end by itself, as an outage does and a wrong secret does not.
    pub retriable: bool,
}

impl TokenError {
    pub fn permanent(message: impl Into<String>) -> TokenError {
        TokenError { message: message.into(), retriable: false }
    }

    pub fn retriable(message: impl Into<String>) -> TokenError {
        TokenError { message: message.into(), retriable: true }
    }

    /// Appends the settings that the user should check.
    pub(crate) fn check(self, settings: &str) -> TokenError {
        TokenError { message: format!("{}; check {settings}", self.message), ..self }
    }
}

impl From<connect_http::Error> for TokenError {
    fn from(error: connect_http::Error) -> TokenError {
        TokenError { message: error.to_string(), retriable: error.is_retriable() }
    }
}

/// Something that issues tokens.
pub trait TokenSource: Send {
    /// Makes one attempt to get a new token. It may block, but only for a bounded time.
    fn fetch(&mut self) -> Result<Token, TokenError>;
}

/// Returns the time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
