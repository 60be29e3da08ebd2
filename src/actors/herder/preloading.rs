//! Starts the JVMs and loads the plugins of the tasks that are about to move to this worker, after it has joined or its
//! drain has ended. Meanwhile its member record says that it is loading, so the tasks keep running where they are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::Herder;
use crate::runtime::preload::preload;
use connect_cluster::Event;
use connect_storage::records::non_null_settings;

/// How long a preloaded JVM waits for its first task.
const KEEP_ALIVE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Preloading {
    #[default]
    Idle,
    /// This worker is joining, and does not know yet which tasks it gets.
    AwaitingShare,
    Running,
    AwaitingEndOfDrain,
    RunningAfterDrain,
}

impl Preloading {
    /// A rolling restart must not stop the next worker before this one can take its tasks. A drained worker stays ready.
    pub(super) fn delays_readiness(self) -> bool {
        matches!(self, Preloading::AwaitingShare | Preloading::Running)
    }
}

impl Herder {
    pub(super) fn advance_preloading(&mut self, context: &mut Context<Self>) {
        if self.background.preloading == Preloading::Idle && self.may_receive_java_tasks_later() {
            self.set_preloading(Preloading::AwaitingShare);
        }

        let is_drained = self.plane.offer().is_drained;
        let running = match self.background.preloading {
            Preloading::AwaitingShare if is_drained => return self.set_preloading(Preloading::AwaitingEndOfDrain),
            Preloading::AwaitingShare => Preloading::Running,
            Preloading::AwaitingEndOfDrain if !is_drained => Preloading::RunningAfterDrain,
            _ => return,
        };

        if let Some(connectors) = self.plane.incoming_connectors() {
            self.set_preloading(running);
            self.start_preloading(&connectors, context);
        }
    }

    fn may_receive_java_tasks_later(&self) -> bool {
        let accepts_units = self.plane.incarnation().is_some() && !self.plane.offer().is_drained;
        let is_other = |id: &str| id != self.shared.identity.worker_id;

        !accepts_units
            && self.topic_state.members.iter().any(|member| is_other(&member.id.0))
            && self.deps.registry().java().is_some()
    }

    fn set_preloading(&mut self, preloading: Preloading) {
        self.background.preloading = preloading;

        let mut offer = self.plane.offer().clone();
        Arc::make_mut(&mut offer.profile).is_loading = preloading != Preloading::Idle;
        self.plane.set_offer(offer);
    }

    fn start_preloading(&mut self, connectors: &BTreeSet<Arc<str>>, context: &mut Context<Self>) {
        let entries = connectors.iter().filter_map(|name| self.topic_state.state.connector(name));
        let settings = entries.map(|entry| non_null_settings(&entry.config)).collect();
        let loaded = self.deps.executor.spawn(preload(self.deps.clone(), settings));

        context.spawn(loaded.into_actor(self).map(|jvms, herder, context| {
            context.run_later(KEEP_ALIVE, move |_, _| drop(jvms));

            herder.set_preloading(Preloading::Idle);
            herder.step(Event::Tick, context);
        }));
    }
}
