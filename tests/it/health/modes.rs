//! Tests the health endpoints of standalone workers, and on the embedded store.

use super::*;

/// Waits for exactly these problems, each given as its first connector, its health and the start of its cause.
async fn wait_for_problems(node: &TestNode, expected: &[(&str, Health, &str)]) {
    let mut found = Vec::new();
    let are_reported = async || {
        found = node_overview(node).await.problems;
        found.len() == expected.len()
            && found.iter().zip(expected).all(|(problem, (connector, health, cause))| {
                problem.connectors[0] == *connector && problem.health == *health && problem.cause.starts_with(cause)
            })
    };
    assert!(holds_within(Duration::from_secs(60), are_reported).await, "{found:#?}");
}

#[tokio::test]
async fn standalone_worker_on_the_embedded_store_explains_its_problems() {
    let (setup, directory) = (Setup::embedded().with("task.stall.report.ms", 1000), tempfile::tempdir().unwrap());
    let node = setup.start_standalone(&directory.path().join("offsets")).await;
    setup.create_topic("orders", 1).await;
    setup.write(&[record("orders", "{}")]).await;
    let sink = |topic| [("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", topic)];
    let cast = [
        ("transforms", "number"),
        ("transforms.number.type", "org.apache.kafka.connect.transforms.Cast$Value"),
        ("transforms.number.spec", "int32"),
    ];
    let queue = [("errors.tolerance", "all"), ("errors.deadletterqueue.topic.name", "rejected")];
    let queue = [&queue[..], &[("errors.deadletterqueue.topic.replication.factor", "1")]].concat();
    let source = [("connector.class", "FileStreamSource"), ("file", "/nonexistent/in"), ("topic", "lines")];
    node.create("typo", &sink("ordres")).await;
    node.create("no-file", &source).await;
    node.create("no-directory", &[&sink("orders")[..], &[("file", "/nonexistent/out")]].concat()).await;
    node.create("rejecting", &[&sink("orders")[..], &cast, &queue].concat()).await;
    let problems = [
        ("no-directory", Health::Failed, "cannot open /nonexistent/out for appending: No such file or directory"),
        ("typo", Health::Stalled, "no topic is named ordres, or the worker lacks permission to describe it"),
        ("no-file", Health::Stalled, "the file /nonexistent/in does not exist"),
        ("rejecting", Health::DeadLetters, "number "),
    ];
    wait_for_problems(&node, &problems).await;
    let is_measured = async || {
        let rows = node_overview(&node).await.connectors;
        (rows[0].lag_records, rows[2].dead_letters) == (Some(1), Some(1))
    };
    node.until("the failed sink has a lag, and the dead letter is counted", is_measured).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "slow: waits for a probe of the brokers to time out"]
async fn standalone_worker_without_kafka_reports_unknown_health_until_it_is_back() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start_standalone(&directory.path().join("offsets")).await;
    setup.create_topic("orders", 1).await;
    node.create("sink", &[("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "orders")]).await;
    for (is_down, health) in [(false, "healthy"), (true, "unknown"), (false, "healthy")] {
        setup.faults().set_down(is_down);
        let is_reported = async || {
            let (overview, details) = (node_overview(&node).await, node.get("/connectors/sink/health").await);
            overview.kafka_outage.is_some() == is_down
                && overview.connectors[0].health.as_str() == health
                && details.body.json()["summary"]["health"] == health
        };
        node.until(&format!("the sink is {health}"), is_reported).await;
    }
    node.stop().await;
}
