//! Holds entries in memory, grouped by connector and ordered by time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use connect_storage::ClusterState;

use crate::entry::{COPY_ACTION, WRITE_TEST};
use crate::rollback::best_replaced_version;
use crate::{Entry, Version};

/// The memory for entries with configurations. Beyond it, the oldest ones are evicted.
const CONFIG_ENTRY_BYTES_MAX: usize = 48 << 20;

/// The memory for all other entries. It is separate so that failures cannot displace the versions to roll back to.
const EVENT_ENTRY_BYTES_MAX: usize = 16 << 20;

/// The approximate memory that an entry takes in addition to its JSON.
const ENTRY_OVERHEAD_BYTES: usize = 350;

/// The approximate memory that a connector takes in addition to its name and its entries.
const CONNECTOR_OVERHEAD_BYTES: usize = 450;

/// When memory is short, a connector with more than this fraction of it loses entries first. A script that keeps
/// changing one connector then cannot displace the versions of all others.
const SHARES: usize = 64;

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
    /// The tombstone, if the entry is a copy of one.
    pub deletion: Option<Box<Version>>,
    /// The encoded entry, which is several times smaller than the decoded one.
    pub json: Box<[u8]>,
}

impl IndexedEntry {
    pub fn is_copy(&self) -> bool {
        &*self.action == COPY_ACTION
    }

    /// Returns whether this is the entry of a deletion, or a copy of a tombstone.
    pub fn is_deletion(&self) -> bool {
        if self.is_copy() { self.deletion.is_some() } else { self.before.is_some() && self.after.is_none() }
    }

    /// Returns the time of the deletion that this entry records or copies.
    pub fn deletion_time(&self, cursor: &Cursor) -> Option<i64> {
        self.is_deletion().then(|| self.deletion.as_ref().map_or(cursor.time, |deletion| deletion.change.time))
    }

    fn bytes(&self) -> usize {
        // A tombstone is held twice: decoded, and as part of the JSON.
        let decoded = self.deletion.as_ref().map_or(0, |_| size_of::<Version>() + self.json.len());
        self.json.len() + self.action.len() + self.user.as_deref().map_or(0, str::len) + decoded + ENTRY_OVERHEAD_BYTES
    }
}

#[derive(Debug, Default)]
struct ConnectorEntries {
    entries: BTreeMap<Cursor, Box<IndexedEntry>>,
    bytes: usize,
}

/// The entries that share a memory limit.
#[derive(Debug, Default)]
struct Pool {
    connectors: BTreeMap<Arc<str>, ConnectorEntries>,
    by_age: BTreeSet<(Cursor, Arc<str>)>,
    /// The connectors that take more than their share, and have an entry to spare.
    oversized: BTreeSet<Arc<str>>,
    bytes: usize,
    has_evicted: bool,
}

impl Pool {
    fn entries<'a>(
        &'a self,
        connector: &str,
    ) -> impl DoubleEndedIterator<Item = (&'a Cursor, &'a IndexedEntry)> + use<'a> {
        let entries = self.connectors.get(connector).into_iter().flat_map(|connector| &connector.entries);
        entries.map(|(cursor, entry)| (cursor, &**entry))
    }

    /// Adds an entry unless it is present, and evicts entries until the pool takes at most `limit` bytes.
    fn insert(&mut self, connector: &str, cursor: Cursor, entry: IndexedEntry, limit: usize) {
        let name = self.connectors.get_key_value(connector).map_or_else(|| connector.into(), |(name, _)| name.clone());
        let stored = self.connectors.entry(name.clone()).or_insert_with(|| {
            self.bytes += connector.len() + CONNECTOR_OVERHEAD_BYTES;
            ConnectorEntries::default()
        });
        if !self.by_age.insert((cursor, name.clone())) {
            return;
        }
        self.bytes += entry.bytes();
        stored.bytes += entry.bytes();
        stored.entries.insert(cursor, Box::new(entry));
        if stored.is_oversized(limit) {
            self.oversized.insert(name);
        }
        while self.bytes > limit && self.evict(limit).is_some() {
            self.has_evicted = true;
        }
    }

    /// Removes the oldest entry of an oversized connector, or else the oldest of all.
    fn evict(&mut self, limit: usize) -> Option<()> {
        let largest = self.oversized.iter().max_by_key(|name| self.connectors.get(*name).map(|stored| stored.bytes));
        let name = largest.or_else(|| self.by_age.first().map(|(_, name)| name))?.clone();
        let stored = self.connectors.get_mut(&name)?;
        let (cursor, entry) = stored.entries.pop_first()?;
        self.bytes -= entry.bytes();
        stored.bytes -= entry.bytes();
        if !stored.is_oversized(limit) {
            self.oversized.remove(&name);
        }
        if stored.entries.is_empty() {
            self.bytes -= name.len() + CONNECTOR_OVERHEAD_BYTES;
            self.connectors.remove(&name);
        }
        self.by_age.remove(&(cursor, name));
        Some(())
    }
}

impl ConnectorEntries {
    fn is_oversized(&self, limit: usize) -> bool {
        self.bytes > limit / SHARES && self.entries.len() > 1
    }
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    configs: Pool,
    events: Pool,
    /// The number of records that were skipped because they are not entries, since this was last reset.
    pub invalid_records: u64,
}

impl Index {
    /// Adds an encoded entry. Ignores an entry that is already present, a copy that adds nothing, and a record that is
    /// not an entry.
    pub fn add(&mut self, json: &[u8]) {
        let Some(Entry { id, time, connector, action, user, before, after, deletion, .. }) = Entry::decode(json) else {
            self.invalid_records += u64::from(json != WRITE_TEST);
            return;
        };
        let summarize =
            |Version { offset, change, .. }| VersionSummary { number: change.version, time: change.time, offset };
        let entry = IndexedEntry {
            action: action.into(),
            user: user.map(Into::into),
            before: before.map(summarize),
            after: after.map(summarize),
            deletion: deletion.map(Box::new),
            json: json.into(),
        };
        let cursor = Cursor { time, id };
        if entry.is_copy() && self.has_original(&connector, cursor, &entry) {
            return;
        }
        if entry.is_copy() || entry.before.or(entry.after).is_some() {
            self.configs.insert(&connector, cursor, entry, CONFIG_ENTRY_BYTES_MAX);
        } else {
            self.events.insert(&connector, cursor, entry, EVENT_ENTRY_BYTES_MAX);
        }
    }

    /// Returns whether another entry holds the version or the deletion that `copy` repeats.
    fn has_original(&self, connector: &str, cursor: Cursor, copy: &IndexedEntry) -> bool {
        self.configs.entries(connector).rev().any(|(other_cursor, other)| match copy.before {
            Some(copied) => other.before.iter().chain(&other.after).any(|version| version.time == copied.time),
            None => other.deletion_time(other_cursor) == copy.deletion_time(&cursor),
        })
    }

    /// Returns the connectors that have entries. A name can occur twice.
    pub fn connectors(&self) -> impl Iterator<Item = &str> {
        self.configs.connectors.keys().chain(self.events.connectors.keys()).map(|name| &**name)
    }

    /// Returns the entries that write, delete or copy a connector's configuration, oldest first.
    pub fn changes<'a>(&'a self, connector: &str) -> impl Iterator<Item = (&'a Cursor, &'a IndexedEntry)> + use<'a> {
        self.configs.entries(connector)
    }

    /// Returns a connector's other entries, oldest first.
    pub fn events<'a>(&'a self, connector: &str) -> impl Iterator<Item = (&'a Cursor, &'a IndexedEntry)> + use<'a> {
        self.events.entries(connector)
    }

    /// Returns the number of a connector's last version apart from its current one, or 0 if it has none.
    pub fn last_version(&self, connector: &str, state: &ClusterState) -> u64 {
        let last = self.configs.entries(connector).rev().find_map(|(_, entry)| entry.after.or(entry.before));
        let is_current = |time| state.connector(connector).is_some_and(|current| current.change.time == time);
        last.map_or(0, |version| version.number.saturating_sub(is_current(version.time).into()))
    }

    /// Returns the [best version to go back to](best_replaced_version) from the change at `time`. The outer `None` means
    /// that the index has no entry for that change.
    pub fn last_version_that_ran(&self, connector: &str, time: i64) -> Option<Option<u64>> {
        let changes = self.configs.entries(connector).rev().map(|(_, entry)| entry).filter(|entry| !entry.is_copy());
        let mut changes = changes.skip_while(|entry| entry.after.is_none_or(|after| after.time != time)).peekable();
        changes.peek()?;

        // The versions before a creation belong to an earlier connector of the same name.
        let replacements = changes.take_while(|entry| entry.after.and(entry.before).is_some());

        Some(best_replaced_version(replacements.filter_map(|entry| Entry::decode(&entry.json))))
    }

    /// Returns whether old entries are missing because of the memory limits.
    pub fn has_evicted(&self) -> bool {
        self.configs.has_evicted || self.events.has_evicted
    }
}

#[cfg(test)]
mod tests {
    use connect_storage::change::Change;

    use super::*;

    fn version(number: u64) -> Option<Version> {
        let change = Change { version: number, time: number as i64, ..Change::default() };
        Some(Version { offset: 0, change, config: None })
    }

    /// Adds an entry with a summary of this size.
    fn add(index: &mut Index, connector: &str, time: i64, bytes: usize, after: Option<Version>) {
        let summary = Some("x".repeat(bytes));
        index.add(&Entry { time, connector: connector.into(), summary, after, ..Entry::default() }.encode());
    }

    fn times<'a>(entries: impl Iterator<Item = (&'a Cursor, &'a IndexedEntry)>) -> Vec<i64> {
        entries.map(|(cursor, _)| cursor.time).collect()
    }

    #[test]
    fn events_evict_only_older_events() {
        let mut index = Index::default();
        add(&mut index, "a", 0, 0, version(4));
        for (time, connector) in [(1, "b"), (2, "a"), (2, "a"), (3, "c")] {
            assert!(!index.has_evicted());
            add(&mut index, connector, time, EVENT_ENTRY_BYTES_MAX / 3, None);
        }
        assert!(index.has_evicted());
        assert_eq!(index.connectors().collect::<Vec<_>>(), ["a", "a", "c"]);
        assert_eq!((times(index.changes("a")), times(index.events("a"))), (vec![0], vec![2]));
        let last_version = |connector| index.last_version(connector, &ClusterState::default());
        assert_eq!((last_version("a"), last_version("b")), (4, 0));
    }

    #[test]
    fn busy_connector_evicts_its_own_entries_first() {
        let mut index = Index::default();
        add(&mut index, "quiet", 0, 0, None);
        (1..=4).for_each(|time| add(&mut index, "busy", time, EVENT_ENTRY_BYTES_MAX / 4, None));
        assert_eq!((times(index.events("quiet")), times(index.events("busy"))), (vec![0], vec![2, 3, 4]));
    }

    #[test]
    fn redundant_copies_and_invalid_records_are_skipped() {
        let mut index = Index::default();
        add(&mut index, "a", 1, 0, version(1));
        let copy = |time| Entry { time, connector: "a".into(), action: COPY_ACTION.into(), ..Entry::default() };
        for (time, number) in [(5, 1), (6, 2), (7, 2)] {
            index.add(&Entry { before: version(number), ..copy(time) }.encode());
        }
        (1..=2).for_each(|id| index.add(&Entry { id, deletion: version(8), ..copy(8) }.encode()));
        [WRITE_TEST, b"{", b"{}"].into_iter().for_each(|json| index.add(json));
        assert_eq!((times(index.changes("a")), index.invalid_records), (vec![1, 6, 8], 2));
    }

    #[test]
    fn version_that_was_broken_is_not_one_that_ran() {
        let mut index = Index::default();

        for (number, replaced_broken) in [(1, false), (2, true), (3, false), (4, true)] {
            let (before, after) = (version(number - 1).filter(|_| number > 1), version(number));
            let entry = Entry { time: number as i64, before, after, replaced_broken, ..Entry::default() };
            index.add(&entry.encode());
        }

        let found = [1, 2, 3, 4, 5].map(|time| index.last_version_that_ran("", time));
        assert_eq!(found, [Some(None), Some(None), Some(Some(2)), Some(Some(2)), None]);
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
