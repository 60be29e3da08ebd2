//! Defines `errors.retriable.tolerance`, which decides whether a record is skipped when a retriable error lasts longer
//! than `errors.retry.timeout`. Kafka Connect always skips such a record under `errors.tolerance=all`, so it drops
//! every record during an outage.

use connect_api::{ConfigDef, ConfigKey, Importance, Type, Validator, Width};

const TOLERANCE: &str = "errors.retriable.tolerance";

/// Returns the definition of the setting. Kafka Connect does not have it, so it appears in a validation response only
/// if set.
pub fn definition() -> ConfigDef {
    let documentation = "With all, a record that still fails with a retriable error after errors.retry.timeout is \
                         skipped, as in Kafka Connect. With none, it is never skipped. Applies only if \
                         errors.tolerance is all.";
    ConfigDef::new().define(
        ConfigKey::new(TOLERANCE, Type::String, Importance::Low, documentation)
            .default_value("none")
            .validator(Validator::one_of(&["none", "all"]))
            .group("Error Handling", 11, Width::Short, "Retriable error tolerance"),
    )
}
