//! Defines what a [`Replica`](crate::Replica) needs from a database.

use std::borrow::Cow;
use std::sync::Arc;

use connect_api::tables::{Difference, TableState, TableStatus};
use connect_api::{ConnectError, TopicPartition, async_trait};
use connect_change_events::{CascadeEvent, Entry, SourceTable};
use connect_copy::Key;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::alteration::Alteration;
use crate::claim::Claim;
use crate::state::{Backfill, Facts, State, TargetName};

/// A row's ID starts with a hash of the sink's name. The rest identifies the partition.
const OWNER_DIGITS: usize = 16;

pub(crate) fn row_id(connector: &str, topic_id: u128, partition: &TopicPartition) -> String {
    let owner = XxHash3_64::oneshot(connector.as_bytes());
    let log = XxHash3_64::oneshot(format!("{} {topic_id:x} {}", partition.topic, partition.partition).as_bytes());

    format!("{owner:016x}{log:016x}")
}

/// Returns the part of a row's ID that is the same for all sinks of its partition.
pub(crate) fn log_of(row_id: &str) -> Option<&str> {
    row_id.get(OWNER_DIGITS..)
}

/// The stored position of one sink in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// 32 hexadecimal digits.
    pub id: String,
    pub connector: String,
    pub topic: String,
    /// Each transaction replaces it.
    pub token: i64,
    /// The offset of the first record that the state does not cover completely.
    pub next_offset: i64,
    /// JSON. If it is empty, the sink continues at the offset of its consumer group.
    pub state: String,
}

impl Row {
    /// Returns the offset before which every record is in the target.
    pub fn written_until(&self) -> i64 {
        let tables = State::decode(&self.state).into_iter().flat_map(|state| state.tables);

        tables.filter_map(|table| table.unwritten.first()).min().map_or(self.next_offset, |first| first.offset)
    }
}

/// What a transaction does for one partition. Its numbers are indexes of `records`.
#[derive(Default)]
pub struct Work<'a> {
    /// The token that the stored row must have.
    pub expected_token: i64,
    pub row: Row,
    pub records: Cow<'a, [Entry<'a>]>,
    /// The records to apply to their tables, in order. A truncation or a marker is alone in its transaction.
    pub writes: Vec<usize>,
    /// The cascade events whose [rows are deleted](CascadeEvent::replaces_rows) before the writes, with their tables.
    pub replaced: Vec<(TargetName, usize)>,
    /// The records whose keys or rows go to the work table of a repeated copy.
    pub copied: Vec<(Backfill, Vec<usize>)>,
    pub marker: Option<Marker>,
    /// It is alone in its transaction, and the work has no writes.
    pub alteration: Option<Alteration>,
    /// The tables that must not be created. If one is missing, the position is [outdated](FailureKind::Outdated).
    pub existing: Vec<TargetName>,
    /// Whether its tables follow stated shapes, so that the store need not guess their structure from records.
    pub has_shapes: bool,
    /// Whether its table may [lack its key](crate::Reshape::defers_key). Each write is then a row that it does not have.
    pub lacks_key: bool,
    /// Whether the records may repeat earlier ones, because they have no stamps.
    pub may_repeat: bool,
    /// The tables without a key in which each update and delete must [find its row](FailureKind::MissingRow).
    pub checked: Vec<TargetName>,
}

pub enum Marker {
    /// Provide an empty work table. A deposed task must not drop or empty the one that its successor uses.
    Begin(Backfill),
    /// Delete the rows whose keys are not in the work table. Without a key, replace all rows.
    End(Backfill),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The task has to read its position again, once the store is not [busy](Store::is_busy).
    Outdated,
    /// The records before this index have to be committed first.
    Split(usize),
    /// A record violates a unique index.
    Conflict,
    /// A record has another fault.
    BadRecord,
    /// The repeated copy cannot continue. If its work table was lost, another one would succeed.
    Backfill { is_lost: bool },
    /// The table cannot take its new shape and keep its rows equal, or the rows of a cascade cannot be found.
    NeedsCopy,
    /// An update or a delete has found no row in a [checked](Work::checked) table.
    MissingRow,
    /// The table cannot be written now.
    Blocked,
    /// No table can be written now.
    Unreachable,
    /// The task has to fail.
    Fatal,
}

#[derive(Debug, Clone)]
pub struct Failure {
    pub kind: FailureKind,
    /// The index of the work that has caused it, if that is known.
    pub work: Option<usize>,
    /// Whether the target cannot hold a value, so that neither waiting nor another copy would help.
    pub is_unstorable: bool,
    error: Arc<ConnectError>,
    /// The status of a table that waits for this reason.
    pub status: Box<TableStatus>,
}

impl Failure {
    pub fn new(kind: FailureKind, error: ConnectError) -> Failure {
        let status = TableStatus::new(TableState::Waiting).with_problem(error.message());

        Failure { kind, work: None, is_unstorable: false, error: Arc::new(error), status: Box::new(status) }
    }

    pub(crate) fn cause(&self) -> &str {
        self.status.problem.as_deref().unwrap_or_default().trim_end_matches('.')
    }

    pub(crate) fn error(&self) -> ConnectError {
        ConnectError::new(self.error.kind(), self.error.message()).with_remedy_of(&self.error)
    }
}

/// An error of the worker's own stores holds up every table.
impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Failure {
        Failure::new(FailureKind::Unreachable, error)
    }
}

/// A target database. It may make transactions durable later, except those that end a repeated copy or drop a table.
/// Its task then has to hold back their offsets.
#[async_trait]
pub trait Store: Send {
    /// Returns the table for a source table in `topic`, which transformations have renamed to `route`.
    fn locate(&mut self, topic: &str, route: &str, source: SourceTable<'_>) -> Result<TargetName, Failure>;

    /// Returns the positions of all sinks.
    async fn read(&mut self) -> Result<Vec<Row>, Failure>;

    /// Adds the rows that do not exist.
    async fn insert(&mut self, rows: &[Row]) -> Result<(), Failure>;

    /// Returns `None` for each table that does not exist.
    async fn inspect(&mut self, tables: &[TargetName]) -> Result<Vec<Option<Facts>>, Failure>;

    async fn has_rows(&mut self, table: &TargetName) -> Result<bool, Failure>;

    /// Returns false if the store leaves an inspected table untouched, or replaces it, because it belongs to others. Its
    /// rows then do not count.
    fn adds_to_rows(&self, _table: &TargetName, _claim: &Claim) -> bool {
        true
    }

    /// Replaces the stored rows and does all work in one transaction, if each row has the expected token.
    async fn commit(&mut self, works: &[Work<'_>]) -> Result<(), Failure>;

    /// Drops a work table if it exists.
    async fn discard(&mut self, work_table: &TargetName) -> Result<(), Failure>;

    /// Returns the keys of at most `limit` rows that refer to the parents of a cascade, or the first ones of its range.
    /// The record names the key columns. If there are none, the result has the keys of the parents.
    ///
    /// The store may first become [busy](Store::is_busy) for the stored row with this ID.
    async fn find_children(
        &mut self,
        _row_id: &str,
        _table: &TargetName,
        _record: &Entry<'_>,
        _cascade: &CascadeEvent,
        _limit: usize,
    ) -> Result<Vec<Key>, Failure> {
        Err(Failure::new(FailureKind::NeedsCopy, ConnectError::data("this kind of target cannot search for them")))
    }

    /// Returns whether one transaction can do the work of several partitions.
    fn shares_transactions(&self) -> bool {
        true
    }

    /// Returns false if a renamed table has to be dropped and copied again.
    fn can_rename(&self) -> bool {
        true
    }

    /// Returns whether a table stays if another source table takes its name, until a repeated copy replaces its rows.
    /// Otherwise it is moved away first, and readers briefly find no table.
    fn keeps_reused_names(&self) -> bool {
        false
    }

    /// Returns whether the name of a table may start with an underscore.
    fn allows_leading_underscores(&self) -> bool {
        true
    }

    /// Returns whether an earlier run of the sink has written a topic, perhaps without positions.
    fn has_written(&self, _topic: &str) -> bool {
        false
    }

    /// Returns the tables that such a run has written from the topic.
    fn written_tables(&self, _topic: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether a run without positions has left a repeated copy of the table unfinished.
    fn has_lost_backfill(&self, _table: &TargetName) -> bool {
        false
    }

    /// Returns whether a transaction for the row with this ID continues in the background.
    fn is_busy(&self, _id: &str) -> bool {
        false
    }

    /// Returns the tables that the store itself has marked since the last call.
    fn take_marks(&mut self) -> Vec<(String, Difference)> {
        Vec::new()
    }

    /// Returns whether a row of the table has lost an omitted value since the last call. The store marks such a table.
    fn take_lost_value(&mut self, _table: &TargetName) -> bool {
        false
    }

    /// Returns the status of a table that does not wait.
    fn status(&self, _table: &str, state: TableState, topic: &str) -> TableStatus {
        TableStatus::new(state).with_topic(topic)
    }
}
