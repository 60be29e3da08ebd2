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

pub(super) fn ignored_settings(props: &Props) -> Result<Vec<RuleProblem>, String> {
    let empty_threads = has_empty_threads(props).then(|| {
        RuleProblem::for_setting(
            SNAPSHOT_MAX_THREADS,
            "is empty, so its default applies",
            "Set a number, or remove it.",
        )
    });

    Ok(empty_threads.into_iter().chain(unknown_filters(props, &definition())?).collect())
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn misspelled_hiding_rule_is_rejected_without_its_salt() {
        for (name, shown) in [
            ("column.blacklist", "column.blacklist is"),
            ("table.exlude.list", "table.exlude.list is"),
            ("column.hash.salt.pepper", "column.hash is"),
        ] {
            assert!(ignored_settings(&props([(name, "a")])).unwrap_err().starts_with(shown), "{name}");
            assert_eq!(ignored_settings(&props([(name, "")])).unwrap().len(), 1, "{name}");
        }
    }

    #[test]
    fn other_unknown_filter_is_only_named() {
        let names = ["table.whitelist", "column.exclude.list", "column.mask.with.3.chars"];
        let problems = ignored_settings(&props(names.map(|name| (name, "a")))).unwrap();

        assert_eq!(Vec::from_iter(problems.iter().map(|problem| problem.setting.as_str())), ["table.whitelist"]);
    }
}
