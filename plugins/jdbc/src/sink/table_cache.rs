//! Caches the definitions of destination tables, and applies `auto.create` and `auto.evolve`.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use connect_api::Value;
use connect_api::tables::Difference;
use connect_sql::dialect::postgres_names::preferred;
use connect_sql::dialect::{Alteration, mysql_size};
use connect_sql::table::TableDetails;
use connect_sql::{Database, ErrorReason, NewColumn, Product, Result, SqlError, Table, TableName, WriteAction, grants};

use super::cells::Binding;
use super::evolution::{Evolution, is_json};
use super::memos::{note_retyped, store_error};
use super::reports::Reports;
use super::settings::AUTO_EVOLVE;
use super::shapes::adoption;
use super::statement::StatementRows;
use super::tables::{DdlPolicy, PrepareStep, plan_step};
use super::targets::SinkTarget;

/// The maximum number of attempts to prepare a table, besides those for its columns. Several may be needed, because
/// another task can change the table after this task has read its definition.
const MAX_PREPARE_ATTEMPTS: usize = 10;
/// How long rows are written without an alteration that could not be made, before it is tried again.
const REJECTION_DURATION: Duration = Duration::from_secs(60);
/// PostgreSQL's error for dropping a key to which a foreign key refers.
const HAS_DEPENDENTS: &str = "2BP01";
const TOO_WIDE: &str = "the columns exceed the server's limit for the size of a row (error 1118). Create the table with \
    ROW_FORMAT=DYNAMIC and smaller types, or start the copy again with some columns in the source's column.exclude.list";

/// A cache of table definitions that applies `auto.create` and `auto.evolve`.
pub(super) struct TableCache {
    ddl_policy: DdlPolicy,
    cached: HashMap<TableName, CachedTable>,
    /// Whether the cache has already been refreshed during the current `put`.
    is_refreshed: bool,
    /// Whether a `NOT NULL` constraint may have rejected a row of the current `put`.
    has_rejected_null: bool,
    /// Whether MySQL has rejected a row of the current `put` for its size.
    has_rejected_size: bool,
    /// The setting that keeps `auto.evolve` from changing existing columns.
    columns_fixed_by: Option<&'static str>,
    /// MySQL's collation for the keys of change events, once it is known.
    key_collation: Option<String>,
    rejections: Vec<Rejection>,
    /// The tables that the stored position says exist. Creating one of them would hide its loss.
    pub required: Vec<TableName>,
    /// Whether stated shapes decide the structure of the tables that are being written.
    pub has_shapes: bool,
    /// Whether those tables may lack their key, and have none of the rows that are being written.
    pub lacks_key: bool,
}

struct CachedTable {
    table: Arc<Table>,
    /// Only loaded for change events.
    details: Option<TableDetails>,
}

/// An alteration that could not be made, and without which the rows are written.
struct Rejection {
    table: TableName,
    alteration: Alteration,
    error: SqlError,
    time: Instant,
}

/// The rows of one target.
#[derive(Clone, Copy)]
pub(super) struct Run<'a, 'v> {
    pub target: &'a SinkTarget,
    pub action: WriteAction,
    pub values: &'v [&'a Value],
}

/// Rows that can be written now.
pub(super) struct ReadyRows<'a> {
    pub rows: StatementRows<'a>,
    /// The alterations that they need but did not get, each with the reason and its statement.
    pub unmet: Vec<(Alteration, SqlError)>,
}

enum Plan<'a> {
    Ready(Option<ReadyRows<'a>>),
    CreateTable(Vec<NewColumn>),
    AddColumns(Vec<NewColumn>),
    Alter(Alteration),
}

impl TableCache {
    pub fn new(ddl_policy: DdlPolicy, columns_fixed_by: Option<&'static str>) -> Self {
        TableCache {
            ddl_policy,
            cached: HashMap::new(),
            is_refreshed: false,
            has_rejected_null: false,
            has_rejected_size: false,
            columns_fixed_by,
            key_collation: None,
            rejections: vec![],
            required: vec![],
            has_shapes: false,
            lacks_key: false,
        }
    }

    /// Marks the start of a new `put`.
    pub fn start_put(&mut self) {
        self.is_refreshed = false;
        self.has_rejected_null = false;
        self.has_rejected_size = false;
        self.rejections.retain(|rejection| rejection.time.elapsed() < REJECTION_DURATION);
    }

    /// Notes why a write has failed. The first rejected null allows another refresh, which can relax its column.
    pub fn record_failure(&mut self, product: Product, error: &SqlError) {
        // SQLite's triggers cannot fill a column, so any null in a required one fails.
        if !self.has_rejected_null && (product == Product::Sqlite || error.is_null_violation()) {
            self.has_rejected_null = true;
            self.is_refreshed = false;
        }

        if !self.has_rejected_size && error.is_row_too_large() {
            self.has_rejected_size = true;
            self.is_refreshed = false;
        }
    }

    /// Forgets the tables of a `put`, at most once because it may have many bad rows. Returns false the second time.
    pub fn refresh_once<'a>(&mut self, names: impl Iterator<Item = &'a TableName>) -> bool {
        if std::mem::replace(&mut self.is_refreshed, true) {
            return false;
        }

        for name in names {
            self.cached.remove(name);
        }
        true
    }

    pub fn details(&self, name: &TableName) -> &TableDetails {
        static UNKNOWN: LazyLock<TableDetails> = LazyLock::new(TableDetails::default);

        self.cached.get(name).and_then(|cached| cached.details.as_ref()).unwrap_or(&UNKNOWN)
    }

    /// Returns the name that the database has resolved for a table, if the table is cached.
    pub fn resolved_name(&self, name: &TableName) -> Option<&TableName> {
        self.cached.get(name).map(|cached| &cached.table.name)
    }

    /// Reads several tables at once, so that a new task does not wait for each in turn.
    pub async fn preload(&mut self, database: &Database, names: &[TableName]) -> Result<()> {
        for (name, definition) in names.iter().zip(database.definitions(names).await?) {
            // `load` reports the triggers.
            if let Some((table, details)) = definition.filter(|(_, details)| !details.fires_triggers) {
                self.cached.insert(name.clone(), CachedTable { table: Arc::new(table), details: Some(details) });
            }
        }
        Ok(())
    }

    /// Returns the rows if the cached definition of their table accepts them.
    pub fn ready<'a>(&self, database: &Database, run: Run<'a, '_>) -> Option<ReadyRows<'a>> {
        let cached = self.cached.get(&run.target.table)?;
        if run.target.change.is_captured && cached.details.is_none() {
            return None;
        }

        if let Ok(Plan::Ready(rows)) = self.plan(database, run) { rows } else { None }
    }

    /// Creates or alters the table as the rows need. Returns `None` if they need not be written.
    pub async fn prepare<'a>(
        &mut self,
        database: &Database,
        run: Run<'a, '_>,
        reports: &mut Reports,
    ) -> Result<Option<ReadyRows<'a>>> {
        let target = run.target;
        let name = &target.table;

        // An alteration that is based on an old definition could undo another task's change.
        if target.change.is_captured {
            self.cached.remove(name);
        }

        for _ in 0..MAX_PREPARE_ATTEMPTS + 2 * target.layout.fields.len() {
            self.load(database, target).await?;

            let plan = self.plan(database, run).map_err(|error| self.with_ddl(database, target, error));
            let ddl_result = match plan.map_err(|error| error.in_table(name))? {
                Plan::Ready(rows) => return Ok(rows),
                Plan::CreateTable(columns) => self.create_table(database, target, &columns).await,
                Plan::AddColumns(columns) => {
                    Box::pin(self.check_contested_names(database, target, &columns, reports)).await?;
                    reports.check_new_columns(target, &columns).await;
                    self.add_columns(database, target, &columns).await
                }
                Plan::Alter(alteration) => self.alter(database, target, alteration, reports).await,
            };

            let ddl_result = match ddl_result {
                Err(error) if error.is_row_too_large() && target.change.origin.is_some() => {
                    Box::pin(self.shorten_rows(database, target, reports)).await
                }
                result => result,
            };

            self.cached.remove(name);
            match ddl_result {
                // Another task made the same change first.
                Err(error) if error.reason() == ErrorReason::AlreadyExists => {}
                result => result?,
            }
        }

        Err(SqlError::new(
            ErrorReason::Contention,
            format!(
                "table {name}: cannot be created or altered; it is being changed concurrently, or another object has \
                 the same name"
            ),
        ))
    }

    /// Returns the statement that deletes all rows, if the table exists. `TRUNCATE` would need another privilege, wait
    /// for readers, and fail for a referenced table.
    pub async fn truncation(&mut self, database: &Database, target: &SinkTarget) -> Result<Option<String>> {
        self.load(database, target).await?;

        let only = if self.details(&target.table).has_heirs { "ONLY " } else { "" };
        let statement = format!("DELETE FROM {only}{}", database.dialect().quote_table(&target.table));
        Ok(self.cached.contains_key(&target.table).then_some(statement))
    }

    /// Reads a table again. Returns `None` if it does not exist or must not be altered.
    pub async fn reload_if_evolving(&mut self, database: &Database, target: &SinkTarget) -> Result<Option<Arc<Table>>> {
        self.forget(&target.table);
        self.load(database, target).await?;

        Ok(self.cached.get(&target.table).filter(|_| self.ddl_policy.auto_evolve).map(|cached| cached.table.clone()))
    }

    pub fn forget(&mut self, name: &TableName) {
        self.cached.remove(name);
    }

    /// Also forgets the alterations that the table has rejected.
    pub fn reset(&mut self, name: &TableName) {
        self.forget(name);
        self.rejections.retain(|rejection| rejection.table != *name);
    }

    /// Returns the statement that adds a key which stale rows may have prevented, if the table has none.
    pub async fn missing_key(&self, database: &Database, table: &Table, key: Vec<String>) -> Result<Option<String>> {
        if !table.primary_key.is_empty() || !self.ddl_policy.auto_evolve {
            return Ok(None);
        }

        let dialect = database.dialect();
        let details = database.table_details(table).await?;
        let is_missing = !details.has_unique_key(&key);

        let alteration = Alteration::SetKey(key);
        Ok((is_missing && dialect.alters_safely(&details, &alteration))
            .then(|| dialect.alter(table, &details, &alteration)))
    }

    async fn load(&mut self, database: &Database, target: &SinkTarget) -> Result<()> {
        let name = &target.table;
        let is_captured = target.change.is_captured;

        if is_captured && self.key_collation.is_none() {
            self.key_collation = Some(database.unicode_key_collation(name).await?);
        }
        if self.cached.contains_key(name) {
            return Ok(());
        }

        let Some(table) = database.table(name).await? else {
            return if self.required.contains(name) { Err(SqlError::fenced()) } else { Ok(()) };
        };
        let mut details = if is_captured { Some(database.table_details(&table).await?) } else { None };

        if let Some(details) = details.as_mut().filter(|_| target.change.origin.is_some()) {
            check_triggers(database, details)?;

            if target.is_from_binlog() && database.dialect().product == Product::MySql {
                details.trigger = Box::pin(mysql_trigger(database, &table.name)).await?;
            }
        }

        self.cached.insert(name.clone(), CachedTable { table: Arc::new(table), details });
        Ok(())
    }

    fn evolution<'a>(&'a self, database: &Database, target: &'a SinkTarget) -> Evolution<'a> {
        let key_collation = self.key_collation.as_deref().unwrap_or_default();

        Evolution { dialect: database.dialect(), target, key_collation, has_shapes: self.has_shapes }
    }

    fn plan<'a>(&self, database: &Database, Run { target, action, values }: Run<'a, '_>) -> Result<Plan<'a>> {
        let product = database.dialect().product;
        let table = self.cached.get(&target.table).map(|cached| &cached.table);

        if self.has_shapes && table.is_some() && target.change.is_definition {
            return Ok(Plan::Ready(None));
        }

        let rows = match plan_step(product, table, target, self.ddl_policy)? {
            PrepareStep::Write(resolved) => StatementRows::new(product, action, target, resolved, values)?,
            PrepareStep::Skip => return Ok(Plan::Ready(None)),
            PrepareStep::CreateTable(columns) => return Ok(Plan::CreateTable(columns)),
            PrepareStep::AddColumns(columns) if self.has_shapes => {
                return Err(SqlError::data(format!("it has no column {}", columns[0].name)));
            }
            PrepareStep::AddColumns(columns) => return Ok(Plan::AddColumns(columns)),
        };

        // MariaDB adds columns without checking that a full row still fits.
        if self.has_rejected_size
            && target.change.origin.is_some()
            && !mysql_size::table_fits(&rows.table)
            && let Some(alteration) = self.shorter_rows(&target.table)
        {
            return Ok(Plan::Alter(alteration));
        }

        let details = self.details(&target.table);
        let mut unmet = vec![];
        for alteration in self.evolution(database, target).alterations(&rows, details, self.has_rejected_null) {
            let is_same =
                |rejection: &&Rejection| rejection.table == target.table && rejection.alteration == alteration;
            match self.rejections.iter().find(is_same) {
                Some(rejection) => unmet.push((alteration, rejection.error.clone())),
                None => return Ok(Plan::Alter(alteration)),
            }
        }
        Ok(Plan::Ready(Some(ReadyRows { rows, unmet })))
    }

    /// Adds the statement that the sink would run for change events if the settings allowed it.
    fn with_ddl(&self, database: &Database, target: &SinkTarget, error: SqlError) -> SqlError {
        let table = self.cached.get(&target.table).map(|cached| &cached.table);
        let evolution = self.evolution(database, target);
        let ddl_policy = DdlPolicy { auto_create: true, auto_evolve: true };

        match plan_step(database.dialect().product, table, target, ddl_policy) {
            _ if !target.change.is_captured => error,
            Ok(PrepareStep::CreateTable(columns)) => error.with_statement(evolution.create_table(&columns)),
            Ok(PrepareStep::AddColumns(columns)) => {
                let statements: Vec<String> = columns.iter().flat_map(|column| evolution.add_column(column)).collect();
                error.with_statement(statements.join("; "))
            }
            _ => error,
        }
    }

    async fn create_table(&self, database: &Database, target: &SinkTarget, columns: &[NewColumn]) -> Result<()> {
        if target.change.origin.is_none() {
            return database.create_table(&target.table, columns).await;
        }

        let statement = self.evolution(database, target).create_table(columns);
        match (database.change_schema(&statement).await, &target.table.schema) {
            (Err(error), Some(schema)) if error.reason() == ErrorReason::Missing => {
                database.change_schema(&format!("CREATE SCHEMA {}", database.dialect().quote(schema))).await
            }
            (result, _) => result,
        }
    }

    async fn add_columns(&self, database: &Database, target: &SinkTarget, columns: &[NewColumn]) -> Result<()> {
        if target.change.origin.is_none() {
            let result = database.add_columns(&target.table, columns).await;
            return result.map_err(|error| self.with_ddl(database, target, error));
        }

        for column in columns {
            database.change_schema(&self.evolution(database, target).add_column(column)?).await?;
        }
        Ok(())
    }

    /// Marks a table in which a column is about to get a hashed name, because its old rows have the values elsewhere.
    async fn check_contested_names(
        &self,
        database: &Database,
        target: &SinkTarget,
        added: &[NewColumn],
        reports: &mut Reports,
    ) -> Result<()> {
        let Some(CachedTable { table, .. }) = self.cached.get(&target.table) else { return Ok(()) };

        let fields = target.layout.fields.iter().filter(|field| added.iter().any(|it| it.name == field.name));
        let mut names = fields.filter_map(|field| Some(preferred(database.dialect(), field.renamed_from.as_ref()?)));
        let Some(contested) = names.find(|name| table.column(name).is_some()) else { return Ok(()) };

        if database.has_rows(&table.name).await? {
            let message = format!("several columns would be named {contested}, so they have new names. Copy it again");

            reports.mark(&target.table, Difference::WrongValues, message);
            database.settings().health.tables().flush().await.map_err(store_error)?;
        }
        Ok(())
    }

    /// Frees space in a MySQL table that has rejected a change for the size of its rows.
    async fn shorten_rows(&mut self, database: &Database, target: &SinkTarget, reports: &mut Reports) -> Result<()> {
        if let Some(alteration) = self.shorter_rows(&target.table) {
            let result = self.alter(database, target, alteration, reports).await;

            if !result.as_ref().is_err_and(SqlError::is_row_too_large) {
                return result;
            }
        }

        Err(SqlError::new(ErrorReason::Rejected, TOO_WIDE).in_table(&target.table))
    }

    fn shorter_rows(&self, name: &TableName) -> Option<Alteration> {
        let columns = mysql_size::movable_varchars(&self.cached.get(name)?.table, self.details(name));

        (!columns.is_empty()).then_some(Alteration::ShortenRows(columns))
    }

    /// Makes an alteration, or notes that the rows have to be written without it.
    async fn alter(
        &mut self,
        database: &Database,
        target: &SinkTarget,
        alteration: Alteration,
        reports: &mut Reports,
    ) -> Result<()> {
        let Some(table) = self.cached.get(&target.table).map(|cached| cached.table.clone()) else { return Ok(()) };

        let error = match self.try_alter(database, target, &table, &alteration).await {
            Ok(()) => {
                reports.altered(target, &alteration);
                self.rejections.retain(|rejection| rejection.table != target.table);
                Box::pin(self.report_widened(database, target, &alteration, reports)).await;
                return Ok(());
            }
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) if target.change.origin.is_none() => error,
            Err(error) if prevents_rounded_json(target, &alteration) => error,
            // Events from before a change of the key are being delivered again, and later rows violate their key.
            // Without any key, the table accepts both.
            Err(error) if error.is_row_error() && matches!(alteration, Alteration::SetKey(_)) => {
                if !table.primary_key.is_empty() {
                    return self.try_alter(database, target, &table, &Alteration::SetKey(vec![])).await;
                }
                error
            }
            Err(error) => return Err(error.with_reason(ErrorReason::Rejected)),
        };

        self.rejections.push(Rejection { table: target.table.clone(), alteration, error, time: Instant::now() });
        Ok(())
    }

    /// Reports a widened column of a copy, whose type the target's application may have chosen.
    async fn report_widened(
        &self,
        database: &Database,
        target: &SinkTarget,
        alteration: &Alteration,
        reports: &mut Reports,
    ) {
        let (Alteration::Widen { column, type_name }, true) = (alteration, self.has_shapes) else { return };
        note_retyped(&database.settings().health, &target.table, &column.name, &column.type_name, type_name);

        let Some(field) = target.layout.fields.iter().find(|field| field.name == column.name) else { return };
        let binding = Binding::new(database.dialect().product, field, column);

        if adoption::reformats_values(&binding) && database.has_rows(&target.table).await.unwrap_or(true) {
            let message = format!(
                "the column {} has become text, and its older values have the format of {}. It has to be copied again",
                column.name, column.type_name
            );
            reports.mark(&target.table, Difference::WrongValues, message);

            let tables = database.settings().health.tables();
            if let Some(topic) = tables.status(&target.table.to_string()).and_then(|status| status.topic) {
                let id = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64;
                tables.want_copy(&topic, None, id);
            }
        }
    }

    async fn try_alter(
        &self,
        database: &Database,
        target: &SinkTarget,
        table: &Table,
        alteration: &Alteration,
    ) -> Result<()> {
        let dialect = database.dialect();
        let details = self.details(&target.table);
        let statement = dialect.alter(table, details, alteration);

        let rejection = |reason: &str| SqlError::new(ErrorReason::Rejected, reason).with_statement(&*statement);
        let are_fixed = self.columns_fixed_by.is_some();
        let result = if !self.evolution(database, target).is_automatic(table, alteration, are_fixed) {
            Err(match self.columns_fixed_by {
                Some(setting) => rejection(&format!("with {setting}, the sink does not change that")),
                None => rejection("only insert.mode=replicate changes that"),
            })
        } else if !dialect.alters_safely(details, alteration) {
            Err(rejection("the statement may lose constraints of the table, so add them to it"))
        } else if !self.ddl_policy.auto_evolve {
            Err(rejection("auto.evolve is false").with_setting(AUTO_EVOLVE))
        } else {
            database.change_schema(&statement).await
        };

        result.map_err(|error| {
            match (error.sqlstate(), alteration) {
                (HAS_DEPENDENTS, Alteration::SetKey(key)) if key.is_empty() => {
                    error.with_statement(format!("{statement} CASCADE"))
                }
                (HAS_DEPENDENTS, Alteration::SetKey(_)) => {
                    error.with_statement(statement.replacen(", ADD PRIMARY", " CASCADE, ADD PRIMARY", 1))
                }
                _ => error,
            }
            .with_context(alteration.reason())
        })
    }
}

/// Without such an alteration, the rows can still be written.
fn prevents_rounded_json(target: &SinkTarget, alteration: &Alteration) -> bool {
    let Alteration::Widen { column, .. } = alteration else { return false };
    let mut fields = target.layout.fields.iter().filter(|field| field.name.eq_ignore_ascii_case(&column.name));

    column.type_word() == "json" && fields.any(is_json)
}

async fn mysql_trigger(database: &Database, table: &TableName) -> Result<Option<String>> {
    let sql = "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS \
               WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ? LIMIT 1";
    let params = [table.schema.as_deref().unwrap_or_default(), &table.name].map(Value::text);

    Ok(grants::query(database, sql, params.into()).await?.first().map(|row| grants::text(row, 0).to_owned()))
}

/// Fails if a write in replicate mode would fire triggers or foreign keys.
pub(super) fn check_triggers(database: &Database, details: &TableDetails) -> Result<()> {
    if !details.fires_triggers {
        return Ok(());
    }

    let grant = grants::replica_role(&database.settings().url);
    Err(SqlError::new(ErrorReason::Rejected, grant.problem).with_statement(grant.statement))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_refreshed_at_most_once_per_put() {
        let name = TableName::new(None, "t");
        let table = Arc::new(Table { name: name.clone(), columns: vec![], primary_key: vec![] });
        let mut tables = TableCache::new(DdlPolicy { auto_create: true, auto_evolve: true }, None);

        for _ in 0..2 {
            tables.start_put();
            for is_first in [true, false] {
                tables.cached.insert(name.clone(), CachedTable { table: table.clone(), details: None });
                assert_eq!(tables.refresh_once([&name].into_iter()), is_first);
                assert_eq!(tables.cached.is_empty(), is_first);
            }
        }
    }
}
