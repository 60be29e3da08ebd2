//! Resolves the target of each record: the table and columns to which it is written. Records with the same topic and
//! schemas share a target.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{ByteString, ConnectError, SchemaBuilder, SchemaRef, SinkRecord, Value};
use connect_change_events::{
    ChangeEvent, Entry, FieldType, Fields, KeyChange, Operation, Placeholder, SourceTable, Stamp, is_change_record,
    key_columns,
};
use connect_sql::dialect::Origin;
use connect_sql::{Result, SqlError, TableName, WriteAction};

use super::claims::Claims;
use super::layout::{ColumnField, RecordMapping, RecordSchemas, RowLayout};
use super::names::TableNameMapper;
use super::settings::SinkSettings;

/// The maximum number of cached targets, which bounds memory use if topics or schemas keep changing.
const MAX_CACHED_TARGETS: usize = 8192;
/// The same for one topic, whose targets are searched in turn.
const MAX_TOPIC_TARGETS: usize = 64;

/// The targets for what an event deletes and for what it writes. An update without a key does both.
type EventTargets = [Option<Arc<SinkTarget>>; 2];

/// A row's operation, whether it has an old row, and its omitted fields.
type RowKind<'a> = (Operation, bool, Option<&'a [usize]>);

/// A destination table and the columns that records write to it.
#[derive(Debug, PartialEq)]
pub(super) struct SinkTarget {
    pub table: TableName,
    pub layout: RowLayout,
    /// Whether the records delete rows.
    pub is_delete: bool,
    pub change: Change,
}

/// What is special about records from change data capture.
#[derive(Debug, Clone, Default)]
pub(super) struct Change {
    /// Whether the records are change events, which may have been unwrapped.
    pub is_captured: bool,
    /// Only known in replicate mode.
    pub origin: Option<Origin>,
    /// The positions of the row's fields whose values are omitted.
    pub omitted: Vec<usize>,
    /// Whether each record is one half of a change of a key.
    pub moves_row: bool,
    /// Whether the records only describe the table, and have no rows.
    pub is_definition: bool,
}

impl PartialEq for Change {
    fn eq(&self, other: &Change) -> bool {
        let Change { is_captured, origin, omitted, moves_row, is_definition } = self;

        *is_captured == other.is_captured
            && *origin == other.origin
            && non_empty(omitted) == non_empty(&other.omitted)
            && *moves_row == other.moves_row
            && *is_definition == other.is_definition
    }
}

/// Keeps empty slices out of comparisons. Their address is not mapped, for which glibc's `memcmp` needs about 100 ns
/// with AVX-512.
fn non_empty(positions: &[usize]) -> Option<&[usize]> {
    (!positions.is_empty()).then_some(positions)
}

impl SinkTarget {
    /// Returns the action for the rows, given the action for `insert.mode`.
    pub fn action(&self, configured: WriteAction) -> WriteAction {
        match (self.is_delete, self.is_keyless_change()) {
            (true, true) => WriteAction::DeleteOne,
            (true, false) => WriteAction::Delete,
            (false, true) => WriteAction::Insert,
            (false, false) => configured,
        }
    }

    /// Returns whether the rows are replicated from a table without a key.
    pub fn is_keyless_change(&self) -> bool {
        self.change.origin.is_some() && self.layout.key_count() == 0
    }

    /// See [`Origin::MySql`].
    pub fn is_from_binlog(&self) -> bool {
        self.change.origin == Some(Origin::MySql)
    }

    pub fn is_truncation(&self) -> bool {
        self.layout.fields.is_empty()
    }

    pub fn omits(&self, field: &ColumnField) -> bool {
        !field.is_key && field.position_in_row().is_some_and(|position| self.change.omitted.contains(&position))
    }

    pub fn omitted_fields(&self) -> impl Iterator<Item = &ColumnField> {
        self.layout.fields.iter().filter(|field| self.omits(field))
    }
}

/// Reads a record in replicate mode. See [`ChangeEvent::read`].
pub(super) fn read_event(record: &SinkRecord) -> Result<Option<ChangeEvent<'_>>> {
    ChangeEvent::read(record).map_err(|error| unreadable(record, &error))
}

fn unreadable(record: &SinkRecord, error: &ConnectError) -> SqlError {
    let (setting, remedy) = match record.value.value {
        Value::Struct(_) => ("transforms", "insert.mode=replicate needs events that nothing has unwrapped"),
        _ => ("value.converter", "use a converter that provides schemas"),
    };

    SqlError::data(format!("{}; {remedy}", error.message())).with_setting(setting)
}

/// Returns whether an event only announces a run of its source. Its columns may be outdated or missing.
pub(super) fn is_announcement(record: &SinkRecord, event: &ChangeEvent<'_>) -> bool {
    event.operation == Operation::Define && Stamp::of(record).is_some_and(|stamp| stamp.is_announcement())
}

fn origin(record: &Entry<'_>, table: SourceTable<'_>) -> Origin {
    if table.is_postgres() {
        return Origin::Postgres;
    }

    // Debezium's events have no stamps.
    if table.is_mysql() && record.stamp().is_some() { Origin::MySql } else { Origin::Other }
}

/// A cache of targets by topic and schemas.
pub(super) struct TargetCache {
    names: TableNameMapper,
    /// The [aliases](TableNameMapper::alias) that are in use.
    aliases: HashSet<String>,
    mapping: RecordMapping,
    placeholder: Placeholder,
    has_server_text: Arc<AtomicBool>,
    /// By topic.
    entries: HashMap<ByteString, Vec<CacheEntry>>,
    entry_count: usize,
}

/// Everything about a record that determines its target, except for its topic.
struct Lookup<'a> {
    schemas: RecordSchemas<'a>,
    source: Option<SourceTable<'a>>,
    is_delete: bool,
    change: Change,
}

struct CacheEntry {
    key: Option<SchemaRef>,
    value: Option<SchemaRef>,
    source: Option<[Option<String>; 3]>,
    target: Arc<SinkTarget>,
}

impl TargetCache {
    pub fn new(settings: &SinkSettings) -> Self {
        TargetCache {
            names: settings.names.clone(),
            aliases: HashSet::new(),
            mapping: settings.mapping.clone(),
            placeholder: settings.placeholder.clone(),
            has_server_text: settings.database.has_server_text.clone(),
            entries: HashMap::new(),
            entry_count: 0,
        }
    }

    pub fn names(&self) -> &TableNameMapper {
        &self.names
    }

    /// Claims the table for the events of a source table. `route` is their topic after the transformations.
    pub fn claim_table(
        &mut self,
        claims: &mut Claims,
        topic: &str,
        route: &str,
        source: SourceTable<'_>,
    ) -> Result<TableName> {
        let mut table = self.names.table_for_source(route, source)?;

        if let Some(alias) = self.names.alias(&table) {
            let name = alias.to_string();
            let needs_alias = claims.contains(&name) || claims.has_truncated_twin(&table, topic, source);

            let has_changed = if needs_alias { self.aliases.insert(name) } else { self.aliases.remove(&name) };
            if has_changed {
                self.clear();
            }
            if needs_alias {
                table = alias;
            }
        }

        claims.claim(&table, topic, source)?;
        Ok(table)
    }

    /// Takes the tables that the sink has claimed, for a reader that claims none itself.
    pub fn set_claimed_tables(&mut self, tables: impl IntoIterator<Item = String>) {
        self.aliases = tables.into_iter().collect();
        self.clear();
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.entry_count = 0;
    }

    fn table_for_source(&self, route: &str, source: SourceTable<'_>) -> Result<TableName> {
        let table = self.names.table_for_source(route, source)?;
        let alias = self.names.alias(&table).filter(|alias| self.aliases.contains(&alias.to_string()));

        Ok(alias.unwrap_or(table))
    }

    /// Returns the target of a record, or an error if the record cannot be mapped to a table.
    pub fn target_for(&mut self, record: &SinkRecord) -> Result<Arc<SinkTarget>> {
        let schemas = self.mapping.schemas(record)?;
        let change = Change {
            is_captured: is_change_record(record),
            origin: None,
            omitted: match &record.value.value {
                Value::Struct(row) => self.placeholder.omitted(record, row),
                _ => vec![],
            },
            moves_row: KeyChange::of(record).is_some(),
            is_definition: false,
        };

        self.find(record, Lookup { schemas, source: None, is_delete: schemas.value.is_none(), change })
    }

    /// Calls `visit` for each target of the change events at these indexes, with the index and the event.
    pub fn visit_targets<'a>(
        &mut self,
        records: &'a [Entry<'a>],
        indexes: &[usize],
        mut visit: impl FnMut(usize, &ChangeEvent<'a>, &Arc<SinkTarget>) -> Result<()>,
    ) -> Result<()> {
        for run in indexes.chunk_by(|one, next| records[*one].shares_block(&records[*next])) {
            // The rows of a block that agree in these properties have the same targets.
            let mut known: Vec<(RowKind<'_>, EventTargets)> = Vec::new();

            for &index in run {
                let record = &records[index];
                let Some(event) = record.event().map_err(|error| unreadable(record, &error))? else { continue };

                let kind =
                    record.block_row().map(|row| (event.operation, row.before.is_some(), non_empty(row.omitted)));
                if let Some((_, targets)) = known.iter().find(|(known, _)| Some(*known) == kind) {
                    targets.iter().flatten().try_for_each(|target| visit(index, &event, target))?;
                    continue;
                }

                let targets = self.targets_for_entry(record, &event)?;
                targets.iter().flatten().try_for_each(|target| visit(index, &event, target))?;

                if known.len() < MAX_TOPIC_TARGETS {
                    known.extend(kind.map(|kind| (kind, targets)));
                }
            }
        }
        Ok(())
    }

    /// Returns the targets of a record that is not a block.
    pub fn targets_for_event(&mut self, record: &SinkRecord, event: &ChangeEvent<'_>) -> Result<EventTargets> {
        self.targets_for_entry(&record.into(), event)
    }

    fn targets_for_entry(&mut self, record: &Entry<'_>, event: &ChangeEvent<'_>) -> Result<EventTargets> {
        let is_definition = event.operation == Operation::Define;
        let row_schema = if is_definition { event.row_schema() } else { event.after.map(Fields::schema) };
        let defined_key = row_schema.filter(|_| is_definition).and_then(|row| defined_key(record, row));

        let key = match event.key {
            Some(key) => Some(key.schema()),
            None if !record.has_key() => defined_key.as_ref(),
            None => {
                let message = "the record key is not a struct; use a key converter that provides schemas";
                return Err(SqlError::data(message).with_setting("key.converter"));
            }
        };

        let old_row = event.before.map(|row| RecordSchemas { key: None, value: Some(row.schema()) });
        let deleted = match (event.operation, key) {
            (Operation::Update, None) => old_row,
            _ if !self.mapping.delete_enabled => None,
            (Operation::Truncate, _) => Some(RecordSchemas { key: None, value: None }),
            (Operation::Delete, Some(_)) => Some(RecordSchemas { key, value: event.old_row_schema() }),
            (Operation::Delete, None) => old_row,
            _ => None,
        };
        let written = row_schema.map(|row| RecordSchemas { key, value: Some(row) });

        let origin = Some(origin(record, event.table));
        let has_whole_rows = origin == Some(Origin::MySql);

        let moves_row = !has_whole_rows && KeyChange::of(record).is_some();
        let may_omit = moves_row || (!has_whole_rows && event.operation == Operation::Update);
        let omitted = if may_omit { event.omitted(&self.placeholder).into_owned() } else { vec![] };

        let mut targets = [None, None];
        for (index, (schemas, omitted)) in [(deleted, vec![]), (written, omitted)].into_iter().enumerate() {
            let Some(schemas) = schemas else { continue };

            let change = Change { is_captured: true, origin, omitted, moves_row, is_definition };
            let lookup = Lookup { schemas, source: Some(event.table), is_delete: index == 0, change };
            targets[index] = Some(self.find(record, lookup)?);
        }
        Ok(targets)
    }

    fn find(&mut self, record: &SinkRecord, lookup: Lookup<'_>) -> Result<Arc<SinkTarget>> {
        let source = lookup.source.map(name_parts);
        let is_same = |entry: &CacheEntry| {
            entry.target.is_delete == lookup.is_delete
                && entry.target.change == lookup.change
                && entry.source.as_ref().map(|parts| parts.each_ref().map(Option::as_deref)) == source
                && lookup.schemas == RecordSchemas { key: entry.key.as_ref(), value: entry.value.as_ref() }
        };

        let found = self.entries.get_mut(&record.topic).and_then(|entries| {
            let index = entries.iter().position(is_same)?;

            // Move the entry to the front, because the next record usually has the same target.
            entries.swap(0, index);
            adopt(&mut entries[0].key, lookup.schemas.key);
            adopt(&mut entries[0].value, lookup.schemas.value);
            Some(entries[0].target.clone())
        });

        match found {
            Some(target) => Ok(target),
            None => self.insert(record, lookup),
        }
    }

    fn insert(&mut self, record: &SinkRecord, lookup: Lookup<'_>) -> Result<Arc<SinkTarget>> {
        let entry = self.build_entry(record, lookup)?;
        let target = entry.target.clone();

        if self.entry_count == MAX_CACHED_TARGETS {
            self.clear();
        }

        let entries = self.entries.entry(record.topic.clone()).or_default();
        self.entry_count += usize::from(entries.len() < MAX_TOPIC_TARGETS);

        entries.truncate(MAX_TOPIC_TARGETS - 1);
        entries.insert(0, entry);
        Ok(target)
    }

    fn build_entry(&self, record: &SinkRecord, lookup: Lookup<'_>) -> Result<CacheEntry> {
        let Lookup { schemas, source, is_delete, change } = lookup;

        let table = match source {
            Some(source) => self.table_for_source(&record.topic, source)?,
            None => self.names.table_for(&record.topic)?,
        };
        let layout = match source {
            Some(_) => RowLayout::for_event(&self.mapping, self.names.dialect, schemas, is_delete)?,
            None => RowLayout::new(&self.mapping, schemas)?,
        };

        if layout.fields.iter().any(|field| matches!(field.field_type, FieldType::ServerText(_))) {
            self.has_server_text.store(true, Ordering::Relaxed);
        }

        Ok(CacheEntry {
            key: schemas.key.cloned(),
            value: schemas.value.cloned(),
            source: source.map(|source| name_parts(source).map(|part| part.map(str::to_owned))),
            target: Arc::new(SinkTarget { table, layout, is_delete, change }),
        })
    }
}

/// Replaces a schema with an equal one, so that the next records are compared by pointer.
fn adopt(cached: &mut Option<SchemaRef>, equal: Option<&SchemaRef>) {
    if cached.as_ref().map(Arc::as_ptr) != equal.map(Arc::as_ptr) {
        *cached = equal.cloned();
    }
}

/// Returns the schema of the key that a table's definition names. If there is none, the first row brings the key.
fn defined_key(record: &SinkRecord, row: &SchemaRef) -> Option<SchemaRef> {
    let names = key_columns(record)?;

    let mut key = SchemaBuilder::new_struct();
    for name in &names {
        let (_, field) = row.field(name)?;
        key = key.field(field.name.clone(), field.schema.clone());
    }
    key.try_build().ok()
}

fn name_parts(source: SourceTable<'_>) -> [Option<&str>; 3] {
    [Some(source.database), source.schema, Some(source.name)]
}
