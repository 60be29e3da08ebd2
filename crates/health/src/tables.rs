//! Combines what the tasks of a connector report about tables with the stored marks.

use std::collections::BTreeMap;

use connect_api::{Remedy, TableState};
use connect_rest_model::{ConditionSeverity, ConditionView, TableMark, TableView};

/// The state of a table that no running task reports.
pub const INACTIVE: &str = "inactive";

/// How many marked tables get a condition of their own.
const DESCRIBED_TABLES_MAX: usize = 5;

/// How many further marked tables are named in one condition.
const NAMED_TABLES_MAX: usize = 100;

/// If several tasks report a table, the last of their states in this list applies.
const STATES: [TableState; 5] =
    [TableState::Streaming, TableState::Pending, TableState::Copying, TableState::NotCaptured, TableState::Waiting];

/// The marks of a connector by table.
pub type Marks = BTreeMap<String, Vec<TableMark>>;

/// Returns one row for each table, sorted by name.
pub fn merge(reported: Vec<TableView>, marks: Marks) -> Vec<TableView> {
    let mut tables: BTreeMap<String, TableView> = BTreeMap::new();

    for mut table in reported {
        if let Some(other) = tables.remove(&table.name) {
            table = combine(other, table);
        }
        tables.insert(table.name.clone(), table);
    }

    for (name, marks) in marks {
        let inactive = TableView { name: name.clone(), state: INACTIVE.to_owned(), ..TableView::default() };
        tables.entry(name).or_insert(inactive).marks = marks;
    }

    tables.into_values().collect()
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
        conditions.push(warning(format!("table {name}: {}", messages.join("; ")), marks.iter()));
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
        let mark = TableMark { difference: "extra_rows".into(), message: "truncated".into(), since_ms: 7 };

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

        let tables = merge(vec![table("streaming", 1), table("waiting", 2), table("copying", 3)], marks(2));

        let rows: Vec<_> = tables.iter().map(|it| (it.state.as_str(), it.last_change_ms, it.marks.len())).collect();
        assert_eq!(rows, [("waiting", Some(3), 1), (INACTIVE, None, 1)]);
    }

    #[test]
    fn conditions_are_bounded() {
        let conditions = conditions(&marks(1000));

        assert_eq!(conditions.len(), DESCRIBED_TABLES_MAX + 1);
        assert_eq!(conditions[0].message, "table t000: truncated");
        assert!(conditions[DESCRIBED_TABLES_MAX].message.ends_with("t104, ..."));
    }
}
