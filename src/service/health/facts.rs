//! Collects what this worker knows about connectors without asking its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_access::secrets::SecretTexts;
use connect_api::Props;
use connect_health::{ConnectorFacts, TOPICS_MAX, UnitFacts, subscribed_topics};
use connect_rest_model::{ClusterView, ConnectorType, Health, LatestChange};
use connect_storage::change::Change;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::UnitState;
use connect_storage::status_store::UnitStatus;
use futures_util::FutureExt;
use tokio::time::timeout;

use super::failures::{failure_facts, stall_facts, wait_stage};
use super::unit_id;
use crate::actors::herder::wanted;
use crate::actors::queries::{GetClusterView, GetOutage, GetUnitDetails};
use crate::peers::observe::Answer;
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::herder_query::query_herder;
use crate::service::placement::{members, placement_problem};
use crate::service::reads::{connector_type, state_info};
use crate::service::{HerderError, HerderResult, RequestContext, outage};

/// How long a request waits for the herder. Without its responses, a stale status would look healthy.
const HERDER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a request waits for fresh counts of dead letters, before it uses the previous ones.
const DEAD_LETTER_WAIT: Duration = Duration::from_millis(400);

/// How long a request waits for the brokers during an outage of a standalone worker.
const RECOVERY_WAIT: Duration = Duration::from_millis(250);

/// A connector with its name. Looking up thousands of connectors by name would be a large part of an overview's cost.
pub(in crate::service) type NamedConnector<'a> = (&'a str, &'a Arc<ConnectorEntry>);

pub(super) struct KnownFacts {
    pub(super) connectors: Vec<ConnectorFacts>,
    pub(super) cluster: ClusterView,
    /// Why this worker cannot reach Kafka.
    pub(super) outage: Option<String>,
}

/// The connector types by class name, which are slow to look up.
#[derive(Default)]
pub(super) struct ConnectorTypes<'a>(BTreeMap<&'a str, ConnectorType>);

impl<'a> ConnectorTypes<'a> {
    pub(super) fn get(&mut self, context: &RequestContext, connector: &'a ConnectorEntry) -> ConnectorType {
        let class = setting(connector, "connector.class").unwrap_or_default();
        let config = || Props::from([("connector.class".to_owned(), class.to_owned())]);
        *self.0.entry(class).or_insert_with(|| connector_type(&context.deps.registry(), &config()))
    }
}

/// Returns the names of the connectors that have a dead letter queue.
pub(in crate::service) fn names_with_queue(connectors: &[NamedConnector<'_>]) -> Vec<String> {
    let with_queue = connectors.iter().filter(|(_, entry)| setting(entry, DLQ_TOPIC_SETTING).is_some());
    with_queue.map(|(name, _)| (*name).to_owned()).collect()
}

pub(super) fn setting<'a>(connector: &'a ConnectorEntry, name: &str) -> Option<&'a str> {
    connector.config.get(name)?.as_deref()
}

/// Builds the facts of units, and notes which of them the herder has to explain.
struct UnitReader<'a> {
    context: &'a RequestContext,
    /// The incarnations whose statuses are known to be current.
    trusted: BTreeSet<i64>,
    /// The position in the list of connectors, the task number and the state of each unit to explain.
    unexplained: Vec<(usize, Option<u32>, Option<UnitState>)>,
}

impl UnitReader<'_> {
    fn read(&mut self, (index, name): (usize, &str), task: Option<u32>, status: Option<&Arc<UnitStatus>>) -> UnitFacts {
        let record = status.map(|status| &status.reported);
        let is_trusted = record.and_then(|it| it.ownership).is_some_and(|it| self.trusted.contains(&it.incarnation.0));
        let state = record.map(|record| record.state);
        if !is_trusted || matches!(state, Some(UnitState::Unassigned | UnitState::Restarting)) {
            self.unexplained.push((index, task, state));
        }

        let since_ms = status.and_then(|status| status.since_ms());
        let failed_run_ms = status.and_then(|status| status.failed_run_ms());
        let mut facts = UnitFacts { task, since_ms, failed_run_ms, ..UnitFacts::default() };
        let Some(record) = record else { return facts };

        // The trace is not masked, so it must not reach a response from here.
        let view = facts.status.insert(state_info(record));
        view.trace = None;

        if record.trace.is_some() || record.stall.is_some() || record.restart.is_some() {
            let secrets = self.context.secrets_of(name);

            facts.failure = failure_facts(record, &secrets);
            facts.stall = stall_facts(record, &secrets);

            if let Some(restart) = &mut view.restart {
                restart.reason = secrets.mask(&restart.reason).into_owned();
            }
        }

        facts.dead_letter_topic = record.skipped.as_ref().and_then(|skipped| skipped.dead_letter_topic.clone());
        facts
    }
}

impl RequestContext {
    /// Returns the facts of these connectors without measurements, and with their secrets masked.
    pub(super) async fn facts(&self, connectors: &[NamedConnector<'_>]) -> HerderResult<KnownFacts> {
        let busy = |_| HerderError::Unavailable("the worker is too busy to check the statuses; try again later".into());
        let counts = self.unreplayed_dead_letters(names_with_queue(connectors), DEAD_LETTER_WAIT);
        let known = timeout(HERDER_TIMEOUT, self.read_facts(connectors));
        let (known, counts, standalone_outage) = tokio::join!(known, counts, self.standalone_outage());
        let mut known = known.map_err(busy)??;
        for facts in &mut known.connectors {
            facts.dead_letters = counts.get(&facts.name).copied();
        }
        if let Some(outage) = standalone_outage {
            let units = known.connectors.iter_mut().flat_map(|facts| &mut facts.tasks);
            units.filter_map(|task| task.status.as_mut()).for_each(|status| status.stale = Some(outage.clone()));
            known.outage = Some(outage);
        }
        Ok(known)
    }

    /// Probes the brokers if this is a standalone worker. Once an outage is known, requests do not wait for the probe
    /// to time out again.
    async fn standalone_outage(&self) -> Option<String> {
        self.deps.offset_file.as_ref()?;
        let (deps, known) = (self.deps.clone(), &self.deps.health.standalone_outage);
        let probe = async move {
            let outage = outage::standalone_outage(&deps).await;
            *deps.health.standalone_outage.lock() = outage;
            Answer::Ok(Arc::new(()))
        };
        let wait = if known.lock().is_some() { RECOVERY_WAIT } else { HERDER_TIMEOUT };
        _ = timeout(wait, self.deps.observer.cached(&self.stores.worker_id, b"outage".into(), probe.boxed())).await;
        known.lock().clone()
    }

    async fn read_facts(&self, entries: &[NamedConnector<'_>]) -> HerderResult<KnownFacts> {
        let herder = &self.stores.herder;
        let (cluster, outage) =
            tokio::try_join!(query_herder(herder, GetClusterView(None)), query_herder(herder, GetOutage))?;
        let members = cluster.members.iter().filter(|member| member.leased.or(member.heard) != Some(false));
        let trusted = members.filter(|_| outage.is_none()).map(|member| member.incarnation).collect();
        let mut units = UnitReader { context: self, trusted, unexplained: Vec::new() };
        let (mut types, mut connectors) = (ConnectorTypes::default(), Vec::with_capacity(entries.len()));
        for (index, (name, entry)) in entries.iter().enumerate() {
            connectors.push(self.connector_facts((index, name), entry, types.get(self, entry), &mut units));
        }
        // The herder also runs this worker's units, so it is not asked about those that are plainly running.
        let query =
            units.unexplained.iter().map(|(index, task, state)| (unit_id(&connectors[*index].name, *task), *state));
        let details = match units.unexplained.is_empty() {
            true => Vec::new(),
            false => query_herder(herder, GetUnitDetails(query.collect())).await?,
        };
        for ((index, task, _), details) in units.unexplained.into_iter().zip(details) {
            let ConnectorFacts { instance, tasks, .. } = &mut connectors[index];
            let unit = tasks.binary_search_by_key(&task, |unit| unit.task).map_or(instance, |found| &mut tasks[found]);
            unit.wait_stage = details.wait_reason.and_then(wait_stage);

            if let Some(status) = &mut unit.status {
                (status.waiting, status.stale) = (details.waiting, details.stale);
            }
        }

        if outage.is_none() {
            self.add_placement_problems(&mut connectors, entries);
        }

        Ok(KnownFacts { connectors, cluster, outage: outage.map(|outage| outage.reason) })
    }

    fn add_placement_problems(&self, connectors: &mut [ConnectorFacts], entries: &[NamedConnector<'_>]) {
        let members = members(&self.state);

        for (facts, (name, entry)) in connectors.iter_mut().zip(entries) {
            facts.placement = placement_problem(&members, &wanted::constraints(name, entry));

            if let Some(problem) = &mut facts.placement {
                problem.since_ms = facts.instance.since_ms.unwrap_or(entry.change.time);
            }
        }
    }

    fn connector_facts(
        &self,
        connector: (usize, &str),
        entry: &ConnectorEntry,
        connector_type: ConnectorType,
        units: &mut UnitReader<'_>,
    ) -> ConnectorFacts {
        let (name, task_set) = (connector.1, self.state.task_set(connector.1));
        // A configured task may have no status yet, and an old task keeps its status until it has stopped.
        let configured = task_set.map_or(0, |set| set.configs.len());
        let mut tasks: Vec<_> = (0..configured as u32).map(|task| (task, None)).collect();
        for (task, status) in self.statuses.tasks(name) {
            match task as usize {
                index if index < configured => tasks[index].1 = Some(status),
                _ => tasks.push((task, Some(status))),
            }
        }
        let topics = if connector_type == ConnectorType::Source {
            let used = self.statuses.topics(name);
            let current = used.filter(|(_, used)| self.state.belongs_to_current_connector(name, used.task_set));
            current.take(TOPICS_MAX).map(|(topic, _)| topic.to_owned()).collect()
        } else {
            subscribed_topics(|name| setting(entry, name))
        };
        let marks = self.marks_of(name);
        let mut facts = ConnectorFacts {
            name: name.to_owned(),
            connector_type,
            class: setting(entry, "connector.class").unwrap_or_default().to_owned(),
            topics,
            requested: match self.state.target_state(name) {
                TargetState::Started => None,
                TargetState::Paused => Some(Health::Paused),
                TargetState::Stopped => Some(Health::Stopped),
            },
            awaits_tasks: task_set.is_none_or(|set| set.inconsistent),
            instance: units.read(connector, None, self.statuses.unit(&unit_id(name, None))),
            tasks: tasks.into_iter().map(|(task, status)| units.read(connector, Some(task), status)).collect(),
            change: Some(latest_change(&entry.change)),
            expects_reports: true,
            marks: connect_health::tables::conditions(&marks),
            tables_to_copy: CopyContext::new(self.clone()).tables_to_copy(name, entry, &marks),
            has_abandoned_move: self.state.has_abandoned_move(name, wall_clock_ms()),
            has_queue: setting(entry, DLQ_TOPIC_SETTING).is_some_and(|topic| !topic.trim().is_empty()),
            ..ConnectorFacts::default()
        };

        if facts.has_failure_or_stall() {
            facts.settings = self.settings_of(entry);
        }

        facts
    }

    /// Returns the literal secrets in a connector's configuration.
    pub(super) fn secrets_of(&self, name: &str) -> Arc<SecretTexts> {
        let Some(entry) = self.state.connector(name) else { return Arc::default() };
        let registry = self.deps.registry();
        let inputs = (entry.offset, registry.generation);
        if let Some((_, secrets)) = self.deps.health.secrets.lock().get(name).filter(|(at, _)| *at == inputs) {
            return secrets.clone();
        }
        let config = non_null_settings(&entry.config);
        let secrets = Arc::new(registry.secret_rules(&config).texts(&config));
        self.deps.health.secrets.lock().insert(name.to_owned(), (inputs, secrets.clone()));
        secrets
    }
}

fn latest_change(change: &Change) -> LatestChange {
    let unnamed = if change.is_outside { "outside" } else { "anonymous" };
    let user = change.user.as_deref().unwrap_or(unnamed).to_owned();
    LatestChange { version: change.version, user, time_ms: change.time, note: change.note.clone() }
}
