//! Runs a single-worker cluster that can switch between Kafka Connect and connect-node while keeping the same
//! properties file.

use std::process::Output;
use std::time::{Duration, Instant};

use super::kafka_lib;
use super::process::{LONG_SHUTDOWN_TIMEOUTS, Worker, binary, holds_within};

/// The startup timeout, which allows for a slow plugin scan on a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(180);
/// JVM options that favor a small heap and a quick start over throughput.
const JVM_OPTIONS: [&str; 6] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xverify:none",
    "-Xshare:auto",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
];
const MAIN_CLASS: &str = "org.apache.kafka.connect.cli.ConnectDistributed";
/// Classes whose warnings would indicate that Java cannot read the contents of the internal topics.
const STORAGE_CLASSES: [&str; 4] =
    ["KafkaConfigBackingStore", "KafkaStatusBackingStore", "KafkaBasedLog", "OffsetUtils"];

/// The worker implementation to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerKind {
    Java,
    ConnectNode,
}

/// A worker that runs as either implementation. The process is killed on drop.
pub struct SwitchableWorker {
    pub worker: Worker,
    /// Number of log bytes written by earlier runs.
    log_offset: usize,
}

impl SwitchableWorker {
    /// Creates an unstarted worker with its own group and internal topics. `settings` override the defaults.
    pub fn new(bootstrap: &str, settings: &[(&str, &str)]) -> SwitchableWorker {
        // Avoid scanning the class path for plugins, which takes most of the startup time.
        let defaults = [("plugin.discovery", "service_load"), ("offset.flush.interval.ms", "500")];
        let settings = [&LONG_SHUTDOWN_TIMEOUTS[..], &defaults, settings].concat();
        SwitchableWorker { worker: Worker::new(bootstrap, &settings), log_offset: 0 }
    }

    /// Starts the worker and waits until it is healthy. Returns the startup time.
    pub async fn start(&mut self, kind: WorkerKind) -> Duration {
        self.launch(kind);
        let started_at = Instant::now();
        let worker = &self.worker;
        let healthy = async || worker.call("GET", "/health", None).await.is_ok_and(|reply| reply.status == 200);
        let started = holds_within(START_TIMEOUT, healthy).await;
        assert!(started, "{kind:?} did not start within {} s\n{}", START_TIMEOUT.as_secs(), worker.log_tail());
        println!("{kind:?} started in {:.1} s", started_at.elapsed().as_secs_f64());
        started_at.elapsed()
    }

    /// Starts the worker without waiting for it.
    pub fn launch(&mut self, kind: WorkerKind) {
        self.log_offset = self.worker.log().len();
        let properties = self.worker.properties().display().to_string();
        let program = match kind {
            WorkerKind::ConnectNode => vec![binary(), "distributed".into(), properties],
            WorkerKind::Java => {
                let lib = kafka_lib::jars().unwrap_or_else(|error| panic!("cannot start a Java worker: {error}"));
                let class_path = format!("{}/*", lib.display());
                let jvm = JVM_OPTIONS.map(str::to_owned);
                let rest = ["-cp".to_owned(), class_path, MAIN_CLASS.to_owned(), properties];
                [vec!["java".to_owned()], jvm.to_vec(), rest.to_vec()].concat()
            }
        };
        // The connectors of the takeover tests use file paths relative to the worker's working directory.
        let directory = self.worker.directory().display().to_string();
        self.worker.program = [vec!["env".to_owned(), "-C".to_owned(), directory], program].concat();
        self.worker.start();
    }

    /// Sends SIGTERM and asserts a graceful exit: code 0 for connect-node, or 128 + 15 for a JVM.
    pub async fn stop(&mut self, kind: WorkerKind) {
        let status = self.worker.terminate().await;
        let expected = match kind {
            WorkerKind::Java => 143,
            WorkerKind::ConnectNode => 0,
        };
        assert_eq!(status.code(), Some(expected), "{kind:?}\n{}", self.worker.log_tail());
    }

    /// Returns the log of the latest run.
    pub fn log(&self) -> String {
        self.worker.log()[self.log_offset..].to_owned()
    }

    /// Returns the warnings and errors that Java's storage classes logged in the latest run.
    pub fn storage_warnings(&self) -> Vec<String> {
        let is_storage_warning = |line: &&str| {
            let is_from_store = STORAGE_CLASSES.iter().any(|class| line.contains(class));
            is_from_store && [" WARN ", " ERROR "].iter().any(|level| line.contains(level))
        };
        self.log().lines().filter(is_storage_warning).map(str::to_owned).collect()
    }

    /// Runs `connect-node hand-back`, which prepares the internal topics for Java workers.
    pub async fn hand_back(&self) -> Output {
        self.worker.run_command(&["hand-back"]).await
    }
}
