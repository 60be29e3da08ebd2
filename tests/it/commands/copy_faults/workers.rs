//! Kills and freezes the workers of a copy under pgbench, while a reader watches the target.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tokio::process::Command;

use super::{CONNECTORS, Database, await_equal, await_healthy, await_recovery, repeated_copies, replicate};
use crate::support::broker::Broker;
use crate::support::postgres::dedicated_postgres;
use crate::support::process::{Worker, sleep_for};

/// Every third fault is a freeze, and the others are kills.
const FAULTS: usize = 30;

const TABLES: [&str; 5] = ["counter", "pgbench_history", "pgbench_branches", "pgbench_tellers", "pgbench_accounts"];

const PREPARATION: &str = "\
    ALTER TABLE pgbench_history REPLICA IDENTITY FULL; \
    CREATE TABLE counter (id int PRIMARY KEY, n bigint); INSERT INTO counter VALUES (1, 0)";

/// A missing row counts as a decrease.
const READ_COUNTER: &str = "SELECT coalesce(max(n), -1) FROM counter, pg_sleep(0.01);";
const READS_PER_SESSION: usize = 50;

/// Each row has a random account and a time in microseconds.
const COUNT_DUPLICATES: &str = "SELECT count(*) - count(DISTINCT (mtime, aid, delta)) FROM pgbench_history";

#[derive(Default)]
struct Reader {
    counter: AtomicI64,
    should_stop: AtomicBool,
}

impl Reader {
    fn watch(&self, target: &Database<'_>) {
        while !self.should_stop.load(Ordering::Relaxed) {
            for line in target.run(&READ_COUNTER.repeat(READS_PER_SESSION)).lines() {
                let value = line.parse().unwrap();
                let previous = self.counter.swap(value, Ordering::Relaxed);
                assert!(value >= previous, "the counter went from {previous} to {value}");
            }

            assert_eq!(target.run(COUNT_DUPLICATES), "0", "pgbench_history has duplicates");
        }
    }
}

/// Returns whether a worker reports that it runs the connector's task.
async fn runs_task(worker: &Worker, connector: &str) -> bool {
    let reply = worker.call("GET", &format!("/connectors/{connector}/tasks/0/status"), None).await;

    reply.is_ok_and(|it| it.body.json()["state"] == "RUNNING" && it.body.json()["worker_id"] == worker.id())
}

/// Kills or freezes the worker of a task, and brings it back once the other worker runs both tasks.
async fn depose(workers: &mut [Worker; 2], connector: &str, is_freeze: bool) {
    let mut holder = 0;
    let is_found = async || {
        holder = 1 - holder;
        runs_task(&workers[holder], connector).await
    };
    await_recovery(&workers[0], "a worker runs the task", is_found).await;

    workers.swap(0, holder);
    let [victim, successor] = workers;
    if is_freeze {
        victim.signal("STOP").await;
    } else {
        victim.kill().await;
    }

    for connector in CONNECTORS {
        await_recovery(successor, &format!("{connector} has moved"), async || runs_task(successor, connector).await)
            .await;
    }

    if is_freeze {
        // The old task wakes up before or after the first writes of its successor.
        sleep_for(Duration::from_millis(fastrand::u64(..4000))).await;
        victim.signal("CONT").await;
    } else {
        victim.start();
    }
    victim.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn each_change_is_applied_once_through_kills_and_freezes() {
    let server = Arc::new(dedicated_postgres());
    let [source, target] = [(); 2].map(|()| Database::create(&server, "SELECT"));
    assert!(server.pgbench(&source.name, &["-iq"]).output().unwrap().status.success());
    source.run(PREPARATION);

    let broker = Broker::start().await;
    let first = Worker::new(broker.bootstrap(), &[]);
    let mut workers = [first.new_peer(broker.bootstrap(), &[]), first];
    for worker in &mut workers {
        worker.start();
        worker.ready().await;
    }

    replicate(&workers[0], &source.url(), &target.url()).await;
    await_equal(&workers[0], &source, &target, &TABLES).await;

    let script = workers[0].directory().join("counter.sql");
    fs::write(&script, "UPDATE counter SET n = n + 1;").unwrap();
    let mut load = Command::from(
        server.pgbench(&source.name, &["-n", "-c2", "-R100", "-T3600", "-btpcb-like", "-f", script.to_str().unwrap()]),
    );
    let mut load = load.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();

    let reader = Arc::new(Reader::default());
    let reading = thread::spawn({
        let (reader, server, name) = (reader.clone(), server.clone(), target.name.clone());
        move || reader.watch(&Database { server: &server, name })
    });

    for fault in 0..FAULTS {
        let started = Instant::now();
        let connector = CONNECTORS[fault % 2];
        let is_freeze = fault % 3 == 2;
        depose(&mut workers, connector, is_freeze).await;

        let written: i64 = source.run(READ_COUNTER).parse().unwrap();
        let has_resumed = async || reading.is_finished() || reader.counter.load(Ordering::Relaxed) > written;
        await_recovery(&workers[1], "new changes arrive", has_resumed).await;

        println!("fault {fault}, {connector}, freeze={is_freeze}: {:.1?}", started.elapsed());
        assert!(!reading.is_finished(), "the reader has failed");
    }

    assert!(load.try_wait().unwrap().is_none(), "pgbench has ended");
    load.kill().await.unwrap();
    await_equal(&workers[0], &source, &target, &TABLES).await;
    await_healthy(&workers[0]).await;
    println!("repeated copies: {}", workers.iter().map(repeated_copies).sum::<usize>());

    reader.should_stop.store(true, Ordering::Relaxed);
    reading.join().unwrap();
}
