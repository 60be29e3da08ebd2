//! Finds the transformations and predicates that stay in the worker although their chain runs in a JVM.

use std::sync::Arc;

use connect_api::{ConnectError, HealthReporter, Props, Result};
use connect_config::WorkerConfig;
use connect_java_host::{JavaRuntime, WorkerPlugin, WorkerPluginSpec};
use connect_pipeline::{NamedPlugin, StepSettings, is_outage};

use crate::plugins::{PluginCategory, PluginFactory, Registry};
use crate::runtime::chain_plugins::runs_in_worker;
use crate::runtime::connector_plugin::choose_chain_plugin;

/// The share of `task.callback.timeout.ms` that one batch may take. A plugin that hangs then fails its task before the
/// whole call times out, which would kill the JVM with all of its tasks.
const TIMEOUT_SHARE: f64 = 0.9;

/// Returns the plugins of a connector's chain that the JVM has to call in the worker. This does not create them yet.
pub fn worker_plugins(
    registry: &Registry,
    java: &JavaRuntime,
    connector: &Props,
    worker: &WorkerConfig,
    health: &HealthReporter,
) -> Result<Vec<WorkerPluginSpec>> {
    let mut specs = Vec::new();

    for (step, settings) in StepSettings::parse_all(connector)?.into_iter().enumerate() {
        let predicate = settings.predicate.map(|predicate| (PluginCategory::Predicate, predicate));

        for (kind, named) in predicate.into_iter().chain([(PluginCategory::Transformation, settings.transformation)]) {
            let found = registry.find_installed(kind, &named.class).ok();
            let Some(plugin) = found.filter(|plugin| runs_in_worker(java, plugin, &named.class, connector)) else {
                continue;
            };
            let factory = choose_chain_plugin(registry, plugin, named.settings.get("plugin.version")).factory.clone();
            let health = health.with_prefix(&named.prefix);

            specs.push(WorkerPluginSpec {
                step,
                is_predicate: kind == PluginCategory::Predicate,
                create: Arc::new(move || create(&factory, &named, health.clone())),
                timeout: worker.task_callback_timeout.mul_f64(TIMEOUT_SHARE),
                is_outage,
            });
        }
    }

    Ok(specs)
}

fn create(factory: &PluginFactory, named: &NamedPlugin, health: HealthReporter) -> Result<WorkerPlugin> {
    match factory {
        PluginFactory::Transformation(make) => {
            let mut transformation = named.transformation(|_, _| make())?;
            transformation.set_health(health);
            Ok(WorkerPlugin::Transformation(transformation))
        }
        PluginFactory::Predicate(make) => {
            let mut predicate = named.predicate(|_, _| make())?;
            predicate.set_health(health);
            Ok(WorkerPlugin::Predicate(predicate))
        }
        _ => Err(ConnectError::config(format!("{} is neither a transformation nor a predicate", named.class))),
    }
}
