//! Translates an offset that Debezium's connector has stored.
//!
//! Its `pos` is usually inside a transaction, at the `BEGIN`. `event` counts the events from there on that are done,
//! and `row` the rows of the next one. Where that is ambiguous, changes are repeated instead of skipped.

use std::future::poll_fn;

use connect_api::{FieldMap, Value};
use mysql_async::binlog::events::Event;

use super::dump::{Dump, DumpFrom};
use super::events::{RowsFormat, code};
use super::framer::Framer;
use super::position::FILE_START;
use super::resume::find_position;
use super::{FilePosition, LogError, LogEvent, LogOffset};
use crate::session::{Flavor, Session};

/// Each offset of Debezium has one of these, and this connector writes none of them.
const OWN_FIELDS: [&str; 5] = ["ts_sec", "server_id", "event", "row", "snapshot"];

#[derive(Clone, PartialEq)]
pub(crate) struct DebeziumOffset {
    pub fields: FieldMap,
    events: u64,
    rows: u64,
}

/// The part of a transaction that has been sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SentPart {
    pub row_events: u64,
    /// The rows of the next row event.
    pub rows: u64,
}

impl DebeziumOffset {
    /// Returns `None` for any other offset.
    pub fn read(fields: &FieldMap) -> Result<Option<DebeziumOffset>, String> {
        if OWN_FIELDS.iter().all(|name| fields.get(name).is_none()) {
            return Ok(None);
        }

        let count = |name: &str| match fields.get(name) {
            None | Some(Value::Null) => Ok(0),
            Some(value) => value
                .as_i64()
                .and_then(|count| u64::try_from(count).ok())
                .ok_or_else(|| format!("the offset's field `{name}` is invalid")),
        };
        Ok(Some(DebeziumOffset { fields: fields.clone(), events: count("event")?, rows: count("row")? }))
    }

    /// Returns whether Debezium has no snapshot left to finish.
    pub fn has_sent_existing_rows(&self) -> bool {
        let is_set = |name| self.fields.get(name).is_some_and(|it| !matches!(it, Value::Null | Value::Boolean(false)));

        (!is_set("snapshot") || is_set("snapshot_completed")) && !is_set("incremental_snapshot_collections")
    }

    /// Returns the last point between two transactions that is not after `stored`, and what was sent of the next one.
    pub async fn locate(
        &self,
        session: &mut Session,
        server_id: u32,
        stored: &LogOffset,
    ) -> Result<(LogOffset, SentPart), LogError> {
        let found = find_position(session, stored).await?;
        if found.position != stored.position {
            return Ok((found, SentPart::default()));
        }

        // The start of a transaction cannot be found backwards.
        let file_start = stored.position.file_start();
        let mut dump = Dump::open(session.open_peer().await?, server_id, DumpFrom::Position(&file_start)).await?;
        let (boundary, is_at_start) = read_until(&mut dump, &stored.position).await?;
        if !is_at_start {
            return Ok((boundary, SentPart::default()));
        }

        let mut types = Vec::new();
        while types.len() as u64 <= self.events {
            match next_event(&mut dump).await?.header().event_type_raw() {
                // Debezium does not count the events inside a compressed transaction.
                code::XID | code::TRANSACTION_PAYLOAD | code::HEARTBEAT | code::ROTATE => break,
                type_code => types.push(type_code),
            }
        }

        Ok((boundary, self.sent_part(&types, session.server().flavor)))
    }

    /// `types` has the type codes of the events from `pos` on.
    fn sent_part(&self, types: &[u8], flavor: Flavor) -> SentPart {
        let is_rows = |type_code: &u8| RowsFormat::of(*type_code).is_some();
        let done = usize::try_from(self.events).unwrap_or(usize::MAX);

        let interpret = |types: &[u8]| {
            let row_events = types.iter().take(done).filter(|type_code| is_rows(type_code)).count() as u64;
            let fits = self.rows == 0 || types.get(done).is_some_and(is_rows);

            fits.then_some(SentPart { row_events, rows: self.rows })
        };

        // MariaDB sends the text of each statement only on request, which depends on Debezium's settings.
        let annotated = (flavor == Flavor::MariaDb).then(|| with_annotations(types));
        let candidates = [interpret(types), annotated.as_deref().and_then(interpret)];

        candidates.into_iter().flatten().min().unwrap_or_default()
    }
}

/// Reads the events before `position`. Returns the last boundary of transactions among them, and whether no table's
/// events follow it.
async fn read_until(dump: &mut Dump, position: &FilePosition) -> Result<(LogOffset, bool), LogError> {
    let start = LogOffset { position: dump.start.clone(), ..LogOffset::default() };
    let mut framer = Framer::new(start, dump.start.clone(), dump.file_time, dump.start.clone());

    let mut boundary = framer.offset().clone();
    let mut is_at_start = true;
    loop {
        let event = match framer.pop()? {
            Some(event) => Some(event),
            None if framer.position() >= position && !framer.is_unpacking() => break,
            None => framer.push(next_event(dump).await?)?,
        };

        match event {
            Some(LogEvent::Map(_) | LogEvent::Rows(_)) => is_at_start = false,
            Some(LogEvent::End | LogEvent::Progress) if framer.offset().position <= *position => {
                boundary.clone_from(framer.offset());
                is_at_start = true;
            }
            _ => {}
        }
    }

    // The framer does not see where the header of a file ends.
    let is_exact = framer.position() == position;
    if !is_exact && boundary.position.offset != FILE_START {
        let cause = format!("no event starts at {position}, so Debezium's offset belongs to another server or log");
        return Err(LogError::Lost(cause));
    }

    Ok((boundary, is_at_start && is_exact))
}

async fn next_event(dump: &mut Dump) -> Result<Event, LogError> {
    poll_fn(|context| dump.poll_next(context)).await
}

/// Inserts an annotation before the table maps of each statement.
fn with_annotations(types: &[u8]) -> Vec<u8> {
    let mut annotated = Vec::new();

    for &type_code in types {
        if type_code == code::TABLE_MAP && annotated.last() != Some(&code::TABLE_MAP) {
            annotated.push(code::ANNOTATE_ROWS);
        }
        annotated.push(type_code);
    }
    annotated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &[(&str, Value)]) -> Option<DebeziumOffset> {
        let fields = fields.iter().fold(FieldMap::new(), |map, (name, value)| map.with(*name, value.clone()));

        DebeziumOffset::read(&fields).unwrap()
    }

    #[test]
    fn only_what_debezium_has_certainly_sent_is_skipped() {
        let statement = [code::TABLE_MAP, code::WRITE_ROWS];
        let types = [&[code::QUERY][..], &statement, &statement, &statement].concat();

        for (flavor, event, row, expected) in [
            (Flavor::MySql, 2, 3, (0, 3)),
            (Flavor::MySql, 6, 1, (2, 1)),
            (Flavor::MySql, 3, 0, (1, 0)),
            (Flavor::MySql, 1, 0, (0, 0)),
            // The event is not one with rows.
            (Flavor::MySql, 0, 2, (0, 0)),
            (Flavor::MySql, 99, 2, (0, 0)),
            (Flavor::MariaDb, 4, 1, (1, 1)),
            (Flavor::MariaDb, 3, 1, (0, 1)),
            // With annotations, this is the second statement.
            (Flavor::MariaDb, 6, 1, (1, 1)),
        ] {
            let offset = read(&[("event", Value::Int64(event)), ("row", Value::Int64(row))]).unwrap();
            let SentPart { row_events, rows } = offset.sent_part(&types, flavor);

            assert_eq!((row_events, rows), expected, "{flavor:?}, event {event}, row {row}");
        }
    }

    #[test]
    fn unfinished_snapshot_is_recognized() {
        let is_done = |fields: &[(&str, Value)]| read(fields).unwrap().has_sent_existing_rows();

        assert!(is_done(&[("ts_sec", Value::Int64(1))]));
        assert!(is_done(&[("snapshot", "INITIAL".into()), ("snapshot_completed", true.into())]));
        assert!(!is_done(&[("snapshot", "INITIAL".into()), ("snapshot_completed", false.into())]));
        assert!(!is_done(&[("snapshot", true.into())]));
        assert!(read(&[("pos", Value::Int64(4))]).is_none());
    }
}
