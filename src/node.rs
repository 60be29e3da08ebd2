//! Starts and stops a worker, for `main`, the quickstart and the tests. This module creates all components and wires
//! them together. It also chooses the addresses to listen on and to advertise (`listeners.rs`).
//!
//! A worker uses one thread for all actors, two for REST, a few for task runners, and additional threads for blocking
//! plugins. Code that blocks in one of these groups never stalls another.

mod access;
mod address;
mod certificates;
mod listeners;
mod login_modules;
pub(crate) mod preflight;
mod signals;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures_util::FutureExt;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tracing::Instrument;

use crate::actors::herder::{HerderShared, StopReason, StopReasonCell};
use crate::actors::queries::HerderState;
use crate::actors::shutdown::Shutdown;
use crate::actors::supervision;
use crate::actors::worker::Worker;
use crate::logging;
use crate::peers::advertised;
use crate::peers::identity::LocalIdentity;
use crate::plugins::{
    LiveRegistry, PluginCategory, Registry, enable_java_config_providers, warn_about_missing_providers,
};
use crate::rest::{self, AccessPolicy, Endpoints, ExtraHeaders, RestState, WebUi};
use crate::runtime::clients;
use crate::runtime::deps::Deps;
use crate::runtime::executor::{self, PluginExecutor};
use crate::runtime::jar_policy::JarPolicy;
use crate::runtime::panics;
use crate::service::ConnectService;
use crate::service::loggers::sync_jvm_log_levels;
use connect_backend::Backend;
use connect_backend::kafka::ClusterPin;
use connect_config::worker::Scheme;
use connect_config::{StandaloneConfig, WorkerConfig};
use connect_metrics::Metrics;
use connect_pipeline::{LagMonitor, Replay};
use connect_storage::dedicated_offsets::DedicatedTopicCache;
use connect_storage::offset_file::FileOffsetStore;
use connect_tls::TlsClient;

use access::AccessFiles;
use certificates::ListenerCertificates;
use listeners::BoundListener;
pub(crate) use listeners::{AdminListenerError, ListenError};
pub(crate) use signals::Signals;

/// The number of threads that serve REST requests.
const REST_THREADS: usize = 2;

/// How long shutdown waits for in-flight REST requests.
const REST_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stopping worker waits for its last history entries to be stored.
const HISTORY_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A worker that runs in this process.
pub struct Node {
    service: ConnectService,
    shutdown: Shutdown,
    stopped: StopReasonCell,
    actors: JoinHandle<()>,
    /// Closed when the actors have stopped.
    alive: watch::Receiver<()>,
    address: SocketAddr,
    url: String,
    /// `task.shutdown.graceful.timeout.ms`.
    graceful_timeout: Duration,
    /// Stopped last, so that the REST API stays available throughout shutdown.
    rest_runtime: BackgroundRuntime,
    _plugin_runtime: BackgroundRuntime,
}

/// Where a worker stores its connectors, statuses and offsets.
enum StorageMode {
    /// In the group's internal topics.
    Cluster,
    /// Like `Cluster`, for one flow of `connect-node mirror`.
    MirrorFlow,
    /// In memory, with source offsets in this file.
    Standalone(Arc<FileOffsetStore>),
    /// For a dead letter queue replay: in memory, with offsets in the group's offset topic.
    Replay(Arc<Replay>),
}

impl StorageMode {
    fn into_parts(self) -> (Option<Arc<FileOffsetStore>>, Option<Arc<Replay>>) {
        match self {
            StorageMode::Cluster | StorageMode::MirrorFlow => (None, None),
            StorageMode::Standalone(offset_file) => (Some(offset_file), None),
            StorageMode::Replay(replay) => (None, Some(replay)),
        }
    }
}

/// A runtime that does not wait for its tasks when dropped, so that a plugin callback that never returns cannot keep
/// the process alive.
struct BackgroundRuntime(Option<Runtime>);

impl BackgroundRuntime {
    /// Stops the runtime's tasks and drops their resources, waiting at most `timeout`.
    fn shut_down(mut self, timeout: Duration) {
        if let Some(runtime) = self.0.take() {
            // Use a separate thread, because the caller may be in an async context that must not block.
            drop(thread::spawn(move || runtime.shutdown_timeout(timeout)).join());
        }
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Node {
    /// Opens the listeners and starts the worker. Returns before Kafka has responded; until then, the REST API reports
    /// what the worker is waiting for.
    pub fn start(config: WorkerConfig, registry: Registry) -> Result<Node> {
        Node::start_with(config, None, StorageMode::Cluster, registry)
    }

    /// Starts a worker on a backend that the caller has opened, ignoring `bootstrap.servers`.
    #[doc(hidden)]
    pub fn start_on(cluster: Arc<dyn Backend>, config: WorkerConfig, registry: Registry) -> Result<Node> {
        Node::start_with(config, Some(cluster), StorageMode::Cluster, registry)
    }

    /// Starts the worker of a MirrorMaker flow. Several of them have the same settings, so it takes the first free
    /// ports from the configured ones upwards. Its REST API is read-only unless the settings define users or roles.
    #[doc(hidden)]
    pub fn start_mirror_flow(config: WorkerConfig, registry: Registry) -> Result<Node> {
        Node::start_with(config, None, StorageMode::MirrorFlow, registry)
    }

    /// Starts a standalone worker. Its internal topics are in memory, and its source offsets are in a file that it
    /// locks exclusively.
    #[doc(hidden)]
    pub fn start_standalone(config: StandaloneConfig, registry: Registry) -> Result<Node> {
        let offset_file = FileOffsetStore::open(&config.offset_file)?;
        Node::start_with(config.worker, None, StorageMode::Standalone(Arc::new(offset_file)), registry)
    }

    /// Starts a replay worker, which shares only the offset topic with the group. Every sink created in it consumes the
    /// records of a dead letter queue.
    #[doc(hidden)]
    pub fn start_replay(config: WorkerConfig, replay: Arc<Replay>, registry: Registry) -> Result<Node> {
        Node::start_with(config, None, StorageMode::Replay(replay), registry)
    }

    fn start_with(
        mut config: WorkerConfig,
        opened_backend: Option<Arc<dyn Backend>>,
        mode: StorageMode,
        registry: Registry,
    ) -> Result<Node> {
        // If a hash were the first use of OpenSSL, it would free its state at process exit, while the threads of a
        // `BackgroundRuntime` may still use it.
        openssl::init();
        panics::install_panic_hook();
        enable_java_config_providers();
        log_config_notices(&config);
        #[cfg(feature = "object-store")]
        connect_object_store::sink::set_memory_limit(config.object_store_memory);
        let plugins = LiveRegistry::open(registry, &config.java, config.plugin_reload_interval)?;
        let registry = plugins.current();
        sync_jvm_log_levels(&registry);
        warn_about_missing_providers(&config.providers, &registry);
        check_converters(&config, &registry)?;
        let certificates = ListenerCertificates::read(&config.rest)?;
        let access_files = AccessFiles::load(&config.rest, &config.teams, &config.java)?;
        let listeners = open_listeners(&mut config, &mode, &access_files)?;
        let address = listeners.first().context("`listeners` must not be empty")?.socket.local_addr()?;
        let is_distributed = matches!(mode, StorageMode::Cluster | StorageMode::MirrorFlow);
        let jar_policy = JarPolicy::start(&config, is_distributed)?;
        let has_peers = is_distributed && !connect_backend::is_single_process(&config.bootstrap_servers);
        let identity = listeners::advertised_identity(&config, &listeners, has_peers)?;
        let metrics = Metrics::new();
        let [backend, internal_backend] = open_backends(&config, opened_backend, &mode, is_distributed)?;
        let (offset_file, replay) = mode.into_parts();
        let plugin_runtime = executor::plugin_tokio_runtime()?;
        let rest = rest_runtime()?;
        let (shutdown, stopped) = (Shutdown::default(), StopReasonCell::default());
        let (herder_state, herder_state_rx) = watch::channel(HerderState::starting(&config.bootstrap_servers));
        let shared = HerderShared {
            identity: identity.clone(),
            herder_state,
            shutdown: shutdown.clone(),
            stopped: stopped.clone(),
            rebuild: Default::default(),
        };
        let tls_client = certificates.client();
        let graceful_timeout = config.task_shutdown_graceful_timeout;
        let executor = PluginExecutor::new(plugin_runtime.handle().clone(), metrics.clone());
        let deps = Arc::new(Deps {
            taps: connect_tap::Taps::default(),
            verifications: connect_copy::Jobs::default(),
            promotions: connect_copy::moving::PromotionJobs::default(),
            mark_log: Arc::default(),
            commit_requests: tokio::sync::broadcast::Sender::new(crate::runtime::deps::COMMIT_REQUESTS_MAX),
            history: clients::history(&config, is_distributed.then_some(&backend))?,
            recent_views: Default::default(),
            lag_monitor: LagMonitor::new(&metrics),
            config,
            backend,
            internal_backend,
            offset_file,
            dedicated_offset_topics: DedicatedTopicCache::default(),
            replay,
            replay_hosts: Default::default(),
            plugins,
            metrics,
            executor,
            tls_client: tls_client.clone(),
            health: Default::default(),
            observer: Default::default(),
            access: access_files.control.clone(),
            gossip_inbox: Default::default(),
            client_settings: Default::default(),
            jar_policy,
        });
        let service = ConnectService::new(deps.clone(), herder_state_rx, rest.handle().clone(), worker_span(&identity));
        let metrics = deps.metrics.clone();
        let state = RestState::new(Arc::new(service.clone()), deps.plugins.clone(), &*identity.rest_url, metrics);
        let access = AccessPolicy { control: deps.access.clone(), ..AccessPolicy::default() };
        let state = RestState { gossip_inbox: deps.gossip_inbox.clone(), access, ..state };
        access_files.reload_on_change(&rest);
        serve_all(&rest, listeners, certificates, &state, &deps.config)?;
        if deps.replay.is_none() {
            serve_metrics(&rest, &state, &deps.config)?;
        }
        let plugins = deps.plugins.clone();
        rest.spawn(logging::follow_log4j_file(move || sync_jvm_log_levels(&plugins.current())).boxed());
        rest.spawn(sync_jvm_log_levels_on_reload(deps.plugins.clone()).boxed());
        rest.spawn(service.clone().follow_cluster_log_levels().instrument(worker_span(&identity)).boxed());
        rest.spawn(service.clone().sample_rates().boxed());
        rest.spawn(service.clone().run_monitors().boxed());
        rest.spawn(service.clone().follow_copies().instrument(worker_span(&identity)).boxed());
        rest.spawn(service.clone().follow_replacements().instrument(worker_span(&identity)).boxed());
        rest.spawn(service.clone().keep_history().instrument(worker_span(&identity)).boxed());
        let (actors, alive) = start_actors(deps, shared, stopped.clone())?;
        if is_distributed {
            check_advertised(&rest, tls_client, &identity);
        }
        Ok(Node {
            service,
            shutdown,
            stopped,
            actors,
            alive,
            address,
            url: identity.rest_url,
            graceful_timeout,
            rest_runtime: BackgroundRuntime(Some(rest)),
            _plugin_runtime: BackgroundRuntime(Some(plugin_runtime)),
        })
    }

    /// Returns a handle for requesting a graceful shutdown from any thread, or checking whether one was requested.
    #[doc(hidden)]
    pub fn shutdown(&self) -> Shutdown {
        self.shutdown.clone()
    }

    /// The service behind the REST API.
    #[doc(hidden)]
    pub fn service(&self) -> &ConnectService {
        &self.service
    }

    /// Returns the local address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the advertised URL of the REST API.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns `false` once the worker has stopped.
    pub fn is_running(&self) -> bool {
        !self.actors.is_finished()
    }

    /// Waits until the worker has begun to shut down, or has stopped.
    #[cfg(feature = "mirror")]
    pub(crate) async fn wait_until_stopping(&self) {
        tokio::select! {
            () = self.shutdown.requested() => {}
            () = self.wait_until_stopped() => {}
        }
    }

    pub(crate) async fn wait_until_stopped(&self) {
        let mut alive = self.alive.clone();
        // No value is ever sent, so this waits for the channel to close.
        while alive.changed().await.is_ok() {}
    }

    /// Requests a graceful shutdown. The request is never lost. Use [`Node::wait`] to wait for it to complete.
    pub fn shut_down(&self) {
        self.shutdown.request();
    }

    /// Waits until the worker has stopped. Returns an error if it stopped for any reason other than a shutdown request.
    pub fn wait(self) -> Result<()> {
        // Drop this reference to the Kafka clients first. The last reference is then dropped during the shutdown of the
        // REST runtime, whose timeout limits how long the clients may take to close.
        drop(self.service);
        let joined = self.actors.join();
        // Wait for in-flight requests, because they hold references to the topics. An embedded store (`embedded:DIR`)
        // finishes writing its directory only when the last reference is dropped.
        self.rest_runtime.shut_down(REST_SHUTDOWN_TIMEOUT);
        joined.map_err(|_| anyhow!("the actor thread panicked"))?;
        match self.stopped.get() {
            Some(StopReason::Requested) => Ok(()),
            Some(StopReason::Failed(reason)) => Err(anyhow!(reason)),
            None => Err(anyhow!("the worker stopped for an unknown reason")),
        }
    }
}

/// Passes the log levels to a Java runtime that is created after startup.
async fn sync_jvm_log_levels_on_reload(mut plugins: LiveRegistry) {
    loop {
        let registry = plugins.changed().await;
        sync_jvm_log_levels(&registry);
    }
}

/// Logs unknown settings, applied defaults and config warnings.
fn log_config_notices(config: &WorkerConfig) {
    for key in &config.unknown_keys {
        tracing::warn!(key, "unknown worker setting; it has no effect");
    }
    for (key, value) in &config.defaulted {
        tracing::info!(key, value, "setting is not configured; using its default");
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
}

fn open_listeners(config: &mut WorkerConfig, mode: &StorageMode, access: &AccessFiles) -> Result<Vec<BoundListener>> {
    if !matches!(mode, StorageMode::MirrorFlow) {
        return listeners::listen_all(config);
    }
    let listeners = listeners::listen_on_free_ports(config)?;
    access::restrict_if_open(&access.control, &config.rest, &listeners)?;
    Ok(listeners)
}

/// Returns the backend for data topics and the backend for internal topics, which may be the same.
fn open_backends(
    config: &WorkerConfig,
    cluster: Option<Arc<dyn Backend>>,
    mode: &StorageMode,
    is_distributed: bool,
) -> Result<[Arc<dyn Backend>; 2]> {
    crate::logins::enable_for_worker(config)?;

    let mut settings = clients::connection_settings(config)?;
    if matches!(mode, StorageMode::MirrorFlow) {
        ClusterPin::enable(&mut settings);
    }

    let open = || connect_backend::open(&config.bootstrap_servers, &settings);
    let backend = cluster
        .map_or_else(open, Ok)
        .map_err(|error| anyhow!("bootstrap.servers={}: {error}", config.bootstrap_servers))?;
    let internal_backend =
        if is_distributed { backend.clone() } else { connect_backend::open(&unique_memory_url(), &settings)? };
    Ok([backend, internal_backend])
}

/// Serves the REST API on all listeners, with the configured authentication.
fn serve_all(
    rest: &Runtime,
    listeners: Vec<BoundListener>,
    certificates: ListenerCertificates,
    state: &RestState,
    worker_config: &WorkerConfig,
) -> Result<()> {
    let rest_config = &worker_config.rest;
    access::warn_if_unrestricted(&state.access.control, rest_config, &listeners);
    for BoundListener { socket, scheme, endpoints } in listeners {
        let access = AccessPolicy {
            endpoints,
            control: state.access.control.clone(),
            // Such a listener exists only if the user has set it.
            is_local_only: rest_config.is_local_only && endpoints != Endpoints::AdminOnly,
            ..AccessPolicy::new(rest_config, &own_host_names(worker_config))
        };
        let tls = match scheme {
            Scheme::Http => None,
            Scheme::Https => Some(certificates.server(endpoints)?),
        };
        // As in Java, the configured response headers apply only to the main API, not to admin-only listeners.
        // The web UI needs the main API too.
        let (extra_headers, ui) = match endpoints {
            Endpoints::AdminOnly => Default::default(),
            _ => (ExtraHeaders::new(rest_config), WebUi::new(&rest_config.ui)),
        };
        tracing::info!(address = %socket.local_addr()?, https = tls.is_some(), "REST API is listening");
        serve(rest, socket, RestState { access, extra_headers, tls, ui, ..state.clone() })?;
    }
    certificates.reload_on_change(rest);
    Ok(())
}

/// Serves `/metrics` on the ports of a Java worker's exporter. Like that exporter, they need no credentials.
fn serve_metrics(rest: &Runtime, state: &RestState, config: &WorkerConfig) -> Result<()> {
    for socket in listeners::listen_for_metrics(config) {
        tracing::info!(address = %socket.local_addr()?, "serving /metrics");
        let access = AccessPolicy { endpoints: Endpoints::MetricsOnly, ..AccessPolicy::default() };
        serve(rest, socket, RestState { access, ..state.clone() })?;
    }
    Ok(())
}

/// Returns the host names that this worker listens on or advertises.
fn own_host_names(config: &WorkerConfig) -> Vec<String> {
    let listeners = config.listeners.iter().chain(config.rest.admin_listeners.iter().flatten());
    let names = listeners.filter_map(|listener| listener.address.host.clone());
    names.chain(config.rest_advertised_host_name.clone()).chain([address::host_name()]).collect()
}

/// Serves a socket until its runtime stops. The listener is not closed earlier, because other workers may probe this
/// worker until it has left the group.
fn serve(rest: &Runtime, listener: std::net::TcpListener, state: RestState) -> Result<()> {
    listener.set_nonblocking(true)?;
    let _entered = rest.enter();
    let listener = tokio::net::TcpListener::from_std(listener)?;
    rest.spawn(rest::serve(listener, state, std::future::pending()).boxed());
    Ok(())
}

/// Checks in the background that the advertised URL reaches this worker. Peers use that URL, and nothing else would
/// report a wrong one.
fn check_advertised(rest: &Runtime, client: TlsClient, identity: &LocalIdentity) {
    let (identity, span) = (identity.clone(), worker_span(identity));
    rest.spawn(async move { advertised::check(&client, &identity).await }.instrument(span).boxed());
}

fn rest_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(REST_THREADS).thread_name("rest").enable_all().build()
}

/// Returns the span that adds the worker id to all of this worker's log lines.
fn worker_span(identity: &LocalIdentity) -> tracing::Span {
    tracing::error_span!("worker", worker = identity.worker_id)
}

/// Spawns the actor thread. Also returns a channel that closes when the actors have stopped.
fn start_actors(
    deps: Arc<Deps>,
    shared: HerderShared,
    stopped: StopReasonCell,
) -> Result<(JoinHandle<()>, watch::Receiver<()>)> {
    let (alive_sender, alive) = watch::channel(());
    let caller_span = tracing::Span::current();
    let actors = thread::Builder::new().name("actors".into()).spawn(move || {
        let _caller = caller_span.entered();
        // Dropped when the thread finishes, even if it panics.
        let _alive_sender = alive_sender;
        run_actors(deps, shared, stopped);
    })?;
    Ok((actors, alive))
}

fn run_actors(deps: Arc<Deps>, shared: HerderShared, stopped: StopReasonCell) {
    // The span applies to this thread and to the task runners that its actors spawn.
    let _worker = worker_span(&shared.identity).entered();
    actix::System::new().block_on(async move {
        let (done_sender, ended) = oneshot::channel();
        let worker = supervision::start_supervised(
            |_| Worker::new(deps.clone(), shared),
            move |panic| {
                if let Some(panic) = panic {
                    stopped.set(StopReason::Failed(format!("the worker actor crashed: {}", panic.message)));
                }
                drop(done_sender);
            },
        );
        // No value is ever sent, so this waits for the channel to close.
        let _: Result<(), _> = ended.await;
        drop(worker);

        // The tasks that have just ended may have added entries for their dropped records.
        if deps.history.write_problem().is_none() {
            _ = tokio::time::timeout(HISTORY_FLUSH_TIMEOUT, deps.history.flush()).await;
        }
    });
}

/// Returns the URL of an in-memory cluster that is unique within this process.
fn unique_memory_url() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("memory:standalone-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Checks that the default converters are installed. Java also instantiates them at startup.
fn check_converters(config: &WorkerConfig, registry: &Registry) -> Result<()> {
    for (setting, lookup) in [
        ("key.converter", registry.find_installed(PluginCategory::Converter, &config.key_converter.class)),
        ("value.converter", registry.find_installed(PluginCategory::Converter, &config.value_converter.class)),
        ("header.converter", registry.find_installed(PluginCategory::HeaderConverter, &config.header_converter.class)),
    ] {
        lookup.with_context(|| format!("{setting} cannot be used"))?;
    }
    Ok(())
}
