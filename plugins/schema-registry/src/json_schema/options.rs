//! Defines Confluent's settings for the mapping between JSON Schema and Connect.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedConfig, ParsedValue, Type, Validator};
use connect_converters::nulls::NullPolicy;

use crate::converter::{ignore_default_key, null_policy};

const ADDITIONAL_PROPERTIES: &str = "object.additional.properties";
const OPTIONAL_FOR_NONREQUIRED: &str = "use.optional.for.nonrequired";
const GENERALIZED: &str = "generalized.sum.type.support";
const FLATTEN: &str = "flatten.singleton.unions";
const FAIL_INVALID: &str = "json.fail.invalid.schema";
const DECIMAL_FORMAT: &str = "decimal.format";
const INDENT: &str = "json.indent.output";

const BASE64: &str = "BASE64";
const NUMERIC: &str = "NUMERIC";

/// The parsed mapping settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Allows objects to have properties that their schema does not declare.
    pub additional_properties: bool,
    /// Maps properties that are not required to optional fields.
    pub optional_for_nonrequired: bool,
    /// Represents enums and unions in a format-independent way.
    pub generalized_sum_types: bool,
    /// Treats a `oneOf` or `anyOf` with a single schema as that schema.
    pub flatten_singleton_unions: bool,
    /// Whether a null is replaced with its field's default.
    pub nulls: NullPolicy,
    /// Writes decimals as numbers rather than base64 strings.
    pub numeric_decimals: bool,
    /// Validates records against their schema.
    pub validate_records: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            additional_properties: true,
            optional_for_nonrequired: false,
            generalized_sum_types: false,
            flatten_singleton_unions: true,
            nulls: NullPolicy::default(),
            numeric_decimals: false,
            validate_records: false,
        }
    }
}

/// Adds the mapping settings to `definition`.
pub fn define(definition: ConfigDef) -> ConfigDef {
    let default = Options::default();
    let bool_key = |(name, default, description): (&str, bool, &str)| {
        ConfigKey::new(name, Type::Boolean, Importance::Medium, description).default_value(default)
    };
    let flags = [
        (
            ADDITIONAL_PROPERTIES,
            default.additional_properties,
            "Whether objects may have properties that their schema does not declare.",
        ),
        (
            OPTIONAL_FOR_NONREQUIRED,
            default.optional_for_nonrequired,
            "Whether properties that are not required are optional fields.",
        ),
        (
            GENERALIZED,
            default.generalized_sum_types,
            "Whether to represent enums and unions in a way that is compatible with other formats.",
        ),
        (FLATTEN, default.flatten_singleton_unions, "Whether to treat a union with a single schema as that schema."),
        (FAIL_INVALID, default.validate_records, "Whether to reject records that are not valid against their schema."),
    ];
    let description = "Whether decimals are written as base64 strings or as numbers. Both forms can be read.";
    let decimals = ConfigKey::new(DECIMAL_FORMAT, Type::String, Importance::Low, description)
        .default_value(BASE64)
        .validator(Validator::one_of_ignoring_case(&[BASE64, NUMERIC]));
    let indent = ConfigKey::new(
        INDENT,
        Type::Boolean,
        Importance::Low,
        "Indented output is not supported. Records are always written without whitespace.",
    )
    .default_value(false)
    .validator(Validator::new("false", |_, value| match value {
        Some(ParsedValue::Boolean(true)) => {
            Err("indented output is not supported; records are written without whitespace, which is \
                     insignificant in JSON"
                .to_owned())
        }
        _ => Ok(()),
    }));
    flags
        .map(bool_key)
        .into_iter()
        .chain([decimals, indent])
        .fold(definition, ConfigDef::define)
        .define(ignore_default_key())
}

impl Options {
    /// Reads the settings declared by [`define`].
    pub fn new(config: &ParsedConfig, is_key: bool) -> Options {
        Options {
            additional_properties: config.bool(ADDITIONAL_PROPERTIES),
            optional_for_nonrequired: config.bool(OPTIONAL_FOR_NONREQUIRED),
            generalized_sum_types: config.bool(GENERALIZED),
            flatten_singleton_unions: config.bool(FLATTEN),
            nulls: null_policy(config, is_key),
            numeric_decimals: config.string(DECIMAL_FORMAT).eq_ignore_ascii_case(NUMERIC),
            validate_records: config.bool(FAIL_INVALID),
        }
    }
}
