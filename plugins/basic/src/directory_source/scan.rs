//! Lists the files of a directory whose names match a shell-style pattern, and divides them among tasks.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use connect_api::connector_utils::group_partitions;

use crate::file_source::versions::{is_version, uncompressed_name};

/// A shell-style file name pattern. `*` matches any characters, `?` one character, `[a-z]` one character in the set and
/// `[!a-z]` one outside it. A backslash escapes the next character. A name that starts with a dot only matches a
/// pattern that starts with a dot.
#[derive(Debug, Clone, PartialEq)]
pub struct Glob {
    text: String,
    parts: Vec<GlobPart>,
}

#[derive(Debug, Clone, PartialEq)]
enum GlobPart {
    Char(char),
    AnyChar,
    AnyChars,
    OneOf { ranges: Vec<(char, char)>, negated: bool },
}

impl Glob {
    /// Parses a pattern. Every string is valid: an unclosed bracket is treated as a literal.
    pub fn new(pattern: &str) -> Glob {
        let mut parts = Vec::new();
        let mut rest = pattern.chars();
        while let Some(char) = rest.next() {
            parts.push(match char {
                '*' => GlobPart::AnyChars,
                '?' => GlobPart::AnyChar,
                '\\' => GlobPart::Char(rest.next().unwrap_or('\\')),
                '[' => match parse_bracket(rest.as_str()) {
                    Some((part, after)) => {
                        rest = after.chars();
                        part
                    }
                    None => GlobPart::Char('['),
                },
                other => GlobPart::Char(other),
            });
        }
        Glob { text: pattern.to_owned(), parts }
    }

    /// Returns the original pattern.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether the whole name matches. The worst case takes O(name length × pattern length) time.
    pub fn matches(&self, name: &str) -> bool {
        if name.starts_with('.') && self.parts.first() != Some(&GlobPart::Char('.')) {
            return false;
        }
        let name: Vec<char> = name.chars().collect();
        let (mut position, mut part) = (0, 0);
        // The index of the last `*` and the position it has matched up to. Backtracking only ever needs to extend the
        // last `*`.
        let mut last_star: Option<(usize, usize)> = None;
        while position < name.len() {
            match self.parts.get(part) {
                Some(GlobPart::AnyChars) => {
                    last_star = Some((part, position));
                    part += 1;
                }
                Some(single) if single.matches_char(name[position]) => (position, part) = (position + 1, part + 1),
                _ => match &mut last_star {
                    Some((star_part, matched_to)) => {
                        *matched_to += 1;
                        (position, part) = (*matched_to, *star_part + 1);
                    }
                    None => return false,
                },
            }
        }
        self.parts[part..].iter().all(|part| *part == GlobPart::AnyChars)
    }
}

impl GlobPart {
    fn matches_char(&self, char: char) -> bool {
        match self {
            GlobPart::Char(wanted) => *wanted == char,
            GlobPart::AnyChar => true,
            GlobPart::AnyChars => false,
            GlobPart::OneOf { ranges, negated } => {
                ranges.iter().any(|(first, last)| (*first..=*last).contains(&char)) != *negated
            }
        }
    }
}

/// Parses the character set that follows `[` and returns it with the input after the closing `]`. A `]` in the first
/// position is a literal.
fn parse_bracket(text: &str) -> Option<(GlobPart, &str)> {
    let (negated, text) = match text.strip_prefix(['!', '^']) {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let first = text.chars().next()?.len_utf8();
    let end = first + text[first..].find(']')?;
    let mut ranges = Vec::new();
    let mut set_chars = text[..end].chars().peekable();
    while let Some(first) = set_chars.next() {
        let mut lookahead = set_chars.clone();
        let last = match (lookahead.next(), lookahead.next()) {
            (Some('-'), Some(last)) => {
                set_chars = lookahead;
                last
            }
            _ => first,
        };
        ranges.push((first, last));
    }
    Some((GlobPart::OneOf { ranges, negated }, &text[end + 1..]))
}

/// The result of scanning a directory.
#[derive(Debug, Default, PartialEq)]
pub struct Listing {
    /// Sorted names of the regular files that match the pattern, including symbolic links to regular files.
    pub names: Vec<String>,
    /// Number of names that are not valid UTF-8 and so cannot be stored in an offset.
    pub non_utf8_names: usize,
    /// Number of names such as `app.log.2.gz` beside `app.log`, whose follower reads them if it needs to.
    pub compressed_versions: usize,
}

/// Returns the shortest listed name of which `name` looks like a rotated version or a backup.
pub fn base_name(name: &str, is_listed: impl Fn(&str) -> bool) -> Option<String> {
    let extension = name.rfind('.').map_or("", |dot| &name[dot..]);
    let prefixes = name.char_indices().filter(|(_, char)| !char.is_alphanumeric()).map(|(end, _)| &name[..end]);

    let mut candidates = prefixes.flat_map(|prefix| [prefix.to_owned(), format!("{prefix}{extension}")]);
    candidates.find(|base| is_listed(base) && is_version(name, base))
}

/// Divides sorted names evenly among tasks. The versions of a name stay with it, because files move between them.
pub fn assign(names: &[String], tasks_max: usize) -> Vec<Vec<String>> {
    let base_of = |name: &String| base_name(name, |base| is_in(names, base));

    let mut families: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in names {
        let root = std::iter::successors(Some(name.clone()), base_of).last().unwrap_or_default();
        families.entry(root).or_default().push(name.clone());
    }

    let families: Vec<Vec<String>> = families.into_values().collect();
    group_partitions(&families, tasks_max).iter().map(|families| families.concat()).collect()
}

fn is_in(sorted: &[String], name: &str) -> bool {
    sorted.binary_search_by(|listed| listed.as_str().cmp(name)).is_ok()
}

/// Lists a directory non-recursively, skipping dangling links and anything that is not a regular file.
pub fn scan(directory: &Path, pattern: &Glob) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = match entry.file_name().into_string() {
            Ok(name) => name,
            Err(_) => {
                listing.non_utf8_names += 1;
                continue;
            }
        };
        if pattern.matches(&name) && is_file(&entry) {
            listing.names.push(name);
        }
    }
    listing.names.sort_unstable();

    let is_compressed_version = |name: &&String| {
        let plain = uncompressed_name(name);
        let is_base = |base: &str| plain.starts_with(base) && is_in(&listing.names, base);
        plain != *name && base_name(plain, is_base).is_some()
    };
    let compressed: Vec<String> = listing.names.iter().filter(is_compressed_version).cloned().collect();

    listing.names.retain(|name| !is_in(&compressed, name));
    listing.compressed_versions = compressed.len();
    Ok(listing)
}

/// Returns whether the entry is a regular file or a link to one. Returns `false` for an entry that has been removed
/// since the directory was read.
fn is_file(entry: &fs::DirEntry) -> bool {
    match entry.file_type() {
        Ok(kind) if kind.is_symlink() => fs::metadata(entry.path()).is_ok_and(|target| target.is_file()),
        Ok(kind) => kind.is_file(),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::symlink;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_match_like_shell_globs() {
        for (pattern, name, expected) in [
            ("*", "a.log", true),
            ("*", "", true),
            ("*", ".hidden", false),
            (".*", ".hidden", true),
            ("?hidden", ".hidden", false),
            ("*.log", "a.log", true),
            ("*.log", "a.log.1", false),
            ("*.log", ".log", false),
            ("a*b*c", "a-bb-b-c", true),
            ("a*b*c", "a-bb-b-", false),
            ("?", "é", true),
            ("?", "", false),
            ("a?c", "ac", false),
            ("[a-c]x", "bx", true),
            ("[a-c]x", "dx", false),
            ("[!a-c]x", "dx", true),
            ("[^a-c]x", "ax", false),
            ("[]]", "]", true),
            ("[a-]", "-", true),
            ("[!]]", "x", true),
            ("[ab", "[ab", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("", "", true),
            ("", "a", false),
            ("A", "a", false),
        ] {
            assert_eq!(Glob::new(pattern).matches(name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn many_stars_do_not_backtrack_exponentially() {
        assert!(!Glob::new(&"*a".repeat(100)).matches(&"a".repeat(99)));
        assert!(!Glob::new(&format!("{}b", "a*".repeat(100))).matches(&"a".repeat(250)));
    }

    proptest! {
        #[test]
        fn wildcards_match_reference_implementation(pattern in "[ab*?]{0,8}", name in "[ab]{0,8}") {
            fn reference_matches(pattern: &[u8], name: &[u8]) -> bool {
                match (pattern.first(), name.first()) {
                    (None, first) => first.is_none(),
                    (Some(b'*'), first) => {
                        reference_matches(&pattern[1..], name)
                            || first.is_some() && reference_matches(pattern, &name[1..])
                    }
                    (Some(part), Some(char)) => {
                        (*part == b'?' || part == char) && reference_matches(&pattern[1..], &name[1..])
                    }
                    (Some(_), None) => false,
                }
            }
            prop_assert_eq!(Glob::new(&pattern).matches(&name), reference_matches(pattern.as_bytes(), name.as_bytes()));
        }
    }

    #[test]
    fn versions_of_a_name_are_in_one_task() {
        let names = ["a-2026-12-01.log", "a.log", "a.log.1", "a.log.1.bak", "b.log.1", "b.log.2"].map(String::from);

        assert_eq!(assign(&names, 9), [&names[..4], &names[4..5], &names[5..]]);
    }

    #[test]
    fn only_regular_files_are_listed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        for name in ["b.log", "a.log", "a.log.2.gz", "z.gz", "c.txt", ".d.log", "line\nend.log"] {
            fs::write(path.join(name), "x\n").unwrap();
        }
        fs::create_dir(path.join("below.log")).unwrap();
        fs::write(path.join("below.log/e.log"), "x\n").unwrap();
        symlink("c.txt", path.join("link.log")).unwrap();
        symlink("nowhere", path.join("dangling.log")).unwrap();
        symlink("below.log", path.join("to-directory.log")).unwrap();
        symlink("/dev/null", path.join("device.log")).unwrap();
        fs::write(path.join(OsStr::from_bytes(b"\xff.log")), "x\n").unwrap();
        let listing = scan(path, &Glob::new("*.log")).unwrap();
        assert_eq!(listing.names, ["a.log", "b.log", "line\nend.log", "link.log"]);
        assert_eq!(listing.non_utf8_names, 1);
        assert_eq!(scan(path, &Glob::new("[az]*")).unwrap().names, ["a.log", "z.gz"]);
        assert!(scan(&path.join("missing"), &Glob::new("*")).is_err());
    }
}
