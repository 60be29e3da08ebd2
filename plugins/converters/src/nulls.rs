//! Decides whether a null is replaced with the default of its schema. Converters, transformations and sinks share this
//! rule, and `Nulls.java` in `crates/java-host` applies it to Java plugins.

use connect_api::{ConfigKey, Importance, ParsedConfig, Schema, Type, Value};

/// The setting that selects the policy in most plugins.
pub const REPLACE_NULL: &str = "replace.null.with.default";

/// What becomes of a null whose schema has a default.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum NullPolicy {
    /// It is replaced, as in Kafka Connect by default.
    Replace,
    /// It is never replaced, so it is an error where a value is required.
    Keep,
    /// It is kept in optional data, and replaced where it only means that no value was set.
    #[default]
    KeepInData,
}

impl NullPolicy {
    /// Returns the policy for the value of a setting such as [`REPLACE_NULL`]. Keys follow Kafka Connect by default,
    /// because other bytes would move a key to another partition.
    pub fn new(replaces: Option<bool>, is_key: bool) -> NullPolicy {
        match replaces {
            Some(true) => NullPolicy::Replace,
            Some(false) => NullPolicy::Keep,
            None if is_key => NullPolicy::Replace,
            None => NullPolicy::KeepInData,
        }
    }

    /// Defines [`REPLACE_NULL`].
    pub fn key(importance: Importance) -> ConfigKey {
        let documentation = "Whether null is replaced with the default value of its schema. If this is not set, it is \
                             replaced only in keys and required fields. Kafka Connect's default is true.";

        ConfigKey::new(REPLACE_NULL, Type::Boolean, importance, documentation).optional()
    }

    /// Reads [`REPLACE_NULL`].
    pub fn from_config(config: &ParsedConfig, is_key: bool) -> NullPolicy {
        NullPolicy::new(config.opt_bool(REPLACE_NULL), is_key)
    }

    /// Returns the policy for a key, for an absent field, and for a target that cannot hold null.
    pub fn outside_data(self) -> NullPolicy {
        if self == NullPolicy::Keep { self } else { NullPolicy::Replace }
    }

    /// Returns the value that replaces a null with this schema, if any.
    #[inline]
    pub fn replacement(self, schema: &Schema) -> Option<&Value> {
        let default = schema.default_value()?;
        let replaces = match self {
            NullPolicy::Replace => true,
            NullPolicy::Keep => false,
            NullPolicy::KeepInData => !schema.is_optional() || is_snapshot_marker(schema),
        };

        replaces.then_some(default)
    }

    /// Returns `value`, or its replacement if it is null.
    #[inline]
    pub fn apply<'a>(self, schema: &'a Schema, value: &'a Value) -> &'a Value {
        if value.is_null() { self.replacement(schema).unwrap_or(value) } else { value }
    }
}

/// Recognizes `source.snapshot`, which change events leave null to say "false". Its labels identify it under any field
/// name, and in all versions of Debezium.
fn is_snapshot_marker(schema: &Schema) -> bool {
    schema.name() == Some("io.debezium.data.Enum")
        && schema.parameters().get("allowed").is_some_and(|labels| labels.contains(",last,false"))
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, SchemaType};

    use super::*;

    #[test]
    fn only_optional_data_keeps_null_by_default() {
        let required = || SchemaBuilder::new(SchemaType::String).default_value("false");
        let labels = |labels| required().optional().name("io.debezium.data.Enum").parameter("allowed", labels);

        for (schema, is_data) in [
            (required().optional(), true),
            (labels("true,false"), true),
            (labels("true,last,false,incremental"), false),
            (required(), false),
        ] {
            let schema = schema.build();
            let keeps = |setting, is_key| NullPolicy::new(setting, is_key).replacement(&schema).is_none();

            assert_eq!([keeps(None, false), keeps(None, true)], [is_data, false], "{schema:?}");
            assert_eq!([keeps(Some(true), false), keeps(Some(false), true)], [false, true], "{schema:?}");
        }
    }
}
