//! Defines what a target stores for one partition. This is a stored format, so a new field needs a default.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Not;
use std::sync::Arc;

use connect_change_events::{SourceId, SourceTable, Stamp};
use serde::{Deserialize, Serialize};

use crate::alteration::AppliedShape;
use crate::offset_set::OffsetSet;
use crate::row_offset::RowOffset;
use crate::stream::Stream;

const VERSION: u32 = 1;
/// The number of renames that a table remembers, to recognize their repeated events.
const RENAMES_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    v: u32,
    pub history: History,
    /// Whether the topic has transaction markers, which take an offset each.
    pub is_transactional: bool,
    /// Whether a mark has the topic's name, because no table was known.
    pub is_topic_marked: bool,
    /// There is only one, unless a transformation merges or splits topics.
    pub tables: Vec<Table>,
    /// The work tables to drop.
    pub leftovers: Vec<TargetName>,
    /// The tables whose marks are to be removed, each with the differences that remain.
    pub repaired: BTreeMap<String, BTreeSet<String>>,
    /// The highest timestamp among the change events whose stamps are missing or unordered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_timestamp: Option<i64>,
    /// Identifies the store that has the topic, if that is an embedded one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub embedded_store: Option<u32>,
    /// Set while its first table, which was created without its key, has yet to get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_key: Option<MissingKey>,
    /// Where reading continues, if a transaction has ended inside a block. It only counts at the stored row's offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_row: Option<RowOffset>,
}

impl State {
    pub fn new(history: History) -> State {
        State {
            v: VERSION,
            history,
            is_transactional: false,
            is_topic_marked: false,
            tables: Vec::new(),
            leftovers: Vec::new(),
            repaired: BTreeMap::new(),
            max_timestamp: None,
            embedded_store: None,
            missing_key: None,
            next_row: None,
        }
    }

    pub fn decode(json: &str) -> Option<State> {
        serde_json::from_str(json).ok().filter(|state: &State| state.v == VERSION)
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all map keys are strings")
    }
}

/// How far the initial snapshot of a table without its key has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MissingKey {
    /// Rows are expected, but the table may turn out to have no more.
    Expecting,
    /// More rows are known to follow.
    Loading,
    /// The key has to be built before any further record is written.
    Due,
}

/// What preceded the records that the state covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum History {
    /// Nothing: the sink reads the partition for the first time, from its start.
    New,
    /// The sink reads the partition from its start again.
    Replayed,
    /// A user has moved the sink back among the records that it had written.
    Rewound,
    /// The sink has written the earlier records without storing positions.
    Adopted,
    /// Some records may never have been written.
    Incomplete,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Table {
    pub source: SourceName,
    /// The server of its last event that has identified one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<SourceId>,
    /// The topic of its records after the sink's transformations.
    pub route: String,
    pub target: TargetName,
    /// Whether the target must have the table.
    pub exists: bool,
    pub facts: Option<Facts>,
    pub stream: Stream,
    /// The offset after its last record.
    pub next_offset: RowOffset,
    /// Its records at these offsets were accepted, but are not in the table yet.
    pub unwritten: OffsetSet,
    /// Whether it was marked, and no repeated copy has begun since.
    #[serde(rename = "is_doubted")]
    pub awaits_backfill: bool,
    /// Whether a repeated copy was given up, and its end marker has yet to come.
    pub is_abandoned: bool,
    #[serde(rename = "recopy")]
    pub backfill: Option<Backfill>,
    /// The ID of the last begin marker. A restarted source may repeat the end marker.
    pub last_copy: Option<String>,
    /// The sum of the offsets that other sinks had reached in this table at the last check.
    pub other_offsets: Option<i64>,
    /// Whether that sum has grown.
    pub is_shared: bool,
    /// Whether its changes may be in its rows already, because a user has moved the sink back.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_rewound: bool,
    /// Whether it has rows that this copy has not written.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_foreign: bool,
    /// Set while it may have rows from before the copy, to which version 0.6 or earlier has added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_rows: Option<EarlierRows>,
    /// Whether it has a mark that asks for no backfill, and no repeated copy has begun since.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_marked: bool,
    /// Whether the source has dropped or renamed it. Its stream continues if another table takes the name.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_absent: bool,
    /// Whether it was last absent because of a drop.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_dropped: bool,
    /// Whether it has the rows of a source table that has lost its name to another. It takes no events until a repeated
    /// copy begins.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_superseded: bool,
    /// Whether its events have no columns, so that they are skipped.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_columns: bool,
    /// Whether its source omits some rows or changes on purpose, according to the last stamp.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_partial: bool,
    /// The last shape that the source has stated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shape: Option<Arc<AppliedShape>>,
    /// Set if an earlier state has left that shape: the run and the sequence of an event that follows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shape_precedes: Option<(u64, u64)>,
    /// The last run that has stated a shape, if the target's table has that shape.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shaped_run: Option<u64>,
    /// The IDs of the latest renames from or to this name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub renames: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parked: Vec<Parked>,
    /// Set for a table without a key that is known to have its source's rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
}

impl Table {
    /// Returns whether the target's rows are known or suspected to differ.
    pub fn is_stale(&self) -> bool {
        self.awaits_backfill || self.is_marked || self.backfill.is_some() || self.unwritten.first().is_some()
    }

    /// Takes the stamp of a shape event. A sink that has gone back must not take an old shape for a change.
    pub fn forget_later_shape(&mut self, stamp: Option<Stamp>) {
        let Some(next) = self.shape_precedes.take() else { return };

        if stamp.is_none_or(|stamp| (stamp.run, stamp.sequence) < next) {
            self.shape = None;
        }
    }

    pub fn remember_rename(&mut self, id: String) {
        if !self.renames.contains(&id) {
            self.renames.push(id);
        }

        if self.renames.len() > RENAMES_MAX {
            self.renames.remove(0);
        }
    }
}

/// When a table without a key has every row that its source can delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Coverage {
    /// During this run, which has begun to read the table and sends no delete before it has finished.
    Run(u64),
    Always,
}

/// What is known about the rows that a table had before its first event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EarlierRows {
    /// Becomes `Kept` once it is read.
    Unlisted,
    /// The same, and this work table is dropped.
    Listed(TargetName),
    /// The table stays marked, and is not copied again automatically.
    Kept,
}

/// A renamed table under a temporary name, until the topic of its new name takes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parked {
    pub rename_id: String,
    pub table: TargetName,
    pub shape: Option<Arc<AppliedShape>>,
    pub is_stale: bool,
}

/// An owned [`SourceTable`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SourceName {
    connector: String,
    database: String,
    schema: Option<String>,
    name: String,
}

impl SourceName {
    pub fn new(table: SourceTable<'_>) -> SourceName {
        SourceName {
            connector: table.connector.to_owned(),
            database: table.database.to_owned(),
            schema: table.schema.map(str::to_owned),
            name: table.name.to_owned(),
        }
    }

    pub fn as_table(&self) -> SourceTable<'_> {
        let SourceName { connector, database, schema, name } = self;

        SourceTable { connector, database, schema: schema.as_deref(), name }
    }
}

/// The unquoted name of a table in the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TargetName {
    pub schema: Option<String>,
    pub name: String,
}

impl fmt::Display for TargetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// Identifies an existing table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Facts {
    /// The name that is the same for all sinks.
    pub name: String,
    /// Changes when the table is created again. Empty if the database has nothing of the kind.
    pub identity: String,
}

/// A repeated copy between its markers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The offset of the begin marker.
    pub begin: i64,
    pub table: TargetName,
    /// Has the keys that the copy has sent, or its rows if there is no key.
    pub work_table: TargetName,
    pub has_key: bool,
    /// The differences for which the table was marked since the begin marker.
    pub(crate) marks: BTreeSet<String>,
    /// The number of its rows that have no offset of their own, because they follow the first row of a block.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) further_rows: i64,
}

impl Backfill {
    /// Estimates the number of events between the begin marker and this offset.
    pub fn event_count(&self, offset: i64) -> i64 {
        offset - self.begin + self.further_rows
    }
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written_unchanged() {
        let name = serde_json::json!({"schema": "public", "name": "orders"});
        let stored = serde_json::json!({
            "v": 1,
            "history": "adopted",
            "is_transactional": true,
            "is_topic_marked": false,
            "tables": [{
                "source": {"connector": "postgresql", "database": "shop", "schema": "public", "name": "orders"},
                "route": "shop.public.orders",
                "target": name,
                "exists": true,
                "facts": {"name": "public.orders", "identity": "16384"},
                "stream": {"run": 7, "next_sequence": 9, "last": "a.b.c", "is_replaying": true, "expects_gap": false},
                "next_offset": 12,
                "unwritten": [[3, 5]],
                "is_doubted": false,
                "is_abandoned": false,
                "recopy": {"begin": 2, "table": name, "work_table": name, "has_key": true, "marks": ["wrong_values"]},
                "last_copy": "copy-1",
                "other_offsets": 0,
                "is_shared": false,
            }],
            "leftovers": [name],
            "repaired": {"public.orders": ["extra_rows"]},
        });

        let state = State::decode(&stored.to_string()).unwrap();
        assert_eq!(serde_json::to_value(state).unwrap(), stored);
    }
}
