//! Writes histories that need several transactions: in one batch, and with a new task for each record.

use super::super::backfills::markers_of;
use super::*;

struct History {
    /// The statement that creates the table, unless the sink does.
    table: Option<&'static str>,
    events: Vec<SinkRecord>,
    columns: &'static str,
    rows: &'static [&'static str],
}

impl History {
    async fn write(&self, product: Product, records_per_task: usize) {
        let replica = Replica::with(product, SETTINGS).await;
        if let Some(statement) = self.table {
            replica.run(statement).await;
        }

        let mut topics = Topics::of([]);
        for events in self.events.chunks(records_per_task) {
            topics.append(events.to_vec());
            Consumer::start(&replica.config, &replica.context, &topics, 0).await.poll(&topics).await;
        }

        Consumer::caught_up(&replica, &topics).await;
        assert_eq!(replica.work_tables().await, []);

        // The worker clears the statuses of a task that ends.
        replica.context.health().reset();
        replica.assert_equal(self.columns, self.rows).await;
    }
}

fn migration() -> History {
    let in_region = |region: &str, cents| event_of("t", "c", &[int("id", 1), text("region", region)], &[price(cents)]);
    let events = vec![
        event("c", 7, &[int("price", 1)]),
        event_of("t", "t", &[], &[]),
        event("c", 1, &[int("price", 1)]),
        event("u", 1, &[price(1999), text("region", "eu")]),
        in_region("EU", 5),
    ];

    History { table: None, events, columns: "region, price", rows: &["EU|0.05", "eu|19.99"] }
}

fn changed_key() -> History {
    let mut delete = event("d", 1, &[]);
    let mut create = event("c", 2, &[int("n", 3), text("note", OMITTED)]);
    delete.headers.push(Header { key: "__debezium.newkey".into(), value: create.key.clone() });
    create.headers.push(Header { key: "__debezium.oldkey".into(), value: delete.key.clone() });

    let events = vec![event("c", 1, &[int("n", 1), text("note", "long")]), delete, create];
    History { table: None, events, columns: "id, n, note", rows: &["2|3|long"] }
}

fn omitted_value_of_a_conflict() -> History {
    let seat = |op, id, seat, note| event(op, id, &[int("seat", seat), text("note", note)]);
    let events =
        vec![seat("c", 1, 1, "a"), seat("c", 2, 1, "long"), seat("u", 2, 1, OMITTED), seat("u", 2, 2, OMITTED)];

    let table = Some("CREATE TABLE t (id int PRIMARY KEY, seat int UNIQUE, note text)");
    History { table, events, columns: "id, seat, note", rows: &["1|1|a", "2|2|long"] }
}

fn stale_rows_in_a_unique_index() -> History {
    let seats = |first: i32| (0..60).map(|seat| event("r", first + seat, &[int("seat", seat)])).collect::<Vec<_>>();
    let [begin, end] = markers_of("a", r#"["id"]"#, &[int("id", 0)]);
    let events = [seats(0), vec![event("c", -1, &[int("seat", 0)]), begin], seats(100), vec![end]].concat();

    let table = Some("CREATE TABLE t (id int PRIMARY KEY, seat int UNIQUE)");
    History { table, events, columns: "min(id), count(*)", rows: &["100|60"] }
}

fn key_widened_during_a_copy() -> History {
    let read = |code, price| event_of("t", "r", &[text("code", code), price], &[]);
    let [begin, end] = markers_of("a", r#"["code","price"]"#, &[text("code", ""), price(0)]);
    let old = |code| read(code, int("price", 20));

    let events = vec![old("a"), old("A"), begin, old("a"), read("b", price(i64::MAX)), end];
    History { table: None, events, columns: "code", rows: &["a", "b"] }
}

fn copy_without_a_key() -> History {
    let row = |op, n| event_of("t", op, &[], &[int("n", n)]);
    let [begin, end] = markers_of("a", "[]", &[int("n", 0)]);

    let events = vec![row("c", 1), begin, row("r", 2), row("r", 2), row("c", 4), row("d", 4), end, row("c", 3)];
    History { table: None, events, columns: "n", rows: &["2", "2", "3"] }
}

async fn check_histories(product: Product) {
    for history in [migration(), omitted_value_of_a_conflict(), key_widened_during_a_copy(), copy_without_a_key()] {
        history.write(product, usize::MAX).await;
        history.write(product, 1).await;
    }

    changed_key().write(product, usize::MAX).await;
    stale_rows_in_a_unique_index().write(product, 120).await;
}

#[tokio::test]
async fn histories_end_equal_in_sqlite() {
    check_histories(Product::Sqlite).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn histories_end_equal_in_postgres() {
    check_histories(Product::Postgres).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn histories_end_equal_in_mariadb() {
    check_histories(Product::MySql).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn large_copy_is_swept_in_the_background() {
    let [begin, end] = markers_of("a", r#"["id"]"#, &[int("id", 0)]);
    let reads = (1..=50_000).map(|id| event("r", id, &[])).collect();

    let events = [vec![event("c", 0, &[]), begin], reads, vec![end, event("d", 1, &[])]].concat();

    for product in [Product::Postgres, Product::MySql] {
        let replica = Replica::with(product, SETTINGS).await;
        Consumer::caught_up(&replica, &Topics::of(events.clone())).await;

        replica.assert_equal("min(id), count(*)", &["2|49999"]).await;
        assert_eq!(replica.work_tables().await, []);
    }
}
