//! Tests how the source reads the catalog and the existing rows.

use std::collections::BTreeSet;
use std::sync::mpsc::TryRecvError;

use super::fixture::Pipeline;
use crate::support::copy_worker::SOURCE;
use crate::support::mariadb::is_mysql;

/// Key types, with values in ascending order. With 100 rows for each value, the first chunk ends within the third.
const KEYS: &[(&str, &str)] = &[
    ("enum('z', '3', 'a')", "0|1|2|3"),
    ("set('z', 'm', 'a')", "0|1|3|4"),
    ("set('z', 'y', 'x', 'w', 'v', 'u', 't', 's', 'r', 'q', 'p', 'o', 'n')", "0|3|4096|8191"),
    ("bit(64)", "0|49|18446744073709551614|18446744073709551615"),
    ("bigint unsigned", "0|1|18446744073709551614|18446744073709551615"),
    ("float", "-1|0.1|52.520008|52.52002"),
    ("double", "-1e300|0.1|0.30000000000000004|1e300"),
    ("decimal(40, 30)", "-2|-1.5|1.000000000000000000000000000001|1.000000000000000000000000000002"),
    ("binary(2)", "x'0000'|x'2700'|x'ff00'|x'ff01'"),
    ("varchar(5) COLLATE latin1_german2_ci", "''|'ä'|'ß'|'Z'"),
    ("char(5) CHARSET utf16", "'a'|'B'|'é'|'Z'"),
    ("year", "0|1901|2155"),
    ("time(2)", "'-838:00:00'|'-00:00:00.01'|'100:00:00'|'100:00:00.01'"),
    ("datetime(6)", "'1000-01-01'|'2020-01-01'|'2020-01-01 00:00:00.000001'|'9999-12-31'"),
    ("text", r"'%'|'a_!x'|'abc\n'|'ABD'"),
    ("blob", "x'00'|x'5c25ff01'|x'fffefd00'|x'ffff'"),
];
const MARIADB_KEYS: &[(&str, &str)] = &[
    ("uuid", "'ff3e4567-e89b-12d3-a456-426614174000'|'123e4567-e89b-12d3-a456-426614174001'|UUID()|UUID()"),
    ("inet6", "'::'|'::1'|'1::'|'ffff::'"),
];
/// No target can hold these.
const ZERO_DATE_KEYS: &[(&str, &str)] =
    &[("date", "0|'2020-00-00'|'2020-02-30'"), ("timestamp DEFAULT 0", "0|'1970-01-01 00:00:01'|'2020-01-01'")];

fn keys() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    KEYS.iter().chain(if is_mysql() { &[] } else { MARIADB_KEYS })
}

/// Returns a table with the numbers `i` below `count`, which may be up to 1,000.
fn numbers(count: usize) -> String {
    format!("(WITH RECURSIVE s (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i + 1 < {count}) SELECT i FROM s)")
}

/// Creates a table whose rows are numbered in `n`, and returns how many it has.
fn create_keyed(
    pipeline: &Pipeline,
    table: &str,
    (sql_type, values): (&str, &str),
    order: &str,
    repeats: usize,
) -> usize {
    let prefix = if matches!(sql_type, "text" | "blob") { "(3)" } else { "" };
    let values = values.split('|').flat_map(|value| std::iter::repeat_n(value, repeats));
    let rows: Vec<String> = values.enumerate().map(|(n, value)| format!("({value}, {n}, 0)")).collect();

    pipeline.shop.run(&format!(
        "SET sql_mode = 'ALLOW_INVALID_DATES';
         CREATE TABLE {table} (k {sql_type}, n int, v int, PRIMARY KEY (k{prefix} {order}, n));
         INSERT INTO {table} VALUES {}",
        rows.join(",")
    ));
    rows.len()
}

/// Waits until the table's entry in the source's list mentions `expected`.
async fn await_listed(pipeline: &Pipeline, table: &str, expected: &str) {
    let is_listed = async || {
        let list = pipeline.copy.get(&format!("{SOURCE}/tables")).await;
        let mut tables = list["tables"].as_array().into_iter().flatten();

        tables.any(|it| it["name"] == format!("shop.{table}") && it.to_string().contains(expected))
    };

    assert!(pipeline.copy.reaches(is_listed).await, "{table} is not listed with {expected:?}");
}

/// Checks that each row is read once, and that the first change does not make the source mark the table.
async fn assert_copied_once(pipeline: &Pipeline, tables: &[(String, usize)]) {
    let Pipeline { copy, shop, .. } = pipeline;
    pipeline.create_source(&[("value.converter.schemas.enable", "false")]).await;
    assert!(copy.reaches(async || copy.is_only_streaming().await).await);

    for (table, _) in tables {
        shop.run(&format!("SET sql_mode = 'ALLOW_INVALID_DATES'; UPDATE {table} SET v = 1 WHERE n = 0"));
    }

    shop.run("CREATE TABLE marker (id int PRIMARY KEY) SELECT 1 AS id");
    assert!(copy.reaches(async || copy.topic_end("marker").await > 0 && copy.is_only_streaming().await).await);

    for (table, rows) in tables {
        let events = copy.events(table, 0).await;
        let distinct: BTreeSet<_> = events.iter().filter_map(|event| event["after"]["n"].as_u64()).collect();

        assert_eq!((distinct.len(), events.len()), (*rows, rows + 1), "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn chunks_continue_after_every_type_of_key() {
    let pipeline = Pipeline::new(&[]).await;
    let mut tables = Vec::new();

    for (index, key) in keys().chain(ZERO_DATE_KEYS).enumerate() {
        for order in ["asc", "desc"] {
            let table = format!("{order}{index}");
            tables.push((table.clone(), create_keyed(&pipeline, &table, *key, order, 100)));
        }
    }

    assert_copied_once(&pipeline, &tables).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn catalog_agrees_with_the_log() {
    let hides_keys = ["--loose-show-gipk-in-create-table-and-information-schema=OFF"];
    let pipeline = Pipeline::new(&hides_keys).await;

    let columns: String = keys().enumerate().map(|(index, (sql_type, _))| format!("c{index} {sql_type}, ")).collect();
    let columns = columns + r"e enum('😀', 'a''\\'), j json, g point, l longtext, z char(0), h int INVISIBLE";
    let definitions = [
        format!("{columns})"),
        format!("{columns}) ENGINE MyISAM"),
        "UNIQUE z (s, n), UNIQUE a (n, s))".to_owned(),
        "UNIQUE (s(5)), UNIQUE (n, v))".to_owned(),
        "PRIMARY KEY (s(5))) ENGINE MyISAM".to_owned(),
        "PRIMARY KEY (s)) ENGINE MEMORY".to_owned(),
        "PRIMARY KEY (s(1), n)) PARTITION BY HASH (n) PARTITIONS 3".to_owned(),
    ];

    let mut tables = Vec::new();
    for (index, definition) in definitions.iter().enumerate() {
        pipeline.shop.run(&format!(
            "/*!80030 SET sql_generate_invisible_primary_key = {} */;
             CREATE TABLE t{index} (n int NOT NULL, s varchar(9) NOT NULL, v int, {definition};
             INSERT INTO t{index} (n, s) SELECT i, i FROM {} a",
            index == 0,
            numbers(300)
        ));
        tables.push((format!("t{index}"), 300));
    }

    assert_copied_once(&pipeline, &tables).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn repair_finds_every_type_of_key() {
    let pipeline = Pipeline::new(&[]).await;
    let create = |(index, key): (usize, &(&str, &str))| create_keyed(&pipeline, &format!("t{index}"), *key, "", 1);
    let counts: Vec<usize> = keys().enumerate().map(create).collect();
    pipeline.replicate(&[]).await;

    for (index, rows) in counts.iter().enumerate() {
        pipeline.await_target(&format!("SELECT count(*) FROM t{index}"), &rows.to_string()).await;
    }
    pipeline.await_healthy().await;

    for index in 0..counts.len() {
        pipeline.on_target(&format!("UPDATE t{index} SET n = n + 10, v = 1")).unwrap();
    }
    pipeline.copy.run(&["verify", "copy-sink", "--repair"]).await.expect(0, &[]);

    for (index, rows) in counts.iter().enumerate() {
        pipeline.await_target(&format!("SELECT count(*), sum(v) FROM t{index}"), &format!("{rows}|0")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn chunk_ends_early_if_its_rows_grow() {
    let pipeline = Pipeline::new(&[]).await;
    let rows = format!("SELECT i AS n, 0 AS v, REPEAT('x', (i > 300) * 200000) AS pad FROM {} a", numbers(400));
    pipeline.shop.run(&format!("CREATE TABLE t (n int PRIMARY KEY, v int, pad longtext) {rows}"));

    pipeline.create_source(&[("column.truncate.to.1.chars", "shop.t.pad")]).await;
    await_listed(&pipeline, "t", "streaming").await;

    assert_eq!(pipeline.copy.event_count("t").await, 400);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn chunk_waits_for_a_streamed_commit() {
    const PLUGIN: &str = "--plugin-load=semisync_source.so";
    let (servers, variable): (&[&[&str]], _) = if is_mysql() {
        (&[&[PLUGIN], &[PLUGIN, "--gtid-mode=OFF"]], "rpl_semi_sync_source")
    } else {
        (&[&["--rpl-semi-sync-master-wait-point=AFTER_SYNC"]], "rpl_semi_sync_master")
    };

    for options in servers {
        let pipeline = Pipeline::new(options).await;
        let Pipeline { copy, shop, .. } = &pipeline;
        shop.run("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'old')");
        pipeline.replicate(&[]).await;
        pipeline.await_target("SELECT v FROM t", "old").await;
        pipeline.await_healthy().await;

        // No replica acknowledges the update.
        shop.run(&format!("SET GLOBAL {variable}_timeout = 300000, GLOBAL {variable}_enabled = ON"));
        let overlap = async {
            pipeline.await_target("SELECT v FROM t", "new").await;
            assert_eq!(shop.run("SELECT v FROM t"), "old");

            pipeline.on_target("INSERT INTO t VALUES (2, 'stale')").unwrap();
            copy.request_copy(&["t"]).await;
            await_listed(&pipeline, "t", "semi-synchronous").await;
            shop.run(&format!("SET GLOBAL {variable}_enabled = OFF"));
        };
        while_repeating(&pipeline, "UPDATE t SET v = 'new'", overlap);

        pipeline.await_target("SELECT v FROM t", "new").await;
    }
}

/// Runs `steps` while another thread repeats `sql`.
fn while_repeating(pipeline: &Pipeline, sql: &str, steps: impl Future<Output = ()>) {
    let (running, stopped) = std::sync::mpsc::channel::<()>();
    let shop = &pipeline.shop;

    std::thread::scope(|scope| {
        // A panic drops the sender too.
        let _running = running;
        scope.spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                shop.run(sql);
            }
        });

        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(steps));
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn snapshot_resumes_after_a_kill() {
    const ROWS: u64 = 300_000;

    let mut pipeline = Pipeline::new(&[]).await;
    let rows = format!("SELECT a.i * 1000 + b.i AS id FROM {} a, {} b", numbers(300), numbers(1000));
    pipeline.shop.run(&format!("CREATE TABLE t (id int PRIMARY KEY) {rows}"));

    pipeline.create_source(&[("value.converter.schemas.enable", "false")]).await;
    let copy = &mut pipeline.copy;
    assert!(copy.reaches(async || copy.event_count("t").await > ROWS * 2 / 3).await);

    assert!(copy.is_copying("t").await);
    copy.worker.kill().await;
    copy.start_worker().await;
    assert!(copy.reaches(async || copy.is_only_streaming().await).await);

    let sent = copy.event_count("t").await;
    assert!((ROWS..ROWS + ROWS * 2 / 3).contains(&sent), "{sent} rows were sent");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn keyless_tables_are_copied_under_writes() {
    let pipeline =
        Pipeline::new(if is_mysql() { &["--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"] } else { &[] }).await;
    let engines = ["innodb", "myisam"];
    for engine in engines {
        pipeline.shop.run(&format!("CREATE TABLE {engine} ENGINE {engine} SELECT i % 7 AS n FROM {} a", numbers(500)));
    }

    let write = |table| format!("INSERT INTO {table} VALUES (1); DO SLEEP(0.005);");
    while_repeating(&pipeline, &engines.map(write).concat().repeat(50), async {
        pipeline.replicate(&[]).await;
        pipeline.await_healthy().await;
    });

    for table in engines {
        let query = format!("SELECT concat(count(*), ' ', sum(n)) FROM {table}");
        let expected = pipeline.shop.run(&format!("UPDATE {table} SET n = 1000000 WHERE n = 2 LIMIT 1; {query}"));

        pipeline.await_target(&query, &expected).await;
    }
}

/// Creates a copy of a large table without a key, and returns while its rows are being sent.
async fn start_long_scan() -> Pipeline {
    let mut pipeline = Pipeline::new(&[]).await;
    pipeline.copy.use_blocks();

    pipeline.shop.run(&format!(
        "CREATE TABLE other (id int PRIMARY KEY);
         CREATE TABLE log (n int, pad text, KEY (n)) SELECT a.i * 1000 + b.i AS n, REPEAT('x', 200) AS pad FROM {} a, {} b",
        numbers(500),
        numbers(1000)
    ));

    pipeline.replicate(&[]).await;
    assert!(pipeline.copy.reaches(async || pipeline.copy.topic_end("log").await > 10).await);
    pipeline
}

/// The changed rows are among the last to be read.
const CHANGES_DURING_SCAN: &str = "
    INSERT INTO log VALUES (-1, ''); UPDATE log SET n = -2 WHERE n = 499999; DELETE FROM log WHERE n IN (-1, 499998);
    INSERT INTO log VALUES (-3, ''); INSERT INTO other VALUES (1)";

async fn await_equal_log(pipeline: &Pipeline) {
    let query = "SELECT concat(count(*), ' ', sum(n)) FROM log";

    pipeline.await_healthy().await;
    pipeline.await_target(query, &pipeline.shop.run(query)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn other_tables_stream_while_one_without_a_key_is_read() {
    let pipeline = start_long_scan().await;
    let Pipeline { copy, shop, .. } = &pipeline;

    let earlier = copy.topic_end("other").await;
    shop.run(CHANGES_DURING_SCAN);
    assert!(copy.reaches(async || copy.topic_end("other").await > earlier).await);
    let blocks = copy.topic_end("log").await;

    await_equal_log(&pipeline).await;
    let all_blocks = copy.topic_end("log").await;
    assert!(blocks + 50 < all_blocks, "the change has waited for {blocks} of {all_blocks} blocks");
    assert!(!copy.worker.log().contains("may differ from its source"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn kill_during_a_scan_loses_none_of_its_deferred_changes() {
    let mut pipeline = start_long_scan().await;

    pipeline.shop.run(CHANGES_DURING_SCAN);
    pipeline.await_target("SELECT id FROM other", "1").await;
    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;

    await_equal_log(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn missing_privileges_are_named_and_drop_nothing() {
    let pipeline = Pipeline::new(&[]).await;
    let run = |sql: &str| pipeline.shop.run(&sql.replace("copier", "copier@'127.0.0.1'"));
    run("CREATE TABLE parent (id int PRIMARY KEY, v int) SELECT 1 AS id UNION SELECT 2;
         CREATE TABLE child (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE);
         INSERT INTO child VALUES (1), (2);
         REVOKE SELECT, LOCK TABLES ON *.* FROM copier; GRANT SELECT ON shop.* TO copier");

    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT count(*) FROM child, parent", "4").await;
    run("DELETE FROM parent WHERE id = 2");
    pipeline.await_target("SELECT count(*) FROM child, parent", "1").await;

    run("CREATE TABLE keyless (n int) ENGINE MyISAM; CREATE TABLE merged (n int) ENGINE MERGE UNION (keyless)");
    await_listed(&pipeline, "keyless", "GRANT LOCK TABLES ON `shop`.* TO `copier`@`127.0.0.1`").await;
    await_listed(&pipeline, "merged", "does not cover the engine").await;

    run("GRANT SELECT (id) ON parent TO copier; REVOKE SELECT ON shop.* FROM copier; DROP TABLE merged");
    await_listed(&pipeline, "parent", "GRANT SELECT ON `shop`.`parent`").await;
    await_listed(&pipeline, "child", "GRANT SELECT ON `shop`.`child`").await;
    assert!(pipeline.copy.reaches(async || pipeline.copy.problem().await.is_some()).await);

    // The sink has caught up once it has this later table.
    run("CREATE TABLE later (id int PRIMARY KEY) SELECT 7 AS id; GRANT SELECT ON later TO copier");
    pipeline.await_target("SELECT * FROM child, later, (SELECT id, v FROM parent) p", "1|7|1|").await;

    run("GRANT SELECT, LOCK TABLES ON shop.* TO copier; UPDATE parent SET v = 5");
    pipeline.await_target("SELECT v FROM parent", "5").await;
    pipeline.await_healthy().await;
}
