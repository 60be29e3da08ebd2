//! Derives health from the responses of Kafka Connect's own API, for clusters that have no `/overview`.

use std::collections::BTreeMap;

use connect_rest_model::{ConnectorHealth, ExpandedConnector, Overview, WorkerSummary};

use crate::assess::{Criteria, DEFAULT_LAG_MAX_MS, assess};
use crate::details::describe_connector;
use crate::facts::ConnectorFacts;
use crate::overview::summarize;
use crate::{Settings, legacy};

/// The maximum number of topics in a connector's row.
pub const TOPICS_MAX: usize = 10;

/// Summarizes the response to `GET /connectors?expand=info&expand=status`. The workers are those that the statuses
/// name.
pub fn overview_from_statuses(connectors: &BTreeMap<String, ExpandedConnector>, now_ms: i64) -> Overview {
    let criteria = Criteria { now_ms, lag_max_ms: DEFAULT_LAG_MAX_MS };
    let assessments = connectors.values().filter_map(facts).map(|facts| assess(&facts, criteria));
    let mut overview = Overview { source_rate: None, sink_rate: None, ..summarize(assessments.collect(), now_ms) };
    let mut tasks_by_worker: BTreeMap<&str, usize> = BTreeMap::new();
    for status in connectors.values().filter_map(|connector| connector.status.as_ref()) {
        let tasks = status.tasks.iter().map(|task| (&task.state, 1));
        for (unit, tasks) in tasks.chain([(&status.connector, 0)]).filter(|(unit, _)| unit.state != "UNASSIGNED") {
            *tasks_by_worker.entry(&unit.worker_id).or_default() += tasks;
        }
    }
    let worker = |(id, tasks): (&str, usize)| WorkerSummary { worker_id: id.to_owned(), tasks, ..Default::default() };
    overview.workers = tasks_by_worker.into_iter().map(worker).collect();
    overview
}

/// Describes a connector from its status and, if present, its configuration. Returns `None` without a status.
pub fn health_from_status(connector: &ExpandedConnector, now_ms: i64) -> Option<ConnectorHealth> {
    let criteria = Criteria { now_ms, lag_max_ms: DEFAULT_LAG_MAX_MS };
    let config = connector.info.as_ref().map(|info| info.config.clone()).unwrap_or_default();
    Some(describe_connector(&facts(connector)?, &config, &[], criteria))
}

/// Returns the topics that a sink subscribes to, given a function that looks up its settings.
pub fn subscribed_topics<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Vec<String> {
    let listed = setting("topics").into_iter().flat_map(|list| list.split(','));
    let topics = listed.chain(setting("topics.regex")).map(str::trim).filter(|topic| !topic.is_empty());
    topics.take(TOPICS_MAX).map(str::to_owned).collect()
}

fn facts(connector: &ExpandedConnector) -> Option<ConnectorFacts> {
    let status = connector.status.as_ref()?;
    let setting = |name: &str| connector.info.as_ref()?.config.get(name).map(String::as_str);
    let config = connector.info.as_ref().map(|info| info.config.clone()).unwrap_or_default();

    Some(ConnectorFacts {
        name: status.name.clone(),
        connector_type: status.connector_type,
        class: setting("connector.class").unwrap_or_default().to_owned(),
        topics: subscribed_topics(setting),
        instance: legacy::unit(None, status.connector.clone()),
        tasks: status.tasks.iter().map(|task| legacy::unit(Some(task.id), task.state.clone())).collect(),
        settings: Settings { config, ..Settings::default() },
        ..ConnectorFacts::default()
    })
}
