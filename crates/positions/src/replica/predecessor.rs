//! Finds out what the sink knew about a table before its partition got a new state.

use connect_api::{ConnectError, TopicPartition};
use connect_change_events::{SourceTable, Stamp};

use super::Replica;
use super::shape_memos::KnownShape;
use crate::state::{Facts, History, State, Table, TargetName};
use crate::store::{Failure, FailureKind, Store};
use crate::writers::{Writer, Writers};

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
        if history != History::New {
            return Ok(None);
        }

        // A writer of the same name may still run if both its store and its server are others.
        let has_ended = |writer: &&Writer| {
            let has_same_store = embedded_store.is_some() && writer.embedded_store == embedded_store;
            let ids = writer.table.source_id.zip(stamp.and_then(|stamp| stamp.source_id));

            has_same_store || ids.is_none_or(|(earlier, current)| earlier.is_related_to(&current))
        };

        let writers = self.other_writers(name, facts).await?;
        let latest = writers.owners(facts, &self.settings.connector, source).find(has_ended);

        Ok(latest.map(|writer| Predecessor { table: writer.table.clone(), other_offsets: writers.offsets(facts) }))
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

            known = writers.named(facts, &self.settings.connector, source).find_map(|it| KnownShape::of(&it.table));
        }
        Ok(known)
    }

    /// Returns whether the settings hand over a table with rows from elsewhere.
    pub(super) async fn may_take_over(
        &mut self,
        name: &TopicPartition,
        table: &TargetName,
        facts: &Facts,
    ) -> Result<bool, Failure> {
        let writers = self.other_writers(name, facts).await?;
        let has_other_sink = writers.sinks(facts).any(|sink| sink != self.settings.connector);

        Ok(self.settings.take_over.includes_table_of(table, has_other_sink))
    }

    /// Makes a table with rows from elsewhere wait. Taking it over would not help if this sink fills it from another table.
    pub(super) async fn refusal(
        &mut self,
        name: &TopicPartition,
        table: &TargetName,
        facts: &Facts,
        source: SourceTable<'_>,
    ) -> Failure {
        let writers = match self.other_writers(name, facts).await {
            Ok(writers) => writers,
            Err(failure) => return failure,
        };

        match writers.sources(facts, &self.settings.connector).find(|other| *other != source) {
            Some(other) => {
                let message =
                    format!("{table} has the rows of the source's table {other}. Drop it, or choose another name");

                Failure::new(FailureKind::Blocked, ConnectError::config(message))
            }
            None => self.settings.take_over.refusal(table),
        }
    }

    /// Returns what the rows of other partitions and sinks say about a table.
    async fn other_writers(&mut self, name: &TopicPartition, facts: &Facts) -> Result<Writers, Failure> {
        let mention = serde_json::Value::from(&*facts.name).to_string();

        let mut rows = self.store.read().await?;
        rows.retain(|row| row.id != self.partitions[name].id && row.state.contains(&mention));

        Ok(Writers::new(&rows))
    }
}
