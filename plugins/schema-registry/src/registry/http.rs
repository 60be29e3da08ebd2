//! Sends HTTP requests to the schema registry, with failover between URLs and bounded retries. All calls block, because
//! converters are synchronous.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{ConnectError, HealthReporter, Result};
use connect_http::{Client, Error, Method, Options, Request, Tls, Url};
use connect_login::{Login, SharedToken};

use super::tls;

/// The maximum response size in bytes. A registry stores its schemas in Kafka records, which rarely exceed 1 MB.
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const ACCEPT: &str = "application/vnd.schemaregistry.v1+json, application/vnd.schemaregistry+json, application/json";

/// One URL of the registry.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The URL without credentials or a trailing slash.
    pub url: String,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
}

/// The retry policy for requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of retries.
    pub count: u32,
    /// The maximum backoff before the first retry. It doubles with each retry.
    pub wait: Duration,
    /// The upper limit of the backoff.
    pub max_wait: Duration,
}

impl RetryPolicy {
    /// Returns the backoff after `retry_count` retries. `jitter` is between 0 and 1, and spreads out the requests of
    /// many tasks.
    fn backoff(&self, retry_count: u32, jitter: f64) -> Duration {
        connect_backoff::exponential(self.wait, retry_count.min(30), self.max_wait).mul_f64(jitter.clamp(0.0, 1.0))
    }
}

/// The connection settings for the registry.
pub struct HttpSettings {
    /// The registry URLs. There is at least one.
    pub endpoints: Vec<Endpoint>,
    /// The index of the endpoint to try first.
    pub first: usize,
    pub tls: Tls,
    /// The source of bearer tokens, which replace the credentials of the endpoints.
    pub login: Option<Login>,
    /// Extra headers for each request. They override built-in headers of the same name.
    pub headers: Vec<(String, String)>,
    pub connect_timeout: Duration,
    pub read_timeout: Duration,
    pub retries: RetryPolicy,
    /// The host and port of the HTTP proxy.
    pub proxy: Option<(String, u16)>,
}

/// An HTTP response from the registry.
#[derive(Debug)]
pub struct RegistryResponse {
    pub status: u16,
    /// The unparsed body.
    pub body: Bytes,
    /// The URL of the endpoint that responded.
    pub url: String,
}

/// Why a request to one endpoint failed.
pub enum RequestError {
    /// The same request may succeed later or on another endpoint.
    Transient(String),
    /// This client does not retry the request. The error's kind may still let the task retry it.
    Permanent(ConnectError),
}

/// An HTTP client for the endpoints of one registry.
pub struct HttpClient {
    client: Client,
    options: Options,
    /// Replaces `client` while connections are reused.
    kept_client: Option<Client>,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint to use next, normally the last one that responded.
    current: usize,
    headers: Vec<(String, String)>,
    retries: RetryPolicy,
    token: Option<SharedToken>,
    token_timeout: Duration,
    /// Overrides the configured timeouts of a request.
    timeout: Option<Duration>,
    health: HealthReporter,
}

impl HttpClient {
    /// Creates a client without connecting to the registry.
    pub fn new(settings: HttpSettings) -> Result<HttpClient> {
        let HttpSettings { endpoints, first, tls, login, headers, connect_timeout, read_timeout, retries, proxy } =
            settings;
        let options = Options {
            connect_timeout,
            timeout: connect_timeout + read_timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
            // As in Java, the environment's proxy is ignored.
            use_proxy: false,
            proxy: proxy.map(|(host, port)| proxy_url(&host, port)).transpose()?,
            tls,
        };
        let client = Client::new(options.clone()).map_err(|error| tls::invalid_config("the certificates", error))?;
        let current = first % endpoints.len().max(1);
        let token = login.as_ref().map(Login::share);
        Ok(HttpClient {
            client,
            options,
            kept_client: None,
            endpoints,
            current,
            headers,
            retries,
            token,
            token_timeout: read_timeout,
            timeout: None,
            health: HealthReporter::default(),
        })
    }

    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub fn set_health(&mut self, health: HealthReporter) {
        self.health = health;
    }

    /// Sets the time that each request may take, or restores the configured timeouts.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) {
        self.timeout = timeout;
    }

    /// Sets whether connections are reused. By default they are not, because most converters send few requests.
    pub fn set_keep_alive(&mut self, keep_alive: bool) {
        if keep_alive != self.kept_client.is_some() {
            self.kept_client = keep_alive.then(|| Client::keeping_connection(self.options.clone()).ok()).flatten();
        }
    }

    /// Switches to the next endpoint.
    pub fn fail_over(&mut self) {
        self.current = (self.current + 1) % self.endpoints.len();
    }

    /// Sends a request to this path, using POST if there is a body. Each attempt tries all endpoints.
    pub fn call(&mut self, path: &str, body: Option<&[u8]>) -> Result<RegistryResponse> {
        let urls: Vec<&str> = self.endpoints.iter().map(|endpoint| endpoint.url.as_str()).collect();
        let _waiting = self.health.waiting_for(format!("a response from the schema registry at {}", urls.join(", ")));

        let mut retry_count = 0;
        loop {
            self.update_token()?;
            let mut failures = Vec::with_capacity(self.endpoints.len());
            for _ in 0..self.endpoints.len() {
                let endpoint = &self.endpoints[self.current];
                match self.try_endpoint(endpoint, path, body) {
                    Ok(response) => return Ok(response),
                    Err(RequestError::Permanent(error)) => return Err(error),
                    Err(RequestError::Transient(reason)) => failures.push(format!("{}: {reason}", endpoint.url)),
                }
                self.fail_over();
            }
            let reason = failures.join("; ");
            if retry_count >= self.retries.count {
                let attempts = u64::from(retry_count) + 1;
                return Err(ConnectError::retriable(format!(
                    "the schema registry is unavailable (attempts: {attempts}): {reason}"
                )));
            }
            let wait = self.retries.backoff(retry_count, fastrand::f64());
            tracing::warn!(wait_ms = wait.as_millis(), "the schema registry is unavailable; retrying: {reason}");
            thread::sleep(wait.max(Duration::from_millis(10)));
            retry_count += 1;
        }
    }

    /// Fails with a retriable error, like a registry that rejects the credentials, so that no record is skipped.
    pub fn update_token(&mut self) -> Result<()> {
        let Some(token) = &self.token else { return Ok(()) };
        let token = token.wait(self.timeout.unwrap_or(self.token_timeout));
        let token = token
            .map_err(|error| ConnectError::retriable(format!("cannot get a token for the schema registry: {error}")))?;
        for endpoint in &mut self.endpoints {
            endpoint.authorization = Some(format!("Bearer {}", token.value));
        }
        Ok(())
    }

    /// Sends a request to one endpoint, without retries.
    pub fn try_endpoint(
        &self,
        endpoint: &Endpoint,
        path: &str,
        body: Option<&[u8]>,
    ) -> std::result::Result<RegistryResponse, RequestError> {
        let response = self.send(endpoint, path, body).map_err(|error| classify_error(&endpoint.url, error))?;
        if is_transient_status(response.status) {
            let body_text = String::from_utf8_lossy(&response.body);
            return Err(RequestError::Transient(format!(
                "status {}: {}",
                response.status,
                truncate_message(&body_text)
            )));
        }
        Ok(response)
    }

    fn send(
        &self,
        endpoint: &Endpoint,
        path: &str,
        body: Option<&[u8]>,
    ) -> std::result::Result<RegistryResponse, Error> {
        let default_headers = [
            ("Accept", Some(ACCEPT)),
            ("Authorization", endpoint.authorization.as_deref()),
            ("Content-Type", body.map(|_| CONTENT_TYPE)),
        ];
        let is_overridden = |name: &str| self.headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
        let default_headers = default_headers
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .filter(|(name, _)| !is_overridden(name));
        let custom_headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let request = Request::new(method, &format!("{}{path}", endpoint.url), body.map(<[u8]>::to_vec));
        let request = default_headers.chain(custom_headers).fold(request, |it, (name, value)| it.header(name, value));

        let client = self.kept_client.as_ref().unwrap_or(&self.client);
        let response = client.send(request.timeout(self.timeout.unwrap_or(self.options.timeout)))?;

        Ok(RegistryResponse { status: response.status, body: response.body.into(), url: endpoint.url.clone() })
    }
}

/// The host may start with `USER:PASSWORD@`.
fn proxy_url(host: &str, port: u16) -> Result<String> {
    let invalid = |_| ConnectError::config("proxy.host is not a valid host name").with_setting("proxy.host");

    Url::parse(&format!("http://{host}:{port}")).map(String::from).map_err(invalid)
}

/// Returns whether a request that got this status may succeed if it is retried.
fn is_transient_status(status: u16) -> bool {
    matches!(status, 408 | 429 | 500..=599)
}

/// Classifies a transport error as transient or permanent. The message contains no credentials, because `url` has none.
fn classify_error(url: &str, error: Error) -> RequestError {
    match error {
        Error::Connect { cause, is_untrusted: true, .. } => RequestError::Permanent(ConnectError::config(format!(
            "cannot establish a TLS connection to the schema registry at {url}: its certificate is not trusted: \
             {cause}; set schema.registry.ssl.truststore.* to trust it, or set \
             schema.registry.ssl.endpoint.identification.algorithm to an empty value to disable host name verification"
        ))),
        Error::TooLarge { .. } => RequestError::Permanent(ConnectError::retriable(format!(
            "the response from the schema registry at {url} is longer than {MAX_RESPONSE_BYTES} bytes"
        ))),
        Error::Invalid(_) => RequestError::Permanent(ConnectError::config(format!(
            "cannot build a request for the schema registry at {url}; the URL, the credentials or a \
             request.header.* setting contains characters that HTTP does not allow"
        ))),
        Error::Connect { cause, .. } | Error::Transport { cause, .. } => RequestError::Transient(cause),
        Error::Timeout { .. } => RequestError::Transient("the request timed out".into()),
    }
}

/// Truncates a message from the registry, which may contain a whole schema.
pub fn truncate_message(text: &str) -> &str {
    const MAX_MESSAGE_BYTES: usize = 1000;
    text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)].trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let millis = Duration::from_millis;
        let retries = RetryPolicy { count: 9, wait: millis(1000), max_wait: millis(5000) };
        for (retry_count, jitter, expected) in
            [(0, 1.0, 1000), (1, 1.0, 2000), (2, 0.5, 2000), (3, 1.0, 5000), (u32::MAX, 1.0, 5000), (0, 0.0, 0)]
        {
            assert_eq!(retries.backoff(retry_count, jitter), millis(expected), "{retry_count}");
        }
    }

    #[test]
    fn proxy_host_may_have_a_login() {
        assert_eq!(proxy_url("app:p@ss@127.0.0.1", 3128).unwrap(), "http://app:p%40ss@127.0.0.1:3128/");
    }

    #[test]
    fn rejections_are_not_transient() {
        for (status, expected) in [(200, false), (301, false), (404, false), (409, false), (429, true), (503, true)] {
            assert_eq!(is_transient_status(status), expected, "{status}");
        }
    }
}
