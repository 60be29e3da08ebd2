//! Carries the repairs that follow a [cascade event](connect_change_events::CascadeEvent) from a sink to its source.
//!
//! The sink stores a [`RepairMemo`], and the worker turns that into a copy request whose ID has the event's cause.

use connect_api::CopyRequest;
use connect_change_events::CascadeCause;
use serde::{Deserialize, Serialize};

use crate::interfaces::Key;
use crate::memo_keys::REPAIR_PREFIX;

const REQUEST_PREFIX: &str = "cascade:";

/// Leaves space for the other fields of a memo.
const PAGE_BYTES_MAX: usize = 48 << 10;

/// The rows that a sink needs again. This is a stored format, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairMemo {
    pub topic: String,
    pub partition: i32,
    /// The source's name for the table.
    pub table: String,
    /// The sink's name for it.
    pub target: String,
    pub cause: CascadeCause,
    pub keys: Vec<Key>,
}

impl RepairMemo {
    /// Returns `None` for any other kind of memo.
    pub fn read(key: &str, text: &str) -> Option<RepairMemo> {
        key.strip_prefix(REPAIR_PREFIX)?;

        serde_json::from_str(text).ok()
    }

    /// Returns the JSON of the memos that hold its keys. There are none without a key.
    pub fn into_pages(mut self) -> Vec<String> {
        let pages = paginate(std::mem::take(&mut self.keys), PAGE_BYTES_MAX);

        pages.into_iter().map(|keys| to_json(&RepairMemo { keys, ..self.clone() })).collect()
    }
}

/// Divides keys into pages whose JSON has at most this size, unless a single key is larger.
pub fn paginate(keys: Vec<Key>, bytes_max: usize) -> Vec<Vec<Key>> {
    let mut pages: Vec<Vec<Key>> = Vec::new();
    let mut page_bytes = 0;

    for key in keys {
        let bytes = to_json(&key).len() + ",".len();
        page_bytes += bytes;

        match pages.last_mut() {
            Some(page) if page_bytes < bytes_max => page.push(key),
            _ => {
                pages.push(vec![key]);
                page_bytes = bytes;
            }
        }
    }
    pages
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("it has no map")
}

/// Returns the ID for a request with this cause. `unique` distinguishes it from all others.
pub fn request_id(cause: CascadeCause, unique: &str) -> String {
    format!("{REQUEST_PREFIX}{}:{}:{unique}", cause.since_ms, cause.levels)
}

/// Reverses [`request_id`]. Returns `None` for the ID of any other request.
pub fn cause_of_request(id: &str) -> Option<CascadeCause> {
    let mut parts = id.strip_prefix(REQUEST_PREFIX)?.split(':');

    Some(CascadeCause { since_ms: parts.next()?.parse().ok()?, levels: parts.next()?.parse().ok()? })
}

/// Returns whether a request is part of the ordinary flow of changes, so that its table does not count as being copied.
pub fn follows_cascade(request: &CopyRequest) -> bool {
    cause_of_request(&request.id).is_some()
}

#[cfg(test)]
mod tests {
    use connect_api::tables::MEMO_BYTES_MAX;

    use super::*;

    #[test]
    fn request_id_keeps_its_stored_form() {
        let cause = CascadeCause { since_ms: 1700, levels: 14 };

        assert_eq!(request_id(cause, "00ff"), "cascade:1700:14:00ff");
        assert_eq!(cause_of_request("cascade:1700:14:00ff"), Some(cause));
        assert_eq!(cause_of_request("00000000000000ff"), None);
    }

    #[test]
    fn many_keys_are_divided_among_memos_that_can_be_stored() {
        let keys: Vec<Key> = (0..20_000).map(|number| vec![format!("\"{number}\u{1}")]).collect();
        let pages = RepairMemo { keys: keys.clone(), ..RepairMemo::default() }.into_pages();
        assert!(pages.iter().all(|page| page.len() <= MEMO_BYTES_MAX));

        let read = pages.iter().flat_map(|page| RepairMemo::read("__repair:1", page).unwrap().keys);
        assert_eq!(read.collect::<Vec<Key>>(), keys);
        assert!(RepairMemo::default().into_pages().is_empty());
    }
}
