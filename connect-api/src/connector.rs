//! Defines the connector traits. A connector splits the work into tasks and monitors the external system for changes.
//! "The runtime" is the part of the worker that calls plugins.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;

use crate::config_def::{ConfigDef, ConfigValue};
use crate::connection_test::ConnectionTest;
use crate::errors::{ConnectError, Result};
use crate::health::{HealthReporter, Monitor};
use crate::offsets::{OffsetStorageReader, SourceOffset, SourcePartition};
use crate::record::TopicPartition;

/// A raw configuration, as supplied by the user. All values are strings; [`ConfigDef`] trims and parses them.
pub type Props = BTreeMap<String, String>;

/// A connector's handle to the runtime. It is cheap to clone and can be used from any thread or async task.
#[derive(Clone)]
pub struct ConnectorContext {
    runtime: Arc<dyn ConnectorRuntime>,
}

/// The runtime's implementation of [`ConnectorContext`]. Plugins do not implement this trait.
pub trait ConnectorRuntime: Send + Sync {
    /// See [`ConnectorContext::request_task_reconfiguration`].
    fn request_task_reconfiguration(&self);
    /// See [`ConnectorContext::raise_error`].
    fn raise_error(&self, error: ConnectError);
    /// See [`ConnectorContext::offset_storage_reader`].
    fn offset_storage_reader(&self) -> Arc<dyn OffsetStorageReader>;
    /// See [`ConnectorContext::set_missing_input`].
    fn set_missing_input(&self, _missing: Option<&str>) {}
    /// See [`ConnectorContext::health`].
    fn health(&self) -> HealthReporter {
        HealthReporter::default()
    }
}

impl ConnectorContext {
    /// Creates a context backed by `runtime`.
    pub fn new(runtime: Arc<dyn ConnectorRuntime>) -> Self {
        ConnectorContext { runtime }
    }

    /// Requests another call to [`Connector::task_configs`], for example because a new table appeared. Returns
    /// immediately. Several requests may be coalesced into one call. (Java:
    /// `ConnectorContext.requestTaskReconfiguration`.)
    pub fn request_task_reconfiguration(&self) {
        self.runtime.request_task_reconfiguration();
    }

    /// Reports an unrecoverable error. The connector becomes FAILED with this error, but its tasks keep running. (Java:
    /// `ConnectorContext.raiseError`.)
    pub fn raise_error(&self, error: ConnectError) {
        self.runtime.raise_error(error);
    }

    /// Reports that a configured input does not exist, with a description such as "no file matches *.log". If the
    /// condition persists, the connector status shows the description until a call with `None` clears it.
    pub fn set_missing_input(&self, missing: Option<&str>) {
        self.runtime.set_missing_input(missing);
    }

    /// Returns the handle for reporting conditions of the connector instance. They end when the instance stops.
    pub fn health(&self) -> HealthReporter {
        self.runtime.health()
    }

    /// Returns a reader for this connector's committed source offsets (Java:
    /// `SourceConnectorContext.offsetStorageReader`).
    pub fn offset_storage_reader(&self) -> Arc<dyn OffsetStorageReader> {
        self.runtime.offset_storage_reader()
    }
}

/// The methods shared by source and sink connectors. The runtime creates a new instance for every start; an instance is
/// never restarted.
#[async_trait]
pub trait Connector: Send {
    /// Returns the definition of this connector's settings, excluding those common to all connectors.
    fn config(&self) -> ConfigDef;

    /// Validates a configuration and returns one result per setting. The default implementation validates against
    /// [`Connector::config`]. Override it to check constraints between settings.
    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        self.config().validate(props)
    }

    /// Logs in to the external system and checks what the connector will need there. The configuration has passed
    /// [`Connector::validate`], and the instance is never started. The default implementation checks nothing.
    ///
    /// Report every problem, not only the first, and leave nothing behind. A connector of the same name may be running,
    /// and must not be disturbed. The runtime cancels a test that takes too long.
    async fn test_connection(&mut self, _props: &Props, _test: &ConnectionTest) {}

    /// Returns a monitor for connectors of this class. The instance is never started. The default is `None`.
    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        None
    }

    /// Describes what the connector keeps in its external system and would leave behind if it were deleted, such as
    /// `the replication slot "orders"`. It must not do I/O. The default is nothing.
    fn external_resources(&self, _props: &Props) -> Vec<String> {
        Vec::new()
    }

    /// Drops the [external resources](Connector::external_resources) at a user's request, after the tasks have stopped.
    /// The instance is never started. It must not drop anything that another client is using.
    async fn drop_external_resources(&mut self, _props: &Props) -> Result<()> {
        Ok(())
    }

    /// Undoes the changes to the external system that the tasks have recorded in their
    /// [memos](crate::TableReporter::memos). Called after [`Connector::drop_external_resources`] has succeeded.
    async fn undo_external_changes(&mut self, _props: &Props, _memos: &BTreeMap<String, String>) -> Result<()> {
        Ok(())
    }

    /// Returns whether the callbacks block their thread. A blocking plugin runs on a dedicated, named thread; a
    /// non-blocking plugin runs as an async task.
    fn blocking(&self) -> bool {
        false
    }

    /// Starts the connector. Called once, before the other lifecycle methods. It should wait on external systems only
    /// as long as needed to verify that the configuration can work.
    async fn start(&mut self, context: ConnectorContext, props: Props) -> Result<()>;

    /// Returns the configurations of at most `tasks_max` tasks. Called after `start`, after a reconfiguration request
    /// and on resume. The result must be deterministic, because any change restarts the tasks.
    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>>;

    /// Stops the connector. Called once at the end, even if another callback failed.
    async fn stop(&mut self) -> Result<()>;
}

/// Whether a source connector can deliver each record exactly once (Java: `ExactlyOnceSupport`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ExactlyOnceSupport {
    /// The offsets accurately reflect what was read, so the connector can run with `exactly.once.support=required`.
    Supported,
    /// Exactly-once delivery is not possible with this configuration.
    Unsupported,
    /// The connector does not declare support. As in Java, `exactly.once.support=required` is then rejected.
    Unknown,
}

/// A source partition and the new offset requested for it. An offset of `None` deletes the stored offset.
pub type SourceOffsetChange = (Option<SourcePartition>, Option<SourceOffset>);

/// A connector whose tasks read from an external system.
#[async_trait]
pub trait SourceConnector: Connector {
    /// Returns whether the tasks act on [copy requests](crate::TableReporter::copy_requests). Called on an instance
    /// that has not been started, and must return immediately.
    fn accepts_copy_requests(&self) -> bool {
        false
    }

    /// Returns whether exactly-once delivery is supported with this configuration. Called before `start`.
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Unknown
    }

    /// Returns whether the tasks can define their own transaction boundaries (`transaction.boundary=connector`). Called
    /// before `start`.
    fn can_define_transaction_boundaries(&self, _props: &Props) -> bool {
        false
    }

    /// Called when a user alters the offsets of the stopped connector. The connector is not started for this call.
    ///
    /// Return `true` if the connector has handled the change, or `false` if it does not handle offset changes. The
    /// offsets are written in both cases. Return an error to reject the change. The method may be called several times
    /// for the same change.
    async fn alter_offsets(&mut self, _props: &Props, _offsets: &[SourceOffsetChange]) -> Result<bool> {
        Ok(false)
    }
}

/// A connector whose tasks write to an external system.
#[async_trait]
pub trait SinkConnector: Connector {
    /// Like [`SourceConnector::alter_offsets`], but for the offsets of the consumer group.
    async fn alter_offsets(
        &mut self,
        _props: &Props,
        _offsets: &BTreeMap<TopicPartition, Option<i64>>,
    ) -> Result<bool> {
        Ok(false)
    }
}
