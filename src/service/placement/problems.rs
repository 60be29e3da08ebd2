//! Explains why no worker may run a connector. The functions are pure.

use connect_cluster::{Constraints, Member, MemberState};
use connect_config::labels::WORKER_SELECTOR;
use connect_rest_model::{ConditionSeverity, ConditionView};

/// The maximum number of workers or connectors that a message names.
const NAMES_MAX: usize = 3;

/// Returns the problem with a connector's placement, if it has one. The caller sets the time at which it began.
pub(in crate::service) fn placement_problem(members: &[Member], constraints: &Constraints) -> Option<ConditionView> {
    let in_state = |state| members.iter().filter(move |member| member.state == state);

    if in_state(MemberState::Joined).any(|member| constraints.allow(member)) {
        return None;
    }

    let drained: Vec<&Member> = in_state(MemberState::Drained).filter(|member| constraints.allow(member)).collect();
    let is_excluded = |member| constraints.are_labels_on(member) && constraints.is_excluded_from(member);

    let (message, setting) = match &constraints.labels {
        None => {
            let message =
                format!("{WORKER_SELECTOR} is invalid; set it to labels such as pool=large, without references");

            (message, Some(WORKER_SELECTOR))
        }
        Some(_) if !drained.is_empty() => {
            let names = list(drained.into_iter().map(Member::name));

            (format!("every worker that may run it is drained; undo the drain of {names}, or add a worker"), None)
        }
        Some(_) if in_state(MemberState::Joined).any(is_excluded) => {
            ("no worker of its team can run it; start a worker with the labels that the team requires".to_owned(), None)
        }
        // All workers are shutting down, which the waiting reason says.
        Some(labels) if labels.is_empty() => return None,
        Some(labels) => {
            let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let message = format!(
                "no worker has the labels {}; start a worker with these worker.labels, or change {WORKER_SELECTOR}",
                labels.join(",")
            );

            (message, Some(WORKER_SELECTOR))
        }
    };

    let setting = setting.map(str::to_owned);

    Some(ConditionView { severity: ConditionSeverity::Blocked, message, setting, ..ConditionView::default() })
}

/// Lists the first few names.
pub(super) fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let first: Vec<&str> = names.by_ref().take(NAMES_MAX).collect();

    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
