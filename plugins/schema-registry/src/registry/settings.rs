//! Defines and parses Confluent's schema registry client settings. Unsupported settings are defined too, so that
//! enabling one fails with an error that names it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, ParsedValue, Props, Result, Type, Validator,
};
use connect_config::client_settings::{
    ClientKind, client_names, client_settings, definition as client_setting_definition,
};

use super::http::{Endpoint, HttpSettings, RetryPolicy};
use super::subject::{PACKAGE, SubjectStrategy};
use super::{login, tls};

pub(super) const URL: &str = "schema.registry.url";
const RANDOMIZE: &str = "url.randomize";
const CREDENTIALS_SOURCE: &str = "basic.auth.credentials.source";
pub(super) const USER_INFO: &str = "basic.auth.user.info";
const TOKEN_SOURCES: [&str; 3] = ["STATIC_TOKEN", "OAUTHBEARER", "SASL_OAUTHBEARER_INHERIT"];
pub(super) const TOKEN_SOURCE: &str = "bearer.auth.credentials.source";
pub(super) const TOKEN: &str = "bearer.auth.token";
const LOGICAL_CLUSTER: &str = "bearer.auth.logical.cluster";
const IDENTITY_POOL: &str = "bearer.auth.identity.pool.id";
/// Settings that are sent with a bearer token, and their HTTP headers.
const TOKEN_HEADERS: [(&str, &str); 2] =
    [(LOGICAL_CLUSTER, "target-sr-cluster"), (IDENTITY_POOL, "Confluent-Identity-Pool-Id")];
const CONNECT_TIMEOUT: &str = "http.connect.timeout.ms";
const READ_TIMEOUT: &str = "http.read.timeout.ms";
const MAX_RETRIES: &str = "max.retries";
const RETRY_WAIT: &str = "retries.wait.ms";
const RETRY_MAX_WAIT: &str = "retries.max.wait.ms";
const PROXY_HOST: &str = "proxy.host";
const PROXY_PORT: &str = "proxy.port";
pub(super) const AUTO_REGISTER: &str = "auto.register.schemas";
const USE_ID: &str = "use.schema.id";
const USE_LATEST: &str = "use.latest.version";
const ID_STRICT: &str = "id.compatibility.strict";
const LATEST_STRICT: &str = "latest.compatibility.strict";
const LATEST_CACHE_TTL: &str = "latest.cache.ttl.sec";
const NORMALIZE: &str = "normalize.schemas";
const MAX_SCHEMAS: &str = "max.schemas.per.subject";
const VALUE_STRATEGY: &str = "value.subject.name.strategy";
const KEY_STRATEGY: &str = "key.subject.name.strategy";
/// The prefix of the client settings. It is required for TLS settings, and optional for the others.
const CLIENT_PREFIX: &str = "schema.registry.";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// The prefix of settings that add HTTP headers.
const HEADER_PREFIX: &str = "request.header.";
const SASL_MECHANISM: &str = "sasl.mechanism";
pub(super) const SASL_JAAS: &str = "sasl.jaas.config";

/// The setting that says whether a converter handles keys or values. The worker sets it, so users do not need to.
const CONVERTER_TYPE: &str = "converter.type";

const RULES_REASON: &str = "data contract rules are not executed";
const SCHEMA_ID_REASON: &str =
    "schema ids are always written as a prefix of the record, and are read from the prefix or from a header";

/// The unsupported settings: the name, the value that disables the feature, and the reason.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    ("use.schema.guid", "", "schemas are selected by id; set use.schema.id"),
    (
        "use.latest.with.metadata",
        "",
        "versions cannot be selected by metadata; set use.latest.version or use.schema.id",
    ),
    ("schema.format", "", "schemas are registered without reformatting"),
    ("propagate.schema.tags", "false", "schema tags are left to the registry"),
    ("schema.reflection", "false", "it applies only to Java classes"),
    ("schema.backup.enabled", "false", "schema backups are not made"),
    ("preserve.additional.properties", "false", "properties that a JSON schema does not declare are dropped"),
    ("rule.executors", "", RULES_REASON),
    ("rule.actions", "", RULES_REASON),
    ("validation.rules.execution", "DISABLED", RULES_REASON),
    ("context.name.strategy", "io.confluent.kafka.serializers.context.NullContextNameStrategy", CONTEXT_REASON),
    ("key.schema.id.serializer", "io.confluent.kafka.serializers.schema.id.PrefixSchemaIdSerializer", SCHEMA_ID_REASON),
    (
        "value.schema.id.serializer",
        "io.confluent.kafka.serializers.schema.id.PrefixSchemaIdSerializer",
        SCHEMA_ID_REASON,
    ),
    (
        "key.schema.id.deserializer",
        "io.confluent.kafka.serializers.schema.id.DualSchemaIdDeserializer",
        SCHEMA_ID_REASON,
    ),
    (
        "value.schema.id.deserializer",
        "io.confluent.kafka.serializers.schema.id.DualSchemaIdDeserializer",
        SCHEMA_ID_REASON,
    ),
];
const CONTEXT_REASON: &str = "specify the context in the URL: http://registry:8081/contexts/CONTEXT";

/// Returns the definitions of the settings that all registry converters share.
pub fn definition() -> ConfigDef {
    use Importance::{High, Low, Medium};
    let converter_type = ConfigKey::new(
        CONVERTER_TYPE,
        Type::String,
        Low,
        "Whether this converter handles keys, values or headers. The worker sets this.",
    )
    .validator(Validator::one_of(&["key", "value", "header"]));
    let url = ConfigKey::new(
        URL,
        Type::List,
        High,
        "One or more URLs of the schema registry, such as http://host:8081. If one does not respond, the converter \
         tries the next.",
    )
    .validator(urls_validator());
    let strategies = [VALUE_STRATEGY, KEY_STRATEGY].into_iter().map(|name| {
        let description = "The strategy that names the subject of a schema: TopicNameStrategy, RecordNameStrategy or \
             TopicRecordNameStrategy.";
        ConfigKey::new(name, Type::Class, Medium, description)
            .default_value(format!("{PACKAGE}TopicNameStrategy"))
            .validator(strategy_validator())
    });
    let bool_key = |name: &str, default: bool, description: &str| {
        ConfigKey::new(name, Type::Boolean, Medium, description).default_value(default)
    };
    let flags = [
        bool_key(
            AUTO_REGISTER,
            true,
            "Whether to register the record's schema. If false, the converter uses the schema that use.schema.id or \
             use.latest.version selects, or else the record's schema must already be registered.",
        ),
        bool_key(
            USE_LATEST,
            false,
            "Whether to use the latest version of the subject instead of the record's own schema, for both writing \
             and reading.",
        ),
        bool_key(
            LATEST_STRICT,
            true,
            "Whether the latest version must accept every value that the record's schema allows.",
        ),
        bool_key(
            ID_STRICT,
            true,
            "Whether the schema selected by use.schema.id must accept every value that the record's schema allows.",
        ),
        bool_key(
            NORMALIZE,
            false,
            "Whether the registry normalizes schemas, so that insignificant differences in order are ignored.",
        ),
    ];
    let numbers = [
        int_key(
            MAX_SCHEMAS,
            1000,
            1,
            "The maximum number of schemas to cache for serialization, and separately for deserialization. Raise it \
             if a task has more topics than this, to avoid repeated lookups.",
        ),
        int_key(USE_ID, -1, -1, "The id of the schema to write records with, or -1 for none."),
        int_key(
            LATEST_CACHE_TTL,
            -1,
            -1,
            "The time in seconds after which the latest version is fetched again, or -1 for never.",
        ),
    ];
    let keys = [converter_type, url].into_iter().chain(strategies).chain(flags).chain(numbers);
    let client_keys = client_keys().flat_map(|key| [with_prefix(key.clone()), key]);
    keys.chain(client_keys).chain(tls_keys()).chain(unsupported_keys()).fold(ConfigDef::new(), ConfigDef::define)
}

/// Validates the registry URLs. The standard list validators are not used because their errors would show credentials
/// in a URL.
fn urls_validator() -> Validator {
    Validator::new("URLs such as http://host:8081", |_, value| match value {
        Some(ParsedValue::List(urls)) if urls.is_empty() => Err("at least one URL is required".to_owned()),
        Some(ParsedValue::List(urls)) => urls.iter().try_for_each(|url| endpoint(url, None).map(drop)),
        _ => Ok(()),
    })
}

fn int_key(name: &str, default: i32, min: i32, description: &str) -> ConfigKey {
    let key = ConfigKey::new(name, Type::Int, Importance::Low, description);
    key.default_value(default).validator(Validator::at_least(min))
}

/// Validates the class name of a subject name strategy.
fn strategy_validator() -> Validator {
    Validator::new("a subject name strategy class", |_, value| match value {
        Some(ParsedValue::Class(class)) => SubjectStrategy::from_class(class).map(drop),
        _ => Ok(()),
    })
}

/// Returns the HTTP client settings.
fn client_keys() -> impl Iterator<Item = ConfigKey> {
    use Importance::{Low, Medium};
    let source = ConfigKey::new(
        CREDENTIALS_SOURCE,
        Type::String,
        Medium,
        "The source of the user name and password for basic authentication. SASL_INHERIT takes them from \
         sasl.jaas.config.",
    )
    .default_value("URL")
    .validator(Validator::new("[URL, USER_INFO, SASL_INHERIT]", |_, value| match value {
        Some(ParsedValue::String(source)) if !["", "URL", "USER_INFO", "SASL_INHERIT"].contains(&&**source) => {
            Err("it must be one of URL, USER_INFO, SASL_INHERIT".to_owned())
        }
        _ => Ok(()),
    }));
    let token_source = ConfigKey::new(
        TOKEN_SOURCE,
        Type::String,
        Medium,
        "The source of the bearer token. OAUTHBEARER gets tokens from an identity provider. SASL_OAUTHBEARER_INHERIT \
         also reads the converter's sasl.jaas.config and sasl.oauthbearer.* settings.",
    )
    .default_value("STATIC_TOKEN")
    .validator(Validator::new("[STATIC_TOKEN, OAUTHBEARER, SASL_OAUTHBEARER_INHERIT]", |_, value| match value {
        Some(ParsedValue::String(source)) if !source.is_empty() && !TOKEN_SOURCES.contains(&&**source) => {
            Err(format!("{source} is not supported; use one of {}", TOKEN_SOURCES.join(", ")))
        }
        _ => Ok(()),
    }));
    let text = |name: &str, description: &str| ConfigKey::new(name, Type::String, Medium, description).optional();
    let secret = |name: &str, description: &str| ConfigKey::new(name, Type::Password, Medium, description).optional();
    let randomize = ConfigKey::new(RANDOMIZE, Type::Boolean, Low, "Whether to start with a randomly chosen URL.");
    let keys = [
        source,
        token_source,
        secret(USER_INFO, "The user name and password for basic authentication, separated by a colon."),
        secret(TOKEN, "The bearer token that is sent with each request."),
        ConfigKey::new(
            LOGICAL_CLUSTER,
            Type::String,
            Low,
            "The registry's cluster id, sent with the token in the header target-sr-cluster.",
        )
        .optional(),
        ConfigKey::new(
            IDENTITY_POOL,
            Type::String,
            Low,
            "The identity pool id, sent with the token in the header Confluent-Identity-Pool-Id.",
        )
        .optional(),
        text("bearer.auth.issuer.endpoint.url", "The token endpoint of the identity provider."),
        text("bearer.auth.client.id", "The client id for the identity provider."),
        secret("bearer.auth.client.secret", "The client secret for the identity provider."),
        text("bearer.auth.scope", "The scope to request from the identity provider."),
        int_key(
            "bearer.auth.cache.expiry.buffer.seconds",
            300,
            0,
            "A token is renewed after 80% of its lifetime, or this many seconds before it expires if that is earlier \
             and the lifetime allows it.",
        ),
        secret("sasl.oauthbearer.client.credentials.client.secret", "The client secret to inherit."),
        secret("sasl.oauthbearer.assertion.private.key.passphrase", "The passphrase of the key to inherit."),
        secret(SASL_JAAS, "The JAAS configuration of Kafka clients, which supplies the credentials for SASL_INHERIT."),
        ConfigKey::new(SASL_MECHANISM, Type::String, Medium, "The SASL mechanism that sasl.jaas.config is for.")
            .optional(),
        randomize.default_value(false),
        int_key(CONNECT_TIMEOUT, 60_000, 1, "The timeout in milliseconds for connecting to the registry."),
        int_key(READ_TIMEOUT, 60_000, 1, "The timeout in milliseconds for a response from the registry."),
        int_key(
            MAX_RETRIES,
            3,
            0,
            "The maximum number of retries of a request that gets no response, or the status 408, 429 or 5xx. After \
             the last one, errors.retry.timeout applies.",
        ),
        int_key(
            RETRY_WAIT,
            1000,
            0,
            "The maximum backoff in milliseconds before the first retry. It doubles with each retry.",
        ),
        int_key(RETRY_MAX_WAIT, 20_000, 0, "The maximum backoff in milliseconds before any retry."),
        int_key(PROXY_PORT, -1, -1, "The port of the proxy."),
        ConfigKey::new(PROXY_HOST, Type::String, Low, "The host of the HTTP proxy for requests to the registry.")
            .optional(),
    ];
    keys.into_iter()
}

fn with_prefix(mut key: ConfigKey) -> ConfigKey {
    key.name.insert_str(0, CLIENT_PREFIX);
    key.display_name.clone_from(&key.name);
    key
}

/// Strips `schema.registry.` from the client settings. As in Java, a prefixed setting takes precedence.
pub(super) fn without_prefix(props: &Props) -> Props {
    let names: Vec<String> = client_keys().map(|key| key.name).collect();
    let prefixed = props.iter().filter_map(|(name, value)| {
        let short_name =
            name.strip_prefix(CLIENT_PREFIX).filter(|short_name| names.iter().any(|name| name == short_name))?;
        (!value.trim().is_empty()).then(|| (short_name.to_owned(), value.clone()))
    });
    // Configuration templates often leave unused authentication settings empty, so treat those as unset.
    let is_unset = |name: &str, value: &str| {
        [CREDENTIALS_SOURCE, TOKEN_SOURCE, SASL_MECHANISM].contains(&name) && value.trim().is_empty()
    };
    props.clone().into_iter().filter(|(name, value)| !is_unset(name, value)).chain(prefixed).collect()
}

/// Returns the Kafka client `ssl.*` settings, with the registry prefix.
fn tls_keys() -> impl Iterator<Item = ConfigKey> {
    let names = client_names(ClientKind::Admin).into_iter().filter(|name| name.starts_with("ssl."));
    names.filter_map(|name| client_setting_definition(ClientKind::Admin, name)).map(with_prefix)
}

fn unsupported_keys() -> impl Iterator<Item = ConfigKey> {
    UNSUPPORTED.iter().map(|&(name, disabled_value, reason)| {
        let key = ConfigKey::new(
            name,
            Type::String,
            Importance::Low,
            "This setting is not supported. Any value that enables it is rejected.",
        );
        key.optional().validator(Validator::new("absent", move |_, value| match value {
            Some(ParsedValue::String(text)) if !text.is_empty() && !text.eq_ignore_ascii_case(disabled_value) => {
                Err(format!("it is not supported: {reason}"))
            }
            _ => Ok(()),
        }))
    })
}

/// How the schema for writing is selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Registers the record's own schema.
    Register,
    /// Looks up the record's own schema, which must already be registered.
    LookUp,
    /// Uses the latest version of the subject.
    Latest {
        /// Whether the selected schema must accept every value that the record's schema allows.
        strict: bool,
    },
    /// Uses the schema with a configured id.
    Id {
        id: u32,
        /// Whether the selected schema must accept every value that the record's schema allows.
        strict: bool,
    },
}

/// The settings that control how a converter uses the registry.
#[derive(Debug, Clone)]
pub struct RegistrySettings {
    pub write_mode: WriteMode,
    /// Whether records are read with the latest version of their subject.
    pub reads_latest: bool,
    /// How long the latest version is cached. `None` means indefinitely.
    pub latest_lifetime: Option<Duration>,
    /// Whether the registry normalizes schemas.
    pub normalize: bool,
    pub strategy: SubjectStrategy,
    /// The maximum number of cached schemas for writing, and separately for reading.
    pub max_schemas: usize,
}

impl RegistrySettings {
    /// Reads the settings parsed with [`definition`]. As in Java, the order of precedence for writing is
    /// `auto.register.schemas`, `use.schema.id`, `use.latest.version`.
    pub fn new(config: &ParsedConfig, is_key: bool) -> Result<RegistrySettings> {
        let reads_latest = config.bool(USE_LATEST);
        // `use.schema.id` is -1 if no id is selected.
        let write_mode = match u32::try_from(config.int(USE_ID)) {
            _ if config.bool(AUTO_REGISTER) => WriteMode::Register,
            Ok(id) => WriteMode::Id { id, strict: config.bool(ID_STRICT) },
            Err(_) if reads_latest => WriteMode::Latest { strict: config.bool(LATEST_STRICT) },
            Err(_) => WriteMode::LookUp,
        };
        let strategy = config.class(if is_key { KEY_STRATEGY } else { VALUE_STRATEGY });
        Ok(RegistrySettings {
            write_mode,
            reads_latest,
            latest_lifetime: u64::try_from(config.int(LATEST_CACHE_TTL)).ok().map(Duration::from_secs),
            normalize: config.bool(NORMALIZE),
            strategy: SubjectStrategy::from_class(strategy).map_err(ConnectError::config)?,
            max_schemas: usize::try_from(config.int(MAX_SCHEMAS)).unwrap_or(1),
        })
    }
}

/// Builds the connection settings from the unparsed properties.
pub(super) fn http_settings(props: &Props) -> Result<HttpSettings> {
    let props = &without_prefix(props);
    let config = &definition().parse(props)?;
    let authorization = authorization(config, props)?;
    let endpoints = config.list(URL).iter().map(|url| endpoint(url, authorization.as_deref()));
    let endpoints = endpoints.collect::<std::result::Result<Vec<Endpoint>, String>>().map_err(ConnectError::config)?;
    let millis = |name| Duration::from_millis(u64::try_from(config.int(name)).unwrap_or(0));
    let headers = props.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(HEADER_PREFIX)?;
        Some((name.to_owned(), value.trim().to_owned()))
    });
    let mut headers: Vec<(String, String)> = headers.collect();
    // Like the token itself, these headers are not sent if a basic authentication source is set.
    if !props.contains_key(CREDENTIALS_SOURCE) {
        let inherited = login::inherited_options(props)?.unwrap_or_default();
        let inherited_pool = inherited.get("extension_identityPoolId").map(String::as_str);
        for (setting, header) in TOKEN_HEADERS {
            let is_overridden = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(header));
            let value = config
                .opt_string(setting)
                .or(inherited_pool.filter(|_| setting == IDENTITY_POOL))
                .filter(|value| !value.is_empty() && !is_overridden);
            headers.extend(value.map(|value| (header.to_owned(), value.to_owned())));
        }
    }
    let port = u16::try_from(config.int(PROXY_PORT)).ok().filter(|port| *port > 0);
    let has_tls = endpoints.iter().any(|endpoint| endpoint.url.starts_with("https:"));
    Ok(HttpSettings {
        first: if config.bool(RANDOMIZE) { fastrand::usize(..endpoints.len().max(1)) } else { 0 },
        tls: if has_tls { tls::load(&tls_settings(props)?)? } else { connect_http::Tls::default() },
        login: login::login(props)?,
        endpoints,
        headers,
        connect_timeout: millis(CONNECT_TIMEOUT),
        read_timeout: millis(READ_TIMEOUT),
        retries: RetryPolicy {
            count: u32::try_from(config.int(MAX_RETRIES)).unwrap_or(0),
            wait: millis(RETRY_WAIT),
            max_wait: millis(RETRY_MAX_WAIT),
        },
        proxy: config.opt_string(PROXY_HOST).filter(|host| !host.is_empty()).map(str::to_owned).zip(port),
    })
}

/// Returns the value of the `Authorization` header, or `None` if the settings provide no credentials. Credentials in
/// the URLs are used in that case.
fn authorization(config: &ParsedConfig, props: &Props) -> Result<Option<String>> {
    let secret = |name: &str| config.opt_password(name).map(|secret| secret.value()).filter(|text| !text.is_empty());
    let has_basic_source = props.contains_key(CREDENTIALS_SOURCE);
    if has_basic_source && props.contains_key(TOKEN_SOURCE) {
        return Err(ConnectError::config(format!("only one of {CREDENTIALS_SOURCE} and {TOKEN_SOURCE} may be set")));
    }
    // As in Java, the token is ignored if a basic authentication source is set.
    if let Some(token) = secret(TOKEN).filter(|_| !has_basic_source) {
        return Ok(Some(format!("Bearer {token}")));
    }
    let user_info = secret(USER_INFO);
    match config.string(CREDENTIALS_SOURCE) {
        "SASL_INHERIT" => sasl_user_info(config).map(|user_info| Some(basic_authorization(&user_info))),
        "URL" if has_basic_source => Ok(None),
        "USER_INFO" if user_info.is_none() => {
            Err(ConnectError::config(format!("{CREDENTIALS_SOURCE} is USER_INFO, but {USER_INFO} is missing")))
        }
        _ => Ok(user_info.map(basic_authorization)),
    }
}

/// Returns the user name and password from the Kafka client's JAAS configuration.
fn sasl_user_info(config: &ParsedConfig) -> Result<String> {
    let jaas = config.opt_password(SASL_JAAS).map_or("", |jaas| jaas.value());
    // Derive the mechanism from the login module, unless `sasl.mechanism` is set. Kafka's default mechanism (GSSAPI) is
    // not supported, and Java ignores the mechanism when it only needs the credentials.
    let module_mechanism = if jaas.contains("ScramLoginModule") { "SCRAM-SHA-256" } else { "PLAIN" };
    let mechanism = config.opt_string(SASL_MECHANISM).unwrap_or(module_mechanism);
    let props = [("security.protocol", "SASL_PLAINTEXT"), (SASL_MECHANISM, mechanism), (SASL_JAAS, jaas)];
    let props: Props = props.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let settings = client_settings(ClientKind::Admin, &props)
        .map_err(|error| ConnectError::config(format!("{CREDENTIALS_SOURCE} is SASL_INHERIT: {error}")))?
        .settings;
    let part = |name: &str| settings.get(name).map_or("", String::as_str);
    Ok(format!("{}:{}", part("sasl.username"), part("sasl.password")))
}

fn basic_authorization(user_info: &str) -> String {
    format!("Basic {}", STANDARD.encode(user_info))
}

/// Parses a URL and removes any credentials from it, so that they never appear in messages.
fn endpoint(url: &str, authorization: Option<&str>) -> std::result::Result<Endpoint, String> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if path.contains('@') {
        return Err(format!("a URL has a / before an @; put credentials that contain a / in {USER_INFO}"));
    }
    let (user_info, host) = host.rsplit_once('@').map_or((None, host), |(user_info, host)| (Some(user_info), host));
    let reject = |reason: &str| Err(format!("{host}{path}: {reason}"));
    let scheme = scheme.to_ascii_lowercase();
    match scheme.as_str() {
        "mock" => return reject("mock registries (mock://) exist only for Java tests"),
        "http" | "https" if !host.is_empty() => {}
        _ => return reject("expected a URL such as http://host:8081 or https://host"),
    }
    Ok(Endpoint {
        url: format!("{scheme}://{host}{}", path.trim_end_matches('/')),
        authorization: authorization.map(str::to_owned).or_else(|| user_info.map(basic_authorization)),
    })
}

/// Translates the TLS settings in the same way as [`connect_config`] does for Kafka clients.
fn tls_settings(props: &Props) -> Result<tls::TlsSettings> {
    let tls_keys = props.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(CLIENT_PREFIX).filter(|name| name.starts_with("ssl."))?;
        Some((name.to_owned(), value.clone()))
    });
    let mut tls_props: Props = tls_keys.collect();
    tls_props.insert("security.protocol".to_owned(), "SSL".to_owned());
    // For registries only, Java accepts `none` as a synonym for the empty value.
    if let Some(check) = tls_props.get_mut(HOST_CHECK).filter(|check| check.trim() == "none") {
        check.clear();
    }
    let (translated, problems) = connect_config::client_settings::translate(ClientKind::Admin, &tls_props);
    // The problems refer to settings without the prefix, so add it back.
    let with_full_names = |problem: &connect_config::client_settings::SettingProblem| {
        format!("{CLIENT_PREFIX}{}: {}", problem.name, problem.reason.replace("ssl.", "schema.registry.ssl."))
    };
    if !problems.is_empty() {
        let problems: Vec<String> = problems.iter().map(with_full_names).collect();
        return Err(ConnectError::config(problems.join("; ")));
    }
    for warning in &translated.warnings {
        tracing::warn!("{}", with_full_names(warning));
    }
    Ok(translated.settings)
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    fn parsed(settings: &[(&str, &str)]) -> Result<(ParsedConfig, Props)> {
        let mut props = props([(CONVERTER_TYPE, "value"), (URL, "http://a:8081")]);
        props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Ok((definition().parse(&props)?, props))
    }

    fn http(settings: &[(&str, &str)]) -> Result<HttpSettings> {
        parsed(settings).and_then(|(_, props)| http_settings(&props))
    }

    #[test]
    fn write_mode_follows_setting_precedence() {
        let no_auto_register = (AUTO_REGISTER, "false");
        for (settings, expected) in [
            (&[][..], WriteMode::Register),
            (&[(USE_LATEST, "true"), (USE_ID, "7")], WriteMode::Register),
            (&[no_auto_register], WriteMode::LookUp),
            (&[no_auto_register, (USE_LATEST, "true"), (LATEST_STRICT, "false")], WriteMode::Latest { strict: false }),
            (&[no_auto_register, (USE_LATEST, "true"), (USE_ID, "7")], WriteMode::Id { id: 7, strict: true }),
        ] {
            let (config, _) = parsed(settings).unwrap();
            assert_eq!(RegistrySettings::new(&config, false).unwrap().write_mode, expected, "{settings:?}");
        }
    }

    #[test]
    fn credentials_are_read_from_every_source() {
        const JAAS: &str =
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"u\" password=\"p\";";
        let expected = Some("Basic dTpw".to_owned());
        for settings in [
            &[(URL, "http://u:p@a:8081")][..],
            &[(USER_INFO, "u:p"), (CREDENTIALS_SOURCE, "USER_INFO"), (TOKEN, "t")],
            &[(USER_INFO, "x:y"), ("schema.registry.basic.auth.user.info", "u:p")],
            &[(USER_INFO, "u:p"), ("schema.registry.basic.auth.user.info", "")],
            &[(URL, "http://u:p@a:8081"), (USER_INFO, "x:y"), ("schema.registry.basic.auth.credentials.source", "URL")],
            &[(CREDENTIALS_SOURCE, "SASL_INHERIT"), (SASL_JAAS, JAAS)],
        ] {
            let endpoints = http(settings).unwrap().endpoints;
            assert_eq!(endpoints[0].authorization, expected, "{settings:?}");
            assert_eq!(endpoints[0].url, "http://a:8081", "credentials are removed from the URL");
        }
        for token in [TOKEN, "schema.registry.bearer.auth.token"] {
            assert_eq!(http(&[(token, "t")]).unwrap().endpoints[0].authorization.as_deref(), Some("Bearer t"));
        }
        assert_eq!(http(&[]).unwrap().endpoints[0].authorization, None);
        for (settings, named) in [
            (&[(CREDENTIALS_SOURCE, "USER_INFO")][..], USER_INFO),
            (&[(CREDENTIALS_SOURCE, "SASL_INHERIT")], SASL_JAAS),
            (&[(CREDENTIALS_SOURCE, "URL"), (TOKEN_SOURCE, "STATIC_TOKEN")], TOKEN_SOURCE),
            (&[(TOKEN_SOURCE, "OAUTHBEARER")], "bearer.auth.issuer.endpoint.url"),
            (&[(TOKEN_SOURCE, "CUSTOM")], "not supported"),
        ] {
            let error = http(settings).map(drop).unwrap_err();
            assert!(error.message().contains(named), "{error}");
        }
    }

    #[test]
    fn urls_are_validated_without_exposing_credentials() {
        let several = http(&[(URL, "http://u:secret@a:8081/, https://b/apis/ccompat/v7")]).unwrap().endpoints;
        let urls: Vec<&str> = several.iter().map(|endpoint| endpoint.url.as_str()).collect();
        assert_eq!(urls, ["http://a:8081", "https://b/apis/ccompat/v7"]);
        assert!(
            http(&[(URL, "http://u:secret@a,http://u:secret@a")]).is_ok(),
            "duplicate URLs must not cause an error that shows them"
        );
        for url in
            ["a:8081", "mock://scope", "ftp://u:secret@a", "u:secret@a:8081", "http://", "http://u:p/secret@a", ""]
        {
            let error = http(&[(URL, url)]).map(drop).unwrap_err();
            assert!(error.message().contains(URL) && !error.message().contains("secret"), "{error}");
        }
    }

    #[test]
    fn unsupported_settings_are_rejected_only_when_enabled() {
        for &(name, disabled_value, _) in UNSUPPORTED {
            assert!(parsed(&[(name, disabled_value)]).is_ok(), "{name}");
            let error = parsed(&[(name, "com.x.Other")]).map(drop).unwrap_err();
            assert!(error.message().starts_with(name), "{error}");
        }
        let missing = [(URL, "https://a"), ("schema.registry.ssl.truststore.location", "/no/such.jks")];
        let error = http(&missing).map(drop).unwrap_err();
        assert!(error.message().contains("/no/such.jks"), "{error}");
        assert!(http(&[missing[1]]).is_ok(), "TLS settings are ignored for plain HTTP");
    }

    #[test]
    fn empty_authentication_settings_are_unset() {
        let authorization = |settings: &[(&str, &str)]| http(settings).unwrap().endpoints.remove(0).authorization;
        let (basic, bearer) = ((CREDENTIALS_SOURCE, ""), (TOKEN_SOURCE, " "));
        assert_eq!(authorization(&[basic, bearer, (USER_INFO, ""), (TOKEN, "")]), None);
        assert_eq!(authorization(&[("schema.registry.basic.auth.credentials.source", "")]), None);
        assert_eq!(authorization(&[basic, (TOKEN_SOURCE, "STATIC_TOKEN"), (TOKEN, "t")]).unwrap(), "Bearer t");
        let user = [(CREDENTIALS_SOURCE, "USER_INFO"), (USER_INFO, "u:p"), bearer];
        assert_eq!(authorization(&user).unwrap(), "Basic dTpw");
        assert!(http(&[(CREDENTIALS_SOURCE, "OTHER")]).is_err());
    }

    #[test]
    fn cluster_and_identity_pool_are_sent_with_a_token() {
        let headers = |settings: &[(&str, &str)]| {
            let headers = http(settings).unwrap().headers;
            headers.iter().map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>()
        };
        let (token, cluster) = ((TOKEN, "t"), (LOGICAL_CLUSTER, "c"));
        let pool = ("schema.registry.bearer.auth.identity.pool.id", "p");
        assert_eq!(headers(&[token, cluster, pool]), ["target-sr-cluster: c", "Confluent-Identity-Pool-Id: p"]);
        assert_eq!(headers(&[token, cluster, ("request.header.Target-SR-Cluster", "x")]), ["Target-SR-Cluster: x"]);
        assert!(headers(&[token, (LOGICAL_CLUSTER, "")]).is_empty());
        assert!(headers(&[(CREDENTIALS_SOURCE, "URL"), cluster]).is_empty());
    }

    #[test]
    fn custom_headers_are_passed_through() {
        let headers = http(&[("request.header.X-Tenant", " a ")]).unwrap().headers;
        assert_eq!(headers, [("X-Tenant".to_owned(), "a".to_owned())]);
    }
}
