//! Decides which file a follower reads: the one that it left, then those that were rotated since, and then the one at
//! the path. Reports an incident wherever that sequence has a gap.

use std::fmt::Display;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

use tracing::info;

use super::{CurrentFile, FileFollower, FollowError, RotatedFile, may_grow};
use crate::file_source::checkpoint::{Checkpoint, HEAD_BYTES, matches_inode};
use crate::file_source::incidents::IncidentKind;
use crate::file_source::reader::{ContentMatch, FileReader, ReadError, match_checkpoint};
use crate::file_source::siblings::{RotationInProgress, Sibling, Siblings, has_directory_changed};
use crate::file_source::versions::{FileTimes, SECOND};

/// Whether a search has switched to a rotated version.
type Switched = Result<bool, RotationInProgress>;

impl FileFollower {
    /// Opens the file that matches the checkpoint, under whatever name it now has. Returns `false` if there is nothing
    /// to read yet.
    pub(super) fn open(&mut self, path_metadata: Option<&Metadata>, now: Instant) -> Result<bool, FollowError> {
        let checkpoint = self.checkpoint.clone();
        let file = if path_metadata.is_some() { self.open_file()? } else { None };
        let content_match = file.as_ref().map(|file| match_checkpoint(file, &checkpoint)).transpose();
        let content_match = content_match.map_err(|error| self.follow_error("read", error.into()))?;

        let has_same_content = content_match == Some(ContentMatch::Same);
        let is_same_file =
            has_same_content && path_metadata.is_some_and(|metadata| self.is_in_place(&checkpoint, metadata));

        let inherited = self.take_inherited(&checkpoint);
        self.inherited = Vec::new();
        if let Some(deleted) = inherited {
            return self.switch_to_original(deleted, &checkpoint, now);
        }

        if !is_same_file && checkpoint.fingerprint.is_some() {
            let switched = match checkpoint.position {
                0 => self.resume_unread(&checkpoint, file.as_ref(), now),
                _ => self.resume_elsewhere(&checkpoint, file.as_ref(), has_same_content, now),
            };
            if !matches!(switched, Ok(false)) {
                return Ok(switched.is_ok());
            }
        }

        self.update_missing(file.is_none());
        let Some(file) = file else {
            if self.is_behind || !self.was_away {
                self.give_up_file(now);
            }
            self.idle = true;
            return Ok(false);
        };

        if is_same_file || has_same_content && !self.is_released(&checkpoint) {
            return self.switch_to_original(file, &checkpoint, now);
        }

        let is_empty = path_metadata.is_some_and(|metadata| metadata.len() == 0);
        if content_match == Some(ContentMatch::Shorter) && !is_empty && self.start_or_continue_settling(now) {
            return Ok(false);
        }
        self.give_up_file(now);

        // An empty file may be refilled with either the old or new content, so wait.
        if is_empty {
            self.idle = true;
            return Ok(false);
        }

        info!(file = %self.path.display(), position = checkpoint.position,
            "the lines read so far are no longer in the file; reading the file from the start");
        self.switch_to_original(file, &checkpoint.successor(), now)
    }

    /// Returns whether the file at the path, whose content matches, is certainly the checkpoint's. A file that was
    /// created later has only reused the inode. At position 0, it may also have been copied and truncated.
    pub(super) fn is_in_place(&self, checkpoint: &Checkpoint, path_metadata: &Metadata) -> bool {
        // If there are many files, listing the directory for the first line of each would take quadratic time.
        let is_worth_listing = self.was_away || !self.is_evicted;

        let times = FileTimes::of(path_metadata);
        let may_be_rotated = |time: i64| {
            is_worth_listing
                && times.modified > time
                && (checkpoint.position == 0 || times.created > Some(time))
                && has_directory_changed(&self.path, time)
        };

        checkpoint.fingerprint.is_none_or(|fingerprint| matches_inode(fingerprint, path_metadata.ino()))
            && !checkpoint.modified.is_some_and(may_be_rotated)
    }

    /// Continues a partly read file under its new name or in a copy, or else with the version after it.
    fn resume_elsewhere(
        &mut self,
        checkpoint: &Checkpoint,
        file_at_path: Option<&File>,
        has_same_content: bool,
        now: Instant,
    ) -> Switched {
        let siblings = self.siblings(checkpoint);

        // If the file at the path has the right content, it is preferred to a backup or a plain copy.
        let renamed = siblings.find_renamed(checkpoint)?.filter(|file| !(has_same_content && siblings.is_backup(file)));
        // Two short logs may well have the same lines.
        let long_file = file_at_path.filter(|_| checkpoint.position > HEAD_BYTES as u64);
        let is_continued = |copy: &Sibling| long_file.is_some_and(|file| siblings.is_continued_by(copy, file));
        let copy = match siblings.find_copy(checkpoint) {
            Err(RotationInProgress) if renamed.is_some() => None,
            copy => copy?.filter(|file| !has_same_content || replaces(file, checkpoint) && !is_continued(file)),
        };

        // A later version with the same header may have reused the inode of a file that was compressed.
        let is_compressed = copy.is_some_and(|file| replaces(file, checkpoint));
        let renamed = renamed.filter(|file| !(is_compressed && file.version.times.created > checkpoint.modified));

        let Some(found) = renamed.or(copy) else {
            if has_same_content {
                return Ok(false);
            }

            let mut later = siblings.since(checkpoint, None)?;
            if let Some((copy, error)) = take_unreadable_copy(&siblings, &mut later)? {
                if self.may_have_missed_lines() {
                    self.report_unreadable(&copy.path, checkpoint.position, &error, now);
                }
                self.finish_file();
            }
            if !later.is_empty() {
                self.give_up_file(now);
            }
            return self.start_oldest(&siblings, later, file_at_path, now);
        };

        let has_position = found.version.is_compressed || found.metadata.len() >= checkpoint.position;
        let is_copy = renamed.is_none();
        if is_copy && siblings.is_inode_unchanged {
            self.report_if_truncated(found, checkpoint, has_position, now);
        }

        if !has_position || self.is_left_to_neighbour(&siblings, found) {
            self.release_version(found, checkpoint);
        } else if self.start_version(found, checkpoint, is_copy, now)? {
            info!(file = %self.path.display(), position = checkpoint.position, found = %found.path.display(),
                "the file was renamed or copied; continuing under the new name");
            return Ok(true);
        }

        self.finish_file();
        self.start_oldest(&siblings, siblings.after(found), None, now)
    }

    /// Like [`FileFollower::resume_elsewhere`], for a file of which nothing has been read.
    fn resume_unread(&mut self, checkpoint: &Checkpoint, file_at_path: Option<&File>, now: Instant) -> Switched {
        let siblings = self.siblings(checkpoint);
        let mut later = siblings.since(checkpoint, None)?;

        // If the file was not renamed, `app-2026-12-01.log` is more likely another program's log than a copy.
        if checkpoint.previous.is_none()
            && let Some(metadata) = file_at_path.and_then(|file| file.metadata().ok())
            && checkpoint.fingerprint.is_some_and(|fingerprint| matches_inode(fingerprint, metadata.ino()))
        {
            let may_reuse_inode = FileTimes::of(&metadata).created.is_none_or(|time| Some(time) > checkpoint.modified);
            later.retain(|file| siblings.has_suffix(file) || may_reuse_inode && file.version.is_compressed);
        }

        if let Some(previous) = checkpoint.previous.as_deref()
            && siblings.find_copy(previous)?.is_none()
        {
            if let Some((copy, _)) = take_unreadable_copy(&siblings, &mut siblings.since(previous, None)?)? {
                // The previous file may have been compressed to an unsupported format after it was read.
                self.passed.push(version_key(&copy.metadata));
            } else if later.iter().any(|file| !self.is_followed_elsewhere(file))
                && !siblings.reaches_back_to(checkpoint)?
                && siblings.find_renamed(previous)?.is_none()
            {
                // The previous file has expired, so this one may have too.
                self.give_up_file(now);
            }
        }

        if self.start_oldest(&siblings, later, file_at_path, now)? {
            return Ok(true);
        }

        if let Some(renamed) = siblings.find_renamed(checkpoint)? {
            let is_saved = file_at_path.is_some() && siblings.is_backup(renamed);
            let is_copy = false;
            return Ok(!is_saved
                && !self.is_followed_elsewhere(renamed)
                && self.start_version(renamed, checkpoint, is_copy, now)?);
        }

        let inode = file_at_path.and_then(|file| file.metadata().ok()).map(|metadata| metadata.ino());
        let is_replaced = checkpoint.fingerprint.zip(inode).is_some_and(|(file, inode)| !matches_inode(file, inode));
        if is_replaced && checkpoint.modified.is_some_and(|time| !siblings.has_rotation_since(time)) {
            self.give_up_file(now);
        }
        Ok(false)
    }

    /// Handles the case that the current file is fully read and the path refers to a different one. Returns `true` if
    /// reading has switched to another file.
    pub(super) fn handle_replaced_file(&mut self, now: Instant) -> Result<bool, FollowError> {
        let file = match self.open_file() {
            // logrotate creates the new file with restricted permissions and relaxes them afterwards.
            Err(FollowError::Unreadable(_)) if self.start_or_continue_settling(now) => return Ok(false),
            file => file?,
        };
        let examine_error = |error: io::Error| self.follow_error("examine", error.into());
        let (Some(current), Some(file)) = (&self.current, file) else { return Ok(false) };
        if current.reader.is_same_file(&file.metadata().map_err(examine_error)?) {
            return Ok(false);
        }

        let metadata = current.reader.metadata().map_err(examine_error)?;
        let checkpoint = current.reader.checkpoint();
        let siblings = self.siblings(&checkpoint);
        let Ok(rotated) = find_rotated(&siblings, &metadata, &checkpoint) else { return Ok(false) };

        // A compressed copy is only a backup if the new file continues the old one.
        let is_past_header = checkpoint.position > HEAD_BYTES as u64 && !checkpoint.tail.is_empty();
        let is_backup = |copy: &Sibling| {
            is_past_header && (siblings.after(copy).is_empty() || siblings.is_continued_by(copy, &file))
        };
        let is_saved = rotated.is_some_and(|copy| copy.version.is_compressed && is_backup(copy))
            && match_checkpoint(&file, &checkpoint).map_err(examine_error)? == ContentMatch::Same;

        if !current.is_copy && (rotated.is_none() || is_saved) && current.reader.read_position() > 0 {
            match match_checkpoint(&file, &checkpoint).map_err(examine_error)? {
                ContentMatch::Same => {
                    info!(file = %self.path.display(), position = checkpoint.position,
                        "the file was replaced by one that starts with the same lines; continuing in the new file");
                    if current.reader.has_incomplete_line() {
                        // The new file contains the incomplete line too.
                        self.close_current();
                    }
                    return self.switch_to_original(file, &checkpoint, now);
                }
                ContentMatch::Shorter if self.start_or_continue_settling(now) => return Ok(false),
                _ => {}
            }
        }

        let switched = self.start_next_version(&siblings, rotated, &metadata, now);
        if !matches!(switched, Ok(false)) {
            return Ok(switched.is_ok());
        }

        if let Some(rotated) = rotated.filter(|_| checkpoint.position > 0) {
            self.report_if_possible_backup(rotated, &file, now);
        }

        self.log_next_file(&self.path);
        self.switch_to_original(file, &checkpoint.successor(), now)
    }

    /// Handles the case that the current file is fully read and the path does not exist, as after a rotation with
    /// `nocreate`. Returns `true` if reading has switched to another file.
    pub(super) fn handle_removed_file(&mut self, now: Instant) -> bool {
        let Some(current) = self.current.as_ref().filter(|_| !self.checkpoint.is_finished) else { return false };
        let Ok(metadata) = current.reader.metadata() else { return false };

        let checkpoint = current.reader.checkpoint();
        let siblings = self.siblings(&checkpoint);
        let Ok(rotated) = find_rotated(&siblings, &metadata, &checkpoint) else { return false };

        if rotated.is_some() {
            let switched = self.start_next_version(&siblings, rotated, &metadata, now);
            if !matches!(switched, Ok(false)) {
                return switched.is_ok();
            }
        }

        self.finish_file();
        false
    }

    /// Starts the version that was rotated after the current file, which has `metadata` and has become `rotated`.
    fn start_next_version(
        &mut self,
        siblings: &Siblings,
        rotated: Option<&Sibling>,
        metadata: &Metadata,
        now: Instant,
    ) -> Switched {
        let checkpoint = self.current_checkpoint();
        let times = FileTimes::of(metadata);
        self.passed.push(version_key(metadata));

        if let Some(rotated) = rotated {
            self.passed.push(version_key(&rotated.metadata));
            if siblings.is_rotated(rotated) {
                return self.start_oldest(siblings, siblings.after(rotated), None, now);
            }
        }

        let mut later = siblings.since(&checkpoint, times.created)?;
        let mut is_accounted_for = siblings.find_open(metadata).is_some() || checkpoint.position == 0;
        if checkpoint.position > 0
            && let Some((copy, _)) = take_unreadable_copy(siblings, &mut later)?
        {
            is_accounted_for = copy.version.times.modified / SECOND == times.modified / SECOND;
        }

        // Whatever took this file away may have taken its successors too.
        if !is_accounted_for && self.was_away {
            self.give_up_file(now);
        }

        // A job may archive each new file under a dated name before it moves the file into place.
        if let Ok(Some(new)) = self.open_file() {
            later.retain(|file| siblings.is_plain_with_suffix(file) || !file.is_backup_of(&new));
        }

        let original = self.current.as_ref().and_then(|current| current.reader.plain_file());
        self.start_oldest(siblings, later, original.as_ref(), now)
    }

    /// Starts the oldest of the `versions` that is unread and readable, and is not just a copy of `original`.
    fn start_oldest(
        &mut self,
        siblings: &Siblings,
        mut versions: Vec<&Sibling>,
        original: Option<&File>,
        now: Instant,
    ) -> Switched {
        versions.retain(|file| {
            (file.metadata.len() > 0 || file.version.is_compressed)
                && !self.is_followed_elsewhere(file)
                && !self.passed.contains(&version_key(&file.metadata))
                && !self.rotated.iter().any(|rotated| rotated.reader.is_same_file(&file.metadata))
        });

        let start = self.current_checkpoint().successor();
        while let Some(index) = siblings.oldest(&versions) {
            let next = versions.remove(index);
            if original.is_some_and(|original| next.is_backup_of(original)) {
                continue;
            }

            self.log_next_file(&next.path);
            if self.start_version(next, &start, next.version.is_compressed, now)? {
                return Ok(true);
            }
        }

        Ok(false)
    }

    /// Switches to a version, or reports that it is unreadable.
    fn start_version(&mut self, file: &Sibling, checkpoint: &Checkpoint, is_copy: bool, now: Instant) -> Switched {
        let Some(reader) = self.open_version(file, checkpoint, now)? else { return Ok(false) };

        self.switch_to(reader, is_copy, now);
        Ok(true)
    }

    fn open_version(
        &mut self,
        sibling: &Sibling,
        checkpoint: &Checkpoint,
        now: Instant,
    ) -> Result<Option<FileReader>, RotationInProgress> {
        let reader = sibling.open().map_err(ReadError::Io).and_then(|file| match sibling.version.is_compressed {
            true => FileReader::compressed(file, &sibling.path, checkpoint, self.options.charset),
            false => FileReader::new(file, checkpoint, self.options.charset),
        });

        match reader {
            Ok(reader) => Ok(Some(reader)),
            Err(ReadError::Io(error)) if error.kind() == ErrorKind::WouldBlock => Err(RotationInProgress),
            Err(error) => {
                self.passed.push(version_key(&sibling.metadata));
                self.report_unreadable(&sibling.path, checkpoint.position, &error, now);
                Ok(None)
            }
        }
    }

    /// Switches to a file that is not a rotation tool's copy, and always returns `true`.
    fn switch_to_original(&mut self, file: File, checkpoint: &Checkpoint, now: Instant) -> Result<bool, FollowError> {
        let reader = FileReader::new(file, checkpoint, self.options.charset);
        let reader = reader.map_err(|failure| self.follow_error("read", failure))?;

        if std::mem::take(&mut self.lacks_offset) {
            self.first_offset = Some(reader.checkpoint().to_first_offset());
        }

        let is_copy = false;
        self.switch_to(reader, is_copy, now);
        self.passed = Vec::new();
        Ok(true)
    }

    /// Switches to another file. Unless the previous file is a copy, it is kept open because it may still be written
    /// to.
    fn switch_to(&mut self, reader: FileReader, is_copy: bool, now: Instant) {
        let left = self.current_checkpoint();
        let is_other_file = left.fingerprint.is_some() && left.fingerprint != reader.checkpoint().fingerprint;
        self.is_offset_outdated |= is_other_file || left.is_finished;
        self.checkpoint.is_finished = false;

        // A position that a user has set is obeyed, even if it repeats lines.
        let is_explicit = std::mem::take(&mut self.is_resuming) && left.fingerprint.is_none();
        let is_unread = reader.position() == 0 && !reader.is_compressed();
        let is_new = is_unread && !is_explicit && self.options.neighbours.is_some();

        let reader = self.limit_lines(reader);
        match self.current.replace(CurrentFile { reader, is_copy, is_new, last_grew_at: now }) {
            Some(previous) if previous.is_copy => self.release_reader(&previous.reader),
            Some(previous) => self.rotated.push(RotatedFile { reader: previous.reader, last_grew_at: now }),
            None => {}
        }

        self.has_other_files = true;
        self.is_last_line_handled = false;
        self.settling_since = None;
        self.is_evicted = false;
    }

    /// Reopens the rotated files listed in the stored offset.
    pub(super) fn reopen_rotated_files(&mut self, now: Instant) -> Result<(), RotationInProgress> {
        while let Some(checkpoint) = self.unopened_rotated.first().cloned() {
            if let Some(reader) = self.reopen_rotated(&checkpoint, now)? {
                let reader = self.limit_lines(reader);
                self.rotated.push(RotatedFile { reader, last_grew_at: now });
            }

            self.unopened_rotated.remove(0);
        }

        Ok(())
    }

    fn reopen_rotated(
        &mut self,
        checkpoint: &Checkpoint,
        now: Instant,
    ) -> Result<Option<FileReader>, RotationInProgress> {
        if let Some(deleted) = self.take_inherited(checkpoint) {
            return Ok(FileReader::new(deleted, checkpoint, self.options.charset).ok());
        }

        let siblings = self.siblings(checkpoint);
        if let Some(file) = siblings.find_renamed(checkpoint)? {
            let is_needed = !siblings.is_backup(file)
                && !self.is_left_to_neighbour(&siblings, file)
                && may_grow(&file.metadata, checkpoint);
            if is_needed {
                return self.open_version(file, checkpoint, now);
            }

            self.release_version(file, checkpoint);
            return Ok(None);
        }

        // After an editor has saved the file, the rotated file and the current one have the same content.
        let is_current =
            |file: &Sibling| self.checkpoint.position > 0 && file.has_content_of(&self.checkpoint).unwrap_or(false);
        if let Some(file) = siblings.find_only_compressed(checkpoint)?.filter(|file| !is_current(file)) {
            self.passed.push(version_key(&file.metadata));
            return self.open_version(file, checkpoint, now);
        }

        info!(file = %self.path.display(), position = checkpoint.position,
            "a rotated file no longer exists; lines written to it after rotation may be lost");
        Ok(None)
    }

    pub(super) fn limit_lines(&self, reader: FileReader) -> FileReader {
        reader.with_line_limit(self.options.max_line_bytes, self.options.incomplete_line_timeout.is_some())
    }

    fn take_inherited(&mut self, checkpoint: &Checkpoint) -> Option<File> {
        let fingerprint = checkpoint.fingerprint?;
        let index = self.inherited.iter().position(|file| {
            file.metadata().is_ok_and(|metadata| matches_inode(fingerprint, metadata.ino()))
                && match_checkpoint(file, checkpoint).is_ok_and(|content| content == ContentMatch::Same)
        })?;

        Some(self.inherited.swap_remove(index))
    }

    /// Returns whether an open file was rotated with `nocreate`, so that a directory scan no longer finds its name.
    pub(super) fn is_rotated_without_successor(&self, reader: &FileReader, metadata: &Metadata) -> bool {
        if self.path.exists() {
            return false;
        }

        let siblings = self.siblings(&reader.checkpoint());
        siblings.find_open(metadata).is_some_and(|file| siblings.is_rotated(file) && !self.is_followed_elsewhere(file))
    }

    fn siblings(&self, checkpoint: &Checkpoint) -> Siblings {
        Siblings::list(&self.path, checkpoint, &self.options.allowed_paths)
    }

    fn may_have_missed_lines(&self) -> bool {
        (self.was_away || self.is_behind) && !self.checkpoint.is_finished
    }

    /// Records that nothing is left to read or report of the checkpoint's file.
    fn finish_file(&mut self) {
        if !self.checkpoint.is_finished && self.current_checkpoint().fingerprint.is_some() {
            self.checkpoint.is_finished = true;
            self.is_offset_outdated = true;
        }
    }

    /// Accepts that the checkpoint's file is gone. That is harmless if the follower had just seen its end.
    fn give_up_file(&mut self, now: Instant) {
        if self.may_have_missed_lines() && !self.lacks_offset {
            let message = format!(
                "lines of {} after byte {} may be lost: it was truncated, replaced or removed while the connector was \
                 not at its end, and no readable copy is beside it; keep rotated files in the same directory or a \
                 subdirectory, and for longer",
                self.path.display(),
                self.position()
            );

            let checkpoint = self.current_checkpoint();
            let is_likely = self.is_behind
                || self.is_resuming && !self.is_rotated_name
                || checkpoint.modified.is_some_and(|time| self.siblings(&checkpoint).has_rotation_since(time));
            let kind = if is_likely { IncidentKind::Loss } else { IncidentKind::PossibleLoss };
            self.report(kind, message, now);
        }

        self.finish_file();
    }

    pub(super) fn report_unreadable(&mut self, path: &Path, position: u64, error: &dyn Display, now: Instant) {
        let message = format!(
            "skipped the rotated file {} from byte {position} of its content: {error}; recover its lines manually, and \
             keep rotated files readable as text, gzip or Zstandard",
            path.display()
        );

        self.report(IncidentKind::Loss, message, now);
    }

    /// Reports a copy-and-truncate rotation, which discards what is written between its two steps. If the copy lacks
    /// lines that were read, the writer was busy at that time.
    fn report_if_truncated(&mut self, copy: &Sibling, checkpoint: &Checkpoint, is_complete: bool, now: Instant) {
        let created = self.path.metadata().ok().and_then(|metadata| FileTimes::of(&metadata).created);
        let has_reused_inode = created.zip(checkpoint.modified).is_some_and(|(created, seen)| created > seen);
        if has_reused_inode || checkpoint.is_finished {
            return;
        }

        let message = format!(
            "{} was copied to {} and truncated, so lines that were written between these steps may be lost; rotate by \
             renaming instead of with copytruncate",
            self.path.display(),
            copy.path.display()
        );
        self.report(if is_complete { IncidentKind::PossibleLoss } else { IncidentKind::Loss }, message, now);
    }

    /// Reports a compressed version with whose lines `next` starts. A backup looks the same as the log of a job that
    /// always writes the same lines, and skipping the start of `next` would lose those.
    fn report_if_possible_backup(&mut self, version: &Sibling, next: &File, now: Instant) {
        if !version.version.is_compressed || !version.is_copy_of(next).unwrap_or(false) {
            return;
        }

        let message = format!(
            "{} starts with all lines of {}, which counts as its rotated version, so these lines are sent again; if \
             that file is a backup, keep backups in another directory",
            self.path.display(),
            version.path.display()
        );
        self.report(IncidentKind::PossibleRepeat, message, now);
    }

    fn log_next_file(&self, next: &Path) {
        info!(file = %self.path.display(), position = self.position(), next = %next.display(),
            "the file was rotated or replaced; reading the next file from the start");
    }
}

/// Finds what rotation has made of an open file. Logback gives it a temporary name while it compresses it.
fn find_rotated<'a>(
    siblings: &'a Siblings,
    metadata: &Metadata,
    checkpoint: &Checkpoint,
) -> Result<Option<&'a Sibling>, RotationInProgress> {
    let renamed = siblings.find_open(metadata).filter(|file| !siblings.is_backup(file));
    if renamed.is_some_and(|file| siblings.is_rotated(file)) {
        return Ok(renamed);
    }

    Ok(siblings.find_copy(checkpoint)?.filter(|file| replaces(file, checkpoint)).or(renamed))
}

/// Returns whether a copy is the compressed form of the checkpoint's file, as opposed to a backup.
fn replaces(copy: &Sibling, checkpoint: &Checkpoint) -> bool {
    copy.version.is_compressed && checkpoint.modified.is_some_and(|time| copy.version.times.is_modified_since(time))
}

/// Removes the oldest version if it is unreadable, because it is then presumably the file that could not be found.
fn take_unreadable_copy<'a>(
    siblings: &Siblings,
    versions: &mut Vec<&'a Sibling>,
) -> Result<Option<(&'a Sibling, io::Error)>, RotationInProgress> {
    let Some(index) = siblings.oldest(versions) else { return Ok(None) };

    match versions[index].head() {
        Ok(_) => Ok(None),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Err(RotationInProgress),
        Err(error) => Ok(Some((versions.remove(index), error))),
    }
}

/// Identifies a version even if its inode is reused.
fn version_key(metadata: &Metadata) -> (u64, i64) {
    (metadata.ino(), FileTimes::of(metadata).modified)
}
