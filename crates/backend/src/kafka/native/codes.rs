//! Classifies every librdkafka and broker error code. docs/reference/kafka-errors.md is generated from these tables.

use rdkafka::bindings::rd_kafka_resp_err_t as Code;
use rdkafka::bindings::rd_kafka_resp_err_t::*;

use ErrorClass::*;

use super::ffi::AnyCode;

/// The kind of operation that returned an error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka) enum Operation {
    /// Producing records outside a transaction.
    Produce,
    /// Transaction calls, and producing records inside a transaction.
    Transact,
    /// Fetching records and partition offsets.
    Consume,
    /// Admin requests for topics, groups and committed offsets.
    Request,
}

/// How the caller should treat an error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorClass {
    /// The same call may succeed later.
    Retry,
    /// The topic or partition does not exist, though it may be created later.
    Missing,
    /// The same records may be accepted in smaller batches.
    BatchTooLarge,
    /// The record was purged before it was sent.
    Purged,
    /// The client is unusable, but a new client may succeed.
    Fatal,
    /// Another writer holds the transactional ID.
    Fenced,
    /// The brokers require a shorter transaction timeout.
    TimeoutTooLong,
    /// There are currently fewer brokers than the topic's replication factor.
    TooFewBrokers,
    /// The offset is not in the log.
    OutOfRange,
    /// The same call will fail again.
    Permanent,
    /// The principal is not authorized to use the group.
    GroupDenied,
    /// The principal is not authorized to use the transactional ID.
    TransactionDenied,
}

const RETRY: [ErrorClass; 4] = [Retry; 4];
const PERMANENT: [ErrorClass; 4] = [Permanent; 4];
/// The classes for the code `UNKNOWN` and for unrecognized codes from newer brokers, which Java's clients also treat as
/// `UNKNOWN`.
const UNKNOWN: [ErrorClass; 4] = [Permanent, Retry, Retry, Permanent];

/// The error classes of each code that librdkafka defines, indexed by [`Operation`].
const CODES: [(Code, [ErrorClass; 4]); 187] = [
    (RD_KAFKA_RESP_ERR__BAD_MSG, RETRY),
    (RD_KAFKA_RESP_ERR__BAD_COMPRESSION, PERMANENT),
    (RD_KAFKA_RESP_ERR__DESTROY, RETRY),
    (RD_KAFKA_RESP_ERR__FAIL, PERMANENT),
    (RD_KAFKA_RESP_ERR__TRANSPORT, RETRY),
    (RD_KAFKA_RESP_ERR__CRIT_SYS_RESOURCE, PERMANENT),
    (RD_KAFKA_RESP_ERR__RESOLVE, RETRY),
    (RD_KAFKA_RESP_ERR__MSG_TIMED_OUT, RETRY),
    (RD_KAFKA_RESP_ERR__PARTITION_EOF, PERMANENT),
    (RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION, [Missing, Retry, Missing, Permanent]),
    (RD_KAFKA_RESP_ERR__FS, PERMANENT),
    (RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC, [Missing, Retry, Missing, Permanent]),
    (RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN, RETRY),
    (RD_KAFKA_RESP_ERR__INVALID_ARG, PERMANENT),
    (RD_KAFKA_RESP_ERR__TIMED_OUT, RETRY),
    (RD_KAFKA_RESP_ERR__QUEUE_FULL, RETRY),
    (RD_KAFKA_RESP_ERR__ISR_INSUFF, PERMANENT),
    (RD_KAFKA_RESP_ERR__NODE_UPDATE, PERMANENT),
    (RD_KAFKA_RESP_ERR__SSL, PERMANENT),
    (RD_KAFKA_RESP_ERR__WAIT_COORD, RETRY),
    (RD_KAFKA_RESP_ERR__UNKNOWN_GROUP, PERMANENT),
    (RD_KAFKA_RESP_ERR__IN_PROGRESS, RETRY),
    (RD_KAFKA_RESP_ERR__PREV_IN_PROGRESS, RETRY),
    (RD_KAFKA_RESP_ERR__EXISTING_SUBSCRIPTION, PERMANENT),
    (RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS, PERMANENT),
    (RD_KAFKA_RESP_ERR__REVOKE_PARTITIONS, PERMANENT),
    (RD_KAFKA_RESP_ERR__CONFLICT, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__STATE, [Retry, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__UNKNOWN_PROTOCOL, PERMANENT),
    (RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED, PERMANENT),
    // A request fails with this code if it was queued while its connection failed to reauthenticate, for example with
    // an expired token. Wrong credentials are reported for the whole client; see `failures`.
    (RD_KAFKA_RESP_ERR__AUTHENTICATION, RETRY),
    (RD_KAFKA_RESP_ERR__NO_OFFSET, PERMANENT),
    (RD_KAFKA_RESP_ERR__OUTDATED, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__TIMED_OUT_QUEUE, RETRY),
    (RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE, PERMANENT),
    (RD_KAFKA_RESP_ERR__WAIT_CACHE, RETRY),
    (RD_KAFKA_RESP_ERR__INTR, RETRY),
    (RD_KAFKA_RESP_ERR__KEY_SERIALIZATION, PERMANENT),
    (RD_KAFKA_RESP_ERR__VALUE_SERIALIZATION, PERMANENT),
    (RD_KAFKA_RESP_ERR__KEY_DESERIALIZATION, PERMANENT),
    (RD_KAFKA_RESP_ERR__VALUE_DESERIALIZATION, PERMANENT),
    (RD_KAFKA_RESP_ERR__PARTIAL, RETRY),
    (RD_KAFKA_RESP_ERR__READ_ONLY, PERMANENT),
    (RD_KAFKA_RESP_ERR__NOENT, PERMANENT),
    (RD_KAFKA_RESP_ERR__UNDERFLOW, PERMANENT),
    (RD_KAFKA_RESP_ERR__INVALID_TYPE, PERMANENT),
    (RD_KAFKA_RESP_ERR__RETRY, RETRY),
    (RD_KAFKA_RESP_ERR__PURGE_QUEUE, [Purged, Purged, Purged, Purged]),
    (RD_KAFKA_RESP_ERR__PURGE_INFLIGHT, RETRY),
    (RD_KAFKA_RESP_ERR__FATAL, [Fatal, Fatal, Fatal, Fatal]),
    (RD_KAFKA_RESP_ERR__INCONSISTENT, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__GAPLESS_GUARANTEE, [Fatal, Permanent, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__MAX_POLL_EXCEEDED, PERMANENT),
    (RD_KAFKA_RESP_ERR__UNKNOWN_BROKER, PERMANENT),
    (RD_KAFKA_RESP_ERR__NOT_CONFIGURED, PERMANENT),
    (RD_KAFKA_RESP_ERR__FENCED, [Fenced, Fenced, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__APPLICATION, PERMANENT),
    (RD_KAFKA_RESP_ERR__ASSIGNMENT_LOST, PERMANENT),
    (RD_KAFKA_RESP_ERR__NOOP, PERMANENT),
    (RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET, [Permanent, Permanent, OutOfRange, Permanent]),
    (RD_KAFKA_RESP_ERR__LOG_TRUNCATION, [Permanent, Permanent, OutOfRange, Permanent]),
    (RD_KAFKA_RESP_ERR__INVALID_DIFFERENT_RECORD, [Retry, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR__DESTROY_BROKER, RETRY),
    (RD_KAFKA_RESP_ERR_UNKNOWN, UNKNOWN),
    (RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE, [Permanent, Permanent, OutOfRange, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_MSG, RETRY),
    (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, [Missing, Retry, Missing, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_MSG_SIZE, PERMANENT),
    (RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, RETRY),
    (RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, RETRY),
    (RD_KAFKA_RESP_ERR_BROKER_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_REPLICA_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, [BatchTooLarge, BatchTooLarge, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_STALE_CTRL_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE, PERMANENT),
    (RD_KAFKA_RESP_ERR_NETWORK_EXCEPTION, RETRY),
    (RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, RETRY),
    (RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_NOT_COORDINATOR, RETRY),
    (RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION, PERMANENT),
    (RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE, [BatchTooLarge, BatchTooLarge, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, RETRY),
    (RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND, RETRY),
    (RD_KAFKA_RESP_ERR_INVALID_REQUIRED_ACKS, PERMANENT),
    (RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION, PERMANENT),
    (RD_KAFKA_RESP_ERR_INCONSISTENT_GROUP_PROTOCOL, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_GROUP_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_SESSION_TIMEOUT, PERMANENT),
    (RD_KAFKA_RESP_ERR_REBALANCE_IN_PROGRESS, [Permanent, Permanent, Permanent, Retry]),
    (RD_KAFKA_RESP_ERR_INVALID_COMMIT_OFFSET_SIZE, PERMANENT),
    (RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, PERMANENT),
    (RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED, [Permanent, GroupDenied, GroupDenied, GroupDenied]),
    (RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_SASL_MECHANISM, PERMANENT),
    (RD_KAFKA_RESP_ERR_ILLEGAL_SASL_STATE, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION, PERMANENT),
    (RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_PARTITIONS, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_REPLICATION_FACTOR, [Permanent, Permanent, Permanent, TooFewBrokers]),
    (RD_KAFKA_RESP_ERR_INVALID_REPLICA_ASSIGNMENT, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_CONFIG, PERMANENT),
    (RD_KAFKA_RESP_ERR_NOT_CONTROLLER, RETRY),
    (RD_KAFKA_RESP_ERR_INVALID_REQUEST, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT, PERMANENT),
    (RD_KAFKA_RESP_ERR_POLICY_VIOLATION, PERMANENT),
    (RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER, [Fatal, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER, [Retry, Permanent, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH, [Fenced, Fenced, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_TXN_STATE, [Permanent, Fatal, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT, [Permanent, TimeoutTooLong, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS, RETRY),
    (RD_KAFKA_RESP_ERR_TRANSACTION_COORDINATOR_FENCED, [Permanent, Fenced, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED, [Permanent, TransactionDenied, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_SECURITY_DISABLED, PERMANENT),
    (RD_KAFKA_RESP_ERR_OPERATION_NOT_ATTEMPTED, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR, RETRY),
    (RD_KAFKA_RESP_ERR_LOG_DIR_NOT_FOUND, PERMANENT),
    (RD_KAFKA_RESP_ERR_SASL_AUTHENTICATION_FAILED, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNKNOWN_PRODUCER_ID, [Fatal, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_REASSIGNMENT_IN_PROGRESS, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_AUTH_DISABLED, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_NOT_FOUND, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_OWNER_MISMATCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_AUTHORIZATION_FAILED, PERMANENT),
    (RD_KAFKA_RESP_ERR_DELEGATION_TOKEN_EXPIRED, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_PRINCIPAL_TYPE, PERMANENT),
    (RD_KAFKA_RESP_ERR_NON_EMPTY_GROUP, PERMANENT),
    (RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND, PERMANENT),
    (RD_KAFKA_RESP_ERR_FETCH_SESSION_ID_NOT_FOUND, RETRY),
    (RD_KAFKA_RESP_ERR_INVALID_FETCH_SESSION_EPOCH, RETRY),
    (RD_KAFKA_RESP_ERR_LISTENER_NOT_FOUND, RETRY),
    (RD_KAFKA_RESP_ERR_TOPIC_DELETION_DISABLED, PERMANENT),
    (RD_KAFKA_RESP_ERR_FENCED_LEADER_EPOCH, RETRY),
    (RD_KAFKA_RESP_ERR_UNKNOWN_LEADER_EPOCH, RETRY),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_COMPRESSION_TYPE, PERMANENT),
    (RD_KAFKA_RESP_ERR_STALE_BROKER_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_OFFSET_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_MEMBER_ID_REQUIRED, PERMANENT),
    (RD_KAFKA_RESP_ERR_PREFERRED_LEADER_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_GROUP_MAX_SIZE_REACHED, PERMANENT),
    (RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE, RETRY),
    (RD_KAFKA_RESP_ERR_ELECTION_NOT_NEEDED, RETRY),
    (RD_KAFKA_RESP_ERR_NO_REASSIGNMENT_IN_PROGRESS, PERMANENT),
    (RD_KAFKA_RESP_ERR_GROUP_SUBSCRIBED_TO_TOPIC, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_RECORD, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSTABLE_OFFSET_COMMIT, RETRY),
    (RD_KAFKA_RESP_ERR_THROTTLING_QUOTA_EXCEEDED, RETRY),
    (RD_KAFKA_RESP_ERR_PRODUCER_FENCED, [Fenced, Fenced, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_RESOURCE_NOT_FOUND, PERMANENT),
    (RD_KAFKA_RESP_ERR_DUPLICATE_RESOURCE, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNACCEPTABLE_CREDENTIAL, PERMANENT),
    (RD_KAFKA_RESP_ERR_INCONSISTENT_VOTER_SET, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_UPDATE_VERSION, PERMANENT),
    (RD_KAFKA_RESP_ERR_FEATURE_UPDATE_FAILED, PERMANENT),
    (RD_KAFKA_RESP_ERR_PRINCIPAL_DESERIALIZATION_FAILURE, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_ID, [Missing, Retry, Missing, Retry]),
    (RD_KAFKA_RESP_ERR_INCONSISTENT_TOPIC_ID, RETRY),
    (RD_KAFKA_RESP_ERR_FENCED_MEMBER_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNRELEASED_INSTANCE_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_ASSIGNOR, PERMANENT),
    (RD_KAFKA_RESP_ERR_STALE_MEMBER_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_MISMATCHED_ENDPOINT_TYPE, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNSUPPORTED_ENDPOINT_TYPE, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNKNOWN_CONTROLLER_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_UNKNOWN_SUBSCRIPTION_ID, PERMANENT),
    (RD_KAFKA_RESP_ERR_TELEMETRY_TOO_LARGE, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_REGISTRATION, PERMANENT),
    (RD_KAFKA_RESP_ERR_TRANSACTION_ABORTABLE, [Permanent, Retry, Permanent, Permanent]),
    (RD_KAFKA_RESP_ERR_INVALID_RECORD_STATE, PERMANENT),
    (RD_KAFKA_RESP_ERR_SHARE_SESSION_NOT_FOUND, RETRY),
    (RD_KAFKA_RESP_ERR_INVALID_SHARE_SESSION_EPOCH, RETRY),
    (RD_KAFKA_RESP_ERR_FENCED_STATE_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_VOTER_KEY, PERMANENT),
    (RD_KAFKA_RESP_ERR_DUPLICATE_VOTER, PERMANENT),
    (RD_KAFKA_RESP_ERR_VOTER_NOT_FOUND, PERMANENT),
    (RD_KAFKA_RESP_ERR_INVALID_REGULAR_EXPRESSION, PERMANENT),
    (RD_KAFKA_RESP_ERR_REBOOTSTRAP_REQUIRED, PERMANENT),
    (RD_KAFKA_RESP_ERR_STREAMS_INVALID_TOPOLOGY, PERMANENT),
    (RD_KAFKA_RESP_ERR_STREAMS_INVALID_TOPOLOGY_EPOCH, PERMANENT),
    (RD_KAFKA_RESP_ERR_STREAMS_TOPOLOGY_FENCED, PERMANENT),
    (RD_KAFKA_RESP_ERR_SHARE_SESSION_LIMIT_REACHED, RETRY),
];

/// The number, name and error classes of each broker code that librdkafka does not define.
const BROKER_ONLY_CODES: [(i32, &str, [ErrorClass; 4]); 13] = [
    (98, "SNAPSHOT_NOT_FOUND", PERMANENT),
    (99, "POSITION_OUT_OF_RANGE", PERMANENT),
    (101, "DUPLICATE_BROKER_REGISTRATION", PERMANENT),
    (102, "BROKER_ID_NOT_REGISTERED", PERMANENT),
    (104, "INCONSISTENT_CLUSTER_ID", PERMANENT),
    (105, "TRANSACTIONAL_ID_NOT_FOUND", PERMANENT),
    (106, "FETCH_SESSION_TOPIC_ID_ERROR", RETRY),
    (107, "INELIGIBLE_REPLICA", PERMANENT),
    (108, "NEW_LEADER_ELECTED", PERMANENT),
    (109, "OFFSET_MOVED_TO_TIERED_STORAGE", PERMANENT),
    (134, "GROUP_DELETION_FAILED", PERMANENT),
    (135, "STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED", PERMANENT),
    (136, "CONTROLLER_ID_NOT_REGISTERED", PERMANENT),
];

fn find_broker_only_code(code: AnyCode) -> Option<&'static (i32, &'static str, [ErrorClass; 4])> {
    BROKER_ONLY_CODES.iter().find(|(number, ..)| code == AnyCode::from(*number))
}

/// Returns the broker's name for a code that librdkafka does not define.
pub(super) fn broker_only_code_name(code: AnyCode) -> Option<&'static str> {
    find_broker_only_code(code).map(|(_, name, _)| *name)
}

/// Returns the class of an error code for the given kind of operation.
pub(super) fn classify(code: AnyCode, operation: Operation) -> ErrorClass {
    let library_classes = CODES.iter().find(|(known, _)| code == *known).map(|(_, classes)| classes);
    let classes = library_classes.or_else(|| find_broker_only_code(code).map(|(.., classes)| classes));
    classes.unwrap_or(&UNKNOWN)[operation as usize]
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};
    use std::ffi::CStr;
    use std::path::Path;

    use rdkafka::bindings as rd;

    use super::*;

    /// The codes that are handled differently from Java's clients, with the reason.
    const DIFFERENCES: &[(Code, &str)] = &[
        (
            RD_KAFKA_RESP_ERR_UNKNOWN,
            "retried, because a coordinator returns this when two writers contact it at once; the next transaction \
             sees what was written",
        ),
        (RD_KAFKA_RESP_ERR_INVALID_MSG, "consumers retry, because another replica may be intact"),
        (
            RD_KAFKA_RESP_ERR_BROKER_NOT_AVAILABLE,
            "the client refreshes its metadata before the retry, so another broker may respond",
        ),
        (
            RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
            "Java does not split the batch, but its batches are smaller to \
                                                   begin with",
        ),
        (
            RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
            "a new client resends the records; workers share one transactional ID and fence each other routinely",
        ),
        (
            RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
            "a new writer takes over the transactional ID, which ends the transaction",
        ),
        (
            RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT,
            "a lower timeout is safe, because the worker's transactions \
                                                         take less than a second",
        ),
        (
            RD_KAFKA_RESP_ERR_TRANSACTION_COORDINATOR_FENCED,
            "workers share one transactional ID and fence each other routinely",
        ),
        (RD_KAFKA_RESP_ERR_PRODUCER_FENCED, "workers share one transactional ID and fence each other routinely"),
    ];

    fn name(code: Code) -> &'static str {
        // SAFETY: the call returns a static string for each code of the table.
        unsafe { CStr::from_ptr(rd::rd_kafka_err2name(code)) }.to_str().unwrap()
    }

    /// Returns all codes with their names, sorted by number.
    fn rows() -> Vec<(i32, &'static str, [ErrorClass; 4])> {
        let library_codes = CODES.iter().map(|(code, classes)| (*code as i32, name(*code), *classes));
        let mut rows: Vec<_> = library_codes.chain(BROKER_ONLY_CODES).collect();
        rows.sort_by_key(|(number, ..)| *number);
        rows
    }

    fn reason_for_difference(number: i32) -> Option<&'static str> {
        DIFFERENCES.iter().find(|(code, _)| *code as i32 == number).map(|(_, reason)| *reason)
    }

    /// Returns each code's broker name and whether Java's clients retry it, for producers, transactions, consumers and
    /// admin requests.
    fn java_behaviour() -> BTreeMap<i32, (&'static str, [bool; 4])> {
        let lines = include_str!("../../../../../tests/vectors/error-codes.txt").lines();
        let parse = |line: &'static str| {
            let words: Vec<&str> = line.split(' ').collect();
            (words[0].parse().unwrap(), (words[1], [2, 3, 4, 5].map(|at| words[at] == "again")))
        };
        lines.filter(|line| !line.starts_with('#')).map(parse).collect()
    }

    impl ErrorClass {
        /// Returns whether the worker recovers without operator action.
        fn recovers(self) -> bool {
            !matches!(self, Permanent | TooFewBrokers | GroupDenied | TransactionDenied)
        }

        fn text(self) -> &'static str {
            match self {
                Retry | Purged => "retry",
                Missing => "wait",
                BatchTooLarge => "smaller batches",
                Fatal => "new client",
                Fenced => "retry after fencing",
                TimeoutTooLong => "shorter timeout",
                OutOfRange => "reset offset",
                Permanent | TooFewBrokers => "fail",
                GroupDenied | TransactionDenied => "fail with ACL hint",
            }
        }
    }

    #[test]
    fn table_lists_every_librdkafka_code_once() {
        let (mut descriptions, mut count) = (std::ptr::null(), 0);
        // SAFETY: the call returns a static array and its length. Entries without a code are zeroed.
        let all = unsafe {
            rd::rd_kafka_get_err_descs(&mut descriptions, &mut count);
            std::slice::from_raw_parts(descriptions, count)
        };
        let described = all.iter().filter(|entry| !entry.desc.is_null() && entry.code != RD_KAFKA_RESP_ERR_NO_ERROR);
        let known: HashSet<Code> = described.map(|entry| entry.code).collect();
        let table: HashSet<Code> = CODES.iter().map(|(code, _)| *code).collect();
        assert!(known.len() > 150);
        assert_eq!(
            known.difference(&table).collect::<Vec<_>>(),
            Vec::<&Code>::new(),
            "these codes are missing from the table"
        );
        assert_eq!((table.len(), CODES.len()), (known.len(), known.len()), "the table has duplicate or unknown codes");
    }

    #[test]
    fn tables_list_every_broker_code() {
        let (java, rows) = (java_behaviour(), rows());
        assert!(java.len() > 130);
        let numbers: HashSet<i32> = rows.iter().map(|(number, ..)| *number).collect();
        assert_eq!(numbers.len(), rows.len(), "duplicate codes: librdkafka now defines some of the broker-only codes");
        let missing: Vec<_> = java.iter().filter(|(number, _)| !numbers.contains(*number)).collect();
        assert!(missing.is_empty(), "these codes are missing from the tables: {missing:?}");
        for (number, name, _) in BROKER_ONLY_CODES {
            assert_eq!(java.get(&number).map(|(name, _)| *name), Some(name));
        }
    }

    #[test]
    fn differences_from_java_are_documented() {
        let java = java_behaviour();
        for (number, name, classes) in rows() {
            let recovers = classes.map(ErrorClass::recovers);
            let differs = java.get(&number).is_some_and(|(_, java)| *java != recovers);
            assert_eq!(differs, reason_for_difference(number).is_some(), "{name}: {recovers:?}");
        }
    }

    /// Java's clients also treat such a code as `UNKNOWN_SERVER_ERROR`.
    #[test]
    fn unrecognized_code_is_treated_as_unknown() {
        for operation in [Operation::Produce, Operation::Transact, Operation::Consume, Operation::Request] {
            let unknown = classify(RD_KAFKA_RESP_ERR_UNKNOWN.into(), operation);
            assert_eq!(classify(AnyCode::from(i32::from(i16::MAX)), operation), unknown, "{operation:?}");
        }
    }

    /// Regenerate the page with `bin/regenerate errors`.
    #[test]
    fn reference_page_matches_table() {
        let java = java_behaviour();
        let row = |(number, name, classes): (i32, &str, [ErrorClass; 4])| {
            let same = if java.contains_key(&number) { "same" } else { "" };
            let classes = classes.map(ErrorClass::text).join(" | ");
            format!("| {number} | `{name}` | {classes} | {} |", reason_for_difference(number).unwrap_or(same))
        };
        let rows: Vec<String> = rows().into_iter().map(row).collect();
        let expected = include_str!("codes.md.in").replace("{codes}", &rows.join("\n"));
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/kafka-errors.md");
        if std::env::var_os("CONNECT_NODE_WRITE_DOCS").is_some() {
            std::fs::write(&path, &expected).unwrap();
        }
        let found = std::fs::read_to_string(&path).unwrap_or_default();
        let differs = expected.lines().zip(found.lines()).find(|(expected, found)| expected != found);
        let hint =
            "docs/reference/kafka-errors.md does not match the table; set CONNECT_NODE_WRITE_DOCS=1 to regenerate it";
        assert!(expected == found, "{hint}. First difference: {differs:?}");
    }
}
