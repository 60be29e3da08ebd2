//! Follows XA transactions. The log has their rows once they are prepared, but queries see them only after the commit.

use std::sync::Arc;

use super::changes::ROLLED_BACK;
use super::run::Run;
use crate::ledger::Entry;
use crate::table::TableName;

/// The number of prepared transactions in an offset. The outcome of any other marks all tables.
const PREPARED_MAX: usize = 1000;

pub(super) struct Prepared {
    pub tables: Vec<Arc<TableName>>,
    pub has_cascade: bool,
}

impl Prepared {
    fn may_cascade_to(&self, entry: &Entry) -> bool {
        self.has_cascade && entry.ancestors().iter().any(|ancestor| self.has_table(&ancestor.table))
    }

    fn may_change(&self, entry: &Entry) -> bool {
        self.has_table(entry.name()) || entry.ancestors().iter().any(|ancestor| self.has_table(&ancestor.table))
    }

    fn has_table(&self, name: &TableName) -> bool {
        self.tables.iter().any(|table| **table == *name)
    }
}

impl Run<'_> {
    pub(super) fn on_xa_prepare(&mut self, xid: u64, prepared: Option<Prepared>) {
        if self.offset.prepared.len() < PREPARED_MAX {
            self.offset.prepared.insert(xid);
            self.context.prepared.extend(prepared.map(|prepared| (xid, prepared)));
        }
    }

    pub(super) fn on_xa_commit(&mut self, xid: u64) {
        let prepared = self.context.prepared.remove(&xid);
        let ledger = &mut self.emitter.ledger;

        if !self.offset.prepared.remove(&xid) {
            ledger.mark_all_for_backfill("an XA transaction was committed whose rows may precede the first copy");
        }

        if !ledger.hides_cascades() {
            return;
        }

        // A verification may have removed the marks of its cascades, which it could not see.
        for entry in ledger.entries_mut().filter(|entry| !entry.ancestors().is_empty()) {
            if prepared.as_ref().is_none_or(|prepared| prepared.may_cascade_to(entry)) {
                entry.on_cascade();
            }
        }
    }

    pub(super) fn on_xa_rollback(&mut self, xid: u64) {
        self.offset.prepared.remove(&xid);

        match self.context.prepared.remove(&xid) {
            Some(prepared) => {
                prepared.tables.iter().for_each(|name| self.emitter.ledger.mark_for_backfill(name, ROLLED_BACK))
            }
            None => self.emitter.ledger.mark_all_for_backfill(ROLLED_BACK),
        }
    }

    pub(super) fn has_prepared_changes(&mut self, name: &TableName) -> bool {
        let entry = self.emitter.entry(name);
        let mut open = self.offset.prepared.iter().map(|xid| self.context.prepared.get(xid));

        open.any(|prepared| prepared.is_none_or(|prepared| prepared.may_change(entry)))
    }
}
