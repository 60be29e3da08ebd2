//! Finds flows that write to the same offset syncs topic. An offset sync does not say which flow wrote it, so a flow
//! would use the other's to translate offsets. This is not an error, because the flows may copy different topics.

use std::collections::HashMap;

use super::file::{ENABLED, MirrorFile};

pub(super) fn warnings(file: &MirrorFile) -> Vec<String> {
    let pairs = file.aliases.iter().flat_map(|source| file.aliases.iter().map(move |target| (source, target)));
    let (mut writers, mut warnings) = (HashMap::new(), Vec::new());
    for (source, target) in pairs.filter(|(source, target)| source != target) {
        let Some(topic) = topic(file, source, target) else { continue };
        if let Some(other) = writers.insert(topic, format!("{source}->{target}")) {
            warnings.push(format!(
                "the flows {other} and {source}->{target} share an offset syncs topic in cluster {}, so a consumer \
                 group that fails over can skip records of a topic that both copy; give each flow its own \
                 target.cluster.alias, and use offset-syncs.topic.location=source",
                topic.cluster
            ));
        }
    }
    warnings
}

/// The cluster of an offset syncs topic, and the alias in its name.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct OffsetSyncsTopic<'a> {
    cluster: &'a str,
    alias: &'a str,
}

/// Returns where a flow writes its offset syncs, if it writes any.
fn topic<'a>(file: &'a MirrorFile, source: &'a str, target: &'a str) -> Option<OffsetSyncsTopic<'a>> {
    let value = |name| file.flow_value(source, target, name);
    let is = |name, expected| value(name).is_some_and(|value| value.eq_ignore_ascii_case(expected));
    if !is(ENABLED, "true") || is("emit.offset-syncs.enabled", "false") {
        return None;
    }
    Some(match is("offset-syncs.topic.location", "target") {
        true => OffsetSyncsTopic { cluster: target, alias: value("source.cluster.alias").unwrap_or(source) },
        false => OffsetSyncsTopic { cluster: source, alias: value("target.cluster.alias").unwrap_or(target) },
    })
}
