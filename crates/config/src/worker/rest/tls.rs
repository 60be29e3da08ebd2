//! Parses the TLS settings of `https` listeners. As in Java, the `ssl.*` settings under the listener prefix (such as
//! `listeners.https.`) are used. If no setting has that prefix, the top-level `ssl.*` settings are used instead. Key
//! stores and trust stores are not opened here; their format is detected later from their contents.

use std::fmt;

use connect_api::Props;

use crate::client_settings::{ClientKind, ciphers, pem, support_level};
use crate::list::elements;
use crate::names;
use crate::prefix::with_prefix;
use crate::worker::{RestListener, Scheme};

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";
const CLIENT_AUTH: &str = "ssl.client.auth";
/// The equivalent of [`CLIENT_AUTH`] in Confluent's distribution.
const CONFLUENT_CLIENT_AUTH: &str = "ssl.client.authentication";
const PROTOCOL: &str = "ssl.protocol";
const ENABLED_PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHER_SUITES: &str = "ssl.cipher.suites";

/// The source of keys or certificates.
#[derive(Clone, PartialEq, Eq)]
pub enum StoreSource {
    /// A file path.
    File(String),
    /// PEM data given inline in the settings.
    InlinePem(String),
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A certificate is optional, but must be trusted if presented.
    Requested,
    /// Clients without a certificate are rejected.
    Required,
}

/// A TLS version. Older versions are never offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// The TLS config of a set of listeners.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsConfig {
    /// The prefix of the settings that this config was read from, for use in error messages.
    pub prefix: &'static str,
    /// The worker's private key and certificate chain.
    pub key_store: StoreSource,
    /// The password of a JKS or PKCS12 key store.
    pub key_store_password: String,
    /// The password of the private key.
    pub key_password: String,
    /// The certificates used to verify clients. Defaults to the certificates in the key store.
    pub trust_store: Option<StoreSource>,
    /// The password of a JKS or PKCS12 trust store.
    pub trust_store_password: String,
    /// Whether clients must present a certificate.
    pub client_auth: ClientAuth,
    /// The minimum and maximum TLS version.
    pub versions: (TlsVersion, TlsVersion),
    /// The TLS 1.2 cipher suites, with OpenSSL names. `None` allows all strong suites.
    pub cipher_suites: Option<String>,
}

/// Omits secrets.
impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConfig").field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

/// Parses the TLS config of `listeners`. Returns `None` if none of them uses `https`.
pub(super) fn parse(
    listeners: &[RestListener],
    props: &Props,
    prefix: &'static str,
) -> Result<Option<TlsConfig>, String> {
    if listeners.iter().all(|listener| listener.scheme == Scheme::Http) {
        return Ok(None);
    }
    let settings = SslSettings::new(props, prefix);
    if let Some((name, _)) = settings.props.iter().find(|(_, value)| value.contains('\0')) {
        return Err(settings.error_message(name, "the value contains a NUL character"));
    }
    let confluent_names = [format!("{prefix}{CONFLUENT_CLIENT_AUTH}"), CONFLUENT_CLIENT_AUTH.to_owned()];
    if let Some(name) = confluent_names.iter().find(|name| props.contains_key(*name))
        && is_required(props, name)
        && settings.client_auth()? != ClientAuth::Required
    {
        return Err(format!(
            "{name} is not supported, and ignoring it would admit clients without a certificate; set {}{CLIENT_AUTH}=\
             required instead",
            settings.prefix
        ));
    }
    let key_store = settings.store(KEY_STORE, &["ssl.keystore.key", "ssl.keystore.certificate.chain"])?;
    let get_or_empty = |name: &str| settings.get(name).unwrap_or_default().to_owned();
    let key_store_password = get_or_empty("ssl.keystore.password");
    Ok(Some(TlsConfig {
        prefix: settings.prefix,
        key_store: key_store.ok_or_else(|| {
            format!(
                "{prefix}{KEY_STORE} is not set; an https listener needs a JKS, PKCS12 or PEM file with a private \
                 key and its certificate"
            )
        })?,
        key_password: settings.get("ssl.key.password").unwrap_or(&key_store_password).to_owned(),
        key_store_password,
        trust_store: settings.store(TRUST_STORE, &["ssl.truststore.certificates"])?,
        trust_store_password: get_or_empty("ssl.truststore.password"),
        client_auth: settings.client_auth()?,
        versions: settings.versions()?,
        cipher_suites: settings.cipher_suites()?,
    }))
}

/// Returns warnings about TLS settings that may not behave as the user expects.
pub(super) fn warnings(listeners: &[RestListener], props: &Props, prefix: &'static str) -> Vec<String> {
    let client_auth_warning = client_auth_ignored_warning(listeners, props, prefix);
    if listeners.iter().all(|listener| listener.scheme == Scheme::Http) {
        return Vec::from_iter(client_auth_warning);
    }
    let prefixed_props = with_prefix(props, prefix);
    let unknown = prefixed_props
        .keys()
        .filter(|name| !name.starts_with("ssl.") || support_level(ClientKind::Admin, name).is_none());
    let unknown = unknown.map(|name| format!("{prefix}{}: unknown setting", names::printable(name, None)));
    let settings = SslSettings::new(props, prefix);
    let (_, unsupported_suites) = settings.get(CIPHER_SUITES).map(ciphers::translate).unwrap_or_default();
    let suite_warnings = unsupported_suites.into_iter().map(|name| {
        settings.error_message(CIPHER_SUITES, &format!("skipping cipher suite {name}, which OpenSSL does not support"))
    });
    unknown.chain(suite_warnings).chain(client_auth_warning).collect()
}

/// Returns a warning if `ssl.client.auth=required` has no effect on some listener, which then admits clients without a
/// certificate. Java behaves the same way.
fn client_auth_ignored_warning(listeners: &[RestListener], props: &Props, prefix: &'static str) -> Option<String> {
    let prefixed_name = format!("{prefix}{CLIENT_AUTH}");
    let has_listener = |scheme| listeners.iter().any(|listener| listener.scheme == scheme);
    if is_required(props, &prefixed_name) && has_listener(Scheme::Http) {
        return Some(format!(
            "{prefixed_name} does not apply to http listeners, which admit clients without a certificate"
        ));
    }
    let is_shadowed = !props.contains_key(&prefixed_name) && !with_prefix(props, prefix).is_empty();
    (is_required(props, CLIENT_AUTH) && is_shadowed && has_listener(Scheme::Https)).then(|| {
        format!(
            "{CLIENT_AUTH} is ignored because other settings start with {prefix}, so clients without a certificate are \
             admitted; set {prefixed_name}=required"
        )
    })
}

fn is_required(props: &Props, name: &str) -> bool {
    props.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("required"))
}

/// The effective `ssl.*` settings. These are the settings under the listener prefix, with the prefix removed. If no
/// setting has that prefix, they are the top-level settings and `prefix` is empty.
struct SslSettings {
    prefix: &'static str,
    props: Props,
}

impl SslSettings {
    fn new(props: &Props, prefix: &'static str) -> Self {
        let prefixed_props = with_prefix(props, prefix);
        let (prefix, mut props) =
            if prefixed_props.is_empty() { ("", props.clone()) } else { (prefix, prefixed_props) };
        props.retain(|name, _| name.starts_with("ssl."));
        SslSettings { prefix, props }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.props.get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    fn error_message(&self, name: &str, reason: &str) -> String {
        format!("{}{name}: {reason}", self.prefix)
    }

    /// Returns where a key store or trust store comes from: the file that the `location` setting names, or the PEM text
    /// in the settings listed in `inline_settings`.
    fn store(&self, location: &str, inline_settings: &[&str]) -> Result<Option<StoreSource>, String> {
        let mut inline_pem = String::new();
        for name in inline_settings {
            let blocks = self.get(name).map(pem::normalize).transpose();
            inline_pem.push_str(&blocks.map_err(|reason| self.error_message(name, reason))?.unwrap_or_default());
        }
        match self.get(location) {
            Some(_) if !inline_pem.is_empty() => {
                Err(self.error_message(location, &format!("cannot be set together with {}", inline_settings[0])))
            }
            Some(path) => match pem::inline_pem_error(path, inline_settings) {
                Some(reason) => Err(self.error_message(location, &reason)),
                None => Ok(Some(StoreSource::File(path.to_owned()))),
            },
            None => Ok(Some(inline_pem).filter(|text| !text.is_empty()).map(StoreSource::InlinePem)),
        }
    }

    fn client_auth(&self) -> Result<ClientAuth, String> {
        match self.get(CLIENT_AUTH).map(str::to_ascii_lowercase).as_deref() {
            None | Some("none") => Ok(ClientAuth::None),
            Some("requested") => Ok(ClientAuth::Requested),
            Some("required") => Ok(ClientAuth::Required),
            Some(_) => Err(self.error_message(CLIENT_AUTH, "must be none, requested or required")),
        }
    }

    fn versions(&self) -> Result<(TlsVersion, TlsVersion), String> {
        let max_allowed = match self.get(PROTOCOL) {
            None | Some("TLS" | "TLSv1.3") => TlsVersion::V1_3,
            Some("TLSv1.2") => TlsVersion::V1_2,
            Some(_) => return Err(self.error_message(PROTOCOL, "must be TLSv1.2 or TLSv1.3")),
        };
        let enabled =
            elements(self.get(ENABLED_PROTOCOLS).unwrap_or("TLSv1.2,TLSv1.3")).filter_map(|name| match name {
                "TLSv1.2" => Some(TlsVersion::V1_2),
                "TLSv1.3" => Some(TlsVersion::V1_3),
                _ => None,
            });
        let enabled: Vec<TlsVersion> = enabled.filter(|version| *version <= max_allowed).collect();
        let bounds = enabled.iter().min().zip(enabled.iter().max());
        let bounds = bounds.map(|(oldest, newest)| (*oldest, *newest));
        bounds.ok_or_else(|| {
            self.error_message(
                ENABLED_PROTOCOLS,
                "must include TLSv1.2 or TLSv1.3, in a version that ssl.protocol allows",
            )
        })
    }

    fn cipher_suites(&self) -> Result<Option<String>, String> {
        let Some(list) = self.get(CIPHER_SUITES) else { return Ok(None) };
        let (suites, _) = ciphers::translate(list);
        suites
            .map(Some)
            .ok_or_else(|| self.error_message(CIPHER_SUITES, "OpenSSL supports none of these cipher suites"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;
    use crate::worker::Listener;

    const PREFIX: &str = "listeners.https.";
    const PEM: &str = "-----BEGIN X-----\nQUJD\n-----END X-----\n";

    fn listeners(scheme: Scheme) -> Vec<RestListener> {
        vec![RestListener { scheme, address: Listener { host: None, port: 1 } }]
    }

    fn read(lines: &str) -> Result<TlsConfig, String> {
        let props = properties::from_text(lines).expect("properties");
        assert_eq!(parse(&listeners(Scheme::Http), &props, PREFIX), Ok(None));
        parse(&listeners(Scheme::Https), &props, PREFIX).map(|tls| tls.expect("an https listener is configured"))
    }

    #[test]
    fn prefixed_settings_replace_all_top_level_settings() {
        let common = "ssl.keystore.location=/a\nssl.keystore.password=secret\nssl.client.auth=required\n";
        let tls = read(common).unwrap();
        assert!(tls.key_store == StoreSource::File("/a".to_owned()) && tls.client_auth == ClientAuth::Required);
        assert_eq!((&*tls.key_store_password, &*tls.key_password, tls.prefix), ("secret", "secret", ""));
        assert!(!format!("{tls:?}").contains("secret"));
        let prefixed = read(&format!("{common}listeners.https.ssl.keystore.location=/b\n")).unwrap();
        assert!(prefixed.key_store == StoreSource::File("/b".to_owned()) && prefixed.client_auth == ClientAuth::None);
        assert_eq!((&*prefixed.key_store_password, prefixed.prefix), ("", PREFIX));
        let error = read(&format!("{common}listeners.https.ssl.protocol=TLSv1.2\n")).unwrap_err();
        assert!(error.starts_with("listeners.https.ssl.keystore.location is not set"), "{error}");
    }

    #[test]
    fn keys_and_certificates_may_be_inline() {
        let single_line = PEM.trim().replace('\n', " ");
        let lines = format!("ssl.keystore.key={single_line}\nssl.keystore.certificate.chain={single_line}\n");
        let tls = read(&format!("{lines}ssl.truststore.certificates={single_line}\n")).unwrap();
        assert!(
            tls.key_store == StoreSource::InlinePem(PEM.repeat(2))
                && tls.trust_store == Some(StoreSource::InlinePem(PEM.to_owned()))
        );
        let error = read(&format!("{lines}ssl.keystore.location=/a\n")).unwrap_err();
        assert!(error.starts_with("ssl.keystore.location: cannot be set together"), "{error}");
    }

    #[test]
    fn versions_must_be_allowed_by_both_settings() {
        use TlsVersion::{V1_2, V1_3};
        let versions = |lines: &str| read(&format!("ssl.keystore.location=/a\n{lines}\n")).map(|tls| tls.versions);
        for (lines, expected) in [
            ("", (V1_2, V1_3)),
            ("ssl.protocol=TLSv1.2", (V1_2, V1_2)),
            ("ssl.enabled.protocols=TLSv1.3", (V1_3, V1_3)),
            ("ssl.enabled.protocols=TLSv1.1, TLSv1.2", (V1_2, V1_2)),
        ] {
            assert_eq!(versions(lines), Ok(expected), "{lines}");
        }
        assert!(versions("ssl.protocol=TLSv1.2\nssl.enabled.protocols=TLSv1.3").is_err());
    }

    #[test]
    fn invalid_value_error_names_setting_and_hides_value() {
        for (line, expected_prefix) in [
            ("ssl.client.auth=secret", "ssl.client.auth: "),
            ("ssl.protocol=secret", "ssl.protocol: "),
            ("ssl.enabled.protocols=TLSv1.1", "ssl.enabled.protocols: "),
            ("ssl.cipher.suites=secret", "ssl.cipher.suites: "),
            ("ssl.truststore.certificates=secret", "ssl.truststore.certificates: "),
            ("ssl.truststore.location=-----BEGIN X-----secret-----END X-----", "ssl.truststore.location: "),
            ("ssl.key.password=secret\\u0000", "ssl.key.password: "),
        ] {
            let error = read(&format!("ssl.keystore.location=/a\n{line}\n")).unwrap_err();
            assert!(error.starts_with(expected_prefix) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn misspelt_setting_warns_only_with_https() {
        let lines = "listeners.https.ssl.client.auht=required\n\
                     listeners.https.ssl.cipher.suites=TLS_RSA_WITH_AES_256_CBC_SHA,TLS_x\n";
        let props = properties::from_text(lines).expect("properties");
        let found = warnings(&listeners(Scheme::Https), &props, PREFIX);
        assert!(found.len() == 2 && found[0].contains("ssl.client.auht") && found[1].contains("TLS_x"), "{found:?}");
        assert_eq!(warnings(&listeners(Scheme::Http), &props, PREFIX), Vec::<String>::new());
    }
}
