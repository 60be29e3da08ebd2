//! Tests `verify` and its repairs. MySQL's types are in `mysql_cdc::verification`.

use serde_json::{Value, json};

use super::fixture::{ORDERS, Pipeline, VISITS};
use super::publishing::{RARE_COMMITS, Writes};
use crate::support::copy_worker::{SINK, copy_command};

/// A type and its values. Each is also tested as the element of an array.
const VALUES: &[(&str, [&str; 3])] = &[
    ("bool", ["t", "f", "t"]),
    ("int2", ["-32768", "0", "100"]),
    ("int8", ["-9223372036854775808", "9223372036854775807", "10"]),
    ("float4", ["NaN", "-0", "0.1"]),
    ("float8", ["-Infinity", "5e-324", "0.30000000000000004"]),
    ("numeric", ["10.50", "-1e-40", "1e60"]),
    ("numeric(38,10)", ["-0.001", "9999999999999999999999999999", "0"]),
    ("numeric(50,2)", ["1e45", "0.10", "0"]),
    ("money", ["-92233720368547758.08", "1234.5", "0"]),
    ("date", ["0044-03-15 BC", "infinity", "2024-02-29"]),
    ("time", ["24:00", "00:00:00.001", "12:00"]),
    ("timetz", ["10:00+00", "23:59:59.5+00", "00:00+00"]),
    ("timestamp", ["19999-12-31 23:59:59.999999", "-infinity", "0001-01-01 BC"]),
    ("timestamptz", ["1800-01-01 00:00+00:53:28", "infinity", "2024-02-03 04:05:06.7+08"]),
    ("interval", ["-1 day +02:00", "1 mon -30 days", "25:00:00.5"]),
    ("bit(3)", ["001", "000", "100"]),
    ("char(3)", ["a", "", " b"]),
    ("text", ["é \"\\ ", "", "NULL"]),
    ("bytea", ["abc", "", "\\x00ff"]),
    ("json", [r#"{"a": 1,  "a":2.0}"#, "null", r#""\u0000""#]),
    ("jsonb", ["1234567890.1234567890", "null", "{}"]),
    ("uuid", ["123e4567-e89b-12d3-a456-426655440000"; 3]),
    ("inet", ["10.0.0.1", "::1", "10.0.0.0/8"]),
    ("point", ["(0,-1)", "(0.1,1e300)", "(1,2)"]),
    ("int4range", ["empty", "[1,5]", "(,)"]),
    ("mood", ["ok", "a \"b\"", "ok"]),
    ("pair", ["(1,a b)", "(,)", "(2,)"]),
    ("hstore", ["a=>NULL", "", "b=>1"]),
];

const TYPES: &str = r#"
    CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('ok', 'a "b"'); CREATE TYPE pair AS (a int, b text);"#;

const FINITE_TIMES: &str = "--sink-setting=iceberg.tables.auto-create-props.connect.finite-times=true";

const DAMAGE: &str = "
    DELETE FROM orders WHERE id = 7; UPDATE orders SET note = NULL WHERE id = 8; INSERT INTO orders VALUES (99, 'x')";

impl Pipeline {
    async fn replicate_and_wait(&self, options: &[&str]) {
        let command = [copy_command(), &self.source_url(), &self.lake.url(), "--name=copy", "--yes", RARE_COMMITS];

        self.copy.run(&[&command, options].concat()).await.expect(0, &["has caught up"]);
    }

    async fn assert_verified(&self) {
        self.copy.run(&["verify", "copy"]).await.expect(0, &[]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn string_columns_keep_nan_and_infinity() {
    let pipeline = Pipeline::new(&["CREATE TABLE rates (id numeric PRIMARY KEY, wide numeric(50,2) NOT NULL);
        INSERT INTO rates VALUES (1.50, 'NaN'), ('NaN', 10.1)"])
    .await;
    pipeline.replicate_and_wait(&[]).await;

    pipeline.source.run("UPDATE rates SET id = 1.5 WHERE id = 1.50; INSERT INTO rates VALUES ('-Infinity', 0)");
    pipeline.assert_verified().await;

    let rows = pipeline.lake.execute("SELECT id, wide FROM rates ORDER BY 1");
    assert_eq!(rows.as_deref(), Ok("-Infinity|0\n1.5|NaN\nNaN|10.1"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_type_is_equal() {
    let select = |row: usize| {
        let columns = VALUES.iter().enumerate().map(|(index, (name, values))| {
            // The source does not capture arrays of these types.
            let element = if matches!(*name, "money" | "interval" | "point") { "text" } else { *name };

            format!("'{0}'::{name} c{index}, ARRAY['{0}', NULL]::{element}[] a{index}, ", values[row])
        });
        format!("SELECT {} 1 _pos, 2 \"a.é\", {row} id", String::from_iter(columns))
    };
    let tables = format!(
        "CREATE TABLE keyed AS {}; ALTER TABLE keyed ADD PRIMARY KEY (id); INSERT INTO keyed (id) VALUES (3);
         CREATE TABLE keyless AS TABLE keyed; ALTER TABLE keyless REPLICA IDENTITY FULL;
         CREATE TABLE vacant (id int PRIMARY KEY)",
        [0, 1, 2].map(select).join(" UNION ALL ")
    );

    for options in [&["--mask-columns=public.keyed.c17"][..], crate::support::copy_worker::WITHHELD] {
        let pipeline = Pipeline::new(&[TYPES, &tables]).await;
        pipeline.replicate_and_wait(options).await;
        pipeline.assert_verified().await;

        pipeline.source.run("UPDATE keyed SET id = id + 10; UPDATE keyless SET id = id + 10");
        pipeline.assert_verified().await;

        pipeline.source.run("ALTER TABLE keyed ALTER c1 TYPE int8, ADD added int DEFAULT 5; UPDATE keyed SET c1 = 1");
        pipeline.assert_verified().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn writes_neither_cause_nor_hide_a_difference() {
    let pipeline = Pipeline::new(&[ORDERS, VISITS, "CREATE SEQUENCE ids START 1000"]).await;
    pipeline.replicate_and_wait(&[]).await;

    pipeline.lake.execute(DAMAGE).unwrap();
    pipeline.lake.execute("DELETE FROM visits WHERE page = 2").unwrap();

    let _writes = Writes::start(
        &pipeline.source,
        "UPDATE orders SET note = random() WHERE id < 3;
         INSERT INTO orders VALUES (nextval('ids'), 'new'); DELETE FROM orders WHERE id = currval('ids') - 5;
         INSERT INTO visits VALUES (currval('ids'), 'new'); DELETE FROM visits WHERE page = currval('ids') - 5;",
    );

    let result = pipeline.copy.run(&["verify", "copy", "--repair", "--json"]).await.expect(0, &[]).json();
    let tables = result["before_repair"].as_array().unwrap().iter();
    let counts: Value = tables.map(|it| json!([it["name"], it["missing"], it["extra"], it["changed"]])).collect();
    assert_eq!(counts, json!([["public.orders", 1, 1, 1], ["public.visits", 10, 0, 0]]));

    assert_eq!(pipeline.lake.execute("SELECT count(*) FROM visits WHERE page < 3").unwrap(), "30");
    pipeline.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn scheduled_verification_marks_a_busy_table() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    pipeline.replicate_and_wait(&[]).await;
    pipeline.lake.execute(DAMAGE).unwrap();

    let _writes = Writes::start(&pipeline.source, "UPDATE orders SET note = random() WHERE id = 1;");
    pipeline.copy.send("PATCH", &format!("{SINK}/config"), json!({"verify.interval.ms": "5000"})).await;

    pipeline.await_report("orders", "a verification found").await;
    assert_eq!(pipeline.copied_rows("orders").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn verification_commits_only_the_table_that_it_compares() {
    let pipeline = Pipeline::new(&[ORDERS, VISITS]).await;
    pipeline.replicate_and_wait(&[]).await;

    // The command may return before its own request to publish is served, which then commits every table.
    let age = async || pipeline.copy.get(&format!("{SINK}/age")).await;
    let returned_ms = age().await["time_ms"].as_i64();
    assert!(pipeline.copy.reaches(async || age().await["complete_through_ms"].as_i64() >= returned_ms).await);

    pipeline.source.run("DELETE FROM visits; DELETE FROM orders WHERE id = 1");
    pipeline.copy.run(&["verify", "copy", "public.orders"]).await.expect(0, &[]);

    assert_eq!(pipeline.lake.execute("SELECT count(*) FROM visits").unwrap(), "30");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn infinite_key_differs_from_the_year_9999_by_default() {
    let pipeline = Pipeline::new(&["
        CREATE TABLE prices (day date PRIMARY KEY, note text);
        INSERT INTO prices VALUES ('infinity', 'a'), ('9999-12-31', 'b')"])
    .await;

    pipeline.replicate_and_wait(&[]).await;

    pipeline.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn infinite_keys_are_stored_within_the_year_9999_and_repaired() {
    let pipeline = Pipeline::new(&["
        CREATE TABLE prices (day date PRIMARY KEY, at timestamptz, note text);
        INSERT INTO prices VALUES ('infinity', '-infinity', 'a'), ('-infinity', 'infinity', 'b'), ('2020-01-01', NULL, 'c')"])
    .await;
    pipeline.replicate_and_wait(&[FINITE_TIMES]).await;

    let rows = "SELECT * FROM prices WHERE at IS NOT NULL ORDER BY day";
    let expected = "0001-01-01|9999-12-31 23:59:59.999999|b\n9999-12-31|0001-01-01 00:00:00.000000|a";
    assert_eq!(pipeline.lake.execute(rows).unwrap(), expected);
    pipeline.assert_verified().await;

    // The source would find no row with the stored key, so a repair by key could not restore it.
    pipeline.lake.execute("DELETE FROM prices").unwrap();
    pipeline.copy.run(&["verify", "copy", "--repair"]).await.expect(0, &[]);
    assert_eq!(pipeline.lake.execute(rows).unwrap(), expected);

    pipeline.source.run("INSERT INTO prices VALUES ('9999-12-31', NULL, 'finite')");
    pipeline.await_report("prices", "stored alike").await;
}
