//! Changes the options of an existing copy. Each step starts from what is stored, so an update can be repeated.

use connect_access::Role;
use connect_api::{CapturedTables, ConnectionTest, Props};
use connect_config::WorkerConfig;
use connect_copy::CopyConnector;
use connect_copy::sink_settings::OTHER_COPY_CHECK;
use connect_copy::spec::{CopyConfigs, CopySpec, Format};
use connect_rest_model::{CopyOptions, PlannedConnector, ReplicationPlan};
use connect_storage::records::RawConfig;
use futures_util::FutureExt;
use tokio::sync::Semaphore;

use super::explain::{configs_of, new_settings};
use super::options::OptionMapper;
use super::plan::{Planner, topic_storage};
use super::stored::StoredCopy;
use crate::service::copies::CopyContext;
use crate::service::patch::Patch;
use crate::service::{HerderError, HerderResult, Precondition, Versions};

impl CopyContext {
    /// Reads the options back from the two configurations. A copy that lacks a connector has none.
    pub(in crate::service::copies) fn copy_options(&self, copy: &StoredCopy) -> CopyOptions {
        self.stored_configs(copy).map(|(mapper, configs)| mapper.read(&configs)).unwrap_or_default()
    }

    /// Changes the given options, unless this is a dry run or a check fails.
    pub(in crate::service) async fn update_copy(
        &self,
        name: &str,
        options: &CopyOptions,
        precondition: &Precondition,
        is_dry_run: bool,
        test_slots: &Semaphore,
    ) -> HerderResult<ReplicationPlan> {
        let copy = self.stored_copy(name, Role::Edit)?;
        let (mapper, stored) = self.stored_configs(&copy).ok_or_else(|| no_copy(&format!("named {name}")))?;

        // Both connectors are in one topic, so a change of either raises this.
        let version = copy.connectors().iter().filter_map(|it| self.state.connector(it)).map(|it| it.offset).max();
        precondition.check(name, version).map_err(|_| {
            HerderError::PreconditionFailed(format!("the copy {name} has changed since this plan; review it again"))
        })?;

        let worker = &self.deps.config;
        let mut plan = plan_update(&copy, &mapper, &stored, options, worker).map_err(HerderError::BadRequest)?;
        plan.version = version;

        let [old, new] = [&stored, &configs_of(&plan)].map(CopySpec::of);
        let begins_blocks = old.format != new.format;
        if begins_blocks {
            self.require_topics_for_blocks(&copy).boxed().await?;
        }

        if plan.source.config != stored.source || plan.sink.config != stored.sink {
            self.test_update(&mapper, &stored, &mut plan, test_slots).boxed().await?;
        }
        if begins_blocks {
            self.warn_about_other_readers(&copy, &mut plan.source).boxed().await?;
        }
        mapper.explain(&mut plan, worker.topic_creation_enable);

        // The user is asked for the permissions only once.
        if mapper.is_complete(&stored)
            && (old.may_alter_source, old.may_drop_in_target) == (new.may_alter_source, new.may_drop_in_target)
        {
            plan.source.permits.clear();
            plan.sink.permits.clear();
        }

        if !is_dry_run && !plan.has_failure() {
            // The sink has to understand the source's new events before they arrive.
            self.reconfigure(&plan.sink, &stored.sink).boxed().await?;
            if begins_blocks {
                self.await_converted_sink(&copy).boxed().await?;
            }
            self.reconfigure(&plan.source, &stored.source).boxed().await?;
        }

        if !plan.has_failure() {
            self.bound_topics(&copy, &mut plan.source, is_dry_run).boxed().await?;
        }

        for connector in [&mut plan.source, &mut plan.sink] {
            connector.config = self.deps.registry().secret_rules(&connector.config).mask_config(&connector.config);
        }
        Ok(plan)
    }

    /// Updates the copy that was `found` by the URLs of a request.
    pub(super) async fn update_found(
        &self,
        planner: &Planner<'_>,
        found: Option<ReplicationPlan>,
        is_dry_run: bool,
        test_slots: &Semaphore,
    ) -> HerderResult<ReplicationPlan> {
        let mut found = found.ok_or_else(|| no_copy("of these databases; check the URLs, and give the copy's name"))?;
        self.adopt_both(planner, &mut found)?;

        let options = planner.request.options();
        let mut plan =
            self.update_copy(&found.name, &options, &Precondition::default(), is_dry_run, test_slots).await?;
        plan.source.checks.extend(found.source.checks);
        plan.sink.checks.extend(found.sink.checks);
        Ok(plan)
    }

    pub(super) fn stored_configs(&self, copy: &StoredCopy) -> Option<(OptionMapper, CopyConfigs)> {
        let configs =
            CopyConfigs { source: self.stored_settings(&copy.source)?, sink: self.stored_settings(&copy.sink)? };
        let source = self.copy_source(&copy.source)?;
        let target = self.copy_target(&copy.sink)?;

        // The location may have the database's name as a regular expression.
        let location = source.location(&configs.source);
        let database = location.splitn(4, '/').last().unwrap_or_default().replace('\\', "");

        let mapper = OptionMapper {
            source,
            target,
            default_schema: source.default_schema().map_or(database, str::to_owned),
            is_same_product: source.product_of(&location) == target.product_of(&target.location(&configs.sink)),
            topics: topic_storage(&self.deps.config),
        };
        Some((mapper, configs))
    }

    async fn test_update(
        &self,
        mapper: &OptionMapper,
        stored: &CopyConfigs,
        plan: &mut ReplicationPlan,
        slots: &Semaphore,
    ) -> HerderResult<()> {
        let mut earlier = PlannedConnector { config: stored.source.clone(), ..plan.source.clone() };
        let [old_test, new_test, sink_test] = <[ConnectionTest; 3]>::default();

        tokio::try_join!(
            self.test_planned(&mut earlier, mapper.source, &old_test, slots),
            self.test_planned(&mut plan.source, mapper.source, &new_test, slots),
        )?;

        mapper.reject_ineffective_entries(&mut plan.source, &earlier);
        if plan.has_failure() {
            return Ok(());
        }

        let (Some(old), Some(new)) = (old_test.captured_tables(), new_test.captured_tables()) else {
            let name = &earlier.name;
            return Err(HerderError::Conflict(format!(
                "cannot list the tables of {name}, so the effect of the update is unknown; test that connector"
            )));
        };
        mapper.explain_tables(plan, stored, [&old, &new]);

        let keeps_names = mapper.target.schema(&stored.sink) == mapper.target.schema(&plan.sink.config);
        let needed = if keeps_names { skipping_copied(new.clone(), &old) } else { new.clone() };

        // A problem in the target must not prevent the removal of its table.
        let has_new_table = needed.tables.iter().any(|it| !needed.skipped_tables.contains(it));
        if plan.sink.config != stored.sink || has_new_table || !needed.constant_columns.is_empty() {
            sink_test.set_captured_tables(needed);
            self.test_sink(&mut plan.sink, mapper.target, sink_test, slots).await?;
        }

        // A table that is waiting to be taken over counts as copied above.
        if mapper.read(stored).take_over != mapper.read(&configs_of(plan)).take_over {
            let mut sink = PlannedConnector { checks: Vec::new(), ..plan.sink.clone() };
            let test = ConnectionTest::default();
            test.set_captured_tables(new);

            self.test_sink(&mut sink, mapper.target, test, slots).await?;
            sink.checks.retain(|it| it.name == OTHER_COPY_CHECK && !plan.sink.checks.contains(it));
            plan.sink.checks.append(&mut sink.checks);
        }
        Ok(())
    }

    /// Writes the settings that differ, and waits for the tasks to use them.
    async fn reconfigure(&self, connector: &PlannedConnector, stored: &Props) -> HerderResult<()> {
        let PlannedConnector { name, config, .. } = connector;

        let changed = stored.keys().chain(config.keys()).filter(|it| stored.get(*it) != config.get(*it));
        let changes: RawConfig = changed.map(|setting| (setting.clone(), config.get(setting).cloned())).collect();
        if changes.is_empty() {
            return Ok(());
        }

        let tested = Vec::from_iter(self.state.connector(name).map(|entry| entry.offset));
        let precondition = Precondition { present: Some(Versions::OneOf(tested)), absent: false };

        Patch::new(name.clone(), changes, precondition).apply(self, || true).await.map_err(|error| match error {
            HerderError::PreconditionFailed(_) => {
                HerderError::Conflict(format!("another request has changed {name}; repeat the update"))
            }
            error => error,
        })?;

        self.await_new_tasks(name).await;
        Ok(())
    }
}

pub(super) fn plan_update(
    copy: &StoredCopy,
    mapper: &OptionMapper,
    stored: &CopyConfigs,
    options: &CopyOptions,
    worker: &WorkerConfig,
) -> Result<ReplicationPlan, String> {
    let has_blocks = CopySpec::of(stored).format == Format::Blocks;
    if has_blocks && options.private_topics == Some(false) {
        return Err("private topics stay private; end the copy, and create another".to_owned());
    }

    let mut configs = stored.clone();
    mapper.complete(options, &mut configs, false);

    let mut plan = ReplicationPlan {
        name: copy.name.clone(),
        source: existing(&copy.source, mapper.source, configs.source),
        sink: existing(&copy.sink, mapper.target, configs.sink),
        ..ReplicationPlan::default()
    };
    if has_blocks || options.private_topics == Some(true) {
        mapper.convert(&mut plan, worker)?;
    }

    plan.source.changes.extend(new_settings(&stored.source, &plan.source.config));
    plan.sink.changes.extend(new_settings(&stored.sink, &plan.sink.config));

    let mut configs = configs_of(&plan);
    mapper.apply(options, &mut configs)?;
    plan.source.config = configs.source;
    plan.sink.config = configs.sink;

    mapper.explain_options(&mut plan, stored);
    Ok(plan)
}

fn existing(name: &str, plugin: &dyn CopyConnector, config: Props) -> PlannedConnector {
    PlannedConnector {
        name: name.to_owned(),
        database: plugin.location(&config),
        config,
        exists: true,
        ..PlannedConnector::default()
    }
}

/// The sink's test would warn that the tables which it has written have rows.
fn skipping_copied(mut new: CapturedTables, old: &CapturedTables) -> CapturedTables {
    new.skipped_tables.extend(old.tables.iter().filter(|table| !old.skipped_tables.contains(table)).cloned());
    new.constant_columns.retain(|column| !old.constant_columns.contains(column));
    new
}

fn no_copy(description: &str) -> HerderError {
    HerderError::NotFound(format!("there is no copy {description}"))
}
