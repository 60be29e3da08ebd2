//! Runs one replay on this worker, from where its stored progress ends until it is finished or task 0 stops.

use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::instance::ReplayInstance;
use super::parent::ParentTask;
use super::{DLQ_TOPIC_SETTING, ReplayHost};
use crate::runtime::connector_logins::{GroupUser, queue_clients};
use crate::runtime::wall_clock::wall_clock_ms;
use connect_backend::{BackendError, TransientOffsets, with_group_fallbacks};
use connect_config::providers::hide_for;
use connect_pipeline::{Directive, Failure, Phase, Replay};
use connect_storage::replays::{self, ReplayCounts, ReplayOutcome, ReplayProgress, RequestedReplay, replay_group};
use connect_storage::sink_positions::{GroupClients, PositionError};

/// How often offsets are committed and the progress is stored, and how long to wait before a retry.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum time that the sink gets to flush its last records. `task.shutdown.graceful.timeout.ms` applies if it is
/// longer.
const FLUSH_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// How long after the deadline of task 0 the last progress may be stored. The task is abandoned a little later.
const STORE_GRACE: Duration = Duration::from_millis(300);

/// The maximum size of a stored failure.
const REASON_MAX_BYTES: usize = 8 << 10;

/// Why a replay no longer runs on this worker.
enum Ending {
    /// The sink has received all records. They may not be durable.
    Delivered,
    Cancelled,
    Failed(Failure),
    /// The replay continues wherever task 0 starts next.
    TaskStopped,
}

struct Session<'a> {
    host: &'a ReplayHost,
    group: String,
    clients: GroupClients,
    /// The progress as it was last stored.
    stored: ReplayProgress,
    /// The counts of earlier sessions.
    earlier: ReplayCounts,
    /// Whether this or an earlier session has moved the consumer group to the start of the replay.
    has_begun: bool,
}

/// Runs the replay, unless it has already ended.
pub(super) async fn run(host: &ReplayHost, request: RequestedReplay, parent: &mut ParentTask) {
    let id = request.id.clone();
    let stored = ReplayProgress { positions: request.starts.clone(), request, ..ReplayProgress::default() };
    let group = replay_group(&host.connector);
    let clients = match replay_clients(host) {
        Ok(clients) => clients,
        Err(error) => return tracing::error!(%error, "cannot create the Kafka clients of the replay"),
    };
    let mut session = Session { host, group, clients, stored, earlier: ReplayCounts::default(), has_begun: false };
    let (_turn, begun) = tokio::select! {
        biased;
        () = interrupted(host, &id, parent) => return,
        begun = async { (host.slot.turn.lock().await, session.begin().await) } => begun,
    };
    if session.stored.outcome.is_some() {
        return;
    }
    let replay = session.remaining_records();
    let ending = match begun {
        Ok(()) => session.deliver(&replay, parent).await,
        Err(failure) => Ending::Failed(failure),
    };
    tokio::select! {
        biased;
        () = parent.out_of_time(STORE_GRACE) => {}
        () = session.finish(&replay, ending) => {}
    }
}

/// Returns the clients for the queue and the replay's group. The group is optional, because the progress is stored in
/// the offset topic too, and ACLs that were written for Kafka Connect do not know it.
fn replay_clients(host: &ReplayHost) -> connect_api::Result<GroupClients> {
    let ReplayHost { deps, connector_props, .. } = host;
    let clients = queue_clients(&deps.backend, &deps.config, connector_props, GroupUser::Task)?;

    let offsets = with_group_fallbacks(clients.offsets, vec![Arc::new(TransientOffsets::default())]);
    Ok(GroupClients { backend: clients.backend, offsets })
}

/// Waits until task 0 stops or the request is withdrawn.
async fn interrupted(host: &ReplayHost, id: &str, parent: &mut ParentTask) {
    let mut changed = host.slot.changed.subscribe();
    while !parent.is_stopping() && is_requested(host, id) {
        tokio::select! {
            _ = changed.changed() => {}
            () = parent.changed() => {}
        }
    }
}

fn is_requested(host: &ReplayHost, id: &str) -> bool {
    host.request().is_some_and(|request| request.id == id)
}

impl Session<'_> {
    /// Loads the progress and moves the consumer group to it. Retries for as long as errors are temporary.
    async fn begin(&mut self) -> Result<(), Failure> {
        loop {
            match self.try_begin().await {
                Ok(None) => return Ok(()),
                Ok(Some(obstacle)) => return Err(Failure::from_message(Phase::Configure, obstacle)),
                Err(error) if error.is_retriable() => tracing::debug!(%error, "cannot start the replay yet"),
                Err(error) => {
                    let message = format!("cannot store the progress in the consumer group {}: {error}", self.group);
                    return Err(Failure::from_message(Phase::OffsetCommit, message));
                }
            }
            sleep(CHECKPOINT_INTERVAL).await;
        }
    }

    /// Returns the reason why the request no longer applies, if there is one.
    async fn try_begin(&mut self) -> Result<Option<String>, PositionError> {
        let latest = replays::progress(&*self.host.store, &self.host.connector).await?;
        if let Some(latest) = latest.filter(|latest| latest.request.id == self.stored.request.id) {
            (self.earlier, self.stored) = (latest.counts, latest);
            self.has_begun = true;
        }
        if self.stored.outcome.is_some() {
            return Ok(None);
        }
        if let Some(obstacle) = self.queue_change().await? {
            return Ok(Some(obstacle));
        }
        // The group may be ahead of the progress, whose counts would then miss the records in between.
        self.commit(&self.stored.request.qualify(&self.stored.positions)).await?;
        self.has_begun = true;
        self.store(self.stored.clone()).await?;
        let RequestedReplay { id, queue, records, .. } = &self.stored.request;
        tracing::info!(id, queue, records, written = self.earlier.written, "replaying dead letters");
        Ok(None)
    }

    /// Describes how the queue has changed since the request, if it has. The request's offsets would skip records of
    /// another topic, even of one with the same name.
    async fn queue_change(&self) -> Result<Option<String>, BackendError> {
        let RequestedReplay { queue, queue_id, .. } = &self.stored.request;
        if self.host.connector_props.get(DLQ_TOPIC_SETTING).map(|topic| topic.trim()) != Some(queue) {
            return Ok(Some(format!("{DLQ_TOPIC_SETTING} has changed since the replay was requested")));
        }
        let found = self.clients.backend.admin().find_topics(std::slice::from_ref(queue)).await?;
        // The id is 0 if the brokers do not have topic ids.
        let is_same = |id| id == 0 || *queue_id == replays::queue_id(id) || *queue_id == replays::queue_id(0);
        let is_deleted = !found.get(queue).is_some_and(|topic| is_same(topic.id));
        Ok(is_deleted.then(|| format!("the topic {queue} has been deleted since the replay was requested")))
    }

    fn remaining_records(&self) -> Arc<Replay> {
        let ReplayProgress { request, positions, .. } = &self.stored;
        let mut ends = request.qualify(&request.ends);
        ends.retain(|partition, end| positions.get(&partition.partition) < Some(end));
        let (queue, connector) = (request.queue.clone(), self.host.connector.clone());
        let replay = Replay::new(queue, connector, self.group.clone(), request.topic.clone(), ends);
        let spans = request.unreplayed.clone().filter(|_| request.skips_replayed);
        Arc::new(replay.since(request.since).within(spans).committing_to(self.clients.offsets.clone()))
    }

    /// Runs a task instance until the replay ends on this worker, and stops the instance.
    async fn deliver(&mut self, replay: &Arc<Replay>, parent: &mut ParentTask) -> Ending {
        if replay.ends().is_empty() {
            return Ending::Delivered;
        }
        let mut instance = match ReplayInstance::start(self.host, replay.clone(), parent.directive()) {
            Ok(instance) => instance,
            Err(failure) => return Ending::Failed(failure),
        };
        let ending = self.supervise(&mut instance, replay, parent).await;
        if matches!(ending, Ending::Failed(_)) {
            return ending;
        }
        let timeout = self.host.deps.config.task_shutdown_graceful_timeout.max(FLUSH_TIMEOUT_MIN);
        match (instance.stop(Instant::now() + timeout, parent).await, ending) {
            (Err(failure), Ending::Delivered) => Ending::Failed(failure),
            // The flush may have been cut short. The next session finds out what is left.
            (_, Ending::Delivered) if parent.is_stopping() => Ending::TaskStopped,
            (_, ending) => ending,
        }
    }

    async fn supervise(&mut self, instance: &mut ReplayInstance, replay: &Replay, parent: &mut ParentTask) -> Ending {
        let (host, id) = (self.host, self.stored.request.id.clone());
        let (mut changed, mut checkpoints) = (host.slot.changed.subscribe(), interval(CHECKPOINT_INTERVAL));
        checkpoints.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            match parent.directive() {
                _ if !is_requested(host, &id) => return Ending::Cancelled,
                Directive::Stop { .. } => return Ending::TaskStopped,
                directive => instance.follow(directive),
            }
            tokio::select! {
                result = instance.exited() => return result.map_or_else(Ending::Failed, |()| Ending::TaskStopped),
                () = replay.wait_until_put() => return Ending::Delivered,
                () = parent.changed() => continue,
                _ = changed.changed() => continue,
                _ = checkpoints.tick() => {}
            }
            let stall = match instance.check(&host.deps.config) {
                Ok(stall) => stall,
                Err(failure) => return Ending::Failed(failure),
            };
            // Brokers that do not respond must not delay a stop.
            tokio::select! {
                stored = self.checkpoint(replay, stall) => if let Err(error) = stored {
                    tracing::debug!(%error, "cannot store the progress of the replay");
                },
                () = parent.changed() => {}
            }
            instance.request_commit();
        }
    }

    async fn checkpoint(&mut self, replay: &Replay, stall: Option<String>) -> Result<(), PositionError> {
        let progress = ReplayProgress { reason: stall.map(|stall| self.mask(&stall)), ..self.committed(replay).await? };
        if progress == self.stored { Ok(()) } else { self.store(progress).await }
    }

    /// Returns the progress according to the consumer group.
    async fn committed(&self, replay: &Replay) -> Result<ReplayProgress, BackendError> {
        let mut committed = self.stored.request.qualify(&self.stored.positions);
        let partitions: Vec<_> = committed.keys().cloned().collect();
        let offsets = self.clients.offsets.committed(&self.group, &partitions).await?;
        committed.extend(partitions.into_iter().zip(offsets).filter_map(|(partition, it)| Some((partition, it?))));
        let new = replay.counts(&committed);
        let counts = ReplayCounts {
            written: self.earlier.written + new.written,
            rejected: self.earlier.rejected + new.rejected,
            duplicates: self.earlier.duplicates + new.duplicates,
        };
        let positions = committed.into_iter().map(|(partition, offset)| (partition.partition, offset)).collect();
        Ok(ReplayProgress { positions, counts, reason: None, ..self.stored.clone() })
    }

    /// Stores how the session ended. Retries until that succeeds or another replay is requested, because the replay
    /// otherwise appears to be running, or keeps outdated counts if it was cancelled.
    async fn finish(&mut self, replay: &Replay, ending: Ending) {
        while let Err(error) = self.try_finish(replay, &ending).await {
            let is_replaced = self.host.request().is_some_and(|request| request.id != self.stored.request.id);
            if !error.is_retriable() || is_replaced {
                return tracing::warn!(%error, "cannot store the result of the replay");
            }
            tracing::debug!(%error, "cannot store the result of the replay yet");
            sleep(CHECKPOINT_INTERVAL).await;
        }
        let ReplayProgress { request: RequestedReplay { id, .. }, counts, outcome, reason, .. } = &self.stored;
        let ReplayCounts { written, rejected, .. } = counts;
        match outcome {
            Some(ReplayOutcome::Failed) => tracing::error!(id, written, rejected, reason, "the replay failed"),
            Some(ReplayOutcome::Completed) => tracing::info!(id, written, rejected, "the replay is complete"),
            Some(ReplayOutcome::Cancelled) => tracing::info!(id, written, rejected, "the replay was cancelled"),
            None => tracing::info!(id, written, rejected, "the replay continues when task 0 runs again"),
        }
    }

    async fn try_finish(&mut self, replay: &Replay, ending: &Ending) -> Result<(), PositionError> {
        let mut progress = match self.committed(replay).await {
            Err(error) if !error.is_retriable() => self.stored.clone(),
            progress => progress?,
        };
        if !self.has_begun {
            // The records before the group's offsets would otherwise count as passed by this replay.
            progress.request.starts = progress.positions.clone();
        }
        let is_durable =
            replay.ends().iter().all(|(partition, end)| progress.positions.get(&partition.partition) >= Some(end));
        (progress.outcome, progress.reason) = match ending {
            Ending::Delivered if is_durable => {
                // The last offsets may hold no records, because of transactions or compaction.
                progress.positions = progress.request.ends.clone();
                self.commit(&progress.request.qualify(&progress.positions)).await?;
                (Some(ReplayOutcome::Completed), None)
            }
            Ending::Delivered => {
                let reason = "the sink received all records, but did not confirm that they were written";
                (Some(ReplayOutcome::Failed), Some(reason.to_owned()))
            }
            Ending::Failed(failure) => (Some(ReplayOutcome::Failed), Some(self.mask(&failure.trace()))),
            Ending::Cancelled => (Some(ReplayOutcome::Cancelled), None),
            Ending::TaskStopped => (None, None),
        };
        self.store(progress).await
    }

    async fn commit(&self, offsets: &Offsets) -> Result<(), BackendError> {
        self.require_lease()?;
        let offsets: Vec<_> = offsets.clone().into_iter().collect();
        self.clients.offsets.commit(&self.group, &offsets).await
    }

    async fn store(&mut self, progress: ReplayProgress) -> Result<(), PositionError> {
        self.require_lease()?;
        let progress = ReplayProgress { updated_ms: wall_clock_ms(), ..progress };
        replays::put_progress(&*self.host.store, &self.host.connector, &progress, WRITE_TIMEOUT).await?;
        self.stored = progress;
        Ok(())
    }

    /// Fails while another worker may be running the replay.
    fn require_lease(&self) -> Result<(), BackendError> {
        if self.host.lease.is_valid() { Ok(()) } else { Err(BackendError::Retriable("the worker has no lease".into())) }
    }

    /// Removes the connector's secrets from text that is about to be stored, and limits its size.
    fn mask(&self, text: &str) -> String {
        let config = &self.host.connector_props;
        let text = hide_for(&self.host.connector, text);
        let mut text = self.host.deps.registry().secret_rules(config).texts(config).mask(&text).into_owned();
        text.truncate(text.floor_char_boundary(REASON_MAX_BYTES));
        text
    }
}
