//! Runs the task against a catalog in a temporary directory.

mod counting_store;
mod reads;

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use connect_api::testing::{SinkRunner, props};
use connect_api::{SchemaBuilder, TimestampType, Value, schema};
use connect_change_events::Operation::{self, Create, Delete, Read, Update};
use connect_change_events::block::{self, BlockWriter, Layout, RowHeader, SnapshotPart};
use connect_change_events::{DecodedRecord, Phase, Placeholder, SourceTable, Stamp, Stamper, expand_blocks};
use connect_positions::TargetName;
use futures_util::TryStreamExt;

use super::block_rows::BlockRows;
use super::*;
use crate::catalog;
use crate::files::Files;
use crate::settings::WAREHOUSE;
use crate::snapshot::Edit;

fn orders() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

/// An operation, an ID and a name.
type Change = (Operation, i64, &'static str);

const OMITTED: &str = Placeholder::DEFAULT;

/// Returns a block of `public.orders`, whose first row has this sequence.
fn block_at(offset: i64, sequence: usize, has_key: bool, changes: &[Change]) -> SinkRecord {
    let key = SchemaBuilder::new_struct().field("id", schema::INT64.clone());
    let row = key.clone().field("name", schema::OPTIONAL_STRING.clone()).build();
    let table = SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name: "orders" };
    let mut writer = BlockWriter::new(Arc::new(Layout::new(table, has_key.then(|| key.build()), row)), 0);

    for &(operation, id, name) in changes {
        let has_before = !has_key && operation == Delete;
        let header = RowHeader { operation, snapshot: SnapshotPart::None, position: None, has_before };

        let mut values = Vec::from_iter(has_key.then_some(Value::Int64(id)));
        if has_before || operation != Delete {
            values.extend([Value::Int64(id), Value::text(name)]);
        }

        let pushed = writer.push_row(&header, if name == OMITTED { &[1] } else { &[] }, |cells| {
            values.iter().for_each(|value| cells.push(value));
            Ok(())
        });
        pushed.unwrap();
    }

    let mut record = block::record("orders", writer.finish());
    Stamper::new(1, Phase::Current, false).stamp(&mut record, "orders", None);
    record.headers = vec![Stamp::of(&record).unwrap().of_row(sequence, None).header()];

    SinkRecord { record, timestamp_type: TimestampType::NoTimestamp, original: orders(), original_offset: offset }
}

/// Returns a block, an event and another block, after which the rows are `1 A`, `2 b` and `4 D`.
fn blocks_around_an_event() -> [SinkRecord; 3] {
    let event = [block_at(1, 3, true, &[(Update, 1, "A")])];
    let event = expand_blocks(&event, 1, &Placeholder::new(OMITTED)).unwrap()[0].clone();

    [
        block_at(0, 0, true, &[(Read, 1, "a"), (Read, 2, "b"), (Read, 3, "c")]),
        event,
        block_at(2, 4, true, &[(Create, 4, "d"), (Update, 2, OMITTED), (Delete, 3, ""), (Update, 4, "D")]),
    ]
}

/// Writes the records to a new table, and returns each of its rows as an ID and a name.
async fn rows_after(records: &[SinkRecord]) -> Vec<String> {
    let warehouse = tempfile::tempdir().unwrap();
    let props = props([("name", "sink"), (WAREHOUSE, warehouse.path().to_str().unwrap())]);

    let mut task = SinkRunner::start(IcebergSinkTask::default(), props.clone(), &[orders()]).await.unwrap();
    task.put(records).await.unwrap();
    task.stop().await.unwrap();

    let name = TargetName { schema: Some("public".to_owned()), name: "orders".to_owned() };
    let table = catalog::open(&Settings::parse(&props).unwrap()).unwrap().load(&name).await.unwrap().unwrap();
    let schema = table.metadata.current_schema();
    let field_ids: Vec<i32> = schema.as_struct().fields().iter().map(|field| field.id).collect();
    let files = Files::new(&table, schema.clone()).unwrap();

    let mut found = Vec::new();
    for file in Edit::load(&table).await.unwrap().files {
        let mut stream = files.read(&file, &field_ids).await.unwrap();

        while let Some(rows) = stream.try_next().await.unwrap() {
            let ids = rows.batch.column(0).as_primitive::<Int64Type>().values();
            let names = rows.batch.column(1).as_string::<i32>();

            found.extend(ids.iter().zip(names).map(|(id, name)| format!("{id} {}", name.unwrap())));
        }
    }

    found.sort();
    found
}

#[tokio::test]
async fn blocks_and_events_are_applied_in_order() {
    assert_eq!(rows_after(&blocks_around_an_event()).await, ["1 A", "2 b", "4 D"]);
}

#[tokio::test]
async fn repeated_rows_are_skipped_in_a_block_that_also_has_new_ones() {
    let changes = [(Create, 1, "a"), (Create, 2, "b"), (Create, 3, "c"), (Delete, 1, "a")];
    let records = [block_at(0, 0, false, &changes[..2]), block_at(1, 1, false, &changes[1..])];

    assert_eq!(rows_after(&records).await, ["2 b", "3 c"]);
}

#[test]
fn backlog_counts_each_row_of_an_unpublished_block_once() {
    let records = blocks_around_an_event();
    let mut rows = BlockRows::default();

    for record in records.iter().chain(&records) {
        DecodedRecord::new(record, &mut Default::default()).entries().for_each(|entry| rows.add(&entry));
    }
    assert_eq!(rows.count(), 2 + 3);

    rows.remove_before(2);
    assert_eq!(rows.count(), 3);
}
