//! Tracks the LSN (position in the write-ahead log) up to which the server may recycle its log. The connector confirms
//! an LSN to the server once the corresponding offset is durable, that is, committed to the offset store.

use super::offset::Offset;
use crate::stream::Lsn;

/// The LSN that has been confirmed to the server on the current connection.
///
/// Each connection starts at `0/0`, because an offset may have become durable just before a crash or disconnect without
/// being confirmed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FlushedLsn(Lsn);

impl FlushedLsn {
    /// Returns the confirmed LSN, or `0/0` if there is none.
    pub fn lsn(self) -> Lsn {
        self.0
    }

    /// Returns whether a higher LSN could be confirmed once `read` is durable. `read` is the offset after the last
    /// event read.
    pub fn lags_behind(self, read: &Offset) -> bool {
        self.0 < read.flushable_lsn()
    }

    /// Handles a durable offset and returns the LSN to confirm, if it is new. `read` is the offset after the last event
    /// read. A durable offset beyond it is ignored, because it may come from another server whose LSNs are unrelated.
    pub fn advance(&mut self, durable: &Offset, read: &Offset) -> Option<Lsn> {
        let lsn = Some(durable.flushable_lsn()).filter(|lsn| *lsn > self.0 && *lsn <= read.flushable_lsn())?;
        if durable.server() != read.server() {
            return None;
        }
        self.0 = lsn;
        Some(lsn)
    }
}

#[cfg(test)]
mod tests {
    use super::super::offset::{Lineage, ServerId};
    use super::*;

    fn offset_at(lsn: u64) -> Offset {
        Offset::starting_at(Lsn(lsn))
    }

    /// After a move to another server, the stored offset refers to the old server until the next offset is durable.
    #[test]
    fn unread_lsn_is_never_confirmed() {
        for (durable, confirmed, expected) in
            [(80, 50, Some(Lsn(80))), (100, 50, Some(Lsn(100))), (900, 50, None), (80, 80, None)]
        {
            assert_eq!(FlushedLsn(Lsn(confirmed)).advance(&offset_at(durable), &offset_at(100)), expected, "{durable}");
        }
    }

    /// A promoted standby can reuse the LSNs of the old primary while the durable offset still refers to the old
    /// primary.
    #[test]
    fn lsn_from_old_timeline_is_not_confirmed() {
        let on_timeline = |timeline, lsn| {
            let mut offset = offset_at(lsn);
            offset.lineage = Some(Lineage::new(ServerId::new("7", timeline, 0), 0));
            offset
        };
        for (durable, expected) in
            [(offset_at(100), None), (on_timeline(1, 100), None), (on_timeline(2, 90), Some(Lsn(90)))]
        {
            assert_eq!(FlushedLsn::default().advance(&durable, &on_timeline(2, 150)), expected, "{durable:?}");
        }
    }

    /// Without that confirmation, an idle server would retain its WAL forever and could not shut down.
    #[test]
    fn new_connection_confirms_earlier_durable_offset() {
        let (mut flushed, read) = (FlushedLsn::default(), offset_at(100));
        assert!(flushed.lags_behind(&read), "nothing has been confirmed on this connection");
        assert_eq!(flushed.advance(&offset_at(100), &read), Some(Lsn(100)));
        assert!(!flushed.lags_behind(&read) && flushed.lsn() == Lsn(100));
    }
}
