//! Monitors the publication while the task streams.
//!
//! The server sends nothing for a table or an operation that is not published, and reports no error. The task therefore
//! fails if a table or operation that it captures is removed, except that a copy continues with its other tables. If it
//! [adds tables](Publication::adds_tables), it also publishes the new ones that match its filters.
//!
//! The existing rows of a newly published table are read by the [backfill](super::backfill). The table is first
//! recorded in the offset, and published only once that offset is committed. Otherwise, a crash could leave the table
//! published with no record that its backfill is still due.

mod partial_rows;
mod tables;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use connect_api::tables::{Difference, TableState, TableStatus};
use connect_api::{ConnectError, Result};
use connect_sql::ErrorReason;
use tokio::time::Instant;
use tokio_postgres::types::Type;

use self::partial_rows::check_partial_rows;
pub(super) use self::tables::{SelectedTable, assume_safe, has_large_values, list_tables};
use super::filter::TableFilter;
use super::identity::{IdentitySetter, LOCK_TIMEOUT_MS, needed_changes, returns_to_keys};
use super::incremental::qualified;
use super::insert_only;
use super::operations::Operations;
use super::plan::SnapshotMode;
use super::publication::{ExistingPublication, Publication, TableName, table_list};
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::split::publications::{self, Availability, roots_name};
use super::split::{self, NewPartitions, Splitter, Writers, can_split};
use super::startup::SourceOpener;
use super::write_safety::WriteHazard;
use crate::stream::identifier;

/// The check interval is `status.update.interval.ms`, clamped to these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Applies to a maintained publication, where a new table and the updates of one that has lost its key wait for a check.
const MAINTAINED_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// With a huge catalog, the interval grows to this multiple of the time that a check takes.
const INTERVAL_PER_CHECK_DURATION: u32 = 20;

const MISSED_REWRITES: &str = "its updates and deletes were not captured while it had no replica identity";

/// Lists the tables that were created, or renamed, after the oldest change that the slot `$1` retains. Unlike the row of
/// a table, that of its type is not changed by most migrations.
const RECENT_TABLES: &str = "\
    SELECT t.typrelid FROM pg_catalog.pg_type t, pg_catalog.pg_replication_slots s WHERE s.slot_name = $1 \
    AND t.typrelid <> 0 AND pg_catalog.age(t.xmin) BETWEEN 0 AND pg_catalog.age(s.catalog_xmin)";

/// The result of a check.
pub(super) struct PublicationState {
    pub operations: Operations,
    /// See [`Publication::adds_tables`].
    pub adds_tables: bool,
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
    /// How long the stream has stood still for the digest of the current check.
    digest_duration: Duration,
    operations: Option<Operations>,
    had_all_tables: bool,
    /// The tables that were published at the last check. Partitions are not tracked, because they legitimately leave a
    /// publication when they are detached.
    published: HashSet<(u32, TableName)>,
    /// Selected tables that were found unpublished, so their rows must be read once they are published.
    awaiting_backfill: HashSet<u32>,
    /// The tables that had a column list or a row filter when they were last published.
    restricted: HashSet<u32>,
    /// The tables that an administrator has removed. Only a source with shapes publishes them again before a restart.
    removed: HashSet<u32>,
    /// The tables that were published although they were unsafe, at the first check.
    unsafe_at_start: Option<HashSet<u32>>,
    /// The tables that were marked for updates or deletes, while only their inserts are published.
    rewritten_tables: HashSet<u32>,
    identities: IdentitySetter,
    splitter: Splitter,
    /// Whether the last check has found a table to publish or to unpublish.
    has_work: bool,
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

    pub fn set_digest_duration(&mut self, duration: Duration) {
        self.digest_duration = duration;
    }

    /// Schedules the check after one that has taken `duration`, in addition to its digest.
    pub fn schedule_next_check(&mut self, duration: Duration) {
        let pause = (self.digest_duration + duration) * INTERVAL_PER_CHECK_DURATION;

        self.next_check_at = Some(Instant::now() + self.interval.max(pause));
    }

    /// Returns whether the last check has left nothing to do for as long as the catalog stays the same.
    pub fn is_idle(&self) -> bool {
        !self.has_work && !self.identities.has_retries() && !self.splitter.has_work()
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

        self.has_work = false;

        let start = Instant::now();
        let loaded = load(session, publication).await;
        self.schedule_next_check(start.elapsed());
        let Some(loaded) = self.or_postpone(loaded, publication)? else { return Ok(None) };
        let (existing, mut all_tables) =
            loaded.ok_or_else(|| publication_changed_error(publication, "it was dropped"))?;

        if existing.is_maintained {
            self.interval = self.interval.min(MAINTAINED_INTERVAL_MAX);
            self.schedule_next_check(start.elapsed());
        }

        // The check continues after a change, because an application may create tables faster than it can be repeated.
        let has_altered = set_identities(&mut self.identities, session, opener, Some(&existing), &all_tables).await?;
        if has_altered {
            let Some(tables) = self.or_postpone(list_tables(session, publication).await, publication)? else {
                return Ok(None);
            };
            all_tables = tables;
        }
        let awaited = awaited_identities(&self.identities, opener, &existing, &all_tables);

        let reporter = opener.ledger.reporter();
        if publication.is_dedicated() {
            self.splitter.load(&reporter).await?;
        }

        let splitting = self
            .splitter
            .update(session, &opener.settings, &reporter, &existing, &all_tables, reads_split_tables)
            .await;
        let Some(splitting) = self.or_postpone(splitting, publication)? else { return Ok(None) };

        if publication.is_for_copy {
            self.splitter.report(opener.ledger.health(), &opener.settings, &existing, &all_tables, splitting);
        }
        let partial_rows = check_partial_rows(&opener.ledger, &all_tables);

        if existing.has_all_tables {
            all_tables.clear();
        }

        let (new_partitions, mut incomplete) = split::new_partitions(&all_tables, |partition| {
            let awaited = awaited.required.get(&partition.oid).cloned();
            awaited.or_else(|| partition.partition_obstacle(publication, &existing))
        });
        incomplete.extend(partial_rows);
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
                return publication.follows_selection;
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

        let has_moved = self.move_tables(session, opener, &existing, &settled, &unselected).await;
        if has_moved || self.unpublish(session, publication, &existing, &settled, &unselected).await {
            self.next_check_at = None;
            return Ok(None);
        }

        let partly_published = tables.iter().filter(|table| table.is_insert_only && table.is_published);
        incomplete
            .extend(partly_published.clone().filter_map(|it| Some((it.oid, insert_only::status(it, publication)?))));
        insert_only::report(opener.ledger.health(), partly_published.clone());

        // The server forgets its counts in a crash.
        for table in partly_published.filter(|table| table.has_rewrites && self.rewritten_tables.insert(table.oid)) {
            opener.ledger.mark(&table.qualified_name(), Difference::WrongValues, MISSED_REWRITES);
        }

        let mut state = PublicationState {
            operations: existing.operations,
            adds_tables: publication.adds_tables(Some(&existing)),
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
    fn or_postpone<T>(&mut self, result: connect_sql::Result<T>, publication: &Publication) -> Result<Option<T>> {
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

        for table in wanted_members(&opener.settings, existing, selected) {
            let is_missing = table.is_missing_from(existing);

            if !state.adds_tables {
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
                None if !publication.follows_selection
                    && table.with_ancestors().any(|oid| self.removed.contains(&oid)) =>
                {
                    let reason =
                        "it was removed from the publication. Add it again or exclude it: a restart publishes it";
                    Some(table.not_captured(publication, reason))
                }
                None if committed_backfill.contains(&name) => {
                    self.has_work = true;
                    publish(session, &opener.settings, existing, table, state.splitting).await
                }
                None => {
                    self.has_work = true;
                    Some(TableStatus::new(TableState::Pending))
                }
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

    /// Moves the tables that have become unsafe to the [`insert_only`] publication, and those that have become safe back.
    /// Returns whether any was moved.
    async fn move_tables(
        &mut self,
        session: &SqlSession,
        opener: &SourceOpener,
        existing: &ExistingPublication,
        selected: &[&SelectedTable],
        unselected: &[SelectedTable],
    ) -> bool {
        let publication = &opener.settings.publication;
        if !publication.adds_tables(Some(existing)) || existing.insert_only.is_none() {
            return false;
        }
        let mut has_moved = false;

        // Another connector may need an unselected table, and may not be running.
        for table in selected.iter().copied().chain(unselected).filter(|table| !table.is_restricted) {
            let is_selected = opener.settings.tables.includes(&table.name.0, &table.name.1);
            let (main, inserts) = (publication.name.clone(), insert_only::name(&publication.name));

            let (from, to) = match existing.takes_only_inserts(table) {
                true if existing.tables.contains(&table.name) => (main, inserts),
                false if is_selected && existing.has_only_inserts(&table.name) => (inserts, main),
                _ => continue,
            };

            let name = qualified(&table.name);
            let mut statements =
                format!("{}; ALTER PUBLICATION {} DROP TABLE ONLY {name}", lock(table), identifier(&from));
            if !existing.tables.contains(&table.name) || !existing.insert_only.iter().any(|it| it.contains(&table.name))
            {
                statements += &format!("; ALTER PUBLICATION {} ADD TABLE ONLY {name}", identifier(&to));
            }

            self.has_work = true;
            if let Err(error) = session.execute(&statements).await {
                tracing::debug!(%error, statements, "cannot move a table to another publication; will retry");
                continue;
            }

            tracing::info!(table = table.qualified_name(), from, to, "moved a table to another publication");
            if table.is_insert_only && table.has_rewrites {
                opener.ledger.mark(&table.qualified_name(), Difference::WrongValues, MISSED_REWRITES);
            }
            has_moved = true;
        }
        has_moved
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
        let is_own = existing.is_maintained || (publication.is_named_after_slot && existing.is_private);
        let has_work = existing.operations.needs_replica_identity() && existing.insert_only.is_none();
        if !(is_own && has_work && publication.adds_tables(Some(existing))) {
            return false;
        }

        let is_member = |table: &&SelectedTable| existing.names(&table.name);
        let mut unwanted: Vec<&SelectedTable> =
            unselected.iter().filter(|table| publication.is_dedicated() && is_member(table)).collect();

        self.has_work |= !unwanted.is_empty();

        // Another reader keeps a table for as long as that does the application no harm.
        if !unwanted.is_empty() && publication.may_have_other_readers(session).await.unwrap_or(true) {
            unwanted.retain(|table| !table.is_safe());
        }
        unwanted.extend(selected.iter().copied().filter(is_member).filter(|table| !table.is_safe()));

        // An older publication may have a table without a key, whose inserts would no longer be captured.
        if !publication.is_for_copy && !existing.is_maintained {
            let kept = self.unsafe_at_start.get_or_insert_with(|| unwanted.iter().map(|table| table.oid).collect());
            unwanted.retain(|table| !kept.contains(&table.oid));
        }

        // The table would return without the column list or row filter that an administrator has given it.
        unwanted.retain(|table| match table.hazard {
            None => !table.is_restricted,
            Some((_, hazard)) => !matches!(hazard, WriteHazard::ColumnList | WriteHazard::RowFilter),
        });

        self.has_work |= !unwanted.is_empty();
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

        let is_required =
            |name: &TableName| !publication.is_for_copy && publication.must_contain(existing, name, filter);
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
    let reporter = opener.ledger.reporter();

    let mut changes = needed_changes(&opener.settings, existing, tables);
    changes.extend(returns_to_keys(session, &reporter, &opener.settings, tables).await?);
    changes.retain(|change| opener.excluded_as(change.table).is_none());

    setter.apply(session, &reporter, &opener.settings.publication, &changes).await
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
        let can_wait = change.can_wait(&opener.settings.publication);

        for oid in change.table.with_ancestors() {
            if status.problem.is_some() {
                let mut published = status.clone();
                published.state = TableState::Streaming;
                awaited.problems.insert(oid, published);
            }
            if !can_wait && (status.problem.is_some() || !awaited.required.contains_key(&oid)) {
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
pub(super) fn wanted_members<'a>(
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    tables: &'a [SelectedTable],
) -> Vec<&'a SelectedTable> {
    let ConnectorSettings { publication, tables: filter, .. } = settings;
    let is_wanted =
        |name: &TableName| filter.includes(&name.0, &name.1) && publication.must_contain(existing, name, filter);
    let mut wanted: Vec<&SelectedTable> = tables.iter().filter(|table| is_wanted(&table.name)).collect();

    if existing.is_maintained {
        wanted.retain(|table| !publication.leaves_to_partitions(table, existing.is_via_root));
    }

    // While a root waits for a locked partition, its other partitions must not be sent under their own names.
    let is_awaited = |table: &&&SelectedTable| {
        (publication.sets_identities && publication.via_partition_root) || publication.may_split(table)
    };
    let roots: HashSet<u32> = wanted.iter().filter(is_awaited).map(|table| table.oid).collect();

    wanted.retain(|table| !table.ancestors.iter().any(|oid| roots.contains(oid)));
    wanted
}

/// Publishes, when a task starts, the missing tables that need no backfill: the signal table, and all others unless
/// `wants_backfill` says otherwise. Any table that remains is left to the watcher.
pub(super) async fn publish_without_backfill(
    session: &SqlSession,
    opener: &SourceOpener,
    wants_backfill: impl Fn(&SelectedTable) -> bool,
) -> Result<()> {
    let ConnectorSettings { publication, tables: filter, snapshot, rules, .. } = &opener.settings;
    let loaded = load(session, publication).await?.filter(|(existing, _)| publication.adds_tables(Some(existing)));
    let Some((existing, tables)) = loaded else { return Ok(()) };

    let awaiting_identity = awaited_identities(&IdentitySetter::default(), opener, &existing, &tables).required;
    let backfills_at_start = snapshot.is_automatic && rules.mode != SnapshotMode::Never;
    let mut splitting = None;

    // Even without snapshots, a table that was created while the task was stopped must not lose its first changes.
    let mut recent: HashSet<u32> = HashSet::new();
    if existing.is_maintained && snapshot.reads_unsent_tables {
        for row in session.query(RECENT_TABLES, &[(&rules.slot, Type::TEXT)]).await? {
            recent.insert(get(&row, 0)?);
        }
    }

    for table in wanted_members(&opener.settings, &existing, &tables) {
        let wants_rows = wants_backfill(table) || recent.contains(&table.oid);
        let needs_backfill = wants_rows && filter.should_snapshot(&table.name.0, &table.name.1);

        if table.is_missing_from(&existing)
            && !needs_backfill
            && !awaiting_identity.contains_key(&table.oid)
            && table.obstacle(opener, &existing).is_none()
        {
            if splitting.is_none() && can_split(&opener.settings, &existing, table) {
                splitting = Some(match publications::prepare_at_start(session, publication, &existing).await? {
                    // The watcher would read the table's rows. It splits the published table instead.
                    Availability::Waiting(_) if !backfills_at_start => Availability::Unavailable,
                    availability => availability,
                });
            }
            publish(session, &opener.settings, &existing, table, splitting.unwrap_or(Availability::Unavailable)).await;
        }
    }
    Ok(())
}

/// Loads the publication and all tables. For a `FOR ALL TABLES` publication, only copies and automatic identities need
/// them.
async fn load(
    session: &SqlSession,
    publication: &Publication,
) -> connect_sql::Result<Option<(ExistingPublication, Vec<SelectedTable>)>> {
    let Some(existing) = publication.find(session).await? else { return Ok(None) };
    if existing.has_all_tables && !publication.sets_identities && !publication.is_for_copy {
        return Ok(Some((existing, vec![])));
    }
    Ok(Some((existing, list_tables(session, publication).await?)))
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

    let statement = match existing.takes_only_inserts(table) {
        true => table.add_statement(&Publication { name: insert_only::name(&publication.name), ..publication.clone() }),
        false => table.add_statement(publication),
    };
    tracing::info!(statement, "publishing a new table");

    let mut lock = lock(table);
    if publication.sets_identities {
        lock = format!("SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}; {lock}");
    }

    let error = session.execute(&format!("{lock}; {statement}")).await.err()?;

    Some(table.not_captured(publication, &error.to_string()))
}

/// Taking the lock waits for open transactions that have written to the table. Without that wait, their rows would be
/// neither in the stream nor in the snapshot that follows.
fn lock(table: &SelectedTable) -> String {
    format!("LOCK TABLE {} IN SHARE MODE", qualified(&table.name))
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
    use crate::connector::publication::AutocreateMode;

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

    #[tokio::test(start_paused = true)]
    async fn pause_after_a_check_counts_its_digest() {
        let mut watch = PublicationWatcher::new(INTERVAL_MAX);

        watch.schedule_next_check(Duration::from_millis(100));
        assert_eq!(watch.time_to_next_check(), INTERVAL_MAX);

        watch.set_digest_duration(Duration::from_millis(900));
        watch.schedule_next_check(Duration::from_millis(100));
        assert_eq!(watch.time_to_next_check(), Duration::from_secs(20));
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
