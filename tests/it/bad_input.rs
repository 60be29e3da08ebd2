//! Tests that bad input produces a clear error and leaves the worker running. The input includes unexpected records in
//! topics, invalid files and malformed requests.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::ProducerRecord;
use serde_json::json;

use crate::support::faulty::{self, SINK, SOURCE};
use crate::support::node::{Setup, TestNode, let_time_pass, lines, test_on_all_backends, until};
use crate::support::{log, unique};

const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Unknown or truncated keys. `NAME` is replaced by the name of an existing connector.
const KEYS: &str = r#"
x
unknown-key
connector-
task-
commit-
target-state-
session-key
restart-connector-
logger-cluster-
tasks-fencing-
member-
[
[]
[1,2]
["x",null]
["x",{}]
["x",[]]
["x",{"a":1}
status-connector-
status-task-
status-task-x
status-task-x-y
status-task-x--1
status-task-x-99999999999
status-topic-
status-topic-x
status-topic-:connector-
status-unknown-x
connector-other-NAME
task-NAME
task-NAME-x
task-NAME--1
task-NAME-4294967296
commit-NAME
commit-none-NAME
target-state-none-NAME
restart-connector-none-NAME
member-NAME
status-connector-none-NAME
status-task-none-NAME-0
["NAME",{}]
tasks-fencing-NAME
"#;

/// Values that are invalid for most or all of the keys.
const VALUES: &str = r#"
null
1
"text"
[]
{}
{
{"tasks":
{"tasks":"one"}
{"tasks":-1}
{"tasks":1e99}
{"tasks":2147483648}
{"properties":null}
{"properties":[]}
{"properties":{"connector.class":1}}
{"properties":{"connector.class":{"a":[]}}}
{"state":"NONE"}
{"state":1}
{"state":"PAUSED","state.v2":"NONE"}
{"state.v2":7}
{"state":"RUNNING"}
{"state":"RUNNING","trace":1,"worker_id":[],"generation":"x"}
{"include-tasks":"yes","only-failed":3}
{"key":1,"algorithm":2,"creation-timestamp":[]}
{"topic":{"name":1}}
{"position":-1}
{"position":"x"}
"#;

/// Returns every combination of key and value, plus records that are binary, huge or deeply nested.
fn broken_records(name: &str) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let entries = |table: &'static str| table.lines().filter(|line| !line.is_empty());
    let mut records: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
    for key in entries(KEYS).chain([""]) {
        let key = key.replace("NAME", name).into_bytes();
        records.extend(entries(VALUES).map(|value| (key.clone(), Some(value.into()))));
        records.extend([(key.clone(), None), (key.clone(), Some(vec![])), (key, Some(vec![0, 1]))]);
    }
    let huge = format!("{{\"properties\":{{\"x\":\"{}\"}}}}", "y".repeat(900_000));
    let deep = format!("{{\"properties\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    for key in [format!("connector-huge-{name}"), format!("task-huge-{name}-0"), format!("status-task-huge-{name}-0")] {
        records.push((key.clone().into_bytes(), Some(huge.clone().into_bytes())));
        records.push((key.into_bytes(), Some(deep.clone().into_bytes())));
    }
    // Invalid UTF-8.
    records.push((vec![0xff, 0xfe, 0], Some(vec![0xff, 0x80, 0])));
    records.push((format!("connector-{name}\u{0}").into_bytes(), Some(vec![0xc3, 0x28])));
    records.push((b"[\"\xff\",{}]".to_vec(), Some(b"{}".to_vec())));
    records
}

async fn write_broken_records(setup: &Setup, name: &str) {
    for topic in ["config", "status", "offset"] {
        let topic = setup.get(&format!("{topic}.storage.topic"));
        let record = |(key, value): (Vec<u8>, Option<Vec<u8>>)| {
            ProducerRecord::keyed(topic.to_owned(), key, value.map(Bytes::from))
        };
        setup.write(&broken_records(name).into_iter().map(record).collect::<Vec<_>>()).await;
    }
}

test_on_all_backends!(broken_records_in_internal_topics);

/// Writes invalid records while the worker runs, and again before it restarts.
async fn broken_records_in_internal_topics(setup: Setup) {
    let setup = setup.with_long_shutdown_timeouts();
    let (name, topic) = (unique("there"), unique("topic"));
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.rate", "200"), ("tasks.max", "2")];
    node.create(&name, &config).await;
    node.wait_until_running(&name, 2).await;
    write_broken_records(&setup, &name).await;
    let later = unique("later");
    node.create(&later, &[("connector.class", SOURCE), ("topic", &later), ("source.rate", "200")]).await;
    node.wait_until_running(&later, 1).await;
    node.wait_until_running(&name, 2).await;
    assert!(node.is_running());
    node.ready().await;
    assert_eq!(faulty::calls(&name, "start"), 2, "invalid records should not cause restarts");
    node.stop().await;
    write_broken_records(&setup, &name).await;
    let node = setup.start().await;
    node.wait_until_running(&name, 2).await;
    node.wait_until_running(&later, 1).await;
    let before = setup.values(&topic).await.len();
    node.until("records arrive", async || setup.values(&topic).await.len() > before + 20).await;
    assert_eq!(node.get("/connectors").await.status, 200);
    node.change_state(&name, "pause").await;
    node.wait_for_state(&name, Some(0), "PAUSED").await;
    node.delete(&name).await;
    node.stop().await;
    let mut next_seq_by_task = [0; 2];
    for value in setup.values(&topic).await {
        let value: serde_json::Value = serde_json::from_slice(&value.unwrap()).unwrap();
        let task = value["task"].as_u64().unwrap() as usize;
        assert_eq!(value["seq"], next_seq_by_task[task], "task {task}");
        next_seq_by_task[task] += 1;
    }
}

/// If a commit record declares more tasks than the config topic has task configurations for, the tasks cannot run, so
/// the connector regenerates its task configurations.
#[tokio::test]
async fn incomplete_task_set_is_rewritten() {
    let setup = Setup::memory();
    let name = unique("heals");
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &*name), ("source.rate", "200"), ("tasks.max", "2")];
    node.create(&name, &config).await;
    node.wait_until_running(&name, 2).await;
    for tasks in [3, 2_147_483_647] {
        let starts = faulty::calls(&name, "start");
        let value = format!("{{\"tasks\":{tasks}}}");
        let topic = setup.get("config.storage.topic").to_owned();
        setup.write(&[ProducerRecord::keyed(topic, format!("commit-{name}"), Some(value.into()))]).await;
        node.until("the tasks are restarted", async || faulty::calls(&name, "start") == starts + 2).await;
        node.wait_until_running(&name, 2).await;
    }
    assert_eq!(faulty::calls(&name, "connector.start"), 1);
    node.stop().await;
}

/// The topic holds a user record that the converter cannot parse.
#[tokio::test]
async fn sink_fails_on_record_that_converter_rejects() {
    let setup = Setup::memory();
    let (name, topic) = (unique("refuses"), unique("topic"));
    setup.write(&[ProducerRecord::keyed(&*topic, "k", Some("{\"half\":".into()))]).await;
    let node = setup.start().await;
    node.create(&name, &[("connector.class", SINK), ("topics", &topic)]).await;
    let trace = node.wait_for_state(&name, Some(0), "FAILED").await["trace"].to_string();
    assert!(trace.contains("failed in convert") && trace.contains(&topic) && trace.contains("offset 0"), "{trace}");
    // With a converter that accepts anything, the record is read again.
    let config =
        [("connector.class", SINK), ("topics", &*topic), ("value.converter", STRING), ("key.converter", STRING)];
    assert_eq!(node.put_config(&name, &config).await.status, 200);
    until("the record arrives", async || faulty::received_records(&name).len() == 1).await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
}

/// Creates a file source and returns its name, which is also the name of its topic.
async fn file_source(node: &TestNode, file: &Path) -> String {
    let name = unique("file-source");
    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", file.to_str().unwrap()),
        ("topic", &*name),
        ("value.converter", STRING),
    ];
    node.create(&name, &config).await;
    name
}

async fn assert_fails(node: &TestNode, name: &str, fragments: &[&str]) {
    let trace = node.wait_for_state(name, Some(0), "FAILED").await["trace"].to_string();
    for fragment in fragments {
        assert!(trace.contains(fragment), "{fragment:?} is not in {trace}");
    }
    node.ready().await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn file_source_handles_unusable_input_files() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);

    assert_fails(
        &node,
        &file_source(&node, directory.path()).await,
        &[directory.path().to_str().unwrap(), "it is a directory"],
    )
    .await;

    // Root can read every file, so this case is skipped when running as root.
    let unreadable = path("unreadable");
    fs::write(&unreadable, "x\n").unwrap();
    fs::set_permissions(&unreadable, fs::Permissions::from_mode(0o000)).unwrap();
    if fs::read(&unreadable).is_err() {
        assert_fails(&node, &file_source(&node, &unreadable).await, &["unreadable", "ermission"]).await;
    }

    let below_a_file = unreadable.join("x");
    assert_fails(&node, &file_source(&node, &below_a_file).await, &["unreadable/x"]).await;

    let binary = path("binary");
    fs::write(&binary, [b"a\xff\xfe\n".as_slice(), &[0x80; 5], b"\nend\n"].concat()).unwrap();
    let name = file_source(&node, &binary).await;
    assert_fails(&node, &name, &["binary", "file.charset", "behavior.on.invalid.bytes=escape"]).await;

    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", binary.to_str().unwrap()),
        ("topic", &name),
        ("value.converter", STRING),
        ("behavior.on.invalid.bytes", "escape"),
    ];
    node.put_config(&name, &config).await;
    node.until("three lines arrive", async || setup.values(&name).await.len() == 3).await;
    assert_eq!(string_values(&setup, &name).await, [r"a\xFF\xFE", &r"\x80".repeat(5), "end"]);
    node.wait_for_state(&name, Some(0), "RUNNING").await;

    let long = path("long");
    fs::write(&long, [b"first\n".as_slice(), &vec![b'x'; 100 << 20], b"\nlast\n"].concat()).unwrap();
    assert_fails(&node, &file_source(&node, &long).await, &["long", "line"]).await;
    fs::remove_file(&long).unwrap();

    // A line that fits in memory but not in a Kafka record.
    let large = path("large");
    fs::write(&large, [b"first\n".as_slice(), &vec![b'x'; 2 << 20], b"\nlast\n"].concat()).unwrap();
    let name = file_source(&node, &large).await;
    assert_fails(&node, &name, &["failed in send"]).await;
    assert_eq!(setup.values(&name).await.len(), 1, "the preceding line should have arrived");
}

#[tokio::test]
async fn file_source_handles_late_deleted_and_truncated_files() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("late");
    let name = file_source(&node, &file).await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
    fs::write(&file, "1\n2\n").unwrap();
    node.until("the lines arrive", async || setup.values(&name).await.len() == 2).await;
    fs::remove_file(&file).unwrap();
    // A new file with the same name is read from the start.
    fs::write(&file, "3\n4\n5\n").unwrap();
    node.until("the new file is read", async || setup.values(&name).await.len() == 5).await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
    // If the file is truncated and refilled with the same lines, the source resumes after those lines. With different
    // content, it starts over.
    fs::write(&file, "").unwrap();
    fs::write(&file, "3\n4\n5\n6\n").unwrap();
    node.until("the source resumes", async || setup.values(&name).await.len() == 6).await;
    fs::write(&file, "7\n").unwrap();
    node.until("the file is read from the start", async || setup.values(&name).await.len() == 7).await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
    node.stop().await;
    assert_eq!(string_values(&setup, &name).await, ["1", "2", "3", "4", "5", "6", "7"]);
}

/// Returns the values of a topic as strings.
async fn string_values(setup: &Setup, topic: &str) -> Vec<String> {
    let values = setup.values(topic).await;
    values.iter().map(|value| String::from_utf8_lossy(value.as_ref().unwrap()).into_owned()).collect()
}

/// A log file is rotated while its writer still appends to it, and is then replaced by an editor while the worker is
/// down.
#[tokio::test]
async fn file_source_handles_rotated_and_edited_files() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    let (file, rotated) = (directory.path().join("app.log"), directory.path().join("app.log.1"));
    fs::write(&file, "1\n2\n").unwrap();
    let name = file_source(&node, &file).await;
    let wait_for_lines = async |count: usize| {
        until("the lines arrive", async || setup.values(&name).await.len() == count).await;
    };
    wait_for_lines(2).await;
    let mut writer = fs::File::options().append(true).open(&file).unwrap();
    fs::rename(&file, &rotated).unwrap();
    fs::write(&file, "a\n").unwrap();
    wait_for_lines(3).await;
    writer.write_all(b"3\n").unwrap();
    wait_for_lines(4).await;
    node.stop().await;
    writer.write_all(b"4\n").unwrap();
    let saved = directory.path().join("saved");
    fs::write(&saved, "a\nb\n").unwrap();
    fs::rename(&saved, &file).unwrap();
    let node = setup.start().await;
    wait_for_lines(6).await;
    node.stop().await;
    assert_eq!(string_values(&setup, &name).await, ["1", "2", "a", "3", "4", "b"]);
}

#[tokio::test]
async fn file_source_reads_windows_encodings() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    let utf16: Vec<u8> = "\u{feff}grün\r\nöl\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (file, content) in [("utf-8", "\u{feff}grün\r\nöl\r\n".as_bytes()), ("utf-16", &utf16)] {
        let file = directory.path().join(file);
        fs::write(&file, content).unwrap();
        let name = file_source(&node, &file).await;
        node.until("the lines arrive", async || setup.values(&name).await.len() == 2).await;
        assert_eq!(string_values(&setup, &name).await, ["grün", "öl"], "{file:?}");
    }
    let compressed = directory.path().join("old.gz");
    fs::write(&compressed, b"\x1f\x8b\x08\0noise\n").unwrap();
    assert_fails(&node, &file_source(&node, &compressed).await, &["old.gz", "gzip", "gunzip"]).await;
    node.stop().await;
}

#[tokio::test]
async fn comma_separated_file_pattern_logs_warning() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.txt"), "a\n").unwrap();
    let path = directory.path().to_str().unwrap();
    let config =
        [("connector.class", "DirectorySource"), ("directory", path), ("file.pattern", "*.csv,*.txt"), ("topic", "t")];
    node.create("patterns", &config).await;
    until("the warning is logged", async || {
        log::has_line_with(&[path, "*.csv,*.txt", "one pattern", "no file matches"])
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn file_sink_handles_unwritable_files() {
    let setup = Setup::memory();
    let topic = unique("topic");
    setup.write(&[ProducerRecord::keyed(&*topic, "k", Some("line".into()))]).await;
    let node = setup.start().await;
    let directory = tempfile::tempdir().unwrap();
    let sink = async |file: &Path| {
        let name = unique("file-sink");
        let config = [
            ("connector.class", "FileStreamSink"),
            ("file", file.to_str().unwrap()),
            ("topics", &*topic),
            ("value.converter", STRING),
            ("key.converter", STRING),
        ];
        node.create(&name, &config).await;
        name
    };
    let nowhere = directory.path().join("none/out");
    assert_fails(&node, &sink(&nowhere).await, &["failed in start", nowhere.to_str().unwrap()]).await;
    assert_fails(&node, &sink(directory.path()).await, &["failed in start", directory.path().to_str().unwrap()]).await;
    let below_proc = Path::new("/proc/none");
    assert_fails(&node, &sink(below_proc).await, &["/proc/none"]).await;
    // Disk space may be freed later, so the task waits and commits nothing.
    let full = sink(Path::new("/dev/full")).await;
    node.wait_for_state(&full, Some(0), "RUNNING").await;
    let_time_pass(Duration::from_millis(500)).await;
    assert_eq!(node.state(&full, Some(0)).await["state"], "RUNNING");
    let group = format!("connect-{full}");
    assert_eq!(setup.backend().committed_offsets().all(&group).await.unwrap(), []);
    let out = directory.path().join("out");
    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", out.to_str().unwrap()),
        ("topics", &*topic),
        ("value.converter", STRING),
        ("key.converter", STRING),
    ];
    assert_eq!(node.put_config(&full, &config).await.status, 200);
    node.until("the line is written", async || lines(&out) == ["line"]).await;
}

/// A configuration, and the substrings expected in its error message.
type RejectedConfig<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);

#[tokio::test]
async fn invalid_config_error_names_the_setting() {
    let node = Setup::memory().start().await;
    let source = ("connector.class", "FileStreamSource");
    let sink = ("connector.class", "FileStreamSink");
    let cases: &[RejectedConfig] = &[
        (&[], &["connector.class"]),
        (&[("connector.class", "")], &["connector.class"]),
        (&[("connector.class", "com.example.None")], &["com.example.None", "installed"]),
        (&[("connector.class", STRING)], &["connector.class", STRING]),
        (&[source], &["topic"]),
        (&[source, ("topic", "t"), ("tasks.max", "abc")], &["tasks.max", "abc"]),
        (&[source, ("topic", "t"), ("tasks.max", "0")], &["tasks.max"]),
        (&[source, ("topic", "t"), ("tasks.max", "99999999999")], &["tasks.max"]),
        (&[source, ("topic", "t"), ("batch.size", "many")], &["batch.size", "many"]),
        (&[sink], &["topics"]),
        (&[sink, ("topics", "")], &["topics"]),
        (&[sink, ("topics", "orders   # all orders")], &["topics", "# all orders", "is not a valid topic name"]),
        (&[source, ("topic", "t"), ("value.converter", "None")], &["value.converter", "None"]),
        (&[source, ("topic", "t"), ("transforms", "a")], &["transforms.a.type"]),
        (&[source, ("topic", "t"), ("transforms", "a,a"), ("transforms.a.type", "x")], &["transforms"]),
        (&[source, ("topic", "t"), ("errors.tolerance", "some")], &["errors.tolerance", "some"]),
    ];
    for (config, fragments) in cases {
        let reply = node.put_config("refused", config).await;
        let message = reply.body.json()["message"].as_str().unwrap_or_default();
        assert_eq!(reply.status, 400, "{config:?}: {}", reply.body.json());
        for fragment in *fragments {
            assert!(message.contains(fragment), "{config:?}: {fragment:?} is not in {message}");
        }
    }
    assert_eq!(node.get("/connectors").await.body.json(), &json!([]));
}

#[tokio::test]
async fn malformed_requests_do_not_break_worker() {
    let node = Setup::memory().start().await;
    let huge = format!("{{\"name\":\"huge\",\"config\":{{\"x\":\"{}\"}}}}", "y".repeat(50 << 20));
    let deep = format!("{{\"name\":\"deep\",\"config\":{}1{}}}", "{\"a\":".repeat(100_000), "}".repeat(100_000));
    for (method, path, body) in [
        ("POST", "/connectors", ""),
        ("POST", "/connectors", "{\"name\":\"half\",\"config\":{"),
        ("POST", "/connectors", "[]"),
        ("POST", "/connectors", "{\"name\":1,\"config\":[]}"),
        ("POST", "/connectors", &deep),
        ("PUT", "/connectors/x/config", ""),
        ("PUT", "/connectors/x/config", "{\"connector.class\":{}}"),
        ("POST", "/connectors/%00/restart", ""),
        ("POST", "/connectors/none/tasks/-1/restart", ""),
        ("POST", "/connectors/none/tasks/99999999999999999999/restart", ""),
    ] {
        let reply = node.call(method, path, Some(body.to_owned())).await;
        let code = reply.body.json()["error_code"].as_u64();
        assert!((400..=500).contains(&reply.status), "{method} {path}: {}", reply.status);
        assert_eq!(code, Some(u64::from(reply.status)), "{method} {path}: {}", reply.body.json());
    }
    // The server may close the connection before it has read everything. It only has to keep running.
    let headers = [("Content-Type".to_owned(), "application/json".to_owned())];
    if let Ok(reply) = crate::scenarios::client::call(&node.url, "POST", "/connectors", &headers, Some(huge)).await {
        assert_eq!(reply.status, 413, "{}", reply.body.json());
    }
    assert_eq!(node.get("/connectors").await.body.json(), &json!([]));
    let name = unique("fine");
    node.create(&name, &[("connector.class", SOURCE), ("source.rate", "1")]).await;
    node.wait_until_running(&name, 1).await;
}

/// As in a configuration file, the value is used verbatim and a warning is logged.
#[tokio::test]
async fn suspicious_values_in_requests_cause_warnings() {
    let node = Setup::memory().start().await;
    let name = unique("meant");
    let config = |name, value| [("connector.class", SOURCE), ("source.rate", "1"), (name, value)];
    let assert_logged =
        |fragment: &str| assert!(log::has_line_with(&[&*name, fragment]), "{fragment:?} is not in the log");
    node.create(&name, &config("note", "orders # all orders")).await;
    assert_logged("note: the # and the text after it are part of the value");
    assert_eq!(node.put_config(&name, &config("note", "\u{201c}orders\u{201d}")).await.status, 200);
    assert_logged("note: the surrounding quotes are part of the value");
    let path = format!("/connectors/{name}/config");
    let patched = node.call("PATCH", &path, Some(json!({"note": "orders\u{a0}"}).to_string())).await;
    assert_eq!(patched.body.json()["config"]["note"], "orders\u{a0}");
    assert_logged("note: the value contains an invisible character");
    let rejected = node.put_config(&name, &config("tasks.max", "'1'")).await;
    let message = rejected.body.json()["message"].to_string();
    assert_eq!(rejected.status, 400, "{message}");
    assert!(message.contains("tasks.max: the surrounding quotes are part of the value"), "{message}");
}
