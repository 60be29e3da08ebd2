//! Models a source database with two tables, and a task that reads it as the PostgreSQL source does.

use std::collections::{BTreeSet, VecDeque};
use std::sync::LazyLock;

use connect_api::{Record, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value, schema};
use connect_change_events::{CopyMarker, Phase, Position, SourceId, Stamper, key_columns_header};
use fastrand::Rng;

pub const KEYED: &str = "keyed";
pub const KEYLESS: &str = "keyless";
pub const TABLES: [&str; 2] = [KEYED, KEYLESS];
pub const UNIQUE_COLUMN: &str = "code";
pub const IDS: i64 = 9;
/// The number of IDs in one chunk of a repeated copy.
const CHUNK: i64 = 3;

/// The ID, a code that is unique in the keyed table, and a counter that only grows.
pub type Cells = [i64; 3];

#[derive(Clone)]
struct Change {
    table: &'static str,
    before: Option<Cells>,
    after: Option<Cells>,
    position: Position,
}

#[derive(Default)]
pub struct Database {
    log: Vec<Change>,
    clock: i64,
    /// The tables to copy again. A request's ID is its index.
    pub requests: Vec<&'static str>,
    pub committed: Option<Offset>,
    pub source_id: Option<SourceId>,
    /// Whether the stamps say that the source ignores the sink's sink requests.
    pub is_manual: bool,
}

#[derive(Clone, Default)]
pub struct Offset {
    /// The number of changes that have been sent.
    sent: usize,
    finished_requests: usize,
    /// The ID of the keyed table's copy, and the first row of its next chunk.
    cursor: Option<(String, i64)>,
}

impl Database {
    fn tick(&mut self) -> i64 {
        self.clock += 1;
        self.clock
    }

    pub fn rows(&self, table: &str) -> Vec<Cells> {
        let mut rows = BTreeSet::new();

        for change in self.log.iter().filter(|change| change.table == table) {
            match (change.before, change.after) {
                (None, None) => rows.clear(),
                (before, after) => {
                    rows.retain(|row| Some(*row) != before);
                    rows.extend(after);
                }
            }
        }
        rows.into_iter().collect()
    }

    /// Commits an insert, an update, a delete, a truncation, or an exchange of two codes.
    pub fn write(&mut self, random: &mut Rng) {
        let table = TABLES[random.usize(..2)];
        let rows = self.rows(table);
        let time = self.tick();

        let id = random.i64(0..IDS);
        let old = rows.iter().find(|row| row[0] == id).copied();
        let other = rows.iter().find(|row| row[0] != id).copied();
        let code = (random.i64(0..IDS)..100).find(|code| rows.iter().all(|row| row[1] != *code)).unwrap();

        let changes = match (random.u8(..100), old, other) {
            (0, ..) => vec![(None, None)],
            (..25, Some(_), _) => vec![(old, None)],
            (..55, Some(one), Some(two)) => {
                vec![(old, Some([id, two[1], time])), (other, Some([two[0], one[1], time]))]
            }
            _ => vec![(old, Some([id, code, time]))],
        };

        let commit = self.log.len() as u64 + 1;
        for ((before, after), index) in changes.into_iter().zip(1..) {
            self.log.push(Change { table, before, after, position: Position { commit, index, time: time as u64 } });
        }
    }

    pub fn delete(&mut self, table: &'static str, row: Cells) {
        let position = Position { commit: self.log.len() as u64 + 1, index: 1, time: self.tick() as u64 };

        self.log.push(Change { table, before: Some(row), after: None, position });
    }

    pub fn has_truncated(&self, table: &str) -> bool {
        self.log.iter().any(|change| change.table == table && change.before.is_none() && change.after.is_none())
    }

    /// Loses the last transactions. The source only notices that if they precede its committed offset.
    pub fn fork(&mut self, changes: usize) {
        let Some(first_lost) = self.log.get(self.log.len().saturating_sub(changes)) else { return };
        self.log.truncate(first_lost.position.commit as usize - 1);

        if let Some(offset) = self.committed.as_mut().filter(|offset| offset.sent > self.log.len()) {
            offset.sent = self.log.len();
            self.requests.extend(TABLES);
        }
    }
}

pub struct Task {
    stamper: Stamper,
    pub offset: Offset,
    /// The length of the log when the task started.
    log_end: usize,
    /// The records that the producer has yet to deliver.
    pub buffer: VecDeque<Record>,
}

impl Task {
    pub fn start(database: &mut Database) -> Task {
        let log_end = database.log.len();
        let phase = database.committed.as_ref().map_or(Phase::Snapshot, |offset| {
            Phase::Resumed(database.log[..offset.sent].last().map(|change| change.position).unwrap_or_default())
        });

        let offset = database.committed.clone().unwrap_or(Offset { sent: log_end, ..Offset::default() });
        let mut stamper = Stamper::new(database.tick() as u64, phase, false);
        stamper.source_id = database.source_id;
        stamper.copies_automatically = !database.is_manual;

        let mut task = Task { stamper, offset, log_end, buffer: VecDeque::new() };

        TABLES.into_iter().for_each(|table| task.define(table, None));

        if phase == Phase::Snapshot {
            TABLES.into_iter().for_each(|table| task.read(table, database.rows(table)));
            task.stamper.phase = Phase::Current;
        }
        task
    }

    pub fn poll(&mut self, database: &mut Database) {
        if self.stamper.phase != Phase::Current && self.offset.sent >= self.log_end {
            self.stamper.phase = Phase::Current;
            TABLES.into_iter().for_each(|table| self.define(table, None));
        } else if let Some(&Change { table, before, after, position }) = database.log.get(self.offset.sent) {
            let operation = [["t", "c"], ["d", "u"]][usize::from(before.is_some())][usize::from(after.is_some())];

            self.offset.sent += 1;
            self.send(table, event(table, operation, before, after), Some(position));
        } else if let Some(&table) = database.requests.get(self.offset.finished_requests)
            && database.committed.as_ref().is_some_and(|it| it.finished_requests == self.offset.finished_requests)
        {
            self.copy_chunk(database, table);
        }
    }

    fn copy_chunk(&mut self, database: &mut Database, table: &'static str) {
        let (id, from) = self.offset.cursor.take().unwrap_or_else(|| {
            let id = format!("copy-{}", database.tick());

            self.define(table, Some(CopyMarker::Begin(id.clone())));
            (id, 0)
        });

        let to = if table == KEYED { from + CHUNK } else { IDS };
        self.read(table, database.rows(table).into_iter().filter(|row| (from..to).contains(&row[0])));

        if to < IDS {
            self.offset.cursor = Some((id, to));
        } else {
            self.define(table, Some(CopyMarker::End(id)));
            self.offset.finished_requests += 1;
        }
    }

    fn read(&mut self, table: &'static str, rows: impl IntoIterator<Item = Cells>) {
        rows.into_iter().for_each(|row| self.send(table, event(table, "r", None, Some(row)), None));
    }

    fn define(&mut self, table: &'static str, marker: Option<CopyMarker>) {
        let mut record = event(table, "s", None, None);
        record.headers.push(key_columns_header(if table == KEYED { &["id"][..] } else { &[] }));
        marker.inspect(|marker| marker.attach(&mut record));

        self.send(table, record, None);
    }

    fn send(&mut self, table: &str, mut record: Record, position: Option<Position>) {
        self.stamper.stamp(&mut record, table, position);
        self.buffer.push_back(record);
    }
}

pub fn event(table: &'static str, operation: &'static str, before: Option<Cells>, after: Option<Cells>) -> Record {
    static ROW: LazyLock<SchemaRef> =
        LazyLock::new(|| struct_schema(&["id", UNIQUE_COLUMN, "counter"].map(|name| (name, &*schema::INT64))));
    static KEY: LazyLock<SchemaRef> = LazyLock::new(|| struct_schema(&[("id", &schema::INT64)]));
    static SOURCE: LazyLock<SchemaRef> = LazyLock::new(|| struct_schema(&[("table", &schema::STRING)]));
    static ENVELOPE: LazyLock<SchemaRef> = LazyLock::new(|| {
        struct_schema(&[("before", &ROW), ("after", &ROW), ("source", &SOURCE), ("op", &schema::STRING)])
    });

    let structure = |schema: &SchemaRef, values| Value::from(Struct::from_values(schema.clone(), values).unwrap());
    let row = |cells: Option<Cells>| cells.map_or(Value::Null, |cells| structure(&ROW, cells.map(Value::Int64).into()));

    let source = structure(&SOURCE, vec![table.into()]);
    let envelope = structure(&ENVELOPE, vec![row(before), row(after), source, operation.into()]);

    let mut record = Record::new(table, SchemaAndValue::new(ENVELOPE.clone(), envelope));
    if let Some([id, ..]) = after.or(before).filter(|_| table == KEYED) {
        record.key = SchemaAndValue::new(KEY.clone(), structure(&KEY, vec![id.into()]));
    }
    record
}

fn struct_schema(fields: &[(&'static str, &SchemaRef)]) -> SchemaRef {
    let builder = SchemaBuilder::new_struct().optional();

    fields.iter().fold(builder, |builder, (name, schema)| builder.field(*name, SchemaRef::clone(schema))).build()
}
