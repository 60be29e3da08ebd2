//! Builds the `source` block of a record, which gives a change's time and its position (LSN) in the write-ahead log
//! (WAL).

use connect_api::{ByteString, SchemaRef, Struct, Value, schema};
use connect_capture::envelope::{self, VERSION};
use connect_change_events::block::SnapshotPart;

pub(super) const CONNECTOR: &str = "postgresql";

/// The fields that `compact.envelope` keeps.
const COMPACT_FIELDS: [&str; 8] = ["connector", "ts_ms", "snapshot", "db", "schema", "table", "txId", "lsn"];

/// The WAL position and time of a change. The default has no position, and the Unix epoch as its time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourcePosition {
    /// Whether the row was read by a snapshot.
    pub snapshot: SnapshotMarker,
    /// The commit time or snapshot start time, in microseconds since the Unix epoch.
    pub time: i64,
    /// The transaction ID.
    pub transaction: Option<u32>,
    /// The LSN of the change.
    pub lsn: Option<u64>,
    /// The LSN of the last commit before the change.
    pub last_commit: Option<u64>,
    /// The oldest transaction that the slot still needs, if `xmin.fetch.interval.ms` requests it.
    pub xmin: Option<u32>,
    /// The transaction's replication origin, and its commit LSN on that origin.
    pub origin: Option<(ByteString, u64)>,
}

/// The position of a row within a snapshot (`source.snapshot`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SnapshotMarker {
    /// A streamed change, not a snapshot row.
    #[default]
    Streamed,
    /// The first row of the snapshot.
    First,
    /// The first row of a later table.
    FirstOfTable,
    /// A row that is neither first nor last.
    Middle,
    /// The last row of a table that is followed by other tables.
    LastOfTable,
    /// The last row of the snapshot.
    Last,
    /// A row of an incremental snapshot.
    Incremental,
}

impl SnapshotMarker {
    pub(super) fn to_part(self) -> SnapshotPart {
        match self {
            SnapshotMarker::Streamed => SnapshotPart::None,
            SnapshotMarker::First | SnapshotMarker::FirstOfTable => SnapshotPart::First,
            SnapshotMarker::Middle => SnapshotPart::Middle,
            SnapshotMarker::LastOfTable | SnapshotMarker::Last => SnapshotPart::Last,
            SnapshotMarker::Incremental => SnapshotPart::Incremental,
        }
    }

    fn as_str(self) -> Option<&'static str> {
        match self {
            // Null selects the schema default, `false`.
            SnapshotMarker::Streamed => None,
            SnapshotMarker::First => Some("first"),
            SnapshotMarker::FirstOfTable => Some("first_in_data_collection"),
            SnapshotMarker::Middle => Some("true"),
            SnapshotMarker::LastOfTable => Some("last_in_data_collection"),
            SnapshotMarker::Last => Some("last"),
            SnapshotMarker::Incremental => Some("incremental"),
        }
    }
}

/// Builds the `source` blocks of a connector.
pub(super) struct SourceBlockBuilder {
    schema: SchemaRef,
    prefix: ByteString,
    database: ByteString,
    is_compact: bool,
}

impl SourceBlockBuilder {
    pub fn new(prefix: &str, database: &str, is_compact: bool) -> SourceBlockBuilder {
        SourceBlockBuilder {
            schema: source_schema(is_compact),
            prefix: prefix.into(),
            database: database.into(),
            is_compact,
        }
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub fn database(&self) -> &str {
        &self.database
    }

    /// Builds the block for a change. Both names are empty if the event belongs to no table.
    pub fn block(
        &self,
        position: &SourcePosition,
        table_schema: &ByteString,
        table: &ByteString,
    ) -> connect_api::Result<Value> {
        let is_from_wal = position.snapshot != SnapshotMarker::Incremental;
        let wal_field = |number: Option<i64>| Value::from(number.filter(|_| is_from_wal));

        let connector = Value::String(ByteString::from_static(CONNECTOR));
        let time_ms = Value::Int64(position.time.div_euclid(1000));
        let snapshot = Value::from(position.snapshot.as_str().map(ByteString::from_static));
        let database = Value::String(self.database.clone());
        let table_schema = Value::String(table_schema.clone());
        let table = Value::String(table.clone());
        let transaction = wal_field(position.transaction.map(i64::from));
        let lsn = wal_field(position.lsn.map(|lsn| lsn as i64));

        let values = if self.is_compact {
            vec![connector, time_ms, snapshot, database, table_schema, table, transaction, lsn]
        } else {
            let (origin, origin_lsn) = position.origin.clone().map(|(name, lsn)| (name, lsn as i64)).unzip();
            vec![
                Value::String(ByteString::from_static(VERSION)),
                connector,
                Value::String(self.prefix.clone()),
                time_ms,
                snapshot,
                database,
                Value::from(sequence(position)),
                Value::Int64(position.time),
                Value::Int64(position.time.saturating_mul(1000)),
                table_schema,
                table,
                transaction,
                lsn,
                wal_field(position.xmin.map(i64::from)),
                Value::from(origin),
                Value::from(origin_lsn),
            ]
        };
        Struct::from_values(self.schema.clone(), values).map(Value::from)
    }
}

/// Formats the `sequence` field: two LSNs that together order changes.
fn sequence(position: &SourcePosition) -> String {
    let text = |lsn: Option<u64>| lsn.map_or_else(|| "null".to_owned(), |lsn| format!("\"{lsn}\""));
    format!("[{},{}]", text(position.last_commit), text(position.lsn))
}

fn source_schema(is_compact: bool) -> SchemaRef {
    let fields = [
        ("schema", schema::STRING.clone()),
        ("table", schema::STRING.clone()),
        ("txId", schema::OPTIONAL_INT64.clone()),
        ("lsn", schema::OPTIONAL_INT64.clone()),
        ("xmin", schema::OPTIONAL_INT64.clone()),
        ("origin", schema::OPTIONAL_STRING.clone()),
        ("origin_lsn", schema::OPTIONAL_INT64.clone()),
    ];

    envelope::source_schema(CONNECTOR, fields, |name| !is_compact || COMPACT_FIELDS.contains(&name))
}
