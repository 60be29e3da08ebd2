//! Tests that a row in a block has the same values as its event.

use connect_capture::BlockBuilder;
use connect_change_events::block::{self, BlockDecoder};
use connect_change_events::{ChangeEvent, Placeholder};

use super::*;

/// Returns whether a block takes the change, after comparing its row with the change's only event.
pub(super) fn is_same_in_block(table: &TableRecordBuilder, change: RowChange<'_>) -> bool {
    let (mut blocks, mut out) = (BlockBuilder::new(1 << 16), vec![]);
    let row = table.block_row(change, SnapshotMarker::Streamed, None);
    if !row.is_some_and(|row| blocks.push(&row, None, &mut out)) {
        return false;
    }
    blocks.close(None, &mut out);

    let block = BlockDecoder::default().decode(block::of(&out[0]).unwrap()).unwrap();
    let (layout, row) = (block.layout(), block.row(0));

    let mut events = build_records(table, change);
    events.retain(|record| !record.value.value.is_null());
    let [record] = &events[..] else { panic!("{change:?} has {} events", events.len()) };
    let event = ChangeEvent::read(record).unwrap().unwrap();

    assert_eq!((&out[0].topic, layout.table(), row.header.operation), (&record.topic, event.table, event.operation));
    assert_eq!((layout.key_schema(), Some(layout.row_schema())), (record.key.schema.as_ref(), event.row_schema()));
    assert_eq!(row.after, event.after.map(|row| row.values()), "{change:?}");

    match &record.key.value {
        Value::Struct(key) => assert_eq!((row.key, row.before), (key.values(), None), "{change:?}"),
        _ => assert_eq!(row.before, event.before.map(|row| row.values()), "{change:?}"),
    }

    assert_eq!(row.omitted, &*event.omitted(&Placeholder::new(Placeholder::DEFAULT)), "{change:?}");
    true
}

fn keyless_users() -> Relation {
    let mut relation = users(ReplicaIdentity::Full);
    relation.columns[0] = column("id", oid::INT4, false, None);
    relation
}

#[test]
fn rules_and_omitted_values_have_the_same_effects() {
    let (whole, nulls, partial) = (row(["1", "Ann", "é"]), row(["1", "-", "-"]), row(["1", "Bob", "~"]));
    let changes = [
        RowChange::Read(&whole),
        RowChange::Insert(&nulls),
        RowChange::Update { old: None, new: &partial },
        RowChange::Update { old: Some(&whole), new: &partial },
        RowChange::Update { old: Some(&nulls), new: &partial },
        RowChange::Delete(&whole),
    ];

    for rule in [
        ("column.propagate.source.type", ".*"),
        ("column.exclude.list", "public.users.(id|name)"),
        ("column.mask.with.3.chars", "public.users.note"),
        ("column.truncate.to.2.chars", "public.users.(name|note)"),
        ("column.mask.hash.SHA-256.with.salt.x", "public.users.note"),
        ("message.key.columns", "public.users:id"),
    ] {
        for is_exact in ["true", "false"] {
            for relation in [users(ReplicaIdentity::Default), users(ReplicaIdentity::Full), keyless_users()] {
                let table =
                    records([rule, ("exact.values", is_exact)]).table(&relation, &TypeCatalog::default()).unwrap();

                assert!(changes.iter().all(|change| is_same_in_block(&table, *change)), "{rule:?} {relation:?}");
            }
        }
    }
}

#[test]
fn real_value_that_equals_the_placeholder_is_not_omitted() {
    let table = records([("exact.values", "true")]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default());
    let new = row(["1", Placeholder::DEFAULT, "~"]);

    assert!(is_same_in_block(&table.unwrap(), RowChange::Update { old: None, new: &new }));
}

#[test]
fn other_changes_are_left_to_events() {
    let factory = records([("skip.messages.without.change", "true")]);
    let table = factory.table(&users(ReplicaIdentity::Full), &TypeCatalog::default()).unwrap();
    let old = row(["1", "Ann", "-"]);

    assert!(is_same_in_block(&table, RowChange::Update { old: Some(&old), new: &row(["1", "Bob", "-"]) }));
    for change in [
        RowChange::Truncate,
        RowChange::Update { old: Some(&old), new: &row(["2", "Ann", "-"]) },
        RowChange::Update { old: Some(&old), new: &old },
        RowChange::Insert(&row(["x", "Ann", "-"])),
        RowChange::Insert(&row(["1", "Ann", &"x".repeat(100_000)])),
    ] {
        assert!(!is_same_in_block(&table, change));
    }
}

#[test]
fn invalid_value_becomes_null_if_the_settings_allow_it() {
    let mut invalid = row(["1", "Ann", "-"]);
    invalid[2] = Datum::Text(Bytes::from_static(b"\xff"));

    for (mode, is_sent) in [("warn", true), ("fail", false)] {
        let factory = records([("event.converting.failure.handling.mode", mode)]);
        let table = factory.table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();

        assert_eq!(is_same_in_block(&table, RowChange::Insert(&invalid)), is_sent);
        assert_eq!(table.lossy_column(&invalid), is_sent.then_some("note"));
    }
}
