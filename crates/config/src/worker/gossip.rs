//! Parses the `cluster.*` settings, which Kafka Connect does not have. They configure gossip.

use std::fmt;
use std::path::Path;

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, Result, Type};

use super::Listener;
use crate::list::without_empty;
use crate::{names, text};

/// The minimum length of the secret. An attacker who guesses it can impersonate a worker.
pub const SECRET_MIN_BYTES: usize = 16;

/// Settings for worker discovery and failure detection.
#[derive(Clone, PartialEq)]
pub struct GossipConfig {
    /// The UDP address that gossip binds to. Defaults to the host and port of the REST listener.
    pub listener: Option<Listener>,
    /// The `host:port` that other workers send gossip to. Defaults to the advertised REST address.
    pub advertised_listener: Option<String>,
    /// The `host:port` addresses of other workers, in addition to the ones in the config topic.
    pub seeds: Vec<String>,
    /// The secret from which the gossip key is derived. Defaults to the session key in the config topic.
    pub secret: Option<String>,
}

/// Omits the secret.
impl fmt::Debug for GossipConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipConfig")
            .field("listener", &self.listener)
            .field("advertised_listener", &self.advertised_listener)
            .field("seeds", &self.seeds)
            .finish_non_exhaustive()
    }
}

pub(super) fn define(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Low, documentation)
    };
    definition
        .define(
            key(
                "cluster.listener",
                Type::String,
                "The UDP address that gossip listens on, as host:port. Defaults to the host and port of the REST \
                 listener.",
            )
            .optional(),
        )
        .define(
            key(
                "cluster.advertised.listener",
                Type::String,
                "The address that other workers send gossip to, as host:port. Defaults to the advertised REST address.",
            )
            .optional(),
        )
        .define(
            key(
                "cluster.seeds",
                Type::List,
                "The host:port addresses of other workers, in addition to the workers listed in the config topic.",
            )
            .default_value(""),
        )
        .define(
            key(
                "cluster.secret",
                Type::Password,
                "The secret from which the gossip key is derived. It must have at least 16 bytes and be the same on \
                 all workers. Defaults to the session key in the config topic, which a worker creates if none \
                 exists.",
            )
            .optional(),
        )
        .define(
            key(
                "cluster.secret.file",
                Type::String,
                "A file that contains the secret, as an alternative to `cluster.secret`. The file is read at \
                 startup, and one trailing line break is ignored.",
            )
            .optional(),
        )
}

pub(super) fn parse(config: &ParsedConfig) -> Result<GossipConfig> {
    let text = |name: &str| config.opt_string(name).map(str::trim).filter(|text| !text.is_empty());
    let inline = config.opt_password("cluster.secret").map(|secret| secret.value()).filter(|secret| !secret.is_empty());
    Ok(GossipConfig {
        listener: text("cluster.listener").map(|text| parse_address("cluster.listener", text)).transpose()?,
        advertised_listener: text("cluster.advertised.listener")
            .map(|text| parse_reachable_address("cluster.advertised.listener", text))
            .transpose()?,
        seeds: without_empty(config.list("cluster.seeds"))
            .into_iter()
            .map(|seed| parse_reachable_address("cluster.seeds", seed))
            .collect::<Result<_>>()?,
        secret: load_secret(inline, text("cluster.secret.file"))?,
    })
}

/// Returns the gossip secret from the inline setting or the file. Errors never contain the secret.
fn load_secret(inline: Option<&str>, file: Option<&str>) -> Result<Option<String>> {
    let (secret, origin) = match (inline, file) {
        (None, None) => return Ok(None),
        (Some(_), Some(path)) => {
            return Err(ConnectError::config(format!(
                "cluster.secret and cluster.secret.file={} are both set; remove one of them",
                names::printable_path(path)
            )));
        }
        (Some(secret), None) => (secret.to_owned(), "cluster.secret".to_owned()),
        (None, Some(path)) => {
            let origin = format!("cluster.secret.file={path}");
            let content = text::read(Path::new(path));
            let secret = content.and_then(|content| match text::decode(&content) {
                Ok(text) => Ok(without_line_end(&text).to_owned()),
                Err(error) => Err(format!("the file {error}")),
            });
            let secret = secret.map_err(|reason| {
                let path = names::printable_path(path);
                ConnectError::config(format!("cluster.secret.file={path} cannot be read: {reason}"))
            });
            (secret?, origin)
        }
    };
    if secret.trim().is_empty() {
        return Err(ConnectError::config(format!("{origin} is empty; write the secret to the file")));
    }
    if secret.len() < SECRET_MIN_BYTES {
        return Err(ConnectError::config(format!(
            "{origin} is too short: the secret must have at least {SECRET_MIN_BYTES} bytes and be hard to guess. \
             Generate one with `openssl rand -base64 32`, or remove the setting to use the session key in the \
             config topic"
        )));
    }
    Ok(Some(secret))
}

/// Strips the trailing line break that editors and `openssl` add.
fn without_line_end(text: &str) -> &str {
    let text = text.strip_suffix('\n').unwrap_or(text);
    text.strip_suffix('\r').unwrap_or(text)
}

/// Parses `host:port`. An empty host means all interfaces, and port 0 lets the OS choose.
fn parse_address(name: &str, text: &str) -> Result<Listener> {
    let invalid = |reason: &str| ConnectError::config(format!("{name}: {text:?} is not a valid address: {reason}"));
    if text.contains("://") {
        return Err(invalid("expected host:port without a scheme, because gossip uses UDP"));
    }
    let (host, port) = text.rsplit_once(':').ok_or_else(|| invalid("the port is missing"))?;
    let port = port.parse().map_err(|_| invalid("the port must be a number up to 65535"))?;
    let bracketed_host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if bracketed_host.is_none() && host.contains(':') {
        return Err(invalid("an IPv6 address must be enclosed in brackets"));
    }
    Ok(Listener { host: Some(bracketed_host.unwrap_or(host)).filter(|host| !host.is_empty()).map(str::to_owned), port })
}

/// Parses an address that other workers can send to.
fn parse_reachable_address(name: &str, text: &str) -> Result<String> {
    let Listener { host, port } = parse_address(name, text)?;
    if host.is_none() || port == 0 {
        return Err(ConnectError::config(format!(
            "{name}: {text:?} is not a valid address: other workers need a host and a non-zero port"
        )));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::properties;
    use crate::worker::WorkerConfig;

    fn read(lines: &str) -> Result<WorkerConfig> {
        let text = format!("bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\n{lines}");
        WorkerConfig::from_props(properties::from_text(&text).expect("properties"))
    }

    #[test]
    fn all_settings_are_optional() {
        let defaults = GossipConfig { listener: None, advertised_listener: None, seeds: vec![], secret: None };
        assert_eq!(read("").unwrap().gossip, defaults);
        let empty = "cluster.listener=\ncluster.advertised.listener= \ncluster.seeds=,\n\
                     cluster.secret=\ncluster.secret.file=\n";
        assert_eq!(read(empty).unwrap().gossip, defaults);
    }

    #[test]
    fn addresses_and_secret_are_parsed() {
        let config = read(
            "cluster.listener=:7946\ncluster.advertised.listener=[::1]:7946\ncluster.seeds=a:1, 10.0.0.1:2\n\
             cluster.secret=0123456789abcdef\n",
        );
        let config = config.unwrap();
        let expected = GossipConfig {
            listener: Some(Listener { host: None, port: 7946 }),
            advertised_listener: Some("[::1]:7946".to_owned()),
            seeds: vec!["a:1".to_owned(), "10.0.0.1:2".to_owned()],
            secret: Some("0123456789abcdef".to_owned()),
        };
        assert_eq!(config.gossip, expected);
        assert!(!format!("{config:?} {:?}", config.gossip).contains("0123456789abcdef"));
        assert_eq!(config.unknown_keys, Vec::<String>::new());
    }

    #[test]
    fn invalid_value_error_names_setting() {
        for (name, value, reason) in [
            ("cluster.secret.file", "hunter2", "(7 characters) cannot be read"),
            ("cluster.listener", "http://a:1", "UDP"),
            ("cluster.listener", "a", "port"),
            ("cluster.listener", "::1:5", "brackets"),
            ("cluster.listener", "a:99999", "65535"),
            ("cluster.advertised.listener", ":5", "host"),
            ("cluster.advertised.listener", "a:0", "port"),
            ("cluster.seeds", "a:1,b", "port"),
            ("cluster.secret", "fifteen bytes..", "16 bytes"),
        ] {
            let error = read(&format!("{name}={value}\n")).expect_err(value);
            assert!(error.message().contains(name) && error.message().contains(reason), "{error}");
            assert!(!name.starts_with("cluster.secret") || !error.message().contains(value), "{error}");
        }
    }

    #[test]
    fn secret_can_be_read_from_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        for (content, secret) in [
            (&b"0123456789abcdef\n"[..], "0123456789abcdef"),
            (b"0123456789abcdef\r\n", "0123456789abcdef"),
            (b"\xef\xbb\xbf0123456789abcdef\r\n", "0123456789abcdef"),
            (b"\xff\xfe0\x001\x002\x003\x004\x005\x006\x007\x008\x009\0a\0b\0c\0d\0e\0f\0\n\0", "0123456789abcdef"),
            (b" 0123456789abcdef\n\n", " 0123456789abcdef\n"),
            (b"0123456789abcdef", "0123456789abcdef"),
        ] {
            fs::write(&path, content).unwrap();
            let config = read(&format!("cluster.secret.file={}\n", path.display())).unwrap();
            assert_eq!(config.gossip.secret.as_deref(), Some(secret));
            assert_eq!(config.unknown_keys, Vec::<String>::new());
        }
    }

    #[test]
    fn invalid_secret_file_error_names_path() {
        const INLINE: &str = "cluster.secret=0123456789abcdef\n";
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        for (content, inline, reason) in [
            (None, "", "cannot be read"),
            (Some(&b""[..]), "", "empty"),
            (Some(b"\n"), "", "empty"),
            (Some(b"fifteen bytes..\n"), "", "16 bytes"),
            (Some(b"fifteen bytes..\xff\xff"), "", "cannot be read"),
            (Some(b"\x1f\x8b\0fifteen bytes.."), "", "gzip"),
            (Some(b"fifteen bytes..and more"), INLINE, "both"),
        ] {
            if let Some(content) = content {
                fs::write(&path, content).unwrap();
            }
            let setting = format!("cluster.secret.file={}", path.display());
            let error = read(&format!("{setting}\n{inline}")).expect_err(reason);
            assert!(error.message().contains(&setting) && error.message().contains(reason), "{error}");
            assert!(!["fifteen", "01234"].iter().any(|secret| error.message().contains(secret)), "{error}");
        }
    }
}
