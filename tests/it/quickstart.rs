//! Tests for `connect-node quickstart` as a new user runs it: repeated runs, a recreated cluster, piped output and
//! shutdown.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use crate::support::process::{WAIT_TIMEOUT, Worker, binary, free_port, holds_within};
use crate::support::unique;

const LINES: usize = 300;

fn quickstart(directory: &Path, extra_arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(["quickstart", "--lines", &LINES.to_string(), "--directory"]).arg(directory);
    if !extra_arguments.contains(&"--port") {
        command.args(["--port", &free_port().to_string()]);
    }
    command.args(extra_arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Waits for a command and returns its output. Kills the command if it does not exit in time.
async fn wait_for_output(mut child: Child) -> Output {
    if !holds_within(WAIT_TIMEOUT, async || child.try_wait().unwrap().is_some()).await {
        child.kill().unwrap();
    }
    child.wait_with_output().unwrap()
}

/// Runs the quickstart until all lines have arrived, and returns its output.
async fn run_once(directory: &Path) -> String {
    let output = wait_for_output(quickstart(directory, &["--once"]).spawn().unwrap()).await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn line_count(directory: &Path, file: &str) -> usize {
    std::fs::read_to_string(directory.join(file)).unwrap_or_default().lines().count()
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn repeated_runs_do_not_duplicate_lines() {
    let root = tempfile::tempdir().unwrap();
    let summary = format!("{LINES} lines in the input, {LINES} lines in the output, ");
    for _ in 0..2 {
        let stdout = run_once(root.path()).await;
        assert!(stdout.contains(&summary), "{stdout}");
        assert_eq!(stdout.contains("do not use it for measurements"), cfg!(debug_assertions), "{stdout}");
        assert_eq!(line_count(root.path(), "output.txt"), LINES);
    }
    // Start with empty topics, as when switching from the data directory to Kafka.
    std::fs::remove_dir_all(root.path().join("data")).unwrap();
    for _ in 0..2 {
        let stdout = run_once(root.path()).await;
        assert!(stdout.contains(&summary) && stdout.contains("output-2.txt"), "{stdout}");
        assert_eq!((line_count(root.path(), "output.txt"), line_count(root.path(), "output-2.txt")), (LINES, LINES));
    }
    // An input file that was already consumed would produce no records, so the quickstart must create a new one.
    std::fs::remove_file(root.path().join("output-2.txt")).unwrap();
    let stdout = run_once(root.path()).await;
    assert!(stdout.contains(&summary) && stdout.contains("input-2.txt"), "{stdout}");
}

#[tokio::test]
async fn exits_quietly_on_broken_pipe() {
    let root = tempfile::tempdir().unwrap();
    let mut child = quickstart(root.path(), &[]).spawn().unwrap();
    let mut line = String::new();
    // Read one line and close the pipe, like `head -1`.
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("is running"), "{line}");
    let output = wait_for_output(child).await;
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !errors.contains("panicked") && !errors.contains("Broken pipe"), "{errors}");
}

#[tokio::test]
async fn prints_data_directory_on_exit() {
    let root = tempfile::tempdir().unwrap();
    let mut child = quickstart(root.path(), &[]).spawn().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(stdout.any(|line| line.contains("lines in the output")), "nothing arrived");
    let sent = Command::new("kill").args(["-s", "INT", &child.id().to_string()]).status().unwrap();
    assert!(sent.success());
    let final_lines: Vec<String> = stdout.collect();
    assert!(wait_for_output(child).await.status.success());
    let remove = format!("rm -r {}", root.path().canonicalize().unwrap().display());
    assert!(final_lines.iter().any(|line| line.trim() == remove), "{final_lines:?}");
}

#[tokio::test]
async fn prints_the_ui_address_and_keeps_a_pipeline_running() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_port().to_string());
    let mut child = quickstart(root.path(), &["--port", &port]).spawn().unwrap();
    let orders = || std::fs::read_to_string(root.path().join("quickstart-shop.txt")).unwrap_or_default();
    holds_within(WAIT_TIMEOUT, async || orders().lines().count() >= 2).await;
    child.kill().unwrap();
    let output = wait_for_output(child).await;
    assert!(orders().contains("user_id=***") && orders().contains("ordered_at=2026-01-01 00:00:01"), "{}", orders());
    let has_address = String::from_utf8_lossy(&output.stdout).contains(&format!("http://127.0.0.1:{port}/ui/"));
    assert_eq!(has_address, cfg!(feature = "ui"), "{output:?}");
}

#[tokio::test]
async fn later_run_keeps_edits_and_resumes_the_pipeline() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_port().to_string());
    let orders = || std::fs::read_to_string(root.path().join("quickstart-shop.txt")).unwrap_or_default();
    let send = |method: &str, resource: &str, body: &str| {
        let url = format!("http://127.0.0.1:{port}/connectors/quickstart-shop-sink/{resource}");
        let options = ["-fsS", "--noproxy", "*", "-H", "Content-Type: application/json", "-X", method, "-d", body];
        Command::new("curl").args(options).arg(url).output().unwrap().status.success()
    };
    let mut child = quickstart(root.path(), &["--port", &port]).spawn().unwrap();
    holds_within(WAIT_TIMEOUT, async || !orders().is_empty()).await;
    // The sink is stopped first, so only the next run can write an order with the new mask.
    let is_edited = send("PUT", "stop", "") && send("PATCH", "config", r#"{"transforms.mask.replacement": "edited"}"#);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_edited);

    std::fs::write(root.path().join("quickstart-shop.txt"), "").unwrap();
    let mut child = quickstart(root.path(), &[]).spawn().unwrap();
    holds_within(WAIT_TIMEOUT, async || orders().ends_with('\n')).await;
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(orders().contains("user_id=edited") && !orders().contains("user_id=***"), "{}", orders());
}

#[tokio::test]
async fn dlq_command_finds_quickstart_without_settings() {
    let root = tempfile::tempdir().unwrap();
    let list = || Command::new(binary()).args(["dlq", "list"]).current_dir(&root).output().unwrap();
    let failed = list();
    let stderr = String::from_utf8_lossy(&failed.stderr);
    assert!(failed.status.code() == Some(1) && stderr.contains("dlq list worker.properties"), "{stderr}");
    run_once(&root.path().join("connect-node-quickstart")).await;
    let listed = list();
    let stdout = String::from_utf8_lossy(&listed.stdout);
    assert!(listed.status.success() && stdout.contains("no connector has a dead letter queue"), "{listed:?}");
}

#[tokio::test]
async fn port_in_use_error_names_port_option() {
    let root = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let output = wait_for_output(quickstart(root.path(), &["--port", &port]).spawn().unwrap()).await;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("--port") && stderr.contains(&port), "{stderr}");
}

/// The path is made unwritable by putting it under a regular file, because missing permissions would not stop root.
#[tokio::test]
async fn unwritable_directory_error_names_directory_option() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = wait_for_output(quickstart(&file.path().join("below"), &[]).spawn().unwrap()).await;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("another --directory"), "{stderr}");
}

#[tokio::test]
async fn worker_logs_version_and_config_at_startup() {
    let servers = format!("memory:{}", unique("begins"));
    for mut worker in [Worker::new("memory:of-the-file", &[]), Worker::standalone("memory:of-the-file", &[])] {
        worker.environment.push(("CONNECT_BOOTSTRAP_SERVERS", servers.clone()));
        worker.start();
        worker.ready().await;
        let log = worker.log();
        let properties_file = worker.properties().display().to_string();
        let startup_line = log.lines().find(|line| line.contains("starting connect-node"));
        let startup_line = startup_line.unwrap_or_else(|| panic!("{}", worker.log_tail()));
        for part in [env!("CARGO_PKG_VERSION"), &servers, &properties_file] {
            assert!(startup_line.contains(part), "{part} is not in {startup_line}");
        }
        assert!(worker.terminate().await.success());
    }
}
