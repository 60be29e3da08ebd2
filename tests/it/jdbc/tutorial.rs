//! Tests that the commands in `docs/start/postgres-to-sqlite.md` work as written.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::support::docs::{SHELL_PREAMBLE, path_with_wrappers, shell_blocks};
use crate::support::postgres::dedicated_postgres;
use crate::support::process::{binary, free_port};

const TIMEOUT: Duration = Duration::from_secs(180);
/// A shell script that waits for the worker to start before the tutorial's remaining commands run.
const AFTER_WORKER_START: &str = r#"
WORKER=$!
until curl -sf "$CONNECT_NODE_URL/connectors" > /dev/null; do kill -0 "$WORKER"; sleep 0.2; done
"#;

/// Returns the rows that a block should print, taken from the comment after its last command.
fn expected_rows(block: &str) -> Option<String> {
    let (_, rows) = block.split_once("'SELECT * FROM orders'    # ")?;
    Some(rows.trim_end().replace(" and ", "\n"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn tutorial_works_as_written() {
    assert!(Path::new("/usr/bin/sqlite3").exists(), "sqlite3 is not installed; on Debian: apt install sqlite3");
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let blocks = shell_blocks("docs/start/postgres-to-sqlite.md");
    let expectations: Vec<String> = blocks.iter().filter_map(|block| expected_rows(block)).collect();
    // The test has its own PostgreSQL server, so it skips the block that starts one.
    let [start_worker, start_postgres, rest @ ..] = &blocks[..] else {
        panic!("the tutorial has too few shell blocks: {blocks:#?}")
    };
    assert!(
        start_worker.ends_with("connect-node quickstart\n") && start_postgres.starts_with("pg_virtualenv "),
        "{blocks:#?}"
    );
    assert_eq!(expectations.len(), 2, "{blocks:#?}");

    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let log = directory.path().join("worker.log");
    let mut script = format!(
        "{SHELL_PREAMBLE}{} --port {port} > '{}' 2>&1 &{AFTER_WORKER_START}",
        start_worker.trim_end(),
        log.display()
    );
    script.push_str(&rest.concat());
    let path = path_with_wrappers(&directory.path().join("bin"), &[("connect-node", binary())]);
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(&directory).env("TMPDIR", directory.path()).env("PATH", path);
    command.env("CONNECT_NODE_URL", format!("http://localhost:{port}")).env("PGPORT", postgres.port.to_string());
    command.envs([("PGHOST", "localhost"), ("PGUSER", "postgres"), ("PGPASSWORD", "any")]);
    command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let output =
        tokio::time::timeout(TIMEOUT, command.output()).await.expect("the tutorial should finish in time").unwrap();
    let transcript = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let diagnostics = || format!("{transcript}\n--- worker log\n{}", fs::read_to_string(&log).unwrap_or_default());
    assert!(output.status.success(), "{}: {}", output.status, diagnostics());
    for rows in expectations {
        assert!(transcript.contains(&format!("{rows}\n")), "the output does not contain {rows}: {}", diagnostics());
    }
}
