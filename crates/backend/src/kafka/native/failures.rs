//! Tracks authentication failures and other client-level errors.
//!
//! librdkafka retries authentication forever, so a task with wrong credentials would appear to be running. This module
//! therefore reports the failure. A client that has authenticated before first gets a grace period, because a broker
//! that has just started may not have loaded its users yet.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::ffi::AnyCode;
use crate::BackendError;

/// How long authentication may fail for a client that has authenticated before. The period is shorter than the 30 s
/// after which librdkafka repeats the error, so the first repetition is reported.
const AUTH_GRACE_PERIOD: Duration = Duration::from_secs(20);

/// The client-level failures of one client.
#[derive(Default)]
pub(super) struct ClientFailures {
    /// Whether the brokers have responded since the last authentication failure.
    authenticated: AtomicBool,
    /// The number of failures so far.
    count: AtomicU64,
    state: Mutex<FailureState>,
}

#[derive(Default)]
struct FailureState {
    /// When the current run of authentication failures started. `None` if authentication has never failed or has never
    /// succeeded.
    failing_since: Option<Instant>,
    latest_failure: Option<BackendError>,
}

/// Returns whether the error means that a broker rejected the credentials. A connection lost during authentication has
/// the same code, but its message contains librdkafka's `Local: ` prefix.
pub(super) fn is_auth_failure(code: AnyCode, text: &str) -> bool {
    code == Code::RD_KAFKA_RESP_ERR__AUTHENTICATION && !text.contains("Local: ")
}

impl ClientFailures {
    /// Records a broker response, which shows that authentication succeeded.
    pub(super) fn record_authenticated(&self) {
        self.authenticated.store(true, Ordering::Release);
    }

    /// Records that a broker rejected the credentials.
    pub(super) fn record_auth_failure(&self, text: &str, now: Instant) {
        let mut state = self.state.lock();
        if self.authenticated.swap(false, Ordering::AcqRel) {
            state.failing_since = Some(now);
        }
        if state.failing_since.is_none_or(|failing_since| now.duration_since(failing_since) >= AUTH_GRACE_PERIOD) {
            self.publish(&mut state, BackendError::Rejected(text.to_owned()));
        }
    }

    /// Records any other failure that affects all users of the client.
    pub(super) fn record_failure(&self, error: BackendError) {
        self.publish(&mut self.state.lock(), error);
    }

    fn publish(&self, state: &mut FailureState, failure: BackendError) {
        state.latest_failure = Some(failure);
        self.count.fetch_add(1, Ordering::Release);
    }

    /// Returns the number of failures so far.
    pub(super) fn failure_count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Returns the latest failure if there have been more than `seen`.
    pub(super) fn failure_since(&self, seen: u64) -> Option<BackendError> {
        if self.failure_count() == seen { None } else { self.state.lock().latest_failure.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports_auth_failure;

    fn later(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn auth_failure_is_reported_immediately_if_never_authenticated() {
        let (failures, start) = (ClientFailures::default(), Instant::now());
        failures.record_auth_failure("no", start);
        assert!(matches!(failures.failure_since(0), Some(BackendError::Rejected(text)) if text == "no"));
        assert!(failures.failure_since(1).is_none());
        failures.record_auth_failure("no", later(start, 1));
        assert!(failures.failure_since(1).is_some());
    }

    #[test]
    fn previously_authenticated_client_gets_grace_period() {
        let (failures, start) = (ClientFailures::default(), Instant::now());
        failures.record_authenticated();
        for seconds in [0, 1, 19] {
            failures.record_auth_failure("not yet", later(start, seconds));
        }
        assert_eq!(failures.failure_count(), 0);
        failures.record_authenticated();
        failures.record_auth_failure("again", later(start, 30));
        assert_eq!(failures.failure_count(), 0, "a successful authentication resets the grace period");
        failures.record_auth_failure("again", later(start, 50));
        assert_eq!(failures.failure_count(), 1);
    }

    #[test]
    fn log_lines_with_transient_causes_are_not_auth_failures() {
        assert!(reports_auth_failure(r#"a:1/1: SASL authentication error: {"status":"invalid_token"}"#));
        assert!(reports_auth_failure(
            "Failed to initialize SASL authentication: (Server not found in Kerberos database)"
        ));
        for line in [
            "SASL OAUTHBEARER mechanism handshake failed: Broker: Request not valid in current SASL state: ...",
            "SASL authentication error: SaslAuthenticateRequest failed: Local: Broker transport failure",
            "Failed to initialize SASL authentication: (Cannot contact any KDC for realm 'A')",
            "Connect to ipv4#127.0.0.1:1 failed: Connection refused",
        ] {
            assert!(!reports_auth_failure(line), "{line}");
        }
    }

    #[test]
    fn lost_connection_is_not_auth_failure() {
        let code = Code::RD_KAFKA_RESP_ERR__AUTHENTICATION.into();
        assert!(is_auth_failure(code, "SASL authentication error: Authentication failed"));
        assert!(is_auth_failure(
            code,
            "SASL PLAIN mechanism handshake failed: Broker: Unsupported SASL mechanism: ..."
        ));
        assert!(!is_auth_failure(code, "SASL PLAIN mechanism handshake failed: Local: Broker transport failure: ..."));
        assert!(!is_auth_failure(Code::RD_KAFKA_RESP_ERR__TRANSPORT.into(), "Connect failed: Connection refused"));
    }
}
