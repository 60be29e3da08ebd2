//! Sets up a copy of a database: plans a source and a sink, tests both, and creates them. They are ordinary connectors,
//! and nothing else is stored.

pub(in crate::service) mod connectors;
mod conversion;
mod ending;
mod explain;
mod merged_tables;
mod naming;
mod options;
mod own_topics;
mod plan;
mod prepare;
mod private_topics;
mod promotion;
mod repeated;
mod retention;
pub(in crate::service) mod stored;
#[cfg(test)]
mod tests;
mod topic_check;
mod update;
mod views;

use connect_access::Role;
use connect_api::{ConnectionTest, Props};
use connect_config::labels::WORKER_SELECTOR;
use connect_copy::spec::{CopyConfigs, CopySpec, Format};
use connect_copy::{CopyConnector, CopyTarget, Endpoint, URL_CHECK, check};
use connect_rest_model::{CheckOutcome, PlannedConnector, ReplicationPlan, ReplicationRequest};
use connect_storage::records::RawConfig;
use futures_util::FutureExt;
use tokio::sync::Semaphore;

use crate::service::copies::CopyContext;
use crate::service::{HerderError, HerderResult, TrialConfig};
use connectors::{check_implementation, source_for};
use options::{TABLE_LIST, has_rules};
use plan::{Planner, is_same_connector};
pub(in crate::service) use promotion::PromotionQuery;
use stored::StoredCopy;

impl CopyContext {
    /// Creates the connectors that are missing, unless this is a dry run or a check fails.
    pub(in crate::service) async fn replicate(
        &self,
        request: &ReplicationRequest,
        is_dry_run: bool,
        test_slots: &Semaphore,
    ) -> HerderResult<ReplicationPlan> {
        let (planner, existing) = self.choose_planner(request).map_err(HerderError::BadRequest)?;
        if request.update {
            return self.update_found(&planner, existing, is_dry_run, test_slots).boxed().await;
        }

        let mut plan = match existing {
            Some(plan) => plan,
            None => self.choose_name(&planner).boxed().await?,
        };
        self.require_same_options(&planner, &plan)?;
        self.adopt_both(&planner, &mut plan)?;
        if !plan.source.exists {
            let registry = self.deps.registry();
            check_implementation(&registry, planner.source, &plan.source.config).map_err(HerderError::BadRequest)?;
            check_implementation(&registry, planner.target, &plan.sink.config).map_err(HerderError::BadRequest)?;
        }

        // The topics of an earlier copy are deleted first.
        if request.private_topics && !plan.source.exists && !naming::replaces_earlier_copy(&plan) {
            self.require_topics_for_blocks(&StoredCopy::named(&plan.name)).boxed().await?;
        }
        planner.mapper().explain(&mut plan, self.deps.config.topic_creation_enable);

        self.test_plan(&planner, &mut plan, test_slots).await?;
        if request.prepare_schema {
            self.prepare_schema(planner.source, &mut plan, is_dry_run, test_slots).boxed().await?;
        }

        let may_create = !is_dry_run && !plan.has_failure();

        if may_create {
            self.replace_earlier_copy(&mut plan).boxed().await?;
        }

        // The sink comes first, so that an interruption leaves nothing in the source database.
        for connector in [&mut plan.sink, &mut plan.source] {
            if may_create && !connector.exists {
                self.create(connector.name.clone(), to_raw(&connector.config), None).boxed().await?;
                connector.exists = true;
            }

            connector.config = self.deps.registry().secret_rules(&connector.config).mask_config(&connector.config);
        }
        Ok(plan)
    }

    /// Also returns the plan of the copy if it exists already.
    fn choose_planner<'a>(
        &'a self,
        request: &'a ReplicationRequest,
    ) -> Result<(Planner<'a>, Option<ReplicationPlan>), String> {
        let registry = self.deps.registry();
        let source = source_for(&registry, &request.source.url)?;
        let planner = Planner::new(request, source, &registry, &self.deps.config)?;

        let name = self.find_existing(&planner);
        let planner = planner.with_options()?;
        let existing = name.map(|name| planner.plan(&name));
        Ok((planner, existing))
    }

    /// Returns the name of the plan whose connectors exist already.
    fn find_existing(&self, planner: &Planner<'_>) -> Option<String> {
        planner.names().into_iter().find(|name| {
            let plan = planner.plan(name);

            self.matches_stored(planner.source, &plan.source) == Some(true)
                && self.matches_stored(planner.target, &plan.sink) == Some(true)
                && self.copy_source(&plan.source.name).is_some()
        })
    }

    /// Returns `None` if no connector has this name.
    fn matches_stored(&self, plugin: &dyn CopyConnector, planned: &PlannedConnector) -> Option<bool> {
        let stored = self.stored_settings(&planned.name)?;

        Some(self.author.caller.can(Role::Edit, &planned.name) && is_same_connector(plugin, &planned.config, &stored))
    }

    /// Fails if a connector exists, and does not follow an option of the request.
    fn require_same_options(&self, planner: &Planner<'_>, plan: &ReplicationPlan) -> HerderResult<()> {
        let [source, sink] =
            [&plan.source, &plan.sink].map(|it| self.stored_settings(&it.name).unwrap_or_else(|| it.config.clone()));

        let stored = CopyConfigs { source, sink };
        let planned = explain::configs_of(plan);

        let has_private_topics = CopySpec::of(&stored).format == Format::Blocks;
        if planner.request.private_topics && !has_private_topics {
            let name = &plan.name;
            let remedy = match self.missing_connector(&StoredCopy::named(name)) {
                None => format!("convert it with `copy --update --private-topics --copy {name}`"),
                Some(_) => format!("end it with `delete {name}`"),
            };

            return Err(HerderError::Conflict(format!(
                "this copy exists already, but with change events in its topics; keep using `replicate`, or {remedy}"
            )));
        }

        let difference = if planned.source.get(TABLE_LIST) != stored.source.get(TABLE_LIST) {
            format!("{} has another {TABLE_LIST}", plan.source.name)
        } else if let Some(option) = planner.mapper().difference(&planner.request.options(), [&planned, &stored]) {
            format!("without these {option}")
        } else {
            return Ok(());
        };

        let command = if has_private_topics { "copy" } else { "replicate" };
        Err(HerderError::Conflict(format!(
            "this copy exists already, but {difference}; change the copy with `{command} --update`"
        )))
    }

    fn adopt_both(&self, planner: &Planner<'_>, plan: &mut ReplicationPlan) -> HerderResult<()> {
        let request = planner.request;

        self.adopt_stored(&mut plan.source, planner.source, &planner.source_endpoint, &request.source.settings)?;
        self.adopt_stored(&mut plan.sink, planner.target, &planner.target_endpoint, &request.target.settings)
    }

    /// Keeps the configuration of a connector that exists. Fails if that would ignore a setting of the request, and
    /// warns if it ignores a part of the URL.
    fn adopt_stored(
        &self,
        connector: &mut PlannedConnector,
        plugin: &dyn CopyConnector,
        endpoint: &Endpoint,
        requested: &Props,
    ) -> HerderResult<()> {
        let Some(stored) = self.stored_settings(&connector.name) else { return Ok(()) };

        // A changed secret is no conflict.
        let rules = self.deps.registry().secret_rules(&stored);
        let [planned, present] = [&connector.config, &stored].map(|config| rules.mask_config(config));

        if let Some(setting) = requested.keys().find(|setting| planned.get(*setting) != present.get(*setting)) {
            let name = &connector.name;
            return Err(HerderError::Conflict(format!(
                "this copy exists already, but {name} has another {setting}; change that setting in the connector"
            )));
        }

        connector.checks = repeated::warnings(connector, plugin, endpoint, &stored);
        connector.config = stored;
        connector.exists = true;
        connector.creates.clear();
        Ok(())
    }

    async fn test_plan(
        &self,
        planner: &Planner<'_>,
        plan: &mut ReplicationPlan,
        slots: &Semaphore,
    ) -> HerderResult<()> {
        let has_offsets = naming::replaces_earlier_copy(plan).then_some(false);
        let source_test = ConnectionTest::default().with_offsets(has_offsets);
        self.test_planned(&mut plan.source, planner.source, &source_test, slots).await?;

        if !plan.sink.exists && planner.request.target_schema.as_deref().is_none_or(str::is_empty) {
            let tables = source_test.captured_tables().unwrap_or_default();
            planner.target.fit_to_tables(&mut plan.sink, &planner.request.target.settings, &tables);
        }

        let sink_test = ConnectionTest::default().with_offsets(has_offsets);
        if let Some(tables) = source_test.captured_tables().filter(|_| !plan.source.exists) {
            sink_test.set_captured_tables(tables);
        }
        self.test_sink(&mut plan.sink, planner.target, sink_test, slots).await?;

        if !plan.source.exists && has_rules(&planner.request.options()) {
            planner.mapper().reject_ineffective_entries(&mut plan.source, &PlannedConnector::default());
        }

        // A mistyped name would silently leave its table out of a new copy.
        for check in &mut plan.source.checks {
            if !plan.source.exists && check.name == "tables" && check.setting.as_deref() == Some(TABLE_LIST) {
                check.outcome = CheckOutcome::Failure;
            }
        }

        if !plan.source.exists {
            self.check_team_topics(plan, &planner.source_endpoint.database, source_test.captured_tables());
            self.check_topic_creation(plan).boxed().await;
        }

        self.check_workers(planner, plan);
        Ok(())
    }

    async fn test_sink(
        &self,
        sink: &mut PlannedConnector,
        target: &dyn CopyTarget,
        test: ConnectionTest,
        slots: &Semaphore,
    ) -> HerderResult<()> {
        let shares_database =
            |name: &&str| self.stored_settings(name).is_some_and(|other| target.shares_database(&sink.config, &other));
        let others = self.state.connectors().map(|(name, _)| name).filter(|name| *name != sink.name);

        let test = test.with_other_sinks(others.filter(shares_database).map(str::to_owned).collect());
        self.test_planned(sink, target, &test, slots).await?;

        // The topics and records of new tables do not exist yet.
        sink.checks.retain(|it| it.outcome != CheckOutcome::Skipped);
        sink.checks.retain(|it| it.outcome == CheckOutcome::Failure || it.name != "topics");
        Ok(())
    }

    async fn test_planned(
        &self,
        connector: &mut PlannedConnector,
        plugin: &dyn CopyConnector,
        test: &ConnectionTest,
        slots: &Semaphore,
    ) -> HerderResult<()> {
        // The test would send the password over a connection that the URL forbids.
        if connector.checks.iter().any(|it| it.name == URL_CHECK && it.outcome == CheckOutcome::Failure) {
            return Ok(());
        }

        let config = TrialConfig::Supplied(to_raw(&connector.config));
        let response = self.test_connection(&connector.name, config, test.clone(), slots).boxed().await?;

        let is_login_rejected = response.checks.iter().any(|check| plugin.is_rejected_login(check));
        let lacks_password = plugin.password_setting().is_some_and(|setting| !connector.config.contains_key(setting));

        connector.needs_password = is_login_rejected && lacks_password && !connector.exists;
        connector.checks.extend(response.checks);
        Ok(())
    }

    /// Checks that a file cannot end up on several workers.
    fn check_workers(&self, planner: &Planner<'_>, plan: &mut ReplicationPlan) {
        let may_move = planner.target_endpoint.is_local_file && !plan.sink.config.contains_key(WORKER_SELECTOR);

        if may_move && self.placement(&self.author.caller).workers.len() > 1 {
            let message = "the cluster has several workers, and each would write to its own file";
            let remedy =
                format!("Label the workers that share the file, and pass --sink-setting {WORKER_SELECTOR}=LABEL.");
            let outcome = if plan.sink.exists { CheckOutcome::Warning } else { CheckOutcome::Failure };

            plan.sink.checks.push(check(outcome, "file", message, &remedy));
        }
    }
}

fn to_raw(config: &Props) -> RawConfig {
    config.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect()
}
