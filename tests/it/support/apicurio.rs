//! Runs Apicurio Registry, which implements the Confluent Schema Registry API, and a Python environment with
//! third-party clients.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::kafka_lib;
use super::process::{KILL_ON_EXIT_SCRIPT, free_port, holds_within};
use crate::scenarios::client::call;

/// Script that downloads the registry and the Python environment on first use.
const FETCH_SCRIPT: &str = "tests/registry/fetch";
/// The startup timeout, which allows for a slow JVM start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// Base path of the Confluent-compatible API.
const API: &str = "/apis/ccompat/v7";
/// JVM options that favor a small heap and a quick start over throughput.
const JVM_OPTIONS: [&str; 3] = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];

/// An initially empty registry that is stopped on drop.
pub struct Apicurio {
    /// The value for `schema.registry.url`.
    pub url: String,
    install_dir: PathBuf,
    /// Dropping this process handle kills the registry.
    _process: Child,
    _directory: TempDir,
}

impl Apicurio {
    /// Downloads the registry if necessary, and starts it.
    pub async fn start() -> Apicurio {
        let install_dir = kafka_lib::directory("registry");
        let mut fetch = Command::new("bash");
        let fetched = fetch.arg(repo_path(FETCH_SCRIPT)).arg(&install_dir).stdin(Stdio::null()).output().await.unwrap();
        assert!(
            fetched.status.success(),
            "{FETCH_SCRIPT} needs maven, python3-venv and network access: {}",
            format_output(&fetched)
        );
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let output = File::create(&log).unwrap();
        let [port, management_port] = [free_port(), free_port()];
        let mut registry = Command::new("sh");
        registry.args(["-c", KILL_ON_EXIT_SCRIPT, "watchdog", "java"]).args(JVM_OPTIONS);
        registry.arg(format!("-Djava.io.tmpdir={}", directory.path().display()));
        // Bind the HTTP and management servers to loopback. By default they listen on all interfaces.
        for (name, port) in [("http", port), ("management", management_port)] {
            registry.arg(format!("-Dquarkus.{name}.host=127.0.0.1")).arg(format!("-Dquarkus.{name}.port={port}"));
        }
        registry.arg("-jar").arg(install_dir.join("registry/quarkus-run.jar"));
        registry.stdin(Stdio::piped()).stdout(output.try_clone().unwrap()).stderr(output).kill_on_drop(true);
        let process = registry.spawn().unwrap();
        let url = format!("http://127.0.0.1:{port}{API}");
        let responds = async || call(&url, "GET", "/subjects", &[], None).await.is_ok_and(|reply| reply.status == 200);
        let started = holds_within(START_TIMEOUT, responds).await;
        assert!(started, "the registry did not start:\n{}", fs::read_to_string(log).unwrap());
        Apicurio { url, install_dir, _process: process, _directory: directory }
    }

    /// Runs a Python client script and asserts that it succeeds.
    pub async fn run(&self, script: &str, arguments: &[&str]) {
        let mut python = Command::new(self.install_dir.join("python/bin/python"));
        python.arg(repo_path(script)).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        let output = python.output().await.unwrap();
        assert!(output.status.success(), "{script}: {}", format_output(&output));
    }
}

fn repo_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn format_output(output: &Output) -> String {
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    format!("{}\n{out}{err}", output.status)
}
