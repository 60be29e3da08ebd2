//! Tests for chains in a JVM with transformations and predicates that exist only in the worker.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use super::debezium::{Table, prerequisites};
use super::{Config, Probe, jars, numbers, rows, start_worker};
use crate::expressions::{DELETING, has_notice};
use crate::programs::PluginPath;
use crate::support::batched::{self, BATCHED};
use crate::support::java_plugins::{self, Journal, PREDICATE, SINK, SOURCE, TRANSFORMATION};
use crate::support::node::{Setup, lines, until};

const EXPRESSION: &str = "connect.node.ExpressionTransformation";
const CONDITION: &str = "connect.node.ExpressionPredicate";
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn java_source_mixes_expressions_with_java_plugins() {
    let probe = Probe::new("mixed-source").await;
    let queue = format!("{}-letters", probe.name);
    let journal = probe.journal.0.display().to_string();
    let config = Config::default()
        .with("", &[("count", "6"), ("batch", "6"), ("transforms", "keep,mark,edit"), ("predicates", "low,four")])
        .with("errors.", &[("tolerance", "all"), ("deadletterqueue.topic.name", &queue)])
        .with("errors.deadletterqueue.", &[("topic.replication.factor", "1"), ("context.headers.enable", "true")])
        .with("transforms.keep.", &[("type", EXPRESSION), ("filter", "6 / (int(value) - 2) != 2")])
        .with("transforms.mark.", &[("type", TRANSFORMATION), ("predicate", "low"), ("journal", &journal)])
        .with("transforms.edit.", &[("type", EXPRESSION), ("set", "key = value; headers.edited = 'yes'")])
        .with("transforms.edit.", &[("predicate", "four"), ("negate", "true")])
        .with("predicates.low.", &[("type", CONDITION), ("condition", "int(value) < 2")])
        .with("predicates.four.", &[("type", PREDICATE), ("end", "4")])
        .with("", &[("key.converter", STRING), ("value.converter", STRING)]);
    probe.put(SOURCE, &config.pairs()).await;

    // The filter divides by zero for the record 2, and drops the record 5.
    for call in ["2 dropped".to_owned(), "5 dropped".to_owned(), format!("4 {}-0@3", probe.topic)] {
        probe.wait_for_journal(&format!("SourceTask.commitRecord {call}")).await;
    }

    // As in any other chain, a dropped record does not advance the offset.
    probe.wait_for_journal("offset in SourceTask.commit 5").await;

    let describe = |(key, value, headers)| format!("{key} {value} {headers:?}");
    let expected = [
        r#"0! 0! [("number", "0"), ("edited", "yes")]"#.to_owned(),
        r#"1! 1! [("number", "1"), ("edited", "yes")]"#.to_owned(),
        r#"3 3 [("number", "3"), ("edited", "yes")]"#.to_owned(),
        format!(r#"{} 4 [("number", "4")]"#, probe.name),
    ];
    assert_eq!(Vec::from_iter(probe.rows().await.into_iter().map(describe)), expected);
    assert_eq!(probe.journal.entries("Transformation.apply"), ["0", "1"], "each record is transformed once");

    let (_, _, headers) = rows(&probe.worker, &queue).await.remove(0);
    let headers = BTreeMap::from_iter(headers);
    let header = |name: &str| headers[&format!("__connect.errors.{name}")].as_str();
    assert_eq!([header("stage"), header("class.name")], ["TRANSFORMATION", EXPRESSION]);
    assert_eq!(header("exception.class.name"), "org.apache.kafka.connect.errors.DataException");
    assert!(header("exception.message").contains("zero"), "{headers:?}");
    probe.request("DELETE", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn java_sink_keeps_the_original_coordinates_of_routed_records() {
    let probe = Probe::new("mixed-sink").await;
    probe.write(&["1", "2", "0"]).await;
    let config = Config::default()
        .with("", &[("transforms", "route"), ("key.converter", STRING), ("value.converter", STRING)])
        .with("transforms.route.", &[("type", EXPRESSION), ("filter", "int(value) > 0"), ("topic", "'other'")])
        .with("transforms.route.", &[("set", "value = value + '@' + string(offset)")]);
    probe.put(SINK, &config.pairs()).await;

    probe.wait_for_journal(&format!("SinkTask.flush {}-0@3", probe.topic)).await;
    assert_eq!(probe.journal.entries("record"), ["0 key: 1@0", "1 key: 2@1"]);
    assert!(probe.journal.has(&format!("read at {}-0", probe.topic)));

    probe.write(&["not a number"]).await;
    probe.wait_for_states(&["RUNNING", "FAILED"]).await;
    let trace = probe.status().await["tasks"][0]["trace"].to_string();
    let location = format!("failed in transform: the record of {}-0 at offset 3: transformation 'route'", probe.topic);
    assert!(trace.contains(&location), "{trace}");
    probe.request("DELETE", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn expressions_of_java_connectors_report_warnings() {
    for class in [SOURCE, SINK] {
        let probe = Probe::new("mistyped").await;
        probe.write(&["1"]).await;
        probe.put(class, &[&DELETING[..], &[("count", "1")]].concat()).await;

        let health = format!("/connectors/{}/health", probe.name);
        let warns = async || has_notice(probe.worker.get(&health).await.body.json());
        probe.worker.eventually("the health warns", warns).await;

        let request = json!({"records": [{"topic": "t", "value": "1", "raw": true}]});
        let trial = crate::tap::trial::run(probe.worker.url(), &probe.name, request).await;
        assert!(has_notice(&json!(trial.warnings)), "{trial:?}");
        probe.request("DELETE", "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn transaction_ends_at_a_record_that_an_expression_drops() {
    let worker = Arc::new(start_worker(&[&jars().await.probe], &[("exactly.once.source.support", "enabled")]).await);
    let probe = Probe::on(&worker, "mixed-transactions");
    let config = Config::default()
        .with("", &[("transaction.boundary", "connector"), ("count", "20"), ("transforms", "keep")])
        .with("transforms.keep.", &[("type", EXPRESSION), ("filter", "int(value) % 4 != 3")]);
    probe.put(SOURCE, &config.pairs()).await;

    // Each transaction has four records, and the source aborts every second transaction.
    let committed = [0, 1, 2, 8, 9, 10, 16, 17, 18];
    let is_committed = async || numbers(&worker, &probe.topic).await.len() >= committed.len();
    worker.eventually("the last transaction is committed", is_committed).await;
    assert_eq!(numbers(&worker, &probe.topic).await, committed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn expressions_before_and_after_debeziums_transformation_keep_schemas() {
    let (postgres, plugin_path) = prerequisites().await;
    let mut table = Table::new(postgres);
    table.insert();
    let worker = start_worker(&[&plugin_path], &[]).await;
    let debezium = table.config();
    let config = Config(debezium.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
        .with("", &[("transforms", "before,unwrap,after"), ("value.converter.schemas.enable", "true")])
        .with("transforms.before.", &[("type", EXPRESSION), ("filter", "value.after.id % 25 == 1")])
        .with("transforms.before.", &[("set", "value.after.note = value.op")])
        .with("transforms.after.", &[("type", EXPRESSION), ("topic", "topic + '-priced'")])
        .with(
            "transforms.after.",
            &[("set", "value.price = decimal('1.25') * value.id; value.at = fromMillis(60000)")],
        );
    worker.put_config("orders", &config.pairs()).await;

    let cluster = Setup::on(&worker.setting("bootstrap.servers"));
    let topic = format!("{}-priced", table.topic());
    worker.eventually("both rows arrive", async || cluster.values(&topic).await.len() == 2).await;

    let value: Value = serde_json::from_slice(&cluster.values(&topic).await.remove(0).unwrap()).unwrap();
    // 125 is the only byte of the unscaled decimal.
    assert_eq!(value["payload"], json!({"id": 1, "note": "r", "price": "fQ==", "at": 60_000}));
    let fields = &value["schema"]["fields"];
    assert_eq!([&fields[0]["type"], &fields[2]["parameters"]["scale"]], ["int64", "2"]);
    assert_eq!(fields[3]["name"], "org.apache.kafka.connect.data.Timestamp");
}

/// Returns the setup of a worker in this process, whose Java connectors share one JVM.
async fn setup_with_java() -> Setup {
    let setup = Setup::memory().with_long_shutdown_timeouts().with("java.process", "shared");
    let setup = setup.with("key.converter", STRING).with("value.converter", STRING);

    java_plugins::settings(&[&jars().await.probe]).iter().fold(setup, |setup, (name, value)| setup.with(name, value))
}

/// Covers each way in which records reach a JVM: from a Java or built-in source, and for a Java or built-in sink.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn batch_is_retried_as_a_whole_and_no_other_step_sees_a_record_twice() {
    let setup = setup_with_java().await;
    let directory = tempfile::tempdir().unwrap();
    let node = batched::start(&setup).await;
    let values = ["0", "1", "2", "3", "4"];
    setup.create_topic("input", 1).await;
    setup.write(&values.map(|value| ProducerRecord::keyed("input".to_owned(), "key", Some(value.into())))).await;

    for (name, class) in [("a", SOURCE), ("b", "FileStreamSource"), ("c", SINK), ("d", "FileStreamSink")] {
        let journal = Journal(directory.path().join(format!("{name}.journal")));
        let file = directory.path().join(name);
        let (journal_path, file_path) = (journal.0.to_str().unwrap(), file.to_str().unwrap());
        let is_source = class.contains("Source");
        fs::write(&file, if is_source { "0\n1\n2\n3\n4\n" } else { "" }).unwrap();

        let config = Config::default()
            .with("", &[("connector.class", class), ("journal", journal_path), ("file", file_path), ("count", "5")])
            .with("", &[if is_source { ("topic", name) } else { ("topics", "input") }])
            .with("", &[("errors.tolerance", "all"), ("transforms", "first,batch,size")])
            .with("transforms.first.", &[("type", TRANSFORMATION), ("suffix", ""), ("journal", journal_path)])
            .with("transforms.batch.", &[("type", BATCHED), ("outages", "2"), ("size.header", "size")])
            .with("transforms.batch.", &[("class", EXPRESSION), ("filter", "1 / (int(value) - 2) < 9")])
            .with("transforms.size.", &[("type", EXPRESSION), ("set", "value = value + '/' + string(headers.size)")]);
        node.create(name, &config.pairs()).await;

        let output = async || -> Vec<String> {
            match name {
                "c" => journal.entries("record").iter().map(|it| it.split(' ').nth(2).unwrap().to_owned()).collect(),
                "d" => lines(&file),
                _ => setup.values(name).await.iter().flatten().map(|it| String::from_utf8_lossy(it).into()).collect(),
            }
        };
        until(&format!("{class} has passed all records"), async || output().await.len() >= 4).await;

        assert_eq!(output().await, ["0/5", "1/5", "3/5", "4/5"], "{class}");
        assert_eq!(journal.entries("Transformation.apply"), values, "{class}");
    }

    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn batch_transformation_that_crashes_or_hangs_fails_only_its_task() {
    let setup = setup_with_java().await.with("task.callback.timeout.ms", 20_000);
    let directory = tempfile::tempdir().unwrap();
    let journal = Journal(directory.path().join("journal"));
    let node = batched::start(&setup).await;
    setup.create_topic("input", 1).await;
    setup.write(&[ProducerRecord::keyed("input".to_owned(), "key", Some("value".into()))]).await;

    let cases = [
        ("source", SOURCE, ("topic", "output"), "crash", "the process has crashed"),
        ("sink", SINK, ("topics", "input"), "crash", "the process has crashed"),
        ("hung", SOURCE, ("topic", "output"), "hang", "it did not return within 18000 ms"),
    ];
    let base = [("journal", journal.0.to_str().unwrap()), ("count", "5"), ("errors.tolerance", "all")];
    node.create("bystander", &[&base[..], &[("connector.class", SINK), ("topics", "input")]].concat()).await;
    node.wait_until_running("bystander", 1).await;

    for (name, class, topic, fault, cause) in cases {
        let chain = [("transforms", "t"), ("transforms.t.type", BATCHED), ("transforms.t.fault", fault)];
        node.create(name, &[&base[..], &chain, &[("connector.class", class), topic]].concat()).await;

        let trace = node.wait_for_state(name, Some(0), "FAILED").await["trace"].to_string();
        assert!(trace.contains("transformation number 1 of the chain failed") && trace.contains(cause), "{trace}");
    }

    assert_eq!(setup.count("output").await, 0);
    assert_eq!(journal.entries("SinkTask.start").len(), 2, "the bystander has not been restarted");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn transform_command_mixes_expressions_with_java_plugins() {
    let worker = super::worker(&[&jars().await.probe], &[]).await;
    let config = worker.directory().join("chain.json");
    let input = worker.directory().join("input");
    let chain = json!({
        "transforms": "keep,mark", "transforms.mark.type": TRANSFORMATION,
        "transforms.keep.type": EXPRESSION, "transforms.keep.filter": "int(value) > 1"
    });
    fs::write(&config, chain.to_string()).unwrap();
    fs::write(&input, ["1", "x", "2"].map(|value| format!("{}\n", json!({"topic": "t", "value": value}))).concat())
        .unwrap();

    let mut command = tokio::process::Command::new(crate::support::process::binary());
    command.arg("transform").arg("--config").arg(config).arg("--worker").arg(worker.properties());
    let output = command.stdin(fs::File::open(input).unwrap()).output().await.unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = stdout.lines().collect();
    assert!(lines.len() == 3 && lines[0] == "null" && lines[2].contains(r#""value":"2!""#), "{output:?}");
    assert!(lines[1].starts_with(r#"{"error":"transformation 'keep' (number 1 of the chain) failed: "#), "{stdout}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn python_transformation_works_with_a_java_source_and_converter() {
    let programs = PluginPath::with_fixture();
    let worker = Arc::new(start_worker(&[&jars().await.probe, programs.path()], &[]).await);
    let probe = Probe::on(&worker, "python-step");
    let config = Config::default()
        .with("", &[("count", "4"), ("transforms", "tag"), ("value.converter", STRING)])
        .with("transforms.tag.", &[("type", "tag_even"), ("tag", "x")]);
    probe.put(SOURCE, &config.pairs()).await;

    probe.wait_for_journal("SourceTask.commitRecord 3 dropped").await;
    probe.wait_for_journal(&format!("SourceTask.commitRecord 2 {}-0@1", probe.topic)).await;

    let values: Vec<String> = probe.rows().await.into_iter().map(|(_, value, _)| value).collect();
    assert_eq!(values, ["Struct{number=0,tag=x}", "Struct{number=2,tag=x}"]);
}
