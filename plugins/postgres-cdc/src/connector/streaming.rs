//! Implements the streaming phase, which reads changes from the replication slot until the connection ends.

mod announcements;
mod background;
mod checks;
mod lookups;

use std::collections::{HashSet, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use connect_api::tables::TableStatus;
use connect_api::{ConnectError, Result, SourceOffset, SourcePartition, SourceRecord};
use connect_capture::{TaskHealth, now_nanos};
use connect_sql::ErrorReason;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::background::BackgroundQuery;
pub(super) use self::checks::{BackgroundCheck, Outcome};
use super::backfill::Backfill;
use super::catalog::wal_end;
use super::chunk::ChunkReader;
use super::commit_wait::CommitWait;
use super::digest::CheckedDigests;
use super::flushed::FlushedLsn;
use super::incremental::StepOutcome;
use super::lag::Lag;
use super::ledger::CatalogCheck;
use super::liveness::{self, RESPONSE_TIMEOUT, SILENCE_MAX, SILENCE_SUSPICIOUS};
use super::offset::{Lineage, Offset};
use super::processor::ChangeProcessor;
use super::reader_mark;
use super::replay::{ReplayVerdict, ReplayVerifier};
use super::reselect::ReadFailures;
use super::session::{BackendProcess, SqlSession};
use super::settings::{ConnectorSettings, Heartbeat};
use super::split::NewPartitions;
use crate::stream::{ChangeStream, Event, Lsn, Message};

/// How long each poll waits for a change.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of messages per poll, including those that produce no records.
const MESSAGES_MAX: usize = 8192;
/// The same with blocks, whose size normally ends the poll first.
const BLOCK_MESSAGES_MAX: usize = 65_536;
/// Maximum total size of the values in one poll. The last message may exceed it.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// How often to query the end of the WAL to compute the lag.
const WAL_END_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often to ask whether the server process of a silent stream is busy, and how long to wait for the response.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const NANOS_PER_MICRO: i64 = 1000;
/// Settings for the catalog session. The timeouts are short, because its queries are fast unless a table is locked. Its
/// writes (from `heartbeat.action.query`) do not wait for synchronous standbys, because the server may count the
/// connector itself as one. Compiling a catalog query takes longer than running it.
const SESSION_SETTINGS: &str = "\
    SET statement_timeout = '20s'; SET lock_timeout = '1s'; SET synchronous_commit = local; \
    SELECT pg_catalog.set_config(name, 'off', false) FROM pg_catalog.pg_settings WHERE name = 'jit'";

/// A replication stream together with a session for catalog queries.
pub(super) struct StreamReader {
    changes: ChangeStream,
    catalog_session: Arc<SqlSession>,
    processor: ChangeProcessor,
    /// `None` if incremental snapshots are disabled.
    chunk_reader: Option<ChunkReader>,
    backfill: Backfill,
    /// Messages that have been received but not processed. The first may be waiting for its commit to become visible,
    /// or for rows of its table that are being read.
    lookahead: VecDeque<Message>,
    commit_wait: CommitWait,
    /// The tables that had to be looked up before the current transaction was visible.
    uncommitted_tables: HashSet<u32>,
    /// Such tables of earlier transactions, which are looked up again at their next change.
    outdated_tables: HashSet<u32>,
    /// Whether the last catalog check has left no comparison and no definition for the next one.
    pub(super) is_catalog_check_complete: bool,
    /// Whether the stream names the publications of [split](super::split) tables.
    pub(super) reads_split_tables: bool,
    definitions_resume_at: Option<std::time::Instant>,
    /// How many rows to reselect at once, given the size of the last ones.
    reselect_rows_max: usize,
    read_failures: ReadFailures,
    /// A catalog check whose position the stream has yet to reach.
    catalog_check: Option<CatalogCheck>,
    digests: CheckedDigests,
    background_check: BackgroundQuery<BackgroundCheck>,
    /// (table OID, enum label) pairs that have already triggered a catalog lookup. A label in an old change may no
    /// longer exist, so each is looked up only once.
    checked_enum_labels: HashSet<(u32, String)>,
    /// When the next heartbeat is due.
    next_heartbeat_at: Instant,
    /// An error to return on the next poll, after the records that preceded it.
    pending_error: Option<ConnectError>,
    flushed: FlushedLsn,
    lag: Lag,
    /// When to query the end of the WAL next.
    next_wal_poll_at: Instant,
    wal_end_query: BackgroundQuery<Option<Lsn>>,
    /// The WAL sender process.
    wal_sender: BackendProcess,
    /// When to probe the WAL sender next, if the stream is silent.
    next_probe_at: Instant,
    /// Whether the last probe during the current silence found no sign that the WAL sender is busy.
    has_probe_failed: bool,
    /// Set while the server resends changes from before the stored offset. The verifier checks that they match what was
    /// already delivered. If they do, later offsets get this lineage, which identifies the current server.
    replay: Option<(ReplayVerifier, Lineage)>,
}

/// The remaining capacity of one poll.
struct PollBudget {
    records_max: usize,
    messages_left: usize,
    bytes_left: usize,
}

impl PollBudget {
    fn new(records_max: usize) -> PollBudget {
        PollBudget { records_max, messages_left: MESSAGES_MAX, bytes_left: BATCH_BYTES_MAX }
    }

    /// Rows in blocks do not count as records.
    fn for_blocks(records_max: usize) -> PollBudget {
        PollBudget { messages_left: BLOCK_MESSAGES_MAX, ..PollBudget::new(records_max) }
    }

    /// Deducts a message from the budget.
    fn consume(&mut self, event: &Event) {
        self.messages_left -= 1;
        self.bytes_left = self.bytes_left.saturating_sub(event.text_bytes());
    }

    /// Returns whether another message fits, given the number of records so far.
    fn has_capacity(&self, records: usize) -> bool {
        records < self.records_max && self.messages_left > 0 && self.bytes_left > 0
    }
}

impl StreamReader {
    pub fn new(
        changes: ChangeStream,
        wal_sender: BackendProcess,
        session: SqlSession,
        processor: ChangeProcessor,
        chunk_reader: Option<ChunkReader>,
        backfill: Backfill,
        replay: Option<(ReplayVerifier, Lineage)>,
    ) -> StreamReader {
        changes.end_when_connection_closes(session.io_task());
        let now = Instant::now();
        StreamReader {
            changes,
            catalog_session: Arc::new(session),
            processor,
            chunk_reader,
            backfill,
            lookahead: VecDeque::new(),
            commit_wait: CommitWait::default(),
            uncommitted_tables: HashSet::new(),
            outdated_tables: HashSet::new(),
            is_catalog_check_complete: false,
            reads_split_tables: false,
            definitions_resume_at: None,
            reselect_rows_max: 1,
            read_failures: ReadFailures::default(),
            catalog_check: None,
            digests: CheckedDigests::default(),
            background_check: BackgroundQuery::default(),
            checked_enum_labels: HashSet::new(),
            next_heartbeat_at: now,
            pending_error: None,
            flushed: FlushedLsn::default(),
            lag: Lag::default(),
            next_wal_poll_at: now,
            wal_end_query: BackgroundQuery::default(),
            wal_sender,
            next_probe_at: now,
            has_probe_failed: false,
            replay,
        }
    }

    /// Opens a session for catalog queries.
    pub async fn open_catalog_session(settings: &ConnectorSettings) -> Result<SqlSession> {
        let session = SqlSession::open(&settings.server, settings.statements.as_deref()).await?;
        let session = session.with_timeout(RESPONSE_TIMEOUT);
        session.execute(SESSION_SETTINGS).await?;
        Ok(session)
    }

    /// Returns the session for catalog queries, or `None` if it is closed or an error is pending.
    pub fn catalog(&self) -> Option<&SqlSession> {
        Some(&*self.catalog_session).filter(|session| self.pending_error.is_none() && !session.is_closed())
    }

    pub fn set_added_tables(&mut self, tables: Vec<String>) {
        self.processor.set_added_tables(tables);
    }

    pub fn set_new_partitions(&mut self, partitions: NewPartitions) {
        self.backfill.set_new_partitions(partitions);
    }

    /// Returns whether partitions that the last catalog check has seen are yet to be published or read.
    pub fn awaits_partitions(&self) -> bool {
        self.backfill.awaits_partitions()
    }

    /// Shows in a table's status that its new partitions are late.
    pub fn describe_partitions(&self, table: u32, status: &mut TableStatus) {
        self.backfill.describe_partitions(table, status);
    }

    /// Returns whether a copy request or a resumed run is waiting for a catalog check to be taken.
    pub fn needs_catalog_check(&self) -> bool {
        self.catalog_check.is_none() && (self.backfill.needs_catalog_check() || self.processor.is_resuming())
    }

    /// Returns whether the backfill or the shapes have made progress that is not known to be committed.
    pub fn awaits_commit(&self) -> bool {
        self.backfill.awaits_commit(self.offset())
            || self.processor.ledger().awaits_commit(self.offset().stream_position())
    }

    pub fn on_commit(&mut self, committed: &Offset) {
        self.backfill.on_commit(committed, &mut self.processor);

        // After a gap, the committed offset may be a position in another log.
        if committed.stream_position() <= self.offset().stream_position() {
            self.processor.ledger().on_commit(committed.stream_position());
        }
    }

    pub fn has_rows_to_copy(&self, settings: &ConnectorSettings) -> bool {
        self.backfill.has_work(settings, &self.processor)
    }

    pub fn is_backfilling(&self) -> bool {
        self.backfill.is_reading()
    }

    pub fn has_catalog_check(&self) -> bool {
        self.catalog_check.is_some()
    }

    pub fn set_catalog_check(&mut self, catalog_check: CatalogCheck) {
        self.catalog_check = Some(catalog_check);
        self.digests.on_catalog_check();
    }

    /// Applies the catalog check if all transactions before it have been read.
    async fn apply_catalog_check(
        &mut self,
        read_lsn: Lsn,
        settings: &ConnectorSettings,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        if let Some(catalog_check) = self.catalog_check.take_if(|catalog_check| catalog_check.lsn <= read_lsn) {
            if catalog_check.is_outdated(self.processor.ledger()) {
                self.is_catalog_check_complete = false;
                return Ok(());
            }

            // The catalog check was taken while this stream held the slot, so no earlier run has read beyond it. The
            // backfill waits for a catalog check too.
            if let Some(runs) = self.processor.runs() {
                runs.become_current();
            }

            let read_parts = self.backfill.read_parts(self.offset());
            let applying = catalog_check.apply(
                &self.catalog_session,
                settings,
                self.processor.ledger(),
                self.offset(),
                &read_parts,
            );
            self.is_catalog_check_complete = Box::pin(applying).await?;

            self.processor.append_departures(now_nanos())?;
            self.processor.emit_pending(out);

            if settings.provides_definitions {
                Box::pin(self.emit_definitions(&catalog_check, out)).await?;
            }
            if settings.provides_shapes {
                self.follow_schemas(&catalog_check)?;
            }

            self.processor.record_factory().history().forget_dropped(catalog_check.taken_at);
            self.backfill.on_catalog_check(catalog_check, settings, &mut self.processor);
        }
        Ok(())
    }

    /// Returns the offset after the last message read.
    pub fn offset(&self) -> &Offset {
        self.processor.offset()
    }

    /// Returns the offset if it has advanced without producing a record. See
    /// [`SourceTask::reached`](connect_api::SourceTask::reached).
    pub fn take_advanced_offset(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        self.processor.take_advanced_offset()
    }

    /// Reads the next batch of records. The batch is empty if no captured change has arrived.
    pub async fn read(&mut self, settings: &ConnectorSettings) -> Result<Vec<SourceRecord>> {
        if let Some(error) = self.pending_error.take() {
            return Err(error);
        }
        // A closed session may mean that the server is shutting down and waiting for its replication clients. It then
        // rejects the new session, and that error ends the stream.
        if self.catalog_session.is_closed() {
            self.catalog_session = Arc::new(StreamReader::open_catalog_session(settings).await?);
            self.changes.end_when_connection_closes(self.catalog_session.io_task());
            reader_mark::set(&self.catalog_session, &settings.rules.slot, &settings.name).await;
        }
        if Instant::now() >= self.next_wal_poll_at {
            self.poll_wal_end().await;
            self.check_silence().await?;
        }
        if let Some(end) = self.wal_end_query.take_result().flatten() {
            self.lag.update_wal_end(end, self.processor.offset().resume_lsn(), now_nanos() / NANOS_PER_MICRO);
        }
        self.probe_if_silent().await;
        let mut out = vec![];
        if let Some(heartbeat) = &settings.heartbeat
            && Instant::now() >= self.next_heartbeat_at
        {
            self.emit_heartbeat(heartbeat, &mut out).await?;
        }

        let result = self.read_messages(settings, &mut out).await;
        match &result {
            Err(error) if !error.is_retriable() => self.processor.end_failed_batch(&mut out),
            // After a retriable error, the next connection continues at the current offset.
            _ => self.processor.end_batch(&mut out),
        }

        match result {
            Err(error) if out.is_empty() => Err(error),
            result => {
                self.pending_error = result.err();
                Ok(out)
            }
        }
    }

    /// Appends the records of all buffered messages, or waits for the next message. Records appended before an error
    /// remain valid.
    async fn read_messages(&mut self, settings: &ConnectorSettings, out: &mut Vec<SourceRecord>) -> Result<()> {
        let mut next = self.next_message().await?;
        let new_budget = if settings.writes_blocks { PollBudget::for_blocks } else { PollBudget::new };
        let mut budget = new_budget(settings.max_batch_size);
        let mut now = now_nanos();

        while let Some(mut message) = next.take() {
            if self.processor.must_wait_for_chunk(&message.event) || self.backfill.holds_back(&message.event) {
                self.lookahead.push_front(message);
                break;
            }

            let is_ready = self.look_up_tables(&message.event, settings).await?
                && self.look_up_structures(&message.event).await?
                && (self.replay.is_some() || self.look_up_values(&mut message.event, settings).await?);
            if !is_ready {
                self.lookahead.push_front(message);
                sleep(self.commit_wait.delay()).await;
                break;
            }

            if let Event::Begin { commit, .. } = message.event {
                self.apply_catalog_check(commit, settings, out).await?;
            }

            // A row in a block has no time of its own.
            if !settings.writes_blocks || matches!(message.event, Event::Begin { .. }) {
                now = now_nanos();
            }

            budget.consume(&message.event);
            self.process_message(message, now, out).await?;

            if budget.has_capacity(out.len()) && !self.processor.blocks().is_batch_full() {
                next = self.lookahead.pop_front().or_else(|| self.changes.try_recv());

                if next.is_none() {
                    next = self.linger().await;
                }
            }
        }

        self.processor.ledger().report_changes();
        self.apply_catalog_check(self.offset().resume_lsn(), settings, out).await?;

        if self.replay.is_none() {
            let has_catalog_check = self.has_catalog_check();
            self.backfill.advance(&self.catalog_session, settings, has_catalog_check, &mut self.processor, out).await?;
        }
        Ok(())
    }

    /// Waits briefly for another message if the batch has blocks. The next poll gets any error of the stream.
    async fn linger(&mut self) -> Option<Message> {
        let has_backlog = self.changes.has_backlog();

        // A backfill only advances between polls.
        if self.backfill.is_reading() && !has_backlog {
            return None;
        }

        let deadline = self.processor.blocks().linger_deadline(has_backlog)?;
        timeout_at(deadline, self.changes.next()).await.ok()?.ok()
    }

    /// Returns the next message, or `None` on timeout or when a snapshot, a backfill or a check can advance.
    async fn next_message(&mut self) -> Result<Option<Message>> {
        self.start_snapshot_step();
        if let Some(Message { event, .. }) = self.lookahead.front()
            && !self.processor.must_wait_for_chunk(event)
            && !self.backfill.holds_back(event)
        {
            return Ok(self.lookahead.pop_front());
        }
        if self.catalog_check.as_ref().is_some_and(|catalog_check| catalog_check.lsn <= self.offset().resume_lsn()) {
            return Ok(None);
        }

        tokio::select! {
            biased;
            step_outcome = step_outcome(&mut self.chunk_reader) => {
                self.processor.complete_step(step_outcome?);
                Ok(None)
            }
            message = self.changes.next(), if self.lookahead.is_empty() => Ok(Some(message?)),
            () = self.backfill.wait() => Ok(None),
            () = self.background_check.wait() => Ok(None),
            () = self.wal_end_query.wait() => Ok(None),
            () = sleep(POLL_TIMEOUT) => Ok(None),
        }
    }

    fn start_snapshot_step(&mut self) {
        let Some(chunk_reader) = self.chunk_reader.as_mut().filter(|reader| reader.is_idle()) else { return };
        match self.processor.next_step() {
            Some(step) => chunk_reader.start_step(step),
            None if self.processor.is_incremental_snapshot_finished() => chunk_reader.disconnect(),
            None => {}
        }
    }

    async fn process_message(&mut self, message: Message, now: i64, out: &mut Vec<SourceRecord>) -> Result<()> {
        if self.is_replayed(&message)? {
            return Ok(());
        }
        if let Some(chunk_reader) = &self.chunk_reader
            && self.processor.is_snapshot_request(&message.event)
        {
            self.processor.set_readable_tables(chunk_reader.readable_tables(&self.catalog_session).await?);
        }
        self.lag.observe(&message, now / NANOS_PER_MICRO);

        let change = self.backfill.observe(&message.event);
        let earlier_changes = self.processor.sent_changes();
        self.processor.process(message, now, out)?;

        if let Some(change) = change.filter(|_| self.processor.sent_changes() > earlier_changes) {
            self.backfill.on_emitted(&change);
        }
        Ok(())
    }

    /// Returns whether the message was delivered before and only serves to verify the WAL.
    fn is_replayed(&mut self, message: &Message) -> Result<bool> {
        let Some((replay, current_lineage)) = &mut self.replay else { return Ok(false) };
        match replay.check(message) {
            ReplayVerdict::Skip => Ok(true),
            ReplayVerdict::Verified => {
                self.processor.adopt_lineage(current_lineage.clone());
                self.replay = None;
                Ok(false)
            }
            ReplayVerdict::Diverged => {
                // The next start applies `snapshot.mode` and `offset.mismatch.strategy`.
                self.processor.mark_diverged();
                Err(ConnectError::retriable("the server's WAL differs from the WAL that the offset was read from"))
            }
        }
    }

    async fn check_silence(&self) -> Result<()> {
        if self.changes.time_since_last_receive() < SILENCE_MAX {
            return Ok(());
        }
        let verdict = liveness::check(&self.catalog_session, self.wal_sender).await;
        // The server may have finished its work during the check.
        if self.changes.time_since_last_receive() < SILENCE_MAX { Ok(()) } else { verdict }
    }

    /// Finds out early whether a silence is an outage. This only affects the health, and never closes the stream.
    async fn probe_if_silent(&mut self) {
        if self.changes.time_since_last_receive() < SILENCE_SUSPICIOUS {
            self.has_probe_failed = false;
        } else if Instant::now() >= self.next_probe_at {
            let verdict = timeout(PROBE_TIMEOUT, liveness::check(&self.catalog_session, self.wal_sender)).await;

            self.has_probe_failed = !matches!(verdict, Ok(Ok(())));
            self.next_probe_at = Instant::now() + PROBE_INTERVAL;
        }
    }

    /// Reports the state of the stream. `has_proven_itself` ends an earlier outage even if the stream is still behind.
    pub fn report(&self, health: &TaskHealth, has_proven_itself: bool) {
        let time_to_doubt = SILENCE_SUSPICIOUS.checked_sub(self.changes.time_since_last_receive());
        if time_to_doubt.is_none() && self.has_probe_failed {
            return health.unresponsive(SILENCE_SUSPICIOUS);
        }

        health.set_backlog(self.lag.backlog(self.offset().resume_lsn()));
        health.set_snapshot(self.processor.incremental_progress().or_else(|| self.backfill.progress(self.offset())));

        let caught_up_for = time_to_doubt.filter(|_| self.lag.is_caught_up());
        if let Some(next_check) = caught_up_for {
            health.confirm_caught_up(next_check);
        }
        if has_proven_itself || caught_up_for.is_some() {
            health.end_outage();
        }
    }

    /// Starts to query the end of the WAL, and waits for it only while the backlog is unknown. A failure only makes the
    /// lag metrics stale.
    async fn poll_wal_end(&mut self) {
        self.next_wal_poll_at = Instant::now() + WAL_END_POLL_INTERVAL;

        if self.wal_end_query.is_idle() {
            let session = self.catalog_session.clone();
            self.wal_end_query.start(async move { wal_end(&session).await.ok().flatten() });

            if self.lag.backlog(self.offset().resume_lsn()).is_none() {
                _ = timeout(POLL_TIMEOUT, self.wal_end_query.wait()).await;
            }
        }
    }

    /// Returns the current replication lag.
    pub fn lag(&self) -> Lag {
        self.lag.with_confirmed_lsn(self.flushed.lsn())
    }

    /// Runs the heartbeat query and emits a heartbeat. The query may write to a captured table to generate changes.
    async fn emit_heartbeat(&mut self, heartbeat: &Heartbeat, out: &mut Vec<SourceRecord>) -> Result<()> {
        self.next_heartbeat_at = Instant::now() + heartbeat.interval;
        if let Some(statement) = &heartbeat.statement
            && let Err(error) = self.catalog_session.execute(statement).await
        {
            if error.reason() == ErrorReason::Unreachable {
                return Err(error.into());
            }
            tracing::warn!(%error, "heartbeat.action.query failed; it will run again at the next heartbeat");
        }
        self.processor.heartbeat(now_nanos(), out)
    }

    /// Returns whether a higher LSN could be confirmed once all offsets are durable.
    pub fn has_unflushed_lsn(&self) -> bool {
        // Wait until the WAL has been verified, because confirming an unverified offset could discard changes that were
        // never read.
        self.replay.is_none() && self.flushed.lags_behind(self.processor.offset())
    }

    /// Confirms a durable offset, so that the server can recycle the WAL before it.
    pub fn flush_offset(&mut self, offset: &Offset) {
        if let Some(lsn) = self.flushed.advance(offset, self.processor.offset()) {
            self.changes.acknowledge(lsn);
        }
    }

    /// Sends the final flushed LSN and closes the stream, which releases the slot.
    pub async fn close(self) {
        self.changes.close().await;
    }
}

/// Waits for the running snapshot step to finish.
async fn step_outcome(chunk_reader: &mut Option<ChunkReader>) -> Result<StepOutcome> {
    match chunk_reader {
        Some(chunk_reader) => chunk_reader.wait_for_step().await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Bytes;

    use super::*;

    #[test]
    fn poll_is_limited_by_records_messages_and_bytes() {
        let logical_message = |length| Event::LogicalMessage {
            is_transactional: false,
            prefix: String::new(),
            content: Bytes::from(vec![0; length]),
        };
        for (event, messages) in [(logical_message(BATCH_BYTES_MAX / 2), 2), (Event::Keepalive, MESSAGES_MAX)] {
            let (mut budget, mut taken) = (PollBudget::new(3), 0);
            while budget.has_capacity(2) {
                budget.consume(&event);
                taken += 1;
            }
            assert_eq!(taken, messages);
        }
        assert!(!PollBudget::new(3).has_capacity(3));
    }
}
