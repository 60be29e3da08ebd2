//! Tests for Java plugins that throw, hang or terminate their JVM. The tables `EXCEPTIONS` and `JVM_FAULTS` are
//! published in docs/internals/callbacks.md.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connect_backend::ProducerRecord;
use connect_test_size::subset;
use serde_json::json;

use super::{Config, Probe, is_complete, jars, numbers, start_worker};
use crate::support::broker::Broker;
use crate::support::docs::assert_generated;
use crate::support::group::WorkerGroup;
use crate::support::java_plugins::{
    self, CONVERTER, HEADER_CONVERTER, Journal, PREDICATE, SINK, SOURCE, TRANSFORMATION, is_jvm_running,
};
use crate::support::kafka_lib;
use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within};
use crate::support::relay::Relay;
use crate::support::unique;

/// A callback timeout that is longer than any healthy call takes on a busy machine, including JVM startup.
const CALLBACK_TIMEOUT_MS: &str = "10000";

/// The effect of an exception.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Effect {
    ConnectorFails,
    TaskFails,
    /// The task continues with the next call.
    Continues,
    /// The same records are redelivered.
    Redelivered,
    /// The unit still stops as requested.
    Stops,
}

impl Effect {
    const ALL: [(Effect, &str); 5] = [
        (Effect::ConnectorFails, "connector FAILED"),
        (Effect::TaskFails, "task FAILED"),
        (Effect::Continues, "logged, task continues"),
        (Effect::Redelivered, "logged, records redelivered"),
        (Effect::Stops, "logged, stop completes"),
    ];
}

/// Each entry has a method, the kind of exception that it throws, and the effect.
const EXCEPTIONS: &[(&str, &str, Effect)] = &[
    ("SourceConnector.start", "throw", Effect::ConnectorFails),
    ("SourceConnector.taskConfigs", "throw", Effect::ConnectorFails),
    ("SourceConnector.stop", "throw", Effect::Stops),
    ("SinkConnector.start", "throw", Effect::ConnectorFails),
    ("SinkConnector.taskConfigs", "throw", Effect::ConnectorFails),
    ("SinkConnector.stop", "throw", Effect::Stops),
    ("SourceTask.start", "throw", Effect::TaskFails),
    ("SourceTask.poll", "error", Effect::TaskFails),
    ("SourceTask.poll", "retriable", Effect::Continues),
    ("SourceTask.commitRecord", "throw", Effect::Continues),
    ("SourceTask.commit", "throw", Effect::Continues),
    ("SourceTask.stop", "throw", Effect::Stops),
    ("SinkTask.start", "config", Effect::TaskFails),
    ("SinkTask.open", "throw", Effect::TaskFails),
    ("SinkTask.put", "throw", Effect::TaskFails),
    ("SinkTask.put", "retriable", Effect::Redelivered),
    ("SinkTask.preCommit", "throw", Effect::Redelivered),
    ("SinkTask.flush", "error", Effect::Redelivered),
    ("SinkTask.close", "throw", Effect::Stops),
    ("SinkTask.stop", "throw", Effect::Stops),
    ("Converter.configure", "throw", Effect::TaskFails),
    ("Converter.fromConnectData", "data", Effect::TaskFails),
    ("Converter.toConnectData", "data", Effect::TaskFails),
    ("HeaderConverter.configure", "throw", Effect::TaskFails),
    ("HeaderConverter.fromConnectHeader", "data", Effect::TaskFails),
    ("HeaderConverter.toConnectHeader", "data", Effect::TaskFails),
    ("Transformation.configure", "throw", Effect::TaskFails),
    ("Transformation.apply", "data", Effect::TaskFails),
    ("Predicate.configure", "throw", Effect::TaskFails),
    ("Predicate.test", "throw", Effect::TaskFails),
];

/// More cases in the format of `EXCEPTIONS`. The Kafka clients' `TimeoutException` is retried in `poll`, but not in
/// `put`.
const TIMEOUTS: [(&str, &str, Effect); 2] =
    [("SourceTask.poll", "timeout", Effect::Continues), ("SinkTask.put", "timeout", Effect::TaskFails)];

/// A fault that terminates a JVM.
struct JvmFault {
    /// The test plugin's fault kind, or a signal name.
    kind: &'static str,
    /// The description of the fault in the documentation.
    fault: &'static str,
    /// Whether the worker can identify the unit that caused it.
    is_attributable: bool,
    /// Text expected in the status of every unit that ran in the JVM.
    reason: &'static str,
}

const JVM_FAULTS: [JvmFault; 5] = [
    JvmFault { kind: "exit", fault: "`System.exit`", is_attributable: true, reason: "System.exit" },
    JvmFault {
        kind: "memory",
        fault: "a call throws an `OutOfMemoryError`",
        is_attributable: true,
        reason: "OutOfMemoryError",
    },
    JvmFault { kind: "heap", fault: "the heap is full", is_attributable: false, reason: "out of memory" },
    JvmFault { kind: "SEGV", fault: "native code crashes", is_attributable: false, reason: "SIGSEGV" },
    JvmFault {
        kind: "KILL",
        fault: "`kill -9`, from an operator or the OS",
        is_attributable: false,
        reason: "signal 9",
    },
];

#[test]
fn documentation_matches_fault_tables() {
    let mut text = "| Outcome | Method that throws an exception or an `Error` |\n| --- | --- |\n".to_owned();
    for (effect, label) in Effect::ALL {
        let format_call = |(call, kind, _): &(&str, &str, Effect)| {
            format!("`{call}`{}", if *kind == "retriable" { " (a `RetriableException`)" } else { "" })
        };
        let calls: Vec<_> = EXCEPTIONS.iter().filter(|(.., found)| *found == effect).map(format_call).collect();
        text.push_str(&format!("| {label} | {} |\n", calls.join(", ")));
    }
    assert_generated("docs/internals/callbacks.md", "java-exceptions", &text);
    let mut text =
        "| Fault | Unit that caused it | Other units in the same JVM | All other units |\n| --- | --- | --- | --- |\n"
            .to_owned();
    for JvmFault { fault, is_attributable, .. } in JVM_FAULTS {
        let culprit_effect = if is_attributable {
            "FAILED, with the reason"
        } else {
            "restarted, because the cause cannot be attributed"
        };
        text.push_str(&format!("| {fault} | {culprit_effect} | restarted | unaffected |\n"));
    }
    text.push_str("| a call times out | FAILED: the JVM is killed | restarted | unaffected |\n");
    assert_generated("docs/internals/callbacks.md", "java-processes", &text);
}

/// Returns settings that inject a fault into `call`.
fn fault_config(probe: &Probe, call: &str, kind: &str) -> Config {
    let journal = probe.journal.0.display().to_string();
    let fault = [("fault.call", call), ("fault.kind", kind), ("journal", &journal)];
    let config = Config::default().with("", &[("count", "300"), ("batch", "1")]);
    let transformation = [("transforms", "t"), ("transforms.t.type", TRANSFORMATION)];
    match call.split('.').next() {
        Some("Converter") => config.with("", &[("value.converter", CONVERTER)]).with("value.converter.", &fault),
        Some("HeaderConverter") => {
            config.with("", &[("header.converter", HEADER_CONVERTER)]).with("header.converter.", &fault)
        }
        Some("Transformation") => config.with("", &transformation).with("transforms.t.", &fault),
        Some("Predicate") => config
            .with("", &transformation)
            .with("", &[("transforms.t.predicate", "p"), ("predicates", "p"), ("predicates.p.type", PREDICATE)])
            .with("predicates.p.", &fault),
        _ => config.with("", &fault[..2]),
    }
}

/// Runs all cases concurrently in one JVM, to show that they do not affect each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn exceptions_have_documented_effects() {
    let healthy = Probe::new("healthy").await;
    healthy.put(SOURCE, &[("batch", "1")]).await;
    let cases =
        EXCEPTIONS.iter().chain(&TIMEOUTS).map(|(call, kind, effect)| check_exception(&healthy, call, kind, *effect));
    futures_util::future::join_all(cases).await;
    assert_eq!(healthy.worker.states(&healthy.name).await, ["RUNNING", "RUNNING"]);
    assert_eq!(healthy.journal.entries("SourceTask.start").len(), 1);
    healthy.request("DELETE", "").await;
}

async fn check_exception(healthy: &Probe, call: &str, kind: &str, effect: Effect) {
    let probe = Probe::on(&healthy.worker, &call.to_lowercase().replace('.', "-"));
    let is_sink = call.starts_with("Sink") || call.contains(".toConnect");
    if is_sink {
        probe.write(&["a", "b"]).await;
        let with_header = ProducerRecord::keyed(probe.topic.clone(), "key", None);
        probe.cluster().write(&[ProducerRecord { headers: vec![("h".into(), None)], ..with_header }]).await;
    }
    probe.put(if is_sink { SINK } else { SOURCE }, &fault_config(&probe, call, kind).pairs()).await;
    if effect == Effect::Stops {
        probe.wait_for_states(&["RUNNING", "RUNNING"]).await;
        // Wait until the task is active, because partitions that were never opened are not closed.
        probe.wait_for_journal(if is_sink { "record 1 key: b" } else { "SourceTask.poll" }).await;
        probe.request("DELETE", "").await;
    }
    probe.wait_for_journal(&format!("fault in {call}")).await;
    let wait_for_repeat = async |entry: &str| {
        let repeated = async || probe.journal.entries(entry).len() > 1;
        probe.worker.eventually(&format!("{call} throws, and {entry:?} is repeated"), repeated).await;
        probe.wait_for_states(&["RUNNING", "RUNNING"]).await;
    };
    match effect {
        Effect::Continues => wait_for_repeat(call).await,
        Effect::Redelivered => wait_for_repeat("record 0 key: a").await,
        Effect::Stops => {
            let path = format!("/connectors/{}/status", probe.name);
            let gone = async || probe.worker.get(&path).await.status == 404;
            probe.worker.eventually(&format!("{call} throws, and the connector is deleted"), gone).await;
        }
        Effect::ConnectorFails | Effect::TaskFails => {
            let unit = if effect == Effect::TaskFails { "/tasks/0" } else { "/connector" };
            let failed = async || probe.status().await.pointer(unit).is_some_and(|unit| unit["state"] == "FAILED");
            probe.worker.eventually(&format!("{call} throws, and {unit} is FAILED"), failed).await;
            let status = probe.status().await;
            let trace = status.pointer(unit).and_then(|unit| unit["trace"].as_str()).unwrap_or_default();
            // The timeout exception from Kafka's clients has no stack trace.
            let has_stack_trace = kind == "timeout" || trace.contains("at probe.");
            assert!(trace.contains("on purpose") && has_stack_trace, "{call}: {status}");
        }
    }
    if effect != Effect::Stops {
        probe.request("DELETE", "").await;
    }
}

/// Starts a source that shares its JVM with other connectors and has no restart policy.
async fn start_neighbor(worker: &Arc<Worker>) -> Probe {
    let probe = Probe::on(worker, "neighbour");
    probe.put(SOURCE, &[("batch", "1")]).await;
    probe.wait_for_journal("SourceTask.commitRecord 9").await;
    probe
}

/// Returns the PID of the JVM in which the source last started.
fn jvm_pid(probe: &Probe) -> u32 {
    let starts = probe.journal.entries("SourceTask.start");
    starts.last().and_then(|start| start.split(' ').next()?.parse().ok()).expect("the journal should record the PID")
}

/// Waits until the source runs in a new JVM, has lost no records, and reports the restart reason.
async fn wait_for_restart_in_new_jvm(probe: &Probe, old_pid: u32, reason: &str) {
    let name = &probe.name;
    let sent = async || numbers(&probe.worker, &probe.topic).await;
    let has_new_pid = async || jvm_pid(probe) != old_pid;
    probe.worker.eventually(&format!("{name} has a new process"), has_new_pid).await;
    let count_at_restart = sent().await.len();
    let has_progressed = async || sent().await.len() > count_at_restart;
    probe.worker.eventually(&format!("{name} produces more records"), has_progressed).await;
    let sent = sent().await;
    assert!(is_complete(&sent), "{name} has lost records: {sent:?}");
    assert!(!is_jvm_running(old_pid), "the old process is still running");
    let reports_reason = async || {
        let status = probe.status().await;
        let has_reason = |unit: &str| {
            let reported = status.pointer(unit).and_then(|unit| unit["restart"]["reason"].as_str()).unwrap_or_default();
            reported.starts_with("was restarted because the Java process ") && reported.contains(reason)
        };
        has_reason("/connector") && has_reason("/tasks/0")
    };
    probe.worker.eventually(&format!("the status of {name} contains {reason:?}"), reports_reason).await;
    probe.wait_for_states(&["RUNNING", "RUNNING"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn jvm_exit_affects_only_its_own_units() {
    let jars = jars().await;
    let reports = kafka_lib::directory("java").join("crash-%p.log");
    let options = format!("-XX:ErrorFile={} -XX:-CreateCoredumpOnCrash", reports.display());
    let settings = [("java.process", "plugin"), ("java.options", options.as_str())];
    let worker = Arc::new(start_worker(&[&jars.probe], &settings).await);
    let neighbor = start_neighbor(&worker).await;
    let (native_connector, file) = (unique("far"), worker.directory().join("far"));
    File::create(&file).unwrap();
    let path = file.display().to_string();
    worker
        .put_config(
            &native_connector,
            &[("connector.class", "FileStreamSource"), ("file", &path), ("topic", &native_connector)],
        )
        .await;
    for (number, JvmFault { kind, is_attributable, reason, .. }) in JVM_FAULTS.into_iter().enumerate() {
        let old_pid = jvm_pid(&neighbor);
        let victim = Probe::on(&worker, &kind.to_lowercase());
        if matches!(kind, "SEGV" | "KILL") {
            victim.put(SOURCE, &[]).await;
            victim.wait_for_journal("SourceTask.commitRecord 9").await;
            assert_eq!(jvm_pid(&victim), old_pid, "both connectors should share a JVM");
            signal(old_pid, kind).await;
        } else {
            let fault = [("fault.call", "SourceTask.poll"), ("fault.kind", kind), ("fault.after", "2")];
            victim.put(SOURCE, &fault).await;
        }
        wait_for_restart_in_new_jvm(&neighbor, old_pid, reason).await;
        if is_attributable {
            victim.wait_for_states(&["RUNNING", "FAILED"]).await;
            let status = victim.status().await;
            let trace = status["tasks"][0]["trace"].as_str().unwrap_or_default();
            assert!(trace.contains(reason), "{kind}: {status}");
        } else {
            wait_for_restart_in_new_jvm(&victim, old_pid, reason).await;
        }
        victim.request("DELETE", "").await;
        append(&file, number);
        let arrived = async || numbers(&worker, &native_connector).await.len() == number + 1;
        worker.eventually("a connector outside the JVM keeps running", arrived).await;
    }
    let native_starts =
        worker.log().lines().filter(|line| line.contains(&native_connector) && line.ends_with(": running")).count();
    assert_eq!(native_starts, 2, "the connector and its task should each start once");
}

fn append(file: &Path, number: usize) {
    writeln!(File::options().append(true).open(file).unwrap(), "{number}").unwrap();
}

async fn signal(jvm_pid: u32, name: &str) {
    let sent = tokio::process::Command::new("kill").args(["-s", name, &jvm_pid.to_string()]).status().await.unwrap();
    assert!(sent.success());
}

/// A running worker kills a plugin's subprocesses together with the JVM. This test checks that they also exit when the
/// worker itself is killed and cannot do that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugin_subprocess_exits_when_worker_is_killed() {
    let jars = jars().await;
    let mut worker = start_worker(&[&jars.probe], &[]).await;
    let (topic, journal) = (unique("starting"), Journal(worker.directory().join("journal")));
    let path = journal.0.display().to_string();
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("journal", &*path), ("starts", "sleep")];
    worker.put_config("starting", &config).await;
    worker.eventually("the plugin has started a subprocess", async || journal.has("program")).await;
    let subprocess_pid = &journal.entries("program")[0];
    // A process that has exited but has not been reaped has an empty command line.
    let is_running = || fs::read(format!("/proc/{subprocess_pid}/cmdline")).is_ok_and(|command| !command.is_empty());
    assert!(is_running());
    worker.kill().await;
    assert!(holds_within(WAIT_TIMEOUT, async || !is_running()).await, "subprocess {subprocess_pid} is still running");
}

/// The JVM ignores the termination signal, because that signal is often sent to a worker and all of its processes
/// together. A plugin's subprocess must still react to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugin_can_terminate_its_subprocess() {
    let probe = Probe::new("ending").await;
    probe.put(SOURCE, &[("count", "5"), ("starts", "ended")]).await;
    probe.wait_for_journal("program").await;
    probe.request("DELETE", "").await;
    probe.wait_for_journal("program ended").await;
    assert_eq!(probe.journal.entries("program ended"), ["true"]);
}

/// Many plugins rely on `File.deleteOnExit` to remove the native libraries that they unpack.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugin_temp_files_are_deleted_on_jvm_exit() {
    let jars = jars().await;
    let probe = Probe::on(&Arc::new(start_worker(&[&jars.probe], &[]).await), "leaving");
    let temp_file = probe.journal.0.with_extension("left");
    File::create(&temp_file).unwrap();
    let path = temp_file.display().to_string();
    probe.put(SOURCE, &[("count", "5"), ("leaves", &path)]).await;
    probe.wait_for_journal("SourceTask.commitRecord 4").await;
    assert!(temp_file.exists());
    probe.request("DELETE", "").await;
    probe.worker.eventually("the file is deleted", async || !temp_file.exists()).await;
}

/// A normal run covers only one call, because each case has to wait for the callback timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn hung_call_gets_its_jvm_killed() {
    const CALLS: [&str; 4] = ["SourceTask.start", "SinkTask.put", "SourceTask.stop", "SourceConnector.validate"];
    let jars = jars().await;
    for call in subset(CALLS, 1) {
        let settings = [
            ("java.process", "plugin"),
            ("task.callback.timeout.ms", CALLBACK_TIMEOUT_MS),
            ("task.shutdown.graceful.timeout.ms", "2000"),
        ];
        let worker = Arc::new(start_worker(&[&jars.probe], &settings).await);
        let neighbor = start_neighbor(&worker).await;
        let old_pid = jvm_pid(&neighbor);
        let victim = Probe::on(&worker, "hanging");
        if call == "SourceConnector.validate" {
            check_hung_validation(&victim).await;
            assert_eq!(jvm_pid(&neighbor), old_pid, "validation should run in a separate JVM");
            continue;
        }
        let class = if call == "SinkTask.put" { SINK } else { SOURCE };
        if class == SINK {
            victim.write(&["a"]).await;
        }
        victim.put(class, &[("fault.call", call), ("fault.kind", "hang")]).await;
        if call == "SourceTask.stop" {
            victim.wait_for_journal("SourceTask.commitRecord 9").await;
            victim.request("DELETE", "").await;
        } else {
            let failed = async || victim.worker.states(&victim.name).await.last().is_some_and(|it| it == "FAILED");
            worker.eventually(&format!("the task that hangs in {call} is FAILED"), failed).await;
        }
        wait_for_restart_in_new_jvm(&neighbor, old_pid, "hanging").await;
    }
}

/// Checks that a hung validation eventually fails and does not block another validation.
async fn check_hung_validation(victim: &Probe) {
    let journal = victim.journal.0.display().to_string();
    let validate = async |hanging_call: &str| {
        let config = json!({
            "connector.class": SOURCE, "name": victim.name, "topic": victim.topic, "journal": journal,
            "fault.call": hanging_call, "fault.kind": "hang"
        });
        let path = format!("/connector-plugins/{SOURCE}/config/validate");
        victim.worker.call("PUT", &path, Some(&config)).await.unwrap().status
    };
    let healthy = async {
        victim.wait_for_journal("fault in SourceConnector.validate").await;
        validate("none").await
    };
    let hung = validate("SourceConnector.validate");
    tokio::pin!(healthy, hung);
    tokio::select! {
        status = &mut hung => panic!("the second validation waited for the hung one, which returned {status}"),
        status = &mut healthy => assert_eq!(status, 200),
    }
    assert_eq!(hung.await, 500);
}

/// A task that hangs in `stop` may still write, so it must not start elsewhere while its old JVM is alive. The test
/// task checks this at startup, and writes `starts beside` to the journal if the old JVM is still there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn task_moves_only_after_its_jvm_has_exited() {
    let jars = jars().await;
    let java = java_plugins::settings(&[&jars.probe]);
    let mut settings: Vec<_> = java.iter().map(|(name, value)| (*name, value.as_str())).collect();
    settings.push(("task.shutdown.graceful.timeout.ms", "4000"));
    let mut group = WorkerGroup::start_with(&vec![settings; 2]).await;
    let journal = Journal(group.file("journal"));
    let (file, topic) = (journal.0.display().to_string(), group.topic_of("moving"));
    let hangs = [("fault.call", "SourceTask.stop"), ("fault.kind", "hang")];
    let config = [("connector.class", SOURCE), ("topic", &topic), ("count", "5"), ("journal", &file)];
    group.workers[0].put_config("moving", &[&config[..], &hangs].concat()).await;
    let assignments = group.wait_until_settled(0, 2, &group.all()).await;
    let holder = group.workers.iter().position(|worker| worker.id() == assignments["moving/0"].0).unwrap();

    group.workers[holder].terminate().await;
    let moved = async || journal.entries("SourceTask.start").len() >= 2;
    group.workers[1 - holder].eventually("the other worker has the task", moved).await;
    assert!(journal.has("fault in") && !journal.has("starts beside"), "{:?}", journal.lines());
}

/// Like Debezium, the probe reads its offset in `stop`, where the worker does not wait for slow brokers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn failed_offset_read_in_stop_keeps_the_jvm() {
    let relay = Relay::start().await;
    let _broker = Broker::start_behind(&relay).await;
    let servers = format!("127.0.0.1:{}", relay.port());
    let worker = Arc::new(start_worker(&[&jars().await.probe], &[("bootstrap.servers", &servers)]).await);
    let (neighbor, stopping) = tokio::join!(start_neighbor(&worker), start_neighbor(&worker));
    let pid = jvm_pid(&neighbor);

    relay.delay(Duration::from_millis(300));
    stopping.request("DELETE", "").await;

    let is_task_end = |line: &str| line.contains(&format!("{}\" task=0", stopping.name)) && line.ends_with(": ended");
    worker.eventually("the task has ended", async || worker.log().lines().any(is_task_end)).await;
    assert!(is_jvm_running(pid), "{}", worker.log_tail());

    let has_thrown = async || worker.log().contains("Offsets cannot be read: stopped while waiting");
    worker.eventually("the plugin has got an exception", has_thrown).await;
}
