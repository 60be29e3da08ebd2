//! Checks a connector or task that is about to start.

use std::sync::Arc;

use connect_access::Forbidden;
use connect_api::Props;
use connect_config::teams::Team;
use connect_pipeline::{Failure, Phase};

use super::files::check_files;
use super::settings::{Purpose, check_references, check_settings, check_task_count};
use super::topics::protects_internal_topics;
use super::{check_unresolved, class_of, lists_topics_literally};
use crate::plugins::{PluginFactory, Registry};
use crate::runtime::deps::Deps;
use crate::runtime::sink_groups::may_be_sink;
use crate::runtime::task_runner::TASK_CLASS;
use crate::runtime::unit_spec::UnitSpec;

/// The limits of a unit whose references may be resolved.
pub struct UnitLimits {
    deps: Arc<Deps>,
    team: Option<Arc<Team>>,
    has_trusted_topics: bool,
    /// The plugin's settings with their references. Empty outside a team.
    unresolved: Props,
}

impl UnitLimits {
    /// Checks a unit before its references are resolved.
    pub fn new(deps: &Arc<Deps>, spec: &UnitSpec) -> Result<UnitLimits, Failure> {
        let connector = spec.connector_settings();
        let team = check_unresolved(&deps.config, spec.connector_name(), connector).map_err(failure)?;

        // A connector may copy text that an editor controls into a task's configuration, such as a file name.
        if let (Some(team), UnitSpec::Task { props, task_count, .. }) = (team, spec) {
            check_references(&deps.config, team, props).map_err(failure)?;
            check_task_count(team, *task_count as usize).map_err(failure)?;
        }

        let has_trusted_topics = lists_topics_literally(&deps.config, connector);
        let unresolved = team.map(|_| plugin_settings(spec).clone()).unwrap_or_default();

        Ok(UnitLimits { deps: deps.clone(), team: team.cloned(), has_trusted_topics, unresolved })
    }

    /// Returns whether [`UnitLimits::check_fully`] does more than [`UnitLimits::check`].
    pub fn has_slow_checks(&self) -> bool {
        self.team.is_some() || self.deps.jar_policy.is_some()
    }

    /// Checks the resolved unit, apart from its files and from an override policy in a JAR.
    pub fn check(&self, spec: &UnitSpec) -> Result<(), Failure> {
        if self.team.is_none() && !protects_internal_topics(&self.deps.config) {
            return Ok(());
        }

        let registry = self.deps.registry();
        let purpose = self.purpose(&registry, spec);
        check_settings(&self.deps.config, self.team.as_ref(), spec.connector_settings(), purpose).map_err(failure)
    }

    pub async fn check_fully(&self, spec: &UnitSpec) -> Result<(), Failure> {
        self.check(spec)?;
        self.check_overrides(spec).await?;

        let Some(team) = &self.team else { return Ok(()) };
        let registry = self.deps.registry();
        let class = self.purpose(&registry, spec).class;

        check_files(team, class, &self.unresolved, plugin_settings(spec)).await.map_err(failure)
    }

    async fn check_overrides(&self, spec: &UnitSpec) -> Result<(), Failure> {
        let Some(policy) = &self.deps.jar_policy else { return Ok(()) };
        let registry = self.deps.registry();
        let connector = spec.connector_settings();

        // A source connector may read its offsets with the overrides, whereas only the tasks of a sink have clients.
        if matches!(spec, UnitSpec::Connector { .. }) && may_be_sink(&registry, connector) {
            return Ok(());
        }

        policy.check(registry, connector.clone()).await.map_err(|error| Failure::new(Phase::Configure, &error))
    }

    /// A task keeps its class until the connector has generated new tasks, so it need not be of the connector's class,
    /// or even of its type.
    fn purpose<'a>(&self, registry: &'a Registry, spec: &UnitSpec) -> Purpose<'a> {
        let connector = spec.connector_settings();

        let is_sink = may_be_sink(registry, connector);
        let has_trusted_topics = is_sink && self.has_trusted_topics;
        let of_connector = Purpose { class: class_of(registry, connector), is_sink, has_trusted_topics };

        let UnitSpec::Task { props, .. } = spec else { return of_connector };
        let task_class = props.get(TASK_CLASS).map_or("", String::as_str);

        let of_task = registry.find_task(task_class, connector.get("connector.class")).map(|plugin| Purpose {
            class: &plugin.class,
            is_sink: matches!(plugin.factory, PluginFactory::Sink(..)),
            has_trusted_topics,
        });

        of_task.unwrap_or(of_connector)
    }
}

fn plugin_settings(spec: &UnitSpec) -> &Props {
    match spec {
        UnitSpec::Task { props, .. } => props,
        UnitSpec::Connector { .. } => spec.connector_settings(),
    }
}

fn failure(Forbidden(reason): Forbidden) -> Failure {
    Failure::from_message(Phase::Configure, reason)
}
