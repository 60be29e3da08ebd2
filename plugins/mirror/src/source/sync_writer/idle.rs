//! Keeps the offset syncs topic current for partitions that have become idle.

use std::sync::Arc;

use connect_api::{OffsetStorageReader, Result, TopicPartition};
use connect_backend::Backend;

use crate::background::Job;
use crate::formats::SyncRecord;
use crate::link::CHECK_INTERVAL;
use crate::offsets::{resume_position, source_partition};
use crate::source::progress::SharedProgress;
use crate::translation::fetch_logs;

/// What has become of a partition's [position](crate::formats::SyncKind::Position).
#[derive(Clone, Copy, Default)]
struct Position {
    /// The position at the last check.
    seen: Option<SyncRecord>,
    is_queued: bool,
}

pub fn start(progress: Arc<SharedProgress>, target: Arc<dyn Backend>, offsets: Arc<dyn OffsetStorageReader>) -> Job {
    Job::spawn(async move {
        note_remote_ends(&progress, &*target).await;

        let mut positions = vec![Position::default(); progress.ids.len()];
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            progress.lock().queue_pending_syncs();

            if let Err(error) = queue_positions(&progress, &*offsets, &mut positions).await {
                tracing::debug!(%error, "cannot read the stored offsets");
            }
        }
    })
}

/// A partition whose end is unknown is only checked for gaps from its first copy on.
async fn note_remote_ends(progress: &SharedProgress, target: &dyn Backend) {
    let remote = |id: &TopicPartition| TopicPartition::new(progress.policy.remote_topic(&id.topic), id.partition);
    let remote_ids: Vec<_> = progress.ids.iter().map(remote).collect();
    let logs = fetch_logs(target, &remote_ids).await;

    let mut progress = progress.lock();
    for (index, id) in remote_ids.iter().enumerate() {
        if let Some(Ok(log)) = logs.get(id) {
            progress.set_remote_end(index, log.end);
        }
    }
}

/// Queues the positions that have not changed since the last check. The worker does not report the records that a
/// transformation drops, so only the stored offset shows that none is still on its way.
async fn queue_positions(
    progress: &SharedProgress,
    offsets: &dyn OffsetStorageReader,
    positions: &mut [Position],
) -> Result<()> {
    let mut idle = Vec::new();
    for (index, position) in positions.iter_mut().enumerate() {
        let current = progress.lock().position(index);

        if current != position.seen {
            *position = Position { seen: current, is_queued: false };
        } else if let Some(record) = current.filter(|_| !position.is_queued) {
            idle.push((index, record));
        }
    }
    if idle.is_empty() {
        return Ok(());
    }

    let alias = &progress.policy.source_alias;
    let keys: Vec<_> = idle.iter().map(|(index, _)| source_partition(alias, &progress.ids[*index])).collect();
    let stored = offsets.offsets(&keys).await?;

    let mut progress = progress.lock();
    for ((index, record), stored) in idle.into_iter().zip(stored) {
        let is_stored = stored.and_then(|offset| resume_position(&offset).0) == Some(record.sync.upstream);

        if is_stored && progress.position(index) == Some(record) {
            progress.syncs.push_back((index, record));
            positions[index].is_queued = true;
        }
    }

    Ok(())
}
