//! Collects the JMX metrics that plugins publish in all JVMs. Different JVMs may report the same names and labels, for
//! example for Kafka clients, so each sample is labelled with its JVM.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::jvm::Jvm;
use super::wire::{FrameBuilder, ToHost};

/// Timeout for each JVM's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The label that identifies a JVM by its connector name or plugin location.
const JVM_LABEL: &str = "java_process";

/// Returns the samples of all JVMs that respond in time.
pub async fn collect(jvms: &[Arc<Jvm>]) -> String {
    let responses = join_all(jvms.iter().cloned().map(fetch_samples)).await;
    merge_samples(responses.iter().flatten().map(|(jvm_name, lines)| (&**jvm_name, &**lines)))
}

/// Returns a JVM's name and its samples.
async fn fetch_samples(jvm: Arc<Jvm>) -> Option<(String, ByteString)> {
    let request = FrameBuilder::request(ToHost::ReadMetrics);
    let mut response = timeout(RESPONSE_TIMEOUT, jvm.control.request(&request)).await.ok()?.ok()?;
    Some((jvm.name.clone(), response.required_text().ok()?))
}

/// Merges the samples of all JVMs, grouped by metric name as Prometheus requires.
fn merge_samples<'a>(responses: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut samples: BTreeMap<&str, String> = BTreeMap::new();
    for (jvm_name, lines) in responses {
        let jvm_name = jvm_name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        // Drop `# TYPE` lines: each may appear only once, and only the plugin knows the real type of its values.
        for line in lines.lines().filter(|line| !line.starts_with('#')) {
            let Some(end) = line.find(['{', ' ']) else { continue };
            let (name, rest) = line.split_at(end);
            let text = samples.entry(name).or_default();
            // Writing to a `String` cannot fail.
            _ = match rest.strip_prefix('{') {
                Some(labels) => writeln!(text, "{name}{{{JVM_LABEL}=\"{jvm_name}\",{labels}"),
                None => writeln!(text, "{name}{{{JVM_LABEL}=\"{jvm_name}\"}}{rest}"),
            };
        }
    }
    samples.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_by_name_and_labelled_by_jvm() {
        let orders = "# TYPE b gauge\nb 1\na_count{server=\"x y\"} 2.5\n";
        let responses = [("orders", orders), ("/a \"b\"", "b 3\na_count{server=\"x y\"} 4\nnonsense\n")];
        let expected = "a_count{java_process=\"orders\",server=\"x y\"} 2.5\n\
                        a_count{java_process=\"/a \\\"b\\\"\",server=\"x y\"} 4\n\
                        b{java_process=\"orders\"} 1\n\
                        b{java_process=\"/a \\\"b\\\"\"} 3\n";
        assert_eq!(merge_samples(responses.into_iter()), expected);
    }
}
