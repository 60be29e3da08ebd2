//! Stores savepoints, which can be restored later.
//!
//! They are stored in the offset topic or file as the offsets of a pseudo-connector. The pseudo-connector's name
//! contains a control character, so it cannot collide with a real connector. Because savepoints look like ordinary
//! offsets, compaction keeps them, and Java workers and older versions ignore them.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{FieldMap, SourceOffset, SourcePartition};

use super::offset_store::{OffsetError, OffsetStore};
use super::records::FORMAT_VERSION;

const NAME: &str = "savepoint";
const NONCE: &str = "nonce";
const SAVED_MS: &str = "saved_ms";
const OFFSETS: &str = "offsets";
const TOPICS: &str = "topics";

/// A named snapshot of a connector's offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Savepoint {
    /// The name. Only concurrent requests can create two savepoints of a connector with the same name.
    pub name: String,
    /// Distinguishes savepoints that are created concurrently under the same name.
    pub nonce: i64,
    /// Creation time, in milliseconds since the Unix epoch.
    pub saved_ms: i64,
    /// The offsets, serialized by the caller.
    pub offsets: String,
    /// The topics that the offsets refer to, serialized by the caller.
    pub topics: String,
}

/// Returns all savepoints of a connector, ordered by name.
pub async fn all(store: &dyn OffsetStore, connector: &str) -> Result<Vec<Savepoint>, OffsetError> {
    let stored = store.all(&pseudo_connector_name(connector)).await?;
    Ok(stored.iter().filter_map(|(key, value)| decode(key, value)).collect())
}

pub async fn put(
    store: &dyn OffsetStore,
    connector: &str,
    savepoint: &Savepoint,
    timeout: Duration,
) -> Result<(), OffsetError> {
    let Savepoint { saved_ms, offsets, topics, .. } = savepoint;
    let value = FieldMap::new().with("v", FORMAT_VERSION).with(SAVED_MS, *saved_ms);
    let value = value.with(OFFSETS, offsets.as_str()).with(TOPICS, topics.as_str());
    store.write(&pseudo_connector_name(connector), &[(storage_key(savepoint), Some(Arc::new(value)))], timeout).await
}

/// Removes a savepoint if it exists.
pub async fn remove(
    store: &dyn OffsetStore,
    connector: &str,
    savepoint: &Savepoint,
    timeout: Duration,
) -> Result<(), OffsetError> {
    store.write(&pseudo_connector_name(connector), &[(storage_key(savepoint), None)], timeout).await
}

fn pseudo_connector_name(connector: &str) -> String {
    format!("{connector}\nsavepoints")
}

fn storage_key(savepoint: &Savepoint) -> SourcePartition {
    Arc::new(FieldMap::new().with(NAME, savepoint.name.as_str()).with(NONCE, savepoint.nonce))
}

fn decode(key: &SourcePartition, value: &SourceOffset) -> Option<Savepoint> {
    Some(Savepoint {
        name: key.get(NAME)?.as_str()?.to_owned(),
        nonce: key.get(NONCE)?.as_i64()?,
        saved_ms: value.get(SAVED_MS)?.as_i64()?,
        offsets: value.get(OFFSETS)?.as_str()?.to_owned(),
        topics: value.get(TOPICS)?.as_str()?.to_owned(),
    })
}
