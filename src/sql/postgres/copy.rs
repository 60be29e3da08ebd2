//! Long inserts as `COPY`, for which the server takes a quarter less time.
//!
//! A copy means something else than an insert where a table has rules or row security, is a view, or fills a column
//! itself. And it has no types: the bytes of an integer would pass for a fraction in a column that was changed since
//! the table was looked at. So the server is asked for all of this each time, behind the lock that the copy would take
//! anyway. Whatever it refuses is left to an insert, whose errors people know.
//!
//! The copy needs a statement with a name. It stands in one transaction with it: between two of them a pool in front of
//! the server may give the session to somebody else, whose statement has the same name.

use std::collections::HashSet;
use std::pin::pin;
use std::slice::ChunksExact;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_api::Value;
use futures_util::{FutureExt, SinkExt, future};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error};

use super::element::{Element, Fields};
use super::errors::explained;
use crate::error::{Reason, Result, SqlError};
use crate::settings::Settings;
use crate::table::{Column, TableName};
use crate::write::Write;
use crate::zone::Zone;

/// The time that a copy saves the server for each row, and the time of the question about the table.
const SAVED_PER_ROW: Duration = Duration::from_nanos(600);
const QUESTION: Duration = Duration::from_micros(400);
/// A copy waits for so many answers more than an insert.
const MORE_ANSWERS: u32 = 2;
/// The quickest of so many answers says how far away the server is.
const PINGS: usize = 5;
/// The server begins with a part while the next one is written.
const PART_BYTES: usize = 64 * 1024;

/// `$1` is the name of the table as statements have it, `$2` has `TYPE:NAME` of each column that is written.
const IS_PLAIN: &str = "\
    SELECT c.relkind IN ('r', 'p') AND NOT c.relhasrules AND NOT c.relrowsecurity AND $2 <@ ARRAY(\
    SELECT pg_catalog.format_type(a.atttypid, -1) || ':' || a.attname FROM pg_catalog.pg_attribute a \
    WHERE a.attrelid = c.oid AND a.attidentity <> 'a') \
    FROM pg_catalog.pg_class c WHERE c.oid = pg_catalog.to_regclass($1)::oid";

/// What became of rows. Unless all are in the table, none is, and an insert may write them, or say what is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Copied {
    All,
    /// A column does not take a value just as it is, or an insert is faster.
    Unfit,
    /// By the server, because of the rows or of the table.
    Refused,
}

/// The copies of one session.
#[derive(Default)]
pub(super) struct Copier {
    /// The time that an answer takes at least. It is measured before the first long insert.
    round_trip: Option<Duration>,
    /// Tables whose rows the server inserts, but does not copy.
    refused: HashSet<TableName>,
}

impl Copier {
    /// Writes the rows of an insert in a transaction of their own.
    pub async fn copy(&mut self, client: &Arc<Client>, write: &Write<'_>, settings: &Settings) -> Result<Copied> {
        if !self.is_wanted(client, write).await? {
            return Ok(Copied::Unfit);
        }
        let columns = write.columns()?;
        let Some(mut rows) = Rows::of(write, &columns, &settings.zone) else { return Ok(Copied::Unfit) };
        let Some(first) = rows.next_part() else { return Ok(Copied::Unfit) };
        // A task of its own goes on with the server while this one writes rows, and then converts the next records.
        // The batch bounds the parts.
        let (parts, written) = mpsc::unbounded_channel();
        let mut sending = JoinSet::new();
        sending.spawn(send(client.clone(), Statements::of(write, &columns, settings), written).boxed());
        // It stands behind this task in the line of its thread, from where no other thread takes it. One more task
        // behind it changes that.
        drop(tokio::spawn(async {}));
        let mut next = Some(first);
        while let Some(part) = next {
            let is_last = part.is_last;
            // Where the server has refused the table, nobody wants the rest.
            next = if parts.send(part).is_err() || is_last { None } else { rows.next_part() };
        }
        drop(parts);
        match sending.join_next().await {
            Some(Ok(Ok(copied))) => Ok(copied),
            Some(Ok(Err(error))) => match explained(&error) {
                error if error.is_retriable() => Err(error),
                _ => Ok(Copied::Refused),
            },
            Some(Err(_)) | None => Err(SqlError::new(Reason::Unreachable, "the copy of rows has broken off")),
        }
    }

    /// An insert has written the rows whose copy was refused, so the table was the reason.
    pub fn give_up(&mut self, table: &TableName) {
        self.refused.insert(table.clone());
    }

    async fn is_wanted(&mut self, client: &Client, write: &Write<'_>) -> Result<bool> {
        let rows = write.rows().len();
        if !is_faster(rows, Duration::ZERO) || self.refused.contains(&write.table.name) {
            return Ok(false);
        }
        let round_trip = match self.round_trip {
            Some(known) => known,
            None => *self.round_trip.insert(round_trip(client).await.map_err(|error| explained(&error))?),
        };
        Ok(is_faster(rows, round_trip))
    }
}

/// Whether a copy of so many rows takes less time than their insert.
fn is_faster(rows: usize, round_trip: Duration) -> bool {
    SAVED_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX) > QUESTION + round_trip * MORE_ANSWERS
}

async fn round_trip(client: &Client) -> std::result::Result<Duration, Error> {
    let mut quickest = Duration::MAX;
    for _ in 0..PINGS {
        let asked = Instant::now();
        client.check_connection().await?;
        quickest = quickest.min(asked.elapsed());
    }
    Ok(quickest)
}

/// What the server is told before it gets rows.
struct Statements {
    begin: String,
    /// The parameters of [`IS_PLAIN`].
    table: String,
    columns: Vec<String>,
    copy: String,
}

impl Statements {
    fn of(write: &Write<'_>, columns: &[&Column], settings: &Settings) -> Statements {
        let dialect = settings.dialect();
        let (table, names) = (dialect.quote_table(&write.table.name), [write.keys, write.others].concat());
        Statements {
            begin: format!("BEGIN; LOCK TABLE ONLY {table} IN ROW EXCLUSIVE MODE"),
            columns: columns.iter().map(|column| format!("{}:{}", column.base_type, column.name)).collect(),
            copy: format!("COPY {table}({}) FROM STDIN (FORMAT binary)", dialect.quote_all(&names)),
            table,
        }
    }
}

/// Sends rows up to the last part, and leaves no transaction open.
async fn send(
    client: Arc<Client>,
    statements: Statements,
    parts: mpsc::UnboundedReceiver<Part>,
) -> std::result::Result<Copied, Error> {
    let copied = copy(&client, statements, parts).await;
    if !matches!(copied, Ok(Copied::All)) {
        // Where this fails, the connection is closed, which does the same.
        let _ = client.batch_execute("ROLLBACK").await;
    }
    copied
}

async fn copy(
    client: &Client,
    Statements { begin, table, columns, copy }: Statements,
    mut parts: mpsc::UnboundedReceiver<Part>,
) -> std::result::Result<Copied, Error> {
    let of_table: &[(&(dyn ToSql + Sync), Type)] = &[(&table, Type::TEXT), (&columns, Type::TEXT_ARRAY)];
    // All of them are on their way before the first answer comes, in this order.
    let (begun, is_plain, copy) =
        future::join3(client.batch_execute(&begin), client.query_typed_one(IS_PLAIN, of_table), client.copy_in(&copy))
            .await;
    begun?;
    let is_plain: bool = is_plain?.try_get(0)?;
    let mut copy = pin!(copy?);
    if !is_plain {
        return Ok(Copied::Refused);
    }
    while let Some(Part { bytes, is_last }) = parts.recv().await {
        copy.send(bytes).await?;
        if is_last {
            let (copied, committed) = future::join(copy.finish(), client.batch_execute("COMMIT")).await;
            // The commit of a transaction that has failed is no error.
            return copied.and(committed).map(|()| Copied::All);
        }
    }
    Ok(Copied::Unfit)
}

/// Rows in the binary form of `COPY`.
struct Rows<'a> {
    left: ChunksExact<'a, &'a Value>,
    elements: Vec<Element>,
    zone: &'a Zone,
    /// Stands before the first row.
    head: &'static [u8],
}

/// Some of them.
struct Part {
    bytes: Bytes,
    is_last: bool,
}

impl<'a> Rows<'a> {
    const HEAD: &'static [u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
    const END: i16 = -1;

    /// `None`: a column has a type whose values go as text.
    fn of(write: &Write<'a>, columns: &[&Column], zone: &'a Zone) -> Option<Rows<'a>> {
        let elements = columns.iter().map(|column| Element::own(&column.base_type)).collect::<Option<_>>()?;
        Some(Rows { left: write.rows(), elements, zone, head: Self::HEAD })
    }

    /// `None`: a column does not take a value just as it is.
    fn next_part(&mut self) -> Option<Part> {
        let mut part = Fields(Vec::with_capacity(PART_BYTES + PART_BYTES / 4));
        part.0.extend_from_slice(std::mem::take(&mut self.head));
        for row in self.left.by_ref() {
            // A table has 1,600 columns at most.
            part.0.extend_from_slice(&(row.len() as i16).to_be_bytes());
            for (element, value) in self.elements.iter().zip(row) {
                part.put_value(*element, value, self.zone)?;
            }
            if part.0.len() >= PART_BYTES {
                return Some(Part { bytes: part.0.into(), is_last: false });
            }
        }
        part.0.extend_from_slice(&Self::END.to_be_bytes());
        Some(Part { bytes: part.0.into(), is_last: true })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_far_away_gets_longer_inserts() {
        let is_copied = |rows, micros| is_faster(rows, Duration::from_micros(micros));
        assert_eq!([500, 3_000].map(|rows| is_copied(rows, 100)), [false, true]);
        assert_eq!([3_000, 10_000].map(|rows| is_copied(rows, 2_000)), [false, true]);
        assert!(!is_copied(10_000, 30_000));
    }
}
