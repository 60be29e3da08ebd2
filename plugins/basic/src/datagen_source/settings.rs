//! Parses and validates the configuration of the datagen source. Validation and startup share the same code.

use std::collections::BTreeMap;

use connect_api::config_def::parse_type;
use connect_api::{
    ByteString, ConfigDef, ConfigKey, ConfigValue, ConnectError, Importance, ParsedValue, Props, Result, Type,
    Validator,
};

use super::content::Field;
use super::field_settings::{self, FieldSettingError};
use super::records::RecordFactory;
use super::templates;

pub const TOPIC: &str = "topic";
pub const TEMPLATE: &str = "template";
pub const FIELDS: &str = "fields";
pub const KEY_FIELD: &str = "key.field";
pub const RATE: &str = "rate";
pub const COUNT: &str = "count";
pub const SEED: &str = "seed";
pub const BATCH_SIZE: &str = "batch.size";
/// The per-field setting that selects the field type.
pub const TYPE: &str = "type";
/// Prefix of all per-field settings, followed by the field name.
const FIELD_PREFIX: &str = "field.";

/// Maximum number of fields in a record.
pub const MAX_FIELDS: usize = 100;
/// Maximum length of a field name.
pub const MAX_NAME_CHARS: usize = 100;
/// Maximum records per second per task. For a higher rate, use a rate of 0 (unlimited).
const MAX_RATE: f64 = 1e9;
const DEFAULT_RATE: i32 = 10;
const MAX_BATCH_SIZE: i32 = 10_000;
const DEFAULT_BATCH_SIZE: i32 = 500;

/// The parsed configuration of a task.
pub struct DatagenConfig {
    pub topic: ByteString,
    /// Records per second per task, or 0 for unlimited.
    pub rate: f64,
    /// Number of records that each task generates, or `None` for unlimited.
    pub count: Option<i64>,
    /// Maximum number of records per batch.
    pub batch_size: u64,
    pub factory: RecordFactory,
}

/// Defines all settings except the per-field ones, whose names depend on the configured fields.
pub fn definition() -> ConfigDef {
    let key = ConfigKey::new;
    let templates = templates::names();
    ConfigDef::new()
        .define(
            key(TOPIC, Type::String, Importance::High, "The topic to write the records to.")
                .validator(Validator::non_empty()),
        )
        .define(
            key(
                TEMPLATE,
                Type::String,
                Importance::High,
                "A predefined set of fields. Explicit settings override the template's values. Every template draws \
                 user_id from the same 100 users, so their records can be joined.",
            )
            .optional()
            .validator(Validator::one_of_or_absent(&templates)),
        )
        .define(
            key(
                FIELDS,
                Type::List,
                Importance::High,
                "The fields of each record, in order: up to 100 names without dots or whitespace. Each field needs a \
                 field.NAME.type setting. Defaults to the fields of the template.",
            )
            .optional()
            .validator(Validator::non_empty_list().and(field_names())),
        )
        .define(
            key(
                KEY_FIELD,
                Type::String,
                Importance::Medium,
                "The field to use as the record key. Defaults to the key field of the template. Set it to an empty \
                 string for records without a key.",
            )
            .optional(),
        )
        .define(
            key(
                RATE,
                Type::Double,
                Importance::High,
                "The number of records that each task generates per second, averaged since the task started. Values \
                 below 1 are allowed. Use 0 for no limit.",
            )
            .default_value(DEFAULT_RATE)
            .validator(Validator::between(0, MAX_RATE)),
        )
        .define(
            key(
                COUNT,
                Type::Long,
                Importance::Medium,
                "The number of records that each task generates before it becomes idle. It then stays healthy. By \
                 default there is no limit.",
            )
            .optional()
            .validator(or_absent(Validator::at_least(1))),
        )
        .define(
            key(
                SEED,
                Type::Long,
                Importance::Medium,
                "The random seed. The same seed always generates the same records.",
            )
            .default_value(0),
        )
        .define(
            key(
                BATCH_SIZE,
                Type::Int,
                Importance::Low,
                "The maximum number of records in a batch. Batches of large records are smaller.",
            )
            .default_value(DEFAULT_BATCH_SIZE)
            .validator(Validator::between(1, MAX_BATCH_SIZE)),
        )
}

/// Wraps a validator so that it also accepts an absent value.
pub fn or_absent(validator: Validator) -> Validator {
    Validator::new(validator.to_string(), move |name, value| match value {
        Some(_) => validator.ensure_valid(name, value),
        None => Ok(()),
    })
}

fn field_names() -> Validator {
    let expected = format!(
        "a list of at most {MAX_FIELDS} names, each without dots or whitespace and at most {MAX_NAME_CHARS} \
         characters long"
    );
    Validator::new(expected.clone(), move |_, value| {
        let Some(ParsedValue::List(names)) = value else { return Ok(()) };
        let is_invalid = |name: &&String| {
            name.contains(|c: char| c == '.' || c.is_whitespace() || c.is_control())
                || name.chars().count() > MAX_NAME_CHARS
        };
        match names.iter().find(is_invalid) {
            Some(name) => Err(format!("the value must be {expected}, but contains the name {name:?}")),
            None if names.len() > MAX_FIELDS => Err(format!("the value must be {expected}, but has {}", names.len())),
            None => Ok(()),
        }
    })
}

/// Parses a comma-separated list.
pub fn parse_list(text: &str) -> Vec<String> {
    match parse_type(Type::List, text) {
        Ok(ParsedValue::List(elements)) => elements,
        // Any string parses as a list.
        _ => Vec::new(),
    }
}

/// Returns the full name of a per-field setting.
pub fn field_setting_name(field: &str, setting: &str) -> String {
    format!("{FIELD_PREFIX}{field}.{setting}")
}

/// Splits the name of a per-field setting into the field name and the setting name.
pub fn split_field_setting(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(FIELD_PREFIX)?.split_once('.')
}

/// The state and result of validating a configuration.
struct Validation {
    /// Results for all defined settings and for the invalid per-field settings. Valid per-field settings are omitted,
    /// because they have no definition, and the worker reports any result without a definition as an error.
    values: Vec<ConfigValue>,
    /// Number of leading entries of `values` that belong to defined settings.
    defined_count: usize,
    fields: Vec<Field>,
    /// The index of the key field in `fields`.
    key_index: Option<usize>,
    props: Props,
}

/// Returns one result for each defined setting and for each invalid per-field setting.
pub fn validate(props: &Props) -> Vec<ConfigValue> {
    run_validation(props).values
}

/// Parses a configuration. If it is invalid, returns a single error that lists all problems.
pub fn parse_config(props: &Props) -> Result<DatagenConfig> {
    let validation = run_validation(props);
    let errors: Vec<&str> = validation.values.iter().flat_map(|value| &value.errors).map(String::as_str).collect();
    if !errors.is_empty() {
        return Err(ConnectError::config(errors.join("; ")));
    }
    let config = definition().parse(&validation.props)?;
    // Any 64-bit pattern is a valid seed.
    let factory = RecordFactory::new(config.long(SEED) as u64, validation.fields, validation.key_index)?;
    Ok(DatagenConfig {
        topic: config.string(TOPIC).into(),
        rate: config.double(RATE),
        count: config.opt_long(COUNT),
        batch_size: u64::try_from(config.int(BATCH_SIZE)).unwrap_or(1).min(factory.max_batch_size()),
        factory,
    })
}

fn run_validation(props: &Props) -> Validation {
    let props = templates::with_template_defaults(props);
    let values = definition().validate(&props);
    let mut validation = Validation { defined_count: values.len(), values, fields: Vec::new(), key_index: None, props };
    if validation.is_valid(FIELDS) {
        validation.validate_fields();
    }
    validation
}

impl Validation {
    fn is_valid(&self, name: &str) -> bool {
        self.values.iter().all(|value| value.name != name || value.errors.is_empty())
    }

    fn add_error(&mut self, name: &str, reason: &str) {
        let error = format!("{name}: {reason}");
        // There may be thousands of per-field entries. Errors for the same setting arrive consecutively, so it is
        // enough to search the defined settings and the last entry.
        let last = self.values.len().checked_sub(1);
        match (0..self.defined_count).chain(last).find(|index| self.values[*index].name == name) {
            Some(index) => self.values[index].errors.push(error),
            None => {
                let value = self.props.get(name).cloned();
                self.values.push(ConfigValue { value, errors: vec![error], ..ConfigValue::new(name) });
            }
        }
    }

    fn validate_fields(&mut self) {
        let Some(names) = self.props.get(FIELDS).map(|text| parse_list(text)) else {
            // An unknown template is already reported separately.
            if self.is_valid(TEMPLATE) {
                self.add_error(FIELDS, &format!("specify at least one field, or set `{TEMPLATE}`"));
            }
            return;
        };
        let mut settings = self.settings_by_field(&names);
        for name in &names {
            match field_settings::field(name, &settings.remove(name).unwrap_or_default()) {
                Ok(field) => self.fields.push(field),
                Err(errors) => {
                    for FieldSettingError { setting, reason } in errors {
                        self.add_error(&field_setting_name(name, &setting), &reason);
                    }
                }
            }
        }
        let key = self.props.get(KEY_FIELD).map(|key| key.trim().to_owned()).filter(|key| !key.is_empty());
        if let Some(key) = key {
            self.key_index = names.iter().position(|name| *name == key);
            if self.key_index.is_none() {
                self.add_error(KEY_FIELD, &format!("{key:?} is not listed in `{FIELDS}` ({})", names.join(", ")));
            }
        }
    }

    /// Groups the per-field settings by field and strips their prefix. Reports settings that belong to no field.
    fn settings_by_field(&mut self, names: &[String]) -> BTreeMap<String, Props> {
        let mut settings: BTreeMap<String, Props> = BTreeMap::new();
        let mut orphaned = Vec::new();
        for (name, text) in self.props.range(FIELD_PREFIX.to_owned()..) {
            if !name.starts_with(FIELD_PREFIX) {
                break;
            }
            match split_field_setting(name) {
                Some((field, setting)) if names.iter().any(|name| name == field) => {
                    settings.entry(field.to_owned()).or_default().insert(setting.to_owned(), text.clone());
                }
                Some((field, _)) => orphaned.push((name.clone(), format!("{field:?} is not listed in `{FIELDS}`"))),
                None => orphaned.push((name.clone(), "per-field settings must be named field.NAME.SETTING".to_owned())),
            }
        }
        for (name, reason) in orphaned {
            self.add_error(&name, &reason);
        }
        settings
    }
}

#[cfg(test)]
mod tests;
