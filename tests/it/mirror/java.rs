//! Tests the built-in connectors together with Kafka's own: on the same offsets, and on a worker that has both.

use std::fs;
use std::path::Path;

use serde_json::json;
use tokio::process::Command;

use super::Flow;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::settings;
use crate::support::process::Worker;
use crate::support::{kafka_lib, unique};

const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
/// The converters that Kafka's connectors need.
const CONVERTERS: [(&str, &str); 3] =
    [("key.converter", BYTES), ("value.converter", BYTES), ("header.converter", BYTES)];
const RECORDS_PER_TURN: usize = 50;

/// Runs a JDK program with Kafka's jars on the class path, and returns its standard output.
async fn run_jdk(program: &str, arguments: &[&str]) -> String {
    let class_path = format!("{}/*", kafka_lib::jars().unwrap().display());
    let mut command = Command::new(program);
    command.current_dir(env!("CARGO_MANIFEST_DIR")).args(["-cp", &class_path]).args(arguments);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a Java worker twice"]
async fn java_and_built_in_connectors_take_turns() {
    let (flow, group) = (Flow::on_shared_broker(1).await, unique("group"));
    let mut cluster = SwitchableWorker::new(&flow.target.bootstrap, &CONVERTERS);
    flow.commit(&group, 0).await;
    for (turn, kind) in [WorkerKind::Java, WorkerKind::ConnectNode, WorkerKind::Java].into_iter().enumerate() {
        let (start, end) = (turn * RECORDS_PER_TURN, (turn + 1) * RECORDS_PER_TURN);
        cluster.start(kind).await;
        let worker = &cluster.worker;
        if turn == 0 {
            let settings = [("groups", &*group), ("offset.lag.max", "0"), ("sync.topic.acls.enabled", "false")];
            for connector in ["Source", "Checkpoint"] {
                flow.put(worker, connector, &settings).await;
            }
        } else {
            // This translation needs the last offset sync that the other implementation wrote.
            flow.commit(&group, start as i64).await;
            flow.wait_for_translation(worker, &group, start as i64..start as i64 + 1).await;
        }
        flow.write(start..end).await;
        flow.wait_for_copies(worker, start..end).await;
        let (syncs, last) =
            (format!("mm2-offset-syncs.{}.internal", flow.target_alias), (end as i64 - 1).to_be_bytes());
        let is_synced = async || flow.source.values(&syncs).await.iter().flatten().any(|sync| sync.starts_with(&last));
        worker.eventually("the last record has an offset sync", is_synced).await;
        cluster.stop(kind).await;
        assert_eq!(flow.wait_for_copies(&cluster.worker, 0..end).await, Vec::from_iter(0..end), "{kind:?}");
        if kind == WorkerKind::ConnectNode {
            let arguments = ["tests/java/TranslateOffsets.java", &flow.target.bootstrap, &flow.source_alias, &group];
            assert_eq!(run_jdk("java", &arguments).await.trim(), format!("{}-0 {start}", flow.remote_topic()));
            let output = cluster.hand_back().await;
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

/// Fills a directory with Kafka's jars and a jar that has the class `SuffixPolicy`.
async fn install_libs_with_policy(directory: &Path) {
    for jar in fs::read_dir(kafka_lib::jars().unwrap()).unwrap().map(Result::unwrap) {
        std::os::unix::fs::symlink(jar.path(), directory.join(jar.file_name())).unwrap();
    }
    let classes = tempfile::tempdir().unwrap();
    run_jdk("javac", &["-d", classes.path().to_str().unwrap(), "tests/java/SuffixPolicy.java"]).await;
    let mut jar = Command::new("jar");
    jar.args(["--create", "--file"]).arg(directory.join("policy.jar")).arg("-C").arg(classes.path()).arg(".");
    assert!(jar.status().await.unwrap().success());
}

async fn wait_for_runtime(worker: &Worker, runtime: &str) {
    let is_running = async || {
        let status = worker.get("/connectors/Source/status").await;
        let task = &status.body.json()["tasks"][0];
        task["state"] == "RUNNING" && task["runtime"] == runtime
    };
    worker.eventually(&format!("the task's runtime is {runtime}"), is_running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts several JVMs"]
async fn jars_run_unless_the_built_in_classes_are_requested() {
    let flow = Flow::on_shared_broker(1).await;
    let [libs, cache] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    install_libs_with_policy(libs.path()).await;
    let java = [
        ("java.libs", libs.path().to_str().unwrap()),
        ("java.cache.dir", cache.path().to_str().unwrap()),
        ("plugin.discovery", "service_load"),
    ];
    let worker = flow.start_worker(&[&java[..], &CONVERTERS].concat()).await;
    flow.write(0..5).await;
    flow.put(&worker, "Source", &[]).await;
    wait_for_runtime(&worker, "java").await;
    flow.wait_for_copies(&worker, 0..5).await;
    let tasks = worker.get("/connectors/Source/tasks").await;
    assert_eq!(tasks.body.json()[0]["config"]["source.consumer.isolation.level"], "read_committed");

    flow.put(&worker, "Source", &[("plugin.runtime", "native")]).await;
    wait_for_runtime(&worker, "native").await;
    flow.write(5..10).await;
    assert_eq!(flow.wait_for_copies(&worker, 0..10).await, Vec::from_iter(0..10));

    let config = [flow.config("MirrorSourceConnector"), vec![("replication.policy.class", "SuffixPolicy")]].concat();
    let mut native = settings(&config);
    native["plugin.runtime"] = json!("native");
    let reply = worker.call("PUT", "/connectors/custom/config", Some(&native)).await.unwrap();
    assert!(reply.status == 400 && reply.body.json().to_string().contains("SuffixPolicy is not built in"), "{reply:?}");
    worker.put_config("custom", &config).await;
    let copied = async || flow.target.count(&format!("{}-copy", flow.topic)).await == 10;
    worker.eventually("the custom policy names the remote topic", copied).await;
}
