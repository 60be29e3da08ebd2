//! Commits translated offsets for the groups that are not active in the target cluster.

use std::collections::BTreeMap;

use connect_api::TopicPartition;
use connect_backend::{Backend, OffsetAndMetadata, Result};

use super::history::Translation;

/// What a task knows about one group in one remote partition.
#[derive(Debug)]
pub struct GroupPartition {
    /// The last checkpoint.
    pub translation: Translation,
    pub metadata: String,
    /// Whether this run of the task has written the checkpoint, instead of only reading it from the topic.
    pub is_current: bool,
    /// The offset that MirrorMaker has last committed in the target cluster, as far as this task knows.
    pub synced: Option<i64>,
}

/// The state of one group, by remote partition.
pub type Group = BTreeMap<TopicPartition, GroupPartition>;

impl GroupPartition {
    /// Returns whether the checkpoint should replace the offset in the target cluster. An offset moves back only if it
    /// is MirrorMaker's own: the group has then rewound in the source cluster, and would skip records after a failover.
    fn replaces(&self, committed: Option<i64>) -> bool {
        let downstream = Some(self.translation.downstream);
        self.is_current && (committed < downstream || committed > downstream && committed == self.synced)
    }
}

pub async fn sync(target: &dyn Backend, name: &str, group: &mut Group) -> Result<()> {
    let offsets = target.committed_offsets();
    let committed: BTreeMap<_, _> = offsets.all(name).await?.into_iter().collect();
    let changed = group.iter().filter(|(id, state)| state.replaces(committed.get(*id).copied()));
    let changes: Vec<_> = changed
        .map(|(id, state)| (id.clone(), OffsetAndMetadata::new(state.translation.downstream, &*state.metadata)))
        .collect();
    // The brokers reject the commit while the group has members, so it cannot interfere with a consumer.
    if let Err(error) = offsets.commit_with_metadata(name, &changes).await {
        let is_active = target.admin().describe_group(name).await?.is_some_and(|group| group.members > 0);
        return if is_active { Ok(()) } else { Err(error) };
    }
    for (id, offset) in changes {
        group.entry(id).and_modify(|state| state.synced = Some(offset.offset));
    }
    Ok(())
}
