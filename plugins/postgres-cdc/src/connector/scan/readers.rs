//! Runs the queries of ranges in background tasks, one for each session.

use std::sync::Arc;
use std::time::Duration;

use connect_api::Bytes;
use connect_sql::{ErrorReason, Result, SqlError};
use futures_util::FutureExt;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use crate::connector::altered::CurrentCatalog;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::liveness::{self, RESPONSE_TIMEOUT, SILENCE_MAX};
use crate::connector::session::{CopyPoll, DISABLE_TIMEOUTS, SqlSession, get};
use crate::stream::Lsn;

/// A range buffers at most this many bytes and one row. Its session waits if it has more.
const RANGE_BYTES_MAX: usize = 4 << 20;
const BATCH_BYTES: usize = 128 << 10;
/// How long the rows of a slow query wait for more rows.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(200);
const VISIBILITY_RETRY_DELAY: Duration = Duration::from_millis(50);

const BEGIN_TRANSACTION: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL lock_timeout = '200ms'";

/// The transaction's snapshot, the end of the WAL, `wal_writer_delay` in milliseconds, and whether this is a standby.
const VIEW_COLUMNS: &str = "\
    pg_catalog.txid_current_snapshot()::text, \
    CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
    ELSE pg_catalog.pg_current_wal_insert_lsn() END::text, \
    (extract(epoch FROM current_setting('wal_writer_delay')::interval) * 1000)::int8, pg_catalog.pg_is_in_recovery()";

/// The server flushes an asynchronous commit within three times `wal_writer_delay`. The rest is a margin.
const FLUSH_DELAYS: u64 = 5;

/// The requirements for a range that is read in a transaction of its own.
pub(in crate::connector) struct Isolation {
    /// A SQL condition that holds while the table is as planned.
    pub is_unchanged: String,
    /// The transactions that were streamed earlier, and so must be visible.
    pub streamed: Vec<u32>,
    /// Whether to wait for those, instead of failing.
    pub can_wait: bool,
    pub allows_row_security: bool,
}

/// What the transaction of a range can see.
pub(in crate::connector) struct View {
    pub snapshot: MvccSnapshot,
    /// A standby lists no open transactions, so `snapshot` seems to see them. This is the part that it surely sees.
    pub on_standby: Option<MvccSnapshot>,
    /// All visible transactions committed before this position.
    pub lsn: Lsn,
    /// When the server will have written all of those commits. It may not write the rest up to `lsn` for a long time.
    pub written_at: Option<Instant>,
}

impl View {
    pub fn certain_snapshot(&self) -> &MvccSnapshot {
        self.on_standby.as_ref().unwrap_or(&self.snapshot)
    }
}

enum Output {
    View(View),
    Rows { lines: Vec<Bytes>, is_last: bool },
    Failed(SqlError),
}

struct Job {
    query: String,
    isolation: Option<Isolation>,
    /// Whether the transaction ends with the range.
    commits: bool,
    output: mpsc::Sender<Output>,
}

/// The rows of a range, as they arrive.
pub(in crate::connector) struct RangeRows {
    pub view: Option<View>,
    output: mpsc::Receiver<Output>,
    lines: std::vec::IntoIter<Bytes>,
    end: Option<Result<()>>,
}

impl RangeRows {
    /// Returns whether nothing more can be taken until the session delivers.
    pub fn is_starved(&self) -> bool {
        self.lines.len() == 0 && self.end.is_none()
    }

    pub fn is_finished(&self) -> bool {
        self.lines.len() == 0 && self.end == Some(Ok(()))
    }

    pub fn error(&self) -> Option<&SqlError> {
        self.end.as_ref()?.as_ref().err()
    }

    /// Returns the next row if it has arrived.
    pub fn next_line(&mut self) -> Option<Bytes> {
        self.receive();
        self.lines.next()
    }

    /// Takes what has arrived, up to the next row.
    pub fn receive(&mut self) {
        while self.is_starved() {
            match self.output.try_recv() {
                Err(TryRecvError::Empty) => break,
                output => self.accept(output.ok()),
            }
        }
    }

    /// Waits for the session, if the range is starved. This method is cancel safe.
    pub async fn wait(&mut self) {
        if self.is_starved() {
            let output = self.output.recv().await;
            self.accept(output);
        }
    }

    fn accept(&mut self, output: Option<Output>) {
        match output {
            Some(Output::View(view)) => self.view = Some(view),
            Some(Output::Rows { lines, is_last }) => {
                self.lines = lines.into_iter();
                self.end = is_last.then_some(Ok(()));
            }
            Some(Output::Failed(error)) => self.end = Some(Err(error)),
            None => self.end = Some(Err(SqlError::new(ErrorReason::Unreachable, "the reading session has ended"))),
        }
    }
}

/// Sessions that take ranges in turn. Consume the ranges in the order in which they were started. Dropping this value
/// cancels them.
#[derive(Default)]
pub(in crate::connector) struct Readers {
    /// [`Readers::open_ranges_max`] bounds these queues.
    jobs: Vec<mpsc::UnboundedSender<Job>>,
    tasks: JoinSet<()>,
    started: usize,
}

impl Readers {
    pub fn count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns how many ranges keep all sessions busy while the first one is consumed.
    pub fn open_ranges_max(&self) -> usize {
        self.count() * 2 + 1
    }

    /// Adds a reader. Without a session, it opens one.
    pub fn add(&mut self, source: CurrentCatalog, session: Option<Arc<SqlSession>>) {
        let (sender, jobs) = mpsc::unbounded_channel();
        let work = Reader { source, session }.run(jobs).in_current_span();

        self.jobs.push(sender);
        self.tasks.spawn(connect_cpu::inherit(work).boxed());
    }

    /// Starts a range. Without `isolation`, it is read in the session's open transaction.
    pub fn start(&mut self, query: String, isolation: Option<Isolation>) -> RangeRows {
        let commits = isolation.is_some();

        self.start_job(query, isolation, commits)
    }

    /// Starts a range in the transaction that [`Isolation::begin`] has begun in the only reader's session.
    pub fn start_in_snapshot(&mut self, query: String, view: View) -> RangeRows {
        let commits = true;

        RangeRows { view: Some(view), ..self.start_job(query, None, commits) }
    }

    fn start_job(&mut self, query: String, isolation: Option<Isolation>, commits: bool) -> RangeRows {
        let (sender, output) = mpsc::channel(RANGE_BYTES_MAX / BATCH_BYTES);

        if let Some(reader) = self.started.checked_rem(self.count()) {
            // If the reader has failed, the range reports the closed channel.
            let _ = self.jobs[reader].send(Job { query, isolation, commits, output: sender });
        }
        self.started += 1;

        RangeRows { view: None, output, lines: Vec::new().into_iter(), end: None }
    }
}

struct Reader {
    source: CurrentCatalog,
    session: Option<Arc<SqlSession>>,
}

impl Reader {
    async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        while let Some(job) = jobs.recv().await {
            if let Err(error) = self.read(&job).await {
                self.session = None;
                return job.send(Output::Failed(error)).await;
            }
        }
    }

    async fn read(&mut self, job: &Job) -> Result<()> {
        let session = self.session().await?;

        if let Some(isolation) = &job.isolation {
            job.send(Output::View(isolation.begin(&session, &job.query).await?)).await;
        }
        let lines = self.copy(&session, job).await?;

        if job.commits {
            session.execute("COMMIT").await?;
        }
        job.send(Output::Rows { lines, is_last: true }).await;
        Ok(())
    }

    async fn session(&mut self) -> Result<Arc<SqlSession>> {
        if let Some(session) = &self.session {
            return Ok(session.clone());
        }

        let session = self.source.connect().await?.with_timeout(RESPONSE_TIMEOUT);
        session.execute(DISABLE_TIMEOUTS).await?;
        Ok(self.session.insert(Arc::new(session)).clone())
    }

    /// Sends all batches of rows but the last, which it returns.
    async fn copy(&self, session: &SqlSession, job: &Job) -> Result<Vec<Bytes>> {
        let mut rows = session.copy(&job.query).await?;
        let mut lines = vec![];
        let mut bytes = 0;
        let mut sent_at = Instant::now();
        let mut liveness = Ok(());

        loop {
            let (next, has_waited) = match rows.next_if_ready() {
                Some(next) => (next?, false),
                None => (rows.next(BATCH_DELAY_MAX).await?, true),
            };
            let line = match next {
                CopyPoll::Row(line) => Some(line),
                CopyPoll::End => return Ok(lines),
                CopyPoll::TimedOut => None,
            };

            // Reading the clock for every row would be a large part of its cost.
            let is_late = has_waited && sent_at.elapsed() >= BATCH_DELAY_MAX;
            if !lines.is_empty() && (bytes >= BATCH_BYTES || is_late) {
                job.send_batch(std::mem::take(&mut lines), std::mem::take(&mut bytes)).await;
                sent_at = Instant::now();
            }

            // A failed check counts only if no row has arrived during it.
            let last_check = std::mem::replace(&mut liveness, Ok(()));
            if let Some(line) = line {
                bytes += line.len() + size_of::<Bytes>();
                lines.push(line);
                continue;
            }
            last_check?;

            if sent_at.elapsed() >= SILENCE_MAX {
                liveness = self.check_liveness(session).await;
                sent_at = Instant::now();
            }
        }
    }

    async fn check_liveness(&self, session: &SqlSession) -> Result<()> {
        // Do not abandon the range just because the server has no free connection.
        let Ok(probe) = liveness::with_response_timeout(SqlSession::open(&self.source.server, None)).await else {
            return Ok(());
        };

        let verdict = liveness::check(&probe.with_timeout(RESPONSE_TIMEOUT), session.backend()).await;
        verdict.map_err(|error| SqlError::new(ErrorReason::Unreachable, error.message()))
    }
}

impl Job {
    async fn send(&self, output: Output) {
        // The receiver is only dropped together with the readers.
        let _ = self.output.send(output).await;
    }

    /// Pads a batch that has a large row with empty ones, so that the channel's capacity bounds its bytes.
    async fn send_batch(&self, lines: Vec<Bytes>, bytes: usize) {
        self.send(Output::Rows { lines, is_last: false }).await;

        for _ in 1..bytes / BATCH_BYTES {
            self.send(Output::Rows { lines: vec![], is_last: false }).await;
        }
    }
}

impl Isolation {
    /// Begins a transaction that has locked the table, and that sees all changes that were streamed earlier.
    pub async fn begin(&self, session: &SqlSession, query: &str) -> Result<View> {
        let row_security = if self.allows_row_security { "on" } else { "off" };
        let begin = format!("{BEGIN_TRANSACTION}; SET LOCAL row_security = {row_security}; {query} LIMIT 0");

        loop {
            session.execute(&begin).await?;
            if let Some(delay) = connect_failpoints::argument("backfill.range_read") {
                sleep(Duration::from_millis(delay.parse().unwrap_or_default())).await;
            }

            let view = self.view(session).await?;
            let is_current = self.streamed.iter().all(|transaction| view.snapshot.is_visible(*transaction));
            if is_current || connect_failpoints::is_set("backfill.reread") {
                return Ok(view);
            }
            if !self.can_wait {
                return Err(SqlError::new(ErrorReason::Contention, "a commit is waiting for a synchronous standby"));
            }

            session.execute("ROLLBACK").await?;
            sleep(VISIBILITY_RETRY_DELAY).await;
        }
    }

    async fn view(&self, session: &SqlSession) -> Result<View> {
        let rows = session.query(&format!("SELECT {VIEW_COLUMNS} WHERE {}", self.is_unchanged), &[]).await?;
        let row = rows.first().ok_or_else(|| SqlError::new(ErrorReason::Contention, "it was altered or rewritten"))?;

        let invalid = || SqlError::new(ErrorReason::Rejected, "the server returned an invalid snapshot or position");
        let flush_delay = Duration::from_millis(get::<i64>(row, 2)?.unsigned_abs() * FLUSH_DELAYS);
        let snapshot = MvccSnapshot::parse(get(row, 0)?).ok_or_else(invalid)?;

        Ok(View {
            on_standby: get::<bool>(row, 3)?.then(|| snapshot.before_oldest_open()),
            snapshot,
            lsn: get::<&str>(row, 1)?.parse().map_err(|_| invalid())?,
            written_at: Some(Instant::now() + flush_delay),
        })
    }
}
