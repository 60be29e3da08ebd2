//! Reads the settings of Kafka's `OAuthBearerLoginCallbackHandler`, and Confluent's variant for schema registries.

use std::time::Duration;

use super::assertion::Assertion;
use super::{Credential, Endpoint, Grant, JWT_BEARER_GRANT, StoredToken, TokenFormat, endpoint_url};
use crate::connection::{Connection, Store};
use crate::login::Method;
use crate::policy::Access;
use crate::settings::{ConfigError, Name, Setting, boolean, file_url_path, number};
use crate::{Inputs, Props};

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const ASSERTION_FILE: &str = "sasl.oauthbearer.assertion.file";
const ASSERTION_ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";

/// The values that Kafka and Confluent name differently. The errors are for values that turn out to be required.
struct Client {
    url: Result<Setting, ConfigError>,
    id: Result<Setting, ConfigError>,
    secret: Result<Setting, ConfigError>,
    scope: Option<Setting>,
    principal_claim: Option<Setting>,
    uses_assertion: bool,
    uses_jwt_bearer: bool,
}

impl Client {
    fn new(inputs: &Inputs<'_>) -> Client {
        let required = |name: &str, option: &str| {
            let missing = || format!("is required, unless sasl.jaas.config has the option {option}");
            inputs.setting(name).or(inputs.option(option)).ok_or_else(|| Name::Setting(name.into()).error(missing()))
        };
        Client {
            url: inputs.setting(URL).ok_or_else(|| Name::Setting(URL.into()).error("is required")),
            id: required(CLIENT_ID, "clientId"),
            secret: required(CLIENT_SECRET, "clientSecret"),
            scope: inputs.setting("sasl.oauthbearer.scope").or(inputs.option("scope")),
            principal_claim: inputs.setting("sasl.oauthbearer.sub.claim.name"),
            uses_assertion: inputs.setting(ASSERTION_FILE).or(inputs.setting(ASSERTION_ISSUER)).is_some(),
            uses_jwt_bearer: false,
        }
    }

    fn method(self, inputs: &Inputs<'_>, connection: Connection, access: &mut Access) -> Result<Method, ConfigError> {
        let principal_claim = self.principal_claim.map_or("sub".to_owned(), |claim| claim.value);
        let format = TokenFormat { is_jwt: true, principal_claim, max_lifetime_ms: None };
        let url = self.url?;
        if let Some(value) = file_url_path(&url.value) {
            let credential = Credential::file(Setting { value, ..url }, access);
            return Ok(Method::Stored(StoredToken { credential, format }));
        }
        let url = endpoint_url(url, access)?;
        let grant = if self.uses_jwt_bearer {
            Grant::new(JWT_BEARER_GRANT).credential("assertion", assertion(inputs, access)?)
        } else if self.uses_assertion {
            let grant = Grant::new("client_credentials").field("client_id", self.id.ok());
            grant.client_assertion(assertion(inputs, access)?, None)
        } else {
            let url_encode = boolean(inputs.setting("sasl.oauthbearer.header.urlencode"), false)?;
            Grant::new("client_credentials").basic(self.id?, Some(self.secret?), url_encode, access)
        };
        let grant = grant.field("scope", self.scope);
        Ok(Method::Endpoint(Box::new(Endpoint { url, grant, connection, accept: "application/json", format })))
    }
}

/// Returns `None` if the settings name a retriever or validator class that is not Kafka's.
pub(crate) fn method(inputs: &Inputs<'_>, access: &mut Access) -> Result<Option<Method>, ConfigError> {
    let (retriever, validator) = ["retriever", "validator"].map(|role| class(inputs, role)).into();
    let uses_jwt_bearer = match retriever.as_deref() {
        Some("" | "DefaultJwtRetriever" | "ClientCredentialsJwtRetriever" | "FileJwtRetriever") => false,
        Some("JwtBearerJwtRetriever") => true,
        _ => return Ok(None),
    };
    if !matches!(validator.as_deref(), Some("" | "DefaultJwtValidator" | "ClientJwtValidator")) {
        return Ok(None);
    }
    let mut connection = tls_connection(inputs.properties, &|name| inputs.option(name), access);
    let timeout = |name: &str, default: Duration| {
        // Zero means no limit in Java, but a request that hangs would stop all renewals.
        let millis = number(inputs.setting(name), 0, 0..=u64::from(u32::MAX));
        millis.map(|millis| if millis == 0 { default } else { Duration::from_millis(millis) })
    };
    connection.connect_timeout = timeout("sasl.login.connect.timeout.ms", connection.connect_timeout)?;
    connection.read_timeout = timeout("sasl.login.read.timeout.ms", connection.read_timeout)?;
    Client { uses_jwt_bearer, ..Client::new(inputs) }.method(inputs, connection, access).map(Some)
}

/// Returns the simple name of a class in Kafka's package, an empty name if none is set, or `None` for any other class.
fn class(inputs: &Inputs<'_>, role: &str) -> Option<String> {
    match inputs.setting(&format!("sasl.oauthbearer.jwt.{role}.class")) {
        Some(class) => class.value.strip_prefix(PACKAGE).map(str::to_owned),
        None => Some(String::new()),
    }
}

pub(crate) fn registry_method(inputs: &Inputs<'_>, inherit: bool, access: &mut Access) -> Result<Method, ConfigError> {
    let none = Props::new();
    let inherited = if inherit { *inputs } else { Inputs { settings: &none, jaas: &none, ..*inputs } };
    let kafka = Client::new(&inherited);
    let get = |name: &str| inputs.setting(&format!("bearer.auth.{name}"));
    let required = |name: &str, fallback: Result<Setting, ConfigError>| {
        get(name).or(fallback.ok()).ok_or_else(|| Name::Setting(format!("bearer.auth.{name}")).error("is required"))
    };
    let client = Client {
        url: required("issuer.endpoint.url", kafka.url),
        id: required("client.id", kafka.id),
        secret: required("client.secret", kafka.secret),
        scope: get("scope").or(kafka.scope),
        principal_claim: kafka.principal_claim.or(get("sub.claim.name")),
        uses_assertion: kafka.uses_assertion && get("client.secret").is_none(),
        uses_jwt_bearer: false,
    };
    let connection = if inherit {
        tls_connection(inputs.properties, &|name| inputs.option(name), access)
    } else {
        // These are the stores that the converter reads for the registry anyway, so they need no further permission.
        let get = |name: &str| inputs.setting(&format!("schema.registry.{name}"));
        tls_connection(inputs.properties, &get, &mut Access::default())
    };
    client.method(&inherited, connection, access)
}

fn assertion(inputs: &Inputs<'_>, access: &mut Access) -> Result<Credential, ConfigError> {
    match inputs.setting(ASSERTION_FILE) {
        Some(path) => Ok(Credential::file(path, access)),
        None => Ok(Credential::Signed(Box::new(Assertion::new(inputs, access)?))),
    }
}

/// Reads Kafka's `ssl.*` settings through `get`.
fn tls_connection(properties: &Props, get: &dyn Fn(&str) -> Option<Setting>, access: &mut Access) -> Connection {
    let store =
        |kind: &str, pem| Store::new(pem, get(&format!("ssl.{kind}.location")), get(&format!("ssl.{kind}.password")));
    let key = get("ssl.keystore.key").map(|key| {
        access.secret(&key);
        let chain = get("ssl.keystore.certificate.chain").map(|chain| chain.value).unwrap_or_default();
        Setting { value: format!("{}\n{chain}", key.value), ..key }
    });
    let (trust, identity) = (store("truststore", get("ssl.truststore.certificates")), store("keystore", key));
    access.other_files.extend(trust.as_ref().and_then(Store::path).cloned());
    if let Some(path) = identity.as_ref().and_then(Store::path) {
        access.credential_file(path);
    }
    let mut connection = Connection::new(properties);
    connection.trust = trust.or(connection.trust);
    connection.identity = identity;
    connection.key_password = get("ssl.key.password").map(|password| password.value).unwrap_or_default();
    connection
}
