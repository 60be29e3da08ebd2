//! Reads the options of Strimzi's `JaasClientOauthLoginCallbackHandler`.

use std::time::Duration;

use super::{Credential, Endpoint, Grant, StoredToken, TokenFormat, endpoint_url};
use crate::Inputs;
use crate::connection::{Connection, Store};
use crate::login::Method;
use crate::policy::Access;
use crate::settings::{ConfigError, Name, Setting, boolean, number};

const SECONDS: std::ops::RangeInclusive<i64> = i32::MIN as i64..=i32::MAX as i64;

struct Options<'a>(&'a Inputs<'a>);

impl Options<'_> {
    /// Returns an option even if it is empty. System properties and environment variables override JAAS options.
    fn raw(&self, name: &str) -> Option<Setting> {
        let name = format!("oauth.{name}");
        let variable = name.to_ascii_uppercase().replace(['.', '-'], "_");
        let places = [
            (self.0.properties.get(&name), Name::Process(name.clone())),
            (self.0.variables.get(&variable), Name::Process(variable.clone())),
            (self.0.variables.get(&name), Name::Process(name.clone())),
            (self.0.jaas.get(&name), Name::JaasOption(name.clone())),
        ];
        places.into_iter().find_map(|(value, name)| Some(Setting { name, value: value?.clone() }))
    }

    fn get(&self, name: &str) -> Option<Setting> {
        self.raw(name).filter(|setting| !setting.value.is_empty())
    }

    fn required(&self, name: &str, reason: &str) -> Result<Setting, ConfigError> {
        self.get(name).ok_or_else(|| Name::JaasOption(format!("oauth.{name}")).error(format!("is required{reason}")))
    }

    /// Returns a credential that is given either directly or as a file. The file takes precedence.
    fn credential(&self, name: &str, access: &mut Access) -> Option<Credential> {
        match self.get(&format!("{name}.location")) {
            Some(path) => Some(Credential::file(path, access)),
            None => self.get(name).map(|value| Credential::inline(value, access)),
        }
    }

    /// Returns a duration, or `None` if it is not positive.
    fn seconds(&self, name: &str) -> Result<Option<i64>, ConfigError> {
        Ok(Some(number(self.get(name), 0, SECONDS)?).filter(|seconds| *seconds > 0))
    }
}

pub(crate) fn method(inputs: &Inputs<'_>, access: &mut Access) -> Result<Method, ConfigError> {
    let options = Options(inputs);
    let format = TokenFormat {
        is_jwt: boolean(options.get("access.token.is.jwt"), !boolean(options.get("tokens.not.jwt"), false)?)?,
        principal_claim: options.get("username.claim").map_or("sub".to_owned(), |claim| claim.value),
        max_lifetime_ms: options.seconds("max.token.expiry.seconds")?.map(|seconds| seconds * 1000),
    };
    if let Some(credential) = options.credential("access.token", access) {
        return Ok(Method::Stored(StoredToken { credential, format }));
    }
    let url = options.required("token.endpoint.uri", ", unless oauth.access.token or its location is set")?;
    Ok(Method::Endpoint(Box::new(Endpoint {
        url: endpoint_url(url, access)?,
        grant: grant(&options, access)?.field("scope", options.get("scope")).field("audience", options.get("audience")),
        connection: connection(&options, access)?,
        accept: if boolean(options.get("include.accept.header"), true)? { "application/json" } else { "*/*" },
        format,
    })))
}

/// Selects the grant in the same order as Strimzi.
fn grant(options: &Options<'_>, access: &mut Access) -> Result<Grant, ConfigError> {
    let (id, secret) = (options.required("client.id", "")?, options.get("client.secret"));
    if let Some(token) = options.credential("refresh.token", access) {
        let mut grant = Grant::new("refresh_token").credential("refresh_token", token);
        if secret.is_none() {
            return Ok(grant.field("client_id", Some(id)));
        }
        grant.fields.push(("client_id", id.value.clone()));
        return Ok(grant.basic(id, secret, true, access));
    }
    if let Some(user) = options.get("password.grant.username") {
        let password = options.required("password.grant.password", " with oauth.password.grant.username")?;
        let grant = Grant::new("password").field("username", Some(user));
        return Ok(grant.credential("password", Credential::inline(password, access)).basic(id, secret, true, access));
    }
    let grant_type = options.get("client.credentials.grant.type");
    let grant = Grant::new(grant_type.as_ref().map_or("client_credentials", |name| name.value.as_str()));
    if secret.is_none()
        && let Some(assertion) = options.credential("client.assertion", access)
    {
        return Ok(grant
            .field("client_id", Some(id))
            .client_assertion(assertion, options.get("client.assertion.type")));
    }
    let secret = options.required("client.secret", ", unless a refresh token, a password or an assertion is set")?;
    Ok(grant.basic(id, Some(secret), true, access))
}

fn connection(options: &Options<'_>, access: &mut Access) -> Result<Connection, ConfigError> {
    let get = |name: &str| options.get(&format!("ssl.truststore.{name}"));
    let trust = Store::new(get("certificates"), get("location"), get("password"));
    access.other_files.extend(trust.as_ref().and_then(Store::path).cloned());
    let timeout = |name: &str| Ok(Duration::from_secs(options.seconds(name)?.unwrap_or(60).unsigned_abs()));
    let mut connection = Connection::new(options.0.properties);
    connection.trust = trust.or(connection.trust);
    connection.verify_hostname =
        options.raw("ssl.endpoint.identification.algorithm").is_none_or(|algorithm| !algorithm.value.is_empty());
    connection.connect_timeout = timeout("connect.timeout.seconds")?;
    connection.read_timeout = timeout("read.timeout.seconds")?;
    Ok(connection)
}
