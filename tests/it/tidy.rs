//! Tests for repository rules that the compiler, Clippy and cargo-deny cannot check.

mod layers;
mod markdown;
mod nextest;

use std::fs;
use std::path::Path;

/// Directories with build output, recorded data or third-party files.
const SKIPPED_DIRECTORIES: &[&str] = &["target", ".git", "golden", "data", "vectors", "node_modules"];

struct SourceFile {
    /// Relative to the repository root.
    path: String,
    text: String,
}

impl SourceFile {
    fn new(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    /// The lines with their numbers, starting at 1.
    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines())
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Reads all files with this extension below `directory`, which is relative to the repository root.
fn read_files(directory: &str, extension: &str) -> Vec<SourceFile> {
    let (mut files, mut pending) = (Vec::new(), vec![root().join(directory)]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display())) {
            let entry = entry.unwrap();
            let (path, kind) = (entry.path(), entry.file_type().unwrap());
            if kind.is_dir() && !SKIPPED_DIRECTORIES.iter().any(|name| path.ends_with(name)) {
                pending.push(path);
            } else if kind.is_file() && path.extension().is_some_and(|found| found == extension) {
                let relative = path.strip_prefix(root()).unwrap().display().to_string();
                files.push(SourceFile { path: relative, text: fs::read_to_string(&path).unwrap() });
            }
        }
    }
    assert!(!files.is_empty(), "found no *.{extension} files in {directory:?}");
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

#[track_caller]
fn assert_no_problems(problems: &[String]) {
    assert!(problems.is_empty(), "{} problems:\n{}", problems.len(), problems.join("\n"));
}

/// librdkafka 2.16.0 can crash in these functions while it looks up partition leaders.
#[test]
fn crashing_librdkafka_functions_are_not_used() {
    let mut problems = Vec::new();
    for file in read_files("crates/backend", "rs") {
        for (number, line) in file.lines().filter(|(_, line)| !line.trim_start().starts_with("//")) {
            let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
            if let Some(name) = words.find(|word| matches!(*word, "rd_kafka_ListOffsets" | "rd_kafka_DeleteRecords")) {
                problems.push(format!("{}:{number}: {name} can crash in librdkafka 2.16.0", file.path));
            }
        }
    }
    assert_no_problems(&problems);
}
