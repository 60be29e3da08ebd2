//! Tests that an event which is too large to be sent affects only its table.

use std::time::Instant;

use connect_api::Value;
use connect_api::tables::Difference;
use connect_api::testing::MemoryOffsets;

use super::copies::{is_streaming, poll_until, tables};
use super::{CdcDatabase, Runner};
use crate::support::node::WAIT_TIMEOUT;

const LIMIT: [(&str, &str); 3] = [
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("producer.override.max.request.size", "100000"),
    ("replica.identity.automatic", "true"),
];

/// Its row fits the limit once, but not twice.
async fn start(key: &str) -> (CdcDatabase, Runner) {
    let table = format!("CREATE TABLE pages (id int {key}, views int NOT NULL, body text NOT NULL)");
    let row = "ALTER TABLE pages ALTER body SET STORAGE EXTERNAL; INSERT INTO pages VALUES (1, 0, repeat('x', 60000))";
    let db = CdcDatabase::new(&[&table, row]).await;

    let mut source = db.start_source(&db.copy_settings(&LIMIT), &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;
    (db, source)
}

/// Returns the next event that has a row as its operation, its `views`, and the length of its `body` before and after.
async fn next_row(source: &mut Runner) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;

    loop {
        assert!(Instant::now() < deadline, "{:?}", tables(source).marks());
        let records = source.poll().await.unwrap();
        source.commit().await.unwrap();

        for record in &records {
            let Value::Struct(event) = &record.value.value else { continue };
            let Some(Value::Struct(after)) = event.get("after") else { continue };

            let length = |row: &str| match event.get(row) {
                Some(Value::Struct(row)) => row.get("body").and_then(Value::as_str).map_or(0, str::len),
                _ => 0,
            };
            let (operation, views) = (event.get("op").unwrap(), after.get("views").unwrap());
            return format!("{operation} {views} {} {}", length("before"), length("after"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_of_a_large_row_with_a_key_omits_the_old_values() {
    let (db, mut source) = start("PRIMARY KEY").await;

    db.run(&["UPDATE pages SET views = 1"]).await;
    assert_eq!(next_row(&mut source).await, "u 1 0 60000");

    assert_eq!(tables(&source).marks(), []);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_of_a_large_row_without_a_key_copies_its_table_again() {
    let (db, mut source) = start("").await;

    db.run(&["UPDATE pages SET views = 1"]).await;
    assert_eq!(next_row(&mut source).await, "r 1 0 60000");

    poll_until(&mut source, |it| tables(it).marks().is_empty()).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_that_is_too_large_marks_its_table_until_it_is_shortened() {
    let (db, mut source) = start("PRIMARY KEY").await;

    db.run(&["INSERT INTO pages VALUES (2, 2, repeat('x', 200000)), (3, 3, 'x')"]).await;
    assert_eq!(next_row(&mut source).await, "c 3 0 1");

    let [(table, Difference::MissingRows, message)] = &tables(&source).marks()[..] else { panic!("expected one mark") };
    assert_eq!(table, "public.pages");
    assert!(message.contains("producer.override.max.request.size") && message.contains("Shorten"), "{message}");

    db.run(&["UPDATE pages SET body = 'xx' WHERE id = 2"]).await;
    assert_eq!(next_row(&mut source).await, "u 2 0 2");

    poll_until(&mut source, |it| tables(it).marks().is_empty()).await;
    db.tear_down(source).await;
}
