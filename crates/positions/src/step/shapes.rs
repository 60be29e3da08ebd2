//! Decides what a stated shape, a rename or a drop means for a table. `docs/internals/shapes.md` has the rules.

use std::sync::Arc;

use connect_api::tables::Difference;
use connect_change_events::shape::Rename;
use connect_change_events::{ShapeEvent, TableShape};

use super::{Event, Planner, Step};
use crate::alteration::{Alteration, AppliedShape, Reshape};
use crate::progress::Progress;
use crate::state::MissingKey;

/// What has to be committed before a step can be planned, because it depends on another partition.
pub(crate) enum Handover {
    /// Take over the table that another topic had.
    Arrive(Rename),
    /// Give the table up. `is_stale` says that it needs a copy, and `is_name_reused` that a later record has a table
    /// with its name.
    Depart { rename_id: Option<String>, is_stale: bool, is_name_reused: bool },
}

/// Returns whether the event needs no transaction of its own.
pub(super) fn is_repeated(progress: &Progress, index: usize, event: &ShapeEvent) -> bool {
    let table = &progress.state.tables[index];

    match (event, &table.shape) {
        (ShapeEvent::Stated { shape, precedes_copy: false, .. }, Some(known)) => {
            let is_same = known.fingerprint == AppliedShape::new(shape, None).fingerprint;

            table.shaped_run.is_some() && is_same && shape.truncated_partitions.is_empty()
        }
        _ => false,
    }
}

impl Planner<'_> {
    pub(super) fn follow(&self, step: &mut Step<'_>, event: Event<'_>, subject: ShapeEvent) {
        let table = &mut step.progress.state.tables[event.table];
        let is_replaying = table.stream.is_replaying();

        match subject {
            ShapeEvent::Stated { shape, renamed, precedes_copy } => {
                let is_restated = !precedes_copy && table.shaped_run != Some(table.stream.run());
                let is_owner = self.owns(table);
                table.shaped_run = table.shaped_run.filter(|_| is_owner).map(|_| table.stream.run());

                // A resent shape may be older than the table's, but its enum labels and partitions are never older.
                let stated = AppliedShape::new(&shape, None);
                let known = table.shape.as_ref().filter(|_| !table.is_absent);
                if !step.is_alone || (is_replaying && known.is_none_or(|known| known.layout != stated.layout)) {
                    return;
                }

                let is_here = known.is_some_and(|known| known.id == shape.id);
                match renamed.filter(|rename| !is_here && !table.renames.contains(&rename.id)) {
                    Some(rename) => step.handover = Some((event.table, Handover::Arrive(rename))),
                    None => self.reshape(step, event, shape, is_restated),
                }
            }
            ShapeEvent::Renamed { .. } if is_replaying => {}
            ShapeEvent::Renamed { table_id, rename_id } => depart(step, event, &table_id, Some(rename_id)),
            ShapeEvent::Dropped { table_id } => {
                // A source may state a rename before it knows whether the table gets another name.
                step.progress.release_parked(|id| id == table_id);

                depart(step, event, &table_id, None);
            }
        }
    }

    /// `is_restated` says that the start of a run may be the only reason for the event.
    fn reshape(&self, step: &mut Step<'_>, event: Event<'_>, shape: Box<TableShape>, is_restated: bool) {
        let progress = &mut step.progress;
        let previous = take_previous(progress, event.table, &shape);
        let mut applied = AppliedShape::new(&shape, previous.as_deref());

        let is_owner = self.owns(&progress.state.tables[event.table]);
        let is_altered = is_owner && !progress.state.tables[event.table].is_superseded;
        if !shape.truncated_partitions.is_empty() {
            progress.abandon_unwritten(event.table);

            if !is_altered {
                progress.mark_for_backfill(event.table, "the source has truncated a partition");
            }
        }

        if !is_owner {
            let previous = previous.unwrap_or_default();
            if previous.has_renamed_or_removed_data(&applied) {
                progress.mark_for_backfill(
                    event.table,
                    "the source has renamed or replaced a column, or removed a partition",
                );
            }

            let kept = applied.keep_columns(&previous).join(", ");
            if !kept.is_empty() && previous.layout != applied.layout {
                let message = format!(
                    "it keeps columns that the source no longer sends: {kept}. Drop them, and dismiss this mark"
                );
                progress.mark(event.table, Difference::WrongValues, message);
            }

            progress.state.tables[event.table].shape = Some(Arc::new(applied));
            return self.define(step, event);
        }

        if previous.as_ref().is_some_and(|previous| previous.layout != applied.layout) {
            progress.on_new_layout(event.table);
        }

        // An earlier release of the source may not have stated them.
        let lacked_collations = |it: &Arc<AppliedShape>| !it.has_collations && it.layout == applied.layout;
        let defers_collations = is_restated && previous.as_ref().is_some_and(lacked_collations);

        let defers_key = self.defers_key(&progress.state, event, &shape);
        if defers_key {
            progress.state.missing_key = Some(MissingKey::Expecting);
        }

        let table = &mut progress.state.tables[event.table];
        table.shape = Some(Arc::new(applied));
        table.shaped_run = Some(table.stream.run());
        table.exists = true;
        table.facts = None;

        // The repeated copy replaces its columns together with its rows.
        if table.is_superseded {
            return;
        }

        let may_lose_rows = table.awaits_backfill;
        let reshape =
            Reshape { table: table.target.clone(), shape, previous, may_lose_rows, defers_key, defers_collations };
        step.work.alteration = Some(Alteration::Reshape(reshape));
    }
}

/// Returns the shape that the target's table has.
fn take_previous(progress: &mut Progress, index: usize, shape: &TableShape) -> Option<Arc<AppliedShape>> {
    let table = &mut progress.state.tables[index];
    let was_absent = std::mem::take(&mut table.is_absent);
    let mut previous = table.shape.take()?;

    match (previous.id == shape.id, was_absent) {
        (true, true) => progress.mark_for_backfill(index, "it has returned to the copy"),
        (false, false) => {
            progress.mark_for_backfill(index, "the source has replaced it with another table");
            Arc::make_mut(&mut previous).columns.iter_mut().for_each(|(number, _)| *number = None);
        }
        _ => {}
    }

    (!was_absent).then_some(previous)
}

fn depart(step: &mut Step<'_>, event: Event<'_>, table_id: &str, rename_id: Option<String>) {
    let index = event.table;
    let is_name_reused = is_stated_later(step, event);

    let table = &mut step.progress.state.tables[index];
    let is_here = !table.is_absent && table.shape.as_ref().is_none_or(|shape| shape.id == table_id);

    let is_kept = table.is_superseded && is_name_reused;

    if is_here && !is_kept && rename_id.as_ref().is_none_or(|id| !table.renames.contains(id)) {
        step.handover = Some((index, Handover::Depart { rename_id, is_stale: table.is_stale(), is_name_reused }));
        return;
    }

    if let Some(id) = rename_id {
        table.remember_rename(id);
    }
    if table.is_absent && !table.is_foreign {
        step.progress.clear_marks(index);
    }
}

/// Returns whether one of the records after an event states a shape, and is not resent.
fn is_stated_later(step: &Step<'_>, event: Event<'_>) -> bool {
    let mut stream = step.progress.state.tables[event.table].stream.clone();

    step.work.records[event.index + 1..].iter().any(|record| {
        let may_miss_records = true;
        let is_new = record.stamp().is_none_or(|stamp| stream.accept(&stamp, may_miss_records).is_new);

        is_new && !stream.is_replaying() && matches!(ShapeEvent::of(record), Ok(Some(ShapeEvent::Stated { .. })))
    })
}
