//! The lock file, which records what is installed in a plugin directory. See `docs/internals/formats.md`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use connect_config::text;
use connect_process::PROGRAM_MANIFEST;
use serde::{Deserialize, Serialize};

use crate::artifact::{Artifact, has_jar_extension};
use crate::checksums::Checksums;
use crate::plugin_id::PluginId;
use crate::request::Source;

pub(crate) const LOCK_FILE: &str = "plugins.lock";

const FORMAT_VERSION: u32 = 1;

/// The version of a file that lists a plugin with relocated scripts, which older releases cannot assemble.
const RELOCATING_VERSION: u32 = 2;

/// Enough for a million files.
const LOCK_FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockFile {
    version: u32,
    /// Sorted by name and version.
    pub plugins: Vec<LockedPlugin>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockedPlugin {
    #[serde(flatten)]
    pub id: PluginId,
    pub sources: Vec<Source>,
    /// Every artifact that Maven selected, including transitive dependencies.
    pub resolved: Vec<Artifact>,
    pub files: Checksums,
}

/// The part of a lock file that all versions have.
#[derive(Deserialize)]
struct Header {
    version: u32,
}

impl LockFile {
    pub fn empty() -> LockFile {
        LockFile { version: FORMAT_VERSION, plugins: Vec::new() }
    }

    pub fn read(path: &Path) -> Result<LockFile> {
        let cannot_read = || format!("cannot read the lock file {}", path.display());
        let bytes = connect_files::read(path, LOCK_FILE_BYTES_MAX).with_context(cannot_read)?;
        LockFile::parse(&bytes).with_context(cannot_read)
    }

    fn parse(bytes: &[u8]) -> Result<LockFile> {
        const INVALID: &str = "it is damaged; restore it, or delete it and install the plugins again";

        let text = text::decode(bytes)?;
        let Header { version } = serde_json::from_str(&text).context(INVALID)?;
        ensure!(
            matches!(version, FORMAT_VERSION | RELOCATING_VERSION),
            "it has format version {version}, which needs a newer connect-node"
        );

        let lock: LockFile = serde_json::from_str(&text).context(INVALID)?;
        for plugin in &lock.plugins {
            ensure!(plugin.id.is_valid(), "{:?} is not a valid directory name", plugin.id.directory());
            ensure!(!plugin.sources.is_empty(), "{} has no sources", plugin.id.directory());
        }
        Ok(lock)
    }

    pub fn to_json(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Returns the plugin that occupies the same directory as `id`.
    pub fn find(&self, id: &PluginId) -> Option<&LockedPlugin> {
        self.plugins.iter().find(|plugin| plugin.id.directory() == id.directory())
    }

    pub fn require_relocation(&mut self) {
        self.version = RELOCATING_VERSION;
    }

    pub fn insert(&mut self, plugin: LockedPlugin) {
        self.plugins.retain(|other| other.id.directory() != plugin.id.directory());
        self.plugins.push(plugin);
        self.plugins.sort_by(|one, other| one.id.cmp(&other.id));
    }
}

impl LockedPlugin {
    pub fn is_program(&self) -> bool {
        self.files.contains_key(PROGRAM_MANIFEST)
    }

    pub fn is_java(&self) -> bool {
        !self.is_program() && self.files.keys().any(|file| has_jar_extension(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"version": 1, "plugins": [{"name": "a", "version": "1.0",
        "sources": [{"maven": "g:a:1.0"}, {"local": "b.jar"}], "resolved": ["g:a:1.0"],
        "files": {"a-1.0.jar": "sha256:00"}}]}"#;

    #[test]
    fn reads_version_1_with_byte_order_mark_and_crlf() {
        let lock = LockFile::parse(format!("\u{feff}{}", VERSION_1.replace('\n', "\r\n")).as_bytes()).unwrap();

        assert_eq!(lock.plugins[0].id.directory(), "a-1.0");
        assert_eq!(lock.plugins[0].sources[1], Source::Local("b.jar".into()));
        assert_eq!(LockFile::parse(lock.to_json().unwrap().as_bytes()).unwrap(), lock);
    }

    #[test]
    fn rejects_newer_and_unsafe_files() {
        for (text, reason) in [
            (r#"{"version": 3, "plugins": 7}"#.to_owned(), "format version 3"),
            (VERSION_1.replace(r#""a""#, r#""../a""#), "not a valid directory name"),
            (VERSION_1.replace("g:a:1.0", "g:a:${x}"), "must start with a letter"),
            ("<<<<<<< HEAD".to_owned(), "damaged"),
        ] {
            let error = format!("{:#}", LockFile::parse(text.as_bytes()).unwrap_err());
            assert!(error.contains(reason), "{error}");
        }
    }
}
