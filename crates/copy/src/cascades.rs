//! Carries the repairs that follow a [cascade event](CascadeEvent) from a sink to its source.
//!
//! The sink stores a [`RepairMemo`], and the worker turns that into a copy request whose ID has the event's cause.
//! If a range has too many rows for one round, one ID also has the event that the source sends for the rest.
//! For a table without a key, the memo has the parents' keys, and each ID has the event that replaces their children.

use connect_api::CopyRequest;
use connect_change_events::{CascadeCause, CascadeEvent};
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
    /// The event that the source has to send after these rows, or [before](CascadeEvent::replaces_rows) them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_event: Option<CascadeEvent>,
}

impl RepairMemo {
    /// Returns `None` for any other kind of memo.
    pub fn read(key: &str, text: &str) -> Option<RepairMemo> {
        key.strip_prefix(REPAIR_PREFIX)?;

        serde_json::from_str(text).ok()
    }

    /// Returns the JSON of the memos that hold its keys. There are none without a key, and only one continues a range.
    pub fn into_pages(mut self) -> Vec<String> {
        let pages = paginate(std::mem::take(&mut self.keys), PAGE_BYTES_MAX);
        let mut continuation = self.next_event.take_if(|event| !event.replaces_rows);

        let to_page = |keys| {
            let next_event = continuation.take().or_else(|| self.next_event.clone());

            to_json(&RepairMemo { keys, next_event, ..self.clone() })
        };
        pages.into_iter().map(to_page).collect()
    }

    /// Returns the ID for its request. `unique` distinguishes it from all others, and has no colon.
    pub fn request_id(&self, unique: &str) -> String {
        let id = format!("{REQUEST_PREFIX}{}:{}:{unique}", self.cause.since_ms, self.cause.levels);

        match &self.next_event {
            Some(event) => format!("{id}:{}", to_json(event)),
            None => id,
        }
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

/// Reads the cause from a [`RepairMemo::request_id`]. Returns `None` for the ID of any other request.
pub fn cause_of_request(id: &str) -> Option<CascadeCause> {
    let mut parts = id.strip_prefix(REQUEST_PREFIX)?.split(':');

    Some(CascadeCause { since_ms: parts.next()?.parse().ok()?, levels: parts.next()?.parse().ok()? })
}

/// Reads the next event from a [`RepairMemo::request_id`].
pub fn event_after_request(id: &str) -> Option<CascadeEvent> {
    let json = id.strip_prefix(REQUEST_PREFIX)?.splitn(4, ':').nth(3)?;

    serde_json::from_str(json).ok()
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

        assert_eq!(RepairMemo { cause, ..RepairMemo::default() }.request_id("00ff"), "cascade:1700:14:00ff");
        assert_eq!(cause_of_request("cascade:1700:14:00ff"), Some(cause));
        assert_eq!(cause_of_request("00000000000000ff"), None);
    }

    #[test]
    fn one_request_continues_a_range_and_each_replaces_rows() {
        for (replaces_rows, count) in [(false, 1), (true, 3)] {
            let event = CascadeEvent { fields: vec!["a:b".to_owned()], replaces_rows, ..CascadeEvent::default() };
            let keys = vec![vec!["x".repeat(PAGE_BYTES_MAX)]; 3];
            let pages = RepairMemo { keys, next_event: Some(event.clone()), ..RepairMemo::default() }.into_pages();

            let request_id = |page: &String| RepairMemo::read("__repair:1", page).unwrap().request_id("00ff");
            let ids: Vec<String> = pages.iter().map(request_id).collect();

            assert!(ids.iter().all(|id| cause_of_request(id).is_some()));
            assert_eq!(ids.iter().filter_map(|id| event_after_request(id)).collect::<Vec<_>>(), vec![event; count]);
        }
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
