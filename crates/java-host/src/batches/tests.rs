//! Tests for the offsets that the batch decoder assigns to records.

use connect_api::FieldMap;

use super::*;
use crate::wire::tests::{host_frame, payload};
use crate::wire::{FrameBuilder, FromHost};

fn fields(name: &str, value: impl Into<Value>) -> FieldMap {
    FieldMap::new().with(name, value)
}

/// Builds a batch frame. Each partition is given with its final offset, and each record as its sequence number,
/// partition index and explicit offset.
fn frame(partitions: &[(FieldMap, Option<i64>)], records: &[(i64, i32, Option<i64>)]) -> Payload {
    let offset = |out: &mut FrameBuilder, offset: Option<i64>| {
        out.fields(offset.map(|offset| fields("row", offset)).as_ref()).unwrap();
    };
    let mut out = host_frame(FromHost::Batch);
    out.count(partitions.len());
    for (partition, final_offset) in partitions {
        out.fields(Some(partition)).unwrap();
        offset(&mut out, *final_offset);
    }
    out.count(records.len());
    for (sequence, index, explicit) in records {
        out.i64(*sequence).i32(*index);
        offset(&mut out, *explicit);
        out.text("orders").i32(-1).i64(-1).bytes(None).bytes(Some(b"value")).i32(1).text("h").bytes(None);
    }
    payload(out)
}

/// Returns the `row` field of each record's offset.
fn offset_rows(records: &[SourceRecord]) -> Vec<i64> {
    records.iter().map(|record| record.source_offset.get("row").map_or(-1, |row| row.as_i64().unwrap())).collect()
}

#[test]
fn record_without_offset_inherits_from_previous_frame() {
    let (a, b) = (fields("table", "a"), fields("table", "b"));
    let mut decoder = BatchDecoder::default();
    let first = frame(&[(a.clone(), Some(3))], &[(0, 0, Some(1)), (1, 0, Some(2)), (2, 0, Some(3))]);
    let first = decoder.read(first).unwrap();
    assert_eq!(offset_rows(&first), [1, 2, 3]);
    // Two partitions, one of which is new.
    let records = [(3, 1, None), (4, 0, Some(7)), (5, 1, None), (6, 0, None)];
    let second = decoder.read(frame(&[(b.clone(), Some(8)), (a, Some(5))], &records)).unwrap();
    assert_eq!(offset_rows(&second), [3, 7, 5, 8]);
    assert!(Arc::ptr_eq(&first[0].source_partition, &second[0].source_partition));
    let third = decoder.read(frame(&[(b, Some(9))], &[(7, 0, None), (8, 0, None)])).unwrap();
    assert_eq!(offset_rows(&third), [8, 9]);
}

/// Inheriting the explicit offset limits how many records are redelivered if the last record cannot be written.
#[test]
fn explicit_offset_applies_to_later_records_in_frame() {
    let a = fields("table", "a");
    let mut decoder = BatchDecoder::default();
    decoder.read(frame(&[(a.clone(), Some(1))], &[(0, 0, None)])).unwrap();
    let records = [(1, 0, None), (2, 0, Some(3)), (3, 0, None), (4, 0, None)];
    assert_eq!(offset_rows(&decoder.read(frame(&[(a, Some(5))], &records)).unwrap()), [1, 3, 3, 5]);
}

#[test]
fn decodes_all_record_fields() {
    let record =
        BatchDecoder::default().read(frame(&[(fields("t", "a"), Some(1))], &[(0, 0, None)])).unwrap().remove(0);
    let data = |value| SchemaAndValue { schema: None, value };
    let expected = Record {
        headers: vec![Header { key: "h".into(), value: data(Value::Null) }],
        ..Record::new("orders", data(Value::Bytes(Bytes::from_static(b"value"))))
    };
    assert_eq!(record.record, expected);
    assert_eq!((&*record.source_partition, &*record.source_offset), (&fields("t", "a"), &fields("row", 1_i64)));
}

#[test]
fn rejects_malformed_batches() {
    let a = || (fields("table", "a"), Some(3));
    for (records, expected) in [
        (&[(0, 0, None), (1, 0, None)][..], "for a source partition that has no previous offset"),
        (&[(1, 0, None)][..], "out of order"),
        (&[(0, 1, None)][..], "invalid source partition index"),
        (&[(0, -1, None)][..], "invalid source partition index"),
    ] {
        let error = BatchDecoder::default().read(frame(&[a()], records)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn accepts_task_without_offsets() {
    let records = [(0, 0, None), (1, 0, None)];
    let records = BatchDecoder::default().read(frame(&[(FieldMap::new(), None)], &records)).unwrap();
    assert!(records.iter().all(|record| record.source_offset.is_empty()));
}

#[test]
fn source_partition_identity_ignores_field_order() {
    let mut decoder = BatchDecoder::default();
    let one = fields("schema", "s").with("table", "a");
    let other = fields("table", "a").with("schema", "s");
    decoder.read(frame(&[(one, Some(1))], &[(0, 0, None)])).unwrap();
    let records = decoder.read(frame(&[(other, Some(3))], &[(1, 0, None), (2, 0, None)])).unwrap();
    assert_eq!(offset_rows(&records), [1, 3]);
}

#[test]
fn source_partition_may_appear_twice_in_frame() {
    let shard = || fields("shard", 1_i64);
    let mut decoder = BatchDecoder::default();
    decoder.read(frame(&[(shard(), Some(1))], &[(0, 0, None)])).unwrap();
    let records = [(1, 0, None), (2, 1, None), (3, 1, None), (4, 0, None)];
    let records = decoder.read(frame(&[(shard(), Some(5)), (shard(), Some(4))], &records)).unwrap();
    assert_eq!(offset_rows(&records), [1, 1, 4, 5]);
}

/// The host clears its cache when it exceeds this size at the end of a frame, and then caches that frame's partitions.
const HOST_CACHE_SIZE: usize = 10_000;

#[test]
#[ignore = "slow: runs in .ci/full"]
fn eviction_keeps_offsets_that_host_relies_on() {
    let mut decoder = BatchDecoder::default();
    let (mut sequence, mut next_table) = (0, 0);
    let mut host_cache = std::collections::HashSet::new();
    for new_count in [1, 9_999, 30_000, 1, 5_000, 6_000, 25_000, 1, 12_000, 12_000, 12_000, 3] {
        // New partitions, plus some that the host has cached.
        let tables: Vec<i64> =
            host_cache.iter().copied().step_by(7).chain(next_table..next_table + new_count).collect();
        next_table += new_count;
        let partitions: Vec<_> = tables.iter().map(|table| (fields("table", *table), Some(sequence))).collect();
        let mut records = Vec::new();
        for (index, table) in (0..).zip(&tables) {
            for _ in 0..2 {
                let explicit = (!host_cache.contains(table)).then_some(sequence);
                records.push((sequence, index, explicit));
                sequence += 1;
            }
        }
        decoder.read(frame(&partitions, &records)).unwrap();
        if host_cache.len() > HOST_CACHE_SIZE {
            host_cache.clear();
        }
        host_cache.extend(tables);
    }
    assert!(
        decoder.cache.new.len() + decoder.cache.old.len() < next_table as usize,
        "some partitions should have been evicted"
    );
}
