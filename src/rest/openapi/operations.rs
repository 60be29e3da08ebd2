//! Describes every endpoint in the route table.

mod connectors;
mod monitoring;
mod records;
mod workers;

use super::operation::Operation;

/// The name of a tag, its description and its operations.
type Tag = (&'static str, &'static str, fn() -> Vec<Operation>);

pub const TAGS: [Tag; 14] = [
    ("Connectors", "Create, read, change and delete connectors.", connectors::configuration),
    ("Lifecycle", "Read the status of connectors and tasks, and pause, stop or restart them.", connectors::lifecycle),
    ("Offsets", "Read and change the offsets from which connectors resume.", connectors::offsets),
    ("Savepoints", "Save and restore a connector's offsets.", connectors::savepoints),
    ("Plugins", "List the installed plugins, and validate configurations.", connectors::plugins),
    ("Health", "The health, rates and logs of connectors, gathered from all workers.", monitoring::health),
    ("History", "Who changed what, and rollbacks.", monitoring::history),
    ("Tap", "Records before and after each converter and transformation.", records::tap),
    ("Dead letters", "Inspect and replay a connector's dead letter queue.", records::dead_letters),
    ("Topics", "Manage, read and write Kafka topics.", records::topics),
    ("Worker", "The responding worker.", workers::worker),
    ("Loggers", "Change log levels at runtime. With `admin.listeners`, only those serve these.", workers::loggers),
    ("Cluster", "The workers in the group.", workers::cluster),
    ("Internal", "The endpoints that workers call on each other.", workers::internal),
];

pub fn all() -> Vec<Operation> {
    let mut all = Vec::new();
    for (tag, _, operations) in TAGS {
        for mut operation in operations() {
            operation.tag = tag;
            all.push(operation);
        }
    }
    all
}
