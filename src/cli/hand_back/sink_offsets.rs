//! Restores sink offsets that have expired from their consumer groups. connect-node keeps backups of these offsets in
//! the offset topic, but Java workers rely on the groups alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use connect_api::Props;
use connect_api::sink::Offsets;

use super::pluralize;
use crate::runtime::connector_logins::{GroupUser, group_clients, selects_group_clients};
use crate::runtime::limits;
use crate::runtime::sink_groups::consumer_group;
use connect_backend::Backend;
use connect_config::{ClientKind, WorkerConfig};
use connect_storage::ClusterState;
use connect_storage::offset_store::TopicOffsetStore;
use connect_storage::records::non_null_settings;
use connect_storage::sink_positions::{GroupClients, SinkOffsets};

/// Commits the backed-up offsets that the connectors' consumer groups no longer have.
pub(super) async fn restore_expired_offsets(
    backend: &Arc<dyn Backend>,
    config: &WorkerConfig,
    store: &TopicOffsetStore,
    state: &ClusterState,
    report: &mut impl FnMut(String),
) -> Result<()> {
    let mut expired = BTreeMap::<(String, Option<String>), (GroupClients, Offsets)>::new();
    for (connector, entry) in state.connectors() {
        let settings = non_null_settings(&entry.config);
        let group = consumer_group(config, connector, &settings);
        let brokers = config.client_props_of(ClientKind::Consumer, &settings).remove("bootstrap.servers");
        let clients = sink_clients(backend, config, connector, settings).await;
        let clients = clients.unwrap_or_else(|| GroupClients::of(backend));
        let sink = SinkOffsets { clients: clients.clone(), store, connector, group: &group };
        let sink_offsets = sink.expired().await;
        let sink_offsets = sink_offsets.with_context(|| format!("cannot read the offsets of connector {connector}"))?;
        if !sink_offsets.is_empty() {
            let (_, known) = expired.entry((group, brokers)).or_insert_with(|| (clients, Offsets::new()));
            merge_lowest(known, sink_offsets);
        }
    }
    for ((group, _), (clients, offsets)) in expired {
        let offsets: Vec<_> = offsets.into_iter().collect();
        let committed = clients.offsets.commit(&group, &offsets).await;
        committed.with_context(|| format!("cannot restore the expired offsets of group {group}"))?;
        report(format!(
            "group {group} had lost the committed offsets of its sink: restored {}",
            pluralize(offsets.len(), "offset")
        ));
    }
    Ok(())
}

/// Returns the clients of a sink, unless its credentials are available only on the workers.
async fn sink_clients(
    backend: &Arc<dyn Backend>,
    config: &WorkerConfig,
    name: &str,
    settings: Props,
) -> Option<GroupClients> {
    let settings = limits::resolve_part(config, name, settings, selects_group_clients).await.ok()?;

    group_clients(backend, config, &settings, GroupUser::Request).ok()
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
