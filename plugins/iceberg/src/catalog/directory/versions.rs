//! Adds and removes the versions in a table's directory. All functions block.
//!
//! A writer can freeze between checking the newest version and acting on it. It could then turn the hint back, create a
//! version again that has been deleted, or damage a new table of the same name. A lock would block its successor.
//!
//! Instead, a writer creates a [`Guard`] directory before its check, and makes every change through a path that leads
//! through that directory. The writer of a later version deletes the guard, after which the kernel rejects those paths.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};

use connect_object_store::store::local::{if_exists, rename_exclusively, sync_directory};
use rustix::fs::{AtFlags, unlinkat};

use crate::files::is_sink_file;

pub(super) const METADATA: &str = "metadata";

const HINT: &str = "version-hint.text";
const VERSION_SUFFIX: &str = ".metadata.json";
const GUARD_PREFIX: &str = ".writer-";
/// The versions that even a full disk keeps. A reader may have just found the previous one in the hint.
const VERSIONS_KEPT_MIN: usize = 2;

/// What a write does if the disk is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfFull {
    Fail,
    /// Deletes the oldest versions until it succeeds. This is for the writes without which no space can be freed. Other
    /// writes would use that reserve up.
    DeleteOldVersions,
}

impl IfFull {
    fn write<T>(self, table: &Path, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let error = match write() {
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => error,
                result => return result,
            };

            if self == IfFull::Fail || !delete_oldest(table)? {
                return Err(error);
            }
        }
    }
}

/// Deletes the oldest version, and returns `false` if all are needed. A guard would need space, so an open directory
/// keeps this from a new table of the same name.
fn delete_oldest(table: &Path) -> io::Result<bool> {
    let path = table.join(METADATA);
    let directory = File::open(&path)?;

    let versions = list(&path, Version::parse)?;
    let Some(oldest) = versions.iter().min().filter(|_| versions.len() > VERSIONS_KEPT_MIN) else { return Ok(false) };

    if_exists(unlinkat(directory, &oldest.file_name, AtFlags::empty()).map_err(io::Error::from))?;
    Ok(true)
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub number: u64,
    file_name: String,
}

impl Version {
    pub fn parse(file_name: &str) -> Option<Version> {
        let stem = file_name.strip_prefix('v')?.strip_suffix(VERSION_SUFFIX)?;
        let number = stem.strip_suffix(".gz").unwrap_or(stem).parse().ok()?;

        Some(Version { number, file_name: file_name.to_owned() })
    }

    pub fn path_in(&self, table_location: &str) -> String {
        format!("{table_location}/{METADATA}/{}", self.file_name)
    }
}

/// Parses the names in a directory, which need not exist.
pub(super) fn list<T>(directory: &Path, parse: impl Fn(&str) -> Option<T>) -> io::Result<Vec<T>> {
    let mut found = Vec::new();

    for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten() {
        found.extend(entry?.file_name().to_str().and_then(&parse));
    }

    Ok(found)
}

/// Finds the current version. The hint cannot tell, because it is stale after a crash.
pub(super) fn newest(table: &Path) -> io::Result<Option<Version>> {
    let find = || list(&table.join(METADATA), Version::parse).map(|versions| versions.into_iter().max());

    match find()? {
        // A listing is not atomic, and all versions may have been replaced while this process was frozen.
        None => find(),
        found => Ok(found),
    }
}

/// Finds a file that a new table must not adopt, because dropping the table would delete it.
pub(super) fn find_foreign_file(table: &Path) -> io::Result<Option<String>> {
    let is_unrelated = |name: &str| !name.starts_with('.') && ![METADATA, "data"].contains(&name);
    let is_own = |name: &str| is_sink_file(name) || name == HINT || Version::parse(name).is_some();
    let is_foreign = |name: &str| !name.starts_with('.') && !is_own(name);

    let mut names = list(table, |name| is_unrelated(name).then(|| name.to_owned()))?;
    for directory in [METADATA, "data"] {
        names.extend(list(&table.join(directory), |name| is_foreign(name).then(|| name.to_owned()))?);
    }

    Ok(names.into_iter().min())
}

/// Completes the commit of a version, in case its writer has crashed.
pub(super) fn repair_hint(table: &Path, number: u64, if_full: IfFull) -> io::Result<()> {
    let (path, expected) = (table.join(METADATA).join(HINT), number.to_string());

    let is_plausible = path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() == expected.len() as u64);
    if is_plausible && if_exists(fs::read(path))?.is_some_and(|hint| hint == expected.as_bytes()) {
        return Ok(());
    }

    match Guard::new(table, number, if_full)? {
        Some(guard) => unless_revoked(guard.announce(None)).map(drop),
        None => Ok(()),
    }
}

/// Deletes the files that [`Guard::drop_table`] has moved aside.
pub(super) fn delete_dropped(table: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(dropped_path(table))).map(drop)
}

fn dropped_path(table: &Path) -> PathBuf {
    table.with_file_name(format!(".{}.dropped", table.file_name().unwrap_or_default().to_string_lossy()))
}

fn unless_revoked(result: io::Result<bool>) -> io::Result<bool> {
    if_exists(result).map(Option::unwrap_or_default)
}

/// The revocable permission to write one version of a table.
pub(super) struct Guard {
    table: PathBuf,
    path: PathBuf,
    number: u64,
    if_full: IfFull,
}

impl Guard {
    /// Returns `None` if the table has no directory.
    pub fn new(table: &Path, number: u64, if_full: IfFull) -> io::Result<Option<Guard>> {
        let path = table.join(format!("{GUARD_PREFIX}{number}-{:016x}", fastrand::u64(..)));
        let created = if_exists(if_full.write(table, || fs::create_dir(&path)))?;

        Ok(created.map(|()| Guard { table: table.to_owned(), path, number, if_full }))
    }

    pub fn version(&self) -> Version {
        Version { number: self.number, file_name: format!("v{}{VERSION_SUFFIX}", self.number) }
    }

    /// Adds the version, and deletes all but `kept_versions` earlier ones. Returns `false` if another writer has
    /// interfered, in which case the outcome is unknown.
    pub fn commit(self, contents: &[u8], kept_versions: Option<u64>) -> io::Result<bool> {
        Ok(unless_revoked(self.add_version(contents))? && unless_revoked(self.announce(kept_versions))?)
    }

    /// Moves the table aside in one step, so that a crash leaves no partial table. Returns whether it did.
    pub fn drop_table(self) -> io::Result<bool> {
        delete_dropped(&self.table)?;

        let guarded = self.path.join("../..").join(self.table.file_name().unwrap_or_default());
        let renamed = if_exists(fs::rename(guarded, dropped_path(&self.table)))?;

        sync_directory(self.table.parent().unwrap_or(&self.table))?;
        Ok(renamed.is_some())
    }

    fn add_version(&self, contents: &[u8]) -> io::Result<bool> {
        let staged = self.stage("version", contents)?;
        let target = self.metadata_file(&self.version().file_name);

        if let Some(is_renamed) = rename_exclusively(&staged, &target)? {
            return Ok(is_renamed);
        }

        match fs::hard_link(staged, target) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Makes the version durable, and points the hint to it. Returns `false` if it is no longer the newest.
    fn announce(&self, kept_versions: Option<u64>) -> io::Result<bool> {
        let directory = self.table.join(METADATA);
        sync_directory(&directory)?;

        let versions = list(&directory, Version::parse)?;
        if versions.iter().map(|version| version.number).max() != Some(self.number) {
            return Ok(false);
        }

        self.revoke_earlier_guards()?;

        // The directory needs no second sync, because a stale hint is repaired and old versions are deleted again.
        let staged = self.stage("hint", self.number.to_string().as_bytes())?;
        fs::rename(staged, self.metadata_file(HINT))?;

        let oldest_kept = kept_versions.map_or(0, |kept| self.number.saturating_sub(kept));
        for version in versions.iter().filter(|version| version.number < oldest_kept) {
            if_exists(fs::remove_file(self.metadata_file(&version.file_name)))?;
        }

        Ok(true)
    }

    fn revoke_earlier_guards(&self) -> io::Result<()> {
        let earlier = list(&self.table, |name| {
            let (number, _) = name.strip_prefix(GUARD_PREFIX)?.split_once('-')?;
            (number.parse::<u64>().ok()? < self.number).then(|| self.table.join(name))
        })?;

        earlier.iter().try_for_each(|path| remove_guard(path))
    }

    fn stage(&self, name: &str, contents: &[u8]) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        let mut file = self.if_full.write(&self.table, || File::create_new(&path))?;

        self.if_full.write(&self.table, || {
            #[cfg(test)]
            super::tests::check_space(&self.table, contents.len())?;

            file.rewind()?;
            file.write_all(contents)?;
            file.sync_data()
        })?;
        Ok(path)
    }

    fn metadata_file(&self, name: &str) -> PathBuf {
        self.path.join("..").join(METADATA).join(name)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // A later commit removes a guard that remains.
        let _ = remove_guard(&self.path);
    }
}

fn remove_guard(path: &Path) -> io::Result<()> {
    let result = match fs::remove_dir_all(path) {
        // Its owner has just staged a file.
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => fs::remove_dir_all(path),
        result => result,
    };

    if_exists(result).map(drop)
}
