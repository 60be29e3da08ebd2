//! Tests for a single worker that runs many connectors, including a manual benchmark.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future;

use super::*;
use crate::runtime::executor::CALLS_MAX;
use crate::service::Precondition;

/// Number of concurrent requests in the benchmark.
const CLIENTS: usize = 16;

/// Delay between polls of the worker under test. Polling also costs the herder time.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long to measure the idle CPU usage.
const IDLE_MEASUREMENT: Duration = Duration::from_secs(5);

/// How long to wait after a change. Longer than a restart of the connector and its tasks.
const WAIT_AFTER_CHANGE: Duration = Duration::from_millis(500);

/// Returns the name and configuration of a connector, alternating between sources and sinks.
fn settings(number: usize) -> (String, BTreeMap<String, Option<String>>) {
    let name = format!("c-{number}");
    let (class, topic, file) = match number % 2 {
        0 => ("FileStreamSource", "topic", "/nothing/to/read/for/a/test"),
        _ => ("FileStreamSink", "topics", "/dev/null"),
    };
    let settings = [("name", &*name), ("connector.class", class), (topic, "t"), ("file", file)];
    let config = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    (name, config.into())
}

impl Fixture {
    async fn put(&self, number: usize, extra_setting: Option<(&str, &str)>) -> Duration {
        let (name, mut config) = settings(number);
        config.extend(extra_setting.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
        let started_at = Instant::now();
        let precondition = Precondition::default();
        self.service.put_config(name, config, precondition).await.unwrap();
        started_at.elapsed()
    }

    /// Returns the number of units in the given state.
    async fn count(&self, state: UnitState) -> usize {
        let count = move |herder: &mut Herder, _: &mut Context<Herder>| {
            herder.topic_state.statuses.units().filter(|(_, status)| status.reported.state == state).count()
        };
        run_in_actor(&self.herder().await, count).await.unwrap_or_default()
    }

    async fn wait_running_units(&self, units: usize) {
        let started_at = Instant::now();
        while self.count(UnitState::Running).await != units {
            assert!(started_at.elapsed() < 3 * TIMEOUT, "timed out waiting for {units} running units");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The current runs of all units that belong to other connectors.
    async fn runs_of_other_connectors(&self, connector: &'static str) -> Vec<RunId> {
        let runs = move |herder: &mut Herder, _: &mut Context<Herder>| {
            let others = herder.units.running.iter().filter(|(unit, _)| unit.connector() != connector);
            others.map(|(_, running)| running.run.clone()).collect()
        };
        run_in_actor(&self.herder().await, runs).await.unwrap()
    }

    /// Changes the batch size of `c-0` and waits until its task runs with the new task configuration.
    async fn change_first_connector(&self, batch_size: u32) {
        let task_set = |herder: &Herder| herder.topic_state.state.task_set("c-0").map(|set| set.commit_offset);
        let old_set = run_in_actor(&self.herder().await, move |herder, _| task_set(herder)).await.unwrap();
        self.put(0, Some(("batch.size", &batch_size.to_string()))).await;
        self.wait_until("the task runs with its new configuration", move |herder| {
            let status =
                herder.topic_state.statuses.unit(&UnitId::Task("c-0".into(), 0)).map(|status| &status.reported);
            let running = status.filter(|status| status.state == UnitState::Running);
            let running_set = running.and_then(|status| status.ownership).map(|fields| fields.task_set);
            task_set(herder) > old_set && running_set == task_set(herder)
        })
        .await;
    }

    /// Returns the offset of each unit's latest status record.
    async fn status_offsets(&self) -> BTreeMap<UnitId, i64> {
        let offsets = |herder: &mut Herder, _: &mut Context<Herder>| {
            herder.topic_state.statuses.units().map(|(unit, status)| (unit.clone(), status.offset)).collect()
        };
        run_in_actor(&self.herder().await, offsets).await.unwrap()
    }
}

/// Returns the CPU time of all threads of this process.
fn cpu_time() -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let (_, fields) = stat.rsplit_once(')').unwrap();
    // Sum `utime` and `stime`.
    let ticks: u32 = fields.split_whitespace().skip(11).take(2).map(|field| field.parse::<u32>().unwrap()).sum();
    TICK * ticks
}

/// Times each lifecycle step with many connectors. Prints the results without asserting on them.
#[test]
#[ignore = "manual: cargo test --release --lib -- --ignored --nocapture many_connectors_in_figures"]
fn many_connectors_in_figures() {
    let many = std::env::var("CONNECT_NODE_MANY").map_or(1000, |many| many.parse().unwrap());
    let cluster = new_cluster();
    with_worker_in_cluster(cluster.clone(), async |fixture| {
        fixture.wait_joined().await;
        let started_at = Instant::now();
        let puts = futures_util::stream::iter(0..many).map(|number| fixture.put(number, None));
        let mut latencies: Vec<Duration> = puts.buffer_unordered(CLIENTS).collect().await;
        latencies.sort_unstable();
        let (p50, p99) = (latencies[many / 2], latencies[many * 99 / 100]);
        println!("{many} connectors: created after {:?}, each p50 {p50:?}, p99 {p99:?}", started_at.elapsed());
        fixture.wait_running_units(2 * many).await;
        println!("... all running after {:?}", started_at.elapsed());
        let started_at = Instant::now();
        for number in 0..many {
            let name = settings(number).0;
            fixture.service.connector_status(name).await.unwrap();
        }
        println!("... all statuses after {:?}", started_at.elapsed());
        let before = cpu_time();
        tokio::time::sleep(IDLE_MEASUREMENT).await;
        let share = (cpu_time() - before).as_secs_f64() / IDLE_MEASUREMENT.as_secs_f64();
        let threads = std::fs::read_dir("/proc/self/task").unwrap().count();
        println!("... idle: {:.1} % of a core, {threads} threads", share * 100.0);
        let before = fixture.status_offsets().await;
        let change_latency = fixture.put(0, Some(("batch.size", "17"))).await;
        tokio::time::sleep(WAIT_AFTER_CHANGE).await;
        fixture.wait_running_units(2 * many).await;
        let after = fixture.status_offsets().await;
        let touched =
            after.iter().filter(|(unit, at)| unit.connector() != "c-0" && before.get(unit) != Some(at)).count();
        println!("... one change after {change_latency:?}, {touched} other units touched");
        let started_at = Instant::now();
        fixture.crash_herder().await;
        fixture
            .wait_until("the next herder runs all units", move |herder| {
                let started =
                    herder.units.running.values().filter(|running| running.state.0 == UnitState::Running).count();
                herder.units.herder_number == 2 && started >= 2 * many
            })
            .await;
        println!("... a new herder runs all units after {:?}", started_at.elapsed());
        let started_at = Instant::now();
        fixture.shutdown.request();
        println!("... {:?} after {:?}", fixture.wait_stopped().await, started_at.elapsed());
    });
    let started_at = Instant::now();
    with_worker_in_cluster(cluster.clone(), async |fixture| {
        fixture.wait_joined().await;
        println!("... a new worker has joined after {:?}", started_at.elapsed());
        fixture.wait_running_units(2 * many).await;
        println!("... and runs all units after {:?}", started_at.elapsed());
        let started_at = Instant::now();
        let delete = |number: usize| {
            let service = fixture.service.clone();
            let (name, precondition) = (format!("c-{number}"), Precondition::default());
            async move { service.delete_connector(name, precondition).await.unwrap() }
        };
        futures_util::stream::iter(0..many).map(delete).buffer_unordered(CLIENTS).collect::<Vec<()>>().await;
        while !fixture.status_offsets().await.is_empty() {
            assert!(started_at.elapsed() < 3 * TIMEOUT, "timed out waiting for the statuses to be removed");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        println!("... all deleted after {:?}", started_at.elapsed());
    });
    memory::forget(&cluster);
}

#[test]
fn creations_wait_while_all_validation_slots_are_taken() {
    const MANY: usize = 100;
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let executor = run_in_actor(&fixture.herder().await, |herder, _| herder.deps.executor.clone()).await.unwrap();
        let (unblock_tx, unblock_rx) = std::sync::mpsc::channel::<()>();
        let unblock_rx = Arc::new(std::sync::Mutex::new(unblock_rx));
        let blocking_calls = (0..CALLS_MAX).map(|_| {
            let unblock_rx = unblock_rx.clone();
            // Blocks until the sender is dropped.
            executor.call(UnitId::Connector("a".into()), TIMEOUT, move || unblock_rx.lock().unwrap().recv())
        });
        let creations = (0..MANY).map(|number| fixture.put(number, None));
        let all_submitted = async {
            // Requests start in order, so all creations have started by the time this one returns.
            fixture.service.connectors().await.unwrap();
            drop(unblock_tx);
        };
        // `put` panics if the request is rejected.
        let (blocking_calls, _, ()) =
            future::join3(future::join_all(blocking_calls), future::join_all(creations), all_submitted).await;
        assert!(blocking_calls.iter().all(Result::is_ok));
        fixture.wait_running_units(2 * MANY).await;
    });
}

#[test]
fn starts_and_connectors_are_counted() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.put(0, None).await;
        fixture.put(1, None).await;
        fixture.wait_running_units(4).await;
        // The task cannot read lines from a directory.
        fixture.put(0, Some(("file", "/"))).await;
        eventually("the task fails", async || fixture.count(UnitState::Failed).await == 1).await;
        let worker = fixture.metrics.worker();
        let attempts_and_failures = |starts: &connect_metrics::StartCounters| {
            [&starts.attempts, &starts.failures].map(|count| count.load(Ordering::Relaxed))
        };
        assert_eq!(
            (attempts_and_failures(&worker.connector_starts), attempts_and_failures(&worker.task_starts)),
            ([3, 0], [3, 1])
        );
        assert_eq!(worker.connectors.load(Ordering::Relaxed), 2);
        fixture.crash_herder().await;
        let restarted = async || attempts_and_failures(&worker.connector_starts)[0] == 5;
        eventually("the next herder starts the connectors", restarted).await;
        assert_eq!(worker.connectors.load(Ordering::Relaxed), 2);
    });
}

#[test]
fn changing_one_connector_does_not_affect_others() {
    const MANY: usize = 40;
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        for number in 0..MANY {
            fixture.put(number, None).await;
        }
        fixture.wait_running_units(2 * MANY).await;
        let runs = fixture.runs_of_other_connectors("c-0").await;
        // Statuses are also rewritten when the lease lapses on a busy machine, or when a task reports its missing
        // input. Repeat the change until one attempt is undisturbed: rewrites that the change causes occur every time.
        let started_at = Instant::now();
        for batch_size in 17.. {
            let before = fixture.status_offsets().await;
            fixture.change_first_connector(batch_size).await;
            let after = fixture.status_offsets().await;
            assert_eq!(fixture.runs_of_other_connectors("c-0").await, runs, "other units were restarted");
            let rewritten: Vec<_> =
                after.iter().filter(|(unit, at)| unit.connector() != "c-0" && before.get(unit) != Some(at)).collect();
            if rewritten.is_empty() {
                break;
            }
            assert!(started_at.elapsed() < TIMEOUT, "every change rewrote statuses of other units: {rewritten:?}");
        }
    });
}
