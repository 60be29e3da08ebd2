//! Decodes protocol version 1 of pgoutput, PostgreSQL's built-in logical decoding plugin.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use connect_capture::FastMap;

use super::cursor::{Cursor, DecodeResult, Malformed};
use super::event::{Event, OldTuple};
use crate::table::{Column, Datum, Relation, ReplicaIdentity, Tuple};

/// Maximum number of tables per stream. The server describes each table only once, so none can be evicted.
const RELATIONS_MAX: usize = 1 << 20;
/// The PostgreSQL epoch (2000-01-01) in microseconds since the Unix epoch.
pub(super) const EPOCH_MICROS: i64 = 946_684_800_000_000;
/// The server sends this schema name as an empty string.
const CATALOG: &str = "pg_catalog";

/// Column flags in a Relation message.
const KEY: u8 = 1;
/// Flags in a Truncate message.
const CASCADE: u8 = 1;
const RESTART_IDENTITY: u8 = 2;
/// Flags in a logical decoding message.
const TRANSACTIONAL: u8 = 1;

/// Decodes messages and caches the tables described by earlier Relation messages.
#[derive(Default)]
pub(super) struct PgOutputDecoder {
    relations: FastMap<u32, Arc<Relation>>,
}

impl PgOutputDecoder {
    /// Decodes one complete message.
    pub fn decode(&mut self, mut cursor: Cursor) -> DecodeResult<Event> {
        let event = match cursor.u8()? {
            b'B' => Event::Begin {
                commit: cursor.lsn()?,
                committed_at: timestamp(&mut cursor)?,
                transaction: cursor.u32()?,
            },
            b'C' => {
                // Flags, currently unused.
                cursor.u8()?;
                Event::Commit { commit: cursor.lsn()?, end: cursor.lsn()?, committed_at: timestamp(&mut cursor)? }
            }
            b'R' => self.relation(&mut cursor)?,
            b'I' => self.insert(&mut cursor)?,
            b'U' => self.update(&mut cursor)?,
            b'D' => self.delete(&mut cursor)?,
            b'T' => self.truncate(&mut cursor)?,
            b'M' => logical_message(&mut cursor)?,
            b'Y' => Event::Type { id: cursor.u32()?, schema: schema(&mut cursor)?, name: cursor.text()? },
            b'O' => Event::Origin { commit: cursor.lsn()?, name: cursor.text()? },
            // These are the messages for prepared transactions. A slot that was created with TWO_PHASE sends them
            // regardless of the client's options.
            b'b' | b'P' | b'K' | b'r' => {
                return Err(Malformed("prepared transactions are not supported; use a slot without two_phase"));
            }
            _ => return Err(Malformed("unexpected pgoutput message type")),
        };
        cursor.expect_end()?;
        Ok(event)
    }

    fn relation(&mut self, cursor: &mut Cursor) -> DecodeResult<Event> {
        let (id, schema, name) = (cursor.u32()?, schema(cursor)?, cursor.text()?);
        let identity = match cursor.u8()? {
            b'd' => ReplicaIdentity::Default,
            b'n' => ReplicaIdentity::Nothing,
            b'f' => ReplicaIdentity::Full,
            b'i' => ReplicaIdentity::Index,
            _ => return Err(Malformed("unknown replica identity")),
        };
        let count = cursor.u16()?;
        let columns = (0..count).map(|_| column(cursor)).collect::<DecodeResult<_>>()?;
        if self.relations.len() >= RELATIONS_MAX && !self.relations.contains_key(&id) {
            return Err(Malformed("the stream has too many tables; split the publication"));
        }
        let relation = Arc::new(Relation { id, schema, name, identity, columns });
        self.relations.insert(id, relation.clone());
        Ok(Event::Relation(relation))
    }

    fn insert(&self, cursor: &mut Cursor) -> DecodeResult<Event> {
        let relation = self.lookup_relation(cursor)?;
        let kind = cursor.u8()?;
        Ok(Event::Insert { new: new_row(kind, cursor, &relation)?, relation })
    }

    fn update(&self, cursor: &mut Cursor) -> DecodeResult<Event> {
        let relation = self.lookup_relation(cursor)?;
        let mut kind = cursor.u8()?;
        let mut old = None;
        if kind != b'N' {
            old = Some(old_row(kind, cursor, &relation)?);
            kind = cursor.u8()?;
        }
        Ok(Event::Update { old, new: new_row(kind, cursor, &relation)?, relation })
    }

    fn delete(&self, cursor: &mut Cursor) -> DecodeResult<Event> {
        let relation = self.lookup_relation(cursor)?;
        let kind = cursor.u8()?;
        Ok(Event::Delete { old: old_row(kind, cursor, &relation)?, relation })
    }

    fn truncate(&self, cursor: &mut Cursor) -> DecodeResult<Event> {
        let (count, flags) = (cursor.u32()?, cursor.u8()?);
        Ok(Event::Truncate {
            relations: (0..count).map(|_| self.lookup_relation(cursor)).collect::<DecodeResult<_>>()?,
            cascades: flags & CASCADE != 0,
            restarts_identities: flags & RESTART_IDENTITY != 0,
        })
    }

    /// Reads a relation ID and looks it up.
    fn lookup_relation(&self, cursor: &mut Cursor) -> DecodeResult<Arc<Relation>> {
        let relation = self.relations.get(&cursor.u32()?);
        relation.cloned().ok_or(Malformed("the change refers to a table that was not described"))
    }
}

fn logical_message(cursor: &mut Cursor) -> DecodeResult<Event> {
    let flags = cursor.u8()?;
    // Skip the LSN, which is also in the message header.
    cursor.lsn()?;
    let (prefix, length) = (cursor.text()?, cursor.u32()?);
    Ok(Event::LogicalMessage { is_transactional: flags & TRANSACTIONAL != 0, prefix, content: cursor.bytes(length)? })
}

fn timestamp(cursor: &mut Cursor) -> DecodeResult<i64> {
    Ok(cursor.i64()?.saturating_add(EPOCH_MICROS))
}

fn schema(cursor: &mut Cursor) -> DecodeResult<String> {
    let name = cursor.text()?;
    Ok(if name.is_empty() { CATALOG.to_owned() } else { name })
}

fn column(cursor: &mut Cursor) -> DecodeResult<Column> {
    Ok(Column {
        is_key: cursor.u8()? & KEY != 0,
        name: cursor.text()?,
        type_oid: cursor.u32()?,
        modifier: cursor.i32()?,
        details: None,
    })
}

fn old_row(kind: u8, cursor: &mut Cursor, relation: &Relation) -> DecodeResult<OldTuple> {
    match kind {
        b'K' => row(cursor, relation).map(OldTuple::Key),
        b'O' => row(cursor, relation).map(OldTuple::Row),
        _ => Err(Malformed("the old row is missing")),
    }
}

fn new_row(kind: u8, cursor: &mut Cursor, relation: &Relation) -> DecodeResult<Tuple> {
    match kind {
        b'N' => row(cursor, relation),
        _ => Err(Malformed("the new row is missing")),
    }
}

fn row(cursor: &mut Cursor, relation: &Relation) -> DecodeResult<Tuple> {
    let count = usize::from(cursor.u16()?);
    if count != relation.columns.len() {
        return Err(Malformed("the number of values in a row does not match the table's columns"));
    }
    let mut row = Vec::with_capacity(count);
    for _ in 0..count {
        row.push(datum(cursor)?);
    }
    Ok(row)
}

fn datum(cursor: &mut Cursor) -> DecodeResult<Datum> {
    match cursor.u8()? {
        b'n' => Ok(Datum::Null),
        b'u' => Ok(Datum::Unchanged),
        b't' => {
            let length = cursor.u32()?;
            cursor.bytes(length).map(Datum::Text)
        }
        _ => Err(Malformed("a value is neither null nor text")),
    }
}
