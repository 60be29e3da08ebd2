//! The errors of the client, worded for the user of a command.

const UNTRUSTED: &str = "the worker's certificate is not trusted";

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
    #[error("{message} (HTTP {status} from {url}){}", status_remedy(*.status, .url))]
    Status { url: String, status: u16, message: String },
    #[error(
        "unexpected response from {url}: {cause}{}",
        path_remedy(.url).unwrap_or("; check that this is the URL of a Kafka Connect worker")
    )]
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

    /// Returns whether a connect-node worker does not know the path, as opposed to the connector or topic in it.
    pub fn is_unknown_path(&self) -> bool {
        matches!(self, Error::Status { status: 404, message, .. } if message.starts_with("there is no resource "))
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
        connect_http::Error::Connect { cause, .. } => return Ok(format!("{url} ({})", readable(&cause))),
        connect_http::Error::Transport { cause, .. } => readable(&cause),
        connect_http::Error::Timeout { .. } => "the request timed out".to_owned(),
    };
    if is_repeatable { Ok(format!("{url} ({cause})")) } else { Err(Error::OutcomeUnknown { url: url.into(), cause }) }
}

/// Removes the error numbers and source locations that the operating system and OpenSSL add to a cause.
fn readable(cause: &str) -> String {
    // OpenSSL writes `error:CODE:SSL routines:FUNCTION:REASON:FILE:LINE:`, followed by any finding in parentheses.
    let reason = cause.split_once(":SSL routines:").and_then(|(_, rest)| rest.split(':').nth(1));
    match (reason, cause.strip_suffix(')').and_then(|rest| rest.rsplit_once(" ("))) {
        (Some("certificate verify failed"), Some((_, finding))) => format!("{UNTRUSTED}: {finding}"),
        (Some("certificate verify failed"), None) => UNTRUSTED.to_owned(),
        (Some(reason), _) => format!("the TLS handshake failed: {reason}"),
        (None, _) => cause.split_once(" (os error ").map_or(cause, |(text, _)| text).to_owned(),
    }
}

fn unreachable_remedy(failures: &[String]) -> &'static str {
    let mentions = |text: &str| failures.iter().any(|failure| failure.contains(text));
    if mentions(UNTRUSTED) {
        "check the host name, and pass the certificate of the worker's CA with --ca-cert"
    } else if mentions("certificate") || mentions("unknown ca") {
        "pass a certificate that the worker trusts with --client-cert"
    } else if mentions("wrong version number") || mentions("invalid HTTP version") {
        "check whether the URL should start with http:// or https://"
    } else {
        "check that a worker is running there, or name another with --url or CONNECT_NODE_URL"
    }
}

fn status_remedy(status: u16, url: &str) -> &'static str {
    match status {
        300..=399 => "; redirects are not followed, so pass the final URL",
        401 => "; set CONNECT_NODE_TOKEN, or put USER:PASSWORD@ before the host in the URL",
        404 => path_remedy(url).unwrap_or_default(),
        _ => "",
    }
}

/// Recognizes a URL that was copied from a `curl` command or a browser. The same path can also be a proxy's prefix.
fn path_remedy(url: &str) -> Option<&'static str> {
    let (_, path) = url.split_once("://")?.1.rsplit_once('/')?;
    match path {
        "connectors" => Some("; try the URL without /connectors"),
        "ui" => Some("; try the URL without /ui"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_lose_their_codes_and_source_locations() {
        for (cause, expected) in [
            ("Connection refused (os error 111)", "Connection refused"),
            (
                "error:0A00010B:SSL routines:ssl3_get_record:wrong version number:../ssl/record/ssl3_record.c:350:",
                "the TLS handshake failed: wrong version number",
            ),
            (
                "error:0A000086:SSL routines:verify:certificate verify failed:../ssl/a.c:1889: (hostname mismatch)",
                "the worker's certificate is not trusted: hostname mismatch",
            ),
        ] {
            assert_eq!(readable(cause), expected);
        }
    }

    #[test]
    fn only_a_path_is_mistaken_for_a_resource() {
        assert_eq!(path_remedy("http://a:1/connectors"), Some("; try the URL without /connectors"));
        assert_eq!([path_remedy("http://connectors"), path_remedy("http://a/connect")], [None; 2]);
    }
}
