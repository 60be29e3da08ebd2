//! Starts the jobs that time and memory call for, and reports what is unpublished.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use connect_api::sink::Offsets;
use connect_api::{Backlog, Condition, TopicPartition};
use tokio::time::Instant;

use super::IcebergStore;
use crate::sink::slot::{PATIENCE, Slot};
use crate::sink::writer::{Job, Writer};

/// The memory for one table's rows.
const ROW_BYTES_MAX: usize = 24 << 20;
/// The memory for one table's keys.
const KEY_BYTES_MAX: usize = 32 << 20;
/// The memory for all drafts of a task.
const TASK_BYTES_MAX: usize = 96 << 20;
/// What remains for the other tables if the drafts of slow or failing ones have taken all of it.
const RESERVED_BYTES: usize = 4 << 20;
const MEMORY_WAIT: Duration = Duration::from_secs(10);

const SLOW_JOB: Duration = Duration::from_secs(60);
const SLOW_UPKEEP: Duration = Duration::from_secs(600);
const SLOW_CONDITION: &str = "slow table";

impl IcebergStore {
    pub fn collect_jobs(&mut self) {
        self.slots.values_mut().for_each(Slot::collect);
    }

    pub fn is_active(&self) -> bool {
        self.slots.values().any(|slot| slot.job().is_some() || slot.progress().unpublished.is_some())
    }

    pub fn start_due_jobs(&mut self) {
        let now = Instant::now();
        let table_count = self.slots.len();

        for slot in self.slots.values_mut() {
            let is_requested = slot.progress().durable_offset.unwrap_or(0) < slot.requested_offset;

            if let Some(job) = slot.writer().and_then(|writer| due_job(writer, is_requested, table_count, now)) {
                slot.start(job);
            }
        }

        self.start_upkeep(now);
    }

    /// Maintains one table at a time: the one that has waited longest.
    fn start_upkeep(&mut self, now: Instant) {
        if self.slots.values().any(|slot| slot.job().is_some_and(|job| job.is_upkeep) && !slot.is_failing()) {
            return;
        }

        let waiting = self.slots.values_mut().filter_map(|slot| {
            let writer = slot.writer().filter(|writer| writer.table().is_some() && writer.backfill().is_none())?;
            Some((writer.schedule.upkeep_at.filter(|at| *at <= now)?, slot))
        });

        if let Some((_, slot)) = waiting.min_by_key(|(at, _)| *at) {
            slot.start(Job::Upkeep);
        }
    }

    /// Frees the memory of the largest drafts, and slows the task down until that is done.
    pub async fn limit_memory(&mut self) {
        let bytes = |slot: &Slot| slot.progress().bytes;

        let is_stuck =
            |slot: &Slot| slot.is_failing() || slot.job().is_some_and(|job| job.started.elapsed() > MEMORY_WAIT);

        let held: usize = self.slots.values().filter(|slot| is_stuck(slot)).map(bytes).sum();
        self.is_full = held > 2 * TASK_BYTES_MAX;

        let limit = TASK_BYTES_MAX.saturating_sub(held).max(RESERVED_BYTES);

        let mut slots: Vec<&mut Slot> = self.slots.values_mut().filter(|slot| !is_stuck(slot)).collect();
        let mut remaining: usize = slots.iter().map(|slot| bytes(slot)).sum();
        if remaining <= limit {
            return;
        }

        slots.sort_by_key(|slot| Reverse(bytes(slot)));
        slots.retain(|slot| {
            let is_needed = remaining > limit * 3 / 4;
            remaining -= bytes(slot);
            is_needed
        });

        for slot in &mut slots {
            if let Some(Writer { draft, .. }) = slot.writer() {
                let job = if draft.batch_bytes > draft.key_bytes() { Job::Spill } else { Job::Publish };
                slot.start(job);
            }
        }

        let deadline = Instant::now() + MEMORY_WAIT;
        for slot in slots {
            slot.wait_until(deadline).await;
        }
    }

    /// Publishes the drafts of some partitions. Slow ones continue in the background.
    pub async fn publish(&mut self, is_selected: impl Fn(&TopicPartition) -> bool) {
        let deadline = Instant::now() + PATIENCE;

        let mut slots: Vec<&mut Slot> = self.slots.values_mut().collect();
        slots.retain(|slot| is_selected(&slot.partition) && slot.progress().unpublished.is_some());

        for slot in &mut slots {
            slot.requested_offset = slot.accepted_offset;
            slot.wait_until(deadline).await;

            if slot.writer().is_some_and(|writer| can_publish(writer)) {
                slot.start(Job::Publish);
            }
        }

        for slot in slots {
            slot.wait_until(deadline).await;
        }

        self.report();
    }

    /// Limits the offsets that the drafts have accepted to those that readers can see.
    pub fn published(&self, accepted: &Offsets) -> Offsets {
        let limit = |slot: &Slot| {
            let offset = *accepted.get(&slot.partition)?;
            let durable = slot.progress().durable_offset?;

            let is_complete = durable >= slot.accepted_offset;
            Some((slot.partition.clone(), if is_complete { offset } else { offset.min(durable) }))
        };

        self.slots.values().filter_map(limit).collect()
    }

    pub fn report(&mut self) {
        let backlog = self.backlog();

        let health = self.shared.context.health();
        health.set_backlog(Some(backlog));

        match self.slots.values().filter(|slot| is_slow(slot)).find_map(Slot::table) {
            Some(table) => {
                let message = format!(
                    "table {table} has been busy for over a minute, and its changes wait. Unless a schema change is \
                     rewriting it, check the speed of the catalog and the store"
                );
                health.set(SLOW_CONDITION, Condition::warning(message));
            }
            None => health.clear(SLOW_CONDITION),
        }
    }

    fn backlog(&mut self) -> Backlog {
        let mut total = 0;
        let mut drafts = Vec::new();

        for slot in self.slots.values_mut() {
            let count = slot.backlog();

            total += count;
            drafts.extend(slot.progress().unpublished.filter(|_| count > 0));
        }

        let backlog = Backlog::default().with_records(total);
        match drafts.iter().map(|unpublished| unpublished.first).min() {
            Some(first) => backlog.with_oldest(SystemTime::now() - first.elapsed()),
            None => backlog,
        }
    }
}

fn due_job(writer: &Writer, is_requested: bool, table_count: usize, now: Instant) -> Option<Job> {
    writer.table()?;

    let is_due = can_publish(writer) && (is_requested || writer.schedule.is_due(now));
    if is_due || writer.draft.key_bytes() > KEY_BYTES_MAX {
        Some(Job::Publish)
    } else if writer.draft.batch_bytes > ROW_BYTES_MAX {
        Some(Job::Spill)
    } else {
        writer.schedule.is_check_due(now, table_count).then_some(Job::Check)
    }
}

fn can_publish(writer: &Writer) -> bool {
    writer.schedule.unpublished.is_some() && writer.backfill().is_none()
}

fn is_slow(slot: &Slot) -> bool {
    let job = slot.job().filter(|_| !slot.is_failing());

    job.is_some_and(|job| job.started.elapsed() > if job.is_upkeep { SLOW_UPKEEP } else { SLOW_JOB })
}
