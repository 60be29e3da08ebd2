//! Holds entries in memory, grouped by connector and ordered by time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;

use crate::{Entry, Version};

/// The memory for entries with configurations. Beyond it, the oldest ones are evicted.
const CONFIG_ENTRY_BYTES_MAX: usize = 48 << 20;

/// The memory for all other entries. It is separate so that failures cannot displace the versions to roll back to.
const EVENT_ENTRY_BYTES_MAX: usize = 16 << 20;

/// The approximate memory that an entry takes in addition to its JSON.
const ENTRY_OVERHEAD_BYTES: usize = 300;

/// The position of an entry in the history. Its text form is the entry's id in the REST API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    pub(crate) time: i64,
    pub(crate) id: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.time, self.id)
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        let (time, id) = text.rsplit_once('-').ok_or(())?;
        Ok(Cursor { time: time.parse().map_err(drop)?, id: id.parse().map_err(drop)? })
    }
}

/// What the index knows about a version without decoding its entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VersionSummary {
    pub number: u64,
    /// The time of the change, which identifies a version of a connector. Neither numbers nor offsets do: numbers can
    /// be reused, and a repair of the config topic repeats a record at a new offset.
    pub time: i64,
    pub offset: i64,
}

#[derive(Debug)]
pub(crate) struct IndexedEntry {
    pub action: Box<str>,
    pub user: Option<Box<str>>,
    pub before: Option<VersionSummary>,
    pub after: Option<VersionSummary>,
    /// The encoded entry, which is several times smaller than the decoded one.
    pub json: Bytes,
}

/// The entries that share a memory limit.
#[derive(Debug, Default)]
struct Pool {
    by_age: BTreeSet<(Cursor, Arc<str>)>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    connectors: BTreeMap<Arc<str>, BTreeMap<Cursor, IndexedEntry>>,
    configs: Pool,
    events: Pool,
    has_evicted: bool,
}

impl Index {
    /// Adds an encoded entry. Ignores an entry that is already present, and a record that is not an entry.
    pub fn add(&mut self, json: &[u8]) {
        let Some(entry) = Entry::decode(json) else { return };
        let cursor = Cursor { time: entry.time, id: entry.id };
        let known_name = self.connectors.get_key_value(&*entry.connector).map(|(name, _)| name.clone());
        let connector = known_name.unwrap_or_else(|| entry.connector.into());
        let entries = self.connectors.entry(connector.clone()).or_default();
        if entries.contains_key(&cursor) {
            return;
        }
        let summarize =
            |Version { offset, change, .. }| VersionSummary { number: change.version, time: change.time, offset };
        let (before, after) = (entry.before.map(summarize), entry.after.map(summarize));
        let (pool, limit) = match before.or(after) {
            Some(_) => (&mut self.configs, CONFIG_ENTRY_BYTES_MAX),
            None => (&mut self.events, EVENT_ENTRY_BYTES_MAX),
        };
        // Copy the bytes, because a slice would keep the whole fetched batch alive.
        let (action, user, json) = (entry.action.into(), entry.user.map(Into::into), Bytes::copy_from_slice(json));
        pool.bytes += json.len() + ENTRY_OVERHEAD_BYTES;
        pool.by_age.insert((cursor, connector));
        entries.insert(cursor, IndexedEntry { action, user, before, after, json });
        while pool.bytes > limit
            && let Some((cursor, connector)) = pool.by_age.pop_first()
            && let Some(entries) = self.connectors.get_mut(&connector)
        {
            pool.bytes -= entries.remove(&cursor).map_or(0, |evicted| evicted.json.len() + ENTRY_OVERHEAD_BYTES);
            if entries.is_empty() {
                self.connectors.remove(&connector);
            }
            self.has_evicted = true;
        }
    }

    pub fn connectors(&self) -> impl Iterator<Item = &str> {
        self.connectors.keys().map(|name| &**name)
    }

    /// Returns a connector's entries, oldest first.
    pub fn entries<'a>(
        &'a self,
        connector: &str,
    ) -> impl DoubleEndedIterator<Item = (&'a Cursor, &'a IndexedEntry)> + use<'a> {
        self.connectors.get(connector).into_iter().flatten()
    }

    /// Returns the number of a connector's last version, or 0 if it has none.
    pub fn last_version(&self, connector: &str) -> u64 {
        let last = self.entries(connector).rev().find_map(|(_, entry)| entry.after.or(entry.before));
        last.map_or(0, |version| version.number)
    }

    /// Returns whether old entries are missing because of the memory limits.
    pub fn has_evicted(&self) -> bool {
        self.has_evicted
    }
}

#[cfg(test)]
mod tests {
    use connect_storage::change::Change;

    use super::*;

    #[test]
    fn events_evict_only_older_events() {
        let mut index = Index::default();
        let after = Some(Version { offset: 0, change: Change { version: 4, ..Change::default() }, config: None });
        index.add(&Entry { connector: "a".into(), after, ..Entry::default() }.encode());
        let summary = Some("x".repeat(EVENT_ENTRY_BYTES_MAX / 3));
        for (time, connector) in [(1, "b"), (2, "a"), (2, "a"), (3, "a")] {
            assert!(!index.has_evicted());
            index.add(
                &Entry { time, connector: connector.into(), summary: summary.clone(), ..Entry::default() }.encode(),
            );
        }
        assert!(index.has_evicted());
        assert_eq!(index.connectors().collect::<Vec<_>>(), ["a"]);
        assert_eq!(index.entries("a").map(|(cursor, _)| cursor.time).collect::<Vec<_>>(), [0, 2, 3]);
        assert_eq!((index.last_version("a"), index.last_version("b")), (4, 0));
    }

    #[test]
    fn cursor_round_trips() {
        for cursor in [Cursor { time: 5, id: 7 }, Cursor { time: -1, id: u64::MAX }] {
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        for invalid in ["", "5", "5-", "-7", "a-b"] {
            assert_eq!(invalid.parse::<Cursor>(), Err(()), "{invalid}");
        }
    }
}
