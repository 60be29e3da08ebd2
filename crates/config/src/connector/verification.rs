//! Defines how often the sink of a database copy is verified. The setting appears in a validation response only if set.

use connect_api::{ConfigDef, ConfigKey, Importance, Type, Validator, Width};

pub const INTERVAL: &str = "verify.interval.ms";

pub fn definition() -> ConfigDef {
    let documentation = "For the sink of a database copy, the time within which each table is verified and repaired \
                         in the background. 0 turns that off.";

    let key = ConfigKey::new(INTERVAL, Type::Long, Importance::Low, documentation)
        .default_value(0)
        .validator(Validator::at_least(0))
        .group("Health", 2, Width::Short, "Verification interval");
    ConfigDef::new().define(key)
}
