//! Recognizes brokers that do not support idempotent producers.
//!
//! librdkafka fails the producer if the brokers do not offer the InitProducerId request, or deny it. Some services
//! offer the request but respond with an error. librdkafka then retries forever and reports the error only in its log.

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::client::Client;
use super::ffi::AnyCode;

/// librdkafka's messages for UNSUPPORTED_VERSION and UNSUPPORTED_FOR_MESSAGE_FORMAT.
const UNSUPPORTED_MESSAGES: [&str; 2] =
    ["Broker: API version not supported", "Broker: Message format on broker does not support request"];

/// Returns whether the code means that the brokers do not implement a request.
pub(super) fn is_unsupported(code: AnyCode) -> bool {
    code == Code::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE
        || code == Code::RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION
        || code == Code::RD_KAFKA_RESP_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT
}

/// Returns whether a log line reports that a broker does not implement the request for an idempotent producer's ID.
pub(super) fn is_producer_id_refusal(facility: &str, line: &str) -> bool {
    facility == "GETPID"
        && line.contains("idempotence PID")
        && UNSUPPORTED_MESSAGES.iter().any(|message| line.contains(message))
}

impl Client {
    /// Fails the producer if a broker has denied it a producer ID, so that its owner replaces it.
    pub(in crate::kafka) fn fail_if_producer_id_refused(&self) {
        if self.take_producer_id_refusal() {
            let reason = c"Idempotent producer not supported by the brokers";
            // SAFETY: the client is valid and the string is static. Despite its name, the function is part of the
            // public API, and is the only way to raise a fatal error.
            unsafe {
                rd::rd_kafka_test_fatal_error(self.ptr(), Code::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE, reason.as_ptr())
            };
        }
    }

    /// Returns whether the client failed because the brokers do not support or authorize idempotent writes.
    pub(in crate::kafka) fn is_idempotence_unavailable(&self) -> bool {
        self.fatal_code_and_message().is_some_and(|(code, _)| {
            is_unsupported(code) || code == Code::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED
        })
    }
}
