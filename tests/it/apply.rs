//! Tests `diff`, `apply` and `export`, and the validation warnings that they show. `doctor.rs` also runs them against a
//! Java worker.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::faulty;
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT};
use crate::support::process::binary;

const SECRET: &str = "planted-s3cret";

/// What a command has printed to both streams, and its exit code.
#[derive(Debug)]
pub struct Run {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Run {
    /// Asserts the exit code, and that the output contains all `texts` and no secret.
    #[track_caller]
    pub fn expect(self, code: i32, texts: &[&str]) -> Run {
        let printed = format!("{}{}", self.stdout, self.stderr);
        println!("{printed}");
        assert_eq!(self.code, code, "{printed}");
        texts.iter().for_each(|text| assert!(printed.contains(text), "{text:?} is missing from:\n{printed}"));
        assert!(!printed.contains(SECRET), "{printed}");
        self
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }
}

/// Runs connect-node in a directory. The arguments are separated by spaces.
pub async fn run(directory: &Path, arguments: &str) -> Run {
    let mut command = Command::new(binary());
    command.args(arguments.split(' ')).current_dir(directory).env_remove("CONNECT_NODE_URL");
    let output = tokio::time::timeout(WAIT_TIMEOUT * 2, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|_| panic!("`{arguments}` did not finish")).unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    Run { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

/// A worker, and a directory with connector files in `files`.
struct Fixture {
    node: TestNode,
    directory: tempfile::TempDir,
}

impl Fixture {
    async fn start() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("files")).unwrap();
        Fixture { node: Setup::memory().start().await, directory }
    }

    async fn run(&self, arguments: &str) -> Run {
        run(self.directory.path(), &format!("{arguments} --url {}", self.node.url)).await
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.directory.path().join("files").join(file), content).unwrap();
    }

    /// Writes the file of a source, with these additional lines.
    fn source(&self, name: &str, lines: &str) {
        let settings = "connector.class=DatagenSource\r\ntemplate=orders\r\ntopic=t\r\ncount=1\r\n";
        self.write(&format!("{name}.properties"), format!("\u{feff}{settings}{lines}"));
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.directory.path().join(format!("files/{name}.properties"))).unwrap();
    }

    async fn get(&self, path: &str) -> Value {
        self.node.get(path).await.body.json().clone()
    }

    async fn patch(&self, name: &str, changes: Value) {
        let reply = self.node.call("PATCH", &format!("/connectors/{name}/config"), Some(changes.to_string())).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }
}

#[tokio::test]
async fn apply_validates_everything_first_and_skips_what_is_unchanged() {
    let fixture = Fixture::start().await;
    fixture.source("a", "errors.tolerence=all\ntransforms.x.type=MaskField$Value");
    fixture.source("b", "batch.size=2k");
    let refused =
        fixture.run("apply files").await.expect(1, &["x b", "b.properties is invalid", "nothing was changed"]);
    assert_eq!(refused.stdout.matches("batch.size").count(), 1, "one mistake has one error");
    assert_eq!(fixture.get("/connectors").await, json!([]));

    fixture.source("b", "");
    let warnings = ["did you mean `errors.tolerance`?", "`transforms` does not list it"];
    fixture.run("diff files").await.expect(3, &[&warnings[..], &["+ a", "+ b", "2 to create"]].concat());
    assert_eq!(fixture.get("/connectors").await, json!([]));
    fixture.run("apply files --wait 60s").await.expect(0, &["Created 2, changed 0, left 0 alone. All 2 are running."]);
    fixture.run("diff files").await.expect(0, &["2 unchanged"]);

    let etag = fixture.node.get("/connectors/a").await.etag;
    fixture.source("b", "tasks.max=2");
    fixture.run("apply files").await.expect(2, &["~ b", "tasks.max: (not set) -> 2", "--yes"]);
    let applied = fixture.run("apply files --yes --json --note More-t\u{e4}sks").await.expect(0, &[]).json();
    let outcome = |index: usize| (&applied["connectors"][index]["action"], &applied["connectors"][index]["done"]);
    assert_eq!([outcome(0), outcome(1)], [(&json!("unchanged"), &json!(false)), (&json!("change"), &json!(true))]);
    assert_eq!(fixture.node.get("/connectors/a").await.etag, etag, "the unchanged connector must not be written");
    assert_eq!(fixture.get("/connectors?expand=change").await["b"]["change"]["note"], "More-t\u{e4}sks");

    let missing = fixture.directory.path().join("no/such/file");
    fixture.write("c.json", json!({"connector.class": "FileStreamSink", "topics": "t", "file": missing}).to_string());
    fixture.run("apply files --wait 60s").await.expect(3, &["FAILED c: ", "1 failed."]);
}

#[tokio::test]
async fn wait_does_not_take_the_old_tasks_for_the_new_ones() {
    let fixture = Fixture::start().await;
    let settings = format!("connector.class={}\ntopic=t\nsource.total=1\n", faulty::SOURCE);
    fixture.write("slow.properties", &settings);
    fixture.run("apply files").await.expect(0, &["Created 1"]);
    fixture.node.wait_until_running("slow", 1).await;
    // The old task keeps running until the connector has generated the new task configurations.
    let faults = "fault.phase=connector.task_configs\nfault.kind=slow\nfault.slow.ms=2500\nfault.also=start=error";
    fixture.write("slow.properties", settings + faults);
    fixture.run("apply files --yes --wait 60s").await.expect(3, &["FAILED slow: ", "1 failed."]);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn wait_does_not_take_a_sink_without_topics_for_a_running_one() {
    let fixture = Fixture::start().await;
    let file = fixture.directory.path().join("out");
    fixture.write("a.yaml", format!("connector.class: FileStreamSink\ntopics.regex: typo\nfile: {}", file.display()));
    fixture.run("apply files --wait 20s").await.expect(3, &["STALLED a: no topic matches", "1 stalled."]);
}

#[tokio::test]
async fn manual_changes_conflict_and_prune_deletes_only_what_the_set_created() {
    let fixture = Fixture::start().await;
    let manual = [("connector.class", "DatagenSource"), ("template", "orders"), ("topic", "t"), ("count", "1")];
    fixture.node.create("manual", &manual).await;
    ["a", "b"].iter().for_each(|name| fixture.source(name, ""));
    fixture.source("manual", "seed=1");
    fixture.run("apply files --set shop --yes").await.expect(0, &["Created 2, changed 1"]);
    fixture.run("apply files/a.properties --set other --yes").await.expect(3, &["belongs to the set shop"]);

    fixture.patch("a", json!({"seed": "7"})).await;
    ["b", "manual"].iter().for_each(|name| fixture.remove(name));
    let conflict = ["! a", "since the last apply (version 2)", "seed: 7 -> (not set)", "- b", "Nothing was changed"];
    fixture.run("apply files --set shop --prune --yes").await.expect(3, &conflict);
    assert_eq!(fixture.get("/connectors").await.as_array().unwrap().len(), 3);

    fixture.run("apply files --set shop --prune --yes --force").await.expect(0, &["changed 1, deleted 1"]);
    assert_eq!(fixture.get("/connectors/a/config").await["seed"], Value::Null);
    for (name, status) in [("b", 404), ("manual", 200)] {
        assert_eq!(fixture.node.get(&format!("/connectors/{name}")).await.status, status, "{name}");
    }

    fixture.remove("a");
    fixture.run("apply files --set shop --prune --yes").await.expect(1, &["no connector files"]);
}

#[tokio::test]
async fn export_hides_secrets_and_apply_keeps_them() {
    let fixture = Fixture::start().await;
    let url = format!("jdbc:postgresql://127.0.0.1:1/shop?password={SECRET}");
    let config = json!({"connector.class": "JdbcSourceConnector", "connection.url": url, "connection.password": SECRET,
                        "query.masked": format!("select '{SECRET}'"), "mode": "bulk", "topic.prefix": "t"});
    fixture.write("odd.json", json!({"name": "../odd name", "config": config, "initial_state": "STOPPED"}).to_string());
    fixture.run("apply files --wait 60s").await.expect(0, &["1 stopped."]);

    fixture.run("export out").await.expect(0, &["Wrote 1 file. 3 literal secrets were written as [hidden]"]);
    let file = fixture.directory.path().join("out/%2E.%2Fodd%20name.json");
    let exported = fs::read_to_string(&file).unwrap();
    assert!(!exported.contains(SECRET) && exported.contains("STOPPED"), "{exported}");
    assert_eq!(
        fixture.get("/connectors?expand=target_state").await,
        json!({"../odd name": {"target_state": "STOPPED"}})
    );
    fixture.run("diff out").await.expect(0, &["1 unchanged"]);

    fs::write(&file, exported.replace("/shop?", "/store?")).unwrap();
    fixture.run("export out").await.expect(2, &["Overwrite 1 differing file"]);
    fixture.run("apply out --yes").await.expect(0, &["/store?password=[hidden]", "changed 1"]);
    let stored = fixture.get("/connectors/..%2Fodd%20name/config").await;
    assert_eq!(stored["connection.url"], url.replace("/shop?", "/store?"));
    assert_eq!((&stored["connection.password"], &stored["query.masked"]), (&json!(SECRET), &config["query.masked"]));

    fs::write(&file, exported.replace("../odd name", "copy")).unwrap();
    fixture.run("apply out").await.expect(1, &["connection.password: [hidden] keeps a stored secret"]);
}

#[tokio::test]
async fn validation_has_what_a_form_needs() {
    let node = Setup::memory().start().await;
    let validate = async |class: &str, query: &str, mut config: Value| {
        config["connector.class"] = class.into();
        let path = format!("/connector-plugins/{class}/config/validate{query}");
        node.call("PUT", &path, Some(config.to_string())).await.body.json().clone()
    };
    let setting = |response: &Value, name: &str| {
        response["configs"].as_array().unwrap().iter().find(|it| it["value"]["name"] == name).unwrap().clone()
    };
    let sink =
        json!({"name": "a", "topics": "t", "connection.url": "jdbc:sqlite:a", "batch.size": "2k", "pkMode": "x"});
    let response = validate("JdbcSinkConnector", "", sink.clone()).await;
    assert_eq!(response["error_count"], 1);
    let warning = &response["warnings"][0];
    assert_eq!((&warning["setting"], &warning["suggestion"]), (&json!("pkMode"), &json!("pk.mode")));
    let mode = setting(&response, "insert.mode");
    assert_eq!(mode["value"]["recommended_values"], json!(["insert", "multi", "upsert", "update", "replicate"]));
    assert_eq!(mode["definition"]["display_name"], "Insert mode");
    for (query, expected) in [("", json!([])), ("?choices=true", json!(["none", "all"]))] {
        let response = validate("JdbcSinkConnector", query, sink.clone()).await;
        assert_eq!(setting(&response, "errors.tolerance")["value"]["recommended_values"], expected);
    }

    for (class, choice) in
        [("JdbcSourceConnector", "mode"), ("PostgresConnector", "snapshot.mode"), ("DatagenSource", "template")]
    {
        let response = validate(class, "", json!({})).await;
        assert_eq!(response.get("warnings"), None, "a response without warnings has only Java's fields");
        assert_ne!(setting(&response, choice)["value"]["recommended_values"], json!([]), "{class}");
        for key in node.get(&format!("/connector-plugins/{class}/config")).await.body.json().as_array().unwrap() {
            assert!(key["group"].is_string() && key["display_name"] != key["name"], "{class}: {key}");
        }
    }
}
