//! Combines the conditions and backlogs that a connector's tasks, its instance and its monitor report.

use connect_rest_model::{BacklogView, ConditionSeverity, ConditionView};
use serde::{Deserialize, Serialize};

use crate::facts::ConnectorFacts;

/// The maximum number of conditions that a worker sends for one unit, and that a connector's row has.
pub const CONDITIONS_MAX: usize = 20;

/// What a plugin reports, with its secrets masked. Workers exchange this type, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginReport {
    /// The most severe first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<BacklogView>,
    /// Whether a connector instance has recently confirmed that there is nothing for tasks to do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_caught_up: bool,
}

impl PluginReport {
    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.backlog.is_none()
    }

    pub(crate) fn first(&self, severity: ConditionSeverity) -> Option<&ConditionView> {
        self.conditions.iter().find(|condition| condition.severity == severity)
    }
}

/// Returns the conditions of a whole connector, the most severe first.
pub(crate) fn conditions(facts: &ConnectorFacts) -> Vec<ConditionView> {
    let of_tasks = facts.tasks.iter().filter_map(|task| task.report());
    let of_connector = facts.reports.iter().flat_map(|report| &report.conditions).chain(&facts.marks);
    let reported = of_connector.chain(of_tasks.flat_map(|report| &report.conditions));
    let mut conditions: Vec<&ConditionView> = facts.placement.iter().chain(reported).collect();

    conditions.sort_by_key(|condition| condition.severity);
    conditions.into_iter().take(CONDITIONS_MAX).cloned().collect()
}

/// Returns the backlog of a whole connector. A figure that the tasks do not report is taken from the monitor.
pub(crate) fn backlog(facts: &ConnectorFacts) -> Option<BacklogView> {
    let of_tasks = || facts.tasks.iter().filter_map(|task| task.report()?.backlog);
    let of_monitor = facts.reports.iter().find_map(|report| report.backlog).unwrap_or_default();

    // A total that lacks a task would understate the backlog.
    let is_complete = facts.tasks.iter().all(|task| task.usage.is_some());
    let total = |figure: fn(BacklogView) -> Option<u64>| {
        let total = of_tasks().filter_map(figure).reduce(u64::saturating_add);
        total.filter(|_| is_complete).or(figure(of_monitor))
    };

    let backlog = BacklogView {
        records: total(|backlog| backlog.records),
        bytes: total(|backlog| backlog.bytes),
        age_ms: of_tasks().filter_map(|backlog| backlog.age_ms).max().or(of_monitor.age_ms),
        retained_bytes: total(|backlog| backlog.retained_bytes),
    };
    (backlog != BacklogView::default()).then_some(backlog)
}
