//! Renders the observed outcome of a bad record into the tables of docs/reference/error-handling.md. The functions
//! here are pure, and their output does not depend on the number of records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::support::faulty::extend_ranges;

/// The default of `max.poll.records`: the number of records in a sink batch.
pub const BATCH: i64 = 500;

/// The observed effects of one bad record.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// The table cells for the written records, the dead letter queue and the task state.
    pub cells: [&'static str; 3],
    /// The number of log lines of each kind, and the increase of each counter.
    pub diagnostics: BTreeMap<String, u64>,
}

/// A row of the tables.
pub struct Row {
    pub rejected_by: &'static str,
    pub settings: &'static [(&'static str, &'static str)],
    /// The outcome with `errors.log.enable=true`.
    pub logged: Outcome,
    /// The outcome with `errors.log.enable=false`.
    pub silent: Outcome,
}

/// Collapses consecutive numbers into ranges.
pub fn ranges(numbers: impl IntoIterator<Item = i64>) -> Vec<Range<i64>> {
    let mut ranges = Vec::new();
    extend_ranges(&mut ranges, numbers);
    ranges
}

/// Describes which of `count` records were written, given a bad record at offset `bad`.
pub fn describe_written(offsets: &[Range<i64>], bad: i64, count: i64) -> &'static str {
    let batch_start = bad - bad % BATCH;
    match offsets {
        [before, after] if (before, after) == (&(0..bad), &(bad + 1..count)) => "all other records",
        [before] if *before == (0..batch_start) => "all records before its batch",
        [before] if *before == (0..bad) => "all records before it",
        [all] if *all == (0..count) => "all",
        _ => panic!("no description for {offsets:?}, with a bad record at {bad} of {count}"),
    }
}

/// Describes the content of the dead letter queue. The caller has already verified each record in it.
pub fn describe_dead_letters(copies: usize) -> &'static str {
    match copies {
        0 => "nothing",
        1 => "the bad record",
        _ => panic!("one bad record produced {copies} dead letters"),
    }
}

/// Returns the non-zero error counters of a connector's task 0.
pub fn error_counters(metrics: &str, connector: &str) -> BTreeMap<String, u64> {
    let labels = format!("_total{{connector=\"{connector}\",task=\"0\"}} ");
    let error = |line: &str| {
        let (name, count) = line.strip_prefix("kafka_connect_task_error_")?.split_once(&labels)?;
        let count: u64 = count.parse().unwrap();
        (count > 0).then(|| (format!("`task_error_{name}_total`"), count))
    };
    metrics.lines().filter_map(error).collect()
}

/// Summarizes a log line as its level, message and field names.
pub fn summarize_log_line(line: &str) -> String {
    // Skip the timestamp, the spans and the module.
    let level = line.split_whitespace().nth(1).unwrap();
    let (_, event) = line.split_once("}: ").and_then(|(_, rest)| rest.split_once(": ")).unwrap();
    let message: Vec<&str> = event.split_whitespace().take_while(|word| !word.contains('=')).collect();
    // Values that contain spaces are quoted.
    let words = event.split('"').step_by(2).flat_map(str::split_whitespace);
    let fields: Vec<String> = words.filter_map(|word| Some(format!("`{}`", word.split_once('=')?.0))).collect();
    format!("{level} `{}` with {}", message.join(" "), fields.join(", "))
}

/// Renders the table of record outcomes. Error logging must not affect them.
pub fn outcomes(rows: &[Row]) -> String {
    let mut table = String::from(
        "| Row | Rejected by | Settings | Written | Dead letter queue | Task |\n\
         | --- | --- | --- | --- | --- | --- |\n",
    );
    for (Row { rejected_by, settings, logged, silent }, number) in rows.iter().zip(1..) {
        assert_eq!(logged.cells, silent.cells, "{rejected_by}, {settings:?}");
        let settings: Vec<String> = settings.iter().map(|(name, value)| format!("`{name}={value}`")).collect();
        table.push_str(&format!(
            "| {number} | {rejected_by} | {} | {} |\n",
            settings.join(", "),
            logged.cells.join(" | ")
        ));
    }
    table
}

/// Renders the table of log lines and metrics for each row.
pub fn diagnostics(rows: &[Row]) -> String {
    let numbers: Vec<String> = (1..=rows.len()).map(|number| number.to_string()).collect();
    let mut table = format!("| Row | {} |\n| --- |{}\n", numbers.join(" | "), " --- |".repeat(rows.len()));
    let both = rows.iter().flat_map(|row| [&row.logged, &row.silent]);
    let all: BTreeSet<&String> = both.flat_map(|outcome| outcome.diagnostics.keys()).collect();
    for diagnostic in all {
        let count = |outcome: &Outcome| outcome.diagnostics.get(diagnostic).copied().unwrap_or_default();
        let cells: Vec<String> = rows.iter().map(|row| cell(count(&row.logged), count(&row.silent))).collect();
        table.push_str(&format!("| {diagnostic} | {} |\n", cells.join(" | ")));
    }
    table
}

/// Formats a count. Parentheses mean that the count is zero unless `errors.log.enable` is on.
fn cell(logged: u64, silent: u64) -> String {
    match (logged, silent) {
        (0, 0) => String::new(),
        (_, 0) => format!("({logged})"),
        _ if logged == silent => logged.to_string(),
        _ => panic!("no notation for {logged} with errors.log.enable and {silent} without it"),
    }
}

/// Renders the table of dead letter headers with example values. The stage header lists every possible value.
pub fn headers(example: &[(String, String)], stages: &[&str]) -> String {
    let mut table = String::from("| Header | Example |\n| --- | --- |\n");
    for (name, value) in example {
        let value = match name.ends_with(".stage") {
            true => stages.join("`, `"),
            // A table row must fit on one line.
            false => value.replace('\n', " "),
        };
        table.push_str(&format!("| `{name}` | `{value}` |\n"));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_does_not_depend_on_record_count() {
        for (bad, count) in [(751, 1500), (500_001, 1_000_000)] {
            let others = (0..count).filter(|offset| *offset != bad);
            assert_eq!(describe_written(&ranges(others), bad, count), "all other records");
            assert_eq!(describe_written(&ranges(0..bad - bad % BATCH), bad, count), "all records before its batch");
            assert_eq!(
                [bad, count].map(|end| describe_written(&ranges(0..end), bad, count)),
                ["all records before it", "all"]
            );
        }
    }

    #[test]
    #[should_panic(expected = "no description for [0..751, 752..1499]")]
    fn lost_record_panics() {
        describe_written(&ranges((0..1499).filter(|offset| *offset != 751)), 751, 1500);
    }

    #[test]
    fn parses_log_lines_and_counters_of_connector() {
        let line = "2026-01-02T03:04:05.678901Z  WARN task{connector=\"a\" task=0}: connect_pipeline::errors: it is \
                    bad at=7 error=\"no = here\"\n";
        assert_eq!(summarize_log_line(line), "WARN `it is bad` with `at`, `error`");
        let metrics = "kafka_connect_task_error_retries_total{connector=\"a\",task=\"0\"} 0\n\
                       kafka_connect_task_error_record_errors_total{connector=\"a\",task=\"0\"} 2\n\
                       kafka_connect_task_error_record_errors_total{connector=\"b\",task=\"0\"} 3\n\
                       kafka_connect_task_error_last_error_timestamp_ms{connector=\"a\",task=\"0\"} 4\n\
                       kafka_connect_sink_task_sink_record_read_total{connector=\"a\",task=\"0\"} 5\n";
        assert_eq!(error_counters(metrics, "a"), BTreeMap::from([("`task_error_record_errors_total`".to_owned(), 2)]));
    }
}
