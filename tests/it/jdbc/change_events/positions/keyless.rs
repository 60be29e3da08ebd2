//! Tests how PostgreSQL finds the changed rows of a table without a key.

use super::*;

fn row(op: &str, n: i32) -> SinkRecord {
    event_of("t", op, &[], &[int("n", n), text("note", "a")])
}

fn update(old: i32, new: i32) -> SinkRecord {
    let image = |name, n| (name, structure("t.Value", &[int("n", n), text("note", "a")]));
    let images = [image("before", old), image("after", new)].map(|(name, (_, schema, value))| (name, schema, value));

    let source = structure("source", &[text("connector", "postgresql"), text("schema", "public"), text("table", "t")]);
    let [before, after] = images;
    record("t", &[], structure("t.Envelope", &[before, after, source, text("op", "u")]).2)
}

/// Copies the rows, and then applies the changes in one batch.
async fn apply(replica: &Replica, rows: impl IntoIterator<Item = i32>, changes: impl IntoIterator<Item = SinkRecord>) {
    let mut topics = Topics::of(rows.into_iter().map(|n| row("r", n)));
    topics.append([row("c", -1)]);
    let mut consumer = Consumer::caught_up(replica, &topics).await;

    topics.append(changes);
    consumer.catch_up(&topics).await;
    consumer.task.stop().await.unwrap();
}

/// Returns how often the table is scanned to delete a quarter of its rows, and to update another quarter.
async fn scans(rows: i32) -> u64 {
    let replica = Replica::with(Product::Postgres, SETTINGS).await;
    let changes = (0..rows / 4).flat_map(|n| [row("d", 4 * n), update(4 * n + 1, rows + n)]);
    apply(&replica, 0..rows, changes).await;

    // The server publishes the statistics of a session when that ends.
    let database = replica.config["connection.url"].rsplit('/').next().unwrap().split('?').next().unwrap();
    let statistic = |name: &str| -> u64 {
        let query = format!("SELECT {name} FROM pg_stat_user_tables WHERE relname = 't'");
        postgres().run_in(database, &query).parse().unwrap()
    };
    assert!(holds_within(WAIT_TIMEOUT, async || statistic("n_tup_del") >= rows as u64 / 2).await);
    let scans = statistic("seq_scan");

    let expected = format!("{}|{}", rows / 4 * 3 + 1, rows / 4);
    replica.assert_equal(&format!("count(*), count(*) FILTER (WHERE n >= {rows})"), &[&expected]).await;
    scans
}

#[tokio::test]
async fn scans_do_not_grow_with_the_number_of_changes() {
    for rows in [200, 2000] {
        let scans = scans(rows).await;
        assert!(scans <= 5, "{scans} scans of {rows} rows");
    }
}

#[tokio::test]
async fn each_delete_removes_one_of_several_equal_rows() {
    let replica = Replica::with(Product::Postgres, SETTINGS).await;

    apply(&replica, [1, 1, 1, 2, 2], [row("d", 1), row("d", 2), row("d", 1), update(2, 3), update(3, 1)]).await;
    replica.assert_equal("n", &["-1", "1", "1"]).await;
}

#[tokio::test]
async fn rows_with_reformatted_values_are_found() {
    let replica = Replica::with(Product::Postgres, SETTINGS).await;
    replica.run("CREATE TABLE t (n numeric(12, 2), note text)").await;

    apply(&replica, [1, 2, 3], [row("d", 1), row("d", 2)]).await;
    replica.assert_equal("n", &["-1.00", "3.00"]).await;
}

#[tokio::test]
async fn updates_keep_their_order_if_a_constraint_needs_it() {
    let replica = Replica::with(Product::Postgres, SETTINGS).await;
    replica.run("CREATE TABLE t (n int, note text, EXCLUDE (n WITH =))").await;

    apply(&replica, [1, 2], [update(1, 3), update(2, 1), update(3, 2)]).await;
    replica.assert_equal("n", &["-1", "1", "2"]).await;
}
