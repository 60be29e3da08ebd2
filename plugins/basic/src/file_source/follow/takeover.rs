//! Keeps a file from being sent twice when it moves between two names that a directory source follows.
//!
//! The follower of the first name finishes the file as if the second were not followed, and then *releases* it: its
//! offset records where it stopped. A follower stops before the first byte of each new file, and the directory source
//! asks the others what they know. It then waits, takes the file over at the released position, or reads all of it.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{FileFollower, FollowError};
use crate::file_source::checkpoint::{Checkpoint, HEAD_BYTES, file_fingerprint, inode_hash, matches_inode, same_inode};
use crate::file_source::reader::{ContentMatch, FileReader, bytes_at, is_prefix_of, match_checkpoint};
use crate::file_source::siblings::{Sibling, Siblings};
use crate::file_source::versions::FileTimes;

/// The number of released files that an offset lists. The newest ones are kept.
const MAX_RELEASED_FILES: usize = 32;
/// How often a waiting follower asks again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a copy of a file may wait for the truncation of its original.
const TRUNCATION_WAIT: Duration = Duration::from_secs(60);

/// The other names that are followed in the same directory.
pub struct Neighbours {
    pub is_followed: Box<dyn Fn(&str) -> bool + Send + Sync>,
    /// The fingerprint of the file that each name had begun to send when the task started.
    pub fingerprints: HashMap<String, i64>,
}

/// A file of which its follower has read nothing.
pub struct NewFile {
    file: File,
    metadata: Metadata,
}

impl NewFile {
    /// Returns `None` while the file is empty, since nothing shows yet whether it will be a copy.
    pub(super) fn of(reader: &FileReader) -> io::Result<Option<NewFile>> {
        let metadata = reader.metadata()?;

        Ok(if metadata.len() == 0 { None } else { Some(NewFile { file: reader.duplicate_file()?, metadata }) })
    }

    pub fn inode_hash(&self) -> i64 {
        inode_hash(file_fingerprint(self.metadata.ino(), &[]))
    }

    /// Returns whether a checkpoint is of this file. A later file may have the inode and the first lines of a deleted
    /// one, so the times must fit too.
    pub fn is_file_of(&self, checkpoint: &Checkpoint) -> bool {
        let times = FileTimes::of(&self.metadata);
        let existed_at = |time: i64| {
            let is_unchanged = times.modified == time && self.metadata.len() == checkpoint.position;
            is_unchanged || times.created.map_or(checkpoint.position >= HEAD_BYTES as u64, |created| created <= time)
        };

        checkpoint.position > 0
            && checkpoint.fingerprint.is_some_and(|fingerprint| matches_inode(fingerprint, self.metadata.ino()))
            && checkpoint.modified.is_none_or(existed_at)
            && match_checkpoint(&self.file, checkpoint).is_ok_and(|content| content == ContentMatch::Same)
    }
}

impl FileFollower {
    /// Returns the file before which the last read has stopped. The caller must start or postpone it.
    pub fn take_new_file(&mut self) -> Option<NewFile> {
        self.new_file.take().map(|file| *file)
    }

    /// Lets the next read continue with that file, after what another follower has sent of it.
    pub fn start_new_file(&mut self, file: NewFile, sent: Option<&Checkpoint>) -> Result<(), FollowError> {
        let reader = sent.map(|checkpoint| FileReader::new(file.file, checkpoint, self.options.charset)).transpose();
        let reader = reader.map_err(|failure| self.follow_error("read", failure))?.map(|it| self.limit_lines(it));
        let Some(current) = &mut self.current else { return Ok(()) };

        current.is_new = false;
        if let Some(reader) = reader {
            current.reader = reader;
            self.is_offset_outdated = true;
        }
        Ok(())
    }

    /// Closes that file, and returns to it a little later.
    pub fn postpone_new_file(&mut self, now: Instant) {
        self.close_current();

        self.idle = true;
        self.was_away = false;
        self.is_last_line_handled = true;
        self.retry_at = Some(now + RETRY_DELAY);
    }

    /// Returns whether [`FileFollower::inode_hashes`] may have new ones since the last call.
    pub fn take_has_other_files(&mut self) -> bool {
        std::mem::take(&mut self.has_other_files)
    }

    /// Returns the inode hashes of all files that this follower reads or has released.
    pub fn inode_hashes(&self) -> impl Iterator<Item = i64> {
        let open = self.readers().map(|reader| file_fingerprint(reader.identity().inode, &[]));
        let closed = std::iter::once(&self.checkpoint).chain(&self.unopened_rotated).chain(&self.released);

        open.chain(closed.filter_map(|checkpoint| checkpoint.fingerprint)).map(inode_hash)
    }

    /// Returns whether this follower may still send lines of a file.
    pub fn is_reading(&self, file: &NewFile) -> bool {
        let closed = Some(&self.checkpoint).filter(|it| self.current.is_none() && !it.is_finished);

        self.readers().any(|reader| reader.is_same_file(&file.metadata))
            || closed.into_iter().chain(&self.unopened_rotated).any(|checkpoint| file.is_file_of(checkpoint))
    }

    /// Returns where this follower has stopped in the files that it is done with.
    pub fn finished_files(&self) -> impl Iterator<Item = &Checkpoint> {
        self.released.iter().chain(Some(&self.checkpoint).filter(|it| self.current.is_none() && it.is_finished))
    }

    /// Returns whether a file may be the copy of a copy-and-truncate rotation, in which this follower will continue.
    pub fn may_continue_in(&self, copy: &NewFile) -> bool {
        let Ok(original) = File::open(&self.path) else { return false };

        let age = copy.metadata.modified().map(|time| time.elapsed().unwrap_or_else(|ahead| ahead.duration()));
        if age.is_ok_and(|age| age < TRUNCATION_WAIT) && is_prefix_of(&copy.file, &original).unwrap_or(false) {
            return true;
        }

        let checkpoint = self.current_checkpoint();
        !checkpoint.is_finished
            && bytes_at(&copy.file, 0, HEAD_BYTES).is_ok_and(|head| checkpoint.matches_head(&head))
            && match_checkpoint(&original, &checkpoint).is_ok_and(|content| content != ContentMatch::Same)
    }

    /// Returns whether the name of a version has a follower of its own.
    pub(super) fn is_followed_elsewhere(&self, file: &Sibling) -> bool {
        let directory_of = |path: &Path| path.parent()?.canonicalize().ok();
        let is_followed = self.options.neighbours.as_ref().is_some_and(|it| (it.is_followed)(&file.version.name));

        is_followed && !file.version.is_compressed && directory_of(&file.path) == directory_of(&self.path)
    }

    /// Returns whether a closed file is left to the follower of its new name. Only the versions of a name are sure to
    /// be in the same task, where that follower would wait for this one.
    pub(super) fn is_left_to_neighbour(&self, siblings: &Siblings, file: &Sibling) -> bool {
        let fingerprint = self.options.neighbours.as_ref().and_then(|it| it.fingerprints.get(&file.version.name));
        let has_begun = fingerprint.is_some_and(|fingerprint| matches_inode(*fingerprint, file.metadata.ino()));

        self.is_followed_elsewhere(file) && (has_begun || !siblings.is_version(file))
    }

    pub(super) fn release_reader(&mut self, reader: &FileReader) {
        if !reader.is_compressed() && reader.metadata().is_ok_and(|metadata| metadata.nlink() > 0) {
            self.release(&reader.checkpoint());
        }
    }

    /// Releases a version whose lines have been sent up to the checkpoint. A copy may end before that.
    pub(super) fn release_version(&mut self, file: &Sibling, checkpoint: &Checkpoint) {
        let Ok(head) = file.head() else { return };
        let position = checkpoint.position.min(file.metadata.len());

        self.release(&Checkpoint {
            position,
            fingerprint: Some(file_fingerprint(file.metadata.ino(), &head[..head.len().min(position as usize)])),
            sent_unterminated: checkpoint.sent_unterminated || position < checkpoint.position,
            modified: Some(file.version.times.modified),
            ..Checkpoint::default()
        });
    }

    fn release(&mut self, checkpoint: &Checkpoint) {
        let Checkpoint { position, fingerprint, sent_unterminated, modified, .. } = *checkpoint;
        if self.options.neighbours.is_none() || position == 0 {
            return;
        }

        self.has_other_files = true;
        self.released.retain(|it| it.fingerprint.zip(fingerprint).is_none_or(|(one, other)| !same_inode(one, other)));
        self.released.push(Checkpoint { position, fingerprint, sent_unterminated, modified, ..Checkpoint::default() });
        if self.released.len() > MAX_RELEASED_FILES {
            self.released.remove(0);
        }
    }

    pub(super) fn is_released(&self, checkpoint: &Checkpoint) -> bool {
        self.released.iter().any(|released| released.fingerprint == checkpoint.fingerprint)
    }
}
