//! Compares the target with the source, using only the clients of the two databases.

use std::collections::BTreeMap;
use std::time::Duration;

use super::workload::Workload;
use crate::mysql_cdc::fixture::{Pipeline, Target};
use crate::support::process::sleep_for;
use crate::support::random_changes::{Verdict, compare_seeds, lines, row_query};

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

    let source_query = row_query(&types, source_text);
    let target_query = match pipeline.target {
        Target::Postgres(_) => row_query(&types, postgres_text),
        Target::Iceberg(_) => row_query(&types, iceberg_text),
    };

    let columns = types.keys().map(|column| column.to_string()).collect();
    let rows = lines(&pipeline.shop.run(&format!("SET sql_mode = ANSI_QUOTES; {source_query}")));

    move || {
        let seeds = workloads.iter().map(|workload| (&workload.prefix, &workload.history));
        let target_columns = match &pipeline.target {
            Target::Postgres(_) => pipeline.on_target(TARGET_COLUMNS)?,
            Target::Iceberg(lake) => lake.columns()?,
        };

        compare_seeds(seeds.clone(), &columns, &lines(&target_columns))?;
        compare_seeds(seeds, &rows, &lines(&pipeline.on_target(&target_query)?))
    }
}

fn source_text(data_type: &str) -> &'static str {
    match data_type {
        "text" | "blob" => "md5(@)",
        _ => "cast(@ AS char)",
    }
}

fn iceberg_text(data_type: &str) -> &'static str {
    match data_type {
        "text" | "blob" => "md5(@)",
        // MySQL prints JSON with these spaces.
        "json" => "replace(replace(json(@), ':', ': '), ',', ', ')",
        _ => "@",
    }
}

fn postgres_text(data_type: &str) -> &'static str {
    match data_type {
        "text" | "blob" => "md5(@)",
        "datetime" => "to_char(@, 'YYYY-MM-DD HH24:MI:SS.US')",
        "timestamp" => "to_char(@ AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')",
        _ => "@::text",
    }
}
