//! Decides when a last line without a terminator is sent. If the line grows afterwards, the reader returns it again as
//! a whole.

use std::fs::Metadata;
use std::time::{Duration, Instant, SystemTime};

use super::{FileFollower, FollowOptions};
use crate::file_source::incidents::{Incident, IncidentKind};
use crate::file_source::invalid_bytes::InvalidBytes;
use crate::file_source::lines::Lines;
use crate::file_source::reader::FileReader;
use crate::file_source::versions::{SECOND, microseconds};

/// How often the notice about a line that stops within a character is renewed.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5 * 60);

impl FollowOptions {
    /// Returns whether a file has been unchanged for the timeout. Its modification time tells that at once after a
    /// restart, and `observed` covers a time that lies in the future.
    fn has_rested(&self, modified: Option<i64>, observed: Duration) -> bool {
        let age = modified.and_then(|time| u64::try_from(microseconds(SystemTime::now()).saturating_sub(time)).ok());
        let age = Duration::from_micros(age.unwrap_or(0));

        self.incomplete_line_timeout.is_some_and(|timeout| age.max(observed) >= timeout)
    }

    /// Like [`FollowOptions::has_rested`], for an open file that is not at the followed path.
    pub(super) fn has_reader_rested(&self, reader: &FileReader, observed: Duration) -> bool {
        let modified = || reader.metadata().and_then(|it| it.modified()).ok().map(microseconds);

        reader.has_incomplete_line() && self.has_rested(modified(), observed)
    }

    /// A writer with a block buffer can rest in the middle of a character, which must not make the line a bad record.
    pub(super) fn must_await_character(&self, reader: &FileReader) -> bool {
        self.invalid_bytes == InvalidBytes::Fail && reader.ends_within_character()
    }
}

impl FileFollower {
    /// Returns whether the file at the path has a last line that is sent unless the file changes.
    pub(super) fn has_waiting_line(&self) -> bool {
        let is_incomplete = match &self.current {
            Some(current) => current.reader.has_incomplete_line(),
            None => self.stat.is_some_and(|stat| stat.length > self.checkpoint.position),
        };

        is_incomplete && !self.is_last_line_handled && self.options.incomplete_line_timeout.is_some()
    }

    /// Returns whether the file at the path has been unchanged for the timeout.
    pub(super) fn has_path_rested(&self, now: Instant) -> bool {
        let modified =
            self.stat.map(|stat| stat.modified.0.saturating_mul(SECOND).saturating_add(stat.modified.1 / 1000));

        self.options.has_rested(modified, now.saturating_duration_since(self.unchanged_since))
    }

    /// Returns the last line of the current file, which has been read to its end, if that line is due.
    /// `path_metadata` is the last stat of the path, if the file is still there.
    pub(super) fn take_last_line(&mut self, path_metadata: Option<&Metadata>, now: Instant) -> Lines {
        let has_path_rested = self.has_path_rested(now);
        let Some(current) = &mut self.current else { return Lines::default() };

        let is_final = current.is_copy && self.options.incomplete_line_timeout.is_some();
        if is_final || current.reader.has_cr_terminated_line() {
            return current.reader.flush_line();
        }

        let is_due = match path_metadata {
            // If the file has changed since the stat, the rest of the line is probably still being written.
            Some(earlier) => has_path_rested && current.has_same_stat(earlier),
            None => {
                let observed = now.saturating_duration_since(current.last_grew_at.max(self.unchanged_since));
                self.options.has_reader_rested(&current.reader, observed)
            }
        };
        if !is_due {
            return Lines::default();
        }

        self.is_last_line_handled = true;
        if !self.options.must_await_character(&current.reader) {
            return current.reader.flush_line();
        }

        let message = format!(
            "the last line of {} is not sent yet, because it stops in the middle of a character; if the file is \
             complete, set file.charset to its encoding",
            self.path.display()
        );
        self.incidents.push(Incident { kind: IncidentKind::CutCharacter, message, at: now });
        self.retry_at = Some(now + NOTICE_INTERVAL);
        Lines::default()
    }
}
