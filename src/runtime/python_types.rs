//! Tells a Python source whether to keep the decimals and times in records without a schema. It otherwise converts them
//! to types that JSON can hold, which would change the result of a converter or transformation that accepts them.
//! A Python transformation converts them too, and warns about that if it is not the last one.

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_config::connector::aliases;
use connect_program_host::IS_FOLLOWED;

use super::task_runner::converter_settings;
use crate::plugins::{PluginCategory, Registry};

/// The Python SDK puts this setting into the configuration of each source task.
const PARTITIONS: &str = "task.partitions";

/// The worker's hint to the SDK. It replaces any value that the task has copied from the connector's settings.
const KEEPS_TYPES: &str = "task.keeps.types";

/// The classes that accept such values.
const TYPED_PLUGINS: [&str; 5] = ["StringConverter", "String", "TimestampConverter", "Cast", "Expression"];

/// Adds the hint to the configuration of a Python source's task.
pub fn pass_hint(worker: &WorkerConfig, connector: &Props, task: &mut Props) {
    if task.contains_key(PARTITIONS) {
        let (converter, _) = converter_settings(&worker.value_converter, connector, "value.converter");

        task.insert(KEEPS_TYPES.to_owned(), accepts_types(&converter, connector).to_string());
    }
}

/// Adds a setting to each transformation of a program that another transformation follows.
pub fn mark_followed_transformations(registry: &Registry, connector: &mut Props) {
    let mut followed = aliases(connector, "transforms");
    followed.pop();

    for alias in followed {
        let Some(class) = connector.get(&format!("transforms.{alias}.type")) else { continue };
        let plugin = registry.find_installed(PluginCategory::Transformation, class.trim());

        if plugin.is_ok_and(|plugin| plugin.is_program()) {
            connector.insert(format!("transforms.{alias}.{IS_FOLLOWED}"), "true".to_owned());
        }
    }
}

fn accepts_types(converter: &str, connector: &Props) -> bool {
    let aliases = connector.get("transforms").into_iter().flat_map(|list| list.split(','));
    let transformations = aliases.filter_map(|alias| connector.get(&format!("transforms.{}.type", alias.trim())));

    let mut classes = transformations.map(String::as_str).chain([converter]);
    classes.any(|class| class.trim().split(['.', '$']).any(|part| TYPED_PLUGINS.contains(&part)))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn types_are_kept_for_plugins_that_accept_them() {
        let with = |class| props([("transforms", "a"), ("transforms.a.type", class)]);

        assert!(accepts_types("org.apache.kafka.connect.storage.StringConverter", &Props::new()));
        assert!(accepts_types("JsonConverter", &with("org.apache.kafka.connect.transforms.TimestampConverter$Value")));
        assert!(!accepts_types("JsonConverter", &with("RegexRouter")));
    }
}
