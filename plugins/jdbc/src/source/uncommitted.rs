//! Keeps a query on MySQL from moving past a row that has not been committed yet.
//!
//! Listing MySQL's transactions needs a privilege for the whole server, and a locking read would hold up the
//! application. Any user can read uncommitted rows, though. The positions of the new rows are therefore read twice,
//! with and without uncommitted rows. The query then ends before the first row that only the former has.

use std::sync::Arc;
use std::time::Duration;

use connect_sql::{Database, ErrorReason, Result, Row, Rows, Select, SqlError, to_incrementing_value};

use super::offsets::ReadPosition;

/// The time that an insert has between taking an incrementing value and writing its row.
const INSERT_MARGIN: Duration = Duration::from_millis(20);

/// How far a query can read without skipping a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct SafeRange {
    /// The last committed position that no uncommitted row precedes, or `None` if there is nothing to read.
    pub last: Option<ReadPosition>,
    /// The position of the first uncommitted row.
    pub uncommitted: Option<ReadPosition>,
}

impl SafeRange {
    /// Lowers the upper bound of a query to this range. Returns `None` if there is nothing to read.
    pub fn limit(self, until: ReadPosition) -> Option<ReadPosition> {
        let last = self.last?;

        Some(match until.timestamp {
            Some(_) => ReadPosition { timestamp: self.uncommitted.unwrap_or(until).timestamp, incrementing: None },
            None => last,
        })
    }
}

/// The results of [`SourceInput::select_positions`](super::query::SourceInput::select_positions) to compare.
pub(super) struct UncommittedSearch {
    pub database: Arc<Database>,
    /// The same database, with sessions that read uncommitted rows.
    pub dirty_database: Arc<Database>,
    pub select: Select,
    pub has_incrementing: bool,
}

impl UncommittedSearch {
    pub async fn run(self) -> Result<SafeRange> {
        let mut range = SafeRange::default();
        let (mut committed_ids, mut dirty_ids) = (vec![], vec![]);

        // The committed rows come from a snapshot, which is taken first. A row that an update moves out of the range in
        // the meantime is then missing from the other result, where it is harmless.
        let mut committed = self.positions(&self.database).await?;
        if committed.peek().await?.is_none() {
            return Ok(range);
        }
        if self.select.timestamp_columns.is_empty() {
            tokio::time::sleep(INSERT_MARGIN).await;
        }
        let mut dirty = match self.positions(&self.dirty_database).await {
            // The connection is idle while there are no new rows, so the server may have closed it.
            Err(error) if error.reason() == ErrorReason::Unreachable => self.positions(&self.dirty_database).await?,
            result => result?,
        };

        while let Some(position) = committed.peek().await?.into_iter().chain(dirty.peek().await?).min() {
            committed.take(position, &mut committed_ids).await?;
            dirty.take(position, &mut dirty_ids).await?;

            if !includes(&committed_ids, &dirty_ids) {
                range.uncommitted = Some(position);
                break;
            }
            range.last = Some(position);
        }
        Ok(range)
    }

    async fn positions(&self, database: &Database) -> Result<Positions> {
        let rows = database.select(&self.select).await?;

        Ok(Positions { rows, batch: Vec::new().into_iter(), has_incrementing: self.has_incrementing })
    }
}

/// A cursor over sorted positions.
struct Positions {
    rows: Rows,
    batch: std::vec::IntoIter<Row>,
    has_incrementing: bool,
}

impl Positions {
    async fn peek(&mut self) -> Result<Option<ReadPosition>> {
        if self.batch.as_slice().is_empty() {
            self.batch = self.rows.next().await?.unwrap_or_default().into_iter();
        }
        let Some(row) = self.batch.as_slice().first() else { return Ok(None) };

        let incrementing = self.has_incrementing.then(|| id_of(row)).transpose()?;
        Ok(Some(ReadPosition { timestamp: row.timestamp_micros, incrementing }))
    }

    /// Consumes the rows at `position`, and replaces `ids` with the sorted numbers that tell them apart.
    async fn take(&mut self, position: ReadPosition, ids: &mut Vec<i64>) -> Result<()> {
        ids.clear();
        while self.peek().await? == Some(position) {
            ids.extend(self.batch.next().as_ref().map(id_of).transpose()?);
        }

        ids.sort_unstable();
        Ok(())
    }
}

fn id_of(row: &Row) -> Result<i64> {
    let id = row.values.first().filter(|_| row.loss.is_none()).and_then(to_incrementing_value);

    id.ok_or_else(|| SqlError::data("a tracking column has a value that is null or out of range"))
}

/// Returns whether `all` has each element of `some` at least as often. Both are sorted.
fn includes(all: &[i64], some: &[i64]) -> bool {
    let mut all = all.iter();

    some.iter().all(|id| all.any(|other| other == id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_additional_dirty_rows_are_uncommitted() {
        assert!(includes(&[1, 2, 3], &[1, 3]), "row 2 is being deleted");
        assert!(!includes(&[1, 2], &[1, 3]), "the delete must not hide the insert");
        assert!(!includes(&[0, 0], &[0, 0, 0]), "rows without a key are counted");
    }

    #[test]
    fn query_ends_before_first_uncommitted_row() {
        let id = |id| ReadPosition { timestamp: None, incrementing: Some(id) };
        let time = |micros| ReadPosition { timestamp: Some(micros), incrementing: None };
        let limit = |last, uncommitted, until| SafeRange { last, uncommitted }.limit(until);

        assert_eq!(limit(Some(id(4)), Some(id(6)), ReadPosition::default()), Some(id(4)));
        assert_eq!(limit(Some(id(4)), None, ReadPosition::default()), Some(id(4)));
        assert_eq!(limit(None, Some(id(1)), ReadPosition::default()), None);
        assert_eq!(limit(Some(time(4)), Some(time(6)), time(9)), Some(time(6)));
        assert_eq!(limit(Some(time(4)), None, time(9)), Some(time(9)));
    }
}
