//! Buffers converted records until Kafka acknowledges them, and resends them in order if the client fails them.
//!
//! A client fails records when its queue is purged and after a fatal client error. The client's queue is purged when
//! the worker has had no lease for several seconds, or when a task that shares the client is revoked. Neither a purge
//! nor a client error fails the task. The outbox stops sending until the client has reported a result for every record
//! it accepted, then resumes from the first unacknowledged record. Order is preserved, but records that were on the
//! wire may be duplicated.
//!
//! Brokers can also reject a record transiently, because its topic is temporarily missing or its batch was too large.
//! The client also gives up on a record if the user has limited the retries or the delivery time. In these cases, later
//! records of its partition may already have been stored. They are sent again after the failed record, so that the
//! newest record for each key is the last one in its topic.

use std::collections::{HashSet, VecDeque};

use connect_api::RecordMetadata;
use connect_storage::warn_limit::WarnLimit;

use super::blocks;
use super::submitted_records::SubmissionId;
use connect_backend::{Ack, BackendError, ProducerRecord, RecordWriter};

/// The maximum number of in-flight records per task. The writer limits their bytes, but each record also costs a few
/// hundred bytes of bookkeeping here and in the client, which would dominate for small records.
const IN_FLIGHT_MAX: usize = 16_384;

#[derive(Debug)]
struct SendState {
    submission_id: SubmissionId,
    /// Whether Kafka has stored the record, so that it need not be resent.
    stored: bool,
    /// Whether the record has been reported to the caller as acknowledged. This happens only once, even if the record
    /// is stored several times.
    acknowledged: bool,
    /// Whether Kafka rejected the record with a transient error.
    rejected: bool,
    /// The partition of the last attempt, if the writer has reported one.
    partition: Option<i32>,
    /// Whether no later record may be sent before this one is stored.
    is_barrier: bool,
}

/// The ordered queue of a task's unacknowledged records.
#[derive(Debug, Default)]
pub struct Outbox {
    records: VecDeque<ProducerRecord>,
    send_states: VecDeque<SendState>,
    /// The sequence number of the first record. Each writer numbers the records that it accepts from 0, and refers to
    /// them by these numbers in its acknowledgements.
    first_sequence: u64,
    /// The number of leading records that the writer has accepted.
    accepted: usize,
    /// Whether the writer has failed some records. If so, nothing is sent until it has reported a result for every
    /// accepted record.
    draining: bool,
    /// Whether some record may be a barrier. Saves a search if there is none.
    may_have_barrier: bool,
    repeat_warnings: WarnLimit,
}

/// The outcome of processing a batch of acknowledgements.
#[derive(Debug, Default)]
pub struct AckSummary {
    /// The number of records that Kafka stored.
    pub records: u64,
    /// Like `records`, but a block counts once for each of its rows.
    pub rows: u64,
    /// The total size of their keys, values and headers.
    pub bytes: u64,
    /// Set if Kafka rejected a record permanently, which fails the task.
    pub permanent_error: Option<BackendError>,
    /// Set if the client has failed. The caller must create a new writer and call [`Outbox::restart`].
    pub client_error: Option<BackendError>,
    /// Set if records failed that Kafka may accept in smaller batches.
    pub batch_size_error: Option<BackendError>,
    /// Set if records failed because their topic or partition does not exist.
    pub missing_topic_error: Option<BackendError>,
    /// Sequence numbers of records that exceed their topic's size limit. See [`Outbox::skip_record`] and
    /// [`Outbox::replace`].
    pub oversized: Vec<(u64, BackendError)>,
}

impl Outbox {
    /// Appends a record.
    pub fn push(&mut self, record: ProducerRecord, submission_id: SubmissionId) {
        self.records.push_back(record);
        self.send_states.push_back(SendState {
            submission_id,
            stored: false,
            acknowledged: false,
            rejected: false,
            partition: None,
            is_barrier: false,
        });
    }

    /// Holds back all later records until the last one that was appended is stored.
    pub fn make_last_a_barrier(&mut self) {
        if let Some(state) = self.send_states.back_mut() {
            state.is_barrier = true;
            self.may_have_barrier = true;
        }
    }

    /// Makes barriers of the records that match.
    pub(crate) fn make_barriers(&mut self, matches: impl Fn(&ProducerRecord) -> bool) {
        for (record, state) in self.records.iter().zip(&mut self.send_states) {
            state.is_barrier |= matches(record);
            self.may_have_barrier |= state.is_barrier;
        }
    }

    /// Returns how many of the leading records the writer may have.
    fn sendable_count(&mut self) -> usize {
        if !self.may_have_barrier {
            return IN_FLIGHT_MAX;
        }

        let barrier = self.send_states.iter().position(|state| state.is_barrier && !state.stored);
        self.may_have_barrier = barrier.is_some();
        barrier.map_or(IN_FLIGHT_MAX, |index| IN_FLIGHT_MAX.min(index + 1))
    }

    /// Removes records, and returns their ids. The writer must have none of the outbox's records.
    pub fn withdraw(&mut self, is_withdrawn: impl Fn(SubmissionId) -> bool) -> Vec<SubmissionId> {
        let mut ids = self.send_states.iter().map(|state| state.submission_id);
        let withdrawn = ids.clone().filter(|id| is_withdrawn(*id)).collect();

        self.records.retain(|_| !ids.next().is_some_and(&is_withdrawn));
        self.send_states.retain(|state| !is_withdrawn(state.submission_id));
        withdrawn
    }

    /// Returns the number of records that the writer has not accepted yet.
    pub fn unsent_count(&self) -> usize {
        self.records.len() - self.accepted
    }

    /// Returns the number of records that the writer has accepted and that are still in the outbox.
    pub fn in_flight_count(&self) -> usize {
        self.accepted
    }

    /// Returns the oldest unacknowledged record.
    pub fn front(&self) -> Option<(SubmissionId, &ProducerRecord)> {
        Some((self.send_states.front()?.submission_id, self.records.front()?))
    }

    /// Returns the topic of each record.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.records.iter().map(|record| &*record.topic)
    }

    /// Returns the records that have not been reported as stored.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &ProducerRecord> {
        self.records.iter().zip(&self.send_states).filter(|(_, state)| !state.acknowledged).map(|(record, _)| record)
    }

    /// Returns whether every record has been acknowledged.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns whether sending is paused until the writer has reported all outstanding results.
    pub fn is_draining(&self) -> bool {
        self.draining
    }

    /// Pauses sending until the writer has reported all outstanding results. Used when the writer rejects the next
    /// record for a reason that may also affect earlier ones.
    pub fn pause_until_drained(&mut self) {
        self.draining = true;
    }

    /// Passes as many records to the writer as it accepts.
    pub fn send(&mut self, writer: &dyn RecordWriter) -> Result<(), BackendError> {
        self.send_first(usize::MAX, writer)
    }

    /// Like [`Outbox::send`], but only for the first `count` unacknowledged records.
    pub(crate) fn send_first(&mut self, count: usize, writer: &dyn RecordWriter) -> Result<(), BackendError> {
        let sendable_count = self.sendable_count().min(count);
        while !self.draining && self.unsent_count() > 0 && self.accepted < sendable_count {
            let (front, back) = self.records.as_slices();
            let unsent = match front.get(self.accepted..) {
                Some(rest) if !rest.is_empty() => rest,
                _ => &back[self.accepted - front.len()..],
            };
            let limit = unsent.len().min(sendable_count - self.accepted);
            match writer.send(&unsent[..limit])? {
                0 => break,
                accepted => self.accepted += accepted,
            }
        }
        Ok(())
    }

    /// Processes acknowledgements, calling `on_stored` in order for each stored record.
    pub fn process_acks(
        &mut self,
        acks: &[Ack],
        mut on_stored: impl FnMut(SubmissionId, RecordMetadata),
    ) -> AckSummary {
        let mut summary = AckSummary::default();
        for ack in acks {
            match ack {
                Ack::Delivered { first, count, partition, offset } => {
                    summary.records += count;
                    for nth in 0..*count {
                        let index = (first + nth - self.first_sequence) as usize;
                        let state = &mut self.send_states[index];
                        state.stored = true;
                        state.partition = Some(*partition);
                        summary.rows += blocks::rows_in_sent(&self.records[index]) as u64;
                        summary.bytes += self.records[index].size() as u64;
                        if !std::mem::replace(&mut state.acknowledged, true) {
                            let metadata = RecordMetadata { partition: *partition, offset: offset + nth as i64 };
                            on_stored(state.submission_id, metadata);
                        }
                    }
                }
                Ack::Failed { error, sequence, partition } => match error {
                    BackendError::Purged => _ = self.mark_failed(*sequence, *partition),
                    BackendError::Retriable(_) => self.mark_rejected(*sequence, *partition),
                    BackendError::UnknownPartition(_) => {
                        // The topic may return with another number of partitions.
                        self.mark_rejected(*sequence, None);
                        summary.missing_topic_error = Some(error.clone());
                    }
                    BackendError::BatchTooLarge(_) => {
                        self.mark_rejected(*sequence, *partition);
                        summary.batch_size_error = Some(error.clone());
                    }
                    BackendError::RecordTooLarge(_) => summary.oversized.push((*sequence, error.clone())),
                    BackendError::Fatal(_)
                    | BackendError::Fenced(_)
                    | BackendError::Abortable(_)
                    | BackendError::OffsetOutOfRange(_)
                    | BackendError::LogTruncated { .. } => {
                        self.draining = true;
                        summary.client_error = Some(error.clone());
                    }
                    BackendError::Rejected(_)
                    | BackendError::TransactionalIdAuthorization(_)
                    | BackendError::GroupAuthorization(_)
                    | BackendError::TransactionTimeout(_)
                    | BackendError::NoTransactionCoordinator(_)
                    | BackendError::TransactionsUnsupported(_)
                    | BackendError::TooFewBrokers(_)
                    | BackendError::Damaged { .. }
                    | BackendError::DirectoryLocked(_)
                    | BackendError::Revoked => {
                        summary.permanent_error.get_or_insert_with(|| error.clone());
                    }
                },
            }
        }
        self.drop_stored_front();
        summary
    }

    /// Returns the sequence number of the next record to send.
    pub fn next_sequence(&self) -> u64 {
        self.first_sequence + self.accepted as u64
    }

    /// Returns an in-flight record, or the next one to send, by sequence number.
    pub fn record(&self, sequence: u64) -> (SubmissionId, &ProducerRecord) {
        let index = (sequence - self.first_sequence) as usize;
        (self.send_states[index].submission_id, &self.records[index])
    }

    /// Returns whether the record with this sequence number has been reported as stored.
    pub fn is_acknowledged(&self, sequence: u64) -> bool {
        self.send_states[(sequence - self.first_sequence) as usize].acknowledged
    }

    /// Replaces the record that has this sequence number.
    pub fn replace(&mut self, sequence: u64, replacement: ProducerRecord) {
        let index = (sequence - self.first_sequence) as usize;
        self.records[index] = replacement;
        // If the writer has accepted the old record, its sequence number is used up. Draining makes the outbox resend
        // the unstored records, which gives the replacement a new one.
        self.draining |= index < self.accepted;
    }

    /// Skips the record with this sequence number. Returns its id, unless the record was already acknowledged.
    pub fn skip_record(&mut self, sequence: u64) -> Option<SubmissionId> {
        let index = (sequence - self.first_sequence) as usize;
        if index >= self.accepted {
            self.records.remove(index);
            return self.send_states.remove(index).filter(|state| !state.acknowledged).map(|state| state.submission_id);
        }
        let state = &mut self.send_states[index];
        state.stored = true;
        let submission_id = (!std::mem::replace(&mut state.acknowledged, true)).then_some(state.submission_id);
        self.drop_stored_front();
        submission_id
    }

    fn mark_failed(&mut self, sequence: u64, partition: Option<i32>) -> &mut SendState {
        self.draining = true;

        let state = &mut self.send_states[(sequence - self.first_sequence) as usize];
        state.partition = partition;
        state
    }

    fn mark_rejected(&mut self, sequence: u64, partition: Option<i32>) {
        self.mark_failed(sequence, partition).rejected = true;
    }

    /// Resumes from the first unacknowledged record once the writer has reported all outstanding results. Does nothing
    /// until then.
    pub fn resume_when_drained(&mut self, in_flight: usize) {
        if self.draining && in_flight == 0 {
            self.restart(self.next_sequence());
        }
    }

    /// Schedules all unstored records for resending to a writer whose next sequence number is `next_sequence`. Stored
    /// records that have overtaken one of them are resent too, and their number is returned.
    pub fn restart(&mut self, next_sequence: u64) -> usize {
        let repeated = self.repeat_overtaking_records();
        if repeated > 0 && self.repeat_warnings.allows(true) {
            tracing::warn!(
                records = repeated,
                "Kafka stored records ahead of one that has to be resent; writing them again to restore the order, so \
                 the topic will have duplicates"
            );
        }

        let mut keep_flags = self.send_states.iter().map(|state| !state.stored);
        self.records.retain(|_| keep_flags.next().unwrap_or(true));
        self.send_states.retain(|state| !state.stored);
        self.first_sequence = next_sequence;
        self.accepted = 0;
        self.draining = false;

        repeated
    }

    /// Marks the stored records that follow a failed one in its partition as not stored, and returns their number. A
    /// rejected record whose partition is unknown counts for its whole topic.
    fn repeat_overtaking_records(&mut self) -> usize {
        let mut failed_partitions = HashSet::new();
        let mut repeated = 0;

        for (record, state) in self.records.iter().zip(&mut self.send_states) {
            let (topic, partition) = (&*record.topic, state.partition.take());
            let was_rejected = std::mem::take(&mut state.rejected);

            if !state.stored && (was_rejected || partition.is_some()) {
                failed_partitions.insert((topic, partition));
            }

            if state.stored && [partition, None].iter().any(|it| failed_partitions.contains(&(topic, *it))) {
                state.stored = false;
                repeated += 1;
            }
        }

        repeated
    }

    fn drop_stored_front(&mut self) {
        let stored_count = self.send_states.iter().take_while(|state| state.stored).count();
        self.records.drain(..stored_count);
        self.send_states.drain(..stored_count);
        self.first_sequence += stored_count as u64;
        self.accepted -= stored_count;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use super::*;
    use connect_backend::Result;

    /// A writer that accepts up to `capacity` records and saves the first byte of each value.
    #[derive(Default)]
    struct RecordingWriter {
        capacity: Mutex<usize>,
        sent: Mutex<Vec<u8>>,
    }

    #[async_trait::async_trait]
    impl RecordWriter for RecordingWriter {
        fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
            let mut capacity = self.capacity.lock().unwrap();
            let accepted = records.len().min(*capacity);
            *capacity -= accepted;
            let values = records[..accepted].iter().map(|record| record.value.as_ref().unwrap()[0]);
            self.sent.lock().unwrap().extend(values);
            Ok(accepted)
        }
        fn take_acks(&self, _: &mut Vec<Ack>) {}
        async fn changed(&self) {}
        fn in_flight(&self) -> usize {
            0
        }
        async fn flush(&self, _: Duration) -> Result<()> {
            Ok(())
        }
        fn purge(&self) {}
        fn revoke(&self) {}
    }

    fn record(value: u8) -> ProducerRecord {
        ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("t", vec![0], Some(vec![value].into())) }
    }

    fn outbox(values: std::ops::Range<u8>) -> Outbox {
        let mut outbox = Outbox::default();
        for value in values {
            outbox.push(record(value), SubmissionId { partition: 0, ordinal: value.into() });
        }
        outbox
    }

    fn delivered(first: u64, count: u64) -> Ack {
        Ack::Delivered { first, count, partition: 0, offset: 100 + first as i64 }
    }

    fn failed(sequence: u64, error: BackendError) -> Ack {
        Ack::Failed { sequence, error, partition: None }
    }

    #[test]
    fn resumes_sending_when_writer_has_capacity() {
        let mut outbox = outbox(0..5);
        let writer = RecordingWriter { capacity: Mutex::new(2), ..Default::default() };
        outbox.send(&writer).unwrap();
        assert_eq!(outbox.unsent_count(), 3);
        *writer.capacity.lock().unwrap() = 9;
        let mut seen = Vec::new();
        outbox.process_acks(&[delivered(0, 2)], |id, stored| seen.push((id.ordinal, stored.offset)));
        assert_eq!(seen, [(0, 100), (1, 101)]);
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 2, 3, 4]);
        outbox.process_acks(&[delivered(2, 3)], |_, _| ());
        assert!(outbox.is_empty());
    }

    #[test]
    fn in_flight_records_are_bounded() {
        let mut outbox = Outbox::default();
        for ordinal in 0..=IN_FLIGHT_MAX as u64 {
            outbox.push(
                ProducerRecord::keyed("t", vec![0], Some(vec![1].into())),
                SubmissionId { partition: 0, ordinal },
            );
        }
        let writer = RecordingWriter { capacity: Mutex::new(usize::MAX), ..Default::default() };
        outbox.send(&writer).unwrap();
        assert_eq!(outbox.unsent_count(), 1);
        outbox.process_acks(&[delivered(0, 1)], |_, _| ());
        outbox.send(&writer).unwrap();
        assert_eq!(outbox.unsent_count(), 0);
    }

    #[test]
    fn purged_records_are_resent_in_order_after_draining() {
        let mut outbox = outbox(0..5);
        let writer = RecordingWriter { capacity: Mutex::new(99), ..Default::default() };
        outbox.send(&writer).unwrap();
        // Records 0 and 1 are on the wire; 2..5 are purged.
        outbox.process_acks(&[failed(2, BackendError::Purged), failed(3, BackendError::Purged)], |_, _| ());
        outbox.resume_when_drained(3);
        // A new record must not overtake them.
        outbox.push(record(5), SubmissionId { partition: 0, ordinal: 5 });
        outbox.send(&writer).unwrap();
        assert_eq!(writer.sent.lock().unwrap().len(), 5, "nothing is sent while acknowledgements are outstanding");
        outbox.process_acks(&[delivered(0, 2), failed(4, BackendError::Purged)], |_, _| ());
        outbox.resume_when_drained(0);
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 2, 3, 4, 2, 3, 4, 5]);
        let mut seen = Vec::new();
        outbox.process_acks(&[delivered(5, 4)], |id, _| seen.push(id.ordinal));
        assert_eq!(seen, [2, 3, 4, 5]);
        assert!(outbox.is_empty());
    }

    /// The second record is already on the wire when the first is rejected.
    #[test]
    fn records_that_overtook_a_retried_record_are_resent_and_acknowledged_once() {
        for error in [BackendError::UnknownPartition, BackendError::BatchTooLarge, BackendError::Retriable] {
            let mut outbox = outbox(0..3);
            let other_topic = ProducerRecord { topic: "other".into(), ..record(3) };
            outbox.push(other_topic, SubmissionId { partition: 0, ordinal: 3 });
            let writer = RecordingWriter { capacity: Mutex::new(99), ..Default::default() };
            outbox.send(&writer).unwrap();
            let (mut seen, rejection) = (Vec::new(), failed(0, error("not now".into())));
            let summary = outbox.process_acks(&[delivered(1, 1), rejection], |id, _| seen.push(id.ordinal));
            assert!(summary.permanent_error.is_none() && summary.client_error.is_none());
            outbox.push(record(4), SubmissionId { partition: 0, ordinal: 4 });
            outbox.send(&writer).unwrap();
            outbox.process_acks(&[delivered(2, 2)], |id, _| seen.push(id.ordinal));
            outbox.resume_when_drained(0);
            outbox.send(&writer).unwrap();
            let sent = writer.sent.lock().unwrap().clone();
            assert_eq!(sent, [0, 1, 2, 3, 0, 1, 2, 4], "records of the other topic are not resent");
            outbox.process_acks(&[delivered(4, 4)], |id, _| seen.push(id.ordinal));
            assert_eq!(seen, [1, 2, 3, 0, 4]);
            assert!(outbox.is_empty());
        }
    }

    #[test]
    fn only_records_of_the_failed_partition_are_repeated() {
        for error in [BackendError::Retriable("not now".into()), BackendError::Purged] {
            let mut outbox = outbox(0..3);
            let writer = RecordingWriter { capacity: Mutex::new(99), ..Default::default() };
            outbox.send(&writer).unwrap();

            let failure = Ack::Failed { sequence: 0, error, partition: Some(0) };
            let elsewhere = Ack::Delivered { first: 1, count: 1, partition: 1, offset: 0 };
            outbox.process_acks(&[failure, elsewhere, delivered(2, 1)], |_, _| ());
            outbox.resume_when_drained(0);
            outbox.send(&writer).unwrap();

            assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 2, 0, 2]);
        }
    }

    #[test]
    fn hold_pauses_sending_until_drained() {
        let mut outbox = outbox(0..2);
        let writer = RecordingWriter { capacity: Mutex::new(1), ..Default::default() };
        outbox.send(&writer).unwrap();
        outbox.pause_until_drained();
        *writer.capacity.lock().unwrap() = 9;
        outbox.resume_when_drained(1);
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0]);
        outbox.process_acks(&[delivered(0, 1)], |_, _| ());
        outbox.resume_when_drained(0);
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1]);
    }

    #[test]
    fn skips_in_flight_and_unsent_records() {
        let mut outbox = outbox(0..4);
        let writer = RecordingWriter { capacity: Mutex::new(2), ..Default::default() };
        outbox.send(&writer).unwrap();
        let too_large = failed(0, BackendError::RecordTooLarge("by far".into()));
        let summary = outbox.process_acks(&[delivered(1, 1), too_large], |_, _| ());
        assert!(summary.permanent_error.is_none());
        let [(sequence, _)] = summary.oversized[..] else { panic!("expected one oversized record: {summary:?}") };
        assert_eq!(outbox.skip_record(sequence), Some(SubmissionId { partition: 0, ordinal: 0 }));
        assert_eq!((outbox.record(2).1.value.as_deref(), outbox.next_sequence()), (Some(&[2][..]), 2));
        // The writer rejects the next record before sending it.
        assert_eq!(outbox.skip_record(2), Some(SubmissionId { partition: 0, ordinal: 2 }));
        *writer.capacity.lock().unwrap() = 9;
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 3]);
        let mut seen = Vec::new();
        outbox.process_acks(&[delivered(2, 1)], |id, _| seen.push(id.ordinal));
        assert!(seen == [3] && outbox.is_empty());
    }

    #[test]
    fn oversized_record_can_be_replaced() {
        let mut outbox = outbox(0..4);
        let writer = RecordingWriter { capacity: Mutex::new(3), ..Default::default() };
        outbox.send(&writer).unwrap();
        let too_large = failed(1, BackendError::RecordTooLarge("by far".into()));
        let summary = outbox.process_acks(&[delivered(0, 1), too_large, delivered(2, 1)], |_, _| ());
        outbox.replace(summary.oversized[0].0, record(7));
        *writer.capacity.lock().unwrap() = 9;
        outbox.send(&writer).unwrap();
        assert_eq!(writer.sent.lock().unwrap().len(), 3, "nothing may overtake the replacement");
        outbox.resume_when_drained(0);
        // The writer rejects this record before sending it.
        outbox.replace(outbox.next_sequence() + 1, record(8));
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 2, 7, 8]);
        let mut seen = Vec::new();
        outbox.process_acks(&[delivered(3, 2)], |id, _| seen.push(id.ordinal));
        assert!(seen == [1, 3] && outbox.is_empty());
    }

    #[test]
    fn lost_client_is_recoverable_but_rejected_record_is_not() {
        let mut outbox = outbox(0..3);
        let writer = RecordingWriter { capacity: Mutex::new(99), ..Default::default() };
        outbox.send(&writer).unwrap();
        // Record 1 went to another Kafka partition and is stored, though record 0 is not.
        let summary =
            outbox.process_acks(&[delivered(1, 1), failed(0, BackendError::Fatal("epoch".into()))], |_, _| ());
        assert!(summary.client_error.is_some() && summary.permanent_error.is_none());
        outbox.restart(0);
        outbox.send(&writer).unwrap();
        assert_eq!(*writer.sent.lock().unwrap(), [0, 1, 2, 0, 2]);
        let summary = outbox.process_acks(&[failed(0, BackendError::Rejected("too large".into()))], |_, _| ());
        assert!(summary.permanent_error.is_some());
    }
}
