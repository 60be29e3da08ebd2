//! Reads the health and the tables of one connector of a copy.

use anyhow::Result;
use connect_api::TableState;
use connect_client::{Client, Request};
use connect_rest_model::{ConnectorHealth, ConnectorSummary, Health, MissingWorker, TableList, TableView};

use crate::cluster::fetch_patiently;
use crate::{Console, Line, Style};

const UNREADABLE_REMEDY: &str =
    "Let the source's user read every row of such a table, or omit the table with --update --exclude-tables.";

/// What the cluster reports about one connector.
pub(super) struct Report {
    pub summary: ConnectorSummary,
    pub time_ms: i64,
    pub tables: Vec<TableView>,
    pub is_running: bool,
    pub missing: Vec<MissingWorker>,
}

impl Report {
    pub fn read(client: &Client, console: &Console, name: &str) -> Result<Report> {
        let request = |resource: &str| Request::get(&["connectors", name, resource]).query("secrets", "hidden");

        let health: ConnectorHealth = fetch_patiently(client, console, &request("health"))?;
        let list: TableList = fetch_patiently(client, console, &request("tables"))?;

        let tasks = health.summary.tasks;
        let is_running = tasks.total > 0 && tasks.running == tasks.total;

        Ok(Report {
            summary: health.summary,
            time_ms: health.time_ms,
            tables: list.tables,
            is_running,
            missing: list.missing,
        })
    }

    pub fn count_tables(&self, states: &[TableState]) -> usize {
        self.tables
            .iter()
            .filter(|table| TableState::from_name(&table.state).is_some_and(|it| states.contains(&it)))
            .count()
    }

    /// Omits the inactive tables, which are listed for their last verification even after they are dropped or moved.
    pub fn count_copied_tables(&self) -> usize {
        let states = self.tables.iter().filter_map(|table| TableState::from_name(&table.state));

        states.filter(|state| *state != TableState::Unsupported).count()
    }

    pub fn rows_done(&self) -> u64 {
        self.tables.iter().filter_map(|table| table.rows_done).sum()
    }

    /// If only unreadable tables are left to copy, returns the number of rows that have been read from them.
    pub fn rows_of_unreadable_tables(&self) -> Option<u64> {
        let awaits_rows = |table: &&TableView| TableState::from_name(&table.state).is_some_and(TableState::awaits_rows);
        let left: Vec<&TableView> = self.tables.iter().filter(awaits_rows).collect();

        let are_all_unreadable = !left.is_empty() && left.iter().all(|table| table.unreadable);
        are_all_unreadable.then(|| left.iter().filter_map(|table| table.rows_done).sum())
    }

    /// Returns whether a sink has yet to write some of the existing rows that it has been sent.
    pub fn is_writing_rows(&self) -> bool {
        self.count_tables(&[TableState::Copying]) > 0 && self.summary.lag_records != Some(0)
    }

    pub fn has_halted(&self) -> bool {
        matches!(self.summary.health, Health::Failed | Health::Paused | Health::Stopped)
    }

    fn health_text(&self) -> String {
        let ConnectorSummary { name, health, reason, .. } = &self.summary;
        let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();

        format!("{name} is {}{reason}", health.as_str().replace('_', " "))
    }

    /// Describes each table that is not copied correctly, and the connector's own problem.
    pub fn problems(&self) -> Vec<Line> {
        let mut lines = Vec::new();

        for table in self.tables.iter().filter(|table| table.needs_attention()) {
            lines.push(Line::new().styled(Style::Yellow, &table.name).plain(format!(" in {}:", self.summary.name)));

            let marks = table.marks.iter().map(|mark| &mark.message);
            let details = table.problem.iter().chain(&table.statement).chain(marks);
            lines.extend(details.map(|text| Line::from(format!("  {text}"))));
        }

        if self.tables.iter().any(|table| table.unreadable) {
            lines.push(UNREADABLE_REMEDY.into());
        }

        let is_explained = !lines.is_empty() && self.summary.health == Health::AtRisk;

        if self.has_halted() || (self.summary.health.is_problem() && !is_explained) {
            lines.push(self.health_text().into());
        }
        lines
    }
}
