//! Prepares the JVMs of connectors whose tasks will soon start on this worker. No connector or task is configured or
//! started, because its previous instance is still running elsewhere.

use std::sync::Arc;
use std::time::Duration;

use connect_api::Props;
use connect_java_host::{Preload, PreloadedJvm};
use tokio::time::{Instant, timeout_at};

use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::java_task::chain_settings;
use crate::runtime::plugin_runtime::{default_converters, select};

/// The time for all connectors together. Other workers wait a little longer for it.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Returns the JVMs, which run at least until they are dropped. Errors are left for the tasks to report.
pub async fn preload(deps: Arc<Deps>, connectors: Vec<Props>) -> Vec<PreloadedJvm> {
    let started_at = Instant::now();
    let deadline = started_at + TIMEOUT;

    // Selecting an implementation calls built-in plugins.
    let planned = tokio::task::spawn_blocking(move || connectors.iter().filter_map(|it| plan(&deps, it)).collect());
    let Ok(Ok(preloads)) = timeout_at(deadline, planned).await else { return Vec::new() };
    let jvms = run_all(preloads, deadline).await;

    if !jvms.is_empty() {
        let elapsed_ms = started_at.elapsed().as_millis() as u64;
        tracing::info!(connectors = jvms.len(), elapsed_ms, "loaded the Java plugins of the tasks that move here");
    }

    jvms
}

/// Loads one plugin after another, to leave CPU time for the tasks that are running.
async fn run_all(preloads: Vec<Preload>, deadline: Instant) -> Vec<PreloadedJvm> {
    let mut jvms = Vec::new();

    for preload in preloads {
        match timeout_at(deadline, preload.run()).await {
            Ok(Ok(jvm)) => jvms.push(jvm),
            Ok(Err(_)) => {}
            Err(_) => break,
        }
    }

    jvms
}

/// Returns `None` if the connector's tasks need no JVM, or if their JVM depends on a config provider.
fn plan(deps: &Deps, connector: &Props) -> Option<Preload> {
    if connector.get("java.options").is_some_and(|options| options.contains("${")) {
        return None;
    }

    let registry = deps.registry();
    let plugin = connector_plugin::find(&registry, connector).ok()?;
    let selected = select(&registry, plugin, connector, default_converters(&deps.config));
    let chain = chain_settings(connector, &deps.config, Vec::new()).ok()?;
    let class = &selected.plugin.class;

    match &selected.plugin.java {
        Some(java) => java.runtime.preload(class, Some(&java.discovered), &chain, connector).ok(),
        None => selected.java_chain?.1.preload(class, None, &chain, connector).ok(),
    }
}
