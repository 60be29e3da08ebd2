//! Finds renamed or copied versions of a file in its directory, as created by log rotation tools and editors.
//!
//! A renamed file is recognized by its inode, under any name. A copy is only recognized under the names that such tools
//! use, because an unrelated file may start with the same lines.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::checkpoint::{Checkpoint, file_fingerprint, matches_inode};
use super::reader::{ContentMatch, FileReader, match_checkpoint};

/// Maximum number of directory entries to examine.
pub const MAX_ENTRIES: usize = 100_000;

/// Words that appear in the names of older versions, in addition to dates and numbers.
const VERSION_WORDS: &[&str] = &["old", "bak", "backup", "orig", "save", "prev", "copy"];

/// Maximum difference in digit count between the names of two versions in one series. This distinguishes names that
/// contain a date from names that contain a counter.
const MAX_DIGIT_DIFFERENCE: usize = 3;

/// The file that a checkpoint (a stored read position) refers to, found under another name.
pub struct LocatedFile {
    pub file: File,
    pub path: PathBuf,
    /// Whether this is a copy with the same content, which is not being written to.
    pub is_copy: bool,
}

/// A possible older version of the followed file, judging by its name or inode.
struct Sibling {
    name: String,
    path: PathBuf,
    metadata: Metadata,
}

/// Returns the file name that `path` resolves to, and the candidates for its older versions.
///
/// Candidates are files with a version-like name or with the inode in `fingerprint`, except those for which
/// `is_followed_elsewhere` returns `true`. Other files are not examined, because there may be very many. If the
/// directory cannot be listed, there are no candidates.
fn siblings(
    path: &Path,
    fingerprint: Option<i64>,
    is_followed_elsewhere: &dyn Fn(&str) -> bool,
) -> (String, Vec<Sibling>) {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let base_name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let sibling = |entry: fs::DirEntry| {
        let name =
            entry.file_name().into_string().ok().filter(|name| *name != base_name && !is_followed_elsewhere(name))?;
        let is_renamed = || fingerprint.is_some_and(|fingerprint| matches_inode(fingerprint, entry.ino()));
        if !is_version(&name, &base_name) && !is_renamed() {
            return None;
        }
        let metadata = entry.metadata().ok().filter(Metadata::is_file)?;
        Some(Sibling { name, path: entry.path(), metadata })
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().take(MAX_ENTRIES);
    let candidates = entries.filter_map(sibling).collect();
    (base_name, candidates)
}

/// Finds the checkpoint's file under a name other than `path`. With `rotated_only`, the search returns only a file that
/// was rotated by renaming, and no copy or editor backup.
pub fn find(
    path: &Path,
    checkpoint: &Checkpoint,
    rotated_only: bool,
    is_followed_elsewhere: &dyn Fn(&str) -> bool,
) -> Option<LocatedFile> {
    let fingerprint = checkpoint.fingerprint?;
    let (base_name, siblings) = siblings(path, checkpoint.fingerprint, is_followed_elsewhere);
    let open = |sibling: &Sibling| {
        let file = File::open(&sibling.path).ok()?;
        let is_match =
            match_checkpoint(&file, checkpoint).is_ok_and(|content_match| content_match == ContentMatch::Same);
        is_match.then(|| (file, sibling.path.clone()))
    };
    let mut renamed = siblings.iter().filter(|sibling| {
        matches_inode(fingerprint, sibling.metadata.ino()) && !(rotated_only && is_backup(&sibling.name, &base_name))
    });
    if let Some((file, path)) = renamed.find_map(open) {
        return Some(LocatedFile { file, path, is_copy: false });
    }
    // At position 0, any file would match as a copy.
    if rotated_only || checkpoint.position == 0 {
        return None;
    }
    // A copy-and-truncate rotation leaves the original inode at the path. If the inode has changed, a name such as
    // `app-1.log` is more likely another program's log than a copy.
    let inode_unchanged = fs::metadata(path).is_ok_and(|metadata| matches_inode(fingerprint, metadata.ino()));
    let may_be_copy = |sibling: &&Sibling| {
        is_rotated(&sibling.name, &base_name) && (inode_unchanged || sibling.name.starts_with(base_name.as_str()))
    };
    let (file, path) = siblings.iter().filter(may_be_copy).find_map(open)?;
    Some(LocatedFile { file, path, is_copy: true })
}

/// Returns whether a file that used to be at `path` was rotated: it is now in the same directory, under a name that is
/// not an editor backup.
pub fn was_rotated(path: &Path, previous: &FileReader) -> bool {
    let Some(metadata) = previous.metadata().ok().filter(|metadata| metadata.nlink() > 0) else { return false };
    let (inode_fingerprint, exclude_none) = (file_fingerprint(metadata.ino(), &[]), |_: &str| false);
    let (base_name, siblings) = siblings(path, Some(inode_fingerprint), &exclude_none);
    siblings.iter().any(|sibling| previous.is_same_file(&sibling.metadata) && !is_backup(&sibling.name, &base_name))
}

/// Finds the oldest unread version that was rotated after `last`, the file that has just been read to its end.
pub fn next_version(
    path: &Path,
    last: &FileReader,
    is_known: &dyn Fn(&Metadata) -> bool,
    is_followed_elsewhere: &dyn Fn(&str) -> bool,
) -> Option<(PathBuf, File)> {
    let last_metadata = last.metadata().ok()?;
    let (base_name, siblings) = siblings(path, None, is_followed_elsewhere);
    let last_name = siblings.iter().find(|sibling| last.is_same_file(&sibling.metadata)).map(|last| last.name.as_str());
    let is_next = |sibling: &&Sibling| {
        let Sibling { name, metadata, .. } = sibling;
        is_rotated(name, &base_name)
            && last_name.map_or(name.starts_with(base_name.as_str()), |last| in_same_series(name, last))
            && metadata.len() > 0
            && is_newer(times(metadata), times(&last_metadata), last_metadata.len() == 0)
            && !is_known(metadata)
    };
    let mut next: Vec<_> = siblings.iter().filter(is_next).collect();
    next.sort_by_key(|sibling| times(&sibling.metadata));
    next.into_iter().find_map(|sibling| {
        let file = File::open(&sibling.path).ok()?;
        // If `last` does not have a version name itself, this file may be a copy of it.
        let is_copy = last_name.is_none() && last.is_original_of(&file).unwrap_or(true);
        (!is_copy).then(|| (sibling.path.clone(), file))
    })
}

/// A file's creation time, which some file systems do not record, and its modification time.
type Times = (Option<SystemTime>, Option<SystemTime>);

fn times(metadata: &Metadata) -> Times {
    (metadata.created().ok(), metadata.modified().ok())
}

/// Returns whether `file` is newer than `last`. Returns `false` if creation times are unavailable and `last` is empty,
/// because writes after a rotation may then have given an older file the newer modification time.
fn is_newer(file: Times, last: Times, last_is_empty: bool) -> bool {
    let ((created, modified), (last_created, last_modified)) = (file, last);
    let created_later = if last_created.is_some() { created > last_created } else { !last_is_empty };
    created_later && modified > last_modified
}

/// Returns the part that `name` adds to `base_name`, either at the end or before the extension.
fn version_suffix<'a>(name: &'a str, base_name: &str) -> Option<&'a str> {
    let before_extension = || {
        let (stem, extension) = base_name.rsplit_once('.').filter(|(stem, _)| !stem.is_empty())?;
        name.strip_prefix(stem)?.strip_suffix(extension)?.strip_suffix('.')
    };
    let version_suffix = name.strip_prefix(base_name).or_else(before_extension)?;
    version_suffix.starts_with(['.', '-', '_', '~', '@']).then_some(version_suffix)
}

/// Returns whether `name` is `base_name` with an added number, date or word such as `old`.
pub fn is_version(name: &str, base_name: &str) -> bool {
    let is_version_part = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit()) || VERSION_WORDS.contains(&word);
    // A timestamp may have a T between date and time, and a trailing Z.
    let is_separator = |char: char| !char.is_ascii_alphanumeric() || matches!(char, 'T' | 'Z');
    version_suffix(name, base_name)
        .is_some_and(|version_suffix| version_suffix.split(is_separator).all(is_version_part))
}

/// Returns whether `name` looks like a rotated version rather than an editor backup.
fn is_rotated(name: &str, base_name: &str) -> bool {
    is_version(name, base_name) && !is_backup(name, base_name)
}

/// Returns whether two versions can belong to the same series, meaning that their names differ only in a number or
/// date. This is not true of `app.log.1` and `app-1.log`, or of `app-20261221.log` and `app-1.log`.
fn in_same_series(one: &str, other: &str) -> bool {
    let without_digits = |name: &str| name.replace(|char: char| char.is_ascii_digit(), "");
    one.len().abs_diff(other.len()) <= MAX_DIGIT_DIFFERENCE && without_digits(one) == without_digits(other)
}

/// Returns whether `name` looks like the backup that an editor creates when it saves `base_name`.
fn is_backup(name: &str, base_name: &str) -> bool {
    version_suffix(name, base_name).is_some_and(|version_suffix| {
        matches!(version_suffix, "~" | ".bak" | ".orig") || version_suffix.starts_with(".~")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn recognizes_older_versions_by_name() {
        for (name, base_name, expected) in [
            // logrotate: the default, `dateext`, `extension`, and the fallback when the name is taken.
            ("app.log.1", "app.log", true),
            ("app.log-20261221", "app.log", true),
            ("app.log-20261221-1766275200", "app.log", true),
            ("app-20261221.log", "app.log", true),
            ("app.1.log", "app.log", true),
            ("syslog.1", "syslog", true),
            ("app.log-2026122110.backup", "app.log", true),
            // Kubernetes, Python, Logback and manual backups.
            ("0.log.20261221-101010", "0.log", true),
            ("app.log.2026-12-21_10-00", "app.log", true),
            ("app.2026-12-21T10.0.log", "app.log", true),
            ("app.log.old", "app.log", true),
            ("app.log~", "app.log", true),
            ("app.log", "app.log", false),
            ("app.log.1.gz", "app.log", false),
            ("app-error.log", "app.log", false),
            ("app2.log", "app.log", false),
            ("app.log.swp", "app.log", false),
            ("copy.txt", "orders.txt", false),
            ("other.log.1", "app.log", false),
        ] {
            assert_eq!(is_version(name, base_name), expected, "{name} of {base_name}");
        }
        for (name, expected) in
            [("a.txt~", true), ("a.txt.~2~", true), ("a.txt.bak", true), ("a.txt.1", false), ("a.txt", false)]
        {
            assert_eq!(is_backup(name, "a.txt"), expected, "{name}");
        }
        for (one, other, expected) in [
            ("app.log.9", "app.log.10", true),
            ("app.log-20261220", "app.log-20261221", true),
            ("app.2026-12-21.9.log", "app.2026-12-21.10.log", true),
            ("app.log.1", "app-1.log", false),
            ("app-20261221.log", "app-1.log", false),
        ] {
            assert_eq!(in_same_series(one, other), expected, "{one} {other}");
        }
    }

    #[test]
    fn orders_files_by_timestamps() {
        let at = |seconds: u64| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        for (file, last, last_is_empty, expected) in [
            ((at(2), at(9)), (at(1), at(3)), false, true),
            ((at(2), at(9)), (at(1), at(1)), true, true),
            ((at(1), at(9)), (at(2), at(3)), false, false),
            ((at(2), at(3)), (at(1), at(3)), false, false),
            ((None, at(9)), (None, at(3)), false, true),
            ((None, at(9)), (None, at(3)), true, false),
        ] {
            assert_eq!(is_newer(file, last, last_is_empty), expected, "{file:?} {last:?}");
        }
    }
}
