//! Defines `exactly.once.enable`, which makes one source write in transactions on workers that do not use them for all
//! sources.
//!
//! The setting needs `exactly.once.support=required`. A worker of a release that does not know the setting then fails
//! the connector's tasks, instead of running them without transactions.

use connect_api::{ConfigDef, ConfigKey, Importance, Props, Type, Width};

use super::ValidationResults;

/// The name of the setting.
pub const ENABLE: &str = "exactly.once.enable";
const SUPPORT: &str = "exactly.once.support";

/// Returns the definition of the setting. Kafka Connect does not have it, so it appears in a validation response only
/// if set.
pub fn definition() -> ConfigDef {
    let documentation = "Whether this source writes in transactions even if exactly.once.source.support is not \
                         enabled on the workers. Needs exactly.once.support=required. If it is not set, a built-in \
                         change capture source uses transactions where it can.";

    ConfigDef::new().define(
        ConfigKey::new(ENABLE, Type::Boolean, Importance::Medium, documentation).default_value("false").group(
            "Exactly Once Support",
            5,
            Width::Short,
            "Enable exactly-once delivery",
        ),
    )
}

/// Returns whether a source asks for transactions by itself.
pub fn enables_exactly_once(props: &Props) -> bool {
    has_value(props, ENABLE, "true")
}

pub(super) fn check(results: &mut ValidationResults, props: &Props, is_distributed: bool) {
    results.add_if_set(&definition(), props);

    if !enables_exactly_once(props) {
        return;
    }

    if !is_distributed {
        results.error(ENABLE, "standalone mode does not support exactly-once delivery");
    } else if !has_value(props, SUPPORT, "required") {
        results.error(ENABLE, format!("also set {SUPPORT}=required, so that no worker runs the source at least once"));
    }
}

fn has_value(props: &Props, name: &str, word: &str) -> bool {
    props.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case(word))
}
