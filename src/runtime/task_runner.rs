//! Builds task runners from the plugin registry, the configuration and the backend.
//!
//! A task's *chain* is its converters, transformations and predicates.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    ConnectError, Converter, HeaderConverter, Props, SinkTask, SourceTask, SourceTaskContext, TransactionContext,
};
use futures_util::future::OptionFuture;

use crate::plugins::{PluginCategory, PluginFactory, Registry};
use crate::runtime::client_hooks::TaskHooks;
use crate::runtime::clients::{self, SourceProducer, TopicAdminSettings};
use crate::runtime::commit_target::CommitTarget;
use crate::runtime::connector_logins::{GroupUser, group_clients, queue_clients};
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::error_handling;
use crate::runtime::exactly_once::{self, TaskSetRef};
use crate::runtime::executor::{self, RunnerResult, Threading};
use crate::runtime::java_chain::{self, ChainObservers};
use crate::runtime::java_task::JavaTask;
use crate::runtime::lease::Lease;
use crate::runtime::limits::{self, TopicLimits, TopicUse};
use crate::runtime::mirror;
use crate::runtime::panics::{self, Caught};
use crate::runtime::plan::{RecordPlan, SinkPlan, SourcePlan, TaskPlan};
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::prepared::{PreparedRunner, UnitChannels};
use crate::runtime::rate_limit;
use crate::runtime::sink_overlaps::OverlapCheck;
use crate::runtime::task_spread;
use connect_backend::{BackendError, NewTopic, SendPermit};
use connect_backoff::RateLimit;
use connect_config::WorkerConfig;
use connect_config::connector::TopicCreationGroups;
use connect_config::worker::ConverterConfig;
use connect_copy::preset::writes_blocks;
use connect_metrics::{Metrics, TaskKind, TaskMetrics, TaskRegistration};
use connect_pipeline::{
    Chain, CommitSignal, Control, Converters, DeadLetterQueue, Delivery, ErrorHandling, Failure, GroupSharing,
    InitTransactions, MonitoredSink, PartitionSelector, Phase, ProducerHooks, PutTolerance, Replay, SinkConverter,
    SinkHooks, SinkSettings, SinkTaskRunner, SourceConverter, SourceTaskRunner, SourceThrottle, StepSettings,
    TopicCreation, TopicTracker, TransactionBoundary, TransformChain, WaitingOffsetReader,
};
use connect_rest_model::ConnectorTaskId;
use connect_schema_registry::registry::login::{check_connector, is_registry_converter};
use connect_storage::offset_store::ConnectorOffsets;
use connect_storage::records::RawConfig;

/// The task configuration key that holds the task class.
pub const TASK_CLASS: &str = "task.class";

/// The longest time after the end of its lease for which a task's queued records are kept.
const SEND_GRACE_MAX: Duration = Duration::from_secs(5);

/// The error for a dead letter queue replay to an unsupported connector. A Java task would see the name of the dead
/// letter topic instead of the original topic, and a source reads no topics at all.
pub const REPLAY_UNSUPPORTED: &str = "a dead letter queue can only be replayed to a sink that runs without Java, \
    including its converters and transformations; for another sink, create a copy of the connector that lists the queue \
    in `topics`, has a different queue or none, and restores the original topic name with a RegexRouter";

/// Creates a source task runner. This calls plugin code.
type MakeSourceRunner = Box<dyn FnOnce() -> Result<SourceTaskRunner, Failure> + Send>;

/// Creates a sink task. It may be called again to replace the task.
type MakeSinkTask = Box<dyn Fn() -> connect_api::Result<Box<dyn SinkTask>> + Send + Sync>;

/// The inputs for building a task.
pub struct TaskInputs {
    pub id: ConnectorTaskId,
    /// The task configuration.
    pub props: Props,
    /// The connector configuration.
    pub connector_props: Props,
    /// The number of tasks that the connector has.
    pub task_count: u32,
    /// Records the topics that the task uses.
    pub topics: TopicTracker,
    /// For a sink, finds other connectors that commit to the same consumer group.
    pub sharing: GroupSharing,
    /// The generation of tasks that this task belongs to. An exactly-once source cannot start without it.
    pub task_set: Option<TaskSetRef>,
    /// Set if the task reads its dead letter queue instead of its topics.
    pub replay: Option<Arc<Replay>>,
}

/// Returns the task configurations as stored in the config topic: the generated ones plus the task class and, for
/// sinks, the topics (Java: `AbstractHerder`/`Worker.connectorTaskConfigs`).
pub fn task_configs(registry: &Registry, connector: &Props, configs: &[Props]) -> Vec<RawConfig> {
    let plugin = connector_plugin::find(registry, connector).ok();
    // Only built-in connectors need their task class added. A connector from a jar puts it into the task configurations
    // itself, because the class may depend on its settings.
    let task_class = plugin.filter(|plugin| plugin.java.is_none()).and_then(|plugin| plugin.task_class.as_deref());
    // Even if `find` returns a built-in connector, the worker may have fallen back to the same class in a jar.
    let may_be_jar = plugin.is_some_and(|plugin| connector_plugin::jar_implementation(registry, plugin).is_some());
    let complete = |config: &Props| {
        let mut raw: RawConfig = config.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
        // The sign of a jar is a generated `task.class` that is not just a copy of the user's setting.
        let is_from_jar =
            may_be_jar && config.get(TASK_CLASS).is_some_and(|class| Some(class) != connector.get(TASK_CLASS));
        let task_class = task_class.filter(|_| !is_from_jar);
        raw.extend(task_class.map(|class| (TASK_CLASS.to_owned(), Some(class.to_owned()))));
        for topics in ["topics", "topics.regex"] {
            raw.extend(connector.get(topics).map(|value| (topics.to_owned(), Some(value.clone()))));
        }
        raw
    };
    configs.iter().map(complete).collect()
}

/// Builds the runner, up to but not including the first callback. Converters and transformations are configured inside
/// the runner, because that calls plugin code.
pub fn prepare(
    mut inputs: TaskInputs,
    deps: &Arc<Deps>,
    offsets: Arc<ConnectorOffsets>,
    lease: &Lease,
    control: Control,
) -> Result<PreparedRunner, Failure> {
    let class = inputs.props.get(TASK_CLASS).map(String::as_str).unwrap_or_default();
    let registry = deps.registry();
    let found = registry.find_task(class, inputs.connector_props.get("connector.class"));
    let plugin = found.map_err(|error| Failure::new(Phase::Configure, &error))?;
    let selected = select(&registry, plugin, &inputs.connector_props, default_converters(&deps.config));
    let plugin = selected.plugin;
    let TaskPlan { rate_limit, records } = construct(|| {
        let replay = inputs.replay.as_deref();
        Ok(TaskPlan::new(&deps.config, &selected, &inputs.id.connector, &inputs.connector_props, replay)?)
    })?;
    construct(|| mirror::check_stored_logins(&deps.config, plugin, &inputs.props))?;
    construct(|| super::start_checks::check_task_count(&inputs.connector_props, inputs.task_count))?;
    super::line_limit::apply_default(&deps.config, plugin, &inputs.connector_props, &mut inputs.props);
    super::path_keys::apply_default(&deps.config, plugin, &inputs.connector_props, &mut inputs.props);
    mirror::apply_default_converters(plugin, &mut inputs.connector_props);
    limits::pass_allowed_paths(&deps.config, &inputs.id.connector, plugin, &mut inputs.props);
    super::python_types::pass_hint(&deps.config, &inputs.connector_props, &mut inputs.props);
    super::python_types::mark_followed_transformations(&registry, &mut inputs.connector_props);
    inputs.props.extend(super::null_defaults::hint(&registry, &deps.config, plugin, &inputs.connector_props));
    let plugin_status = selected.log_and_describe(&registry, &inputs.connector_props);

    let kind = if matches!(plugin.factory, PluginFactory::Sink(..)) { TaskKind::Sink } else { TaskKind::Source };
    let registration = register_metrics(deps, &inputs, kind);
    let metrics = registration.metrics();

    if inputs.id.task == 0 {
        rate_limit::announce(rate_limit, metrics.health());
    }

    let observers = || ChainObservers { tap: control.phase.tap().cloned(), health: metrics.health().clone() };

    let java = plugin.java.as_ref();
    let java = java
        .map(|java| JavaTask::new(&java.runtime, &java.discovered, &mut inputs, &registry, &deps.config, observers()));
    let java = java.transpose().map_err(|error| Failure::new(Phase::Configure, &error))?.map(Arc::new);
    // A chain that runs in the worker is built later, inside the runner. Until then, `Local(())` stands for it.
    let (chain_location, kill_handle) = match (&java, &selected.java_chain) {
        (Some(java), _) => (java.chain(), Some(java.kill_handle.clone())),
        (None, Some(jvm_choice)) => java_chain::for_task(
            &inputs.id,
            &plugin.class,
            &inputs.connector_props,
            jvm_choice,
            &registry,
            &deps.config,
            observers(),
        )
        .map(|(chain, kill_handle)| (Chain::Remote(chain), Some(kill_handle)))
        .map_err(|error| Failure::new(Phase::Configure, &error))?,
        (None, None) => (Chain::Local(()), None),
    };
    if inputs.replay.is_some()
        && !matches!((&chain_location, &plugin.factory), (Chain::Local(()), PluginFactory::Sink(..)))
    {
        return Err(Failure::from_message(Phase::Configure, REPLAY_UNSUPPORTED));
    }

    count_filtered_in_jvm(&control, &metrics, &chain_location, kind);
    let chain = PendingChain { location: chain_location, metrics, rate_limit };

    let hooks = TaskHooks {
        deps,
        registry: &registry,
        selected: &selected,
        id: &inputs.id,
        connector: &inputs.connector_props,
        phase: &control.phase,
    };

    let prepared = match (&plugin.factory, records) {
        (PluginFactory::Source(_, make), RecordPlan::Source(plan)) => {
            let hooks = construct(|| hooks.for_producer())?;
            let task = construct(|| {
                let (task, attach_mirror) =
                    match mirror::source_task(deps, plugin, &inputs.id.connector, &inputs.connector_props)? {
                        Some((task, attach)) => (task, Some(attach)),
                        None => (java.as_ref().map_or_else(|| make(), |java| java.source())?, None),
                    };
                let buffer_bytes = mirror::buffer_bytes(&deps.config, plugin, &inputs.connector_props);
                let threading = Threading::new(task.blocking(), writes_blocks(&inputs.connector_props));
                Ok(NewSourceTask { threading, task, buffer_bytes, attach_mirror })
            })?;
            prepare_source((task, *plan, hooks), inputs, chain, deps, offsets, lease, control)?
        }
        (PluginFactory::Sink(_, make), RecordPlan::Sink(plan)) => {
            let hooks = construct(|| hooks.for_sink())?;
            let (make, factory) = (make.clone(), java.clone());
            let make: MakeSinkTask = Box::new(move || factory.as_ref().map_or_else(|| make(), |java| java.sink()));
            prepare_sink((make, *plan, hooks), java.as_deref(), inputs, chain, deps, offsets, control)?
        }
        _ => return Err(Failure::from_message(Phase::Configure, format!("{} has no tasks", plugin.class))),
    };

    prepared.channels.set_permit(send_permit(deps, lease));

    if let Some(commit) = &prepared.commit {
        commit.timer().start(deps.config.offset_flush_interval);
    }

    // A blocking task would hold up a commit that runs on its thread.
    if let Some(CommitTarget::Source { delivery, .. }) = &prepared.commit
        && prepared.threading == Threading::Blocking
    {
        delivery.forbid_polling_ahead();
    }

    Ok(PreparedRunner { registration: Some(registration), kill_handle, plugin: plugin_status, ..prepared })
}

/// The other workers leave a live worker's tasks alone for the session timeout after its lease has ended. They use
/// their own setting, which may be lower than this worker's.
fn send_permit(deps: &Deps, lease: &Lease) -> Arc<dyn SendPermit> {
    lease.send_permit(SEND_GRACE_MAX.min(deps.config.session_timeout / 2))
}

/// Calls a constructor and converts an error or panic into a failure.
fn construct<T>(make: impl FnOnce() -> connect_api::Result<T>) -> Result<T, Failure> {
    let result = panics::catch(make).map_err(|panic| panic.into_failure(Phase::Configure))?;
    result.map_err(|error| Failure::new(Phase::Configure, &error))
}

fn register_metrics(deps: &Deps, inputs: &TaskInputs, kind: TaskKind) -> TaskRegistration {
    let id = &inputs.id;

    // A replay runs beside the connector's own task 0, and must not show up as that task.
    if inputs.replay.is_some() {
        return Metrics::new().register_task(&id.connector, id.task, kind);
    }

    let registration = deps.metrics.register_task(&id.connector, id.task, kind);
    // Invalid settings are reported when the chain is built.
    let steps = StepSettings::parse_all(&inputs.connector_props).unwrap_or_default();
    registration.set_transformations(steps.into_iter().map(|step| step.alias).collect());
    registration
}

/// Counts the records that a chain in a JVM drops. If a source task calls its chain itself, the worker never receives
/// those records.
fn count_filtered_in_jvm(control: &Control, metrics: &TaskMetrics, chain_location: &Chain<()>, kind: TaskKind) {
    let (Some(tap), Some(steps)) = (control.phase.tap(), metrics.step_counters()) else { return };
    match (chain_location, kind) {
        (Chain::Local(()), _) => {}
        (Chain::InTask, TaskKind::Source) => {
            tap.set_filter_listener(move |index, records| steps.count_filtered_before_batch(index, records));
        }
        _ => tap.set_filter_listener(move |index, records| steps.count_filtered(index, records)),
    }
}

/// A chain that has not started yet, and the metrics and rate limit of its task.
struct PendingChain {
    location: Chain<()>,
    metrics: Arc<TaskMetrics>,
    rate_limit: RateLimit,
}

/// A source task that has been created but not initialized.
struct NewSourceTask {
    task: Box<dyn SourceTask>,
    threading: Threading,
    /// Replaces the default of `buffer.memory`, for at-least-once delivery.
    buffer_bytes: Option<usize>,
    /// Set for the task that copies topics.
    attach_mirror: Option<mirror::Attachment>,
}

fn prepare_source(
    (NewSourceTask { task, threading, buffer_bytes, attach_mirror }, plan, hooks): (
        NewSourceTask,
        SourcePlan,
        Option<Arc<ProducerHooks>>,
    ),
    inputs: TaskInputs,
    PendingChain { location, metrics, rate_limit }: PendingChain,
    deps: &Arc<Deps>,
    offsets: Arc<ConnectorOffsets>,
    lease: &Lease,
    control: Control,
) -> Result<PreparedRunner, Failure> {
    let TaskInputs { id, props, connector_props, topics, task_set, task_count, .. } = inputs;
    let mut client = plan.producer;
    if let Some(attachment) = &attach_mirror {
        attachment.compression.apply(&mut client.settings);
    }
    let producer =
        TaskProducer { client, boundary: plan.boundary, buffer_bytes, copies_topics: attach_mirror.is_some() };
    let (delivery, transactions) = source_delivery(deps, &id, &connector_props, task_set, producer, metrics.clone())?;
    if let Some(hooks) = hooks {
        delivery.set_hooks(hooks);
    }
    if let Some(mirror::Attachment { attach, .. }) = attach_mirror {
        attach(mirror::TaskParts {
            config: &deps.config,
            name: &id.connector,
            connector: &connector_props,
            delivery: &delivery,
            metrics: &metrics,
            topics: &topics,
            control: &control,
            permit: send_permit(deps, lease),
            is_rate_limited: !rate_limit.is_unlimited(),
        });
    }
    let creation = topic_creation(deps, &connector_props, plan.topic_creation);
    let creation = creation.map_err(|error| Failure::new(Phase::Configure, &error))?;
    let truncations = truncation_filter(deps, &connector_props);
    let skipped_records = control.phase.skipped.clone();
    let errors = error_handling::for_source(deps, &id, &connector_props, plan.errors, metrics.clone(), skipped_records);
    let (errors, queue) = errors.map_err(|error| Failure::new(Phase::Configure, &error))?;
    let timeout = deps.config.offset_flush_timeout;
    let commit = CommitTarget::Source {
        delivery: delivery.clone(),
        offsets: offsets.clone(),
        timeout,
        metrics: metrics.clone(),
        lease: lease.clone(),
    };
    let channels = UnitChannels::Source(delivery.clone());
    let writable_topics = TopicLimits::of(&deps.config, &id.connector).into_filter(TopicUse::Write);
    let writable_topics = super::start_checks::protect_offset_topic(deps, &connector_props, writable_topics);
    let deps = deps.clone();
    let make: MakeSourceRunner = Box::new(move || {
        control.phase.enter(Phase::Configure);
        let converter = build_chain(location, SourceConverter::new, &deps, &connector_props, &metrics)?;
        let mut context = SourceTaskContext::new(Arc::new(WaitingOffsetReader::new(offsets.clone(), &control)));
        if delivery.has_task_defined_boundaries() {
            context = context.with_transactions(TransactionContext::default());
        }
        Ok(SourceTaskRunner {
            task,
            context,
            props,
            converter,
            writable_topics,
            creation,
            truncations,
            topics,
            transactions,
            delivery,
            errors,
            queue: queue.map(Box::new),
            offsets,
            flush_timeout: timeout,
            throttle: SourceThrottle::new(rate_limit, task_count),
            control,
            metrics,
        })
    });
    Ok(PreparedRunner {
        threading,
        run: Box::pin(run_source(make)),
        channels,
        commit: Some(commit),
        registration: None,
        kill_handle: None,
        plugin: None,
    })
}

/// Runs a source task. A worker may have thousands of mostly idle source tasks, so this future is kept small: the
/// settings are dropped once the runner is built, and the shutdown future is only allocated when needed.
async fn run_source(make: MakeSourceRunner) -> RunnerResult {
    let mut runner = make()?;
    let (result, panicked) = match Caught(runner.run()).await {
        Ok(result) => (result, false),
        Err(panic) => (Err(executor::panic_failure(panic, &runner.control.phase)), true),
    };
    Box::pin(runner.finish(result, panicked)).await
}

/// The producer of a source task.
struct TaskProducer {
    client: SourceProducer,
    /// Set if the task writes in transactions.
    boundary: Option<TransactionBoundary>,
    /// Replaces the default of `buffer.memory`, for at-least-once delivery.
    buffer_bytes: Option<usize>,
    copies_topics: bool,
}

/// Creates the `Delivery` that sends a source's records to Kafka and tracks their acknowledgements. With exactly-once
/// enabled, also returns the callback that opens the transactional producer.
fn source_delivery(
    deps: &Deps,
    id: &ConnectorTaskId,
    connector: &Props,
    task_set: Option<TaskSetRef>,
    TaskProducer { mut client, boundary, buffer_bytes, copies_topics }: TaskProducer,
    metrics: Arc<TaskMetrics>,
) -> Result<(Arc<Delivery>, Option<InitTransactions>), Failure> {
    let config_failure = |error: ConnectError| Failure::new(Phase::Configure, &error);
    let producer_failure =
        |error: BackendError| Failure::from_message(Phase::Configure, format!("cannot create a producer: {error}"));
    if copies_topics {
        mirror::allow_large_records(&mut client.settings);
    }
    if let Some(boundary) = boundary {
        let opener =
            exactly_once::transaction_opener(deps, id, connector, task_set, client.settings).map_err(config_failure)?;
        let delivery = Delivery::transactional(boundary, client.max_bytes, metrics).map_err(producer_failure)?;
        return Ok((delivery, Some(opener)));
    }
    let backend = clients::target_cluster(deps, connector).map_err(config_failure)?.backend;
    let (settings, max_bytes) =
        (deps.client_settings.shared(client.settings), buffer_bytes.unwrap_or(client.max_bytes));

    // A connector that creates no topics may have unusable admin settings.
    let admin = clients::target_topic_admin(deps, connector).unwrap_or_else(|_| backend.admin());

    let open = move |batch_bytes: Option<usize>| {
        let mut settings = connect_backend::ClientSettings::clone(&settings);
        settings.extend(batch_bytes.map(|bytes| ("batch.size".to_owned(), bytes.to_string())));

        match copies_topics {
            true => backend.striped_writer(&settings, max_bytes),
            false => backend.spread_writer(&settings, max_bytes),
        }
    };
    let open_sized = open.clone();

    let delivery = Delivery::new(Box::new(move || open(None)), metrics).map_err(producer_failure)?;
    delivery.fit_batches_to_topics(admin, Box::new(move |bytes| open_sized(Some(bytes))));

    Ok((delivery, None))
}

/// An explicit `skipped.operations` is obeyed, even if a topic then rejects a truncation.
fn truncation_filter(deps: &Deps, connector: &Props) -> Option<connect_pipeline::TruncationFilter> {
    let registry = deps.registry();
    let plugin = super::connector_plugin::find(&registry, connector).ok()?;
    if connector.contains_key("skipped.operations") || registry.copy_source(plugin).is_none() {
        return None;
    }

    let own_admin = clients::target_topic_admin(deps, connector).ok();
    let admin = own_admin.or_else(|| Some(clients::target_cluster(deps, connector).ok()?.backend.admin()))?;
    Some(connect_pipeline::TruncationFilter::new(admin))
}

/// Sets up the creation of missing topics for a source, if its connector enables that.
fn topic_creation(
    deps: &Deps,
    connector: &Props,
    plan: Option<(TopicCreationGroups, TopicAdminSettings)>,
) -> connect_api::Result<TopicCreation> {
    let Some((groups, admin)) = plan else {
        return Ok(TopicCreation::disabled());
    };
    let admin = clients::open_topic_admin(deps, connector, admin)?;
    let describe = move |topic: &str| {
        let group = groups.group_for(topic);
        NewTopic {
            name: topic.to_owned(),
            partitions: group.partitions,
            replication_factor: group.replication_factor,
            config: group.settings.clone(),
        }
    };
    Ok(TopicCreation::new(admin, describe))
}

fn prepare_sink(
    (make, plan, hooks): (MakeSinkTask, SinkPlan, SinkHooks),
    java: Option<&JavaTask>,
    inputs: TaskInputs,
    PendingChain { location, metrics, rate_limit }: PendingChain,
    deps: &Arc<Deps>,
    offset_backups: Arc<ConnectorOffsets>,
    control: Control,
) -> Result<PreparedRunner, Failure> {
    let TaskInputs { id, props, connector_props, task_count, topics: topic_tracker, sharing, task_set, replay } =
        inputs;
    let packed_put = java.and_then(JavaTask::packed_put);
    let task_commits_offsets = java.is_some_and(JavaTask::commits_offsets);
    let (blocking, task) = construct(|| make().map(|task| (task.blocking(), task)))?;
    let config_failure = |error: ConnectError| Failure::new(Phase::Configure, &error);
    let SinkPlan { consumer, subscription, max_consecutive_skips, errors } = plan;
    let readable_topics = TopicLimits::of(&deps.config, &id.connector).into_filter(TopicUse::Read);
    let selection = PartitionSelector::new(subscription, id.task, task_count).spreading(&task_spread::topics(&props));
    let selection = Arc::new(selection.matching_only(readable_topics));
    if let Some(task_set) = &task_set {
        reject_overlap(deps, task_set, &id.connector)?;
    }
    let (group, reset) = (consumer.group.clone(), consumer.reset);
    let open_clients = if replay.is_some() { queue_clients } else { group_clients };
    let clients = open_clients(&deps.backend, &deps.config, &connector_props, GroupUser::Task);
    let mut clients = clients.map_err(config_failure)?;
    let is_group_member = java.is_some_and(JavaTask::is_group_member);
    if let Some(java) = java.filter(|_| is_group_member) {
        clients.offsets = java.commit_as_member(clients.offsets);
    }
    let watches_brokers = replay.is_none() && deps.config.consumes_from_other_brokers(&connector_props);
    if let Some(offsets) = replay.as_ref().and_then(|replay| replay.group_offsets.clone()) {
        clients.offsets = offsets;
    }
    let (backend, isolation) = (clients.backend.clone(), consumer.isolation);
    let settings = deps.client_settings.shared(consumer.settings);
    if replay.is_none() {
        deps.lag_monitor.add(MonitoredSink {
            metrics: Arc::downgrade(&metrics),
            selection: selection.clone(),
            group,
            reset,
            reader: (settings.clone(), isolation),
            clients: clients.clone(),
        });
    }
    let reader_settings = settings.clone();
    let make_reader = Box::new(move || backend.shared_reader(&reader_settings, isolation));
    let skipped_records = control.phase.skipped.clone();
    let errors =
        error_handling::for_sink(deps, &id, &connector_props, errors, make_reader, metrics.clone(), skipped_records);
    let search = task_set.and_then(|set| error_handling::isolation(&set, &id.connector));
    let errors = ErrorHandling { replay, isolation: search, ..errors.map_err(config_failure)? };
    let worker_converter = Some(deps.config.value_converter.class.as_str());
    let reads_blocks = super::block_sinks::reads_blocks(&deps.registry(), worker_converter, &connector_props);
    let reads_blocks = reads_blocks.map_err(config_failure)?;
    let put_tolerance =
        max_consecutive_skips.map(|max_consecutive_skips| PutTolerance { create_task: make, max_consecutive_skips });
    let channels = UnitChannels::Sink(errors.queue.as_deref().map(DeadLetterQueue::delivery));
    let commit_signal = Arc::<CommitSignal>::default();
    let (commit_target, deps) = (Some(CommitTarget::Sink(commit_signal.clone())), deps.clone());
    let run = async move {
        control.phase.enter(Phase::Configure);
        let converter = build_chain(location, SinkConverter::new, &deps, &connector_props, &metrics)?;
        let open_reader = || {
            let reader = clients.backend.shared_reader(&settings, isolation);
            reader
                .map_err(|error| Failure::from_message(Phase::Configure, format!("cannot create a consumer: {error}")))
        };
        let reader = open_reader()?;
        let time_reader = reset.timestamp().map(|_| open_reader()).transpose()?;
        let health = metrics.health().clone();
        let runner = SinkTaskRunner {
            task,
            packed_put,
            props,
            converter,
            topics: topic_tracker,
            reader,
            time_reader,
            hooks,
            committed: clients.offsets,
            sharing,
            offset_backups,
            admin: clients.backend.admin(),
            selection,
            settings: SinkSettings {
                group: consumer.group,
                reset: consumer.reset,
                max_poll_records: consumer.max_poll_records,
                reads_blocks,
                refresh_interval: consumer.refresh_interval,
                commit_interval: deps.config.offset_flush_interval,
                commit_timeout: deps.config.offset_flush_timeout,
                task_commits_offsets,
                is_group_member,
                rate_limit,
            },
            errors,
            put_tolerance,
            commit: commit_signal,
            control,
            metrics,
        };
        let watch = watches_brokers.then(|| Box::pin(deps.health.other_brokers.watch(&clients.backend, &health)));
        tokio::select! {
            biased;
            result = runner.run() => result,
            Some(never) = OptionFuture::from(watch) => match never {},
        }
    };
    let run = Box::pin(run);
    Ok(PreparedRunner {
        threading: Threading::new(blocking, reads_blocks),
        run,
        channels,
        commit: commit_target,
        registration: None,
        kill_handle: None,
        plugin: None,
    })
}

/// Fails a sink that would get the same records as an earlier one.
fn reject_overlap(deps: &Deps, task_set: &TaskSetRef, connector: &str) -> Result<(), Failure> {
    let shows_names = !deps.access.has_roles();
    let check =
        OverlapCheck { worker: &deps.config, registry: &deps.registry(), state: &task_set.state(), shows_names };

    check.for_task(connector).map_err(|message| {
        let error = ConnectError::config(message).with_setting(super::sink_groups::GROUP_OVERRIDE);
        Failure::new(Phase::Configure, &error)
    })
}

/// Builds the chain if it runs in the worker process, and otherwise passes it through.
fn build_chain<T>(
    chain_location: Chain<()>,
    make: impl FnOnce(TransformChain, Converters) -> T,
    deps: &Deps,
    connector: &Props,
    metrics: &TaskMetrics,
) -> Result<Chain<T>, Failure> {
    match chain_location {
        Chain::Local(()) => {
            let (transforms, mut converters) =
                transformations_and_converters(&deps.registry(), &deps.config, connector)?;
            for (is_key, converter) in [(true, &mut converters.key), (false, &mut converters.value)] {
                converter.set_health(metrics.health().clone());
                if let Some(plugin_metrics) = converter.plugin_metrics() {
                    metrics.publish_converter(is_key, plugin_metrics);
                }
            }

            let transforms = transforms.with_counters(metrics.step_counters()).with_health(metrics.health());
            Ok(Chain::Local(make(transforms, converters)))
        }
        Chain::Remote(remote) => Ok(Chain::Remote(remote)),
        Chain::InTask => Ok(Chain::InTask),
    }
}

/// Creates and configures the transformations and converters. Converters that the connector does not set use the
/// worker's class and settings (Java: `Worker.startTask`).
pub fn transformations_and_converters(
    registry: &Registry,
    worker: &WorkerConfig,
    connector: &Props,
) -> Result<(TransformChain, Converters), Failure> {
    let transforms = transformations(registry, connector);
    let check_login = |class: &str, settings: &Props| {
        let plugin = registry.find_installed(PluginCategory::Converter, class);
        if !plugin.is_ok_and(|plugin| is_registry_converter(&plugin.class)) {
            return Ok(());
        }
        let workers = [&worker.key_converter.props, &worker.value_converter.props, &worker.header_converter.props];
        check_connector(settings, &workers, || crate::logins::WorkerLogins::new(worker).policy)
    };
    let converters = Converters {
        key: build_converter(connector, "key.converter", &worker.key_converter, |class, settings| {
            check_login(class, settings)?;
            converter(registry, class, settings, true)
        })?,
        value: build_converter(connector, "value.converter", &worker.value_converter, |class, settings| {
            check_login(class, settings)?;
            converter(registry, class, settings, false)
        })?,
        header: build_converter(connector, "header.converter", &worker.header_converter, |class, settings| {
            check_login(class, settings)?;
            header_converter(registry, class, settings)
        })?,
    };
    Ok((transforms.map_err(|error| Failure::new(Phase::Configure, &error))?, converters))
}

/// Creates and configures a connector's transformations.
pub fn transformations(registry: &Registry, connector: &Props) -> connect_api::Result<TransformChain> {
    TransformChain::from_props(
        connector,
        |class, settings| match find_factory(registry, PluginCategory::Transformation, class, settings)? {
            PluginFactory::Transformation(make) => make(),
            _ => Err(wrong_kind_error(class)),
        },
        |class, settings| match find_factory(registry, PluginCategory::Predicate, class, settings)? {
            PluginFactory::Predicate(make) => make(),
            _ => Err(wrong_kind_error(class)),
        },
    )
}

/// Creates the converter for a connector or worker setting. A failure names the setting and keeps its causes.
fn build_converter<T>(
    connector: &Props,
    setting: &str,
    worker: &ConverterConfig,
    make: impl FnOnce(&str, &Props) -> connect_api::Result<T>,
) -> Result<T, Failure> {
    let (class, settings) = converter_settings(worker, connector, setting);
    make(&class, &settings).map_err(|error| {
        let message = format!("{setting} is '{class}', which cannot be used");
        let wrong_setting = error.setting().map_or_else(|| setting.to_owned(), |name| format!("{setting}.{name}"));
        let error = ConnectError::new(error.kind(), message).with_setting(wrong_setting).caused_by(error);

        Failure::new(Phase::Configure, &error)
    })
}

/// Creates and configures a converter.
pub fn converter(
    registry: &Registry,
    class: &str,
    settings: &Props,
    is_key: bool,
) -> connect_api::Result<Box<dyn Converter>> {
    let PluginFactory::Converter(make) = find_factory(registry, PluginCategory::Converter, class, settings)? else {
        return Err(wrong_kind_error(class));
    };
    let mut converter = make()?;
    converter.configure(settings, is_key)?;
    Ok(converter)
}

/// Creates and configures a header converter.
pub fn header_converter(
    registry: &Registry,
    class: &str,
    settings: &Props,
) -> connect_api::Result<Box<dyn HeaderConverter>> {
    let PluginFactory::HeaderConverter(make) =
        find_factory(registry, PluginCategory::HeaderConverter, class, settings)?
    else {
        return Err(wrong_kind_error(class));
    };
    let mut converter = make()?;
    converter.configure(settings)?;
    Ok(converter)
}

/// Returns the factory of a plugin, in the version that its settings request.
fn find_factory<'a>(
    registry: &'a Registry,
    kind: PluginCategory,
    class: &str,
    settings: &Props,
) -> connect_api::Result<&'a PluginFactory> {
    let plugin = registry.find_installed(kind, class).map_err(|error| ConnectError::config(error.to_string()))?;
    Ok(&connector_plugin::choose_chain_plugin(registry, plugin, settings.get("plugin.version")).factory)
}

fn wrong_kind_error(class: &str) -> ConnectError {
    ConnectError::config(format!("{class} is a different kind of plugin"))
}

/// Returns the class and settings of a converter: the connector's if it sets one, otherwise the worker's.
pub fn converter_settings(worker: &ConverterConfig, connector: &Props, setting: &str) -> (String, Props) {
    let Some(class) = connector.get(setting) else { return (worker.class.clone(), worker.props.clone()) };
    let prefix = format!("{setting}.");
    let prefixed =
        connector.iter().filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?.to_owned(), value.clone())));
    (class.clone(), prefixed.collect())
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::plugins::InstalledPlugin;
    use crate::plugins::java_tests::{config, plugin_dir};

    /// Every running source task holds one such future. The allocator's next size class is 768 bytes.
    #[test]
    fn source_runner_future_is_small() {
        fn bytes_of<A, F: Future>(_: impl Fn(A) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = bytes_of(run_source);
        assert!(bytes <= 640, "{bytes}");
    }

    #[test]
    fn task_class_comes_from_registry_or_java_connector() {
        let dir = tempfile::tempdir().unwrap();
        let orders = r#""class": "a.OrdersConnector", "type": "source", "version": "1", "task_class": "a.OrdersTask""#;
        plugin_dir(dir.path(), "one", &[orders]);
        let registry = Registry::built_in().with_java(&config(dir.path())).unwrap();
        let file = "org.apache.kafka.connect.file.FileStreamSourceTask";
        for (connector, class) in [("Orders", "a.TaskForThese"), ("FileStreamSource", file)] {
            let generated = props([(TASK_CLASS, "a.TaskForThese")]);
            let configs = task_configs(&registry, &props([("connector.class", connector)]), &[generated]);
            assert_eq!(configs[0][TASK_CLASS].as_deref(), Some(class));
        }
    }

    #[test]
    fn plugin_creation_error_names_setting_and_all_causes() {
        fn gone<T>() -> connect_api::Result<T> {
            Err(ConnectError::fatal("the library is gone").caused_by(std::io::Error::other("disk full")))
        }
        let gone =
            [InstalledPlugin::converter("a.GoneConverter", gone), InstalledPlugin::transformation("a.Gone", gone)];
        let registry = Registry::built_in().with_installed(gone);
        let json = "org.apache.kafka.connect.json.JsonConverter";
        let worker = props([("bootstrap.servers", "a:1"), ("key.converter", json), ("value.converter", json)]);
        let worker = WorkerConfig::from_props(worker).unwrap();
        for setting in ["key.converter", "value.converter", "header.converter", "transforms.a.type"] {
            let failure =
                transformations_and_converters(&registry, &worker, &props([("transforms", "a"), (setting, "Gone")]))
                    .err()
                    .unwrap();
            let first = format!("{setting} is 'Gone', which cannot be used");
            assert_eq!(failure.message, format!("{first}\nCaused by: the library is gone\nCaused by: disk full"));
        }
    }
}
