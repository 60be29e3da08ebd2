//! Finds the topics to copy, and creates their remote topics and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Condition, HealthReporter, OffsetStorageReader, Result, TopicPartition, async_trait};
use connect_backend::{Backend, BackendError, NewTopic, TopicAdmin, TopicSettings};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use super::WORKER_TOPICS;
use super::cycles::Cycles;
use super::replicas;
use super::sync::{SettingsFilter, sync_topics};
use crate::background::{CONCURRENT_REQUESTS, Discovery, Work, summarize};
use crate::clients::{Cluster, in_cluster};
use crate::creation::{InternalTopic, WantedTopic, creation_problem};
use crate::filter::Filter;
use crate::offsets;
use crate::policy::ReplicationPolicy;
use crate::settings::Settings;

/// How often, and after what delay, the settings of a new remote topic are requested again. It takes a moment to reach
/// all brokers.
const NEW_TOPIC_RETRIES: (usize, Duration) = (10, Duration::from_millis(200));

/// Partition counts by topic.
pub type Topics = BTreeMap<String, i32>;

/// The two clusters of a source connector, and the rules for what is copied.
pub struct Replication {
    pub source: Arc<dyn TopicAdmin>,
    pub target: Arc<dyn TopicAdmin>,
    pub policy: ReplicationPolicy,
    pub settings_filter: SettingsFilter,
    /// Whether transformations may send the records to other topics than the remote ones.
    may_reroute: bool,
    /// `None` if each remote topic follows its source topic.
    replication_factor: Option<i16>,
    source_cluster: Arc<dyn Backend>,
    topic_filter: Filter,
    copies_heartbeats: bool,
    /// The internal topics of the worker that runs the connector.
    worker_topics: Vec<String>,
    cycles: Cycles,
}

/// Why a topic that the settings select is not copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Skip {
    /// Its copy would overwrite the worker's own state.
    WorkerTopic,
    /// Other flows would copy it back.
    Cycle,
}

impl Skip {
    fn condition(self, topics: &str) -> Condition {
        match self {
            Skip::WorkerTopic => Condition::info(format!(
                "topic {topics} is skipped, because this worker keeps its state under that name"
            )),
            Skip::Cycle => {
                let message = format!(
                    "topic {topics} is skipped, because other flows would copy it back without end; select it in only \
                     one direction, or use the default replication policy"
                );
                Condition::blocked(message).with_setting("topics")
            }
        }
    }
}

impl Replication {
    pub fn new(settings: &Settings) -> Result<Self> {
        let source_cluster = settings.clients().admin(Cluster::Source)?;

        Ok(Replication {
            source: source_cluster.admin(),
            source_cluster,
            target: settings.clients().admin(Cluster::Target)?.admin(),
            policy: settings.policy.clone(),
            settings_filter: SettingsFilter::new(settings)?,
            may_reroute: settings.has_transformations(),
            // The definition limits the range.
            replication_factor: settings.parsed.opt_int("replication.factor").map(|factor| factor as i16),
            topic_filter: settings.topic_filter()?,
            copies_heartbeats: settings.parsed.bool("heartbeats.replication.enabled"),
            worker_topics: settings.assigned(WORKER_TOPICS).into_iter().flatten().map(str::to_owned).collect(),
            cycles: Cycles::new(&settings.props)?,
        })
    }

    pub fn copies(&self, topic: &str) -> bool {
        self.selects(topic) && self.reason_to_skip(topic).is_none()
    }

    /// Returns whether a selected topic is skipped because other flows would copy it back.
    pub fn is_circular(&self, topic: &str) -> bool {
        self.reason_to_skip(topic) == Some(Skip::Cycle)
    }

    fn reason_to_skip(&self, topic: &str) -> Option<Skip> {
        let remote = self.policy.remote_topic(topic);
        if self.worker_topics.contains(&remote) {
            return Some(Skip::WorkerTopic);
        }

        (remote == topic && self.cycles.contains(topic)).then_some(Skip::Cycle)
    }

    fn selects(&self, topic: &str) -> bool {
        let is_selected =
            self.topic_filter.selects(topic) || self.copies_heartbeats && self.policy.is_heartbeats(topic);
        is_selected && !self.policy.is_internal(topic) && !self.policy.came_from_target(topic)
    }

    /// Returns the replication factor for the remote topic of each of these source topics.
    pub async fn replication_factors(&self, topics: &[String]) -> connect_backend::Result<BTreeMap<String, i16>> {
        let factors = match self.replication_factor {
            Some(factor) => vec![factor; topics.len()],
            None => replicas::for_remote_topics(&*self.source_cluster, &*self.target, topics).await?,
        };

        Ok(topics.iter().cloned().zip(factors).collect())
    }

    pub fn new_remote_topic(
        &self,
        topic: &str,
        partitions: i32,
        replication_factor: i16,
        settings: &TopicSettings,
    ) -> WantedTopic {
        let (name, config) = (self.policy.remote_topic(topic), self.settings_filter.for_new_topic(settings));
        let topic = NewTopic { name, partitions, replication_factor, config };

        WantedTopic { topic, has_fixed_replicas: self.replication_factor.is_some() }
    }

    /// Returns whether records can perhaps be written although their remote topic could not be created.
    pub async fn is_creation_optional(&self, remote: String, error: &BackendError) -> bool {
        // The topic may well exist if the admin client may not see it. The producer has a login of its own.
        let is_rejected = |error: &BackendError| matches!(error, BackendError::Rejected(_));

        self.may_reroute
            || is_rejected(error) && self.target.find_topics(&[remote]).await.is_err_and(|error| is_rejected(&error))
    }

    /// Returns the source topics to copy, and all topics of the target cluster.
    pub async fn list_topics(&self) -> Result<(Topics, Topics)> {
        let (mut source, target) = self.list_selected_topics().await?;
        source.retain(|topic, _| self.reason_to_skip(topic).is_none());

        Ok((source, target))
    }

    /// Like [`Replication::list_topics`], but includes the topics that are skipped.
    pub async fn list_selected_topics(&self) -> Result<(Topics, Topics)> {
        let list = async |admin: &dyn TopicAdmin| {
            // This request fails sooner than the next, and says why the brokers are unreachable.
            admin.cluster_id().await?;
            admin.list_topics().await
        };
        let mut source = list(&*self.source).await.map_err(in_cluster(&self.policy.source_alias))?;
        source.retain(|topic, _| self.selects(topic));
        Ok((source, list(&*self.target).await.map_err(in_cluster(&self.policy.target_alias))?))
    }

    /// Returns the source topics that this connector also writes to, because both clusters are the same. Copying one
    /// would never end. Topic IDs are compared because separate clusters that were set up from the same template can
    /// have the same cluster ID.
    pub async fn own_copies(&self, source: &Topics, target: &Topics) -> Result<Vec<String>> {
        let policy = &self.policy;
        let remote_topics = source.keys().map(|topic| policy.remote_topic(topic));
        let mut names: Vec<String> =
            remote_topics.filter(|name| source.contains_key(name) && target.contains_key(name)).collect();
        if names.is_empty() || self.may_reroute {
            return Ok(Vec::new());
        }
        let source = self.source.find_topics(&names).await.map_err(in_cluster(&policy.source_alias))?;
        let target = self.target.find_topics(&names).await.map_err(in_cluster(&policy.target_alias))?;
        names.retain(|name| source.get(name).is_some_and(|topic| topic.id != 0 && target.get(name) == Some(topic)));
        Ok(names)
    }
}

/// Returns the offset syncs topic, unless the connector writes no offset syncs.
pub fn offset_syncs_topic(settings: &Settings) -> Result<Option<InternalTopic>> {
    let (cluster, name) = settings.offset_syncs_topic();
    let topic = || InternalTopic::new(settings, cluster, name, "offset-syncs.topic.replication.factor");

    settings.parsed.bool("emit.offset-syncs.enabled").then(topic).transpose()
}

pub struct TopicDiscovery {
    replication: Replication,
    offset_syncs: Option<InternalTopic>,
    stored_offsets: Arc<dyn OffsetStorageReader>,
    /// The source topics at the last discovery, if there was one.
    known: Option<Topics>,
    /// The source topics whose remote topics were created, but may still have the target's shorter retention.
    unfinished: BTreeSet<String>,
    syncs_settings: bool,
    health: HealthReporter,
}

/// The state of a remote topic.
enum Prepared {
    Created,
    Ready,
    /// Only so many partitions can be copied, for this reason.
    Partly(i32, String),
}

impl TopicDiscovery {
    pub fn new(settings: &Settings, stored_offsets: Arc<dyn OffsetStorageReader>) -> Result<Self> {
        Ok(TopicDiscovery {
            replication: Replication::new(settings)?,
            offset_syncs: offset_syncs_topic(settings)?,
            stored_offsets,
            known: None,
            unfinished: BTreeSet::new(),
            syncs_settings: settings.interval("sync.topic.configs").is_some(),
            health: HealthReporter::default(),
        })
    }

    /// Sets where the skipped topics are reported.
    pub fn with_health(self, health: HealthReporter) -> Self {
        TopicDiscovery { health, ..self }
    }

    /// Removes the topics that must not be copied, and reports them.
    fn skip_topics(&self, topics: &mut Topics) {
        for skip in [Skip::WorkerTopic, Skip::Cycle] {
            let is_skipped = |topic: &&String| self.replication.reason_to_skip(topic) == Some(skip);
            let skipped: Vec<String> = topics.keys().filter(is_skipped).cloned().collect();

            let key = format!("skipped: {skip:?}");
            match summarize(&skipped) {
                Some(summary) => self.health.set(&key, skip.condition(&summary)),
                None => self.health.clear(&key),
            }

            for topic in &skipped {
                topics.remove(topic);
            }
        }
    }

    /// Returns the topics that have disappeared since the last discovery. For the first one, those are the missing
    /// topics that have both a remote topic and a stored offset.
    pub(super) async fn deleted_topics(&self, source: &Topics, target: &Topics) -> Result<Vec<String>> {
        if let Some(known) = &self.known {
            return Ok(known.keys().filter(|topic| !source.contains_key(*topic)).cloned().collect());
        }
        let (policy, mut ids) = (&self.replication.policy, Vec::new());
        for (remote, partitions) in target {
            let topic = policy.source_topic(remote);
            if let Some(topic) = topic.filter(|topic| self.replication.copies(topic) && !source.contains_key(*topic)) {
                ids.extend((0..*partitions).map(|partition| TopicPartition::new(topic, partition)));
            }
        }
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let keys: Vec<_> = ids.iter().map(|id| offsets::source_partition(&policy.source_alias, id)).collect();
        let copied = ids.iter().zip(self.stored_offsets.offsets(&keys).await?).filter(|(_, offset)| offset.is_some());
        let mut topics: Vec<String> = copied.map(|(id, _)| id.topic.to_string()).collect();
        topics.dedup();
        Ok(topics)
    }

    async fn create(
        &self,
        topic: &str,
        partitions: i32,
        replication_factor: i16,
        settings: Option<connect_backend::Result<TopicSettings>>,
    ) -> Prepared {
        let policy = &self.replication.policy;
        let remote = match settings {
            Some(Ok(settings)) => self.replication.new_remote_topic(topic, partitions, replication_factor, &settings),
            // With default settings, the copy of a compacted topic would lose records to retention.
            Some(Err(error)) => return Prepared::Partly(0, in_cluster(&policy.source_alias)(error).to_string()),
            None => {
                return Prepared::Partly(0, format!("cluster {} did not describe topic {topic}", policy.source_alias));
            }
        };
        let is_dry_run = false;
        let name = remote.topic.name.clone();
        let Err(error) = remote.create(&*self.replication.target, is_dry_run).await else {
            tracing::info!(topic = name, partitions, "created a remote topic");
            return Prepared::Created;
        };
        let is_optional = self.replication.is_creation_optional(name, &error).await;
        let problem = creation_problem(&policy.target_alias, error, "replication.factor");
        if is_optional {
            tracing::warn!(topic, problem, "cannot create the remote topic; assuming that the records can be written");
            return Prepared::Ready;
        }
        Prepared::Partly(0, problem)
    }

    async fn grow(&self, topic: &str, partitions: i32, existing: i32) -> Prepared {
        let Replication { target, policy, .. } = &self.replication;
        let name = policy.remote_topic(topic);
        if existing >= partitions {
            return Prepared::Ready;
        }
        match target.add_partitions(&name, partitions).await {
            Ok(()) => {
                tracing::info!(topic = name, partitions, "added partitions to a remote topic");
                Prepared::Ready
            }
            Err(error) => Prepared::Partly(existing, in_cluster(&policy.target_alias)(error).to_string()),
        }
    }

    /// Updates the settings of the unfinished remote topics, and of those of `appeared`, before they get copies. The
    /// target's defaults show only once a topic exists. Returns the problem if the unfinished ones have to wait.
    async fn finish_remote_topics(&mut self, appeared: Vec<String>) -> Option<String> {
        // The job that syncs the settings reports the errors.
        _ = sync_topics(&self.replication, &appeared).await;

        let topics = Vec::from_iter(self.unfinished.iter().cloned());
        let (mut retries, delay) = NEW_TOPIC_RETRIES;
        while let Err(error) = sync_topics(&self.replication, &topics).await {
            if !error.is_retriable() {
                tracing::warn!(%error, "cannot update the settings of a new remote topic");
                break;
            }
            if retries == 0 {
                return Some(error.to_string());
            }

            retries -= 1;
            tokio::time::sleep(delay).await;
        }

        self.unfinished.clear();
        None
    }
}

#[async_trait]
impl Discovery for TopicDiscovery {
    /// Skips the partitions that are missing in the target cluster, because one of them would block its task.
    async fn discover(&mut self) -> Result<Work> {
        let (mut source, target) = self.replication.list_selected_topics().await?;
        let has_match = source.keys().any(|topic| !self.replication.policy.is_heartbeats(topic));
        self.skip_topics(&mut source);

        for topic in self.deleted_topics(&source, &target).await? {
            tracing::warn!(topic, "the source topic was deleted or is no longer visible; its remote topic is kept");
        }
        let known = self.known.replace(source.clone()).unwrap_or_default();
        let policy = &self.replication.policy;
        let mut work = Work::default();
        if !has_match {
            let alias = &policy.source_alias;
            work.missing_input = Some(format!("no topic in cluster {alias} matches the setting topics"));
        }
        for topic in self.replication.own_copies(&source, &target).await? {
            if policy.remote_topic(&topic) == topic {
                work.problems
                    .push(format!("topic {topic} would be copied into itself; check both clusters' bootstrap.servers"));
            } else {
                tracing::info!(topic, "skipping a topic that this connector writes to");
            }
            source.remove(&topic);
        }
        if let Some(offset_syncs) = &self.offset_syncs {
            work.problems.extend(offset_syncs.ensure().await);
        }
        let existing = |topic: &str| target.get(&policy.remote_topic(topic)).copied();
        let new_topics: Vec<String> = source.keys().filter(|topic| existing(topic).is_none()).cloned().collect();
        let mut settings = match new_topics.is_empty() {
            true => BTreeMap::new(),
            false => {
                self.replication.source.topic_settings(&new_topics).await.map_err(in_cluster(&policy.source_alias))?
            }
        };
        let factors = self.replication.replication_factors(&new_topics).await;
        let factors = factors.map_err(in_cluster(&policy.source_alias))?;
        let has_appeared = |topic: &&String| !known.contains_key(*topic) && existing(topic).is_some();
        let appeared = source.keys().filter(|topic| self.syncs_settings && has_appeared(topic)).cloned().collect();

        let mut requests: Vec<BoxFuture<'_, Prepared>> = Vec::new();
        for (topic, &partitions) in &source {
            requests.push(match existing(topic) {
                Some(existing) => self.grow(topic, partitions, existing).boxed(),
                None => self.create(topic, partitions, factors[topic], settings.remove(topic)).boxed(),
            });
        }
        let prepared: Vec<Prepared> = stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await;

        let created = source.keys().zip(&prepared).filter(|(_, prepared)| matches!(prepared, Prepared::Created));
        self.unfinished.extend(created.map(|(topic, _)| topic.clone()));
        self.unfinished.retain(|topic| source.contains_key(topic));
        work.problems.extend(self.finish_remote_topics(appeared).await);

        for ((topic, &count), prepared) in source.iter().zip(prepared) {
            let partitions = match prepared {
                _ if self.unfinished.contains(topic) => 0,
                Prepared::Created | Prepared::Ready => count,
                Prepared::Partly(partitions, problem) => {
                    work.problems.push(problem);
                    partitions
                }
            };
            work.items.extend((0..partitions).map(|partition| format!("{topic}-{partition}")));
        }
        Ok(work)
    }
}
