//! Creates, replaces, deletes, pauses, resumes and stops connectors.
//!
//! Every configuration write is a compare-and-append: the worker that performs it reads the config topic to its end
//! inside the transaction, and checks the write against that state.

use std::sync::Arc;

use super::checks::overlaps::{needs_all_connectors, reject_overlap};
use super::context::{BROKER_TIMEOUT, RequestContext};
use super::errors::{append_error, catch_up_error, checked_write_error, connector_not_found};
use super::history::PendingChange;
use super::permissions::{self, Draft};
use super::reads::{connector_type, task_id};
use super::{CATCH_UP_TIMEOUT, validation};
use crate::actors::queries::AppendConfigRecord;
use crate::plugins::Registry;
use crate::runtime::exactly_once::transactions_required_message;
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult, Precondition};
use connect_api::Props;
use connect_config::connector::ConfigWarning;
use connect_history::Action;
use connect_rest_model::{ConnectorInfo, ConnectorType};
use connect_storage::ClusterState;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::{ConfigRecord, TargetState};
use connect_storage::config_writes;
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::replays;
use connect_storage::status_store::StatusState;
use connect_storage::topic_log::{COMPARE_AND_APPEND_TIMEOUT, CheckedWriteError};
use parking_lot::Mutex;
use tokio::time::Instant;

/// About how many round trips to the brokers it takes to acquire the write lock and commit a transaction.
const TRANSACTION_ROUND_TRIPS: u32 = 15;

/// How to write a configuration.
pub(super) enum PutMode {
    /// Create the connector, with an optional initial state. The name must be free.
    Create(Option<TargetState>),
    /// Create or replace the connector if the precondition holds.
    Replace(Precondition),
}

impl PutMode {
    /// Checks that the write is allowed, and returns the connector's initial state, if any.
    pub(super) fn check(&self, state: &ClusterState, name: &str) -> HerderResult<Option<TargetState>> {
        match self {
            PutMode::Create(initial) => require_free_name(state, name).map(|()| *initial),
            PutMode::Replace(precondition) => {
                let present = state.connector(name).map(|entry| entry.offset);
                precondition.check(name, present)?;
                Ok(None)
            }
        }
    }
}

impl RequestContext {
    /// Creates a connector. As in Java, validation errors take precedence over a name conflict.
    pub(super) async fn create(
        &self,
        name: String,
        config: RawConfig,
        initial: Option<TargetState>,
    ) -> HerderResult<ConnectorInfo> {
        self.put(name, config, PutMode::Create(initial)).await.map(|(_, info)| info)
    }

    /// Validates the configuration, which runs plugin code and may be slow, and then writes it. Also returns whether
    /// the connector is new.
    pub(super) async fn put(
        &self,
        name: String,
        config: RawConfig,
        mode: PutMode,
    ) -> HerderResult<(bool, ConnectorInfo)> {
        let written = self.put_version(&name, config, mode, None).await?;
        Ok((written.is_new, written.info(&self.deps.registry(), &self.stores.config.snapshot(), &name)))
    }

    /// Like [`Self::put`]. `restored_version` is the version that the configuration comes from, if this is a rollback.
    pub(super) async fn put_version(
        &self,
        name: &str,
        config: RawConfig,
        mode: PutMode,
        restored_version: Option<u64>,
    ) -> HerderResult<WrittenConfig> {
        let config = self.check_config(config).await?;
        if matches!(mode, PutMode::Create(_)) {
            // Avoid a transaction if the name is already taken.
            self.find_or_catch_up(|state, _| require_free_name(state, name)).await?;
        }
        let change = self.draft_change(name, &config).await.restoring(restored_version);
        let build_config = {
            let name = name.to_owned();
            move |state: &ClusterState| Ok((config.clone(), mode.check(state, &name)?))
        };
        let written = write_config(self, name, change, build_config).await.map_err(checked_write_error)?;
        let is_standalone = self.deps.offset_file.is_some();
        if written.is_new && is_standalone {
            self.await_start(name, written.offset).await;
        }
        Ok(written)
    }

    /// Validates a configuration that is about to be written. Also rejects a source that could not start because
    /// exactly-once delivery is enabled and transactions are unavailable.
    pub(super) async fn check_config(&self, config: RawConfig) -> HerderResult<RawConfig> {
        self.check_config_with_warnings(config).await.map(|(config, _)| config)
    }

    pub(super) async fn check_config_with_warnings(
        &self,
        config: RawConfig,
    ) -> HerderResult<(RawConfig, Vec<ConfigWarning>)> {
        self.check_permissions(&config).await?;
        let (config, warnings) = validation::check(&self.deps, config).await?;
        self.require_transactions(&non_null_settings(&config))?;
        self.check_conflicts(&non_null_settings(&config))?;
        self.check_hiding_rules(&config).await?;
        Ok((config, warnings))
    }

    /// Checks that the author may write a configuration, before any plugin sees it.
    pub(super) async fn check_permissions(&self, config: &RawConfig) -> HerderResult<()> {
        permissions::check_settings(&self.deps, &self.author.caller, Some(&self.state), config, Draft::Complete)
            .await?;
        if !self.author.is_worker {
            permissions::reject_placeholders(&self.deps, &self.stores.config.snapshot(), config)?;
        }
        Ok(())
    }

    /// Fails for an exactly-once source if transactions are unavailable.
    pub(super) fn require_transactions(&self, config: &Props) -> HerderResult<()> {
        if self.deps.config.is_exactly_once(config)
            && let Some(cause) = self.stores.config.no_transactions()
            && connector_type(&self.deps.registry(), config) == ConnectorType::Source
        {
            let message = transactions_required_message(&cause);
            return Err(if cause.may_be_temporary {
                HerderError::Unavailable(message)
            } else {
                HerderError::BadRequest(message)
            });
        }
        Ok(())
    }

    pub(super) async fn delete(&self, name: String, precondition: Precondition) -> HerderResult<()> {
        let (connector, change) = (name.clone(), self.draft_change(&name, &RawConfig::new()).await);
        let planned = Arc::new(Mutex::new(None));
        let (last_plan, pending) = (planned.clone(), change.clone());
        let check = move |state: &ClusterState| {
            let present = state.connector(&name);
            precondition.check(&name, present.map(|entry| entry.offset))?;
            require_connector(state, &name)?;
            let deletion = pending.plan_deletion(state);
            let records = deletion.header.attach_to(config_writes::delete_connector(&name));
            *last_plan.lock() = Some(deletion);
            Ok(records)
        };
        self.write_change(&change, check).await.map_err(checked_write_error)?;
        let deletion = planned.lock().take().expect("the check runs before the commit");
        self.record_change(&connector, deletion, None).await;
        Ok(())
    }

    pub(super) async fn set_target_state(&self, name: String, target: TargetState) -> HerderResult<()> {
        self.find_or_catch_up(|state, _| require_connector(state, &name)).await?;
        let entry = self.begin_entry().await?;
        let is_repeated = self.has_target_state(&name, target).await;
        self.write_target_state(name.clone(), target).await?;
        if !is_repeated {
            let action = state_action(target);
            entry.record(&name, action, action.as_str()).await;
        }
        Ok(())
    }

    /// Returns whether the connector is known to have this target state, even after other workers' latest writes. A
    /// stop for a move of the offsets does not count, because it is temporary.
    async fn has_target_state(&self, name: &str, target: TargetState) -> bool {
        let store = &self.stores.config;
        let has_state = |state: ClusterState| state.target_state(name) == target && state.move_mark(name).is_none();
        has_state(store.snapshot())
            && store.log().read_to_end(CATCH_UP_TIMEOUT).await.is_ok()
            && has_state(store.snapshot())
    }

    async fn write_target_state(&self, name: String, target: TargetState) -> HerderResult<()> {
        // A plain append cannot be fenced, so a late one could undo a stop. It is the fallback for brokers that cannot
        // commit a transaction. Resuming a stopped connector is always a checked write, so that it cannot interleave
        // with an offset change, which rewrites the STOPPED target state.
        let involves_stop = move |state: &ClusterState, name: &str| {
            target == TargetState::Stopped || state.target_state(name) == TargetState::Stopped
        };
        let needs_fallback = target != TargetState::Stopped && !self.can_commit_in_time().await?;
        if needs_fallback && !involves_stop(&self.stores.config.snapshot(), &name) {
            self.catch_up_with_replay_requests(&name).await;
            let record = replays::pause_or_resume(&self.stores.config.snapshot(), &name, target);
            return query_herder(&self.stores.herder, AppendConfigRecord(record))
                .await?
                .map(drop)
                .map_err(|error| append_error(&error));
        }

        let snapshot = self.stores.config.snapshot();
        let compares_sinks = target != TargetState::Stopped
            && snapshot.target_state(&name) == TargetState::Stopped
            && needs_all_connectors(&self.deps.config, &snapshot, &RawConfig::new());

        let connector = name.clone();
        let deps = self.deps.clone();
        let statuses = self.statuses.clone();
        let check = move |state: &ClusterState| {
            let entry = state.connector(&name).ok_or_else(|| connector_not_found(&name))?;
            if target != TargetState::Stopped && state.target_state(&name) == TargetState::Stopped {
                reject_overlap(&deps, (state, &statuses), &name, non_null_settings(&entry.config))?;
            }
            Ok(match involves_stop(state, &name) {
                true => config_writes::put_target_state(state, &name, target),
                false => vec![replays::pause_or_resume(state, &name, target)],
            })
        };
        let written = match compares_sinks {
            true => Box::pin(self.stores.config.put(check)).await,
            false => self.stores.config.put_for_connector(&connector, check).await,
        };
        written.map(drop).map_err(checked_write_error)
    }

    /// Returns whether the brokers have transactions, and are fast enough for one. Reads the config topic to find out.
    async fn can_commit_in_time(&self) -> HerderResult<bool> {
        if self.stores.config.no_transactions().is_some() {
            return Ok(false);
        }

        let started_at = Instant::now();
        let read = self.stores.config.log().read_to_end(BROKER_TIMEOUT).await;
        read.map_err(|error| catch_up_error(&error))?;

        Ok(started_at.elapsed() * TRANSACTION_ROUND_TRIPS < COMPARE_AND_APPEND_TIMEOUT)
    }

    /// A pause repeats the connector's replay request. A worker that is behind would cancel a new request, or bring
    /// back an old one.
    async fn catch_up_with_replay_requests(&self, name: &str) {
        let has_queue = |entry: &Arc<ConnectorEntry>| entry.config.get(DLQ_TOPIC_SETTING).is_some();
        if self.stores.config.snapshot().connector(name).is_some_and(has_queue) {
            // If the brokers are unreachable, the append reports that.
            _ = self.stores.config.log().read_to_end(CATCH_UP_TIMEOUT).await;
        }
    }

    /// Runs `lookup` on the request's snapshot. If it fails, catches up with the internal topics and retries, because
    /// another worker may have just written the missing record. A successful lookup never waits.
    pub(super) async fn find_or_catch_up<V>(
        &self,
        lookup: impl Fn(&ClusterState, &StatusState) -> HerderResult<V>,
    ) -> HerderResult<V> {
        if let Ok(found) = lookup(&self.state, &self.statuses) {
            return Ok(found);
        }
        let (config, status) = (self.stores.config.log(), self.stores.status.log());
        let read = tokio::try_join!(config.read_to_end(BROKER_TIMEOUT), status.read_to_end(BROKER_TIMEOUT));
        read.map_err(|error| catch_up_error(&error))?;
        lookup(&self.stores.config.snapshot(), &self.stores.status.snapshot())
    }
}

/// Returns the history's name for a change to this target state.
pub(super) fn state_action(target: TargetState) -> Action {
    match target {
        TargetState::Started => Action::Resumed,
        TargetState::Paused => Action::Paused,
        TargetState::Stopped => Action::Stopped,
    }
}

/// The result of writing a configuration.
pub(super) struct WrittenConfig {
    /// Whether this write created the connector.
    is_new: bool,
    /// The offset of the connector record.
    pub(super) offset: i64,
    /// The number of the configuration in the history.
    pub(super) version: u64,
    config: RawConfig,
}

/// Writes the configuration that `build_config` derives from the state, with an initial state for a new connector.
/// `build_config` may run several times; its last result is the one committed. Then records the change.
pub(super) async fn write_config<E: From<HerderError> + Send + 'static>(
    context: &RequestContext,
    name: &str,
    change: PendingChange,
    mut build_config: impl FnMut(&ClusterState) -> Result<(RawConfig, Option<TargetState>), E> + Send + 'static,
) -> Result<WrittenConfig, CheckedWriteError<E>> {
    let planned = Arc::new(Mutex::new(None));
    let check = {
        let (planned, name, change) = (planned.clone(), name.to_owned(), change.clone());
        let deps = context.deps.clone();
        let statuses = context.statuses.clone();
        move |state: &ClusterState| {
            let (config, initial) = build_config(state)?;
            permissions::check_task_total(&deps.config, state, &name, &config).map_err(HerderError::from)?;
            if initial.unwrap_or_else(|| state.target_state(&name)) != TargetState::Stopped {
                reject_overlap(&deps, (state, &statuses), &name, non_null_settings(&config))?;
            }
            let is_new = state.connector(&name).is_none();
            let records = config_writes::put_connector(state, &name, config.clone(), initial);
            let index = records.iter().take_while(|record| !matches!(record, ConfigRecord::Connector(..))).count();
            let change = change.plan(state);
            let records = change.header.attach_to(records);
            *planned.lock() = Some((is_new, index, config, change));
            Ok(records)
        }
    };
    let offsets = context.write_change(&change, check).await?;
    let planned = planned.lock().take();
    let (is_new, index, config, change) = planned.expect("the check runs before the commit");
    // `index` is the position of the connector record among the planned records, which were all written in order.
    let (offset, version) = (offsets.get(index).copied().unwrap_or(-1), change.header.version);
    context.record_change(name, change, Some((offset, &config))).await;
    Ok(WrittenConfig { is_new, offset, version, config })
}

impl WrittenConfig {
    /// Builds the REST response. It shows the configuration that was written, even if it has been replaced since, and
    /// the currently known tasks. A new connector has no tasks yet.
    pub(super) fn info(self, registry: &Registry, state: &ClusterState, name: &str) -> ConnectorInfo {
        let task_count = if self.is_new { 0 } else { state.tasks(name).len() as u32 };
        let config = non_null_settings(&self.config);
        ConnectorInfo {
            name: name.to_owned(),
            tasks: (0..task_count).map(|task| task_id(name, task)).collect(),
            connector_type: connector_type(registry, &config),
            config,
            version: self.offset,
        }
    }
}

/// Fails with `NotFound` unless the connector exists.
pub(super) fn require_connector(state: &ClusterState, name: &str) -> HerderResult<()> {
    state.connector(name).map(drop).ok_or_else(|| connector_not_found(name))
}

/// Fails with `Conflict` if the name is taken.
fn require_free_name(state: &ClusterState, name: &str) -> HerderResult<()> {
    match state.connector(name) {
        Some(_) => Err(HerderError::Conflict(format!("Connector {name} already exists"))),
        None => Ok(()),
    }
}
