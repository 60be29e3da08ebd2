//! Implements the source task, which takes a snapshot and then streams changes.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect_api::health::Waiting;
use connect_api::tables::{Difference, TableState};
use connect_api::{
    ConnectError, FieldMap, PluginMetrics, Props, Result, SourceOffset, SourcePartition, SourceRecord, SourceTask,
    SourceTaskContext, async_trait,
};
use connect_capture::RunTracker;
use connect_capture::new_uuid;
use connect_sql::ErrorReason;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::catalog::{self, CatalogTable};
use super::definition::STREAMING_DELAY_MS;
use super::failover::SlotFailover;
use super::health::task_health;
use super::lag::LagMetrics;
use super::ledger::{CatalogCheck, TableLedger};
use super::offset::Offset;
use super::plan::SnapshotMode;
use super::read_through::PendingCatalogCheck;
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::snapshot::SnapshotReader;
use super::snapshot_tables::{self, Candidates};
use super::split::publications::Availability;
use super::startup::{ActiveSource, SourceOpener};
use super::streaming::{BackgroundCheck, Outcome, StreamReader};
use super::table_status::statuses;
use super::watch::{PublicationState, PublicationWatcher};
use crate::records::RecordFactory;

/// Initial delay before a retry. It doubles up to `slot.retry.delay.ms`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
const MAX_DOUBLINGS: u32 = 16;
/// `poll` returns after this time, so that the task status can show what the task is waiting for.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// A new connection ends an outage once it has delivered records, or has lasted this long. An error that recurs right
/// after each connection attempt therefore stays visible.
const PROBATION: Duration = Duration::from_secs(5);
/// How long a stopping task waits for the slot to be dropped, if `slot.drop.on.stop` is set.
const DROP_SLOT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often offsets are written while existing rows are read. This bounds the work that a crash repeats.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// A copy writes its offset this long after its last record, because `pg_upgrade` rejects a slot with unconfirmed
/// changes.
const IDLE_FLUSH_DELAY: Duration = Duration::from_secs(5);

/// The task of the PostgreSQL CDC connector.
#[derive(Default)]
pub struct PostgresConnectorTask {
    context: Option<SourceTaskContext>,
    running: Option<RunningTask>,
}

struct RunningTask {
    opener: Arc<SourceOpener>,
    /// The offset to resume from on the next connection attempt. `None` starts from scratch.
    offset: Option<Offset>,
    state: TaskState,
    /// Number of consecutive failed attempts.
    failures: u32,
    metrics: Arc<LagMetrics>,
    /// Whether startup has succeeded once, which means that the publication is prepared.
    has_opened: bool,
    watch: PublicationWatcher,
    catalog_check: Option<PendingCatalogCheck>,
    /// When the current snapshot or stream was opened.
    opened_at: Instant,
    /// Set while the snapshot's polls return no rows.
    snapshot_wait: Option<Waiting>,
    /// The offset of the last record that the current snapshot has returned.
    snapshot_offset: Option<SourceOffset>,
    flushed_at: Instant,
    /// See [`IDLE_FLUSH_DELAY`].
    idle_flush_at: Option<Instant>,
    /// Whether the watcher waits for the slot to advance.
    is_flush_needed: bool,
}

enum TaskState {
    /// Waiting to retry after a transient error.
    Backoff {
        until: Instant,
        reason: String,
    },
    /// Starting up. This can be slow, because creating a slot waits for all open transactions.
    Opening(BoxFuture<'static, Result<ActiveSource>>),
    Reading(ActiveSource),
}

#[async_trait]
impl SourceTask for PostgresConnectorTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        self.running.as_ref().map(|running| running.metrics.clone() as Arc<dyn PluginMetrics>)
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    /// Starts the task without contacting the server. Connecting happens in `poll`, which is retried if the server is
    /// unavailable.
    async fn start(&mut self, props: Props) -> Result<()> {
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let (settings, record_settings) = ConnectorSettings::parse(&props)?;
        let prefix = props.get("topic.prefix").map_or("", |prefix| prefix.trim());
        let partition: SourcePartition = Arc::new(FieldMap::new().with("server", prefix));
        let offsets = context.offset_storage_reader().clone();
        let records = Arc::new(RecordFactory::new(record_settings, &settings.rules.database, &new_uuid()));
        let metrics = Arc::new(LagMetrics::new(prefix, &settings.rules.slot));
        let health = task_health(context.health().clone(), &settings.server);

        // Unlike the memos, the offset reader waits out an outage of Kafka.
        offsets.offset(&partition).await?;
        let memos = context.health().tables().memos().await?;
        let ledger = Arc::new(TableLedger::new(context.health().clone(), &settings, &memos));

        let marks = context.health().tables().stored_mark_causes().await?;
        ledger.restore_needed_copies(&settings, &marks);

        records.history().restore(&memos, ledger.reporter());
        if settings.provides_definitions {
            ledger.mark_excluded_columns(&records);
        }

        let new_runs = || {
            let runs = RunTracker::new(&memos, &ledger.reporter(), settings.is_filtered);
            Arc::new(runs.with_partial_tables(settings.partial_tables()))
        };
        let runs = settings.provides_positions.then(new_runs);
        let failover = SlotFailover::new(&settings.rules.slot, settings.failover, context.health().clone());

        let opener = Arc::new(SourceOpener { settings, records, partition, offsets, health, ledger, runs, failover });
        let stored = opener.stored_offset().await?;
        opener.settings.tables.guard.restore(&memos, stored.is_some(), opener.ledger.reporter());

        // With `snapshot.mode=always`, every start ignores the offset.
        let offset = stored.filter(|_| opener.settings.rules.mode != SnapshotMode::Always);
        opener.ledger.check_memos(&opener.settings, offset.as_ref());

        let prepare_publication = true;
        let state = TaskState::Opening(Box::pin(opener.clone().open(offset.clone(), prepare_publication)));
        let watch = PublicationWatcher::new(opener.settings.stream_options.status_interval);
        self.running = Some(RunningTask {
            opener,
            offset,
            state,
            failures: 0,
            metrics,
            has_opened: false,
            watch,
            catalog_check: None,
            opened_at: Instant::now(),
            snapshot_wait: None,
            snapshot_offset: None,
            flushed_at: Instant::now(),
            idle_flush_at: None,
            is_flush_needed: false,
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        match &mut self.running {
            Some(running) => running.poll().await,
            None => Err(ConnectError::fatal("the task was polled before it was started")),
        }
    }

    fn avoids_oversized_records(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.opener.settings.avoids_oversized_events)
    }

    async fn avoid_oversized_record(&mut self, number: u64, reason: &str) -> Result<bool> {
        match &self.running {
            Some(running) => running.opener.ledger.oversized.avoid(number, reason).await,
            None => Ok(false),
        }
    }

    /// Zero, because `poll` itself waits for changes.
    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        match &mut self.running {
            Some(RunningTask { state: TaskState::Reading(ActiveSource::Streaming(streaming)), .. }) => {
                streaming.take_advanced_offset()
            }
            _ => None,
        }
    }

    fn take_flush_request(&mut self) -> bool {
        let Some(running) = &mut self.running else { return false };

        let is_due = running.flushed_at.elapsed() >= FLUSH_INTERVAL
            && match &running.state {
                TaskState::Reading(ActiveSource::Snapshot(_)) => true,
                TaskState::Reading(ActiveSource::Streaming(streaming)) => {
                    std::mem::take(&mut running.is_flush_needed)
                        || running.idle_flush_at.take_if(|due| *due <= Instant::now()).is_some()
                        || streaming.awaits_commit()
                }
                _ => false,
            };

        if is_due {
            running.flushed_at = Instant::now();
        }
        is_due
    }

    async fn commit(&mut self) -> Result<()> {
        match &mut self.running {
            Some(running) => running.flush_committed_offset().await,
            None => Ok(()),
        }
    }

    async fn stop(&mut self) -> Result<()> {
        if let Some(RunningTask { opener, state, .. }) = self.running.take() {
            match state {
                TaskState::Reading(ActiveSource::Streaming(streaming)) => streaming.close().await,
                // Drop the state now, because its connection may hold the slot.
                other => drop(other),
            }
            if opener.settings.drops_slot_on_stop {
                let dropped = timeout(DROP_SLOT_TIMEOUT, opener.drop_slot()).await;
                let timed_out = |_| Err(ConnectError::retriable("the slot is in use by another client"));
                if let Err(error) = dropped.unwrap_or_else(timed_out) {
                    tracing::warn!(%error, "failed to drop the replication slot; it continues to retain WAL");
                }
            }
        }
        Ok(())
    }
}

impl RunningTask {
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let was_backing_off = matches!(self.state, TaskState::Backoff { .. });
        match self.advance().await {
            Err(error) if error.is_retriable() && !was_backing_off => {
                self.schedule_retry(&error);
                Err(error)
            }
            Err(error) => Err(match &self.state {
                TaskState::Reading(ActiveSource::Snapshot(snapshot)) => with_progress(&error, snapshot),
                _ => error,
            }),
            Ok(records) => {
                if self.opener.settings.avoids_oversized_events {
                    self.opener.ledger.oversized.on_poll(&records);
                }
                Ok(records)
            }
        }
    }

    async fn advance(&mut self) -> Result<Vec<SourceRecord>> {
        let SourceOpener { settings, health, .. } = &*self.opener;
        match &mut self.state {
            TaskState::Backoff { until, reason } => {
                let remaining = until.saturating_duration_since(Instant::now());
                sleep(remaining.min(POLL_TIMEOUT)).await;
                if remaining > POLL_TIMEOUT {
                    // Keep reporting the same error during the backoff.
                    return Err(ConnectError::retriable(reason.as_str()));
                }
                self.open(Duration::ZERO);
            }
            TaskState::Opening(opening) => {
                if let Ok(opened) = timeout(POLL_TIMEOUT, opening).await {
                    self.state = TaskState::Reading(opened?);
                    (self.has_opened, self.opened_at) = (true, Instant::now());
                }

                if let TaskState::Reading(ActiveSource::Streaming(streaming)) = &mut self.state {
                    return Ok(streaming.take_announcements());
                }
            }
            TaskState::Reading(ActiveSource::Snapshot(snapshot)) => {
                let waiting = self.snapshot_wait.take().unwrap_or_else(|| health.waiting_for_snapshot_rows());
                let mut records = snapshot.read(settings.max_batch_size).await?;
                if let Some(runs) = &self.opener.runs {
                    runs.stamp_snapshot(&mut records);
                }
                self.opener.ledger.flush_layouts().await?;

                self.failures = 0;
                if let Some(record) = records.last() {
                    self.snapshot_offset = Some(record.source_offset.clone());
                }

                health.set_snapshot(Some(snapshot.progress()));
                if !records.is_empty() || snapshot.end_offset().is_some() {
                    health.end_outage();
                } else {
                    self.snapshot_wait = Some(waiting);
                }

                if let Some(end) = snapshot.end_offset() {
                    let delay = settings.snapshot.streaming_delay;
                    health.set_snapshot(None);
                    health.delaying(STREAMING_DELAY_MS, delay);
                    self.offset = Some(end);
                    self.snapshot_offset = None;
                    self.open(delay);
                }
                return Ok(records);
            }
            TaskState::Reading(ActiveSource::Streaming(streaming)) => {
                // One wait covers both steps, so that a check that times out does not end the stall.
                let _waiting = health.waiting_for_response();

                if let Some(check) = streaming.take_background_check() {
                    let extended = on_background_check(&mut self.watch, check);
                    self.catalog_check = self.catalog_check.take().or(extended);
                }

                let is_due = !streaming.has_background_check()
                    && (streaming.take_due_definitions() || self.watch.is_due(streaming.needs_catalog_check()));

                if is_due && !streaming.start_background_check(&self.opener) {
                    self.catalog_check.take_if(|catalog_check| catalog_check.extended_to.is_some());

                    let digest_started_at = Instant::now();
                    Box::pin(streaming.begin_full_check(settings)).await?;
                    self.watch.set_digest_duration(digest_started_at.elapsed());

                    if let Some(session) = streaming.catalog()
                        && self.opener.failover.check(session).await?
                    {
                        self.offset = Some(streaming.offset().clone());
                        self.open(Duration::ZERO);
                        return Ok(vec![]);
                    }

                    let started_at = SystemTime::now();
                    let splitting =
                        Box::pin(check_publication(&mut self.watch, &self.opener, streaming, self.opened_at)).await?;

                    self.is_flush_needed |= matches!(splitting, Some(Availability::Waiting(_)));
                    if splitting == Some(Availability::AfterReconnect) {
                        self.offset = Some(streaming.offset().clone());
                        self.open(Duration::ZERO);
                        return Ok(vec![]);
                    }

                    if streaming.has_catalog_check() {
                        let interval = started_at.elapsed().unwrap_or_default() + self.watch.time_to_next_check();
                        self.catalog_check.get_or_insert(PendingCatalogCheck {
                            started_at,
                            interval,
                            extended_to: None,
                        });
                    }
                }

                // The server describes a table once per connection, and the task has discarded that description.
                if settings.tables.guard.take_release() {
                    self.offset = Some(streaming.offset().clone());
                    self.watch.check_at_once();
                    self.open(Duration::ZERO);
                    return Ok(vec![]);
                }

                let records = streaming.read(settings).await?;
                self.opener.ledger.flush_layouts().await?;

                if settings.provides_positions && !records.is_empty() {
                    self.idle_flush_at = Some(Instant::now() + IDLE_FLUSH_DELAY);
                }

                match self.catalog_check.take_if(|catalog_check| catalog_check.is_reached(streaming)) {
                    Some(catalog_check) if catalog_check.is_outdated(&self.opener, streaming) => {
                        self.watch.check_at_once()
                    }
                    Some(catalog_check) => catalog_check.confirm(&self.opener, streaming),
                    None => {}
                }

                self.metrics.set(Some(streaming.lag()));
                streaming.report(health, !records.is_empty() || self.opened_at.elapsed() >= PROBATION);
                self.failures = 0;
                return Ok(records);
            }
            TaskState::Reading(ActiveSource::Finished) => {
                health.finished(POLL_TIMEOUT);
                reject_copy_requests(&self.opener.ledger).await?;
                sleep(POLL_TIMEOUT).await;
            }
        }
        Ok(vec![])
    }

    fn open(&mut self, delay: Duration) {
        self.catalog_check = None;

        let (opener, offset, prepare_publication) = (self.opener.clone(), self.offset.clone(), !self.has_opened);
        self.state = TaskState::Opening(Box::pin(async move {
            sleep(delay).await;
            opener.open(offset, prepare_publication).await
        }));
    }

    /// Schedules a retry. Streaming resumes after the last message, because the runtime already has all records up to
    /// it. The backfill finishes an incomplete snapshot.
    fn schedule_retry(&mut self, error: &ConnectError) {
        if let TaskState::Reading(ActiveSource::Streaming(streaming)) = &self.state {
            self.offset = Some(streaming.offset().clone());
        }
        if let Some(fields) = self.snapshot_offset.take() {
            self.offset = Offset::read(&fields).ok();
        }

        let max_backoff = self.opener.settings.retry_delay.max(Duration::from_millis(10));
        let backoff = connect_backoff::exponential(INITIAL_BACKOFF, self.failures.min(MAX_DOUBLINGS), max_backoff);
        self.failures += 1;
        self.metrics.set(None);
        self.opener.health.retrying(error);
        self.state = TaskState::Backoff { until: Instant::now() + backoff, reason: error.message().to_owned() };
    }

    /// Confirms the committed offset to the server, so that it can recycle earlier WAL.
    async fn flush_committed_offset(&mut self) -> Result<()> {
        let TaskState::Reading(ActiveSource::Streaming(streaming)) = &mut self.state else { return Ok(()) };
        let confirms_lsn = self.opener.settings.flushes_lsn && streaming.has_unflushed_lsn();
        if !confirms_lsn && !streaming.awaits_commit() {
            return Ok(());
        }

        let Some(offset) = self.opener.stored_offset().await? else { return Ok(()) };
        streaming.on_commit(&offset);
        if confirms_lsn {
            streaming.flush_offset(&offset);
        }
        Ok(())
    }
}

/// Ends the requests to a task that has no stream to merge rows with. A mark tells the user.
async fn reject_copy_requests(ledger: &TableLedger) -> Result<()> {
    let reporter = ledger.reporter();

    for request in reporter.copy_requests().await? {
        let message = "it was not copied again, because snapshot.mode is initial_only. Reset the offsets instead";
        tracing::warn!(table = request.table, "{message}");

        for table in request.table.map_or_else(|| ledger.table_names(), |table| vec![table]) {
            reporter.mark(&table, Difference::MissingRows, message);
        }
        reporter.finish_copy_request(&request.id);
    }
    Ok(())
}

/// Adds the progress of the snapshot to the error that ends it, because a failed task reports no conditions.
fn with_progress(error: &ConnectError, snapshot: &SnapshotReader) -> ConnectError {
    let progress = snapshot.progress().message;

    ConnectError::new(error.kind(), format!("{error}. A restart completes the unfinished {progress}"))
        .with_remedy_of(error)
}

/// Schedules the next check. Returns the extended catalog check if the catalog is unchanged.
fn on_background_check(watch: &mut PublicationWatcher, check: BackgroundCheck) -> Option<PendingCatalogCheck> {
    let BackgroundCheck { started_at, duration, outcome } = check;
    watch.set_digest_duration(Duration::ZERO);
    watch.schedule_next_check(duration);

    match outcome {
        Outcome::Unchanged { wal_end, .. } => {
            let interval = started_at.elapsed().unwrap_or_default() + watch.time_to_next_check();
            Some(PendingCatalogCheck { started_at, interval, extended_to: Some(wal_end) })
        }
        Outcome::Postponed => None,
        Outcome::NeedsFullCheck => {
            watch.check_at_once();
            None
        }
    }
}

/// Publishes new tables, and checks the others. Returns whether tables can be split, unless the check is postponed.
async fn check_publication(
    watch: &mut PublicationWatcher,
    opener: &SourceOpener,
    streaming: &mut StreamReader,
    opened_at: Instant,
) -> Result<Option<Availability>> {
    let stored_offset = if streaming.offset().backfill.is_empty() { None } else { opener.stored_offset().await? };
    let committed_backfill = stored_offset.map(|offset| offset.backfill).unwrap_or_default();
    let Some(session) = streaming.catalog() else { return Ok(None) };
    let Some(mut state) = watch.check(session, opener, &committed_backfill, streaming.reads_split_tables).await? else {
        return Ok(None);
    };

    if streaming.is_backfilling() {
        state.splitting = state.splitting.during_backfill(opened_at);
    }
    if state.splitting == Availability::AfterReconnect {
        watch.check_at_once();
        return Ok(Some(state.splitting));
    }

    let started_at = Instant::now();
    let added = added_tables(session, &opener.settings, &streaming.offset().backfill, &state).await?;
    streaming.set_added_tables(added);
    streaming.set_new_partitions(state.new_partitions.clone());

    match check_tables(opener, streaming, &state).await {
        Err(error) if error.reason() == ErrorReason::Unreachable => return Err(error.into()),
        Err(error) => tracing::warn!(%error, "cannot check the tables; will retry"),
        Ok(()) => streaming.complete_full_check(watch.is_idle()),
    }
    watch.schedule_next_check(started_at.elapsed());
    Ok(Some(state.splitting))
}

/// Returns the new tables that are yet to be published, or whose rows are yet to be read.
async fn added_tables(
    session: &SqlSession,
    settings: &ConnectorSettings,
    earlier: &[String],
    publication: &PublicationState,
) -> Result<Vec<String>> {
    let names: HashSet<String> = earlier.iter().chain(&publication.backfill).cloned().collect();
    if names.is_empty() {
        return Ok(vec![]);
    }

    let readable = snapshot_tables::select(session, settings, Candidates::Published, Some(&names)).await?;
    let readable = readable.iter().map(|(table, _)| format!("{}.{}", table.schema, table.name));
    let unpublished = publication.unpublished.iter().map(|((schema, name), _)| format!("{schema}.{name}"));

    let added: BTreeSet<String> = readable.chain(unpublished).filter(|name| names.contains(name)).collect();
    Ok(added.into_iter().collect())
}

/// Reports the state of each table, and starts a catalog check unless the stream has yet to reach the last one.
async fn check_tables(
    opener: &SourceOpener,
    streaming: &mut StreamReader,
    publication: &PublicationState,
) -> connect_sql::Result<()> {
    let SourceOpener { settings, records, ledger, .. } = opener;
    let Some(session) = streaming.catalog() else { return Ok(()) };

    opener.check_rules(session, Candidates::Published).await?;

    let published = catalog::tables(session, &settings.publication.name).await?;
    let captured: Vec<&CatalogTable> =
        published.iter().filter(|table| settings.tables.should_snapshot(&table.schema, &table.name)).collect();

    let offset = streaming.offset();
    let mut statuses = statuses(session, opener, &captured, publication).await?;
    let mut copied: HashSet<String> = offset.incremental.remaining().iter().map(|it| it.0.to_owned()).collect();

    for table in &captured {
        let name = format!("{}.{}", table.schema, table.name);

        if let Some(status) = statuses.get_mut(&name) {
            streaming.describe_partitions(table.oid, status);
        }
        if offset.awaits_rows(table.oid, &name) || offset.copies.finished.contains(&table.oid) {
            statuses.entry(name.clone()).and_modify(|status| status.state = TableState::Pending);
            copied.insert(name);
        }
    }
    ledger.set_statuses(statuses, &copied);

    if !streaming.has_catalog_check() {
        let publishes_truncate = publication.operations.has_truncate();
        let catalog_check =
            CatalogCheck::take(session, settings, records, ledger, &captured, publishes_truncate).await?;
        streaming.set_catalog_check(catalog_check);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::Severity;
    use connect_api::testing::{MemoryOffsets, SourceRunner, props};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns settings for a server that closes every connection immediately.
    async fn broken_server() -> Props {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let mut all = props([("database.hostname", "127.0.0.1"), ("database.user", "me"), ("topic.prefix", "shop")]);
        all.extend(props([("database.dbname", "shop"), ("database.port", &port.to_string())]));
        all
    }

    #[tokio::test]
    async fn closed_connections_are_retried() {
        let (offsets, props) = (MemoryOffsets::default(), broken_server().await);
        let mut runner = SourceRunner::start(PostgresConnectorTask::default(), props, &offsets).await.unwrap();
        let mut errors = vec![];
        while errors.len() < 3 {
            match runner.poll().await {
                Ok(records) => assert!(records.is_empty()),
                Err(error) => errors.push(error),
            }
        }
        for error in errors {
            assert!(error.is_retriable() && error.message().contains("PostgreSQL"), "{error}");
        }
        runner.stop().await.unwrap();
    }

    #[tokio::test]
    async fn task_stays_blocked_across_retries() {
        let (offsets, mut settings) = (MemoryOffsets::default(), broken_server().await);
        settings.extend(props([("slot.retry.delay.ms", "10")]));
        let mut runner = SourceRunner::start(PostgresConnectorTask::default(), settings, &offsets).await.unwrap();
        let health = runner.context().health().clone();
        assert!(health.report().conditions[0].0.message.starts_with("connecting to PostgreSQL at 127.0.0.1:"));

        while runner.poll().await.is_ok() {}
        let since = health.report().conditions[0].1;

        for _ in 0..10 {
            let _ = runner.poll().await;

            let report = health.report();
            let [(condition, current_since)] = &report.conditions[..] else { panic!("{report:?}") };
            assert!(condition.message.starts_with("cannot connect to PostgreSQL at 127.0.0.1:"), "{condition:?}");
            assert_eq!((condition.severity, *current_since, report.caught_up), (Severity::Blocked, since, None));
        }
    }

    #[tokio::test]
    async fn unreadable_offset_fails_start() {
        let (offsets, props) = (MemoryOffsets::default(), broken_server().await);
        let partition = Arc::new(FieldMap::new().with("server", "shop"));
        offsets.set(partition, Arc::new(FieldMap::new().with("file", "binlog.000001")));
        let started = SourceRunner::start(PostgresConnectorTask::default(), props, &offsets).await;
        let error = started.err().unwrap();
        assert!(error.message().contains("no lsn") && error.message().contains("different connector name"), "{error}");
    }
}
