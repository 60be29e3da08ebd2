//! Tests that abandoned plugins leak no threads, file descriptors or memory, and do not prevent the process from
//! exiting. The worker *abandons* a plugin whose callback does not return in time. Each test runs in a child process.

use std::process::Stdio;
use std::time::Duration;

use connect_backend::ProducerRecord;
use connect_test_size::rounds;
use tokio::process::Command;

use super::subject::{Component, faulty_config};
use super::{CALLBACK_TIMEOUT_MS, STOP_TIMEOUT_MS, WORKER_SHUTDOWN_LIMIT, zombies};
use crate::support::faulty;
use crate::support::healthy::HealthyPipeline;
use crate::support::node::{Setup, TestNode, until};
use crate::support::unique;

/// The environment variable that is set in the child process, which runs only one test.
const CHILD_VARIABLE: &str = "CONNECT_NODE_TEST_ALONE";
/// Time limit for the child process. The `full:10` test size multiplies it by ten.
const CHILD_TIMEOUT: Duration = Duration::from_secs(300);

/// Tasks per connector that are abandoned in each round.
const TASKS: u32 = 8;
/// Callback timeout for the rounds. It can be short because every task hangs, so no healthy task can time out by
/// mistake.
const ROUND_TIMEOUT_MS: u64 = 1_600;
/// Number of rounds, as (default run, full run).
const ROUNDS: (usize, usize) = (10, 10);
/// The batch held by each abandoned sink task: the maximum number of records per `put`, each of `RECORD_BYTES`.
const RECORDS: usize = 500;
const RECORD_BYTES: usize = 4096;

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn abandoned_plugins_leak_no_threads_and_process_exits() {
    run_in_child_process("child_checks_thread_and_descriptor_leaks").await;
}

/// Measures memory. The test above checks that the plugins, their threads and their descriptors are gone.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn abandoned_tasks_leak_no_memory() {
    run_in_child_process("child_checks_memory_leaks").await;
}

/// Runs a test from this file in a child process.
async fn run_in_child_process(test: &str) {
    let test = format!("{}::{test}", module_path!().split_once("::").unwrap().1);
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &test, "--ignored", "--nocapture", "--test-threads=1"])
        .env(CHILD_VARIABLE, "yes")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let size_multiplier = rounds((1, 1)) as u32;
    let limit = CHILD_TIMEOUT * size_multiplier;
    let output = tokio::time::timeout(limit, child).await.expect("the child process should exit in time").unwrap();
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}

/// Returns the number of threads and open file descriptors of this process.
fn thread_and_descriptor_counts() -> (usize, usize) {
    let count = |dir| std::fs::read_dir(dir).unwrap().count();
    (count("/proc/self/task"), count("/proc/self/fd"))
}

/// Returns the resident memory of this process in bytes.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// Counts the threads named after these connectors, allowing for Linux truncating thread names.
fn count_connector_threads(names: &[String]) -> usize {
    let name_of =
        |thread: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok();
    let is_connector_thread = |thread: &String| names.iter().any(|name| name.starts_with(thread.trim_end()));
    std::fs::read_dir("/proc/self/task").unwrap().filter_map(name_of).filter(is_connector_thread).count()
}

/// Faults that tie up a thread, as (component, is the plugin blocking, phase, kind). A blocking plugin holds a
/// dedicated thread, and any other plugin a shared one.
const THREAD_HOLDING_FAULTS: [(Component, bool, &str, &str); 4] = [
    (Component::SinkTask, true, "put", "block"),
    (Component::SourceTask, true, "poll", "spin"),
    (Component::SourceValueConverter, false, "from_connect_data", "block"),
    (Component::SinkTransformation, false, "apply", "block"),
];

/// Creates connectors whose tasks hang, waits until the tasks are abandoned, and returns the connector names.
async fn create_abandoned_tasks(node: &TestNode, healthy: &HealthyPipeline) -> Vec<String> {
    let mut names = Vec::new();
    for (component, blocking, phase, kind) in THREAD_HOLDING_FAULTS {
        let name = unique(kind);
        let config = faulty_config(component, blocking, &healthy.topic, &name, &[("phase", phase), ("kind", kind)]);
        let config: Vec<_> = config.iter().map(|(name, value)| (&**name, &**value)).collect();
        node.create(&name, &config).await;
        names.push(name);
    }
    for name in &names {
        node.wait_for_state(name, Some(0), "FAILED").await;
    }
    node.until("each task holds a zombie thread", async || zombies(node).await.1 == Some(THREAD_HOLDING_FAULTS.len()))
        .await;
    names
}

#[tokio::test]
#[ignore = "helper: another test runs this in a child process"]
async fn child_checks_thread_and_descriptor_leaks() {
    assert!(std::env::var_os(CHILD_VARIABLE).is_some(), "the parent test sets this variable");
    let setup = Setup::memory()
        .with("task.callback.timeout.ms", CALLBACK_TIMEOUT_MS)
        .with("task.shutdown.graceful.timeout.ms", STOP_TIMEOUT_MS);
    let node = setup.start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let (threads, descriptors) = thread_and_descriptor_counts();
    let names = create_abandoned_tasks(&node, &healthy).await;
    assert!(count_connector_threads(&names) > 0, "a blocking plugin should run on a thread named after its connector");
    for name in &names {
        node.delete(name).await;
    }
    let zombie_count = zombies(&node).await.1;
    assert_eq!(zombie_count, Some(names.len()), "zombie threads should remain after their connectors are deleted");
    for name in &names {
        faulty::release(name);
    }
    node.until("no zombies remain", async || zombies(&node).await == (vec![], Some(0))).await;
    for name in &names {
        until("all plugin instances are dropped", async || faulty::live_instances(name) == 0).await;
    }
    until("all plugin threads have exited", async || count_connector_threads(&names) == 0).await;
    // Threads that replaced the blocked ones exit after ten idle seconds.
    let is_back_to_baseline = async || {
        let (current_threads, current_descriptors) = thread_and_descriptor_counts();
        current_threads <= threads && current_descriptors <= descriptors
    };
    until(&format!("usage is back to {threads} threads and {descriptors} descriptors"), is_back_to_baseline).await;
    create_abandoned_tasks(&node, &healthy).await;
    let time = node.stop().await;
    assert!(time < WORKER_SHUTDOWN_LIMIT, "shutdown took {time:?}");
    healthy.assert_complete();
}

/// Runs sink tasks that hang in `put` and source tasks that hang in a converter, waits until they are abandoned, and
/// then releases them.
async fn abandon_and_release(node: &TestNode, topic: &str) {
    let (sink, source) = (unique("sink"), unique("source"));
    let tasks = TASKS.to_string();
    let put = [("phase", "put"), ("kind", "block")];
    let convert = [("phase", "from_connect_data"), ("kind", "block"), ("after", "20")];
    for (name, component, blocking, faults) in
        [(&sink, Component::SinkTask, true, &put[..]), (&source, Component::SourceValueConverter, false, &convert[..])]
    {
        let config = faulty_config(component, blocking, topic, name, faults);
        let config = config.iter().map(|(name, value)| (&**name, &**value));
        node.create(name, &config.chain([("tasks.max", &*tasks)]).collect::<Vec<_>>()).await;
    }
    for name in [&sink, &source] {
        for task in 0..TASKS {
            node.wait_for_state(name, Some(task), "FAILED").await;
        }
        node.delete(name).await;
        faulty::release(name);
        until(&format!("all plugin instances of {name} are dropped"), async || faulty::live_instances(name) == 0).await;
    }
    node.until("no zombies remain", async || zombies(node).await == (vec![], Some(0))).await;
}

#[tokio::test]
#[ignore = "helper: another test runs this in a child process"]
async fn child_checks_memory_leaks() {
    assert!(std::env::var_os(CHILD_VARIABLE).is_some(), "the parent test sets this variable");
    let setup = Setup::memory().with("task.callback.timeout.ms", ROUND_TIMEOUT_MS);
    let node = setup.start().await;
    let topic = unique("topic");
    setup.create_topic(&topic, TASKS as i32).await;
    let value = format!("\"{}\"", "x".repeat(RECORD_BYTES));
    let record = |number: usize| ProducerRecord {
        partition: Some(number as i32 % TASKS as i32),
        ..ProducerRecord::keyed(&*topic, b"1".to_vec(), Some(value.clone().into()))
    };
    setup.write(&(0..RECORDS * TASKS as usize).map(record).collect::<Vec<_>>()).await;
    let (mut threads, mut descriptors, mut memory) = (0, 0, 0);
    let rounds = rounds(ROUNDS);
    for round in 0..rounds {
        if round == rounds / 5 {
            // Take the baseline now that all one-time allocations have happened.
            ((threads, descriptors), memory) = (thread_and_descriptor_counts(), resident_bytes());
        }
        abandon_and_release(&node, &topic).await;
    }
    let growth = resident_bytes().saturating_sub(memory);
    let batch_bytes = (rounds - rounds / 5) * TASKS as usize * RECORDS * RECORD_BYTES;
    println!(
        "memory grew by {} MiB from {} MiB; the batches total {} MiB",
        growth >> 20,
        memory >> 20,
        batch_bytes >> 20
    );
    assert!(growth < batch_bytes / 4, "memory grew by {growth} bytes; the batches total {batch_bytes} bytes");
    let is_back_to_baseline = async || {
        let (current_threads, current_descriptors) = thread_and_descriptor_counts();
        current_threads <= threads && current_descriptors <= descriptors
    };
    until(&format!("usage is back to {threads} threads and {descriptors} descriptors"), is_back_to_baseline).await;
    node.stop().await;
}
