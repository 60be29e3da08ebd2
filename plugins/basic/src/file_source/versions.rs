//! Recognizes the names that log rotation tools and editors give to older versions of a file, and puts versions in
//! order. This module does no I/O.

use std::cmp::Ordering;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::{SystemTime, UNIX_EPOCH};

/// A second in the unit of [`FileTimes`].
pub const SECOND: i64 = 1_000_000;

/// The extensions of compressed files. Those of unsupported formats are needed to report the files as skipped.
const COMPRESSED_EXTENSIONS: &[&str] =
    &["gz", "gzip", "zst", "zstd", "xz", "bz2", "zip", "lz4", "lz", "lzma", "lzo", "br", "7z", "Z", "deflate"];

/// Words that appear in the names of older versions, in addition to dates and numbers.
const VERSION_WORDS: &[&str] = &["old", "bak", "backup", "orig", "save", "prev", "copy"];

/// Maximum difference in digit count between the names of two versions in one series. This distinguishes names that
/// contain a date from names that contain a counter.
const MAX_DIGIT_DIFFERENCE: usize = 3;

/// A file's timestamps, in microseconds since the epoch.
#[derive(Debug, Clone, Copy)]
pub struct FileTimes {
    /// Some file systems do not record this.
    pub created: Option<i64>,
    pub modified: i64,
    /// When the file was last modified, renamed or deleted.
    pub changed: i64,
}

impl FileTimes {
    pub fn of(metadata: &Metadata) -> FileTimes {
        let join = |seconds: i64, nanoseconds: i64| seconds.saturating_mul(SECOND).saturating_add(nanoseconds / 1000);

        FileTimes {
            created: metadata.created().ok().map(microseconds).filter(|time| *time > 0),
            modified: join(metadata.mtime(), metadata.mtime_nsec()),
            changed: join(metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// Compares in whole seconds if the file system or a compressor has dropped the fraction.
    pub fn is_modified_since(&self, time: i64) -> bool {
        self.modified >= time || self.modified == time - time % SECOND
    }
}

/// Converts a time to the unit of [`FileTimes`].
pub fn microseconds(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()).unwrap_or(i64::MAX)
}

/// What the directory says about an older version.
#[derive(Debug)]
pub struct Version {
    /// The name without the extension of the compression format.
    pub name: String,
    pub is_compressed: bool,
    pub times: FileTimes,
}

impl Version {
    /// Returns whether this version was rotated after `last`.
    ///
    /// Dates in the names decide. Otherwise the majority of three signs does, because each can mislead: late lines
    /// change the modification time, files can be compressed in any order, and Log4j gives the newest file the highest
    /// counter.
    pub fn follows(&self, last: &Version, base_name: &str, last_is_empty: bool) -> bool {
        let by_modification = self.times.modified.cmp(&last.times.modified);

        if is_dated(&self.name, base_name) && is_dated(&last.name, base_name) {
            // Local time repeats an hour when daylight saving time ends.
            let is_close = (1..2 * 3600 * SECOND)
                .contains(&self.times.modified.saturating_sub(last.times.modified).saturating_abs());
            let are_plain = !self.is_compressed && !last.is_compressed;
            if is_close && are_plain && self.times.created.cmp(&last.times.created) == by_modification {
                return by_modification.is_gt();
            }

            return numbers(&self.name, base_name) > numbers(&last.name, base_name);
        }

        let by_counter = match (&numbers(&self.name, base_name)[..], &numbers(&last.name, base_name)[..]) {
            ([own @ ..1000], [other @ ..1000]) => other.cmp(own),
            _ => Ordering::Equal,
        };
        let by_creation = match (self.is_compressed, last.is_compressed) {
            // The plain file is the newer one, unless rotations have left it untouched.
            (false, true) => self.times.changed.cmp(&last.times.modified),
            (true, false) => self.times.modified.cmp(&last.times.changed),
            _ => self.times.created.cmp(&last.times.created),
        };

        match by_modification as i8 + by_counter as i8 + by_creation as i8 {
            // If `last` is empty, the writer may have kept writing to an older file.
            0 => by_modification.is_gt() && by_creation.is_eq() && !last_is_empty,
            votes => votes > 0,
        }
    }

    /// Returns whether the name alone shows a rotation. `app-1.log` may be the log of another program.
    pub fn is_certainly_rotated(&self, base_name: &str) -> bool {
        let has_dot = version_suffix(&self.name, base_name).is_some_and(|suffix| suffix.starts_with('.'));

        is_rotated(&self.name, base_name)
            && (self.name.starts_with(base_name) || is_dated(&self.name, base_name) || has_dot && self.is_compressed)
    }
}

/// Removes the extension of a compression format, if there is one.
pub fn uncompressed_name(name: &str) -> &str {
    let parts = name.rsplit_once('.').filter(|(_, extension)| COMPRESSED_EXTENSIONS.contains(extension));

    parts.map_or(name, |(stem, _)| stem)
}

/// Returns the numbers that `name` adds to `base_name`.
fn numbers(name: &str, base_name: &str) -> Vec<u64> {
    let words = version_suffix(name, base_name).unwrap_or_default().split(|char: char| !char.is_ascii_digit());

    words.filter_map(|digits| digits.parse().ok()).collect()
}

/// Returns whether `name` adds a date to `base_name` that starts with the year.
pub fn is_dated(name: &str, base_name: &str) -> bool {
    match numbers(name, base_name)[..] {
        [2000..2100, 1..=12, ..] => true,
        [digits, ..] if digits >= 20_000_000 => {
            let date = digits / 10_u64.pow(digits.ilog10() - 7);
            matches!((date / 10_000, date / 100 % 100), (2000..2100, 1..=12))
        }
        _ => false,
    }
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
pub fn is_rotated(name: &str, base_name: &str) -> bool {
    is_version(name, base_name) && !is_backup(name, base_name)
}

/// Returns whether two versions can belong to the same series, meaning that their names differ only in a number or
/// date. This is not true of `app.log.1` and `app-1.log`, or of `app-20261221.log` and `app-1.log`.
pub fn in_same_series(one: &str, other: &str) -> bool {
    let without_digits = |name: &str| name.replace(|char: char| char.is_ascii_digit(), "");
    one.len().abs_diff(other.len()) <= MAX_DIGIT_DIFFERENCE && without_digits(one) == without_digits(other)
}

/// Returns whether `name` looks like the backup that an editor creates when it saves `base_name`.
pub fn is_backup(name: &str, base_name: &str) -> bool {
    version_suffix(name, base_name).is_some_and(|version_suffix| {
        matches!(version_suffix, "~" | ".bak" | ".orig") || version_suffix.starts_with(".~")
    })
}

#[cfg(test)]
mod tests {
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
    fn orders_versions() {
        let version = |(name, created, modified, changed): (&str, i64, i64, i64)| Version {
            name: uncompressed_name(name).to_owned(),
            is_compressed: uncompressed_name(name) != name,
            times: FileTimes { created: (created > 0).then_some(created), modified, changed },
        };

        for (case, older, newer) in [
            ("logrotate", ("a.log.2", 1, 2, 9), ("a.log.1", 3, 4, 9)),
            ("late lines", ("a.log.2", 1, 5, 9), ("a.log.1", 3, 4, 9)),
            ("delaycompress and late lines", ("a.log.2.gz", 8, 5, 9), ("a.log.1", 3, 4, 9)),
            ("compressed together", ("a.log.2.gz", 9, 2, 9), ("a.log.1.gz", 8, 4, 8)),
            ("decompressed by a user", ("a.log.5", 9, 1, 9), ("a.log.2.gz", 5, 4, 5)),
            ("left over", ("a.log.0", 1, 1, 1), ("a.log.2.gz", 5, 4, 5)),
            ("Log4j", ("a-1.log.gz", 1, 1, 1), ("a-2.log.gz", 2, 2, 2)),
            ("Log4j without creation times", ("a-1.log", 0, 1, 1), ("a-2.log", 0, 2, 2)),
            ("kubelet", ("a.log.20261221-101010.gz", 8, 8, 8), ("a.log.20261221-111111", 3, 4, 7)),
            ("Logback", ("a.2026-12-21.9.log.gz", 1, 1, 1), ("a.2026-12-21.10.log.gz", 1, 1, 1)),
            ("clocks go back", ("a.log.20261025-025000", 1, 2, 2), ("a.log.20261025-021000", 3, 4, 4)),
            ("day first", ("a.log-20122026", 1, 2, 2), ("a.log-20012027", 3, 4, 4)),
        ] {
            assert!(version(newer).follows(&version(older), "a.log", false), "{case}");
            assert!(!version(older).follows(&version(newer), "a.log", false), "{case}");
        }

        let last_is_empty = true;
        assert!(!version(("a.log.2", 0, 9, 9)).follows(&version(("a.log.1", 0, 3, 3)), "a.log", last_is_empty));
    }
}
