//! Verifies the tables of a sink that are due, and requests their repairs. Its job is not among the worker's jobs, so
//! it neither conflicts with a user's verification nor replaces that result.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Result, bail};
use connect_copy::schedule::{Schedule, count_repair};
use connect_copy::{Job, Repair};
use connect_health::checks::list;
use connect_rest_model::{LastVerification, Verification, VerifiedTable};
use connect_storage::copy_requests::StoredRequest;

use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::{HerderResult, RequestContext};

pub(in crate::service) struct Round {
    source: String,
    sink: String,
    schedule: Schedule,
    may_repair: bool,
    /// The earliest time at which a table is due after this round.
    next_ms: AtomicI64,
}

impl Round {
    pub(in crate::service) fn new(source: String, sink: String, schedule: Schedule, may_repair: bool) -> Arc<Round> {
        Arc::new(Round { source, sink, schedule, may_repair, next_ms: i64::MAX.into() })
    }

    /// Returns the time of the next round. Fails if a table could not be compared, which then remains due.
    pub(in crate::service) async fn run(self: Arc<Self>, context: RequestContext) -> Result<i64> {
        let status = Verification { source: self.source.clone(), sink: self.sink.clone(), ..Verification::default() };
        let job = Job::new(status, Box::new(str::to_owned));

        context.verifier(job.clone(), Some(self.clone())).await?.run_in_background().await?;

        let failed = job.status().tables.into_iter().filter_map(|table| Some((table.name, table.reason?)));
        let (names, reasons): (Vec<String>, Vec<String>) = failed.unzip();
        if let Some(reason) = reasons.first() {
            bail!("cannot compare {}: {reason}", list(&names));
        }

        Ok(self.next_ms.load(Ordering::Relaxed))
    }

    /// Returns whether a table with this result belongs to the round. Otherwise it is planned for a later one.
    pub(super) fn admit(&self, last: Option<&LastVerification>) -> bool {
        let is_due = self.schedule.due_ms(last) - self.schedule.slack_ms() <= wall_clock_ms();

        if !is_due {
            self.plan_next(last);
        }
        is_due
    }

    pub(super) fn plan_next(&self, last: Option<&LastVerification>) {
        self.next_ms.fetch_min(self.schedule.due_ms(last), Ordering::Relaxed);
    }

    /// Requests a repair if the table may have one, and counts it in `result`.
    pub(super) async fn repair(
        &self,
        context: &RequestContext,
        table: &VerifiedTable,
        repair: &Repair,
        result: &mut LastVerification,
    ) -> HerderResult<()> {
        if !self.may_repair || !count_repair(result) {
            return Ok(());
        }

        let request = |keys| StoredRequest::new(Some(table.name.clone()), keys, result.time_ms);
        let requests: Vec<StoredRequest> = repair.selections().map(request).collect();

        let VerifiedTable { name, missing, extra, changed, mismatched_columns, .. } = table;
        let part = if repair.needs_copy { "" } else { "some rows of " };
        let columns = if mismatched_columns.is_empty() { "" } else { "its columns, and " };
        let subject =
            format!("{part}{name} to repair {columns}{missing} missing, {extra} extra and {changed} changed rows");

        context.store_copy_requests(&self.source, &requests, &subject).await
    }
}
