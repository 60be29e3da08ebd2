//! Measures the tasks that run on this worker, for itself and for the workers that gather from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use connect_api::HealthReport;
use connect_config::providers::hide_for;
use connect_health::rates::Reading;
use connect_health::{Evidence, FlushFailure, LatestRejections, PluginReport, TaskDetails, TaskUsage, round_rate};
use connect_metrics::{RejectedRecords, TaskKind, TaskMetrics};
use connect_rest_model::RejectionCause;
use serde::{Deserialize, Serialize};

use super::cpu::CpuReport;
use super::millis;
use super::tables::has_waiting_table;
use crate::service::observe::Observation;
use crate::service::{HerderResult, RequestContext};

/// How long a request waits for the brokers' end offsets. A slower refresh continues, and the next request gets its
/// result.
const LAG_WAIT: Duration = Duration::from_millis(250);

/// Asks for the rate and lag of all tasks.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::service) struct ReadUsage {}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct WorkerUsage {
    pub(super) memory_bytes: Option<u64>,
    /// `None` from a worker whose version does not measure it.
    pub(super) cpu: Option<CpuReport>,
    /// The task numbers and measurements by connector.
    pub(super) tasks: BTreeMap<String, Vec<(u32, TaskUsage)>>,
    /// What the connector instances and monitors report, by connector.
    pub(super) reports: BTreeMap<String, Vec<PluginReport>>,
}

impl Observation for ReadUsage {
    const KIND: &'static str = "usage";
    type Answer = WorkerUsage;

    async fn answer(self, context: RequestContext) -> HerderResult<WorkerUsage> {
        _ = tokio::time::timeout(LAG_WAIT, context.deps.metrics.refresh()).await;
        let cpu = Some(context.deps.metrics.cpu().into());
        let memory_bytes = tokio::task::spawn_blocking(connect_metrics::worker_memory_bytes).await.ok().flatten();

        Ok(WorkerUsage { memory_bytes, cpu, ..context.local_usage() })
    }
}

/// Asks for all measurements of one connector's tasks.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct ReadTaskDetails {
    pub(super) connector: String,
}

#[derive(Serialize, Deserialize)]
pub(in crate::service) struct TaskReport {
    pub(super) task: u32,
    pub(super) usage: TaskUsage,
    pub(super) details: TaskDetails,
}

impl Observation for ReadTaskDetails {
    const KIND: &'static str = "task-details";
    type Answer = Vec<TaskReport>;

    async fn answer(self, context: RequestContext) -> HerderResult<Vec<TaskReport>> {
        _ = tokio::time::timeout(LAG_WAIT, context.deps.metrics.refresh()).await;
        *context.deps.health.lag_requested_at.lock() = Some(Instant::now());
        let report = |(task, metrics): (u32, Arc<TaskMetrics>)| {
            let (usage, details) = context.measure(&self.connector, task, &metrics, reading_with_steps(&metrics));
            let causes = metrics.rejection_causes().into_iter();
            let errors = causes.map(|records| rejection_cause(&self.connector, records)).collect();
            TaskReport { task, usage, details: TaskDetails { errors, ..details } }
        };
        Ok(context.deps.metrics.tasks_of(&self.connector).into_iter().map(report).collect())
    }
}

/// Asks for what the instance and the monitor of one connector report.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct ReadConnectorReports {
    pub(super) connector: String,
}

impl Observation for ReadConnectorReports {
    const KIND: &'static str = "connector-reports";
    type Answer = Vec<PluginReport>;

    async fn answer(self, context: RequestContext) -> HerderResult<Vec<PluginReport>> {
        Ok(context.local_reports().remove(&self.connector).unwrap_or_default())
    }
}

impl RequestContext {
    /// Measures all local tasks. The caller must have asked for the lag to be refreshed.
    pub(super) fn local_usage(&self) -> WorkerUsage {
        *self.deps.health.lag_requested_at.lock() = Some(Instant::now());
        let mut worker = WorkerUsage { reports: self.local_reports(), ..WorkerUsage::default() };
        for (connector, task, metrics) in self.deps.metrics.tasks() {
            let (usage, _) = self.measure(&connector, task, &metrics, reading(&metrics));
            worker.tasks.entry(connector).or_default().push((task, usage));
        }
        worker
    }

    fn measure(&self, connector: &str, task: u32, metrics: &TaskMetrics, reading: Reading) -> (TaskUsage, TaskDetails) {
        let (report, criteria) = (metrics.health_report(), self.criteria());
        let [lag_records, lag_ms] = lag_of(metrics, &report);
        let masked_report = self.masked_report(connector, Some(task), &report);
        let latest = metrics.latest_rejection_cause();

        // A sink that reports its own backlog also reports its outages, so its buffering raises no doubt.
        let is_silent = |_: &SystemTime| metrics.health().report().backlog.is_none();

        let flush = metrics.incomplete_flush();
        let unconfirmed_since = flush.as_ref().and_then(|flush| flush.unconfirmed_since).filter(is_silent);
        let flush_failure =
            flush.and_then(|flush| flush.failure).map(|failure| self.masked_failure(connector, failure));

        let mut log = self.deps.health.rates.lock();
        let rates = log.current_rates(connector, task, &reading);
        let evidence = Evidence {
            started: reading.started_at.elapsed(),
            moved: log.last_read_at(connector, task, &reading).map(|read_at| read_at.elapsed()),
            confirmed: report.caught_up.map(|(confirmed_at, next_check)| (confirmed_at.elapsed(), next_check)),
        };
        let quiet_time = match metrics.kind() {
            TaskKind::Source => evidence.quiet_time(),
            // Once a sink has written something, its lag, flushes and stalls show whether it still does.
            _ => (lag_records != Some(0) && !has_finished_records(metrics)).then_some(evidence.started),
        };
        let excess_ms = lag_ms.map(|lag_ms| lag_ms.saturating_sub(criteria.lag_max_ms));
        let usage = TaskUsage {
            rate: round_rate(rates.written_rate),
            lag_records,
            lag_ms,
            behind_since_ms: excess_ms.and_then(|excess| log.behind_since(connector, task, excess, criteria.now_ms)),
            rejections: latest.map(|cause| {
                Box::new(LatestRejections {
                    step: cause.step,
                    fingerprint: cause.fingerprint,
                    since_ms: cause.series_started_ms,
                    last_ms: cause.last_ms,
                    rate: round_rate(rates.rejected_rate),
                })
            }),
            quiet_ms: quiet_time.map(millis),
            idle_since_ms: crate::service::task_progress::idle_since_ms(metrics),
            unconfirmed_ms: unconfirmed_since.map(|since| millis(since.elapsed().unwrap_or_default())),
            flush_failure: flush_failure.map(Box::new),
            report: (!masked_report.is_empty()).then(|| Box::new(masked_report)),
            has_waiting_table: has_waiting_table(metrics, &report),
        };
        (usage, rates)
    }

    fn masked_failure(&self, connector: &str, (error, since): (String, SystemTime)) -> FlushFailure {
        let error = hide_for(connector, &error);
        let since_ms = millis(since.duration_since(UNIX_EPOCH).unwrap_or_default());

        FlushFailure::new(&self.secrets_of(connector).mask(&error), since_ms as i64)
    }
}

/// Returns a task's lag in records and in milliseconds. The lag of a source is the backlog that its plugin reports.
pub(super) fn lag_of(metrics: &TaskMetrics, report: &HealthReport) -> [Option<u64>; 2] {
    match (metrics.lag(), report.backlog) {
        (Some(lag), _) => [Some(lag.records), lag.age.map(millis)],
        (None, Some(backlog)) if metrics.kind() == TaskKind::Source => {
            [backlog.records, backlog.age(SystemTime::now()).map(millis)]
        }
        (None, _) => [None; 2],
    }
}

/// Returns whether this run of a sink has written a record, or filtered one out.
fn has_finished_records(metrics: &TaskMetrics) -> bool {
    metrics.records_written() > 0 || metrics.steps().iter().any(|step| step.filtered > 0)
}

pub(super) fn reading(metrics: &TaskMetrics) -> Reading {
    Reading {
        started_at: metrics.started_at(),
        taken_at: Instant::now(),
        read: metrics.records_read(),
        written: metrics.records_accepted(),
        rejected: metrics.records_rejected(),
        steps: Vec::new(),
    }
}

pub(super) fn reading_with_steps(metrics: &TaskMetrics) -> Reading {
    let steps = metrics.steps().iter().map(|step| [step.records_out, step.filtered, step.rejected]).collect();
    Reading { steps, ..reading(metrics) }
}

fn rejection_cause(connector: &str, records: RejectedRecords) -> RejectionCause {
    let RejectedRecords { step, error, count, first_ms, last_ms, .. } = records;

    // Only this worker knows the secrets that config providers have resolved for its tasks.
    RejectionCause { step, cause: hide_for(connector, &error).into_owned(), records: count, first_ms, last_ms }
}
