//! Collects the descriptions of the operations from the handler modules, and groups them by resource.

use super::operation::Operation;
use crate::rest::{cluster, connectors, copies, dead_letters, health, history, loggers, metrics, migration};
use crate::rest::{offsets, placement, plugins, replication, root, tap, tasks, topics, whoami};

/// A group of operations on one kind of resource.
pub struct Tag {
    pub name: &'static str,
    pub description: &'static str,
    /// The functions that describe the operations.
    sources: &'static [fn() -> Vec<Operation>],
}

impl Tag {
    pub fn operations(&self) -> Vec<Operation> {
        let mut operations: Vec<Operation> = self.sources.iter().flat_map(|describe| describe()).collect();
        for operation in &mut operations {
            operation.tag = self.name;
        }
        operations
    }
}

pub const TAGS: &[Tag] = &[
    Tag {
        name: "Connectors",
        description: "Create, read, change and delete connectors.",
        sources: &[connectors::openapi::configuration, replication::openapi::replication, copies::openapi::copies],
    },
    Tag {
        name: "Lifecycle",
        description: "Read the status of connectors and tasks, and pause, stop or restart them.",
        sources: &[connectors::openapi::lifecycle, tasks::openapi::tasks, dead_letters::openapi::failure_isolation],
    },
    Tag {
        name: "Offsets",
        description: "Read and change the offsets from which connectors resume.",
        sources: &[offsets::openapi::offsets, dead_letters::openapi::offset_lookup],
    },
    Tag {
        name: "Savepoints",
        description: "Save and restore a connector's offsets.",
        sources: &[offsets::openapi::savepoints],
    },
    Tag {
        name: "Plugins",
        description: "List the installed plugins, and validate configurations.",
        sources: &[plugins::openapi::plugins, connectors::openapi::check],
    },
    Tag {
        name: "Health",
        description: "The health, rates and logs of connectors, gathered from all workers.",
        sources: &[health::openapi::health],
    },
    Tag { name: "History", description: "Who changed what, and rollbacks.", sources: &[history::openapi::history] },
    Tag {
        name: "Tap",
        description: "Records before and after each converter and transformation.",
        sources: &[tap::openapi::tap],
    },
    Tag {
        name: "Dead letters",
        description: "Inspect and replay a connector's dead letter queue.",
        sources: &[dead_letters::openapi::dead_letters],
    },
    Tag {
        name: "Verification",
        description: "Compare a copy's tables with their source, and repair them.",
        sources: &[crate::rest::verification::openapi::verification, crate::rest::promotion::openapi::promotion],
    },
    Tag {
        name: "Migration",
        description: "Move to another Kafka cluster with a MirrorMaker source connector.",
        sources: &[migration::openapi::migration],
    },
    Tag { name: "Topics", description: "Manage, read and write Kafka topics.", sources: &[topics::openapi::topics] },
    Tag {
        name: "Worker",
        description: "The responding worker.",
        sources: &[root::openapi::worker, metrics::openapi::metrics, whoami::openapi::whoami],
    },
    Tag {
        name: "Loggers",
        description: "Change log levels at runtime. With `admin.listeners`, only those serve these.",
        sources: &[loggers::openapi::loggers],
    },
    Tag {
        name: "Cluster",
        description: "The workers in the group.",
        sources: &[cluster::openapi::cluster, placement::openapi::placement],
    },
    Tag {
        name: "Internal",
        description: "The endpoints that workers call on each other.",
        sources: &[cluster::openapi::internal],
    },
];

pub fn all() -> Vec<Operation> {
    TAGS.iter().flat_map(Tag::operations).collect()
}
