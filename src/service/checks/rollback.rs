//! Finds the connectors that use expressions, plugin programs or our own CDC classes, or write a database copy. No JAR
//! has these features, so a Java worker cannot run those connectors after a rollback.

use std::collections::BTreeSet;

use connect_api::Props;
use connect_health::checks::list;
use connect_rest_model::Check;

use super::plugins::{referenced, usable};
use crate::plugins::{InstalledPlugin, Registry};
use crate::runtime::connector_plugin;
use crate::runtime::plugin_runtime::NATIVE_ONLY_PACKAGE;

const ROLLBACK: &str = "rollback";
const DATABASE_COPY: &str = "a database copy";
const OWN_CDC_SOURCE: &str = "a CDC source that has no JAR";

/// Names features but no connectors, which the caller may not be allowed to see.
pub fn check(registry: &Registry, connectors: impl Iterator<Item = Props>) -> Option<Check> {
    let features: BTreeSet<&str> = connectors.flat_map(|settings| unknown_to_java(registry, &settings)).collect();
    if features.is_empty() {
        return None;
    }

    let has_own = features.contains(DATABASE_COPY) || features.contains(OWN_CDC_SOURCE);
    let kinds = if has_own { "connect-node's own features" } else { "expressions or plugin programs" };

    let features = list(&Vec::from_iter(&features));
    let message = format!("connectors use {kinds}, which a Java worker cannot run: {features}");
    let remedy = "Replace them before you hand back to Java. Otherwise, nothing needs to change";

    Some(Check::warning(ROLLBACK, message, remedy))
}

/// Returns what a Java worker cannot run: the classes of a connector's expressions and programs, and our own features.
pub fn unknown_to_java<'a>(registry: &'a Registry, connector: &Props) -> BTreeSet<&'a str> {
    let plugins = referenced(connector).filter_map(|wanted| usable(registry, &wanted));
    let classes = plugins.filter(|plugin| is_expression_or_program(registry, plugin)).map(|plugin| &*plugin.class);

    let copy = is_database_copy(registry, connector).then_some(DATABASE_COPY);
    let source = is_own_cdc_source(registry, connector).then_some(OWN_CDC_SOURCE);

    classes.chain(copy).chain(source).collect()
}

fn is_own_cdc_source(registry: &Registry, connector: &Props) -> bool {
    connector_plugin::find(registry, connector)
        .is_ok_and(|plugin| plugin.class.starts_with(NATIVE_ONLY_PACKAGE) && registry.copy_source(plugin).is_some())
}

fn is_database_copy(registry: &Registry, connector: &Props) -> bool {
    let is_own_target = connector_plugin::find(registry, connector)
        .is_ok_and(|plugin| plugin.class.starts_with(NATIVE_ONLY_PACKAGE) && registry.copy_target(plugin).is_some());

    is_own_target || connector.get("insert.mode").is_some_and(|mode| mode.trim().eq_ignore_ascii_case("replicate"))
}

fn is_expression_or_program(registry: &Registry, plugin: &InstalledPlugin) -> bool {
    let is_expression = connect_expressions::PLUGINS.iter().any(|expression| *expression.class == *plugin.class);
    let is_compiled_in = registry.iter().any(|compiled| *compiled.class == *plugin.class);

    is_expression || (!is_compiled_in && plugin.java.is_none())
}

#[cfg(test)]
mod tests {
    use connect_api::ConnectError;
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn expressions_and_programs_get_a_warning() {
        let program = InstalledPlugin::transformation("shop.Enrich", || Err(ConnectError::fatal("not started")));
        let registry = Registry::built_in().with_installed([program]);
        let warning = |transformation, predicate| {
            let connector = props([
                ("connector.class", "FileStreamSink"),
                ("transforms", "a"),
                ("transforms.a.type", transformation),
                ("transforms.a.predicate", "p"),
                ("predicates", "p"),
                ("predicates.p.type", predicate),
            ]);
            check(&registry, [connector].into_iter()).map(|check| check.message)
        };

        assert_eq!(warning("Filter", "RecordIsTombstone"), None);
        assert!(warning("Filter", "Expression").unwrap().ends_with(": connect.node.ExpressionPredicate"));
        assert!(warning("Enrich", "RecordIsTombstone").unwrap().ends_with(": shop.Enrich"));
    }

    #[test]
    fn sink_of_a_database_copy_gets_a_warning() {
        let warning = |mode| check(&Registry::built_in(), [props([("insert.mode", mode)])].into_iter());

        assert!(warning("upsert").is_none());
        assert!(warning("REPLICATE").unwrap().message.ends_with(": a database copy"));
    }
}
