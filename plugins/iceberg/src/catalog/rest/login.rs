//! Authenticates requests with a token, OAuth client credentials or SigV4.

use std::time::Duration;

use connect_api::Props;
use connect_http::{AsyncClient, Method, Request, Url};
use connect_object_store::store::Signer;

use super::client::{Headers, endpoint, with_headers};
use super::renewable::{Expiring, Renewable};
use super::response::{blame, transport_error};
use crate::error::{ErrorKind, Result};
use crate::settings::{AUTH_TYPE, Auth, CREDENTIAL, OAUTH_URI, RestSettings, SCOPE, TOKEN, URI};

pub(super) enum Login {
    None,
    Token(String),
    OAuth(Box<OAuth>),
    SigV4(Box<Signer>),
}

/// Unlike `connect_login::SharedToken`, this replaces a token as soon as the server rejects it.
pub(super) struct OAuth {
    url: Url,
    url_setting: &'static str,
    request: Request,
    secrets: Vec<String>,
    authorization: Renewable<Headers>,
}

impl Login {
    /// `headers` are the user's headers for the catalog.
    pub fn new(settings: &RestSettings, store: &Props, headers: &Headers) -> Result<Login> {
        match &settings.auth {
            Auth::None => Ok(Login::None),
            Auth::Token(token) => Ok(Login::Token(token.clone())),
            Auth::SigV4 { service, region } => Ok(Login::SigV4(Signer::new(store, service, region.as_deref())?.into())),
            Auth::OAuth2 { client_id, client_secret, server, scope, audience, resource } => {
                let mut fields = vec![
                    ("grant_type", "client_credentials"),
                    ("client_id", client_id.as_deref().unwrap_or_default()),
                    ("client_secret", client_secret),
                    ("scope", scope),
                    ("audience", audience.as_deref().unwrap_or_default()),
                    ("resource", resource.as_deref().unwrap_or_default()),
                ];
                fields.retain(|(_, value)| !value.is_empty());

                let url = server.clone().unwrap_or_else(|| endpoint(&settings.uri, "v1/oauth/tokens", &[]));
                let form = connect_login::form(&fields);
                let mut request = Request::post(url.as_str(), "application/x-www-form-urlencoded", form);

                // Polaris selects its realm by a header. Other servers must not see the catalog's headers.
                if url.origin() == settings.uri.origin() {
                    request = with_headers(request, headers);
                }

                Ok(Login::OAuth(Box::new(OAuth {
                    url,
                    url_setting: if server.is_some() { OAUTH_URI } else { URI },
                    request,
                    secrets: secrets(headers).chain([client_secret.clone()]).collect(),
                    authorization: Renewable::empty(),
                })))
            }
        }
    }

    /// Returns the setting to check if the catalog rejects the login.
    pub fn setting(&self) -> &'static str {
        match self {
            Login::None | Login::Token(_) => TOKEN,
            Login::OAuth(_) => CREDENTIAL,
            Login::SigV4(_) => AUTH_TYPE,
        }
    }

    /// Returns the headers that authenticate a request.
    pub async fn headers(&self, http: &AsyncClient, method: &Method, url: &Url, body: &[u8]) -> Result<Headers> {
        match self {
            Login::None => Ok(Headers::new()),
            Login::Token(token) => Ok(bearer(token)),
            Login::OAuth(oauth) => oauth.authorization.get(oauth.fetch(http)).await,
            Login::SigV4(signer) => Ok(signer.sign(method.as_str(), url.as_str(), body).await?.into_iter().collect()),
        }
    }

    /// Discards a rejected token. Returns whether the next request will have another one.
    pub fn discard(&self, rejected: &Headers) -> bool {
        let Login::OAuth(oauth) = self else { return false };

        oauth.authorization.discard_if(|current| current == rejected);
        true
    }
}

impl OAuth {
    async fn fetch(&self, http: &AsyncClient) -> Result<Expiring<Headers>> {
        let response = http.send(self.request.clone()).await;
        let response = response.map_err(|error| transport_error(&error, self.url_setting))?;

        let secrets: Vec<&str> = self.secrets.iter().map(String::as_str).collect();
        let body = connect_login::json_body(self.url.as_str(), &response, &secrets).map_err(|error| {
            let cause = format!("cannot get a token for the catalog: {error}");

            match response.status {
                400 if cause.contains("invalid_scope") => blame(ErrorKind::Denied, &cause, SCOPE),
                400 | 401 | 403 => blame(ErrorKind::Denied, &cause, CREDENTIAL),
                _ if error.retriable => blame(ErrorKind::Unreachable, &cause, self.url_setting),
                _ => blame(ErrorKind::Other, &cause, OAUTH_URI),
            }
        })?;

        let token = body["access_token"].as_str().ok_or_else(|| {
            blame(ErrorKind::Other, &format!("the response from {} has no access_token", self.url), OAUTH_URI)
        })?;

        // Some issuers send the number as a string.
        let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        Ok(Expiring::new(bearer(token), seconds.map(Duration::from_secs)))
    }
}

fn bearer(token: &str) -> Headers {
    Headers::from([("authorization".to_owned(), format!("Bearer {token}"))])
}

/// Returns the values that no message may repeat. The words around a signature occur in AWS's ordinary errors.
pub(super) fn secrets(headers: &Headers) -> impl Iterator<Item = String> {
    let is_public = |name: &str| matches!(name, "host" | "x-amz-date" | "x-iceberg-access-delegation");
    let values = headers.iter().filter(move |(name, _)| !is_public(name)).map(|(_, value)| value);

    values.map(|value| match value.split_once("Signature=") {
        Some((_, signature)) => signature.to_owned(),
        None => value.trim_start_matches("Bearer ").to_owned(),
    })
}
