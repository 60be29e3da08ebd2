//! Streams query results in batches.

use std::time::Duration;

use connect_api::{SchemaBuilder, SchemaRef, Value};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;

use crate::error::{ErrorReason, Result, SqlError};

/// A batch ends once it reaches this many bytes, regardless of its row count.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Caps `batch.max.rows`. The byte limit alone is not enough, because rows of empty strings count as zero bytes but
/// still take memory.
const BATCH_ROWS_MAX: usize = 100_000;
/// The number of batches that are queued for the connector while the next batch is read.
const QUEUED_BATCHES: usize = 1;
/// A query is aborted if its rows are not consumed for this long, for example because the connector is paused. A
/// running query prevents the server from cleaning up old row versions and blocks changes to the table definition.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(60);

/// A query that returns rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Select {
    /// The statement, with the placeholders of [`Dialect::placeholder`](crate::Dialect::placeholder).
    pub sql: String,
    /// One value per placeholder.
    pub params: Vec<Param>,
    /// The name of the row schema. Java's connector uses the table name.
    pub schema_name: Option<String>,
    /// The result columns whose first non-null value is reported at full precision in [`Row::timestamp_micros`].
    pub timestamp_columns: Vec<String>,
    /// The maximum number of rows per batch.
    pub batch_rows: usize,
}

impl Default for Select {
    fn default() -> Self {
        Select { sql: String::new(), params: vec![], schema_name: None, timestamp_columns: vec![], batch_rows: 1000 }
    }
}

/// A query parameter.
#[derive(Debug, Clone, PartialEq)]
pub enum Param {
    /// A plain value.
    Value(Value),
    /// A timestamp that is compared with a result column.
    Timestamp {
        /// Microseconds since the epoch.
        micros: i64,
        /// The name of the column, whose type determines how the timestamp is encoded.
        column: String,
    },
    /// A timestamp used as an exclusive upper bound. For a date column it is rounded down to midnight, because more
    /// rows may still be written with the current date.
    UpperBound {
        /// Microseconds since the epoch.
        micros: i64,
        /// The name of the column, whose type determines how the timestamp is encoded.
        column: String,
    },
}

/// A result row.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    /// One value per field of [`Rows::schema`], valid for that field's schema.
    pub values: Vec<Value>,
    /// The first non-null value among [`Select::timestamp_columns`], in microseconds since the epoch. A Connect
    /// Timestamp only holds milliseconds.
    pub timestamp_micros: Option<i64>,
    /// The first value that differs from the database's.
    pub loss: Option<Box<Loss>>,
}

/// A value that its Connect type cannot hold. The row has null instead, or a negative number for a large unsigned one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// The index of the value in the row.
    pub column: usize,
    /// Why the value does not fit.
    pub reason: &'static str,
}

/// The result of a query, which is read in the background while the connector processes earlier batches.
///
/// Only a few batches are held in memory, regardless of the result size. Dropping a `Rows` before the last row cancels
/// the query and closes the connection.
#[derive(Debug)]
pub struct Rows {
    schema: SchemaRef,
    batches: mpsc::Receiver<BatchMessage>,
    is_done: bool,
}

/// A batch, or `None` after the last batch. If the channel closes without `None`, the task that reads the rows was
/// interrupted.
type BatchMessage = Result<Option<Vec<Row>>>;

impl Rows {
    /// Returns the struct schema, which has one field per column.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the next non-empty batch, or `None` after the last row.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>> {
        if self.is_done {
            return Ok(None);
        }
        let interrupted = || SqlError::new(ErrorReason::Unreachable, "the query was interrupted");
        let message = self.batches.recv().await.unwrap_or_else(|| Err(interrupted()))?;
        self.is_done = message.is_none();
        Ok(message)
    }

    /// Replaces the schema, for a statement whose columns are only known once it runs.
    #[cfg(feature = "mysql")]
    pub(crate) fn with_schema(self, schema: SchemaRef) -> Rows {
        Rows { schema, ..self }
    }

    /// Creates a channel of row batches.
    pub(crate) fn channel(schema: SchemaRef, batch_rows: usize) -> (RowSender, Rows) {
        let (sender, batches) = mpsc::channel(QUEUED_BATCHES);
        let row_sender =
            RowSender { sender, batch: Vec::new(), bytes: 0, batch_rows: batch_rows.clamp(1, BATCH_ROWS_MAX) };
        (row_sender, Rows { schema, batches, is_done: false })
    }
}

/// Sends rows in batches.
pub(crate) struct RowSender {
    sender: mpsc::Sender<BatchMessage>,
    batch: Vec<Row>,
    bytes: usize,
    batch_rows: usize,
}

/// The reason why a reader stopped before the last row.
#[derive(Debug)]
pub(crate) enum StopReason {
    /// The receiver was dropped.
    Cancelled,
    /// The query failed.
    Failed(SqlError),
}

impl RowSender {
    /// Adds a row of `bytes` bytes. If that fills the batch, waits until the channel has capacity for it.
    #[cfg(any(feature = "postgres", feature = "mysql"))]
    pub async fn push(&mut self, row: Row, bytes: usize) -> std::result::Result<(), StopReason> {
        match self.add(row, bytes) {
            Some(batch) => self.send(batch).await,
            None => Ok(()),
        }
    }

    /// Like `push`, for a thread that may block.
    #[cfg(feature = "sqlite")]
    pub fn push_blocking(&mut self, row: Row, bytes: usize) -> std::result::Result<(), StopReason> {
        match self.add(row, bytes) {
            Some(batch) => tokio::runtime::Handle::current().block_on(self.send(batch)),
            None => Ok(()),
        }
    }

    async fn send(&self, batch: Vec<Row>) -> std::result::Result<(), StopReason> {
        let sent = self.sender.send_timeout(Ok(Some(batch)), CONSUMER_TIMEOUT).await;
        sent.map_err(|error| match error {
            SendTimeoutError::Closed(_) => StopReason::Cancelled,
            SendTimeoutError::Timeout(_) => StopReason::Failed(SqlError::new(
                ErrorReason::Contention,
                "the query was aborted to release database resources because its rows were not consumed in time",
            )),
        })
    }

    /// Completes when the receiver is dropped.
    #[cfg(any(feature = "postgres", feature = "mysql"))]
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let sender = self.sender.clone();
        async move { sender.closed().await }
    }

    /// Sends the remaining rows, followed by the end marker or the error. This can wait for a long time, so the
    /// connection must already be released or closed.
    pub async fn finish(self, result: std::result::Result<(), StopReason>) {
        let RowSender { sender, batch, .. } = self;
        let last_message = match result {
            Ok(()) => Some(Ok(None)),
            Err(StopReason::Failed(error)) => Some(Err(error)),
            Err(StopReason::Cancelled) => None,
        };
        let rows = (!batch.is_empty()).then_some(Ok(Some(batch)));
        for message in rows.into_iter().chain(last_message) {
            if sender.send(message).await.is_err() {
                return;
            }
        }
    }

    /// Adds a row, and returns the batch if it is now full.
    fn add(&mut self, row: Row, bytes: usize) -> Option<Vec<Row>> {
        self.batch.push(row);
        self.bytes += bytes;
        let is_full = self.batch.len() >= self.batch_rows || self.bytes >= MAX_BATCH_BYTES;
        is_full.then(|| {
            self.bytes = 0;
            std::mem::take(&mut self.batch)
        })
    }
}

/// Builds the struct schema for rows with these columns.
pub(crate) fn row_schema(
    name: Option<&str>,
    columns: impl IntoIterator<Item = (String, SchemaRef)>,
) -> Result<SchemaRef> {
    let named = name.into_iter().fold(SchemaBuilder::new_struct(), |builder, name| builder.name(name));
    let builder = columns.into_iter().fold(named, |builder, (name, schema)| builder.field(name, schema));
    builder.try_build().map_err(|error| {
        let message = format!("invalid query columns: {error}. Use AS to rename a column");
        SqlError::new(ErrorReason::Rejected, message)
    })
}

#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(crate) fn field_names(schema: &SchemaRef) -> Vec<String> {
    schema.fields().iter().map(|field| field.name.to_string()).collect()
}

/// Returns the index of a column that is named in a setting. Falls back to ignoring case, because databases differ in
/// the case of unquoted names.
pub fn column_index(name: &str, schema: &SchemaRef) -> Result<usize> {
    let ignoring_case = || schema.fields().iter().position(|field| field.name.eq_ignore_ascii_case(name));
    let found = schema.field(name).map(|(index, _)| index).or_else(ignoring_case);
    found.ok_or_else(|| SqlError::new(ErrorReason::Missing, format!("the result of the query has no column {name}")))
}

/// Returns the indexes of the timestamp columns that are needed at full precision.
pub(crate) fn timestamp_column_indexes(select: &Select, schema: &SchemaRef) -> Result<Vec<usize>> {
    select.timestamp_columns.iter().map(|name| column_index(name, schema)).collect()
}

/// Returns the first non-null timestamp of a row. Later columns are not decoded, because they may hold invalid values
/// such as zero dates.
pub(crate) fn first_timestamp(
    indexes: &[usize],
    timestamp_at: impl Fn(&usize) -> Result<Option<i64>>,
) -> Result<Option<i64>> {
    indexes.iter().find_map(|index| timestamp_at(index).transpose()).transpose()
}

#[cfg(test)]
mod tests {
    use connect_api::schema;

    use super::*;

    fn row(number: i64) -> Row {
        Row { values: vec![Value::Int64(number)], timestamp_micros: None, loss: None }
    }

    fn numbers() -> SchemaRef {
        row_schema(Some("t"), [("id".to_owned(), schema::INT64.clone())]).unwrap()
    }

    #[tokio::test]
    #[cfg(any(feature = "postgres", feature = "mysql"))]
    async fn batches_are_limited_by_rows_and_bytes() {
        let (mut row_sender, mut rows) = Rows::channel(numbers(), 2);
        let reader = tokio::spawn(async move {
            for number in 0..3 {
                let _ = row_sender.push(row(number), 1).await;
            }
            let _ = row_sender.push(row(3), 1).await;
            let _ = row_sender.push(row(4), MAX_BATCH_BYTES).await;
            row_sender.finish(Ok(())).await;
        });
        let mut sizes = vec![];
        while let Some(batch) = rows.next().await.unwrap() {
            sizes.push(batch.len());
        }
        assert_eq!(sizes, [2, 2, 1]);
        assert_eq!(rows.next().await, Ok(None));
        reader.await.unwrap();
    }

    /// The batch that timed out is lost, so the consumer must receive an error after the earlier batches.
    #[tokio::test(start_paused = true)]
    async fn unconsumed_rows_abort_the_query() {
        let (row_sender, mut rows) = Rows::channel(numbers(), 1);
        row_sender.send(vec![row(0)]).await.unwrap();
        let result = row_sender.send(vec![row(1)]).await;
        assert!(matches!(result, Err(StopReason::Failed(_))), "{result:?}");
        let finished = tokio::spawn(row_sender.finish(result));
        assert_eq!(rows.next().await, Ok(Some(vec![row(0)])));
        assert!(rows.next().await.unwrap_err().is_retriable());
        finished.await.unwrap();
    }

    #[tokio::test]
    async fn dropped_sender_is_an_error() {
        let (row_sender, mut rows) = Rows::channel(numbers(), 2);
        drop(row_sender);
        assert_eq!(rows.next().await.unwrap_err().reason(), ErrorReason::Unreachable);
    }

    #[test]
    fn duplicate_column_names_are_rejected() {
        let column = || ("id".to_owned(), schema::INT64.clone());
        let error = row_schema(None, [column(), column()]).unwrap_err();
        assert!(error.to_string().contains("two fields named id"), "{error}");
        let select = Select { timestamp_columns: vec!["at".into()], ..Select::default() };
        assert_eq!(timestamp_column_indexes(&select, &numbers()).unwrap_err().reason(), ErrorReason::Missing);
    }

    #[test]
    fn huge_batch_size_is_capped() {
        let (mut row_sender, _rows) = Rows::channel(numbers(), usize::MAX);
        assert_eq!((1..=BATCH_ROWS_MAX).find(|_| row_sender.add(row(0), 0).is_some()), Some(BATCH_ROWS_MAX));
    }
}
