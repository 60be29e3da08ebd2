//! Tests that rows keep flowing during the checks of an unchanged catalog, and that those checks miss no change.

use std::time::Instant;

use connect_api::SourceRecord;
use connect_api::testing::MemoryOffsets;
use connect_change_events::{ChangeEvent, Operation};
use tokio::time::timeout;

use super::{CdcDatabase, ORDERS, Runner};
use crate::support::node::WAIT_TIMEOUT;

/// How many checks may be full ones after a change: one that finds it, and two that find the same.
const FULL_CHECKS_MAX: usize = 3;
/// A check waits only one second for a lock, which a row may miss on a busy machine.
const ATTEMPTS_MAX: usize = 5;

/// A copy's source, whose database has one order.
struct Capture {
    db: CdcDatabase,
    source: Runner,
}

impl Capture {
    async fn start() -> Capture {
        let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (0, 'a')"]).await;
        let settings = db.copy_settings(&[("provide.positions", "true"), ("snapshot.automatic", "false")]);
        let source = db.start_source(&settings, &MemoryOffsets::default()).await;

        Capture { db, source }
    }

    async fn poll_until(&mut self, what: &str, is_done: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;

        while !is_done() {
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            self.source.poll().await.unwrap();
            self.source.commit().await.unwrap();
        }
    }

    /// Waits until a check has confirmed the age.
    async fn await_check(&mut self) {
        let tables = self.source.context().health().tables();
        tables.take_read_through();

        self.poll_until("the age is confirmed", || tables.take_read_through().is_some()).await;
    }

    /// Waits until the checks run in the background.
    async fn settle(&mut self) {
        for _ in 0..=FULL_CHECKS_MAX {
            self.await_check().await;
        }
    }

    async fn is_check_waiting(&self) -> bool {
        const QUERY: &str = "\
            SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() \
            AND backend_type = 'client backend' AND wait_event_type = 'Lock'";

        self.db.query_string(QUERY).await == "true"
    }

    /// Fails if a check in the stream has run into a lock.
    async fn pass_row(&mut self) -> connect_api::Result<()> {
        self.db.run(&["INSERT INTO orders SELECT max(id) + 1, 'a' FROM orders"]).await;

        let is_insert = |record: &SourceRecord| {
            ChangeEvent::read(record).unwrap().is_some_and(|event| event.operation == Operation::Create)
        };
        while !self.source.poll().await?.iter().any(is_insert) {}
        Ok(())
    }

    /// Passes rows until one has passed a waiting check. Fails if the check gives up first, as on a slow machine.
    async fn pass_waiting_check(&mut self) -> connect_api::Result<()> {
        loop {
            let was_waiting = self.is_check_waiting().await;
            self.pass_row().await?;

            if was_waiting && self.is_check_waiting().await {
                return Ok(());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rows_flow_while_a_check_waits_for_the_catalog() {
    for _ in 0..ATTEMPTS_MAX {
        let mut capture = Capture::start().await;
        let locker = capture.db.new_session();
        capture.await_check().await;
        capture.pass_row().await.unwrap();
        capture.settle().await;

        // Every check reads this catalog, and the stream does not.
        locker.run(&["BEGIN", "LOCK TABLE pg_catalog.pg_enum"]).await;
        let passed = timeout(WAIT_TIMEOUT, capture.pass_waiting_check()).await.expect("no check has begun");

        locker.run(&["ROLLBACK"]).await;
        capture.db.tear_down(capture.source).await;

        if passed.is_ok() {
            return;
        }
    }
    panic!("no row has passed a waiting check");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn change_without_events_is_marked_after_the_checks_have_settled() {
    let changes = [
        "ALTER TABLE orders ALTER note TYPE text USING upper(note)",
        "ALTER TABLE orders RENAME note TO remark",
        "ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (note)",
        "DO $$BEGIN ALTER PUBLICATION $own DROP TABLE orders; ALTER PUBLICATION $own ADD TABLE orders; END$$",
        "DROP TABLE orders",
    ];

    for change in changes {
        let mut capture = Capture::start().await;
        let tables = capture.source.context().health().tables();
        capture.settle().await;
        assert_eq!(tables.marks(), []);

        capture.db.run(&[&change.replace("$own", &capture.db.name)]).await;
        capture.poll_until(change, || !tables.marks().is_empty()).await;
        capture.db.tear_down(capture.source).await;
    }
}
