//! Builds the statements that write watermarks. A watermark is a row in the signal table (`signal.data.collection`)
//! that marks in the WAL where the read of an incremental snapshot chunk starts or ends.

use connect_api::java_text::calendar::gregorian_date;
use serde_json::{Map, Value as Json};

use super::super::offset::RequestedTable;
use super::query::{literal, qualified};
use super::signal::{CLOSE, OPEN, SignalSettings};

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// Identifies a chunk in its opening and closing watermark rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct Watermark {
    /// A UUID. With the `-close` suffix it has 42 characters, which the ID column must be able to hold.
    chunk_id: String,
    opened_at: String,
    table: String,
    signal: Option<String>,
}

impl Watermark {
    /// Creates the watermark for a chunk that is read at `now`, in nanoseconds since the Unix epoch.
    pub fn new(chunk_id: String, requested: &RequestedTable, now: i64) -> Watermark {
        Watermark {
            chunk_id,
            opened_at: format_timestamp(now),
            table: requested.table.clone(),
            signal: requested.signal.clone(),
        }
    }

    /// Returns whether `id` belongs to this chunk's opening or closing row.
    pub fn matches_id(&self, id: &str) -> bool {
        id.starts_with(&self.chunk_id)
    }

    /// Returns the statement that writes the opening watermark.
    pub fn open_statement(&self, signals: &SignalSettings) -> String {
        self.insert(signals, "open", OPEN, None)
    }

    /// Returns the statement that writes the closing watermark. With `insert_delete`, it deletes the opening row
    /// instead.
    pub fn close_statement(&self, signals: &SignalSettings, now: i64) -> String {
        if signals.deletes_watermarks {
            let (table, id) = (qualified(&signals.table), literal(&format!("{}-open", self.chunk_id)));
            return format!("DELETE FROM {table} WHERE id = {id}");
        }
        self.insert(signals, "close", CLOSE, Some(format_timestamp(now)))
    }

    fn insert(
        &self,
        signals: &SignalSettings,
        id_suffix: &str,
        signal_type: &str,
        closed_at: Option<String>,
    ) -> String {
        let fields = [
            ("openWindowTimestamp", Some(self.opened_at.clone())),
            ("closeWindowTimestamp", closed_at),
            ("correlationId", self.signal.clone()),
            ("dataCollectionId", Some(self.table.clone())),
        ];
        let fields = fields.into_iter().filter_map(|(name, text)| Some((name.to_owned(), Json::String(text?))));
        let data = Json::Object(fields.collect::<Map<_, _>>()).to_string();
        let values = [format!("{}-{id_suffix}", self.chunk_id).as_str(), signal_type, &data].map(literal);
        format!("INSERT INTO {} VALUES ({})", qualified(&signals.table), values.join(", "))
    }
}

/// Formats nanoseconds since the Unix epoch as an ISO 8601 timestamp.
fn format_timestamp(nanos: i64) -> String {
    let (seconds, nanos) = (nanos.div_euclid(NANOS_PER_SECOND), nanos.rem_euclid(NANOS_PER_SECOND));
    let (year, month, day) = gregorian_date(seconds.div_euclid(SECONDS_PER_DAY));
    let second = seconds.rem_euclid(SECONDS_PER_DAY);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:06}Z", nanos / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signals(deletes_watermarks: bool) -> SignalSettings {
        SignalSettings { table: ("public".to_owned(), "signals".to_owned()), chunk_rows: 2, deletes_watermarks }
    }

    fn watermark() -> Watermark {
        let requested = RequestedTable {
            table: "public.it's".to_owned(),
            condition: None,
            surrogate: None,
            signal: Some("s-1".to_owned()),
        };
        Watermark::new("c-1".to_owned(), &requested, 1_709_210_096_789_012_345)
    }

    #[test]
    fn watermarks_are_inserted_into_signal_table() {
        let opened = "INSERT INTO \"public\".\"signals\" VALUES (E'c-1-open', E'snapshot-window-open', \
            E'{\"openWindowTimestamp\":\"2024-02-29T12:34:56.789012Z\",\"correlationId\":\"s-1\",\
            \"dataCollectionId\":\"public.it''s\"}')";
        assert_eq!(watermark().open_statement(&signals(false)), opened);
        let closed = watermark().close_statement(&signals(false), 0);
        assert!(closed.contains("E'c-1-close', E'snapshot-window-close'"), "{closed}");
        assert!(closed.contains("\"closeWindowTimestamp\":\"1970-01-01T00:00:00.000000Z\""), "{closed}");
        assert!(watermark().matches_id("c-1-close") && !watermark().matches_id("c-2-close"));
    }

    #[test]
    fn insert_delete_strategy_deletes_opening_row() {
        let closed = watermark().close_statement(&signals(true), 0);
        assert_eq!(closed, "DELETE FROM \"public\".\"signals\" WHERE id = E'c-1-open'");
    }
}
