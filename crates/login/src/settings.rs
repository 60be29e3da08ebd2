//! Reads individual settings, and remembers their names for error messages.

use std::fmt::{self, Display};
use std::fs;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::{Props, TokenError};

pub(crate) const JAAS: &str = "sasl.jaas.config";
/// The maximum size of a token, key, trust store or profile file.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// An invalid or forbidden login setting. The reason contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct ConfigError {
    /// The name of the client setting, without a prefix such as `producer.`.
    pub setting: String,
    pub reason: String,
}

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Name {
    Setting(String),
    JaasOption(String),
    /// A system property or environment variable of the worker.
    Process(String),
}

impl Name {
    /// Returns the client setting that holds the value. System properties and variables count as JAAS options.
    pub fn setting(&self) -> &str {
        match self {
            Name::Setting(name) => name,
            Name::JaasOption(_) | Name::Process(_) => JAAS,
        }
    }

    /// Returns an error with a reason that starts with a verb, such as "is required".
    pub fn error(&self, reason: impl Display) -> ConfigError {
        let reason = match self {
            Name::Setting(_) => format!("it {reason}"),
            Name::JaasOption(name) => format!("the option {name} {reason}"),
            Name::Process(name) => format!("{name} {reason}"),
        };
        ConfigError { setting: self.setting().to_owned(), reason }
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Setting(name) | Name::Process(name) => f.write_str(name),
            Name::JaasOption(name) => write!(f, "{name} in {JAAS}"),
        }
    }
}

/// A trimmed, non-empty value and its origin. It does not implement `Debug`, because it may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Setting {
    pub name: Name,
    pub value: String,
}

pub(crate) fn non_empty<'a>(props: &'a Props, name: &str) -> Option<&'a str> {
    props.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

impl Setting {
    /// Looks up `name`. `origin` is one of the variants of [`Name`].
    pub fn get(props: &Props, name: &str, origin: fn(String) -> Name) -> Option<Setting> {
        non_empty(props, name).map(|value| Setting { name: origin(name.to_owned()), value: value.to_owned() })
    }

    /// Reads the file that this setting names.
    pub fn read(&self) -> Result<Vec<u8>, TokenError> {
        read_file(&self.value).map_err(|error| error.check(&self.name.to_string()))
    }

    /// Reads the file that this setting names as trimmed, non-empty text.
    pub fn read_text(&self) -> Result<String, TokenError> {
        read_text(&self.value).map_err(|error| error.check(&self.name.to_string()))
    }

    /// Returns an error about the contents of the file that this setting names.
    pub fn unusable(&self, reason: impl Display) -> TokenError {
        TokenError::permanent(format!("cannot use {}: {reason}", self.value)).check(&self.name.to_string())
    }
}

pub(crate) fn number<T>(setting: Option<Setting>, default: T, range: RangeInclusive<T>) -> Result<T, ConfigError>
where
    T: FromStr + PartialOrd + Display,
{
    let Some(setting) = setting else { return Ok(default) };
    let number = setting.value.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| setting.name.error(format!("must be a number from {} to {}", range.start(), range.end())))
}

pub(crate) fn boolean(setting: Option<Setting>, default: bool) -> Result<bool, ConfigError> {
    let Some(setting) = setting else { return Ok(default) };
    match setting.value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "1" => Ok(true),
        "false" | "no" | "n" | "0" => Ok(false),
        _ => Err(setting.name.error("must be true or false")),
    }
}

/// Returns the SASL extensions among the JAAS options, checked against the grammar of RFC 7628.
pub(crate) fn extensions(jaas: &Props, prefix: &str) -> Result<Props, ConfigError> {
    let mut extensions = Props::new();
    for (option, value) in jaas {
        let Some(key) = option.strip_prefix(prefix) else { continue };
        let name = Name::JaasOption(option.clone());
        if key.is_empty() || key == "auth" || !key.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            return Err(name.error("is not a valid SASL extension: the name must be letters only, and not 'auth'"));
        }
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte)) {
            return Err(name.error("must be printable ASCII, and not empty"));
        }
        extensions.insert(key.to_owned(), value.clone());
    }
    Ok(extensions)
}

fn read_file(path: &str) -> Result<Vec<u8>, TokenError> {
    let content = connect_files::read(path, MAX_FILE_BYTES);
    content.map_err(|error| TokenError::permanent(format!("cannot read {path}: {error}")))
}

pub(crate) fn read_text(path: &str) -> Result<String, TokenError> {
    match connect_files::text::decode_lossy(&read_file(path)?).trim() {
        // Another program may be rewriting the file.
        "" => Err(TokenError::retriable(format!("{path} is empty"))),
        text => Ok(text.to_owned()),
    }
}

/// Reads a file that need not exist. A missing file counts as empty.
pub(crate) fn read_optional(path: &str) -> Result<String, TokenError> {
    match fs::exists(path) {
        Ok(true) => Ok(connect_files::text::decode_lossy(&read_file(path)?).into_owned()),
        _ => Ok(String::new()),
    }
}

/// Returns the path of a `file:` URL.
pub(crate) fn file_url_path(url: &str) -> Option<String> {
    let url = connect_http::Url::parse(url).ok().filter(|url| url.scheme() == "file")?;
    url.to_file_path().ok()?.into_os_string().into_string().ok()
}
