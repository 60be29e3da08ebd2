//! Connects to issuers and cloud services as a JVM would: with its trust store and proxy properties.

use std::time::Duration;

use connect_http::{Client, Options, Request, Response, Tls};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::settings::{Name, Setting, non_empty};
use crate::{Props, TokenError, jwt};

pub(crate) const FORM: &str = "application/x-www-form-urlencoded";
/// Everything but the unreserved characters of RFC 3986, which is also what AWS signatures require.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The maximum length of a server's explanation in an error message.
const MAX_EXPLANATION_CHARS: usize = 300;
/// The length from which a part of a secret counts as leaked.
const SECRET_FRAGMENT_BYTES: usize = 8;

/// Certificates, or a key with its certificates.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Store {
    Pem(String),
    /// A PEM, JKS or PKCS12 file.
    File {
        path: Setting,
        password: String,
    },
}

impl Store {
    /// Selects inline PEM if there is any, and otherwise the file.
    pub fn new(pem: Option<Setting>, path: Option<Setting>, password: Option<Setting>) -> Option<Store> {
        let password = password.map(|password| password.value).unwrap_or_default();
        pem.map(|pem| Store::Pem(pem.value)).or(path.map(|path| Store::File { path, password }))
    }

    pub fn path(&self) -> Option<&Setting> {
        match self {
            Store::Pem(_) => None,
            Store::File { path, .. } => Some(path),
        }
    }

    fn to_pem(
        &self,
        convert: impl Fn(&[u8], &str) -> Result<String, connect_keystores::StoreError>,
    ) -> Result<String, TokenError> {
        match self {
            Store::Pem(pem) => Ok(with_line_breaks(pem)),
            Store::File { path, password } => match path.read()? {
                store if connect_keystores::is_store(&store) => convert(&store, password).map_err(|e| path.unusable(e)),
                pem => Ok(String::from_utf8_lossy(&pem).into_owned()),
            },
        }
    }
}

/// Restores the lines of PEM text, which a properties file or JAAS option often replaces with spaces.
fn with_line_breaks(pem: &str) -> String {
    let parts = pem.split("-----").enumerate().map(|(index, part)| match index % 2 {
        1 => format!("-----{part}-----\n"),
        _ => part.split_whitespace().flat_map(|line| [line, "\n"]).collect(),
    });
    parts.collect()
}

/// The settings for requests to one service. Files are read for each request, so they can be replaced.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Connection {
    pub trust: Option<Store>,
    pub identity: Option<Store>,
    pub key_password: String,
    pub verify_hostname: bool,
    pub connect_timeout: Duration,
    pub read_timeout: Duration,
    /// Whether to honour `HTTPS_PROXY` and related variables, as the AWS SDK does and other Java code does not.
    pub proxy_from_variables: bool,
    proxy_properties: Props,
}

impl Connection {
    pub fn new(properties: &Props) -> Connection {
        let get = |name: &str| Setting::get(properties, name, Name::Process);
        let is_proxy = |name: &str| name.starts_with("http.") || name.starts_with("https.");
        Connection {
            trust: Store::new(None, get("javax.net.ssl.trustStore"), get("javax.net.ssl.trustStorePassword")),
            identity: None,
            key_password: String::new(),
            verify_hostname: true,
            connect_timeout: Duration::from_secs(10),
            read_timeout: Duration::from_secs(20),
            proxy_from_variables: false,
            proxy_properties: properties.clone().into_iter().filter(|(name, _)| is_proxy(name)).collect(),
        }
    }

    /// Returns the settings for a cloud metadata service, which is either nearby or absent.
    pub fn for_metadata() -> Connection {
        let (connect_timeout, read_timeout) = (Duration::from_secs(2), Duration::from_secs(5));
        Connection { connect_timeout, read_timeout, ..Connection::new(&Props::new()) }
    }

    /// Sends the request that `build` creates for `url`.
    pub fn send(&self, url: &str, build: impl FnOnce(&str) -> Request) -> Result<Response, TokenError> {
        let parsed = connect_http::parse_url(url)?;
        let client = Client::new(Options {
            connect_timeout: self.connect_timeout,
            timeout: self.connect_timeout + self.read_timeout,
            use_proxy: self.proxy_from_variables,
            proxy: proxy(&self.proxy_properties, parsed.scheme(), parsed.host_str().unwrap_or_default()),
            tls: if parsed.scheme() == "https" { self.tls()? } else { Tls::default() },
            ..Options::default()
        });
        Ok(client?.send(build(url))?)
    }

    fn tls(&self) -> Result<Tls, TokenError> {
        let trusted_pem = self.trust.as_ref().map(|store| store.to_pem(connect_keystores::trusted)).transpose()?;
        let identity_pem = self.identity.as_ref().map(|store| self.identity_pem(store)).transpose()?;
        Ok(Tls { trusted_pem, identity_pem, skip_hostname_verification: !self.verify_hostname, ..Tls::default() })
    }

    fn identity_pem(&self, store: &Store) -> Result<String, TokenError> {
        let pem = store.to_pem(|store, password| connect_keystores::identity(store, password, &self.key_password))?;
        let key = jwt::private_key(pem.as_bytes(), &self.key_password).ok();
        let Some(key) = key.and_then(|key| key.private_key_to_pem_pkcs8().ok()) else {
            return Err(
                TokenError::permanent("cannot read the client key").check("ssl.keystore.* and ssl.key.password")
            );
        };
        // The first key counts, so the original may stay.
        Ok(String::from_utf8_lossy(&key).into_owned() + &pem)
    }
}

/// Returns the proxy that the JVM's networking properties select for a host.
fn proxy(properties: &Props, scheme: &str, host: &str) -> Option<String> {
    let proxy = non_empty(properties, &format!("{scheme}.proxyHost"))?;
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(suffix), _) => suffix.strip_suffix('*').map_or(host.ends_with(suffix), |middle| host.contains(middle)),
        (None, Some(prefix)) => host.starts_with(prefix),
        (None, None) => host == pattern,
    };
    let exceptions = non_empty(properties, "http.nonProxyHosts").unwrap_or_default().to_ascii_lowercase();
    let default_port = if scheme == "https" { "443" } else { "80" };
    let port = non_empty(properties, &format!("{scheme}.proxyPort")).unwrap_or(default_port);
    (!exceptions.split('|').map(str::trim).any(matches)).then(|| format!("http://{proxy}:{port}"))
}

/// Encodes a segment of a path, or a name or value of a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Encodes a form body or a query.
pub fn form(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect::<Vec<_>>().join("&")
}

/// Formats a URL for a message.
pub(crate) fn shown(url: &str) -> String {
    connect_http::parse_url(url).map_or("an invalid URL".to_owned(), |url| connect_http::without_secrets(&url))
}

/// Describes an error response. Each of the server's `explanations` is included unless it repeats part of a secret.
pub fn rejection(url: &str, response: &Response, explanations: &[&str], secrets: &[&str]) -> TokenError {
    let mut message = format!("{} responded with status {}", shown(url), response.status);
    for explanation in explanations.iter().filter(|text| !text.is_empty()) {
        let text = explanation.chars().map(|c| if c.is_control() { ' ' } else { c });
        let text: String = text.take(MAX_EXPLANATION_CHARS).collect();
        if !secrets.iter().any(|secret| repeats(&text, secret) || repeats(&text, &encode(secret))) {
            message = format!("{message}: {}", text.trim().trim_end_matches('.'));
        }
    }
    TokenError { message, retriable: response.is_retriable() }
}

fn repeats(text: &str, secret: &str) -> bool {
    let length = secret.len().min(SECRET_FRAGMENT_BYTES);
    let is_in_text = |fragment: &[u8]| text.as_bytes().windows(length).any(|window| window == fragment);
    length > 0 && secret.as_bytes().windows(length).any(is_in_text)
}

/// Returns the JSON body of a successful response, or an error with the explanation that RFC 6749 defines.
pub fn json_body(url: &str, response: &Response, secrets: &[&str]) -> Result<Value, TokenError> {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if !response.is_success() {
        let explanations = [&body["error"], &body["error_description"], &body["error"]["message"]];
        return Err(rejection(url, response, &explanations.map(|text| text.as_str().unwrap_or_default()), secrets));
    }
    match body.is_object() {
        true => Ok(body),
        false => Err(TokenError::retriable(format!("the response from {} is not a JSON object", shown(url)))),
    }
}

/// Returns a required text field of a response.
pub(crate) fn field<'a>(url: &str, body: &'a Value, name: &str) -> Result<&'a str, TokenError> {
    let text = body[name].as_str().map(str::trim).filter(|text| !text.is_empty());
    text.ok_or_else(|| TokenError::permanent(format!("the response from {} has no {name}", shown(url))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::props;

    #[test]
    fn selects_the_proxy_as_a_jvm_does() {
        let properties = props(&[("https.proxyHost", "proxy"), ("http.nonProxyHosts", "*.Local|10.*|issuer")]);
        assert_eq!(proxy(&properties, "https", "example.com").as_deref(), Some("http://proxy:443"));
        for (scheme, host) in
            [("http", "example.com"), ("https", "a.local"), ("https", "10.0.0.1"), ("https", "issuer")]
        {
            assert_eq!(proxy(&properties, scheme, host), None, "{host}");
        }
    }

    #[test]
    fn omits_explanations_that_repeat_a_secret() {
        let response = Response { status: 401, headers: Vec::new(), body: Vec::new() };
        let explanations = ["invalid_client", "bad: correct-ho...", "got a%2Fb", "try\nagain."];
        let error = rejection("https://u:p@host/t?key=k", &response, &explanations, &["correct-horse", "a/b", ""]);
        assert_eq!(error.message, "https://host/t responded with status 401: invalid_client: try again");
    }

    #[test]
    fn restores_the_lines_of_inline_pem() {
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\nBBBB\n-----END CERTIFICATE-----\n".repeat(2);
        assert_eq!(with_line_breaks(&pem.replace('\n', " ")), pem);
        assert_eq!(with_line_breaks(&pem), pem);
    }
}
