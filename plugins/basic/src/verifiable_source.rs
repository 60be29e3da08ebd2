//! A source connector that produces sequence numbers, for cluster-level tests (Java: `VerifiableSourceConnector` and
//! its task, from Kafka's system tests).
//!
//! Each task counts from 0 and prints every number before sending it, and again once its offset is committed. After a
//! restart it resumes after the last committed number. A test can derive from the output which records must be in the
//! topic. Settings, partitions, offsets, records and output match Java:
//!
//! * `topic` is the target topic. `throughput` is in records per second per task, where a negative value means
//!   unlimited and 0 sends a single record. `complete.record.data` makes the value a struct with the fields of the
//!   output line instead of the number. The connector sets `id` to the task number.
//! * The partition is `{"id": task}` and the offset is `{"seqno": number}`. The key is the task number as INT32, and
//!   the value is the sequence number as INT64.
//! * An output line is `{"task":0,"seqno":17,"time_ms":1700000000000,"name":"source","topic":"numbers"}`. The second
//!   line for a record starts with `"committed":true`.
//!
//! As in Java, the settings are not in the config definition, so invalid values pass validation and fail the tasks.
//! Unlike in Java, records are sent in batches. With `complete.record.data`, Java prints an error instead of the second
//! line, whereas this connector prints the line.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use connect_api::{
    ByteString, ConfigDef, ConnectError, Connector, ConnectorContext, FieldMap, HealthReporter, Plugin, Props, Record,
    RecordMetadata, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SourceConnector, SourcePartition, SourceRecord,
    SourceTask, SourceTaskContext, Struct, Value, async_trait, schema,
};
use tokio::time::Instant;

use super::verifiable_json::{append_line, now_ms, parse_integer, print};

/// The connector's class name in configurations.
pub const CLASS: &str = "org.apache.kafka.connect.tools.VerifiableSourceConnector";
/// The task's class name.
pub const TASK_CLASS: &str = "org.apache.kafka.connect.tools.VerifiableSourceTask";

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::source(
    CLASS,
    || Box::<VerifiableSourceConnector>::default(),
    TASK_CLASS,
    || Box::<VerifiableSourceTask>::default(),
);

const NAME: &str = "name";
const ID: &str = "id";
const TOPIC: &str = "topic";
const THROUGHPUT: &str = "throughput";
const COMPLETE_RECORD_DATA: &str = "complete.record.data";
const SEQNO: &str = "seqno";

/// Maximum number of records in a batch.
const MAX_BATCH: u64 = 500;
/// Minimum wait for more records. A shorter wait would produce batches too small to be worth their overhead.
const MIN_WAIT: Duration = Duration::from_millis(5);
/// The longest wait within one `poll`.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// Once this many bytes of "committed" lines are buffered, they are printed without waiting for the end of the commit.
const MAX_BUFFERED_LINES_BYTES: usize = 256 << 10;

/// The value schema used with `complete.record.data`.
static COMPLETE_RECORD_SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    SchemaBuilder::new_struct()
        .field(NAME, schema::STRING.clone())
        .field("task", schema::INT32.clone())
        .field(TOPIC, schema::STRING.clone())
        .field("time_ms", schema::INT64.clone())
        .field(SEQNO, schema::INT64.clone())
        .build()
});

/// Runs `tasks.max` tasks, each with its own sequence.
#[derive(Default)]
pub struct VerifiableSourceConnector {
    props: Props,
}

#[async_trait]
impl Connector for VerifiableSourceConnector {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        Ok(super::numbered_props(&self.props, ID, tasks_max))
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

impl SourceConnector for VerifiableSourceConnector {}

/// The task that produces and prints the numbers.
#[derive(Default)]
pub struct VerifiableSourceTask {
    context: Option<SourceTaskContext>,
    health: HealthReporter,
    running: Option<TaskState>,
}

struct TaskState {
    name: Value,
    id: Value,
    topic: ByteString,
    partition: SourcePartition,
    complete_record_data: bool,
    /// Records per second.
    throughput: i64,
    started: Instant,
    sent: u64,
    /// The next sequence number.
    seqno: i64,
    /// Buffered "committed" lines that have not been printed yet.
    committed_lines: String,
}

#[async_trait]
impl SourceTask for VerifiableSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    fn wants_commit_record(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.health = context.health().clone();
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let text = |name: &str| {
            let text = props.get(name).map(|text| ByteString::from(text.as_str()));
            text.ok_or_else(|| ConnectError::config(format!("{name} must be set")))
        };
        let (id, throughput): (i32, i64) = (parse_integer(&props, ID)?, parse_integer(&props, THROUGHPUT)?);
        let partition: SourcePartition = Arc::new(FieldMap::new().with(ID, id));
        let context = self.context.as_ref();
        let context = context.ok_or_else(|| ConnectError::fatal("the task was started before it was initialized"))?;
        let seqno = match context.offset_storage_reader().offset(&partition).await? {
            None => 0,
            Some(offset) => {
                let next = offset.get(SEQNO).and_then(Value::as_i64).and_then(|last| last.checked_add(1));
                next.ok_or_else(|| {
                    ConnectError::fatal(format!("the committed offset must contain an integer `{SEQNO}`"))
                })?
            }
        };
        let (name, topic) = (text(NAME)?, text(TOPIC)?);
        tracing::info!(%name, id, %topic, seqno, "counting");
        self.running = Some(TaskState {
            name: name.into(),
            id: id.into(),
            topic,
            partition,
            complete_record_data: props.get(COMPLETE_RECORD_DATA).is_some_and(|text| text.eq_ignore_ascii_case("true")),
            throughput,
            started: Instant::now(),
            sent: 0,
            seqno,
            committed_lines: String::new(),
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let (records, lines) = self.running()?.due_records().await?;
        if records.is_empty() {
            self.health.confirm_caught_up(MAX_WAIT);
        }

        print(lines, &self.health).await?;
        Ok(records)
    }

    /// Returns zero, because `poll` does the waiting.
    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    async fn commit(&mut self) -> Result<()> {
        print(std::mem::take(&mut self.running()?.committed_lines), &self.health).await
    }

    async fn commit_record(&mut self, record: &SourceRecord, _metadata: Option<RecordMetadata>) -> Result<()> {
        let running = self.running()?;
        let seqno = record.source_offset.get(SEQNO).unwrap_or(&Value::Null);
        append_line(
            &mut running.committed_lines,
            &[
                ("committed", &true.into()),
                ("task", &running.id),
                (SEQNO, seqno),
                ("time_ms", &now_ms()),
                (NAME, &running.name),
                (TOPIC, &running.topic.clone().into()),
            ],
        );
        if running.committed_lines.len() < MAX_BUFFERED_LINES_BYTES {
            return Ok(());
        }
        print(std::mem::take(&mut running.committed_lines), &self.health).await
    }

    async fn stop(&mut self) -> Result<()> {
        match self.running.take() {
            Some(running) => print(running.committed_lines, &self.health).await,
            None => Ok(()),
        }
    }
}

impl VerifiableSourceTask {
    fn running(&mut self) -> Result<&mut TaskState> {
        self.running.as_mut().ok_or_else(|| ConnectError::fatal("the task was called before it was started"))
    }
}

impl TaskState {
    /// Returns the records that are due and their output lines, waiting up to [`MAX_WAIT`] for them.
    async fn due_records(&mut self) -> Result<(Vec<SourceRecord>, String)> {
        let mut due_state = due(self.started.elapsed(), self.sent, self.throughput);
        if let Due::In(wait) = due_state {
            tokio::time::sleep(wait).await;
            due_state = due(self.started.elapsed(), self.sent, self.throughput);
        }
        let Due::Now(count) = due_state else { return Ok(Default::default()) };
        let mut lines = String::new();
        let records = (0..count).map(|_| self.next(&mut lines)).collect::<Result<_>>()?;
        Ok((records, lines))
    }

    /// Builds the next record and appends its output line to `lines`.
    fn next(&mut self, lines: &mut String) -> Result<SourceRecord> {
        let (seqno, time, topic) = (Value::Int64(self.seqno), now_ms(), Value::String(self.topic.clone()));
        append_line(
            lines,
            &[("task", &self.id), (SEQNO, &seqno), ("time_ms", &time), (NAME, &self.name), (TOPIC, &topic)],
        );
        let value = if self.complete_record_data {
            let values = vec![self.name.clone(), self.id.clone(), topic, time, seqno.clone()];
            let complete = Struct::from_values(LazyLock::force(&COMPLETE_RECORD_SCHEMA).clone(), values)?;
            SchemaAndValue::new(LazyLock::force(&COMPLETE_RECORD_SCHEMA).clone(), complete)
        } else {
            SchemaAndValue::new(schema::INT64.clone(), seqno.clone())
        };
        let record = SourceRecord {
            source_partition: self.partition.clone(),
            source_offset: Arc::new(FieldMap::new().with(SEQNO, seqno)),
            record: Record {
                key: SchemaAndValue::new(schema::INT32.clone(), self.id.clone()),
                ..Record::new(self.topic.clone(), value)
            },
        };
        self.sent += 1;
        self.seqno = self.seqno.wrapping_add(1);
        Ok(record)
    }
}

/// The number of records that the throughput allows now, or the time to wait.
#[derive(Debug, PartialEq)]
enum Due {
    /// This many records are due, at least one.
    Now(u64),
    /// No record is due yet. Check again after this time.
    In(Duration),
}

/// Applies Java's rule: another record may be sent as long as the average rate since the start does not exceed the
/// throughput.
fn due(elapsed: Duration, sent: u64, throughput: i64) -> Due {
    let Ok(per_second) = u64::try_from(throughput) else { return Due::Now(MAX_BATCH) };
    let allowed = elapsed.as_nanos().saturating_mul(per_second.into()) / Duration::from_secs(1).as_nanos() + 1;
    match u64::try_from(allowed).unwrap_or(u64::MAX).saturating_sub(sent) {
        0 if per_second == 0 => Due::In(MAX_WAIT),
        0 => {
            let next = Duration::try_from_secs_f64(sent as f64 / per_second as f64).unwrap_or(Duration::MAX);
            Due::In(next.saturating_sub(elapsed).clamp(MIN_WAIT, MAX_WAIT))
        }
        count => Due::Now(count.min(MAX_BATCH)),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{OffsetStorageReader, SourceOffset};

    use super::*;

    struct StoredOffset(Option<i64>);

    #[async_trait]
    impl OffsetStorageReader for StoredOffset {
        async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
            assert_eq!(*partitions[0], FieldMap::new().with("id", 3i32));
            let offset = self.0.map(|last| Arc::new(FieldMap::new().with("seqno", last)));
            Ok(vec![offset; partitions.len()])
        }
    }

    fn props(settings: &[(&str, &str)]) -> Props {
        let common = [("name", "source"), ("id", "3"), ("topic", "numbers"), ("throughput", "-1")];
        let all = common.iter().chain(settings);
        all.map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    async fn start_task(stored: Option<i64>, settings: &[(&str, &str)]) -> Result<VerifiableSourceTask> {
        let mut task = VerifiableSourceTask::default();
        task.initialize(SourceTaskContext::new(Arc::new(StoredOffset(stored)))).await?;
        task.start(props(settings)).await?;
        Ok(task)
    }

    #[tokio::test]
    async fn each_task_gets_its_own_id() {
        let mut connector = VerifiableSourceConnector { props: props(&[]) };
        let configs = connector.task_configs(2).await.unwrap();
        assert_eq!(configs.iter().map(|config| &*config["id"]).collect::<Vec<_>>(), ["0", "1"]);
        assert_eq!(configs[1]["topic"], "numbers");
    }

    #[tokio::test]
    async fn records_and_output_match_java() {
        let mut task = start_task(Some(16), &[]).await.unwrap();
        let mut lines = String::new();
        let record = task.running().unwrap().next(&mut lines).unwrap();
        assert_eq!(*record.source_partition, FieldMap::new().with("id", 3i32));
        assert_eq!(*record.source_offset, FieldMap::new().with("seqno", 17i64));
        assert_eq!(record.key, SchemaAndValue::new(schema::INT32.clone(), 3i32));
        assert_eq!(record.value, SchemaAndValue::new(schema::INT64.clone(), 17i64));
        assert_eq!((record.timestamp, record.kafka_partition), (None, None));
        let (front, rest) = lines.split_once(",\"time_ms\":").unwrap();
        assert_eq!(front, r#"{"task":3,"seqno":17"#);
        assert!(rest.ends_with(",\"name\":\"source\",\"topic\":\"numbers\"}\n"), "{rest}");

        task.commit_record(&record, None).await.unwrap();
        let committed_lines = &task.running().unwrap().committed_lines;
        assert!(
            committed_lines.starts_with(r#"{"committed":true,"task":3,"seqno":17,"time_ms":"#),
            "{committed_lines}"
        );
        assert!(committed_lines.ends_with(",\"name\":\"source\",\"topic\":\"numbers\"}\n"), "{committed_lines}");
    }

    #[tokio::test]
    async fn complete_record_data_contains_output_fields() {
        let mut task = start_task(None, &[("complete.record.data", "True")]).await.unwrap();
        let record = task.running().unwrap().next(&mut String::new()).unwrap();
        let Value::Struct(data) = &record.value.value else { panic!("{record:?}") };
        assert_eq!(record.value.schema.as_ref(), Some(data.schema()));
        let names: Vec<&str> = data.schema().fields().iter().map(|field| &*field.name).collect();
        assert_eq!(names, ["name", "task", "topic", "time_ms", "seqno"]);
        assert_eq!(data.get("seqno"), Some(&Value::Int64(0)));
        let mut second = task.running().unwrap().next(&mut String::new()).unwrap();
        assert_eq!(second.source_offset.get("seqno"), Some(&Value::Int64(1)));
        second.record.value = SchemaAndValue::NULL;
        task.commit_record(&second, None).await.unwrap();
        assert!(
            task.running().unwrap().committed_lines.contains("\"seqno\":1,"),
            "the line should contain the sequence number, not the value"
        );
    }

    #[tokio::test]
    async fn invalid_settings_fail_the_task() {
        for settings in [&[("throughput", "fast")][..], &[("id", "")], &[("throughput", "")]] {
            assert!(start_task(None, settings).await.is_err(), "{settings:?}");
        }
        let mut task = VerifiableSourceTask::default();
        task.initialize(SourceTaskContext::new(Arc::new(StoredOffset(None)))).await.unwrap();
        let mut props_without_topic = props(&[]);
        props_without_topic.remove("topic");
        assert_eq!(task.start(props_without_topic).await.unwrap_err().message(), "topic must be set");
        assert!(task.poll().await.is_err());
    }

    #[test]
    fn throughput_is_an_average_since_the_start() {
        for (elapsed, sent, throughput, expected) in [
            (ms(0), 0, 100, Due::Now(1)),
            (ms(0), 1, 100, Due::In(ms(10))),
            (ms(10), 1, 100, Due::Now(1)),
            (ms(1000), 1, 100, Due::Now(100)),
            (ms(60_000), 1, 100, Due::Now(MAX_BATCH)),
            (ms(0), 1, 100_000, Due::In(MIN_WAIT)),
            (ms(0), 1_000_000, 1, Due::In(MAX_WAIT)),
            (ms(0), 0, 0, Due::Now(1)),
            (ms(1_000_000), 1, 0, Due::In(MAX_WAIT)),
            (ms(0), 1_000_000, -1, Due::Now(MAX_BATCH)),
            (ms(0), u64::MAX, 1, Due::In(MAX_WAIT)),
            (Duration::MAX, u64::MAX - 7, i64::MAX, Due::Now(7)),
        ] {
            assert_eq!(due(elapsed, sent, throughput), expected, "{elapsed:?} {sent} {throughput}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn poll_waits_at_low_throughput_and_returns_at_zero() {
        let mut slow = start_task(None, &[("throughput", "10")]).await.unwrap();
        let started_at = Instant::now();
        let mut count = 0;
        while count < 21 {
            count += slow.running().unwrap().due_records().await.unwrap().0.len();
        }
        assert_eq!(count, 21);
        assert!((ms(1990)..=ms(2100)).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
        let mut silent = start_task(None, &[("throughput", "0")]).await.unwrap();
        let silent = silent.running().unwrap();
        assert_eq!(silent.due_records().await.unwrap().0.len(), 1);
        assert_eq!(silent.due_records().await.unwrap().0.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn task_without_due_records_confirms_that_it_is_caught_up() {
        let mut task = start_task(None, &[("throughput", "0")]).await.unwrap();
        task.running().unwrap().due_records().await.unwrap();

        assert!(task.poll().await.unwrap().is_empty());
        assert!(task.health.report().caught_up.is_some());
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }
}
