//! Tests that a row in a block has the same values as its event.

use connect_capture::BlockBuilder;
use connect_change_events::block::{self, BlockDecoder};

use super::*;

/// Returns whether a block takes the change, after comparing its row with the change's only event.
fn is_same_in_block(table: &TableRecords, change: &Change) -> bool {
    let (mut blocks, mut out) = (BlockBuilder::new(1 << 16), vec![]);
    if !table.block_row(change, None).is_some_and(|row| blocks.push(&row, None, &mut out)) {
        return false;
    }
    blocks.close(None, &mut out);

    let block = BlockDecoder::default().decode(block::of(&out[0]).unwrap()).unwrap();
    let (layout, row) = (block.layout(), block.row(0));

    let mut events = vec![];
    table.append(change.clone(), &Origin::default(), &mut events).unwrap();
    events.retain(|record| !record.value.value.is_null());
    let [record] = &events[..] else { panic!("{change:?} has {} events", events.len()) };
    let event = ChangeEvent::read(record).unwrap().unwrap();

    assert_eq!((&out[0].topic, layout.table(), row.header.operation), (&record.topic, event.table, event.operation));
    assert_eq!((layout.key_schema(), Some(layout.row_schema())), (record.key.schema.as_ref(), event.row_schema()));
    assert_eq!(row.after, event.after.map(|row| row.values()), "{change:?}");
    assert_eq!(row.header.snapshot == block::SnapshotPart::Incremental, event.is_incremental());

    match &record.key.value {
        Value::Struct(key) => assert_eq!((row.key, row.before), (key.values(), None), "{change:?}"),
        _ => assert_eq!(row.before, event.before.map(|row| row.values()), "{change:?}"),
    }
    true
}

#[test]
fn rules_have_the_same_effects() {
    let keyed = definition("t", &["id", "a", "b"]);
    let keyless = TableDefinition { key: vec![], ..keyed.clone() };
    let changes = [
        Change::Read(row(["1", "é", "b"])),
        Change::Insert(row(["1", "abc", "b"])),
        Change::Update { before: row(["1", "a", "b"]), after: row(["1", "a", "c"]) },
        Change::Delete(row(["1", "a", "b"])),
    ];

    for rule in [
        ("column.propagate.source.type", ".*"),
        ("column.exclude.list", "s.t.(id|a)"),
        ("column.mask.with.3.chars", "s.t.(id|b)"),
        ("column.truncate.to.1.chars", "s.t.a"),
    ] {
        for definition in [&keyed, &keyless] {
            let table = factory(&[rule]).table(definition).unwrap();

            assert!(changes.iter().all(|change| is_same_in_block(&table, change)), "{rule:?}");
        }
    }
}

#[test]
fn integers_get_the_configured_types() {
    let mut definition = definition("t", &["id"]);
    definition.columns[0].column_type = ColumnType::Integer { bytes: 1, is_unsigned: false };

    let table = factory(&[("tinyint.handling.mode", "int8")]).table(&definition).unwrap();
    assert!(is_same_in_block(&table, &Change::Insert(Row { values: vec![Value::Int16(-3)], ..Row::default() })));
}

#[test]
fn other_changes_are_left_to_events() {
    let settings = [("skipped.operations", "c"), ("skip.messages.without.change", "true")];
    let table = factory(&settings).table(&definition("t", &["id", "a", "b"])).unwrap();
    let update = |after| Change::Update { before: row(["1", "a", "b"]), after: row(after) };

    let only_key = Row { values: vec!["1".into(), Value::Null, Value::Null], ..Row::default() };
    assert!(is_same_in_block(&table, &Change::Absent(only_key)) && is_same_in_block(&table, &update(["1", "a", "c"])));

    for change in [
        Change::Truncate,
        Change::Insert(row(["1", "a", "b"])),
        update(["2", "a", "b"]),
        update(["1", "a", "b"]),
        Change::Read(row(["1", "a", &"x".repeat(100_000)])),
        Change::Read(Row { invalid_dates: vec![(1, DateTime::default())], ..row(["1", "a", "b"]) }),
    ] {
        assert!(!is_same_in_block(&table, &change));
    }
}
