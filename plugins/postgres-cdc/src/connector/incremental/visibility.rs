//! Determines which transactions are visible to a statement.
//!
//! The server streams a transaction as soon as its commit is in the WAL, but makes it visible to other sessions
//! slightly later. The delay can be long if a synchronous standby must confirm the commit.

/// A statement's MVCC snapshot, as returned by `txid_current_snapshot()`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct MvccSnapshot {
    /// All earlier transactions are visible.
    xmin: u32,
    /// This and all later transactions are invisible.
    xmax: u32,
    /// Transactions between `xmin` and `xmax` that are still in progress, and therefore invisible.
    in_progress: Vec<u32>,
}

impl MvccSnapshot {
    /// Parses `xmin:xmax:xip,xip`.
    pub fn parse(text: &str) -> Option<MvccSnapshot> {
        // The WAL contains only the low 32 bits of transaction IDs.
        let id = |text: &str| text.parse::<u64>().ok().map(|id| id as u32);
        let mut parts = text.split(':');
        let (xmin, xmax) = (id(parts.next()?)?, id(parts.next()?)?);
        let in_progress = parts.next()?.split(',').filter(|text| !text.is_empty()).map(id).collect::<Option<_>>()?;
        Some(MvccSnapshot { xmin, xmax, in_progress })
    }

    /// Returns the SQL condition for a row that this snapshot can see, and that is older than the transaction `before`.
    pub fn row_condition(&self, before: Option<u32>) -> String {
        let limit = before.filter(|before| is_before(*before, self.xmax)).unwrap_or(self.xmax);
        let in_progress: Vec<String> = self.in_progress.iter().map(u32::to_string).collect();

        // The age of a frozen row can be negative.
        format!("age(xmin) NOT BETWEEN 0 AND age('{limit}'::xid) AND NOT xmin = ANY('{{{}}}')", in_progress.join(","))
    }

    /// Returns a snapshot that sees only the transactions before the oldest open one.
    pub fn before_oldest_open(&self) -> MvccSnapshot {
        MvccSnapshot { xmin: self.xmin, xmax: self.xmin, in_progress: vec![] }
    }

    /// Returns whether the changes of a committed transaction are visible.
    pub fn is_visible(&self, transaction: u32) -> bool {
        is_before(transaction, self.xmin)
            || (is_before(transaction, self.xmax) && !self.in_progress.contains(&transaction))
    }
}

/// Compares transaction IDs, allowing for wraparound.
pub(in crate::connector) fn is_before(transaction: u32, other: u32) -> bool {
    transaction.wrapping_sub(other) > u32::MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_and_later_transactions_are_hidden() {
        let snapshot = MvccSnapshot::parse("10:20:10,14").unwrap();
        let visible: Vec<u32> = (8..22).filter(|transaction| snapshot.is_visible(*transaction)).collect();
        assert_eq!(visible, [8, 9, 11, 12, 13, 15, 16, 17, 18, 19]);
        // A snapshot that spans a transaction ID wraparound.
        let snapshot = MvccSnapshot::parse("4294967295:4294967300:4294967296").unwrap();
        let visible = [u32::MAX - 1, u32::MAX, 0, 1, 3, 4].map(|transaction| snapshot.is_visible(transaction));
        assert_eq!(visible, [true, true, false, true, true, false]);
    }

    #[test]
    fn malformed_snapshots_are_rejected() {
        for text in ["", "1", "1:2", "a:2:", "1:2:x"] {
            assert_eq!(MvccSnapshot::parse(text), None, "{text}");
        }
        assert!(MvccSnapshot::parse("1:2:").is_some());
    }
}
