//! Creates and checks the publication, which determines the tables whose changes the server sends.

use std::collections::{BTreeSet, HashSet};

use connect_api::tables::TableState;
use connect_api::{ConnectError, Result};
use connect_change_events::is_own_table;
use connect_sql::ErrorReason;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::definition::{PUBLICATION_AUTOCREATE_MODE, PUBLICATION_NAME, TABLE_INCLUDE_LIST};
use super::filter::TableFilter;
use super::insert_only;
use super::membership::with_published;
use super::operations::Operations;
use super::partitions::{PartitionHierarchy, TableSelection};
use super::session::{SqlSession, get};
use super::split::publications::SplitPublications;
use super::watch::{SelectedTable, list_tables};
use super::write_safety::{GENERATED_MIN_VERSION, PUBLISH_GENERATED, WriteHazard};
use crate::stream::identifier;

/// Selects the options and the comment of publication `$1`. The options that older versions lack are read
/// through JSON.
const PUBLICATION: &str = "\
    SELECT p.puballtables, p.pubinsert, p.pubupdate, p.pubdelete, \
    coalesce((pg_catalog.to_jsonb(p) ->> 'pubtruncate')::bool, true), \
    pg_catalog.obj_description(p.oid, 'pg_publication'), \
    coalesce((pg_catalog.to_jsonb(p) ->> 'pubviaroot')::bool, false), \
    coalesce(pg_catalog.to_jsonb(p) ->> 'pubgencols' = 's', false) FROM pg_catalog.pg_publication p WHERE p.pubname = $1";

/// The comment that marks a publication which a connector created with only some operations. The connector later adds
/// operations only to publications with this comment.
const LIMITED_COMMENT: &str = "publish is limited by skipped.operations of a Kafka Connect connector";

/// The comment that marks a publication which a connector created for itself, and which may be dropped with its slot.
const PRIVATE_COMMENT: &str = "created by a Kafka Connect connector for the replication slot of the same name";

/// Ends the comment of a publication that connectors keep in step with their tables.
pub(super) const MAINTAINED_COMMENT: &str = "Kafka Connect connectors add and remove its tables";

/// Sets the lock timeout for changing a publication. Such a change waits for maintenance on the tables, such as a
/// vacuum, but does not block readers or writers. The timeout is long because autovacuum yields only to sessions that
/// wait longer than `deadlock_timeout` (one second).
pub(super) const SET_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '10s'";

/// The tables listed in a publication, without their partitions.
const MEMBERS: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_publication_rel r \
    JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid JOIN pg_catalog.pg_class c ON c.oid = r.prrelid \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE p.pubname = $1 ORDER BY 1, 2";

/// The schemas whose tables are all included in a publication.
const SCHEMAS: &str = "\
    SELECT n.nspname::text FROM pg_catalog.pg_publication_namespace s \
    JOIN pg_catalog.pg_publication p ON p.oid = s.pnpubid JOIN pg_catalog.pg_namespace n ON n.oid = s.pnnspid \
    WHERE p.pubname = $1";
/// The first PostgreSQL version that can publish whole schemas.
const SCHEMAS_MIN_VERSION: u32 = 15;

/// Returns a row for each other logical slot of the database that may be read with the publication `$1`. The server
/// does not record that, so only a slot with a publication of its own name is assumed not to be.
const OTHER_READERS: &str = "\
    SELECT FROM pg_catalog.pg_replication_slots s WHERE s.database = current_database() AND s.plugin = 'pgoutput' \
    AND s.slot_name <> $1 AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication p WHERE p.pubname = s.slot_name)";

/// The ordinary tables. Partitions are omitted, because a publication may publish them under the name of their root.
const NON_PARTITION_TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind = 'r' AND NOT c.relispartition AND c.relpersistence = 'p' ORDER BY 1, 2";

/// Partitions that are published under their own names, each preceded by its root table. Follows [`with_published`].
const PARTITIONS: &str = "\
    SELECT rn.nspname::text, r.relname::text, n.nspname::text, c.relname::text \
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    JOIN pg_catalog.pg_class r ON r.oid = pg_catalog.pg_partition_root(c.oid) \
    JOIN pg_catalog.pg_namespace rn ON rn.oid = r.relnamespace \
    WHERE c.oid = ANY(ARRAY(SELECT id FROM published)) AND c.relispartition ORDER BY 1, 2, 3, 4";
/// The first PostgreSQL version with `publish_via_partition_root`.
const VIA_ROOT_MIN_VERSION: u32 = 13;

/// `publication.autocreate.mode`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AutocreateMode {
    /// The setting is absent. Like `Filtered`, but the publication may be empty, and a foreign one is not altered.
    Automatic,
    Disabled,
    AllTables,
    /// Publishes only the captured tables.
    Filtered,
    NoTables,
}

/// The publication settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Publication {
    pub name: String,
    pub autocreate_mode: AutocreateMode,
    /// Whether changes to partitions are published under the root table's name.
    pub via_partition_root: bool,
    /// The operations that the connector needs.
    pub operations: Operations,
    /// `replica.identity.automatic`
    pub sets_identities: bool,
    /// Whether a key is enough as an identity where `FULL` is expensive or impossible.
    pub prefers_keys: bool,
    pub is_named_after_slot: bool,
    /// Whether the connector feeds a copy of the database, which `provide.table.definitions` indicates.
    pub is_for_copy: bool,
    /// Whether it has exactly the selected tables, as with `provide.table.shapes`.
    pub follows_selection: bool,
    /// Whether a new publication includes stored generated columns. Set by [`Publication::as_created`].
    pub has_generated_columns: bool,
}

/// A publication that exists on the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExistingPublication {
    pub has_all_tables: bool,
    pub operations: Operations,
    /// Whether it has the comment [`LIMITED_COMMENT`].
    is_limited: bool,
    /// Whether it has the comment [`PRIVATE_COMMENT`].
    pub is_private: bool,
    /// Whether it has the comment [`MAINTAINED_COMMENT`].
    pub is_maintained: bool,
    /// The tables of its [`insert_only`] publication, if it has one.
    pub insert_only: Option<BTreeSet<TableName>>,
    /// Schemas whose tables are all published.
    schemas: Vec<String>,
    /// The tables that it names.
    pub tables: BTreeSet<TableName>,
    pub is_via_root: bool,
    pub has_generated_columns: bool,
    pub split: SplitPublications,
}

/// Schema and name of a table.
pub(super) type TableName = (String, String);

impl ExistingPublication {
    /// Returns whether the table is a member, directly, through its schema or as a split table.
    pub fn contains(&self, table: &TableName) -> bool {
        self.has_all_tables || self.schemas.contains(&table.0) || self.names(table)
    }

    pub fn names(&self, table: &TableName) -> bool {
        self.tables.contains(table) || self.split.roots.contains(table) || self.has_only_inserts(table)
    }

    pub fn has_only_inserts(&self, table: &TableName) -> bool {
        self.insert_only.as_ref().is_some_and(|tables| tables.contains(table)) && !self.tables.contains(table)
    }

    /// Returns whether the table belongs in the [`insert_only`] publication.
    pub fn takes_only_inserts(&self, table: &SelectedTable) -> bool {
        self.insert_only.is_some() && self.operations.needs_replica_identity() && !table.is_safe()
    }

    pub fn has_schemas(&self) -> bool {
        self.has_all_tables || !self.schemas.is_empty()
    }

    #[cfg(test)]
    pub fn empty(operations: Operations) -> ExistingPublication {
        ExistingPublication {
            has_all_tables: false,
            operations,
            is_limited: false,
            is_private: false,
            is_maintained: false,
            insert_only: None,
            schemas: vec![],
            tables: BTreeSet::new(),
            is_via_root: false,
            has_generated_columns: false,
            split: SplitPublications::default(),
        }
    }
}

/// Reads a row of [`PUBLICATION`].
fn read_operations(row: &tokio_postgres::Row) -> connect_sql::Result<Operations> {
    Ok(Operations([get(row, 1)?, get(row, 2)?, get(row, 3)?, get(row, 4)?]))
}

impl AutocreateMode {
    pub fn from_setting(word: &str) -> Option<AutocreateMode> {
        Some(match word.to_ascii_lowercase().as_str() {
            "disabled" => AutocreateMode::Disabled,
            "all_tables" => AutocreateMode::AllTables,
            "filtered" => AutocreateMode::Filtered,
            "no_tables" => AutocreateMode::NoTables,
            _ => return None,
        })
    }
}

impl Publication {
    #[cfg(test)]
    pub fn named(name: &str, autocreate_mode: AutocreateMode) -> Publication {
        Publication {
            name: name.to_owned(),
            autocreate_mode,
            via_partition_root: false,
            operations: Operations([true, true, true, false]),
            sets_identities: false,
            prefers_keys: false,
            is_named_after_slot: false,
            is_for_copy: false,
            follows_selection: false,
            has_generated_columns: false,
        }
    }

    /// Looks up the publication. Returns `None` if it does not exist.
    pub async fn find(&self, session: &SqlSession) -> connect_sql::Result<Option<ExistingPublication>> {
        let name: &str = &self.name;
        let rows = session.query(PUBLICATION, &[(&name, Type::TEXT)]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let has_schemas = session.version() >= SCHEMAS_MIN_VERSION;
        let schemas = if has_schemas { session.query(SCHEMAS, &[(&name, Type::TEXT)]).await? } else { vec![] };
        let comment = get::<Option<&str>>(row, 5)?.unwrap_or_default();
        let is_maintained = comment.ends_with(MAINTAINED_COMMENT);

        Ok(Some(ExistingPublication {
            has_all_tables: get(row, 0)?,
            operations: read_operations(row)?,
            is_limited: comment.starts_with(LIMITED_COMMENT),
            is_private: comment.starts_with(PRIVATE_COMMENT),
            is_maintained,
            insert_only: if is_maintained { insert_only::find(session, name).await? } else { None },
            schemas: schemas.iter().map(|row| get(row, 0)).collect::<connect_sql::Result<_>>()?,
            tables: members(session, name).await?,
            is_via_root: get(row, 6)?,
            has_generated_columns: get(row, 7)?,
            split: SplitPublications::find(session, name).await?,
        }))
    }

    /// Looks up the operations of the publication, without listing its tables. Returns `None` if it does not exist.
    pub async fn published_operations(&self, session: &SqlSession) -> connect_sql::Result<Option<Operations>> {
        let rows = session.query(PUBLICATION, &[(&self.name, Type::TEXT)]).await?;

        rows.first().map(read_operations).transpose()
    }

    /// Returns whether the settings ask for a publication that belongs to one copy and holds only safe tables.
    pub fn is_dedicated(&self) -> bool {
        self.is_for_copy && self.is_named_after_slot && self.autocreate_mode == AutocreateMode::Filtered
    }

    /// Returns whether the connector puts its tables into this publication, or into a new one.
    pub fn adds_tables(&self, existing: Option<&ExistingPublication>) -> bool {
        match (self.autocreate_mode, existing) {
            (AutocreateMode::Filtered, _) | (AutocreateMode::Automatic, None) => true,
            (AutocreateMode::Automatic | AutocreateMode::AllTables, Some(existing)) => existing.is_maintained,
            (AutocreateMode::AllTables, None) | (AutocreateMode::Disabled | AutocreateMode::NoTables, _) => false,
        }
    }

    /// Returns whether a new publication comes with an [`insert_only`] one. A copy needs all changes of a table.
    pub fn gets_insert_only(&self) -> bool {
        self.adds_tables(None) && !self.is_for_copy
    }

    /// Returns whether the table stays out, and its partitions are published in their own right. A new partition would
    /// otherwise be published before it has a replica identity.
    pub fn leaves_to_partitions(&self, table: &SelectedTable, is_via_root: bool) -> bool {
        !self.is_for_copy && !is_via_root && table.is_partitioned && !table.has_safe_new_partitions()
    }

    /// Returns whether the table is ready to be published, and may then be [split](super::split). Its partitions must
    /// not be published before it.
    pub fn may_split(&self, table: &SelectedTable) -> bool {
        self.is_dedicated() && self.via_partition_root && table.is_partitioned && table.is_owned && table.is_safe()
    }

    /// Returns whether to suggest `--alter-source` for a table without a key.
    pub fn suggests_alter_source(&self) -> bool {
        self.is_dedicated() && !self.sets_identities
    }

    pub async fn may_have_other_readers(&self, session: &SqlSession) -> connect_sql::Result<bool> {
        Ok(!session.query(OTHER_READERS, &[(&self.name, Type::TEXT)]).await?.is_empty())
    }

    /// Returns whether a selected table is missed if it is not published. Otherwise the publication chooses the tables.
    pub fn must_contain(&self, existing: &ExistingPublication, table: &TableName, filter: &TableFilter) -> bool {
        self.adds_tables(Some(existing)) || filter.selects_explicitly(&table.0, &table.1)
    }

    /// Ensures that the publication exists. Only the [watcher](super::watch) adds tables to an existing one.
    pub async fn prepare(&self, session: &SqlSession, filter: &TableFilter) -> Result<()> {
        let existing = self.find(session).await?;
        let mut selected = if self.adds_tables(existing.as_ref()) { list_tables(session, self).await? } else { vec![] };
        selected.retain(|table| filter.includes(&table.name.0, &table.name.1));

        // This rejects settings that do not fit the publication.
        let names: Vec<TableName> = selected.iter().map(|table| table.name.clone()).collect();
        self.statement(existing.as_ref(), &names)?;

        match existing {
            None => {
                let desired = self.as_created(session, filter).await?;
                execute(session, &desired.creation(selected, session.version())?).await?;
            }
            Some(existing) => {
                self.check_operations(session, &existing).await?;
                self.log_unselected_tables(&existing, &names);
            }
        }
        warn_about_missing_signal_table(session, filter).await
    }

    /// Returns the statements that create the publication for the selected tables.
    fn creation(&self, mut tables: Vec<SelectedTable>, version: u32) -> Result<String> {
        // With automatic identities, the tables follow one at a time, because locking all of them could deadlock with a
        // migration. A table that may be split follows too, with its partitions.
        let deferred: HashSet<u32> = tables.iter().filter(|it| self.may_split(it)).map(|it| it.oid).collect();
        let needs_identity = self.operations.needs_replica_identity();

        tables.retain(|table| {
            let is_deferred = needs_identity && table.with_ancestors().any(|oid| deferred.contains(&oid));
            let is_foreign = self.autocreate_mode == AutocreateMode::Automatic && !table.is_owned;

            !(self.sets_identities
                || is_deferred
                || is_foreign
                || self.leaves_to_partitions(table, self.via_partition_root))
        });

        let names = |is_whole: bool| {
            let group = tables.iter().filter(|table| is_whole == (table.is_safe() || !needs_identity));

            Vec::from_iter(group.map(|table| table.name.clone()))
        };

        let whole = names(true);
        let autocreate_mode = if self.adds_tables(None) { AutocreateMode::Automatic } else { self.autocreate_mode };
        let mut statements = Vec::from_iter(Publication { autocreate_mode, ..self.clone() }.statement(None, &whole)?);

        if let Some(comment) = self.comment() {
            statements.push(format!("COMMENT ON PUBLICATION {} IS '{comment}'", identifier(&self.name)));
        }
        if self.gets_insert_only() {
            statements.push(insert_only::create_statements(self, &names(false), version));
        }
        Ok(statements.join("; "))
    }

    fn comment(&self) -> Option<String> {
        let is_limited = !self.operations.has_all_row_changes();
        let origin =
            if is_limited { Some(LIMITED_COMMENT) } else { self.is_named_after_slot.then_some(PRIVATE_COMMENT) };
        let upkeep = (self.adds_tables(None) && !self.is_dedicated()).then_some(MAINTAINED_COMMENT);

        origin.into_iter().chain(upkeep).map(str::to_owned).reduce(|origin, upkeep| format!("{origin}. {upkeep}"))
    }

    /// Returns the publication with the options that it would be created with on this server.
    pub async fn as_created(&self, session: &SqlSession, filter: &TableFilter) -> Result<Publication> {
        let mut desired = Publication { operations: self.operations.supported_by(session.version()), ..self.clone() };
        desired.has_generated_columns = self.is_dedicated() && session.version() >= GENERATED_MIN_VERSION;
        desired.via_partition_root &= session.version() >= VIA_ROOT_MIN_VERSION;

        if filter.has_include_list() && session.version() >= VIA_ROOT_MIN_VERSION {
            let hierarchy = PartitionHierarchy::load(session).await?;
            desired.via_partition_root |= hierarchy.needs_root(|table| filter.selection(&table.schema, &table.name));
        }
        Ok(desired)
    }

    /// Adds any missing operations to the publication if that is allowed, and otherwise logs a warning.
    async fn check_operations(&self, session: &SqlSession, existing: &ExistingPublication) -> Result<()> {
        let Some((missing, statement)) = self.missing_operations(existing, session.version()) else { return Ok(()) };
        if !self.adds_operations_to(existing) {
            tracing::warn!(%missing, remedy = statement, "the publication omits operations that are not skipped");
            return Ok(());
        }

        self.check_added_operations(session, missing).await?;
        execute(session, &statement).await
    }

    /// Returns the needed operations that the publication omits, if any, and the statement that adds them.
    pub fn missing_operations(&self, existing: &ExistingPublication, version: u32) -> Option<(Operations, String)> {
        let missing = Some(self.operations.without(existing.operations)).filter(|missing| !missing.is_empty())?;
        let all_operations = existing.operations.union(missing).supported_by(version);

        Some((missing, format!("ALTER PUBLICATION {} SET (publish = '{all_operations}')", identifier(&self.name))))
    }

    /// Operations are added only to a publication that has [`LIMITED_COMMENT`], and only if autocreation is enabled.
    pub fn adds_operations_to(&self, existing: &ExistingPublication) -> bool {
        existing.is_limited && self.autocreate_mode != AutocreateMode::Disabled
    }

    /// Fails if publishing the `missing` operations would make the server reject them on a table.
    pub async fn check_added_operations(&self, session: &SqlSession, missing: Operations) -> Result<()> {
        let name = &self.name;
        let tables: Vec<TableName> = self.unsafe_tables(session).await?.into_iter().map(|(table, _)| table).collect();

        if missing.needs_replica_identity() && !tables.is_empty() {
            return Err(ConnectError::config(format!(
                "{PUBLICATION_NAME}: {name} does not publish {missing}, and the server would reject these statements \
                 on {} if it did. Give those tables a primary key as their replica identity, or choose another name",
                table_list(&tables)
            ))
            .with_setting(PUBLICATION_NAME));
        }
        Ok(())
    }

    fn log_unselected_tables(&self, existing: &ExistingPublication, desired_tables: &[TableName]) {
        if !self.adds_tables(Some(existing)) {
            return;
        }
        let desired_tables: HashSet<&TableName> = desired_tables.iter().collect();
        let unselected_tables: Vec<TableName> =
            existing.tables.iter().filter(|table| !desired_tables.contains(table)).cloned().collect();
        if !unselected_tables.is_empty() {
            let remedy = format!(
                "ALTER PUBLICATION {} DROP TABLE {}",
                identifier(&self.name),
                only_table_list(&unselected_tables)
            );
            tracing::info!(remedy, "the publication has unselected tables; remove them if no other client needs them");
        }
    }

    /// Returns the published tables and partitions on which the server rejects updates and deletes, if the publication
    /// has those operations.
    pub async fn unsafe_tables(&self, session: &SqlSession) -> connect_sql::Result<Vec<(TableName, WriteHazard)>> {
        let tables = list_tables(session, self).await?;
        let published = tables.into_iter().filter(SelectedTable::stores_published_rows);

        Ok(published.filter(|table| !is_own_table(&table.name.1)).filter_map(|table| table.hazard).collect())
    }

    /// Warns about published tables on which the server rejects updates and deletes. That breaks unrelated applications
    /// even after the connector is removed.
    pub async fn warn_about_unsafe_tables(&self, session: &SqlSession) -> Result<()> {
        if !self.find(session).await?.is_some_and(|existing| existing.operations.needs_replica_identity()) {
            return Ok(());
        }

        let name: &str = &self.name;
        let mut keyless = vec![];
        for (table, hazard) in self.unsafe_tables(session).await? {
            if hazard == WriteHazard::NoIdentity {
                keyless.push(table);
            } else {
                let remedy = hazard.statement(&table, name);
                tracing::warn!(table = table_list(&[table]), remedy, "{}", hazard.problem(TableState::Streaming));
            }
        }

        if !keyless.is_empty() {
            tracing::warn!(
                tables = table_list(&keyless),
                publication = name,
                "the server rejects UPDATE and DELETE on published tables without a primary key. Add a primary key, \
                 set REPLICA IDENTITY FULL, or remove them from the publication"
            );
        }
        Ok(())
    }

    /// Checks for listed tables that are published under the names of their partitions, which the table filters may not
    /// match.
    pub async fn check_partition_names(&self, session: &SqlSession, filter: &TableFilter) -> Result<()> {
        if !filter.has_include_list() || session.version() < VIA_ROOT_MIN_VERSION {
            return Ok(());
        }
        let name: &str = &self.name;
        let query = format!("{} {PARTITIONS}", with_published(session.version()));
        let partitions = session.query(&query, &[(&name, Type::TEXT)]).await?;
        let pair = |row: &Row| Ok(((get(row, 0)?, get(row, 1)?), (get(row, 2)?, get(row, 3)?)));
        let partitions = partitions.iter().map(pair).collect::<connect_sql::Result<Vec<(TableName, TableName)>>>()?;
        let uncaptured = with_excluded_partitions(&partitions, filter);
        if !uncaptured.is_empty() {
            let tables = table_list(&uncaptured);
            let remedy = format!("ALTER PUBLICATION {} SET (publish_via_partition_root)", identifier(name));
            let fully_uncaptured_tables = fully_uncaptured(&uncaptured, &partitions, filter);
            if !fully_uncaptured_tables.is_empty() {
                return Err(ConnectError::config(format!(
                    "{PUBLICATION_NAME}: {name} publishes {} under the names of its partitions, none of which is \
                     selected, so nothing would be captured. Add the partitions to table.include.list, or run: \
                     {remedy}",
                    table_list(&fully_uncaptured_tables)
                ))
                .with_setting(PUBLICATION_NAME));
            }
            tracing::warn!(
                tables,
                remedy,
                "these tables are published under partition names that the table filters exclude; changes to those \
                 partitions are not captured"
            );
        }
        Ok(())
    }

    /// Returns the SQL that creates or extends the publication, if any is needed.
    pub fn statement(
        &self,
        existing: Option<&ExistingPublication>,
        desired_tables: &[TableName],
    ) -> Result<Option<String>> {
        let name = identifier(&self.name);
        let options = self.options();
        let reject = |setting: &str, reason: String| {
            Err(ConnectError::config(format!("{setting}: {reason}")).with_setting(setting))
        };
        match (self.autocreate_mode, existing) {
            (AutocreateMode::Disabled, None) => {
                let remedy = format!("Create it with CREATE PUBLICATION, or change {PUBLICATION_AUTOCREATE_MODE}");
                reject(PUBLICATION_NAME, format!("the publication {name} does not exist. {remedy}"))
            }
            (AutocreateMode::AllTables, None) => Ok(Some(format!("CREATE PUBLICATION {name} FOR ALL TABLES{options}"))),
            (AutocreateMode::NoTables, None) => Ok(Some(format!("CREATE PUBLICATION {name}{options}"))),
            // A connector may read only messages, or be older than its tables.
            (AutocreateMode::Automatic, None) if desired_tables.is_empty() => {
                Ok(Some(format!("CREATE PUBLICATION {name}{options}")))
            }
            (AutocreateMode::Filtered, _) if desired_tables.is_empty() => {
                let remedy = "An entry must match SCHEMA.TABLE, such as public.orders";
                reject(TABLE_INCLUDE_LIST, format!("the table filters match no table that can be published. {remedy}"))
            }
            (AutocreateMode::Filtered | AutocreateMode::Automatic, None) => {
                Ok(Some(format!("CREATE PUBLICATION {name} FOR TABLE {}{options}", only_table_list(desired_tables))))
            }
            (AutocreateMode::Filtered, Some(ExistingPublication { has_all_tables: true, .. })) => reject(
                PUBLICATION_AUTOCREATE_MODE,
                format!("the publication {name} already exists FOR ALL TABLES. Drop it, or set this to all_tables"),
            ),
            // Only the watcher removes tables, and only from the connector's own publication.
            (_, Some(existing)) if self.adds_tables(Some(existing)) => {
                let missing: Vec<TableName> =
                    desired_tables.iter().filter(|table| !existing.contains(table)).cloned().collect();
                Ok((!missing.is_empty())
                    .then(|| format!("ALTER PUBLICATION {name} ADD TABLE {}", only_table_list(&missing))))
            }
            (_, Some(_)) => Ok(None),
        }
    }

    /// Returns the SQL that follows the table list in `CREATE PUBLICATION`. Publishing truncations is harmless, so the
    /// `publish` option is omitted if only truncations are skipped.
    fn options(&self) -> String {
        let is_limited = !self.operations.has_all_row_changes();
        let publish = format!("publish = '{}'", self.operations);

        let mut options = vec![];
        options.extend(is_limited.then_some(publish.as_str()));
        options.extend(self.via_partition_root.then_some("publish_via_partition_root = true"));
        options.extend(self.has_generated_columns.then_some(PUBLISH_GENERATED));

        let mut sql = if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) };
        if is_limited {
            sql += &format!("; COMMENT ON PUBLICATION {} IS '{LIMITED_COMMENT}'", identifier(&self.name));
        }
        sql
    }
}

async fn warn_about_missing_signal_table(session: &SqlSession, filter: &TableFilter) -> Result<()> {
    if let Some(table @ (schema, name)) = filter.signal_table()
        && !table_names(&session.query(NON_PARTITION_TABLES, &[]).await?)?.contains(table)
    {
        tracing::warn!(schema, name, "the signal table does not exist; create it and restart the connector");
    }
    Ok(())
}

async fn execute(session: &SqlSession, statement: &str) -> Result<()> {
    tracing::info!(statement, "creating or altering the publication");
    session.execute(&format!("{SET_LOCK_TIMEOUT}; {statement}")).await.map_err(|error| {
        // A duplicate object or a unique violation means that another connector made the same change at the same time.
        let is_race = matches!(error.reason(), ErrorReason::AlreadyExists | ErrorReason::Data);
        let error = error.with_context(format_args!("{statement} (see {PUBLICATION_AUTOCREATE_MODE})"));
        if is_race { ConnectError::retriable(error.to_string()) } else { error.into() }
    })
}

/// Returns the listed tables in `uncaptured` that have no selected partition.
fn fully_uncaptured(
    uncaptured: &[TableName],
    partitions: &[(TableName, TableName)],
    filter: &TableFilter,
) -> Vec<TableName> {
    let selected = partitions.iter().filter(|(_, partition)| filter.includes(&partition.0, &partition.1));
    let partly_read: HashSet<&TableName> = selected.map(|(table, _)| table).collect();
    let is_listed = |table: &TableName| filter.selection(&table.0, &table.1) == TableSelection::Listed;
    uncaptured.iter().filter(|table| is_listed(table) && !partly_read.contains(table)).cloned().collect()
}

/// Formats a table list with `ONLY` before each name. This excludes inheritance children, which may already be in the
/// publication or may lack a key.
pub(super) fn only_table_list(tables: &[TableName]) -> String {
    let tables: Vec<String> = tables.chunks(1).map(|table| format!("ONLY {}", table_list(table))).collect();
    tables.join(", ")
}

/// Returns the listed root tables that have a partition which the filter excludes. `partitions` holds (root, partition)
/// pairs.
fn with_excluded_partitions(partitions: &[(TableName, TableName)], filter: &TableFilter) -> Vec<TableName> {
    let is_uncaptured = |(table, part): &&(TableName, TableName)| {
        filter.selects_explicitly(&table.0, &table.1) && !filter.includes(&part.0, &part.1)
    };
    let tables: BTreeSet<&TableName> = partitions.iter().filter(is_uncaptured).map(|(table, _)| table).collect();
    tables.into_iter().cloned().collect()
}

/// Returns the tables that a publication names.
pub(super) async fn members(session: &SqlSession, publication: &str) -> connect_sql::Result<BTreeSet<TableName>> {
    Ok(table_names(&session.query(MEMBERS, &[(&publication, Type::TEXT)]).await?)?.into_iter().collect())
}

pub(super) fn table_names(rows: &[Row]) -> connect_sql::Result<Vec<TableName>> {
    rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?))).collect()
}

/// Formats a comma-separated list of quoted table names.
pub(super) fn table_list(tables: &[TableName]) -> String {
    let quoted = tables.iter().map(|(schema, name)| format!("{}.{}", identifier(schema), identifier(name)));
    quoted.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(
        autocreate_mode: AutocreateMode,
        existing: Option<ExistingPublication>,
        desired_tables: &[TableName],
    ) -> Result<Option<String>> {
        let publication = Publication::named("shop", autocreate_mode);
        publication.statement(existing.as_ref(), desired_tables)
    }

    fn orders() -> Vec<TableName> {
        vec![("public".to_owned(), "or\"ders".to_owned())]
    }

    #[test]
    fn missing_publication_is_created() {
        for (autocreate_mode, expected) in [
            (AutocreateMode::AllTables, "CREATE PUBLICATION \"shop\" FOR ALL TABLES"),
            (AutocreateMode::NoTables, "CREATE PUBLICATION \"shop\""),
            (AutocreateMode::Filtered, "CREATE PUBLICATION \"shop\" FOR TABLE ONLY \"public\".\"or\"\"ders\""),
        ] {
            assert_eq!(statement(autocreate_mode, None, &orders()).unwrap().as_deref(), Some(expected));
        }
        assert!(statement(AutocreateMode::Disabled, None, &[]).unwrap_err().message().starts_with(PUBLICATION_NAME));
        assert!(statement(AutocreateMode::Filtered, None, &[]).unwrap_err().message().starts_with(TABLE_INCLUDE_LIST));
    }

    /// Without this check, the changes to such tables would be dropped silently.
    #[test]
    fn detects_tables_published_as_excluded_partitions() {
        let named = |name: &str| ("public".to_owned(), name.to_owned());
        let partitions = [("orders", "orders_1"), ("orders", "orders_2"), ("users", "users_1")];
        let partitions = partitions.map(|(table, part)| (named(table), named(part)));
        let uncaptured =
            |list: &str| with_excluded_partitions(&partitions, &TableFilter::from_include_list(list).unwrap());
        assert_eq!(uncaptured("public.orders"), [named("orders")]);
        assert!(uncaptured("public.orders.*").is_empty(), "the filter also matches the partitions");
    }

    #[test]
    fn existing_publication_is_reused() {
        let existing = |has_all_tables, tables: Vec<TableName>| {
            Some(ExistingPublication {
                has_all_tables,
                tables: tables.into_iter().collect(),
                ..ExistingPublication::empty(Operations([true; 4]))
            })
        };
        for autocreate_mode in
            [AutocreateMode::Disabled, AutocreateMode::AllTables, AutocreateMode::NoTables, AutocreateMode::Filtered]
        {
            assert_eq!(
                statement(autocreate_mode, existing(false, orders()), &orders()).unwrap(),
                None,
                "{autocreate_mode:?}"
            );
        }
        let changed = statement(AutocreateMode::Filtered, existing(false, vec![("a".into(), "b".into())]), &orders())
            .unwrap()
            .unwrap();
        assert!(changed.starts_with("ALTER PUBLICATION \"shop\" ADD TABLE ONLY \"public\""), "{changed}");
        assert!(statement(AutocreateMode::Filtered, existing(true, vec![]), &orders()).is_err());
    }

    /// Other clients may use the publication too.
    #[test]
    fn existing_publication_keeps_its_schemas() {
        for (schema, tables, changed) in [
            ("public", vec![], None),
            ("sales", orders(), None),
            ("sales", vec![], Some("ALTER PUBLICATION \"shop\" ADD TABLE ONLY \"public\".\"or\"\"ders\"")),
        ] {
            let (schemas, tables) = (vec![schema.to_owned()], tables.into_iter().collect());
            let existing = ExistingPublication { schemas, tables, ..ExistingPublication::empty(Operations([true; 4])) };
            let statement = statement(AutocreateMode::Filtered, Some(existing), &orders()).unwrap();
            assert_eq!(statement.as_deref(), changed, "{schema}");
        }
    }

    fn table(name: &str, is_safe: bool) -> SelectedTable {
        let name = ("public".to_owned(), name.to_owned());
        let mut table = SelectedTable::default();

        table.hazard = (!is_safe).then(|| (name.clone(), WriteHazard::NoIdentity));
        (table.name, table.is_owned) = (name, true);
        table
    }

    #[test]
    fn table_without_an_identity_has_only_its_inserts_published() {
        for mode in [AutocreateMode::Automatic, AutocreateMode::Filtered] {
            let publication = Publication::named("shop", mode);
            let sql = publication.creation(vec![table("orders", true), table("log", false)], 17).unwrap();

            assert!(sql.starts_with(r#"CREATE PUBLICATION "shop" FOR TABLE ONLY "public"."orders";"#), "{sql}");
            let inserts = r#""shop-inserts" FOR TABLE ONLY "public"."log" WITH (publish = 'insert, truncate')"#;
            assert!(sql.ends_with(inserts), "{sql}");

            let copy = Publication { is_for_copy: true, ..publication };
            assert!(!copy.creation(vec![table("log", false)], 17).unwrap().contains("log"));
        }
    }

    #[test]
    fn default_mode_alters_only_a_publication_that_connectors_maintain() {
        for (has_all_tables, is_maintained) in [(true, false), (false, false), (false, true)] {
            let empty = ExistingPublication::empty(Operations([true; 4]));
            let existing = ExistingPublication { has_all_tables, is_maintained, ..empty };

            assert_eq!(
                statement(AutocreateMode::Automatic, Some(existing), &orders()).unwrap().is_some(),
                is_maintained
            );
        }
    }
}
