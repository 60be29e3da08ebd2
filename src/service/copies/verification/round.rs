//! Verifies the tables of a sink in the background. Its job is not among the worker's jobs, so
//! it neither conflicts with a user's verification nor replaces that result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use connect_config::providers::hide;
use connect_copy::schedule::Schedule;
use connect_copy::{Job, Repair};
use connect_health::checks::list;
use connect_rest_model::{LastVerification, Verification, VerifiedTable};
use connect_storage::copy_requests::StoredRequest;
use parking_lot::Mutex;

use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::HerderResult;
use crate::service::copies::CopyContext;

/// Selects the tables of a round.
pub(in crate::service) enum Purpose {
    /// The due tables. Someone may have changed their rows in the target on purpose, so they are not repaired.
    Scheduled(Schedule),
    /// The source wants these tables checked.
    Wanted(BTreeSet<String>),
}

pub(in crate::service) struct Round {
    source: String,
    sink: String,
    purpose: Purpose,
    may_repair: bool,
    next_ms: AtomicI64,
    repaired: Mutex<BTreeSet<String>>,
    waited: Mutex<Duration>,
}

impl Round {
    pub(in crate::service) fn new(source: String, sink: String, purpose: Purpose, may_repair: bool) -> Arc<Round> {
        Arc::new(Round {
            source,
            sink,
            purpose,
            may_repair,
            next_ms: i64::MAX.into(),
            repaired: Mutex::default(),
            waited: Mutex::default(),
        })
    }

    pub(in crate::service) async fn run(self: Arc<Self>, context: CopyContext) -> Result<Vec<VerifiedTable>> {
        let status = Verification { source: self.source.clone(), sink: self.sink.clone(), ..Verification::default() };
        let job = Job::new(status, Box::new(|text| hide(text).into_owned()));

        context.verifier(job.clone(), Some(self)).await?.run_in_background().await?;
        Ok(job.status().tables)
    }

    /// Returns the earliest time at which a table is due after this round.
    pub(in crate::service) fn next_ms(&self) -> i64 {
        self.next_ms.load(Ordering::Relaxed)
    }

    /// Returns the tables whose repair it has requested.
    pub(in crate::service) fn take_repaired(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.repaired.lock())
    }

    /// Returns how long it has waited for the connectors.
    pub(in crate::service) fn waited(&self) -> Duration {
        *self.waited.lock()
    }

    pub(super) fn add_wait(&self, duration: Duration) {
        *self.waited.lock() += duration;
    }

    /// Returns whether a table with this result belongs to the round. Otherwise it is planned for a later one.
    pub(super) fn admit(&self, table: &str, last: Option<&LastVerification>) -> bool {
        let is_due = match &self.purpose {
            Purpose::Scheduled(schedule) => schedule.due_ms(last) - schedule.slack_ms() <= wall_clock_ms(),
            Purpose::Wanted(tables) => tables.contains(table),
        };

        if !is_due {
            self.plan_next(last);
        }
        is_due
    }

    pub(super) fn plan_next(&self, last: Option<&LastVerification>) {
        if let Purpose::Scheduled(schedule) = &self.purpose {
            self.next_ms.fetch_min(schedule.due_ms(last), Ordering::Relaxed);
        }
    }

    /// Requests a repair if the round may.
    pub(super) async fn repair(
        &self,
        context: &CopyContext,
        table: &VerifiedTable,
        repair: &Repair,
        time_ms: i64,
    ) -> HerderResult<()> {
        if !self.may_repair {
            return Ok(());
        }

        self.repaired.lock().insert(table.name.clone());

        let request = |keys| StoredRequest::new(Some(table.name.clone()), keys, time_ms);
        let requests: Vec<StoredRequest> = repair.selections().map(request).collect();

        let VerifiedTable { name, missing, extra, changed, mismatched_columns, .. } = table;
        let part = if repair.needs_copy { "" } else { "some rows of " };
        let columns = if mismatched_columns.is_empty() { "" } else { "its columns, and " };
        let subject =
            format!("{part}{name} to repair {columns}{missing} missing, {extra} extra and {changed} changed rows");

        context.store_copy_requests(&self.source, &requests, &subject).await
    }
}

/// Fails if a table could not be compared, which then remains due.
pub(in crate::service) fn require_compared(tables: &[VerifiedTable]) -> Result<()> {
    let failed = tables.iter().filter_map(|table| Some((&table.name, table.reason.as_ref()?)));
    let (names, reasons): (Vec<&String>, Vec<&String>) = failed.unzip();

    match reasons.first() {
        Some(reason) => bail!("cannot compare {}: {reason}", list(&names)),
        None => Ok(()),
    }
}
