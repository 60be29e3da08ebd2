//! Compares and repairs the values and keys of every type, in every target.

use serde_json::json;

use super::{Pipeline, UNLOGGED, assert_equal, repair};
use crate::support::mariadb::is_mysql;

/// A type, and two values that are close to each other.
type Case = [&'static str; 3];

/// Together, these make one key.
const KEY_TYPES: &[Case] = &[
    ["bigint unsigned", "18446744073709551615", "18446744073709551614"],
    ["decimal(30,10)", "-0.05", "-0.0500000001"],
    ["float", "52.520008", "52.52"],
    ["bit(1)", "1", "0"],
    ["bit(10)", "258", "513"],
    ["year", "0", "2000"],
    ["date", "'0001-01-01'", "'2001-01-01'"],
    ["time(6)", "'00:00:00'", "'00:00:00.000001'"],
    ["datetime(3)", "'2024-02-29'", "'2024-02-29 00:00:00.001'"],
    ["timestamp(6)", "'2024-07-01 10:00:00.5'", "'2024-07-01 11:00:00.5'"],
    ["varchar(9) CHARSET latin1", "x'81e9'", "x'9de9'"],
    ["char(9)", "'a '", "'b'"],
    ["binary(4)", "x'00ff'", "x'0000ff'"],
    ["enum('z','a')", "'a'", "'z'"],
    ["set('z','a')", "'a,z'", "''"],
];

const OTHER_TYPES: &[Case] = &[
    ["boolean", "2", "1"],
    ["mediumint", "-1", "NULL"],
    ["int(8) zerofill", "7", "4294967295"],
    ["double", "1.7976931348623157e308", "1.7976931348623155e308"],
    ["double", "0.30000000000000004", "0.3"],
    ["bit(64)", "18446744073709551615", "9223372036854775807"],
    ["time(1)", "'-838:59:58.5'", "'838:59:58.5'"],
    ["datetime NOT NULL", "'0000-00-00'", "'1970-01-01'"],
    ["datetime(6)", "'9999-12-31 23:59:59.999999'", "'9999-12-31 23:59:59.999'"],
    ["varchar(9)", "'a '", "'a'"],
    ["text", "''", "NULL"],
    ["text", "x'f09f9880'", "x'f09f9881'"],
    ["blob", "''", "x'00'"],
    ["json", r#"'{"bb": [1e100, -0.0, 1.50], "c": "x"}'"#, r#"'{"bb": [1e100, -0.0, 1.50], "c": "X"}'"#],
    ["json", "'null'", "NULL"],
    ["geometry", "ST_GeomFromText('POINT(1 2)', 3857)", "ST_GeomFromText('POINT(1 2)')"],
];

const MARIADB_TYPES: &[Case] = &[
    ["uuid", "'123e4567-e89b-12d3-a456-426655440000'", "'0000123e-4567-189b-92d3-a45642665544'"],
    ["inet6", "'2001:db8::'", "'::2001:db8'"],
];

const OTHER_TABLES: &str = "
    CREATE TABLE keyless (n int, note text); INSERT INTO keyless VALUES (1, 'a'), (1, 'a'), (NULL, NULL);
    CREATE TABLE tags (id varbinary(4), name varchar(9), PRIMARY KEY (id, name));
    INSERT INTO tags VALUES (x'00ff', 'a'), (x'00ff', 'b'), (x'00ff', 'c')";

const OTHER_DAMAGE: &str = "
    DELETE FROM keyless WHERE n = 1 LIMIT 1;
    UPDATE tags SET name = 'A' WHERE name = 'a'; UPDATE tags SET name = 'b ' WHERE name = 'b'";

fn list(cases: &[Case], item: impl Fn(usize, &Case) -> String) -> String {
    cases.iter().enumerate().map(|(index, case)| item(index, case)).collect::<Vec<_>>().join(", ")
}

/// Creates a table with a row for each case, and returns statements that change another column in each row.
fn create(pipeline: &Pipeline, table: &str, cases: &[Case], key: &str) -> String {
    let columns = list(cases, |index, [sql_type, ..]| format!("c{index} {sql_type}"));
    let values = list(cases, |_, [_, value, _]| (*value).to_owned());
    let rows = list(cases, |id, _| format!("({id}, {values})"));

    pipeline.shop.run(&format!(
        "SET sql_mode = ''; CREATE TABLE {table} (id int, {columns}, PRIMARY KEY ({key}));
         INSERT INTO {table} VALUES {rows}"
    ));

    let update = |(id, [.., other]): (usize, &Case)| format!("UPDATE {table} SET c{id} = {other} WHERE id = {id};");
    cases.iter().enumerate().map(update).collect()
}

async fn check(pipeline: &Pipeline, target_url: &str, options: &[&str]) {
    let all_types = [KEY_TYPES, OTHER_TYPES, if is_mysql() { &[] } else { MARIADB_TYPES }].concat();
    let key = format!("id, {}", list(KEY_TYPES, |index, _| format!("c{index}")));

    let damage = create(pipeline, "in_key", KEY_TYPES, &key) + &create(pipeline, "in_row", &all_types, "id");
    pipeline.shop.run(OTHER_TABLES);

    pipeline.copy.create_copy(&pipeline.shop.url("copier"), target_url, options).await;
    pipeline.await_healthy().await;
    assert_equal(pipeline).await;

    let sent = pipeline.copy.event_count("in_key").await;
    pipeline.shop.run(&format!("{UNLOGGED}; {damage} {OTHER_DAMAGE}"));

    let keys = KEY_TYPES.len();
    let expected = json!([
        ["shop.in_key", keys, keys, 0],
        ["shop.in_row", 0, 0, all_types.len()],
        ["shop.keyless", 0, 1, 0],
        ["shop.tags", 2, 2, 0],
    ]);
    assert_eq!(repair(pipeline).await, expected);
    assert_eq!(pipeline.copy.event_count("in_key").await - sent, 2 * keys as u64);

    // These values come from the log.
    pipeline.shop.run("SET sql_mode = ''; UPDATE in_row SET id = id + 100; UPDATE in_key SET id = id + 100");
    assert_equal(pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_type_in_postgres() {
    let pipeline = Pipeline::new(&["--default-time-zone=+05:30"]).await;

    check(&pipeline, &pipeline.target_url(), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_type_in_mysql() {
    for options in [&[], crate::support::copy_worker::WITHHELD] {
        let pipeline = Pipeline::new(&["--default-time-zone=+05:30"]).await;
        pipeline.shop.run("CREATE DATABASE shop_copy");

        check(&pipeline, &(pipeline.shop.url("admin") + "_copy"), options).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_type_in_sqlite() {
    let directory = tempfile::tempdir().unwrap();
    let pipeline = Pipeline::new(&[]).await;

    check(&pipeline, &format!("sqlite:{}/copy.db", directory.path().display()), &[]).await;
}

#[cfg(feature = "iceberg")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_type_in_iceberg() {
    let directory = tempfile::tempdir().unwrap();
    let pipeline = Pipeline::new(&[]).await;

    check(&pipeline, &format!("iceberg:{}", directory.path().display()), &[]).await;
}
