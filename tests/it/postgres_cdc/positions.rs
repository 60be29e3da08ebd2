//! Tests what the source of a copy states after a restart: its runs and positions, and its doubts.

use std::collections::HashMap;
use std::time::Instant;

use connect_api::tables::TableReporter;
use connect_api::testing::MemoryOffsets;
use connect_api::{CopyRequest, SourceRecord};
use connect_change_events::{ChangeEvent, CopyMarker, Operation, Phase, Stamp};
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{CdcDatabase, ORDERS, Runner};
use crate::support::node::WAIT_TIMEOUT;

const POSITIONS: (&str, &str) = ("provide.positions", "true");
const ONE_ORDER: &str = "INSERT INTO orders VALUES (1, 'a')";
const PRICES: &str = "CREATE TABLE prices (id int PRIMARY KEY, price numeric); INSERT INTO prices VALUES (1, 1.5)";

/// A source whose sequences are checked for gaps.
struct StampedSource {
    db: CdcDatabase,
    source: Runner,
    offsets: MemoryOffsets,
    sequences: HashMap<(u64, String), u64>,
}

impl StampedSource {
    /// Starts a source, and commits its snapshot of this many events.
    async fn start(statements: &[&str], events: usize) -> StampedSource {
        let db = CdcDatabase::new(statements).await;
        let offsets = MemoryOffsets::default();
        let source = db.start_source(&db.copy_settings(&[POSITIONS]), &offsets).await;

        let mut started = StampedSource { db, source, offsets, sequences: HashMap::new() };
        assert!(started.read(events).await.iter().all(|(_, stamp)| stamp.phase == Phase::Snapshot));

        started.source.commit().await.unwrap();
        started
    }

    async fn crash(self) -> StampedSource {
        StampedSource { source: self.source.restart(PostgresConnectorTask::default()).await.unwrap(), ..self }
    }

    async fn reconfigure(self, settings: &[(&str, &str)]) -> StampedSource {
        let settings = self.db.copy_settings(&[settings, &[POSITIONS]].concat());
        let source = self.db.reconfigure(self.source, &settings, &self.offsets).await;

        StampedSource { source, ..self }
    }

    fn tables(&self) -> TableReporter {
        self.source.context().health().tables()
    }

    async fn read(&mut self, count: usize) -> Vec<(String, Stamp)> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut events = vec![];

        while events.len() < count {
            assert!(Instant::now() < deadline, "received only {events:?}");

            match self.source.poll().await {
                Ok(records) => events.extend(records.iter().filter_map(|record| self.check(record))),
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
        events
    }

    fn check(&mut self, record: &SourceRecord) -> Option<(String, Stamp)> {
        let event = ChangeEvent::read(record).unwrap()?;
        let stamp = Stamp::of(record).unwrap();

        let sequence = self.sequences.entry((stamp.run, event.table.to_string())).or_default();
        assert_eq!(stamp.sequence, *sequence);
        *sequence += 1;

        let kind = match (CopyMarker::of(record), stamp.phase) {
            (Some(_), Phase::Current) => "Marker".to_owned(),
            (None, _) if stamp.is_announcement() && event.operation == Operation::Define => "Announce".to_owned(),
            (_, Phase::Resumed(_)) => format!("resumed {:?}", event.operation),
            _ => format!("{:?}", event.operation),
        };
        Some((kind, stamp))
    }

    async fn expect(&mut self, expected: &[&str]) -> Vec<Stamp> {
        let (events, stamps): (Vec<String>, Vec<Stamp>) = self.read(expected.len()).await.into_iter().unzip();

        assert_eq!(events, expected);
        stamps
    }

    /// Expects a restart with two tables of one row, after which only `table` is copied again.
    async fn expect_copy_of(&mut self, table: &str, cause: &str) {
        self.expect(&["Announce", "Announce", "Define", "Define", "Marker", "Read", "Marker"]).await;

        let marks = self.tables().marks();
        assert!(matches!(&marks[..], [(name, _, message)] if name == table && message.contains(cause)), "{marks:?}");

        self.source.commit().await.unwrap();
        assert_eq!(self.tables().marks(), []);
    }

    async fn tear_down(self) {
        self.db.tear_down(self.source).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_repeats_positions_and_a_reconnect_keeps_its_run() {
    let keyless = "CREATE TABLE log (n int); ALTER TABLE log REPLICA IDENTITY FULL; INSERT INTO log VALUES (1)";
    let mut copy = StampedSource::start(&[keyless, "CREATE TABLE __connect_copy_1_rows (n int)"], 2).await;

    copy.db.run(&["INSERT INTO log VALUES (2), (2)"]).await;
    let first = copy.expect(&["Create", "Create"]).await;
    assert_eq!((first[0].phase, first[0].sequence), (Phase::Current, 2));

    let mut copy = copy.crash().await;
    let second = copy.expect(&["Announce", "resumed Create", "resumed Create", "Define"]).await;
    assert!(second[0].run > first[0].run);
    assert!(matches!(second[0].phase, Phase::Resumed(start) if start.is_before(&first[0].position.unwrap())));
    assert_eq!([second[1].position, second[2].position], [first[0].position, first[1].position]);

    let disconnect =
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE database = current_database()";
    copy.db.run(&[disconnect, "INSERT INTO log VALUES (3)"]).await;
    assert_eq!(copy.expect(&["Create"]).await[0].run, second[0].run);

    assert_eq!(copy.tables().marks(), []);
    assert_eq!(copy.tables().report().into_keys().collect::<Vec<_>>(), ["public.log"]);
    copy.tear_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn gap_starts_the_next_run() {
    let mut copy = StampedSource::start(&[ORDERS, ONE_ORDER], 2).await;
    let run = copy.sequences.keys().next().unwrap().0;

    copy.db.drop_slot().await;
    copy.tables().add_copy_request(CopyRequest::new("1", None));

    assert_eq!(copy.expect(&["Announce", "Define", "Marker"]).await[0].run, run + 1);
    copy.tear_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn locked_table_and_excluded_key_get_both_definitions() {
    let sums = "CREATE TABLE sums (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED)";
    let copy = StampedSource::start(&[ORDERS, ONE_ORDER, sums], 3).await;

    let migration = copy.db.new_session();
    migration.run(&["BEGIN", "LOCK TABLE sums"]).await;

    let mut copy = copy.reconfigure(&[("column.exclude.list", "public.orders.id")]).await;
    copy.expect(&["Announce", "Announce", "Define"]).await;

    migration.run(&["COMMIT"]).await;
    copy.expect(&["Define"]).await;
    copy.tear_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn changed_rule_copies_only_its_tables() {
    let salted = ("column.mask.hash.SHA-256.with.salt.pepper", "public.orders.note");
    let resalted = ("column.mask.hash.SHA-256.with.salt.pepper2", "public.orders.note");
    let mut copy = StampedSource::start(&[ORDERS, ONE_ORDER, PRICES], 4).await;

    for (settings, table, cause) in [
        (&[salted][..], "public.orders", "the column note"),
        (&[resalted], "public.orders", "the column note"),
        (&[resalted, ("decimal.handling.mode", "double")], "public.prices", "decimal.handling.mode"),
    ] {
        copy = copy.reconfigure(settings).await;
        copy.expect_copy_of(table, cause).await;

        // This stores an offset without the finished copy.
        assert!(copy.source.poll().await.unwrap().is_empty());
        copy.source.commit().await.unwrap();
    }

    assert!(!format!("{:?}", copy.tables().memos().await).contains("pepper"));
    copy.tear_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_memo_is_doubt_but_one_without_rules_is_not() {
    let copy = StampedSource::start(&[ORDERS, ONE_ORDER, PRICES], 4).await;

    let memos = copy.tables().memos().await.unwrap();
    let (without_rules, _) = memos["public.prices"].split_once(r#","rules""#).unwrap();
    copy.tables().set_memo("public.prices", Some(format!("{without_rules}}}")));
    copy.tables().set_memo("public.orders", Some("{".to_owned()));

    let mut copy = copy.crash().await;
    copy.expect_copy_of("public.orders", "is lost").await;

    copy.tables().set_memo("public.prices", None);
    copy.tables().set_memo("public.orders", None);

    let mut copy = copy.crash().await;
    copy.read(4).await;
    assert_eq!(copy.tables().marks().len(), 2);
    copy.tear_down().await;
}
