//! Compares the target with the source, using only the clients of the two databases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::workload::Workload;
use crate::mysql_cdc::fixture::Pipeline;
use crate::support::process::sleep_for;
use crate::support::random_changes::{Verdict, compare_seeds};

/// A comparison reads every table, and would otherwise starve the worker.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(700);

const SOURCE_COLUMNS: &str = "
    SELECT concat(table_name, '|', column_name), data_type FROM information_schema.columns
    WHERE table_schema = 'shop'";

/// Includes any work table that the sink has left behind.
const TARGET_COLUMNS: &str = "SELECT table_name, column_name FROM information_schema.columns \
    WHERE table_schema = 'public' AND table_name !~ '^__connect_position'";

/// Waits until both connectors are healthy, and both databases have the same tables, columns and rows.
pub(super) async fn await_equal(pipeline: &Pipeline, workloads: &[Workload]) {
    let compare = comparison(pipeline, workloads);

    let is_settled = async || {
        sleep_for(COMPARISON_INTERVAL).await;
        pipeline.copy.is_healthy().await && compare().is_ok()
    };

    if !pipeline.copy.reaches(is_settled).await {
        panic!("{}", compare().err().unwrap_or_else(|| "the copy is equal, but not healthy".to_owned()));
    }
}

/// Reads the source, and returns a function that compares the target with it.
pub(super) fn comparison(pipeline: &Pipeline, workloads: &[Workload]) -> impl Fn() -> Verdict {
    let catalog = pipeline.shop.run(SOURCE_COLUMNS);
    let types: BTreeMap<&str, &str> = catalog.lines().filter_map(|line| line.split_once('\t')).collect();
    let [source_query, target_query] = [source_text, target_text].map(|text| row_query(&types, text));

    let columns = types.keys().map(|column| column.to_string()).collect();
    let rows = lines(&pipeline.shop.run(&format!("SET sql_mode = ANSI_QUOTES; {source_query}")));

    move || {
        [(&columns, TARGET_COLUMNS), (&rows, &target_query)].into_iter().try_for_each(|(expected, query)| {
            let seeds = workloads.iter().map(|workload| (&workload.prefix, &workload.history));

            compare_seeds(seeds, expected, &lines(&pipeline.on_target(query)?))
        })
    }
}

fn lines(output: &str) -> BTreeSet<String> {
    output.lines().map(str::to_owned).collect()
}

/// Returns queries for a line with each distinct row and its count. `types` has the source's type of each column.
fn row_query(types: &BTreeMap<&str, &str>, text: fn(&str) -> &'static str) -> String {
    let mut tables = BTreeMap::<&str, Vec<String>>::new();

    for (name, data_type) in types {
        let (table, column) = name.split_once('|').unwrap();
        let value = text(data_type).replace('@', column);

        tables.entry(table).or_default().push(format!("coalesce({value}, 'NULL')"));
    }

    let select = |(table, values): (&str, Vec<String>)| {
        let rows = format!("SELECT concat_ws('|', {}) AS r FROM \"{table}\"", values.join(", "));

        // The hash separates the rows that only the collation considers equal.
        format!("SELECT concat('{table}|', min(r), ' x', count(*)) FROM ({rows}) t GROUP BY md5(r);")
    };
    tables.into_iter().map(select).collect()
}

fn source_text(data_type: &str) -> &'static str {
    match data_type {
        "text" | "blob" => "md5(@)",
        _ => "cast(@ AS char)",
    }
}

fn target_text(data_type: &str) -> &'static str {
    match data_type {
        "text" | "blob" => "md5(@)",
        "datetime" => "to_char(@, 'YYYY-MM-DD HH24:MI:SS.US')",
        "timestamp" => "to_char(@ AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')",
        _ => "@::text",
    }
}
