//! Applies the `errors.*` settings to the records that a source task itself has marked as bad.

use std::collections::BTreeMap;

use connect_api::{ConnectError, SourceRecord};
use connect_change_events::block;

use super::SourceTaskRunner;
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;

/// The errors of records, by their index in a batch.
pub(super) type BadRecords = BTreeMap<usize, ConnectError>;

impl SourceTaskRunner {
    /// Ends the batch before the first bad record that must not be skipped, and returns the failure for that record.
    pub(super) fn cut_at_fatal_record(
        &self,
        records: &mut Vec<SourceRecord>,
        bad: &mut BadRecords,
    ) -> Option<Box<Failure>> {
        let is_block = |index: usize| block::of(&records[index].record).is_some();
        let (&index, error) =
            bad.iter().find(|(index, error)| is_block(**index) || !self.errors.should_skip_polled_record(error))?;

        self.errors.report_polled_record(error, &records[index]);
        let failure = Failure::new(Phase::Poll, error);

        records.truncate(index);
        bad.retain(|other, _| *other < index);
        Some(Box::new(failure))
    }

    /// Like [`SourceTaskRunner::convert`], but the bad records bypass the chain and are skipped.
    pub(super) async fn convert_skipping(
        &mut self,
        records: Vec<SourceRecord>,
        mut bad: BadRecords,
    ) -> Result<Option<Vec<Option<OutgoingRecord>>>, Failure> {
        let mut good = Vec::new();
        let mut skipped = Vec::new();
        for (index, record) in records.into_iter().enumerate() {
            match bad.remove(&index) {
                Some(error) => skipped.push((index, record, error)),
                None => good.push(record),
            }
        }

        let Some(converted) = self.convert(good).await? else { return Ok(None) };
        let mut converted = converted.into_iter();

        let mut batch = Vec::new();
        for (index, record, error) in skipped {
            batch.extend(converted.by_ref().take(index - batch.len()));
            batch.push(self.errors.skip_polled_record(&error, &record, self.queue.as_deref_mut()));
        }
        batch.extend(converted);

        Ok(Some(batch))
    }
}
