//! Manages the state and servers that all tests of one test run share.
//!
//! `cargo test` runs tests as threads of one process, and nextest runs each test in a process of its own. Shared state
//! therefore lives in a directory under `target/tmp`, guarded by file locks. The directory and the shared servers go
//! away when the process that owns the run exits, even if it is killed.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::unique;

/// A shell command that blocks until process `$1` has exited.
const WAIT_FOR_EXIT: &str = r#"tail --pid="$1" --sleep-interval=0.2 --follow /dev/null"#;

static RUN: LazyLock<Run> = LazyLock::new(Run::join);

struct Run {
    /// The process ID of nextest, or of this process under `cargo test`.
    owner: u32,
    directory: PathBuf,
}

impl Run {
    /// Joins the current run. The first process to do so creates the directory and schedules its removal.
    fn join() -> Run {
        let (owner, name) = match std::env::var("NEXTEST_RUN_ID") {
            Ok(id) => (parent_id(), format!("run-{id}-{}", parent_id())),
            Err(_) => (std::process::id(), unique("run")),
        };
        let tmp = Path::new(env!("CARGO_TARGET_TMPDIR"));
        fs::create_dir_all(tmp).expect("the target directory is writable");
        let run = Run { owner, directory: tmp.join(name) };
        match fs::create_dir(&run.directory) {
            Ok(()) => run.spawn_until_end(r#"rm -rf "$2""#, Stdio::null()),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => panic!("cannot create {}: {error}", run.directory.display()),
        }
        run
    }

    /// Starts a shell that holds `pipe` open until the run ends, and then runs `cleanup` with the run's directory as
    /// `$2`. The shell has its own process group, so that it survives Ctrl-C and nextest's signal to a timed-out test.
    fn spawn_until_end(&self, cleanup: &str, pipe: Stdio) {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{WAIT_FOR_EXIT}; {cleanup}"), "test-run", &self.owner.to_string()]);
        shell.arg(&self.directory).process_group(0).stdin(Stdio::null()).stdout(pipe).stderr(Stdio::null());
        shell.spawn().map(drop).expect("sh is installed");
    }
}

/// A scratch directory that is removed when the run ends.
pub fn directory() -> &'static Path {
    &RUN.directory
}

/// Returns the value that was stored under `name` in this run. The first caller computes it while the others block.
pub fn once<T: Serialize + DeserializeOwned>(name: &str, compute: impl FnOnce() -> T) -> T {
    let lock = File::create(directory().join(format!("{name}.lock"))).unwrap();
    lock.lock().unwrap();
    let path = directory().join(format!("{name}.json"));
    if let Some(value) = fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok()) {
        return value;
    }
    let value = compute();
    fs::write(path, serde_json::to_vec(&value).unwrap()).unwrap();
    value
}

/// Returns true for the first caller with this `name` in this run, and false for all later ones.
pub fn claim(name: &str) -> bool {
    match File::create_new(directory().join(name)) {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        Err(error) => panic!("cannot claim {name} in {}: {error}", directory().display()),
    }
}

/// Keeps a server alive until the run ends. Its `watchdog` must stop it when its standard input is closed.
pub fn keep_alive(mut watchdog: Child) {
    RUN.spawn_until_end("", watchdog.stdin.take().expect("the watchdog reads from a pipe").into());
}

#[test]
fn value_is_computed_once_and_name_is_claimed_once() {
    let name = unique("shared");
    assert_eq!((once(&name, || 1), once(&name, || 2)), (1, 1));
    assert_eq!((claim(&name), claim(&name)), (true, false));
}

#[test]
fn cleanup_runs_when_the_owner_is_killed() {
    let mut owner = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    let run = Run { owner: owner.id(), directory: tempfile::tempdir().unwrap().keep() };
    let mut watchdog = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    run.spawn_until_end(r#"rm -rf "$2""#, watchdog.stdin.take().unwrap().into());
    assert!(run.directory.exists() && watchdog.try_wait().unwrap().is_none());
    owner.kill().unwrap();
    owner.wait().unwrap();
    assert!(watchdog.wait().unwrap().success());
    assert!(!run.directory.exists());
}
