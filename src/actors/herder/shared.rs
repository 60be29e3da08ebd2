//! Holds the state that is passed to each new herder, and therefore survives a herder crash.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::actors::queries::HerderState;
use crate::actors::shutdown::Shutdown;
use crate::peers::identity::LocalIdentity;

/// The reason why the worker stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// Shutdown was requested.
    Requested,
    /// The worker failed with this message.
    Failed(String),
}

/// Passes the stop reason to `main`.
#[derive(Debug, Clone, Default)]
pub struct StopReasonCell(Arc<Mutex<Option<StopReason>>>);

impl StopReasonCell {
    /// Sets the stop reason, unless one is already set.
    pub fn set(&self, stop: StopReason) {
        self.0.lock().get_or_insert(stop);
    }

    /// Returns the stop reason, if the worker has stopped.
    pub fn get(&self) -> Option<StopReason> {
        self.0.lock().clone()
    }
}

/// Holds the reason why a herder has discarded its view of the internal topics, until the next one has read them.
#[derive(Debug, Clone, Default)]
pub struct RebuildCell(Arc<Mutex<Option<String>>>);

impl RebuildCell {
    pub(super) fn request(&self, reason: String) {
        *self.0.lock() = Some(reason);
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }

    pub fn reason(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

#[derive(Clone)]
pub struct HerderShared {
    /// The identity of this worker.
    pub identity: LocalIdentity,
    /// Publishes the current herder and its open topics to the service layer.
    pub herder_state: watch::Sender<HerderState>,
    /// The shutdown request. Every herder checks it, so a crash cannot lose it.
    pub shutdown: Shutdown,
    /// The reason why the worker stopped.
    pub stopped: StopReasonCell,
    /// Set while the worker is reading the internal topics again, because its view has expired.
    pub rebuild: RebuildCell,
}
