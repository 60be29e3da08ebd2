//! Tests for a config provider from a JAR: `tests/java/provider`, which serves the files of a directory with a TTL.

use std::fs;
use std::path::PathBuf;

use serde_json::json;
use tempfile::TempDir;

use crate::scenarios::client::Reply;
use crate::standalone::{append, file_copy_worker};
use crate::support::java_plugins::{self, children, is_jvm_running};
use crate::support::process::Worker;
use crate::support::unique;

const CLASS: &str = "probe.ProbeConfigProvider";
const TOPIC: &str = "lines";

/// A worker that copies lines into [`TOPIC`], and the directory with its provider's values.
struct Fixture {
    worker: Worker,
    dir: TempDir,
}

impl Fixture {
    /// Creates a worker whose own `client.id` comes from the provider.
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let java = java_plugins::settings(&[&java_plugins::config_provider(dir.path()).unwrap()]);
        let mut settings: Vec<_> = java.iter().map(|(name, value)| (*name, value.as_str())).collect();
        settings.extend([
            ("config.providers", "env,vault,absent"),
            ("config.providers.env.class", super::ENV_PROVIDER),
            ("config.providers.vault.class", CLASS),
            ("config.providers.vault.param.dir", "${env:VAULT_DIR}"),
            ("config.providers.vault.param.ttl.ms", "1000"),
            ("config.providers.absent.class", "probe.Absent"),
            ("client.id", "${vault:client:value}"),
        ]);
        let mut worker = file_copy_worker(&format!("memory:{}", unique("providers")), TOPIC, &settings);
        worker.environment.push(("VAULT_DIR", dir.path().display().to_string()));
        let fixture = Fixture { worker, dir };
        fixture.set("client", "canary-client");
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Changes a value atomically.
    fn set(&self, name: &str, value: &str) {
        fs::write(self.path("next"), value).unwrap();
        fs::rename(self.path("next"), self.path(name)).unwrap();
    }

    /// Creates a sink that writes to the file that `reference` names.
    async fn put_sink(&self, name: &str, reference: &str, action: &str) -> Reply {
        let file = format!("{}/{name}-{reference}", self.dir.path().display());
        let config =
            json!({"connector.class": "FileStreamSink", "topics": TOPIC, "file": file, "config.action.reload": action});
        self.worker.call("PUT", &format!("/connectors/{name}/config"), Some(&config)).await.unwrap()
    }

    async fn wait_for_line(&self, file: &str, line: &str) {
        let has_line = async || fs::read_to_string(self.path(file)).is_ok_and(|text| text.contains(line));
        self.worker.eventually(&format!("{file} contains {line}"), has_line).await;
    }

    async fn wait_for_log(&self, text: &str) {
        self.worker.eventually(&format!("the log contains {text:?}"), async || self.worker.log().contains(text)).await;
    }
}

fn assert_rejected(reply: &Reply, status: u16, words: &[&str]) {
    let message = reply.body.json()["message"].as_str().unwrap_or_default();
    assert!(reply.status == status && words.iter().all(|word| message.contains(word)), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles a JAR and starts JVMs"]
async fn changed_value_restarts_connector_and_task_after_its_ttl() {
    let mut fixture = Fixture::new();
    fixture.set("file", "canary-old");
    fixture.worker.start();
    fixture.worker.ready().await;
    let worker = &fixture.worker;
    for action in ["restart", "none"] {
        assert_eq!(fixture.put_sink(action, "${vault:file:value}", action).await.status, 201);
    }
    append(worker, "first\n");
    fixture.wait_for_line("restart-canary-old", "first").await;
    fixture.wait_for_line("none-canary-old", "first").await;

    fixture.set("file", "outage");
    fixture.wait_for_log("keeping the old values").await;
    append(worker, "second\n");
    fixture.wait_for_line("restart-canary-old", "second").await;

    fixture.set("file", "canary-new");
    let restarts = || worker.log().matches("a config provider value has changed").count();
    let has_restarted = async || restarts() >= 2 && fixture.path("restart-canary-new").exists();
    worker.eventually("the connector and its task have restarted", has_restarted).await;
    append(worker, "third\n");
    fixture.wait_for_line("restart-canary-new", "third").await;
    fixture.wait_for_line("none-canary-old", "third").await;
    assert_eq!(restarts(), 2, "unchanged values must not cause restarts");
    assert!(!fs::read_to_string(fixture.path("restart-canary-new")).unwrap().contains("second"));
    assert!(!fixture.path("none-canary-new").exists());
    let tasks = worker.get("/connectors/restart/tasks").await.body.json().to_string();
    assert!(tasks.contains("${vault:file:value}") && !tasks.contains("canary"), "{tasks}");
    assert!(!worker.log().contains("canary"), "{}", worker.log());

    let listed = String::from_utf8(worker.run_command(&["plugins"]).await.stdout).unwrap();
    let row = listed.lines().find(|line| line.contains(CLASS)).expect(&listed);
    assert!(row.starts_with("configprovider\t") && row.ends_with('\t'), "the row must have no error: {row}");

    let jvms = children(worker.pid());
    assert_eq!(jvms.len(), 1, "only the provider that is referenced has a JVM");
    assert!(fixture.worker.terminate().await.success());
    fixture.worker.eventually("the JVM has exited", async || !is_jvm_running(jvms[0])).await;
    assert!(fixture.path("closed").exists(), "the provider must be closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles a JAR, starts JVMs and waits for a timeout"]
async fn failing_provider_affects_only_the_connectors_that_reference_it() {
    let mut fixture = Fixture::new();
    fixture.set("client", "outage");
    fixture.worker.start();
    fixture.wait_for_log("a config provider failed; retrying").await;
    fixture.set("client", "canary-client");
    fixture.worker.ready().await;
    fixture.wait_for_log("config.providers.absent.class is probe.Absent").await;
    let worker = &fixture.worker;
    let put = async |reference: &str| fixture.put_sink("copy", reference, "restart").await;
    assert_rejected(&put("${absent:file:value}").await, 400, &["probe.Absent", "plugin.path"]);
    assert_rejected(&put("${vault:file:value}").await, 400, &["file: ", "no secret named file"]);
    assert_rejected(&put("${vault:client:other}").await, 400, &["the key does not exist"]);
    for (fault, words) in [("outage", "java.net.ConnectException: refused"), ("exit", "exited with code 7")] {
        fixture.set("file", fault);
        assert_rejected(&put("${vault:file:value}").await, 503, &[words]);
    }

    fixture.set("file", "hang");
    let others = async {
        worker.eventually("the provider hangs", async || fixture.path("hanging").exists()).await;
        let hung = children(worker.pid());
        assert_eq!(fixture.put_sink("plain", "literal", "restart").await.status, 201);
        assert!(hung.iter().all(|jvm| is_jvm_running(*jvm)), "the request must not wait for the provider");
    };
    let (reply, ()) = tokio::join!(put("${vault:file:value}"), others);
    assert_rejected(&reply, 503, &["respond within"]);

    fixture.set("file", "canary-recovered");
    let is_created = async || put("${vault:file:value}").await.status == 201;
    worker.eventually("a new JVM serves the provider", is_created).await;
    append(worker, "first\n");
    fixture.wait_for_line("copy-canary-recovered", "first").await;
}
