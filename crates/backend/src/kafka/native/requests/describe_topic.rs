//! Sends a DescribeTopics request.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::bindings as rd;

use super::{Client, Op, Options, Owned, PendingRequest, Response, c_string, pointer_slice};
use crate::Result;

/// The topic to describe when only the brokers or the cluster ID are needed. It need not exist or be accessible.
///
/// `rd_kafka_DescribeCluster` must not be used instead. A broker that is starting can list no brokers, and librdkafka
/// 2.16.0 aborts the process if the response to an admin request has neither brokers nor topics.
pub(super) const PLACEHOLDER_TOPIC: &str = "__consumer_offsets";

/// The response to a DescribeTopics request.
pub(super) struct DescribedTopics(Response);

impl DescribedTopics {
    /// Returns the topics' descriptions, which are valid for as long as `self` is.
    pub(super) fn descriptions(&self) -> &[*const rd::rd_kafka_TopicDescription_t] {
        // SAFETY: the response is valid and owns the list.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DescribeTopics_result(self.0.ptr());
            let topics = rd::rd_kafka_DescribeTopics_result_topics(result, &mut count).cast_const();

            pointer_slice(topics, count)
        }
    }
}

impl Client {
    /// Describes one or more distinct topics. `what` names the request in errors, and `configure` sets its options.
    pub(super) async fn request_topic_descriptions(
        &self,
        names: &[&str],
        what: &str,
        timeout: Duration,
        configure: impl FnOnce(&Options) -> Result<()>,
    ) -> Result<DescribedTopics> {
        self.start_describing_topics(names, what, timeout, configure)?.response().await.map(DescribedTopics)
    }

    /// Like [`Client::request_topic_descriptions`], without waiting for the response.
    pub(super) fn start_describing_topics(
        &self,
        names: &[&str],
        what: &str,
        timeout: Duration,
        configure: impl FnOnce(&Options) -> Result<()>,
    ) -> Result<PendingRequest> {
        let op = Op::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;

        PendingRequest::start(self, op, what.to_owned(), timeout, |options, queue| {
            let names: Vec<CString> =
                names.iter().map(|name| c_string("the topic name", name)).collect::<Result<_>>()?;
            let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
            configure(options)?;

            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let topics = rd::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
                let topics = Owned::new(topics, rd::rd_kafka_TopicCollection_destroy)?;
                rd::rd_kafka_DescribeTopics(self.ptr(), topics.ptr(), options.ptr(), queue);
            }
            Ok(())
        })
    }
}
