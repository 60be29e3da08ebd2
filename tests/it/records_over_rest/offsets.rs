//! Tests for `connect-node offsets`.

use serde_json::{Value, json};

use super::{JSON_CONVERTER, STRING_CONVERTER, assert_fails, output, record, run};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::{Setup, TestNode, lines};
use crate::support::unique;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn skip_failed_skips_exactly_the_bad_records() {
    let (setup, directory) = (Setup::kafka().await, tempfile::tempdir().unwrap());
    let (topic, name, file) = (unique("logs"), unique("sink"), directory.path().join("output"));
    setup.create_topic(&topic, 1).await;
    let value = |offset: i32| if [41, 43].contains(&offset) { "{oops".to_owned() } else { offset.to_string() };
    setup.write(&(0..100).map(|offset| record(&topic, value(offset), None)).collect::<Vec<_>>()).await;
    let node = setup.start().await;
    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", file.to_str().unwrap()),
        ("topics", &topic),
        ("value.converter", JSON_CONVERTER),
        ("value.converter.schemas.enable", "false"),
    ];
    node.create(&name, &config).await;
    node.wait_for_state(&name, Some(0), "FAILED").await;
    let (url, skip) = (&node.url, format!("offsets {name} --skip-failed"));
    assert_fails(url, &skip, 2, "--yes").await;

    let (code, stdout, stderr) = run(url, &format!("{skip} --yes")).await;
    assert!(
        stdout.starts_with(&format!("{topic}-0: 41 -> 42, 1 record skipped. Made savepoint auto-")),
        "{stdout}{stderr}"
    );
    // The next bad record is reported, unless the machine is too busy for the task to reach it in time.
    assert!(code == 0 || code == 3 && stderr.contains("at offset 43"), "{code}: {stderr}");
    node.wait_for_state(&name, Some(0), "FAILED").await;
    assert!(output(url, &format!("{skip} --yes")).await.starts_with(&format!("{topic}-0: 43 -> 44,")));

    let expected: Vec<_> = (0..100).map(value).filter(|value| value != "{oops").collect();
    node.until("all good records are written", async || lines(&file).len() >= expected.len()).await;
    assert_eq!(lines(&file), expected);
    assert_fails(url, &format!("{skip} --yes"), 1, "nothing to skip").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_move_to_a_position_and_the_connector_keeps_its_state() {
    for setup in [Setup::memory(), Setup::kafka().await] {
        let (directory, topic, name) = (tempfile::tempdir().unwrap(), unique("logs"), unique("sink"));
        let file = directory.path().join("output");
        setup.create_topic(&topic, 1).await;
        let hours_ago = |hours: i64| Some(connect_commands::format::now_ms() - hours * 3_600_000);
        setup.write(&[5, 1, 4, 1].map(|hours| record(&topic, hours, hours_ago(hours)))).await;
        let node = setup.start().await;
        let path = file.to_str().unwrap();
        let config = [
            ("connector.class", "FileStreamSink"),
            ("file", path),
            ("topics", &topic),
            ("value.converter", STRING_CONVERTER),
        ];
        node.create(&name, &config).await;
        node.until("the records are written", async || lines(&file).len() == 4).await;
        node.change_state(&name, "pause").await;
        node.wait_for_state(&name, Some(0), "PAUSED").await;

        let url = &node.url;
        let move_to = async |position: &str, options: &str| -> Value {
            serde_json::from_str(&output(url, &format!("offsets {name} --json --to {position} {options}")).await)
                .unwrap()
        };
        for (position, expected) in [("earliest", 0), ("latest", 4), ("2h", 1), ("10m", 4)] {
            assert_eq!(
                move_to(position, "--dry-run").await["offsets"][0]["to"]["kafka_offset"],
                expected,
                "{position}"
            );
        }
        let moved = move_to("2h", "--yes").await;
        assert_eq!(moved["offsets"][0]["read_again"], 3);
        // As in Kafka Connect, a connector that is paused after a stop has no tasks until it is resumed.
        node.wait_for_state(&name, None, "PAUSED").await;
        let shown = output(url, &format!("offsets {name}")).await;
        assert_eq!(shown.lines().last().unwrap().split_whitespace().skip(1).collect::<Vec<_>>(), ["1", "4", "3"]);
        let restored = move_to(moved["savepoint"].as_str().unwrap(), "--yes").await;
        assert_eq!(restored["offsets"][0]["to"]["kafka_offset"], 4);
        assert_fails(url, &format!("offsets {name} --to soon"), 2, "has no savepoint soon").await;
        node.wait_for_state(&name, None, "PAUSED").await;
        assert_eq!(lines(&file).len(), 4);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a Java worker"]
async fn java_worker_takes_over_after_a_replay_and_supports_the_plain_commands() {
    let (setup, topic, name) = (Setup::kafka().await, unique("logs"), unique("sink"));
    setup.create_topic(&topic, 1).await;
    setup.write(&["1", "{oops", "3"].map(|value| record(&topic, value, None))).await;
    let mut cluster = SwitchableWorker::new(&setup.bootstrap, &[]);
    let (file, queue, url) = (cluster.worker.directory().join("output"), unique("q"), cluster.worker.url().to_owned());
    cluster.start(WorkerKind::ConnectNode).await;
    let config = [
        ("connector.class", "org.apache.kafka.connect.file.FileStreamSinkConnector"),
        ("file", file.to_str().unwrap()),
        ("topics", &topic),
        ("value.converter", JSON_CONVERTER),
        ("value.converter.schemas.enable", "false"),
        ("errors.deadletterqueue.topic.name", &queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    cluster.worker.put_config(&name, &config).await;
    let has_states = async |cluster: &SwitchableWorker, expected: [&str; 2]| {
        cluster.worker.eventually("the task settles", async || cluster.worker.states(&name).await == expected).await;
    };
    has_states(&cluster, ["RUNNING", "FAILED"]).await;
    output(&url, &format!("offsets {name} --skip-failed --yes")).await;
    assert!(super::run(&url, &format!("dlq replay {name}")).await.1.contains("rejected again"));
    cluster.stop(WorkerKind::ConnectNode).await;

    cluster.start(WorkerKind::Java).await;
    has_states(&cluster, ["RUNNING", "RUNNING"]).await;
    // Java always reports the membership records of connect-node's workers.
    let unexpected: Vec<_> = cluster.storage_warnings().into_iter().filter(|line| !line.contains("worker-")).collect();
    assert_eq!(unexpected, [""; 0]);
    assert!(output(&url, &format!("offsets {name}")).await.ends_with(" 3\n"));
    assert_fails(&url, &format!("offsets {name} --to latest --yes"), 1, "Java worker").await;
    assert!(output(&url, &format!("offsets {name} --to earliest --dry-run")).await.contains("3 -> none"));
    assert_eq!(lines(&file), ["1", "3"]);
    assert!(output(&url, &format!("offsets {name} --to earliest --yes")).await.ends_with("resumed.\n"));
    // The sink starts over, and so meets the bad record again.
    has_states(&cluster, ["RUNNING", "FAILED"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_counts_from_the_position_of_the_task_and_stays_within_the_partition() {
    let (setup, directory) =
        (Setup::kafka().await.with("offset.flush.interval.ms", 600_000), tempfile::tempdir().unwrap());
    let (nodes, file) = ([setup.start().await, setup.start().await], directory.path().join("output"));
    let (topic, name) = (unique("t"), unique("sink"));
    let url = format!("/connectors/{name}/offsets");
    setup.create_topic(&topic, 1).await;
    setup.write(&[0, 1, 2, 3, 4].map(|number| record(&topic, number, None))).await;

    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", file.to_str().unwrap()),
        ("topics", &topic),
        ("value.converter", STRING_CONVERTER),
    ];
    nodes[0].create(&name, &config).await;

    let send = async |node: &TestNode, method, path: &str, body: Value| {
        node.call(method, &format!("{url}{path}"), Some(body.to_string())).await
    };
    for node in &nodes {
        for body in [json!({"at": "earliest"}), json!({"reset": true})] {
            let preview = async || send(node, "POST", "/move?dryRun=true", body.clone()).await;
            node.until("the preview counts 5", async || preview().await.body.json()["offsets"][0]["read_again"] == 5)
                .await;
        }
    }
    assert_eq!(nodes[0].get(&url).await.body.json()["offsets"], json!([]));

    let at = |offset: i64| json!({"offsets": [{"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": offset}}]});
    for path in ["/move?dryRun=true", "/move"] {
        let reply = send(&nodes[0], "POST", path, at(6)).await;
        assert!(reply.status == 400 && reply.body.json().to_string().contains("beyond the end of"), "{reply:?}");
    }
    assert_eq!(send(&nodes[0], "POST", "/move", at(5)).await.status, 200);

    // Kafka accepts any offset.
    nodes[0].change_state(&name, "stop").await;
    assert_eq!(send(&nodes[0], "PATCH", "", at(6)).await.status, 200);
    assert_eq!(lines(&file).len(), 5);
}
