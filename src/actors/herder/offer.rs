//! Decides what this worker publishes about the units that it accepts: its name, its labels, the teams
//! that it must not serve, its drain and its plugins.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::{Herder, wanted};
use crate::plugins::LiveRegistry;
use crate::runtime::deps::Deps;
use connect_cluster::{Event, NamePatterns, Offer, Unit, WorkerProfile};
use connect_storage::status_records::UnitState;

/// How often a worker that does not offer exactly its installed plugins checks whether it can do so now.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The connector names, and the names of the other plugins.
type PluginNames = [Arc<BTreeSet<String>>; 2];

/// Returns this worker's profile. A worker that replays a dead letter queue excludes nothing, because it must run its
/// connector wherever the command was started.
pub(super) fn own_profile(deps: &Deps, worker_id: &str) -> Arc<WorkerProfile> {
    let excluded = deps.replay.is_none().then(|| deps.config.teams.excluded_connectors(&deps.config.labels));

    Arc::new(WorkerProfile {
        name: deps.config.name.as_deref().unwrap_or(worker_id).into(),
        deployment: deps.config.deployment.as_deref().map(Into::into),
        labels: deps.config.labels.clone(),
        excluded: NamePatterns::new(excluded.unwrap_or_default()),
        is_loading: false,
        has_slow_link: false,
    })
}

/// Adds the `published` names that the `running` units need, even if their plugins have been removed. Withdrawing such
/// a name would move those units to other workers, also if the plugin is only being replaced.
fn with_plugins_in_use(
    mut names: PluginNames,
    published: [Option<&BTreeSet<String>>; 2],
    running: impl IntoIterator<Item = Unit>,
) -> PluginNames {
    let mut keep = |index: usize, name: &str| {
        if !names[index].contains(name) && published[index].is_some_and(|published| published.contains(name)) {
            Arc::make_mut(&mut names[index]).insert(name.to_owned());
        }
    };

    for unit in running {
        keep(0, &unit.plugin);
        for name in unit.chain_plugins.iter() {
            keep(1, name);
        }
    }

    names
}

/// Omits the `in_use` names of built-in connectors that give way to JARs, unless a member already publishes them.
/// The first worker to publish one would take all of its running tasks from the others.
fn without_first_jars<'a>(
    mut names: Arc<BTreeSet<String>>,
    published: &[&BTreeSet<String>],
    in_use: impl IntoIterator<Item = &'a str>,
) -> Arc<BTreeSet<String>> {
    for name in in_use {
        if names.contains(name) && !published.iter().any(|published| published.contains(name)) {
            Arc::make_mut(&mut names).remove(name);
        }
    }

    names
}

impl Herder {
    fn installed_plugins(&self) -> PluginNames {
        let registry = self.deps.registry();

        [registry.connector_names(), registry.chain_names()]
    }

    /// Returns the installed plugins, except for the changes since startup that would move running units.
    pub(super) fn offered_plugins(&self) -> PluginNames {
        let state = &self.topic_state.state;
        let registry = self.deps.registry();
        let Some(member) = state.member(&self.shared.identity.worker_id).filter(|_| registry.generation > 0) else {
            return self.installed_plugins();
        };

        let units = self.units.running.iter();
        let active = units.filter(|(_, running)| matches!(running.state.0, UnitState::Running | UnitState::Paused));
        let connectors: BTreeSet<&str> = active.map(|(unit, _)| unit.connector()).collect();
        let running =
            connectors.into_iter().filter_map(|name| Some(wanted::connector_unit(name, state.connector(name)?)));

        let published = [member.record.plugins.as_deref(), member.record.chain_plugins.as_deref()];
        let [names, chain_names] = with_plugins_in_use(self.installed_plugins(), published, running);

        let classes: BTreeSet<&str> = state.connectors().map(|(_, entry)| wanted::connector_class(entry)).collect();
        let built_in = classes.into_iter().filter(|class| registry.has_built_in_fallback(class));
        let by_members: Vec<_> = state.members().filter_map(|(_, member)| member.record.plugins.as_deref()).collect();

        [without_first_jars(names, &by_members, built_in), chain_names]
    }

    /// Tells the control plane whether the config topic asks for this worker's drain.
    pub(super) fn update_offer(&mut self) {
        let Offer { is_drained: was_drained, profile, has_unpublished_plugins } = self.plane.offer().clone();
        let worker_id = &self.shared.identity.worker_id;
        let is_drained = self.topic_state.state.placement().is_drained(&profile.name, worker_id);

        match (was_drained, is_drained) {
            (false, true) => tracing::info!("this worker is drained, and runs no connectors or tasks"),
            (true, false) => tracing::info!("this worker's drain has ended"),
            _ => return,
        }

        self.plane.set_offer(Offer { is_drained, profile, has_unpublished_plugins });
    }

    /// Publishes whether the other workers should keep this worker's share.
    pub(super) fn update_offered_link(&mut self) {
        let has_slow_link = self.plane.has_slow_link();
        let mut offer = self.plane.offer().clone();
        if offer.profile.has_slow_link == has_slow_link {
            return;
        }

        if has_slow_link {
            tracing::info!("the brokers respond slowly; workers with a faster link keep their tasks until that ends");
        }

        Arc::make_mut(&mut offer.profile).has_slow_link = has_slow_link;
        self.plane.set_offer(offer);
    }

    /// Tells the control plane whether this worker's member record lists its current plugins.
    pub(super) fn update_offered_plugins(&mut self) {
        if !self.deps.plugins.is_reloading() {
            return;
        }

        let Some(member) = self.topic_state.state.member(&self.shared.identity.worker_id) else { return };
        let published = [member.record.plugins.clone(), member.record.chain_plugins.clone()];
        let has_unpublished_plugins = published != self.advertised_plugins();

        let offer = Offer { has_unpublished_plugins, ..self.plane.offer().clone() };
        self.plane.set_offer(offer);
    }

    /// Publishes this worker's plugins whenever they change.
    pub(super) fn follow_plugins(&self, mut plugins: LiveRegistry, context: &mut Context<Self>) {
        let changed = async move {
            let registry = plugins.changed().await;
            (registry, plugins)
        };

        context.spawn(changed.into_actor(self).map(|(registry, plugins), herder, context| {
            herder.gossip_state.plugins_hash = registry.fingerprint();
            herder.publish_plugins(registry.generation, context);

            herder.follow_plugins(plugins, context);
        }));
    }

    /// Publishes a generation of the plugins. Repeats that until the worker offers exactly these plugins, or until
    /// there is a newer generation.
    fn publish_plugins(&mut self, generation: u64, context: &mut Context<Self>) {
        if generation != self.deps.registry().generation {
            return;
        }

        if self.offered_plugins() != self.installed_plugins() {
            context.run_later(RECHECK_INTERVAL, move |herder, context| herder.publish_plugins(generation, context));
        }

        self.update_offered_plugins();
        if self.plane.incarnation().is_some() {
            self.step(Event::Tick, context);
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_cluster::Constraints;

    use super::*;

    fn names(names: &[&str]) -> Arc<BTreeSet<String>> {
        Arc::new(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn new_jar_does_not_take_over_running_built_in_connectors() {
        let installed = names(&["Gcs", "Hdfs", "S3"]);
        let (own, other) = (names(&[]), names(&["Gcs"]));

        assert_eq!(without_first_jars(installed, &[&*own, &*other], ["Gcs", "S3"]), names(&["Gcs", "Hdfs"]));
    }

    #[test]
    fn removed_plugins_are_offered_only_while_they_run() {
        let unit = |plugin: &str| Unit {
            name: "orders".into(),
            parent_connector: None,
            task_set: 0,
            status_partition: 0,
            plugin: plugin.into(),
            chain_plugins: ["converter Avro".to_owned()].into(),
            constraints: Arc::new(Constraints { connector: "orders".to_owned(), labels: None }),
            pinned_to: None,
        };
        let installed = [names(&["File"]), names(&[])];
        let (connectors, chain) = (names(&["File", "Idle", "Orders"]), names(&["converter Avro", "predicate Old"]));
        let offered =
            |running: Vec<Unit>| with_plugins_in_use(installed.clone(), [Some(&*connectors), Some(&*chain)], running);

        let expected = [names(&["File", "Orders"]), names(&["converter Avro"])];
        assert_eq!(offered(vec![unit("Orders"), unit("NeverPublished")]), expected);
        assert_eq!(offered(Vec::new()), installed);
    }
}
