//! Chooses the files to rewrite.

use std::collections::HashSet;
use std::ops::Range;

use crate::snapshot::LiveFile;

/// The number of small files of a similar size that are worth merging.
pub(super) const MERGE_FILES: usize = 8;

const SMALL_BYTES: u64 = 1 << 20;

/// Ranges of sizes, each with the number of files that starts a merge. Large files cost a reader little, so the first
/// copy of most tables is never rewritten.
const TIERS: [(Range<u64>, usize); 3] =
    [(0..SMALL_BYTES / 8, MERGE_FILES), (SMALL_BYTES / 8..SMALL_BYTES, MERGE_FILES), (SMALL_BYTES..32 << 20, 64)];

const DELETED_PERCENT_MAX: u64 = 30;

/// A compaction takes no more files once it has this much input, because the table's changes wait for it.
const INPUT_BYTES: u64 = 256 << 20;
const INPUT_FILES_MAX: usize = 256;

/// Limits the write amplification of full compactions. Replaced files use storage until their snapshots expire.
const BYTES_PER_COMMIT: u64 = 256 << 10;

#[derive(Debug, Clone, Copy)]
pub(super) struct FileStats {
    bytes: u64,
    rows: u64,
    deleted_rows: u64,
}

impl FileStats {
    pub fn of(file: &LiveFile) -> FileStats {
        // The next commit makes an unknown count known.
        let deleted_rows = file.deletes.count().unwrap_or(1);

        FileStats { bytes: file.data.file_size_in_bytes(), rows: file.data.record_count(), deleted_rows }
    }
}

pub(super) struct Policy {
    pub target_bytes: u64,
    pub is_copy_on_write: bool,
}

impl Policy {
    /// Returns the indexes of the files in a crowded tier, and of those with many deleted rows.
    pub fn routine(&self, files: &[FileStats]) -> Option<HashSet<usize>> {
        let mut chosen = Vec::new();
        for (sizes, count) in TIERS {
            let tier = indexes(files, |file| sizes.contains(&file.bytes) && self.is_mergeable(file));
            if tier.len() >= count {
                chosen.extend(tier);
            }
        }

        let percent = if self.is_copy_on_write { 0 } else { DELETED_PERCENT_MAX };
        chosen.extend(indexes(files, |file| file.deleted_rows > 0 && file.deleted_rows * 100 >= file.rows * percent));

        (!chosen.is_empty()).then(|| limit(files, chosen).0)
    }

    /// Returns the indexes of all files that are small or have deleted rows, if `commits` justify rewriting them.
    pub fn full(&self, files: &[FileStats], commits: u64) -> Option<HashSet<usize>> {
        let chosen =
            indexes(files, |file| file.deleted_rows > 0 || (file.bytes < SMALL_BYTES && self.is_mergeable(file)));
        let is_useful = chosen.len() > 1 || chosen.iter().any(|index| files[*index].deleted_rows > 0);
        let (chosen, bytes) = limit(files, chosen);

        (is_useful && bytes < commits * BYTES_PER_COMMIT).then_some(chosen)
    }

    /// Several such files fit into one, so every merge lowers their number.
    fn is_mergeable(&self, file: &FileStats) -> bool {
        file.bytes < self.target_bytes / 4
    }
}

fn indexes(files: &[FileStats], is_chosen: impl Fn(&FileStats) -> bool) -> Vec<usize> {
    (0..files.len()).filter(|index| is_chosen(&files[*index])).collect()
}

/// Returns the first candidates that fit into one compaction, and their size.
fn limit(files: &[FileStats], candidates: Vec<usize>) -> (HashSet<usize>, u64) {
    let mut chosen = HashSet::new();
    let mut bytes = 0;

    for index in candidates.into_iter().take(INPUT_FILES_MAX) {
        if bytes < INPUT_BYTES && chosen.insert(index) {
            bytes += files[index].bytes;
        }
    }

    (chosen, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy { target_bytes: 64 << 20, is_copy_on_write: false };

    fn file(kib: u64, deleted_percent: u64) -> FileStats {
        FileStats { bytes: kib << 10, rows: 100, deleted_rows: deleted_percent }
    }

    #[test]
    fn merges_only_files_of_a_similar_size() {
        let mut files = [vec![file(9000, 0); 40], vec![file(500, 0); 7], vec![file(2, 0); 7]].concat();
        assert_eq!(POLICY.routine(&files), None);

        files.push(file(90, 0));
        assert_eq!(POLICY.routine(&files), Some((47..55).collect()));
        assert_eq!(Policy { target_bytes: 3000, ..POLICY }.routine(&files), None);
    }

    #[test]
    fn rewrites_a_bounded_amount_of_files_with_many_deletes() {
        let files = [file(9000, 0), file(9000, 29), file(9000, 30)];

        assert_eq!(POLICY.routine(&files), Some([2].into()));
        assert_eq!(Policy { is_copy_on_write: true, ..POLICY }.routine(&files), Some([1, 2].into()));
        assert_eq!(POLICY.routine(&[file(64 << 10, 50); 20]), Some((0..4).collect()));
    }

    #[test]
    fn full_compaction_needs_commits_in_proportion_to_its_size() {
        let files = [file(9000, 0), file(2, 0), file(10 << 10, 1)];

        assert_eq!(POLICY.full(&files, 40), None);
        assert_eq!(POLICY.full(&files, 41), Some([1, 2].into()));
        assert_eq!(POLICY.full(&files[..2], 1000), None);
    }
}
