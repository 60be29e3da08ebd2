//! Gives a connector one health with a reason.
//!
//! Reasons contain no ages in seconds, so that a connector's row stays the same while nothing happens. Such ages follow
//! from `since_ms`.

use connect_api::Remedy;
use connect_rest_model::{
    ConditionSeverity, ConditionView, ConnectorSummary, ConnectorType, DiagnosisView, FailedRecord, Health, TaskCounts,
    UnitHealth, UnitStatus,
};

use crate::cause::{NO_MESSAGE, grouping_key, shorten};
use crate::facts::{ConnectorFacts, LatestRejections, StallFacts, UnitFacts, UsageGap};
use crate::probation::{FailedRun, run_to_outlast};
use crate::problems::is_idle_since_change;
use crate::remedy::{Fix, Symptoms, find_fix, find_stall_fix};
use crate::{headline, reports, round_rate};

/// How long a rejected record affects a connector's health.
pub const REJECTIONS_RECENT_MS: i64 = 10 * 60 * 1000;

/// How long after an automatic restart a task is stalled. Its first evidence may precede its next failure.
const PROBATION_MS: i64 = 5000;

/// The same for a task without evidence.
const QUIET_PROBATION_MS: i64 = 30_000;

const ABANDONED_MOVE: &str = "a move of its offsets was interrupted and left it stopped; check them, and resume it";

/// If more tables have to be copied again, the suggested action is to copy all.
const SUGGESTED_TABLES_MAX: usize = 1000;

/// The default of `health.lag.max.ms`.
pub const DEFAULT_LAG_MAX_MS: u64 = 60_000;

/// The time of an assessment, and the limit that applies.
#[derive(Debug, Clone, Copy)]
pub struct Criteria {
    pub now_ms: i64,
    /// The lag above which a sink is behind.
    pub lag_max_ms: u64,
}

/// A connector's row in the overview, with what is needed to group its problem with others.
#[derive(Debug, Clone)]
pub struct Assessment {
    pub summary: ConnectorSummary,
    /// Equal for connectors whose problems have the same root cause.
    pub(crate) key: String,
    pub(crate) affected_tasks: u32,
    pub(crate) next_restart_ms: Option<i64>,
    pub(crate) fix: Fix,
    /// The record at which the first failed task failed.
    pub(crate) record: Option<FailedRecord>,
    /// Whether the connector has delivered no record since its last change.
    pub(crate) is_unproven: bool,
}

/// The health of one unit.
struct Finding {
    health: Health,
    reason: Option<String>,
    since_ms: Option<i64>,
    /// What is known about the error of a stalled unit.
    error: Option<DiagnosisView>,
    /// Whether the connector or task has worded that error.
    is_from_connector: bool,
}

impl Finding {
    fn plain(health: Health) -> Self {
        Finding { health, reason: None, since_ms: None, error: None, is_from_connector: false }
    }

    fn problem(health: Health, reason: &str, since_ms: Option<i64>) -> Self {
        Finding { health, reason: Some(shorten(reason)), since_ms, error: None, is_from_connector: false }
    }

    fn of_condition(health: Health, condition: &ConditionView) -> Self {
        let ConditionView { message, setting, remedy, since_ms, .. } = condition;
        let error = DiagnosisView { setting: setting.clone(), remedy: remedy.clone(), ..DiagnosisView::default() };

        Finding { error: Some(error), is_from_connector: true, ..Finding::problem(health, message, Some(*since_ms)) }
    }

    /// The unit may have recovered, so this is not a problem.
    fn of_failed_run(run: FailedRun) -> Self {
        let length = describe_duration(run.length_ms);
        let reason =
            format!("restarted after repeated failures, and may fail again: its last run failed after {length}");
        Finding::problem(Health::Quiet, &reason, Some(run.ended_ms))
    }

    fn of_stall(stall: &StallFacts, since_ms: Option<i64>) -> Self {
        // A stall does not say which converter or transformation a setting belongs to.
        let is_in_chain = matches!(stall.view.phase.as_deref(), Some("convert" | "transform"));
        let mut error = stall.view.error.clone();
        error.setting.take_if(|_| is_in_chain);

        let is_reported = matches!(stall.view.kind.as_deref(), Some("retries" | "blocked" | "input"));
        let finding = Finding::problem(Health::Stalled, &headline::of_stall(stall), since_ms);

        Finding { error: Some(error), is_from_connector: is_reported && !is_in_chain, ..finding }
    }
}

/// Returns whether a condition is worth showing as the reason of a healthy connector. Information that names a setting
/// only describes how the connector is configured.
fn is_note(condition: &ConditionView) -> bool {
    match condition.severity {
        ConditionSeverity::Blocked => false,
        ConditionSeverity::Warning => true,
        ConditionSeverity::Info => condition.setting.is_none(),
    }
}

/// Returns a connector's health. Of its instance and tasks, the one whose health is first in [`Health::ALL`] decides.
pub fn assess(facts: &ConnectorFacts, criteria: Criteria) -> Assessment {
    let findings: Vec<Finding> = facts.units().map(|unit| assess_unit(unit, facts, criteria)).collect();
    let health = overall_health(facts, &findings, criteria);
    let affected = || facts.units().zip(&findings).filter(move |(_, finding)| finding.health == health);

    let lag_ms = facts.tasks.iter().filter_map(|task| task.usage.as_ref()?.lag_ms).max();
    let quiet_ms = facts.tasks.iter().filter_map(|task| task.usage.as_ref()?.quiet_ms).min();
    let (conditions, backlog) = (reports::conditions(facts), reports::backlog(facts));
    let note = || conditions.iter().find(|it| is_note(it)).map(|it| it.message.clone());

    let reason = affected().find_map(|(_, finding)| finding.reason.clone());
    let (reason, key) = match (health, affected().find_map(|(unit, _)| unit.rejections()), lag_ms) {
        (Health::DroppingRecords | Health::DeadLetters, Some(latest), _) => {
            (Some(describe_rejections(latest, &facts.tasks)), format!("{} {}", latest.step, latest.fingerprint))
        }
        (Health::Behind, _, Some(lag_ms)) => (Some(describe_lag(lag_ms, facts.connector_type)), String::new()),
        (Health::Healthy | Health::Quiet, ..) if facts.tasks.is_empty() => {
            (note().or_else(|| Some("it has no tasks".to_owned())), String::new())
        }
        (Health::Quiet, ..) => {
            (describe_flush_failure(&facts.tasks).or(quiet_ms.map(describe_quiet)).or(reason), String::new())
        }
        (Health::Healthy, ..) => (note().or_else(|| describe_unconfirmed(&facts.tasks)), String::new()),
        (Health::Paused | Health::Stopped, ..) => (note(), String::new()),
        _ => {
            let key = grouping_key(reason.as_deref().unwrap_or_default(), &facts.name);
            (reason, key)
        }
    };

    // The monitor of a source knows its lag while no task does.
    let source_backlog = backlog.filter(|_| facts.connector_type == ConnectorType::Source).unwrap_or_default();
    let count = |state| facts.tasks.iter().filter(|task| task.state() == state).count() as u32;
    // A total that lacks a task would understate the rate or the lag.
    let is_complete = facts.tasks.iter().all(|task| task.usage.is_some());
    let lags = facts.tasks.iter().filter_map(|task| task.usage.as_ref()?.lag_records);
    let summary = ConnectorSummary {
        name: facts.name.clone(),
        connector_type: facts.connector_type,
        class: facts.class.clone(),
        health,
        reason: with_rate_limit(reason, health, &conditions),
        since_ms: affected().filter_map(|(_, finding)| finding.since_ms).min(),
        tasks: TaskCounts { total: facts.tasks.len() as u32, running: count("RUNNING"), failed: count("FAILED") },
        topics: facts.topics.clone(),
        rate: facts.tasks.iter().map(UnitFacts::rate).sum::<Option<f64>>().map(round_rate),
        cpu_cores: facts.units().map(|unit| unit.cpu).sum::<Option<f64>>().map(round_rate),
        lag_records: lags.reduce(u64::saturating_add).filter(|_| is_complete).or(source_backlog.records),
        lag_ms: lag_ms.or(source_backlog.age_ms).filter(|_| is_complete || health == Health::Behind),
        dead_letters: facts.dead_letters,
        changed: facts.change.clone(),
        backlog,
        conditions,
    };
    let idle_times = || facts.tasks.iter().map(|task| task.usage.as_ref()?.idle_since_ms);
    let is_unproven = summary.changed.as_ref().is_some_and(|change| is_idle_since_change(idle_times(), change.time_ms));
    Assessment {
        summary,
        is_unproven,
        key,
        affected_tasks: affected().filter(|(unit, _)| unit.task.is_some()).count() as u32,
        next_restart_ms: affected().filter_map(|(unit, _)| unit.status.as_ref()?.restart.as_ref()?.next_at_ms).min(),
        fix: affected().next().map_or(Fix::Unknown, |(unit, finding)| fix(unit, finding, facts)),
        record: affected()
            .find_map(|(unit, _)| unit.failure.as_ref()?.view.record.clone())
            .filter(|_| health == Health::Failed),
    }
}

/// Names the rate limit beside each health that it may explain.
fn with_rate_limit(reason: Option<String>, health: Health, conditions: &[ConditionView]) -> Option<String> {
    let is_limit = |it: &&ConditionView| it.setting.as_ref().is_some_and(|name| name.starts_with("rate.limit."));
    let is_relevant = matches!(health, Health::Healthy | Health::Quiet | Health::Behind);
    let Some(limit) = conditions.iter().find(is_limit).filter(|_| is_relevant) else { return reason };

    Some(reason.map_or_else(|| limit.message.clone(), |reason| format!("{reason}; {}", limit.message)))
}

fn overall_health(facts: &ConnectorFacts, findings: &[Finding], criteria: Criteria) -> Health {
    let health = findings.iter().map(|finding| finding.health).min_by_key(|health| health.precedence());

    // Some tasks of a connector that moves records may have nothing to do. One whose flush failed has work.
    let mut tasks = facts.units().zip(findings).filter(|(unit, _)| unit.task.is_some());
    let has_working_task = tasks.any(|(_, finding)| finding.health == Health::Healthy);
    let has_all_reports = facts.tasks.iter().all(|task| task.usage_gap.is_none());
    let has_recent_failure = describe_flush_failure(&facts.tasks).is_some()
        || facts.units().any(|unit| run_to_outlast(unit, criteria.now_ms).is_some());

    let is_confirmed = !facts.expects_reports || facts.reports.iter().any(|report| report.is_caught_up);

    match health {
        Some(Health::Quiet) if has_working_task && has_all_reports && !has_recent_failure => Health::Healthy,
        Some(Health::Healthy) if facts.tasks.is_empty() && !is_confirmed => Health::Quiet,
        health => health.unwrap_or(Health::Unknown),
    }
}

fn fix(unit: &UnitFacts, finding: &Finding, facts: &ConnectorFacts) -> Fix {
    match (finding.health, &finding.error, &unit.failure) {
        (Health::Stalled, ..) if facts.has_abandoned_move => Fix::Resume,
        (Health::Stalled, Some(error), _) => {
            let cause = finding.reason.as_deref().unwrap_or_default();
            let has_waiting_table = unit.usage.as_ref().is_some_and(|usage| usage.has_waiting_table);

            match find_stall_fix(error, finding.is_from_connector, cause, &facts.settings) {
                Fix::Wait if has_waiting_table => Fix::RepairTable,
                fix => fix,
            }
        }
        (Health::AtRisk, Some(error), _) if error.remedy.as_deref() == Some(Remedy::CopyTables.name()) => {
            Fix::CopyTables(None)
        }
        (Health::AtRisk, ..) if !facts.tables_to_copy.is_empty() => {
            Fix::CopyTables((facts.tables_to_copy.len() <= SUGGESTED_TABLES_MAX).then(|| facts.tables_to_copy.clone()))
        }
        (Health::AtRisk, ..) if !facts.marks.is_empty() => Fix::RepairTable,
        (Health::Failed, _, Some(failure)) => find_fix(&Symptoms::of_failure(failure), &facts.settings),
        _ => Fix::Unknown,
    }
}

/// Describes one unit of a connector.
pub(crate) fn unit_health(unit: &UnitFacts, facts: &ConnectorFacts, criteria: Criteria) -> UnitHealth {
    let Finding { health, reason, .. } = assess_unit(unit, facts, criteria);
    let (status, usage) = (unit.status.as_ref(), unit.usage.as_ref());
    UnitHealth {
        task: unit.task,
        state: unit.state().to_owned(),
        state_since_ms: unit.since_ms,
        worker_id: status.map(|status| status.worker_id.clone()).filter(|worker_id| !worker_id.is_empty()),
        health,
        reason,
        trace: status.and_then(|status| status.trace.clone()),
        failure: unit.failure.as_ref().map(|failure| failure.view.clone()),
        stall: unit.stall.as_ref().map(|stall| stall.view.clone()),
        restart: status.and_then(|status| status.restart.clone()),
        rate: unit.task.and(unit.rate()).map(round_rate),
        lag_records: usage.and_then(|usage| usage.lag_records),
        lag_ms: usage.and_then(|usage| usage.lag_ms),
        cpu_cores: unit.cpu.map(round_rate),
    }
}

fn assess_unit(unit: &UnitFacts, facts: &ConnectorFacts, criteria: Criteria) -> Finding {
    // If no worker may run a unit, its last status is never replaced and may be stale.
    if let Some(blocked) = placement_condition(facts, ConditionSeverity::Blocked) {
        return facts.requested.map_or_else(|| Finding::of_condition(Health::Stalled, blocked), Finding::plain);
    }

    let status = unit.status.as_ref();
    if let Some(status) = status.filter(|status| status.state == "FAILED") {
        let since_ms = unit.since_ms.or(status.restart.as_ref().map(|restart| restart.since_ms));
        let cause = unit.failure.as_ref().map_or(NO_MESSAGE, |failure| &failure.cause);

        return Finding::problem(Health::Failed, cause, since_ms);
    }
    if let Some(stale) = status.and_then(|status| status.stale.as_deref()) {
        return Finding::problem(Health::Unknown, stale, None);
    }
    match (facts.requested, unit.state()) {
        (Some(_), _) if facts.has_abandoned_move => return Finding::problem(Health::Stalled, ABANDONED_MOVE, None),
        (Some(requested), _) => return Finding::plain(requested),
        (None, "PAUSED") => return Finding::plain(Health::Paused),
        (None, "STOPPED") => return Finding::plain(Health::Stopped),
        _ => {}
    }

    let stalled_since = status.and_then(|status| Some(status.stall.as_ref()?.since_ms));

    // A condition is more recent than the stall that it has caused in the status.
    if let Some(blocked) = first_condition(unit, facts, ConditionSeverity::Blocked) {
        let since_ms = stalled_since.map_or(blocked.since_ms, |since_ms| since_ms.min(blocked.since_ms));
        return Finding { since_ms: Some(since_ms), ..Finding::of_condition(Health::Stalled, blocked) };
    }
    if let Some(stall) = &unit.stall {
        return Finding::of_stall(stall, stalled_since);
    }
    let idle_reason = match (status.and_then(|status| status.waiting.as_deref()), unit.state()) {
        (Some(waiting), _) => Some(headline::of_waiting(unit.wait_stage, waiting)),
        (None, "RESTARTING") => Some("restarting"),
        (None, "RUNNING") => (unit.task.is_none() && facts.awaits_tasks).then_some("its tasks are not configured yet"),
        (None, _) => Some("not running on any worker"),
    };
    if let Some(reason) = idle_reason {
        return Finding::problem(Health::Stalled, reason, unit.since_ms);
    }
    assess_progress(unit, status, facts, criteria)
}

/// Returns a unit's first condition of this severity. The monitor's conditions count as those of the instance.
fn first_condition<'a>(
    unit: &'a UnitFacts,
    facts: &'a ConnectorFacts,
    severity: ConditionSeverity,
) -> Option<&'a ConditionView> {
    match unit.task {
        Some(_) => unit.report()?.first(severity),
        None => facts.reports.iter().find_map(|report| report.first(severity)).or(placement_condition(facts, severity)),
    }
}

fn placement_condition(facts: &ConnectorFacts, severity: ConditionSeverity) -> Option<&ConditionView> {
    facts.placement.as_ref().filter(|condition| condition.severity == severity)
}

/// Assesses a running unit.
fn assess_progress(
    unit: &UnitFacts,
    status: Option<&UnitStatus>,
    facts: &ConnectorFacts,
    criteria: Criteria,
) -> Finding {
    let is_recent = |time_ms: i64| criteria.now_ms.saturating_sub(time_ms) < REJECTIONS_RECENT_MS;
    let rejecting = |has_queue| if has_queue { Health::DeadLetters } else { Health::DroppingRecords };

    if let Some(latest) = unit.rejections().filter(|latest| is_recent(latest.last_ms)) {
        let reason = describe_rejections(latest, std::slice::from_ref(unit));
        return Finding::problem(rejecting(facts.has_queue), &reason, Some(latest.since_ms));
    }

    if status.and_then(|status| status.skipped.as_ref()).is_some_and(|skipped| is_recent(skipped.last_ms)) {
        let queue = unit.dead_letter_topic.as_deref();
        return Finding::problem(rejecting(queue.is_some()), &describe_skipped(queue), None);
    }

    let mark = facts.marks.first().filter(|_| unit.task.is_none());
    if let Some(warning) = first_condition(unit, facts, ConditionSeverity::Warning).or(mark) {
        return Finding::of_condition(Health::AtRisk, warning);
    }

    let failed_run = run_to_outlast(unit, criteria.now_ms);

    let Some(usage) = &unit.usage else {
        return match unit.usage_gap {
            Some(UsageGap::NoResponse) => {
                Finding::problem(Health::Quiet, "its worker has not reported whether records flow", None)
            }
            Some(UsageGap::NotStarted) => Finding::problem(Health::Stalled, "about to start", unit.since_ms),
            None => failed_run.map_or(Finding::plain(Health::Healthy), Finding::of_failed_run),
        };
    };

    // Otherwise a task that fails again and again would not be a problem between two failures.
    let probation_ms = if usage.quiet_ms.is_some() { QUIET_PROBATION_MS } else { PROBATION_MS };
    let has_just_started = unit.since_ms.is_some_and(|since_ms| criteria.now_ms - since_ms < probation_ms);
    if let Some(restart) = status.and_then(|status| status.restart.as_ref()).filter(|_| has_just_started) {
        let reason = "restarted after a failure, and has not shown yet that it works";
        return Finding::problem(Health::Stalled, reason, Some(restart.since_ms));
    }

    // A lag takes precedence over a health that is not a problem.
    let is_behind = usage.lag_ms > Some(criteria.lag_max_ms);
    if let Some(run) = failed_run.filter(|_| !is_behind) {
        return Finding::of_failed_run(run);
    }

    let quiet_reason = describe_flush_failure(std::slice::from_ref(unit)).or(usage.quiet_ms.map(describe_quiet));
    let failing_since_ms = usage.flush_failure.as_ref().map(|failure| failure.since_ms);

    match (usage.lag_ms, quiet_reason) {
        (Some(lag_ms), _) if is_behind => {
            Finding::problem(Health::Behind, &describe_lag(lag_ms, facts.connector_type), usage.behind_since_ms)
        }
        (_, Some(reason)) => Finding::problem(Health::Quiet, &reason, failing_since_ms),
        _ => Finding::plain(Health::Healthy),
    }
}

/// Says what has happened to the records that a task skipped.
pub fn describe_skipped(dead_letter_topic: Option<&str>) -> String {
    match dead_letter_topic {
        Some(topic) => format!("records were sent to the dead letter queue {topic}"),
        None => "records were skipped under errors.tolerance=all".to_owned(),
    }
}

fn describe_rejections(latest: &LatestRejections, tasks: &[UnitFacts]) -> String {
    let step = match &*latest.step {
        "converter" => "the converter",
        "connector" => "the target",
        "topics" => "Kafka",
        alias => alias,
    };
    let rejected: f64 = tasks.iter().filter_map(|task| Some(task.rejections()?.rate)).sum();
    let written: f64 = tasks.iter().filter_map(|task| Some(task.usage.as_ref()?.rate)).sum();
    if rejected <= 0.0 {
        return format!("{step} has recently rejected records");
    }
    match 100.0 * rejected / (rejected + written) {
        percent if percent < 1.0 => format!("{step} rejects less than 1% of the records"),
        percent if percent > 99.0 && written > 0.0 => format!("{step} rejects more than 99% of the records"),
        percent => format!("{step} rejects {percent:.0}% of the records"),
    }
}

fn describe_lag(lag_ms: u64, connector_type: ConnectorType) -> String {
    let pending = if connector_type == ConnectorType::Source { "unread" } else { "unwritten" };
    format!("the oldest {pending} record is {} old", describe_duration(lag_ms))
}

fn describe_quiet(quiet_ms: u64) -> String {
    format!("no records for {}", describe_minutes(quiet_ms))
}

/// A failed flush is not a problem yet, because the next one may succeed. If it lasts, the task reports a stall.
fn describe_flush_failure(tasks: &[UnitFacts]) -> Option<String> {
    let failure = tasks.iter().find_map(|task| task.usage.as_ref()?.flush_failure.as_ref())?;
    Some(format!("the last flush failed: {}", failure.cause))
}

/// This does not affect the health, because a sink that fills a large file confirms nothing for hours.
fn describe_unconfirmed(tasks: &[UnitFacts]) -> Option<String> {
    let unconfirmed_ms = tasks.iter().filter_map(|task| task.usage.as_ref()?.unconfirmed_ms).max()?;
    Some(format!("no writes confirmed for {}", describe_minutes(unconfirmed_ms)))
}

fn describe_minutes(ms: u64) -> String {
    match ms / 60_000 {
        0 => "less than 1 min".to_owned(),
        minutes @ 1..120 => format!("{minutes} min"),
        _ => describe_duration(ms),
    }
}

pub(crate) fn describe_duration(ms: u64) -> String {
    match ms / 1000 {
        0..2 => format!("{ms} ms"),
        seconds @ 2..120 => format!("{seconds} seconds"),
        seconds @ 120..7200 => format!("{} minutes", seconds / 60),
        seconds @ 7200..172_800 => format!("{} hours", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
