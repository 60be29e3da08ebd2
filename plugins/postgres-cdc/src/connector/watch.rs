//! Monitors the publication while the task streams.
//!
//! The server sends nothing for a table or an operation that is not published, and reports no error. The task therefore
//! fails if a table or operation that it captures is removed, except that a copy continues with its other tables. In
//! `filtered` mode it also publishes new tables that match its filters.
//!
//! The existing rows of a newly published table are read by the [backfill](super::backfill). The table is first
//! recorded in the offset, and published only once that offset is committed. Otherwise, a crash could leave the table
//! published with no record that its backfill is still due.

use std::collections::{HashMap, HashSet};
use std::iter::successors;
use std::time::Duration;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{ConnectError, Result};
use connect_jdbc::ErrorReason;
use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::definition::TABLE_EXCLUDE_LIST;
use super::filter::TableFilter;
use super::identity::{Identity, IdentitySetter, LOCK_TIMEOUT_MS, needed_changes};
use super::incremental::qualified;
use super::membership::with_published;
use super::operations::Operations;
use super::publication::{AutocreateMode, ExistingPublication, Publication, TableName, table_list};
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::split::publications::{self, Availability, roots_name};
use super::split::{self, NewPartitions, Splitter, Writers, can_split};
use super::startup::SourceOpener;
use super::write_safety::{IdentityFacts, MANAGED_REMEDY, WriteHazard};
use crate::stream::identifier;

/// The check interval is `status.update.interval.ms`, clamped to these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// With a huge catalog, the interval grows to this multiple of the time that a check takes.
const INTERVAL_PER_CHECK_DURATION: u32 = 20;

/// A table that the configuration can select.
#[derive(Debug, Clone, Default)]
pub(super) struct SelectedTable {
    pub oid: u32,
    pub name: TableName,
    pub is_partition: bool,
    pub is_published: bool,
    pub is_partitioned: bool,
    pub identity: IdentityFacts,
    pub current_identity: Identity,
    /// The identity that would use its key. Loaded only for `replica.identity.automatic`.
    pub key_identity: Option<Identity>,
    pub is_in_extension: bool,
    /// The transaction that has last changed its row in `pg_class`.
    pub version: i64,
    pub is_owned: bool,
    /// Whether this is a partition whose changes are published under the name of a table above it.
    has_published_ancestor: bool,
    has_published_partition: bool,
    /// The partitioned tables above it.
    ancestors: Vec<u32>,
    /// The tables below it, at any depth.
    pub partitions: Vec<u32>,
    /// Whether the user cannot publish one of its partitions.
    pub has_unowned_partition: bool,
    /// Whether it is a [split](super::split) table, or a partition of one whose changes the server does not send.
    pub is_withheld: bool,
    /// Whether the publication of the partitions of split tables names it.
    pub is_in_parts: bool,
    /// Whether its present replica identity lets a copy follow its changes.
    pub has_usable_key: bool,
    /// Whether the publication has a column list or a row filter for it.
    pub is_restricted: bool,
    /// The table itself or one of its partitions, if that is not safe to publish. A split table is judged by itself.
    pub hazard: Option<(TableName, WriteHazard)>,
}

impl SelectedTable {
    /// Returns the name as the filters see it.
    pub fn qualified_name(&self) -> String {
        format!("{}.{}", self.name.0, self.name.1)
    }

    pub fn is_safe(&self) -> bool {
        self.hazard.is_none()
    }

    pub fn stores_published_rows(&self) -> bool {
        !self.is_partitioned && !self.is_withheld && (self.is_published || self.has_published_ancestor)
    }

    pub fn is_split(&self) -> bool {
        self.is_partitioned && self.is_withheld
    }

    /// Returns its OID, and the OIDs of the partitioned tables above it.
    pub fn with_ancestors(&self) -> impl Iterator<Item = u32> {
        self.ancestors.iter().copied().chain([self.oid])
    }

    pub fn is_missing_from(&self, publication: &ExistingPublication) -> bool {
        !self.is_published && !self.has_published_ancestor && !publication.contains(&self.name)
    }

    /// Returns why the table must not be published: the server would then reject its updates and deletes.
    fn identity_problem(&self, publication: &Publication, existing: &ExistingPublication) -> Option<TableStatus> {
        let (part, hazard) = self.hazard.as_ref().filter(|_| existing.operations.needs_replica_identity())?;

        let mut status = hazard.status(TableState::NotCaptured, part, &publication.name);
        if *hazard == WriteHazard::NoIdentity && publication.suggests_managed() {
            status.problem = status.problem.map(|problem| format!("{problem}. {MANAGED_REMEDY}"));
        }
        Some(status)
    }

    fn add_statement(&self, publication: &Publication) -> String {
        format!("ALTER PUBLICATION {} ADD TABLE ONLY {}", identifier(&publication.name), qualified(&self.name))
    }

    fn not_captured(&self, publication: &Publication, reason: &str) -> TableStatus {
        let status = TableStatus::new(TableState::NotCaptured).with_problem(format!("it is not captured: {reason}"));

        status.with_statement(self.add_statement(publication))
    }

    /// Returns why the connector cannot publish the table.
    fn obstacle(&self, opener: &SourceOpener, existing: &ExistingPublication) -> Option<TableStatus> {
        let publication = &opener.settings.publication;

        if let Some(name) = opener.excluded_as(self) {
            let problem = format!(
                "it is not captured, because {TABLE_EXCLUDE_LIST} has its former name {name}. Change that entry to the \
                 new name, or remove it to copy the table"
            );
            return Some(
                TableStatus::new(TableState::NotCaptured).with_problem(problem).with_setting(TABLE_EXCLUDE_LIST),
            );
        }

        let foreign = || (!self.is_owned).then(|| self.not_captured(publication, "only its owner can publish it"));

        self.identity_problem(publication, existing).or_else(foreign)
    }

    /// Returns why the connector cannot publish this partition of a split table.
    fn partition_obstacle(&self, publication: &Publication, existing: &ExistingPublication) -> Option<TableStatus> {
        let problem = "it is not captured: only its owner can publish it. Give it the owner of its table";
        let foreign = || (!self.is_owned).then(|| TableStatus::new(TableState::NotCaptured).with_problem(problem));

        self.identity_problem(publication, existing).or_else(foreign)
    }

    /// `root` is the highest table above it, whose key its events have.
    fn is_identity_usable(&self, root: Option<&SelectedTable>) -> bool {
        let has_primary_key = |table: &SelectedTable| table.key_identity == Some(Identity::Default);

        self.identity.hazard().is_none()
            && match (&self.current_identity, root) {
                (Identity::Full, _) => true,
                (Identity::Default, root) => root.is_none_or(has_primary_key),
                (_, root) => root.is_none() && !has_primary_key(self),
            }
    }
}

/// The result of a check.
pub(super) struct PublicationState {
    pub operations: Operations,
    /// The selected tables whose changes the server does not send.
    pub unpublished: Vec<(TableName, TableStatus)>,
    /// The status of each published table that lacks its automatic replica identity or a partition, by OID.
    pub incomplete: HashMap<u32, TableStatus>,
    pub new_partitions: NewPartitions,
    pub splitting: Availability,
    /// The new tables whose existing rows are still to be read, as `schema.table`.
    pub backfill: Vec<String>,
}

/// The tables that wait for their automatic replica identity or for a partition's, by OID.
#[derive(Default)]
struct AwaitedIdentities {
    /// The status of those that cannot be published without it.
    required: HashMap<u32, TableStatus>,
    /// The status of those for which the wait is a problem, even if they are published.
    problems: HashMap<u32, TableStatus>,
}

/// What a check has loaded, for the tables that it publishes.
struct Findings<'a> {
    existing: &'a ExistingPublication,
    selected: &'a [SelectedTable],
    required_identities: &'a HashMap<u32, TableStatus>,
    committed_backfill: &'a [String],
}

/// Detects changes to the publication. Keeps the result of the last check across reconnects.
#[derive(Default)]
pub(super) struct PublicationWatcher {
    interval: Duration,
    next_check_at: Option<Instant>,
    operations: Option<Operations>,
    had_all_tables: bool,
    /// The tables that were published at the last check. Partitions are not tracked, because they legitimately leave a
    /// publication when they are detached.
    published: HashSet<(u32, TableName)>,
    /// Selected tables that were found unpublished, so their rows must be read once they are published.
    awaiting_backfill: HashSet<u32>,
    /// The tables that had a column list or a row filter when they were last published.
    restricted: HashSet<u32>,
    /// The tables that an administrator has removed. Only a managed copy publishes them again before a restart.
    removed: HashSet<u32>,
    identities: IdentitySetter,
    splitter: Splitter,
}

impl PublicationWatcher {
    pub fn new(status_interval: Duration) -> PublicationWatcher {
        PublicationWatcher {
            interval: status_interval.clamp(INTERVAL_MIN, INTERVAL_MAX),
            ..PublicationWatcher::default()
        }
    }

    /// An urgent check is due as if the interval were the minimum.
    pub fn is_due(&self, is_urgent: bool) -> bool {
        let advance = if is_urgent { self.interval.saturating_sub(INTERVAL_MIN) } else { Duration::ZERO };

        self.next_check_at.is_none_or(|due| Instant::now() + advance >= due)
    }

    pub fn time_to_next_check(&self) -> Duration {
        self.next_check_at.map_or(Duration::ZERO, |due| due.saturating_duration_since(Instant::now()))
    }

    pub fn check_at_once(&mut self) {
        self.next_check_at = None;
    }

    /// Schedules the check after the one that began at `start`.
    pub fn schedule_next_check(&mut self, start: Instant) {
        self.next_check_at = Some(Instant::now() + self.interval.max(start.elapsed() * INTERVAL_PER_CHECK_DURATION));
    }

    /// Checks the publication. `committed_backfill` holds the backfill tables of the committed offset.
    /// `reads_split_tables` says whether the stream names their publications. Returns `None` if the check is postponed.
    pub async fn check(
        &mut self,
        session: &SqlSession,
        opener: &SourceOpener,
        committed_backfill: &[String],
        reads_split_tables: bool,
    ) -> Result<Option<PublicationState>> {
        let ConnectorSettings { publication, tables: filter, .. } = &opener.settings;

        let start = Instant::now();
        let loaded = load(session, publication).await;
        self.schedule_next_check(start);
        let Some(loaded) = self.or_postpone(loaded, publication)? else { return Ok(None) };
        let (existing, mut all_tables) =
            loaded.ok_or_else(|| publication_changed_error(publication, "it was dropped"))?;

        // The check continues after a change, because an application may create tables faster than it can be repeated.
        let has_altered = set_identities(&mut self.identities, session, opener, Some(&existing), &all_tables).await?;
        if has_altered {
            let Some(tables) = self.or_postpone(list_tables(session, publication).await, publication)? else {
                return Ok(None);
            };
            all_tables = tables;
        }
        let awaited = awaited_identities(&self.identities, opener, &existing, &all_tables);

        if existing.has_all_tables {
            all_tables.clear();
        }

        let splitting =
            self.splitter.update(session, &opener.settings, &existing, &all_tables, reads_split_tables).await;
        let Some(splitting) = self.or_postpone(splitting, publication)? else { return Ok(None) };

        split::report_whole_tables(opener.ledger.health(), &opener.settings, &all_tables);

        let (new_partitions, mut incomplete) = split::new_partitions(&all_tables, |partition| {
            let awaited = awaited.required.get(&partition.oid).cloned();
            awaited.or_else(|| partition.partition_obstacle(publication, &existing))
        });
        for (oid, status) in awaited.problems {
            incomplete.entry(oid).or_insert(status);
        }
        if !publication.is_named_after_slot {
            let split_tables = all_tables.iter().filter(|table| table.is_split());
            incomplete.extend(split_tables.map(|table| (table.oid, split_for_another_slot())));
        }

        for table in all_tables.iter().filter(|table| table.is_published) {
            self.removed.remove(&table.oid);

            if table.is_restricted {
                self.restricted.insert(table.oid);
            } else {
                self.restricted.remove(&table.oid);
            }
        }

        let (tables, mut unselected): (Vec<SelectedTable>, Vec<SelectedTable>) =
            all_tables.into_iter().partition(|table| filter.includes(&table.name.0, &table.name.1));
        self.compare(publication, filter, &existing, &tables)?;

        let above_selected: HashSet<u32> = tables.iter().flat_map(|table| &table.ancestors).copied().collect();
        unselected.retain(|table| {
            if !table.is_safe() {
                return true;
            }
            if !above_selected.contains(&table.oid) {
                return publication.is_managed;
            }

            // Without an excluded table, its partitions would be sent under their own names, which the filter accepts.
            let is_excluded = !filter.has_include_list() || filter.excluded_tables().is_match(&table.qualified_name());
            !is_excluded
        });

        // An unsafe table that has appeared since the identities were set gets its own at the next check.
        let is_unattempted = |table: &SelectedTable| {
            has_altered && awaited.required.get(&table.oid).is_some_and(|status| status.problem.is_none())
        };
        let settled: Vec<&SelectedTable> = tables.iter().filter(|table| !is_unattempted(table)).collect();

        if self.unpublish(session, publication, &existing, &settled, &unselected).await {
            self.next_check_at = None;
            return Ok(None);
        }

        let mut state = PublicationState {
            operations: existing.operations,
            unpublished: vec![],
            incomplete,
            new_partitions,
            splitting,
            backfill: vec![],
        };
        let findings = Findings {
            existing: &existing,
            selected: &tables,
            required_identities: &awaited.required,
            committed_backfill,
        };

        self.publish_missing(session, opener, findings, &mut state).await;
        Ok(Some(state))
    }

    /// Returns `None` after an error that the next check may not have.
    fn or_postpone<T>(&mut self, result: connect_jdbc::Result<T>, publication: &Publication) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.reason() == ErrorReason::Unreachable => {
                self.next_check_at = None;
                Err(error.into())
            }
            Err(error) => {
                tracing::warn!(%error, publication = publication.name, "cannot check the publication; will retry");
                Ok(None)
            }
        }
    }

    /// Publishes the missing tables that are ready, and adds the others to `state`.
    async fn publish_missing(
        &mut self,
        session: &SqlSession,
        opener: &SourceOpener,
        findings: Findings<'_>,
        state: &mut PublicationState,
    ) {
        let Findings { existing, selected, required_identities, committed_backfill } = findings;
        let publication = &opener.settings.publication;
        let committed_backfill: HashSet<&String> = committed_backfill.iter().collect();

        for table in wanted_members(&opener.settings, selected) {
            let is_missing = table.is_missing_from(existing);

            if publication.autocreate_mode != AutocreateMode::Filtered {
                if is_missing && !table.has_published_partition {
                    let absent = || table.not_captured(publication, "the publication does not contain it");
                    state.unpublished.push((
                        table.name.clone(),
                        table.identity_problem(publication, existing).unwrap_or_else(absent),
                    ));
                }
                continue;
            }
            if !is_missing && !self.awaiting_backfill.contains(&table.oid) {
                continue;
            }

            let name = table.qualified_name();
            let awaited = required_identities.get(&table.oid).cloned();
            let status = match awaited.or_else(|| table.obstacle(opener, existing)) {
                _ if !is_missing => None,
                None if publication.is_for_copy && self.is_restricted(table) => {
                    let problem = "it is not captured, because it had a column list or a row filter when it left the \
                                   publication. Add it again or exclude it: a restart publishes the whole table";
                    Some(TableStatus::new(TableState::NotCaptured).with_problem(problem))
                }
                None if !publication.is_managed && table.with_ancestors().any(|oid| self.removed.contains(&oid)) => {
                    let reason =
                        "it was removed from the publication. Add it again or exclude it: a restart publishes it";
                    Some(table.not_captured(publication, reason))
                }
                None if committed_backfill.contains(&name) => {
                    publish(session, &opener.settings, existing, table, state.splitting).await
                }
                None => Some(TableStatus::new(TableState::Pending)),
                obstacle => obstacle,
            };

            state.backfill.push(name);
            if let Some(status) = status {
                self.awaiting_backfill.insert(table.oid);
                state.unpublished.push((table.name.clone(), status));
            } else {
                self.awaiting_backfill.remove(&table.oid);
            }
        }
    }

    fn is_restricted(&self, table: &SelectedTable) -> bool {
        table.with_ancestors().any(|oid| self.restricted.contains(&oid))
    }

    /// Removes the unsafe tables from the connector's own publication, and the `unselected` tables of a copy.
    /// Returns whether any was removed.
    async fn unpublish(
        &mut self,
        session: &SqlSession,
        publication: &Publication,
        existing: &ExistingPublication,
        selected: &[&SelectedTable],
        unselected: &[SelectedTable],
    ) -> bool {
        if !(publication.skips_keyless_tables && publication.is_named_after_slot && existing.is_private) {
            return false;
        }

        let is_member = |table: &&SelectedTable| existing.names(&table.name);
        let mut unwanted: Vec<&SelectedTable> =
            unselected.iter().filter(|table| publication.is_dedicated() && is_member(table)).collect();

        // Another reader keeps a table for as long as that does the application no harm.
        if !unwanted.is_empty() && publication.may_have_other_readers(session).await.unwrap_or(true) {
            unwanted.retain(|table| !table.is_safe());
        }
        unwanted.extend(selected.iter().copied().filter(is_member).filter(|table| !table.is_safe()));

        // The table would return without the column list or row filter that an administrator has given it.
        unwanted.retain(|table| match table.hazard {
            None => !table.is_restricted,
            Some((_, hazard)) => !matches!(hazard, WriteHazard::ColumnList | WriteHazard::RowFilter),
        });

        let mut has_removed = false;

        for table in unwanted {
            let cause = table.hazard.as_ref().map_or("it is not selected", |(_, hazard)| hazard.cause());
            let is_in_main = existing.tables.contains(&table.name);
            let owner = if is_in_main { publication.name.clone() } else { roots_name(&publication.name) };
            let statement =
                format!("ALTER PUBLICATION {} DROP TABLE ONLY {}", identifier(&owner), qualified(&table.name));

            if let Err(error) = session.execute(&statement).await {
                tracing::debug!(%error, statement, cause, "cannot unpublish a table; will retry");
                continue;
            }

            tracing::warn!(statement, cause, "unpublished a table");
            self.published.remove(&(table.oid, table.name.clone()));
            has_removed = true;
        }

        has_removed
    }

    /// Fails if a required operation or table has been removed from the publication.
    fn compare(
        &mut self,
        publication: &Publication,
        filter: &TableFilter,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
    ) -> Result<()> {
        let previous_operations = self.operations.replace(existing.operations).unwrap_or(existing.operations);
        // The needed operations that are missing now, except those that were already missing at the last check.
        let removed_operations = publication
            .operations
            .without(existing.operations)
            .without(publication.operations.without(previous_operations));
        if !removed_operations.is_empty() {
            return Err(publication_changed_error(
                publication,
                &format!("it no longer publishes {removed_operations}"),
            ));
        }
        let was_published =
            |table: &SelectedTable| self.had_all_tables || self.published.contains(&(table.oid, table.name.clone()));
        let removed: Vec<&SelectedTable> =
            tables.iter().filter(|table| !table.is_published && !table.is_partition && was_published(table)).collect();
        self.removed.extend(removed.iter().map(|table| table.oid));

        let is_required = |name: &TableName| !publication.is_for_copy && publication.must_contain(name, filter);
        let (required, others): (Vec<TableName>, Vec<TableName>) =
            removed.iter().map(|table| table.name.clone()).partition(is_required);
        if !required.is_empty() {
            return Err(publication_changed_error(
                publication,
                &format!("it no longer contains {}", table_list(&required)),
            ));
        }
        if !others.is_empty() {
            tracing::warn!(
                tables = table_list(&others),
                "tables were removed from the publication and are not captured"
            );
        }
        let published = tables.iter().filter(|table| table.is_published && !table.is_partition);
        self.published = published.map(|table| (table.oid, table.name.clone())).collect();
        self.had_all_tables = existing.has_all_tables;
        Ok(())
    }
}

/// Sets the automatic replica identities. Returns whether tables were altered, and so must be listed again.
async fn set_identities(
    setter: &mut IdentitySetter,
    session: &SqlSession,
    opener: &SourceOpener,
    existing: Option<&ExistingPublication>,
    tables: &[SelectedTable],
) -> Result<bool> {
    let mut changes = needed_changes(&opener.settings, existing, tables);
    changes.retain(|change| opener.excluded_as(change.table).is_none());

    setter.apply(session, &opener.ledger.reporter(), &changes).await
}

fn awaited_identities(
    setter: &IdentitySetter,
    opener: &SourceOpener,
    existing: &ExistingPublication,
    tables: &[SelectedTable],
) -> AwaitedIdentities {
    let changes = needed_changes(&opener.settings, Some(existing), tables);
    let mut awaited = AwaitedIdentities::default();

    for change in changes.iter().filter(|change| opener.excluded_as(change.table).is_none()) {
        let status = setter.status(change);

        for oid in change.table.with_ancestors() {
            if status.problem.is_some() {
                let mut published = status.clone();
                published.state = TableState::Streaming;
                awaited.problems.insert(oid, published);
            }
            if !change.can_wait() && (status.problem.is_some() || !awaited.required.contains_key(&oid)) {
                awaited.required.insert(oid, status.clone());
            }
        }
    }
    awaited
}

fn split_for_another_slot() -> TableStatus {
    let problem = "its changes are not captured, because the publication belongs to a copy with another slot. Give \
                   this connector its own publication.name";

    TableStatus::new(TableState::NotCaptured).with_problem(problem).with_setting("publication.name")
}

/// Makes one attempt at the automatic replica identities when a task starts. The watcher retries the rest.
pub(super) async fn set_first_identities(session: &SqlSession, opener: &SourceOpener) -> Result<()> {
    let publication = &opener.settings.publication;
    let existing = publication.find(session).await?;
    let tables = list_tables(session, publication).await?;

    set_identities(&mut IdentitySetter::default(), session, opener, existing.as_ref(), &tables).await?;
    Ok(())
}

/// Returns the tables that the publication should contain.
pub(super) fn wanted_members<'a>(settings: &ConnectorSettings, tables: &'a [SelectedTable]) -> Vec<&'a SelectedTable> {
    let ConnectorSettings { publication, tables: filter, .. } = settings;
    let is_wanted = |name: &TableName| filter.includes(&name.0, &name.1) && publication.must_contain(name, filter);
    let mut wanted: Vec<&SelectedTable> = tables.iter().filter(|table| is_wanted(&table.name)).collect();

    // While a root waits for a locked partition, its other partitions must not be sent under their own names.
    let is_awaited = |table: &&&SelectedTable| {
        (publication.sets_identities && publication.via_partition_root) || publication.may_split(table)
    };
    let roots: HashSet<u32> = wanted.iter().filter(is_awaited).map(|table| table.oid).collect();

    wanted.retain(|table| !table.ancestors.iter().any(|oid| roots.contains(oid)));
    wanted
}

/// Publishes, when a task starts, the missing tables that need no backfill: the signal table, and all others unless
/// `wants_backfill` is set. Any table that remains is left to the watcher.
pub(super) async fn publish_without_backfill(
    session: &SqlSession,
    opener: &SourceOpener,
    wants_backfill: bool,
) -> Result<()> {
    let ConnectorSettings { publication, tables: filter, .. } = &opener.settings;
    if publication.autocreate_mode != AutocreateMode::Filtered {
        return Ok(());
    }
    let Some((existing, tables)) = load(session, publication).await? else { return Ok(()) };

    let awaiting_identity = awaited_identities(&IdentitySetter::default(), opener, &existing, &tables).required;
    let mut splitting = None;

    for table in wanted_members(&opener.settings, &tables) {
        let needs_backfill = wants_backfill && filter.should_snapshot(&table.name.0, &table.name.1);

        if table.is_missing_from(&existing)
            && !needs_backfill
            && !awaiting_identity.contains_key(&table.oid)
            && table.obstacle(opener, &existing).is_none()
        {
            if splitting.is_none() && can_split(&opener.settings, &existing, table) {
                splitting = Some(publications::prepare_at_start(session, publication, &existing).await?);
            }
            publish(session, &opener.settings, &existing, table, splitting.unwrap_or(Availability::Unavailable)).await;
        }
    }
    Ok(())
}

/// Loads the publication and all tables. For a `FOR ALL TABLES` publication, only automatic identities need them.
async fn load(
    session: &SqlSession,
    publication: &Publication,
) -> connect_jdbc::Result<Option<(ExistingPublication, Vec<SelectedTable>)>> {
    let Some(existing) = publication.find(session).await? else { return Ok(None) };
    if existing.has_all_tables && !publication.sets_identities {
        return Ok(Some((existing, vec![])));
    }
    Ok(Some((existing, list_tables(session, publication).await?)))
}

/// Builds the query for [`list_tables`]. It locks no table, and so sees all of them as of one moment.
fn tables_query(version: u32, publication: &Publication) -> String {
    let kinds = if version >= 13 { "'r', 'p'" } else { "'r'" };
    let is_restricted = match version {
        15.. => {
            "c.oid IN (SELECT r.prrelid FROM pg_catalog.pg_publication_rel r JOIN pub ON pub.id = r.prpubid \
             WHERE r.prattrs IS NOT NULL OR r.prqual IS NOT NULL)"
        }
        _ => "false",
    };

    format!(
        "{} SELECT c.oid, n.nspname::text, c.relname::text, c.relispartition, p.id IS NOT NULL, c.relkind = 'p', \
         pg_catalog.pg_has_role(c.relowner, 'USAGE'), \
         (SELECT i.inhparent FROM pg_catalog.pg_inherits i WHERE i.inhrelid = c.oid AND c.relispartition), {}, \
         {is_restricted}, {}, c.xmin::text::int8, c.oid IN (SELECT d.objid FROM pg_catalog.pg_depend d \
         WHERE d.refclassid = 'pg_catalog.pg_extension'::regclass AND d.classid = 'pg_catalog.pg_class'::regclass \
         AND d.deptype = 'e'), c.oid IN (SELECT id FROM withheld), \
         c.oid IN (SELECT r.prrelid FROM pg_catalog.pg_publication_rel r WHERE r.prpubid = (SELECT parts FROM split)) \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         LEFT JOIN published p ON p.id = c.oid WHERE c.relkind IN ({kinds}) AND c.relpersistence = 'p' ORDER BY 2, 3",
        with_published(version),
        IdentityFacts::select_list(version, publication.is_dedicated()),
        Identity::select_list(version, publication.sets_identities),
    )
}

/// Lists all tables that can be published, including those of the system.
pub(super) async fn list_tables(
    session: &SqlSession,
    publication: &Publication,
) -> connect_jdbc::Result<Vec<SelectedTable>> {
    let query = tables_query(session.version(), publication);
    let rows = session.query(&query, &[(&publication.name, Type::TEXT)]).await?;

    let (mut tables, mut parents) = (Vec::with_capacity(rows.len()), HashMap::new());
    for row in &rows {
        let mut table = SelectedTable {
            oid: get(row, 0)?,
            name: (get(row, 1)?, get(row, 2)?),
            is_partition: get(row, 3)?,
            is_published: get(row, 4)?,
            is_partitioned: get(row, 5)?,
            is_owned: get(row, 6)?,
            identity: IdentityFacts {
                is_full: get(row, 8)?,
                index_has_stored_column: get(row, 9)?,
                has_stored_column: get(row, 10)?,
                has_virtual_column: get(row, 11)?,
                is_outside_column_list: get(row, 12)?,
                is_partly_published: get(row, 13)?,
                is_outside_row_filter: get(row, 14)?,
            },
            is_restricted: get(row, 15)?,
            current_identity: Identity::from_code(get(row, 16)?),
            key_identity: get::<Option<&str>>(row, 17)?.map(Identity::from_code),
            version: get(row, 18)?,
            is_in_extension: get(row, 19)?,
            is_withheld: get(row, 20)?,
            is_in_parts: get(row, 21)?,
            ..SelectedTable::default()
        };
        table.hazard = table.identity.hazard().map(|hazard| (table.name.clone(), hazard));

        parents.extend(get::<Option<u32>>(row, 7)?.map(|parent| (table.oid, parent)));
        tables.push(table);
    }

    link_partitions(&mut tables, &parents);
    Ok(tables)
}

/// Updates the list as if the tables `oids` had been given a safe replica identity.
pub(super) fn assume_safe(tables: &mut [SelectedTable], oids: &HashSet<u32>) {
    for table in tables.iter_mut() {
        let hazard = table.identity.hazard().filter(|_| !oids.contains(&table.oid));
        table.hazard = hazard.map(|hazard| (table.name.clone(), hazard));
        table.partitions.clear();
    }

    let parents = tables.iter().filter_map(|table| Some((table.oid, *table.ancestors.first()?))).collect();
    link_partitions(tables, &parents);
}

/// Sets the properties that depend on the partitions below a table, or on the tables above it.
fn link_partitions(tables: &mut [SelectedTable], parents: &HashMap<u32, u32>) {
    let indexes: HashMap<u32, usize> = tables.iter().enumerate().map(|(index, table)| (table.oid, index)).collect();

    for index in 0..tables.len() {
        let ancestors = successors(parents.get(&tables[index].oid), |oid| parents.get(*oid));
        tables[index].ancestors = ancestors.clone().copied().collect();

        let root = ancestors.clone().last().and_then(|oid| indexes.get(oid)).map(|root| &tables[*root]);
        tables[index].has_usable_key = tables[index].is_identity_usable(root);

        let oid = tables[index].oid;
        let is_unowned_leaf = !tables[index].is_partitioned && !tables[index].is_owned;

        for &ancestor in ancestors.filter_map(|oid| indexes.get(oid)) {
            tables[index].has_published_ancestor |= tables[ancestor].is_published;
            tables[ancestor].has_published_partition |= tables[index].is_published;
            tables[ancestor].has_unowned_partition |= is_unowned_leaf;
            tables[ancestor].partitions.push(oid);

            if tables[ancestor].is_safe() && !tables[ancestor].is_split() {
                tables[ancestor].hazard = tables[index].hazard.clone();
            }
        }
    }
}

/// Adds a table to the publication. Returns its status if that fails, or has to wait.
async fn publish(
    session: &SqlSession,
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    table: &SelectedTable,
    splitting: Availability,
) -> Option<TableStatus> {
    let publication = &settings.publication;

    if splitting != Availability::Unavailable && can_split(settings, existing, table) {
        if let Some(status) = splitting.status() {
            return Some(status);
        }

        tracing::info!(table = table.qualified_name(), "publishing a new table by partition");
        let writers = if splitting == Availability::BeforeSlot { Writers::Unaffected } else { Writers::Blocked };
        let error = session.execute(&split::add_table(publication, table, writers)).await.err()?;
        return Some(table.not_captured(publication, &error.to_string()));
    }

    let statement = table.add_statement(publication);
    tracing::info!(statement, "publishing a new table");

    // Taking the lock waits for open transactions that have written to the table. Without that wait, their rows would
    // be neither in the stream nor in the snapshot that follows.
    let mut lock = format!("LOCK TABLE {} IN SHARE MODE", qualified(&table.name));
    if publication.sets_identities {
        lock = format!("SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}; {lock}");
    }

    let error = session.execute(&format!("{lock}; {statement}")).await.err()?;

    Some(table.not_captured(publication, &error.to_string()))
}

fn publication_changed_error(publication: &Publication, change: &str) -> ConnectError {
    ConnectError::fatal(format!(
        "the publication {} was changed while the task was running: {change}. The changes since then are missing. \
         Restore the publication or adjust the connector's configuration, restart the task, and take a new snapshot \
         of the affected tables. Give each connector its own publication.name",
        publication.name
    ))
    .with_setting("publication.name")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Operations = Operations([true; 4]);

    fn table(name: &str, is_published: bool) -> SelectedTable {
        let name = ("public".to_owned(), name.to_owned());
        SelectedTable { oid: 1, name, is_published, ..SelectedTable::default() }
    }

    /// Returns the error of a second check, after a first check that found `before` fully published.
    fn second_check(
        filter: &TableFilter,
        before: SelectedTable,
        operations: Operations,
        after: &[SelectedTable],
    ) -> Option<String> {
        let publication = Publication::named("shop", AutocreateMode::Disabled);
        let mut watch = PublicationWatcher::default();
        watch.compare(&publication, filter, &ExistingPublication::empty(ALL), &[before]).unwrap();
        watch
            .compare(&publication, filter, &ExistingPublication::empty(operations), after)
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn removal_of_a_listed_table_or_a_needed_operation_fails() {
        let filter = TableFilter::from_include_list("public.*").unwrap();
        let error = second_check(&filter, table("orders", true), ALL, &[table("orders", false)]).unwrap();
        assert!(error.contains("no longer contains \"public\".\"orders\""), "{error}");
        let error = second_check(&filter, table("orders", true), Operations([true, true, false, false]), &[]).unwrap();
        assert!(error.contains("no longer publishes delete."), "{error}");
    }

    #[test]
    fn dropped_detached_and_unlisted_tables_do_not_fail() {
        let filter = TableFilter::from_include_list("public.*").unwrap();
        assert_eq!(second_check(&filter, table("orders", true), ALL, &[]), None);
        let partition = SelectedTable { is_partition: true, ..table("orders", true) };
        assert_eq!(second_check(&filter, partition, ALL, &[table("orders", false)]), None);
        assert_eq!(second_check(&TableFilter::default(), table("orders", true), ALL, &[table("orders", false)]), None);
    }
}
