//! Detects a server that was restored from a physical backup and has since written past the offset.
//!
//! Such a server can have the same system identifier and timeline, so it looks as if it had merely restarted. After any
//! server restart, the stream therefore starts at the slot's position instead of the offset. The transactions in
//! between were already delivered and are skipped. If any of them committed later than every delivered transaction, the
//! WAL has diverged.

use super::dedup::DeliveredPrefix;
use super::offset::{Lineage, Offset};
use crate::stream::{Event, Lsn, Message};

/// Checks the messages that the server resends between the replication slot's position and the offset.
pub(super) struct ReplayVerifier {
    resume_lsn: Lsn,
    max_commit_time: i64,
    /// The id and commit time of a partly delivered transaction.
    partial_transaction: Option<(u32, i64)>,
    is_in_delivered_transaction: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayVerdict {
    /// The message was delivered before.
    Skip,
    /// The WAL matches up to the offset. This message and all later ones are processed normally.
    Verified,
    /// The WAL differs from the one that the offset was read from.
    Diverged,
}

impl ReplayVerifier {
    /// Returns `None` if there is nothing to check. `confirmed` is the slot's position, and `current` describes the
    /// server.
    pub fn new(offset: &Offset, confirmed: Lsn, current: &Lineage) -> Option<ReplayVerifier> {
        let lineage = offset.lineage.as_ref().filter(|lineage| lineage.server != current.server)?;
        let partial_transaction =
            DeliveredPrefix::from_offset(offset).and(offset.transaction).map(|transaction| (transaction, offset.time));
        (confirmed < offset.resume_lsn() || partial_transaction.is_some()).then(|| ReplayVerifier {
            resume_lsn: offset.resume_lsn(),
            max_commit_time: lineage.max_commit_time,
            partial_transaction,
            is_in_delivered_transaction: false,
        })
    }

    pub fn check(&mut self, message: &Message) -> ReplayVerdict {
        match message.event {
            Event::Begin { transaction, commit, committed_at } => {
                let reuses_id =
                    self.partial_transaction.is_some_and(|(id, time)| id == transaction && time != committed_at);
                self.is_in_delivered_transaction = commit < self.resume_lsn;
                if reuses_id || (self.is_in_delivered_transaction && committed_at > self.max_commit_time) {
                    return ReplayVerdict::Diverged;
                }
                if self.is_in_delivered_transaction { ReplayVerdict::Skip } else { ReplayVerdict::Verified }
            }
            Event::Commit { .. } => {
                self.is_in_delivered_transaction = false;
                ReplayVerdict::Skip
            }
            _ if self.is_in_delivered_transaction => ReplayVerdict::Skip,
            Event::Keepalive if message.lsn >= self.resume_lsn => ReplayVerdict::Verified,
            // The LSN of a non-transactional message is the end of its WAL record.
            _ if message.lsn > self.resume_lsn => ReplayVerdict::Verified,
            _ => ReplayVerdict::Skip,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::offset::ServerId;
    use super::ReplayVerdict::{Diverged, Skip, Verified};
    use super::*;

    fn server(started_at: i64) -> Lineage {
        Lineage::new(ServerId::new("7", 1, started_at), 0)
    }

    /// Returns the offset after a transaction that committed at time 50 and ends at LSN 100.
    fn offset() -> Offset {
        let mut offset = Offset::starting_at(Lsn(10));
        offset.lineage = Some(server(1));
        offset.begin(Lsn(80), 7, 50);
        offset.commit(Lsn(100));
        offset
    }

    fn begin(transaction: u32, commit: u64, committed_at: i64) -> Message {
        Message { lsn: Lsn(20), event: Event::Begin { transaction, commit: Lsn(commit), committed_at } }
    }

    fn check(offset: &Offset, messages: &[Message]) -> Vec<ReplayVerdict> {
        let mut replay = ReplayVerifier::new(offset, Lsn(10), &server(2)).unwrap();
        messages.iter().map(|message| replay.check(message)).collect()
    }

    #[test]
    fn delivered_transactions_are_skipped_after_a_restart() {
        let commit =
            Message { lsn: Lsn(100), event: Event::Commit { commit: Lsn(90), end: Lsn(100), committed_at: 50 } };
        let keepalive = |lsn| Message { lsn: Lsn(lsn), event: Event::Keepalive };
        let messages = [keepalive(10), begin(7, 90, 50), commit, keepalive(100)];
        assert_eq!(check(&offset(), &messages), [Skip, Skip, Skip, Verified]);
        assert_eq!(check(&offset(), &[begin(8, 100, 60)]), [Verified]);
    }

    #[test]
    fn newer_transaction_before_the_offset_means_divergence() {
        assert_eq!(check(&offset(), &[begin(7, 90, 51)]), [Diverged]);
    }

    #[test]
    fn partly_delivered_transaction_must_be_the_same_one() {
        let mut offset = offset();
        offset.begin(Lsn(110), 8, 60);
        assert_eq!(check(&offset, &[begin(8, 150, 60)]), [Verified]);
        assert_eq!(check(&offset, &[begin(8, 150, 70)]), [Diverged]);
    }

    #[test]
    fn nothing_is_replayed_without_a_restart_or_an_overlap() {
        assert!(ReplayVerifier::new(&offset(), Lsn(10), &server(1)).is_none());
        assert!(ReplayVerifier::new(&offset(), Lsn(100), &server(2)).is_none());
        assert!(ReplayVerifier::new(&Offset::starting_at(Lsn(100)), Lsn(10), &server(2)).is_none());
    }
}
