//! Tracks the progress of an incremental snapshot, in the format that Debezium writes to the offset topic. Users
//! request such a snapshot with a signal, which is a row in the table named by `signal.data.collection`.
//!
//! | Field | Content |
//! |---|---|
//! | `incremental_snapshot_collections` | the remaining tables as JSON; the first is in progress |
//! | `incremental_snapshot_primary_key` | the [key](super::key) of the last row emitted from that table |
//! | `incremental_snapshot_maximum_key` | the table's maximum key when its snapshot started |
//! | `incremental_snapshot_correlation_id` | the ID of the last signal that requested tables |
//! | `incremental_snapshot_paused` | whether the snapshot is paused; not written by Debezium |

use std::collections::VecDeque;

use connect_api::{ByteString, FieldMap, Value};
use connect_capture::NamePatterns;
use serde_json::{Value as Json, json};

use super::key::{self, KeyValue, RowKey};

const PRIMARY_KEY: &str = "incremental_snapshot_primary_key";
const MAXIMUM_KEY: &str = "incremental_snapshot_maximum_key";
const CORRELATION_ID: &str = "incremental_snapshot_correlation_id";
const PAUSED: &str = "incremental_snapshot_paused";
const TABLES: &str = "incremental_snapshot_collections";

/// Fields of each entry in the table list.
const TABLE: &str = "incremental_snapshot_collections_id";
const CONDITION: &str = "incremental_snapshot_collections_additional_condition";
const SURROGATE_KEY: &str = "incremental_snapshot_collections_surrogate_key";
const SIGNAL: &str = "incremental_snapshot_collections_correlation_id";

/// A table that a signal has requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct RequestedTable {
    /// The schema-qualified table name.
    pub table: String,
    /// A parenthesized SQL condition that selects the rows to read.
    pub condition: Option<String>,
    /// The column to order rows by instead of the primary key.
    pub surrogate: Option<String>,
    /// The ID of the requesting signal.
    pub signal: Option<String>,
}

/// A request for the next chunk of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct ChunkRequest {
    pub requested: RequestedTable,
    /// The chunk starts after this key.
    pub after: Option<RowKey>,
    /// The table's maximum key, or `None` if it has not been queried yet.
    pub max_key: Option<RowKey>,
}

/// The state of an incremental snapshot. Empty if none is in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::connector) struct IncrementalProgress {
    /// The remaining tables. The first is in progress.
    tables: VecDeque<RequestedTable>,
    /// `tables` as JSON, cached because every record's offset contains it.
    tables_json: ByteString,
    /// The key of the last emitted row. Like `max_key`, it is kept in its encoded form.
    last_key: Option<ByteString>,
    max_key: Option<ByteString>,
    signal: Option<ByteString>,
    is_paused: bool,
}

impl IncrementalProgress {
    /// Returns whether no tables remain.
    pub fn is_finished(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns the table in progress and the number of remaining tables, which includes it.
    pub fn remaining(&self) -> Option<(&str, usize)> {
        Some((&self.tables.front()?.table, self.tables.len()))
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Appends the tables that the signal with the ID `signal` has requested.
    pub fn add(&mut self, tables: Vec<RequestedTable>, signal: &str) {
        self.tables.extend(tables);
        self.signal = Some(signal.into());
        self.on_tables_changed();
    }

    /// Removes the matching tables, or all tables if `None`. Returns whether the table in progress was removed.
    pub fn stop(&mut self, tables: Option<&NamePatterns>) -> bool {
        let is_stopped = |requested: &RequestedTable| tables.is_none_or(|tables| tables.is_match(&requested.table));
        let is_current_stopped = self.tables.front().is_some_and(is_stopped);
        self.tables.retain(|requested| !is_stopped(requested));
        if is_current_stopped {
            (self.last_key, self.max_key) = (None, None);
        }
        self.on_tables_changed();
        is_current_stopped
    }

    /// Pauses or resumes the snapshot.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused && !self.is_finished();
    }

    /// Moves to the next table, because the current one is complete or unreadable.
    pub fn advance_to_next_table(&mut self) {
        self.tables.pop_front();
        (self.last_key, self.max_key) = (None, None);
        self.on_tables_changed();
    }

    /// Records that rows up to `key` have been emitted.
    pub fn set_last_key(&mut self, key: &[KeyValue]) {
        self.last_key = Some(key::encode(Some(key)).into());
    }

    /// Records the current table's maximum key.
    pub fn set_max_key(&mut self, max_key: &[KeyValue]) {
        self.max_key = Some(key::encode(Some(max_key)).into());
    }

    /// Returns the next chunk to read, or `None` if the snapshot is finished or paused.
    pub fn next_chunk(&mut self) -> Option<ChunkRequest> {
        let requested = self.tables.front().filter(|_| !self.is_paused)?.clone();
        let (after, max_key) = self.decode_keys().unwrap_or_else(|reason| {
            tracing::warn!(
                table = requested.table,
                reason,
                "restarting the incremental snapshot of this table because the key stored by Debezium cannot be decoded"
            );
            (self.last_key, self.max_key) = (None, None);
            (None, None)
        });
        Some(ChunkRequest { requested, after, max_key })
    }

    /// Decodes the last emitted key and the maximum key.
    fn decode_keys(&self) -> Result<(Option<RowKey>, Option<RowKey>), &'static str> {
        let read = |key: &Option<ByteString>| key.as_ref().map_or(Ok(None), |key| key::decode(key));
        Ok((read(&self.last_key)?, read(&self.max_key)?))
    }

    /// Updates `tables_json`, and resets all progress if no tables remain.
    fn on_tables_changed(&mut self) {
        if self.is_finished() {
            *self = IncrementalProgress::default();
            return;
        }
        let table = |requested: &RequestedTable| {
            json!({
                TABLE: requested.table,
                CONDITION: requested.condition,
                SURROGATE_KEY: requested.surrogate,
                SIGNAL: requested.signal,
            })
        };
        self.tables_json = Json::Array(self.tables.iter().map(table).collect()).to_string().into();
    }

    /// Returns the offset fields. Empty if no snapshot is in progress.
    pub fn fields(&self) -> Vec<(ByteString, Value)> {
        if self.is_finished() {
            return vec![];
        }
        let or_null = |key: &Option<ByteString>| Value::String(key.clone().unwrap_or_else(|| key::encode(None).into()));
        let mut fields = vec![
            (PRIMARY_KEY, or_null(&self.last_key)),
            (MAXIMUM_KEY, or_null(&self.max_key)),
            (TABLES, Value::String(self.tables_json.clone())),
        ];
        fields.extend(self.signal.clone().map(|signal| (CORRELATION_ID, Value::String(signal))));
        if self.is_paused {
            fields.push((PAUSED, Value::Boolean(true)));
        }
        fields.into_iter().map(|(name, value)| (ByteString::from_static(name), value)).collect()
    }

    /// Decodes the fields written by this connector or by Debezium.
    pub fn read(fields: &FieldMap) -> Result<IncrementalProgress, String> {
        let text = |name: &str| match fields.get(name) {
            Some(Value::String(text)) => Some(text.clone()),
            _ => None,
        };
        let Some(tables_json) = text(TABLES) else { return Ok(IncrementalProgress::default()) };
        let tables =
            read_tables(&tables_json).ok_or_else(|| format!("{TABLES} has the invalid value {tables_json:?}"))?;
        let mut progress = IncrementalProgress {
            tables,
            tables_json,
            last_key: text(PRIMARY_KEY),
            max_key: text(MAXIMUM_KEY),
            signal: text(CORRELATION_ID),
            is_paused: matches!(fields.get(PAUSED), Some(Value::Boolean(true))),
        };
        progress.on_tables_changed();
        Ok(progress)
    }
}

fn read_tables(tables_json: &str) -> Option<VecDeque<RequestedTable>> {
    if !tables_json.starts_with(['[', '{']) {
        // Old Debezium versions write a comma-separated list of names.
        let names = tables_json.split(',').filter(|name| !name.is_empty());
        let requested =
            |name: &str| RequestedTable { table: name.to_owned(), condition: None, surrogate: None, signal: None };
        return Some(names.map(requested).collect());
    }
    let tables: Vec<Json> = serde_json::from_str(tables_json).ok()?;
    let table = |table: &Json| {
        let text = |name: &str| Some(table.get(name)?.as_str()?.to_owned()).filter(|text| !text.is_empty());
        Some(RequestedTable {
            table: text(TABLE)?,
            condition: text(CONDITION),
            surrogate: text(SURROGATE_KEY),
            signal: text(SIGNAL),
        })
    };
    tables.iter().map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(table: &str) -> RequestedTable {
        RequestedTable { table: table.to_owned(), condition: None, surrogate: None, signal: Some("s-1".to_owned()) }
    }

    fn progress(tables: &[&str]) -> IncrementalProgress {
        let mut progress = IncrementalProgress::default();
        progress.add(tables.iter().map(|table| requested(table)).collect(), "s-1");
        progress
    }

    fn fields(progress: &IncrementalProgress) -> FieldMap {
        progress.fields().into_iter().collect()
    }

    #[test]
    fn table_list_uses_debezium_format() {
        let mut progress = progress(&[]);
        progress.add(vec![RequestedTable { condition: Some("(id > 5)".to_owned()), ..requested("public.a") }], "s-1");
        let tables_json = "[{\"incremental_snapshot_collections_id\":\"public.a\",\
            \"incremental_snapshot_collections_additional_condition\":\"(id > 5)\",\
            \"incremental_snapshot_collections_surrogate_key\":null,\
            \"incremental_snapshot_collections_correlation_id\":\"s-1\"}]";
        let fields = fields(&progress);
        assert_eq!(fields.get(TABLES).and_then(Value::as_str), Some(tables_json));
        assert_eq!(fields.get(PRIMARY_KEY).and_then(Value::as_str), Some("aced000570"));
        assert!(fields.get(PAUSED).is_none());
    }

    #[test]
    fn progress_round_trips() {
        let mut progress = progress(&["public.a", "public.b"]);
        progress.set_max_key(&[KeyValue::Int(9)]);
        progress.set_last_key(&[KeyValue::Int(4)]);
        let mut restored = IncrementalProgress::read(&fields(&progress)).unwrap();
        assert_eq!(restored, progress);
        let next = ChunkRequest {
            requested: requested("public.a"),
            after: Some(vec![KeyValue::Int(4)]),
            max_key: Some(vec![KeyValue::Int(9)]),
        };
        assert_eq!(restored.next_chunk(), Some(next));
        restored.set_paused(true);
        assert_eq!(
            IncrementalProgress::read(&fields(&restored)).unwrap().next_chunk(),
            None,
            "the pause survives a restart"
        );
    }

    #[test]
    fn resumes_from_legacy_debezium_table_list() {
        let old = fields(&progress(&["public.a"])).with(TABLES, "public.a,public.b");
        let mut progress = IncrementalProgress::read(&old).unwrap();
        assert!(progress.tables_json.starts_with('['), "the list is rewritten in the new format");
        assert_eq!(progress.next_chunk().unwrap().requested.table, "public.a");
        progress.advance_to_next_table();
        assert_eq!(progress.next_chunk().unwrap().requested.table, "public.b");
    }

    #[test]
    fn each_table_starts_at_its_first_row() {
        let mut progress = progress(&["public.a", "public.b"]);
        progress.set_max_key(&[KeyValue::Int(9)]);
        progress.set_last_key(&[KeyValue::Int(4)]);
        progress.advance_to_next_table();
        let next = progress.next_chunk().unwrap();
        assert_eq!((next.requested.table.as_str(), next.after, next.max_key), ("public.b", None, None));
        progress.advance_to_next_table();
        assert_eq!((progress.next_chunk(), &progress), (None, &IncrementalProgress::default()));
    }

    #[test]
    fn stop_removes_matching_tables() {
        let mut progress = progress(&["public.a", "public.b", "public.c"]);
        progress.set_last_key(&[KeyValue::Int(4)]);
        assert!(!progress.stop(Some(&NamePatterns::new("public.b").unwrap())));
        assert!(progress.next_chunk().unwrap().after.is_some(), "the first table continues");
        assert!(progress.stop(Some(&NamePatterns::new("public.a").unwrap())));
        let next = progress.next_chunk().unwrap();
        assert_eq!((next.requested.table.as_str(), next.after), ("public.c", None));
        assert!(progress.stop(None) && progress.is_finished());
    }

    /// A key written by Debezium may contain an unsupported class.
    #[test]
    fn table_with_undecodable_key_restarts() {
        let debezium =
            fields(&progress(&["public.a"])).with(PRIMARY_KEY, "aced000573").with(CORRELATION_ID, Value::Null);
        let mut progress = IncrementalProgress::read(&debezium).unwrap();
        let next = progress.next_chunk().unwrap();
        assert_eq!((next.after, next.max_key), (None, None));
        let error = IncrementalProgress::read(&debezium.with(TABLES, "{}")).unwrap_err();
        assert!(error.starts_with(TABLES), "{error}");
    }
}
