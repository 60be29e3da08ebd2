//! Resolves the records that a unique index of the target has rejected.
//!
//! Such a record gives its row a value that another row still has. Waiting would never end if the event that frees the
//! value comes later, so the record is set aside.

use connect_api::{SinkRecord, Struct, Value};
use connect_change_events::{ChangeEvent, Operation, Placeholder};

/// Returns whether a later record makes it unnecessary to write `old`. That record then gets the values that it omits.
pub fn supersede(old: &SinkRecord, later: &mut [SinkRecord], placeholder: &Placeholder) -> bool {
    let Ok(Some(ChangeEvent { table, after: Some(old_row), .. })) = ChangeEvent::read(old) else { return false };

    let replaces_row = |record: &&mut SinkRecord| {
        let has_same_key = record.key.value == old.key.value;
        let applies =
            |event: ChangeEvent<'_>| event.table == table && (has_same_key || event.operation == Operation::Truncate);

        (has_same_key || record.key.value.is_null()) && ChangeEvent::read(record).ok().flatten().is_some_and(applies)
    };
    let Some(successor) = later.iter_mut().find(replaces_row) else { return false };

    if let Some(envelope) = with_omitted_values(successor, old_row, placeholder) {
        successor.value.value = envelope.into();
    }
    true
}

fn with_omitted_values(record: &SinkRecord, old_row: &Struct, placeholder: &Placeholder) -> Option<Struct> {
    let Value::Struct(envelope) = &record.value.value else { return None };
    let Value::Struct(row) = envelope.get("after")? else { return None };

    let omitted = placeholder.omitted(record, row);
    let values = row.schema().fields().iter().zip(row.values()).enumerate().map(|(position, (field, value))| {
        old_row.get(&field.name).filter(|_| omitted.contains(&position)).unwrap_or(value).clone()
    });
    let row = Struct::from_values(row.schema().clone(), values.collect()).ok()?;

    Struct::clone(envelope).with("after", row).ok()
}
