//! Keeps the records of trackers as the offsets of pseudo-connectors. See `docs/internals/formats.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::FieldMap;
use connect_copy::memo_keys::WANTED_COPY_PREFIX;
use connect_storage::offset_store::{OffsetEntry, OffsetError};
use connect_storage::records::FORMAT_VERSION;
use connect_storage::table_notes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::sink_requests::{Reply, SinkRequest};
use super::task_progress::TaskProgress;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::context::WRITE_TIMEOUT;
use crate::service::copies::CopyContext;

const PROGRESS: &str = "\ncopy-progress";
const PROBES: &str = "\ncopy-probes";

const KEY: &str = "key";
const TEXT: &str = "text";

/// A younger record may belong to a connector whose creation this worker has yet to read.
const REMOVAL_AGE_MS: i64 = 15_000;

/// A connector's name and a task's number.
pub(super) type TaskKey = (String, u32);

/// A sink's replies, by the source's task and the key of the sink request.
pub(super) type Replies = BTreeMap<(TaskKey, String), Reply>;

/// The last wanted check that a sink has made of a source's table.
#[derive(Serialize, Deserialize)]
pub(super) struct Coverage {
    pub id: String,
    pub rests_until_ms: i64,
}

/// The progress of all current tasks, as far as this worker has read it.
pub(in crate::service) struct StoredProgress(pub(super) BTreeMap<TaskKey, TaskProgress>);

impl StoredProgress {
    pub(super) fn sources_of(&self, sink: &str) -> Vec<(&TaskKey, &TaskProgress)> {
        self.0.iter().filter(|(_, progress)| progress.sinks.iter().any(|name| name == sink)).collect()
    }
}

impl CopyContext {
    pub(in crate::service) fn copy_progress(&self) -> StoredProgress {
        let mut stored: BTreeMap<TaskKey, TaskProgress> = read(self, PROGRESS);
        stored.retain(|(name, task), _| self.state.connector(name).is_some() && *task < self.followed_task_count(name));

        StoredProgress(stored)
    }

    /// Removes the progress, the probes, the checks and the replies of a connector that has no tasks.
    pub(in crate::service::copies) async fn clear_copy_progress(&self, connector: &str) -> Result<(), OffsetError> {
        let mut tasks = read::<TaskKey, TaskProgress>(self, PROGRESS);
        tasks.retain(|task, _| task.0 == connector);

        for task in tasks.keys() {
            remove_progress(self, task).await?;
        }

        let removals: Vec<_> = covered_checks(self, connector).keys().map(|key| entry(key, None::<()>)).collect();
        self.stores.offsets.write(&checks_name(connector), &removals, WRITE_TIMEOUT).await?;

        let removals: Vec<_> = replies(self, connector).keys().map(|key| entry(key, None::<()>)).collect();
        self.stores.offsets.write(&replies_name(connector), &removals, WRITE_TIMEOUT).await
    }
}

/// Makes the following reads reflect all earlier writes.
pub(super) async fn catch_up(context: &CopyContext) -> Result<(), OffsetError> {
    context.stores.offsets.await_open_transactions(WRITE_TIMEOUT).await?;

    context.stores.offsets.all(PROGRESS).await.map(drop)
}

pub(super) async fn put_progress(
    context: &CopyContext,
    task: &TaskKey,
    progress: &TaskProgress,
) -> Result<(), OffsetError> {
    context.stores.offsets.write(PROGRESS, &[entry(task, Some(progress))], WRITE_TIMEOUT).await
}

/// Returns whether a client wants a newer record than this one.
pub(super) fn is_probed(context: &CopyContext, task: &TaskKey, progress: &TaskProgress) -> bool {
    read::<TaskKey, i64>(context, PROBES).get(task) == Some(&progress.time_ms)
}

/// Asks a source for a newer record than this one.
pub(super) async fn probe(context: &CopyContext, task: &TaskKey, progress: &TaskProgress) -> Result<(), OffsetError> {
    if is_probed(context, task, progress) {
        return Ok(());
    }

    context.stores.offsets.write(PROBES, &[entry(task, Some(progress.time_ms))], WRITE_TIMEOUT).await
}

/// Returns the latest time through which a client has asked a sink to publish. It is the probe of its first task.
pub(super) fn awaited_ms(context: &CopyContext, sink: &str) -> Option<i64> {
    read::<TaskKey, i64>(context, PROBES).remove(&(sink.to_owned(), 0))
}

pub(super) async fn put_awaited(context: &CopyContext, sink: &str, time_ms: i64) -> Result<(), OffsetError> {
    context.stores.offsets.write(PROBES, &[entry(&(sink, 0), Some(time_ms))], WRITE_TIMEOUT).await
}

/// Removes the progress of deleted connectors, and of sources that no longer state positions.
pub(super) async fn prune(context: &CopyContext) -> Result<(), OffsetError> {
    for (task, progress) in read::<TaskKey, TaskProgress>(context, PROGRESS) {
        let is_obsolete = context.state.connector(&task.0).is_none_or(|entry| {
            entry.change.time > progress.time_ms && !progress.sinks.is_empty() && !context.states_positions(&task.0)
        });

        if is_obsolete && progress.time_ms < wall_clock_ms() - REMOVAL_AGE_MS {
            remove_progress(context, &task).await?;
        }
    }
    Ok(())
}

async fn remove_progress(context: &CopyContext, task: &TaskKey) -> Result<(), OffsetError> {
    for name in [PROBES, PROGRESS] {
        context.stores.offsets.write(name, &[entry(task, None::<()>)], WRITE_TIMEOUT).await?;
    }
    Ok(())
}

pub(super) fn requests(context: &CopyContext, sink: &str) -> Vec<SinkRequest> {
    let memos = table_notes::cached_memos_with_prefix(&*context.stores.offsets, sink, WANTED_COPY_PREFIX);

    memos.iter().filter_map(|(key, memo)| SinkRequest::from_memo(&key.table, &memo.text)).collect()
}

pub(super) fn replies(context: &CopyContext, sink: &str) -> Replies {
    read(context, &replies_name(sink))
}

pub(super) async fn put_replies(context: &CopyContext, sink: &str, replies: &Replies) -> Result<(), OffsetError> {
    let entries: Vec<_> = replies.iter().map(|(key, reply)| entry(key, Some(reply))).collect();

    context.stores.offsets.write(&replies_name(sink), &entries, WRITE_TIMEOUT).await
}

fn replies_name(sink: &str) -> String {
    format!("{sink}\ncopy-receipts")
}

pub(super) fn covered_checks(context: &CopyContext, sink: &str) -> BTreeMap<String, Coverage> {
    read(context, &checks_name(sink))
}

pub(super) async fn put_covered_checks(
    context: &CopyContext,
    sink: &str,
    checks: &BTreeMap<String, Coverage>,
) -> Result<(), OffsetError> {
    let entries: Vec<_> = checks.iter().map(|(table, check)| entry(table, Some(check))).collect();
    context.stores.offsets.write(&checks_name(sink), &entries, WRITE_TIMEOUT).await?;

    catch_up(context).await
}

fn checks_name(sink: &str) -> String {
    format!("{sink}\ncopy-checks")
}

fn entry(key: &impl Serialize, value: Option<impl Serialize>) -> OffsetEntry {
    let key = FieldMap::new().with(KEY, serde_json::json!(key).to_string());
    let value = value.map(|it| FieldMap::new().with("v", FORMAT_VERSION).with(TEXT, serde_json::json!(it).to_string()));

    (Arc::new(key), value.map(Arc::new))
}

fn read<K: DeserializeOwned + Ord, V: DeserializeOwned>(context: &CopyContext, name: &str) -> BTreeMap<K, V> {
    let stored = context.stores.offsets.cached(name);

    stored.iter().filter_map(|(key, value)| parse(key, KEY).zip(parse(value, TEXT))).collect()
}

fn parse<T: DeserializeOwned>(fields: &FieldMap, name: &str) -> Option<T> {
    serde_json::from_str(fields.get(name)?.as_str()?).ok()
}
