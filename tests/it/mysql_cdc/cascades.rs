//! Tests that `copy` repairs only the children of the parents that a statement has deleted or changed.

use serde_json::Value;

use super::fixture::Pipeline;
use crate::support::copy_worker::{CopyWorker, SINK, SOURCE};

/// Each table has this many rows that no cascade reaches. They show whether it was copied again.
const BYSTANDERS: u64 = 300;

/// The users below 10 have five orders each, with two items each. So has the user 100, with `{bystanders}` orders.
const SHOP: &str = "
    CREATE TABLE users (id int PRIMARY KEY) SELECT n id FROM {100} a;
    CREATE TABLE orders (id int PRIMARY KEY, user_id int, FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE CASCADE);
    CREATE TABLE items (order_id int, line int, PRIMARY KEY (order_id, line),
        FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE);
    INSERT INTO orders SELECT n, (n + 4) DIV 5 FROM {45} a UNION ALL SELECT 1000 + n, 100 FROM {bystanders} b;
    INSERT INTO items SELECT id, n FROM orders, {2} a";

/// Other actions and types. The tags have a collation that ignores case, the visits and the pivot table have no
/// key, and the key of a profile changes with its user's.
const VARIANTS: &str = "
    CREATE TABLE notes (id bigint unsigned, day date, user_id int, PRIMARY KEY (id, day),
        FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE SET NULL ON UPDATE CASCADE);
    INSERT INTO notes SELECT 18446744073709550000 + n, '2026-02-03', IF(n < 20, n, 100) FROM {bystanders} a;

    CREATE TABLE comments (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES comments (id) ON DELETE CASCADE);
    INSERT INTO comments SELECT n, IF(n BETWEEN 2 AND 4, n - 1, NULL) FROM {bystanders} a ORDER BY n;

    CREATE TABLE files (hash binary(2), name char(4) COLLATE utf8mb4_bin, PRIMARY KEY (hash, name));
    CREATE TABLE parts (id varbinary(9) PRIMARY KEY, hash binary(2), name char(4) COLLATE utf8mb4_bin,
        FOREIGN KEY (hash, name) REFERENCES files (hash, name) ON DELETE CASCADE);
    INSERT INTO files VALUES (x'00ff', 'ä''b'), (x'00ff', 'Ä''b'), (x'00ff', 'c');
    INSERT INTO parts SELECT CONCAT(x'ff00', n), x'00ff', ELT(LEAST(n, 3), 'ä''b', 'Ä''b', 'c') FROM {bystanders} a;
    CREATE TABLE links (hash binary(2), name char(4) COLLATE utf8mb4_bin,
        FOREIGN KEY (hash, name) REFERENCES files (hash, name) ON DELETE CASCADE) SELECT hash, name FROM parts;

    CREATE TABLE tags (name varchar(9) PRIMARY KEY) SELECT 'a' name;
    CREATE TABLE labels (id int PRIMARY KEY, tag varchar(9), FOREIGN KEY (tag) REFERENCES tags (name) ON DELETE CASCADE);
    CREATE TABLE prints (id int PRIMARY KEY, label int, FOREIGN KEY (label) REFERENCES labels (id) ON DELETE CASCADE);
    CREATE TABLE visits (user_id int, FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE CASCADE);
    CREATE TABLE profiles (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES users (id) ON UPDATE CASCADE);
    INSERT INTO profiles VALUES (11); INSERT INTO labels VALUES (1, 'A');
    INSERT INTO prints VALUES (1, 1); INSERT INTO visits SELECT IF(n < 5, n DIV 2 + 1, 100) FROM {bystanders} a;

    CREATE TABLE order_tag (order_id int NOT NULL, user_id int, FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE,
        FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE SET NULL ON UPDATE CASCADE);
    INSERT INTO order_tag SELECT id, IF(id < 100, id DIV 3 + 1, 100) FROM orders, {2} a";

/// The order 6 returns under another user and without its items, before any repair can have seen it absent. The comment
/// 3 returns without a parent, before any event can have found it.
const CASCADES: &str = "
    DELETE FROM users WHERE id = 1;
    BEGIN; DELETE FROM users WHERE id = 2; INSERT INTO orders VALUES (6, 3); COMMIT;
    UPDATE users SET id = 111 WHERE id = 11;
    BEGIN; DELETE FROM comments WHERE id = 1; INSERT INTO comments VALUES (3, NULL); COMMIT;
    DELETE FROM files WHERE name = 'ä''b';
    DELETE FROM tags";

/// Returns a table expression whose column `n` has the numbers from 1 to at most 1000.
pub(super) fn numbers(count: u64) -> String {
    format!("(WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {count}) SELECT n FROM s)")
}

/// Replaces each count in braces with that many numbers.
fn with_numbers(sql: &str, bystanders: u64) -> String {
    let sql = sql.replace("{bystanders}", &numbers(bystanders));

    [2, 45, 100].into_iter().fold(sql, |sql, count| sql.replace(&format!("{{{count}}}"), &numbers(count)))
}

async fn new_shop(bystanders: u64) -> Pipeline {
    let mut pipeline = Pipeline::new(&[]).await;

    pipeline.copy.use_blocks();
    pipeline.shop.run(&with_numbers(SHOP, bystanders));
    pipeline
}

async fn copied_shop(bystanders: u64) -> Pipeline {
    let pipeline = new_shop(bystanders).await;

    pipeline.replicate(&[]).await;
    await_equal_counts(&pipeline).await;
    pipeline
}

async fn await_equal_counts(pipeline: &Pipeline) {
    let query = "SELECT concat((SELECT count(*) FROM orders), ' ', (SELECT count(*) FROM items))";

    pipeline.await_target(query, &pipeline.shop.run(query)).await;
    pipeline.await_healthy().await;
}

pub(super) async fn event_counts(copy: &CopyWorker, tables: &[&str]) -> Vec<u64> {
    let mut counts = Vec::new();
    for table in tables {
        counts.push(copy.event_count(table).await);
    }
    counts
}

pub(super) async fn events_since(copy: &CopyWorker, tables: &[&str], earlier: &[u64]) -> Vec<u64> {
    event_counts(copy, tables).await.iter().zip(earlier).map(|(now, before)| now - before).collect()
}

async fn assert_not_copied_again(copy: &CopyWorker, tables: &[&str], earlier: &[u64]) {
    let counts = events_since(copy, tables, earlier).await;

    assert!(counts.iter().all(|count| *count < BYSTANDERS / 2), "{tables:?} got {counts:?} events");
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Waits until the copy's age says that it has all earlier changes.
pub(super) async fn await_complete(copy: &CopyWorker) {
    let time_ms = Some(now_ms());
    let is_complete = async || copy.get(&format!("{SINK}/age")).await["complete_through_ms"].as_i64() >= time_ms;

    assert!(copy.reaches(is_complete).await);
}

async fn set_state(copy: &CopyWorker, connector: &str, action: &str, state: &str) {
    copy.send("PUT", &format!("{connector}/{action}"), Value::Null).await;

    assert!(copy.reaches(async || copy.get(&format!("{connector}/status")).await["tasks"][0]["state"] == state).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn cascade_sends_only_its_children_at_any_size() {
    let tables = ["orders", "items"];

    for bystanders in [100, 1000] {
        let pipeline = copied_shop(bystanders).await;
        let earlier = event_counts(&pipeline.copy, &tables).await;

        pipeline.shop.run("DELETE FROM users WHERE id = 1");
        await_complete(&pipeline.copy).await;

        let remaining = pipeline.on_target("SELECT count(*) FROM items WHERE order_id <= 5");
        assert_eq!(remaining.as_deref(), Ok("0"), "the age has passed an unfinished repair");
        assert!(pipeline.copy.is_healthy().await);

        // Each table has got one cascade event, and its deletes.
        assert_eq!(events_since(&pipeline.copy, &tables, &earlier).await, [6, 11], "{bystanders}");

        // The primary key of the items serves their foreign key.
        let indexed = pipeline.on_target("SELECT tablename FROM pg_indexes WHERE indexname LIKE '%connect_fk%'");
        assert_eq!(indexed.as_deref(), Ok("orders"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn all_actions_and_types_are_followed_in_each_kind_of_target() {
    let repaired = ["orders", "items", "notes", "comments", "parts", "links", "visits", "order_tag"];
    let directory = tempfile::tempdir().unwrap();

    for product in ["postgres", "mysql", "sqlite"] {
        println!("copying to {product}");
        let pipeline = new_shop(BYSTANDERS).await;
        let Pipeline { copy, shop, .. } = &pipeline;
        shop.run(&with_numbers(VARIANTS, BYSTANDERS));
        shop.run("CREATE DATABASE moved");

        let target = match product {
            "postgres" => pipeline.target_url(),
            "mysql" => shop.url("admin").replace("/shop", "/moved"),
            _ => format!("sqlite:{}", directory.path().join("copy.db").display()),
        };
        copy.create_copy(&shop.url("copier"), &target, &[]).await;
        await_complete(copy).await;
        let earlier = event_counts(copy, &repaired).await;

        shop.run(CASCADES);
        await_complete(copy).await;
        pipeline.await_healthy().await;

        copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);
        assert_not_copied_again(copy, &repaired, &earlier).await;

        // The sink's index must not keep it from following the table.
        shop.run("ALTER TABLE orders DROP FOREIGN KEY orders_ibfk_1, DROP user_id");
        await_complete(copy).await;
        copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn pivot_table_is_repaired_while_the_same_parents_return() {
    let pipeline = new_shop(BYSTANDERS).await;
    let Pipeline { copy, shop, .. } = &pipeline;
    shop.run(
        "CREATE TABLE order_tag (order_id int NOT NULL, tag int, FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE);
        INSERT INTO order_tag SELECT id, 0 FROM orders",
    );

    pipeline.replicate(&[]).await;
    await_complete(copy).await;
    pipeline.on_target("UPDATE order_tag SET tag = -1 WHERE order_id = 1001").unwrap();

    for round in 0..60 {
        let user = round % 3 + 1;
        let order = user * 5;

        shop.run(&format!(
            "DELETE FROM users WHERE id = {user}; INSERT INTO users VALUES ({user});
            INSERT INTO orders VALUES ({order}, {user}); INSERT INTO order_tag VALUES ({order}, {round}), ({order}, {round})"
        ));
    }
    await_complete(copy).await;

    let rows = "SELECT concat(order_id, ' ', tag) FROM order_tag WHERE order_id < 1000 ORDER BY order_id, tag";
    assert_eq!(pipeline.on_target(rows), Ok(shop.run(rows)));

    // A backfill would have replaced this row.
    assert_eq!(pipeline.on_target("SELECT count(*) FROM order_tag WHERE tag = -1").as_deref(), Ok("1"));
    pipeline.await_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn cascades_survive_a_kill_at_each_stage() {
    let tables = ["orders", "items"];
    let mut pipeline = copied_shop(BYSTANDERS).await;
    let earlier = event_counts(&pipeline.copy, &tables).await;

    // The event waits in its topic, and the log has a later delete.
    set_state(&pipeline.copy, SINK, "pause", "PAUSED").await;
    pipeline.shop.run("DELETE FROM users WHERE id = 1");
    assert!(pipeline.copy.reaches(async || pipeline.copy.event_count("orders").await > earlier[0]).await);

    set_state(&pipeline.copy, SOURCE, "pause", "PAUSED").await;
    pipeline.copy.worker.kill().await;
    pipeline.shop.run("DELETE FROM users WHERE id = 2");
    pipeline.copy.start_worker().await;

    // The sink's position passes the event, and its request waits for the source.
    let query = "SELECT next_offset FROM __connect.__connect_positions WHERE topic LIKE '%orders'";
    let end = pipeline.copy.topic_end("orders").await;
    set_state(&pipeline.copy, SINK, "resume", "RUNNING").await;
    pipeline.await_target(query, &end.to_string()).await;

    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;
    set_state(&pipeline.copy, SOURCE, "resume", "RUNNING").await;

    // The orders are gone, and their items may not be.
    pipeline.await_target("SELECT count(*) FROM orders WHERE id <= 10", "0").await;
    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;

    await_equal_counts(&pipeline).await;
    assert_not_copied_again(&pipeline.copy, &tables, &earlier).await;
}

/// Returns a shop whose user 1 belongs to the only team. While the sink is paused, a delete of that team sends no
/// cascade event for the orders, because the sink has yet to ask for the user.
async fn copied_shop_with_team() -> Pipeline {
    let pipeline = new_shop(BYSTANDERS).await;
    pipeline.shop.run(
        "CREATE TABLE teams (id int PRIMARY KEY) SELECT 1 id;
         ALTER TABLE users ADD team int, ADD FOREIGN KEY (team) REFERENCES teams (id) ON DELETE CASCADE;
         UPDATE users SET team = 1 WHERE id = 1",
    );
    pipeline.replicate(&[]).await;
    await_equal_counts(&pipeline).await;
    pipeline
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn backfill_that_hides_a_deleted_parent_leaves_no_children() {
    let pipeline = copied_shop_with_team().await;
    let Pipeline { copy, shop, .. } = &pipeline;

    // The backfill removes the orders before their cascade event can follow the repair of the user.
    set_state(copy, SINK, "pause", "PAUSED").await;
    let earlier = copy.event_count("orders").await;
    shop.run("DELETE FROM teams");

    copy.request_copy(&["orders"]).await;
    assert!(copy.reaches(async || copy.event_count("orders").await > earlier + BYSTANDERS).await);
    set_state(copy, SINK, "resume", "RUNNING").await;

    await_equal_counts(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn truncation_that_hides_a_deleted_parent_leaves_no_children() {
    let pipeline = copied_shop_with_team().await;
    let Pipeline { copy, shop, .. } = &pipeline;

    // The truncation precedes the cascade event of the orders, which then finds no row that leads to the items.
    set_state(copy, SINK, "pause", "PAUSED").await;
    let earlier = copy.topic_end("orders").await;
    shop.run("DELETE FROM teams; SET foreign_key_checks = 0; TRUNCATE orders");

    let is_truncation = |event: &Value| event["op"] == "t" || event["payload"]["op"] == "t";
    assert!(copy.reaches(async || copy.events("orders", earlier).await.iter().any(is_truncation)).await);
    set_state(copy, SINK, "resume", "RUNNING").await;

    await_equal_counts(&pipeline).await;
}
