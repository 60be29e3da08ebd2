//! Checks that the snapshot, the stream and the server agree on the values of every type.

mod cases;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fastrand::Rng;
use num_bigint::BigInt;
use serde_json::Value;

use super::fixture::{Pipeline, Shop};
use crate::support::mariadb::is_mysql;
use cases::{Case, ROWS};

struct Table {
    name: &'static str,
    /// The columns `c0`, `c1` and so on.
    cases: Vec<Case>,
    rows: usize,
}

impl Table {
    fn create(shop: &Shop, name: &'static str, cases: Vec<Case>, indexes: &str) -> Table {
        let rows = cases.iter().map(|case| case.values.len()).max().unwrap();
        let table = Table { name, cases, rows };

        let columns = table.list(|case, column| format!("{column} {}", case.sql_type));
        shop.run(&format!("SET sql_mode = ''; CREATE TABLE {name} (id int, {columns}, revision int, {indexes})"));
        table.fill(shop);
        table
    }

    fn list(&self, item: impl Fn(&Case, String) -> String) -> String {
        let items = self.cases.iter().enumerate().map(|(index, case)| item(case, format!("c{index}")));
        items.collect::<Vec<_>>().join(", ")
    }

    fn fill(&self, shop: &Shop) {
        for id in 0..self.rows {
            let values = self.list(|case, _| case.values.get(id).map_or("DEFAULT", String::as_str).to_owned());
            shop.run(&format!("SET sql_mode = ''; INSERT INTO {} VALUES ({id}, {values}, 0)", self.name));
        }
    }

    fn expected_rows(&self, shop: &Shop) -> Vec<Vec<Option<String>>> {
        let columns = self.list(|case, column| {
            format!("REPLACE(TO_BASE64(CONVERT({} USING utf8mb4)), '\\n', '')", case.expected.replace('@', &column))
        });
        let output = shop.run(&format!("SET sql_mode = ''; SELECT {columns}, NULL FROM {} ORDER BY id", self.name));

        let cell = |cell: &str| (cell != "NULL").then(|| String::from_utf8(STANDARD.decode(cell).unwrap()).unwrap());
        output.lines().map(|line| line.split('\t').map(cell).collect()).collect()
    }

    /// Describes the first wrong value of each column.
    fn differences(&self, shop: &Shop, events: &[Value]) -> Vec<String> {
        let expected = self.expected_rows(shop);
        let images = events.iter().flat_map(|event| ["before", "after"].map(|image| &event["payload"][image]));
        let images: Vec<&Value> = images.filter(|image| !image.is_null()).collect();

        let difference = |(index, case): (usize, &Case)| {
            images.iter().enumerate().find_map(|(number, image)| {
                let column = format!("c{index}");
                let read = images.iter().find(|read| read["id"] == image["id"]).unwrap();
                let expected = expected[image["id"].as_u64().unwrap() as usize][index].as_deref();

                let actual = &image[&column];
                let is_right = *actual == read[&column] && is_equal(&case.sql_type, actual, expected);
                (!is_right)
                    .then(|| format!("{:.60}, image {number}:\n{actual}\n{}", case.sql_type, Value::from(expected)))
            })
        };
        self.cases.iter().enumerate().filter_map(difference).collect()
    }
}

fn is_equal(sql_type: &str, actual: &Value, expected: Option<&str>) -> bool {
    let Some(expected) = expected else { return actual.is_null() };

    match actual {
        Value::Null => false,
        Value::String(bytes) if sql_type.starts_with("decimal") || sql_type == "bigint unsigned" => {
            BigInt::from_signed_bytes_be(&STANDARD.decode(bytes).unwrap()) == expected.replace('.', "").parse().unwrap()
        }
        Value::String(text) => text == expected,
        Value::Number(number) if sql_type.starts_with("float") => {
            number.as_f64().unwrap() as f32 == expected.parse::<f32>().unwrap()
        }
        // The JSON parser may round the last bits.
        Value::Number(number) if sql_type.starts_with("double") => {
            number.as_f64().unwrap().to_bits().abs_diff(expected.parse::<f64>().unwrap().to_bits()) <= 2
        }
        _ => *actual == serde_json::from_str::<Value>(expected).unwrap(),
    }
}

fn create_tables(shop: &Shop) -> Vec<Table> {
    const KEY: &str = "PRIMARY KEY (id)";

    let rng = &mut Rng::with_seed(97);
    let kinds = [cases::numbers(rng), cases::times(rng), cases::strings(rng), cases::server_specific(rng, shop)];

    // A table map lists signs and collations only for some types, so the order of the columns matters.
    let mut mixed: Vec<Case> = kinds.into_iter().flatten().collect();
    rng.shuffle(&mut mixed);

    let hidden = if is_mysql() { "UNIQUE ((id + 1)), KEY ((length(c1)))" } else { "UNIQUE (c0), UNIQUE (c1)" };
    let mut tables = vec![
        Table::create(shop, "mixed", mixed, KEY),
        Table::create(shop, "charsets", cases::charsets(shop), KEY),
        Table::create(shop, "indexed", cases::indexed(), &format!("PRIMARY KEY (c0(2), id), {hidden}")),
    ];
    assert_eq!(tables[0].rows, ROWS);

    if !is_mysql() {
        shop.run("SET GLOBAL mysql56_temporal_format = OFF");
        tables.push(Table::create(shop, "old_times", cases::times(rng), KEY));
    }
    tables
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn snapshot_and_stream_have_the_values_of_the_server() {
    let pipeline = Pipeline::new(&["--default-time-zone=+05:30", "--group-concat-max-len=1000000"]).await;
    let Pipeline { shop, copy, .. } = &pipeline;
    let tables = create_tables(shop);

    pipeline.create_source(&[("tombstones.on.delete", "false"), ("column.propagate.source.type", ".*")]).await;
    assert!(copy.reaches(async || copy.is_only_streaming().await && copy.problem().await.is_none()).await);

    for table @ Table { name, rows, .. } in &tables {
        shop.run(&format!(
            "SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH'; UPDATE {name} SET revision = 1; DELETE FROM {name}"
        ));
        table.fill(shop);

        let is_done = async || copy.topic_end(name).await >= 4 * *rows as u64 || copy.problem().await.is_some();
        assert!(copy.reaches(is_done).await);
        assert_eq!(copy.problem().await, None, "{}", copy.worker.log_tail());
    }

    for table @ Table { name, rows, .. } in &tables {
        let events = copy.events(name, 0).await;
        let operations: String = events.iter().filter_map(|event| event["payload"]["op"].as_str()).collect();
        assert_eq!(operations, ["r", "u", "d", "c"].map(|operation| operation.repeat(*rows)).concat(), "{name}");

        assert_eq!(events[0]["payload"]["after"].as_object().unwrap().len(), table.cases.len() + 2, "{name}");
        assert!(events.iter().all(|event| event["schema"] == events[0]["schema"]), "{name}: the schemas differ");

        let differences = table.differences(shop, &events);
        assert!(differences.is_empty(), "{name}:\n{}", differences.join("\n"));
    }

    assert!(copy.is_only_streaming().await);
    assert_eq!(copy.problem().await, None);
}
