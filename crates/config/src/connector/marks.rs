//! Defines whether the marks of tables affect a connector's health. Kafka Connect has no marks, so the setting appears
//! in a validation response only if set.

use connect_api::{ConfigDef, ConfigKey, Importance, Type, Width};

pub const HEALTH_MARKS: &str = "health.marks.enable";

pub fn definition() -> ConfigDef {
    let documentation = "Whether a table whose copy differs makes the connector at_risk. With false, its marks \
                         appear only in the list of tables.";

    ConfigDef::new().define(
        ConfigKey::new(HEALTH_MARKS, Type::Boolean, Importance::Low, documentation).default_value(true).group(
            "Health",
            1,
            Width::Short,
            "Marks affect the health",
        ),
    )
}

/// Interprets the value of [`HEALTH_MARKS`].
pub fn marks_affect_health(value: Option<&str>) -> bool {
    !value.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}
