//! Watches a task's topics in both clusters. The consumer alone would not notice that a topic was replaced by a longer
//! one, learns no end offsets while the target cluster holds it up, and cannot tell an outage from an idle topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{HealthReporter, Result, TopicPartition};
use connect_backend::{BackendError, Isolation, RecordReader, TopicAdmin};
use connect_config::ClientKind;
use tokio::sync::watch;
use tokio::time::Instant;

use super::lookup::{Lookup, Presence};
use super::open_transactions::OpenTransactions;
use super::progress::SharedProgress;
use super::target::Target;
use crate::background::{Job, summarize};
use crate::clients::{Client, Cluster, in_cluster};
use crate::link::{CHECK_INTERVAL, Link, WatchedLink};
use crate::now_ms;
use crate::settings::Settings;

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const TRANSACTION_CONDITION: &str = "open transaction";

/// The result of the last lookup in the source cluster.
type SourceTopics = std::result::Result<Lookup, String>;

/// Every lookup counts as a change, because the task may have received a different, outdated response in between.
pub struct Monitor {
    source_topics: watch::Receiver<SourceTopics>,
    remote_topics: watch::Receiver<Lookup>,
    _jobs: [Job; 2],
}

impl Monitor {
    pub fn start(
        settings: &Settings,
        consumer: &Client,
        target: Arc<Target>,
        progress: Arc<SharedProgress>,
        health: HealthReporter,
    ) -> Result<Monitor> {
        let admin = consumer.backend.admin();
        let link = Link::with_admin(settings, Cluster::Source, ClientKind::Consumer, admin.clone());
        let mut link = WatchedLink::new(link, &health);

        let (sender, source_topics) = watch::channel(Ok(Lookup::default()));
        let mut checks = SourceChecks {
            admin,
            // The records that an open transaction holds back are part of the lag.
            reader: consumer.reader(Isolation::ReadUncommitted)?,
            task_reader: consumer.reader(consumer.isolation)?,
            open_transactions: OpenTransactions::default(),
            starts_at_end: consumer.starts_at_end(),
            asks_each_leader: false,
            progress: progress.clone(),
            topics: sender,
        };
        let source_job = Job::spawn(async move {
            loop {
                if link.run(checks.run()).await == Some(true) {
                    health.confirm_caught_up(CHECK_INTERVAL);
                }
                health.set_backlog(progress.backlog());

                match checks.open_transactions.condition(&progress.ids, &progress.policy.source_alias, Instant::now()) {
                    Some(condition) => health.set(TRANSACTION_CONDITION, condition),
                    None => health.clear(TRANSACTION_CONDITION),
                }

                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });

        let (sender, remote_topics) = watch::channel(Lookup::default());
        let target_job = Job::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;

                if let Some(lookup) = target.look_up().await {
                    sender.send_replace(lookup);
                }
            }
        });

        Ok(Monitor { source_topics, remote_topics, _jobs: [source_job, target_job] })
    }

    /// Returns whether a lookup since the last call differs from what the task knows.
    pub fn has_seen_changes(&mut self, source: &Lookup, remote: Option<&Lookup>) -> bool {
        let in_source = self.source_topics.has_changed().unwrap_or(false)
            && self.source_topics.borrow_and_update().as_ref().is_ok_and(|seen| seen != source);
        let in_target = self.remote_topics.has_changed().unwrap_or(false)
            && Some(&*self.remote_topics.borrow_and_update()) != remote;

        in_source || in_target
    }

    /// Returns why the last lookup in the source cluster failed, if it did.
    pub fn source_error(&self) -> Option<String> {
        self.source_topics.borrow().as_ref().err().cloned()
    }
}

/// Returns the names of the task's source topics.
pub fn topic_names(progress: &SharedProgress) -> Vec<String> {
    let topics = progress.ids.chunk_by(|one, next| one.topic == next.topic);

    topics.map(|partitions| partitions[0].topic.to_string()).collect()
}

struct SourceChecks {
    admin: Arc<dyn TopicAdmin>,
    reader: Box<dyn RecordReader>,
    /// Has the task's isolation level, so its end offsets say how far the task can read.
    task_reader: Box<dyn RecordReader>,
    open_transactions: OpenTransactions,
    /// Whether a partition without a stored offset is read from its end.
    starts_at_end: bool,
    /// Whether some leader failed in the last check. One that does not respond fails the request for all partitions.
    asks_each_leader: bool,
    progress: Arc<SharedProgress>,
    topics: watch::Sender<SourceTopics>,
}

impl SourceChecks {
    /// Publishes the task's topics and updates their end offsets. Returns whether the task has read everything in the
    /// partitions that exist.
    async fn run(&mut self) -> connect_backend::Result<bool> {
        let progress = self.progress.clone();

        let lookup = Lookup::of(&*self.admin, &topic_names(&progress)).await;
        let in_source = in_cluster(&progress.policy.source_alias);
        drop(self.topics.send_replace(lookup.clone().map_err(|error| in_source(error).to_string())));

        let lookup = lookup?;
        let exists = |id: &TopicPartition| matches!(lookup.presence(&id.topic, id.partition), Presence::Found(_));
        let indexes: Vec<usize> = (0..progress.ids.len()).filter(|index| exists(&progress.ids[*index])).collect();
        self.open_transactions.retain(&indexes);

        if self.asks_each_leader || self.update_lag(&indexes).await.is_err() {
            let updated = self.update_lag_by_leader(&indexes).await;
            self.asks_each_leader = updated.is_err();
            updated?;
        }

        let progress = progress.lock();
        Ok(!indexes.is_empty() && indexes.iter().all(|index| progress.unread(*index) == Some(0)))
    }

    fn ids(&self, indexes: &[usize]) -> Vec<TopicPartition> {
        indexes.iter().map(|index| self.progress.ids[*index].clone()).collect()
    }

    /// Fetches the end offsets, and the start offsets of the partitions that have not delivered anything yet.
    async fn update_lag(&mut self, indexes: &[usize]) -> connect_backend::Result<()> {
        let ids = self.ids(indexes);
        let ends = self.reader.end_offsets(&ids, REQUEST_TIMEOUT);
        let ends = ends.await?;

        let mut unstarted = Vec::new();
        for (&index, &end) in indexes.iter().zip(&ends) {
            let mut progress = self.progress.lock();
            progress.set_end(index, Some(end), now_ms());
            unstarted.extend(progress.unread(index).is_none().then_some(index));
        }
        if !unstarted.is_empty() {
            self.update_starts(unstarted).await?;
        }

        self.find_open_transactions(indexes, &ends).await
    }

    async fn update_starts(&mut self, unstarted: Vec<usize>) -> connect_backend::Result<()> {
        let ids = self.ids(&unstarted);
        let starts = match self.starts_at_end {
            true => self.task_reader.end_offsets(&ids, REQUEST_TIMEOUT),
            false => self.reader.beginning_offsets(&ids, REQUEST_TIMEOUT),
        };
        let starts = starts.await?;

        let mut progress = self.progress.lock();
        for (index, start) in unstarted.into_iter().zip(starts) {
            // The task may have read some records in the meantime.
            if progress.unread(index).is_none() {
                progress.set_position(index, Some(start));
            }
        }
        Ok(())
    }

    /// Looks for open transactions in the partitions that have a lag. `ends` are their high watermarks.
    async fn find_open_transactions(&mut self, indexes: &[usize], ends: &[i64]) -> connect_backend::Result<()> {
        let mut lagging = Vec::new();
        let mut lagging_ends = Vec::new();
        for (&index, &end) in indexes.iter().zip(ends) {
            match self.progress.lock().unread(index) {
                Some(0) => self.open_transactions.set(index, None, Instant::now()),
                _ => {
                    lagging.push(index);
                    lagging_ends.push(end);
                }
            }
        }
        if lagging.is_empty() {
            return Ok(());
        }

        let ids = self.ids(&lagging);
        let readable_ends = self.task_reader.end_offsets(&ids, REQUEST_TIMEOUT);
        let readable_ends = readable_ends.await?;

        for ((index, end), readable_end) in lagging.into_iter().zip(lagging_ends).zip(readable_ends) {
            self.open_transactions.set(index, (0..end).contains(&readable_end).then_some(readable_end), Instant::now());
        }
        Ok(())
    }

    /// Updates the partitions of the leaders that respond. The error names a leader that does not.
    async fn update_lag_by_leader(&mut self, indexes: &[usize]) -> connect_backend::Result<()> {
        let mut failure = None;

        for (address, indexes) in self.group_by_leader(indexes).await? {
            let Err(error) = self.update_lag(&indexes).await else { continue };

            let names: Vec<String> = self.ids(&indexes).iter().map(TopicPartition::to_string).collect();
            let names = summarize(&names).unwrap_or_default();
            failure.get_or_insert(match address {
                Some(address) if error.is_retriable() => format!(
                    "the leader of partition {names} at {address} does not respond; check the broker and its \
                     advertised.listeners: {error}"
                ),
                Some(address) => format!("the leader of partition {names} at {address} fails: {error}"),
                None => format!("partition {names} has no leader: {error}"),
            });
        }

        failure.map_or(Ok(()), |message| Err(BackendError::Retriable(message)))
    }

    /// Returns the indexes by the address of their partition's leader.
    async fn group_by_leader(
        &mut self,
        indexes: &[usize],
    ) -> connect_backend::Result<BTreeMap<Option<String>, Vec<usize>>> {
        let ids = &self.progress.ids;
        let topics: Vec<&[usize]> = indexes.chunk_by(|one, next| ids[*one].topic == ids[*next].topic).collect();

        let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for indexes in topics {
            let leaders = self.reader.partition_leaders(&ids[indexes[0]].topic, None, REQUEST_TIMEOUT).await?;
            let mut addresses: BTreeMap<_, _> = leaders.into_iter().map(|it| (it.partition, it.address)).collect();

            for &index in indexes {
                groups.entry(addresses.remove(&ids[index].partition).flatten()).or_default().push(index);
            }
        }

        Ok(groups)
    }
}
