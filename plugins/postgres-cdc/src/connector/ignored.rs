//! Names the settings that the connector accepts but does not read.

use connect_api::Props;
use connect_capture::{RuleProblem, unknown_filters};

use super::definition::{SNAPSHOT_MAX_THREADS, definition};

/// Returns the settings without an empty `snapshot.max.threads`, which earlier releases accepted.
pub(super) fn without_empty_threads(props: &Props) -> Props {
    let mut props = props.clone();

    if has_empty_threads(&props) {
        props.remove(SNAPSHOT_MAX_THREADS);
    }
    props
}

fn has_empty_threads(props: &Props) -> bool {
    props.get(SNAPSHOT_MAX_THREADS).is_some_and(|value| value.trim().is_empty())
}

pub(super) fn ignored_settings(props: &Props) -> Vec<RuleProblem> {
    let empty_threads = has_empty_threads(props).then(|| {
        RuleProblem::for_setting(
            SNAPSHOT_MAX_THREADS,
            "is empty, so its default applies",
            "Set a number, or remove it.",
        )
    });

    empty_threads.into_iter().chain(unknown_filters(props, &definition())).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn unknown_filters_are_named_without_their_salt() {
        let names = ["column.blacklist", "column.exclude.list", "column.hash.salt.pepper", "column.mask.with.3.chars"];

        let problems = ignored_settings(&props(names.map(|name| (name, "a"))));

        let settings: Vec<&str> = problems.iter().map(|problem| problem.setting.as_str()).collect();
        assert_eq!(settings, ["column.blacklist", "column.hash"]);
    }
}
