//! A source connector that reads a file or standard input line by line (Java: `FileStreamSourceConnector` and its
//! task).
//!
//! Each complete line becomes a record with a STRING value, no key and the current time. The source partition is
//! `{"filename": file}`. The offset is `{"position": n}`, where `n` is the byte position after the line terminator,
//! plus private fields that identify the file. `docs/plugins/file-source.md` describes how the task handles changes to
//! the file, and the `follow` module implements that.
//!
//! This connector differs from Java in the following ways. In each case, Java stalls silently, splits lines or sends
//! garbage.
//!
//! * It follows a file that is rotated, truncated or saved by an editor.
//! * It fails the task if the file is unreadable, compressed or not a regular file.
//! * It uses a byte order mark to detect the encoding and strips it from the first line.
//! * It sends an unterminated last line once the file has rested, or when standard input ends.
//! * A line with bytes that are invalid in the encoding is a bad record.
//! * It fails the task if a line is longer than [`MAX_LINE_BYTES`].
//!
//! Java counts characters whereas this connector counts bytes. Positions stored by a Java worker for a file with
//! non-ASCII characters are therefore too small, and some lines are read twice after a migration.

mod charset;
pub(crate) mod checkpoint;
mod code_pages;
mod compressed;
pub(super) mod connection_test;
pub(super) mod follow;
pub(super) mod incidents;
mod invalid_bytes;
pub(super) mod line_batch;
pub(super) mod lines;
pub(crate) mod links;
mod overdue;
mod path_hints;
pub(super) mod reached;
pub(super) mod reader;
mod siblings;
mod stdin;
#[cfg(test)]
mod tests;
pub(super) mod versions;
mod watcher;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use connect_api::{
    ByteString, ConfigDef, ConfigKey, ConfigValue, ConnectError, ConnectionTest, Connector, ConnectorContext,
    ExactlyOnceSupport, FieldMap, HealthReporter, Importance, ParsedConfig, Plugin, Props, Record, Result,
    SchemaAndValue, SchemaRef, SourceConnector, SourceOffset, SourceOffsetChange, SourcePartition, SourceRecord,
    SourceTask, SourceTaskContext, Type, Validator, Value, async_trait, schema,
};

use crate::{absolute_path, file_system_of};
use charset::Charset;
use checkpoint::{POSITION, parse_position};
use follow::{FileFollower, FollowOptions};
use incidents::ShownIncidents;
use invalid_bytes::InvalidBytes;
use line_batch::LineBatch;
use reached::ReachedOffsets;
use stdin::Stdin;
use watcher::FileWatch;

pub use lines::MAX_LINE_BYTES;

/// The connector's class name in configurations.
pub const CLASS: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
/// The task's class name.
pub const TASK_CLASS: &str = "org.apache.kafka.connect.file.FileStreamSourceTask";

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::source(
    CLASS,
    || Box::<FileStreamSourceConnector>::default(),
    TASK_CLASS,
    || Box::<FileStreamSourceTask>::default(),
);

const FILE: &str = "file";
const TOPIC: &str = "topic";
const BATCH_SIZE: &str = "batch.size";
const FILE_CHARSET: &str = "file.charset";
const INVALID_BYTES: &str = "behavior.on.invalid.bytes";
const INCOMPLETE_LINE_TIMEOUT_MS: &str = "incomplete.line.timeout.ms";
/// The settings that the Java connector also has.
const JAVA_SETTINGS: &[&str] = &[FILE, TOPIC, BATCH_SIZE];

pub(super) const FILENAME: &str = "filename";
const DEFAULT_BATCH_SIZE: i32 = 2000;
const DEFAULT_INCOMPLETE_LINE_TIMEOUT_MS: i64 = 60_000;

/// Upper limit on the capacity reserved for a batch, because `batch.size` may be very large.
const MAX_RESERVED_RECORDS: usize = 1 << 16;

/// Delay after an empty poll. It doubles with each further empty poll, up to [`MAX_POLL_INTERVAL`], which matches Java.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval while the watcher thread monitors the file. The watcher normally wakes the task much earlier. The poll
/// is a fallback in case an unresponsive file server blocks the watcher thread.
const WATCHED_POLL_INTERVAL: Duration = Duration::from_secs(5 * 60);

fn definition() -> ConfigDef {
    let java_definition = ConfigDef::new()
        .define(
            ConfigKey::new(
                FILE,
                Type::String,
                Importance::High,
                "The file to read. A relative path starts at the worker's working directory. If not set, standard \
                 input is read.",
            )
            .optional(),
        )
        .define(
            ConfigKey::new(TOPIC, Type::String, Importance::High, "The topic to write the lines to.")
                .validator(Validator::non_empty()),
        )
        .define(
            ConfigKey::new(BATCH_SIZE, Type::Int, Importance::Low, "The maximum number of lines in a batch.")
                .default_value(DEFAULT_BATCH_SIZE),
        );
    with_text_settings(java_definition)
}

/// Adds the settings for the encoding and for incomplete lines.
pub(super) fn with_text_settings(definition: ConfigDef) -> ConfigDef {
    definition
        .define(
            ConfigKey::new(
                FILE_CHARSET,
                Type::String,
                Importance::Low,
                "The encoding of files without a byte order mark, for example windows-1252.",
            )
            .default_value("UTF-8")
            .validator(Validator::text(&format!("one of {}", Charset::names()), |name| {
                Charset::by_name(name).is_some()
            })),
        )
        .define(
            ConfigKey::new(
                INVALID_BYTES,
                Type::String,
                Importance::Low,
                "What to do with a line that has bytes which are invalid in its encoding. With fail, it is a bad \
                 record, to which errors.tolerance applies. With escape, each such byte is written as \\x and two \
                 hexadecimal digits. With replace, they become U+FFFD, as in Java.",
            )
            .default_value("fail")
            .validator(Validator::one_of(&InvalidBytes::NAMES)),
        )
        .define(
            ConfigKey::new(
                INCOMPLETE_LINE_TIMEOUT_MS,
                Type::Long,
                Importance::Low,
                "How long, in milliseconds, the file must stay unchanged before a last line without a terminator is \
                 sent. If the line grows later, it is sent again as a whole. Use -1 to wait indefinitely, as Java \
                 does.",
            )
            .default_value(DEFAULT_INCOMPLETE_LINE_TIMEOUT_MS)
            .validator(Validator::at_least(-1)),
        )
}

/// Builds the follower options from the settings added by [`with_text_settings`].
pub(super) fn follow_options(config: &ParsedConfig, props: &Props) -> FollowOptions {
    FollowOptions {
        charset: Charset::by_name(config.string(FILE_CHARSET)).unwrap_or_default(),
        invalid_bytes: InvalidBytes::by_name(config.string(INVALID_BYTES)),
        // A negative value disables the timeout.
        incomplete_line_timeout: u64::try_from(config.long(INCOMPLETE_LINE_TIMEOUT_MS)).ok().map(Duration::from_millis),
        allowed_paths: links::allowed_paths(props).into(),
        ..FollowOptions::default()
    }
}

/// Returns the configured file, or `None` for standard input.
fn configured_file(config: &ParsedConfig) -> Option<&str> {
    config.opt_string(FILE).filter(|file| !file.is_empty())
}

/// Always runs a single task, which preserves the order of the lines.
#[derive(Default)]
pub struct FileStreamSourceConnector {
    /// The settings, stored as a slice to save memory. The spare capacity of a map would add up over thousands of
    /// connectors.
    props: Box<[(String, String)]>,
}

#[async_trait]
impl Connector for FileStreamSourceConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    /// Validates the settings. A setting that the Java connector lacks appears in the result only if it is set, so that
    /// a Java configuration gets the same validation response as from Java.
    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        let is_shown =
            |value: &ConfigValue| JAVA_SETTINGS.contains(&value.name.as_str()) || props.contains_key(&value.name);
        definition().validate(props).into_iter().filter(is_shown).collect()
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        let Ok(config) = definition().parse(props) else { return };
        let Some(path) = configured_file(&config).map(absolute_path) else {
            let message = "`file` is not set, so the source reads standard input, which a service does not have";
            return test.warning(FILE, FILE, message, "set it to the path of a file");
        };

        let options = follow_options(&config, props);
        crate::connection_test::run(test, FILE, move |test| connection_test::check(&path, options, test)).await;
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        definition().parse(&props)?;
        self.props = props.into_iter().collect();
        Ok(())
    }

    async fn task_configs(&mut self, _tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.props.iter().cloned().collect()])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for FileStreamSourceConnector {
    fn exactly_once_support(&self, props: &Props) -> ExactlyOnceSupport {
        match definition().parse(props) {
            Ok(config) if configured_file(&config).is_some() => ExactlyOnceSupport::Supported,
            _ => ExactlyOnceSupport::Unsupported,
        }
    }

    /// As in Java, any offset may be removed, and offsets may be set for partitions that the current configuration does
    /// not read.
    async fn alter_offsets(&mut self, props: &Props, offsets: &[SourceOffsetChange]) -> Result<bool> {
        if configured_file(&definition().parse(props)?).is_none() {
            return Err(ConnectError::fatal(
                "offsets cannot be altered because `file` is not set and standard input has no offsets",
            ));
        }
        check_changed_offsets(offsets)?;
        Ok(true)
    }
}

/// Checks that every offset being set has a position and that its partition has a file name.
pub(super) fn check_changed_offsets(offsets: &[SourceOffsetChange]) -> Result<()> {
    for (partition, offset) in offsets {
        let Some(offset) = offset else { continue };
        parse_position(offset)?.ok_or_else(|| ConnectError::fatal(format!("the offset must contain `{POSITION}`")))?;
        if partition.as_ref().is_none_or(|partition| partition.get(FILENAME).is_none()) {
            return Err(ConnectError::fatal(format!("the partition must contain `{FILENAME}`")));
        }
    }
    Ok(())
}

/// Returns the delay after this many empty polls. It grows exponentially, so that polling idle files costs little CPU
/// time.
fn poll_interval(empty_polls: u32) -> Duration {
    connect_backoff::exponential(MIN_POLL_INTERVAL, empty_polls.saturating_sub(1), MAX_POLL_INTERVAL)
}

enum Input {
    File(Box<FileFollower>),
    Stdin(Stdin, InvalidBytes),
}

/// The task that reads the lines.
#[derive(Default)]
pub struct FileStreamSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<TaskState>,
    /// Number of consecutive empty polls.
    empty_polls: u32,
    /// Signals a change to the file. Set after several consecutive empty polls.
    watch: Option<FileWatch>,
}

struct TaskState {
    input: Input,
    /// What a read of the file waits for, as the health shows it. Empty for standard input.
    file_system: String,
    health: HealthReporter,
    batch_size: usize,
    partition: SourcePartition,
    topic: ByteString,
    schema: SchemaRef,
    /// Complete lines that have been read but not yet returned.
    lines: LineBatch,
    /// The errors of the last batch, by index.
    bad_records: Vec<(usize, ConnectError)>,
    reached: ReachedOffsets,
    incidents: ShownIncidents,
}

#[async_trait]
impl SourceTask for FileStreamSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        context.health().set_input_setting(Some(FILE));
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let config = definition().parse(&props)?;
        let context = self.context()?;
        let health = context.health().clone();

        let filename = configured_file(&config).map(ByteString::from);
        let partition: SourcePartition = Arc::new(FieldMap::new().with(FILENAME, filename.clone()));
        let options = follow_options(&config, &props);
        let (input, file_system) = match &filename {
            None => (Input::Stdin(Stdin::new(options.charset), options.invalid_bytes), String::new()),
            Some(name) => {
                let offset = context.offset_storage_reader().offset(&partition).await?;
                let follower = FileFollower::new(absolute_path(name), offset.as_deref(), options, Instant::now())?;
                let file_system = file_system_of(follower.path());
                (Input::File(Box::new(follower)), file_system)
            }
        };
        let mut running = TaskState {
            input,
            file_system,
            health,
            // Java returns one line per batch even if the size is 0 or negative.
            batch_size: usize::try_from(config.int(BATCH_SIZE)).unwrap_or(0).max(1),
            partition,
            topic: config.string(TOPIC).into(),
            schema: schema::STRING.clone(),
            lines: LineBatch::default(),
            bad_records: Vec::new(),
            reached: ReachedOffsets::default(),
            incidents: ShownIncidents::new(FILE),
        };

        // Read once now so that problems with the file fail the start.
        running.read_file()?;
        self.running = Some(running);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let Some(running) = &mut self.running else {
            return Err(ConnectError::fatal("the task was polled before it was started"));
        };
        if running.lines.is_empty() && running.reached.is_empty() {
            match &mut running.input {
                Input::File(_) => running.read_file()?,
                Input::Stdin(stdin, invalid_bytes) => {
                    running.lines = LineBatch::from_stdin(stdin.read().await?.with_invalid_bytes(*invalid_bytes));
                }
            }
        }

        let records = if running.reached.offer_next() { Vec::new() } else { running.next_batch() };
        let has_more = running.has_more();
        self.empty_polls = if records.is_empty() && !has_more { self.empty_polls.saturating_add(1) } else { 0 };

        let is_missing = matches!(&running.input, Input::File(file) if file.missing_file_status().is_some());
        if self.empty_polls > 0 && !is_missing {
            running.health.confirm_caught_up(MAX_POLL_INTERVAL);
        }

        self.watch_if_idle();
        Ok(records)
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        self.running.as_mut().map(|running| std::mem::take(&mut running.bad_records)).unwrap_or_default()
    }

    fn poll_interval(&self) -> Duration {
        if self.running.as_ref().is_some_and(TaskState::has_more) {
            return Duration::ZERO;
        }

        self.watch.as_ref().map_or_else(|| poll_interval(self.empty_polls), |_| WATCHED_POLL_INTERVAL)
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        self.running.as_mut()?.reached.deliver()
    }

    fn take_flush_request(&mut self) -> bool {
        self.running.as_mut().is_some_and(|running| running.reached.take_flush_request())
    }

    fn missing_input(&self) -> Option<String> {
        match &self.running.as_ref()?.input {
            Input::File(file) => file.missing_file_status().map(str::to_owned),
            Input::Stdin(..) => None,
        }
    }

    async fn changed(&mut self) {
        match &self.watch {
            Some(watch) => watch.changed().await,
            None => std::future::pending().await,
        }
        // A watch fires only once.
        self.watch = None;

        if let Some(TaskState { input: Input::File(file), .. }) = &mut self.running {
            file.confirm_watched(Instant::now());
        }
    }

    async fn stop(&mut self) -> Result<()> {
        (self.running, self.watch) = (None, None);
        Ok(())
    }
}

impl FileStreamSourceTask {
    /// Hands an idle file over to the shared watcher thread.
    fn watch_if_idle(&mut self) {
        let previous = self.watch.take();
        let Some(TaskState { input: Input::File(file), health, .. }) = &self.running else { return };
        if poll_interval(self.empty_polls) < MAX_POLL_INTERVAL {
            return;
        }
        let Some(stat) = file.idle_stat() else { return };
        self.watch = previous
            .filter(|watch| watch.has_baseline(stat))
            .or_else(|| FileWatch::register(file.path(), stat, health));
    }

    fn context(&self) -> Result<&SourceTaskContext> {
        self.context.as_ref().ok_or_else(|| ConnectError::fatal("the task was started before it was initialized"))
    }
}

impl TaskState {
    fn read_file(&mut self) -> Result<()> {
        let Input::File(file) = &mut self.input else { return Ok(()) };
        let _waiting = self.health.waiting_for(self.file_system.as_str());

        let now = Instant::now();
        self.lines = file.read(now)?;

        if let Some(reached) = file.take_reached(&self.lines) {
            self.reached.push(&self.partition, reached);
        }
        self.incidents.update(file.take_incidents(), &self.health, now);
        Ok(())
    }

    /// Returns whether the next poll has work to do even if the file does not change.
    fn has_more(&self) -> bool {
        !self.lines.is_empty() || matches!(&self.input, Input::File(file) if file.has_more())
    }

    fn next_batch(&mut self) -> Vec<SourceRecord> {
        if self.lines.is_empty() {
            return Vec::new();
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        let mut records = Vec::with_capacity(self.batch_size.min(self.lines.max_remaining()).min(MAX_RESERVED_RECORDS));
        while records.len() < self.batch_size
            && let Some((line, offset)) = self.lines.next()
        {
            let name = || match &self.input {
                Input::File(file) => file.path().display().to_string(),
                Input::Stdin(..) => "standard input".to_owned(),
            };
            if let Some(error) = self.lines.take_error(name) {
                self.bad_records.push((records.len(), error));
            }
            records.push(self.record(line, offset, timestamp));
        }
        records
    }

    fn record(&self, line: ByteString, source_offset: SourceOffset, timestamp: i64) -> SourceRecord {
        let value = SchemaAndValue { schema: Some(self.schema.clone()), value: Value::String(line) };
        SourceRecord {
            source_partition: self.partition.clone(),
            source_offset,
            record: Record { timestamp: Some(timestamp), ..Record::new(self.topic.clone(), value) },
        }
    }
}
