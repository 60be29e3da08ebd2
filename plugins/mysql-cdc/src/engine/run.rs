//! Reads the log on one connection, and does all other work between its transactions.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use connect_change_events::Phase;
use futures_util::FutureExt;
use tokio::time::{sleep, timeout, timeout_at};

use super::cascades::Cascades;
use super::catalog_checks::{CatalogCheck, CatalogChecks};
use super::changes::Changes;
use super::checkpoints::{Checkpoints, RETENTION_INTERVAL};
use super::copies::Copies;
use super::emitter::Emitter;
use super::scans::RunningScan;
use super::{Context, Interruption, RETRY_DELAY_MIN, Result};
use crate::ledger::Entry;
use crate::log::{FilePosition, LogEvent, LogStream, Origin, server_names};
use crate::offset::{Offset, now_micros};
use crate::session::Session;

/// How long an idle run waits for an event before it checks for other work.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// A batch ends once its row events have this size.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) struct Run<'a> {
    pub context: &'a mut Context,
    pub emitter: &'a mut Emitter,
    pub session: Session,
    pub stream: LogStream,
    /// Its position in the log is only updated for a batch.
    pub offset: Offset,
    pub batch_bytes: usize,
    pub cascades: Cascades,
    pub changes: Changes,
    pub checkpoints: Checkpoints,
    pub copies: Copies,
    pub scan: Option<RunningScan>,
    pub catalog_checks: CatalogChecks,
}

impl<'a> Run<'a> {
    pub fn new(
        context: &'a mut Context,
        emitter: &'a mut Emitter,
        session: Session,
        stream: LogStream,
        offset: Offset,
    ) -> Run<'a> {
        Run {
            context,
            emitter,
            session,
            stream,
            offset,
            batch_bytes: 0,
            cascades: Cascades::new(),
            changes: Changes::default(),
            checkpoints: Checkpoints::new(),
            copies: Copies::default(),
            scan: None,
            catalog_checks: CatalogChecks::default(),
        }
    }

    pub async fn read(mut self, phase: Phase, catalog_check: CatalogCheck) -> Result<Infallible> {
        let Err(interruption) = self.read_events(phase, catalog_check).await;

        // Without markers, a scan that starts over duplicates its rows. It has its own connection, so it can continue.
        if !self.context.settings.has_copy_markers
            && let Err(Interruption::Failed(error)) = Box::pin(self.finish_scan()).await
        {
            tracing::warn!(%error, "cannot finish reading a table without a key; consumers may get its rows twice");
        }
        Box::pin(self.abandon_scan()).await?;

        // The ledger counts the remaining records as sent.
        self.send_batch(None).await?;
        Err(interruption)
    }

    async fn read_events(&mut self, phase: Phase, catalog_check: CatalogCheck) -> Result<Infallible> {
        if self.context.settings.provides_positions {
            let _waiting = self.context.health.waiting_for_response();
            let servers = server_names(&mut self.session, &self.context.settings.server).await?;

            self.emitter.identify(&servers);
        }

        self.choose_catalog_check_connection().await?;

        let origin = self.present_origin();
        self.emitter.begin_run(phase, catalog_check.definitions(), &origin)?;
        self.send_batch(None).await?;

        self.catalog_checks.pending = Some(catalog_check);
        loop {
            if self.checkpoints.is_tick_due() {
                Box::pin(self.tick()).await?;
            }
            if self.checkpoints.position().is_some_and(|position| self.stream.has_reached(position)) {
                Box::pin(self.complete_checkpoint()).await?;
            }
            self.store_committed_progress();

            if self.is_scan_outdated() {
                Box::pin(self.abandon_scan()).await?;
            }

            if self.is_copy_step_due() {
                Box::pin(self.copy_step()).await?;
            } else if let Some(event) = self.next_event().await? {
                self.handle(event).await?;
            }

            if self.is_batch_full() {
                self.send_batch(None).await?;
            }
        }
    }

    /// Sends the batch before it waits for the server. A batch with blocks first waits briefly for more rows.
    async fn next_event(&mut self) -> Result<Option<LogEvent>> {
        if let Some(event) = self.stream.next().now_or_never() {
            return Ok(Some(event?));
        }

        // A checkpoint stays pending while the stream has a backlog.
        let has_backlog = self.checkpoints.position().is_some();
        if let Some(deadline) = self.emitter.blocks.linger_deadline(has_backlog).max(self.cascades.linger_deadline())
            && let Ok(event) = timeout_at(deadline, self.stream.next()).await
        {
            return Ok(Some(event?));
        }

        if !self.emitter.records.is_empty() || self.emitter.blocks.has_open_blocks() || !self.cascades.is_empty() {
            self.send_batch(None).await?;
        }
        Ok(timeout(IDLE_TIMEOUT, self.stream.next()).await.ok().transpose()?)
    }

    /// Returns the origin of an event that does not come from the log.
    pub fn present_origin(&self) -> Origin {
        let FilePosition { file, offset } = &self.stream.offset().position;

        Origin { file: file.clone(), position: *offset, time_micros: now_micros() as i64, ..Origin::default() }
    }

    pub fn is_batch_full(&self) -> bool {
        self.emitter.records.len() >= self.context.settings.max_batch_size
            || self.batch_bytes >= BATCH_BYTES_MAX
            || self.emitter.blocks.is_batch_full()
            || self.cascades.is_batch_full()
    }

    pub async fn send_batch(&mut self, read_through: Option<(SystemTime, Duration)>) -> Result<()> {
        // The batch's offset passes their causes.
        self.push_cascades(None);

        while let Err(error) = self.emitter.ledger.flush().await {
            if !error.is_retriable() {
                return Err(error.into());
            }

            self.context.health.retrying(&error);
            sleep(RETRY_DELAY_MIN).await;
        }

        self.offset.log = self.stream.offset().clone();
        if !self.catalog_checks.has_applied_one() {
            self.offset.await_all_tables();
        } else if self.emitter.ledger.take_change() {
            self.offset.set_awaited(self.emitter.ledger.entries().filter(|it| it.awaits_rows()).map(Entry::label));
        }

        // The log also expires while Kafka is down.
        while timeout(RETENTION_INTERVAL, self.context.output.await_capacity()).await.is_err() {
            let is_lagging = true;

            if Box::pin(self.check_retention(is_lagging)).await.is_err() {
                self.context.reporter.set_backlog(None);
            }
        }

        self.batch_bytes = 0;
        self.emitter.end_batch();
        self.context.output.send(&mut self.emitter.records, self.offset.clone(), read_through).await;
        Ok(())
    }
}
