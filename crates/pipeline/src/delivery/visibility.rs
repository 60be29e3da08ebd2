//! Tells when consumers can read the records that a task has returned so far.

use std::sync::Arc;

use super::Delivery;
use crate::submitted_records::Committable;

impl Delivery {
    /// Returns a check for whether the records submitted until now are stored, and their transactions committed.
    pub(crate) fn visibility_check(self: &Arc<Self>) -> Box<dyn Fn() -> bool + Send> {
        let submitted = self.lock().submitted.committable_when_acknowledged();
        let delivery = Arc::downgrade(self);

        Box::new(move || delivery.upgrade().is_some_and(|delivery| delivery.is_visible(&submitted)))
    }

    fn is_visible(&self, records: &Committable) -> bool {
        let inner = self.lock();
        if inner.revoked || inner.batch_discarded {
            return false;
        }

        match &inner.transactions {
            Some(transactions) if transactions.is_open() => inner.submitted.has_written(records),
            _ => inner.submitted.has_acknowledged(records),
        }
    }
}
