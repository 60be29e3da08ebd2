//! Assigns each row the position to commit once its record has been written to Kafka. A position is the timestamp and
//! incrementing value after which a restarted task resumes.

use connect_api::{SchemaRef, Value};
use connect_sql::rows::column_index;
use connect_sql::{NumericMapping, Product, Result, Row, Settings, SqlError, to_incrementing_value};

use super::columns::TrackingColumns;
use super::offsets::ReadPosition;

/// Tracks the position while the rows of a query are read.
///
/// Rows with the same timestamp may be sent to Kafka in several batches. If the position advanced at the first of them,
/// a restarted task would never read the rest. The position therefore advances at the last such row, unless an
/// incrementing column distinguishes the rows.
#[derive(Debug)]
pub(super) struct PositionTracker {
    /// The name and index of the incrementing column.
    incrementing: Option<(String, usize)>,
    /// Whether incrementing values may arrive as strings that the database has still sorted numerically.
    allows_strings: bool,
    /// Set for SQLite, which compares timestamps after rounding them to milliseconds.
    rounds_to_millis: bool,
    /// Whether to verify that rows are sorted by time. This is needed if the user's query has to sort them itself.
    checks_time_order: bool,
    /// The position that was assigned to the last returned row.
    position: ReadPosition,
    /// The most recent row, held back until the timestamp of the next row is known.
    held_row: Option<(Row, ReadPosition)>,
}

impl PositionTracker {
    /// Creates a tracker for rows with this schema, starting after `position`.
    pub fn new(
        schema: &SchemaRef,
        columns: &TrackingColumns,
        position: ReadPosition,
        settings: &Settings,
    ) -> Result<PositionTracker> {
        let index = |name: &String| column_index(name, schema).map(|index| (name.clone(), index));
        let incrementing = columns.incrementing.as_ref().map(index).transpose()?;
        Ok(PositionTracker {
            incrementing,
            allows_strings: settings.numeric_mapping == NumericMapping::Text,
            rounds_to_millis: settings.dialect().product == Product::Sqlite,
            checks_time_order: false,
            position,
            held_row: None,
        })
    }

    /// Rejects rows that are not sorted by time, for a query to which the connector adds no `ORDER BY`.
    pub fn with_time_order_check(self, checks_time_order: bool) -> PositionTracker {
        PositionTracker { checks_time_order, ..self }
    }

    /// Adds rows and returns them with their positions, except for the last row, which is held back.
    pub fn push_rows(&mut self, rows: Vec<Row>) -> Result<Vec<(Row, ReadPosition)>> {
        let mut positioned = Vec::with_capacity(rows.len());
        for row in rows {
            let row_position = self.position_of(&row)?;
            self.check_order(row_position)?;
            if let Some((previous, position)) = self.held_row.replace((row, row_position)) {
                if position.incrementing.is_some() || position.timestamp != row_position.timestamp {
                    self.position = position;
                }
                positioned.push((previous, self.position));
            }
        }
        Ok(positioned)
    }

    /// Returns the held row at the end of the query. No other row can have its timestamp, because the query read all
    /// rows up to a time in the past.
    pub fn finish(&mut self) -> Option<(Row, ReadPosition)> {
        let (row, position) = self.held_row.take()?;
        self.position = position;
        Some((row, position))
    }

    /// Fails if rows are out of order. If the database sorts values differently than the connector, rows would be
    /// skipped or read repeatedly.
    fn check_order(&self, row_position: ReadPosition) -> Result<()> {
        let last = self.held_row.as_ref().map_or(self.position, |(_, position)| *position);
        if row_position.timestamp.is_none()
            && row_position.incrementing.is_some()
            && last.incrementing > row_position.incrementing
        {
            let message =
                "the values of the incrementing column are not increasing. Values of 2^63 or more are not supported";
            return Err(SqlError::settings(message));
        }
        if self.checks_time_order
            && self.held_row.is_some()
            && (last.timestamp, last.incrementing) > (row_position.timestamp, row_position.incrementing)
        {
            let message = "the query does not sort its rows, so a restart would skip some; add ORDER BY with the \
                         timestamp column, followed by the incrementing column if there is one";
            return Err(SqlError::settings(message));
        }
        Ok(())
    }

    fn position_of(&self, row: &Row) -> Result<ReadPosition> {
        let incrementing = match &self.incrementing {
            Some((name, index)) => Some(self.incrementing_value(&row.values[*index], name)?),
            None => None,
        };
        Ok(ReadPosition {
            timestamp: row
                .timestamp_micros
                .map(|micros| if self.rounds_to_millis { round_to_millis(micros) } else { micros }),
            incrementing,
        })
    }

    fn incrementing_value(&self, value: &Value, column: &str) -> Result<i64> {
        if matches!(value, Value::String(_)) && !self.allows_strings {
            let message =
                format!("incrementing column {column} must be numeric, but contains strings, which sort differently");
            return Err(SqlError::settings(message));
        }
        let message = || format!("incrementing column {column} contains a value that is null or not a 64-bit integer");
        to_incrementing_value(value).ok_or_else(|| SqlError::data(message()))
    }
}

/// Rounds to milliseconds. Halves round up, as in SQLite.
fn round_to_millis(micros: i64) -> i64 {
    micros.saturating_add(500).div_euclid(1000) * 1000
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, schema};
    use connect_sql::JdbcUrl;

    use super::*;

    fn row(timestamp: Option<i64>, id: i64) -> Row {
        Row { values: vec![Value::Int64(id)], timestamp_micros: timestamp, loss: None }
    }

    fn tracker(incrementing_column: Option<&str>, mapping: NumericMapping) -> PositionTracker {
        let columns = TrackingColumns {
            incrementing: incrementing_column.map(str::to_owned),
            timestamps: vec!["at".into()],
            ..TrackingColumns::default()
        };
        let schema = SchemaBuilder::new_struct().field("id", schema::INT64.clone()).build();
        let url = JdbcUrl::parse("jdbc:postgresql:shop", None, None).unwrap();
        let settings = Settings { numeric_mapping: mapping, ..Settings::new(url) };
        PositionTracker::new(&schema, &columns, ReadPosition::default(), &settings).unwrap()
    }

    /// Returns the positions assigned to rows that arrive in these batches.
    fn positions(incrementing_column: Option<&str>, batches: &[&[(i64, i64)]]) -> Vec<(Option<i64>, Option<i64>)> {
        let mut tracker = tracker(incrementing_column, NumericMapping::None);
        let mut positioned = vec![];
        for batch in batches {
            positioned.extend(tracker.push_rows(batch.iter().map(|(at, id)| row(Some(*at), *id)).collect()).unwrap());
        }
        positioned.extend(tracker.finish());
        let ids: Vec<Value> = positioned.iter().map(|(row, _)| row.values[0].clone()).collect();
        let expected_ids: Vec<Value> = batches.iter().copied().flatten().map(|(_, id)| Value::Int64(*id)).collect();
        assert_eq!(ids, expected_ids, "every row must be returned");
        positioned.into_iter().map(|(_, position)| (position.timestamp, position.incrementing)).collect()
    }

    #[test]
    fn position_advances_at_last_row_of_each_timestamp() {
        let batches: &[&[(i64, i64)]] = &[&[(5, 1), (5, 2)], &[(5, 3), (6, 4)], &[(7, 5)]];
        let timestamps: Vec<Option<i64>> =
            positions(None, batches).into_iter().map(|(timestamp, _)| timestamp).collect();
        assert_eq!(timestamps, [None, None, Some(5), Some(6), Some(7)]);
    }

    #[test]
    fn incrementing_column_distinguishes_rows_with_same_timestamp() {
        let batches: &[&[(i64, i64)]] = &[&[(5, 1), (5, 2)], &[(6, 1)]];
        let expected = [(Some(5), Some(1)), (Some(5), Some(2)), (Some(6), Some(1))];
        assert_eq!(positions(Some("id"), batches), expected);
    }

    #[test]
    fn unsorted_rows_of_a_query_with_its_own_condition_are_rejected() {
        let push = |times: [i64; 3]| {
            let mut tracker = tracker(None, NumericMapping::None).with_time_order_check(true);
            tracker.push_rows(times.map(|at| row(Some(at), 1)).into()).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(push([5, 5, 7]), Ok(()));
        assert!(push([9, 5, 7]).unwrap_err().contains("add ORDER BY"));
    }

    #[test]
    fn empty_batches_produce_no_positions() {
        assert!(positions(None, &[]).is_empty());
        assert_eq!(positions(None, &[&[], &[(5, 1)]]), [(Some(5), None)]);
    }

    #[test]
    fn invalid_incrementing_value_is_an_error() {
        let convert = |value, mapping| tracker(Some("id"), mapping).incrementing_value(&value, "id");
        for value in [Value::Null, Value::text("7")] {
            let error = convert(value, NumericMapping::None).unwrap_err();
            assert!(error.to_string().starts_with("incrementing column id"), "{error}");
        }
        assert_eq!(convert(Value::text("7"), NumericMapping::Text), Ok(7));
    }

    /// Unsigned values of 2^63 or more wrap to negative numbers, so a query for greater values would return all rows
    /// again.
    #[test]
    fn decreasing_incrementing_values_are_an_error() {
        let mut tracker = tracker(Some("id"), NumericMapping::None);
        tracker.push_rows(vec![row(None, -9), row(None, -9), row(None, 5)]).unwrap();
        tracker.finish();
        let error = tracker.push_rows(vec![row(None, -9)]).unwrap_err();
        assert!(error.to_string().contains("not increasing"), "{error}");
    }

    #[test]
    fn sqlite_timestamps_are_rounded_to_millis() {
        assert_eq!([789_499, 789_500, -1].map(round_to_millis), [789_000, 790_000, 0]);
    }
}
