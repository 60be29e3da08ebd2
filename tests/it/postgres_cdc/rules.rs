//! Tests that exclusions and masks hide their columns, or are named.

use connect_api::tables::TableState;
use connect_api::testing::MemoryOffsets;
use connect_api::{Severity, SourceRecord};
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::copies::{is_streaming, marked_tables, poll_until};
use super::defaults::next_committed;
use super::own_publication::{MEMBERS, await_state};
use super::{ALL_TABLES, CdcDatabase, ORDERS, Runner, format_events, next_events};

const PEOPLE: &str = "\
    CREATE TABLE people (id int PRIMARY KEY, ssn text, pin text, age int); \
    INSERT INTO people VALUES (1, 'private', 'private', 30)";
const PARTITIONED_PEOPLE: &str = "\
    CREATE TABLE people (id int PRIMARY KEY, ssn text) PARTITION BY LIST (id); \
    CREATE TABLE part PARTITION OF people DEFAULT";
const VIA_ROOT: (&str, &str) = ("publish.via.partition.root", "true");
const EXCLUDE_SSN: (&str, &str) = ("column.exclude.list", "public.people.ssn");
const MASK: &str = "column.mask.with.3.chars";

pub(super) fn severity_of(source: &Runner, text: &str) -> Option<Severity> {
    let conditions = source.context().health().report().conditions;

    conditions.iter().find(|(condition, _)| condition.message.contains(text)).map(|(condition, _)| condition.severity)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_follow_renames_until_they_are_removed() {
    let db = CdcDatabase::new(&[PEOPLE]).await;
    let offsets = MemoryOffsets::default();
    let mask = (MASK, "public.people.pin");
    let mut source = db.start_source(&[EXCLUDE_SSN, mask], &offsets).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["ALTER TABLE people RENAME ssn TO a; UPDATE people SET age = 31"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["u Struct{id=1,pin=***,age=31}"]);
    source.commit().await.unwrap();

    db.run(&[
        "ALTER TABLE people RENAME a TO b; ALTER TABLE people RENAME pin TO c; ALTER TABLE people RENAME TO brief",
        "UPDATE brief SET age = 32",
        "ALTER TABLE brief RENAME b TO tax; ALTER TABLE brief RENAME c TO code; ALTER TABLE brief RENAME TO staff",
    ])
    .await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_events(&mut source, 1).await, ["u Struct{id=1,c=***,age=32}"]);
    assert_eq!(severity_of(&source, "still applies to public.staff.tax"), Some(Severity::Info));

    let always = ("snapshot.mode", "always");
    let mut source = db.reconfigure(source, &[EXCLUDE_SSN, mask, always], &offsets).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=1,code=***,age=32}"]);

    let mut source = db.reconfigure(source, &[mask, always], &offsets).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=1,tax=private,code=***,age=32}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_without_an_effect_is_named_by_the_test_and_the_task() {
    let db = CdcDatabase::new(&[PEOPLE]).await;
    assert_eq!(db.problems(&[EXCLUDE_SSN, (MASK, "public.people.pin")]).await, []);

    for (rule, text, severity) in [
        (("column.exclude.list", "public.later.ssn"), "later", Severity::Info),
        (("table.whitelist", "public.people"), "not a setting", Severity::Info),
        (("schema.exclude.list", "pubic"), "excludes no table", Severity::Info),
        ((MASK, "public.people.age"), "not strings", Severity::Warning),
        ((MASK, "public.people.(age|pin)"), "not strings", Severity::Info),
        ((MASK, "public.people.id"), "record keys", Severity::Warning),
        (("snapshot.max.threads", ""), "is empty", Severity::Info),
    ] {
        let settings = db.copy_settings(&[rule, ("snapshot.mode", "initial_only")]);

        let found = db.problems(&settings).await;
        assert!(found.len() == 1 && found[0].message.contains(text), "{rule:?}: {found:#?}");

        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
        next_events(&mut source, 1).await;
        assert_eq!(severity_of(&source, text), Some(severity), "{rule:?}");
        source.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mask_that_cannot_hide_the_column_that_it_names_fails_the_test() {
    let db = CdcDatabase::new(&[PEOPLE, "CREATE TABLE staff (name text PRIMARY KEY, pin int)"]).await;

    for list in ["public.people.age", r".*\.pin", "public.staff.name"] {
        let settings = [(MASK, list), ("snapshot.mode", "initial_only")];

        assert_eq!(db.verdicts(&settings, false).await, [format!("Failed {MASK}")], "{list}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistyped_rule_fails_the_test_and_holds_back_its_table() {
    let db = CdcDatabase::new(&[PEOPLE, "CREATE TABLE zones (id int PRIMARY KEY); INSERT INTO zones VALUES (7)"]).await;

    for rule in [
        ("column.exclude.list", "people.ssn"),
        (MASK, "public.people.ssn,public.people.pni"),
        ("table.exclude.list", "people"),
    ] {
        let settings = [rule, ("snapshot.mode", "initial_only")];
        assert_eq!(db.verdicts(&settings, false).await, [format!("Failed {}", rule.0)]);
        assert_eq!(db.verdicts(&settings, true).await, [format!("Warning {}", rule.0)]);

        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
        assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=7}"]);
        assert_eq!(severity_of(&source, "public.people is held back"), Some(Severity::Warning), "{rule:?}");
        source.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_table_is_held_back_until_its_rule_matches_and_stays_when_the_column_goes() {
    for mode in [&[][..], &[ALL_TABLES]] {
        let db = CdcDatabase::new(&[ORDERS]).await;
        let mut source = db.start_source(&[mode, &[EXCLUDE_SSN]].concat(), &MemoryOffsets::default()).await;
        poll_until(&mut source, is_streaming).await;

        db.run(&["CREATE TABLE people (id int PRIMARY KEY, snn text); INSERT INTO people VALUES (1, 'private')"]).await;
        db.run(&["INSERT INTO orders VALUES (1, 'a')"]).await;
        assert_eq!(next_committed(&mut source, 1).await, ["c Struct{id=1,note=a}"]);
        await_state(&mut source, "public.people", TableState::NotCaptured).await;

        db.run(&["ALTER TABLE people RENAME snn TO ssn"]).await;
        assert_eq!(next_committed(&mut source, 1).await, ["r Struct{id=1}"]);
        await_state(&mut source, "public.people", TableState::Streaming).await;

        db.run(&["ALTER TABLE people DROP ssn; INSERT INTO people VALUES (2)"]).await;
        let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
        assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=2}"]);
        db.tear_down(source).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wildcard_keeps_a_renamed_column_hidden_with_a_note() {
    let db = CdcDatabase::new(&[ORDERS, "ALTER TABLE orders ADD price_new int"]).await;
    let mut source = db.start_source(&[("column.exclude.list", ".*_new")], &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["ALTER TABLE orders RENAME price_new TO price"]).await;
    let note = "still applies to public.orders.price";
    poll_until(&mut source, |it| severity_of(it, note) == Some(Severity::Info)).await;
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_names_a_column_that_is_excluded_later_and_withholds_a_renamed_table() {
    let db = CdcDatabase::new(&[PEOPLE, ORDERS]).await;
    let offsets = MemoryOffsets::default();
    let exclude_orders = ("table.exclude.list", "public.orders");
    let mut source = db.start_source(&db.copy_settings(&[exclude_orders]), &offsets).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["ALTER TABLE orders RENAME TO sales"]).await;
    let mut source = db.reconfigure(source, &db.copy_settings(&[exclude_orders, EXCLUDE_SSN]), &offsets).await;

    await_state(&mut source, "public.sales", TableState::NotCaptured).await;
    assert_eq!(Vec::from_iter(marked_tables(&source)), ["people.ssn"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_with_topics_of_their_own_have_the_rules_of_their_table_from_postgres_13() {
    let db = CdcDatabase::new(&[PARTITIONED_PEOPLE, "INSERT INTO people VALUES (1, 'private')"]).await;
    assert_eq!(db.problems(&[EXCLUDE_SSN]).await, []);

    let mut source = db.start_source(&[EXCLUDE_SSN], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=1}"]);

    db.run(&["CREATE TABLE middle PARTITION OF people FOR VALUES IN (2) PARTITION BY LIST (id); \
              CREATE TABLE leaf PARTITION OF middle DEFAULT; INSERT INTO people VALUES (2, 'private')"])
        .await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=2}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detached_partition_keeps_the_rules_of_its_table_from_postgres_13() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[PARTITIONED_PEOPLE]).await;
    let mut source = db.start_source(&[EXCLUDE_SSN, VIA_ROOT], &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["ALTER TABLE people DETACH PARTITION part", "INSERT INTO part VALUES (1, 'private')"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=1}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn excluding_a_partitioned_table_does_not_publish_its_partitions_from_postgres_13() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[PARTITIONED_PEOPLE]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&db.copy_settings(&[VIA_ROOT]), &offsets).await;
    poll_until(&mut source, is_streaming).await;

    let settings = db.copy_settings(&[VIA_ROOT, ("table.exclude.list", "public.people")]);
    let mut source = db.reconfigure(source, &settings, &offsets).await;
    poll_until(&mut source, is_streaming).await;

    assert_eq!(db.query_string(MEMBERS).await, "orders part people");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_that_is_generated_from_a_hidden_one_is_omitted_from_postgres_18() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    db.run(&[PEOPLE, "ALTER TABLE people ADD digits text GENERATED ALWAYS AS (lower(ssn)) STORED"]).await;
    assert_eq!(db.problems(&db.copy_settings(&[EXCLUDE_SSN, (MASK, "public.people.digits")])).await, []);

    let settings = db.copy_settings(&[EXCLUDE_SSN]);
    assert!(db.problems(&settings).await[0].message.contains("public.people.digits"));

    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    assert_eq!(next_row(&mut source, 'r').await, "r Struct{id=1,pin=private,age=30}");
    poll_until(&mut source, is_streaming).await;
    assert_eq!(severity_of(&source, "public.people.digits"), Some(Severity::Info));

    db.run(&["ALTER TABLE people ADD size int GENERATED ALWAYS AS (length(ssn)) STORED; UPDATE people SET age = 31"])
        .await;
    assert_eq!(next_row(&mut source, 'u').await, "u Struct{id=1,pin=private,age=31}");
    db.tear_down(source).await;
}

/// Returns the next event with this operation, skipping the definitions of a copy.
async fn next_row(source: &mut Runner, operation: char) -> String {
    let find = |records: &[SourceRecord]| format_events(records).into_iter().find(|it| it.starts_with(operation));

    find(&source.poll_until(|records| find(records).is_some()).await.unwrap()).unwrap()
}
