//! Provides helpers that generate sections of the documentation and run its shell examples.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub use connect_test_docs::{assert_generated, read_page};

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
