//! Runs the searches of all partitions, within limits on time and memory.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use connect_api::TopicPartition;
use connect_backend::{Backend, BackendError, Isolation};
use connect_config::ClientKind;
use tokio::time::Instant;

use super::locator::Locator;
use super::logs::{Log, Logs, fetch_logs};
use super::outcome::{CopyProgress, Point, Translation, Unknown};
use super::scan::ReadFailure;
use super::scanner::{Scanner, Scans};
use crate::clients::{ClientProps, Cluster, in_cluster};
use crate::formats::{CheckpointDetails, SyncRecord, TopicIds};
use crate::policy::ReplicationPolicy;
use crate::settings::Settings;

/// The limits on concurrent searches. Together, their scans take at most 48 MiB.
const SEARCHES_MAX: usize = 128;
const LARGE_SEARCHES_MAX: usize = 8;
/// How long finished searches wait for the others before they are evaluated.
const SLICE: Duration = Duration::from_millis(500);
/// The time until a partition that the login may not read is tried again. Brokers log every denial.
const DENIAL_RETRY_DELAY: Duration = Duration::from_secs(300);

pub struct Engine {
    policy: ReplicationPolicy,
    source: Arc<dyn Backend>,
    target: Arc<dyn Backend>,
    /// The source is read as the source task reads it, so that both see the same records.
    committed_scanner: Scanner,
    uncommitted_scanner: Scanner,
    target_scanner: Scanner,
    /// The isolation level to assume if the offset syncs do not tell it.
    reads_committed: bool,
    /// Whether the settings are those of the source connector. An offset sync may be older than its isolation level.
    pub has_source_settings: bool,
    /// By source partition, as are the following.
    locators: HashMap<TopicPartition, Locator>,
    /// The partitions that may need a search.
    busy: BTreeSet<TopicPartition>,
    denied_until: HashMap<TopicPartition, Instant>,
}

/// For each partition, why it has no translations, if that is so.
type Obstacles = HashMap<TopicPartition, Unknown>;

impl Engine {
    pub fn new(settings: &Settings) -> connect_api::Result<Engine> {
        let isolation = ClientProps::new(&settings.props, Cluster::Source, ClientKind::Consumer).isolation();

        Ok(Engine {
            policy: settings.policy.clone(),
            source: settings.clients().admin(Cluster::Source)?,
            target: settings.clients().admin(Cluster::Target)?,
            committed_scanner: Scanner::new(settings, Cluster::Source, Isolation::ReadCommitted)?,
            uncommitted_scanner: Scanner::new(settings, Cluster::Source, Isolation::ReadUncommitted)?,
            target_scanner: Scanner::new(settings, Cluster::Target, Isolation::ReadCommitted)?,
            reads_committed: isolation == Isolation::ReadCommitted,
            has_source_settings: false,
            locators: HashMap::new(),
            busy: BTreeSet::new(),
            denied_until: HashMap::new(),
        })
    }

    /// Adds a record of the offset syncs topic.
    pub fn add_sync(&mut self, key: &[u8], value: &[u8], details: &[u8]) {
        let Some((id, record)) = SyncRecord::decode(key, value, details) else {
            return tracing::warn!("skipping a malformed record in the offset syncs topic");
        };

        self.locators.entry(id).or_default().history.add(record);
    }

    /// Forgets the offset syncs, because their topic is read again.
    pub fn clear_syncs(&mut self) {
        self.locators.values_mut().for_each(|locator| locator.history.reset());
    }

    /// Learns from a stored checkpoint of this remote partition.
    pub fn remember(&mut self, remote: &TopicPartition, details: &CheckpointDetails) {
        if let Some(topic) = self.policy.source_topic(&remote.topic).filter(|_| details.foreign.is_some()) {
            self.locators.entry(TopicPartition::new(topic, remote.partition)).or_default().remember(details);
        }
    }

    pub fn remote_partition(&self, id: &TopicPartition) -> TopicPartition {
        remote_partition(&self.policy, id)
    }

    /// Returns what a checkpoint should preserve about a partition that has just been translated.
    pub fn details(&self, id: &TopicPartition) -> CheckpointDetails {
        self.locators.get(id).map(Locator::details).unwrap_or_default()
    }

    /// See [`Locator::is_copied_elsewhere`].
    pub fn is_copied_elsewhere(&self, id: &TopicPartition) -> bool {
        self.locators.get(id).is_some_and(Locator::is_copied_elsewhere)
    }

    /// See [`Locator::admits`].
    pub fn admits(&self, id: &TopicPartition, previous: Point, ids: TopicIds, offset: i64) -> bool {
        self.locators.get(id).is_some_and(|locator| locator.admits(previous, ids, offset))
    }

    /// Translates offsets of source partitions, and reads records for at most `budget`. Cancel safe.
    pub async fn translate(&mut self, offsets: &[(TopicPartition, i64)], budget: Duration) -> Vec<Translation> {
        let obstacles = self.prepare(offsets, budget).await;

        let translate = |(id, offset): &(TopicPartition, i64)| {
            let locator = self.locator(id, &obstacles)?;

            match locator.translate(*offset) {
                Translation::NotCopied { .. } if locator.has_wrong_syncs() => Err(self.wrong_syncs(id)),
                translation => Ok(translation),
            }
        };
        offsets.iter().map(|offset| translate(offset).unwrap_or_else(Translation::Unknown)).collect()
    }

    /// Returns how far source partitions are copied, and reads records for at most `budget`.
    pub async fn progress(&mut self, ids: &[TopicPartition], budget: Duration) -> Vec<Result<CopyProgress, Unknown>> {
        let ends: Vec<_> = ids.iter().map(|id| (id.clone(), i64::MAX)).collect();
        let obstacles = self.prepare(&ends, budget).await;

        let progress = |id: &TopicPartition| {
            let locator = self.locator(id, &obstacles)?;

            match locator.progress() {
                progress if progress.uncopied > 0 && locator.has_wrong_syncs() => Err(self.wrong_syncs(id)),
                progress => Ok(progress),
            }
        };
        ids.iter().map(progress).collect()
    }

    fn locator(&self, id: &TopicPartition, obstacles: &Obstacles) -> Result<&Locator, Unknown> {
        match obstacles.get(id) {
            Some(obstacle) => Err(obstacle.clone()),
            None => self.locators.get(id).ok_or(Unknown::NotMirrored),
        }
    }

    fn wrong_syncs(&self, id: &TopicPartition) -> Unknown {
        Unknown::WrongSyncs(self.remote_partition(id).to_string())
    }

    /// Brings the locators up to date, and runs the searches for these offsets.
    async fn prepare(&mut self, offsets: &[(TopicPartition, i64)], budget: Duration) -> Obstacles {
        let ids: BTreeSet<_> = offsets.iter().map(|(id, _)| id.clone()).collect();
        if ids.is_empty() {
            return Obstacles::new();
        }

        let obstacles = self.refresh(&ids).await;
        for (id, offset) in offsets.iter().filter(|(id, _)| !obstacles.contains_key(id)) {
            self.locators.entry(id.clone()).or_default().request(*offset);
            self.busy.insert(id.clone());
        }

        self.search(budget, |busy| !busy.is_disjoint(&ids)).await;
        obstacles
    }

    /// Fetches the logs of these partitions and of the busy ones. Offset syncs may have passed the ends of older ones.
    async fn refresh(&mut self, ids: &BTreeSet<TopicPartition>) -> Obstacles {
        let ids: Vec<_> = ids.union(&self.busy).cloned().collect();
        let remote_ids: Vec<_> = ids.iter().map(|id| self.remote_partition(id)).collect();
        let mut remote_logs = fetch_logs(&*self.target, &remote_ids).await;
        let mut source_logs = fetch_logs(&*self.source, &ids).await;

        let mut obstacles = Obstacles::new();
        for (id, remote_id) in ids.iter().zip(&remote_ids) {
            if let Err(obstacle) = self.update(id, source_logs.remove(id), remote_logs.remove(remote_id)) {
                self.busy.remove(id);
                obstacles.insert(id.clone(), obstacle);
            }
        }

        obstacles
    }

    fn update(
        &mut self,
        id: &TopicPartition,
        source: Option<Result<Log, BackendError>>,
        remote: Option<Result<Log, BackendError>>,
    ) -> Result<(), Unknown> {
        let remote_id = self.remote_partition(id);
        let has_syncs = self.locators.get(id).is_some_and(|locator| !locator.history.anchors().is_empty());
        let describe = |alias: &str, error| in_cluster(alias)(error).to_string();

        let source = source.ok_or(Unknown::NotMirrored)?;
        let mut denial = None;
        let remote = match remote {
            Some(Ok(remote)) => remote,
            None | Some(Err(BackendError::Rejected(_))) if !has_syncs => return Err(Unknown::NotMirrored),
            None => return Err(Unknown::NoRemotePartition(remote_id.to_string())),
            Some(Err(error @ BackendError::Rejected(_))) => {
                denial = Some(ReadFailure { message: describe(&self.policy.target_alias, error), is_denied: true });
                Log::UNBOUNDED
            }
            Some(Err(error)) => return Err(Unknown::Unavailable(describe(&self.policy.target_alias, error))),
        };
        let source = source.map_err(|error| Unknown::Unavailable(describe(&self.policy.source_alias, error)))?;

        // Both clusters are the same one, and the topic keeps its name.
        if *id == remote_id && source.topic_id == remote.topic_id && source.topic_id != 0 && !has_syncs {
            return Err(Unknown::NotMirrored);
        }

        let locator = self.locators.entry(id.clone()).or_default();
        if self.denied_until.get(id).is_none_or(|until| *until <= Instant::now()) {
            self.denied_until.remove(id);
            locator.failure = None;
        }
        locator.failure = denial.or(locator.failure.take());
        locator.update(Logs { source, remote });

        Ok(())
    }

    /// Returns whether a search has outlasted the call that started it.
    pub fn is_searching(&self) -> bool {
        !self.busy.is_empty()
    }

    /// Continues such searches, so that a later call finds their results. Cancel safe.
    pub async fn continue_searching(&mut self, budget: Duration) {
        self.refresh(&BTreeSet::new()).await;
        self.search(budget, |busy| !busy.is_empty()).await;
    }

    async fn search(&mut self, budget: Duration, is_needed: impl Fn(&BTreeSet<TopicPartition>) -> bool) {
        let deadline = Instant::now() + budget;

        loop {
            self.advance();

            let is_over = !is_needed(&self.busy) || Instant::now() >= deadline;
            if is_over && self.is_searching() {
                return;
            }

            // Without searches, this only releases the partitions of abandoned ones.
            self.read(deadline.min(Instant::now() + SLICE)).await;
            if is_over {
                return;
            }
        }
    }

    /// Evaluates the searches that are done, and starts as many as the limits allow.
    fn advance(&mut self) {
        let mut running = 0;
        let mut large = 0;
        for id in &self.busy {
            if let Some(search) = self.locators.get_mut(id).and_then(Locator::search) {
                running += 1;
                large += usize::from(search.is_large);
            }
        }

        self.busy.retain(|id| {
            let Some(locator) = self.locators.get_mut(id) else { return false };

            loop {
                locator.finish_search();
                match locator.search() {
                    Some(search) if search.is_done() => continue,
                    Some(_) => return true,
                    None => {}
                }

                if locator.failure.as_ref().is_some_and(|failure| failure.is_denied) {
                    self.denied_until.entry(id.clone()).or_insert_with(|| Instant::now() + DENIAL_RETRY_DELAY);
                }

                let Some(search) = locator.plan() else { return false };
                if !search.is_done() {
                    if running >= SEARCHES_MAX || search.is_large && large >= LARGE_SEARCHES_MAX {
                        return true;
                    }
                    running += 1;
                    large += usize::from(search.is_large);
                }
                locator.begin(search);
            }
        });
    }

    async fn read(&mut self, deadline: Instant) {
        let [mut committed, mut uncommitted, mut target]: [Scans; 3] = Default::default();
        for (id, locator) in self.locators.iter_mut().filter(|(id, _)| self.busy.contains(*id)) {
            // A tail that has only aborted records would otherwise wait for copies that the task never makes.
            let reads_committed = self.has_source_settings && self.reads_committed
                || locator.history.details.map_or(self.reads_committed, |it| it.reads_committed);
            let Some(search) = locator.search() else { continue };

            let source = if reads_committed { &mut committed } else { &mut uncommitted };
            source.insert(id.clone(), &mut search.source);
            target.insert(remote_partition(&self.policy, id), &mut search.target);
        }

        tokio::join!(
            self.committed_scanner.read(committed, deadline),
            self.uncommitted_scanner.read(uncommitted, deadline),
            self.target_scanner.read(target, deadline),
        );
    }
}

fn remote_partition(policy: &ReplicationPolicy, id: &TopicPartition) -> TopicPartition {
    TopicPartition::new(policy.remote_topic(&id.topic), id.partition)
}
