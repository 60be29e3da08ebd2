//! Verifies a copy while pgbench writes to its source.
//!
//! `CONNECT_NODE_VERIFY_SCALE` sets the size, in units of 100,000 rows, and `CONNECT_NODE_VERIFY_RUNS` the number of
//! runs on the equal copy. The speed is checked from five million rows on, which needs a release build.

use std::process::Stdio;
use std::time::{Duration, Instant};

use connect_test_size::rounds;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Database, differences};
use crate::commands::command;
use crate::support::broker::Broker;
use crate::support::postgres::dedicated_postgres;
use crate::support::process::{Worker, holds_within, sleep_for};

const MEMORY_KIB_MAX: u64 = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(1800);
/// The number of runs on the equal copy, as (default run, full run).
const RUNS: (usize, usize) = (1, 20);

/// Adds rows that pgbench does not touch, because it would repair them by chance.
const PREPARATION: &str = "\
    ALTER TABLE pgbench_history REPLICA IDENTITY FULL; INSERT INTO pgbench_history (aid) VALUES (-1); \
    INSERT INTO pgbench_tellers VALUES (-1, 1, 0); INSERT INTO pgbench_accounts SELECT generate_series(-20, -1), 1, 0";

const DAMAGE: &str = "\
    DELETE FROM pgbench_accounts WHERE aid BETWEEN -3 AND -1; \
    INSERT INTO pgbench_accounts SELECT generate_series(-105, -101); \
    UPDATE pgbench_accounts SET abalance = 1 WHERE aid BETWEEN -17 AND -11; \
    UPDATE pgbench_tellers SET bid = NULL WHERE tid = -1; UPDATE pgbench_history SET delta = 1 WHERE aid = -1";

fn option(name: &str, default: u64) -> u64 {
    std::env::var(format!("CONNECT_NODE_VERIFY_{name}")).map_or(default, |text| text.parse().unwrap())
}

/// Returns the result of a verification and its duration, and checks the worker's memory.
async fn measure(worker: &Worker, label: &str, options: &[&str]) -> (Value, Duration) {
    let started = Instant::now();
    let output = command(worker.url(), &["verify", "shop-sink", "--json"]).args(options).output().await.unwrap();
    let elapsed = started.elapsed();

    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(output.status.success(), differences(&result) == json!({}));

    let status = std::fs::read_to_string(format!("/proc/{}/status", worker.pid())).unwrap();
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse::<u64>().unwrap();
    println!("{label}: {elapsed:.1?}, worker's peak {} MiB, {}", peak >> 10, differences(&result));
    assert!(peak <= MEMORY_KIB_MAX);

    (result, elapsed)
}

/// Sums up a table in the server, which shares no code with the verification.
fn digest(database: &Database<'_>, table: &str) -> String {
    database.run(&format!("SELECT count(*), sum(hashtextextended(t::text, 0)) FROM pgbench_{table} t"))
}

async fn await_first_copy(target: &Database<'_>, rows: u64) {
    let query = format!("SELECT sum(n_tup_ins) >= {rows} FROM pg_stat_user_tables");
    let is_nearly_done = async || {
        sleep_for(Duration::from_millis(500)).await;
        target.run(&query) == "t"
    };

    assert!(holds_within(TIMEOUT, is_nearly_done).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn exactly_the_planted_rows_are_found_under_load() {
    let scale = option("SCALE", 1);
    let server = dedicated_postgres();
    let [source, target] = [(); 2].map(|()| Database::create(&server, "SELECT"));
    assert!(server.pgbench(&source.name, &["-iq", "-s", &scale.to_string()]).output().unwrap().status.success());
    source.run(PREPARATION);

    let broker = Broker::start().await;
    let mut worker = Worker::new(broker.bootstrap(), &[("offset.flush.interval.ms", "60000")]);
    worker.start();
    worker.ready().await;

    // The server's statistics can be late for the last rows, so this understates the time of the copy.
    source.replicate(worker.url(), &target.url(), &[]).await;
    let started = Instant::now();
    await_first_copy(&target, scale * 95_000).await;
    let copy_time = started.elapsed();
    println!("95 % of the first copy: {copy_time:.1?}");

    // A restart separates the memory of the verification from the copy's.
    assert!(command(worker.url(), &["verify", "shop-sink"]).status().await.unwrap().success());
    worker.terminate().await;
    worker.start();
    worker.eventually("the sink runs", async || worker.states("shop-sink").await == ["RUNNING"; 2]).await;

    let mut load = Command::from(server.pgbench(&source.name, &["-n", "-c4", "-R200", "-T86400"]));
    let mut load = load.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();

    for _ in 0..option("RUNS", rounds(RUNS) as u64) {
        let (result, elapsed) = measure(&worker, "equal", &[]).await;
        assert_eq!(result["equal"], true, "{result:#}");
        assert!(scale < 50 || elapsed < copy_time);
    }

    target.run(DAMAGE);
    let expected = json!({
        "public.pgbench_accounts": [3, 5, 7],
        "public.pgbench_history": [1, 1, 0],
        "public.pgbench_tellers": [0, 0, 1],
    });
    assert_eq!(differences(&measure(&worker, "planted", &[]).await.0), expected);
    assert_eq!(measure(&worker, "repair", &["--repair"]).await.0["equal"], true);

    assert!(load.try_wait().unwrap().is_none(), "pgbench has ended");
    load.kill().await.unwrap();
    for table in ["history", "branches", "tellers", "accounts"] {
        worker.eventually(table, async || digest(&source, table) == digest(&target, table)).await;
    }

    target.run("ALTER TABLE pgbench_accounts DROP bid, ADD bid int DEFAULT 0");
    let (result, _) = measure(&worker, "every row differs", &["pgbench_accounts"]).await;
    assert!(result["tables"][0]["changed"].as_u64() >= Some(100_000));
}
