//! Deduplicates changes that the server resends after a restart.
//!
//! The server only sends whole transactions. A transaction that was partly written to Kafka is resent from its start,
//! and the events that were already delivered are skipped.

use super::offset::{EventKind, Offset};
use crate::stream::Lsn;

/// The part of a transaction that is already in Kafka. Events within a transaction arrive in LSN order, so that part is
/// always a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeliveredPrefix {
    /// The transaction ID, or `None` for a non-transactional message.
    transaction: Option<u32>,
    last_lsn: Lsn,
    /// How many delivered events at the last LSN have not been resent yet.
    remaining: u64,
    /// The LSN at which the server resumes.
    resume_lsn: Lsn,
}

impl DeliveredPrefix {
    /// Returns `None` if the offset is between transactions.
    pub fn from_offset(offset: &Offset) -> Option<DeliveredPrefix> {
        let remaining = match offset.event? {
            EventKind::Commit => return None,
            EventKind::Begin => 0,
            EventKind::Message => 1,
            // Older Debezium versions do not store the count.
            EventKind::Insert | EventKind::Update | EventKind::Delete | EventKind::Truncate => {
                offset.rows_at_lsn().max(1)
            }
        };
        Some(DeliveredPrefix {
            transaction: offset.transaction,
            last_lsn: offset.lsn,
            remaining,
            resume_lsn: offset.resume_lsn(),
        })
    }

    pub fn is_for_transaction(&self, transaction: Option<u32>) -> bool {
        self.transaction == transaction
    }

    /// Returns whether the next `count` events, all at `lsn`, are already in Kafka, and counts them as resent.
    pub fn is_duplicate(&mut self, transaction: Option<u32>, lsn: Lsn, count: u64) -> bool {
        if !self.is_for_transaction(transaction) {
            // A non-transactional message at the resume LSN was delivered before the partial transaction.
            return transaction.is_none() && lsn <= self.resume_lsn;
        }
        if lsn > self.last_lsn {
            return false;
        }
        if lsn < self.last_lsn {
            return true;
        }
        let is_delivered = self.remaining >= count;
        self.remaining = self.remaining.saturating_sub(count);
        is_delivered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSACTION: Option<u32> = Some(7);

    /// Returns the offset after three rows of transaction 7. The last two share an LSN.
    fn offset() -> Offset {
        let mut offset = Offset::starting_at(Lsn(10));
        offset.begin(Lsn(20), 7, 0);
        for lsn in [20, 30, 30] {
            offset.advance_past_change(Lsn(lsn), EventKind::Insert);
        }
        offset
    }

    #[test]
    fn delivered_events_are_skipped() {
        let mut delivered = DeliveredPrefix::from_offset(&offset()).unwrap();
        let found = [20, 30, 30, 30, 40].map(|lsn| delivered.is_duplicate(TRANSACTION, Lsn(lsn), 1));
        assert_eq!(found, [true, true, true, false, false]);
        let mut delivered = DeliveredPrefix::from_offset(&offset()).unwrap();
        assert!(!delivered.is_duplicate(Some(8), Lsn(20), 1), "LSNs of different transactions interleave");
    }

    #[test]
    fn complete_transaction_needs_no_deduplication() {
        let mut offset = offset();
        offset.commit(Lsn(50));
        assert_eq!(DeliveredPrefix::from_offset(&offset), None);
        assert_eq!(DeliveredPrefix::from_offset(&Offset::starting_at(Lsn(10))), None);
        offset.begin(Lsn(50), 8, 0);
        assert!(
            !DeliveredPrefix::from_offset(&offset).unwrap().is_duplicate(Some(8), Lsn(50), 1),
            "only its BEGIN was delivered"
        );
    }

    #[test]
    fn resent_non_transactional_message_is_skipped() {
        let mut offset = offset();
        offset.advance_past_message(Lsn(60), false);
        let mut delivered = DeliveredPrefix::from_offset(&offset).unwrap();
        assert!(!delivered.is_duplicate(Some(8), Lsn(60), 1));
        assert!(delivered.is_duplicate(None, Lsn(60), 1));
        assert_eq!(offset.resume_lsn(), Lsn(60));
    }

    /// The server resends the message until a later transaction has completed.
    #[test]
    fn non_transactional_message_before_partial_transaction_is_skipped() {
        let mut offset = offset();
        offset.advance_past_message(Lsn(60), false);
        offset.begin(Lsn(70), 8, 0);
        offset.advance_past_change(Lsn(70), EventKind::Insert);
        let mut delivered = DeliveredPrefix::from_offset(&offset).unwrap();
        assert!(delivered.is_duplicate(None, Lsn(60), 1));
        assert!(!delivered.is_duplicate(None, Lsn(65), 1), "this message is new");
        assert!(delivered.is_duplicate(Some(8), Lsn(70), 1));
    }
}
