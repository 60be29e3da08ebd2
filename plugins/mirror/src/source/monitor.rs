//! Watches a task's topics in the source cluster. The consumer alone would not notice that a topic was replaced by a
//! longer one, and learns no end offsets while the target cluster holds it up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Result, TopicPartition};
use connect_backend::{FoundTopic, RecordReader, TopicAdmin};
use tokio::sync::watch;

use super::progress::SharedProgress;
use crate::background::Job;
use crate::clients::{Client, in_cluster};
use crate::now_ms;

pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The existing topics by name.
pub type FoundTopics = BTreeMap<String, FoundTopic>;

pub struct Monitor {
    /// The result of the last check. Every check counts as a change, because the task may have received a different,
    /// outdated response in between.
    pub topics: watch::Receiver<std::result::Result<FoundTopics, String>>,
    _job: Job,
}

impl Monitor {
    pub fn start(consumer: &Client, progress: Arc<SharedProgress>) -> Result<Monitor> {
        let (admin, mut reader) = (consumer.backend.admin(), consumer.reader(consumer.isolation)?);
        let (sender, topics) = watch::channel(Ok(FoundTopics::new()));
        let job = Job::spawn(async move {
            loop {
                let found = find_topics(&*admin, &progress).await.map_err(|error| error.to_string());
                if let Ok(found) = &found {
                    update_ends(&mut *reader, found, &progress).await;
                }
                drop(sender.send_replace(found));
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        Ok(Monitor { topics, _job: job })
    }
}

/// Looks up the task's topics.
pub async fn find_topics(admin: &dyn TopicAdmin, progress: &SharedProgress) -> Result<FoundTopics> {
    let topics = progress.ids.chunk_by(|one, next| one.topic == next.topic);
    let names: Vec<String> = topics.map(|partitions| partitions[0].topic.to_string()).collect();
    admin.find_topics(&names).await.map_err(in_cluster(&progress.policy.source_alias))
}

/// Returns a partition's topic, if the partition exists.
pub fn topic_of<'a>(found: &'a FoundTopics, id: &TopicPartition) -> Option<&'a FoundTopic> {
    found.get(&*id.topic).filter(|topic| id.partition < topic.partitions)
}

async fn update_ends(reader: &mut dyn RecordReader, found: &FoundTopics, progress: &SharedProgress) {
    let existing = progress.ids.iter().cloned().enumerate().filter(|(_, id)| topic_of(found, id).is_some());
    let (indexes, ids): (Vec<usize>, Vec<TopicPartition>) = existing.unzip();
    match reader.end_offsets(&ids, REQUEST_TIMEOUT).await {
        Ok(ends) => {
            let (mut progress, now) = (progress.lock(), now_ms());
            indexes.into_iter().zip(ends).for_each(|(index, end)| progress.set_end(index, Some(end), now));
        }
        Err(error) => tracing::debug!(%error, "cannot update the replication lag"),
    }
}
