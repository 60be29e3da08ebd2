//! Generates the tables of `docs/reference/metrics.md` from the names, types, labels and descriptions of metrics.

use std::collections::HashSet;

use connect_api::Metric;

use crate::assert_generated;
use crate::markdown::{code, escape, table};

const PAGE: &str = "docs/reference/metrics.md";

pub struct MetricRow<'a> {
    /// Lacks the prefix that its section states.
    pub name: &'a str,
    pub metric_type: &'a str,
    /// Lacks the labels that its section states.
    pub labels: Vec<&'a str>,
    pub help: &'a str,
}

impl MetricRow<'_> {
    fn cells(&self) -> [String; 3] {
        let labels = if self.labels.is_empty() { String::new() } else { format!("{{{}}}", self.labels.join(", ")) };

        [code(&format!("{}{labels}", self.name)), self.metric_type.to_owned(), escape(self.help)]
    }
}

/// Asserts that a section of the page lists exactly these metrics.
pub fn assert_documented(part: &str, rows: &[MetricRow<'_>]) {
    assert_generated(PAGE, part, &table(["Name", "Type", "Description"], rows.iter().map(MetricRow::cells)));
}

/// The same for what a plugin reports. It must be in a state in which it has all of its metrics.
pub fn assert_plugin_documented(part: &str, metrics: &[Metric]) {
    let mut names = HashSet::new();
    let distinct = metrics.iter().filter(|metric| names.insert(metric.name));

    let rows = distinct.map(|metric| MetricRow {
        name: metric.name,
        metric_type: if metric.is_counter { "counter" } else { "gauge" },
        labels: metric.labels.iter().map(|(name, _)| *name).collect(),
        help: metric.help,
    });

    assert_documented(part, &Vec::from_iter(rows));
}
