//! Finds out what the sink knew about a table before its partition got a new state.
//!
//! A state starts empty for a new topic, after a change of the offsets, and if the target has lost the row. The table's
//! last shape has to outlast all of these. The sink compares it with the next stated one, to find the columns that the
//! source has excluded, dropped or renamed in records that the sink never got.

use std::sync::Arc;

use connect_api::TopicPartition;
use connect_change_events::SourceTable;
use serde::{Deserialize, Serialize};

use super::Replica;
use crate::alteration::AppliedShape;
use crate::state::{Facts, History, SourceName, Table};
use crate::store::{Failure, Store};

/// The last shapes of a partition's tables. This is a stored format, so a new field needs a default.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ShapeMemo {
    tables: Vec<KnownShape>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KnownShape {
    source: SourceName,
    facts: Facts,
    /// The run and the sequence of an event that follows the one with this shape.
    pub precedes: (u64, u64),
    pub shape: Arc<AppliedShape>,
}

impl KnownShape {
    fn of(table: &Table) -> Option<KnownShape> {
        // Partitions and enum labels change often, and could exceed the size of a memo.
        let shape = AppliedShape::clone(table.shape.as_ref()?);
        let shape = AppliedShape { enums: Vec::new(), partitions: Vec::new(), fingerprint: 0, ..shape };

        Some(KnownShape {
            source: table.source.clone(),
            facts: table.facts.clone()?,
            precedes: table.shape_precedes.unwrap_or(table.stream.next()),
            shape: Arc::new(shape),
        })
    }

    fn describes(&self, facts: &Facts, shape: &AppliedShape) -> bool {
        let known = &self.shape;

        self.facts == *facts
            && known.layout == shape.layout
            && known.columns == shape.columns
            && known.constraints == shape.constraints
    }
}

impl ShapeMemo {
    pub fn decode(memo: Option<&String>) -> ShapeMemo {
        memo.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    pub fn encode(&self) -> Option<String> {
        (!self.tables.is_empty()).then(|| serde_json::to_string(self).expect("JSON can have numbers as keys"))
    }

    /// Takes the tables of a committed state, and returns whether the memo has changed. It keeps any other table.
    pub fn update(&mut self, tables: &[Table]) -> bool {
        let mut has_changed = false;

        for table in tables {
            let known = self.tables.iter().find(|known| known.source == table.source);
            let is_outdated = match (&table.facts, &table.shape) {
                (Some(facts), Some(shape)) => known.is_none_or(|known| !known.describes(facts, shape)),
                _ => table.is_absent && known.is_some(),
            };

            if is_outdated {
                self.tables.retain(|known| known.source != table.source);
                self.tables.extend(KnownShape::of(table));
                has_changed = true;
            }
        }
        has_changed
    }
}

impl<S: Store> Replica<S> {
    /// Returns what an ended copy of the same name knew about a table with rows, if this copy takes them over.
    ///
    /// Only a managed copy does. Events do not identify their server, so the rows may be those of another database
    /// with the same name, which a user merges into the target.
    pub(super) async fn find_predecessor(
        &mut self,
        name: &TopicPartition,
        source: SourceTable<'_>,
        facts: &Facts,
    ) -> Result<Option<Table>, Failure> {
        if !self.settings.follows_shapes || self.progress(name).state.history != History::New {
            return Ok(None);
        }

        let mut earlier = self.earlier_tables(source, facts).await?.into_iter();
        Ok(earlier.rfind(|table| !table.is_foreign && !table.is_shared))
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

        let mut shapes = self.partitions[name].shapes.tables.iter();
        let mut known = shapes.find(|known| known.source.as_table() == source && known.facts == *facts).cloned();

        // Version 0.5 has written no memo, but the row of a deleted topic remains.
        if known.is_none() && history == History::Incomplete && self.settings.follows_shapes {
            known = self.earlier_tables(source, facts).await?.iter().rev().find_map(KnownShape::of);
        }
        Ok(known)
    }

    /// Returns what this connector's rows say about a table, oldest first.
    async fn earlier_tables(&mut self, source: SourceTable<'_>, facts: &Facts) -> Result<Vec<Table>, Failure> {
        let mut tables = self.stored_tables(source.name).await?;

        tables.retain(|table| table.source.as_table() == source && table.facts.as_ref() == Some(facts));
        tables.sort_by_key(|table| table.stream.next());
        Ok(tables)
    }
}
