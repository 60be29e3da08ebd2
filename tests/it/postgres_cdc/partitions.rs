//! Tests how a copy publishes partitioned tables and their new partitions.

mod obstacles;
mod truncations;

use std::time::Instant;

use connect_api::tables::{Difference, TableState};
use connect_api::testing::MemoryOffsets;
use connect_api::{Connector, CopyRequest, Severity, SourceRecord};
use connect_postgres_cdc::connector::{PostgresConnector, PostgresConnectorTask};

use super::copies::{is_streaming, poll_until, tables};
use super::rules::severity_of;
use super::{CdcDatabase, ORDERS, Runner, format_events};
use crate::support::node::WAIT_TIMEOUT;
use crate::support::unique;

const VIA_ROOT: (&str, &str) = ("publish.via.partition.root", "true");
const IDENTITIES: (&str, &str) = ("replica.identity.automatic", "true");

const KEYED: &str = "CREATE TABLE events (day int PRIMARY KEY, n int) PARTITION BY LIST (day)";
const KEYLESS: &str = "CREATE TABLE events (day int, n int) PARTITION BY LIST (day)";
const FIRST_DAY: &str = "CREATE TABLE day1 PARTITION OF events FOR VALUES IN (1); INSERT INTO events VALUES (1, 0)";
const SECOND_DAY: &str = "CREATE TABLE day2 PARTITION OF events FOR VALUES IN (2); INSERT INTO events VALUES (2, 0)";

/// Lists the tables that each publication names, after the suffix of its name.
const MEMBERS: &str = "\
    SELECT coalesce(string_agg(concat(split_part(pubname, '-', 2), ':', prrelid::regclass), ' ' \
    ORDER BY pubname, prrelid::regclass::text), '') FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid";

/// Polls until there are this many events with rows or markers, and returns them. All must be in the topic of `events`.
/// Signals are ignored.
async fn row_events(source: &mut Runner, count: usize) -> Vec<String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut events = vec![];

    while events.len() < count {
        assert!(Instant::now() < deadline, "{events:?} {:#?}", tables(source).report());
        let records: Vec<SourceRecord> = source.poll().await.unwrap();
        source.commit().await.unwrap();

        for (record, event) in records.iter().zip(format_events(&records)) {
            let marker = record.headers.iter().find(|header| header.key.starts_with("__copy"));
            let event = marker.map_or(event, |header| header.key.to_string());

            if event != "s " && event != "-" && &*record.topic != "shop.public.signals" {
                assert_eq!(&*record.topic, "shop.public.events", "{event}");
                events.push(event);
            }
        }
    }
    events
}

/// Polls until the condition holds. No row may be sent meanwhile.
async fn await_without_rows(source: &mut Runner, is_done: impl AsyncFn(&Runner) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;

    while !is_done(source).await {
        assert!(Instant::now() < deadline, "{:#?}", source.context().health().report());

        let events = format_events(&source.poll().await.unwrap());
        assert!(events.iter().all(|event| event == "s "), "{events:?}");
        source.commit().await.unwrap();
    }
}

async fn await_members(db: &CdcDatabase, source: &mut Runner, expected: &str) {
    await_without_rows(source, async |_| db.query_string(MEMBERS).await == expected).await;
}

/// Polls for several checks of the publication, which a new table takes. No row may be sent meanwhile.
async fn await_checks(db: &CdcDatabase, source: &mut Runner) {
    let table = unique("empty").replace('-', "_");
    let owner = db.query_string("SELECT relowner::regrole::text FROM pg_class WHERE relname = 'events'").await;
    db.run(&[&format!("CREATE TABLE {table} (id int PRIMARY KEY); ALTER TABLE {table} OWNER TO {owner}")]).await;

    let state = |source: &Runner| tables(source).status(&format!("public.{table}")).map(|status| status.state);
    await_without_rows(source, async |it| state(it) == Some(TableState::Streaming)).await;

    db.run(&[&format!("DROP TABLE {table}")]).await;
}

fn has_problem(source: &Runner, text: &str) -> bool {
    tables(source).status("public.events").and_then(|status| status.problem).is_some_and(|it| it.contains(text))
}

async fn start(db: &CdcDatabase, settings: &[(&str, &str)], offsets: &MemoryOffsets) -> Runner {
    let mut source = db.start_source(&db.copy_settings(settings), offsets).await;

    poll_until(&mut source, is_streaming).await;
    source
}

async fn only_the_new_partition_is_read(table: &str) {
    let db = CdcDatabase::new(&[table, FIRST_DAY]).await;
    let mut source =
        start(&db, &[VIA_ROOT, IDENTITIES, ("skipped.operations", "none")], &MemoryOffsets::default()).await;

    db.run(&["CREATE TABLE later PARTITION OF events FOR VALUES IN (2, 3, 4) PARTITION BY LIST (day); \
              CREATE TABLE rest (n int, day int NOT NULL); ALTER TABLE rest REPLICA IDENTITY NOTHING; \
              INSERT INTO rest VALUES (0, 2), (0, 3); ALTER TABLE later ATTACH PARTITION rest DEFAULT; \
              UPDATE events SET n = 5 WHERE day = 2; DELETE FROM events WHERE day = 3"])
        .await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=5}"]);

    db.run(&["UPDATE events SET day = 4 WHERE day = 1", "TRUNCATE events"]).await;
    assert_eq!(row_events(&mut source, 3).await, ["d Struct{day=1,n=0}", "c Struct{day=4,n=0}", "t "]);

    assert_eq!(db.query_string(MEMBERS).await, "parts:day1 parts:rest roots:events");
    assert_eq!(tables(&source).marks(), []);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partition_of_a_table_with_a_key_is_read_alone_from_postgres_13() {
    only_the_new_partition_is_read(KEYED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partition_of_a_table_without_a_key_is_read_alone_from_postgres_13() {
    only_the_new_partition_is_read(KEYLESS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_with_a_key_is_published_beside_a_writer_and_read_after_it_from_postgres_18() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&["CREATE TABLE day2 PARTITION OF events DEFAULT"]).await;
    let writer = db.new_session();
    writer.run(&["BEGIN", "INSERT INTO events VALUES (2, 0)"]).await;

    await_members(&db, &mut source, "parts:day1 parts:day2 roots:events").await;
    writer.run(&["COMMIT"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=0}"]);

    db.run(&["UPDATE day2 SET n = 1"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["u Struct{day=2,n=1}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn table_is_pending_while_its_new_partition_is_late_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY]).await;
    let maintenance = db.new_session();
    maintenance.run(&["BEGIN", "LOCK TABLE day2 IN SHARE UPDATE EXCLUSIVE MODE"]).await;

    let is_late = |source: &Runner| {
        let status = tables(source).status("public.events");
        status.is_some_and(|status| status.state == TableState::Pending && status.problem.is_some())
    };
    poll_until(&mut source, is_late).await;

    maintenance.run(&["COMMIT"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=0}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_read_of_a_partition_without_a_key_copies_its_table_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYLESS, FIRST_DAY]).await;
    let mut source = start(&db, &[VIA_ROOT, IDENTITIES], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY]).await;
    await_members(&db, &mut source, "parts:day1 parts:day2 roots:events").await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();

    let rows = ["__copy_begin", "r Struct{day=1,n=0}", "r Struct{day=2,n=0}", "__copy_end"];
    assert_eq!(row_events(&mut source, 4).await, rows);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_partition_is_named_while_the_others_continue_from_postgres_13() {
    let identities = "ALTER TABLE events REPLICA IDENTITY FULL; ALTER TABLE day1 REPLICA IDENTITY FULL";
    let db = CdcDatabase::new(&[KEYLESS, FIRST_DAY, identities]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY, "UPDATE events SET n = 1"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["u Struct{day=1,n=1}"]);

    let statement = |source: &Runner| tables(source).status("public.events")?.statement;
    poll_until(&mut source, |it| statement(it).is_some()).await;
    assert_eq!(tables(&source).status("public.events").unwrap().state, TableState::Streaming);

    db.run(&[&statement(&source).unwrap()]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=1}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn earlier_publication_is_changed_without_a_gap_and_dropped_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY, SECOND_DAY]).await;
    let offsets = MemoryOffsets::default();

    // Without automatic copies, a table with a key is published as in earlier releases, which also named its
    // partitions.
    let source = start(&db, &[VIA_ROOT, ("snapshot.automatic", "false")], &offsets).await;
    db.run(&[&format!("ALTER PUBLICATION {} ADD TABLE day1", db.name), "UPDATE day1 SET n = 1"]).await;

    let writer = db.new_session();
    writer.run(&["BEGIN", "UPDATE day2 SET n = 2"]).await;

    let settings = db.copy_settings(&[VIA_ROOT]);
    let mut source = db.reconfigure(source, &settings, &offsets).await;
    assert_eq!(row_events(&mut source, 1).await, ["u Struct{day=1,n=1}"]);

    // The open transaction has a change from before the new publications.
    assert_eq!(db.query_string("SELECT count(*) FROM pg_publication").await, "3");
    writer.run(&["COMMIT"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["u Struct{day=2,n=2}"]);

    await_members(&db, &mut source, "parts:day1 parts:day2 roots:events").await;
    db.run(&["UPDATE day1 SET n = 3; CREATE TABLE day3 PARTITION OF events DEFAULT; INSERT INTO events VALUES (3)"])
        .await;
    assert_eq!(row_events(&mut source, 2).await, ["u Struct{day=1,n=3}", "r Struct{day=3}"]);
    assert_eq!(tables(&source).marks(), []);

    source.stop().await.unwrap();
    let resources = PostgresConnector::default().external_resources(&db.props(&settings)).join(", ");
    assert!(resources.contains(&format!("\"{0}-roots\" and \"{0}-parts\"", db.name)), "{resources}");

    PostgresConnector::default().drop_external_resources(&db.props(&settings)).await.unwrap();
    assert_eq!(db.query_string("SELECT count(*) FROM pg_publication").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detached_partition_is_copied_as_a_new_table_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY, "CREATE TABLE day2 PARTITION OF events FOR VALUES IN (2)"]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&["ALTER TABLE events DETACH PARTITION day2", "INSERT INTO day2 VALUES (2, 7)"]).await;

    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut events = vec![];
    while events.is_empty() || db.query_string(MEMBERS).await != ":day2 parts:day1 roots:events" {
        assert!(Instant::now() < deadline, "{events:?} {}", db.query_string(MEMBERS).await);

        events.extend(format_events(&source.poll().await.unwrap()).into_iter().filter(|event| event != "s "));
        source.commit().await.unwrap();
    }

    assert_eq!(events, ["r Struct{day=2,n=7}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_of_another_owner_is_published_through_its_table_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let user = &db.name;
    db.run(&[&format!(
        "CREATE ROLE {user} LOGIN REPLICATION; GRANT CREATE ON DATABASE {user} TO {user}; \
         ALTER TABLE events OWNER TO {user}; ALTER TABLE day1 OWNER TO {user}"
    )])
    .await;

    let mut source = start(&db, &[VIA_ROOT, ("database.user", user)], &MemoryOffsets::default()).await;
    assert_eq!(db.query_string(MEMBERS).await, "parts:day1 roots:events");

    db.run(&[SECOND_DAY]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=0}"]);

    await_members(&db, &mut source, ":events").await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_that_was_briefly_unpublished_has_its_table_copied_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=0}"]);

    let alter = |action: &str| format!("ALTER PUBLICATION \"{}-parts\" {action} TABLE day2", db.name);
    db.run(&[&alter("DROP"), "DELETE FROM day2", &alter("ADD")]).await;

    assert_eq!(row_events(&mut source, 3).await, ["__copy_begin", "r Struct{day=1,n=0}", "__copy_end"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_of_a_table_waits_for_the_earlier_writers_of_a_new_partition_from_postgres_18() {
    let db = CdcDatabase::new(&[KEYED, FIRST_DAY]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY]).await;
    let writer = db.new_session();
    writer.run(&["BEGIN", "DELETE FROM day2"]).await;
    await_members(&db, &mut source, "parts:day1 parts:day2 roots:events").await;

    tables(&source).add_copy_request(CopyRequest::new("again", Some("public.events".to_owned())));
    await_without_rows(&mut source, async |it| has_problem(it, "its existing rows cannot be read: a transaction"))
        .await;

    writer.run(&["COMMIT"]).await;
    assert_eq!(row_events(&mut source, 3).await, ["__copy_begin", "r Struct{day=1,n=0}", "__copy_end"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn key_of_a_partition_alone_is_named_instead_of_repeating_copies_from_postgres_13() {
    let db = CdcDatabase::new(&[KEYLESS, "ALTER TABLE events REPLICA IDENTITY FULL"]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    db.run(&[SECOND_DAY, "ALTER TABLE day2 ADD PRIMARY KEY (day)"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["r Struct{day=2,n=0}"]);

    db.run(&["UPDATE events SET n = 1"]).await;
    assert_eq!(row_events(&mut source, 4).await[1..], ["__copy_begin", "r Struct{day=2,n=1}", "__copy_end"]);
    poll_until(&mut source, |it| tables(it).marks().is_empty() && has_problem(it, "public.day2")).await;

    db.run(&["UPDATE events SET n = 2"]).await;
    assert_eq!(row_events(&mut source, 1).await, ["u Struct{day=2,n=2}"]);
    await_checks(&db, &mut source).await;
    assert_eq!(tables(&source).marks()[0].1, Difference::ExtraRows);

    db.run(&[&tables(&source).status("public.events").unwrap().statement.unwrap()]).await;
    assert_eq!(row_events(&mut source, 3).await, ["__copy_begin", "r Struct{day=2,n=2}", "__copy_end"]);
    poll_until(&mut source, |it| tables(it).marks().is_empty() && !has_problem(it, "")).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_whose_key_lacks_that_of_its_table_marks_it_from_postgres_13() {
    let table = "CREATE TABLE events (day int NOT NULL, n int NOT NULL, UNIQUE (day, n)) PARTITION BY LIST (day); \
                 ALTER TABLE events REPLICA IDENTITY FULL";
    let db = CdcDatabase::new(&[table, FIRST_DAY, "ALTER TABLE day1 ADD PRIMARY KEY (day)"]).await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    // The event has only the new key, so a sink keeps the old row.
    db.run(&["UPDATE events SET n = 1"]).await;
    assert_eq!(row_events(&mut source, 4).await[1..], ["__copy_begin", "r Struct{day=1,n=1}", "__copy_end"]);

    poll_until(&mut source, |it| has_problem(it, "public.day1")).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publication_of_a_user_keeps_its_table_and_a_partial_old_row_marks_it_from_postgres_13() {
    let db = CdcDatabase::new(&[ORDERS, KEYLESS, FIRST_DAY, "ALTER TABLE day1 ADD PRIMARY KEY (day)"]).await;
    db.run(&[&format!(
        "ALTER TABLE events REPLICA IDENTITY FULL; \
         CREATE PUBLICATION {} FOR TABLE events, orders WITH (publish_via_partition_root)",
        db.name
    )])
    .await;
    let mut source = start(&db, &[VIA_ROOT], &MemoryOffsets::default()).await;

    for change in ["UPDATE events SET n = 1", "DELETE FROM events"] {
        db.run(&["ALTER TABLE day1 REPLICA IDENTITY DEFAULT", change]).await;

        let is_marked = |it: &Runner| tables(it).marks().iter().any(|mark| mark.1 == Difference::ExtraRows);
        poll_until(&mut source, is_marked).await;

        db.run(&["ALTER TABLE day1 REPLICA IDENTITY FULL"]).await;
        poll_until(&mut source, |it| tables(it).marks().is_empty() && !has_problem(it, "")).await;
    }

    assert_eq!(db.query_string(MEMBERS).await, ":events :orders");
    assert_eq!(severity_of(&source, "new partitions of public.events"), Some(Severity::Info));
    db.tear_down(source).await;
}
