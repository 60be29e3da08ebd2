//! Runs the chain (converters, transformations and predicates) of a built-in task in a JVM. If any plugin in the chain
//! needs a JVM, the whole chain runs there, except for the transformations and predicates that exist only in the
//! worker.

use std::sync::Arc;

use connect_api::{ConnectError, HealthReporter, Props, Record, Result, SinkRecord, SourceRecord, async_trait};
use connect_java_host::{
    ChainFailure, ChainPart, ChainSettings, JavaChain, JavaRuntime, KillHandle, PluginSpec, RecordRejection, TaskName,
};

use crate::plugins::{PluginCategory, Registry};
use crate::runtime::chain_plugins::{chain_plugins, fits_jvm_chain, not_in_jar_message};
use crate::runtime::java_task::chain_settings;
use crate::runtime::plugin_runtime::{ChainReason, default_converters};
use crate::runtime::worker_steps::worker_plugins;
use connect_config::WorkerConfig;
use connect_config::connector::JAVA_SETTINGS;
use connect_pipeline::{ChainStep, RejectedRecord, RemoteChain, RemoteError};
use connect_rest_model::ConnectorTaskId;
use connect_tap::TaskTap;

/// Where a chain reports its records and its conditions.
#[derive(Default)]
pub struct ChainObservers {
    pub tap: Option<TaskTap>,
    pub health: HealthReporter,
}

/// Creates the JVM chain for a task of the connector class `class`, and the kill handle for its JVM. Errors name the
/// offending setting.
pub fn for_task(
    id: &ConnectorTaskId,
    class: &str,
    connector: &Props,
    jvm_choice: &(ChainReason, &Arc<JavaRuntime>),
    registry: &Registry,
    worker: &WorkerConfig,
    ChainObservers { tap, health }: ChainObservers,
) -> Result<(Box<dyn RemoteChain>, KillHandle)> {
    let (_, java) = jvm_choice;
    let chain = settings(connector, jvm_choice, registry, worker, &health)?;
    let jvm_settings = connector.iter().filter(|(name, _)| JAVA_SETTINGS.contains(&name.as_str()));
    let jvm_settings = jvm_settings.map(|(name, value)| (name.clone(), value.clone())).collect();
    let (task, kill_handle) = (TaskName { connector: id.connector.clone(), task: id.task }, KillHandle::default());
    let jvm_chain = java.chain(class, task, &chain, jvm_settings, &kill_handle)?.with_tap(tap);
    Ok((remote(jvm_chain, &chain), kill_handle))
}

/// Describes the chain to its JVM. Errors name the offending setting.
pub fn settings(
    connector: &Props,
    (reason, java): &(ChainReason, &Arc<JavaRuntime>),
    registry: &Registry,
    worker: &WorkerConfig,
    health: &HealthReporter,
) -> Result<ChainSettings> {
    let chain_entries = chain_plugins(connector, default_converters(worker).map(|converter| Some(converter?.0)));
    for chain_plugin in &chain_entries {
        if let Ok(plugin) = registry.find_installed(chain_plugin.kind, &chain_plugin.name)
            && !fits_jvm_chain(java, plugin, &chain_plugin.name, connector)
        {
            let message = format!("{}: {}", chain_plugin.setting, not_in_jar_message(&plugin.class, reason));
            return Err(ConnectError::config(message).with_setting(&chain_plugin.setting));
        }
    }
    let mut chain = chain_settings(connector, worker, worker_plugins(registry, java, connector, worker, health)?)?;
    // Resolve aliases here, so that they refer to the same classes as in the worker, regardless of what else the jars
    // contain.
    let qualify = |kind, plugin: &mut PluginSpec| {
        if let Ok(found) = registry.find_installed(kind, &plugin.class) {
            plugin.class = found.class.to_string();
        }
    };
    qualify(PluginCategory::Converter, &mut chain.key);
    qualify(PluginCategory::Converter, &mut chain.value);
    qualify(PluginCategory::HeaderConverter, &mut chain.header);
    for step in &mut chain.transformations {
        qualify(PluginCategory::Transformation, &mut step.plugin);
        step.predicate.iter_mut().for_each(|predicate| qualify(PluginCategory::Predicate, predicate));
    }
    Ok(chain)
}

/// Adapts a Java chain to the interface that the task runner uses.
pub fn remote(chain: JavaChain, settings: &ChainSettings) -> Box<dyn RemoteChain> {
    let aliases = settings.transformations.iter().map(|step| step.alias.clone()).collect();
    Box::new(JvmChain { chain, aliases })
}

struct JvmChain {
    chain: JavaChain,
    /// The aliases of the transformations.
    aliases: Vec<String>,
}

impl JvmChain {
    fn error(&self, failure: ChainFailure) -> RemoteError {
        let RecordRejection { index, part, error, record } = match failure {
            ChainFailure::Fatal(error) => return RemoteError::Fatal(error),
            ChainFailure::Rejected(rejection) => *rejection,
        };
        let step = match part {
            ChainPart::Record => ChainStep::Converter("record"),
            ChainPart::Key => ChainStep::Converter("key"),
            ChainPart::Value => ChainStep::Converter("value"),
            ChainPart::Header => ChainStep::Converter("header"),
            ChainPart::Transformation(position) => {
                ChainStep::Transformation(position, self.aliases.get(position).cloned().unwrap_or_default())
            }
        };
        RemoteError::Rejected(Box::new(RejectedRecord { index, step, error, record }))
    }
}

#[async_trait]
impl RemoteChain for JvmChain {
    fn is_colocated_with_task(&self) -> bool {
        self.chain.shares_jvm_with_task()
    }

    async fn start(&mut self) -> Result<()> {
        self.chain.start().await
    }

    fn begin_batch(&mut self) {
        self.chain.begin_batch();
    }

    async fn convert(
        &mut self,
        records: &[SourceRecord],
        continue_on_error: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> std::result::Result<(), RemoteError> {
        let result = self.chain.convert(records, continue_on_error, converted).await;
        result.map_err(|failure| self.error(failure))
    }

    async fn decode(
        &mut self,
        records: &[SinkRecord],
        continue_on_error: bool,
        decoded: &mut Vec<SinkRecord>,
    ) -> std::result::Result<(), RemoteError> {
        let result = self.chain.convert_sink_records(records, continue_on_error, decoded).await;
        result.map_err(|failure| self.error(failure))
    }

    async fn stop(&mut self) -> Result<()> {
        self.chain.stop().await
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::plugins::InstalledPlugin;
    use crate::plugins::java_tests::{config, plugin_dir};
    use crate::runtime::plugin_runtime::select_chain;

    const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

    #[test]
    fn jar_only_plugin_moves_whole_chain_to_jvm() {
        let dir = tempfile::tempdir().unwrap();
        let row = |class: &str, kind: &str| format!(r#""class": "{class}", "type": "{kind}", "version": "1""#);
        let rows = [
            row("a.ThriftConverter", "converter"),
            // This class has the same alias as Kafka's converter.
            row("a.JsonConverter", "converter"),
            row(JSON, "converter"),
            row("org.apache.kafka.connect.storage.SimpleHeaderConverter", "header_converter"),
            row("a.Mask", "transformation"),
            row("a.IsOld", "predicate"),
        ];
        plugin_dir(dir.path(), "one", &rows.each_ref().map(String::as_str));
        let own = InstalledPlugin::transformation("my.Own", || Err(ConnectError::fatal("it is not made here")));
        let own_converter = InstalledPlugin::converter("my.Raw", || Err(ConnectError::fatal("it is not made here")));
        let registry =
            Registry::built_in().with_installed([own, own_converter]).with_java(&config(dir.path())).unwrap();
        let worker = [("bootstrap.servers", "a:1"), ("key.converter", "Json"), ("value.converter", JSON)];
        let worker = WorkerConfig::from_props(props(worker)).unwrap();
        let chain = |settings: &[(&str, &str)]| {
            let connector = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let id = ConnectorTaskId { connector: "orders".to_owned(), task: 0 };
            let jvm_choice = select_chain(&registry, &connector, default_converters(&worker));
            let chain = jvm_choice.map(|jvm_choice| {
                for_task(&id, "a.Source", &connector, &jvm_choice, &registry, &worker, ChainObservers::default())
            });
            chain.transpose().map(|chain| chain.is_some())
        };
        let own = [("transforms", "t"), ("transforms.t.type", "Own")];
        let mask = [("transforms", "t"), ("transforms.t.type", "Mask")];
        let is_old = [("predicates", "p"), ("predicates.p.type", "IsOld"), ("transforms.t.predicate", "p")];
        assert!(!chain(&[]).unwrap() && !chain(&own).unwrap(), "no plugin exists only in a jar");
        assert!(chain(&[("value.converter", "Thrift")]).unwrap());
        assert!(chain(&[&mask[..], &is_old].concat()).unwrap());
        assert!(chain(&[&own[..], &[("value.converter", "Thrift")]].concat()).unwrap(), "`Own` stays in the worker");
        assert!(chain(&[&own[..], &is_old, &[("plugin.runtime", "java")]].concat()).unwrap());

        let filter = [("transforms", "t"), ("transforms.t.type", "Filter"), ("value.converter", "Thrift")];
        assert!(chain(&filter).unwrap(), "the built-in class replaces a missing jar");

        for (settings, expected_parts) in [
            (&[&mask[..], &[("key.converter", "Raw")]].concat(), ["key.converter: my.Raw", "transforms.t.type"]),
            (&[&filter[..], &[("plugin.runtime", "java")]].concat(), ["transforms.t.type: org.", "not available"]),
        ] {
            let error = chain(settings).unwrap_err();
            assert!(expected_parts.iter().all(|part| error.message().contains(part)), "{error}");
        }
    }
}
