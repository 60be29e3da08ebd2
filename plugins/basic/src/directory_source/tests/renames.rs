//! Tests that each line is sent once while files move between names that the pattern matches.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use super::*;
use crate::file_source::checkpoint::file_fingerprint;
use crate::file_source::follow::ROTATED_FILE_WAIT;
use crate::file_source::incidents::IncidentKind;

/// The tasks of a connector, with a fake clock.
struct Logs {
    directory: tempfile::TempDir,
    offsets: MemoryOffsets,
    tasks: Vec<DirectorySourceTask>,
    now: Instant,
}

impl Logs {
    fn new() -> Logs {
        let directory = tempfile::tempdir().unwrap();

        Logs { directory, offsets: MemoryOffsets::default(), tasks: Vec::new(), now: Instant::now() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn append(&self, name: &str, text: &str) {
        let mut file = fs::File::options().append(true).create(true).open(self.path(name)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// Keeps three numbered versions of `app.log`, as logrotate does.
    fn rotate(&self, truncates: bool) {
        for number in [2, 1].into_iter().filter(|number| self.path(&format!("app.log.{number}")).exists()) {
            self.rename(&format!("app.log.{number}"), &format!("app.log.{}", number + 1));
        }

        match truncates {
            true => _ = fs::copy(self.path("app.log"), self.path("app.log.1")).unwrap(),
            false => self.rename("app.log", "app.log.1"),
        }
        fs::write(self.path("app.log"), "").unwrap();
    }

    /// Starts new tasks for the names that exist now.
    async fn restart(&mut self) {
        let (mut connector, _) = start_connector(self.directory.path(), &[]).await;

        self.tasks.clear();
        for config in connector.task_configs(3).await.unwrap() {
            let mut task = DirectorySourceTask::default();
            task.initialize(SourceTaskContext::new(Arc::new(self.offsets.clone()))).await.unwrap();
            task.start(config).await.unwrap();
            self.tasks.push(task);
        }
    }

    /// Reads for some seconds, and commits. Returns the lines of each name, as in `a.log: 1 2`.
    fn read(&mut self) -> String {
        let mut lines: BTreeMap<String, String> = BTreeMap::new();

        for _ in 0..10 {
            self.now += Duration::from_millis(500);

            for running in self.tasks.iter().flat_map(|task| &task.running) {
                let mut files = running.files.lock();
                let batches = files.read(self.now).unwrap();
                for (index, reached) in std::mem::take(&mut files.reached) {
                    self.offsets.set(running.partitions[index].clone(), Arc::new(reached.offset));
                }

                for (index, batch) in batches {
                    let path = running.keys[index].value.to_string();
                    for (line, offset) in batch {
                        *lines.entry(path.rsplit('/').next().unwrap().to_owned()).or_default() += &format!(" {line}");
                        self.offsets.set(running.partitions[index].clone(), offset);
                    }
                }
                assert!(files.incidents.iter().all(|it| it.kind != IncidentKind::Loss), "{:?}", files.incidents);
            }
        }

        lines.iter().map(|(name, lines)| format!("{name}:{lines}")).collect::<Vec<_>>().join(", ")
    }

    /// Lets the followers release the rotated files.
    fn wait_for_release(&mut self) {
        self.now += ROTATED_FILE_WAIT;
        assert_eq!(self.read(), "");
    }
}

#[tokio::test]
async fn rotations_repeat_no_lines() {
    for truncates in [false, true] {
        for (is_stopped, is_released) in [(false, false), (false, true), (true, false), (true, true)] {
            let case = format!("truncates: {truncates}, stopped: {is_stopped}, released: {is_released}");
            let mut logs = Logs::new();
            logs.append("app.log.1", "history\n");
            logs.append("app.log", "new0\n");
            logs.restart().await;
            assert_eq!(logs.read(), "app.log: new0, app.log.1: history", "{case}");

            for round in 1..6 {
                logs.append("app.log", &format!("unread{round}\n"));
                logs.rotate(truncates);
                logs.append("app.log", &format!("new{round}\n"));

                if is_stopped {
                    logs.restart().await;
                }
                assert_eq!(logs.read(), format!("app.log: unread{round} new{round}"), "{case}");

                if is_released {
                    logs.wait_for_release();
                }
                // The first two rotations add a name.
                if round <= 2 {
                    logs.restart().await;
                    assert_eq!(logs.read(), "", "{case}");
                }
            }

            logs.restart().await;
            assert_eq!(logs.read(), "", "{case}");
            logs.wait_for_release();

            logs.append("app.log.2", "appended\n");
            assert_eq!(logs.read(), "app.log.2: appended", "{case}");
        }
    }
}

#[tokio::test]
async fn late_lines_keep_their_key_until_the_file_is_released() {
    let mut logs = Logs::new();
    logs.append("app.log", "1\n");
    logs.restart().await;
    logs.read();
    logs.rename("app.log", "app-2026-12-01.log");
    logs.append("app.log", "a\n");
    logs.restart().await;

    logs.append("app-2026-12-01.log", "2\n");
    assert_eq!(logs.read(), "app.log: 2 a");

    logs.wait_for_release();
    logs.append("app-2026-12-01.log", "3\n");
    assert_eq!(logs.read(), "app-2026-12-01.log: 3");
}

#[tokio::test]
async fn file_continues_under_any_new_name() {
    for (new_name, has_successor) in [("b.csv", false), ("b.csv", true), ("a.log.1", false)] {
        let mut logs = Logs::new();
        logs.append("a.log", "header\n");
        logs.restart().await;
        logs.read();

        logs.append("a.log", "1\n");
        logs.rename("a.log", new_name);
        if has_successor {
            logs.append("a.log", "header\n");
        }
        logs.restart().await;

        let successor = if has_successor { "a.log: header, " } else { "" };
        assert_eq!(logs.read(), format!("{successor}{new_name}: 1"));

        logs.append("a.log", "new\n");
        logs.append(new_name, "2\n");
        logs.restart().await;
        assert_eq!(logs.read(), format!("a.log: new, {new_name}: 2"));
    }
}

#[tokio::test]
async fn file_that_was_rotated_in_and_out_during_a_stop_is_read_under_its_name() {
    let mut logs = Logs::new();
    logs.append("app.log", "1\n");
    logs.restart().await;
    logs.read();

    for line in ["2\n", "3\n"] {
        logs.append("app.log", line);
        logs.rotate(false);
    }
    logs.restart().await;

    assert_eq!(logs.read(), "app.log: 2, app.log.1: 3");
}

#[tokio::test]
async fn other_files_are_read_whatever_their_names_and_lines() {
    let mut logs = Logs::new();
    logs.append("data.csv", "header\n1\n");
    logs.append("first", "same\n");
    logs.restart().await;
    logs.read();

    // The new file may get the inode of the deleted one, and must be younger than its last line.
    logs.tasks.clear();
    let modified = fs::metadata(logs.path("first")).unwrap().modified().unwrap();
    fs::remove_file(logs.path("first")).unwrap();
    loop {
        logs.append("second", "same\n");
        if fs::metadata(logs.path("second")).unwrap().modified().unwrap() > modified {
            break;
        }
        fs::remove_file(logs.path("second")).unwrap();
    }
    logs.append("data.csv.1", "header\n2\n");
    logs.append("data.csv.2", "header\n1\n");
    logs.restart().await;
    assert_eq!(logs.read(), "data.csv.1: header 2, second: same");

    // A copy is held back only while its original may be about to be truncated.
    fs::File::open(logs.path("data.csv.2")).unwrap().set_modified(UNIX_EPOCH).unwrap();
    assert_eq!(logs.read(), "data.csv.2: header 1");
}

#[tokio::test]
async fn copy_is_not_read_before_its_original_is_truncated() {
    let mut logs = Logs::new();
    logs.append("app.log", "1\n");
    logs.append("app.log.1", "");
    logs.restart().await;
    logs.read();

    logs.append("app.log.1", "1\n");
    assert_eq!(logs.read(), "");

    fs::write(logs.path("app.log"), "2\n").unwrap();
    assert_eq!(logs.read(), "app.log: 2");
}

#[tokio::test]
async fn position_that_a_user_has_set_is_obeyed() {
    let mut logs = Logs::new();
    logs.append("a", "1\n");
    logs.restart().await;
    logs.read();
    logs.rename("a", "b");

    let partition = FieldMap::new().with(FILENAME, logs.path("b").to_str().unwrap());
    logs.offsets.set(Arc::new(partition), Arc::new(FieldMap::new().with(POSITION, 0i64)));
    logs.restart().await;

    assert_eq!(logs.read(), "b: 1");
}

/// Version 0.6.0 read a rotated file again under its new name, and left it in the offset of the old one.
#[tokio::test]
async fn offsets_of_version_0_6_repeat_nothing() {
    let mut logs = Logs::new();
    logs.append("app.log.1", "1\nlate\n");
    logs.append("app.log", "a\n");

    let fingerprint = |name: &str, head: &[u8]| file_fingerprint(fs::metadata(logs.path(name)).unwrap().ino(), head);
    let offset = |name: &str, head: &[u8]| {
        FieldMap::new().with(POSITION, head.len() as i64).with("private.file", fingerprint(name, head))
    };
    let rotated = format!("{}@2", fingerprint("app.log.1", b"1\n"));
    for (name, offset) in [
        ("app.log", offset("app.log", b"a\n").with("private.rotated", rotated)),
        ("app.log.1", offset("app.log.1", b"1\nlate\n")),
    ] {
        let partition = FieldMap::new().with(FILENAME, logs.path(name).to_str().unwrap());
        logs.offsets.set(Arc::new(partition), Arc::new(offset));
    }

    logs.append("app.log", "b\n");
    logs.append("app.log.1", "later\n");
    logs.restart().await;
    assert_eq!(logs.read(), "app.log: b, app.log.1: later");

    logs.rotate(false);
    logs.restart().await;
    assert_eq!(logs.read(), "");
}
