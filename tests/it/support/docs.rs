//! Provides helpers that generate sections of the documentation and run its shell examples.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The environment variable that makes the tests rewrite generated sections instead of comparing them. These tests,
/// whose names start with `documentation_`, must then run one at a time, because several write to the same page.
const WRITE_VARIABLE: &str = "CONNECT_NODE_WRITE_DOCS";

/// Reads a page by its path in the repository. With `include_str!`, each edit of the page would recompile the tests.
pub fn read_page(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);

    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {file}: {error}"))
}

/// Asserts that the section of `file` between `<!-- generated: PART -->` and `<!-- end -->` equals `text`.
pub fn assert_generated(file: &str, part: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let document = fs::read_to_string(&path).unwrap();
    let begin_marker = format!("<!-- generated: {part} -->\n");
    let start = document.find(&begin_marker).unwrap_or_else(|| panic!("{file} has no generated section named {part}"))
        + begin_marker.len();
    let end = start + document[start..].find("<!-- end -->").expect("the generated section should have an end marker");
    if std::env::var_os(WRITE_VARIABLE).is_some() {
        fs::write(&path, [&document[..start], "\n", text, "\n", &document[end..]].concat()).unwrap();
    } else {
        let hint = format!("{file} is out of date; run `bin/regenerate sections`");
        assert_eq!(document[start..end].trim(), text.trim(), "{hint}");
    }
}

/// Preamble for scripts that run commands from the documentation. The script exits on the first failure. Once the
/// shell has exited, even by a kill, a background loop kills its whole process group.
pub const SHELL_PREAMBLE: &str = r#"
set -euo pipefail
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
( while kill -0 "$$" 2>/dev/null; do sleep 0.5; done; kill -9 -- "-$$" ) &
"#;

/// Returns the `sh` code blocks of a document.
pub fn shell_blocks(file: &str) -> Vec<String> {
    let document = read_page(file);
    let parts = document.split("```sh\n").skip(1);
    parts.map(|part| part.split("```").next().unwrap_or_default().to_owned()).collect()
}

/// Creates a wrapper script for each name that runs the given command with the script's arguments appended. Returns a
/// `PATH` that lists the wrappers first.
pub fn path_with_wrappers(directory: &Path, programs: &[(&str, String)]) -> String {
    fs::create_dir(directory).unwrap();
    for (name, command) in programs {
        let program = directory.join(name);
        fs::write(&program, format!("#!/bin/sh\nexec {command} \"$@\"\n")).unwrap();
        fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    }
    format!("{}:{}", directory.display(), std::env::var("PATH").unwrap())
}
