//! Parses and validates the settings of one generated field (`field.NAME.*`) according to its type.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedConfig, ParsedValue, Props, Type, Validator};

use super::content::{Content, Field, IntegerType, Series};
use super::settings::{TYPE, or_absent};
use super::times;

const MIN: &str = "min";
const MAX: &str = "max";
const START: &str = "start";
const STEP: &str = "step";
const DECIMALS: &str = "decimals";
const LENGTH: &str = "length";
const PATTERN: &str = "pattern";
const VALUES: &str = "values";
const NULL_PERCENT: &str = "null.percent";

/// Maximum number of values of a `choice` field.
pub const MAX_VALUES: usize = 1000;
/// Maximum number of words in a `word` field.
pub const MAX_WORDS: i32 = 1000;
/// Maximum number of characters in a `string` field.
pub const MAX_CHARS: i32 = 10_000;
/// Maximum number of decimal places, which is roughly the number of significant digits of a double.
const MAX_DECIMALS: i32 = 15;

const DEFAULT_MAX_INT: i32 = 999;
const DEFAULT_MAX_LONG: i32 = 999_999_999;
const DEFAULT_WORDS: i32 = 1;
const DEFAULT_CHARS: i32 = 10;
/// The default start of date and timestamp fields: 2026-01-01, counted from the Unix epoch.
const DEFAULT_START_DAYS: i64 = 20_454;
const DEFAULT_START_MS: i64 = DEFAULT_START_DAYS * 86_400_000;
const DEFAULT_STEP_DAYS: i64 = 1;
const DEFAULT_STEP_MS: i64 = 1000;

/// An invalid setting of a field.
#[derive(Debug, PartialEq)]
pub struct FieldSettingError {
    /// The setting's name without the `field.NAME.` prefix.
    pub setting: String,
    pub reason: String,
}

impl FieldSettingError {
    fn new(setting: &str, reason: impl Into<String>) -> FieldSettingError {
        FieldSettingError { setting: setting.to_owned(), reason: reason.into() }
    }
}

/// The supported field types.
#[derive(Debug, Clone, Copy, PartialEq)]
enum FieldType {
    Boolean,
    Choice,
    Counter,
    Date,
    Double,
    Float,
    Int,
    Long,
    String,
    Task,
    Timestamp,
    Uuid,
    Word,
}

const TYPES: [(&str, FieldType); 13] = [
    ("boolean", FieldType::Boolean),
    ("choice", FieldType::Choice),
    ("counter", FieldType::Counter),
    ("date", FieldType::Date),
    ("double", FieldType::Double),
    ("float", FieldType::Float),
    ("int", FieldType::Int),
    ("long", FieldType::Long),
    ("string", FieldType::String),
    ("task", FieldType::Task),
    ("timestamp", FieldType::Timestamp),
    ("uuid", FieldType::Uuid),
    ("word", FieldType::Word),
];

/// Builds a field from its settings, whose names have had the `field.NAME.` prefix removed.
pub fn field(name: &str, settings: &Props) -> Result<Field, Vec<FieldSettingError>> {
    let type_names = || TYPES.map(|(name, _)| name).join(", ");
    let Some(configured_type) = settings.get(TYPE).map(|text| text.trim()) else {
        return Err(vec![FieldSettingError::new(
            TYPE,
            format!("the field type is missing; it must be one of {}", type_names()),
        )]);
    };
    let Some((type_name, field_type)) = TYPES.iter().find(|(name, _)| *name == configured_type) else {
        return Err(vec![FieldSettingError::new(
            TYPE,
            format!("the value must be one of {}, but is {configured_type:?}", type_names()),
        )]);
    };
    let definition = field_type.definition();
    let mut errors: Vec<FieldSettingError> = unknown_settings(type_name, &definition, settings);
    for value in definition.validate(settings) {
        let strip_setting_name =
            |error: &String| error.strip_prefix(&format!("{}: ", value.name)).unwrap_or(error).to_owned();
        errors.extend(value.errors.iter().map(|error| FieldSettingError::new(&value.name, strip_setting_name(error))));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let config = definition.parse(settings).map_err(|error| vec![FieldSettingError::new(TYPE, error.message())])?;
    let content = field_type.content(&config).map_err(|error| vec![error])?;
    let null_percent = u64::try_from(config.int(NULL_PERCENT)).unwrap_or(0);
    Ok(Field { name: name.into(), content, null_percent })
}

/// Returns an error for each setting that the field type does not support.
fn unknown_settings(type_name: &str, definition: &ConfigDef, settings: &Props) -> Vec<FieldSettingError> {
    let names: Vec<&str> = definition.keys().iter().map(|key| key.name.as_str()).collect();
    let unknown_setting = |setting: &String| {
        FieldSettingError::new(
            setting,
            format!("unknown setting for a field of type {type_name}; supported settings are {}", names.join(", ")),
        )
    };
    settings
        .keys()
        .filter(|setting| *setting != TYPE && !names.contains(&setting.as_str()))
        .map(unknown_setting)
        .collect()
}

impl FieldType {
    fn definition(self) -> ConfigDef {
        let definition = match self {
            FieldType::Boolean | FieldType::Task | FieldType::Uuid => ConfigDef::new(),
            FieldType::Choice => ConfigDef::new().define(key(VALUES, Type::List).validator(choices_validator())),
            FieldType::Counter => ConfigDef::new()
                .define(key(START, Type::Long).default_value(0))
                .define(key(STEP, Type::Long).default_value(1)),
            FieldType::Date => {
                temporal_definition("a date such as 2026-01-31, in the years 1600 to 9999", times::parse_date)
            }
            FieldType::Timestamp => temporal_definition(
                "a time such as 2026-01-31T23:59:59Z or 2026-01-31, in the years 1600 to 9999",
                times::parse_timestamp,
            ),
            FieldType::Double => float_definition(f64::MAX),
            FieldType::Float => float_definition(f32::MAX.into()),
            FieldType::Int => integer_definition(Type::Int, DEFAULT_MAX_INT),
            FieldType::Long => integer_definition(Type::Long, DEFAULT_MAX_LONG),
            FieldType::String => {
                let not_too_long = |text: &str| !text.is_empty() && text.chars().count() <= MAX_CHARS as usize;
                let expected = format!("a string of 1 to {MAX_CHARS} characters");
                ConfigDef::new()
                    .define(key(LENGTH, Type::Int).optional().validator(or_absent(Validator::between(1, MAX_CHARS))))
                    .define(key(PATTERN, Type::String).optional().validator(Validator::text(&expected, not_too_long)))
            }
            FieldType::Word => ConfigDef::new().define(
                key(LENGTH, Type::Int).default_value(DEFAULT_WORDS).validator(Validator::between(1, MAX_WORDS)),
            ),
        };
        definition.define(key(NULL_PERCENT, Type::Int).default_value(0).validator(Validator::between(0, 100)))
    }

    fn content(self, config: &ParsedConfig) -> Result<Content, FieldSettingError> {
        Ok(match self {
            FieldType::Boolean => Content::Boolean,
            FieldType::Task => Content::Task,
            FieldType::Uuid => Content::Uuid,
            FieldType::Choice => {
                Content::Choice(config.list(VALUES).iter().map(|value| value.as_str().into()).collect())
            }
            FieldType::Counter => Content::Integer(
                IntegerType::Long,
                Series::Steps { start: config.long(START), step: config.long(STEP) },
            ),
            FieldType::Date => Content::Integer(
                IntegerType::Date,
                series(config, times::parse_date, DEFAULT_START_DAYS, DEFAULT_STEP_DAYS)?,
            ),
            FieldType::Timestamp => Content::Integer(
                IntegerType::Timestamp,
                series(config, times::parse_timestamp, DEFAULT_START_MS, DEFAULT_STEP_MS)?,
            ),
            FieldType::Double | FieldType::Float => Content::Float {
                is_float32: self == FieldType::Float,
                min: config.double(MIN),
                max: checked_max(config.double(MIN), config.double(MAX))?,
                decimals: config.opt_int(DECIMALS).and_then(|decimals| u32::try_from(decimals).ok()),
            },
            FieldType::Int => {
                let (min, max) = (config.int(MIN).into(), config.int(MAX).into());
                Content::Integer(IntegerType::Int, Series::Between { min, max: checked_max(min, max)? })
            }
            FieldType::Long => {
                let (min, max) = (config.long(MIN), config.long(MAX));
                Content::Integer(IntegerType::Long, Series::Between { min, max: checked_max(min, max)? })
            }
            FieldType::String => match (config.opt_int(LENGTH), config.opt_string(PATTERN)) {
                (Some(_), Some(_)) => {
                    return Err(FieldSettingError::new(
                        LENGTH,
                        format!("cannot be combined with `{PATTERN}`, which determines the length"),
                    ));
                }
                (None, Some(pattern)) => Content::Pattern(pattern.to_owned()),
                (length, None) => Content::Alphanumeric(to_usize(length.unwrap_or(DEFAULT_CHARS))),
            },
            FieldType::Word => Content::Words(to_usize(config.int(LENGTH))),
        })
    }
}

/// Creates a key without documentation. These keys are only used for validation, and the connector documents the field
/// settings.
fn key(name: &str, setting_type: Type) -> ConfigKey {
    ConfigKey::new(name, setting_type, Importance::Medium, "")
}

fn choices_validator() -> Validator {
    let expected = format!("a list of 1 to {MAX_VALUES} non-empty values");
    Validator::new(expected.clone(), move |_, value| {
        let Some(ParsedValue::List(values)) = value else { return Ok(()) };
        if values.iter().any(String::is_empty) {
            return Err(format!("the value must be {expected}, but contains an empty value"));
        }
        match values.len() {
            1..=MAX_VALUES => Ok(()),
            count => Err(format!("the value must be {expected}, but has {count}")),
        }
    })
}

fn integer_definition(setting_type: Type, default_max: i32) -> ConfigDef {
    ConfigDef::new()
        .define(key(MIN, setting_type).default_value(0))
        .define(key(MAX, setting_type).default_value(default_max))
}

fn float_definition(limit: f64) -> ConfigDef {
    let bound = |name: &str, default: i32| {
        key(name, Type::Double).default_value(default).validator(Validator::between(-limit, limit))
    };
    ConfigDef::new()
        .define(bound(MIN, 0))
        .define(bound(MAX, 1))
        .define(key(DECIMALS, Type::Int).optional().validator(or_absent(Validator::between(0, MAX_DECIMALS))))
}

/// Defines the settings of a date or timestamp field. All of them are optional.
fn temporal_definition(expected: &str, parse: fn(&str) -> Option<i64>) -> ConfigDef {
    let instant = |name: &str| {
        key(name, Type::String).optional().validator(Validator::text(expected, move |text| parse(text).is_some()))
    };
    ConfigDef::new()
        .define(instant(START))
        .define(key(STEP, Type::Long).optional())
        .define(instant(MIN))
        .define(instant(MAX))
}

/// Returns a random series if `min` and `max` are set, otherwise a stepped series.
fn series(
    config: &ParsedConfig,
    parse: fn(&str) -> Option<i64>,
    default_start: i64,
    default_step: i64,
) -> Result<Series, FieldSettingError> {
    let instant = |name: &str| config.opt_string(name).and_then(parse);
    let missing_error = |present: &str, missing: &str| {
        FieldSettingError::new(missing, format!("missing, but required when `{present}` is set"))
    };
    match (instant(MIN), instant(MAX)) {
        (None, None) => Ok(Series::Steps {
            start: instant(START).unwrap_or(default_start),
            step: config.opt_long(STEP).unwrap_or(default_step),
        }),
        (Some(_), None) => Err(missing_error(MIN, MAX)),
        (None, Some(_)) => Err(missing_error(MAX, MIN)),
        (Some(min), Some(max)) => {
            if let Some(name) = [START, STEP].into_iter().find(|name| config.get(name).is_some()) {
                let reason = format!("set either `{START}` and `{STEP}` or `{MIN}` and `{MAX}`, not both");
                return Err(FieldSettingError::new(name, reason));
            }
            match config.opt_string(MIN) {
                Some(text) if min > max => Err(FieldSettingError::new(MIN, format!("{text} is after {MAX}"))),
                _ => Ok(Series::Between { min, max }),
            }
        }
    }
}

/// Returns `max`, or an error if it is less than `min`.
fn checked_max<T: PartialOrd + std::fmt::Display>(min: T, max: T) -> Result<T, FieldSettingError> {
    if min > max {
        Err(FieldSettingError::new(MIN, format!("{min} is greater than {MAX}, which is {max}")))
    } else {
        Ok(max)
    }
}

/// Converts a number that has been validated as positive.
fn to_usize(number: i32) -> usize {
    usize::try_from(number).unwrap_or(1)
}
