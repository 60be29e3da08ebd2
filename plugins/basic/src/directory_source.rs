//! A source connector that reads the files of a directory line by line, in several tasks. Apache Kafka has no
//! equivalent.
//!
//! Each regular file in `directory` whose name matches `file.pattern` is a source partition `{"filename": path}` with
//! the offset `{"position": n}`, and each complete line is a record, as in the file source. Files are divided evenly
//! among at most `tasks.max` tasks. The connector scans the directory every `scan.interval.ms` and requests a task
//! reconfiguration only when files were added or removed. The lines of each file stay in order, and a renamed
//! file is not sent again.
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
mod handover;
mod renames;
mod scan;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use connect_api::{
    ByteString, Condition, ConfigDef, ConfigKey, ConnectError, ConnectionTest, Connector, ConnectorContext,
    ExactlyOnceSupport, FieldMap, HealthReporter, Importance, ParsedConfig, Plugin, Props, Record, Result,
    SchemaAndValue, SchemaRef, SourceConnector, SourceOffset, SourceOffsetChange, SourcePartition, SourceRecord,
    SourceTask, SourceTaskContext, Type, Validator, Value, async_trait, schema,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use super::file_source::checkpoint::Checkpoint;
use super::file_source::follow::{FileFollower, FollowOptions, Neighbours, is_unreadable};
use super::file_source::incidents::ShownIncidents;
use super::file_source::line_batch::LineBatch;
use super::file_source::reached::ReachedOffsets;
use super::file_source::{FILENAME, check_changed_offsets, follow_options, with_text_settings};
use super::file_system_of;
use follow::FollowedFiles;
use handover::{Handover, Owner, RemovedNames};
use renames::KnownFiles;
use scan::{Glob, Listing, assign, scan};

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
/// The setting for keys. The worker turns it off by default if the key converter would reject a path.
pub const PATH_AS_KEY: &str = "path.as.key";
/// Task setting that makes each key bytes instead of a string. Set by the worker.
pub const TASK_KEY_AS_BYTES: &str = "task.key.as.bytes";
/// The setting for the longest line. The worker derives its default from the producer's settings.
pub const MAX_LINE_BYTES_SETTING: &str = "max.line.bytes";
/// Task setting that holds the task's file names as a JSON array. Set by the connector.
const TASK_FILES: &str = "task.files";
/// Like [`TASK_FILES`], for files that have left the directory. It is absent if there are none.
const TASK_REMOVED_FILES: &str = "task.removed.files";

const DEFAULT_BATCH_SIZE: i32 = 2000;
const DEFAULT_SCAN_INTERVAL_MS: i64 = 5000;
const MIN_SCAN_INTERVAL_MS: i32 = 50;
/// The maximum total size of a task's file names. They are stored in a single record of the config topic, which Kafka
/// limits to 1 MiB.
const MAX_TASK_FILES_BYTES: usize = 768 << 10;
/// Delay between rounds over all files when there were no new lines. Each round checks every file once.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a stopping task waits for the file system in order to hand over its files.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The keys of the conditions for a directory that cannot be listed, and for files that cannot be read further.
const LISTING_CONDITION: &str = "listing";
const UNREADABLE_CONDITION: &str = "unreadable";
const LONG_LINE_CONDITION: &str = "long-line";
const COMPRESSED_CONDITION: &str = "compressed";

fn definition() -> ConfigDef {
    let key = ConfigKey::new;
    let definition = ConfigDef::new()
        .define(
            key(
                DIRECTORY,
                Type::String,
                Importance::High,
                "The directory to read files from. Subdirectories are not scanned.",
            )
            .validator(Validator::non_empty()),
        )
        .define(
            key(
                FILE_PATTERN,
                Type::String,
                Importance::Medium,
                "A shell-style pattern that selects the file names to read. It supports *, ?, [a-z] and [!a-z]. It \
                 cannot be a list. A name that starts with a dot matches only a pattern that starts with a dot. The \
                 connector logs a message if no file matches.",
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
                "How often to scan the directory for added and removed files, in milliseconds. A file that exists for \
                 a shorter time may never be read.",
            )
            .default_value(DEFAULT_SCAN_INTERVAL_MS)
            .validator(Validator::at_least(MIN_SCAN_INTERVAL_MS)),
        )
        .define(
            key(
                PATH_AS_KEY,
                Type::Boolean,
                Importance::Low,
                "Whether each record has the path of its file as its key, which keeps the lines of a file in order in \
                 one partition. Otherwise records have no key, which is the default if the key converter cannot write \
                 a path.",
            )
            .default_value(true),
        )
        .define(
            key(
                MAX_LINE_BYTES_SETTING,
                Type::Long,
                Importance::Low,
                "A longer line stops the reading of its file, while the other files continue. The default is the \
                 producer's max.request.size if a longer line would certainly fail the task. Use -1 for no limit. \
                 Lines up to 256 KiB are always read, and lines over 64 MiB never.",
            )
            .optional(),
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
    removed: RemovedNames,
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
        warnings.log_new(&listing, &directory);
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
        let assignment = assign(&names, tasks_max.max(1));
        self.removed.update(&assignment);

        let mut configs = Vec::new();
        for (task, names) in assignment.iter().enumerate() {
            let mut config = task_config(&self.props, names)?;

            let removed = self.removed.of_task(task);
            if !removed.is_empty() {
                config.insert(TASK_REMOVED_FILES.to_owned(), serde_json::Value::from(removed).to_string());
            }
            configs.push(config);
        }

        Ok(configs)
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

/// Parses the file names in a task setting.
fn task_paths(directory: &Path, setting: &str, json: &str) -> Result<Vec<PathBuf>> {
    let names: Vec<String> = serde_json::from_str(json).map_err(|error| {
        ConnectError::config(format!("{setting} is not a JSON array of file names")).caused_by(error)
    })?;

    // The worker resolves a config provider reference in a file name too, and its value could be any path.
    if names.iter().any(|name| name.contains('/')) {
        return Err(ConnectError::config(format!("a name in {setting} contains a slash; rename that file")));
    }

    Ok(names.iter().map(|name| directory.join(name)).collect())
}

/// Returns what the offsets of other tasks and of former names say about files, and the fingerprint of the file that
/// each name in the directory has begun to send.
fn index_offsets(
    offsets: &[(SourcePartition, SourceOffset)],
    own_paths: &[PathBuf],
    directory: &Path,
) -> (KnownFiles, HashMap<String, i64>) {
    let own_paths: HashSet<&Path> = own_paths.iter().map(PathBuf::as_path).collect();
    let mut known = KnownFiles::default();
    let mut fingerprints = HashMap::new();

    for (partition, offset) in offsets {
        let Some(path) = partition.get(FILENAME).and_then(Value::as_str).map(Path::new) else { continue };
        if !own_paths.contains(path) {
            known.add_offset(offset);
        }

        if let Ok((Checkpoint { position: 1.., fingerprint: Some(fingerprint), .. }, _)) =
            Checkpoint::from_offset(offset)
            && let Ok(name) = path.strip_prefix(directory)
        {
            fingerprints.insert(name.to_string_lossy().into_owned(), fingerprint);
        }
    }

    (known, fingerprints)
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

        match listing.compressed_versions {
            0 => health.clear(COMPRESSED_CONDITION),
            count => {
                let message = format!(
                    "{count} compressed versions of logs are read only if they were rotated after the connector had \
                     opened their log; decompress older ones to have them sent"
                );
                health.set(COMPRESSED_CONDITION, Condition::info(message));
            }
        }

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
}

impl LoggedWarnings {
    fn log_new(&mut self, listing: &Listing, directory: &Directory) {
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
        warnings.log_new(&listing, &directory);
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
    /// What the previous task left, while this one is starting.
    handover: Option<Handover>,
}

struct TaskState {
    /// The followed files, which a blocking thread locks during each read.
    files: Arc<Mutex<FollowedFiles>>,
    /// Whether a read has started whose lines have not been queued.
    is_reading: bool,
    /// Whether the last read left work that needs no change to a file.
    has_more: bool,
    owner: Owner,
    reached: ReachedOffsets,
    incidents: ShownIncidents,
    /// The key of each file's records, by index.
    keys: Vec<SchemaAndValue>,
    /// What a read waits for, as the health shows it.
    file_system: String,
    health: HealthReporter,
    /// The source partition of each file, by index.
    partitions: Vec<SourcePartition>,
    /// Complete lines that have been read but not yet returned, with the index of their file.
    lines: VecDeque<(usize, LineBatch)>,
    /// The errors of the last batch, by index.
    bad_records: Vec<(usize, ConnectError)>,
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
        let directory = Path::new(config.string(DIRECTORY));
        let mut paths = task_paths(directory, TASK_FILES, props.get(TASK_FILES).map_or("", String::as_str))?;
        let removed =
            task_paths(directory, TASK_REMOVED_FILES, props.get(TASK_REMOVED_FILES).map_or("[]", String::as_str))?;

        let owner = (props.get("name").cloned().unwrap_or_default(), directory.join(config.string(FILE_PATTERN)));
        let handover =
            self.handover.insert(Handover::take(owner, |path| paths.iter().chain(&removed).any(|it| it == path)));
        paths.extend(removed.into_iter().filter(|path| handover.files.iter().any(|(it, _)| it == path)));

        // Both parts of the path are valid UTF-8, so the conversion is lossless.
        let partition = |path: &PathBuf| Arc::new(FieldMap::new().with(FILENAME, &*path.to_string_lossy()));
        let partitions: Vec<SourcePartition> = paths.iter().map(partition).collect();
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let offsets = context.offset_storage_reader().offsets(&partitions).await?;
        let all_offsets = context.offset_storage_reader().all_offsets().await?;
        let (known, fingerprints) = index_offsets(&all_offsets, &paths, directory);

        let pattern = Glob::new(config.string(FILE_PATTERN));
        let neighbours = Neighbours { is_followed: Box::new(move |name| pattern.matches(name)), fingerprints };
        let max_line_bytes = config.opt_long(MAX_LINE_BYTES_SETTING).and_then(|bytes| usize::try_from(bytes).ok());
        let options =
            FollowOptions { neighbours: Some(Arc::new(neighbours)), max_line_bytes, ..follow_options(&config, &props) };

        let key = |path: &PathBuf| match (config.bool(PATH_AS_KEY), path.to_string_lossy().into_owned()) {
            (false, _) => SchemaAndValue::NULL,
            (true, path) if props.contains_key(TASK_KEY_AS_BYTES) => {
                SchemaAndValue::new(schema::BYTES.clone(), Value::Bytes(path.into()))
            }
            (true, path) => SchemaAndValue::new(schema::STRING.clone(), path),
        };
        let keys = paths.iter().map(key).collect();

        let now = Instant::now();
        let follower = |(path, offset): (PathBuf, Option<SourceOffset>)| {
            let inherited = handover.files.extract_if(.., |(it, _)| *it == path).map(|(_, file)| file).collect();
            Ok(FileFollower::new(path, offset.as_deref(), options.clone(), now)?.inherit(inherited))
        };
        let followers = paths.into_iter().zip(offsets).map(follower).collect::<Result<Vec<_>>>()?;

        let mut incidents = ShownIncidents::new(FILE_PATTERN);
        incidents.update(std::mem::take(&mut handover.incidents), context.health(), now);

        self.running = Some(TaskState {
            files: Arc::new(Mutex::new(FollowedFiles::new(followers, known))),
            is_reading: false,
            has_more: false,
            owner: handover.owner.clone(),
            reached: ReachedOffsets::default(),
            incidents,
            keys,
            file_system: file_system_of(directory),
            health: context.health().clone(),
            partitions,
            lines: VecDeque::new(),
            bad_records: Vec::new(),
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
        if running.lines.is_empty() && running.reached.is_empty() {
            running.read().await?;
        }

        Ok(if running.reached.offer_next() { Vec::new() } else { running.next_batch() })
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        self.running.as_mut().map(|running| std::mem::take(&mut running.bad_records)).unwrap_or_default()
    }

    fn poll_interval(&self) -> Duration {
        let has_more = |running: &TaskState| running.has_more || running.reached.offered().is_some();

        if self.running.as_ref().is_some_and(has_more) { Duration::ZERO } else { POLL_INTERVAL }
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        self.running.as_mut()?.reached.deliver()
    }

    fn take_flush_request(&mut self) -> bool {
        self.running.as_mut().is_some_and(|running| running.reached.take_flush_request())
    }

    async fn stop(&mut self) -> Result<()> {
        if let Some(running) = self.running.take() {
            let collect = tokio::task::spawn_blocking(move || running.into_handover());
            self.handover = tokio::time::timeout(STOP_TIMEOUT, collect).await.ok().and_then(|result| result.ok());
        }
        if let Some(handover) = self.handover.take() {
            handover.leave();
        }

        Ok(())
    }
}

impl TaskState {
    async fn read(&mut self) -> Result<()> {
        let interrupted = || ConnectError::fatal("a previous read was interrupted; restart the task");
        if std::mem::replace(&mut self.is_reading, true) {
            return Err(interrupted());
        }

        let _waiting = self.health.waiting_for(self.file_system.as_str());
        let files = self.files.clone();
        let read_task =
            tokio::task::spawn_blocking(connect_cpu::inherit_blocking(move || files.lock().read(Instant::now())));
        let batches = read_task.await.map_err(|error| interrupted().caused_by(error))?;
        self.is_reading = false;

        let mut files = self.files.lock();
        self.has_more = files.has_more();
        self.report_health(&files);
        self.incidents.update(std::mem::take(&mut files.incidents), &self.health, Instant::now());

        self.lines.extend(batches?);
        for (index, reached) in std::mem::take(&mut files.reached) {
            self.reached.push(&self.partitions[index], reached);
        }
        Ok(())
    }

    fn into_handover(self) -> Handover {
        let mut handover = Handover { owner: self.owner, files: Vec::new(), incidents: self.incidents.into_vec() };

        // The read of a cancelled poll may still be running, or may be stuck on an unresponsive file system.
        if let Some(mut files) = self.files.try_lock_for(STOP_TIMEOUT) {
            handover.incidents.append(&mut files.incidents);
            handover.files =
                std::mem::replace(&mut *files, FollowedFiles::new([], KnownFiles::default())).into_deleted_files();
        }

        handover
    }

    fn report_health(&self, files: &FollowedFiles) {
        match describe_unreadable(files.read_errors()) {
            Some(problem) => {
                let message = format!("{problem}; make the file readable, or exclude it with {FILE_PATTERN}");
                self.health.set(UNREADABLE_CONDITION, Condition::warning(message).with_setting(FILE_PATTERN));
            }
            None => self.health.clear(UNREADABLE_CONDITION),
        }

        match describe_unreadable(files.long_line_errors()) {
            Some(problem) => {
                let message = format!(
                    "{problem}, so the file is not read further; raise producer.override.max.request.size and any \
                     {MAX_LINE_BYTES_SETTING}, or skip such lines with errors.tolerance=all and no \
                     {MAX_LINE_BYTES_SETTING}"
                );
                self.health.set(LONG_LINE_CONDITION, Condition::warning(message).with_setting(MAX_LINE_BYTES_SETTING));
            }
            None => self.health.clear(LONG_LINE_CONDITION),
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
            let Some((line, offset)) = lines.next() else {
                self.lines.pop_front();
                continue;
            };

            let path = || self.partitions[index].get(FILENAME).map(Value::to_string).unwrap_or_default();
            if let Some(error) = lines.take_error(path) {
                self.bad_records.push((records.len(), error));
            }
            records.push(self.record(index, line, offset, timestamp));
        }
        records
    }

    fn record(&self, index: usize, line: ByteString, source_offset: SourceOffset, timestamp: i64) -> SourceRecord {
        let value = SchemaAndValue { schema: Some(self.schema.clone()), value: Value::String(line) };
        let key = self.keys[index].clone();
        let record = Record { key, timestamp: Some(timestamp), ..Record::new(self.topic.clone(), value) };

        SourceRecord { source_partition: self.partitions[index].clone(), source_offset, record }
    }
}
