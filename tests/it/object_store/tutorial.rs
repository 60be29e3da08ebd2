//! Tests that the commands in `docs/start/postgres-to-parquet.md` work as written.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::destination::install;
use crate::support::docs::{SHELL_PREAMBLE, path_with_wrappers, shell_blocks};
use crate::support::postgres::dedicated_postgres;
use crate::support::process::{binary, free_port};

const PAGE: &str = "docs/start/postgres-to-parquet.md";
const TIMEOUT: Duration = Duration::from_secs(180);
/// A shell script that waits for the worker to start before the tutorial's remaining commands run. It also redefines
/// `sleep` to wait until the files have the expected number of rows, so that the test does not depend on the speed of
/// the machine.
const AFTER_WORKER_START: &str = r#"
WORKER=$!
until curl -sf "$REST/connectors" > /dev/null; do kill -0 "$WORKER"; sleep 0.2; done
rows() { duckdb -csv -noheader -c "SELECT count(*) FROM '$FILES'" 2> /dev/null || true; }
sleep() { for _ in $(seq 200); do if [ "$(rows)" = "$EXPECTED_ROWS" ]; then return; fi; command sleep 0.3; done; }
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: installs DuckDB"]
async fn tutorial_works_as_written() {
    let duckdb = install("duckdb").await.join("bin/duckdb");
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let (blocks, page) =
        (shell_blocks(PAGE), fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE)).unwrap());
    // Each query is followed by its output.
    let outputs: Vec<&str> = page.split("```text\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert_eq!((outputs.len(), blocks.iter().filter(|block| block.contains("duckdb ")).count()), (3, 3));
    // The test has its own PostgreSQL server, so it skips the block that starts one.
    let [start_worker, start_postgres, rest @ ..] = &blocks[..] else { panic!("too few shell blocks: {blocks:#?}") };
    assert!(start_worker.ends_with("quickstart\n") && start_postgres.starts_with("pg_virtualenv "), "{blocks:#?}");

    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let log = directory.path().join("worker.log");
    let start_worker = format!("{} --port {port} > '{}' 2>&1 &", start_worker.trim_end(), log.display());
    let mut script = [SHELL_PREAMBLE, &start_worker, AFTER_WORKER_START].concat();
    let mut row_counts = outputs.iter().map(|output| output.lines().count() - 1);
    for block in rest {
        if block.contains("duckdb ") {
            script.push_str(&format!("EXPECTED_ROWS={}\n", row_counts.next().unwrap()));
        }
        script.push_str(&block.replace("localhost:8083", &format!("localhost:{port}")));
    }
    let duckdb = format!("{} -cmd 'SET autoinstall_known_extensions = false'", duckdb.display());
    let path = path_with_wrappers(&directory.path().join("bin"), &[("connect-node", binary()), ("duckdb", duckdb)]);
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(&directory).env("TMPDIR", directory.path()).env("PATH", path);
    command.env("REST", format!("http://localhost:{port}")).env("PGPORT", postgres.port.to_string());
    command.envs([("PGHOST", "localhost"), ("PGUSER", "postgres"), ("PGPASSWORD", "any")]);
    command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let output =
        tokio::time::timeout(TIMEOUT, command.output()).await.expect("the tutorial should finish in time").unwrap();
    let transcript = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let diagnostics = || format!("{transcript}\n--- worker log\n{}", fs::read_to_string(&log).unwrap_or_default());
    assert!(output.status.success(), "{}: {}", output.status, diagnostics());
    // The last two queries follow each other directly, and nothing is printed after them.
    let stdout = String::from_utf8_lossy(&output.stdout).replace("\r\n", "\n");
    assert!(stdout.contains(outputs[0]) && stdout.ends_with(&outputs[1..].concat()), "{}", diagnostics());
}
