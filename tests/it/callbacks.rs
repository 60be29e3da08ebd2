//! Tests that the worker survives every kind of fault in every callback of every plugin type. [`table::TABLE`] lists
//! the expected outcomes, and docs/internals/callbacks.md is generated from it.
//!
//! The worker *abandons* a callback that does not return in time.

#[cfg(feature = "slow-tests")]
mod leaks;
mod offsets;
pub mod subject;
pub mod table;

use std::time::Duration;

use connect_api::Props;
use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use subject::{Component, faulty_config, own_topic};
use table::{CallContext, Cell, ExpectedOutcome, Row, TABLE};

use crate::scenarios::client::Body;
use crate::support::docs::assert_generated;
use crate::support::faulty::{self, FaultKind, early_class};
use crate::support::healthy::HealthyPipeline;
use crate::support::log;
use crate::support::node::{Setup, TestNode, until};
use crate::support::unique;

/// The callback timeout for tests in which a callback hangs. It is much longer than any healthy callback in these tests
/// takes, even if its thread has to wait for a CPU.
const CALLBACK_TIMEOUT_MS: u64 = 3_000;
/// Timeout for tests in which nothing hangs. It is long enough that a busy machine does not cause a plugin to be
/// abandoned.
const LONG_TIMEOUT_MS: u64 = 20_000;
/// How long a unit may take to stop.
const STOP_TIMEOUT_MS: u64 = 1000;
/// How long a worker may take to shut down: the units' stop timeout plus some time for Kafka to respond. This is less
/// than `LONG_TIMEOUT_MS`.
const WORKER_SHUTDOWN_LIMIT: Duration = Duration::from_secs(15);
/// Maximum number of threads that spin concurrently, to leave CPU time for other tests.
const SPINNING_MAX: usize = 4;
/// How many times a fault fires when the call is expected to be retried.
const FAULT_COUNT: u64 = 3;
/// Interval at which a sink checks for deleted partitions.
const METADATA_MAX_AGE_MS: u64 = 200;
/// Duration of a slow callback. It is longer than the default of `fault.slow.ms`.
const SLOW_MS: u64 = 300;

/// Defines one test for each table column. Each line gives the test name, the fault kind, and whether the plugin
/// declares itself as blocking.
macro_rules! columns {
    ($($(#[$attribute:meta])* $test:ident: $kind:ident, $blocking:literal;)*) => {
        const TESTED: &[FaultKind] = &[$(FaultKind::$kind),*];
        $(
            #[tokio::test]
            $(#[$attribute])*
            async fn $test() {
                run_column(FaultKind::$kind, $blocking).await;
            }
        )*
    };
}

columns! {
    survives_panic_in_every_callback: Panic, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_panic_in_every_blocking_callback: Panic, true;
    #[ignore = "slow: runs in .ci/full"]
    survives_retriable_error_in_every_callback: Retriable, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_fatal_error_in_every_callback: Error, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_schema_error_in_every_callback: Data, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_hang_in_every_callback: Block, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_hang_in_every_blocking_callback: Block, true;
    #[ignore = "slow: runs in .ci/full"]
    survives_delay_in_every_callback: Slow, false;
    #[ignore = "slow: runs in .ci/full"]
    survives_busy_loop_in_every_callback: Spin, false;
}

#[test]
fn documentation_matches_callback_table() {
    assert!(FaultKind::ALL.iter().all(|(kind, _)| TESTED.contains(kind)), "a column of the table has no test");
    assert_generated("docs/internals/callbacks.md", "callbacks", &table::render_markdown());
}

/// A test case for one table cell that involves a plugin.
struct Case {
    name: String,
    /// The key under which the plugin's calls are counted.
    key: String,
    row: &'static Row,
    outcome: ExpectedOutcome,
    kind: FaultKind,
    blocking: bool,
}

impl Case {
    fn new(row: &'static Row, outcome: ExpectedOutcome, kind: FaultKind, blocking: bool) -> Case {
        let name = unique(&format!("{}-{}-{}", kind.as_str(), row.component.title().replace(' ', "-"), row.callback));
        let has_early_fault = matches!(row.callback, "config" | "initialize");
        let key = if has_early_fault { early_class(row.callback, row.component.is_sink(), kind) } else { name.clone() };
        Case { name, key, row, outcome, kind, blocking }
    }

    /// Returns whether the callback runs before the plugin receives its settings, so that the fault must be selected by
    /// a dedicated connector class.
    fn has_early_fault(&self) -> bool {
        self.key != self.name
    }

    /// Returns the phase name under which calls to the callback are counted.
    fn phase(&self) -> String {
        match (self.row.component, self.row.callback) {
            (Component::Connector, "config") => "config".to_owned(),
            (Component::Connector, callback) => format!("connector.{callback}"),
            (_, callback) => callback.to_owned(),
        }
    }

    fn config(&self, healthy: &HealthyPipeline) -> Props {
        let Case { name, row: Row { component, .. }, outcome, kind, blocking, .. } = self;
        let times = match (outcome, kind) {
            (ExpectedOutcome::CallRetried, _) => FAULT_COUNT.to_string(),
            (_, FaultKind::Slow) => "1".to_owned(),
            _ => u64::MAX.to_string(),
        };
        let (phase, slow) = (self.phase(), SLOW_MS.to_string());
        let after = if self.row.context == CallContext::Restart { "1" } else { "0" };
        let faults =
            [("phase", &*phase), ("kind", kind.as_str()), ("times", &times), ("slow.ms", &slow), ("after", after)];
        let faults: &[_] = if self.has_early_fault() { &[] } else { &faults };
        let mut config = faulty_config(*component, *blocking, &healthy.topic, name, faults);
        if self.has_early_fault() {
            config.insert("connector.class".into(), self.key.clone());
        }
        if self.row.context == CallContext::PartitionsDeleted {
            config.insert("topics".into(), format!("{},{}", healthy.topic, own_topic(name)));
            config.insert("consumer.override.metadata.max.age.ms".into(), METADATA_MAX_AGE_MS.to_string());
        }
        config
    }

    /// Returns whether the fault ties up a thread indefinitely. A pending future does not.
    fn holds_thread(&self) -> bool {
        let is_async_callback = self.row.component.is_async() && !matches!(self.row.callback, "config" | "validate");
        self.kind == FaultKind::Spin || (self.kind == FaultKind::Block && (!is_async_callback || self.blocking))
    }

    /// Creates the connector and causes the faulty callback to be called.
    async fn trigger(&self, setup: &Setup, node: &TestNode, healthy: &HealthyPipeline) {
        if self.row.context == CallContext::PartitionsDeleted {
            setup.create_topic(&own_topic(&self.name), 1).await;
            setup.write(&[ProducerRecord::keyed(own_topic(&self.name), b"1".to_vec(), Some("1".into()))]).await;
        }
        let config = self.config(healthy);
        let config: Vec<_> = config.iter().map(|(name, value)| (&**name, &**value)).collect();
        let reply = node.put_config(&self.name, &config).await;
        let body = reply.body.json();
        if self.outcome == ExpectedOutcome::RequestFails {
            assert_eq!(reply.status, 500, "{}: {body}", self.name);
            let hung = format!("within {CALLBACK_TIMEOUT_MS} ms");
            let expected_text = if self.kind == FaultKind::Panic { "on purpose" } else { &*hung };
            assert!(body["message"].as_str().unwrap().contains(expected_text), "{}: {body}", self.name);
        } else {
            assert_eq!(reply.status, 201, "{}: {body}", self.name);
        }
        if self.is_shutdown_callback() {
            node.wait_until_running(&self.name, 1).await;
            if self.row.callback == "close" {
                // `close` is only called after `open`.
                self.until("the task has opened partitions", node, async || faulty::calls(&self.name, "open") > 0)
                    .await;
            }
            node.delete(&self.name).await;
        }
        match self.row.context {
            CallContext::Any => {}
            CallContext::Restart => {
                node.wait_until_running(&self.name, 1).await;
                let reply = node.call("POST", &format!("/connectors/{}/restart", self.name), None).await;
                // The response reports the failure, unless the restart takes too long.
                assert!(matches!(reply.status, 204 | 500), "{}: {}", self.name, reply.status);
            }
            CallContext::PartitionsDeleted => {
                let topic = own_topic(&self.name);
                let is_read = async || {
                    faulty::received_records(&self.name).iter().any(|record| *record.partition.topic == *topic)
                };
                self.until("the sink has read from its own topic", node, is_read).await;
                setup.backend().admin().delete_topic(&topic).await.unwrap();
            }
        }
    }

    fn is_shutdown_callback(&self) -> bool {
        matches!(self.row.callback, "stop" | "close") && self.row.context == CallContext::Any
    }

    /// Waits for the expected outcome and checks it.
    async fn assert_outcome(&self, setup: &Setup, node: &TestNode, healthy: &HealthyPipeline) {
        let name = &self.name;
        match self.outcome {
            ExpectedOutcome::TaskFails(phase) => {
                self.assert_failed(&node.wait_for_state(name, Some(0), "FAILED").await, phase);
                assert_eq!(node.state(name, None).await["state"], "RUNNING", "{name}");
            }
            ExpectedOutcome::ConnectorFails(phase) => {
                self.assert_failed(&node.wait_for_state(name, None, "FAILED").await, phase);
                if self.row.context == CallContext::Restart {
                    self.assert_task_progress(node).await;
                } else {
                    assert_eq!(node.get(&format!("/connectors/{name}/tasks")).await.body.json(), &json!([]), "{name}");
                }
            }
            ExpectedOutcome::RequestFails => {
                assert_eq!(node.get(&format!("/connectors/{name}")).await.status, 404, "{name}")
            }
            ExpectedOutcome::CallRetried => {
                self.until("the callback is retried", node, async || self.calls() > FAULT_COUNT).await;
                self.assert_progress(node).await;
                assert!(
                    self.delivered_offsets().windows(2).all(|pair| pair[1] == pair[0] + 1),
                    "{name}: each record should be delivered exactly once"
                );
            }
            ExpectedOutcome::TaskContinues => {
                self.until("the callback is called again", node, async || self.calls() > FAULT_COUNT).await;
                self.assert_progress(node).await;
            }
            ExpectedOutcome::RecordsRedelivered => {
                let redelivered = async || self.delivered_offsets().windows(2).any(|pair| pair[1] <= pair[0]);
                self.until("records are redelivered", node, redelivered).await;
                self.assert_progress(node).await;
                let (_, _, sink_offsets) = self.written(setup).await;
                assert!(sink_offsets.is_empty(), "{name}: no offset should be committed");
            }
            ExpectedOutcome::StopCompletes | ExpectedOutcome::Abandoned => self.assert_stopped(node, healthy).await,
            ExpectedOutcome::WorkerWaits => {
                let returned = async || faulty::returned(&self.key, &self.phase()) > 0;
                self.until("the callback returns", node, returned).await;
                if !self.is_shutdown_callback() {
                    self.assert_progress(node).await;
                }
            }
            ExpectedOutcome::CommitRetried => unreachable!("this outcome only applies to offset commits"),
        }
        if self.outcome.is_logged() {
            let logged = async || log::has_line_with(&[&format!("connector=\"{name}\""), "on purpose"]);
            self.until("the error is logged", node, logged).await;
        }
    }

    async fn assert_stopped(&self, node: &TestNode, healthy: &HealthyPipeline) {
        let name = &self.name;
        let gone = async || node.get(&format!("/connectors/{name}/status")).await.status == 404;
        self.until("the connector is deleted", node, gone).await;
        self.until("the shutdown callback was called", node, async || self.calls() > 0).await;
        // A new connector with the same name must not conflict with the old one. Its fault fires when the worker shuts
        // down.
        if !self.holds_thread() {
            let config = self.config(healthy);
            let config: Vec<_> = config.iter().map(|(name, value)| (&**name, &**value)).collect();
            node.create(name, &config).await;
            node.wait_until_running(name, 1).await;
        }
    }

    fn assert_failed(&self, unit: &Value, phase: &str) {
        let expected_text = match self.kind {
            FaultKind::Panic => "panics in",
            FaultKind::Block | FaultKind::Spin => "did not return within",
            _ => "on purpose",
        };
        let trace = unit["trace"].to_string();
        let has_phase_and_cause = trace.contains(&format!("failed in {phase}: ")) && trace.contains(expected_text);
        assert!(has_phase_and_cause, "{}: {trace}", self.name);
    }

    /// Checks that the connector is running and that its task makes progress.
    async fn assert_progress(&self, node: &TestNode) {
        node.wait_until_running(&self.name, 1).await;
        self.assert_task_progress(node).await;
    }

    async fn assert_task_progress(&self, node: &TestNode) {
        let phase = if self.row.component.is_sink() { "put" } else { "poll" };
        let before = faulty::calls(&self.name, phase);
        self.until("the task makes progress", node, async || faulty::calls(&self.name, phase) > before + 2).await;
        assert_eq!(node.state(&self.name, Some(0)).await["state"], "RUNNING", "{}", self.name);
    }

    async fn until(&self, what: &str, node: &TestNode, condition: impl AsyncFn() -> bool) {
        node.until(&format!("{}: {what}", self.name), condition).await;
    }

    fn calls(&self) -> u64 {
        faulty::calls(&self.key, &self.phase())
    }

    fn delivered_offsets(&self) -> Vec<i64> {
        faulty::received_records(&self.name).iter().map(|record| record.offset).collect()
    }

    /// Returns the zombie entry that `GET /cluster` should list for this case.
    fn zombie(&self) -> Value {
        let (task, phase) = match self.outcome {
            ExpectedOutcome::TaskFails(phase) => (Some(0), phase),
            ExpectedOutcome::ConnectorFails(phase) => (None, phase),
            ExpectedOutcome::RequestFails => (None, "validate"),
            _ if self.row.component == Component::Connector => (None, self.row.callback),
            _ => (Some(0), self.row.callback),
        };
        json!({"connector": self.name, "task": task, "phase": phase})
    }

    /// Returns what the connector has written to Kafka: the record count, the source offset count and the committed
    /// sink offsets. Returns nothing for a restart case, because its tasks keep running and writing.
    async fn written(&self, setup: &Setup) -> (usize, usize, Vec<i64>) {
        if self.row.context == CallContext::Restart {
            return Default::default();
        }
        let records = setup.values(&own_topic(&self.name)).await.len();
        let is_own = |key: &[u8]| String::from_utf8_lossy(key).contains(&format!("\"{}\"", self.name));
        let offsets = setup.records(setup.get("offset.storage.topic")).await;
        let offsets = offsets.iter().filter(|(key, _)| key.as_deref().is_some_and(is_own)).count();
        let committed = setup.backend().committed_offsets().all(&format!("connect-{}", self.name)).await.unwrap();
        (records, offsets, committed.into_iter().map(|(_, offset)| offset).collect())
    }
}

/// Returns the zombies listed by `GET /cluster`, without timestamps, and the zombie thread count if that endpoint and
/// the metrics agree on it.
async fn zombies(node: &TestNode) -> (Vec<Value>, Option<usize>) {
    let reply = node.get("/cluster?units=false").await;
    let worker = &reply.body.json()["worker"];
    let mut entries = worker["zombies"].as_array().cloned().unwrap_or_default();
    for zombie in &mut entries {
        let since = zombie.as_object_mut().unwrap().remove("since_ms");
        assert!(since.and_then(|since| since.as_i64()) > Some(0), "{zombie}");
    }
    entries.sort_by_key(|zombie| zombie["connector"].to_string());
    let Body::Other(metrics) = node.get("/metrics").await.body else {
        panic!("the metrics response is not plain text")
    };
    let count = metrics.lines().find_map(|line| line.strip_prefix("kafka_connect_worker_zombie_thread_count "));
    let count = count.and_then(|count| count.parse::<usize>().ok());
    // The two requests are not atomic, so zombies may appear or disappear between them.
    (entries, count.filter(|count| worker["zombie_threads"] == *count))
}

/// Checks that a hung callback is listed as a zombie while it holds a thread, and that it cannot write anything when it
/// finally returns.
async fn assert_zombies_cannot_write(setup: &Setup, node: &TestNode, cases: &[&Case]) {
    let mut expected: Vec<Value> = cases.iter().map(|case| case.zombie()).collect();
    expected.sort_by_key(|zombie| zombie["connector"].to_string());
    let count = Some(expected.len());
    node.until(&format!("the zombies are {expected:?}"), async || zombies(node).await == (expected.clone(), count))
        .await;
    let mut before = Vec::new();
    for case in cases {
        before.push(case.written(setup).await);
    }
    for case in cases {
        assert_eq!(faulty::returned(&case.key, &case.phase()), 0, "{}", case.name);
        faulty::release(&case.key);
    }
    node.until("no zombies remain", async || zombies(node).await == (vec![], Some(0))).await;
    for (case, before) in cases.iter().zip(before) {
        assert!(faulty::returned(&case.key, &case.phase()) > 0, "{}", case.name);
        assert_eq!(case.written(setup).await, before, "{} wrote after it was abandoned", case.name);
    }
}

/// Runs all cells of one table column in a single worker.
async fn run_column(kind: FaultKind, blocking: bool) {
    let with_outcome = |row: &'static Row| match row.cell(kind) {
        Cell::Expected(outcome) => Some((row, outcome)),
        Cell::NotApplicable(_) => None,
    };
    let (offset_rows, plugin_rows): (Vec<_>, Vec<_>) = TABLE
        .iter()
        .filter_map(with_outcome)
        .partition(|(row, _)| matches!(row.component, Component::SourceOffsets | Component::SinkOffsets));
    let run_offset_cases = async {
        // Offset commits do not involve a plugin, so they need no blocking variant.
        for (row, _) in offset_rows.into_iter().filter(|_| !blocking) {
            offsets::check_commit_recovers(row.component, kind).await;
        }
    };
    let cases = plugin_rows.into_iter().map(|(row, outcome)| Case::new(row, outcome, kind, blocking));
    // Faults in `config` and `initialize` use dedicated connector classes, which have no blocking variant.
    let cases: Vec<_> = cases.filter(|case| !(blocking && case.has_early_fault())).collect();
    tokio::join!(run_offset_cases, run_plugin_cases(kind, &cases));
}

async fn run_plugin_cases(kind: FaultKind, cases: &[Case]) {
    let hangs = matches!(kind, FaultKind::Block | FaultKind::Spin);
    let (callback_timeout, stop_timeout) =
        if hangs { (CALLBACK_TIMEOUT_MS, STOP_TIMEOUT_MS) } else { (LONG_TIMEOUT_MS, LONG_TIMEOUT_MS) };
    let setup = Setup::memory()
        .with("task.callback.timeout.ms", callback_timeout)
        .with("task.shutdown.graceful.timeout.ms", stop_timeout);
    let node = setup.start().await;
    let healthy = HealthyPipeline::start(&node).await;
    for batch in cases.chunks(if kind == FaultKind::Spin { SPINNING_MAX } else { cases.len() }) {
        futures_util::future::join_all(batch.iter().map(|case| case.trigger(&setup, &node, &healthy))).await;
        for case in batch {
            case.assert_outcome(&setup, &node, &healthy).await;
        }
        let thread_holders: Vec<&Case> = batch.iter().filter(|case| case.holds_thread()).collect();
        assert_zombies_cannot_write(&setup, &node, &thread_holders).await;
    }
    let before = healthy.count();
    node.until("the healthy connectors make progress", async || healthy.count() > before + 500).await;
    let time = node.stop().await;
    assert!(time < WORKER_SHUTDOWN_LIMIT, "shutdown took {time:?}");
    healthy.assert_complete();
    for case in cases {
        // Release any thread that the shutdown callback still holds.
        faulty::release(&case.key);
        until(&format!("all plugin instances of {} are dropped", case.name), async || {
            faulty::live_instances(&case.name) == 0
        })
        .await;
    }
}
