//! Tests that the worker's features apply to programs as they do to built-in plugins.

#[path = "../../../sdk/rust/examples/files_program.rs"]
mod files_program;

use std::fs;
use std::io::Write;
use std::process::ExitCode;

use serde_json::{Value, json};

use super::{PluginPath, copy_to_file, get_json, wait_for_lines, wait_for_text};

const PIN: &str = "pin-4711-of-a-program";

#[tokio::test]
async fn python_source_and_sink_move_records_and_resume_from_altered_offsets() {
    let plugins = PluginPath::with_fixture();
    let worker = plugins.start_worker(&[]).await;
    worker.put_config("counter", &[("connector.class", "Counter"), ("topic", "numbers")]).await;
    copy_to_file(&worker, &plugins, "numbers", &[]).await;

    assert_eq!(wait_for_lines(&worker, &plugins, "numbers", 3).await, ["0", "1", "2"]);
    wait_for_text(&worker, "/connectors/counter/offsets", r#"{"partition":{},"offset":{"next":3}}"#).await;

    worker.call_ok("PUT", "/connectors/counter/stop").await;
    worker.eventually("the source has stopped", async || worker.states("counter").await == ["STOPPED"]).await;
    for (offset, status) in [(json!({"page": 2}), 400), (json!({"next": 2}), 200)] {
        let body = json!({"offsets": [{"partition": {}, "offset": offset}]});
        let reply = worker.call("PATCH", "/connectors/counter/offsets", Some(&body)).await.unwrap();
        assert_eq!(reply.status, status, "{reply:?}");
    }

    worker.call_ok("PUT", "/connectors/counter/resume").await;
    assert_eq!(wait_for_lines(&worker, &plugins, "numbers", 4).await, ["0", "1", "2", "2"]);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn settings_are_validated_and_secrets_stay_hidden() {
    let plugins = PluginPath::with_fixture();
    let worker = plugins.start_worker(&[]).await;
    let call = async |method: &str, path: &str, body: Value| {
        worker.call(method, path, Some(&body)).await.unwrap().body.json().to_string()
    };

    for (name, value, expected) in [
        ("limit", "many", "is not a 64-bit integer"),
        ("limit", "-1", "limit: must not be negative"),
        ("fault", "other", "must be one of none, raise"),
    ] {
        let config = json!({"connector.class": "Counter", "name": "c", "topic": "t", "pin": PIN, name: value});
        let result = call("PUT", "/connector-plugins/Counter/config/validate", config).await;
        assert!(
            result.contains(expected) && result.contains(r#""error_count":1,"#) && !result.contains(PIN),
            "{result}"
        );
    }

    let unreachable = json!({"connector.class": "Counter", "topic": "t", "outage": plugins.write("outage", "")});
    let result = call("POST", "/connectors/counter/connection-test", unreachable).await;
    assert!(result.contains("ConnectionError: the server is down"), "{result}");

    worker.put_config("counter", &[("connector.class", "Counter"), ("topic", "t"), ("pin", PIN)]).await;
    let logs = wait_for_text(&worker, "/connectors/counter/logs?task=0&level=warn", "opened with [hidden]").await;
    assert!(logs.contains(r#""logger":"counter""#), "{logs}");
    assert!(!worker.log().contains(PIN));

    plugins
        .write("fixture/fixture.py", &format!("{}\n\nCounterSettings.__post_init__ = lambda _: 1 / 0", super::FIXTURE));
    let config = json!({"connector.class": "Counter", "topic": "t"});
    let result = call("PUT", "/connectors/other/config", config).await;
    assert!(result.contains("failed to validate the configuration: ZeroDivisionError"), "{result}");
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn new_partitions_get_tasks_and_outages_show_in_the_health() {
    let plugins = PluginPath::with_fixture();
    let worker = plugins.start_worker(&[("task.stall.report.ms", "1000")]).await;
    plugins.write("shards", "a");
    let (shards, outage) = (plugins.file("shards"), plugins.file("outage"));
    let source = [("connector.class", "Counter"), ("topic", "t"), ("limit", "1"), ("tasks.max", "2")];
    worker.put_config("counter", &[&source[..], &[("shards", &*shards), ("outage", &*outage)]].concat()).await;
    copy_to_file(&worker, &plugins, "t", &[]).await;
    wait_for_lines(&worker, &plugins, "t", 1).await;

    fs::rename(plugins.write("more-shards", "a b c"), &shards).unwrap();
    let mut lines = wait_for_lines(&worker, &plugins, "t", 3).await;
    lines.sort();
    assert_eq!(lines, ["a0", "b0", "c0"]);
    worker.eventually("two tasks run", async || worker.states("counter").await == ["RUNNING"; 3]).await;

    plugins.write("outage", "");
    let health = wait_for_text(&worker, "/connectors/counter/health", "the server is down").await;
    assert!(health.contains("stalled"), "{health}");

    fs::remove_file(outage).unwrap();
    wait_for_text(&worker, "/connectors/counter/health", r#""healthy""#).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn rejected_records_become_dead_letters_and_the_tap_shows_transformations() {
    let plugins = PluginPath::with_fixture();
    let worker = plugins.start_worker(&[]).await;
    let tolerant = |queue| {
        let replication = ("errors.deadletterqueue.topic.replication.factor", "1");
        [("errors.tolerance", "all"), ("errors.deadletterqueue.topic.name", queue), replication]
    };
    let tagging = [("transforms", "tag"), ("transforms.tag.type", "tag_even"), ("transforms.tag.tag", "x")];

    copy_to_file(&worker, &plugins, "plain", &[&tolerant("rejected")[..], &[("reject", "2")]].concat()).await;
    copy_to_file(&worker, &plugins, "tagged", &[&tolerant("failed")[..], &tagging].concat()).await;

    for topic in ["plain", "tagged"] {
        let records = json!({"records": [{"value": "1"}, {"value": "2"}, {"value": "three"}]});
        let reply = worker.call("POST", &format!("/topics/{topic}/records"), Some(&records)).await.unwrap();
        assert_eq!(reply.status, 204, "{reply:?}");
    }

    assert_eq!(wait_for_lines(&worker, &plugins, "plain", 2).await, ["1", "three"]);
    assert_eq!(wait_for_lines(&worker, &plugins, "tagged", 1).await, [r#"{"number": 2, "tag": "x"}"#]);
    wait_for_text(&worker, "/topics/rejected/records", r#""value":"2""#).await;
    wait_for_text(&worker, "/topics/failed/records", r#""value":"three""#).await;

    let source = [("connector.class", "Counter"), ("topic", "tagged"), ("limit", "1000000"), ("pause", "0.1")];
    worker.put_config("counter", &source).await;
    wait_for_text(&worker, "/connectors/counter/tap", r#""topic":"tagged""#).await;
    wait_for_text(&worker, "/connectors/tagged-sink/tap", r#""name":"tag","outcome":"#).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn programs_are_reloaded_and_broken_ones_are_reported() {
    let plugins = PluginPath::with_fixture();
    plugins.write("fixture/.venv-old/lib/a.jar", "");
    plugins.write("late/late.py", "import not_installed");
    plugins.write("late/connect-plugin.json", r#"{"python": "late.py"}"#);
    let worker = plugins.start_worker(&[("plugin.reload.interval.ms", "100")]).await;

    let listed = get_json(&worker, "/connector-plugins").await;
    assert!(listed.as_array().unwrap().contains(&json!({"class": "fixture.Lines", "type": "sink", "version": "1.2"})));
    let log = worker.log();
    assert!(log.contains("No module named 'not_installed'") && !log.contains("Java plugins"), "{log}");

    let table = String::from_utf8(worker.run_command(&["plugins"]).await.stdout).unwrap();
    assert!(table.contains("sink\tfixture.Lines\t1.2\t") && table.contains("late\tModuleNotFoundError"), "{table}");

    // A program with the same short name must not make the built-in sink ambiguous.
    plugins.write("late/late.py", "import connect_node\nclass FileStreamSink(connect_node.Sink): write = print");
    wait_for_text(&worker, "/connector-plugins", "late.FileStreamSink").await;
    worker
        .put_config("built-in", &[("connector.class", "FileStreamSink"), ("topics", "t"), ("file", "/dev/null")])
        .await;
}

#[test]
#[ignore = "helper: the program of built_in_plugins_work_as_a_rust_program"]
fn run_example_program() -> ExitCode {
    files_program::main()
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn built_in_plugins_work_as_a_rust_program() {
    let this_test = std::env::current_exe().unwrap();
    let command = json!([this_test, "--exact", "programs::features::run_example_program", "--ignored", "--nocapture"]);
    let plugins = PluginPath::empty();
    plugins.write("files/connect-plugin.json", &json!({"command": command}).to_string());
    let worker = plugins.start_worker(&[]).await;

    let (input, output) = (plugins.file("input"), plugins.file("output"));
    let mut lines: Vec<String> = (0..5000).map(|number| format!("line {number}")).collect();
    plugins.write("input", &(lines.join("\n") + "\n"));

    let source = [("connector.class", "example.FileSource"), ("file", &input), ("topic", "raw"), ("transforms", "r")];
    let router =
        [("transforms.r.type", "Router"), ("transforms.r.regex", "raw"), ("transforms.r.replacement", "routed")];
    worker.put_config("source", &[&source[..], &router].concat()).await;
    worker
        .put_config("sink", &[("connector.class", "example.FileSink"), ("file", &output), ("topics", "routed")])
        .await;
    assert_eq!(wait_for_lines(&worker, &plugins, "output", lines.len()).await, lines);

    worker.call_ok("PUT", "/connectors/source/stop").await;
    worker.eventually("the source has stopped", async || worker.states("source").await == ["STOPPED"]).await;
    let mut file = fs::File::options().append(true).open(&input).unwrap();
    file.write_all(b"the last line\n").unwrap();
    lines.push("the last line".to_owned());

    worker.call_ok("PUT", "/connectors/source/resume").await;
    assert_eq!(wait_for_lines(&worker, &plugins, "output", lines.len()).await, lines);
    assert!(!worker.log().contains("ERROR"), "{}", worker.log_tail());
}
