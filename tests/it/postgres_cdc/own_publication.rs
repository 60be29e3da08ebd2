//! Tests which tables a copy adds to its publication, and which it removes.

use connect_api::Severity;
use connect_api::tables::TableState;
use connect_api::testing::MemoryOffsets;

use super::copies::{is_streaming, poll_until, tables};
use super::rules::severity_of;
use super::shapes::SHAPES;
use super::{ALL_TABLES, CdcDatabase, ORDERS, Runner};

const USERS: &str = "CREATE TABLE users (id int PRIMARY KEY)";
pub(super) const MEMBERS: &str = "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables";

pub(super) async fn await_state(source: &mut Runner, table: &str, state: TableState) {
    poll_until(source, |it| tables(it).status(table).is_some_and(|status| status.state == state)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deselected_table_is_unpublished_unless_another_slot_may_read_it() {
    let db = CdcDatabase::new(&[ORDERS, USERS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&db.copy_settings(&SHAPES), &offsets).await;
    poll_until(&mut source, is_streaming).await;

    let only_orders = db.copy_settings(&[SHAPES[0], SHAPES[1], ("table.include.list", "public.orders")]);
    for (call, expected) in [
        (format!("pg_create_logical_replication_slot('{}_2', 'pgoutput')", db.name), "orders users"),
        (format!("pg_drop_replication_slot('{}_2')", db.name), "orders"),
    ] {
        db.run(&[&format!("SELECT {call}")]).await;
        source = db.reconfigure(source, &only_orders, &offsets).await;
        poll_until(&mut source, is_streaming).await;

        assert_eq!(db.query_string(MEMBERS).await, expected);
    }
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_without_permissions_keeps_a_deselected_table_and_does_not_publish_a_removed_one() {
    let db = CdcDatabase::new(&[ORDERS, USERS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&db.copy_settings(&[]), &offsets).await;
    poll_until(&mut source, is_streaming).await;

    source = db.reconfigure(source, &db.copy_settings(&[("table.include.list", "public.orders")]), &offsets).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&[&format!("ALTER PUBLICATION {} DROP TABLE orders", db.name)]).await;
    await_state(&mut source, "public.orders", TableState::NotCaptured).await;
    assert_eq!(db.query_string(MEMBERS).await, "users");

    let statement = tables(&source).status("public.orders").unwrap().statement.unwrap();
    db.run(&["ALTER TABLE users DROP CONSTRAINT users_pkey", &statement]).await;
    await_state(&mut source, "public.orders", TableState::Streaming).await;

    assert_eq!(db.query_string(MEMBERS).await, "orders");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publication_of_a_user_keeps_unselected_tables() {
    let db = CdcDatabase::new(&[ORDERS, USERS]).await;
    db.run(&[&format!("CREATE PUBLICATION {} FOR TABLE users", db.name)]).await;

    let settings = db.copy_settings(&[SHAPES[0], SHAPES[1], ("table.include.list", "public.orders")]);
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    assert_eq!(db.query_string(MEMBERS).await, "orders users");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_table_is_published_again_while_a_migration_drops_another() {
    let db = CdcDatabase::new(&[ORDERS, USERS]).await;
    let mut source = db.start_source(&db.copy_settings(&SHAPES), &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&[&format!("ALTER PUBLICATION {} DROP TABLE orders", db.name)]).await;
    let migration = db.new_session();
    migration.run(&["BEGIN", "DROP TABLE users"]).await;
    await_state(&mut source, "public.orders", TableState::Pending).await;

    migration.run(&["COMMIT"]).await;
    await_state(&mut source, "public.orders", TableState::Streaming).await;

    assert_eq!(db.query_string(MEMBERS).await, "orders");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_columns_never_block_the_application_from_postgres_18() {
    let db = CdcDatabase::new(&[]).await;
    db.run(&["CREATE TABLE whole (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id) STORED); \
              CREATE TABLE keyed (id int, n int GENERATED ALWAYS AS (id) STORED PRIMARY KEY); \
              CREATE TABLE computed (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id) VIRTUAL); \
              CREATE TABLE safe (LIKE computed INCLUDING ALL); \
              ALTER TABLE whole REPLICA IDENTITY FULL; ALTER TABLE computed REPLICA IDENTITY FULL"])
        .await;
    let writes = ["DELETE FROM whole; DELETE FROM keyed; DELETE FROM computed; DELETE FROM safe"];
    assert_eq!(db.verdicts(&[ALL_TABLES], false).await, ["Warning publication.name"; 3]);
    assert_eq!(db.verdicts(&db.copy_settings(&[]), false).await, ["Warning publication.name"]);

    let settings = db.copy_settings(&[("replica.identity.autoset.values", "public.safe:FULL")]);
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    await_state(&mut source, "public.computed", TableState::NotCaptured).await;
    assert_eq!(db.query_string(MEMBERS).await, "keyed safe whole");
    db.run(&writes).await;

    db.run(&[&format!("ALTER PUBLICATION {} SET (publish_generated_columns = none)", db.name)]).await;
    await_state(&mut source, "public.whole", TableState::NotCaptured).await;
    db.run(&writes).await;

    db.run(&[&tables(&source).status("public.whole").unwrap().statement.unwrap()]).await;
    await_state(&mut source, "public.whole", TableState::Streaming).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_identity_is_not_set_against_another_publication_from_postgres_18() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[USERS, "CREATE TABLE sums (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id) STORED)"]).await;
    db.run(&["CREATE PUBLICATION other FOR TABLE sums, users (id)"]).await;

    let settings = db.copy_settings(&[("replica.identity.autoset.values", "public.*:FULL")]);
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["DELETE FROM sums; DELETE FROM users"]).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_does_not_lose_its_column_list_from_postgres_15() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[USERS, "ALTER TABLE users REPLICA IDENTITY FULL"]).await;
    let mut source = db.start_source(&db.copy_settings(&[]), &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&[&format!("ALTER PUBLICATION {} SET TABLE orders, users (id)", db.name)]).await;
    poll_until(&mut source, |it| severity_of(it, "does not cover") == Some(Severity::Info)).await;
    assert_eq!(db.query_string(MEMBERS).await, "orders users");

    db.run(&[&format!("ALTER PUBLICATION {} DROP TABLE users", db.name)]).await;
    await_state(&mut source, "public.users", TableState::NotCaptured).await;
    db.tear_down(source).await;
}
