//! Defines the settings that a plugin accepts, and validates configurations against them (Java: `ConfigDef`).
//!
//! ```
//! use connect_api::config_def::{ConfigDef, ConfigKey, Importance, Type, Validator};
//!
//! let definition = ConfigDef::new()
//!     .define(
//!         ConfigKey::new("topic", Type::String, Importance::High, "The target topic.")
//!             .validator(Validator::non_empty()),
//!     )
//!     .define(ConfigKey::new("batch.size", Type::Int, Importance::Low, "Records per batch.").default_value(2000));
//! let props = [("topic".to_owned(), " lines ".to_owned())].into();
//! let config = definition.parse(&props).unwrap();
//! assert_eq!((config.string("topic"), config.int("batch.size")), ("lines", 2000));
//! ```

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::connector::Props;
use crate::errors::{ConnectError, Result};

mod key;
mod parsed;
#[cfg(test)]
mod tests;
mod validator;

pub use key::{ConfigKey, DefaultValue, ParsedValues, Recommender};
pub use parsed::{HIDDEN, ParsedConfig, ParsedValue, Password, parse_type};
pub use validator::Validator;

/// The type of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Type {
    /// `true` or `false`.
    Boolean,
    /// A string.
    String,
    /// 32-bit integer.
    Int,
    /// 16-bit integer.
    Short,
    /// 64-bit integer.
    Long,
    /// Floating point number.
    Double,
    /// A comma-separated list of strings.
    List,
    /// The class name of a plugin.
    Class,
    /// A secret string, which is never displayed.
    Password,
}

/// How important a setting is to users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Importance {
    /// Users should review this setting first.
    High,
    /// Sometimes needed.
    Medium,
    /// Rarely needed.
    Low,
}

/// The width of a setting's input field in a UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Width {
    /// Unspecified.
    None,
    /// Wide enough for a number.
    Short,
    /// Wide enough for a word.
    Medium,
    /// Wide enough for a line of text.
    Long,
}

macro_rules! impl_as_str {
    ($($enumeration:ident { $($variant:ident => $word:literal),* $(,)? })*) => {
        $(impl $enumeration {
            /// Returns the name used by Java and in REST responses.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($enumeration::$variant => $word,)*
                }
            }
        })*
    };
}

impl_as_str! {
    Type {
        Boolean => "BOOLEAN", String => "STRING", Int => "INT", Short => "SHORT", Long => "LONG", Double => "DOUBLE",
        List => "LIST", Class => "CLASS", Password => "PASSWORD",
    }
    Importance { High => "HIGH", Medium => "MEDIUM", Low => "LOW" }
    Width { None => "NONE", Short => "SHORT", Medium => "MEDIUM", Long => "LONG" }
}

/// The validation result for one setting.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigValue {
    /// The name of the setting.
    pub name: String,
    /// The parsed value as a string, or `None` if the setting is absent or could not be parsed.
    pub value: Option<String>,
    /// Suggested values for the setting.
    pub recommended_values: Vec<String>,
    /// One message per validation error.
    pub errors: Vec<String>,
    /// Whether a UI should display the setting.
    pub visible: bool,
}

impl ConfigValue {
    /// Creates a result with no value and no errors.
    pub fn new(name: impl Into<String>) -> Self {
        ConfigValue {
            name: name.into(),
            value: None,
            recommended_values: Vec::new(),
            errors: Vec::new(),
            visible: true,
        }
    }
}

/// A set of setting definitions, in definition order. Cheap to clone.
#[derive(Clone, Default)]
pub struct ConfigDef {
    keys: Arc<Vec<ConfigKey>>,
}

impl ConfigDef {
    /// Creates an empty definition.
    pub fn new() -> Self {
        ConfigDef::default()
    }

    /// Adds a setting. Use [`ConfigDef::try_define`] if the name comes from user input.
    ///
    /// # Panics
    ///
    /// Panics if the name is already defined, or if the default value has the wrong type or fails validation.
    pub fn define(self, key: ConfigKey) -> Self {
        match self.try_define(key) {
            Ok(definition) => definition,
            Err(error) => panic!("{error}"),
        }
    }

    /// Adds a setting. Returns an error if the name is already defined, or if the default value has the wrong type or
    /// fails validation.
    pub fn try_define(mut self, key: ConfigKey) -> Result<Self> {
        let fail =
            |reason: String| Err(ConnectError::config(format!("cannot define the setting {}: {reason}", key.name)));
        if self.key(&key.name).is_some() {
            return fail("it is already defined".to_owned());
        }
        let default_to_validate = match &key.default_value {
            DefaultValue::Required => None,
            DefaultValue::Absent => Some(None),
            DefaultValue::Text(text) => match parse_type(key.setting_type, text) {
                Ok(value) => Some(Some(value)),
                Err(error) => return fail(format!("invalid default value: {error}")),
            },
        };
        if let (Some(default), Some(validator)) = (default_to_validate, &key.validator)
            && let Err(error) = validator.ensure_valid(&key.name, default.as_ref())
        {
            return fail(format!("invalid default value: {error}"));
        }
        Arc::make_mut(&mut self.keys).push(key);
        Ok(self)
    }

    /// Returns all settings in definition order.
    pub fn keys(&self) -> &[ConfigKey] {
        &self.keys
    }

    /// Returns the definition of the setting `name`.
    pub fn key(&self, name: &str) -> Option<&ConfigKey> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Returns the group names in order of first appearance.
    pub fn groups(&self) -> Vec<String> {
        let mut groups: Vec<String> = Vec::new();
        for group in self.keys.iter().filter_map(|key| key.group.as_ref()) {
            if !groups.contains(group) {
                groups.push(group.clone());
            }
        }
        groups
    }

    /// Adds the settings of `child`, prepending `prefix` to their names (Java: `ConfigDef.embed`).
    ///
    /// The settings are placed in `group`. A setting that already has a group keeps it as a suffix: `Place` embedded in
    /// `Home` becomes `Home: Place`. Their `order_in_group` counts up from `first_order`. Their validators and
    /// recommenders still receive the unprefixed names.
    pub fn embed(self, prefix: &str, group: &str, first_order: i32, child: &ConfigDef) -> Result<Self> {
        (first_order..).zip(child.sorted_keys()).try_fold(self, |definition, (order, key)| {
            let mut key = key.clone();
            key.name.insert_str(0, prefix);
            key.group =
                Some(key.group.map_or_else(|| group.to_owned(), |child_group| format!("{group}: {child_group}")));
            key.order_in_group = order;
            key.dependents.iter_mut().for_each(|dependent| dependent.insert_str(0, prefix));
            key.validator = key.validator.map(|validator| strip_name_prefix(prefix, validator));
            key.recommender = key.recommender.map(|inner| {
                let prefix = prefix.to_owned();
                Arc::new(EmbeddedRecommender { prefix, inner }) as Arc<dyn Recommender>
            });
            definition.try_define(key)
        })
    }

    /// Returns the keys sorted by group (ungrouped first), order in the group, required before optional, importance and
    /// name (Java: `sortedConfigs`).
    fn sorted_keys(&self) -> Vec<&ConfigKey> {
        let groups = self.groups();
        let mut keys: Vec<&ConfigKey> = self.keys.iter().collect();
        let group_index = |key: &ConfigKey| groups.iter().position(|group| Some(group) == key.group.as_ref());
        keys.sort_by(|a, b| {
            (group_index(a), a.order_in_group, !a.is_required(), a.importance, &a.name).cmp(&(
                group_index(b),
                b.order_in_group,
                !b.is_required(),
                b.importance,
                &b.name,
            ))
        });
        keys
    }

    /// Validates a configuration. Returns one result per setting in definition order, followed by one for each name
    /// that is listed in `dependents` but not defined. Unknown settings in `props` are ignored.
    ///
    /// As in Java, the validator also runs for a missing or unparsable setting, with `None` as the value, so a setting
    /// can have two errors. Unlike in Java, a setting is validated only once even if several settings list it in
    /// `dependents`.
    pub fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        let validate_unparsable = true;
        let (parsed, mut values) = self.parse_all(props, validate_unparsable);
        let undefined = self.undefined_dependents();
        for (key, value) in self.keys.iter().zip(&mut values) {
            if let Some(recommender) = &key.recommender {
                value.recommended_values = recommender.valid_values(&key.name, &parsed);
                value.visible = recommender.visible(&key.name, &parsed);
            }
        }
        values.extend(undefined.into_iter().map(|name| ConfigValue {
            errors: vec![format!("{name} is listed as a dependent of another setting, but is not defined")],
            visible: false,
            ..ConfigValue::new(name)
        }));
        values
    }

    /// Parses a configuration into typed values. On failure, returns a single error that lists every problem.
    pub fn parse(&self, props: &Props) -> Result<ParsedConfig> {
        let validate_unparsable = false;
        let (parsed, values) = self.parse_all(props, validate_unparsable);
        let errors: Vec<&str> = values.iter().flat_map(|value| &value.errors).map(String::as_str).collect();

        match values.iter().find(|value| !value.errors.is_empty()) {
            None => Ok(ParsedConfig { values: parsed }),
            Some(first) => Err(ConnectError::config(errors.join("; ")).with_setting(&first.name)),
        }
    }

    /// Parses and validates every setting. If `validate_unparsable` is set, the validator also runs for a setting that
    /// is missing or cannot be parsed.
    fn parse_all(&self, props: &Props, validate_unparsable: bool) -> (ParsedValues, Vec<ConfigValue>) {
        let mut parsed = BTreeMap::new();
        let mut values = Vec::with_capacity(self.keys.len());
        for key in self.keys.iter() {
            let mut errors = Vec::new();
            let with_name = |error: String| format!("{}: {}", key.name, redact_credentials(&error));
            let result = match (props.get(&key.name), &key.default_value) {
                (Some(text), _) => parse_type(key.setting_type, text).map(Some),
                (None, DefaultValue::Required) => Err("this setting is required".to_owned()),
                (None, DefaultValue::Absent) => Ok(None),
                (None, DefaultValue::Text(text)) => parse_type(key.setting_type, text).map(Some),
            };
            let is_parsed = result.is_ok();
            let value = result.unwrap_or_else(|error| {
                errors.push(with_name(error));
                None
            });
            if let Some(validator) = &key.validator
                && (is_parsed || validate_unparsable)
                && let Err(error) = validator.ensure_valid(&key.name, value.as_ref())
            {
                errors.push(with_name(error));
            }
            let text = value.as_ref().map(ToString::to_string);
            values.push(ConfigValue { value: text, errors, ..ConfigValue::new(&key.name) });
            parsed.insert(key.name.clone(), value);
        }
        (parsed, values)
    }

    fn undefined_dependents(&self) -> Vec<String> {
        let mut seen: HashSet<&str> = self.keys.iter().map(|key| key.name.as_str()).collect();
        let dependents = self.keys.iter().flat_map(|key| &key.dependents);
        dependents.filter(|name| seen.insert(name)).cloned().collect()
    }
}

/// Removes the credentials from any URL in a message.
fn redact_credentials(message: &str) -> String {
    let redact_word = |word: &str| match (word.find("://"), word.rfind('@')) {
        (Some(scheme), Some(end)) if scheme < end => format!("{}://...{}", &word[..scheme], &word[end..]),
        _ => word.to_owned(),
    };
    message.split(' ').map(redact_word).collect::<Vec<_>>().join(" ")
}

/// Wraps `validator` so that it receives setting names without `prefix`.
fn strip_name_prefix(prefix: &str, validator: Validator) -> Validator {
    let prefix = prefix.to_owned();
    Validator::new(validator.to_string(), move |name, value| {
        validator.ensure_valid(name.strip_prefix(prefix.as_str()).unwrap_or(name), value)
    })
}

struct EmbeddedRecommender {
    prefix: String,
    inner: Arc<dyn Recommender>,
}

impl EmbeddedRecommender {
    fn unprefixed<'a>(&self, name: &'a str) -> &'a str {
        name.strip_prefix(self.prefix.as_str()).unwrap_or(name)
    }

    fn unprefixed_values(&self, parsed: &ParsedValues) -> ParsedValues {
        let child_values = parsed.iter().filter_map(|(name, value)| {
            name.strip_prefix(self.prefix.as_str()).map(|name| (name.to_owned(), value.clone()))
        });
        child_values.collect()
    }
}

impl Recommender for EmbeddedRecommender {
    fn valid_values(&self, name: &str, parsed: &ParsedValues) -> Vec<String> {
        self.inner.valid_values(self.unprefixed(name), &self.unprefixed_values(parsed))
    }

    fn visible(&self, name: &str, parsed: &ParsedValues) -> bool {
        self.inner.visible(self.unprefixed(name), &self.unprefixed_values(parsed))
    }
}
