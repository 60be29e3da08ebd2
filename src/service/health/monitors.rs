//! Runs the [`Monitor`]s of connectors. A monitor runs on the worker that reports its connector's metrics, and depends
//! on no unit, so it also runs while the connector is paused, stopped or failed.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::{Condition, HealthReporter, Monitor, Props};
use connect_config::providers::SecretScope;
use connect_metrics::ReporterRole;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::UnitState;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::Instrument;

use super::facts::setting;
use crate::plugins::Registry;
use crate::runtime::deps::Deps;
use crate::runtime::panics::{self, Caught};
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::{connector_plugin, connector_runner, limits};
use crate::service::{ConnectService, RequestContext};

/// The time between two checks of a monitor, which is also the timeout of one.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often the connectors are scanned for monitors to start and stop.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// How long the values of config providers are reused.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);

/// The key of the condition that says why a monitor's figures are missing.
const UNCHECKED: &str = "worker.monitor";

/// Stops a monitor when it is dropped.
struct RunningMonitor {
    /// The offset of the configuration that it was started with.
    config_offset: i64,
    handle: AbortHandle,
}

impl Drop for RunningMonitor {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl ConnectService {
    /// Starts and stops monitors until the worker stops. Each scan also announces the expected topics.
    pub async fn run_monitors(self) {
        let mut running: HashMap<String, RunningMonitor> = HashMap::new();
        let mut has_monitor_by_class: HashMap<String, bool> = HashMap::new();

        loop {
            sleep(SCAN_INTERVAL).await;
            let Ok(context) = self.context() else { continue };

            running.retain(|name, monitor| {
                let is_current = context.state.connector(name).is_some_and(|it| it.offset == monitor.config_offset);
                is_current && context.is_reporter_of(name)
            });

            for (name, entry) in context.state.connectors() {
                let class = setting(entry, "connector.class").unwrap_or_default();
                if has_monitor_by_class.get(class) == Some(&false) || running.contains_key(name) {
                    continue;
                }

                if context.is_reporter_of(name) {
                    let monitor = create_monitor(&self.deps.registry(), class);
                    has_monitor_by_class.insert(class.to_owned(), monitor.is_some());

                    // The reporter of a connector that runs nowhere may be a worker that must not run it.
                    let monitor = monitor.filter(|_| context.may_run_here(name));
                    running.extend(monitor.map(|monitor| (name.to_owned(), self.start_monitor(name, entry, monitor))));
                }
            }

            if let Err(error) = context.announce_expected_topics().await {
                tracing::debug!(%error, "failed to store the topics of empty tables; retrying");
            }
        }
    }

    fn start_monitor(&self, name: &str, entry: &ConnectorEntry, monitor: Box<dyn Monitor>) -> RunningMonitor {
        let span = tracing::error_span!("connector", connector = name);
        let checks = self.clone().keep_checking(name.to_owned(), non_null_settings(&entry.config), monitor);

        RunningMonitor {
            config_offset: entry.offset,
            handle: self.deps.executor.spawn(checks.instrument(span)).abort_handle(),
        }
    }

    async fn keep_checking(self, name: String, config: Props, mut monitor: Box<dyn Monitor>) {
        let health = self.deps.metrics.register_reporter(&name, ReporterRole::Monitor);
        let mut resolved: Option<(Props, Instant, SecretScope)> = None;

        loop {
            let next_check = Instant::now() + CHECK_INTERVAL;

            if resolved.as_ref().is_none_or(|(_, resolved_at, _)| resolved_at.elapsed() >= RESOLVE_INTERVAL) {
                let secrets = SecretScope::for_connector(&name);
                let resolving = limits::resolve(&self.deps, &name, config.clone());

                match secrets.clone().wrap(resolving).await {
                    Ok(props) => {
                        let props = props.into_settings();

                        secrets.clone().enter(|| self.deps.registry().redact_secrets_of(&props));
                        resolved = Some((with_runtime(&self.deps, props), Instant::now(), secrets));
                    }
                    Err(error) if resolved.is_none() => report_unchecked(&health, &error.to_string()),
                    // The old values probably still work.
                    Err(_) => {}
                }
            }

            if let Some((props, ..)) = &resolved {
                let is_running = self.context().is_ok_and(|context| context.has_running_task(&name));

                match timeout(CHECK_INTERVAL, Caught(monitor.check(props, is_running, &health))).await {
                    Ok(Ok(())) => health.clear(UNCHECKED),
                    Err(_) => report_unchecked(&health, &format!("no response within {} s", CHECK_INTERVAL.as_secs())),
                    Ok(Err(panic)) => {
                        tracing::error!(message = panic.message, "the connector's monitor panicked");
                        report_unchecked(&health, "its monitor has crashed; see the log");
                        return std::future::pending().await;
                    }
                }
            }

            sleep_until(next_check).await;
        }
    }
}

impl RequestContext {
    fn has_running_task(&self, name: &str) -> bool {
        let is_started = self.state.target_state(name) == TargetState::Started;
        is_started && self.statuses.tasks(name).any(|(_, status)| status.reported.state == UnitState::Running)
    }
}

fn create_monitor(registry: &Registry, class: &str) -> Option<Box<dyn Monitor>> {
    let connector = connector_runner::make_built_in(registry, class)?;

    panics::catch(|| connector.monitor()).ok()?
}

/// Sets `plugin.runtime=java` if the connector runs from a JAR, so that the built-in monitor can tell.
fn with_runtime(deps: &Deps, mut props: Props) -> Props {
    let is_in_jar = panics::catch(|| {
        let registry = deps.registry();
        let Ok(found) = connector_plugin::find(&registry, &props) else { return false };
        select(&registry, found, &props, default_converters(&deps.config)).plugin.java.is_some()
    });

    if is_in_jar.unwrap_or(false) {
        props.insert("plugin.runtime".to_owned(), "java".to_owned());
    }

    props
}

fn report_unchecked(health: &HealthReporter, cause: &str) {
    health.set_backlog(None);
    health.set(UNCHECKED, Condition::info(format!("cannot check the external system: {cause}")));
}
