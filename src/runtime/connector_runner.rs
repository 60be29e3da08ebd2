//! Implements the connector runner, which starts a connector, fetches its task configurations, and then waits for
//! requests from the connector or the user.
//!
//! The worker controls the runner with *directives*: `Run`, `Pause`, `TargetStopped` (the user stopped the connector),
//! `Suspend` (the worker has temporarily lost its permission to run anything) and `Stop` (the runner must exit).
//!
//! On `Pause` and `TargetStopped`, the runner calls the connector's `stop` and drops the instance. It creates a new one
//! on resume. Kafka Connect reuses the instance, which is why Java connectors have to support a second `start`.

use std::sync::Arc;

use connect_api::connector::ConnectorRuntime;
use connect_api::{ConnectError, Connector, ConnectorContext, HealthReporter, OffsetStorageReader};
use connect_config::WorkerConfig;
use connect_java_host::KillHandle;
use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::plugins::{InstalledPlugin, PluginCategory, PluginFactory, Registry};
use crate::runtime::connector_plugin;
use crate::runtime::executor::{RunnerResult, Threading};
use crate::runtime::mirror;
use crate::runtime::panics;
use crate::runtime::plan::ConnectorPlan;
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::prepared::{PreparedRunner, UnitChannels};
use crate::runtime::setting_errors::SettingErrors;
use crate::runtime::task_limit::{TaskLimit, TaskLimitCheck};
use connect_config::providers::{PackedConfig, ResolvedConfig};
use connect_pipeline::{Control, Directive, Failure, Phase, PhaseCell, Report};

struct ConnectorRunner {
    plugin: InstalledPlugin,
    /// Kills the JVM of the current instance, if it has one.
    kill_handle: KillHandle,
    /// The first instance. It is created before the runner starts, to find out whether the connector blocks.
    first_instance: Option<Box<dyn Connector>>,
    config: PackedConfig,
    /// What the worker adds to the settings of each instance.
    worker_settings: connect_api::Props,
    limit: TaskLimit,
    requests: Arc<ConnectorRequests>,
    control: Control,
}

/// Receives the connector's requests. It does not use a channel, because a channel preallocates memory and few
/// connectors ever make a request.
struct ConnectorRequests {
    /// Notified when the connector requests a task reconfiguration or raises an error.
    wakeup: Arc<Notify>,
    /// The first error that the connector raised, which becomes its failure.
    raised_error: Mutex<Option<ConnectError>>,
    offsets: Arc<dyn OffsetStorageReader>,
    /// The connector's current phase. It also holds the stall reasons for the status, such as missing input.
    phase: Arc<PhaseCell>,
}

impl ConnectorRequests {
    fn raised_error(&self) -> MutexGuard<'_, Option<ConnectError>> {
        self.raised_error.lock()
    }
}

impl ConnectorRuntime for ConnectorRequests {
    fn request_task_reconfiguration(&self) {
        self.wakeup.notify_one();
    }

    fn raise_error(&self, error: ConnectError) {
        self.raised_error().get_or_insert(error);
        self.wakeup.notify_one();
    }

    fn offset_storage_reader(&self) -> Arc<dyn OffsetStorageReader> {
        self.offsets.clone()
    }

    fn set_missing_input(&self, missing: Option<&str>) {
        self.phase.stall_reasons.set_missing_input(missing);
    }

    fn health(&self) -> HealthReporter {
        self.phase.stall_reasons.health().clone()
    }
}

/// Creates a connector instance. `kill_handle` can kill its JVM, if it has one.
pub fn make(plugin: &InstalledPlugin, kill_handle: &KillHandle) -> Result<Box<dyn Connector>, Failure> {
    let created = panics::catch(|| match (&plugin.java, &plugin.factory) {
        (Some(java), _) => Ok(Box::new(java.runtime.connector(&java.discovered, kill_handle)) as Box<dyn Connector>),
        (None, PluginFactory::Source(connector, _)) => connector().map(|connector| connector as Box<dyn Connector>),
        (None, PluginFactory::Sink(connector, _)) => connector().map(|connector| connector as Box<dyn Connector>),
        _ => Err(ConnectError::fatal(format!("{} is not a connector", plugin.class))),
    });
    created
        .map_err(|panic| panic.into_failure(Phase::Configure))?
        .map_err(|error| Failure::new(Phase::Configure, &error))
}

/// Creates the built-in connector with this class name. It also looks after the external system of a connector that
/// runs from a JAR of the same class, such as Debezium's for PostgreSQL.
pub fn make_built_in(registry: &Registry, class: &str) -> Option<Box<dyn Connector>> {
    let class = &registry.find_installed(PluginCategory::Connector, class).ok()?.class;
    let built_in = registry.installed().find(|it| it.class == *class && it.java.is_none() && it.can_run())?;

    make(built_in, &KillHandle::default()).ok()
}

/// Builds the runner, up to but not including the first callback.
pub fn prepare(
    config: ResolvedConfig,
    registry: &Registry,
    worker: &WorkerConfig,
    offsets: Arc<dyn OffsetStorageReader>,
    control: Control,
) -> Result<PreparedRunner, Failure> {
    let found = connector_plugin::find(registry, config.settings());
    let found = found
        .map_err(|error| Failure::from_message(Phase::Configure, error.to_string()).with_setting("connector.class"))?;
    let selected = select(registry, found, config.settings(), default_converters(worker));
    let plan = ConnectorPlan::new(worker, &selected, config.settings());
    let ConnectorPlan { limit } = plan.map_err(SettingErrors::into_failure)?;
    let plugin = selected.plugin.clone();
    let plugin_status = selected.log_and_describe(registry, config.settings());
    let kill_handle = KillHandle::default();
    let first_instance = make(&plugin, &kill_handle)?;
    let blocking = panics::catch(|| first_instance.blocking()).map_err(|panic| panic.into_failure(Phase::Configure))?;
    let (wakeup, phase) = (Arc::<Notify>::default(), control.phase.clone());
    let requests =
        Arc::new(ConnectorRequests { wakeup: wakeup.clone(), raised_error: Mutex::default(), offsets, phase });
    let has_jvm = plugin.java.is_some();
    let mut runner = ConnectorRunner {
        worker_settings: mirror::worker_settings(worker, &plugin, config.settings()),
        plugin,
        kill_handle: kill_handle.clone(),
        first_instance: Some(first_instance),
        config: config.packed(),
        limit,
        requests,
        control,
    };
    Ok(PreparedRunner {
        threading: Threading::new(blocking, false),
        run: Box::pin(async move { runner.run().await }),
        channels: UnitChannels::Connector(wakeup),
        commit: None,
        registration: None,
        kill_handle: has_jvm.then_some(kill_handle),
        plugin: plugin_status,
    })
}

impl ConnectorRunner {
    async fn run(&mut self) -> RunnerResult {
        loop {
            let directive = self.control.directive();
            match directive {
                Directive::Stop { .. } => return Ok(()),
                Directive::Run => {
                    self.run_instance().await?;
                    // The directive may have changed back while the connector was stopping.
                    continue;
                }
                Directive::Pause => self.control.report(Report::Paused),
                Directive::TargetStopped => self.control.report(Report::TargetStopped),
                Directive::Suspend => {}
            }
            if self.control.directive() == directive {
                self.control.wait_for_change(directive).await;
            }
        }
    }

    /// Runs one connector instance from `start` to `stop`.
    async fn run_instance(&mut self) -> RunnerResult {
        let mut connector = self.first_instance.take().map_or_else(|| make(&self.plugin, &self.kill_handle), Ok)?;
        let outcome = self.start_and_serve(&mut *connector).await;
        self.control.phase.enter(Phase::Stop);
        let stopped = connector.stop().await;
        self.control.phase.enter(Phase::Idle);
        self.requests.set_missing_input(None);
        self.requests.health().reset();
        if let Err(error) = stopped {
            tracing::warn!(%error, "stop failed");
        }
        outcome
    }

    async fn start_and_serve(&mut self, connector: &mut dyn Connector) -> RunnerResult {
        self.control.phase.enter(Phase::Start);
        let (context, config) = (ConnectorContext::new(self.requests.clone()), self.config.unpacked());
        let mut settings = config.into_settings();
        settings.extend(self.worker_settings.clone());
        let started = connector.start(context, settings).await;
        started.map_err(|error| Failure::new(Phase::Start, &error))?;
        self.control.report(Report::Running);
        // Discard any pending reconfiguration request, because the task configurations generated next satisfy it.
        let _ = self.requests.wakeup.notified().now_or_never();
        self.generate_task_configs(connector).await?;
        loop {
            self.control.phase.enter(Phase::Idle);
            // The connector may have raised an error while starting.
            self.check_raised_error()?;
            tokio::select! {
                _ = self.requests.wakeup.notified() => {
                    self.check_raised_error()?;
                    Box::pin(self.wait_while_suspended()).await;
                    if self.control.directive() != Directive::Run {
                        // End this instance. The request is not lost, because the next instance generates task
                        // configurations when it starts. Waiting here for the directive to change could miss a brief
                        // change and lose the request.
                        return Ok(());
                    }
                    self.generate_task_configs(connector).await?;
                }
                _ = self.control.wait_for_change_while_idle(Directive::Run) => match self.control.directive() {
                    // A suspension is temporary, so it does not stop the connector.
                    Directive::Run | Directive::Suspend => Box::pin(self.wait_while_suspended()).await,
                    _ => return Ok(()),
                },
            }
        }
    }

    fn check_raised_error(&self) -> RunnerResult {
        let raised_error = self.requests.raised_error().take();
        raised_error.map_or(Ok(()), |error| Err(Failure::new(Phase::Idle, &error)))
    }

    /// Waits until the directive is no longer `Suspend`. Callers box this future: suspensions are rare, and thousands
    /// of connectors would otherwise each reserve space for it.
    async fn wait_while_suspended(&mut self) {
        while self.control.directive() == Directive::Suspend {
            self.control.wait_for_change(Directive::Suspend).await;
        }
    }

    async fn generate_task_configs(&mut self, connector: &mut dyn Connector) -> RunnerResult {
        self.control.phase.enter(Phase::TaskConfigs);
        let requested = self.limit.task_count_to_request(self.config.unpacked().settings());
        let configs = connector.task_configs(requested).await;
        let configs = configs.map_err(|error| Failure::new(Phase::TaskConfigs, &error))?;
        let config = self.config.unpacked();
        match self.limit.check(config.settings(), &configs) {
            TaskLimitCheck::Fits => {}
            TaskLimitCheck::Permitted(message) => tracing::warn!("{message}"),
            TaskLimitCheck::Rejected(message) => {
                return Err(Failure::from_message(Phase::TaskConfigs, message).with_setting("tasks.max"));
            }
        }
        self.control.report_task_configs(configs.into_iter().map(|task| config.restore_references(task)).collect());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;
    use std::time::Duration;

    use async_trait::async_trait;
    use connect_api::testing::props;
    use connect_api::{ConfigDef, Props, SourceConnector, SourceOffset, SourcePartition};
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::plugins::PluginKind;
    use connect_config::providers::Providers;

    /// The clock is paused, so this timeout only elapses when the runner is idle.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

    struct NoOffsets;

    #[async_trait]
    impl OffsetStorageReader for NoOffsets {
        async fn offsets(&self, partitions: &[SourcePartition]) -> connect_api::Result<Vec<Option<SourceOffset>>> {
            Ok(vec![None; partitions.len()])
        }
    }

    struct Fixture {
        directive: watch::Sender<Directive>,
        channels: UnitChannels,
        reports: mpsc::UnboundedReceiver<Report>,
    }

    impl Fixture {
        /// Creates a file source with the given initial directive.
        fn new(directive: Directive) -> (Fixture, impl Future<Output = RunnerResult>) {
            Fixture::with(Registry::built_in(), directive)
        }

        fn with(registry: Registry, directive: Directive) -> (Fixture, impl Future<Output = RunnerResult>) {
            let source = props([("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "/nothing")]);
            Fixture::from_config(source.into(), &registry, directive)
        }

        fn from_config(
            config: ResolvedConfig,
            registry: &Registry,
            directive: Directive,
        ) -> (Fixture, Pin<Box<dyn Future<Output = RunnerResult> + Send>>) {
            let (directive, control) = watch::channel(directive);
            let (reported, reports) = mpsc::unbounded_channel();
            let lease = Box::new(|| Duration::from_secs(3600));
            let control =
                Control::new(control, Arc::default(), lease, Box::new(move |report| drop(reported.send(report))));
            let worker = props([("bootstrap.servers", "a:1"), ("key.converter", "Json"), ("value.converter", "Json")]);
            let worker = WorkerConfig::from_props(worker).unwrap();
            let prepared = prepare(config, registry, &worker, Arc::new(NoOffsets), control).unwrap();
            (Fixture { directive, channels: prepared.channels, reports }, prepared.run)
        }

        /// Counts the task configuration reports until the runner is idle.
        async fn count_task_config_reports(&mut self) -> usize {
            let mut reported = 0;
            while let Ok(Some(report)) = tokio::time::timeout(IDLE_TIMEOUT, self.reports.recv()).await {
                reported += usize::from(matches!(report, Report::TaskConfigs(_)));
            }
            reported
        }
    }

    /// Every running connector holds one such future. The allocator's next size class is 1280 bytes.
    #[test]
    fn runner_future_is_small() {
        let config = props([("connector.class", "FileStreamSource"), ("topic", "t")]).into();
        let (_, runner) = Fixture::from_config(config, &Registry::built_in(), Directive::Run);
        let bytes = size_of_val(&*runner);
        assert!(bytes <= 1024, "{bytes}");
    }

    /// A connector that exposes its context and optionally raises an error on start.
    struct RaisingConnector {
        context: Arc<Mutex<Option<ConnectorContext>>>,
        raises_on_start: bool,
    }

    #[async_trait]
    impl Connector for RaisingConnector {
        fn config(&self) -> ConfigDef {
            ConfigDef::new()
        }
        async fn start(&mut self, context: ConnectorContext, _: Props) -> connect_api::Result<()> {
            if self.raises_on_start {
                context.raise_error(ConnectError::fatal("broken"));
            }
            *self.context.lock() = Some(context);
            Ok(())
        }
        async fn task_configs(&mut self, _: usize) -> connect_api::Result<Vec<Props>> {
            Ok(Vec::new())
        }
        async fn stop(&mut self) -> connect_api::Result<()> {
            Ok(())
        }
    }

    impl SourceConnector for RaisingConnector {}

    #[tokio::test(start_paused = true)]
    async fn first_raised_error_fails_connector() {
        for raises_on_start in [true, false] {
            let context = Arc::<Mutex<Option<ConnectorContext>>>::default();
            let shared = context.clone();
            let make = move || {
                Ok(Box::new(RaisingConnector { context: shared.clone(), raises_on_start }) as Box<dyn SourceConnector>)
            };
            let plugin = InstalledPlugin::source("FileStreamSource", make, "Task", || unreachable!());
            let (mut fixture, runner) = Fixture::with(Registry::built_in().with_installed([plugin]), Directive::Run);
            let runner = tokio::spawn(runner);
            if !raises_on_start {
                assert_eq!(fixture.count_task_config_reports().await, 1);
                let context = context.lock().take().unwrap();
                context.raise_error(ConnectError::fatal("broken"));
                context.raise_error(ConnectError::fatal("broken by that"));
            }
            let failure = runner.await.unwrap().unwrap_err();
            assert_eq!((failure.phase, &*failure.message), (Phase::Idle, "broken"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reconfiguration_request_survives_directive_changes() {
        let (mut fixture, runner) = Fixture::new(Directive::Run);
        let runner = tokio::spawn(runner);
        assert_eq!(fixture.count_task_config_reports().await, 1);
        fixture.channels.reconfigure();
        assert_eq!(fixture.count_task_config_reports().await, 1);
        // In each case the runner only sees the last directive.
        for intermediate in [Directive::Suspend, Directive::Pause, Directive::TargetStopped] {
            fixture.directive.send_replace(intermediate);
            fixture.directive.send_replace(Directive::Run);
            fixture.channels.reconfigure();
            assert_eq!(fixture.count_task_config_reports().await, 1, "{intermediate:?}");
        }
        for intermediate in [Directive::Suspend, Directive::Pause, Directive::TargetStopped] {
            fixture.directive.send_replace(intermediate);
            fixture.channels.reconfigure();
            assert_eq!(fixture.count_task_config_reports().await, 0, "{intermediate:?}");
            fixture.directive.send_replace(Directive::Run);
            assert_eq!(fixture.count_task_config_reports().await, 1, "{intermediate:?}");
        }
        fixture.directive.send_replace(Directive::Stop { deadline: tokio::time::Instant::now(), commit: true });
        assert!(runner.await.unwrap().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn task_configs_keep_config_provider_references() {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let worker = props([("config.providers", "env"), ("config.providers.env.class", class)]);
        let providers = Providers::new(&worker, &props([("INPUT", "/hunter2-of-a-task")])).unwrap();
        let source = props([("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "${env:INPUT}")]);
        let config = providers.resolve(&source).unwrap();
        assert_eq!(config.settings()["file"], "/hunter2-of-a-task");
        let (mut fixture, runner) = Fixture::from_config(config, &Registry::built_in(), Directive::Run);
        let _runner = tokio::spawn(runner);
        let reported = loop {
            match fixture.reports.recv().await.expect("the runner reports task configurations") {
                Report::TaskConfigs(configs) => break configs,
                Report::Running | Report::Paused | Report::TargetStopped => {}
            }
        };
        assert_eq!(reported[0]["file"], "${env:INPUT}");
    }

    #[tokio::test(start_paused = true)]
    async fn start_satisfies_earlier_reconfiguration_request() {
        let (mut fixture, runner) = Fixture::new(Directive::TargetStopped);
        let _runner = tokio::spawn(runner);
        assert_eq!(fixture.count_task_config_reports().await, 0);
        fixture.directive.send_replace(Directive::Run);
        fixture.channels.reconfigure();
        assert_eq!(fixture.count_task_config_reports().await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn each_start_creates_exactly_one_connector_instance() {
        let PluginKind::Source(connector, _) = Registry::built_in().find("FileStreamSource").unwrap().kind else {
            panic!("FileStreamSource is a source")
        };
        let created = Arc::new(AtomicUsize::new(0));
        let count = created.clone();
        let make = move || {
            count.fetch_add(1, Relaxed);
            Ok(connector())
        };
        let counted = InstalledPlugin::source("FileStreamSource", make, "Task", || unreachable!());
        let (mut fixture, runner) = Fixture::with(Registry::built_in().with_installed([counted]), Directive::Run);
        let _runner = tokio::spawn(runner);
        for instance in 1..=2 {
            assert_eq!(fixture.count_task_config_reports().await, 1);
            assert_eq!(created.load(Relaxed), instance);
            fixture.directive.send_replace(Directive::Pause);
            assert_eq!(fixture.count_task_config_reports().await, 0);
            fixture.directive.send_replace(Directive::Run);
        }
    }
}
