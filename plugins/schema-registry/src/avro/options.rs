//! Defines Confluent's settings for the mapping between Avro and Connect.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedConfig, Type};
use connect_converters::nulls::NullPolicy;

use crate::converter::{ignore_default_key, null_policy};

const ENHANCED: &str = "enhanced.avro.schema.support";
const GENERALIZED: &str = "generalized.sum.type.support";
const SCRUB: &str = "scrub.invalid.names";
const META_DATA: &str = "connect.meta.data";
const OPTIONAL_KEYS: &str = "allow.optional.map.keys";
const FLATTEN: &str = "flatten.singleton.unions";
const FIELD_DOCS: &str = "discard.type.doc.default";

/// The parsed mapping settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Preserves Avro enums, and uses full names for union members.
    pub enhanced_schema_support: bool,
    /// Represents enums and unions in a format-independent way.
    pub generalized_sum_types: bool,
    /// Replaces names that are invalid in Avro.
    pub scrub_invalid_names: bool,
    /// Stores Connect metadata in schema properties.
    pub connect_metadata: bool,
    /// Writes maps with optional string keys as Avro maps.
    pub allow_optional_map_keys: bool,
    /// Treats a union with a single type as that type.
    pub flatten_singleton_unions: bool,
    /// Whether a null is replaced with its field's default.
    pub nulls: NullPolicy,
    /// Uses the documentation of the Avro field, rather than of its type, as the Connect schema's documentation.
    pub field_docs: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            enhanced_schema_support: false,
            generalized_sum_types: false,
            scrub_invalid_names: false,
            connect_metadata: true,
            allow_optional_map_keys: false,
            flatten_singleton_unions: true,
            nulls: NullPolicy::default(),
            field_docs: false,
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
            ENHANCED,
            default.enhanced_schema_support,
            "Whether to preserve enums and use fully qualified names for union members.",
        ),
        (
            GENERALIZED,
            default.generalized_sum_types,
            "Whether to represent enums and unions in a way that is compatible with other formats.",
        ),
        (SCRUB, default.scrub_invalid_names, "Whether to replace names that are not valid in Avro."),
        (META_DATA, default.connect_metadata, "Whether to store Connect metadata in properties of the Avro schema."),
        (
            OPTIONAL_KEYS,
            default.allow_optional_map_keys,
            "Whether to write maps with optional string keys as Avro maps.",
        ),
        (FLATTEN, default.flatten_singleton_unions, "Whether to treat a union with a single type as that type."),
        (
            FIELD_DOCS,
            default.field_docs,
            "Whether a Connect schema takes its documentation from the Avro field instead of the field's type.",
        ),
    ];
    flags.map(bool_key).into_iter().fold(definition, ConfigDef::define).define(ignore_default_key())
}

impl Options {
    /// Reads the settings declared by [`define`].
    pub fn new(config: &ParsedConfig, is_key: bool) -> Options {
        Options {
            enhanced_schema_support: config.bool(ENHANCED),
            generalized_sum_types: config.bool(GENERALIZED),
            scrub_invalid_names: config.bool(SCRUB),
            connect_metadata: config.bool(META_DATA),
            allow_optional_map_keys: config.bool(OPTIONAL_KEYS),
            flatten_singleton_unions: config.bool(FLATTEN),
            nulls: null_policy(config, is_key),
            field_docs: config.bool(FIELD_DOCS),
        }
    }
}
