//! Tests `exact.values`, by comparing the text of all rows in both databases.

use super::{Database, delete_connectors, run, verify};
use crate::support::node::{Setup, TestNode};
use crate::support::postgres::postgres;

const TYPES: &str = "\
    CREATE EXTENSION hstore; CREATE EXTENSION cube; CREATE TYPE mood AS ENUM ('ok', 'a \"b\"'); \
    CREATE TYPE pair AS (price money, at timestamptz); CREATE DOMAIN amount AS numeric";

const PLACEHOLDER: &str = "__debezium_unavailable_value";

const VALUES: &[(&str, [&str; 3])] = &[
    ("float4", ["NaN", "-0", "7.038531e-26"]),
    ("float8", ["-Infinity", "5e-324", "0.30000000000000004"]),
    ("numeric", ["10.50", "NaN", "1e60"]),
    ("numeric(8,3)", ["-0.001", "NaN", "0"]),
    ("amount", ["1.0", "1.00", "1"]),
    ("money", ["-92233720368547758.08", "1234.5", "0"]),
    ("date", ["0044-03-15 BC", "infinity", "2024-02-03"]),
    ("time(3)", ["24:00", "00:00:00.001", "12:00"]),
    ("timetz", ["10:00+02", "24:00-15:59", "00:00+00"]),
    ("timestamp", ["294276-12-31 23:59:59.999999", "-infinity", "0001-01-01 BC"]),
    ("timestamptz", ["1800-01-01 00:00+00:53:28", "infinity", "2024-02-03 04:05:06.7+08"]),
    ("interval", ["-1 day +02:00", "1 mon -30 days", "25:00:00"]),
    ("varbit", ["0001", "", "0"]),
    ("bit(3)", ["001", "000", "100"]),
    ("char(3)", ["a", "", " b"]),
    ("\"char\"", ["a", "", "1"]),
    ("text", [PLACEHOLDER, "", "\\N"]),
    ("bytea", [PLACEHOLDER, "", "\\x00"]),
    ("json", [r#"{"a": 1,  "a":2.0}"#, "null", r#""\u0000""#]),
    ("jsonb", ["1234567890.1234567890", "null", "{}"]),
    ("xml", ["text <a/>", "<a  b=\"1\"></a>", ""]),
    ("point", ["(-0,NaN)", "(0.1,1e300)", "(1,2)"]),
    ("int[]", ["{{1,2},{3,NULL}}", "[0:1]={1,2}", "{}"]),
    ("varchar(4)[]", [r#"{"NULL",NULL}"#, r#"{"a\"\\b"}"#, r#"{""}"#]),
    ("box[]", ["{(1,1),(0,0)}", "{}", "{NULL}"]),
    ("interval[]", ["{-1 day}", "{1 year}", "{}"]),
    ("amount[]", ["{1.0}", "{NaN}", "{}"]),
    ("tstzrange", ["empty", "[2024-02-03,infinity]", "(,)"]),
    ("mood", ["ok", "a \"b\"", "ok"]),
    ("mood[]", [r#"[2:3]={ok,"a \"b\""}"#, "{NULL}", "{}"]),
    ("pair", ["(1.5,2024-02-03)", "(,)", "(,infinity)"]),
    ("hstore", ["a=>NULL", "", "b=>1"]),
    ("cube", ["(1,2),(3,4)", "0.1", "-0"]),
];

/// Returns two databases that format values differently, and the source's tables `keyed` and `keyless`.
fn databases() -> [Database<'static>; 2] {
    let [source, target] = [TYPES, "SELECT"].map(|statements| Database::create(postgres(), statements));

    let columns: String = VALUES.iter().enumerate().map(|(index, (name, _))| format!(", c{index} {name}")).collect();
    source.run(&format!("CREATE TABLE keyed (id numeric PRIMARY KEY, n int{columns}, large int[])"));

    for row in 0..3 {
        let values: String = VALUES.iter().map(|(_, values)| format!(", '{}'", values[row])).collect();
        source.run(&format!("INSERT INTO keyed VALUES ({row}.50, 0{values})"));
    }
    source.run(
        "INSERT INTO keyed (id, n, large) VALUES (9, 0, ARRAY(SELECT hashint4(n) FROM generate_series(1, 1000) n)); \
         CREATE TABLE keyless AS TABLE keyed; ALTER TABLE keyless REPLICA IDENTITY FULL; \
         INSERT INTO keyless (id) VALUES (7.0), (7.00), (7.000)",
    );

    let defaults = [
        (&source, "DateStyle = 'SQL, DMY'; IntervalStyle = iso_8601; TimeZone = 'Asia/Tokyo'; extra_float_digits = -3"),
        (&target, "DateStyle = German; IntervalStyle = sql_standard; xmloption = document; array_nulls = off"),
    ];
    for (database, settings) in defaults {
        settings.split("; ").for_each(|it| _ = database.run(&format!("ALTER DATABASE {} SET {it}", database.name)));
    }
    [source, target]
}

async fn assert_equal(node: &TestNode, databases: &[Database<'_>; 2], tables: &[&str]) {
    node.until("the copy is equal", async || verify(&node.url, &[]).await.shows(0, &[])).await;

    for table in tables {
        let query = format!(
            "SET DateStyle = ISO; SET IntervalStyle = postgres; SET TimeZone = UTC; SET extra_float_digits = 3; \
             SELECT t::text FROM {table} t ORDER BY 1"
        );
        assert_eq!(databases[1].run(&query), databases[0].run(&query), "{table}");
    }
}

async fn copy_and_change(options: &[&str]) -> (TestNode, [Database<'static>; 2]) {
    let databases = databases();
    let [source, target] = &databases;
    let node = Setup::memory().start().await;

    // These rows are enough for a binary `COPY`.
    source.run(
        "CREATE TABLE bulk AS SELECT (n - 9) / 7.0 AS id, 1 / n::float8 AS a, (0.1 * n)::float4 AS b, \
         to_timestamp(n * 1000.25) AS c FROM generate_series(1, 4000) n; ALTER TABLE bulk ADD PRIMARY KEY (id, c)",
    );
    source.replicate(&node.url, &target.url(), options).await;
    assert_equal(&node, &databases, &["keyed", "keyless", "bulk"]).await;

    source.run("ALTER TYPE mood ADD VALUE 'new, too'");
    for table in ["keyed", "keyless"] {
        source.run(&format!(
            "DELETE FROM {table} WHERE id::text = '7.00'; UPDATE {table} SET n = 1, c16 = '{PLACEHOLDER}'; \
             UPDATE {table} SET id = id * 1.0, c29 = '{{\"new, too\"}}'; DELETE FROM {table} WHERE id = 1.5"
        ));
    }
    assert_equal(&node, &databases, &["keyed", "keyless"]).await;

    source.run("ALTER TABLE keyed ADD price numeric DEFAULT 1.50, ADD day date DEFAULT '0044-03-15 BC'");
    source.run("ALTER TABLE keyless ADD seen timestamptz DEFAULT now(); DELETE FROM bulk WHERE id < 1");
    assert_equal(&node, &databases, &["keyed", "keyless", "bulk"]).await;

    target
        .run("UPDATE keyed SET c2 = 10.5 WHERE c2 = 10.50; UPDATE keyed SET c30 = NULL, c21 = '(0,NaN)' WHERE id < 1");
    verify(&node.url, &["--repair"]).await.expect(0, &["Columns that differ: c2, c21, c30"]);
    (node, databases)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn values_arrive_unchanged_without_shapes_or_reselection() {
    let options =
        ["--source-setting=provide.table.shapes=false", "--drop-in-target=false", "--source-setting=post.processors="];
    let (node, [_, target]) = copy_and_change(&options).await;

    let types = target.run("SELECT DISTINCT pg_typeof(c2), pg_typeof(c22), pg_typeof(c30) FROM keyed");
    assert_eq!(types, "numeric|integer[]|text");
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_has_equal_values_and_a_repair_restores_its_types() {
    let (node, [source, target]) = copy_and_change(&[]).await;

    source.run("ALTER TABLE keyed ADD twice int GENERATED ALWAYS AS (n * 2) STORED");
    verify(&node.url, &[]).await.expect(0, &[]);

    target.run("ALTER TABLE keyed DROP twice; ALTER TABLE keyed ALTER n TYPE bigint");
    verify(&node.url, &["--repair"]).await.expect(0, &["have another type: n, twice"]);

    assert_eq!(target.run("SELECT DISTINCT pg_typeof(n), twice FROM keyed"), "integer|2");
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn turning_it_on_corrects_earlier_values_and_keeps_the_masks() {
    let tables = "\
        CREATE EXTENSION hstore; CREATE TABLE t (id numeric PRIMARY KEY, opens timetz, grid int[], tags hstore); \
        INSERT INTO t VALUES (10.50, '10:00+02', '{{1},{2}}', 'a=>1'); \
        CREATE TABLE private (id int PRIMARY KEY, masked jsonb, hashed jsonb, short text); \
        INSERT INTO private VALUES (1, '1', '2', 'abcdef')";
    let rules = [
        "--source-setting=column.mask.with.3.chars=.*masked",
        "--source-setting=column.mask.hash.v2.SHA-256.with.salt.a=.*hashed",
        "--source-setting=column.truncate.to.2.chars=.*short",
        "--source-setting=exact.values=false",
    ];
    let databases = [tables, "SELECT"].map(|statements| Database::create(postgres(), statements));
    let [source, target] = &databases;
    let node = Setup::memory().start().await;

    source.replicate(&node.url, &target.url(), &rules).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(&node.url, &[]).await.expect(3, &["grid, opens"]);

    run(&node.url, &["set", "shop-source", "exact.values=true", "--yes"]).await.expect(0, &[]);
    assert_equal(&node, &databases, &["t"]).await;

    assert_eq!(target.run("SELECT masked, length(hashed), short FROM private"), "***|64|ab");
    delete_connectors(&node.url).await;
}
