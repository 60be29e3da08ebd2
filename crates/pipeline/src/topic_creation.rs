//! Creates a source's topics before their first record is sent, if the connector has topic creation settings (KIP-158;
//! Java: `AbstractWorkerSourceTask.maybeCreateTopic`).
//!
//! A task checks each topic once. If several tasks need the same missing topic, the first creates it and the others
//! find it.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::failure::Failure;
use super::phase::Phase;
use super::phase_cell::PhaseCell;
use super::stall::StallCause;
use super::topic_tracker::{TOPICS_MAX, new_topics};
use connect_backend::{BackendError, NewTopic, TopicAdmin};

/// The delay before retrying a failed topic lookup or creation.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Each creation mostly waits for the brokers to learn of its topic.
const CONCURRENT_CREATIONS_MAX: usize = 32;

/// Creates missing topics for a source task.
pub struct TopicCreation(Option<Box<TopicCreator>>);

struct TopicCreator {
    admin: Arc<dyn TopicAdmin>,
    settings_for: Box<dyn Fn(&str) -> NewTopic + Send + Sync>,
    /// Topics that are known to exist.
    known: HashSet<String>,
}

impl TopicCreator {
    async fn create(&self, name: &str) -> Result<(), BackendError> {
        let topic = (self.settings_for)(name);
        self.admin.create_topic(&topic).await?;

        let NewTopic { partitions, replication_factor, config, .. } = &topic;
        tracing::info!(topic = name, partitions, replication_factor, ?config, "created a missing topic");
        Ok(())
    }
}

impl TopicCreation {
    /// Creates missing topics with the settings that `settings_for` returns.
    pub fn new(admin: Arc<dyn TopicAdmin>, settings_for: impl Fn(&str) -> NewTopic + Send + Sync + 'static) -> Self {
        TopicCreation(Some(Box::new(TopicCreator {
            admin,
            settings_for: Box::new(settings_for),
            known: HashSet::new(),
        })))
    }

    /// Creates no topics, leaving it to the brokers' auto-creation, if enabled.
    pub fn disabled() -> Self {
        TopicCreation(None)
    }

    /// Returns the topics of a batch that have not been checked yet.
    pub(super) fn new_topics<'a>(&mut self, topics: impl Iterator<Item = &'a str>) -> Vec<String> {
        let Some(TopicCreator { known, .. }) = self.0.as_deref_mut() else { return Vec::new() };
        if known.len() > TOPICS_MAX {
            known.clear();
        }
        new_topics(known, topics)
    }

    /// Ensures that these topics exist. Transient errors are retried indefinitely, as they are for records.
    pub(super) async fn create(&mut self, topics: &[String], phase: &PhaseCell) -> Result<(), Failure> {
        while let Err(error) = self.try_to_create(topics).await {
            if !error.is_retriable() {
                return Err(Failure::from_message(Phase::Send, creation_error_message(&error)));
            }
            if phase.stall_reasons.begin(StallCause::Brokers, &error.to_string()) {
                tracing::warn!(%error, "cannot create topics yet; retrying until they exist");
            }
            sleep(RETRY_DELAY).await;
        }
        phase.stall_reasons.end(StallCause::Brokers);
        Ok(())
    }

    async fn try_to_create(&mut self, topics: &[String]) -> Result<(), BackendError> {
        let Some(creator) = self.0.as_deref_mut() else { return Ok(()) };
        let found = creator.admin.find_topics(topics).await?;
        let missing: Vec<&String> = topics.iter().filter(|name| !found.contains_key(*name)).collect();

        for names in missing.chunks(CONCURRENT_CREATIONS_MAX) {
            let results = join_all(names.iter().map(|name| creator.create(name))).await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        creator.known.extend(topics.iter().cloned());
        Ok(())
    }
}

/// Builds the message for a permanent error. Such an error fails the task, as in the Java worker, because letting the
/// brokers auto-create the topic would give it different settings.
fn creation_error_message(error: &BackendError) -> String {
    format!(
        "cannot create a topic with the connector's topic.creation settings: {error}. Fix the cause or create the \
         topic manually, then restart the task"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use connect_backend::memory::{self, Request};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns a `TopicCreation` that creates topics with this many partitions.
    fn creation(admin: &Arc<dyn TopicAdmin>, partitions: i32) -> TopicCreation {
        TopicCreation::new(admin.clone(), move |name| NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor: 1,
            config: BTreeMap::new(),
        })
    }

    /// Handles the topics of a batch as a task would. Returns how many had to be checked.
    async fn use_topics(creation: &mut TopicCreation, topics: &[&str]) -> Result<usize, Failure> {
        let new = creation.new_topics(topics.iter().copied());
        if !new.is_empty() {
            creation.create(&new, &PhaseCell::default()).await?;
        }
        Ok(new.len())
    }

    #[tokio::test(start_paused = true)]
    async fn topic_is_checked_once_and_existing_topic_is_unchanged() {
        let admin = memory::open("topic-creation").admin();
        let (mut one, mut other) = (creation(&admin, 3), creation(&admin, 5));
        assert_eq!(use_topics(&mut one, &["a", "b", "a"]).await.unwrap(), 2);
        assert_eq!(use_topics(&mut one, &["b", "c"]).await.unwrap(), 1);
        assert_eq!(use_topics(&mut other, &["a", "d"]).await.unwrap(), 2);
        assert_eq!(use_topics(&mut TopicCreation::disabled(), &["e"]).await.unwrap(), 0);
        let partitions = [("a", 3), ("b", 3), ("c", 3), ("d", 5)].map(|(name, count)| (name.to_owned(), count));
        assert_eq!(admin.list_topics().await.unwrap(), BTreeMap::from(partitions));
    }

    #[tokio::test(start_paused = true)]
    async fn transient_errors_are_retried_and_rejection_fails_the_task() {
        let (admin, faults) = (memory::open("topic-creation-faults").admin(), memory::faults("topic-creation-faults"));
        let mut creation = creation(&admin, 0);
        faults.fail_requests(Request::Topics, usize::MAX, BackendError::Retriable("no answer".into()));
        let phase = PhaseCell::default();
        let topics = ["t".to_owned()];
        assert!(tokio::time::timeout(60 * SECOND, creation.create(&topics, &phase)).await.is_err());
        let found = phase.stall_reasons.list();
        assert!(found.len() == 1 && found[0].cause == StallCause::Brokers, "{found:?}");
        // A count of 0 clears the fault, so the error is never used.
        faults.fail_requests(Request::Topics, 0, BackendError::Purged);
        let failure = creation.create(&topics, &phase).await.unwrap_err();
        assert!(failure.message.contains("topic t cannot have 0 partitions"), "{failure:?}");
        assert_eq!(creation.new_topics(["t"].into_iter()), topics, "the topic is not marked as existing");
    }
}
