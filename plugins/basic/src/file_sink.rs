//! A sink connector that appends one line per record to a file or to standard output (Java: `FileStreamSinkConnector`
//! and its task).
//!
//! Each line is the record's value: strings and bytes unchanged, null as `null`, and everything else in Java's
//! `toString` format. Each batch is a single write. Offsets are committed only after `fdatasync`, so committed records
//! survive a power failure. Java does not sync.
//!
//! * A full disk or exceeded quota is a retriable error. The task remembers how much of the batch was written and the
//!   retry writes the rest, so no line is torn or duplicated. The task never truncates a partial write, because that
//!   could remove lines written by other tasks.
//! * Any other error, such as a read-only file system, fails the task with the file name and the cause.
//! * If the file is deleted while open, the task fails at the next commit. After a restart, it writes the uncommitted
//!   records to a new file.
//! * If the file is renamed and a new one is created at the path (rotation), the next batch goes to the new file.
//! * If the file ends with a partial line because a process died during a write, a newline is written first. The
//!   affected record is then delivered again in full.

mod connection_test;
mod text;
mod zone;

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use connect_api::{
    ConfigDef, ConfigKey, ConnectError, ConnectionTest, Connector, ConnectorContext, Importance, Plugin, Props, Result,
    SinkConnector, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, Type, Value, async_trait, sink::Offsets,
};

use crate::absolute_path;
use crate::file_source::links;

/// The connector's class name in configurations.
pub const CLASS: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
/// The task's class name.
pub const TASK_CLASS: &str = "org.apache.kafka.connect.file.FileStreamSinkTask";

/// How often a write to a full disk is retried. An attempt is cheap, so the delay does not grow.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::sink(
    CLASS,
    || Box::<FileStreamSinkConnector>::default(),
    TASK_CLASS,
    || Box::<FileStreamSinkTask>::default(),
);

const FILE: &str = "file";

/// A buffer that has grown beyond this size is not reused for the next batch.
const MAX_REUSED_BUFFER_BYTES: usize = 4 << 20;

fn definition() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::new(
            FILE,
            Type::String,
            Importance::High,
            "The file to write to. If not set, records are written to standard output.",
        )
        .optional(),
    )
}

/// Returns the configured file, or `None` for standard output.
fn configured_file(props: &Props) -> Result<Option<PathBuf>> {
    Ok(definition().parse(props)?.opt_string(FILE).filter(|file| !file.is_empty()).map(absolute_path))
}

/// Runs `tasks.max` tasks, which all append to the same file.
#[derive(Default)]
pub struct FileStreamSinkConnector {
    props: Props,
}

#[async_trait]
impl Connector for FileStreamSinkConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        let Ok(Some(path)) = configured_file(props) else {
            return test.passed(FILE, "`file` is not set, so the sink writes to standard output");
        };

        crate::connection_test::run(test, FILE, move |test| connection_test::check(&path, test)).await;
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        definition().parse(&props)?;
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.props.clone(); tasks_max])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SinkConnector for FileStreamSinkConnector {
    /// Offsets are stored only in Kafka, so there is nothing to validate.
    async fn alter_offsets(
        &mut self,
        _props: &Props,
        _offsets: &std::collections::BTreeMap<TopicPartition, Option<i64>>,
    ) -> Result<bool> {
        Ok(true)
    }
}

/// The task that writes the lines.
#[derive(Default)]
pub struct FileStreamSinkTask {
    /// The writer. It is moved to a blocking thread during calls that may block, and this field is `None` until such a
    /// call ends.
    writer: Option<LineWriter>,
    buffer: Vec<u8>,
    context: SinkTaskContext,
    /// What the task waits for while it uses its output.
    awaited: String,
}

#[async_trait]
impl SinkTask for FileStreamSinkTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let file = configured_file(&props)?;
        let allowed_paths = links::allowed_paths(&props);

        let output = file.as_ref().map_or_else(|| "standard output".to_owned(), |path| path.display().to_string());
        self.awaited = format!("{output} to accept data");

        let _waiting = self.context.health().waiting_for(&self.awaited);
        self.writer = Some(match file {
            None => LineWriter::new(Output::Stdout),
            // Open the file on this thread where possible, so that 1,000 sinks starting at once do not need 1,000
            // blocking threads.
            Some(path) if opens_without_blocking(&path) => LineWriter::append_to(path, allowed_paths)?,
            Some(path) => {
                let opened = tokio::task::spawn_blocking(move || LineWriter::append_to(path, allowed_paths));
                opened.await.map_err(|error| {
                    ConnectError::fatal("opening the output file was interrupted").caused_by(error)
                })??
            }
        });
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        let batch = BatchId::from_records(records);
        // A retry only writes the remainder of the failed attempt, so the lines need not be formatted again.
        let is_retry = self.writer.as_ref().is_some_and(|writer| writer.is_retry_of(&batch));
        if !is_retry {
            records.iter().for_each(|record| write_line(&mut buffer, &record.value.value));
        }

        let _waiting = self.context.health().waiting_for(&self.awaited);
        let result = match &mut self.writer {
            // A write to a regular file only reaches the page cache, which is cheaper than handing off to another
            // thread.
            Some(writer) if writer.is_regular_file() => writer.write(batch, &buffer),
            _ => {
                let work = move |writer: &mut LineWriter| {
                    let result = writer.write(batch, &buffer);
                    (buffer, result)
                };
                let (returned_buffer, result) = self.on_blocking_thread(work).await?;
                buffer = returned_buffer;
                result
            }
        };
        if buffer.capacity() <= MAX_REUSED_BUFFER_BYTES {
            self.buffer = buffer;
        }
        if result.is_err() {
            self.context.timeout(RETRY_DELAY);
        }
        result
    }

    async fn flush(&mut self, _offsets: &Offsets) -> Result<()> {
        match &self.writer {
            Some(writer) if writer.is_durable() => Ok(()),
            _ => {
                let _waiting = self.context.health().waiting_for(&self.awaited);
                self.on_blocking_thread(LineWriter::sync).await?
            }
        }
    }

    async fn stop(&mut self) -> Result<()> {
        self.writer = None;
        Ok(())
    }
}

impl FileStreamSinkTask {
    async fn on_blocking_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut LineWriter) -> T + Send + 'static,
    ) -> Result<T> {
        let interrupted = || ConnectError::fatal("the task has not been started, or a previous write was interrupted");
        let mut writer = self.writer.take().ok_or_else(interrupted)?;
        let join_handle = tokio::task::spawn_blocking(connect_cpu::inherit_blocking(move || {
            let result = work(&mut writer);
            (writer, result)
        }));
        let (writer, result) = join_handle.await.map_err(|error| interrupted().caused_by(error))?;
        self.writer = Some(writer);
        Ok(result)
    }
}

#[inline]
fn write_line(buffer: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => buffer.extend_from_slice(text.as_bytes()),
        Value::Bytes(bytes) => buffer.extend_from_slice(bytes),
        other => text::append(buffer, other, zone::local_time),
    }
    buffer.push(b'\n');
}

/// Identifies a batch by its first record and length, to recognize the retry of a failed `put`.
#[derive(Debug, Clone, PartialEq)]
struct BatchId {
    first: Option<(TopicPartition, i64)>,
    record_count: usize,
}

impl BatchId {
    fn from_records(records: &[SinkRecord]) -> Self {
        let first = records.first().map(|record| (record.original.clone(), record.original_offset));
        BatchId { first, record_count: records.len() }
    }
}

enum Output {
    File {
        path: PathBuf,
        file: File,
        /// Whether this is a regular file. A pipe or device may be slow or have no reader.
        is_regular: bool,
    },
    Stdout,
    #[cfg(test)]
    Test(Box<dyn Write + Send>),
}

struct LineWriter {
    output: Output,
    /// Files that have been rotated since the last commit and still need to be synced.
    rotated: Vec<File>,
    /// The batch of a failed call and its unwritten bytes.
    unwritten: Option<(BatchId, Vec<u8>)>,
    has_unsynced_data: bool,
    /// The paths out of which no symbolic link may lead.
    allowed_paths: Vec<PathBuf>,
}

impl LineWriter {
    fn new(output: Output) -> Self {
        LineWriter { output, rotated: Vec::new(), unwritten: None, has_unsynced_data: false, allowed_paths: Vec::new() }
    }

    fn append_to(path: PathBuf, allowed_paths: Vec<PathBuf>) -> Result<Self> {
        let open_error = |error: io::Error| {
            ConnectError::fatal(format!("cannot open {} for appending: {error}", path.display())).with_setting(FILE)
        };
        let target = links::resolve_output(&path, &allowed_paths).map_err(open_error)?;
        let file = OpenOptions::new().create(true).append(true).open(&target).map_err(open_error)?;
        let has_partial_line = ends_with_partial_line(&target).map_err(open_error)?;
        let is_regular = file.metadata().map_err(open_error)?.is_file();
        let mut writer = LineWriter { allowed_paths, ..LineWriter::new(Output::File { path, file, is_regular }) };
        if has_partial_line {
            writer.write(BatchId::from_records(&[]), b"\n")?;
        }
        Ok(writer)
    }

    fn is_regular_file(&self) -> bool {
        matches!(self.output, Output::File { is_regular: true, .. })
    }

    fn is_retry_of(&self, batch: &BatchId) -> bool {
        self.unwritten.as_ref().is_some_and(|(failed_batch, _)| failed_batch == batch)
    }

    /// Writes a batch of lines. After a retriable error, the next call first writes the remainder of the failed batch.
    /// If that call is for the same batch, `lines` is ignored.
    fn write(&mut self, batch: BatchId, lines: &[u8]) -> Result<()> {
        if let Some((failed_batch, rest)) = self.unwritten.take() {
            let is_retry = failed_batch == batch;
            self.write_all(failed_batch, &rest)?;
            if is_retry {
                return Ok(());
            }
        }
        self.reopen_if_rotated()?;
        self.write_all(batch, lines)
    }

    /// Switches to the file now at the path if the open file has been rotated.
    fn reopen_if_rotated(&mut self) -> Result<()> {
        let Output::File { path, file, is_regular: true } = &self.output else { return Ok(()) };
        let (Ok(path_metadata), Ok(open_metadata)) = (std::fs::metadata(path), file.metadata()) else { return Ok(()) };
        let is_same = (path_metadata.dev(), path_metadata.ino()) == (open_metadata.dev(), open_metadata.ino());
        // If the open file was deleted with unsynced data, that data may be lost. Keep that file open, so that the next
        // commit fails and the records are delivered again.
        if is_same || !path_metadata.is_file() || open_metadata.nlink() == 0 && self.has_unsynced_data {
            return Ok(());
        }
        tracing::info!(file = %path.display(), "the file was rotated; switching to the new file");
        let new_writer = LineWriter::append_to(path.clone(), self.allowed_paths.clone())?;
        if let Output::File { file, .. } = std::mem::replace(&mut self.output, new_writer.output) {
            self.rotated.push(file);
        }
        Ok(())
    }

    fn write_all(&mut self, batch: BatchId, mut bytes: &[u8]) -> Result<()> {
        self.has_unsynced_data = true;
        while !bytes.is_empty() {
            match self.output.write(bytes) {
                Ok(0) => return Err(self.io_error("write to", &io::ErrorKind::WriteZero.into())),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.unwritten = Some((batch, bytes.to_vec()));
                    return Err(self.io_error("write to", &error));
                }
            }
        }
        Ok(())
    }

    /// Syncs everything written so far to disk.
    fn sync(&mut self) -> Result<()> {
        // A partly written batch must not be committed. No check is needed here, because the runtime retries the batch
        // before it flushes.
        for file in &self.rotated {
            file.sync_data().map_err(|error| self.io_error("sync", &error))?;
        }
        self.rotated.clear();
        self.output.sync().map_err(|error| self.io_error("sync", &error))?;
        self.output.ensure_not_removed()?;
        self.has_unsynced_data = false;
        Ok(())
    }

    fn is_durable(&self) -> bool {
        !self.has_unsynced_data
    }

    fn io_error(&self, action: &str, error: &io::Error) -> ConnectError {
        let target = match &self.output {
            Output::File { path, .. } => path.display().to_string(),
            _ => "standard output".to_owned(),
        };
        let message = format!("cannot {action} {target}: {error}");
        match error.kind() {
            // After a failed sync the kernel may have dropped dirty pages, so the only safe recovery is redelivery from
            // the last commit.
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded if action != "sync" => {
                ConnectError::retriable(message)
            }
            _ => ConnectError::fatal(message),
        }
    }
}

impl Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Output::File { file, .. } => file.write(bytes),
            Output::Stdout => io::stdout().write(bytes),
            #[cfg(test)]
            Output::Test(output) => output.write(bytes),
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        match self {
            Output::File { file, .. } => match file.sync_data() {
                // Devices such as /dev/null do not support syncing.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
                result => result,
            },
            Output::Stdout => io::stdout().flush(),
            #[cfg(test)]
            Output::Test(output) => output.flush(),
        }
    }
}

impl Output {
    /// Fails if the file has been deleted. Writes to it still succeed, but the data can never be read.
    fn ensure_not_removed(&self) -> Result<()> {
        match self {
            Output::File { path, file, .. } if file.metadata().is_ok_and(|metadata| metadata.nlink() == 0) => {
                Err(ConnectError::fatal(format!(
                    "{} was removed while it was being written; restart the task to rewrite all records since the \
                     last commit",
                    path.display()
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether `path` is a regular file or does not exist yet. Opening a pipe blocks until it has a reader.
fn opens_without_blocking(path: &Path) -> bool {
    std::fs::metadata(path).map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |metadata| metadata.is_file())
}

fn ends_with_partial_line(path: &Path) -> io::Result<bool> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() == 0 {
        return Ok(false);
    }
    let mut file = match File::open(path) {
        // The file may be write-only, in which case its last byte cannot be checked.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(false),
        file => file?,
    };
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last != *b"\n")
}

#[cfg(test)]
mod tests;
