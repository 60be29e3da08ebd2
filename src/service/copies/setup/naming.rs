//! Chooses the name of a new copy, which may be the name of an ended one.

use connect_access::{Forbidden, Role};
use connect_api::CapturedTables;
use connect_copy::check;
use connect_copy::settings::is_enabled;
use connect_copy::topic_name::HASH_SETTING;
use connect_health::checks::list;
use connect_rest_model::{CheckOutcome, ReplicationPlan};
use connect_storage::config_records::TargetState;
use futures_util::FutureExt;

use super::own_topics::table_topic;
use super::plan::Planner;
use super::stored::StoredCopy;
use super::to_raw;
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::service::connection_test::routing::routed_names;
use crate::service::copies::CopyContext;
use crate::service::errors::offset_read_error;
use crate::service::{HerderError, HerderResult, Precondition};

/// The check that announces the removal of an earlier copy's data. Unlike a note, clients of all releases show it.
const EARLIER_COPY: &str = "earlier copy";

impl CopyContext {
    /// Returns the plan for a new copy. Taking over a name deletes data, so a copy only does that if it may
    /// have no other name.
    pub(super) async fn choose_name(&self, planner: &Planner<'_>) -> HerderResult<ReplicationPlan> {
        let copies: Vec<StoredCopy> = planner.names().iter().map(|name| StoredCopy::named(name)).collect();
        let preferred = copies.first().ok_or(HerderError::Lost)?;
        self.require_on_copy(Role::Edit, preferred)?;

        let is_only_name = copies[1..].iter().all(|copy| self.require_on_copy(Role::Edit, copy).is_err());

        match self.first_unused(planner, &copies).await? {
            Some(copy) => self.plan_with_removals(planner, copy, &[]).await,
            None if is_only_name => {
                let topics = self.topics_to_replace(preferred).await?;
                self.plan_with_removals(planner, preferred, &topics).await
            }
            None => Err(HerderError::Conflict(format!(
                "the name {name} is taken by other connectors, or by the topics or offsets of an earlier copy; choose \
                 another name. To reuse it, end that copy with `delete {name}`. If its connectors are gone, \
                 `--name {name}` deletes its topics and offsets",
                name = preferred.name,
            ))),
        }
    }

    /// Returns the first permitted name that has no source, no topics and no source offsets.
    async fn first_unused<'a>(
        &self,
        planner: &Planner<'_>,
        copies: &'a [StoredCopy],
    ) -> HerderResult<Option<&'a StoredCopy>> {
        let listing = async { self.deps.backend.admin().list_topics().await };
        let topics = self.read_topic("the list of topics", listing.boxed()).await?;

        for copy in copies {
            if self.require_on_copy(Role::Edit, copy).is_err()
                || topics.keys().any(|topic| copy.has_prefix_of(topic))
                || self.state.connector(&copy.source).is_some()
                || self.matches_stored(planner.target, &planner.plan(&copy.name).sink) == Some(false)
            {
                continue;
            }

            if self.stores.offsets.all(&copy.source).await.map_err(|error| offset_read_error(&error))?.is_empty() {
                return Ok(Some(copy));
            }
        }
        Ok(None)
    }

    /// Returns the topics of an ended copy. Fails with a conflict if deleting them would not free the name.
    async fn topics_to_replace(&self, copy: &StoredCopy) -> HerderResult<Vec<String>> {
        if let Some(connector) = copy.connectors().into_iter().find(|it| self.state.connector(it).is_some()) {
            return Err(name_taken(copy, &format!("the connector {connector} exists"), "end that copy"));
        }

        let topics = self.topics_of_copy(copy).boxed().await?;
        require_no_topics(copy, &topics.obstacles)?;

        Ok(topics.deletable)
    }

    async fn plan_with_removals(
        &self,
        planner: &Planner<'_>,
        copy: &StoredCopy,
        topics: &[String],
    ) -> HerderResult<ReplicationPlan> {
        let mut plan = planner.plan(&copy.name);

        let has_state = self.has_stored_state(&copy.source).await? || self.has_stored_state(&copy.sink).await?;
        if has_state && self.state.connector(&copy.sink).is_none() {
            let topics = if topics.is_empty() { String::new() } else { format!(", and its topics {}", list(topics)) };
            let message = format!("this deletes the offsets and marks of the ended copy {}{topics}", copy.name);

            let remedy = "To keep them, choose another name.";
            plan.source.checks.push(check(CheckOutcome::Warning, EARLIER_COPY, &message, remedy));
        }
        Ok(plan)
    }

    /// Removes an earlier copy's data if the plan says so. It then also creates the sink, which reserves the name
    /// against concurrent requests and stays stopped until the old records are gone.
    pub(super) async fn replace_earlier_copy(&self, plan: &mut ReplicationPlan) -> HerderResult<()> {
        if !replaces_earlier_copy(plan) {
            return Ok(());
        }

        let copy = StoredCopy::named(&plan.name);
        self.create(copy.sink.clone(), to_raw(&plan.sink.config), Some(TargetState::Stopped)).boxed().await?;

        let removed = self.remove_data(&copy, &copy.sink, &plan.source.config).boxed().await;
        if let Err(error) = removed.and_then(|topics| require_no_topics(&copy, &topics.obstacles)) {
            self.delete(copy.sink, Precondition::default()).boxed().await?;
            return Err(error);
        }

        plan.sink.exists = true;
        self.set_target_state(copy.sink, TargetState::Started).boxed().await
    }

    /// Checks that the teams may use the topics. A task would find out only after it has created its slot.
    pub(super) fn check_team_topics(&self, plan: &mut ReplicationPlan, database: &str, found: Option<CapturedTables>) {
        // Without the list of tables, a narrower pattern may still cover them all.
        let (outcome, tables) = match found.filter(|found| !found.tables.is_empty()) {
            Some(found) => (CheckOutcome::Failure, found.tables),
            None => (CheckOutcome::Warning, vec![(None, "TABLE".to_owned())]),
        };

        let prefix = plan.source.config.get("topic.prefix").unwrap_or(&plan.name);
        let appends_hash = is_enabled(&plan.source.config, HASH_SETTING);

        let names = tables.iter().map(|(schema, table)| format!("{}.{table}", schema.as_deref().unwrap_or(database)));
        let topics: Vec<String> = names.map(|table| table_topic(prefix, &table, appends_hash)).collect();
        let Ok(Some(topics)) = routed_names(&self.deps.registry(), &plan.source.config, &topics) else { return };

        for (connector, usage) in [(&mut plan.source, TopicUse::Write), (&mut plan.sink, TopicUse::Read)] {
            let limits = TopicLimits::of(&self.deps.config, &connector.name);

            if let Err(Forbidden(reason)) = topics.iter().try_for_each(|topic| limits.check(topic, usage)) {
                let remedy = "The topics start with the copy's name and a dot, so choose a name that fits.";
                connector.checks.push(check(outcome, "team", &reason, remedy));
                return;
            }
        }
    }
}

pub(super) fn replaces_earlier_copy(plan: &ReplicationPlan) -> bool {
    plan.source.checks.iter().any(|check| check.name == EARLIER_COPY)
}

fn require_no_topics(copy: &StoredCopy, obstacles: &[String]) -> HerderResult<()> {
    match obstacles {
        [] => Ok(()),
        _ => Err(name_taken(copy, &obstacles.join("; "), "have those topics deleted")),
    }
}

fn name_taken(copy: &StoredCopy, cause: &str, remedy: &str) -> HerderError {
    HerderError::Conflict(format!("the name {} is taken: {cause}. Choose another name, or {remedy}", copy.name))
}
