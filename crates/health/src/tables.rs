//! Combines what the tasks of a connector report about tables with the stored marks, requests and results.

use std::collections::BTreeMap;

use connect_api::tables::MarkCause;
use connect_api::{Difference, Remedy, TableState};
use connect_rest_model::{ConditionSeverity, ConditionView, LastVerification, TableMark, TableView};

/// The state of a table that no running task reports.
pub const INACTIVE: &str = "inactive";

/// How many marked tables get a condition of their own.
const DESCRIBED_TABLES_MAX: usize = 5;

/// How many further marked tables are named in one condition.
const NAMED_TABLES_MAX: usize = 100;

/// How long a user's verification keeps a table in the list that no task reports. The table may have been dropped.
const VERIFICATION_LISTED_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// If several tasks report a table, the last of their states in this list applies.
const STATES: [TableState; 5] =
    [TableState::Streaming, TableState::Pending, TableState::Copying, TableState::NotCaptured, TableState::Waiting];

/// The marks of a connector by table.
pub type Marks = BTreeMap<String, Vec<TableMark>>;

/// The time of the latest unfinished copy request by table. `None` stands for all tables.
pub type RequestTimes = BTreeMap<Option<String>, i64>;

/// What is stored about the tables of a connector.
#[derive(Debug, Default)]
pub struct StoredTables {
    pub marks: Marks,
    pub requests: RequestTimes,
    pub verifications: BTreeMap<String, LastVerification>,
}

/// Returns one row for each table, sorted by name.
pub fn merge(reported: Vec<TableView>, mut stored: StoredTables, now_ms: i64) -> Vec<TableView> {
    let mut tables: BTreeMap<String, TableView> = BTreeMap::new();

    for mut table in reported {
        if let Some(other) = tables.remove(&table.name) {
            table = combine(other, table);
        }
        tables.insert(table.name.clone(), table);
    }

    let is_recent = |result: &LastVerification| now_ms.saturating_sub(result.time_ms) < VERIFICATION_LISTED_MS;
    let requested = stored.verifications.iter().filter(|(_, result)| !result.is_scheduled);
    let verified = requested.filter(|(_, result)| is_recent(result)).map(|(name, _)| name);

    for name in stored.marks.keys().chain(stored.requests.keys().flatten()).chain(verified) {
        let inactive = TableView { name: name.clone(), state: INACTIVE.to_owned(), ..TableView::default() };
        tables.entry(name.clone()).or_insert(inactive);
    }

    for (name, table) in &mut tables {
        table.marks = stored.marks.remove(name).unwrap_or_default();
        table.copy_requested_ms = requested_at(&stored.requests, name);
        table.verification = stored.verifications.remove(name);
    }

    tables.into_values().collect()
}

/// Returns the marked tables for which a further copy request would help.
pub fn to_copy(marks: &Marks, requests: &RequestTimes, removes_extra_rows: bool) -> Vec<String> {
    let is_repairable = |mark: &TableMark| removes_extra_rows || mark.difference != Difference::ExtraRows.name();
    let repairable = marks.iter().filter(|(_, marks)| marks.iter().any(is_repairable)).map(|(name, _)| name);

    repairable.filter(|name| requested_at(requests, name).is_none()).cloned().collect()
}

fn requested_at(requests: &RequestTimes, table: &str) -> Option<i64> {
    requests.get(&Some(table.to_owned())).max(requests.get(&None)).copied()
}

fn combine(one: TableView, other: TableView) -> TableView {
    let rank = |table: &TableView| (table.needs_attention(), STATES.iter().position(|it| it.name() == table.state));
    let sum = |figures: [Option<u64>; 2]| figures.into_iter().flatten().reduce(u64::saturating_add);

    let rows_done = sum([one.rows_done, other.rows_done]);
    let rows_total = sum([one.rows_total, other.rows_total]);
    let last_change_ms = one.last_change_ms.max(other.last_change_ms);
    let worse = if rank(&other) > rank(&one) { other } else { one };

    TableView { rows_done, rows_total, last_change_ms, ..worse }
}

/// Returns a bounded number of warnings that name the marked tables.
pub fn conditions(marks: &Marks) -> Vec<ConditionView> {
    let mut conditions = Vec::new();

    for (name, marks) in marks.iter().take(DESCRIBED_TABLES_MAX) {
        let messages: Vec<&str> = marks.iter().map(|mark| mark.message.as_str()).collect();
        let messages = messages.join("; ");

        let message = match marks.iter().all(|mark| mark.cause.as_deref() == Some(MarkCause::DeletedRecords.name())) {
            true => format!("{name}: {messages}. Dismiss this mark with `connect-node tables NAME --dismiss-all`"),
            false => format!("table {name}: {messages}"),
        };
        conditions.push(warning(message, marks.iter()));
    }

    if marks.len() > DESCRIBED_TABLES_MAX {
        let others = || marks.iter().skip(DESCRIBED_TABLES_MAX);
        let count = others().len();
        let names: Vec<&str> = others().take(NAMED_TABLES_MAX).map(|(name, _)| name.as_str()).collect();
        let ellipsis = if names.len() < count { ", ..." } else { "" };

        let message = format!("more tables whose copies differ ({count}): {}{ellipsis}", names.join(", "));
        conditions.push(warning(message, others().flat_map(|(_, marks)| marks)));
    }

    conditions
}

fn warning<'a>(message: String, marks: impl Iterator<Item = &'a TableMark>) -> ConditionView {
    ConditionView {
        severity: ConditionSeverity::Warning,
        message,
        remedy: Some(Remedy::Wait.name().to_owned()),
        since_ms: marks.map(|mark| mark.since_ms).min().unwrap_or_default(),
        ..ConditionView::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(count: usize) -> Marks {
        let mark = TableMark { difference: "extra_rows".into(), cause: None, message: "truncated".into(), since_ms: 7 };

        (0..count).map(|number| (format!("t{number:03}"), vec![mark.clone()])).collect()
    }

    #[test]
    fn worst_state_of_a_table_wins_and_a_mark_needs_no_task() {
        let table = |state: &str, time_ms| TableView {
            name: "t000".into(),
            state: state.into(),
            last_change_ms: Some(time_ms),
            ..TableView::default()
        };

        let stored = StoredTables { marks: marks(2), ..StoredTables::default() };
        let tables = merge(vec![table("streaming", 1), table("waiting", 2), table("copying", 3)], stored, 0);

        let rows: Vec<_> = tables.iter().map(|it| (it.state.as_str(), it.last_change_ms, it.marks.len())).collect();
        assert_eq!(rows, [("waiting", Some(3), 1), (INACTIVE, None, 1)]);
    }

    #[test]
    fn gap_is_not_called_a_table_and_says_how_to_dismiss_it() {
        let mut marks = marks(1);
        marks.values_mut().flatten().for_each(|mark| mark.cause = Some(MarkCause::DeletedRecords.name().into()));

        let message = &conditions(&marks)[0].message;
        assert!(message.starts_with("t000: ") && message.contains("--dismiss-all"), "{message}");
    }

    #[test]
    fn old_verification_is_shown_only_for_a_listed_table() {
        let verified =
            |(name, time_ms): (&str, i64)| (name.to_owned(), LastVerification { time_ms, ..Default::default() });
        let stored = StoredTables {
            marks: Marks::new(),
            requests: [(None, 1), (Some("requested".to_owned()), 2)].into(),
            verifications: [("dropped", 0), ("recent", 1), ("requested", 0)].map(verified).into(),
        };

        let tables = merge(Vec::new(), stored, VERIFICATION_LISTED_MS);

        let rows: Vec<_> =
            tables.iter().map(|it| (&*it.name, it.copy_requested_ms, it.verification.is_some())).collect();
        assert_eq!(rows, [("recent", Some(1), true), ("requested", Some(2), true)]);
    }

    #[test]
    fn copy_is_suggested_only_if_it_helps_and_is_not_requested() {
        let requests = RequestTimes::from([(Some("t000".to_owned()), 1)]);

        assert_eq!(to_copy(&marks(2), &requests, true), ["t001"]);
        assert!(to_copy(&marks(2), &requests, false).is_empty());
    }

    #[test]
    fn conditions_are_bounded() {
        let conditions = conditions(&marks(1000));

        assert_eq!(conditions.len(), DESCRIBED_TABLES_MAX + 1);
        assert_eq!(conditions[0].message, "table t000: truncated");
        assert!(conditions[DESCRIBED_TABLES_MAX].message.ends_with("t104, ..."));
    }
}
