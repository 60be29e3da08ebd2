//! Decides which topics a connector may read and write.

use std::sync::Arc;

use connect_access::Forbidden;
use connect_api::Props;
use connect_config::teams::Team;
use connect_config::{ClientKind, WorkerConfig};
use connect_pipeline::TopicFilter;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicUse {
    Read,
    /// Writing records, and creating the topic.
    Write,
}

/// The topics of one connector.
#[derive(Clone)]
pub struct TopicLimits {
    team: Option<Arc<Team>>,
    /// The worker's internal topics. Empty if whoever configures the connector controls the cluster anyway.
    protected: Vec<String>,
}

impl TopicLimits {
    pub fn of(config: &WorkerConfig, connector: &str) -> Self {
        TopicLimits::of_team(config, config.teams.of(connector))
    }

    pub fn of_team(config: &WorkerConfig, team: Option<&Arc<Team>>) -> Self {
        let is_protected = team.is_some() || protects_internal_topics(config);
        let protected = if is_protected { internal_topics(config).map(str::to_owned).into() } else { Vec::new() };

        TopicLimits { team: team.cloned(), protected }
    }

    pub fn check(&self, topic: &str, usage: TopicUse) -> Result<(), Forbidden> {
        let readonly = self.team.iter().map(|team| &team.readonly_topics).filter(|_| usage == TopicUse::Read);
        let mut allowed = self.team.iter().map(|team| &team.topics).chain(readonly);

        // The name decides, whichever brokers the connector uses, because brokers have many addresses.
        if self.protected.iter().any(|name| name == topic) && !allowed.clone().any(|topics| topics.lists(topic)) {
            return Err(Forbidden(format!(
                "{topic} is an internal topic of the workers, which connectors may not use; choose another topic"
            )));
        }

        let Some(team) = self.team.as_ref().filter(|_| !allowed.any(|topics| topics.matches(topic))) else {
            return Ok(());
        };
        let verb = if usage == TopicUse::Read { "read" } else { "write to" };

        Err(Forbidden(format!(
            "the team {} may not {verb} the topic {topic:.249}, because {} is {}; choose another topic, or ask an \
             administrator to add it",
            team.name,
            team.setting("topics"),
            team.topics
        )))
    }

    pub fn allows(&self, topic: &str, usage: TopicUse) -> bool {
        self.check(topic, usage).is_ok()
    }

    /// Returns the filter for a task.
    pub fn into_filter(self, usage: TopicUse) -> TopicFilter {
        if self.protected.is_empty() {
            return TopicFilter::default();
        }

        TopicFilter::new(move |topic| self.check(topic, usage).map_err(|Forbidden(reason)| reason))
    }
}

/// Returns whether the worker's internal topics are closed to connectors outside a team. They are if the editors of
/// connectors are not administrators, or if connectors would use them with the worker's own login.
pub(super) fn protects_internal_topics(config: &WorkerConfig) -> bool {
    let lends_login = |kind| config.lends_login(kind, &Props::new());

    config.rest.access.file.is_some() || lends_login(ClientKind::Consumer) || lends_login(ClientKind::Producer)
}

/// Returns the names of the config, offset, status and history topics.
pub fn internal_topics(config: &WorkerConfig) -> [&str; 4] {
    [&config.config_storage.name, &config.offset_storage.name, &config.status_storage.name, &config.history.topic]
        .map(String::as_str)
}
