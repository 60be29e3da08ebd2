//! Defines what the connector remembers about a table between runs.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use connect_copy::backfill::Lifecycle;
use serde::{Deserialize, Serialize};

use super::departures::Departure;
use super::layout::Layout;
use super::shape::Shape;
use crate::connector::incremental::is_before;
use crate::records::ValueRules;
use crate::{Column, Relation};

/// What consumers have received of a table. This is stored as JSON, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memo {
    /// The table at its last snapshot or catalog check. `None` if it was not captured then.
    pub shape: Option<Shape>,
    /// Whether the real memo was too large or is unreadable, so that the table has to be taken as it is.
    pub is_lost: bool,
    /// The fingerprint of a shape that was too large to store.
    pub lost_shape: Option<u64>,
    /// Whether a copy may have rows.
    pub has_rows: bool,
    /// Set if all of those rows were streamed after the last catalog check.
    pub first_row: Option<FirstRow>,
    /// The partitions of which a copy may have rows.
    pub filled_parts: BTreeSet<u32>,
    /// The published partitions whose earlier rows have not been sent, or are not durable yet.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unread_parts: BTreeSet<u32>,
    /// The unread partitions that were truncated, and that sinks have to empty before they are read.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub truncated_parts: BTreeSet<u32>,
    /// The partitions that may have sent a change without its old row, until their replica identities are fixed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub partial_parts: BTreeSet<u32>,
    /// Hashes of the keys of some rows that were too large to be sent.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_rows: BTreeSet<u64>,
    /// Whether a truncation was streamed that `shape` does not reflect yet.
    pub was_truncated: bool,
    /// The columns that a copy has.
    pub sent_columns: BTreeSet<String>,
    /// The new columns whose values in older rows a copy has too, usually from the default in their schema.
    pub filled_columns: BTreeSet<String>,
    /// The new columns that have a value in older rows, and that no event has had yet.
    pub awaited_columns: BTreeSet<String>,
    /// The dropped columns, whose values a copy keeps.
    pub former_columns: BTreeSet<String>,
    /// The columns that the last event omitted because of their types.
    pub omitted_columns: Vec<String>,
    /// Whether the table was marked for wrong values, other than for `awaited_columns`.
    pub has_wrong_values: bool,
    #[serde(flatten, with = "super::stored_lifecycle")]
    pub lifecycle: Lifecycle,
    /// The LSN from which changes follow the initial snapshot. `None` once the shape has changed.
    pub snapshot_lsn: Option<u64>,
    /// The commits that are streamed only to find deletes, because a repeated snapshot has their other changes.
    pub covered_commits: Option<Range<u64>>,
    /// The LSN of the last mark or change of shape. A truncation that is resent from before it repairs nothing.
    pub changed_at: u64,
    /// The rules with which the rows of a copy were sent, if they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<ValueRules>,
    /// Set only if the connector states shapes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// The tables that have left this name, until their events are durable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub departures: Vec<Departure>,
}

impl Memo {
    /// `names` has the new name of each column, or `None` if copies no longer have it.
    pub fn rename_columns(&mut self, names: &HashMap<&str, Option<&str>>) {
        let new_name = |old: &String| names.get(old.as_str()).copied().unwrap_or(Some(old)).map(str::to_owned);

        for columns in [&mut self.sent_columns, &mut self.filled_columns, &mut self.awaited_columns] {
            *columns = columns.iter().filter_map(new_name).collect();
        }
        self.omitted_columns = self.omitted_columns.iter().filter_map(new_name).collect();

        if let Some(rules) = &mut self.rules {
            rules.rename_columns(new_name);
        }

        // The next catalog check still counts a dropped column, but must not take a new one of its name for it.
        let rename = |name: &mut String| *name = new_name(name).unwrap_or_else(|| format!("{name} (dropped)"));

        if let Some(shape) = &mut self.shape {
            shape.columns.iter_mut().map(|column| &mut column.name).for_each(rename);
        }
        if let Some(row) = &mut self.first_row {
            row.columns.iter_mut().map(|column| &mut column.0).chain(&mut row.key).for_each(rename);
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FirstRow {
    /// The lowest transaction ID of any streamed row.
    pub transaction: u32,
    pub oid: u32,
    /// The name, type and modifier of each column.
    pub columns: Vec<(String, u32, i32)>,
    /// The names of the primary key's columns.
    pub key: Vec<String>,
}

impl FirstRow {
    pub fn new(relation: &Relation, transaction: u32) -> FirstRow {
        let columns = relation.columns.iter();
        let is_key = |column: &&Column| column.details.as_ref().is_some_and(|it| it.primary_key_position.is_some());

        FirstRow {
            transaction,
            oid: relation.id,
            key: columns.clone().filter(is_key).map(|column| column.name.clone()).collect(),
            columns: columns.map(|column| (column.name.clone(), column.type_oid, column.modifier)).collect(),
        }
    }

    pub fn has_key_of(&self, shape: &Shape) -> bool {
        shape.columns.iter().all(|column| shape.key.contains(&column.number) == self.key.contains(&column.name))
    }

    /// Returns whether the row was written after the last change to the columns of `new`.
    pub fn follows(&self, old: Option<&Shape>, new: &Shape) -> bool {
        let fits = |shape: &Shape| {
            let mut columns = shape.columns.iter();
            columns.all(|column| self.columns.contains(&(column.name.clone(), column.type_oid, column.modifier)))
        };

        // Within one transaction, only the row's columns show what came first.
        let shows_change = old.is_none_or(|old| !fits(old) || old.columns.len() < new.columns.len());
        let is_earlier =
            |version| is_before(version, self.transaction) || (version == self.transaction && shows_change);

        fits(new) && new.columns.iter().all(|column| is_earlier(column.version))
    }
}
