//! Implements the [`Store`] of a sink that keeps its positions in the target.

mod alter;
mod backfill;
mod children;
mod indexes;
mod late_key;
mod lost_backfills;
mod warnings;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::tables::{Difference, TableState, TableStatus};
use connect_api::{Props, TopicPartition, async_trait};
use connect_change_events::{CascadeEvent, Entry, Operation, SourceTable};
use connect_copy::Key;
use connect_positions::{AlteredRows, Facts, Failure, FailureKind, Marker, Row, Store, TargetName, Work};
use connect_sql::position_table::PositionTable;
use connect_sql::table::TableFacts;
use connect_sql::write::{MISSING_ROW, Prelude, missing_row_error};
use connect_sql::{Database, ErrorReason, SqlError, TableName};

use self::backfill::{CopiedRows, backfill_failure};
use self::children::search_failure;
use self::indexes::ForeignKeyIndexes;
pub(super) use self::indexes::INDEX_PREFIX;
use self::late_key::KeyBuilds;
pub(super) use self::lost_backfills::LostBackfills;
use self::warnings::TargetWarnings;
use super::batch::{Batch, BatchRows};
use super::claims::Claims;
use super::grouping::regroup;
use super::settings::SinkSettings;
use super::targets::TargetCache;
use super::work_table::Sweep;
use super::writer::{BatchWriter, Prepared};

pub(super) struct SqlStore {
    connector: String,
    follows_shapes: bool,
    accepts_rounding: bool,
    targets: TargetCache,
    writer: BatchWriter,
    claims: Claims,
    /// The topics that had claims when the task started.
    written_topics: BTreeSet<String>,
    lost_backfills: LostBackfills,
    positions: Option<PositionTable>,
    /// The token that this task has last stored in each row. With any other, its tables may have other columns.
    tokens: HashMap<String, i64>,
    /// The transactions that run in the background, by the ID of their row.
    sweeps: HashMap<String, Sweep>,
    key_builds: KeyBuilds,
    indexes: ForeignKeyIndexes,
    with_row_security: BTreeSet<String>,
    warnings: TargetWarnings,
}

/// Why a transaction was not committed.
enum Stop {
    /// A database error, with the index of its work if that is known.
    Error(SqlError, Option<usize>),
    Failure(Failure),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Error(error, None)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failure(failure)
    }
}

impl SqlStore {
    pub fn new(settings: &SinkSettings, writer: BatchWriter, claims: Claims, lost_backfills: LostBackfills) -> Self {
        SqlStore {
            connector: settings.name.clone(),
            follows_shapes: settings.follows_shapes,
            accepts_rounding: settings.accepts_rounding,
            targets: TargetCache::new(settings),
            writer,
            written_topics: claims.topics().map(|(_, topic)| topic.to_owned()).collect(),
            claims,
            lost_backfills,
            positions: None,
            tokens: HashMap::new(),
            sweeps: HashMap::new(),
            key_builds: KeyBuilds::default(),
            indexes: ForeignKeyIndexes::default(),
            with_row_security: BTreeSet::new(),
            warnings: TargetWarnings::new(settings),
        }
    }

    async fn position_table(&mut self) -> connect_sql::Result<PositionTable> {
        let table = match self.positions.take() {
            Some(table) => table,
            None => Box::pin(PositionTable::open(&self.writer.database, &self.connector)).await?,
        };

        Ok(self.positions.insert(table).clone())
    }

    /// Returns the rows for the target's own tables.
    fn rows(&mut self, work: &Work<'_>) -> connect_sql::Result<BatchRows> {
        let mut rows = BatchRows::with_capacity(work.writes.len());
        let mut claimed = None;

        self.targets.visit_targets(&work.records, &work.writes, |index, event, target| {
            if claimed.replace(event.table) != Some(event.table) {
                self.claims.claim(&target.table, &work.row.topic, event.table)?;
            }

            let is_new = matches!(event.operation, Operation::Read | Operation::Create) && work.copied.is_empty();
            rows.push_change(index, &work.records[index], target, is_new);
            Ok(())
        })?;

        Ok(regroup(Batch { rows: &rows, records: &work.records }, 0..rows.len()))
    }

    /// Forgets the tables that another task may have altered, and reads the uncached ones together.
    async fn load_tables(&mut self, works: &[Work<'_>], rows: &[BatchRows]) -> connect_sql::Result<()> {
        let tables = &mut self.writer.tables;
        let mut uncached = BTreeSet::new();

        for (work, rows) in works.iter().zip(rows) {
            if self.tokens.insert(work.row.id.clone(), work.expected_token) != Some(work.expected_token) {
                work.existing.iter().for_each(|name| tables.forget(&table_name(name)));
            }

            let exists = |name: &&TableName| work.existing.iter().any(|it| table_name(it) == **name);
            uncached.extend(rows.tables().filter(|name| tables.resolved_name(name).is_none()).filter(exists).cloned());
        }

        if uncached.len() > 1 {
            Box::pin(tables.preload(&self.writer.database, &Vec::from_iter(uncached))).await?;
        }
        Ok(())
    }

    #[expect(clippy::result_large_err, reason = "it is returned once per batch")]
    async fn prepare<'a>(&mut self, work: &Work<'_>, batch: Batch<'a>, index: usize) -> Result<Prepared<'a>, Stop> {
        let existing: Vec<TableName> = work.existing.iter().map(table_name).collect();
        let tables = &mut self.writer.tables;

        batch.rows.tables().filter(|name| !existing.contains(name)).for_each(|name| tables.forget(name));

        tables.required = existing;
        tables.has_shapes = work.has_shapes;
        tables.lacks_key = work.lacks_key;
        self.writer.reports.may_repeat = work.may_repeat;

        self.writer.prepare_guarded(batch).await.map_err(|(error, split)| match split {
            Some(record) => in_work(Failure::new(FailureKind::Split(record), error.into()), Some(index)).into(),
            None => Stop::Error(error, Some(index)),
        })
    }

    #[expect(clippy::result_large_err, reason = "it is returned once per batch")]
    async fn try_commit(&mut self, works: &[Work<'_>], rows: &[BatchRows]) -> Result<(), Stop> {
        self.load_tables(works, rows).await?;

        let mut parts = Vec::new();
        let mut copied = Vec::new();
        let mut statements = Vec::new();

        for (index, (work, rows)) in works.iter().zip(rows).enumerate() {
            parts.push(self.prepare(work, Batch { rows, records: &work.records }, index).await?);

            for (table, event) in &work.replaced {
                let statement = Box::pin(self.delete_children(&table_name(table), &work.records[*event])).await;
                statements.push(statement.map_err(|error| Stop::Error(error, Some(index)))?);
            }

            for (backfill, indexes) in &work.copied {
                let rows = Box::pin(self.copied_rows(backfill, &work.records, indexes)).await;
                copied.extend(rows.map_err(|failure| in_work(failure, Some(index)))?);
            }
        }

        let positions: Vec<_> = works.iter().map(|work| (work.expected_token, work.row.clone())).collect();
        let mut guard = self.position_table().await?.guard(self.writer.database.dialect(), &positions);
        guard.checked_tables = self.checked_tables(works);

        let mut prelude = Prelude { guard: Some(guard), statements };

        match works {
            [Work { marker: Some(Marker::Begin(backfill)), records, .. }] => {
                prelude.statements.push(Box::pin(self.begin_backfill(backfill, &records[0])).await?);
            }
            [Work { marker: Some(Marker::End(backfill)), row, .. }] => {
                return Ok(Box::pin(self.end_backfill(backfill, row, prelude)).await?);
            }
            _ => {}
        }

        let values: Vec<_> = copied.iter().map(CopiedRows::values).collect();
        let further: Vec<_> = copied.iter().zip(&values).map(|(rows, values)| rows.as_write(values)).collect();
        let is_only_copy = !further.is_empty() && works.iter().all(|work| work.writes.is_empty());

        match self.writer.commit_guarded(prelude, parts, &further).await {
            Err(error) if error.sqlstate() == MISSING_ROW => {
                Err(Failure::new(FailureKind::MissingRow, missing_row_error().into()).into())
            }
            Err(error) if is_only_copy && error.is_row_error() => Err(backfill_failure(error).into()),
            result => Ok(result?),
        }
    }

    /// Returns the tables in which each delete must find its row. A row with rounded values may not match its event.
    fn checked_tables(&self, works: &[Work<'_>]) -> Vec<TableName> {
        let names = works.iter().flat_map(|work| &work.checked).filter(|_| !self.accepts_rounding);

        names.filter_map(|name| self.writer.tables.resolved_name(&table_name(name)).cloned()).collect()
    }

    /// Returns the index of the work whose table has caused the error, so that the others can still commit together.
    fn failed_work(&self, error: &SqlError, rows: &[BatchRows]) -> Option<usize> {
        let table = error.table()?;
        let has_failed = |name: &TableName| self.writer.tables.resolved_name(name) == Some(table);

        rows.iter().position(|rows| rows.tables().any(has_failed))
    }

    /// Returns whether a work may succeed with new definitions of its tables, which the next attempt reads.
    fn refresh_tables(&mut self, error: &SqlError, rows: &BatchRows) -> bool {
        use ErrorReason::{AlreadyExists, Data, Missing, Rejected};

        self.writer.tables.record_failure(self.writer.database.dialect().product, error);

        matches!(error.reason(), Data | Missing | AlreadyExists | Rejected)
            && self.writer.tables.refresh_once(rows.tables())
    }

    /// Adds the column and the remedy to the error of one work.
    async fn explain(&mut self, mut error: SqlError, work: &Work<'_>, rows: &BatchRows) -> SqlError {
        let batch = Batch { rows, records: &work.records };
        let Some(last) = rows.len().checked_sub(1) else { return error };

        if work.writes.len() == 1 {
            error = self.writer.add_column_context(batch, last, error).await;
        }
        self.writer.explain_wait(&batch.target(0).table, error).await
    }

    fn report_row_security(&self) {
        self.warnings.report_row_security(&self.with_row_security);
    }
}

#[async_trait]
impl Store for SqlStore {
    fn locate(&mut self, topic: &str, route: &str, source: SourceTable<'_>) -> Result<TargetName, Failure> {
        let table = self.targets.claim_table(&mut self.claims, topic, route, source)?;

        Ok(TargetName { schema: table.schema, name: table.name })
    }

    async fn read(&mut self) -> Result<Vec<Row>, Failure> {
        self.claims.reload_if_due(&mut self.writer.reports.generated).await;

        match self.position_table().await?.read(&self.writer.database).await {
            Err(error) if error.reason() == ErrorReason::Missing || error.is_denied() => self.positions = None,
            result => return Ok(result?),
        }
        Ok(self.position_table().await?.read(&self.writer.database).await?)
    }

    async fn insert(&mut self, rows: &[Row]) -> Result<(), Failure> {
        Ok(self.position_table().await?.insert(&self.writer.database, rows).await?)
    }

    async fn inspect(&mut self, tables: &[TargetName]) -> Result<Vec<Option<Facts>>, Failure> {
        let names: Vec<TableName> = tables.iter().map(table_name).collect();
        let found = self.find_tables(&names).await?;

        for (name, facts) in names.iter().zip(&found) {
            match facts {
                Some(facts) if facts.has_row_security => self.with_row_security.insert(name.to_string()),
                _ => self.with_row_security.remove(&name.to_string()),
            };

            if let Some(facts) = facts {
                self.writer.reports.generated.check_again(&self.writer.database, name, facts).await?;
            }
        }
        self.report_row_security();

        if let Some(positions) = &self.positions {
            Box::pin(self.warnings.check_publications(&self.writer.database, positions)).await;
        }

        Ok(found.into_iter().map(|table| table.map(facts_of)).collect())
    }

    async fn has_rows(&mut self, table: &TargetName) -> Result<bool, Failure> {
        let name = table_name(table);

        match self.writer.database.has_rows(&name).await {
            // Writing the table either needs no SELECT, or names the missing privilege.
            Err(error) if error.is_denied() => Ok(false),
            Err(error) => Err(self.writer.explain_wait(&name, error).await.into()),
            Ok(has_rows) => Ok(has_rows),
        }
    }

    async fn commit(&mut self, works: &[Work<'_>]) -> Result<(), Failure> {
        if let [work @ Work { alteration: Some(alteration), .. }] = works {
            return Box::pin(self.alter(work, alteration)).await;
        }

        let mut rows = Vec::new();
        for (index, work) in works.iter().enumerate() {
            rows.push(self.rows(work).map_err(|error| in_work(error.into(), Some(index)))?);
        }

        self.writer.start_put();
        while let Err(stop) = Box::pin(self.try_commit(works, &rows)).await {
            let mut failure = match (stop, works) {
                (Stop::Error(error, _), [_]) if self.refresh_tables(&error, &rows[0]) => continue,
                (Stop::Error(error, _), [work]) => Box::pin(self.explain(error, work, &rows[0])).await.into(),
                (Stop::Error(error, index), _) => {
                    let index = index.or_else(|| self.failed_work(&error, &rows));
                    in_work(error.into(), index)
                }
                (Stop::Failure(failure), _) => failure,
            };

            failure.is_unstorable &= works.iter().flat_map(|work| work.records.first()).all(may_skip_if_unstorable);

            // Without a remedy, the cause is a row that does not suit the shape. The next copy states both again.
            if let FailureKind::Backfill { is_lost } = &mut failure.kind {
                let has_remedy = failure.status.statement.is_some() || failure.status.setting.is_some();
                *is_lost |= !has_remedy && works.iter().all(|work| work.has_shapes);
            }

            // The target may come back without the last changes of its schema.
            if failure.kind == FailureKind::Unreachable {
                self.tokens.clear();
            }
            return Err(failure);
        }

        self.tokens.extend(works.iter().map(|work| (work.row.id.clone(), work.row.token)));
        works.iter().for_each(|work| self.lost_backfills.forget(&work.existing));
        Ok(())
    }

    async fn discard(&mut self, work_table: &TargetName) -> Result<(), Failure> {
        let database = &self.writer.database;
        let statement = format!("DROP TABLE IF EXISTS {}", database.dialect().quote_table(&table_name(work_table)));

        match database.execute(&[statement]).await {
            Err(error) if !error.is_retriable() => tracing::warn!(%work_table, %error, "cannot drop a work table"),
            result => result?,
        }
        Ok(())
    }

    async fn find_children(
        &mut self,
        row_id: &str,
        table: &TargetName,
        record: &Entry<'_>,
        cascade: &CascadeEvent,
        limit: usize,
    ) -> Result<Vec<Key>, Failure> {
        self.select_children(row_id, &table_name(table), record, cascade, limit).await.map_err(search_failure)
    }

    fn has_written(&self, topic: &str) -> bool {
        self.written_topics.contains(topic)
    }

    fn written_tables(&self, topic: &str) -> Vec<String> {
        self.claims.topics().filter(|(_, claimed)| *claimed == topic).map(|(table, _)| table.to_owned()).collect()
    }

    fn has_lost_backfill(&self, table: &TargetName) -> bool {
        self.lost_backfills.contains(table)
    }

    fn is_busy(&self, id: &str) -> bool {
        self.sweeps.get(id).is_some_and(Sweep::is_running) || self.indexes.is_building(id)
    }

    fn take_marks(&mut self) -> Vec<(String, Difference)> {
        self.writer.reports.take_marks().into_iter().collect()
    }

    fn take_lost_value(&mut self, table: &TargetName) -> bool {
        let tables = &mut self.writer.reports.with_lost_values;

        !tables.is_empty() && tables.remove(&table.to_string())
    }

    fn status(&self, table: &str, state: TableState, topic: &str) -> TableStatus {
        self.writer.reports.generated.status(table, state, topic)
    }
}

fn may_skip_if_unstorable(record: &Entry<'_>) -> bool {
    record.event().ok().flatten().is_some_and(|event| event.may_skip_if_unstorable())
}

fn in_work(mut failure: Failure, index: Option<usize>) -> Failure {
    failure.work = index;
    failure
}

pub(super) fn facts_of(table: TableFacts) -> Facts {
    Facts { name: table.name.to_string(), identity: table.identity }
}

fn table_name(name: &TargetName) -> TableName {
    TableName::new(name.schema.as_deref(), &*name.name)
}

/// Makes a stopped sink continue at the offsets that a user is about to set.
pub(super) async fn invalidate(
    props: &Props,
    offsets: &BTreeMap<TopicPartition, Option<i64>>,
) -> connect_api::Result<()> {
    let settings = SinkSettings::parse(props).ok().filter(|it| it.replicates());
    let Some(settings) = settings else { return Ok(()) };

    let database = Database::new(settings.database);
    let altered = AlteredRows::new(&settings.name, props, offsets);

    if let Some(table) = PositionTable::find(&database, &settings.name).await? {
        table.invalidate(&database, &settings.name, |row| altered.contains(row)).await?;
    }
    Ok(())
}
