//! Defines the settings common to all connectors, and validates a complete connector config (Java: `ConnectorConfig`,
//! `SourceConnectorConfig`, `SinkConnectorConfig`, `AbstractHerder.validateConnectorConfig`).
//!
//! Installed plugins are looked up through [`PluginLookup`].

mod definitions;
mod exactly_once;
pub mod group_member;
mod hints;
mod java;
mod java_options;
mod limits;
mod mistakes;
mod nested;
mod plugins;
mod put_errors;
pub mod rate_limit;
mod restart;
mod results;
mod retriable_errors;
mod rules;
#[cfg(test)]
mod tests;
mod topic_creation;
pub mod verification;
mod worker_defaults;

use connect_api::{ConfigDef, Props};

pub use definitions::shared_definition;
pub use exactly_once::{ENABLE as EXACTLY_ONCE_ENABLE, definition as exactly_once_definition, enables_exactly_once};
pub use hints::{with_choices, with_labels};
pub use java::{NAMES as JAVA_SETTINGS, definition as java_definition, prefers_java_plugin};
pub use java_options::connector_options;
pub use limits::{
    TASK_CONFIGS_BYTES_MAX, TASKS_MAX, allowed_tasks, check_chain_length, config_bytes, explain_allowed_tasks,
};
pub use mistakes::{ConfigWarning, suspicious_values, unused_settings};
pub use nested::aliases;
pub use plugins::{CONNECTOR_VERSION, ConnectorKind, ConnectorPlugin, NestedKind, NestedPlugin, PluginLookup};
pub use put_errors::{definition as put_errors_definition, max_consecutive_put_skips};
pub use restart::{RestartOnFailure, RestartPolicy, definition as restart_definition};
use results::ValidationResults;
pub use results::{ConfigInfo, ConfigInfos};
pub use retriable_errors::definition as retriable_errors_definition;
pub use rules::{invalid_topic_errors, null_error, used_clients};
pub use topic_creation::{TopicCreationGroup, TopicCreationGroups};
pub use worker_defaults::WorkerDefaults;

/// Validates a complete connector config. The caller has already resolved `plugin` from `connector.class`. `nulls`
/// lists the settings that were sent as null; plugins see them as missing.
pub fn validate_connector(
    plugin: ConnectorPlugin,
    props: &Props,
    nulls: &[String],
    plugins: &dyn PluginLookup,
    worker: &WorkerDefaults,
) -> ConfigInfos {
    let shared = shared_definition(plugin.kind, Some(worker));
    let mut results = ValidationResults::default();
    results.add(&shared, shared.validate(props));
    results.set_available_versions(&plugin.versions);
    limits::check_tasks(&mut results, props);
    nested::check_converters(&mut results, props, plugins);
    nested::check_transforms(&mut results, props, plugins);
    nested::check_predicates(&mut results, props, plugins);
    restart::check(&mut results, props);
    java::check(&mut results, props, plugin.has_jar);
    results.add_if_set(&crate::runtime::connector_definition(), props);
    results.add_if_set(&crate::labels::connector_definition(), props);
    results.add_if_set(&retriable_errors::definition(), props);
    results.add_if_set(&rate_limit::definition_beside(&plugin.definition), props);
    rules::reject_nulls(&mut results, nulls);
    results.add(&plugin.definition, rules::adjust_for_nulls(&plugin.definition, plugin.values, props, nulls));
    match plugin.kind {
        ConnectorKind::Sink => {
            put_errors::check(&mut results, props);
            results.add_if_set(&group_member::definition(), props);
            if plugin.definition.key(verification::INTERVAL).is_none() {
                results.add_if_set(&verification::definition(), props);
            }
            rules::check_sink_topics(&mut results, props);
        }
        ConnectorKind::Source => {
            results.add_if_set(&definitions::add_dead_letter_queue_settings(ConfigDef::new()), props);
            exactly_once::check(&mut results, props, worker.is_distributed);
            rules::check_exactly_once(
                &mut results,
                props,
                worker,
                plugin.exactly_once_support,
                plugin.can_define_transaction_boundaries,
            );
        }
    }
    rules::check_client_overrides(&mut results, plugin.kind, props, worker);
    if plugin.kind == ConnectorKind::Sink {
        rules::check_consumer_group(&mut results, props, worker);
    }
    results.into_infos(props.get("connector.class").cloned().unwrap_or_default())
}

/// Builds the validation result for a config whose `connector.plugin.version` matches no installed version. Only the
/// common settings are validated (Java: `AbstractHerder.validateConnectorConfig`, KIP-891). `installed` lists the
/// available versions, newest first.
pub fn reject_missing_version(props: &Props, nulls: &[String], reason: &str, installed: &[String]) -> ConfigInfos {
    let worker_defaults = None;
    let shared = definitions::base_definition(worker_defaults);
    let mut results = ValidationResults::default();
    results.add(&shared, shared.validate(props));
    restart::check(&mut results, props);
    rules::reject_nulls(&mut results, nulls);
    results.error("connector.class", reason);
    results.error(CONNECTOR_VERSION, reason);
    results.set_available_versions(installed);
    results.into_infos(props.get("connector.class").cloned().unwrap_or_default())
}
