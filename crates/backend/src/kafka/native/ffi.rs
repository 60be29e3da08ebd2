//! Declares the librdkafka functions whose error codes must be read as plain integers.
//!
//! librdkafka passes through broker error codes that it does not define. Its Rust enum has no variant for them, and an
//! enum with an invalid value is undefined behaviour. Every function that may return a broker code is therefore
//! redeclared here with [`AnyCode`] instead of the enum. The original declarations must not be used.

use std::ffi::{c_char, c_int};

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

/// A librdkafka or broker error code, which librdkafka may or may not define.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub(super) struct AnyCode(c_int);

impl From<c_int> for AnyCode {
    fn from(number: c_int) -> AnyCode {
        AnyCode(number)
    }
}

impl From<Code> for AnyCode {
    fn from(code: Code) -> AnyCode {
        AnyCode(code as c_int)
    }
}

impl PartialEq<Code> for AnyCode {
    fn eq(&self, code: &Code) -> bool {
        self.0 == *code as c_int
    }
}

impl AnyCode {
    /// Returns a message's error code.
    pub(super) fn from_message(message: &rd::rd_kafka_message_t) -> AnyCode {
        // SAFETY: the message is valid.
        unsafe { AnyCode::read(&raw const message.err) }
    }

    /// Reads an error code field written by C.
    ///
    /// # Safety
    /// `field` must point to the code in a valid struct.
    pub(super) unsafe fn read(field: *const Code) -> AnyCode {
        // SAFETY: guaranteed by the caller. Every integer is a valid `AnyCode`.
        unsafe { field.cast::<AnyCode>().read() }
    }
}

unsafe extern "C" {
    pub(super) fn rd_kafka_err2str(code: AnyCode) -> *const c_char;
    pub(super) fn rd_kafka_error_code(error: *const rd::rd_kafka_error_t) -> AnyCode;
    pub(super) fn rd_kafka_event_error(event: *mut rd::rd_kafka_event_t) -> AnyCode;
    pub(super) fn rd_kafka_fatal_error(client: *mut rd::rd_kafka_t, text: *mut c_char, text_bytes: usize) -> AnyCode;
    pub(super) fn rd_kafka_topic_result_error(result: *const rd::rd_kafka_topic_result_t) -> AnyCode;
    pub(super) fn rd_kafka_ConfigResource_error(resource: *const rd::rd_kafka_ConfigResource_t) -> AnyCode;
    /// The source is an integer for the same reason: a broker may report one that the enum lacks.
    pub(super) fn rd_kafka_ConfigEntry_source(entry: *const rd::rd_kafka_ConfigEntry_t) -> c_int;
    pub(super) fn rd_kafka_metadata(
        client: *mut rd::rd_kafka_t,
        all_topics: c_int,
        only_topic: *mut rd::rd_kafka_topic_t,
        metadata: *mut *const rd::rd_kafka_metadata,
        timeout_ms: c_int,
    ) -> AnyCode;
    pub(super) fn rd_kafka_offsets_for_times(
        client: *mut rd::rd_kafka_t,
        offsets: *mut rd::rd_kafka_topic_partition_list_t,
        timeout_ms: c_int,
    ) -> AnyCode;
    pub(super) fn rd_kafka_list_groups(
        client: *mut rd::rd_kafka_t,
        group: *const c_char,
        groups: *mut *const rd::rd_kafka_group_list,
        timeout_ms: c_int,
    ) -> AnyCode;
}

/// Makes the client's built-in mock brokers respond to requests of one type with these codes, in order. `MockCluster`
/// accepts only codes that librdkafka defines.
#[cfg(test)]
pub(in crate::kafka) fn push_mock_errors<C: rdkafka::ClientContext>(
    client: &rdkafka::client::Client<C>,
    api: rdkafka::types::RDKafkaApiKey,
    codes: &[c_int],
) {
    // SAFETY: the client is valid and owns the mock cluster. The call copies the codes.
    unsafe {
        let brokers = rd::rd_kafka_handle_mock_cluster(client.native_ptr());
        assert!(!brokers.is_null(), "the client has no mock cluster");
        rd::rd_kafka_mock_push_request_errors_array(brokers, api.into(), codes.len(), codes.as_ptr().cast());
    }
}

/// Makes the client's first mock broker process the next request of one type, but delay its response.
#[cfg(test)]
pub(in crate::kafka) fn delay_mock_response<C: rdkafka::ClientContext>(
    client: &rdkafka::client::Client<C>,
    api: rdkafka::types::RDKafkaApiKey,
    delay_ms: c_int,
) {
    let (broker, count, no_error): (i32, usize, c_int) = (1, 1, 0);

    // SAFETY: the client is valid and owns the mock cluster. One pair of an error code and a delay follows the count.
    unsafe {
        let brokers = rd::rd_kafka_handle_mock_cluster(client.native_ptr());
        assert!(!brokers.is_null(), "the client has no mock cluster");
        rd::rd_kafka_mock_broker_push_request_error_rtts(brokers, broker, api.into(), count, no_error, delay_ms);
    }
}
