//! Learns which events Kafka rejects as too large, so that a source can withhold them and continue.
//!
//! Only Kafka knows whether an event fits, because that depends on transformations, converters, compression and the
//! limits of the producer, topic and broker. A rejection therefore ends the task's run. The next run reads the event
//! again, and recognizes it by its topic and the size of its rows. It withholds the event before that gets a stamp, so
//! sinks see no gap. This also works in a transaction, from which a rejected record cannot be removed.
//!
//! A rejected block withholds nothing. The next run sends smaller blocks, and in the end only events.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use connect_api::tables::{CopyRequest, TableReporter};
use connect_api::{ByteString, Record, Result, SourceRecord, Value};
use connect_change_events::block;
use connect_copy::memo_keys::{BLOCK_BYTES_KEY, OVERSIZED_PREFIX};
use parking_lot::Mutex;

use crate::blocks::{BLOCK_BYTES, BlockBuilder};

/// Up to this many rejections in a topic, only events of exactly those sizes are withheld, because a larger one may
/// compress better. After that, all larger ones are too, which bounds the number of restarts.
const EXACT_SIZES_MAX: usize = 4;
/// The events that are smaller by up to this fraction are then withheld as well.
const MARGIN_DIVISOR: usize = 64;

/// Each rejection of a block divides the size of blocks by this. That applies to all topics, because the limit may be
/// the producer's, and a restart for each topic would take too long.
const BLOCK_DIVISOR: usize = 4;
/// Smaller blocks are no better than events.
const BLOCK_BYTES_MIN: usize = 1 << 10;

/// Twice the number of records that the worker may have in flight.
const EARLIER_EVENTS_MAX: usize = 32_768;
const REASON_BYTES_MAX: usize = 400;

/// Shorter strings are not searched for characters that need an escape.
const SCANNED_BYTES_MIN: usize = 256;
/// The length of `\u0000`.
const ESCAPE_BYTES: usize = 6;
const SCALAR_BYTES: usize = 8;

/// What one task knows about the events that are too large.
#[derive(Default)]
pub struct OversizedEvents {
    reporter: TableReporter,
    polled: Mutex<PolledEvents>,
    state: Mutex<State>,
}

/// The topic and size of each recent record.
#[derive(Default)]
struct PolledEvents {
    first_number: u64,
    events: VecDeque<(ByteString, RecordSize)>,
}

#[derive(Clone, Copy)]
enum RecordSize {
    /// See [`rows_size`].
    Event(usize),
    Block(usize),
}

impl RecordSize {
    fn of(record: &Record) -> RecordSize {
        block::of(record).map_or_else(|| RecordSize::Event(rows_size(record)), |bytes| RecordSize::Block(bytes.len()))
    }
}

#[derive(Default)]
struct State {
    topics: HashMap<String, Rejections>,
    /// The IDs of the pending copy requests, once they have been read.
    requests: Option<HashSet<String>>,
    /// Set once Kafka has rejected a block.
    block_bytes: Option<usize>,
}

#[derive(Debug, Default, PartialEq)]
struct Rejections {
    /// In ascending order.
    sizes: Vec<usize>,
    /// Kafka's last error.
    reason: String,
}

impl Rejections {
    fn parse(memo: &str) -> Option<Rejections> {
        let (sizes, reason) = memo.split_once(' ')?;
        let sizes = sizes.split(',').map(|size| size.parse().ok()).collect::<Option<_>>()?;

        Some(Rejections { sizes, reason: reason.to_owned() })
    }

    fn to_memo(&self) -> String {
        let sizes: Vec<String> = self.sizes.iter().map(usize::to_string).collect();

        format!("{} {}", sizes.join(","), self.reason)
    }

    fn add(&mut self, size: usize, reason: &str) {
        self.sizes.push(size);
        self.sizes.sort_unstable();
        self.sizes.truncate(EXACT_SIZES_MAX + 1);

        reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].clone_into(&mut self.reason);
    }

    fn is_near_limit(&self, size: usize) -> bool {
        self.sizes.first().is_some_and(|least| size >= least - least / MARGIN_DIVISOR)
    }

    fn covers(&self, size: usize) -> bool {
        self.sizes.contains(&size) || (self.sizes.len() > EXACT_SIZES_MAX && self.is_near_limit(size))
    }
}

impl OversizedEvents {
    /// Takes over what the previous run has stored. Any later start forgets it, since a limit may have been raised.
    pub fn new(memos: &BTreeMap<String, String>, reporter: TableReporter) -> OversizedEvents {
        let mut state = State::default();

        for (key, memo) in memos {
            let Some(topic) = key.strip_prefix(OVERSIZED_PREFIX) else { continue };

            state.topics.extend(Rejections::parse(memo).map(|rejections| (topic.to_owned(), rejections)));
            reporter.set_memo(key, None);
        }

        if let Some(memo) = memos.get(BLOCK_BYTES_KEY) {
            state.block_bytes = memo.parse().ok();
            reporter.set_memo(BLOCK_BYTES_KEY, None);
        }

        OversizedEvents { reporter, polled: Mutex::default(), state: Mutex::new(state) }
    }

    /// Returns a builder whose blocks are smaller than those that Kafka has rejected.
    pub fn block_builder(&self, writes_blocks: bool) -> BlockBuilder {
        if writes_blocks { BlockBuilder::new(self.block_bytes()) } else { BlockBuilder::default() }
    }

    /// Returns the size at which a block is full, or 0 if all rows have to be sent as events.
    fn block_bytes(&self) -> usize {
        self.state.lock().block_bytes.map_or(BLOCK_BYTES, |bytes| bytes.min(BLOCK_BYTES))
    }

    /// Must be called with every batch that the task returns.
    pub fn on_poll(&self, batch: &[SourceRecord]) {
        let mut polled = self.polled.lock();

        let outdated = polled.events.len().saturating_sub(EARLIER_EVENTS_MAX);
        polled.events.drain(..outdated);
        polled.first_number += outdated as u64;

        polled.events.extend(batch.iter().map(|record| (record.topic.clone(), RecordSize::of(record))));
    }

    /// Implements [`SourceTask::avoid_oversized_record`](connect_api::SourceTask::avoid_oversized_record).
    pub async fn avoid(&self, number: u64, reason: &str) -> Result<bool> {
        if !self.learn(number, reason) {
            return Ok(false);
        }

        self.reporter.flush().await?;
        Ok(true)
    }

    /// Returns `false` if another run would send the record again.
    fn learn(&self, number: u64, reason: &str) -> bool {
        let polled = self.polled.lock();
        let event = number.checked_sub(polled.first_number).and_then(|index| polled.events.get(index as usize));
        let mut state = self.state.lock();

        match event {
            None | Some((_, RecordSize::Event(0))) => return false,
            Some((topic, RecordSize::Event(size))) => {
                let rejections = state.topics.entry(topic.to_string()).or_default();
                if rejections.covers(*size) {
                    return false;
                }
                rejections.add(*size, reason);
            }
            Some((_, RecordSize::Block(size))) => {
                let smaller = state.block_bytes.unwrap_or(BLOCK_BYTES).min(*size) / BLOCK_DIVISOR;
                state.block_bytes = Some(if smaller < BLOCK_BYTES_MIN { 0 } else { smaller });
            }
        }

        if let Some(bytes) = state.block_bytes {
            self.reporter.set_memo(BLOCK_BYTES_KEY, Some(bytes.to_string()));
        }
        for (topic, rejections) in &state.topics {
            self.reporter.set_memo(&format!("{OVERSIZED_PREFIX}{topic}"), Some(rejections.to_memo()));
        }
        true
    }

    /// Lets Kafka decide again about the events of a table whose rows have been requested. `pending` has all requests.
    pub fn on_copy_requests(&self, pending: &[CopyRequest]) {
        let mut state = self.state.lock();

        // A request from before the restart may have led to the rejection.
        let Some(known) = state.requests.replace(pending.iter().map(|request| request.id.clone()).collect()) else {
            return;
        };

        for request in pending.iter().filter(|request| !known.contains(&request.id)) {
            let topic = request.table.as_ref().and_then(|table| self.reporter.status(table)?.topic);

            state.topics.retain(|other, _| topic.as_ref().is_some_and(|topic| topic != other));
        }
    }

    /// Returns Kafka's error if the records of a change must be withheld.
    pub fn rejection(&self, records: &[Record]) -> Option<String> {
        self.find(records, Rejections::covers)
    }

    /// Returns whether a record is about as large as one that was rejected, or larger.
    pub fn is_near_limit(&self, records: &[Record]) -> bool {
        self.find(records, Rejections::is_near_limit).is_some()
    }

    fn find(&self, records: &[Record], matches: fn(&Rejections, usize) -> bool) -> Option<String> {
        let state = self.state.lock();

        records.iter().find_map(|record| {
            let rejections = state.topics.get(&*record.topic)?;

            matches(rejections, rows_size(record)).then(|| rejections.reason.clone())
        })
    }
}

/// Explains the mark of a table that lacks a row, given Kafka's error.
pub fn oversized_row_cause(reason: &str) -> String {
    format!(
        "a row was skipped, because it is too large for Kafka ({reason}). Shorten its values, exclude their column, or \
         raise producer.override.max.request.size and the topic's max.message.bytes"
    )
}

/// Measures the rows of an event, which are the same whenever it is read. Any other record has the size 0.
fn rows_size(record: &Record) -> usize {
    let Value::Struct(event) = &record.value.value else { return 0 };
    let rows = ["before", "after"].into_iter().filter_map(|name| event.get(name));

    rows.filter(|row| !row.is_null()).map(size).sum()
}

/// Approximates the length of a value as JSON.
fn size(value: &Value) -> usize {
    match value {
        Value::String(text) if text.len() < SCANNED_BYTES_MIN => text.len(),
        Value::String(text) => text.bytes().map(escaped_size).sum(),
        Value::Bytes(bytes) => bytes.len().div_ceil(3) * 4,
        Value::Array(elements) => elements.iter().map(size).sum(),
        Value::Map(entries) => entries.iter().map(|(key, value)| size(key) + size(value)).sum(),
        Value::Struct(fields) => SCALAR_BYTES + fields.values().iter().map(size).sum::<usize>(),
        _ => SCALAR_BYTES,
    }
}

fn escaped_size(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => ESCAPE_BYTES,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use connect_api::tables::{TableState, TableStatus};
    use connect_api::{SchemaAndValue, SchemaBuilder, SchemaType, Struct};

    use super::*;

    /// Returns an event whose row has this size, or that has none.
    fn event(topic: &'static str, size: Option<usize>) -> Record {
        let row = SchemaBuilder::new(SchemaType::String).optional().build();
        let schema = SchemaBuilder::new_struct().field("after", row).build();
        let after = size.map_or(Value::Null, |size| "x".repeat(size).into());

        Record::new(topic, SchemaAndValue::new(schema.clone(), Struct::new(schema).with("after", after).unwrap()))
    }

    fn poll(events: &OversizedEvents, record: Record, count: usize) {
        let record = SourceRecord { source_partition: Arc::default(), source_offset: Arc::default(), record };

        events.on_poll(&vec![record; count]);
    }

    fn restart(events: &OversizedEvents) -> OversizedEvents {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let memos = runtime.block_on(events.reporter.memos()).unwrap();

        OversizedEvents::new(&memos, events.reporter.clone())
    }

    /// Has the first record of a run rejected, and returns the next run.
    fn reject(events: &OversizedEvents, topic: &'static str, size: usize) -> OversizedEvents {
        poll(events, event(topic, Some(size)), 1);
        assert!(events.learn(0, "by far"));

        restart(events)
    }

    fn withholds(events: &OversizedEvents, topic: &'static str, size: usize) -> bool {
        events.rejection(&[event(topic, Some(size))]).is_some()
    }

    #[test]
    fn next_run_withholds_only_the_rejected_events() {
        let events = reject(&OversizedEvents::default(), "a", 6400);
        let events = reject(&events, "b", 500);

        assert_eq!(events.rejection(&[event("a", None), event("a", Some(6400))]).as_deref(), Some("by far"));
        assert!(withholds(&events, "b", 500));
        assert!(!withholds(&events, "a", 9000) && !withholds(&events, "b", 6400));
        assert!(events.is_near_limit(&[event("a", Some(9000))]) && !events.is_near_limit(&[event("a", Some(6000))]));

        assert!(!withholds(&restart(&events), "a", 6400));
    }

    #[test]
    fn rejected_blocks_shrink_until_only_events_are_left() {
        let mut events = reject(&OversizedEvents::default(), "a", 500);
        let mut sizes = vec![];

        while events.block_bytes() > 0 {
            sizes.push(events.block_bytes() >> 10);
            poll(&events, block::record("b", vec![0; BLOCK_BYTES].into()), 1);

            assert!(events.learn(0, "by far"));
            events = restart(&events);
        }

        assert_eq!(sizes, [256, 64, 16, 4, 1]);
        assert!(withholds(&events, "a", 500) && !events.is_near_limit(&[event("b", Some(2 * BLOCK_BYTES))]));

        let events = reject(&events, "b", 900);
        assert_eq!((events.block_bytes(), restart(&events).block_bytes()), (0, BLOCK_BYTES));
    }

    #[test]
    fn many_large_rows_cause_few_restarts() {
        let mut events = OversizedEvents::default();
        let mut restarts = 0;

        for size in (6400..7400).rev() {
            if !withholds(&events, "a", size) {
                events = reject(&events, "a", size);
                restarts += 1;
            }
        }

        assert!(restarts < 20, "{restarts}");
        assert!(withholds(&events, "a", 9000) && !withholds(&events, "a", 6200));
    }

    #[test]
    fn record_that_would_be_sent_again_is_not_avoided() {
        let events = reject(&OversizedEvents::default(), "a", 500);
        poll(&events, event("a", Some(500)), 1);
        poll(&events, event("a", None), 1);

        assert!((0..3).all(|number| !events.learn(number, "by far")));
    }

    #[test]
    fn numbers_stay_right_when_old_events_are_forgotten() {
        let events = OversizedEvents::default();
        poll(&events, event("a", Some(1)), EARLIER_EVENTS_MAX + 5);
        poll(&events, event("a", Some(500)), 1);

        assert!(!events.learn(4, "by far"));
        assert!(events.learn(EARLIER_EVENTS_MAX as u64 + 5, "by far"));
        assert!(withholds(&events, "a", 500));
    }

    #[test]
    fn only_a_new_request_for_its_table_tries_an_event_again() {
        let events = reject(&reject(&OversizedEvents::default(), "a", 500), "b", 500);
        events.reporter.set("s.a", TableStatus::new(TableState::Streaming).with_topic("a"));
        let request = |id| CopyRequest::new(id, Some("s.a".into()));

        events.on_copy_requests(&[request("old")]);
        events.on_copy_requests(&[request("old")]);
        assert!(withholds(&events, "a", 500));

        events.on_copy_requests(&[request("new")]);
        assert!(!withholds(&events, "a", 500) && withholds(&events, "b", 500));

        events.on_copy_requests(&[CopyRequest::new("all", None)]);
        assert!(!withholds(&events, "b", 500));
    }
}
