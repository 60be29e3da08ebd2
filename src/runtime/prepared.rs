//! Defines a runner that is ready to start, and the channels through which it writes.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::runtime::commit_target::CommitTarget;
use crate::runtime::executor::{RunnerResult, Threading};
use crate::runtime::plugin_runtime::LoadedPlugin;
use connect_backend::SendPermit;
use connect_java_host::KillHandle;
use connect_metrics::TaskRegistration;
use connect_pipeline::Delivery;

pub struct PreparedRunner {
    pub threading: Threading,
    /// The runner's future.
    pub run: Pin<Box<dyn Future<Output = RunnerResult> + Send>>,
    pub channels: UnitChannels,
    /// The target for the offset committer. `None` for connectors.
    pub commit: Option<CommitTarget>,
    /// Keeps a task's metrics registered, even while it is failed.
    pub registration: Option<TaskRegistration>,
    /// Kills the plugin's JVM, if it has one, and with it all remaining plugin activity.
    pub kill_handle: Option<KillHandle>,
    /// The plugin implementation in use, on a worker that can run either a built-in class or a jar.
    pub plugin: Option<LoadedPlugin>,
}

/// The channels through which a unit has external effects. Closing them makes a unit that does not stop harmless: its
/// code may keep running, but can no longer write to Kafka. For a sink task, only the dead letter queue producer needs
/// closing, because the runner checks that it may still commit before each offset commit.
#[derive(Clone)]
pub enum UnitChannels {
    /// A connector, with the signal that requests new task configurations.
    Connector(Arc<Notify>),
    /// A source task.
    Source(Arc<Delivery>),
    /// A sink task, with its dead letter queue producer.
    Sink(Option<Arc<Delivery>>),
}

impl UnitChannels {
    /// Allows the unit to send records only under this permit.
    pub fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        if let UnitChannels::Source(delivery) | UnitChannels::Sink(Some(delivery)) = self {
            delivery.set_permit(permit);
        }
    }

    /// Closes the channels permanently.
    pub fn close(&self) {
        if let UnitChannels::Source(delivery) | UnitChannels::Sink(Some(delivery)) = self {
            delivery.revoke();
        }
    }

    /// Requests new task configurations from a connector.
    pub fn reconfigure(&self) {
        if let UnitChannels::Connector(reconfigure) = self {
            reconfigure.notify_one();
        }
    }
}
