//! Decides what a change to a table's definition means for a copy of the table. This module does no I/O: where only the
//! rows can tell, it returns a SQL condition.

use connect_api::tables::Difference::{self, ExtraRows, MissingRows, WrongValues};

use super::memo::Memo;
use super::samples::Samples;
use super::shape::{ColumnShape, Shape};
use crate::connector::incremental::{MvccSnapshot, is_before};
use crate::stream::identifier;

/// The number of rows that are searched for one that is older than the capture of its table. Such rows come first.
const SEARCHED_ROWS_MAX: usize = 100_000;

const NEW_KEY: &str = "its primary key was changed, and earlier rows were sent with the old key";

const INT8: u32 = 20;
const INT2: u32 = 21;
const INT4: u32 = 23;
const TEXT: u32 = 25;
const VARCHAR: u32 = 1043;
const NUMERIC: u32 = 1700;

/// A way in which a copy may differ from its table.
#[derive(Debug)]
pub(super) struct Finding {
    pub difference: Difference,
    pub cause: String,
    /// A SQL condition that is true if the copy differs. `None` if that is certain.
    pub condition: Option<String>,
    /// The partition whose truncation is the cause.
    pub truncated_part: Option<u32>,
    /// Whether the table is new to consumers, and a backfill would give them no row twice.
    pub is_unsent: bool,
}

/// The circumstances of a comparison.
pub(super) struct Scope<'a> {
    pub publishes_truncate: bool,
    /// Whether the settings ask for the rows that a table had before it was captured.
    pub wants_old_rows: bool,
    /// The transactions that have been streamed.
    pub streamed: &'a MvccSnapshot,
}

struct Comparison<'a> {
    memo: &'a mut Memo,
    samples: &'a Samples,
    new: &'a Shape,
    findings: Vec<Finding>,
}

/// Updates the memo to the table's new shape, and returns what a copy has missed.
pub(super) fn compare(memo: &mut Memo, samples: &Samples, new: &Shape, scope: &Scope<'_>) -> Vec<Finding> {
    let old = memo.shape.replace(new.clone());
    let mut comparison = Comparison { memo, samples, new, findings: vec![] };

    match &old {
        Some(old) if old.oid == new.oid => comparison.check_known_table(old, scope),
        _ => comparison.check_new_table(old.is_some(), scope),
    }

    let Comparison { memo, findings, .. } = comparison;
    (memo.first_row, memo.covered_commits) = (None, None);
    memo.filled_parts.retain(|oid| new.parts.contains_key(oid));
    memo.unread_parts.retain(|oid| new.parts.get(oid).is_some_and(|part| !part.is_unpublished));
    memo.truncated_parts.retain(|oid| memo.unread_parts.contains(oid));
    if old.as_ref() != Some(new) {
        (memo.was_truncated, memo.snapshot_lsn) = (false, None);
        memo.former_columns.extend(memo.sent_columns.iter().filter(|name| !new.has_column(name)).cloned());
        memo.awaited_columns.retain(|name| new.has_column(name));
        memo.omitted_columns.retain(|name| new.has_column(name));
    }
    findings
}

impl Comparison<'_> {
    fn add(&mut self, difference: Difference, cause: impl Into<String>, condition: Option<String>) {
        self.findings.push(Finding {
            difference,
            cause: cause.into(),
            condition,
            truncated_part: None,
            is_unsent: false,
        });
    }

    fn check_new_table(&mut self, is_recreated: bool, scope: &Scope<'_>) {
        let new = self.new;
        let first_row = self.memo.first_row.clone().filter(|row| row.oid == new.oid);

        if self.memo.has_rows && first_row.is_none() {
            let event = if is_recreated { "was replaced by another table" } else { "was not captured for a while" };
            self.add(ExtraRows, format!("it {event}, and its earlier rows got no delete events"), None);
        }

        if scope.wants_old_rows {
            let is_old = scope.streamed.row_condition(first_row.as_ref().map(|row| row.transaction));
            let condition = among_first_rows(&source(new), &is_old);

            self.findings.push(Finding {
                difference: MissingRows,
                cause: "the rows that it had before it was captured were not sent".to_owned(),
                condition: Some(condition),
                truncated_part: None,
                is_unsent: !self.memo.has_rows || (first_row.is_some() && !new.key.is_empty()),
            });
        }

        if first_row.as_ref().is_some_and(|row| !new.key.is_empty() && !row.has_key_of(new)) {
            self.add(ExtraRows, NEW_KEY, None);
        }

        let Some(first_row) = first_row.filter(|row| !row.follows(None, new)) else { return };
        let is_rewritten = new.parts.iter().any(|(oid, part)| part.file != *oid);
        let has_lost_column = self.memo.sent_columns.iter().any(|name| !new.has_column(name));

        for column in new.columns.iter().filter(|column| !is_before(column.version, first_row.transaction)) {
            self.check_added_column(column, is_rewritten || has_lost_column);
        }
    }

    fn check_known_table(&mut self, old: &Shape, scope: &Scope<'_>) {
        let new = self.new;

        // Splitting a table, or undoing that, moves it to another publication without a gap.
        let has_entries = old.membership.is_some() && new.membership.is_some() && old.is_split == new.is_split;
        if has_entries && old.membership != new.membership {
            self.add(MissingRows, "it left the publication for a while, or its entry there was changed", None);
        }

        self.check_parts(old, scope);

        let are_all_rows_newer = self.memo.first_row.as_ref().is_some_and(|row| row.follows(Some(old), new));
        if !self.memo.has_rows || old == new {
            return;
        }

        if old.key != new.key && !self.memo.first_row.as_ref().is_some_and(|row| row.has_key_of(new)) {
            self.add(ExtraRows, NEW_KEY, None);
        }
        for column in &new.columns {
            let before = old.column(column.number).filter(|before| before.type_oid == column.type_oid);
            if before.is_some_and(|before| before.labels.iter().any(|label| !column.labels.contains(label))) {
                self.add(WrongValues, format!("an enum value of the column {} was renamed", column.name), None);
            }
        }
        if !are_all_rows_newer {
            self.check_columns(old);
        }
    }

    fn check_parts(&mut self, old: &Shape, scope: &Scope<'_>) {
        let new = self.new;

        for oid in self.memo.filled_parts.clone() {
            let cause = "a partition was detached or dropped, and its rows got no delete events";
            match (old.parts.get(&oid), new.parts.get(&oid)) {
                (Some(before), after) if after.map(|part| part.attached_by()) != Some(before.attached_by()) => {
                    self.add(ExtraRows, format!("{cause}: {}", before.name), None);
                }
                (None, None) => {
                    let is_gone = format!("NOT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhrelid = {oid})");
                    self.add(ExtraRows, cause, Some(is_gone));
                }
                _ => {}
            }
        }

        for (oid, part) in &new.parts {
            let before = old.parts.get(oid).filter(|before| before.attached_by() == part.attached_by());

            if old.is_split || new.is_split {
                if !part.is_unpublished && before.is_none_or(|before| part.has_gap_since(before)) {
                    self.on_published_part(*oid, before.is_some());
                }
            } else if let (None, Some((transaction, command))) = (before, part.attached) {
                let is_old = format!(
                    "age(xmin) NOT BETWEEN 0 AND age('{transaction}'::xid) \
                     OR xmin = '{transaction}'::xid AND cmin::text::int8 < {command}"
                );
                let cause = format!("the partition {} was attached with rows that were not sent", part.name);
                self.add(MissingRows, cause, Some(among_first_rows(&part.name, &is_old)));
            }

            // The server never publishes the truncation of a partition under the name of its root.
            let can_lose_rows = match new.is_partitioned() {
                true => self.memo.filled_parts.contains(oid),
                false => self.memo.has_rows && !scope.publishes_truncate,
            };
            let has_new_file = part.file != before.map_or(*oid, |before| before.file);
            if can_lose_rows && has_new_file && !self.memo.was_truncated {
                // `VACUUM FULL` keeps rows that are older than the file, and a rewrite makes them as old as a column.
                let has_survivor = format!(
                    "EXISTS (SELECT FROM ONLY {} WHERE age(xmin) NOT BETWEEN 0 AND \
                     (SELECT age(c.xmin) FROM pg_catalog.pg_class c WHERE c.oid = {oid}) OR {})",
                    part.name,
                    is_untouched(new)
                );
                self.findings.push(Finding {
                    is_unsent: false,
                    difference: ExtraRows,
                    cause: format!("{} was truncated, and its rows got no delete events", part.name),
                    condition: Some(format!("NOT {has_survivor}")),
                    truncated_part: new.is_partitioned().then_some(*oid),
                });
            }
        }
    }

    /// Handles a partition of a split table that something other than the backfill has published.
    fn on_published_part(&mut self, oid: u32, was_unpublished: bool) {
        self.memo.unread_parts.insert(oid);

        // The rows may have been streamed only since then, but the catalog does not show that.
        if was_unpublished && self.memo.filled_parts.contains(&oid) {
            self.add(ExtraRows, "a partition was not published for a while, so it may have lost rows", None);
        }
    }

    fn check_columns(&mut self, old: &Shape) {
        let new = self.new;
        let is_rewritten =
            new.parts.iter().any(|(oid, part)| part.file != old.parts.get(oid).map_or(*oid, |it| it.file));

        // Events may have had columns that came and went between two catalog checks.
        let mut sent_columns = self.memo.sent_columns.difference(&self.memo.former_columns);
        let has_unseen_name = sent_columns.any(|name| !old.has_column(name) && !new.has_column(name));
        let seen_drops = old.columns.iter().filter(|column| new.column(column.number).is_none()).count();
        let has_unseen_drop = new.dropped_columns > old.dropped_columns + seen_drops;

        for column in &new.columns {
            let name = &column.name;
            let is_sent = self.memo.sent_columns.contains(name);

            match old.column(column.number) {
                Some(before) if before.name != *name => {
                    self.add(WrongValues, format!("the column {} was renamed to {name}", before.name), None);
                }
                Some(before) if before.version == column.version => {}
                Some(_) if has_unseen_name => {
                    self.add(WrongValues, format!("the column {name} may have had another name for a while"), None);
                }
                Some(before) if is_rewritten => self.check_rewritten_column(before, column),
                // A sink's cast could depend on its time zone.
                Some(before) if self.memo.layout.is_some() && before.type_oid != column.type_oid => {
                    if ![before, column].iter().all(|it| matches!(it.type_oid, TEXT | VARCHAR)) {
                        self.add(WrongValues, format!("the column {name} got another type"), None);
                    }
                }
                Some(_) => {}
                None if column.number <= old.last_column => {
                    self.add(WrongValues, format!("earlier rows were sent without the column {name}"), None);
                }
                None if is_sent && (old.has_column(name) || self.memo.former_columns.contains(name)) => {
                    self.add(WrongValues, format!("the column {name} was dropped and added again"), None);
                }
                None if is_sent && has_unseen_drop && !has_unseen_name => {
                    self.add(WrongValues, format!("the column {name} may have been dropped and added again"), None);
                }
                None => self.check_added_column(column, is_rewritten || has_unseen_name),
            }
        }
    }

    /// `may_have_values` means that rows may have got a value in another way than by an event or a constant default.
    fn check_added_column(&mut self, column: &ColumnShape, may_have_values: bool) {
        let name = &column.name;
        let cause = format!("earlier rows were sent without their values of the new column {name}");
        let is_filled = self.memo.filled_columns.remove(name);

        if may_have_values {
            let (source, is_untouched) = (source(self.new), is_untouched(self.new));
            let has_value = format!("pg_catalog.num_nulls({}) = 0", identifier(name));
            let condition = format!("EXISTS (SELECT FROM {source} WHERE {is_untouched} AND {has_value})");
            self.add(WrongValues, cause, Some(condition));
        } else if column.has_initial_value && !self.memo.sent_columns.contains(name) {
            self.memo.awaited_columns.insert(name.clone());
        } else if column.has_initial_value && !is_filled {
            self.add(WrongValues, cause, None);
        }
    }

    fn check_rewritten_column(&mut self, before: &ColumnShape, column: &ColumnShape) {
        let (source, is_untouched) = (source(self.new), is_untouched(self.new));
        let is_intact = |(key, value): &(String, String)| {
            format!("EXISTS (SELECT FROM {source} WHERE {key} AND ({value} OR NOT {is_untouched}))")
        };

        let samples = if looks_harmless(before, column) { self.samples.conditions(column) } else { vec![] };
        let are_intact: Vec<String> = samples.iter().map(is_intact).collect();
        let has_changed =
            if samples.is_empty() { "true".to_owned() } else { format!("NOT ({})", are_intact.join(" AND ")) };

        // Later updates repair the values of a row, but do not remove its old key.
        let cause = format!("the column {} was rewritten, which can change its values without events", column.name);
        if self.new.key.contains(&column.number) {
            self.add(ExtraRows, cause.clone(), Some(has_changed.clone()));
        }

        let untouched_rows = format!("SELECT FROM {source} WHERE {is_untouched}");
        let mut condition = format!("{has_changed} AND EXISTS ({untouched_rows})");

        // The samples cannot rule out a `USING` clause that changes only other rows.
        if (before.type_oid, before.modifier) != (column.type_oid, column.modifier) {
            condition = format!("{condition} OR EXISTS ({untouched_rows} OFFSET {})", self.samples.row_count());
        }
        self.add(WrongValues, cause, Some(condition));
    }
}

/// Returns whether the change keeps all values, provided that it had no `USING` clause.
fn looks_harmless(old: &ColumnShape, new: &ColumnShape) -> bool {
    // A negative scale is stored in 11 bits, and so appears as more than the maximum of 1000.
    let scale = |column: &ColumnShape| (column.modifier - 4) & 0xffff;
    let keeps_scale = |digits| new.modifier < 0 || (digits..=1000).contains(&scale(new));

    if (old.type_oid, old.modifier) == (new.type_oid, new.modifier) {
        // Any rewrite stores the initial value in the rows, and removes it from the catalog.
        return old.options != new.options || old.has_initial_value;
    }
    match (old.type_oid, new.type_oid) {
        (INT2 | INT4 | INT8, INT2 | INT4 | INT8 | TEXT) | (VARCHAR, TEXT) => true,
        (INT2 | INT4 | INT8, NUMERIC) => keeps_scale(0),
        (NUMERIC, NUMERIC) => keeps_scale(scale(old)),
        (VARCHAR, VARCHAR) => new.modifier < 0 || (0..new.modifier).contains(&old.modifier),
        _ => false,
    }
}

/// Returns the table as an item of a `FROM` clause.
pub(super) fn source(shape: &Shape) -> String {
    let only = if shape.is_partitioned() { "" } else { "ONLY " };

    format!("{only}{}.{}", identifier(&shape.schema), identifier(&shape.name))
}

/// Returns the condition for a row that has had no event since the table's columns were last altered.
fn is_untouched(shape: &Shape) -> String {
    format!(
        "(age(xmin) >= (SELECT min(age(a.xmin)) FROM pg_catalog.pg_attribute a WHERE a.attrelid = {} \
         AND age(a.xmin) >= 0))",
        shape.oid
    )
}

fn among_first_rows(source: &str, condition: &str) -> String {
    format!("EXISTS (SELECT FROM (SELECT xmin, cmin FROM {source} LIMIT {SEARCHED_ROWS_MAX}) r WHERE {condition})")
}

#[cfg(test)]
mod tests;
