//! Asks a chosen broker for the leaders of a topic's partitions.

use std::time::Duration;

use rdkafka::bindings as rd;

use super::{Client, Operation, copy_c_string, error_from_code, ffi, pointer_slice};
use crate::{PartitionLeader, Result};

impl Client {
    /// Returns the leader of each partition according to `broker`, or to any broker if that is `None`. The response
    /// also updates the client's metadata cache.
    ///
    /// `rd_kafka_metadata` cannot do this job. It prefers the broker that was last sent a request, so it keeps asking a
    /// leader that has gone silent.
    pub(in crate::kafka) async fn partition_leaders(
        &self,
        name: &str,
        broker: Option<i32>,
        timeout: Duration,
    ) -> Result<Vec<PartitionLeader>> {
        let what = format!("looking up the leaders of topic {name}");
        let names = [name];
        let described = self.request_topic_descriptions(&names, &what, timeout, |options| {
            broker.map_or(Ok(()), |id| options.set_broker(id))
        });
        let described = described.await?;
        let Some(&topic) = described.descriptions().first() else { return Ok(Vec::new()) };

        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let error = rd::rd_kafka_TopicDescription_error(topic);
            if !error.is_null() {
                let detail = copy_c_string(rd::rd_kafka_error_string(error));
                return Err(error_from_code(ffi::rd_kafka_error_code(error), Operation::Request, &what, &detail));
            }

            let mut count = 0;
            let partitions = rd::rd_kafka_TopicDescription_partitions(topic, &mut count).cast_const();
            Ok(pointer_slice(partitions, count).iter().map(|partition| read_partition(*partition)).collect())
        }
    }
}

/// # Safety
/// `partition` must belong to a response that is still alive.
unsafe fn read_partition(partition: *const rd::rd_kafka_TopicPartitionInfo_t) -> PartitionLeader {
    // SAFETY: the partition is valid and owns its nodes.
    unsafe {
        let id = |node: *const rd::rd_kafka_Node_t| (!node.is_null()).then(|| rd::rd_kafka_Node_id(node));

        let address = |node: *const rd::rd_kafka_Node_t| {
            let host = (!node.is_null()).then(|| rd::rd_kafka_Node_host(node)).filter(|host| !host.is_null())?;
            Some(format!("{}:{}", copy_c_string(host), rd::rd_kafka_Node_port(node)))
        };

        let leader = rd::rd_kafka_TopicPartitionInfo_leader(partition);
        let mut count = 0;
        let replicas = rd::rd_kafka_TopicPartitionInfo_replicas(partition, &mut count).cast_const();
        PartitionLeader {
            partition: rd::rd_kafka_TopicPartitionInfo_partition(partition),
            leader: id(leader).filter(|id| *id >= 0),
            address: address(leader),
            replicas: pointer_slice(replicas, count).iter().filter_map(|node| id(*node)).collect(),
        }
    }
}
