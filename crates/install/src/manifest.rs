//! Reads what the installer needs from the manifest of a plugin program, or of an archive from Confluent Hub.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use connect_config::text;
use connect_process::{PROGRAM_MANIFEST, is_program_directory};
use serde::Deserialize;

use crate::files::is_executable;

const HUB_MANIFEST: &str = "manifest.json";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    pub name: Option<String>,
    pub version: Option<String>,
    command: Option<Vec<String>>,
}

impl Manifest {
    /// Reads the manifest in `dir`. Returns an empty one if there is none.
    pub fn read(dir: &Path) -> Result<Manifest> {
        if is_program_directory(dir) {
            return parse(&dir.join(PROGRAM_MANIFEST)).with_context(|| format!("{PROGRAM_MANIFEST} is invalid"));
        }

        // The worker does not read this file, and it may have another purpose.
        let manifest = parse(&dir.join(HUB_MANIFEST)).unwrap_or_default();
        Ok(Manifest { command: None, ..manifest })
    }

    /// Returns the relative path of a program's executable, if that is part of the plugin.
    pub fn executable(&self) -> Option<&str> {
        let executable = self.command.as_ref()?.first()?;
        let is_relative_path = executable.contains('/') && !executable.starts_with('/');

        is_relative_path.then(|| executable.trim_start_matches("./"))
    }

    /// Checks that the program in `dir` has been built.
    pub fn check_executable(&self, dir: &Path) -> Result<()> {
        let Some(executable) = self.executable() else { return Ok(()) };

        let missing = || format!("{PROGRAM_MANIFEST} names {executable:?}, which it does not contain; build it first");
        let metadata = dir.join(executable).metadata().ok().with_context(missing)?;
        ensure!(
            is_executable(metadata.permissions().mode()),
            "{executable:?} is not executable; run `chmod +x` on it, and use an archive format that keeps permissions"
        );
        Ok(())
    }
}

fn parse(path: &Path) -> Result<Manifest> {
    let bytes = connect_files::read(path, connect_files::FILE_BYTES_MAX)?;
    Ok(serde_json::from_str(&text::decode(&bytes)?)?)
}
