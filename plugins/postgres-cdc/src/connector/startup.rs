//! Starts a task: prepares the publication and the replication slot, and then begins a snapshot or streaming.

use std::sync::Arc;
use std::time::Duration;

use connect_api::health::Waiting;
use connect_api::{ConnectError, OffsetStorageReader, Remedy, Result, SourcePartition};
use connect_capture::{RunTracker, TaskHealth, now_nanos};
use connect_change_events::Phase;
use connect_copy::memo_keys::SKIPPABLE_GAP_KEY;
use tokio::time::{Instant, sleep};
use tokio_postgres::Row;

use super::altered::BEFORE_TABLE;
use super::backfill::Backfill;
use super::catalog::{self, CatalogTable};
use super::chunk::{ChunkReader, ChunkSource};
use super::commit_wait::current_snapshot;
use super::definition::SNAPSHOT_DELAY_MS;
use super::failover::SlotFailover;
use super::health::CREATE_SLOT;
use super::incremental::SignalSettings;
use super::insert_only;
use super::ledger::{Shape, SnapshotStart, TableLedger, filled_parts, load_shapes};
use super::liveness::with_response_timeout;
use super::lossy_columns;
use super::offset::{Lineage, Offset, ServerId, SnapshotState};
use super::plan::{ReplicationSlot, SnapshotBase, SnapshotMode, StartupPlan, may_skip_gap};
use super::privileges;
use super::processor::ChangeProcessor;
use super::reader_mark;
use super::replay::ReplayVerifier;
use super::rule_check;
use super::session::{BackendProcess, SqlSession, get};
use super::settings::ConnectorSettings;
use super::snapshot::{PendingTable, SnapshotOffsets, SnapshotPoint, SnapshotReader, SnapshotSessions};
use super::snapshot_tables::{self, Candidates};
use super::split;
use super::streaming::StreamReader;
use super::watch::{self, SelectedTable};
use crate::records::RecordFactory;
use crate::stream::{self, CreatedSlot, Lsn, StreamOptions, identifier};

const NANOS_PER_MICRO: i64 = 1000;

/// How long the server may take to release the slot of a connection that has just closed.
const SLOT_RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the transaction's start time, the next transaction ID and the end of the WAL.
const SNAPSHOT_POINT: &str = "\
    SELECT (extract(epoch FROM now()) * 1000000)::int8, \
    (pg_catalog.txid_snapshot_xmax(pg_catalog.txid_current_snapshot()) & 4294967295)::int8, \
    CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
    ELSE pg_catalog.pg_current_wal_lsn() END::text";

/// Opens a snapshot or a stream. Shared by all connection attempts of a task.
pub(super) struct SourceOpener {
    pub settings: ConnectorSettings,
    pub records: Arc<RecordFactory>,
    pub partition: SourcePartition,
    /// The committed offsets.
    pub offsets: Arc<dyn OffsetStorageReader>,
    pub health: TaskHealth,
    pub ledger: Arc<TableLedger>,
    /// `None` unless events have positions.
    pub runs: Option<Arc<RunTracker>>,
    pub failover: SlotFailover,
}

/// What precedes a snapshot.
#[derive(Clone, Copy)]
struct SnapshotHistory<'a> {
    lineage: Option<&'a Lineage>,
    has_offset: bool,
    /// The slot's position, if streaming may start where an interrupted attempt would have started it.
    retained_from: Option<Lsn>,
}

/// The source of a task's records.
pub(super) enum ActiveSource {
    Snapshot(Box<SnapshotReader>),
    Streaming(Box<StreamReader>),
    /// There is nothing more to read.
    Finished,
}

impl SourceOpener {
    /// Resumes after an offset, or starts from scratch. The caller sets `prepare_publication` until one start has
    /// succeeded. After that, the [watcher](super::watch) maintains the publication.
    pub async fn open(
        self: Arc<SourceOpener>,
        offset: Option<Offset>,
        prepare_publication: bool,
    ) -> Result<ActiveSource> {
        let Some(runs) = &self.runs else { return Box::pin(self.connect(offset, prepare_publication)).await };
        self.ledger.reporter().flush().await?;

        let reached = offset.as_ref().filter(|_| runs.has_begun()).map(Offset::position);
        let mut source = Box::pin(self.connect(offset, prepare_publication)).await?;

        match &mut source {
            ActiveSource::Snapshot(_) => runs.begin(Phase::Snapshot),
            ActiveSource::Streaming(stream) if reached != Some(stream.offset().position()) => {
                let _waiting = self.health.waiting_for_response();
                stream.begin_run(runs, &self.settings).await?;
            }
            // No other run has sent the changes after this run's snapshot.
            ActiveSource::Streaming(_) if !runs.is_resuming() => runs.become_current(),
            ActiveSource::Streaming(_) | ActiveSource::Finished => {}
        }
        Ok(source)
    }

    async fn connect(&self, offset: Option<Offset>, prepare_publication: bool) -> Result<ActiveSource> {
        let ConnectorSettings { rules, publication, identities, tables, .. } = &self.settings;
        self.ledger.reporter().set_memo(SKIPPABLE_GAP_KEY, None);

        let waiting = self.health.waiting_for_response();
        let session = StreamReader::open_catalog_session(&self.settings).await?;
        self.health.logged_in();
        rule_check::identify_server(&session, &self.settings, &self.records).await?;
        if prepare_publication {
            lossy_columns::load_omitted_types(&session, self).await?;

            if tables.guard.has_entries() {
                self.ledger.reporter().flush().await?;
            }
        }

        if rules.mode == SnapshotMode::InitialOnly {
            self.check_rules(&session, Candidates::All).await?;
            self.identify_without_slot(&session).await?;

            return match rules.plan(offset.as_ref(), None)? {
                StartupPlan::Snapshot(base) => {
                    let history = SnapshotHistory { lineage: None, has_offset: offset.is_some(), retained_from: None };
                    self.snapshot(&session, base, history, waiting).await
                }
                _ => Ok(ActiveSource::Finished),
            };
        }
        let mut slot = self.wait_for_free_slot(&session, offset.as_ref()).await?;
        let is_resuming = offset.as_ref().is_some_and(|offset| offset.snapshot != SnapshotState::InProgress);

        if !publication.sets_identities {
            identities.apply(&session, tables, publication).await?;
        } else if prepare_publication {
            watch::set_first_identities(&session, self).await?;
        }

        if prepare_publication {
            publication.prepare(&session, tables).await?;

            let is_in_snapshot = offset.as_ref().is_some_and(|offset| !offset.copies.initial.is_empty());
            let (snapshot, may_read) = (&self.settings.snapshot, is_resuming && rules.mode != SnapshotMode::Never);
            let is_unsent = |table: &SelectedTable| !self.ledger.has_captured(&table.qualified_name());

            let wants_backfill = |table: &SelectedTable| {
                is_in_snapshot
                    || (may_read && (snapshot.is_automatic || (snapshot.reads_unsent_tables && is_unsent(table))))
            };
            watch::publish_without_backfill(&session, self, wants_backfill).await?;
            publication.check_partition_names(&session, tables).await?;
        }
        publication.warn_about_unsafe_tables(&session).await?;
        self.check_rules(&session, Candidates::Published).await?;

        let mut replication_session = self.replication_session().await?;
        let system = with_response_timeout(replication_session.identify()).await?;
        self.identify(system.id.clone());

        let (now, is_standby) = catalog::server_state(&session).await?;
        // A standby's timeline can change in the middle of a stream, so it is not recorded.
        let timeline = if is_standby { 0 } else { system.timeline };
        let server = ServerId::new(&system.id, timeline, session.backend().server_started_at);
        let current_lineage = Lineage::new(server.clone(), now);
        let offset = self.refresh_offset(offset, slot.as_ref()).await?;
        let is_same_log = offset.as_ref().is_some_and(|offset| may_skip_gap(offset, &server, system.end));
        let recovers = self.settings.replaces_lost_slot
            && is_same_log
            && catalog::has_any_table(&session, &self.ledger.table_oids()).await?;

        if let Some(slot) = &mut slot {
            slot.server = server;
            // Load the timeline switches only if it is possible to tell which of them came after the offset. That
            // requires either the offset's timeline (in its lineage) or a slot that advances as LSNs are flushed.
            if offset.as_ref().is_some_and(|offset| offset.lineage.is_some() || self.settings.flushes_lsn) {
                slot.forks = with_response_timeout(replication_session.forks()).await?;
            }
        }

        let plan = match rules.plan(offset.as_ref(), slot.as_ref()) {
            Err(error)
                if error.remedy() == Some(Remedy::CopyTables) && (recovers || self.must_copy_all_tables().await?) =>
            {
                drop(waiting);
                let slot = self.usable_slot(&session, slot, &mut replication_session).await?;
                let start = slot.confirmed.unwrap_or_default();

                tracing::warn!(%error, %start, "continuing at a new position, because all tables are copied again");
                self.ledger.on_gap(start);

                let mut offset = offset.unwrap_or_default().restart_at(start);
                offset.time = now;
                offset.copies.update(|state| state.requests.clear());

                let _waiting = self.health.waiting_for_response();
                return self.stream(session, replication_session, offset, &slot, current_lineage).await;
            }
            Err(error) if error.remedy() == Some(Remedy::CopyTables) && is_same_log => {
                self.offer_to_skip_gap(&session, slot.as_ref()).await?;
                return Err(error);
            }
            plan => plan?,
        };
        tracing::info!(slot = %rules.slot, ?plan, "starting the connector");
        if let (StartupPlan::Stream(resumed), Some(offset)) = (&plan, &offset)
            && offset.lineage.is_some()
            && resumed != offset
        {
            self.ledger.on_gap(resumed.resume_lsn());
        }

        match plan {
            StartupPlan::Idle => Ok(ActiveSource::Finished),
            StartupPlan::Stream(mut offset) => {
                let slot = slot.unwrap_or_default();
                if !offset.copies.initial.is_empty() && connect_failpoints::is_set("backfill.keep_position") {
                    offset.catch_up(slot.wal_end);
                }

                self.stream(session, replication_session, offset, &slot, current_lineage).await
            }
            StartupPlan::NewSlot => {
                drop(waiting);
                let slot = self.usable_slot(&session, None, &mut replication_session).await?;

                let _waiting = self.health.waiting_for_response();
                let mut offset = Offset::starting_at(slot.wal_end);
                offset.time = now_nanos() / NANOS_PER_MICRO;
                self.stream(session, replication_session, offset, &slot, current_lineage).await
            }
            StartupPlan::Snapshot(base) => {
                drop(replication_session);

                let may_rewind = base == SnapshotBase::TemporarySlot
                    && !is_resuming
                    && rules.mode != SnapshotMode::Always
                    && self.settings.flushes_lsn;
                let history = SnapshotHistory {
                    lineage: Some(&current_lineage),
                    has_offset: offset.is_some(),
                    retained_from: slot.and_then(|slot| slot.confirmed).filter(|_| may_rewind),
                };
                self.snapshot(&session, base, history, waiting).await
            }
        }
    }

    /// Standbys share the system identifier of their primary.
    fn identify(&self, system_id: String) {
        let ConnectorSettings { server, rules, snapshot, has_copy_markers, .. } = &self.settings;
        let reads_and_streams = !matches!(rules.mode, SnapshotMode::Never | SnapshotMode::InitialOnly);

        if let Some(runs) = &self.runs {
            runs.identify(server, &[system_id], snapshot.is_automatic && reads_and_streams && *has_copy_markers);
        }
    }

    /// The events identify no server if the user may not call this function.
    async fn identify_without_slot(&self, session: &SqlSession) -> Result<()> {
        if self.runs.is_none() {
            return Ok(());
        }

        match session.query(rule_check::SYSTEM_ID, &[]).await {
            Ok(rows) => {
                if let Some(row) = rows.first() {
                    self.identify(get::<i64>(row, 0)?.cast_unsigned().to_string());
                }
            }
            Err(error) if error.is_retriable() => return Err(error.into()),
            Err(error) => tracing::debug!(%error, "cannot read the system identifier"),
        }
        Ok(())
    }

    /// A slot is also ahead of an offset that was restored from a backup. A sink can find that out.
    async fn offer_to_skip_gap(&self, session: &SqlSession, slot: Option<&ReplicationSlot>) -> Result<()> {
        let may_skip = self.settings.snapshot.is_automatic
            && slot.is_some_and(|slot| !slot.is_lost)
            && catalog::has_any_table(session, &self.ledger.table_oids()).await?;

        if may_skip {
            let reporter = self.ledger.reporter();

            reporter.set_memo(SKIPPABLE_GAP_KEY, Some("true".to_owned()));
            reporter.flush().await?;
        }
        Ok(())
    }

    pub async fn check_rules(&self, session: &SqlSession, candidates: Candidates) -> connect_sql::Result<()> {
        let audit = Box::pin(rule_check::check(session, &self.settings, &self.records, candidates)).await?;

        self.health.set_rule_problems(audit.into_problems());
        Ok(())
    }

    /// Returns a former name of the table that is still excluded, unless the table has replaced a captured one.
    pub fn excluded_as(&self, table: &SelectedTable) -> Option<String> {
        let name = self.records.history().excluded_as(table.oid)?;
        let is_excluded = name != table.qualified_name() && self.settings.tables.excluded_tables().has_literal(&name);

        (is_excluded && !self.ledger.has_captured(&table.qualified_name())).then_some(name)
    }

    async fn must_copy_all_tables(&self) -> Result<bool> {
        Ok(self.ledger.reporter().copy_requests().await?.iter().any(|request| request.table.is_none()))
    }

    /// Returns the slot, or a new one if it is missing or invalidated.
    async fn usable_slot(
        &self,
        session: &SqlSession,
        slot: Option<ReplicationSlot>,
        replication_session: &mut stream::ReplicationSession,
    ) -> Result<ReplicationSlot> {
        match slot {
            Some(slot) if !slot.is_lost => return Ok(slot),
            Some(_) => replication_session.drop_slot(&self.settings.rules.slot).await?,
            None => {}
        }

        let start = self.new_slot(session, replication_session).await?.start;
        Ok(ReplicationSlot { wal_end: start, confirmed: Some(start), ..ReplicationSlot::default() })
    }

    /// Reads the committed offset.
    pub async fn stored_offset(&self) -> Result<Option<Offset>> {
        let Some(fields) = self.offsets.offset(&self.partition).await? else { return Ok(None) };
        let offset = Offset::read(&fields);
        offset
            .map(Some)
            .map_err(|reason| ConnectError::fatal(format!("cannot resume from the stored offset: {reason}")))
    }

    /// Waits until no other connection is using the slot, and returns it.
    async fn wait_for_free_slot(
        &self,
        session: &SqlSession,
        offset: Option<&Offset>,
    ) -> Result<Option<ReplicationSlot>> {
        let (rules, deadline) = (&self.settings.rules, Instant::now() + SLOT_RELEASE_TIMEOUT);
        loop {
            let slot = catalog::slot(session, &rules.slot).await?;
            let Some(active) = slot.as_ref().filter(|slot| slot.active_pid.is_some()) else { return Ok(slot) };
            if Instant::now() >= deadline {
                // Any stored offset counts, even one from the middle of a snapshot. The previous run may have committed
                // it and then started streaming.
                let has_offset = offset.is_some() || self.stored_offset().await?.is_some();
                return Err(rules.in_use_error(active, has_offset));
            }
            sleep(SLOT_POLL_INTERVAL).await;
        }
    }

    /// Reads the stored offset again if the slot is ahead of `offset`. The previous run of this task may have committed
    /// a newer offset and advanced the slot since `offset` was read.
    async fn refresh_offset(&self, offset: Option<Offset>, slot: Option<&ReplicationSlot>) -> Result<Option<Offset>> {
        let confirmed = slot.and_then(|slot| slot.confirmed).unwrap_or_default();
        if offset.as_ref().is_none_or(|offset| offset.max_lsn() >= confirmed) {
            return Ok(offset);
        }

        let Some(stored) = self.stored_offset().await?.filter(|stored| stored.flushable_lsn() >= confirmed) else {
            return Ok(offset);
        };

        // Sinks that have seen this task's run skip whatever an earlier run has sent since.
        if self.runs.as_deref().is_some_and(RunTracker::has_begun) {
            self.ledger.on_gap(stored.resume_lsn());
        }
        Ok(Some(stored))
    }

    /// Opens a replication connection.
    async fn replication_session(&self) -> Result<stream::ReplicationSession> {
        Ok(stream::ReplicationSession::open(&self.settings.server).await?)
    }

    async fn new_slot(
        &self,
        session: &SqlSession,
        replication_session: &mut stream::ReplicationSession,
    ) -> Result<CreatedSlot> {
        let _waiting = self.health.waiting_for_server_to(CREATE_SLOT);

        let slot = &self.settings.rules.slot;
        let creates_failover_slot = self.failover.is_wanted(session).await?;
        tracing::info!(slot, "creating the replication slot; this waits for all open write transactions to finish");
        let created = if creates_failover_slot {
            replication_session.create_failover_slot(slot).await
        } else {
            replication_session.create_slot(slot).await
        };
        Ok(created?)
    }

    async fn stream(
        &self,
        session: SqlSession,
        mut replication_session: stream::ReplicationSession,
        offset: Offset,
        slot: &ReplicationSlot,
        current_lineage: Lineage,
    ) -> Result<ActiveSource> {
        let committed = self.stored_offset().await?;
        self.failover.alter_slot(&session, &mut replication_session).await?;

        let confirmed = slot.confirmed.unwrap_or_default();
        let replay = ReplayVerifier::new(&offset, confirmed, &current_lineage);
        let from = if replay.is_some() { confirmed } else { offset.resume_lsn() };

        let mut publications = split::publications::streamed_names(&session, &self.settings.publication).await?;
        let reads_split_tables = !publications.is_empty();
        let main = &self.settings.publication.name;

        if insert_only::exists(&session, main).await? {
            publications.push(insert_only::name(main));
        }
        publications.push(main.clone());

        let options = StreamOptions { from, publications, ..self.settings.stream_options.clone() };
        let changes = with_response_timeout(replication_session.stream(&options)).await?;
        // The server silently starts later than requested if the slot has moved since it was checked.
        let name = &self.settings.rules.slot;
        let current_slot = catalog::slot(&session, name).await?.unwrap_or_default();
        if current_slot.confirmed > slot.confirmed {
            return Err(ConnectError::retriable(format!("another client advanced the slot {name} during startup")));
        }
        reader_mark::set(&session, name, &self.settings.name).await;
        let backfill = Backfill::new(&session, committed.as_ref()).await?;
        let wal_sender = BackendProcess { pid: current_slot.active_pid.unwrap_or_default(), ..session.backend() };
        let (records, events) = (self.records.clone(), self.settings.events.clone().for_server(slot.is_on_standby));
        let chunk_reader = events.signals.clone().map(|signals| self.chunk_reader(signals));
        let mut processor = ChangeProcessor::new(records, events, self.partition.clone(), offset, slot.wal_end)
            .with_ledger(self.ledger.clone())
            .with_runs(self.runs.clone())
            .with_blocks(self.ledger.oversized.block_builder(self.settings.writes_blocks));
        if replay.is_none() {
            processor.adopt_lineage(current_lineage.clone());
        }
        let replay = replay.map(|replay| (replay, current_lineage));

        let mut reader = StreamReader::new(changes, wal_sender, session, processor, chunk_reader, backfill, replay);
        reader.reads_split_tables = reads_split_tables;
        Ok(ActiveSource::Streaming(Box::new(reader)))
    }

    /// Creates the chunk reader for incremental snapshots.
    fn chunk_reader(&self, signals: SignalSettings) -> ChunkReader {
        let ConnectorSettings { server, statements, publication, tables, .. } = &self.settings;
        ChunkReader::new(ChunkSource {
            server: server.clone(),
            statements: statements.clone(),
            publication: publication.name.clone(),
            tables: tables.clone(),
            signals,
            records: self.records.clone(),
        })
    }

    /// Starts the initial snapshot. `waiting` ends before the steps that are slow even if the server responds.
    async fn snapshot(
        &self,
        session: &SqlSession,
        base: SnapshotBase,
        history: SnapshotHistory<'_>,
        waiting: Waiting,
    ) -> Result<ActiveSource> {
        self.check_privileges(session).await?;
        drop(waiting);

        // Sleep first, because a slot created earlier would retain WAL during the delay.
        self.health.delaying(SNAPSHOT_DELAY_MS, self.settings.snapshot.delay);
        sleep(self.settings.snapshot.delay).await;

        // The exported snapshot is valid only while its connection is open, so keep the connection until the snapshot
        // has been imported.
        let (exported, _replication_session) = match base {
            SnapshotBase::EndOfLog => (None, None),
            SnapshotBase::NewSlot | SnapshotBase::ReplacedSlot | SnapshotBase::TemporarySlot => {
                let _waiting = self.health.waiting_for_server_to(CREATE_SLOT);
                let mut replication_session = self.replication_session().await?;
                if base == SnapshotBase::ReplacedSlot {
                    replication_session.drop_slot(&self.settings.rules.slot).await?;
                }
                let exported = match base {
                    SnapshotBase::TemporarySlot => create_temporary_slot(&mut replication_session).await?,
                    _ => self.new_slot(session, &mut replication_session).await?,
                };
                (Some(exported), Some(replication_session))
            }
        };
        Box::pin(self.read_tables(session, exported, history)).await
    }

    /// Starts a snapshot in a session of its own.
    async fn read_tables(
        &self,
        catalog_session: &SqlSession,
        exported: Option<CreatedSlot>,
        history: SnapshotHistory<'_>,
    ) -> Result<ActiveSource> {
        let _waiting = self.health.waiting_for_response();

        let snapshot_name = exported.as_ref().map(|slot| slot.snapshot.as_str());
        let sessions = SnapshotSessions::open(&self.settings, snapshot_name).await?;
        let session = sessions.main.clone();

        let point = session.query(SNAPSHOT_POINT, &[]).await?;
        let point = point.first().ok_or_else(|| {
            ConnectError::fatal(
                "cannot start the snapshot: the query for the server time and WAL position returned no row",
            )
        })?;
        let point = parse_snapshot_point(point, exported.map(|exported| exported.start))?;
        let tables_to_read = self.tables_to_read(&session).await?;
        let oids: Vec<u32> = tables_to_read.iter().map(|(table, _)| table.oid).collect();
        let estimated_rows = catalog::estimated_rows(&session, &oids).await?;
        let offsets = self.register_snapshot(catalog_session, &session, &tables_to_read, point, history).await?;
        session.execute(BEFORE_TABLE).await?;
        let (records, partition) = (self.records.clone(), self.partition.clone());
        let snapshot = SnapshotReader::new(sessions, records, partition, point, offsets, tables_to_read)
            .with_definitions(self.settings.provides_definitions)
            .with_blocks(self.ledger.oversized.block_builder(self.settings.writes_blocks));
        Ok(ActiveSource::Snapshot(Box::new(snapshot.reporting_to(self.ledger.clone(), estimated_rows))))
    }

    /// Enters a snapshot in the ledger, and returns its offsets. After an interruption, streaming starts at the
    /// position of the first attempt if possible, so that the rows deleted since then get their events.
    async fn register_snapshot(
        &self,
        catalog_session: &SqlSession,
        session: &SqlSession,
        tables: &[PendingTable],
        point: SnapshotPoint,
        history: SnapshotHistory<'_>,
    ) -> Result<SnapshotOffsets> {
        let tables: Vec<&CatalogTable> = tables.iter().map(|(table, _)| table).collect();
        let shapes = load_shapes(session, &tables, &self.settings.publication.name, &self.records).await?;
        let partitioned: Vec<&Shape> = shapes.iter().filter(|shape| shape.is_partitioned()).collect();
        let filled_parts = filled_parts(catalog_session, &partitioned).await;

        let is_retained = |lsn: &Lsn| history.retained_from.is_some_and(|from| (from..=point.lsn).contains(lsn));
        let earlier = self.ledger.earlier_snapshot(&shapes).filter(is_retained);
        let stream_from = earlier.unwrap_or(point.lsn);
        let snapshot = current_snapshot(session).await?;

        if self.settings.provides_shapes {
            self.ledger.load_hashes(session, &self.settings, &shapes).await?;
        }

        self.ledger.begin_snapshot(&SnapshotStart {
            shapes: &shapes,
            filled_parts: &filled_parts,
            queries: &self.settings.snapshot.queries,
            lsn: point.lsn,
            stream_from,
            overlap: earlier.map(|_| snapshot),
            has_offset: history.has_offset,
        });
        Ok(SnapshotOffsets::initial(SnapshotPoint { lsn: stream_from, ..point }, history.lineage))
    }

    /// Checks privileges before the slot is created, because an unused slot would retain WAL.
    async fn check_privileges(&self, session: &SqlSession) -> Result<()> {
        let selected_tables = self.selected_tables(session).await?;
        privileges::check(session, &snapshot_tables::without_custom_query(&selected_tables)).await
    }

    /// Returns the tables to snapshot, and locks them if `snapshot.locking.mode` requires it.
    async fn tables_to_read(&self, session: &SqlSession) -> Result<Vec<PendingTable>> {
        let tables_to_read = self.selected_tables(session).await?;
        if tables_to_read.is_empty() {
            tracing::warn!(
                "no table matches both the table filters and the publication; the snapshot is empty and only new \
                 changes will be captured"
            );
        }
        if self.settings.snapshot.locks_tables && !tables_to_read.is_empty() {
            let name = |(table, _): &PendingTable| format!("{}.{}", identifier(&table.schema), identifier(&table.name));
            let names: Vec<String> = tables_to_read.iter().map(name).collect();
            session.execute(&format!("LOCK TABLE {} IN ACCESS SHARE MODE", names.join(", "))).await?;
        }
        Ok(tables_to_read)
    }

    async fn selected_tables(&self, session: &SqlSession) -> Result<Vec<PendingTable>> {
        let has_publication = self.settings.rules.mode != SnapshotMode::InitialOnly;
        let candidates = if has_publication { Candidates::Published } else { Candidates::All };

        snapshot_tables::select(session, &self.settings, candidates, None).await
    }

    /// Drops the slot, which releases its WAL. Waits until the slot is no longer in use.
    pub async fn drop_slot(&self) -> Result<()> {
        let command = format!("DROP_REPLICATION_SLOT {} WAIT", identifier(&self.settings.rules.slot));
        self.replication_session().await?.command(&command).await?;
        Ok(())
    }
}

/// Creates a temporary slot to get a consistent LSN and an exported snapshot. The existing slot cannot provide them,
/// because a slot exports a snapshot only when it is created.
async fn create_temporary_slot(replication_session: &mut stream::ReplicationSession) -> Result<CreatedSlot> {
    let options = if replication_session.version() >= 15 { "(SNAPSHOT 'export')" } else { "EXPORT_SNAPSHOT" };
    let name = format!("connect_node_{:016x}", fastrand::u64(..));
    let command = format!("CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput {options}");
    let row = replication_session.command(&command).await?;
    let text = |index: usize| row.get(index).cloned().flatten();
    let (start_column, snapshot_column) = (1, 2);
    match (text(start_column).and_then(|start| start.parse().ok()), text(snapshot_column)) {
        (Some(start), Some(snapshot)) => Ok(CreatedSlot { start, snapshot }),
        _ => Err(ConnectError::fatal("CREATE_REPLICATION_SLOT did not return a start LSN and a snapshot name")),
    }
}

/// Parses the result of [`SNAPSHOT_POINT`]. Without a slot, the snapshot's LSN is the end of the WAL.
fn parse_snapshot_point(row: &Row, start: Option<Lsn>) -> Result<SnapshotPoint> {
    let end: Option<String> = get(row, 2)?;
    let end = end.and_then(|end| end.parse().ok()).unwrap_or_default();
    // The query masks the ID to 32 bits.
    let transaction = get::<i64>(row, 1)? as u32;
    Ok(SnapshotPoint { lsn: start.unwrap_or(end), transaction, time: get(row, 0)? })
}
