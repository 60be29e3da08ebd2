//! Tests that the directory source follows many files correctly while it keeps only a few of them open.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use connect_api::FieldMap;

use super::*;
use crate::file_source::follow::FollowOptions;

fn append(path: &Path, text: impl AsRef<[u8]>) {
    let mut file = fs::OpenOptions::new().append(true).create(true).open(path).unwrap();
    file.write_all(text.as_ref()).unwrap();
}

fn follow(path: &Path, position: i64) -> FileFollower {
    let offset = FieldMap::new().with("position", position);
    FileFollower::new(path.to_owned(), Some(&offset), FollowOptions::default(), Instant::now()).unwrap()
}

/// Follows the files `0`, `1` and so on in a new directory, each from position 0.
fn follow_new_files(count: usize) -> (tempfile::TempDir, Vec<PathBuf>, FollowedFiles) {
    let directory = tempfile::tempdir().unwrap();
    let paths: Vec<PathBuf> = (0..count).map(|number| directory.path().join(number.to_string())).collect();
    let files = FollowedFiles::new(paths.iter().map(|path| follow(path, 0)), KnownFiles::default());
    (directory, paths, files)
}

/// Reads one round and returns the file index, text and end position of each line.
fn read(files: &mut FollowedFiles) -> Vec<(usize, String, i64)> {
    let found = files.read(Instant::now()).unwrap();
    let end = |offset: &FieldMap| offset.get("position").unwrap().as_i64().unwrap();
    found
        .into_iter()
        .flat_map(|(index, lines)| lines.map(move |(text, offset)| (index, text.to_string(), end(&offset))))
        .collect()
}

fn expected_lines(lines: &[(usize, &str, i64)]) -> Vec<(usize, String, i64)> {
    lines.iter().map(|&(index, text, end)| (index, text.to_owned(), end)).collect()
}

fn open_files(files: &FollowedFiles) -> usize {
    files.files.iter().filter(|file| file.follower.is_open()).count()
}

#[test]
fn reads_complete_lines_from_every_file() {
    let (_directory, paths, mut files) = follow_new_files(3);
    append(&paths[0], "a\nb\nc");
    append(&paths[2], "x\n");
    assert_eq!(read(&mut files), expected_lines(&[(0, "a", 2), (0, "b", 4), (2, "x", 2)]));
    assert_eq!(read(&mut files), []);
    append(&paths[0], "\n");
    append(&paths[1], b"\xff\n");
    let mut lines = read(&mut files);
    lines.sort();
    assert_eq!(lines, expected_lines(&[(0, "c", 6), (1, r"\xFF", 2)]));
}

#[test]
fn reading_resumes_at_position() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    append(&path, "one\ntwo\n");
    assert_eq!(
        read(&mut FollowedFiles::new([follow(&path, 4)], KnownFiles::default())),
        expected_lines(&[(0, "two", 8)])
    );
    assert_eq!(read(&mut FollowedFiles::new([follow(&path, 8)], KnownFiles::default())), []);
}

#[test]
fn large_file_does_not_starve_others() {
    let (_directory, paths, mut files) = follow_new_files(2);
    append(&paths[0], "x\n".repeat(BLOCK_BYTES));
    append(&paths[1], "short\n");
    let first = read(&mut files);
    assert!(first.iter().all(|(index, ..)| *index == 0) && first.len() < BLOCK_BYTES);
    assert_eq!(read(&mut files)[0], (1, "short".to_owned(), 6));
}

#[test]
fn open_files_are_limited() {
    let (_directory, paths, mut files) = follow_new_files(MAX_OPEN_FILES * 5);
    for round in 1..=3 {
        // Each line is split across two rounds, so files that were closed in between must be read again.
        paths.iter().for_each(|path| append(path, "begun "));
        assert_eq!(read(&mut files), []);
        paths.iter().for_each(|path| append(path, "done\n"));
        let lines = read(&mut files);
        assert_eq!(lines.len(), paths.len());
        assert!(lines.iter().all(|(_, text, end)| text == "begun done" && *end == round * 11), "{lines:?}");
        assert_eq!(open_files(&files), MAX_OPEN_FILES);
    }
    assert_eq!(read(&mut files), []);
}

#[test]
fn late_lines_of_rotated_file_are_read_despite_open_file_limit() {
    let (directory, paths, mut files) = follow_new_files(MAX_OPEN_FILES + 3);
    let (last, old) = (paths.last().unwrap(), directory.path().join("old"));
    paths.iter().for_each(|path| append(path, "one\n"));
    assert_eq!(read(&mut files).len(), paths.len());
    fs::rename(last, &old).unwrap();
    append(last, "new\n");
    assert_eq!(read(&mut files), expected_lines(&[(paths.len() - 1, "new", 4)]));
    paths.iter().for_each(|path| append(path, "two\n"));
    assert_eq!(read(&mut files).len(), paths.len());
    assert_eq!(open_files(&files), MAX_OPEN_FILES);
    append(&old, "late\n");
    assert_eq!(read(&mut files), expected_lines(&[(paths.len() - 1, "late", 8)]));
}

#[test]
fn slow_round_is_interrupted_and_resumed() {
    let (_directory, paths, mut files) = follow_new_files(3);
    paths.iter().for_each(|path| append(path, "one\n"));
    let started_at = Instant::now().checked_sub(MAX_ROUND_DURATION).unwrap();
    for expected in 0..3 {
        let found: Vec<usize> = files.read(started_at).unwrap().into_iter().map(|(index, _)| index).collect();
        assert_eq!(found, [expected]);
    }
}

#[test]
fn missing_file_keeps_position_and_does_not_affect_others() {
    let (directory, paths, mut files) = follow_new_files(2);
    let moved = directory.path().join("aside");
    paths.iter().for_each(|path| append(path, "one\n"));
    assert_eq!(read(&mut files).len(), 2);
    append(&paths[0], "two\n");
    fs::rename(&paths[0], &moved).unwrap();
    append(&paths[1], "two\n");
    assert_eq!(
        read(&mut files),
        expected_lines(&[(0, "two", 8), (1, "two", 8)]),
        "an open file should be read to its end"
    );
    assert_eq!(read(&mut files), []);
    append(&moved, "three\n");
    fs::rename(&moved, &paths[0]).unwrap();
    assert_eq!(read(&mut files), expected_lines(&[(0, "three", 14)]));
}

#[test]
fn replaced_file_is_read_from_start() {
    for closed in [false, true] {
        let (directory, paths, mut files) = follow_new_files(1);
        let new = directory.path().join("new");
        append(&paths[0], "one\n");
        assert_eq!(read(&mut files).len(), 1);
        if closed {
            files.files[0].follower.close();
        }
        append(&new, "first of a longer file\n");
        fs::rename(&new, &paths[0]).unwrap();
        assert_eq!(read(&mut files), expected_lines(&[(0, "first of a longer file", 23)]), "{closed}");
    }
}

#[test]
fn compressed_file_is_logged_and_skipped() {
    let (_directory, paths, mut files) = follow_new_files(2);
    append(&paths[0], b"\x1f\x8b\x08\0noise\n");
    append(&paths[1], "one\n");
    assert_eq!(read(&mut files), expected_lines(&[(1, "one", 4)]));
    assert!(files.files[0].error_logged && !files.files[1].error_logged);
    assert_eq!(read(&mut files), []);
}

#[test]
fn truncating_incomplete_line_loses_nothing() {
    let (_directory, paths, mut files) = follow_new_files(1);
    append(&paths[0], "one\nincomplete");
    assert_eq!(read(&mut files).len(), 1);
    files.files[0].follower.close();
    fs::OpenOptions::new().write(true).open(&paths[0]).unwrap().set_len(4).unwrap();
    assert_eq!(read(&mut files), []);
    append(&paths[0], "two\n");
    assert_eq!(read(&mut files), expected_lines(&[(0, "two", 8)]));
}

#[test]
fn unreadable_file_does_not_block_others() {
    let (_directory, paths, mut files) = follow_new_files(2);
    paths.iter().for_each(|path| append(path, "one\n"));
    fs::set_permissions(&paths[0], fs::Permissions::from_mode(0o000)).unwrap();
    if File::open(&paths[0]).is_ok() {
        // Root can read any file, so replace it with a directory, which is handled the same way.
        fs::remove_file(&paths[0]).unwrap();
        fs::create_dir(&paths[0]).unwrap();
    }
    assert_eq!(read(&mut files), expected_lines(&[(1, "one", 4)]));
    assert!(files.files[0].error_logged);
    if paths[0].is_dir() {
        fs::remove_dir(&paths[0]).unwrap();
        append(&paths[0], "one\n");
    }
    fs::set_permissions(&paths[0], fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(read(&mut files), expected_lines(&[(0, "one", 4)]));
    assert!(!files.files[0].error_logged);
}

#[test]
fn symlink_is_followed() {
    let (directory, paths, mut files) = follow_new_files(1);
    let target = directory.path().join("target");
    append(&target, "one\n");
    symlink("target", &paths[0]).unwrap();
    assert_eq!(read(&mut files), expected_lines(&[(0, "one", 4)]));
    append(&target, "two\n");
    assert_eq!(read(&mut files), expected_lines(&[(0, "two", 8)]));
}

#[test]
fn long_incomplete_line_is_not_buffered() {
    let (_directory, paths, mut files) = follow_new_files(1);
    let long = "x".repeat(MAX_PENDING_BYTES + 1);
    append(&paths[0], format!("short\n{long}"));
    assert_eq!(read(&mut files).len(), 1);
    assert_eq!(read(&mut files), []);
    assert_eq!((open_files(&files), files.files[0].follower.pending_bytes()), (0, 0));
    assert_eq!(read(&mut files), []);
    assert_eq!(open_files(&files), 0, "an unchanged file should not be reopened");
    append(&paths[0], "\n");
    let lines = read(&mut files);
    assert_eq!((lines.len(), lines[0].1.len()), (1, MAX_PENDING_BYTES + 1));
}

#[test]
fn oversized_line_error_names_file_and_position() {
    let (_directory, paths, mut files) = follow_new_files(1);
    append(&paths[0], format!("short\n{}", "x".repeat((64 << 20) + 1)));
    assert_eq!(read(&mut files).len(), 1);
    assert_eq!(read(&mut files), []);

    let error = files.long_line_errors().next().unwrap();
    assert!(error.contains("the line at byte 6 of") && error.contains("67108864"), "{error}");

    fs::write(&paths[0], "short\nrepaired\n").unwrap();
    assert_eq!(read(&mut files), [], "the line should not be read again at once");

    let batches = files.read(Instant::now() + Duration::from_secs(60)).unwrap();
    let lines: Vec<_> = batches.into_iter().flat_map(|(_, lines)| lines).map(|(line, _)| line).collect();
    assert_eq!(lines, ["repaired"]);
    assert_eq!(files.long_line_errors().count() + files.read_errors().count(), 0);
}
