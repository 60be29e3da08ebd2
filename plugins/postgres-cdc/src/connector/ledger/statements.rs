//! States the shapes of tables, and keeps each memo in step with what a sink does about them.

use std::collections::{HashMap, HashSet};

use connect_api::tables::Difference::{ExtraRows, WrongValues};
use connect_change_events::shape::{QualifiedName, Rename};
use connect_change_events::{ShapeEvent, TableShape};

use super::entry::TableEntry;
use super::layout::{Layout, LayoutColumn, StreamPosition};
use super::{State, TableLedger};
use crate::Column;
use crate::connector::structure::Structure;
use crate::records::TableRecordBuilder;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct Statement {
    pub shape: TableShape,
    pub renamed: Option<Rename>,
    /// Set for resent changes. The memo describes the table only after this position, so they must not update it.
    pub superseded_at: Option<StreamPosition>,
}

impl Statement {
    pub fn to_event(&self, precedes_copy: bool) -> ShapeEvent {
        ShapeEvent::Stated { shape: Box::new(self.shape.clone()), renamed: self.renamed.clone(), precedes_copy }
    }
}

impl TableLedger {
    pub fn states_shapes(&self) -> bool {
        self.options.states_shapes
    }

    /// Returns [`Layout::version`], or `None` if these records do not have the table's name and columns at the stream's
    /// position.
    pub fn layout_version(&self, records: &TableRecordBuilder) -> Option<u32> {
        if !self.states_shapes() {
            return Some(0);
        }

        let state = self.state.lock();
        let layout = state.tables.get(records.name())?.memo.layout.as_ref()?;
        is_described_by(records, layout).then_some(layout.version)
    }

    /// Returns whether the shapes have caught up with the key and the columns that a backfill has planned.
    pub fn has_stated(&self, records: &TableRecordBuilder) -> bool {
        let columns = &records.relation().columns;
        let key: HashSet<&str> = records.key_positions().iter().map(|position| &*columns[*position].name).collect();

        self.with_table(records.name(), |table| {
            table.memo.layout.as_ref().is_some_and(|layout| {
                let mut names = layout.key.iter().filter_map(|number| layout.column_name(*number));
                let has_key = layout.key.len() == key.len() && names.all(|name| key.contains(name));

                layout.is_stated && has_key && is_described_by(records, layout)
            })
        })
    }

    /// Returns the key of streamed records, if the catalog no longer has their columns under the same names.
    pub fn former_key(&self, records: &TableRecordBuilder, structure: &Structure) -> Option<Vec<String>> {
        let state = self.state.lock();
        let name = state.name_of(records.relation().id, records.name())?;
        let layout = state.tables.get(&name)?.memo.layout.as_ref()?;

        let numbers = find_numbers(layout, records, structure, state.transaction)?;
        let names: HashMap<i32, &String> =
            numbers.into_iter().zip(included_columns(records).map(|it| &it.name)).collect();
        let is_current =
            structure.attributes.iter().all(|it| names.get(&it.number).is_none_or(|name| **name == it.name));

        let key = match structure.exists() {
            true if is_current => return None,
            true => &structure.key,
            false => &layout.key,
        };
        key.iter().map(|number| names.get(number).copied().cloned()).collect()
    }

    /// States the shape of records that a snapshot, a catalog check or a backfill has read from the catalog.
    pub fn state_table(&self, records: &TableRecordBuilder, structure: &Structure, at: StreamPosition) -> Statement {
        let mut state = self.state.lock();
        self.claim_name(&mut state, records.relation().id, &name_of(records), at);

        let layout = self.entry(&mut state, records.name()).layout();
        let numbers = is_described_by(records, layout).then(|| layout.columns.iter().map(|it| it.0).collect());

        self.make_statement(&mut state, records, structure, numbers, at)
    }

    /// States the shape of the streamed changes after `at`.
    pub fn state_changes(
        &self,
        records: &TableRecordBuilder,
        structure: &Structure,
        at: StreamPosition,
        may_be_resent: bool,
    ) -> Statement {
        let mut state = self.state.lock();
        if may_be_resent && let Some(statement) = self.state_resent_changes(&mut state, records, structure, at) {
            return statement;
        }

        let before = self.entry(&mut state, records.name()).memo.layout.clone();
        self.claim_name(&mut state, records.relation().id, &name_of(records), at);

        let transaction = state.transaction;
        let layout = self.entry(&mut state, records.name()).layout();
        let numbers = find_numbers(layout, records, structure, transaction);
        let statement = self.make_statement(&mut state, records, structure, numbers, at);

        // The catalog may have been ahead of these changes, so the next catalog check has the last word.
        let table = self.entry(&mut state, records.name());
        if table.memo.layout != before {
            table.is_defined = false;
            state.journal.altering_transactions.insert(transaction);
        }
        statement
    }

    /// Returns `None` unless an earlier run has stored a later name or later columns.
    fn state_resent_changes(
        &self,
        state: &mut State,
        records: &TableRecordBuilder,
        structure: &Structure,
        at: StreamPosition,
    ) -> Option<Statement> {
        let oid = records.relation().id;
        let departures = &self.entry(state, records.name()).memo.departures;
        let departure = departures.iter().find(|it| it.oid == oid && at < it.position).cloned();

        let owner = state.name_of(oid, records.name());
        let layout = owner.as_ref().map(|name| self.entry(state, name).layout().clone()).unwrap_or_default();
        let superseded_at = departure.as_ref().map_or(layout.since, |it| it.position);
        if superseded_at <= at {
            return None;
        }

        let numbers = find_numbers(&layout, records, structure, state.transaction).filter(|_| layout.since <= at);
        let mut shape = to_shape(records, structure, numbers.as_deref());
        state.partitions.add_missing(&layout, structure.exists(), &mut shape);

        if let Some(owner) = owner.filter(|_| numbers.is_none()) {
            let table = self.entry(state, &owner);
            table.lose_numbers(structure);
            table.save();
        }

        let renamed = departure.map_or(layout.renamed, |it| it.arrival);
        Some(Statement { shape, renamed, superseded_at: Some(superseded_at) })
    }

    fn make_statement(
        &self,
        state: &mut State,
        records: &TableRecordBuilder,
        structure: &Structure,
        numbers: Option<Vec<i32>>,
        at: StreamPosition,
    ) -> Statement {
        let before = self.entry(state, records.name()).layout().clone();

        let mut shape = to_shape(records, structure, numbers.as_deref());
        let keeps_partitions = state.partitions.add_missing(&before, structure.exists(), &mut shape);
        state.partitions.set(before.oid, shape.partitions.clone(), &self.reporter());

        let table = self.entry(state, records.name());
        if !keeps_partitions {
            table.mark(ExtraRows, "a partition was replaced, and its rows got no delete events");
        }

        match numbers {
            Some(numbers) => {
                let column = |(number, it): (i32, &Column)| (number, it.name.clone(), it.type_oid, it.modifier);
                table.follow_columns(numbers.into_iter().zip(included_columns(records)).map(column).collect(), at);
                table.follow_key(&shape, structure);
            }
            None => table.lose_numbers(structure),
        }

        let layout = table.layout();
        layout.is_parked = false;
        layout.partition_key.clone_from(&shape.partition_key);

        let has_changed = *layout != before || !keeps_partitions;
        let is_first = before.renamed.is_some() && table.rename_stated_at.is_none();
        if is_first {
            table.rename_stated_at = Some(at);
        }

        if has_changed || is_first {
            table.save();
            state.journal.on_change(at);
        }
        Statement { shape, renamed: before.renamed, superseded_at: None }
    }
}

impl TableEntry {
    pub fn layout(&mut self) -> &mut Layout {
        self.memo.layout.get_or_insert_default()
    }

    /// Renames and drops columns in the memo as a sink does, so that no check takes that for a difference.
    pub fn follow_columns(&mut self, columns: Vec<LayoutColumn>, at: StreamPosition) {
        if self.layout().columns == columns {
            return;
        }

        let old = self.layout().clone();
        let has_returned = |it: &&LayoutColumn| it.0 <= old.last_column && old.column_name(it.0).is_none();
        if let Some((_, name, ..)) = columns.iter().find(has_returned).filter(|_| self.memo.has_rows) {
            self.mark(WrongValues, &format!("earlier rows were sent without the column {name}"));
        }

        if old.is_stated {
            let new_name = |number: i32| columns.iter().find(|it| it.0 == number).map(|it| it.1.as_str());
            let names = old.columns.iter().map(|it| (it.1.as_str(), new_name(it.0))).collect();
            let was_awaiting = !self.memo.awaited_columns.is_empty();

            self.memo.rename_columns(&names);
            if was_awaiting {
                self.report_awaited_columns();
            }
        }

        let last_column = columns.iter().map(|it| it.0).fold(old.last_column, i32::max);
        *self.layout() = Layout { columns, last_column, since: at, version: old.version.wrapping_add(1), ..old };
        self.is_defined = false;
    }

    /// The key comes from the catalog, so older rows may not be unique in a new one.
    fn follow_key(&mut self, shape: &TableShape, structure: &Structure) {
        let key = shape.columns.iter().filter(|it| shape.key.contains(&it.name)).filter_map(|it| it.number).collect();

        let layout = self.layout();
        let was_stated = std::mem::replace(&mut layout.is_stated, true);
        if std::mem::replace(&mut layout.key, key) == layout.key || !was_stated {
            return;
        }

        layout.version = layout.version.wrapping_add(1);
        if structure.exists() {
            self.mark(ExtraRows, "its key was changed, and earlier rows were sent with the old key");
        }
    }

    fn lose_numbers(&mut self, structure: &Structure) {
        let layout = self.layout();
        layout.is_stated = false;
        layout.version = layout.version.wrapping_add(1);
        self.is_defined = false;

        if structure.exists() || structure.is_outdated {
            self.mark(WrongValues, "its columns were altered again before some of its changes were read");
        }
    }
}

fn name_of(records: &TableRecordBuilder) -> QualifiedName {
    QualifiedName { schema: records.relation().schema.clone(), name: records.relation().name.clone() }
}

/// Returns the columns that no rule excludes.
fn included_columns(records: &TableRecordBuilder) -> impl Iterator<Item = &Column> {
    let omitted = records.omitted_columns().iter().map(String::as_str);
    let names: HashSet<&str> = records.column_names().chain(omitted).collect();

    records.relation().columns.iter().filter(move |column| names.contains(column.name.as_str()))
}

fn is_described_by(records: &TableRecordBuilder, layout: &Layout) -> bool {
    let columns = included_columns(records).map(|it| (&it.name, it.type_oid, it.modifier));

    layout.oid == records.relation().id && columns.eq(layout.columns.iter().map(|it| (&it.1, it.2, it.3)))
}

fn find_numbers(
    layout: &Layout,
    records: &TableRecordBuilder,
    structure: &Structure,
    transaction: u32,
) -> Option<Vec<i32>> {
    let names: Vec<&str> = included_columns(records).map(|column| column.name.as_str()).collect();

    layout.find_numbers(&names, &structure.attributes, transaction).filter(|_| !structure.is_outdated)
}

fn to_shape(records: &TableRecordBuilder, structure: &Structure, numbers: Option<&[i32]>) -> TableShape {
    let names = included_columns(records).map(|column| column.name.as_str());
    let numbers: Option<HashMap<&str, i32>> = numbers.map(|numbers| names.zip(numbers.iter().copied()).collect());

    structure.to_shape(records, numbers.as_ref())
}
