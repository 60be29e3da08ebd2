//! Defines whether the tasks of a JAR sink join their consumer group. The setting appears in a validation response only
//! if set.

use connect_api::{ConfigDef, ConfigKey, Importance, Props, Type, Width};

pub const GROUP_MEMBER: &str = "consumer.group.member";

/// Tabular's Iceberg sink elects its leader among the members of its consumer group, and commits nothing without one.
const TABULAR_PACKAGE: &str = "io.tabular.iceberg.connect.";

pub fn definition() -> ConfigDef {
    let documentation = "For a sink from a JAR, whether each task has a member in the consumer group. Sinks that elect \
                         a leader from that group need this. The default is true for Tabular's Iceberg sink.";

    let key = ConfigKey::new(GROUP_MEMBER, Type::Boolean, Importance::Low, documentation).default_value(false).group(
        "Java",
        3,
        Width::Short,
        "Join the consumer group",
    );
    ConfigDef::new().define(key)
}

/// Returns whether the tasks of the sink `class` join their group.
pub fn is_requested(class: &str, connector: &Props) -> bool {
    match connector.get(GROUP_MEMBER).map(|text| text.trim()) {
        None | Some("") => class.starts_with(TABULAR_PACKAGE),
        Some(text) => text.eq_ignore_ascii_case("true"),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn tabulars_sink_is_a_member_unless_it_declines() {
        let tabular = "io.tabular.iceberg.connect.IcebergSinkConnector";

        assert!(is_requested(tabular, &Props::new()) && !is_requested("a.Sink", &Props::new()));
        assert!(!is_requested(tabular, &props([(GROUP_MEMBER, "false")])));
        assert!(is_requested("a.Sink", &props([(GROUP_MEMBER, " TRUE")])));
    }
}
