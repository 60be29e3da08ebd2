//! Sends the admin requests with which a cluster's topics and groups are reproduced in another cluster.

use std::collections::BTreeMap;
use std::ffi::{c_char, c_int};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_ConfigSource_t as Source;
use rdkafka::bindings::rd_kafka_consumer_group_state_t as GroupState;

use super::{
    Client, Code, ERROR_TEXT_BYTES, Op, Operation, Owned, PendingRequest, c_string, check_code, check_topic_result,
    copy_c_string, error_from_code, ffi, pointer_slice,
};
use crate::{BackendError, Result, SettingSource, TopicSetting, TopicSettings};

impl Client {
    /// Returns the settings of these topics, whose names must be distinct.
    pub(in crate::kafka) async fn settings_with_sources(
        &self,
        names: &[String],
        timeout: Duration,
    ) -> Result<BTreeMap<String, Result<TopicSettings>>> {
        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS, "reading topic settings".to_owned());
        let pending = PendingRequest::start(self, op, what, timeout, |options, queue| {
            let resource = |name: &String| {
                let name = c_string("the topic name", name)?;
                let kind = rd::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
                // SAFETY: the name is valid and is copied.
                let resource = unsafe { rd::rd_kafka_ConfigResource_new(kind, name.as_ptr()) };
                Owned::new(resource, rd::rd_kafka_ConfigResource_destroy)
            };
            let resources = names.iter().map(resource).collect::<Result<Vec<_>>>()?;
            let mut pointers: Vec<_> = resources.iter().map(Owned::ptr).collect();
            // SAFETY: all arguments are valid during the call, which copies the resources.
            unsafe {
                rd::rd_kafka_DescribeConfigs(self.ptr(), pointers.as_mut_ptr(), pointers.len(), options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DescribeConfigs_result(response.ptr());
            let resources = rd::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
            let settings = pointer_slice(resources.cast_const(), count).iter().map(|resource| {
                let name = copy_c_string(rd::rd_kafka_ConfigResource_name(*resource));
                let settings = read_settings(&name, *resource);
                (name, settings)
            });
            Ok(settings.collect())
        }
    }

    /// Increases a topic's partition count to `total`.
    pub(in crate::kafka) async fn add_partitions(&self, name: &str, total: i32, timeout: Duration) -> Result<()> {
        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_CREATEPARTITIONS, format!("adding partitions to topic {name}"));
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let (name, total) = (c_string("the topic name", name)?, usize::try_from(total).unwrap_or(0));
            let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];
            // SAFETY: all arguments are valid during the calls, and the buffer has the given length.
            unsafe {
                let request = rd::rd_kafka_NewPartitions_new(name.as_ptr(), total, text.as_mut_ptr(), ERROR_TEXT_BYTES);
                let request = Owned::new(request, rd::rd_kafka_NewPartitions_destroy)?;
                rd::rd_kafka_CreatePartitions(self.ptr(), &mut request.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_CreatePartitions_result(response.ptr());
            let topics = rd::rd_kafka_CreatePartitions_result_topics(result, &mut count);
            check_topic_result(topics, count, Code::RD_KAFKA_RESP_ERR_NO_ERROR, &what).map(drop)
        }
    }

    /// Returns the consumer groups of all brokers. Fails if one of them does not respond, because its groups would seem
    /// to have been deleted.
    pub(in crate::kafka) async fn list_consumer_groups(
        &self,
        timeout: Duration,
    ) -> Result<BTreeMap<String, Option<bool>>> {
        let timeout = self.await_all_brokers(timeout).await;

        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS, "listing consumer groups");
        let pending = PendingRequest::start(self, op, what.into(), timeout, |options, queue| {
            // SAFETY: the client, options and queue are valid during the call.
            unsafe { rd::rd_kafka_ListConsumerGroups(self.ptr(), options.ptr(), queue) };
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_ListConsumerGroups_result(response.ptr());
            let errors = rd::rd_kafka_ListConsumerGroups_result_errors(result, &mut count);
            for error in pointer_slice(errors.cast_const(), count) {
                let detail = copy_c_string(rd::rd_kafka_error_string(*error));
                check_code(ffi::rd_kafka_error_code(*error), Code::RD_KAFKA_RESP_ERR_NO_ERROR, what, &detail)?;
            }
            let groups = rd::rd_kafka_ListConsumerGroups_result_valid(result, &mut count);
            let groups = pointer_slice(groups.cast_const(), count).iter();
            Ok(groups.map(|group| read_group(*group)).collect())
        }
    }
}

/// Returns the name of a listed group, and whether it has members. That is unknown before Kafka 2.6, and in the states
/// that librdkafka has no name for.
///
/// # Safety
/// `group` must be valid.
unsafe fn read_group(group: *const rd::rd_kafka_ConsumerGroupListing_t) -> (String, Option<bool>) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let has_members = match rd::rd_kafka_ConsumerGroupListing_state(group) {
            GroupState::RD_KAFKA_CONSUMER_GROUP_STATE_UNKNOWN => None,
            GroupState::RD_KAFKA_CONSUMER_GROUP_STATE_EMPTY | GroupState::RD_KAFKA_CONSUMER_GROUP_STATE_DEAD => {
                Some(false)
            }
            _ => Some(true),
        };

        (copy_c_string(rd::rd_kafka_ConsumerGroupListing_group_id(group)), has_members)
    }
}

/// Returns the settings of a described topic, except for those that are read-only or sensitive.
///
/// # Safety
/// `resource` must be valid.
unsafe fn read_settings(topic: &str, resource: *const rd::rd_kafka_ConfigResource_t) -> Result<TopicSettings> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let code = ffi::rd_kafka_ConfigResource_error(resource);
        if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            let detail = copy_c_string(rd::rd_kafka_ConfigResource_error_string(resource));
            let what = format!("reading the settings of topic {topic}");
            if code == Code::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED {
                let remedy = "the principal needs an ACL that allows DescribeConfigs on the topic";
                return Err(BackendError::Rejected(format!("{what}: Topic authorization failed; {remedy}")));
            }

            // `Operation::Consume` classifies an unknown topic as missing instead of as a permanent error.
            return Err(error_from_code(code, Operation::Consume, &what, &detail));
        }
        let (mut count, mut settings) = (0, TopicSettings::new());
        let entries = rd::rd_kafka_ConfigResource_configs(resource, &mut count);
        for &entry in pointer_slice(entries.cast_const(), count) {
            let value = rd::rd_kafka_ConfigEntry_value(entry);
            if value.is_null()
                || rd::rd_kafka_ConfigEntry_is_read_only(entry) == 1
                || rd::rd_kafka_ConfigEntry_is_sensitive(entry) == 1
            {
                continue;
            }
            let is = |source: Source| ffi::rd_kafka_ConfigEntry_source(entry) == source as c_int;
            let source = if is(Source::RD_KAFKA_CONFIG_SOURCE_DEFAULT_CONFIG) {
                SettingSource::Default
            } else if is(Source::RD_KAFKA_CONFIG_SOURCE_STATIC_BROKER_CONFIG) {
                SettingSource::StaticBroker
            } else if is(Source::RD_KAFKA_CONFIG_SOURCE_DYNAMIC_BROKER_CONFIG)
                || is(Source::RD_KAFKA_CONFIG_SOURCE_DYNAMIC_DEFAULT_BROKER_CONFIG)
            {
                SettingSource::DynamicBroker
            } else {
                SettingSource::Topic
            };
            let name = copy_c_string(rd::rd_kafka_ConfigEntry_name(entry));
            settings.insert(name, TopicSetting { value: copy_c_string(value), source });
        }
        Ok(settings)
    }
}
