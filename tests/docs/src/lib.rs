//! Lets tests generate sections of the manual, and fail if one is out of date.

mod markdown;
pub mod metrics;
pub mod settings;

use std::fs;
use std::path::{Path, PathBuf};

/// The environment variable that makes the tests rewrite generated sections instead of comparing them. These tests,
/// whose names start with `documentation_`, must then run one at a time, because several write to the same page.
const WRITE_VARIABLE: &str = "CONNECT_NODE_WRITE_DOCS";

fn repository_path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

/// Reads a page by its path in the repository. With `include_str!`, each edit of the page would recompile the tests.
pub fn read_page(file: &str) -> String {
    fs::read_to_string(repository_path(file)).unwrap_or_else(|error| panic!("cannot read {file}: {error}"))
}

/// Asserts that the section of `file` between `<!-- generated: PART -->` and `<!-- end -->` equals `text`.
pub fn assert_generated(file: &str, part: &str, text: &str) {
    let document = read_page(file);
    let begin_marker = format!("<!-- generated: {part} -->\n");

    let marker = document.find(&begin_marker).unwrap_or_else(|| panic!("{file} has no generated section named {part}"));
    let start = marker + begin_marker.len();
    let end = start + document[start..].find("<!-- end -->").expect("the generated section should have an end marker");

    if std::env::var_os(WRITE_VARIABLE).is_some() {
        let updated = [&document[..start], "\n", text, "\n", &document[end..]].concat();
        fs::write(repository_path(file), updated).unwrap_or_else(|error| panic!("cannot write {file}: {error}"));
    } else {
        let hint = format!("{file} is out of date; run `bin/regenerate sections`");
        assert_eq!(document[start..end].trim(), text.trim(), "{hint}");
    }
}
