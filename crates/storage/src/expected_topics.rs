//! Stores the *expected topics*: the topics of captured tables without rows so far. Such a topic does not exist, and a
//! sink on any worker must be able to tell it from a mistyped one, even while the source is stopped.
//!
//! They are the offsets of one pseudo-connector in the worker's offset store, with one entry for each source task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::FieldMap;

use super::offset_store::{OffsetError, OffsetStore};
use super::records::FORMAT_VERSION;

const PSEUDO_CONNECTOR: &str = "\nexpected-topics";
const CONNECTOR: &str = "connector";
const TASK: &str = "task";
const CHANGE_MS: &str = "change_ms";
const TOPICS: &str = "topics";

/// Keeps an entry well below the default size limit of a record.
const TOPICS_BYTES_MAX: usize = 512 * 1024;

const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connector's name and a task number.
pub type TaskKey = (String, u32);

/// The expected topics of one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The time of the change that made the connector's configuration.
    pub change_ms: i64,
    /// Separated by commas, which no topic name contains.
    topics: String,
}

impl Announcement {
    /// Returns `None` if there are no topics. Those beyond the size limit are omitted.
    pub fn new(change_ms: i64, topics: &[String]) -> Option<Self> {
        let mut topics = topics.join(",");

        if topics.len() > TOPICS_BYTES_MAX {
            let end = topics.as_bytes()[..TOPICS_BYTES_MAX].iter().rposition(|byte| *byte == b',')?;
            topics.truncate(end);
        }

        (!topics.is_empty()).then_some(Announcement { change_ms, topics })
    }
}

/// Returns the announcements as far as this worker has read them.
pub fn announcements(store: &dyn OffsetStore) -> BTreeMap<TaskKey, Announcement> {
    store.cached(PSEUDO_CONNECTOR).iter().filter_map(|(key, value)| decode(key, value)).collect()
}

/// Returns the expected topics of all sources.
pub fn all(store: &dyn OffsetStore) -> BTreeSet<String> {
    let announcements = announcements(store);

    announcements.values().flat_map(|it| it.topics.split(',')).map(str::to_owned).collect()
}

/// Replaces or removes the announcement of a task.
pub async fn put(store: &dyn OffsetStore, task: &TaskKey, new: Option<Announcement>) -> Result<(), OffsetError> {
    let key = FieldMap::new().with(CONNECTOR, task.0.as_str()).with(TASK, i64::from(task.1));
    let value = new.map(|Announcement { change_ms, topics }| {
        Arc::new(FieldMap::new().with("v", FORMAT_VERSION).with(CHANGE_MS, change_ms).with(TOPICS, topics))
    });

    store.write(PSEUDO_CONNECTOR, &[(Arc::new(key), value)], WRITE_TIMEOUT).await
}

fn decode(key: &FieldMap, value: &FieldMap) -> Option<(TaskKey, Announcement)> {
    let connector = key.get(CONNECTOR)?.as_str()?.to_owned();
    let task = u32::try_from(key.get(TASK)?.as_i64()?).ok()?;

    let change_ms = value.get(CHANGE_MS)?.as_i64()?;
    let topics = value.get(TOPICS)?.as_str()?.to_owned();

    Some(((connector, task), Announcement { change_ms, topics }))
}
