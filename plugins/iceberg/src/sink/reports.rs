//! Reports the state of each table, and the ways in which it is known to differ from its source.

use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

use connect_api::tables::{Difference, TableReporter, TableState, TableStatus};
use connect_api::{Condition, HealthReporter};
use connect_change_events::generated_columns;
use connect_copy::memo_keys::ICEBERG_GENERATED_PREFIX;
use connect_positions::{Failure, FailureKind, TargetName};
use parking_lot::Mutex;

use super::changes::Event;
use crate::error::{Error, ErrorKind};

pub(super) struct Reports {
    health: HealthReporter,
    pub tables: TableReporter,
    generated: Mutex<HashMap<String, String>>,
    /// The marks that a repeated copy in progress must not remove.
    marks: Mutex<Vec<(String, Difference)>>,
}

impl Reports {
    pub fn new(health: HealthReporter) -> Reports {
        Reports { tables: health.tables(), health, generated: Mutex::default(), marks: Mutex::default() }
    }

    pub fn load(&self, memos: &BTreeMap<String, String>) {
        let entries =
            memos.iter().filter_map(|(key, columns)| Some((key.strip_prefix(ICEBERG_GENERATED_PREFIX)?, columns)));

        *self.generated.lock() = entries.map(|(table, columns)| (table.to_owned(), columns.clone())).collect();
    }

    pub fn mark(&self, table: &TargetName, difference: Difference, message: &str) {
        self.tables.mark(&table.to_string(), difference, message);
        self.marks.lock().push((table.to_string(), difference));
    }

    pub fn take_marks(&self) -> Vec<(String, Difference)> {
        std::mem::take(&mut self.marks.lock())
    }

    /// Marks a table, and asks for a copy of it.
    pub fn mark_for_backfill(&self, table: &TargetName, topic: &str, cause: &str) {
        self.tables.mark(&table.to_string(), Difference::WrongValues, format!("{cause}. It has to be copied again"));
        self.tables.want_copy(topic, None, fastrand::u64(..));
    }

    /// Removes the marks of a table, which is now as empty as its source.
    pub fn truncated(&self, table: &TargetName) {
        for difference in [Difference::MissingRows, Difference::ExtraRows, Difference::WrongValues] {
            self.tables.unmark(&table.to_string(), difference);
        }
    }

    pub fn dropped(&self, table: &TargetName) {
        self.set_generated(&table.to_string(), None);
        self.closed(table);
    }

    pub fn closed(&self, table: &TargetName) {
        self.maintained(table, None);
        self.tables.remove(&table.to_string());
    }

    pub fn maintained(&self, table: &TargetName, error: Option<Error>) {
        let key = format!("upkeep {table}");
        let Some(error) = error else { return self.health.clear(&key) };

        let message = format!("table {table} cannot be compacted or cleaned up: {error}");
        tracing::warn!("{message}");
        self.health.set(&key, Condition::warning(message));
    }

    /// Reports that a table has accepted its events up to this one.
    pub fn accepted(&self, table: &TargetName, event: &Event<'_>) {
        let name = table.to_string();

        if event.is_definition() {
            self.set_generated(&name, generated_columns(event.record).map(|columns| columns.join(", ")));
        }

        let is_copying = !event.is_definition() && event.change.is_within_snapshot();
        let state = if is_copying { TableState::Copying } else { TableState::Streaming };
        self.tables.record_change(&name, SystemTime::now());

        // Only the partition that waits can tell when the wait is over.
        if self.tables.status(&name).is_none_or(|status| status.state != TableState::Waiting) {
            self.tables.set(&name, self.status(&name, state, &event.record.original.topic));
        }
    }

    /// Returns the status of a table that can be written.
    pub fn status(&self, table: &str, state: TableState, topic: &str) -> TableStatus {
        let status = TableStatus::new(state).with_topic(topic);

        match self.generated.lock().get(table) {
            Some(columns) => status.with_problem(format!(
                "it lacks generated columns, which PostgreSQL does not publish: {columns}. Compute them in your \
                 queries, and add them to the source's column.exclude.list"
            )),
            None => status,
        }
    }

    fn set_generated(&self, table: &str, columns: Option<String>) {
        let mut generated = self.generated.lock();

        if generated.remove(table) != columns {
            self.tables.set_memo(&format!("{ICEBERG_GENERATED_PREFIX}{table}"), columns.clone());
        }
        generated.extend(columns.map(|columns| (table.to_owned(), columns)));
    }
}

pub(super) fn waiting_status(error: &Error) -> TableStatus {
    let status = TableStatus::new(TableState::Waiting).with_problem(&*error.message);

    match error.setting {
        Some(setting) => status.with_setting(setting),
        None => status,
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let kind = if error.kind == ErrorKind::Unreachable { FailureKind::Unreachable } else { FailureKind::Blocked };
        let status = waiting_status(&error);

        let mut failure = Failure::new(kind, error.into());
        *failure.status = status;
        failure
    }
}
