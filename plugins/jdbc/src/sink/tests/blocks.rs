//! Tests for topics with blocks.

use std::sync::Arc;

use connect_api::TimestampType;
use connect_change_events::Operation::{self, Create, Delete, Read, Update};
use connect_change_events::block::{self, BlockWriter, Layout, RowHeader, SnapshotPart};
use connect_change_events::{Phase, Placeholder, SourceTable, Stamp, Stamper, expand_blocks};

use super::*;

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

async fn replica(db: &TestDatabase) -> SinkRunner<JdbcSinkTask> {
    db.task([
        ("name", "sink"),
        ("insert.mode", "replicate"),
        ("table.name.format", "orders"),
        ("retry.backoff.ms", "0"),
    ])
    .await
}

#[tokio::test]
async fn blocks_and_events_are_applied_in_order() {
    let db = TestDatabase::new();
    let mut task = replica(&db).await;

    task.put(&blocks_around_an_event()).await.unwrap();
    assert_eq!(db.names(), ["1 A", "2 b", "4 D"]);
    assert_eq!(task.flush().await.unwrap()[&orders()], 3);
}

#[tokio::test]
async fn repeated_rows_are_skipped_in_a_block_that_also_has_new_ones() {
    let db = TestDatabase::new();
    let changes = [(Create, 1, "a"), (Create, 2, "b"), (Create, 3, "c"), (Delete, 1, "a")];

    let records = [block_at(0, 0, false, &changes[..2]), block_at(1, 1, false, &changes[1..])];
    replica(&db).await.put(&records).await.unwrap();

    assert_eq!(db.names(), ["2 b", "3 c"]);
}

#[tokio::test]
async fn rows_before_a_rejected_one_are_written_once() {
    let db = TestDatabase::new();
    db.run("CREATE TABLE orders (id INTEGER, name TEXT CHECK (name <> 'bad'))");

    let records = [block_at(0, 0, false, &[(Create, 1, "a"), (Create, 2, "bad"), (Create, 3, "c")])];
    let mut task = replica(&db).await;

    for _ in 0..2 {
        task.put(&records).await.unwrap();
        assert_eq!(db.names(), ["1 a"]);
        assert!(task.flush().await.unwrap().values().all(|offset| *offset == 0));

        resume(&mut task).await;
    }

    db.run(
        "PRAGMA writable_schema = ON;
             UPDATE sqlite_schema SET sql = 'CREATE TABLE orders (id INTEGER, name TEXT)' WHERE name = 'orders';
             PRAGMA writable_schema = RESET;
             CREATE TABLE other (id INTEGER)",
    );
    task.put(&records).await.unwrap();
    assert_eq!(db.names(), ["1 a", "2 bad", "3 c"]);
}

/// Calls a task until it asks for the records of its paused partition again.
async fn resume(task: &mut SinkRunner<JdbcSinkTask>) {
    while !task.context().take_requests().resume.contains(&orders()) {
        tokio::time::sleep(task.context().take_timeout().unwrap_or_default()).await;
        task.put(&[]).await.unwrap();
    }
}

#[tokio::test]
async fn block_fails_a_task_in_another_mode_although_it_tolerates_errors() {
    let db = TestDatabase::new();
    let mut task = db.task([("errors.tolerance", "all"), ("errors.log.enable", "true")]).await;

    let error = task.put(&blocks_around_an_event()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.message().contains("insert.mode=replicate"), "{error}");
}

#[tokio::test]
async fn block_in_a_topic_with_several_partitions_makes_its_table_wait() {
    let db = TestDatabase::new();
    let mut task = replica(&db).await;
    task.put(&[block_at(0, 0, true, &[(Create, 1, "a")])]).await.unwrap();

    task.context().set_partition_counts([(orders().topic.to_string(), 2)].into());
    task.put(&[block_at(1, 1, true, &[(Create, 2, "b")])]).await.unwrap();

    let problem = task.context().health().tables().status("orders").unwrap().problem.unwrap();
    assert!(problem.contains("has 2 partitions"), "{problem}");
    assert_eq!(db.names(), ["1 a"]);
}
