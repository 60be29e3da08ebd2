//! Tests for a sink that stores its positions in the target.

mod checks;
mod histories;
mod keyless;

use std::time::Duration;

use connect_api::{Condition, ConnectionTest, SinkConnector};
use connect_change_events::{Phase, Position, Stamper};
use connect_jdbc::JdbcSinkConnector;
use connect_sql::TableName;

use super::*;
use crate::jdbc::connection_test::Shop;
use crate::jdbc::reports::{administrator_sql, problems, summarize};
use crate::support::node::until;
use crate::support::round_trips::RoundTripProxy;

const SETTINGS: [(&str, &str); 2] = [("name", "copy"), ("insert.mode", "replicate")];

/// The topics of a source that provides positions.
struct Topics {
    records: BTreeMap<TopicPartition, Vec<SinkRecord>>,
    stamper: Stamper,
}

impl Topics {
    fn of(events: impl IntoIterator<Item = SinkRecord>) -> Topics {
        let mut topics = Topics { records: BTreeMap::new(), stamper: Stamper::new(1, Phase::Current, false) };

        topics.append(events);
        topics
    }

    fn append(&mut self, events: impl IntoIterator<Item = SinkRecord>) {
        for mut event in events {
            let table = event.topic.to_string();
            let topic = self.records.entry(event.original.clone()).or_default();
            let position = Position { commit: topic.len() as u64 + 1, index: 1, time: 1 };

            event.original_offset = topic.len() as i64;
            self.stamper.stamp(&mut event, &table, Some(position));
            topic.push(event);
        }
    }

    fn ends(&self) -> Offsets {
        self.records.iter().map(|(name, records)| (name.clone(), records.len() as i64)).collect()
    }
}

/// Feeds a task, and follows its seeks and pauses as the worker does.
struct Consumer {
    task: JdbcSinkTask,
    context: SinkTaskContext,
    offsets: Offsets,
    paused: BTreeSet<TopicPartition>,
}

impl Consumer {
    /// `committed` is the consumer group's offset in each topic.
    async fn start(config: &Props, health_of: &SinkTaskContext, topics: &Topics, committed: i64) -> Consumer {
        let partitions: Vec<TopicPartition> = topics.records.keys().cloned().collect();
        let offsets: Offsets = partitions.iter().map(|name| (name.clone(), committed)).collect();

        let context = SinkTaskContext::default().with_health(health_of.health().clone());
        context.set_assignment(partitions.clone());
        context.set_read_starts(offsets.clone());

        let mut task = JdbcSinkTask::default();
        task.initialize(context.clone()).await.unwrap();
        task.start(config.clone()).await.unwrap();
        task.open(&partitions).await.unwrap();

        Consumer { task, context, offsets, paused: BTreeSet::new() }
    }

    /// Starts a task at offset 0, and lets it write everything.
    async fn caught_up(replica: &Replica, topics: &Topics) -> Consumer {
        let mut consumer = Consumer::start(&replica.config, &replica.context, topics, 0).await;

        consumer.catch_up(topics).await;
        consumer
    }

    fn follow_requests(&mut self) {
        let requests = self.context.take_requests();

        self.context.set_read_starts(requests.rewinds.clone());
        self.offsets.extend(requests.rewinds);
        self.paused.extend(requests.pause);
        self.paused.retain(|name| !requests.resume.contains(name));
    }

    /// Makes one `put`, and returns whether the task has taken every record.
    async fn poll(&mut self, topics: &Topics) -> bool {
        self.follow_requests();

        let mut batch = vec![];
        for (name, records) in topics.records.iter().filter(|(name, _)| !self.paused.contains(name)) {
            let start = self.offsets.insert(name.clone(), records.len() as i64).unwrap();
            batch.extend_from_slice(&records[start as usize..]);
        }

        self.task.put(&batch).await.unwrap();
        self.follow_requests();
        self.paused.is_empty() && self.offsets == topics.ends()
    }

    async fn catch_up(&mut self, topics: &Topics) {
        let is_done = holds_within(WAIT_TIMEOUT, async || self.poll(topics).await).await;

        assert!(is_done, "{:?}", self.context.health().tables().report());
    }

    /// Runs like an idle task, which is also asked for its offsets.
    async fn idle(&mut self, topics: &Topics) {
        self.task.pre_commit(&self.offsets).await.unwrap();
        self.poll(topics).await;
    }

    fn conditions(&self) -> Vec<Condition> {
        self.context.health().report().conditions.into_iter().map(|(condition, _)| condition).collect()
    }
}

impl Replica {
    async fn assert_equal(&self, columns: &str, expected: &[&str]) {
        self.assert_rows(columns, expected).await;
        assert_eq!(self.tables().marks(), []);
    }

    /// Makes the tasks that start from now on connect through a proxy.
    async fn add_proxy(&mut self) -> RoundTripProxy {
        let port = if self.database.dialect().product == Product::Postgres { postgres().port } else { mariadb().port };
        let proxy = RoundTripProxy::start(port).await;

        let url = self.config.get_mut("connection.url").unwrap();
        *url = url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port));
        proxy
    }
}

fn keyless(n: i32) -> SinkRecord {
    event_of("t", "c", &[], &[int("n", n)])
}

async fn two_tasks_write_each_row_once(product: Product) {
    let replica = Replica::with(product, SETTINGS).await;
    let mut topics = Topics::of([keyless(0)]);
    let mut old = Consumer::caught_up(&replica, &topics).await;
    let mut new = Consumer::caught_up(&replica, &topics).await;

    topics.append([keyless(1)]);
    assert!(!old.poll(&topics).await);
    replica.assert_equal("n", &["0"]).await;

    // The last batch is large enough for COPY.
    for numbers in [2..3, 3..10, 10..4000] {
        topics.append(numbers.map(keyless));
        tokio::join!(old.catch_up(&topics), new.catch_up(&topics));
    }
    replica.assert_equal("count(*), count(DISTINCT n)", &["4000|4000"]).await;
}

async fn target_that_goes_back_is_replayed(product: Product) {
    let replica = Replica::with(product, SETTINGS).await;
    let mut topics = Topics::of([keyless(1)]);
    let mut consumer = Consumer::caught_up(&replica, &topics).await;

    let positions = if product == Product::Postgres { "__connect.__connect_positions" } else { "__connect_positions" };
    let restore =
        format!("DELETE FROM t WHERE n > 1; DELETE FROM {positions}; INSERT INTO {positions} SELECT * FROM saved");
    replica.run(&format!("CREATE TABLE saved AS SELECT * FROM {positions}")).await;

    topics.append([keyless(2)]);
    consumer.catch_up(&topics).await;

    replica.run(&restore).await;
    topics.append([keyless(3)]);
    consumer.catch_up(&topics).await;
    replica.assert_equal("n", &["1", "2", "3"]).await;

    // The consumer group's offset does not count.
    replica.run(&restore).await;
    Consumer::start(&replica.config, &replica.context, &topics, 3).await.catch_up(&topics).await;
    replica.assert_equal("n", &["1", "2", "3"]).await;
}

async fn dropped_table_is_marked(product: Product, later_events: &[SinkRecord]) {
    let replica = Replica::with(product, SETTINGS).await;
    let mut topics = Topics::of([event("c", 1, &[])]);
    let mut consumer = Consumer::caught_up(&replica, &topics).await;
    replica.assert_equal("id", &["1"]).await;

    replica.run("DROP TABLE t").await;
    topics.append(later_events.to_vec());
    consumer.catch_up(&topics).await;

    let is_marked = async || {
        consumer.idle(&topics).await;
        !replica.tables().marks().is_empty()
    };
    assert!(holds_within(WAIT_TIMEOUT, is_marked).await, "{:?}", replica.tables().report());
}

async fn sink_that_had_no_positions_marks_nothing(product: Product) {
    let replica = Replica::with(product, SETTINGS).await;
    let mut topics = Topics::of([1, 2].map(|id| event("c", id, &[])));
    Consumer::caught_up(&replica, &topics).await;

    // Version 0.6 has left only the rows, and the claim to their table.
    let positions = if product == Product::Postgres { "__connect.__connect_positions" } else { "__connect_positions" };
    replica.run(&format!("DROP TABLE {positions}")).await;
    replica.tables().set_memo("__position:t:0", None);

    topics.append([event("d", 1, &[]), event("c", 3, &[])]);
    Consumer::start(&replica.config, &replica.context, &topics, 2).await.catch_up(&topics).await;
    replica.assert_equal("id", &["2", "3"]).await;

    let mut next = Consumer::start(&replica.config, &replica.context, &topics, 2).await;
    next.follow_requests();
    assert_eq!(next.offsets, topics.ends());
}

#[tokio::test]
async fn changed_offset_marks_a_table_only_if_rows_may_be_skipped_or_duplicated() {
    for (has_key, offset, is_marked) in
        [(true, 0, false), (true, 1, false), (true, 3, true), (false, 1, true), (false, 2, true)]
    {
        let row = |id| if has_key { event("c", id, &[]) } else { keyless(id) };
        let replica = Replica::with(Product::Postgres, SETTINGS).await;
        let mut topics = Topics::of([1, 2].map(row));
        Consumer::caught_up(&replica, &topics).await;

        let offsets = BTreeMap::from([(TopicPartition::new("t", 0), Some(offset))]);
        JdbcSinkConnector::default().alter_offsets(&replica.config, &offsets).await.unwrap();
        topics.append([3, 4].map(row));
        Consumer::start(&replica.config, &replica.context, &topics, offset).await.catch_up(&topics).await;

        assert_eq!(!replica.tables().marks().is_empty(), is_marked, "key: {has_key}, offset: {offset}");
    }
}

async fn rejected_row_holds_up_only_its_table(product: Product) {
    let replica = Replica::with(product, SETTINGS).await;
    replica.run("CREATE TABLE u (id int PRIMARY KEY, CONSTRAINT small CHECK (id < 2))").await;

    let rows = |n| [keyless(n), event_of("u", "c", &[int("id", n)], &[])];
    let mut topics = Topics::of(rows(1));
    let mut consumer = Consumer::caught_up(&replica, &topics).await;

    topics.append(rows(2));
    consumer.poll(&topics).await;
    assert_eq!(consumer.paused, [TopicPartition::new("u", 0)].into());

    let statement = replica.tables().report().into_values().find_map(|report| report.status.statement);
    replica.run(&statement.expect("the constraint is named")).await;
    consumer.catch_up(&topics).await;
    replica.assert_equal("n", &["1", "2"]).await;
}

async fn table_with_rows_from_elsewhere_waits_until_it_is_taken_over(product: Product) {
    let mut replica = Replica::with(product, SETTINGS).await;
    replica.run("CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    replica.run("INSERT INTO t VALUES (1, 0), (2, 0)").await;

    let read = event("r", 1, &[int("n", 7)]);
    replica.put(std::slice::from_ref(&read)).await;

    let status = replica.tables().report().into_values().next().unwrap().status;
    assert_eq!((status.state, status.setting.as_deref()), (TableState::Waiting, Some("tables.take.over")));
    replica.task.close(&[TopicPartition::new("t", 0)]).await.unwrap();
    replica.assert_rows("id, n", &["1|0", "2|0"]).await;

    replica.config.extend(props([("tables.take.over", "t")]));
    replica.restart().await;

    let [begin, end] = backfills::markers_of("a", r#"["id"]"#, &[int("id", 0), int("n", 0)]);
    replica.put(&[begin, read, end]).await;
    replica.assert_equal("id, n", &["1|7"]).await;
}

async fn check_positions(product: Product) {
    Box::pin(table_with_rows_from_elsewhere_waits_until_it_is_taken_over(product)).await;
    Box::pin(two_tasks_write_each_row_once(product)).await;
    Box::pin(target_that_goes_back_is_replayed(product)).await;
    Box::pin(dropped_table_is_marked(product, &[])).await;
    Box::pin(dropped_table_is_marked(product, &[event("c", 2, &[])])).await;
    Box::pin(sink_that_had_no_positions_marks_nothing(product)).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn sqlite_stores_positions() {
    check_positions(Product::Sqlite).await;
}

#[tokio::test]
async fn postgres_stores_positions() {
    check_positions(Product::Postgres).await;
    rejected_row_holds_up_only_its_table(Product::Postgres).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn mariadb_stores_positions() {
    check_positions(Product::MySql).await;
    rejected_row_holds_up_only_its_table(Product::MySql).await;
}

/// A `CHAR` is compared twice.
#[tokio::test]
async fn mariadb_delete_without_a_key_prefers_the_exact_row_to_a_similar_one() {
    let row = |op, n, name| event_of("t", op, &[], &[int("n", n), text("name", name)]);
    let inserts = [row("c", 1, "a"), row("c", 1, "A"), row("c", 2, "b"), row("c", 3, "c")];

    for column_type in ["varchar(9)", "char(9)"] {
        let replica = Replica::with(Product::MySql, SETTINGS).await;

        replica.run(&format!("CREATE TABLE t (n int, name {column_type} COLLATE utf8mb4_general_ci)")).await;
        replica
            .run("CREATE TRIGGER up BEFORE INSERT ON t FOR EACH ROW SET NEW.name = IF(NEW.n = 2, 'B', NEW.name)")
            .await;

        let mut topics = Topics::of(inserts.clone());
        let mut consumer = Consumer::caught_up(&replica, &topics).await;

        topics.append([row("d", 1, "A"), row("d", 2, "b")]);
        consumer.catch_up(&topics).await;
        replica.assert_rows("n, name", &["1|a", "3|c"]).await;
    }
}

/// Returns a batch that leaves two more rows in each table. Every other table has no key, starting with `t`.
fn mixed_changes(table_count: usize, batch: i32) -> Vec<SinkRecord> {
    let mut events = vec![];

    for number in 0..table_count {
        let table = if number == 0 { "t".to_owned() } else { format!("t{number}") };
        let key_count = number % 2;
        let change = |op, id| {
            let row = [int("id", batch * 100 + id), text("note", r"é\'?;"), price(1999), micros("seen", 1)];

            event_of(&table, op, &row[..key_count], &row[key_count..])
        };

        events.extend((0..12).map(|id| change("c", id)));
        events.extend((0..2).filter(|_| key_count > 0).map(|id| change("u", id)));
        events.extend((2..12).map(|id| change("d", id)));
    }
    events
}

async fn check_round_trips(product: Product) {
    for table_count in [5, 100] {
        let mut replica = Replica::with(product, SETTINGS).await;
        let proxy = replica.add_proxy().await;
        let mut topics = Topics::of(mixed_changes(table_count, 0));
        let mut consumer = Consumer::caught_up(&replica, &topics).await;

        let mut counts = vec![];
        for batch in 1..=3 {
            topics.append(mixed_changes(table_count, batch));
            counts.push(proxy.count(consumer.catch_up(&topics)).await);
        }

        // One batch may coincide with the periodic check.
        counts.sort_unstable();
        assert!((1..=2).contains(&counts[1]) && counts[2] <= 10, "{table_count} tables took {counts:?} round trips");

        let columns = "count(*), min(note), min(price), min(seen), (SELECT count(*) FROM t1)";
        replica.assert_equal(columns, &[r"8|é\'?;|19.99|1970-01-01 00:00:00.000001|8"]).await;

        replica.run("ALTER TABLE t1 ADD CONSTRAINT blocked CHECK (id <> 1001)").await;
        topics.append((1..table_count).map(|number| {
            let row = [int("id", 1001), text("note", ""), price(0), micros("seen", 1)];
            event_of(&format!("t{number}"), "c", &row[..number % 2], &row[number % 2..])
        }));

        let count = proxy.count(async { _ = consumer.poll(&topics).await }).await;
        assert!(count < 50, "a rejected row among {table_count} tables took {count} round trips");
        assert_eq!(consumer.paused, [TopicPartition::new("t1", 0)].into());

        replica.run("ALTER TABLE t1 DROP CONSTRAINT blocked").await;
        consumer.catch_up(&topics).await;
        replica.assert_equal("count(*), (SELECT count(*) FROM t1), (SELECT count(*) FROM t2)", &["8|9|9"]).await;
    }
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn new_task_reads_postgres_tables_together() {
    let mut replica = Replica::with(Product::Postgres, SETTINGS).await;
    let proxy = replica.add_proxy().await;
    let mut topics = Topics::of(mixed_changes(100, 0));
    Consumer::caught_up(&replica, &topics).await;

    let mut successor = Consumer::caught_up(&replica, &topics).await;
    topics.append(mixed_changes(100, 1));
    let count = proxy.count(successor.catch_up(&topics)).await;

    assert!(count < 50, "100 tables took {count} round trips");
    replica.assert_equal("count(*), (SELECT count(*) FROM t99)", &["4|4"]).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_round_trips_do_not_grow_with_tables() {
    check_round_trips(Product::Postgres).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn mariadb_round_trips_do_not_grow_with_tables() {
    check_round_trips(Product::MySql).await;
}

/// `grant` allows no more than writing `t`.
async fn check_missing_privilege(product: Product, grant: &str) {
    let shop = Shop::new(product).await;
    shop.run(&format!("CREATE TABLE t (id int PRIMARY KEY); {grant}"));

    let config = shop.props(&SETTINGS);
    let test = async || problems(JdbcSinkConnector::default(), &config, ConnectionTest::default()).await;
    let findings = test().await;
    assert_eq!(summarize(&findings), ["Failed connection.user"]);

    let topics = Topics::of([event("c", 1, &[])]);
    let mut consumer = Consumer::start(&config, &SinkTaskContext::default(), &topics, 0).await;
    assert!(!consumer.poll(&topics).await);
    assert_eq!(shop.run("SELECT count(*) FROM t"), "0");

    let statement = consumer.context.health().tables().report().into_values().find_map(|it| it.status.statement);
    assert!(statement.is_some_and(|statement| statement.contains("GRANT")));

    shop.run(&administrator_sql(&findings));
    assert_eq!(test().await, []);

    let positions = TableName::new((product == Product::Postgres).then_some("__connect"), "__connect_positions");
    let url = JdbcUrl::parse(&config["connection.url"], Some(&config["connection.user"]), None).unwrap();
    assert_eq!(Database::new(Settings::new(url)).table(&positions).await, Ok(None), "the test creates nothing");

    consumer.catch_up(&topics).await;
    assert_eq!(shop.run(&format!("SELECT next_offset FROM {positions}")), "1");
}

#[tokio::test]
async fn postgres_user_who_cannot_store_positions_writes_nothing() {
    check_missing_privilege(Product::Postgres, "ALTER TABLE t OWNER TO USER_NAME").await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn mariadb_user_who_cannot_store_positions_writes_nothing() {
    check_missing_privilege(Product::MySql, "GRANT ALL ON t TO USER_NAME").await;
}

#[tokio::test]
async fn postgres_positions_stay_in_the_default_schema_once_they_are_there() {
    let shop = Shop::new(Product::Postgres).await;
    shop.run("GRANT CREATE ON SCHEMA public TO USER_NAME");

    let config = shop.props(&SETTINGS);
    let context = SinkTaskContext::default();
    let mut topics = Topics::of([keyless(1)]);
    Consumer::start(&config, &context, &topics, 0).await.catch_up(&topics).await;

    shop.run("CREATE SCHEMA __connect AUTHORIZATION USER_NAME CREATE TABLE __connect_positions (LIKE public.__connect_positions)");
    topics.append([keyless(2)]);
    Consumer::start(&config, &context, &topics, 0).await.catch_up(&topics).await;

    assert_eq!(shop.run("SELECT next_offset FROM public.__connect_positions"), "2");
}

#[tokio::test]
async fn postgres_connection_test_warns_about_row_security() {
    let shop = Shop::new(Product::Postgres).await;
    shop.run("CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO USER_NAME");
    shop.run("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY");
    shop.run("GRANT CREATE ON SCHEMA public TO USER_NAME");

    let config = shop.props(&[("insert.mode", "replicate")]);
    let test =
        || problems(JdbcSinkConnector::default(), &config, ConnectionTest::new(vec![], vec![event("c", 1, &[])]));

    let findings = test().await;
    assert_eq!(summarize(&findings), ["Warning connection.user"], "{findings:?}");

    for (policy, hides_rows) in [
        ("reads ON t FOR SELECT USING (true)", true),
        ("others ON t TO pg_monitor USING (true)", true),
        ("own ON t TO USER_NAME USING (true)", false),
        ("small ON t AS RESTRICTIVE FOR DELETE USING (id < 5)", true),
    ] {
        shop.run(&format!("CREATE POLICY {policy}"));
        assert_eq!(test().await.len(), usize::from(hides_rows), "{policy}");
    }

    shop.run(&administrator_sql(&findings));
    assert_eq!(test().await, []);
}

/// Freezes a task once it has sent about `bytes` of a large batch.
async fn check_frozen_task(product: Product, bytes: usize) {
    let mut replica = Replica::with(product, SETTINGS).await;
    let proxy = replica.add_proxy().await;
    let mut topics = Topics::of([keyless(0)]);
    let mut frozen = Consumer::caught_up(&replica, &topics).await;

    topics.append((1..10_000).map(keyless));
    proxy.freeze_within(bytes);
    tokio::select! {
        _ = frozen.poll(&topics) => panic!("the batch has ended"),
        () = until("the task is frozen", async || proxy.has_frozen()) => {}
    }

    let mut next = Consumer::start(&replica.config, &replica.context, &topics, 0).await;
    assert!(!next.poll(&topics).await, "{product:?}: the frozen task holds no lock");

    assert!(holds_within(Duration::from_secs(100), async || next.poll(&topics).await).await, "{product:?}");
    replica.assert_equal("count(*)", &["10000"]).await;
}

/// PostgreSQL is left waiting for the rest of the rows, and MariaDB for the request after the guard.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn frozen_task_loses_its_locks() {
    let in_request = Box::pin(check_frozen_task(Product::Postgres, 40_000));
    let between_requests = Box::pin(check_frozen_task(Product::MySql, 4000));

    tokio::join!(in_request, between_requests);
}
