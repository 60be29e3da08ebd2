//! Builds the `source` block of a record, which gives a change's time and its transaction's position in the log.

use std::sync::Arc;

use connect_api::{ByteString, Result, SchemaRef, Struct, Value, schema};
use connect_capture::envelope::{VERSION, source_schema};
use connect_change_events::SourceTable;
use parking_lot::Mutex;

use crate::log::Origin;
use crate::table::TableName;

/// The fields that `compact.envelope` keeps.
const COMPACT_FIELDS: [&str; 7] = ["connector", "ts_ms", "snapshot", "db", "table", "file", "pos"];

/// What the blocks of all tables share.
pub(super) struct SourceFormat {
    pub schema: SchemaRef,
    connector: &'static str,
    prefix: ByteString,
    is_compact: bool,
    /// The latest transaction, and the number of its changes so far.
    changes: Mutex<(Origin, i32)>,
}

/// Builds the blocks of one table. Events share a block where they can, so that converters serialize it only once.
pub(super) struct SourceBlocks {
    format: Arc<SourceFormat>,
    database: ByteString,
    table: ByteString,
    last_read: Mutex<Option<(Origin, Value)>>,
    last_change: Mutex<Option<(Origin, Value)>>,
}

impl SourceFormat {
    pub fn new(connector: &'static str, prefix: &str, is_compact: bool) -> SourceFormat {
        let fields = [
            ("table", schema::OPTIONAL_STRING.clone()),
            ("server_id", schema::INT64.clone()),
            ("gtid", schema::OPTIONAL_STRING.clone()),
            ("file", schema::STRING.clone()),
            ("pos", schema::INT64.clone()),
            ("row", schema::INT32.clone()),
            ("thread", schema::OPTIONAL_INT64.clone()),
            ("query", schema::OPTIONAL_STRING.clone()),
        ];
        let schema = source_schema(connector, fields, |name| !is_compact || COMPACT_FIELDS.contains(&name));

        SourceFormat { schema, connector, prefix: prefix.into(), is_compact, changes: Mutex::default() }
    }

    /// Numbers the changes of a transaction, because consumers order changes by `file`, `pos` and `row`.
    fn next_row(&self, origin: &Origin) -> i32 {
        let (transaction, count) = &mut *self.changes.lock();

        if transaction.position != origin.position || transaction.file != origin.file {
            (*transaction, *count) = (origin.clone(), 0);
        }

        let row = *count;
        *count = row.saturating_add(1);
        row
    }
}

impl SourceBlocks {
    pub fn new(format: Arc<SourceFormat>, table: &TableName) -> SourceBlocks {
        SourceBlocks {
            format,
            database: table.database.as_str().into(),
            table: table.name.as_str().into(),
            last_read: Mutex::default(),
            last_change: Mutex::default(),
        }
    }

    pub fn table(&self) -> SourceTable<'_> {
        SourceTable { connector: self.format.connector, database: &self.database, schema: None, name: &self.table }
    }

    /// Tables are read in chunks between changes, which is what Debezium calls an incremental snapshot.
    pub fn for_read(&self, origin: &Origin) -> Result<Value> {
        self.shared(&self.last_read, origin, "incremental")
    }

    pub fn for_change(&self, origin: &Origin) -> Result<Value> {
        if self.format.is_compact {
            return self.shared(&self.last_change, origin, "false");
        }

        self.build(origin, "false", self.format.next_row(origin))
    }

    pub fn for_definition(&self, origin: &Origin) -> Result<Value> {
        self.build(origin, "false", 0)
    }

    fn shared(&self, last: &Mutex<Option<(Origin, Value)>>, origin: &Origin, snapshot: &'static str) -> Result<Value> {
        let mut last = last.lock();
        if let Some((_, block)) = last.as_ref().filter(|(known, _)| known == origin) {
            return Ok(block.clone());
        }

        let block = self.build(origin, snapshot, 0)?;
        *last = Some((origin.clone(), block.clone()));
        Ok(block)
    }

    fn build(&self, origin: &Origin, snapshot: &'static str, row: i32) -> Result<Value> {
        let connector = Value::String(ByteString::from_static(self.format.connector));
        let time_ms = Value::Int64(origin.time_micros.div_euclid(1000));
        let snapshot = Value::String(ByteString::from_static(snapshot));
        let database = Value::String(self.database.clone());
        let table = Value::String(self.table.clone());
        let file = Value::String(origin.file.clone());
        let position = Value::Int64(origin.position as i64);

        let values = if self.format.is_compact {
            vec![connector, time_ms, snapshot, database, table, file, position]
        } else {
            let (sequence, thread, query) = (Value::Null, Value::Null, Value::Null);
            vec![
                Value::String(ByteString::from_static(VERSION)),
                connector,
                Value::String(self.format.prefix.clone()),
                time_ms,
                snapshot,
                database,
                sequence,
                Value::Int64(origin.time_micros),
                Value::Int64(origin.time_micros.saturating_mul(1000)),
                table,
                Value::Int64(origin.server_id.into()),
                Value::from(origin.gtid.clone()),
                file,
                position,
                Value::Int32(row),
                thread,
                query,
            ]
        };
        Struct::from_values(self.format.schema.clone(), values).map(Value::from)
    }
}
