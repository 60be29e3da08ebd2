//! Finds out what the sink knew about a table before its partition got a new state.

use connect_api::TopicPartition;
use connect_change_events::{SourceTable, Stamp};

use super::Replica;
use super::shape_memos::KnownShape;
use crate::state::{Facts, History, State, Table};
use crate::store::{Failure, Store};

/// What a stored row of another partition says about a table.
struct Writer {
    connector: String,
    history: History,
    embedded_store: Option<u32>,
    table: Table,
}

impl Writer {
    /// Returns whether the table has no rows from elsewhere. `offsets` is the sum for all its writers.
    fn is_sole_writer(&self, offsets: i64) -> bool {
        let table = &self.table;

        !table.is_foreign
            && !table.is_shared
            && offsets - table.next_offset.rounded_up() <= table.other_offsets.unwrap_or(0)
    }

    /// Returns whether it has seen the table empty, or has removed all other rows.
    fn has_written_all_rows(&self) -> bool {
        let table = &self.table;
        let is_copied_again = table.last_copy.is_some() && table.recopy.is_none() && !table.is_abandoned;

        self.history == History::New || is_copied_again
    }

    /// A managed copy replaces any ended copy of its name. The writer may still run if both its store and its server are
    /// others.
    fn precedes_managed_copy(&self, embedded_store: Option<u32>, stamp: Option<Stamp>) -> bool {
        let has_same_store = embedded_store.is_some() && self.embedded_store == embedded_store;
        let ids = self.table.source_id.zip(stamp.and_then(|stamp| stamp.source_id));

        has_same_store || ids.is_none_or(|(earlier, current)| earlier.is_related_to(&current))
    }

    /// An unmanaged copy keeps the rows of an ended one, and only continues itself after the loss of its store.
    fn is_same_copy(&self, embedded_store: Option<u32>, stamp: Option<Stamp>) -> bool {
        let is_store_lost =
            self.embedded_store.zip(embedded_store).is_some_and(|(earlier, current)| earlier != current);
        let ids = self.table.source_id.zip(stamp.and_then(|stamp| stamp.source_id));
        let has_same_source = ids.is_some_and(|(earlier, current)| earlier.is_same_as(&current));

        is_store_lost && has_same_source && self.has_written_all_rows() && !self.table.is_partial
    }
}

/// An earlier state of a table, whose rows the sink takes over.
pub(super) struct Predecessor {
    pub table: Table,
    /// The sum of the offsets that all other rows have for the table.
    pub other_offsets: i64,
}

impl<S: Store> Replica<S> {
    /// Returns what an earlier sink of the same name knew about a table with rows, if this one takes them over.
    pub(super) async fn find_predecessor(
        &mut self,
        name: &TopicPartition,
        source: SourceTable<'_>,
        stamp: Option<Stamp>,
        facts: &Facts,
    ) -> Result<Option<Predecessor>, Failure> {
        let State { history, embedded_store, .. } = self.progress(name).state;
        let is_managed = self.settings.follows_shapes;

        // Without a complete repeated copy, it is better to look for the rows' keys in the snapshot.
        let gets_all_rows = stamp.is_some_and(|it| it.copies_automatically && !it.is_partial && !it.is_filtered);
        let may_continue = embedded_store.is_some() && gets_all_rows && !self.settings.may_miss_records;

        if history != History::New || !(is_managed || (may_continue && self.settings.repairs_automatically)) {
            return Ok(None);
        }

        let writers = self.other_writers(name, facts).await?;
        let other_offsets = writers.iter().map(|writer| writer.table.next_offset.rounded_up()).sum();

        let is_predecessor = |writer: &Writer| {
            let is_accepted = match is_managed {
                true => writer.precedes_managed_copy(embedded_store, stamp),
                false => writer.is_same_copy(embedded_store, stamp),
            };
            is_accepted && self.has_names_of(writer, source) && writer.is_sole_writer(other_offsets)
        };

        let latest = writers.into_iter().rfind(is_predecessor);
        Ok(latest.map(|writer| Predecessor { table: writer.table, other_offsets }))
    }

    /// Returns the last shape of a table that the sink has written before, but that its state lacks.
    pub(super) async fn recall_shape(
        &mut self,
        name: &TopicPartition,
        source: SourceTable<'_>,
        facts: &Facts,
    ) -> Result<Option<KnownShape>, Failure> {
        let history = self.progress(name).state.history;
        if history == History::New {
            return Ok(None);
        }

        let mut known = self.partitions[name].shapes.find(source, facts).cloned();

        // Version 0.5 has written no memo, but the row of a deleted topic remains.
        if known.is_none() && history == History::Incomplete && self.settings.follows_shapes {
            let writers = self.other_writers(name, facts).await?;
            let mut earlier = writers.iter().rev().filter(|writer| self.has_names_of(writer, source));

            known = earlier.find_map(|writer| KnownShape::of(&writer.table));
        }
        Ok(known)
    }

    fn has_names_of(&self, writer: &Writer, source: SourceTable<'_>) -> bool {
        writer.connector == self.settings.connector && writer.table.source.as_table() == source
    }

    /// Returns what the rows of other partitions and sinks say about a table, oldest first.
    async fn other_writers(&mut self, name: &TopicPartition, facts: &Facts) -> Result<Vec<Writer>, Failure> {
        let mention = serde_json::Value::from(&*facts.name).to_string();

        let mut rows = self.store.read().await?;
        rows.retain(|row| row.id != self.partitions[name].id && row.state.contains(&mention));

        let mut writers = Vec::new();
        for row in rows {
            let Some(State { history, embedded_store, tables, .. }) = State::decode(&row.state) else { continue };

            for table in tables.into_iter().filter(|table| table.facts.as_ref() == Some(facts)) {
                writers.push(Writer { connector: row.connector.clone(), history, embedded_store, table });
            }
        }

        writers.sort_by_key(|writer| writer.table.stream.next());
        Ok(writers)
    }
}
