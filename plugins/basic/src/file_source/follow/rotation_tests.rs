//! Tests that compressed rotations lose and repeat no lines, and that every remaining loss is reported.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::tests::{LogFixture, TIMEOUT, append, with_timeout};
use super::*;

type Compressor = fn(&[u8]) -> Vec<u8>;

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn gzip_members(content: &[u8]) -> Vec<u8> {
    content.chunks(3).flat_map(gzip).chain(gzip(b"")).collect()
}

fn zstandard(content: &[u8]) -> Vec<u8> {
    zstd::encode_all(content, 1).unwrap()
}

fn xz(_: &[u8]) -> Vec<u8> {
    b"\xfd7zXZ\0".to_vec()
}

fn numbered_lines(count: usize) -> String {
    (0..count).map(|number| format!("{number:099}\n")).collect()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Tool {
    Compress,
    DelayCompress,
    DateExt,
    CopyTruncate,
    Kubelet,
    Logback,
    Log4j,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Task {
    Running,
    Restarting,
    Paused,
    Stopped,
}

impl LogFixture {
    /// Reads once, and stores the offsets as a task would.
    fn poll(&mut self) -> Vec<String> {
        let batch = self.follower.read(self.now).unwrap();
        if let Some(reached) = self.follower.take_reached(&batch) {
            self.offset = Some(Arc::new(reached.offset));
        }

        let mut lines = Vec::new();
        for (line, offset) in batch {
            lines.push(line.to_string());
            self.offset = Some(offset);
        }
        lines
    }

    fn drain(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for _ in 0..12 {
            lines.extend(self.poll());
            while self.follower.has_more() {
                lines.extend(self.poll());
            }
            self.advance(SETTLE_TIME);
        }
        lines
    }

    /// Omits the notice that accompanies every copy-and-truncate rotation.
    fn incidents(&mut self) -> String {
        let is_routine = |it: &Incident| it.kind == IncidentKind::PossibleLoss && it.message.contains("copytruncate");
        let incidents = self.follower.take_incidents().into_iter().filter(|incident| !is_routine(incident));

        incidents.map(|incident| incident.message).collect()
    }

    fn resume(&mut self, task: Task) {
        match task {
            Task::Running => {}
            Task::Paused => self.advance(2 * MAX_CHECK_GAP),
            Task::Restarting | Task::Stopped => self.restart(),
        }
    }

    fn set_modified(&self, name: &str, time: SystemTime) {
        File::open(self.sibling(name)).unwrap().set_modified(time).unwrap();
    }

    /// Replaces a file, if it exists, with its compressed form.
    fn compress(&self, name: &str, compressor: Compressor, keeps_time: bool) {
        let Ok(content) = fs::read(self.sibling(name)) else { return };
        let compressed = format!("{name}.gz");

        fs::write(self.sibling(&compressed), compressor(&content)).unwrap();
        if keeps_time {
            self.set_modified(&compressed, fs::metadata(self.sibling(name)).unwrap().modified().unwrap());
        }
        fs::remove_file(self.sibling(name)).unwrap();
    }

    fn rotate(&self, tool: Tool, round: usize, compressor: Compressor) {
        let name = |round: usize| match tool {
            Tool::Compress | Tool::DelayCompress | Tool::CopyTruncate => "app.log.1".to_owned(),
            Tool::DateExt => format!("app.log-2026120{round}"),
            Tool::Kubelet => format!("app.log.20261201-10100{round}"),
            Tool::Logback => format!("app-2026-12-01.{}.log", round + 7),
            Tool::Log4j => format!("app.{round}.log"),
        };
        let keeps_time = !matches!(tool, Tool::Kubelet | Tool::Logback | Tool::Log4j);
        let is_delayed = matches!(tool, Tool::DelayCompress | Tool::Kubelet);

        self.wait_for_new_timestamp();
        if is_delayed {
            self.compress(&name(round - 1), compressor, keeps_time);
        }
        for number in (1..round).rev().filter(|number| self.sibling(&format!("app.log.{number}.gz")).exists()) {
            self.rename(&format!("app.log.{number}.gz"), &format!("app.log.{}.gz", number + 1));
        }

        if tool == Tool::CopyTruncate {
            fs::copy(&self.path, self.sibling(&name(round))).unwrap();
        } else {
            self.rename("app.log", &name(round));
        }
        fs::write(&self.path, "").unwrap();

        if !is_delayed {
            self.compress(&name(round), compressor, keeps_time);
        }
        self.wait_for_new_timestamp();
    }
}

#[test]
fn every_line_arrives_once_across_compressing_rotations() {
    use Tool::*;

    let compressors: [Compressor; 3] = [gzip, gzip_members, zstandard];
    for tool in [Compress, DelayCompress, DateExt, CopyTruncate, Kubelet, Logback, Log4j] {
        for task in [Task::Running, Task::Restarting, Task::Paused, Task::Stopped] {
            for first in ["", "first\n"] {
                let case = format!("{tool:?} {task:?} {first:?}");
                let mut log = LogFixture::new("older\n");
                log.rotate(tool, 1, gzip);
                // A version that is written just as an empty log is opened would count as unread.
                std::thread::sleep(Duration::from_millis(if first.is_empty() { 25 } else { 0 }));
                log.append(first);
                let mut lines = log.drain();

                for (round, compressor) in (2..).zip(compressors) {
                    log.wait_for_new_timestamp();
                    log.append(&format!("line{round}\n"));
                    log.rotate(tool, round, compressor);

                    if matches!(task, Task::Running | Task::Restarting) {
                        log.resume(task);
                        lines.extend(log.drain());
                        assert_eq!(log.incidents(), "", "{case}");
                    }
                }

                log.append("last\n");
                log.resume(task);
                lines.extend(log.drain());

                // Until the first line is read, an older file that gets a new modification time counts as unread.
                if tool == Kubelet && first.is_empty() && matches!(task, Task::Restarting | Task::Stopped) {
                    assert_eq!(lines.remove(0), "older", "{case}");
                }
                assert_eq!(lines.join("\n"), format!("{first}line2\nline3\nline4\nlast"), "{case}");
                assert_eq!(log.incidents(), "", "{case}");

                log.restart();
                assert!(log.drain().is_empty(), "{case}");
            }
        }
    }
}

#[test]
fn offset_of_version_0_4_resumes_in_compressed_file() {
    let mut log = LogFixture::new("1\n2\n3");
    let fingerprint = super::super::checkpoint::file_fingerprint(fs::metadata(&log.path).unwrap().ino(), b"1\n");
    log.offset = Some(Arc::new(FieldMap::new().with("position", 2i64).with("private.file", fingerprint)));

    log.rotate(Tool::Compress, 1, gzip);
    log.append("4\n");
    log.rotate(Tool::Compress, 2, gzip);
    log.restart();

    assert_eq!(log.drain(), ["2", "3", "4"]);
}

#[test]
fn compressed_files_with_the_same_header_are_distinguished() {
    let mut log = LogFixture::new("time\nolder\n");
    log.rotate(Tool::DelayCompress, 1, gzip);
    log.append("time\n");
    assert_eq!(log.drain(), ["time"]);

    for round in 2..5 {
        log.append(&format!("{round}\n"));
        log.rotate(Tool::DelayCompress, round, gzip);
        log.append("time\n");
    }
    log.restart();

    assert_eq!(log.drain().join(" "), "2 time 3 time 4 time");
}

#[test]
fn late_lines_are_read_from_compressed_file() {
    for new in ["", "new\n"] {
        let mut log = LogFixture::new("1\n");
        log.drain();
        log.rotate(Tool::DelayCompress, 1, gzip);
        log.append(new);
        log.drain();

        log.append("2\n");
        log.wait_for_new_timestamp();
        append(&log.sibling("app.log.1"), "late\n");
        log.rotate(Tool::DelayCompress, 2, gzip);
        log.restart();

        assert_eq!(log.drain(), ["late", "2"]);
    }
}

#[test]
fn restart_resumes_in_the_middle_of_a_compressed_file() {
    let text = numbered_lines(50_000);
    let mut log = LogFixture::new("");
    log.drain();
    log.append(&text);
    log.rotate(Tool::Compress, 1, zstandard);
    log.restart();

    let mut lines: Vec<String> = (0..18).flat_map(|_| log.poll()).collect();
    assert!((45_000..50_000).contains(&lines.len()), "{}", lines.len());

    log.append("last\n");
    log.rotate(Tool::Compress, 2, gzip);
    log.restart();
    assert!(log.poll().is_empty() && log.follower.has_more(), "one read should skip only a part");

    lines.extend(log.drain());
    assert!(lines.join("\n") == text + "last");
}

#[test]
fn file_that_is_being_compressed_is_read_once() {
    let text = numbered_lines(5000);
    let compressed = gzip(text.as_bytes());

    for has_original in [false, true] {
        let mut log = LogFixture::new(&text[..100]);
        let mut lines = log.drain();
        log.append(&text[100..]);
        log.rotate(Tool::DelayCompress, 1, gzip);
        log.append("last\n");
        if !has_original {
            fs::remove_file(log.sibling("app.log.1")).unwrap();
        }
        log.restart();

        for length in [0, 12, compressed.len() / 2, compressed.len() - 3, compressed.len()] {
            fs::write(log.sibling("app.log.1.gz"), &compressed[..length]).unwrap();
            lines.extend(log.drain());
        }

        assert!(lines.join("\n") == format!("{text}last"), "{has_original}");
        assert_eq!(log.incidents(), "");
    }
}

#[test]
fn damaged_or_enormous_file_is_reported_and_skipped() {
    let valid = gzip(numbered_lines(5000).as_bytes());
    let wrong_checksum = [&valid[..valid.len() - 8], &[0; 8]].concat();
    let endless_line = zstandard(&[b'x'; 4096]).repeat(1 << 18);
    let ten_gibibytes = zstandard(&vec![0; 1 << 20]).repeat(10 << 10);

    for (content, reason) in [
        (valid[..valid.len() / 2].to_vec(), "it is truncated"),
        (wrong_checksum, "checksum"),
        (xz(b""), "neither a gzip nor a Zstandard file"),
        (gzip(b"%PDF-1.7"), "it is a PDF"),
        (endless_line, "a line is longer than"),
        (ten_gibibytes, "expands to more than"),
        // The header of this frame asks for a window of 128 MiB.
        (b"\x28\xb5\x2f\xfd\0\x88\0\0\0".to_vec(), "too much memory"),
    ] {
        let mut log = LogFixture::new("first\n");
        log.drain();
        log.rotate(Tool::DateExt, 1, gzip);
        fs::write(log.sibling("app.log-20261202.gz"), content).unwrap();
        log.set_modified("app.log-20261202.gz", SystemTime::now() - Duration::from_secs(60));
        log.append("last\n");
        log.restart();

        let mut lines = log.drain();
        assert_eq!(lines.pop().as_deref(), Some("last"), "{reason}");
        assert!(lines.iter().all(|line| line.len() == 99), "no line should be cut: {reason}");

        let incidents = log.incidents();
        assert!(incidents.contains("app.log-20261202.gz") && incidents.contains(reason), "{reason}: {incidents}");
    }
}

#[test]
fn unsupported_format_is_reported_only_if_lines_may_be_lost() {
    for tool in [Tool::Compress, Tool::CopyTruncate, Tool::Logback] {
        for task in [Task::Running, Task::Paused, Task::Stopped] {
            let mut log = LogFixture::new("first\n");
            log.drain();

            for round in 1..3 {
                log.rotate(tool, round, xz);
                if task == Task::Running {
                    log.drain();
                }
                log.append(&format!("{round}\n"));
                if task == Task::Running {
                    assert_eq!(log.drain(), [round.to_string()]);
                }
            }
            log.resume(task);
            log.drain();

            let incidents = log.incidents();
            assert_eq!(incidents.is_empty(), task == Task::Running, "{tool:?} {task:?} {incidents}");
        }
    }
}

#[test]
fn expired_file_is_reported_and_its_successors_are_read() {
    for task in [Task::Paused, Task::Stopped] {
        let mut log = LogFixture::new("0\n");
        log.drain();

        for round in 1..5 {
            log.rotate(Tool::DelayCompress, round, gzip);
            log.append(&format!("{round}\n"));
        }
        for name in ["app.log.3.gz", "app.log.4.gz"] {
            fs::remove_file(log.sibling(name)).unwrap();
        }
        log.resume(task);

        assert_eq!(log.drain(), ["2", "3", "4"], "{task:?}");
        assert_eq!(log.follower.incidents[0].kind, IncidentKind::Loss, "{task:?}");
        assert!(log.incidents().contains("after byte 2 may be lost"), "{task:?}");
    }
}

#[test]
fn expiry_of_a_file_that_was_empty_is_reported() {
    let mut log = LogFixture::new("0\n");
    log.drain();
    log.rotate(Tool::Compress, 1, gzip);
    log.drain();

    for round in 2..5 {
        log.append(&format!("{round}\n"));
        log.rotate(Tool::Compress, round, gzip);
    }
    for name in ["app.log.3.gz", "app.log.4.gz"] {
        fs::remove_file(log.sibling(name)).unwrap();
    }
    log.restart();

    assert_eq!(log.drain(), ["3", "4"]);
    assert!(log.incidents().contains("may be lost"));
}

#[test]
fn leftover_plain_file_does_not_hide_an_archive() {
    let mut log = LogFixture::new("");
    append(&log.sibling("app.log.2"), "stale\n");
    log.wait_for_new_timestamp();
    log.append("0\n");
    log.drain();

    for round in 1..4 {
        log.rotate(Tool::Compress, round, gzip);
        log.append(&format!("{round}\n"));
    }
    log.restart();

    assert_eq!(log.drain(), ["1", "2", "3"]);
}

#[test]
fn archives_of_a_replaced_file_are_not_sent() {
    let old = numbered_lines(20);

    for (name, archive, new) in [
        ("app-2026-12-21.log", b"new\n".to_vec(), "new\n".to_owned()),
        ("app.log.1.gz", gzip(old.as_bytes()), format!("{old}new\n")),
    ] {
        let mut log = LogFixture::new(&old);
        log.drain();
        log.wait_for_new_timestamp();

        append(&log.sibling("next"), &new);
        fs::write(log.sibling(name), archive).unwrap();
        log.rename("next", "app.log");

        assert_eq!(log.drain(), ["new"], "{name}");
    }
}

#[test]
fn compressed_copy_is_a_backup_if_the_file_continues_it_and_is_long() {
    for task in [Task::Running, Task::Paused, Task::Stopped] {
        for (old, expected) in [("ok\n".to_owned(), &["ok", "new"][..]), (numbered_lines(1000), &["new"])] {
            let mut log = LogFixture::new(&old);
            log.drain();

            fs::write(log.sibling("app.log.1.gz"), gzip(old.as_bytes())).unwrap();
            log.wait_for_new_timestamp();
            append(&log.sibling("next"), &format!("{old}new\n"));
            log.rename("next", "app.log");
            log.resume(task);
            assert_eq!(log.drain(), expected, "{task:?}");

            log.restart();
            assert!(log.drain().is_empty(), "{task:?}");
        }
    }
}

#[test]
fn short_backup_that_counts_as_a_rotation_is_reported() {
    let short = numbered_lines(2);
    let long = numbered_lines(1000);

    for task in [Task::Running, Task::Paused, Task::Stopped] {
        for (old, kept, is_reported) in [(&short, &*short, true), (&short, &short[..100], false), (&long, &long, false)]
        {
            let mut log = LogFixture::new(old);
            log.drain();

            fs::write(log.sibling("app.log-20261201.gz"), gzip(old.as_bytes())).unwrap();
            log.wait_for_new_timestamp();
            append(&log.sibling("next"), &format!("{kept}new\n"));
            log.rename("next", "app.log");
            log.resume(task);
            log.drain();

            let kinds: Vec<_> = log.follower.incidents.iter().map(|incident| incident.kind).collect();
            assert_eq!(kinds, Vec::from_iter(is_reported.then_some(IncidentKind::PossibleRepeat)), "{task:?}");

            let message = log.incidents();
            let names_both = message.contains("app.log starts") && message.contains("app.log-20261201.gz");
            assert_eq!(names_both, is_reported, "{task:?}: {message}");
        }
    }
}

#[test]
fn dated_file_beside_an_empty_log_is_not_sent() {
    for task in [Task::Running, Task::Stopped] {
        let mut log = LogFixture::new("");
        log.drain();
        log.wait_for_new_timestamp();

        append(&log.sibling("app-2026-12-01.log"), "unrelated\n");
        log.append("own\n");
        log.resume(task);

        assert_eq!(log.drain(), ["own"], "{task:?}");
    }
}

#[test]
fn replacement_of_a_file_is_a_loss_unless_it_could_be_read_to_its_end() {
    for (task, expected) in [(Task::Paused, IncidentKind::PossibleLoss), (Task::Stopped, IncidentKind::Loss)] {
        let mut log = LogFixture::new("1\n");
        log.drain();

        append(&log.sibling("next"), "2\n3\n");
        log.rename("next", "app.log");
        log.resume(task);
        assert_eq!(log.drain(), ["2", "3"], "{task:?}");

        let kinds: Vec<_> = log.follower.incidents.iter().map(|incident| incident.kind).collect();
        assert_eq!(kinds, [expected], "{task:?}");
    }
}

#[test]
fn stored_offset_is_not_rewritten_without_a_new_line() {
    let mut log = LogFixture::new("1\n");
    log.offset = Some(Arc::new(FieldMap::new().with("position", 2i64)));
    log.restart();
    let stored = log.offset.clone();

    assert!(log.drain().is_empty());

    assert_eq!(log.offset, stored);
}

#[test]
fn unread_version_that_starts_like_the_new_file_is_read() {
    let header = numbered_lines(20);

    for (tool, old, new) in [(Tool::CopyTruncate, "old\n", "new\n"), (Tool::Compress, "same\n", "same\n")] {
        let mut log = LogFixture::new("");
        log.drain();
        log.append(&format!("{header}{old}"));
        log.rotate(tool, 1, gzip);
        log.append(&format!("{header}{new}"));
        log.restart();

        assert_eq!(log.drain().len(), 42, "{tool:?}");
    }
}

#[test]
fn file_that_was_rotated_without_a_successor_is_handed_over() {
    let mut log = LogFixture::new("1\n");
    log.drain();
    log.append("2\n");
    log.rename("app.log", "app.log.1");

    let next = FileFollower::new(log.path.clone(), log.offset.as_deref(), FollowOptions::default(), log.now).unwrap();
    let files = log.follower.deleted_files();
    assert_eq!(files.len(), 1);

    log.follower = next.inherit(files);
    assert_eq!(log.drain(), ["2"]);
}

#[test]
fn long_line_is_located_in_its_rotated_file() {
    let mut log = LogFixture::with("1\n", FollowOptions { max_line_bytes: Some(1), ..FollowOptions::default() });
    log.drain();
    log.rotate(Tool::DelayCompress, 1, gzip);
    log.drain();
    append(&log.sibling("app.log.1"), &("x".repeat(1 << 20) + "\n"));

    assert!(log.follower.read(log.now).is_err());
    assert!(log.follower.read_error().unwrap().contains("at byte 2 of a rotated version"));
}

#[test]
fn line_limit_ignores_bytes_that_are_not_sent() {
    let longest = "x".repeat(1 << 20);
    let options = FollowOptions { max_line_bytes: Some(longest.len()), ..FollowOptions::default() };
    let mut log = LogFixture::with(&format!("1\n\u{feff}{longest}\r\n{longest}unterminated"), options);
    assert_eq!(log.drain().len(), 2);

    log.rotate(Tool::DelayCompress, 1, gzip);
    log.append("2\n");
    assert_eq!(log.drain(), ["2"]);
}

#[test]
fn long_line_in_a_compressed_file_does_not_stop_later_versions() {
    let mut log = LogFixture::with("1\n", FollowOptions { max_line_bytes: Some(1), ..FollowOptions::default() });
    log.drain();
    log.append(&format!("2\n{}\n", "x".repeat(1 << 20)));
    log.rotate(Tool::Compress, 1, gzip);
    log.append("3\n");
    log.restart();

    assert_eq!(log.drain(), ["2", "3"]);
    assert!(log.incidents().contains("app.log.1.gz from byte 4"));
}

#[test]
fn dropped_last_line_is_reported() {
    let mut log = LogFixture::new("1\n2");
    log.drain();
    log.rotate(Tool::DelayCompress, 1, gzip);
    log.drain();

    log.advance(ROTATED_FILE_WAIT);
    log.drain();
    assert!(log.incidents().contains("unterminated last line"));
}

#[test]
fn name_of_a_fully_read_file_can_be_reused() {
    let mut log = LogFixture::new("1\n");
    log.drain();
    fs::remove_file(&log.path).unwrap();
    log.drain();

    log.append("2\n");
    log.restart();

    assert_eq!(log.drain(), ["2"]);
    assert_eq!(log.incidents(), "");
}

#[test]
fn line_that_grew_before_its_file_was_compressed_is_sent_again_whole() {
    let mut log = LogFixture::with("1\na", with_timeout());
    log.drain();
    log.advance(TIMEOUT);
    assert_eq!(log.drain(), ["a"]);

    log.append("b\n2\n");
    log.rotate(Tool::Compress, 1, gzip);
    log.restart();

    assert_eq!(log.drain(), ["ab", "2"]);
}

#[test]
fn files_that_were_rotated_into_a_subdirectory_are_read() {
    for tool in [Tool::Compress, Tool::DelayCompress, Tool::CopyTruncate] {
        let mut log = LogFixture::new("0\n");
        log.drain();
        for directory in ["old", "other"] {
            fs::create_dir(log.sibling(directory)).unwrap();
        }
        append(&log.sibling("other/app.log"), "");
        append(&log.sibling("other/app.log.1"), "0\nunrelated\n");

        for round in 1..3 {
            log.append(&format!("{round}\n"));
            log.rotate(tool, round, gzip);
        }
        log.append("3\n");
        for name in ["app.log.1", "app.log.1.gz", "app.log.2.gz"] {
            _ = fs::rename(log.sibling(name), log.sibling("old").join(name));
        }
        log.restart();

        assert_eq!(log.drain(), ["1", "2", "3"], "{tool:?}");
        assert_eq!(log.incidents(), "", "{tool:?}");
    }
}

#[test]
fn copytruncate_is_a_loss_if_the_writer_was_busy_between_its_steps() {
    for (written_between, expected) in [("", IncidentKind::PossibleLoss), ("2\n", IncidentKind::Loss)] {
        let mut log = LogFixture::new(&numbered_lines(20));
        fs::copy(&log.path, log.sibling("app.log.1")).unwrap();
        log.append(written_between);
        log.drain();

        fs::write(&log.path, "3\n").unwrap();
        assert_eq!(log.drain(), ["3"]);

        let kinds: Vec<_> = log.follower.incidents.iter().map(|incident| incident.kind).collect();
        assert_eq!(kinds, [expected]);
    }
}
