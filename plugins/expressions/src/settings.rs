//! Defines and compiles the settings that hold expressions.

use connect_api::{ConfigKey, ConnectError, Importance, ParsedConfig, ParsedValue, Type, Validator, Width};

use crate::error::Result;
use crate::functions::hash::HMAC_SECRET;
use crate::source::{Source, with_source};

/// A setting whose text compiles to a `T`.
pub struct Setting<T> {
    pub name: &'static str,
    pub compile: fn(&Source) -> Result<T>,
    pub documentation: &'static str,
}

impl<T: Send + 'static> Setting<T> {
    pub fn key(&self) -> ConfigKey {
        let compile = self.compile;
        // A validator sees only its own setting.
        let secret = Some("placeholder");
        let validator = Validator::new("valid CEL", move |_, value| match value {
            Some(ParsedValue::String(text)) => {
                with_source(text, secret, compile).map(drop).map_err(|error| error.to_string())
            }
            _ => Ok(()),
        });

        let key = ConfigKey::new(self.name, Type::String, Importance::High, self.documentation).validator(validator);
        ConfigKey { width: Width::Long, ..key }
    }

    pub fn read(&self, config: &ParsedConfig) -> connect_api::Result<Option<T>> {
        let secret = hmac_secret(config)?;
        let compiled = config.opt_string(self.name).map(|text| with_source(text, secret, self.compile));
        compiled.transpose().map_err(|error| ConnectError::config(error.at(self.name).to_string()))
    }
}

pub fn hmac_secret_key() -> ConfigKey {
    let documentation = "The key of hmacSha256 and hmacSha512, preferably as a reference to a config provider.";
    ConfigKey::new(HMAC_SECRET, Type::Password, Importance::Low, documentation).optional()
}

fn hmac_secret(config: &ParsedConfig) -> connect_api::Result<Option<&str>> {
    let secret = config.opt_password(HMAC_SECRET).map(|password| password.value());

    // Anyone who can read the configuration would know such a key.
    if secret.is_some_and(|text| text.starts_with("${") && text.ends_with('}')) {
        let message = format!("{HMAC_SECRET} is an unresolved reference; check it, and the worker's config.providers");
        return Err(ConnectError::config(message).with_setting(HMAC_SECRET));
    }

    Ok(secret.filter(|text| !text.is_empty()))
}
