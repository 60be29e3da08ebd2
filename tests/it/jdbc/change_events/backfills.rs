//! Tests for the removal of stale rows after a repeated copy.

use connect_api::tables::WANTED_COPY_PREFIX;
use connect_copy::memo_keys::BACKFILL_PREFIX;
use connect_sql::{TableFilter, TableName};

use super::*;

fn marked(mut definition: SinkRecord, header: &'static str, id: &str) -> SinkRecord {
    definition.headers.push(Header { key: header.into(), value: SchemaAndValue::new(schema::STRING.clone(), id) });
    definition
}

/// Returns the begin and the end marker.
pub(super) fn markers_of(id: &str, key: &str, columns: &[Cell]) -> [SinkRecord; 2] {
    ["__copy_begin", "__copy_end"].map(|header| marked(definition(key, columns), header, id))
}

fn markers(id: &str) -> [SinkRecord; 2] {
    markers_of(id, r#"["id"]"#, &[int("id", 0)])
}

fn row(op: &str, id: i32) -> SinkRecord {
    event(op, id, &[])
}

/// Returns a topic in which row 1 is stale. The markers are at the offsets 3 and 6.
fn topic() -> Vec<SinkRecord> {
    let [begin, end] = markers("a");

    vec![row("c", 1), row("c", 2), row("c", 3), begin, row("r", 2), row("u", 3), end, row("c", 4)]
}

impl Replica {
    /// Leaves a gap in the topic `t`.
    fn skip_offsets(&mut self, count: i64) {
        *self.ends.get_mut(&TopicPartition::new("t", 0)).unwrap() += count;
    }

    pub(super) async fn work_tables(&self) -> Vec<TableName> {
        let mut names = self.database.tables(&TableFilter::default()).await.unwrap();

        names.retain(|table| table.name.starts_with("__connect_copy"));
        names
    }

    async fn assert_clean(&self, columns: &str, expected: &[&str]) {
        assert_eq!(self.tables().marks(), []);
        self.assert_rows(columns, expected).await;
        assert_eq!(self.work_tables().await, []);
    }

    /// Asserts that `topic` has lost no row, and that the table is marked for this cause.
    async fn assert_abandoned(&self, cause: &str) {
        let marks = self.tables().marks();

        assert!(marks.iter().any(|(.., message)| message.contains(cause)), "{marks:?}");
        self.assert_rows("id", &["1", "2", "3", "4"]).await;
        assert_eq!(self.work_tables().await, []);
    }
}

async fn copy_survives_restarts(product: Product) {
    let mut replica = Replica::new(product).await;
    let topic = topic();
    let name = if product == Product::Postgres { "public.t" } else { "t" };
    replica.tables().mark(name, Difference::WrongValues, "older than the copy");

    for (offset, record) in topic.iter().enumerate() {
        replica.restart().await;
        replica.put(std::slice::from_ref(record)).await;

        let is_copying = replica.tables().status(name).unwrap().state == TableState::Copying;
        assert_eq!(is_copying, (3..6).contains(&offset), "{offset}");
    }
    replica.assert_clean("id", &["2", "3", "4"]).await;

    // The source repeats the end of the copy, abandons another, and finds the table empty in a third.
    replica.put(&topic[5..]).await;
    replica.assert_clean("id", &["2", "3", "4"]).await;

    replica.put(&[markers("b")[0].clone(), row("r", 2)]).await;
    replica.put(&markers("c")).await;
    replica.assert_clean("id", &[]).await;
}

async fn keys_are_compared_as_the_target_stores_them(product: Product) {
    let mut replica = Replica::new(product).await;
    let key = |code: &str, price: Cell| [text("code", code), micros("seen", 1), price];
    let read = |code, price| event_of("t", "r", &key(code, price), &[]);
    let [begin, end] = markers_of("a", r#"["code","seen","price"]"#, &key("", price(0)));

    replica.put(&["a", "A", "a "].map(|code| read(code, int("price", 20)))).await;
    replica.put(&[begin, read("a", int("price", 20))]).await;
    replica.put(&[read("b", price(i64::MAX)), end]).await;

    replica.assert_clean("code", &["a", "b"]).await;
}

async fn stale_rows_make_way_in_a_unique_index(product: Product, count: i32) {
    let mut replica = Replica::new(product).await;
    replica.run("CREATE TABLE t (id int PRIMARY KEY, seat int UNIQUE)").await;
    let seats = |first: i32| (0..count).map(|seat| event("r", first + seat, &[int("seat", seat)])).collect::<Vec<_>>();
    let [begin, end] = markers("a");

    // The row before the marker is blocked too, and stale by the time of the copy.
    let blocked = event("c", -1, &[int("seat", 0)]);
    replica.put(&[seats(0), vec![blocked, begin], seats(100), vec![end]].concat()).await;
    replica.catch_up().await;

    replica.assert_clean("min(id), count(*)", &[&format!("100|{count}")]).await;
}

async fn foreign_keys_do_not_cascade(product: Product) {
    let mut replica = Replica::new(product).await;
    let foreign_key = "FOREIGN KEY (parent) REFERENCES t (id) ON DELETE CASCADE";
    replica.run(&format!("CREATE TABLE t (id int PRIMARY KEY, parent int, {foreign_key})")).await;
    replica.put(&topic()[..3]).await;
    replica.run("UPDATE t SET parent = 1 WHERE id = 2").await;

    replica.put(&topic()[3..]).await;

    replica.assert_clean("id", &["2", "3", "4"]).await;
}

async fn table_without_a_key_is_replaced(product: Product) {
    let mut replica = Replica::new(product).await;
    let row = |op, n| event_of("t", op, &[], &[int("n", n)]);
    let [begin, end] = markers_of("a", "[]", &[int("n", 0)]);
    let topic = [row("c", 1), begin, row("r", 2), row("r", 2), row("c", 3), row("c", 4), row("d", 4), end];

    replica.put(&topic[..4]).await;
    replica.assert_rows("n", &["1"]).await;

    replica.restart().await;
    replica.put(&topic[4..]).await;
    replica.assert_rows("n", &["2", "2", "3"]).await;
    assert_eq!(replica.work_tables().await, []);
}

async fn missing_privilege_is_named(product: Product) {
    let mut replica = Replica::new(product).await;
    let user = unique("copier").replace('-', "_");
    let account = if product == Product::MySql { format!("{user}@'127.0.0.1'") } else { user.clone() };
    replica.put(&topic()[..1]).await;
    replica.run(&format!("CREATE USER {account}")).await;

    let positions = if product == Product::Postgres { "__connect.__connect_positions" } else { "__connect_positions" };
    for table in ["t", positions] {
        replica.run(&format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {table} TO {account}")).await;
    }
    if product == Product::Postgres {
        replica.run(&format!("GRANT USAGE ON SCHEMA __connect TO {account}")).await;
    }

    let url = format!("{}={user}", replica.config["connection.url"].rsplit_once('=').unwrap().0);
    replica.config.extend(props([("connection.url", url.as_str())]));
    replica.restart().await;
    replica.put(&topic()[1..]).await;
    replica.assert_abandoned("GRANT CREATE").await;

    replica.run(replica.tables().marks()[0].2.split_once("run: ").unwrap().1).await;
    replica.restart().await;
    replica.put(&markers("b")).await;
    replica.assert_clean("id", &[]).await;
}

async fn large_copy_is_swept_while_its_partition_is_paused(product: Product) {
    let mut replica = Replica::new(product).await;

    replica.put(&topic()[..6]).await;
    replica.skip_offsets(1_000_000);
    replica.put(&topic()[6..]).await;
    assert_eq!(replica.paused.len(), 1);

    replica.catch_up().await;
    replica.assert_clean("id", &["2", "3", "4"]).await;
}

async fn check_recopies(product: Product) {
    copy_survives_restarts(product).await;
    keys_are_compared_as_the_target_stores_them(product).await;
    stale_rows_make_way_in_a_unique_index(product, 2).await;
    stale_rows_make_way_in_a_unique_index(product, 60).await;
    foreign_keys_do_not_cascade(product).await;
    table_without_a_key_is_replaced(product).await;

    if product != Product::Sqlite {
        large_copy_is_swept_while_its_partition_is_paused(product).await;
        missing_privilege_is_named(product).await;
    }
}

#[tokio::test]
async fn removes_stale_rows_from_sqlite() {
    check_recopies(Product::Sqlite).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn removes_stale_rows_from_postgres() {
    check_recopies(Product::Postgres).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn removes_stale_rows_from_mariadb() {
    check_recopies(Product::MySql).await;
}

#[tokio::test]
async fn backfill_of_a_sink_without_positions_starts_again_and_doubles_no_row() {
    let mut replica = Replica::new(Product::Sqlite).await;
    let row = |op, n| event_of("t", op, &[], &[int("n", n)]);
    let backfill = |id| markers_of(id, "[]", &[int("n", 0)]);

    // Version 0.6 has written the offsets before 4, and staged the last of those rows.
    replica.put(&[row("c", 1), row("c", 2)]).await;
    replica.run("DROP TABLE __connect_positions").await;
    replica.tables().set_memo("__position:t:0", None);

    let staged = format!("__connect_copy_{}_rows", connect_sql::hash::stable_hash("t 2 a t"));
    replica.run(&format!("CREATE TABLE {staged} AS SELECT 1 AS n")).await;
    let memo = r#"{"id":"a","topic":"t","topic_id":"","source_database":"","schema":null,"table":"t","fields":["n"],
                   "has_key":false,"begin":2,"end":null,"abandoned":false,"marks":[]}"#;
    replica.tables().set_memo(&format!("{BACKFILL_PREFIX}t"), Some(memo.to_owned()));

    // It has also seen the end of another table's backfill, and was killed before it dropped that work table.
    let ended = format!("__connect_copy_{}_rows", connect_sql::hash::stable_hash("t 2 a u"));
    replica.run(&format!("CREATE TABLE {ended} AS SELECT 1 AS n")).await;
    let memo = memo.replace(r#""table":"t""#, r#""table":"u""#).replace(r#""end":null"#, r#""end":3"#);
    replica.tables().set_memo(&format!("{BACKFILL_PREFIX}u"), Some(memo));

    replica.skip_offsets(2);
    replica.offsets = replica.ends.clone();
    replica.tables().remove("t");
    replica.restart().await;
    assert_eq!(replica.tables().status("t").map(|status| status.state), Some(TableState::Streaming));

    replica.put(&[row("r", 2), backfill("a")[1].clone()]).await;
    replica.assert_rows("n", &["1", "2"]).await;
    assert_eq!(replica.work_tables().await, []);

    let memos = replica.tables().memos().await.unwrap();
    assert!(memos.keys().any(|key| key.starts_with(WANTED_COPY_PREFIX)), "{memos:?}");
    assert!(!memos.keys().any(|key| key.starts_with(BACKFILL_PREFIX)), "{memos:?}");

    let [begin, end] = backfill("b");
    replica.put(&[begin, row("r", 2), row("r", 3), end]).await;
    replica.catch_up().await;
    replica.assert_rows("n", &["2", "3"]).await;
    assert_eq!(replica.work_tables().await, []);

    // These events have no stamps, so the table keeps its mark for the missing key.
    let marks = replica.tables().marks();
    assert!(marks.iter().all(|(.., message)| message.contains("has no key")), "{marks:?}");
}

#[tokio::test]
async fn gap_is_a_transaction_marker_only_if_the_worker_drops_no_records() {
    for setting in [("errors.tolerance", "none"), ("errors.tolerance", "all"), ("transforms", "filter")] {
        let mut replica = Replica::with(Product::Sqlite, [("insert.mode", "replicate"), setting]).await;

        replica.put(&topic()[..5]).await;
        replica.skip_offsets(1);
        replica.put(&topic()[5..]).await;

        match setting {
            (_, "none") => replica.assert_clean("id", &["2", "3", "4"]).await,
            _ => replica.assert_abandoned("may have dropped records").await,
        }
    }
}

#[tokio::test]
async fn nothing_is_deleted_after_the_topic_or_the_key_has_changed() {
    for cause in ["2 partitions", "altered"] {
        let mut replica = Replica::new(Product::Sqlite).await;
        replica.put(&topic()[..5]).await;

        match cause {
            "2 partitions" => replica.context.set_partition_counts([("t".to_owned(), 2)].into()),
            _ => replica.put(&[event_of("t", "c", &[int("n", 1)], &[int("id", 4)])]).await,
        }
        replica.put(&topic()[6..]).await;
        replica.catch_up().await;

        replica.assert_abandoned(cause).await;
    }
}

#[tokio::test]
async fn rejected_record_keeps_its_row_and_its_mark() {
    let mut replica = Replica::new(Product::Sqlite).await;
    replica.context.accept_errant_records(true);
    replica.run("CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0))").await;
    let mut topic = topic();
    topic[4] = event("r", 2, &[int("n", -1)]);

    let context = replica.context.clone();
    let store_dead_letter = async {
        context.copies_wanted().await;
        assert_eq!(context.take_errant_records().len(), 1);
        context.copies_stored(true);
    };
    tokio::join!(replica.put(&topic[..5]), store_dead_letter);

    replica.restart().await;
    replica.put(&topic[5..]).await;

    replica.assert_rows("id", &["2", "3", "4"]).await;
    assert_eq!(replica.tables().marks()[0].1, Difference::MissingRows);
}

#[tokio::test]
async fn removal_can_be_turned_off() {
    for setting in ["delete.stale.rows", "delete.enabled"] {
        let mut replica = Replica::with(Product::Sqlite, [("insert.mode", "replicate"), (setting, "false")]).await;

        replica.put(&topic()).await;

        replica.assert_clean("id", &["1", "2", "3", "4"]).await;
    }
}
