//! Keeps the recent log lines of a worker's connectors, and merges the lines from several workers.
//!
//! Each process numbers its lines. A cursor holds the last number seen from each process, so any worker can continue
//! from it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The maximum memory of a worker's lines.
const RING_BYTES_MAX: usize = 8 << 20;

/// The maximum number of lines per connector.
pub const LINES_MAX: usize = 1000;

/// The maximum length of a message, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// The approximate memory of a line apart from its strings.
const LINE_OVERHEAD_BYTES: usize = 160;

/// The size at which a worker ends a page of lines.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of processes in a cursor.
const CURSOR_ENTRIES_MAX: usize = 512;

/// The level names, the most severe first.
pub const LEVELS: [&str; 5] = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// One log event. Workers exchange this type, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredLine {
    /// Assigned by the ring, starting at 1.
    pub number: u64,
    pub time_ms: i64,
    /// An index into [`LEVELS`].
    pub level: usize,
    pub task: Option<u32>,
    pub logger: String,
    pub message: String,
    /// Whether the message may contain record content.
    pub has_records: bool,
}

impl StoredLine {
    fn bytes(&self) -> usize {
        LINE_OVERHEAD_BYTES + self.logger.len() + self.message.len()
    }
}

/// The last line that a client has seen from each process, by ring id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCursor(Vec<(u32, u64)>);

impl LogCursor {
    fn position(&self, ring: u32) -> u64 {
        self.0.iter().find(|(known, _)| *known == ring).map_or(0, |(_, number)| *number)
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("c")?;
        self.0.iter().try_for_each(|(ring, number)| write!(f, "_{ring:x}-{number:x}"))
    }
}

impl FromStr for LogCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let entry = |entry: &str| {
            let (ring, number) = entry.split_once('-')?;
            Some((u32::from_str_radix(ring, 16).ok()?, u64::from_str_radix(number, 16).ok()?))
        };
        let mut parts = text.split('_');
        let entries: Option<Vec<_>> = parts.next().filter(|tag| *tag == "c").and_then(|_| parts.map(entry).collect());
        let entries = entries.filter(|entries| entries.len() <= CURSOR_ENTRIES_MAX);
        entries.map(LogCursor).ok_or("it was not returned by this endpoint")
    }
}

/// Selects log lines. Workers exchange this type, so fields may only be added, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    pub connector: String,
    /// Selects the first lines after this cursor. Without one, the newest lines are selected.
    pub cursor: Option<LogCursor>,
    pub limit: usize,
    /// The least severe level, as an index into [`LEVELS`].
    pub level: usize,
    pub task: Option<u32>,
}

/// One worker's lines, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogPage {
    ring: u32,
    lines: Vec<StoredLine>,
    /// Where to continue after all of `lines`.
    end: u64,
    truncated: bool,
}

#[derive(Debug, Default)]
struct ConnectorLines {
    lines: VecDeque<StoredLine>,
    /// The number of the latest line that was, or may have been, dropped.
    dropped: u64,
}

/// The recent lines of all connectors in one process.
#[derive(Debug)]
pub struct LogRing {
    id: u32,
    connectors: HashMap<Arc<str>, ConnectorLines>,
    /// The connectors by the number of their oldest line.
    by_age: BTreeMap<u64, Arc<str>>,
    bytes: usize,
    last_number: u64,
    /// The number of the latest dropped line that was the last one of its connector.
    emptied: u64,
}

impl LogRing {
    /// `id` must be random.
    pub fn new(id: u32) -> Self {
        LogRing { id, connectors: HashMap::new(), by_age: BTreeMap::new(), bytes: 0, last_number: 0, emptied: 0 }
    }

    /// Adds a line whose secrets have been redacted, and drops the oldest lines to make room.
    pub fn push(&mut self, connector: &str, mut line: StoredLine) {
        if line.message.len() > MESSAGE_BYTES_MAX {
            line.message.truncate(line.message.floor_char_boundary(MESSAGE_BYTES_MAX));
            line.message.push_str("... cut");
        }
        line.message.shrink_to_fit();
        self.last_number += 1;
        line.number = self.last_number;
        self.bytes += line.bytes();
        let name: Arc<str> = connector.into();
        let stored = self.connectors.entry(name.clone()).or_insert_with(|| {
            self.bytes += name.len();
            self.by_age.insert(line.number, name);
            ConnectorLines { lines: VecDeque::new(), dropped: self.emptied }
        });
        // Merging by time must not reorder the lines of one process.
        line.time_ms = line.time_ms.max(stored.lines.back().map_or(i64::MIN, |last| last.time_ms));
        stored.lines.push_back(line);
        if stored.lines.len() > LINES_MAX {
            let oldest = stored.lines[0].number;
            self.drop_line(oldest);
        }
        while self.bytes > RING_BYTES_MAX
            && let Some(oldest) = self.by_age.keys().next().copied()
        {
            self.drop_line(oldest);
        }
    }

    /// Drops a line that is the oldest of its connector.
    fn drop_line(&mut self, number: u64) {
        let Some(name) = self.by_age.remove(&number) else { return };
        let Some(stored) = self.connectors.get_mut(&name) else { return };
        self.bytes -= stored.lines.pop_front().map_or(0, |line| line.bytes());
        stored.dropped = number;
        stored.lines.shrink_to(stored.lines.len() * 2);
        if let Some(next) = stored.lines.front() {
            self.by_age.insert(next.number, name);
        } else {
            self.connectors.remove(&name);
            (self.bytes, self.emptied) = (self.bytes - name.len(), number);
        }
    }

    pub fn read(&self, query: &LogQuery) -> LogPage {
        let stored = self.connectors.get(&*query.connector);
        let after = query.cursor.as_ref().map(|cursor| cursor.position(self.id));
        let mut matching = stored.into_iter().flat_map(|stored| &stored.lines).filter(|line| {
            Some(line.number) > after
                && line.level <= query.level
                && query.task.is_none_or(|task| line.task == Some(task))
        });
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while lines.len() < query.limit
            && bytes < PAGE_BYTES_MAX
            && let Some(line) = if after.is_some() { matching.next() } else { matching.next_back() }
        {
            bytes += line.bytes();
            lines.push(line.clone());
        }
        if after.is_none() {
            lines.reverse();
        }
        let has_more = after.is_some() && matching.next().is_some();
        LogPage {
            ring: self.id,
            end: lines.last().filter(|_| has_more).map_or(self.last_number, |line| line.number),
            lines,
            truncated: after.is_some_and(|after| after < stored.map_or(self.emptied, |stored| stored.dropped)),
        }
    }
}

/// The lines of several workers.
#[derive(Debug)]
pub struct MergedLines<'a> {
    /// The lines with their worker ids, the oldest first.
    pub lines: Vec<(&'a str, &'a StoredLine)>,
    pub cursor: LogCursor,
    pub truncated: bool,
}

/// Merges the pages that workers returned for a query. `is_complete` says whether all workers did.
pub fn merge_pages<'a>(query: &LogQuery, pages: &[(&'a str, &'a LogPage)], is_complete: bool) -> MergedLines<'a> {
    let (mut positions, mut lines) = (BTreeMap::new(), Vec::new());
    for (worker_id, page) in pages {
        // Workers that are embedded in one process share a ring.
        if let Entry::Vacant(position) = positions.entry(page.ring) {
            position.insert(page.end);
            lines.extend(page.lines.iter().map(|line| (page.ring, *worker_id, line)));
        }
    }
    lines.sort_by_key(|(.., line)| line.time_ms);
    if query.cursor.is_none() {
        lines.drain(..lines.len().saturating_sub(query.limit));
    } else {
        for (ring, _, line) in lines.drain(query.limit.min(lines.len())..).rev() {
            positions.insert(ring, line.number.saturating_sub(1));
        }
    }
    // A missing worker may return, and its lines must not be repeated then.
    let earlier = query.cursor.iter().filter(|_| !is_complete).flat_map(|cursor| &cursor.0);
    let absent: Vec<_> = earlier.filter(|(ring, _)| !positions.contains_key(ring)).copied().collect();
    MergedLines {
        lines: lines.into_iter().map(|(_, worker_id, line)| (worker_id, line)).collect(),
        cursor: LogCursor(positions.into_iter().chain(absent).take(CURSOR_ENTRIES_MAX).collect()),
        truncated: pages.iter().any(|(_, page)| page.truncated),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(time_ms: i64) -> StoredLine {
        StoredLine { time_ms, level: 2, message: time_ms.to_string(), ..StoredLine::default() }
    }

    fn query(cursor: Option<&str>, limit: usize) -> LogQuery {
        LogQuery { connector: "c".into(), cursor: cursor.map(|it| it.parse().unwrap()), limit, level: 4, task: None }
    }

    /// Returns the times of the merged lines, the next cursor, and whether lines were lost.
    fn read(rings: &[&LogRing], query: &LogQuery) -> (Vec<i64>, String, bool) {
        let pages: Vec<LogPage> = rings.iter().map(|ring| ring.read(query)).collect();
        let merged = merge_pages(query, &Vec::from_iter(pages.iter().map(|page| ("w", page))), rings.len() > 1);
        (merged.lines.iter().map(|(_, line)| line.time_ms).collect(), merged.cursor.to_string(), merged.truncated)
    }

    #[test]
    fn cursor_returns_each_line_once_even_if_a_worker_is_missing_in_between() {
        let (mut one, mut other) = (LogRing::new(1), LogRing::new(2));
        [1, 3, 5].into_iter().for_each(|time| one.push("c", line(time)));
        [2, 4].into_iter().for_each(|time| other.push("c", line(time)));
        one.push("unrelated", line(6));
        let (newest, cursor, _) = read(&[&one, &other, &one], &query(None, 3));
        assert_eq!(newest, [3, 4, 5]);
        [7, 8, 9, 12].into_iter().for_each(|time| one.push("c", line(time)));
        [10, 11].into_iter().for_each(|time| other.push("c", line(time)));
        let (first, cursor, _) = read(&[&one, &other], &query(Some(&cursor), 2));
        let (second, cursor, _) = read(&[&one], &query(Some(&cursor), 1));
        let (third, cursor, _) = read(&[&one, &other], &query(Some(&cursor), 9));
        assert_eq!([first, second, third], [vec![7, 8], vec![9], vec![10, 11, 12]]);
        assert_eq!(read(&[&one, &other], &query(Some(&cursor), 9)), (Vec::new(), cursor, false));
    }

    #[test]
    fn lines_are_filtered_by_level_and_task() {
        let mut ring = LogRing::new(1);
        for (time, level, task) in [(1, 0, None), (2, 1, Some(0)), (3, 2, Some(0)), (4, 0, Some(1))] {
            ring.push("c", StoredLine { level, task, ..line(time) });
        }
        assert_eq!(read(&[&ring], &LogQuery { level: 1, ..query(None, 9) }).0, [1, 2, 4]);
        assert_eq!(read(&[&ring], &LogQuery { task: Some(0), ..query(None, 9) }).0, [2, 3]);
    }

    #[test]
    fn noisy_connector_displaces_only_its_own_lines() {
        let mut ring = LogRing::new(1);
        ring.push("quiet", line(0));
        let (_, cursor, _) = read(&[&ring], &query(None, 1));
        (1..=1500).for_each(|time| ring.push("c", line(time)));
        let (lines, _, truncated) = read(&[&ring], &query(Some(&cursor), 2000));
        assert_eq!((lines.len(), lines[0], truncated), (LINES_MAX, 501, true));
        assert_eq!(ring.connectors["quiet"].lines.len(), 1);
    }

    #[test]
    fn memory_is_bounded() {
        let mut ring = LogRing::new(1);
        ring.push("c", line(0));
        for index in 0..700 {
            ring.push(&format!("c{}", index % 3), StoredLine { message: "é".repeat(10_000), ..line(index) });
        }
        let lines =
            ring.connectors.iter().map(|(name, it)| name.len() + it.lines.iter().map(StoredLine::bytes).sum::<usize>());
        assert_eq!(lines.sum::<usize>(), ring.bytes);
        assert!((RING_BYTES_MAX - 2 * MESSAGE_BYTES_MAX..=RING_BYTES_MAX).contains(&ring.bytes));
        let (lines, _, truncated) = read(&[&ring], &query(Some("c"), 9));
        assert!(lines.is_empty() && truncated);
        let page = ring.read(&LogQuery { connector: "c0".into(), ..query(None, LINES_MAX) });
        assert_eq!(page.lines.len(), 64, "a page ends at its size limit");
    }

    #[test]
    fn malformed_cursor_is_rejected() {
        for text in ["", "x", "c_", "c_1", "c_1-", "c_g-1", "c_1ffffffff-1", &format!("c{}", "_1-1".repeat(513))] {
            assert!(text.parse::<LogCursor>().is_err(), "{text}");
        }
    }
}
