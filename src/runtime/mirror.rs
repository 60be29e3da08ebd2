//! Holds the worker's rules for the built-in MirrorMaker connectors. Unlike for other built-in connectors, the
//! worker's converters do not apply, the producer's buffer is smaller, and they have Kafka clients of their own.

#[cfg(feature = "mirror")]
mod batches;
#[cfg_attr(not(feature = "mirror"), allow(dead_code))]
mod compression;
#[cfg(feature = "mirror")]
mod logins;
#[cfg(feature = "mirror")]
mod source;
#[cfg(not(feature = "mirror"))]
mod stub;

use std::sync::Arc;

use connect_api::{ConnectError, Props, SourceTask};
use connect_backend::kafka::ClusterPin;
use connect_backend::{ClientSettings, SendPermit};
use connect_config::connector::{CONNECTOR_VERSION, ConfigInfos};
use connect_config::{ClientKind, WorkerConfig};
use connect_converters::byte_array::CLASS as BYTE_ARRAY_CONVERTER;
use connect_metrics::TaskMetrics;
use connect_pipeline::{Control, Delivery, TopicTracker};

pub use self::compression::Compression;
use crate::plugins::InstalledPlugin;
use crate::runtime::plugin_runtime::DefaultConverters;
#[cfg(not(feature = "mirror"))]
pub use stub::{check_logins, source_task, worker_settings};
#[cfg(feature = "mirror")]
pub use {
    logins::{check_client_logins, check_logins, trust_brokers},
    source::{migration_settings, source_task, worker_settings},
};

const PACKAGE: &str = "org.apache.kafka.connect.mirror.";
const CONVERTER_SETTINGS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];

/// The unacknowledged bytes per task with an untuned producer. A task that catches up always fills this buffer, and a
/// record in it takes about ten times its size in memory. An untuned Java producer rarely has more on the wire.
const UNTUNED_BUFFER_BYTES: usize = 2 << 20;
/// A producer with one of these settings is probably tuned for a distant cluster or large batches, which need more.
const PRODUCER_TUNING: [&str; 5] =
    ["buffer.memory", "batch.size", "linger.ms", "max.request.size", "send.buffer.bytes"];

/// The default of `max.request.size` for copies, so that only the remote topic limits the size of a record. It is just
/// below the brokers' default `socket.request.max.bytes`, beyond which they close the connection.
const MAX_COPY_BYTES: usize = 99 << 20;

/// The parts of its runner that the task of the source connector uses directly, to suspend single partitions and to
/// copy whole batches.
#[cfg_attr(not(feature = "mirror"), allow(dead_code))]
pub struct TaskParts<'a> {
    pub config: &'a WorkerConfig,
    /// The name and the configuration of the connector.
    pub name: &'a str,
    pub connector: &'a Props,
    pub delivery: &'a Arc<Delivery>,
    pub metrics: &'a Arc<TaskMetrics>,
    pub topics: &'a TopicTracker,
    pub control: &'a Control,
    pub permit: Arc<dyn SendPermit>,
    pub is_rate_limited: bool,
}

/// What joins a task to its runner.
pub struct Attachment {
    /// Gives the task the parts of its runner, once they exist.
    pub attach: Box<dyn FnOnce(TaskParts<'_>) + Send>,
    /// Applies to the producer that writes the task's records.
    pub compression: Compression,
}

/// A task of the source connector.
pub type UnattachedTask = (Box<dyn SourceTask>, Attachment);

/// The default converters of the built-in connectors, which leave keys, values and headers unchanged.
pub const DEFAULT_CONVERTERS: DefaultConverters<'static> = [Some((BYTE_ARRAY_CONVERTER, None)); 3];

/// Returns whether a class is one of MirrorMaker's connectors, built in or from a JAR.
pub fn is_mirror_class(class: &str) -> bool {
    class.starts_with(PACKAGE)
}

/// Returns whether a plugin is a MirrorMaker connector that does not come from a JAR.
pub fn is_built_in(plugin: &InstalledPlugin) -> bool {
    is_mirror_class(&plugin.class) && plugin.java.is_none()
}

/// Selects [`DEFAULT_CONVERTERS`] where a built-in MirrorMaker connector names no converter.
pub fn apply_default_converters(plugin: &InstalledPlugin, connector: &mut Props) {
    if is_built_in(plugin) {
        for setting in CONVERTER_SETTINGS {
            connector.entry(setting.to_owned()).or_insert_with(|| BYTE_ARRAY_CONVERTER.to_owned());
        }
    }
}

/// Returns the limit for a task's unacknowledged bytes, if it differs from `buffer.memory`.
pub fn buffer_bytes(worker: &WorkerConfig, plugin: &InstalledPlugin, connector: &Props) -> Option<usize> {
    let is_tuned = || {
        let producer = worker.client_props_of(ClientKind::Producer, connector);
        PRODUCER_TUNING.iter().any(|setting| producer.contains_key(*setting))
    };
    (is_built_in(plugin) && !is_tuned()).then_some(UNTUNED_BUFFER_BYTES)
}

/// Keeps a client that the worker opens for a MirrorMaker connector from following an address to another cluster.
pub fn pin_cluster(connector: &Props, client: &mut ClientSettings) {
    let class = connector.get("connector.class").map_or("", |class| class.trim());
    let alias = class.trim_start_matches(PACKAGE).trim_end_matches("Connector");

    if ["MirrorSource", "MirrorCheckpoint", "MirrorHeartbeat"].contains(&alias) {
        ClusterPin::enable(client);
    }
}

/// Lifts the producer's limit on the size of a record, unless the user has set one.
pub fn allow_large_records(producer: &mut ClientSettings) {
    producer.entry("message.max.bytes".into()).or_insert_with(|| MAX_COPY_BYTES.to_string());
}

/// Removes the values that a validation result took from the worker. Its converters do not apply, and Kafka's
/// connectors report none of these values either, because they define the common settings themselves.
pub fn clear_inherited_values(plugin: &InstalledPlugin, props: &Props, infos: &mut ConfigInfos) {
    for info in infos.configs.iter_mut().filter(|_| is_built_in(plugin)) {
        let name = info.value.name.as_str();
        if (name == CONNECTOR_VERSION || CONVERTER_SETTINGS.contains(&name)) && !props.contains_key(name) {
            info.value.value = None;
        }
    }
}

/// Like [`check_logins`], for a stored configuration. The worker's settings may have changed since it was validated.
pub fn check_stored_logins(worker: &WorkerConfig, plugin: &InstalledPlugin, props: &Props) -> connect_api::Result<()> {
    let checked = check_logins(worker, plugin, props);
    checked.map_err(|error| ConnectError::config(error.to_string()).with_setting(error.setting))
}

#[cfg(all(test, feature = "mirror"))]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::plugins::Registry;
    use crate::runtime::connector_plugin;

    #[test]
    fn only_an_untuned_mirror_producer_gets_the_small_buffer() {
        let registry = Registry::built_in();
        for (class, in_worker, in_connector, expected) in [
            ("MirrorSourceConnector", "acks", "compression.type", Some(UNTUNED_BUFFER_BYTES)),
            ("MirrorSourceConnector", "linger.ms", "compression.type", None),
            ("MirrorSourceConnector", "acks", "buffer.memory", None),
            ("FileStreamSource", "acks", "compression.type", None),
        ] {
            let value = |setting| match setting {
                "acks" => "all",
                "compression.type" => "lz4",
                _ => "100000",
            };
            let worker = props([
                ("bootstrap.servers", "b:1"),
                ("key.converter", BYTE_ARRAY_CONVERTER),
                ("value.converter", BYTE_ARRAY_CONVERTER),
                (&format!("producer.{in_worker}"), value(in_worker)),
            ]);
            let overridden = format!("producer.override.{in_connector}");
            let connector = props([("connector.class", class), (&overridden, value(in_connector))]);
            let plugin = connector_plugin::find(&registry, &connector).unwrap();
            assert_eq!(buffer_bytes(&WorkerConfig::from_props(worker).unwrap(), plugin, &connector), expected);
        }
    }
}
