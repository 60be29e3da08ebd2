//! Has the rules for a table without a key.
//!
//! An update or a delete identifies its row by all values, so a miss means that the table differs from its source.
//! However, a source also sends the changes of a table whose rows it has yet to read.

use connect_change_events::{CascadeEvent, Operation, Phase, Stamp, key_columns};

use super::{Event, Planner, Step, Treatment};
use crate::state::Coverage;

impl Planner<'_> {
    /// Has the store delete the rows that the read events after a cascade event replace.
    pub(super) fn replace_children(&self, step: &mut Step<'_>, event: Event<'_>) {
        let table = &step.progress.state.tables[event.table];
        if !table.exists || !CascadeEvent::of(event.record).is_some_and(|cascade| cascade.replaces_rows) {
            return;
        }

        let is_current = table.unwritten.first().is_none() && table.backfill.is_none() && !table.is_superseded;
        // Another sink may have requested the event, so it may select rows from elsewhere.
        let is_sole_writer = self.settings.deletes_stale_rows && self.partitions == 1 && !table.is_shared;
        let has_only_own_rows = is_sole_writer && !table.is_foreign && table.earlier_rows.is_none();

        if is_current && has_only_own_rows && self.treatment == Treatment::Write && !step.progress.is_deferring {
            step.work.replaced.push((table.target.clone(), event.index));
        } else {
            step.progress
                .mark_for_backfill(event.table, "the rows that a foreign key has changed could not be replaced");
        }
    }

    /// Follows the table's first copy, and has the store check the event if the table must have its row.
    pub(super) fn check_keyless(&self, step: &mut Step<'_>, event: Event<'_>, stamp: &Stamp) {
        let table = &mut step.progress.state.tables[event.table];
        if event.record.has_key() && event.change.operation != Operation::Define {
            table.coverage = None;
            return;
        }

        // Between markers, only the end of the copy counts.
        if table.is_stale() || table.is_abandoned {
            return;
        }

        // Only PostgreSQL's source reads all tables before it streams.
        let precedes_stream = stamp.phase == Phase::Snapshot && event.change.table.is_postgres();
        let this_run = Some(Coverage::Run(stamp.run));

        match event.change.operation {
            // A repair or a new partition says nothing about the table's other rows.
            Operation::Read if event.change.is_incremental() && event.change.table.is_postgres() => {}
            Operation::Read if table.coverage == Some(Coverage::Always) => {}
            Operation::Read if event.change.ends_snapshot() => table.coverage = Some(Coverage::Always),
            // If this snapshot is interrupted, the same run may stream before it reads the table again.
            Operation::Read if precedes_stream && event.change.is_within_snapshot() => table.coverage = None,
            Operation::Read => table.coverage = this_run,
            // An empty table has no read event.
            Operation::Define if precedes_stream && key_columns(event.record).is_some_and(|key| key.is_empty()) => {
                table.coverage = this_run;
            }
            Operation::Update | Operation::Delete if [this_run, Some(Coverage::Always)].contains(&table.coverage) => {
                table.coverage = Some(Coverage::Always);

                let gets_all_rows = !table.is_partial && !self.settings.may_miss_records;
                if gets_all_rows && self.settings.deletes_stale_rows && !step.work.checked.contains(&table.target) {
                    step.work.checked.push(table.target.clone());
                }
            }
            _ => {}
        }
    }
}
