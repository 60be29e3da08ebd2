//! Lets a verification read the captured tables. It uses ordinary sessions, and changes nothing on the server.

mod generated;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_api::tables::{Difference, TableReporter};
use connect_api::{ConnectError, FieldMap, Props, Record, Result, async_trait};
use connect_copy::{
    ColumnType, Content, EventKind, Key, LogPosition, Row, RowStream, Source, SourceColumn, SourceShape, SourceTable,
};
use connect_sql::{Dialect, Product, TableName, TextReader};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;

use super::backfill::SentChanges;
use super::catalog::{self, CatalogTable};
use super::offset::Offset;
use super::operations::Operations;
use super::plan::SnapshotMode;
use super::rule_check;
use super::scan::relation;
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::streaming::StreamReader;
use super::structure::Structure;
use super::watch::list_tables;
use crate::Datum;
use crate::records::{
    RecordContext, RecordFactory, RowChange, SnapshotMarker, SourcePosition, TableRecordBuilder, TransactionPosition,
};

/// Selects the inserted and the flushed end of the WAL, the position of the sender of slot `$1` if that waits for more
/// WAL, and the milliseconds within which an asynchronous commit is flushed.
const POSITIONS: &str = "\
    SELECT (CASE WHEN r THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_insert_lsn() END \
    - '0/0'::pg_lsn)::int8, \
    (CASE WHEN r THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_flush_lsn() END \
    - '0/0'::pg_lsn)::int8, \
    (SELECT (w.sent_lsn - '0/0'::pg_lsn)::int8 FROM pg_catalog.pg_replication_slots s \
    JOIN pg_catalog.pg_stat_replication w ON w.pid = s.active_pid JOIN pg_catalog.pg_stat_activity a ON a.pid = w.pid \
    WHERE s.slot_name = $1 AND lower(a.wait_event) = 'walsenderwaitforwal'), \
    (SELECT 3 * setting::int8 FROM pg_catalog.pg_settings WHERE name = 'wal_writer_delay') \
    FROM pg_catalog.pg_is_in_recovery() r";

/// Selects a string that changes with the files, partitions, columns and enum labels of the table `$1`.
const VERSION: &str = "\
    WITH RECURSIVE tree(id) AS (SELECT $1 \
    UNION SELECT inhrelid FROM pg_catalog.pg_inherits JOIN tree ON inhparent = id) \
    SELECT concat(ARRAY(SELECT relfilenode FROM pg_catalog.pg_class \
    WHERE oid = ANY(ARRAY(SELECT id FROM tree)) ORDER BY 1), \
    ARRAY(SELECT concat(a.xmin, e.xmin) FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
    LEFT JOIN pg_catalog.pg_enum e ON e.enumtypid IN (t.oid, t.typelem, t.typbasetype) \
    WHERE a.attrelid = $1 AND a.attnum > 0 ORDER BY 1))";

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time of an [`EventKind::LaterUpdate`], in microseconds.
const LATER_MICROS: i64 = 1_234_567_891_234_567;

/// Returns the database of a source with these resolved settings and memos. It connects on demand.
pub fn verification_source(props: &Props, memos: &BTreeMap<String, String>) -> Result<Box<dyn Source>> {
    let (settings, record_settings) = ConnectorSettings::parse(props)?;

    let records = RecordFactory::new(record_settings, &settings.rules.database, "");
    records.history().restore(memos, TableReporter::default());

    Ok(Box::new(SourceDatabase {
        records,
        reader: TextReader::new(settings.server.clone(), settings.statements.clone()),
        settings,
        session: Mutex::default(),
        tables: BTreeMap::new(),
    }))
}

struct SourceDatabase {
    settings: ConnectorSettings,
    records: RecordFactory,
    reader: Arc<TextReader>,
    session: Mutex<Option<Arc<SqlSession>>>,
    tables: BTreeMap<String, CatalogTable>,
}

/// The result of [`POSITIONS`].
struct WalPositions {
    inserted: u64,
    flushed: u64,
    idle_sender: Option<u64>,
    flush_delay: Duration,
}

impl SourceDatabase {
    async fn session(&self) -> Result<Arc<SqlSession>> {
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| !session.is_closed()) {
            return Ok(session.clone());
        }

        let session = StreamReader::open_catalog_session(&self.settings).await?;
        rule_check::identify_server(&session, &self.settings, &self.records).await?;

        Ok(current.insert(Arc::new(session)).clone())
    }

    async fn intended_differences(&self, session: &SqlSession) -> Result<Vec<Difference>> {
        let mode = self.settings.rules.mode;
        let skipped =
            Operations::matching(|code| mode == SnapshotMode::InitialOnly || self.settings.events.skipped.has(code));

        let published = self.settings.publication.published_operations(session).await?;
        let published = published.unwrap_or(Operations([true; 4]));
        let Operations([inserts, updates, deletes, _]) = published.without(skipped);

        let intended = [
            (!inserts || mode == SnapshotMode::Never).then_some(Difference::MissingRows),
            (!updates).then_some(Difference::WrongValues),
            (!deletes).then_some(Difference::ExtraRows),
        ];
        Ok(intended.into_iter().flatten().collect())
    }

    /// Returns the SQL type of each column whose type the copy must have.
    async fn stated_types(
        &self,
        session: &SqlSession,
        records: &TableRecordBuilder,
    ) -> Result<BTreeMap<String, String>> {
        if !(self.settings.provides_shapes && records.value_rules().is_exact) {
            return Ok(BTreeMap::new());
        }

        let shape = Structure::load(session, &self.records, records).await?.to_shape(records, None);
        Ok(shape.columns.into_iter().filter_map(|column| Some((column.name, column.sql_type?))).collect())
    }

    async fn wal_positions(&self) -> Result<WalPositions> {
        let rows = self.session().await?.query(POSITIONS, &[(&self.settings.rules.slot, Type::TEXT)]).await?;
        let row = rows.first().ok_or_else(|| ConnectError::fatal("the server reports no WAL position"))?;

        Ok(WalPositions {
            inserted: get::<i64>(row, 0)?.cast_unsigned(),
            flushed: get::<i64>(row, 1)?.cast_unsigned(),
            idle_sender: get::<Option<i64>>(row, 2)?.map(i64::cast_unsigned),
            flush_delay: Duration::from_millis(get::<i64>(row, 3)?.cast_unsigned()),
        })
    }
}

#[async_trait]
impl Source for SourceDatabase {
    fn set_background(&mut self) {
        self.reader.set_background();
    }

    async fn tables(&mut self) -> Result<Vec<String>> {
        let mut tables = catalog::tables(&*self.session().await?, &self.settings.publication.name).await?;
        tables.retain(|table| self.settings.tables.should_snapshot(&table.schema, &table.name));

        self.tables = tables.into_iter().map(|table| (format!("{}.{}", table.schema, table.name), table)).collect();
        Ok(self.tables.keys().cloned().collect())
    }

    async fn has_further_tables(&self) -> Result<bool> {
        let tables = list_tables(&*self.session().await?, &self.settings.publication).await?;

        Ok(tables.iter().any(|it| it.is_unpublished() && self.settings.tables.should_snapshot(&it.name.0, &it.name.1)))
    }

    async fn open(&self, name: &str) -> Result<Box<dyn SourceTable>> {
        let table = self.tables.get(name).ok_or_else(|| ConnectError::data("the source does not capture it"))?;
        let session = self.session().await?;

        let version = session.query(VERSION, &[(&table.oid, Type::OID)]).await?;
        let version: &str = version.first().map_or(Ok(""), |row| get(row, 0))?;

        let sent = SentChanges::load(&session, &self.settings).await?;
        let all_columns = catalog::columns(&session, table.oid).await?;
        let (relation, types) = catalog::describe(&session, &relation(table, &all_columns), &self.records).await?;
        let records = self.records.table(&relation, &types)?;
        let stated = self.stated_types(&session, &records).await?;

        let position = |name: &str| relation.columns.iter().position(|column| column.name == name);
        let column = |name: &String, type_name: &str| SourceColumn {
            name: name.clone(),
            column_type: column_type(type_name, stated.get(name).cloned()),
        };
        let generated = all_columns.iter().filter(|it| it.is_generated && position(&it.name).is_none());
        let stated_generated = generated.clone().filter(|it| stated.contains_key(&it.name));
        let omitted = records.omitted_columns().join(", ");

        let mut shape = SourceShape {
            columns: relation.columns.iter().map(|it| column(&it.name, types.element_type_name(it))).collect(),
            key: records.key_positions().to_vec(),
            fields: records.column_names().filter_map(position).collect(),
            generated_columns: generated.map(|column| column.name.clone()).collect(),
            stated_generated_columns: stated_generated.map(|it| column(&it.name, "")).collect(),
            comparable_generated_columns: Vec::new(),
            // The published columns were read before the version.
            version: Some(format!("{version} {:?}", table.columns)),
            omission: (!omitted.is_empty()).then(|| {
                format!("the source omits {omitted}; set include.unknown.datatypes=true, or column.exclude.list")
            }),
            estimated_rows: None,
            has_copy_markers: sent.has_markers,
            intended_differences: self.intended_differences(&session).await?,
        };
        shape.estimated_rows = catalog::estimated_rows(&session, &[table.oid]).await?.remove(&table.oid);

        if !shape.generated_columns.is_empty() {
            generated::add_columns(&session, &self.records, &records, &mut shape).await?;
        }

        let has_custom_query = self.settings.snapshot.queries.contains_key(name);
        Ok(Box::new(CapturedTable {
            reader: self.reader.clone(),
            table: table.clone(),
            has_custom_query,
            records,
            shape,
        }))
    }

    /// An asynchronous commit is visible before it is flushed, and only flushed WAL is sent. WAL that stays unflushed
    /// has no commit, but can leave the flushed WAL ending within a record, which the sender does not pass.
    async fn position(&self) -> Result<LogPosition> {
        let first = self.wal_positions().await?;
        let deadline = Instant::now() + first.flush_delay;
        let mut flushed = first.flushed;

        while flushed < first.inserted {
            sleep(FLUSH_POLL_INTERVAL).await;
            let is_overdue = Instant::now() >= deadline;

            let latest = self.wal_positions().await?;
            if is_overdue && latest.flushed == flushed {
                return Ok(LogPosition(latest.idle_sender.unwrap_or(flushed).to_string()));
            }
            flushed = latest.flushed;
        }

        Ok(LogPosition(first.inserted.to_string()))
    }

    fn has_sent(&self, offset: &FieldMap, table: &str, position: &LogPosition) -> bool {
        let Ok(offset) = Offset::read(offset) else { return false };

        let awaits_rows = self.tables.get(table).is_some_and(|found| offset.awaits_rows(found.oid, table));
        position.0.parse().is_ok_and(|lsn: u64| offset.flushable_lsn().0 >= lsn) && !awaits_rows
    }
}

/// Takes the name of a base type, or of the element type of an array.
fn column_type(name: &str, stated: Option<String>) -> ColumnType {
    let content = match name {
        "numeric" | "money" => Content::Decimal,
        "float4" => Content::Float32,
        "float8" | "point" | "line" | "lseg" | "box" | "path" | "polygon" | "circle" | "cube" => Content::Float64,
        "bpchar" => Content::PaddedText,
        "bytea" => Content::Bytes,
        "hstore" => Content::Proprietary,
        _ => Content::Other,
    };

    ColumnType { content, notation: Some(("postgresql", name.to_owned())), stated }
}

struct CapturedTable {
    reader: Arc<TextReader>,
    table: CatalogTable,
    has_custom_query: bool,
    records: TableRecordBuilder,
    shape: SourceShape,
}

impl CapturedTable {
    fn name(&self) -> TableName {
        TableName::new(Some(&self.table.schema), &self.table.name)
    }

    fn query(&self, keys: Option<&[Key]>) -> Result<String> {
        if self.has_custom_query {
            return Err(ConnectError::config(
                "its snapshot has a query in snapshot.select.statement.overrides, so the expected rows are unknown",
            ));
        }

        let dialect = Dialect::new(Product::Postgres);
        let SourceShape { columns, key, fields, comparable_generated_columns, .. } = &self.shape;
        let generated = comparable_generated_columns.iter().map(|(column, _)| column);

        // An excluded column may be large, or one that the user may not read.
        let mut selected = vec!["NULL".to_owned(); columns.len()];
        for column in key.iter().chain(fields).chain(generated) {
            selected[*column] = dialect.quote(&columns[*column].name);
        }
        selected.push("xmin".to_owned());

        let key: Vec<String> = key.iter().map(|column| columns[*column].name.clone()).collect();
        let selection = keys.map(|keys| dialect.key_condition(&key, keys, |_, text| dialect.text_literal(text)));
        let [filter, selection] = [&self.table.row_filter, &selection].map(|it| it.as_deref().unwrap_or("true"));

        let only = if self.table.has_partitions { "" } else { "ONLY " };
        let table = dialect.quote_table(&self.name());
        Ok(format!("SELECT {} FROM {only}{table} WHERE ({filter}) AND {selection}", selected.join(", ")))
    }
}

#[async_trait]
impl SourceTable for CapturedTable {
    fn shape(&self) -> &SourceShape {
        &self.shape
    }

    fn event(&self, row: Row<'_>, kind: EventKind) -> Result<Record> {
        let datum = |column| row.cell(column).map_or(Datum::Null, |text| Datum::Text(Bytes::copy_from_slice(text)));
        let row: Vec<Datum> = (0..self.records.relation().columns.len()).map(datum).collect();

        let (change, snapshot, number) = match kind {
            EventKind::Read => (RowChange::Read(&row), SnapshotMarker::Middle, 0),
            EventKind::LaterUpdate => (RowChange::Update { old: None, new: &row }, SnapshotMarker::Streamed, 1_u32),
        };
        let time = i64::from(number) * LATER_MICROS;
        let lsn = Some(number.into());

        let position = SourcePosition { snapshot, time, transaction: Some(number), lsn, ..SourcePosition::default() };
        let transaction = (kind == EventKind::LaterUpdate).then(|| TransactionPosition {
            id: "1:1".into(),
            total_order: 1,
            table_order: 1,
            skips_deletions: false,
        });
        let context = RecordContext { position: &position, transaction: transaction.as_ref(), now: time * 1000 };

        let mut records = Vec::with_capacity(1);
        self.records.append(&mut records, change, &context)?;
        records.pop().ok_or_else(|| ConnectError::data("a row has no change event"))
    }

    async fn read(&self, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        Ok(self.reader.read(&self.query(keys)?, self.shape.columns.len() + 1).await?)
    }

    async fn scan(&self) -> Result<Box<dyn RowStream>> {
        self.reader.scan(&self.name(), self.query(None)?, self.shape.columns.len() + 1).await
    }
}
