//! Checks a task's partitions against the topics of both clusters, and gives the reader those that can be copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_api::{Result, TopicPartition};
use connect_backend::Isolation;
use tokio::time::Instant;

use super::{Copier, assignment_error};
use crate::background::summarize;
use crate::clients::in_cluster;
use crate::now_ms;
use crate::source::lookup::{Lookup, Presence};
use crate::source::monitor::{REQUEST_TIMEOUT, topic_names};
use crate::source::partition::{DataLoss, Doubt, Partition};
use crate::source::suspensions::Cause;

/// The minimum time between two repairs, in case an error persists.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// One offset for each partition's index, or why the request for them failed.
type Offsets = connect_backend::Result<BTreeMap<usize, i64>>;

/// The offsets that a repair has fetched, for the partitions that need them.
struct Bounds {
    source_starts: Offsets,
    source_ends: Offsets,
    remote_ends: Offsets,
}

/// What to do with a partition that exists.
enum Finding {
    Intact,
    Lost(DataLoss),
    /// It cannot be copied at the moment, for this reason.
    Blocked(String),
}

impl Copier {
    /// Nothing is changed before all requests have ended, so a repair that fails or is cancelled can be repeated.
    pub(super) async fn repair(&mut self) -> Result<()> {
        tokio::time::sleep_until(self.repair_not_before).await;
        let started_at = Instant::now();
        self.repair_not_before = started_at + REPAIR_INTERVAL;

        let source = Lookup::of(&*self.consumer.backend.admin(), &topic_names(&self.progress)).await;
        let source = source.map_err(in_cluster(&self.progress.policy.source_alias))?;
        let remote = self.target.look_up().await.or_else(|| self.remote_topics.clone());

        let mut readable = Vec::from_iter(0..self.partitions.len());
        readable.retain(|index| self.suspensions.may_read(*index, started_at));
        let bounds = self.fetch_bounds(&readable, &source, remote.as_ref()).await;

        let unassigned = readable.iter().map(|index| &self.partitions[*index]).filter(|it| !it.is_assigned);
        let remote_topics: BTreeSet<String> = unassigned.map(|partition| partition.remote_topic.to_string()).collect();
        self.target.load_rules(&Vec::from_iter(remote_topics), &self.gate).await;

        self.source_topics = source;
        self.remote_topics = remote;
        self.needs_repair = false;
        self.suspensions.end_round(started_at);
        self.remove_missing_partitions()?;

        let mut unassigned = Vec::new();
        for index in readable {
            if self.partitions[index].exists && self.repair_partition(index, &bounds)? {
                unassigned.push(index);
            }
        }

        if let Some(batches) = &self.batches {
            batches.update_topic_ids(&self.partitions);
        }
        self.assign(&unassigned)
    }

    async fn fetch_bounds(&mut self, indexes: &[usize], source: &Lookup, remote: Option<&Lookup>) -> Bounds {
        let mut out_of_range = (Vec::new(), Vec::new());
        let mut recreated = (Vec::new(), Vec::new());
        for &index in indexes {
            let partition = &self.partitions[index];
            let id = &partition.id;

            let is_found = matches!(source.presence(&id.topic, id.partition), Presence::Found(_));
            if is_found && partition.doubt == Some(Doubt::OutOfRange) {
                out_of_range.extend([(index, id.clone())]);
            }
            if matches!(remote_presence(remote, partition), Presence::Found(new) if partition.is_remote_recreated(new))
            {
                recreated.extend([(index, TopicPartition::new(&*partition.remote_topic, id.partition))]);
            }
        }

        let by_index = |indexes: &[usize], offsets: connect_backend::Result<Vec<i64>>| -> Offsets {
            Ok(indexes.iter().copied().zip(offsets?).collect())
        };
        let (indexes, ids) = out_of_range;
        // An open transaction must not make the log seem shorter than it is.
        let (starts, ends) = match self.consumer.backend.reader(&self.consumer.settings, Isolation::ReadUncommitted) {
            Ok(reader) => {
                let starts = reader.beginning_offsets(&ids, REQUEST_TIMEOUT);
                let ends = reader.end_offsets(&ids, REQUEST_TIMEOUT);
                (starts.await, ends.await)
            }
            Err(error) => (Err(error.clone()), Err(error)),
        };
        let remote_ends = self.target.end_offsets(&recreated.1).await;

        Bounds {
            source_starts: by_index(&indexes, starts),
            source_ends: by_index(&indexes, ends),
            remote_ends: by_index(&recreated.0, remote_ends),
        }
    }

    fn remove_missing_partitions(&mut self) -> Result<()> {
        let mut missing = Vec::new();

        for index in 0..self.partitions.len() {
            let id = self.partitions[index].id.clone();
            let exists = self.source_topics.presence(&id.topic, id.partition) != Presence::Missing;
            let has_existed = std::mem::replace(&mut self.partitions[index].exists, exists);
            if exists {
                continue;
            }

            missing.push(format!("partition {id} does not exist in cluster {}", self.progress.policy.source_alias));
            self.unassign(index)?;
            if !self.suspensions.is_final(index) {
                self.suspensions.end(index);
            }

            if has_existed {
                let mut progress = self.progress.lock();
                let unread_offsets = progress.unread(index);
                tracing::warn!(partition = %id, unread_offsets, "the source partition was deleted");
                progress.data_losses += 1;
                progress.set_end(index, None, now_ms());
            }
        }

        self.missing = summarize(&missing);
        Ok(())
    }

    /// Suspends a partition or corrects its position, if necessary. Returns whether the reader has to be given it.
    fn repair_partition(&mut self, index: usize, bounds: &Bounds) -> Result<bool> {
        let id = self.partitions[index].id.clone();

        self.abandon_if_remote_is_gone(index);

        let finding = self.examine(index, bounds);
        if self.is_busy(index) && self.needs_position(index, &finding) {
            // Another repair follows when the partition's last batches are stored.
            self.unassign(index)?;
            return Ok(false);
        }

        let suspension = match finding {
            Finding::Intact => None,
            Finding::Blocked(reason) => Some((Cause::Reading, reason)),
            Finding::Lost(loss) => self.accept_loss(index, loss)?.map(|reason| (Cause::DataLoss, reason)),
        };
        if let Some((cause, reason)) = suspension {
            self.unassign(index)?;
            self.suspensions.suspend(index, &id, cause, reason);
            return Ok(false);
        }

        if let Presence::Found(topic_id) = remote_presence(self.remote_topics.as_ref(), &self.partitions[index]) {
            if self.partitions[index].is_remote_recreated(topic_id) {
                tracing::warn!(partition = %id, "the remote topic was recreated; copying the partition from its start");
                self.unassign(index)?;
                self.progress.lock().set_position(index, None);
            }
            self.partitions[index].set_remote_topic_id(topic_id);
        }
        if let Presence::Found(topic_id) = self.source_topics.presence(&id.topic, id.partition) {
            self.partitions[index].set_topic_id(topic_id);
        }

        Ok(!self.partitions[index].is_assigned)
    }

    /// Keeps the batches that were read for one remote topic from becoming the first ones of its successor.
    fn abandon_if_remote_is_gone(&self, index: usize) {
        let partition = &self.partitions[index];
        let Some(batches) = self.batches.as_ref().filter(|_| partition.is_assigned) else { return };

        match remote_presence(self.remote_topics.as_ref(), partition) {
            Presence::Found(id) if partition.is_remote_recreated(id) => batches.abandon(index),
            Presence::Missing if partition.knows_remote_topic() => batches.abandon(index),
            _ => {}
        }
    }

    /// Returns whether a repair would use or change the position of a partition.
    fn needs_position(&self, index: usize, finding: &Finding) -> bool {
        let partition = &self.partitions[index];
        let remote = remote_presence(self.remote_topics.as_ref(), partition);

        match finding {
            Finding::Intact => {
                !partition.is_assigned || matches!(remote, Presence::Found(id) if partition.is_remote_recreated(id))
            }
            Finding::Lost(_) => true,
            Finding::Blocked(_) => false,
        }
    }

    fn examine(&self, index: usize, bounds: &Bounds) -> Finding {
        let (partition, policy) = (&self.partitions[index], &self.progress.policy);
        let (source, target, remote) = (&policy.source_alias, &policy.target_alias, &partition.remote_topic);

        let Presence::Found(topic_id) = self.source_topics.presence(&partition.id.topic, partition.id.partition) else {
            return Finding::Blocked(format!(
                "the login for cluster {source} is not authorized to see its topic; add an ACL that allows Read"
            ));
        };

        match remote_presence(self.remote_topics.as_ref(), partition) {
            Presence::Missing if partition.knows_remote_topic() => Finding::Blocked(format!(
                "topic {remote} was deleted in cluster {target}; the connector creates it again at its next topic \
                 refresh or restart"
            )),
            Presence::Found(remote_id) if remote_id == topic_id && topic_id != 0 && **remote == *partition.id.topic => {
                Finding::Blocked(format!(
                    "it would be copied into itself, because {source} and {target} are the same cluster; check where \
                     their bootstrap.servers lead"
                ))
            }
            // The old position no longer matters, because the copy starts over.
            Presence::Found(remote_id) if partition.is_remote_recreated(remote_id) => {
                match offset_of(&bounds.remote_ends, index) {
                    Ok(end) if end > 0 && self.stops_on_data_loss => Finding::Blocked(format!(
                        "topic {remote} was recreated in cluster {target} and is not empty; delete it to start over, \
                         or set behavior.on.data.loss=warn to append a new copy"
                    )),
                    Ok(_) => Finding::Intact,
                    Err(error) => Finding::Blocked(format!("cluster {target}: {error}")),
                }
            }
            _ => match find_loss(partition, topic_id, index, bounds) {
                Ok(loss) => loss.map_or(Finding::Intact, Finding::Lost),
                Err(error) => Finding::Blocked(format!("cluster {source}: {error}")),
            },
        }
    }

    /// Counts a loss, and continues after it if the user has accepted losses in advance. Otherwise returns the reason
    /// for the suspension.
    fn accept_loss(&mut self, index: usize, loss: DataLoss) -> Result<Option<String>> {
        let alias = &self.progress.policy.source_alias;
        self.progress.lock().data_losses += 1;

        if loss.is_fatal() && self.stops_on_data_loss {
            return Ok(Some(format!(
                "in cluster {alias}, it {loss}. To continue with the records that exist, set \
                 behavior.on.data.loss=warn, or stop the connector and change or delete the offset of the partition"
            )));
        }

        tracing::warn!("partition {} in cluster {alias} {loss}", self.partitions[index].id);
        self.unassign(index)?;
        self.partitions[index].accept(loss);
        self.progress.lock().set_position(index, loss.resume_at());
        Ok(None)
    }

    fn assign(&mut self, indexes: &[usize]) -> Result<()> {
        if indexes.is_empty() {
            return Ok(());
        }

        match &mut self.batches {
            Some(batches) => batches.add(indexes, &self.partitions, &self.gate),
            None => self.add_to_reader(indexes)?,
        }

        for &index in indexes {
            let partition = &mut self.partitions[index];
            partition.is_assigned = true;
            partition.doubt = None;

            self.gate.reopen(&partition.id);
            self.suspensions.begin_retry(index, self.progress.lock().stored(index));
        }

        Ok(())
    }

    fn add_to_reader(&mut self, indexes: &[usize]) -> Result<()> {
        let partitions = indexes.iter().map(|index| &self.partitions[*index]);
        let starts: Vec<_> = partitions.clone().map(|it| (it.id.clone(), it.start_offset())).collect();
        self.reader.add(&starts).map_err(assignment_error)?;

        for partition in partitions {
            if let Some(epoch) = partition.epoch_before_position() {
                self.reader.restore_leader_epoch(&partition.id, epoch);
            }
        }

        Ok(())
    }
}

/// Returns whether a partition's copy exists. If the remote topics are unknown, it counts as hidden.
pub(super) fn remote_presence(remote: Option<&Lookup>, partition: &Partition) -> Presence {
    remote.map_or(Presence::Hidden, |remote| remote.presence(&partition.remote_topic, partition.id.partition))
}

fn offset_of(offsets: &Offsets, index: usize) -> std::result::Result<i64, String> {
    let offsets = offsets.as_ref().map_err(ToString::to_string)?;

    offsets.get(&index).copied().ok_or_else(|| "the brokers did not report the partition's offsets".to_owned())
}

/// Returns what has happened to a position in the source topic with this ID.
fn find_loss(
    partition: &Partition,
    topic_id: u128,
    index: usize,
    bounds: &Bounds,
) -> std::result::Result<Option<DataLoss>, String> {
    Ok(match (partition.next, partition.doubt) {
        _ if partition.is_recreated(topic_id) => Some(DataLoss::Recreated),
        (Some(next), Some(Doubt::Truncated(from))) => Some(DataLoss::Truncated { next, from }),
        (Some(_), Some(Doubt::OutOfRange)) => {
            partition.loss_in_range(offset_of(&bounds.source_starts, index)?, offset_of(&bounds.source_ends, index)?)
        }
        _ => None,
    })
}
