//! Sends the shapes, renames and drops of tables between their rows. The ledger decides what they say.

use std::collections::BTreeSet;

use connect_api::{Result, SourceRecord};
use connect_capture::FastMap;
use connect_change_events::ShapeEvent;
use connect_change_events::shape::QualifiedName;

use super::ChangeProcessor;
use crate::connector::ledger::{Statement, StreamPosition};
use crate::connector::structure::Structure;
use crate::records::{TableRecordBuilder, TypeCatalog};
use crate::{Relation, ReplicaIdentity};

/// The shapes of one connection, by table OID.
#[derive(Default)]
pub(super) struct SentShapes {
    last: FastMap<u32, Statement>,
    /// The tables whose next change needs no lookup. Unless its shape is settled, each has its structure, and the
    /// position from which a statement is due.
    streamed: FastMap<u32, Option<(Structure, StreamPosition)>>,
}

impl SentShapes {
    /// Makes the table's next change check its shape.
    pub fn expire(&mut self, oid: u32) {
        self.streamed.remove(&oid);
    }

    /// See [`Statement::superseded_at`].
    pub fn is_superseded(&self, oid: u32) -> bool {
        self.last.get(&oid).is_some_and(|statement| statement.superseded_at.is_some())
    }
}

impl ChangeProcessor {
    /// Returns the table's records if [`ChangeProcessor::set_structure`] has to precede its next change.
    pub fn table_without_structure(&self, oid: u32) -> Option<&TableRecordBuilder> {
        let is_needed = self.ledger.states_shapes() && !self.shapes.streamed.contains_key(&oid);

        is_needed.then(|| self.table(oid)).flatten()
    }

    pub fn set_structure(&mut self, oid: u32, structure: Structure) {
        self.shapes.streamed.insert(oid, Some((structure, StreamPosition::default())));
    }

    /// Inserts what precedes the current change, whose records are buffered from `start`. Returns their new start.
    pub(super) fn state_change(&mut self, records: &TableRecordBuilder, start: usize, now: i64) -> Result<usize> {
        let oid = records.relation().id;
        let (commit, index) = self.offset.stream_position();
        let at = (commit, index.saturating_sub(1));

        let due = self.shapes.streamed.get_mut(&oid).and_then(|it| it.take_if(|(_, due_at)| *due_at <= at));
        let Some((structure, _)) = due else { return Ok(start) };

        let rows = self.pending.split_off(start);
        let statement = self.ledger.state_changes(records, &structure, at, self.is_resuming());

        self.append_departures(now)?;
        self.shapes.streamed.insert(oid, statement.superseded_at.map(|due_at| (structure, due_at)));

        if self.shapes.last.get(&oid) != Some(&statement) {
            self.append_shape_event(records, &statement.to_event(false), now)?;
            self.shapes.last.insert(oid, statement);
        }

        let start = self.pending.len();
        self.pending.extend(rows);
        Ok(start)
    }

    /// Emits the shape of records that were read from the catalog. It takes the place of a definition event.
    pub fn emit_shape(
        &mut self,
        records: &TableRecordBuilder,
        structure: &Structure,
        now: i64,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let statement = self.ledger.state_table(records, structure, self.offset.stream_position());
        self.append_shape_event(records, &statement.to_event(false), now)?;

        self.shapes.expire(records.relation().id);
        self.shapes.last.insert(records.relation().id, statement);

        self.ledger.on_definition(records);
        self.emit_pending(out);
        Ok(())
    }

    /// Emits the table's last shape again, with the partitions that sinks have to empty.
    pub fn emit_truncated_partitions(
        &mut self,
        records: &TableRecordBuilder,
        parts: &BTreeSet<u32>,
        now: i64,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let Some(mut statement) = self.shapes.last.get(&records.relation().id).cloned() else {
            // The connector has stopped stating shapes since the truncation.
            let may_have_rows = false;
            self.ledger.abandon_parts(records.name(), parts, may_have_rows);
            return Ok(());
        };
        statement.shape.truncated_partitions = parts.iter().copied().map(u64::from).collect();

        self.append_shape_event(records, &statement.to_event(false), now)?;
        self.emit_pending(out);
        Ok(())
    }

    /// Buffers the table's last shape again, for a begin marker.
    pub(super) fn repeat_shape(&mut self, records: &TableRecordBuilder, now: i64) -> Result<()> {
        let precedes_copy = true;
        let event = self.shapes.last.get(&records.relation().id).map(|statement| statement.to_event(precedes_copy));

        event.map_or(Ok(()), |event| self.append_shape_event(records, &event, now))
    }

    /// Buffers the renames and drops that the stream has reached.
    pub fn append_departures(&mut self, now: i64) -> Result<()> {
        if !self.ledger.states_shapes() {
            return Ok(());
        }

        for departure in self.ledger.take_departures(self.offset.stream_position()) {
            let QualifiedName { schema, name } = departure.name.clone();
            let relation = Relation { id: 0, schema, name, identity: ReplicaIdentity::Default, columns: vec![] };
            let records = self.records.table(&relation, &TypeCatalog::default())?;

            self.append_shape_event(&records, &departure.to_event(), now)?;
            self.shapes.last.remove(&departure.oid);

            // One truncation can have several tables, whose structures are all looked up first.
            if matches!(self.shapes.streamed.get(&departure.oid), Some(None)) {
                self.shapes.expire(departure.oid);
            }
        }
        Ok(())
    }

    fn append_shape_event(&mut self, records: &TableRecordBuilder, event: &ShapeEvent, now: i64) -> Result<()> {
        self.announce(records, now)?;
        self.append_definition(records, now)?;

        if let Some(definition) = self.pending.last_mut() {
            event.attach(definition);
        }
        Ok(())
    }
}
