//! `connect-node mirror`: runs the flows of a MirrorMaker properties file, like Kafka's `connect-mirror-maker.sh`.
//!
//! Each flow gets a distributed worker in this process. `connect_mirror::dedicated` derives their settings.

mod liveness;
mod migration;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use connect_api::{ConnectError, Props};
use connect_backend::kafka::ClusterPin;
use connect_config::providers::Providers;
use connect_config::runtime::{PLUGIN_RUNTIME, PluginRuntime};
use connect_config::worker::brokers;
use connect_config::{WorkerConfig, environment, settings_file, text};
use connect_mirror::clients::ClientProps;
use connect_mirror::dedicated::{Flow, FlowConnector, MirrorFile};
use connect_storage::warn_or_debug;
use futures_util::FutureExt;
use futures_util::future::{select_all, try_join_all};
use tracing::Instrument;

use crate::actors::shutdown::Shutdown;
use crate::cli::hand_back;
use crate::cli::program::{LISTENERS_SETTING, add_listen_hint, open_worker_backend, print_line};
use crate::node::{Node, Signals};
use crate::plugins::Registry;
use crate::runtime::mirror::trust_brokers;
use crate::service::{ConnectService, HerderError, HerderResult, ManagementApi, Precondition};
pub use migration::open_flow;

/// How often to check whether a worker is ready. Until then, it runs the connectors' previous configurations.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The delay before another attempt to store a configuration.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct Arguments {
    /// MirrorMaker configuration, like Kafka's connect-mirror-maker.properties.
    pub mm2_properties: PathBuf,
    /// Run only the flows that write to these clusters.
    #[arg(long, value_name = "ALIAS", num_args = 1.., value_delimiter = ',')]
    clusters: Vec<String>,
    /// Instead of running the flows, prepare their internal topics for Kafka's script, like `hand-back`. Stop
    /// all mirror processes first.
    #[arg(long)]
    pub hand_back: bool,
}

/// A flow whose settings have been checked.
struct CheckedFlow {
    flow: Flow,
    config: WorkerConfig,
}

/// Runs the flows until a signal arrives or one of their workers stops. The other workers then stop too, so that a
/// service manager notices the failure.
pub fn run(arguments: &Arguments, registry: &Registry) -> Result<()> {
    let mut signals = Signals::install()?;
    let (flows, nodes, started) = signals.guard_startup(|| -> Result<_> {
        let (flows, mut nodes) = (load(&arguments.mm2_properties, &arguments.clusters, registry)?, Vec::new());
        let started = flows.iter().try_for_each(|flow| start(flow, registry).map(|node| nodes.push(node)));
        Ok((flows, nodes, started))
    })?;
    let _pins = cluster_pins(&flows);
    let (shutdown, mut outcome) = (Shutdown::default(), started);
    let graceful_timeout = flows.iter().map(|flow| flow.config.task_shutdown_graceful_timeout).max();
    let supervise = async {
        if outcome.is_ok() {
            let ended = run_connectors(&flows, &nodes, &shutdown).await;
            outcome = ended.with_context(|| invalid_file(&arguments.mm2_properties));
        }
        shutdown.request();
        nodes.iter().for_each(Node::shut_down);
        for node in &nodes {
            node.wait_until_stopped().await;
        }
    };
    let stopped = signals.wait(supervise.boxed_local(), &shutdown, graceful_timeout.unwrap_or_default());
    if stopped.is_err() {
        return outcome.and(stopped);
    }
    for (CheckedFlow { flow, .. }, node) in flows.iter().zip(nodes) {
        match node.wait().with_context(|| format!("flow {flow}")) {
            Err(error) if outcome.is_err() => tracing::error!("{error:#}"),
            result => outcome = outcome.and(result),
        }
    }
    outcome
}

/// Returns the pins of the flows' clusters. Holding them keeps a restarted connector in the same clusters.
fn cluster_pins(flows: &[CheckedFlow]) -> Vec<Arc<ClusterPin>> {
    let mut pins = Vec::new();

    for CheckedFlow { flow, config } in flows {
        // `check` has already reported references that cannot be resolved.
        for resolved in flow.connectors.iter().flat_map(|it| config.providers.resolve_at_startup(&it.settings.props)) {
            pins.extend(ClientProps::all(resolved.settings()).map(|client| client.pin()));
        }
    }

    pins
}

/// Configures the connectors, and returns when a shutdown is requested, a worker stops, or a connector is rejected.
async fn run_connectors(flows: &[CheckedFlow], nodes: &[Node], shutdown: &Shutdown) -> Result<()> {
    let stops = nodes.iter().map(|node| node.wait_until_stopping().boxed_local());
    let configured = flows.iter().zip(nodes).map(|(checked, node)| configure(&checked.flow, node.service()));
    tokio::select! {
        // Errors from a stopping worker are not errors in the file.
        biased;
        () = shutdown.requested() => Ok(()),
        _ = select_all(stops) => Ok(()),
        Err(error) = try_join_all(configured) => Err(error),
    }
}

/// Prepares the internal topics of each flow for Java workers.
pub fn hand_back(arguments: &Arguments, registry: &Registry) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    for CheckedFlow { flow, config } in load(&arguments.mm2_properties, &arguments.clusters, registry)? {
        let mut report = |message: String| print_line(&format!("{flow}: {message}"));
        let handed_back = open_worker_backend(&config)
            .and_then(|backend| runtime.block_on(hand_back::hand_back(backend, &config, &mut report).boxed_local()));
        handed_back.with_context(|| format!("flow {flow}"))?;
    }
    Ok(())
}

fn invalid_file(path: &Path) -> String {
    format!("invalid MirrorMaker configuration {}", path.display())
}

/// Reads the file and checks all flows, so that a mistake in one does not leave the others half started.
fn load(path: &Path, targets: &[String], registry: &Registry) -> Result<Vec<CheckedFlow>> {
    let raw = text::read(path).and_then(|content| settings_file::parse(&content));
    let raw =
        raw.map_err(|reason| anyhow!("cannot read the MirrorMaker configuration {}: {reason}", path.display()))?;
    let warn = |warning: &String| tracing::warn!(file = %path.display(), "{warning}");
    raw.warnings.iter().for_each(warn);
    let check_all = || {
        connect_config::worker::check_access_spelling(&raw.props)?;
        // A reference may belong to a cluster that this process does not use. Each flow resolves its own again.
        let (resolved, _) = Providers::new(&raw.props, &environment::variables())?.resolve_partially(&raw.props);
        let file = MirrorFile::new(&raw, resolved.settings()).map_err(anyhow::Error::msg)?;
        file.warnings().iter().for_each(warn);
        let flows = file.flows(targets).map_err(anyhow::Error::msg)?;
        if let Some(flow) = flows.first().filter(|flow| !flow.is_enabled) {
            warn(&format!(
                "no flow is enabled, so only heartbeats are written; add a line such as {flow}.enabled=true"
            ));
        }
        let check_flow = |flow: Flow| {
            let config = check(&flow, registry).with_context(|| format!("flow {flow}"))?;
            Ok(CheckedFlow { flow, config })
        };
        flows.into_iter().map(check_flow).collect::<Result<_>>()
    };
    check_all().with_context(|| invalid_file(path))
}

/// Checks everything that needs no brokers, and returns the configuration of the flow's worker.
fn check(flow: &Flow, registry: &Registry) -> Result<WorkerConfig> {
    flow.connectors.iter().for_each(|connector| registry.redact_secrets_of(&connector.settings.props));
    let in_worker = |error: ConnectError| anyhow!(flow.worker.with_locations(&error.to_string()));
    let mut config = WorkerConfig::from_props(flow.worker.props.clone()).map_err(in_worker)?;
    for connector in &flow.connectors {
        let in_connector = |error: ConnectError| anyhow!(connector.settings.with_locations(&error.to_string()));
        let resolved = config.providers.resolve_at_startup(&connector.settings.props).map_err(in_connector)?;
        // A connector that may run from a JAR is validated when it is stored.
        let is_built_in =
            config.java.runtime == PluginRuntime::Native && !resolved.settings().contains_key(PLUGIN_RUNTIME);
        if let Some(error) = connector.errors(resolved.settings()).into_iter().next().filter(|_| is_built_in) {
            bail!(error);
        }
        for client in ClientProps::all(resolved.settings()) {
            trust_brokers(&mut config, brokers(&client.props));
        }
    }
    Ok(config)
}

/// Returns the span that adds the flow to the log lines of its worker.
fn span(flow: &Flow) -> tracing::Span {
    tracing::error_span!("mirror", %flow)
}

fn start(CheckedFlow { flow, config }: &CheckedFlow, registry: &Registry) -> Result<Node> {
    let _flow = span(flow).entered();
    let node = Node::start_mirror_flow(config.clone(), registry.clone());
    let node = node.map_err(|error| add_listen_hint(error, LISTENERS_SETTING));
    let node = node.map_err(|error| anyhow!("flow {flow}: {}", flow.worker.with_locations(&format!("{error:#}"))))?;
    let work = if flow.is_enabled { "copies topics" } else { "only writes heartbeats" };
    tracing::info!(url = node.url(), group = config.group_id, "started the worker of flow {flow}, which {work}");
    Ok(node)
}

/// Makes a flow's connectors match the file. Waits for the target cluster without a time limit, so that the other flows
/// keep running while it is down.
async fn configure(flow: &Flow, service: &ConnectService) -> Result<()> {
    for connector in &flow.connectors {
        let mut is_retry = false;
        while let Err(error) = store(connector, service).instrument(span(flow)).await {
            if let HerderError::BadRequest(message) | HerderError::Forbidden(message) = &error {
                bail!("flow {flow}: {}: {}", connector.name, connector.settings.with_locations(message));
            }
            warn_or_debug!(!is_retry, %flow, connector = connector.name, %error, "cannot store it yet; retrying");
            is_retry = true;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// Stores a connector's configuration unless it is current, because storing it restarts the tasks on all processes.
async fn store(connector: &FlowConnector, service: &ConnectService) -> HerderResult<()> {
    // The worker logs what it is waiting for.
    while service.health().await.is_err() {
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    let wanted: &Props = &connector.settings.props;
    match service.connector_info(connector.name.to_owned()).await {
        Ok(stored) if stored.config == *wanted => return Ok(()),
        Ok(_) | Err(HerderError::NotFound(_)) => {}
        Err(error) => return Err(error),
    }
    let config = wanted.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    service.put_config(connector.name.to_owned(), config, Precondition::default()).await?;
    tracing::info!(connector = connector.name, "stored the configuration from the file");
    Ok(())
}
