use std::sync::Arc;
use std::time::Duration;

use connect_api::FieldMap;
use connect_api::tables::Difference::MissingRows;
use tokio::time::advance;

use super::*;
use crate::connector::ledger::fixture::{Fixture, shape};
use crate::connector::offset::Cursor;
use crate::stream::Lsn;

const ORDERS: u32 = 1;
const USERS: u32 = 2;
const SECOND: Duration = Duration::from_secs(1);

struct Task {
    fixture: Fixture,
    processor: ChangeProcessor,
    queue: CopyQueue,
    shapes: Vec<Shape>,
}

impl Task {
    async fn start() -> Task {
        let shapes = vec![shape(ORDERS, "orders"), shape(USERS, "users")];
        let fixture = Fixture::new(&shapes).await;

        let events = fixture.settings.events.clone();
        let offset = Offset::starting_at(Lsn(50));
        let processor =
            ChangeProcessor::new(fixture.records.clone(), events, Arc::new(FieldMap::new()), offset, Lsn(50));
        let processor = processor.with_ledger(fixture.ledger.clone());

        let mut task = Task { fixture, processor, queue: CopyQueue::new(), shapes };
        task.catalog_check();
        task
    }

    fn catalog_check(&mut self) {
        self.queue.on_catalog_check(CatalogCheck::of(&self.shapes), &self.fixture.settings, &mut self.processor);
    }

    fn next(&self) -> Option<Work> {
        self.queue.next(&self.processor.offset().copies)
    }

    fn next_table(&self) -> Option<u32> {
        self.next().map(|work| work.oid)
    }

    /// Adds a request after the last catalog check, and lets the queue see it.
    async fn request(&mut self, request: CopyRequest) {
        advance(SECOND).await;
        self.fixture.ledger.reporter().add_copy_request(request);

        let requests = self.unfinished_requests().await;
        self.queue.add_requests(requests, self.processor.offset());
    }

    async fn unfinished_requests(&self) -> Vec<CopyRequest> {
        self.fixture.ledger.reporter().copy_requests().await.unwrap()
    }

    fn accept_requests(&mut self) -> Vec<u32> {
        self.queue.accept_requests(&mut self.processor)
    }

    /// Sends all rows of the orders, which takes a second.
    async fn send_orders(&mut self) {
        let started_at = Instant::now();
        self.fixture.begin_backfill(&self.shapes[0]);
        advance(SECOND).await;

        self.processor.update_copies(|state| {
            state.remove(ORDERS);
            state.finished.insert(ORDERS);
        });
        self.queue.on_copied(ORDERS, started_at, 1);
    }

    fn commit(&mut self) {
        let offset = self.processor.offset().clone();
        self.queue.on_commit(&offset, &mut self.processor);
    }
}

fn backfill_request(table: &str) -> CopyRequest {
    CopyRequest::new(format!("backfill {table}"), Some(format!("public.{table}")))
}

fn repair_request(table: &str) -> CopyRequest {
    CopyRequest::new(format!("repair {table}"), Some(format!("public.{table}"))).with_keys(vec![vec!["1".to_owned()]])
}

#[tokio::test(start_paused = true)]
async fn mark_is_removed_once_the_end_of_its_backfill_is_committed() {
    let mut task = Task::start().await;
    assert_eq!(task.next_table(), None);

    task.fixture.mark("public.orders", MissingRows);
    task.catalog_check();
    assert_eq!(task.next_table(), Some(ORDERS));

    let earlier = task.processor.offset().clone();
    task.send_orders().await;
    task.catalog_check();
    task.queue.on_commit(&earlier, &mut task.processor);
    assert_eq!(task.fixture.marks(), [MissingRows]);

    task.commit();
    assert_eq!(task.fixture.marks(), []);
    assert!(!task.queue.has_work(&task.fixture.settings, &task.processor));
}

#[tokio::test(start_paused = true)]
async fn automatic_backfill_waits_twice_as_long_as_the_last_one_took() {
    let mut task = Task::start().await;
    task.send_orders().await;
    task.commit();
    task.commit();

    task.fixture.mark("public.orders", MissingRows);
    for _ in 0..2 {
        task.catalog_check();
        assert_eq!(task.next_table(), None);
        assert!(task.queue.has_work(&task.fixture.settings, &task.processor));
        advance(SECOND).await;
    }

    task.catalog_check();
    assert_eq!(task.next_table(), Some(ORDERS));
}

#[tokio::test(start_paused = true)]
async fn backfill_that_the_offset_has_lost_is_queued_again() {
    let mut task = Task::start().await;

    task.fixture.begin_backfill(&task.shapes[1]);
    task.catalog_check();

    assert_eq!(task.next_table(), Some(USERS));
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_a_catalog_check_and_ends_with_a_committed_offset() {
    let mut task = Task::start().await;
    let earlier = task.processor.offset().clone();

    task.request(backfill_request("users")).await;
    assert!(task.queue.needs_catalog_check());
    assert!(task.accept_requests().is_empty());

    task.catalog_check();
    assert_eq!(task.accept_requests(), [USERS]);

    task.queue.on_commit(&earlier, &mut task.processor);
    assert_eq!(task.unfinished_requests().await.len(), 1);

    task.commit();
    assert_eq!(task.unfinished_requests().await, []);
    assert_eq!(task.next_table(), Some(USERS));
}

#[tokio::test(start_paused = true)]
async fn request_makes_a_running_backfill_start_over() {
    let mut task = Task::start().await;
    task.processor.update_copies(|state| {
        state.repeated.insert(USERS);
        state.cursors.insert(USERS, Cursor::default());
    });

    task.request(CopyRequest::new("all", None)).await;
    task.catalog_check();

    assert_eq!(task.accept_requests(), [ORDERS, USERS]);
    assert!(task.processor.offset().copies.cursors.is_empty());
}

#[tokio::test(start_paused = true)]
async fn restarted_backfill_waits_until_its_old_cursor_cannot_return() {
    let mut task = Task::start().await;
    task.processor.update_copies(|state| {
        state.repeated.insert(USERS);
        state.cursors.insert(USERS, Cursor::default());
    });
    task.commit();

    task.request(backfill_request("users")).await;
    task.catalog_check();
    task.accept_requests();
    assert_eq!(task.next_table(), None);
    assert!(task.queue.awaits_commit(task.processor.offset()));

    task.commit();
    assert_eq!(task.next_table(), Some(USERS));
}

#[tokio::test(start_paused = true)]
async fn next_backfill_waits_until_no_offset_shows_the_end_of_the_last() {
    let mut task = Task::start().await;
    task.send_orders().await;

    task.request(backfill_request("orders")).await;
    task.catalog_check();
    task.accept_requests();

    for _ in 0..2 {
        assert_eq!(task.next_table(), None);
        task.commit();
    }
    assert_eq!(task.next_table(), Some(ORDERS));
}

#[tokio::test(start_paused = true)]
async fn repair_precedes_backfills_unless_its_table_has_failed() {
    let mut task = Task::start().await;
    task.request(backfill_request("orders")).await;
    task.request(repair_request("users")).await;
    task.catalog_check();

    assert_eq!(task.accept_requests(), [ORDERS]);
    task.commit();
    assert_eq!(task.next().unwrap().repair.unwrap().0, "repair users");

    task.queue.on_failure(USERS, SqlError::new(ErrorReason::Contention, "it is locked"));
    assert_eq!(task.next_table(), Some(ORDERS));

    advance(SECOND).await;
    assert_eq!(task.next_table(), Some(USERS));
}

#[tokio::test(start_paused = true)]
async fn work_for_a_dropped_table_is_forgotten() {
    let mut task = Task::start().await;
    task.request(backfill_request("users")).await;
    task.request(repair_request("users")).await;
    task.catalog_check();
    task.accept_requests();

    task.shapes.pop();
    task.catalog_check();

    assert!(!task.queue.has_work(&task.fixture.settings, &task.processor));
}
