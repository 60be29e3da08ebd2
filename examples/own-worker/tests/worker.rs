//! Tests that the example binary works when it is run as a user would run it, with the example's configuration files.

use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// How long to wait for the output. The limit is generous, to allow for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the worker process when the test ends, even after a panic.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
fn all_numbers_arrive_in_the_journal() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("worker-{}", std::process::id()));
    fs::create_dir_all(&directory).expect("failed to create the test directory");
    let write =
        |name: &str, text: &str| fs::write(directory.join(name), text).expect("failed to write a configuration file");
    // Use an ephemeral port, because the example's port may be in use.
    write("worker.properties", &format!("{}listeners=http://127.0.0.1:0\n", include_str!("../worker.properties")));
    write("numbers.json", include_str!("../numbers.json"));
    let journal_config = "name=journal\nconnector.class=com.example.JournalConnector\ntopics=numbers\njournal=lines\n";
    write("journal.properties", journal_config);
    let journal_path = directory.join("lines");

    let mut program = Command::new(env!("CARGO_BIN_EXE_own-worker"));
    program.current_dir(&directory).args(["standalone", "worker.properties", "numbers.json", "journal.properties"]);
    let mut worker = Worker(program.spawn().expect("failed to start the worker"));
    let (started_at, expected) =
        (Instant::now(), (0..1000).map(|number| format!("numbers-0 {number}\n")).collect::<String>());
    while fs::read_to_string(&journal_path).unwrap_or_default().len() < expected.len() {
        assert!(
            worker.0.try_wait().expect("failed to check the worker process").is_none(),
            "the worker exited unexpectedly"
        );
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for the numbers");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(fs::read_to_string(&journal_path).expect("failed to read the journal"), expected);
    drop(worker);
    fs::remove_dir_all(directory).expect("failed to remove the test directory");
}
