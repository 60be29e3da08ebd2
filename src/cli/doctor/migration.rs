//! Checks whether a worker can take over the connectors of another cluster. That cluster only gets GET requests.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use connect_api::Props;
use connect_backend::{Backend, BackendError, TopicAdmin};
use connect_client::{Client, Request, ServerKind};
use connect_commands::Progress;
use connect_commands::doctor::memory::{self, Load};
use connect_commands::doctor::{ConnectorVerdict, Report, Runs};
use connect_commands::wait::units;
use connect_config::WorkerConfig;
use connect_config::connector::ConnectorKind;
use connect_config::providers::{ResolvedConfig, hide};
use connect_gossip::NODES_MAX;
use connect_java_host::{KafkaVersion, find_kafka_libs};
use connect_rest_model::{Check, ExpandedConnector, ServerInfo};
use futures_util::FutureExt;
use tokio::runtime::Runtime;

use super::connectors::{self, Blocked, CHANGE_SETTINGS, Runnable};
use super::logins::Logins;
use super::{BROKER_TIMEOUT, Worker, safe_defaults};
use crate::runtime::differences::{self, Difference};
use crate::runtime::sink_groups::may_be_sink;
use crate::runtime::sink_overlaps::{self, SharedGroups};
use crate::runtime::{limits, references};
use crate::service::checks::differences::{CONNECTORS, warnings};
use crate::service::checks::ordering;
use crate::service::checks::plugins::PLUGINS;

pub const GROUP: &str = "group";

/// The maximum number of topics of one connector whose rights are looked up.
const TOPICS_MAX: usize = 20;

/// The cluster to migrate from.
pub struct SourceCluster {
    url: String,
    pub(super) kind: ServerKind,
    version: String,
    kafka_cluster_id: String,
    connectors: BTreeMap<String, ExpandedConnector>,
}

impl SourceCluster {
    pub fn read(client: &Client) -> Result<SourceCluster> {
        let ServerInfo { version, kafka_cluster_id, .. } = client.get(&[])?;
        let list = |part| Request::get(&["connectors"]).query("expand", part);
        // Two requests, because a list with statuses omits the connectors that have none yet.
        let mut connectors: BTreeMap<String, ExpandedConnector> = client.fetch(&list("info"))?;
        let mut statuses: BTreeMap<String, ExpandedConnector> = client.fetch(&list("status"))?;
        for (name, connector) in &mut connectors {
            connector.status = statuses.remove(name).and_then(|it| it.status);
        }
        Ok(SourceCluster {
            url: client.url().to_owned(),
            kind: client.server_kind()?,
            version,
            kafka_cluster_id,
            connectors,
        })
    }

    /// Returns the number of workers that run something. Kafka Connect's API does not list the others.
    fn worker_count(&self) -> usize {
        let units = self.connectors.values().filter_map(|connector| connector.status.as_ref()).flat_map(units);
        units.filter(|unit| unit.state != "UNASSIGNED").map(|unit| &unit.worker_id).collect::<BTreeSet<_>>().len()
    }
}

/// Warns if Java plugins would run with another major version of Kafka's API than they do on the Java workers.
pub fn check_kafka_libs(config: &WorkerConfig, source: &SourceCluster) -> Option<Check> {
    if source.kind != ServerKind::Java {
        return None;
    }

    let libs = find_kafka_libs(&config.java)?;
    let ours = KafkaVersion::of_libs(&libs)?.major;
    let theirs = KafkaVersion::parse(&source.version)?.major;

    let message = format!(
        "the Java workers run Kafka {theirs}, but {} has the JARs of Kafka {ours}, which may lack methods that \
         plugins call",
        libs.display()
    );
    let remedy =
        "Test your Java plugins with these JARs, or set java.libs to the Java workers' JARs (Kafka 3.6 or later)";

    (ours != theirs).then(|| Check::warning(PLUGINS, message, remedy))
}

/// Checks that the configuration describes the group to migrate, or else that no Java workers are in its way.
pub async fn check_group(
    admin: &dyn TopicAdmin,
    config: &WorkerConfig,
    cluster_id: &str,
    source: Option<&SourceCluster>,
) -> Vec<Check> {
    let group = &config.group_id;
    let same_file = "Use the properties file of that cluster's workers";
    let members = admin.describe_group(group).await.map(|found| found.map_or(0, |group| group.members));
    let finding = match (source, members) {
        (Some(SourceCluster { url, kafka_cluster_id: other, .. }), _) if other != cluster_id => {
            let message = format!("{url} uses the Kafka cluster {other}, but bootstrap.servers leads to {cluster_id}");
            Some(Check::failure(GROUP, message, same_file))
        }
        (_, Err(error)) => {
            let message = format!("Java workers in the group {group} cannot be detected: {error}");
            Some(Check::warning(GROUP, message, describe_group_remedy(&error)))
        }
        (Some(SourceCluster { url, kind: ServerKind::Java, .. }), Ok(0)) => {
            let message = format!("no Java workers are visible in the group {group}, although {url} is running");
            // Brokers leave a group out of their list, without an error, if the principal may not describe it.
            Some(Check::failure(GROUP, message, format!("{same_file}, whose principal may describe their group")))
        }
        (Some(_), Ok(members)) if members > NODES_MAX => {
            let message = format!("the group {group} has {members} workers");
            Some(Check::failure(GROUP, message, format!("Reduce it to at most {NODES_MAX}")))
        }
        (None, Ok(1..)) => {
            let message = format!("Java workers are using the group {group}, and connect-node will wait for them");
            Some(Check::warning(GROUP, message, "Stop them first, or choose another group.id and other topics"))
        }
        _ => None,
    };
    Check::or_ok(GROUP, finding)
}

fn describe_group_remedy(error: &BackendError) -> &'static str {
    match error {
        BackendError::Retriable(_) => "Run doctor again once all brokers are ready",
        _ => "Grant the worker's principal Describe on that group",
    }
}

/// Adds a verdict for each connector and the memory estimate to the report. Without a `backend`, logins and rights are
/// not checked.
pub fn check_connectors(
    worker: &Worker,
    source: &SourceCluster,
    backend: Option<&dyn Backend>,
    runtime: &Runtime,
    progress: &Progress,
    report: &mut Report,
) {
    let mut logins = backend.map(|backend| Logins::new(backend, &worker.config));
    let (mut verdicts, mut loads) = (Vec::new(), Vec::new());
    let mut all_differences = Vec::new();
    for (number, (name, connector)) in (1..).zip(&source.connectors) {
        progress.set(format!("Checking connector {number} of {}", source.connectors.len()));
        let mut settings = connector.info.as_ref().map(|info| info.config.clone()).unwrap_or_default();
        settings.entry("name".into()).or_insert_with(|| name.clone());
        let resolved = resolve(worker, name, &settings, runtime);
        let mut differences = resolved.as_ref().map(|resolved| differences_of(worker, resolved)).unwrap_or_default();
        let checked = resolved.and_then(|resolved| check_connector(worker, name, &resolved, logins.as_mut(), runtime));
        let (runs, reasons, remedy) = match checked {
            Ok(Runnable { runs, reason, jvm, warnings, .. }) => {
                differences.extend(warnings);

                if !is_stopped(connector) {
                    loads.push(Load { tasks: connector.info.as_ref().map_or(0, |info| info.tasks.len()), jvm });
                }
                (runs, Vec::from_iter(reason), None)
            }
            Err(Blocked { reasons, remedy }) => (Runs::Blocked, reasons, Some(remedy)),
        };
        let secrets = worker.registry.secret_rules(&settings).texts(&settings);
        let reasons = reasons.iter().map(|reason| secrets.mask(&hide(reason)).into_owned()).collect();
        for Difference { message, remedy } in differences {
            all_differences.push((name.as_str(), Difference { message: secrets.mask(&message).into_owned(), remedy }));
        }
        let class = settings.remove("connector.class").unwrap_or_default();
        verdicts.push(ConnectorVerdict { name: name.clone(), class, runs, reasons, remedy });
    }

    report.checks.extend(warnings(all_differences));
    report.checks.extend(runtime.block_on(check_overlaps(worker, source, backend).boxed_local()));

    if !worker.is_standalone {
        let configs = source.connectors.values().filter_map(|connector| Some(connector.info.as_ref()?.config.clone()));
        report.checks.extend(ordering::check(&worker.registry, &worker.config, configs));
    }

    report.connectors = Some(verdicts);
    report.memory = Some(memory::estimate(&loads, source.worker_count()));
}

fn is_stopped(connector: &ExpandedConnector) -> bool {
    connector.status.as_ref().is_some_and(|status| status.connector.state == "STOPPED")
}

/// Reports sinks that would get the same records, and which a worker therefore does not run together.
async fn check_overlaps(worker: &Worker, source: &SourceCluster, backend: Option<&dyn Backend>) -> Vec<Check> {
    let active = source.connectors.iter().filter(|(_, connector)| !is_stopped(connector));
    let settings =
        active.filter_map(|(name, connector)| Some((name.as_str(), connector.info.as_ref()?.config.clone())));
    let groups = SharedGroups::new(&worker.config, &worker.registry, settings);

    let mut checks = Vec::new();
    let mut topics = BTreeMap::new();

    if groups.has_patterns() {
        let listing = async { tokio::time::timeout(BROKER_TIMEOUT, backend?.admin().list_topics()).await.ok()?.ok() };

        match listing.await {
            Some(listed) => topics = listed,
            None => {
                let message = "the topics cannot be listed, so the topics.regex of sinks in one group are not compared";
                checks.push(Check::skipped(CONNECTORS, message, "Make sure that no topic matches two of them"));
            }
        }
    }

    for overlap in groups.overlaps(&topics.keys().map(AsRef::as_ref).collect()) {
        let shows_names = true;
        let message = format!("{}. Only one of them may run", overlap.describe(shows_names));
        checks.push(Check::failure(CONNECTORS, message, sink_overlaps::REMEDY));
    }

    checks
}

/// Resolves the references of a connector. As in a worker, nothing gets settings that exceed the connector's limits.
fn resolve(worker: &Worker, name: &str, settings: &Props, runtime: &Runtime) -> Result<ResolvedConfig, Blocked> {
    limits::check_unresolved(&worker.config, name, settings)
        .map_err(|forbidden| Blocked { reasons: vec![forbidden.to_string()], remedy: CHANGE_SETTINGS.into() })?;

    let resolved = references::resolve_config(settings.clone(), &worker.config.providers);
    let resolved = runtime.block_on(resolved.boxed_local()).map_err(|error| Blocked {
        reasons: vec![error.to_string()],
        remedy: "Run doctor on a worker's machine, with the worker's environment and config.providers".into(),
    })?;

    let within_limits = limits::check_values(&worker.config, &worker.registry, name, settings, resolved.settings());
    runtime.block_on(within_limits.boxed_local()).map_err(|forbidden| Blocked {
        reasons: vec![resolved.error_redactor().redact(None, &forbidden.to_string())],
        remedy: CHANGE_SETTINGS.into(),
    })?;

    Ok(resolved)
}

fn differences_of(worker: &Worker, resolved: &ResolvedConfig) -> Vec<Difference> {
    let settings = resolved.settings();
    let kind = if may_be_sink(&worker.registry, settings) { ConnectorKind::Sink } else { ConnectorKind::Source };

    let mut found = differences::of_settings(kind, settings, |client| worker.config.client_props_of(client, settings));
    found.extend(safe_defaults::of(&worker.config, limits::class_of(&worker.registry, settings), kind, settings));

    for difference in &mut found {
        difference.message = resolved.error_redactor().redact(None, &difference.message);
    }

    found
}

fn check_connector(
    worker: &Worker,
    name: &str,
    resolved: &ResolvedConfig,
    logins: Option<&mut Logins>,
    runtime: &Runtime,
) -> Result<Runnable, Blocked> {
    let settings = resolved.settings();

    let runnable = {
        // Plugins expect to be configured on a thread of a runtime.
        let _entered = runtime.enter();
        connectors::examine(worker, name, resolved)?
    };

    let Some(logins) = logins else { return Ok(runnable) };
    // Most sources derive their topics from their data, so only those that name one are checked.
    let topics = settings.get(if runnable.kind == ConnectorKind::Sink { "topics" } else { "topic" });
    let is_renamed = runnable.kind == ConnectorKind::Source && settings.contains_key("transforms");
    let topics = topics.filter(|_| !is_renamed).into_iter().flat_map(|list| list.split(',')).map(str::trim);
    let is_name =
        |topic: &&str| !topic.is_empty() && topic.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let topics: Vec<String> = topics.filter(is_name).take(TOPICS_MAX).map(str::to_owned).collect();
    match runtime.block_on(logins.check_connector(runnable.kind, settings, &topics).boxed_local()) {
        Some(Check { message, remedy, .. }) => Err(Blocked { reasons: vec![message], remedy }),
        None => Ok(runnable),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_error_is_not_blamed_on_permissions() {
        let remedy = |error| describe_group_remedy(&error);

        assert!(remedy(BackendError::Retriable("Coordinator load in progress".into())).contains("again"));
        assert!(remedy(BackendError::GroupAuthorization("Group authorization failed".into())).contains("Grant"));
    }
}
