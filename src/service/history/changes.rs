//! Produces the `change` header and the history entry of a request that writes or deletes a configuration, and saves
//! the record that the request replaces.

use std::sync::Arc;

use connect_failpoints::Failpoint;
use connect_history::{
    Action, Config, Entry, Version, changed_secrets, copy_of_last_record, last_record_offset, next_change,
};
use connect_storage::ClusterState;
use connect_storage::change::Change;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::{ConfigRecord, TargetState};
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::status_records::{UnitId, UnitState};
use connect_storage::topic_log::CheckedWriteError;
use parking_lot::Mutex;

use super::{masked, refusal, secrets, stored_secrets};
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::checks::overlaps::needs_all_connectors;
use crate::service::context::RequestContext;
use crate::service::restarts::is_config_in_effect;
use crate::service::{HerderError, HerderResult};

/// How often a request starts over with `history.required=true`, because another one has changed the connector first.
/// One of the competing requests succeeds in each round.
const WRITE_ATTEMPTS_MAX: u32 = 32;

/// A change that has not been written yet.
#[derive(Clone)]
pub(in crate::service) struct PendingChange {
    connector: String,
    /// The time, user, note, apply set and restored version. The time is fixed, so that the header is the same whether
    /// the write is delegated or this worker falls back to writing it.
    request: Change,
    /// The connector's last version in the history, or 0 if that is not known.
    recorded_version: u64,
    /// Whether the write's check compares the connector with other sinks.
    needs_all_connectors: bool,
    /// Whether the present configuration has delivered no record. Its tasks can tell only until they are replaced.
    is_present_unproven: bool,
}

/// A change on top of a particular state.
pub(in crate::service) struct PlannedChange {
    pub header: Change,
    replaced: Option<(Arc<ConnectorEntry>, Change)>,
    is_replaced_unproven: bool,
}

impl PendingChange {
    /// Marks the change as a rollback to this version, if there is one.
    pub fn restoring(mut self, version: Option<u64>) -> PendingChange {
        self.request.restored_version = version;
        self
    }

    /// Numbers the change. Must be called inside the write's check.
    pub fn plan(&self, state: &ClusterState) -> PlannedChange {
        let (replaced, header) = next_change(state, &self.connector, &self.request, self.recorded_version);
        let replaced = state.connector(&self.connector).cloned().zip(replaced);
        PlannedChange { header, replaced, is_replaced_unproven: self.is_present_unproven }
    }

    /// Like [`Self::plan`], for a deletion, which takes no version number of its own.
    pub fn plan_deletion(&self, state: &ClusterState) -> PlannedChange {
        let mut planned = self.plan(state);
        let version = planned.header.version - 1;
        planned.header = Change { version, apply_set: None, applied_version: None, ..planned.header };
        planned
    }
}

impl RequestContext {
    /// Describes a request that writes these settings, or none if it deletes the connector. Has no effect.
    pub(in crate::service) async fn draft_change(&self, connector: &str, settings: &RawConfig) -> PendingChange {
        let state = self.stores.config.snapshot();
        let recorded_version = self.deps.history.last_version(connector, &state).await;
        let is_recorded = self.deps.history.is_enabled() && !settings.is_empty();
        let is_present_unproven = is_recorded && Box::pin(self.is_version_unproven(connector)).await;
        let note = self.author.note.as_deref().map(|note| {
            let new_secrets = secrets(&self.deps, &non_null_settings(settings));
            new_secrets.union(&stored_secrets(&self.deps, &state, connector)).mask(note).into_owned()
        });
        let (user, apply_set) = (self.author.caller.user.clone(), self.author.apply_set.clone());
        let request = Change { time: wall_clock_ms(), user, note, apply_set, ..Change::default() };
        let needs_all_connectors = needs_all_connectors(&self.deps.config, &state, settings);
        PendingChange {
            connector: connector.to_owned(),
            request,
            recorded_version,
            needs_all_connectors,
            is_present_unproven,
        }
    }

    /// Writes the records that `check` returns, after copying the record that they replace to the history topic.
    pub(in crate::service) async fn write_change<E: From<HerderError> + Send + 'static>(
        &self,
        change: &PendingChange,
        check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        let (name, check) = (&change.connector, Arc::new(Mutex::new(check)));
        let rejected = |error: HerderError| CheckedWriteError::Rejected(E::from(error));
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let copied_offset = self.copy_last_record(change).await.map_err(rejected)?;
            let (check, connector, is_required) = (check.clone(), name.clone(), self.deps.config.history.is_required);
            // The rejection `None` means that the write would replace a record that has not been copied.
            let check = move |state: &ClusterState| match (check.lock())(state) {
                Ok(_) if is_required && last_record_offset(state, &connector) != copied_offset => Err(None),
                checked => checked.map_err(Some),
            };
            // The task limit of a team depends on its other connectors, which a delegated write does not see.
            let has_task_limit = self.deps.config.teams.of(name).is_some_and(|team| team.tasks_max.is_some());
            let written = match has_task_limit || change.needs_all_connectors {
                true => Box::pin(self.stores.config.put(check)).await,
                false => self.stores.config.put_for_connector(name, check).await,
            };
            return match written {
                Ok(offsets) => Ok(offsets),
                Err(CheckedWriteError::Rejected(None)) => continue,
                Err(CheckedWriteError::Rejected(Some(error))) => Err(CheckedWriteError::Rejected(error)),
                Err(CheckedWriteError::NotWritten(error)) => Err(CheckedWriteError::NotWritten(error)),
                Err(CheckedWriteError::Unknown(error)) => Err(CheckedWriteError::Unknown(error)),
                Err(CheckedWriteError::NotReadBack(error)) => Err(CheckedWriteError::NotReadBack(error)),
            };
        }
        Err(rejected(HerderError::Conflict(format!(
            "Connector {name} changed {WRITE_ATTEMPTS_MAX} times while its history was being written; try again"
        ))))
    }

    /// Copies the connector's record or tombstone to the history topic, and returns its offset.
    async fn copy_last_record(&self, change: &PendingChange) -> HerderResult<Option<i64>> {
        let (state, history) = (self.stores.config.snapshot(), &self.deps.history);
        let PendingChange { connector, request, recorded_version, .. } = change;
        let copy = copy_of_last_record(&state, connector, request, *recorded_version, &|config| {
            knows_secrets(&self.deps, config).then(|| masked(&self.deps, config))
        });
        if self.deps.config.history.is_required {
            history.require_copy(copy).await.map_err(|problem| refusal(&problem))?;
        } else {
            history.offer_copy(copy).await;
        }
        Ok(last_record_offset(&state, connector))
    }

    /// Records a change that has been committed. `stored` is the offset and the configuration of the connector record,
    /// or `None` for a deletion.
    pub(in crate::service) async fn record_change(
        &self,
        connector: &str,
        PlannedChange { header, replaced, is_replaced_unproven }: PlannedChange,
        stored: Option<(i64, &RawConfig)>,
    ) {
        if !self.deps.history.is_enabled() {
            return;
        }
        Failpoint::HistoryWrite.hit();
        let restored_version = header.restored_version;
        let action = match (&replaced, stored, restored_version) {
            (_, None, _) => Action::Deleted,
            (_, _, Some(_)) => Action::RolledBack,
            (None, ..) => Action::Created,
            (Some(_), ..) => Action::Changed,
        };
        let old = replaced.as_ref().map(|(entry, _)| non_null_settings(&entry.config)).unwrap_or_default();
        let new = stored.map(|(_, config)| non_null_settings(config)).unwrap_or_default();
        let (masked_old, masked_new) = (masked(&self.deps, &old), masked(&self.deps, &new));
        let entry = Entry {
            note: header.note.clone(),
            restored_version,
            changed_secrets: changed_secrets([&old, &new], [&masked_old, &masked_new]),
            replaced_broken: replaced.is_some() && !self.was_running(connector),
            replaced_unproven: is_replaced_unproven,
            before: replaced.map(|(entry, change)| {
                let config = knows_secrets(&self.deps, &old).then_some(masked_old);
                Version { offset: entry.offset, change, config }
            }),
            after: stored.map(|(offset, _)| Version { offset, change: header.clone(), config: Some(masked_new) }),
            ..self.new_entry(connector, action, header.time)
        };
        self.store_entry(entry).await;
    }

    /// Returns whether the connector's configuration was running when the request began, with nothing failed or
    /// stalled.
    fn was_running(&self, connector: &str) -> bool {
        let instance = self.statuses.unit(&UnitId::Connector(connector.to_owned()));
        let mut statuses = self.statuses.tasks(connector).map(|(_, status)| status).chain(instance);
        let is_broken = statuses.any(|it| it.reported.state == UnitState::Failed || it.reported.stall.is_some());

        let is_started = self.state.target_state(connector) == TargetState::Started;

        is_started && !is_broken && is_config_in_effect(&self.state, &self.statuses, connector)
    }
}

/// Returns whether this worker has the connector's plugin, which declares the settings that are passwords.
fn knows_secrets(deps: &Deps, config: &Config) -> bool {
    connector_plugin::find(&deps.registry(), config).is_ok()
}
