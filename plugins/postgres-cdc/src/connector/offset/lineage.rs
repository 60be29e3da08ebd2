//! Defines the lineage of an offset: the offset fields that identify the server and the write-ahead log (WAL) that it
//! was read from. They are needed because an LSN, a position in one WAL, means nothing in another WAL.
//!
//! Debezium does not write these fields and ignores them.

use connect_api::{ByteString, FieldMap, Value};

const SERVER_ID: &str = "server_id";
const MAX_COMMIT_USEC: &str = "max_commit_usec";

/// Identifies one run of a server, from its start to its shutdown, on one timeline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::connector) struct ServerId {
    /// The system identifier, which standbys and restored physical backups share.
    pub system: String,
    /// The timeline ID, or 0 for a standby, because a standby's timeline can change in the middle of a stream.
    pub timeline: u32,
    /// `SYSTEM:TIMELINE:START_TIME`, formatted once because every record's offset has it.
    encoded: ByteString,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct Lineage {
    pub server: ServerId,
    /// An upper bound on the commit times of all transactions before the offset, in microseconds since the Unix epoch.
    pub max_commit_time: i64,
    /// Whether the server's transactions before the offset turned out to differ from those that were delivered. This
    /// flag is not stored in the offset.
    pub has_diverged: bool,
}

impl ServerId {
    /// Creates an ID. `started_at` is the server's start time in microseconds since the Unix epoch.
    pub fn new(system: &str, timeline: u32, started_at: i64) -> ServerId {
        ServerId { system: system.to_owned(), timeline, encoded: format!("{system}:{timeline}:{started_at}").into() }
    }

    fn parse(encoded: &str) -> Option<ServerId> {
        let mut parts = encoded.split(':');
        Some(ServerId::new(parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }
}

impl Lineage {
    pub fn new(server: ServerId, max_commit_time: i64) -> Lineage {
        Lineage { server, max_commit_time, has_diverged: false }
    }

    pub(super) fn fields(&self) -> [(&'static str, Option<Value>); 2] {
        [
            (SERVER_ID, Some(Value::String(self.server.encoded.clone()))),
            (MAX_COMMIT_USEC, Some(Value::Int64(self.max_commit_time))),
        ]
    }

    pub(super) fn read(fields: &FieldMap) -> Option<Lineage> {
        let server = ServerId::parse(fields.get(SERVER_ID)?.as_str()?)?;
        Some(Lineage::new(server, fields.get(MAX_COMMIT_USEC)?.as_i64()?))
    }
}
