//! Restores sink offsets that have expired from their consumer groups. connect-node keeps backups of these offsets in
//! the offset topic, but Java workers rely on the groups alone.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use connect_api::sink::Offsets;

use super::pluralize;
use crate::runtime::sink_groups::consumer_group;
use connect_backend::Backend;
use connect_config::WorkerConfig;
use connect_storage::ClusterState;
use connect_storage::offset_store::TopicOffsetStore;
use connect_storage::records::non_null_settings;
use connect_storage::sink_positions::SinkOffsets;

/// Commits the backed-up offsets that the connectors' consumer groups no longer have.
pub(super) async fn restore_expired_offsets(
    backend: &dyn Backend,
    config: &WorkerConfig,
    store: &TopicOffsetStore,
    state: &ClusterState,
    report: &mut impl FnMut(String),
) -> Result<()> {
    let mut expired = BTreeMap::<String, Offsets>::new();
    for (connector, entry) in state.connectors() {
        let group = consumer_group(config, connector, &non_null_settings(&entry.config));
        let sink = SinkOffsets { backend, store, connector, group: &group };
        let sink_offsets = sink.expired().await;
        let sink_offsets = sink_offsets.with_context(|| format!("cannot read the offsets of connector {connector}"))?;
        merge_lowest(expired.entry(group).or_default(), sink_offsets);
    }
    expired.retain(|_, offsets| !offsets.is_empty());
    for (group, offsets) in expired {
        let offsets: Vec<_> = offsets.into_iter().collect();
        let committed = backend.committed_offsets().commit(&group, &offsets).await;
        committed.with_context(|| format!("cannot restore the expired offsets of group {group}"))?;
        report(format!(
            "group {group} had lost the committed offsets of its sink: restored {}",
            pluralize(offsets.len(), "offset")
        ));
    }
    Ok(())
}

/// Merges the offsets of another sink in the same group. The lower offset wins, so that no record is skipped.
fn merge_lowest(known: &mut Offsets, others: Offsets) {
    for (partition, offset) in others {
        known.entry(partition).and_modify(|known| *known = offset.min(*known)).or_insert(offset);
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TopicPartition;

    use super::*;

    #[test]
    fn sinks_sharing_a_group_resume_at_lower_offset() {
        let offsets = |list: [i64; 2]| -> Offsets {
            (0..).zip(list).map(|(partition, offset)| (TopicPartition::new("t", partition), offset)).collect()
        };
        let mut known = Offsets::new();
        merge_lowest(&mut known, offsets([5, 7]));
        merge_lowest(&mut known, offsets([6, 3]));
        assert_eq!(known, offsets([5, 3]));
    }
}
