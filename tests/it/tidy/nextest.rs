//! Tests that `.config/nextest.toml` names existing tests and modules. nextest accepts a filter that matches nothing,
//! so a renamed test or module would otherwise lose its settings silently.

use std::collections::BTreeSet;
use std::fs;

use super::{assert_no_problems, read_files, root};

fn nextest_config() -> String {
    fs::read_to_string(root().join(".config/nextest.toml")).unwrap()
}

/// The parts of `text` between each `start` and the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
}

/// `.ci/full` runs every ignored test that the default filter does not exclude.
#[test]
fn default_filter_excludes_exactly_the_helpers_and_manual_tests() {
    let (mut problems, mut helpers_and_manual) = (Vec::new(), BTreeSet::new());
    let files = read_files("", "rs");
    for file in &files {
        for rest in file.text.split("#[ignore = \"").skip(1) {
            match rest.split(':').next() {
                Some("slow") => {}
                Some("helper" | "manual") => helpers_and_manual.extend(between(rest, "fn ", "(").next()),
                _ => problems.push(format!("{}: start each ignore reason with slow:, helper: or manual:", file.path)),
            }
        }
    }
    assert_no_problems(&problems);
    let config = nextest_config();
    let filter = between(&config, "default-filter = '''", "'''").next().expect("there is a default filter");
    let excluded: BTreeSet<&str> = between(filter, "test(/::", "$/)").collect();
    assert_eq!(excluded, helpers_and_manual, "update default-filter in .config/nextest.toml");
}

#[test]
fn overrides_name_existing_modules_and_tests() {
    let config = nextest_config();
    let exists = |filter: &&str| {
        let (module, test) = filter.rsplit_once("::").expect("a filter starts with a module");
        let path = root().join("tests/it").join(module.replace("::", "/"));
        let source = fs::read_to_string(path.with_extension("rs")).or_else(|_| fs::read_to_string(path.join("mod.rs")));
        source.is_ok_and(|source| source.contains(test))
    };
    let stale = between(&config, "test(/^", "/)").filter(|filter| !exists(filter));
    assert_no_problems(
        &stale.map(|filter| format!(".config/nextest.toml: no test matches {filter}")).collect::<Vec<_>>(),
    );
}
