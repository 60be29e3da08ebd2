//! Tests for the scripts in `bin/`, which accept the same command lines as Kafka's scripts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::{append, file_copy_worker, output};
use crate::support::broker;
use crate::support::process::Worker;

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("bin").join(name)
}

fn run(name: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(script(name));
    command.args(arguments).env("CONNECT_NODE_BIN", "/no/such/program").output().unwrap()
}

#[test]
fn invalid_command_lines_are_rejected() {
    for (name, arguments, expected) in [
        ("connect-standalone.sh", &[][..], "USAGE"),
        ("connect-standalone", &["-daemon"], "connector1.properties"),
        ("connect-distributed.sh", &["a.properties", "b.properties"], "/no/such/program"),
        ("connect-distributed", &["--help"], "USAGE"),
        ("connect-mirror-maker.sh", &["-daemon"], "mm2.properties [--clusters"),
        ("connect-standalone.sh", &["-x", "a.properties"], "unknown option -x"),
        ("connect-standalone.sh", &["a.properties"], "/no/such/program"),
        ("connect-node.sh", &["a.properties"], "connect-standalone.sh"),
    ] {
        let Output { status, stderr, .. } = run(name, arguments);
        let message = String::from_utf8_lossy(&stderr);
        assert_eq!(status.code(), Some(1), "{name} {arguments:?}: {message}");
        assert!(message.contains(expected), "{name} {arguments:?}: {message}");
    }
}

/// With `sh connect-distributed.sh`, `$0` has no directory component.
#[test]
fn script_can_be_passed_to_shell_by_file_name() {
    let mut command = Command::new("sh");
    command.args(["connect-distributed.sh", "a.properties"]).current_dir(script("."));
    let Output { stderr, .. } = command.env("CONNECT_NODE_BIN", "/no/such/program").output().unwrap();
    let message = String::from_utf8_lossy(&stderr);
    assert!(message.contains("/no/such/program"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_runs_standalone_worker_in_foreground() {
    let mut worker = file_copy_worker("memory:standalone", "lines", &[]);
    // Run the script through a symlink, as if it were installed in /usr/local/bin.
    let link = worker.directory().join("connect-standalone");
    std::os::unix::fs::symlink(script("connect-standalone.sh"), &link).unwrap();
    let binary_variable = format!("CONNECT_NODE_BIN={}", env!("CARGO_BIN_EXE_connect-node"));
    worker.set_program(&["env", &binary_variable, link.to_str().unwrap(), "-name", "x", "-loggc"]);
    worker.start();
    append(&worker, "one\n");
    worker.eventually("a line has arrived", async || output(&worker) == "one\n").await;
    // The script execs the worker, so the signal reaches it directly.
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

/// Kills the daemon on drop, even if the test fails. Holds the path of the lock file that contains its PID.
struct DaemonGuard(PathBuf);

impl Drop for DaemonGuard {
    fn drop(&mut self) {
        if let Ok(pid) = fs::read_to_string(&self.0) {
            drop(Command::new("kill").args(["-KILL", &pid]).status());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_runs_standalone_worker_in_background() {
    let worker = file_copy_worker("memory:standalone", "lines", &[]);
    let lock = worker.directory().join("connect.offsets.lock");
    let logs = worker.directory().join("logs");
    let file = |name: &str| worker.directory().join(name);
    let status = Command::new(script("connect-standalone.sh"))
        .args(["-daemon", worker.properties().to_str().unwrap()])
        .args([file("source.properties"), file("sink.json")])
        .env("CONNECT_NODE_BIN", env!("CARGO_BIN_EXE_connect-node"))
        .env("LOG_DIR", &logs)
        .status()
        .unwrap();
    assert!(status.success(), "{status}");
    let daemon = DaemonGuard(lock);
    append(&worker, "one\n");
    worker.eventually("a line has arrived", async || output(&worker) == "one\n").await;
    assert!(fs::read_to_string(logs.join("connectStandalone.out")).unwrap().contains("REST API is listening"));
    drop(daemon);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_runs_distributed_worker() {
    let mut worker = Worker::new(broker().await.bootstrap(), &[]);
    let binary_variable = format!("CONNECT_NODE_BIN={}", env!("CARGO_BIN_EXE_connect-node"));
    worker.set_program(&["env", &binary_variable, script("connect-distributed.sh").to_str().unwrap()]);
    worker.start();
    worker.ready().await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[test]
fn script_passes_shellcheck() {
    let output = Command::new("shellcheck").arg(script("connect-node.sh")).output();
    let output = output.expect("cannot run shellcheck; on Debian: apt install shellcheck");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
