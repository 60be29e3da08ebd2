//! Defines the record metadata that is not part of the change itself: its position and the current time.

use connect_api::{ByteString, SchemaRef, Struct, Value};

use super::source::SourcePosition;

/// The position of a change and the time at which its record is created.
#[derive(Debug, Clone, Copy)]
pub struct RecordContext<'a> {
    /// The position in the WAL.
    pub position: &'a SourcePosition,
    /// The position in the transaction, if `provide.transaction.metadata` is set.
    pub transaction: Option<&'a TransactionPosition>,
    /// The current time in nanoseconds since the Unix epoch.
    pub now: i64,
}

/// The position of an event in its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionPosition {
    /// The transaction's `ID:LSN`.
    pub id: ByteString,
    /// The 1-based position among all events.
    pub total_order: i64,
    /// The 1-based position among the events of the same table.
    pub table_order: i64,
    /// Whether deletes are skipped, and therefore not counted.
    pub skips_deletions: bool,
}

impl RecordContext<'_> {
    /// Builds the `transaction` block. `earlier_events` is the number of earlier events produced by the same change.
    pub(super) fn transaction_block(&self, schema: &SchemaRef, earlier_events: usize) -> connect_api::Result<Value> {
        let Some(position) = self.transaction else { return Ok(Value::Null) };
        let TransactionPosition { id, total_order, table_order, skips_deletions } = position;
        // The only possible earlier event is the delete of the old key, which does not count if deletes are skipped.
        let earlier_events = if *skips_deletions { 0 } else { earlier_events as i64 };
        let values = vec![
            Value::String(id.clone()),
            Value::Int64(total_order + earlier_events),
            Value::Int64(table_order + earlier_events),
        ];
        Struct::from_values(schema.clone(), values).map(Value::from)
    }
}
