//! Tests that a source with only its required settings harms neither the database nor the data.

use connect_api::tables::TableState;
use connect_api::testing::MemoryOffsets;
use connect_api::{Connector, Severity};
use connect_postgres_cdc::connector::{PostgresConnector, PostgresConnectorTask};

use super::copies::{is_streaming, marked_tables, poll_until, tables};
use super::own_publication::await_state;
use super::rules::severity_of;
use super::{ALL_TABLES, CdcDatabase, ORDERS, Runner, await_failure, events, format_events, next_events};
use crate::support::node::WAIT_TIMEOUT;

const VISITS: &str = "CREATE TABLE visits (n int)";
const ONLY_ORDERS: (&str, &str) = ("table.include.list", "public.orders");
const MEMBERS: &str = "\
    SELECT string_agg(replace(pubname, 'dbz_publication', '') || ':' || tablename, ' ' ORDER BY tablename) \
    FROM pg_publication_tables";

/// The body is stored outside of its row, so an update of the views omits it.
const PAGES: &str = "\
    CREATE TABLE pages (id int PRIMARY KEY, views int, body text); ALTER TABLE pages ALTER body SET STORAGE EXTERNAL; \
    INSERT INTO pages VALUES (1, 0, repeat('a', 9000))";
const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Like [`next_events`], but commits, which a backfill needs.
pub(super) async fn next_committed(source: &mut Runner, count: usize) -> Vec<String> {
    let (mut records, deadline) = (vec![], std::time::Instant::now() + WAIT_TIMEOUT);

    while records.len() < count {
        assert!(std::time::Instant::now() < deadline, "{:?} {:#?}", format_events(&records), tables(source).report());
        records.extend(source.poll().await.unwrap());
        source.commit().await.unwrap();
    }
    format_events(&records)
}

async fn streaming_source(db: &CdcDatabase, settings: &[(&str, &str)], offsets: &MemoryOffsets) -> Runner {
    let mut source = db.start_source(settings, offsets).await;

    poll_until(&mut source, is_streaming).await;
    source
}

async fn await_members(db: &CdcDatabase, source: &mut Runner, expected: &str) {
    let deadline = std::time::Instant::now() + WAIT_TIMEOUT;

    while db.query_string(MEMBERS).await != expected {
        assert!(std::time::Instant::now() < deadline, "{}", db.query_string(MEMBERS).await);
        source.poll().await.unwrap();
        source.commit().await.unwrap();
    }
}

fn page(views: u32, body: &str) -> String {
    format!("u Struct{{id=1,views={views},body={body}}}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_without_a_key_accepts_updates_and_sends_its_inserts() {
    let db = CdcDatabase::new(&[ORDERS, VISITS, "INSERT INTO visits VALUES (1)"]).await;
    let mut source = db.start_source(&[], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{n=1}"]);

    poll_until(&mut source, |it| severity_of(it, "only inserts") == Some(Severity::Info)).await;
    await_state(&mut source, "public.visits", TableState::Streaming).await;
    assert_eq!(tables(&source).status("public.visits").unwrap().problem, None);

    // The server counts the changes of a session at the latest when it ends.
    db.new_session().run(&["UPDATE visits SET n = 2; DELETE FROM visits; INSERT INTO visits VALUES (3)"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{n=3}"]);
    poll_until(&mut source, |it| tables(it).status("public.visits").unwrap().problem.is_some()).await;
    assert!(marked_tables(&source).contains("visits"), "a crash of the server would end the problem");

    db.run(&[&tables(&source).status("public.visits").unwrap().statement.unwrap()]).await;
    await_members(&db, &mut source, ":orders :visits").await;
    assert!(marked_tables(&source).contains("visits"));

    db.run(&["UPDATE visits SET n = 4"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["u Struct{n=4}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_that_loses_its_key_accepts_updates_again() {
    let db = CdcDatabase::new(&[ORDERS, VISITS]).await;
    let mut source = streaming_source(&db, &[ONLY_ORDERS], &MemoryOffsets::default()).await;

    db.run(&["UPDATE visits SET n = 1; ALTER TABLE orders DROP CONSTRAINT orders_pkey"]).await;
    await_members(&db, &mut source, "-inserts:orders").await;

    db.run(&["UPDATE orders SET note = 'b'; INSERT INTO orders VALUES (1, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 1..=1));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_publication_gets_later_tables_also_without_snapshots() {
    let db = CdcDatabase::new(&[]).await;
    let offsets = MemoryOffsets::default();
    let mut source = streaming_source(&db, &[("snapshot.mode", "no_data")], &offsets).await;

    db.run(&[VISITS, "INSERT INTO visits VALUES (0); UPDATE visits SET n = 1"]).await;
    assert_eq!(next_committed(&mut source, 1).await, ["r Struct{n=1}"]);
    await_state(&mut source, "public.visits", TableState::Streaming).await;

    db.run(&[ORDERS, "INSERT INTO orders VALUES (1, 'a')"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_committed(&mut source, 1).await, events("r", 1..=1));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partition_without_an_identity_accepts_updates_from_postgres_13() {
    let db = CdcDatabase::new(&[]).await;
    db.run(&["CREATE TABLE logs (n int) PARTITION BY LIST (n); ALTER TABLE logs REPLICA IDENTITY FULL"]).await;
    let mut source = streaming_source(&db, &[], &MemoryOffsets::default()).await;

    db.run(&["CREATE TABLE part PARTITION OF logs DEFAULT; INSERT INTO logs VALUES (0); UPDATE logs SET n = 1"]).await;
    assert_eq!(next_committed(&mut source, 1).await, ["r Struct{n=1}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connector_keeps_its_publication_of_all_tables() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = streaming_source(&db, &[ALL_TABLES], &offsets).await;
    db.run(&["INSERT INTO orders VALUES (1, 'a')"]).await;
    next_committed(&mut source, 1).await;

    db.run(&[VISITS, "INSERT INTO visits VALUES (1)"]).await;
    let mut source = db.reconfigure(source, &[], &offsets).await;

    assert_eq!(next_events(&mut source, 1).await, ["c Struct{n=1}"]);
    assert_eq!(db.query_string("SELECT string_agg(puballtables::text, ' ') FROM pg_publication").await, "true");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_of_another_owner_shows_in_the_health() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[&format!("CREATE ROLE {0} LOGIN REPLICATION; GRANT CREATE ON DATABASE {0} TO {0}", db.name)]).await;

    let mut source = db.start_source(&[("database.user", &db.name)], &MemoryOffsets::default()).await;
    await_state(&mut source, "public.orders", TableState::NotCaptured).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_table_is_read_once() {
    for mode in [&[][..], &[ALL_TABLES]] {
        let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 'a')"]).await;
        db.run(&["CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (7)"]).await;
        let offsets = MemoryOffsets::default();
        let mut source = streaming_source(&db, &[mode, &[ONLY_ORDERS]].concat(), &offsets).await;

        db.run(&["INSERT INTO orders VALUES (2, 'a')"]).await;
        next_committed(&mut source, 1).await;

        let mut source = db.reconfigure(source, mode, &offsets).await;
        assert_eq!(next_committed(&mut source, 1).await, ["r Struct{id=7}"]);
        await_state(&mut source, "public.users", TableState::Streaming).await;
        poll_until(&mut source, |it| marked_tables(it).is_empty()).await;

        // Neither a rewritten table nor a renamed one is sent again, because it may be an outbox.
        db.run(&["ALTER TABLE orders RENAME note TO text; ALTER TABLE users RENAME TO staff"]).await;
        poll_until(&mut source, |it| marked_tables(it).len() == 3).await;

        for (table, _, message) in tables(&source).marks() {
            assert!(!message.contains("automatic"), "{table}: {message}");
        }
        db.run(&["INSERT INTO staff VALUES (8)"]).await;
        assert_eq!(next_committed(&mut source, 1).await, ["c Struct{id=8}"]);
        db.tear_down(source).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_with_null_in_their_unique_index_have_no_key() {
    let db = CdcDatabase::new(&["CREATE TABLE one (a int UNIQUE); INSERT INTO one VALUES (1), (NULL)"]).await;
    let obeys = ("message.key.skip.nullable.indexes", "false");

    for (settings, expected) in [(&[][..], "null"), (&[obeys], "Struct{}")] {
        let settings = [settings, &[("snapshot.mode", "initial_only")]].concat();
        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
        let records = source.poll_until(|records| records.len() >= 2).await.unwrap();

        assert_eq!(Vec::from_iter(records.iter().map(|it| it.key.value.to_string())), ["Struct{a=1}", expected]);
        source.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_has_its_large_value_but_never_a_later_one() {
    let db = CdcDatabase::new(&[PAGES]).await;
    let mut source = streaming_source(&db, &[], &MemoryOffsets::default()).await;
    let [a, b] = ["a", "b"].map(|letter| letter.repeat(9000));

    db.run(&["UPDATE pages SET views = 1"]).await;
    assert_eq!(next_committed(&mut source, 1).await, [page(1, &a)]);

    db.run(&["BEGIN; SAVEPOINT nested; UPDATE pages SET views = 2; COMMIT"]).await;
    assert_eq!(next_committed(&mut source, 1).await, [page(2, &a)]);

    db.run(&["UPDATE pages SET views = 3"]).await;
    db.run(&["UPDATE pages SET views = 4, body = repeat('b', 9000)"]).await;
    db.run(&["UPDATE pages SET views = 5"]).await;
    assert_eq!(next_committed(&mut source, 3).await, [page(3, PLACEHOLDER), page(4, &b), page(5, &b)]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_table_delays_the_stream_only_briefly() {
    let db = CdcDatabase::new(&[PAGES, ORDERS]).await;
    let mut source = streaming_source(&db, &[], &MemoryOffsets::default()).await;

    db.run(&["UPDATE pages SET views = 1; INSERT INTO orders VALUES (1, 'a')"]).await;
    db.run(&["BEGIN", "LOCK TABLE pages"]).await;
    assert_eq!(next_events(&mut source, 2).await, [page(1, PLACEHOLDER), "c Struct{id=1,note=a}".to_owned()]);

    db.run(&["COMMIT"]).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_that_its_format_would_lose_fails_unless_a_setting_accepts_that() {
    for (column, value, setting, accepting) in [
        ("interval", "1 month", "interval.handling.mode", "numeric"),
        ("tsquery", "word", "include.unknown.datatypes", "false"),
    ] {
        let db = CdcDatabase::new(&[&format!("CREATE TABLE t (id int PRIMARY KEY, v {column})")]).await;
        db.run(&[&format!("INSERT INTO t VALUES (1, '{value}')")]).await;
        let snapshot = ("snapshot.mode", "initial_only");

        assert_eq!(db.verdicts(&[snapshot], false).await, [format!("Warning {setting}")]);
        let error = await_failure(db.start_source(&[snapshot], &MemoryOffsets::default()).await).await;
        assert!(error.contains(setting), "{error}");

        let settings = [snapshot, (setting, accepting)];
        assert_eq!(db.problems(&settings).await, []);

        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
        next_events(&mut source, 1).await;
        source.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connector_with_offsets_omits_only_the_types_that_it_has_always_omitted() {
    let db = CdcDatabase::new(&["CREATE TABLE t (id int PRIMARY KEY, v tsquery)"]).await;
    let offsets = MemoryOffsets::default();
    let mut source = streaming_source(&db, &[("include.unknown.datatypes", "false")], &offsets).await;
    db.run(&["INSERT INTO t VALUES (1, 'word')"]).await;
    next_committed(&mut source, 1).await;

    let mut source = db.reconfigure(source, &[], &offsets).await;
    db.run(&["INSERT INTO t VALUES (2, 'word')"]).await;
    assert_eq!(next_committed(&mut source, 1).await, ["c Struct{id=2}"]);

    db.run(&["ALTER TABLE t ADD q txid_snapshot; INSERT INTO t VALUES (3, 'word', '1:1:')"]).await;
    let source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert!(await_failure(source).await.contains("column q"));
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_publication_is_dropped_with_the_last_slot_that_may_read_it() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE log (line text)"]).await;
    let settings = [("publication.name", "shared")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;
    source.stop().await.unwrap();

    let other = "current_database() || '_other'";
    for (statement, remaining) in [
        (format!("SELECT pg_create_logical_replication_slot({other}, 'pgoutput')"), "2"),
        (format!("SELECT pg_drop_replication_slot({other})"), "0"),
    ] {
        db.run(&[&statement]).await;
        PostgresConnector::default().drop_external_resources(&db.props(&settings)).await.unwrap();

        assert_eq!(db.query_string("SELECT count(*) FROM pg_publication").await, remaining);
    }
}
