//! Does the periodic work of a run.
//!
//! A *checkpoint* is the end of the log at one time. Once the stream has reached it, the records cover all that earlier
//! queries have seen. Once those records are committed, the earlier progress is stored.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use connect_api::{Backlog, Condition};
use tokio::time::Instant;

use super::Result;
use super::cascades::UnsentEvent;
use super::changes::system_time;
use super::run::Run;
use crate::ledger::{Attempt, Entry};
use crate::log::{self, FilePosition};
use crate::table::TableName;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
const RETENTION: &str = "retention";

/// Work that has been sent.
pub(super) enum Progress {
    Copy(TableName, Attempt),
    Departure(TableName),
    /// The ID of a request for single rows.
    Repair(String),
}

struct Checkpoint {
    position: FilePosition,
    /// A time before the position was read.
    time: SystemTime,
    progress: Vec<Progress>,
    /// The events that follow the earlier repairs.
    cascades: Vec<UnsentEvent>,
}

pub(super) struct Checkpoints {
    pending: Option<Checkpoint>,
    /// The progress of the reached checkpoints, each with the number of its batch.
    uncommitted: VecDeque<(u64, Vec<Progress>)>,
    /// The time of the last one that was reached.
    reached: Option<SystemTime>,
    next_tick: Instant,
    next_retention_check: Instant,
    /// The count of transactions and events at the last tick.
    last_count: Option<(u64, u64)>,
}

impl Checkpoints {
    pub fn new() -> Checkpoints {
        Checkpoints {
            pending: None,
            uncommitted: VecDeque::new(),
            reached: None,
            next_tick: Instant::now(),
            next_retention_check: Instant::now(),
            last_count: None,
        }
    }

    pub fn is_tick_due(&self) -> bool {
        Instant::now() >= self.next_tick
    }

    /// Returns a time before the commit of each transaction that is yet to be read.
    pub fn reached(&self) -> Option<SystemTime> {
        self.reached
    }

    pub fn position(&self) -> Option<&FilePosition> {
        self.pending.as_ref().map(|checkpoint| &checkpoint.position)
    }
}

impl Run<'_> {
    pub(super) async fn tick(&mut self) -> Result<()> {
        let time = SystemTime::now();
        let is_lagging = self.checkpoints.pending.is_some();

        let count = (self.offset.transactions, self.offset.events);
        let has_advanced = self.checkpoints.last_count.replace(count).is_some_and(|last| last != count);

        if has_advanced {
            self.context.health.end_outage();
        }

        if is_lagging {
            self.report_tables();
        }

        let waiting = self.context.health.waiting_for_response();
        if !is_lagging {
            self.take_catalog_check_if_due().await?;

            let position = log::end(&mut self.session).await?;
            let cascades = std::mem::take(&mut self.cascades.after_repairs);
            self.checkpoints.pending = Some(Checkpoint { position, time, progress: self.sent_progress(), cascades });
        }

        if Instant::now() >= self.checkpoints.next_retention_check {
            self.check_retention(is_lagging).await?;
        }
        drop(waiting);

        if is_lagging {
            self.send_batch(None).await?;
        }

        self.checkpoints.next_tick = Instant::now() + TICK_INTERVAL;
        Ok(())
    }

    fn report_tables(&mut self) {
        let ledger = &mut self.emitter.ledger;
        ledger.entries_mut().for_each(Entry::report_cascades);

        for (name, time) in self.changes.take_change_times() {
            if ledger.get(&name).is_some_and(|entry| !entry.is_gone()) {
                ledger.reporter().record_change(&name.to_string(), time);
            }
        }
    }

    fn sent_progress(&mut self) -> Vec<Progress> {
        let of_copy = |entry: &Entry| entry.uncommitted_progress().map(|it| Progress::Copy(entry.name().clone(), it));
        let copies = self.emitter.ledger.entries().filter_map(of_copy);

        copies.chain(self.copies.sent_repairs().map(Progress::Repair)).collect()
    }

    pub(super) async fn check_retention(&mut self, is_lagging: bool) -> Result<()> {
        let micros = self.stream.origin().time_micros;
        let oldest = (micros > 0).then(|| system_time(micros)).max(self.checkpoints.reached).filter(|_| is_lagging);
        let lag = oldest.and_then(|time| time.elapsed().ok()).unwrap_or_default();

        let offset = self.stream.offset().clone();
        let retention = log::retention(&mut self.session, &offset, lag).await?;

        let mut backlog = Backlog::default().with_bytes(retention.unread_bytes);
        backlog.oldest = oldest.filter(|_| retention.unread_bytes > 0);
        self.context.reporter.set_backlog(Some(backlog));

        match retention.warning {
            Some(warning) => self.context.reporter.set(RETENTION, Condition::warning(warning)),
            None => self.context.reporter.clear(RETENTION),
        }

        self.checkpoints.next_retention_check = Instant::now() + RETENTION_INTERVAL;
        Ok(())
    }

    pub(super) async fn complete_checkpoint(&mut self) -> Result<()> {
        let Some(checkpoint) = self.checkpoints.pending.take() else { return Ok(()) };
        let Checkpoint { time, mut progress, cascades, .. } = checkpoint;

        self.checkpoints.reached = Some(time);
        self.add_late_events(cascades);

        // No cascade event finds a row that a backfill has removed or never sent, so none follows for its children.
        for sent in &progress {
            if let Progress::Copy(name, attempt) = sent
                && attempt.is_complete()
            {
                self.emitter.ledger.check_descendants(name);
            }
        }

        self.apply_catalog_check(&mut progress)?;
        self.accept_requests().await?;
        self.report_tables();

        let has_work = self.catalog_checks.is_requested()
            || self.copies.has_requested_repairs()
            || self.emitter.ledger.entries().any(Entry::awaits_rows);

        self.context.health.end_outage();
        if time.elapsed().unwrap_or_default() < TICK_INTERVAL {
            self.context.reporter.set_backlog(Some(Backlog::default().with_bytes(0)));

            if !has_work {
                self.context.reporter.confirm_caught_up(TICK_INTERVAL);
            }
        }

        self.send_batch((!has_work).then_some((time, TICK_INTERVAL))).await?;

        if !progress.is_empty() {
            self.checkpoints.uncommitted.push_back((self.context.output.await_commit(), progress));
        }
        Ok(())
    }

    pub(super) fn store_committed_progress(&mut self) {
        let is_committed = |(number, _): &mut (u64, _)| self.context.output.is_committed(*number);
        let Some((_, committed)) = self.checkpoints.uncommitted.pop_front_if(is_committed) else { return };

        let ledger = &mut self.emitter.ledger;
        for progress in committed {
            match progress {
                Progress::Copy(name, attempt) => {
                    if let Some(entry) = ledger.get(&name) {
                        entry.on_commit(attempt);
                    }
                }
                Progress::Departure(name) => ledger.remove_if_gone(&name),
                Progress::Repair(id) => {
                    ledger.reporter().finish_copy_request(&id);
                    self.copies.end_repair(&id);
                }
            }
        }
    }
}
