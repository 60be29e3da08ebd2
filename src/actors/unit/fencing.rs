//! Decides whether a change capture task writes in transactions, before its runner is built. See [`by_default`].

use actix::prelude::*;
use tracing::Instrument;

use super::{UnitActor, UnitResources};
use crate::runtime::exactly_once::by_default::{self, DefaultFencing};
use crate::runtime::unit_spec::UnitSpec;

/// The key of the condition of a task that runs unfenced.
const UNFENCED: &str = "unfenced";

impl UnitActor {
    pub(super) fn start_fenced_if_possible(
        &mut self,
        mut spec: UnitSpec,
        resources: &UnitResources,
        context: &mut Context<Self>,
    ) {
        let UnitSpec::Task { id, connector_props, task_set: Some(task_set), .. } = &spec else {
            return self.launch(spec, resources, context);
        };

        let (registry, worker) = (self.deps.registry(), &self.deps.config);
        match self.secrets.clone().enter(|| DefaultFencing::of(&registry, worker, connector_props)) {
            DefaultFencing::NotApplicable => self.launch(spec, resources, context),
            DefaultFencing::Overrides(setting) => {
                self.launch_unfenced(spec, resources, &format!("transactions would override {setting}"), context);
            }
            DefaultFencing::Wanted => {
                let probe = by_default::probe(self.deps.clone(), id.clone(), connector_props.clone(), task_set.clone());
                let probe = self.secrets.clone().wrap(probe.instrument(self.span.clone()));
                let resources = resources.clone();

                // The unit can be stopped in the meantime.
                context.spawn(probe.into_actor(self).map(move |result, unit, context| {
                    let _entered = unit.span.clone().entered();
                    if let Err(reason) = result {
                        return unit.launch_unfenced(spec, &resources, &reason, context);
                    }

                    if let UnitSpec::Task { connector_props, .. } = &mut spec {
                        by_default::enable(connector_props);
                    }
                    unit.launch(spec, &resources, context);
                }));
            }
        }
    }

    fn launch_unfenced(
        &mut self,
        spec: UnitSpec,
        resources: &UnitResources,
        reason: &str,
        context: &mut Context<Self>,
    ) {
        tracing::info!(reason, "running without transactions");
        self.launch(spec, resources, context);

        if let Some(registration) = &self.registration {
            registration.metrics().health().set(UNFENCED, by_default::unfenced(reason));
        }
    }
}
