//! Tests the shipped Grafana dashboard and alert rules with a real Prometheus that scrapes two workers.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use connect_backend::ProducerRecord;
use flate2::read::GzDecoder;
use regex::Regex;
use serde_json::{Value, json};

use crate::support::docs::read_page;
use crate::support::faulty::SINK;
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT};
use crate::support::prometheus::Prometheus;
use crate::support::unique;

const DASHBOARD: &str = include_str!("../../packaging/monitoring/dashboard.json");
const RULES: &str = include_str!("../../packaging/monitoring/alerts.yml");

/// The age of the records in the sinks' topic.
const BACKLOG_AGE: Duration = Duration::from_secs(3600);

/// Writes 300 old records, of which 30 are tombstones and 3 are not JSON, and creates a connector in each state.
async fn create_connectors(setup: &Setup, node: &TestNode) {
    let [topic, generated, queue, missing] = ["backlog", "generated", "queue", "missing"].map(unique);
    for topic in [&topic, &generated] {
        setup.create_topic(topic, 1).await;
    }
    let timestamp = Some((SystemTime::now() - BACKLOG_AGE).duration_since(UNIX_EPOCH).unwrap().as_millis() as i64);
    let record = |number: usize| {
        let value = (!number.is_multiple_of(10)).then(|| if number % 100 == 99 { "{" } else { "1" }.into());
        ProducerRecord { timestamp, ..ProducerRecord::keyed(topic.clone(), "0", value) }
    };
    setup.write(&(0..300).map(record).collect::<Vec<_>>()).await;

    let text = ("value.converter", "org.apache.kafka.connect.storage.StringConverter");
    let sink = [("connector.class", SINK), ("topics", &*topic), text];
    let slow = [
        ("fault.phase", "put"),
        ("fault.kind", "slow"),
        ("fault.slow.ms", "1000"),
        ("consumer.override.max.poll.records", "1"),
    ];
    let rejecting = [
        ("connector.class", SINK),
        ("topics", &*topic),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &*queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
        ("transforms", "tombstones"),
        ("transforms.tombstones.type", "org.apache.kafka.connect.transforms.Filter"),
        ("transforms.tombstones.predicate", "tombstone"),
        ("predicates", "tombstone"),
        ("predicates.tombstone.type", "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone"),
    ];
    let source = [("connector.class", "DatagenSource"), ("topic", &*generated), ("template", "orders"), ("rate", "2")];
    let failing = [&sink[..], &[("fault.phase", "put"), ("fault.kind", "error")]].concat();
    node.create("source", &source).await;
    node.create("healthy", &sink).await;
    node.create("slow", &[&sink[..], &slow].concat()).await;
    node.create("failed", &failing).await;
    node.create("paused", &[&sink[..], &slow].concat()).await;
    // A connector that is paused before it starts has no tasks.
    node.wait_until_running("paused", 1).await;
    node.change_state("paused", "pause").await;
    node.create("rejecting", &rejecting).await;
    node.create("stalled", &[("connector.class", SINK), ("topics", &*missing)]).await;
}

/// Returns the dashboard's queries, with the values that Grafana gives to its variables by default.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row") {
        let targets = panel["targets"].as_array().unwrap();
        assert!(!targets.is_empty(), "{panel}");
        queries.extend(targets.iter().map(|target| target["expr"].as_str().unwrap().to_owned()));
    }
    let label_values = Regex::new(r"^label_values\((.+), (\w+)\)$").unwrap();
    for variable in dashboard["templating"]["list"].as_array().unwrap().iter().filter(|one| one["type"] == "query") {
        let query = label_values.replace(variable["query"].as_str().unwrap(), "count by ($2) ($1)");
        queries.push(query.into_owned());
    }
    let variables = [("$job", "connect-node"), ("$connector", ".*"), ("$top", "10"), ("$__rate_interval", "1m")];
    let expand = |query| variables.iter().fold(query, |query: String, (name, value)| query.replace(name, value));
    queries.into_iter().map(expand).collect()
}

/// Returns the group of rules that the manual gives for the CPU panel of Strimzi's dashboard.
fn strimzi_cpu_group() -> String {
    let page = read_page("docs/reference/metrics.md");
    let (_, rest) = page.split_once("```yaml\ngroups:\n").unwrap();

    rest.split_once("```").unwrap().0.to_owned()
}

/// Waits until `check` accepts the result of an expression.
async fn wait_for(prometheus: &Prometheus, expression: &str, check: impl Fn(&[(Value, f64)]) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let series = prometheus.query(expression).await;
        if check(&series) {
            return;
        }
        assert!(Instant::now() < deadline, "{expression} returns {series:?}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// Waits until an expression returns exactly these series, each given as the values of `labels`.
async fn wait_for_series(prometheus: &Prometheus, expression: &str, labels: &[&str], expected: &[&str]) {
    let describe = |(series, _): &(Value, f64)| {
        labels.iter().map(|label| series[label].as_str().unwrap_or_default()).collect::<Vec<_>>().join(" ")
    };
    let check = |series: &[(Value, f64)]| {
        let mut found: Vec<_> = series.iter().map(describe).collect();
        found.sort();
        found == expected
    };
    wait_for(prometheus, expression, check).await;
}

/// Checks that every rule has been evaluated without an error, and refers only to metrics that exist.
async fn check_rules(prometheus: &Prometheus) {
    let groups = prometheus.get("rules").await;
    let group = groups["groups"].as_array().unwrap().iter().find(|group| group["name"] == "connect-node").unwrap();
    let rules = group["rules"].as_array().unwrap();
    assert_eq!(rules.len(), RULES.matches("- alert:").count());
    let (metric_name, mut absent) = (Regex::new(r"\b(kafka|process)_\w+").unwrap(), BTreeSet::new());
    for rule in rules {
        assert_eq!(rule["health"], "ok", "{rule}");
        assert!(!rule["alerts"].to_string().contains("error expanding template"), "{rule}");
        let remedies = read_page("docs/guides/troubleshoot.md");
        assert!(remedies.contains(rule["name"].as_str().unwrap()), "no remedy for {rule}");
        for name in metric_name.find_iter(rule["query"].as_str().unwrap()) {
            if prometheus.query(name.as_str()).await.is_empty() {
                absent.insert(name.as_str());
            }
        }
    }
    // These need a warning, PostgreSQL and a restart policy. The tests of those features check their names.
    let expected = [
        "kafka_connect_connector_warning_conditions",
        "kafka_connect_copy_age_seconds",
        "kafka_connect_copy_caught_up",
        "kafka_connect_postgres_slot_bytes",
        "kafka_connect_worker_connector_restart_breaker_open_count",
    ];
    assert_eq!(absent, expected.into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_fills_every_panel_and_alerts_on_slow_and_failed_sinks() {
    let setup = Setup::kafka().await.with("task.stall.report.ms", 3000);
    let (first, second) = (setup.start().await, setup.start().await);
    let targets = [&first, &second].map(|node| node.url.trim_start_matches("http://").to_owned());
    create_connectors(&setup, &first).await;
    // Only the waiting periods are shortened. The thresholds are the shipped ones.
    let rules = Regex::new(r"(?m)^( +for:) \w+$").unwrap().replace_all(RULES, "$1 1s");
    let static_config = json!({"targets": targets, "labels": {"strimzi_io_cluster": "my"}});
    let scrape_config = json!({"job_name": "connect-node", "static_configs": [static_config]});
    let prometheus = Prometheus::start(scrape_config, &format!("{rules}{}", strimzi_cpu_group())).await;

    let alerts = r#"ALERTS{alertstate="firing", connector!="", alertname!="ConnectRecordsSkipped"}"#;
    let firing = [
        "ConnectDeadLettersWaiting rejecting",
        "ConnectSinkBehind failed",
        "ConnectSinkBehind slow",
        "ConnectTaskFailed failed",
    ];
    wait_for_series(&prometheus, alerts, &["alertname", "connector"], &firing).await;
    let seconds = BACKLOG_AGE.as_secs();
    let behind = format!("kafka_connect_sink_task_lag_seconds >= {seconds} < {seconds} + 600");
    wait_for_series(&prometheus, &behind, &["connector"], &["failed", "paused", "slow"]).await;
    wait_for_series(&prometheus, "kafka_connect_sink_task_lag_seconds == 0", &["connector"], &["healthy", "rejecting"])
        .await;
    let health = [
        "failed failed",
        "healthy healthy",
        "paused paused",
        "rejecting dead_letters",
        "slow behind",
        "source healthy",
        "stalled stalled",
    ];
    wait_for_series(&prometheus, "kafka_connect_connector_health", &["connector", "health"], &health).await;
    for (expression, value) in [
        ("kafka_connect_connector_unreplayed_dead_letters", 3.0),
        (r#"kafka_connect_task_step_records_in_total{step="converter"}"#, 300.0),
        (r#"kafka_connect_task_step_records_in_total{step="transforms.tombstones"}"#, 297.0),
        (r#"kafka_connect_task_step_records_out_total{step="transforms.tombstones"}"#, 267.0),
    ] {
        wait_for(&prometheus, expression, |series| matches!(series, [(_, found)] if *found == value)).await;
    }
    for name in ["producer_outgoing_byte_total", "consumer_incoming_byte_total", "admin_client_connection_count"] {
        wait_for(&prometheus, &format!("kafka_{name} > 0"), |series| series.len() == 2).await;
    }
    for query in dashboard_queries() {
        wait_for(&prometheus, &query, |series| series.iter().any(|(_, value)| value.is_finite())).await;
    }
    check_rules(&prometheus).await;
    let strimzi_cpu =
        r#"rate(container_cpu_usage_seconds_total{pod=~"my-connect-.+", container="my-connect"}[5m]) > 0"#;
    wait_for(&prometheus, strimzi_cpu, |series| series.len() == 2).await;

    second.stop().await;
    let down = r#"ALERTS{alertstate="firing", alertname="ConnectWorkerDown"}"#;
    wait_for_series(&prometheus, down, &["instance"], &[&targets[1]]).await;
    wait_for(&prometheus, "kafka_connect_connector_health", |series| series.len() == health.len()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_are_compressed_on_request() {
    let node = Setup::memory().start().await;
    let host = node.url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(host).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nHost: {host}\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let (head, body) = response.split_at(response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4);
    let head = String::from_utf8_lossy(head).to_lowercase();
    assert!(head.contains("content-encoding: gzip") && head.contains("vary: accept-encoding"), "{head}");
    let mut text = String::new();
    GzDecoder::new(body).read_to_string(&mut text).unwrap();
    assert!(text.contains(concat!("kafka_connect_build_info{version=\"", env!("CARGO_PKG_VERSION"))), "{text}");
}
