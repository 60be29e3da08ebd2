//! Finds renamed, copied or compressed versions of a file in its directory, as created by log rotation tools and
//! editors. If the file is not there, it may be in a subdirectory, as with logrotate's `olddir`.
//!
//! A renamed file is recognized by its inode, under any name. A copy is only recognized under the names that such tools
//! use, because an unrelated file may start with the same lines.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::checkpoint::{Checkpoint, HEAD_BYTES, matches_inode};
use super::reader::{ContentMatch, bytes_at, is_prefix_of, match_checkpoint};
use super::versions::{self, FileTimes, SECOND, Version, in_same_series, is_backup, is_rotated, is_version};
use super::{compressed, links};

/// Maximum number of directory entries to examine.
pub const MAX_ENTRIES: usize = 100_000;
/// The same for all subdirectories together.
const MAX_SUBDIRECTORY_ENTRIES: usize = 20_000;
/// How often a directory is listed if it changes meanwhile. A listing can miss a file that is being renamed.
const MAX_LISTINGS: usize = 3;
/// How much older than its original a copy may be. The original is still written to until it is truncated.
const MAX_COPY_AGE: i64 = 60 * SECOND;
/// How much of a compressed file is compared with a possible original. This must exceed any common header.
const COMPARED_BYTES: usize = 64 << 10;

/// A rotation tool is moving or writing the files, so the search has to be repeated later.
pub struct RotationInProgress;

/// A possible older version of the followed file, judging by its name or inode.
pub struct Sibling {
    pub path: PathBuf,
    pub metadata: Metadata,
    pub version: Version,
}

impl Sibling {
    fn of(entry: &fs::DirEntry, base_name: &str, has_inode: bool) -> Option<Sibling> {
        let full_name = entry.file_name().into_string().ok().filter(|name| name != base_name)?;
        let name = versions::uncompressed_name(&full_name);
        if !is_version(name, base_name) && !has_inode {
            return None;
        }

        let metadata = entry.metadata().ok().filter(Metadata::is_file)?;
        let is_compressed = name != full_name;
        let version = Version { name: name.to_owned(), is_compressed, times: FileTimes::of(&metadata) };
        Some(Sibling { path: entry.path(), metadata, version })
    }

    /// Opens the file. Fails with [`ErrorKind::WouldBlock`] if it has moved since it was listed.
    pub fn open(&self) -> io::Result<File> {
        match File::open(&self.path) {
            Ok(file) if file.metadata()?.ino() == self.metadata.ino() => Ok(file),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(ErrorKind::WouldBlock.into()),
        }
    }

    /// Returns the first bytes of the content.
    pub fn head(&self) -> io::Result<Vec<u8>> {
        let file = self.open()?;

        if self.version.is_compressed { compressed::head(&file) } else { bytes_at(&file, 0, HEAD_BYTES) }
    }

    /// Returns whether `original` has all of the content. Of a compressed file, only the first bytes are compared.
    pub fn is_copy_of(&self, original: &File) -> io::Result<bool> {
        match self.version.is_compressed {
            true => {
                let start = compressed::first_bytes(&self.open()?, COMPARED_BYTES)?;
                Ok(bytes_at(original, 0, start.len())? == start)
            }
            false => is_prefix_of(&self.open()?, original),
        }
    }

    /// Returns whether this is a copy of `original`, and not an earlier log that has the same lines.
    pub fn is_backup_of(&self, original: &File) -> bool {
        let times = original.metadata().ok().map(|metadata| FileTimes::of(&metadata));
        let started = times.and_then(|times| Some(times.created?.min(times.modified)));
        let is_earlier =
            self.version.is_compressed && started.is_some_and(|time| !self.version.times.is_modified_since(time));

        !is_earlier && self.is_copy_of(original).unwrap_or(false)
    }

    /// Returns whether the content is that of the checkpoint's file, although it may end before the position.
    pub fn has_content_of(&self, checkpoint: &Checkpoint) -> io::Result<bool> {
        Ok(checkpoint.matches_head(&self.head()?)
            && (self.version.is_compressed || match_checkpoint(&self.open()?, checkpoint)? != ContentMatch::Different))
    }
}

/// The candidates for the older versions of a file, ordered by modification time.
pub struct Siblings {
    /// The file name that the followed path resolves to.
    base_name: String,
    /// Whether the followed path still has the inode of the checkpoint.
    pub is_inode_unchanged: bool,
    files: Vec<Sibling>,
}

impl Siblings {
    /// Lists the files with a version-like name or with the checkpoint's inode. Other files are not examined, because
    /// there may be very many. If the directory cannot be listed, there are no candidates.
    pub fn list(path: &Path, checkpoint: &Checkpoint, allowed_paths: &[PathBuf]) -> Siblings {
        let real_path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let base_name = real_path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let dir = real_path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));

        let is_inode_unchanged = fs::metadata(path).is_ok_and(|metadata| has_inode(checkpoint, metadata.ino()));

        let dir_modified = || fs::metadata(dir).and_then(|metadata| metadata.modified()).ok();
        let mut files = Vec::new();
        let mut subdirectories = Vec::new();
        for _ in 0..MAX_LISTINGS {
            let before = dir_modified();
            files.clear();
            subdirectories.clear();

            for entry in entries(dir).take(MAX_ENTRIES) {
                match entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    true => subdirectories.push(entry.path()),
                    false => files.extend(Sibling::of(&entry, &base_name, has_inode(checkpoint, entry.ino()))),
                }
            }
            if dir_modified() == before {
                break;
            }
        }

        files.retain(|file| links::may_be_version(path, &file.path, true, allowed_paths));
        let mut siblings = Siblings::of(base_name.clone(), is_inode_unchanged, files);

        let is_in_place = || {
            let has_content = |file| match_checkpoint(&file, checkpoint).is_ok_and(|it| it == ContentMatch::Same);
            is_inode_unchanged && checkpoint.previous.is_none() && File::open(path).is_ok_and(has_content)
        };
        if subdirectories.is_empty() || siblings.has_file_of(checkpoint) || is_in_place() {
            return siblings;
        }

        // A directory with a file of the same name has the logs of another program.
        let mut remaining = MAX_SUBDIRECTORY_ENTRIES;
        for subdirectory in subdirectories.iter().filter(|it| !it.join(&base_name).exists()) {
            let listed: Vec<_> = entries(subdirectory).take(remaining).collect();
            remaining -= listed.len();

            let files = listed.iter().filter_map(|entry| Sibling::of(entry, &base_name, false));
            let files = files.filter(|file| links::may_be_version(path, &file.path, false, allowed_paths)).collect();
            let mut moved = Siblings::of(base_name.clone(), is_inode_unchanged, files);
            if moved.has_file_of(checkpoint) {
                siblings.files.append(&mut moved.files);
                return Siblings::of(base_name, is_inode_unchanged, siblings.files);
            }
        }
        siblings
    }

    fn of(base_name: String, is_inode_unchanged: bool, mut files: Vec<Sibling>) -> Siblings {
        // While a file is being compressed, it exists in both forms. A plain file with other content is a leftover.
        let plain = files.iter().filter(|file| !file.version.is_compressed);
        let plain_paths: HashMap<_, _> = plain.map(|file| (file.version.name.clone(), file.path.clone())).collect();
        files.retain(|file| {
            let plain = plain_paths.get(&file.version.name).filter(|_| file.version.is_compressed);
            plain.is_none_or(|path| matches!(File::open(path).and_then(|plain| file.is_copy_of(&plain)), Ok(false)))
        });

        files.sort_by_key(|file| (file.version.times.modified, file.version.times.created));
        Siblings { base_name, is_inode_unchanged, files }
    }

    /// Returns whether the checkpoint's file or its predecessor is among the candidates, or may be.
    fn has_file_of(&self, checkpoint: &Checkpoint) -> bool {
        let is_missing = |it: &Checkpoint| matches!((self.find_renamed(it), self.find_copy(it)), (Ok(None), Ok(None)));

        !(is_missing(checkpoint) && checkpoint.previous.as_deref().is_none_or(is_missing))
    }

    pub fn is_version(&self, file: &Sibling) -> bool {
        is_version(&file.version.name, &self.base_name)
    }

    pub fn is_backup(&self, file: &Sibling) -> bool {
        is_backup(&file.version.name, &self.base_name)
    }

    pub fn is_rotated(&self, file: &Sibling) -> bool {
        is_rotated(&file.version.name, &self.base_name)
    }

    /// Returns whether the file is named like `app.log.1`, as opposed to `app.1.log` or `app.log.1.gz`.
    pub fn is_plain_with_suffix(&self, file: &Sibling) -> bool {
        !file.version.is_compressed && self.has_suffix(file)
    }

    /// Returns whether the file's name starts with the whole name of the followed file.
    pub fn has_suffix(&self, file: &Sibling) -> bool {
        file.version.name.starts_with(&self.base_name)
    }

    /// Returns whether `file` starts with the content of `copy` and of every later version, which makes them backups.
    pub fn is_continued_by(&self, copy: &Sibling, file: &File) -> bool {
        std::iter::once(copy).chain(self.after(copy)).all(|version| version.is_copy_of(file).unwrap_or(false))
    }

    /// Returns whether the checkpoint's file still exists under a new name, or compressed with the same timestamp.
    pub fn reaches_back_to(&self, checkpoint: &Checkpoint) -> Result<bool, RotationInProgress> {
        let has_same_time = self.files.iter().any(|file| Some(file.version.times.modified) == checkpoint.modified);

        Ok(has_same_time || self.find_renamed(checkpoint)?.is_some())
    }

    /// Finds a file that is open.
    pub fn find_open(&self, metadata: &Metadata) -> Option<&Sibling> {
        self.files.iter().find(|file| (file.metadata.dev(), file.metadata.ino()) == (metadata.dev(), metadata.ino()))
    }

    /// Finds the checkpoint's file under a new name.
    pub fn find_renamed(&self, checkpoint: &Checkpoint) -> Result<Option<&Sibling>, RotationInProgress> {
        // At position 0, no content shows that a later file has reused the inode.
        let is_later = |file: &Sibling| {
            checkpoint.position == 0
                && checkpoint.modified.is_some_and(|time| match file.version.times.created {
                    Some(created) => created > time.saturating_add(SECOND),
                    None => !self.is_rotated(file),
                })
        };
        let candidates = self.files.iter().filter(|file| has_inode(checkpoint, file.metadata.ino()));
        let candidates = candidates.filter(|file| !file.version.is_compressed && !is_later(file));

        first_match(candidates, |file| Ok(match_checkpoint(&file.open()?, checkpoint)? == ContentMatch::Same))
    }

    /// Finds a plain or compressed copy of the checkpoint's file. All versions may start with the same header, so the
    /// first that was modified since the checkpoint is preferred.
    pub fn find_copy(&self, checkpoint: &Checkpoint) -> Result<Option<&Sibling>, RotationInProgress> {
        let time = checkpoint.modified.unwrap_or(i64::MAX);
        let (later, mut earlier): (Vec<_>, Vec<_>) =
            self.possible_copies(checkpoint).partition(|file| file.version.times.is_modified_since(time));

        if checkpoint.modified.is_some() && checkpoint.position < HEAD_BYTES as u64 {
            earlier.retain(|file| file.version.times.is_modified_since(time.saturating_sub(MAX_COPY_AGE)));
        }

        first_match(later.into_iter().chain(earlier.into_iter().rev()), |file| file.has_content_of(checkpoint))
    }

    /// Finds the compressed form of a checkpoint's file, if no other version starts with the same bytes.
    pub fn find_only_compressed(&self, checkpoint: &Checkpoint) -> Result<Option<&Sibling>, RotationInProgress> {
        let mut candidates = self.possible_copies(checkpoint);
        let first = first_match(&mut candidates, |file| file.has_content_of(checkpoint))?;
        let second = first_match(&mut candidates, |file| file.has_content_of(checkpoint))?;

        Ok(first.filter(|file| file.version.is_compressed && second.is_none()))
    }

    fn possible_copies(&self, checkpoint: &Checkpoint) -> impl Iterator<Item = &Sibling> {
        // At position 0, any file would match.
        let has_content = checkpoint.position > 0;

        // A copy-and-truncate rotation leaves the original inode at the path. If the inode has changed, a name such as
        // `app-1.log` is more likely another program's log than a copy.
        self.files.iter().filter(move |file| {
            has_content
                && self.is_rotated(file)
                && (self.is_inode_unchanged
                    || file.version.is_compressed
                    || file.version.name.starts_with(&self.base_name))
        })
    }

    /// Returns the versions that were rotated after `last`.
    pub fn after(&self, last: &Sibling) -> Vec<&Sibling> {
        let is_later = |file: &&Sibling| {
            self.is_rotated(file)
                && in_same_series(&file.version.name, &last.version.name)
                && file.version.follows(&last.version, &self.base_name, last.metadata.len() == 0)
        };

        self.files.iter().filter(is_later).collect()
    }

    /// Returns the versions that were written since the checkpoint, for when its own file cannot be identified.
    /// `created` is the creation time of that file, if it is known.
    pub fn since(&self, checkpoint: &Checkpoint, created: Option<i64>) -> Result<Vec<&Sibling>, RotationInProgress> {
        let Some(time) = checkpoint.modified else { return Ok(Vec::new()) };

        // Late lines or compression may have modified the previous version since the checkpoint.
        let previous = match checkpoint.previous.as_deref() {
            Some(previous) => self.find_copy(previous)?,
            None => None,
        };
        let is_certain = |file: &&Sibling| {
            file.version.is_certainly_rotated(&self.base_name)
                || self.is_rotated(file) && has_inode(checkpoint, file.metadata.ino())
        };
        let mut files = previous.map_or_else(|| self.files.iter().filter(is_certain).collect(), |it| self.after(it));

        files.retain(|file| {
            let times = &file.version.times;
            let is_new = times.created.is_none_or(|it| it >= created.unwrap_or(time));
            times.is_modified_since(time) && (is_new || has_inode(checkpoint, file.metadata.ino()))
        });
        Ok(files)
    }

    /// Returns whether any file was rotated within the directory since a time.
    pub fn has_rotation_since(&self, time: i64) -> bool {
        self.files.iter().any(|file| self.is_rotated(file) && file.version.times.changed >= time)
    }

    /// Returns the index of the version that was rotated first.
    pub fn oldest(&self, files: &[&Sibling]) -> Option<usize> {
        (0..files.len()).reduce(|oldest, other| {
            let is_empty = files[other].metadata.len() == 0;
            if files[oldest].version.follows(&files[other].version, &self.base_name, is_empty) { other } else { oldest }
        })
    }
}

/// Returns whether a file was added to or renamed in the directory of `path` since a time. Unlike a listing, this takes
/// no longer in a large directory.
pub fn has_directory_changed(path: &Path, since: i64) -> bool {
    let metadata = fs::canonicalize(path).ok().and_then(|path| fs::metadata(path.parent()?).ok());

    metadata.is_none_or(|metadata| FileTimes::of(&metadata).is_modified_since(since))
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn has_inode(checkpoint: &Checkpoint, inode: u64) -> bool {
    checkpoint.fingerprint.is_some_and(|fingerprint| matches_inode(fingerprint, inode))
}

/// Returns the first file that passes a test. An unreadable file does not.
fn first_match<'a>(
    files: impl Iterator<Item = &'a Sibling>,
    test: impl Fn(&Sibling) -> io::Result<bool>,
) -> Result<Option<&'a Sibling>, RotationInProgress> {
    for file in files {
        match test(file) {
            Ok(true) => return Ok(Some(file)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(RotationInProgress),
            _ => {}
        }
    }

    Ok(None)
}
