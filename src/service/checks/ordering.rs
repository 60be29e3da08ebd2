//! Warns about change data capture sources that deliver at least once. After a failover, a late record of the former
//! holder can land behind newer ones, and a compacted topic or an upsert sink then keeps the old version of the row.

use std::collections::BTreeSet;

use connect_api::{ExactlyOnceSupport, Props};
use connect_config::WorkerConfig;
use connect_health::checks::list;
use connect_rest_model::Check;

use crate::plugins::{PluginFactory, Registry};
use crate::runtime::connector_plugin;
use crate::runtime::exactly_once::by_default::DefaultFencing;
use crate::runtime::plugin_runtime::NATIVE_ONLY_PACKAGE;

const ORDERING: &str = "ordering";

const FOR_EACH_SOURCE: &str = "Set exactly.once.enable=true and exactly.once.support=required on these connectors, and \
                               isolation.level=read_committed on their consumers";
const FOR_ALL_SOURCES: &str = "Set exactly.once.source.support=enabled on all workers, and \
                               isolation.level=read_committed on the consumers of these connectors";

/// Words in the lowercase class names of change data capture sources.
const CDC_WORDS: [&str; 4] = ["debezium", "cdc", "mongosourceconnector", "changefeed"];

/// Names classes but no connectors, which the caller may not be allowed to see.
pub fn check(registry: &Registry, worker: &WorkerConfig, connectors: impl Iterator<Item = Props>) -> Option<Check> {
    // A backend without brokers has only one worker, so there are no failovers.
    if connect_backend::is_single_process(&worker.bootstrap_servers) {
        return None;
    }

    let mut classes = BTreeSet::new();
    let mut remedy = FOR_EACH_SOURCE;

    // A source that is fenced by default reports in its own health if that fails.
    let is_fenced = |settings: &Props| {
        worker.is_exactly_once(settings) || DefaultFencing::of(registry, worker, settings) == DefaultFencing::Wanted
    };

    for settings in connectors.filter(|settings| !is_fenced(settings)) {
        let Some(class) = cdc_class(registry, &settings) else { continue };

        classes.insert(class);
        if rejects_requirement(registry, &settings) {
            remedy = FOR_ALL_SOURCES;
        }
    }
    if classes.is_empty() {
        return None;
    }

    let message = format!(
        "change data capture sources deliver at least once, so a failover can leave an old version of a row as the \
         last one: {}",
        list(&Vec::from_iter(&classes))
    );

    Some(Check::warning(ORDERING, message, remedy))
}

/// Returns the connector's class if it is a change data capture source.
fn cdc_class(registry: &Registry, settings: &Props) -> Option<String> {
    let plugin = connector_plugin::find(registry, settings).ok();
    let class = plugin.map(|plugin| plugin.class.to_string()).or_else(|| settings.get("connector.class").cloned())?;
    let lowercase = class.to_ascii_lowercase();

    // Debezium also has sinks.
    let is_sink = settings.contains_key("topics") || settings.contains_key("topics.regex");

    (!is_sink && CDC_WORDS.iter().any(|word| lowercase.contains(word))).then_some(class)
}

/// Returns whether a built-in source rejects `exactly.once.support=required`. Asking another would start its process.
fn rejects_requirement(registry: &Registry, settings: &Props) -> bool {
    let Ok(plugin) = connector_plugin::find(registry, settings) else { return false };
    let PluginFactory::Source(make, _) = &plugin.factory else { return false };

    plugin.class.starts_with(NATIVE_ONLY_PACKAGE)
        && make().is_ok_and(|source| source.exactly_once_support(settings) != ExactlyOnceSupport::Supported)
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    const MYSQL: (&str, &str) = ("connector.class", "io.debezium.connector.mysql.MySqlConnector");

    fn warning(worker_setting: (&str, &str), connector: Props) -> Option<String> {
        finding(worker_setting, connector).map(|check| check.message)
    }

    fn finding(worker_setting: (&str, &str), connector: Props) -> Option<Check> {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let mut worker = props([("bootstrap.servers", "a:1"), ("key.converter", converter)]);
        worker.extend(props([("value.converter", converter), worker_setting]));
        let worker = WorkerConfig::from_props(worker).unwrap();

        check(&Registry::built_in(), &worker, [connector].into_iter())
    }

    #[cfg(feature = "mysql-changes")]
    #[test]
    fn remedy_has_no_setting_that_the_source_rejects() {
        let built_in = ("connector.class", connect_mysql_cdc::PLUGIN.class);

        for (class, expected) in [(MYSQL, FOR_EACH_SOURCE), (built_in, FOR_ALL_SOURCES)] {
            let check = finding(("exactly.once.source.support", "disabled"), props([class])).unwrap();

            assert_eq!(check.remedy, expected);
        }
    }

    #[cfg(feature = "changes")]
    #[test]
    fn source_that_is_fenced_by_default_gets_no_warning() {
        let postgres = ("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        let brokers = ("bootstrap.servers", "a:1");

        assert_eq!(warning(brokers, props([postgres])), None);
        assert!(warning(brokers, props([postgres, ("errors.tolerance", "all")])).is_some());
    }

    #[test]
    fn only_at_least_once_cdc_sources_on_brokers_get_a_warning() {
        let disabled = ("exactly.once.source.support", "disabled");
        assert!(warning(disabled, props([MYSQL])).unwrap().ends_with(MYSQL.1));

        let sink = props([("connector.class", "io.debezium.connector.jdbc.JdbcSinkConnector"), ("topics", "a")]);
        assert_eq!(warning(disabled, sink), None);
        assert_eq!(warning(disabled, props([("connector.class", "FileStreamSource")])), None);
        assert_eq!(warning(disabled, props([MYSQL, ("exactly.once.enable", "true")])), None);
        assert_eq!(warning(("exactly.once.source.support", "enabled"), props([MYSQL])), None);
        assert_eq!(warning(("bootstrap.servers", "embedded:data"), props([MYSQL])), None);
    }
}
