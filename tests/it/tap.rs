//! Tests for the tap, which shows records before and after each step of a connector's chain (its converters and
//! transformations).

mod batches;
#[cfg(feature = "slow-tests")]
mod java;
#[cfg(feature = "slow-tests")]
mod pipes;
pub mod trial;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use connect_backend::ProducerRecord;
use connect_rest_model::{RecordTrace, StepOutcome, StepTrace, TapResponse, TapSample};
use serde_json::json;

use crate::scenarios::client::{Reply, call};
use crate::support::group::WorkerGroup;
use crate::support::node::{Setup, until};
use crate::support::process::{WAIT_TIMEOUT, holds_within};
use crate::support::unique;

type Settings<'a> = Vec<(&'a str, &'a str)>;

/// A predicate that matches none of the test records.
const NEVER: &[(&str, &str)] = &[
    ("predicates.never.type", "org.apache.kafka.connect.transforms.predicates.HasHeaderKey"),
    ("predicates.never.name", "none"),
];

/// A sink's chain. It hides the card, and rejects an order whose coupon is not a number.
const SINK_CHAIN: &[(&str, &str)] = &[
    ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter.schemas.enable", "false"),
    ("predicates", "never,tombstone"),
    ("predicates.tombstone.type", "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone"),
    ("transforms", "off,drop,mask,cast"),
    ("transforms.off.type", "org.apache.kafka.connect.transforms.Filter"),
    ("transforms.off.predicate", "never"),
    ("transforms.drop.type", "org.apache.kafka.connect.transforms.Filter"),
    ("transforms.drop.predicate", "tombstone"),
    ("transforms.mask.type", "org.apache.kafka.connect.transforms.MaskField$Value"),
    ("transforms.mask.fields", "card"),
    ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
    ("transforms.cast.spec", "coupon:int32"),
];

/// A source's chain. It wraps each line in a struct, and rejects a line that is not a number below 128.
const SOURCE_CHAIN: &[(&str, &str)] = &[
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter.schemas.enable", "false"),
    ("predicates", "never"),
    ("transforms", "off,wrap,cast"),
    ("transforms.off.type", "org.apache.kafka.connect.transforms.Filter"),
    ("transforms.off.predicate", "never"),
    ("transforms.wrap.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
    ("transforms.wrap.field", "n"),
    ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
    ("transforms.cast.spec", "n:int8"),
];

const TOLERANT: &[(&str, &str)] = &[("errors.tolerance", "all")];

const GOOD_ORDER: &str = r#"{"card":"1234","coupon":"7"}"#;
const BAD_ORDER: &str = r#"{"card":"1234","coupon":"SUMMER"}"#;

/// The paths of these orders through [`SINK_CHAIN`], as [`path`] describes them.
const GOOD_PATH: &str = r#"converter {"card":"1234","coupon":"7"} | off Bypassed | drop Bypassed | mask {"card":"","coupon":"7"} | cast {"card":"","coupon":7}"#;
const BAD_PATH: &str = r#"converter {"card":"1234","coupon":"SUMMER"} | off Bypassed | drop Bypassed | mask {"card":"","coupon":"SUMMER"} | cast Rejected"#;

/// Returns the settings of a file sink with [`SINK_CHAIN`].
fn sink_settings<'a>(topic: &'a str, more: &[(&'a str, &'a str)]) -> Settings<'a> {
    let sink = [("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", topic)];
    [&sink, SINK_CHAIN, NEVER, more].concat()
}

/// Returns the settings of a file source with [`SOURCE_CHAIN`], and creates its file.
fn source_settings<'a>(file: &'a Path, topic: &'a str, more: &[(&'a str, &'a str)]) -> Settings<'a> {
    std::fs::write(file, "").unwrap();
    let source = [("connector.class", "FileStreamSource"), ("file", file.to_str().unwrap()), ("topic", topic)];
    [&source, SOURCE_CHAIN, NEVER, more].concat()
}

fn append(file: &Path, lines: &str) {
    std::fs::File::options().append(true).open(file).unwrap().write_all(lines.as_bytes()).unwrap();
}

fn order(topic: &str, partition: i32, value: Option<&'static str>) -> ProducerRecord {
    ProducerRecord { partition: Some(partition), ..ProducerRecord::keyed(topic.to_owned(), "k", value.map(Into::into)) }
}

/// Describes each step by its output value or its outcome.
fn path(trace: &RecordTrace) -> String {
    let step = |StepTrace { name, outcome, record, .. }: &StepTrace| match record {
        Some(record) => {
            let payload = record.value.as_ref().map_or("null", |value| value.payload());
            let mut value: serde_json::Value = serde_json::from_str(payload).unwrap();
            value.sort_all_objects();
            format!("{name} {value}")
        }
        None => format!("{name} {outcome:?}"),
    };
    trace.steps.iter().map(step).collect::<Vec<_>>().join(" | ")
}

/// Returns the text of a record's value before the first step.
fn input_text(trace: &RecordTrace) -> String {
    serde_json::from_str(trace.input.value.as_ref().unwrap_or_else(|| panic!("{trace:?}")).payload()).unwrap()
}

/// Follows a connector's tap like a client.
struct TapClient {
    url: String,
    path: String,
    cursor: Option<String>,
    samples: Vec<TapSample>,
}

impl TapClient {
    fn new(url: &str, connector: &str) -> TapClient {
        let path = format!("/connectors/{connector}/tap?wait=500");
        TapClient { url: url.to_owned(), path, cursor: None, samples: Vec::new() }
    }

    async fn poll(&mut self) -> TapResponse {
        let since = self.cursor.as_ref().map(|cursor| format!("&since={cursor}")).unwrap_or_default();
        let reply = call(&self.url, "GET", &format!("{}{since}", self.path), &[], None).await.unwrap();
        assert_eq!(reply.status, 200, "{reply:?}");
        let response: TapResponse = serde_json::from_value(reply.body.json().clone()).unwrap();
        self.cursor = Some(response.cursor.clone());
        self.samples.extend(response.samples.iter().cloned());
        response
    }

    /// Calls `produce` and polls, until the samples satisfy `is_done`. The tap only samples, so it may miss any record.
    async fn follow(&mut self, produce: impl AsyncFn(), is_done: impl Fn(&[TapSample]) -> bool) {
        let found = holds_within(WAIT_TIMEOUT, async || {
            self.poll().await;
            produce().await;
            is_done(&self.samples)
        });
        assert!(found.await, "{:#?}", self.samples.iter().map(|sample| path(&sample.trace)).collect::<BTreeSet<_>>());
    }

    /// Follows the tap until it has shown each of these paths.
    async fn expect_paths(&mut self, expected: &[&str], produce: impl AsyncFn()) {
        let is_shown = |samples: &[TapSample], expected| samples.iter().any(|sample| path(&sample.trace) == expected);
        self.follow(produce, |samples| expected.iter().all(|expected| is_shown(samples, *expected))).await;
    }
}

/// Waits for the last rejected record of a connector that has one task, and for its content.
async fn last_rejected(url: &str, connector: &str) -> RecordTrace {
    let rejected = async || TapClient::new(url, connector).poll().await.last_rejected.pop();
    until("a record is rejected", async || rejected().await.is_some_and(|sample| !sample.trace.input.truncated)).await;
    rejected().await.unwrap().trace
}

/// Checks the tap of a running sink with [`SINK_CHAIN`] that tolerates errors.
async fn check_tolerant_sink(setup: &Setup, url: &str, name: &str, topic: &str) {
    let mut tap = TapClient::new(url, name);
    assert_eq!(tap.poll().await.steps, ["converter", "off", "drop", "mask", "cast"]);
    let orders = [Some(GOOD_ORDER), Some(BAD_ORDER), Some("{broken"), None].map(|value| order(topic, 0, value));
    let paths = [GOOD_PATH, BAD_PATH, "converter Rejected", "converter null | off Bypassed | drop Filtered"];
    tap.expect_paths(&paths, async || setup.write(&orders).await).await;
    let TapSample { trace, .. } = tap.samples.iter().find(|sample| path(&sample.trace) == BAD_PATH).unwrap();
    assert_eq!((input_text(trace).as_str(), trace.input.raw, &*trace.input.topic), (BAD_ORDER, true, topic));
    assert_eq!(trace.input.offset.unwrap() % 4, 1);
    // The built-in transformation names the field, and Kafka's quotes its value.
    let error = trace.rejection().unwrap().error.as_ref().unwrap();
    assert!(error.contains("coupon") || error.contains("SUMMER"), "{error}");
    let offsets: Vec<_> = tap.samples.iter().map(|sample| sample.trace.input.offset).collect();
    assert!(offsets.is_sorted_by(|one, next| one < next), "a record was shown twice: {offsets:?}");
}

/// Checks the tap of a running file source with [`SOURCE_CHAIN`] that tolerates errors.
async fn check_tolerant_source(url: &str, name: &str, file: &Path) {
    let mut tap = TapClient::new(url, name);
    assert_eq!(tap.poll().await.steps, ["off", "wrap", "cast", "converter"]);
    let paths = [
        r#"off Bypassed | wrap {"n":"7"} | cast {"n":7} | converter "{\"n\":7}""#,
        r#"off Bypassed | wrap {"n":"x"} | cast Rejected"#,
    ];
    tap.expect_paths(&paths, async || append(file, "7\nx\n")).await;
    assert_eq!(input_text(&last_rejected(url, name).await), "x");
}

#[tokio::test]
async fn tap_shows_each_step_of_sinks_and_sources() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("lines"));
    setup.create_topic("orders", 1).await;
    node.create("sink", &sink_settings("orders", TOLERANT)).await;
    node.create("source", &source_settings(&file, "lines", TOLERANT)).await;
    tokio::join!(
        check_tolerant_sink(&setup, &node.url, "sink", "orders"),
        check_tolerant_source(&node.url, "source", &file)
    );

    let mut rejections = TapClient::new(&node.url, "sink");
    rejections.path.push_str("&rejected=true");
    rejections.follow(async || setup.write(&[order("orders", 0, Some(BAD_ORDER))]).await, |all| !all.is_empty()).await;
    assert!(rejections.samples.iter().all(|sample| sample.trace.rejection().is_some()));
    for query in ["since=7", "wait=-1", "task=x", "rejected=yes"] {
        assert_eq!(node.get(&format!("/connectors/sink/tap?{query}")).await.status, 400, "{query}");
    }
    assert_eq!(node.get("/connectors/unknown/tap").await.status, 404);
    node.stop().await;
}

#[tokio::test]
async fn large_record_is_cut_in_the_tap_but_not_in_the_topic() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("lines"));
    node.create("source", &source_settings(&file, "lines", &[("transforms", "wrap")])).await;
    let (mut tap, line) = (TapClient::new(&node.url, "source"), "x".repeat(100_000));
    tap.follow(async || append(&file, &format!("{line}\n")), |samples| !samples.is_empty()).await;
    let trace = &tap.samples[0].trace;
    assert!((0..=2).all(|step| trace.before(step).truncated));
    assert!((10_000..=16_384).contains(&input_text(trace).len()));
    until("the record is written", async || setup.count("lines").await > 0).await;
    assert_eq!(setup.values("lines").await[0].as_deref(), Some(json!({"n": line}).to_string().as_bytes()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_worker_shows_the_records_of_both() {
    let mut group = WorkerGroup::start(2).await;
    let (setup, topic) = (Setup::on(&group.bootstrap), unique("orders"));
    setup.create_topic(&topic, 4).await;
    group.workers[0].put_config("sink", &sink_settings(&topic, &[("tasks.max", "4")])).await;
    group.wait_until_settled(0, 5, &[0, 1]).await;
    let orders: Vec<_> = (0..4).map(|partition| order(&topic, partition, Some(GOOD_ORDER))).collect();
    let ids: BTreeSet<_> = group.workers.iter().map(|worker| worker.id().to_owned()).collect();
    for worker in &group.workers {
        let mut tap = TapClient::new(worker.url(), "sink");
        let workers = |samples: &[TapSample]| samples.iter().map(|sample| sample.worker_id.clone()).collect();
        tap.follow(async || setup.write(&orders).await, |samples| ids == workers(samples)).await;
        assert!(tap.samples.iter().all(|sample| path(&sample.trace) == GOOD_PATH));
    }

    // Each task fails at a record in the middle of a batch, too late to be sampled.
    let ending_badly = |partition| {
        let values = [vec![GOOD_ORDER; 20], vec![BAD_ORDER]].concat();
        values.into_iter().map(|value| order(&topic, partition, Some(value))).collect::<Vec<_>>()
    };
    setup.write(&(0..4).flat_map(ending_badly).collect::<Vec<_>>()).await;
    let worker = &group.workers[0];
    let is_shown = |TapSample { trace, .. }: &TapSample| {
        let step = trace.rejection().unwrap();
        !trace.input.truncated
            && (&*input_text(trace), &*step.name, step.outcome) == (BAD_ORDER, "cast", StepOutcome::Rejected)
    };
    let all_failed = async || {
        let TapResponse { last_rejected, tasks, .. } = TapClient::new(worker.url(), "sink").poll().await;
        tasks.is_empty() && last_rejected.iter().filter(|sample| is_shown(sample)).count() == 4
    };
    worker.eventually("each failed task shows the record that it rejected", all_failed).await;
    let results = trial::run(worker.url(), "sink", json!({"limit": 8})).await.results;
    assert!(results.len() == 8 && results.iter().any(|trace| path(trace) == BAD_PATH), "{results:?}");

    group.workers[1].signal("STOP").await;
    let missing = TapClient::new(worker.url(), "sink").poll().await.missing;
    assert_eq!(missing.iter().map(|worker| &*worker.worker_id).collect::<Vec<_>>(), [group.workers[1].id()]);
    group.workers[1].kill().await;
}
