//! Looks up what the suggested action of a problem depends on: the connector's settings, and its history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use connect_health::{Settings, offer_rollback};
use connect_rest_model::Problem;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::records::non_null_settings;
use tokio::time::timeout;

use crate::runtime::wall_clock::wall_clock_ms;
use crate::runtime::{connector_plugin, panics};
use crate::service::RequestContext;

/// How long a request waits for the history. Until it has been read, no rollback is offered.
const HISTORY_WAIT: Duration = Duration::from_millis(500);

impl RequestContext {
    /// Returns a connector's configuration, and the names of the settings that its plugin defines.
    pub(super) fn settings_of(&self, entry: &ConnectorEntry) -> Settings {
        let config = non_null_settings(&entry.config);
        let class = config.get("connector.class").cloned().unwrap_or_default();

        let registry = self.deps.registry();
        let known = self.deps.health.defined_settings.lock().get(&class).cloned();
        let known = known.filter(|(generation, _)| *generation == registry.generation);
        let defined = known.map(|(_, names)| names).unwrap_or_else(|| {
            let Ok(plugin) = connector_plugin::find(&registry, &config) else { return Arc::default() };
            let definition = panics::catch(|| plugin.config().ok()).ok().flatten().unwrap_or_default();
            let names: Arc<BTreeSet<String>> = Arc::new(definition.keys().iter().map(|key| key.name.clone()).collect());

            self.deps.health.defined_settings.lock().insert(class, (registry.generation, names.clone()));
            names
        });

        let is_custom_plugin = connector_plugin::find(&registry, &config).is_ok_and(|it| it.is_custom_connector());

        Settings { config, defined, is_custom_plugin }
    }

    /// Suggests a rollback for each problem that followed a change, if an earlier version of the connector ran and
    /// hid as much.
    pub(super) async fn offer_rollbacks(&self, problems: &mut [Problem]) {
        self.deps.health.seen_problems.lock().update(problems, wall_clock_ms());

        let (history, known) = (&self.deps.history, &self.deps.health.rollback_versions);
        let mut is_history_read = None;

        for problem in problems {
            let Some(preceding) = problem.change.as_ref().filter(|it| it.change.version > 1) else { continue };
            let (connector, time) = (preceding.connector.clone(), preceding.change.time_ms);

            let is_known = known.lock().get(&connector).is_some_and(|(known_time, _)| *known_time == time);
            if !is_known {
                if is_history_read.is_none() {
                    is_history_read = Some(matches!(timeout(HISTORY_WAIT, history.catch_up()).await, Ok(Ok(()))));
                }

                // The entry of the change itself may not have been written yet.
                let version = history.last_version_that_ran(&connector, time);
                let Some(version) = version.filter(|_| is_history_read == Some(true)) else { continue };

                let version = version.filter(|version| !self.rollback_reveals(&connector, *version));
                known.lock().insert(connector.clone(), (time, version));
            }

            if let Some(version) = known.lock().get(&connector).and_then(|(_, version)| *version) {
                offer_rollback(problem, version);
            }
        }
    }
}
