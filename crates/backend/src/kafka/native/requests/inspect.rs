//! Sends the admin requests that find out what the client may do, without doing it.

use std::ffi::{c_char, c_int};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_AclOperation_t as Acl;

use super::{
    Client, Code, ERROR_TEXT_BYTES, Op, Operation, PendingRequest, check, check_code, check_topic_result,
    copy_c_string, ffi, new_topic, take_error,
};
use crate::{NewTopic, Result, TopicRights};

impl Client {
    /// Returns the operations that the brokers authorize on a topic (KIP-430), or `None` if they report none.
    pub(in crate::kafka) async fn topic_rights(&self, name: &str, timeout: Duration) -> Result<Option<TopicRights>> {
        let what = format!("describing topic {name}");
        let names = [name];
        let described = self.request_topic_descriptions(&names, &what, timeout, |options| {
            // SAFETY: the options are valid during the call, and the caller owns the error that it returns.
            let error = unsafe {
                let error = rd::rd_kafka_AdminOptions_set_include_authorized_operations(options.ptr(), 1);
                take_error(error, Operation::Request, &what)
            };
            error.map_or(Ok(()), Err)
        });
        let described = described.await?;
        let Some(&topic) = described.descriptions().first() else { return Ok(None) };

        // SAFETY: the response is valid and owns all the data read here. The operations are read as integers, because
        // a newer broker may report some that the enum lacks.
        unsafe {
            let error = rd::rd_kafka_TopicDescription_error(topic);
            if !error.is_null() {
                let detail = copy_c_string(rd::rd_kafka_error_string(error));
                let unknown_topic = Code::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
                if !check_code(ffi::rd_kafka_error_code(error), unknown_topic, &what, &detail)? {
                    return Ok(None);
                }
            }
            let mut count = 0;
            let operations = rd::rd_kafka_TopicDescription_authorized_operations(topic, &mut count);
            // Describing the topic has just succeeded, so an empty list only means that the brokers do not fill it in.
            if operations.is_null() || count == 0 {
                return Ok(None);
            }
            let operations = std::slice::from_raw_parts(operations.cast::<c_int>(), count);
            let allows = |operation: Acl| operations.contains(&(operation as c_int));
            Ok(Some(TopicRights {
                read: allows(Acl::RD_KAFKA_ACL_OPERATION_READ),
                write: allows(Acl::RD_KAFKA_ACL_OPERATION_WRITE),
                alter_configs: allows(Acl::RD_KAFKA_ACL_OPERATION_ALTER_CONFIGS),
            }))
        }
    }

    /// Has the brokers validate the creation of a topic, without creating it.
    pub(in crate::kafka) async fn dry_run_create_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<()> {
        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_CREATETOPICS, format!("creating topic {}", topic.name));
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let native = new_topic(topic)?;
            let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];
            // SAFETY: all arguments are valid during the calls, and the buffer has the given length.
            unsafe {
                let code =
                    rd::rd_kafka_AdminOptions_set_validate_only(options.ptr(), 1, text.as_mut_ptr(), ERROR_TEXT_BYTES);
                check(code, Operation::Request, &what)?;
                rd::rd_kafka_CreateTopics(self.ptr(), &mut native.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_CreateTopics_result(response.ptr());
            let topics = rd::rd_kafka_CreateTopics_result_topics(result, &mut count);
            check_topic_result(topics, count, Code::RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS, &what).map(drop)
        }
    }
}
