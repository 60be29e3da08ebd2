//! Lists the tables of a connector, dismisses their marks, and stores the results of their verifications.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use connect_api::tables::TableReport;
use connect_api::{HealthReport, Severity, TableState};
use connect_config::providers::hide_for;
use connect_health::tables::{INACTIVE, Marks, StoredTables, merge};
use connect_history::Action;
use connect_metrics::TaskMetrics;
use connect_rest_model::{
    DismissMarksRequest, DismissMarksResponse, LastVerification, TableList, TableMark, TableView,
};
use connect_storage::status_records::UnitState;
use connect_storage::table_notes::{self, Note};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::answer_of;
use crate::runtime::table_store::mark_cause;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::errors::{connector_not_found, offset_read_error, offset_write_error};
use crate::service::observe::Observation;
use crate::service::{HerderError, HerderResult, RequestContext};

/// How long a request waits for the latest marks, before it uses those that this worker has read.
const CATCH_UP_WAIT: Duration = Duration::from_millis(400);

/// Asks for the tables of one connector's tasks.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct ReadTables {
    connector: String,
}

impl Observation for ReadTables {
    const KIND: &'static str = "tables";
    /// A report from before a copy would show its table as done, once the task has removed the request.
    const CACHED: bool = false;
    type Answer = Vec<(u32, Vec<TableView>)>;

    async fn answer(self, context: RequestContext) -> HerderResult<Self::Answer> {
        let secrets = context.secrets_of(&self.connector);
        // Only this worker knows the secrets that config providers have resolved for its tasks.
        let mask = |text: String| secrets.mask(&hide_for(&self.connector, &text)).into_owned();

        let mut tasks = Vec::new();
        for (task, metrics) in context.deps.metrics.tasks_of(&self.connector) {
            let tables = metrics.health().tables().report();
            tasks.push((task, tables.into_iter().map(|(name, table)| table_view(name, table, &mask)).collect()));
        }

        Ok(tasks)
    }
}

fn table_view(name: String, table: TableReport, mask: &dyn Fn(String) -> String) -> TableView {
    let TableReport { status, last_change, .. } = table;
    let last_change = last_change.and_then(|time| time.duration_since(UNIX_EPOCH).ok());

    TableView {
        name,
        topic: status.topic,
        state: status.state.name().to_owned(),
        rows_done: status.progress.map(|(done, _)| done),
        rows_total: status.progress.and_then(|(_, total)| total),
        last_change_ms: last_change.and_then(|time| i64::try_from(time.as_millis()).ok()),
        problem: status.problem.map(mask),
        statement: status.statement.map(mask),
        setting: status.setting,
        unreadable: status.is_unreadable,
        ..TableView::default()
    }
}

pub(super) fn has_waiting_table(metrics: &TaskMetrics, report: &HealthReport) -> bool {
    let is_blocked = report.conditions.iter().any(|(condition, _)| condition.severity == Severity::Blocked);

    is_blocked && metrics.health().tables().report().values().any(|table| table.status.state == TableState::Waiting)
}

impl RequestContext {
    pub(in crate::service) async fn tables(&self, name: &str) -> HerderResult<TableList> {
        let entry = self.state.connector(name).ok_or_else(|| connector_not_found(name))?;

        // A task reports a copy before it removes the request, so in this order at least one of them is seen.
        self.catch_up_on_marks(name).await;
        let copies = CopyContext::new(self.clone());
        let stored = StoredTables {
            marks: self.marks_of(name),
            requests: copies.copy_request_times(name),
            verifications: self.last_verifications(name),
        };

        let holders: BTreeSet<&str> = self.statuses.tasks(name).map(|(_, it)| &*it.reported.worker_id).collect();
        let query = |worker: &str| holders.contains(worker).then(|| ReadTables { connector: name.to_owned() });
        let gathered = self.gather_from(query).await;

        let mut reported = Vec::new();
        for (task, status) in self.statuses.tasks(name) {
            // Another worker may still have a former run of the task.
            let mut tasks = answer_of(&gathered.answers, &status.reported.worker_id).into_iter().flatten();
            let Some((_, tables)) = tasks.find(|(number, _)| *number == task) else { continue };

            for mut table in tables.iter().cloned() {
                if status.reported.state != UnitState::Running {
                    table.state = INACTIVE.to_owned();
                }
                reported.push(table);
            }
        }

        let time_ms = wall_clock_ms();
        let tables = merge(reported, stored, time_ms);

        Ok(TableList { tables, time_ms, missing: gathered.missing, can_copy: copies.can_copy_tables(entry) })
    }

    pub(in crate::service) fn last_verifications(&self, name: &str) -> BTreeMap<String, LastVerification> {
        let notes = table_notes::cached_verifications(&*self.stores.offsets, name);

        notes.into_iter().filter_map(|(key, note)| Some((key.table, serde_json::from_str(&note.text).ok()?))).collect()
    }

    /// Replaces the result that the connector's list shows for a table.
    pub(in crate::service) async fn store_verification(
        &self,
        connector: &str,
        table: &str,
        result: &LastVerification,
    ) -> HerderResult<()> {
        let note = Note::new(serde_json::json!(result).to_string(), result.time_ms);
        let written = table_notes::set_verification(&*self.stores.offsets, connector, table, note).await;

        written.map_err(|error| offset_write_error(&error))
    }

    /// Returns the marks that this worker has read, with their secrets masked.
    pub(super) fn marks_of(&self, name: &str) -> Marks {
        let mut marks = Marks::new();

        for (key, note) in table_notes::cached_marks(&*self.stores.offsets, name) {
            let mark = TableMark {
                difference: key.difference.unwrap_or_default(),
                cause: Some(mark_cause(&note).name().to_owned()),
                message: self.secrets_of(name).mask(&note.text).into_owned(),
                since_ms: note.time_ms,
            };

            marks.entry(key.table).or_default().push(mark);
        }

        marks
    }

    async fn catch_up_on_marks(&self, name: &str) {
        _ = timeout(CATCH_UP_WAIT, table_notes::marks(&*self.stores.offsets, name)).await;
    }

    pub(in crate::service) async fn dismiss_marks(
        &self,
        name: &str,
        request: DismissMarksRequest,
    ) -> HerderResult<DismissMarksResponse> {
        self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        if request.all != request.tables.is_empty() {
            return Err(HerderError::BadRequest(r#"the body needs either "tables" or "all": true"#.to_owned()));
        }

        let store = &*self.stores.offsets;
        let requested = BTreeSet::from_iter(request.tables);
        let mut marks = table_notes::marks(store, name).await.map_err(|error| offset_read_error(&error))?;
        marks.retain(|key, _| request.all || requested.contains(&key.table));

        let mut dismissed: Vec<String> = marks.keys().map(|key| key.table.clone()).collect();
        dismissed.dedup();

        if !dismissed.is_empty() {
            let entry = self.begin_entry().await?;
            table_notes::remove_marks(store, name, &marks).await.map_err(|error| offset_write_error(&error))?;

            let summary = format!("dismissed the marks of {}", dismissed.join(", "));
            entry.record(name, Action::MarksDismissed, &summary).await;
            self.catch_up_on_marks(name).await;
        }

        Ok(DismissMarksResponse { dismissed })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::tables::TableStatus;
    use connect_metrics::TaskKind;

    use super::*;
    use crate::actors::herder::tests::with_worker;

    #[test]
    fn each_list_has_the_current_state() {
        with_worker(async |fixture| {
            fixture.wait_joined().await;
            let context = fixture.service.context().unwrap();
            let task = context.deps.metrics.register_task("source", 0, TaskKind::Source);

            for state in [TableState::Streaming, TableState::Pending] {
                task.metrics().health().tables().set("orders", TableStatus::new(state));

                let gathered = context.gather_from(|_| Some(ReadTables { connector: "source".to_owned() })).await;
                let (_, tasks) = &gathered.answers[0];
                assert_eq!(tasks[0].1[0].state, state.name());
            }
        });
    }
}
