//! Tests that a crash does not lose the truncation of a partition.

use std::time::Instant;

use connect_api::testing::MemoryOffsets;
use connect_change_events::{CopyMarker, ShapeEvent};
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{FIRST_DAY, KEYED, VIA_ROOT, await_checks, start};
use crate::postgres_cdc::shapes::SHAPES;
use crate::postgres_cdc::{CdcDatabase, Runner, partition};
use crate::support::node::WAIT_TIMEOUT;

const BLOCKS: [(&str, &str); 3] =
    [("record.format", "blocks"), ("value.converter", "connect.node.BlockConverter"), ("exact.values", "true")];

const TRUNCATION: &str = "TRUNCATE day1; INSERT INTO events VALUES (1, 1)";
const END_STREAM: &str =
    "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE database = current_database()";

/// Polls until a record has sinks remove the old rows, through an emptied partition or a backfill.
async fn await_removal(source: &mut Runner) {
    let deadline = Instant::now() + WAIT_TIMEOUT;

    loop {
        assert!(Instant::now() < deadline, "the truncation is lost");
        source.commit().await.unwrap();

        for record in source.poll().await.unwrap() {
            let empties_partition = match ShapeEvent::of(&record).unwrap() {
                Some(ShapeEvent::Stated { shape, .. }) => !shape.truncated_partitions.is_empty(),
                _ => false,
            };

            if empties_partition || CopyMarker::of(&record).is_some() {
                return;
            }
        }
    }
}

/// Crashes after a second truncation, while the committed offset still lists the read that followed the first one.
async fn crash_after_second_truncation(reconnects: bool) {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let offsets = MemoryOffsets::default();
    let mut source = start(&db, &[&[VIA_ROOT][..], &SHAPES, &BLOCKS].concat(), &offsets).await;
    await_checks(&db, &mut source).await;

    db.run(&[TRUNCATION]).await;
    let deadline = Instant::now() + WAIT_TIMEOUT;

    while !format!("{:?}", offsets.get(&partition())).contains("read_parts") {
        assert!(Instant::now() < deadline, "the partition is not read again");
        source.poll().await.unwrap();
        source.commit().await.unwrap();
    }

    if reconnects {
        db.run(&[END_STREAM]).await;
        while source.poll().await.is_ok() {
            assert!(Instant::now() < deadline, "the stream does not end");
        }
    }

    db.run(&[TRUNCATION]).await;
    let has_reacted = async |source: &Runner| {
        let tables = source.context().health().tables();

        !tables.marks().is_empty() || tables.memos().await.unwrap()["public.events"].contains("truncated_parts\":[")
    };
    while !has_reacted(&source).await {
        assert!(Instant::now() < deadline, "the truncation is not found");
        _ = source.poll().await;
    }

    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    await_removal(&mut source).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn second_truncation_outlasts_a_crash_from_postgres_13() {
    let reconnects = false;
    crash_after_second_truncation(reconnects).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn second_truncation_outlasts_a_new_connection_and_a_crash_from_postgres_13() {
    let reconnects = true;
    crash_after_second_truncation(reconnects).await;
}
