//! Tests for the handling of one bad record among many good ones, in each step that can reject it. They check which
//! records are delivered, the dead letter queue, the log and the metrics, and generate the tables in the manual.

mod table;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use connect_api::Props;
use connect_backend::{
    ClientSettings, ConsumerRecord, Isolation, ProducerRecord, ReadBatch, StartOffset, TopicPartition,
};
use connect_test_size::{is_full, rounds};
use futures_util::future::join;
use futures_util::{StreamExt, stream};

use table::{BATCH, Outcome, Row};

use crate::callbacks::subject::{Component, faulty_config, own_topic};
use crate::scenarios::client::Body;
use crate::support::docs::assert_generated;
use crate::support::faulty::{self, CONVERTER, HEADER_CONVERTER, TRANSFORMATION};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT};
use crate::support::process::holds_within;
use crate::support::{log, unique};

/// The number of records in the small input: three batches, with the bad record in the second.
const SMALL_RECORD_COUNT: usize = 3 * BATCH as usize;
/// The number of records in the large input of a full run. The `full:10` test size multiplies it to a million. The
/// generated tables do not depend on the size.
const LARGE_RECORD_COUNT: usize = 100_000;
const MILLION: usize = 1_000_000;
/// The number of records per write when filling a topic.
const WRITE_BATCH_SIZE: usize = 10_000;
/// The number of records that several connectors can process within [`WAIT_TIMEOUT`] in a debug build, even on a busy
/// machine.
const RECORDS_PER_TIMEOUT: i64 = 100_000;
/// The number of connectors that run concurrently for one table row.
const MAX_CONCURRENT_CONNECTORS: usize = 10;

/// The component that rejects the record, the call that fails, and the stage and class in the dead letter headers.
type Step = (Component, &'static str, &'static str, &'static str);

const SINK_CHAIN: &[Step] = &[
    (Component::SinkKeyConverter, "to_connect_data", "KEY_CONVERTER", CONVERTER),
    (Component::SinkValueConverter, "to_connect_data", "VALUE_CONVERTER", CONVERTER),
    (Component::SinkHeaderConverter, "to_connect_header", "HEADER_CONVERTER", HEADER_CONVERTER),
    (Component::SinkTransformation, "apply", "TRANSFORMATION", TRANSFORMATION),
    (Component::SinkPredicate, "test", "TRANSFORMATION", TRANSFORMATION),
];
const REPORT: &[Step] = &[(Component::SinkTask, "reports", "TASK_PUT", SINK_TASK)];
/// `put` fails for the whole batch.
const PUT: &[Step] = &[(Component::SinkTask, "fails", "TASK_PUT", SINK_TASK)];
const SOURCE_CHAIN: &[Step] = &[
    (Component::SourceKeyConverter, "from_connect_data", "KEY_CONVERTER", CONVERTER),
    (Component::SourceValueConverter, "from_connect_data", "VALUE_CONVERTER", CONVERTER),
    (Component::SourceHeaderConverter, "from_connect_header", "HEADER_CONVERTER", HEADER_CONVERTER),
    (Component::SourceTransformation, "apply", "TRANSFORMATION", TRANSFORMATION),
    (Component::SourcePredicate, "test", "TRANSFORMATION", TRANSFORMATION),
];
/// The record exceeds Kafka's size limit.
const OVERSIZED: &[Step] = &[(Component::SourceTask, "large", "KAFKA_PRODUCE", SOURCE_TASK)];
const SINK_TASK: &str = "org.apache.kafka.connect.sink.SinkTask";
const SOURCE_TASK: &str = "org.apache.kafka.connect.runtime.WorkerSourceTask";

/// The error kind, and how many times the step fails with it.
type Fault = (&'static str, &'static str);

const DATA_ERROR_ONCE: Fault = ("data", "1");
const RETRIABLE_TWICE: Fault = ("retriable", "2");
/// Fails every attempt within the one-second timeout of [`RETRY_ONE_SECOND`]: at 0, 300, 900 and 1000 ms. A busy
/// machine may make fewer attempts. The remaining failures then hit the next record, which still succeeds on retry.
const RETRIABLE_UNTIL_TIMEOUT: Fault = ("retriable", "4");

/// One table row. All of its steps have the same outcome.
struct Case {
    rejected_by: &'static str,
    steps: &'static [&'static [Step]],
    fault: Fault,
    settings: &'static [(&'static str, &'static str)],
    /// Whether a full run sends up to a million records through this case. That can take minutes in a debug build, so
    /// it is enabled once per stage, in a row where the task keeps running.
    uses_large_input: bool,
}

impl Case {
    fn steps(&self) -> impl Iterator<Item = &'static Step> + use<> {
        self.steps.iter().copied().flatten()
    }

    /// Returns how many steps run concurrently. Sinks share their input, but each source fills its own topic, and only
    /// one topic with a million records fits in memory.
    fn concurrency(&self) -> usize {
        let fills_memory =
            self.uses_large_input && is_full() && self.steps().any(|(component, ..)| !component.is_sink());
        if fills_memory { 1 } else { MAX_CONCURRENT_CONNECTORS }
    }
}

const BY_SINK_CHAIN: &str = "Sink converter (key, value or header), transformation or predicate";
const BY_SOURCE_CHAIN: &str = "Source converter (key, value or header), transformation or predicate";
const BY_REPORTING_TASK: &str = "Sink task that reports the record";
const BY_FAILING_PUT: &str = "Sink task that fails in `put`";
const BY_TRANSIENT_ERROR: &str = "Converter, transformation or predicate, with a retriable error that clears";
const BY_PERSISTENT_ERROR: &str = "Converter, transformation or predicate, with a retriable error that persists";
const BY_KAFKA: &str = "Kafka, because the source record is too large";
const TOLERATE_NONE: &[(&str, &str)] = &[("errors.tolerance", "none")];
const TOLERATE_ALL: &[(&str, &str)] = &[("errors.tolerance", "all")];
const TOLERATE_ALL_IN_PUT: &[(&str, &str)] = &[("errors.tolerance", "all"), ("errors.put.tolerance", "all")];
const RETRY_FOREVER: &[(&str, &str)] = &[("errors.retry.timeout", "-1"), ("errors.retry.delay.max.ms", "100")];
const RETRY_ONE_SECOND: &[(&str, &str)] =
    &[("errors.tolerance", "all"), ("errors.retriable.tolerance", "all"), ("errors.retry.timeout", "1000")];
const TOLERATE_ALL_WITH_FAST_RETRIES: &[(&str, &str)] =
    &[("errors.tolerance", "all"), ("errors.retry.delay.max.ms", "100")];

const CASES: [Case; 13] = [
    Case {
        rejected_by: BY_SINK_CHAIN,
        steps: &[SINK_CHAIN],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL,
        uses_large_input: true,
    },
    Case {
        rejected_by: BY_SINK_CHAIN,
        steps: &[SINK_CHAIN],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_NONE,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_REPORTING_TASK,
        steps: &[REPORT],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_REPORTING_TASK,
        steps: &[REPORT],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_NONE,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_FAILING_PUT,
        steps: &[PUT],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_FAILING_PUT,
        steps: &[PUT],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL_IN_PUT,
        uses_large_input: true,
    },
    Case {
        rejected_by: BY_SOURCE_CHAIN,
        steps: &[SOURCE_CHAIN],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL,
        uses_large_input: true,
    },
    Case {
        rejected_by: BY_SOURCE_CHAIN,
        steps: &[SOURCE_CHAIN],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_NONE,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_TRANSIENT_ERROR,
        steps: &[SINK_CHAIN, SOURCE_CHAIN],
        fault: RETRIABLE_TWICE,
        settings: RETRY_FOREVER,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_TRANSIENT_ERROR,
        steps: &[SINK_CHAIN, SOURCE_CHAIN],
        fault: RETRIABLE_TWICE,
        settings: TOLERATE_ALL_WITH_FAST_RETRIES,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_PERSISTENT_ERROR,
        steps: &[SINK_CHAIN, SOURCE_CHAIN],
        fault: RETRIABLE_UNTIL_TIMEOUT,
        settings: RETRY_ONE_SECOND,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_KAFKA,
        steps: &[OVERSIZED],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_ALL,
        uses_large_input: false,
    },
    Case {
        rejected_by: BY_KAFKA,
        steps: &[OVERSIZED],
        fault: DATA_ERROR_ONCE,
        settings: TOLERATE_NONE,
        uses_large_input: false,
    },
];

/// A series of records, one of which is bad. Sinks read them from a topic, and a source generates the same number
/// itself.
struct Records {
    topic: String,
    count: i64,
}

impl Records {
    /// Fills a topic. Each record has a header.
    async fn write(setup: &Setup, count: usize) -> Records {
        let topic = unique("records");
        setup.create_topic(&topic, 1).await;
        let record = |number: usize| ProducerRecord {
            headers: vec![("h".into(), Some("1".into()))],
            ..ProducerRecord::keyed(topic.clone(), "0", Some(number.to_string().into()))
        };
        for first in (0..count).step_by(WRITE_BATCH_SIZE) {
            let numbers = first..count.min(first + WRITE_BATCH_SIZE);
            setup.write(&numbers.map(record).collect::<Vec<_>>()).await;
        }
        Records { topic, count: count as i64 }
    }

    /// Returns the offset of the bad record. It is not the first in its batch.
    fn bad_offset(&self) -> i64 {
        self.count / 2 + 1
    }

    /// Returns how long a connector may take to process all records.
    fn timeout(&self) -> Duration {
        WAIT_TIMEOUT * (1 + self.count / RECORDS_PER_TIMEOUT) as u32
    }
}

/// Log messages that a busy machine can cause and that are unrelated to the bad record.
const UNRELATED_LOG_MESSAGES: [&str; 3] =
    ["failed to write the task configurations", "failed to fetch committed offsets", "there was no lease to "];

/// A worker and the input for its connectors.
struct Fixture {
    setup: Setup,
    node: TestNode,
    small_input: Records,
    /// Up to a million records in a full run.
    large_input: Records,
}

impl Fixture {
    async fn new() -> Fixture {
        let setup = Setup::memory();
        let small_input = Records::write(&setup, SMALL_RECORD_COUNT).await;
        let large_input = Records::write(&setup, rounds((SMALL_RECORD_COUNT, LARGE_RECORD_COUNT)).min(MILLION)).await;
        Fixture { node: setup.start().await, setup, small_input, large_input }
    }

    /// Runs a case with `errors.log.enable` on or off and returns its outcome.
    async fn outcome(&self, case: &Case, is_logged: bool) -> Outcome {
        let runs = stream::iter(case.steps()).map(|step| ConnectorRun::new(self, case, *step, is_logged).outcome());
        let outcomes: Vec<Outcome> = runs.buffered(case.concurrency()).collect().await;
        for (step, outcome) in case.steps().zip(&outcomes) {
            assert_eq!(*outcome, outcomes[0], "{step:?}, {:?}", case.settings);
        }
        outcomes.into_iter().next().expect("a case has steps")
    }

    /// Returns the headers of an example dead letter, produced from a record that is not valid JSON.
    async fn example_headers(&self) -> Vec<(String, String)> {
        let (topic, name, queue) = ("orders", "orders-to-files", "orders-dlq");
        self.setup.create_topic(topic, 1).await;
        let record = |value: &'static str| ProducerRecord::keyed(topic, "7", Some(value.into()));
        self.setup.write(&["{}", "{broken"].map(record)).await;
        let config = [
            ("connector.class", faulty::SINK),
            ("topics", topic),
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", queue),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
            ("errors.deadletterqueue.context.headers.enable", "true"),
        ];
        self.node.create(name, &config).await;
        self.node
            .until("the record is in the dead letter queue", async || {
                !read_dead_letters(&self.setup, queue).await.is_empty()
            })
            .await;
        let text = |value: Option<&[u8]>| String::from_utf8_lossy(value.unwrap_or_default()).into_owned();
        let dead_letters = read_dead_letters(&self.setup, queue).await;
        dead_letters[0].headers.iter().map(|(name, value)| (name.to_string(), text(value.as_deref()))).collect()
    }
}

/// A run of one connector that encounters a bad record.
struct ConnectorRun<'a> {
    fixture: &'a Fixture,
    case: &'a Case,
    step: Step,
    is_logged: bool,
    records: &'a Records,
    name: String,
    queue: String,
}

impl<'a> ConnectorRun<'a> {
    fn new(fixture: &'a Fixture, case: &'a Case, step: Step, is_logged: bool) -> ConnectorRun<'a> {
        // Predicates do not get the large input, because they belong to the same stage as transformations, which do.
        let is_predicate = matches!(step.0, Component::SinkPredicate | Component::SourcePredicate);
        let uses_large_input = case.uses_large_input && is_logged && !is_predicate;
        let records = if uses_large_input { &fixture.large_input } else { &fixture.small_input };
        ConnectorRun { fixture, case, step, is_logged, records, name: unique("bad"), queue: unique("letters") }
    }

    async fn outcome(self) -> Outcome {
        let config = self.config();
        let config: Vec<_> = config.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        self.fixture.node.create(&self.name, &config).await;
        let task_state = self.wait_for_final_state().await;
        let dead_letters = read_dead_letters(&self.fixture.setup, &self.queue).await;
        dead_letters.iter().for_each(|dead_letter| self.assert_dead_letter(dead_letter));
        let written =
            table::describe_written(&self.delivered_offsets().await, self.records.bad_offset(), self.records.count);
        let diagnostics = self.diagnostics().await;
        if !self.step.0.is_sink() {
            // Free the memory for the next run.
            self.fixture.setup.backend().admin().delete_topic(&own_topic(&self.name)).await.unwrap();
        }
        Outcome { cells: [written, table::describe_dead_letters(dead_letters.len()), task_state], diagnostics }
    }

    fn config(&self) -> Props {
        let ConnectorRun { case, step: (component, call, ..), records, name, queue, .. } = self;
        let (bad, count, batch) = (records.bad_offset().to_string(), records.count.to_string(), BATCH.to_string());
        let (kind, times) = case.fault;
        let fault = [("phase", *call), ("kind", kind), ("after", &*bad), ("times", times)];
        let mut config = faulty_config(*component, false, &records.topic, name, &fault);
        // Remove the rate limit so that the source returns full batches.
        config.remove("source.rate");
        let own = [
            ("source.total", &*count),
            ("source.batch", &*batch),
            ("source.large", if *call == "large" { &*bad } else { "-1" }),
            ("sink.offsets.only", "true"),
            ("sink.reports", if *call == "reports" { &*bad } else { "-1" }),
            ("sink.fails", if *call == "fails" { &*bad } else { "-1" }),
            ("errors.log.enable", if self.is_logged { "true" } else { "false" }),
            ("errors.deadletterqueue.topic.name", &**queue),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
            ("errors.deadletterqueue.context.headers.enable", "true"),
        ];
        let all = own.iter().chain(case.settings);
        config.extend(all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        config
    }

    /// Waits until the task has failed or processed all records, and returns its state for the table.
    async fn wait_for_final_state(&self) -> &'static str {
        let ConnectorRun { fixture: Fixture { node, .. }, name, .. } = self;
        let has_failed = async || node.state(name, Some(0)).await["state"] == "FAILED";
        let is_done = async || has_failed().await || self.has_processed_all().await;
        assert!(
            holds_within(self.records.timeout(), is_done).await,
            "{name} has neither failed nor processed all records"
        );
        if has_failed().await {
            return "FAILED";
        }
        // The status is written asynchronously, so it may not be RUNNING yet.
        node.wait_for_state(name, Some(0), "RUNNING").await;
        "keeps running"
    }

    /// Returns whether a sink has committed all records, or a source has written every record to its topic or the dead
    /// letter queue.
    async fn has_processed_all(&self) -> bool {
        let ConnectorRun { fixture: Fixture { setup, .. }, records, name, queue, .. } = self;
        if self.step.0.is_sink() {
            let (group, partition) = (format!("connect-{name}"), [TopicPartition::new(&*records.topic, 0)]);
            let committed = setup.backend().committed_offsets().committed(&group, &partition).await.unwrap();
            return committed == [Some(records.count)];
        }
        setup.count(&own_topic(name)).await + setup.count(queue).await == records.count
    }

    /// Returns the offsets that a sink received, or the sequence numbers that a source wrote.
    async fn delivered_offsets(&self) -> Vec<Range<i64>> {
        if self.step.0.is_sink() {
            return faulty::received_offsets(&self.name);
        }
        let values = self.fixture.setup.values(&own_topic(&self.name)).await;
        let mut numbers: Vec<i64> = values.iter().flatten().map(|value| sequence_number(value)).collect();
        numbers.sort_unstable();
        table::ranges(numbers)
    }

    /// Asserts that a dead letter identifies the component that rejected the record and the record's origin.
    fn assert_dead_letter(&self, dead_letter: &ConsumerRecord) {
        let ConnectorRun { step: (component, _, stage, class), records, name, .. } = self;
        let bad = records.bad_offset();
        let found = ["stage", "class.name", "connector.name"].map(|part| header(dead_letter, part));
        assert_eq!(found, [*stage, *class, &**name]);
        if component.is_sink() {
            let (offset, found) = (bad.to_string(), ["topic", "offset"].map(|part| header(dead_letter, part)));
            assert_eq!(found, [&*records.topic, &*offset]);
            let header_and_value = (&*dead_letter.headers[0].0, dead_letter.value.as_deref());
            assert_eq!(header_and_value, ("h", Some(offset.as_bytes())), "the record must be unchanged");
        } else {
            let found = ["topic", "source.offset"].map(|part| header(dead_letter, part));
            assert_eq!(found, [own_topic(name), format!(r#"{{"seq":{}}}"#, bad + 1)]);
        }
    }

    /// Counts the log lines and error metrics of the connector.
    async fn diagnostics(&self) -> BTreeMap<String, u64> {
        let Body::Other(metrics) = self.fixture.node.get("/metrics").await.body else { panic!("metrics are text") };
        let mut diagnostics = table::error_counters(&metrics, &self.name);
        for line in log::lines(&format!("connector=\"{}\"", self.name)) {
            if !UNRELATED_LOG_MESSAGES.iter().any(|message| line.contains(message)) {
                *diagnostics.entry(table::summarize_log_line(&line)).or_default() += 1;
            }
        }
        diagnostics
    }
}

/// Returns all records in a dead letter queue, or none if the topic does not exist.
async fn read_dead_letters(setup: &Setup, queue: &str) -> Vec<ConsumerRecord> {
    let backend = setup.backend();
    if backend.admin().describe_topic(queue).await.unwrap().is_none() {
        return Vec::new();
    }
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(queue, 0), StartOffset::Beginning)]).unwrap();
    let mut batch = ReadBatch::default();
    reader.read(&mut batch, 100, WAIT_TIMEOUT).await.unwrap();
    batch.records
}

fn header(dead_letter: &ConsumerRecord, name: &str) -> String {
    let name = format!("__connect.errors.{name}");
    let found = dead_letter.headers.iter().find(|(found, _)| **found == *name);
    let value = found.and_then(|(_, value)| value.clone()).unwrap_or_else(|| panic!("{name} is missing"));
    String::from_utf8(value.to_vec()).unwrap()
}

/// Extracts the sequence number from the value of a source record.
fn sequence_number(value: &[u8]) -> i64 {
    let text = String::from_utf8_lossy(value);
    let after = text.split_once("seq").map_or("", |(_, after)| after);
    let digits = after.trim_start_matches(|c: char| !c.is_ascii_digit());
    digits.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap()
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn documentation_matches_bad_record_outcomes() {
    let fixture = Fixture::new().await;
    let mut rows = Vec::new();
    for case in &CASES {
        let (logged, silent) = join(fixture.outcome(case, true), fixture.outcome(case, false)).await;
        rows.push(Row { rejected_by: case.rejected_by, settings: case.settings, logged, silent });
    }
    let mut stages: Vec<_> = SINK_CHAIN.iter().chain(PUT).map(|(_, _, stage, _)| *stage).collect();
    stages.dedup();
    let headers = table::headers(&fixture.example_headers().await, &stages);
    fixture.node.stop().await;
    // In-memory clusters are kept until the process exits, so free the memory for other tests.
    fixture.setup.backend().admin().delete_topic(&fixture.large_input.topic).await.unwrap();
    assert_generated("docs/reference/error-handling.md", "bad-records", &table::outcomes(&rows));
    assert_generated("docs/internals/test-matrices.md", "bad-record-diagnostics", &table::diagnostics(&rows));
    assert_generated("docs/reference/error-handling.md", "bad-record-headers", &headers);
}

/// The worker must create the topic itself. Brokers may have automatic topic creation disabled, and if it is enabled
/// they would create the topic with their own defaults.
#[tokio::test]
async fn dead_letter_topic_is_created_before_first_bad_record() {
    let setup = Setup::memory();
    let (node, records) = (setup.start().await, Records::write(&setup, 1).await);
    let (name, queue) = (unique("sink"), unique("letters"));
    let settings = [
        ("connector.class", faulty::SINK),
        ("topics", &*records.topic),
        ("errors.deadletterqueue.topic.name", &*queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    node.create(&name, &settings).await;
    let admin = setup.backend().admin();
    node.until("the dead letter topic exists", async || admin.describe_topic(&queue).await.unwrap().is_some()).await;
    node.stop().await;
}
