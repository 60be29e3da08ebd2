//! Holds back the newest timestamp of a table until no further row can get it.
//!
//! The server's time cannot decide that if an application writes the timestamps, because its clock may lag by any
//! amount. However, one tick after a row was seen, every clock has passed that row's timestamp. A query
//! therefore ends at the newest timestamp, and waits for that tick.

use std::time::Duration;

use connect_api::Value;
use connect_sql::{Product, Row};

const MICROS_PER_MILLI: i64 = 1000;
/// The tick of the coarsest timestamp column.
const TICK_MAX_MICROS: i64 = 1_000_000;

/// The newest timestamp among the rows that a query is about to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Newest {
    /// The exclusive upper bound that includes the timestamp.
    pub end: i64,
    /// How long further rows may get the timestamp.
    pub tick: Duration,
}

impl Newest {
    /// Parses the timestamp columns of the newest row. Returns `None` for dates, which are read after their day.
    pub fn of(row: &Row, product: Product) -> Option<Newest> {
        if matches!(row.values.iter().find(|value| !value.is_null()), Some(Value::Date(_))) {
            return None;
        }
        let micros = row.timestamp_micros?;

        // SQLite compares timestamps after rounding them to milliseconds.
        let end = micros.saturating_add(if product == Product::Sqlite { 3 * MICROS_PER_MILLI / 2 } else { 1 });

        // The column's type may be more precise than the application's values.
        let mut tick = TICK_MAX_MICROS;
        while micros % tick != 0 {
            tick /= 10;
        }

        Some(Newest { end, tick: Duration::from_micros(tick.unsigned_abs()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newest(value: Value, micros: i64) -> Option<Newest> {
        let row = Row { values: vec![Value::Null, value], timestamp_micros: Some(micros), loss: None };

        Newest::of(&row, Product::Postgres)
    }

    #[test]
    fn tick_follows_precision_of_value() {
        for (micros, tick) in [(0, 1_000_000), (-7_000_000, 1_000_000), (7_123_000, 1000), (7_123_456, 1)] {
            let expected = Newest { end: micros + 1, tick: Duration::from_micros(tick) };

            assert_eq!(newest(Value::Timestamp(micros / 1000), micros), Some(expected));
        }
    }

    /// An upper bound within the day would be rounded down, and exclude the row forever.
    #[test]
    fn date_sets_no_bound() {
        assert_eq!(newest(Value::Date(0), 0), None);
    }
}
