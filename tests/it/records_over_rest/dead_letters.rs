//! Tests for reading dead letters, and for replays that are requested over REST.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::{JSON_CONVERTER, STRING_CONVERTER, assert_fails, output, record, run};
use crate::kills::oracle::TopicTail;
use crate::support::node::{Setup, TestNode, lines};
use crate::support::process::Worker;
use crate::support::unique;

/// 2020-01-01T00:00:00Z.
const NEW_YEAR_MS: i64 = 1_577_836_800_000;

pub(super) fn sink<'a>(topic: &'a str, queue: &'a str, file: &'a Path, converter: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![
        ("connector.class", "FileStreamSink"),
        ("file", file.to_str().unwrap()),
        ("topics", topic),
        ("value.converter", converter),
        ("value.converter.schemas.enable", "false"),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ]
}

pub(super) async fn counts(node: &TestNode, connector: &str) -> Value {
    let summary = node.get(&format!("/connectors/{connector}/dead-letters")).await.body.json().clone();
    json!([summary["records"], summary["not_replayed"]])
}

/// Starts two sinks that share a queue and reject the three records `bad0` to `bad2`, which are one day apart.
async fn reject_records(setup: &Setup, node: &TestNode, directory: &Path) {
    setup.create_topic("t", 1).await;
    let bad = (0..3).map(|day| record("t", format!("bad{day}"), Some(NEW_YEAR_MS + day * 86_400_000)));
    setup.write(&bad.chain([record("t", 7, None)]).collect::<Vec<_>>()).await;
    for name in ["a", "b"] {
        node.create(name, &sink("t", "q", &directory.join(name), JSON_CONVERTER)).await;
        node.until("the records are rejected", async || counts(node, name).await == json!([3, 3])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_listed_by_cause_and_in_pages() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    reject_records(&setup, &node, directory.path()).await;
    let causes = node.get("/connectors/b/dead-letters").await.body.json()["causes"].clone();
    assert_eq!(json!([causes[0]["stage"], causes[0]["records"], causes[1]]), json!(["VALUE_CONVERTER", 3, null]));
    for (order, expected) in [("oldest", ["bad0", "bad1", "bad2"]), ("newest", ["bad2", "bad1", "bad0"])] {
        let path = format!("/connectors/a/dead-letters/records?content=true&limit=2&order={order}");
        let first = node.get(&path).await.body.json().clone();
        let second = node.get(&format!("{path}&cursor={}", first["next"].as_str().unwrap())).await.body.json().clone();
        let records = [&first, &second].into_iter().flat_map(|page| page["records"].as_array().unwrap());
        assert_eq!(records.map(|record| record["value"].as_str().unwrap()).collect::<Vec<_>>(), expected);
        assert_eq!(second["next"], Value::Null);
    }
    assert_eq!(node.get("/connectors/a/dead-letters/records").await.body.json()["records"][0].get("value"), None);
    for query in ["limit=0", "from=-1", "cursor=x", "order=up", "content=1"] {
        assert_eq!(node.get(&format!("/connectors/a/dead-letters/records?{query}")).await.status, 400, "{query}");
    }

    let has_count =
        async || node.get("/connectors/b/health").await.body.json().to_string().contains(r#""dead_letters":3"#);
    node.until("the health has the count", has_count).await;

    let url = &node.url;
    assert_eq!(output(url, "dlq list --json").await.matches(r#""records":3,"not_replayed":3"#).count(), 2);
    assert!(output(url, "dlq causes --connector a").await.contains("VALUE_CONVERTER"));
    let (_, shown, note) = run(url, "dlq show --connector b --content --limit 1").await;
    assert!(shown.contains("was: t-0 at offset 0") && shown.ends_with("value: bad0\n"), "{shown}");
    assert!(note.contains("starting at offset 4 of q-0"), "{note}");
    assert_eq!(output(url, "dlq show --topic q --from 2 --json").await.lines().count(), 4);
    assert_fails(url, "dlq show --connector c", 1, "not found").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn replay_is_requested_on_a_worker_that_does_not_run_the_task() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let nodes = [setup.start().await, setup.start().await];
    reject_records(&setup, &nodes[0], directory.path()).await;
    let holder = nodes[0].wait_for_state("a", Some(0), "RUNNING").await["worker_id"].take();
    let node = nodes.iter().find(|node| !node.url.contains(holder.as_str().unwrap())).unwrap();
    let (url, file) = (&node.url, directory.path().join("a"));
    assert_eq!(node.get("/connectors/a/dead-letters/replay").await.status, 404);
    assert_eq!(output(url, "dlq replay --connector a --dry-run").await, "Would replay 3 records from q.\n");

    // The cause is not fixed yet, so the records return to the queue.
    let (code, stdout, _) = run(url, "dlq replay a").await;
    assert_eq!((code, stdout.as_str()), (3, "Replayed 3 records: 0 written, 3 rejected again.\n"));

    // Both commands show the time of the newest record in the same way.
    let listed = output(url, "dlq list a").await;
    let newest = listed.split_whitespace().last().unwrap();
    assert!(listed.lines().count() == 2 && output(url, "dlq causes a").await.contains(newest), "{listed}");
    assert_eq!(counts(node, "a").await, json!([6, 3]));

    node.put_config("a", &sink("t", "q", &file, STRING_CONVERTER)).await;
    let since = "dlq replay --connector a --since 2020-01-02T00:00:00Z";
    assert_fails(url, since, 2, "leave out 1 earlier record").await;
    assert_eq!(output(url, &format!("{since} --yes")).await, "Replayed 2 records: 2 written, 0 rejected again.\n");
    assert_eq!(lines(&file), ["7", "bad1", "bad2"]);
    assert_eq!(output(url, "dlq replay a --left-out").await, "Replayed 1 record: 1 written, 0 rejected again.\n");
    assert!(output(url, "dlq replay --connector a").await.starts_with("nothing to do"));
    assert_eq!(json!([counts(node, "a").await, counts(node, "b").await]), json!([[6, 0], [3, 3]]));

    let again = output(url, "dlq replay --connector a --from 0").await;
    assert_eq!(again, "Replayed 6 records: 3 written, 0 rejected again, 3 duplicates.\n");
    node.change_state("b", "pause").await;
    assert_fails(url, "dlq replay --connector b", 1, "is PAUSED; resume it first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_fails_again_keeps_its_origin_and_is_written_once() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    setup.create_topic("t", 1).await;
    setup.write(&[record("t", 7, None), record("t", "bad", None)]).await;

    for (name, headers, prefix) in [("unset", "", "__connect.errors."), ("off", "false", "__connect_node.errors.")] {
        let (queue, file) = (format!("{name}-queue"), directory.path().join(name));
        // A worker that wrote no context headers has left this record.
        setup.create_topic(&queue, 1).await;
        setup.write(&[record(&queue, "old", None)]).await;

        let setting = ("errors.deadletterqueue.context.headers.enable", headers);
        let config = |converter| {
            let mut config = sink("t", &queue, &file, converter);
            config.extend((!headers.is_empty()).then_some(setting));
            config
        };
        node.create(name, &config(JSON_CONVERTER)).await;
        node.until("the record is rejected", async || counts(&node, name).await == json!([2, 2])).await;
        assert_eq!(run(&node.url, &format!("dlq replay {name}")).await.0, 3);

        let page = node.get(&format!("/connectors/{name}/dead-letters/records")).await.body.json().clone();
        let records = page["records"].as_array().unwrap().iter();
        let described: Vec<_> = records.map(|it| json!([it["original"]["offset"], it["stage"].is_string()])).collect();
        assert_eq!(json!(described), json!([[null, false], [1, true], [null, true], [1, true]]), "{name}");

        let mut names = Vec::new();
        let mut tail = TopicTail::new(&setup.backend(), &queue, 1);
        tail.read(|record| names.extend(record.headers.iter().map(|(name, _)| name.to_string()))).await;
        assert!(!names.is_empty() && names.iter().all(|name| name.starts_with(prefix)), "{names:?}");

        node.put_config(name, &config(STRING_CONVERTER)).await;
        let replayed = output(&node.url, &format!("dlq replay {name} --from 0")).await;
        assert_eq!(replayed, "Replayed 4 records: 2 written, 0 rejected again, 2 duplicates.\n");
        assert_eq!(lines(&file), ["7", "old", "bad"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_replay_leaves_out_wait_for_another_one() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    reject_records(&setup, &node, directory.path()).await;
    let (url, file) = (&node.url, directory.path().join("a"));
    node.put_config("a", &sink("t", "q", &file, STRING_CONVERTER)).await;

    output(url, "dlq replay a --since 2020-01-03T00:00:00Z --yes").await;
    let summary = node.get("/connectors/a/dead-letters").await.body.json().clone();
    assert_eq!(
        json!([summary["not_replayed"], summary["left_out"], summary["causes"][0]["not_replayed"]]),
        json!([2, 2, 2])
    );

    let page = node.get("/connectors/a/dead-letters/records?pending=true&content=true").await.body.json().clone();
    let listed =
        page["records"].as_array().unwrap().iter().map(|it| json!([it["value"], it["replayed"], it["left_out"]]));
    assert_eq!(json!(listed.collect::<Vec<_>>()), json!([["bad0", false, true], ["bad1", false, true]]));

    let has_count = async || node.get("/connectors/a/health").await.body.json()["summary"]["dead_letters"] == 2;
    node.until("the health counts the records that are left out", has_count).await;

    // The first selects one of them, and the second the other along with a new record.
    setup.write(&[record("q", "new", None)]).await;
    output(url, "dlq replay a --left-out --since 2020-01-02T00:00:00Z --yes").await;
    assert_eq!(lines(&file), ["7", "bad2", "bad1"]);
    assert_eq!(output(url, "dlq replay a --topic t").await, "Replayed 2 records: 2 written, 0 rejected again.\n");
    assert_eq!(lines(&file), ["7", "bad2", "bad1", "bad0", "new"]);
    assert_eq!(counts(&node, "a").await, json!([4, 0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_replay_excludes_others_and_can_be_cancelled() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    reject_records(&setup, &node, directory.path()).await;
    let (url, missing) = (&node.url, directory.path().join("missing"));
    node.put_config("a", &sink("t", "q", &missing.join("a"), STRING_CONVERTER)).await;
    node.wait_for_state("a", Some(0), "FAILED").await;
    output(url, "dlq replay --connector a --no-wait").await;
    assert!(output(url, "dlq replay --connector a --status").await.contains("task 0 is FAILED"));
    assert_fails(url, "dlq replay --connector a", 1, "already replaying").await;
    assert!(output(url, "dlq replay --connector a --cancel").await.contains("was cancelled"));
    assert_eq!(counts(&node, "a").await, json!([3, 3]));

    // A request outlasts a pause, and runs once the task does.
    output(url, "dlq replay --connector a --no-wait").await;
    node.change_state("a", "pause").await;
    node.change_state("a", "resume").await;
    std::fs::create_dir(&missing).unwrap();
    node.restart_task("a", 0).await;
    let is_complete = async || node.get("/connectors/a/dead-letters/replay").await.body.json()["state"] == "completed";
    node.until("the replay is complete", is_complete).await;
    assert_eq!(lines(&missing.join("a")), ["bad0", "bad1", "bad2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_replay_does_not_apply_its_offsets_to_another_queue() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    reject_records(&setup, &node, directory.path()).await;
    let (file, path) = (directory.path().join("a"), "/connectors/a/dead-letters/replay");
    node.put_config("a", &sink("t", "q", &directory.path().join("missing/a"), STRING_CONVERTER)).await;
    node.wait_for_state("a", Some(0), "FAILED").await;
    assert_eq!(node.call("POST", path, None).await.status, 202);
    let has_status = async |state: &str, reason: &str| {
        let status = node.get(path).await.body.json().clone();
        status["state"] == state && status["reason"].as_str().is_some_and(|text| text.contains(reason))
    };

    node.put_config("a", &sink("t", "", &file, STRING_CONVERTER)).await;
    node.until("the replay waits for a queue", async || has_status("waiting", "is no longer set").await).await;

    setup.backend().admin().delete_topic("q").await.unwrap();
    setup.create_topic("q", 1).await;
    setup.write(&(0..9).map(|number| record("q", format!("new{number}"), None)).collect::<Vec<_>>()).await;
    node.put_config("a", &sink("t", "q", &file, STRING_CONVERTER)).await;
    node.until("the replay fails", async || has_status("failed", "has been deleted").await).await;
    assert_eq!(counts(&node, "a").await, json!([9, 9]));

    // The new records have no context headers, so they could belong to the other sink.
    assert_fails(&node.url, "dlq replay --connector a", 1, "has no header with its original topic").await;
    node.delete("b").await;
    let replayed = output(&node.url, "dlq replay --connector a").await;
    assert_eq!(replayed, "Replayed 9 records: 9 written, 0 rejected again.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn replay_survives_a_cancellation_and_a_killed_worker() {
    const RECORDS: u64 = 2000;
    let (setup, topic, queue, name) = (Setup::kafka().await, unique("t"), unique("q"), unique("sink"));
    setup.create_topic(&topic, 1).await;
    setup.write(&(0..RECORDS).map(|number| record(&topic, format!("bad{number}"), None)).collect::<Vec<_>>()).await;
    // The survivor joins after the kill, and would have to wait for an extended lease to end.
    let mut doomed = Worker::new(&setup.bootstrap, &[("worker.lease.extension.ms", "0")]);
    // This worker takes minutes for all records, so it is always killed in the middle of the replay.
    doomed.environment.push(("FAILPOINTS", "sink.put=sleep(100)".into()));
    let mut survivor = doomed.new_peer(&setup.bootstrap, &[]);
    let (file, base) = (survivor.directory().join("output"), format!("/connectors/{name}/dead-letters"));
    doomed.start();
    doomed.ready().await;
    doomed.put_config(&name, &sink(&topic, &queue, &file, JSON_CONVERTER)).await;
    doomed
        .eventually("all records are rejected", async || doomed.get(&base).await.body.json()["records"] == RECORDS)
        .await;
    let mut fixed = sink(&topic, &queue, &file, STRING_CONVERTER);
    fixed.push(("consumer.override.max.poll.records", "2"));
    doomed.put_config(&name, &fixed).await;

    let (path, replay) = (format!("{base}/replay"), format!("dlq replay --connector {name}"));
    let has_progress = async || doomed.get(&path).await.body.json()["written"].as_u64() > Some(0);
    output(doomed.url(), &format!("{replay} --no-wait")).await;
    doomed.eventually("the first replay makes progress", has_progress).await;
    output(doomed.url(), &format!("{replay} --cancel")).await;
    let is_settled = async || doomed.get(&path).await.body.json()["written"] == lines(&file).len();
    doomed.eventually("the cancelled replay has counted what it wrote", is_settled).await;
    let remaining = RECORDS - lines(&file).len() as u64;
    assert_eq!(doomed.get(&base).await.body.json()["not_replayed"], remaining);

    output(doomed.url(), &format!("{replay} --no-wait")).await;
    doomed.eventually("the second replay makes progress", has_progress).await;
    assert_eq!(doomed.get(&path).await.body.json()["worker_id"], doomed.id());
    // The task stays where it is, because this worker is still starting when the other one is killed.
    survivor.start();
    doomed.kill().await;
    assert!((lines(&file).len() as u64) < RECORDS, "the replay ended before the kill");
    survivor.ready().await;
    survivor
        .eventually("the replay is complete", async || survivor.get(&path).await.body.json()["state"] == "completed")
        .await;

    let written: BTreeSet<_> = lines(&file).into_iter().collect();
    assert_eq!(written, (0..RECORDS).map(|number| format!("bad{number}")).collect());
    let status = survivor.get(&path).await.body.json().clone();
    assert_eq!(json!([status["records"], status["written"], status["rejected"]]), json!([remaining, remaining, 0]));
    assert_eq!(survivor.get(&base).await.body.json()["not_replayed"], 0);
    let health = format!("/connectors/{name}/health");
    let has_count = async || survivor.get(&health).await.body.json().to_string().contains(r#""dead_letters":0"#);
    survivor.eventually("the health has the count", has_count).await;
    // The command that reads the topics itself sees the same progress.
    let listed = String::from_utf8(survivor.run_command(&["dlq", "list", "--json"]).await.stdout).unwrap();
    assert!(listed.contains(r#""not_replayed":0"#), "{listed}");
}
