//! Lists and drops what a connector keeps in its external system, such as a replication slot.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{Connector, Props};
use connect_storage::config_records::TargetState;
use connect_storage::status_records::UnitId;
use connect_storage::table_notes;
use futures_util::FutureExt;
use tokio::runtime::Handle;

use super::errors::{connector_not_found, offset_read_error, offset_write_error};
use super::plugin_calls::{PluginCall, call_plugin};
use super::{HerderError, HerderResult, Precondition, RequestContext};
use crate::runtime::deps::Deps;
use crate::runtime::{connector_runner, panics};

const DROP: PluginCall = PluginCall { activity: "dropping its resources", timeout: Duration::from_secs(40) };

/// Resources of the same name are different ones if one of these settings differs.
const SERVER_SETTINGS: [&str; 2] = ["database.hostname", "database.dbname"];

impl RequestContext {
    /// References stay unresolved, so the descriptions cannot reveal their values.
    pub(super) fn external_resources(&self, name: &str) -> HerderResult<Vec<String>> {
        let config = self.stored_settings(name).ok_or_else(|| connector_not_found(name))?;

        Ok(resources_of(&self.deps, &config))
    }

    /// Stops the connector, drops its resources, and then deletes it. If they cannot be dropped, the connector remains,
    /// so that they are still monitored and the request can be repeated.
    pub(super) async fn delete_with_resources(&self, name: String, precondition: Precondition) -> HerderResult<()> {
        precondition.check(&name, self.state.connector(&name).map(|entry| entry.offset))?;

        self.drop_resources(&name).boxed().await?;
        self.delete(name, precondition).boxed().await
    }

    /// Stops the connector and drops its resources, if it has any.
    pub(super) async fn drop_resources(&self, name: &str) -> HerderResult<()> {
        let config = self.stored_settings(name).ok_or_else(|| connector_not_found(name))?;
        let resources = resources_of(&self.deps, &config);
        if resources.is_empty() {
            return Ok(());
        }

        self.require_unshared(name, &config, &resources)?;
        let config = self.resolve_references(name, config).boxed().await?;

        self.set_target_state(name.to_owned(), TargetState::Stopped).boxed().await?;
        self.await_tasks_stopped(name).boxed().await?;

        let store = &*self.stores.offsets;
        let memos = table_notes::memos(store, name).await.map_err(|error| offset_read_error(&error))?;
        let memos: BTreeMap<String, String> = memos.into_iter().map(|(key, memo)| (key.table, memo.text)).collect();

        let unit = UnitId::Connector(name.to_owned());
        call_plugin(&self.deps, unit, DROP, move |deps| drop_blocking(deps, &config, &memos)).await?;

        table_notes::clear(store, name, &|key| self.is_undo_memo(key)).await.map_err(|error| offset_write_error(&error))
    }

    pub(super) fn is_undo_memo(&self, key: &str) -> bool {
        self.deps.registry().copy_sources.iter().any(|source| source.is_undo_memo(key))
    }

    /// The plugin only knows whether a resource is in use now, but a stopped connector needs it too.
    fn require_unshared(&self, name: &str, config: &Props, resources: &[String]) -> HerderResult<()> {
        let others = self.state.connectors().filter(|(other, _)| *other != name);

        for other in others.filter_map(|(other, _)| self.stored_settings(other)) {
            if SERVER_SETTINGS.iter().all(|setting| other.get(*setting) == config.get(*setting))
                && let Some(shared) = resources_of(&self.deps, &other).iter().find(|it| resources.contains(it))
            {
                return Err(HerderError::BadRequest(format!(
                    "another connector also uses {shared}; delete {name} without dropping its resources"
                )));
            }
        }
        Ok(())
    }
}

fn instantiate(deps: &Deps, config: &Props) -> Option<Box<dyn Connector>> {
    connector_runner::make_built_in(&deps.registry(), config.get("connector.class")?)
}

fn resources_of(deps: &Deps, config: &Props) -> Vec<String> {
    let Some(connector) = instantiate(deps, config) else { return Vec::new() };

    panics::catch(|| connector.external_resources(config)).unwrap_or_default()
}

fn drop_blocking(deps: &Deps, config: &Props, memos: &BTreeMap<String, String>) -> HerderResult<()> {
    let mut connector = instantiate(deps, config).ok_or(HerderError::Lost)?;
    let dropped = Handle::current().block_on(async {
        connector.drop_external_resources(config).await?;
        connector.undo_external_changes(config, memos).await
    });

    dropped.map_err(|error| HerderError::BadRequest(format!("the connector was stopped but not deleted: {error}")))
}
