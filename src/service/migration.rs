//! Serves the status, the cut-over and the comparisons of MirrorMaker flows.
//!
//! No work continues between requests. The worker only keeps its clients and what they have read for a short time, so
//! that the next request can go on from there. A worker that lacks this state starts over.

mod slots;

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_access::Role;
use connect_access::secrets::SecretTexts;
use connect_api::{ConnectError, Props};
use connect_config::providers::hide;
use connect_history::Action;
use connect_mirror::migration::{Comparison, Migration};
use connect_mirror::{CHECKPOINT_CONNECTOR, SOURCE_CONNECTOR};
use connect_rest_model::{ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, MigrationStatus};
use connect_storage::records::non_null_settings;

use super::errors::connector_not_found;
use super::mirror_tasks::MirrorTasks;
use super::permissions::{check_migrated_groups, foreign_groups};
use super::{ConnectService, HerderError, HerderResult, MigrationApi, Needs, Pending, RequestContext};
use crate::runtime::connector_plugin;
use crate::runtime::mirror::{check_client_logins, migration_settings};
use slots::{Slot, Slots};

/// The number of flows for which a worker keeps clients.
const FLOWS_MAX: usize = 32;
/// The number of comparisons that a worker runs at once. Each may take 100 MB.
const COMPARISONS_MAX: usize = 3;

/// The settings in which a checkpoint connector must agree with a source connector to belong to its flow, each with
/// its default.
const FLOW_SETTINGS: [(&str, &str); 2] = [("source.cluster.alias", ""), ("target.cluster.alias", "target")];
/// The settings that tell apart several such connectors, from the most to the least important.
const PREFERRED_SETTINGS: [&str; 3] =
    ["source.cluster.bootstrap.servers", "target.cluster.bootstrap.servers", "topics"];

/// The state that outlives a request.
pub(super) struct Migrations {
    flows: Slots<String, (FlowSettings, Migration)>,
    comparisons: Slots<(String, ComparisonRequest), Comparison>,
}

impl Default for Migrations {
    fn default() -> Self {
        Migrations {
            flows: Slots::new(FLOWS_MAX, "mirror flows"),
            comparisons: Slots::new(COMPARISONS_MAX, "comparisons"),
        }
    }
}

/// The resolved configurations of a flow's connectors.
#[derive(Clone, PartialEq)]
struct FlowSettings {
    source: Props,
    checkpoint: Option<Props>,
}

/// A request about one flow.
struct FlowRequest {
    context: RequestContext,
    migrations: Arc<Migrations>,
    connector: String,
    settings: FlowSettings,
    secrets: Vec<SecretTexts>,
}

impl FlowRequest {
    /// The caller needs `role` on the checkpoint connector too, because its logins are used.
    async fn new(
        context: RequestContext,
        migrations: Arc<Migrations>,
        connector: String,
        role: Role,
    ) -> HerderResult<FlowRequest> {
        let entry = context.state.connector(&connector).ok_or_else(|| connector_not_found(&connector))?;
        let source = non_null_settings(&entry.config);
        if !context.has_class(&source, SOURCE_CONNECTOR) {
            return Err(HerderError::BadRequest(format!("{connector} is not a MirrorSourceConnector")));
        }

        let checkpoint = match context.checkpoint_connector(&connector, &source) {
            Some((name, config)) if context.author.caller.can(role, &name) => {
                Some(context.resolve_for_clients(&name, config).await?)
            }
            Some(_) => {
                let message = format!("this needs the role {role} on the checkpoint connector of {connector} too");
                return Err(HerderError::Forbidden(message));
            }
            None => None,
        };
        let source = context.resolve_for_clients(&connector, source).await?;

        let configs = std::iter::once(&source).chain(&checkpoint);
        let secrets = configs.map(|config| context.deps.registry().secret_rules(config).texts(config)).collect();

        let source = migration_settings(&context.deps.config, source);
        Ok(FlowRequest { context, migrations, connector, settings: FlowSettings { source, checkpoint }, secrets })
    }

    /// Waits for the other requests about this flow.
    async fn lock(&self) -> HerderResult<Slot<(FlowSettings, Migration)>> {
        self.migrations.flows.lock(self.connector.clone()).await
    }

    /// Returns the flow's migration, which is opened again if the settings have changed.
    fn migration<'a>(&self, slot: &'a mut Slot<(FlowSettings, Migration)>) -> HerderResult<&'a mut Migration> {
        let migration = match slot.take() {
            Some((settings, migration)) if settings == self.settings => migration,
            _ => Migration::new(&self.settings.source, self.settings.checkpoint.as_ref())
                .map_err(|error| self.request_error(&error))?,
        };

        Ok(&mut slot.insert((self.settings.clone(), migration)).1)
    }

    fn check_groups(&self, role: Role, named: &[String]) -> HerderResult<()> {
        let FlowSettings { source, checkpoint } = &self.settings;

        Ok(check_migrated_groups(&self.context, role, checkpoint.as_ref().unwrap_or(source), named)?)
    }

    /// Returns the groups of the sinks that the caller may not see. Their names would reveal those sinks.
    fn hidden_groups(&self) -> BTreeSet<String> {
        let RequestContext { deps, author, state, .. } = &self.context;

        foreign_groups(deps, &author.caller, Role::View, state, "").collect()
    }

    fn tasks(&self) -> MirrorTasks {
        MirrorTasks::new(&self.connector, &self.context.state, &self.context.statuses, None)
    }

    async fn status(&self, groups: &[String]) -> HerderResult<MigrationStatus> {
        self.check_groups(Role::View, groups)?;

        let mut slot = self.lock().await?;
        let migration = self.migration(&mut slot)?;
        migration.hide_groups(self.hidden_groups());

        let mut status = migration.status(groups).await;
        self.tasks().annotate(&mut status);
        self.mask_status(&mut status);
        Ok(status)
    }

    async fn cut_over(&self, request: &CutOverRequest, is_dry_run: bool) -> HerderResult<CutOverResponse> {
        self.check_groups(Role::Edit, &request.groups)?;

        let mut slot = self.lock().await?;
        let migration = self.migration(&mut slot)?;
        migration.hide_groups(self.hidden_groups());

        let entry = match is_dry_run {
            true => self.context.check_history_for_dry_run().map(|()| None)?,
            false => Some(self.context.begin_entry().await?),
        };

        let mut response = migration.cut_over(request, is_dry_run).await;
        self.tasks().annotate(&mut response.status);
        self.mask_status(&mut response.status);

        if let Some(entry) = entry.filter(|_| !response.changed_groups.is_empty()) {
            let groups = response.changed_groups.join(", ");
            let summary = format!("moved consumer groups to cluster {}: {groups}", response.status.target);
            entry.record(&self.connector, Action::OffsetsChanged, &summary).await;
        }
        Ok(response)
    }

    async fn compare(&self, request: &ComparisonRequest) -> HerderResult<ComparisonProgress> {
        let mut slot = self.migrations.comparisons.lock((self.connector.clone(), request.clone())).await?;
        let mut comparison = match slot.take() {
            Some(comparison) => comparison,
            None => {
                let mut flow = self.lock().await?;
                let started = self.migration(&mut flow)?.compare(request).await;
                started.map_err(|error| self.request_error(&error))?
            }
        };

        let progress = comparison.advance().await.map_err(|error| self.request_error(&error))?;
        *slot = progress.result.is_none().then_some(comparison);
        Ok(progress)
    }

    fn mask(&self, text: &str) -> String {
        self.secrets.iter().fold(hide(text).into_owned(), |text, secrets| secrets.mask(&text).into_owned())
    }

    fn mask_status(&self, status: &mut MigrationStatus) {
        for text in status.problems.iter_mut().map(|problem| &mut problem.message).chain(&mut status.warnings) {
            *text = self.mask(text);
        }
    }

    fn request_error(&self, error: &ConnectError) -> HerderError {
        let message = self.mask(&error.to_string());

        if error.is_retriable() { HerderError::Unavailable(message) } else { HerderError::BadRequest(message) }
    }
}

impl RequestContext {
    fn has_class(&self, config: &Props, class: &str) -> bool {
        connector_plugin::find(&self.deps.registry(), config).is_ok_and(|plugin| &*plugin.class == class)
    }

    /// Returns the name and the configuration of the checkpoint connector that belongs to a source connector. Other
    /// teams may use the same aliases.
    fn checkpoint_connector(&self, source_name: &str, source: &Props) -> Option<(String, Props)> {
        let teams = &self.deps.config.teams;
        let in_team = self.state.connectors().filter(|(name, _)| teams.of(name) == teams.of(source_name));

        let named_like_one = in_team.filter(|(_, entry)| {
            entry.config.get("connector.class").and_then(Option::as_deref).is_some_and(|it| it.contains("Checkpoint"))
        });
        let configs = named_like_one.map(|(name, entry)| (name.to_owned(), non_null_settings(&entry.config)));

        best_partner(source, configs.filter(|(_, config)| self.has_class(config, CHECKPOINT_CONNECTOR)))
    }

    /// Resolves the references of a configuration, and checks its logins as for a connector that starts.
    async fn resolve_for_clients(&self, name: &str, config: Props) -> HerderResult<Props> {
        let config = self.resolve_references(name, config).await?;
        check_client_logins(&self.deps.config, &config).map_err(|error| HerderError::BadRequest(error.to_string()))?;

        Ok(config)
    }
}

fn best_partner(source: &Props, candidates: impl Iterator<Item = (String, Props)>) -> Option<(String, Props)> {
    let agrees = |config: &Props, name: &str, default: &str| {
        let [own, other] = [source, config].map(|props| props.get(name).map_or(default, |value| value.trim()));
        own == other
    };

    candidates
        .filter(|(_, config)| FLOW_SETTINGS.iter().all(|(name, default)| agrees(config, name, default)))
        .max_by_key(|(_, config)| PREFERRED_SETTINGS.map(|name| agrees(config, name, "")))
}

impl MigrationApi for ConnectService {
    fn migration_status(&self, connector: String, groups: Vec<String>) -> Pending<'_, MigrationStatus> {
        let migrations = self.migrations.clone();

        self.run(Needs::LATEST_CONFIG, move |context| async move {
            FlowRequest::new(context, migrations, connector, Role::View).await?.status(&groups).await
        })
    }

    fn cut_over(&self, connector: String, request: CutOverRequest, is_dry_run: bool) -> Pending<'_, CutOverResponse> {
        let migrations = self.migrations.clone();

        self.run(Needs::LATEST_CONFIG, move |context| async move {
            FlowRequest::new(context, migrations, connector, Role::Edit).await?.cut_over(&request, is_dry_run).await
        })
    }

    fn compare(&self, connector: String, request: ComparisonRequest) -> Pending<'_, ComparisonProgress> {
        let migrations = self.migrations.clone();

        self.run(Needs::LATEST_CONFIG, move |context| async move {
            FlowRequest::new(context, migrations, connector, Role::Edit).await?.compare(&request).await
        })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn checkpoint_connector_is_found_by_its_aliases_and_then_by_its_topics() {
        let config = |alias, topics| props([("source.cluster.alias", alias), ("topics", topics)]);
        let partner = |candidates: &[(&str, Props)]| {
            let candidates = candidates.iter().map(|(name, config)| ((*name).to_owned(), config.clone()));
            best_partner(&config("a", "orders"), candidates).map(|(name, _)| name)
        };

        let candidates = [("same", config("a", "orders")), ("wide", config("a", ".*")), ("b", config("b", "orders"))];
        assert_eq!(partner(&candidates).as_deref(), Some("same"));
        assert_eq!(partner(&candidates[1..]).as_deref(), Some("wide"));
        assert_eq!(partner(&candidates[2..]), None);
    }
}
