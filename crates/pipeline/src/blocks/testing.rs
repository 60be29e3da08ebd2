//! Builds blocks for tests.

use std::sync::Arc;

use bytes::Bytes;
use connect_api::{Header, Record, SchemaBuilder, TimestampType, Value, schema};
use connect_backend::ConsumerRecord;
use connect_change_events::block::{self, BlockWriter, Layout, RowHeader, SnapshotPart};
use connect_change_events::{Operation, Phase, SourceTable, Stamp};
use connect_converters::block::BlockConverter;
use connect_converters::simple_header::SimpleHeaderConverter;

use crate::convert::Converters;

/// The sequence of each block's first row.
pub(crate) const FIRST_SEQUENCE: u64 = 100;

/// Returns a block whose rows have an `id` that counts from 0, which is also their key, and `nulls` more columns.
pub(crate) fn block_of(rows: usize, nulls: usize) -> Bytes {
    let with_id = || SchemaBuilder::new_struct().field("id", schema::INT64.clone());
    let row = (0..nulls).fold(with_id(), |row, index| row.field(format!("c{index}"), schema::OPTIONAL_STRING.clone()));

    let table = SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name: "orders" };
    let mut writer = BlockWriter::new(Arc::new(Layout::new(table, Some(with_id().build()), row.build())), 0);

    let header =
        RowHeader { operation: Operation::Read, snapshot: SnapshotPart::Middle, position: None, has_before: false };
    for id in 0..rows as i64 {
        let pushed = writer.push_row(&header, &[], |cells| {
            (0..2).for_each(|_| cells.push(&Value::from(id)));
            (0..nulls).for_each(|_| cells.push(&Value::Null));
            Ok(())
        });
        pushed.unwrap();
    }

    writer.finish()
}

fn stamp_header(sequence: u64) -> Header {
    let stamp = Stamp {
        run: 1,
        sequence,
        is_filtered: false,
        is_partial: false,
        copies_automatically: false,
        source_id: None,
        phase: Phase::Snapshot,
        position: None,
    };

    stamp.header()
}

pub(crate) fn stamp_text(sequence: u64) -> String {
    stamp_header(sequence).value.value.as_str().unwrap().to_owned()
}

/// Returns a block as a source's record.
pub(crate) fn polled(block: Bytes) -> Record {
    Record { headers: vec![stamp_header(FIRST_SEQUENCE)], ..block::record("t", block) }
}

/// Returns a stamped record with this value.
pub(crate) fn consumed(value: Bytes) -> ConsumerRecord {
    ConsumerRecord {
        partition_index: 0,
        offset: 0,
        timestamp: 1,
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: Some(value),
        headers: vec![(stamp_header(FIRST_SEQUENCE).key, Some(stamp_text(FIRST_SEQUENCE).into()))],
    }
}

/// Returns the converters of a copy with blocks.
pub(crate) fn converters() -> Converters {
    Converters {
        key: Box::<BlockConverter>::default(),
        value: Box::<BlockConverter>::default(),
        header: Box::<SimpleHeaderConverter>::default(),
    }
}
