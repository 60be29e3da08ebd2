//! Tests who can cut the commit interval short, and the age of a copy meanwhile.

use std::process::{Child, Stdio};

use serde_json::json;
use tempfile::NamedTempFile;

use super::fixture::{ORDERS, Pipeline};
use crate::commands::run;
use crate::support::copy_worker::{SINK, SOURCE, copy_command};
use crate::support::lake::Lake;
use crate::support::node::Setup;
use crate::support::postgres::{Postgres, dedicated_postgres};

pub const RARE_COMMITS: &str = "--sink-setting=iceberg.control.commit.interval-ms=900000";

const NOTE: &str = "SELECT note FROM orders WHERE id = 9";
const TOUCH: &str = "UPDATE orders SET note = random() WHERE id = 1;";

/// Repeats a script until it is dropped. The sink would publish a quiet table by itself.
pub struct Writes {
    pgbench: Child,
    _script: NamedTempFile,
}

impl Writes {
    pub fn start(source: &Postgres, statements: &str) -> Writes {
        let script = NamedTempFile::new().unwrap();
        std::fs::write(&script, statements).unwrap();

        let mut command = source.pgbench("postgres", &["-n", "-R30", "-T900", "-f", script.path().to_str().unwrap()]);
        Writes { pgbench: command.stdout(Stdio::null()).spawn().unwrap(), _script: script }
    }
}

impl Drop for Writes {
    fn drop(&mut self) {
        let has_failed = self.pgbench.try_wait().unwrap().is_some();

        _ = self.pgbench.kill();
        _ = self.pgbench.wait();
        assert!(!has_failed || std::thread::panicking(), "the writes have ended early");
    }
}

/// Checks that each command that waits makes an earlier change visible.
async fn check_waits(worker_url: &str, source: &Postgres, lake: &Lake, options: &[&str]) {
    let source_url = format!("postgres://postgres@127.0.0.1:{}/postgres", source.port);
    let lake_url = lake.url();

    let create =
        [&[copy_command(), &source_url, &lake_url, "--name=copy", "--yes", "--wait=90s", RARE_COMMITS], options];
    let create = create.concat();
    let update = [copy_command(), "--update", "--copy=copy", "--yes", "--wait=90s"];

    for (number, command) in [&create[..], &update, &["verify", "copy"]].into_iter().enumerate() {
        source.run(&format!("UPDATE orders SET note = {number} WHERE id = 9"));
        run(worker_url, command).await.expect(0, &[]);

        assert_eq!(lake.execute(NOTE).unwrap(), number.to_string(), "{command:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn commands_wait_for_a_sink_on_another_worker() {
    let (source, lake) = (dedicated_postgres(), Lake::create());
    source.run(ORDERS);
    let _writes = Writes::start(&source, TOUCH);

    let setup = Setup::kafka().await.with("exactly.once.source.support", "enabled");
    let first = setup.clone().with("worker.labels", "side=0").start().await;
    let _second = setup.with("worker.labels", "side=1").start().await;

    let options = ["--source-setting=worker.selector=side=0", "--sink-setting=worker.selector=side=1"];
    check_waits(&first.url, &source, &lake, &options).await;

    let ended = first.call("DELETE", "/replications/copy", None).await;
    assert_eq!(ended.body.json()["warnings"], json!([]), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn commands_wait_for_a_source_without_positions() {
    let Pipeline { copy, source, lake } = &Pipeline::new(&[ORDERS]).await;
    let _writes = Writes::start(source, TOUCH);

    check_waits(copy.worker.url(), source, lake, &["--source-setting=provide.positions=false"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn busy_copy_stays_healthy_and_commits_only_on_request() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let Pipeline { copy, source, lake } = &pipeline;
    let _writes = Writes::start(source, TOUCH);

    let age = async || copy.get(&format!("{SINK}/age")).await;
    let reaches_age = async |age_ms| copy.reaches(async || age().await["age_ms"].as_u64() > Some(age_ms)).await;

    copy.create_copy(&pipeline.source_url(), &lake.url(), &[RARE_COMMITS]).await;
    assert!(copy.reaches(async || age().await["state"] == "caught_up").await);
    assert_eq!(lake.execute(NOTE).unwrap(), "new");

    source.run("UPDATE orders SET note = 'paid' WHERE id = 9");
    assert!(reaches_age(35_000).await);

    assert_eq!(lake.execute(NOTE).unwrap(), "new");
    assert_eq!(copy.get(&format!("{SINK}/health")).await["summary"]["health"], "healthy");
    copy.run(&["describe", "copy"]).await.expect(0, &["behind, as expected with its commit interval"]);

    let rejected = copy.worker.call("POST", &format!("{SOURCE}/publish"), None).await.unwrap();
    assert_eq!(rejected.status, 400, "{rejected:?}");

    let requested = copy.worker.call_ok("POST", &format!("{SINK}/publish")).await;
    let time_ms = requested.body.json()["time_ms"].as_i64().unwrap();
    assert!(copy.reaches(async || age().await["complete_through_ms"].as_i64() >= Some(time_ms)).await);
    assert_eq!(lake.execute(NOTE).unwrap(), "paid");

    source.run("UPDATE orders SET note = 'sent' WHERE id = 9");
    assert!(reaches_age(10_000).await);
    assert_eq!(lake.execute(NOTE).unwrap(), "paid");

    copy.run(&["delete", "copy", "--yes"]).await.expect(0, &[]);
    assert_eq!(lake.execute(NOTE).unwrap(), "sent");
}
