//! Tells a connection test what a sink would do with the tables that its target has already.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use connect_api::ConnectionTest;
use connect_copy::sink_settings::{DELETE_STALE_ROWS, OTHER_COPY_CHECK};

use crate::state::TargetName;
use crate::take_over::TakeOver;

const SUBJECT: &str = "tables";

/// The number of tables that a finding names.
const NAMES_MAX: usize = 20;
/// The number of tables that a remedy spells out.
const ENTRIES_MAX: usize = 500;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Own,
    Merged,
    TakenOver,
    Foreign,
    /// This other sink writes it.
    InUse(String),
}

pub struct ExistingTables<'a> {
    test: &'a ConnectionTest,
    take_over: &'a TakeOver,
    deletes_stale_rows: bool,
    tables: BTreeMap<Verdict, Vec<String>>,
}

impl<'a> ExistingTables<'a> {
    pub fn new(test: &'a ConnectionTest, take_over: &'a TakeOver, deletes_stale_rows: bool) -> Self {
        ExistingTables { test, take_over, deletes_stale_rows, tables: BTreeMap::new() }
    }

    /// `sinks` are the other sinks that have positions for the table. `is_own` says whose its contents are, and is `None` if it has none.
    pub fn add<'s>(&mut self, table: &TargetName, sinks: impl Iterator<Item = &'s str>, is_own: Option<bool>) {
        let mut sinks = sinks.peekable();
        let has_other_sink = sinks.peek().is_some();
        let running = sinks.find(|sink| self.test.other_sinks().iter().any(|other| other == sink));

        let verdict = match (running, is_own) {
            (None, None) => return,
            _ if !self.deletes_stale_rows => Verdict::Merged,
            (Some(sink), _) => Verdict::InUse(sink.to_owned()),
            (None, Some(true)) => Verdict::Own,
            (None, Some(false)) if self.take_over.includes_table_of(table, has_other_sink) => Verdict::TakenOver,
            (None, Some(false)) => Verdict::Foreign,
        };
        self.tables.entry(verdict).or_default().push(table.to_string());
    }

    pub fn report(self) {
        let ExistingTables { test, take_over, .. } = self;

        for (verdict, names) in &self.tables {
            let tables = list(names);

            match verdict {
                Verdict::Own => test.passed(SUBJECT, format!("these have this copy's own rows: {tables}")),
                Verdict::Merged => {
                    let message = format!("these also have rows from elsewhere: {tables}");
                    test.warning(SUBJECT, DELETE_STALE_ROWS, message, "Rows with the same key are overwritten.");
                }
                Verdict::TakenOver => {
                    let message = format!("these are taken over: {tables}");
                    test.warning(SUBJECT, take_over.setting, message, "Their present rows are replaced.");
                }
                Verdict::Foreign => {
                    let entries = if names.len() <= ENTRIES_MAX { names.join(",") } else { "TABLES".to_owned() };
                    let message = format!("these have rows that this copy has not written: {tables}");
                    test.failed(SUBJECT, take_over.setting, message, format!("{}.", take_over.remedy(&entries)));
                }
                Verdict::InUse(sink) => {
                    let message = format!("these belong to another copy, whose sink is {sink}: {tables}");
                    let remedy = "Choose another target or schema, or end that copy first.";
                    test.failed(OTHER_COPY_CHECK, take_over.setting, message, remedy);
                }
            }
        }
    }
}

/// Names the tables for which a test had no time.
pub fn report_unchecked(test: &ConnectionTest, take_over: &TakeOver, tables: &BTreeSet<impl Display>) {
    if !tables.is_empty() {
        let names: Vec<String> = tables.iter().map(ToString::to_string).collect();
        let message = format!("these were not checked for rows in time: {}", list(&names));

        test.warning(SUBJECT, take_over.setting, message, "One with rows from elsewhere will wait untouched.");
    }
}

fn list(names: &[String]) -> String {
    match names.split_at(names.len().min(NAMES_MAX)) {
        (all, []) => all.join(", "),
        (first, others) => format!("{} and {} others", first.join(", "), others.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_of_a_running_sink_cannot_be_taken_over() {
        let test = ConnectionTest::default().with_other_sinks(vec!["running".to_owned()]);
        let table = TargetName { schema: None, name: "orders".to_owned() };
        let in_use = || Some(Verdict::InUse("running".to_owned()));

        for (entry, sink, is_own, expected) in [
            ("", "ended", None, None),
            ("", "ended", Some(true), Some(Verdict::Own)),
            ("", "ended", Some(false), Some(Verdict::Foreign)),
            ("orders", "ended", Some(false), Some(Verdict::TakenOver)),
            ("*", "ended", Some(false), Some(Verdict::Foreign)),
            ("orders", "running", Some(false), in_use()),
            ("orders", "running", None, in_use()),
        ] {
            let take_over = TakeOver { entries: vec![entry.to_owned()], ..TakeOver::default() };
            let mut tables = ExistingTables::new(&test, &take_over, true);
            tables.add(&table, [sink].into_iter(), is_own);

            assert_eq!(tables.tables.into_keys().next(), expected, "{entry} {sink} {is_own:?}");
        }
    }
}
