//! Tests for incremental snapshots of `public.items` with concurrent changes, both step by step and in random order
//! with restarts.
//!
//! A snapshot reads a table in chunks. The rows of a chunk are held in a window until the chunk's closing watermark, a
//! row in the signal table, arrives in the change stream.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{SourceOffset, Value};

use super::super::super::incremental::{Chunk, MvccSnapshot, Watermark};
use super::super::super::offset::{ChunkRequest, KeyValue, Offset, RowKey};
use super::super::tests::{begin, commit, message, offset_of, process_all, processor, summarize_all};
use super::*;
use crate::records::TypeCatalog;
use crate::stream::{Lsn, Message, OldTuple};
use crate::{Column, ColumnDetails, Datum, ReplicaIdentity, Tuple, TypeKind};

const INT8: u32 = 20;
const TEXT: u32 = 25;
/// Matches the chunk size in the test processor's settings.
const CHUNK_ROWS: usize = 3;

fn table(id: u32, name: &str, type_oid: u32, columns: &[&str]) -> Arc<Relation> {
    let column = |(position, name): (usize, &&str)| {
        let details = ColumnDetails {
            type_name: if type_oid == INT8 { "int8" } else { "text" }.to_owned(),
            kind: TypeKind::Base,
            is_nullable: position > 0,
            default: None,
            is_generated: false,
            primary_key_position: (position == 0).then_some(0),
        };
        Column { name: (*name).to_owned(), type_oid, modifier: -1, is_key: position == 0, details: Some(details) }
    };
    Arc::new(Relation {
        id,
        schema: "public".to_owned(),
        name: name.to_owned(),
        identity: ReplicaIdentity::Default,
        columns: columns.iter().enumerate().map(column).collect(),
    })
}

fn items() -> Arc<Relation> {
    table(3, "items", INT8, &["id", "number"])
}

fn text(text: impl ToString) -> Datum {
    Datum::Text(text.to_string().into())
}

fn item(id: u64, number: u64) -> Tuple {
    vec![text(id), text(number)]
}

fn inserted(id: u64, number: u64) -> Event {
    Event::Insert { relation: items(), new: item(id, number) }
}

fn key_of(id: u64) -> OldTuple {
    OldTuple::Key(vec![text(id), Datum::Null])
}

fn signal(id: &str, kind: &str, data: &str) -> Event {
    let relation = table(4, "signals", TEXT, &["id", "type", "data"]);
    Event::Insert { relation, new: [id, kind, data].map(text).to_vec() }
}

fn snapshot_signal() -> Event {
    signal("s-1", "execute-snapshot", r#"{"data-collections": ["public.items"]}"#)
}

/// Creates a processor that resumes after `offset`.
fn start_processor(offset: Offset) -> ChangeProcessor {
    let mut processor = processor(&[], offset);
    for relation in [items(), table(4, "signals", TEXT, &["id", "type", "data"])] {
        processor.register_table(&relation, &TypeCatalog::default()).unwrap();
    }
    processor.set_readable_tables(vec!["public.items".to_owned(), "public.orders".to_owned()]);
    processor
}

/// Builds a chunk whose MVCC snapshot hides transaction `first_invisible` and all later ones.
fn chunk(
    processor: &ChangeProcessor,
    watermark: &str,
    request: &ChunkRequest,
    rows: &[(u64, u64)],
    first_invisible: u32,
) -> StepOutcome {
    let max_key = request.max_key.clone().or_else(|| rows.last().map(|_| vec![KeyValue::Long(100)]));
    let rows: Vec<(Tuple, RowKey)> =
        rows.iter().map(|(id, number)| (item(*id, *number), vec![KeyValue::Long(*id as i64)])).collect();
    StepOutcome::Chunk(Box::new(Chunk {
        watermark: Watermark::new(watermark.to_owned(), &request.requested, 0),
        table_oid: items().id,
        table: request.requested.table.clone(),
        records: processor.records.table(&items(), &TypeCatalog::default()).unwrap(),
        columns: vec!["id".to_owned(), "number".to_owned()],
        identity_columns: vec!["id".to_owned()],
        is_last: rows.len() < CHUNK_ROWS,
        rows,
        max_key,
        visibility: MvccSnapshot::parse(&format!("{first_invisible}:{first_invisible}:")).unwrap(),
    }))
}

fn next_request(processor: &mut ChangeProcessor) -> ChunkRequest {
    match processor.next_step() {
        Some(SnapshotStep::Read(request)) => request,
        other => panic!("{other:?}"),
    }
}

/// Builds a transaction with a single event.
fn single_event_transaction(lsn: u64, transaction: u32, event: Event) -> [Message; 3] {
    [begin(lsn, transaction), message(lsn, event), commit(lsn + 5)]
}

fn close_watermark(watermark: &str) -> Event {
    signal(&format!("{watermark}-close"), "snapshot-window-close", "")
}

/// Returns a processor that holds chunk `c-1` with two rows and is waiting for its closing watermark.
fn with_two_rows() -> ChangeProcessor {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    let first = next_request(&mut processor);
    let outcome = chunk(&processor, "c-1", &first, &[(1, 10), (2, 20)], 50);
    processor.complete_step(outcome);
    processor
}

#[test]
fn chunk_rows_are_emitted_at_closing_watermark() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    assert_eq!(processor.next_step(), None);
    assert!(processor.is_snapshot_request(&snapshot_signal()) && !processor.is_snapshot_request(&inserted(1, 1)));
    let signals = process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    assert!(!offset_of(&signals[0]).incremental.is_finished(), "the signal's offset includes the requested snapshot");

    let first = next_request(&mut processor);
    assert_eq!((first.after.clone(), processor.next_step()), (None, None));
    assert!(processor.must_wait_for_chunk(&inserted(9, 9)) && !processor.must_wait_for_chunk(&close_watermark("c-0")));
    let outcome = chunk(&processor, "c-1", &first, &[(1, 10), (2, 20), (3, 30)], 50);
    processor.complete_step(outcome);
    assert!(!processor.must_wait_for_chunk(&inserted(9, 9)));
    assert!(matches!(processor.next_step(), Some(SnapshotStep::Close(watermark)) if watermark.matches_id("c-1-close")));
    assert_eq!(processor.next_step(), None);

    // The first row is updated, the second gets a new key, and a watermark from an earlier run arrives.
    let updated = Event::Update { relation: items(), old: None, new: item(1, 11) };
    let moved = Event::Update { relation: items(), old: Some(key_of(2)), new: item(5, 20) };
    process_all(&mut processor, &single_event_transaction(110, 8, updated));
    process_all(&mut processor, &single_event_transaction(120, 9, moved));
    assert_eq!(process_all(&mut processor, &single_event_transaction(130, 10, close_watermark("c-0"))).len(), 1);
    let records = process_all(&mut processor, &single_event_transaction(140, 11, close_watermark("c-1")));
    let expected = ["shop.public.signals Struct{id=c-1-close} c", "shop.public.items Struct{id=3} r"];
    assert_eq!(summarize_all(&records), expected);
    let Value::Struct(event) = &records[1].value.value else { panic!("{records:?}") };
    let Some(Value::Struct(source)) = event.get("source") else { panic!("{event:?}") };
    assert_eq!(source.get("snapshot").and_then(Value::as_str), Some("incremental"));

    let mut restarted = start_processor(offset_of(&records[1]));
    assert_eq!(
        next_request(&mut restarted).after,
        Some(vec![KeyValue::Long(3)]),
        "a restart resumes after the last row"
    );
    let last = next_request(&mut processor);
    assert_eq!((&last.after, &last.max_key), (&Some(vec![KeyValue::Long(3)]), &Some(vec![KeyValue::Long(100)])));
    let outcome = chunk(&processor, "c-2", &last, &[], 50);
    processor.complete_step(outcome);
    process_all(&mut processor, &single_event_transaction(150, 12, close_watermark("c-2")));
    assert!(processor.is_incremental_snapshot_finished() && processor.next_step().is_none());
}

#[test]
fn no_chunks_are_read_from_standby() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    assert!(processor.events.clone().for_server(false).signals.is_some());
    processor.events = processor.events.clone().for_server(true);
    assert_eq!(processor.next_step(), None);
}

#[test]
fn update_takes_its_omitted_values_from_the_window() {
    for (old, id, value) in [(None, 1, text(10)), (Some(key_of(2)), 7, text(20)), (None, 7, Datum::Unchanged)] {
        let update = |value| Event::Update { relation: items(), old: old.clone(), new: vec![text(id), value] };
        let mut event = update(Datum::Unchanged);

        with_two_rows().fill_from_chunk(&mut event);

        assert_eq!(event, update(value));
    }
}

#[test]
fn truncate_clears_window() {
    let mut processor = with_two_rows();
    let truncate = Event::Truncate { relations: vec![items()], cascades: false, restarts_identities: false };
    process_all(&mut processor, &single_event_transaction(110, 8, truncate));
    assert_eq!(process_all(&mut processor, &single_event_transaction(120, 9, close_watermark("c-1"))).len(), 1);
    assert!(processor.is_incremental_snapshot_finished());
}

#[test]
fn window_matches_rows_by_replica_identity() {
    let mut processor = with_two_rows();
    let mut by_number = (*items()).clone();
    by_number.identity = ReplicaIdentity::Index;
    by_number.columns.iter_mut().for_each(|column| column.is_key = column.name == "number");
    let deleted = Event::Delete { relation: Arc::new(by_number), old: OldTuple::Key(vec![Datum::Null, text(10)]) };
    process_all(&mut processor, &single_event_transaction(110, 8, deleted));
    let records = process_all(&mut processor, &single_event_transaction(120, 9, close_watermark("c-1")));
    assert_eq!(summarize_all(&records)[1..], ["shop.public.items Struct{id=2} r"]);
}

#[test]
fn chunk_is_reread_after_column_rename() {
    let mut processor = with_two_rows();
    let mut renamed = (*items()).clone();
    renamed.columns[0].name = "key".to_owned();
    process_all(
        &mut processor,
        &single_event_transaction(110, 8, Event::Insert { relation: Arc::new(renamed), new: item(3, 30) }),
    );
    assert_eq!(process_all(&mut processor, &single_event_transaction(120, 9, close_watermark("c-1"))).len(), 1);
    assert_eq!(next_request(&mut processor).after, None);
}

/// A transaction appears in the WAL before it becomes visible to other sessions.
#[test]
fn chunk_that_misses_streamed_changes_is_reread() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    process_all(&mut processor, &single_event_transaction(110, 8, inserted(1, 11)));
    for (watermark, first_invisible, record_count) in [("c-1", 8, 1), ("c-2", 50, 2)] {
        let first = next_request(&mut processor);
        assert_eq!(first.after, None);
        let outcome = chunk(&processor, watermark, &first, &[(1, 10)], first_invisible);
        processor.complete_step(outcome);
        assert_eq!(
            process_all(&mut processor, &single_event_transaction(120, 9, close_watermark(watermark))).len(),
            record_count,
            "{watermark}"
        );
    }
}

/// If such changes invalidated the chunk, a snapshot would never finish while other tables are constantly changing.
#[test]
fn chunk_may_miss_changes_to_other_tables() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    let first = next_request(&mut processor);
    let other = Event::Insert { relation: table(1, "orders", INT8, &["id"]), new: vec![text(5)] };
    assert_eq!(
        process_all(&mut processor, &single_event_transaction(110, 8, other)).len(),
        1,
        "changes to other tables are not held back"
    );
    let outcome = chunk(&processor, "c-1", &first, &[(1, 10)], 8);
    processor.complete_step(outcome);
    assert_eq!(process_all(&mut processor, &single_event_transaction(120, 9, close_watermark("c-1"))).len(), 2);
}

/// The publication may have a row filter on the signal table, or may not publish `DELETE`.
#[test]
fn chunk_is_retried_if_its_watermark_is_not_published() {
    let keepalive = |position| [message(position, Event::Keepalive)];
    let mut processor = with_two_rows();
    assert!(matches!(processor.next_step(), Some(SnapshotStep::Close(_))));
    processor.complete_step(StepOutcome::Closed(Some(Lsn(120))));
    for (position, is_retried) in [(119, false), (120, true)] {
        process_all(&mut processor, &keepalive(position));
        assert_eq!(matches!(processor.next_step(), Some(SnapshotStep::Backoff(_))), is_retried, "{position}");
    }
    let mut processor = with_two_rows();
    assert!(matches!(processor.next_step(), Some(SnapshotStep::Close(_))));
    process_all(&mut processor, &keepalive(130));
    processor.complete_step(StepOutcome::Closed(Some(Lsn(120))));
    assert!(matches!(processor.next_step(), Some(SnapshotStep::Backoff(_))), "the stream passed the watermark first");
    assert!(!processor.is_incremental_snapshot_finished());
}

#[test]
fn failed_chunk_is_retried_with_backoff_until_a_stop_signal() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
    let first = next_request(&mut processor);
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        processor.complete_step(StepOutcome::Failed("permission denied".to_owned()));
        assert!(!processor.must_wait_for_chunk(&inserted(9, 9)));
        assert_eq!(processor.next_step(), Some(SnapshotStep::Backoff(std::time::Duration::from_secs(seconds))));
        processor.complete_step(StepOutcome::Ready);
        assert_eq!(next_request(&mut processor), first);
    }
    process_all(&mut processor, &single_event_transaction(110, 8, signal("s-2", "stop-snapshot", "")));
    assert!(processor.is_incremental_snapshot_finished());
}

/// Waiting for a lock, a standby or a connection can take hours.
#[test]
fn streaming_continues_while_table_is_locked() {
    for outcome in
        [StepOutcome::Locked, StepOutcome::Unconfirmed, StepOutcome::ConnectFailed("too many clients".to_owned())]
    {
        let mut processor = start_processor(Offset::starting_at(Lsn(50)));
        process_all(&mut processor, &single_event_transaction(100, 7, snapshot_signal()));
        next_request(&mut processor);
        assert!(processor.must_wait_for_chunk(&inserted(9, 9)));
        processor.complete_step(outcome);
        assert!(!processor.must_wait_for_chunk(&inserted(9, 9)));
        assert_eq!(processor.next_step(), Some(SnapshotStep::WaitForLock("public.items".to_owned())));
        assert_eq!(processor.next_step(), None);
        processor.complete_step(StepOutcome::Ready);
        assert_eq!(next_request(&mut processor).after, None);
    }
}

#[test]
fn signals_stop_pause_and_resume_snapshot() {
    let mut processor = start_processor(Offset::starting_at(Lsn(50)));
    let both = signal("s-1", "execute-snapshot", r#"{"data-collections": ["public.items", "public.orders"]}"#);
    process_all(&mut processor, &single_event_transaction(100, 7, both));
    let first = next_request(&mut processor);
    process_all(
        &mut processor,
        &single_event_transaction(110, 8, signal("s-2", "stop-snapshot", r#"{"data-collections": [".*items"]}"#)),
    );
    let outcome = chunk(&processor, "c-1", &first, &[(1, 10), (2, 20), (3, 30)], 50);
    processor.complete_step(outcome);
    assert_eq!(
        process_all(&mut processor, &single_event_transaction(120, 9, close_watermark("c-1"))).len(),
        1,
        "rows of the stopped table are discarded"
    );

    let paused = process_all(&mut processor, &single_event_transaction(130, 10, signal("s-3", "pause-snapshot", "")));
    assert_eq!((processor.next_step(), start_processor(offset_of(&paused[0])).next_step()), (None, None));
    process_all(&mut processor, &single_event_transaction(140, 11, signal("s-4", "resume-snapshot", "")));
    let second = next_request(&mut processor);
    assert_eq!((second.requested.table.as_str(), second.after), ("public.orders", None));
    processor.complete_step(StepOutcome::Unreadable("it has no primary key".to_owned()));
    assert!(processor.is_incremental_snapshot_finished());
    for other_signal in [signal("s-5", "schema-changes", "{}"), signal("s-6", "log", r#"{"message": "at {}"}"#)] {
        assert_eq!(process_all(&mut processor, &single_event_transaction(150, 12, other_signal)).len(), 1);
    }
}

/// Simulates a table with concurrent writes, streaming and chunk reads.
struct Simulation {
    random: fastrand::Rng,
    log: Vec<Message>,
    /// The table contents after each transaction.
    states: Vec<BTreeMap<u64, u64>>,
    /// The last transaction that is visible to other sessions.
    last_visible: usize,
    processor: ChangeProcessor,
    /// Index of the next message to deliver to the processor.
    next: usize,
    running_step: Option<StepState>,
    chunks: usize,
    committed: SourceOffset,
    /// The offset of the last record.
    last: SourceOffset,
    /// The table as reconstructed from records.
    replica: BTreeMap<u64, u64>,
    /// Each row's highest number since the last restart.
    numbers: BTreeMap<u64, u64>,
}

enum StepState {
    Started(SnapshotStep),
    Finished(StepOutcome),
}

const IDS: u64 = 12;
const SEEDS: u64 = 100;

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let initial = Offset::starting_at(Lsn(1));
        let committed: SourceOffset = Arc::new(initial.fields());
        let rows = (0..IDS).step_by(2).map(|id| (id, 0)).collect();
        let mut simulation = Simulation {
            random: fastrand::Rng::with_seed(seed),
            log: vec![],
            states: vec![rows],
            last_visible: 0,
            processor: start_processor(initial),
            next: 0,
            running_step: None,
            chunks: 0,
            last: committed.clone(),
            committed,
            replica: BTreeMap::new(),
            numbers: BTreeMap::new(),
        };
        simulation.commit(vec![snapshot_signal()], simulation.states[0].clone());
        simulation
    }

    fn commit(&mut self, events: Vec<Event>, rows: BTreeMap<u64, u64>) {
        let lsn = 10 + 10 * self.log.len() as u64;
        self.log.push(begin(lsn, self.states.len() as u32));
        self.log.extend((1..).zip(events).map(|(position, event)| message(lsn + position, event)));
        self.log.push(commit(lsn + 9));
        self.states.push(rows);
    }

    /// Commits one to three changes with increasing numbers.
    fn write(&mut self) {
        let (mut events, mut rows) = (vec![], self.states[self.states.len() - 1].clone());
        let (relation, number) = (items(), 10 * self.states.len() as u64);
        for number in (number..).take(self.random.usize(1..4)) {
            let (id, other) = (self.random.u64(..IDS), self.random.u64(..IDS));
            let relation = relation.clone();
            events.push(match (rows.remove(&id).is_some(), self.random.u8(..4)) {
                (false, _) => {
                    rows.insert(id, number);
                    Event::Insert { relation, new: item(id, number) }
                }
                (true, 0) => Event::Delete { relation, old: key_of(id) },
                (true, 1) if !rows.contains_key(&other) => {
                    rows.insert(other, number);
                    Event::Update { relation, old: Some(key_of(id)), new: item(other, number) }
                }
                (true, _) => {
                    rows.insert(id, number);
                    Event::Update { relation, old: None, new: item(id, number) }
                }
            });
        }
        self.commit(events, rows);
    }

    fn deliver_next(&mut self) {
        let Some(message) = self.log.get(self.next) else { return };
        if self.processor.must_wait_for_chunk(&message.event) {
            return;
        }
        self.next += 1;
        for record in process_all(&mut self.processor, std::slice::from_ref(message)) {
            self.apply_record(&record);
            self.last = record.source_offset;
            // The task can stop between any two records.
            if self.random.u8(..10) == 0 {
                self.committed = self.last.clone();
            }
        }
    }

    fn apply_record(&mut self, record: &SourceRecord) {
        let Value::Struct(event) = &record.value.value else { return };
        if &*record.topic != "shop.public.items" {
            return;
        }
        let number = |row: &str, name: &str| match event.get(row) {
            Some(Value::Struct(row)) => row.get(name).and_then(Value::as_i64).map(|number| number as u64),
            _ => None,
        };
        match (number("after", "id"), number("after", "number")) {
            (Some(id), Some(number)) => {
                let before = self.numbers.insert(id, number).unwrap_or_default();
                assert!(before <= number, "row {id} went back from {before} to {number}");
                self.replica.insert(id, number);
            }
            _ => {
                self.replica.remove(&number("before", "id").unwrap());
            }
        }
    }

    /// Advances the chunk reader: starts a step, executes it, or delivers its outcome.
    fn read(&mut self) {
        self.running_step = match self.running_step.take() {
            None => self.processor.next_step().map(StepState::Started),
            Some(StepState::Started(SnapshotStep::Read(_))) if self.random.u8(..10) == 0 => {
                Some(StepState::Finished(StepOutcome::Locked))
            }
            Some(StepState::Started(SnapshotStep::Read(_))) if self.random.u8(..20) == 0 => {
                Some(StepState::Finished(StepOutcome::Failed(String::new())))
            }
            Some(StepState::Started(SnapshotStep::WaitForLock(_) | SnapshotStep::Backoff(_))) => {
                Some(StepState::Finished(StepOutcome::Ready))
            }
            Some(StepState::Started(SnapshotStep::Read(request))) => {
                self.chunks += 1;
                self.last_visible = self.random.usize(self.last_visible..self.states.len());
                let number = |key: &RowKey| match &key[..] {
                    [KeyValue::Long(number)] => *number as u64,
                    _ => panic!("{key:?}"),
                };
                let (after, max_key) = (request.after.as_ref().map(number), request.max_key.as_ref().map(number));
                let rows = self.states[self.last_visible].iter().map(|(id, number)| (*id, *number));
                let rows = rows.filter(|(id, _)| after.is_none_or(|after| *id > after));
                let rows = rows.filter(|(id, _)| max_key.is_none_or(|max_key| *id <= max_key));
                let rows: Vec<(u64, u64)> = rows.take(CHUNK_ROWS).collect();
                let watermark = format!("c{}", self.chunks);
                Some(StepState::Finished(chunk(
                    &self.processor,
                    &watermark,
                    &request,
                    &rows,
                    self.last_visible as u32 + 1,
                )))
            }
            Some(StepState::Started(SnapshotStep::Close(_))) => {
                let rows = self.states[self.states.len() - 1].clone();
                self.commit(vec![close_watermark(&format!("c{}", self.chunks))], rows);
                Some(StepState::Finished(StepOutcome::Closed(self.log.last().map(|message| message.lsn))))
            }
            Some(StepState::Finished(outcome)) => {
                self.processor.complete_step(outcome);
                None
            }
        };
    }

    /// Restarts the processor from the committed offset. The server resends whole transactions.
    fn restart(&mut self) {
        let offset = Offset::read(&self.committed).unwrap();
        let is_committed =
            |message: &Message| matches!(message.event, Event::Commit { end, .. } if end <= offset.resume_lsn());
        self.next = self.log.iter().rposition(is_committed).map_or(0, |position| position + 1);
        (self.processor, self.last) = (start_processor(offset), self.committed.clone());
        self.running_step = None;
        self.numbers.clear();
        // By the time of the restart, all transactions are visible.
        self.last_visible = self.states.len() - 1;
    }

    fn random_step(&mut self) {
        match self.random.u8(..20) {
            0..=2 => self.write(),
            3..=11 => self.deliver_next(),
            12..=17 => self.read(),
            18 => {
                self.committed = self.processor.take_advanced_offset().map_or(self.last.clone(), |(_, offset)| offset)
            }
            _ if self.random.u8(..5) == 0 => self.restart(),
            _ => {}
        }
    }
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn records_converge_to_table_under_random_interleaving() {
    for seed in 0..SEEDS {
        let mut simulation = Simulation::new(seed);
        (0..300).for_each(|_| simulation.random_step());
        let mut steps = 0;
        while !simulation.processor.is_incremental_snapshot_finished() || simulation.next < simulation.log.len() {
            simulation.deliver_next();
            simulation.read();
            steps += 1;
            assert!(steps < 100_000, "seed {seed}: the snapshot never finished");
        }
        assert_eq!(Some(&simulation.replica), simulation.states.last(), "seed {seed}");
    }
}
