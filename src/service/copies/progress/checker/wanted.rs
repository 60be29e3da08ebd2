//! Verifies and repairs the tables for which a source [wants a check](connect_copy::memo_keys::WANTED_CHECK_PREFIX).
//!
//! An ID is stored as covered only after its check has ended, so a failover can repeat a check but cannot lose one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use connect_api::{Condition, TableState};
use connect_rest_model::VerifiedTable;
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Checker;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::copies::progress::store::{self, Coverage};
use crate::service::copies::progress::warning::FailureWarning;
use crate::service::copies::progress::{FAILURE_TOLERANCE, SCAN_INTERVAL};
use crate::service::copies::verification::{Purpose, Round, SinkTopics, WantedChecks, require_compared};

/// A sink rests this many times as long as its check has read. A wait for the connectors counts only once.
const REST_FACTOR: u32 = 10;
/// The most time that counts as reading, for a check and for each of its rows. Any more is due to a stall, which must
/// not keep the tables marked for ten times as long.
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
const ROW_TIME_MAX: Duration = Duration::from_micros(200);
const COUNTED_WAIT_MAX: Duration = Duration::from_secs(20);

/// The last round of a check only confirms the repairs of the earlier ones.
const ROUNDS_PER_CHECK: usize = 3;

const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The sources that want checks.
pub(in crate::service::copies::progress) type WantingSources = BTreeMap<String, WantedChecks>;

impl Checker {
    pub(in crate::service::copies::progress) async fn run_wanted(self, sources: watch::Receiver<WantingSources>) {
        let mut warning = FailureWarning::new(&self.task, "wanted-check", FAILURE_TOLERANCE);
        let mut topics = None;

        loop {
            sleep(SCAN_INTERVAL).await;
            let Ok(context) = self.service.copy_context() else { continue };

            let covered = store::covered_checks(&context, &self.task.key.0);
            if self.is_merged(&context) || covered.values().any(|check| check.rests_until_ms > wall_clock_ms()) {
                continue;
            }

            let mut uncovered = sources.borrow().clone();
            for tables in uncovered.values_mut() {
                tables.retain(|table, id| covered.get(table).is_none_or(|check| check.id != *id));
            }

            let started = Instant::now();
            match self.check_sources(&context, uncovered, &mut topics).boxed().await {
                Ok(()) => warning.clear(),
                Err(error) => {
                    let failing_for = warning.fail(self.wanted_failure(&context, &error));
                    sleep((failing_for / 4).min(RETRY_INTERVAL_MAX).max(started.elapsed())).await;
                }
            }
        }
    }

    /// `topics` caches the sink's subscription.
    async fn check_sources(
        &self,
        context: &CopyContext,
        sources: WantingSources,
        topics: &mut Option<SinkTopics>,
    ) -> Result<()> {
        let sink = &self.task.key.0;
        let topics = match topics {
            Some(topics) => topics,
            None => topics.insert(context.sink_topics(sink).await?),
        };

        for (source, tables) in sources {
            if tables.is_empty() || !context.may_load(sink, &source) || !context.writes_to(&source, topics).await {
                continue;
            }

            tokio::select! {
                biased;
                () = self.await_interruption(context, &source) => {}
                result = self.check_tables(context, &source, tables) => result?,
            }
        }

        Ok(())
    }

    async fn check_tables(&self, context: &CopyContext, source: &str, mut wanted: WantedChecks) -> Result<()> {
        let sink = &self.task.key.0;
        context.find_verified_source(sink).await?;

        // Waiting for the copy of one table would delay the others.
        for table in context.tables(source).await?.tables {
            if TableState::from_name(&table.state).is_some_and(TableState::awaits_rows) {
                wanted.remove(&table.name);
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }

        let _permit = self.permits.0.acquire().await?;
        let started = Instant::now();
        let (results, waited) = self.repair_tables(context, source, &wanted).await?;

        for table in results.iter().filter(|table| table.reason.is_some()) {
            wanted.remove(&table.name);
        }

        let rest = rest_after(started.elapsed(), waited, results.iter().map(|table| table.rows).sum());
        let rests_until_ms = wall_clock_ms() + rest.as_millis() as i64;
        let covered = wanted.into_iter().map(|(table, id)| (table, Coverage { id, rests_until_ms })).collect();
        store::put_covered_checks(context, sink, &covered).await?;

        require_compared(&results)
    }

    /// Returns the results of all rounds, and how long they have waited for the connectors.
    async fn repair_tables(
        &self,
        context: &CopyContext,
        source: &str,
        wanted: &WantedChecks,
    ) -> Result<(Vec<VerifiedTable>, Duration)> {
        let mut tables: BTreeSet<String> = wanted.keys().cloned().collect();
        let mut results = Vec::new();
        let mut waited = Duration::ZERO;

        for number in 1..=ROUNDS_PER_CHECK {
            let may_repair = number < ROUNDS_PER_CHECK && context.repairs_from(source);
            let round = Round::new(source.to_owned(), self.task.key.0.clone(), Purpose::Wanted(tables), may_repair);
            results.extend(self.execute(context.clone(), round.clone()).await?);
            waited += round.waited();

            // A table with a new ID would keep its mark even if it were equal, so its next check confirms the repair.
            let latest = context.wanted_checks(source);
            tables = round.take_repaired();
            tables.retain(|table| latest.get(table) == wanted.get(table));

            if tables.is_empty() {
                break;
            }
        }

        Ok((results, waited))
    }

    /// A sink without positions may not be meant as a copy. The source's mark names the table in any case.
    fn wanted_failure(&self, context: &CopyContext, error: &anyhow::Error) -> Condition {
        let message = format!("cannot repair the tables that the source has marked; retrying: {error}");
        let has_positions = !context.positioned_partitions(&self.task.key.0).is_empty();

        if has_positions { Condition::warning(message) } else { Condition::info(message) }
    }
}

fn rest_after(elapsed: Duration, waited: Duration, rows: u64) -> Duration {
    let reading_max = CHECK_TIME_MAX + ROW_TIME_MAX.mul_f64(rows as f64);

    elapsed.saturating_sub(waited).min(reading_max) * REST_FACTOR + waited.min(COUNTED_WAIT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_follows_the_rows_of_a_check_and_not_a_stall() {
        for (elapsed, waited, rows, expected) in [(32, 2, 1_000_000, 302), (32, 2, 0, 12), (300, 299, 0, 30)] {
            let rest = rest_after(Duration::from_secs(elapsed), Duration::from_secs(waited), rows);

            assert_eq!(rest, Duration::from_secs(expected), "{elapsed} {waited} {rows}");
        }
    }
}
