//! Tests the shapes, renames and drops that a source states.

use std::time::Instant;

use connect_api::testing::MemoryOffsets;
use connect_change_events::{ChangeEvent, Operation, ShapeEvent};
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{CdcDatabase, ORDERS, Runner};
use crate::support::node::WAIT_TIMEOUT;

pub(super) const SHAPES: [(&str, &str); 2] = [("provide.positions", "true"), ("provide.table.shapes", "true")];

/// Polls until an event has the description `last`. Returns the descriptions, and the shape events among them.
async fn read_until(source: &mut Runner, last: &str) -> (Vec<String>, Vec<ShapeEvent>) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let (mut descriptions, mut events) = (vec![], vec![]);

    loop {
        assert!(Instant::now() < deadline, "received only {descriptions:?}");

        for record in source.poll().await.unwrap() {
            let change = ChangeEvent::read(&record).unwrap().unwrap();
            let event = ShapeEvent::of(&record).unwrap();
            let kind = match event {
                Some(ShapeEvent::Stated { .. }) => "shape",
                Some(ShapeEvent::Renamed { .. }) => "rename",
                Some(ShapeEvent::Dropped { .. }) => "drop",
                None if change.operation == Operation::Define => continue,
                None => "row",
            };

            events.extend(event);
            descriptions.push(format!("{kind} {}", change.table.name));
            if descriptions.last().is_some_and(|description| description == last) {
                return (descriptions, events);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replay_repeats_a_rename_and_a_drop() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE old (id int PRIMARY KEY); INSERT INTO orders VALUES (1)"]).await;
    let mut source = db.start_source(&db.copy_settings(&SHAPES), &MemoryOffsets::default()).await;

    assert_eq!(read_until(&mut source, "row orders").await.0, ["shape old", "shape orders", "row orders"]);
    source.commit().await.unwrap();

    let migration = "INSERT INTO orders VALUES (2); ALTER TABLE orders RENAME TO sales; INSERT INTO sales VALUES (3)";
    db.run(&[migration, "DROP TABLE old"]).await;

    let first = read_until(&mut source, "drop old").await;
    assert_eq!(first.0, ["shape orders", "row orders", "rename orders", "shape sales", "row sales", "drop old"]);

    // The memos survive this crash, but no offset after the migration does.
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(read_until(&mut source, "drop old").await, first);
    assert_eq!(source.context().health().tables().marks(), []);

    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shape_reveals_nothing_about_hidden_columns() {
    let db = CdcDatabase::new(&["
        CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN moods AS mood[]; CREATE TYPE grade AS ENUM ('private');
        CREATE TABLE staff (id int, moods moods, pay int, grade grade, wage int GENERATED ALWAYS AS (pay / 12) STORED)
        PARTITION BY LIST (grade);
        CREATE PUBLICATION own FOR TABLE staff WITH (publish_via_partition_root)"])
    .await;

    let settings = [
        ("provide.table.definitions", "true"),
        ("publication.name", "own"),
        ("include.unknown.datatypes", "true"),
        ("column.exclude.list", "public.staff.pay"),
        ("column.mask.with.3.chars", "public.staff.grade"),
    ];
    let mut source = db.start_source(&[&SHAPES[..], &settings].concat(), &MemoryOffsets::default()).await;

    let (_, events) = read_until(&mut source, "shape staff").await;
    let [ShapeEvent::Stated { shape, .. }] = &events[..] else { panic!("{events:?}") };

    let columns: Vec<_> = shape.columns.iter().map(|column| (column.number, column.sql_type.as_deref())).collect();
    assert_eq!(columns, [(Some(1), Some("integer")), (Some(2), Some("public.moods")), (Some(4), None)]);
    assert_eq!(shape.types.iter().map(|it| &*it.name.name).collect::<Vec<_>>(), ["mood", "moods"]);
    assert_eq!(shape.partition_key, None);

    db.tear_down(source).await;
}
