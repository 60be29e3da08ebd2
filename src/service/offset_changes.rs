//! Alters and resets connector offsets (KIP-875), and previews such changes.
//!
//! A task reads its offsets at startup and commits them while it runs, so no worker may run a task during a change. The
//! connector must be stopped, and the cluster state must prove that no worker runs one of its tasks or can still start
//! one. The same condition applies before a connector's tasks are replaced by new ones.
//!
//! Starting tasks again requires a transactional write to the config topic. The new offsets are written in such a
//! transaction too, so the two cannot overlap. That transaction also repeats the connector's *stop record*, the record
//! that set its target state to STOPPED. No tasks exist before the transaction, and tasks started after it read the new
//! offsets. The change is atomic.
//!
//! A worker that was frozen while running an exactly-once source task may still commit offsets when it wakes up,
//! although it has lost the task. The transactional ids of the previous tasks are therefore fenced first. Late
//! commits of other tasks are ignored by the readers; see [`connect_storage::offset_fences`].
//!
//! Some offsets cannot be part of the config topic transaction:
//!
//! - Consumer group offsets are changed first. Each sink also keeps backups of these offsets in the offset topic,
//!   in case the brokers expire them. The transaction updates the backups of every sink in the group, because they
//!   would otherwise restore the old offsets. If the worker dies between these two steps, each partition has either its
//!   old or its new offset, and repeating the request completes the change. After the transaction, the group's offsets
//!   are set again if a late commit has overwritten them.
//! - An offset file, or an offset topic in another Kafka cluster or with another login, is written in one step after
//!   the transaction.
//!
//! If the connector is resumed in the meantime, the client receives a conflict error.

mod effect;
mod group;
mod plugin;
mod preview;
mod requested;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use connect_access::Role;
use connect_api::{Props, TopicPartition};
use tokio::time::{Instant, timeout};

use super::context::{RequestContext, WRITE_TIMEOUT};
use super::errors::{connector_not_found, execution_error, offset_read_error, offset_write_error, write_error};
use super::permissions::check_shared_group;
use super::writes::require_connector;
use crate::actors::queries::AreTasksStopped;
use crate::plugins::{InstalledPlugin, PluginFactory};
use crate::runtime::connector_plugin;
use crate::runtime::exactly_once::by_default::DefaultFencing;
use crate::runtime::exactly_once::fence_previous_tasks;
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::sink_groups::{consumer_group, other_sinks};
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult, OffsetChangeResult, OffsetTarget};
use connect_backend::ProducerRecord;
use connect_history::Action;
use connect_pipeline::InitTransactionsError;
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::offset_fences::ChangeScope;
use connect_storage::offset_moves::repeat_stop;
use connect_storage::offset_records::canonical_bytes;
use connect_storage::offset_store::{OffsetEntry, OffsetStore};
use connect_storage::records::non_null_settings;
use connect_storage::sink_positions::{GroupClients, NewOffsets};
use connect_storage::topic_log::CheckedWriteError;
use requested::RequestedOffsets;

pub(super) use effect::ChangeEffect;
pub(super) use preview::BeyondEnd;

/// How long to wait for the last tasks of a stopped connector to exit.
const TASKS_STOP_TIMEOUT: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The timeout for fencing the previous tasks of an exactly-once source. The same timeout then applies to the wait for
/// their transactions to commit or abort.
const FENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for written offsets to become readable.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of attempts when another client changes the offsets or stops the connector again concurrently.
/// One of the competing requests succeeds in each round.
const ATTEMPTS_MAX: u32 = 8;

/// The connector whose offsets are being changed or previewed.
struct TargetConnector {
    name: String,
    /// The configuration with config provider references resolved, as at connector startup.
    config: Props,
    plugin: InstalledPlugin,
    /// The consumer group that holds a sink's offsets.
    group: String,
    /// The clients for a sink's group and topics.
    clients: GroupClients,
    /// The other sinks that use the same group and therefore share its offsets.
    other_sinks: Vec<String>,
    /// The store that holds a source's offsets, or the backups of a sink's offsets.
    offsets: Arc<dyn OffsetStore>,
    effect: ChangeEffect,
}

/// Maps each stopped connector to the config topic offset of its stop record.
type StopRecords = BTreeMap<String, i64>;

impl TargetConnector {
    fn is_sink(&self) -> bool {
        matches!(self.plugin.factory, PluginFactory::Sink(..))
    }

    /// Returns this connector and the sinks that share its offsets.
    fn connectors(&self) -> impl Iterator<Item = &String> {
        once(&self.name).chain(&self.other_sinks)
    }
}

/// The connector was resumed or stopped again concurrently.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the connector's target state changed concurrently")]
struct TargetStateChanged;

impl RequestContext {
    pub(super) async fn change_offsets(&self, connector: &str, to: &OffsetTarget) -> HerderResult<OffsetChangeResult> {
        self.change_offsets_tracked(connector, to, &ChangeEffect::default()).await
    }

    /// Changes the offsets. After an error, `effect` tells whether some of them may have changed.
    pub(super) async fn change_offsets_tracked(
        &self,
        connector: &str,
        to: &OffsetTarget,
        effect: &ChangeEffect,
    ) -> HerderResult<OffsetChangeResult> {
        let entry = self.begin_entry().await?;
        for _ in 0..ATTEMPTS_MAX {
            if let Some(result) = self.try_change_offsets(connector, to, effect).await? {
                entry.record(connector, Action::OffsetsChanged, &summary::describe(to)).await;
                return Ok(result);
            }
        }
        Err(concurrent_change_error(connector))
    }

    /// Makes one attempt. Returns `None` if the connector was stopped again concurrently, for example by another offset
    /// change.
    async fn try_change_offsets(
        &self,
        connector: &str,
        to: &OffsetTarget,
        effect: &ChangeEffect,
    ) -> HerderResult<Option<OffsetChangeResult>> {
        let mut stop_records = StopRecords::from([(connector.to_owned(), self.await_tasks_stopped(connector).await?)]);
        let target = TargetConnector { effect: effect.clone(), ..self.target_connector(connector).await? };
        self.await_other_sinks(&target, &mut stop_records).await?;
        self.fence(&target).await?;
        await_open_transactions(&target).await?;
        let changes = self.resolve_changes(&target, to).await?;
        if let RequestedOffsets::Sink(offsets) = &changes {
            self.check_partitions(&target, offsets).await?;
        }
        let handled_by_plugin = plugin::notify_plugin(&self.deps, &target, &changes).await?;
        let entries: Vec<OffsetEntry> = match &changes {
            RequestedOffsets::Source(offsets) => offsets.values().cloned().collect(),
            RequestedOffsets::Sink(offsets) => self.set_group_offsets(&target, offsets).await?,
        };
        let scope = match to {
            OffsetTarget::Offsets(_) => ChangeScope::Listed,
            OffsetTarget::Savepoint(_) | OffsetTarget::Beginning => ChangeScope::All,
        };
        if !self.store_if_stopped(&target, &entries, scope, stop_records).await? {
            return if self.is_still_stopped(&target) { Ok(None) } else { Err(concurrent_change_error(connector)) };
        }
        await_open_transactions(&target).await?;
        if let RequestedOffsets::Sink(offsets) = &changes {
            self.reapply_if_overwritten(&target, offsets).await?;
        }
        tracing::info!(connector, "changed the connector's offsets");
        Ok(Some(OffsetChangeResult { handled_by_plugin }))
    }

    /// Waits until no worker can run a task of the stopped connector. Returns the offset of its stop record.
    pub(super) async fn await_tasks_stopped(&self, connector: &str) -> HerderResult<i64> {
        self.find_or_catch_up(|state, _| stop_record_offset(state, connector)).await?;
        let deadline = Instant::now() + TASKS_STOP_TIMEOUT;
        loop {
            let stop_offset = stop_record_offset(&self.stores.config.snapshot(), connector)?;
            if query_herder(&self.stores.herder, AreTasksStopped { connector: connector.to_owned(), stop_offset })
                .await?
            {
                return Ok(stop_offset);
            }
            if Instant::now() >= deadline {
                return Err(HerderError::Unavailable(format!(
                    "could not confirm within {} s that all tasks of connector {connector} have stopped; nothing \
                     was changed, try again later",
                    TASKS_STOP_TIMEOUT.as_secs()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn target_connector(&self, connector: &str) -> HerderResult<TargetConnector> {
        let state = self.stores.config.snapshot();
        let unresolved_config =
            non_null_settings(&state.connector(connector).ok_or_else(|| connector_not_found(connector))?.config);
        let registry = self.deps.registry();
        let plugin = connector_plugin::find(&registry, &unresolved_config);
        let plugin = plugin.map_err(|error| HerderError::BadRequest(format!("connector.class: {error}")))?;
        let config = self.resolve_references(connector, unresolved_config).await?;
        let plugin = select(&registry, plugin, &config, default_converters(&self.deps.config)).plugin.clone();
        let is_sink = matches!(plugin.factory, PluginFactory::Sink(..));
        let find_others = || other_sinks(&state, &self.deps.config, &registry, connector);
        let others = if is_sink { find_others() } else { Vec::new() };
        let (group, offsets) = (consumer_group(&self.deps.config, connector, &config), self.open_store(&config)?);
        let clients = if is_sink {
            check_shared_group(&self.deps, &self.author.caller, Role::Edit, &state, (connector, &config))?;
            self.reachable_group_clients(&config).await?
        } else {
            GroupClients::of(&self.deps.backend)
        };
        let (name, effect) = (connector.to_owned(), ChangeEffect::default());
        Ok(TargetConnector { name, config, plugin, group, clients, other_sinks: others, offsets, effect })
    }

    /// Returns whether the connector and all sinks that share its group are still stopped.
    fn is_still_stopped(&self, target: &TargetConnector) -> bool {
        let state = self.stores.config.snapshot();
        target.connectors().all(|connector| stop_record_offset(&state, connector).is_ok())
    }

    /// Fences the previous tasks of an exactly-once source. Afterwards they cannot commit.
    async fn fence(&self, target: &TargetConnector) -> HerderResult<()> {
        if target.is_sink() {
            return Ok(());
        }
        if self.deps.config.is_exactly_once(&target.config) {
            return self.fence_tasks(target).await;
        }

        // A source that is fenced by default may have lost its transactions since, which must not block the change.
        let had_transactions = self.stores.config.snapshot().task_count_record(&target.name).is_some_and(|it| it > 0);
        if had_transactions
            && DefaultFencing::of(&self.deps.registry(), &self.deps.config, &target.config) == DefaultFencing::Wanted
            && let Err(error) = self.fence_tasks(target).await
        {
            tracing::warn!(%error, "changing the offsets although the previous tasks are not fenced");
        }
        Ok(())
    }

    async fn fence_tasks(&self, target: &TargetConnector) -> HerderResult<()> {
        let fenced = fence_previous_tasks(&self.deps, &self.stores.config, &target.name, &target.config);
        let timed_out =
            |_| Err(InitTransactionsError::transient(format!("timed out after {} s", FENCE_TIMEOUT.as_secs())));
        timeout(FENCE_TIMEOUT, fenced).await.unwrap_or_else(timed_out).map_err(
            |InitTransactionsError { reason, is_transient: is_retriable }| {
                let name = &target.name;
                execution_error(
                    format!("could not fence the previous tasks of connector {name}, so nothing was changed: {reason}"),
                    is_retriable,
                )
            },
        )
    }

    /// Returns the offset changes that `to` requires. For a reset or a savepoint, these include removing all other
    /// current offsets.
    async fn resolve_changes(&self, target: &TargetConnector, to: &OffsetTarget) -> HerderResult<RequestedOffsets> {
        let saved = match to {
            OffsetTarget::Savepoint(savepoint) => self.saved_offsets(&target.name, savepoint).await?,
            OffsetTarget::Offsets(_) | OffsetTarget::Beginning => Vec::new(),
        };
        let (explicit, remove_others) = match to {
            OffsetTarget::Offsets(explicit) => (explicit, false),
            OffsetTarget::Savepoint(_) | OffsetTarget::Beginning => (&saved, true),
        };
        if target.is_sink() {
            let mut offsets = requested::parse_sink_offsets(explicit)?;
            if remove_others {
                for partition in self.group_resume_offsets(target).await?.into_keys() {
                    offsets.entry(partition).or_insert(None);
                }
            }
            return Ok(RequestedOffsets::Sink(offsets));
        }
        let mut offsets = requested::parse_source_offsets(explicit)?;
        if remove_others {
            let current = target.offsets.all(&target.name).await.map_err(|error| offset_read_error(&error))?;
            for (partition, _) in current {
                let key = canonical_bytes(&partition).map_err(HerderError::Internal)?;
                offsets.entry(key).or_insert((partition, None));
            }
        }
        Ok(RequestedOffsets::Source(offsets))
    }

    /// Fails if an offset is set for a partition that does not exist. Returns the partitions in `offsets` that exist.
    /// The topics of other teams count as missing.
    async fn check_partitions(
        &self,
        target: &TargetConnector,
        offsets: &NewOffsets,
    ) -> HerderResult<Vec<TopicPartition>> {
        let limits = TopicLimits::of(&self.deps.config, &target.name);
        let is_in_team = self.deps.config.teams.of(&target.name).is_some();
        let names = offsets.keys().map(|partition| partition.topic.to_string());
        let names = names.filter(|topic| !is_in_team || limits.allows(topic, TopicUse::Read)).collect();
        let topics = self.find_topics(&*target.clients.backend, names).await?;
        let exists = |partition: &TopicPartition| {
            topics.get(&*partition.topic).is_some_and(|topic| partition.partition < topic.partitions)
        };
        match offsets.iter().find(|(partition, offset)| offset.is_some() && !exists(partition)) {
            Some((partition, _)) => Err(HerderError::BadRequest(format!("partition {partition} does not exist"))),
            None => Ok(offsets.keys().filter(|partition| exists(partition)).cloned().collect()),
        }
    }

    /// Stores the offsets for the connector and the sinks that share its group, provided that the records in
    /// `stop_records` are still their latest target states. Returns whether that condition held.
    async fn store_if_stopped(
        &self,
        target: &TargetConnector,
        entries: &[OffsetEntry],
        scope: ChangeScope,
        stop_records: StopRecords,
    ) -> HerderResult<bool> {
        // The offsets can join the config topic's transaction only if they are in the same cluster. That is not the
        // case for some sources, or for a worker that replays a dead letter queue.
        let transactional_records = match self.deps.replay.is_some() || target.offsets.is_in_other_cluster() {
            false => offset_records(target, entries, scope).await?,
            true => None,
        };
        let needs_separate_write = transactional_records.is_none();
        let connectors: Vec<String> = stop_records.keys().cloned().collect();
        let check = move |state: &ClusterState| {
            if !are_stopped(state, &stop_records) {
                return Err(TargetStateChanged);
            }
            Ok(stop_records.keys().map(|name| repeat_stop(state, name)).collect())
        };
        let written = self.stores.config.put_with(transactional_records.unwrap_or_default(), check).await;
        let is_unwritten = matches!(written, Err(CheckedWriteError::Rejected(_) | CheckedWriteError::NotWritten(_)));
        if !needs_separate_write && !is_unwritten {
            target.effect.note_possible();
        }
        let new_stop_offsets = match written {
            Err(CheckedWriteError::Rejected(TargetStateChanged)) => return Ok(false),
            written => written.map_err(write_error)?,
        };
        if needs_separate_write {
            target.effect.note_possible();
            for connector in &connectors {
                let stored = target.offsets.change(connector, entries, scope, WRITE_TIMEOUT).await;
                stored.map_err(|error| offset_write_error(&error))?;
            }
            let stop_records = connectors.into_iter().zip(new_stop_offsets).collect();
            return Ok(are_stopped(&self.stores.config.snapshot(), &stop_records));
        }
        read_back(target, entries).await?;
        Ok(true)
    }
}

/// Waits until everything in the offset topic can be read. An open transaction of any exactly-once source hides the
/// records behind it, so a task that started in the meantime would miss the change.
async fn await_open_transactions(target: &TargetConnector) -> HerderResult<()> {
    target.offsets.await_open_transactions(FENCE_TIMEOUT).await.map_err(|error| offset_read_error(&error))
}

/// Describes an offset change for the history.
/// Returns the error for a change that was interrupted. It warns that some offsets may have changed. A retry would only
/// report that the connector is not stopped.
fn concurrent_change_error(connector: &str) -> HerderError {
    HerderError::Conflict(format!(
        "Connector {connector} was resumed or modified while its offsets were being changed, so some of them may \
         have changed. Stop it and every sink that shares its consumer group, then try again"
    ))
}

/// Returns the records that store the offsets for the connector and the sinks that share its group, or `None` if
/// offsets are not stored in a topic.
async fn offset_records(
    target: &TargetConnector,
    entries: &[OffsetEntry],
    scope: ChangeScope,
) -> HerderResult<Option<Vec<ProducerRecord>>> {
    let mut all = Vec::new();
    for connector in target.connectors() {
        let records = target
            .offsets
            .records_for_change(connector, entries, scope)
            .await
            .map_err(|error| offset_write_error(&error))?;
        let Some(records) = records else { return Ok(None) };
        all.extend(records);
    }
    Ok(Some(all))
}

/// Waits until the new offsets are readable, so that the client sees them on any worker. Brokers may expose a
/// transaction in the config topic before the offset topic. A timeout is not an error, because another client may have
/// changed the offsets again.
async fn read_back(target: &TargetConnector, entries: &[OffsetEntry]) -> HerderResult<()> {
    let (partitions, changes): (Vec<_>, Vec<_>) = entries.iter().cloned().unzip();
    let deadline = Instant::now() + READ_BACK_TIMEOUT;
    for connector in target.connectors() {
        loop {
            let stored = target.offsets.read(connector, &partitions).await;
            if stored.map_err(|error| offset_read_error(&error))? == changes || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Returns the offset of the connector's stop record, or an error if the connector is not stopped.
fn stop_record_offset(state: &ClusterState, connector: &str) -> HerderResult<i64> {
    require_connector(state, connector)?;
    let is_stopped = state.target_state(connector) == TargetState::Stopped && state.tasks(connector).is_empty();
    state.target_state_offset(connector).filter(|_| is_stopped).ok_or_else(|| {
        HerderError::BadRequest(format!(
            "Connector {connector} must be STOPPED before its offsets can be changed: PUT /connectors/{connector}/stop"
        ))
    })
}

/// Returns whether these stop records are still the latest target states of their connectors.
fn are_stopped(state: &ClusterState, stop_records: &StopRecords) -> bool {
    stop_records.iter().all(|(connector, stop_offset)| stop_record_offset(state, connector) == Ok(*stop_offset))
}
