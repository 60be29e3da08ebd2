//! Sends admin requests through librdkafka. Each request gets its own response queue, so that the response can be
//! awaited without blocking a thread.

mod acls;
mod catalog;
mod describe_topic;
mod failover;
mod inspect;
mod leaders;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString, c_char};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::time::Duration;

use connect_api::TopicPartition;
use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_admin_op_t as Op;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;
use tokio::sync::Notify;

use self::describe_topic::PLACEHOLDER_TOPIC;
use super::client::{Client, Queue};
use super::cluster_guard::cluster_id_blocking;
use super::codes::Operation;
use super::errors::{check, error_from_code, take_error};
use super::ffi::{self, AnyCode};
use super::partitions::{PartitionList, elements, metadata};
use super::text::{ERROR_TEXT_BYTES, buffer_to_string, c_string, copy_c_string, milliseconds};
use crate::{BackendError, FoundTopic, GroupDescription, NewTopic, OffsetAndMetadata, Result};

/// How long to keep waiting after a request's timeout. librdkafka normally reports the timeout itself before then.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);

/// The timeout given to librdkafka for coordinator requests. It is the maximum that librdkafka accepts, because it must
/// never expire. The caller gives up earlier, and the client is then replaced.
///
/// If the timeout expires while no coordinator is reachable, librdkafka (at least up to 2.16.0, issue 3663) frees the
/// request. It still completes the request when the coordinator returns, and the process aborts on a failed assertion.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(3600);

/// The options of an admin request.
struct Options(NonNull<rd::rd_kafka_AdminOptions_t>);

impl Options {
    fn new(client: &Client, op: Op, timeout: Duration) -> Result<Options> {
        // SAFETY: the client is valid, and the call only allocates.
        let options = NonNull::new(unsafe { rd::rd_kafka_AdminOptions_new(client.ptr(), op) })
            .ok_or_else(|| BackendError::Retriable("out of memory while allocating a request".into()))?;
        let options = Options(options);
        let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];
        // librdkafka accepts at most one hour.
        let wait = milliseconds(timeout).clamp(1, 3_600_000);
        // SAFETY: the options are valid, and the buffer has the given length.
        let code = unsafe {
            rd::rd_kafka_AdminOptions_set_request_timeout(options.0.as_ptr(), wait, text.as_mut_ptr(), ERROR_TEXT_BYTES)
        };
        check(code, Operation::Request, "setting the request timeout")?;
        Ok(options)
    }

    /// Sends the request to this broker instead of the controller.
    fn set_broker(&self, id: i32) -> Result<()> {
        let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];

        // SAFETY: the options are valid, and the buffer has the given length.
        let code = unsafe { rd::rd_kafka_AdminOptions_set_broker(self.ptr(), id, text.as_mut_ptr(), ERROR_TEXT_BYTES) };
        check(code, Operation::Request, "choosing the broker for a request")
    }

    fn ptr(&self) -> *mut rd::rd_kafka_AdminOptions_t {
        self.0.as_ptr()
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: we own the options. Requests copy them.
        unsafe { rd::rd_kafka_AdminOptions_destroy(self.ptr()) }
    }
}

/// The event that holds the response to a request.
struct Response(NonNull<rd::rd_kafka_event_t>);

// SAFETY: an event belongs to the caller that polled it.
unsafe impl Send for Response {}

impl Drop for Response {
    fn drop(&mut self) {
        // SAFETY: we own the event.
        unsafe { rd::rd_kafka_event_destroy(self.0.as_ptr()) }
    }
}

impl Response {
    fn ptr(&self) -> *mut rd::rd_kafka_event_t {
        self.0.as_ptr()
    }

    /// Checks the request-level error. Returns `true` on success and `false` for `ignored_code`.
    fn check(&self, ignored_code: Code, what: &str) -> Result<bool> {
        // SAFETY: the event and its error string are valid.
        let (code, text) = unsafe {
            (ffi::rd_kafka_event_error(self.ptr()), copy_c_string(rd::rd_kafka_event_error_string(self.ptr())))
        };
        check_code(code, ignored_code, what, &text)
    }
}

/// A request that has been submitted to the client.
struct PendingRequest {
    queue: Queue,
    what: String,
    timeout: Duration,
    /// The client, while a coordinator request has no response yet. Dropping the `PendingRequest` does not stop the
    /// client from sending the request later, so the drop marks the client as stuck, which gets it replaced.
    awaiting_client: Option<Client>,
    /// Whether the request changes offsets, and so must not be sent once its caller has given up.
    is_write: bool,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if let Some(client) = &self.awaiting_client {
            client.set_stuck();
            if self.is_write {
                client.forbid_connections();
            }
        }
    }
}

impl PendingRequest {
    /// Runs `call`, which must submit a request whose response goes to the given queue. `what` names the request in
    /// errors.
    fn start(
        client: &Client,
        op: Op,
        what: String,
        timeout: Duration,
        call: impl FnOnce(&Options, *mut rd::rd_kafka_queue_t) -> Result<()>,
    ) -> Result<PendingRequest> {
        client.drain_main_queue();
        let queue = client.new_queue()?;
        let options = Options::new(client, op, timeout)?;
        call(&options, queue.ptr())?;
        Ok(PendingRequest { queue, what, timeout: timeout + RESPONSE_GRACE, awaiting_client: None, is_write: false })
    }

    /// Like [`PendingRequest::start`], but for requests to a group coordinator.
    fn start_at_coordinator(
        client: &Client,
        op: Op,
        what: String,
        timeout: Duration,
        call: impl FnOnce(&Options, *mut rd::rd_kafka_queue_t) -> Result<()>,
    ) -> Result<PendingRequest> {
        let mut pending = PendingRequest::start(client, op, what, COORDINATOR_TIMEOUT, call)?;
        pending.timeout = timeout;
        pending.awaiting_client = Some(client.clone());
        pending.is_write = matches!(
            op,
            Op::RD_KAFKA_ADMIN_OP_ALTERCONSUMERGROUPOFFSETS | Op::RD_KAFKA_ADMIN_OP_DELETECONSUMERGROUPOFFSETS
        );
        Ok(pending)
    }

    async fn response(self) -> Result<Response> {
        let what = self.what.clone();
        let response = self.response_ignoring(Code::RD_KAFKA_RESP_ERR_NO_ERROR).await?;
        response.ok_or_else(|| BackendError::Retriable(format!("{what}: no response")))
    }

    /// Waits for the response. Returns `None` if the request failed with `ignored_code`.
    async fn response_ignoring(mut self, ignored_code: Code) -> Result<Option<Response>> {
        let notify = Arc::<Notify>::default();
        self.queue.enable_wake(&notify);
        let wait = async {
            loop {
                // SAFETY: the queue is valid, and we own the event.
                if let Some(event) = NonNull::new(unsafe { rd::rd_kafka_queue_poll(self.queue.ptr(), 0) }) {
                    return Response(event);
                }
                notify.notified().await;
            }
        };

        let client = self.queue.client();
        let response = tokio::select! {
            biased;
            response = client.while_refreshing(wait) => Ok(response),
            () = tokio::time::sleep(self.timeout) => Err("timed out waiting for a response"),
            () = client.coordinator_lost(), if self.awaiting_client.is_some() => Err("a broker has left the cluster"),
        };
        let response = response.map_err(|cause| BackendError::Retriable(format!("{}: {cause}", self.what)))?;

        if let Some(client) = self.awaiting_client.take() {
            // SAFETY: the event is valid.
            client.mark_stuck_if_coordinator_moved(unsafe { ffi::rd_kafka_event_error(response.ptr()) });
        }
        Ok(response.check(ignored_code, &self.what)?.then_some(response))
    }
}

/// Owns a pointer allocated by C and frees it on drop.
struct Owned<T>(NonNull<T>, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    fn new(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Result<Owned<T>> {
        let pointer = NonNull::new(pointer)
            .ok_or_else(|| BackendError::Rejected("the Kafka client rejected the request".into()))?;
        Ok(Owned(pointer, free))
    }

    fn ptr(&self) -> *mut T {
        self.0.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: the stored function is the matching destructor, and we own the pointer.
        unsafe { (self.1)(self.0.as_ptr()) }
    }
}

/// Returns a C array of pointers as a slice.
///
/// # Safety
/// `array` must point to `count` pointers that are valid for `'a`.
unsafe fn pointer_slice<'a, T>(array: *const *const T, count: usize) -> &'a [*const T] {
    if array.is_null() || count == 0 {
        return &[];
    }
    // SAFETY: guaranteed by the caller.
    unsafe { std::slice::from_raw_parts(array, count) }
}

/// Returns `true` on success, `false` for `ignored_code`, and an error otherwise.
fn check_code(code: AnyCode, ignored_code: Code, what: &str, detail: &str) -> Result<bool> {
    if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Ok(true);
    }
    if code == ignored_code { Ok(false) } else { Err(error_from_code(code, Operation::Request, what, detail)) }
}

impl Client {
    /// Fetches the group's committed offsets for these partitions, or for all partitions if `None`. Each partition has
    /// its own result. With `must_be_stable`, an offset that an open transaction is about to change is an error.
    pub(in crate::kafka) async fn list_group_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        must_be_stable: bool,
        timeout: Duration,
    ) -> Result<Vec<(TopicPartition, Result<OffsetAndMetadata>)>> {
        let what = format!("reading the offsets of group {group}");
        let op = Op::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS;
        let pending = PendingRequest::start_at_coordinator(self, op, what.clone(), timeout, |options, queue| {
            let name = c_string("the group name", group)?;
            let list =
                partitions.map(|partitions| PartitionList::new(partitions.iter().map(|it| (it, 0)))).transpose()?;
            let list = list.as_ref().map_or(ptr::null_mut(), PartitionList::ptr);
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let error = rd::rd_kafka_AdminOptions_set_require_stable_offsets(options.ptr(), must_be_stable.into());
                if let Some(error) = take_error(error, Operation::Request, "requesting stable offsets") {
                    return Err(error);
                }
                let request = rd::rd_kafka_ListConsumerGroupOffsets_new(name.as_ptr(), list);
                let request = Owned::new(request, rd::rd_kafka_ListConsumerGroupOffsets_destroy)?;
                rd::rd_kafka_ListConsumerGroupOffsets(self.ptr(), &mut request.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        let offsets = unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_ListConsumerGroupOffsets_result(response.ptr());
            partition_results(
                rd::rd_kafka_ListConsumerGroupOffsets_result_groups(result, &mut count),
                count,
                self,
                &what,
            )?
        };
        Ok(offsets)
    }

    /// Sets the committed offsets of a group that has no members.
    pub(in crate::kafka) async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, OffsetAndMetadata)],
        timeout: Duration,
    ) -> Result<()> {
        let what = format!("committing offsets of group {group}");
        let op = Op::RD_KAFKA_ADMIN_OP_ALTERCONSUMERGROUPOFFSETS;
        let pending = PendingRequest::start_at_coordinator(self, op, what.clone(), timeout, |options, queue| {
            let name = c_string("the group name", group)?;
            let list = PartitionList::new(offsets.iter().map(|(partition, it)| (partition, it.offset)))?;
            list.set_metadata(offsets.iter().map(|(_, it)| &*it.metadata));
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let request = rd::rd_kafka_AlterConsumerGroupOffsets_new(name.as_ptr(), list.ptr());
                let request = Owned::new(request, rd::rd_kafka_AlterConsumerGroupOffsets_destroy)?;
                rd::rd_kafka_AlterConsumerGroupOffsets(self.ptr(), &mut request.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        let results = unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_AlterConsumerGroupOffsets_result(response.ptr());
            partition_results(
                rd::rd_kafka_AlterConsumerGroupOffsets_result_groups(result, &mut count),
                count,
                self,
                &what,
            )?
        };
        results.into_iter().try_for_each(|(_, offset)| offset.map(|_| ()))
    }

    /// Deletes committed offsets. Succeeds if the group does not exist.
    pub(in crate::kafka) async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<()> {
        let what = format!("deleting offsets of group {group}");
        let op = Op::RD_KAFKA_ADMIN_OP_DELETECONSUMERGROUPOFFSETS;
        let pending = PendingRequest::start_at_coordinator(self, op, what.clone(), timeout, |options, queue| {
            let name = c_string("the group name", group)?;
            let list = PartitionList::new(partitions.iter().map(|partition| (partition, 0)))?;
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let request = rd::rd_kafka_DeleteConsumerGroupOffsets_new(name.as_ptr(), list.ptr());
                let request = Owned::new(request, rd::rd_kafka_DeleteConsumerGroupOffsets_destroy)?;
                rd::rd_kafka_DeleteConsumerGroupOffsets(self.ptr(), &mut request.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let unknown_group = Code::RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND;
        let Some(response) = pending.response_ignoring(unknown_group).await? else { return Ok(()) };
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DeleteConsumerGroupOffsets_result(response.ptr());
            let groups = rd::rd_kafka_DeleteConsumerGroupOffsets_result_groups(result, &mut count);
            for group in pointer_slice(groups.cast_const(), count) {
                let error = rd::rd_kafka_group_result_error(*group);
                if !error.is_null() {
                    let detail = copy_c_string(rd::rd_kafka_error_string(error));
                    if !check_code(ffi::rd_kafka_error_code(error), unknown_group, &what, &detail)? {
                        return Ok(());
                    }
                }
            }
            let results = partition_results(groups, count, self, &what)?;
            results.into_iter().try_for_each(|(_, offset)| offset.map(|_| ()))
        }
    }

    /// Returns the cluster ID.
    pub(in crate::kafka) async fn describe_cluster(&self, timeout: Duration) -> Result<String> {
        self.request_topic_descriptions(&[PLACEHOLDER_TOPIC], "fetching the cluster ID", timeout, |_| Ok(())).await?;

        // The response has updated the cached ID.
        Ok(cluster_id_blocking(self, Duration::ZERO).unwrap_or_default())
    }

    /// Describes a topic. Returns `None` if it does not exist.
    pub(in crate::kafka) async fn describe_topic(&self, name: &str, timeout: Duration) -> Result<Option<FoundTopic>> {
        let mut descriptions = self.describe_topics(&[name.to_owned()], timeout).await?;
        Ok(descriptions.remove(name))
    }

    /// Describes these topics, omitting those that do not exist.
    pub(in crate::kafka) async fn describe_topics(
        &self,
        names: &[String],
        timeout: Duration,
    ) -> Result<BTreeMap<String, FoundTopic>> {
        // librdkafka rejects an empty list and duplicate names.
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let what = match names.first() {
            Some(name) if names.len() == 1 => format!("describing topic {name}"),
            _ => format!("describing {} topics", names.len()),
        };

        let names = Vec::from_iter(names);
        let described = self.request_topic_descriptions(&names, &what, timeout, |_| Ok(())).await?;

        let mut descriptions = BTreeMap::new();
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            for topic in described.descriptions() {
                let name = copy_c_string(rd::rd_kafka_TopicDescription_name(*topic));
                let error = rd::rd_kafka_TopicDescription_error(*topic);
                if !error.is_null() {
                    let (what, detail) =
                        (format!("describing topic {name}"), copy_c_string(rd::rd_kafka_error_string(error)));
                    let unknown_topic = Code::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
                    if !check_code(ffi::rd_kafka_error_code(error), unknown_topic, &what, &detail)? {
                        continue;
                    }
                }
                let mut partitions = 0;
                rd::rd_kafka_TopicDescription_partitions(*topic, &mut partitions);
                let id = uuid_to_u128(rd::rd_kafka_TopicDescription_topic_id(*topic));
                descriptions.insert(name, FoundTopic { id, partitions: partitions as i32 });
            }
        }
        Ok(descriptions)
    }

    /// Returns all of the topic's settings that have a value, including defaults.
    pub(in crate::kafka) async fn topic_settings(
        &self,
        name: &str,
        timeout: Duration,
    ) -> Result<BTreeMap<String, String>> {
        let what = format!("reading the settings of topic {name}");
        self.resource_settings(rd::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC, name, what, timeout).await
    }

    /// Returns all of the broker's settings that have a value, including defaults.
    pub(in crate::kafka) async fn broker_settings(
        &self,
        id: i32,
        timeout: Duration,
    ) -> Result<BTreeMap<String, String>> {
        let what = format!("reading the settings of broker {id}");
        self.resource_settings(rd::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_BROKER, &id.to_string(), what, timeout)
            .await
    }

    async fn resource_settings(
        &self,
        kind: rd::rd_kafka_ResourceType_t,
        name: &str,
        what: String,
        timeout: Duration,
    ) -> Result<BTreeMap<String, String>> {
        let op = Op::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let name = c_string("the topic name", name)?;
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let resource = rd::rd_kafka_ConfigResource_new(kind, name.as_ptr());
                let resource = Owned::new(resource, rd::rd_kafka_ConfigResource_destroy)?;
                rd::rd_kafka_DescribeConfigs(self.ptr(), &mut resource.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        let mut settings = BTreeMap::new();
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DescribeConfigs_result(response.ptr());
            let resources = rd::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
            for resource in pointer_slice(resources.cast_const(), count) {
                let detail = copy_c_string(rd::rd_kafka_ConfigResource_error_string(*resource));
                let code = ffi::rd_kafka_ConfigResource_error(*resource);
                if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
                    // This broker may not have learned of the topic yet. `Operation::Consume` classifies an unknown
                    // topic as missing, whereas `Operation::Request` would make it a permanent error.
                    return Err(error_from_code(code, Operation::Consume, &what, &detail));
                }
                let mut entry_count = 0;
                let configs = rd::rd_kafka_ConfigResource_configs(*resource, &mut entry_count);
                for entry in pointer_slice(configs.cast_const(), entry_count) {
                    let value = rd::rd_kafka_ConfigEntry_value(*entry);
                    if !value.is_null() {
                        settings.insert(copy_c_string(rd::rd_kafka_ConfigEntry_name(*entry)), copy_c_string(value));
                    }
                }
            }
        }
        Ok(settings)
    }

    /// Changes settings of a topic. `None` restores the default.
    pub(in crate::kafka) async fn change_topic_settings(
        &self,
        name: &str,
        changes: &BTreeMap<String, Option<String>>,
        what: String,
        timeout: Duration,
    ) -> Result<()> {
        let op = Op::RD_KAFKA_ADMIN_OP_INCREMENTALALTERCONFIGS;
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let topic = c_string("the topic name", name)?;
            let kind = rd::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let resource = rd::rd_kafka_ConfigResource_new(kind, topic.as_ptr());
                let resource = Owned::new(resource, rd::rd_kafka_ConfigResource_destroy)?;
                for (setting, value) in changes {
                    let setting = c_string("the setting name", setting)?;
                    let value = value.as_deref().map(|value| c_string("the setting value", value)).transpose()?;
                    let operation = match value {
                        Some(_) => rd::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET,
                        None => rd::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_DELETE,
                    };
                    let error = rd::rd_kafka_ConfigResource_add_incremental_config(
                        resource.ptr(),
                        setting.as_ptr(),
                        operation,
                        value.as_deref().map_or(ptr::null(), CStr::as_ptr),
                    );
                    if let Some(error) = take_error(error, Operation::Request, &what) {
                        return Err(error);
                    }
                }
                rd::rd_kafka_IncrementalAlterConfigs(self.ptr(), &mut resource.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_IncrementalAlterConfigs_result(response.ptr());
            let resources = rd::rd_kafka_IncrementalAlterConfigs_result_resources(result, &mut count);
            for resource in pointer_slice(resources.cast_const(), count) {
                let detail = copy_c_string(rd::rd_kafka_ConfigResource_error_string(*resource));
                let code = ffi::rd_kafka_ConfigResource_error(*resource);
                check_code(code, Code::RD_KAFKA_RESP_ERR_NO_ERROR, &what, &detail)?;
            }
        }
        Ok(())
    }

    /// Creates a topic. Returns `false` if it already existed.
    pub(in crate::kafka) async fn create_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<bool> {
        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_CREATETOPICS, format!("creating topic {}", topic.name));
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let native = new_topic(topic)?;
            // SAFETY: all arguments are valid during the call, which copies any data that it retains.
            unsafe { rd::rd_kafka_CreateTopics(self.ptr(), &mut native.ptr(), 1, options.ptr(), queue) };
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_CreateTopics_result(response.ptr());
            let topics = rd::rd_kafka_CreateTopics_result_topics(result, &mut count);
            check_topic_result(topics, count, Code::RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS, &what)
        }
    }

    /// Deletes a topic. Returns `false` if it did not exist.
    pub(in crate::kafka) async fn delete_topic(&self, name: &str, timeout: Duration) -> Result<bool> {
        let (op, what) = (Op::RD_KAFKA_ADMIN_OP_DELETETOPICS, format!("deleting topic {name}"));
        let pending = PendingRequest::start(self, op, what.clone(), timeout, |options, queue| {
            let name = c_string("the topic name", name)?;
            // SAFETY: all arguments are valid during the calls, which copy any data that they retain.
            unsafe {
                let topic = Owned::new(rd::rd_kafka_DeleteTopic_new(name.as_ptr()), rd::rd_kafka_DeleteTopic_destroy)?;
                rd::rd_kafka_DeleteTopics(self.ptr(), &mut topic.ptr(), 1, options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DeleteTopics_result(response.ptr());
            let topics = rd::rd_kafka_DeleteTopics_result_topics(result, &mut count);
            check_topic_result(topics, count, Code::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, &what)
        }
    }

    /// Returns the partition count of every topic. Blocks.
    pub(in crate::kafka) fn list_topics_blocking(&self, timeout: Duration) -> Result<BTreeMap<String, i32>> {
        let mut metadata = ptr::null();
        // SAFETY: the client is valid. On success we own the metadata and free it after use.
        unsafe {
            let all_topics = 1;
            let code =
                ffi::rd_kafka_metadata(self.ptr(), all_topics, ptr::null_mut(), &mut metadata, milliseconds(timeout));
            check(code, Operation::Request, "listing topics")?;
            let topics = (0..(*metadata).topic_cnt as usize).map(|index| &*(*metadata).topics.add(index));
            let valid_topics =
                topics.filter(|topic| AnyCode::read(&raw const topic.err) == Code::RD_KAFKA_RESP_ERR_NO_ERROR);
            let counts = valid_topics.map(|topic| (copy_c_string(topic.topic), topic.partition_cnt)).collect();
            rd::rd_kafka_metadata_destroy(metadata);
            Ok(counts)
        }
    }

    /// Blocks until a broker is connected and all broker addresses are known.
    pub(in crate::kafka) fn await_brokers_blocking(&self, timeout: Duration) -> Result<()> {
        self.broker_ids_blocking(timeout).map(drop)
    }

    /// Returns the IDs of the running brokers. Blocks.
    pub(in crate::kafka) fn broker_ids_blocking(&self, timeout: Duration) -> Result<Vec<i32>> {
        let mut metadata = ptr::null();
        // SAFETY: the client is valid. On success we own the metadata and free it once.
        unsafe {
            let only_known_topics = 0;
            let code = ffi::rd_kafka_metadata(
                self.ptr(),
                only_known_topics,
                ptr::null_mut(),
                &mut metadata,
                milliseconds(timeout),
            );
            check(code, Operation::Request, "connecting")?;
            let ids = (0..(*metadata).broker_cnt as usize).map(|index| (*(*metadata).brokers.add(index)).id).collect();
            rd::rd_kafka_metadata_destroy(metadata);
            Ok(ids)
        }
    }

    /// Describes a group of any protocol type. Returns `None` if it does not exist. Blocks.
    pub(in crate::kafka) fn describe_group_blocking(
        &self,
        group: &str,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>> {
        let name = c_string("the group name", group)?;
        let (mut groups, outcome) =
            self.list_groups_blocking(Some(&name), &format!("describing group {group}"), timeout);

        groups.remove(group).unwrap_or(outcome.map(|()| None))
    }

    /// Returns the groups of all protocol types. Only classic-protocol groups have a description. Blocks.
    pub(in crate::kafka) fn describe_all_groups_blocking(
        &self,
        timeout: Duration,
    ) -> Result<BTreeMap<String, Option<GroupDescription>>> {
        let (groups, outcome) = self.list_groups_blocking(None, "listing groups", timeout);

        outcome.map(|()| groups.into_iter().map(|(name, description)| (name, description.ok().flatten())).collect())
    }

    /// Returns the groups that the brokers have sent, and whether all brokers have responded.
    fn list_groups_blocking(&self, only: Option<&CStr>, what: &str, timeout: Duration) -> (ListedGroups, Result<()>) {
        let name = only.map_or(ptr::null(), CStr::as_ptr);
        let mut list = ptr::null();

        // SAFETY: the client and name are valid. If the call returns a list, we own it and free it after use.
        unsafe {
            let code = ffi::rd_kafka_list_groups(self.ptr(), name, &mut list, milliseconds(timeout));
            let outcome = check(code, Operation::Request, what);
            let Some(list) = NonNull::new(list.cast_mut()) else { return (ListedGroups::new(), outcome) };
            let list = Owned(list, destroy_group_list);

            let mut groups = ListedGroups::new();
            for info in (0..(*list.ptr()).group_cnt as usize).map(|index| &*(*list.ptr()).groups.add(index)) {
                let description = check(AnyCode::read(&raw const info.err), Operation::Request, what).map(|()| {
                    let state = copy_c_string(info.state);
                    let protocol_type = copy_c_string(info.protocol_type);

                    let exists = state != "Dead";
                    exists.then_some(GroupDescription { state, protocol_type, members: info.member_cnt as usize })
                });
                groups.entry(copy_c_string(info.group)).or_insert(description);
            }
            (groups, outcome)
        }
    }
}

type ListedGroups = BTreeMap<String, Result<Option<GroupDescription>>>;

/// Converts a topic ID to an integer. Returns 0 for brokers that predate topic IDs.
///
/// # Safety
/// `id` must be null or a valid ID.
unsafe fn uuid_to_u128(id: *const rd::rd_kafka_Uuid_t) -> u128 {
    if id.is_null() {
        return 0;
    }
    // SAFETY: guaranteed by the caller.
    let (high, low) =
        unsafe { (rd::rd_kafka_Uuid_most_significant_bits(id), rd::rd_kafka_Uuid_least_significant_bits(id)) };
    (high as u64 as u128) << 64 | low as u64 as u128
}

/// Wraps `rd_kafka_group_list_destroy` with the `*mut` signature that [`Owned`] requires.
unsafe extern "C" fn destroy_group_list(list: *mut rd::rd_kafka_group_list) {
    // SAFETY: called only by `Owned`, exactly once.
    unsafe { rd::rd_kafka_group_list_destroy(list) }
}

fn new_topic(topic: &NewTopic) -> Result<Owned<rd::rd_kafka_NewTopic_t>> {
    let name: CString = c_string("the topic name", &topic.name)?;
    let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];
    // SAFETY: the name is valid and is copied, and the buffer has the given length.
    let native = unsafe {
        let replication = i32::from(topic.replication_factor);
        rd::rd_kafka_NewTopic_new(name.as_ptr(), topic.partitions, replication, text.as_mut_ptr(), ERROR_TEXT_BYTES)
    };
    if native.is_null() {
        return Err(BackendError::Rejected(format!("creating topic {}: {}", topic.name, buffer_to_string(&text))));
    }
    let native = Owned::new(native, rd::rd_kafka_NewTopic_destroy)?;
    for (setting, value) in &topic.config {
        let (setting, value) = (c_string("a topic setting", setting)?, c_string("a topic setting", value)?);
        // SAFETY: the topic and both strings are valid, and the strings are copied.
        let code = unsafe { rd::rd_kafka_NewTopic_set_config(native.ptr(), setting.as_ptr(), value.as_ptr()) };
        check(code, Operation::Request, &format!("creating topic {}", topic.name))?;
    }
    Ok(native)
}

/// Checks the result of a single-topic request. Returns `false` for `ignored_code`.
///
/// # Safety
/// `topics` must point to `count` valid results.
unsafe fn check_topic_result(
    topics: *mut *const rd::rd_kafka_topic_result_t,
    count: usize,
    ignored_code: Code,
    what: &str,
) -> Result<bool> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let Some(topic) = pointer_slice(topics.cast_const(), count).first() else { return Ok(true) };
        let detail = copy_c_string(rd::rd_kafka_topic_result_error_string(*topic));
        check_code(ffi::rd_kafka_topic_result_error(*topic), ignored_code, what, &detail)
    }
}

/// Returns the per-partition results of a single-group request, or the group-level error.
///
/// # Safety
/// `groups` must point to `count` valid results.
unsafe fn partition_results(
    groups: *mut *const rd::rd_kafka_group_result_t,
    count: usize,
    client: &Client,
    what: &str,
) -> Result<Vec<(TopicPartition, Result<OffsetAndMetadata>)>> {
    let to_error = |code: AnyCode, what: &str, detail: &str| {
        client.mark_stuck_if_coordinator_moved(code);
        error_from_code(code, Operation::Request, what, detail)
    };
    let mut offsets = Vec::new();
    // SAFETY: guaranteed by the caller.
    unsafe {
        for group in pointer_slice(groups.cast_const(), count) {
            let error = rd::rd_kafka_group_result_error(*group);
            if !error.is_null() {
                let detail = copy_c_string(rd::rd_kafka_error_string(error));
                return Err(to_error(ffi::rd_kafka_error_code(error), what, &detail));
            }
            let list = rd::rd_kafka_group_result_partitions(*group);
            offsets.extend(elements(list).into_iter().zip(metadata(list)).map(|((partition, offset), metadata)| {
                let offset = offset.map_err(|code| to_error(code, &format!("{what}: {partition}"), ""));
                (partition, offset.map(|offset| OffsetAndMetadata::new(offset, metadata)))
            }));
        }
    }
    Ok(offsets)
}
