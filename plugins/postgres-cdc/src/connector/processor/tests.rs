//! Tests for converting changes of two tables to records, including restarts at every offset.

mod blocks;

use std::collections::{BTreeMap, HashMap};

use connect_api::tables::TableReporter;
use connect_api::testing::props;
use connect_api::{FieldMap, Value};
use connect_change_events::{ChangeEvent, Operation, Phase, Position, Stamp};

use super::super::definition::{MESSAGE_PREFIX_EXCLUDE_LIST, definition};
use super::*;
use crate::records::RecordSettings;
use crate::stream::OldTuple;
use crate::{Column, ColumnDetails, Datum, ReplicaIdentity, Tuple, TypeKind};

const INT4: u32 = 23;
/// The end of the WAL when the processor starts.
const WAL_END: u64 = 300;

/// Builds a table with an integer key.
fn table(id: u32, name: &str) -> Arc<Relation> {
    let details = ColumnDetails {
        type_name: "int4".to_owned(),
        kind: TypeKind::Base,
        is_nullable: false,
        default: None,
        is_generated: false,
        primary_key_position: Some(0),
    };
    let column = Column { name: "id".to_owned(), type_oid: INT4, modifier: -1, is_key: true, details: Some(details) };
    Arc::new(Relation {
        id,
        schema: "public".to_owned(),
        name: name.to_owned(),
        identity: ReplicaIdentity::Default,
        columns: vec![column],
    })
}

fn row(id: u64) -> Tuple {
    vec![Datum::Text(id.to_string().into())]
}

pub(super) fn message(lsn: u64, event: stream::Event) -> Message {
    Message { lsn: Lsn(lsn), event }
}

pub(super) fn begin(lsn: u64, transaction: u32) -> Message {
    message(lsn, stream::Event::Begin { transaction, commit: Lsn(lsn + 50), committed_at: 7_000_000 })
}

pub(super) fn commit(lsn: u64) -> Message {
    message(lsn, stream::Event::Commit { commit: Lsn(lsn - 1), end: Lsn(lsn), committed_at: 7_000_000 })
}

fn insert(lsn: u64, id: u64) -> Message {
    message(lsn, stream::Event::Insert { relation: table(1, "orders"), new: row(id) })
}

fn logical(lsn: u64, is_transactional: bool, prefix: &str) -> Message {
    let content = Bytes::from_static(b"hello");
    message(lsn, stream::Event::LogicalMessage { is_transactional, prefix: prefix.to_owned(), content })
}

/// Returns three transactions and a non-transactional message. The second transaction has changes at lower LSNs than
/// the first, but commits right after it.
fn changes() -> Vec<Message> {
    let (orders, users) = (table(1, "orders"), table(2, "users"));
    let delete = stream::Event::Delete { relation: users, old: OldTuple::Key(row(3)) };
    let update = stream::Event::Update { relation: orders.clone(), old: Some(OldTuple::Key(row(1))), new: row(9) };
    let truncate = stream::Event::Truncate { relations: vec![orders], cascades: false, restarts_identities: false };
    vec![
        begin(100, 7),
        insert(100, 1),
        insert(110, 2),
        insert(110, 3),
        message(120, delete),
        commit(200),
        begin(90, 8),
        message(90, update),
        logical(95, true, "audit"),
        message(130, truncate),
        commit(210),
        logical(210, false, "audit"),
        begin(220, 9),
        insert(220, 4),
        commit(230),
    ]
}

/// Uses `public.signals` as the signal table.
fn signals() -> SignalSettings {
    SignalSettings { table: ("public".to_owned(), "signals".to_owned()), chunk_rows: 3, deletes_watermarks: false }
}

/// Creates a processor that uses these settings and resumes from `offset`.
pub(super) fn processor(settings: &[(&str, &str)], offset: Offset) -> ChangeProcessor {
    let mut all = props([("database.hostname", "db1"), ("database.user", "me"), ("database.dbname", "shop")]);
    all.insert("topic.prefix".to_owned(), "shop".to_owned());
    all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    let config = definition().parse(&all).unwrap();
    let records = RecordFactory::new(RecordSettings::new(&config, &all).unwrap(), "shop", "run-1");
    let events = EventSettings {
        skipped: SkippedOperations::new(config.list("skipped.operations")),
        messages: crate::connector::filter::message_filter(&config).unwrap(),
        provides_transaction_metadata: config.bool("provide.transaction.metadata"),
        signals: Some(signals()),
    };
    let partition = Arc::new(FieldMap::new().with("server", "shop"));
    let mut processor = ChangeProcessor::new(Arc::new(records), events, partition, offset, Lsn(WAL_END));
    for (id, name) in [(1, "orders"), (2, "users")] {
        processor.register_table(&table(id, name), &TypeCatalog::default()).unwrap();
    }
    processor
}

pub(super) fn process_all(processor: &mut ChangeProcessor, messages: &[Message]) -> Vec<SourceRecord> {
    let mut out = vec![];
    for message in messages {
        processor.process(message.clone(), 5_000_000, &mut out).unwrap();
    }
    out
}

/// Formats the topic, key and operation of a record.
fn summarize(record: &SourceRecord) -> String {
    let operation = match &record.value.value {
        Value::Struct(event) => event.get("op").or(event.get("status")).map(ToString::to_string),
        _ => None,
    };
    format!("{} {} {}", record.topic, record.key.value, operation.unwrap_or_default())
}

pub(super) fn summarize_all(records: &[SourceRecord]) -> Vec<String> {
    records.iter().map(summarize).collect()
}

pub(super) fn offset_of(record: &SourceRecord) -> Offset {
    Offset::read(&record.source_offset).unwrap()
}

const ALL_EVENTS_SETTINGS: &[(&str, &str)] =
    &[("skipped.operations", "none"), ("provide.transaction.metadata", "true")];

#[test]
fn each_event_produces_records() {
    let mut processor = processor(&[("skipped.operations", "none")], Offset::starting_at(Lsn(50)));
    let expected = [
        "shop.public.orders Struct{id=1} c",
        "shop.public.orders Struct{id=2} c",
        "shop.public.orders Struct{id=3} c",
        "shop.public.users Struct{id=3} d",
        "shop.public.users Struct{id=3} ",
        "shop.public.orders Struct{id=1} d",
        "shop.public.orders Struct{id=1} ",
        "shop.public.orders Struct{id=9} c",
        "shop.message Struct{prefix=audit} m",
        "shop.public.orders null t",
        "shop.message Struct{prefix=audit} m",
        "shop.public.orders Struct{id=4} c",
    ];
    assert_eq!(summarize_all(&process_all(&mut processor, &changes())), expected);
}

/// Returns the messages that the server would send from `from` on: whole transactions and non-transactional messages.
fn sent_from(from: Lsn) -> Vec<Message> {
    let (mut sent, mut batch) = (vec![], vec![]);
    for message in changes() {
        let is_sent = match &message.event {
            stream::Event::Commit { end, .. } => Some(*end > from),
            stream::Event::LogicalMessage { is_transactional: false, .. } => Some(message.lsn >= from),
            _ => None,
        };
        batch.push(message);
        match is_sent {
            Some(true) => sent.append(&mut batch),
            Some(false) => batch.clear(),
            None => {}
        }
    }
    sent
}

/// Returns the transaction metadata of each record.
fn transaction_blocks(records: &[SourceRecord]) -> Vec<Option<String>> {
    let block = |record: &SourceRecord| match &record.value.value {
        Value::Struct(event) => event.get("transaction").map(ToString::to_string),
        _ => None,
    };
    records.iter().map(block).collect()
}

#[test]
fn restart_at_any_offset_neither_duplicates_nor_loses_records() {
    let all = process_all(&mut processor(ALL_EVENTS_SETTINGS, Offset::starting_at(Lsn(50))), &changes());
    for record in &all {
        let offset = offset_of(record);
        let resumed = process_all(&mut processor(ALL_EVENTS_SETTINGS, offset.clone()), &sent_from(offset.resume_lsn()));
        // All but the last record of an event carry the previous event's offset.
        let last = all.iter().position(|other| other.source_offset == record.source_offset).unwrap();
        assert_eq!(summarize_all(&resumed), summarize_all(&all[last + 1..]), "after {offset:?}");
        assert_eq!(transaction_blocks(&resumed), transaction_blocks(&all[last + 1..]), "after {offset:?}");
    }
}

#[test]
fn only_last_record_of_event_carries_its_offset() {
    let records = process_all(&mut processor(&[], Offset::starting_at(Lsn(50))), &changes());
    let [deletion, tombstone, creation] = &records[5..8] else { panic!("{:?}", summarize_all(&records)) };
    assert_eq!(summarize(creation), "shop.public.orders Struct{id=9} c");
    assert_eq!(offset_of(creation).lsn, Lsn(90));
    for early in [deletion, tombstone] {
        assert_eq!(early.source_offset, records[4].source_offset);
    }
}

#[test]
fn transaction_boundaries_are_emitted() {
    let records = process_all(&mut processor(ALL_EVENTS_SETTINGS, Offset::starting_at(Lsn(50))), &changes());
    let boundaries: Vec<String> =
        records.iter().filter(|record| &*record.topic == "shop.transaction").map(summarize).collect();
    assert_eq!(boundaries[..2], ["shop.transaction Struct{id=7:100} BEGIN", "shop.transaction Struct{id=7:200} END"]);
    assert_eq!(boundaries.len(), 6);
}

/// A consumer may wait for the number of events given in the transaction's END record.
#[test]
fn skipped_delete_is_not_counted_in_transaction() {
    let mut processor = processor(&[("skipped.operations", "d"), ALL_EVENTS_SETTINGS[1]], Offset::starting_at(Lsn(50)));
    let update = stream::Event::Update { relation: table(1, "orders"), old: Some(OldTuple::Key(row(1))), new: row(9) };
    let records = process_all(&mut processor, &[begin(90, 8), message(90, update), insert(95, 5), commit(200)]);
    let block = |id, order| Some(format!("Struct{{id={id},total_order={order},data_collection_order={order}}}"));
    assert_eq!(transaction_blocks(&records), [None, block("8:90", 1), block("8:95", 2), None]);
    let Value::Struct(end) = &records[3].value.value else { panic!("expected an END record") };
    assert_eq!(end.get("event_count"), Some(&Value::Int64(2)));
}

#[test]
fn message_before_first_transaction_uses_current_time() {
    let records = process_all(&mut processor(&[], Offset::starting_at(Lsn(50))), &[logical(100, false, "audit")]);
    let Value::Struct(event) = &records[0].value.value else { panic!("the record value is not a struct") };
    let Some(Value::Struct(source)) = event.get("source") else { panic!("the record has no source block") };
    assert_eq!(source.get("ts_us"), Some(&Value::Int64(5000)));
}

#[test]
fn filtered_events_advance_offset_without_records() {
    let settings = [(MESSAGE_PREFIX_EXCLUDE_LIST, "aud.*"), ("skipped.operations", "c,t")];
    let mut processor = processor(&settings, Offset::starting_at(Lsn(50)));
    processor.skip_table(&table(2, "users"));
    let records = process_all(&mut processor, &changes());
    assert_eq!(summarize_all(&records), ["shop.public.orders Struct{id=1} d", "shop.public.orders Struct{id=1} "]);
    let (partition, offset) = processor.take_advanced_offset().unwrap();
    assert_eq!(partition.get("server").and_then(Value::as_str), Some("shop"));
    assert_eq!(
        Offset::read(&offset).unwrap().flushable_lsn(),
        Lsn(230),
        "the server may recycle the WAL of all changes"
    );
    assert!(processor.take_advanced_offset().is_none(), "the offset is reported only once");
}

#[test]
fn keepalives_advance_offset() {
    let keepalive = |lsn| message(lsn, stream::Event::Keepalive);
    let mut idle = processor(&[], Offset::starting_at(Lsn(50)));
    assert!(idle.take_advanced_offset().is_some(), "the initial offset is committed");
    assert!(process_all(&mut idle, &[keepalive(500)]).is_empty());
    assert_eq!(Offset::read(&idle.take_advanced_offset().unwrap().1).unwrap().flushable_lsn(), Lsn(500));
    process_all(&mut idle, &[begin(510, 7), keepalive(900)]);
    assert!(idle.take_advanced_offset().is_none(), "a transaction is in progress");

    let mut offset = Offset::starting_at(Lsn(50));
    offset.begin(Lsn(100), 7, 0);
    offset.advance_past_change(Lsn(100), EventKind::Insert);
    let mut mid_transaction = processor(&[], offset);
    process_all(&mut mid_transaction, &[keepalive(90)]);
    assert!(mid_transaction.take_advanced_offset().is_none(), "the rest of the transaction is still expected");
    process_all(&mut mid_transaction, &[keepalive(WAL_END)]);
    assert_eq!(
        Offset::read(&mid_transaction.take_advanced_offset().unwrap().1).unwrap().flushable_lsn(),
        Lsn(WAL_END),
        "the transaction is no longer expected"
    );
}

#[test]
fn heartbeat_carries_offset_after_last_event() {
    let mut processor = processor(&[], Offset::starting_at(Lsn(50)));
    let mut out = process_all(&mut processor, &changes());
    processor.heartbeat(5_000_000, &mut out).unwrap();
    let last = out.last().unwrap();
    assert_eq!((&*last.topic, last.value.value.to_string()), ("__debezium-heartbeat.shop", "Struct{ts_ms=5}".into()));
    assert_eq!(offset_of(last).flushable_lsn(), Lsn(230));
    assert!(processor.take_advanced_offset().is_none());
}

#[test]
fn change_to_unknown_table_fails() {
    let mut processor = processor(&[], Offset::starting_at(Lsn(50)));
    let insert = message(100, stream::Event::Insert { relation: table(3, "other"), new: row(1) });
    let error = processor.process(insert, 0, &mut vec![]).unwrap_err();
    assert!(error.message().contains("public.other"), "{error}");
}

/// Returns two transactions with every kind of change that shares its LSN with another event.
fn transactions_with_shared_lsns() -> [Vec<Message>; 2] {
    let (orders, users) = (table(1, "orders"), table(2, "users"));
    let update = stream::Event::Update { relation: orders.clone(), old: Some(OldTuple::Key(row(1))), new: row(9) };
    let truncate =
        stream::Event::Truncate { relations: vec![users, orders], cascades: false, restarts_identities: false };

    [
        vec![begin(100, 7), insert(100, 1), logical(110, true, "audit"), insert(110, 2), insert(110, 3), commit(151)],
        vec![begin(101, 8), message(101, update), message(120, truncate), insert(130, 4), commit(152)],
    ]
}

fn resumed_run(offset: &Offset, messages: &[Message]) -> Vec<SourceRecord> {
    let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), false);
    runs.begin(Phase::Resumed(offset.position()));

    process_all(&mut processor(ALL_EVENTS_SETTINGS, offset.clone()).with_runs(Some(Arc::new(runs))), messages)
}

fn positions(records: &[SourceRecord]) -> Vec<Position> {
    records.iter().filter_map(|record| Stamp::of(record)?.position).collect()
}

#[test]
fn events_are_counted_by_table_after_an_announcement() {
    let mut counts: HashMap<String, u64> = HashMap::new();

    for record in resumed_run(&Offset::starting_at(Lsn(50)), &transactions_with_shared_lsns().concat()) {
        let event = ChangeEvent::read(&record).unwrap();
        assert_eq!(Stamp::of(&record).is_some(), event.is_some());

        if let Some((event, stamp)) = event.zip(Stamp::of(&record)) {
            let count = counts.entry(event.table.to_string()).or_default();
            assert_eq!(stamp.sequence, *count);
            assert_eq!(stamp.is_announcement(), event.operation == Operation::Define);
            *count += 1;
        }
    }

    assert_eq!((counts["public.orders"], counts["public.users"]), (8, 2));
}

#[test]
fn resumed_run_sends_exactly_the_later_positions() {
    let transactions = transactions_with_shared_lsns();
    let records = resumed_run(&Offset::starting_at(Lsn(50)), &transactions.concat());
    let all = positions(&records);
    assert!(all.len() == 8 && all.is_sorted_by(Position::is_before), "{all:?}");

    for offset in records.iter().map(offset_of) {
        let resent = transactions.iter().filter(|messages| messages.last().unwrap().lsn > offset.resume_lsn());
        let resent: Vec<Message> = resent.flatten().cloned().collect();
        let later: Vec<Position> = all.iter().copied().filter(|it| offset.position().is_before(it)).collect();

        assert_eq!(positions(&resumed_run(&offset, &resent)), later, "{offset:?}");
    }
}

#[test]
fn position_does_not_depend_on_other_published_changes() {
    let start = Offset::starting_at(Lsn(50));
    let both = resumed_run(&start, &[begin(100, 7), insert(100, 1), insert(110, 2)]);
    let second = resumed_run(&start, &[begin(100, 7), insert(110, 2)]);

    assert_eq!(positions(&both)[1..], positions(&second));
}
