use connect_api::{SchemaBuilder, TimestampType, TopicPartition, schema};

use super::*;
use crate::block::{BlockWriter, Layout, RowHeader, SnapshotPart};
use crate::{Operation, Phase, SourceTable, Stamper};

const OMITTED: &str = Placeholder::DEFAULT;

/// Returns a block whose rows update the same key. Each has a note, and says whether that is omitted.
fn updates(notes: &[(&'static str, bool)]) -> SinkRecord {
    let key = SchemaBuilder::new_struct().field("id", schema::INT64.clone());
    let row = key.clone().field("note", schema::STRING.clone()).build();
    let table = SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name: "orders" };

    let mut writer = BlockWriter::new(Arc::new(Layout::new(table, Some(key.build()), row)), 0);
    let header =
        RowHeader { operation: Operation::Update, snapshot: SnapshotPart::None, position: None, has_before: false };

    for (note, is_omitted) in notes {
        let pushed = writer.push_row(&header, if *is_omitted { &[1] } else { &[] }, |cells| {
            [Value::Int64(7), Value::Int64(7), Value::text(*note)].iter().for_each(|value| cells.push(value));
            Ok(())
        });
        pushed.unwrap();
    }

    let mut record = block::record("orders", writer.finish());
    Stamper::new(1, Phase::Current, false).stamp(&mut record, "orders", None);

    let original = TopicPartition::new("orders", 0);
    SinkRecord { record, timestamp_type: TimestampType::NoTimestamp, original, original_offset: 40 }
}

/// Returns the note, and whether it is omitted.
fn note(entry: &Entry<'_>) -> (String, bool) {
    let event = entry.event().unwrap().unwrap();

    (event.after.unwrap().values()[1].to_string(), !event.omitted(&Placeholder::new(OMITTED)).is_empty())
}

#[test]
fn row_is_the_same_in_its_block_detached_and_as_an_event() {
    let notes = [("a", false), (OMITTED, true), (OMITTED, false)];
    let record = updates(&notes);
    let decoded = DecodedRecord::new(&record, &mut BlockDecoder::default());

    for (index, entry) in decoded.entries().enumerate() {
        let detached = entry.detach();
        let event = detached.to_record(&Placeholder::new(OMITTED)).unwrap();
        assert_eq!((detached.row_index() as usize, detached.ends_record()), (index, index == 2));

        for form in [&entry, &detached, &Entry::from(&*event)] {
            assert_eq!(note(form), (notes[index].0.to_owned(), notes[index].1));
            assert_eq!((form.original_offset, form.stamp().unwrap().sequence), (40, index as u64));
            assert!(form.has_same_key(&entry));
        }
    }
}

#[test]
fn omitted_value_comes_from_an_earlier_change_that_has_it() {
    let placeholder = Placeholder::new(OMITTED);
    let records = [updates(&[("a", false), (OMITTED, true)])];

    let decoded = DecodedRecord::new(&records[0], &mut BlockDecoder::default());
    let events = expand_blocks(&records, usize::MAX, &placeholder).unwrap();
    let forms: [Vec<Entry<'_>>; 2] = [decoded.entries().collect(), Entry::all(&events)];

    for earlier in &forms {
        for later in &forms {
            let complete = |index: usize| later[1].with_omitted_values(&earlier[index], &placeholder).unwrap();

            assert_eq!(note(&complete(0)), ("a".to_owned(), false));
            assert_eq!(note(&complete(1)), (OMITTED.to_owned(), true));
        }
    }
}

#[test]
fn damaged_block_is_not_expanded() {
    let mut record = updates(&[("a", false)]);
    let bytes = block::of(&record).unwrap();
    record.value.value = bytes.slice(..bytes.len() - 1).into();

    let error = expand_blocks(&[record], usize::MAX, &Placeholder::new(OMITTED)).unwrap_err();
    assert!(error.message().contains("damaged block"), "{error}");
}
