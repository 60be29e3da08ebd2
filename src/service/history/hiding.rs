//! Finds the rules for hiding columns and tables that a change of a source's settings would lift.

use std::collections::BTreeSet;

use connect_history::Config;

/// Each entry of a setting with one of these prefixes hides something.
const HIDING: [&str; 5] =
    ["column.exclude.list", "column.mask.", "column.truncate.", "table.exclude.list", "schema.exclude.list"];

/// With this setting, each column without an entry is hidden.
const SHOWING: &str = "column.include.list";

/// Returns the settings of `old` that hide something which `new` may send.
pub(in crate::service) fn lifted_rules(old: &Config, new: &Config) -> Vec<String> {
    let is_lifted = |name: &&String| {
        let [before, after] = [old, new].map(|config| entries(config, name));

        match HIDING.iter().any(|prefix| name.starts_with(prefix)) {
            true => !before.is_subset(&after),
            false => *name == SHOWING && !before.is_empty() && (after.is_empty() || !after.is_subset(&before)),
        }
    };

    old.keys().filter(is_lifted).cloned().collect()
}

fn entries<'a>(config: &'a Config, name: &str) -> BTreeSet<&'a str> {
    config.get(name).into_iter().flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_is_lifted_if_it_hides_less() {
        for (name, old, new, is_lifted) in [
            ("column.mask.with.8.chars", "a,b", "a", true),
            ("column.mask.with.8.chars", "a", "b, a", false),
            ("column.exclude.list", "a", "", true),
            ("column.include.list", "a", "a,b", true),
            ("column.include.list", "a", "", true),
            ("column.include.list", "a,b", "a", false),
            ("topics", "a", "", false),
        ] {
            let config = |value: &str| Config::from_iter([(name.to_owned(), value.to_owned())]);

            assert_eq!(
                lifted_rules(&config(old), &config(new)).len(),
                usize::from(is_lifted),
                "{name}: {old} to {new}"
            );
        }
    }
}
