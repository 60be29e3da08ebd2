//! Asks the source for the rows that a [cascade](CascadeEvent) may have deleted or changed.
//!
//! Each event is resolved when all earlier records are in the target and no later one is. Its requests are stored before
//! the position passes it.

use connect_api::tables::Difference;
use connect_api::{ConnectError, TopicPartition};
use connect_change_events::{CascadeEvent, Entry, RowRange, key_columns};
use connect_copy::Key;
use connect_copy::cascades::RepairMemo;
use connect_copy::memo_keys::REPAIR_PREFIX;

use super::Replica;
use crate::progress::{Progress, SinkRequest};
use crate::row_offset::RowOffset;
use crate::store::{Failure, FailureKind, Store};

/// If the parents of one event have more rows, their table is copied again.
const KEYS_MAX: usize = 100_000;
/// The number of rows of a range that one event requests. The source sends another event for the rest.
const RANGE_KEYS_MAX: usize = 20_000;

/// Returns the number of cascade events with which the records begin.
pub(super) fn leading_cascades(records: &[Entry<'_>]) -> usize {
    records.iter().take_while(|record| CascadeEvent::is_in(record)).count()
}

impl<S: Store> Replica<S> {
    /// Takes the cascade events at the start of the next step.
    pub(super) async fn request_repairs(&mut self, name: &TopicPartition, events: &[Entry<'_>]) -> Result<(), Failure> {
        for record in events {
            // The step ends there too.
            let progress = self.progress(name);
            let Some(index) = progress.table_of(record) else { break };

            let is_reply = CascadeEvent::of(record).is_some_and(|event| event.replaces_rows);
            if is_reply || RowOffset::after(record) <= progress.next() || !progress.state.tables[index].exists {
                continue;
            }

            match self.find_repair(name, index, record).await {
                Ok(repair) => self.queue_repair(repair),
                Err(failure) if failure.kind == FailureKind::NeedsCopy => {
                    self.progress(name).on_unresolved_cascade(index, failure.cause());
                }
                Err(failure) => return Err(failure),
            }
        }

        Ok(self.tables().flush().await?)
    }

    async fn find_repair(
        &mut self,
        name: &TopicPartition,
        index: usize,
        record: &Entry<'_>,
    ) -> Result<RepairMemo, Failure> {
        let event = CascadeEvent::of(record).ok_or_else(|| needs_copy("the header __cascade is unreadable"))?;
        let row_id = self.partition(name).id.clone();
        let table = self.progress(name).state.tables[index].clone();

        if table.unwritten.first().is_some() {
            return Err(needs_copy("some of its changes were waiting"));
        }

        let limit = if event.range.is_some() { RANGE_KEYS_MAX } else { KEYS_MAX + 1 };
        let keys = self.store.find_children(&row_id, &table.target, record, &event, limit).await?;
        if keys.len() > KEYS_MAX {
            return Err(needs_copy(&format!("there are more than {KEYS_MAX}")));
        }

        // The source would report a row from elsewhere as deleted.
        let is_sole_writer = self.settings.deletes_stale_rows && self.partition_count(name) == 1 && !table.is_shared;
        let has_other_rows = !is_sole_writer || table.is_foreign || table.earlier_rows.is_some();
        if has_other_rows && !keys.is_empty() {
            return Err(needs_copy("they may come from elsewhere"));
        }

        let cause = event.cause;
        let next_event = match key_columns(record) {
            Some(key) if key.is_empty() => Some(CascadeEvent { parents: Vec::new(), replaces_rows: true, ..event }),
            _ => event_for_remainder(event, &keys),
        };

        Ok(RepairMemo {
            topic: name.topic.to_string(),
            partition: name.partition,
            table: table.source.as_table().to_string(),
            target: table.target.to_string(),
            cause,
            next_event,
            keys,
        })
    }

    fn queue_repair(&self, repair: RepairMemo) {
        for page in repair.into_pages() {
            self.tables().set_memo(&format!("{REPAIR_PREFIX}{:016x}", fastrand::u64(..)), Some(page));
        }
    }
}

/// Returns the event for the rows of a range that follow these keys, if there may be any.
fn event_for_remainder(event: CascadeEvent, keys: &[Key]) -> Option<CascadeEvent> {
    let range = event.range.filter(|_| keys.len() == RANGE_KEYS_MAX)?;

    Some(CascadeEvent { range: Some(RowRange { after: keys.last().cloned(), ..range }), ..event })
}

fn needs_copy(cause: &str) -> Failure {
    Failure::new(FailureKind::NeedsCopy, ConnectError::data(cause.to_owned()))
}

impl Progress {
    /// Marks a table, and asks for a copy. A running copy continues, since recurring cascades would never let one end.
    fn on_unresolved_cascade(&mut self, index: usize, cause: &str) {
        let table = &self.state.tables[index];
        let name = table.target.to_string();

        // A copy would delete the earlier rows, which only a user may decide.
        let sink_request = match table.earlier_rows {
            Some(_) => SinkRequest::Nothing,
            None => SinkRequest::Table(table.source.as_table().to_string()),
        };
        let message = format!(
            "a foreign key or a removed partition may have changed rows that cannot be repaired one by one: {cause}. \
             It has to be copied again"
        );

        self.keep_mark(&name, Difference::ExtraRows);
        self.add_mark(name, Difference::ExtraRows, message, sink_request);
    }
}
