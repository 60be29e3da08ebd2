//! Reads from the stored positions which sinks have written a table.

use std::collections::BTreeMap;

use connect_change_events::SourceTable;

use crate::state::{Facts, History, State, Table};
use crate::store::Row;

/// What one stored row says about a table.
pub(crate) struct Writer {
    connector: String,
    history: History,
    pub embedded_store: Option<u32>,
    pub table: Table,
}

impl Writer {
    /// Returns whether it has seen the table empty or has removed all other rows, and no other sink has written since.
    /// `offsets` is the sum for all writers of the table.
    fn has_written_all_rows(&self, offsets: i64) -> bool {
        let table = &self.table;
        let is_copied_again = table.last_copy.is_some() && table.backfill.is_none() && !table.is_abandoned;
        let has_others = table.is_foreign
            || table.is_shared
            || offsets - table.next_offset.rounded_up() > table.other_offsets.unwrap_or(0);

        (self.history == History::New || is_copied_again) && !has_others
    }
}

/// The writers of each table, oldest first.
pub struct Writers(BTreeMap<Facts, Vec<Writer>>);

impl Writers {
    pub fn new(rows: &[Row]) -> Writers {
        let mut by_table: BTreeMap<Facts, Vec<Writer>> = BTreeMap::new();

        for row in rows {
            let Some(State { history, embedded_store, tables, .. }) = State::decode(&row.state) else { continue };

            for table in tables {
                let Some(facts) = table.facts.clone() else { continue };
                let writer = Writer { connector: row.connector.clone(), history, embedded_store, table };

                by_table.entry(facts).or_default().push(writer);
            }
        }

        by_table.values_mut().for_each(|writers| writers.sort_by_key(|writer| writer.table.stream.next()));
        Writers(by_table)
    }

    /// Returns the names of the sinks that have a position for a table.
    pub fn sinks(&self, table: &Facts) -> impl Iterator<Item = &str> {
        self.of(table).iter().map(|writer| writer.connector.as_str())
    }

    /// Returns whether a sink of this name has written all rows of a table from this source table.
    pub fn attributes_to(&self, table: &Facts, sink: &str, source: SourceTable<'_>) -> bool {
        self.owners(table, sink, source).next().is_some()
    }

    /// Returns the writers that [`Writers::attributes_to`] accepts, latest first.
    pub(crate) fn owners(&self, table: &Facts, sink: &str, source: SourceTable<'_>) -> impl Iterator<Item = &Writer> {
        let offsets = self.offsets(table);

        self.named(table, sink, source).filter(move |writer| writer.has_written_all_rows(offsets))
    }

    /// Returns the writers with these names, latest first.
    pub(crate) fn named(&self, table: &Facts, sink: &str, source: SourceTable<'_>) -> impl Iterator<Item = &Writer> {
        self.of(table).iter().rev().filter(move |it| it.connector == sink && it.table.source.as_table() == source)
    }

    /// Returns the source tables from which a sink has written a table.
    pub(crate) fn sources(&self, table: &Facts, sink: &str) -> impl Iterator<Item = SourceTable<'_>> {
        self.of(table).iter().filter(move |it| it.connector == sink).map(|it| it.table.source.as_table())
    }

    pub(crate) fn offsets(&self, table: &Facts) -> i64 {
        self.of(table).iter().map(|writer| writer.table.next_offset.rounded_up()).sum()
    }

    fn of(&self, table: &Facts) -> &[Writer] {
        self.0.get(table).map_or(&[], Vec::as_slice)
    }
}
