//! Defines Confluent's settings for the mapping between Protobuf and Connect.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedConfig, Type};
use connect_converters::nulls::NullPolicy;

use crate::converter::{ignore_default_key, null_policy};

const ENHANCED: &str = "enhanced.protobuf.schema.support";
const GENERALIZED: &str = "generalized.sum.type.support";
const SCRUB: &str = "scrub.invalid.names";
const UNION_INDEXES: &str = "generate.index.for.unions";
const FLATTEN: &str = "flatten.unions";
const STRUCTS_FOR_NULLS: &str = "generate.struct.for.nulls";
const INTEGERS_FOR_ENUMS: &str = "int.for.enums";
const OPTIONAL_FOR_NULLABLES: &str = "optional.for.nullables";
const OPTIONAL_FOR_PROTO2: &str = "optional.for.proto2";
const WRAPPER_FOR_NULLABLES: &str = "wrapper.for.nullables";
const RAW_PRIMITIVES: &str = "wrapper.for.raw.primitives";

/// The parsed mapping settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Uses fully qualified names for structs and enums.
    pub enhanced_schema_support: bool,
    /// Represents enums and unions in a format-independent way.
    pub generalized_sum_types: bool,
    /// Replaces names that are invalid in Protobuf.
    pub scrub_invalid_names: bool,
    /// Appends the index of a oneof to its field name.
    pub union_indexes: bool,
    /// Maps oneof members directly to fields of the enclosing struct.
    pub flatten_oneofs: bool,
    /// Reads absent fields as their defaults, and an absent message as a struct of defaults.
    pub structs_for_nulls: bool,
    /// Reads enums as integers.
    pub integers_for_enums: bool,
    /// Marks nullable fields with the `optional` label, and treats other fields as non-nullable.
    pub optional_for_nullables: bool,
    /// Marks nullable fields with the `optional` label in the schemas that the converter registers.
    pub optional_when_registering: bool,
    /// Also treats the proto2 `optional` label as nullable.
    pub optional_for_proto2: bool,
    /// Uses wrapper messages for nullable values, and treats other values as non-nullable.
    pub wrapper_for_nullables: bool,
    /// Unwraps a record that is a top-level wrapper message.
    pub unwrap_top_level_wrappers: bool,
    /// Whether a null is replaced with its field's default.
    pub nulls: NullPolicy,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            enhanced_schema_support: false,
            generalized_sum_types: false,
            scrub_invalid_names: false,
            union_indexes: true,
            flatten_oneofs: false,
            structs_for_nulls: false,
            integers_for_enums: false,
            optional_for_nullables: false,
            optional_when_registering: true,
            optional_for_proto2: true,
            wrapper_for_nullables: false,
            unwrap_top_level_wrappers: true,
            nulls: NullPolicy::default(),
        }
    }
}

/// Adds the mapping settings to `definition`.
pub fn define(definition: ConfigDef) -> ConfigDef {
    let default = Options::default();
    let flags = [
        (
            ENHANCED,
            default.enhanced_schema_support,
            "Whether structs and enums use fully qualified names that include the package.",
        ),
        (
            GENERALIZED,
            default.generalized_sum_types,
            "Whether to represent enums and unions in a way that is compatible with other formats.",
        ),
        (SCRUB, default.scrub_invalid_names, "Whether to replace names that are not valid in Protobuf."),
        (UNION_INDEXES, default.union_indexes, "Whether to append the index of a oneof to its field name."),
        (FLATTEN, default.flatten_oneofs, "Whether to map oneof members directly to fields of the enclosing struct."),
        (
            STRUCTS_FOR_NULLS,
            default.structs_for_nulls,
            "Whether to read absent fields as their default values instead of null.",
        ),
        (INTEGERS_FOR_ENUMS, default.integers_for_enums, "Whether to read enums as integers instead of strings."),
        (
            OPTIONAL_FOR_PROTO2,
            default.optional_for_proto2,
            "Whether fields with the optional label in proto2 schemas are nullable.",
        ),
        (
            WRAPPER_FOR_NULLABLES,
            default.wrapper_for_nullables,
            "Whether to use Google's wrapper messages for nullable values.",
        ),
        (
            RAW_PRIMITIVES,
            default.unwrap_top_level_wrappers,
            "Whether to read a top-level wrapper message as the primitive value that it contains.",
        ),
    ];
    let flags = flags.map(|(name, default, description)| {
        ConfigKey::new(name, Type::Boolean, Importance::Medium, description).default_value(default)
    });
    let description = "Whether to mark nullable fields with the optional label, and to read other scalars as required. \
                       If this is not set, only the value schemas that the converter registers are marked. \
                       Confluent's default is false.";
    let optional = ConfigKey::new(OPTIONAL_FOR_NULLABLES, Type::Boolean, Importance::Medium, description).optional();

    flags.into_iter().fold(definition, ConfigDef::define).define(optional).define(ignore_default_key())
}

impl Options {
    /// Reads the settings declared by [`define`].
    pub fn new(config: &ParsedConfig, is_key: bool) -> Options {
        let optional_for_nullables = config.opt_bool(OPTIONAL_FOR_NULLABLES);

        Options {
            enhanced_schema_support: config.bool(ENHANCED),
            generalized_sum_types: config.bool(GENERALIZED),
            scrub_invalid_names: config.bool(SCRUB),
            union_indexes: config.bool(UNION_INDEXES),
            flatten_oneofs: config.bool(FLATTEN),
            structs_for_nulls: config.bool(STRUCTS_FOR_NULLS),
            integers_for_enums: config.bool(INTEGERS_FOR_ENUMS),
            optional_for_nullables: optional_for_nullables.unwrap_or(false),
            optional_when_registering: optional_for_nullables.unwrap_or(!is_key && !config.bool(WRAPPER_FOR_NULLABLES)),
            optional_for_proto2: config.bool(OPTIONAL_FOR_PROTO2),
            wrapper_for_nullables: config.bool(WRAPPER_FOR_NULLABLES),
            unwrap_top_level_wrappers: config.bool(RAW_PRIMITIVES),
            nulls: null_policy(config, is_key),
        }
    }

    /// Returns whether the Protobuf schema marks which values are nullable. If it does not, all values are treated as
    /// nullable.
    pub fn marks_nullables(&self) -> bool {
        self.optional_for_nullables || self.wrapper_for_nullables
    }
}
