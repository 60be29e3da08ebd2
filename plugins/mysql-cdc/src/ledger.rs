//! Keeps what the task knows about each captured table. It does no I/O, except through the table reporter.

mod column_types;
mod entry;
mod layout;
mod partitions;
mod stored_lifecycle;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::Result;
use connect_api::tables::{Difference, TableReporter};
use connect_copy::backfill::{Pacer, PausePolicy};
use parking_lot::Mutex;

pub(crate) use self::entry::{Attempt, Entry};
pub(crate) use self::partitions::EmptiedRanges;
use crate::catalog::{Ancestor, CascadingKey};
use crate::settings::{Settings, SnapshotMode};
use crate::table::TableName;

const PAUSE_POLICY: PausePolicy = PausePolicy {
    // A second migration of a large table should not wait for hours.
    factor: 1,
    recurring_factor: 10,
    row_cost: Duration::from_micros(20),
    delay_min: Duration::from_millis(500),
    delay_max: Duration::from_secs(20),
    // The children of one cascade need not wait for each other.
    debt_max: Duration::from_secs(20),
};

/// What all entries share.
struct Policy {
    reporter: TableReporter,
    reads_existing_rows: bool,
    copies_automatically: bool,
    sends_markers: bool,
    sends_shapes: bool,
    /// Whether only sinks of a copy can read the events. They convert their values when a field gets another scale or
    /// unit, and find a row by its values instead of the bytes of its key.
    allows_new_formats: bool,
    /// Whether sinks give a new column the default that its definition event has.
    states_initial_values: bool,
    cascade_rows_max: u64,
    /// Whether it sends cascade events, and repairs the rows that a sink then asks for.
    sends_cascades: bool,
    /// Whether the log may omit cascades. Otherwise, a foreign key that was unknown for a while has done no harm.
    hides_cascades: AtomicBool,
    pacer: Mutex<Pacer>,
    needs_flush: AtomicBool,
    has_changed: AtomicBool,
}

impl Policy {
    /// Has the memos stored before the next record is sent, and not only before its offset.
    fn require_flush(&self) {
        self.needs_flush.store(true, Ordering::Relaxed);
    }

    fn hides_cascades(&self) -> bool {
        self.hides_cascades.load(Ordering::Relaxed)
    }
}

pub(crate) struct Ledger {
    policy: Arc<Policy>,
    entries: BTreeMap<TableName, Entry>,
    /// The captured tables that a change of each table may cascade to.
    descendants: HashMap<TableName, Vec<(TableName, Ancestor)>>,
    /// The [foreign keys](Entry::foreign_keys) that refer to each table.
    children: HashMap<TableName, Vec<Child>>,
    /// The tables to which every cascade can be followed through `children`.
    traced: HashSet<TableName>,
}

/// One foreign key of a captured table.
#[derive(Clone)]
pub(crate) struct Child {
    pub table: TableName,
    pub key: Arc<CascadingKey>,
    /// Whether a foreign key on one of its columns deletes rows. A row that is found may then have been deleted even if
    /// it exists, because it may have been inserted again.
    pub may_be_deleted: bool,
}

impl Ledger {
    pub fn new(
        settings: &Settings,
        reporter: TableReporter,
        memos: &BTreeMap<String, String>,
        topic: impl Fn(&TableName) -> String,
    ) -> Ledger {
        let reads_existing_rows = !matches!(settings.snapshot_mode, SnapshotMode::NoData);
        let copies_automatically = settings.copies_automatically && reads_existing_rows;
        let sends_all_rows = settings.has_copy_markers && !settings.skipped.has_row_change();

        let policy = Arc::new(Policy {
            reporter,
            reads_existing_rows,
            copies_automatically,
            sends_markers: settings.has_copy_markers,
            sends_shapes: settings.provides_shapes,
            allows_new_formats: settings.writes_blocks,
            states_initial_values: settings.provides_shapes,
            cascade_rows_max: settings.cascade_rows_max,
            sends_cascades: settings.sends_cascades && copies_automatically && sends_all_rows,
            hides_cascades: AtomicBool::new(false),
            pacer: Mutex::new(Pacer::new(PAUSE_POLICY)),
            needs_flush: AtomicBool::new(true),
            has_changed: AtomicBool::new(true),
        });

        let mut entries = BTreeMap::new();
        for (key, text) in memos {
            let memo = serde_json::from_str::<entry::Memo>(text).ok();
            let Some(memo) = memo.filter(|memo| memo.name.to_string() == *key) else { continue };

            let topic = topic(&memo.name);
            entries.insert(memo.name.clone(), Entry::restore(memo, topic, policy.clone()));
        }

        let mut ledger =
            Ledger { policy, entries, descendants: HashMap::new(), children: HashMap::new(), traced: HashSet::new() };
        ledger.index_descendants();
        ledger
    }

    pub fn reporter(&self) -> &TableReporter {
        &self.policy.reporter
    }

    pub fn get(&mut self, name: &TableName) -> Option<&mut Entry> {
        self.entries.get_mut(name)
    }

    pub fn get_or_create(&mut self, name: &TableName, topic: impl FnOnce() -> String) -> &mut Entry {
        self.entries.entry(name.clone()).or_insert_with(|| Entry::create(name.clone(), topic(), self.policy.clone()))
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    pub fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut()
    }

    /// Returns whether the state of a table may have changed since the last call.
    pub fn take_change(&self) -> bool {
        self.policy.has_changed.swap(false, Ordering::Relaxed)
    }

    pub fn present_tables(&self) -> Vec<TableName> {
        self.entries().filter(|entry| !entry.is_gone()).map(Entry::name).cloned().collect()
    }

    /// Forgets a table that no target has any more, unless it has returned.
    pub fn remove_if_gone(&mut self, name: &TableName) {
        if self.entries.get(name).is_some_and(Entry::is_gone) {
            self.entries.remove(name);
            self.reporter().set_memo(&name.to_string(), None);
        }
    }

    pub fn mark_for_backfill(&mut self, name: &TableName, cause: &str) {
        if let Some(entry) = self.get(name) {
            entry.mark_for_backfill(Difference::ExtraRows, cause);
        }
    }

    pub fn mark_all_for_backfill(&mut self, cause: &str) {
        self.entries_mut().for_each(|entry| entry.mark_for_backfill(Difference::ExtraRows, cause));
    }

    /// Marks the tables of these databases, and their descendants.
    pub fn mark_databases_for_backfill(&mut self, databases: &[String], cause: &str) {
        let is_affected = |name: &TableName| databases.contains(&name.database);

        for entry in self.entries_mut() {
            if is_affected(entry.name()) || entry.ancestors().iter().any(|ancestor| is_affected(&ancestor.table)) {
                entry.mark_for_backfill(Difference::ExtraRows, cause);
            }
        }
    }

    pub fn has_descendants(&self, name: &TableName) -> bool {
        self.descendants.contains_key(name)
    }

    pub fn descendants(&self, name: &TableName) -> impl Iterator<Item = &TableName> {
        self.descendants.get(name).into_iter().flatten().map(|(descendant, _)| descendant)
    }

    /// Notes that the log may omit the rows that foreign keys change.
    pub fn expect_hidden_cascades(&self) {
        self.policy.hides_cascades.store(true, Ordering::Relaxed);
    }

    pub fn hides_cascades(&self) -> bool {
        self.policy.hides_cascades()
    }

    /// Handles a change of a table for each descendant that it `reaches`. Returns whether there was one.
    pub fn cascade(&mut self, name: &TableName, reaches: impl Fn(&Ancestor) -> bool) -> bool {
        self.visit_descendants(name, reaches, |entry, _| entry.on_cascade())
    }

    /// Like [`Ledger::cascade`], for changed rows that the caller passes on to the table's [children](Ledger::children).
    pub fn cascade_rows(&mut self, name: &TableName, reaches: impl Fn(&Ancestor) -> bool) -> bool {
        self.visit_descendants(name, reaches, |entry, is_traced| {
            entry.expect_cascade_events();
            if !is_traced {
                entry.on_cascade();
            }
        })
    }

    /// Returns whether a repair of another table, or of this one, may lead to a cascade event for it.
    pub fn gets_late_events(&self, name: &TableName) -> bool {
        let keys = self.entries.get(name).and_then(Entry::foreign_keys).unwrap_or_default();
        let may_have_lost_rows = |name: &TableName| self.entries.get(name).is_some_and(Entry::may_have_lost_rows);

        keys.iter().any(|key| may_have_lost_rows(&key.parent))
    }

    /// Has the descendants of a table verified, if cascades may have deleted rows of it that no event will find.
    pub fn check_descendants(&mut self, name: &TableName) {
        if self.entries.get(name).is_some_and(Entry::may_have_lost_rows) {
            self.visit_descendants(name, |ancestor| ancestor.on_delete, |entry, _| entry.request_check());
        }
    }

    pub fn children(&self, name: &TableName) -> Vec<Child> {
        self.children.get(name).cloned().unwrap_or_default()
    }

    /// `visit` also learns whether the descendant is traced.
    fn visit_descendants(
        &mut self,
        name: &TableName,
        reaches: impl Fn(&Ancestor) -> bool,
        visit: impl Fn(&mut Entry, bool),
    ) -> bool {
        if !self.hides_cascades() {
            return false;
        }

        let mut has_cascade = false;

        for (descendant, _) in self.descendants.get(name).into_iter().flatten().filter(|(_, it)| reaches(it)) {
            if let Some(entry) = self.entries.get_mut(descendant).filter(|entry| !entry.is_gone()) {
                visit(entry, self.traced.contains(descendant));
                has_cascade = true;
            }
        }
        has_cascade
    }

    /// Must be called after the ancestors or the foreign keys of an entry have changed.
    pub fn index_descendants(&mut self) {
        self.descendants.clear();
        self.children.clear();
        self.traced.clear();

        let has_known_keys = |name: &TableName| self.entries.get(name).is_some_and(|it| it.foreign_keys().is_some());

        for (name, entry) in &self.entries {
            for ancestor in entry.ancestors() {
                self.descendants.entry(ancestor.table.clone()).or_default().push((name.clone(), ancestor.clone()));
            }

            let Some(keys) = entry.foreign_keys() else { continue };
            if entry.ancestors().iter().all(|ancestor| has_known_keys(&ancestor.table)) {
                self.traced.insert(name.clone());
            }

            for key in keys {
                let overlaps = |other: &CascadingKey| other.columns.iter().any(|column| key.columns.contains(column));
                let may_be_deleted = keys.iter().any(|other| other.actions.deletes_on_delete && overlaps(other));

                let child = Child { table: name.clone(), key: Arc::new(key.clone()), may_be_deleted };
                self.children.entry(key.parent.clone()).or_default().push(child);
            }
        }
    }

    /// Stores the memos that must precede the next records.
    pub async fn flush(&self) -> Result<()> {
        if self.policy.needs_flush.load(Ordering::Relaxed) {
            self.reporter().flush().await?;
            self.policy.needs_flush.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}
