//! Tests that no record is lost when a dead letter queue replay is killed before or after any of its steps. After the
//! next replay, every record must be either written or still pending in the queue.
//!
//! A failpoint is a named place in the code where a test can inject a fault.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Output;

use connect_backend::{ProducerRecord, TopicPartition};
use connect_failpoints::Failpoint;
use connect_test_size::subset;
use futures_util::{StreamExt, stream};

use super::transfer::COMMIT_MS;
use crate::support::node::{Setup, lines};
use crate::support::process::Worker;
use crate::support::unique;

/// Number of concurrent replays.
const CONCURRENCY: usize = 3;
/// Number of records, all of which are invalid JSON.
const RECORDS: usize = 30;
/// Number of failpoints tested in the default run, once with the cause of the errors fixed and once without.
const DEFAULT_FAILPOINT_COUNT: usize = 1;
/// The steps of a replay whose records succeed.
const SUCCESS_STEPS: &[Failpoint] = &[
    Failpoint::SinkPut,
    Failpoint::SinkPutDone,
    Failpoint::SinkFlush,
    Failpoint::SinkFlushed,
    Failpoint::SinkCommit,
    Failpoint::SinkCommitted,
];
/// The steps of a replay whose records fail again.
const FAILURE_STEPS: &[Failpoint] = &[
    Failpoint::DeadLetterWrite,
    Failpoint::DeadLetterSent,
    Failpoint::DeadLetterWritten,
    Failpoint::SinkCommit,
    Failpoint::SinkCommitted,
];
const REJECTING_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const ACCEPTING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

fn text(number: usize) -> String {
    format!("bad{number}")
}

/// A sink that has sent all records of its topic to the dead letter queue, and its stopped worker.
struct Case {
    setup: Setup,
    worker: Worker,
    sink: String,
    topic: String,
    queue: String,
    file: PathBuf,
}

impl Case {
    /// Fills the dead letter queue, then configures `converter` as the value converter that the replay will use.
    async fn new(converter: &str) -> Case {
        let setup = Setup::kafka().await;
        let (sink, topic, queue) = (unique("texts"), unique("texts"), unique("bad-texts"));
        setup.create_topic(&topic, 1).await;
        let record = |number| ProducerRecord::keyed(topic.clone(), "key", Some(text(number).into()));
        setup.write(&(0..RECORDS).map(record).collect::<Vec<_>>()).await;
        let mut worker = Worker::new(&setup.bootstrap, &[("offset.flush.interval.ms", COMMIT_MS)]);
        let file = worker.directory().join("output");
        worker.start();
        worker.ready().await;
        let mut case = Case { setup, worker, sink, topic, queue, file };
        case.put_sink(REJECTING_CONVERTER).await;
        let group = format!("connect-{}", case.sink);
        let all_rejected = async || case.committed(&group, &case.topic).await == RECORDS;
        case.worker.eventually("all records are in the queue", all_rejected).await;
        case.put_sink(converter).await;
        assert_eq!(case.worker.terminate().await.code(), Some(0), "{}", case.worker.log_tail());
        case
    }

    async fn put_sink(&self, converter: &str) {
        let file = self.file.display().to_string();
        let config = [
            ("connector.class", "FileStreamSink"),
            ("file", &*file),
            ("topics", &*self.topic),
            ("value.converter", converter),
            ("value.converter.schemas.enable", "false"),
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", &*self.queue),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
            ("errors.deadletterqueue.context.headers.enable", "true"),
        ];
        self.worker.put_config(&self.sink, &config).await;
    }

    async fn committed(&self, group: &str, topic: &str) -> usize {
        let committed = self.setup.backend().committed_offsets();
        let found = committed.committed(group, &[TopicPartition::new(topic, 0)]).await;
        found.ok().and_then(|offsets| offsets[0]).unwrap_or(0) as usize
    }

    async fn replay(&self) -> Output {
        self.worker.run_command(&["dlq", "replay", "--connector", &self.sink]).await
    }

    /// Returns the records that the next replay would process.
    async fn pending_records(&self) -> BTreeSet<String> {
        let replayed = self.committed(&format!("connect-{}-dlq-replay", self.sink), &self.queue).await;
        let dead_letters = self.setup.values(&self.queue).await;
        dead_letters[replayed..].iter().flatten().map(|value| String::from_utf8_lossy(value).into_owned()).collect()
    }
}

async fn run_round(converter: &str, failpoint: Failpoint) {
    let mut case = Case::new(converter).await;
    case.worker.environment = vec![("FAILPOINTS", format!("{}=return", failpoint.name()))];
    let killed = case.replay().await;
    assert_eq!(killed.status.signal(), Some(9), "{}: {killed:?}", failpoint.name());
    case.worker.environment.clear();
    let finished = case.replay().await;
    // The killed replay may have left nothing to reject.
    let is_rejected = converter != ACCEPTING_CONVERTER && finished.status.code() == Some(3);
    assert!(finished.status.success() || is_rejected, "{}: {finished:?}", failpoint.name());
    let found = if converter == ACCEPTING_CONVERTER {
        lines(&case.file).into_iter().collect()
    } else {
        case.pending_records().await
    };
    let missing: Vec<String> = (0..RECORDS).map(text).filter(|text| !found.contains(text)).collect();
    assert!(missing.is_empty(), "{converter} at {}: lost records {missing:?}", failpoint.name());
    println!("replay with {converter} killed at {}: none of {RECORDS} records lost", failpoint.name());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn record_is_written_or_stays_in_dlq_when_replay_is_killed() {
    let cases = [(ACCEPTING_CONVERTER, SUCCESS_STEPS), (REJECTING_CONVERTER, FAILURE_STEPS)];
    let selected_cases = cases.into_iter().flat_map(|(converter, failpoints)| {
        subset(failpoints.iter().copied(), DEFAULT_FAILPOINT_COUNT)
            .into_iter()
            .map(move |failpoint| (converter, failpoint))
    });
    let runs = selected_cases.map(|(converter, failpoint)| run_round(converter, failpoint));
    stream::iter(runs).buffer_unordered(CONCURRENCY).collect::<()>().await;
}
