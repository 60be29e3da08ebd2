//! A target in memory, for tests. It is also the shortest example of a [`Store`].

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{ConnectError, Struct, Value, async_trait};
use connect_change_events::{ChangeEvent, Entry, Operation, SourceTable};
use parking_lot::{Mutex, MutexGuard};

use crate::rule::Rule;
use crate::{Alteration, Facts, Failure, FailureKind, Marker, Row, Store, TargetName, Work};

/// A handle to a database. Its clones share the contents.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<Contents>>);

#[derive(Debug, Clone, Default)]
pub struct Contents {
    /// Each table has the name of its source, without the schema.
    pub tables: BTreeMap<String, MemoryTable>,
    pub positions: BTreeMap<String, Row>,
    /// A column with a unique index, in each table that has a key.
    pub unique_column: Option<String>,
    /// See [`Store::keeps_reused_names`].
    pub keeps_reused_names: bool,
}

#[derive(Debug, Clone)]
pub struct MemoryTable {
    pub identity: u64,
    /// Whether its key is [deferred](crate::Reshape::defers_key), so that no row replaces another.
    pub lacks_key: bool,
    /// Each row with its record key, which is null if the table has none.
    pub rows: Vec<(Value, Struct)>,
}

impl Default for MemoryTable {
    fn default() -> Self {
        MemoryTable { identity: fastrand::u64(..), lacks_key: false, rows: Vec::new() }
    }
}

impl MemoryStore {
    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock()
    }
}

impl MemoryTable {
    /// Returns whether it had the old row.
    fn apply(&mut self, record: &Entry<'_>, event: ChangeEvent<'_>) -> Result<bool, Failure> {
        let key = &key_of(record)?;
        let is_old_row = |row: &(Value, Struct)| match key {
            Value::Null => event.before.is_some_and(|before| before.values() == row.1.values()),
            key => row.0 == *key,
        };

        let found = self.rows.iter().position(is_old_row).filter(|_| !self.lacks_key);
        if event.operation == Operation::Truncate {
            self.rows.clear();
        } else if let Some(index) = found {
            self.rows.remove(index);
        }

        if let Some(row) = event.after {
            self.rows.push((key.clone(), row.to_struct()?));
        }
        Ok(found.is_some())
    }

    fn add_key(&mut self) -> Result<(), Failure> {
        let is_repeated = |(index, row): (usize, &(Value, Struct))| self.rows[..index].iter().any(|it| it.0 == row.0);
        if self.rows.iter().enumerate().any(is_repeated) {
            return Err(failure(FailureKind::Blocked, "two rows have the same key"));
        }

        self.lacks_key = false;
        Ok(())
    }

    fn has_duplicate(&self, column: &str) -> bool {
        let keyed = self.rows.iter().filter(|(key, _)| !key.is_null());
        let values: Vec<&Value> = keyed.filter_map(|(_, row)| row.get(column)).collect();

        (0..values.len()).any(|index| values[..index].contains(&values[index]))
    }
}

impl Contents {
    fn apply(&mut self, work: &Work<'_>) -> Result<(), Failure> {
        let old = self.positions.insert(work.row.id.clone(), work.row.clone());
        if old.is_none_or(|old| old.token != work.expected_token) && Rule::CompareToken.applies() {
            return Err(failure(FailureKind::Outdated, "the position has changed"));
        }
        if work.existing.iter().any(|table| !self.tables.contains_key(&table.name)) {
            return Err(failure(FailureKind::Outdated, "a table is missing"));
        }

        match &work.alteration {
            Some(Alteration::Reshape(reshape)) => {
                self.tables.entry(reshape.table.name.clone()).or_default().lacks_key = reshape.defers_key;
            }
            Some(Alteration::AddKey { table, .. }) => {
                self.tables.get_mut(&table.name).map_or(Ok(()), MemoryTable::add_key)?;
            }
            Some(Alteration::Rename { from, to }) => {
                let table = self.tables.remove(&from.name).filter(|_| !self.tables.contains_key(&to.name));
                let table = table.ok_or_else(|| failure(FailureKind::Blocked, "the table cannot be renamed"))?;

                self.tables.insert(to.name.clone(), table);
            }
            Some(Alteration::Drop(table)) => _ = self.tables.remove(&table.name),
            None => {}
        }

        for record in work.writes.iter().map(|index| &work.records[*index]) {
            let event = read(record)?;
            let had_row = self.tables.entry(event.table.name.to_owned()).or_default().apply(record, event)?;

            if event.before.is_some() && !had_row && work.checked.iter().any(|table| table.name == event.table.name) {
                return Err(failure(FailureKind::MissingRow, "a change has found no row"));
            }
        }

        for (backfill, indexes) in &work.copied {
            for record in indexes.iter().map(|index| &work.records[*index]) {
                self.work_table(&backfill.work_table)?.apply(record, read(record)?)?;
            }
        }

        match &work.marker {
            Some(Marker::Begin(backfill)) => {
                _ = self.tables.insert(backfill.work_table.name.clone(), MemoryTable::default())
            }
            Some(Marker::End(backfill)) => {
                let sent = self.work_table(&backfill.work_table)?.rows.clone();
                let rows = &mut self.tables.entry(backfill.table.name.clone()).or_default().rows;

                match backfill.has_key {
                    true => rows.retain(|(key, _)| sent.iter().any(|(sent, _)| sent == key)),
                    false => *rows = sent,
                }
            }
            None => {}
        }

        let mut tables = self.tables.iter().filter(|(name, _)| !connect_change_events::is_own_table(name));
        match &self.unique_column {
            Some(column) if tables.any(|(_, table)| table.has_duplicate(column)) => {
                Err(failure(FailureKind::Conflict, "a row violates the unique index"))
            }
            _ => Ok(()),
        }
    }

    fn work_table(&mut self, name: &TargetName) -> Result<&mut MemoryTable, Failure> {
        let lost = || failure(FailureKind::Backfill { is_lost: true }, "the work table is missing");

        self.tables.get_mut(&name.name).ok_or_else(lost)
    }
}

#[async_trait]
impl Store for MemoryStore {
    fn locate(&mut self, _topic: &str, _route: &str, source: SourceTable<'_>) -> Result<TargetName, Failure> {
        Ok(TargetName { schema: None, name: source.name.to_owned() })
    }

    async fn read(&mut self) -> Result<Vec<Row>, Failure> {
        Ok(self.lock().positions.values().cloned().collect())
    }

    async fn insert(&mut self, rows: &[Row]) -> Result<(), Failure> {
        for row in rows {
            self.lock().positions.entry(row.id.clone()).or_insert_with(|| row.clone());
        }
        Ok(())
    }

    async fn inspect(&mut self, tables: &[TargetName]) -> Result<Vec<Option<Facts>>, Failure> {
        let facts = |TargetName { name, .. }: &TargetName| {
            Some(Facts { name: name.clone(), identity: self.lock().tables.get(name)?.identity.to_string() })
        };

        Ok(tables.iter().map(facts).collect())
    }

    async fn has_rows(&mut self, table: &TargetName) -> Result<bool, Failure> {
        Ok(self.lock().tables.get(&table.name).is_some_and(|table| !table.rows.is_empty()))
    }

    async fn commit(&mut self, works: &[Work<'_>]) -> Result<(), Failure> {
        let mut contents = self.lock();

        let mut changed = contents.clone();
        works.iter().try_for_each(|work| changed.apply(work))?;

        *contents = changed;
        Ok(())
    }

    async fn discard(&mut self, work_table: &TargetName) -> Result<(), Failure> {
        self.lock().tables.remove(&work_table.name);
        Ok(())
    }

    fn keeps_reused_names(&self) -> bool {
        self.lock().keeps_reused_names
    }
}

fn key_of(record: &Entry<'_>) -> Result<Value, Failure> {
    match read(record)?.key {
        Some(key) => Ok(key.to_struct()?.into()),
        None => Ok(record.key.value.clone()),
    }
}

fn read<'a>(record: &'a Entry<'_>) -> Result<ChangeEvent<'a>, Failure> {
    let event = record.event().ok().flatten();

    event.ok_or_else(|| failure(FailureKind::BadRecord, "the record is not a change event"))
}

fn failure(kind: FailureKind, message: &str) -> Failure {
    Failure::new(kind, ConnectError::retriable(message))
}
