//! Chooses how far a query may read without skipping a row that commits late.
//!
//! The bound starts as the current time or the greatest incrementing value. It is lowered to the
//! [newest timestamp](crate::source::newest), and on MySQL to the first [uncommitted row](crate::source::uncommitted).

use std::time::{Duration, Instant};

use connect_api::{Condition, SourceRecord};
use connect_sql::{Product, Result, Row, Select, Zone, to_incrementing_value};

use super::{Lookup, ReaderContext, ReaderState, TableReader, YIELD_TIMEOUT, with_suffix};
use crate::source::clock::{ClockReadings, DstFallback, ServerClockState};
use crate::source::columns::TrackingColumns;
use crate::source::health::Obstacle;
use crate::source::late_commits::{RUNNING_TRANSACTIONS, Transaction, TransactionWait, table_param};
use crate::source::newest::Newest;
use crate::source::offsets::ReadPosition;
use crate::source::query::SourceInput;
use crate::source::settings::SourceSettings;
use crate::source::uncommitted::{SafeRange, UncommittedSearch};

/// How far the upper bound of a query lags the current time. In PostgreSQL, a transaction gets its timestamp
/// shortly before it becomes visible as running. The gap is longer under CPU load.
const CLOCK_MARGIN_MICROS: i64 = 100_000;
const MICROS_PER_SECOND: i64 = 1_000_000;

/// The number of positions in a batch of an [`UncommittedSearch`].
const POSITION_BATCH_ROWS: usize = 10_000;

impl TableReader {
    pub(super) async fn start_query(&mut self, context: &mut ReaderContext) -> Result<Vec<SourceRecord>> {
        self.started_at = Instant::now();
        let columns = self.columns.clone().unwrap_or_default();
        let is_starting = self.is_starting();
        let until = self.upper_bound(&columns, context).await?;
        if is_starting {
            // The start offset has to reach the runtime before the offset of any record.
            return Ok(self.pause(ReaderState::Idle, Duration::ZERO));
        }
        let Some(until) = until else {
            // In timestamp modes, `None` means that reading is paused during a repeated daylight saving hour, so there
            // may be unread rows.
            if columns.timestamps.is_empty() {
                self.mark_caught_up();
            }
            self.schedule_after(context.settings.poll_interval);
            return Ok(vec![]);
        };
        if columns == TrackingColumns::default() {
            return self.select(until, context).await;
        }
        if columns.timestamps.is_empty() || self.input.modifies_data() {
            return self.guard_late_commits(until, context).await;
        }

        let database = context.database.clone();
        let (sql, params) = self.input.select_newest_timestamp(database.dialect(), &columns, (self.position, until));
        let select = Select { sql, params, timestamp_columns: columns.timestamps, ..Select::default() };
        self.find_newest(until, Box::pin(async move { database.fetch_all(&select).await }), context).await
    }

    pub(super) async fn find_newest(
        &mut self,
        until: ReadPosition,
        mut lookup: Lookup<Vec<Row>>,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let Ok(rows) = tokio::time::timeout(YIELD_TIMEOUT, &mut lookup).await else {
            return Ok(self.pause(ReaderState::FindingNewest(until, lookup), Duration::ZERO));
        };
        let newest = match self.tolerate_failure(rows, &context.settings)?.as_deref() {
            Some([]) => {
                self.held_by = None;
                return Ok(self.finish_query(vec![], context));
            }
            Some([row, ..]) => Newest::of(row, context.database.dialect().product),
            None => None,
        };
        let Some(Newest { end, tick }) = newest else { return self.guard_late_commits(until, context).await };

        let until = ReadPosition { timestamp: until.timestamp.min(Some(end)), ..until };
        if until.timestamp == self.settled_until {
            return self.guard_late_commits(until, context).await;
        }
        Ok(self.pause(ReaderState::Settling(until), tick))
    }

    /// Starts the query in such a way that it skips no row of an open transaction.
    pub(super) async fn guard_late_commits(
        &mut self,
        until: ReadPosition,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let (columns, dialect) = (self.columns.clone().unwrap_or_default(), context.database.dialect());

        match dialect.product {
            Product::Postgres => {
                let running = context.running_transactions(&self.input).await?;
                let is_incrementing_only = columns.timestamps.is_empty();
                let wait = TransactionWait::new(&running, is_incrementing_only, &context.timed_out, Instant::now());
                if wait.is_empty() { self.select(until, context).await } else { Ok(self.continue_waiting(until, wait)) }
            }
            Product::MySql if !self.input.modifies_data() => {
                let (sql, params) = self.input.select_positions(dialect, &columns, &self.key, (self.position, until));
                let search = UncommittedSearch {
                    database: context.database.clone(),
                    dirty_database: context.dirty_database.clone(),
                    has_incrementing: columns.incrementing.is_some(),
                    select: Select {
                        sql: with_suffix(sql, &self.input, &context.settings),
                        params,
                        schema_name: None,
                        timestamp_columns: columns.timestamps,
                        batch_rows: POSITION_BATCH_ROWS,
                    },
                };
                self.find_uncommitted(until, Box::pin(search.run()), context).await
            }
            Product::MySql | Product::Sqlite => self.select(until, context).await,
        }
    }

    pub(super) async fn find_uncommitted(
        &mut self,
        until: ReadPosition,
        mut lookup: Lookup<SafeRange>,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let Ok(range) = tokio::time::timeout(YIELD_TIMEOUT, &mut lookup).await else {
            return Ok(self.pause(ReaderState::FindingUncommitted(until, lookup), Duration::ZERO));
        };
        let range = self.tolerate_failure(range, &context.settings)?;

        let uncommitted = range.and_then(|range| range.uncommitted);
        if uncommitted != self.held_by.map(|(position, _)| position) {
            self.held_by = uncommitted.map(|position| (position, Instant::now()));
        }

        match range.map_or(Some(until), |range| range.limit(until)) {
            Some(until) => self.select(until, context).await,
            None => Ok(self.finish_query(vec![], context)),
        }
    }

    /// Returns `None` if a preliminary query cannot work, for example on a procedure call. The query for the rows then
    /// runs without it, and reports any error that is its own.
    fn tolerate_failure<T>(&self, result: Result<T>, settings: &SourceSettings) -> Result<Option<T>> {
        let (health, subject) = (&settings.database.health, format!("late rows of {}", self.input));

        match result {
            Err(error) if !error.is_retriable() => {
                let message = format!(
                    "cannot check the new rows of {} before reading them, so rows that commit late may be skipped: {}",
                    self.input,
                    error.summary()
                );

                // With a delay, the user has chosen how late a row may be.
                let has_delay = settings.timestamp_delay_micros > 0;
                health.set(&subject, if has_delay { Condition::info(message) } else { Condition::warning(message) });
                Ok(None)
            }
            result => {
                health.clear(&subject);
                result.map(Some)
            }
        }
    }

    /// Returns the upper bound of the next query, or `None` if there is nothing to read. A default position means that
    /// the query has no bound.
    async fn upper_bound(
        &mut self,
        columns: &TrackingColumns,
        context: &mut ReaderContext,
    ) -> Result<Option<ReadPosition>> {
        let is_postgres = context.database.dialect().product == Product::Postgres;
        if !columns.timestamps.is_empty() {
            let now = self.row_clock_time(columns, context).await?;
            if let Some(start) = self.start_from.take() {
                // The server may have been unreachable since the task started.
                let waited = i64::try_from((self.started_at - start).as_micros()).unwrap_or(0);
                self.set_position(ReadPosition { timestamp: Some(now.saturating_sub(waited)), ..self.position });
                context.start_offsets.push((self.partition.clone(), self.offset.clone()));
            }
            let margin = if is_postgres { CLOCK_MARGIN_MICROS } else { 0 };
            let cutoff = now.saturating_sub(context.settings.timestamp_delay_micros.saturating_add(margin));
            let second = last_complete_second(cutoff, columns, &context.settings.database.zone);
            return Ok(second.map(|second| ReadPosition { timestamp: Some(second), incrementing: None }));
        }
        // For a query or view, finding the maximum value runs it a second time, which may be slow. For them it is done
        // only on PostgreSQL, where the maximum is needed to wait for late commits.
        let is_table = matches!(self.input, SourceInput::Table(_)) && !self.is_view;
        let can_query_max = is_table || is_postgres && !self.input.modifies_data();
        let Some(column) = columns.incrementing.as_ref().filter(|_| can_query_max) else {
            return Ok(Some(ReadPosition::default()));
        };
        let last = self.position.incrementing;
        let after = last.filter(|_| !is_table);
        let (sql, params) = self.input.select_max_incrementing(context.database.dialect(), column, after);
        let rows = context.database.fetch_all(&Select { sql, params, ..Select::default() }).await?;
        let max_value = rows.first().and_then(|row| row.values.first()).and_then(to_incrementing_value);
        self.max_incrementing = max_value.max(last);
        if max_value.is_some() && max_value < last && !std::mem::replace(&mut self.warned_skipped, true) {
            tracing::warn!(input = %self.input, max_value, last, "the stored offset is greater than the maximum \
                 incrementing value. If the column was reset, rows up to the offset will be skipped; use a connector \
                 with a different name to read them");
        }
        if !is_postgres {
            return Ok(Some(ReadPosition::default()));
        }
        Ok((max_value > last).then_some(ReadPosition { timestamp: None, incrementing: max_value }))
    }

    /// Returns the current time on the clock that the row timestamps follow.
    async fn row_clock_time(&mut self, columns: &TrackingColumns, context: &ReaderContext) -> Result<i64> {
        let now = context.database.now().await?;
        // A negative delay means that the user already compensates for the other clock.
        if self.server_clock == ServerClockState::Unavailable || context.settings.timestamp_delay_micros < 0 {
            return Ok(now);
        }
        let wall_clock = match context.database.wall_clock(0).await {
            Ok(wall_clock) => wall_clock,
            Err(error) if error.is_retriable() => return Err(error),
            // The server may be a different product that only implements the same protocol.
            Err(error) => {
                tracing::debug!(input = %self.input, %error, "cannot query the server's wall clock");
                self.server_clock = ServerClockState::Unavailable;
                return Ok(now);
            }
        };
        let clocks = ClockReadings::at(now, wall_clock, &context.settings.database.zone);
        if clocks.are_in_sync() {
            return Ok(now);
        }
        let latest = if columns.is_zone_aware {
            None
        } else if self.input.sql_with_offset_placeholders().is_some() || self.input.modifies_data() {
            // The latest row of such a query cannot be selected separately.
            self.position.timestamp
        } else {
            context.latest_timestamp(&self.input, columns).await?
        };
        let timestamp = self.position.timestamp.map(|timestamp| clocks.correct_offset(timestamp, latest));
        self.set_position(ReadPosition { timestamp, ..self.position });
        let now_on_row_clock = if columns.is_zone_aware {
            now
        } else {
            clocks.now_on_row_clock(latest, context.dst_fallback(wall_clock).await?)
        };
        if now_on_row_clock > now && self.server_clock != ServerClockState::InUse {
            self.server_clock = ServerClockState::InUse;
            tracing::warn!(input = %self.input, "row timestamps follow the server's clock, which is ahead of \
                                                 db.timezone. They are interpreted in db.timezone, as in Java's \
                                                 connector");
        }
        Ok(now_on_row_clock)
    }

    pub(super) async fn check_transactions(
        &mut self,
        until: ReadPosition,
        mut wait: TransactionWait,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let running = context.running_transactions(&self.input).await?;
        let timeout = context.settings.transaction_wait;
        if wait.check_finished(&running, &mut context.timed_out, timeout, Instant::now(), &self.input) {
            self.select(until, context).await
        } else {
            Ok(self.continue_waiting(until, wait))
        }
    }

    /// Schedules the next check of the transactions, and returns no records.
    fn continue_waiting(&mut self, until: ReadPosition, wait: TransactionWait) -> Vec<SourceRecord> {
        let now = Instant::now();
        self.due = now + wait.check_interval(now);
        if wait.is_overdue() {
            self.obstacle = Some(Obstacle::OpenTransaction(self.input.to_string()));
        }
        self.state = ReaderState::AwaitingTransactions(until, wait);
        vec![]
    }
}

impl ReaderContext {
    /// Returns PostgreSQL's running transactions. Other servers that implement its protocol may be unable to list them.
    async fn running_transactions(&mut self, input: &SourceInput) -> Result<Vec<Transaction>> {
        let params = vec![table_param(input, self.database.dialect())];
        let select = Select { sql: RUNNING_TRANSACTIONS.to_owned(), params, ..Select::default() };
        match self.database.fetch_all(&select).await {
            Ok(rows) => Ok(rows.iter().filter_map(Transaction::from_row).collect()),
            Err(error) if error.is_retriable() => Err(error),
            Err(error) => {
                if !std::mem::replace(&mut self.warned_cannot_list_transactions, true) {
                    tracing::warn!(%error, "cannot list the transactions: rows that commit late may be skipped");
                }
                Ok(vec![])
            }
        }
    }

    /// Returns the daylight saving shifts of the server's clock, which currently reads `wall_clock`.
    async fn dst_fallback(&self, wall_clock: i64) -> Result<DstFallback> {
        Ok(DstFallback::from_samples(
            self.database.wall_clock(-1).await?,
            wall_clock,
            self.database.wall_clock(1).await?,
        ))
    }

    /// Returns the latest row timestamp.
    async fn latest_timestamp(&self, input: &SourceInput, columns: &TrackingColumns) -> Result<Option<i64>> {
        let (sql, timestamp_columns) =
            (input.select_latest_row(self.database.dialect(), columns), columns.timestamps.clone());
        let rows = self.database.fetch_all(&Select { sql, timestamp_columns, ..Select::default() }).await?;
        Ok(rows.first().and_then(|row| row.timestamp_micros))
    }
}

/// Rounds `now` down to a whole second. Many columns have a precision of one second, so more rows may still get the
/// timestamp of the current second.
///
/// Returns `None` during the first pass through a repeated daylight saving hour. Columns without a time zone hold local
/// times, so rows from the next pass would sort before rows that were already read.
fn last_complete_second(now: i64, columns: &TrackingColumns, zone: &Zone) -> Option<i64> {
    let second = now.div_euclid(MICROS_PER_SECOND) * MICROS_PER_SECOND;
    if columns.is_zone_aware {
        return Some(second);
    }
    (zone.to_utc(zone.to_local(second)) == second).then_some(second)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In Berlin, clocks went back from 03:00 to 02:00 on 27 October 2024, at 01:00 UTC.
    #[test]
    fn reading_pauses_during_first_of_repeated_dst_hours() {
        const CHANGE: i64 = 1_729_990_800 * MICROS_PER_SECOND;
        const HOUR: i64 = 3600 * MICROS_PER_SECOND;
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        let (local_time_columns, zone_aware_columns) =
            (TrackingColumns::default(), TrackingColumns { is_zone_aware: true, ..TrackingColumns::default() });
        for (now, second) in [
            (CHANGE - HOUR - 1, Some(CHANGE - HOUR - MICROS_PER_SECOND)),
            (CHANGE - HOUR, None),
            (CHANGE - 1, None),
            (CHANGE + 7, Some(CHANGE)),
        ] {
            assert_eq!(last_complete_second(now, &local_time_columns, &berlin), second, "{now}");
            assert!(last_complete_second(now, &local_time_columns, &Zone::UTC).is_some());
            assert!(
                last_complete_second(now, &zone_aware_columns, &berlin).is_some(),
                "zone-aware timestamps never repeat"
            );
        }
    }
}
