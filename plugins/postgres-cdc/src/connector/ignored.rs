//! Names the settings that the connector accepts but does not read.

use connect_api::Props;

use super::definition::{SNAPSHOT_MAX_THREADS, definition};
use crate::records::{RuleProblem, is_transform_setting};

/// An unknown setting whose name starts with one of these was probably meant to hide data.
const FILTER_PREFIXES: [&str; 7] = ["col", "table", "exclude", "mask", "schema.ex", "schema.bl", "schema.wh"];

/// The number of dot-separated parts of a name that are shown. Later ones may be a salt.
const SHOWN_PARTS_MAX: usize = 5;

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
    let problem = |setting: &str, finding: &str, remedy: &str| RuleProblem {
        setting: setting.to_owned(),
        message: format!("{setting} {finding}"),
        remedy: remedy.to_owned(),
        is_exposing: false,
    };
    let mut problems = vec![];

    if has_empty_threads(props) {
        problems.push(problem(SNAPSHOT_MAX_THREADS, "is empty, so its default applies", "Set a number, or remove it."));
    }

    let definition = definition();
    for name in props.keys().filter(|name| definition.key(name).is_none() && !is_transform_setting(name)) {
        let lowercase = name.to_ascii_lowercase();
        if !FILTER_PREFIXES.iter().any(|prefix| lowercase.starts_with(prefix)) {
            continue;
        }

        let before_salt = &name[..lowercase.find("salt").unwrap_or(name.len())];
        let parts: Vec<&str> = before_salt.split_terminator('.').take(SHOWN_PARTS_MAX).collect();
        let remedy = "Correct its name, as in table.exclude.list, column.exclude.list or column.mask.with.8.chars.";
        problems.push(problem(&parts.join("."), "is not a setting of this connector, and has no effect", remedy));
    }
    problems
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
