//! Injects early faults, which are faults in callbacks that run before a plugin has its settings: a connector's
//! `config` and a task's `initialize`. Settings cannot select such a fault, so each has its own connector class.

use connect_node::plugins::{Plugin, PluginKind};

use super::fault::{Fault, FaultKind};
use super::{FaultyConnector, FaultySinkTask, FaultySourceTask, plugin};

/// The `EARLY` value for no early fault. Other values are an index into [`FaultKind::ALL`] plus one.
pub const NO_EARLY_FAULT: usize = 0;

/// Returns the name of the connector class that has this fault in `config` or in its tasks' `initialize`. Its calls are
/// counted under this name.
pub fn early_class(phase: &str, is_sink: bool, kind: FaultKind) -> String {
    format!("test.early.{phase}.{}.{}Connector", kind.as_str(), if is_sink { "Sink" } else { "Source" })
}

/// Returns the fault that the `EARLY` parameter selects for this phase.
pub fn fault<const EARLY: usize>(phase: &str, is_sink: bool) -> Fault {
    match EARLY.checked_sub(1) {
        None => Fault::default(),
        Some(index) => {
            let kind = FaultKind::ALL[index].0;
            Fault::for_class(&early_class(phase, is_sink, kind), phase, kind)
        }
    }
}

macro_rules! early {
    ($($early_value:literal $kind:literal)*) => {
        vec![$(
            plugin(
                concat!("test.early.config.", $kind, ".SourceConnector"),
                Some(concat!("test.early.config.", $kind, ".SourceTask")),
                PluginKind::Source(
                    || Box::new(FaultyConnector::<false, $early_value>::default()),
                    || Box::new(FaultySourceTask::<false, NO_EARLY_FAULT>::default()),
                ),
            ),
            plugin(
                concat!("test.early.initialize.", $kind, ".SourceConnector"),
                Some(concat!("test.early.initialize.", $kind, ".SourceTask")),
                PluginKind::Source(
                    || Box::new(FaultyConnector::<false, NO_EARLY_FAULT>::default()),
                    || Box::new(FaultySourceTask::<false, $early_value>::default()),
                ),
            ),
            plugin(
                concat!("test.early.initialize.", $kind, ".SinkConnector"),
                Some(concat!("test.early.initialize.", $kind, ".SinkTask")),
                PluginKind::Sink(
                    || Box::new(FaultyConnector::<false, NO_EARLY_FAULT>::default()),
                    || Box::new(FaultySinkTask::<false, $early_value>::default()),
                ),
            ),
        )*]
    };
}

pub fn plugins() -> Vec<Plugin> {
    early! { 1 "panic" 2 "retriable" 3 "error" 4 "data" 5 "block" 6 "slow" 7 "spin" }
}
