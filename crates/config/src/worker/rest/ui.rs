//! Defines and parses the settings of the web UI.

use std::path::PathBuf;

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, Result, Type};

use super::OidcConfig;
use crate::list::without_empty;

const ENABLED: &str = "ui.enabled";
const DIRECTORY: &str = "ui.directory";
const OIDC_ORIGINS: &str = "ui.oidc.origins";

/// How the worker serves the web UI.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UiConfig {
    pub is_enabled: bool,
    /// A directory whose files are served instead of the embedded ones.
    pub directory: Option<PathBuf>,
    /// The origins, other than the worker's, that the UI may send requests to in order to sign in.
    pub sign_in_origins: Vec<String>,
}

pub(super) fn define(definition: ConfigDef) -> ConfigDef {
    let key = |name, setting_type, documentation| ConfigKey::new(name, setting_type, Importance::Low, documentation);
    let directory = "A directory with a build of the web UI, which is served instead of the one in the binary.";
    let origins = "The origins that the web UI may contact to sign in, in addition to the OpenID Connect issuer. Set \
                   it if the issuer's token endpoint is on another host.";

    definition
        .define(key(ENABLED, Type::Boolean, "Whether the worker serves the web UI at /ui/.").default_value(true))
        .define(key(DIRECTORY, Type::String, directory).default_value(""))
        .define(key(OIDC_ORIGINS, Type::List, origins).default_value(""))
}

pub(super) fn parse(config: &ParsedConfig, oidc: &OidcConfig) -> Result<UiConfig> {
    // An invalid issuer is reported when the worker sets up access control.
    let mut sign_in_origins = Vec::from_iter(oidc.issuer.as_deref().and_then(origin_of).map(str::to_owned));
    for url in without_empty(config.list(OIDC_ORIGINS)) {
        let origin = origin_of(url).ok_or_else(|| {
            ConnectError::config(format!("{OIDC_ORIGINS}: {url:?} is not an origin; write https://login.example.com"))
        })?;
        sign_in_origins.push(origin.to_owned());
    }
    let directory = Some(config.string(DIRECTORY)).filter(|path| !path.is_empty()).map(PathBuf::from);
    let is_enabled = config.bool(ENABLED);

    Ok(UiConfig { is_enabled, directory, sign_in_origins })
}

/// Returns the scheme, host and port of an HTTP URL. The result has no character that is special in a content security
/// policy.
fn origin_of(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let host = rest.split('/').next().filter(|host| !host.is_empty())?;
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    is_plain.then(|| &url[..url.len() - rest.len() + host.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_cannot_extend_the_content_security_policy() {
        assert_eq!(origin_of("https://id.example.com/realms/a; b"), Some("https://id.example.com"));
        assert_eq!(origin_of("http://[::1]:8080"), Some("http://[::1]:8080"));
        for url in ["", "id.example.com", "https://", "https://*", "https://a; script-src *", "https://u:p@a", "data:"]
        {
            assert_eq!(origin_of(url), None, "{url}");
        }
    }
}
