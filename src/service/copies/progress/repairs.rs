//! Turns the [repairs that a sink needs after cascades](RepairMemo) into copy requests.
//!
//! A memo is removed only after its requests have ended, so a failover can repeat a repair but cannot lose one. By then
//! the topics have the repaired rows, and the cascade events for their children.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::Result;
use connect_api::TopicPartition;
use connect_api::tables::Difference;
use connect_copy::cascades::RepairMemo;
use connect_copy::memo_keys::REPAIR_PREFIX;
use connect_storage::copy_requests::{self, StoredRequest};
use connect_storage::table_notes::{self, Notes};

use super::LocalTask;
use super::checkpoints::Checkpoints;
use super::store::TaskKey;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;

/// The maximum number of memos that have unfinished requests. The others wait.
const FORWARDED_MAX: usize = 200;

const NOT_ALLOWED: &str = "a foreign key or a removed partition may have changed its rows, and this sink may not ask \
                           the source for them. It has to be copied again";

/// A stored memo.
pub(in crate::service::copies) struct OpenRepair {
    key: String,
    stored_ms: i64,
    pub memo: RepairMemo,
}

/// Returns the repairs among a sink's memos, oldest first.
pub(in crate::service::copies) fn open_repairs(memos: Notes) -> Vec<OpenRepair> {
    let mut repairs = Vec::new();

    for (key, note) in memos {
        if let Some(memo) = RepairMemo::read(&key.table, &note.text) {
            repairs.push(OpenRepair { key: key.table, stored_ms: note.time_ms, memo });
        }
    }

    repairs.sort_by_key(|repair| repair.stored_ms);
    repairs
}

/// The repairs of one task.
#[derive(Default)]
pub(super) struct Repairs {
    open: Vec<OpenRepair>,
    /// The IDs of the requests for each memo that this run has forwarded.
    requests: BTreeMap<String, Vec<String>>,
}

impl Repairs {
    /// Reads the memos. Returns the time beyond which the task cannot be complete while they exist.
    pub(super) fn read(&mut self, context: &CopyContext, task: &LocalTask, checkpoints: &Checkpoints) -> Option<i64> {
        self.open =
            open_repairs(table_notes::cached_memos_with_prefix(&*context.stores.offsets, &task.key.0, REPAIR_PREFIX));
        self.open.retain(|it| checkpoints.owns(&TopicPartition::new(it.memo.topic.as_str(), it.memo.partition)));

        let keys: HashSet<&String> = self.open.iter().map(|repair| &repair.key).collect();
        self.requests.retain(|key, _| keys.contains(key));

        self.open.iter().map(|repair| repair.memo.cause.since_ms).min()
    }

    /// Returns when the sink has stored the oldest memo.
    pub(super) fn oldest_ms(&self) -> Option<i64> {
        self.open.first().map(|repair| repair.stored_ms)
    }

    /// Removes the memos whose requests have ended, and forwards the new ones.
    pub(super) async fn advance(
        &mut self,
        context: &CopyContext,
        task: &LocalTask,
        sources: &[&TaskKey],
    ) -> Result<()> {
        if self.open.is_empty() || sources.is_empty() {
            return Ok(());
        }

        let sources: BTreeSet<&str> = sources.iter().map(|(name, _)| name.as_str()).collect();
        self.remove_finished(context, task, &sources).await?;

        if sources.iter().all(|source| context.may_load(&task.key.0, source) && context.repairs_from(source)) {
            self.forward(context, &sources).await?;
        } else {
            self.give_up(task);
        }

        Ok(task.metrics.health().tables().flush().await?)
    }

    async fn remove_finished(&self, context: &CopyContext, task: &LocalTask, sources: &BTreeSet<&str>) -> Result<()> {
        let mut unfinished = HashSet::new();
        for source in sources {
            let stored = copy_requests::all(&*context.stores.offsets, source).await?;
            unfinished.extend(stored.into_iter().map(|stored| stored.request.id));
        }

        for (key, ids) in &self.requests {
            if !ids.iter().any(|id| unfinished.contains(id)) {
                task.metrics.health().tables().set_memo(key, None);
            }
        }
        Ok(())
    }

    /// A source that does not have the table ends its request at once.
    async fn forward(&mut self, context: &CopyContext, sources: &BTreeSet<&str>) -> Result<()> {
        let capacity = FORWARDED_MAX.saturating_sub(self.requests.len());
        let mut new: Vec<&OpenRepair> = self.open.iter().filter(|it| !self.requests.contains_key(&it.key)).collect();
        new.truncate(capacity);

        let mut forwarded: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for source in sources {
            let requests: Vec<StoredRequest> = new.iter().map(|repair| to_request(&repair.memo)).collect();
            copy_requests::add(&*context.stores.offsets, source, &requests).await?;

            for (repair, stored) in new.iter().zip(requests) {
                forwarded.entry(repair.key.clone()).or_default().push(stored.request.id);
            }
        }

        self.requests.append(&mut forwarded);
        Ok(())
    }

    fn give_up(&self, task: &LocalTask) {
        let tables = task.metrics.health().tables();

        for OpenRepair { key, memo, .. } in &self.open {
            tables.mark(&memo.target, Difference::ExtraRows, NOT_ALLOWED);
            tables.want_copy(&memo.topic, Some(&memo.table), fastrand::u64(..));
            tables.set_memo(key, None);
        }
    }
}

fn to_request(memo: &RepairMemo) -> StoredRequest {
    let mut stored = StoredRequest::new(Some(memo.table.clone()), Some(memo.keys.clone()), wall_clock_ms());

    stored.request.id = memo.request_id(&stored.request.id);
    stored
}
