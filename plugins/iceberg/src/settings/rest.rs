//! Parses the address and the login of a REST catalog. No error quotes a value.

use std::time::Duration;

use connect_api::{ParsedConfig, Props};
use reqwest::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING};
use url::Url;

use super::{
    AUDIENCE, AUTH_TYPE, CREDENTIAL, HEADER_PREFIX, OAUTH_URI, PREFIX, Parsed, RESOURCE, SCOPE, SIGNING_NAME,
    SIGNING_REGION, SIGV4_ENABLED, TIMEOUT, TOKEN, URI, WAREHOUSE, invalid, millis, value,
};

#[derive(Clone)]
pub(crate) struct RestSettings {
    pub uri: Url,
    pub warehouse: Option<String>,
    pub prefix: Option<String>,
    pub headers: HeaderMap,
    pub timeout: Duration,
    pub auth: Auth,
}

#[derive(Clone)]
pub(crate) enum Auth {
    None,
    Token(String),
    OAuth2 {
        client_id: Option<String>,
        client_secret: String,
        server: Option<Url>,
        scope: String,
        audience: Option<String>,
        resource: Option<String>,
    },
    /// Uses the store's AWS login.
    SigV4 {
        service: String,
        region: Option<String>,
    },
}

impl RestSettings {
    pub(super) fn parse(config: &ParsedConfig, props: &Props) -> Parsed<RestSettings> {
        Ok(RestSettings {
            uri: url(props, URI)?.ok_or_else(|| invalid(URI, "a REST catalog requires this setting"))?,
            warehouse: owned(props, WAREHOUSE),
            prefix: owned(props, PREFIX),
            headers: headers(props)?,
            timeout: millis(config, TIMEOUT),
            auth: auth(config, props)?,
        })
    }
}

/// Parses a URL that messages may show, because it has no login and no parameters.
pub(crate) fn http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && !text.contains(['@', '?', '#']))
}

fn owned(props: &Props, name: &str) -> Option<String> {
    value(props, name).map(str::to_owned)
}

fn url(props: &Props, name: &str) -> Parsed<Option<Url>> {
    let reason = "must be an http:// or https:// URL without a user name, a password or a query";

    value(props, name).map(|text| http_url(text).ok_or_else(|| invalid(name, reason))).transpose()
}

fn header_value(setting: &str, text: &str) -> Parsed<HeaderValue> {
    let parsed = HeaderValue::from_str(text).ok().filter(|_| text.is_ascii());
    let mut value = parsed.ok_or_else(|| invalid(setting, "must have only printable ASCII characters"))?;

    value.set_sensitive(true);
    Ok(value)
}

fn headers(props: &Props) -> Parsed<HeaderMap> {
    let mut headers = HeaderMap::new();

    for (setting, text) in props {
        let Some(name) = setting.strip_prefix(HEADER_PREFIX) else { continue };

        // With another host, a signature would be valid for a server other than its recipient.
        let name = HeaderName::try_from(name).ok().filter(|it| ![HOST, CONTENT_LENGTH, TRANSFER_ENCODING].contains(it));
        let name = name.ok_or_else(|| invalid(setting, "this header cannot be set; remove it"))?;
        let value = header_value(setting, text.trim())?;

        headers.try_insert(name, value).map_err(|_| invalid(setting, "there are too many headers"))?;
    }
    Ok(headers)
}

fn auth(config: &ParsedConfig, props: &Props) -> Parsed<Auth> {
    let default_type = if config.bool(SIGV4_ENABLED) { "sigv4" } else { "oauth2" };
    let auth_type = value(props, AUTH_TYPE).unwrap_or(default_type).to_ascii_lowercase();

    match (&*auth_type, value(props, TOKEN), value(props, CREDENTIAL)) {
        ("none" | "oauth2", None, None) => Ok(Auth::None),
        ("oauth2", Some(token), None) => header_value(TOKEN, token).map(|_| Auth::Token(token.to_owned())),
        ("oauth2", None, Some(credential)) => oauth(credential, config, props),
        ("oauth2", ..) => Err(invalid(TOKEN, format!("cannot be combined with {CREDENTIAL}; remove one of them"))),
        ("sigv4", None, None) => sigv4(config, props),
        ("none" | "sigv4", token, _) => {
            let setting = if token.is_some() { TOKEN } else { CREDENTIAL };
            Err(invalid(setting, format!("has no effect with the login type {auth_type}; remove it")))
        }
        _ => Err(invalid(AUTH_TYPE, "must be none, oauth2 or sigv4")),
    }
}

fn oauth(credential: &str, config: &ParsedConfig, props: &Props) -> Parsed<Auth> {
    let (client_id, client_secret) = credential.split_once(':').unwrap_or(("", credential));

    Ok(Auth::OAuth2 {
        client_id: Some(client_id.to_owned()).filter(|id| !id.is_empty()),
        client_secret: client_secret.to_owned(),
        server: url(props, OAUTH_URI)?,
        scope: config.string(SCOPE).to_owned(),
        audience: owned(props, AUDIENCE),
        resource: owned(props, RESOURCE),
    })
}

fn sigv4(config: &ParsedConfig, props: &Props) -> Parsed<Auth> {
    let identifier = |setting: &str, text: &str| {
        let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        is_valid.then(|| text.to_owned()).ok_or_else(|| invalid(setting, "must consist of letters, digits and hyphens"))
    };

    let service = identifier(SIGNING_NAME, config.string(SIGNING_NAME))?;
    let region = value(props, SIGNING_REGION).map(|region| identifier(SIGNING_REGION, region)).transpose()?;

    Ok(Auth::SigV4 { service, region })
}
