//! Tests that every setting in docs/reference/worker-config.md behaves as documented, in distributed and standalone
//! mode. A supported setting must change the effective config, and any other setting must leave it unchanged.
//! Documented warnings and rejections must occur.

use std::collections::BTreeSet;
use std::path::PathBuf;

use connect_api::{ConfigKey, Type};

use super::super::table::TABLE;
use super::*;
use crate::client_settings::{ClientSettings, SupportLevel, client_names};
use crate::standalone::{self, StandaloneConfig};

/// Explicit test values, for settings that do not accept a generated number, boolean or `x`. Each entry is a group of
/// settings that are applied together, because they may depend on each other.
const VALUES: &[&str] = &[
    "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
     org.apache.kafka.common.security.plain.PlainLoginModule required username=\"u\" password=\"p\";",
    concat!(
        "security.protocol=SSL\nssl.truststore.password=changeit\nssl.truststore.location=",
        env!("CARGO_MANIFEST_DIR"),
        "/../keystores/testdata/trust.p12"
    ),
    concat!(
        "security.protocol=SSL\nssl.keystore.password=changeit\nssl.keystore.location=",
        env!("CARGO_MANIFEST_DIR"),
        "/../keystores/testdata/key.jks"
    ),
    "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.login.callback.handler.class=x.Y\n\
     sasl.oauthbearer.scope=x\nsasl.jaas.config=\
     org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
    "security.protocol=SASL_SSL\nsasl.kerberos.service.name=x\nsasl.jaas.config=\
     com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;",
    "plugin.runtime=native",
    "queued.min.messages=2000",
    "worker.labels=zone=a",
    "security.protocol=SSL\nssl.truststore.certificates=-----BEGIN X-----QUJD-----END X-----",
    "security.protocol=SSL\nssl.keystore.key=-----BEGIN X-----QUJD-----END X-----",
    "security.protocol=SSL\nssl.keystore.certificate.chain=-----BEGIN X-----QUJD-----END X-----",
    "security.protocol=SSL\nssl.endpoint.identification.algorithm=\nssl.enabled.protocols=TLSv1.2\n\
     ssl.cipher.suites=TLS_RSA_WITH_AES_256_CBC_SHA",
    "compression.type=gzip\ncompression.gzip.level=1",
    "compression.type=lz4\ncompression.lz4.level=1",
    "compression.type=zstd\ncompression.zstd.level=1",
    "client.dns.lookup=resolve_canonical_bootstrap_servers_only\nmetadata.recovery.strategy=none",
    "auto.offset.reset=latest\nisolation.level=read_committed",
    "check.crcs=true\nallow.auto.create.topics=true\nenable.auto.commit=true",
    "connector.client.config.override.policy=Allowlist\nconnector.client.config.override.allowlist=linger.ms",
    "listeners=http://:1\nadmin.listeners=http://:1",
    "listeners=https://:1\nlisteners.https.ssl.client.auth=required\n\
     listeners.https.ssl.keystore.location=/no/such.p12",
    "admin.listeners=https://:1\nadmin.listeners.https.ssl.client.auth=required\n\
     admin.listeners.https.ssl.keystore.location=/no/such.p12",
    "response.http.headers.config=add X-Frame-Options: DENY",
    "rest.extension.classes=BasicAuthSecurityRestExtension",
    "cluster.listener=:1\ncluster.advertised.listener=a:1\ncluster.seeds=a:1\ncluster.secret=0123456789abcdef",
    concat!("cluster.secret.file=", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
    "plugin.discovery=service_load\njava.process=plugin",
    "rest.advertised.listener=https",
    "access.allowed.paths=/data",
    "access.file=a\naccess.oidc.audience=a",
    "access.oidc.issuer=https://id.invalid\naccess.file=a\naccess.oidc.audience=a",
    "access.oidc.client.parameters=a=b",
    "access.oidc.client.token=id\naccess.oidc.client.id=a\naccess.oidc.audience=a",
    "ui.oidc.origins=https://token.invalid",
    "exactly.once.source.support=enabled",
];

/// Returns a non-default value for a setting and the other settings that it needs.
fn test_value(name: &str, key: Option<&ConfigKey>) -> (String, Props) {
    let listed_group = VALUES.iter().map(|text| props(text)).find(|group| group.contains_key(name));
    let mut companions = listed_group.unwrap_or_else(|| match name.split_once('.') {
        Some(("ssl", _)) => props("security.protocol=SSL"),
        Some(("sasl", _)) => props(VALUES[0]),
        _ => Props::new(),
    });
    let value = companions.remove(name).unwrap_or_else(|| {
        let default = key.and_then(ConfigKey::default_text).unwrap_or_default();
        match key.map(|key| key.setting_type) {
            Some(Type::Boolean) => (default != "true").to_string(),
            // A different number that is still within the setting's bounds.
            Some(Type::Short | Type::Int | Type::Long) => match default.parse().unwrap_or(0_i64) {
                small @ 1..=2 => (small + 1).to_string(),
                number => (number / 2 + 1).to_string(),
            },
            _ => "x".to_owned(),
        }
    });
    (value, companions)
}

/// The effective config: the parsed worker config, the offset file and the translated client settings.
type EffectiveConfig = (WorkerConfig, PathBuf, [(ClientSettings, client_settings::ClientHooks); 3]);

/// Returns the effective config (`None` if the worker would not start) and the warnings for `settings`.
fn effective_config(settings: &Props, is_standalone: bool) -> (Option<EffectiveConfig>, Vec<String>) {
    let mut all = props(MINIMAL_CONFIG);
    all.extend(settings.clone());
    let read = if is_standalone {
        all.entry("offset.storage.file.filename".to_owned()).or_insert_with(|| "offsets".to_owned());
        StandaloneConfig::from_props(all).map(|config| (config.worker, config.offset_file))
    } else {
        WorkerConfig::from_props(all).map(|config| (config, PathBuf::new()))
    };
    let Ok((mut config, offset_file)) = read else { return (None, vec![]) };
    let clients = [
        (ClientKind::Producer, &config.producer),
        (ClientKind::Consumer, &config.consumer),
        (ClientKind::Admin, &config.client),
    ];
    let clients = clients.map(|(kind, settings)| {
        let (translated, _) = client_settings::translate(kind, settings);
        let hooks = client_settings::ClientHooks::of(kind, settings);
        (ClientSettings { warnings: vec![], ..translated }, hooks)
    });
    let warnings = [std::mem::take(&mut config.warnings), std::mem::take(&mut config.unknown_keys)].concat();
    // Exclude the unparsed settings from the comparison, because they differ even if a setting has no effect.
    config.defaulted.clear();
    for raw_props in
        [&mut config.props, &mut config.client, &mut config.producer, &mut config.consumer, &mut config.admin]
    {
        raw_props.clear();
    }
    (Some((config, offset_file, clients)), warnings)
}

/// Checks one row of the reference. `prefix` is the client prefix for client settings.
fn check(name: &str, support_level: SupportLevel, key: Option<&ConfigKey>, prefix: &str, is_standalone: bool) {
    let (value, companions) = test_value(name, key);
    let name = format!("{prefix}{name}");
    let mut settings: Props = companions.into_iter().map(|(name, value)| (format!("{prefix}{name}"), value)).collect();
    // These do not choose an address, but show that the API is meant to be open.
    if ["rest.host.name", "rest.port"].contains(&name.as_str()) {
        settings.insert("listeners".to_owned(), "http://:8083".to_owned());
    }
    let (without, _) = effective_config(&settings, is_standalone);
    settings.insert(name.clone(), value.clone());
    let (with, warnings) = effective_config(&settings, is_standalone);
    let (starts, changes) = (with.is_some(), with != without);
    let has_warning = warnings.iter().any(|text| text.starts_with(&name));
    let is_as_documented = match support_level {
        SupportLevel::Supported => starts && changes,
        SupportLevel::NoEffect => starts && !changes && !has_warning,
        SupportLevel::Ignored => starts && !changes && has_warning,
        SupportLevel::Rejected => !starts && without.is_some(),
    };
    let label = support_level.label();
    assert!(
        is_as_documented,
        "{name}={value} is not {label} (standalone: {is_standalone}): starts: {starts}, changes the config: \
         {changes}, warnings: {warnings:?}. If the setting needs a different test value, add it to VALUES"
    );
}

/// Expands a prefix to a full setting name, preferring one in `VALUES`.
fn expand_prefix(name: &str) -> String {
    if !name.ends_with('.') {
        return name.to_owned();
    }
    let listed = VALUES.iter().flat_map(|text| props(text).into_keys()).find(|listed| listed.starts_with(name));
    listed.unwrap_or_else(|| format!("{name}x"))
}

#[test]
fn worker_settings_behave_as_documented() {
    let definition = definition();
    let java_settings = TABLE.iter().map(|setting| (setting.name, setting.support_level));
    for (name, support_level) in
        java_settings.chain(connect_node_settings(&definition).map(|key| (&*key.name, SupportLevel::Supported)))
    {
        let name = expand_prefix(name);
        let standalone_level = standalone::support_level(&name, support_level);
        for (level, is_standalone) in [(support_level, false), (standalone_level, true)] {
            check(&name, level, definition.key(&name), "", is_standalone);
        }
    }
}

#[test]
fn client_settings_behave_as_documented() {
    for kind in [ClientKind::Admin, ClientKind::Producer, ClientKind::Consumer] {
        // Unprefixed settings configure the worker's own clients, unless a worker setting has the same name.
        let is_unprefixed = kind == ClientKind::Admin;
        let prefix = if is_unprefixed { "" } else { kind.prefix() };
        let names: BTreeSet<_> = client_names(kind).into_iter().chain(client_names(ClientKind::Admin)).collect();
        for name in names.into_iter().map(expand_prefix) {
            let support_level = client_settings::support_level(kind, &name)
                .filter(|_| !is_unprefixed || table::is_client_setting(&name));
            if let Some((support_level, _)) = support_level {
                let key = client_settings::definition(kind, &name);
                for is_standalone in [false, true] {
                    check(&name, support_level, key.as_ref(), prefix, is_standalone);
                }
            }
        }
    }
}

/// Searches the source code to check that every field of the parsed config is read somewhere. A setting whose field is
/// never read has no effect.
#[test]
fn every_field_is_used() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (mut paths, mut code) = (["crates", "plugins", "src"].map(|name| root.join(name)).to_vec(), String::new());
    while let Some(path) = paths.pop() {
        if ["config/src/worker", "config/src/worker.rs", "config/src/standalone.rs"]
            .iter()
            .any(|own| path.ends_with(own))
        {
            continue;
        }
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            code.push_str(&std::fs::read_to_string(path).unwrap());
        }
    }
    let files = [
        include_str!("../../worker.rs"),
        include_str!("../gossip.rs"),
        include_str!("../java.rs"),
        include_str!("../listeners.rs"),
        include_str!("../rest.rs"),
        include_str!("../rest/headers.rs"),
        include_str!("../rest/tls.rs"),
    ];
    let lines = files.into_iter().flat_map(str::lines);
    let fields = lines.filter_map(|line| Some(line.strip_prefix("    pub ")?.split_once(": ")?.0));
    let fields: Vec<&str> = fields.filter(|name| !name.contains(' ')).collect();
    assert!(fields.len() > 30, "{fields:?}");
    let is_identifier_end = |after: &str| !after.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    // These fields are read through methods.
    let accessor = |field| match field {
        "exactly_once_source" => "has_exactly_once_sources",
        "allows_exactly_once_connectors" => "is_exactly_once",
        field => field,
    };
    for field in fields.into_iter().map(accessor) {
        assert!(code.split(&format!(".{field}")).skip(1).any(is_identifier_end), "no code reads the field {field}");
    }
}
