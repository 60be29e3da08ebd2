//! Connects to the server, decides where reading continues, and retries after errors.

mod cascades;
mod catalog_checks;
mod changes;
mod checkpoints;
mod copies;
mod emitter;
mod output;
mod run;
mod scans;
mod size;
mod statements;
mod takeover;
mod xa;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, HealthReporter};
use connect_capture::{OversizedEvents, TaskHealth};
use connect_change_events::Phase;
use connect_sql::{JdbcUrl, SqlError};
use tokio::time::{Instant, sleep};

use self::catalog_checks::CatalogCheck;
use self::emitter::Emitter;
pub(crate) use self::output::{Batch, Commits, Output};
use self::run::Run;
use crate::ledger::Entry;
use crate::log::{LogError, LogOffset, LogStream};
use crate::offset::Offset;
use crate::session::Session;
use crate::settings::{LOGIN, Settings, SnapshotMode};

const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// How long a position stays lost before it is replaced automatically. A replica may still be catching up.
const LOSS_GRACE: Duration = Duration::from_secs(10);

/// Why a run has ended.
enum Interruption {
    Failed(ConnectError),
    /// The server does not have the position.
    Lost(String),
    /// The event at the position cannot be read.
    Damaged(String),
}

type Result<T> = std::result::Result<T, Interruption>;

impl From<ConnectError> for Interruption {
    fn from(error: ConnectError) -> Self {
        Interruption::Failed(error)
    }
}

impl From<SqlError> for Interruption {
    fn from(error: SqlError) -> Self {
        Interruption::Failed(error.into())
    }
}

impl From<LogError> for Interruption {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Sql(error) => error.into(),
            LogError::Lost(cause) => Interruption::Lost(cause),
            // A start by GTID scans the current file.
            LogError::Damaged(cause) => Interruption::Damaged(format!("{cause}. Run FLUSH BINARY LOGS first")),
        }
    }
}

/// What outlasts a connection, apart from the tables.
struct Context {
    settings: Arc<Settings>,
    reporter: HealthReporter,
    health: TaskHealth,
    output: Output,
    oversized: Arc<OversizedEvents>,
    /// The open XA transactions whose tables are known.
    prepared: HashMap<u64, xa::Prepared>,
}

pub(crate) struct Engine {
    context: Context,
    /// The stored memos, until the emitter has them.
    memos: BTreeMap<String, String>,
    /// Created with the first connection, because events name the server's product.
    emitter: Option<Emitter>,
}

impl Engine {
    pub fn new(settings: Settings, reporter: HealthReporter, output: Output, memos: BTreeMap<String, String>) -> Self {
        let health = TaskHealth::new(reporter.clone(), JdbcUrl::MySql(settings.server.clone()), &LOGIN);
        let oversized = Arc::new(OversizedEvents::new(&memos, reporter.tables()));
        let settings = Arc::new(settings);
        let context = Context { settings, reporter, health, output, oversized, prepared: HashMap::new() };

        Engine { context, memos, emitter: None }
    }

    pub fn oversized_events(&self) -> Arc<OversizedEvents> {
        self.context.oversized.clone()
    }

    pub async fn run(mut self) {
        let mut is_stuck = false;
        let mut lost_at: Option<Instant> = None;
        let mut is_lost = false;
        let mut failures = 0;

        loop {
            let started_at = Instant::now();
            let Err(interruption) = self.connect_and_read(is_stuck, is_lost).await;

            let earlier_loss = lost_at.filter(|_| !is_lost);
            lost_at = matches!(interruption, Interruption::Lost(_)).then(|| earlier_loss.unwrap_or_else(Instant::now));

            is_lost = lost_at.is_some_and(|time| time.elapsed() >= LOSS_GRACE);
            is_stuck = !matches!(interruption, Interruption::Failed(_));

            let error = match interruption {
                Interruption::Failed(error) if !error.is_retriable() => return self.context.output.fail(error).await,
                Interruption::Failed(error) => error,
                Interruption::Lost(cause) | Interruption::Damaged(cause) => {
                    let remedy = "To continue from the present and copy all tables again, run `connect-node snapshot \
                                  CONNECTOR --all`";
                    ConnectError::retriable(format!("{}. {remedy}", cause.trim_end_matches('.')))
                }
            };

            tracing::warn!(%error, "cannot read the binary log; will retry");
            self.context.health.retrying(&error);

            failures = if started_at.elapsed() > RETRY_DELAY_MAX { 0 } else { 16.min(failures + 1) };
            sleep(connect_backoff::exponential(RETRY_DELAY_MIN, failures, RETRY_DELAY_MAX)).await;
        }
    }

    /// `is_stuck` says that the last run could not pass its position, and `is_lost` that the server keeps lacking it.
    async fn connect_and_read(&mut self, is_stuck: bool, is_lost: bool) -> Result<Infallible> {
        let context = &mut self.context;
        let waiting = context.health.waiting_for_response();

        let mut session = Session::open(&context.settings.server).await?;
        context.health.logged_in();

        let emitter = self.emitter.get_or_insert_with(|| {
            let memos = std::mem::take(&mut self.memos);
            let flavor = session.server().flavor;
            let reporter = context.reporter.tables();
            let emitter =
                Emitter::new(context.settings.clone(), flavor, &memos, reporter.clone(), context.oversized.clone());

            emitter.factory.guard.restore(&memos, context.output.offset().is_some(), reporter);
            emitter
        });

        // The stream must start before the catalog check, so that it sees each statement that outdates it.
        catalog_checks::check_server(&mut session, &context.settings, &mut emitter.ledger).await?;
        let present = LogOffset::current(&mut session).await?;
        let catalog_check = CatalogCheck::of_all_tables(&mut session, &context.settings, emitter).await?;

        let starts_over = is_stuck && context.may_start_over(is_lost, &catalog_check, emitter).await?;
        let (offset, phase) = match context.output.offset().filter(|_| !starts_over) {
            Some(offset) => {
                let offset =
                    takeover::translate(offset, &mut session, &context.settings, &catalog_check, emitter).await?;
                resume(offset, &session, &context.settings, emitter)
            }
            None => start_at(present, emitter),
        };

        let stream = LogStream::open(&mut session, context.settings.server_id, &offset.log).await?;
        drop(waiting);

        Run::new(context, emitter, session, stream, offset).read(phase, catalog_check).await
    }
}

impl Context {
    async fn may_start_over(&self, is_lost: bool, catalog_check: &CatalogCheck, emitter: &Emitter) -> Result<bool> {
        let is_automatic = matches!(self.settings.snapshot_mode, SnapshotMode::WhenNeeded);

        // An empty or unrelated server at the same address must not empty the target.
        let known = emitter.ledger.present_tables();
        let is_related = known.is_empty() || known.iter().any(|name| catalog_check.has_table(name));

        if is_automatic && is_related && is_lost {
            return Ok(true);
        }

        let requests = self.reporter.tables().copy_requests().await?;
        Ok(requests.iter().any(|request| request.table.is_none()))
    }
}

fn resume(mut offset: Offset, session: &Session, settings: &Settings, emitter: &mut Emitter) -> (Offset, Phase) {
    let is_same_server = offset.log.is_same_server(session.server());

    if offset.batch == 0 && settings.provides_positions {
        emitter.ledger.mark_all_for_backfill("the offset was altered, so changes may be missing or repeated");
    }

    // The last chunks may have rows that the new server never got.
    if !is_same_server {
        emitter.ledger.entries_mut().for_each(Entry::abandon_copy);
    }

    // A sink with positions finds this out itself.
    if !is_same_server && offset.events > 0 && !settings.provides_positions {
        emitter.ledger.mark_all_for_backfill("a failover has interrupted a transaction, which the new server may lack");
    }

    // Another server may divide a transaction into other events, and a sink with positions expects all of it.
    if !is_same_server || settings.provides_positions {
        offset.restart_transaction();
    }

    let phase = Phase::Resumed(offset.position(0, 0));
    (offset, phase)
}

fn start_at(present: LogOffset, emitter: &mut Emitter) -> (Offset, Phase) {
    emitter.ledger.mark_all_for_backfill("the connector has started over, so changes may be missing");
    emitter.ledger.entries_mut().for_each(Entry::on_gap);

    let phase = if emitter.ledger.entries().next().is_none() { Phase::Snapshot } else { Phase::Current };
    (Offset::new(present), phase)
}
