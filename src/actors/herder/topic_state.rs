//! Holds the contents of the internal topics, and the offsets up to which the control plane has processed them.
//! `statuses` may already include records that the control plane has not processed yet.

use std::sync::Arc;

use connect_cluster::Member;
use connect_storage::ClusterState;
use connect_storage::status_store::StatusState;

#[derive(Default)]
pub(super) struct TopicState {
    /// The state built from the records of the config topic.
    pub state: ClusterState,
    /// The members in `state`, in the form that the control plane needs for every record.
    pub members: Arc<[Member]>,
    /// The last status of each unit.
    pub statuses: StatusState,
    /// The offset after the last processed record of the config topic.
    pub config_position: i64,
    /// The offset after the last processed record of each status topic partition.
    pub status_positions: Vec<i64>,
}
