//! A source connector that reads the files of a directory line by line, in several tasks. Apache Kafka has no
//! equivalent.
//!
//! Each regular file in `directory` whose name matches `file.pattern` is a source partition `{"filename": path}` with
//! the offset `{"position": n}`, and each complete line is a record, as in the file source. Files are divided evenly
//! among at most `tasks.max` tasks. The connector scans the directory every `scan.interval.ms` and requests a task
//! reconfiguration only when files were added or removed. The lines of each file stay in order.
//!
//! Each file is followed in the same way as by the file source. `docs/plugins/directory-source.md` describes how tasks
//! handle file changes and directory entries that are not text files. An unreadable file does not affect the others.
//!
//! The connector fails if the directory is missing at startup. If listing fails later, it logs one warning and the
//! tasks keep reading the known files.
//!
//! A task warns about its unreadable files. Only the connector sees all files, so it reports whether none is readable.

mod connection_test;
mod follow;
mod scan;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use connect_api::connector_utils::group_partitions;
use connect_api::{
    ByteString, Condition, ConfigDef, ConfigKey, ConnectError, ConnectionTest, Connector, ConnectorContext,
    ExactlyOnceSupport, FieldMap, HealthReporter, Importance, ParsedConfig, Plugin, Props, Record, Result,
    SchemaAndValue, SchemaRef, SourceConnector, SourceOffset, SourceOffsetChange, SourcePartition, SourceRecord,
    SourceTask, SourceTaskContext, Type, Validator, Value, async_trait, schema,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use super::file_source::follow::{FileFollower, FollowOptions, is_unreadable};
use super::file_source::line_batch::LineBatch;
use super::file_source::{FILENAME, check_changed_offsets, follow_options, with_text_settings};
use super::file_system_of;
use follow::FollowedFiles;
use scan::{Glob, Listing, scan};

pub use follow::MAX_OPEN_FILES;

/// The connector's class name in configurations.
pub const CLASS: &str = "connect.node.DirectorySourceConnector";
/// The task's class name.
pub const TASK_CLASS: &str = "connect.node.DirectorySourceTask";

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::source(
    CLASS,
    || Box::<DirectorySourceConnector>::default(),
    TASK_CLASS,
    || Box::<DirectorySourceTask>::default(),
);

const DIRECTORY: &str = "directory";
const FILE_PATTERN: &str = "file.pattern";
const TOPIC: &str = "topic";
const BATCH_SIZE: &str = "batch.size";
const SCAN_INTERVAL_MS: &str = "scan.interval.ms";
/// Task setting that holds the task's file names as a JSON array. Set by the connector.
const TASK_FILES: &str = "task.files";

const DEFAULT_BATCH_SIZE: i32 = 2000;
const DEFAULT_SCAN_INTERVAL_MS: i64 = 5000;
const MIN_SCAN_INTERVAL_MS: i32 = 50;
/// The maximum total size of a task's file names. They are stored in a single record of the config topic, which Kafka
/// limits to 1 MiB.
const MAX_TASK_FILES_BYTES: usize = 768 << 10;
/// Delay between rounds over all files when there were no new lines. Each round checks every file once.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The keys of the conditions for a directory that cannot be listed, and for files that cannot be read.
const LISTING_CONDITION: &str = "listing";
const UNREADABLE_CONDITION: &str = "unreadable";

fn definition() -> ConfigDef {
    let key = ConfigKey::new;
    let definition = ConfigDef::new()
        .define(
            key(DIRECTORY, Type::String, Importance::High, "The directory to read files from.")
                .validator(Validator::non_empty()),
        )
        .define(
            key(
                FILE_PATTERN,
                Type::String,
                Importance::Medium,
                "A shell-style pattern that selects the file names to read. It supports *, ?, [a-z] and [!a-z].",
            )
            .default_value("*")
            .validator(Validator::text("a file name pattern without /", |text| {
                !text.is_empty() && !text.contains('/')
            })),
        )
        .define(
            key(TOPIC, Type::String, Importance::High, "The topic to write the lines to.")
                .validator(Validator::non_empty()),
        )
        .define(
            key(BATCH_SIZE, Type::Int, Importance::Low, "The maximum number of lines in a batch.")
                .default_value(DEFAULT_BATCH_SIZE)
                .validator(Validator::at_least(1)),
        )
        .define(
            key(
                SCAN_INTERVAL_MS,
                Type::Long,
                Importance::Low,
                "How often to scan the directory for added and removed files, in milliseconds.",
            )
            .default_value(DEFAULT_SCAN_INTERVAL_MS)
            .validator(Validator::at_least(MIN_SCAN_INTERVAL_MS)),
        );
    super::in_group("Files", &with_text_settings(definition))
}

/// Watches the directory and divides its files among tasks.
#[derive(Default)]
pub struct DirectorySourceConnector {
    props: Props,
    /// The matching file names from the latest scan.
    names: Arc<Mutex<Vec<String>>>,
    /// The background scan task, which is aborted on drop.
    watch: JoinSet<()>,
}

#[async_trait]
impl Connector for DirectorySourceConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        let Ok(config) = definition().parse(props) else { return };
        let (directory, options) = (Directory::from_config(&config), follow_options(&config, props));

        let checks = move |test: &ConnectionTest| connection_test::check(&directory, &options, test);
        crate::connection_test::run(test, DIRECTORY, checks).await;
    }

    async fn start(&mut self, context: ConnectorContext, props: Props) -> Result<()> {
        let config = definition().parse(&props)?;
        let directory = Directory::from_config(&config);
        let listing = directory.scan(&context.health()).await.map_err(|error| directory.list_error(error))?;
        let mut warnings = LoggedWarnings::default();
        let names_changed = true;
        warnings.log_new(&listing, &directory, names_changed);
        context.health().set_input_setting(Some(FILE_PATTERN));
        context.set_missing_input(directory.missing_input_message(&listing).as_deref());
        let options = follow_options(&config, &props);
        directory.report_readability(&listing, &options, &context.health()).await;
        *lock_names(&self.names) = listing.names;
        self.props = props;
        let interval = Duration::from_millis(u64::try_from(config.long(SCAN_INTERVAL_MS)).unwrap_or(u64::MAX));
        self.watch.spawn(watch(context, directory, options, interval, self.names.clone(), warnings));
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        let names = lock_names(&self.names).clone();
        group_partitions(&names, tasks_max.max(1)).iter().map(|names| task_config(&self.props, names)).collect()
    }

    async fn stop(&mut self) -> Result<()> {
        self.watch.shutdown().await;
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for DirectorySourceConnector {
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Supported
    }

    /// As in the file source, any offset may be removed, and offsets may be set for files that the current
    /// configuration does not read.
    async fn alter_offsets(&mut self, _props: &Props, offsets: &[SourceOffsetChange]) -> Result<bool> {
        check_changed_offsets(offsets)?;
        Ok(true)
    }
}

/// Builds a task configuration. The result is deterministic, so it changes only when the task's list of files changes.
fn task_config(props: &Props, names: &[String]) -> Result<Props> {
    let files = serde_json::to_string(names)
        .map_err(|error| ConnectError::fatal("cannot serialize the file names as JSON").caused_by(error))?;
    if files.len() > MAX_TASK_FILES_BYTES {
        return Err(ConnectError::fatal(format!(
            "a task would be assigned {} files whose names total more than {MAX_TASK_FILES_BYTES} bytes; increase \
             tasks.max or narrow {FILE_PATTERN}",
            names.len()
        ))
        .with_setting("tasks.max"));
    }
    let mut props = props.clone();
    props.insert(TASK_FILES.to_owned(), files);
    Ok(props)
}

/// Locks the list of file names.
fn lock_names(names: &Mutex<Vec<String>>) -> MutexGuard<'_, Vec<String>> {
    names.lock()
}

/// The directory to scan and the file name pattern.
struct Directory {
    path: PathBuf,
    pattern: Glob,
}

impl Directory {
    fn from_config(config: &ParsedConfig) -> Directory {
        Directory { path: config.string(DIRECTORY).into(), pattern: Glob::new(config.string(FILE_PATTERN)) }
    }

    /// Lists the matching files on a blocking thread.
    async fn scan(&self, health: &HealthReporter) -> std::io::Result<Listing> {
        let _waiting = health.waiting_for(file_system_of(&self.path));

        let (path, pattern) = (self.path.clone(), self.pattern.clone());
        tokio::task::spawn_blocking(move || scan(&path, &pattern)).await.map_err(std::io::Error::other)?
    }

    /// Reports the connector as blocked while files match and none of them is readable.
    async fn report_readability(&self, listing: &Listing, options: &FollowOptions, health: &HealthReporter) {
        let _waiting = health.waiting_for(file_system_of(&self.path));

        let (path, names, options) = (self.path.clone(), listing.names.clone(), options.clone());
        let check = move || !names.is_empty() && names.iter().all(|name| is_unreadable(&path.join(name), &options));
        let Ok(is_blocked) = tokio::task::spawn_blocking(check).await else { return };

        if !is_blocked {
            return health.clear(UNREADABLE_CONDITION);
        }

        let (path, pattern) = (self.path.display(), self.pattern.text());
        let message = format!(
            "no file in {path} that matches {FILE_PATTERN} {pattern} is readable as text; make the files readable, or \
             correct the pattern"
        );
        health.set(UNREADABLE_CONDITION, Condition::blocked(message).with_setting(FILE_PATTERN));
    }

    /// If no file matches, returns a message that says so in the connector's status.
    fn missing_input_message(&self, listing: &Listing) -> Option<String> {
        let (path, pattern) = (self.path.display(), self.pattern.text());
        listing.names.is_empty().then(|| format!("no file in {path} matches {FILE_PATTERN} {pattern}"))
    }

    fn list_error(&self, error: std::io::Error) -> ConnectError {
        ConnectError::fatal(format!("cannot list the directory {}: {error}", self.path.display()))
            .with_setting(DIRECTORY)
            .caused_by(error)
    }
}

/// Tracks the warnings logged about the directory, so that each is logged only once until its condition changes.
#[derive(Default)]
struct LoggedWarnings {
    non_utf8_names: usize,
    no_file: bool,
    warned_about_rotation: bool,
}

impl LoggedWarnings {
    fn log_new(&mut self, listing: &Listing, directory: &Directory, names_changed: bool) {
        let (path, pattern) = (directory.path.display(), directory.pattern.text());
        if listing.non_utf8_names > self.non_utf8_names {
            tracing::warn!(directory = %path, names = listing.non_utf8_names,
                "ignoring files whose names are not valid UTF-8; rename them to have them read");
        }
        self.non_utf8_names = listing.non_utf8_names;
        let no_file = listing.names.is_empty();
        if no_file && !self.no_file {
            tracing::warn!(directory = %path, pattern,
                "no file matches file.pattern, so no tasks run until one appears; note that file.pattern is one \
                 pattern, not a list");
        }
        self.no_file = no_file;
        // Searching for rotated copies is slow with 100,000 files, so do it only when the file names have changed.
        if names_changed
            && !self.warned_about_rotation
            && let Some((rotated_name, file)) = listing.find_rotated()
        {
            self.warned_about_rotation = true;
            tracing::warn!(directory = %path, pattern, file, version = rotated_name,
                "file.pattern matches both a file and what appears to be a rotated copy, so rotated lines will be \
                 sent twice; use a pattern that excludes rotated files");
        }
    }
}

/// Scans the directory periodically and requests a task reconfiguration when files are added or removed.
async fn watch(
    context: ConnectorContext,
    directory: Directory,
    options: FollowOptions,
    interval: Duration,
    names: Arc<Mutex<Vec<String>>>,
    mut warnings: LoggedWarnings,
) {
    let health = context.health();
    let mut last_scan_succeeded = true;
    loop {
        tokio::time::sleep(interval).await;
        let listing = match directory.scan(&health).await {
            Ok(listing) => listing,
            Err(error) => {
                if std::mem::replace(&mut last_scan_succeeded, false) {
                    tracing::warn!(directory = %directory.path.display(), %error,
                        "cannot list the directory; continuing to read the known files");
                }

                let error = directory.list_error(error);
                context.set_missing_input(Some(error.message()));
                health.set(LISTING_CONDITION, Condition::blocked(error.message()).with_setting(DIRECTORY));
                continue;
            }
        };
        if !std::mem::replace(&mut last_scan_succeeded, true) {
            tracing::info!(directory = %directory.path.display(), "the directory can be listed again");
            health.clear(LISTING_CONDITION);
        }
        warnings.log_new(&listing, &directory, *lock_names(&names) != listing.names);
        context.set_missing_input(directory.missing_input_message(&listing).as_deref());
        directory.report_readability(&listing, &options, &health).await;
        if replace_if_changed(&names, listing.names) {
            context.request_task_reconfiguration();
        }
    }
}

/// Returns the first error and the number of other files that have one.
fn describe_unreadable<'a>(mut errors: impl Iterator<Item = &'a str>) -> Option<String> {
    let first = errors.next()?;

    Some(match errors.count() {
        0 => first.to_owned(),
        others => format!("{first} (and {others} more)"),
    })
}

fn replace_if_changed(names: &Mutex<Vec<String>>, new_names: Vec<String>) -> bool {
    let mut names = lock_names(names);
    let changed = *names != new_names;
    if changed {
        *names = new_names;
    }
    changed
}

/// Reads the files assigned to one task.
#[derive(Default)]
pub struct DirectorySourceTask {
    context: Option<SourceTaskContext>,
    running: Option<TaskState>,
}

struct TaskState {
    /// The followed files. They are moved to a blocking thread during each read, and this field is `None` until the
    /// read ends.
    files: Option<FollowedFiles>,
    /// What a read waits for, as the health shows it.
    file_system: String,
    health: HealthReporter,
    /// The source partition of each file, by index.
    partitions: Vec<SourcePartition>,
    /// Complete lines that have been read but not yet returned, with the index of their file.
    lines: VecDeque<(usize, LineBatch)>,
    batch_size: usize,
    topic: ByteString,
    schema: SchemaRef,
}

#[async_trait]
impl SourceTask for DirectorySourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let config = definition().parse(&props)?;
        let names: Vec<String> =
            serde_json::from_str(props.get(TASK_FILES).map_or("", String::as_str)).map_err(|error| {
                ConnectError::config(format!("{TASK_FILES} is not a JSON array of file names")).caused_by(error)
            })?;

        // The worker resolves a config provider reference in a file name too, and its value could be any path.
        if names.iter().any(|name| name.contains('/')) {
            return Err(ConnectError::config(format!("a name in {TASK_FILES} contains a slash; rename that file")));
        }

        let paths: Vec<PathBuf> = names.iter().map(|name| Path::new(config.string(DIRECTORY)).join(name)).collect();
        // Both parts of the path are valid UTF-8, so the conversion is lossless.
        let partition = |path: &PathBuf| Arc::new(FieldMap::new().with(FILENAME, &*path.to_string_lossy()));
        let partitions: Vec<SourcePartition> = paths.iter().map(partition).collect();
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let offsets = context.offset_storage_reader().offsets(&partitions).await?;
        let pattern = Glob::new(config.string(FILE_PATTERN));
        let is_followed_elsewhere = Arc::new(move |name: &str| pattern.matches(name));
        let (options, now) = (
            FollowOptions { is_followed_elsewhere, may_be_missing: true, ..follow_options(&config, &props) },
            Instant::now(),
        );
        let follower = |(path, offset): (PathBuf, Option<SourceOffset>)| {
            FileFollower::new(path, offset.as_deref(), options.clone(), now)
        };
        let followers = paths.into_iter().zip(offsets).map(follower).collect::<Result<Vec<_>>>()?;
        self.running = Some(TaskState {
            files: Some(FollowedFiles::new(followers)),
            file_system: file_system_of(Path::new(config.string(DIRECTORY))),
            health: context.health().clone(),
            partitions,
            lines: VecDeque::new(),
            batch_size: usize::try_from(config.int(BATCH_SIZE)).unwrap_or(1).max(1),
            topic: config.string(TOPIC).into(),
            schema: schema::STRING.clone(),
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let Some(running) = &mut self.running else {
            return Err(ConnectError::fatal("the task was polled before it was started"));
        };
        if running.lines.is_empty() {
            running.read().await?;
        }
        Ok(running.next_batch())
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        Ok(())
    }
}

impl TaskState {
    async fn read(&mut self) -> Result<()> {
        let interrupted = || ConnectError::fatal("a previous read was interrupted; restart the task");
        let mut files = self.files.take().ok_or_else(interrupted)?;

        let _waiting = self.health.waiting_for(self.file_system.as_str());
        let read_task = tokio::task::spawn_blocking(connect_cpu::inherit_blocking(move || {
            let batches = files.read(Instant::now());
            (files, batches)
        }));
        let (files, batches) = read_task.await.map_err(|error| interrupted().caused_by(error))?;

        self.report_health(&files);
        self.files = Some(files);
        self.lines.extend(batches?);
        Ok(())
    }

    fn report_health(&self, files: &FollowedFiles) {
        match describe_unreadable(files.read_errors()) {
            Some(problem) => {
                let message = format!("{problem}; make the file readable, or exclude it with {FILE_PATTERN}");
                self.health.set(UNREADABLE_CONDITION, Condition::warning(message).with_setting(FILE_PATTERN));
            }
            None => self.health.clear(UNREADABLE_CONDITION),
        }

        if files.is_caught_up() {
            self.health.confirm_caught_up(POLL_INTERVAL);
        }
    }

    fn next_batch(&mut self) -> Vec<SourceRecord> {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        let mut records = Vec::new();
        while records.len() < self.batch_size
            && let Some((index, lines)) = self.lines.front_mut()
        {
            let index = *index;
            match lines.next() {
                Some((line, offset)) => records.push(self.record(index, line, offset, timestamp)),
                None => drop(self.lines.pop_front()),
            }
        }
        records
    }

    fn record(&self, index: usize, line: ByteString, source_offset: SourceOffset, timestamp: i64) -> SourceRecord {
        let value = SchemaAndValue { schema: Some(self.schema.clone()), value: Value::String(line) };
        SourceRecord {
            source_partition: self.partitions[index].clone(),
            source_offset,
            record: Record { timestamp: Some(timestamp), ..Record::new(self.topic.clone(), value) },
        }
    }
}
