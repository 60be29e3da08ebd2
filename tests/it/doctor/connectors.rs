//! Compares what `doctor` says about connectors with what a worker does with them.

use std::fs;

use connect_backend::{ClientSettings, ProducerRecord, open};
use serde_json::{Value, json};

use super::{check_file, create_topic};
use crate::apply::run;
use crate::programs::PluginPath;
use crate::support::broker::broker;
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::{java_plugins, unique};

type Settings = &'static [(&'static str, &'static str)];

/// Settings to add to a working connector, and a part of each reason for which they block it.
type Case = (Settings, &'static [&'static str]);

const PARTITIONER: (&str, &str) = ("producer.override.partitioner.class", "a.Last");
const TWO_PHASE_COMMIT: (&str, &str) = ("producer.override.transaction.two.phase.commit.enable", "true");
const CONTROLLERS: (&str, &str) = ("admin.override.bootstrap.controllers", "127.0.0.1:1");
const BY_DURATION: (&str, &str) = ("consumer.override.auto.offset.reset", "by_duration:PT1H");
const BAD_DURATION: (&str, &str) = ("consumer.override.auto.offset.reset", "by_duration:1h");
const OTHER_BROKERS: (&str, &str) = ("consumer.override.bootstrap.servers", "embedded:data");
const QUEUE: (&str, &str) = ("errors.deadletterqueue.topic.name", "queue");
const INTERCEPTORS: &str = "producer.override.interceptor.classes";
const GROUP: &str = "consumer.override.group.id";

const FILE_PROVIDER: Settings = &[
    ("config.providers", "file"),
    ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
];

const SOURCE_CASES: &[Case] = &[
    (&[], &[]),
    (&[(INTERCEPTORS, "a.Tracing")], &["CLASSPATH"]),
    // A source has no consumer, and needs an admin client only to create topics.
    (&[BY_DURATION, CONTROLLERS], &[]),
    (&[PARTITIONER], &["CLASSPATH"]),
    (&[("exactly.once.support", "required")], &["exactly.once.support=requested", "exactly.once.enable=true"]),
    (&[("transforms", "a"), ("transforms.a.type", "a.Missing"), PARTITIONER], &["a.Missing", "partitioner.class"]),
    (
        &[
            PARTITIONER,
            TWO_PHASE_COMMIT,
            CONTROLLERS,
            ("topic.creation.default.partitions", "1"),
            ("topic.creation.default.replication.factor", "1"),
        ],
        &["two-phase commit", "use bootstrap.servers", "producer.override.partitioner.class"],
    ),
    (
        &[("producer.override.linger.ms", "1"), ("producer.override.batch.size", "1"), PARTITIONER],
        &["batch.size: the worker's override policy", "linger.ms: the worker's override policy", "partitioner.class"],
    ),
];

const SINK_CASES: &[Case] = &[
    (&[], &[]),
    // A sink has a producer only for its dead letter queue.
    (&[PARTITIONER], &[]),
    (&[PARTITIONER, QUEUE], &["partitioner.class"]),
    (&[BY_DURATION, ("topics", ""), ("topics.regex", "doctor-none-(?!a).*")], &[]),
    (&[BAD_DURATION], &["by_duration:PT1H"]),
    (&[("errors.put.tolerance", "all")], &["errors.put.tolerance"]),
    (&[("plugin.runtime", "none")], &["plugin.runtime"]),
    (&[OTHER_BROKERS, BAD_DURATION], &["separate worker", "by_duration:PT1H"]),
];

/// Starts a worker whose override policy allows the settings above, except for the producer's tuning.
async fn start_worker(settings: &[(&str, &str)]) -> Worker {
    let overrides = [PARTITIONER, TWO_PHASE_COMMIT, CONTROLLERS, BY_DURATION, OTHER_BROKERS];
    let allowed = overrides.map(|(name, _)| name.split_once(".override.").unwrap().1).join(",");
    let allowed = format!("{allowed},interceptor.classes");
    let policy = [
        ("connector.client.config.override.policy", "Allowlist"),
        ("connector.client.config.override.allowlist", &allowed),
    ];

    let mut worker = Worker::new(broker().await.bootstrap(), &[&policy, settings].concat());
    worker.start();
    worker.ready().await;
    worker
}

/// Stores each case without validation, as a Java worker would have. Asserts that `doctor` blocks exactly those that
/// fail to start, that a write rejects the same ones, and that each problem is reported once.
async fn compare(worker: &Worker, runs: &str, connectors: &[(Value, &[Case])]) {
    let backend = open(broker().await.bootstrap(), &ClientSettings::new()).unwrap();
    let topic = unique("doctor");
    create_topic(&*backend, topic.clone(), 1, "delete").await;

    let mut stored = Vec::new();
    for (base, cases) in connectors {
        for (settings, reasons) in *cases {
            let name = format!("{topic}-{}", stored.len());
            let mut config = base.clone();
            config["name"] = json!(name);
            config[if base.get("topic").is_some() { "topic" } else { "topics" }] = json!(topic);
            for (setting, value) in *settings {
                config[setting] = json!(value);
            }
            stored.push((name, config, *reasons));
        }
    }

    let config_topic = worker.setting("config.storage.topic");
    let records = stored.iter().map(|(name, config, _)| {
        let value = json!({"properties": config}).to_string();
        ProducerRecord::keyed(config_topic.as_str(), format!("connector-{name}"), Some(value.into()))
    });
    let writer = backend.transactional_writer(&ClientSettings::new(), &topic, WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records.collect::<Vec<_>>()).await.unwrap();
    writer.commit(WAIT_TIMEOUT).await.unwrap();

    let mut failed = Vec::new();
    for (name, ..) in &stored {
        let mut states = Vec::new();
        let has_outcome = async || {
            states = worker.states(name).await;
            states == ["RUNNING", "RUNNING"] || states.iter().any(|state| state == "FAILED")
        };
        worker.eventually(&format!("{name} runs or fails"), has_outcome).await;
        failed.push(states.iter().any(|state| state == "FAILED"));
    }

    let report = check_file(worker, &format!("--json --url {}", worker.url())).await.expect(3, &[]).json();

    for ((name, config, expected), has_failed) in stored.iter().zip(failed) {
        let verdict = report["connectors"].as_array().unwrap().iter().find(|it| it["name"] == *name).unwrap();
        assert_eq!(verdict["runs"], if has_failed { "blocked" } else { runs }, "{config}: {verdict}");

        let reasons = verdict["reasons"].as_array().unwrap();
        assert_eq!(reasons.len(), expected.len(), "{config}: {verdict}");
        for (reason, part) in reasons.iter().zip(*expected) {
            assert!(reason.as_str().unwrap().contains(part), "{config}: {part:?} is missing from {reason}");
        }

        let mut status = 0;
        let is_answered = async || {
            status = worker.call("PUT", &format!("/connectors/{name}/config"), Some(config)).await.unwrap().status;
            status != 503
        };
        worker.eventually(&format!("{name} is written or rejected"), is_answered).await;

        // As in Java, a missing interceptor only fails the tasks.
        let is_rejected = has_failed && config.get(INTERCEPTORS).is_none();
        assert_eq!(status, if is_rejected { 400 } else { 200 }, "{config}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdicts_for_built_in_connectors_and_programs_match_the_worker() {
    let plugins = PluginPath::with_fixture();
    let input = plugins.path().join("input");
    let file = plugins.path().join("lines");
    fs::write(&input, "").unwrap();
    let worker = start_worker(&[("plugin.path", plugins.path().to_str().unwrap())]).await;

    let connectors = [
        (json!({"connector.class": "FileStreamSource", "file": input, "topic": ""}), SOURCE_CASES),
        (json!({"connector.class": "FileStreamSink", "file": "/dev/null"}), SINK_CASES),
        (json!({"connector.class": "Lines", "file": file}), &SINK_CASES[..4]),
        (
            json!({"connector.class": "Lines", "file": file, "transforms": "a", "transforms.a.type": "identity"}),
            &SINK_CASES[..1],
        ),
    ];
    compare(&worker, "built_in", &connectors).await;
}

#[tokio::test]
async fn chain_that_is_valid_but_cannot_be_configured_is_blocked() {
    let worker = start_in_memory(&[]).await;
    let sink = [("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "t")];
    let without_field =
        [("transforms", "a"), ("transforms.a.type", "org.apache.kafka.connect.transforms.InsertField$Value")];

    worker.put_config("sink", &[&sink[..], &without_field].concat()).await;
    worker.eventually("the task fails", async || worker.states("sink").await == ["RUNNING", "FAILED"]).await;

    check_file(&worker, &format!("--url {}", worker.url())).await.expect(3, &["no field to insert", "1 blocked"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts JVMs"]
async fn verdicts_for_connectors_from_jars_match_the_worker() {
    let settings = java_plugins::settings(&[&java_plugins::jars().probe]);
    let mut settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    settings.push(("java.process", "shared"));
    let worker = start_worker(&settings).await;

    let connectors = [
        (json!({"connector.class": java_plugins::SOURCE, "topic": ""}), SOURCE_CASES),
        (json!({"connector.class": java_plugins::SINK}), SINK_CASES),
    ];
    compare(&worker, "jar", &connectors).await;
}

/// Starts a worker whose topics are in memory.
async fn start_in_memory(settings: &[(&str, &str)]) -> Worker {
    let mut worker = Worker::new(&format!("memory:{}", unique("doctor")), settings);
    worker.start();
    worker.ready().await;
    worker
}

async fn start_sink(worker: &Worker, name: &str, class: &str, settings: &[(&str, &str)]) {
    worker.put_config(name, &[&[("connector.class", class), ("file", "/dev/null")], settings].concat()).await;
    worker.eventually("the sink runs", async || worker.states(name).await == ["RUNNING", "RUNNING"]).await;
}

/// Waits until a connector has a notice with this text, or has none, and asserts that it is healthy.
async fn wait_for_notice(worker: &Worker, name: &str, text: &str, is_expected: bool) {
    let is_as_expected = async || {
        let reply = worker.get(&format!("/connectors/{name}/health")).await;
        let summary = &reply.body.json()["summary"];
        let mut conditions = summary["conditions"].as_array().into_iter().flatten();
        let has_notice = conditions.any(|it| it["severity"] == "info" && it["message"].to_string().contains(text));

        has_notice == is_expected && summary["health"] == "healthy"
    };

    worker.eventually(&format!("the notice of {name} is shown: {is_expected}"), is_as_expected).await;
}

async fn create_topics(worker: &Worker, names: &[&str]) {
    for name in names {
        let file = worker.directory().join(name);
        fs::write(&file, "line\n").unwrap();

        let source = [("connector.class", "FileStreamSource"), ("file", file.to_str().unwrap()), ("topic", name)];
        worker.put_config(&format!("{name}-source"), &source).await;
    }
}

#[tokio::test]
async fn differences_from_java_are_warnings() {
    let worker = start_in_memory(&[]).await;
    create_topics(&worker, &["orders", "users"]).await;

    let orders = ("topics", "orders");
    let timeout = [orders, ("errors.tolerance", "all"), ("errors.retry.timeout", "1000")];
    for (name, settings) in [
        ("first", &[orders, (GROUP, "shared")][..]),
        ("apart", &[("topics", "users"), (GROUP, "shared")]),
        ("retrying", &timeout),
        ("skipping", &[&timeout[..], &[("errors.retriable.tolerance", "all")]].concat()),
        ("failing", &[orders, ("errors.retry.timeout", "1000")]),
        ("measured", &[orders, ("consumer.override.metric.reporters", "a.Reporter")]),
    ] {
        start_sink(&worker, name, "FileStreamSink", settings).await;
    }

    let url = format!("--url {}", worker.url());
    let expected = [
        "warn  retrying: errors.retry.timeout does not end the retries",
        "errors.retriable.tolerance=all",
        "warn  measured: consumer.override.metric.reporters: this setting has no effect",
    ];
    let safe_default = "apart, failing, first, measured, retrying, skipping: without consumer.override.isolation.level=read_uncommitted";
    check_file(&worker, &url).await.expect(0, &expected).expect(0, &[safe_default, "0 blocked"]);

    let running = run(worker.directory(), &format!("doctor --skip-test {url}")).await.expect(0, &expected);
    assert!(!running.stdout.contains("isolation.level"), "{}", running.stdout);
}

/// No topic shows that the patterns overlap until both sinks run.
#[tokio::test]
async fn sinks_that_come_to_share_a_topic_get_a_notice() {
    let worker = start_in_memory(&[]).await;

    start_sink(&worker, "first", "FileStreamSink", &[("topics.regex", ".*ers"), (GROUP, "shared")]).await;
    start_sink(&worker, "second", "FileStreamSink", &[("topics.regex", "ord.*"), (GROUP, "shared")]).await;
    create_topics(&worker, &["orders"]).await;
    let record = json!({"records": [{"value": "a"}]});
    assert_eq!(worker.call("POST", "/topics/orders/records", Some(&record)).await.unwrap().status, 204);

    let overlap = "the sinks first, second read topic orders with the consumer group shared";
    wait_for_notice(&worker, "first", overlap, true).await;

    worker.call_ok("PUT", "/connectors/second/stop").await;
    wait_for_notice(&worker, "first", overlap, false).await;
}

#[tokio::test]
#[ignore = "slow: starts JVMs"]
async fn invalid_setting_with_which_a_connector_from_a_jar_starts_is_only_a_warning() {
    let settings = java_plugins::settings(&[&java_plugins::jars().probe]);
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let worker = start_in_memory(&[&settings[..], FILE_PROVIDER].concat()).await;

    let file = worker.directory().join("values.properties");
    fs::write(&file, "reload=none").unwrap();
    let reference = format!("${{file:{}:reload}}", file.display());
    start_sink(&worker, "sink", java_plugins::SINK, &[("topics", "orders"), ("config.action.reload", &reference)])
        .await;

    fs::write(&file, "reload=Hush7").unwrap();
    let expected = ["warn  sink: ", "config.action.reload", "0 blocked"];
    let run = check_file(&worker, &format!("--url {}", worker.url())).await.expect(0, &expected);

    assert!(!run.stdout.contains("Hush7"), "{}", run.stdout);
}

#[tokio::test]
async fn invalid_name_among_the_topics_of_a_running_sink_is_only_a_warning() {
    let worker = start_in_memory(FILE_PROVIDER).await;

    let file = worker.directory().join("values.properties");
    fs::write(&file, "topics=orders").unwrap();
    start_sink(&worker, "sink", "FileStreamSink", &[("topics", &format!("${{file:{}:topics}}", file.display()))]).await;

    fs::write(&file, "topics=orders,a#b").unwrap();
    check_file(&worker, &format!("--url {}", worker.url())).await.expect(0, &["warn  sink: ", "0 blocked"]);
}

#[tokio::test]
async fn unsupported_worker_settings_hide_neither_each_other_nor_the_connectors() {
    let running = start_in_memory(&[]).await;
    start_sink(&running, "sink", "FileStreamSink", &[("topics", "orders")]).await;

    let unsupported = [
        ("producer.transaction.two.phase.commit.enable", "true"),
        ("rest.extension.classes", "a.Extension"),
        ("connector.client.config.override.policy", "a.Policy"),
    ];
    let worker = Worker::new("memory:unused", &unsupported);

    let run = check_file(&worker, &format!("--url {}", running.url())).await;

    let run = run.expect(3, &["skip  the brokers are not contacted", "1 connector: 1 built in"]);
    for (name, _) in unsupported {
        assert!(run.stdout.contains(&format!("FAIL  {name}: ")), "{name}");
    }
}

#[tokio::test]
async fn missing_plugin_is_named_by_its_reference() {
    let worker = start_in_memory(FILE_PROVIDER).await;

    let file = worker.directory().join("values.properties");
    fs::write(&file, "class=org.apache.kafka.connect.storage.StringConverter").unwrap();
    let reference = format!("${{file:{}:class}}", file.display());
    start_sink(&worker, "sink", "FileStreamSink", &[("topics", "orders"), ("key.converter", &reference)]).await;

    fs::write(&file, "class=Hush7").unwrap();
    let run = check_file(&worker, &format!("--url {}", worker.url())).await.expect(3, &["key.converter", "1 blocked"]);

    assert!(!run.stdout.contains("Hush7"), "{}", run.stdout);
}

#[tokio::test]
async fn overrides_of_a_connector_beyond_its_team_limits_are_not_translated() {
    let running = start_in_memory(&[]).await;
    let settings = [("topics", "shop.orders"), ("consumer.override.metric.reporters", "a.Reporter")];
    start_sink(&running, "shop-sink", "FileStreamSink", &settings).await;

    let users = running.directory().join("users");
    fs::write(&users, "").unwrap();
    let team = [
        ("access.users.file", users.to_str().unwrap()),
        ("access.team.shop.connectors", "shop-*"),
        ("access.team.shop.topics", "shop.*"),
    ];
    let worker = Worker::new("memory:unused", &team);

    let run = check_file(&worker, &format!("--url {}", running.url())).await;

    let run = run.expect(3, &["access.team.shop.paths", "1 blocked"]);
    assert!(!run.stdout.contains("metric.reporters"), "{}", run.stdout);
}
