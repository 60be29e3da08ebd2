//! Reports metrics that show how far a task lags behind the database on each of its tables.

use std::time::Instant;

use connect_api::{Metric, PluginMetrics};
use parking_lot::{Mutex, MutexGuard};

const LAG_MS_METRIC: (&str, &str) = (
    "kafka_connect_jdbc_source_behind_ms",
    "Time in milliseconds since the start of the last query that read the table to the end. All earlier rows have \
     been read. Between queries, it rises to poll.interval.ms. Absent until a query has completed.",
);
const INCREMENTING_LAG_METRIC: (&str, &str) = (
    "kafka_connect_jdbc_source_numbers_left",
    "The maximum incrementing value in the table at the last check, minus the value of the last row read. This is an \
     upper bound on the unread rows. Only with mode=incrementing, and on MySQL and SQLite not for a query or a view.",
);

/// The read progress for one table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TableLag {
    /// The start time of the last completed query. All rows up to that time have been read.
    pub caught_up_at: Option<Instant>,
    /// An upper bound on the number of unread rows, in incrementing mode.
    pub incrementing_lag: Option<i64>,
}

/// The lag of each table of a task, indexed like the task's readers.
pub(super) struct LagMetrics(Mutex<Vec<(String, TableLag)>>);

impl LagMetrics {
    /// Creates metrics for tables that have not been read yet.
    pub fn new(tables: impl Iterator<Item = String>) -> LagMetrics {
        LagMetrics(Mutex::new(tables.map(|table| (table, TableLag::default())).collect()))
    }

    pub fn set(&self, index: usize, lag: TableLag) {
        if let Some((_, current)) = self.lock().get_mut(index) {
            *current = lag;
        }
    }

    /// Locks the lag values of all tables.
    fn lock(&self) -> MutexGuard<'_, Vec<(String, TableLag)>> {
        self.0.lock()
    }
}

impl PluginMetrics for LagMetrics {
    fn read(&self) -> Vec<Metric> {
        let now = Instant::now();
        self.lock().iter().flat_map(|(table, lag)| lag.metrics(table, now)).collect()
    }
}

impl TableLag {
    fn metrics(self, table: &str, now: Instant) -> Vec<Metric> {
        let lag_ms = self.caught_up_at.map(|started_at| now.saturating_duration_since(started_at).as_millis() as f64);
        let remaining = self.incrementing_lag.map(|remaining| remaining as f64);
        let gauge = |(name, help), value: Option<f64>| Some(Metric::gauge(name, help, value?).with("table", table));
        [gauge(LAG_MS_METRIC, lag_ms), gauge(INCREMENTING_LAG_METRIC, remaining)].into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lag_is_measured_from_last_completed_query() {
        let started_at = Instant::now();
        let values = |lag: TableLag| {
            let metrics = lag.metrics("orders", started_at + Duration::from_millis(1500));
            metrics.iter().map(|metric| (metric.name, metric.value)).collect::<Vec<_>>()
        };
        assert!(values(TableLag::default()).is_empty());
        let lag = TableLag { caught_up_at: Some(started_at), incrementing_lag: Some(7) };
        assert_eq!(values(lag), [(LAG_MS_METRIC.0, 1500.0), (INCREMENTING_LAG_METRIC.0, 7.0)]);
    }

    #[test]
    fn documentation_lists_every_metric() {
        let now = Instant::now();
        let lag = TableLag { caught_up_at: Some(now), incrementing_lag: Some(0) };

        connect_test_docs::metrics::assert_plugin_documented("jdbc-source", &lag.metrics("orders", now));
    }
}
