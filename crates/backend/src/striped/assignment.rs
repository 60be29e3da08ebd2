//! Assigns partitions to lanes, in the order in which they first appear.

use std::collections::HashMap;

use crate::ProducerRecord;

/// How many consecutive new partitions go to one lane. With five requests in flight, one request for each of them takes
/// five round trips to a single broker. A task with no more partitions than this uses one lane.
pub(super) const PARTITIONS_PER_TURN: usize = 25;

/// The lane of each partition.
pub(super) struct Assignment {
    topics: HashMap<String, TopicLanes>,
    partition_count: usize,
    max_lanes: usize,
}

enum TopicLanes {
    ByPartition(HashMap<i32, usize>),
    /// The topic has had a record without a partition, which could be bound for any of its partitions.
    FirstLaneOnly,
}

impl Assignment {
    pub(super) fn new(max_lanes: usize) -> Assignment {
        Assignment { topics: HashMap::new(), partition_count: 0, max_lanes }
    }

    /// Returns the lane of a record, which is at most one higher than the highest lane returned before. Returns `None`
    /// if the record's topic has to move to the first lane while the other lanes are busy.
    pub(super) fn lane_of(&mut self, record: &ProducerRecord, are_other_lanes_idle: bool) -> Option<usize> {
        let topic = match self.topics.get_mut(&*record.topic) {
            Some(topic) => topic,
            None => self.topics.entry(record.topic.to_string()).or_insert(TopicLanes::ByPartition(HashMap::new())),
        };
        let TopicLanes::ByPartition(lanes) = topic else { return Some(0) };

        let Some(partition) = record.partition else {
            if !are_other_lanes_idle && lanes.values().any(|lane| *lane > 0) {
                return None;
            }

            *topic = TopicLanes::FirstLaneOnly;
            return Some(0);
        };

        let lane = lanes.entry(partition).or_insert_with(|| {
            let turn = self.partition_count / PARTITIONS_PER_TURN;
            self.partition_count += 1;

            turn % self.max_lanes
        });

        Some(*lane)
    }

    /// Stops using a lane that could not be opened, and all higher ones. Its partition moves to the first lane.
    pub(super) fn give_up_lane(&mut self, index: usize) {
        self.max_lanes = index;

        for topic in self.topics.values_mut() {
            if let TopicLanes::ByPartition(lanes) = topic {
                lanes.values_mut().filter(|lane| **lane == index).for_each(|lane| *lane = 0);
            }
        }
    }
}
