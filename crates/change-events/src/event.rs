//! Reads the envelope and the headers of a change event.

use std::borrow::Cow;
use std::fmt;

use connect_api::{ConnectError, Record, Result, SchemaRef, Struct, Value};

use crate::block::{Block, SnapshotPart};
use crate::{Placeholder, Stamp};

/// How the schema names of heartbeats, schema changes, transaction markers and logical messages start.
const METADATA_PREFIX: &str = "io.debezium.";

/// What happened to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A snapshot has read the row.
    Read,
    Create,
    Update,
    Delete,
    Truncate,
    /// The event only describes the table. See `provide.table.definitions` of the PostgreSQL source.
    Define,
}

/// The table in which a change happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceTable<'a> {
    /// The kind of database, such as `postgresql` or `mysql`.
    pub connector: &'a str,
    pub database: &'a str,
    /// `None` if the database has no schemas.
    pub schema: Option<&'a str>,
    pub name: &'a str,
}

impl SourceTable<'_> {
    pub fn is_postgres(&self) -> bool {
        self.connector == "postgresql"
    }

    /// Returns whether the table is in MySQL or MariaDB.
    pub fn is_mysql(&self) -> bool {
        matches!(self.connector, "mysql" | "mariadb")
    }
}

impl fmt::Display for SourceTable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema.unwrap_or(self.database), self.name)
    }
}

/// Returns whether a sink keeps its own state in the table with this name, in any schema. Sources ignore such tables,
/// so that the target of one copy can be the source of another.
pub fn is_own_table(name: &str) -> bool {
    name == "__connect_positions" || name.starts_with("__connect_copy_")
}

/// The fields of a key or a row, which are in a struct or in a block.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fields<'a> {
    schema: &'a SchemaRef,
    values: &'a [Value],
}

impl<'a> Fields<'a> {
    #[inline]
    pub fn schema(self) -> &'a SchemaRef {
        self.schema
    }

    #[inline]
    pub fn values(self) -> &'a [Value] {
        self.values
    }

    pub fn get(self, name: &str) -> Option<&'a Value> {
        self.schema.field(name).map(|(index, _)| &self.values[index])
    }

    pub fn to_struct(self) -> Result<Struct> {
        Struct::from_values(self.schema.clone(), self.values.to_vec())
    }
}

impl<'a> From<&'a Struct> for Fields<'a> {
    #[inline]
    fn from(fields: &'a Struct) -> Fields<'a> {
        Fields { schema: fields.schema(), values: fields.values() }
    }
}

/// A change of one row, a truncation, or the definition of a table.
#[derive(Debug, Clone, Copy)]
pub struct ChangeEvent<'a> {
    pub operation: Operation,
    pub table: SourceTable<'a>,
    /// `None` unless the key is a struct.
    pub key: Option<Fields<'a>>,
    /// The old row. If the table has a key, the other fields may be made up, and a block has none.
    pub before: Option<Fields<'a>>,
    /// The row that was read, created or updated.
    pub after: Option<Fields<'a>>,
    record: &'a Record,
    encoding: Encoding<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Encoding<'a> {
    Envelope { envelope: &'a Struct, source: &'a Struct },
    Block { row_schema: &'a SchemaRef, snapshot: SnapshotPart, omitted: &'a [usize] },
}

impl<'a> ChangeEvent<'a> {
    /// Reads a record. Returns `None` for the records that accompany change events, such as tombstones and heartbeats,
    /// and fails for any other record.
    pub fn read(record: &'a Record) -> Result<Option<ChangeEvent<'a>>> {
        let envelope = match &record.value.value {
            Value::Null => return Ok(None),
            Value::Struct(envelope) => envelope,
            other => {
                let type_name = other.type_name();
                return Err(ConnectError::data(format!("the record value is a {type_name} without a struct schema")));
            }
        };

        let event = ChangeEvent::from_envelope(record, envelope);
        if event.is_some() || envelope.schema().name().is_some_and(|name| name.starts_with(METADATA_PREFIX)) {
            return Ok(event);
        }
        Err(ConnectError::data("the record is not a change event with the fields op, source, before and after"))
    }

    fn from_envelope(record: &'a Record, envelope: &'a Struct) -> Option<ChangeEvent<'a>> {
        let after = nested(envelope, "after");
        let operation = match (text(envelope, "op")?, after) {
            ("r", Some(_)) => Operation::Read,
            ("c", Some(_)) => Operation::Create,
            ("u", Some(_)) => Operation::Update,
            ("d", None) => Operation::Delete,
            ("t", None) => Operation::Truncate,
            ("s", None) => Operation::Define,
            _ => return None,
        };

        let source = nested(envelope, "source")?;
        let table = SourceTable {
            connector: text(source, "connector").unwrap_or_default(),
            database: text(source, "db").unwrap_or_default(),
            schema: text(source, "schema"),
            name: text(source, "table")?,
        };

        Some(ChangeEvent {
            operation,
            table,
            key: if let Value::Struct(key) = &record.key.value { Some(Fields::from(&**key)) } else { None },
            before: nested(envelope, "before").map(Fields::from),
            after: after.map(Fields::from),
            record,
            encoding: Encoding::Envelope { envelope, source },
        })
    }

    #[inline]
    pub(crate) fn from_block(record: &'a Record, block: &'a Block, index: usize) -> ChangeEvent<'a> {
        let layout = block.layout();
        let row = block.row(index);

        let row_schema = layout.row_schema();
        let image = |values| Fields { schema: row_schema, values };

        ChangeEvent {
            operation: row.header.operation,
            table: layout.table(),
            key: layout.key_schema().map(|schema| Fields { schema, values: row.key }),
            before: row.before.map(image),
            after: row.after.map(image),
            record,
            encoding: Encoding::Block { row_schema, snapshot: row.header.snapshot, omitted: row.omitted },
        }
    }

    /// Returns the schema of the table's rows, even if the event has no row.
    pub fn row_schema(&self) -> Option<&'a SchemaRef> {
        match self.encoding {
            Encoding::Envelope { envelope, .. } => envelope.schema().field("after").map(|(_, field)| &field.schema),
            Encoding::Block { row_schema, .. } => Some(row_schema),
        }
    }

    /// Returns the schema of the old row, also if a block has left that row out.
    pub fn old_row_schema(&self) -> Option<&'a SchemaRef> {
        match self.encoding {
            Encoding::Envelope { .. } => self.before.map(Fields::schema),
            Encoding::Block { row_schema, .. } => Some(row_schema),
        }
    }

    /// Returns the positions of the omitted values in the new row. A block lists them, and so needs no placeholder.
    #[inline]
    pub fn omitted(&self, placeholder: &Placeholder) -> Cow<'a, [usize]> {
        match self.encoding {
            Encoding::Envelope { envelope, .. } => {
                nested(envelope, "after").map(|row| placeholder.omitted(self.record, row)).unwrap_or_default().into()
            }
            Encoding::Block { omitted, .. } => omitted.into(),
        }
    }

    fn snapshot(&self) -> SnapshotPart {
        match self.encoding {
            Encoding::Envelope { source, .. } => SnapshotPart::from_label(text(source, "snapshot").unwrap_or_default()),
            Encoding::Block { snapshot, .. } => snapshot,
        }
    }

    /// Returns whether more rows of the table's snapshot are known to follow.
    pub fn is_within_snapshot(&self) -> bool {
        self.snapshot() == SnapshotPart::Middle
    }

    /// Returns whether the row was read outside the table's first copy.
    pub fn is_incremental(&self) -> bool {
        self.snapshot() == SnapshotPart::Incremental
    }

    /// Returns whether this is known to be the last row of the table's snapshot.
    pub fn ends_snapshot(&self) -> bool {
        self.snapshot() == SnapshotPart::Last
    }

    /// Returns whether a target that cannot hold the row may skip it. That requires a source that can send the row
    /// again in a backfill, and that will not state another type for it later.
    pub fn may_skip_if_unstorable(&self) -> bool {
        // Only the built-in MySQL source guarantees both. Debezium's events have no stamps.
        self.table.is_mysql() && Stamp::of(self.record).is_some()
    }
}

fn text<'a>(parent: &'a Struct, field: &str) -> Option<&'a str> {
    parent.get(field)?.as_str()
}

pub(crate) fn nested<'a>(parent: &'a Struct, field: &str) -> Option<&'a Struct> {
    if let Value::Struct(child) = parent.get(field)? { Some(child) } else { None }
}

/// Returns whether a record comes from change data capture, whether or not a transformation has unwrapped it.
pub fn is_change_record(record: &Record) -> bool {
    let is_named = |part: &Value, suffix: &str| match part {
        Value::Struct(part) => part.schema().name().is_some_and(|name| name.ends_with(suffix)),
        _ => false,
    };
    let value = &record.value.value;

    record.headers.iter().any(|header| header.key.starts_with("__debezium."))
        || is_named(value, ".Envelope")
        || is_named(&record.key.value, ".Key") && (value.is_null() || is_named(value, ".Value"))
}

/// One half of an update that changed a row's key. It arrives as a delete, followed by a create.
#[derive(Debug, Clone, Copy)]
pub struct KeyChange<'a> {
    other_key: &'a Value,
}

impl<'a> KeyChange<'a> {
    /// Returns `None` unless the record is one of the two halves.
    pub fn of(record: &'a Record) -> Option<KeyChange<'a>> {
        let mut headers = record.headers.iter();
        let header = headers.find(|header| matches!(&*header.key, "__debezium.newkey" | "__debezium.oldkey"))?;

        Some(KeyChange { other_key: &header.value.value })
    }

    /// Returns whether the other half is known to have this key. The default header converter loses the types, so the
    /// fields are compared as text.
    pub fn has_other_key(&self, key: &Value) -> bool {
        let (Value::Map(entries), Value::Struct(key)) = (self.other_key, key) else { return self.other_key == key };

        entries.iter().all(|(name, value)| {
            let field = name.as_str().and_then(|name| key.get(name));
            field.is_some_and(|field| field.to_string() == value.to_string())
        })
    }
}
