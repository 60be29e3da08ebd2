//! Tests that blocks have the same changes as events, and that no offset passes a row that is in a later record.

use connect_capture::BlockBuilder;
use connect_change_events::block::{self, BlockDecoder};

use super::*;
use crate::records::SnapshotMarker;

const BLOCK_BYTES: usize = 1 << 10;

fn start() -> Offset {
    Offset::starting_at(Lsn(50))
}

fn resumed(offset: &Offset, skipped: &str, block_bytes: usize) -> ChangeProcessor {
    let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), false);
    runs.begin(Phase::Resumed(offset.position()));

    let processor = processor(&[("skipped.operations", skipped), ("tombstones.on.delete", "false")], offset.clone());
    processor.with_runs(Some(Arc::new(runs))).with_blocks(BlockBuilder::new(block_bytes))
}

/// Processes the messages in batches of this length.
fn run(mut processor: ChangeProcessor, messages: &[Message], batch_length: usize) -> Vec<SourceRecord> {
    let mut out = vec![];

    for batch in messages.chunks(batch_length) {
        out.extend(process_all(&mut processor, batch));
        processor.end_batch(&mut out);
    }
    out
}

/// Replaces each block with the events of its rows.
fn expand(records: &[SourceRecord]) -> Vec<Record> {
    let events = |record: &SourceRecord| {
        let Some(bytes) = block::of(record) else { return vec![record.record.clone()] };
        let block = BlockDecoder::default().decode(bytes).unwrap();

        (0..block.row_count()).map(|index| block.to_event(record, index).unwrap()).collect()
    };
    records.iter().flat_map(events).collect()
}

/// Describes the events of each table, in the order of its topic.
fn by_table(records: &[SourceRecord]) -> BTreeMap<String, Vec<String>> {
    let mut tables = BTreeMap::<_, Vec<_>>::new();

    for record in expand(records) {
        let Some((event, stamp)) = ChangeEvent::read(&record).unwrap().zip(Stamp::of(&record)) else { continue };
        let (stamp, after) = (Stamp { run: 0, ..stamp }, event.after.map(|row| row.values()));

        let summary = format!("{} {stamp} {:?} {} {after:?}", record.topic, event.operation, record.key.value);
        tables.entry(event.table.to_string()).or_default().push(summary);
    }
    tables
}

fn row_positions(records: &[SourceRecord]) -> Vec<Position> {
    let mut positions: Vec<Position> = expand(records).iter().filter_map(|event| Stamp::of(event)?.position).collect();

    positions.sort_by_key(|position| (position.commit, position.index));
    positions
}

fn transactions() -> Vec<Vec<Message>> {
    let users = table(2, "users");
    let add_user = |lsn, id| message(lsn, stream::Event::Insert { relation: users.clone(), new: row(id) });
    let update = message(141, stream::Event::Update { relation: users.clone(), old: None, new: row(5) });
    let delete = message(143, stream::Event::Delete { relation: users.clone(), old: OldTuple::Key(row(6)) });

    let last = vec![begin(140, 9), add_user(140, 5), update, insert(142, 7), delete, add_user(144, 6), commit(191)];
    transactions_with_shared_lsns().into_iter().chain([last]).collect()
}

#[test]
fn blocks_have_the_same_changes_as_events() {
    let messages = transactions().concat();

    for skipped in ["none", "d", "c,t"] {
        let events = run(resumed(&start(), skipped, 0), &messages, 1);

        // The smaller blocks are full after one or two rows.
        for (block_bytes, batch_length) in [(BLOCK_BYTES, 1), (BLOCK_BYTES, 4), (BLOCK_BYTES, 100), (16, 100)] {
            let records = run(resumed(&start(), skipped, block_bytes), &messages, batch_length);

            assert!(records.iter().any(|record| block::of(record).is_some()));
            assert_eq!(by_table(&records), by_table(&events), "{skipped} {block_bytes} {batch_length}");
        }
    }
}

#[test]
fn restart_at_the_offset_of_any_record_loses_no_row() {
    let transactions = transactions();

    for batch_length in [1, 2, 3, 5, 100] {
        let records = run(resumed(&start(), "none", BLOCK_BYTES), &transactions.concat(), batch_length);

        for (index, offset) in records.iter().map(offset_of).enumerate() {
            let resent = transactions.iter().filter(|messages| messages.last().unwrap().lsn > offset.resume_lsn());
            let resent: Vec<Message> = resent.flatten().cloned().collect();
            let repeated = row_positions(&run(resumed(&offset, "none", BLOCK_BYTES), &resent, 100));

            let unsent = row_positions(&records[index + 1..]);
            assert!(unsent.iter().all(|position| repeated.contains(position)), "{batch_length} {offset:?}");
        }
    }
}

#[test]
fn offset_waits_for_the_open_blocks() {
    let mut processor = resumed(&start(), "none", BLOCK_BYTES);
    processor.runs().unwrap().become_current();

    let mut out = process_all(&mut processor, &[begin(100, 7), insert(100, 1), insert(110, 2), commit(151)]);
    assert!(out.is_empty() && processor.take_advanced_offset().is_none());
    assert_eq!(processor.sent_changes(), 2);

    processor.end_batch(&mut out);
    assert_eq!(out.iter().map(|record| offset_of(record).resume_lsn()).collect::<Vec<_>>(), [Lsn(151)]);
}

#[test]
fn rows_before_an_error_are_sent_without_passing_it() {
    let mut processor = resumed(&start(), "none", BLOCK_BYTES);
    processor.runs().unwrap().become_current();

    let mut out = process_all(&mut processor, &[begin(100, 7), insert(100, 1), commit(151), begin(160, 8)]);
    let invalid = stream::Event::Insert { relation: table(1, "orders"), new: vec![Datum::Text("x".into())] };
    let error = processor.process(message(160, invalid), 0, &mut out).unwrap_err();
    assert!(error.message().contains("the column id"), "{error}");

    processor.end_failed_batch(&mut out);
    assert_eq!((row_positions(&out).len(), offset_of(&out[0]).max_lsn()), (1, Lsn(50)));
    assert!(processor.take_advanced_offset().is_none());
}

#[test]
fn backfill_stays_in_order_with_the_stream() {
    let interleave = |block_bytes| {
        let mut processor = resumed(&start(), "none", block_bytes);
        let records = processor.record_factory().table(&table(1, "orders"), &TypeCatalog::default()).unwrap();

        let mut out = process_all(&mut processor, &[begin(100, 7), insert(100, 1), insert(110, 2), commit(151)]);
        for change in [RowChange::Read(&row(3)), RowChange::Delete(&row(4))] {
            processor.append_existing_row(&records, change, SnapshotMarker::Incremental, 0).unwrap();
        }
        processor.emit_definition(&records, Some(CopyMarker::End("copy-1".to_owned())), 0, &mut out).unwrap();

        assert!(CopyMarker::of(out.last().unwrap()).is_some());
        (out.len(), by_table(&out))
    };

    let (event_count, events) = interleave(0);
    assert_eq!(interleave(BLOCK_BYTES), (event_count - 1, events));
}
