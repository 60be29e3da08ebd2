//! Tells the built-in MirrorMaker source connector and its tasks about the worker that runs them.

use std::sync::Arc;

use connect_api::{FieldMap, Props, Result};
use connect_backend::{ProducerRecord, TopicRules};
use connect_config::client_settings::client_settings;
use connect_config::{ClientKind, WorkerConfig};
use connect_mirror::clients::default_isolation;
use connect_mirror::{Gate, MirrorSourceTask, SOURCE_CONNECTOR, WORKER_TOPICS, Worker};
use connect_pipeline::{CompressedFit, PartitionGate};
use futures_util::future::BoxFuture;

use super::{
    Attachment, Compression, TaskParts, UnattachedTask, allow_large_records, batches, is_built_in, pin_cluster,
};
use crate::plugins::InstalledPlugin;
use crate::runtime::clients;
use crate::runtime::deps::Deps;

fn is_source(plugin: &InstalledPlugin) -> bool {
    is_built_in(plugin) && &*plugin.class == SOURCE_CONNECTOR
}

/// Returns the topics that the connector must not write to, because they hold the worker's state or its own offsets.
fn internal_topics(worker: &WorkerConfig, connector: &Props) -> Vec<String> {
    let own_offsets = connector.get("offsets.storage.topic").map(|topic| topic.trim());

    worker.internal_topics().into_iter().chain(own_offsets).map(str::to_owned).collect()
}

/// Returns the entries that the worker adds to the settings with which it starts a connector.
pub fn worker_settings(worker: &WorkerConfig, plugin: &InstalledPlugin, connector: &Props) -> Props {
    if &*plugin.class != SOURCE_CONNECTOR {
        return Props::new();
    }

    match is_built_in(plugin) {
        true => Props::from([worker_topics_entry(worker, connector)]),
        false => default_isolation(connector).into_iter().collect(),
    }
}

/// Completes the settings of a source connector, so that a migration selects the same topics as the connector.
pub fn migration_settings(worker: &WorkerConfig, mut connector: Props) -> Props {
    let (name, topics) = worker_topics_entry(worker, &connector);
    connector.insert(name, topics);

    connector
}

fn worker_topics_entry(worker: &WorkerConfig, connector: &Props) -> (String, String) {
    (WORKER_TOPICS.to_owned(), internal_topics(worker, connector).join(","))
}

/// Creates the task if the plugin is the built-in source connector.
pub fn source_task(
    deps: &Deps,
    plugin: &InstalledPlugin,
    name: &str,
    connector: &Props,
) -> Result<Option<UnattachedTask>> {
    if !is_source(plugin) {
        return Ok(None);
    }

    let mut producer = clients::source_producer(&deps.config, connector)?.settings;
    allow_large_records(&mut producer);

    let mut login = deps.config.client_props_of(ClientKind::Producer, connector);
    login.remove("client.id");
    let mut admin_settings = client_settings(ClientKind::Admin, &login)?.settings;
    pin_cluster(connector, &mut admin_settings);

    let identity = format!("{} {} {name}", deps.config.bootstrap_servers, deps.config.group_id);
    let compression = Compression::of(&identity, &producer);

    let (mut task, gate) = MirrorSourceTask::on_worker(Worker {
        connector: identity,
        internal_topics: internal_topics(&deps.config, connector),
        producer_admin: clients::target_cluster(deps, connector)?.backend.admin_with(&admin_settings),
        is_transactional: deps.config.is_exactly_once(connector),
        compresses: producer.get("compression.type").is_some_and(|codec| codec != "none"),
    });

    let batch_offer = task.accept_batch_offer();
    let gate = Arc::new(TaskGate(gate, compression.clone()));
    let attach = move |parts: TaskParts<'_>| {
        parts.delivery.set_gate(gate);
        _ = batch_offer.send(batches::setup(parts, producer));
    };
    Ok(Some((Box::new(task), Attachment { attach: Box::new(attach), compression })))
}

/// Adapts the plugin's gate to the pipeline, which plugins do not depend on.
struct TaskGate(Arc<Gate>, Compression);

impl PartitionGate for TaskGate {
    fn rules(&self, topic: &str) -> Option<Arc<TopicRules>> {
        self.0.rules(topic)
    }

    fn fit_by_compression(&self, record: &ProducerRecord, max_bytes: usize) -> CompressedFit {
        self.1.fit(record, max_bytes)
    }

    fn suspend(&self, partition: &FieldMap, offset: &FieldMap, reason: &str) {
        self.0.close(partition, offset, reason);
    }

    fn is_suspended(&self, partition: &FieldMap) -> bool {
        self.0.is_closed(partition)
    }

    fn take_retry(&self, partition: &FieldMap) -> bool {
        self.0.take_reopened(partition)
    }

    fn blame(&self, partition: &FieldMap, reason: &str) {
        self.0.blame(partition, reason);
    }

    fn finish_own_writes(&self) -> Option<BoxFuture<'static, ()>> {
        self.0.finish_batches()
    }
}
