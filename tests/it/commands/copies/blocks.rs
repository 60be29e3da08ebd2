//! Tests that each row of a block arrives once, despite kills and bad rows. The table has no key, so that a repeated row
//! shows in the target.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value;

use super::sql::{self, SqlDatabase};
use super::{Database, TABLE, TargetDatabase};
use crate::support::copy_worker::CopyWorker;
use crate::support::node::WAIT_TIMEOUT;

/// A source also writes its offset for other reasons, so a kill may leave it nothing to send again.
const KILLS_MAX: usize = 10;

const DEAD_LETTER_OPTIONS: [&str; 3] = [
    "--sink-setting=errors.tolerance=all",
    "--sink-setting=errors.deadletterqueue.topic.name=dead",
    "--sink-setting=errors.deadletterqueue.topic.replication.factor=1",
];
const BAD_ID: i64 = 50;

struct BlockCopy {
    copy: CopyWorker,
    source: SqlDatabase,
    target: SqlDatabase,
}

impl BlockCopy {
    /// Copies the row 0, and stops the worker once that is committed.
    async fn create(source: SqlDatabase, target: SqlDatabase, options: &[&str]) -> BlockCopy {
        source.run(&format!("CREATE TABLE {TABLE} (id bigint, note text)"));
        source.insert(0, "new");

        let rare_commits = [("offset.flush.interval.ms", "3600000")];
        let mut copy = CopyWorker::launch_with(source.schema(), None, &rare_commits, "");
        copy.use_blocks();
        copy.worker.ready().await;
        copy.create_copy(&source.url(), &target.url(), &[options, target.options()].concat()).await;

        let mut created = BlockCopy { copy, source, target };
        created.await_rows(0..=0).await;
        assert!(created.copy.reaches(async || created.copy.is_healthy().await).await);

        created.copy.worker.terminate().await;
        created
    }

    /// Inserts the rows in one transaction.
    fn insert(&self, ids: RangeInclusive<i64>) {
        let rows: Vec<String> = ids.map(|id| format!("({id}, 'new')")).collect();

        self.source.run(&format!("INSERT INTO {TABLE} VALUES {}", rows.join(", ")));
    }

    async fn await_rows(&self, ids: impl IntoIterator<Item = i64>) {
        let expected: Vec<String> = ids.into_iter().map(|id| format!("{id}=new")).collect();

        self.copy.reaches(async || self.target.rows().contains(expected.last().unwrap())).await;
        assert_eq!(self.target.rows(), expected);
    }

    /// Returns the IDs that each record of the topic inserts.
    async fn blocks(&self) -> Vec<BTreeSet<i64>> {
        let mut blocks = BTreeMap::<u64, BTreeSet<i64>>::new();

        for (offset, event) in self.copy.events_with_offsets(TABLE, 0).await {
            let Some(id) = inserted_id(&event) else { continue };

            assert!(id == 0 || payload(&event)["op"] == "c", "a backfill would hide a fault: {event}");
            blocks.entry(offset).or_default().insert(id);
        }
        blocks.into_values().collect()
    }

    async fn delete(self) {
        self.copy.run(&["delete", "copy-*", "--yes", "--drop-resources"]).await.expect(0, &[]);
    }
}

fn payload(event: &Value) -> &Value {
    event.get("payload").unwrap_or(event)
}

fn inserted_id(event: &Value) -> Option<i64> {
    payload(event)["after"]["id"].as_i64()
}

/// Kills the worker until a block has both a row that the target has and one that it lacks.
async fn check_recut_blocks(source: SqlDatabase, target: SqlDatabase) {
    let mut run = BlockCopy::create(source, target, &[]).await;
    run.copy.start_worker().await;

    for first in (1..).step_by(4).take(KILLS_MAX) {
        for id in first..=first + 1 {
            run.insert(id..=id);
            run.await_rows(0..=id).await;
        }

        run.copy.worker.kill().await;
        run.insert(first + 2..=first + 3);
        run.copy.start_worker().await;
        run.await_rows(0..=first + 3).await;

        if run.blocks().await.iter().any(|ids| ids.contains(&(first + 1)) && ids.contains(&(first + 2))) {
            assert!(run.copy.reaches(async || run.copy.is_healthy().await).await);
            return run.delete().await;
        }
    }
    panic!("no block was cut differently: {:?}", run.blocks().await);
}

/// The worker is killed once if there is a `failpoint`.
async fn check_bad_row(target: SqlDatabase, failpoint: Option<&str>) {
    let mut run = BlockCopy::create(sql::postgres(), target, &DEAD_LETTER_OPTIONS).await;
    run.target.run(&format!("ALTER TABLE {TABLE} ADD CHECK (id <> {BAD_ID})"));
    run.insert(1..=2 * BAD_ID);

    if let Some(failpoint) = failpoint {
        run.copy.worker.environment = vec![("FAILPOINTS", format!("{failpoint}=return"))];
        run.copy.worker.start();

        assert_eq!(run.copy.worker.wait_for_exit(WAIT_TIMEOUT).await.code(), None, "{failpoint}");
        run.copy.worker.environment.clear();
    }

    run.copy.start_worker().await;
    run.await_rows((0..=2 * BAD_ID).filter(|id| *id != BAD_ID)).await;

    let has_neighbours = |ids: &BTreeSet<i64>| (BAD_ID - 1..=BAD_ID + 1).all(|id| ids.contains(&id));
    assert!(run.blocks().await.iter().any(has_neighbours), "the bad row is not in the middle of a block");

    let dead_ids = async || {
        let letters = run.copy.topic_events("dead", 0).await;
        letters.iter().map(|(_, event)| inserted_id(event)).collect::<Vec<_>>()
    };
    assert!(run.copy.reaches(async || !dead_ids().await.is_empty()).await, "there is no dead letter");

    // A kill may repeat a dead letter.
    let mut ids = dead_ids().await;
    if failpoint.is_some() {
        ids.dedup();
    }
    assert_eq!(ids, [Some(BAD_ID)]);
    run.delete().await;
}

macro_rules! slow_tests {
    ($($(#[$attribute:meta])* $name:ident: $check:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: runs in .ci/full"]
        $(#[$attribute])*
        async fn $name() {
            $check.await;
        }
    )*};
}

slow_tests! {
    recut_block_from_postgres_to_postgres: check_recut_blocks(sql::postgres(), sql::postgres());
    recut_block_from_postgres_to_sqlite: check_recut_blocks(sql::postgres(), sql::sqlite());
    recut_block_from_mysql_to_mysql: check_recut_blocks(sql::mysql(), sql::mysql());
    #[cfg(feature = "iceberg")]
    recut_block_from_postgres_to_iceberg: check_recut_blocks(sql::postgres(), sql::iceberg());

    row_that_postgres_rejects_is_the_only_dead_letter: check_bad_row(sql::postgres(), None);
    row_that_mariadb_rejects_is_the_only_dead_letter: check_bad_row(sql::mariadb(), None);
    kill_before_the_dead_letter: check_bad_row(sql::postgres(), Some("dead_letter.write"));
    kill_after_the_dead_letter: check_bad_row(sql::postgres(), Some("dead_letter.written"));
}
