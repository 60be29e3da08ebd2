//! Tests that settings take effect, by running a distributed worker and a standalone worker that each have most
//! documented settings at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use super::first_record;
use super::page::{self, SUPPORTED};
use crate::scenarios::client::call;
use crate::support::node::Setup;
use crate::support::process::{Worker, free_port};

/// The worker settings under test. All values differ from the defaults. `DIR` is replaced with the test's directory.
const SETTINGS: &str = "\
config.storage.topic=own-configs
offset.storage.topic=own-offsets
offset.storage.partitions=2
offset.storage.file.filename=DIR/offsets
status.storage.topic=own-status
status.storage.partitions=3
key.converter=org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable=false
value.converter=org.apache.kafka.connect.storage.StringConverter
header.converter=org.apache.kafka.connect.json.JsonConverter
header.converter.schemas.enable=false
offset.flush.interval.ms=50
connector.client.config.override.policy=Allowlist
connector.client.config.override.allowlist=linger.ms
rest.advertised.host.name=localhost
topic.creation.enable=false
topic.tracking.allow.reset=false
plugin.path=DIR/plugins
plugin.discovery=only_scan
java.home=DIR/java
java.libs=DIR/libs
java.options=-Dof.worker=yes
java.cache.dir=DIR/cache
";

/// A source that writes a key and a header, and requests three partitions for its topic.
const SOURCE: [(&str, &str); 13] = [
    ("connector.class", "FileStreamSource"),
    ("topic", "lines"),
    ("topic.creation.default.partitions", "3"),
    ("topic.creation.default.replication.factor", "1"),
    ("producer.override.linger.ms", "1"),
    ("transforms", "value,key,header"),
    ("transforms.value.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
    ("transforms.value.field", "line"),
    ("transforms.key.type", "org.apache.kafka.connect.transforms.ValueToKey"),
    ("transforms.key.fields", "line"),
    ("transforms.header.type", "org.apache.kafka.connect.transforms.InsertHeader"),
    ("transforms.header.header", "kind"),
    ("transforms.header.value.literal", "word"),
];

/// The class of a connector in a JAR.
const JAR_CONNECTOR: &str = "com.example.OrdersConnector";

/// A fake `java` executable that reports the plugins in JARs.
const FAKE_JAVA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/plugins/tests/bin/java");

/// A running worker with [`SETTINGS`].
struct Fixture {
    worker: Worker,
    is_standalone: bool,
    /// The port of the second listener, which the worker advertises.
    advertised_port: u16,
    /// Contains the files that the settings refer to.
    directory: TempDir,
}

/// Creates a worker without starting it.
fn worker(bootstrap: &str, is_standalone: bool) -> Worker {
    if is_standalone { Worker::standalone(bootstrap, &[]) } else { Worker::new(bootstrap, &[]) }
}

/// Appends lines to the worker's properties file. The last occurrence of a setting wins.
fn append_settings(worker: &Worker, lines: &str) {
    File::options().append(true).open(worker.properties()).unwrap().write_all(lines.as_bytes()).unwrap();
}

/// Creates a connector JAR, and a fake `java` that records its arguments.
fn create_jars(directory: &Path) {
    for dir in ["plugins/orders", "libs", "java/bin"] {
        fs::create_dir_all(directory.join(dir)).unwrap();
    }
    let plugin_dir = directory.join("plugins/orders");
    for jar in [plugin_dir.join("orders.jar"), directory.join("libs/connect-api-4.3.0.jar")] {
        fs::write(jar, "").unwrap();
    }
    let descriptor =
        format!(r#""class": "{JAR_CONNECTOR}", "type": "sink", "version": "1.9", "task_class": "com.example.Task""#);
    fs::write(plugin_dir.join("plug-ins"), format!("{{\"place\": \"{}\", {descriptor}}}\n", plugin_dir.display()))
        .unwrap();
    let (java, calls) = (directory.join("java/bin/java"), directory.join("java/calls"));
    let script = format!("#!/bin/sh\necho \"$JAVA_TOOL_OPTIONS $@\" >>{}\nexec {FAKE_JAVA} \"$@\"\n", calls.display());
    fs::write(&java, script).unwrap();
    fs::set_permissions(&java, fs::Permissions::from_mode(0o755)).unwrap();
}

impl Fixture {
    async fn start(is_standalone: bool) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        create_jars(directory.path());
        fs::write(directory.path().join("input"), "one\n").unwrap();
        let (root, port) = (directory.path().display().to_string(), free_port());
        let mut worker = worker(&format!("embedded:{root}/data"), is_standalone);
        for row in page::worker_settings() {
            // Give an arbitrary value to each setting that has no effect in this mode, for `check_log`.
            if ![SUPPORTED, "rejected"].contains(&row.status(is_standalone)) {
                append_settings(&worker, &format!("{}=5\n", row.concrete_name()));
            }
        }
        append_settings(&worker, &SETTINGS.replace("DIR", &root));
        let listeners = format!("{},http://127.0.0.1:{port}", worker.url());
        append_settings(&worker, &format!("listeners={listeners}\nrest.advertised.port={port}\n"));
        worker.start();
        worker.ready().await;
        Fixture { worker, is_standalone, advertised_port: port, directory }
    }

    /// Checks that the log warns about the settings that the manual lists as "ignored", but not about those listed as
    /// "no effect".
    fn check_log(&self) {
        let log = self.worker.log();
        // `append_settings` repeats some settings, which causes a warning of its own.
        let is_relevant_warning = |line: &&str| line.contains("WARN") && !line.contains("only the last value is used");
        let warnings: Vec<&str> = log.lines().filter(is_relevant_warning).collect();
        for row in page::worker_settings() {
            let name = row.concrete_name();
            let is_named = warnings.iter().any(|warning| warning.contains(&format!("{name} has no effect")));
            match row.status(self.is_standalone) {
                "ignored" => assert!(is_named, "{name} is not in {warnings:#?}"),
                "no effect" => assert!(!warnings.iter().any(|it| it.contains(&name)), "{name} is in {warnings:#?}"),
                "rejected" => {}
                status => assert_eq!(status, SUPPORTED, "{name}"),
            }
        }
    }

    async fn check_listeners(&self) {
        for listener in [self.worker.url().to_owned(), format!("http://127.0.0.1:{}", self.advertised_port)] {
            assert_eq!(call(&listener, "GET", "/", &[], None).await.unwrap().status, 200);
        }
    }

    async fn check_jars(&self) {
        let listed = self.worker.get("/connector-plugins").await.body.json().to_string();
        assert!(listed.contains(JAR_CONNECTOR), "{listed}");
        let calls = fs::read_to_string(self.directory.path().join("java/calls")).unwrap();
        let scan = calls.lines().find(|call| call.contains(" only_scan ")).unwrap_or_else(|| panic!("{calls}"));
        for part in ["-Dof.worker=yes", "/cache/connect-host-", "/libs/connect-api-4.3.0.jar", "/plugins/orders"] {
            assert!(scan.contains(part), "{part} is not in {scan}");
        }
    }

    async fn check_connector(&self) {
        let worker = &self.worker;
        let input = self.directory.path().join("input").display().to_string();
        worker.put_config("lines", &[&SOURCE[..], &[("file", &*input)]].concat()).await;
        let is_committed = async || {
            let offsets = worker.get("/connectors/lines/offsets").await;
            offsets.body.json()["offsets"][0]["offset"]["position"] == 4
        };
        worker.eventually("the offset is committed well before the default interval of one minute", is_committed).await;
        let status = worker.get("/connectors/lines/status").await;
        assert_eq!(status.body.json()["connector"]["worker_id"], format!("localhost:{}", self.advertised_port));
        let reset = worker.call("PUT", "/connectors/lines/topics/reset", None).await.unwrap();
        assert_eq!(reset.status, 403, "{reset:?}");
        let disallowed_override =
            json!({"connector.class": "FileStreamSource", "topic": "t", "producer.override.batch.size": "1"});
        let rejected = worker.call("PUT", "/connectors/other/config", Some(&disallowed_override)).await.unwrap();
        assert!(rejected.status == 400 && rejected.body.json().to_string().contains("batch.size"), "{rejected:?}");
    }

    /// Stops the worker and checks the topics and files that it wrote.
    async fn check_store(mut self) {
        let status = self.worker.terminate().await;
        assert_eq!(status.code(), Some(0), "{}", self.worker.log_tail());
        let setup = Setup::on(&self.worker.setting("bootstrap.servers"));
        let topics = setup.backend().admin().list_topics().await.unwrap();
        let internal = [("own-configs", 1), ("own-configs-history", 1), ("own-offsets", 2), ("own-status", 3)];
        let internal = internal.into_iter().filter(|_| !self.is_standalone);
        let expected = internal.chain([("lines", 1)]).map(|(name, partitions)| (name.to_owned(), partitions));
        assert_eq!(topics, expected.collect::<BTreeMap<_, _>>());
        assert_eq!(first_record(&setup, "lines").await, [r#"{"line":"one"}"#, "Struct{line=one}", r#""word""#]);
        assert_eq!(self.directory.path().join("offsets").exists(), self.is_standalone);
    }
}

async fn check_mode(is_standalone: bool) {
    let fixture = Fixture::start(is_standalone).await;
    fixture.check_log();
    fixture.check_listeners().await;
    fixture.check_jars().await;
    fixture.check_connector().await;
    fixture.check_store().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_settings_take_effect_in_both_modes() {
    let (distributed, standalone) = (false, true);
    tokio::join!(check_mode(distributed), check_mode(standalone));
}
