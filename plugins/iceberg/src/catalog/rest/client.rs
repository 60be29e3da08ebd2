//! Sends requests to the address that the settings and the catalog's configuration determine.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::Props;
use connect_http::{AsyncClient, Method, Options, Request, Url};
use serde::Deserialize;
use serde_json::Value;

use super::login::{self, Login};
use super::renewable::{Expiring, Renewable};
use super::response::{DELEGATION_HEADER, Response, blame, transport_error};
use super::store_config::properties;
use crate::error::Result;
use crate::settings::{RestSettings, URI, WAREHOUSE, http_url};

const MAX_RESPONSE_BYTES: usize = 64 << 20;
const VENDED_CREDENTIALS: &str = "vended-credentials";
/// The store settings that give a connector its own access to S3.
const OWN_LOGINS: [&str; 2] = ["aws.access.key.id", "aws.sts.role.arn"];

/// The names are in lower case.
pub(super) type Headers = BTreeMap<String, String>;

pub(super) struct Client {
    settings: RestSettings,
    http: AsyncClient,
    headers: Headers,
    login: Login,
    config: Renewable<Arc<CatalogConfig>>,
}

pub(super) struct CatalogConfig {
    /// Includes the version and the prefix.
    base_url: Url,
    pub properties: Props,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigBody {
    defaults: Value,
    overrides: Value,
}

impl Client {
    pub fn new(settings: &RestSettings, store: &Props) -> Result<Client> {
        let options =
            Options { timeout: settings.timeout, max_response_bytes: MAX_RESPONSE_BYTES, ..Options::default() };
        let http = AsyncClient::new(options).map_err(|error| transport_error(&error, URI))?;

        let mut headers = Headers::new();
        if !OWN_LOGINS.iter().any(|name| store.contains_key(*name)) {
            headers.insert(DELEGATION_HEADER.to_lowercase(), VENDED_CREDENTIALS.to_owned());
        }
        for (name, value) in &settings.headers {
            headers.insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned());
        }
        headers.retain(|name, value| !value.is_empty() && name != "content-type");

        let login = Login::new(settings, store, &headers)?;
        Ok(Client { settings: settings.clone(), http, headers, login, config: Renewable::empty() })
    }

    pub fn wants_vended_keys(&self) -> bool {
        self.headers.get(&DELEGATION_HEADER.to_lowercase()).is_some_and(|modes| modes.contains(VENDED_CREDENTIALS))
    }

    pub async fn config(&self) -> Result<Arc<CatalogConfig>> {
        self.config.get(Box::pin(self.fetch_config())).await
    }

    async fn fetch_config(&self) -> Result<Expiring<Arc<CatalogConfig>>> {
        let query = self.settings.warehouse.as_deref().map(|warehouse| ("warehouse", warehouse));
        let url = endpoint(&self.settings.uri, "v1/config", query.as_slice());
        let response = self.exchange(Method::GET, &url, &self.headers, None).await?;

        let body = response.json().map_err(|error| match (response.status(), error.setting) {
            (400 | 404, None) if response.mentions("warehouse") => blame(error.kind, &error.message, WAREHOUSE),
            (400 | 404, None) => blame(error.kind, &error.message, URI),
            _ => error,
        })?;

        Ok(Expiring::new(Arc::new(CatalogConfig::new(&self.settings, &body)), None))
    }

    pub async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Response> {
        self.send(Method::GET, path, query, None).await
    }

    /// Asks for no credentials. The response has the status 304 if the resource still has this entity tag.
    pub async fn get_if_changed(&self, path: &str, query: &[(&str, &str)], etag: Option<&str>) -> Result<Response> {
        let url = endpoint(&self.config().await?.base_url, path, query);

        let mut headers = self.headers.clone();
        headers.remove(&DELEGATION_HEADER.to_lowercase());
        headers.extend(etag.map(|etag| ("if-none-match".to_owned(), etag.to_owned())));

        Box::pin(self.exchange(Method::GET, &url, &headers, None)).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Result<Response> {
        self.send(Method::POST, path, &[], Some(body.to_string().as_bytes())).await
    }

    /// `path` is encoded, and follows the prefix.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> Result<Response> {
        let url = endpoint(&self.config().await?.base_url, path, query);

        Box::pin(self.exchange(method, &url, &self.headers, body)).await
    }

    /// Repeats a request only if its token was rejected, in which case the catalog has not processed it.
    async fn exchange(&self, method: Method, url: &Url, headers: &Headers, body: Option<&[u8]>) -> Result<Response> {
        let mut is_first_attempt = true;

        loop {
            let authorization = self.login.headers(&self.http, &method, url, body.unwrap_or_default()).await?;
            let mut headers = headers.clone();
            headers.extend(authorization.clone());

            let request = Request::new(method.clone(), url.as_str(), body.map(<[u8]>::to_vec));
            let request = with_headers(request, &headers).header("Content-Type", "application/json");
            let http = self.http.send(request).await.map_err(|error| transport_error(&error, URI))?;

            if is_first_attempt && matches!(http.status, 401 | 419) && self.login.discard(&authorization) {
                is_first_attempt = false;
                continue;
            }

            let url = connect_http::without_secrets(url);
            let secrets = login::secrets(&headers).collect();
            return Ok(Response { http, url, secrets, login_setting: self.login.setting() });
        }
    }
}

impl CatalogConfig {
    fn new(settings: &RestSettings, body: &ConfigBody) -> CatalogConfig {
        let mut merged: Props = properties(&body.defaults).collect();
        merged.extend(settings.prefix.clone().map(|prefix| ("prefix".to_owned(), prefix)));
        merged.extend(properties(&body.overrides));

        // The login must not go to another server. A proxied catalog often states its internal address.
        let uri = body.overrides["uri"].as_str().and_then(http_url).filter(|uri| uri.origin() == settings.uri.origin());

        // A prefix is already encoded, and may have several segments.
        let prefix = merged.get("prefix").map_or("", |prefix| prefix.trim_matches('/'));
        let base_url = endpoint(uri.as_ref().unwrap_or(&settings.uri), &format!("v1/{prefix}"), &[]);

        CatalogConfig { base_url, properties: merged }
    }
}

pub(super) fn endpoint(base: &Url, path: &str, query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    url.set_path(&format!("{}/{path}", base.path().trim_end_matches('/')));

    if !query.is_empty() {
        url.set_query(Some(&connect_login::form(query)));
    }
    url
}

pub(super) fn with_headers(request: Request, headers: &Headers) -> Request {
    headers.iter().fold(request, |request, (name, value)| request.header(name, value))
}
