//! The errors of the client, worded for the user of a command.

/// The reason why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The settings or the request are unusable. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// No worker responded, and nothing was changed. There is one description for each worker.
    #[error("cannot reach {}; {}", .0.join(" or "), unreachable_remedy(.0))]
    Unreachable(Vec<String>),
    /// A write was sent, but no worker's response arrived.
    #[error("no response from {url} ({cause}); the change may have been made, so check before you repeat it")]
    OutcomeUnknown { url: String, cause: String },
    /// The response has a status other than 2xx.
    #[error("{message} (HTTP {status} from {url}){}", status_remedy(*.status))]
    Status { url: String, status: u16, message: String },
    #[error("unexpected response from {url}: {cause}; check that this is the URL of a Kafka Connect worker")]
    UnexpectedResponse { url: String, cause: String },
    #[error("{feature} needs connect-node workers, but {url} is a Java worker, whose REST API does not offer this")]
    JavaCluster { url: String, feature: String },
}

impl Error {
    /// Returns the HTTP status, if there was a response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Error::Status { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns whether a read that failed in this way might succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Error::Unreachable(_) | Error::Status { status: 408 | 429 | 502..=504, .. })
    }
}

/// Describes why a worker did not respond, or returns an error if the request must not go to another worker.
pub(crate) fn describe_failure(error: connect_http::Error, url: &str, is_repeatable: bool) -> Result<String, Error> {
    let cause = match error {
        connect_http::Error::Invalid(reason) => return Err(Error::Invalid(reason)),
        connect_http::Error::TooLarge { limit, .. } => {
            return Err(Error::UnexpectedResponse { url: url.into(), cause: format!("it exceeds {limit} bytes") });
        }
        connect_http::Error::Connect { cause, .. } => return Ok(format!("{url} ({})", without_errno(&cause))),
        connect_http::Error::Transport { cause, .. } => without_errno(&cause).to_owned(),
        connect_http::Error::Timeout { .. } => "the request timed out".to_owned(),
    };
    if is_repeatable { Ok(format!("{url} ({cause})")) } else { Err(Error::OutcomeUnknown { url: url.into(), cause }) }
}

fn without_errno(cause: &str) -> &str {
    cause.split_once(" (os error ").map_or(cause, |(text, _)| text)
}

fn unreachable_remedy(failures: &[String]) -> &'static str {
    let mentions = |text: &str| failures.iter().any(|failure| failure.contains(text));
    if mentions("certificate verify failed") {
        "check the host name, and pass the certificate of the worker's CA with --ca-cert"
    } else if mentions("certificate") || mentions("unknown ca") {
        "pass a certificate that the worker trusts with --client-cert"
    } else if mentions("wrong version number") || mentions("invalid HTTP version") {
        "check whether the URL should start with http:// or https://"
    } else {
        "check that a worker is running there, or name another with --url or CONNECT_NODE_URL"
    }
}

fn status_remedy(status: u16) -> &'static str {
    match status {
        300..=399 => "; redirects are not followed, so pass the final URL",
        401 => "; set CONNECT_NODE_TOKEN, or put USER:PASSWORD@ before the host in the URL",
        _ => "",
    }
}
