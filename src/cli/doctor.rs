//! `connect-node doctor`: checks a running cluster, a worker's configuration before its first start, or a migration
//! from Java workers. It changes nothing in Kafka or in the cluster.

mod connectors;
mod logins;
mod migration;
mod safe_defaults;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use connect_backend::Backend;
use connect_commands::doctor::{Report, check_cluster};
use connect_commands::{Connection, Console};
use connect_config::providers::hide;
use connect_config::worker::Inspection;
use connect_config::{WorkerConfig, environment};
use connect_java_host::JavaRuntime;
use connect_rest_model::Check;
use futures_util::FutureExt;

use self::migration::SourceCluster;
use crate::node::preflight;
use crate::plugins::{Programs, Registry};
use crate::runtime::clients;
use crate::runtime::jar_policy::JarPolicy;
use crate::service::checks::kafka::{self, BROKERS, HISTORY, INTERNAL_TOPICS, MissingTopic, TRANSACTIONS};
use crate::service::checks::plugins::{self, PLUGINS};

const SETTINGS: &str = "settings";

/// How long the brokers may take for the checks of one subject. A login may first have to fetch a token.
const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `connect-node doctor`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Check this worker configuration instead of a running cluster. Run the command where that worker will run.
    ///
    /// Together with --url, also check whether the connectors of that cluster, typically a Java one, could run there.
    worker_properties: Option<PathBuf>,
    /// Like a configuration file, but take all worker settings from the environment, as a container does.
    #[arg(long, conflicts_with = "worker_properties")]
    environment: bool,
    /// Do not test the connections of a running cluster's connectors.
    #[arg(long)]
    skip_test: bool,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The worker that is being checked, which is not running.
struct Worker {
    config: WorkerConfig,
    is_standalone: bool,
    registry: Registry,
    jar_policy: Option<Arc<JarPolicy>>,
}

pub fn run(registry: Registry, arguments: &Arguments) -> Result<()> {
    let console = &Console::stdio();
    if arguments.worker_properties.is_none() && !arguments.environment {
        let report = check_cluster(&arguments.connection.client()?, !arguments.skip_test, console)?;
        return report.finish(arguments.json, console);
    }
    let progress = console.progress("Reading the configuration");
    let source = arguments.connection.is_explicit().then(|| SourceCluster::read(&arguments.connection.client()?));
    let source =
        source.transpose().context("cannot read the cluster to migrate, which --url or CONNECT_NODE_URL names")?;
    let mut report = Report::default();
    let Inspection { rejected, config, is_standalone } =
        Inspection::load(arguments.worker_properties.as_deref(), &environment::variables());
    for setting in &rejected {
        report.checks.push(Check::failure(SETTINGS, &setting.message, "The worker will not start until this is fixed"));
    }
    match config {
        Ok(config) => {
            report.checks.extend(check_settings(&config, rejected.is_empty()));
            progress.set("Looking for plugins");
            let registry = check_plugins(registry, &config, source.as_ref(), &mut report.checks);
            report.checks.extend(preflight::check_listeners(&config, source.as_ref().map(|source| source.kind)));
            report.checks.extend(preflight::check_access_files(&config));
            let jar_policy = JarPolicy::start(&config, !is_standalone).unwrap_or_else(|error| {
                report.checks.push(Check::failure(
                    PLUGINS,
                    error.to_string(),
                    "The worker will not start until this is fixed",
                ));
                None
            });
            progress.set("Checking the brokers");
            let worker = Worker { config, is_standalone, registry, jar_policy };
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let backend = if rejected.iter().any(|setting| setting.is_for_client) {
                let message = "the brokers are not contacted, because the settings of the Kafka clients are rejected";
                report.checks.push(Check::skipped(BROKERS, message, "Correct them, and run doctor again"));
                None
            } else {
                runtime.block_on(check_kafka(&worker, source.as_ref(), &mut report.checks).boxed_local())
            };
            if let Some(source) = &source {
                migration::check_connectors(&worker, source, backend.as_deref(), &runtime, &progress, &mut report);
            }
            // A request to brokers that do not respond may still be blocking one of the runtime's threads.
            runtime.shutdown_background();
        }
        Err(error) => report.checks.push(Check::failure(SETTINGS, error, "Correct the configuration")),
    }
    drop(progress);
    report.checks.iter_mut().for_each(|check| check.message = hide(&check.message).into_owned());
    report.finish(arguments.json, console)
}

fn check_settings(config: &WorkerConfig, is_accepted: bool) -> Vec<Check> {
    let unknown = config.unknown_keys.iter().map(|name| {
        Check::warning(SETTINGS, format!("the setting {name} is unknown and has no effect"), "Correct or remove it")
    });
    let warnings = config.warnings.iter().map(|warning| Check::warning(SETTINGS, warning, "Review this setting"));
    let findings = unknown.chain(warnings);

    if is_accepted { Check::or_ok(SETTINGS, findings) } else { findings.collect() }
}

/// Adds the programs and the Java plugins to the registry, as a worker does when it starts.
fn check_plugins(
    registry: Registry,
    config: &WorkerConfig,
    source: Option<&SourceCluster>,
    checks: &mut Vec<Check>,
) -> Registry {
    let mut findings = Vec::new();
    let registry = registry.with_programs(&Programs::load(&config.java.plugin_path));
    let registry = registry.clone().with_java(&config.java).unwrap_or_else(|error| {
        findings.push(Check::failure(PLUGINS, error, "Upgrade these plugins, or set plugin.discovery=hybrid_warn"));
        registry
    });
    let java_error = registry.java().is_none().then(|| JavaRuntime::open(&config.java).err()).flatten();
    findings.extend(match java_error {
        Some(error) => {
            let remedy = "If you need them, install Java 17 or later, and set java.libs to Kafka's JAR directory";
            Some(Check::warning(PLUGINS, format!("Java plugins cannot run: {error}"), remedy))
        }
        None => plugins::unusable(&registry),
    });
    findings.extend(source.and_then(|source| migration::check_kafka_libs(config, source)));
    findings.extend(plugins::broken_programs(&registry));
    findings.extend(preflight::check_default_converters(config, &registry));
    checks.extend(Check::or_ok(PLUGINS, findings));
    registry
}

/// Checks everything that needs the brokers. Returns the backend if they can be reached.
async fn check_kafka(
    worker: &Worker,
    source: Option<&SourceCluster>,
    checks: &mut Vec<Check>,
) -> Option<Arc<dyn Backend>> {
    let config = &worker.config;
    if connect_backend::is_single_process(&config.bootstrap_servers) {
        let message = format!("{} is not opened, because that would create or lock it", config.bootstrap_servers);
        checks.push(Check::skipped(BROKERS, message, "Run doctor without a file once the worker has started"));
        return None;
    }
    let (backend, cluster_id) = connect(config).await.map_err(|failure| checks.push(*failure)).ok()?;
    checks.push(Check::ok(BROKERS));
    checks.extend(logins::check_worker(&*backend, config).await);
    if !worker.is_standalone {
        let admin = backend.admin();
        let missing = if source.is_some() { MissingTopic::Wrong } else { MissingTopic::Expected };
        for (name, subject) in [
            (TRANSACTIONS, kafka::predict_transactions(&*admin, config).boxed()),
            (INTERNAL_TOPICS, kafka::internal_topics(&*admin, config, missing).boxed()),
            (HISTORY, kafka::history(&*admin, config).boxed()),
            (migration::GROUP, migration::check_group(&*admin, config, &cluster_id, source).boxed()),
        ] {
            checks.extend(kafka::within(BROKER_TIMEOUT, name, subject).await);
        }
    }
    Some(backend)
}

/// Logs in with the worker's own settings, and returns the backend and the id of the Kafka cluster.
async fn connect(config: &WorkerConfig) -> Result<(Arc<dyn Backend>, String), Box<Check>> {
    let invalid = |error: String| Check::failure(BROKERS, error, "Correct the settings of the worker's Kafka clients");
    let settings = crate::logins::enable_for_worker(config).and_then(|()| clients::connection_settings(config));
    let settings = settings.map_err(|error| invalid(error.to_string()))?;
    let backend = connect_backend::open(&config.bootstrap_servers, &settings);
    let backend = backend.map_err(|error| invalid(error.to_string()))?;
    let cluster_id = logins::cluster_id(&*backend.admin()).await;
    let cluster_id =
        cluster_id.map_err(|error| kafka::connection_failure(BROKERS, &config.bootstrap_servers, &error, ""))?;
    Ok((backend, cluster_id))
}
