//! Groups the problems of connectors by root cause, and suggests what to do about each.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use connect_api::Remedy;
use connect_rest_model::{ConditionSeverity, ConnectorSummary, Health, PrecedingChange, Problem, SuggestedAction};

use crate::assess::{Assessment, describe_duration};
use crate::remedy::Fix;

/// How long before a problem a change may have been made to be named beside it.
pub(crate) const CHANGE_WINDOW_MS: i64 = 5 * 60 * 1000;

/// How much later than a problem its change may appear to be, because different workers record the two times.
const CLOCK_SKEW_MS: i64 = 2000;

/// Returns one problem per root cause: the most severe first, and then those that affect the most connectors.
pub fn group_problems(assessments: &[Assessment]) -> Vec<Problem> {
    let mut groups: BTreeMap<(usize, &str), Vec<&Assessment>> = BTreeMap::new();
    for assessment in assessments.iter().filter(|assessment| assessment.summary.health.is_problem()) {
        groups.entry((assessment.summary.health.precedence(), &assessment.key)).or_default().push(assessment);
    }
    let mut problems: Vec<Problem> = groups.into_values().filter_map(describe).collect();
    problems.extend(assessments.iter().filter_map(|assessment| hidden_warning(&assessment.summary)));
    problems.sort_by_key(|problem| (problem.health.precedence(), Reverse(problem.connectors.len())));
    problems
}

fn describe(mut group: Vec<&Assessment>) -> Option<Problem> {
    group.sort_by(|one, other| one.summary.name.cmp(&other.summary.name));
    let summaries = || group.iter().map(|assessment| &assessment.summary);
    let first = summaries().next()?;
    let cause = match summaries().filter_map(|summary| summary.lag_ms).max() {
        Some(lag_ms) if first.health == Health::Behind && group.len() > 1 => {
            format!("{} connectors are up to {} behind", group.len(), describe_duration(lag_ms))
        }
        _ => first.reason.clone().unwrap_or_default(),
    };
    let change = group.iter().copied().filter_map(preceding_change).min_by_key(|preceding| preceding.change.time_ms);
    let fix = &group.first()?.fix;
    // A rollback does not repair a table.
    let change = change.filter(|_| !matches!(fix, Fix::RepairTable | Fix::CopyTables(_)));
    Some(Problem {
        health: first.health,
        cause,
        connectors: summaries().map(|summary| summary.name.clone()).collect(),
        tasks: group.iter().map(|assessment| assessment.affected_tasks).sum(),
        since_ms: summaries().filter_map(|summary| summary.since_ms).min(),
        next_restart_ms: group.iter().filter_map(|assessment| assessment.next_restart_ms).min(),
        action: match (first.health, fix) {
            (_, Fix::Edit(_)) => SuggestedAction::EditConfig,
            (_, Fix::RepairTable) => SuggestedAction::ShowConnectors,
            (_, Fix::CopyTables(_)) => SuggestedAction::CopyTables,
            (_, Fix::Resume) => SuggestedAction::Resume,
            (Health::Failed, Fix::SkipRecord) => SuggestedAction::SkipRecord,
            // A configuration that has never worked will not work after a restart either.
            (Health::Failed, Fix::Unknown) if change.is_some() => SuggestedAction::EditConfig,
            (Health::Failed, _) => SuggestedAction::RestartFailed,
            (Health::Unknown, _) => SuggestedAction::ShowWorkers,
            (Health::DeadLetters, _) if first.dead_letters.is_some() => SuggestedAction::ShowDeadLetters,
            (Health::Stalled, _) => SuggestedAction::ShowLogs,
            _ => SuggestedAction::ShowConnectors,
        },
        setting: match fix {
            Fix::Edit(setting) => setting.clone(),
            _ => None,
        },
        rollback_version: None,
        record: group.first()?.record.clone(),
        tables: match fix {
            Fix::CopyTables(tables) => tables.clone(),
            _ => None,
        },
        change,
    })
}

/// Returns the problem of a plugin's warning that the connector's health does not show, because another health takes
/// precedence. The replication slot of a paused source fills a disk all the same.
fn hidden_warning(summary: &ConnectorSummary) -> Option<Problem> {
    let warning = summary.conditions.iter().find(|condition| condition.severity == ConditionSeverity::Warning);
    let warning = warning.filter(|_| summary.health != Health::AtRisk)?;
    let is_idle = matches!(summary.health, Health::Paused | Health::Stopped);

    let action = match warning.remedy.as_deref().and_then(Remedy::from_name) {
        Some(Remedy::CopyTables) => SuggestedAction::CopyTables,
        remedy if is_idle && remedy != Some(Remedy::Wait) => SuggestedAction::Resume,
        _ => SuggestedAction::ShowConnectors,
    };

    Some(Problem {
        health: Health::AtRisk,
        cause: warning.message.clone(),
        connectors: vec![summary.name.clone()],
        tasks: 0,
        since_ms: Some(warning.since_ms),
        next_restart_ms: None,
        change: None,
        action,
        setting: warning.setting.clone(),
        rollback_version: None,
        record: None,
        tables: None,
    })
}

/// Makes the change that preceded a problem its main suspect, given that this earlier version of the connector ran.
pub fn offer_rollback(problem: &mut Problem, version: u64) {
    (problem.action, problem.rollback_version) = (SuggestedAction::ShowChange, Some(version));
}

/// Returns whether tasks that have been idle since these times have delivered nothing since a change. That is unknown for
/// a task that has restarted much later.
pub fn is_idle_since_change(idle_since_ms: impl Iterator<Item = Option<i64>>, change_ms: i64) -> bool {
    let mut times = idle_since_ms.peekable();

    times.peek().is_some() && times.all(|since| since.is_some_and(|since| since <= change_ms + CHANGE_WINDOW_MS))
}

fn preceding_change(Assessment { summary, fix, is_unproven, .. }: &Assessment) -> Option<PrecedingChange> {
    // The first record after a change can arrive at any time.
    let rejects_records =
        matches!(fix, Fix::SkipRecord) || matches!(summary.health, Health::DeadLetters | Health::DroppingRecords);
    let window_ms = if *is_unproven && rejects_records { i64::MAX } else { CHANGE_WINDOW_MS };

    // The changed connector has reached the system that it now waits for.
    if *fix == Fix::Wait && summary.health == Health::Stalled && !is_unproven {
        return None;
    }

    let change = summary.changed.as_ref()?;
    let delay_ms = summary.since_ms?.saturating_sub(change.time_ms);
    (-CLOCK_SKEW_MS..=window_ms)
        .contains(&delay_ms)
        .then(|| PrecedingChange { connector: summary.name.clone(), change: change.clone() })
}
