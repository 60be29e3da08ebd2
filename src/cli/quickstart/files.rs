//! Chooses the quickstart's input and output files.
//!
//! If the cluster's connectors already use files in the directory, the quickstart continues with those. Otherwise it
//! picks *fresh* files. This happens when the cluster was recreated, for example, or when the previous run used the
//! embedded backend instead of Kafka.
//!
//! * An output file is fresh if it is missing or empty. Any other file would get all lines a second time.
//! * An input file is fresh if this cluster has not read it. From any other file, no lines would be sent.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::shop;

/// The subdirectory for the embedded backend.
pub(super) const DATA_DIRECTORY: &str = "data";

/// The files that the embedded backend creates.
const STORE_FILES: [&str; 2] = ["lock", "store.redb"];

/// The first bytes of a generated input file, and so also of its output file.
const SAMPLE_PREFIX: &[u8] = b"line 0000001 of the quickstart";

/// The paths of the input and output files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DemoFiles {
    pub(super) input: PathBuf,
    pub(super) output: PathBuf,
}

impl DemoFiles {
    /// Returns the files for the first run in a directory.
    pub(super) fn first(directory: &Path) -> DemoFiles {
        DemoFiles { input: numbered(directory, "input", 1), output: numbered(directory, "output", 1) }
    }

    /// Returns the files that the source and sink are configured with, if both existed before the worker started. Their
    /// existence must be checked before the start, because a restarted sink recreates its file.
    pub(super) fn from_previous_run(
        existing_files: &BTreeSet<PathBuf>,
        source: Option<PathBuf>,
        sink: Option<PathBuf>,
    ) -> Option<DemoFiles> {
        let existed = |file: &PathBuf| existing_files.contains(file);
        Some(DemoFiles { input: source.filter(existed)?, output: sink.filter(existed)? })
    }

    /// Returns the files for a new run. `already_read` holds the files that the cluster has read before.
    pub(super) fn fresh(directory: &Path, already_read: &BTreeSet<PathBuf>) -> DemoFiles {
        DemoFiles {
            input: first_usable(directory, "input", |file| !already_read.contains(file)),
            output: first_usable(directory, "output", |file| {
                !fs::metadata(file).is_ok_and(|metadata| metadata.len() > 0)
            }),
        }
    }
}

/// Lists the files in a directory.
pub(super) fn existing_files(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    paths.filter(|path| path.as_ref().map_or(true, |path| path.is_file())).collect()
}

/// Returns the paths to delete in order to clean up: the whole directory or, if it also contains other files, only the
/// quickstart's own.
pub(super) fn to_remove(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let (ours, others): (BTreeSet<_>, BTreeSet<_>) = entries.map(|entry| entry.path()).partition(|path| is_ours(path));
    if others.is_empty() { BTreeSet::from([directory.to_owned()]) } else { ours }
}

/// Returns whether the quickstart created this path. A common name is not enough, because the suggested command would
/// then delete a user's file of the same name.
fn is_ours(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_number = |rest: &str| rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok());
    let is_numbered = |prefix: &str| {
        let rest = name.strip_suffix(".txt").and_then(|name| name.strip_prefix(prefix));
        rest.is_some_and(|rest| rest.is_empty() || is_number(rest))
    };
    (is_numbered("input") || is_numbered("output")) && is_sample(path)
        || name == DATA_DIRECTORY && is_store(path)
        || name == shop::FILE_NAME
}

fn is_sample(path: &Path) -> bool {
    let mut beginning = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SAMPLE_PREFIX.len() as u64).read_to_end(&mut beginning));
    read.is_ok() && SAMPLE_PREFIX.starts_with(&beginning)
}

fn is_store(path: &Path) -> bool {
    let is_store_file = |entry: fs::DirEntry| STORE_FILES.iter().any(|name| entry.file_name() == *name);
    fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(is_store_file))
}

fn numbered(directory: &Path, name: &str, number: u32) -> PathBuf {
    directory.join(if number == 1 { format!("{name}.txt") } else { format!("{name}-{number}.txt") })
}

fn first_usable(directory: &Path, name: &str, is_usable: impl Fn(&PathBuf) -> bool) -> PathBuf {
    let mut files = (1..=u32::MAX).map(|number| numbered(directory, name, number));
    files.find(is_usable).expect("a directory cannot contain four billion quickstart files")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumes_with_previous_files_or_picks_fresh_ones() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path();
        let file = |name: &str| directory.join(name);
        let files = |input: &str, output: &str| DemoFiles { input: file(input), output: file(output) };
        let previous_run = |source: &str, sink: &str| {
            DemoFiles::from_previous_run(&existing_files(directory).unwrap(), Some(file(source)), Some(file(sink)))
        };
        let (nothing_read, both_read) = (BTreeSet::new(), BTreeSet::from([file("input.txt"), file("input-2.txt")]));
        assert_eq!(DemoFiles::fresh(directory, &nothing_read), DemoFiles::first(directory));
        assert_eq!(previous_run("input.txt", "output.txt"), None, "the files do not exist yet");

        fs::write(file("input.txt"), "one\n").unwrap();
        fs::write(file("output.txt"), "").unwrap();
        assert_eq!(
            DemoFiles::fresh(directory, &nothing_read),
            DemoFiles::first(directory),
            "an empty output file can be reused"
        );
        assert_eq!(previous_run("input.txt", "output.txt"), Some(files("input.txt", "output.txt")));
        assert_eq!(previous_run("../input.txt", "output.txt"), None, "the input is in another directory");
        assert_eq!(
            DemoFiles::from_previous_run(&existing_files(directory).unwrap(), Some(file("input.txt")), None),
            None
        );

        fs::write(file("output.txt"), "one\n").unwrap();
        assert_eq!(
            DemoFiles::fresh(directory, &nothing_read),
            files("input.txt", "output-2.txt"),
            "a different cluster needs a new output file"
        );
        assert_eq!(
            DemoFiles::fresh(directory, &both_read),
            files("input-3.txt", "output-2.txt"),
            "inputs that were read before are not reused"
        );
    }

    #[test]
    fn cleanup_excludes_user_files() {
        let root = tempfile::tempdir().unwrap();
        let file = |name: &str| root.path().join(name);
        fs::create_dir(file(DATA_DIRECTORY)).unwrap();
        super::super::write_sample(&file("input.txt"), 2).unwrap();
        for name in ["input-2.txt", "output-2.txt", "data/store.redb"] {
            fs::write(file(name), "").unwrap();
        }
        assert_eq!(to_remove(root.path()), BTreeSet::from([root.path().to_owned()]));
        for name in ["input-old.txt", "notes", "output.txt", "input-2.txt", "data/photos"] {
            fs::write(file(name), "mine").unwrap();
        }
        assert_eq!(to_remove(root.path()), BTreeSet::from([file("input.txt"), file("output-2.txt")]));
    }
}
