//! Relocates the scripts of a Python virtual environment, into which pip writes the absolute path of the interpreter.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::checksums::Checksums;

const COMMANDS: &str = ".venv/bin/";

/// Anything larger is taken for a compiled program.
const SCRIPT_BYTES_MAX: u64 = 4 << 20;

/// These enclose a command in a header that a shell runs, and that is a string to Python. pip uses it for long paths.
const SHELL_START: &str = "#!/bin/sh\n'''exec' ";
const SHELL_END: &str = " \"$0\" \"$@\"\n' '''\n";

/// Returns the path and the new text of each script that has to change.
pub(crate) fn relocated_scripts(dir: &Path, files: &Checksums) -> Result<Vec<(PathBuf, String)>> {
    let mut scripts = Vec::new();

    for name in files.keys().filter(|name| Path::new(name).parent() == Some(Path::new(COMMANDS))) {
        let path = dir.join(name);
        if !path.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() <= SCRIPT_BYTES_MAX) {
            continue;
        }

        let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        if let Some(text) = str::from_utf8(&bytes).ok().and_then(relocate) {
            scripts.push((path, text));
        }
    }
    Ok(scripts)
}

/// Makes a script use the interpreter beside it. The result has no path, so its checksum is the same everywhere.
fn relocate(script: &str) -> Option<String> {
    let (command, code) = match script.strip_prefix(SHELL_START) {
        Some(rest) => rest.split_once(SHELL_END)?,
        None => script.strip_prefix("#!")?.split_once('\n')?,
    };
    let (_, interpreter) = command.rsplit_once(COMMANDS).filter(|(_, name)| name.starts_with("python"))?;
    let interpreter = interpreter.replace(['"', '\''], "");

    // Only one string may precede such an import. The worker's PATH for the plugin has the right interpreter too.
    if code.contains("from __future__") {
        return Some(format!("#!/usr/bin/env python\n{code}"));
    }

    Some(format!("{SHELL_START}\"$(dirname -- \"$0\")\"/{interpreter}{SHELL_END}{code}"))
}
