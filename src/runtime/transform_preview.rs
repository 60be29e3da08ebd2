//! Runs a connector's transformations without a task, to preview their effect.

use connect_api::{HealthReporter, Props, Result};
use connect_java_host::KillHandle;

use crate::plugins::Registry;
use crate::runtime::java_chain::{self, ChainObservers};
use crate::runtime::java_task::CONVERTERS;
use crate::runtime::plugin_runtime::{default_converters, select_chain};
use crate::runtime::task_runner;
use connect_config::WorkerConfig;
use connect_pipeline::{RemoteChain, TransformChain};
use connect_record_json::JSON_SETTINGS;
use connect_rest_model::ConnectorTaskId;

/// The converter used to display records.
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// A configured transformation chain.
pub enum TransformPreview {
    /// The transformations run in this process.
    Native(TransformChain),
    /// The transformations run in a JVM, which also converts the records to JSON.
    Java(Box<dyn RemoteChain>, KillHandle),
}

impl TransformPreview {
    /// Builds the transformations from a connector's settings. Its converters are ignored.
    pub fn new(connector: &Props, registry: &Registry, health: &HealthReporter) -> Result<TransformPreview> {
        let (connector, worker) = with_json_converters(connector)?;
        let id = ConnectorTaskId { connector: connector.get("name").cloned().unwrap_or_default(), task: 0 };
        let class = connector.get("connector.class").map(String::as_str).unwrap_or_default();
        match select_chain(registry, &connector, default_converters(&worker)) {
            Some(jvm_choice) => {
                let observers = ChainObservers { tap: None, health: health.clone() };
                let (chain, kill_handle) =
                    java_chain::for_task(&id, class, &connector, &jvm_choice, registry, &worker, observers)?;
                Ok(TransformPreview::Java(chain, kill_handle))
            }
            None => {
                let chain = task_runner::transformations(registry, &connector)?;
                Ok(TransformPreview::Native(chain.with_health(health)))
            }
        }
    }
}

/// Returns a connector's settings without its converters, and a placeholder worker configuration that supplies JSON
/// converters instead. No worker runs with it, and its broker is never contacted.
pub(super) fn with_json_converters(connector: &Props) -> Result<(Props, WorkerConfig)> {
    let mut connector = connector.clone();
    connector.retain(|name, _| !CONVERTERS.iter().any(|setting| name.starts_with(setting)));
    let mut worker = Props::from([("bootstrap.servers".to_owned(), "localhost:9092".to_owned())]);
    for converter in CONVERTERS {
        worker.insert(converter.to_owned(), JSON.to_owned());
        worker.extend(JSON_SETTINGS.map(|(name, value)| (format!("{converter}.{name}"), value.to_owned())));
    }
    Ok((connector, WorkerConfig::from_props(worker)?))
}
