//! Gets tokens from an OAuth 2.0 token endpoint, a file or a setting. [`kafka`] and [`strimzi`] read the settings of
//! the two Java handlers that do this.

mod assertion;
pub(crate) mod kafka;
pub(crate) mod strimzi;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_http::Request;

use crate::connection::{self, Connection, FORM};
use crate::policy::Access;
use crate::settings::{ConfigError, Name, Setting};
use crate::token::now_ms;
use crate::{Token, TokenError, jwt};
use assertion::Assertion;

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
pub(crate) const JWT_BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
/// The lifetime to assume for a stored token that does not state one, so that a replaced file is noticed.
const OPAQUE_LIFETIME_MS: i64 = 10 * 60 * 1000;

/// A secret that is sent to the issuer or used as the token.
#[derive(Clone, PartialEq, Eq)]
enum Credential {
    Inline(Setting),
    File(Setting),
    Signed(Box<Assertion>),
}

impl Credential {
    fn inline(setting: Setting, access: &mut Access) -> Credential {
        access.secret(&setting);
        Credential::Inline(setting)
    }

    fn file(setting: Setting, access: &mut Access) -> Credential {
        access.credential_file(&setting);
        Credential::File(setting)
    }

    fn name(&self) -> &Name {
        match self {
            Credential::Inline(setting) | Credential::File(setting) => &setting.name,
            Credential::Signed(assertion) => &assertion.key.name,
        }
    }

    fn resolve(&self) -> Result<String, TokenError> {
        match self {
            Credential::Inline(setting) => Ok(setting.value.clone()),
            Credential::File(path) => path.read_text(),
            Credential::Signed(assertion) => assertion.sign(now_ms() / 1000),
        }
    }
}

/// How to find the owner and the expiry time of a token.
#[derive(Clone, PartialEq, Eq)]
struct TokenFormat {
    is_jwt: bool,
    principal_claim: String,
    max_lifetime_ms: Option<i64>,
}

impl TokenFormat {
    /// Returns `None` if neither the token nor `lifetime_ms` says when it expires.
    fn token(&self, value: &str, lifetime_ms: Option<i64>) -> Option<Token> {
        let claims = jwt::claims(value).filter(|_| self.is_jwt).unwrap_or_default();
        let now = now_ms();
        let expires_at_ms = jwt::millis(&claims["exp"]).or(lifetime_ms.map(|lifetime| now + lifetime))?;
        let limit = self.max_lifetime_ms.map_or(i64::MAX, |lifetime| now + lifetime);
        let principal = claims[&self.principal_claim].as_str().or(claims["sub"].as_str());
        Some(Token::new(value.to_owned(), expires_at_ms.min(limit), principal))
    }
}

/// A token that something else obtained.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct StoredToken {
    credential: Credential,
    format: TokenFormat,
}

impl StoredToken {
    pub fn name(&self) -> &Name {
        self.credential.name()
    }

    pub fn fetch(&self) -> Result<Token, TokenError> {
        let value = self.credential.resolve()?;
        let problem = match self.format.token(&value, Some(OPAQUE_LIFETIME_MS)) {
            Some(token) if token.expires_at_ms <= now_ms() => "the token has expired",
            Some(token) if is_bearer_token(&value) => return Ok(token),
            _ => "the token contains spaces, line breaks or characters that are not ASCII",
        };
        let retriable = matches!(self.credential, Credential::File(_));
        Err(TokenError { message: problem.to_owned(), retriable }.check(&self.name().to_string()))
    }
}

fn is_bearer_token(value: &str) -> bool {
    value.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A client's ID and secret for HTTP Basic authentication.
#[derive(Clone, PartialEq, Eq)]
struct Basic {
    id: String,
    secret: String,
    url_encode: bool,
}

impl Basic {
    fn encoded(&self) -> String {
        let part = |text: &str| if self.url_encode { connection::encode(text) } else { text.to_owned() };
        STANDARD.encode(format!("{}:{}", part(&self.id), part(&self.secret)))
    }
}

/// The contents of a token request.
#[derive(Clone, Default, PartialEq, Eq)]
struct Grant {
    fields: Vec<(&'static str, String)>,
    credential: Option<(&'static str, Credential)>,
    basic: Option<Basic>,
    /// The settings to check if the issuer rejects the request.
    suspects: Vec<String>,
}

impl Grant {
    fn new(grant_type: &str) -> Grant {
        Grant { fields: vec![("grant_type", grant_type.to_owned())], ..Grant::default() }
    }

    fn field(mut self, name: &'static str, setting: Option<Setting>) -> Grant {
        if let Some(setting) = setting {
            self.suspects.push(setting.name.to_string());
            self.fields.push((name, setting.value));
        }
        self
    }

    fn credential(mut self, name: &'static str, credential: Credential) -> Grant {
        self.suspects.push(credential.name().to_string());
        Grant { credential: Some((name, credential)), ..self }
    }

    fn client_assertion(mut self, assertion: Credential, kind: Option<Setting>) -> Grant {
        self.fields.push(("client_assertion_type", kind.map_or(ASSERTION_TYPE.to_owned(), |kind| kind.value)));
        self.credential("client_assertion", assertion)
    }

    fn basic(mut self, id: Setting, secret: Option<Setting>, url_encode: bool, access: &mut Access) -> Grant {
        secret.iter().for_each(|secret| access.secret(secret));
        self.suspects.extend([Some(&id), secret.as_ref()].into_iter().flatten().map(|part| part.name.to_string()));
        let secret = secret.map(|secret| secret.value).unwrap_or_default();
        Grant { basic: Some(Basic { id: id.value, secret, url_encode }), ..self }
    }
}

/// A token endpoint, and the request to send to it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    url: Setting,
    grant: Grant,
    connection: Connection,
    accept: &'static str,
    format: TokenFormat,
}

/// Checks the URL of a token endpoint, and records that the login calls it.
fn endpoint_url(url: Setting, access: &mut Access) -> Result<Setting, ConfigError> {
    match connect_http::parse_url(&url.value) {
        Err(_) => Err(url.name.error("must be an http or https URL")),
        Ok(parsed) if !parsed.username().is_empty() || parsed.password().is_some() => {
            Err(url.name.error("must not contain a user name or password"))
        }
        Ok(_) => {
            access.urls.push(url.clone());
            Ok(url)
        }
    }
}

impl Endpoint {
    pub fn shown_url(&self) -> String {
        connection::shown(&self.url.value)
    }

    pub fn fetch(&self) -> Result<Token, TokenError> {
        let (url, grant) = (self.url.value.as_str(), &self.grant);
        let check_url = |error: TokenError| error.check(&self.url.name.to_string());
        let credential = grant.credential.as_ref().map(|(name, source)| source.resolve().map(|value| (*name, value)));
        let credential = credential.transpose()?;
        let fields: Vec<_> = grant.fields.iter().chain(&credential).map(|(name, value)| (*name, &**value)).collect();
        let basic = grant.basic.as_ref().map(Basic::encoded);
        let response = self.connection.send(url, |url| {
            let request = Request::post(url, FORM, connection::form(&fields));
            let request = request.header("Accept", self.accept).header("Cache-Control", "no-cache");
            basic.iter().fold(request, |request, basic| request.header("Authorization", &format!("Basic {basic}")))
        });
        let response = response.map_err(|error| if error.retriable { check_url(error) } else { error })?;
        let secrets =
            [credential.as_ref().map(|(_, value)| value), grant.basic.as_ref().map(|b| &b.secret), basic.as_ref()];
        let secrets: Vec<&str> = secrets.into_iter().flatten().map(String::as_str).collect();
        let body = connection::json_body(url, &response, &secrets).map_err(|error| match response.status {
            400 | 401 | 403 => error.check(&grant.suspects.join(", ")),
            _ => check_url(error),
        })?;
        let value = connection::field(url, &body, "access_token");
        let value = value.or_else(|error| connection::field(url, &body, "id_token").map_err(|_| check_url(error)))?;
        let token = self.format.token(value, jwt::millis(&body["expires_in"])).filter(|_| is_bearer_token(value));
        token.ok_or_else(|| {
            let url = self.shown_url();
            check_url(TokenError::permanent(format!("the token from {url} is malformed or has no expiry time")))
        })
    }
}
