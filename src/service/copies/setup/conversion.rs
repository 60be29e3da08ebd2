//! Checks the topics and the sink before a source writes its first block of rows.

use std::time::Duration;

use connect_access::Role;
use connect_copy::check;
use connect_copy::preset::reads_blocks;
use connect_health::checks::list;
use connect_rest_model::{CheckOutcome, PlannedConnector};
use connect_storage::config_records::TargetState;
use futures_util::FutureExt;
use futures_util::future::try_join_all;

use super::private_topics::check_topic;
use super::retention::REQUESTS_MAX;
use super::stored::StoredCopy;
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::runtime::sink_groups::may_be_sink;
use crate::service::copies::CopyContext;
use crate::service::{HerderError, HerderResult};

/// How long the old tasks of a sink may take to finish their last writes, and the new ones to start.
const SINK_RESTART_TIMEOUT: Duration = Duration::from_secs(30);

impl CopyContext {
    /// Fails if one of the copy's existing topics cannot take blocks.
    pub(super) async fn require_topics_for_blocks(&self, copy: &StoredCopy) -> HerderResult<()> {
        let topics = self.read_topic("the list of topics", self.deps.backend.admin().list_topics()).await?;

        // The names of other teams' topics must not appear in a response.
        let limits = TopicLimits::of(&self.deps.config, &copy.source);
        let mut names = Vec::from_iter(topics.into_keys());
        names.retain(|topic| copy.has_prefix_of(topic) && limits.allows(topic, TopicUse::Write));

        let admin = self.admin_of(copy)?;
        for chunk in names.chunks(REQUESTS_MAX) {
            let lookups = Vec::from_iter(chunk.iter().map(|name| admin.describe_topic(name)));
            let described = self.read_topic("the settings of the topics", try_join_all(lookups).boxed()).await?;

            described.iter().flatten().try_for_each(check_topic).map_err(HerderError::BadRequest)?;
        }
        Ok(())
    }

    /// Names the other sinks that subscribe to the copy's topics, as far as the caller may see them.
    pub(super) async fn warn_about_other_readers(
        &self,
        copy: &StoredCopy,
        source: &mut PlannedConnector,
    ) -> HerderResult<()> {
        let mut topics = self.read_topic("the list of topics", self.deps.backend.admin().list_topics()).await?;
        topics.retain(|topic, _| copy.has_prefix_of(topic));

        let names: Vec<String> = self.state.connectors().map(|(name, _)| name.to_owned()).collect();
        let mut readers = Vec::new();

        for name in names.into_iter().filter(|name| *name != copy.sink) {
            let config = self.stored_settings(&name).unwrap_or_default();
            if !may_be_sink(&self.deps.registry(), &config) || reads_blocks(&config) {
                continue;
            }

            if self.sink_topics(&name).await.is_ok_and(|read| topics.keys().any(|topic| read.includes(topic))) {
                readers.push(name);
            }
        }

        let count = readers.len();
        readers.retain(|name| self.author.caller.can(Role::View, name));
        if readers.len() < count {
            readers.push(format!("{} that you may not view", count - readers.len()));
        }

        if !readers.is_empty() {
            let message = format!("other connectors read these topics, and cannot read blocks: {}", list(&readers));
            let remedy = "Give them a copy of their own with `connect-node replicate`, or do not convert this one.";
            source.checks.push(check(CheckOutcome::Warning, "other consumers", &message, remedy));
        }
        Ok(())
    }

    /// Fails unless the sink's tasks have its stored settings, which an earlier request may have written.
    pub(super) async fn await_converted_sink(&self, copy: &StoredCopy) -> HerderResult<()> {
        let StoredCopy { name, sink, .. } = copy;

        // A stopped sink has no tasks.
        let is_stopped = self.state.target_state(sink) == TargetState::Stopped;
        let is_current = is_stopped || self.await_current_tasks(sink, SINK_RESTART_TIMEOUT).await;

        if is_current && self.with_latest_config().stored_settings(sink).is_some_and(|config| reads_blocks(&config)) {
            return Ok(());
        }
        Err(HerderError::Conflict(format!(
            "{sink} does not run with its new converter yet, so the source still writes change events; check it with \
             `connect-node describe {name}`, and repeat the update"
        )))
    }
}
