//! Parses the REST server settings other than the main listeners: TLS, the `/admin` listeners, authentication and
//! response headers.

mod access;
mod headers;
mod hosts;
mod tls;
mod ui;
mod users;

use std::net::IpAddr;

use connect_api::java_text::whole_pattern;
use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, Props, Result, Type};
use fancy_regex::Regex;

use super::listeners::{RestListener, parse_listeners};
use super::rejected::RejectedSetting;
use super::table;
use crate::list::{elements, without_empty};
pub use access::{AccessConfig, OidcClientConfig, OidcConfig};
pub use headers::{HeaderContent, ResponseHeader};
use hosts::ALLOWED_HOSTS;
pub use hosts::HostPattern;
pub use tls::{ClientAuth, StoreSource, TlsConfig, TlsVersion};
pub use ui::UiConfig;
pub use users::{PasswordSource, password_source};

/// The prefixes of the TLS settings for `listeners` and `admin.listeners`.
const HTTPS_PREFIX: &str = "listeners.https.";
const ADMIN_HTTPS_PREFIX: &str = "admin.listeners.https.";

const EXTENSIONS: &str = "rest.extension.classes";
const ORIGINS: &str = "access.control.allow.origin";
const HEADERS: &str = "response.http.headers.config";

/// The settings with which a user shows that other machines are meant to reach the API.
const ADDRESS_SETTINGS: [&str; 6] = [
    "listeners",
    "rest.host.name",
    "rest.port",
    "rest.advertised.listener",
    "rest.advertised.host.name",
    "rest.advertised.port",
];

/// Kafka's HTTP Basic authentication extension, which is built into the server here.
const BASIC_AUTH_EXTENSION: &str = "org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension";

/// Packages of extensions that only add UI or monitoring endpoints. Ignoring them does not weaken security.
const HARMLESS_EXTENSION_PACKAGES: [&str; 3] = [
    "com.loobpack.data.kafka.connect.healthcheck.",
    "io.confluent.connect.replicator.monitoring.",
    // Used by the Debezium UI.
    "io.debezium.",
];

/// REST server settings other than the main listeners.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RestConfig {
    /// The listeners dedicated to `/admin`. If empty, `/admin` is not served. If `None`, it is served on the main
    /// listeners.
    pub admin_listeners: Option<Vec<RestListener>>,
    /// The TLS config of the main listeners, if any of them uses `https`.
    pub tls: Option<TlsConfig>,
    /// The TLS config of the dedicated `/admin` listeners, if any of them uses `https`.
    pub admin_tls: Option<TlsConfig>,
    /// The origins allowed to make cross-origin requests. If empty, none are allowed.
    pub allowed_origins: Vec<OriginPattern>,
    /// The methods allowed in cross-origin requests. If empty, the server's defaults apply.
    pub allowed_methods: Vec<String>,
    /// The allowed `Host` header values in addition to the worker's own name. If empty, the header is not checked.
    pub allowed_hosts: Vec<HostPattern>,
    /// Whether the main listeners serve only this machine, because no setting opens them or requires a login.
    pub is_local_only: bool,
    /// The header rules applied to every response, in order.
    pub response_headers: Vec<ResponseHeader>,
    /// Which clients may call the API.
    pub authentication: Authentication,
    /// What each client may do.
    pub access: AccessConfig,
    /// How the web UI is served.
    pub ui: UiConfig,
}

/// Which clients may call the REST API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Authentication {
    /// No authentication is required.
    #[default]
    Open,
    /// Clients must authenticate with a user name and password.
    BasicAuth,
    /// All requests are rejected, because the worker exists only to run a single command.
    DenyAll,
}

/// A pattern for allowed origins, such as `https://.*\.example\.com`.
#[derive(Debug, Clone)]
pub struct OriginPattern(Regex);

impl OriginPattern {
    /// Compiles a pattern. `*` matches every origin.
    fn new(text: &str) -> std::result::Result<Self, String> {
        let pattern = if text == "*" { ".*" } else { text };
        let anchored = whole_pattern(pattern, Regex::new);
        anchored.map(OriginPattern).map_err(|error| format!("{text:?} is neither * nor a regular expression: {error}"))
    }

    /// Returns whether `origin` matches. An origin that takes too long to evaluate does not match.
    pub fn matches(&self, origin: &str) -> bool {
        self.0.is_match(origin).unwrap_or(false)
    }
}

impl PartialEq for OriginPattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

pub(super) fn define(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Low, documentation)
    };
    ui::define(access::define(definition))
        .define(
            key(
                "admin.listeners",
                Type::List,
                "The listeners that serve /admin. If not set, the main listeners serve it. If empty, it is disabled.",
            )
            .optional(),
        )
        .define(key("rest.extension.classes", Type::List, "The REST extension classes.").default_value(""))
        .define(
            key(ORIGINS, Type::String, "The origins allowed to make cross-origin requests. Use * to allow any origin.")
                .default_value(""),
        )
        .define(
            key("access.control.allow.methods", Type::String, "The HTTP methods allowed in cross-origin requests.")
                .default_value(""),
        )
        .define(
            key(
                HEADERS,
                Type::String,
                "A comma-separated list of header rules applied to every response, each as ACTION NAME:VALUE.",
            )
            .default_value(""),
        )
        .define(
            key(
                ALLOWED_HOSTS,
                Type::List,
                "The host names that clients may use to reach the REST API, in addition to IP addresses, localhost \
                 and the worker's own name. Requests for other hosts get a 403 response. If empty, any host is \
                 accepted.",
            )
            .default_value(""),
        )
}

pub(super) fn parse(config: &ParsedConfig, props: &Props, listeners: &[RestListener]) -> Result<RestConfig> {
    let extensions = without_empty(config.list("rest.extension.classes"));
    let uses_basic_auth = extensions.iter().any(|class| is_basic_auth_extension(class));
    let (admin_listeners, admin_tls) = parse_admin_listeners(config, props, listeners).transpose()?.unzip();
    let access = access::parse(config)?;
    let invalid = |name: &str, reason: String| ConnectError::config(format!("{name}: {reason}"));

    let has_address = ADDRESS_SETTINGS.iter().any(|name| props.get(*name).is_some_and(|text| !text.trim().is_empty()));
    // With such a value, Kafka Connect 2 listened only on the loopback interface.
    let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
    let keeps_to_loopback =
        !props.contains_key("listeners") && props.get("rest.host.name").is_some_and(|host| is_loopback(host.trim()));
    let has_login = uses_basic_auth || access.file.is_some() || access.users_file.is_some();

    Ok(RestConfig {
        is_local_only: (!has_address || keeps_to_loopback) && !has_login,
        admin_listeners,
        tls: tls::parse(listeners, props, HTTPS_PREFIX).map_err(ConnectError::config)?,
        admin_tls: admin_tls.flatten(),
        allowed_origins: parse_origins(config.string(ORIGINS)).map_err(|reason| invalid(ORIGINS, reason))?,
        allowed_methods: elements(config.string("access.control.allow.methods")).map(str::to_owned).collect(),
        allowed_hosts: without_empty(config.list(ALLOWED_HOSTS))
            .into_iter()
            .map(hosts::parse)
            .collect::<Result<_>>()?,
        response_headers: headers::parse(config.string(HEADERS)).map_err(|reason| invalid(HEADERS, reason))?,
        authentication: if uses_basic_auth { Authentication::BasicAuth } else { Authentication::Open },
        ui: ui::parse(config, &access.oidc)?,
        access,
    })
}

/// Returns the settings that may require authentication that the worker cannot provide. Ignoring them could leave the
/// API open.
pub(super) fn rejected_settings(props: &Props) -> Vec<RejectedSetting> {
    let extensions = elements(props.get(EXTENSIONS).map_or("", String::as_str));
    let (supported, unsupported): (Vec<&str>, Vec<&str>) =
        extensions.partition(|class| is_basic_auth_extension(class) || is_harmless_extension(class));

    let mut rejected = Vec::new();
    for class in unsupported {
        let message = format!(
            "{EXTENSIONS}: {class} is not supported. The REST server cannot load Java classes, and ignoring this one \
             could leave the API unprotected. Use an authenticating proxy or {BASIC_AUTH_EXTENSION}, which runs any \
             JAAS login module, or remove the class if it is not needed for security"
        );
        rejected.push(RejectedSetting::replaced(EXTENSIONS, &supported.join(","), message));
    }

    let uses_basic_auth = supported.iter().any(|class| is_basic_auth_extension(class));
    let is_enforced = |name: &str| {
        let is_basic = props.get(name).is_some_and(|method| method.trim().eq_ignore_ascii_case("basic"));
        name == table::AUTHENTICATION_METHOD && is_basic && uses_basic_auth
    };
    for name in table::rejected_settings(props).map(|setting| setting.name).filter(|name| !is_enforced(name)) {
        let message = format!(
            "{name} is not supported, and ignoring it could leave the REST API open to everyone. Protect the API with \
             {EXTENSIONS}={BASIC_AUTH_EXTENSION}, with listeners.https.ssl.client.auth=required, or with an \
             authenticating proxy, and then remove {name}"
        );
        rejected.push(RejectedSetting::removed(name, message));
    }

    rejected
}

/// Parses the `/admin` listeners and the TLS config of the ones that are not also in `main_listeners`. Returns `None`
/// if `admin.listeners` is not set.
fn parse_admin_listeners(
    config: &ParsedConfig,
    props: &Props,
    main_listeners: &[RestListener],
) -> Option<Result<(Vec<RestListener>, Option<TlsConfig>)>> {
    let urls = config.opt_list("admin.listeners")?;
    let listeners = parse_listeners("admin.listeners", urls);
    Some(listeners.and_then(|listeners| {
        let dedicated: Vec<_> = listeners.iter().filter(|listener| !listener.is_in(main_listeners)).cloned().collect();
        let tls = tls::parse(&dedicated, props, ADMIN_HTTPS_PREFIX);
        tls.map(|tls| (listeners, tls)).map_err(|reason| ConnectError::config(format!("admin.listeners: {reason}")))
    }))
}

/// Returns warnings for settings and harmless extensions that are ignored.
pub(super) fn collect_warnings(
    config: &ParsedConfig,
    props: &Props,
    listeners: &[RestListener],
) -> impl Iterator<Item = String> {
    let (admin_listeners, _) = parse_admin_listeners(config, props, listeners).and_then(Result::ok).unwrap_or_default();
    let tls_warnings =
        [tls::warnings(listeners, props, HTTPS_PREFIX), tls::warnings(&admin_listeners, props, ADMIN_HTTPS_PREFIX)]
            .concat();
    let classes =
        without_empty(config.list("rest.extension.classes")).into_iter().filter(|class| is_harmless_extension(class));
    tls_warnings.into_iter().chain(access::warnings(config)).chain(classes.map(|class| {
        format!(
            "rest.extension.classes: {class} has no effect: it adds endpoints to a Java worker's REST server. Use \
             GET /health, /metrics and /connectors?expand=status to monitor the worker and its connectors"
        )
    }))
}

/// Returns whether `class` is the Basic authentication extension. As in Java, the package may be omitted.
fn is_basic_auth_extension(class: &str) -> bool {
    class == BASIC_AUTH_EXTENSION || BASIC_AUTH_EXTENSION.rsplit('.').next() == Some(class)
}

fn is_harmless_extension(class: &str) -> bool {
    HARMLESS_EXTENSION_PACKAGES.iter().any(|package| class.starts_with(package))
}

fn parse_origins(text: &str) -> std::result::Result<Vec<OriginPattern>, String> {
    elements(text).map(OriginPattern::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;
    use crate::worker::{Listener, Scheme, WorkerConfig};

    fn read(lines: &str) -> Result<WorkerConfig> {
        let text = format!("bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\n{lines}");
        WorkerConfig::from_props(properties::from_text(&text).expect("properties"))
    }

    /// Asserts that the config has exactly one warning and returns it.
    fn warning(lines: &str) -> String {
        let warnings = read(lines).unwrap().warnings;
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        warnings[0].clone()
    }

    #[test]
    fn api_is_local_until_a_setting_opens_it_or_requires_a_login() {
        for lines in [
            "",
            "rest.advertised.host.name=\n",
            "admin.listeners=http://:9\n",
            "rest.host.name=localhost\nrest.port=8083",
        ] {
            assert!(read(lines).unwrap().rest.is_local_only, "{lines}");
        }

        for line in ["listeners=http://:8083", "rest.port=8083", "rest.advertised.port=1", "access.file=/a"] {
            assert!(!read(line).unwrap().rest.is_local_only, "{line}");
        }
    }

    #[test]
    fn admin_listeners_are_separate_or_disabled() {
        let listeners = |lines: &str| read(lines).unwrap().rest.admin_listeners;
        assert_eq!(listeners(""), None);
        assert_eq!(listeners("admin.listeners=\n"), Some(vec![]));
        let address = Listener { host: Some("localhost".to_owned()), port: 9 };
        let admin_listener = RestListener { scheme: Scheme::Http, address };
        assert_eq!(listeners("admin.listeners=http://localhost:9\n"), Some(vec![admin_listener]));
        for (url, reason) in
            [("ftp://:9", "\"ftp://:9\""), ("https://:9", "admin.listeners.https.ssl.keystore.location")]
        {
            let line = format!("admin.listeners={url}\n");
            assert!(read(&line).unwrap_err().message().starts_with(&format!("admin.listeners: {reason}")), "{url}");
        }
    }

    #[test]
    fn main_and_admin_listeners_have_separate_tls() {
        let both = "listeners=http://:8083,https://:8443\nlisteners.https.ssl.keystore.location=/a\n\
                    admin.listeners=https://:8444\nadmin.listeners.https.ssl.keystore.location=/b\n";
        let rest = read(both).unwrap().rest;
        let uses_main_key_store =
            |tls: Option<TlsConfig>| tls.map(|tls| tls.key_store == StoreSource::File("/a".to_owned()));
        assert_eq!((uses_main_key_store(rest.tls), uses_main_key_store(rest.admin_tls)), (Some(true), Some(false)));
        let shared =
            "listeners=https://:8443\nadmin.listeners=https://:8443\nlisteners.https.ssl.keystore.location=/a\n";
        let config = read(shared).unwrap();
        assert_eq!((config.rest.admin_listeners, config.rest.admin_tls), (Some(config.listeners), None));
        assert_eq!(config.warnings, Vec::<String>::new());
        let without = read("listeners.https.ssl.keystore.location=/a\n").unwrap().rest;
        assert_eq!((without.tls, without.admin_tls), (None, None));
        let error = read("listeners=https://:8443\n").unwrap_err();
        assert!(error.message().contains("listeners.https.ssl.keystore.location is not set"), "{error}");
    }

    #[test]
    fn origins_and_methods_are_lists() {
        let text = "access.control.allow.origin= https://.*\\\\.example\\\\.com , http://a\n\
                    access.control.allow.methods=GET,PUT\n";
        let rest = read(text).unwrap().rest;
        let is_allowed = |origin: &str| rest.allowed_origins.iter().any(|pattern| pattern.matches(origin));
        assert!(is_allowed("https://ui.example.com") && is_allowed("http://a"));
        assert!(
            !is_allowed("https://ui.example.com.evil.org")
                && !is_allowed("https://uiXexample.com")
                && !is_allowed("http://ab")
        );
        assert_eq!(rest.allowed_methods, ["GET", "PUT"]);
        let any = read("access.control.allow.origin=*\n").unwrap().rest.allowed_origins;
        assert!(any.len() == 1 && any[0].matches("null") && any != rest.allowed_origins);
        let error = read("access.control.allow.origin=http://(\n").unwrap_err();
        assert!(error.message().starts_with(ORIGINS) && error.message().contains("http://("), "{error}");
    }

    #[test]
    fn unsupported_authentication_fails_startup() {
        let basic_auth = format!("rest.extension.classes={BASIC_AUTH_EXTENSION}\n");
        for (name, value, other) in [
            ("rest.servlet.initializor.classes", "com.example.Login", ""),
            ("rest.servlet.initializor.classes", "com.example.Login", &*basic_auth),
            ("authentication.method", "BASIC", ""),
            ("authentication.method", "BEARER", &*basic_auth),
        ] {
            let error = read(&format!("{name}={value}\n{other}")).unwrap_err();
            assert!(error.message().starts_with(name) && error.message().contains(BASIC_AUTH_EXTENSION), "{error}");
        }
        read("rest.servlet.initializor.classes=\nauthentication.method=none\n").unwrap();
        read(&format!("authentication.method=BASIC\n{basic_auth}")).unwrap();
    }

    #[test]
    fn client_certificates_are_never_skipped_silently() {
        let https = "listeners=https://:8443\nlisteners.https.ssl.keystore.location=/a\n";
        for name in ["ssl.client.authentication", "listeners.https.ssl.client.authentication"] {
            let error = read(&format!("{https}{name}=REQUIRED\n")).unwrap_err();
            assert!(error.message().contains("listeners.https.ssl.client.auth=required"), "{error}");
            read(&format!("{https}{name}=REQUIRED\nlisteners.https.ssl.client.auth=required\n")).unwrap();
            read(&format!("{https}{name}=NONE\n")).unwrap();
        }
        assert!(warning(&format!("{https}ssl.client.auth=required\n")).contains("listeners.https.ssl.client.auth"));
        let required = "listeners.https.ssl.client.auth=required\n";
        for listeners in ["listeners=http://:8083\n", &format!("{https}listeners=https://:8443,http://:8083\n")] {
            assert!(warning(&format!("{listeners}{required}")).contains("without a certificate"), "{listeners}");
        }
    }

    #[test]
    fn invalid_header_rules_are_rejected() {
        assert!(read("response.http.headers.config=X\n").unwrap_err().message().starts_with(HEADERS));
    }

    #[test]
    fn unknown_extension_is_never_ignored_silently() {
        for name in [BASIC_AUTH_EXTENSION, "BasicAuthSecurityRestExtension"] {
            let config = read(&format!("rest.extension.classes={name}\n")).unwrap();
            assert!(
                config.rest.authentication == Authentication::BasicAuth && config.warnings.is_empty(),
                "{:?}",
                config.warnings
            );
        }
        let monitoring = "io.confluent.connect.replicator.monitoring.ReplicatorMonitoringExtension";
        let config = read(&format!("rest.extension.classes={monitoring}\n")).unwrap();
        let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
        assert!(warning.starts_with("rest.extension.classes") && warning.contains(monitoring), "{warning}");
        assert_eq!(config.rest.authentication, Authentication::Open);
        let error = read(&format!("rest.extension.classes={monitoring},com.example.Guard\n")).unwrap_err();
        assert!(error.message().contains("com.example.Guard"), "{error}");
    }
}
