//! Derives from a connector's settings what its instance and its tasks start with. Nothing here opens a client or
//! starts a plugin.
//!
//! The runners are built from these plans, and `connect-node doctor` makes the same plans through
//! [`dry_start`](super::dry_start). A rule that can keep a connector from starting therefore belongs here.

use connect_api::{ConnectError, Props};
use connect_backoff::RateLimit;
use connect_config::connector::{TopicCreationGroups, max_consecutive_put_skips};
use connect_config::{ConnectorKind, WorkerConfig};
use connect_pipeline::{OffsetReset, Replay, TopicSubscription, TransactionBoundary};

use super::clients::{self, SinkConsumer, SourceProducer, TopicAdminSettings};
use super::connector_logins::has_separate_queue;
use super::error_handling::{SinkErrorPlan, SourceErrorPlan};
use super::plugin_runtime::PluginSelection;
use super::setting_errors::SettingErrors;
use super::task_limit::TaskLimit;
use super::unsupported::unsupported_setting;
use super::{exactly_once, mirror, rate_limit};
use crate::plugins::{InstalledPlugin, PluginFactory};

/// What the instance of a connector starts with.
pub struct ConnectorPlan {
    pub limit: TaskLimit,
}

/// What each task of a connector starts with.
pub struct TaskPlan {
    pub rate_limit: RateLimit,
    pub records: RecordPlan,
}

/// How a task exchanges records with Kafka. This does not depend on its plugin.
pub enum RecordPlan {
    Source(Box<SourcePlan>),
    Sink(Box<SinkPlan>),
}

pub struct SourcePlan {
    pub producer: SourceProducer,
    /// Set if the task writes in transactions.
    pub boundary: Option<TransactionBoundary>,
    /// Set if the task creates its topics.
    pub topic_creation: Option<(TopicCreationGroups, TopicAdminSettings)>,
    pub errors: SourceErrorPlan,
}

pub struct SinkPlan {
    pub consumer: SinkConsumer,
    pub subscription: TopicSubscription,
    /// Set if records that make `put` fail are skipped.
    pub max_consecutive_skips: Option<u32>,
    pub errors: SinkErrorPlan,
}

impl ConnectorPlan {
    pub fn new(worker: &WorkerConfig, selected: &PluginSelection, connector: &Props) -> Result<Self, SettingErrors> {
        let mut errors = check_unit(worker, selected, connector);
        let limit = errors.take(TaskLimit::from_props(connector));
        errors.take(mirror::check_stored_logins(worker, selected.plugin, connector));

        errors.finish(limit.map(|limit| ConnectorPlan { limit }))
    }
}

impl TaskPlan {
    /// Plans a task of the connector `name`. This may construct the plugin to read its definitions.
    pub fn new(
        worker: &WorkerConfig,
        selected: &PluginSelection,
        name: &str,
        connector: &Props,
        replay: Option<&Replay>,
    ) -> Result<Self, SettingErrors> {
        let plugin = selected.plugin;
        let mut errors = check_unit(worker, selected, connector);
        let rate_limit = errors.take(rate_limit::of_connector(plugin, connector));

        // Java connectors are not asked about their transaction boundaries, because that would have to start a JVM.
        if let (PluginFactory::Source(make, _), None) = (&plugin.factory, &plugin.java) {
            let can_define_boundaries = || Ok(make()?.can_define_transaction_boundaries(connector));
            errors.take(exactly_once::check_boundary_support(worker, connector, can_define_boundaries));
        }

        errors.take(super::start_checks::check_broker_ports(kind_of(plugin), connector));
        let records = errors.take(RecordPlan::new(worker, kind_of(plugin), name, connector, replay));

        errors.finish(rate_limit.zip(records).map(|(rate_limit, records)| TaskPlan { rate_limit, records }))
    }
}

impl RecordPlan {
    pub fn new(
        worker: &WorkerConfig,
        kind: ConnectorKind,
        name: &str,
        connector: &Props,
        replay: Option<&Replay>,
    ) -> Result<Self, SettingErrors> {
        Ok(match kind {
            ConnectorKind::Source => RecordPlan::Source(Box::new(SourcePlan::new(worker, connector)?)),
            ConnectorKind::Sink => RecordPlan::Sink(Box::new(SinkPlan::new(worker, name, connector, replay)?)),
        })
    }
}

impl SourcePlan {
    fn new(worker: &WorkerConfig, connector: &Props) -> Result<Self, SettingErrors> {
        let mut errors = SettingErrors::default();

        let producer = errors.take(clients::producer_settings(worker, connector));
        let boundary = worker.is_exactly_once(connector).then(|| exactly_once::boundary(worker, connector));
        let boundary = errors.take(boundary.transpose());
        let topic_creation = errors.take(topic_creation(worker, connector));
        let error_plan = errors.take(SourceErrorPlan::new(worker, connector));

        match (producer, boundary, topic_creation, error_plan) {
            (Some(producer), Some(boundary), Some(topic_creation), Some(errors)) => {
                Ok(SourcePlan { producer, boundary, topic_creation, errors })
            }
            _ => Err(errors),
        }
    }
}

impl SinkPlan {
    /// During a replay, the dead letter queue replaces the connector's topics.
    fn new(
        worker: &WorkerConfig,
        name: &str,
        connector: &Props,
        replay: Option<&Replay>,
    ) -> Result<Self, SettingErrors> {
        let mut errors = SettingErrors::default();

        let mut consumer = errors.take(clients::consumer_settings(worker, name, connector));
        let subscription = match replay {
            Some(replay) => Some(TopicSubscription::Listed(vec![replay.queue.clone()])),
            None => errors.take(TopicSubscription::from_props(connector)),
        };
        let error_plan = errors.take(SinkErrorPlan::new(worker, connector));
        let max_consecutive_skips = errors.take(max_consecutive_put_skips(connector));

        // Always replay from the first record, even if the connector normally starts at the latest offset.
        if let (Some(consumer), Some(replay)) = (&mut consumer, replay) {
            consumer.group.clone_from(&replay.group);
            consumer.reset = OffsetReset::Earliest;

            // The reader then connects like the backend of the queue.
            if has_separate_queue(worker, connector) {
                consumer.settings.retain(|name, _| name == "client.id");
            }
        }

        match (consumer, subscription, max_consecutive_skips, error_plan) {
            (Some(consumer), Some(subscription), Some(max_consecutive_skips), Some(errors)) => {
                Ok(SinkPlan { consumer, subscription, max_consecutive_skips, errors })
            }
            _ => Err(errors),
        }
    }
}

pub fn kind_of(plugin: &InstalledPlugin) -> ConnectorKind {
    if matches!(plugin.factory, PluginFactory::Sink(..)) { ConnectorKind::Sink } else { ConnectorKind::Source }
}

/// Rejects an unsupported setting. A connector created by a Java worker may rely on it, and failing is better than
/// silently behaving differently.
pub fn check_supported(worker: &WorkerConfig, kind: ConnectorKind, connector: &Props) -> connect_api::Result<()> {
    let message = unsupported_setting(worker, connector, kind == ConnectorKind::Sink);

    message.map_or(Ok(()), |message| Err(ConnectError::config(message)))
}

/// Returns the errors that fail the instance of a connector as well as its tasks.
fn check_unit(worker: &WorkerConfig, selected: &PluginSelection, connector: &Props) -> SettingErrors {
    let mut errors = SettingErrors::default();

    errors.take(check_supported(worker, kind_of(selected.plugin), connector));
    errors.take(selected.check(connector));

    errors
}

fn topic_creation(
    worker: &WorkerConfig,
    connector: &Props,
) -> Result<Option<(TopicCreationGroups, TopicAdminSettings)>, SettingErrors> {
    if !worker.topic_creation_enable {
        return Ok(None);
    }

    let Some(groups) = TopicCreationGroups::from_props(connector)? else { return Ok(None) };
    let admin = clients::topic_admin_settings(worker, connector)?;

    Ok(Some((groups, admin)))
}
