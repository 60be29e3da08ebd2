//! Collects and merges the metrics of all JVMs.
//!
//! Different JVMs may report the same series, so a label can identify the JVM. Series that a Java worker also has get
//! that label only where it is needed, so that they continue unchanged after a migration.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::jvm::{Jvm, JvmRole};
use super::wire::{FrameBuilder, ToHost};

/// Timeout for each JVM's response. The host waits up to two seconds for the JMX exporter.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The label that identifies a JVM by its owner's name.
const JVM_LABEL: &str = "java_process";

/// Prefixes of the metrics that describe a JVM, not a plugin.
const JVM_PREFIXES: [&str; 3] = ["jvm_", "jmx_", "java_"];

/// The metrics of one JVM, in the text format.
struct Report {
    role: JvmRole,
    name: String,
    pid: u32,
    /// The beans of plugins, under their default names.
    beans: ByteString,
    /// Memory, collectors and threads.
    runtime: ByteString,
    /// The output of the user's JMX exporter, if any.
    exported: ByteString,
}

/// Returns the samples of all JVMs that respond in time.
pub async fn collect(jvms: &[Arc<Jvm>]) -> String {
    let reports = join_all(jvms.iter().cloned().map(fetch_report)).await;
    let reports = reports.into_iter().flatten().collect();

    // Kafka clients can have hundreds of thousands of samples.
    tokio::task::spawn_blocking(move || merge(reports)).await.unwrap_or_default()
}

async fn fetch_report(jvm: Arc<Jvm>) -> Option<Report> {
    if jvm.role == JvmRole::Validator {
        return None;
    }

    let request = FrameBuilder::request(ToHost::ReadMetrics);
    let mut response = timeout(RESPONSE_TIMEOUT, jvm.control.request(&request)).await.ok()?.ok()?;

    Some(Report {
        role: jvm.role,
        name: jvm.name.clone(),
        pid: jvm.process.id(),
        beans: response.required_text().ok()?,
        runtime: response.required_text().ok()?,
        exported: response.required_text().ok()?,
    })
}

/// Merges the reports, grouped by metric name as Prometheus requires.
fn merge(mut reports: Vec<Report>) -> String {
    // A fixed order keeps a series with the same JVM from one scrape to the next.
    reports.sort_by_key(|report| (report.role, report.pid));

    let mut families = Families::default();
    for report in &reports {
        families.add_report(report);
    }
    families.render()
}

struct Sample<'a> {
    name: &'a str,
    /// The text between the braces.
    labels: &'a str,
    value: &'a str,
}

fn parse_sample(line: &str) -> Option<Sample<'_>> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    let (labels, value) = match rest.strip_prefix('{') {
        Some(rest) => rest.rsplit_once('}')?,
        None => ("", rest),
    };

    (!name.starts_with('#')).then_some(Sample { name, labels: labels.trim_end_matches(','), value: value.trim() })
}

fn samples(text: &str) -> impl Iterator<Item = Sample<'_>> {
    text.lines().filter_map(parse_sample)
}

/// Returns whether an exporter's metric would collide with the worker's process metrics.
fn is_process_metric(name: &str) -> bool {
    let endings = ["cpu_seconds_total", "start_time_seconds", "_fds", "_memory_bytes"];

    name.starts_with("process_") && endings.iter().any(|ending| name.ends_with(ending))
}

#[derive(Default)]
struct Families<'a>(BTreeMap<&'a str, Family<'a>>);

#[derive(Default)]
struct Family<'a> {
    metric_type: Option<&'a str>,
    values_by_labels: BTreeMap<String, &'a str>,
}

impl<'a> Families<'a> {
    fn add_report(&mut self, report: &'a Report) {
        let name = report.name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let by_name = format!("{JVM_LABEL}=\"{name}\"");
        // JVMs that differ only in their options have the same name.
        let by_pid = format!("{JVM_LABEL}=\"{name}-{}\"", report.pid);
        let optional_label = ["", by_name.as_str(), by_pid.as_str()];
        let required_label = &optional_label[1..];

        // The exporter's samples replace ours of the same name, because a sum would count both.
        let exported_names: HashSet<&str> = samples(&report.exported).map(|sample| sample.name).collect();
        let is_not_exported = |sample: &Sample| !exported_names.contains(sample.name);

        // Old exporters repeat a series if a rule maps several beans to it. Prometheus keeps the first sample.
        let mut seen = HashSet::new();
        let exported = samples(&report.exported)
            .filter(|sample| !is_process_metric(sample.name) && seen.insert((sample.name, sample.labels)));

        for sample in exported.chain(samples(&report.runtime).filter(is_not_exported)) {
            let describes_jvm = JVM_PREFIXES.iter().any(|prefix| sample.name.starts_with(prefix));
            let needs_label = describes_jvm && report.role != JvmRole::Main;
            self.add_sample(&sample, if needs_label { required_label } else { &optional_label[..] });
        }
        for sample in samples(&report.beans).filter(is_not_exported) {
            self.add_sample(&sample, required_label);
        }

        let lines = report.exported.lines().chain(report.runtime.lines());
        for (name, metric_type) in lines.filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
            self.0.entry(name).or_default().metric_type.get_or_insert(metric_type);
        }
    }

    /// Adds a sample with the first of `jvm_labels` that makes it unique.
    fn add_sample(&mut self, sample: &Sample<'a>, jvm_labels: &[&str]) {
        let values = &mut self.0.entry(sample.name).or_default().values_by_labels;
        let mut candidates =
            jvm_labels.iter().map(|label| format!("{label},{}", sample.labels).trim_matches(',').to_owned());

        if let Some(labels) = candidates.find(|labels| !values.contains_key(labels)) {
            values.insert(labels, sample.value);
        }
    }

    fn render(self) -> String {
        let mut text = String::new();
        for (name, family) in self.0 {
            if let Some(metric_type) = family.metric_type {
                text.extend(["# TYPE ", name, " ", metric_type, "\n"]);
            }
            for (labels, value) in family.values_by_labels {
                let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
                text.extend([name, open, labels.as_str(), close, " ", value, "\n"]);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, pid: u32, texts: [&str; 3]) -> Report {
        let role = if name == "shared" { JvmRole::Main } else { JvmRole::Secondary };
        let [beans, runtime, exported] = texts.map(ByteString::from);

        Report { role, name: name.to_owned(), pid, beans, runtime, exported }
    }

    #[test]
    fn beans_are_grouped_by_name_and_labelled_by_jvm() {
        let reports = vec![
            report("shared", 1, ["b 1\na{server=\"x} y\"} 2.5\n", "", ""]),
            report("shared", 2, ["b 2\n", "", ""]),
            report("/a \"b\"", 3, ["b 3\nnonsense\n", "", ""]),
        ];

        let expected = "a{java_process=\"shared\",server=\"x} y\"} 2.5\n\
                        b{java_process=\"/a \\\"b\\\"\"} 3\n\
                        b{java_process=\"shared\"} 1\n\
                        b{java_process=\"shared-2\"} 2\n";
        assert_eq!(merge(reports), expected);
    }

    #[test]
    fn exported_series_keep_their_labels_unless_they_collide() {
        let reports = vec![
            report("alone", 1, ["", "jvm_a 1\n", "# TYPE lag gauge\nlag{db=\"a\",} 2\nlag{db=\"b\",} 3\n"]),
            report("shared", 2, ["", "jvm_a 4\n", "# HELP lag x\n# TYPE lag gauge\nlag{db=\"b\"} 5\n"]),
        ];

        let expected = "jvm_a 4\njvm_a{java_process=\"alone\"} 1\n\
                        # TYPE lag gauge\nlag{db=\"a\"} 2\nlag{db=\"b\"} 5\nlag{java_process=\"alone\",db=\"b\"} 3\n";
        assert_eq!(merge(reports), expected);
    }

    #[test]
    fn nothing_is_counted_twice() {
        let exported = "a 3\njvm_a 4\nprocess_open_fds 5\n";

        assert_eq!(merge(vec![report("shared", 1, ["a 1\n", "jvm_a 2\n", exported])]), "a 3\njvm_a 4\n");
    }
}
