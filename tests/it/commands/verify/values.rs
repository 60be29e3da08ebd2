//! Tests that values are compared with the source's own, for each kind of target and pipeline.

use serde_json::{Value, json};

use super::{Database, await_tables, delete_connectors, differences, run, verify};
use crate::support::mariadb::mariadb;
use crate::support::node::{Setup, TestNode};
use crate::support::postgres::postgres;

const TYPES: &str = r#"
    CREATE TYPE mood AS ENUM ('ok'); CREATE TYPE pair AS (a int, b text); CREATE EXTENSION hstore;
    CREATE TABLE "Wide ""é" AS SELECT 1 AS id, true a, 0.1::real b, 1e-300::float8 c, 12345678901234567890.1230 d,
        1.5::numeric(9,3) e, 1234.5::money f, 'a'::char(3) g, E'\t\\N\n é' h, '\x00ff'::bytea i, date '2024-02-29' j,
        time '01:02:03.45' k, timetz '01:02:03+00' l, timestamp '2024-02-29' m,
        timestamptz '2024-02-29 1:2:3.000004+2' n, interval '1 year -2 days 03:00:00.5' o,
        '{"b": 1.50,  "a": []}'::json p, '{"b": 1}'::jsonb q, B'0101'::bit(4) r, ARRAY['a,"', NULL, 'NULL'] s,
        ARRAY[1.50] t, ARRAY[now()] u, gen_random_uuid() v, inet '10.0.0.1' w, 'ok'::mood x, (1, 'a b')::pair y,
        point(1.5, 2) z, 'a=>1'::hstore aa, int4range(1, 5) ab, date 'infinity' ac, 'NaN'::float8 ad;
    ALTER TABLE "Wide ""é" ADD PRIMARY KEY (id); INSERT INTO "Wide ""é" VALUES (2);
    CREATE TABLE keys AS SELECT now() a, 1.50 b, 'a'::char(3) c, '\x01'::bytea d, n FROM generate_series(1, 2) n;
    ALTER TABLE keys ADD PRIMARY KEY (n, a, b, c, d);
    CREATE TABLE keyless AS SELECT n % 2 AS n FROM generate_series(1, 4500) n;
    ALTER TABLE keyless REPLICA IDENTITY FULL;
    CREATE TABLE vacant (id int PRIMARY KEY)"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn replicated_types_are_equal_in_each_target() {
    let source = Database::create(postgres(), TYPES);

    let target = Database::create(postgres(), "SELECT");
    check_replica(&source, &target.url(), |sql| drop(target.run(sql))).await;

    let name = &source.name;
    mariadb().run(&format!("CREATE DATABASE {name}"));
    let url = format!("mariadb://root@127.0.0.1:{}/{name}", mariadb().port);
    check_replica(&source, &url, |sql| drop(mariadb().run(&format!("USE {name}; {}", sql.replace('"', "`"))))).await;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("copy.db");
    let execute = |sql: &str| rusqlite::Connection::open(&file).unwrap().execute_batch(sql).unwrap();
    check_replica(&source, &format!("sqlite:{}", file.display()), execute).await;
}

async fn check_replica(source: &Database<'_>, target: &str, execute: impl Fn(&str)) {
    let node = Setup::memory().start().await;
    let url = &node.url;
    source.replicate(url, target, &[]).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(url, &[]).await.expect(0, &["4 tables"]);

    execute(
        r#"UPDATE "keys" SET n = 3 WHERE n = 1; INSERT INTO keyless VALUES (1), (1); INSERT INTO vacant VALUES (1)"#,
    );
    let expected = json!({"public.keyless": [0, 2, 0], "public.keys": [1, 1, 0], "public.vacant": [0, 1, 0]});
    assert_eq!(differences(&verify(url, &["--json"]).await.json()), expected, "{target}");
    verify(url, &["--repair"]).await.expect(0, &[]);

    delete_connectors(url).await;
}

/// Creates a pipeline that unwraps events and upserts them.
async fn create_classic(node: &TestNode, source: &Database<'_>, target: &str) {
    let port = source.server.port.to_string();
    let schemas = [("key.converter", "JsonConverter"), ("value.converter", "JsonConverter")];

    let source = [
        ("connector.class", "PostgresConnector"),
        ("database.hostname", "127.0.0.1"),
        ("database.port", &port),
        ("database.user", "postgres"),
        ("database.dbname", &source.name),
        ("slot.name", &source.name),
        ("topic.prefix", "shop"),
        ("column.mask.with.3.chars", "public.people.pin"),
        ("decimal.handling.mode", "double"),
        ("skipped.operations", "t"),
        ("transforms", "route"),
        ("transforms.route.type", "RegexRouter"),
        ("transforms.route.regex", r"shop\.public\.([a-z]+).*"),
        ("transforms.route.replacement", "t_$1"),
    ];
    let sink = [
        ("connector.class", "JdbcSinkConnector"),
        ("connection.url", target),
        ("topics.regex", "t_.*"),
        ("consumer.override.metadata.max.age.ms", "200"),
        ("insert.mode", "upsert"),
        ("pk.mode", "record_key"),
        ("delete.enabled", "true"),
        ("auto.create", "true"),
        ("transforms", "unwrap,rename,mask"),
        ("transforms.unwrap.type", "io.debezium.transforms.ExtractNewRecordState"),
        ("transforms.unwrap.add.fields", "op,lsn"),
        ("transforms.rename.type", "org.apache.kafka.connect.transforms.ReplaceField$Value"),
        ("transforms.rename.renames", "amount:total"),
        ("transforms.mask.type", "org.apache.kafka.connect.transforms.MaskField$Value"),
        ("transforms.mask.fields", "name"),
        ("transforms.mask.predicate", "tombstone"),
        ("transforms.mask.negate", "true"),
        ("predicates", "tombstone"),
        ("predicates.tombstone.type", "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone"),
    ];

    node.create("shop-source", &[&source[..], &schemas].concat()).await;
    node.create("shop-sink", &[&sink[..], &schemas].concat()).await;
    node.wait_until_running("shop-sink", 1).await;
    await_tables(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn classic_pipeline_is_compared_through_its_transformations() {
    let source = Database::create(
        postgres(),
        "CREATE TABLE people (id int PRIMARY KEY, name text, pin text, born date, seen timestamp, at timestamptz); \
         INSERT INTO people VALUES (1, 'Ann', '1234', now(), now(), now()); \
         CREATE TABLE lossy (id int PRIMARY KEY, amount numeric, consent boolean DEFAULT true); \
         INSERT INTO lossy VALUES (1, 19.99, false), (2, 0.12345678901234567890, false), (3, 1, NULL); \
         CREATE TABLE shard1 (id int PRIMARY KEY); CREATE TABLE shard2 (id int PRIMARY KEY)",
    );
    let target = Database::create(postgres(), "SELECT");
    let node = Setup::memory().start().await;
    let url = &node.url;
    let jdbc_url = format!("jdbc:postgresql://127.0.0.1:{}/{}?user=postgres", target.server.port, target.name);
    create_classic(&node, &source, &jdbc_url).await;

    verify(url, &["t_people"]).await.expect(0, &["not compared: __op, __lsn"]);
    verify(url, &["shard1"]).await.expect(3, &["t_shard also gets another table's rows"]);
    verify(url, &["lossy", "--repair"]).await.expect(3, &["changed: id=2\n", "differ: total", "still differs"]);

    let has_mark = async || {
        let list = run(url, &["tables", "shop-source", "--json"]).await.json();
        let is_marked = |table: &Value| table["name"] == "public.people" && table["marks"] != json!([]);
        list["tables"].as_array().unwrap().iter().any(is_marked)
    };
    source.run("TRUNCATE people");
    node.until("the skipped truncation marks its table", has_mark).await;
    verify(url, &["people", "--repair"]).await.expect(0, &["extra: id=1"]);
    assert!(!has_mark().await);

    run(url, &["pause", "shop-sink"]).await.expect(0, &[]);
    source.run("INSERT INTO people VALUES (2)");
    verify(url, &["people"]).await.expect(3, &["shop-sink is not running"]);

    delete_connectors(url).await;
}
