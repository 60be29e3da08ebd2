//! Bounds the topics of a copy.
//!
//! A sink that misses a record has its table copied again. A size limit would therefore repeat the copy of a large
//! table for ever, so only the age of records is limited.

use connect_api::Props;
use connect_backend::TopicDescription;
use connect_copy::settings::{CopySettings, Settings};
use connect_copy::{CheckOutcome, PlannedConnector, TopicStorage, check};
use futures_util::FutureExt;
use futures_util::future::try_join_all;

use super::plan::topic_storage;
use super::stored::StoredCopy;
use crate::service::copies::CopyContext;
use crate::service::{HerderError, HerderResult};

const CREATION_PREFIX: &str = "topic.creation.default.";

const RETENTION: &str = "retention.ms";
const SIZE_RETENTION: &str = "retention.bytes";
const CONSUMED_RETENTION: &str = "retention.consumed.ms";

const UNLIMITED: &str = "-1";
const WEEK_MS: &str = "604800000";

/// Lets a target that fails over get its last changes again.
const HOUR_MS: &str = "3600000";

/// The number of topics that are described or changed at once.
pub(super) const REQUESTS_MAX: usize = 32;

fn limits(topics: TopicStorage) -> Settings<'static> {
    match topics {
        TopicStorage::Directory => &[(RETENTION, WEEK_MS), (CONSUMED_RETENTION, HOUR_MS)],
        _ => &[(RETENTION, WEEK_MS), (SIZE_RETENTION, UNLIMITED)],
    }
}

/// Adds the settings with which a source creates bounded topics.
pub(super) fn add_limits(source: CopySettings, topics: TopicStorage) -> CopySettings {
    let add = |source: CopySettings, (name, value): &(&str, &str)| {
        source.with_defaults(&[(&format!("{CREATION_PREFIX}{name}"), value)])
    };

    limits(topics).iter().fold(source, add)
}

fn created_with<'a>(source: &'a Props, setting: &str) -> Option<&'a str> {
    source.get(&format!("{CREATION_PREFIX}{setting}")).map(|value| value.trim())
}

/// Explains the limits, unless the user has chosen others.
pub(super) fn permit(topics: TopicStorage, source: &Props) -> Option<String> {
    let when = match topics {
        TopicStorage::Directory => "after an hour if the sink has written them, and otherwise after 7 days",
        _ => "after 7 days, whatever their size",
    };

    let has_limits = limits(topics).iter().all(|(name, value)| created_with(source, name) == Some(*value));
    has_limits.then(|| format!("Remove changes from its topics {when}. A table that misses some is copied again."))
}

/// Returns whether the source fills an embedded store without limit.
pub(super) fn fills_store(topics: TopicStorage, source: &Props) -> bool {
    let is_unlimited = |setting: &str| created_with(source, setting).is_none_or(|value| value == UNLIMITED);

    matches!(topics, TopicStorage::Directory)
        && [RETENTION, SIZE_RETENTION, CONSUMED_RETENTION].into_iter().all(is_unlimited)
}

/// Returns the limits that an existing topic lacks. It gets none if a user has chosen any part of its retention.
fn missing_limits(topics: TopicStorage, source: &Props, topic: &TopicDescription) -> Props {
    // Kafka has a limit by default, so its absence is a choice too.
    let is_chosen = matches!(topics, TopicStorage::Kafka)
        || limits(topics).iter().any(|(name, value)| created_with(source, name) != Some(*value))
        || [RETENTION, SIZE_RETENTION].into_iter().any(|name| topic.setting(name) != Some(UNLIMITED))
        || topic.setting(CONSUMED_RETENTION).is_some();

    let missing = limits(topics).iter().filter(|(_, value)| !is_chosen && *value != UNLIMITED);
    missing.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl CopyContext {
    /// Bounds the existing topics that belong to the copy alone, and adds the result to the source's plan.
    pub(super) async fn bound_topics(
        &self,
        copy: &StoredCopy,
        source: &mut PlannedConnector,
        is_dry_run: bool,
    ) -> HerderResult<()> {
        let admin = self.admin_of(copy)?;
        let topics = self.topics_of_copy(copy).await?;

        for obstacle in &topics.obstacles {
            let message = format!("some topics keep their retention, because {obstacle}");
            source.checks.push(check(CheckOutcome::Warning, "topics", &message, "Set retention.ms on them."));
        }

        let mut count = 0;
        for chunk in topics.deletable.chunks(REQUESTS_MAX) {
            let lookups = Vec::from_iter(chunk.iter().map(|name| admin.describe_topic(name)));
            let described = self.read_topic("the settings of the topics", try_join_all(lookups).boxed()).await?;

            let mut changes = Vec::new();
            for topic in described.into_iter().flatten() {
                let missing = missing_limits(topic_storage(&self.deps.config), &source.config, &topic);
                changes.extend((!missing.is_empty()).then_some((topic.name, missing)));
            }
            count += changes.len();

            if !is_dry_run {
                let requests = Vec::from_iter(changes.iter().map(|it| admin.alter_topic(&it.0, None, &it.1)));

                try_join_all(requests).await.map_err(|error| {
                    HerderError::Conflict(format!(
                        "the copy was changed, but its existing topics cannot be bounded: {error}; repeat the update, \
                         or set {RETENTION} on them"
                    ))
                })?;
            }
        }

        source.changes.extend((count > 0).then(|| format!("Bounds {count} of the existing topics.")));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_with_a_chosen_retention_gets_no_limits() {
        let store = TopicStorage::Directory;
        let kafka = TopicStorage::Kafka;

        for (topics, time, size, count) in
            [(store, "-1", "-1", 2), (store, "9", "-1", 0), (store, "-1", "9", 0), (kafka, "-1", "-1", 0)]
        {
            let settings =
                [(RETENTION, time), (SIZE_RETENTION, size)].map(|(name, it)| (name.to_owned(), it.to_owned()));
            let topic = TopicDescription { name: "orders".to_owned(), partitions: 1, settings: Some(settings.into()) };
            let source = limits(topics).iter().map(|(name, it)| (format!("{CREATION_PREFIX}{name}"), (*it).to_owned()));

            assert_eq!(missing_limits(topics, &source.collect(), &topic).len(), count, "{topic:?}");
        }
    }
}
