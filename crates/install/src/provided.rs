//! The libraries that the worker provides to every Java plugin. A second copy in a plugin is at best unused, and at
//! worst mixes the classes of two versions or takes over the plugin's log.

use crate::artifact::Artifact;
use crate::lock_file::LockedPlugin;
use crate::request::{Request, Source};

/// The groups and their artifacts.
const LIBRARIES: [(&str, &[&str]); 4] = [
    ("org.apache.kafka", &["connect-api", "connect-json", "connect-runtime", "connect-transforms", "kafka-clients"]),
    ("org.slf4j", &["slf4j-api", "slf4j-jdk14", "slf4j-log4j12", "slf4j-nop", "slf4j-reload4j", "slf4j-simple"]),
    ("org.apache.logging.log4j", &["log4j-slf4j-impl", "log4j-slf4j2-impl"]),
    ("ch.qos.logback", &["logback-classic"]),
];

/// Returns the group and the name of each library.
pub(crate) fn libraries() -> impl Iterator<Item = (&'static str, &'static str)> {
    LIBRARIES.into_iter().flat_map(|(group, names)| names.iter().map(move |name| (group, *name)))
}

/// Returns whether a file in an archive is one of the libraries. Confluent's `-ce` builds do not count, because they
/// have additional classes that its commercial connectors need.
pub(crate) fn is_provided_jar(file: &str) -> bool {
    let is_version = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
    let is_library =
        |name: &str| file.strip_prefix(name).and_then(|rest| rest.strip_prefix('-')).is_some_and(is_version);

    file.ends_with(".jar") && !file.ends_with("-ce.jar") && libraries().any(|(_, name)| is_library(name))
}

/// Returns whether this is Jackson's core, databind or annotations. Kafka has these, but not all of Jackson's modules.
pub(crate) fn is_jackson(artifact: &Artifact) -> bool {
    artifact.group == "com.fasterxml.jackson.core"
}

/// Returns whether a plugin is installed without the Jackson that Maven selects for it. Debezium exchanges Jackson's
/// objects with Kafka's JSON classes, so both must use the same copy. Other plugins may need their own version.
///
/// `recorded` is the plugin's entry in a lock file, whose files have to be reproduced.
pub(crate) fn uses_jackson_of_worker(request: &Request, recorded: Option<&LockedPlugin>) -> bool {
    let is_debezium = request.sources[0].artifact().is_some_and(|first| first.is_jar() && first.group == "io.debezium");
    let is_requested = request.sources.iter().filter_map(Source::artifact).any(is_jackson);
    let is_recorded = recorded.is_some_and(|plugin| plugin.resolved.iter().any(is_jackson));

    is_debezium && !is_requested && !is_recorded
}
