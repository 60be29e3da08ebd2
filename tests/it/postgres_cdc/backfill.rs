//! Tests that snapshots resume, and that tables are copied again while their changes are streamed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use connect_api::tables::{Difference, MarkCause, TableReporter, TableState};
use connect_api::testing::MemoryOffsets;
use connect_api::{CopyRequest, SourceRecord, Value};
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{CdcDatabase, ORDERS, Runner, format_events, next_events, partition};
use crate::support::node::WAIT_TIMEOUT;
use crate::support::postgres::postgres;

/// Each row has a page of its own, so that there are eight ranges.
const MANY_PAGES: &str = "\
    CREATE TABLE orders (id bigint PRIMARY KEY, note text) WITH (fillfactor = 10); \
    INSERT INTO orders SELECT n, repeat('a', 500) FROM generate_series(1, 1000) n";
const TWO_ROWS: &str = "INSERT INTO orders VALUES (1, 'a'), (2, 'a')";
const MARKERS: (&str, &str) = ("provide.table.definitions", "true");
const AUTOMATIC: (&str, &str) = ("snapshot.automatic", "true");

/// A task, and all records that it has returned.
struct Capture {
    db: CdcDatabase,
    source: Runner,
    offsets: MemoryOffsets,
    records: Vec<SourceRecord>,
}

impl Capture {
    async fn start(statements: &[&str], settings: &[(&str, &str)]) -> Capture {
        let db = CdcDatabase::new(statements).await;
        let offsets = MemoryOffsets::default();
        let source = db.start_source(settings, &offsets).await;

        Capture { db, source, offsets, records: vec![] }
    }

    async fn restart(self) -> Capture {
        Capture { source: self.source.restart(PostgresConnectorTask::default()).await.unwrap(), ..self }
    }

    fn tables(&self) -> TableReporter {
        self.source.context().health().tables()
    }

    fn request_orders(&self) {
        self.tables().add_copy_request(CopyRequest::new("1", Some("public.orders".to_owned())));
    }

    async fn poll_until(&mut self, is_done: impl Fn(&Capture) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;

        while !is_done(self) {
            assert!(Instant::now() < deadline, "{:?} {:?}", self.tables().report(), self.offsets.get(&partition()));
            self.records.extend(self.source.poll().await.unwrap());
            self.source.commit().await.unwrap();
        }
    }

    /// Polls until there are this many read events, and no work is left.
    async fn finish(&mut self, reads: usize) {
        let is_idle =
            |it: &Capture| it.offsets.get(&partition()).is_some_and(|offset| offset.get("backfill_progress").is_none());

        self.poll_until(|it| is_idle(it) && it.reads() >= reads).await;
    }

    fn reads(&self) -> usize {
        let is_read = |record: &&SourceRecord| match &record.value.value {
            Value::Struct(event) => event.get("op").and_then(Value::as_str) == Some("r"),
            _ => false,
        };

        self.records.iter().filter(is_read).count()
    }

    /// Formats the events. A marker appears as its header, and other definitions are omitted.
    fn events(&self) -> Vec<String> {
        let describe = |(record, event): (&SourceRecord, String)| {
            let marker = record.headers.iter().find(|header| header.key.starts_with("__copy"));
            marker.map_or(event, |header| header.key.to_string())
        };

        let events = self.records.iter().zip(format_events(&self.records)).map(describe);
        events.filter(|event| event != "s " && event != "-").collect()
    }

    /// Applies the events as a sink does, and compares the result with the table.
    async fn assert_equal(self) {
        let mut rows = BTreeMap::new();
        let mut written = BTreeSet::new();

        for event in self.events() {
            let id: i64 = event.split(['=', ',', '}']).nth(1).map_or(0, |id| id.parse().unwrap());

            match event.as_str() {
                "__copy_begin" => written.clear(),
                "__copy_end" => rows.retain(|id, _| written.contains(id)),
                _ if event.starts_with('d') => {
                    rows.remove(&id);
                }
                _ => {
                    written.insert(id);
                    rows.insert(id, event[2..].to_owned());
                }
            }
        }

        let query = "SELECT string_agg(format('Struct{id=%s,note=%s}', id, note), '' ORDER BY id) FROM orders";
        assert!(rows.into_values().collect::<String>() == self.db.query_string(query).await, "the copy differs");
        assert_eq!(self.tables().marks(), []);
        self.db.tear_down(self.source).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_snapshot_resumes_at_its_page() {
    let mut capture = Capture::start(&[MANY_PAGES], &[("snapshot.max.threads", "2"), ("max.batch.size", "50")]).await;
    capture.poll_until(|it| it.reads() > 0).await;
    capture.db.run(&["UPDATE orders SET note = 'b' WHERE id % 9 = 0", "DELETE FROM orders WHERE id < 5"]).await;

    capture.poll_until(|it| it.reads() >= 900).await;
    assert!(capture.events().iter().all(|event| event.ends_with("a}")), "all sessions have one snapshot");
    let readers = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'COPY%'";
    assert_eq!(capture.db.query_string(readers).await, "2");

    let mut capture = capture.restart().await;
    capture.finish(1000).await;

    assert!(capture.reads() < 1020, "{}", capture.reads());
    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_partition_is_repaired_automatically() {
    let partitions = "CREATE TABLE \"a'1\" PARTITION OF orders FOR VALUES IN (1); \
                      CREATE TABLE b PARTITION OF orders DEFAULT";
    let statements = [&format!("{ORDERS} PARTITION BY LIST (id)"), partitions, TWO_ROWS];
    let mut capture = Capture::start(&statements, &[MARKERS, AUTOMATIC, ("publish.via.partition.root", "true")]).await;
    capture.finish(2).await;

    capture.db.run(&["DROP TABLE b"]).await;
    capture.finish(3).await;

    assert_eq!(capture.events()[2..], ["__copy_begin", "r Struct{id=1,note=a}", "__copy_end"]);
    assert_eq!(capture.tables().status("public.orders").unwrap().state, TableState::Streaming);
    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_reads_present_keys_and_deletes_absent_ones() {
    let mut capture = Capture::start(
        &[
            "CREATE TABLE orders (a int, b text, c int NOT NULL, PRIMARY KEY (b, a))",
            "INSERT INTO orders VALUES (1, 'x''', 5)",
        ],
        &[],
    )
    .await;
    let keys = [["x'", "1"], ["y", "2"]].map(|key| key.map(str::to_owned).to_vec());
    capture.tables().add_copy_request(CopyRequest::new("1", Some("public.orders".to_owned())).with_keys(keys.into()));

    capture.finish(2).await;

    let events = capture.events();
    assert!(events[2] == "r Struct{a=1,b=x',c=5}" && events[1].starts_with("d Struct{a=2,b=y"), "{events:?}");
    assert_eq!(capture.tables().copy_requests().await.unwrap(), []);
    capture.db.tear_down(capture.source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn requested_copy_survives_changes_a_restart_and_a_new_file() {
    let settings = [MARKERS, ("snapshot.max.threads", "2"), ("max.batch.size", "50")];
    let mut capture = Capture::start(&[MANY_PAGES], &settings).await;
    capture.request_orders();

    capture.poll_until(|it| it.reads() > 1000).await;
    capture.db.run(&["UPDATE orders SET id = -id WHERE id % 20 = 0", "DELETE FROM orders WHERE id % 21 = 0"]).await;
    capture.poll_until(|it| it.reads() > 1500).await;

    let mut capture = capture.restart().await;
    postgres().run_in(&capture.db.name, "VACUUM FULL orders");
    capture.finish(1500).await;

    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn keyless_table_is_copied_in_one_pass() {
    let statements = [&MANY_PAGES.replace(" PRIMARY KEY", ""), "ALTER TABLE orders REPLICA IDENTITY FULL"];
    let mut capture = Capture::start(&statements, &[MARKERS, ("max.batch.size", "5")]).await;
    capture.request_orders();

    capture.poll_until(|it| it.reads() > 1000).await;
    capture.db.run(&["INSERT INTO orders VALUES (0, 'b')", "DELETE FROM orders WHERE id = 1000"]).await;
    capture.finish(2000).await;

    let events = capture.events();
    assert!(events.len() == 2004 && events[2003].starts_with("d Struct{id=1000"), "{}", events.len());
    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_all_tables_replaces_a_lost_slot() {
    let mut capture = Capture::start(&[ORDERS, TWO_ROWS], &[MARKERS]).await;
    capture.finish(2).await;

    let mut capture = capture.restart().await;
    capture.db.drop_slot().await;
    capture.db.run(&["DELETE FROM orders WHERE id = 1"]).await;
    capture.tables().add_copy_request(CopyRequest::new("1", None));

    capture.finish(3).await;
    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mark_without_its_memo_is_repaired_after_a_restart() {
    let others = "CREATE TABLE others (id int PRIMARY KEY)";
    let mut capture = Capture::start(&[ORDERS, TWO_ROWS, others], &[MARKERS, AUTOMATIC]).await;
    capture.finish(2).await;

    let (cause, message) = (MarkCause::BackfillScheduled, "a column was rewritten");
    capture.tables().mark_with_cause("public.orders", Difference::WrongValues, cause, message);
    capture.tables().mark_with_cause("public.others", Difference::ExtraRows, cause, message);

    let mut capture = capture.restart().await;
    capture.finish(4).await;
    capture.poll_until(|it| it.tables().marks().len() < 2).await;

    assert_eq!(capture.tables().marks()[0].0, "public.others");
    assert_eq!(capture.events().iter().filter(|event| *event == "__copy_begin").count(), 1);

    capture.tables().unmark("public.others", Difference::ExtraRows);
    capture.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn mark_that_a_copy_cannot_repair_causes_no_further_copy() {
    let table = "CREATE TABLE orders (id int PRIMARY KEY, a int[]); INSERT INTO orders VALUES (1, '[0:0]={1}')";
    let mut capture = Capture::start(&[table], &[MARKERS, AUTOMATIC]).await;
    capture.finish(1).await;

    capture.db.run(&["ALTER TABLE orders RENAME a TO b"]).await;
    capture.finish(2).await;

    assert_eq!(capture.tables().marks().len(), 1);
    assert!(capture.tables().memos().await.unwrap()["public.orders"].contains(r#""needs_copy":false"#));
    capture.db.tear_down(capture.source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn table_added_across_a_restart_is_only_named_without_automatic_backfills() {
    let mut capture = Capture::start(&[ORDERS, TWO_ROWS], &[("snapshot.automatic", "false")]).await;
    capture.finish(2).await;

    let mut capture = capture.restart().await;
    capture.db.run(&["CREATE TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)"]).await;
    capture.poll_until(|it| it.tables().marks().iter().any(|mark| mark.2.contains("connect-node snapshot"))).await;

    capture.db.run(&["INSERT INTO late VALUES (2)"]).await;
    assert_eq!(next_events(&mut capture.source, 1).await, ["c Struct{id=2}"]);
    assert_eq!(capture.reads(), 2);
    capture.db.tear_down(capture.source).await;
}
