//! Performs large inserts with `COPY`, which takes about 25% less server time.
//!
//! Rows are sent while the later ones are encoded. If one of them needs a cast, the copy ends before it, and an
//! `INSERT` in the same transaction writes the rest.
//!
//! `COPY` behaves differently from `INSERT` if the table has rules or row security, is a view, or generates a column
//! itself. It does not check the domain of an omitted column. Its binary format is also untyped: if a column's type has
//! changed since the table definition was loaded, the bytes of an integer could be read as a float. All of these
//! conditions are therefore checked before each copy, under the lock that the copy would take anyway. If the server
//! rejects a copy, the rows are retried with `INSERT`, whose error messages are more familiar.
//!
//! The session is closed after a failed copy, for the following reason. If the server rejects a copy before reading any
//! row, it sends `ReadyForQuery` twice. tokio-postgres 0.7 then matches each later statement with the response to the
//! previous one, so a failed insert would appear to succeed.
//!
//! `COPY` needs a named prepared statement. It is prepared, run and closed in one transaction, because between
//! transactions a connection pooler may hand the session to another client that uses the same statement name.

use std::collections::HashSet;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{SinkExt, future};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, CopyInSink, Error, Statement};

use super::batching::Batching;
use super::copy_format::CopyFormat;
use super::element::FieldBuffer;
use super::errors::to_sql_error;
use super::write::{PreparedWrite, overrides_identities, prepare};
use crate::error::Result;
use crate::settings::Settings;
use crate::table::{Column, TableName};
use crate::write::Write;

/// The server time that a copy saves per row, compared to an insert.
const SAVED_PER_ROW: Duration = Duration::from_nanos(600);
/// The time that the server takes to run [`COPY_MATCHES_INSERT`].
const TABLE_CHECK_TIME: Duration = Duration::from_micros(400);
/// The number of additional round trips that a copy needs compared to an insert.
const EXTRA_ROUND_TRIPS: u32 = 2;
/// The round-trip time is the minimum over this many pings.
const PINGS: usize = 5;
/// The chunk size for copy data. The server processes one chunk while the next ones are in transit.
const MESSAGE_BYTES: usize = 64 * 1024;

/// Checks that `COPY` is equivalent to `INSERT` for a table. `$1` is the quoted table name, `$2` lists `TYPE:NAME` for
/// each written column, and `$3` says that an insert would override identities. A domain counts as the type below it.
///
/// `COPY` parses an interval with its type modifier, and `INSERT` applies that afterwards. So `12:30` would be minutes
/// and seconds in one, and hours and minutes in the other. The modifier may come from any domain around the type.
const COPY_MATCHES_INSERT: &str = "\
    SELECT c.relkind IN ('r', 'p') AND NOT c.relhasrules AND NOT c.relrowsecurity \
    AND pg_catalog.has_table_privilege(c.oid, 'INSERT') AND (\
    SELECT bool_and(typtype <> 'd' OR entry = ANY ($2)) AND $2 <@ array_agg(entry) \
    FILTER (WHERE $3 OR attidentity <> 'a') FROM (SELECT t.typtype, a.attidentity, \
    pg_catalog.format_type(coalesce(nullif(t.typbasetype, 0::oid), t.oid), -1) || ':' || a.attname AS entry \
    FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid) a) \
    AND NOT EXISTS (WITH RECURSIVE layers (type_id, modifier) AS (\
    SELECT atttypid, atttypmod FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 0 UNION ALL \
    SELECT coalesce(nullif(t.typbasetype, 0::oid), t.typelem), greatest(modifier, t.typtypmod) \
    FROM layers JOIN pg_catalog.pg_type t ON t.oid = type_id) \
    SELECT 1 FROM layers WHERE type_id = 'pg_catalog.interval'::pg_catalog.regtype::oid AND modifier >= 0) \
    FROM pg_catalog.pg_class c WHERE c.oid = pg_catalog.to_regclass($1)::oid";

/// Why a copy has written nothing. The caller then repeats the transaction with inserts, which either write the rows or
/// report the error.
pub(super) enum CopyFailure {
    /// A value cannot be written to its column.
    InvalidValue,
    /// The table is not suitable for `COPY`, or the table check failed.
    Unsupported,
    /// The copy itself failed. The session must not be used again.
    Rejected(Error),
}

/// Decides which inserts of a session use `COPY`.
#[derive(Default)]
pub(super) struct Copier {
    /// The minimum round-trip time, measured before the first large insert.
    round_trip: Option<Duration>,
    /// Tables for which `INSERT` works but `COPY` does not.
    unsupported_tables: HashSet<TableName>,
}

impl Copier {
    /// Returns the two halves of a copy, or `None` if an insert is better.
    pub async fn plan<'a>(
        &mut self,
        client: &Client,
        write: &Write<'a>,
        settings: &Settings,
    ) -> Result<Option<(CopyRequest, CopyEncoder<'a>)>> {
        if !self.should_copy(client, write).await? {
            return Ok(None);
        }

        let columns = write.columns()?;
        let Some(format) = CopyFormat::choose(&columns, &write.values[..columns.len()], &settings.zone) else {
            return Ok(None);
        };

        let (sender, parts) = unbounded_channel();
        let request = CopyRequest::new(write, &columns, &format, settings, parts);
        Ok(Some((request, CopyEncoder { write: *write, format, sender })))
    }

    /// Stops using `COPY` for a table. Called when an insert succeeds after a rejected copy, because the problem was
    /// then the table and not the rows.
    pub fn disable_for(&mut self, table: &TableName) {
        self.unsupported_tables.insert(table.clone());
    }

    async fn should_copy(&mut self, client: &Client, write: &Write<'_>) -> Result<bool> {
        let rows = write.rows().len();
        // Do not measure the round trip if a copy would be slower even without network latency.
        if !is_copy_faster(rows, Duration::ZERO) || self.unsupported_tables.contains(&write.table.name) {
            return Ok(false);
        }
        let round_trip = match self.round_trip {
            Some(known) => known,
            None => *self.round_trip.insert(round_trip(client).await.map_err(|error| to_sql_error(&error))?),
        };
        Ok(is_copy_faster(rows, round_trip))
    }
}

/// Returns true if copying this many rows is faster than inserting them.
fn is_copy_faster(rows: usize, round_trip: Duration) -> bool {
    SAVED_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX) > TABLE_CHECK_TIME + round_trip * EXTRA_ROUND_TRIPS
}

async fn round_trip(client: &Client) -> std::result::Result<Duration, Error> {
    let mut fastest = Duration::MAX;
    for _ in 0..PINGS {
        let sent_at = Instant::now();
        client.batch_execute("SELECT 1").await?;
        fastest = fastest.min(sent_at.elapsed());
    }
    Ok(fastest)
}

/// What an encoder hands to its request.
enum Part {
    Data(Bytes),
    /// Follows all data. It has the insert for the rows that the copy cannot express, if there are any.
    End(Option<PreparedWrite>),
}

/// Supplies the rows of a [`CopyRequest`]. At most the whole write waits between the two.
pub(super) struct CopyEncoder<'a> {
    write: Write<'a>,
    format: CopyFormat<'a>,
    sender: UnboundedSender<Part>,
}

impl CopyEncoder<'_> {
    /// Stops early if the transaction has failed or a value is invalid. The request reports both.
    pub fn encode(mut self, settings: &Settings) {
        let Some(copied_values) = self.send_data(settings) else { return };

        let rest = Write { values: &self.write.values[copied_values..], ..self.write };
        let insert = (!rest.is_empty()).then(|| prepare(&rest, Batching::Merged, settings));

        if let Ok(insert) = insert.transpose() {
            _ = self.sender.send(Part::End(insert));
        }
    }

    /// Sends the leading rows that the format can express, and returns the number of their values.
    fn send_data(&mut self, settings: &Settings) -> Option<usize> {
        // The spare capacity is for the row that fills a message.
        let new_buffer = || FieldBuffer(Vec::with_capacity(MESSAGE_BYTES + MESSAGE_BYTES / 8));
        let (header, trailer) = self.format.header_and_trailer();

        let mut copied_values = 0;
        let mut buffer = new_buffer();
        buffer.0.extend_from_slice(header);

        for row in self.write.rows() {
            if !self.format.put_row(&mut buffer, row, &settings.zone) {
                break;
            }
            copied_values += row.len();

            if buffer.0.len() >= MESSAGE_BYTES {
                let full = std::mem::replace(&mut buffer, new_buffer());
                self.sender.send(Part::Data(full.0.into())).ok()?;
            }
        }

        buffer.0.extend_from_slice(trailer);
        self.sender.send(Part::Data(buffer.0.into())).ok()?;
        Some(copied_values)
    }
}

/// A copy within a transaction.
pub(super) struct CopyRequest {
    /// `$1` of [`COPY_MATCHES_INSERT`].
    table: String,
    /// `$2` of [`COPY_MATCHES_INSERT`].
    columns: Vec<String>,
    /// `$3` of [`COPY_MATCHES_INSERT`].
    overrides_identities: bool,
    sql: String,
    parts: UnboundedReceiver<Part>,
    /// The insert that has to follow the copy. It is known once the rows have been sent.
    pub rest: Option<PreparedWrite>,
}

impl CopyRequest {
    fn new(
        write: &Write<'_>,
        columns: &[&Column],
        format: &CopyFormat<'_>,
        settings: &Settings,
        parts: UnboundedReceiver<Part>,
    ) -> CopyRequest {
        let dialect = settings.dialect();
        let (table, names) = (dialect.quote_table(&write.table.name), [write.keys, write.non_keys].concat());

        CopyRequest {
            columns: columns.iter().map(|column| format!("{}:{}", column.base_type, column.name)).collect(),
            overrides_identities: overrides_identities(write, settings),
            sql: format!("COPY {table}({}) FROM STDIN (FORMAT {})", dialect.quote_all(&names), format.name()),
            table,
            parts,
            rest: None,
        }
    }

    /// Checks that the copy is equivalent to an insert, and returns its statement.
    pub async fn prepare(&self, client: &Client) -> std::result::Result<Statement, CopyFailure> {
        let lock = format!("LOCK TABLE ONLY {} IN ROW EXCLUSIVE MODE", self.table);
        let params: &[(&(dyn ToSql + Sync), Type)] =
            &[(&self.table, Type::TEXT), (&self.columns, Type::TEXT_ARRAY), (&self.overrides_identities, Type::BOOL)];

        // The requests are pipelined in this order.
        let (locked, checked, statement) = future::join3(
            client.batch_execute(&lock),
            client.query_typed_one(COPY_MATCHES_INSERT, params),
            client.prepare(&self.sql),
        )
        .await;

        let matches_insert = locked.and(checked).and_then(|row| row.try_get(0)).unwrap_or(false);
        statement.ok().filter(|_| matches_insert).ok_or(CopyFailure::Unsupported)
    }

    /// Starts the copy and sends its rows. The caller has to finish it. A copy that is dropped instead is aborted.
    pub async fn send_rows(
        &mut self,
        client: &Client,
        statement: Statement,
    ) -> std::result::Result<Pin<Box<CopyInSink<Bytes>>>, CopyFailure> {
        let mut sink = Box::pin(client.copy_in(&statement).await.map_err(CopyFailure::Rejected)?);
        // Close the statement before the commit.
        drop(statement);

        loop {
            match self.parts.recv().await.ok_or(CopyFailure::InvalidValue)? {
                Part::Data(data) => sink.feed(data).await.map_err(CopyFailure::Rejected)?,
                Part::End(rest) => {
                    self.rest = rest;
                    return Ok(sink);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Value;

    use super::*;
    use crate::table::Table;
    use crate::url::JdbcUrl;
    use crate::write::WriteAction;

    /// Returns the sizes of the messages for an integer column, and the end of the copy if it has one.
    fn encode(values: &[Value]) -> (Vec<usize>, Option<Option<PreparedWrite>>) {
        let column = Column { name: "n".into(), base_type: "integer".into(), ..Column::default() };
        let table = Table { name: TableName::new(None, "t"), columns: vec![column], primary_key: vec![] };
        let settings = Settings::new(JdbcUrl::parse("jdbc:postgresql://db1/shop", None, None).unwrap());
        let (non_keys, values) = (["n".to_owned()], Vec::from_iter(values));
        let write =
            Write { table: &table, action: WriteAction::Insert, keys: &[], non_keys: &non_keys, values: &values };

        let format = CopyFormat::choose(&[&table.columns[0]], &values[..1], &settings.zone).unwrap();
        let (sender, mut parts) = unbounded_channel();
        CopyEncoder { write, format, sender }.encode(&settings);

        let mut sizes = vec![];
        loop {
            match parts.try_recv() {
                Ok(Part::Data(data)) => sizes.push(data.len()),
                Ok(Part::End(rest)) => return (sizes, Some(rest)),
                Err(_) => return (sizes, None),
            }
        }
    }

    const FRAME_BYTES: usize = 21;
    const ROW_BYTES: usize = 10;

    #[test]
    fn rows_are_sent_in_messages_of_bounded_size() {
        let (sizes, end) = encode(&vec![Value::Int32(1); 20_000]);

        assert!(matches!(end, Some(None)));
        assert_eq!(sizes.iter().sum::<usize>(), FRAME_BYTES + 20_000 * ROW_BYTES);
        assert!(sizes.iter().all(|size| *size < MESSAGE_BYTES + ROW_BYTES), "{sizes:?}");
    }

    #[test]
    fn rows_from_the_first_that_needs_a_cast_are_inserted() {
        let (sizes, end) = encode(&[Value::Int32(1), Value::text("2"), Value::Int32(3)]);

        assert_eq!(sizes, [FRAME_BYTES + ROW_BYTES]);
        assert_eq!(format!("{:?}", end.unwrap().unwrap().executions), "[[2 values as text]]");
    }

    #[test]
    fn copy_with_an_invalid_value_has_no_end() {
        let (_, end) = encode(&[Value::Int32(1), Value::from(Vec::<Value>::new())]);

        assert!(end.is_none());
    }

    #[test]
    fn copy_threshold_grows_with_round_trip_time() {
        let is_copied = |rows, micros| is_copy_faster(rows, Duration::from_micros(micros));
        assert_eq!([500, 3_000].map(|rows| is_copied(rows, 100)), [false, true]);
        assert_eq!([3_000, 10_000].map(|rows| is_copied(rows, 2_000)), [false, true]);
        assert!(!is_copied(10_000, 30_000));
    }
}
