//! Stores the [copy requests](CopyRequest) of a source beside its [notes on tables](super::table_notes).
//!
//! Each request has a key of its own. It is written once and removed once, so a task that finishes one request cannot
//! erase a later request for the same table.

use std::sync::Arc;

use connect_api::{CopyRequest, FieldMap, SourceOffset, SourcePartition};

use super::offset_store::{OffsetEntry, OffsetError, OffsetStore};
use super::records::FORMAT_VERSION;
use super::table_notes::{TABLE, TIME_MS, write};

/// A repair of more rows copies the whole table.
pub const KEYS_MAX: usize = 10_000;

/// So does a repair whose keys take more bytes, which keeps a request within Kafka's default size of a record.
const KEY_BYTES_MAX: usize = 450_000;

const ID: &str = "id";
const KEYS: &str = "keys";

/// An unfinished request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRequest {
    pub request: CopyRequest,
    /// When it was made, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

impl StoredRequest {
    /// Creates a request with a new ID. If there are too many keys, it is for the whole table.
    pub fn new(table: Option<String>, keys: Option<Vec<Vec<String>>>, time_ms: i64) -> Self {
        let mut request = CopyRequest::new(format!("{:016x}", fastrand::u64(..)), table);
        request.keys = keys.filter(|keys| keys.len() <= KEYS_MAX && keys_text(keys).len() <= KEY_BYTES_MAX);

        StoredRequest { request, time_ms }
    }

    fn encode(&self) -> OffsetEntry {
        let mut offset = FieldMap::new().with("v", FORMAT_VERSION).with(TIME_MS, self.time_ms);

        if let Some(table) = &self.request.table {
            offset = offset.with(TABLE, table.as_str());
        }
        if let Some(keys) = &self.request.keys {
            offset = offset.with(KEYS, keys_text(keys));
        }

        (partition(&self.request.id), Some(Arc::new(offset)))
    }

    fn decode((partition, offset): &(SourcePartition, SourceOffset)) -> Option<Self> {
        let text = |name: &str| offset.get(name)?.as_str();

        let mut request = CopyRequest::new(partition.get(ID)?.as_str()?, text(TABLE).map(str::to_owned));
        request.keys = text(KEYS).and_then(|keys| serde_json::from_str(keys).ok());

        Some(StoredRequest { request, time_ms: offset.get(TIME_MS)?.as_i64()? })
    }
}

/// Returns a connector's requests as far as this worker has read them, oldest first.
pub fn cached(store: &dyn OffsetStore, connector: &str) -> Vec<StoredRequest> {
    decode_all(&store.cached(&stored_name(connector)))
}

/// Like [`cached`], but reflects all earlier writes.
pub async fn all(store: &dyn OffsetStore, connector: &str) -> Result<Vec<StoredRequest>, OffsetError> {
    Ok(decode_all(&store.all(&stored_name(connector)).await?))
}

pub async fn add(store: &dyn OffsetStore, connector: &str, requests: &[StoredRequest]) -> Result<(), OffsetError> {
    let entries: Vec<_> = requests.iter().map(StoredRequest::encode).collect();

    write(store, &stored_name(connector), &entries).await
}

pub(super) async fn remove(store: &dyn OffsetStore, connector: &str, ids: &[String]) -> Result<(), OffsetError> {
    let entries: Vec<OffsetEntry> = ids.iter().map(|id| (partition(id), None)).collect();

    write(store, &stored_name(connector), &entries).await
}

pub(super) fn stored_name(connector: &str) -> String {
    format!("{connector}\ntable-copies")
}

fn partition(id: &str) -> SourcePartition {
    Arc::new(FieldMap::new().with(ID, id))
}

fn keys_text(keys: &[Vec<String>]) -> String {
    serde_json::json!(keys).to_string()
}

fn decode_all(stored: &[(SourcePartition, SourceOffset)]) -> Vec<StoredRequest> {
    let mut requests: Vec<_> = stored.iter().filter_map(StoredRequest::decode).collect();
    requests.sort_by_key(|request| request.time_ms);

    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset_file::FileOffsetStore;
    use crate::offset_store::ConnectorOffsets;

    #[tokio::test]
    async fn finishing_a_request_keeps_a_later_one_for_the_same_table() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(FileOffsetStore::open(&directory.path().join("offsets")).unwrap());
        let requests = [
            StoredRequest::new(Some("t".into()), None, 1),
            StoredRequest::new(Some("t".into()), Some(vec![vec!["größe \"1\"".into(), String::new()]]), 2),
            StoredRequest::new(None, None, 3),
        ];
        add(&*store, "c", &requests).await.unwrap();

        let offsets = ConnectorOffsets::new(store.clone(), "c");
        offsets.notes().finish_copy_request(&requests[0].request.id);
        assert_eq!(offsets.notes().copy_requests().await.unwrap().len(), 2);
        assert_eq!(cached(&*store, "c"), requests);

        offsets.flush_notes().await.unwrap();
        assert_eq!(all(&*store, "c").await.unwrap(), requests[1..]);
    }

    #[test]
    fn large_repair_copies_the_table() {
        for (count, length, has_keys) in [(KEYS_MAX, 36, true), (KEYS_MAX + 1, 1, false), (1, KEY_BYTES_MAX, false)] {
            let stored = StoredRequest::new(Some("t".into()), Some(vec![vec!["k".repeat(length)]; count]), 0);

            assert_eq!(stored.request.keys.is_some(), has_keys);
        }
    }
}
