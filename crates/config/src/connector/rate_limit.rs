//! Defines the rate limit of a connector. Kafka Connect has none, so the settings appear in a validation response only
//! if set.

use connect_api::{ConfigDef, ConfigKey, Importance, Type, Validator, Width};

pub const PREFIX: &str = "rate.limit.";
pub const RECORDS: &str = "rate.limit.records.per.second";
pub const BYTES: &str = "rate.limit.bytes.per.second";

pub fn definition() -> ConfigDef {
    definition_beside(&ConfigDef::new())
}

/// Omits the settings that a plugin defines itself. The worker leaves those to the plugin.
pub fn definition_beside(plugin: &ConfigDef) -> ConfigDef {
    let key = |name: &str, order: i32, unit: &str, label: &str| {
        let documentation = format!("The maximum number of {unit} per second, for all tasks together. 0 is no limit.");

        ConfigKey::new(name, Type::Double, Importance::Low, &documentation)
            .default_value(0)
            .validator(Validator::at_least(0))
            .group("Rate Limit", order, Width::Short, label)
    };

    let keys =
        [key(RECORDS, 1, "records", "Records per second"), key(BYTES, 2, "uncompressed bytes", "Bytes per second")];
    keys.into_iter().filter(|key| plugin.key(&key.name).is_none()).fold(ConfigDef::new(), ConfigDef::define)
}
