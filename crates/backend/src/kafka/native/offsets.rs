//! Fetches the start and end offsets of partitions.
//!
//! This uses the blocking `rd_kafka_offsets_for_times` because the asynchronous `rd_kafka_ListOffsets` crashes in
//! librdkafka 2.16.0. `rd_kafka_ListOffsets` looks up leaders on the caller's thread (in
//! `rd_kafka_topic_partition_list_query_leaders_async_worker`, which `rd_kafka_DeleteRecords` also uses). If some
//! leaders are unknown, any metadata change lets the client's main thread resume the same operation and free it while
//! the caller is still using it. A worker fetches offsets several times per second, so it hits this race during a
//! broker outage. The blocking call looks up leaders on a single thread and discards late responses.

use std::time::Duration;

use connect_api::TopicPartition;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::client::Client;
use super::codes::Operation;
use super::errors::error_from_code;
use super::ffi::{self, AnyCode};
use super::partitions::PartitionList;
use super::text::milliseconds;
use crate::{BackendError, Result};

/// The offset that is requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka) enum OffsetSpec {
    End,
    Beginning,
    /// The first record with this timestamp or a later one. The result is [`OffsetSpec::NO_RECORD`] if there is none.
    Time(i64),
}

impl OffsetSpec {
    pub(in crate::kafka) const NO_RECORD: i64 = i64::MAX;

    /// The lowest timestamp that cannot be mistaken for an offset. It is a day in 1973.
    const DISTINCT_TIMESTAMP_MIN: i64 = 100_000_000_000;

    /// Returns the timestamp to request. The start and the end of the log have special ones.
    fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::End => -1,
            OffsetSpec::Beginning => -2,
            OffsetSpec::Time(timestamp) => timestamp.max(0),
        }
    }

    /// Converts an element of the response, so that it is negative if and only if it holds no result.
    fn normalize(self, offset: i64) -> i64 {
        match self {
            OffsetSpec::Time(_) if offset == -1 => OffsetSpec::NO_RECORD,
            OffsetSpec::Time(timestamp) if offset == timestamp && offset >= OffsetSpec::DISTINCT_TIMESTAMP_MIN => -1,
            _ => offset,
        }
    }
}

/// The result of an offset request.
#[derive(Debug)]
pub(in crate::kafka) enum ListOffsetsOutcome {
    /// The offset of each requested partition, in request order.
    Found(Vec<i64>),
    /// The client's cached leaders, leader epochs or topics may be out of date. The client does not refresh them
    /// automatically, so fetch metadata and retry. If the retry returns `Stale` too, report the contained error.
    Stale(BackendError),
}

impl Client {
    /// Fetches the start offsets, or the end offsets at this client's isolation level, from the leaders. Blocks.
    pub(in crate::kafka) fn list_offsets_blocking(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
        timeout: Duration,
    ) -> Result<ListOffsetsOutcome> {
        self.drain_main_queue();
        let list = PartitionList::new(partitions.iter().map(|partition| (partition, spec.timestamp())))?;
        // SAFETY: the client and list are valid, and the list is not shared. The call keeps no reference to it.
        let code = unsafe { ffi::rd_kafka_offsets_for_times(self.ptr(), list.ptr(), milliseconds(timeout)) };
        let normalize =
            |(partition, offset): (_, Result<i64, AnyCode>)| (partition, offset.map(|it| spec.normalize(it)));
        parse_response(code, list.elements().into_iter().map(normalize).collect())
    }
}

/// Interprets the overall error code and the per-partition results.
fn parse_response(code: AnyCode, elements: Vec<(TopicPartition, Result<i64, AnyCode>)>) -> Result<ListOffsetsOutcome> {
    // `UNKNOWN_PARTITION` means that no partition has a leader, and each element holds its own reason. After any other
    // error, the elements are unchanged.
    if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR && code != Code::RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION {
        let partitions: Vec<String> = elements.iter().map(|(partition, _)| partition.to_string()).collect();
        return stale_or_error(error_from_code(
            code,
            Operation::Consume,
            &format!("fetching offsets of {}", partitions.join(", ")),
            "",
        ));
    }
    let mut offsets = Vec::with_capacity(elements.len());
    for (partition, offset) in &elements {
        let what = format!("fetching offsets of {partition}");
        match offset {
            Ok(offset) if *offset >= 0 => offsets.push(*offset),
            // If the leader went away during the request, the element has neither an error nor an offset and still
            // holds the requested timestamp.
            Ok(_) => {
                return stale_or_error(BackendError::Retriable(format!(
                    "{what}: the partition is missing from the response"
                )));
            }
            Err(code) => return stale_or_error(error_from_code(*code, Operation::Consume, &what, "")),
        }
    }
    Ok(ListOffsetsOutcome::Found(offsets))
}

fn stale_or_error(error: BackendError) -> Result<ListOffsetsOutcome> {
    match error {
        error @ (BackendError::Retriable(_) | BackendError::UnknownPartition(_)) => {
            Ok(ListOffsetsOutcome::Stale(error))
        }
        error => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use Code::*;

    use super::*;

    fn topic_partition(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    /// Formats the result of `parse_response`. `elements` belong to partitions 0, 1 and so on.
    fn summary(code: Code, elements: &[Result<i64, Code>]) -> String {
        let to_element = |(index, element): (usize, &Result<i64, Code>)| {
            (topic_partition(index as i32), element.map_err(AnyCode::from))
        };
        match parse_response(code.into(), elements.iter().enumerate().map(to_element).collect()) {
            Ok(ListOffsetsOutcome::Found(offsets)) => format!("{offsets:?}"),
            Ok(ListOffsetsOutcome::Stale(BackendError::Retriable(reason))) => format!("stale: {reason}"),
            Ok(ListOffsetsOutcome::Stale(BackendError::UnknownPartition(reason))) => {
                format!("stale, unknown partition: {reason}")
            }
            other => format!("{other:?}"),
        }
    }

    #[track_caller]
    fn check(code: Code, elements: &[Result<i64, Code>], expected: &str) {
        let summary = summary(code, elements);
        assert!(summary.starts_with(expected), "{summary}");
    }

    #[test]
    fn offsets_are_found_for_all_partitions_or_none() {
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(7), Ok(0)], "[7, 0]");
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(7), Ok(-1)], "stale: fetching offsets of t-1");
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(-2), Ok(7)], "stale: fetching offsets of t-0");
        let moved = Err(RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION);
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(7), moved], "stale: fetching offsets of t-1");
    }

    #[test]
    fn moved_or_unresponsive_leader_is_stale() {
        for code in [
            RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE,
            RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
            RD_KAFKA_RESP_ERR_REPLICA_NOT_AVAILABLE,
            RD_KAFKA_RESP_ERR_FENCED_LEADER_EPOCH,
            RD_KAFKA_RESP_ERR_UNKNOWN_LEADER_EPOCH,
            RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR,
            RD_KAFKA_RESP_ERR__TIMED_OUT,
            RD_KAFKA_RESP_ERR__TRANSPORT,
            RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN,
            RD_KAFKA_RESP_ERR__DESTROY_BROKER,
        ] {
            // After these errors, the elements are meaningless.
            check(code, &[Ok(-1), Err(RD_KAFKA_RESP_ERR__IN_PROGRESS)], "stale: fetching offsets of t-0, t-1");
        }
    }

    #[test]
    fn inconsistent_topic_id_is_stale() {
        let inconsistent = AnyCode::from(103);
        for (code, element) in [(inconsistent, Ok(-1)), (RD_KAFKA_RESP_ERR_NO_ERROR.into(), Err(inconsistent))] {
            let found = parse_response(code, vec![(topic_partition(0), element)]);
            assert!(matches!(found, Ok(ListOffsetsOutcome::Stale(BackendError::Retriable(_)))), "{found:?}");
        }
    }

    #[test]
    fn leaderless_partition_is_not_reported_as_unknown() {
        let no_leader = RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION;
        check(no_leader, &[Err(RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE)], "stale: fetching offsets of t-0");
        check(
            no_leader,
            &[Err(RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)],
            "stale, unknown partition: fetching offsets of t-0",
        );
        check(
            no_leader,
            &[Err(RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION)],
            "stale, unknown partition: fetching offsets of t-0",
        );
        let gone = Err(RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART);
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(7), gone], "stale, unknown partition: fetching offsets of t-1");
    }

    #[test]
    fn permanent_errors_are_returned_immediately() {
        let denied = RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
        check(denied, &[Ok(-1)], "Err(Rejected(");
        check(RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION, &[Err(denied)], "Err(Rejected(");
        check(RD_KAFKA_RESP_ERR_NO_ERROR, &[Ok(7), Err(denied)], "Err(Rejected(");
    }
}
