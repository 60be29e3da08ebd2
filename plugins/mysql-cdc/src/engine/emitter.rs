//! Builds and stamps the events of the captured tables. It does no I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use connect_api::tables::TableReporter;
use connect_api::{Record, Result, Value};
use connect_capture::{BlockBuilder, OversizedEvents, RunTracker};
use connect_change_events::{CascadeEvent, CopyMarker, PartialTables, Phase, Position, ShapeEvent};

use super::size;
use crate::ledger::{Attempt, Entry, Ledger};
use crate::log::Origin;
use crate::records::{RecordFactory, TableRecords};
use crate::session::Flavor;
use crate::settings::{MAX_REQUEST_SIZE, Settings, SnapshotMode, is_shadow_table};
use crate::table::{Change, ColumnType, TableDefinition, TableName};

/// One definition of a table, with the builder of its records.
pub(super) struct Version {
    pub definition: TableDefinition,
    pub label: String,
    records: TableRecords,
}

impl Version {
    /// Returns the types and the fields of a foreign key's columns. Returns `None` unless a sink can search its target by
    /// them, and read keys there that a repair can look up.
    pub fn searched_fields(&self, columns: &[String]) -> Option<(Vec<ColumnType>, Vec<String>)> {
        use ColumnType::{Binary, Char, Date, DateTime, Enum, Integer, Timestamp, Uuid, VarBinary, VarChar};

        let TableDefinition { columns: all, key, .. } = &self.definition;
        let plain_field = |index: usize| self.records.columns().iter().find(|it| it.index == index && !it.is_changed);

        let is_readable = |index: &usize| {
            let column_type = &all[*index].column_type;
            let is_string = matches!(column_type, Char { .. } | VarChar { .. } | Binary { .. } | VarBinary { .. });
            let is_other =
                matches!(column_type, Integer { .. } | Enum { .. } | Uuid | Date | DateTime { .. } | Timestamp { .. });

            (is_string || is_other) && plain_field(*index).is_some()
        };
        if !key.iter().all(is_readable) {
            return None;
        }

        let searched = |name: &String| {
            let index = self.definition.position(name)?;

            Some((all[index].column_type.clone(), plain_field(index)?.field.clone()))
        };
        columns.iter().map(searched).collect()
    }

    /// Returns the positions of the columns that have these fields.
    pub fn columns_of(&self, fields: &[String]) -> Option<Vec<usize>> {
        let column = |field: &String| self.records.columns().iter().find(|it| it.field == *field && !it.is_changed);

        fields.iter().map(|field| Some(column(field)?.index)).collect()
    }
}

pub(super) struct Emitter {
    pub ledger: Ledger,
    pub factory: RecordFactory,
    /// The next batch. Every record must be sent, because it has a stamp.
    pub records: Vec<Record>,
    /// The rows of the next batch that are not in `records` yet.
    pub blocks: BlockBuilder,
    settings: Arc<Settings>,
    runs: Option<RunTracker>,
    oversized: Arc<OversizedEvents>,
    /// The versions that this run has stated, unless a statement has named their tables since.
    versions: HashMap<TableName, Arc<Version>>,
    /// The last version that was built for each table.
    last_versions: HashMap<TableName, Arc<Version>>,
}

impl Emitter {
    pub fn new(
        settings: Arc<Settings>,
        flavor: Flavor,
        memos: &BTreeMap<String, String>,
        reporter: TableReporter,
        oversized: Arc<OversizedEvents>,
    ) -> Emitter {
        let partial_tables = if settings.skipped.has_row_change() { PartialTables::All } else { PartialTables::None };
        let new_runs = || RunTracker::new(memos, &reporter, settings.is_filtered).with_partial_tables(partial_tables);
        let runs = settings.provides_positions.then(new_runs);
        let factory = RecordFactory::new(&settings, flavor, memos, reporter.clone());
        let mut ledger = Ledger::new(&settings, reporter, memos, |name| factory.topic(name));

        for entry in ledger.entries_mut().filter(|entry| !settings.tables.includes(entry.name())) {
            let is_dropped = false;
            entry.depart(is_dropped);
        }

        Emitter {
            ledger,
            factory,
            records: Vec::new(),
            blocks: oversized.block_builder(settings.writes_blocks),
            settings,
            runs,
            oversized,
            versions: HashMap::new(),
            last_versions: HashMap::new(),
        }
    }

    pub fn selects(&self, name: &TableName) -> bool {
        self.settings.tables.includes(name)
            && !is_shadow_table(name)
            && !self.factory.is_withheld(name)
            && !self.factory.is_held_back(name)
    }

    pub fn entry(&mut self, name: &TableName) -> &mut Entry {
        self.ledger.get_or_create(name, || self.factory.topic(name))
    }

    pub fn version(&self, name: &TableName) -> Option<&Arc<Version>> {
        self.versions.get(name)
    }

    pub fn is_current(&self, version: &Arc<Version>) -> bool {
        self.version(&version.definition.name).is_some_and(|current| Arc::ptr_eq(current, version))
    }

    /// Returns a version that may be older or newer than the stream.
    pub fn last_version(&self, name: &TableName) -> Option<&Arc<Version>> {
        self.last_versions.get(name)
    }

    pub fn last_definition(&self, name: &TableName) -> Option<&TableDefinition> {
        self.last_version(name).map(|version| &version.definition)
    }

    pub fn outdate(&mut self, name: &TableName) {
        self.versions.remove(name);
    }

    /// Returns a version for an event without a row. It prefers a schema that a registry already has.
    pub fn any_version(&mut self, name: &TableName, origin: &Origin) -> Result<Arc<Version>> {
        let version = match self.last_versions.get(name) {
            Some(version) => version.clone(),
            None => self.build(TableDefinition { name: name.clone(), columns: Vec::new(), key: Vec::new() })?,
        };

        self.announce(&version, origin)?;
        Ok(version)
    }

    /// Begins a run, and announces it for these tables. Their definitions may be ahead of the stream.
    pub fn begin_run<'a>(
        &mut self,
        phase: Phase,
        tables: impl Iterator<Item = &'a TableDefinition>,
        origin: &Origin,
    ) -> Result<()> {
        self.versions.clear();
        self.runs.iter().for_each(|runs| runs.begin(phase));

        for definition in tables {
            if self.ledger.get(&definition.name).is_some_and(|entry| entry.was_defined() && !entry.is_gone())
                && let Ok(version) = self.build(definition.clone())
            {
                self.announce(&version, origin)?;
            }
        }
        Ok(())
    }

    pub fn become_current(&self) {
        self.runs.iter().for_each(RunTracker::become_current);
    }

    /// Takes the names of a new connection's server and of its former primaries.
    pub fn identify(&self, servers: &[String]) {
        let Settings { server, snapshot_mode, copies_automatically, has_copy_markers, .. } = &*self.settings;
        let reads_rows = !matches!(snapshot_mode, SnapshotMode::NoData);

        if let Some(runs) = &self.runs {
            runs.identify(server, servers, *copies_automatically && reads_rows && *has_copy_markers);
        }
    }

    /// Makes this the definition of the table's following events, and states it.
    pub fn define(&mut self, definition: &TableDefinition, origin: &Origin) -> Result<Arc<Version>> {
        self.factory.observe(definition);
        let version = self.build(definition.clone())?;

        let initial_values = self.entry(&definition.name).on_definition(definition, &version.records.fields());
        self.versions.insert(definition.name.clone(), version.clone());

        self.announce(&version, origin)?;
        if self.settings.provides_definitions {
            let precedes_copy = false;
            let stated = self.with_defaults(&version, &initial_values)?;

            self.state(&stated, precedes_copy, origin)?;
        }
        Ok(version)
    }

    /// Returns a version that is only for a definition event. In a row's schema, a default could replace a null.
    fn with_defaults(&self, version: &Arc<Version>, defaults: &[(usize, Value)]) -> Result<Arc<Version>> {
        if defaults.is_empty() {
            return Ok(version.clone());
        }

        let records = self.factory.table_with_defaults(&version.definition, defaults)?;
        Ok(Arc::new(Version { definition: version.definition.clone(), label: version.label.clone(), records }))
    }

    /// Handles a table that is dropped or no longer selected. Returns whether no target will keep it.
    pub fn depart(&mut self, name: &TableName, origin: &Origin) -> Result<bool> {
        let is_dropped = self.selects(name);
        self.outdate(name);
        self.ledger.check_descendants(name);

        let entry = self.entry(name);
        entry.depart(is_dropped);

        let event = ShapeEvent::Dropped { table_id: entry.shape_id() };
        if !entry.was_defined() {
            return Ok(true);
        }

        if self.settings.provides_shapes {
            let version = self.any_version(name, origin)?;
            self.push_definition(&version, origin, |record| event.attach(record))?;
        }

        self.last_versions.remove(name);
        Ok(self.settings.provides_shapes)
    }

    pub fn begin_copy(&mut self, version: &Version, origin: &Origin) -> Result<Attempt> {
        let attempt = self.entry(&version.definition.name).begin_copy();

        if attempt.has_markers && self.settings.provides_shapes {
            let precedes_copy = true;
            self.state(version, precedes_copy, origin)?;
        }

        self.push_marker(version, &attempt, CopyMarker::Begin, origin)?;
        Ok(attempt)
    }

    pub fn end_copy(&mut self, version: &Version, origin: &Origin) -> Result<()> {
        let entry = self.entry(&version.definition.name);
        entry.end_copy();

        let attempt = entry.attempt().cloned().unwrap_or_default();
        self.push_marker(version, &attempt, CopyMarker::End, origin)
    }

    /// Adds a change to its table's block, or else adds its events. `position` belongs to the last of them.
    pub fn push_change(&mut self, version: &Version, change: Change, origin: &Origin, position: Option<Position>) {
        let TableDefinition { name, columns, key } = &version.definition;
        let is_read = matches!(change, Change::Read(_));

        if let Some(limit) = self.settings.event_bytes_max
            && size::exceeds(&change, &version.records.sent_columns(), limit)
        {
            return self.on_oversized_change(name, is_read, &format!("it would exceed {MAX_REQUEST_SIZE}"));
        }

        if let Change::Read(row) | Change::Insert(row) | Change::Update { after: row, .. } = &change
            && let Some(column) = version.records.lossy_column(row)
        {
            self.entry(name).on_lossy_value(&columns[column].name);
        }

        if let Change::Read(row) | Change::Insert(row) | Change::Update { after: row, .. } = &change
            && row.invalid_dates.iter().any(|(column, _)| key.contains(column))
        {
            self.entry(name).on_invalid_key_date();
        }

        if self.blocks.is_enabled()
            && let Some(row) = version.records.block_row(&change, position)
            && self.blocks.push(&row, self.runs.as_ref(), &mut self.records)
        {
            return;
        }

        let start = self.records.len();
        if let Err(error) = version.records.append(change, origin, &mut self.records) {
            self.records.truncate(start);
            self.ledger.mark_for_backfill(name, &format!("one of its rows cannot be sent: {error}"));
        }

        if let Some(reason) = self.oversized.rejection(&self.records[start..]) {
            self.records.truncate(start);
            self.on_oversized_change(name, is_read, &reason);
        }

        self.stamp(start, version, position);
    }

    fn on_oversized_change(&mut self, name: &TableName, is_read: bool, reason: &str) {
        if is_read {
            self.entry(name).on_oversized_row(reason);
        } else {
            // A copy needs no old rows, so it may succeed.
            self.ledger.mark_for_backfill(name, &format!("one of its changes is too large for Kafka ({reason})"));
        }
    }

    pub fn push_cascade(&mut self, version: &Version, event: &CascadeEvent, origin: &Origin) -> Result<()> {
        self.announce(version, origin)?;

        self.push_definition(version, origin, |record| event.attach(record))
    }

    /// Moves the open blocks to `records`.
    pub fn end_batch(&mut self) {
        self.blocks.end_batch(self.runs.as_ref(), &mut self.records);
    }

    fn build(&mut self, definition: TableDefinition) -> Result<Arc<Version>> {
        let records = self.factory.table(&definition)?;
        let version = Arc::new(Version { label: definition.name.to_string(), definition, records });

        self.last_versions.insert(version.definition.name.clone(), version.clone());
        Ok(version)
    }

    fn announce(&mut self, version: &Version, origin: &Origin) -> Result<()> {
        if self.runs.as_ref().is_some_and(|runs| runs.take_announcement(&version.label)) {
            self.push_definition(version, origin, |_| {})?;
        }
        Ok(())
    }

    fn state(&mut self, version: &Version, precedes_copy: bool, origin: &Origin) -> Result<()> {
        let id = self.entry(&version.definition.name).shape_id();
        let shape = self.settings.provides_shapes.then(|| Box::new(version.records.shape(&id)));

        self.push_definition(version, origin, |record| {
            if let Some(shape) = shape {
                ShapeEvent::Stated { shape, renamed: None, precedes_copy }.attach(record);
            }
        })
    }

    fn push_marker(
        &mut self,
        version: &Version,
        attempt: &Attempt,
        marker: fn(String) -> CopyMarker,
        origin: &Origin,
    ) -> Result<()> {
        if attempt.has_markers && self.settings.has_copy_markers {
            self.push_definition(version, origin, |record| marker(format!("copy-{:x}", attempt.id)).attach(record))?;
        }
        Ok(())
    }

    fn push_definition(&mut self, version: &Version, origin: &Origin, finish: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = version.records.definition(origin)?;
        finish(&mut record);

        self.records.push(record);
        self.stamp(self.records.len() - 1, version, None);
        Ok(())
    }

    fn stamp(&mut self, start: usize, version: &Version, position: Option<Position>) {
        if let Some(runs) = &self.runs {
            let start = self.blocks.close_before(runs, &mut self.records, start);

            runs.stamp(&mut self.records[start..], &version.label, position);
        }
    }
}
