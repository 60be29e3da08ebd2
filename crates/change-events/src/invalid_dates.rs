//! Writes and reads the header with the dates that MySQL stores, although no calendar has them. This is a stored
//! format; see `docs/internals/formats.md`.

use connect_api::{Header, Record};

use crate::definition::{list_header, listed_names};

const INVALID_DATES: &str = "__invalid_dates";
/// The entry which says that the source marks the table.
const MARKED: &str = "marked";

/// A struct of a change event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventPart {
    Key,
    Before,
    After,
}

impl EventPart {
    const ALL: [EventPart; 3] = [EventPart::Key, EventPart::Before, EventPart::After];

    /// For a row, this is its field in the envelope.
    pub fn name(self) -> &'static str {
        match self {
            EventPart::Key => "key",
            EventPart::Before => "before",
            EventPart::After => "after",
        }
    }
}

/// A zero date, or a date such as February 30. Its field has a null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidDate {
    pub part: EventPart,
    pub field: String,
    /// `YYYY-MM-DD`, followed by ` HH:MM:SS.FFFFFF` unless the time is midnight.
    pub text: String,
}

impl InvalidDate {
    pub const ZERO: &str = "0000-00-00";

    /// Returns `None` if there are no dates.
    pub fn header(dates: &[InvalidDate]) -> Option<Header> {
        InvalidDate::source_header(dates, false)
    }

    /// Like [`InvalidDate::header`]. If the source marks the table, a sink sees no [`loss`](InvalidDate::loss).
    pub fn source_header(dates: &[InvalidDate], is_marked: bool) -> Option<Header> {
        if dates.is_empty() {
            return None;
        }

        let entry = |date: &InvalidDate| format!("{}.{}={}", date.part.name(), date.field, date.text);
        let mut entries: Vec<String> = dates.iter().map(entry).collect();
        entries.extend(is_marked.then(|| MARKED.to_owned()));

        Some(list_header(INVALID_DATES, &entries))
    }

    pub fn are_in(record: &Record) -> bool {
        record.headers.iter().any(|header| &*header.key == INVALID_DATES)
    }

    pub fn all_of(record: &Record) -> Vec<InvalidDate> {
        let entries = listed_names(record, INVALID_DATES).unwrap_or_default();

        entries.iter().filter_map(|entry| InvalidDate::parse(entry)).collect()
    }

    /// Removes the dates from a record, and returns them.
    pub fn take_all(record: &mut Record) -> Vec<InvalidDate> {
        let dates = InvalidDate::all_of(record);
        record.headers.retain(|header| &*header.key != INVALID_DATES);

        dates
    }

    /// Describes what a target loses if it stores the record's nulls, unless the source reports that. Outside a key,
    /// null is fine for a zero date.
    pub fn loss(record: &Record) -> Option<String> {
        let entries = listed_names(record, INVALID_DATES)?;
        if entries.iter().any(|entry| entry == MARKED) {
            return None;
        }

        let is_lost = |date: &InvalidDate| match date.part {
            EventPart::Key => true,
            EventPart::Before => false,
            EventPart::After => date.text != InvalidDate::ZERO,
        };
        let InvalidDate { field, .. } = entries.iter().filter_map(|entry| InvalidDate::parse(entry)).find(is_lost)?;

        Some(format!(
            "its column {field} has NULL for a date that does not exist, such as February 30. Correct the value in the \
             source, and run `connect-node snapshot`"
        ))
    }

    fn parse(entry: &str) -> Option<InvalidDate> {
        let (part, rest) = entry.split_once('.')?;
        let (field, text) = rest.rsplit_once('=')?;
        let part = EventPart::ALL.into_iter().find(|known| known.name() == part)?;

        Some(InvalidDate { part, field: field.to_owned(), text: text.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::SchemaAndValue;

    use super::*;

    #[test]
    fn null_is_a_loss_except_for_an_old_row_or_a_zero_date_outside_the_key() {
        for (part, text, is_lost) in [
            (EventPart::After, InvalidDate::ZERO, false),
            (EventPart::After, "0000-00-00 12:00:00.000000", true),
            (EventPart::After, "2024-02-30", true),
            (EventPart::Before, "2024-02-30", false),
            (EventPart::Key, InvalidDate::ZERO, true),
        ] {
            let dates = [InvalidDate { part, field: "a.b=\"c".to_owned(), text: text.to_owned() }];
            let mut record = Record::new("t", SchemaAndValue::NULL);
            record.headers.extend(InvalidDate::header(&dates));

            assert_eq!(InvalidDate::loss(&record).is_some(), is_lost, "{dates:?}");
            assert_eq!(InvalidDate::take_all(&mut record), dates);
            assert!(!InvalidDate::are_in(&record));
        }
    }
}
