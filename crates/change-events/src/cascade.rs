//! Writes and reads the header of a cascade event. This is a stored format, so a new field needs a default.

use std::ops::Not;

use connect_api::Record;
use serde::{Deserialize, Serialize};

use crate::definition::{encoded_header, read_encoded_header};

const HEADER: &str = "__cascade";

/// Says that a foreign key, or a statement about partitions, may have deleted or changed some rows of a table without
/// events. A sink finds those rows in its target, and asks the source to send them again.
///
/// It is a header of a definition event. That event only names the table's fields, and must not alter a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CascadeEvent {
    /// The fields of the foreign key, or the one field of the range.
    pub fields: Vec<String>,
    /// The former keys of the parents, as text that a database can cast. Each has a value for each field.
    pub parents: Vec<Vec<String>>,
    /// Selects the rows instead of `parents`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<RowRange>,
    pub cause: CascadeCause,
    /// Whether it also selects the rows in which all fields are null. That is only needed in a table without a key.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub includes_nulls: bool,
    /// Whether a sink has requested it for a table without a key. The sink deletes the selected rows, and the read
    /// events that follow replace them.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub replaces_rows: bool,
}

/// The rows whose value in one field of their key is between two bounds.
///
/// A bound is an integer, a date, or a date with a time. The time of a field with a zone is in UTC.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct RowRange {
    /// The lowest value, if there is one.
    pub start: Option<String>,
    pub end: Option<String>,
    pub includes_end: bool,
    /// The last key that the sink has requested for an earlier event with this range, in the sink's own order.
    pub after: Option<Vec<String>>,
}

/// Passes from a cascade event to the repair of its rows, and from there to the events for their own children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CascadeCause {
    /// A time before the statement was committed. A copy cannot be complete beyond it until the rows are repaired.
    pub since_ms: i64,
    /// Through how many further tables the statement may have deleted rows. It is 0 if it has only changed these.
    pub levels: u8,
}

impl CascadeEvent {
    pub fn is_in(record: &Record) -> bool {
        record.headers.iter().any(|header| &*header.key == HEADER)
    }

    /// Returns `None` if the header is absent or damaged, or has a later version.
    pub fn of(record: &Record) -> Option<CascadeEvent> {
        record.headers.iter().find(|header| &*header.key == HEADER).and_then(read_encoded_header)
    }

    pub fn attach(&self, definition: &mut Record) {
        definition.headers.push(encoded_header(HEADER, self));
    }
}

#[cfg(test)]
mod tests {
    use connect_api::SchemaAndValue;

    use super::*;

    #[test]
    fn header_keeps_its_values() {
        let parents = vec![vec!["a \"b\" \\x00".to_owned()]];
        let cause = CascadeCause { since_ms: 7, levels: 15 };
        let event = CascadeEvent { fields: vec!["größe".to_owned()], parents, cause, ..CascadeEvent::default() };

        let mut record = Record::new("orders", SchemaAndValue::default());
        assert!(!CascadeEvent::is_in(&record));

        event.attach(&mut record);
        assert_eq!(CascadeEvent::of(&record), Some(event));
    }
}
