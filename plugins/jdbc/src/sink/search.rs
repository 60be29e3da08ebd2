//! Chooses which rows to try next after the database rejects a batch, in order to find the bad rows. The two state
//! machines in this module perform no I/O.

use std::ops::Range;

/// Splits rows into chunks that are written in order. A rejected chunk is halved until the bad row is isolated, and
/// chunks then grow again. One bad row in 500 costs nine failed writes, and the row order is preserved.
#[derive(Debug)]
pub(super) struct BatchSplitter {
    row_count: usize,
    next_row: usize,
    /// The maximum number of rows in the next chunk.
    max_chunk_len: usize,
    /// The end of the last rejected chunk, as a row index. While `next_row` is below it, a bad row is expected between
    /// the two indexes.
    rejected_chunk_end: usize,
}

impl BatchSplitter {
    /// Starts with a single chunk of all rows.
    pub fn new(row_count: usize) -> Self {
        BatchSplitter { row_count, next_row: 0, max_chunk_len: row_count, rejected_chunk_end: 0 }
    }

    /// Returns the rows to write next, or `None` if all rows are done.
    pub fn next(&self) -> Option<Range<usize>> {
        let end = self.row_count.min(self.next_row.saturating_add(self.max_chunk_len.max(1)));
        (self.next_row < end).then_some(self.next_row..end)
    }

    /// Records that the current chunk was written.
    pub fn mark_written(&mut self) {
        let Some(chunk) = self.next() else { return };
        self.next_row = chunk.end;
        self.max_chunk_len = match self.rejected_chunk_end.saturating_sub(self.next_row) {
            0 => self.max_chunk_len.saturating_mul(2),
            unchecked_rows => unchecked_rows / 2,
        };
    }

    /// Records that the current chunk was rejected. The next chunk is its first half.
    pub fn halve(&mut self) {
        let Some(chunk) = self.next() else { return };
        self.rejected_chunk_end = chunk.end;
        self.max_chunk_len = chunk.len() / 2;
    }

    /// Skips the first remaining row.
    pub fn skip(&mut self) {
        self.next_row += 1;
        self.max_chunk_len = 1;
        self.rejected_chunk_end = self.next_row;
    }
}

/// Finds the first item that makes an attempt fail, by trying prefixes of the items.
#[derive(Debug)]
pub(super) struct Bisection {
    /// The longest prefix that is known to succeed.
    longest_good_prefix: usize,
    /// The shortest prefix that is known to fail.
    shortest_bad_prefix: usize,
}

impl Bisection {
    /// Starts a search, given that an attempt with all items fails.
    pub fn new(count: usize) -> Self {
        Bisection { longest_good_prefix: 0, shortest_bad_prefix: count }
    }

    /// Returns the prefix length to try next, or `None` if the item has been found.
    pub fn next(&self) -> Option<usize> {
        (self.shortest_bad_prefix - self.longest_good_prefix > 1)
            .then(|| self.longest_good_prefix + (self.shortest_bad_prefix - self.longest_good_prefix) / 2)
    }

    /// Records the result of an attempt with the first `prefix_len` items.
    pub fn record_result(&mut self, prefix_len: usize, fails: bool) {
        if fails {
            self.shortest_bad_prefix = prefix_len;
        } else {
            self.longest_good_prefix = prefix_len;
        }
    }

    /// Returns the index of the item that makes the attempt fail.
    pub fn first_bad_index(&self) -> usize {
        self.longest_good_prefix
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Simulates a write with some bad rows. Returns the written rows, the skipped rows and the number of calls.
    fn write(rows: usize, bad: &BTreeSet<usize>) -> (Vec<usize>, BTreeSet<usize>, usize) {
        let (mut splitter, mut written, mut skipped, mut calls) =
            (BatchSplitter::new(rows), vec![], BTreeSet::new(), 0);
        while let Some(chunk) = splitter.next() {
            calls += 1;
            if !chunk.clone().any(|row| bad.contains(&row)) {
                written.extend(chunk);
                splitter.mark_written();
            } else if chunk.len() > 1 {
                splitter.halve();
            } else {
                skipped.insert(chunk.start);
                splitter.skip();
            }
        }
        (written, skipped, calls)
    }

    #[test]
    fn each_row_is_written_once_in_order_or_skipped() {
        for bad in
            [vec![], vec![0], vec![250], vec![499], vec![3, 4, 400], (0..500).collect(), (0..500).step_by(3).collect()]
        {
            let bad: BTreeSet<usize> = bad.into_iter().collect();
            let (written, skipped, calls) = write(500, &bad);
            assert_eq!(skipped, bad);
            assert_eq!(written, (0..500).filter(|row| !bad.contains(row)).collect::<Vec<_>>());
            let bound = if bad.len() <= 3 { 1 + 30 * bad.len() } else { 1100 };
            assert!(calls <= bound, "{calls} calls for {} bad rows", bad.len());
        }
        assert_eq!(write(0, &BTreeSet::new()).2, 0);
    }

    #[test]
    fn bisection_finds_first_bad_item() {
        for count in 1..40 {
            for bad in 0..count {
                let (mut search, mut attempts) = (Bisection::new(count), 0);
                while let Some(tried) = search.next() {
                    search.record_result(tried, tried > bad);
                    attempts += 1;
                }
                assert_eq!(search.first_bad_index(), bad);
                assert!(attempts <= 6, "{attempts}");
            }
        }
    }
}
