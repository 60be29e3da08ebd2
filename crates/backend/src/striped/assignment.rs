//! Assigns partitions to lanes, in the order in which they first appear.

use std::collections::HashMap;

use crate::ProducerRecord;

/// How many consecutive new partitions go to one lane. A producer sends one request to each of them in five round
/// trips. A task with no more partitions than this uses a single producer.
pub(super) const PARTITIONS_PER_TURN: usize = 25;

/// The lane of each partition.
pub(super) struct Assignment {
    /// The lanes by topic and partition.
    lanes: HashMap<String, HashMap<i32, usize>>,
    partition_count: usize,
    max_lanes: usize,
    is_first_lane_only: bool,
}

impl Assignment {
    pub(super) fn new(max_lanes: usize) -> Assignment {
        Assignment { lanes: HashMap::new(), partition_count: 0, max_lanes, is_first_lane_only: false }
    }

    /// Returns the lane of a record. It is at most one higher than the highest lane returned before.
    ///
    /// A record without a partition could be bound for any of them, so only the first lane is used from then on.
    pub(super) fn lane_of(&mut self, record: &ProducerRecord) -> usize {
        let Some(partition) = record.partition.filter(|_| !self.is_first_lane_only) else {
            self.use_first_lane_only();
            return 0;
        };

        if let Some(lane) = self.lanes.get(&*record.topic).and_then(|lanes| lanes.get(&partition)) {
            return *lane;
        }

        let lane = self.partition_count / PARTITIONS_PER_TURN % self.max_lanes;
        self.lanes.entry(record.topic.to_string()).or_default().insert(partition, lane);
        self.partition_count += 1;

        lane
    }

    /// Moves all partitions to the first lane, permanently.
    pub(super) fn use_first_lane_only(&mut self) {
        self.is_first_lane_only = true;
    }

    pub(super) fn is_first_lane_only(&self) -> bool {
        self.is_first_lane_only
    }
}
