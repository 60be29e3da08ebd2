//! Creates tokens for Google Cloud's managed Kafka service from the application default credentials.

use connect_http::Request;
use serde_json::{Value, json};

use crate::connection::{self, Connection, FORM, field, form, json_body};
use crate::jwt::{self, Algorithm};
use crate::login::Method;
use crate::oauth::JWT_BEARER_GRANT;
use crate::policy::Access;
use crate::settings::{Name, non_empty, read_optional, read_text};
use crate::token::now_ms;
use crate::{Inputs, Token, TokenError};

const CREDENTIALS: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const PRINCIPAL: &str = "GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";

/// The environment of Google's `GcpLoginCallbackHandler`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Google {
    key_file: Option<String>,
    /// The file that `gcloud auth application-default login` writes, which need not exist.
    gcloud_file: Option<String>,
    /// `None` if the metadata server must not be used.
    metadata_host: Option<String>,
    principal: Option<String>,
    connection: Connection,
}

pub(crate) fn method(inputs: &Inputs<'_>, access: &mut Access) -> Method {
    access.secrets.push(Name::Process("Google's application default credentials".to_owned()));
    let get = |name: &str| non_empty(inputs.variables, name).map(str::to_owned);
    let gcloud = get("CLOUDSDK_CONFIG").or(get("HOME").map(|home| format!("{home}/.config/gcloud")));
    let uses_metadata = !get("NO_GCE_CHECK").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    Method::Google(Box::new(Google {
        key_file: get(CREDENTIALS),
        gcloud_file: gcloud.map(|directory| format!("{directory}/application_default_credentials.json")),
        metadata_host: uses_metadata.then(|| get("GCE_METADATA_HOST").unwrap_or("metadata.google.internal".to_owned())),
        principal: get(PRINCIPAL),
        connection: Connection::new(inputs.properties),
    }))
}

impl Google {
    pub fn fetch(&self) -> Result<Token, TokenError> {
        let (url, body, email) = self.access_token().map_err(|error| error.check(CREDENTIALS))?;
        let unknown = || TokenError::permanent(format!("Google's credentials name no account; set {PRINCIPAL}"));
        let principal = self.principal.clone().or(email).ok_or_else(unknown)?;
        let now = now_ms();
        let expires_at_ms = now + jwt::millis(&body["expires_in"]).unwrap_or(3_600_000);
        // The brokers expect the access token in the place of a JWT's signature.
        let claims = json!({"exp": expires_at_ms / 1000, "iat": now / 1000, "scope": "kafka", "sub": principal});
        let text = jwt::unsigned(&json!({"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"}), &claims);
        let value = format!("{text}.{}", jwt::base64url(field(&url, &body, "access_token")?));
        Ok(Token::new(value, expires_at_ms, Some(&principal)))
    }

    /// Returns the URL that issued an access token, its response, and the account's email address.
    fn access_token(&self) -> Result<(String, Value, Option<String>), TokenError> {
        let text = match (&self.key_file, &self.gcloud_file) {
            (Some(path), _) => read_text(path)?,
            (None, Some(path)) => read_optional(path)?,
            (None, None) => String::new(),
        };
        if text.is_empty() {
            return self.ask_metadata_server();
        }
        let file: Value = serde_json::from_str(&text).unwrap_or_default();
        let get = |name: &str| file[name].as_str().unwrap_or_default();
        let url = file["token_uri"].as_str().unwrap_or(TOKEN_URL);
        let assertion;
        let fields = match get("type") {
            "service_account" => {
                assertion = sign_assertion(&file, url).map_err(|reason| {
                    TokenError::permanent(format!("cannot use the service account's key: {reason}"))
                })?;
                vec![("grant_type", JWT_BEARER_GRANT), ("assertion", &*assertion)]
            }
            "authorized_user" => {
                let secrets = ["client_id", "client_secret", "refresh_token"].map(|name| (name, get(name)));
                [&[("grant_type", "refresh_token")][..], &secrets].concat()
            }
            _ => return Err(TokenError::permanent("the credentials must be a service_account or an authorized_user")),
        };
        let response = self.connection.send(url, |url| Request::post(url, FORM, form(&fields)))?;
        let secrets: Vec<&str> = fields[1..].iter().map(|(_, value)| *value).collect();
        let body = json_body(url, &response, &secrets)?;
        let identity = body["id_token"].as_str().and_then(jwt::claims).unwrap_or_default();
        let email = file["client_email"].as_str().or(identity["email"].as_str()).map(str::to_owned);
        Ok((url.to_owned(), body, email))
    }

    fn ask_metadata_server(&self) -> Result<(String, Value, Option<String>), TokenError> {
        let host = self.metadata_host.as_ref().ok_or_else(|| TokenError::permanent("found no Google credentials"))?;
        let url = |path: &str| format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/{path}");
        let get = |url: &str| {
            Connection::for_metadata().send(url, |url| Request::get(url).header("Metadata-Flavor", "Google"))
        };
        let (token_url, email_url) = (url("token"), url("email"));
        let body = json_body(&token_url, &get(&token_url)?, &[])?;
        let email = get(&email_url)?;
        if !email.is_success() {
            return Err(connection::rejection(&email_url, &email, &[], &[]));
        }
        Ok((token_url, body, Some(String::from_utf8_lossy(&email.body).trim().to_owned())))
    }
}

fn sign_assertion(account: &Value, url: &str) -> Result<String, String> {
    let key = jwt::private_key(account["private_key"].as_str().unwrap_or_default().as_bytes(), "")?;
    let now = now_ms() / 1000;
    let header = json!({"alg": "RS256", "typ": "JWT", "kid": account["private_key_id"]});
    let claims = json!({"iss": account["client_email"], "aud": url, "scope": SCOPE, "iat": now, "exp": now + 3600});
    jwt::sign(Algorithm::Rs256, &key, &header, &claims)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{GOOGLE, Setup, serve};

    #[test]
    fn wraps_the_access_token_of_the_metadata_server() {
        let (url, requests) = serve(&[r#"{"access_token":"abc","expires_in":60}"#, "worker@example.test"]);
        let setup = Setup::new(GOOGLE).variables(&[("GCE_METADATA_HOST", url.trim_start_matches("http://"))]);
        let token = setup.fetch().unwrap();
        assert_eq!(jwt::claims(&token.value).unwrap()["sub"], "worker@example.test");
        assert!(token.value.ends_with(".YWJj") && token.expires_at_ms <= now_ms() + 60_000);
        assert!(requests.recv().unwrap().contains("/default/token"));
    }
}
