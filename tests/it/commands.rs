//! Tests the commands that operate a cluster over REST, by running the binary against real workers.

mod copies;
mod copy_command;
mod copy_constraints;
#[cfg(feature = "slow-tests")]
mod copy_faults;
#[cfg(feature = "slow-tests")]
mod java_worker;
#[cfg(feature = "slow-tests")]
mod lost_state;
mod masks;
mod placement;
#[cfg(feature = "slow-tests")]
mod promote;
mod replicate;
mod replicate_age;
#[cfg(feature = "slow-tests")]
mod replicate_update;
mod replicate_urls;
#[cfg(feature = "slow-tests")]
mod source_failover;
mod terminal;
#[cfg(feature = "slow-tests")]
mod tour;
mod verify;
#[cfg(feature = "slow-tests")]
mod whole_copy;

use std::io::{BufRead, BufReader, Write, pipe};
use std::net::TcpListener;
use std::process::{Output, Stdio};

use connect_backend::ProducerRecord;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::node::{Setup, TestNode, until};
use crate::support::process::{WAIT_TIMEOUT, Worker, binary, free_port};

/// The result of a command that has ended.
#[derive(Debug)]
pub(crate) struct Finished {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    async fn of(command: &mut Command) -> Finished {
        let output = tokio::time::timeout(2 * WAIT_TIMEOUT, command.kill_on_drop(true).output()).await;
        let Output { status, stdout, stderr } = output.unwrap_or_else(|_| panic!("{command:?} did not end")).unwrap();
        Finished {
            code: status.code(),
            stdout: String::from_utf8(stdout).unwrap(),
            stderr: String::from_utf8(stderr).unwrap(),
        }
    }

    /// Returns whether the command exited with `code` and printed all of `texts`, to either stream.
    pub fn shows(&self, code: i32, texts: &[&str]) -> bool {
        self.code == Some(code) && texts.iter().all(|text| self.stdout.contains(text) || self.stderr.contains(text))
    }

    #[track_caller]
    pub fn expect(self, code: i32, texts: &[&str]) -> Finished {
        assert!(self.shows(code, texts), "expected exit code {code} and {texts:?}, but got {self:#?}");
        self
    }

    #[track_caller]
    fn assert_plain_text(&self) {
        let is_raw = |it: char| (it.is_control() && it != '\n') || matches!(it, '\u{202e}' | '\u{2066}');
        assert!(!self.stdout.contains(is_raw) && !self.stderr.contains(is_raw), "{self:#?}");
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }
}

fn command(url: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).args(["--url", url]).stdin(Stdio::null()).kill_on_drop(true);
    command
}

pub(crate) async fn run(url: &str, arguments: &[&str]) -> Finished {
    Finished::of(&mut command(url, arguments)).await
}

/// Starts a worker with one idle source for each name.
async fn start_with_sources(names: &[&str]) -> TestNode {
    let node = Setup::memory().start().await;
    for name in names {
        let config =
            [("connector.class", "DatagenSource"), ("template", "orders"), ("topic", "orders"), ("count", "1")];
        node.create(name, &config).await;
        node.wait_until_running(name, 1).await;
    }
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_are_paused_resumed_stopped_restarted_and_deleted_by_pattern() {
    let node = start_with_sources(&["web-a", "web-b", "other"]).await;
    let url = &node.url;
    run(url, &["pause", "web-*", "--dry-run"]).await.expect(0, &["Would pause web-a\nWould pause web-b\n"]);
    run(url, &["pause", "web-*", "typo"]).await.expect(1, &["no connector is named typo"]);
    run(url, &["status"]).await.expect(0, &["1 of 1 worker reaches Kafka. 3 connectors: 3 healthy\n"]);

    run(url, &["pause", "web-*", "--note", "Wartung für heute"]).await.expect(0, &["Paused 2 connectors.\n"]);
    run(url, &["stop", "web-b"]).await.expect(0, &["Stopped web-b.\n"]);
    let rows = run(url, &["ls", "--json"]).await.expect(0, &[]).json();
    let healths: Vec<&Value> = rows.as_array().unwrap().iter().map(|row| &row["health"]).collect();
    assert_eq!(healths, ["healthy", "paused", "stopped"]);
    let history = run(url, &["history", "*-a", "--action", "paused"]).await.expect(0, &["web-a", "Wartung für heute"]);
    assert_eq!(history.stdout.lines().count(), 2, "{history:#?}");

    run(url, &["resume", "web-?"]).await.expect(0, &["Resumed 2 connectors: 2 tasks running, 0 failed.\n"]);
    run(url, &["restart", "*", "--failed"]).await.expect(0, &["Nothing has failed"]);
    run(url, &["restart", "other"]).await.expect(0, &["Restarted 1 task of other: 1 running, 0 failed.\n"]);
    run(url, &["restart", "other", "--task", "7"]).await.expect(1, &["cannot restart other", "HTTP 404"]);

    run(url, &["delete", "web-*"]).await.expect(2, &["--yes"]);
    let deleted = run(url, &["delete", "web-*", "--yes", "--json"]).await.expect(0, &[]).json();
    assert_eq!((&deleted[1]["name"], &deleted[1]["done"]), (&json!("web-b"), &json!(true)));
    assert_eq!(*node.get("/connectors").await.body.json(), json!(["other"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_names_the_cluster_for_plugins_edits_and_confirmations() {
    let (node, directory) = (start_with_sources(&["orders"]).await, tempfile::tempdir().unwrap());
    let run = async |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).stdin(Stdio::null()).env_remove("CONNECT_NODE_URL");
        command.env("CONNECT_NODE_CONTEXTS_FILE", directory.path().join("contexts.json"));
        Finished::of(command.env("VISUAL", "sed -i 's/topic: orders/topic: edited/'")).await
    };
    run(&format!("context add prod --url {}", node.url)).await.expect(0, &[]);
    run("delete orders --context prod").await.expect(2, &["Context prod: Delete orders?"]);

    run("context use prod").await.expect(0, &[]);
    run("plugins").await.expect(0, &["DatagenSource", &node.url]);
    run("log-level root").await.expect(0, &["LOGGER"]);
    run("patch orders").await.expect(2, &["`set CONNECTOR"]);

    run("edit orders --yes").await.expect(0, &["topic: orders -> edited"]);
    run("set orders count=2 --yes").await.expect(0, &["Changed orders."]);
    let stored = node.get("/connectors/orders/config").await.body.json().clone();
    assert_eq!((&stored["topic"], &stored["count"]), (&json!("edited"), &json!("2")));

    run(&format!("context add wrong --url {}/missing", node.url)).await.expect(0, &[]);
    run("context use wrong").await.expect(0, &[]);
    run("plugins").await.expect(1, &["HTTP 404"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_context_yields_to_a_bootstrap_variable_and_to_a_quickstart() {
    let (node, directory) = (start_with_sources(&[]).await, tempfile::tempdir().unwrap());
    let run = async |line: &str, variables: &[(&str, &str)]| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).stdin(Stdio::null()).current_dir(directory.path());
        command.env_remove("CONNECT_NODE_URL").env("CONNECT_NODE_CONTEXTS_FILE", directory.path().join("contexts"));
        Finished::of(command.envs(variables.iter().copied())).await
    };
    run(&format!("context add prod --url {}", node.url), &[]).await.expect(0, &[]);
    run("context use prod", &[]).await.expect(0, &[]);
    run("topics create remote", &[]).await.expect(0, &[]);

    for name in ["CONNECT_BOOTSTRAP_SERVERS", "BOOTSTRAP_SERVERS"] {
        let variables = [(name, "embedded:missing")];
        run("topics ls", &variables).await.expect(1, &["no embedded store found at embedded:missing"]);
        run("dlq list", &variables).await.expect(1, &[]);
        run("topics ls --context prod", &variables).await.expect(0, &["remote"]);
    }

    run("topics create local --bootstrap-servers embedded:connect-node-quickstart/data", &[]).await.expect(0, &[]);
    assert!(!run("topics ls", &[]).await.expect(0, &["local"]).stdout.contains("remote"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_gives_exit_code_3_until_a_restart_cures_it() {
    let (node, directory) = (start_with_sources(&["orders"]).await, tempfile::tempdir().unwrap());
    let (url, missing) = (&node.url, directory.path().join("missing"));
    let file = missing.join("out").display().to_string();
    node.create("copy", &[("connector.class", "FileStreamSink"), ("topics", "orders"), ("file", &file)]).await;
    node.wait_for_state("copy", Some(0), "FAILED").await;
    run(url, &["status"]).await.expect(3, &["1 healthy, 1 failed\nFAILED", "copy"]);
    run(url, &["status", "orders"]).await.expect(0, &["1 connector: 1 healthy\n"]);
    run(url, &["describe", "copy", "--trace"]).await.expect(0, &["copy: failed", "Error of task 0:", &file]);

    // A closed pipe neither changes the exit code nor prints an error.
    let (_, writer) = pipe().unwrap();
    let piped = command(url, &["status"]).stdout(writer).stderr(Stdio::piped()).spawn().unwrap();
    let piped = piped.wait_with_output().await.unwrap();
    assert_eq!((piped.status.code(), &*String::from_utf8_lossy(&piped.stderr)), (Some(3), ""));

    run(url, &["restart", "*", "--failed"]).await.expect(3, &["0 running, 1 failed again.\nFAILED  copy"]);
    std::fs::create_dir(&missing).unwrap();
    run(url, &["restart", "*", "--failed"]).await.expect(0, &["Restarted 1 task of copy: 1 running, 0 failed again."]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_connector_is_restored_with_a_secret_from_a_file() {
    let (node, secret) = (Setup::memory().start().await, tempfile::NamedTempFile::new().unwrap());
    let config =
        [("connector.class", "DatagenSource"), ("template", "orders"), ("topic", "a"), ("db.password", "hunter2")];
    node.create("orders", &config).await;
    let described = run(&node.url, &["describe", "orders"]).await.expect(0, &["[hidden]"]);
    assert!(!described.stdout.contains("hunter2"), "{described:#?}");
    node.delete("orders").await;

    run(&node.url, &["rollback", "orders", "--yes"]).await.expect(1, &["--secret SETTING=FILE for db.password"]);
    std::fs::write(&secret, "hunter3\n").unwrap();
    let option = format!("db.password={}", secret.path().display());
    run(&node.url, &["rollback", "orders", "--secret", &option]).await.expect(2, &["+ db.password: [hidden]", "--yes"]);
    run(&node.url, &["rollback", "orders", "--secret", &option, "--yes"]).await.expect(0, &["1 of 1 task is running."]);
    assert_eq!(node.get("/connectors/orders/config").await.body.json()["db.password"], "hunter3");
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_in_names_settings_notes_and_records_are_printed_as_text() {
    // The REST API rejects control characters in a name, but not those that reorder text.
    const NAME: &str = "a\u{202e}b";
    const SHOWN_NAME: &str = r"a\u202eb";
    const TEXT: &str = "x\x1b]0;title\x07\u{9b}31m\u{2066}y";
    const SHOWN_TEXT: &str = r"x\u001b]0;title\u0007\u009b31m\u2066y";
    // Only a worker in its own process keeps log lines.
    let mut worker = Worker::new("memory:a", &[]);
    worker.start();
    worker.ready().await;
    let config = [
        ("connector.class", "DatagenSource"),
        ("topic", "a"),
        ("fields", "text"),
        ("field.text.type", "choice"),
        ("field.text.values", TEXT),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
        ("errors.log.include.messages", "true"),
        ("transforms", "cast"),
        ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
        ("transforms.cast.spec", "text:int32"),
    ];
    worker.put_config("a%E2%80%AEb", &config).await;
    until("records are rejected", async || run(worker.url(), &["status"]).await.shows(3, &["DROPPING RECORDS"])).await;
    let cases: [(&[&str], i32, &[&str]); 9] = [
        (&["status"], 3, &[SHOWN_NAME]),
        (&["ls"], 0, &[SHOWN_NAME]),
        (&["describe", NAME], 0, &[SHOWN_NAME, SHOWN_TEXT]),
        (&["tap", NAME, "--limit", "1"], 0, &[r"]0;title\u0007\u009b31m\u2066y"]),
        (&["logs", NAME], 0, &["]0;title"]),
        (&["rollback", NAME, "--to", "1", "--dry-run"], 0, &[SHOWN_NAME]),
        (&["pause", NAME, "--note", TEXT], 0, &[SHOWN_NAME]),
        (&["history", "--diff"], 0, &[SHOWN_NAME, SHOWN_TEXT]),
        (&["describe", TEXT], 1, &[SHOWN_TEXT]),
    ];
    for (arguments, code, texts) in cases {
        for format in [&[][..], &["--json"]] {
            run(worker.url(), &[arguments, format].concat()).await.expect(code, texts).assert_plain_text();
        }
    }
    assert_eq!(run(worker.url(), &["ls", "--json"]).await.json()[0]["name"], NAME);
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_in_a_name_from_the_config_topic_are_printed_as_text() {
    const NAME: &str = "a\x1b[2J\u{9b}31mb";
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    let config = json!({"name": NAME, "connector.class": "FileStreamSink", "topics": "a", "file": "/nonexistent/a"});
    let (key, value) = (format!("connector-{NAME}"), json!({"properties": config}).to_string());
    setup.write(&[ProducerRecord::keyed(setup.get("config.storage.topic"), key, Some(value.into()))]).await;
    until("the connector fails", async || run(&node.url, &["status"]).await.shows(3, &["FAILED"])).await;
    let export = ["export", directory.path().to_str().unwrap(), "--json"];
    let cases: [(&[&str], i32); 6] = [
        (&["status"], 3),
        (&["ls"], 0),
        (&["ls", "--json"], 0),
        (&["history"], 0),
        (&export, 0),
        (&["diff", "--json", export[1]], 0),
    ];
    for (arguments, code) in cases {
        run(&node.url, arguments).await.expect(code, &[r"a\u001b[2J\u009b31mb"]).assert_plain_text();
    }
    assert!(directory.path().join("a%1B%5B2J%C2%9B31mb.json").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_sign_in_with_a_token_and_name_a_missing_role() {
    let directory = tempfile::tempdir().unwrap();
    let created = Finished::of(Command::new(binary()).args(["token", "ci", "--json"])).await.expect(0, &[]).json();
    let [users, roles] = ["users", "roles"].map(|name| directory.path().join(name));
    std::fs::write(&users, created["line"].as_str().unwrap()).unwrap();
    std::fs::write(&roles, "ci=view\nanonymous=monitor").unwrap();
    let setup = Setup::memory().with("access.users.file", users.display()).with("access.file", roles.display());
    let (node, token) = (setup.start().await, created["token"].as_str().unwrap());
    for (arguments, token, code, text) in [
        (&["status"][..], token, 0, "0 connectors"),
        (&["status"], "cn_wrong", 1, "set CONNECT_NODE_TOKEN"),
        (&["evict", "a:1"], token, 1, "returned 403"),
        (&["evict", "a:1"], "", 1, "set CONNECT_NODE_TOKEN"),
    ] {
        Finished::of(command(&node.url, arguments).env("CONNECT_NODE_TOKEN", token)).await.expect(code, &[text]);
    }
}

#[tokio::test]
async fn an_unreachable_worker_is_named_without_its_password() {
    let address = format!("127.0.0.1:{}", free_port());
    let finished =
        run(&format!("http://ops:hunter2@{address}"), &["status"]).await.expect(1, &["cannot reach", &address]);
    assert!(!finished.stderr.contains("hunter2"), "{finished:#?}");
    run("ftp://127.0.0.1", &["status"]).await.expect(2, &["http:// or https://"]);
    let mut evict = Command::new(binary());
    Finished::of(evict.args(["evict", "a:1"]).env_remove("CONNECT_NODE_URL")).await.expect(2, &["--url"]);
    run(&address, &["top"]).await.expect(2, &["needs a terminal"]);
}

#[tokio::test]
async fn a_worker_of_an_earlier_release_is_not_taken_for_an_empty_cluster() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = listener.local_addr().unwrap().to_string();
    let config = json!({"errors.deadletterqueue.topic.name": "q"});
    let connectors = json!({"a": {"info": {"name": "a", "config": config, "tasks": [], "type": "sink"}}});
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<_> =
                BufReader::new(&stream).lines().map_while(|it| it.ok().filter(|it| !it.is_empty())).collect();
            let (status, body) = match head[0].split([' ', '?']).nth(1) {
                Some("/" | "/cluster" | "/connectors") => (200, connectors.to_string()),
                _ => (404, json!({"error_code": 404, "message": "there is no resource /a"}).to_string()),
            };
            let head = format!("HTTP/1.1 {status} X\r\nServer: connect-node/0.2.0\r\nContent-Length: {}", body.len());
            write!(stream, "{head}\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
    for arguments in [&["dlq", "list"][..], &["topics", "delete", "a", "--if-exists"], &["history"]] {
        run(&url, arguments).await.expect(1, &["needs a later release"]);
    }
}

#[tokio::test]
async fn completions_and_man_pages_cover_the_commands() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"source <("$0" completions bash); COMP_WORDS=(connect-node restart --fa); COMP_CWORD=2
        $(complete -p connect-node | grep -o '_connect[^ ]*') connect-node --fa restart; echo "${COMPREPLY[@]}""#;
    Finished::of(Command::new("bash").args(["-c", script, &binary()])).await.expect(0, &["--failed\n"]);
    Finished::of(Command::new(binary()).arg("man")).await.expect(0, &[".TH connect-node 1", "Exit codes"]);
    Finished::of(Command::new(binary()).arg("man").arg(directory.path())).await.expect(0, &[]);
    assert!(std::fs::read_to_string(directory.path().join("connect-node-tap.1")).unwrap().contains("rejected"));
}
