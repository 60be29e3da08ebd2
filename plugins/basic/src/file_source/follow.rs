//! Follows a file as it grows or is rotated, truncated, copied, saved by an editor or deleted.
//!
//! A path refers to a series of files over time. The current file is always read to its end, even if the path now
//! refers to a different one. What happens next depends on what became of the file:
//!
//! * The file has been renamed, so it was rotated. It stays open for [`ROTATED_FILE_WAIT`] because its writer may still
//!   have it open. Meanwhile, the next file is read from the start.
//! * The file at the path starts with the same lines, so it was saved by an editor or copied. Reading continues in that
//!   file.
//! * The file at the path was truncated or rewritten. The remaining lines are read from the copy made by the rotation
//!   tool, if there is one, and then the file is read from the start.
//!
//! Files that were rotated in between are read first, even if they are compressed. The `rotation` module finds them.

mod last_line;
mod rotation;
mod takeover;

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use connect_api::{ConnectError, FieldMap};
use rustix::fs::Stat;
use tracing::{info, warn};

use super::charset::Charset;
use super::checkpoint::{Checkpoint, with_released};
use super::incidents::{Incident, IncidentKind};
use super::invalid_bytes::InvalidBytes;
use super::line_batch::LineBatch;
use super::lines::{Lines, MAX_LINE_BYTES, SplitError};
use super::links;
use super::path_hints;
use super::reached::ReachedOffset;
use super::reader::{FileReader, ReadError, ReadOutcome};
use super::versions::{FileTimes, microseconds};

pub use takeover::{Neighbours, NewFile};

/// How long a rotated or deleted file is still read after it last grew. The program that writes the file may be slow to
/// reopen its log, for example because it finishes long requests first.
pub const ROTATED_FILE_WAIT: Duration = Duration::from_secs(5 * 60);
/// Maximum number of rotated files kept open per path. The newest ones are kept.
pub const MAX_ROTATED_FILES: usize = 8;
/// How long to wait for another program to finish changing the file. An editor that saves in place first makes the file
/// shorter than the read position, and logrotate creates a file that is not readable at first.
pub const SETTLE_TIME: Duration = Duration::from_millis(500);
/// The coarsest timestamp resolution of file systems. Two writes within this time are indistinguishable unless the file
/// grows.
const MTIME_RESOLUTION: Duration = Duration::from_secs(1);
/// A running task checks its file every second. After a longer gap than this, it was paused or held up.
const MAX_CHECK_GAP: Duration = Duration::from_secs(2);
/// The minimum time between two attempts to get past a line that is too long. Each reads the line again.
const LONG_LINE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Options for reading files.
#[derive(Clone, Default)]
pub struct FollowOptions {
    /// The encoding to use unless a file has a byte order mark.
    pub charset: Charset,
    pub invalid_bytes: InvalidBytes,
    /// How long to wait for the terminator of the last line. `None` waits indefinitely.
    pub incomplete_line_timeout: Option<Duration>,
    /// It is set for a directory source, for which a missing file is no problem either.
    pub neighbours: Option<Arc<Neighbours>>,
    /// The paths out of which no symbolic link may lead.
    pub allowed_paths: Arc<[PathBuf]>,
    /// The length of a line above which reading stops.
    pub max_line_bytes: Option<usize>,
}

/// An error while following a file.
#[derive(Debug)]
pub enum FollowError {
    /// The file is currently unreadable or is not text. This may change, and does not affect other files.
    Unreadable(ConnectError),
    /// The next line is too long. This does not affect other files either.
    LongLine(ConnectError),
    /// Reading cannot continue.
    Fatal(ConnectError),
}

impl From<FollowError> for ConnectError {
    fn from(follow_error: FollowError) -> Self {
        match follow_error {
            FollowError::Unreadable(error) | FollowError::LongLine(error) | FollowError::Fatal(error) => error,
        }
    }
}

/// Returns whether the permissions or the first bytes of a file would make it [`FollowError::Unreadable`]. This reads
/// no lines and logs nothing.
pub fn is_unreadable(path: &Path, options: &FollowOptions) -> bool {
    let file = File::open(path).map_err(ReadError::Io);

    match file.and_then(|file| FileReader::new(file, &Checkpoint::default(), options.charset)) {
        Err(ReadError::Io(error)) => error.kind() == io::ErrorKind::PermissionDenied,
        Err(ReadError::Split(SplitError::NotText(_))) => true,
        _ => false,
    }
}

/// Reads complete lines from the regular file at a path.
///
/// All I/O happens on the caller's thread. Typically few of many files grow, and a `stat` or a read from the page cache
/// is cheaper than a handoff to another thread.
pub struct FileFollower {
    path: PathBuf,
    options: FollowOptions,
    /// Where to resume while no file is open.
    checkpoint: Checkpoint,
    current: Option<CurrentFile>,
    rotated: Vec<RotatedFile>,
    /// Rotated files listed in the stored offset that have not been searched for yet.
    unopened_rotated: Vec<Checkpoint>,
    /// Where reading stopped in files that still exist under other names.
    released: Vec<Checkpoint>,
    new_file: Option<Box<NewFile>>,
    /// Whether a file has been opened or released since [`FileFollower::take_has_other_files`].
    has_other_files: bool,
    /// Whether the name looks like a rotated version of another followed name, so that its files expire routinely.
    is_rotated_name: bool,
    /// The most recent stat of the path. `unchanged_since` is when it last changed.
    stat: Option<FileStat>,
    unchanged_since: Instant,
    /// Whether there is nothing to do until the stat changes.
    idle: bool,
    /// When an idle follower reads again, even if the stat is the same.
    retry_at: Option<Instant>,
    /// Whether the timeout of the last line has passed since the stat changed, and has had its effect.
    is_last_line_handled: bool,
    /// When the follower first found that the file at the path is shorter than the read position, or is not readable
    /// yet.
    settling_since: Option<Instant>,
    /// The status message while the path does not exist. It is logged once, not on every read.
    missing_status: Option<Box<str>>,
    /// Why the file is unreadable, until another attempt is made.
    read_error: Option<Box<str>>,
    /// When reading last stopped at a line that is too long, until another attempt is made.
    long_line_at: Option<Instant>,
    /// When the path was last checked for changes.
    checked_at: Instant,
    /// Whether the path may have changed unobserved since the follower last caught up with it.
    was_away: bool,
    /// Whether the last read left lines in the file.
    is_behind: bool,
    /// Whether the file is closed only to save resources.
    is_evicted: bool,
    /// The versions that have been read or skipped on the way to the file at the path. Misleading timestamps must not
    /// lead back to them.
    passed: Vec<(u64, i64)>,
    /// Deleted files that an earlier follower of the path had open.
    inherited: Vec<File>,
    /// Whether no offset is stored and no file has been opened.
    lacks_offset: bool,
    /// Whether an offset is stored and no file has been opened.
    is_resuming: bool,
    /// The offset at the start of the first file, until it is taken.
    first_offset: Option<FieldMap>,
    /// Whether the checkpoint has changed in a way that no record's offset shows.
    is_offset_outdated: bool,
    incidents: Vec<Incident>,
}

struct CurrentFile {
    reader: FileReader,
    /// Whether this is a copy made by a rotation tool, so that no further lines will be written to it.
    is_copy: bool,
    /// Whether it is still unknown if the file has been read under another name.
    is_new: bool,
    /// When the file last yielded lines.
    last_grew_at: Instant,
}

impl CurrentFile {
    fn has_same_stat(&self, earlier: &Metadata) -> bool {
        self.reader.metadata().is_ok_and(|latest| FileStat::from_metadata(&latest) == FileStat::from_metadata(earlier))
    }
}

struct RotatedFile {
    reader: FileReader,
    last_grew_at: Instant,
}

/// The metadata used to detect changes. While all fields are equal, the content is assumed to be unchanged.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FileStat {
    device_and_inode: (u64, u64),
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
    mode: u32,
}

impl FileStat {
    /// Returns the stat of `path`, or `None` if it is not accessible.
    pub fn from_path(path: &Path) -> Option<FileStat> {
        fs::metadata(path).ok().as_ref().map(FileStat::from_metadata)
    }

    /// The device that the file is on.
    pub fn device(&self) -> u64 {
        self.device_and_inode.0
    }

    /// Converts the result of a raw `stat` call.
    pub fn from_raw(stat: &Stat) -> FileStat {
        let nanoseconds = |part| i64::try_from(part).unwrap_or_default();
        FileStat {
            device_and_inode: (stat.st_dev, stat.st_ino),
            length: u64::try_from(stat.st_size).unwrap_or_default(),
            modified: (stat.st_mtime, nanoseconds(stat.st_mtime_nsec)),
            changed: (stat.st_ctime, nanoseconds(stat.st_ctime_nsec)),
            mode: stat.st_mode,
        }
    }

    fn from_metadata(metadata: &Metadata) -> FileStat {
        FileStat {
            device_and_inode: (metadata.dev(), metadata.ino()),
            length: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            mode: metadata.mode(),
        }
    }
}

impl FileFollower {
    /// Creates a follower that resumes at the stored offset, if any. Does not open any file.
    pub fn new(
        path: PathBuf,
        offset: Option<&FieldMap>,
        options: FollowOptions,
        now: Instant,
    ) -> Result<FileFollower, ConnectError> {
        let (checkpoint, unopened_rotated) = offset.map(Checkpoint::from_offset).transpose()?.unwrap_or_default();
        Ok(FileFollower {
            path,
            options,
            checkpoint,
            current: None,
            rotated: Vec::new(),
            unopened_rotated,
            released: offset.map(Checkpoint::released_in).unwrap_or_default(),
            new_file: None,
            has_other_files: false,
            is_rotated_name: false,
            stat: None,
            unchanged_since: now,
            idle: false,
            retry_at: None,
            is_last_line_handled: false,
            settling_since: None,
            missing_status: None,
            read_error: None,
            long_line_at: None,
            checked_at: now,
            was_away: true,
            is_behind: false,
            is_evicted: false,
            passed: Vec::new(),
            inherited: Vec::new(),
            lacks_offset: offset.is_none(),
            is_resuming: offset.is_some(),
            first_offset: None,
            is_offset_outdated: false,
            incidents: Vec::new(),
        })
    }

    /// Provides the [deleted files](FileFollower::deleted_files) of a follower that has just stopped.
    pub fn inherit(self, files: Vec<File>) -> FileFollower {
        FileFollower { was_away: files.is_empty(), inherited: files, ..self }
    }

    pub fn set_rotated_name(&mut self) {
        self.is_rotated_name = true;
    }

    /// Returns the open files that no later follower would open, and that have or may still receive unread lines.
    pub fn deleted_files(self) -> Vec<File> {
        let recently = microseconds(SystemTime::now() - ROTATED_FILE_WAIT);
        let is_needed = |reader: &&FileReader| {
            reader.metadata().is_ok_and(|metadata| {
                let is_active = metadata.len() > reader.read_position() || FileTimes::of(&metadata).changed > recently;
                is_active && (metadata.nlink() == 0 || self.is_rotated_without_successor(reader, &metadata))
            })
        };

        let mut files: Vec<File> = self.readers().filter(is_needed).filter_map(FileReader::plain_file).collect();
        files.extend(self.inherited);
        files
    }

    fn readers(&self) -> impl Iterator<Item = &FileReader> {
        self.rotated.iter().map(|rotated| &rotated.reader).chain(self.current.iter().map(|current| &current.reader))
    }

    /// Returns an offset that should be stored before `lines`, the result of the last read.
    pub fn take_reached(&mut self, lines: &LineBatch) -> Option<ReachedOffset> {
        let has_lines = !lines.is_empty();
        let first_offset = self.first_offset.take();

        let is_due = std::mem::take(&mut self.is_offset_outdated) && !has_lines && self.unopened_rotated.is_empty();
        let offset = match is_due {
            true => self.offset(&encode_rotated(&self.rotated, None)),
            false => first_offset?,
        };

        Some(ReachedOffset { offset, has_lines })
    }

    fn offset(&self, rotated: &str) -> FieldMap {
        with_released(self.current_checkpoint().to_offset(rotated), &self.released)
    }

    pub fn take_incidents(&mut self) -> Vec<Incident> {
        std::mem::take(&mut self.incidents)
    }

    /// Records that a watcher has been checking the path until now.
    pub fn confirm_watched(&mut self, now: Instant) {
        self.checked_at = now;
    }

    /// Returns whether a compressed file is being read. Closing it means decompressing it from the start again.
    pub fn is_decompressing(&self) -> bool {
        self.readers().any(FileReader::is_decompressing)
    }

    /// Returns whether [`FileFollower::read_error`] is about a line that is too long.
    pub fn is_at_long_line(&self) -> bool {
        self.long_line_at.is_some()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the position after the last line returned.
    pub fn position(&self) -> u64 {
        self.current.as_ref().map_or(self.checkpoint.position, |current| current.reader.position())
    }

    /// Returns whether any file is open.
    pub fn is_open(&self) -> bool {
        self.current.is_some() || !self.rotated.is_empty()
    }

    /// Returns the number of buffered bytes of an incomplete line.
    pub fn pending_bytes(&self) -> usize {
        self.current.as_ref().map_or(0, |current| current.reader.pending_bytes())
    }

    /// Returns whether any rotated file may still be written to.
    pub fn has_rotated_files(&self) -> bool {
        !self.rotated.is_empty()
    }

    /// Returns whether the last read stopped at its limit for scanning NUL bytes or decompressing, so the next one may
    /// find lines immediately.
    pub fn has_more(&self) -> bool {
        self.readers().any(FileReader::has_more)
    }

    /// Returns the file's stat if reads will find nothing until that stat changes.
    pub fn idle_stat(&self) -> Option<FileStat> {
        let needs_polling = self.has_rotated_files() || self.has_waiting_line() || self.retry_at.is_some();
        self.stat.filter(|_| self.idle && !needs_polling)
    }

    /// Closes all files but keeps the checkpoint. Any buffered incomplete line is read again later.
    pub fn close(&mut self) {
        self.close_current();
        self.is_evicted = true;

        let sends_last_lines = self.options.incomplete_line_timeout.is_some();
        for RotatedFile { reader, .. } in std::mem::take(&mut self.rotated) {
            match reader.is_decompressing() || sends_last_lines && reader.has_incomplete_line() {
                true => self.unopened_rotated.push(reader.checkpoint()),
                false => self.release_reader(&reader),
            }
        }

        // Free the buffered start of the file, since there may be many closed files and the fingerprint is enough to
        // identify them.
        self.checkpoint.head = Vec::new();
    }

    /// Returns whether the last read found a file at the path.
    pub fn exists(&self) -> bool {
        self.stat.is_some()
    }

    /// Returns why the file is unreadable. [`FileFollower::read`] returns that error only once per change of the file.
    pub fn read_error(&self) -> Option<&str> {
        self.read_error.as_deref()
    }

    /// Returns up to one block of complete lines, or an empty batch if there are none.
    pub fn read(&mut self, now: Instant) -> Result<LineBatch, FollowError> {
        if let Some(stopped_at) = self.long_line_at {
            let is_due = now.saturating_duration_since(stopped_at) >= LONG_LINE_RETRY_DELAY;
            if !is_due || FileStat::from_path(&self.path) == self.stat {
                return Ok(LineBatch::default());
            }
            self.long_line_at = None;
        }

        let result = self.read_if_changed(now);

        if let Err(FollowError::Unreadable(error) | FollowError::LongLine(error)) = &result {
            self.read_error = Some(error.message().into());
        }
        if matches!(result, Err(FollowError::LongLine(_))) {
            self.stop_at_long_line(now);
        }

        result
    }

    /// Closes the files, so that the next attempt finds the line anew, or finds that it was removed.
    fn stop_at_long_line(&mut self, now: Instant) {
        self.unopened_rotated.extend(self.rotated.drain(..).map(|rotated| rotated.reader.checkpoint()));
        self.close();

        self.long_line_at = Some(now);
        self.is_behind = true;
        self.idle = false;
    }

    fn read_if_changed(&mut self, now: Instant) -> Result<LineBatch, FollowError> {
        if self.reopen_rotated_files(now).is_err() {
            return Ok(LineBatch::default());
        }
        if let Some(batch) = self.read_rotated(now)? {
            return Ok(batch);
        }
        let path_metadata = self.stat(now)?;
        if self.retry_at.take_if(|time| *time <= now).is_some() {
            self.idle = false;
        }
        if self.idle && !(self.has_waiting_line() && self.has_path_rested(now)) {
            return Ok(LineBatch::default());
        }

        self.read_error = None;
        let result = self.read_current(path_metadata.as_ref(), now);
        if matches!(result, Err(FollowError::Unreadable(_))) {
            // Retry only after the file changes. A pending incomplete line must not cause a retry on every poll.
            self.idle = true;
            self.is_last_line_handled = true;
        }
        result
    }

    /// Returns the metadata of the file at the path, and records whether it has changed.
    fn stat(&mut self, now: Instant) -> Result<Option<Metadata>, FollowError> {
        let path_metadata = match fs::metadata(&self.path) {
            Ok(metadata) if metadata.is_file() => Ok(Some(metadata)),
            Ok(metadata) => {
                let kind = if metadata.is_dir() { "a directory" } else { "not a regular file" };
                let message = format!("cannot read lines from {}: it is {kind}", self.path.display());
                Err(FollowError::Unreadable(ConnectError::fatal(message)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.follow_error("examine", error.into())),
        };
        let stat = path_metadata.as_ref().ok().and_then(Option::as_ref).map(FileStat::from_metadata);
        if stat != self.stat || path_metadata.is_err() {
            (self.stat, self.unchanged_since, self.idle) = (stat, now, false);
            self.is_last_line_handled = false;
            self.was_away |= now.saturating_duration_since(self.checked_at) > MAX_CHECK_GAP;
        }

        self.checked_at = now;
        path_metadata
    }

    fn read_current(&mut self, path_metadata: Option<&Metadata>, now: Instant) -> Result<LineBatch, FollowError> {
        // The content of a file that was empty cannot reveal a copy-and-truncate rotation, so search for one.
        if let (Some(CurrentFile { reader, .. }), Some(metadata)) = (&self.current, path_metadata)
            && reader.read_position() == 0
            && reader.is_same_file(metadata)
            && !self.is_in_place(&reader.checkpoint(), metadata)
        {
            self.close_current();
        }

        if self.current.is_none() && !self.open(path_metadata, now)? {
            self.is_last_line_handled = true;
            return Ok(LineBatch::default());
        }
        let Some(current) = &self.current else { return Ok(LineBatch::default()) };
        // The metadata from the last stat, if the path still refers to the current file.
        let current_metadata = path_metadata.filter(|path_metadata| current.reader.is_same_file(path_metadata));
        if current.is_new {
            let file = NewFile::of(&current.reader);
            self.new_file = file.map_err(|error| self.follow_error("examine", error.into()))?.map(Box::new);
        }
        if self.new_file.is_some() {
            self.idle = false;
            return Ok(LineBatch::default());
        }

        // A new file was empty just now. Whatever it has received since must wait for the next check.
        let Some(current) = &mut self.current else { return Ok(LineBatch::default()) };
        let outcome = if current.is_new { Ok(ReadOutcome::End) } else { current.reader.read() };
        let lines = match outcome {
            Ok(ReadOutcome::Lines(lines)) => lines,
            Ok(ReadOutcome::End) => self.take_last_line(current_metadata, now),
            Ok(ReadOutcome::Pending) => return Ok(LineBatch::default()),
            Ok(ReadOutcome::Damaged(path, error)) => {
                self.report_unreadable(&path, self.position(), &error, now);
                return Ok(LineBatch::default());
            }
            Ok(ReadOutcome::Changed) => {
                info!(file = %self.path.display(), position = self.position(),
                    "the file was truncated or rewritten");
                self.close_current();
                return Ok(LineBatch::default());
            }
            // On a network file system, another client can delete a file that is open here.
            Err(ReadError::Io(error)) if current_metadata.is_none() => {
                warn!(file = %self.path.display(), position = self.position(), %error,
                    "the previous file is no longer readable; any lines after this position are lost");
                self.close_current();
                return Ok(LineBatch::default());
            }
            Err(failure) if current_metadata.is_none() => return Err(self.rotated_error(self.position(), failure)),
            Err(failure) => return Err(self.follow_error("read", failure)),
        };
        if lines.is_empty() {
            if !self.handle_end_of_file(path_metadata, now)? {
                return Ok(LineBatch::default());
            }
            let path_metadata = self.stat(now)?;
            return self.read_current(path_metadata.as_ref(), now);
        }

        let Some(current) = &mut self.current else { return Ok(LineBatch::default()) };
        current.last_grew_at = now;
        if let Some(metadata) = current_metadata {
            current.reader.set_modified(metadata);
        }

        self.is_behind = current_metadata.is_none_or(|metadata| metadata.len() > current.reader.read_position());
        self.was_away &= self.is_behind;
        self.checkpoint.is_finished = false;

        let identity = current.reader.identity().clone();
        let offset = self.offset(&encode_rotated(&self.rotated, None));
        Ok(LineBatch::current(lines.with_invalid_bytes(self.options.invalid_bytes), identity, offset))
    }

    /// Handles the end of the current file. Returns `true` if reading has switched to another file.
    fn handle_end_of_file(&mut self, path_metadata: Option<&Metadata>, now: Instant) -> Result<bool, FollowError> {
        self.is_behind = false;
        self.update_missing(path_metadata.is_none());

        let Some(path_metadata) = path_metadata else {
            if self.handle_removed_file(now) {
                return Ok(true);
            }
            if self.is_deleted_and_idle(now) {
                self.close_current();
                self.idle = true;
            }
            return Ok(false);
        };
        if self.current.as_ref().is_some_and(|current| !current.reader.is_same_file(path_metadata)) {
            return self.handle_replaced_file(now);
        }

        self.was_away = false;
        self.is_offset_outdated |= std::mem::take(&mut self.checkpoint.is_finished);

        let has_preallocated_space =
            self.current.as_ref().is_some_and(|current| current.reader.has_preallocated_space());
        // A write to preallocated space leaves the length unchanged, so a stat reveals it only by its timestamps.
        let stat_detects_changes =
            !has_preallocated_space || now.saturating_duration_since(self.unchanged_since) >= MTIME_RESOLUTION;
        self.idle = stat_detects_changes && !self.has_more();
        Ok(false)
    }

    /// Returns whether the current file has been deleted and not written to for a long time. Such a file must be
    /// closed, so that its disk space is freed.
    fn is_deleted_and_idle(&self, now: Instant) -> bool {
        self.current.as_ref().is_some_and(|current| {
            now.saturating_duration_since(current.last_grew_at.max(self.unchanged_since)) >= ROTATED_FILE_WAIT
                && current.reader.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
        })
    }

    /// Reads lines that were written to a rotated file after its rotation.
    fn read_rotated(&mut self, now: Instant) -> Result<Option<LineBatch>, FollowError> {
        let mut index = 0;
        let mut surplus = self.rotated.len().saturating_sub(MAX_ROTATED_FILES);
        while let Some(RotatedFile { reader, last_grew_at }) = self.rotated.get_mut(index) {
            let previous_end = reader.read_position();
            let mut lines = match reader.read_if_grown() {
                Ok(ReadOutcome::Lines(lines)) => lines,
                Ok(ReadOutcome::End) => Lines::default(),
                Ok(ReadOutcome::Pending) => return Ok(Some(LineBatch::default())),
                Ok(ReadOutcome::Damaged(path, error)) => {
                    let position = reader.position();
                    self.report_unreadable(&path, position, &error, now);
                    continue;
                }
                // The file was truncated, perhaps in order to erase it.
                Ok(ReadOutcome::Changed) => {
                    self.rotated.remove(index);
                    continue;
                }
                // On a network file system, this is the normal result of compressing the file.
                Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::StaleNetworkFileHandle => {
                    warn!(file = %self.path.display(), %error,
                        "a rotated file is no longer readable; any further lines written to it are lost");
                    self.rotated.remove(index);
                    continue;
                }
                Err(ReadError::Io(error)) => {
                    let message = format!(
                        "cannot read a rotated version of {} after byte {}: {error}; recover any later lines manually",
                        self.path.display(),
                        reader.position()
                    );
                    self.report(IncidentKind::Loss, message, now);
                    self.rotated.remove(index);
                    continue;
                }
                Err(failure) => return Err(self.rotated_error(self.rotated[index].reader.position(), failure)),
            };
            if reader.read_position() != previous_end || !lines.is_empty() {
                *last_grew_at = now;
            }
            let idle_time = now.saturating_duration_since(*last_grew_at);
            let is_closing = idle_time >= ROTATED_FILE_WAIT || reader.is_compressed() || surplus > 0;
            if lines.is_empty() {
                let is_due = match is_closing {
                    true => self.options.incomplete_line_timeout.is_some(),
                    false => {
                        self.options.has_reader_rested(reader, idle_time) && !self.options.must_await_character(reader)
                    }
                };
                if is_due || reader.has_cr_terminated_line() {
                    lines = reader.flush_line();
                }
            }
            if !lines.is_empty() {
                let lines = lines.with_invalid_bytes(self.options.invalid_bytes);
                let (identity, sent_unterminated) = (reader.identity().clone(), reader.checkpoint().sent_unterminated);
                let others = encode_rotated(&self.rotated, Some(index));
                return Ok(Some(LineBatch::rotated(lines, identity, sent_unterminated, self.offset(""), others)));
            }
            if !is_closing {
                index += 1;
                continue;
            }
            if reader.has_incomplete_line() {
                let message = format!(
                    "skipping the unterminated last line of a rotated file ({} bytes, written to {}); remove \
                     incomplete.line.timeout.ms=-1 to send such lines",
                    reader.pending_bytes(),
                    self.path.display()
                );
                self.report(IncidentKind::Loss, message, now);
            }
            let closed = self.rotated.remove(index);
            self.release_reader(&closed.reader);
            self.is_offset_outdated = true;
            surplus = surplus.saturating_sub(1);
        }
        Ok(None)
    }

    fn current_checkpoint(&self) -> Checkpoint {
        match &self.current {
            Some(current) => Checkpoint { is_finished: self.checkpoint.is_finished, ..current.reader.checkpoint() },
            None => self.checkpoint.clone(),
        }
    }

    fn close_current(&mut self) {
        self.checkpoint = self.current_checkpoint();
        self.current = None;
    }

    fn report(&mut self, kind: IncidentKind, message: String, now: Instant) {
        warn!(file = %self.path.display(), "{message}");
        self.incidents.push(Incident { kind, message, at: now });
    }

    /// Starts the [`SETTLE_TIME`] unless it has started already. Returns `false` once it has elapsed.
    fn start_or_continue_settling(&mut self, now: Instant) -> bool {
        now.saturating_duration_since(*self.settling_since.get_or_insert(now)) < SETTLE_TIME
    }

    /// Opens the file at the path. Returns `None` if it has just been removed.
    fn open_file(&self) -> Result<Option<File>, FollowError> {
        match links::resolve(&self.path, &self.options.allowed_paths).and_then(File::open) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.follow_error("open", error.into())),
        }
    }

    /// Returns the status message while the file does not exist.
    pub fn missing_file_status(&self) -> Option<&str> {
        self.missing_status.as_deref()
    }

    fn update_missing(&mut self, missing: bool) {
        if missing == self.missing_status.is_some() || self.options.neighbours.is_some() {
            return;
        }
        let (file, position) = (self.path.display(), self.position());
        if missing {
            let hint = path_hints::hint(&self.path);
            warn!(%file, position, "the file does not exist; waiting for it{hint}");
            self.missing_status = Some(format!("the file {file} does not exist{hint}").into());
        } else {
            info!(%file, position, "the file now exists");
            self.missing_status = None;
        }
    }

    fn follow_error(&self, action: &str, failure: ReadError) -> FollowError {
        Self::error_at(action, &self.path.to_string_lossy(), self.position(), failure)
    }

    fn rotated_error(&self, position: u64, failure: ReadError) -> FollowError {
        Self::error_at("read", &format!("a rotated version of {}", self.path.display()), position, failure)
    }

    fn error_at(action: &str, file: &str, position: u64, failure: ReadError) -> FollowError {
        match failure {
            ReadError::Io(error) => {
                let message = format!("cannot {action} {file} (at byte {position}): {error}");
                match error.kind() {
                    io::ErrorKind::PermissionDenied => FollowError::Unreadable(ConnectError::fatal(message)),
                    _ => FollowError::Fatal(ConnectError::fatal(message)),
                }
            }
            ReadError::Split(SplitError::NotText(reason)) => {
                FollowError::Unreadable(ConnectError::fatal(format!("cannot read lines from {file}: {reason}")))
            }
            ReadError::Split(SplitError::OverLimit { limit }) => FollowError::LongLine(ConnectError::fatal(format!(
                "the line at byte {position} of {file} is longer than {limit} bytes"
            ))),
            ReadError::Split(SplitError::TooLong { position }) => FollowError::LongLine(ConnectError::fatal(format!(
                "the line at byte {position} of {file} is longer than {MAX_LINE_BYTES} bytes"
            ))),
        }
    }
}

/// Returns whether a rotated file has data after the checkpoint or may still receive some.
fn may_grow(metadata: &Metadata, checkpoint: &Checkpoint) -> bool {
    let is_expired = |time: SystemTime| time.elapsed().is_ok_and(|age| age > ROTATED_FILE_WAIT);
    metadata.len() > checkpoint.position || !metadata.modified().is_ok_and(is_expired)
}

/// Encodes the rotated files for an offset, omitting the one at index `except`.
fn encode_rotated(rotated: &[RotatedFile], except: Option<usize>) -> String {
    let others = rotated.iter().enumerate().filter(|(index, _)| Some(*index) != except);
    others.map(|(_, rotated)| rotated.reader.checkpoint().to_text()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod rotation_tests;
#[cfg(test)]
mod tests;
