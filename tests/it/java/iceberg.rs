//! Tests Apache Iceberg's sink, which commits its own offsets as a member of its consumer group.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::sink::Offsets;
use connect_backend::{Backend, ClientSettings, Isolation, ProducerRecord, TopicPartition};
use serde_json::Value;
use tokio::process::Command;

use crate::support::broker::grow_topic;
use crate::support::java_plugins::{self, children};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::{Setup, fetch_end_offsets};
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker, holds_within, sleep_for};
use crate::support::{broker, kafka_lib, unique};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The timeout of one step, which may include a failover and several JVM starts on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(400);
/// The pause between two writes to the topic. Each write adds one row to each partition.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

/// A topic, and the table that the connector copies it to. All three have the same name.
struct Lake {
    name: String,
    setup: Setup,
    backend: Arc<dyn Backend>,
    warehouse: tempfile::TempDir,
    partitions: i32,
    /// The number of rows in the topic. Their ids count from 0.
    rows: u64,
}

impl Lake {
    async fn new(bootstrap: &str) -> Lake {
        let (name, setup, partitions) = (unique("lake"), Setup::on(bootstrap), 4);
        let control = format!("{name}-control");
        setup.create_topic(&name, partitions).await;
        setup.create_topic(&control, 1).await;
        // Without an offset, Iceberg's first coordinator starts at the end of the control topic and can miss files if
        // it joins its group slowly.
        let start = [(TopicPartition::new(control, 0), 0)];
        let backend = setup.backend();
        let (offsets, group) = (backend.committed_offsets(), format!("connect-{name}-coord"));
        assert!(holds_within(STEP_TIMEOUT, async || offsets.commit(&group, &start).await.is_ok()).await);
        Lake { name, setup, backend, warehouse: tempfile::tempdir().unwrap(), partitions, rows: 0 }
    }

    /// Creates the connector. Its configuration does not name the brokers.
    async fn create_connector(&self, worker: &Worker) {
        let (warehouse, control) =
            (format!("file://{}", self.warehouse.path().display()), format!("{}-control", self.name));
        let config = [
            ("connector.class", "org.apache.iceberg.connect.IcebergSinkConnector"),
            ("tasks.max", "2"),
            ("topics", &self.name),
            ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("value.converter.schemas.enable", "false"),
            ("consumer.override.metadata.max.age.ms", "5000"),
            // No member times out, so the test passes only if dead members are removed and stopped ones leave.
            ("consumer.override.session.timeout.ms", "1200000"),
            ("iceberg.tables", "db.rows"),
            ("iceberg.tables.auto-create-enabled", "true"),
            ("iceberg.catalog.type", "hadoop"),
            ("iceberg.catalog.warehouse", &warehouse),
            ("iceberg.control.topic", &control),
            ("iceberg.control.commit.interval-ms", "8000"),
            ("iceberg.control.commit.timeout-ms", "10000"),
            ("iceberg.kafka.session.timeout.ms", "20000"),
        ];
        worker.put_config(&self.name, &config).await;
    }

    async fn write(&mut self) {
        let row = |partition: i32| {
            let value = format!(r#"{{"id":{}}}"#, self.rows + partition as u64);
            let record = ProducerRecord::keyed(self.name.clone(), "key", Some(value.into()));
            ProducerRecord { partition: Some(partition), ..record }
        };
        self.setup.write(&(0..self.partitions).map(row).collect::<Vec<_>>()).await;
        self.rows += self.partitions as u64;
    }

    fn table(&self) -> PathBuf {
        self.warehouse.path().join("db/rows")
    }

    /// Returns the row count of the table's current snapshot, or `None` if it has none or is being changed.
    fn table_rows(&self) -> Option<u64> {
        let read = |file: &str| fs::read_to_string(self.table().join("metadata").join(file)).ok();
        let version = read("version-hint.text")?;
        let metadata: Value = serde_json::from_str(&read(&format!("v{}.metadata.json", version.trim()))?).ok()?;
        metadata["snapshots"].as_array()?.last()?["summary"]["total-records"].as_str()?.parse().ok()
    }

    /// Returns the group's committed offsets, and how many rows they cover.
    async fn committed(&self) -> (Offsets, u64) {
        let offsets = self.backend.committed_offsets().all(&self.group()).await.unwrap_or_default();
        let rows = offsets.iter().map(|(_, offset)| *offset as u64).sum();
        (offsets.into_iter().collect(), rows)
    }

    fn group(&self) -> String {
        format!("connect-{}", self.name)
    }

    /// Keeps writing rows until every partition has new ones in the table. The tasks are left with uncommitted rows.
    async fn check_progress(&mut self, step: &str, worker: &Worker) {
        let started_at = Instant::now();
        self.write().await;
        let ends = self.end_offsets().await;
        // The number of rows that the group's offsets covered when they had all reached `ends`.
        let mut covered = None;
        while covered.is_none() || self.table_rows() < covered {
            self.check_health(step, worker, started_at).await;
            let (offsets, rows) = self.committed().await;
            let has_reached_ends = ends.iter().all(|(partition, end)| offsets.get(partition) >= Some(end));
            covered = covered.or(has_reached_ends.then_some(rows));
            self.write().await;
            sleep_for(WRITE_INTERVAL).await;
        }
        println!("{step}: {} rows after {} s", self.rows, started_at.elapsed().as_secs());
    }

    async fn end_offsets(&self) -> Offsets {
        let partitions: Vec<_> = (0..self.partitions).map(|it| TopicPartition::new(self.name.as_str(), it)).collect();
        let reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        let ends = fetch_end_offsets(&*reader, &partitions).await;
        partitions.into_iter().zip(ends).collect()
    }

    async fn check_health(&self, step: &str, worker: &Worker, started_at: Instant) {
        let status = self.status(worker).await;
        let is_healthy = !status.to_string().contains(r#""FAILED""#) && started_at.elapsed() < STEP_TIMEOUT;
        assert!(is_healthy, "{step}: {:?} of {} rows\n{status}\n{}", self.table_rows(), self.rows, worker.log_tail());
    }

    async fn status(&self, worker: &Worker) -> Value {
        let reply = worker.call("GET", &format!("/connectors/{}/status", self.name), None).await;
        reply.map_or(Value::Null, |reply| reply.body.json().clone())
    }

    /// Waits until each worker runs one task, and then until both tasks make progress.
    async fn check_spread(&mut self, step: &str, workers: [&Worker; 2]) {
        let started_at = Instant::now();
        loop {
            self.check_health(step, workers[0], started_at).await;
            let status = self.status(workers[0]).await;
            let tasks = status["tasks"].as_array().cloned().unwrap_or_default();
            let has_task = |worker: &&Worker| {
                tasks.iter().any(|task| task["state"] == "RUNNING" && task["worker_id"] == worker.id())
            };
            if workers.iter().all(has_task) {
                return self.check_progress(step, workers[0]).await;
            }
            sleep_for(WRITE_INTERVAL).await;
        }
    }

    /// Stops the connector, checks that its offsets can be changed, and resumes it.
    async fn check_offset_change(&self, worker: &Worker) {
        let path = |action: &str| format!("/connectors/{}/{action}", self.name);
        worker.call_ok("PUT", &path("stop")).await;
        let admin = self.backend.admin();
        let is_empty = async || matches!(admin.describe_group(&self.group()).await, Ok(Some(it)) if it.members == 0);
        assert!(holds_within(STEP_TIMEOUT, is_empty).await, "the tasks did not leave\n{}", worker.log_tail());
        let offsets = worker.call_ok("GET", &path("offsets")).await.body.json().clone();
        let is_accepted =
            async || worker.call("PATCH", &path("offsets"), Some(&offsets)).await.is_ok_and(|it| it.status == 200);
        worker.eventually("the offsets are accepted", is_accepted).await;
        worker.call_ok("PUT", &path("resume")).await;
    }

    /// Waits for the last rows, and reads the table with Iceberg's own reader.
    async fn check_each_row_once(&self, worker: &Worker, iceberg: &Path) {
        let started_at = Instant::now();
        while self.committed().await.1 < self.rows || self.table_rows() < Some(self.rows) {
            self.check_health("the last rows", worker, started_at).await;
            sleep_for(WRITE_INTERVAL).await;
        }
        let class_path = format!("{}/*:{}/*", iceberg.display(), kafka_lib::jars().unwrap().display());
        let table = format!("file://{}", self.table().display());
        let printed = run_java(&class_path, "IcebergRows", "IcebergRows", &[&table]).await;
        let mut ids: Vec<u64> = printed.lines().map(|id| id.parse().unwrap()).collect();
        ids.sort_unstable();
        assert_eq!(ids, (0..self.rows).collect::<Vec<_>>());
    }
}

/// Compiles `tests/java/FILE.java`, runs `class` and returns its standard output.
async fn run_java(class_path: &str, file: &str, class: &str, arguments: &[&str]) -> String {
    let classes = tempfile::tempdir().unwrap();
    let class_path = format!("{class_path}:{}", classes.path().display());
    let (mut javac, mut java) = (Command::new("javac"), Command::new("java"));
    javac.args(["-proc:none", "-cp", &class_path, &format!("{ROOT}/tests/java/{file}.java"), "-d"]).arg(classes.path());
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &class_path, class]).args(arguments);
    let mut printed = String::new();
    for mut command in [javac, java] {
        let output = command.kill_on_drop(true).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        printed = String::from_utf8(output.stdout).unwrap();
    }
    printed
}

/// Suspends a worker and its JVMs until it is dropped.
struct Frozen(Vec<String>);

impl Frozen {
    fn new(worker: &Worker) -> Frozen {
        let pids = [children(worker.pid()), vec![worker.pid()]].concat();
        let frozen = Frozen(pids.iter().map(u32::to_string).collect());
        assert!(frozen.signal("STOP"));
        frozen
    }

    fn signal(&self, name: &str) -> bool {
        std::process::Command::new("kill").args(["-s", name]).args(&self.0).status().is_ok_and(|it| it.success())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.signal("CONT");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn group_membership_fences_former_owners() {
    let bootstrap = broker().await.bootstrap();
    let topic = unique("members");
    Setup::on(bootstrap).create_topic(&topic, 2).await;
    let lib = kafka_lib::jars().unwrap();
    let class_path = format!("{ROOT}/crates/java-host/host/connect-host.jar:{}/*", lib.display());
    let class = "connectnode.host.GroupMemberChecks";
    assert_eq!(run_java(&class_path, "GroupMemberChecks", class, &[bootstrap, &topic]).await, "done\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn each_row_arrives_once_through_migration_and_failures() {
    let fetched = tokio::task::spawn_blocking(|| kafka_lib::fetched("tests/java/iceberg.xml", "iceberg"));
    let iceberg = fetched.await.unwrap().unwrap();
    let bootstrap = broker().await.bootstrap();
    let settings = java_plugins::settings(&[iceberg.parent().unwrap()]);
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let settings = [&settings[..], &LONG_SHUTDOWN_TIMEOUTS, &[("java.options", "-XX:TieredStopAtLevel=1")]].concat();
    let mut first = SwitchableWorker::new(bootstrap, &settings);
    let mut second = first.worker.new_peer(bootstrap, &[&settings[..], &[("java.process", "shared")]].concat());
    let mut lake = Lake::new(bootstrap).await;

    first.start(WorkerKind::Java).await;
    lake.create_connector(&first.worker).await;
    lake.check_progress("on the Java worker", &first.worker).await;
    first.stop(WorkerKind::Java).await;

    first.start(WorkerKind::ConnectNode).await;
    second.start();
    lake.check_spread("after the migration", [&first.worker, &second]).await;

    // One of the two workers runs Iceberg's coordinator, so each of them fails once.
    first.worker.kill().await;
    lake.check_progress("after kill -9", &second).await;
    first.start(WorkerKind::ConnectNode).await;
    lake.check_spread("after the restart", [&first.worker, &second]).await;
    let frozen = Frozen::new(&second);
    lake.check_progress("with a frozen worker", &first.worker).await;
    drop(frozen);
    lake.check_spread("after the thaw", [&first.worker, &second]).await;

    lake.partitions += 1;
    grow_topic(bootstrap, &lake.name, lake.partitions).await;
    lake.check_progress("with a new partition", &first.worker).await;
    lake.check_offset_change(&first.worker).await;
    lake.check_progress("after the offset change", &first.worker).await;

    assert!(second.terminate().await.success(), "{}", second.log_tail());
    first.stop(WorkerKind::ConnectNode).await;
    let output = first.hand_back().await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    first.start(WorkerKind::Java).await;
    lake.check_progress("back on the Java worker", &first.worker).await;
    lake.check_each_row_once(&first.worker, &iceberg).await;
}
