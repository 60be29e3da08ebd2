//! Reads the binary log as a sequence of transactions.
//!
//! `resume` decides where to start, `dump` receives the events, and `framer` groups them and tracks the offset.

mod debezium;
mod dump;
mod error;
mod events;
mod framer;
mod gtid;
mod position;
mod resume;
mod retention;
mod servers;
mod status;
mod stream;

use connect_api::ByteString;

pub(crate) use debezium::DebeziumOffset;
pub(crate) use error::LogError;
pub(crate) use events::{MapEvent, QueryEvent, RowsEvent, RowsKind};
pub(crate) use position::{FilePosition, LogOffset};
pub(crate) use retention::retention;
pub(crate) use servers::server_names;
pub(crate) use status::{database_filters, end, is_visible};
pub(crate) use stream::LogStream;

#[derive(Debug)]
pub(crate) enum LogEvent {
    /// `id` is a hash of the GTID, or else of the position and time.
    Begin {
        id: u64,
    },
    Map(MapEvent),
    Rows(RowsEvent),
    /// Any statement except transaction control.
    Query(QueryEvent),
    /// Some or all of the transaction's rows were rolled back.
    Rollback,
    /// The XA events carry a hash of the XID. A one-phase commit has none of them.
    XaPrepare(u64),
    XaCommit(u64),
    XaRollback(u64),
    /// Follows every `Begin`, and advances the offset.
    End,
    /// No table has changed, but the offset may have advanced.
    Progress,
    /// Any table may have changed, for the given reason.
    Unknown(String),
}

/// Where and when a transaction was logged.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Origin {
    pub server_id: u32,
    pub gtid: Option<ByteString>,
    pub file: ByteString,
    /// The start of the transaction's first event.
    pub position: u64,
    pub time_micros: i64,
}
