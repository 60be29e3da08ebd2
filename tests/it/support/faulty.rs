//! Provides test plugins that fail on demand. The source reads from a simulated upstream system, which prunes
//! (permanently deletes) records once they are committed.
//!
//! Every plugin accepts these settings:
//!
//! * `fault.phase`: the phase (plugin callback) that fails, such as `poll`, `put` or `connector.start`.
//! * `fault.kind`: `panic`, `error`, `retriable`, `data`, `block` (wait forever), `spin` (busy-loop forever) or `slow`.
//! * `fault.slow.ms`: the duration of a slow call, 100 by default.
//! * `fault.after`: the number of calls that succeed before the first fault.
//! * `fault.times`: the number of faults after which calls succeed again.
//! * `fault.task`: restricts the fault to one task.
//! * `fault.also`: a second, unconditional fault, written as `phase=kind`.
//!
//! Calls are counted per phase and connector name (or `fault.key` if there is no `name`). The counts persist across
//! restarts, so `fault.times=1` means once in total and not once per run.
//!
//! Classes with `Blocking` in their name return true from `blocking()`. On a `block` fault, they park their thread,
//! and other connectors and tasks return a pending future. A parked or spinning thread continues after [`release`].
//!
//! `config` and `initialize` run before the settings are available. Faults in them are called early faults, and are
//! selected by class; see [`early_class`].

mod converters;
mod early;
mod fault;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use connect_api::sink::Offsets;
use connect_api::{
    ConfigDef, ConfigValue, ConnectError, Connector, ConnectorContext, FieldMap, Header, Props, Record, RecordMetadata,
    Result, SchemaAndValue, SinkConnector, SinkRecord, SinkTask, SinkTaskContext, SourceConnector, SourcePartition,
    SourceRecord, SourceTask, SourceTaskContext, TopicPartition, Value, async_trait,
};
use connect_node::plugins::{Plugin, PluginKind};

use converters::{FaultyConverter, FaultyHeaderConverter, FaultyPredicate, FaultyTransformation};
use early::NO_EARLY_FAULT;
pub use early::early_class;
use fault::Fault;
pub use fault::{FaultKind, calls, live_instances, release, returned};

pub const SOURCE: &str = "test.FaultySourceConnector";
pub const BLOCKING_SOURCE: &str = "test.FaultyBlockingSourceConnector";
pub const SINK: &str = "test.FaultySinkConnector";
pub const BLOCKING_SINK: &str = "test.FaultyBlockingSinkConnector";
pub const TRANSFORMATION: &str = "test.FaultyTransformation";
pub const PREDICATE: &str = "test.FaultyPredicate";
pub const CONVERTER: &str = "test.FaultyConverter";
pub const HEADER_CONVERTER: &str = "test.FaultyHeaderConverter";

/// Larger than a producer's default maximum record size.
const TOO_LARGE_BYTES: usize = 2 << 20;

/// Returns all test plugins, to be registered in addition to the built-in ones.
pub fn plugins() -> Vec<Plugin> {
    let configurable = vec![
        plugin(
            SOURCE,
            Some("test.FaultySourceTask"),
            PluginKind::Source(
                || Box::new(FaultyConnector::<false, NO_EARLY_FAULT>::default()),
                || Box::new(FaultySourceTask::<false, NO_EARLY_FAULT>::default()),
            ),
        ),
        plugin(
            BLOCKING_SOURCE,
            Some("test.FaultyBlockingSourceTask"),
            PluginKind::Source(
                || Box::new(FaultyConnector::<true, NO_EARLY_FAULT>::default()),
                || Box::new(FaultySourceTask::<true, NO_EARLY_FAULT>::default()),
            ),
        ),
        plugin(
            SINK,
            Some("test.FaultySinkTask"),
            PluginKind::Sink(
                || Box::new(FaultyConnector::<false, NO_EARLY_FAULT>::default()),
                || Box::new(FaultySinkTask::<false, NO_EARLY_FAULT>::default()),
            ),
        ),
        plugin(
            BLOCKING_SINK,
            Some("test.FaultyBlockingSinkTask"),
            PluginKind::Sink(
                || Box::new(FaultyConnector::<true, NO_EARLY_FAULT>::default()),
                || Box::new(FaultySinkTask::<true, NO_EARLY_FAULT>::default()),
            ),
        ),
        plugin(TRANSFORMATION, None, PluginKind::Transformation(|| Box::new(FaultyTransformation::default()))),
        plugin(PREDICATE, None, PluginKind::Predicate(|| Box::new(FaultyPredicate::default()))),
        plugin(CONVERTER, None, PluginKind::Converter(|| Box::new(FaultyConverter::default()))),
        plugin(HEADER_CONVERTER, None, PluginKind::HeaderConverter(|| Box::new(FaultyHeaderConverter::default()))),
    ];
    configurable.into_iter().chain(early::plugins()).collect()
}

fn plugin(class: &'static str, task_class: Option<&'static str>, kind: PluginKind) -> Plugin {
    Plugin { class, task_class, version: "1.0-test", kind }
}

/// The first unpruned record of each upstream, by connector and task.
static UPSTREAMS: LazyLock<Mutex<HashMap<String, i64>>> = LazyLock::new(Mutex::default);
/// The records received by sinks, by connector.
static RECEIVED_RECORDS: LazyLock<Mutex<HashMap<String, Vec<ReceivedRecord>>>> = LazyLock::new(Mutex::default);
/// The offsets received by sinks with `sink.offsets.only`, by connector.
static RECEIVED_OFFSETS: LazyLock<Mutex<HashMap<String, Vec<Range<i64>>>>> = LazyLock::new(Mutex::default);

/// Locks a mutex and ignores poisoning, so that an injected panic does not break other tests. This is safe because
/// every update under these locks is a single step.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A record that a sink received in `put`.
#[derive(Debug, Clone, PartialEq)]
pub struct ReceivedRecord {
    pub partition: TopicPartition,
    pub offset: i64,
    pub value: Value,
}

/// Returns the records that a sink connector's tasks have received, in arrival order.
pub fn received_records(name: &str) -> Vec<ReceivedRecord> {
    lock(&RECEIVED_RECORDS).get(name).cloned().unwrap_or_default()
}

/// Returns the offsets that the tasks of a sink connector with `sink.offsets.only` have received, in arrival order.
pub fn received_offsets(name: &str) -> Vec<Range<i64>> {
    lock(&RECEIVED_OFFSETS).get(name).cloned().unwrap_or_default()
}

/// Appends numbers to a list of ranges. Consecutive numbers extend the last range, so millions of them need little
/// memory.
pub fn extend_ranges(ranges: &mut Vec<Range<i64>>, numbers: impl IntoIterator<Item = i64>) {
    for number in numbers {
        match ranges.last_mut() {
            Some(last) if last.end == number => last.end += 1,
            _ => ranges.push(number..number + 1),
        }
    }
}

fn string_setting(props: &Props, name: &str, default: &str) -> String {
    props.get(name).map_or(default, |text| text.trim()).to_owned()
}

fn number_setting<T: std::str::FromStr>(props: &Props, name: &str, default: T) -> Result<T> {
    match props.get(name) {
        None => Ok(default),
        Some(text) => {
            text.trim().parse().map_err(|_| ConnectError::config(format!("invalid value '{text}' for {name}")))
        }
    }
}

/// A source or sink connector. Each task gets the connector's settings plus `task.id`. There are `tasks.max` tasks,
/// unless the `tasks` setting forces another number, which may be higher. Phases: `connector.validate` (only panic,
/// block and slow), `connector.start`, `connector.task_configs`, `connector.stop`.
#[derive(Default)]
pub struct FaultyConnector<const BLOCKING: bool, const EARLY: usize> {
    props: Props,
    fault: Fault,
}

#[async_trait]
impl<const BLOCKING: bool, const EARLY: usize> Connector for FaultyConnector<BLOCKING, EARLY> {
    fn config(&self) -> ConfigDef {
        let is_sink = false;
        // `config` cannot return an error.
        drop(early::fault::<EARLY>("config", is_sink).enter_sync("config"));
        ConfigDef::new()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        // Invalid fault settings are reported by `start`.
        if let Ok(fault) = Fault::from_props(props) {
            drop(fault.enter_sync("connector.validate"));
        }
        self.config().validate(props)
    }

    fn blocking(&self) -> bool {
        BLOCKING
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        self.fault = Fault::from_props(&props)?;
        self.props = props;
        self.fault.enter::<BLOCKING>("connector.start").await
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        self.fault.enter::<BLOCKING>("connector.task_configs").await?;
        let tasks = number_setting(&self.props, "tasks", tasks_max)?;
        let with_id = |task: usize| {
            let mut props = self.props.clone();
            props.insert("task.id".to_owned(), task.to_string());
            props
        };
        Ok((0..tasks).map(with_id).collect())
    }

    async fn stop(&mut self) -> Result<()> {
        self.fault.enter::<BLOCKING>("connector.stop").await
    }
}

impl<const BLOCKING: bool, const EARLY: usize> SourceConnector for FaultyConnector<BLOCKING, EARLY> {}
impl<const BLOCKING: bool, const EARLY: usize> SinkConnector for FaultyConnector<BLOCKING, EARLY> {}

/// The numbered records of one task. Records before the committed position are deleted permanently.
#[derive(Default)]
struct Upstream {
    key: String,
    /// If `upstream.dir` is set, the position is stored in this file and survives process restarts.
    file: Option<PathBuf>,
}

impl Upstream {
    fn new(props: &Props, key: String) -> Upstream {
        let file = props.get("upstream.dir").map(|dir| PathBuf::from(dir).join(key.replace('/', "-")));
        Upstream { key, file }
    }

    /// Returns the first record that can still be read.
    fn first(&self) -> Result<i64> {
        let Some(file) = &self.file else { return Ok(lock(&UPSTREAMS).get(&self.key).copied().unwrap_or(0)) };
        match std::fs::read_to_string(file) {
            Ok(text) => text.parse().map_err(|_| ConnectError::fatal(format!("invalid upstream position '{text}'"))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(ConnectError::fatal("cannot read the upstream position").caused_by(error)),
        }
    }

    /// Deletes all records before `first`.
    fn prune(&self, first: i64) -> Result<()> {
        let first = first.max(self.first()?);
        let Some(file) = &self.file else {
            lock(&UPSTREAMS).insert(self.key.clone(), first);
            return Ok(());
        };
        // Write and rename, so that a kill leaves either the old or the new position.
        let temp_file = file.with_extension("new");
        std::fs::write(&temp_file, first.to_string())
            .and_then(|()| std::fs::rename(&temp_file, file))
            .map_err(|error| ConnectError::fatal("cannot write the upstream position").caused_by(error))
    }
}

/// A source task that emits `{task, seq}` records to `topic` (default `faulty`), in batches of `source.batch` (default
/// 10), up to `source.total` records and at most `source.rate` per second.
///
/// The source partition is `{task}`, and the source offset `{seq}` is the number of the next record. On `commit`, the
/// upstream prunes the records that `commit_record` has seen. `source.header` adds a header to each record,
/// `source.unstorable` makes the offset impossible to serialize, and `source.large` selects a record that is too large
/// for Kafka.
///
/// Phases: `start`, `poll`, `commit`, `commit_record`, `stop`.
#[derive(Default)]
pub struct FaultySourceTask<const BLOCKING: bool, const EARLY: usize> {
    fault: Fault,
    context: Option<SourceTaskContext>,
    upstream: Upstream,
    topic: String,
    task: i32,
    partition: SourcePartition,
    next_seq: i64,
    total: i64,
    batch_size: i64,
    /// The rate limit in records per second, with the start time and the first sequence number.
    rate: Option<(f64, Instant, i64)>,
    committed: i64,
    /// An extra value to include in each source offset.
    extra_offset_value: Option<Value>,
    adds_header: bool,
    /// The sequence number of the oversized record, or -1 for none.
    oversized_seq: i64,
}

#[async_trait]
impl<const BLOCKING: bool, const EARLY: usize> SourceTask for FaultySourceTask<BLOCKING, EARLY> {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    fn blocking(&self) -> bool {
        BLOCKING
    }

    fn wants_commit_record(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        let is_sink = false;
        early::fault::<EARLY>("initialize", is_sink).enter::<BLOCKING>("initialize").await
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        self.fault = Fault::from_props(&props)?;
        self.fault.enter::<BLOCKING>("start").await?;
        self.task = number_setting(&props, "task.id", 0)?;
        self.topic = string_setting(&props, "topic", "faulty");
        self.extra_offset_value = props.contains_key("source.unstorable").then(|| Value::Date(1));
        self.adds_header = props.contains_key("source.header");
        self.oversized_seq = number_setting(&props, "source.large", -1)?;
        self.total = number_setting(&props, "source.total", i64::MAX)?;
        self.batch_size = number_setting(&props, "source.batch", 10)?;
        self.partition = Arc::new(FieldMap::new().with("task", self.task));
        self.upstream = Upstream::new(&props, format!("{}/{}", self.fault.key, self.task));
        let context = self.context.as_ref().ok_or_else(|| ConnectError::fatal("start was called before initialize"))?;
        let offset = context.offset_storage_reader().offset(&self.partition).await?;
        let stored_seq = offset.and_then(|offset| offset.get("seq").and_then(Value::as_i64)).unwrap_or(0);
        // Pruned records cannot be read again, so a premature commit shows up as a gap at the sink.
        self.next_seq = stored_seq.max(self.upstream.first()?);
        self.committed = self.next_seq;
        if let Some(rate) = props.get("source.rate") {
            let rate: f64 =
                rate.parse().map_err(|_| ConnectError::config(format!("invalid value '{rate}' for source.rate")))?;
            self.rate = Some((rate, Instant::now(), self.next_seq));
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.fault.enter::<BLOCKING>("poll").await?;
        let rate_limit_end = match self.rate {
            Some((rate, since, first)) => first + (since.elapsed().as_secs_f64() * rate) as i64,
            None => i64::MAX,
        };
        let end = self.next_seq.saturating_add(self.batch_size).min(self.total).min(rate_limit_end).max(self.next_seq);
        let records = (self.next_seq..end).map(|seq| self.record(seq)).collect();
        self.next_seq = end;
        Ok(records)
    }

    async fn commit(&mut self) -> Result<()> {
        self.fault.enter::<BLOCKING>("commit").await?;
        self.upstream.prune(self.committed)
    }

    async fn commit_record(&mut self, record: &SourceRecord, _metadata: Option<RecordMetadata>) -> Result<()> {
        self.fault.enter::<BLOCKING>("commit_record").await?;
        let seq = record.source_offset.get("seq").and_then(Value::as_i64).unwrap_or(0);
        self.committed = self.committed.max(seq);
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.fault.enter::<BLOCKING>("stop").await
    }
}

impl<const BLOCKING: bool, const EARLY: usize> FaultySourceTask<BLOCKING, EARLY> {
    fn record(&self, seq: i64) -> SourceRecord {
        let mut value = vec![(Value::text("task"), Value::Int32(self.task)), (Value::text("seq"), Value::Int64(seq))];
        if seq == self.oversized_seq {
            value.push((Value::text("large"), Value::text("x".repeat(TOO_LARGE_BYTES))));
        }
        let mut record = Record::new(self.topic.as_str(), SchemaAndValue::new(None, value));
        if self.adds_header {
            record.headers.push(Header { key: "task".into(), value: SchemaAndValue::new(None, self.task) });
        }
        let offset = FieldMap::new().with("seq", seq + 1);
        let offset = self.extra_offset_value.iter().fold(offset, |offset, extra| offset.with("beside", extra.clone()));
        SourceRecord { source_partition: self.partition.clone(), source_offset: Arc::new(offset), record }
    }
}

/// A sink task that stores the records that it receives; see [`received_records`], or [`received_offsets`] if
/// `sink.offsets.only` is set. With `sink.dir`, it also appends each value as a line to the file NAME-TASK in that
/// directory, which survives a kill.
///
/// A record whose offset equals `sink.reports` or is a multiple of `sink.reports.every` goes to the errant record
/// reporter instead. `put` fails, and stores nothing, if its batch has an offset that equals `sink.fails` or is a
/// multiple of `sink.fails.every`.
///
/// Phases: `start`, `open`, `put`, `flush`, `pre_commit`, `close`, `stop`.
#[derive(Default)]
pub struct FaultySinkTask<const BLOCKING: bool, const EARLY: usize> {
    fault: Fault,
    file: Option<PathBuf>,
    context: SinkTaskContext,
    reported_offset: Option<i64>,
    report_every: Option<i64>,
    failing_offset: Option<i64>,
    fail_every: Option<i64>,
    /// Whether to store only the offsets.
    offsets_only: bool,
    /// `sink.holds.while`: `pre_commit` confirms nothing while this file exists.
    hold_file: Option<PathBuf>,
}

impl<const BLOCKING: bool, const EARLY: usize> FaultySinkTask<BLOCKING, EARLY> {
    fn should_report(&self, offset: i64) -> bool {
        Some(offset) == self.reported_offset || self.report_every.is_some_and(|every| offset % every == 0)
    }

    fn should_fail(&self, offset: i64) -> bool {
        Some(offset) == self.failing_offset || self.fail_every.is_some_and(|every| offset % every == 0)
    }

    fn store_received(&self, records: &[&SinkRecord]) {
        let key = self.fault.key.clone();
        if self.offsets_only {
            let offsets = records.iter().map(|record| record.original_offset);
            return extend_ranges(lock(&RECEIVED_OFFSETS).entry(key).or_default(), offsets);
        }
        let received_records = records.iter().map(|record| ReceivedRecord {
            partition: record.original.clone(),
            offset: record.original_offset,
            value: record.value.value.clone(),
        });
        lock(&RECEIVED_RECORDS).entry(key).or_default().extend(received_records);
    }
}

#[async_trait]
impl<const BLOCKING: bool, const EARLY: usize> SinkTask for FaultySinkTask<BLOCKING, EARLY> {
    fn blocking(&self) -> bool {
        BLOCKING
    }

    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        let is_sink = true;
        early::fault::<EARLY>("initialize", is_sink).enter::<BLOCKING>("initialize").await
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        self.fault = Fault::from_props(&props)?;
        let offset = |name: &str| props.contains_key(name).then(|| number_setting(&props, name, 0)).transpose();
        self.reported_offset = offset("sink.reports")?;
        self.report_every = offset("sink.reports.every")?;
        self.failing_offset = offset("sink.fails")?;
        self.fail_every = offset("sink.fails.every")?;
        self.hold_file = props.get("sink.holds.while").map(PathBuf::from);
        self.offsets_only = props.contains_key("sink.offsets.only");
        let task = string_setting(&props, "task.id", "0");
        self.file = props.get("sink.dir").map(|dir| PathBuf::from(dir).join(format!("{}-{task}", self.fault.key)));
        self.fault.enter::<BLOCKING>("start").await
    }

    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.fault.enter::<BLOCKING>("open").await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.fault.enter::<BLOCKING>("put").await?;
        if records.iter().any(|record| self.should_fail(record.original_offset)) {
            return Err(ConnectError::data("put fails on purpose"));
        }
        let (errant, records): (Vec<_>, Vec<_>) =
            records.iter().partition(|record| self.should_report(record.original_offset));
        for record in errant {
            let reporter =
                self.context.errant_record_reporter().expect("the connector should have error reporting configured");
            reporter.report(record, ConnectError::data("the sink fails on purpose"))?;
        }
        if let Some(file) = &self.file {
            let lines: String = records.iter().map(|record| format!("{}\n", to_line(&record.value.value))).collect();
            append(file, &lines)
                .map_err(|error| ConnectError::fatal("cannot append to the sink file").caused_by(error))?;
        }
        self.store_received(&records);
        Ok(())
    }

    async fn flush(&mut self, _offsets: &Offsets) -> Result<()> {
        self.fault.enter::<BLOCKING>("flush").await
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        self.fault.enter::<BLOCKING>("pre_commit").await?;
        self.flush(offsets).await?;

        let is_holding = self.hold_file.as_ref().is_some_and(|file| file.exists());
        Ok(if is_holding { Offsets::new() } else { offsets.clone() })
    }

    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.fault.enter::<BLOCKING>("close").await
    }

    async fn stop(&mut self) -> Result<()> {
        self.fault.enter::<BLOCKING>("stop").await
    }
}

fn append(file: &PathBuf, lines: &str) -> std::io::Result<()> {
    use std::io::Write;
    std::fs::OpenOptions::new().create(true).append(true).open(file)?.write_all(lines.as_bytes())
}

/// Formats a value as one line: strings unchanged, and maps as space-separated `name=value` pairs sorted by name.
fn to_line(value: &Value) -> String {
    match value {
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Map(entries) => {
            let sorted: BTreeMap<String, String> =
                entries.iter().map(|(name, value)| (to_line(name), to_line(value))).collect();
            let fields: Vec<String> = sorted.iter().map(|(name, value)| format!("{name}={value}")).collect();
            fields.join(" ")
        }
        other => other.as_i64().map_or_else(|| format!("{other:?}"), |number| number.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use connect_api::{Converter, OffsetStorageReader, SourceOffset, Transformation};

    use super::*;

    fn props(settings: &[(&str, &str)]) -> Props {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// An offset store that returns the same position for every partition.
    struct FixedOffsetStore(Option<i64>);

    #[async_trait]
    impl OffsetStorageReader for FixedOffsetStore {
        async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
            let offset = self.0.map(|seq| Arc::new(FieldMap::new().with("seq", seq)));
            Ok(vec![offset; partitions.len()])
        }
    }

    async fn start_source_task(
        settings: &[(&str, &str)],
        stored_offset: Option<i64>,
    ) -> Result<FaultySourceTask<false, NO_EARLY_FAULT>> {
        let mut task = FaultySourceTask::<false, NO_EARLY_FAULT>::default();
        task.initialize(SourceTaskContext::new(Arc::new(FixedOffsetStore(stored_offset)))).await?;
        task.start(props(settings)).await?;
        Ok(task)
    }

    fn value_lines(records: &[SourceRecord]) -> Vec<String> {
        records.iter().map(|record| to_line(&record.value.value)).collect()
    }

    #[tokio::test]
    async fn upstream_prunes_only_committed_records() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().to_str().unwrap();
        for settings in [
            &[("name", "forgets"), ("source.batch", "2"), ("source.total", "3")][..],
            &[("name", "forgets2"), ("source.batch", "2"), ("source.total", "3"), ("upstream.dir", directory)],
        ] {
            let mut task = start_source_task(settings, None).await.unwrap();
            let records = task.poll().await.unwrap();
            assert_eq!(value_lines(&records), ["seq=0 task=0", "seq=1 task=0"]);
            task.commit_record(&records[0], None).await.unwrap();
            let mut restarted = start_source_task(settings, None).await.unwrap();
            assert_eq!(value_lines(&restarted.poll().await.unwrap()), ["seq=0 task=0", "seq=1 task=0"]);
            task.commit().await.unwrap();
            let mut restarted = start_source_task(settings, None).await.unwrap();
            assert_eq!(value_lines(&restarted.poll().await.unwrap()), ["seq=1 task=0", "seq=2 task=0"]);
            assert!(restarted.poll().await.unwrap().is_empty());
            let mut resumed = start_source_task(settings, Some(2)).await.unwrap();
            assert_eq!(value_lines(&resumed.poll().await.unwrap()), ["seq=2 task=0"]);
        }
    }

    #[tokio::test]
    async fn fault_counts_persist_across_restarts() {
        let settings = &[
            ("name", "faults"),
            ("fault.phase", "poll"),
            ("fault.kind", "retriable"),
            ("fault.after", "1"),
            ("fault.times", "2"),
        ];
        let mut task = start_source_task(settings, None).await.unwrap();
        assert!(task.poll().await.is_ok());
        assert!(task.poll().await.unwrap_err().is_retriable());
        let mut task = start_source_task(settings, None).await.unwrap();
        assert!(task.poll().await.unwrap_err().is_retriable());
        assert!(task.poll().await.is_ok());
        assert_eq!(calls("faults", "poll"), 4);
        assert_eq!(calls("faults", "start"), 2);
    }

    #[tokio::test]
    async fn faults_can_be_restricted_to_a_task() {
        let start_task = |task| {
            let settings = props(&[("name", "one"), ("fault.phase", "start"), ("fault.task", "1"), ("task.id", task)]);
            async move { FaultySinkTask::<false, NO_EARLY_FAULT>::default().start(settings).await }
        };
        assert!(start_task("0").await.is_ok());
        assert!(start_task("1").await.is_err());
    }

    #[tokio::test]
    async fn slow_call_returns_and_blocked_call_does_not() {
        let slow = &[("name", "slow"), ("fault.phase", "poll"), ("fault.kind", "slow"), ("fault.slow.ms", "20")];
        let mut task = start_source_task(slow, None).await.unwrap();
        let started_at = Instant::now();
        assert_eq!(task.poll().await.unwrap().len(), 10);
        assert!(started_at.elapsed() >= Duration::from_millis(20));
        let block = &[("name", "block"), ("fault.phase", "poll"), ("fault.kind", "block")];
        let mut task = start_source_task(block, None).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(20), task.poll()).await.is_err());
    }

    #[tokio::test]
    async fn sink_stores_received_records() {
        let directory = tempfile::tempdir().unwrap();
        let mut task = FaultySinkTask::<true, NO_EARLY_FAULT>::default();
        let settings = [("name", "sinks"), ("sink.dir", directory.path().to_str().unwrap())];
        task.initialize(SinkTaskContext::default()).await.unwrap();
        task.start(props(&settings)).await.unwrap();
        let original = TopicPartition::new("t", 3);
        let record = SinkRecord {
            record: Record::new("renamed", SchemaAndValue::new(None, "x")),
            timestamp_type: connect_api::TimestampType::CreateTime,
            original: original.clone(),
            original_offset: 7,
        };
        task.put(&[record.clone(), record]).await.unwrap();
        let one = ReceivedRecord { partition: original, offset: 7, value: "x".into() };
        assert_eq!(received_records("sinks"), [one.clone(), one]);
        assert_eq!(std::fs::read_to_string(directory.path().join("sinks-0")).unwrap(), "x\nx\n");
    }

    #[test]
    fn consecutive_numbers_form_one_range() {
        let mut ranges = Vec::new();
        extend_ranges(&mut ranges, [0, 1, 2, 4]);
        extend_ranges(&mut ranges, [5, 5, 3]);
        assert_eq!(ranges, [0..3, 4..6, 5..6, 3..4]);
    }

    #[test]
    fn converters_and_transformations_panic_on_demand() {
        let settings = props(&[("fault.key", "c"), ("fault.phase", "to_connect_data"), ("fault.kind", "panic")]);
        let mut converter = FaultyConverter::default();
        converter.configure(&settings, false).unwrap();
        assert!(converter.from_connect_data("t", &[], None, &"x".into()).is_ok());
        let call = std::panic::AssertUnwindSafe(|| converter.to_connect_data("t", &[], None));
        assert!(std::panic::catch_unwind(call).is_err());
        let mut transformation = FaultyTransformation::default();
        transformation.configure(&props(&[("fault.key", "x"), ("fault.phase", "apply")])).unwrap();
        assert!(transformation.apply(Record::new("t", SchemaAndValue::NULL)).is_err());
    }

    #[test]
    fn all_classes_are_listed() {
        let classes: Vec<&str> = plugins().iter().map(|plugin| plugin.class).collect();
        let configurable = &classes[..8];
        let known =
            [SOURCE, BLOCKING_SOURCE, SINK, BLOCKING_SINK, TRANSFORMATION, PREDICATE, CONVERTER, HEADER_CONVERTER];
        assert_eq!(configurable, known);
        assert!(classes.contains(&&*early_class("initialize", true, FaultKind::Spin)), "{classes:?}");
    }
}
