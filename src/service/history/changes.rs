//! Produces the `change` header and the history entry of a request that writes or deletes a configuration.

use std::sync::Arc;

use connect_history::{Action, Entry, Version, changed_secrets, next_change};
use connect_storage::ClusterState;
use connect_storage::change::Change;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::records::{RawConfig, non_null_settings};

use super::{masked, secrets, stored_secrets};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::HerderResult;
use crate::service::context::RequestContext;

/// A change that has not been written yet.
#[derive(Clone)]
pub(in crate::service) struct PendingChange {
    connector: String,
    /// The time, user, note and apply set. The time is fixed, so that the header is the same whether the write is
    /// delegated or this worker falls back to writing it.
    request: Change,
    /// The connector's last version in the history, or 0 if that is not known.
    recorded_version: u64,
    /// The version that the change restores, if it is a rollback.
    pub restored_version: Option<u64>,
}

/// A change on top of a particular state.
pub(in crate::service) struct PlannedChange {
    pub header: Change,
    replaced: Option<(Arc<ConnectorEntry>, Change)>,
    restored_version: Option<u64>,
}

impl PendingChange {
    /// Numbers the change. Must be called inside the write's check.
    pub fn plan(&self, state: &ClusterState) -> PlannedChange {
        let (replaced, header) = next_change(state, &self.connector, &self.request, self.recorded_version);
        let replaced = state.connector(&self.connector).cloned().zip(replaced);
        PlannedChange { header, replaced, restored_version: self.restored_version }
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
    /// Begins the entry of a request that writes these settings, or none if it deletes the connector.
    pub(in crate::service) async fn begin_change(
        &self,
        connector: &str,
        settings: &RawConfig,
    ) -> HerderResult<PendingChange> {
        self.require_history().await?;
        Ok(self.draft_change(connector, settings).await)
    }

    /// Like [`Self::begin_change`], for a dry run.
    pub(in crate::service) async fn draft_change(&self, connector: &str, settings: &RawConfig) -> PendingChange {
        let state = self.stores.config.snapshot();
        // After an outside change, the config topic may no longer tell which version numbers have been used.
        let is_outside = state.connector(connector).is_some_and(|entry| entry.change.is_outside);
        let recorded_version = self.deps.history.last_version(connector, is_outside).await;
        let note = self.author.note.as_deref().map(|note| {
            let new_secrets = secrets(&self.deps, &non_null_settings(settings));
            new_secrets.union(&stored_secrets(&self.deps, &state, connector)).mask(note).into_owned()
        });
        let (user, apply_set) = (self.author.caller.user.clone(), self.author.apply_set.clone());
        let request = Change { time: wall_clock_ms(), user, note, apply_set, ..Change::default() };
        PendingChange { connector: connector.to_owned(), request, recorded_version, restored_version: None }
    }

    /// Records a change that has been committed. `stored` is the offset and the configuration of the connector record,
    /// or `None` for a deletion.
    pub(in crate::service) async fn record_change(
        &self,
        connector: &str,
        PlannedChange { header, replaced, restored_version }: PlannedChange,
        stored: Option<(i64, &RawConfig)>,
    ) {
        if !self.deps.history.is_enabled() {
            return;
        }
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
            before: replaced.map(|(entry, change)| Version { offset: entry.offset, change, config: Some(masked_old) }),
            after: stored.map(|(offset, _)| Version { offset, change: header.clone(), config: Some(masked_new) }),
            ..self.new_entry(connector, action, header.time)
        };
        self.store_entry(entry).await;
    }
}
