//! Tests the file and directory sources with logs that are rotated, deleted or have overlong lines.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::node::{Setup, TestNode};

const NAME: &str = "logs";
const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Debian's settings for nginx, without the owner and the scripts.
const NGINX_ROTATION: &str =
    "daily\nmissingok\nrotate 14\ncompress\ndelaycompress\nnotifempty\ncreate 0640\nsharedscripts";

struct Logs {
    setup: Setup,
    directory: tempfile::TempDir,
    written: Vec<String>,
}

impl Logs {
    async fn new() -> Logs {
        let setup = Setup::memory().with("key.converter", STRING_CONVERTER).with("value.converter", STRING_CONVERTER);
        let setup = setup.with("offset.flush.interval.ms", 60_000).with_long_shutdown_timeouts();
        setup.create_topic(NAME, 1).await;

        // logrotate refuses a directory or a configuration that others can write to.
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), Permissions::from_mode(0o700)).unwrap();

        Logs { setup, directory, written: Vec::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn open(&self, name: &str) -> File {
        File::options().append(true).create(true).open(self.path(name)).unwrap()
    }

    fn write(&mut self, mut file: &File) {
        for _ in 0..100 {
            let line = format!("{:07} GET /index.html 200", self.written.len());
            writeln!(file, "{line}").unwrap();
            self.written.push(line);
        }
    }

    fn append(&mut self, name: &str) {
        self.write(&self.open(name));
    }

    fn logrotate(&self, settings: &str) {
        let config = self.path("rotate.conf");
        fs::write(&config, format!("{} {{\n{settings}\n}}\n", self.path("*.log").display())).unwrap();
        fs::set_permissions(&config, Permissions::from_mode(0o600)).unwrap();

        let mut command = Command::new("/usr/sbin/logrotate");
        command.args(["--force", "--state"]).arg(self.path("rotate.state")).arg(config);
        assert!(command.status().expect("logrotate should be installed").success());
    }

    /// Starts a worker with a source that reads `app.log`, or all logs.
    async fn start(&self, class: &str, more: &[(&str, &str)]) -> TestNode {
        let node = self.setup.start().await;
        self.configure(&node, class, more).await;
        node
    }

    async fn configure(&self, node: &TestNode, class: &str, more: &[(&str, &str)]) {
        let file = self.path("app.log");
        let config = [
            ("connector.class", class),
            ("topic", NAME),
            ("file", file.to_str().unwrap()),
            ("directory", self.directory.path().to_str().unwrap()),
            ("file.pattern", "*.log"),
            ("scan.interval.ms", "50"),
        ];

        node.put_config(NAME, &[&config[..], more].concat()).await;
    }

    async fn assert_delivered_once(&self, node: &TestNode) {
        node.until("all lines arrive", async || self.setup.values(NAME).await.len() >= self.written.len()).await;

        let values = self.setup.values(NAME).await.into_iter().flatten();
        let lines: Vec<String> = values.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect();
        assert_eq!(lines, self.written);
    }
}

async fn get(node: &TestNode, resource: &str) -> Value {
    node.get(&format!("/connectors/{NAME}/{resource}")).await.body.json().clone()
}

async fn wait_for_health(node: &TestNode, health: &str, text: &str) {
    let is_shown = async || {
        let summary = &get(node, "health").await["summary"];
        summary["health"] == health && summary.to_string().contains(text)
    };

    node.until(&format!("the source is {health} {text}"), is_shown).await;
}

#[tokio::test]
async fn logrotate_loses_and_repeats_nothing_while_worker_is_stopped() {
    for (class, starts_empty) in [("FileStreamSource", false), ("FileStreamSource", true), ("DirectorySource", false)] {
        let mut logs = Logs::new().await;
        logs.open("app.log");
        if !starts_empty {
            logs.append("app.log");
        }

        let node = logs.start(class, &[]).await;
        logs.assert_delivered_once(&node).await;
        wait_for_health(&node, "healthy", "").await;

        let offset_topic = logs.setup.get("offset.storage.topic");
        node.until("the first offset is stored", async || !logs.setup.values(offset_topic).await.is_empty()).await;
        if starts_empty {
            assert_eq!(get(&node, "offsets").await, json!({"offsets": []}));
        }
        node.stop().await;

        for _ in 0..3 {
            logs.append("app.log");
            logs.logrotate(NGINX_ROTATION);
        }
        logs.append("app.log");
        assert!(logs.path("app.log.3.gz").exists());

        let node = logs.setup.start().await;
        logs.assert_delivered_once(&node).await;
        wait_for_health(&node, "healthy", "").await;
        node.stop().await;
    }
}

#[tokio::test]
async fn damaged_rotated_file_shows_in_health() {
    let mut logs = Logs::new().await;
    logs.append("app.log");
    let node = logs.start("FileStreamSource", &[]).await;
    logs.assert_delivered_once(&node).await;
    node.stop().await;

    logs.logrotate("rotate 1\ncompress\ncreate");
    fs::write(logs.path("app.log.1.gz"), b"\x1f\x8b and then nothing but noise").unwrap();
    logs.append("app.log");

    let node = logs.setup.start().await;
    logs.assert_delivered_once(&node).await;
    wait_for_health(&node, "at_risk", "app.log.1.gz").await;
    node.stop().await;

    // The next run finds no problem itself.
    let node = logs.setup.start().await;
    wait_for_health(&node, "at_risk", "--dismiss-all").await;
    node.stop().await;
}

#[tokio::test]
async fn renamed_file_that_matches_pattern_is_not_sent_again() {
    let mut logs = Logs::new().await;
    logs.append("app.log");
    let node = logs.start("DirectorySource", &[]).await;
    logs.assert_delivered_once(&node).await;

    logs.append("app-1.log");
    logs.assert_delivered_once(&node).await;
    wait_for_health(&node, "healthy", "").await;

    fs::rename(logs.path("app.log"), logs.path("app-2026-12-01.log")).unwrap();
    logs.append("app.log");
    logs.assert_delivered_once(&node).await;
    node.stop().await;

    fs::rename(logs.path("app-1.log"), logs.path("other.log")).unwrap();
    logs.append("other.log");

    let node = logs.setup.start().await;
    logs.assert_delivered_once(&node).await;
    wait_for_health(&node, "healthy", "").await;
    node.stop().await;
}

#[tokio::test]
async fn deleted_file_is_still_read_after_files_are_added() {
    let mut logs = Logs::new().await;
    let writer = logs.open("app.log");
    logs.write(&writer);
    let node = logs.start("DirectorySource", &[("tasks.max", "2")]).await;
    logs.assert_delivered_once(&node).await;
    fs::remove_file(logs.path("app.log")).unwrap();

    for name in ["b.log", "a.log"] {
        logs.append(name);
        logs.assert_delivered_once(&node).await;
        logs.write(&writer);
        logs.assert_delivered_once(&node).await;
    }

    let records = logs.setup.records(NAME).await;
    for (index, name) in [(0, "app.log"), (100, "b.log"), (200, "app.log")] {
        assert_eq!(records[index].0.as_deref(), logs.path(name).to_str().map(str::as_bytes));
    }
    node.stop().await;
}

#[tokio::test]
async fn long_line_stops_only_its_own_file() {
    let mut logs = Logs::new().await;
    logs.append("app.log");
    logs.open("other.log");
    writeln!(logs.open("app.log"), "{}", "x".repeat(1_100_000)).unwrap();

    let node = logs.start("DirectorySource", &[]).await;
    wait_for_health(&node, "at_risk", "app.log is longer than 1048576 bytes").await;
    logs.append("other.log");
    logs.assert_delivered_once(&node).await;

    logs.append("app.log");
    logs.configure(&node, "DirectorySource", &[("errors.tolerance", "all")]).await;
    logs.assert_delivered_once(&node).await;
    node.stop().await;
}
