//! Finds out whether a file that appears under one name has been read under another.

use std::collections::{BTreeSet, HashMap};

use connect_api::FieldMap;

use crate::file_source::checkpoint::{Checkpoint, inode_hash};
use crate::file_source::follow::{FileFollower, NewFile};

/// The files that the connector has read, by the hashes of their inodes.
#[derive(Default)]
pub struct KnownFiles {
    /// Each hash with the index of a follower that knows such a file, or once did.
    own: BTreeSet<(i64, usize)>,
    /// What the offsets of the names outside this task said when it started.
    others: HashMap<i64, Vec<Checkpoint>>,
}

impl KnownFiles {
    /// Adds the stored offset of a name that has left the directory, or belongs to another task.
    pub fn add_offset(&mut self, offset: &FieldMap) {
        let Ok((mut current, rotated)) = Checkpoint::from_offset(offset) else { return };

        // A rotated file is older than the current one.
        let modified = current.modified;
        let rotated = rotated.into_iter().map(|checkpoint| Checkpoint { modified, ..checkpoint });
        let previous = current.previous.take().map(|previous| *previous);

        for checkpoint in rotated.chain(previous).chain(Checkpoint::released_in(offset)).chain([current]) {
            if let Some(fingerprint) = checkpoint.fingerprint {
                self.others.entry(inode_hash(fingerprint)).or_default().push(checkpoint);
            }
        }
    }

    pub fn add_follower(&mut self, index: usize, follower: &FileFollower) {
        self.own.extend(follower.inode_hashes().map(|hash| (hash, index)));
    }

    /// Returns the indexes of the followers that may know a file.
    pub fn followers_of(&self, file: &NewFile) -> impl Iterator<Item = usize> + Clone {
        let hash = file.inode_hash();

        self.own.range((hash, 0)..=(hash, usize::MAX)).map(|(_, index)| *index)
    }

    /// Returns the furthest position in a file that one of these followers or an offset has.
    pub fn furthest<'a>(
        &'a self,
        file: &NewFile,
        followers: impl Iterator<Item = &'a FileFollower>,
    ) -> Option<Checkpoint> {
        let stored = self.others.get(&file.inode_hash()).into_iter().flatten();
        let known = followers.flat_map(FileFollower::finished_files).chain(stored);

        known.filter(|checkpoint| file.is_file_of(checkpoint)).max_by_key(|checkpoint| checkpoint.position).cloned()
    }
}
