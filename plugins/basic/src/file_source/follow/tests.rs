//! Tests that a followed file loses and repeats no lines when it is rotated, truncated, saved by an editor or deleted.

use std::io::Write;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::process::{Command, Stdio};

use connect_api::SourceOffset;

use super::super::reader::{BLOCK_BYTES, MAX_NUL_SCAN_BYTES};
use super::*;

/// Test fixture: a log file with its follower and a fake clock.
pub(super) struct LogFixture {
    directory: tempfile::TempDir,
    pub(super) path: PathBuf,
    pub(super) follower: FileFollower,
    options: FollowOptions,
    /// The offset of the last line read.
    pub(super) offset: Option<SourceOffset>,
    pub(super) now: Instant,
}

pub(super) fn append(path: &Path, text: &str) {
    let mut file = File::options().append(true).create(true).open(path).expect("open");
    file.write_all(text.as_bytes()).expect("write");
}

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn with_timeout() -> FollowOptions {
    FollowOptions { incomplete_line_timeout: Some(TIMEOUT), ..FollowOptions::default() }
}

fn make_old(path: &Path) {
    File::open(path).unwrap().set_modified(SystemTime::now() - 2 * TIMEOUT).unwrap();
}

impl LogFixture {
    pub(super) fn with(text: &str, options: FollowOptions) -> LogFixture {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, now) = (directory.path().join("app.log"), Instant::now());
        append(&path, text);
        let follower = FileFollower::new(path.clone(), None, options.clone(), now).expect("no offset");
        LogFixture { directory, path, follower, options, offset: None, now }
    }

    pub(super) fn new(text: &str) -> LogFixture {
        LogFixture::with(text, FollowOptions::default())
    }

    pub(super) fn sibling(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn append(&self, text: &str) {
        append(&self.path, text);
    }

    pub(super) fn rename(&self, from: &str, to: &str) {
        fs::rename(self.sibling(from), self.sibling(to)).expect("rename");
    }

    /// Polls several times in quick succession and returns the lines, joined by spaces.
    fn read(&mut self) -> String {
        let mut found = Vec::new();
        for _ in 0..8 {
            for (line, offset) in self.follower.read(self.now).expect("read should succeed") {
                found.push(line.to_string());
                self.offset = Some(offset);
            }
        }
        found.join(" ")
    }

    /// Simulates a worker that is killed after committing the last line and then restarts.
    pub(super) fn restart(&mut self) {
        let (path, options) = (self.path.clone(), self.options.clone());
        self.follower = FileFollower::new(path, self.offset.as_deref(), options, self.now).expect("valid offset");
    }

    pub(super) fn advance(&mut self, time: Duration) {
        self.now += time;
    }

    /// Waits until the file system's timestamp clock advances.
    pub(super) fn wait_for_new_timestamp(&self) {
        let probe = self.sibling("probe");
        let written = || {
            fs::write(&probe, "x").expect("write");
            let metadata = fs::metadata(&probe).expect("probe file should exist");
            fs::remove_file(&probe).expect("remove");
            metadata.modified().expect("modification time")
        };
        let first = written();
        while written() <= first {}
    }
}

/// Returns a reader whose file reports that it no longer exists, as on a network file system.
fn stale_reader() -> FileReader {
    let mut program = Command::new("cat").stdin(Stdio::piped()).spawn().expect("spawn cat");
    let file = File::open(format!("/proc/{}/status", program.id())).expect("open the process status file");
    let checkpoint = Checkpoint { position: 1, ..Checkpoint::default() };
    let reader = FileReader::new(file, &checkpoint, Charset::Utf8).expect("create the reader");
    program.kill().expect("kill cat");
    program.wait().expect("wait for cat");
    reader
}

#[test]
fn reads_lines_written_after_rotation() {
    for with_restart in [false, true] {
        let mut log = LogFixture::new("1\n2\n");
        assert_eq!(log.read(), "1 2");
        log.rename("app.log", "app.log.1");
        log.append("");
        append(&log.sibling("app.log.1"), "3\n");
        assert_eq!(log.read(), "3");
        log.append("a\n");
        assert_eq!(log.read(), "a");
        append(&log.sibling("app.log.1"), "4\n5");
        assert_eq!(log.read(), "4", "{with_restart}");
        log.rename("app.log.1", "app.log.2");
        if with_restart {
            log.restart();
        }
        log.advance(ROTATED_FILE_WAIT - Duration::from_secs(1));
        log.append("b\n");
        append(&log.sibling("app.log.2"), "\n");
        assert_eq!(log.read(), "5 b", "{with_restart}");
        log.advance(ROTATED_FILE_WAIT);
        assert_eq!(log.read(), "");
        append(&log.sibling("app.log.2"), "6\n");
        assert_eq!(log.read(), "", "a rotated file should eventually be closed");
    }
}

#[test]
fn reads_files_rotated_while_stopped() {
    let mut log = LogFixture::new("1\n2\n");
    assert_eq!(log.read(), "1 2");
    log.append("3\n");
    log.rename("app.log", "app.log-20261220");
    log.wait_for_new_timestamp();
    log.append("a\n");
    log.rename("app.log", "app.log-20261221");
    log.append("x\n");
    log.restart();
    assert_eq!(log.read(), "3 a x");
    log.restart();
    assert_eq!(log.read(), "");
}

#[test]
fn distinguishes_rotated_files_with_same_header_after_restart() {
    let mut log = LogFixture::new("time\n");
    assert_eq!(log.read(), "time");
    log.rename("app.log", "app.log.2");
    log.wait_for_new_timestamp();
    log.append("time\na\n");
    log.rename("app.log", "app.log.1");
    log.append("time\nx\n");
    log.restart();
    assert_eq!(log.read(), "time a time x");
}

#[test]
fn unrelated_logs_are_not_treated_as_rotated_files() {
    for is_compressed in [false, true] {
        let mut log = LogFixture::new("1\n");
        assert_eq!(log.read(), "1");
        log.wait_for_new_timestamp();
        append(&log.sibling("app-1.log"), "1\nother\n");
        log.rename("app.log", "app.log.1");
        if is_compressed {
            fs::remove_file(log.sibling("app.log.1")).expect("remove");
        }
        log.append("2\n");
        assert_eq!(log.read(), "2", "{is_compressed}");
    }
    // The same applies if the file was replaced while the follower was stopped.
    let mut log = LogFixture::new("1\n");
    assert_eq!(log.read(), "1");
    append(&log.sibling("app-1.log"), "1\nother\n");
    append(&log.sibling("new"), "2\n");
    log.rename("new", "app.log");
    log.restart();
    assert_eq!(log.read(), "2");
}

#[test]
fn copytruncate_copy_is_read_to_its_end() {
    for (with_restart, later) in [(false, "a\n"), (true, "a\n"), (false, "a\nb\nc\nd\ne\n"), (true, "a\nb\nc\nd\ne\n")]
    {
        let mut log = LogFixture::new("1\n2\n");
        assert_eq!(log.read(), "1 2");
        log.append("3\n");
        fs::copy(&log.path, log.sibling("app.log.1")).expect("copy");
        // The writer has the file open in append mode.
        fs::write(&log.path, later).expect("write");
        if with_restart {
            log.restart();
        }
        assert_eq!(log.read(), format!("3 {}", later.trim_end().replace('\n', " ")), "{with_restart}");
        log.append("f\n");
        log.restart();
        assert_eq!(log.read(), "f");
    }
}

#[test]
fn hole_after_truncation_is_skipped() {
    let mut log = LogFixture::new("1\n2\n");
    assert_eq!(log.read(), "1 2");
    fs::copy(&log.path, log.sibling("app.log.1")).expect("copy");
    let file = File::options().write(true).open(&log.path).expect("open");
    file.set_len(0).expect("truncate");
    file.write_all_at(b"3\n", 4).expect("write");
    assert_eq!(log.read(), "3");
    file.write_all_at(b"4\n", 6).expect("write");
    log.restart();
    assert_eq!(log.read(), "4");
}

#[test]
fn large_hole_is_skipped_incrementally() {
    let mut log = LogFixture::new("");
    let file = File::options().write(true).open(&log.path).expect("open");
    file.write_all_at(b"1\n", 3 * MAX_NUL_SCAN_BYTES).expect("write");
    assert!(log.follower.read(log.now).expect("read should succeed").is_empty());
    assert!(
        log.follower.has_more() && log.follower.idle_stat().is_none(),
        "reading should continue without a change to the file"
    );
    assert_eq!(log.read(), "1");
    // The same applies to preallocated space after the text.
    file.set_len(6 * MAX_NUL_SCAN_BYTES).expect("extend the file");
    assert!(log.follower.read(log.now).expect("read should succeed").is_empty() && log.follower.has_more());
    assert_eq!(log.read(), "");
    assert!(!log.follower.has_more());
}

/// Some programs preallocate their log and fill it from the start, so writes do not change the file's length.
#[test]
fn preallocated_space_is_not_read_as_text() {
    let timeout = TIMEOUT;
    for with_restart in [false, true] {
        let mut log =
            LogFixture::with("", FollowOptions { incomplete_line_timeout: Some(timeout), ..FollowOptions::default() });
        let program = File::options().write(true).open(&log.path).expect("open");
        program.set_len(3 * BLOCK_BYTES as u64).expect("extend the file");
        assert_eq!(log.read(), "");
        program.write_all_at(b"1\n2\n3", 0).expect("write");
        assert_eq!(log.read(), "1 2");
        log.advance(timeout);
        assert_eq!(log.read(), "3", "the line should not include NUL bytes");
        log.advance(timeout);
        assert_eq!(log.read(), "");
        if with_restart {
            log.restart();
        }
        log.wait_for_new_timestamp();
        program.write_all_at(b"\n4\n", 5).expect("write");
        assert_eq!(log.read(), "4", "{with_restart}");
        log.rename("app.log", "app.log.1");
        program.write_all_at(b"5\n", 8).expect("write");
        log.append("a\n");
        assert_eq!(log.read(), "5 a", "{with_restart}");
        program.write_all_at(b"6\n", 10).expect("write");
        assert_eq!(log.read(), "6", "{with_restart}");
        program.set_len(12).expect("truncate the unused space");
        assert_eq!(log.read(), "", "{with_restart}");
    }
}

#[test]
fn editor_save_yields_only_new_lines() {
    for (with_restart, backup) in [(false, None), (true, None), (false, Some("app.log~")), (true, Some("app.log~"))] {
        let mut log = LogFixture::new("1\n2\n");
        assert_eq!(log.read(), "1 2");
        append(&log.sibling("new"), "1\n2\n3\n");
        if let Some(backup) = backup {
            log.rename("app.log", backup);
        }
        log.rename("new", "app.log");
        if with_restart {
            log.restart();
        }
        assert_eq!(log.read(), "3", "{with_restart} {backup:?}");
        // Save in place, with a poll while the file is empty.
        if let Some(backup) = backup {
            fs::remove_file(log.sibling(backup)).expect("remove");
            fs::copy(&log.path, log.sibling(backup)).expect("copy");
        }
        fs::write(&log.path, "").expect("write");
        assert_eq!(log.read(), "");
        fs::write(&log.path, "1\n2").expect("write");
        assert_eq!(log.read(), "", "the save may still be in progress");
        fs::write(&log.path, "1\n2\n3\n4\n").expect("write");
        assert_eq!(log.read(), "4", "{with_restart} {backup:?}");
    }
}

#[test]
fn hard_link_in_other_directory_is_not_a_rotation() {
    let mut log = LogFixture::new("1\n2\n");
    assert_eq!(log.read(), "1 2");
    fs::create_dir(log.sibling("snapshot")).expect("create");
    fs::hard_link(&log.path, log.sibling("snapshot/app.log")).expect("link");
    append(&log.sibling("new"), "1\n2\n3\n");
    log.rename("new", "app.log");
    assert_eq!(log.read(), "3");
}

#[test]
fn deleted_file_is_closed_once_idle() {
    let mut log = LogFixture::new("1\n");
    let mut program = File::options().append(true).open(&log.path).expect("open");
    assert_eq!(log.read(), "1");
    fs::remove_file(&log.path).expect("remove");
    assert_eq!(log.read(), "");
    log.advance(ROTATED_FILE_WAIT - Duration::from_secs(1));
    program.write_all(b"2\n").expect("write");
    assert_eq!(log.read(), "2");
    log.advance(ROTATED_FILE_WAIT - Duration::from_secs(1));
    assert_eq!(log.read(), "");
    assert!(log.follower.is_open());
    log.advance(Duration::from_secs(1));
    assert_eq!(log.read(), "");
    assert!(!log.follower.is_open());
    log.append("3\n");
    assert_eq!(log.read(), "3");
}

#[test]
fn unreadable_previous_file_is_dropped() {
    for (is_current, lines) in [(false, "2"), (true, "1 2")] {
        let mut log = LogFixture::new("1\n");
        assert_eq!(log.read(), "1");
        let (reader, last_grew_at) = (stale_reader(), log.now);
        if is_current {
            log.follower.current = Some(CurrentFile { reader, is_copy: false, is_new: false, last_grew_at });
        } else {
            log.follower.rotated.push(RotatedFile { reader, last_grew_at });
        }
        log.append("2\n");
        assert_eq!(log.read(), lines, "{is_current}");
    }
}

#[test]
fn new_file_may_be_briefly_unreadable() {
    let mut log = LogFixture::new("1\n");
    assert_eq!(log.read(), "1");
    log.rename("app.log", "app.log.1");
    log.append("2\n");
    fs::set_permissions(&log.path, fs::Permissions::from_mode(0o000)).expect("set permissions");
    if File::open(&log.path).is_err() {
        // This part is skipped for root, which can read any file.
        assert_eq!(log.read(), "");
        log.advance(SETTLE_TIME);
        assert!(log.follower.read(log.now).is_err());
    }
    fs::set_permissions(&log.path, fs::Permissions::from_mode(0o600)).expect("set permissions");
    assert_eq!(log.read(), "2");
}

#[test]
fn closing_frees_buffered_head() {
    let mut log = LogFixture::new(&"1\n".repeat(600));
    assert!(!log.read().is_empty());
    log.follower.close();
    assert!(log.follower.checkpoint.head.is_empty());
    log.append("2\n");
    assert_eq!(log.read(), "2");
}

#[test]
fn rewritten_file_is_read_from_start() {
    for with_restart in [false, true] {
        let mut log = LogFixture::new("1\n2\n3\n");
        assert_eq!(log.read(), "1 2 3");
        for text in ["a\nb\nc\n", "a\nx\ny\nz\n", "b\n"] {
            // Alternate between rewriting in place, with various lengths, and replacing the file. A rewrite of the same
            // length is only detectable by its timestamp.
            log.wait_for_new_timestamp();
            fs::write(&log.path, text).expect("write");
            if with_restart {
                log.restart();
            }
            let first = log.read();
            log.advance(SETTLE_TIME);
            let expected = text.trim_end().replace('\n', " ");
            assert_eq!(format!("{first}{}", log.read()), expected, "{with_restart}");
            append(&log.sibling("new"), "n\n");
            log.rename("new", "app.log");
            let first = log.read();
            log.advance(SETTLE_TIME);
            assert_eq!(format!("{first}{}", log.read()), "n", "{with_restart}");
        }
    }
}

#[test]
fn unterminated_last_line_is_sent_after_timeout() {
    let timeout = TIMEOUT;
    for with_restart in [false, true] {
        let mut log = LogFixture::with(
            "1\n2",
            FollowOptions { incomplete_line_timeout: Some(timeout), ..FollowOptions::default() },
        );
        assert_eq!(log.read(), "1");
        log.advance(timeout - Duration::from_millis(1));
        assert_eq!(log.read(), "");
        log.append("2");
        log.advance(Duration::from_millis(1));
        assert_eq!(log.read(), "", "growth should restart the timeout");
        log.advance(timeout);
        assert_eq!(log.read(), "22");
        log.advance(timeout);
        assert_eq!(log.read(), "");
        if with_restart {
            log.restart();
        }
        log.append("\n3\n");
        assert_eq!(log.read(), "3", "the late terminator should not produce a line: {with_restart}");
    }
}

#[test]
fn last_line_of_an_old_file_is_sent_at_once() {
    let mut log = LogFixture::with("1\n2", with_timeout());
    assert_eq!(log.read(), "1");
    assert!(log.follower.idle_stat().is_none(), "the watcher would not notice the timeout");

    make_old(&log.path);
    log.restart();
    assert_eq!(log.read(), "2");
    assert!(log.follower.idle_stat().is_some());
}

#[test]
fn line_that_grows_after_it_was_sent_is_sent_again_whole() {
    let long = "x".repeat(2 * BLOCK_BYTES);

    for (earlier, start) in [("", "a"), ("\u{feff}", "a"), ("\0\0", "a"), ("1\r\n", "a"), ("1\n", &*long)] {
        for with_restart in [false, true] {
            let mut log = LogFixture::with(earlier, with_timeout());
            log.read();

            let mut line = String::new();
            for part in [start, "b"] {
                line += part;
                log.append(part);
                assert_eq!(log.read(), "");
                log.advance(TIMEOUT);
                assert!(log.read() == line, "{earlier:?} {with_restart}");
                if with_restart {
                    log.restart();
                }
            }

            log.append("c\n2\n");
            assert!(log.read() == format!("{line}c 2"), "{earlier:?} {with_restart}");
            log.restart();
            assert_eq!(log.read(), "");
        }
    }
}

#[test]
fn line_that_rests_within_a_character_waits_with_a_notice() {
    let mut log = LogFixture::with("", with_timeout());
    fs::write(&log.path, b"caf\xc3").unwrap();
    make_old(&log.path);

    assert_eq!(log.read(), "");
    assert!(log.follower.take_incidents()[0].message.contains("file.charset"));

    File::options().append(true).open(&log.path).unwrap().write_all(b"\xa9\n").unwrap();
    assert_eq!(log.read(), "café");
}

#[test]
fn last_line_is_sent_however_its_file_leaves_the_path() {
    for departure in ["rename", "remove", "copytruncate"] {
        let mut log = LogFixture::with("1\n2", with_timeout());
        assert_eq!(log.read(), "1");

        match departure {
            "rename" => log.rename("app.log", "app.log.1"),
            "remove" => fs::remove_file(&log.path).unwrap(),
            _ => _ = fs::copy(&log.path, log.sibling("app.log.1")).unwrap(),
        }
        if departure != "remove" {
            fs::write(&log.path, "").unwrap();
        }

        let first = log.read();
        log.advance(TIMEOUT);
        assert_eq!(first + &log.read(), "2", "{departure}");
    }
}

#[test]
fn last_line_growing_between_stat_and_read_is_not_split() {
    let options = FollowOptions { incomplete_line_timeout: Some(Duration::ZERO), ..FollowOptions::default() };
    let mut log = LogFixture::with("", options);
    assert_eq!(log.read(), "");
    log.append("1");
    let metadata = fs::metadata(&log.path).expect("file should exist");
    log.append("2");
    assert!(log.follower.read_current(Some(&metadata), log.now).expect("read should succeed").is_empty());
    log.append("3\n");
    assert_eq!(log.read(), "123");
}

/// Excel's Macintosh CSV format terminates lines with `\r` alone.
#[test]
fn last_line_ending_in_cr_is_sent_immediately() {
    for with_restart in [false, true] {
        let mut log = LogFixture::new("1\r2\r");
        assert_eq!(log.read(), "1 2");
        if with_restart {
            log.restart();
        }
        log.append("\n3\r");
        assert_eq!(log.read(), "3", "CR followed by LF is a single terminator: {with_restart}");
        log.rename("app.log", "app.log.1");
        log.append("");
        append(&log.sibling("app.log.1"), "4\r");
        assert_eq!(log.read(), "4", "{with_restart}");
    }
}

#[test]
fn manually_set_position_is_honoured() {
    let mut log = LogFixture::new("1\n2\n3\n");
    assert_eq!(log.read(), "1 2 3");
    let offset = log.offset.as_deref().expect("an offset").clone();
    for (position, lines) in [(2i64, "2 3"), (4, "3"), (0, "1 2 3")] {
        log.offset = Some(Arc::new(offset.clone().with("position", position)));
        log.restart();
        assert_eq!(log.read(), lines);
    }
}

#[test]
fn resumes_from_java_and_version_0_1_offsets() {
    let mut log = LogFixture::new("1\n2\n3\n");
    log.offset = Some(Arc::new(FieldMap::new().with("position", 2i64)));
    log.restart();
    assert_eq!(log.read(), "2 3");
    assert_eq!(
        log.offset.as_ref().and_then(|offset| offset.get("position")?.as_i64()),
        Some(6),
        "the position should stay readable by Java"
    );
    // Java read this UTF-16 file as UTF-8 and stored a position in the middle of the line terminator.
    let options = FollowOptions { charset: Charset::Utf16 { big_endian: false }, ..FollowOptions::default() };
    let mut log = LogFixture::with("1\0\n\x002\0\n\0", options);
    log.offset = Some(Arc::new(FieldMap::new().with("position", 3i64)));
    log.restart();
    assert_eq!(log.read(), "2");
}

#[test]
fn non_text_file_error_names_the_format() {
    for (start, word) in [(&b"\x1f\x8b\x08\0"[..], "gzip"), (b"PK\x03\x04", "zip")] {
        let mut log = LogFixture::new("");
        fs::write(&log.path, start).expect("write");
        let error = log.follower.read(log.now).err().expect("read should fail");
        assert!(matches!(error, FollowError::Unreadable(_)));
        let message = ConnectError::from(error).to_string();
        assert!(message.contains("app.log") && message.contains(word), "{message}");
    }
    let timeout = TIMEOUT;
    let mut log = LogFixture::with(
        "PK\x03\x04",
        FollowOptions { incomplete_line_timeout: Some(timeout), ..FollowOptions::default() },
    );
    assert!(log.follower.read(log.now).is_err());
    log.advance(timeout);
    assert!(log.follower.read(log.now).is_ok(), "the file should not be retried on every poll");
}
