//! Serves read requests for connectors and tasks from this worker's copy of the config and status topics.

use std::collections::BTreeMap;

use connect_api::Props;

use super::RequestContext;
use super::errors::connector_not_found;
use super::placement::{members, placement_problem};
use crate::actors::herder::wanted;
use crate::actors::queries::GetUnitDetails;
use crate::plugins::{PluginCategory, PluginFactory, Registry};
use crate::runtime::status_views::{restart_view, skipped_view, stall_view};
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult};
use connect_rest_model::{
    ConditionSeverity, ConnectorInfo, ConnectorStatus, ConnectorTaskId, ConnectorType, ExpandedConnector, ServerInfo,
    TaskInfo, TaskStatus, UnitStatus,
};
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::{StatusRecord, UnitId, UnitState};
use connect_storage::status_store::StatusState;

/// The Kafka Connect version whose REST API is implemented. Tools parse it, so it uses Kafka's version format.
const API_VERSION: &str = "4.3.0";

/// Returns the connector type for the configuration's `connector.class`.
pub(super) fn connector_type(registry: &Registry, config: &Props) -> ConnectorType {
    let plugin =
        config.get("connector.class").and_then(|class| registry.find_installed(PluginCategory::Connector, class).ok());
    match plugin.map(|plugin| &plugin.factory) {
        Some(PluginFactory::Source(..)) => ConnectorType::Source,
        Some(PluginFactory::Sink(..)) => ConnectorType::Sink,
        _ => ConnectorType::Unknown,
    }
}

impl RequestContext {
    pub(super) fn server_info(&self) -> ServerInfo {
        ServerInfo {
            version: API_VERSION.into(),
            commit: option_env!("CONNECT_NODE_COMMIT").unwrap_or("unknown").into(),
            kafka_cluster_id: self.stores.cluster_id.clone(),
        }
    }

    pub(super) fn connectors(&self) -> Vec<String> {
        self.state.connectors().map(|(name, _)| name.to_owned()).collect()
    }

    /// Lists connectors with the requested details. As in Java, a connector that has no status yet is omitted when
    /// statuses are requested.
    pub(super) async fn expanded_connectors(
        &self,
        info: bool,
        status: bool,
    ) -> HerderResult<BTreeMap<String, ExpandedConnector>> {
        let mut all = BTreeMap::new();
        for name in self.connectors() {
            let status = if status { self.connector_status(&name).await.map(Some) } else { Ok(None) };
            if matches!(status, Err(HerderError::NotFound(_))) {
                continue;
            }
            let info = info.then(|| self.connector_info(&name)).transpose()?;
            let target_state = match self.state.target_state(&name) {
                TargetState::Started => UnitState::Running.as_str(),
                other => other.as_str(),
            };

            let target_state = Some(target_state.to_owned());
            all.insert(name, ExpandedConnector { info, status: status?, change: None, target_state });
        }
        Ok(all)
    }

    pub(super) fn connector_info(&self, name: &str) -> HerderResult<ConnectorInfo> {
        let connector = self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        let config = non_null_settings(&connector.config);
        let tasks = (0..self.state.tasks(name).len() as u32).map(|task| task_id(name, task)).collect();
        let connector_type = connector_type(&self.deps.registry(), &config);
        Ok(ConnectorInfo { name: name.to_owned(), tasks, config, connector_type, version: connector.offset })
    }

    pub(super) fn tasks(&self, name: &str) -> HerderResult<Vec<TaskInfo>> {
        self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        let numbered = (0_u32..).zip(self.state.tasks(name));
        let infos =
            numbered.map(|(task, config)| TaskInfo { id: task_id(name, task), config: non_null_settings(&**config) });
        Ok(infos.collect())
    }

    pub(super) async fn task_status(&self, name: &str, task: u32) -> HerderResult<TaskStatus> {
        // Check that the connector exists, because a deleted connector's statuses are removed one by one, so some may
        // still exist.
        self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        let unit = UnitId::Task(name.to_owned(), task);
        let status = self.statuses.unit(&unit);
        let status = status.ok_or_else(|| HerderError::NotFound(format!("No status found for task {name}-{task}")))?;
        let mut state = state_info(&status.reported);
        self.add_diagnostics(vec![(unit, &mut state)]).await?;
        Ok(TaskStatus { id: task, state })
    }

    pub(super) async fn connector_status(&self, name: &str) -> HerderResult<ConnectorStatus> {
        let status = connector_status(&self.deps.registry(), &self.state, &self.statuses, name);
        let mut status = status.or_else(|error| self.status_without_worker(name).ok_or(error))?;
        let connector = (UnitId::Connector(name.to_owned()), &mut status.connector);
        let tasks = status.tasks.iter_mut().map(|task| (UnitId::Task(name.to_owned(), task.id), &mut task.state));
        self.add_diagnostics(std::iter::once(connector).chain(tasks).collect()).await?;
        Ok(status)
    }

    /// Returns a status for a connector that has none because no worker may run it, and would otherwise be invisible.
    fn status_without_worker(&self, name: &str) -> Option<ConnectorStatus> {
        let entry = self.state.connector(name)?;
        let problem = placement_problem(&members(&self.state), &wanted::constraints(name, entry))?;

        let connector = UnitStatus {
            state: UnitState::Unassigned.as_str().to_owned(),
            worker_id: String::new(),
            version: None,
            trace: None,
            restart: None,
            stall: None,
            skipped: None,
            runtime: None,
            waiting: None,
            stale: None,
        };
        let connector_type = connector_type(&self.deps.registry(), &non_null_settings(&entry.config));
        let status = ConnectorStatus { name: name.to_owned(), connector, tasks: Vec::new(), connector_type };

        (problem.severity == ConditionSeverity::Blocked).then_some(status)
    }

    /// Adds what only this worker's herder can report about the units: why they are not running, and why local ones are
    /// stalled.
    async fn add_diagnostics(&self, units: Vec<(UnitId, &mut UnitStatus)>) -> HerderResult<()> {
        let state = |unit: &UnitId| self.statuses.unit(unit).map(|status| status.reported.state);
        let unit_states = units.iter().map(|(unit, _)| (unit.clone(), state(unit))).collect();
        let diagnostics = query_herder(&self.stores.herder, GetUnitDetails(unit_states)).await?;
        for ((_, info), diagnostics) in units.into_iter().zip(diagnostics) {
            info.waiting = diagnostics.waiting;
            info.stale = diagnostics.stale;
            if let Some(stall) = diagnostics.local_stall {
                info.stall = stall;
            }
        }
        Ok(())
    }
}

pub(super) fn task_id(connector: &str, task: u32) -> ConnectorTaskId {
    ConnectorTaskId { connector: connector.to_owned(), task }
}

/// Returns the status of a connector and its tasks according to the status topic.
pub(super) fn connector_status(
    registry: &Registry,
    state: &ClusterState,
    statuses: &StatusState,
    name: &str,
) -> HerderResult<ConnectorStatus> {
    let connector = state.connector(name).ok_or_else(|| connector_not_found(name))?;
    let status = statuses.unit(&UnitId::Connector(name.to_owned()));
    let record = status
        .map(|status| &status.reported)
        .ok_or_else(|| HerderError::NotFound(format!("No status found for connector {name}")))?;
    // Include every task that has a status, ordered by id, even old tasks that are being replaced.
    let tasks = statuses.tasks(name).map(|(id, status)| TaskStatus { id, state: state_info(&status.reported) });
    Ok(ConnectorStatus {
        name: name.to_owned(),
        connector: state_info(record),
        tasks: tasks.collect(),
        connector_type: connector_type(registry, &non_null_settings(&connector.config)),
    })
}

pub(super) fn state_info(record: &StatusRecord) -> UnitStatus {
    UnitStatus {
        state: record.state.as_str().to_owned(),
        worker_id: record.worker_id.clone(),
        version: record.version.clone(),
        trace: record.trace.clone(),
        restart: record.restart.as_deref().map(restart_view),
        stall: record.stall.as_deref().map(stall_view),
        skipped: record.skipped.as_deref().map(skipped_view),
        runtime: record.runtime.as_deref().map(str::to_owned),
        waiting: None,
        stale: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::actors::herder::tests::with_worker;

    /// Tools disable features if the reported version is too old.
    #[test]
    fn api_version_matches_built_in_kafka_plugins() {
        with_worker(async |fixture| {
            fixture.wait_joined().await;
            let plugins = Registry::built_in();
            let file_source = plugins.find_installed(PluginCategory::Connector, "FileStreamSource").unwrap();
            assert_eq!(fixture.service.context().unwrap().server_info().version, &*file_source.version);
        });
    }

    /// Connectors in jars may report no version.
    #[test]
    fn status_includes_plugin_version() {
        for (version, shown) in
            [(Some("1.2"), Some(json!("1.2"))), (None, Some(json!(null))), (Some("undefined"), None)]
        {
            let record = StatusRecord {
                state: UnitState::Running,
                trace: None,
                worker_id: "a:8083".to_owned(),
                generation: 0,
                version: version.map(str::to_owned),
                ownership: None,
                restart: None,
                stall: None,
                failure: None,
                skipped: None,
                runtime: None,
            };
            let task = TaskStatus { id: 0, state: state_info(&record) };
            assert_eq!(serde_json::to_value(task).unwrap().get("version"), shown.as_ref(), "{version:?}");
        }
    }
}
