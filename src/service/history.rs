//! Records requests in the history of connectors, and reads that history.
//!
//! A request that leaves an entry has two steps around its work. It *begins* the entry, which notes the time and fails
//! if the history is required but not writable. After it has succeeded, it *records* the entry, which never fails.

mod changes;
mod failures;
mod hiding;
mod marks;
mod rollback;

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_access::Caller;
use connect_access::secrets::SecretTexts;
use connect_api::Props;
use connect_history::{Action, Config, Entry, Query};
use connect_rest_model::{ChangeInfo, HistoryPage};
use connect_storage::ClusterState;
use connect_storage::change::Change;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::records::non_null_settings;

use super::context::RequestContext;
use super::errors::connector_not_found;
use super::restarts::is_config_in_effect;
use super::{HerderError, HerderResult};
use crate::runtime::deps::Deps;
use crate::runtime::wall_clock::wall_clock_ms;

pub(super) use changes::PendingChange;

/// The maximum length of an entry's summary.
const SUMMARY_CHARS_MAX: usize = 500;

/// Who makes a request, and why.
#[derive(Debug, Clone)]
pub struct Author {
    pub caller: Arc<Caller>,
    pub note: Option<String>,
    /// The set that `connect-node apply` is applying.
    pub apply_set: Option<String>,
    /// Whether the worker makes the request itself, rather than a client.
    pub is_worker: bool,
}

/// The author of the requests that the worker makes itself, such as those for the files of a standalone worker.
impl Default for Author {
    fn default() -> Self {
        Author { caller: Arc::new(Caller::unrestricted()), note: None, apply_set: None, is_worker: true }
    }
}

/// The entry of a request that has not taken effect yet.
#[must_use = "the entry is written only by `record`"]
pub(super) struct PendingEntry<'a> {
    context: &'a RequestContext,
    time: i64,
    task: Option<u32>,
}

impl PendingEntry<'_> {
    pub(super) fn for_task(self, task: Option<u32>) -> Self {
        PendingEntry { task, ..self }
    }

    /// Records that the request has taken effect. The connector's secrets are removed from `summary`.
    pub(super) async fn record(self, connector: &str, action: Action, summary: &str) {
        let PendingEntry { context, time, task } = self;
        let secrets = stored_secrets(&context.deps, &context.stores.config.snapshot(), connector);
        let entry = Entry {
            task,
            note: context.author.note.as_deref().map(|note| secrets.mask(note).into_owned()),
            summary: Some(storable_summary(&secrets, summary)),
            ..context.new_entry(connector, action, time)
        };
        context.store_entry(entry).await;
    }
}

impl RequestContext {
    /// Begins the entry of a request that changes no configuration. Call it before the request has any effect.
    pub(super) async fn begin_entry(&self) -> HerderResult<PendingEntry<'_>> {
        if self.deps.config.history.is_required {
            self.deps.history.check_writable().await.map_err(|problem| refusal(&problem))?;
        }
        Ok(PendingEntry { context: self, time: wall_clock_ms(), task: None })
    }

    /// Fails if the real request would probably be rejected. Unlike that request, writes no test record.
    pub(super) fn check_history_for_dry_run(&self) -> HerderResult<()> {
        let problem = self.deps.history.write_problem().filter(|_| self.deps.config.history.is_required);
        problem.map_or(Ok(()), |problem| Err(refusal(&problem)))
    }

    fn new_entry(&self, connector: &str, action: Action, time: i64) -> Entry {
        Entry {
            time,
            connector: connector.to_owned(),
            action: action.as_str().to_owned(),
            worker: Some(self.stores.worker_id.clone()),
            user: self.author.caller.user.clone(),
            ..Entry::default()
        }
    }

    async fn store_entry(&self, entry: Entry) {
        let history = &self.deps.history;
        history.append(entry);
        if self.deps.config.history.is_required {
            // The request has taken effect, so it must not fail now. The entry stays queued, and further requests are
            // rejected until it has been stored.
            _ = history.flush().await;
        } else {
            history.settle().await;
        }
    }

    /// Records that the caller is about to see record contents from `source`, unless that was recorded recently. A
    /// connector that does not exist gets no entry.
    pub(super) async fn record_view(&self, connector: String, source: &'static str) -> HerderResult<()> {
        if self.state.connector(&connector).is_none() {
            return self.require_stored_views().await;
        }
        self.record_view_under_name(connector, source).await
    }

    /// Like [`RequestContext::record_view`], but also records the view if no connector has this name.
    pub(super) async fn record_view_under_name(&self, connector: String, source: &'static str) -> HerderResult<()> {
        let key = (self.author.caller.user.clone(), connector, source);
        let is_due = self.deps.recent_views.lock().allows(&key, wall_clock_ms());
        if is_due {
            let entry = self.begin_entry().await?;
            self.deps.recent_views.lock().insert(key.clone(), entry.time);
            entry.record(&key.1, Action::RecordsViewed, &format!("viewed records from {source}")).await;
        }
        self.require_stored_views().await
    }

    async fn require_stored_views(&self) -> HerderResult<()> {
        // Nothing has been shown yet, so the request can still be rejected if the entry for this view or an
        // earlier one is not stored.
        if self.deps.config.history.is_required {
            self.deps.history.flush().await.map_err(|problem| refusal(&problem))?;
        }
        Ok(())
    }

    /// Returns a page of entries for the connectors that the caller may view. If the topic cannot be read, the page has
    /// a warning and holds what this worker knows without it.
    pub(super) async fn history(&self, query: Query) -> HerderResult<HistoryPage> {
        let history = &self.deps.history;
        let read_problem = history.catch_up().await.err();
        let state = self.stores.config.snapshot();
        let page = |query: &Query| {
            let is_visible = |connector: &str| self.author.caller.can(connect_access::Role::View, connector);
            history.page(query, &state, &|config| masked(&self.deps, config), &is_visible)
        };
        if let Some(name) = query.connector.as_ref().filter(|_| read_problem.is_none())
            && page(&Query { connector: Some(name.clone()), limit: 1, ..Query::default() }).entries.is_empty()
        {
            return Err(connector_not_found(name));
        }
        let page = page(&query);
        Ok(HistoryPage { warning: history.write_problem().or(read_problem).or(page.warning), ..page })
    }

    /// Returns the latest change of each connector.
    pub(super) fn latest_changes(&self) -> BTreeMap<String, ChangeInfo> {
        let in_effect = |name| is_config_in_effect(&self.state, &self.statuses, name);
        self.state.connectors().map(|(name, entry)| (name.to_owned(), change_info(entry, in_effect(name)))).collect()
    }

    /// Adds a sentence to the message of `GET /health` if entries cannot be stored.
    pub(super) fn with_history_warning(&self, message: String) -> String {
        let Some(problem) = self.deps.history.write_problem() else { return message };
        let consequence = match self.deps.config.history.is_required {
            true => "Changes are rejected",
            false => "Changes are missing from the history",
        };
        format!("{}. {consequence}, because {problem}.", message.trim_end_matches('.'))
    }
}

/// Describes the change that wrote a connector's current configuration.
pub(super) fn change_info(entry: &ConnectorEntry, in_effect: bool) -> ChangeInfo {
    let Change { version, time, user, note, apply_set, applied_version, is_outside, .. } = entry.change.clone();
    ChangeInfo {
        version,
        etag: etag(entry),
        time,
        user,
        note,
        outside: is_outside,
        apply_set,
        applied_version,
        in_effect,
    }
}

fn etag(entry: &ConnectorEntry) -> String {
    format!("\"{}\"", entry.offset)
}

fn refusal(problem: &str) -> HerderError {
    HerderError::Unavailable(format!("nothing was done, because history.required is set and {problem}"))
}

fn masked(deps: &Deps, config: &Props) -> Config {
    deps.registry().secret_rules(config).mask_config(config)
}

fn secrets(deps: &Deps, config: &Props) -> SecretTexts {
    deps.registry().secret_rules(config).texts(config)
}

fn stored_secrets(deps: &Deps, state: &ClusterState, connector: &str) -> SecretTexts {
    state.connector(connector).map(|entry| secrets(deps, &non_null_settings(&entry.config))).unwrap_or_default()
}

/// Masks and shortens a summary, in that order, because a secret that has been cut off would not be found.
fn storable_summary(secrets: &SecretTexts, summary: &str) -> String {
    let summary = secrets.mask(summary);
    match summary.char_indices().nth(SUMMARY_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &summary[..end]),
        None => summary.into_owned(),
    }
}
