//! Asks a source to copy tables or rows again. A request is stored, so it needs no running task.

use std::collections::BTreeSet;

use connect_api::TableState;
use connect_copy::cascades::follows_cascade;
use connect_health::checks::list;
use connect_health::tables::{Marks, RequestTimes, to_copy};
use connect_history::Action;
use connect_rest_model::{CopyTablesRequest, CopyTablesResponse};
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::TargetState;
use connect_storage::copy_requests::{self, StoredRequest};
use connect_storage::records::non_null_settings;
use connect_storage::status_records::UnitState;
use connect_storage::table_notes;

use crate::plugins::PluginFactory;
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::runtime::{connector_plugin, panics};
use crate::service::copies::CopyContext;
use crate::service::copies::setup::connectors::titles;
use crate::service::errors::{connector_not_found, offset_read_error, offset_write_error};
use crate::service::{HerderError, HerderResult, RestartRequest};

/// The maximum number of unfinished requests of a connector.
const REQUESTS_MAX: usize = 10_000;

impl CopyContext {
    pub(in crate::service) async fn copy_tables(
        &self,
        name: &str,
        request: CopyTablesRequest,
    ) -> HerderResult<CopyTablesResponse> {
        self.require_copy_support(name)?;

        let is_started = self.state.target_state(name) == TargetState::Started;
        let waiting = (!is_started).then(|| "the connector must be resumed".to_owned());

        let Some(mut tables) = request.tables else {
            self.copy_all_tables(name, "all tables").await?;
            return Ok(CopyTablesResponse { tables: None, waiting });
        };

        tables.sort_unstable();
        tables.dedup();
        self.require_captured(name, &tables).await?;

        let time_ms = wall_clock_ms();
        let requests: Vec<_> =
            tables.iter().map(|table| StoredRequest::new(Some(table.clone()), None, time_ms)).collect();
        self.store_copy_requests(name, &requests, &list(&tables)).await?;

        let has_failed = self.statuses.tasks(name).any(|(_, status)| status.reported.state == UnitState::Failed);
        let waiting = waiting.or_else(|| has_failed.then(|| "the connector's failed task must run again".to_owned()));

        Ok(CopyTablesResponse { tables: Some(tables), waiting })
    }

    /// Also recovers a source that has lost its position. Its task finds the request when it starts.
    pub(super) async fn copy_all_tables(&self, name: &str, subject: &str) -> HerderResult<()> {
        let request = StoredRequest::new(None, None, wall_clock_ms());
        self.store_copy_requests(name, &[request], subject).await?;

        match self.restart(name.to_owned(), RestartRequest { include_tasks: true, only_failed: true }).await {
            // A new connector has no status yet.
            Ok(_) | Err(HerderError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Requests these rows, or else the whole table. The caller checks permissions.
    pub(super) async fn request_repair(
        &self,
        source: &str,
        table: &str,
        keys: Option<Vec<Vec<String>>>,
    ) -> HerderResult<()> {
        self.require_copy_support(source)?;

        let stored = StoredRequest::new(Some(table.to_owned()), keys, wall_clock_ms());
        let subject = match &stored.request.keys {
            Some(keys) => format!("{} of the rows of {table}", keys.len()),
            None => table.to_owned(),
        };

        self.store_copy_requests(source, &[stored], &subject).await
    }

    pub(super) async fn store_copy_requests(
        &self,
        name: &str,
        requests: &[StoredRequest],
        subject: &str,
    ) -> HerderResult<()> {
        let unfinished = copy_requests::all(&*self.stores.offsets, name).await;
        if unfinished.map_err(|error| offset_read_error(&error))?.len() + requests.len() > REQUESTS_MAX {
            return Err(HerderError::Conflict(format!(
                "connector {name} can have at most {REQUESTS_MAX} unfinished copy requests; let it finish some first"
            )));
        }

        let entry = self.begin_entry().await?;
        copy_requests::add(&*self.stores.offsets, name, requests).await.map_err(|error| offset_write_error(&error))?;

        entry.record(name, Action::CopyRequested, &format!("requested a copy of {subject}")).await;

        // The list of tables waits only briefly for the store, and would show them as done until it has the requests.
        _ = copy_requests::all(&*self.stores.offsets, name).await;
        Ok(())
    }

    fn require_copy_support(&self, name: &str) -> HerderResult<()> {
        let entry = self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        if self.can_copy_tables(entry) {
            return Ok(());
        }

        let able = titles(&self.deps.registry().copy_sources, |_| true);
        Err(HerderError::BadRequest(format!(
            "connector {name} cannot copy tables again; {able} can. For a sink, send the request to its source. For \
             another source, use its own signals or reset its offsets"
        )))
    }

    async fn require_captured(&self, name: &str, tables: &[String]) -> HerderResult<()> {
        if tables.is_empty() {
            return Err(HerderError::BadRequest(r#""tables" is empty; omit it to copy all tables"#.to_owned()));
        }

        let listed = self.tables(name).await?.tables;

        // The memos name the tables of a source that is not running.
        let memos = table_notes::cached_memos(&*self.stores.offsets, name);
        let mut captured: BTreeSet<String> = memos.into_keys().map(|key| key.table).collect();

        for table in listed {
            if matches!(TableState::from_name(&table.state), Some(TableState::NotCaptured | TableState::Unsupported)) {
                captured.remove(&table.name);
            } else {
                captured.insert(table.name);
            }
        }

        let unknown: Vec<&String> = tables.iter().filter(|table| !captured.contains(*table)).collect();
        if unknown.is_empty() {
            return Ok(());
        }

        Err(HerderError::BadRequest(format!(
            "connector {name} does not capture {}; use the names in its list of tables, which include the schema",
            list(&unknown)
        )))
    }

    pub(in crate::service) fn can_copy_tables(&self, entry: &ConnectorEntry) -> bool {
        let registry = self.deps.registry();
        let config = non_null_settings(&entry.config);
        let Ok(requested) = connector_plugin::find(&registry, &config) else { return false };

        let plugin = select(&registry, requested, &config, default_converters(&self.deps.config)).plugin;
        let (PluginFactory::Source(make, _), None) = (&plugin.factory, &plugin.java) else { return false };

        panics::catch(|| make().is_ok_and(|connector| connector.accepts_copy_requests())).unwrap_or(false)
    }

    /// Returns the unfinished requests as far as this worker has read them, except for the repairs after cascades.
    pub(super) fn cached_copy_requests(&self, name: &str) -> Vec<StoredRequest> {
        let mut requests = copy_requests::cached(&*self.stores.offsets, name);

        requests.retain(|stored| !follows_cascade(&stored.request));
        requests
    }

    pub(in crate::service) fn copy_request_times(&self, name: &str) -> RequestTimes {
        let stored = self.cached_copy_requests(name);

        stored.into_iter().map(|stored| (stored.request.table, stored.time_ms)).collect()
    }

    /// Returns the tables that the health suggests copying again.
    pub(in crate::service) fn tables_to_copy(&self, name: &str, entry: &ConnectorEntry, marks: &Marks) -> Vec<String> {
        if marks.is_empty() || !self.can_copy_tables(entry) {
            return Vec::new();
        }

        let config = non_null_settings(&entry.config);
        let removes_extra_rows = self.copy_source(name).is_some_and(|source| source.states_definitions(&config));

        let mut tables = to_copy(marks, &self.copy_request_times(name), removes_extra_rows);

        // The mark of an excluded column has the name `TABLE.COLUMN`, and no copy removes it.
        let memos = table_notes::cached_memos(&*self.stores.offsets, name);
        let known: BTreeSet<String> = memos.into_keys().map(|key| key.table).collect();
        tables
            .retain(|marked| known.contains(marked) || !marked.rsplit_once('.').is_some_and(|it| known.contains(it.0)));
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::herder::tests::with_worker;

    #[test]
    fn stored_request_is_listed_at_once() {
        with_worker(async |fixture| {
            fixture.wait_joined().await;
            let copies = CopyContext::new(fixture.service.context().unwrap());

            for table in (0..50).map(|number| Some(format!("t{number}"))) {
                let request = StoredRequest::new(table.clone(), None, 7);
                copies.store_copy_requests("source", &[request], "a table").await.unwrap();

                assert_eq!(copies.copy_request_times("source").get(&table), Some(&7));
            }
        });
    }
}
