//! Starts the [rounds](Round) of `verify.interval.ms` beside a sink's first task. It keeps no state that a failover
//! could lose: a new checker starts with a round, which finds the due tables from their stored results.
//!
//! `wanted` starts the rounds that a source asks for.

mod wanted;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use connect_api::Condition;
use connect_config::connector::verification::{INTERVAL, definition};
use connect_config::providers::{SecretScope, hide};
use connect_copy::schedule::Schedule;
use connect_rest_model::{CopyState, VerifiedTable};
use futures_util::FutureExt;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tracing::Instrument;

use super::warning::FailureWarning;
use super::{FAILURE_TOLERANCE, LocalTask, RETRY_INTERVAL, SCAN_INTERVAL, STEP_INTERVAL};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::ConnectService;
use crate::service::copies::CopyContext;
use crate::service::copies::verification::{Purpose, Round, require_compared};
pub(super) use wanted::WantingSources;

const ROUNDS_MAX: usize = 2;

/// Limits the concurrent rounds of a worker.
#[derive(Clone)]
pub(super) struct RoundPermits(Arc<Semaphore>);

impl Default for RoundPermits {
    fn default() -> Self {
        RoundPermits(Arc::new(Semaphore::new(ROUNDS_MAX)))
    }
}

pub(super) struct Checker {
    pub service: ConnectService,
    pub task: LocalTask,
    pub permits: RoundPermits,
}

impl Checker {
    pub(super) async fn run(self) {
        let schedule = self.await_schedule().await;
        if schedule.interval_ms == 0 {
            return;
        }

        let tolerance = duration(schedule.tolerance_ms());
        let mut warning = FailureWarning::new(&self.task, "verification", tolerance.max(FAILURE_TOLERANCE));

        loop {
            let delay = match self.check(schedule).boxed().await {
                Ok(next_ms) => {
                    warning.clear();
                    duration(next_ms.saturating_sub(wall_clock_ms()).min(schedule.period_ms()))
                }
                Err(error) => (warning.fail(failure(&error)) / 4).min(tolerance / 2),
            };

            sleep(delay.max(SCAN_INTERVAL)).await;
        }
    }

    async fn await_schedule(&self) -> Schedule {
        let mut warning = FailureWarning::new(&self.task, "verification", FAILURE_TOLERANCE);

        loop {
            match SecretScope::for_request().wrap(self.read_schedule().map(redacted).boxed()).await {
                Ok(schedule) => return schedule,
                Err(error) => _ = warning.fail(failure(&error)),
            }

            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn read_schedule(&self) -> Result<Schedule> {
        let context = self.service.copy_context()?;
        let sink = &self.task.key.0;
        let config = context.resolve_part(sink, context.sink_config(sink)?, |setting| setting == INTERVAL).await?;

        Ok(Schedule {
            interval_ms: if self.is_merged(&context) { 0 } else { definition().parse(&config)?.long(INTERVAL) },
            configured_ms: context.state.connector(sink).map_or(0, |entry| entry.change.time),
        })
    }

    fn is_merged(&self, context: &CopyContext) -> bool {
        let sink = &self.task.key.0;
        let stored = context.stored_settings(sink).unwrap_or_default();

        context.copy_target(sink).is_some_and(|target| target.merging_setting(&stored).is_some())
    }

    /// Runs a round unless it has to wait, and returns the time of the next attempt.
    async fn check(&self, schedule: Schedule) -> Result<i64> {
        let sink = &self.task.key.0;
        let context = self.service.copy_context()?;
        if !context.runs_here(&self.task.key) {
            return Ok(wall_clock_ms());
        }

        let first_ms = schedule.due_ms(None);
        if wall_clock_ms() < first_ms && context.last_verifications(sink).is_empty() {
            return Ok(first_ms);
        }

        let age = context.age_of_sink(&context.copy_progress(), sink);
        if age.state == CopyState::NotRunning || (age.state == CopyState::Copying && age.age_ms.is_none()) {
            return Ok(wall_clock_ms());
        }

        let source = context.find_verified_source(sink).await?;
        ensure!(context.may_load(sink, &source), "its source is not in the sink's team");

        tokio::select! {
            biased;
            () = self.await_interruption(&context, &source) => Ok(wall_clock_ms()),
            next_ms = self.run_round(context.clone(), source.clone(), schedule) => next_ms,
        }
    }

    async fn run_round(&self, context: CopyContext, source: String, schedule: Schedule) -> Result<i64> {
        let permit = timeout(duration(schedule.tolerance_ms()), self.permits.0.acquire()).await;
        let _permit = permit.context("the worker is busy verifying other copies")?;

        // A difference may be a row that someone has written to the target.
        let may_repair = false;
        let round = Round::new(source, self.task.key.0.clone(), Purpose::Scheduled(schedule), may_repair);

        require_compared(&self.execute(context, round.clone()).await?)?;
        Ok(round.next_ms())
    }

    /// Runs a round on the plugins' threads.
    async fn execute(&self, context: CopyContext, round: Arc<Round>) -> Result<Vec<VerifiedTable>> {
        let work = SecretScope::for_request().wrap(round.run(context).map(redacted).boxed());
        let (mut sender, result) = oneshot::channel();
        let until_dropped = async move {
            tokio::select! {
                () = sender.closed() => {}
                tables = work => drop(sender.send(tables)),
            }
        };

        self.service.deps.executor.spawn(until_dropped.in_current_span().boxed());
        result.await.context("it was interrupted; see the worker's log")?
    }

    /// Returns once a connector stops running, the source is reconfigured, or a user's verification runs.
    async fn await_interruption(&self, at_start: &CopyContext, source: &str) {
        let sink = &self.task.key.0;
        let version = |context: &CopyContext| context.state.connector(source).map(|entry| entry.offset);

        let may_continue = |context: CopyContext| {
            context.runs_here(&self.task.key)
                && context.runs_all_tasks(sink)
                && context.runs_all_tasks(source)
                && version(&context) == version(at_start)
                && !context.deps.verifications.get(sink).is_some_and(|job| job.is_running())
        };

        while self.service.copy_context().is_ok_and(may_continue) {
            sleep(STEP_INTERVAL).await;
        }
    }
}

fn failure(error: &anyhow::Error) -> Condition {
    Condition::warning(format!("the background verification fails, and is retried: {error}")).with_setting(INTERVAL)
}

fn redacted<T>(result: Result<T>) -> Result<T> {
    result.map_err(|error| anyhow::Error::msg(hide(&error.to_string()).into_owned()))
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.try_into().unwrap_or(0))
}
