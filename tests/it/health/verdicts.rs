//! Tests what the health says about rejected, dropped and buffered records, and which action it suggests.

use connect_rest_model::HistoryPage;

use super::*;

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Polls a connector's health until it meets a condition, and returns it.
async fn health_when(node: &TestNode, name: &str, is_met: impl Fn(&ConnectorHealth) -> bool) -> ConnectorHealth {
    let mut latest = None;
    let is_reached = async || {
        let reply = node.get(&format!("/connectors/{name}/health")).await;
        is_met(latest.insert(serde_json::from_value(reply.body.json().clone()).unwrap()))
    };

    assert!(holds_within(Duration::from_secs(60), is_reached).await, "{latest:#?}");
    latest.unwrap()
}

#[tokio::test]
async fn target_that_rejects_everything_writes_nothing() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, database) = (setup.start().await, directory.path().join("narrow.db"));
    let table = "CREATE TABLE narrow (item text CHECK (length(item) < 2))";
    rusqlite::Connection::open(&database).unwrap().execute(table, []).unwrap();

    let row = r#"{"schema":{"type":"struct","fields":[{"field":"item","type":"string"}]},"payload":{"item":"pen"}}"#;
    setup.create_topic("narrow", 1).await;
    setup.write(&vec![record("narrow", row); 4]).await;

    let url = format!("jdbc:sqlite:{}", database.display());
    let sink = [
        ("connector.class", "JdbcSinkConnector"),
        ("topics", "narrow"),
        ("connection.url", &*url),
        ("value.converter", JSON),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "rejected"),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    node.create("sink", &sink).await;

    let is_done = |it: &ConnectorHealth| it.summary.health == Health::DeadLetters && it.summary.lag_records == Some(0);
    let summary = health_when(&node, "sink", is_done).await.summary;
    assert_eq!((summary.reason.as_deref(), summary.rate), (Some("the target rejects 100% of the records"), Some(0.0)));
}

#[tokio::test]
async fn action_follows_from_the_kind_of_failure_and_not_from_the_names_in_it() {
    let setup = Setup::memory();
    let node = setup.start().await;

    let directory = tempfile::tempdir().unwrap();
    let database = directory.path().join("metrics.db");
    let url = format!("jdbc:sqlite:{}", database.display());
    let tables = "CREATE TABLE jvm_metrics (item text CONSTRAINT unavailable CHECK (length(item) < 2));
                  CREATE TABLE unreachable (other text)";
    rusqlite::Connection::open(&database).unwrap().execute_batch(tables).unwrap();

    let row = r#"{"schema":{"type":"struct","fields":[{"field":"item","type":"string"}]},"payload":{"item":"pen"}}"#;

    for (name, value, phase, action, setting) in [
        ("jvm_metrics", row, "put", SuggestedAction::SkipRecord, None),
        ("unreachable", row, "put", SuggestedAction::EditConfig, Some("auto.evolve")),
        ("violates", row, "put", SuggestedAction::EditConfig, Some("auto.create")),
        ("jvm", "{}", "convert", SuggestedAction::EditConfig, Some("value.converter.schemas.enable")),
    ] {
        setup.create_topic(name, 1).await;
        setup.write(&[record(name, value)]).await;

        let sink = [
            ("connector.class", "JdbcSinkConnector"),
            ("topics", name),
            ("connection.url", &*url),
            ("value.converter", JSON),
        ];
        node.create(name, &sink).await;

        let health = health_when(&node, name, |it| it.summary.health == Health::Failed).await;
        let problem = health.problem.unwrap();

        assert_eq!((problem.action, problem.setting.as_deref()), (action, setting), "{problem:?}");
        assert_eq!(health.tasks[0].failure.as_ref().unwrap().phase.as_deref(), Some(phase));
        assert!(!problem.cause.contains("offset 0"), "the location is not a part of the cause: {problem:?}");
    }
}

#[tokio::test]
async fn dropped_records_stay_in_the_history() {
    let setup = Setup::memory();
    let node = setup.start().await;
    setup.create_topic("feed", 1).await;
    setup.write(&["{}", "oops", "{}", "oops"].map(|value| record("feed", value))).await;

    let sink = [
        ("connector.class", "FileStreamSink"),
        ("file", "/dev/null"),
        ("topics", "feed"),
        ("value.converter", JSON),
        ("value.converter.schemas.enable", "false"),
        ("errors.tolerance", "all"),
    ];
    node.create("sink", &sink).await;
    let is_done =
        |it: &ConnectorHealth| it.summary.lag_records == Some(0) && it.summary.health == Health::DroppingRecords;
    health_when(&node, "sink", is_done).await;
    node.stop().await;

    let restarted = setup.start().await;
    let history = restarted.get("/connectors/sink/history").await.body.json().clone();
    let entries = serde_json::from_value::<HistoryPage>(history).unwrap().entries;
    let drops = Vec::from_iter(entries.iter().filter(|entry| entry.action == "dropped_records"));

    let count = |summary: &str| summary.split(' ').nth(3).unwrap().parse::<u64>().unwrap();
    assert_eq!(drops.iter().map(|entry| count(&entry.summary)).sum::<u64>(), 2, "{entries:#?}");
    assert!(drops[0].summary.contains("feed-0 at offset 1"), "{drops:?}");
}

#[tokio::test]
async fn rollback_is_offered_only_to_a_version_that_ran() {
    let setup = Setup::memory();
    let node = setup.start().await;
    setup.create_topic("feed", 1).await;
    let sink = |file| [("connector.class", "FileStreamSink"), ("topics", "feed"), ("file", file)];

    for (file, expected) in [
        ("/nonexistent/one", Some((SuggestedAction::EditConfig, None))),
        ("/nonexistent/two", Some((SuggestedAction::EditConfig, None))),
        ("/dev/null", None),
        ("/nonexistent/four", Some((SuggestedAction::ShowChange, Some(3)))),
    ] {
        assert!(node.put_config("sink", &sink(file)).await.status < 300);

        let is_expected = |it: &ConnectorHealth| match &it.problem {
            Some(problem) => {
                problem.cause.contains(file) && Some((problem.action, problem.rollback_version)) == expected
            }
            None => expected.is_none() && it.summary.health == Health::Healthy,
        };
        let problem = health_when(&node, "sink", is_expected).await.problem;
        assert!(problem.is_none_or(|problem| problem.setting.as_deref() == Some("file")));
    }
}

#[tokio::test]
async fn buffering_sink_shows_its_unpublished_records_and_can_skip_a_bad_one() {
    let setup = Setup::memory().with("offset.flush.interval.ms", 100);
    let directory = tempfile::tempdir().unwrap();
    let node = setup.start().await;
    setup.create_topic("feed", 1).await;
    setup.write(&vec![record("feed", r#"{"id":1}"#); 2]).await;

    let sink = [
        ("connector.class", "ObjectStoreSink"),
        ("topics", "feed"),
        ("store.url", directory.path().to_str().unwrap()),
        ("format", "jsonl"),
        ("file.max.age.ms", "3600000"),
        ("value.converter", JSON),
        ("value.converter.schemas.enable", "false"),
    ];
    node.create("sink", &sink).await;

    let is_buffered = |it: &ConnectorHealth| it.summary.backlog.is_some_and(|backlog| backlog.records == Some(2));
    let summary = health_when(&node, "sink", is_buffered).await.summary;
    assert!(summary.backlog.unwrap().age_ms.is_some(), "{summary:?}");

    let has_seen_commits = |it: &ConnectorHealth| it.summary.backlog.is_some_and(|backlog| backlog.age_ms > Some(1000));
    assert_eq!(health_when(&node, "sink", has_seen_commits).await.summary.health, Health::Healthy);

    setup.write(&["oops", r#"{"id":4}"#].map(|value| record("feed", value))).await;
    let problem = health_when(&node, "sink", |it| it.summary.health == Health::Failed).await.problem.unwrap();
    assert_eq!((problem.action, problem.record.map(|it| it.offset)), (SuggestedAction::SkipRecord, Some(2)));

    let mut skip = Command::new(binary());
    let output = skip.args(["offsets", "sink", "--skip-failed", "--yes", "--url", &node.url]).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("2 -> 3"), "{output:?}");
}

#[tokio::test]
async fn failed_connector_can_be_stopped_and_resumed() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let name = unique("failed");

    let fault = [("fault.phase", "connector.start"), ("fault.kind", "error"), ("fault.times", "2")];
    node.create(&name, &[&[("connector.class", SINK), ("topics", "feed")], &fault[..]].concat()).await;

    for _ in 0..2 {
        node.wait_for_state(&name, None, "FAILED").await;

        node.change_state(&name, "stop").await;
        let status = node.wait_for_state(&name, None, "STOPPED").await;
        assert!(status["trace"].is_null(), "{status}");
        health_when(&node, &name, |it| it.summary.health == Health::Stopped).await;

        node.change_state(&name, "resume").await;
    }

    node.wait_until_running(&name, 1).await;
}

#[tokio::test]
async fn stopped_connector_that_cannot_be_configured_fails_only_when_resumed() {
    let provider = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let setup = Setup::memory().with("config.providers", "file").with("config.providers.file.class", provider);
    let node = setup.start().await;

    let mut secrets = tempfile::NamedTempFile::new().unwrap();
    writeln!(secrets, "token=hunter2").unwrap();
    let token = format!("${{file:{}:token}}", secrets.path().display());
    node.create("sink", &[("connector.class", SINK), ("topics", "feed"), ("token", &token)]).await;

    node.change_state("sink", "stop").await;
    node.wait_for_state("sink", None, "STOPPED").await;

    drop(secrets);
    node.call("POST", "/connectors/sink/restart", None).await;
    node.wait_for_state("sink", None, "STOPPED").await;

    node.change_state("sink", "resume").await;
    node.wait_for_state("sink", None, "FAILED").await;
}

#[tokio::test]
async fn failed_flush_shows_before_the_status_has_a_stall() {
    let setup = Setup::memory().with("offset.flush.interval.ms", 100).with("task.stall.report.ms", 600_000);
    let node = setup.start().await;
    setup.create_topic("feed", 1).await;
    setup.write(&vec![record("feed", "1"); 2]).await;

    let name = unique("flush");
    let sink = [
        ("connector.class", SINK),
        ("topics", "feed"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("fault.phase", "flush"),
        ("fault.kind", "error"),
        // The error contains these words.
        ("db.password", "on purpose"),
    ];
    node.create(&name, &sink).await;

    let is_shown = |reason: &String| reason.starts_with("the last flush failed: ");
    let summary =
        health_when(&node, &name, |it| it.summary.backlog.is_some() && it.summary.reason.iter().any(is_shown))
            .await
            .summary;

    assert_eq!(summary.health, Health::Quiet);
    assert!(summary.reason.as_ref().unwrap().contains("[hidden]"), "{summary:?}");
}

#[tokio::test]
async fn sink_has_a_backlog_until_it_confirms_its_records() {
    let setup = Setup::memory().with("offset.flush.interval.ms", 100);
    let node = setup.start().await;
    setup.create_topic("feed", 1).await;
    setup.write(&vec![record("feed", "1"); 2]).await;

    let name = unique("holding");
    let outage = tempfile::NamedTempFile::new().unwrap();
    let sink = [
        ("connector.class", SINK),
        ("topics", "feed"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("sink.holds.while", outage.path().to_str().unwrap()),
    ];
    node.create(&name, &sink).await;

    let is_shown = |reason: &String| reason.starts_with("no writes confirmed for ");
    let summary = health_when(&node, &name, |it| it.summary.reason.iter().any(is_shown)).await.summary;
    assert_eq!(summary.health, Health::Healthy);
    assert_eq!(summary.backlog.unwrap().records, Some(2));

    drop(outage);
    health_when(&node, &name, |it| it.summary.health == Health::Healthy && it.summary.backlog.is_none()).await;
}
