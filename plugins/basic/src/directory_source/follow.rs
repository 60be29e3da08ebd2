//! Follows many growing files while keeping only a few of them open.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Result};
use tracing::{info, warn};

use super::renames::KnownFiles;
use super::scan::base_name;
use crate::file_source::checkpoint::Checkpoint;
use crate::file_source::follow::{FileFollower, FollowError};
use crate::file_source::incidents::Incident;
use crate::file_source::line_batch::LineBatch;
use crate::file_source::reached::ReachedOffset;
use crate::file_source::reader::BLOCK_BYTES;

/// Maximum number of files that a task keeps open, not counting rotated ones. The least recently visited file is closed
/// first. However, a path with a rotated, deleted or compressed file is closed only if there is no other choice.
pub const MAX_OPEN_FILES: usize = 64;
/// Maximum size of an incomplete line that stays buffered. A longer line is dropped from memory, and read again when
/// its file grows.
const MAX_PENDING_BYTES: usize = 1 << 20;
/// Time limit for one round over all files. It is checked after each file, so that the task can deliver the lines found
/// so far, or stop. A round can be slow if many files are new to the task, or were rotated in a very large directory.
const MAX_ROUND_DURATION: Duration = Duration::from_secs(1);

/// A set of followed files with their read positions.
pub struct FollowedFiles {
    files: Vec<FollowedFile>,
    known: KnownFiles,
    /// Index of the next file to visit.
    next_index: usize,
    /// Indices of the open files, most recently visited last.
    open_indexes: VecDeque<usize>,
    /// The number of consecutive visits that found no lines.
    idle_visits: usize,
    /// The offsets to store before the lines of the last read, each with the index of its file.
    pub reached: Vec<(usize, ReachedOffset)>,
    /// The incidents that the task has not taken yet.
    pub incidents: Vec<Incident>,
}

struct FollowedFile {
    follower: FileFollower,
    /// The index of the name of which this one looks like a rotated version.
    base: Option<usize>,
    /// Whether the current read error has been logged.
    error_logged: bool,
}

impl FollowedFiles {
    /// Creates the set. Files are indexed in iteration order.
    pub fn new(followers: impl IntoIterator<Item = FileFollower>, mut known: KnownFiles) -> FollowedFiles {
        let followers: Vec<FileFollower> = followers.into_iter().collect();
        let names = followers.iter().map(|it| it.path().file_name().and_then(|name| name.to_str()).unwrap_or_default());
        let indexes: HashMap<&str, usize> = names.clone().zip(0..).collect();
        let base_of = |name| Some(indexes[&*base_name(name, |base| indexes.contains_key(base))?]);
        let bases: Vec<Option<usize>> = names.map(base_of).collect();

        let mut files = Vec::with_capacity(followers.len());
        for (mut follower, base) in followers.into_iter().zip(bases) {
            if base.is_some() {
                follower.set_rotated_name();
            }
            known.add_follower(files.len(), &follower);
            files.push(FollowedFile { follower, base, error_logged: false });
        }

        FollowedFiles {
            files,
            known,
            next_index: 0,
            open_indexes: VecDeque::new(),
            idle_visits: 0,
            reached: Vec::new(),
            incidents: Vec::new(),
        }
    }

    /// Returns the next complete lines, grouped with the index of their file, or nothing if no file has new lines.
    /// Files are visited round-robin, so a large file does not starve the others.
    pub fn read(&mut self, now: Instant) -> Result<Vec<(usize, LineBatch)>> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for _ in 0..self.files.len() {
            let index = self.next_index;
            self.next_index = (index + 1) % self.files.len();
            let lines = self.read_file(index, now)?;

            let follower = &mut self.files[index].follower;
            let is_idle = lines.is_empty() && !follower.has_more();
            self.reached.extend(follower.take_reached(&lines).map(|reached| (index, reached)));
            self.incidents.extend(follower.take_incidents());
            self.limit_open_files(index);

            self.idle_visits = if is_idle { self.idle_visits.saturating_add(1) } else { 0 };
            if !lines.is_empty() {
                bytes += lines.max_remaining();
                batches.push((index, lines));
            }
            if bytes >= BLOCK_BYTES || now.elapsed() >= MAX_ROUND_DURATION {
                break;
            }
        }
        Ok(batches)
    }

    /// Reads one file. A new one waits while another follower sends its lines, or is about to.
    fn read_file(&mut self, index: usize, now: Instant) -> Result<LineBatch> {
        let mut lines = self.files[index].read(now)?;

        while let Some(file) = self.files[index].follower.take_new_file() {
            let follower = |index: usize| &self.files[index].follower;
            let knowing = self.known.followers_of(&file);
            let sent = self.known.furthest(&file, knowing.clone().map(follower));

            let is_read = knowing.filter(|other| *other != index).any(|other| follower(other).is_reading(&file));
            let base = self.files[index].base.filter(|_| sent.is_none()).map(follower);
            if is_read || base.is_some_and(|base| base.may_continue_in(&file)) {
                self.files[index].follower.postpone_new_file(now);
                break;
            }

            if let Some(Checkpoint { position, .. }) = sent {
                info!(file = %self.files[index].follower.path().display(), position,
                    "the file was read under another name; continuing after those lines");
            }

            self.files[index].follower.start_new_file(file, sent.as_ref())?;
            lines = self.files[index].read(now)?;
        }

        if self.files[index].follower.take_has_other_files() {
            self.known.add_follower(index, &self.files[index].follower);
        }
        Ok(lines)
    }

    /// Returns whether no file had new lines at its last visit. Missing files alone are no evidence of that, because
    /// the whole directory may be gone.
    pub fn is_caught_up(&self) -> bool {
        self.idle_visits >= self.files.len() && self.files.iter().any(|file| file.follower.exists())
    }

    /// Returns whether the next read has work to do even if no file changes.
    pub fn has_more(&self) -> bool {
        self.open_indexes.iter().any(|index| self.files[*index].follower.has_more())
    }

    /// Returns the error of each file that is unreadable.
    pub fn read_errors(&self) -> impl Iterator<Item = &str> {
        self.files.iter().filter(|file| !file.follower.is_at_long_line()).filter_map(|file| file.follower.read_error())
    }

    /// Returns the error of each file that has stopped at a line that is too long.
    pub fn long_line_errors(&self) -> impl Iterator<Item = &str> {
        self.files.iter().filter(|file| file.follower.is_at_long_line()).filter_map(|file| file.follower.read_error())
    }

    /// Returns the deleted files that are still being read, each with its former path.
    pub fn into_deleted_files(self) -> Vec<(PathBuf, File)> {
        let with_path = |FollowedFile { follower, .. }| {
            let path = follower.path().to_owned();
            follower.deleted_files().into_iter().map(move |file| (path.clone(), file))
        };

        self.files.into_iter().flat_map(with_path).collect()
    }

    fn limit_open_files(&mut self, visited_index: usize) {
        self.open_indexes.retain(|index| *index != visited_index && self.files[*index].follower.is_open());
        if self.files[visited_index].follower.is_open() {
            self.open_indexes.push_back(visited_index);
        }
        if self.open_indexes.len() > MAX_OPEN_FILES {
            let followers = || self.open_indexes.iter().map(|index| &self.files[*index].follower);
            let is_cheap = |it: &FileFollower| it.exists() && !it.has_rotated_files() && !it.is_decompressing();

            // If all files are compressed, the latest gives way, so that the others can finish.
            let evict_position = followers()
                .position(is_cheap)
                .or_else(|| followers().position(|it| !it.is_decompressing()))
                .unwrap_or(MAX_OPEN_FILES);
            if let Some(index) = self.open_indexes.remove(evict_position) {
                self.files[index].follower.close();
            }
        }
    }
}

impl FollowedFile {
    /// Returns up to one block of complete lines. An unreadable file is logged and yields no lines, so that it does not
    /// affect the others.
    fn read(&mut self, now: Instant) -> Result<LineBatch> {
        let mut result = self.follower.read(now);

        // Finish a long line of a compressed file at once, so that only one such line is in memory.
        while result.as_ref().is_ok_and(LineBatch::is_empty)
            && self.follower.is_decompressing()
            && self.follower.has_more()
            && self.follower.pending_bytes() > MAX_PENDING_BYTES
        {
            result = self.follower.read(now);
        }

        let lines = match result {
            Ok(lines) => lines,
            Err(FollowError::Unreadable(error) | FollowError::LongLine(error)) => {
                self.log_error_once(&error);
                LineBatch::default()
            }
            Err(FollowError::Fatal(error)) => return Err(error),
        };
        if self.error_logged && !lines.is_empty() {
            self.error_logged = false;
            info!(file = %self.follower.path().display(), "the file is readable again");
        }
        if lines.is_empty() && self.follower.pending_bytes() > MAX_PENDING_BYTES && !self.follower.is_decompressing() {
            self.follower.close();
        }
        Ok(lines)
    }

    fn log_error_once(&mut self, error: &ConnectError) {
        if !std::mem::replace(&mut self.error_logged, true) {
            warn!(file = %self.follower.path().display(), position = self.follower.position(), %error,
                "cannot read the file; skipping it until it changes");
        }
    }
}

#[cfg(test)]
mod tests;
